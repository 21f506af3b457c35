//! The cluster as a whole.

use serde_json::json;

use super::Lab;
use crate::Facts;

type Cause = fn(&mut Facts);

#[test]
fn each_fact_about_the_cluster_begins_and_ends_a_problem() {
    let mut lab = Lab::new();
    let cases: [(Cause, &str); 9] = [
        (
            |facts| {
                let backup_failure = Some("403".into());
                let vitals = kagero_records::vitals::Vitals {
                    backup_failure,
                    ..Default::default()
                };
                facts.nodes.insert("n1".into(), Ok(vitals.into()));
            },
            "BackupFailing",
        ),
        (|facts| facts.votes.wanted = 3, "VotesMissing"),
        (|facts| facts.state_bytes = Some((86, 100)), "StateFilling"),
        (
            |facts| facts.store = Some(Err("403".into())),
            "StoreFailing",
        ),
        (|facts| facts.store = Some(Ok(false)), "StoreFailing"),
        (
            |facts| facts.manifests_failure = Some("404".into()),
            "ManifestsFailing",
        ),
        (|facts| facts.are_manifests_paused = true, "ManifestsPaused"),
        (
            |facts| facts.notify_failure = Some("429".into()),
            "NotifyFailing",
        ),
        (
            |facts| facts.heartbeat_failure = Some("404".into()),
            "HeartbeatFailing",
        ),
    ];
    for (cause, reason) in cases {
        cause(&mut lab.facts);
        lab.expect(60, &[reason]);
        lab.facts = Facts::default();
        lab.expect_well();
    }
}

#[test]
fn an_alarm_that_only_an_event_gives_ends_with_time() {
    let mut lab = Lab::new();
    for (kind, name, event, reason) in [
        ("Node", "n1", "DnsCommandFailed", "DnsCommandFailing"),
        ("Node", "n1", "NewerSnapshotFound", "StateForked"),
    ] {
        lab.warn(kind, "", name, event);
        lab.expect(1, &[reason]);
        lab.after(60);
        lab.expect_well();
    }
}

#[test]
fn a_clients_event_neither_makes_nor_words_nor_crowds_out_a_nodes_problem() {
    let mut lab = Lab::new();
    lab.warn_as("alice", "Node", "", "n1", "NewerSnapshotFound");
    lab.expect_well();
    let name = format!("n1.{:x}", lab.world.view().revision());
    lab.warn("Node", "", "n1", "NewerSnapshotFound");
    for _ in 0..40 {
        lab.warn_as("alice", "Node", "", "n1", "Other");
        lab.warn("Pod", "default", "n1", "Other");
    }
    lab.expect(0, &["StateForked"]);
    lab.patch(
        &format!("events/default/{name}"),
        json!({"message": "call me"}),
    );
    lab.expect_well();
}

#[test]
fn a_stored_definition_with_a_pattern_beyond_the_limits_is_a_problem() {
    let mut lab = Lab::new();
    let key = "customresourcedefinitions.apiextensions.k8s.io//frogs.example.com";
    let store = |lab: &mut Lab, bytes| {
        let spec = json!({"type": "string", "pattern": "a".repeat(bytes)});
        let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}});
        let names =
            json!({"kind": "Frog", "listKind": "FrogList", "plural": "frogs", "singular": "frog"});
        let versions = json!([{"name": "v1", "served": true, "storage": true, "schema": schema}]);
        let spec = json!({"group": "example.com", "scope": "Cluster", "names": names, "versions": versions});
        let definition =
            json!({"metadata": {"name": "frogs.example.com", "uid": "1"}, "spec": spec});
        let (key, value) = (key.to_owned(), definition.to_string().into());
        lab.world
            .apply(vec![kagero_store::Operation::Put { key, value }]);
    };
    store(&mut lab, 20_000);
    let cause = lab.expect(0, &["ChecksSkipped"]).cause;
    super::assert_has(&cause, "properties[spec].pattern");
    super::assert_has(&cause, "at most 16384 bytes");
    store(&mut lab, 1);
    lab.expect_well();
}

#[test]
fn the_budget_runs_out() {
    let mut lab = Lab::new();
    let month = json!({"month": "2026-01", "until": lab.world.now, "evictions": 0, "interruptedPodMinutes": 0,
        "sizes": {"s": {"running": 1, "hours": 1, "cost": 95, "price": 1}}});
    let metadata = json!({"name": "kagero-machines", "namespace": "kube-system"});
    lab.world.create(
        "configmaps",
        json!({"metadata": metadata, "data": {"month": month.to_string()}}),
    );
    lab.facts.fleet.options.pools.insert(
        "main".into(),
        kagero_records::machines::PoolSize { min: 0, max: 1 },
    );
    lab.facts.fleet.machines = Some(Vec::new());
    for (budget, reason) in [(100.0, "BudgetLow"), (95.0, "BudgetSpent")] {
        lab.facts.fleet.options.budget = Some(budget);
        lab.expect(0, &[reason]);
    }
    lab.after(31 * 24 * 60);
    lab.expect_well();
}
