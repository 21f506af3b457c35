//! [`Joiner`] asks the seeds (the nodes in `--seeds`) for their cluster, and joins it or helps to bootstrap a new one.
//!
//! A new cluster is bootstrapped only with `--init`, or if all seeds respond, no seed is in a cluster, and no leader
//! connects for a while. The seed with the lowest address does the bootstrap. If two seeds have the same name, each
//! seed only logs an error, because only the operator knows which name is wrong. If a node remembers a cluster on its
//! disk, that cluster is restored instead (`joiner/reunion.rs`). After joining, the joiner keeps this
//! *incarnation* (this process of the node) registered: after a while without a leader, it asks for admission again.

use std::collections::BTreeMap;
use std::time::Duration;

use actix::prelude::*;
use kagero_cluster::periodic::every_varying;
use kagero_cluster::raft::cluster_view::ClusterView;
use kagero_cluster::raft::peer::StartRaft;
use kagero_cluster::rpc::RpcClient;
use kagero_env::entropy::Entropy;
use kagero_env::runtime::Gateway;
use kagero_env::timers;
use kagero_protocol::wire::{Contact, Identity};
use kagero_raft::{ClusterId, Configuration, PeerId};
pub use leader_contact::{FoundByLeader, SessionChanged};
use precautions::Precautions;
use restore::RestoreState;
use reunion::Reunion;
use round::{Answers, Round};
use tokio::sync::watch;
use tokio::time::Instant;

use super::formation::{BOOTSTRAP_DELAY_MS, BootstrapDelay, all_have_answered, seed_conflict};
use crate::disk::Disk;

pub mod apis;
mod bootstrap;
mod join;
mod leader_contact;
pub mod precautions;
pub mod restore;
mod restore_plan;
pub mod reunion;
mod round;
pub mod standing;
mod survivors;
#[cfg(test)]
mod tests;

/// `--init` waits this long for seeds that do not answer, because one of them may know a cluster.
const INIT_TIMEOUT_MS: u64 = 5_000;
/// `--init` waits this long for a *rival*: another seed that is bootstrapping a cluster. The time is enough for a rival
/// to reserve its epoch in the archive (the object store). The wait is limited because a rival may be stuck forever,
/// waiting for a dead seed.
const INIT_RIVAL_WAIT_MS: u64 = 60_000;
/// The pause between two rounds. In a *round*, this node asks every seed for its identity and its cluster.
const ROUND_INTERVAL_MS: u64 = 250;
/// With `--require-init`, the first start has no bootstrap delay, so the pauses are most of its time. They are
/// shorter for as long as seeds that start together may be apart.
const EAGER_ROUND_INTERVAL: Duration = Duration::from_millis(50);
const EAGER_PERIOD: Duration = Duration::from_secs(2);
/// How long a cluster counts as alive after its leader tried to reach an earlier process of this node. A leader retries
/// at least every 2 s, and a new leader tries as soon as it is elected. The value is three times the silence after
/// which a node is not ready.
const LEADER_CONTACT_TTL_MS: u64 = 30_000;
/// A node that had no session with a leader for this long asks for admission again.
const REJOIN_DELAY_MS: u64 = 5_000;

/// Joins this epoch (generation of the cluster) if it is later than the node's current epoch. Sent when the epoch's
/// leader connects to this node, or when this node starts the epoch.
#[derive(Message, Clone, Copy)]
#[rtype(result = "()")]
pub struct EnterEpoch(pub ClusterId);

/// Asks this node to join a new cluster. Sent by the seed that bootstraps the cluster.
#[derive(Message)]
#[rtype(result = "Result<(), BootstrapRefused>")]
pub struct Bootstrap {
    /// The new cluster.
    pub cluster: ClusterId,
    /// The cluster's first Raft configuration.
    pub configuration: Configuration,
}

/// Why a seed refuses to belong to a new cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BootstrapRefused {
    /// A cluster exists already, so no other one may be bootstrapped.
    #[error("{0}")]
    ClusterExists(String),
    /// The request is wrong, or this seed takes part in another attempt.
    #[error("{0}")]
    Invalid(&'static str),
}

/// Asks for this node's [`JoinState`].
#[derive(Message)]
#[rtype(result = "JoinState")]
pub struct GetJoinState;

