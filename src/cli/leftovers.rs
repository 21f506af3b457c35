//! Removes the pods and directories that killed local clusters have left behind.
//!
//! The owner of a directory locks a file in it, and the kernel releases the lock however the owner ends. So a directory
//! without a lock holder is an orphan: the next start of `dev` or `demo` removes its pods, and then the directory. Pods
//! without a directory are never touched, because they may belong to a running cluster on the same container engine.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::Context;
use clap::ValueEnum;
use rustix::fs::{Mode, OFlags};
use tokio::time::{Instant, sleep, timeout};

use super::directory::{LOCK, PREFIX, RUNTIME, create_private, parents, try_lock_file};
use super::edges::CLOSE_TIMEOUT;
use super::{RuntimeChoice, edges, print_stderr};
use crate::env::runtime::{ContainerRuntime, RuntimeOptions};

/// A directory without a lock file counts as an orphan after this time. Before that, its owner may still be creating
/// it.
const ORPHAN_AGE_MIN: Duration = Duration::from_secs(60);
/// Timeout for each request to the container engine, on a busy machine.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long after a node was killed the container engine may still create containers that the node had requested. The
/// responses are lost with the node, so the only option is to wait. A node that stops normally waits equally long.
const LATE_CREATIONS_TIMEOUT: Duration = CLOSE_TIMEOUT;
/// Delay between two checks for such containers.
const LATE_CREATIONS_INTERVAL: Duration = Duration::from_millis(250);

/// Removes what killed clusters have left in directories that belong to this user, and prints a line for each. An error
/// does not prevent the start.
pub async fn collect() {
    for parent in parents().into_iter().collect::<BTreeSet<_>>() {
        for (path, _lock) in lock_orphans(&parent) {
            let path_text = path.display();
            match remove_orphan(&path).await {
                Ok(containers) => print_stderr(format_args!(
                    "removed what a killed cluster left: {path_text} and {containers} containers"
                )),
                Err(error) => print_stderr(format_args!(
                    "cannot remove what a killed cluster left in {path_text}: {error:#}"
                )),
            }
        }
    }
}

/// Finds and locks orphaned directories, so that no other start removes them at the same time.
fn lock_orphans(parent: &Path) -> Vec<(PathBuf, File)> {
    let Ok(entries) = fs::read_dir(parent) else {
        return Vec::new(); // not there, or another user's
    };
    let paths = entries.flatten().map(|entry| entry.path());
    let orphan = |path: PathBuf| {
        let lock = is_own_cluster_directory(&path)
            .then(|| lock_if_orphan(&path))
            .flatten()?;
        Some((path, lock))
    };
    let mut found: Vec<_> = paths.filter_map(orphan).collect();
    found.sort_by(|(a, _), (b, _)| a.cmp(b));
    found
}

/// Whether a directory has a name of this program's form and belongs to this user. Any user may create such a name in a
/// shared directory, and an orphan's content decides which pods are removed.
fn is_own_cluster_directory(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let digits = name.strip_prefix(PREFIX);
    digits.is_some_and(|digits| {
        digits.len() == 8 && digits.bytes().all(|digit| digit.is_ascii_hexdigit())
    }) && fs::symlink_metadata(path).is_ok_and(|meta| meta.is_dir() && is_private(&meta))
}

/// Whether a file belongs to this user, and no other user may write to it.
fn is_private(meta: &fs::Metadata) -> bool {
    meta.uid() == rustix::process::geteuid().as_raw() && meta.mode() & 0o022 == 0
}

/// Locks a directory that no process holds. In case of doubt it counts as held.
fn lock_if_orphan(path: &Path) -> Option<File> {
    let lock = match open_nofollow(&path.join(LOCK)) {
        // The owner has not created the lock file yet, or was killed before it could.
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let modified_at = fs::metadata(path).and_then(|meta| meta.modified());
            age_of(modified_at.ok()?).filter(|age| *age > ORPHAN_AGE_MIN)?;
            create_private(&path.join(LOCK)).ok()?
        }
        lock => lock.ok()?,
    };
    let meta = lock.metadata().ok()?;
    let is_private_file = meta.is_file() && is_private(&meta);
    (is_private_file && try_lock_file(&lock).unwrap_or(false)).then_some(lock)
}

