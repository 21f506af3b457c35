//! Trials, turns, failed images, downgrades and the CPU limit.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;
use kagero_records::tenants::Phase;

use super::changes::{pods_of, settled};
use super::*;
use crate::controller::beginning::way_back;
use crate::record::{ControllerState, Placement};
use crate::resolve::version;
use crate::rollout::proof::{Former, Proof, check_consent};
use crate::rollout::{Failure, Rollout, Step, Wish};
use crate::turns::failed::{ENTRIES_MAX, Failed};
use crate::turns::{self, Need};

const PUSHED: &str = "kagero.internal/tenant-shop/kagero:0.2.0-0123456789ab";
const PUSHED_FOR_ALL: &str = "kagero.internal/kube-system/kagero:0.2.0-0123456789ab";

fn time(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

/// The nodes `n0`, `n1` and `n2`, each with its process; "" for one that is down.
fn machines(processes: [&str; 3]) -> Host {
    let node = |(index, process): (usize, &&str)| {
        let ready = if process.is_empty() {
            "Unknown"
        } else {
            "True"
        };
        json!({
            "metadata": {"name": format!("n{index}"), "annotations": {"kagero.dev/incarnation": process}},
            "status": {"conditions": [{"type": "Ready", "status": ready}]},
        })
    };
    let nodes: Vec<_> = processes.iter().enumerate().map(node).collect();
    Host::new(&nodes, &[])
}

/// Members that run since the second 0. The last has restarted so often, for this reason, and runs since `start`.
fn running(record: &Record, restarts: u32, reason: &str, start: i64) -> Pods {
    let mut pods = pods_of(record, |_, _| true);
    for (index, pod) in pods.0.iter_mut().enumerate() {
        let (restarts, start) = if index == 2 {
            (restarts, start)
        } else {
            (0, 0)
        };
        pod["spec"]["nodeName"] = json!(format!("n{index}"));
        pod["status"]["containerStatuses"] = json!([{
            "restartCount": restarts,
            "state": {"running": {"startedAt": time(start)}},
            "lastState": {"terminated": {"reason": reason}},
        }]);
    }
    pods
}

#[test]
fn only_a_restart_that_its_machine_does_not_explain_is_a_crash() {
    let record = settled(&["--image=b"]).record;
    let (members, calm) = (&record.members, running(&record, 0, "", 0));
    let proof = Proof::new(Former::default(), members, &calm, &machines(["1"; 3]));
    for (restarts, reason, process, expected) in [
        (0, "", "1", false),
        (1, "Error", "1", true),
        (1, "Completed", "1", true),
        (1, "OOMKilled", "1", true),
        (1, "ContainerStatusUnknown", "1", false),
        (1, "Completed", "2", false),
        (2, "Error", "2", true),
        (1, "Error", "", false),
    ] {
        let (pods, host) = (
            running(&record, restarts, reason, 0),
            machines(["1", "1", process]),
        );
        let crash = proof.crash("b", members, &pods, &host);
        assert_eq!(crash.is_some(), expected, "{restarts} {reason} {process}");
        assert_eq!(proof.crash("c", members, &pods, &host), None);
    }
}

#[test]
fn a_trial_counts_only_the_time_in_which_most_members_run() {
    let record = settled(&[]).record;
    let is_due = |since: Option<i64>, start, processes| {
        let (pods, host) = (running(&record, 0, "", start), machines(processes));
        let mut proof = Proof::new(Former::default(), &record.members, &pods, &host);
        proof.since = since.map(time);
        proof.is_due(
            Duration::from_secs(180),
            time(200),
            &record.members,
            &pods,
            &host,
        )
    };
    assert!(is_due(Some(20), 20, ["1"; 3]));
    assert!(!is_due(None, 0, ["1"; 3]) && !is_due(Some(21), 0, ["1"; 3]));
    assert!(!is_due(Some(0), 21, ["1"; 3]) && !is_due(Some(0), 900, ["1"; 3]));
    assert!(is_due(Some(0), 21, ["1", "1", ""]) && !is_due(Some(0), 0, ["1", "", ""]));
}

#[test]
fn members_go_back_one_at_a_time_unless_they_hang() {
    let mut tenant = settled(&["--image=b"]);
    tenant.record.settled = settled(&["--image=a"]).record.members;
    let first = |is_stuck, crashed| {
        let failure = Failure {
            is_stuck,
            ..Failure::new(String::new(), true)
        };
        let rollout = Rollout::back(
            Wish::default(),
            &tenant,
            &BTreeSet::from([0, 1, 2]),
            failure,
        );
        rollout.next(
            &tenant.record,
            &pods_of(&tenant.record, |index, _| Some(index) != crashed),
        )
    };
    assert_eq!(first(false, None), Step::Restart(0));
    assert_eq!(first(false, Some(2)), Step::Change(vec![2]));
    assert_eq!(first(true, None), Step::Change(vec![0, 1, 2]));
}

#[test]
fn a_failed_trial_takes_back_all_options_but_new_disks_and_their_places() {
    let host = host(&THREE);
    let before = settled(&["--image=a", "--members=1"]);
    let back = |further: &[&str]| {
        let change = [
            "--image=b",
            "--set=audit: writes",
            "--memory=2Gi",
            "--cpu=1",
            "--requests=cpu=1",
            "--address=192.0.2.9",
            "--tolerate=a",
            "--nested=1",
        ];
        let now = create(&host, Some(&before), &[&change, further].concat()).unwrap();
        let former = Former::of(&before);
        let mut back = way_back(&now, former, before.plan.clone(), &host, &ports());
        assert_eq!(back.record.members, now.record.members);
        back.record.members.clone_from(&back.record.settled);
        (back.record, back.placement)
    };
    assert_eq!(back(&[]), (before.record.clone(), before.placement.clone()));

    let grown = create(&host, Some(&before), &["--members=3", "--tolerate=a"]).unwrap();
    let (record, placement) = back(&["--members=3"]);
    assert_eq!((record.size, &record.plan), (3, &before.record.plan));
    assert_eq!(record.members, grown.record.members);
    assert_eq!(placement, grown.placement);
}

#[test]
fn one_tenant_tries_an_image_under_any_of_its_names() {
    let status = |phase, next: &str, on_trial: &str| TenantStatus {
        phase: Some(phase),
        next_image: next.into(),
        on_trial: on_trial.into(),
        ..TenantStatus::default()
    };
    let may = |unproven, restarts, others: &[TenantStatus]| {
        let all = (0..)
            .zip(others)
            .map(|(index, it)| (format!("t{index}"), it.clone()));
        turns::check("me", Need { unproven, restarts }, &all.collect(), |_| false).is_ok()
    };
    for holder in [
        status(Phase::Changing, PUSHED, ""),
        status(Phase::Applied, "", PUSHED),
        // Its spec was reverted, and that of the next tenant may follow.
        status(Phase::Changing, "a", PUSHED),
    ] {
        let others = [holder];
        assert!(!may(Some(PUSHED_FOR_ALL), true, &others) && !may(Some(PUSHED), false, &others));
        assert!(may(Some("c"), true, &others) && may(None, true, &others));
    }
    assert!(may(Some("b"), true, &[status(Phase::Creating, "b", "")]));
    let busy = vec![status(Phase::Changing, "b", ""); 3];
    assert!(may(None, true, &busy[1..]) && !may(None, true, &busy) && may(None, false, &busy));
}

#[test]
fn the_record_of_failed_images_is_bounded_and_keeps_the_first_cause() {
    let failed = |image: &str, second| Failed {
        image: image.into(),
        tenant: "shop".into(),
        cause: "é".repeat(5_000),
        time: time(second),
    };
    let mut data = json!({"by-hand": "?"});
    for second in 0..100 {
        let patch = failed(&format!("a:{second}"), second).patch(&data).unwrap();
        let entries = data.as_object_mut().unwrap();
        entries.extend(patch);
        entries.retain(|_, it| !it.is_null());
    }
    assert_eq!(data.as_object().unwrap().len(), ENTRIES_MAX);
    assert!(data.to_string().len() < 64 << 10);
    let oldest = 100 - ENTRIES_MAX;
    assert_eq!(failed(&format!("a:{oldest}"), 100).patch(&data), None);
    assert!(
        failed(&format!("a:{}", oldest - 1), 100)
            .patch(&data)
            .is_some()
    );
    let data = json!(failed(PUSHED, 0).patch(&Value::Null));
    assert_eq!(failed(PUSHED_FOR_ALL, 1).patch(&data), None);
}

#[test]
fn only_a_tag_with_a_version_is_known_to_be_no_later_release() {
    let own = concat!(env!("CARGO_PKG_VERSION"), "-0123456789ab");
    for (tag, expected) in [
        (own, true),
        ("v0.1.0", true),
        ("0.1.0@sha256:00", true),
        ("0.100.0", false),
        ("0.2", false),
        ("latest", false),
    ] {
        assert_eq!(
            version::is_known(&format!("registry:5000/kagero:{tag}")),
            expected,
            "{tag}"
        );
    }
}

#[test]
fn a_downgrade_needs_consent_unless_it_ends_a_trial() {
    let check = |own: &str, wanted: &str, former: Option<&str>, allow_downgrade| {
        let former = former.map(|it| Former::of(&settled(&["--image", &format!("k:{it}")])));
        let proof = former.map(|it| Proof::new(it, &[], &Pods(Vec::new()), &Host::default()));
        let stored = Stored {
            record: settled(&["--image", &format!("k:{own}")]).record,
            state: Some(ControllerState {
                proof,
                ..ControllerState::default()
            }),
        };
        let image = format!("k:{wanted}");
        check_consent(
            &stored,
            &Spec {
                image,
                allow_downgrade,
                ..Spec::default()
            },
        )
    };
    for (own, wanted) in [
        ("0.10.0", "v0.9.0"),
        ("1.0.0", "1.0.0-rc.1"),
        ("1.0.0-rc.10-0123456789ab", "1.0.0-rc.9-ffffffffffff"),
    ] {
        assert!(refusal(check(own, wanted, None, false)).contains("allowDowngrade"));
        assert!(check(own, wanted, Some("0.1.0"), false).is_err());
        check(own, wanted, None, true).unwrap();
        check(own, wanted, Some(wanted), false).unwrap();
        check(wanted, own, None, false).unwrap();
    }
    check("1.0.0-ffffffffffff", "1.0.0-0123456789ab", None, false).unwrap();
    check("1.0.0", "latest", None, false).unwrap();
    let consents = |words| parse::<Options>(words).unwrap().consent().to_downgrade;
    assert!(consents(&["--image=k:0.1.0"]) && !consents(&["--retry"]));
}

#[test]
fn a_cpu_limit_reaches_the_members_and_its_absence_changes_no_digest() {
    let limits = |words: &[&str]| {
        settled(words).record.members[0].pod["spec"]["containers"][0]["resources"]["limits"].clone()
    };
    assert_eq!(
        limits(&["--cpu=0.5"]),
        json!({"cpu": "500m", "memory": "1Gi"})
    );
    assert_eq!(limits(&["--cpu=none"]), json!({"memory": "1Gi"}));
    assert!(parse::<Options>(&["--cpu=1m"]).is_err());
    assert!(
        refusal(create(
            &host(&THREE),
            None,
            &["--cpu=1", "--requests=cpu=2"]
        ))
        .contains("raise --cpu")
    );
    // The revisions of c41cf81e are digests of these fields.
    let fields = |value: Value| value.as_object().unwrap().len();
    assert_eq!(
        (
            fields(json!(Spec::default())),
            fields(json!(Placement::default()))
        ),
        (14, 2)
    );
}