/// A consistent snapshot of this node's cluster membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JoinState {
    /// The node's cluster.
    pub cluster: Option<ClusterId>,
    /// Whether the node has no cluster, and a leader recently tried to reach an earlier process of the node.
    pub contacted_by_leader: bool,
    /// Whether the node has no cluster, and is about to bootstrap a cluster.
    pub is_bootstrapping: bool,
}

/// What a joiner knows at its start about its own node and the seeds.
#[derive(Clone)]
pub struct JoinerConfig {
    /// This incarnation.
    pub id: PeerId,
    /// This node's name and addresses.
    pub contact: Contact,
    /// Peer addresses of the seeds.
    pub seeds: Vec<String>,
    /// `--init`: bootstrap a cluster alone if no seed belongs to one.
    pub init: bool,
    /// Number of voters wanted.
    pub voters_wanted: usize,
}

/// The actor that joins or bootstraps a cluster. Invariant: once set, `cluster` changes only to later epochs of the
/// same cluster, because an incarnation never changes its cluster.
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub struct Joiner {
    config: JoinerConfig,
    rpc_client: Addr<RpcClient>,
    peer: Recipient<StartRaft>,
    entropy: Entropy,
    /// This node's cluster, published to subscribers.
    cluster: watch::Sender<Option<ClusterId>>,
    /// Whether a leader has admitted this incarnation.
    is_admitted: bool,
    /// When the last session with a leader closed; `None` while one is open.
    disconnected_at: Option<Instant>,
    /// The leader that opened the last session.
    last_leader: Option<String>,
    /// Whether a round, or the action that follows it, is in progress.
    is_busy: bool,
    /// The new cluster that this node is bootstrapping or has accepted. It is kept across attempts, because some seeds
    /// may have accepted it already. An accepted cluster is kept until a leader connects.
    new_cluster: Option<(ClusterId, Configuration)>,
    started: Instant,
    bootstrap_delay: BootstrapDelay,
    /// The address ("" if unknown) of a leader that tried to reach an earlier process of this node, and the time.
    leader_contact: Option<(String, Instant)>,
    /// Why the last attempt to join failed.
    join_problem: Option<String>,
    /// The number of attempts to join so far. Each attempt asks a different seed.
    join_attempts: usize,
    /// The reason why this process must exit. `None` while the process may keep running.
    exit_reason: watch::Sender<Option<String>>,
    /// The last logged reason why this node is in no cluster.
    last_reason: String,
    /// Why this node is in no cluster, for the operator.
    waits_for: String,
    /// Whether the process is about to end.
    is_stopping: bool,
    /// Whether this node takes part in no empty cluster that `--init` has not formed.
    requires_init: bool,
    precautions: Precautions,
    /// What a node in the last round said against an empty cluster.
    heard_objection: Option<String>,
    /// What this node keeps in its data directory, if anything.
    disk: Option<Disk>,
    /// The state for restoring from the archive or the disk. `None` if there is neither.
    restore_state: Option<RestoreState>,
    /// The node's own address in its pod network.
    gateway: watch::Receiver<Option<Gateway>>,
    /// The node's replica.
    state: watch::Receiver<Option<ClusterView>>,
}

/// What to do after a round of requests to the seeds.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Action {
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
    Restore(Reunion),
    /// Ask again later.
    Wait,
}

/// A round of requests to the seeds has ended.
#[derive(Message)]
#[rtype(result = "()")]
struct RoundEnded(Answers);

impl Joiner {
    /// Creates a joiner. It begins to ask the seeds when the actor starts.
    pub fn new(
        mut config: JoinerConfig,
        rpc_client: Addr<RpcClient>,
        peer: Recipient<StartRaft>,
        entropy: Entropy,
    ) -> Self {
        config.seeds.sort();
        config.seeds.dedup();
        Self {
            config,
            rpc_client,
            peer,
            entropy,
            cluster: watch::Sender::new(None),
            is_admitted: false,
            disconnected_at: Some(Instant::now()),
            last_leader: None,
            is_busy: false,
            new_cluster: None,
            started: Instant::now(),
            bootstrap_delay: BootstrapDelay::default(),
            leader_contact: None,
            join_problem: None,
            join_attempts: 0,
            exit_reason: watch::Sender::new(None),
            last_reason: String::new(),
            waits_for: "it is asking its seeds".to_owned(),
            is_stopping: false,
            requires_init: false,
            precautions: Precautions::default(),
            heard_objection: None,
            disk: None,
            restore_state: None,
            gateway: watch::channel(None).1,
            state: watch::channel(None).1,
        }
    }

