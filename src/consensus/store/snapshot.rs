//! Snapshots of the replicated state, and their encoding. Taking a snapshot is O(1).
//!
//! The layout is one version byte, a sequence of MessagePack values, and an 8-byte checksum of everything before it.
//! The values are a header, then one array for each record and one for each outcome. The watch history is not included:
//! the history may differ between replicas, but the snapshots of all replicas must be equal.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::hash::StableHash;
use super::outcomes::Outcomes;
use super::{OUTCOMES_REMEMBERED_MAX, Outcome, ProposalId, Record, Revision, View};

/// The version that this program writes, and the only one that it reads.
pub const SNAPSHOT_VERSION: u8 = 1;

/// The checksum is computed in pieces of this size while encoding, so that [`Encoder::finish`] has little work left.
const CHECKSUM_PIECE_BYTES: usize = 64 << 10;

/// The highest revision accepted in a snapshot. A snapshot from an object store may contain any number. Without this
/// limit, one write could overflow the revision, and crash all nodes that started from that snapshot. No real cluster
/// reaches the limit.
const REVISION_MAX: Revision = Revision::MAX / 2;

/// Estimated size of a record without its value. A wrong estimate costs only a reallocation.
const RECORD_OVERHEAD_BYTES: usize = 128;

const CHECKSUM_BYTES: usize = size_of::<u64>();

/// The replicated state at one revision. Like a [`View`], it is cheap to take, clone and keep.
#[derive(Clone, Debug)]
pub struct Snapshot {
    pub(super) view: View,
    pub(super) outcomes: Outcomes,
}

