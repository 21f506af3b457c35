//! [`Joiner`] finds the cluster for this process: it asks the seeds, then joins their cluster or helps to bootstrap one.
//!
//! A new cluster is bootstrapped only with `--init`, or if all seeds respond, none is in a cluster, and no leader
//! connects for a while. The seed with the lowest address bootstraps it. If two seeds have the same name, no cluster is
//! bootstrapped and each seed logs an error, because only the operator knows which name is wrong. Later the joiner
//! keeps this incarnation registered: a node that has no leader for a while asks for admission again.

use std::collections::BTreeMap;
use std::time::Duration;

use actix::prelude::*;
use tokio::sync::watch;
use tokio::time::Instant;

use super::formation::{BootstrapDelay, ask_identity, have_answered, seed_conflict, silent};
use crate::actors::protocol::client::RpcClient;
use crate::actors::protocol::wire::{Contact, Identity};
use crate::actors::raft::peer::StartRaft;
use crate::env::entropy::Entropy;
use crate::env::runtime::Gateway;
use crate::env::timers;
use crate::raft::{ClusterId, Configuration, PeerId};
use restore::Restoring;

pub mod apis;
mod bootstrap;
mod join;
pub mod restore;
mod restore_plan;
mod survivors;
#[cfg(test)]
mod tests;

/// `--init` waits this long for seeds that do not answer, because one of them may know a cluster.
const INIT_WAIT_MS: u64 = 5_000;
/// `--init` waits this long for other seeds that are bootstrapping a cluster. They make or abandon their claim in less
/// time (`archive.rs`). The limit is needed because a seed that waits for a dead seed may wait forever.
const INIT_YIELDS_MS: u64 = 60_000;
/// Pause between two rounds of asking the seeds.
const ROUND_MS: u64 = 250;
/// How long a cluster counts as alive after its leader tried to reach an earlier process of this node. A leader retries
/// at least every 2 s, and a new leader tries as soon as it is elected. The value is three times the silence after
/// which a node is not ready.
const CALL_LASTS_MS: u64 = 30_000;
/// A node that had no session with a leader for this long asks for admission again.
const UNLINKED_MS_MAX: u64 = 5_000;

/// A session with the leader at this peer address ("" if unknown) has opened. `None` means that the session closed.
#[derive(Message, Clone)]
#[rtype(result = "()")]
pub struct SessionChanged(pub Option<String>);

/// Join this epoch if it is later than this node's. Sent when the epoch's leader connects, or the epoch starts here.
#[derive(Message, Clone, Copy)]
#[rtype(result = "()")]
pub struct Adopt(pub ClusterId);

/// A leader tried to reach an earlier incarnation of this node, so its cluster is alive.
#[derive(Message, Clone)]
#[rtype(result = "()")]
pub struct FoundByLeader {
    /// The leader's peer address, "" if it did not send it.
    pub leader: String,
}

/// Join this new cluster. Sent by the seed that bootstraps it.
#[derive(Message)]
#[rtype(result = "Result<(), FormRefused>")]
pub struct Form {
    /// The new cluster.
    pub cluster: ClusterId,
    /// Its first configuration.
    pub configuration: Configuration,
}

/// Why a seed refuses to belong to a new cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormRefused {
    /// A cluster exists already, so no other one may be bootstrapped.
    #[error("{0}")]
    Elsewhere(String),
    /// The request is wrong, or this seed takes part in another attempt.
    #[error("{0}")]
    Otherwise(&'static str),
}

/// Asks for this node's [`Part`] in a cluster.
#[derive(Message)]
#[rtype(result = "Part")]
pub struct GetPart;

/// A consistent snapshot of this node's cluster membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part {
    /// Its cluster.
    pub cluster: Option<ClusterId>,
    /// It has no cluster, and a leader recently tried to reach an earlier incarnation of it.
    pub called: bool,
    /// It has no cluster, and is about to bootstrap one.
    pub bootstraps: bool,
}

/// A joiner's initial information about its own node and the seeds.
#[derive(Clone)]
pub struct Introduction {
    /// This incarnation.
    pub id: PeerId,
    /// Its name and addresses.
    pub contact: Contact,
    /// Peer addresses of the seeds.
    pub seeds: Vec<String>,
    /// `--init`: bootstrap a cluster alone if no seed belongs to one.
    pub init: bool,
    /// Number of voters wanted.
    pub voters_wanted: usize,
}

