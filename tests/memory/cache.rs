//! Measures the memory of the leader's cache: all actors of the leader must share one copy of ten thousand decoded
//! pods. Also measures how much memory a leader needs for a state of a given size. The default of `--state-quota`
//! assumes at most eight times the size of the state. One test measures the memory of server-side apply.

use bytes::Bytes;
use kagero::resource::Cache;
use kagero::resource::apply::{ValueType, merge};
use kagero::store::{Command, Event, Operation, ProposalId, Store, Transaction};
use procfs::WithCurrentSystemInfo;
use procfs::process::Process;
use serde_json::json;

const PODS: u64 = 10_000;

fn resident_bytes() -> u64 {
    Process::myself().unwrap().stat().unwrap().rss_bytes().get()
}

/// An operation that writes a typical running pod of a Deployment.
fn pod(index: u64) -> Operation {
    let (name, owner, node) = (
        format!("web-{:05}-{index:05}", index / 100),
        format!("web-{:05}", index / 100),
        index % 100,
    );
    let object = json!({
        "metadata": {
            "name": name, "namespace": "default", "uid": format!("00000000-0000-4000-8000-{index:012}"),
            "creationTimestamp": "2026-01-01T00:00:00Z", "generateName": format!("{owner}-"),
            "labels": { "app": "web", "pod-template-hash": "6d4cf56db6", "tier": "front" },
            "annotations": { "example.com/checked-by": "nobody in particular" },
            "ownerReferences": [{ "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": owner, "controller": true,
                "uid": format!("00000000-0000-4000-9000-{:012}", index / 100), "blockOwnerDeletion": true }],
        },
        "apiVersion": "v1", "kind": "Pod",
        "spec": {
            "containers": [{
                "name": "web", "image": "registry.example.com/team/web:1.2.3", "imagePullPolicy": "IfNotPresent",
                "ports": [{ "containerPort": 8080, "protocol": "TCP", "name": "http" }],
                "env": [{ "name": "MODE", "value": "production" }, { "name": "LEVEL", "value": "info" }],
                "resources": { "requests": { "cpu": "100m", "memory": "64Mi" }, "limits": { "memory": "128Mi" } },
                "readinessProbe": { "httpGet": { "path": "/ready", "port": 8080, "scheme": "HTTP" }, "periodSeconds": 10,
                    "timeoutSeconds": 1, "failureThreshold": 3, "successThreshold": 1 },
                "terminationMessagePath": "/dev/termination-log", "terminationMessagePolicy": "File",
            }],
            "nodeName": format!("node-{node:03}"), "restartPolicy": "Always", "dnsPolicy": "ClusterFirst",
            "schedulerName": "default-scheduler", "serviceAccountName": "default", "enableServiceLinks": true,
            "terminationGracePeriodSeconds": 30, "securityContext": {}, "priority": 0,
            "tolerations": [
                { "key": "node.kubernetes.io/not-ready", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300 },
                { "key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300 },
            ],
        },
        "status": {
            "phase": "Running", "hostIP": "10.0.0.1", "podIP": "10.1.0.1", "podIPs": [{ "ip": "10.1.0.1" }],
            "startTime": "2026-01-01T00:00:01Z", "qosClass": "Burstable",
            "conditions": [
                { "type": "PodScheduled", "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z" },
                { "type": "Initialized", "status": "True", "lastTransitionTime": "2026-01-01T00:00:01Z" },
                { "type": "ContainersReady", "status": "True", "lastTransitionTime": "2026-01-01T00:00:02Z" },
                { "type": "Ready", "status": "True", "lastTransitionTime": "2026-01-01T00:00:02Z" },
            ],
            "containerStatuses": [{
                "name": "web", "image": "registry.example.com/team/web:1.2.3", "ready": true, "started": true, "restartCount": 0,
                "imageID": "sha256:0000000000000000000000000000000000000000000000000000000000000000",
                "containerID": format!("docker://{index:064x}"), "state": { "running": { "startedAt": "2026-01-01T00:00:02Z" } },
            }],
        },
    });
    Operation::Put {
        key: format!("pods/default/{name}"),
        value: Bytes::from(object.to_string()),
    }
}

fn command(sequence: u64, operation: Operation) -> Command {
    let transaction = Transaction {
        compare: Vec::new(),
        operations: vec![operation],
    };
    Command {
        id: ProposalId {
            origin: 1,
            sequence,
        },
        time_ms: 0,
        transaction,
    }
}

fn mib(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
}

/// Creates or overwrites every pod; returns the events.
fn put_all_pods(store: &mut Store) -> Vec<Event> {
    let first_sequence = store.revision() + 1;
    let commands = (0..PODS).map(|index| command(first_sequence + index, pod(index)));
    let events = commands.flat_map(|command| store.apply(&command).events);
    events.collect()
}

/// Number of changes that the cache applies at once, while readers still hold the previous state.
const BATCH_SIZE: usize = 100;

#[test]
fn readers_share_one_copy_while_every_object_changes() {
    let mut store = Store::new();
    put_all_pods(&mut store);
    let view = store.view();
    // Create the changes beforehand, so that only the cache grows between the measurements.
    let changes = put_all_pods(&mut store);

    let bytes_before = resident_bytes();
    let mut cache = Cache::fill(&view).0;
    let bytes_after_fill = resident_bytes() - bytes_before;
    let mut readers = [cache.clone(), cache.clone(), cache.clone()];
    for batch in changes.chunks(BATCH_SIZE) {
        cache.apply(batch);
        readers.fill(cache.clone());
    }
    let bytes_with_readers = resident_bytes() - bytes_before;
    println!(
        "{PODS} pods, {} of JSON: {} decoded; after {} changes, with {} readers: {}",
        mib(view.value_bytes()),
        mib(bytes_after_fill),
        changes.len(),
        readers.len(),
        mib(bytes_with_readers),
    );
    assert!(
        bytes_with_readers < bytes_after_fill + bytes_after_fill / 4,
        "{bytes_after_fill} → {bytes_with_readers} bytes"
    );
}

/// A ConfigMap with nothing but the fields that every object has.
fn smallest_config_map(index: u64) -> Operation {
    let object = json!({
        "metadata": {
            "name": format!("c-{index}"), "namespace": "default", "uid": format!("00000000-0000-4000-8000-{index:012}"),
            "creationTimestamp": "2026-01-01T00:00:00Z",
        },
        "apiVersion": "v1", "kind": "ConfigMap",
    });
    Operation::Put {
        key: format!("configmaps/default/c-{index}"),
        value: Bytes::from(object.to_string()),
    }
}

/// A ConfigMap of 1 MB.
fn largest_config_map(index: u64) -> Operation {
    let object = json!({
        "metadata": { "name": format!("l-{index}"), "namespace": "default" },
        "apiVersion": "v1", "kind": "ConfigMap", "data": { "a": "x".repeat(1_000_000) },
    });
    Operation::Put {
        key: format!("configmaps/default/l-{index}"),
        value: Bytes::from(object.to_string()),
    }
}

/// A pod with as many volumes as fit into 1.4 MB. Each volume is small in JSON, but large when it is decoded.
fn pod_with_volumes(index: u64) -> Operation {
    let volumes: Vec<_> = (0..50_000)
        .map(|volume| json!({ "name": format!("v{volume}"), "emptyDir": {} }))
        .collect();
    let object = json!({
        "metadata": { "name": format!("v-{index}"), "namespace": "default" },
        "apiVersion": "v1", "kind": "Pod", "spec": { "containers": [], "volumes": volumes },
    });
    Operation::Put {
        key: format!("pods/default/v-{index}"),
        value: Bytes::from(object.to_string()),
    }
}

/// Some objects are far larger when decoded than when stored. So a quota on the stored size is not enough, and the
/// leader also checks the memory of its process.
#[test]
fn some_objects_need_much_more_memory_when_decoded() {
    let mut store = Store::new();
    store.apply(&command(1, pod_with_volumes(1)));
    let (view, bytes_before) = (store.view(), resident_bytes());
    let cache = Cache::fill(&view).0;
    let decoded_bytes = resident_bytes() - bytes_before;
    let stored_bytes = view.value_bytes();
    println!(
        "a pod of 50,000 volumes: {} of JSON, {} decoded",
        mib(stored_bytes),
        mib(decoded_bytes)
    );
    assert!(
        decoded_bytes > 8 * stored_bytes,
        "decoding must take over 8 times the stored size"
    );
    drop(cache);
}

/// Prints and checks the memory of a leader that stores `count` objects, decodes them, and encodes a snapshot.
fn check_leader_memory(label: &str, count: u64, object: fn(u64) -> Operation) {
    let mut store = Store::new();
    // Store one extra object first, so that one-time allocations are not measured.
    store.apply(&command(1, object(u64::from(u32::MAX))));
    let bytes_before = resident_bytes();
    for index in 0..count {
        let Operation::Put { key, value } = object(index) else {
            unreachable!("objects are put");
        };
        // Copy the value, because each value from the Raft log is also a separate allocation of its exact size.
        let value = Bytes::copy_from_slice(&value);
        store.apply(&command(index + 2, Operation::Put { key, value }));
    }
    // `estimated_bytes` is the store's own estimate of its size. `stored_bytes` is the measured size.
    let (estimated_bytes, stored_bytes) =
        (store.view().memory_bytes(), resident_bytes() - bytes_before);
    let cache = Cache::fill(&store.view()).0;
    let decoded_bytes = resident_bytes() - bytes_before - stored_bytes;
    let snapshot = store.snapshot().encode();
    let total_bytes = resident_bytes() - bytes_before;
    println!(
        "{count} {label}: {} counted; {} stored, {} decoded, {} as a snapshot; {:.1} times in all",
        mib(estimated_bytes),
        mib(stored_bytes),
        mib(decoded_bytes),
        mib(total_bytes - stored_bytes - decoded_bytes),
        total_bytes as f64 / estimated_bytes as f64
    );
    assert!(
        stored_bytes < estimated_bytes + estimated_bytes / 4,
        "{label}: the store uses more memory than it estimates"
    );
    assert!(
        total_bytes < 8 * estimated_bytes,
        "{label}: the leader needs more than the default quota allows for"
    );
    drop((cache, snapshot));
}

// Each test makes only one measurement. A process reuses freed memory, so a second measurement would see no growth.

#[test]
fn a_leader_with_pods_needs_less_than_eight_times_its_state() {
    check_leader_memory("pods", PODS, pod);
}

#[test]
fn a_leader_with_the_smallest_objects_needs_less_than_eight_times_its_state() {
    check_leader_memory("smallest objects", 100_000, smallest_config_map);
}

#[test]
fn a_leader_with_the_largest_objects_needs_less_than_eight_times_its_state() {
    check_leader_memory("largest objects", 100, largest_config_map);
}

/// Regression test: each level of nesting held a copy of everything below it.
#[test]
fn an_apply_copies_a_deeply_nested_object_only_once() {
    let peak_kib = || Process::myself().unwrap().status().unwrap().vmhwm.unwrap();
    let nest = |inner, _| [("a", inner)].into_iter().collect();
    let object = (0..60).fold(json!("a".repeat(2 << 20)), nest);
    let before = peak_kib();
    assert_eq!(merge(&object, &object, ValueType::Any), object);
    let added_mib = (peak_kib() - before) >> 10;
    assert!(added_mib < 20, "{added_mib} MiB");
}
