//! Rollouts, fit, health and adoption.

use std::collections::BTreeMap;

use kagero_protocol::messages::ClusterStatus;
use kagero_records::tenants::State;

use super::*;
use crate::record::{ControllerState, Record};
use crate::rollout::{Failure, Rollout, Step, Wish, check_replacement};
use crate::{fit, health, resolve};

pub fn settled(words: &[&str]) -> Tenant {
    let mut tenant = create(&host(&THREE), None, words).unwrap();
    tenant.record.is_founded = true;
    tenant.record.settled = tenant.record.members.clone();
    tenant
}

/// The members' pods. Those for which `is_up` holds are ready, and the others crash.
pub fn pods_of(record: &Record, is_up: impl Fn(usize, &Value) -> bool) -> Pods {
    let pod = |(index, member): (usize, &crate::record::Member)| {
        let mut pod = member.pod.clone();
        pod["status"] = if is_up(index, &pod) {
            json!({"conditions": [{"type": "Ready", "status": "True"}]})
        } else {
            json!({"containerStatuses": [{"state": {"waiting": {"reason": "CrashLoopBackOff"}}}]})
        };
        pod
    };
    Pods(record.members.iter().enumerate().map(pod).collect())
}

/// Plays a change to its end, with another leader for each step. Returns the steps, and the members at the end.
fn play(
    before: &Tenant,
    words: &[&str],
    is_up: impl Fn(usize, &Value) -> bool,
) -> (String, Record) {
    let (wanted, mut record) = (
        create(&host(&THREE), Some(before), words).unwrap(),
        before.record.clone(),
    );
    let mut rollout = Rollout::new(
        Wish::default(),
        &record,
        &pods_of(&record, &is_up),
        wanted.record,
        wanted.placement,
    );
    let mut story = Vec::new();
    loop {
        let state = ControllerState {
            rollout: Some(rollout),
            ..ControllerState::default()
        };
        let stored =
            Stored::of(&json!({"data": Stored { record, state: Some(state) }.to_data()})).unwrap();
        (rollout, record) = (stored.rollout().unwrap().clone(), stored.record);
        let step = rollout.next(&record, &pods_of(&record, &is_up));
        story.push(format!("{step:?}").split(' ').next().unwrap().to_owned());
        let changed = match step {
            Step::Change(indexes) => indexes,
            Step::Restart(index) => vec![index],
            Step::End => return (story.join(" "), record),
            other => {
                match other {
                    Step::Try => rollout.is_tried = true,
                    Step::Shrink => record.members.truncate(rollout.former.len()),
                    _ => {
                        assert!(rollout.failure.is_none(), "{story:?}");
                        rollout.go_back(Failure::new(String::new(), true));
                    }
                }
                Vec::new()
            }
        };
        for index in changed {
            record.members.resize(
                record.members.len().max(index + 1),
                rollout.target()[index].clone(),
            );
            record.members[index] = rollout.target()[index].clone();
            rollout.changed.insert(index);
        }
    }
}

#[test]
fn members_that_serve_restart_one_at_a_time_after_the_others() {
    let (three, one) = (settled(&["--image=a"]), settled(&["--members=1"]));
    let is_new = |pod: &Value| pod.to_string().contains("2Gi");
    assert_eq!(play(&three, &[], |_, _| true).0, "End");
    assert_eq!(
        play(&three, &["--image=b"], |_, _| true).0,
        "Try Restart(0) Restart(1) Restart(2) End"
    );
    assert_eq!(
        play(&three, &["--memory=2Gi"], |index, pod| index < 2
            || is_new(pod))
        .0,
        "Change([2]) Restart(0) Restart(1) End"
    );
    assert_eq!(
        play(&three, &["--memory=2Gi"], |_, pod| is_new(pod)).0,
        "Change([0, End"
    );
    assert_eq!(
        play(&three, &["--replace=member-2"], |_, _| true).0,
        "Restart(1) End"
    );
    assert_eq!(
        play(&one, &["--members=3"], |_, _| true).0,
        "Restart(0) Change([1, End"
    );
}

