//! [`JoinerCore`]: what the joiner does next, as a pure state machine. It does no I/O, and reads neither a clock nor a
//! random source, so the model checker (`sim/model`) runs it too.
//!
//! The joiner does one thing at a time, and each [`Phase`] but `Idle` waits for one [`Outcome`]. Any phase may lead back to
//! `Idle`.
//!
//! ```text
//! Idle ─▶ Asking ─┬─▶ Joining
//!                 ├─▶ Inviting ◀─────────────┐ a first epoch
//!                 ├─▶ Loading                │
//!                 └─▶ Surveying ─▶ Claiming ─┘
//! ```
//!
//! `next_action.rs` chooses among these after a round, and `founding.rs` has the steps that begin an epoch.

use std::collections::BTreeMap;
use std::time::Duration;

use kagero_protocol::standing::{Backing, Memory};
use kagero_protocol::wire::Identity;
use kagero_raft::{ClusterId, Configuration, PeerId};
use kagero_replica::raft::start_epoch::StartEpoch;
use kagero_replica::rpc::RpcError;

use super::super::formation::{BOOTSTRAP_DELAY_MS, BootstrapDelay, BootstrapReplies};
use super::founding::{Failure, Loaded, NewEpoch, Retries};
use super::next_action::Action;
use super::precautions::Precautions;
use super::restore_plan::{RestorePlan, memory_of};
use super::{JoinState, JoinerConfig};

/// The pause between two rounds. In a *round*, this node asks every seed for its identity and its cluster.
const ROUND_INTERVAL: Duration = Duration::from_millis(250);
/// With `--require-init`, the first start has no bootstrap delay, so the pauses are most of its time. They are
/// shorter for as long as seeds that start together may be apart.
const EAGER_ROUND_INTERVAL: Duration = Duration::from_millis(50);
const EAGER_PERIOD: Duration = Duration::from_secs(2);
/// How long a cluster counts as alive after its leader tried to reach an earlier process of this node. A leader retries
/// at least every 2 s, and a new leader tries as soon as it is elected. The value is three times the silence after
/// which a node is not ready.
pub(super) const LEADER_CONTACT_TTL: Duration = Duration::from_secs(30);
/// A node that had no session with a leader for this long asks for admission again.
const REJOIN_DELAY: Duration = Duration::from_secs(5);

/// The answers of other nodes, by the address that was asked.
pub type Identities = BTreeMap<String, Identity>;

/// A cluster that is being bootstrapped, with its first configuration.
pub type NewCluster = (ClusterId, Configuration);

/// The result of a round.
#[derive(Debug, Default)]
pub struct Answers {
    /// Who has answered.
    pub identities: Identities,
    /// Why the other addresses have not.
    pub errors: BTreeMap<String, RpcError>,
}

/// What the joiner is waiting for.
#[derive(Debug, Default)]
pub(super) enum Phase {
    /// The next round.
    #[default]
    Idle,
    /// The answers of a round.
    Asking,
    /// Its admission.
    Joining,
    /// The seeds' consent to this cluster.
    Inviting(NewCluster),
    /// The state that a restore begins with.
    Loading,
    /// The word of all known nodes that none has a later state, and then the answers of one more round.
    Surveying { loaded_at: Duration },
    /// The right to begin an epoch. Other nodes are told this, so that they do not treat the epoch claim as void.
    Claiming {
        seeds: Identities,
        /// Whether the cloud is asked about silent voters. If so, a failure of any kind needs a longer pause.
        asks_cloud: bool,
    },
}

/// What has happened. `L` is a state that was loaded for a restore.
pub enum Input<L> {
    /// [`JoinerCore::round_period`] has passed.
    Tick,
    /// The work of the present phase has ended.
    Ended(Outcome<L>),
    /// Another seed bootstraps this cluster, and [`JoinerCore::check_invitation`] has accepted it.
    Invited(NewCluster),
    /// This epoch's leader has connected, or this node has begun it in a recovery.
    EpochSeen(ClusterId),
    /// A leader has opened a session.
    SessionOpened,
    /// That session has closed.
    SessionClosed,
    /// The leader at this address ("" if unknown) has tried to reach an earlier process of this node.
    LeaderCalled(String),
    /// The process is about to end.
    Stopping,
}