/// The actor. Invariant: once set, `cluster` changes only to later epochs of the same cluster, because an incarnation
/// never changes its cluster.
pub struct Joiner {
    introduction: Introduction,
    rpc_client: Addr<RpcClient>,
    peer: Recipient<StartRaft>,
    entropy: Entropy,
    /// This node's cluster, published to subscribers.
    cluster: watch::Sender<Option<ClusterId>>,
    /// Whether a leader has admitted this incarnation.
    registered: bool,
    /// When the last session with a leader closed; `None` while one is open.
    unlinked_since: Option<Instant>,
    /// The leader that opened the last session.
    linked_by: Option<String>,
    busy: bool,
    /// The new cluster that this node is bootstrapping or has accepted. It is kept across attempts, because some seeds
    /// may have accepted it already. An accepted cluster is kept until a leader connects.
    bootstrap: Option<(ClusterId, Configuration)>,
    started: Instant,
    bootstrap_delay: BootstrapDelay,
    /// The leader that tried to reach an earlier incarnation of this node, and the time of its last attempt.
    missed_by: Option<(String, Instant)>,
    /// Attempts to join so far. Each asks another seed.
    attempts: usize,
    /// Why this process must end, if it must.
    ended: watch::Sender<Option<String>>,
    /// The last logged reason why this node is in no cluster.
    last_reason: String,
    /// The archive, if there is one.
    restoring: Option<Restoring>,
    /// The node's own address in its pod network.
    gateway: watch::Receiver<Option<Gateway>>,
}

/// What to do after a round of requests to the seeds.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Next {
    /// Ask for admission at this address.
    Join(String),
    /// `--init`: bootstrap a cluster of this node alone.
    BootstrapAlone,
    /// Bootstrap a cluster of all seeds, or continue the attempt.
    Bootstrap,
    /// Start another attempt to bootstrap: no seed belongs to the last one, and some of its seeds were replaced.
    RestartBootstrap,
    /// Abandon such an attempt, because another node is about to bootstrap a cluster.
    Yield,
    /// Log this error instead of bootstrapping a cluster: two seeds have the same name, or are one process.
    Refuse(String),
    /// Ask again later.
    Wait,
}

/// A round of requests to the seeds has ended.
#[derive(Message)]
#[rtype(result = "()")]
struct Asked {
    /// The seeds that answered, by the address that was asked.
    identities: BTreeMap<String, Identity>,
}

impl Joiner {
    /// A joiner that starts to ask when the actor starts.
    pub fn new(
        mut introduction: Introduction,
        rpc_client: Addr<RpcClient>,
        peer: Recipient<StartRaft>,
        entropy: Entropy,
    ) -> Self {
        introduction.seeds.sort();
        introduction.seeds.dedup();
        Self {
            introduction,
            rpc_client,
            peer,
            entropy,
            cluster: watch::Sender::new(None),
            registered: false,
            unlinked_since: Some(Instant::now()),
            linked_by: None,
            busy: false,
            bootstrap: None,
            started: Instant::now(),
            bootstrap_delay: BootstrapDelay::default(),
            missed_by: None,
            attempts: 0,
            ended: watch::Sender::new(None),
            last_reason: String::new(),
            restoring: None,
            gateway: watch::channel(None).1,
        }
    }

    /// Makes the node request the address range that its pods already use.
    #[must_use]
    pub fn with_pods(self, gateway: watch::Receiver<Option<Gateway>>) -> Self {
        Self { gateway, ..self }
    }

    /// Receives the cluster once there is one.
    pub fn subscribe(&self) -> watch::Receiver<Option<ClusterId>> {
        self.cluster.subscribe()
    }

    /// Returns a channel that receives the reason if this process must exit. Some states can only be left by starting a
    /// new incarnation. Exiting is safe, because any Kagero process may end at any time.
    pub fn ends(&self) -> watch::Receiver<Option<String>> {
        self.ended.subscribe()
    }

    fn may_belong_to(&self, cluster: ClusterId) -> bool {
        let own = self.cluster();
        own.is_none_or(|own| own == cluster || own.precedes(cluster))
    }

    fn cluster(&self) -> Option<ClusterId> {
        *self.cluster.borrow()
    }

    /// The leader that tried to reach an earlier incarnation of this node, as long as its cluster may still be alive.
    fn called_by(&self) -> Option<&str> {
        let lasts = Duration::from_millis(CALL_LASTS_MS);
        let (leader, at) = self.missed_by.as_ref()?;
        (at.elapsed() < lasts).then_some(leader)
    }

