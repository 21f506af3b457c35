//! Tests of `plan_recovery`, which plans the recovery of a cluster that has lost its majority.
//!
//! Each node that answers sends a report. The peer with the most complete log *wins*: it starts the next *epoch*
//! (generation) of the cluster. A peer that has *promised* a later epoch is *frozen*: it has left its current epoch.

use bytes::Bytes;

use super::*;

const CLUSTER: u64 = 7;

fn id(number: u64) -> PeerId {
    PeerId(number)
}

fn process(number: u64) -> ProcessInfo {
    ProcessInfo {
        name: format!("n{number}"),
        machine: format!("machine-{number}"),
        address: format!("n{number}:7443"),
    }
}

/// A configuration with the voters 1 to 3 and the given learners.
fn configuration(learners: &[u64]) -> Configuration {
    let voters = (1..=3).map(id).collect::<BTreeSet<_>>();
    let learners = learners.iter().copied().map(id).collect::<BTreeSet<_>>();
    let members = voters.iter().chain(&learners);
    Configuration {
        contacts: members.map(|id| (*id, Bytes::new())).collect(),
        voters,
        outgoing: BTreeSet::new(),
        learners,
    }
}

/// The inputs of `plan_recovery`.
struct Case {
    reports: BTreeMap<String, RecoveryReport>,
    processes: BTreeMap<PeerId, ProcessInfo>,
    gone_in_cloud: BTreeSet<PeerId>,
    declared_dead: BTreeSet<String>,
}

impl Case {
    /// A case in which only the peers in `answers` answer. Each tuple is (peer number, last term, last index).
    fn new(learners: &[u64], answers: &[(u64, Term, Index)]) -> Self {
        let configuration = configuration(learners);
        let mut case = Self {
            reports: BTreeMap::new(),
            processes: configuration
                .members()
                .map(|peer| (peer, process(peer.0)))
                .collect(),
            gone_in_cloud: BTreeSet::new(),
            declared_dead: BTreeSet::new(),
        };
        for (number, term, index) in answers {
            let summary = RaftSummary {
                cluster: ClusterId {
                    id: CLUSTER,
                    epoch: 0,
                },
                promised: 0,
                frozen: false,
                hears_leader: false,
                term: 9,
                position: Position {
                    epoch: 0,
                    term: *term,
                    index: *index,
                },
                commit: 5,
                configuration: configuration.clone(),
            };
            case.add_report(*number, process(*number), Some(summary));
        }
        case
    }

    fn add_report(&mut self, number: u64, process: ProcessInfo, summary: Option<RaftSummary>) {
        let report = RecoveryReport {
            id: id(number),
            contact: process.name.clone().into(),
            process: process.clone(),
            is_coordinating: false,
            summary,
        };
        self.reports.insert(process.address, report);
    }

    fn with_declared_dead(mut self, names: &[&str]) -> Self {
        self.declared_dead = names.iter().map(|&name| name.to_owned()).collect();
        self
    }

    fn report(&mut self, number: u64) -> &mut RecoveryReport {
        self.reports
            .get_mut(&process(number).address)
            .expect("the peer has a report")
    }

    fn summary(&mut self, number: u64) -> &mut RaftSummary {
        self.report(number)
            .summary
            .as_mut()
            .expect("the peer has Raft state")
    }

    /// Makes the plan with peer 1 as the coordinator (the peer that runs the recovery).
    fn plan(&self) -> Result<RecoveryPlan, RecoveryRefused> {
        self.plan_with_coordinator(id(1))
    }

    fn plan_with_coordinator(&self, own_id: PeerId) -> Result<RecoveryPlan, RecoveryRefused> {
        let (reports, processes) = (&self.reports, &self.processes);
        plan_recovery(
            own_id,
            reports,
            processes,
            &self.gone_in_cloud,
            &self.declared_dead,
        )
    }

    fn error_text(&self) -> String {
        self.plan().unwrap_err().to_string()
    }
}

fn death_evidence(plan: &RecoveryPlan, number: u64) -> Option<Evidence> {
    match plan.members[&id(number)].state {
        MemberState::Dead(evidence) => Some(evidence),
        MemberState::Survives(_) => None,
    }
}

#[test]
fn a_lone_survivor_wins_when_the_operator_declares_the_others_dead() {
    let plan = Case::new(&[], &[(1, 4, 8)])
        .with_declared_dead(&["n2", "n3"])
        .plan();
    let plan = plan.unwrap();
    assert_eq!((plan.winner, plan.epoch, plan.term), (id(1), 1, 9));
    assert_eq!((plan.position.term, plan.position.index), (4, 8));
    assert_eq!(death_evidence(&plan, 1), None);
    assert_eq!(death_evidence(&plan, 2), Some(Evidence::Operator));
    assert_eq!(death_evidence(&plan, 3), Some(Evidence::Operator));
}

