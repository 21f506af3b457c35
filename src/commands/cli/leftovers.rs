//! Removes the pods and the directory that remain after a local cluster (`kagero dev` or `kagero demo`) was killed.
//!
//! The process that runs a local cluster is the *owner* of the cluster's directory, and holds a lock on a file in it.
//! The kernel releases the lock when the process ends, even if the process is killed. So a directory whose file is not
//! locked is an *orphan*. The next start of `dev` or `demo` removes the orphan's pods, and then the directory.
//!
//! Only the pods of orphans are removed. Other pods may belong to a running cluster on the same container engine.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::Context;
use clap::ValueEnum;
use kagero_client::output::print_stderr;
use kagero_client::wait::{Deadline, Wait, not_yet};
use kagero_interfaces::runtime::{ContainerRuntime, RuntimeOptions};
use rustix::fs::{Mode, OFlags};
use tokio::time::{Instant, timeout};

use super::directory::{
    LOCK_FILE, NAME_PREFIX, RUNTIME_FILE, create_private_file, parent_candidates, try_lock_file,
};
use super::real_env::CLOSE_TIMEOUT;
use super::{RuntimeChoice, real_env};

/// A directory without a lock file counts as an orphan once it is this old. In a younger directory, the owner may be
/// about to create the lock file.
const ORPHAN_AGE_MIN: Duration = Duration::from_secs(60);
/// Timeout for each request to the container engine. It is long enough for a busy machine.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait for containers that a killed node had requested, and that the container engine is still creating.
/// This process cannot learn when the engine is done, because the engine answers only the node that sent the request. A
/// node waits equally long during a clean shutdown.
const LATE_CREATIONS_TIMEOUT: Duration = CLOSE_TIMEOUT;
/// Delay between two checks for containers that the engine has created late.
const LATE_CREATIONS_INTERVAL: Duration = Duration::from_millis(250);

/// Removes this user's orphaned directories and their pods, and prints a line for each directory. Errors are only
/// printed, so they do not keep a new cluster from starting.
pub async fn remove_orphans() {
    for parent in parent_candidates().into_iter().collect::<BTreeSet<_>>() {
        for (path, _lock) in lock_orphans(&parent) {
            let path_text = path.display();
            match remove_orphan(&path).await {
                Ok(container_count) => print_stderr(format_args!(
                    "removed what a killed cluster left: {path_text} and {container_count} containers"
                )),
                Err(error) => print_stderr(format_args!(
                    "cannot remove what a killed cluster left in {path_text}: {error:#}"
                )),
            }
        }
    }
}

/// Finds the orphaned directories in `parent`. Locks them, so that no other process removes them at the same time.
/// Returns each path with its locked file.
fn lock_orphans(parent: &Path) -> Vec<(PathBuf, File)> {
    let Ok(entries) = fs::read_dir(parent) else {
        return Vec::new(); // `parent` does not exist, or belongs to another user
    };
    let paths = entries.flatten().map(|entry| entry.path());
    let lock_orphan = |path: PathBuf| {
        let lock = is_own_cluster_directory(&path)
            .then(|| lock_if_orphan(&path))
            .flatten()?;
        Some((path, lock))
    };
    let mut orphans: Vec<_> = paths.filter_map(lock_orphan).collect();
    orphans.sort_by(|(a, _), (b, _)| a.cmp(b));
    orphans
}

/// Whether a directory has a name like `kagero-0123abcd` and belongs to this user. Any user may create such a directory
/// in `/tmp`. Another user's directory must not be trusted, because its content decides which pods are removed.
fn is_own_cluster_directory(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let digits = name.strip_prefix(NAME_PREFIX);
    digits.is_some_and(|digits| {
        digits.len() == 8 && digits.bytes().all(|digit| digit.is_ascii_hexdigit())
    }) && fs::symlink_metadata(path)
        .is_ok_and(|metadata| metadata.is_dir() && is_private(&metadata))
}

/// Whether a file belongs to this user, and no other user may write to it.
fn is_private(metadata: &fs::Metadata) -> bool {
    metadata.uid() == rustix::process::geteuid().as_raw() && metadata.mode() & 0o022 == 0
}

/// Locks a directory if no other process holds its lock. Returns `None` if the lock is held, and after any error.
fn lock_if_orphan(path: &Path) -> Option<File> {
    let lock = match open_nofollow(&path.join(LOCK_FILE)) {
        // The owner has not created the lock file yet, or was killed before it could.
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let modified_at = fs::metadata(path).and_then(|metadata| metadata.modified());
            age_of(modified_at.ok()?).filter(|age| *age > ORPHAN_AGE_MIN)?;
            create_private_file(&path.join(LOCK_FILE)).ok()?
        }
        lock => lock.ok()?,
    };
    let metadata = lock.metadata().ok()?;
    let is_private_file = metadata.is_file() && is_private(&metadata);
    (is_private_file && try_lock_file(&lock).unwrap_or(false)).then_some(lock)
}