    /// Whether a log message differs from the previous one. A node may retry four times per second for days, and must
    /// not log every attempt.
    fn is_new_message(&mut self, reason: &str) -> bool {
        let is_new = self.last_reason != reason;
        reason.clone_into(&mut self.last_reason);
        is_new
    }

    /// Other seeds that are about to bootstrap a cluster.
    fn other_bootstrappers<'a>(
        &self,
        identities: &'a BTreeMap<String, Identity>,
    ) -> impl Iterator<Item = &'a str> {
        let own = self.introduction.id;
        let others = identities.iter();
        let others = others.filter(move |(_, identity)| identity.bootstraps && identity.id != own);
        others.map(|(address, _)| address.as_str())
    }

    /// Logs which seeds this node waits for before a cluster can be bootstrapped.
    fn log_missing_seeds(&mut self, identities: &BTreeMap<String, Identity>) {
        let founders: Vec<_> = self.other_bootstrappers(identities).collect();
        let silent: Vec<_> = silent(&self.introduction.seeds, identities).collect();
        let (founders, silent) = (founders.join(", "), silent.join(", "));
        if founders.len() + silent.len() > 0
            && self.is_new_message(&format!("{founders}; {silent}"))
        {
            tracing::info!(silent, founders, "waiting for other seeds");
        }
    }

    /// Starts a round now and then periodically. While the leader has a session with this node, a round does nothing,
    /// so the period is longer.
    fn repeat_rounds(&mut self, ctx: &mut Context<Self>) {
        self.round(ctx);
        let period = if self.registered && self.unlinked_since.is_none() {
            timers::GRID
        } else {
            Duration::from_millis(ROUND_MS)
        };
        ctx.run_later(timers::delay(period), Self::repeat_rounds);
    }

    /// Asks the seeds, unless a round is under way or a leader knows this node.
    fn round(&mut self, ctx: &mut Context<Self>) {
        let limit = Duration::from_millis(UNLINKED_MS_MAX);
        let forgotten = self
            .unlinked_since
            .is_some_and(|since| since.elapsed() >= limit);
        if self.busy || (self.registered && !forgotten) {
            return;
        }
        self.busy = true;
        let (rpc_client, mut seeds, me) = (
            self.rpc_client.clone(),
            self.introduction.seeds.clone(),
            ctx.address(),
        );
        let called_by = self.called_by().filter(|by| !by.is_empty());
        seeds.extend(called_by.map(str::to_owned));
        seeds.sort();
        seeds.dedup();
        let requests = async move {
            let questions = seeds
                .iter()
                .map(|address| ask_identity(&rpc_client, address));
            let answers = futures::future::join_all(questions).await;
            let identities = seeds
                .iter()
                .cloned()
                .zip(answers)
                .filter_map(|(seed, identity)| Some((seed, identity?)));
            me.do_send(Asked {
                identities: identities.collect(),
            });
        };
        ctx.spawn(requests.into_actor(self));
    }

    /// Decides what to do after the seeds' answers.
    fn next(&self, identities: &BTreeMap<String, Identity>) -> Next {
        let own = self.introduction.id;
        let cluster_of = |identity: &Identity| identity.cluster.map(|cluster| cluster.id);
        if let Some(cluster) = self.cluster() {
            // Ask the leader of this node's cluster, which may be this node itself. Never join another cluster.
            let ours = |identity: &Identity| {
                identity.id != own && cluster_of(identity) == Some(cluster.id)
            };
            return Next::Join(
                self.seed_to_join(identities, ours)
                    .unwrap_or_else(|| self.last_resort()),
            );
        }
        let attempt = self.bootstrap.as_ref().map(|(cluster, _)| cluster.id);
        let alien =
            |identity: &Identity| cluster_of(identity).is_some() && cluster_of(identity) != attempt;
        if let Some(address) = self.seed_to_join(identities, alien) {
            return Next::Join(address);
        }
        // If a leader tries to reach one of these nodes, its cluster is still alive on nodes that are not seeds.
        if self.called_by().is_some() || identities.values().any(|identity| identity.called) {
            return Next::Wait;
        }
        let all_answered = have_answered(&self.introduction.seeds, identities);
        let all_empty = identities
            .values()
            .all(|identity| identity.cluster.is_none());
        // A node may start its claimed epoch long after others saw the claim, if the object store responded slowly.
        let others = self.other_bootstrappers(identities).next().is_some();
        let yield_limit = Duration::from_millis(INIT_YIELDS_MS);
        let yields = !self.introduction.init || self.started.elapsed() < yield_limit;
        if others && yields && self.bootstrap.is_none() {
            return Next::Wait;
        }
        if self.introduction.init {
            let waited = self.started.elapsed() >= Duration::from_millis(INIT_WAIT_MS);
            let decided = all_answered || waited;
            return if decided {
                Next::BootstrapAlone
            } else {
                Next::Wait
            };
        }
        // `identities` is in order of address, so all seeds agree on which one bootstraps. A node that cannot vote
        // cannot begin alone.
        let mut voters = identities
            .values()
            .filter(|identity| identity.contact.may_vote);
        let first = voters.next().or(identities.values().next());
        let bootstraps = first.is_some_and(|identity| identity.id == own);
        let replaced = |(_, attempt): &(ClusterId, Configuration)| {
            let mut living = identities.values().map(|identity| identity.id);
            !living.all(|id| attempt.contacts.contains_key(&id))
        };
        match (&self.bootstrap, seed_conflict(identities)) {
            (Some(attempt), _) if !(all_answered && all_empty && replaced(attempt)) => {
                Next::Bootstrap
            }
            (Some(_), _) if others => Next::Yield,
            (_, Some(refused)) => Next::Refuse(refused),
            (Some(_), None) => Next::RestartBootstrap,
            (None, None) if bootstraps && all_answered && all_empty => Next::Bootstrap,
            (None, None) => Next::Wait,
        }
    }

    /// The seed to ask for admission: one of the latest epoch, preferably one that knows a leader. Each attempt asks
    /// the next one.
    fn seed_to_join(
        &self,
        identities: &BTreeMap<String, Identity>,
        wanted: impl Fn(&Identity) -> bool,
    ) -> Option<String> {
        let mut wanted: Vec<_> = identities
            .iter()
            .filter(|(_, identity)| wanted(identity))
            .collect();
        let epoch = |identity: &Identity| identity.cluster.map(|cluster| cluster.epoch);
        let latest = wanted.iter().map(|(_, identity)| epoch(identity)).max();
        wanted.retain(|(_, identity)| Some(epoch(identity)) == latest);
        let knowing = wanted
            .iter()
            .filter(|(_, identity)| identity.leader.is_some());
        let knowing: Vec<_> = knowing.copied().collect();
        let asked = if knowing.is_empty() { wanted } else { knowing };
        let turn = self.attempts.checked_rem(asked.len())?;
        Some(asked[turn].0.clone())
    }

    /// The address to ask if no node of this node's cluster responds. A node that cannot vote never leads, so it asks
    /// its seeds. If it is a revoked worker, they respond only with the reason for the rejection.
    fn last_resort(&self) -> String {
        let own = &self.introduction.contact;
        let others = self.introduction.seeds.iter();
        let others: Vec<_> = others.filter(|seed| **seed != own.address).collect();
        match self.attempts.checked_rem(others.len()) {
            Some(turn) if !own.may_vote => others[turn].clone(),
            _ => own.address.clone(),
        }
    }

    /// Gives up an attempt to bootstrap that no seed has accepted, because there is another cluster.
    fn yield_attempt(&mut self, identities: &BTreeMap<String, Identity>) {
        let accepted = |(cluster, _): &(ClusterId, Configuration)| {
            let mut seeds = identities.values();
            seeds.any(|identity| identity.cluster.is_some_and(|own| own.id == cluster.id))
        };
        if self.cluster().is_none() {
            self.bootstrap = self.bootstrap.take().filter(accepted);
        }
    }

    fn take_part(&mut self, cluster: ClusterId, bootstrap: Option<Configuration>) {
        assert!(
            self.may_belong_to(cluster),
            "an incarnation belongs to one cluster for ever"
        );
        self.cluster.send_replace(Some(cluster));
        self.drop_loaded_state();
        self.start_raft(StartRaft { cluster, bootstrap });
    }

    fn start_raft(&self, part: StartRaft) {
        let (taken, ended) = (self.peer.send(part), self.ended.clone());
        tokio::task::spawn_local(async move {
            // No answer means that the node is stopping.
            if taken.await == Ok(false) {
                let reason = "it promised a later epoch than its cluster's";
                end(&ended, format!("{reason}: it must be started again"));
            }
        });
    }
}

