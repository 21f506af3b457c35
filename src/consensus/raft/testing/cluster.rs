//! A cluster in memory: peers, their state machines, and the messages between them.
//!
//! The test scripts decide which messages are delivered. Random faults are tested in the simulation (`sim/src/core`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use rand::SeedableRng;
use rand::rngs::StdRng;

use crate::{
    ClusterId, Config, Configuration, Entry, Envelope, Index, Input, Payload, PeerId, Raft, Ready,
    Rejected, Start, Tag, Term,
};

/// The cluster under test.
pub const CLUSTER: ClusterId = ClusterId { id: 7, epoch: 0 };

/// A state machine that stores every command.
#[derive(Debug, Default)]
pub struct StateMachine {
    pub applied: Index,
    pub commands: Vec<Bytes>,
}

impl StateMachine {
    fn apply(&mut self, entry: &Entry) {
        self.applied = entry.index;
        if let Payload::Command(command) = &entry.payload {
            self.commands.push(command.clone());
        }
    }

    fn encode(&self) -> Bytes {
        Bytes::from(self.commands.join(&b'\n'))
    }

    fn decode(index: Index, data: &Bytes) -> Self {
        let lines = data.split(|byte| *byte == b'\n');
        let lines = lines.filter(|line| !line.is_empty());
        Self {
            applied: index,
            commands: lines.map(|line| data.slice_ref(line)).collect(),
        }
    }
}

/// A peer and its state machine.
#[derive(Debug)]
pub struct Node {
    pub raft: Raft,
    pub state_machine: StateMachine,
}

/// An output of a peer, other than a message.
#[derive(Debug)]
pub enum Event {
    /// The role, the term or the known leader changed. Holds the text that scripts show.
    Role(String),
    Restored(Index),
    Applied(Vec<Entry>),
    Proposed(Tag, Result<(Index, Term), Rejected>),
    Read(Tag, Result<Index, Rejected>),
    SnapshotWanted,
}

/// All peers, the messages in flight, and the time.
#[derive(Debug)]
pub struct Cluster {
    pub now: Duration,
    pub config: Config,
    pub nodes: BTreeMap<PeerId, Node>,
    /// Messages sent and not yet delivered, oldest first.
    pub in_flight: VecDeque<Envelope>,
    /// The cut connections, as `(sender, receiver)`. Messages on them are lost.
    pub cut_connections: BTreeSet<(PeerId, PeerId)>,
    /// The events that the test has not taken yet.
    pub events: Vec<(PeerId, Event)>,
    seed: u64,
}

impl Cluster {
    pub fn new(config: Config, seed: u64) -> Self {
        Self {
            now: Duration::ZERO,
            config,
            nodes: BTreeMap::new(),
            in_flight: VecDeque::new(),
            cut_connections: BTreeSet::new(),
            events: Vec::new(),
            seed,
        }
    }

    /// Starts a new cluster whose initial voters are `founders`.
    pub fn bootstrap(&mut self, founders: &[PeerId]) {
        let configuration = Configuration {
            voters: founders.iter().copied().collect(),
            contacts: founders
                .iter()
                .map(|peer| (*peer, contact(*peer)))
                .collect(),
            ..Configuration::default()
        };
        for founder in founders {
            self.start(*founder, Start::Bootstrap(configuration.clone()));
        }
    }

    /// Starts a new peer. Its id must not have been used before.
    pub fn start(&mut self, peer: PeerId, start: Start) {
        let entropy = StdRng::seed_from_u64(self.seed.wrapping_add(peer.0));
        let raft = Raft::new(self.config.clone(), peer, CLUSTER, start, self.now, entropy);
        let state_machine = StateMachine {
            applied: raft.log.commit(),
            commands: Vec::new(),
        };
        let previous = self.nodes.insert(
            peer,
            Node {
                raft,
                state_machine,
            },
        );
        assert!(previous.is_none(), "a peer id should never be reused");
    }

    /// Stops a peer permanently.
    pub fn crash(&mut self, peer: PeerId) {
        self.nodes.remove(&peer);
    }

    /// Passes one input to a peer, and handles the peer's output.
    pub fn step(&mut self, peer: PeerId, input: Input) {
        let Some(node) = self.nodes.get_mut(&peer) else {
            return;
        };
        let ready = node.raft.step(input, self.now);
        let snapshot = self.handle_ready(peer, ready);
        if let Some((index, data)) = snapshot {
            self.step(peer, Input::Snapshot { index, data });
        }
    }

    /// Delivers one message, unless the connection is cut or the receiver has stopped.
    pub fn deliver(&mut self, envelope: Envelope) {
        if !self.cut_connections.contains(&(envelope.from, envelope.to)) {
            self.step(envelope.to, Input::Message(envelope));
        }
    }

    /// Ticks every peer whose deadline has passed.
    pub fn tick(&mut self) {
        let is_due = |node: &Node| node.raft.deadline() <= self.now;
        let due_nodes = self.nodes.iter().filter(|(_, node)| is_due(node));
        for peer in due_nodes.map(|(peer, _)| *peer).collect::<Vec<_>>() {
            self.step(peer, Input::Tick);
        }
    }

    /// The leader of the highest term, if any.
    pub fn leader(&self) -> Option<PeerId> {
        let leaders = self
            .nodes
            .iter()
            .filter(|(peer, node)| node.raft.leader == Some(**peer));
        leaders
            .max_by_key(|(_, node)| node.raft.term())
            .map(|(peer, _)| *peer)
    }

    /// Applies a step's output, records its events and queues its messages. If the peer asked for a snapshot, returns
    /// the snapshot's index and data.
    fn handle_ready(&mut self, peer: PeerId, ready: Ready) -> Option<(Index, Bytes)> {
        let node = self.nodes.get_mut(&peer)?;
        let mut events = Vec::new();
        if ready.role_changed {
            let (role, term) = (node.raft.role(), node.raft.term());
            events.push(Event::Role(match node.raft.leader {
                Some(leader) if leader != peer => format!("{role:?} t{term} of n{}", leader.0),
                _ => format!("{role:?} t{term}"),
            }));
        }
        if let Some(snapshot) = &ready.restore {
            node.state_machine = StateMachine::decode(snapshot.index, &snapshot.data);
            events.push(Event::Restored(snapshot.index));
        }
        for entry in &ready.committed {
            assert_eq!(
                entry.index,
                node.state_machine.applied + 1,
                "entries should be applied in order"
            );
            node.state_machine.apply(entry);
        }
        if !ready.committed.is_empty() {
            events.push(Event::Applied(ready.committed));
        }
        let proposal_answers = ready.proposed.into_iter();
        events.extend(proposal_answers.map(|(tag, answer)| Event::Proposed(tag, answer)));
        let read_answers = ready.reads.into_iter();
        events.extend(read_answers.map(|(tag, answer)| Event::Read(tag, answer)));
        let snapshot = ready
            .snapshot_wanted
            .then(|| (node.state_machine.applied, node.state_machine.encode()));
        if snapshot.is_some() {
            events.push(Event::SnapshotWanted);
        }
        self.events
            .extend(events.into_iter().map(|event| (peer, event)));
        self.in_flight.extend(ready.messages);
        snapshot
    }
}

/// A placeholder for a peer's address. The Raft core stores it but does not read it.
pub fn contact(peer: PeerId) -> Bytes {
    Bytes::from(format!("c{}", peer.0))
}
