//! [`Target`]: an object of a set in the form in which it is sent, and the requests that write it.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kagero_resource::apply::{BEFORE_FIRST_APPLY, FieldSet};
use kagero_resource::kinds::registry::{self, KindInfo};
use kagero_resource::{PatchType, Request, ResourceName, Status, Verb};
use serde_json::{Value, json};

use crate::annotations::{Hook, is_only_created};
use crate::api::{self, Resource, items, take, text};
use crate::kinds::Stage;
use crate::random::agreement::{self, Field};
use crate::report::{Problem, Reference};
use crate::set::{ADOPTED_ANNOTATION, Object, SET_ANNOTATION, Set};
use crate::{random, write};

pub(crate) struct Target<'a> {
    set: &'a Set,
    pub(crate) origin: &'a str,
    pub(crate) reference: Reference,
    pub(crate) resource: ResourceName,
    pub(crate) value: Value,
    /// The UID of the object in the cluster, if there is one.
    pub(crate) live_uid: Option<String>,
    /// The name and the live value of a strategy whose `rollingUpdate` has to go.
    ended_strategy: Option<(&'static str, Value)>,
    pub(crate) warnings: Vec<String>,
    /// Whether an existing object is left as it is.
    pub(crate) is_only_created: bool,
    /// See [`Object::other_run`].
    other_run: Option<&'a Value>,
    /// See [`Object::lacks_lookup`].
    lacks_lookup: bool,
    /// See [`Object::former`].
    former: Option<&'a (Reference, Value)>,
}

impl<'a> Target<'a> {
    pub(crate) fn new(set: &'a Set, object: &'a Object, resource: &Resource) -> Self {
        let (mut reference, mut value) = (object.reference.clone(), object.value().clone());
        if !resource.is_namespaced {
            reference.namespace.clear();
        }
        // The request names the namespace.
        take(&mut value["metadata"], "namespace");
        value["metadata"]["annotations"][SET_ANNOTATION] = set.id.to_string().into();
        let mut warnings = Vec::new();
        if let Some(Hook::Applied(warning)) = Hook::of(&value) {
            warnings.push(warning);
        }
        match reference.built_in_kind() {
            "Secret" => encode_string_data(&mut value),
            // A controller fills them in. The usual `rules: []` would take them away in each pass.
            "ClusterRole"
                if value["aggregationRule"].is_object()
                    && value["rules"].as_array().is_none_or(Vec::is_empty) =>
            {
                take(&mut value, "rules");
            }
            "Job" if take(&mut value["spec"], "ttlSecondsAfterFinished").is_some() => {
                warnings.push("spec.ttlSecondsAfterFinished is left out: a deleted Job would be created and run again".to_owned());
            }
            _ => {}
        }
        if reference.stage() == Stage::Workloads {
            drop_repeated_variables(&mut value, &mut warnings);
        }
        Self {
            is_only_created: is_only_created(&value),
            other_run: object.other_run.as_deref(),
            lacks_lookup: object.lacks_lookup,
            former: object.former.as_deref(),
            set,
            origin: object.origin(),
            reference,
            resource: resource.name.clone(),
            value,
            live_uid: None,
            ended_strategy: None,
            warnings,
        }
    }

    /// Takes note of the object that the cluster has under this name.
    pub(crate) fn on_found(&mut self, live: &Value) {
        self.live_uid = Some(api::uid(live).to_owned());
        for (field, other_type) in [("strategy", "Recreate"), ("updateStrategy", "OnDelete")] {
            let (old, new) = (&live["spec"][field], &self.value["spec"][field]);
            if self.reference.group() == "apps"
                && old["rollingUpdate"].is_object()
                && new["type"] == other_type
                && new["rollingUpdate"].is_null()
            {
                self.ended_strategy = Some((field, old.clone()));
            }
        }
        let is_irreplaceable = self.reference.is_data() || self.is_only_part_of(live);
        if is_adopted(live) || (is_irreplaceable && !self.set.id.has_written(live)) {
            self.value["metadata"]["annotations"][ADOPTED_ANNOTATION] = "true".into();
        }
    }

    /// Takes the values that a chart draws at random from `live`, or from what is remembered. A checksum of such values is
    /// how a chart restarts its pods, so it is new if `has_new_settings`.
    pub(crate) fn keep_random(
        &mut self,
        live: Option<&Value>,
        has_new_settings: bool,
    ) -> Result<(), String> {
        let (Some(other), Some((holder, live))) = (self.other_run, self.kept(live)) else {
            return Ok(());
        };
        let (holder, mut live) = (holder.to_string(), live.clone());
        if has_new_settings && let Some(metadata) = live.pointer_mut("/spec/template/metadata") {
            take(metadata, "annotations");
        }
        random::keep(&mut self.value, other, &live).map_err(|field| {
            format!("the chart draws a part of {field} at random, and the rest has changed; set that part in its values, or delete {holder} to draw it anew")
        })
    }

