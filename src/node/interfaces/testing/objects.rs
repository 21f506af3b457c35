//! An in-memory object store in which tests can inject failures.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;

use crate::objects::{Objects, ObjectsError};
use crate::state_files::ReservedFiles;

/// An object store. Clones share their objects.
#[derive(Clone, Default)]
pub struct MemoryObjectStore {
    pub objects: Rc<RefCell<BTreeMap<String, Bytes>>>,
    /// If true, all operations fail.
    pub broken: Rc<Cell<bool>>,
    /// If true, only reserved room takes writes.
    pub is_full: Rc<Cell<bool>>,
    /// If true, deletions fail.
    pub fails_deletes: Rc<Cell<bool>>,
    /// Every operation takes this long.
    pub delay: Rc<Cell<Duration>>,
    /// If true, writes are stored, but return an error.
    pub loses_responses: Rc<Cell<bool>>,
    /// Writes are stored, but return only after this delay.
    pub response_delay: Rc<Cell<Duration>>,
    /// If true, reads fail.
    pub fails_reads: Rc<Cell<bool>>,
    /// If true, the store says that it has no conditional writes.
    pub lacks_conditions: Rc<Cell<bool>>,
    /// Number of operations so far.
    pub operation_count: Rc<Cell<usize>>,
}

impl MemoryObjectStore {
    /// Returns this store as a trait object, for a node's `Env`.
    pub fn as_objects(&self) -> Rc<dyn Objects> {
        Rc::new(self.clone())
    }

    /// Names of all objects below a folder.
    pub fn names(&self, folder: &str) -> Vec<String> {
        let objects = self.objects.borrow();
        let names = objects.keys().filter(|name| name.starts_with(folder));
        names.cloned().collect()
    }

    /// Flips one bit in the middle of an object.
    pub fn damage(&self, name: &str) {
        let mut objects = self.objects.borrow_mut();
        let content = objects.get_mut(name).unwrap();
        let mut damaged = content.to_vec();
        let middle = damaged.len() / 2;
        damaged[middle] ^= 1;
        *content = damaged.into();
    }

    /// Counts an operation and waits for `delay`. Fails if the test has injected a failure for this operation.
    async fn begin_operation(
        &self,
        operation: &'static str,
        name: &str,
    ) -> Result<(), ObjectsError> {
        self.operation_count.set(self.operation_count.get() + 1);
        tokio::time::sleep(self.delay.get()).await;
        let should_fail = match operation {
            "delete" => self.fails_deletes.get(),
            "write" => self.is_full.get(),
            "read" => self.fails_reads.get(),
            _ => false,
        };
        if !(should_fail || self.broken.get()) {
            return Ok(());
        }
        Err(self.error(operation, name, "out of order"))
    }

    fn error(&self, operation: &'static str, name: &str, reason: &str) -> ObjectsError {
        ObjectsError {
            operation,
            name: name.to_owned(),
            store: self.url().to_owned(),
            reason: reason.to_owned(),
        }
    }
}

#[async_trait(?Send)]
impl Objects for MemoryObjectStore {
    fn url(&self) -> &'static str {
        "test://bucket"
    }

    async fn create(&self, name: &str, pieces: Vec<Bytes>) -> Result<bool, ObjectsError> {
        self.begin_operation("write", name).await?;
        if self.objects.borrow().contains_key(name) {
            return Ok(false);
        }
        let content = pieces.concat().into();
        self.objects.borrow_mut().insert(name.to_owned(), content);
        tokio::time::sleep(self.response_delay.get()).await;
        if self.loses_responses.get() {
            return Err(self.error("write", name, "the answer was lost"));
        }
        Ok(true)
    }

    async fn has_conditional_writes(&self) -> Result<bool, ObjectsError> {
        Ok(!self.lacks_conditions.get())
    }

    async fn read(&self, name: &str, _: u64) -> Result<Option<Bytes>, ObjectsError> {
        self.begin_operation("read", name).await?;
        Ok(self.objects.borrow().get(name).cloned())
    }

    async fn list(&self, folder: &str) -> Result<Vec<String>, ObjectsError> {
        self.begin_operation("list", folder).await?;
        Ok(self.names(folder))
    }

    async fn delete(&self, name: &str) -> Result<(), ObjectsError> {
        self.begin_operation("delete", name).await?;
        self.objects.borrow_mut().remove(name);
        Ok(())
    }
}

#[async_trait(?Send)]
impl ReservedFiles for MemoryObjectStore {
    async fn reserve(&self, name: &str, bytes: u64) -> io::Result<()> {
        self.begin_operation("write", name)
            .await
            .map_err(io::Error::other)?;
        let mut objects = self.objects.borrow_mut();
        let file = objects.entry(name.to_owned()).or_default();
        let mut longer = vec![0; bytes as usize];
        longer[..file.len()].copy_from_slice(file);
        *file = longer.into();
        Ok(())
    }

    async fn write_at(&self, name: &str, offset: u64, content: Vec<u8>) -> io::Result<()> {
        self.begin_operation("append", name)
            .await
            .map_err(io::Error::other)?;
        let mut objects = self.objects.borrow_mut();
        let file = objects.get_mut(name).ok_or(io::ErrorKind::NotFound)?;
        let mut changed = Vec::from(std::mem::take(file));
        changed[offset as usize..][..content.len()].copy_from_slice(&content);
        *file = changed.into();
        Ok(())
    }
}
