//! Tests the cache of decoded objects. A cache that is updated event by event must equal a cache that is newly filled
//! from the store, and a clone must not change when the original is updated.

use bytes::Bytes;
use kagero_store::{Command, Operation, ProposalId, Store, Transaction};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::{Value, json};

use super::*;

/// Stores an object, or deletes the key if `object` is `None`. Returns the resulting events.
fn write(store: &mut Store, key: &str, object: Option<Value>) -> Vec<Event> {
    let key = key.to_owned();
    let operation = match object {
        None => Operation::Delete { key },
        Some(object) => Operation::Put {
            key,
            value: Bytes::from(object.to_string()),
        },
    };
    let id = ProposalId {
        origin: 1,
        // The store keeps one outcome for each proposal, so this sequence number has not been used yet.
        sequence: store.usage().outcomes as u64 + 1,
    };
    let transaction = Transaction {
        compare: Vec::new(),
        operations: vec![operation],
    };
    let command = Command {
        id,
        time_ms: 0,
        transaction,
    };
    store.apply(&command).events
}

/// A random pod. It is bound to one of three nodes, or unbound. It has one of three owners, or no owner. The owner is
/// the pod's controller in half of the cases.
fn random_pod(random: &mut StdRng, name: &str) -> Value {
    let mut pod = json!({ "metadata": { "name": name }, "spec": { "containers": [] } });
    match random.random_range(0..4) {
        0 => {}
        node => pod["spec"]["nodeName"] = json!(format!("n{node}")),
    }
    match random.random_range(0..4) {
        0 => {}
        owner => {
            pod["metadata"]["ownerReferences"] = json!([{
                "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "rs", "uid": format!("uid-{owner}"),
                "controller": random.random_bool(0.5),
            }]);
        }
    }
    pod
}

/// The results of all queries, as text.
fn query_all(cache: &Cache) -> Vec<String> {
    fn describe<'a>(
        query_name: &str,
        objects: impl Iterator<Item = (&'a ObjectKey, &'a Arc<Pod>)>,
    ) -> String {
        let version = |pod: &Pod| pod.metadata.resource_version.clone().unwrap();
        let objects = objects.map(|(key, pod)| format!(" {key}@{}", version(pod)));
        format!("{query_name}:{}", objects.collect::<String>())
    }
    let mut lines = vec![
        format!("revision {}", cache.revision()),
        describe("all", cache.list()),
    ];
    for number in 0..4 {
        lines.push(describe("node", cache.pods_on(&format!("n{number}"))));
        lines.push(describe(
            "owner",
            cache.dependents_of(&format!("uid-{number}")),
        ));
        lines.push(describe(
            "namespace",
            cache.in_namespace(&format!("ns{number}")),
        ));
        lines.push(describe(
            "unmanaged",
            cache.unmanaged_in(&format!("ns{number}")),
        ));
    }
    lines
}

#[test]
fn an_updated_cache_equals_a_newly_filled_one_and_clones_never_change() {
    let mut random = StdRng::seed_from_u64(1);
    let mut store = Store::new();
    let mut cache = Cache::default();
    let mut last_results = query_all(&cache);
    for step in 0..2_000 {
        let name = format!("p{}", random.random_range(0..60));
        let key = format!("pods/ns{}/{name}", random.random_range(0..3));
        let object = random
            .random_bool(0.7)
            .then(|| random_pod(&mut random, &name));
        let events = write(&mut store, &key, object);
        let clone = cache.clone();
        let (changes, unreadable) = cache.apply(&events);
        assert_eq!((changes.len(), unreadable.len()), (events.len(), 0));
        assert_eq!(query_all(&clone), last_results);
        last_results = query_all(&cache);
        // Checking every few steps is enough, because an error stays in the cache for several changes.
        if step % 8 == 0 {
            assert_eq!(last_results, query_all(&Cache::fill(&store.view()).0));
        }
    }
    assert_eq!(last_results, query_all(&Cache::fill(&store.view()).0));
    assert!(
        cache.list::<Pod>().count() > 60,
        "the test should leave more than 60 pods to compare"
    );
}