#[test]
fn a_member_that_fails_takes_all_back_and_a_lost_one_stops_no_other() {
    let (three, one) = (settled(&[]), settled(&["--members=1"]));
    let is_old = |pod: &Value| !pod.to_string().contains("2Gi");
    for (before, words, broken, expected) in [
        (
            &three,
            "--memory=2Gi",
            0,
            "Restart(0) Await Change([0]) End",
        ),
        (
            &three,
            "--memory=2Gi",
            2,
            "Restart(0) Restart(1) Restart(2) Await Change([2]) Restart(0) Restart(1) End",
        ),
        (
            &one,
            "--members=3",
            1,
            "Restart(0) Change([1, Await Shrink Restart(0) End",
        ),
    ] {
        let (story, record) = play(before, &[words, "--requests=cpu=2Gi"], |index, pod| {
            index != broken || is_old(pod)
        });
        assert_eq!((story.as_str(), &record), (expected, &before.record));
    }
    assert_eq!(
        play(&three, &["--memory=2Gi"], |index, _| index != 1).0,
        "Change([1]) Await Change([1]) End"
    );
}

#[test]
fn the_last_copy_of_the_state_is_not_replaced() {
    let mut record = settled(&[]).record;
    let only = |record: &Record, up| pods_of(record, |index, _| index == up);
    assert!(check_replacement(&record, &only(&record, 0), &[2]).is_ok());
    assert!(check_replacement(&record, &only(&record, 0), &[0]).is_err());
    record.snapshots = Some("s3://a".into());
    assert!(check_replacement(&record, &only(&record, 0), &[0]).is_ok());
}

#[test]
fn a_tenant_of_an_earlier_template_keeps_its_pods_until_an_option_changes() {
    let mut old = settled(&["--set=audit: all"]);
    old.record.plan = "plan-of-then".into();
    for member in &mut old.record.members {
        member.pod["spec"]["priorityClassName"] = Value::Null;
    }
    old.record.settled = old.record.members.clone();
    assert_eq!(
        create(&host(&THREE), Some(&old), &[]).unwrap().record,
        old.record
    );
    let in_git = serde_json::from_value(json!({"settings": {"audit": "all"}})).unwrap();
    let resolved = resolve(
        &in_git,
        &Plan::default(),
        Some((&old.record, &old.plan)),
        &host(&THREE),
    )
    .unwrap();
    assert_eq!(resolved.record, old.record);
    let changed = create(
        &host(&THREE),
        Some(&old),
        &["--tolerate=spot=yes:NoSchedule"],
    )
    .unwrap();
    let spec = &changed.record.members[2].pod["spec"];
    assert_eq!(
        (&spec["priorityClassName"], &spec["tolerations"][0]["value"]),
        (&json!("kagero-tenant"), &json!("yes"))
    );

    // As when the command of an earlier release writes the record.
    let mut data = Stored {
        record: old.record,
        state: Some(ControllerState::default()),
    }
    .to_data();
    let mut forged = changed.record.clone();
    forged.members.push(forged.members[0].clone());
    data["record"] = json!(forged).to_string().into();
    assert!(refusal(Stored::of(&json!({"data": data}))).contains("changed by hand"));
    data["record"] = json!(changed.record).to_string().into();
    assert_eq!(Stored::of(&json!({"data": data})).unwrap().state, None);
}

