//! What nodes ask each other about images that were pushed to the cluster (`actors/registry`).

use bytes::Bytes;
use kagero_images::Digest;
use serde::{Deserialize, Serialize};

/// The most bytes of a blob in one answer.
pub const PIECE_BYTES: u64 = 256 << 10;

/// A request to a node with the cluster's secret. All but `Read` need its replica.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ImageCall {
    /// Let a name stand for an image from now on.
    Name(PushedImage),
    /// Tell which manifest a name such as `app:1` stands for.
    Resolve(String),
    /// Tell which nodes may have this blob.
    Locate(Digest),
    /// Send a piece of this blob from your own disk, from this offset on.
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

/// An image that was pushed. It is the `data` of a ConfigMap, so all of it is text.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PushedImage {
    /// Repository and tag: `app:1`.
    pub image: String,
    /// Its manifest or index.
    pub digest: Digest,
    /// The digests of all that it is made of, one a line.
    pub blobs: String,
    /// The node that it was pushed to.
    pub node: String,
}
