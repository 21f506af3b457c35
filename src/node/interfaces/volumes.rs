//! [`VolumeStore`]: pods' volumes as directories on the node, for runtimes that mount paths.
//!
//! The files of ConfigMaps, Secrets and tokens are stored in the run directory, which should be a tmpfs, so that
//! Secrets are never written to a disk. `volumes/files.rs` writes them.

pub mod beneath;
mod carried;
mod disk;
mod errors;
mod files;
mod folder;
mod host_contents;
mod host_path;
mod kubelet_folder;
#[cfg(any(test, feature = "testing"))]
mod memory_disk;
pub mod message;
mod mount_points;
mod mounted;
mod moved;
mod reserve;
mod sized;
mod survey;

use std::collections::BTreeMap;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Component, Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::{fs, io};

use kagero_agent::bounds::PATH_BYTES_MAX;
use kagero_agent::{File, Mount, MountSource, PodDiskUse, Supply, Volume, VolumeContent};
use kagero_csi::volumes::PODS_FOLDER;
pub use kagero_transport::task::run_blocking;
use rustix::fs::statvfs;
use tokio::sync::Semaphore;

pub use self::disk::FolderDisk;
pub use self::errors::{RemoveError, VolumeError};
pub(crate) use self::folder::give_to_group;
use self::host_contents::HostContents;
pub use self::host_contents::{HOST_PATHS_MAX, HostMark, host_path_marks};
#[cfg(any(test, feature = "testing"))]
pub use self::memory_disk::MemoryDisk;
pub use self::survey::{REGISTRY_FOLDER, Reach, RuntimeFolders};
use super::trees;

/// Mode of the directories in a ConfigMap, Secret or token volume, as in Kubernetes. Each file's own mode says who may
/// read it, because a container may run as any user.
const VOLUME_MODE: u32 = 0o755;
/// Mode of an emptyDir, as in Kubernetes.
const EMPTY_DIR_MODE: u32 = 0o777;
/// Mode of an emptyDir in memory, as in Kubernetes: that of any new tmpfs.
const MEMORY_DIR_MODE: u32 = 0o1777;
/// Mode bits that are added if the volume's group (the pod's `fsGroup`) may write. They allow reading, writing and
/// entering a directory. They also include the setgid bit, which gives new files the same group.
const GROUP_WRITE_BITS: u32 = 0o2770;
/// Mode of the directories above the volumes. No other user of the node may enter these directories. Containers are not
/// affected, because each volume is mounted directly into its container.
pub const CLOSED_MODE: u32 = 0o700;
/// Mode of the directories above the volumes if containers run as ordinary processes of the host. Any user may pass
/// through these directories, but may not list them.
pub const PASSABLE_MODE: u32 = 0o711;

/// The directories where a node stores volumes.
#[derive(Clone, Debug)]
pub struct VolumeStore {
    /// The run directory, which is in memory.
    run_dir: PathBuf,
    /// The data directory, which is on disk.
    data_dir: PathBuf,
    /// Where other programs look for the pods' volumes.
    kubelet_dir: PathBuf,
    /// Mode of the directories above the volumes.
    parents_mode: u32,
    /// Whether this process sees the same file system as the container engine. A systemd service often sees a different
    /// one, because of `PrivateTmp`, `ProtectHome` or `ProtectSystem`.
    sees_host: bool,
    /// Held while a pod's large files are written, so that two such writes do not rely on the same free space.
    large_write_lock: Arc<Mutex<()>>,
    /// Holds the folders of PersistentVolumes instead of `data_dir`, in tests and in the simulation.
    other_disk: Option<Arc<dyn FolderDisk>>,
    runtime_folders: Option<RuntimeFolders>,
    host_contents: Arc<HostContents>,
}

impl VolumeStore {
    /// Stores volumes under `run_dir` (memory) and `data_dir` (disk). Other users cannot access the volumes. No
    /// directory is created yet.
    pub fn new(run_dir: impl Into<PathBuf>, data_dir: impl Into<PathBuf>) -> Self {
        let data_dir = data_dir.into();
        Self {
            run_dir: run_dir.into(),
            host_contents: Arc::new(HostContents::new(&data_dir)),
            data_dir,
            kubelet_dir: PODS_FOLDER.into(),
            parents_mode: CLOSED_MODE,
            sees_host: false,
            large_write_lock: Arc::default(),
            other_disk: None,
            runtime_folders: None,
        }
    }

