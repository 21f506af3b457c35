//! What a drain leaves unsaved or waiting.

use kagero_records::backups::INTERVAL;
use kagero_records::losses::CLOSING_BACKUP;
use serde_json::{Value, json};

use super::folders::{CLAIM, with_claim};
use super::{Lab, assert_has};

fn set_spec(lab: &mut Lab, node: &str, spec: &Value) {
    lab.patch(&format!("nodes//{node}"), json!({"spec": spec}));
}

fn create_pod(lab: &mut Lab, claim: &str) {
    let volume = json!({"name": "v", "persistentVolumeClaim": {"claimName": claim}});
    let spec = json!({"containers": [{"name": "c", "image": "i"}], "volumes": [volume]});
    lab.create("pods", "db", spec);
}

#[test]
fn a_claim_without_pods_is_a_problem_until_its_last_backup() {
    let (mut lab, _) = with_claim();
    set_spec(&mut lab, "n1", &json!({"unschedulable": true}));
    lab.expect_well();
    lab.annotate(CLAIM, INTERVAL, "1h".into());
    assert_has(
        &lab.expect(0, &["VolumeNotSaved"]).remedy,
        "Leave the machine on",
    );
    lab.annotate(CLAIM, CLOSING_BACKUP, "last".into());
    lab.expect_well();
}

#[test]
fn a_drain_that_waits_has_a_cause_and_ways_on() {
    let (mut lab, _) = with_claim();
    lab.annotate(CLAIM, INTERVAL, "1h".into());
    create_pod(&mut lab, "db");
    lab.run_pods_on("n1");
    set_spec(&mut lab, "n1", &json!({"unschedulable": true}));
    lab.expect_well();
    lab.delete("pods/default/db");
    lab.expect_pending(0);
    lab.facts.store = Some(Err("it is full".into()));
    let problems = lab.after(0).problems;
    let problem = problems
        .iter()
        .find(|it| it.reason == "VolumeNotSaved")
        .unwrap();
    assert_eq!(problem.cause, "the drain waits for pod db: it is full");
    assert_has(&problem.remedy, "`kubectl uncordon n1`");
    assert_has(
        &problem.remedy,
        "`kubectl delete -n default pod db --force`",
    );
}

#[test]
fn the_remedy_of_a_waiting_pod_follows_from_its_obstacle() {
    let cordon = json!({"unschedulable": true});
    let taint = json!({"taints": [{"key": "gpu", "effect": "NoSchedule"}]});
    for (claim, node, spec, remedy) in [
        ("db", "n1", &cordon, "end the drain: `kubectl uncordon n1`"),
        ("db", "n2", &cordon, "add a machine"),
        ("db", "n1", &taint, "let the pods tolerate the taint gpu"),
        ("bd", "n1", &cordon, "create the claim default/bd"),
    ] {
        let (mut lab, _) = with_claim();
        let labels = json!({"kubernetes.io/hostname": "n1"});
        lab.patch("nodes//n1", json!({"metadata": {"labels": labels}}));
        set_spec(&mut lab, node, spec);
        create_pod(&mut lab, claim);
        let found = lab.expect(1, &["PodsUnschedulable"]).remedy;
        assert!(found.starts_with(remedy), "{found}");
    }
}
