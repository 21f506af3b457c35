//! The *journal*: a member's log in memory that outlives its process. It has every entry before the member acknowledges
//! it. It is no part of Raft: the next process only offers it as the first state of a new epoch.
//!
//! Each file stands alone: a head, and then the pieces of the state at that head among the entries that follow it.
//! It is *whole* once it has the last piece. To compact the journal is to write a second file beside the first.

use std::io;

use bytes::Bytes;
use kagero_interfaces::state_files::JournalFolder;
use kagero_raft::{ClusterId, Configuration, Entry, Index, Payload, Term};
use kagero_store::{RestoreError, Store};
use kagero_trust::ClusterSecret;
use serde::{Deserialize, Serialize};

use self::frames::{End, Reader};
use crate::raft::peer::state_copy::StateCopy;

pub mod frames;
pub(crate) mod writer;

/// The first record of a file.
#[derive(Serialize, Deserialize)]
struct Head {
    /// If the folder is on a disk, a power cut leaves only a part of it. So a file counts in this boot alone.
    boot_id: String,
    cluster: ClusterId,
    index: Index,
    term: Term,
    configuration: Configuration,
}

#[derive(Serialize, Deserialize)]
enum Record {
    /// The next piece of the encoded state.
    State { piece: Bytes, is_last: bool },
    /// Consecutive entries. They replace all entries from the first one's index on.
    Entries { time_ms: i64, entries: Vec<Entry> },
}

fn sealed_name(number: u64) -> String {
    format!("journal/{number}")
}

/// What a whole journal holds.
pub struct Replayed {
    /// The number of its file.
    pub number: u64,
    /// The state after the whole log.
    pub state: StateCopy,
    /// The newest configuration in the log.
    pub configuration: Configuration,
    /// When the last entries were appended, in milliseconds since the Unix epoch.
    pub time_ms: i64,
}

/// Why a journal cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    /// Its file cannot.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// A record cannot.
    #[error(transparent)]
    Record(#[from] End),
    /// Its state cannot.
    #[error(transparent)]
    State(#[from] RestoreError),
    /// Its entries are not consecutive.
    #[error("the entries before {0} are missing")]
    Gap(Index),
}

/// Reads the newest whole file of this boot among `numbers`, which ascend.
pub fn replay(
    folder: &dyn JournalFolder,
    numbers: &[u64],
    secret: Option<&ClusterSecret>,
    boot_id: &str,
) -> Result<Option<Replayed>, ReplayError> {
    for number in numbers.iter().rev() {
        match replay_file(*number, &folder.read(*number)?, secret, boot_id) {
            Ok(None) | Err(ReplayError::Record(End::CutOff | End::Room)) => {}
            result => return result,
        }
    }
    Ok(None)
}

fn replay_file(
    number: u64,
    file: &[u8],
    secret: Option<&ClusterSecret>,
    boot_id: &str,
) -> Result<Option<Replayed>, ReplayError> {
    let mut reader = Reader::new(secret, &sealed_name(number), file)?;
    let head: Head = reader.read()?;
    if head.boot_id != boot_id {
        return Ok(None);
    }
    let (mut encoded, mut is_whole) = (Vec::new(), false);
    let (mut log, mut last_time_ms) = (Vec::new(), 0);
    loop {
        match reader.read() {
            Ok(Record::State { piece, is_last }) => {
                encoded.extend_from_slice(&piece);
                is_whole = is_last;
            }
            Ok(Record::Entries { time_ms, entries }) => {
                if let Some(Entry { index, .. }) = entries.first() {
                    let kept = index.checked_sub(head.index + 1).map(|kept| kept as usize);
                    let kept = kept.filter(|kept| *kept <= log.len());
                    log.truncate(kept.ok_or(ReplayError::Gap(*index))?);
                }
                log.extend(entries);
                last_time_ms = time_ms;
            }
            // A process that died within a write had not acknowledged its entries.
            Err(End::CutOff) if is_whole => break,
            Err(end) => return Err(end.into()),
        }
    }
    let configuration = log.iter().rev().find_map(|entry| match &entry.payload {
        Payload::Configuration(configuration) => Some(configuration.clone()),
        _ => None,
    });
    let state = StateCopy {
        cluster: head.cluster,
        index: head.index,
        term: head.term,
        snapshot: Store::restore(&encoded)?.snapshot(),
    };
    drop(encoded);
    Ok(Some(Replayed {
        number,
        state: state.after(log, drop),
        configuration: configuration.unwrap_or(head.configuration),
        time_ms: last_time_ms,
    }))
}
