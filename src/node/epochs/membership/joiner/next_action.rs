//! Chooses what [`JoinerCore`] does after a round of questions to the seeds. This file does no I/O.

use std::time::Duration;

use kagero_protocol::wire::Identity;

use super::super::formation::{all_have_answered, seed_conflict};
use super::founding::Loaded;
use super::phases::{Facts, Identities, JoinerCore, NewCluster};
use super::restore_plan::{self, RestorePlan};

/// `--init` waits this long for seeds that do not answer, because one of them may know a cluster.
pub(super) const INIT_TIMEOUT: Duration = Duration::from_secs(5);
/// `--init` waits this long for a *rival*: another seed that is bootstrapping a cluster. The time is enough for a rival
/// to reserve its epoch in the archive (the object store). The wait is limited because a rival may be stuck forever,
/// waiting for a dead seed.
pub(super) const INIT_RIVAL_WAIT: Duration = Duration::from_secs(60);

/// What to do after a round of requests to the seeds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Ask for admission at this address.
    Join(String),
    /// `--init`: bootstrap a cluster of this node alone.
    BootstrapAlone,
    /// Bootstrap a cluster of all seeds, or continue the attempt.
    Bootstrap,
    /// Start a new bootstrap attempt, because no seed accepted the last attempt and some seeds have restarted since.
    RestartBootstrap,
    /// Abandon this node's outdated bootstrap attempt, because another node is about to bootstrap a cluster.
    Yield,
    /// Do nothing for this reason, which may need the operator.
    Refuse(String),
    /// Restore the cluster that the nodes remember, or wait for its founder to do so.
    Restore(RestorePlan),
    /// End this process, which is in a cluster without a replica or a leader, so that the next one takes part in a restore.
    StepAside,
    /// Ask again later.
    Wait,
}

impl<L: Loaded> JoinerCore<L> {
    /// Decides what to do after the seeds' answers.
    pub(super) fn next_action(&self, identities: &Identities, facts: Facts) -> Action {
        let own = self.config.id;
        let cluster_of = |identity: &Identity| identity.cluster.map(|cluster| cluster.id);
        if let Some(cluster) = self.cluster {
            if self.holds_up_restore(identities, facts) {
                return Action::StepAside;
            }
            // Ask the leader of this node's cluster, which may be this node itself. Never join another cluster.
            let is_ours = |identity: &Identity| {
                identity.id != own && cluster_of(identity) == Some(cluster.id)
            };
            return Action::Join(
                self.seed_to_join(identities, is_ours)
                    .unwrap_or_else(|| self.fallback_address()),
            );
        }
        if self.is_stopping {
            return Action::Wait;
        }
        if self.new_cluster.is_none()
            && let Some(action) = self.action_for_memories(identities, facts)
        {
            return action;
        }
        let attempt_id = self.new_cluster.as_ref().map(|(cluster, _)| cluster.id);
        let in_other_cluster = |identity: &Identity| {
            cluster_of(identity).is_some() && cluster_of(identity) != attempt_id
        };
        if let Some(address) = self.seed_to_join(identities, in_other_cluster) {
            return Action::Join(address);
        }
        if self.is_leader_calling(identities, facts.now) {
            return Action::Wait;
        }
        let all_answered = all_have_answered(&self.config.seeds, identities);
        let none_has_cluster = identities
            .values()
            .all(|identity| identity.cluster.is_none());
        // Wait for a rival. If the archive is slow, the rival may start its epoch long after reserving it.
        let has_rival = self.other_bootstrappers(identities).next().is_some();
        let should_yield = !self.config.init || facts.now < INIT_RIVAL_WAIT;
        if has_rival && should_yield && self.new_cluster.is_none() {
            return Action::Wait;
        }
        if self.config.init {
            let timed_out = facts.now >= INIT_TIMEOUT;
            return if all_answered || timed_out {
                Action::BootstrapAlone
            } else {
                Action::Wait
            };
        }
        // `identities` is sorted by address, so all seeds agree on which seed bootstraps. Seeds that may vote are
        // preferred, because only a voter can start a cluster alone.
        let mut voters = identities
            .values()
            .filter(|identity| identity.contact.may_vote);
        let first = voters.next().or(identities.values().next());
        let is_first_seed = first.is_some_and(|identity| identity.id == own);
        let has_new_id = |(_, attempt): &NewCluster| {
            let mut current_ids = identities.values().map(|identity| identity.id);
            !current_ids.all(|id| attempt.contacts.contains_key(&id))
        };
        // An attempt continues until it is outdated: all seeds have answered, none has accepted, and one has a new id.
        match (&self.new_cluster, seed_conflict(identities)) {
            (Some(attempt), _) if !(all_answered && none_has_cluster && has_new_id(attempt)) => {
                Action::Bootstrap
            }
            (Some(_), _) if has_rival => Action::Yield,
            (_, Some(reason)) => Action::Refuse(reason),
            (Some(_), None) => Action::RestartBootstrap,
            (None, None) if is_first_seed && all_answered && none_has_cluster => Action::Bootstrap,
            (None, None) => Action::Wait,
        }
    }

