//! When a CustomResourceDefinition is being deleted, this controller deletes all objects of that resource, and then
//! removes the definition's finalizer. The API rejects new objects of that resource during that time, so the number of
//! objects only decreases.
//!
//! When a definition is deleted, its names (such as its plural and its kind) become free for other definitions. This
//! controller then triggers a new name check for each definition that is not established yet.

use jiff::Timestamp;
use kagero_resource::cache::{Cached, Change, CustomDefinition, CustomObject};
use kagero_resource::plan::CLEANUP_FINALIZER;
use kagero_resource::{Cache, Deletion, ObjectKey, Writer};
use rand::RngCore;
use serde_json::json;

use super::kinds::has_finalizer;
use super::patches::remove_finalizers_patch;
use super::{Controller, Outcome, ReconcileError};

const WRITER: Writer = Writer {
    user: "system:kagero:customresource-controller",
};

/// The controller of CustomResourceDefinitions.
#[derive(Debug, Default)]
pub struct CustomResources;

/// The name of the definition that a custom object belongs to.
fn definition_name(object_key: &ObjectKey) -> &str {
    let (definition_name, _) = CustomObject::split_key(object_key);
    definition_name
}

impl Controller for CustomResources {
    fn name(&self) -> &'static str {
        "customresource-controller"
    }

    fn keys_for(&self, change: &Change, cache: &Cache) -> Vec<ObjectKey> {
        match change.kind_prefix.as_str() {
            CustomDefinition::KIND_PREFIX => {
                let is_pending = |definition: &CustomDefinition| !definition.is_established();
                let pending_definitions = cache
                    .list::<CustomDefinition>()
                    .filter(|(_, d)| is_pending(d));
                let pending_definitions = pending_definitions
                    .map(|(key, _)| key.clone())
                    .filter(|_| change.is_deleted_or_deleting);
                std::iter::once(change.key.clone())
                    .chain(pending_definitions)
                    .collect()
            }
            CustomObject::KIND_PREFIX if change.is_deleted_or_deleting => {
                let key = ObjectKey::new("", definition_name(&change.key));
                let has_deletion_timestamp = |definition: &CustomDefinition| {
                    definition.metadata.deletion_timestamp.is_some()
                };
                let is_terminating = cache
                    .get::<CustomDefinition>(&key)
                    .is_some_and(|d| has_deletion_timestamp(d));
                is_terminating.then_some(key).into_iter().collect()
            }
            _ => Vec::new(),
        }
    }

    fn kind_prefix(&self) -> &'static str {
        CustomDefinition::KIND_PREFIX
    }

    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        _now: Timestamp,
        _entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let mut outcome = Outcome::default();
        let Some(definition) = cache.get::<CustomDefinition>(key) else {
            return Ok(outcome);
        };
        let meta = &definition.metadata;
        if meta.deletion_timestamp.is_none() {
            if !definition.is_established() && !definition.has_name_conflict(cache) {
                // An empty patch makes the API check the definition's names again.
                outcome.write(WRITER.patch::<CustomDefinition>(key, json!({})));
            }
            return Ok(outcome);
        }
        if !has_finalizer(meta, CLEANUP_FINALIZER) {
            return Ok(outcome);
        }
        let mut objects = cache
            .list::<CustomObject>()
            .filter(|(object_key, _)| definition_name(object_key) == key.name);
        let mut has_objects = false;
        for (object_key, object) in &mut objects {
            has_objects = true;
            if outcome.is_full() {
                break;
            }
            if object.metadata.deletion_timestamp.is_none() {
                let deletion = Deletion {
                    propagation_policy: Some("Background".into()),
                    ..Deletion::default()
                };
                outcome.write(WRITER.delete_with_options::<CustomObject>(
                    object_key,
                    &object.metadata,
                    deletion,
                ));
            }
        }
        if !has_objects {
            let patch = remove_finalizers_patch(meta, &[CLEANUP_FINALIZER]);
            outcome.write(WRITER.patch::<CustomDefinition>(key, patch));
        }
        Ok(outcome)
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::ConfigMap;
    use kagero_resource::ResourceName;
    use kagero_resource::cache::Partial;
    use serde_json::Value;

    use super::*;
    use crate::world::{Reconcile, World};
    use crate::{GarbageCollector, NamespaceDeletion};

    const DEFINITIONS: &str = "customresourcedefinitions.apiextensions.k8s.io";

    fn define(world: &mut World, plural: &str, kind: &str) {
        let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
        let spec = json!({
            "group": "example.com", "scope": "Namespaced", "names": {"plural": plural, "kind": kind},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}}],
        });
        let metadata = json!({"name": format!("{plural}.example.com")});
        world.create(DEFINITIONS, json!({"metadata": metadata, "spec": spec}));
    }

    /// Creates a Frog with these owners; returns its UID.
    fn create_frog(world: &mut World, name: &str, owners: Value) -> String {
        let object = json!({"metadata": {"name": name, "ownerReferences": owners}});
        let resource = ResourceName::new("example.com", "v1", "frogs");
        world.submit(&WRITER.create(resource, "default", object));
        let stored = world
            .get(&format!("frogs.example.com/default/{name}"))
            .unwrap();
        stored["metadata"]["uid"].as_str().unwrap().to_owned()
    }

    #[test]
    fn a_definition_is_deleted_after_its_objects() {
        let mut world = World::new();
        define(&mut world, "frogs", "Frog");
        define(&mut world, "newts", "Newt");
        create_frog(&mut world, "a", json!([]));
        world.settle(&[&CustomResources]);
        assert!(world.get("frogs.example.com/default/a").is_some());
        let key = format!("{DEFINITIONS}//frogs.example.com");
        world.delete(&key, "Background");
        assert!(world.get(&key).is_some());
        world.settle(&[&CustomResources]);
        assert!(world.get("frogs.example.com/default/a").is_none());
        assert!(world.get(&key).is_none());
        assert!(
            world
                .get(&format!("{DEFINITIONS}//newts.example.com"))
                .is_some()
        );
    }

    #[test]
    fn names_are_free_when_their_definition_is_gone() {
        let mut world = World::new();
        define(&mut world, "frogs", "Frog");
        define(&mut world, "toads", "Frog");
        world.settle(&[&CustomResources]);
        let is_established = |world: &World| {
            let key = ObjectKey::new("", "toads.example.com");
            world
                .cache
                .get::<CustomDefinition>(&key)
                .unwrap()
                .is_established()
        };
        assert!(!is_established(&world));
        world.delete(&format!("{DEFINITIONS}//frogs.example.com"), "Background");
        world.settle(&[&CustomResources]);
        assert!(is_established(&world));
    }

    #[test]
    fn garbage_collection_follows_the_owners_of_custom_objects() {
        let mut world = World::new();
        define(&mut world, "frogs", "Frog");
        let owner = |name: &str, uid: &str| json!([{"apiVersion": "example.com/v1", "kind": "Frog", "name": name, "uid": uid, "blockOwnerDeletion": true}]);
        let parent_uid = create_frog(&mut world, "parent", json!([]));
        let child_uid = create_frog(&mut world, "child", owner("parent", &parent_uid));
        let metadata = json!({"name": "m", "namespace": "default", "ownerReferences": owner("child", &child_uid)});
        world.create("configmaps", json!({ "metadata": metadata }));
        let config_map_collector = GarbageCollector::<Partial<ConfigMap>>::default();
        let object_collector = GarbageCollector::<CustomObject>::default();
        world.settle(&[&config_map_collector, &object_collector]);
        assert!(world.get("configmaps/default/m").is_some());
        let deletion = Deletion {
            propagation_policy: Some("Foreground".into()),
            ..Deletion::default()
        };
        let key = ObjectKey::new("default", "frogs.example.com/parent");
        let meta = world
            .cache
            .get::<CustomObject>(&key)
            .unwrap()
            .metadata
            .clone();
        world.submit(&WRITER.delete_with_options::<CustomObject>(&key, &meta, deletion));
        let child_exists = |world: &World| world.get("frogs.example.com/default/child").is_some();
        assert!(
            child_exists(&world),
            "the child should exist until the garbage collector runs"
        );
        world.settle(&[&config_map_collector, &object_collector]);
        for gone in [
            "frogs.example.com/default/parent",
            "frogs.example.com/default/child",
            "configmaps/default/m",
        ] {
            assert!(world.get(gone).is_none(), "{gone}");
        }
    }

    #[test]
    fn deleting_a_namespace_deletes_its_custom_objects() {
        let mut world = World::new();
        define(&mut world, "frogs", "Frog");
        world.create("namespaces", json!({"metadata": {"name": "pond"}}));
        let resource = ResourceName::new("example.com", "v1", "frogs");
        world.submit(&WRITER.create(resource, "pond", json!({"metadata": {"name": "a"}})));
        world.delete("namespaces//pond", "Background");
        world.advance_clock(crate::namespace::EMPTYING_DELAY.unsigned_abs());
        world.settle(&[&NamespaceDeletion]);
        assert!(world.get("frogs.example.com/pond/a").is_none());
        assert!(world.get("namespaces//pond").is_none());
    }
}