/// Opens a file without following a link, and without blocking on a FIFO.
fn open_nofollow(path: &Path) -> io::Result<File> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    Ok(rustix::fs::open(path, flags, Mode::empty())?.into())
}

#[expect(
    clippy::disallowed_methods,
    reason = "a file's age is told by the wall clock, and no simulation runs this"
)]
fn age_of(time: SystemTime) -> Option<Duration> {
    SystemTime::now().duration_since(time).ok()
}

/// Removes an orphan's pods, then its directory. Returns how many containers there were.
async fn remove_orphan(path: &Path) -> anyhow::Result<usize> {
    let entries = fs::read_dir(path)?.collect::<Result<Vec<_>, _>>()?;
    let is_dir = |entry: &&fs::DirEntry| entry.file_type().is_ok_and(|kind| kind.is_dir());
    let nodes = entries.iter().filter(is_dir).map(fs::DirEntry::path);
    // The nodes died with the directory's owner, no earlier than their last write to a file.
    let idle_time = last_modified(path).and_then(age_of).unwrap_or_default();
    let died_at = Instant::now().checked_sub(idle_time);
    let mut containers = 0;
    if let Some(choice) = runtime_of(path)? {
        for node in nodes {
            let runtime = edges::runtime(choice, &RuntimeOptions::below(&node)).await?;
            let died_at = died_at.filter(|_| choice == RuntimeChoice::Docker);
            containers += clear(&*runtime, died_at).await?;
            runtime.retire().await?;
        }
    }
    fs::remove_dir_all(path)?;
    Ok(containers)
}

