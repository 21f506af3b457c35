//! Termination message files (`terminationMessagePath`), in which containers can say why they ended.
//!
//! These files are on the node's disk, like everything else that a container writes, so only the disk limits their
//! size. Only the end of a file is read.

use std::fs;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use kagero_agent::bounds::MESSAGE_BYTES_MAX;
use rustix::fs::OFlags;

use super::{VolumeStore, make_dirs};

/// Mode of a message file. Any user in the container may write. Users of the node cannot list the parent directory.
const FILE_MODE: u32 = 0o666;
/// Message files are kept for this many attempts (runs) of a container: the newest attempt and the one before.
const ATTEMPTS_KEPT: u32 = 2;

impl VolumeStore {
    fn message_path(&self, uid: &str, container: &str, attempt: u32) -> PathBuf {
        let dir = self.disk_dir(uid).join("messages");
        dir.join(format!("{container}.{attempt}"))
    }

    /// Creates the empty file for one attempt of a container, and removes the file of an old attempt.
    pub fn create_message_file(
        &self,
        uid: &str,
        container: &str,
        attempt: u32,
    ) -> io::Result<PathBuf> {
        if let Some(old_attempt) = attempt.checked_sub(ATTEMPTS_KEPT) {
            // If this fails, the file is removed with the pod.
            let _ = fs::remove_file(self.message_path(uid, container, old_attempt));
        }
        let path = self.message_path(uid, container, attempt);
        if let Some(dir) = path.parent() {
            make_dirs(dir, self.parents_mode)?;
        }
        fs::write(&path, "")?;
        fs::set_permissions(&path, fs::Permissions::from_mode(FILE_MODE))?;
        Ok(path)
    }

    /// The last [`MESSAGE_BYTES_MAX`] bytes of an attempt's message file; "" if the attempt wrote nothing.
    pub fn message(&self, uid: &str, container: &str, attempt: u32) -> String {
        // A file that is missing or not readable counts as empty.
        read_tail(&self.message_path(uid, container, attempt)).unwrap_or_default()
    }
}

/// The end of a file as text.
pub fn read_tail(path: &Path) -> io::Result<String> {
    // The container may have replaced the file. `NOFOLLOW` refuses a link to a file of the host, and `NONBLOCK` keeps a
    // FIFO from blocking the node.
    let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK;
    let mut options = fs::OpenOptions::new();
    let options = options.read(true).custom_flags(flags.bits().cast_signed());
    read_file_tail(options.open(path)?)
}

/// The end of an open file as text. Fails if it is not a regular file.
pub fn read_file_tail(mut file: fs::File) -> io::Result<String> {
    let metadata = file.metadata()?;
    if !metadata.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    let length = metadata.len();
    file.seek(SeekFrom::Start(
        length.saturating_sub(MESSAGE_BYTES_MAX as u64),
    ))?;
    let mut text = Vec::new();
    file.take(MESSAGE_BYTES_MAX as u64).read_to_end(&mut text)?;
    Ok(String::from_utf8_lossy(&text).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_what_a_container_wrote_is_its_message() {
        let dir = tempfile::tempdir().unwrap();
        let store = VolumeStore::new(dir.path().join("run"), dir.path().join("data"));
        let first_file = store.create_message_file("u", "c", 0).unwrap();
        assert_eq!(store.message("u", "c", 0), "");
        let text = format!("{}no database", "x".repeat(1 << 20));
        fs::write(&first_file, text).unwrap();
        let message = store.message("u", "c", 0);
        assert_eq!(message.len(), MESSAGE_BYTES_MAX);
        assert!(message.ends_with("no database"));
        store.create_message_file("u", "c", 1).unwrap();
        assert!(first_file.exists());
        store.create_message_file("u", "c", 2).unwrap();
        assert!(!first_file.exists());
        assert_eq!(store.message("u", "c", 0), "");
    }

    #[test]
    fn termination_message_that_is_a_link_or_pipe_is_not_read() {
        let dir = tempfile::tempdir().unwrap();
        let [secret, link, fifo] = ["secret", "link", "fifo"].map(|name| dir.path().join(name));
        fs::write(&secret, "of the host").unwrap();
        std::os::unix::fs::symlink(&secret, &link).unwrap();
        let mode = rustix::fs::Mode::RWXU;
        rustix::fs::mknodat(rustix::fs::CWD, &fifo, rustix::fs::FileType::Fifo, mode, 0).unwrap();
        assert!(read_tail(&link).is_err());
        assert!(read_tail(&fifo).is_err());
        assert_eq!(read_tail(&secret).unwrap(), "of the host");
    }
}
