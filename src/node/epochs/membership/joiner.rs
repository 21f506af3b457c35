//! [`Joiner`] asks the seeds (the nodes in `--seeds`) for their cluster, and joins it or helps to bootstrap a new one.
//!
//! A new cluster is bootstrapped only with `--init`, or if all seeds respond, no seed is in a cluster, and no leader
//! connects for a while. The seed with the lowest address does the bootstrap. If two seeds have the same name, each
//! seed only logs an error, because only the operator knows which name is wrong. If a node remembers a cluster on its
//! disk, that cluster is restored instead (`joiner/restore_plan.rs`). After joining, the joiner keeps this
//! *incarnation* (this process of the node) registered: after a while without a leader, it asks for admission again.
//!
//! `joiner/phases.rs` decides all this. The actor gives it the time and the events, and performs its effects.

use std::time::Duration;

use actix::prelude::*;
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::runtime::Gateway;
use kagero_interfaces::timers;
use kagero_protocol::wire::Contact;
use kagero_raft::{ClusterId, Configuration, PeerId};
use kagero_replica::periodic::every_varying;
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::raft::peer::StartRaft;
use kagero_replica::replica::StoreHandle;
use kagero_replica::rpc::RpcClient;
pub use leader_contact::{FoundByLeader, SessionChanged};
use phases::{Effect, Facts, Input, JoinerCore, Outcome, Setup};
use rand::RngCore;
use restore::RestoreState;
use restorer::LoadedArchive;
use tokio::sync::watch;
use tokio::time::Instant;

use super::formation::ask_to_join_new_cluster;
use crate::disk::Disk;

pub mod apis;
pub mod founding;
mod join;
mod leader_contact;
mod next_action;
pub mod phases;
pub mod precautions;
pub mod restore;
pub mod restore_plan;
mod restorer;
mod round;
pub mod standing;
mod survivors;
#[cfg(test)]
mod tests;
mod waiting;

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

/// The work of the present phase has ended.
#[derive(Message)]
#[rtype(result = "()")]
struct Ended(Outcome<LoadedArchive>);

/// The actor that joins or bootstraps a cluster. Invariant: `cluster` has published the core's cluster.
pub struct Joiner {
    core: JoinerCore<LoadedArchive>,
    /// The core's time counts from here.
    started: Instant,
    rpc_client: Addr<RpcClient>,
    peer: Recipient<StartRaft>,
    entropy: Entropy,
    /// This node's cluster, published to subscribers.
    cluster: watch::Sender<Option<ClusterId>>,
    /// The leader that opened the last session.
    last_leader: Option<String>,
    /// The reason why this process must exit. `None` while the process may keep running.
    exit_reason: watch::Sender<Option<String>>,
    /// What this node keeps in its data directory, if anything.
    disk: Option<Disk>,
    /// What a restore from the archive or the disk needs. `None` if there is neither.
    restore_state: Option<RestoreState>,
    /// The node's own address in its pod network.
    gateway: watch::Receiver<Option<Gateway>>,
    /// The node's replica.
    state: watch::Receiver<Option<ClusterView>>,
}

