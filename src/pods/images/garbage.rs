//! Garbage collection: tracks which containers use an image, and removes unused images. A container that uses an image
//! is called a user. Several nodes on a machine may share an image store. So each user is recorded as a file in that
//! store, and no node removes an image that another node runs.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime};

use kagero_image_format::digest::Digest;
use kagero_image_format::name::Reference;
use rustix::fs::statvfs;

use crate::catalog::Origin;
use crate::store::{Image, ImageId, ImageStore, StoreError, none_if_not_found};

/// The thresholds for removing images automatically. The defaults are the kubelet's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Collection starts when disk usage reaches this percentage.
    pub high_percent: u8,
    /// Collection stops when disk usage has fallen to this percentage.
    pub low_percent: u8,
    /// An image is kept for at least this long after its last use.
    pub unused_duration_min: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            high_percent: 85,
            low_percent: 80,
            unused_duration_min: Duration::from_secs(120),
        }
    }
}

/// The result of a garbage collection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CollectionReport {
    /// The names of the removed images, or their ids if they had no name.
    pub removed: Vec<String>,
    /// The disk usage after the collection, in percent.
    pub percent: u8,
    /// Whether the disk is still too full, because all remaining images are in use, recently used or imported.
    pub is_still_full: bool,
}

/// Why an image was not removed.
#[derive(Debug, thiserror::Error)]
pub enum RemoveError {
    /// There is no image with this name.
    #[error("no such image: {0}")]
    NotFound(String),
    /// Containers still use the image.
    #[error("the image {name} is in use by the containers {}; delete their pods first", users.join(", "))]
    InUse {
        /// The image's name, as the caller gave it.
        name: String,
        /// The users of the image.
        users: Vec<String>,
    },
    /// The store could not be read or written.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl ImageStore {
    /// Finds an image and protects it from removal until [`release`](Self::release) is called for `user`. The
    /// protection survives a reboot. `user` must be a valid file name, and should contain the container's id and the
    /// node's name. A user may acquire several images.
    pub fn acquire(&self, name: &str, user: &str) -> Result<Option<Image>, StoreError> {
        let acquired = self.catalog_files.change(|catalog| {
            let Some((id, stored)) = self.lookup_complete(catalog, name) else {
                return Ok(None);
            };
            let image = match self.load_image(catalog, &id, stored) {
                Ok(image) => image,
                Err(error) => return none_if_not_found(error),
            };
            self.catalog_files.add_user(user, &id)?;
            self.catalog_files.touch(&id)?;
            Ok(Some(image))
        });
        acquired.map_err(|error| self.store_error(error))
    }

    /// Releases all images of a user.
    pub fn release(&self, user: &str) -> Result<(), StoreError> {
        self.catalog_files
            .remove_user(user)
            .map_err(|error| self.store_error(error))
    }

    /// Lists all users with their images, so that the caller can release users that no longer exist.
    pub fn users(&self) -> Result<BTreeMap<String, BTreeSet<ImageId>>, StoreError> {
        self.catalog_files
            .users()
            .map_err(|error| self.store_error(error))
    }

    /// Removes an image's name. If the image has no other name, removes the image too. If `name` is an id, removes the
    /// image with all its names.
    pub fn remove(&self, name: &str) -> Result<(), RemoveError> {
        let removed = self.catalog_files.change(|catalog| {
            let Some(id) = catalog.find(name) else {
                return Ok(Err(RemoveError::NotFound(name.to_owned())));
            };
            let full_name = name
                .parse::<Reference>()
                .map_or_default(|name| name.to_string());
            let name_count = catalog
                .names
                .iter()
                .filter(|(_, target)| target.id == id)
                .count();
            if name_count > 1 && catalog.names.remove(&full_name).is_some() {
                return Ok(Ok(()));
            }
            let users = self
                .catalog_files
                .users()?
                .into_iter()
                .filter(|(_, used_ids)| used_ids.contains(&id));
            let users: Vec<String> = users.map(|(user, _)| user).collect();
            if !users.is_empty() {
                return Ok(Err(RemoveError::InUse {
                    name: name.to_owned(),
                    users,
                }));
            }
            catalog.remove(&id);
            Ok(Ok(()))
        });
        let result = removed.map_err(|error| self.store_error(error))?;
        self.sweep().map_err(|error| self.store_error(error))?;
        result?;
        // The cache does not know which blobs are this image's.
        let cleared = self.cache.clear();
        Ok(cleared.map_err(|error| self.store_error(error))?)
    }

    /// Removes the leftovers of interrupted pulls and removals. If the disk is too full, also removes the blobs
    /// that are kept for other nodes, and then unused images, the least recently used first.
    /// Imported images are never removed. Call this function periodically, on a thread
    /// that may block.
    pub fn collect(&self, limits: Limits, now: SystemTime) -> Result<CollectionReport, StoreError> {
        let collect = || {
            self.layers.sync()?;
            self.sweep()?;
            self.cache.remove_unused(now)?;
            let mut report = CollectionReport {
                percent: percent_used(&self.directory)?,
                ..CollectionReport::default()
            };
            if report.percent < limits.high_percent {
                return Ok(report);
            }
            self.cache.clear()?;
            report.percent = percent_used(&self.directory)?;
            while report.percent > limits.low_percent {
                let Some(names) =
                    self.remove_least_recently_used(limits.unused_duration_min, now)?
                else {
                    report.is_still_full = true;
                    break;
                };
                report.removed.extend(names);
                self.sweep()?;
                report.percent = percent_used(&self.directory)?;
            }
            Ok(report)
        };
        collect().map_err(|error| self.store_error(error))
    }

    /// Removes the least recently used image and returns its names; `None` if there is nothing to remove.
    fn remove_least_recently_used(
        &self,
        unused_duration_min: Duration,
        now: SystemTime,
    ) -> io::Result<Option<Vec<String>>> {
        self.catalog_files.change(|catalog| {
            let users = self.catalog_files.users()?;
            let used_ids: BTreeSet<&Digest> = users.values().flatten().collect();
            let mut oldest: Option<(SystemTime, Digest)> = None;
            for (id, image) in &catalog.images {
                let is_imported = image.origin == Origin::Archive;
                if used_ids.contains(id) || is_imported {
                    continue;
                }
                let last_use = self.catalog_files.last_use(id)?;
                let is_old = now
                    .duration_since(last_use)
                    .is_ok_and(|age| age >= unused_duration_min);
                if is_old && oldest.as_ref().is_none_or(|(time, _)| last_use < *time) {
                    oldest = Some((last_use, id.clone()));
                }
            }
            Ok(oldest.map(|(_, id)| {
                let names = catalog.remove(&id);
                if names.is_empty() {
                    vec![id.to_string()]
                } else {
                    names
                }
            }))
        })
    }

    /// Removes the layers that no image needs, and unfinished or damaged layers.
    fn sweep(&self) -> io::Result<()> {
        self.layers.sweep(|| {
            let catalog = self.catalog_files.read()?;
            Ok(catalog
                .images
                .into_values()
                .flat_map(|image| image.layers)
                .collect())
        })
    }
}

/// The usage of a directory's disk in percent. Free blocks that are reserved for root are left out of the total, as `df` does.
pub(crate) fn percent_used(directory: &Path) -> io::Result<u8> {
    let disk = statvfs(directory)?;
    let used = disk.f_blocks.saturating_sub(disk.f_bfree);
    let total = (used + disk.f_bavail).max(1);
    Ok((used * 100).div_ceil(total) as u8)
}