#[test]
fn a_newer_process_with_the_same_name_machine_and_address_proves_the_older_dead() {
    let mut case = Case::new(&[], &[(1, 4, 8)]).with_declared_dead(&["n3"]);
    case.add_report(22, process(2), None);
    let plan = case.plan().unwrap();
    let superseded = Evidence::Superseded { by: id(22) };
    assert_eq!(death_evidence(&plan, 2), Some(superseded));
    assert!(
        !plan.members.contains_key(&id(22)),
        "the new process should not be a member"
    );
}

#[test]
fn a_newer_process_that_differs_in_name_machine_or_address_proves_no_death() {
    let [mut same_name, mut same_machine, mut same_address] = [process(2), process(2), process(2)];
    (same_name.machine, same_name.address) = ("other".into(), "other:7443".into());
    (same_machine.name, same_machine.address) = ("other".into(), "other:7443".into());
    (same_address.name, same_address.machine) = ("other".into(), "other".into());
    let same_name_and_machine = ProcessInfo {
        address: "other:7443".into(),
        ..process(2)
    };
    for other_process in [same_name, same_machine, same_address, same_name_and_machine] {
        let mut case = Case::new(&[], &[(1, 4, 8)]).with_declared_dead(&["n3"]);
        case.add_report(22, other_process.clone(), None);
        let error = case.error_text();
        assert!(error.contains("n2 (voter)"), "{other_process:?}: {error}");
    }
}

#[test]
fn the_log_with_the_greatest_term_and_index_wins_even_on_a_learner() {
    let winner = |peer_4: (Term, Index), peer_5: (Term, Index)| {
        let answers = [(1, 4, 8), (4, peer_4.0, peer_4.1), (5, peer_5.0, peer_5.1)];
        let case = Case::new(&[4, 5], &answers).with_declared_dead(&["n2", "n3"]);
        case.plan().unwrap().winner
    };
    assert_eq!(winner((3, 99), (4, 7)), id(1), "the later term should win");
    assert_eq!(winner((4, 9), (4, 8)), id(4));
    assert_eq!(winner((4, 9), (5, 2)), id(5));
    assert_eq!(winner((4, 8), (4, 8)), id(1), "a voter wins a tie");
}

#[test]
fn the_log_of_a_later_epoch_wins_even_if_it_is_shorter() {
    let answers = [(1, 9, 99), (4, 2, 3)];
    let mut case = Case::new(&[4], &answers).with_declared_dead(&["n2", "n3"]);
    case.summary(4).position.epoch = 1;
    case.summary(4).cluster.epoch = 1;
    let plan = case.plan().unwrap();
    assert_eq!((plan.winner, plan.from.epoch), (id(4), 1));
    assert_eq!(plan.epoch, 2);
}

#[test]
fn the_new_epoch_is_higher_than_any_promised_epoch() {
    let mut case = Case::new(&[4], &[(1, 4, 8), (4, 4, 8)]).with_declared_dead(&["n2", "n3"]);
    (case.summary(4).promised, case.summary(4).frozen) = (3, true);
    let plan = case.plan().unwrap();
    assert_eq!((plan.from.epoch, plan.epoch), (0, 4));
}

#[test]
fn the_cloud_proves_a_death_unless_the_member_answers() {
    let mut case = Case::new(&[], &[(1, 4, 8)]);
    case.gone_in_cloud = BTreeSet::from([id(2)]);
    let error = case.error_text();
    assert!(error.starts_with("n3 (voter) does not"), "{error}");
    case.gone_in_cloud.insert(id(3));
    let plan = case.plan().unwrap();
    assert_eq!(death_evidence(&plan, 2), Some(Evidence::Cloud));
    assert_eq!(death_evidence(&plan, 3), Some(Evidence::Cloud));
    let mut case = Case::new(&[4], &[(1, 4, 8), (4, 4, 9)]);
    case.gone_in_cloud = [2, 3, 4].map(id).into();
    let plan = case.plan().unwrap();
    assert_eq!((plan.winner, death_evidence(&plan, 4)), (id(4), None));
}

#[test]
fn silence_does_not_prove_a_death() {
    let error = Case::new(&[], &[(1, 4, 8)]).error_text();
    assert!(
        error.starts_with("n2 (voter), n3 (voter) do not answer and are not proven dead"),
        "{error}"
    );
    assert!(error.contains("--dead n2,n3"), "{error}");
    let error = Case::new(&[], &[(1, 4, 8)])
        .with_declared_dead(&["n2"])
        .error_text();
    assert!(
        error.starts_with("n3 (voter) does not answer and is not proven dead"),
        "{error}"
    );
}

