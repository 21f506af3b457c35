//! [`Journal`] writes the journal, on Raft's lane.
//!
//! Invariant: the newest whole file has every entry that this machine has acknowledged as a voter. If a write fails, all
//! files are removed before the member goes on.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kagero_interfaces::lanes::LaneEnv;
use kagero_interfaces::state_files::JournalFolder;
use kagero_raft::{ClusterId, Entry, Index, Raft, Term};
use kagero_store::{Encoder, Store};
use serde::Serialize;

use super::{Head, Record, frames, sealed_name};

/// One step of a compaction encodes or writes this much, in a few milliseconds.
const STEP_BYTES: usize = 256 << 10;
/// The journal is compacted once it exceeds twice the state by this much. A state that only grows needs no compaction.
const SLACK_BYTES: u64 = 1 << 20;
/// About what the outcome of a proposal takes in an encoded state.
const OUTCOME_BYTES: u64 = 40;
/// The pause before a journal that has failed is begun again.
const RETRY_DELAY: Duration = Duration::from_secs(30);

struct File {
    number: u64,
    out: Box<dyn Write + Send>,
    frames: frames::Writer,
    bytes: u64,
    /// That of the secret which seals the file.
    fingerprint: Option<String>,
}

impl File {
    fn append(&mut self, record: &impl Serialize) -> io::Result<()> {
        let bytes = self.frames.encode(record);
        self.bytes += bytes.len() as u64;
        self.out.write_all(&bytes)
    }
}

/// The part of its state that a new file still lacks.
enum Missing {
    Unencoded(Box<Encoder>),
    Encoded(Bytes),
}

/// The writer of one process.
pub(crate) struct Journal {
    folder: Arc<dyn JournalFolder>,
    env: LaneEnv,
    boot_id: String,
    /// The highest number that a file has had.
    last_number: u64,
    whole: Option<File>,
    next: Option<(File, Missing)>,
    /// The last entry in the files; `None` if the log does not continue them.
    last: Option<(Index, Term)>,
    /// Why there is no whole file, and when to try again.
    failure: Option<(String, Duration)>,
}

impl Journal {
    pub(crate) fn new(folder: Arc<dyn JournalFolder>, env: LaneEnv, boot_id: String) -> Self {
        Self {
            folder,
            env,
            boot_id,
            last_number: 0,
            whole: None,
            next: None,
            last: None,
            failure: None,
        }
    }

    /// Why a crash would lose what only this process has.
    pub(crate) fn problem(&self) -> Option<&str> {
        self.failure.as_ref().map(|(problem, _)| problem.as_str())
    }

    /// Whether [`Self::compact`] has work.
    pub(crate) fn is_compacting(&self) -> bool {
        self.next.is_some()
    }

    /// A snapshot or an epoch has replaced the log. The whole file stays until there is another.
    pub(crate) fn break_off(&mut self) {
        self.last = None;
        if let Some((file, _)) = self.next.take() {
            let removed = self.folder.remove(file.number);
            self.check(removed);
        }
    }

    /// Appends what is new in the log. `committed` are the entries that it has just given out, and may have dropped.
    pub(crate) fn append(&mut self, raft: &Raft, committed: &[Entry]) {
        let log = raft.log();
        let end = (log.last(), log.last_term());
        let Some((index, term)) = self.last.filter(|last| *last != end) else {
            return;
        };
        // If the last entry is gone, it may have been replaced, like any other that was not committed.
        let same_up_to = if log.term(index) == Some(term) {
            index
        } else {
            0
        };
        let uncommitted =
            (log.commit().max(same_up_to) + 1..=log.last()).filter_map(|index| log.get(index));
        let committed = committed.iter().filter(|entry| entry.index > same_up_to);
        let record = self.entries(committed.chain(uncommitted).cloned().collect());
        self.last = Some(end);
        let next = self.next.as_mut().map(|(file, _)| file);
        let mut files = self.whole.iter_mut().chain(next);
        let appended = files.try_for_each(|file| file.append(&record));
        self.check(appended);
    }

    fn entries(&self, entries: Vec<Entry>) -> Record {
        let time_ms = self.env.clock.wall_time().as_millisecond();
        Record::Entries { time_ms, entries }
    }

