//! [`Member`] is the state that a Raft peer has only while it is in a cluster: the Raft core, the store, and the pending
//! requests.
//!
//! An *epoch* is a generation of the cluster. A new epoch begins with a recovery from a lost majority, or with a
//! restore from a backup. `peer.rs` has the actor that owns the `Member` and handles the messages.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use actix::SpawnHandle;
use bytes::Bytes;
use kagero_protocol::commit::ProposeError;
use kagero_raft::{
    BOOTSTRAP_INDEX, BOOTSTRAP_TERM, ClusterId, Config, Configuration, Entry, Index, Payload,
    PeerId, Raft, Rejected, Snapshot, Start, Tag, Term,
};
use kagero_store::{Command, Event, HistoryBounds, Operation, Outcome, ProposalId, Store, View};
use rand::rngs::StdRng;
use tokio::sync::oneshot;

use super::cluster_view::SoftState;
use super::pending::PendingProposals;
use super::start_epoch::StartEpoch;
use crate::epoch::initial_state::{EpochTransition, initial_state_writes};

/// The state of a peer that is in a cluster.
pub(super) struct Member {
    pub(super) cluster: ClusterId,
    pub(super) raft: Raft,
    pub(super) store: Store,
    /// The encoded name and addresses of each member.
    pub(super) contacts: Arc<BTreeMap<PeerId, Bytes>>,
    pub(super) configuration: Arc<Configuration>,
    /// Proposals that are in the log, and whose callers wait until the entries are applied.
    pub(super) pending: PendingProposals,
    /// Requests that the Raft core has not answered yet. The tag is a request id, which the core repeats in its answer.
    pub(super) pending_requests: BTreeMap<Tag, PendingRequest>,
    pub(super) last_tag: Tag,
    /// The sequence number of the last id from [`Self::next_proposal_id`].
    pub(super) last_proposal_sequence: u64,
    /// The term in which this peer leads. `None` unless the peer is the leader and has applied an entry of that term.
    pub(super) leading_term: Option<Term>,
    /// The role, term, leader and configuration that were last published to other actors.
    pub(super) last_published: Option<SoftState>,
    /// Reads that wait for an index to be applied.
    pub(super) reads: VecDeque<(Index, oneshot::Sender<Result<View, ProposeError>>)>,
    /// The index of the last entry that was applied to the store.
    pub(super) applied: Index,
    /// The term of the entry at `applied`.
    pub(super) applied_term: Term,
    /// True if this peer has begun an epoch and has not yet published the new state. All watches must then restart.
    pub(super) is_new_epoch: bool,
    /// The task that is encoding a snapshot for another member, if there is one.
    pub(super) encoding_task: Option<SpawnHandle>,
    /// How much history the store keeps for watches that begin in the past.
    history: HistoryBounds,
}

/// What is needed to begin a new epoch after a recovery, apart from the log that the epoch continues.
pub(super) struct RecoveredEpoch {
    pub(super) cluster: ClusterId,
    /// All terms of the new epoch are higher than this term.
    pub(super) term: Term,
    pub(super) configuration: Configuration,
    /// The writes that store a description of the recovery.
    pub(super) record_writes: Vec<Operation>,
    /// Computes further writes from the state at the end of the log.
    pub(super) compute_extra_writes: fn(&EpochTransition<'_>) -> Vec<Operation>,
}

/// A request that the core has not answered yet.
pub(super) enum PendingRequest {
    Propose(Vec<oneshot::Sender<Result<Outcome, ProposeError>>>),
    Read(oneshot::Sender<Result<View, ProposeError>>),
    Reconfigure(oneshot::Sender<Result<(), Rejected>>),
}

impl Member {
    /// Creates the state of a peer that bootstraps a cluster, or that joins a cluster if `bootstrap` is `None`.
    pub(super) fn new(
        id: PeerId,
        config: Config,
        cluster: ClusterId,
        bootstrap: Option<Configuration>,
        now: Duration,
        entropy: StdRng,
    ) -> Self {
        // A peer that bootstraps starts with an empty state, which counts as applied up to `BOOTSTRAP_INDEX`. A peer that
        // joins has applied nothing, and receives a snapshot before any entry.
        let bootstrap_position = (BOOTSTRAP_INDEX, BOOTSTRAP_TERM);
        let (applied, applied_term) = if bootstrap.is_some() {
            bootstrap_position
        } else {
            (0, 0)
        };
        let start = bootstrap.map_or(Start::Join, Start::Bootstrap);
        let raft = Raft::new(config, id, cluster, start, now, entropy);
        let configuration = raft.status(now).configuration;
        Self {
            applied,
            applied_term,
            ..Self::empty(cluster, raft, configuration)
        }
    }

