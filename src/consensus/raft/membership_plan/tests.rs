//! Tests of the plan that chooses the next membership change.
//!
//! A *standby* is a learner that may become a voter. A *notice* (termination notice) warns that a machine will stop
//! soon. A peer is *gone* if its connection broke.

use super::*;
use crate::{Configuration, PeerProgress};

/// The input of the plan. Peer 1 is the leader. Peer N is in zone `zN` unless the test sets another zone.
#[derive(Debug)]
struct Scenario {
    status: Status,
    candidates: BTreeMap<PeerId, MemberCandidate>,
    wanted_voters: usize,
}

fn peer_set(peers: &[u64]) -> BTreeSet<PeerId> {
    peers.iter().map(|peer| PeerId(*peer)).collect()
}

impl Scenario {
    fn new(wanted_voters: usize, voters: &[u64], learners: &[u64]) -> Self {
        let mut scenario = Self {
            status: Status {
                id: PeerId(1),
                role: Role::Leader,
                term: 2,
                leader: Some(PeerId(1)),
                last: 9,
                commit: 9,
                applied: 9,
                configuration: Configuration {
                    voters: peer_set(voters),
                    learners: peer_set(learners),
                    ..Configuration::default()
                },
                progress: BTreeMap::new(),
            },
            candidates: BTreeMap::new(),
            wanted_voters,
        };
        for peer in voters.iter().chain(learners) {
            scenario.add_member(*peer);
        }
        scenario
    }

    fn add_member(&mut self, peer: u64) {
        let contact = Bytes::from(format!("c{peer}"));
        let contacts = &mut self.status.configuration.contacts;
        contacts.insert(PeerId(peer), contact);
        self.candidate(peer);
        if peer != 1 {
            let progress = PeerProgress {
                matched: 9,
                silent: Duration::ZERO,
                gone: false,
                caught_up: true,
                snapshot: None,
            };
            self.status.progress.insert(PeerId(peer), progress);
        }
    }

    /// Returns the plan's information about the peer. An unknown peer is first added as a healthy candidate for
    /// membership.
    fn candidate(&mut self, peer: u64) -> &mut MemberCandidate {
        self.candidates
            .entry(PeerId(peer))
            .or_insert_with(|| MemberCandidate {
                may_vote: true,
                zone: format!("z{peer}"),
                name: format!("n{peer}"),
                contact: Bytes::from(format!("c{peer}")),
                ..MemberCandidate::default()
            })
    }

    fn progress(&mut self, peer: u64) -> &mut PeerProgress {
        self.status
            .progress
            .get_mut(&PeerId(peer))
            .expect("tests ask only for members other than the leader")
    }

    fn with_dead(mut self, peers: &[u64]) -> Self {
        for peer in peers {
            self.candidate(*peer).proven_dead = true;
        }
        self
    }

    fn plan(&self) -> Option<Change> {
        let limits = MembershipLimits::default();
        plan_membership(&self.status, &self.candidates, self.wanted_voters, &limits)
    }
}

fn set_voters(peers: &[u64]) -> Change {
    Change::SetVoters(peer_set(peers))
}

fn add_learner(peer: u64) -> Change {
    let contact = Bytes::from(format!("c{peer}"));
    Change::AddLearner(PeerId(peer), contact)
}

#[test]
fn a_healthy_cluster_is_not_changed() {
    assert_eq!(Scenario::new(3, &[1, 2, 3], &[4]).plan(), None);
}

#[test]
fn there_is_no_plan_on_a_follower_or_during_a_joint_change() {
    let mut scenario = Scenario::new(3, &[1, 2, 3], &[4]).with_dead(&[3]);
    assert_eq!(scenario.plan(), Some(set_voters(&[1, 2, 4])));
    scenario.status.configuration.outgoing = peer_set(&[1, 2]);
    assert_eq!(scenario.plan(), None);
    scenario.status.configuration.outgoing.clear();
    scenario.status.role = Role::Follower;
    assert_eq!(scenario.plan(), None);
}

#[test]
fn a_voter_is_replaced_when_proven_dead_or_silent_for_ten_seconds() {
    let mut scenario = Scenario::new(3, &[1, 2, 3], &[4]);
    scenario.progress(3).silent = Duration::from_millis(9_999);
    assert_eq!(scenario.plan(), None);
    scenario.progress(3).silent = Duration::from_secs(10);
    assert_eq!(scenario.plan(), Some(set_voters(&[1, 2, 4])));
    assert_eq!(
        Scenario::new(3, &[1, 2, 3], &[4]).with_dead(&[2]).plan(),
        Some(set_voters(&[1, 3, 4]))
    );
}