impl Joiner {
    /// Creates a joiner. It begins to ask the seeds when the actor starts.
    pub fn new(
        config: JoinerConfig,
        rpc_client: Addr<RpcClient>,
        peer: Recipient<StartRaft>,
        entropy: Entropy,
    ) -> Self {
        Self {
            core: JoinerCore::new(config, Setup::default()),
            started: Instant::now(),
            rpc_client,
            peer,
            entropy,
            cluster: watch::Sender::new(None),
            last_leader: None,
            exit_reason: watch::Sender::new(None),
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
    pub fn requiring_init(mut self, requires_init: bool) -> Self {
        self.core.setup.requires_init = requires_init;
        self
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
}

impl Actor for Joiner {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.look_into_archive();
        self.tick(ctx);
        every_varying(self, ctx, Self::round_period, Self::tick);
    }
}

impl Handler<Ended> for Joiner {
    type Result = ();

    fn handle(&mut self, Ended(outcome): Ended, ctx: &mut Self::Context) {
        self.step(Input::Ended(outcome), ctx);
    }
}

impl Handler<Bootstrap> for Joiner {
    type Result = Result<(), BootstrapRefused>;

    fn handle(&mut self, bootstrap: Bootstrap, ctx: &mut Self::Context) -> Self::Result {
        let new_cluster = (bootstrap.cluster, bootstrap.configuration);
        self.with_facts(|core, facts, _| core.check_invitation(&new_cluster, facts))?;
        self.step(Input::Invited(new_cluster), ctx);
        Ok(())
    }
}

impl Handler<EnterEpoch> for Joiner {
    type Result = ();

    fn handle(&mut self, EnterEpoch(cluster): EnterEpoch, ctx: &mut Self::Context) {
        self.step(Input::EpochSeen(cluster), ctx);
    }
}

impl Handler<GetJoinState> for Joiner {
    type Result = MessageResult<GetJoinState>;

    fn handle(&mut self, _: GetJoinState, _: &mut Self::Context) -> Self::Result {
        MessageResult(self.core.join_state(self.now()))
    }
}

impl Joiner {
    fn now(&self) -> Duration {
        self.started.elapsed()
    }

    fn round_period(&self) -> Duration {
        self.core.round_period(self.now()).unwrap_or(timers::GRID)
    }

    fn tick(&mut self, ctx: &mut Context<Self>) {
        self.step(Input::Tick, ctx);
    }

    fn with_facts<T>(
        &mut self,
        call: impl FnOnce(&mut JoinerCore<LoadedArchive>, Facts, &mut Entropy) -> T,
    ) -> T {
        let memory = self.disk.as_ref().map(Disk::borrow_memory);
        let facts = Facts {
            now: self.now(),
            memory: memory.as_deref(),
            has_commits: self.state.is(|state| state.view.revision() > 0),
        };
        call(&mut self.core, facts, &mut self.entropy)
    }

    fn step(&mut self, input: Input<LoadedArchive>, ctx: &mut Context<Self>) {
        let effects = self
            .with_facts(|core, facts, entropy| core.step(input, facts, &mut || entropy.next_u64()));
        for effect in effects {
            self.perform(effect, ctx);
        }
        assert_eq!(
            *self.cluster.borrow(),
            self.core.cluster,
            "the node's cluster must be published"
        );
    }

    fn perform(&self, effect: Effect<LoadedArchive>, ctx: &mut Context<Self>) {
        let invite = |(cluster, configuration), seeds| {
            ask_to_join_new_cluster(self.rpc_client.clone(), seeds, cluster, configuration)
        };
        match effect {
            Effect::Ask => {
                let round = self.round();
                self.spawn(ctx, async { Outcome::Asked(round.ask().await) });
            }
            Effect::Join { address, is_rejoin } => {
                let joining = self.join(address, is_rejoin);
                self.spawn(ctx, async { Outcome::Joined(joining.await) });
            }
            Effect::Invite(new_cluster, seeds) => {
                let replies = invite(new_cluster, seeds);
                self.spawn(ctx, async { Outcome::Invited(replies.await) });
            }
            Effect::Load(plan) => self.load(plan, ctx),
            Effect::Survey(loaded) => self.survey(loaded, ctx),
            Effect::Claim(loaded, seeds, plan) => self.claim(loaded, seeds, plan, ctx),
            Effect::Forward(new_cluster, seeds) => {
                let replies = invite(new_cluster, seeds);
                ctx.spawn(async { drop(replies.await) }.into_actor(self));
            }
            Effect::Enter(cluster, bootstrap) => {
                self.cluster.send_replace(Some(cluster));
                self.start_raft(StartRaft { cluster, bootstrap });
            }
            Effect::ResumeRaft(cluster) => self.start_raft(StartRaft {
                cluster,
                bootstrap: None,
            }),
            Effect::Begin(start_epoch) => self.start_epoch(*start_epoch),
            Effect::Exit(reason) => request_exit(&self.exit_reason, reason),
        }
    }

    /// Runs the work of a phase, and reports its outcome.
    fn spawn(
        &self,
        ctx: &mut Context<Self>,
        work: impl Future<Output = Outcome<LoadedArchive>> + 'static,
    ) {
        let me = ctx.address();
        ctx.spawn(async move { me.do_send(Ended(work.await)) }.into_actor(self));
    }

    fn start_raft(&self, message: StartRaft) {
        let (reply, exit_reason) = (self.peer.send(message), self.exit_reason.clone());
        kagero_interfaces::task::spawn(async move {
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
