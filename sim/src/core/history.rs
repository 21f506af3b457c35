//! [`History`]: remembers the log entries, votes and configurations of all peers, including dead peers. It also
//! remembers the committed entries.
//!
//! `History` only records; the checkers judge. After a step (one input to one peer), `History` reads only the part of
//! the log that may have changed.

use std::collections::BTreeMap;

use kagero_raft::{
    BOOTSTRAP_INDEX, BOOTSTRAP_TERM, Configuration, Entry, Index, Message, Payload, PeerId, Raft,
    Ready, Role, Snapshot, Term,
};

use super::checkers::{Cause, StateBefore};

/// The term of each entry in one peer's log. Entries stay here after the peer has compacted them.
#[derive(Clone, Debug)]
pub struct PeerLog {
    /// Everything up to this index came with a snapshot or with the bootstrap.
    start: Index,
    terms: Vec<Term>,
}

impl PeerLog {
    fn new(start: Index) -> Self {
        Self {
            start,
            terms: Vec::new(),
        }
    }

    /// The last index.
    pub fn last(&self) -> Index {
        self.start + self.terms.len() as Index
    }

    /// The term of an entry after `start`.
    pub fn term(&self, index: Index) -> Option<Term> {
        let offset = index.checked_sub(self.start + 1)?;
        self.terms.get(usize::try_from(offset).ok()?).copied()
    }

    /// Whether the peer has this entry, or a snapshot that covers its index.
    pub fn has(&self, index: Index, term: Term) -> bool {
        index <= self.start || self.term(index) == Some(term)
    }
}

/// The changes that a step made to its peer's log.
#[derive(Clone, Copy, Debug)]
pub struct LogChanges {
    /// The first index that may be new.
    pub from: Index,
    /// The lowest index whose entry was removed or replaced.
    pub replaced: Option<Index>,
}

/// A committed entry.
#[derive(Clone, Debug)]
pub struct CommittedEntry {
    /// The entry.
    pub entry: Entry,
    /// The lowest term in which some peer knew that the entry is committed.
    pub commit_term: Term,
}

/// Everything that is remembered about a run.
#[derive(Debug)]
pub struct History {
    logs: BTreeMap<PeerId, PeerLog>,
    /// The candidate that got a peer's vote, by peer and term.
    pub votes: BTreeMap<(PeerId, Term), PeerId>,
    /// Every configuration that was ever written, by the index and term of its entry.
    configurations: BTreeMap<(Index, Term), Configuration>,
    committed_configurations: Vec<(Index, Configuration)>,
    /// The committed entries, from [`BOOTSTRAP_INDEX`] + 1 on.
    pub committed: Vec<CommittedEntry>,
}

impl History {
    /// The history of a cluster that begins with this configuration.
    pub fn new(bootstrap_configuration: Configuration) -> Self {
        let bootstrap_position = (BOOTSTRAP_INDEX, BOOTSTRAP_TERM);
        Self {
            logs: BTreeMap::new(),
            votes: BTreeMap::new(),
            configurations: [(bootstrap_position, bootstrap_configuration.clone())].into(),
            // The first element is the empty configuration of a peer that has just joined.
            committed_configurations: vec![
                (0, Configuration::default()),
                (BOOTSTRAP_INDEX, bootstrap_configuration),
            ],
            committed: Vec::new(),
        }
    }

    /// Records a new peer.
    pub fn add_peer(&mut self, peer: PeerId, raft: &Raft) {
        self.logs.insert(peer, PeerLog::new(raft.log().base()));
    }

    /// The log of a peer, alive or dead.
    pub fn peer_log(&self, peer: PeerId) -> Option<&PeerLog> {
        self.logs.get(&peer)
    }

    /// The highest index that any peer has reported as committed.
    pub fn committed_up_to(&self) -> Index {
        BOOTSTRAP_INDEX + self.committed.len() as Index
    }

    /// The committed entry at an index.
    pub fn committed_at(&self, index: Index) -> Option<&CommittedEntry> {
        let offset = index.checked_sub(BOOTSTRAP_INDEX + 1)?;
        self.committed.get(usize::try_from(offset).ok()?)
    }

