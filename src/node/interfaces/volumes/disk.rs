//! [`FolderDisk`]: the file operations on the folders of PersistentVolumes. It makes no decisions, so that the
//! simulation can replace it and still run all of them (`node/volumes/folders.rs`).

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use async_trait::async_trait;
use kagero_durable::{DRAFT_PREFIX, sync_folder};

use super::{CLOSED_MODE, EMPTY_DIR_MODE, folder, make_dir, moved, run_blocking, sized};
use crate::objects::Pieces;

/// The directory of the records, beside the folders, so that both are on one disk. No pod can reach it.
const RECORDS_DIR: &str = ".records";
/// Where older releases keep the drafts of records, inside [`RECORDS_DIR`].
const UNFINISHED_RECORDS_DIR: &str = ".unfinished";

/// The place where a node keeps the folders of its PersistentVolumes, and a small record about each. A record is
/// stored under its folder's name, but is created and removed independently of the folder.
///
/// Whatever a method has changed must survive a power cut once the method has returned.
#[async_trait(?Send)]
pub trait FolderDisk: Debug + Send + Sync {
    /// The names of all folders, sorted.
    async fn list(&self) -> io::Result<Vec<String>>;

    /// Whether a folder exists.
    fn exists(&self, name: &str) -> bool;

    /// Whether an existing folder holds nothing.
    async fn is_empty(&self, name: &str) -> io::Result<bool>;

    /// Creates an empty folder, unless it exists. Returns the path that pods mount, which ends in `/` and `name`.
    /// `size` limits the content, in bytes.
    async fn make(&self, name: &str, size: Option<u64>) -> io::Result<String>;

    /// Removes a folder with everything in it. Succeeds if it does not exist.
    async fn remove(&self, name: &str) -> io::Result<()>;

    /// The content of a folder as one stream, which fails if the folder is missing.
    fn pack(&self, name: &str) -> Pieces;

    /// Creates a folder from the output of [`Self::pack`], and returns its path like [`Self::make`]. The folder appears
    /// under `name` only once it is complete.
    async fn unpack(&self, name: &str, size: Option<u64>, pieces: Pieces) -> io::Result<String>;

    /// All records, by name.
    async fn records(&self) -> io::Result<BTreeMap<String, Vec<u8>>>;

    /// Replaces a record in one step. `None` removes it.
    async fn write_record(&self, name: &str, content: Option<Vec<u8>>) -> io::Result<()>;

    /// Writes the first record of a folder that [`Self::make`] is to create, and may create that too. A power cut
    /// meanwhile may leave a damaged record beside the empty folder.
    #[doc(hidden)]
    async fn write_first_record(&self, name: &str, content: Vec<u8>) -> io::Result<()> {
        self.write_record(name, Some(content)).await
    }

    /// The space that is available for new folders, if that is known.
    #[doc(hidden)]
    async fn free_bytes(&self) -> io::Result<Option<u64>> {
        Ok(None)
    }
}

/// The folders in a directory of the host.
#[derive(Clone, Debug)]
pub(super) struct HostDisk {
    pub(super) dir: PathBuf,
    /// Mode of `dir` and of its parents, if they have to be created.
    pub(super) parents_mode: u32,
}

#[async_trait(?Send)]
impl FolderDisk for HostDisk {
    async fn list(&self) -> io::Result<Vec<String>> {
        let dir = self.dir.clone();
        run_blocking(move || {
            let mut names = names_in(&dir)?;
            // The other entries are the image files of folders with a size limit.
            names.retain(|name| name != RECORDS_DIR && dir.join(name).is_dir());
            Ok(names)
        })
        .await
    }

    async fn free_bytes(&self) -> io::Result<Option<u64>> {
        let dir = self.dir.clone();
        run_blocking(move || {
            // The directory is made with the first folder.
            let existing = dir.ancestors().find(|dir| dir.exists());
            let disk = rustix::fs::statvfs(existing.unwrap_or(&dir))?;
            Ok(Some(disk.f_bavail * disk.f_frsize))
        })
        .await
    }

    fn exists(&self, name: &str) -> bool {
        self.dir.join(name).is_dir()
    }

    async fn is_empty(&self, name: &str) -> io::Result<bool> {
        let path = self.dir.join(folder::validate_name(name)?);
        run_blocking(move || {
            // After a reboot, the folder's file system may not be mounted yet.
            sized::mount(&path)?;
            Ok(fs::read_dir(path)?.next().is_none())
        })
        .await
    }