/// How the work of a phase has ended.
pub enum Outcome<L> {
    /// Of [`Effect::Ask`].
    Asked(Answers),
    /// Of [`Effect::Join`].
    Joined(Result<ClusterId, NotAdmitted>),
    /// Of [`Effect::Invite`].
    Invited(BootstrapReplies),
    /// Of [`Effect::Load`].
    Loaded(Result<L, Failure>),
    /// Of [`Effect::Survey`], whose state comes back.
    Surveyed(L, Result<Identities, Failure>),
    /// Of [`Effect::Claim`].
    Claimed(Result<NewEpoch, Failure>),
}

/// What the caller must do, in this order. It reports each of the first six with exactly one [`Outcome`].
pub enum Effect<L> {
    /// Ask the seeds and the remembered members who they are.
    Ask,
    /// Ask for admission.
    Join {
        /// The node that forwards the request to its leader.
        address: String,
        /// Whether this process was admitted to that node's epoch before.
        is_rejoin: bool,
    },
    /// Ask these processes, at these addresses, to belong to a new cluster.
    Invite(NewCluster, BTreeMap<PeerId, String>),
    /// Load the newest state, for this restore or else from an object store.
    Load(Option<RestorePlan>),
    /// Check that no node has a later state than this one, and then ask as in a round.
    Survey(L),
    /// Get the backing of those who have answered, and claim the next epoch in the object store.
    Claim(L, Identities, Option<RestorePlan>),
    /// Like [`Self::Invite`], but nothing waits for the replies.
    Forward(NewCluster, BTreeMap<PeerId, String>),
    /// Announce that the node is in this cluster, and start Raft in it, with this first configuration if the cluster is new.
    Enter(ClusterId, Option<Configuration>),
    /// Start Raft again in the node's cluster.
    ResumeRaft(ClusterId),
    /// Announce that the node is in this epoch, and begin it with this node as the only member.
    Begin(Box<StartEpoch>),
    /// End the process, for this reason. Some states can only be left by a new incarnation.
    Exit(String),
}

/// Why a node was not admitted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotAdmitted {
    /// A later process has this node's name, so the cluster considers this one dead (`admission.rs`).
    #[error("{0}")]
    Superseded(String),
    /// Any other reason. A later attempt may succeed.
    #[error("{0}")]
    Temporary(String),
}

/// What a step may know of the world.
#[derive(Clone, Copy, Debug, Default)]
pub struct Facts<'a> {
    /// The time since the joiner was created.
    pub now: Duration,
    /// What this node's disk holds, if it has one.
    pub memory: Option<&'a Memory>,
    /// Whether its replica has a committed write, so that its cluster has had a leader.
    pub has_commits: bool,
}

/// How a node may begin a cluster. It does not change once the joiner runs.
#[derive(Clone, Debug, Default)]
pub struct Setup {
    /// `--require-init`: the node takes part in no empty cluster that `--init` has not formed.
    pub requires_init: bool,
    /// What follows from the machine's past.
    pub precautions: Precautions,
    /// `None` if the node cannot restore, not even from its disk.
    pub stores: Option<Stores>,
}

/// The object stores that a restore may read.
#[derive(Clone, Copy, Debug, Default)]
pub struct Stores {
    /// `--snapshots`.
    pub has_archive: bool,
    /// `--restore-from`.
    pub has_other: bool,
}

/// What one step is given, and what it has decided so far.
pub(super) struct Turn<'a, L> {
    pub(super) facts: Facts<'a>,
    pub(super) random: &'a mut dyn FnMut() -> u64,
    pub(super) effects: Vec<Effect<L>>,
}

impl<L> Turn<'_, L> {
    /// Starts the work that `phase` waits for.
    pub(super) fn start(&mut self, work: Effect<L>, phase: Phase) -> Phase {
        self.effects.push(work);
        phase
    }
}

/// The joiner's state.
///
/// Invariants:
/// - Once set, `cluster` changes only to later epochs of the same cluster, because an incarnation never changes its cluster.
/// - Only a process in a cluster is admitted, and it holds no loaded state.
/// - Each outcome belongs to the present phase, so at most one attempt of any kind is under way.
pub struct JoinerCore<L> {
    pub(super) config: JoinerConfig,
    pub(super) setup: Setup,
    pub(super) phase: Phase,
    pub(super) cluster: Option<ClusterId>,
    /// The new cluster that this node is bootstrapping or has accepted. It is kept across attempts, because some seeds
    /// may have accepted it already. An accepted cluster is kept until a leader connects.
    pub(super) new_cluster: Option<NewCluster>,
    /// The state for a restore, and when it was loaded. The survey and the claim take it along.
    pub(super) loaded: Option<(L, Duration)>,
    pub(super) retries: Retries,
    bootstrap_delay: BootstrapDelay,
    pub(super) admission: Admission,
    /// The address ("" if unknown) of a leader that tried to reach an earlier process of this node, and the time.
    pub(super) leader_contact: Option<(String, Duration)>,
    /// What a node in the last round said against an empty cluster.
    heard_objection: Option<String>,
    /// Whether the process is about to end.
    pub(super) is_stopping: bool,
    /// Why this node is in no cluster, for the operator.
    pub(super) waits_for: String,
    /// The last logged reason why it is in none.
    last_reason: String,
}

