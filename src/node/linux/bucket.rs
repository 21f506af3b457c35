//! [`Bucket`]: implements the trait [`Objects`]. It stores objects in a folder (`file://`), S3 (`s3://`), Azure Blob
//! Storage (`az://`) or Google Cloud Storage (`gs://`).
//!
//! It uses the crate `object_store`, which takes credentials from the usual variables (`AWS_*`, `AZURE_*`, `GOOGLE_*`)
//! or from the machine's own identity.

use std::ffi::OsString;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::{self, StreamExt, TryStreamExt};
use kagero_interfaces::objects::{LISTED_NAMES_MAX, Objects, ObjectsError, Pieces};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{
    Error, GetOptions, ObjectStore, ObjectStoreExt, PutMode, PutPayload, WriteMultipart,
};
use tokio::sync::OnceCell;
use url::Url;

pub use self::abilities::{Report, check, check_until_fine, examine, examine_until_usable};
use self::remedy::Cause;

mod abilities;
mod remedy;
mod remote;

/// Timeout for connecting.
const CONNECT_TIMEOUT: &str = "5s";
/// Timeout for one request. It must be long enough to transfer the largest snapshot. For small objects the caller sets
/// a shorter timeout.
const REQUEST_TIMEOUT: &str = "240s";
/// How long a store may take to give a deleted version. The client repeats a request that a store does not implement.
const VERSION_TIMEOUT: Duration = Duration::from_secs(3);
/// Size of the parts in which a large object is transferred. S3 allows 10,000 parts, so an object has at most 80 GB.
const PART_BYTES: usize = 8 << 20;
/// The maximum number of parts that are transferred at the same time. One connection carries 50 to 100 MB/s.
const CONCURRENT_PARTS_MAX: usize = 4;
/// Prefixes of the environment variables for credentials, regions and endpoints.
const VARIABLE_PREFIXES: [&str; 3] = ["AWS_", "AZURE_", "GOOGLE_"];
/// The supported URL schemes.
const SCHEMES: [&str; 4] = ["file", "s3", "az", "gs"];

/// Why a URL cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum BucketError {
    /// The text is not a URL of a supported form.
    #[error(
        "`{0}` is not a supported URL: expected file:///FOLDER, s3://BUCKET/PATH, az://CONTAINER/PATH or gs://BUCKET/PATH"
    )]
    Url(String),
    /// The folder of a `file://` URL does not exist. Kagero does not create the folder, because its file system may
    /// just not be mounted.
    #[error("no such folder: {0}")]
    NoFolder(String),
    /// The client could not be created.
    #[error("{0}")]
    Client(#[from] Error),
}

/// Parses the URL of an object store. Checks only the syntax, and not whether the store exists.
pub fn parse(text: &str) -> Result<Url, BucketError> {
    let invalid_url = || BucketError::Url(text.to_owned());
    let url = Url::parse(text).map_err(|_| invalid_url())?;
    let has_location = if url.scheme() == "file" {
        url.host_str().is_none() && url.path().len() > 1
    } else {
        url.host_str().is_some_and(|bucket| !bucket.is_empty())
    };
    let is_valid = SCHEMES.contains(&url.scheme()) && has_location && url.query().is_none();
    is_valid.then_some(url).ok_or_else(invalid_url)
}

/// A client for one object store. All object names are relative to the path in the URL.
pub struct Bucket {
    url: String,
    store: Arc<dyn ObjectStore>,
    /// The folder of a `file://` store.
    folder: Option<PathBuf>,
    /// Whether it has conditional writes. The first write finds out.
    has_conditions: OnceCell<bool>,
}

