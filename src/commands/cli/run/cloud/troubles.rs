//! [`Troubles`] keeps what went wrong before the node had a cluster, and tells each in one Event.
//!
//! A trouble is a file in the run directory, named after the Event's reason. So it is told once, although the process may
//! restart before or after that.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use kagero_resource::Status;
use tracing::warn;

/// cloud-init writes a line into this file if downloads of the program have failed.
pub(super) const INSTALL_TROUBLE_PATH: &str = "/run/kagero-install-trouble";
pub(super) const METADATA_LATE: &str = "MetadataServiceLate";
const INSTALL_TROUBLE: &str = "InstallTrouble";
/// How much of cloud-init's file is read. An Event's message should stay below 1 KiB.
const TEXT_BYTES_MAX: u64 = 1_000;
/// The extension of a trouble's file once its Event is stored.
const TOLD: &str = "told";

/// The folder of the troubles.
#[derive(Clone)]
pub(super) struct Troubles(PathBuf);

impl Troubles {
    pub(super) fn new(run_dir: &Path) -> Self {
        Self(run_dir.join("troubles"))
    }

    /// Notes the text of cloud-init's file, if there is one.
    pub(super) fn note_installation(&self, file: &Path) {
        if let Some(text) = read(file) {
            self.note(INSTALL_TROUBLE, &text);
        }
    }

    /// Logs a trouble, and keeps it for [`Self::tell`].
    pub(super) fn note(&self, reason: &str, message: &str) {
        warn!(reason, "{message}");
        let file = self.0.join(reason);
        log_failure(
            &file,
            fs::create_dir_all(&self.0).and_then(|()| fs::write(&file, message)),
        );
    }

    /// Passes the reason and the message of each trouble that is not told yet to `write_event`.
    #[expect(clippy::disallowed_methods, reason = "at worst, it is told twice")]
    pub(super) async fn tell(&self, write_event: impl AsyncFn(&str, &str) -> Result<(), Status>) {
        for reason in [INSTALL_TROUBLE, METADATA_LATE] {
            let file = self.0.join(reason);
            let told = file.with_extension(TOLD);
            let message = read(&file).filter(|message| read(&told).as_ref() != Some(message));
            // After a failure the file stays for the next process.
            if let Some(message) = message
                && write_event(reason, &message).await.is_ok()
            {
                log_failure(&file, fs::rename(&file, told));
            }
        }
    }
}

/// The beginning of a file's text; `None` if there is no file or no text.
fn read(path: &Path) -> Option<String> {
    let mut bytes = Vec::new();
    match File::open(path).and_then(|file| file.take(TEXT_BYTES_MAX).read_to_end(&mut bytes)) {
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        result => log_failure(path, result.map(drop)),
    }
    Some(String::from_utf8_lossy(&bytes).trim().to_owned()).filter(|text| !text.is_empty())
}

fn log_failure(path: &Path, result: io::Result<()>) {
    if let Err(error) = result {
        warn!(%error, "cannot use {}: an Event about this node's start may be missing or repeated", path.display());
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::cell::RefCell;

    use super::*;

    /// The Events that a process with this run directory writes.
    pub(in crate::cli::run::cloud) async fn events(run_dir: &Path) -> Vec<String> {
        let events = RefCell::new(Vec::new());
        let record = async |reason: &str, message: &str| {
            events.borrow_mut().push(format!("{reason}: {message}"));
            Ok(())
        };
        Troubles::new(run_dir).tell(record).await;
        events.take()
    }

    #[tokio::test]
    async fn a_broken_download_is_told_once_although_the_process_restarts() {
        let folder = tempfile::tempdir().unwrap();
        let (troubles, file) = (Troubles::new(folder.path()), folder.path().join("install"));
        troubles.note_installation(&file);
        assert!(events(folder.path()).await.is_empty());
        fs::write(&file, "2 downloads failed\n").unwrap();
        troubles.note_installation(&file);
        troubles
            .tell(async |_: &str, _: &str| Err(Status::unavailable("stopping")))
            .await;
        assert_eq!(
            events(folder.path()).await,
            ["InstallTrouble: 2 downloads failed"]
        );
        troubles.note_installation(&file);
        assert!(events(folder.path()).await.is_empty());
    }
}
