//! [`Batch`]: plans several writes on one view. A controller's pods that differ only in their names are checked once.

use kagero_store::{Operation, Revision, View};
use serde_json::Value;

use super::{OBJECT_BYTES_MAX, RequestAndSender, codec, plan_for_sender};
use crate::kinds::registry;
use crate::request::{
    AuthenticatedRequest, MANIFESTS_USER, Plan, PlanInputs, Request, Status, Verb, names,
};

/// Plans writes one by one. None of them sees the changes of another.
pub struct Batch<'a> {
    view: &'a View,
    first_revision: Revision,
    /// The last creation of a controller's pod that was planned in full.
    model: Option<(&'a Request, Plan)>,
}

impl<'a> Batch<'a> {
    /// The arguments are those of [`plan_again`](super::plan_again).
    pub fn new(view: &'a View, first_revision: Revision) -> Self {
        Self {
            view,
            first_revision,
            model: None,
        }
    }

    /// Like [`plan_again`](super::plan_again). All calls must have the same time and settings in `inputs`.
    pub fn plan(
        &mut self,
        request: &'a Request,
        inputs: &mut PlanInputs<'_>,
    ) -> Result<Plan, Status> {
        self.plan_for_sender((request, None), inputs)
    }

    /// Like [`Self::plan`].
    #[doc(hidden)]
    pub fn plan_authenticated(
        &mut self,
        request: &'a AuthenticatedRequest,
        inputs: &mut PlanInputs<'_>,
    ) -> Result<Plan, Status> {
        self.plan_for_sender((request, request.sender.as_ref()), inputs)
    }

    fn plan_for_sender(
        &mut self,
        write @ (request, _): RequestAndSender<'a>,
        inputs: &mut PlanInputs<'_>,
    ) -> Result<Plan, Status> {
        if let Some(plan) = self.copy_model(request, inputs) {
            return Ok(plan);
        }
        let plan = plan_for_sender(self.view, write, inputs, self.first_revision)?;
        if controllers_pod(request).is_some() {
            self.model = Some((request, plan.clone()));
        }
        Ok(plan)
    }

    /// The model's plan with another name and UID. The random name of the token's volume stays, because it needs to be
    /// unique only within a pod. `None` if the request may have another outcome.
    fn copy_model(&self, request: &Request, inputs: &mut PlanInputs<'_>) -> Option<Plan> {
        let (model, plan) = self.model.as_ref()?;
        let (pod, model_pod) = (controllers_pod(request)?, controllers_pod(model)?);
        let is_alike = request.user == model.user
            && request.namespace == model.namespace
            && request.options == model.options
            && is_equal_except("name", &pod["metadata"], &model_pod["metadata"])
            && is_equal_except("metadata", pod, model_pod);
        let name = pod["metadata"]["name"].as_str().filter(|_| is_alike)?;
        let kind = registry::find(&request.resource.group, &request.resource.version, "pods")?;
        let new_key = kind.key(request.namespace.as_deref(), name);
        if (kind.rules.name_format)(name).is_some() || self.view.get(&new_key).is_some() {
            return None;
        }
        let mut plan = plan.clone();
        let transaction = plan.transactions.first_mut()?;
        // Further operations would charge a quota.
        let [Operation::Put { key, value }] = transaction.operations.as_mut_slice() else {
            return None;
        };
        for (field, text) in [
            ("name", name.to_owned()),
            ("uid", names::uid(inputs.entropy)),
        ] {
            let range = codec::locate(value, &["metadata", field])?;
            *value = codec::replace(value, range, &Value::String(text));
        }
        let absence = transaction
            .compare
            .iter_mut()
            .find(|compare| compare.key == *key)?;
        absence.key.clone_from(&new_key);
        *key = new_key;
        plan.reply.object = value.clone();
        (plan.reply.object.len() <= OBJECT_BYTES_MAX).then_some(plan)
    }
}

/// The pod that a controller creates, unless a webhook or a policy sees it: these may read its name.
fn controllers_pod(request: &Request) -> Option<&Value> {
    let Verb::Create(pod) = &request.verb else {
        return None;
    };
    let is_pod = request.resource.group.is_empty()
        && request.resource.plural == "pods"
        && request.subresource.is_none();
    let is_controller = request.is_internal() && request.user != MANIFESTS_USER;
    (is_pod && is_controller && request.options.webhook_answers.is_none()).then_some(pod)
}

/// Whether two objects are equal but for the value of one member.
fn is_equal_except(name: &str, a: &Value, b: &Value) -> bool {
    let (Some(a), Some(b)) = (a.as_object(), b.as_object()) else {
        return false;
    };
    let mut pairs = a.iter().zip(b);
    a.len() == b.len() && pairs.all(|(a, b)| a.0 == b.0 && (a.0 == name || a.1 == b.1))
}
