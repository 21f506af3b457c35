//! Tests of the leader's plan under termination notices. Process 1 leads at first.

use kagero_raft::{Configuration, PeerProgress, Role};

use super::*;

/// A cluster in which each planned change is committed at once.
struct Cluster {
    departures: Departures,
    voters: BTreeSet<PeerId>,
    learners: BTreeSet<PeerId>,
    running: BTreeSet<PeerId>,
    silent: BTreeMap<PeerId, Duration>,
    notices: BTreeMap<PeerId, TerminationNotice>,
    began: Instant,
    elapsed: Duration,
}

impl Cluster {
    fn new(voters: &[u64], learners: &[u64]) -> Self {
        let set = |ids: &[u64]| ids.iter().copied().map(PeerId).collect::<BTreeSet<_>>();
        Self {
            departures: Departures::default(),
            voters: set(voters),
            learners: set(learners),
            running: &set(voters) | &set(learners),
            silent: BTreeMap::new(),
            notices: BTreeMap::new(),
            began: Instant::now(),
            elapsed: Duration::ZERO,
        }
    }

    fn notice(&mut self, id: u64, seconds: i64) {
        let notice = TerminationNotice {
            incarnation: String::new(),
            since: Timestamp::UNIX_EPOCH,
            deadline: Timestamp::from_second(seconds).unwrap(),
        };
        self.notices.insert(PeerId(id), notice);
    }

    fn status(&self) -> Status {
        let id = *self.voters.first().unwrap();
        let others = self.voters.union(&self.learners).filter(|it| **it != id);
        let progress = |peer: &PeerId| PeerProgress {
            matched: 9,
            silent: self.silent.get(peer).copied().unwrap_or_default(),
            gone: false,
            caught_up: !self.silent.contains_key(peer),
            snapshot: None,
        };
        let members = self.voters.union(&self.learners);
        Status {
            id,
            role: Role::Leader,
            term: 2,
            leader: Some(id),
            last: 9,
            commit: 9,
            applied: 9,
            configuration: Configuration {
                voters: self.voters.clone(),
                learners: self.learners.clone(),
                contacts: members.map(|id| (*id, bytes::Bytes::new())).collect(),
                ..Configuration::default()
            },
            progress: others.map(|peer| (*peer, progress(peer))).collect(),
        }
    }

    /// Plans every 200 ms, and returns the voters after this time.
    fn voters_after(&mut self, millis: u64) -> Vec<u64> {
        for _ in 0..=millis / 200 {
            let candidate = |id: &PeerId| MemberCandidate {
                may_vote: true,
                has_notice: self.notices.contains_key(id),
                silent: self.silent.get(id).copied().unwrap_or_default(),
                ..MemberCandidate::default()
            };
            let candidates = self.running.iter().map(|id| (*id, candidate(id))).collect();
            let notices = self.notices.iter().map(|(id, it)| (*id, it)).collect();
            let status = self.status();
            let now = Now {
                monotonic: self.began + self.elapsed,
                wall: Some(Timestamp::UNIX_EPOCH + self.elapsed),
            };
            match self.departures.plan(&status, &candidates, &notices, 3, now) {
                Some(Change::SetVoters(voters)) => {
                    self.learners = &self.learners - &voters;
                    self.voters = voters;
                }
                Some(Change::AddLearner(id, _)) => drop(self.learners.insert(id)),
                Some(Change::RemoveLearners(ids)) => self.learners = &self.learners - &ids,
                None => {}
            }
            self.elapsed += Duration::from_millis(200);
        }
        self.voters.iter().map(|id| id.0).collect()
    }
}

#[test]
fn one_notice_of_three_changes_nothing() {
    let mut cluster = Cluster::new(&[1, 2, 3], &[]);
    cluster.notice(2, 30);
    assert_eq!(cluster.voters_after(30_000), [1, 2, 3]);
}

#[test]
fn the_voters_shrink_to_the_machine_that_stays_and_grow_again() {
    let mut cluster = Cluster::new(&[1, 2, 3], &[]);
    cluster.silent.insert(PeerId(2), Duration::from_secs(60));
    cluster.notice(3, 30);
    assert_eq!(cluster.voters_after(1_000), [1, 2, 3]);
    assert_eq!(cluster.voters_after(1_000), [1]);
    assert_eq!(cluster.learners, [PeerId(3)].into(), "it keeps a replica");
    cluster.learners.clear();
    cluster.running = [1, 4, 5].map(PeerId).into();
    cluster.notices.clear();
    assert_eq!(cluster.voters_after(1_000), [1, 4, 5]);
}

#[test]
fn a_short_notice_is_not_spent_waiting_for_others() {
    let mut cluster = Cluster::new(&[1, 2, 3], &[]);
    cluster.notice(2, 0);
    cluster.notice(3, 0);
    assert_eq!(cluster.voters_after(0), [1]);
}

#[test]
fn standbys_take_the_votes_before_the_voters_shrink() {
    let mut cluster = Cluster::new(&[1, 2, 3], &[4]);
    cluster.notice(2, 30);
    cluster.notice(3, 30);
    assert_eq!(cluster.voters_after(5_000), [1, 2, 4]);
    cluster.notice(1, 30);
    assert_eq!(cluster.voters_after(5_000), [4]);
}

#[test]
fn a_withdrawn_notice_gives_the_vote_back() {
    for voters in [&[1, 2][..], &[1, 2, 3]] {
        let mut cluster = Cluster::new(voters, &[]);
        for id in &voters[1..] {
            cluster.notice(*id, 30);
        }
        assert_eq!(cluster.voters_after(5_000), [1]);
        cluster.notices.clear();
        assert_eq!(cluster.voters_after(5_000), voters);
    }
}

#[test]
fn if_all_leave_the_last_ones_vote() {
    let mut cluster = Cluster::new(&[1, 2, 3], &[]);
    cluster.notice(2, 30);
    cluster.notice(3, 100);
    assert_eq!(cluster.voters_after(2_000), [1]);
    cluster.notice(1, 32);
    assert_eq!(cluster.voters_after(3_000), [3]);
    cluster.notice(3, 34);
    assert_eq!(cluster.voters_after(3_000), [1, 2, 3]);
}

#[test]
fn the_votes_go_to_no_member_that_may_have_died() {
    let mut cluster = Cluster::new(&[1, 2, 3], &[]);
    cluster.notice(1, 30);
    cluster.notice(2, 30);
    cluster.silent.insert(PeerId(3), Duration::from_millis(200));
    assert_eq!(cluster.voters_after(5_000), [1, 2, 3]);
}

#[test]
fn the_voters_shrink_only_in_the_last_two_minutes() {
    let mut cluster = Cluster::new(&[1, 2, 3], &[]);
    cluster.notice(2, 540);
    cluster.notice(3, 540);
    assert_eq!(cluster.voters_after(410_000), [1, 2, 3]);
    // A new leader has only the wall clock.
    cluster.departures = Departures::default();
    assert_eq!(cluster.voters_after(12_000), [1]);
}

#[test]
fn a_machine_that_outlives_its_deadline_counts_as_leaving_last() {
    let mut cluster = Cluster::new(&[1, 2, 3], &[]);
    cluster.notice(2, 1);
    cluster.notice(1, 20);
    cluster.notice(3, 30);
    assert_eq!(cluster.voters_after(5_000), [3]);
    assert_eq!(cluster.voters_after(8_000), [2]);
}