    /// Sets the channel that provides `gateway`. The node sends that address to keep the IP range that its pods use.
    #[must_use]
    pub fn with_pod_gateway(self, gateway: watch::Receiver<Option<Gateway>>) -> Self {
        Self { gateway, ..self }
    }

    /// Lets the joiner see that its cluster has had a leader, even one that never opened a session with this node.
    #[doc(hidden)]
    #[must_use]
    pub fn with_state(self, state: watch::Receiver<Option<ClusterView>>) -> Self {
        Self { state, ..self }
    }

    /// Lets the joiner ask the members that `disk` remembers, and restore their cluster. Needs [`Self::with_archive`],
    /// also if there is no archive.
    #[must_use]
    pub fn with_disk(self, disk: Option<Disk>) -> Self {
        Self { disk, ..self }
    }

    /// `--require-init`: seeds that have lost their state wait for the operator. Needs [`Self::with_archive`].
    #[must_use]
    pub fn requiring_init(self, requires_init: bool) -> Self {
        Self {
            requires_init,
            ..self
        }
    }

    /// Returns a channel that receives this node's cluster, once the node has a cluster.
    pub fn subscribe(&self) -> watch::Receiver<Option<ClusterId>> {
        self.cluster.subscribe()
    }

    /// Returns a channel that receives the reason if this process must exit. Some states can only be left by starting a
    /// new incarnation. Exiting is safe, because any Kagero process may end at any time.
    pub fn exit_reason(&self) -> watch::Receiver<Option<String>> {
        self.exit_reason.subscribe()
    }

    fn may_belong_to(&self, cluster: ClusterId) -> bool {
        let own = self.cluster();
        own.is_none_or(|own| own == cluster || own.precedes(cluster))
    }

    fn cluster(&self) -> Option<ClusterId> {
        *self.cluster.borrow()
    }

    /// The leader that tried to reach an earlier incarnation of this node, as long as its cluster may still be alive.
    fn contacting_leader(&self) -> Option<&str> {
        let ttl = Duration::from_millis(LEADER_CONTACT_TTL_MS);
        let (leader, at) = self.leader_contact.as_ref()?;
        (at.elapsed() < ttl).then_some(leader)
    }

    /// Remembers a reason, and returns whether it differs from the previous reason. A node may retry four times per
    /// second for days, and must not log every attempt.
    fn is_new_reason(&mut self, reason: &str) -> bool {
        let is_new = self.last_reason != reason;
        reason.clone_into(&mut self.last_reason);
        is_new
    }

