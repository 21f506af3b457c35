//! How a snapshot is stored as an object: its name and its bytes.
//!
//! This file does no I/O. An object has four parts: the header's length (4 bytes, little-endian), the header as JSON,
//! the body, and a trailer (8 bytes). The body is the cluster's encoded state, and ends with its own checksum. The
//! trailer is a checksum over the header and the body's checksum.
//!
//! The checksums detect a damaged or truncated object, and also a header and a body from different snapshots. This
//! format neither compresses nor encrypts, because those are tasks of the object store.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use jiff::Timestamp;
use kagero_raft::{ClusterId, Index, Term};
use kagero_replica::raft::peer::state_copy::StateCopy;
use kagero_store::{RestoreError, Revision, checksum};
use serde::{Deserialize, Serialize};

/// Folder of the snapshots.
pub(super) const FOLDER: &str = "snapshots/";
const SUFFIX: &str = ".kagero";

/// Precedes the header in [`encode_base`], and so must never change. Release 617c2f7c quotes it in its error. Only the words
/// "another cluster secret" keep that release from falling back to an older copy.
const BASE_NOTICE: &str = "\"a later Kagero did not stop cleanly, and only it can read the last changes. Start it once more, \
    and stop it before you go back. Neither another cluster secret nor a reset is needed\"";

const LENGTH_BYTES: usize = size_of::<u32>();
const CHECKSUM_BYTES: usize = size_of::<u64>();

/// The header of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Header {
    /// The cluster's id.
    pub cluster: u64,
    /// The cluster's epoch: its generation, which increases with each restore or recovery.
    #[serde(rename = "generation")] // the name in existing archives
    pub epoch: u64,
    /// The Raft term of the log entry at `index`.
    pub term: Term,
    /// The snapshot contains all log entries up to this index.
    pub index: Index,
    /// The revision of the state at `index`.
    pub revision: Revision,
    /// When the snapshot was taken, in milliseconds since the Unix epoch, on the leader's clock.
    pub time_ms: i64,
    /// The name of the leader that took the snapshot.
    pub node: String,
}

/// A snapshot's name. Names are ordered from the oldest snapshot to the newest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SnapshotName {
    /// The epoch.
    pub epoch: u64,
    /// The index of the last log entry that the snapshot contains.
    pub index: Index,
    /// That entry's term.
    pub term: Term,
    /// The cluster's id.
    pub cluster: u64,
}