    /// A store that has only the folders of PersistentVolumes, on `disk`. Its runtime must keep the other volumes of
    /// pods itself. Nothing is measured or unmounted.
    pub fn on_disk(disk: Arc<dyn FolderDisk>) -> Self {
        Self {
            other_disk: Some(disk),
            ..Self::new("", "")
        }
    }

    /// Where the folders of PersistentVolumes and their records are.
    pub fn disk(&self) -> Arc<dyn FolderDisk> {
        self.other_disk.clone().unwrap_or_else(|| {
            Arc::new(disk::HostDisk {
                dir: self.data_dir.join(folder::STORAGE_DIR),
                parents_mode: self.parents_mode,
            })
        })
    }

    /// The directory of the folders, unless they are on another [`FolderDisk`].
    pub(crate) fn storage_on_host(&self) -> Option<PathBuf> {
        self.other_disk
            .is_none()
            .then(|| self.data_dir.join(folder::STORAGE_DIR))
    }

    /// Configures the store for containers that run as ordinary processes of this host. The directories above the
    /// volumes get the mode `parents_mode`.
    #[must_use]
    pub fn for_host_processes(self, parents_mode: u32) -> Self {
        Self {
            parents_mode,
            sees_host: true,
            ..self
        }
    }

    /// A pod's directory in memory.
    pub fn memory_dir(&self, uid: &str) -> PathBuf {
        self.run_dir.join("pods").join(uid)
    }

    /// A pod's directory on disk.
    pub fn disk_dir(&self, uid: &str) -> PathBuf {
        self.data_dir.join("pods").join(uid)
    }

    /// Creates a pod's volumes, or updates their files.
    pub async fn write(&self, uid: &str, volumes: &[Volume]) -> Result<(), VolumeError> {
        let (store, uid, volumes) = (self.clone(), uid.to_owned(), volumes.to_vec());
        run_blocking(move || store.write_blocking(&uid, &volumes)).await
    }

    /// Removes all volumes of a pod.
    pub async fn remove(&self, uid: &str) -> Result<(), RemoveError> {
        let (store, uid) = (self.clone(), uid.to_owned());
        run_blocking(move || store.remove_blocking(&uid)).await
    }

    fn write_blocking(&self, uid: &str, volumes: &[Volume]) -> Result<(), VolumeError> {
        let has_large_files = reserve::has_large_files(volumes);
        for volume in volumes {
            let written = match &volume.content {
                VolumeContent::Files(files) => {
                    check_paths_inside(files)?;
                    let path = self.make_parent_dirs(&self.memory_dir(uid), volume);
                    path.and_then(|path| {
                        if has_large_files {
                            self.replace_large_files(&path, files, volume.group)
                        } else {
                            files::replace(&path, files, volume.group)
                        }
                    })
                }
                VolumeContent::Empty { memory } => {
                    let pod_dir = if *memory {
                        self.memory_dir(uid)
                    } else {
                        self.disk_dir(uid)
                    };
                    let path = self.make_parent_dirs(&pod_dir, volume);
                    path.and_then(|path| make_empty_dir(&path, EMPTY_DIR_MODE, volume.group))
                }
                VolumeContent::Memory { bytes } => {
                    let path = self.make_parent_dirs(&self.memory_dir(uid), volume);
                    path.and_then(|path| {
                        make_empty_dir(&path, MEMORY_DIR_MODE, volume.group)?;
                        mounted::mount_tmpfs(&path, *bytes)
                    })
                }
                VolumeContent::Nfs { source, options } => {
                    self.make_mounted_volume(uid, volume, |path| {
                        mounted::mount_nfs(path, source, options)
                    })
                }
                VolumeContent::Smb {
                    source,
                    options,
                    login,
                } => self.make_mounted_volume(uid, volume, |path| {
                    mounted::mount_smb(path, source, options, login.as_ref())
                }),
                VolumeContent::Folder { path } => {
                    let path = Path::new(path);
                    folder::mount_if_sized(&self.data_dir.join(folder::STORAGE_DIR), path)
                        .and_then(|()| folder::prepare(path, volume.group, self.sees_host))
                }
                VolumeContent::HostPath { path, kind } => {
                    self.host_contents.begin_use(uid, path);
                    host_path::ensure(Path::new(path), *kind, self.sees_host)
                }
            };
            written.map_err(|error| VolumeError::Write {
                volume: volume.name.clone(),
                reason: error.to_string(),
            })?;
        }
        Ok(())
    }

    /// Like [`files::replace`], but fails if the files would use space that is reserved for pods with small files.
    fn replace_large_files(
        &self,
        path: &Path,
        files: &[File],
        group: Option<u32>,
    ) -> io::Result<()> {
        let _guard = self
            .large_write_lock
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        reserve::check(&self.run_dir, &files::current_dir(path), files)?;
        files::replace(path, files, group)
    }

