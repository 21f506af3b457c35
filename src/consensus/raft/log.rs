//! The in-memory Raft log. Compaction removes old entries, so the log begins after the index `base`, which grows.
//!
//! The log knows nothing of roles, peers or quorums: its callers decide what to append and what is committed. Memory is
//! the only storage, so there is no separate "stable" (on-disk) part. Code outside the module `raft` can only read the
//! log.

use std::collections::VecDeque;

use super::types::{Configuration, Entry, Index, Payload, Snapshot, Term};

/// Bytes counted for each entry in addition to its payload, so that many tiny entries also reach the byte limits. The
/// value is roughly the memory that an entry without payload needs.
const ENTRY_OVERHEAD_BYTES: usize = 64;

/// A log. Entries up to and including `base` exist only in the state machine.
///
/// Invariants:
/// - entries are consecutive from `base + 1`, and their terms never decrease;
/// - `base ≤ applied ≤ commit ≤ last`;
/// - entries at or below `commit` are never replaced;
/// - `configurations` holds exactly the log's configuration entries, in order.
#[derive(Clone, Debug)]
pub struct Log {
    base: Index,
    base_term: Term,
    base_configuration: Configuration,
    entries: VecDeque<Entry>,
    configurations: VecDeque<(Index, Configuration)>,
    commit: Index,
    applied: Index,
    bytes: usize,
    committed_bytes: usize,
}

impl Log {
    /// A log that begins after `base`, with the configuration at that index.
    pub(super) fn new(base: Index, base_term: Term, configuration: Configuration) -> Self {
        Self {
            base,
            base_term,
            base_configuration: configuration,
            entries: VecDeque::new(),
            configurations: VecDeque::new(),
            commit: base,
            applied: base,
            bytes: 0,
            committed_bytes: 0,
        }
    }

    /// The index before the first entry in the log.
    pub fn base(&self) -> Index {
        self.base
    }

    /// Bytes of all entries in the log, including overhead.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The last index.
    pub fn last(&self) -> Index {
        self.base + self.entries.len() as Index
    }

    /// The last entry's term.
    pub fn last_term(&self) -> Term {
        self.entries.back().map_or(self.base_term, |e| e.term)
    }

    /// The highest index known to be committed.
    pub fn commit(&self) -> Index {
        self.commit
    }

    /// The term at an index, or `None` if the index is outside the log. Index 0 has term 0 in every log.
    pub fn term(&self, index: Index) -> Option<Term> {
        match index {
            0 => Some(0),
            _ if index == self.base => Some(self.base_term),
            _ => self.get(index).map(|entry| entry.term),
        }
    }

    /// The entry at an index, if it is still in the log.
    pub fn get(&self, index: Index) -> Option<&Entry> {
        self.entries.get(self.position(index)?)
    }

    /// Number of entries in the log, committed or not.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// True if the log has no entries.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Bytes of the committed entries in the log.
    pub fn committed_bytes(&self) -> usize {
        self.committed_bytes
    }

    /// Bytes of the entries not yet committed.
    pub fn uncommitted_bytes(&self) -> usize {
        self.bytes - self.committed_bytes
    }

    /// Bytes of the entries after `index`. It reads each of these entries.
    pub(super) fn bytes_after(&self, index: Index) -> usize {
        let later = self
            .entries
            .iter()
            .rev()
            .take_while(|entry| entry.index > index);
        later.map(entry_bytes).sum()
    }

    /// The newest configuration, committed or not.
    pub fn configuration(&self) -> &Configuration {
        match self.configurations.back() {
            Some((_, configuration)) => configuration,
            None => &self.base_configuration,
        }
    }

    /// Index of the newest configuration.
    pub fn configuration_index(&self) -> Index {
        self.configurations
            .back()
            .map_or(self.base, |(index, _)| *index)
    }

