//! Requests between nodes about images that were pushed to the cluster (`node/distribution/registry`).

use bytes::Bytes;
use kagero_image_format::Digest;
use serde::{Deserialize, Serialize};

/// The maximum number of bytes of a blob in one answer.
pub const BLOB_CHUNK_BYTES: u64 = 256 << 10;

/// A request to a node that has the cluster's secret. Only a node that also has a replica of the cluster's state can
/// answer `Tag`, `Resolve` and `Locate`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ImageCall {
    /// Makes a name such as `app:1` refer to this image.
    #[serde(rename = "Name")]
    Tag(PushedImage),
    /// Returns the digest of the manifest that a name such as `app:1` refers to.
    Resolve(String),
    /// Returns the nodes that may have this blob.
    Locate(Digest),
    /// Returns a chunk of this blob from the receiving node's disk, starting at this offset.
    #[serde(rename = "Read")]
    ReadBlob(Digest, u64),
}

/// The answer to an [`ImageCall`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ImageAnswer {
    /// The answer to `Tag` and `Resolve`: the digest of the manifest.
    #[serde(rename = "Named")]
    ManifestDigest(Digest),
    /// The answer to `Locate`: the addresses of nodes that may have the blob, the most likely node first. Empty if the
    /// blob is not part of any image.
    Holders(Vec<String>),
    /// The answer to `ReadBlob`: the size of the whole blob, and the requested chunk.
    #[serde(rename = "Piece")]
    Chunk(u64, Bytes),
}

/// An image that was pushed. It is stored as the `data` of a ConfigMap, so all fields are strings.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PushedImage {
    /// Repository and tag: `app:1`.
    pub image: String,
    /// The digest of the image's manifest or index.
    pub digest: Digest,
    /// The digests of all its blobs, one per line.
    pub blobs: String,
    /// The node that it was pushed to.
    pub node: String,
}
