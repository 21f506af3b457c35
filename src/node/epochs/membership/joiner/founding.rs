//! The steps of [`JoinerCore`] that begin an epoch. This file does no I/O.
//!
//! A *bootstrap* forms a cluster of this node alone, or of all seeds (the nodes in `--seeds`). A cluster of all seeds starts
//! only when a majority of its voters has accepted it.
//!
//! A *restore* loads the newest state, from this node's disk or from the archive (the backups in an object store). It checks
//! that no other node still has the cluster, claims the next *epoch* (generation of the cluster), and begins it.
//!
//! An *epoch claim* is an object in the archive that gives an epoch to one process. So if two nodes restore at once, only one wins,
//! even if they cannot see each other. A process begins the epoch as soon as it learns that it has the claim, unless a leader
//! has connected in the meantime. In that case the claim is *void*, which other nodes can verify by asking this process
//! (`archive/claim.rs`). They may see the claim tens of seconds before this process does. Until then it reports that it is
//! bootstrapping, and they wait.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kagero_protocol::wire::Identity;
use kagero_raft::{ClusterId, Configuration, PeerId};
use kagero_replica::raft::start_epoch::StartEpoch;

use super::super::STEADY_PAUSE_MS;
use super::super::formation::{BootstrapReplies, all_have_answered, first_configuration, majority};
use super::BootstrapRefused;
use super::next_action::Action;
use super::phases::{Effect, Facts, Identities, JoinerCore, NewCluster, Phase, Turn};
use super::restore_plan::RestorePlan;

/// The delay before retrying the archive after a failure. The delay must exceed a second, because two claims of the
/// same process differ only in their timestamps, which are whole seconds.
const RETRY_DELAY: Duration = Duration::from_secs(2);
const _: () = assert!(RETRY_DELAY.as_millis() > 1_000);
/// How long a loaded snapshot is kept if it cannot be used yet, for example because a seed stopped answering or another
/// cluster is alive. After this time, the snapshot is dropped and loaded again when needed.
const LOADED_TTL: Duration = Duration::from_secs(60);

/// What a step needs to know of a state that was loaded for a restore.
pub trait Loaded {
    /// Whether there is no state to restore.
    fn is_empty(&self) -> bool;
    /// Whether it was loaded, and checked, for the same restore.
    fn is_for(&self, plan: Option<&RestorePlan>) -> bool;
}

/// The epoch that this node begins after a successful claim.
#[derive(Debug)]
pub enum NewEpoch {
    /// Epoch 0, because the archive is empty.
    First(ClusterId),
    /// A later epoch. This node begins it alone, and the other seeds join afterwards.
    Later(Box<StartEpoch>),
}

/// Why an attempt to begin an epoch has ended.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The loaded state is outdated.
    #[error("{0}")]
    ArchiveChanged(String),
    /// Another node has claimed the epoch.
    #[error("{0}")]
    ClaimLost(String),
    /// Any other failure to load, to survey or to claim.
    #[error("{0}")]
    Other(String),
    /// The cluster would be empty, which `--require-init` forbids.
    #[error(
        "no cluster is formed: no seed has a copy of the state, and --require-init forbids an empty one. Bring back the \
         disks or --snapshots; to begin anew, start one node with --init"
    )]
    InitRequired,
    /// The cluster would be empty, which a machine's past forbids.
    #[error("no cluster is formed: {0}")]
    HadCluster(String),
}

/// What follows from the failed attempts.
#[derive(Debug, Default)]
pub(super) struct Retries {
    /// No restore is tried before this time.
    not_before: Duration,
    /// The last logged error, so that it is not logged every time.
    last_error: Option<String>,
}

impl Retries {
    /// Why the last attempt failed, if there was one.
    pub(super) fn failure(&self) -> Option<&str> {
        let error = self.last_error.as_ref()?;
        Some(error.trim_start_matches("no cluster is formed: "))
    }
}

