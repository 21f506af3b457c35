//! [`FlowSchemas`] reports in each FlowSchema's status whether the schema's priority level is missing (the condition
//! `Dangling`). The status is only for users. To limit API requests, each node reads the FlowSchemas and priority
//! levels directly.

use jiff::Timestamp;
use k8s_openapi::api::flowcontrol::v1::FlowSchema;
use kagero_resource::cache::{Cached, Change, CustomObject};
use kagero_resource::request::time;
use kagero_resource::{Cache, ObjectKey, Writer};
use rand::RngCore;
use serde_json::json;

use super::{Controller, Outcome, ReconcileError};

const WRITER: Writer = Writer {
    user: "system:kagero:flowschema-controller",
};
/// The cache keeps priority levels as [`CustomObject`]s, together with objects of many other kinds. In the cache key, a
/// level's name has this prefix.
const LEVEL_PREFIX: &str = "prioritylevelconfigurations.flowcontrol.apiserver.k8s.io/";

/// The controller of FlowSchemas.
#[derive(Debug, Default)]
pub struct FlowSchemas;

impl Controller for FlowSchemas {
    fn name(&self) -> &'static str {
        "flowschema-controller"
    }

    fn keys_for(&self, change: &Change, cache: &Cache) -> Vec<ObjectKey> {
        match change.kind_prefix.as_str() {
            FlowSchema::KIND_PREFIX => vec![change.key.clone()],
            CustomObject::KIND_PREFIX if is_priority_level(&change.key) => cache
                .list::<FlowSchema>()
                .map(|(key, _)| key.clone())
                .collect(),
            _ => Vec::new(),
        }
    }

    fn kind_prefix(&self) -> &'static str {
        FlowSchema::KIND_PREFIX
    }

    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        now: Timestamp,
        _entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let mut outcome = Outcome::default();
        let Some(FlowSchema {
            spec: Some(spec),
            status,
            ..
        }) = cache.get::<FlowSchema>(key).map(|schema| &**schema)
        else {
            return Ok(outcome);
        };
        let (dangling_status, reason, message) =
            if priority_level_exists(cache, &spec.priority_level_configuration.name) {
                ("False", "Found", "its priority level exists")
            } else {
                (
                    "True",
                    "NotFound",
                    "it has no effect: create the level that spec.priorityLevelConfiguration names",
                )
            };
        let mut conditions = status
            .iter()
            .flat_map(|status| status.conditions.iter().flatten());
        if !conditions.any(|existing| {
            existing.type_.as_deref() == Some("Dangling")
                && existing.status.as_deref() == Some(dangling_status)
        }) {
            let condition = json!({"type": "Dangling", "status": dangling_status, "reason": reason, "message": message,
                "lastTransitionTime": time::text(now)});
            outcome
                .write(WRITER.merge_status::<FlowSchema>(key, json!({"conditions": [condition]})));
        }
        Ok(outcome)
    }
}

/// Whether this [`CustomObject`] key belongs to a priority level.
pub(super) fn is_priority_level(key: &ObjectKey) -> bool {
    key.name.starts_with(LEVEL_PREFIX)
}

pub(super) fn priority_level_exists(cache: &Cache, name: &str) -> bool {
    let key = ObjectKey::new("", format!("{LEVEL_PREFIX}{name}"));
    cache.get::<CustomObject>(&key).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Bootstrap;
    use crate::world::{Reconcile, World};

    #[test]
    fn a_schema_reports_whether_its_level_is_missing() {
        let mut world = World::new();
        let dangling_status = |world: &World| {
            let schema = world.get(&format!("{}//global-default", FlowSchema::KIND_PREFIX));
            schema.unwrap()["status"]["conditions"][0]["status"].clone()
        };
        world.settle(&[&Bootstrap::default(), &FlowSchemas]);
        assert_eq!(dangling_status(&world), "False");
        world.remove(&format!("{LEVEL_PREFIX}/global-default"));
        world.settle(&[&FlowSchemas]);
        assert_eq!(dangling_status(&world), "True");
    }
}