#[test]
fn two_dead_voters_of_five_are_replaced_in_one_change() {
    let scenario = Scenario::new(5, &[1, 2, 3, 4, 5], &[6, 7]).with_dead(&[4, 5]);
    assert_eq!(scenario.plan(), Some(set_voters(&[1, 2, 3, 6, 7])));
}

#[test]
fn three_voters_with_one_dead_do_not_shrink() {
    assert_eq!(
        Scenario::new(3, &[1, 2, 3], &[]).with_dead(&[3]).plan(),
        None
    );
}

#[test]
fn an_even_number_of_living_voters_does_not_shrink() {
    assert_eq!(Scenario::new(3, &[1, 2], &[]).plan(), None);
    assert_eq!(Scenario::new(5, &[1, 2, 3, 4], &[]).plan(), None);
    assert_eq!(
        Scenario::new(3, &[1, 2], &[3]).plan(),
        Some(set_voters(&[1, 2, 3]))
    );
}

#[test]
fn five_voters_shrink_to_three_only_if_two_are_dead() {
    let scenario = Scenario::new(5, &[1, 2, 3, 4, 5], &[]);
    assert_eq!(
        scenario.with_dead(&[4, 5]).plan(),
        Some(set_voters(&[1, 2, 3]))
    );
    assert_eq!(
        Scenario::new(5, &[1, 2, 3, 4, 5], &[])
            .with_dead(&[5])
            .plan(),
        None
    );
}

#[test]
fn voters_grow_only_to_an_odd_number() {
    assert_eq!(Scenario::new(3, &[1], &[2]).plan(), None);
    assert_eq!(
        Scenario::new(3, &[1], &[2, 3]).plan(),
        Some(set_voters(&[1, 2, 3]))
    );
    assert_eq!(Scenario::new(5, &[1, 2, 3], &[4]).plan(), None);
    let grown = Scenario::new(5, &[1, 2, 3], &[4, 5]).plan();
    assert_eq!(grown, Some(set_voters(&[1, 2, 3, 4, 5])));
}

#[test]
fn the_leader_stays_when_fewer_voters_are_wanted() {
    assert_eq!(
        Scenario::new(1, &[1, 2, 3], &[]).plan(),
        Some(set_voters(&[1]))
    );
}

#[test]
fn a_promoted_learner_must_be_caught_up_eligible_and_without_a_notice() {
    let scenario = || Scenario::new(3, &[1, 2, 3], &[4]).with_dead(&[3]);
    let mut lagging_learner = scenario();
    lagging_learner.progress(4).caught_up = false;
    assert_eq!(lagging_learner.plan(), None);
    let mut non_voting = scenario();
    non_voting.candidate(4).may_vote = false;
    assert_eq!(non_voting.plan(), None);
    let mut with_notice = scenario();
    with_notice.candidate(4).has_notice = true;
    assert_eq!(with_notice.plan(), None);
}

#[test]
fn a_voter_with_a_notice_is_replaced_by_a_standby() {
    let mut scenario = Scenario::new(3, &[1, 2, 3], &[4]);
    scenario.candidate(2).has_notice = true;
    assert_eq!(scenario.plan(), Some(set_voters(&[1, 3, 4])));
    let mut no_standby = Scenario::new(3, &[1, 2, 3], &[]);
    no_standby.candidate(2).has_notice = true;
    assert_eq!(no_standby.plan(), None, "no standby can replace peer 2");
}

/// Regression test. Of three voters, one was dead and one had a termination notice. The plan replaced both voters at
/// once, and chose two standbys that had just died together.
#[test]
fn the_voters_that_stay_are_a_quorum_of_the_new_set() {
    let mut scenario = Scenario::new(3, &[1, 2, 3], &[4, 5]).with_dead(&[3]);
    scenario.candidate(2).has_notice = true;
    assert_eq!(
        scenario.plan(),
        Some(set_voters(&[1, 2, 4])),
        "voters are replaced one after the other"
    );
    let mut next_step = Scenario::new(3, &[1, 2, 4], &[5]);
    next_step.candidate(2).has_notice = true;
    assert_eq!(next_step.plan(), Some(set_voters(&[1, 4, 5])));
    let mut two_with_notices = Scenario::new(3, &[1, 2, 3], &[4, 5]);
    for peer in [2, 3] {
        two_with_notices.candidate(peer).has_notice = true;
    }
    assert_eq!(two_with_notices.plan(), Some(set_voters(&[1, 2, 4])));
    let mut five_voters = Scenario::new(5, &[1, 2, 3, 4, 5], &[6, 7]);
    for peer in [4, 5] {
        five_voters.candidate(peer).has_notice = true;
    }
    assert_eq!(
        five_voters.plan(),
        Some(set_voters(&[1, 2, 3, 6, 7])),
        "two of five voters should be replaced at once"
    );
}

