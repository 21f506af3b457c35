//! Stores layers on the disk. A layer's content is in `layers/<diff id>/fs`. The diff id is the digest of the layer's
//! uncompressed tar archive. All images and all nodes of the machine share these directories.
//!
//! A layer is either complete or absent, because it is unpacked into a `.part` directory and then renamed. A process
//! holds an exclusive lock on a layer while it writes or removes the layer. A process holds a shared lock while it needs
//! a layer that no image refers to yet.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::{fs, io};

use kagero_image_format::digest::Digest;

use crate::layer::LayerSummary;
use crate::lock::{Lock, LockKind};

/// Images contain setuid programs and devices, so only root may access them.
pub(crate) const FOLDER_MODE: u32 = 0o700;
/// The directory with a layer's content.
const CONTENT_DIR: &str = "fs";
/// The file with a layer's size and its [`LayerSummary::implicit_dirs`]: the directories for which the tar archive has
/// no entry of their own. Zero bytes separate the values.
const METADATA_FILE: &str = "facts";
/// A marker file that exists until the layer has been synced to the disk. It contains the kernel's boot id from the
/// time when the layer was written. If the current boot id differs, the machine has restarted before the sync.
const UNSYNCED_MARKER: &str = "unsynced";
const PART_SUFFIX: &str = ".part";
const BOOT_ID_PATH: &str = "/proc/sys/kernel/random/boot_id";

/// The layers of one image store, and their lock files.
#[derive(Clone, Debug)]
pub(crate) struct Layers {
    layers_dir: PathBuf,
    locks_dir: PathBuf,
}

/// The result of locking a layer.
pub(crate) enum LayerLock {
    /// The layer exists. The caller may use it while it holds this shared lock.
    Present(Lock),
    /// The layer does not exist. The caller may write it while it holds this exclusive lock.
    Missing(Lock),
    /// Another process is writing or removing the layer.
    Busy,
}

impl Layers {
    pub fn open(store: &Path) -> io::Result<Self> {
        let layers = Self {
            layers_dir: store.join("layers"),
            locks_dir: store.join("locks"),
        };
        for directory in [store, &layers.layers_dir, &layers.locks_dir] {
            kagero_durable::create_folders(directory, FOLDER_MODE)?;
        }
        Ok(layers)
    }

    /// Where a layer's content is, or would be.
    pub fn content_dir(&self, id: &Digest) -> PathBuf {
        self.layers_dir.join(id.hex()).join(CONTENT_DIR)
    }

    pub fn lock_file(&self, name: &str) -> PathBuf {
        self.locks_dir.join(name)
    }

    /// Whether the layer exists and is complete. If the machine crashed before the layer was synced, it is incomplete.
    pub fn has(&self, id: &Digest) -> bool {
        let layer = self.layers_dir.join(id.hex());
        layer.join(CONTENT_DIR).is_dir() && !is_damaged_by_crash(&layer)
    }

    pub fn metadata(&self, id: &Digest) -> io::Result<LayerSummary> {
        let path = self.layers_dir.join(id.hex()).join(METADATA_FILE);
        read_metadata(&path).map_err(|error| {
            let path = path.display();
            let text =
                format!("{path}: {error}; remove its folder, then pull or import the image again");
            io::Error::new(error.kind(), text)
        })
    }

    pub fn try_lock(&self, id: &Digest) -> io::Result<LayerLock> {
        let lock_path = self.lock_file(id.hex());
        if self.has(id) {
            let lock_result = Lock::try_take(&lock_path, LockKind::Shared)?;
            return Ok(lock_result
                .filter(|_| self.has(id))
                .map_or(LayerLock::Busy, LayerLock::Present));
        }
        let lock_result = Lock::try_take(&lock_path, LockKind::Exclusive)?;
        Ok(lock_result
            .filter(|_| !self.has(id))
            .map_or(LayerLock::Busy, LayerLock::Missing))
    }

    /// Like [`try_lock`](Self::try_lock), but waits while another process is writing or removing the layer.
    pub fn wait_for_lock(&self, id: &Digest) -> io::Result<LayerLock> {
        loop {
            match self.try_lock(id)? {
                LayerLock::Busy => drop(Lock::wait(&self.lock_file(id.hex()), LockKind::Shared)?),
                lock_result => return Ok(lock_result),
            }
        }
    }

