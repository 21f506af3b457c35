//! [`Engine`]: copies a volume's folder into a *repository*, and back. A repository is a folder of the object store
//! with the *versions* of one claim's data.
//!
//! The engine moves bytes and decides nothing. `node/volumes/backup` says which versions are backups, and which stay.
//! Dropping one of its futures or streams stops the work, and leaves all earlier versions whole.

mod packed;

use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::LocalBoxStream;
pub use packed::Packed;
use serde::{Deserialize, Serialize};

use crate::volumes::VolumeStore;

/// Why data was not saved or read. Each text names the cause, and the remedy if there is one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Failure {
    /// The object store, or the way to it, has failed. The data may be whole.
    #[error("{0}")]
    Store(String),
    /// A piece is missing or was changed. Another attempt cannot help.
    #[error("{0}")]
    Damaged(String),
    /// The cluster does not allow it.
    #[error("{0}")]
    Refused(String),
    /// This machine has failed, for example because its disk is full.
    #[error("{0}")]
    Machine(String),
}

/// The files of one repository. Names are relative to it, as in `data/3f/3f07…`. Each call has a timeout.
#[async_trait(?Send)]
pub trait Files {
    /// The names and sizes of all files below a folder, such as `index/`.
    async fn list(&self, folder: &str) -> Result<Vec<(String, u64)>, Failure>;

    /// A file or a part of it; `None` if it does not exist. A part ends early where the file does.
    async fn read(&self, name: &str, part: Option<Range<u64>>) -> Result<Option<Bytes>, Failure>;

    /// Writes a file whole or not at all. One that exists stays as it is.
    async fn write(&self, name: &str, pieces: Vec<Bytes>) -> Result<(), Failure>;

    /// Removes a file, if it exists. Only [`Engine::prune`] may.
    async fn remove(&self, name: &str) -> Result<(), Failure>;
}

/// An opened repository. It may have no file yet.
#[derive(Clone)]
pub struct Repository {
    /// Its folder in the object store, without the last slash.
    pub name: String,
    /// 256 random bits, in hex.
    pub password: String,
    /// Its files.
    pub files: Rc<dyn Files>,
}

/// A complete version in a repository.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    /// The [`Engine::format`] of its repository.
    pub format: String,
    /// Its id there.
    pub id: String,
    /// The size of all its files.
    pub bytes: u64,
}

/// A folder in the format of [`VolumeStore::pack_folder`]. It ends with an error unless it is complete.
pub type Content = LocalBoxStream<'static, Result<Bytes, Failure>>;

/// Reads and writes the repositories of one format.
#[async_trait(?Send)]
pub trait Engine {
    /// The name of the format.
    fn format(&self) -> &'static str;

    /// Prepares a version of a folder.
    fn capture(&self, to: Repository, volumes: &VolumeStore, folder: &str) -> Box<dyn Capture>;

    /// A number for the folder's state, or 0 if that is unknown. If two calls give the same other number, nothing has changed
    /// between the end of the first and the start of the second. It costs no request and reads no content.
    async fn stamp(&self, volumes: &VolumeStore, folder: &str) -> Result<u64, Failure>;

    /// The content of a version. `progress` counts up to [`Version::bytes`].
    fn read(&self, from: Repository, id: &str, progress: Rc<Cell<u64>>) -> Content;

    /// Checks that all pieces of a version exist, and reads back a random choice of about `bytes_max` of them. Returns
    /// how many bytes it has read.
    async fn verify(&self, from: Repository, id: &str, bytes_max: u64) -> Result<u64, Failure>;

    /// Removes all versions but `kept`, and the data that only they need. Nobody else writes meanwhile.
    async fn prune(&self, from: Repository, kept: &[String]) -> Result<(), Failure>;
}

/// A version in the making.
#[async_trait(?Send)]
pub trait Capture {
    /// Uploads what has changed, while pods may write. That makes no version, and leaves less for the next steps. May be
    /// repeated.
    async fn upload_ahead(&mut self) -> Result<(), Failure>;

    /// Sets aside what has changed since. Nothing writes to the folder meanwhile, so this is quick and does not use the
    /// store. May be repeated; the last call counts.
    async fn hold(&mut self) -> Result<(), Failure>;

    /// Completes the version, as the folder was during [`Self::hold`]. Without that call, nothing may write to the
    /// folder until this one has ended.
    async fn finish(&mut self) -> Result<Version, Failure>;
}