    /// The configuration that was in effect at `index`. `index` must not be lower than `base`.
    pub fn configuration_at(&self, index: Index) -> &Configuration {
        self.configurations
            .iter()
            .rev()
            .find(|(at, _)| *at <= index)
            .map_or(&self.base_configuration, |(_, configuration)| configuration)
    }

    /// All configurations with their indexes, oldest first. The first one is the configuration at `base`.
    pub fn configurations(&self) -> impl Iterator<Item = (Index, &Configuration)> {
        let entries = self.configurations.iter();
        let entries = entries.map(|(index, configuration)| (*index, configuration));
        std::iter::once((self.base, &self.base_configuration)).chain(entries)
    }

    /// True if a log that ends at `last` and `last_term` is at least as complete as this log (dissertation 3.6.1).
    pub(super) fn is_up_to_date(&self, last: Index, last_term: Term) -> bool {
        (last_term, last) >= (self.last_term(), self.last())
    }

    /// Returns the highest index at which this log may match another log whose entry at `index` has `term`. The result
    /// is the last entry, up to `index`, whose term in this log is at most `term`. Leader and follower both use this
    /// hint to skip whole terms while they search for the index where their logs match.
    pub(super) fn find_match_hint(&self, index: Index, term: Term) -> Index {
        let candidate_count = self.entries.partition_point(|entry| entry.term <= term) as Index;
        if candidate_count == 0 && self.base_term > term {
            return 0;
        }
        index.min(self.base + candidate_count)
    }

    /// Appends a new entry on the leader, and returns its index.
    pub(super) fn push(&mut self, term: Term, payload: Payload) -> Index {
        assert!(term >= self.last_term(), "terms never decrease");
        let index = self.last() + 1;
        self.push_entry(Entry {
            index,
            term,
            payload,
        });
        index
    }

    /// Appends a leader's entries after the index `prev`. The caller has checked that the entry at `prev` matches the
    /// leader's. Existing entries are replaced only if they conflict with the new entries. Returns the last index that
    /// now matches.
    pub(super) fn splice(&mut self, prev: Index, entries: Vec<Entry>) -> Index {
        let matched = prev + entries.len() as Index;
        let mut new_entries = entries.into_iter().peekable();
        while let Some(entry) = new_entries.peek() {
            match self.term(entry.index) {
                Some(term) if term == entry.term => {}
                None if entry.index < self.base => {}
                Some(_) => {
                    self.truncate_from(entry.index);
                    break;
                }
                None => break,
            }
            new_entries.next();
        }
        for entry in new_entries {
            assert_eq!(entry.index, self.last() + 1, "entries are consecutive");
            assert!(entry.term >= self.last_term(), "terms never decrease");
            self.push_entry(entry);
        }
        matched
    }

    /// Raises the commit index, which must not pass the end of the log.
    pub(super) fn commit_to(&mut self, index: Index) {
        assert!(
            index <= self.last(),
            "the commit index should be in the log"
        );
        while self.commit < index {
            self.commit += 1;
            let entry = self.get(self.commit).expect("commit is never below base");
            self.committed_bytes += entry_bytes(entry);
        }
    }

    /// Appends the newly committed entries to `into`. From then on they count as applied.
    pub(super) fn drain_committed(&mut self, into: &mut Vec<Entry>) {
        let from = (self.applied - self.base) as usize;
        let to = (self.commit - self.base) as usize;
        into.extend(self.entries.range(from..to).cloned());
        self.applied = self.commit;
    }

    /// Returns as many entries as fit into `bytes_max`, starting at the index `from`. Also returns their size in bytes.
    /// The first entry is returned even if it does not fit. The returned entries share their payload bytes with the
    /// log.
    pub(super) fn batch(&self, from: Index, bytes_max: usize) -> (Vec<Entry>, usize) {
        let start = self
            .position(from)
            .expect("the caller checked that `from` is after the base");
        let mut bytes = 0;
        let mut count = 0;
        for entry in self.entries.range(start.min(self.entries.len())..) {
            let size = entry_bytes(entry);
            if count > 0 && bytes + size > bytes_max {
                break;
            }
            bytes += size;
            count += 1;
        }
        let entries = self.entries.range(start..start + count).cloned().collect();
        (entries, bytes)
    }