/// Makes this process exit. Its supervisor then starts a new one.
fn end(ended: &watch::Sender<Option<String>>, reason: String) {
    let is_new = |ended: &mut Option<String>| {
        let first = ended.is_none();
        ended.get_or_insert_with(|| reason.clone());
        first
    };
    if ended.send_if_modified(is_new) {
        tracing::error!(reason, "this process must end");
    }
}

impl Actor for Joiner {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.repeat_rounds(ctx);
    }
}

impl Handler<Asked> for Joiner {
    type Result = ();

    fn handle(&mut self, Asked { identities }: Asked, ctx: &mut Self::Context) {
        if self.cluster().is_some() {
            self.spread(&identities, ctx);
        }
        let next = self.next(&identities);
        let begins = next == Next::Bootstrap && self.bootstrap.is_none();
        if self.bootstrap_delay.lasts(begins) {
            self.busy = false;
            return;
        }
        match next {
            Next::Join(address) => {
                self.yield_attempt(&identities);
                let to = identities
                    .get(&address)
                    .and_then(|identity| identity.cluster);
                self.join(address, to, ctx);
            }
            Next::RestartBootstrap => {
                self.bootstrap = None;
                self.begin(Some(&identities), ctx);
            }
            Next::Yield => {
                self.bootstrap = None;
                self.busy = false;
            }
            Next::Bootstrap => self.begin(Some(&identities), ctx),
            Next::BootstrapAlone => self.begin(None, ctx),
            Next::Refuse(refused) => {
                self.busy = false;
                if self.is_new_message(&refused) {
                    tracing::error!(reason = refused, "no cluster is formed");
                }
            }
            Next::Wait => {
                self.busy = false;
                self.log_missing_seeds(&identities);
            }
        }
    }
}