/// Why bytes are not a valid snapshot.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// Too short for a header.
    #[error("it is truncated or not a snapshot")]
    Truncated,
    /// The trailer does not match the header and the body.
    #[error("its checksum does not match")]
    Checksum,
    /// The header is not valid JSON.
    #[error("its header cannot be read: {0}")]
    Header(#[from] serde_json::Error),
    /// The state cannot be read.
    #[error(transparent)]
    Body(#[from] RestoreError),
    /// The object's name or header does not match the content.
    #[error("it contains another snapshot, which does not match its name")]
    Misnamed,
}

impl Header {
    /// The header with which `node` saves `copy` at `time`.
    pub fn of(copy: &StateCopy, time: Timestamp, node: &str) -> Self {
        Self {
            cluster: copy.cluster.id,
            epoch: copy.cluster.epoch,
            term: copy.term,
            index: copy.index,
            revision: copy.snapshot.view().revision(),
            time_ms: time.as_millisecond(),
            node: node.to_owned(),
        }
    }

    /// The snapshot's name.
    pub fn name(&self) -> SnapshotName {
        SnapshotName {
            epoch: self.epoch,
            index: self.index,
            term: self.term,
            cluster: self.cluster,
        }
    }

    /// The cluster and epoch.
    pub fn cluster(&self) -> ClusterId {
        ClusterId {
            id: self.cluster,
            epoch: self.epoch,
        }
    }
}

impl SnapshotName {
    /// The object's path.
    pub fn path(&self) -> String {
        self.path_in(FOLDER, SUFFIX)
    }

    /// Parses an object's path. Returns `None` if it is not the path of a snapshot.
    pub fn parse(path: &str) -> Option<Self> {
        Self::parse_in(FOLDER, SUFFIX, path)
    }

    /// The path of an object with this name in a folder.
    pub(super) fn path_in(&self, folder: &str, suffix: &str) -> String {
        let Self {
            epoch,
            index,
            term,
            cluster,
        } = self;
        format!("{folder}{cluster:016x}/{epoch:020}/{term:020}-{index:020}{suffix}")
    }

    /// Reads what [`SnapshotName::path_in`] wrote.
    pub(super) fn parse_in(folder: &str, suffix: &str, path: &str) -> Option<Self> {
        let mut parts = path.strip_prefix(folder)?.split('/');
        let cluster = u64::from_str_radix(parts.next()?, 16).ok()?;
        let epoch = parts.next()?.parse().ok()?;
        let (term, index) = parts.next()?.strip_suffix(suffix)?.split_once('-')?;
        let name = Self {
            epoch,
            index: index.parse().ok()?,
            term: term.parse().ok()?,
            cluster,
        };
        (parts.next().is_none() && name.path_in(folder, suffix) == path).then_some(name)
    }
}

/// Encodes a snapshot. The result is a list of pieces, so that the large body need not be copied.
pub fn encode(header: &Header, body: Bytes) -> Vec<Bytes> {
    encode_after("", header, body)
}

/// Like [`encode`], for a copy that is outdated without the changes after it. Release 617c2f7c refuses it.
pub(crate) fn encode_base(header: &Header, body: Bytes) -> Vec<Bytes> {
    encode_after(BASE_NOTICE, header, body)
}

fn encode_after(notice: &str, header: &Header, body: Bytes) -> Vec<Bytes> {
    let header = serde_json::to_vec(header).expect("a header has only string keys");
    let header = [notice.as_bytes(), header.as_slice()].concat();
    let header_length = u32::try_from(header.len()).expect("a header has only a few hundred bytes");
    let mut length_and_header = BytesMut::with_capacity(LENGTH_BYTES + header.len());
    length_and_header.put_u32_le(header_length);
    length_and_header.put_slice(&header);
    let trailer = trailer_checksum(&header, &body).to_le_bytes();
    vec![
        length_and_header.freeze(),
        body,
        Bytes::copy_from_slice(&trailer),
    ]
}

/// The checksum over the header and the body's own checksum.
fn trailer_checksum(header: &[u8], body: &[u8]) -> u64 {
    let body_checksum = &body[body.len().saturating_sub(CHECKSUM_BYTES)..];
    checksum(&[header, body_checksum].concat())
}

/// Reads what [`encode`] wrote. The body is returned unchecked; `Store::restore` verifies it.
pub fn decode(bytes: &Bytes) -> Result<(Header, Bytes), SnapshotError> {
    let mut rest = bytes.clone();
    if rest.len() < LENGTH_BYTES + CHECKSUM_BYTES {
        return Err(SnapshotError::Truncated);
    }
    let expected_checksum = rest.split_off(rest.len() - CHECKSUM_BYTES).get_u64_le();
    let header_length = rest.get_u32_le() as usize;
    if rest.len() < header_length {
        return Err(SnapshotError::Truncated);
    }
    let header = rest.split_to(header_length);
    if trailer_checksum(&header, &rest) != expected_checksum {
        return Err(SnapshotError::Checksum);
    }
    let json = header.strip_prefix(BASE_NOTICE.as_bytes());
    Ok((serde_json::from_slice(json.unwrap_or(&header))?, rest))
}

#[cfg(test)]
mod tests {
    use kagero_store::Store;

    use super::*;

    fn header() -> Header {
        Header {
            cluster: 0xab,
            epoch: 2,
            term: 3,
            index: 40,
            revision: 0,
            time_ms: 1_000,
            node: "n1".into(),
        }
    }

    #[test]
    fn a_name_is_parsed_back_from_its_path() {
        let name = header().name();
        assert_eq!(SnapshotName::parse(&name.path()), Some(name));
        let path = "snapshots/00000000000000ab/00000000000000000002/00000000000000000003-00000000000000000040.kagero";
        assert_eq!(name.path(), path);
        for invalid_path in [
            "snapshots/x",
            "generations/1.json",
            &path[..90],
            "snapshots/ab/2/3-40.kagero",
        ] {
            assert_eq!(SnapshotName::parse(invalid_path), None, "{invalid_path}");
        }
    }

    #[test]
    fn damaged_snapshot_is_refused() {
        let body = Store::new().snapshot().encode();
        let intact = Bytes::from(encode(&header(), body).concat());
        let (decoded_header, body) = decode(&intact).unwrap();
        assert_eq!(decoded_header, header());
        Store::restore(&body).unwrap();
        let restore = |bytes: Vec<u8>| -> Result<Store, SnapshotError> {
            let (_, body) = decode(&bytes.into())?;
            Ok(Store::restore(&body)?)
        };
        for offset in 0..intact.len() {
            let mut damaged = intact.to_vec();
            damaged[offset] ^= 0x10;
            assert!(
                restore(damaged).is_err(),
                "byte {offset} of {}",
                intact.len()
            );
            assert!(
                restore(intact[..offset].to_vec()).is_err(),
                "cut off at {offset}"
            );
        }
    }
}