/// Opens a file without following a link, and without blocking on a FIFO.
fn open_nofollow(path: &Path) -> io::Result<File> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    Ok(rustix::fs::open(path, flags, Mode::empty())?.into())
}

#[expect(
    clippy::disallowed_methods,
    reason = "file times come from the wall clock, and no simulation runs this code"
)]
fn age_of(time: SystemTime) -> Option<Duration> {
    SystemTime::now().duration_since(time).ok()
}

/// Removes an orphan's pods, then its directory. Returns how many containers there were.
async fn remove_orphan(path: &Path) -> anyhow::Result<usize> {
    let entries = fs::read_dir(path)?.collect::<Result<Vec<_>, _>>()?;
    let is_dir = |entry: &&fs::DirEntry| entry.file_type().is_ok_and(|kind| kind.is_dir());
    let node_directories = entries.iter().filter(is_dir).map(fs::DirEntry::path);
    // The nodes died together with the directory's owner, at an unknown time. Estimate that time by their last write to
    // a file.
    let idle_time = last_modified(path).and_then(age_of).unwrap_or_default();
    let died_at = Instant::now().checked_sub(idle_time);
    let mut container_count = 0;
    if let Some(choice) = runtime_of(path)? {
        for node_directory in node_directories {
            let runtime =
                real_env::runtime(choice, &RuntimeOptions::in_directory(&node_directory)).await?;
            // Only Docker goes on creating containers after a node has died.
            let died_at = died_at.filter(|_| choice == RuntimeChoice::Docker);
            container_count += remove_pods_of_dead_node(&*runtime, died_at).await?;
            runtime.clean_up_after_node().await?;
        }
    }
    kagero_interfaces::trees::remove(path)?;
    Ok(container_count)
}