/// A standby (a learner) does not vote, but its log may win. If silent standbys were ignored, two recoveries that cannot
/// reach each other's standbys could both start an epoch.
#[test]
fn a_silent_standby_must_be_proven_dead_too() {
    let case = Case::new(&[4], &[(1, 4, 8)]).with_declared_dead(&["n2", "n3"]);
    let members = vec![("n4".to_owned(), "standby")];
    assert_eq!(case.plan(), Err(RecoveryRefused::Silent { members }));
    assert!(case.with_declared_dead(&["n2", "n3", "n4"]).plan().is_ok());
}

#[test]
fn answering_node_cannot_be_declared_dead() {
    let answers = [(1, 4, 8), (4, 4, 8)];
    let case = Case::new(&[4], &answers).with_declared_dead(&["n2", "n3", "n4"]);
    let name = "n4".to_owned();
    assert_eq!(
        case.plan(),
        Err(RecoveryRefused::DeclaredDeadButAnswers { name })
    );
}

#[test]
fn an_unknown_name_is_an_error() {
    let case = Case::new(&[], &[(1, 4, 8)]).with_declared_dead(&["n2", "n3", "n33"]);
    let name = "n33".to_owned();
    assert_eq!(case.plan(), Err(RecoveryRefused::UnknownName { name }));
}

/// A member's name is unknown if another version of Kagero wrote its contact data. The operator can still declare the
/// member dead, by giving its peer id.
#[test]
fn a_member_without_a_known_name_is_named_by_its_peer_id() {
    let peer_id = id(3).to_string();
    let case = |declared_dead: &[&str]| {
        let mut case = Case::new(&[], &[(1, 4, 8)]).with_declared_dead(declared_dead);
        case.processes.remove(&id(3));
        case
    };
    let error = case(&["n2"]).error_text();
    assert!(error.contains(&format!("--dead {peer_id}")), "{error}");
    let plan = case(&["n2", &peer_id]).plan().unwrap();
    assert_eq!(death_evidence(&plan, 3), Some(Evidence::Operator));
    assert_eq!(plan.members[&id(3)].process.name, peer_id);
}

#[test]
fn recovery_is_refused_if_a_majority_is_alive() {
    let case = Case::new(&[], &[(1, 4, 8), (2, 4, 8)]).with_declared_dead(&["n3"]);
    let expected = RecoveryRefused::MajorityLives {
        answering: 2,
        voters: 3,
    };
    assert_eq!(case.plan(), Err(expected));
}

#[test]
fn recovery_is_allowed_if_only_a_learner_knows_that_the_living_voters_suffice() {
    let mut case = Case::new(&[4], &[(1, 4, 8), (2, 4, 8), (4, 4, 9)]).with_declared_dead(&["n3"]);
    for number in [1, 2] {
        case.summary(number).configuration.outgoing = [id(3)].into();
    }
    assert_eq!(case.plan().unwrap().winner, id(4));
}

#[test]
fn a_peer_that_has_joined_a_later_epoch_without_its_state_neither_votes_nor_wins() {
    for has_earlier_state in [true, false] {
        let mut case = Case::new(&[], &[(1, 4, 9), (2, 4, 8)]).with_declared_dead(&["n3"]);
        for number in [1, 2] {
            case.summary(number).cluster.epoch = 1;
        }
        if !has_earlier_state {
            case.summary(2).configuration = Configuration::default();
            case.summary(2).position = Position {
                epoch: 1,
                ..Position::default()
            };
        }
        let plan = case.plan().unwrap();
        assert_eq!((plan.winner, plan.from.epoch, plan.epoch), (id(1), 0, 2));
    }
}

#[test]
fn recovery_is_allowed_if_a_living_majority_has_promised_a_later_epoch() {
    let mut case = Case::new(&[], &[(1, 4, 8), (2, 4, 9)]).with_declared_dead(&["n3"]);
    for number in [1, 2] {
        let summary = case.summary(number);
        (summary.promised, summary.frozen) = (1, true);
    }
    let plan = case.plan().unwrap();
    assert_eq!((plan.winner, plan.epoch), (id(2), 2));
}

#[test]
fn in_a_joint_configuration_losing_either_majority_allows_recovery() {
    let mut case = Case::new(&[], &[(1, 4, 8), (2, 4, 8)]).with_declared_dead(&["n3", "n4", "n5"]);
    let joint = Configuration {
        voters: [1, 4, 5].map(id).into(),
        outgoing: [1, 2, 3].map(id).into(),
        learners: BTreeSet::new(),
        contacts: (1..=5).map(|n| (id(n), Bytes::new())).collect(),
    };
    case.processes = (1..=5).map(|n| (id(n), process(n))).collect();
    for number in [1, 2] {
        case.summary(number).configuration = joint.clone();
    }
    let plan = case.plan().unwrap();
    assert_eq!(plan.members.len(), 5);
    assert!(plan.members.values().all(|member| member.is_voter));
}

