//! [`State`]: a state of the model, i.e. the peers, the messages in flight, the remaining events, and the history for
//! the properties.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::hash::{Hash, Hasher};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kagero::raft::{
    BOOTSTRAP_INDEX, Change, ClusterId, Config, Configuration, Envelope, Index, Input, Message,
    PeerId, Raft, Role, Start,
};
use rand::SeedableRng;
use rand::rngs::StdRng;
use stateright::{Model, Property};

use super::EXPIRY;
use super::bounds::{Bounds, ModelSpec};
use super::history::{History, hash_of};

const CLUSTER: ClusterId = ClusterId { id: 7, epoch: 0 };

/// A peer, with a hash of everything that decides its next steps.
#[derive(Clone, Debug)]
pub struct Node {
    /// Its consensus core.
    pub raft: Raft,
    clock: Duration,
    applied: Index,
    print: u64,
}

impl PartialEq for Node {
    fn eq(&self, other: &Self) -> bool {
        (self.print, self.applied) == (other.print, other.applied)
    }
}

impl Hash for Node {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.print, self.applied).hash(state);
    }
}

/// A message in flight.
#[derive(Clone, PartialEq, Eq)]
pub struct InFlight {
    print: u64,
    envelope: Arc<Envelope>,
}

impl InFlight {
    fn new(envelope: Envelope) -> Self {
        Self {
            print: hash_of(&envelope),
            envelope: Arc::new(envelope),
        }
    }

    /// Whether the receiver answers this message even if its term is outdated. Other outdated messages are dropped.
    fn is_answered(&self) -> bool {
        matches!(
            self.envelope.message,
            Message::PreVote { .. }
                | Message::PreVoteReply { .. }
                | Message::Vote { .. }
                | Message::Append { .. }
                | Message::Chunk { .. }
        )
    }
}

impl Hash for InFlight {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.print.hash(state);
    }
}

impl fmt::Debug for InFlight {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Envelope {
            from,
            to,
            term,
            message,
            ..
        } = &*self.envelope;
        write!(f, "{} to {} in term {term}: {message:?}", from.0, to.0)
    }
}

/// A possible next event.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// A message arrives.
    Arrive(InFlight),
    /// A message arrives, and will arrive once more.
    Double(InFlight),
    /// A message is lost.
    Lose(InFlight),
    /// A peer's election timeout expires.
    Expire(PeerId),
    /// A leader's heartbeat timer expires.
    Beat(PeerId),
    /// A client proposes a command to a leader.
    Propose(PeerId),
    /// A client reads from a peer.
    Read(PeerId),
    /// The first peer, a leader, must transfer its leadership to the second.
    Transfer(PeerId, PeerId),
    /// A peer vanishes.
    Crash(PeerId),
    /// A leader must change the membership.
    Change(PeerId, Change),
}

/// One state of the model.
#[derive(Clone, Debug, PartialEq, Hash)]
pub struct State {
    /// The living peers.
    pub peers: BTreeMap<PeerId, Arc<Node>>,
    /// Messages in flight by sender and receiver, in order, as on a connection. A loss means the loss of a connection.
    pub in_flight: BTreeMap<(PeerId, PeerId), VecDeque<InFlight>>,
    /// The events that may still happen.
    pub left: Bounds,
    /// The history that the properties need.
    pub history: Arc<History>,
}

/// A model, as the checker runs it.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// The events that may happen.
    pub bounds: Bounds,
    /// Whether it starts with a leader.
    pub led: bool,
    /// Number of entries committed at the start.
    pub committed_at_start: usize,
    voters: u64,
    start: State,
}

impl Cluster {
    /// Creates a model with its first state.
    pub fn new(model: &ModelSpec) -> Self {
        let mut cluster = Self {
            bounds: model.bounds,
            led: model.led,
            committed_at_start: 0,
            voters: model.voters,
            start: initial_state(model.voters),
        };
        if model.led {
            let mut state = cluster.start.clone();
            let first = PeerId(1);
            state.expire(first, EXPIRY);
            state.deliver_all();
            state.expire(first, heartbeat());
            state.deliver_all();
            assert_eq!(
                state.peers[&first].raft.role(),
                Role::Leader,
                "it stood alone"
            );
            cluster.committed_at_start = state.history.committed.len();
            cluster.start = state;
        }
        cluster.start.left = model.bounds;
        cluster
    }