/// Why bytes are not a complete snapshot of this version.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The snapshot is too short to hold a version byte and a checksum.
    #[error("the snapshot is incomplete: it has only {0} bytes")]
    Truncated(usize),
    /// Another version of this program wrote the snapshot.
    #[error("snapshot version {0} is unknown (this binary reads {SNAPSHOT_VERSION})")]
    UnknownVersion(u8),
    /// The snapshot was damaged in transit or storage.
    #[error("the snapshot's checksum does not match")]
    Checksum,
    /// The checksum matches, but the content cannot be decoded.
    #[error("unreadable snapshot: {0}")]
    Unreadable(#[from] rmp_serde::decode::Error),
    /// The content can be decoded, but it breaks an invariant of the store.
    #[error("impossible snapshot: {0}")]
    Impossible(&'static str),
}

/// The first value of the encoding.
#[derive(Debug, Serialize, Deserialize)]
struct Header {
    revision: Revision,
    /// The number of records that follow.
    records: u64,
    /// The number of outcomes that follow the records.
    outcomes: u64,
}

impl Snapshot {
    /// The keys and records in this snapshot.
    pub fn view(&self) -> &View {
        &self.view
    }

    /// Like [`View::copy_changes`]. The outcomes stay as they are.
    #[doc(hidden)]
    pub fn copy_changes(
        &mut self,
        revision: Revision,
        changes: impl IntoIterator<Item = (String, Option<Record>)>,
    ) {
        self.view.copy_changes(revision, changes);
    }

    /// Encodes everything at once. A caller that must not block for long uses [`Self::encoder`].
    pub fn encode(&self) -> Bytes {
        let mut encoder = self.clone().encoder();
        while encoder.encode_more(usize::MAX) {}
        encoder.finish()
    }

    /// Returns an [`Encoder`], which encodes the snapshot in pieces.
    pub fn encoder(self) -> Encoder {
        let header = Header {
            revision: self.view.revision(),
            records: self.view.len() as u64,
            outcomes: self.outcomes.len() as u64,
        };
        let view = &self.view;
        let value_bytes = view.value_bytes() as usize;
        let mut out = Vec::with_capacity(value_bytes + (view.len() + 1) * RECORD_OVERHEAD_BYTES);
        out.push(SNAPSHOT_VERSION);
        let mut encoder = Encoder {
            snapshot: self,
            last_key: None,
            is_done: false,
            out,
            hash: StableHash::new(),
            hashed_bytes: 0,
        };
        encoder.write(&header);
        encoder
    }
}

/// Encodes a snapshot in pieces, so that a node with a large state can do other work in between.
#[derive(Debug)]
pub struct Encoder {
    snapshot: Snapshot,
    /// The key of the last record that was written before a pause.
    last_key: Option<Arc<str>>,
    is_done: bool,
    out: Vec<u8>,
    hash: StableHash,
    /// How many bytes of `out` are already included in `hash`.
    hashed_bytes: usize,
}

impl Encoder {
    /// Writes records until the output has grown by at least `bytes_min`. After the last record, writes all outcomes at
    /// once. Returns true if another call is needed, and false when everything is written.
    pub fn encode_more(&mut self, bytes_min: usize) -> bool {
        if self.is_done {
            return false;
        }
        let target_len = self.out.len().saturating_add(bytes_min);
        let view = self.snapshot.view.clone();
        let start = self.last_key.clone();
        let start = start.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        for (key, record) in view.records_from(start) {
            let Record {
                create_revision,
                mod_revision,
                version,
                value,
            } = record;
            self.write(&(key, create_revision, mod_revision, version, value));
            if self.out.len() >= target_len {
                self.last_key = Some(key.clone());
                return true;
            }
        }
        let outcomes = self.snapshot.outcomes.clone();
        for (id, outcome) in outcomes.iter() {
            self.write(&(id, outcome));
        }
        self.is_done = true;
        false
    }

    /// Writes the rest and returns the complete encoding.
    pub fn finish(mut self) -> Bytes {
        while self.encode_more(usize::MAX) {}
        self.hash.write_bytes(&self.out[self.hashed_bytes..]);
        self.out.extend(self.hash.finish().to_le_bytes());
        self.out.into()
    }

    fn write<T: Serialize>(&mut self, value: &T) {
        rmp_serde::encode::write(&mut self.out, value)
            .expect("writing to a Vec cannot fail, and the types have no custom serializer");
        while self.out.len() - self.hashed_bytes > CHECKSUM_PIECE_BYTES {
            let end = self.hashed_bytes + CHECKSUM_PIECE_BYTES;
            self.hash.write_bytes(&self.out[self.hashed_bytes..end]);
            self.hashed_bytes = end;
        }
    }
}

/// The checksum of a snapshot's body. An [`Encoder`] computes the same checksum piece by piece. The checksum detects
/// accidental damage, not attacks.
pub fn checksum(body: &[u8]) -> u64 {
    let mut hash = StableHash::new();
    body.chunks(CHECKSUM_PIECE_BYTES)
        .for_each(|piece| hash.write_bytes(piece));
    hash.finish()
}

/// Appends the correct checksum to a body that a test has made or altered.
#[cfg(test)]
pub(super) fn with_checksum(mut body: Vec<u8>) -> Vec<u8> {
    body.extend(checksum(&body).to_le_bytes());
    body
}

/// Reads the output of an [`Encoder`].
pub(super) fn decode(bytes: &[u8]) -> Result<Snapshot, RestoreError> {
    let truncated_error = RestoreError::Truncated(bytes.len());
    let Some((body, stored_checksum)) = bytes.split_last_chunk::<CHECKSUM_BYTES>() else {
        return Err(truncated_error);
    };
    let Some((&version, mut rest)) = body.split_first() else {
        return Err(truncated_error);
    };
    if version != SNAPSHOT_VERSION {
        return Err(RestoreError::UnknownVersion(version));
    }
    if checksum(body) != u64::from_le_bytes(*stored_checksum) {
        return Err(RestoreError::Checksum);
    }
    let header: Header = read_value(&mut rest)?;
    ensure(header.revision <= REVISION_MAX, "the revision is too high")?;
    let snapshot = Snapshot {
        view: decode_view(&mut rest, &header)?,
        outcomes: decode_outcomes(&mut rest, &header)?,
    };
    ensure(rest.is_empty(), "unexpected bytes after the end")?;
    Ok(snapshot)
}

fn read_value<T: DeserializeOwned>(rest: &mut &[u8]) -> Result<T, RestoreError> {
    Ok(rmp_serde::from_read(rest)?)
}

/// Decodes the records. Keys and values are copied, because a slice of the input would keep the whole snapshot in
/// memory.
fn decode_view(rest: &mut &[u8], header: &Header) -> Result<View, RestoreError> {
    let mut view = View::default();
    let mut last_key: Option<Arc<str>> = None;
    for _ in 0..header.records {
        let (key, create_revision, mod_revision, version, value): (Arc<str>, _, _, _, Bytes) =
            read_value(rest)?;
        ensure(last_key.is_none_or(|last| last < key), "keys out of order")?;
        ensure(create_revision >= 1, "a record has revision 0")?;
        ensure(
            create_revision <= mod_revision,
            "a record changed before its creation",
        )?;
        ensure(
            mod_revision <= header.revision,
            "a record is newer than the snapshot",
        )?;
        ensure(version >= 1, "a record has version 0")?;
        ensure(version <= REVISION_MAX, "a version is too high")?;
        last_key = Some(key.clone());
        let record = Record {
            create_revision,
            mod_revision,
            version,
            value,
        };
        view.insert_restored(key, record);
    }
    if header.revision > 0 {
        view.advance(header.revision);
    }
    Ok(view)
}

fn decode_outcomes(rest: &mut &[u8], header: &Header) -> Result<Outcomes, RestoreError> {
    let is_within_limit = header.outcomes <= OUTCOMES_REMEMBERED_MAX as u64;
    ensure(is_within_limit, "too many outcomes")?;
    let mut outcomes = Outcomes::default();
    for _ in 0..header.outcomes {
        let (id, outcome): (ProposalId, Outcome) = read_value(rest)?;
        ensure(outcomes.get(id).is_none(), "a proposal appears twice")?;
        outcomes.remember(id, outcome);
    }
    Ok(outcomes)
}

fn ensure(condition: bool, problem: &'static str) -> Result<(), RestoreError> {
    condition
        .then_some(())
        .ok_or(RestoreError::Impossible(problem))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Store;

    fn restore_error(body: Vec<u8>) -> String {
        Store::restore(&with_checksum(body))
            .unwrap_err()
            .to_string()
    }

    /// Encodes a snapshot without its checksum. Each record is (key, create revision, modification revision, version).
    fn body(header: &Header, records: &[(&str, u64, u64, u64)]) -> Vec<u8> {
        let mut out = vec![SNAPSHOT_VERSION];
        rmp_serde::encode::write(&mut out, header).unwrap();
        for (key, created, changed, version) in records {
            let record = (key, created, changed, version, Bytes::from_static(b"value"));
            rmp_serde::encode::write(&mut out, &record).unwrap();
        }
        out
    }

    #[test]
    fn an_empty_store_can_be_restored_from_its_snapshot() {
        let restored = Store::restore(&Store::new().snapshot().encode()).unwrap();
        assert_eq!(restored.revision(), 0);
        assert_eq!(restored.history(0, ""), Ok(Vec::new()));
    }

    #[test]
    fn an_encoder_pauses_after_the_requested_number_of_bytes() {
        let records = [("a", 1, 1, 1), ("b", 2, 2, 1), ("c", 3, 3, 1)];
        let header = Header {
            revision: 3,
            records: 3,
            outcomes: 0,
        };
        let body = with_checksum(body(&header, &records));
        let mut encoder = Store::restore(&body).unwrap().snapshot().encoder();
        let mut pauses = 0;
        while encoder.encode_more(1) {
            pauses += 1;
        }
        assert_eq!(pauses, 3, "the encoder should pause after each record");
        assert_eq!(encoder.finish(), body);
    }

    #[test]
    fn each_kind_of_damage_gives_its_own_error() {
        let encoded = Store::new().snapshot().encode().to_vec();
        let error = |bytes: &[u8]| Store::restore(bytes).unwrap_err();
        assert!(matches!(error(&encoded[..8]), RestoreError::Truncated(8)));
        assert!(matches!(
            error(&encoded[1..]),
            RestoreError::UnknownVersion(_)
        ));
        let mut flipped = encoded;
        flipped[1] ^= 1;
        assert!(matches!(error(&flipped), RestoreError::Checksum));
        flipped.truncate(1);
        assert!(matches!(
            error(&with_checksum(flipped)),
            RestoreError::Unreadable(_)
        ));
    }

    #[test]
    fn a_snapshot_with_impossible_content_is_refused() {
        let header = |records| Header {
            revision: 5,
            records,
            outcomes: 0,
        };
        let one_record = header(1);
        let two_records = header(2);
        assert!(Store::restore(&with_checksum(body(&one_record, &[("a", 1, 5, 2)]))).is_ok());
        let duplicate_key = body(&two_records, &[("a", 1, 1, 1), ("a", 2, 2, 1)]);
        assert_eq!(
            restore_error(duplicate_key),
            "impossible snapshot: keys out of order"
        );
        let future_record = body(&one_record, &[("a", 1, 6, 1)]);
        assert_eq!(
            restore_error(future_record),
            "impossible snapshot: a record is newer than the snapshot"
        );
        let changed_before_creation = body(&one_record, &[("a", 3, 2, 1)]);
        assert_eq!(
            restore_error(changed_before_creation),
            "impossible snapshot: a record changed before its creation"
        );
        let high_revision = Header {
            revision: u64::MAX,
            ..header(0)
        };
        let error = restore_error(body(&high_revision, &[]));
        assert_eq!(error, "impossible snapshot: the revision is too high");
        let high_version = body(&one_record, &[("a", 1, 5, u64::MAX)]);
        assert_eq!(
            restore_error(high_version),
            "impossible snapshot: a version is too high"
        );
        let extra_record = body(&header(0), &[("a", 1, 1, 1)]);
        assert_eq!(
            restore_error(extra_record),
            "impossible snapshot: unexpected bytes after the end"
        );
        let huge_count = Header {
            outcomes: u64::MAX,
            ..header(0)
        };
        let too_many = body(&huge_count, &[]);
        assert_eq!(
            restore_error(too_many),
            "impossible snapshot: too many outcomes"
        );
    }
}