    /// Removes the oldest applied entries, until the remaining applied entries are within both `entries_kept` and
    /// `bytes_kept`. Never removes entries after the index `floor`.
    pub(super) fn compact(&mut self, entries_kept: usize, bytes_kept: usize, floor: Index) {
        while self.base < self.applied.min(floor)
            && ((self.applied - self.base) as usize > entries_kept
                || self.committed_bytes > bytes_kept)
        {
            let entry = self
                .entries
                .pop_front()
                .expect("the log has an applied entry, because base < applied");
            self.bytes -= entry_bytes(&entry);
            self.committed_bytes -= entry_bytes(&entry);
            (self.base, self.base_term) = (entry.index, entry.term);
            if let Payload::Configuration(configuration) = entry.payload {
                self.base_configuration = configuration;
                self.configurations.pop_front();
            }
        }
    }

    /// Replaces the whole log with a snapshot that is ahead of the commit index.
    pub(super) fn restore(&mut self, snapshot: &Snapshot) {
        assert!(snapshot.index > self.commit, "a restore never goes back");
        *self = Self::new(
            snapshot.index,
            snapshot.term,
            snapshot.configuration.clone(),
        );
    }

    /// The position of a log index in `entries`.
    fn position(&self, index: Index) -> Option<usize> {
        index.checked_sub(self.base + 1).map(|at| at as usize)
    }

    fn push_entry(&mut self, entry: Entry) {
        self.bytes += entry_bytes(&entry);
        if let Payload::Configuration(configuration) = &entry.payload {
            self.configurations
                .push_back((entry.index, configuration.clone()));
        }
        self.entries.push_back(entry);
    }

    fn truncate_from(&mut self, index: Index) {
        assert!(index > self.commit, "committed entries are never replaced");
        let kept_count = (index - self.base - 1) as usize;
        for entry in self.entries.drain(kept_count..) {
            self.bytes -= entry_bytes(&entry);
        }
        self.configurations.retain(|(at, _)| *at < index);
    }
}

