//! [`DependencyServices`] keeps the Services of Compose's `depends_on` at the revision of their workload.
//!
//! Such a Service selects one revision, so that a pod which is about to stop does not count. `kagero compose` changes both
//! together, but `kubectl rollout undo` changes only the workload.

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment};
use k8s_openapi::api::core::v1::{PodTemplateSpec, Service};
use kagero_resource::cache::dependencies::{AWAITED_STATES, REVISION_LABEL, service_name};
use kagero_resource::cache::lasting_address::SERVICE_LABEL;
use kagero_resource::cache::{Cached, Change};
use kagero_resource::{Cache, ObjectKey, Writer};
use rand::RngCore;
use serde_json::json;

use super::patches::version_precondition;
use super::{Controller, Outcome, ReconcileError};

const WRITER: Writer = Writer {
    user: "system:kagero:dependency-controller",
};

/// The controller. Its keys are those of Services.
#[derive(Debug)]
pub(crate) struct DependencyServices;

/// The revision that the Service should select, if it selects another.
fn correction<'a>(cache: &'a Cache, key: &ObjectKey, service: &Service) -> Option<&'a String> {
    let selector = service.spec.as_ref()?.selector.as_ref()?;
    let (name, selected) = (selector.get(SERVICE_LABEL)?, selector.get(REVISION_LABEL)?);
    let mut names = AWAITED_STATES.iter().map(|state| service_name(name, state));
    names.find(|it| *it == key.name)?;
    let workload = ObjectKey::new(key.namespace.as_str(), name.as_str());
    let deployment = cache.get::<Deployment>(&workload);
    let template: &PodTemplateSpec = match (deployment, cache.get::<DaemonSet>(&workload)) {
        (Some(deployment), None) => &deployment.spec.as_ref()?.template,
        (None, Some(set)) => &set.spec.as_ref()?.template,
        // With both, a command is changing the service's kind.
        _ => return None,
    };
    let labels = template.metadata.as_ref()?.labels.as_ref()?;
    labels.get(REVISION_LABEL).filter(|it| *it != selected)
}

impl Controller for DependencyServices {
    fn name(&self) -> &'static str {
        "dependency-controller"
    }

    /// A change of the Service itself does not count, because a command writes it just before the workload.
    fn keys_for(&self, change: &Change, cache: &Cache) -> Vec<ObjectKey> {
        if ![Deployment::KIND_PREFIX, DaemonSet::KIND_PREFIX].contains(&change.kind_prefix.as_str())
        {
            return Vec::new();
        }
        let ObjectKey { namespace, name } = &change.key;
        let keys = AWAITED_STATES.iter();
        keys.map(|state| ObjectKey::new(namespace.as_str(), service_name(name, state)))
            .filter(|key| cache.get::<Service>(key).is_some())
            .collect()
    }

    fn kind_prefix(&self) -> &'static str {
        Service::KIND_PREFIX
    }

    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        _now: Timestamp,
        _entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let mut outcome = Outcome::default();
        if let Some(service) = cache.get::<Service>(key)
            && let Some(revision) = correction(cache, key, service)
        {
            let patch = json!({
                "metadata": version_precondition(&service.metadata),
                "spec": {"selector": {REVISION_LABEL: revision}},
            });
            outcome.write(WRITER.patch::<Service>(key, patch));
        }
        Ok(outcome)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::{Reconcile, World, template};

    #[test]
    fn only_a_pinned_service_of_depends_on_follows_its_workload() {
        for kind in [Deployment::KIND_PREFIX, DaemonSet::KIND_PREFIX] {
            let mut world = World::new();
            let meta = |name| json!({"name": name, "namespace": "default"});
            let labels = |revision| json!({SERVICE_LABEL: "db", REVISION_LABEL: revision});
            let any = json!({SERVICE_LABEL: "db"});
            let spec =
                json!({"selector": {"matchLabels": any}, "template": template(&labels("1"), "i")});
            world.create(kind, json!({"metadata": meta("db"), "spec": spec}));
            let services = [
                ("db-ready", labels("2"), labels("1")),
                ("db-started", any.clone(), any),
                ("db-canary", labels("2"), labels("2")),
            ];
            for (name, selector, _) in &services {
                let spec = json!({"clusterIP": "None", "selector": selector});
                world.create("services", json!({"metadata": meta(*name), "spec": spec}));
            }
            world.settle(&[&DependencyServices]);
            for (name, _, expected) in services {
                let service = world.get(&format!("services/default/{name}")).unwrap();
                assert_eq!(service["spec"]["selector"], expected, "{kind} {name}");
            }
        }
    }
}