impl Handler<Form> for Joiner {
    type Result = Result<(), FormRefused>;

    fn handle(
        &mut self,
        Form {
            cluster,
            configuration,
        }: Form,
        _: &mut Self::Context,
    ) -> Self::Result {
        match self.cluster() {
            Some(own) if own == cluster => Ok(()),
            Some(own) => {
                let elsewhere = format!("this node belongs to cluster {:016x}", own.id);
                Err(FormRefused::Elsewhere(elsewhere))
            }
            None if !configuration.contacts.contains_key(&self.introduction.id) => {
                let other = "the configuration names another incarnation of this node";
                Err(FormRefused::Otherwise(other))
            }
            None if self
                .bootstrap
                .as_ref()
                .is_some_and(|(own, _)| *own != cluster) =>
            {
                tracing::warn!(
                    "two seeds try to bootstrap a cluster each: give all nodes the same seeds"
                );
                let other = "this node is bootstrapping another cluster";
                Err(FormRefused::Otherwise(other))
            }
            None if self.called_by().is_some() => {
                let called = "a leader called for an earlier process of this node".to_owned();
                Err(FormRefused::Elsewhere(called))
            }
            None => {
                self.bootstrap = Some((cluster, configuration.clone()));
                self.take_part(cluster, Some(configuration));
                Ok(())
            }
        }
    }
}

impl Handler<Adopt> for Joiner {
    type Result = ();

    fn handle(&mut self, Adopt(cluster): Adopt, _: &mut Self::Context) {
        match self.cluster() {
            Some(own) if own.precedes(cluster) => {
                self.bootstrap = None;
                self.take_part(cluster, None);
            }
            // A recovery may have failed after this node had promised to leave this epoch, so it must take part again.
            Some(own) if own == cluster => self.start_raft(StartRaft {
                cluster,
                bootstrap: None,
            }),
            _ => {}
        }
    }
}

impl Handler<SessionChanged> for Joiner {
    type Result = ();

    fn handle(&mut self, SessionChanged(leader): SessionChanged, _: &mut Self::Context) {
        self.bootstrap = self.bootstrap.take().filter(|_| leader.is_none());
        self.unlinked_since = leader.is_none().then(Instant::now);
        self.linked_by = leader.or(self.linked_by.take());
    }
}

impl Handler<FoundByLeader> for Joiner {
    type Result = ();

    fn handle(&mut self, FoundByLeader { leader }: FoundByLeader, _: &mut Self::Context) {
        if self.cluster().is_none() {
            tracing::info!(
                leader,
                "a leader called for an earlier process of this node"
            );
            self.missed_by = Some((leader, Instant::now()));
        }
    }
}

impl Handler<GetPart> for Joiner {
    type Result = MessageResult<GetPart>;

    fn handle(&mut self, _: GetPart, _: &mut Self::Context) -> Self::Result {
        let cluster = self.cluster();
        let claims = self.restoring.as_ref().is_some_and(Restoring::claims);
        MessageResult(Part {
            cluster,
            called: cluster.is_none() && self.called_by().is_some(),
            bootstraps: cluster.is_none() && (claims || self.bootstrap.is_some()),
        })
    }
}