    /// Mounts a volume of a file server. The server decides who owns its files.
    fn make_mounted_volume(
        &self,
        uid: &str,
        volume: &Volume,
        mount: impl FnOnce(&Path) -> io::Result<()>,
    ) -> io::Result<()> {
        let path = self.make_parent_dirs(&self.memory_dir(uid), volume)?;
        if !path.is_dir() {
            make_dir(&path, EMPTY_DIR_MODE)?;
        }
        mount(&path)
    }

    /// Creates the directories above a volume. Returns the volume's path.
    fn make_parent_dirs(&self, pod_dir: &Path, volume: &Volume) -> io::Result<PathBuf> {
        let volumes = pod_dir.join("volumes");
        make_dirs(&volumes, self.parents_mode)?;
        Ok(volumes.join(&volume.name))
    }

    /// The path of a volume, in memory or on disk.
    pub fn path(&self, uid: &str, volume: &str) -> PathBuf {
        let in_memory = self.memory_dir(uid).join("volumes").join(volume);
        if in_memory.exists() {
            in_memory
        } else {
            self.disk_dir(uid).join("volumes").join(volume)
        }
    }

    /// The path on the host that `mount` refers to. For a `subPath`, missing directories are created, and the result
    /// has no symbolic links that a container could change. The path stays inside the volume, unless the volume is
    /// changed after this call.
    pub fn resolve(&self, uid: &str, mount: &Mount) -> io::Result<PathBuf> {
        let base = match &mount.source {
            MountSource::HostPath { path, .. } => PathBuf::from(path),
            MountSource::Volume(name) => self.path(uid, name),
            MountSource::Image(name) => {
                let text = format!("the files of the image {name} have no path on the host");
                return Err(io::Error::new(io::ErrorKind::Unsupported, text));
            }
        };
        if mount.sub_path.is_empty() {
            return Ok(base);
        }
        // The same mode as the volume itself, as in Kubernetes.
        let mode = fs::metadata(&base)?.permissions().mode() & 0o7777;
        let resolved = beneath::resolve(&base, &mount.sub_path, mode)?;
        if !matches!(mount.source, MountSource::Volume(_)) || !files::has_generations(&base) {
            return Ok(resolved);
        }
        if resolved.is_dir() {
            files::note_mount(&base, Path::new(&mount.sub_path))?;
        }
        // The resolved path is in a generation of the files, which the next change removes.
        Ok(base.join(&mount.sub_path))
    }

    /// Creates the folder of a PersistentVolume, unless it exists, and returns its path. `size` limits its content, in
    /// bytes.
    pub async fn make_folder(&self, name: &str, size: Option<u64>) -> Result<String, VolumeError> {
        let path = self.disk().make(name, size).await;
        path.map_err(|error| VolumeError::Write {
            volume: name.to_owned(),
            reason: error.to_string(),
        })
    }

    /// Whether the folder of a PersistentVolume exists.
    pub fn has_folder(&self, name: &str) -> bool {
        self.disk().exists(name)
    }

    /// Removes the folder of a PersistentVolume with everything in it.
    pub async fn remove_folder(&self, name: &str) -> Result<(), RemoveError> {
        let removed = self.disk().remove(name).await;
        removed.map_err(|error| RemoveError::Engine(error.to_string()))
    }

    /// Unmounts all volumes, so that the node's directories can be removed safely. If an NFS or SMB volume were still
    /// mounted, the removal would delete the server's files.
    pub async fn unmount_all(&self) -> Result<(), RemoveError> {
        if self.other_disk.is_some() {
            return Ok(());
        }
        let (dir, pods_dir) = (
            self.data_dir.join(folder::STORAGE_DIR),
            self.run_dir.join("pods"),
        );
        let unmounted = run_blocking(move || {
            for pod_dir in fs::read_dir(pods_dir).into_iter().flatten() {
                mounted::unmount_all(&pod_dir?.path().join("volumes"))?;
            }
            sized::unmount_all(&dir)
        });
        let unmounted = unmounted.await;
        unmounted.map_err(|error| RemoveError::Engine(error.to_string()))
    }

