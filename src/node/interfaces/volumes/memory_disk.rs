//! [`MemoryDisk`]: a [`FolderDisk`] for tests. A folder's content is one text.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::{self, StreamExt, TryStreamExt};

use super::FolderDisk;
use crate::objects::Pieces;

/// Folders and records in memory. A test keeps it across the restarts of a node.
#[derive(Debug, Default)]
pub struct MemoryDisk {
    folders: Mutex<BTreeMap<String, String>>,
    records: Mutex<BTreeMap<String, Vec<u8>>>,
}

impl MemoryDisk {
    /// The content of each folder, by name.
    pub fn folders(&self) -> MutexGuard<'_, BTreeMap<String, String>> {
        self.folders.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The records, by name.
    pub fn stored_records(&self) -> MutexGuard<'_, BTreeMap<String, Vec<u8>>> {
        self.records.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn content(&self, name: &str) -> io::Result<String> {
        let content = self.folders().get(name).cloned();
        content.ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

#[async_trait(?Send)]
impl FolderDisk for MemoryDisk {
    async fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.folders().keys().cloned().collect())
    }

    fn exists(&self, name: &str) -> bool {
        self.folders().contains_key(name)
    }

    async fn is_empty(&self, name: &str) -> io::Result<bool> {
        Ok(self.content(name)?.is_empty())
    }

    async fn make(&self, name: &str, _size: Option<u64>) -> io::Result<String> {
        self.folders().entry(name.to_owned()).or_default();
        Ok(format!("/storage/{name}"))
    }

    async fn remove(&self, name: &str) -> io::Result<()> {
        self.folders().remove(name);
        Ok(())
    }

    fn pack(&self, name: &str) -> Pieces {
        stream::iter([self.content(name).map(Bytes::from)]).boxed_local()
    }

    async fn unpack(&self, name: &str, size: Option<u64>, pieces: Pieces) -> io::Result<String> {
        let pieces: Vec<Bytes> = pieces.try_collect().await?;
        let content = String::from_utf8(pieces.concat()).map_err(io::Error::other)?;
        self.folders().insert(name.to_owned(), content);
        self.make(name, size).await
    }

    async fn records(&self) -> io::Result<BTreeMap<String, Vec<u8>>> {
        Ok(self.stored_records().clone())
    }

    async fn write_record(&self, name: &str, content: Option<Vec<u8>>) -> io::Result<()> {
        let mut records = self.stored_records();
        records.remove(name);
        records.extend(content.map(|content| (name.to_owned(), content)));
        Ok(())
    }
}
