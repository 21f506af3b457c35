//! [`Catalog`]: the list of all images in the image store, with their names. The list is kept in the file
//! `images.json`.
//!
//! A writer takes a lock and replaces the whole file atomically, so readers need no lock. The store also keeps each
//! image's configuration, and one file for each container that uses images. Such a container is called a user.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use kagero_image_format::digest::Digest;
use kagero_image_format::manifest::verify_digest;
use kagero_image_format::name::Reference;
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, UTIME_NOW, utimensat};
use serde::{Deserialize, Serialize};

use crate::layers::{FOLDER_MODE, ignore_missing};
use crate::lock::{Lock, LockKind};

const FILE_MODE: u32 = 0o644;

/// All images of a store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Catalog {
    /// The image for each full name, e.g. `docker.io/library/busybox:1.36`.
    pub names: BTreeMap<String, NameTarget>,
    /// The images by id. An image's id is the digest of its configuration.
    pub images: BTreeMap<Digest, StoredImage>,
}

impl Catalog {
    /// Finds an image by its name, its digest or its id, and returns the id.
    pub fn find(&self, name: &str) -> Option<Digest> {
        let Ok(reference) = name.parse::<Reference>() else {
            let digest = name
                .parse()
                .or_else(|_| format!("sha256:{name}").parse())
                .ok()?;
            return self.find_by_digest(&digest);
        };
        let id = self
            .names
            .get(&reference.to_string())
            .map(|target| target.id.clone());
        id.or_else(|| self.find_by_digest(reference.digest()?))
    }

    /// Finds an image by a digest: the image's id, a [`NameTarget::digest`], or the digest of the image's manifest.
    fn find_by_digest(&self, digest: &Digest) -> Option<Digest> {
        let by_id = self.images.contains_key(digest).then(|| digest.clone());
        let by_name = || {
            self.names
                .values()
                .find(|target| target.digest == *digest)
                .map(|target| target.id.clone())
        };
        let by_manifest = || {
            self.images
                .iter()
                .find(|(_, image)| image.manifest == *digest)
                .map(|(id, _)| id.clone())
        };
        by_id.or_else(by_name).or_else(by_manifest)
    }

    /// Removes an image with its names, and returns the names.
    pub fn remove(&mut self, id: &Digest) -> Vec<String> {
        self.images.remove(id);
        let (removed, kept) = std::mem::take(&mut self.names)
            .into_iter()
            .partition::<BTreeMap<_, _>, _>(|(_, target)| target.id == *id);
        self.names = kept;
        removed.into_keys().collect()
    }
}

/// The image that a name stands for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NameTarget {
    pub id: Digest,
    /// The digest to which the registry resolved this name. It identifies either a multi-platform index or the image's
    /// own manifest.
    pub digest: Digest,
}

/// One image.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredImage {
    /// The digest of its manifest.
    pub manifest: Digest,
    /// The digests of the layers, the lowest first.
    pub layers: Vec<Digest>,
    /// The unpacked size.
    pub bytes: u64,
    pub origin: Origin,
}

/// Where an image came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Origin {
    /// A registry, from which it can be pulled again.
    Registry,
    /// An imported tar archive, such as the output of `docker save`. The store may have the only copy of the image.
    Archive,
}

/// The files of the catalog: `images.json`, the configurations of the images, and one file for each user of an image.
#[derive(Clone, Debug)]
pub(crate) struct CatalogFiles {
    catalog: PathBuf,
    configurations: PathBuf,
    /// The directory of users. The file `users/NAME` lists the ids of the images that NAME uses, one per line.
    users: PathBuf,
    lock: PathBuf,
}

impl CatalogFiles {
    pub fn open(store: &Path, lock: PathBuf) -> io::Result<Self> {
        let catalog_files = Self {
            catalog: store.join("images.json"),
            configurations: store.join("configurations"),
            users: store.join("users"),
            lock,
        };
        kagero_durable::create_folders(&catalog_files.configurations, FOLDER_MODE)?;
        kagero_durable::create_folders(&catalog_files.users, FOLDER_MODE)?;
        Ok(catalog_files)
    }