/// Regression test. Two machines died together. The plan had replaced a living voter with the standby on one of these
/// machines, so no quorum was left.
#[test]
fn a_voter_with_a_notice_stays_while_its_successors_may_have_died() {
    for silent in [3, 4] {
        let mut scenario = Scenario::new(3, &[1, 2, 3], &[4]);
        scenario.candidate(2).has_notice = true;
        scenario.progress(silent).silent = Duration::from_millis(205);
        assert_eq!(scenario.plan(), None, "{silent} is silent");
        scenario.progress(2).silent = Duration::from_secs(11);
        assert_eq!(scenario.plan(), Some(set_voters(&[1, 3, 4])), "2 is dead");
    }
}

/// Regression test. One of three voters vanished silently, then a second voter got a termination notice. The plan waited
/// for the silent voter to count as dead. Meanwhile the second voter terminated, although two standbys were available.
#[test]
fn a_silent_voter_is_replaced_after_one_second_if_another_voter_has_a_notice() {
    let mut scenario = Scenario::new(3, &[1, 2, 3], &[4, 5]);
    scenario.candidate(2).has_notice = true;
    scenario.progress(3).silent = Duration::from_millis(999);
    assert_eq!(scenario.plan(), None, "peer 3 may come back");
    scenario.progress(3).silent = Duration::from_secs(1);
    assert_eq!(
        scenario.plan(),
        Some(set_voters(&[1, 2, 4])),
        "the silent voter should be replaced first"
    );
    let mut next_step = Scenario::new(3, &[1, 2, 4], &[5]);
    next_step.candidate(2).has_notice = true;
    assert_eq!(next_step.plan(), Some(set_voters(&[1, 4, 5])));
    scenario.progress(2).silent = Duration::from_secs(1);
    assert_eq!(scenario.plan(), None, "too few voters have answered");
}

#[test]
fn a_silent_voter_stays_for_ten_seconds_if_no_voter_has_a_notice() {
    let mut scenario = Scenario::new(3, &[1, 2, 3], &[4, 5]);
    scenario.progress(3).silent = Duration::from_secs(9);
    assert_eq!(scenario.plan(), None);
    scenario.candidate(5).has_notice = true;
    assert_eq!(scenario.plan(), None, "a standby's notice changes nothing");
    scenario.candidate(2).zone = "z1".into();
    assert_eq!(scenario.plan(), None, "a better zone is no reason to hurry");
}

/// The standby must have answered recently. The voter with the termination notice must have answered recently too,
/// because it has to vote for the change.
#[test]
fn a_silent_voter_stays_while_the_standby_or_the_voter_with_a_notice_may_be_dead() {
    for silent in [2, 4] {
        let mut scenario = Scenario::new(3, &[1, 2, 3], &[4]);
        scenario.candidate(2).has_notice = true;
        scenario.progress(3).silent = Duration::from_secs(2);
        scenario.progress(silent).silent = Duration::from_millis(205);
        assert_eq!(scenario.plan(), None, "{silent} is silent");
    }
}

#[test]
fn two_silent_voters_of_five_are_replaced_or_removed_if_another_voter_has_a_notice() {
    let scenario = |learners: &[u64]| {
        let mut scenario = Scenario::new(5, &[1, 2, 3, 4, 5], learners);
        scenario.candidate(2).has_notice = true;
        for silent in [4, 5] {
            scenario.progress(silent).silent = Duration::from_secs(1);
        }
        scenario
    };
    assert_eq!(scenario(&[]).plan(), Some(set_voters(&[1, 2, 3])));
    assert_eq!(scenario(&[6]).plan(), Some(set_voters(&[1, 2, 3, 4, 6])));
    assert_eq!(scenario(&[6, 7]).plan(), Some(set_voters(&[1, 2, 3, 6, 7])));
    let mut without_quorum = scenario(&[6, 7]);
    without_quorum.progress(3).silent = Duration::from_secs(1);
    assert_eq!(without_quorum.plan(), None, "too few voters have answered");
}