    /// The configuration that was valid at a committed index.
    pub fn configuration_at(&self, index: Index) -> &Configuration {
        let newest_first = self.committed_configurations.iter().rev();
        let mut up_to_index = newest_first.filter(|(since, _)| *since <= index);
        &up_to_index.next().expect("index 0 has a configuration").1
    }

    /// The newest configuration that a peer knew before its step.
    pub fn configuration_before(&self, before: &StateBefore) -> &Configuration {
        let (index, term) = before.configuration;
        match self.configurations.get(&(index, term)) {
            Some(configuration) => configuration,
            None => self.configuration_at(index),
        }
    }

    /// Records a step. Returns which log entries the step wrote.
    pub fn observe(
        &mut self,
        peer: PeerId,
        raft: &Raft,
        before: &StateBefore,
        cause: &Cause,
        ready: &Ready,
    ) -> LogChanges {
        self.record_votes(peer, raft, before, ready);
        let peer_log = self
            .logs
            .entry(peer)
            .or_insert_with(|| PeerLog::new(raft.log().base()));
        if let Some(Snapshot { index, .. }) = &ready.restore {
            *peer_log = PeerLog::new(*index);
        }
        let log = raft.log();
        let from = cause
            .writes_after
            .map_or(peer_log.last(), |after| after.min(peer_log.last()))
            .max(peer_log.start)
            + 1;
        let mut replaced = None;
        if log.last() < peer_log.last() {
            replaced = Some(log.last() + 1);
            peer_log
                .terms
                .truncate((log.last().saturating_sub(peer_log.start)) as usize);
        }
        for index in from..=log.last() {
            let Some(entry) = log.get(index) else {
                // The peer has already compacted the entry. If the entry arrived in this step, it is in `ready`.
                let entry = ready.committed.iter().find(|entry| entry.index == index);
                if let Some(entry) = entry {
                    peer_log.write(index, entry.term);
                }
                continue;
            };
            if peer_log.term(index).is_some_and(|term| term != entry.term) {
                replaced = Some(replaced.map_or(index, |lowest: Index| lowest.min(index)));
            }
            peer_log.write(index, entry.term);
            if let Payload::Configuration(configuration) = &entry.payload {
                let key = (index, entry.term);
                self.configurations
                    .entry(key)
                    .or_insert_with(|| configuration.clone());
            }
        }
        LogChanges { from, replaced }
    }

    fn record_votes(&mut self, peer: PeerId, raft: &Raft, before: &StateBefore, ready: &Ready) {
        let is_candidate_or_leader = matches!(raft.role(), Role::Candidate | Role::Leader);
        if is_candidate_or_leader && raft.term() > before.term {
            self.votes.entry((peer, raft.term())).or_insert(peer);
        }
        for envelope in &ready.messages {
            if envelope.message == (Message::VoteReply { granted: true }) {
                let key = (peer, envelope.term);
                self.votes.entry(key).or_insert(envelope.to);
            }
        }
    }

    /// Records an entry that a peer reported as committed; `term` is that peer's current term. If the entry is already
    /// recorded, only its `commit_term` may be lowered.
    pub fn commit(&mut self, entry: &Entry, term: Term) {
        let next = self.committed_up_to() + 1;
        if entry.index == next {
            if let Payload::Configuration(configuration) = &entry.payload {
                self.committed_configurations
                    .push((entry.index, configuration.clone()));
            }
            self.committed.push(CommittedEntry {
                entry: entry.clone(),
                commit_term: term,
            });
        } else if let Some(offset) = entry.index.checked_sub(BOOTSTRAP_INDEX + 1)
            && let Some(recorded) = self.committed.get_mut(offset as usize)
        {
            recorded.commit_term = recorded.commit_term.min(term);
        }
    }
}

impl PeerLog {
    /// Records an entry. If it replaces an entry of another term, all later entries are removed.
    fn write(&mut self, index: Index, term: Term) {
        let offset = (index - self.start - 1) as usize;
        if self
            .terms
            .get(offset)
            .is_some_and(|recorded| *recorded != term)
        {
            self.terms.truncate(offset);
        }
        if offset == self.terms.len() {
            self.terms.push(term);
        }
    }
}