    /// Begins a file if one is due. `store` has all committed entries. A log that has no file yet gets a whole one at once.
    pub(crate) fn renew(
        &mut self,
        cluster: ClusterId,
        raft: &Raft,
        store: &Store,
        has_ticked: bool,
    ) {
        // Before it names this process, the log may lack entries that the machine's last process has acknowledged.
        if self.next.is_some() || !raft.log().configuration().is_member(raft.id()) {
            return;
        }
        let is_first = self.last.is_none() && self.failure.is_none();
        if is_first || (has_ticked && self.is_due(store)) {
            let begun = self.begin(cluster, raft, store);
            self.check(begun);
        }
        while is_first && self.is_compacting() {
            self.compact();
        }
    }

    fn is_due(&self, store: &Store) -> bool {
        if let Some((_, retry_at)) = self.failure {
            return self.env.clock.now() >= retry_at;
        }
        let state_bytes =
            store.view().memory_bytes() + store.usage().outcomes as u64 * OUTCOME_BYTES;
        self.whole.as_ref().is_some_and(|file| {
            file.bytes > 2 * state_bytes + SLACK_BYTES
                || file.fingerprint != self.env.network.fingerprint()
        })
    }

    fn begin(&mut self, cluster: ClusterId, raft: &Raft, store: &Store) -> io::Result<()> {
        let number = self
            .folder
            .list()?
            .into_iter()
            .fold(self.last_number, u64::max)
            + 1;
        self.last_number = number;
        let (log, network) = (raft.log(), &self.env.network);
        let (fingerprint, secret) = (network.fingerprint(), network.secret());
        let mut file = File {
            number,
            out: self.folder.create(number)?,
            frames: frames::Writer::new(
                secret.as_ref(),
                &sealed_name(number),
                self.env.entropy.bytes(),
            ),
            bytes: 0,
            fingerprint,
        };
        let index = log.commit();
        file.append(&Head {
            boot_id: self.boot_id.clone(),
            cluster,
            index,
            term: log.term(index).expect("the log has its commit index"),
            configuration: log.configuration_at(index).clone(),
        })?;
        file.append(&self.entries(raft.uncommitted()))?;
        let encoder = Box::new(store.snapshot().encoder());
        self.next = Some((file, Missing::Unencoded(encoder)));
        self.last = Some((log.last(), log.last_term()));
        Ok(())
    }

    /// Takes one step towards a whole new file, which then replaces the old one.
    pub(crate) fn compact(&mut self) {
        match self.next.take() {
            None => {}
            Some((file, Missing::Unencoded(mut encoder))) => {
                let missing = if encoder.encode_more(STEP_BYTES) {
                    Missing::Unencoded(encoder)
                } else {
                    Missing::Encoded(encoder.finish())
                };
                self.next = Some((file, missing));
            }
            Some((file, Missing::Encoded(rest))) => {
                let written = self.write_piece(file, rest);
                self.check(written);
            }
        }
    }

    fn write_piece(&mut self, mut file: File, mut rest: Bytes) -> io::Result<()> {
        let piece = rest.split_to(rest.len().min(STEP_BYTES));
        let is_last = rest.is_empty();
        file.append(&Record::State { piece, is_last })?;
        if !is_last {
            self.next = Some((file, Missing::Encoded(rest)));
            return Ok(());
        }
        self.failure = None;
        let old = self.whole.replace(file);
        old.map_or(Ok(()), |old| self.folder.remove(old.number))
    }

    /// Gives the journal up after a failure.
    fn check(&mut self, result: io::Result<()>) {
        let Err(error) = result else {
            return;
        };
        (self.whole, self.next, self.last) = (None, None, None);
        let place = self.folder.place();
        let remove_all = |numbers: Vec<u64>| {
            numbers
                .into_iter()
                .try_for_each(|number| self.folder.remove(number))
        };
        if let Err(error) = self.folder.list().and_then(remove_all) {
            assert!(
                error.kind() == io::ErrorKind::NotFound,
                "the journal in {place} can be neither written nor removed: {error}. Repair that folder, or set another --run-dir"
            );
        }
        let problem = format!(
            "cannot write the journal in {place}: {error}. A crash loses what a power cut would. Make room there for three \
             times the cluster's state, or set another --run-dir"
        );
        self.failure = Some((problem, self.env.clock.now() + RETRY_DELAY));
    }
}