/// The possible states of a member: for how many milliseconds it has been silent, and whether it has a termination
/// notice.
const MEMBER_STATES: [(u64, bool); 6] = [
    (0, false),
    (0, true),
    (205, false),
    (1_000, false),
    (1_000, true),
    (10_000, false),
];

/// Assumes the worst case: every peer that did not answer very recently is dead, and all new voters have just died. If
/// the current voters still have a quorum in that case, the planned voters must have a quorum too.
#[test]
fn no_step_loses_the_quorum_even_after_unnoticed_deaths() {
    let scenarios: [(&[u64], &[u64]); 2] = [(&[1, 2, 3], &[4, 5]), (&[1, 2, 3, 4, 5], &[6])];
    let mut steps = 0;
    for (current, learners) in scenarios {
        let others = || current.iter().chain(learners).filter(|peer| **peer != 1);
        let combinations = u32::try_from(MEMBER_STATES.len().pow(others().count() as u32)).unwrap();
        for number in 0..combinations {
            let mut scenario = Scenario::new(current.len(), current, learners);
            // Each digit of `number`, in base `MEMBER_STATES.len()`, selects the state of one peer.
            let mut remaining_digits = number as usize;
            for peer in others() {
                let (millis, has_notice) = MEMBER_STATES[remaining_digits % MEMBER_STATES.len()];
                remaining_digits /= MEMBER_STATES.len();
                scenario.candidate(*peer).has_notice = has_notice;
                let progress = scenario.progress(*peer);
                progress.silent = Duration::from_millis(millis);
                progress.caught_up = millis < 500;
            }
            let Some(Change::SetVoters(next)) = scenario.plan() else {
                continue;
            };
            let is_heard_voter = |peer: &&PeerId| {
                current.contains(&peer.0)
                    && (peer.0 == 1 || scenario.status.progress[peer].silent.is_zero())
            };
            let has_quorum = |voter_set: &BTreeSet<PeerId>| {
                voter_set.iter().filter(is_heard_voter).count() >= majority(voter_set.len())
            };
            if has_quorum(&scenario.status.configuration.voters) {
                steps += 1;
                assert!(has_quorum(&next), "{next:?} has no quorum in {scenario:?}");
            }
        }
    }
    assert!(steps > 500, "only {steps} steps were checked");
}

#[test]
fn voters_are_spread_over_zones_and_then_stay() {
    let mut scenario = Scenario::new(3, &[1, 2, 3], &[4]);
    scenario.candidate(2).zone = "z1".into();
    assert_eq!(scenario.plan(), Some(set_voters(&[1, 3, 4])));
    let mut after_change = Scenario::new(3, &[1, 3, 4], &[2]);
    after_change.candidate(2).zone = "z1".into();
    assert_eq!(after_change.plan(), None);
}

#[test]
fn no_zone_has_three_of_five_voters() {
    let zones = ["", "a", "a", "a", "b", "b", "c", "c"]; // indexed by peer; there is no peer 0
    let mut scenario = Scenario::new(5, &[1, 2, 3, 4, 6], &[5, 7]);
    for peer in 1..=7 {
        scenario.candidate(peer).zone = zones[peer as usize].into();
    }
    assert_eq!(scenario.plan(), Some(set_voters(&[1, 2, 4, 5, 6])));
    let mut after_change = Scenario::new(5, &[1, 2, 4, 5, 6], &[3, 7]);
    for peer in 1..=7 {
        after_change.candidate(peer).zone = zones[peer as usize].into();
    }
    assert_eq!(after_change.plan(), None);
}

#[test]
fn a_standby_is_chosen_from_the_emptiest_zone() {
    let mut scenario = Scenario::new(3, &[1, 2, 3], &[]);
    for (peer, zone) in [(1, "a"), (2, "a"), (3, "b"), (7, "a"), (8, "b")] {
        scenario.candidate(peer).zone = zone.into();
    }
    assert_eq!(scenario.plan(), Some(add_learner(8)));
}

#[test]
fn a_standby_of_a_crowded_zone_is_removed() {
    let mut scenario = Scenario::new(3, &[1, 2, 3], &[4, 5]);
    for peer in 1..=5 {
        scenario.candidate(peer).zone = if peer % 2 == 0 { "a" } else { "b" }.into();
    }
    assert_eq!(scenario.plan(), None);
    scenario.candidate(7).zone = "c".into();
    let removal = Change::RemoveLearners(peer_set(&[5]));
    assert_eq!(scenario.plan(), Some(removal), "zone b has three members");
    scenario.progress(4).caught_up = false;
    assert_eq!(scenario.plan(), None, "the other standby is not ready");
    scenario.progress(4).caught_up = true;
    scenario.progress(2).silent = Duration::from_millis(300);
    assert_eq!(scenario.plan(), None, "somebody may have died");
    scenario.progress(2).silent = Duration::ZERO;
    scenario.candidate(7).zone = "a".into();
    assert_eq!(scenario.plan(), None, "a swap would not improve the spread");
}

