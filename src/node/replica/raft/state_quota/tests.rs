//! These tests fill the cluster's state up to its quota, and check which writes are still accepted. The *reserve* is
//! extra space beyond the quota, for writes that keep the cluster running.

use std::rc::Rc;

use kagero_interfaces::machine::FakeMachine;
use kagero_store::{Command, ProposalId, Store};
use serde_json::json;

use super::*;

/// A quota of 16 MiB, with a reserve of 1 MiB.
const QUOTA: u64 = QUOTA_BYTES_MIN;

fn contact(name: &str, state_quota: u64) -> Bytes {
    let fields = json!({
        "name": name, "address": "", "api": "", "machineId": "", "bootId": "", "mayVote": true, "labels": {},
        "stateQuota": state_quota,
    });
    Bytes::from(fields.to_string())
}

/// The quota of a cluster with these members. Each member is a name and its own quota in bytes; 0 means no quota.
fn quota(members: &[(&str, u64)]) -> StateQuota {
    let contacts = members.iter().map(|(name, bytes)| contact(name, *bytes));
    let mut quota = StateQuota::default();
    quota.update_members(&Arc::new((1..).map(PeerId).zip(contacts).collect()));
    quota
}

fn put(key: &str, value: impl Into<Bytes>) -> Operation {
    Operation::Put {
        key: key.to_owned(),
        value: value.into(),
    }
}

fn transaction_of(operation: Operation) -> Transaction {
    Transaction {
        compare: Vec::new(),
        operations: vec![operation],
    }
}

/// An object with this many bytes of data.
fn object(bytes: usize) -> Bytes {
    encode_object(None, bytes)
}

/// Like [`object`], but marked for deletion.
fn terminating_object(bytes: usize) -> Bytes {
    encode_object(Some("2026-01-01T00:00:00Z"), bytes)
}

fn encode_object(deleted_at: Option<&str>, bytes: usize) -> Bytes {
    let fields = json!({"metadata": {"deletionTimestamp": deleted_at}, "data": "x".repeat(bytes)});
    Bytes::from(fields.to_string())
}

/// A store and its quota.
struct Cluster {
    store: Store,
    quota: StateQuota,
    write_count: u64,
}

impl Cluster {
    /// Checks and applies a write, as the leader does.
    fn write(&mut self, operation: Operation) -> Result<(), Refused> {
        let transaction = transaction_of(operation);
        self.quota
            .admit(&self.store.view(), &transaction, WriteOrigin::Client)?;
        self.write_count += 1;
        let id = ProposalId {
            origin: 1,
            sequence: self.write_count,
        };
        let command = Command {
            id,
            time_ms: 0,
            transaction,
        };
        let applied = self.store.apply(&command);
        self.quota.on_changes(&applied.events);
        Ok(())
    }

    /// Writes objects of this many bytes until one is refused; returns how many were accepted.
    fn fill(&mut self, prefix: &str, bytes: usize) -> usize {
        let is_accepted = |index: &usize| {
            let key = format!("{prefix}{index}");
            self.write(put(&key, object(bytes))).is_ok()
        };
        (0..100_000).take_while(is_accepted).count()
    }

    fn used_bytes(&self) -> u64 {
        self.store.view().memory_bytes()
    }
}

fn cluster() -> Cluster {
    Cluster {
        store: Store::new(),
        quota: quota(&[("n1", QUOTA)]),
        write_count: 0,
    }
}

#[test]
fn the_smallest_reported_quota_applies() {
    let smallest = |members: &[(&str, u64)]| quota(members).smallest().cloned();
    let found = smallest(&[("n1", 900), ("n2", 300), ("old", 0)]).unwrap();
    assert_eq!((found.node.as_str(), found.quota), ("n2", 300));
    assert_eq!(smallest(&[("old", 0)]), None);
    let store = Store::new();
    let large = transaction_of(put("configmaps/a/b", vec![0; 1 << 20]));
    assert_eq!(
        quota(&[("old", 0)]).admit(&store.view(), &large, WriteOrigin::Client),
        Ok(()),
        "members of an older version should have no quota"
    );
}

