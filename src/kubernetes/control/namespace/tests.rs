//! What happens to a namespace that is deleted.

use serde_json::{Value, json};

use super::*;
use crate::world::{Reconcile, World};

const NAMESPACE_KEY: &str = "namespaces//shop";

/// A world with a namespace whose deletion has just been requested. The namespace contains a pod, a Deployment and a
/// ConfigMap. The ConfigMap has a finalizer.
fn world() -> World {
    let mut world = World::new();
    world.create("namespaces", json!({"metadata": {"name": "shop"}}));
    let spec = json!({"containers": [{"name": "c", "image": "i"}]});
    let meta = |name: &str| json!({"name": name, "namespace": "shop"});
    world.create("pods", json!({"metadata": meta("p"), "spec": spec}));
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": spec});
    let spec = json!({"selector": {"matchLabels": {"a": "b"}}, "template": template});
    world.create(
        "deployments.apps",
        json!({"metadata": meta("d"), "spec": spec}),
    );
    let mut held_meta = meta("held");
    held_meta["finalizers"] = json!(["example.com/hold"]);
    world.create("configmaps", json!({ "metadata": held_meta }));
    world.delete(NAMESPACE_KEY, "Background");
    world.advance_clock(EMPTYING_DELAY.unsigned_abs());
    world
}

/// The status and the message of each of the namespace's conditions.
fn conditions(world: &World) -> Vec<(String, String)> {
    let conditions = world.get(NAMESPACE_KEY).unwrap()["status"]["conditions"].clone();
    let conditions = conditions.as_array().cloned().unwrap_or_default();
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let all = conditions.iter();
    all.map(|c| (text(&c["status"]), text(&c["message"])))
        .collect()
}

#[test]
fn object_held_by_a_finalizer_is_reported_and_the_others_are_deleted() {
    let mut world = world();
    world.settle(&[&NamespaceDeletion]);
    assert!(world.get("deployments.apps/shop/d").is_none());
    assert_eq!(
        conditions(&world),
        [],
        "nothing should be reported before STUCK_REPORT_DELAY has passed"
    );
    let outcome = NamespaceDeletion.reconcile(
        &world.cache,
        &ObjectKey::new("", "shop"),
        world.now,
        &mut world.entropy,
    );
    assert_eq!(outcome.unwrap().requeue_after, Some(Duration::from_secs(2)));

    world.advance_clock(Duration::from_secs(3));
    world.settle(&[&NamespaceDeletion]);
    let expected = [
        ("False", "All resources successfully discovered"),
        ("False", "All legacy kube types successfully parsed"),
        (
            "False",
            "All content successfully deleted, may be waiting on finalization",
        ),
        (
            "True",
            "Some resources are remaining: configmaps. has 1 resource instances",
        ),
        (
            "True",
            "Some content in the namespace has finalizers remaining: example.com/hold in 1 resource instances",
        ),
    ];
    assert_eq!(
        conditions(&world),
        expected.map(|(status, message)| (status.to_owned(), message.to_owned()))
    );
    let phase = world.get(NAMESPACE_KEY).unwrap()["status"]["phase"].clone();
    assert_eq!(phase, "Terminating");

    world.patch(
        "configmaps/shop/held",
        json!({"metadata": {"finalizers": null}}),
    );
    world.remove_terminating_pods();
    world.settle(&[&NamespaceDeletion]);
    assert!(world.get(NAMESPACE_KEY).is_none());
}

#[test]
fn finalizers_beyond_the_limit_are_counted_but_not_listed() {
    let mut world = World::new();
    world.create("namespaces", json!({"metadata": {"name": "shop"}}));
    for n in 0..FINALIZERS_LISTED_MAX + 5 {
        let meta = json!({"name": format!("c{n}"), "namespace": "shop", "finalizers": [format!("example.com/f{n}")]});
        world.create("configmaps", json!({ "metadata": meta }));
    }
    world.delete(NAMESPACE_KEY, "Background");
    world.advance_clock(EMPTYING_DELAY.unsigned_abs());
    world.settle(&[&NamespaceDeletion]);
    world.advance_clock(Duration::from_secs(3));
    world.settle(&[&NamespaceDeletion]);
    let (_, message) = conditions(&world).pop().unwrap();
    assert!(message.ends_with(", 5 more"), "{message}");
}

#[test]
fn objects_stay_for_five_seconds_and_another_programs_finalizer_keeps_the_namespace() {
    let mut world = World::new();
    let spec = json!({"finalizers": ["example.com/hold"]});
    world.create(
        "namespaces",
        json!({"metadata": {"name": "shop"}, "spec": spec}),
    );
    let meta = json!({"name": "a", "namespace": "shop"});
    world.create("configmaps", json!({ "metadata": meta }));
    world.delete(NAMESPACE_KEY, "Background");
    world.advance_clock(Duration::from_secs(4));
    let key = ObjectKey::new("", "shop");
    let outcome = NamespaceDeletion.reconcile(&world.cache, &key, world.now, &mut world.entropy);
    let wait = Outcome {
        writes: Vec::new(),
        requeue_after: Some(Duration::from_secs(1)),
    };
    assert_eq!(outcome.unwrap(), wait);

    world.advance_clock(Duration::from_secs(1));
    world.settle(&[&NamespaceDeletion]);
    assert!(world.get("configmaps/shop/a").is_none());
    assert_eq!(world.get(NAMESPACE_KEY).unwrap()["spec"], spec);
}