    /// Other seeds that are about to bootstrap a cluster.
    fn other_bootstrappers<'a>(
        &self,
        identities: &'a BTreeMap<String, Identity>,
    ) -> impl Iterator<Item = &'a str> {
        let own = self.config.id;
        let others = identities.iter();
        let others = others.filter(move |(_, seed)| seed.is_bootstrapping && seed.id != own);
        others.map(|(address, _)| address.as_str())
    }

    /// Whether this node is in no cluster, and may begin one at any moment.
    fn is_bootstrapping(&self) -> bool {
        let is_claiming = self
            .restore_state
            .as_ref()
            .is_some_and(RestoreState::is_claiming);
        self.cluster().is_none() && (is_claiming || self.new_cluster.is_some())
    }

    /// Whether a leader has tried to reach this node or one that answered. Its cluster is then alive on other nodes.
    fn is_leader_calling(&self, identities: &BTreeMap<String, Identity>) -> bool {
        self.contacting_leader().is_some()
            || identities.values().any(|seed| seed.contacted_by_leader)
    }

    /// Prepares the questions of one round.
    fn round(&self) -> Round {
        let leader = self.contacting_leader().filter(|leader| !leader.is_empty());
        let seeds = self.config.seeds.iter().map(String::as_str).chain(leader);
        Round {
            rpc_client: self.rpc_client.clone(),
            seeds: seeds.map(str::to_owned).collect(),
            remembered: self
                .disk
                .as_ref()
                .map(|disk| disk.memory().remembered)
                .unwrap_or_default(),
            own: Identity {
                id: self.config.id,
                contact: self.config.contact.clone(),
                cluster: self.cluster(),
                leader: None,
                members: Vec::new(),
                contacted_by_leader: self.contacting_leader().is_some(),
                is_bootstrapping: false,
                api_addresses: Vec::new(),
                peer_addresses: Vec::new(),
                standing: Some(Box::new(self.standing())),
            },
        }
    }

    /// What to do about a cluster that the disks remember. `None` if none does, or if a cluster is running.
    fn action_for_memories(&self, identities: &BTreeMap<String, Identity>) -> Option<Action> {
        let own = self.disk.as_ref().map(Disk::memory);
        if let Some(reason) = own
            .as_ref()
            .and_then(|own| reunion::other_cluster(own, identities))
        {
            return Some(Action::Refuse(reason));
        }
        let is_running =
            |identity: &Identity| identity.cluster.is_some() && !reunion::is_bystander(identity);
        if identities.values().any(is_running) {
            return None;
        }
        let seeds: &[String] = if self.config.init {
            &[]
        } else {
            &self.config.seeds
        };
        let has_archive = self
            .restore_state
            .as_ref()
            .is_some_and(RestoreState::has_archive);
        let Some(verdict) = reunion::judge(identities, seeds, self.config.id, has_archive) else {
            // Without an archive, the new cluster would be empty.
            let own = own.as_ref().filter(|_| self.config.contact.may_vote);
            let own = own.map(|own| (&*self.config.contact.name, own));
            let reason = reunion::members_are_silent(own, identities).filter(|_| !has_archive);
            return reason.map(Action::Refuse);
        };
        if self.is_leader_calling(identities)
            || self.other_bootstrappers(identities).next().is_some()
        {
            return Some(Action::Wait);
        }
        Some(verdict.map_or_else(Action::Refuse, Action::Restore))
    }

    /// The time until the next round of asking the seeds. While the leader has a session with this node, a round does
    /// nothing, so the period is longer.
    fn round_period(&self) -> Duration {
        if self.is_admitted && self.disconnected_at.is_none() {
            timers::GRID
        } else if self.requires_init && self.started.elapsed() < EAGER_PERIOD {
            EAGER_ROUND_INTERVAL
        } else {
            Duration::from_millis(ROUND_INTERVAL_MS)
        }
    }

    /// Asks all seeds for their identity, unless a round is in progress or this node is registered with a live leader.
    fn start_round(&mut self, ctx: &mut Context<Self>) {
        let limit = Duration::from_millis(REJOIN_DELAY_MS);
        let should_rejoin = self
            .disconnected_at
            .is_some_and(|since| since.elapsed() >= limit);
        if self.is_busy || (self.is_admitted && !should_rejoin) {
            return;
        }
        self.is_busy = true;
        let (round, me) = (self.round(), ctx.address());
        let requests = async move { me.do_send(RoundEnded(round.ask().await)) };
        ctx.spawn(requests.into_actor(self));
    }

    /// Decides what to do after the seeds' answers.
    fn next_action(&self, identities: &BTreeMap<String, Identity>) -> Action {
        let own = self.config.id;
        let cluster_of = |identity: &Identity| identity.cluster.map(|cluster| cluster.id);
        if let Some(cluster) = self.cluster() {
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
            && let Some(action) = self.action_for_memories(identities)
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
        if self.is_leader_calling(identities) {
            return Action::Wait;
        }
        let all_answered = all_have_answered(&self.config.seeds, identities);
        let none_has_cluster = identities
            .values()
            .all(|identity| identity.cluster.is_none());
        // Wait for a rival. If the archive is slow, the rival may start its epoch long after reserving it.
        let has_rival = self.other_bootstrappers(identities).next().is_some();
        let rival_wait_limit = Duration::from_millis(INIT_RIVAL_WAIT_MS);
        let should_yield = !self.config.init || self.started.elapsed() < rival_wait_limit;
        if has_rival && should_yield && self.new_cluster.is_none() {
            return Action::Wait;
        }
        if self.config.init {
            let timed_out = self.started.elapsed() >= Duration::from_millis(INIT_TIMEOUT_MS);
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
        let has_new_id = |(_, attempt): &(ClusterId, Configuration)| {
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
        identities: &BTreeMap<String, Identity>,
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
        let index = self.join_attempts.checked_rem(candidates.len())?;
        Some(candidates[index].0.clone())
    }

    /// The address to ask if no node of this node's cluster responds. A node that cannot vote never leads, so it asks a
    /// seed, not itself. In this way, a worker also learns from the seed that its token was revoked.
    fn fallback_address(&self) -> String {
        let own = &self.config.contact;
        let others = self.config.seeds.iter();
        let others: Vec<_> = others.filter(|seed| **seed != own.address).collect();
        match self.join_attempts.checked_rem(others.len()) {
            Some(index) if !own.may_vote => others[index].clone(),
            _ => own.address.clone(),
        }
    }

    /// Abandons this node's bootstrap attempt, unless a seed has accepted it. Called when another cluster was found.
    fn abandon_attempt(&mut self, identities: &BTreeMap<String, Identity>) {
        let is_accepted = |(cluster, _): &(ClusterId, Configuration)| {
            let mut seeds = identities.values();
            seeds.any(|identity| identity.cluster.is_some_and(|own| own.id == cluster.id))
        };
        if self.cluster().is_none() {
            self.new_cluster = self.new_cluster.take().filter(is_accepted);
        }
    }

    fn enter_cluster(&mut self, cluster: ClusterId, bootstrap: Option<Configuration>) {
        assert!(
            self.may_belong_to(cluster),
            "an incarnation must never change its cluster"
        );
        self.cluster.send_replace(Some(cluster));
        self.drop_loaded_snapshot();
        self.start_raft(StartRaft { cluster, bootstrap });
    }

    fn start_raft(&self, message: StartRaft) {
        let (reply, exit_reason) = (self.peer.send(message), self.exit_reason.clone());
        kagero_env::task::spawn(async move {
            // `false` means that the Raft peer has refused to start. No answer means that the node is stopping.
            if reply.await == Ok(false) {
                let reason = "it promised a later epoch than its cluster's";
                request_exit(&exit_reason, format!("{reason}: it must be started again"));
            }
        });
    }
}

/// Makes this process exit. Its supervisor then starts a new one.
fn request_exit(exit_reason: &watch::Sender<Option<String>>, reason: String) {
    let set_if_empty = |exit_reason: &mut Option<String>| {
        let was_empty = exit_reason.is_none();
        exit_reason.get_or_insert_with(|| reason.clone());
        was_empty
    };
    if exit_reason.send_if_modified(set_if_empty) {
        tracing::error!(reason, "this process must end");
    }
}

impl Actor for Joiner {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.look_into_archive();
        self.start_round(ctx);
        every_varying(self, ctx, Self::round_period, Self::start_round);
    }
}

impl Handler<RoundEnded> for Joiner {
    type Result = ();

    fn handle(&mut self, RoundEnded(answers): RoundEnded, ctx: &mut Self::Context) {
        if self.cluster().is_some() {
            self.forward_new_cluster(&answers.identities, ctx);
        }
        self.note_objections(&answers.identities);
        let mut next = self.next_action(&answers.identities);
        // That node is alive, and may have the cluster.
        let incompatible = answers
            .errors
            .values()
            .find(|error| error.is_incompatible());
        if let Some(error) = incompatible.filter(|_| !matches!(next, Action::Join(_))) {
            next = Action::Refuse(error.to_string());
        }
        self.waits_for = self.describe_wait(&next, &answers);
        let memory = self.disk.as_ref().map(Disk::memory).unwrap_or_default();
        if let Some(problem) = memory
            .unreadable
            .first()
            .filter(|problem| !self.waits_for.contains(*problem))
        {
            self.waits_for = format!(
                "{}. Also, this node cannot read its copy {problem}",
                self.waits_for
            );
        }
        let identities = answers.identities;
        let delay = match &next {
            Action::Bootstrap if self.new_cluster.is_none() => {
                Some(Duration::from_millis(BOOTSTRAP_DELAY_MS))
            }
            Action::BootstrapAlone if self.precautions.delays_init => {
                Some(Duration::from_millis(BOOTSTRAP_DELAY_MS))
            }
            Action::Restore(reunion) => Some(reunion.delay),
            _ => None,
        };
        if self.bootstrap_delay.must_wait(delay) {
            self.is_busy = false;
            return;
        }
        match next {
            Action::Join(address) => {
                self.abandon_attempt(&identities);
                let seed = identities.get(&address);
                let seed_cluster = seed.and_then(|identity| identity.cluster);
                self.join(address, seed_cluster, ctx);
            }
            Action::RestartBootstrap => {
                self.new_cluster = None;
                self.begin_bootstrap(Some(&identities), ctx);
            }
            Action::Yield => {
                self.new_cluster = None;
                self.is_busy = false;
            }
            Action::Bootstrap => self.begin_bootstrap(Some(&identities), ctx),
            Action::BootstrapAlone => self.begin_bootstrap(None, ctx),
            Action::Refuse(conflict) => {
                self.is_busy = false;
                if self.is_new_reason(&conflict) {
                    tracing::error!(reason = conflict, "no cluster is formed");
                }
            }
            Action::Restore(reunion) if reunion.founder.0 == self.config.id => {
                self.advance_restore(Some(reunion), ctx);
            }
            Action::Restore(_) | Action::Wait => {
                self.is_busy = false;
                let reason = self.waits_for.clone();
                if self.is_new_reason(&reason) {
                    tracing::info!(reason, "waiting for other seeds");
                }
            }
        }
    }
}

impl Handler<Bootstrap> for Joiner {
    type Result = Result<(), BootstrapRefused>;

    fn handle(&mut self, bootstrap: Bootstrap, _: &mut Self::Context) -> Self::Result {
        let (cluster, configuration) = (bootstrap.cluster, bootstrap.configuration);
        let is_other_cluster = |(own, _): &(ClusterId, Configuration)| *own != cluster;
        let has_members = |disk: &Disk| disk.memory().remembered.members.is_some();
        match self.cluster() {
            Some(own) if own == cluster => Ok(()),
            Some(own) => {
                let reason = format!("this node belongs to cluster {:016x}", own.id);
                Err(BootstrapRefused::ClusterExists(reason))
            }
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
            None if self.config.contact.may_vote && self.disk.as_ref().is_some_and(has_members) => {
                let reason = "this node has a cluster on its disk".to_owned();
                Err(BootstrapRefused::ClusterExists(reason))
            }
            None if self.config.contact.may_vote && self.precautions.objection.is_some() => {
                let reason = "this machine has had a cluster".to_owned();
                Err(BootstrapRefused::ClusterExists(reason))
            }
            None if self.requires_init => {
                Err(BootstrapRefused::Invalid("this node has --require-init"))
            }
            None if self.contacting_leader().is_some() => {
                let reason = "a leader called for an earlier process of this node".to_owned();
                Err(BootstrapRefused::ClusterExists(reason))
            }
            None => {
                self.new_cluster = Some((cluster, configuration.clone()));
                self.enter_cluster(cluster, Some(configuration));
                Ok(())
            }
        }
    }
}

impl Handler<EnterEpoch> for Joiner {
    type Result = ();

    fn handle(&mut self, EnterEpoch(cluster): EnterEpoch, _: &mut Self::Context) {
        match self.cluster() {
            Some(own) if own.precedes(cluster) => {
                self.new_cluster = None;
                self.enter_cluster(cluster, None);
            }
            // This node may have stopped Raft for a recovery that then failed. So start Raft again.
            Some(own) if own == cluster => self.start_raft(StartRaft {
                cluster,
                bootstrap: None,
            }),
            _ => {}
        }
    }
}

impl Handler<GetJoinState> for Joiner {
    type Result = MessageResult<GetJoinState>;

    fn handle(&mut self, _: GetJoinState, _: &mut Self::Context) -> Self::Result {
        let cluster = self.cluster();
        MessageResult(JoinState {
            cluster,
            contacted_by_leader: cluster.is_none() && self.contacting_leader().is_some(),
            is_bootstrapping: self.is_bootstrapping(),
        })
    }
}