    /// Chooses the seed to ask for admission: a seed of the latest epoch, preferably a seed that knows a leader. Each
    /// attempt chooses the next candidate.
    fn seed_to_join(
        &self,
        identities: &Identities,
        is_wanted: impl Fn(&Identity) -> bool,
    ) -> Option<String> {
        let mut matching: Vec<_> = identities
            .iter()
            .filter(|(_, identity)| is_wanted(identity))
            .collect();
        let epoch = |identity: &Identity| identity.cluster.map(|cluster| cluster.epoch);
        let latest = matching.iter().map(|(_, identity)| epoch(identity)).max();
        matching.retain(|(_, identity)| Some(epoch(identity)) == latest);
        let with_leader = matching
            .iter()
            .filter(|(_, identity)| identity.leader.is_some());
        let with_leader: Vec<_> = with_leader.copied().collect();
        let candidates = if with_leader.is_empty() {
            matching
        } else {
            with_leader
        };
        let index = self.admission.attempts.checked_rem(candidates.len())?;
        Some(candidates[index].0.clone())
    }

    /// The address to ask if no node of this node's cluster responds. A node that cannot vote never leads, so it asks a
    /// seed, not itself. In this way, a worker also learns from the seed that its token was revoked.
    fn fallback_address(&self) -> String {
        let own = &self.config.contact;
        let others = self.config.seeds.iter();
        let others: Vec<_> = others.filter(|seed| **seed != own.address).collect();
        match self.admission.attempts.checked_rem(others.len()) {
            Some(index) if !own.may_vote => others[index].clone(),
            _ => own.address.clone(),
        }
    }

    /// What to do about a cluster that the disks remember. `None` if none does, or if a cluster is running.
    fn action_for_memories(&self, identities: &Identities, facts: Facts) -> Option<Action> {
        let own = facts.memory;
        if let Some(reason) = own.and_then(|own| restore_plan::other_cluster(own, identities)) {
            return Some(Action::Refuse(reason));
        }
        if identities.values().any(is_running) {
            return None;
        }
        let Some(verdict) = self.judge(identities) else {
            // Without an archive, the new cluster would be empty.
            let own = own.filter(|_| self.config.contact.may_vote);
            let own = own.map(|own| (&*self.config.contact.name, own));
            let reason =
                restore_plan::members_are_silent(own, identities).filter(|_| !self.has_archive());
            return reason.map(Action::Refuse);
        };
        if self.is_leader_calling(identities, facts.now)
            || self.other_bootstrappers(identities).next().is_some()
        {
            return Some(Action::Wait);
        }
        Some(verdict.map_or_else(Action::Refuse, Action::Restore))
    }

    fn has_archive(&self) -> bool {
        self.setup.stores.is_some_and(|it| it.has_archive)
    }

    fn judge(&self, identities: &Identities) -> Option<Result<RestorePlan, String>> {
        let seeds: &[String] = if self.config.init {
            &[]
        } else {
            &self.config.seeds
        };
        restore_plan::judge(identities, seeds, self.config.id, self.has_archive())
    }

    /// Whether this process was admitted by a leader that is gone, has no replica, and keeps a restore waiting.
    fn holds_up_restore(&self, identities: &Identities, facts: Facts) -> bool {
        self.admission.is_granted
            && self.config.contact.may_vote
            && !facts.has_commits
            && !identities.values().any(is_running)
            && !self.is_leader_calling(identities, facts.now)
            && restore_plan::needs_bystanders(identities, |answers| self.judge(answers))
    }

    /// Other seeds that are about to bootstrap a cluster.
    pub(super) fn other_bootstrappers<'a>(
        &self,
        identities: &'a Identities,
    ) -> impl Iterator<Item = &'a str> {
        let own = self.config.id;
        let others = identities.iter();
        let others = others.filter(move |(_, seed)| seed.is_bootstrapping && seed.id != own);
        others.map(|(address, _)| address.as_str())
    }

    /// Whether a leader has tried to reach this node or one that answered. Its cluster is then alive on other nodes.
    pub(super) fn is_leader_calling(&self, identities: &Identities, now: Duration) -> bool {
        self.contacting_leader(now).is_some()
            || identities.values().any(|seed| seed.contacted_by_leader)
    }
}

/// Whether a process has a replica or a leader.
fn is_running(identity: &Identity) -> bool {
    identity.cluster.is_some() && !restore_plan::is_bystander(identity)
}
