//! Requests between nodes about images that were pushed to the cluster (`actors/registry`).

use bytes::Bytes;
use kagero_images::Digest;
use serde::{Deserialize, Serialize};

/// The maximum number of bytes of a blob in one answer.
pub const PIECE_BYTES: u64 = 256 << 10;

/// A request to a node with the cluster's secret. Except for `Read`, the node must have a replica.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ImageCall {
    /// Points a name at an image.
    Name(PushedImage),
    /// Returns the manifest that a name such as `app:1` points at.
    Resolve(String),
    /// Returns the nodes that may have this blob.
    Locate(Digest),
    /// Returns a chunk of this blob from the receiving node's disk, starting at this offset.
    Read(Digest, u64),
}

/// The answer to an [`ImageCall`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ImageAnswer {
    /// To `Name` and `Resolve`: the digest of the manifest.
    Named(Digest),
    /// To `Locate`: peer addresses, the most likely first. Empty if the blob is not part of any image.
    Holders(Vec<String>),
    /// To `Read`: the size of the whole blob, and the piece.
    Piece(u64, Bytes),
}

/// An image that was pushed. It is stored as the `data` of a ConfigMap, so all fields are strings.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PushedImage {
    /// Repository and tag: `app:1`.
    pub image: String,
    /// Its manifest or index.
    pub digest: Digest,
    /// The digests of all its blobs, one per line.
    pub blobs: String,
    /// The node that it was pushed to.
    pub node: String,
}