#[test]
fn the_state_stays_within_its_quota_and_a_deletion_frees_space() {
    for bytes in [1_000_000, 20_000, 0] {
        let mut cluster = cluster();
        let accepted = cluster.fill("configmaps/a/", bytes);
        assert!(accepted > 1 && cluster.used_bytes() <= QUOTA, "{accepted}");
        assert!(
            cluster.used_bytes() > QUOTA - (bytes as u64 + 1_000),
            "{accepted}"
        );
        let one_more_object = || put("configmaps/a/more", object(bytes));
        let refused = cluster.write(one_more_object()).unwrap_err();
        let status = refused.status();
        assert_eq!(status.code, 507);
        for part in ["full", "node n1", "Delete objects", "--state-quota"] {
            assert!(status.message.contains(part), "{}", status.message);
        }
        let key = "configmaps/a/0".to_owned();
        cluster.write(Operation::Delete { key }).unwrap();
        cluster.write(one_more_object()).unwrap();
    }
}

#[test]
fn a_full_state_still_accepts_the_writes_that_keep_the_cluster_running() {
    let mut cluster = cluster();
    cluster.write(put("nodes/n1", object(100))).unwrap();
    (cluster.write(put("pods/a/p", object(100)))).unwrap();
    cluster.fill("configmaps/a/", 100);
    assert!(cluster.write(put("pods/a/q", object(100))).is_err());
    // These writes must succeed: a larger status, a new Node, a new lease, and the Event that warns of a full state.
    cluster.write(put("pods/a/p", object(4_000))).unwrap();
    cluster.write(put("nodes/n2", object(4_000))).unwrap();
    let lease = "leases.coordination.k8s.io/kube-node-lease/n1";
    cluster.write(put(lease, object(500))).unwrap();
    let alarm_event = "events/default/kube-system.17b";
    cluster.write(put(alarm_event, object(500))).unwrap();
    // A write that makes an object smaller is accepted, however large the object is.
    let smaller = put("configmaps/a/0", object(99));
    cluster.write(smaller).unwrap();
}