    /// Returns an unused name, with its lock, for unpacking a layer whose id is not known yet.
    pub fn reserve_name(&self) -> io::Result<(String, Lock)> {
        let mut index = 0_u64;
        loop {
            let name = format!("import-{index}");
            if let Some(lock) = Lock::try_take(&self.lock_file(&name), LockKind::Exclusive)? {
                return Ok((name, lock));
            }
            index += 1;
        }
    }

    /// Takes the lock for downloading a blob from a registry; `None` if another pull holds it.
    pub fn try_lock_download(
        &self,
        registry: &str,
        blob: &Digest,
    ) -> io::Result<Option<DownloadLock>> {
        let key = Digest::of(format!("{registry} {blob}").as_bytes());
        let name = format!("pull-{}", key.hex());
        let file = self.lock_file(&name);
        let lock = Lock::try_take(&file, LockKind::Exclusive)?;
        Ok(lock.map(|lock| DownloadLock {
            name,
            file,
            _lock: lock,
        }))
    }

    /// Creates an empty directory to unpack into, and removes any leftovers of an interrupted attempt. The caller must hold
    /// the lock for `name`.
    pub fn create_partial_layer(&self, name: &str) -> io::Result<PartialLayer> {
        let part = self.layers_dir.join(format!("{name}{PART_SUFFIX}"));
        remove_all(&part)?;
        fs::create_dir(&part)?;
        fs::create_dir(part.join(CONTENT_DIR))?;
        Ok(PartialLayer(part))
    }

    /// Adds an unpacked layer to the store. The layer must be missing, and the caller must hold its exclusive lock.
    pub fn commit(
        &self,
        part: PartialLayer,
        id: &Digest,
        summary: &LayerSummary,
    ) -> io::Result<()> {
        write_metadata(&part.0.join(METADATA_FILE), summary)?;
        fs::write(part.0.join(UNSYNCED_MARKER), fs::read(BOOT_ID_PATH)?)?;
        // The layer's name must never be on the disk without its marker.
        kagero_durable::sync_folder(&part.0)?;
        let layer = self.layers_dir.join(id.hex());
        // A crash may have left a damaged copy. If that lost its marker first, the rest of it would look whole.
        remove_all(&layer.join(CONTENT_DIR))?;
        remove_all(&layer)?;
        #[expect(clippy::disallowed_methods, reason = "`sync` makes it last")]
        fs::rename(&part.0, layer)?;
        std::mem::forget(part); // the directory was renamed, so `Drop` has nothing to remove
        Ok(())
    }

    /// Like [`Self::commit`], unless another pull or import has finished first. Takes the layer's lock, and returns it.
    pub fn commit_if_missing(
        &self,
        part: PartialLayer,
        id: &Digest,
        summary: &LayerSummary,
    ) -> io::Result<Lock> {
        match self.wait_for_lock(id)? {
            LayerLock::Present(lock) => Ok(lock),
            LayerLock::Missing(lock) => self.commit(part, id, summary).map(|()| lock),
            LayerLock::Busy => unreachable!("`wait_for_lock` returns only when the layer is free"),
        }
    }

    /// Waits until all layers are on the disk.
    pub fn sync(&self) -> io::Result<()> {
        let markers: Vec<PathBuf> = self
            .directory_names()?
            .into_iter()
            // By the end of the sync, such a name may be that of another layer.
            .filter(|name| !name.ends_with(PART_SUFFIX))
            .map(|name| self.layers_dir.join(name).join(UNSYNCED_MARKER))
            .collect();
        let markers: Vec<_> = markers
            .into_iter()
            .filter(|marker| marker.exists() && !marker.parent().is_some_and(is_damaged_by_crash))
            .collect();
        if markers.is_empty() {
            return Ok(());
        }
        let disk = fs::File::open(&self.layers_dir)?;
        rustix::fs::syncfs(&disk)?;
        for marker in &markers {
            ignore_missing(fs::remove_file(marker))?;
        }
        // Sync the removals too. Otherwise a crash could restore a marker, and a good layer would count as damaged.
        Ok(rustix::fs::syncfs(&disk)?)
    }