impl<L: Loaded> JoinerCore<L> {
    /// Whether this node may belong to the cluster that another seed bootstraps.
    pub fn check_invitation(
        &self,
        (cluster, configuration): &NewCluster,
        facts: Facts,
    ) -> Result<(), BootstrapRefused> {
        let exists = |reason: &str| Err(BootstrapRefused::ClusterExists(reason.to_owned()));
        let is_other_cluster = |(own, _): &NewCluster| own != cluster;
        let may_vote = self.config.contact.may_vote;
        let has_members = facts
            .memory
            .is_some_and(|memory| memory.remembered.members.is_some());
        match self.cluster {
            Some(own) if own == *cluster => Ok(()),
            Some(own) => exists(&format!("this node belongs to cluster {:016x}", own.id)),
            None if !configuration.contacts.contains_key(&self.config.id) => {
                let reason = "the configuration names another incarnation of this node";
                Err(BootstrapRefused::Invalid(reason))
            }
            None if self.new_cluster.as_ref().is_some_and(is_other_cluster) => {
                tracing::warn!(
                    "two seeds try to bootstrap a cluster each: give all nodes the same seeds"
                );
                let reason = "this node is bootstrapping another cluster";
                Err(BootstrapRefused::Invalid(reason))
            }
            None if may_vote && has_members => exists("this node has a cluster on its disk"),
            None if may_vote && self.setup.precautions.objection.is_some() => {
                exists("this machine has had a cluster")
            }
            None if self.setup.requires_init => {
                Err(BootstrapRefused::Invalid("this node has --require-init"))
            }
            None if self.contacting_leader(facts.now).is_some() => {
                exists("a leader called for an earlier process of this node")
            }
            None => Ok(()),
        }
    }

    pub(super) fn on_invited(&mut self, new_cluster: NewCluster, turn: &mut Turn<L>) {
        assert!(
            self.check_invitation(&new_cluster, turn.facts).is_ok(),
            "an invitation must be checked first"
        );
        if self.cluster.is_none() {
            let (cluster, configuration) = self.new_cluster.insert(new_cluster).clone();
            self.enter(cluster, Some(configuration), turn);
        }
    }

    /// Bootstraps a cluster of these seeds, or of this node alone if `seeds` is `None`. If there is an archive, the first
    /// state comes from there.
    pub(super) fn bootstrap(&mut self, seeds: Option<&Identities>, turn: &mut Turn<L>) -> Phase {
        if seeds.is_none() && !self.config.contact.may_vote {
            tracing::error!("--init needs a node that may vote");
            return Phase::Idle;
        }
        if let (Some(seeds), Some(_)) = (seeds, &self.new_cluster) {
            return self.invite(seeds, None, turn);
        }
        if let Some(phase) = self.restore(None, turn) {
            return phase;
        }
        match (self.check_empty_cluster(), seeds) {
            (Err(failure), _) => self.fail(&failure, RETRY_DELAY, turn.facts.now),
            (Ok(()), Some(seeds)) => self.invite(seeds, None, turn),
            (Ok(()), None) => self.bootstrap_alone(random_cluster_id(turn), turn),
        }
    }

    fn check_empty_cluster(&self) -> Result<(), Failure> {
        match self.objection() {
            Some(objection) => Err(Failure::HadCluster(objection.clone())),
            None if self.setup.requires_init && !self.config.init => Err(Failure::InitRequired),
            None => Ok(()),
        }
    }

    fn bootstrap_alone(&mut self, cluster: ClusterId, turn: &mut Turn<L>) -> Phase {
        let own_seed = (self.config.id, self.config.contact.clone());
        let configuration = first_configuration([own_seed].into(), 1);
        self.enter(cluster, Some(configuration), turn);
        Phase::Idle
    }

    /// Asks all other seeds to join a new cluster of all seeds. Continues the current attempt, if there is one.
    /// Otherwise the new cluster gets the id `cluster`, or a random id.
    fn invite(
        &mut self,
        identities: &Identities,
        cluster: Option<ClusterId>,
        turn: &mut Turn<L>,
    ) -> Phase {
        let attempt = self.new_cluster.clone().unwrap_or_else(|| {
            // An untrusted node that may not vote could falsely report a voter's id. Sort the voters last, so that the
            // real voter overwrites that node when the seeds are collected into a map by id.
            let mut seeds: Vec<_> = identities.values().collect();
            seeds.sort_by_key(|identity| identity.contact.may_vote);
            let seeds = seeds
                .into_iter()
                .map(|identity| (identity.id, identity.contact.clone()));
            let configuration = first_configuration(seeds.collect(), self.config.voters_wanted);
            let cluster = cluster.unwrap_or_else(|| random_cluster_id(turn));
            (cluster, configuration)
        });
        if attempt.1.voters.is_empty() {
            tracing::error!("none of the seeds may vote; a cluster needs a voter");
            return Phase::Idle;
        }
        self.new_cluster = Some(attempt.clone());
        let others = self.others(identities, |_| true);
        let work = Effect::Invite(attempt.clone(), others);
        turn.start(work, Phase::Inviting(attempt))
    }

