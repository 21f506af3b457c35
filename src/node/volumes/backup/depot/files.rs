//! The files of a repository in the object store.

use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::LocalBoxFuture;
use kagero_interfaces::objects::{Objects, ObjectsError};
use kagero_interfaces::repositories::{Failure, Files, Repository};

/// The time limit for one request. Enough for a file of some MB on a slow line.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
/// A file is held in memory, and a worker may have written it.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// Waits for the answer to a request.
pub(super) async fn ask<T>(
    objects: &dyn Objects,
    request: LocalBoxFuture<'_, Result<T, ObjectsError>>,
) -> Result<T, Failure> {
    let answer = tokio::time::timeout(REQUEST_TIMEOUT, request).await;
    let answer = answer.map_err(|_| silence(objects.url()))?;
    answer.map_err(|error| Failure::Store(error.to_string()))
}

pub(super) fn silence(store: &str) -> Failure {
    Failure::Store(format!(
        "{store} did not answer within {} s; check that the store is up, and that this node reaches it",
        REQUEST_TIMEOUT.as_secs()
    ))
}

/// One folder of the object store, which no name can leave.
pub(super) struct StoredFiles {
    pub(super) objects: Rc<dyn Objects>,
    pub(super) folder: String,
    pub(super) may_remove: bool,
}

impl StoredFiles {
    fn object(&self, name: &str) -> Result<String, Failure> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-/".contains(&byte);
        if name.len() > 200 || !name.bytes().all(is_plain) {
            return Err(Failure::Refused(format!(
                "{name:.80} is not a name in a repository"
            )));
        }
        Ok(format!("{}/{name}", self.folder))
    }
}

#[async_trait(?Send)]
impl Files for StoredFiles {
    async fn list(&self, folder: &str) -> Result<Vec<(String, u64)>, Failure> {
        let (root, folder) = (self.object("")?, self.object(folder)?);
        let listed = ask(&*self.objects, self.objects.list_sizes(&folder)).await?;
        let relative =
            |(name, size): (String, u64)| Some((name.strip_prefix(&root)?.to_owned(), size));
        Ok(listed.into_iter().filter_map(relative).collect())
    }

    async fn read(&self, name: &str, part: Option<Range<u64>>) -> Result<Option<Bytes>, Failure> {
        let name = self.object(name)?;
        let read = match part {
            Some(part) if part.end.saturating_sub(part.start) > FILE_BYTES_MAX => {
                return Err(Failure::Refused(format!(
                    "a part of {name} is too large to read"
                )));
            }
            Some(part) => self.objects.read_part(&name, part),
            None => self.objects.read(&name, FILE_BYTES_MAX),
        };
        ask(&*self.objects, read).await
    }

    async fn write(&self, name: &str, pieces: Vec<Bytes>) -> Result<(), Failure> {
        let name = self.object(name)?;
        ask(&*self.objects, self.objects.create(&name, pieces))
            .await
            .map(drop)
    }

    async fn remove(&self, name: &str) -> Result<(), Failure> {
        let name = self.object(name)?;
        if !self.may_remove {
            return Err(Failure::Refused(format!("only pruning may remove {name}")));
        }
        ask(&*self.objects, self.objects.delete(&name)).await
    }
}

struct Counted(Rc<dyn Files>, Rc<Cell<u64>>);

/// The same repository, which adds the bytes that it has taken to `uploaded`.
pub(crate) fn counted(mut repository: Repository, uploaded: &Rc<Cell<u64>>) -> Repository {
    repository.files = Rc::new(Counted(repository.files, uploaded.clone()));
    repository
}

#[async_trait(?Send)]
impl Files for Counted {
    async fn list(&self, folder: &str) -> Result<Vec<(String, u64)>, Failure> {
        self.0.list(folder).await
    }

    async fn read(&self, name: &str, part: Option<Range<u64>>) -> Result<Option<Bytes>, Failure> {
        self.0.read(name, part).await
    }

    async fn write(&self, name: &str, pieces: Vec<Bytes>) -> Result<(), Failure> {
        let bytes: usize = pieces.iter().map(Bytes::len).sum();
        self.0.write(name, pieces).await?;
        self.1.update(|sum| sum + bytes as u64);
        Ok(())
    }

    async fn remove(&self, name: &str) -> Result<(), Failure> {
        self.0.remove(name).await
    }
}

#[cfg(test)]
mod tests {
    use kagero_interfaces::testing::objects::MemoryObjectStore;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_writer_stays_in_its_folder_and_only_adds() {
        let files = StoredFiles {
            objects: MemoryObjectStore::default().as_objects(),
            folder: "a/b".to_owned(),
            may_remove: false,
        };
        for content in ["first", "second"] {
            files.write("data/1", vec![content.into()]).await.unwrap();
        }
        assert!(matches!(
            files.remove("data/1").await,
            Err(Failure::Refused(_))
        ));
        assert_eq!(
            files.list("data/").await.unwrap(),
            [("data/1".to_owned(), 5)]
        );
        for name in ["../c/config", "%2e%2e/c", "a\\b"] {
            assert!(matches!(
                files.read(name, None).await,
                Err(Failure::Refused(_))
            ));
        }
    }
}