    pub fn read(&self) -> io::Result<Catalog> {
        let text = match fs::read(&self.catalog) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Catalog::default()),
            text => text?,
        };
        serde_json::from_slice(&text).map_err(|error| {
            let path = self.catalog.display();
            let reason = format!(
                "{path} is malformed: {error}; remove it, then pull or import the images again"
            );
            io::Error::new(io::ErrorKind::InvalidData, reason)
        })
    }

    /// Changes the catalog, and removes the configurations of images that are no longer in it.
    pub fn change<T>(&self, change: impl FnOnce(&mut Catalog) -> io::Result<T>) -> io::Result<T> {
        let _lock = Lock::wait(&self.lock, LockKind::Exclusive)?;
        let before = self.read()?;
        let mut after = before.clone();
        let result = change(&mut after)?;
        if after != before {
            let text = serde_json::to_vec_pretty(&after)?;
            kagero_durable::write(&self.catalog, &text, FILE_MODE)?;
        }
        for id in before
            .images
            .keys()
            .filter(|id| !after.images.contains_key(id))
        {
            ignore_missing(fs::remove_file(self.configuration_path(id)))?;
        }
        Ok(result)
    }

    /// Stores an image's configuration. Call this only inside [`change`](Self::change), whose lock keeps other processes
    /// from removing the configuration.
    pub fn write_configuration(&self, id: &Digest, configuration: &[u8]) -> io::Result<()> {
        kagero_durable::write(&self.configuration_path(id), configuration, FILE_MODE)
    }

    /// Reads an image's configuration. A damaged one counts as not found, so that the next pull or import replaces it.
    pub fn read_configuration(&self, id: &Digest) -> io::Result<Vec<u8>> {
        let path = self.configuration_path(id);
        let text = fs::read(&path)?;
        if verify_digest("the store", &text, id).is_err() {
            let path = path.display();
            tracing::warn!("{path} is damaged, so its image must be pulled or imported again");
            return Err(io::ErrorKind::NotFound.into());
        }
        Ok(text)
    }

    /// Records the current time as the image's last use. The time is stored as the configuration file's modification time.
    pub fn touch(&self, id: &Digest) -> io::Result<()> {
        let now = Timespec {
            tv_sec: 0,
            tv_nsec: UTIME_NOW,
        };
        let times = Timestamps {
            last_access: now,
            last_modification: now,
        };
        Ok(utimensat(
            CWD,
            self.configuration_path(id),
            &times,
            AtFlags::empty(),
        )?)
    }

    /// When an image was last used; long ago if it has lost its configuration.
    pub fn last_use(&self, id: &Digest) -> io::Result<SystemTime> {
        match fs::metadata(self.configuration_path(id)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(SystemTime::UNIX_EPOCH),
            metadata => metadata?.modified(),
        }
    }

    fn configuration_path(&self, id: &Digest) -> PathBuf {
        self.configurations.join(id.hex())
    }

    /// Adds an image to the images that `user` uses. Call this only inside [`change`](Self::change). The user's file is
    /// not synced to the disk. A crash of the machine may lose the file, but the crash also ends the container.
    pub fn add_user(&self, user: &str, id: &Digest) -> io::Result<()> {
        let mut options = File::options();
        let mut file = options
            .create(true)
            .append(true)
            .open(self.user_path(user)?)?;
        // A power cut may have left an unfinished line.
        file.write_all(format!("\n{}\n", id.as_str()).as_bytes())
    }

    /// Removes a user, and records the current time as the last use of its images.
    pub fn remove_user(&self, user: &str) -> io::Result<()> {
        let path = self.user_path(user)?;
        for id in parse_ids(&fs::read_to_string(&path).unwrap_or_default()) {
            ignore_missing(self.touch(&id))?;
        }
        ignore_missing(fs::remove_file(path))
    }

    /// All users, with the images that each one uses.
    pub fn users(&self) -> io::Result<BTreeMap<String, BTreeSet<Digest>>> {
        let mut users = BTreeMap::new();
        for entry in fs::read_dir(&self.users)? {
            let entry = entry?;
            let text = match fs::read(entry.path()) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue, // removed meanwhile
                text => text?,
            };
            let image_ids: BTreeSet<Digest> = parse_ids(&String::from_utf8_lossy(&text)).collect();
            // Skip an empty file. Either another process is writing it now, or the machine stopped during the write.
            if let Ok(name) = entry.file_name().into_string()
                && !image_ids.is_empty()
            {
                users.insert(name, image_ids);
            }
        }
        Ok(users)
    }

    fn user_path(&self, name: &str) -> io::Result<PathBuf> {
        if name.is_empty() || name.starts_with('.') || name.contains('/') {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("{name:?} cannot be the name of a file"),
            ));
        }
        Ok(self.users.join(name))
    }
}

/// Parses the image ids in a user's file.
fn parse_ids(text: &str) -> impl Iterator<Item = Digest> {
    text.lines().filter_map(|line| line.parse().ok())
}