    /// Whether its chart draws a part of it at random.
    pub(crate) fn is_drawn(&self) -> bool {
        self.other_run.is_some()
    }

    /// The fields that its chart draws at random.
    pub(crate) fn random_fields<'v>(&'v self, live: Option<&'v Value>) -> Vec<Field<'v>> {
        let Some(other) = self.other_run else {
            return Vec::new();
        };
        let (holder, live) = self.kept(live).unwrap_or((&self.reference, &Value::Null));
        let mut fields = agreement::fields([&self.reference, holder], &self.value, other, live);
        for field in &mut fields {
            field.lacks_lookup = self.lacks_lookup;
        }
        fields
    }

    /// The object whose random values count, after the name of what holds it.
    fn kept<'v>(&'v self, live: Option<&'v Value>) -> Option<(&'v Reference, &'v Value)> {
        let former = self.former.map(|(holder, value)| (holder, value));
        live.map(|it| (&self.reference, it)).or(former)
    }

    /// Whether `live` has content that the set could not bring back.
    fn is_only_part_of(&self, live: &Value) -> bool {
        let lacks_key = |field: &str| {
            live[field]
                .as_object()
                .is_some_and(|map| map.keys().any(|key| self.value[field][key].is_null()))
        };
        lacks_key("data")
            || lacks_key("binaryData")
            || (self.value["spec"].is_null() && lacks_key("spec"))
    }

    pub(crate) fn request(&self, verb: Verb) -> Request {
        let mut request = api::request(
            &self.resource,
            &self.reference.namespace,
            &self.reference.name,
            verb,
        );
        request.options.field_manager.clone_from(&self.set.id.name);
        request.options.force = matches!(request.verb, Verb::Patch(PatchType::Apply, _));
        request
    }

    pub(crate) fn creation(&self) -> Request {
        self.request(Verb::Create(self.value.clone()))
    }

    /// A dry run of the creation under a name with another `last` letter. Rules for its length and prefix still hold.
    pub(crate) fn spare_creation(&self, last: char) -> Request {
        let (mut name, mut value) = (self.reference.name.clone(), self.value.clone());
        name.pop();
        name.push(last);
        value["metadata"]["name"] = name.into();
        // They must match a Job's name, and the API fills them in.
        if value["spec"]["manualSelector"] != true
            && let Some(labels) = value.pointer_mut("/spec/template/metadata/labels")
        {
            take(labels, "job-name");
            take(labels, "batch.kubernetes.io/job-name");
        }
        api::dry_run(self.request(Verb::Create(value)))
    }

    /// The write that makes the cluster's object match. Older nodes have no server-side apply for old versions such as `autoscaling/v1`.
    pub(crate) fn application(&self) -> Request {
        self.application_to(self.live_uid.is_some())
    }

    /// Like [`Self::application`], in a cluster that lacks the object.
    pub(crate) fn first_application(&self) -> Request {
        self.application_to(false)
    }

    fn application_to(&self, exists: bool) -> Request {
        let ResourceName {
            group,
            version,
            plural,
        } = &self.resource;
        let patch_type =
            match registry::find(group, version, plural).and_then(KindInfo::translation) {
                None => PatchType::Apply,
                Some(_) if exists => PatchType::Merge,
                Some(_) => return self.creation(),
            };
        self.request(Verb::Patch(patch_type, self.value.clone()))
    }

    /// The write that must precede [`Self::application`] when a workload gives up rolling updates. Server-side apply
    /// keeps their defaults, which the API then refuses. [`Self::takeover`] removes this write's manager.
    pub(crate) fn strategy_switch(&self) -> Option<Request> {
        let field = self.ended_strategy.as_ref()?.0;
        let strategy = json!({"type": self.value["spec"][field]["type"], "rollingUpdate": null});
        let mut request = self.request(Verb::Patch(
            PatchType::Merge,
            json!({"spec": {field: strategy}}),
        ));
        BEFORE_FIRST_APPLY.clone_into(&mut request.options.field_manager);
        Some(request)
    }

    /// A dry run of all changes but [`Self::strategy_switch`].
    pub(crate) fn trial(&self) -> Request {
        let mut request = api::dry_run(self.application());
        if let (Some((field, old)), Verb::Patch(_, value)) =
            (&self.ended_strategy, &mut request.verb)
        {
            value["spec"][*field]["type"] = old["type"].clone();
        }
        request
    }

    /// The write that creates a ServiceAccount with its fixed UID, which server-side apply cannot do.
    pub(crate) fn account_creation(&self) -> Option<Request> {
        let is_new_account =
            self.live_uid.is_none() && self.reference.built_in_kind() == "ServiceAccount";
        let secret = self.set.secret.as_ref().filter(|_| is_new_account)?;
        let mut request = write::creation(
            &self.resource,
            &self.reference.namespace,
            self.value.clone(),
            Some(secret),
        );
        request.options.field_manager.clone_from(&self.set.id.name);
        Some(request)
    }

    /// The write that takes the fields of an adopted object from those who wrote it before. While they share a field,
    /// or own its defaults, the field would stay when the set drops it.
    pub(crate) fn takeover(&self, applied: &Value) -> Option<Request> {
        let managers = items(&applied["metadata"]["managedFields"]);
        let is_own =
            |entry: &&Value| entry["manager"] == self.set.id.name && entry["operation"] == "Apply";
        let own_fields = FieldSet::read(&managers.iter().find(is_own)?["fieldsV1"]);
        let is_predecessor = |entry: &Value| {
            entry["manager"] == BEFORE_FIRST_APPLY
                || entry["operation"] == "Update"
                    && entry["subresource"].is_null()
                    && !FieldSet::read(&entry["fieldsV1"])
                        .intersection(&own_fields)
                        .is_empty()
        };
        let others: Vec<_> = managers
            .iter()
            .filter(|entry| !is_predecessor(entry))
            .collect();
        let patch = || {
            Verb::Patch(
                PatchType::Merge,
                json!({"metadata": {"managedFields": others}}),
            )
        };
        (others.len() < managers.len()).then(|| self.request(patch()))
    }

    /// Whether the result of a dry run differs from `live` in more than bookkeeping.
    pub(crate) fn changes(&self, live: &Value, tried: &Value) -> bool {
        let essence = |object: &Value| {
            let mut object = object.clone();
            if self.value["status"].is_null() {
                take(&mut object, "status");
            }
            take(&mut object["metadata"], "resourceVersion");
            let managers = take(&mut object["metadata"], "managedFields").unwrap_or_default();
            let own = items(&managers)
                .iter()
                .find(|entry| entry["manager"] == self.set.id.name);
            (object, own.map(|entry| entry["fieldsV1"].clone()))
        };
        self.ended_strategy.is_some()
            || essence(live) != essence(tried)
            || self.takeover(tried).is_some()
    }

    /// Whether only a new object can match, given the API's `refusal` of an update. These kinds hold no state.
    pub(crate) fn needs_replacement(&self, live: &Value, refusal: Option<&Status>) -> bool {
        let is_headless = |service: &Value| {
            service["spec"]["clusterIP"] == "None" || service["spec"]["clusterIPs"][0] == "None"
        };
        match self.reference.built_in_kind() {
            "Job" => refusal.is_some_and(Status::refuses_fixed_job_field),
            "RoleBinding" | "ClusterRoleBinding" => {
                refusal.is_some_and(|status| status.refuses_field(|path| path == "roleRef"))
            }
            "Service" => is_headless(live) != is_headless(&self.value),
            _ => false,
        }
    }

    pub(crate) fn problem(&self, status: &Status) -> Problem {
        Problem::of(self.origin, &self.reference, status)
    }
}