#[test]
fn a_surplus_standby_is_removed() {
    let mut scenario = Scenario::new(3, &[1, 2, 3], &[4, 5, 6]);
    scenario.candidate(5).zone = "z1".into();
    let removal = Change::RemoveLearners(peer_set(&[5]));
    assert_eq!(
        scenario.plan(),
        Some(removal.clone()),
        "zone z1 has two members"
    );
    scenario.progress(3).silent = Duration::from_millis(76);
    assert_eq!(scenario.plan(), None, "somebody may have died");
    scenario.progress(3).silent = Duration::from_millis(75);
    assert_eq!(scenario.plan(), Some(removal));
    scenario.candidate(6).has_notice = true;
    assert_eq!(
        scenario.plan(),
        None,
        "standby 6 will terminate, so there is no surplus"
    );
    scenario.candidate(6).has_notice = false;
    scenario.progress(6).caught_up = false;
    assert_eq!(scenario.plan(), None, "one standby is not ready");
    scenario.candidate(6).may_vote = false;
    assert_eq!(scenario.plan(), None, "a non-voting learner is no standby");
    scenario.candidate(7);
    scenario.candidate(4).may_vote = false;
    assert_eq!(
        scenario.plan(),
        Some(add_learner(7)),
        "a standby is missing, because two learners may not vote"
    );
}

/// A voter and a standby died together a moment ago. The standby would have replaced another voter, which has a
/// termination notice. The connections of the two dead peers broke, but their last messages still count as recent.
#[test]
fn no_living_voter_is_replaced_while_a_peer_of_the_new_set_is_gone() {
    let mut scenario = Scenario::new(3, &[1, 2, 3], &[4]);
    scenario.candidate(2).has_notice = true;
    assert_eq!(scenario.plan(), Some(set_voters(&[1, 3, 4])));
    scenario.progress(3).gone = true;
    assert_eq!(scenario.plan(), None, "a remaining voter is gone");
    scenario.progress(3).gone = false;
    scenario.progress(4).gone = true;
    assert_eq!(scenario.plan(), None, "the successor is gone");
    scenario.add_member(5);
    scenario.status.configuration.learners.insert(PeerId(5));
    assert_eq!(
        scenario.plan(),
        Some(set_voters(&[1, 3, 5])),
        "another standby takes over"
    );
}

#[test]
fn dead_learners_are_removed() {
    let scenario = Scenario::new(3, &[1, 2, 3], &[4, 5]).with_dead(&[5]);
    let removal = Change::RemoveLearners(peer_set(&[5]));
    assert_eq!(scenario.plan(), Some(removal));
}

#[test]
fn candidates_become_learners_until_there_are_enough_standbys() {
    let mut scenario = Scenario::new(3, &[1, 2, 3], &[4]);
    scenario.candidate(7);
    scenario.candidate(6).zone = "z1".into();
    assert_eq!(
        scenario.plan(),
        Some(add_learner(7)),
        "a candidate in a zone without members is preferred"
    );
    let mut with_enough_standbys = Scenario::new(3, &[1, 2, 3], &[4, 5]);
    with_enough_standbys.candidate(7);
    assert_eq!(with_enough_standbys.plan(), None);
}

#[test]
fn a_dead_member_does_not_count_as_a_standby() {
    let mut scenario = Scenario::new(3, &[1, 2, 3], &[4, 5]).with_dead(&[3]);
    for peer in [4, 5] {
        scenario.progress(peer).caught_up = false;
    }
    scenario.candidate(7);
    assert_eq!(scenario.plan(), Some(add_learner(7)));
}

#[test]
fn a_candidate_that_is_unhealthy_or_may_not_vote_is_not_added() {
    let disqualifications: [fn(&mut MemberCandidate); 4] = [
        |c| c.silent = Duration::from_secs(6),
        |c| c.has_notice = true,
        |c| c.proven_dead = true,
        |c| c.may_vote = false,
    ];
    for disqualify in disqualifications {
        let mut scenario = Scenario::new(3, &[1], &[]);
        disqualify(scenario.candidate(7));
        assert_eq!(scenario.plan(), None);
    }
}
