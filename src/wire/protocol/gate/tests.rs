//! Tests of the gate's decisions.

use serde_json::{Value, json};

use super::*;
use crate::messages::SnapshotStatus;

/// A healthy cluster of the nodes `n0`, `n1`, …, of which the first leads.
fn cluster(voters: usize, standbys: usize) -> Facts {
    let members = (0..voters + standbys).map(|index| {
        let role = ["leader", "voter", "learner"][usize::from(index > 0) + usize::from(index >= voters)];
        json!({"name": format!("n{index}"), "incarnation": "0a", "address": "", "api": "", "role": role, "matched": 1,
            "lag": 0, "silentMs": 0})
    });
    let status = json!({"clusterId": "0b", "epoch": 0, "term": 1, "leader": "n0", "votersWanted": voters.max(3),
        "revision": 1, "keys": 1, "members": members.collect::<Vec<_>>()});
    let process = Process {
        incarnation: "0a".to_owned(),
        may_vote: true,
        has_notice: false,
        farewell: Farewell::KeepsCopy,
    };
    let nodes = (0..voters + standbys).map(|index| (format!("n{index}"), process.clone()));
    Facts {
        status: serde_json::from_value(status).unwrap(),
        nodes: nodes.collect(),
        budgets: Vec::new(),
    }
}

impl Facts {
    fn node(&mut self, index: usize) -> &mut Process {
        self.nodes.get_mut(&format!("n{index}")).unwrap()
    }

    fn with(mut self, index: usize, absence: Absence) -> Self {
        match absence {
            Absence::Restarted => self.node(index).incarnation.push('1'),
            Absence::Silent => self.status.members[index].silent_ms = SILENT_MS_MAX,
            Absence::Behind => self.status.members[index].matched = 0,
            Absence::Notice => self.node(index).has_notice = true,
            Absence::NoMember => drop(self.status.members.remove(index)),
        }
        self
    }
}

#[test]
fn a_voter_waits_for_a_node_that_the_majority_would_need() {
    use Absence::{Behind, NoMember, Notice, Restarted, Silent};
    for (voters, standbys) in [(3, 0), (2, 0), (1, 1)] {
        assert_eq!(cluster(voters, standbys).decide("n0"), Ok(()));
        assert_eq!(cluster(voters, standbys).decide("n1"), Ok(()));
        assert_eq!(cluster(voters, standbys).awaited("n1"), None);
        let drained = cluster(voters, standbys).with(0, Notice);
        assert_eq!(drained.decide("n0"), Ok(()));
        for absence in [Restarted, Silent, Behind, Notice, NoMember] {
            let facts = cluster(voters, standbys).with(1, absence);
            let away = vec![("n1".to_owned(), absence)];
            assert_eq!(facts.decide("n0"), Err(Refusal::Away(away)));
            assert_eq!(facts.awaited("n1"), (absence != Notice).then_some(absence));
        }
    }
}

#[test]
fn a_silent_voter_holds_back_only_those_that_make_up_for_it() {
    let facts = cluster(3, 3)
        .with(5, Absence::NoMember)
        .with(2, Absence::Silent);
    let spared = ["n0", "n2", "n3", "n5", "n9"].map(|name| facts.decide(name).is_ok());
    assert_eq!(spared, [false, true, false, true, false]);
    assert_eq!(facts.awaited("n5"), None);
    let five = cluster(5, 0).with(4, Absence::Silent);
    assert_eq!(five.decide("n0"), Ok(()));
    assert!(five.with(3, Absence::Silent).decide("n0").is_err());
}

#[test]
fn a_dead_voter_without_a_node_is_not_awaited_but_its_successor_is() {
    for (standbys, expected) in [(0, Ok(())), (1, Err(Refusal::VotersChange))] {
        let mut facts = cluster(3, standbys).with(2, Absence::Silent);
        facts.nodes.remove("n2");
        assert_eq!(facts.decide("n0"), expected);
    }
}

#[test]
fn a_node_that_has_lost_its_vote_to_its_notice_still_waits_for_an_absent_one() {
    let shrunk = || cluster(1, 2).with(1, Absence::Notice);
    assert_eq!(shrunk().decide("n1"), Ok(()));
    let away = Refusal::Away(vec![("n2".to_owned(), Absence::NoMember)]);
    assert_eq!(shrunk().with(2, Absence::NoMember).decide("n1"), Err(away));
}