/// A client can use the reserve by making existing objects larger. Node updates and deletions must still succeed.
#[test]
fn the_reserve_is_limited_and_keeps_space_for_nodes_and_deletions() {
    let mut cluster = cluster();
    cluster.write(put("nodes/n1", object(100))).unwrap();
    let object_count = cluster.fill("configmaps/a/", 10_000);
    let enlarge_object = |index: usize| put(&format!("configmaps/a/{index}"), object(18_000));
    let grown_count = (0..object_count)
        .take_while(|index| cluster.write(enlarge_object(*index)).is_ok())
        .count();
    assert!(
        0 < grown_count && grown_count < object_count,
        "{grown_count} of {object_count}"
    );
    assert!(cluster.used_bytes() <= QUOTA + QUOTA / RESERVE_DIVISOR / 2);
    cluster.write(put("nodes/n1", object(8_000))).unwrap();
    for index in grown_count..object_count {
        let key = format!("configmaps/a/{index}");
        cluster
            .write(put(&key, terminating_object(10_000)))
            .unwrap();
        let larger_again = put(&key, terminating_object(10_100));
        assert!(
            cluster.write(larger_again).is_err(),
            "only the write that marks an object for deletion may exceed the limit"
        );
    }
    let key = "configmaps/a/0".to_owned();
    cluster.write(Operation::Delete { key }).unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_clients_large_writes_are_refused_while_the_leaders_cache_is_behind() {
    let (mut cluster, lag) = (cluster(), CacheLag::default());
    cluster.quota = cluster.quota.with_cache_lag(lag.clone());
    let large = || put("pods/a/b", object(LONG_BYTES_MIN));
    lag.set_waiting_since(Some(tokio::time::Instant::now()));
    cluster.write(large()).unwrap();
    tokio::time::advance(std::time::Duration::from_secs(1)).await;
    let view = cluster.store.view();
    let mut admit = |op, origin| cluster.quota.admit(&view, &transaction_of(op), origin);
    let refused = admit(large(), WriteOrigin::Client).unwrap_err();
    assert_eq!(
        (refused.status().code, refused),
        (429, Refused::CacheBehind)
    );
    admit(large(), WriteOrigin::Leader).unwrap();
    admit(put("pods/a/c", object(100)), WriteOrigin::Client).unwrap();
    let deletion = put("pods/a/b", terminating_object(LONG_BYTES_MIN));
    admit(deletion, WriteOrigin::Client).unwrap();
    lag.set_waiting_since(None);
    admit(large(), WriteOrigin::Client).unwrap();
}

#[test]
fn the_number_of_events_has_a_separate_limit() {
    let mut cluster = cluster();
    assert_eq!(cluster.fill("events/a/", 1), EVENTS_MAX);
    let refused = cluster.write(put("events/a/more", "{}")).unwrap_err();
    assert_eq!(refused, Refused::TooManyEvents);
    assert_eq!(refused.status().code, 429);
    cluster.write(put("events/a/0", "{}")).unwrap();
    cluster.write(put("configmaps/a/b", "{}")).unwrap();
    let key = "events/a/0".to_owned();
    cluster.write(Operation::Delete { key }).unwrap();
    cluster.write(put("events/a/more", "{}")).unwrap();
    let mut recounted = quota(&[("n1", QUOTA)]);
    recounted.recount_events(&cluster.store.view());
    assert_eq!(recounted.event_count, EVENTS_MAX);
}

#[test]
fn a_snapshot_that_exceeds_the_quota_of_its_receiver_gives_an_error_message() {
    let members = [
        (PeerId(1), contact("n1", 1 << 30)),
        (PeerId(2), contact("n2", QUOTA)),
    ];
    let configuration = Configuration {
        contacts: members.into(),
        ..Configuration::default()
    };
    let error_for = |id, bytes| oversized_snapshot_error(PeerId(id), &configuration, bytes);
    assert_eq!(error_for(1, QUOTA + 1), None);
    assert_eq!(error_for(2, QUOTA), None);
    let message = error_for(2, 200 << 20).unwrap();
    assert!(
        message.contains("200 MiB") && message.contains("room for 16"),
        "{message}"
    );
    assert_eq!(error_for(3, 200 << 20), None, "the peer is not a member");
}

#[test]
fn the_default_quota_is_a_fraction_of_the_memory() {
    assert_eq!(default_quota(12 << 30), 1 << 30);
    assert_eq!(default_quota(1 << 40), DEFAULT_BYTES_MAX);
    assert_eq!(default_quota(1 << 20), QUOTA_BYTES_MIN);
}

#[test]
fn a_worker_can_be_revoked_even_if_the_quota_and_the_reserve_are_full() {
    let mut cluster = cluster();
    cluster.fill("pods/a/", 100_000);
    cluster.fill("nodes//spot-", 1_000);
    // Revoking a worker node writes the list of revoked credentials.
    cluster.write(put(REVOKED_KEY, object(2_000))).unwrap();
}

#[test]
fn a_clients_update_is_refused_but_not_its_deletion_while_the_leaders_memory_is_almost_full() {
    let machine = Rc::new(FakeMachine::default());
    let mut cluster = cluster();
    let shortage = Memory::new(machine.clone(), 1_000);
    cluster.quota = cluster.quota.with_shortage(shortage);
    let (key, large) = ("replicasets.apps/a/r", 100_000);
    cluster.write(put(key, object(large))).unwrap();
    machine.0.set(550);
    cluster.write(put(key, object(large - 1))).unwrap();
    machine.0.set(551);
    let refused = Refused::NoMemory {
        resident: 551,
        limit: 1_000,
    };
    let smaller = put(key, object(large - 2));
    assert_eq!(cluster.write(smaller.clone()), Err(refused));
    let (view, own_write) = (cluster.store.view(), transaction_of(smaller));
    assert_eq!(
        cluster.quota.admit(&view, &own_write, WriteOrigin::Leader),
        Ok(())
    );
    cluster.write(put(REVOKED_KEY, object(10))).unwrap();
    cluster.write(put(key, terminating_object(large))).unwrap();
    let key = key.to_owned();
    cluster.write(Operation::Delete { key }).unwrap();
}

#[test]
fn the_namespace_that_has_filled_the_memory_stops_only_itself() {
    let machine = Rc::new(FakeMachine::default());
    let mut cluster = cluster();
    cluster.quota = cluster
        .quota
        .with_shortage(Memory::new(machine.clone(), 1_000_000_000));
    let dense = |number: usize| put(&format!("pods/greedy/{number}"), "{},".repeat(9_000));
    for resident in [520_000_000, 600_000_000] {
        machine.0.set(resident);
        assert!(
            (0..230)
                .filter(|number| cluster.write(dense(*number)).is_ok())
                .count()
                <= 3
        );
        assert!(cluster.write(dense(230)).is_err());
        cluster
            .write(put(&format!("pods/shop/{resident}"), object(2_000)))
            .unwrap();
    }
    assert!(
        cluster
            .write(put("pods/shop/large", object(40_000)))
            .is_err()
    );
    assert!(cluster.fill("pods/shop/", 2_000) > 1_000);
    cluster
        .write(Operation::Delete {
            key: "pods/shop/0".into(),
        })
        .unwrap();
    cluster.write(put("pods/shop/next", object(2_000))).unwrap();
    machine.0.set(710_000_000);
    assert!(cluster.write(put("pods/bank/a", object(10))).is_err());
}

#[test]
fn only_harmless_updates_and_the_counters_of_a_deletion_cannot_fill_memory() {
    let mut cluster = cluster();
    let stored = json!({"metadata": {"finalizers": ["a/a", "a/b"]}, "spec": {"replicas": 3}});
    let (key, quota_key) = ("services/a/s", "resourcequotas/a/q");
    for key in [key, quota_key] {
        cluster.write(put(key, stored.to_string())).unwrap();
    }
    let harmless =
        json!({"metadata": {"finalizers": ["a/a"], "managedFields": [{"manager": "kubectl"}]}, "spec": {"replicas": 0}}).to_string();
    let other = json!({"metadata": {}, "spec": {"ports": [{}]}}).to_string();
    let delete = || Operation::Delete {
        key: "nodeports//30000".to_owned(),
    };
    for (operations, expected) in [
        (vec![put(key, harmless.clone())], true),
        (vec![put("services/a/new", harmless)], false),
        (vec![put(key, other.clone())], false),
        (vec![put(key, other.clone()), delete()], false),
        (vec![put(quota_key, other.clone())], false),
        (vec![put(quota_key, other), delete()], true),
    ] {
        let is_accepted = only_tidies(&cluster.store.view(), operations.iter(), |_| false);
        assert_eq!(is_accepted, expected, "{operations:?}");
    }
}

#[test]
fn a_full_disk_takes_the_status_of_a_built_in_kind_but_not_of_a_custom_resource() {
    let mut cluster = cluster();
    let with_status = |status| json!({"metadata": {}, "status": {"primary": status}}).to_string();
    for (key, expected) in [("pods/a/db", true), ("pairs.example.com/a/db", false)] {
        cluster.write(put(key, with_status("old"))).unwrap();
        let transaction = Transaction {
            operations: vec![put(key, with_status("new"))],
            ..Transaction::default()
        };
        let verdict = admit_to_full_disk(&cluster.store.view(), &transaction, "n1");
        assert_eq!(verdict.is_ok(), expected, "{key}");
    }
}