#[test]
fn a_successor_counts_in_the_place_of_its_member() {
    let pod = |memory: &str| {
        let resources = json!({"requests": {"memory": memory}, "limits": {"memory": memory}});
        json!({"metadata": {"uid": memory}, "spec": {"nodeName": "n", "priority": 5, "containers": [{"resources": resources}]}})
    };
    let quota = |key: &str, hard: &str, used: &str| {
        [json!({"spec": {"hard": {key: hard}}, "status": {"used": {key: used}}})]
    };
    let (old, new) = (pod("1Gi"), pod("2Gi"));
    assert_eq!(
        fit::check_quotas(&quota("limits.memory", "4Gi", "3Gi"), &old, &new),
        Ok(())
    );
    assert_eq!(
        fit::check_quotas(&quota("pods", "3", "3"), &old, &new),
        Ok(())
    );
    for (key, hard, used) in [
        ("limits.memory", "3Gi", "3Gi"),
        ("limits.cpu", "4", "0"),
        ("pods", "2", "3"),
    ] {
        assert!(
            fit::check_quotas(&quota(key, hard, used), &old, &new)
                .unwrap_err()
                .contains(key)
        );
    }
    let node = json!({"metadata": {"name": "n"}, "spec": {"taints": [{"key": "k", "effect": "NoSchedule"}]}, "status": {"allocatable": {"memory": "4Gi"}}});
    let room = |priority| fit::check_room(&node, &[old.clone(), pod("3Gi")], &old, &new, priority);
    assert!(room(5).is_err() && room(6).is_ok());
    assert!(
        Host::check_takes(&node, &new)
            .unwrap_err()
            .contains("--tolerate")
    );
    assert_eq!(
        Host::check_takes(
            &node,
            &json!({"spec": {"tolerations": [{"key": "k", "operator": "Exists"}]}})
        ),
        Ok(())
    );
}

#[test]
fn a_tenant_is_ready_only_if_it_says_so() {
    let of = |silent_ms: u64, used: u64, problem: &str| {
        let member = |name: &str, silent_ms: u64| json!({"name": name, "incarnation": "", "address": "", "api": "", "role": "voter", "matched": 1, "lag": 0, "silentMs": silent_ms});
        let status: ClusterStatus = serde_json::from_value(json!({
            "clusterId": "", "epoch": 0, "generation": 0, "term": 1, "leader": "member-1", "votersWanted": 3, "revision": 1, "keys": 1,
            "room": {"usedBytes": used, "quotaBytes": 100, "smallest": ""},
            "snapshots": {"store": "", "time": "", "revision": 0, "problem": problem},
            "members": [member("member-1", 0), member("member-2", silent_ms), member("member-3", 0)],
        }))
        .unwrap();
        let health = health::of(&status, None, 3);
        (health.state, health.detail)
    };
    assert_eq!(of(0, 50, ""), (State::Ready, String::new()));
    assert_eq!(
        of(9_000, 50, ""),
        (State::MemberSilent, "member-2 silent".into())
    );
    assert_eq!(of(0, 99, "").0, State::StateFull);
    assert_eq!(
        of(0, 50, "a\u{1b}b"),
        (State::BackupsFail, "backups fail: a b".into())
    );
    let record = settled(&[]).record;
    let told = TenantStatus {
        health: Some(health::without_leader(false)),
        ..TenantStatus::default()
    };
    assert_eq!(
        Row::new(
            "shop",
            false,
            record.clone(),
            &pods_of(&record, |_, _| true),
            told
        )
        .status,
        "no answer"
    );
}

#[test]
fn addresses_that_others_use_get_a_warning() {
    let mut host = host(&THREE);
    host.moving.api.insert([192, 0, 2, 70].into());
    let others = BTreeMap::from([("bank".to_owned(), vec!["192.0.2.80/28".parse().unwrap()])]);
    let warnings =
        |range: &str| resolve::overlaps(&[range.parse().unwrap()], &others, &host).join("\n");
    assert!(
        warnings("192.0.2.64/27").contains("the host's 192.0.2.70")
            && warnings("192.0.2.64/27").contains("tenant bank")
    );
    assert!(warnings("10.0.0.0/30").contains("the host's 10.0.0.1"));
    assert_eq!(warnings("192.0.2.0/27"), "");
}