    /// A member with an empty store, which has applied nothing.
    fn empty(cluster: ClusterId, raft: Raft, configuration: Configuration) -> Self {
        Self {
            cluster,
            contacts: Arc::new(configuration.contacts.clone()),
            configuration: Arc::new(configuration),
            raft,
            store: Store::new(),
            pending: PendingProposals::default(),
            pending_requests: BTreeMap::new(),
            last_tag: 0,
            last_proposal_sequence: 0,
            leading_term: None,
            last_published: None,
            reads: VecDeque::new(),
            applied: 0,
            applied_term: 0,
            is_new_epoch: false,
            encoding_task: None,
            history: HistoryBounds::default(),
        }
    }

    /// Sets how much history the store keeps for watches that begin in the past.
    #[must_use]
    pub(super) fn with_history(mut self, history: HistoryBounds) -> Self {
        self.store = self.store.with_history(history);
        self.history = history;
        self
    }

    /// Begins an epoch with this member's log, which the recovery has chosen. The whole log, including uncommitted
    /// entries, becomes the initial state. Those entries now take effect, so callers that still wait for them receive
    /// their outcomes.
    pub(super) fn begin_epoch(
        mut self,
        id: PeerId,
        config: Config,
        epoch_start: RecoveredEpoch,
        now: Duration,
        entropy: StdRng,
    ) -> Self {
        let committed_revision = self.store.revision();
        let uncommitted_entries = self.raft.uncommitted();
        // These changes are not sent to watchers, because all watches restart in a new epoch.
        let uncommitted_changes = self.apply(uncommitted_entries);
        let RecoveredEpoch {
            cluster,
            term,
            configuration,
            record_writes: mut operations,
            compute_extra_writes,
        } = epoch_start;
        operations.extend(compute_extra_writes(&EpochTransition {
            epoch: cluster.epoch,
            committed: committed_revision,
            tail: &uncommitted_changes,
            state: &self.store.view(),
        }));
        self.store.begin_epoch(cluster.epoch, &operations);
        let contacts = Arc::new(configuration.contacts.clone());
        let shared_configuration = Arc::new(configuration.clone());
        let (_, index) = self.raft.log_end();
        let start = Start::Recovered {
            index,
            term,
            configuration,
        };
        Self {
            cluster,
            raft: Raft::new(config, id, cluster, start, now, entropy),
            contacts,
            configuration: shared_configuration,
            applied: index,
            applied_term: term,
            pending: PendingProposals::default(),
            pending_requests: BTreeMap::new(),
            reads: VecDeque::new(),
            leading_term: None,
            last_published: None,
            is_new_epoch: true,
            encoding_task: None,
            // Keep the proposal counter, because the store still remembers the proposal ids of the previous epoch.
            ..self
        }
    }

    /// Begins an epoch with a state from a backup. Like [`Self::begin_epoch`], but there is no earlier log to apply.
    pub(super) fn from_backup(
        id: PeerId,
        config: Config,
        start_epoch: StartEpoch,
        now: Duration,
        entropy: StdRng,
    ) -> Self {
        let StartEpoch {
            cluster,
            configuration,
            mut store,
            index,
            term,
            record: mut operations,
        } = start_epoch;
        operations.extend(initial_state_writes(&EpochTransition {
            epoch: cluster.epoch,
            committed: store.revision(),
            tail: &[],
            state: &store.view(),
        }));
        store.begin_epoch(cluster.epoch, &operations);
        let start = Start::Recovered {
            index,
            term,
            configuration: configuration.clone(),
        };
        let raft = Raft::new(config, id, cluster, start, now, entropy);
        Self {
            store,
            applied: index,
            applied_term: term,
            is_new_epoch: true,
            ..Self::empty(cluster, raft, configuration)
        }
    }

    /// Whether this member has a state. A member that joins a cluster has no state until it receives its first snapshot.
    pub(super) fn has_state(&self) -> bool {
        self.applied > 0
    }

    /// Creates an id for a proposal that has no id yet.
    pub(super) fn next_proposal_id(&mut self, peer: PeerId) -> ProposalId {
        self.last_proposal_sequence += 1;
        ProposalId {
            origin: peer.0,
            sequence: self.last_proposal_sequence,
        }
    }