    /// Returns the disk's capacity and free space, and the space that each pod's emptyDirs use on the disk, by pod UID.
    pub async fn measure(&self, uids: &[String]) -> (Option<Supply>, BTreeMap<String, PodDiskUse>) {
        if self.other_disk.is_some() {
            return (None, BTreeMap::new());
        }
        let (store, uids) = (self.clone(), uids.to_vec());
        run_blocking(move || {
            let disk = statvfs(&store.data_dir).ok().map(|disk| Supply {
                available: disk.f_bavail * disk.f_frsize,
                capacity: disk.f_blocks * disk.f_frsize,
            });
            let measure_pod = |uid: &String| {
                let volumes = fs::read_dir(store.disk_dir(uid).join("volumes"));
                let volumes = volumes.into_iter().flatten().flatten().map(|volume| {
                    let name = volume.file_name().to_string_lossy().into_owned();
                    (name, trees::size(&volume.path()))
                });
                PodDiskUse {
                    volumes: volumes.collect(),
                    ..PodDiskUse::default()
                }
            };
            let usage_by_pod = uids.iter().map(|uid| (uid.clone(), measure_pod(uid)));
            (disk, usage_by_pod.collect())
        })
        .await
    }

    fn remove_blocking(&self, uid: &str) -> Result<(), RemoveError> {
        self.host_contents.end_use(uid);
        // A link that stays harms nobody, but a pod that stays does.
        if let Err(error) = self.unlink_volumes(uid) {
            tracing::warn!(uid, %error, "a pod's links stay in {}", self.kubelet_dir.display());
        }
        for dir in [self.memory_dir(uid), self.disk_dir(uid)] {
            let remove_error = |error| RemoveError::Engine(format!("{}: {error}", dir.display()));
            mounted::unmount_all(&dir.join("volumes")).map_err(remove_error)?;
            trees::remove(&dir).map_err(remove_error)?;
        }
        Ok(())
    }
}

/// Like [`run_blocking`], but first waits for one of `permits`. This limits the number of threads.
pub async fn run_blocking_with_permit<T: Send + 'static>(
    permits: &'static Semaphore,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    let permit = permits.acquire().await.expect("nothing closes a semaphore");
    // The permit moves to the thread, because the thread keeps running even if this future is dropped.
    run_blocking(move || {
        let _permit = permit;
        work()
    })
    .await
}

/// Creates a directory with this mode, or sets the mode of an existing one.
fn make_dir(path: &Path, mode: u32) -> io::Result<()> {
    match fs::create_dir(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    // Set the mode explicitly, because the umask of this process would remove some of its bits.
    fs::set_permissions(path, fs::Permissions::from_mode(mode))
}

/// Creates a directory and its missing parents, all with this mode. Existing ones are not changed.
pub fn make_dirs(path: &Path, mode: u32) -> io::Result<()> {
    if path.as_os_str().len() >= PATH_BYTES_MAX {
        return Err(io::Error::from(io::ErrorKind::InvalidFilename));
    }
    let missing: Vec<&Path> = path.ancestors().take_while(|dir| !dir.is_dir()).collect();
    missing
        .into_iter()
        .rev()
        .try_for_each(|dir| make_dir(dir, mode))
}

/// Fails if the path of a file could lead out of its volume.
fn check_paths_inside(files: &[File]) -> Result<(), VolumeError> {
    for file in files {
        let mut parts = Path::new(&file.path).components();
        if !parts.all(|part| matches!(part, Component::Normal(_))) {
            return Err(VolumeError::Path(file.path.clone()));
        }
    }
    Ok(())
}

/// Creates the directory of an emptyDir. An existing one is not changed, because its mode and owner are the pod's to set.
#[expect(clippy::disallowed_methods, reason = "a pod's start makes it again")]
fn make_empty_dir(path: &Path, mode: u32, group: Option<u32>) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    // It gets its name only when it is complete. No volume's name contains `~`.
    let new_dir = path.with_extension("new~");
    make_dir_with_group(&new_dir, mode, GROUP_WRITE_BITS, group)?;
    fs::rename(new_dir, path)
}

/// Creates a directory. If it has a `group`, that group gets the permissions `group_bits` in addition to `mode`.
fn make_dir_with_group(
    path: &Path,
    mode: u32,
    group_bits: u32,
    group: Option<u32>,
) -> io::Result<()> {
    let Some(group) = group else {
        return make_dir(path, mode);
    };
    make_dir(path, mode)?;
    set_group(path, group)?;
    fs::set_permissions(path, fs::Permissions::from_mode(mode | group_bits))
}

fn set_group(path: &Path, group: u32) -> io::Result<()> {
    chown(path, None, Some(group)).map_err(|error| {
        let message = format!("cannot give it to group {group} (fsGroup): {error}");
        io::Error::new(error.kind(), message)
    })
}

#[cfg(test)]
mod tests;
