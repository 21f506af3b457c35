//! [`Objects`]: the interface to an object store (a bucket, or a folder that all machines see) that outlives every
//! machine of a cluster.
//!
//! The interface has only the operations that the cluster needs to store snapshots, volumes and epoch claims. An epoch
//! is a generation of the cluster, and a claim is an object that gives an epoch to one node
//! (`node/epochs/archive/claim.rs`). The caller sets the timeouts. Volumes are streamed, because they may be larger than the
//! memory. All other objects are read and written whole.
//!
//! An object is never overwritten, so a delayed writer cannot replace another writer's object. There is one exception:
//! a node overwrites its own volume when it retries an upload.

use std::io;
use std::ops::Range;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::{self, LocalBoxStream, StreamExt, TryStreamExt};

/// The maximum number of names in one listing. A cluster writes only one object for each of its epochs, and some
/// snapshots. So a folder with more objects than this limit cannot belong to a cluster.
pub const LISTED_NAMES_MAX: usize = 100_000;

/// The value of [`ObjectsError::operation`] if an object was read, but could not be decrypted or verified.
pub const OPERATION_DECRYPT: &str = "open";

/// The content of a large object, as a stream of pieces. An error ends the stream.
pub type Pieces = LocalBoxStream<'static, io::Result<Bytes>>;

/// An operation failed. A write or a deletion may still have been carried out.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot {operation} {name} in {store}: {reason}")]
pub struct ObjectsError {
    /// `read`, `write`, `list`, `delete` or [`OPERATION_DECRYPT`].
    pub operation: &'static str,
    /// The object, or the prefix that was listed.
    pub name: String,
    /// The store's URL.
    pub store: String,
    /// The object store's error message.
    pub reason: String,
}

/// Why [`Objects::read_sealed`] or [`Objects::download_sealed`] has failed.
#[doc(hidden)]
#[derive(Debug)]
pub enum ReadError {
    /// The object may be intact, but is sealed with a secret that this node lacks.
    OtherSecret(ObjectsError),
    /// Any other failure.
    Failed(ObjectsError),
}

/// A store of named objects. It must be consistent: after a write, every reader and every listing sees the object. S3,
/// Azure Blob Storage, Google Cloud Storage and a local folder all guarantee that.
#[async_trait(?Send)]
pub trait Objects {
    /// The store's URL, for error messages.
    fn url(&self) -> &str;

    /// Writes an object, given in pieces, unless one with this name exists. Returns whether the object was written. If
    /// several writers try at the same time, exactly one succeeds.
    async fn create(&self, name: &str, pieces: Vec<Bytes>) -> Result<bool, ObjectsError>;

    /// If not, several calls of [`Self::create`] at the same time may all succeed, and the last one's content stays.
    #[doc(hidden)]
    async fn has_conditional_writes(&self) -> Result<bool, ObjectsError> {
        Ok(true)
    }

    /// Writes and deletes a test object of this name, and says whether it can still be read. `false` if the store does
    /// not tell.
    #[doc(hidden)]
    async fn keeps_deleted(&self, _name: &str) -> Result<bool, ObjectsError> {
        Ok(false)
    }

    /// Reads an object; `None` if it does not exist. An object larger than `bytes_max` is an error, and is not read.
    async fn read(&self, name: &str, bytes_max: u64) -> Result<Option<Bytes>, ObjectsError>;

    /// Like [`Self::read`], with the cause of a failure.
    #[doc(hidden)]
    async fn read_sealed(&self, name: &str, bytes_max: u64) -> Result<Option<Bytes>, ReadError> {
        self.read(name, bytes_max).await.map_err(by_former_text)
    }

    /// Writes a large object, which becomes visible only once it is complete. No other writer may use the same name.
    /// It replaces what this writer has stored there. Returns the object's size in bytes.
    async fn upload(&self, name: &str, pieces: Pieces) -> Result<u64, ObjectsError> {
        let pieces: Result<Vec<Bytes>, io::Error> = pieces.try_collect().await;
        let pieces = pieces.map_err(|error| self.error("write", name, &error))?;
        let bytes = pieces.iter().map(|piece| piece.len() as u64).sum();
        if !self.create(name, pieces.clone()).await? {
            self.delete(name).await?;
            self.create(name, pieces).await?;
        }
        Ok(bytes)
    }

    /// Reads a large object; `None` if it does not exist.
    async fn download(&self, name: &str) -> Result<Option<Pieces>, ObjectsError> {
        let read = self.read(name, u64::MAX).await?;
        Ok(read.map(|content| stream::iter([Ok(content)]).boxed_local()))
    }

    /// Like [`Self::download`], with the cause of a failure. A damaged header has the operation [`OPERATION_DECRYPT`].
    /// For an error of a piece, ask [`crate::sealed::is_damage`].
    #[doc(hidden)]
    async fn download_sealed(&self, name: &str) -> Result<Option<Pieces>, ReadError> {
        self.download(name).await.map_err(by_former_text)
    }

    /// The sorted names of all objects below a folder. For example, `a/` contains `a/b` and `a/b/c`. Fails if there are
    /// more than [`LISTED_NAMES_MAX`] objects.
    async fn list(&self, folder: &str) -> Result<Vec<String>, ObjectsError>;

    /// Like [`Self::list`], with each object's size as it is stored.
    #[doc(hidden)]
    async fn list_sizes(&self, folder: &str) -> Result<Vec<(String, u64)>, ObjectsError> {
        let mut sizes = Vec::new();
        for name in self.list(folder).await? {
            let content = self.read(&name, u64::MAX).await?;
            sizes.extend(content.map(|content| (name, content.len() as u64)));
        }
        Ok(sizes)
    }

    /// Reads a part of an object as it is stored. The part ends early where the object does.
    #[doc(hidden)]
    async fn read_part(&self, name: &str, part: Range<u64>) -> Result<Option<Bytes>, ObjectsError> {
        Ok(self.read(name, u64::MAX).await?.map(|content| {
            let end = part.end.min(content.len() as u64);
            content.slice(part.start.min(end) as usize..end as usize)
        }))
    }

    /// A key that is derived from the secret of [`Self::encryption_fingerprint`].
    #[doc(hidden)]
    fn derive_key(&self, _purpose: &str) -> Option<[u8; 32]> {
        None
    }

    /// The fingerprint of the secret that new objects are encrypted with; `None` if the store does not encrypt.
    fn encryption_fingerprint(&self) -> Option<String> {
        None
    }

    /// Removes an object. Succeeds if it does not exist.
    async fn delete(&self, name: &str) -> Result<(), ObjectsError>;

    /// Builds an [`ObjectsError`] with this store's URL.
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

/// A store that was written for version 0.1.0 tells the cause only in these words, which are frozen.
fn by_former_text(error: ObjectsError) -> ReadError {
    if error.operation == OPERATION_DECRYPT && error.reason.contains("another cluster secret") {
        ReadError::OtherSecret(error)
    } else {
        ReadError::Failed(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_former_text_of_another_secret_keeps_its_meaning() {
        let read = |reason: &str| {
            by_former_text(ObjectsError {
                operation: OPERATION_DECRYPT,
                name: String::new(),
                store: String::new(),
                reason: reason.to_owned(),
            })
        };
        let locked = read("it was encrypted with another cluster secret (46bf3fb7)");
        assert!(matches!(locked, ReadError::OtherSecret(_)));
        assert!(matches!(read("it was changed"), ReadError::Failed(_)));
    }
}
