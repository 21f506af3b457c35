//! [`Objects`]: the interface to an object store (a bucket, or a folder that all machines see) that outlives every
//! machine of a cluster.
//!
//! It only has the operations that snapshots, claims and volumes need; the caller sets the timeouts. Objects are read
//! and written whole, except for volumes, which may be larger than the memory. An object is never overwritten, so that
//! a late writer cannot replace another writer's object. The exception is a volume, which its own node overwrites when
//! it retries an upload.

use std::io;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::{self, LocalBoxStream, StreamExt, TryStreamExt};

/// The most names in one listing. A cluster writes one object for each of its epochs, and some snapshots; a folder with
/// more than this is not a cluster's own.
pub const LISTED_MAX: usize = 100_000;

/// The name of the operation in an error about an object that was read but cannot be trusted.
pub const OPEN: &str = "open";

/// The content of a large object, one piece after the other. After an error nothing follows.
pub type Pieces = LocalBoxStream<'static, io::Result<Bytes>>;

/// An operation failed. A write or a deletion may still have been carried out.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot {operation} {name} in {store}: {reason}")]
pub struct ObjectsError {
    /// `read`, `write`, `list`, `delete` or [`OPEN`].
    pub operation: &'static str,
    /// The object, or the prefix that was listed.
    pub name: String,
    /// The store's URL.
    pub store: String,
    /// The object store's error message.
    pub reason: String,
}

/// A store of named objects. It must be consistent: after a write, every reader and every listing sees the object. S3,
/// Azure Blob Storage, Google Cloud Storage and a local folder all guarantee that.
#[async_trait(?Send)]
pub trait Objects {
    /// Its URL, for messages.
    fn url(&self) -> &str;

    /// Writes an object, given in pieces, unless one with this name exists. Returns whether it was written. If several
    /// writers try at the same time, exactly one succeeds.
    async fn create(&self, name: &str, pieces: Vec<Bytes>) -> Result<bool, ObjectsError>;

    /// Reads an object; `None` if it does not exist. An object larger than `bytes_max` is an error, and is not read.
    async fn read(&self, name: &str, bytes_max: u64) -> Result<Option<Bytes>, ObjectsError>;

    /// Writes a large object. It becomes visible only once it is complete. No other writer may use the same name.
    /// Returns its size in bytes.
    async fn upload(&self, name: &str, pieces: Pieces) -> Result<u64, ObjectsError> {
        let pieces: Result<Vec<Bytes>, io::Error> = pieces.try_collect().await;
        let pieces = pieces.map_err(|error| self.error("write", name, &error))?;
        let bytes = pieces.iter().map(|piece| piece.len() as u64).sum();
        self.create(name, pieces).await?;
        Ok(bytes)
    }

    /// Reads a large object; `None` if it does not exist.
    async fn download(&self, name: &str) -> Result<Option<Pieces>, ObjectsError> {
        let read = self.read(name, u64::MAX).await?;
        Ok(read.map(|content| stream::iter([Ok(content)]).boxed_local()))
    }

    /// The names of all objects below a folder (`a/` contains `a/b` and `a/b/c`), sorted. More than [`LISTED_MAX`] are
    /// an error.
    async fn list(&self, folder: &str) -> Result<Vec<String>, ObjectsError>;

    /// The fingerprint of the secret that new objects are encrypted with; `None` if the store does not encrypt.
    fn sealed_with(&self) -> Option<String> {
        None
    }

    /// Removes an object. Succeeds if it does not exist.
    async fn delete(&self, name: &str) -> Result<(), ObjectsError>;

    /// An error of this store.
    fn error(
        &self,
        operation: &'static str,
        name: &str,
        reason: &dyn std::fmt::Display,
    ) -> ObjectsError {
        ObjectsError {
            operation,
            name: name.to_owned(),
            store: self.url().to_owned(),
            reason: reason.to_string(),
        }
    }
}