/// The cluster continued with other members. A node that was removed meanwhile must not start a second cluster.
#[test]
fn recovery_is_refused_if_any_node_hears_a_leader() {
    let mut case = Case::new(&[], &[(1, 4, 8)]).with_declared_dead(&["n3"]);
    let mut summary = case.summary(1).clone();
    summary.hears_leader = true;
    case.add_report(22, process(2), Some(summary));
    let expected = RecoveryRefused::LeaderAlive {
        name: "n2".into(),
        epoch: 0,
    };
    assert_eq!(case.plan(), Err(expected));
}

#[test]
fn another_clusters_leader_does_not_matter() {
    let mut case = Case::new(&[], &[(1, 4, 8)]).with_declared_dead(&["n3"]);
    let mut summary = case.summary(1).clone();
    (summary.hears_leader, summary.cluster.id) = (true, CLUSTER + 1);
    case.add_report(22, process(2), Some(summary));
    assert!(case.plan().is_ok());
}

#[test]
fn a_second_concurrent_recovery_is_refused() {
    let mut case = Case::new(&[4], &[(1, 4, 8), (4, 4, 8)]).with_declared_dead(&["n2", "n3"]);
    case.report(4).is_coordinating = true;
    let name = "n4".to_owned();
    assert_eq!(
        case.plan(),
        Err(RecoveryRefused::AlreadyInProgress { name })
    );
}

#[test]
fn node_without_state_cannot_recover() {
    let mut stateless_case = Case::new(&[], &[(1, 0, 0)]).with_declared_dead(&["n2", "n3"]);
    assert_eq!(stateless_case.plan(), Err(RecoveryRefused::NoState));
    stateless_case.report(1).summary = None;
    assert_eq!(stateless_case.plan(), Err(RecoveryRefused::NoReplica));
    stateless_case.reports.clear();
    assert_eq!(stateless_case.plan(), Err(RecoveryRefused::NoReplica));
}

#[test]
fn a_removed_member_cannot_recover() {
    let mut case = Case::new(&[4], &[(1, 4, 8), (4, 4, 9)]).with_declared_dead(&["n2", "n3"]);
    let mut without_peer_1 = case.summary(4).configuration.clone();
    without_peer_1.voters.remove(&id(1));
    without_peer_1.contacts.remove(&id(1));
    case.summary(4).configuration = without_peer_1;
    let name = "n1".to_owned();
    assert_eq!(case.plan(), Err(RecoveryRefused::NotMember { name }));
}

/// Peer 9 was the leader, committed a configuration without itself, and stepped down. All other peers that had its last
/// entries have died.
#[test]
fn a_removed_leader_wins_if_no_member_has_its_last_entries() {
    let case = |removed_peer: (Term, Index), member: (Term, Index)| {
        let answers = [(1, member.0, member.1), (9, removed_peer.0, removed_peer.1)];
        let mut case = Case::new(&[], &answers).with_declared_dead(&["n2", "n3"]);
        case.processes.insert(id(9), process(9));
        case.plan().unwrap()
    };
    let plan = case((4, 9), (4, 8));
    assert_eq!((plan.winner, plan.position.index), (id(9), 9));
    let survivors: Vec<_> = plan.survivors().map(|(id, _, _)| id).collect();
    assert_eq!(survivors, [id(1), id(9)], "both peers should be survivors");
    let winner = &plan.members[&id(9)];
    assert_eq!((winner.is_voter, &winner.contact[..]), (false, &b"n9"[..]));
    let mut no_member_answers =
        Case::new(&[], &[(9, 4, 9)]).with_declared_dead(&["n1", "n2", "n3"]);
    no_member_answers.processes.insert(id(9), process(9));
    assert_eq!(
        no_member_answers.plan_with_coordinator(id(9)),
        Err(RecoveryRefused::NotMember { name: "n9".into() })
    );
    for (removed_peer, member) in [((4, 8), (4, 8)), ((3, 9), (4, 8))] {
        let plan = case(removed_peer, member);
        assert_eq!(plan.winner, id(1));
        assert!(!plan.members.contains_key(&id(9)));
    }
}

/// A token is a text that identifies a plan. The operator confirms the plan with it.
#[test]
fn different_plans_have_different_tokens() {
    let plan = |declared_dead: &[&str], index| {
        Case::new(&[], &[(1, 4, index)])
            .with_declared_dead(declared_dead)
            .plan()
    };
    let token = plan(&["n2", "n3"], 8).unwrap().token();
    assert_eq!(plan(&["n2", "n3"], 8).unwrap().token(), token);
    assert_ne!(plan(&["n2", "n3"], 9).unwrap().token(), token);
    let mut with_promise = Case::new(&[], &[(1, 4, 8)]).with_declared_dead(&["n2", "n3"]);
    with_promise.summary(1).promised = 1;
    assert_ne!(with_promise.plan().unwrap().token(), token);
}