impl Bucket {
    /// Opens the store at a URL. Does not connect yet.
    pub fn open(text: &str) -> Result<Self, BucketError> {
        // Skip variables that are not valid Unicode, because they cannot be settings of an object store.
        let to_strings = |(name, value): (OsString, OsString)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        };
        Self::open_with(text, std::env::vars_os().filter_map(to_strings))
    }

    /// Like [`Self::open`], but a folder may be missing. Each operation fails until it is there.
    #[doc(hidden)]
    pub fn open_even_if_missing(text: &str) -> Result<Self, BucketError> {
        match Self::open(text) {
            Err(BucketError::NoFolder(folder)) => {
                let prefix =
                    Path::from_absolute_path(folder.trim_end_matches('/')).map_err(Error::from)?;
                Ok(Self {
                    url: text.trim_end_matches('/').to_owned(),
                    store: Arc::new(PrefixStore::new(
                        LocalFileSystem::new().with_fsync(true),
                        prefix,
                    )),
                    folder: Some(folder.into()),
                    has_conditions: OnceCell::new_with(Some(true)),
                })
            }
            opened => opened,
        }
    }

    /// Like [`Self::open`], with the given environment variables.
    fn open_with(
        text: &str,
        variables: impl Iterator<Item = (String, String)>,
    ) -> Result<Self, BucketError> {
        let url = parse(text)?;
        let mut root_folder = None;
        let store: Arc<dyn ObjectStore> = if url.scheme() == "file" {
            let folder = url.to_file_path();
            let folder: PathBuf = folder.map_err(|()| BucketError::Url(text.to_owned()))?;
            if !folder.is_dir() {
                return Err(BucketError::NoFolder(folder.display().to_string()));
            }
            root_folder = Some(folder.clone());
            // With `fsync`, a file is synced, then gets its name by a link or a rename, and then its folder is synced.
            Arc::new(LocalFileSystem::new_with_prefix(folder)?.with_fsync(true))
        } else {
            let is_store_variable = |name: &str| {
                VARIABLE_PREFIXES
                    .iter()
                    .any(|prefix| name.starts_with(prefix))
            };
            let timeouts = [
                ("timeout", REQUEST_TIMEOUT),
                ("connect_timeout", CONNECT_TIMEOUT),
            ];
            let timeouts = timeouts.map(|(key, value)| (key.to_owned(), value.to_owned()));
            let options = variables
                .filter(|(name, _)| is_store_variable(name))
                .chain(timeouts);
            remote::open(&url, options)?
        };
        let url = text.trim_end_matches('/').to_owned();
        Ok(Self {
            url,
            store,
            has_conditions: OnceCell::new_with(root_folder.is_some().then_some(true)),
            folder: root_folder,
        })
    }

    /// The error for a failed request, with what the operator can do about it.
    fn failure(&self, operation: &'static str, name: &str, error: &Error) -> ObjectsError {
        let reason = remedy::explain(error, self.folder.is_some());
        self.error(operation, name, &reason)
    }

    /// Returns false if the store says that the object exists.
    async fn put(&self, name: &str, payload: PutPayload, mode: PutMode) -> Result<bool, Error> {
        match self
            .store
            .put_opts(&Path::from(name), payload, mode.into())
            .await
        {
            Ok(_) => Ok(true),
            Err(Error::AlreadyExists { .. } | Error::Precondition { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Creates a test object twice.
    async fn try_conditions(&self) -> Result<bool, ObjectsError> {
        let name = format!("{}-twice", abilities::test_name());
        let mut is_written = true;
        for _ in 0..2 {
            is_written = match self
                .put(&name, abilities::CONTENT.into(), PutMode::Create)
                .await
            {
                Err(error) if Cause::of(&error) == Cause::Unsupported => return Ok(false),
                result => result.map_err(|error| self.failure("write", &name, &error))?,
            };
        }
        if let Err(error) = self.delete(&name).await {
            tracing::warn!(%error, "a test object stays in the store");
        }
        Ok(!is_written)
    }

    /// Returns an error if the folder of a `file://` store has vanished (it was probably unmounted). Without this
    /// check, the store would seem empty, and a write would recreate the folder on the wrong file system.
    async fn check_mounted(&self, operation: &'static str, name: &str) -> Result<(), ObjectsError> {
        let Some(folder) = &self.folder else {
            return Ok(());
        };
        let metadata = tokio::fs::metadata(folder).await;
        let missing_error = |reason: &dyn std::fmt::Display| {
            let reason = format!("the folder does not exist any more ({reason}); is it mounted?");
            self.error(operation, name, &reason)
        };
        match metadata {
            Ok(metadata) if metadata.is_dir() => Ok(()),
            Ok(_) => Err(missing_error(&"no folder")),
            Err(error) => Err(missing_error(&error)),
        }
    }
}

#[async_trait(?Send)]
impl Objects for Bucket {
    fn url(&self) -> &str {
        &self.url
    }

    async fn create(&self, name: &str, pieces: Vec<Bytes>) -> Result<bool, ObjectsError> {
        self.check_mounted("write", name).await?;
        let mode = if self.has_conditional_writes().await? {
            PutMode::Create
        } else {
            // Unlike the answer to HEAD, this one names the cause of a failure. An object's content is not read.
            match self.store.get(&Path::from(name)).await {
                Ok(_) => return Ok(false),
                Err(Error::NotFound { .. }) => PutMode::Overwrite,
                Err(error) => return Err(self.failure("write", name, &error)),
            }
        };
        let written = self.put(name, pieces.into_iter().collect(), mode).await;
        written.map_err(|error| self.failure("write", name, &error))
    }

    async fn has_conditional_writes(&self) -> Result<bool, ObjectsError> {
        self.has_conditions
            .get_or_try_init(|| self.try_conditions())
            .await
            .copied()
    }

    async fn keeps_deleted(&self, name: &str) -> Result<bool, ObjectsError> {
        self.check_mounted("write", name).await?;
        let path = Path::from(name);
        let written = self.store.put(&path, abilities::CONTENT.into()).await;
        let written = written.map_err(|error| self.failure("write", name, &error))?;
        self.delete(name).await?;
        // Some stores name a version although they keep none, so only reading it tells.
        let Some(version) = written.version else {
            return Ok(false);
        };
        let options = GetOptions {
            version: Some(version),
            ..GetOptions::default()
        };
        let read = tokio::time::timeout(VERSION_TIMEOUT, self.store.get_opts(&path, options));
        // A refusal is no answer: reading a version needs a permission of its own, which nothing else does.
        Ok(matches!(read.await, Ok(Ok(_))))
    }

    async fn read_part(&self, name: &str, part: Range<u64>) -> Result<Option<Bytes>, ObjectsError> {
        self.check_mounted("read", name).await?;
        let path = Path::from(name);
        match self.store.get_range(&path, part.clone()).await {
            Ok(content) => Ok(Some(content)),
            Err(Error::NotFound { .. }) => Ok(None),
            // Stores refuse a part without any byte, as of an object that was cut off.
            Err(error) => match self.store.head(&path).await {
                Ok(meta) if part.start >= meta.size.min(part.end) => Ok(Some(Bytes::new())),
                _ => Err(self.failure("read", name, &error)),
            },
        }
    }

    async fn read(&self, name: &str, bytes_max: u64) -> Result<Option<Bytes>, ObjectsError> {
        self.check_mounted("read", name).await?;
        let response = match self.store.get(&Path::from(name)).await {
            Ok(response) => response,
            Err(Error::NotFound { .. }) => return Ok(None),
            Err(error) => return Err(self.failure("read", name, &error)),
        };
        let bytes = response.meta.size;
        if bytes > bytes_max {
            let reason =
                format!("it has {bytes} bytes, more than the expected maximum of {bytes_max}");
            return Err(self.error("read", name, &reason));
        }
        let body = response.bytes().await;
        body.map(Some)
            .map_err(|error| self.failure("read", name, &error))
    }

    async fn upload(&self, name: &str, mut pieces: Pieces) -> Result<u64, ObjectsError> {
        self.check_mounted("write", name).await?;
        let upload = self.store.put_multipart(&Path::from(name)).await;
        let upload = upload.map_err(|error| self.failure("write", name, &error))?;
        let mut parts = WriteMultipart::new_with_chunk_size(upload, PART_BYTES);
        let mut bytes = 0;
        let result = loop {
            match pieces.next().await {
                None => break Ok(()),
                Some(Err(error)) => break Err(error.to_string()),
                Some(Ok(piece)) => {
                    if let Err(error) = parts.wait_for_capacity(CONCURRENT_PARTS_MAX).await {
                        break Err(remedy::explain(&error, self.folder.is_some()));
                    }
                    bytes += piece.len() as u64;
                    parts.put(piece);
                }
            }
        };
        if let Err(reason) = result {
            // If the abort fails, the uploaded parts remain, but they are not visible as an object. The store's
            // lifecycle rules remove the parts, if such rules are configured.
            if let Err(error) = parts.abort().await {
                tracing::warn!(name, %error, "cannot remove the parts of an object that was not finished");
            }
            return Err(self.error("write", name, &reason));
        }
        let finished = parts.finish().await;
        finished.map_err(|error| self.failure("write", name, &error))?;
        Ok(bytes)
    }

    async fn download(&self, name: &str) -> Result<Option<Pieces>, ObjectsError> {
        self.check_mounted("read", name).await?;
        let path = Path::from(name);
        let size = match self.store.head(&path).await {
            Ok(meta) => meta.size,
            Err(Error::NotFound { .. }) => return Ok(None),
            Err(error) => return Err(self.failure("read", name, &error)),
        };
        let store = Arc::clone(&self.store);
        let parts = stream::iter((0..size).step_by(PART_BYTES)).map(move |begin| {
            let (store, path) = (Arc::clone(&store), path.clone());
            let end = size.min(begin + PART_BYTES as u64);
            async move { store.get_range(&path, begin..end).await }
        });
        let parts = parts
            .buffered(CONCURRENT_PARTS_MAX)
            .map_err(io::Error::other);
        Ok(Some(parts.boxed_local()))
    }

    async fn list(&self, folder: &str) -> Result<Vec<String>, ObjectsError> {
        let objects = self.list_sizes(folder).await?;
        Ok(objects.into_iter().map(|(name, _)| name).collect())
    }

    async fn list_sizes(&self, folder: &str) -> Result<Vec<(String, u64)>, ObjectsError> {
        self.check_mounted("list", folder).await?;
        let objects = self.store.list(Some(&Path::from(folder)));
        let names = objects.map_ok(|object| (object.location.to_string(), object.size));
        let names: Result<Vec<_>, Error> = names.take(LISTED_NAMES_MAX + 1).try_collect().await;
        let mut names = names.map_err(|error| self.failure("list", folder, &error))?;
        if names.len() > LISTED_NAMES_MAX {
            let reason = format!(
                "there are more than {LISTED_NAMES_MAX} objects; does another program use it?"
            );
            return Err(self.error("list", folder, &reason));
        }
        names.sort();
        Ok(names)
    }

    async fn delete(&self, name: &str) -> Result<(), ObjectsError> {
        self.check_mounted("delete", name).await?;
        match self.store.delete(&Path::from(name)).await {
            Err(error) if Cause::of(&error) != Cause::NoObject => {
                Err(self.failure("delete", name, &error))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod server;
#[cfg(test)]
mod tests {
    use super::server::{Flaw, Server};
    use super::*;

    #[test]
    fn a_url_must_name_a_folder_or_bucket() {
        for valid_url in [
            "file:///var/k",
            "s3://b",
            "s3://b/p",
            "az://c/p",
            "gs://b/p/q",
        ] {
            parse(valid_url).unwrap();
        }
        for invalid_text in [
            "",
            "/var/k",
            "file://k",
            "file:///",
            "http://b/p",
            "s3:///p",
            "gs://b?x=y",
        ] {
            let error = parse(invalid_text).unwrap_err().to_string();
            assert!(error.contains(&format!("`{invalid_text}`")), "{error}");
        }
        let error = Bucket::open("file:///nowhere/at/all").err().unwrap();
        assert_eq!(error.to_string(), "no such folder: /nowhere/at/all");
    }

    #[test]
    fn opening_a_bucket_does_not_connect_to_a_server() {
        for url in ["s3://b/p", "gs://b/p"] {
            assert_eq!(
                Bucket::open(url).map(|bucket| bucket.url).ok().as_deref(),
                Some(url)
            );
        }
    }

    #[tokio::test]
    async fn a_missing_folder_is_an_error_and_is_not_recreated() {
        let temp_dir = tempfile::tempdir().unwrap();
        let folder = temp_dir.path().join("store");
        std::fs::create_dir(&folder).unwrap();
        let bucket = Bucket::open(&format!("file://{}", folder.display())).unwrap();
        assert!(bucket.create("a", vec![Bytes::new()]).await.unwrap());
        std::fs::remove_dir_all(&folder).unwrap();
        let results = [
            bucket.create("a", vec![Bytes::new()]).await.err(),
            bucket.read("a", 9).await.err(),
            bucket.list("").await.err(),
            bucket.delete("a").await.err(),
        ];
        for error in results {
            let error = error.unwrap().to_string();
            assert!(error.contains("is it mounted?"), "{error}");
        }
        assert!(!folder.exists());
    }

    #[tokio::test]
    async fn a_large_object_exists_only_once_it_is_complete() {
        let folder = tempfile::tempdir().unwrap();
        let bucket = Bucket::open(&format!("file://{}", folder.path().display())).unwrap();
        let piece = |byte: u8| Ok(Bytes::from(vec![byte; PART_BYTES / 2 + 1]));
        let read_error = Err(io::Error::other("the disk is gone"));
        let pieces = stream::iter([piece(1), piece(2), piece(3), read_error]);
        let error = bucket
            .upload("v/1", pieces.boxed_local())
            .await
            .unwrap_err();
        assert!(error.to_string().contains("the disk is gone"), "{error}");
        assert!(bucket.download("v/1").await.unwrap().is_none());
        let pieces = stream::iter([piece(1), piece(2), piece(3)]);
        let bytes = bucket.upload("v/1", pieces.boxed_local()).await.unwrap();
        let downloaded = bucket.download("v/1").await.unwrap().unwrap();
        let downloaded: Vec<Bytes> = downloaded.try_collect().await.unwrap();
        let (downloaded, piece_bytes) = (downloaded.concat(), PART_BYTES / 2 + 1);
        assert_eq!(
            (downloaded.len(), bytes),
            (3 * piece_bytes, 3 * piece_bytes as u64)
        );
        let boundaries = [
            0,
            piece_bytes - 1,
            piece_bytes,
            2 * piece_bytes,
            3 * piece_bytes - 1,
        ];
        assert_eq!(boundaries.map(|index| downloaded[index]), [1, 1, 2, 3, 3]);
    }

    /// Checks the guarantees that the archive (the cluster's backup) relies on. Most importantly, an object is never
    /// overwritten. So if several nodes create the same object, only one succeeds, and only that node may restore the
    /// cluster.
    async fn assert_archive_guarantees(bucket: &Bucket) {
        let pieces = |text: &'static str| vec![Bytes::from_static(b"> "), text.into()];
        assert!(bucket.create("a/2", pieces("two")).await.unwrap());
        assert!(bucket.create("a/b/1", pieces("one")).await.unwrap());
        assert!(!bucket.create("a/2", pieces("three")).await.unwrap());
        assert_eq!(bucket.read("a/2", 5).await.unwrap().unwrap(), "> two");
        assert_eq!(bucket.read("a/3", 5).await.unwrap(), None);
        let error = bucket.read("a/2", 4).await.unwrap_err().to_string();
        assert!(error.contains("it has 5 bytes"), "{error}");
        assert_eq!(bucket.list("a/").await.unwrap(), ["a/2", "a/b/1"]);
        assert_eq!(bucket.list("c/").await.unwrap(), [""; 0]);
        bucket.delete("a/2").await.unwrap();
        bucket.delete("a/2").await.unwrap();
        assert_eq!(bucket.list("a/").await.unwrap(), ["a/b/1"]);
    }

    #[tokio::test]
    async fn an_object_in_a_folder_is_never_overwritten() {
        let folder = tempfile::tempdir().unwrap();
        let url = format!("file://{}", folder.path().display());
        assert_archive_guarantees(&Bucket::open(&url).unwrap()).await;
    }

    /// A client for the test server, with this access key.
    fn client(server: &Server, access_key_id: &str) -> Bucket {
        let endpoint = format!("http://{}", server.address());
        let variables = [
            ("AWS_ENDPOINT", endpoint.as_str()),
            ("AWS_ALLOW_HTTP", "true"),
            ("AWS_REGION", "nowhere-1"),
            ("AWS_ACCESS_KEY_ID", access_key_id),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
            ("UNRELATED_VARIABLE", "ignored"),
        ];
        let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
        Bucket::open_with("s3://backups/one/", variables.into_iter()).unwrap()
    }

    #[actix::test]
    async fn an_object_in_a_bucket_is_never_overwritten() {
        for flaw in [
            Flaw::default(),
            Flaw::IgnoresConditions,
            Flaw::RefusesConditions,
        ] {
            let server = Server::start_with("backups", "me", flaw);
            let bucket = client(&server, "me");
            assert_eq!(
                bucket.has_conditional_writes().await,
                Ok(flaw == Flaw::default())
            );
            assert_archive_guarantees(&bucket).await;
            assert_eq!(
                server.keys(),
                ["one/a/b/1"],
                "keys should be below the URL's path"
            );
        }
    }

    #[actix::test]
    async fn an_access_denied_error_names_the_bucket() {
        let server = Server::start("backups", "me");
        let unauthorized_client = client(&server, "somebody");
        let results = [
            unauthorized_client
                .create("a", vec![Bytes::new()])
                .await
                .err(),
            unauthorized_client.read("a", 9).await.err(),
            unauthorized_client.list("a/").await.err(),
            unauthorized_client.delete("a").await.err(),
        ];
        for error in results {
            let error = error.unwrap().to_string();
            assert!(error.contains("s3://backups/one"), "{error}");
            assert!(error.contains("AccessDenied"), "{error}");
            assert!(error.contains("check this node's credentials"), "{error}");
        }
        assert_eq!(server.keys(), [""; 0]);
    }

    #[actix::test]
    async fn the_check_names_what_a_store_lacks_and_leaves_nothing() {
        for (flaw, expected) in [
            (Flaw::IgnoresConditions, "no conditional writes"),
            (Flaw::RefusesConditions, "no conditional writes"),
            (Flaw::ListsLate, "strong consistency"),
            (Flaw::NoBulkDelete, "AWS_DISABLE_BULK_DELETE"),
            (Flaw::NoMultipart, "needs multipart uploads"),
        ] {
            let server = Server::start_with("backups", "me", flaw);
            let error = check(&client(&server, "me")).await.unwrap_err();
            assert!(error.reason.contains(expected), "{error}");
            let has_last_step = error.reason.contains("needs multipart uploads");
            assert_eq!(has_last_step, flaw != Flaw::NoBulkDelete, "{error}");
            assert_eq!(server.keys(), [""; 0]);
        }
    }

    #[actix::test]
    async fn the_check_notices_kept_versions_and_a_refused_question_is_no_fault() {
        for (flaw, is_noticed) in [
            (Flaw::default(), false),
            (Flaw::KeepsVersions, true),
            (Flaw::HidesVersions, false),
            (Flaw::NamesVersions, false),
        ] {
            let server = Server::start_with("backups", "me", flaw);
            let report = examine(&client(&server, "me")).await;
            assert_eq!(report.advice.is_some(), is_noticed, "{flaw:?}");
            assert_eq!(report.faults.len(), 1, "it lacks only multipart uploads");
            assert_eq!(server.keys(), [""; 0]);
        }
    }

    #[tokio::test]
    async fn a_folder_that_comes_late_gives_sizes_and_parts() {
        let parent = tempfile::tempdir().unwrap();
        let folder = parent.path().join("store");
        let bucket =
            Bucket::open_even_if_missing(&format!("file://{}/", folder.display())).unwrap();
        assert!(bucket.create("a/b", vec!["whole".into()]).await.is_err());
        std::fs::create_dir(&folder).unwrap();
        assert!(bucket.create("a/b", vec!["whole".into()]).await.unwrap());
        assert!(folder.join("a/b").exists());
        assert_eq!(
            bucket.list_sizes("a/").await.unwrap(),
            [("a/b".to_owned(), 5)]
        );
        for (part, content) in [(1..3, "ho"), (3..9, "le"), (5..9, ""), (2..2, "")] {
            assert_eq!(
                bucket.read_part("a/b", part).await.unwrap().unwrap(),
                content
            );
        }
        assert_eq!(bucket.read_part("a/c", 0..1).await, Ok(None));
    }

    #[tokio::test]
    async fn a_folder_passes_the_check() {
        let folder = tempfile::tempdir().unwrap();
        let bucket = Bucket::open(&format!("file://{}", folder.path().display())).unwrap();
        assert_eq!(
            tokio::join!(check(&bucket), check(&bucket)),
            (Ok(()), Ok(()))
        );
        assert_eq!(bucket.list("").await.unwrap(), [""; 0]);
    }

    /// A power cut while saving leaves the file that was being written, under another name.
    #[tokio::test]
    async fn an_unfinished_file_is_no_object_and_reading_a_folder_creates_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let bucket = Bucket::open(&format!("file://{}", folder.path().display())).unwrap();
        assert_eq!(bucket.list("a/b/").await.unwrap(), [""; 0]);
        assert_eq!(bucket.read("a/b/c", 9).await.unwrap(), None);
        assert!(bucket.download("a/b/c").await.unwrap().is_none());
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
        std::fs::write(folder.path().join("a#1"), "torn").unwrap();
        assert_eq!(bucket.list("").await.unwrap(), [""; 0]);
        assert!(bucket.create("a", vec!["whole".into()]).await.unwrap());
        assert_eq!(bucket.read("a", 9).await.unwrap().unwrap(), "whole");
    }
}