    /// The peer that may join.
    pub fn joiner(&self) -> PeerId {
        PeerId(self.voters + 1)
    }
}

fn heartbeat() -> Duration {
    Config::default().heartbeat
}

fn initial_state(count: u64) -> State {
    let ids: Vec<PeerId> = (1..=count).map(PeerId).collect();
    let configuration = Configuration {
        voters: ids.iter().copied().collect(),
        contacts: ids.iter().map(|id| (*id, Bytes::new())).collect(),
        ..Configuration::default()
    };
    let mut state = State {
        peers: BTreeMap::new(),
        in_flight: BTreeMap::new(),
        left: Bounds::default(),
        history: Arc::default(),
    };
    for id in ids {
        state.begin(id, Start::Bootstrap(configuration.clone()), BOOTSTRAP_INDEX);
    }
    state
}

impl State {
    fn begin(&mut self, id: PeerId, start: Start, applied: Index) {
        let entropy = StdRng::seed_from_u64(id.0);
        let raft = Raft::new(
            Config::default(),
            id,
            CLUSTER,
            start,
            Duration::ZERO,
            entropy,
        );
        let print = hash_of(&raft.essence());
        let node = Node {
            print,
            raft,
            clock: Duration::ZERO,
            applied,
        };
        self.peers.insert(id, Arc::new(node));
    }

    fn expire(&mut self, id: PeerId, by: Duration) {
        if let Some(node) = self.peers.get_mut(&id) {
            Arc::make_mut(node).clock += by;
        }
        self.step(id, Input::Tick);
    }

    fn deliver_all(&mut self) {
        while let Some(way) = self.in_flight.keys().next() {
            let (from, to) = *way;
            if let Some(sent) = self.take(from, to) {
                self.arrive(&sent);
            }
        }
    }

    fn take(&mut self, from: PeerId, to: PeerId) -> Option<InFlight> {
        let way = self.in_flight.get_mut(&(from, to))?;
        let sent = way.pop_front();
        if way.is_empty() {
            self.in_flight.remove(&(from, to));
        }
        sent
    }

    fn arrive(&mut self, sent: &InFlight) {
        let envelope = Envelope::clone(&sent.envelope);
        self.step(envelope.to, Input::Message(envelope));
    }

    /// Gives a peer an input, and does at once what a real node would do at once.
    fn step(&mut self, id: PeerId, input: Input) {
        let Some(node) = self.peers.get_mut(&id) else {
            return;
        };
        let node = Arc::make_mut(node);
        let history = Arc::make_mut(&mut self.history);
        let mut inputs = vec![input];
        while let Some(input) = inputs.pop() {
            let step = AssertUnwindSafe(|| node.raft.step(input, node.clock));
            let ready = match catch_unwind(step) {
                Ok(ready) => ready,
                // Drop the peer that panicked: a broken state has no next states.
                Err(panic) => return history.panicked(id, panic.as_ref()),
            };
            node.applied = history.observe(&node.raft, &ready, node.applied);
            if ready.snapshot_wanted {
                inputs.push(Input::Snapshot {
                    index: node.applied,
                    data: Bytes::new(),
                });
            }
            for envelope in ready.messages {
                let way = self.in_flight.entry((envelope.from, envelope.to));
                way.or_default().push_back(InFlight::new(envelope));
            }
        }
        node.print = hash_of(&node.raft.essence());
        let changed = Arc::clone(&self.peers[&id]);
        for (other, node) in &self.peers {
            if *other != id {
                history.compare(&changed.raft, &node.raft);
            }
        }
        self.drop_ineffective_messages();
    }