/// How far this process is with being registered.
#[derive(Debug, Default)]
pub(super) struct Admission {
    pub(super) is_granted: bool,
    /// When the last session with a leader closed; `None` while one is open.
    disconnected_at: Option<Duration>,
    /// The number of attempts so far. Each attempt asks a different seed.
    pub(super) attempts: usize,
    /// Why the last one failed.
    pub(super) problem: Option<String>,
}

impl<L: Loaded> JoinerCore<L> {
    /// A process that has just started.
    pub fn new(mut config: JoinerConfig, setup: Setup) -> Self {
        config.seeds.sort();
        config.seeds.dedup();
        Self {
            config,
            setup,
            phase: Phase::Idle,
            cluster: None,
            new_cluster: None,
            loaded: None,
            retries: Retries::default(),
            bootstrap_delay: BootstrapDelay::default(),
            admission: Admission {
                disconnected_at: Some(Duration::ZERO),
                ..Admission::default()
            },
            leader_contact: None,
            heard_objection: None,
            is_stopping: false,
            waits_for: "it is asking its seeds".to_owned(),
            last_reason: String::new(),
        }
    }

    /// Takes one input, and returns what to do. `random` is called only for the id of a new cluster.
    pub fn step(
        &mut self,
        input: Input<L>,
        facts: Facts,
        random: &mut dyn FnMut() -> u64,
    ) -> Vec<Effect<L>> {
        let earlier = self.cluster;
        let turn = &mut Turn {
            facts,
            random,
            effects: Vec::new(),
        };
        match input {
            Input::Tick if self.is_round_due(facts.now) => {
                self.phase = turn.start(Effect::Ask, Phase::Asking);
            }
            Input::Tick => {}
            Input::Ended(outcome) => {
                let phase = std::mem::take(&mut self.phase);
                self.phase = self.next_phase(phase, outcome, turn);
            }
            Input::Invited(new_cluster) => self.on_invited(new_cluster, turn),
            Input::EpochSeen(cluster) => self.on_epoch_seen(cluster, turn),
            // Once a leader has connected, the bootstrap is finished.
            Input::SessionOpened => {
                (self.new_cluster, self.admission.disconnected_at) = (None, None);
            }
            Input::SessionClosed => self.admission.disconnected_at = Some(facts.now),
            Input::LeaderCalled(leader) => self.on_leader_called(leader, facts.now),
            Input::Stopping => self.is_stopping = true,
        }
        self.assert_invariants(earlier);
        std::mem::take(&mut turn.effects)
    }

    /// The time until the next [`Input::Tick`]. `None` while a leader has a session with this node: a tick then does nothing.
    pub fn round_period(&self, now: Duration) -> Option<Duration> {
        if self.admission.is_granted && self.admission.disconnected_at.is_none() {
            None
        } else if self.setup.requires_init && now < EAGER_PERIOD {
            Some(EAGER_ROUND_INTERVAL)
        } else {
            Some(ROUND_INTERVAL)
        }
    }

    /// What other nodes are told.
    pub fn join_state(&self, now: Duration) -> JoinState {
        let is_outside = self.cluster.is_none();
        let is_claiming = matches!(self.phase, Phase::Claiming { .. });
        JoinState {
            cluster: self.cluster,
            contacted_by_leader: is_outside && self.contacting_leader(now).is_some(),
            is_bootstrapping: is_outside && (is_claiming || self.new_cluster.is_some()),
        }
    }

    /// Whether this process has nothing of its own against another's epoch. Its disk may still have.
    pub fn is_free_to_back(&self, backing: &Backing, now: Duration) -> bool {
        // A leader that asks for backing has lost its majority since it called.
        let is_founder = |leader| leader == backing.node.address;
        self.cluster.is_none()
            && self.contacting_leader(now).is_none_or(is_founder)
            && !self.join_state(now).is_bootstrapping
    }