    /// Stores a pending request, and returns a new tag. The Raft core uses the tag when it answers the request.
    pub(super) fn register_request(&mut self, pending: PendingRequest) -> Tag {
        self.last_tag += 1;
        self.pending_requests.insert(self.last_tag, pending);
        self.last_tag
    }

    /// Replaces the state with a snapshot. If the snapshot cannot be decoded, the process stops, because the replicas
    /// would otherwise diverge. Decoding blocks the thread, because the next entries must be applied to the decoded
    /// state. This is acceptable, because only learners and voters that lag far behind receive snapshots. At worst, the
    /// leader needs the blocked voter for its quorum, and there is one extra election.
    pub(super) fn restore(&mut self, snapshot: &Snapshot) {
        self.store = match Store::restore(&snapshot.data) {
            Ok(store) => store.with_history(self.history),
            Err(error) => panic!(
                "the leader's snapshot at index {} cannot be restored: {error}",
                snapshot.index
            ),
        };
        self.applied = snapshot.index;
        self.applied_term = snapshot.term;
        self.pending.on_snapshot_installed(snapshot.index);
    }

    /// Applies committed entries, and answers the callers that proposed them.
    pub(super) fn apply(&mut self, entries: Vec<Entry>) -> Vec<Event> {
        let mut events = Vec::new();
        for entry in entries {
            assert_eq!(
                entry.index,
                self.applied + 1,
                "entries should be applied in order, and each entry only once"
            );
            self.applied = entry.index;
            self.applied_term = entry.term;
            let outcome = match &entry.payload {
                Payload::Empty | Payload::Configuration(_) => None,
                Payload::Command(bytes) => Some(self.execute(entry.index, bytes, &mut events)),
            };
            self.pending.on_applied(entry.index, entry.term, outcome);
        }
        events
    }

    /// Executes one command. If the command cannot be decoded, the process stops, so that the replica does not diverge.
    fn execute(&mut self, index: Index, bytes: &[u8], events: &mut Vec<Event>) -> Outcome {
        let command = match Command::decode(bytes) {
            Ok(command) => command,
            Err(error) => {
                panic!("the command at index {index} cannot be read by this version: {error}")
            }
        };
        let applied = self.store.apply(&command);
        events.extend(applied.events);
        applied.outcome
    }

    /// Handles the core's answer to a proposal or a reconfiguration. If proposals were accepted, their callers now wait
    /// until the entries are applied. If the proposals were rejected, their callers get the error.
    pub(super) fn on_proposed(&mut self, tag: Tag, accepted: Result<(Index, Term), Rejected>) {
        match (self.pending_requests.remove(&tag), accepted) {
            (Some(PendingRequest::Propose(answers)), Ok((first_index, term))) => {
                for (index, answer) in (first_index..).zip(answers) {
                    self.pending.wait(index, term, answer);
                }
            }
            (Some(PendingRequest::Propose(answers)), Err(rejected)) => {
                for answer in answers {
                    // The caller may have given up.
                    let _ = answer.send(Err(rejected.clone().into()));
                }
            }
            (Some(PendingRequest::Reconfigure(answer)), accepted) => {
                let _ = answer.send(accepted.map(|_| ()));
            }
            (Some(PendingRequest::Read(_)) | None, _) => {
                unreachable!("the core answers each proposal once, and answers reads separately")
            }
        }
    }

    /// Handles the core's answer to a read. An accepted read waits until `index` is applied.
    pub(super) fn on_read_index(&mut self, tag: Tag, index: Result<Index, Rejected>) {
        let Some(PendingRequest::Read(answer)) = self.pending_requests.remove(&tag) else {
            unreachable!("the core answers each read only once")
        };
        match index {
            Ok(index) => self.reads.push_back((index, answer)),
            Err(rejected) => drop(answer.send(Err(rejected.into()))),
        }
    }

    /// Serves the reads whose index has been applied.
    pub(super) fn serve_reads(&mut self) {
        if self.reads.is_empty() {
            return;
        }
        let view = self.store.view();
        let applied = self.applied;
        let (ready, waiting) = self
            .reads
            .drain(..)
            .partition(|(index, _)| *index <= applied);
        self.reads = waiting;
        for (_, answer) in ready {
            let _ = answer.send(Ok(view.clone()));
        }
    }
}