    /// Removes unneeded layers, unfinished layers, and layers damaged by a crash. Skips layers that are locked.
    /// `list_needed` returns the layers that images currently use.
    pub fn sweep(&self, list_needed: impl Fn() -> io::Result<BTreeSet<Digest>>) -> io::Result<()> {
        let should_keep = |name: &str, needed: &BTreeSet<Digest>| {
            needed.iter().any(|id| id.hex() == name)
                && !is_damaged_by_crash(&self.layers_dir.join(name))
        };
        let directory_names = self.directory_names()?;
        let needed_before = list_needed()?;
        for name in directory_names {
            let id = name.strip_suffix(PART_SUFFIX).unwrap_or(&name);
            let path = self.layers_dir.join(&name);
            if should_keep(&name, &needed_before) {
                continue;
            }
            let lock_path = self.lock_file(id);
            // Check again under the lock, because a new image may have started to use the layer meanwhile.
            if let Some(_guard) = Lock::try_take(&lock_path, LockKind::Exclusive)?
                && !should_keep(&name, &list_needed()?)
            {
                // Rename the layer first, so that it disappears for all readers at once, even if the removal is slow.
                let part = self.layers_dir.join(format!("{id}{PART_SUFFIX}"));
                if path != part {
                    remove_all(&part)?;
                    kagero_durable::rename(&path, &part)?;
                }
                remove_all(&part)?;
                ignore_missing(fs::remove_file(&lock_path))?;
            }
        }
        Ok(())
    }

    fn directory_names(&self) -> io::Result<Vec<String>> {
        let entries = fs::read_dir(&self.layers_dir)?;
        let names = entries
            .map(|entry| entry.map(|entry| entry.file_name().to_string_lossy().into_owned()));
        names.collect()
    }
}

/// Keeps other pulls from downloading the same blob from the same registry. This lock is separate from the layer's own
/// lock. If a download held the layer's lock, a hostile registry could offer a popular layer and then stall. That would
/// block pulls of this layer from other registries.
pub(crate) struct DownloadLock {
    name: String,
    file: PathBuf,
    _lock: Lock,
}

impl DownloadLock {
    /// The name to pass to [`Layers::create_partial_layer`].
    pub fn name(&self) -> &str {
        &self.name
    }
}

impl Drop for DownloadLock {
    fn drop(&mut self) {
        // A failure is harmless: the lock file is empty, and the next download of this blob reuses it.
        let _ = fs::remove_file(&self.file);
    }
}

/// The temporary directory of a layer that is being written. Dropping this value without a commit removes the directory.
pub(crate) struct PartialLayer(PathBuf);

impl PartialLayer {
    pub fn content_dir(&self) -> PathBuf {
        self.0.join(CONTENT_DIR)
    }
}

impl Drop for PartialLayer {
    fn drop(&mut self) {
        if let Err(error) = remove_all(&self.0) {
            tracing::warn!(path = %self.0.display(), %error, "cannot remove an unfinished layer; it is tried again later");
        }
    }
}

/// Whether the machine went down before the layer was on the disk.
fn is_damaged_by_crash(layer: &Path) -> bool {
    match fs::read(layer.join(UNSYNCED_MARKER)) {
        Ok(boot_id) => !fs::read(BOOT_ID_PATH).is_ok_and(|current_id| current_id == boot_id),
        Err(_) => false,
    }
}

fn write_metadata(path: &Path, summary: &LayerSummary) -> io::Result<()> {
    let mut text = summary.bytes.to_string().into_bytes();
    for directory in &summary.implicit_dirs {
        text.push(0);
        text.extend(directory.as_os_str().as_bytes());
    }
    fs::write(path, text)
}

fn read_metadata(path: &Path) -> io::Result<LayerSummary> {
    let text = fs::read(path)?;
    let mut parts = text.split(|byte| *byte == 0);
    let bytes = parts
        .next()
        .and_then(|bytes| std::str::from_utf8(bytes).ok()?.parse().ok());
    Ok(LayerSummary {
        bytes: bytes.ok_or(io::ErrorKind::InvalidData)?,
        implicit_dirs: parts
            .map(|path| PathBuf::from(OsString::from_vec(path.to_vec())))
            .collect(),
    })
}

pub(crate) fn remove_all(directory: &Path) -> io::Result<()> {
    ignore_missing(fs::remove_dir_all(directory))
}

pub(crate) fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}