    /// The addresses of the other processes that `counts` accepts.
    fn others(
        &self,
        identities: &Identities,
        counts: impl Fn(&Identity) -> bool,
    ) -> BTreeMap<PeerId, String> {
        let others = identities
            .iter()
            .filter(|(_, identity)| identity.id != self.config.id && counts(identity));
        let others = others.map(|(address, identity)| (identity.id, address.clone()));
        others.collect()
    }

    pub(super) fn on_replies(
        &mut self,
        (cluster, configuration): NewCluster,
        replies: BootstrapReplies,
        turn: &mut Turn<L>,
    ) -> Phase {
        if self.cluster.is_some() {
            return Phase::Idle;
        }
        if replies.vetoed {
            // Treat the refusal like contact from a leader with an unknown address. Otherwise a seed that has accepted
            // the new cluster could forward it to this node, and this node would join.
            tracing::warn!("a seed knows of a living cluster: no new one is bootstrapped");
            self.new_cluster = None;
            self.leader_contact = Some((String::new(), turn.facts.now));
            return Phase::Idle;
        }
        // Without a majority of voters, the cluster could not elect a leader. In that case this node asks the seeds
        // again later. The seeds that have accepted stay in the new cluster and wait for the other seeds.
        let accepted = replies.accepted.into_iter().chain([self.config.id]);
        let accepted: BTreeSet<PeerId> = accepted.collect();
        let voters = configuration.voters.intersection(&accepted).count();
        if voters >= majority(&configuration) {
            tracing::info!(cluster = %format_args!("{:016x}", cluster.id), voters, "bootstrapped a new cluster");
            self.enter(cluster, Some(configuration), turn);
        }
        Phase::Idle
    }

    /// Forwards the request for a new cluster to the other seeds until a leader connects. The bootstrapping seed may
    /// die before it has reached all seeds. Forwarding cannot create a second cluster, because every node forwards the
    /// same configuration, and a process starts Raft with that configuration at most once.
    pub(super) fn forward_new_cluster(&self, identities: &Identities, turn: &mut Turn<L>) {
        let Some(attempt @ (_, configuration)) = &self.new_cluster else {
            return;
        };
        let remaining = self.others(identities, |identity| {
            identity.cluster.is_none() && configuration.contacts.contains_key(&identity.id)
        });
        let forward = Effect::Forward(attempt.clone(), remaining);
        turn.effects.push(forward);
        // Exiting is safe, because this process has voted only in the cluster that has failed.
        if !turn.facts.has_commits && self.has_lost_first_voters(identities, configuration) {
            let reason = "a majority of its cluster's first voters died before it had a leader: it must be started again";
            turn.effects.push(Effect::Exit(reason.to_owned()));
        }
    }

    /// Whether a majority of the first voters has restarted or left, so that no leader can ever be elected.
    fn has_lost_first_voters(
        &self,
        identities: &Identities,
        configuration: &Configuration,
    ) -> bool {
        let available = identities
            .values()
            .filter(|identity| identity.cluster.is_none() || identity.cluster == self.cluster);
        let available = available.map(|identity| identity.id).collect();
        let voters = configuration.voters.intersection(&available).count();
        all_have_answered(&self.config.seeds, identities) && voters < majority(configuration)
    }

    /// Takes the next step of a restore: loads the state, or asks the other nodes if it is loaded already. Returns `None` if
    /// there is nothing to restore from.
    pub(super) fn restore(
        &mut self,
        plan: Option<RestorePlan>,
        turn: &mut Turn<L>,
    ) -> Option<Phase> {
        let (stores, now) = (self.setup.stores?, turn.facts.now);
        if !stores.has_archive && !stores.has_other && plan.is_none() {
            return None;
        }
        if now < self.retries.not_before {
            return Some(Phase::Idle);
        }
        let is_usable =
            |(loaded, at): &(L, Duration)| now < *at + LOADED_TTL && loaded.is_for(plan.as_ref());
        Some(match self.loaded.take().filter(is_usable) {
            Some((loaded, loaded_at)) => {
                turn.start(Effect::Survey(loaded), Phase::Surveying { loaded_at })
            }
            None => turn.start(Effect::Load(plan), Phase::Loading),
        })
    }