pub(crate) fn is_adopted(live: &Value) -> bool {
    live["metadata"]["annotations"][ADOPTED_ANNOTATION] == "true"
}

/// The last of two variables with one name counts, but server-side apply refuses them. The first stays if a value refers
/// to it.
fn drop_repeated_variables(value: &mut Value, warnings: &mut Vec<String>) {
    if let Some(Value::Array(variables)) = value.get_mut("env") {
        for index in (0..variables.len()).rev() {
            let (name, later) = (text(&variables[index]["name"]), &variables[index + 1..]);
            let Some(repeat) = later.iter().position(|other| other["name"] == name) else {
                continue;
            };
            let refers = |other: &Value| text(&other["value"]).contains(&format!("$({name})"));
            if !later[..=repeat].iter().any(refers) {
                warnings.push(format!(
                    "the variable {name} is listed twice; the last one counts"
                ));
                variables.remove(index);
            }
        }
    }
    match value {
        Value::Array(items) => items
            .iter_mut()
            .for_each(|it| drop_repeated_variables(it, warnings)),
        Value::Object(fields) => fields
            .values_mut()
            .for_each(|it| drop_repeated_variables(it, warnings)),
        _ => {}
    }
}

/// Moves `stringData` into `data`. The API would too, but then nobody owns the keys, and a dropped key stays. Malformed
/// fields are left for the API to refuse.
pub(crate) fn encode_string_data(secret: &mut Value) {
    let is_well_formed = (secret["data"].is_null() || secret["data"].is_object())
        && secret["stringData"]
            .as_object()
            .is_some_and(|texts| texts.values().all(Value::is_string));
    if is_well_formed && let Some(Value::Object(texts)) = take(secret, "stringData") {
        for (key, value) in texts {
            secret["data"][key] = STANDARD.encode(text(&value)).into();
        }
    }
}