#[test]
fn a_node_that_has_lost_its_place_to_its_notice_does_not_wait_for_itself() {
    let gone = |facts: Facts| facts.with(1, Absence::Notice).with(1, Absence::NoMember);
    assert_eq!(gone(cluster(1, 1)).decide("n1"), Ok(()));
    let away = Refusal::Away(vec![("n2".to_owned(), Absence::Silent)]);
    let facts = gone(cluster(1, 2).with(2, Absence::Silent));
    assert_eq!(facts.decide("n1"), Err(away));
}

#[test]
fn no_voter_goes_while_the_voters_change() {
    let mut joint = cluster(3, 1);
    "leaving".clone_into(&mut joint.status.members[3].role);
    assert_eq!(joint.decide("n0"), Err(Refusal::VotersChange));
    let mut growing = cluster(1, 2);
    assert_eq!(growing.decide("n0"), Err(Refusal::VotersChange));
    growing.status.voters_wanted = 1;
    assert_eq!(growing.decide("n0"), Ok(()));
}

#[test]
fn the_only_voter_needs_a_standby_a_local_copy_or_working_snapshots() {
    assert_eq!(cluster(1, 0).decide("n0"), Ok(()));
    let mut facts = cluster(1, 1);
    facts.node(0).farewell = Farewell::HandsOver;
    assert_eq!(facts.decide("n0"), Ok(()));
    facts.node(1).may_vote = false;
    assert_eq!(facts.decide("n0"), Err(Refusal::OnlyCopy));
    assert_eq!(facts.decide("n1"), Ok(()));
    facts.status.snapshots = Some(Box::default());
    assert_eq!(facts.decide("n0"), Ok(()));
    let problem = "the disk is full".to_owned();
    facts.status.snapshots = Some(Box::new(SnapshotStatus {
        problem: problem.clone(),
        ..SnapshotStatus::default()
    }));
    assert_eq!(facts.decide("n0"), Err(Refusal::SnapshotsFail(problem)));
    facts.node(0).farewell = Farewell::CannotSave;
    assert_eq!(facts.decide("n0"), Err(Refusal::DiskFails("n0".into())));
}

#[test]
fn the_last_working_disk_stays_and_a_failing_one_may_go() {
    for (voters, standbys) in [(2, 0), (1, 1), (3, 0)] {
        let mut facts = cluster(voters, standbys);
        for index in 1..voters + standbys {
            assert_eq!(facts.decide("n0"), Ok(()));
            facts.node(index).farewell = Farewell::CannotSave;
        }
        assert_eq!(facts.decide("n0"), Err(Refusal::DiskFails("n1".into())));
        assert_eq!(facts.decide("n1"), Ok(()));
    }
}

#[test]
fn two_voters_must_both_be_able_to_give_their_vote_away() {
    for index in 0..2 {
        let refusal = Refusal::EarlierRelease(format!("n{index}"));
        for (voters, expected) in [(2, Err(refusal)), (3, Ok(()))] {
            let mut facts = cluster(voters, 0);
            facts.node(index).farewell = Farewell::Unknown;
            assert_eq!(facts.decide("n0"), expected);
        }
    }
}

#[test]
fn a_budget_must_allow_all_its_ready_pods_on_the_node() {
    let pod = |namespace: &str, app: &str, ready: &str, owner: &str| {
        let owner = json!({"apiVersion": "apps/v1", "kind": owner, "name": "o", "uid": "u", "controller": true});
        json!({"metadata": {"name": "p", "namespace": namespace, "labels": {"app": app}, "ownerReferences": [owner]},
            "status": {"conditions": [{"type": "Ready", "status": ready}]}})
    };
    let pods = Value::from(vec![
        pod("a", "db", "True", "StatefulSet"),
        pod("a", "db", "True", "StatefulSet"),
        pod("a", "db", "True", "DaemonSet"),
        pod("a", "db", "False", "StatefulSet"),
        pod("a", "web", "True", "StatefulSet"),
        pod("b", "db", "True", "StatefulSet"),
    ]);
    let pods: Vec<_> = serde_json::from_value(pods).unwrap();
    for (allowed, observed, is_spared) in [(2, 7, true), (1, 7, false), (2, 6, false)] {
        let budget = json!({"metadata": {"name": "db", "namespace": "a", "generation": 7},
            "spec": {"selector": {"matchLabels": {"app": "db"}}},
            "status": {"disruptionsAllowed": allowed, "observedGeneration": observed}});
        let budget = Budget::of(&serde_json::from_value(budget).unwrap(), &pods);
        let mut facts = cluster(3, 0);
        facts.budgets.extend(budget);
        assert_eq!(facts.decide("n0").is_ok(), is_spared, "{facts:?}");
    }
}