#[test]
fn clones_share_their_objects() {
    let mut store = Store::new();
    let key = ObjectKey::new("default", "a");
    let pod = || Some(json!({ "metadata": { "name": "x" }, "spec": { "containers": [] } }));
    write(&mut store, "pods/default/a", pod());
    let (mut cache, _) = Cache::fill(&store.view());
    let clone = cache.clone();
    cache.apply(&write(&mut store, "pods/default/b", pod()));
    let (one, other) = (
        cache.get::<Pod>(&key).unwrap(),
        clone.get::<Pod>(&key).unwrap(),
    );
    assert!(Arc::ptr_eq(one, other));
    assert_eq!(
        (cache.list::<Pod>().count(), clone.list::<Pod>().count()),
        (2, 1)
    );
}

#[test]
fn a_change_lists_both_the_old_and_the_new_owner() {
    let mut store = Store::new();
    let pod_owned_by = |uid: &str| {
        Some(json!({ "metadata": { "name": "a", "ownerReferences": [
            { "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "rs", "uid": uid, "controller": true },
        ] }, "spec": { "containers": [] } }))
    };
    write(&mut store, "pods/default/a", pod_owned_by("u1"));
    let (mut cache, _) = Cache::fill(&store.view());
    let (changes, _) = cache.apply(&write(&mut store, "pods/default/a", pod_owned_by("u2")));
    let uids: Vec<_> = changes[0]
        .owners
        .iter()
        .map(|owner| owner.uid.as_str())
        .collect();
    assert_eq!(uids, ["u1", "u2"]);
    assert_eq!(cache.owned_by::<Pod>("default", "u1").count(), 0);
    assert_eq!(cache.owned_by::<Pod>("default", "u2").count(), 1);
    assert_eq!(cache.owned_by::<Pod>("other", "u2").count(), 0);
}

#[test]
fn a_change_reports_whether_the_object_is_being_deleted() {
    let mut store = Store::new();
    let (mut cache, _) = Cache::fill(&store.view());
    let mut is_deleted_or_deleting = |object: Option<Value>| {
        let (changes, _) = cache.apply(&write(&mut store, "configmaps/default/a", object));
        changes[0].is_deleted_or_deleting
    };
    assert!(!is_deleted_or_deleting(Some(
        json!({ "metadata": { "name": "a" } })
    )));
    let deletion = json!({ "name": "a", "deletionTimestamp": "2026-01-01T00:00:00Z" });
    assert!(is_deleted_or_deleting(Some(
        json!({ "metadata": deletion })
    )));
    assert!(is_deleted_or_deleting(None));
}

#[test]
fn unreadable_objects_are_reported_and_not_cached() {
    let mut store = Store::new();
    write(&mut store, "pods/default/a", Some(json!({ "metadata": 1 })));
    let (mut cache, unreadable) = Cache::fill(&store.view());
    assert_eq!(unreadable[0].0, "pods/default/a");
    let events = write(&mut store, "pods/default/b", Some(json!([])));
    let (changes, unreadable) = cache.apply(&events);
    assert!(changes.is_empty());
    assert_eq!(unreadable[0].0, "pods/default/b");
    assert_eq!(cache.list::<Pod>().count(), 0);
    assert_eq!(cache.revision(), store.revision());
}

#[test]
fn a_cache_filled_in_batches_includes_the_writes_between_the_batches() {
    let mut random = StdRng::seed_from_u64(2);
    let mut store = Store::new();
    let mut write_random_pod = |store: &mut Store| {
        let name = format!("p{}", random.random_range(0..400));
        let key = format!("pods/ns{}/{name}", random.random_range(0..3));
        let object = random
            .random_bool(0.7)
            .then(|| random_pod(&mut random, &name));
        write(store, &key, object)
    };
    for _ in 0..2_000 {
        write_random_pod(&mut store);
    }
    let (mut filling, mut batch_count) = (Filling::default(), 0);
    let cache = loop {
        filling.read_piece(&store.view());
        batch_count += 1;
        for _ in 0..50 {
            let events = write_random_pod(&mut store);
            filling.apply_events(&store.view(), &events);
        }
        if let Some(cache) = filling.complete_cache() {
            break cache;
        }
    };
    assert!(
        batch_count > 5,
        "filling should take more than 5 batches, but took {batch_count}"
    );
    assert_eq!(query_all(&cache), query_all(&Cache::fill(&store.view()).0));
}

#[test]
fn each_large_value_is_read_in_a_separate_batch() {
    let mut store = Store::new();
    for name in ["a", "b", "c"] {
        let data = json!({ "k": "x".repeat(1_000_000) });
        let map = json!({ "metadata": { "name": name }, "data": data });
        write(&mut store, &format!("configmaps/default/{name}"), Some(map));
    }
    let mut filling = Filling::default();
    for _ in 0..3 {
        let applied = filling.read_piece(&store.view());
        assert_eq!(applied.changes.len(), 1);
    }
    let cache = filling.complete_cache().unwrap();
    let key = ObjectKey::new("default", "b");
    let map = cache.get::<Partial<ConfigMap>>(&key).unwrap();
    let stored = store.view();
    assert_eq!(
        map.json(),
        &stored.get("configmaps/default/b").unwrap().value
    );
}

/// Creates the pods `p0000`, `p0001` and so on, each in its own transaction. The label `even` says whether the pod's
/// number is even.
///
/// Reports each change to `releaser`, which *releases* pods that are not in use: it drops their decoded form and keeps
/// only their JSON.
fn create_pods(count: usize, store: &mut Store, cache: &mut Cache, releaser: &mut PodRelease) {
    for number in 0..count {
        let labels = json!({ "even": (number % 2 == 0).to_string() });
        let spec = json!({ "nodeName": "n1", "containers": [] });
        let pod = json!({ "metadata": { "labels": labels }, "spec": spec });
        let (changes, _) = cache.apply(&write(store, &format!("pods/ns0/p{number:04}"), Some(pod)));
        releaser.on_changes(cache, &changes);
    }
}

/// Runs one complete sweep, which releases the pods that were not read since the previous sweep.
fn sweep_all(cache: &mut Cache, releaser: &mut PodRelease) {
    while !releaser.sweep(cache).is_finished {}
}

#[test]
fn only_pods_in_use_stay_decoded_and_query_results_do_not_change() {
    let (mut store, mut cache, mut releaser) =
        (Store::new(), Cache::default(), PodRelease::default());
    create_pods(2_000, &mut store, &mut cache, &mut releaser);
    // `PodRelease` keeps 500 recently changed pods decoded, plus the pod of the latest change.
    assert_eq!(
        cache.decoded_pod_count(),
        501,
        "the most recently changed pods should stay decoded"
    );
    sweep_all(&mut cache, &mut releaser);
    assert_eq!(
        cache.decoded_pod_count(),
        501,
        "recently used pods should stay decoded after one sweep"
    );
    sweep_all(&mut cache, &mut releaser);
    assert_eq!(cache.decoded_pod_count(), 0);

    assert_eq!(cache.pod_summaries_after(None).count(), 2_000);
    assert_eq!(
        cache
            .pod_summaries_on("n1", None)
            .filter(|(_, pod)| pod.is_active())
            .count(),
        2_000
    );
    assert_eq!(
        cache.decoded_pod_count(),
        0,
        "reading summaries should decode no pod"
    );
    let is_even = |pod: &PodSummary| pod.labels().unwrap()["even"] == "true";
    for _ in 0..3 {
        assert_eq!(cache.pods_matching("ns0", is_even).count(), 1_000);
        sweep_all(&mut cache, &mut releaser);
        assert_eq!(
            cache.decoded_pod_count(),
            1_000,
            "pods that are read should stay decoded"
        );
    }

    let fresh_cache = Cache::fill(&store.view()).0;
    assert!(cache.list::<Pod>().eq(fresh_cache.list::<Pod>()));
}

#[test]
fn deleting_a_released_pod_removes_it_from_the_indexes() {
    let (mut store, mut cache, mut releaser) =
        (Store::new(), Cache::default(), PodRelease::default());
    create_pods(600, &mut store, &mut cache, &mut releaser);
    let (changes, _) = cache.apply(&write(&mut store, "pods/ns0/p0000", None));
    assert_eq!(changes[0].labels_before.as_ref().unwrap()["even"], "true");
    assert_eq!(query_all(&cache), query_all(&Cache::fill(&store.view()).0));
}

#[test]
fn unschedulable_pods_stay_decoded() {
    let (mut store, mut cache, mut releaser) =
        (Store::new(), Cache::default(), PodRelease::default());
    let status = json!({ "conditions": [{ "type": "PodScheduled", "status": "False" }] });
    let pod = json!({ "metadata": {}, "status": status });
    let (changes, _) = cache.apply(&write(&mut store, "pods/ns0/waiting", Some(pod)));
    releaser.on_changes(&mut cache, &changes);
    create_pods(600, &mut store, &mut cache, &mut releaser);
    sweep_all(&mut cache, &mut releaser);
    sweep_all(&mut cache, &mut releaser);
    assert_eq!(cache.decoded_pod_count(), 1);
}

#[test]
fn the_released_pods_need_at_most_a_tenth_of_the_memory() {
    let (mut store, mut cache) = (Store::new(), Cache::default());
    create_pods(1_000, &mut store, &mut cache, &mut PodRelease::default());
    let pod_bytes = cache.released_pod_bytes / 499;
    let mut releaser = PodRelease::new(10 * 600 * pod_bytes as u64);
    let mut decoded_after_sweeps = |cache: &mut Cache| {
        sweep_all(cache, &mut releaser);
        sweep_all(cache, &mut releaser);
        cache.decoded_pod_count()
    };
    assert!((400..=401).contains(&decoded_after_sweeps(&mut cache)));
    assert_eq!(cache.list::<Pod>().count(), 1_000);
    assert!(
        (400..=401).contains(&decoded_after_sweeps(&mut cache)),
        "pods that were decoded again should be released again"
    );
    for number in 0..450 {
        cache.apply(&write(&mut store, &format!("pods/ns0/p{number:04}"), None));
    }
    assert_eq!(decoded_after_sweeps(&mut cache), 0);
}

#[test]
fn the_estimate_of_a_decoded_pod_counts_its_small_values() {
    let (mut store, mut cache) = (Store::new(), Cache::default());
    let container = json!({ "name": "c", "env": vec![json!({ "name": "a" }); 1_000] });
    let annotations: BTreeMap<_, _> = (0..2_000).map(|n| (n.to_string(), "")).collect();
    let status = json!({ "containerStatuses": vec![json!({ "name": "c" }); 1_000] });
    let pods = [
        json!({ "metadata": {}, "spec": { "containers": [container] } }),
        json!({ "metadata": { "annotations": annotations } }),
        json!({ "metadata": {}, "spec": { "containers": [] }, "status": status }),
        json!({ "metadata": {}, "spec": { "containers": [], "tolerations": vec![json!({}); 1_000] } }),
    ];
    for pod in pods {
        cache.apply(&write(&mut store, "pods/ns0/p", Some(pod)));
        let entry = &cache.pods.objects[&ObjectKey::new("ns0", "p")];
        let released = entry.to_released(Revision::MAX).unwrap();
        assert!(released.released_bytes() > 100_000);
    }
}