    /// The leader that tried to reach an earlier incarnation of this node, as long as its cluster may still be alive.
    pub(super) fn contacting_leader(&self, now: Duration) -> Option<&str> {
        let (leader, at) = self.leader_contact.as_ref()?;
        (now < *at + LEADER_CONTACT_TTL).then_some(leader)
    }

    /// Why this node must not found an empty cluster. `--init` overrules the other nodes.
    pub(super) fn objection(&self) -> Option<&String> {
        let heard = self.heard_objection.as_ref().filter(|_| !self.config.init);
        self.setup.precautions.objection.as_ref().or(heard)
    }

    pub(super) fn enter(
        &mut self,
        cluster: ClusterId,
        bootstrap: Option<Configuration>,
        turn: &mut Turn<L>,
    ) {
        (self.cluster, self.loaded) = (Some(cluster), None);
        turn.effects.push(Effect::Enter(cluster, bootstrap));
    }

    fn assert_invariants(&self, earlier: Option<ClusterId>) {
        assert!(
            self.cluster
                .map_or(earlier.is_none(), |cluster| may_follow(earlier, cluster)),
            "an incarnation must never change its cluster"
        );
        assert!(
            self.cluster.is_some() || !self.admission.is_granted,
            "an admitted process must be in a cluster"
        );
        assert!(
            self.cluster.is_none() || self.loaded.is_none(),
            "a process in a cluster must hold no state for a restore"
        );
    }

    /// A node asks unless it is busy, or registered with a leader that has been heard of lately.
    fn is_round_due(&self, now: Duration) -> bool {
        let disconnected_at = self.admission.disconnected_at;
        let should_rejoin = disconnected_at.is_some_and(|since| now >= since + REJOIN_DELAY);
        matches!(self.phase, Phase::Idle) && (!self.admission.is_granted || should_rejoin)
    }

    fn next_phase(&mut self, phase: Phase, outcome: Outcome<L>, turn: &mut Turn<L>) -> Phase {
        match (phase, outcome) {
            (Phase::Asking, Outcome::Asked(answers)) => self.on_asked(answers, turn),
            (Phase::Joining, Outcome::Joined(result)) => self.on_joined(result, turn),
            (Phase::Inviting(new_cluster), Outcome::Invited(replies)) => {
                self.on_replies(new_cluster, replies, turn)
            }
            (Phase::Loading, Outcome::Loaded(result)) => self.on_loaded(result, turn.facts.now),
            (Phase::Surveying { loaded_at }, Outcome::Surveyed(loaded, seeds)) => {
                self.on_surveyed((loaded, loaded_at), seeds, turn)
            }
            (Phase::Claiming { seeds, asks_cloud }, Outcome::Claimed(result)) => {
                self.on_claimed(result, &seeds, asks_cloud, turn)
            }
            (phase, _) => panic!("an outcome must belong to the present phase, {phase:?}"),
        }
    }

    fn on_asked(&mut self, answers: Answers, turn: &mut Turn<L>) -> Phase {
        let identities = &answers.identities;
        if self.cluster.is_some() {
            self.forward_new_cluster(identities, turn);
        }
        let mut memories = identities.values().filter_map(memory_of);
        self.heard_objection = memories.find_map(|memory| memory.unreadable.first().cloned());
        let mut next = self.next_action(identities, turn.facts);
        // That node is alive, and may have the cluster.
        let mut errors = answers.errors.values();
        let incompatible = errors.find(|error| error.is_incompatible());
        if let Some(error) = incompatible.filter(|_| !matches!(next, Action::Join(_))) {
            next = Action::Refuse(error.to_string());
        }
        self.waits_for = self.describe_wait(&next, &answers, turn.facts);
        let delay = self.delay_of(&next);
        if self.bootstrap_delay.must_wait(delay, turn.facts.now) {
            return Phase::Idle;
        }
        match next {
            Action::Join(address) => self.join(address, identities, turn),
            Action::RestartBootstrap => {
                self.new_cluster = None;
                self.bootstrap(Some(identities), turn)
            }
            Action::Yield => {
                self.new_cluster = None;
                Phase::Idle
            }
            Action::StepAside => {
                let reason = "its cluster has ended before it got the state, and a restore needs this node: it must be started again";
                turn.effects.push(Effect::Exit(reason.to_owned()));
                Phase::Idle
            }
            Action::Bootstrap => self.bootstrap(Some(identities), turn),
            Action::BootstrapAlone => self.bootstrap(None, turn),
            Action::Refuse(conflict) => {
                if self.is_new_reason(&conflict) {
                    tracing::error!(reason = conflict, "no cluster is formed");
                }
                Phase::Idle
            }
            Action::Restore(plan) if plan.founder.0 == self.config.id => {
                self.restore(Some(plan), turn).unwrap_or(Phase::Idle)
            }
            Action::Restore(_) | Action::Wait => {
                let reason = self.waits_for.clone();
                if self.is_new_reason(&reason) {
                    tracing::info!(reason, "waiting for other seeds");
                }
                Phase::Idle
            }
        }
    }