/// The runtime of an orphan's pods; `None` if the owner was killed before it wrote the file [`RUNTIME_FILE`].
fn runtime_of(path: &Path) -> anyhow::Result<Option<RuntimeChoice>> {
    match fs::read_to_string(path.join(RUNTIME_FILE)) {
        Ok(name) => RuntimeChoice::from_str(&name, false)
            .map(Some)
            .map_err(|error| anyhow::anyhow!("{RUNTIME_FILE}: {error}")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// The latest modification time in a directory and its subdirectories.
fn last_modified(path: &Path) -> Option<SystemTime> {
    let entries = fs::read_dir(path).ok()?.flatten();
    let times = entries.flat_map(|entry| {
        let metadata = entry.metadata().ok();
        let newest_inside = metadata
            .as_ref()
            .filter(|metadata| metadata.is_dir())
            .and_then(|_| last_modified(&entry.path()));
        [
            metadata.and_then(|metadata| metadata.modified().ok()),
            newest_inside,
        ]
    });
    times.flatten().max()
}

/// Removes all pods of a node that no longer runs. `died_at` is `Some` if the node was killed. The function then also
/// waits for containers that the engine may still create. Returns how many containers there were.
pub async fn remove_pods_of_dead_node(
    runtime: &dyn ContainerRuntime,
    died_at: Option<Instant>,
) -> anyhow::Result<usize> {
    let quiet_at = died_at.map(|died_at| died_at + LATE_CREATIONS_TIMEOUT);
    let mut total = 0;
    let wait = Wait::new(Deadline::NEVER)
        .every(LATE_CREATIONS_INTERVAL)
        .quietly();
    wait.until(async || {
        let removed_count = remove_pods(runtime).await?;
        total += removed_count;
        if removed_count == 0 && quiet_at.is_none_or(|time| Instant::now() >= time) {
            return Ok(total);
        }
        not_yet("the engine may still create containers")
    })
    .await
}

/// Removes the pods that exist now. Returns how many containers there were.
pub async fn remove_pods(runtime: &dyn ContainerRuntime) -> anyhow::Result<usize> {
    let inventory = with_timeout(runtime.list()).await??;
    let mut pod_uids = BTreeSet::new();
    for container in &inventory.containers {
        pod_uids.insert(container.pod.uid.clone());
        with_timeout(runtime.remove_container(&container.id)).await??;
    }
    for sandbox in &inventory.sandboxes {
        pod_uids.insert(sandbox.pod.uid.clone());
        with_timeout(runtime.remove_sandbox(&sandbox.id)).await??;
    }
    for uid in &pod_uids {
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

    use kagero_interfaces::entropy::Entropy;
    use rustix::fs::FileType;

    use super::*;
    use crate::cli::directory::ClusterDirectory;

    #[test]
    fn a_directory_is_private_and_is_removed_on_drop() {
        let directory =
            ClusterDirectory::create(&mut Entropy::from_seed(7), RuntimeChoice::Docker).unwrap();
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
        let path_of = |name: &str| parent.path().join(name);
        let lock_of_running_cluster =
            ClusterDirectory::create_and_lock(&path_of("kagero-00000001"), 0o700)
                .unwrap()
                .unwrap();
        let lock_of_killed_cluster =
            ClusterDirectory::create_and_lock(&path_of("kagero-00000002"), 0o700)
                .unwrap()
                .unwrap();
        drop(lock_of_killed_cluster);
        // Neither is an orphan: the first directory is still being created, and the second is not named like a
        // cluster's directory.
        fs::create_dir(path_of("kagero-00000003")).unwrap();
        fs::create_dir(path_of("kagero-notes")).unwrap();
        let orphans = lock_orphans(parent.path());
        let paths: Vec<_> = orphans.iter().map(|(path, _)| path.clone()).collect();
        assert_eq!(paths, [path_of("kagero-00000002")]);
        assert!(
            lock_orphans(parent.path()).is_empty(),
            "an orphan that the previous call has locked should be skipped"
        );
        drop((lock_of_running_cluster, orphans));
        assert_eq!(lock_orphans(parent.path()).len(), 2);
    }

    #[test]
    fn directory_that_may_belong_to_another_program_is_not_an_orphan() {
        let parent = tempfile::tempdir().unwrap();
        let path_of = |name: &str| parent.path().join(name);
        let create_orphan = |name: &str| {
            drop(
                ClusterDirectory::create_and_lock(&path_of(name), 0o700)
                    .unwrap()
                    .unwrap(),
            );
        };
        // Returns the path of the missing lock file.
        let create_orphan_without_lock_file = |name: &str| {
            create_orphan(name);
            fs::remove_file(path_of(name).join(LOCK_FILE)).unwrap();
            path_of(name).join(LOCK_FILE)
        };
        create_orphan("kagero-00000001");
        // Three suspicious cases: the lock file is a link, the lock file is a FIFO, and all users may write to the directory.
        let other_lock = path_of("kagero-00000001").join(LOCK_FILE);
        std::os::unix::fs::symlink(
            other_lock,
            create_orphan_without_lock_file("kagero-00000002"),
        )
        .unwrap();
        let fifo_path = create_orphan_without_lock_file("kagero-00000003");
        rustix::fs::mknodat(rustix::fs::CWD, fifo_path, FileType::Fifo, Mode::RUSR, 0).unwrap();
        create_orphan("kagero-00000004");
        let world_writable = fs::Permissions::from_mode(0o777);
        fs::set_permissions(path_of("kagero-00000004"), world_writable).unwrap();
        let orphans = lock_orphans(parent.path());
        let paths: Vec<_> = orphans.iter().map(|(path, _)| path.clone()).collect();
        assert_eq!(paths, [path_of("kagero-00000001")]);
    }

    #[test]
    fn directory_of_another_user_is_not_an_orphan() {
        if !rustix::process::geteuid().is_root() {
            return; // only root can change a file's owner
        }
        let parent = tempfile::tempdir().unwrap();
        let path_of = |name: &str| parent.path().join(name);
        for name in ["kagero-00000001", "kagero-00000002", "kagero-00000003"] {
            drop(
                ClusterDirectory::create_and_lock(&path_of(name), 0o700)
                    .unwrap()
                    .unwrap(),
            );
        }
        let chown_to_nobody = |path| std::os::unix::fs::chown(path, Some(65_534), None).unwrap();
        chown_to_nobody(path_of("kagero-00000002"));
        chown_to_nobody(path_of("kagero-00000003").join(LOCK_FILE));
        let orphans = lock_orphans(parent.path());
        let paths: Vec<_> = orphans.iter().map(|(path, _)| path.clone()).collect();
        assert_eq!(paths, [path_of("kagero-00000001")]);
    }

    #[test]
    fn the_lock_of_a_removed_directory_cannot_be_held() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("kagero-00000001");
        let lock = ClusterDirectory::create_and_lock(&path, 0o700)
            .unwrap()
            .unwrap();
        drop(lock);
        let lock = File::open(path.join(LOCK_FILE)).unwrap();
        fs::remove_dir_all(&path).unwrap();
        assert!(!try_lock_file(&lock).unwrap());
    }
}