    /// Removes messages that change nothing: those to dead peers, and those of an earlier term that would only be
    /// dropped.
    fn drop_ineffective_messages(&mut self) {
        let peers = &self.peers;
        self.in_flight.retain(|(_, to), way| {
            let Some(node) = peers.get(to) else {
                return false;
            };
            let term = node.raft.term();
            way.retain(|sent| sent.envelope.term >= term || sent.is_answered());
            !way.is_empty()
        });
    }

    /// Adds the events that clients, clocks and machines may cause at a peer.
    fn peer_actions(&self, id: PeerId, node: &Node, actions: &mut Vec<Action>) {
        let left = &self.left;
        let leads = node.raft.role() == Role::Leader;
        let mut may = |left: u8, action: Action| {
            if left > 0 {
                actions.push(action);
            }
        };
        may(left.expiries, Action::Expire(id));
        may(left.reads, Action::Read(id));
        may(left.crashes, Action::Crash(id));
        if leads {
            may(left.beats, Action::Beat(id));
            may(left.proposals, Action::Propose(id));
            for to in &node.raft.log().configuration().voters {
                if *to != id {
                    may(left.transfers, Action::Transfer(id, *to));
                }
            }
        }
    }

    fn changes(&self, id: PeerId, joiner: PeerId, node: &Node, actions: &mut Vec<Action>) {
        if self.left.changes == 0 || node.raft.role() != Role::Leader {
            return;
        }
        let configuration = node.raft.log().configuration();
        if !configuration.is_member(joiner) {
            let change = Change::AddLearner(joiner, Bytes::new());
            return actions.push(Action::Change(id, change));
        }
        for leaves in configuration
            .voters
            .iter()
            .filter(|voter| **voter != joiner)
        {
            let mut voters = configuration.voters.clone();
            voters.remove(leaves);
            voters.insert(joiner);
            actions.push(Action::Change(id, Change::SetVoters(voters)));
        }
    }

    fn act(&mut self, action: Action) {
        let left = &mut self.left;
        match action {
            Action::Arrive(sent) => {
                self.take(sent.envelope.from, sent.envelope.to);
                self.arrive(&sent);
            }
            Action::Lose(sent) => {
                left.losses -= 1;
                self.take(sent.envelope.from, sent.envelope.to);
            }
            Action::Double(sent) => {
                left.doubles -= 1;
                self.arrive(&sent);
            }
            Action::Expire(id) => {
                left.expiries -= 1;
                self.expire(id, EXPIRY);
            }
            Action::Beat(id) => {
                left.beats -= 1;
                self.expire(id, heartbeat());
            }
            Action::Propose(id) => {
                left.proposals -= 1;
                let command = Bytes::copy_from_slice(&[left.proposals]);
                self.step(id, Input::Propose(0, vec![command]));
            }
            Action::Read(id) => {
                left.reads -= 1;
                let tag = left.reads.into();
                let history = Arc::make_mut(&mut self.history);
                history.reads.insert(tag, history.committed_up_to());
                self.step(id, Input::Read(tag));
            }
            Action::Transfer(id, to) => {
                left.transfers -= 1;
                self.step(id, Input::Transfer(to));
            }
            Action::Crash(id) => {
                left.crashes -= 1;
                self.peers.remove(&id);
                self.drop_ineffective_messages();
            }
            Action::Change(id, change) => {
                left.changes -= 1;
                if let Change::AddLearner(joiner, _) = &change {
                    self.begin(*joiner, Start::Join, 0);
                }
                self.step(id, Input::Reconfigure(0, change));
            }
        }
    }
}

impl Model for Cluster {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![self.start.clone()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        // States after a violation are not interesting.
        if state.history.broken.is_some() {
            return;
        }
        for sent in state.in_flight.values().filter_map(VecDeque::front) {
            actions.push(Action::Arrive(sent.clone()));
            if state.left.losses > 0 {
                actions.push(Action::Lose(sent.clone()));
            }
            if state.left.doubles > 0 {
                actions.push(Action::Double(sent.clone()));
            }
        }
        for (id, node) in &state.peers {
            state.peer_actions(*id, node, actions);
            state.changes(*id, self.joiner(), node, actions);
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut next = state.clone();
        next.act(action);
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        self.all_properties()
    }
}