/// The runtime of an orphan's pods; `None` if the file was not written yet.
fn runtime_of(path: &Path) -> anyhow::Result<Option<RuntimeChoice>> {
    match fs::read_to_string(path.join(RUNTIME)) {
        Ok(name) => RuntimeChoice::from_str(&name, false)
            .map(Some)
            .map_err(|error| anyhow::anyhow!("{RUNTIME}: {error}")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// The latest modification time in a directory and its subdirectories.
fn last_modified(path: &Path) -> Option<SystemTime> {
    let entries = fs::read_dir(path).ok()?.flatten();
    let times = entries.flat_map(|entry| {
        let meta = entry.metadata().ok();
        let below = meta
            .as_ref()
            .filter(|meta| meta.is_dir())
            .and_then(|_| last_modified(&entry.path()));
        [meta.and_then(|meta| meta.modified().ok()), below]
    });
    times.flatten().max()
}

/// Removes all pods of a node that does not run. If the node was killed at `died_at`, also waits for containers that the
/// engine may still create. Returns how many containers there were.
pub async fn clear(
    runtime: &dyn ContainerRuntime,
    died_at: Option<Instant>,
) -> anyhow::Result<usize> {
    let until = died_at.map(|died_at| died_at + LATE_CREATIONS_TIMEOUT);
    let mut total = 0;
    loop {
        let removed = wipe(runtime).await?;
        total += removed;
        if removed == 0 && until.is_none_or(|until| Instant::now() >= until) {
            return Ok(total);
        }
        sleep(LATE_CREATIONS_INTERVAL).await;
    }
}

/// Removes the pods that exist now. Returns how many containers there were.
pub async fn wipe(runtime: &dyn ContainerRuntime) -> anyhow::Result<usize> {
    let inventory = with_timeout(runtime.list()).await??;
    let mut uids = BTreeSet::new();
    for container in &inventory.containers {
        uids.insert(container.pod.uid.clone());
        with_timeout(runtime.remove_container(&container.id)).await??;
    }
    for sandbox in &inventory.sandboxes {
        uids.insert(sandbox.pod.uid.clone());
        with_timeout(runtime.remove_sandbox(&sandbox.id)).await??;
    }
    for uid in &uids {
        with_timeout(runtime.remove_pod(uid)).await??;
    }
    Ok(inventory.containers.len() + inventory.sandboxes.len())
}

/// Waits for the container engine's answer, with a timeout.
async fn with_timeout<T>(request: impl Future<Output = T>) -> anyhow::Result<T> {
    let result = timeout(ENGINE_TIMEOUT, request).await;
    result.with_context(|| {
        let seconds = ENGINE_TIMEOUT.as_secs();
        format!("the container engine does not answer in {seconds} s")
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use rustix::fs::FileType;

    use super::*;
    use crate::cli::directory::Directory;
    use crate::env::entropy::Entropy;

    #[test]
    fn a_directory_is_private_and_is_removed_on_drop() {
        let directory =
            Directory::create(&mut Entropy::from_seed(7), RuntimeChoice::Docker).unwrap();
        let path = directory.path().to_owned();
        let mode = fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o700);
        assert!(is_own_cluster_directory(&path), "{}", path.display());
        assert_eq!(runtime_of(&path).unwrap(), Some(RuntimeChoice::Docker));
        drop(directory);
        assert!(!path.exists());
    }

    #[test]
    fn only_an_unlocked_directory_is_an_orphan() {
        let parent = tempfile::tempdir().unwrap();
        let at = |name: &str| parent.path().join(name);
        let living = Directory::create_and_lock(&at("kagero-00000001"), 0o700)
            .unwrap()
            .unwrap();
        let killed = Directory::create_and_lock(&at("kagero-00000002"), 0o700)
            .unwrap()
            .unwrap();
        drop(killed);
        // One is still being created, the other does not have this program's name format.
        fs::create_dir(at("kagero-00000003")).unwrap();
        fs::create_dir(at("kagero-notes")).unwrap();
        let found = lock_orphans(parent.path());
        let paths: Vec<_> = found.iter().map(|(path, _)| path.clone()).collect();
        assert_eq!(paths, [at("kagero-00000002")]);
        assert!(
            lock_orphans(parent.path()).is_empty(),
            "a locked orphan is skipped"
        );
        drop((living, found));
        assert_eq!(lock_orphans(parent.path()).len(), 2);
    }

    #[test]
    fn directory_that_may_belong_to_another_program_is_not_an_orphan() {
        let parent = tempfile::tempdir().unwrap();
        let at = |name: &str| parent.path().join(name);
        let killed = |name: &str| {
            drop(
                Directory::create_and_lock(&at(name), 0o700)
                    .unwrap()
                    .unwrap(),
            )
        };
        let no_lock = |name: &str| {
            killed(name);
            fs::remove_file(at(name).join(LOCK)).unwrap();
            at(name).join(LOCK)
        };
        killed("kagero-00000001");
        // A link to another lock; a FIFO, which would block; a directory to which all users may write.
        let elsewhere = at("kagero-00000001").join(LOCK);
        std::os::unix::fs::symlink(elsewhere, no_lock("kagero-00000002")).unwrap();
        let pipe = no_lock("kagero-00000003");
        rustix::fs::mknodat(rustix::fs::CWD, pipe, FileType::Fifo, Mode::RUSR, 0).unwrap();
        killed("kagero-00000004");
        let open = fs::Permissions::from_mode(0o777);
        fs::set_permissions(at("kagero-00000004"), open).unwrap();
        let found = lock_orphans(parent.path());
        let paths: Vec<_> = found.iter().map(|(path, _)| path.clone()).collect();
        assert_eq!(paths, [at("kagero-00000001")]);
    }

    #[test]
    fn directory_of_another_user_is_not_an_orphan() {
        if !rustix::process::geteuid().is_root() {
            return; // only root can change a file's owner
        }
        let parent = tempfile::tempdir().unwrap();
        let at = |name: &str| parent.path().join(name);
        for name in ["kagero-00000001", "kagero-00000002", "kagero-00000003"] {
            drop(
                Directory::create_and_lock(&at(name), 0o700)
                    .unwrap()
                    .unwrap(),
            );
        }
        let chown_to_nobody = |path| std::os::unix::fs::chown(path, Some(65_534), None).unwrap();
        chown_to_nobody(at("kagero-00000002"));
        chown_to_nobody(at("kagero-00000003").join(LOCK));
        let found = lock_orphans(parent.path());
        let paths: Vec<_> = found.iter().map(|(path, _)| path.clone()).collect();
        assert_eq!(paths, [at("kagero-00000001")]);
    }

    #[test]
    fn the_lock_of_a_removed_directory_cannot_be_held() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("kagero-00000001");
        let lock = Directory::create_and_lock(&path, 0o700).unwrap().unwrap();
        drop(lock);
        let lock = File::open(path.join(LOCK)).unwrap();
        fs::remove_dir_all(&path).unwrap();
        assert!(!try_lock_file(&lock).unwrap());
    }
}