fn entry_bytes(entry: &Entry) -> usize {
    ENTRY_OVERHEAD_BYTES
        + match &entry.payload {
            Payload::Empty => 0,
            Payload::Command(bytes) => bytes.len(),
            Payload::Configuration(configuration) => configuration
                .contacts
                .values()
                .map(|contact| contact.len() + ENTRY_OVERHEAD_BYTES)
                .sum(),
        }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use bytes::Bytes;

    use super::super::types::PeerId;
    use super::*;

    fn voters(peers: &[u64]) -> Configuration {
        Configuration {
            voters: peers.iter().copied().map(PeerId).collect::<BTreeSet<_>>(),
            ..Configuration::default()
        }
    }

    /// An entry that counts as 100 bytes, including the overhead.
    fn command(index: Index, term: Term) -> Entry {
        let payload = Payload::Command(Bytes::from(vec![0; 36]));
        Entry {
            index,
            term,
            payload,
        }
    }

    /// A log with one command for each of the given terms. The base has index 1 and term 1, so the first command has
    /// index 2.
    fn log(terms: &[Term]) -> Log {
        let mut log = Log::new(1, 1, voters(&[1]));
        let entries = terms.iter().zip(2..).map(|(term, at)| command(at, *term));
        assert_eq!(log.splice(1, entries.collect()), 1 + terms.len() as Index);
        log
    }

    #[test]
    fn splice_keeps_matching_entries_and_replaces_conflicting_ones() {
        let mut log = log(&[1, 2, 2]);
        assert_eq!(log.splice(1, vec![command(2, 1)]), 2);
        assert_eq!(log.last(), 4, "a delayed append should not shorten the log");
        assert_eq!(log.splice(2, vec![command(3, 3)]), 3);
        assert_eq!((log.last(), log.last_term()), (3, 3));
        assert_eq!(
            log.uncommitted_bytes(),
            200,
            "replaced entries are not counted"
        );
    }

    #[test]
    #[should_panic(expected = "committed entries are never replaced")]
    fn splice_never_replaces_what_is_committed() {
        let mut log = log(&[1, 2]);
        log.commit_to(3);
        log.splice(2, vec![command(3, 3)]);
    }

    #[test]
    fn a_configuration_is_in_effect_until_its_entry_is_replaced() {
        let mut log = log(&[1]);
        log.push(2, Payload::Configuration(voters(&[1, 2])));
        log.push(2, Payload::Empty);
        assert_eq!(*log.configuration(), voters(&[1, 2]));
        assert_eq!(log.configuration_index(), 3);
        assert_eq!(*log.configuration_at(2), voters(&[1]));
        log.splice(2, vec![command(3, 3)]);
        assert_eq!(*log.configuration(), voters(&[1]));
    }

    #[test]
    fn committed_entries_are_returned_once() {
        let mut log = log(&[1, 1, 1]);
        let mut applied = Vec::new();
        log.commit_to(3);
        log.drain_committed(&mut applied);
        log.drain_committed(&mut applied);
        log.commit_to(4);
        log.drain_committed(&mut applied);
        let indexes: Vec<Index> = applied.iter().map(|entry| entry.index).collect();
        assert_eq!(indexes, [2, 3, 4]);
    }

    #[test]
    fn compaction_respects_the_entry_limit_the_byte_limit_and_the_floor() {
        let mut log = log(&[1; 10]);
        log.commit_to(9);
        log.drain_committed(&mut Vec::new());
        log.compact(usize::MAX, 400, 4);
        assert_eq!(log.base(), 4, "entries after the floor stay");
        log.compact(usize::MAX, 400, 9);
        assert_eq!(log.base(), 5, "four entries cost 400 bytes");
        log.compact(1, 400, 9);
        assert_eq!(log.base(), 8);
        log.compact(0, 0, Index::MAX);
        assert_eq!(
            (log.base(), log.last()),
            (9, 11),
            "only applied entries are removed"
        );
    }

    #[test]
    fn compaction_keeps_the_configuration_of_the_base() {
        let mut log = log(&[]);
        log.push(1, Payload::Configuration(voters(&[7])));
        log.push(1, Payload::Empty);
        log.commit_to(3);
        log.drain_committed(&mut Vec::new());
        log.compact(0, 0, Index::MAX);
        assert_eq!(log.base(), 3);
        assert_eq!(*log.configuration(), voters(&[7]));
    }

    #[test]
    fn find_match_hint_skips_terms_that_the_other_log_cannot_have() {
        let log = log(&[1, 3, 3, 3, 5]);
        assert_eq!(log.find_match_hint(6, 4), 5);
        assert_eq!(log.find_match_hint(4, 4), 4);
        assert_eq!(log.find_match_hint(6, 2), 2);
        assert_eq!(
            log.find_match_hint(6, 0),
            0,
            "even the base has a term above 0"
        );
    }

    #[test]
    fn a_batch_has_at_least_one_entry_and_otherwise_respects_the_byte_limit() {
        let log = log(&[1; 5]);
        assert_eq!(log.batch(2, 1).0.len(), 1);
        assert_eq!(log.batch(2, 250), log.batch(2, 200));
        assert_eq!(log.batch(5, 1_000).0.len(), 2);
    }

    #[test]
    fn an_election_compares_terms_before_lengths() {
        let log = log(&[1, 3]);
        assert!(log.is_up_to_date(3, 3));
        assert!(log.is_up_to_date(2, 4));
        assert!(!log.is_up_to_date(9, 2));
        assert!(!log.is_up_to_date(2, 3));
    }
}