    pub(super) fn on_loaded(&mut self, result: Result<L, Failure>, now: Duration) -> Phase {
        match result {
            Ok(loaded) => {
                self.loaded = self.cluster.is_none().then_some((loaded, now));
                Phase::Idle
            }
            Err(failure) => self.fail(&failure, RETRY_DELAY, now),
        }
    }

    /// Decides again, because loading may have taken minutes.
    pub(super) fn on_surveyed(
        &mut self,
        (loaded, loaded_at): (L, Duration),
        seeds: Result<Identities, Failure>,
        turn: &mut Turn<L>,
    ) -> Phase {
        let now = turn.facts.now;
        if self.cluster.is_some() {
            return Phase::Idle;
        }
        let seeds = match seeds {
            Ok(seeds) => seeds,
            Err(failure) => {
                let is_outdated = matches!(failure, Failure::ArchiveChanged(_));
                self.loaded = (!is_outdated).then_some((loaded, loaded_at));
                return self.fail(&failure, RETRY_DELAY, now);
            }
        };
        let (is_founder, plan) = match self.next_action(&seeds, turn.facts) {
            Action::Bootstrap | Action::BootstrapAlone => (true, None),
            Action::Restore(plan) => (plan.founder.0 == self.config.id, Some(plan)),
            _ => (false, None),
        };
        if !is_founder || !loaded.is_for(plan.as_ref()) {
            self.loaded = Some((loaded, loaded_at));
            return Phase::Idle;
        }
        if loaded.is_empty()
            && let Err(failure) = self.check_empty_cluster()
        {
            return self.fail(&failure, RETRY_DELAY, now);
        }
        let asks_cloud = plan.as_ref().is_some_and(|it| !it.unproven.is_empty());
        let work = Effect::Claim(loaded, seeds.clone(), plan);
        turn.start(work, Phase::Claiming { seeds, asks_cloud })
    }

    /// If this step does not begin the epoch, nothing will begin it later, even if the claim was stored.
    pub(super) fn on_claimed(
        &mut self,
        result: Result<NewEpoch, Failure>,
        seeds: &Identities,
        asks_cloud: bool,
        turn: &mut Turn<L>,
    ) -> Phase {
        let now = turn.facts.now;
        match result {
            Err(failure) if asks_cloud => {
                self.fail(&failure, Duration::from_millis(STEADY_PAUSE_MS), now)
            }
            Err(failure) => self.fail(&failure, RETRY_DELAY, now),
            Ok(_) if self.cluster.is_some() || self.contacting_leader(now).is_some() => {
                tracing::warn!("gave up a claimed epoch: there is a living cluster");
                Phase::Idle
            }
            Ok(NewEpoch::Later(start_epoch)) => {
                self.cluster = Some(start_epoch.cluster);
                turn.effects.push(Effect::Begin(start_epoch));
                Phase::Idle
            }
            Ok(NewEpoch::First(cluster)) if self.config.init => self.bootstrap_alone(cluster, turn),
            Ok(NewEpoch::First(cluster)) => self.invite(seeds, Some(cluster), turn),
        }
    }

    /// Ends an attempt. The next restore begins after `pause`.
    fn fail(&mut self, failure: &Failure, pause: Duration, now: Duration) -> Phase {
        self.retries.not_before = match failure {
            // A retry with `--init` would not check whether the winner's cluster is alive.
            Failure::ClaimLost(_) if self.config.init => Duration::MAX,
            _ => now + pause,
        };
        let message = failure.to_string();
        if self.retries.last_error.as_ref() != Some(&message) {
            tracing::error!("{message}");
            self.retries.last_error = Some(message);
        }
        Phase::Idle
    }
}

fn random_cluster_id<L>(turn: &mut Turn<L>) -> ClusterId {
    let id = (turn.random)();
    ClusterId { id, epoch: 0 }
}