    /// How long `action` must have been the choice, so that the leader of a living cluster has had the time to call.
    fn delay_of(&self, action: &Action) -> Option<Duration> {
        let usual = Duration::from_millis(BOOTSTRAP_DELAY_MS);
        match action {
            Action::Bootstrap if self.new_cluster.is_none() => Some(usual),
            Action::BootstrapAlone if self.setup.precautions.delays_init => Some(usual),
            Action::Restore(plan) => Some(plan.delay),
            // A process that is beginning an epoch has no replica either, for a moment.
            Action::StepAside => Some(LEADER_CONTACT_TTL),
            _ => None,
        }
    }

    fn join(&mut self, address: String, identities: &Identities, turn: &mut Turn<L>) -> Phase {
        // Another cluster was found. This node's own attempt goes on only if a seed has accepted it.
        if self.cluster.is_none() {
            self.new_cluster.take_if(|(attempt, _)| {
                let mut clusters = identities.values().filter_map(|seed| seed.cluster);
                !clusters.any(|cluster| cluster.id == attempt.id)
            });
        }
        // If the node at `address` is in another epoch (the cluster was recovered or restored), ask as a new process. That
        // epoch may have started from an older state, in which an earlier process still has this node's name.
        let seed_cluster = identities.get(&address).and_then(|seed| seed.cluster);
        let is_rejoin = self.admission.is_granted && seed_cluster == self.cluster;
        turn.start(Effect::Join { address, is_rejoin }, Phase::Joining)
    }

    fn on_joined(&mut self, result: Result<ClusterId, NotAdmitted>, turn: &mut Turn<L>) -> Phase {
        let admission = &mut self.admission;
        admission.attempts = admission.attempts.wrapping_add(1);
        admission.problem = result.as_ref().err().map(NotAdmitted::to_string);
        match result {
            Ok(cluster) if may_follow(self.cluster, cluster) => {
                admission.is_granted = true;
                admission.disconnected_at = admission.disconnected_at.map(|_| turn.facts.now);
                self.last_reason.clear();
                self.new_cluster = None;
                if self.cluster != Some(cluster) {
                    self.enter(cluster, None, turn);
                }
            }
            Ok(other) => {
                tracing::error!(?other, own = ?self.cluster, "the seeds belong to another cluster");
            }
            Err(NotAdmitted::Superseded(reason)) => turn.effects.push(Effect::Exit(reason)),
            Err(NotAdmitted::Temporary(reason)) if !self.is_new_reason(&reason) => {}
            Err(reason) if self.admission.is_granted => {
                tracing::warn!(%reason, "registering again failed");
            }
            Err(reason) => tracing::warn!(%reason, "joining the cluster failed"),
        }
        Phase::Idle
    }

    fn on_epoch_seen(&mut self, cluster: ClusterId, turn: &mut Turn<L>) {
        match self.cluster {
            Some(own) if own.precedes(cluster) => {
                self.new_cluster = None;
                self.enter(cluster, None, turn);
            }
            // This node may have stopped Raft for a recovery that then failed.
            Some(own) if own == cluster => turn.effects.push(Effect::ResumeRaft(cluster)),
            _ => {}
        }
    }

    fn on_leader_called(&mut self, leader: String, now: Duration) {
        if self.cluster.is_some() {
            return;
        }
        if self.contacting_leader(now) != Some(leader.as_str()) {
            tracing::info!(leader, "a leader has called, so its cluster is alive");
        }
        self.leader_contact = Some((leader, now));
    }

    /// Remembers a reason, and returns whether it differs from the previous reason. A node may retry four times per
    /// second for days, and must not log every attempt.
    fn is_new_reason(&mut self, reason: &str) -> bool {
        let is_new = self.last_reason != reason;
        reason.clone_into(&mut self.last_reason);
        is_new
    }
}

/// Whether a process that is in `own` may belong to `cluster`.
fn may_follow(own: Option<ClusterId>, cluster: ClusterId) -> bool {
    own.is_none_or(|own| own == cluster || own.precedes(cluster))
}