    async fn make(&self, name: &str, size: Option<u64>) -> io::Result<String> {
        let (disk, name) = (self.clone(), name.to_owned());
        run_blocking(move || folder::make(&disk.dir, &name, disk.parents_mode, size)).await
    }

    async fn remove(&self, name: &str) -> io::Result<()> {
        let (dir, name) = (self.dir.clone(), name.to_owned());
        run_blocking(move || {
            folder::remove(&dir, &name)?;
            ignore_missing(sync_folder(&dir))
        })
        .await
    }

    fn pack(&self, name: &str) -> Pieces {
        moved::pack(self.dir.clone(), name.to_owned())
    }

    async fn unpack(&self, name: &str, size: Option<u64>, pieces: Pieces) -> io::Result<String> {
        moved::unpack(self.clone(), name.to_owned(), size, pieces).await
    }

    async fn records(&self) -> io::Result<BTreeMap<String, Vec<u8>>> {
        let dir = self.dir.join(RECORDS_DIR);
        run_blocking(move || {
            let mut records = BTreeMap::new();
            for name in names_in(&dir)? {
                if name != UNFINISHED_RECORDS_DIR && !name.starts_with(DRAFT_PREFIX) {
                    let content = fs::read(dir.join(&name));
                    ignore_missing(content.map(|content| drop(records.insert(name, content))))?;
                }
            }
            Ok(records)
        })
        .await
    }

    async fn write_record(&self, name: &str, content: Option<Vec<u8>>) -> io::Result<()> {
        let (disk, name) = (self.clone(), folder::validate_name(name)?.to_owned());
        run_blocking(move || {
            let dir = disk.dir.join(RECORDS_DIR);
            let Some(content) = content else {
                let removed = fs::remove_file(dir.join(name));
                return ignore_missing(removed.and_then(|()| sync_folder(&dir)));
            };
            folder::make_lasting_dirs(&disk.dir, disk.parents_mode)?;
            folder::make_lasting_dirs(&dir, CLOSED_MODE)?;
            kagero_durable::write(&dir.join(name), &content, 0o600)
        })
        .await
    }

    async fn write_first_record(&self, name: &str, content: Vec<u8>) -> io::Result<()> {
        let (disk, name) = (self.clone(), folder::validate_name(name)?.to_owned());
        run_blocking(move || {
            let dir = disk.dir.join(RECORDS_DIR);
            folder::make_lasting_dirs(&disk.dir, disk.parents_mode)?;
            folder::make_lasting_dirs(&dir, CLOSED_MODE)?;
            // With no sync in between, ext4 stores both in one transaction instead of three, which saves 40 KB.
            kagero_durable::write_in_place(&dir.join(&name), 0o600, |record| {
                record.write_all(&content)?;
                make_dir(&disk.dir.join(&name), EMPTY_DIR_MODE)
            })?;
            sync_folder(&disk.dir.join(&name))
        })
        .await
    }
}

/// The sorted names in a directory; none if it does not exist.
fn names_in(dir: &Path) -> io::Result<Vec<String>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut names = Vec::new();
    for entry in entries {
        names.extend(entry?.file_name().into_string().ok());
    }
    names.sort();
    Ok(names)
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn records_are_hidden_from_the_folders_and_outlive_them() {
        let dir = tempfile::tempdir().unwrap();
        let disk = HostDisk {
            dir: dir.path().join("storage"),
            parents_mode: CLOSED_MODE,
        };
        assert_eq!(disk.records().await.unwrap(), BTreeMap::new());
        disk.write_record("v", None).await.unwrap();
        for content in ["first", "second"] {
            disk.write_record("v", Some(content.into())).await.unwrap();
        }
        let path = disk.make("v", None).await.unwrap();
        assert_eq!(disk.list().await.unwrap(), ["v"]);
        assert!(disk.is_empty("v").await.unwrap());
        fs::write(format!("{path}/table"), "rows").unwrap();
        assert!(!disk.is_empty("v").await.unwrap());
        disk.remove("v").await.unwrap();
        let draft = disk.dir.join(RECORDS_DIR).join(format!("{DRAFT_PREFIX}0"));
        fs::write(draft, "left by a power cut").unwrap();
        let expected = [("v".to_owned(), b"second".to_vec())];
        assert_eq!(disk.records().await.unwrap(), expected.into());
        disk.write_record("v", None).await.unwrap();
        assert_eq!(disk.records().await.unwrap(), BTreeMap::new());
        assert!(disk.write_record("../v", None).await.is_err());
    }
}
