//! [`ImageStore`]: a directory that holds images and their unpacked layers. All nodes on a machine share the directory.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use kagero_image_format::digest::Digest;
use kagero_image_format::manifest::ImageDescription;
use kagero_image_format::platform::Platform;
use kagero_image_format::specification::{Configuration, ImageConfig};

use crate::ImageError;
use crate::blob_cache::BlobCache;
use crate::catalog::{Catalog, CatalogFiles, NameTarget, Origin, StoredImage};
use crate::correction::Correction;
use crate::layer::LayerSummary;
use crate::layers::{LayerLock, Layers};
use crate::lock::Lock;
use crate::registry::Timeouts;
use crate::sharing::Neighbours;
use crate::slots::Slots;

/// The maximum number of pulls that a store runs at once. Each may hold a manifest and a configuration of 4 MiB.
pub(crate) const PULLS_MAX: usize = 16;
/// The maximum number of stored images that a store compares with their registry at once. Each needs a client.
const DIGEST_CHECKS_MAX: usize = 16;
/// The maximum number of layers that a store downloads at once. Each needs a thread, and up to 32 MiB to decompress.
pub(crate) const DOWNLOADS_MAX: usize = 6;

/// The digest of an image's configuration. An image has the same id no matter where it was pulled or imported from.
pub type ImageId = Digest;

/// How images are found and chosen.
#[derive(Clone, Debug)]
pub struct Options {
    /// Mirror URLs by registry name, such as `docker.io`. They are tried in order before the registry itself. Examples:
    /// `https://mirror.example`, `http://10.0.0.2:5000`. A path in the URL is a prefix for repository names.
    pub mirrors: BTreeMap<String, Vec<String>>,
    /// The platform for which images are chosen.
    pub platform: Platform,
    /// Timeouts for requests to a registry.
    pub timeouts: Timeouts,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            mirrors: BTreeMap::new(),
            platform: Platform::of_this_machine(),
            timeouts: Timeouts::default(),
        }
    }
}

/// An image on the disk, ready to run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Image {
    /// The image's id: the digest of its configuration.
    pub id: ImageId,
    /// The digest that the registry has for the image. It is the digest of a multi-platform index or of the image's own
    /// manifest.
    pub digest: Digest,
    /// The image's full names, e.g. `docker.io/library/busybox:1.36`. Empty if all its former names now refer to newer
    /// images.
    pub names: Vec<String>,
    /// Directories for overlayfs, the lowest first. They are shared: mount them, never write to them.
    pub layers: Vec<PathBuf>,
    /// The defaults for containers: entry point, environment, user and more.
    pub config: ImageConfig,
    /// The unpacked size, including layers that other images also use.
    pub bytes: u64,
}

/// An I/O error of the store, or a damaged file in it.
#[derive(Debug, thiserror::Error)]
#[error("the image store {path} fails: {source}")]
pub struct StoreError {
    path: String,
    source: io::Error,
}

impl StoreError {
    /// Whether the disk is full.
    pub fn is_full(&self) -> bool {
        matches!(
            self.source.kind(),
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
        )
    }
}

impl From<StoreError> for ImageError {
    fn from(error: StoreError) -> Self {
        if error.is_full() {
            Self::DiskFull(error.to_string())
        } else {
            Self::Store(error.to_string())
        }
    }
}

/// A machine's images. Cheap to clone; several processes may have the same directory open.
#[derive(Clone, Debug)]
pub struct ImageStore {
    pub(crate) directory: PathBuf,
    pub(crate) options: Arc<Options>,
    pub(crate) layers: Layers,
    /// Reads and writes the catalog, which lists the stored images and their names.
    pub(crate) catalog_files: CatalogFiles,
    pub(crate) pulls: Arc<Slots>,
    /// Asking whether a stored image is up to date has its own slots, so that a restart does not wait for large pulls.
    pub(crate) digest_checks: Arc<Slots>,
    pub(crate) downloads: Arc<Slots>,
    pub(crate) cache: BlobCache,
    pub(crate) neighbours: Arc<OnceLock<Neighbours>>,
}

impl ImageStore {
    /// Opens or creates a store. Only root may access the store. The directory's file system must support the extended
    /// attributes that overlayfs uses.
    pub fn open(directory: &Path, options: Options) -> Result<Self, StoreError> {
        let open = || {
            let layers = Layers::open(directory)?;
            let catalog_files = CatalogFiles::open(directory, layers.lock_file("catalog"))?;
            Ok((layers, catalog_files))
        };
        let (layers, catalog_files) = open().map_err(|source| store_error(directory, source))?;
        Ok(Self {
            directory: directory.to_owned(),
            options: Arc::new(options),
            layers,
            catalog_files,
            pulls: Arc::new(Slots::new(PULLS_MAX)),
            digest_checks: Arc::new(Slots::new(DIGEST_CHECKS_MAX)),
            downloads: Arc::new(Slots::new(DOWNLOADS_MAX)),
            cache: BlobCache::of_store(directory),
            neighbours: Arc::default(),
        })
    }

    /// Lets later pulls share public images with other nodes. Only the first call counts.
    #[doc(hidden)]
    pub fn share_with(&self, neighbours: Neighbours) {
        self.neighbours.get_or_init(|| neighbours);
    }

    /// Returns the image with this name, digest or id, if all its layers are present. Records the current time as the
    /// image's last use.
    pub fn find(&self, name: &str) -> Result<Option<Image>, StoreError> {
        let found = self.find_in_catalog(name).or_else(none_if_not_found);
        found.map_err(|error| self.store_error(error))
    }

    /// All images whose layers are present, sorted by id.
    pub fn list(&self) -> Result<Vec<Image>, StoreError> {
        let list = || {
            let catalog = self.catalog_files.read()?;
            let complete_images = catalog
                .images
                .iter()
                .filter(|(_, image)| self.is_complete(image));
            let load = |(id, image)| {
                self.load_image(&catalog, id, image)
                    .map(Some)
                    .or_else(none_if_not_found)
            };
            complete_images
                .filter_map(|entry| load(entry).transpose())
                .collect::<io::Result<_>>()
        };
        list().map_err(|error| self.store_error(error))
    }

    /// An image's id, the digest that its registry has for this name, and its whole configuration.
    #[doc(hidden)]
    pub fn describe(
        &self,
        name: &str,
    ) -> Result<Option<(ImageId, Option<Digest>, serde_json::Value)>, StoreError> {
        let describe = || {
            let catalog = self.catalog_files.read()?;
            let Some((id, stored)) = self.lookup_complete(&catalog, name) else {
                return Ok(None);
            };
            let reference = name.parse::<crate::Reference>().ok();
            let target = reference.and_then(|name| catalog.names.get(&name.to_string()));
            let target = target.filter(|_| stored.origin == Origin::Registry);
            let configuration = self.catalog_files.read_configuration(&id)?;
            let digest = target.map(|target| target.digest.clone());
            Ok(Some((id, digest, serde_json::from_slice(&configuration)?)))
        };
        describe().map_err(|error| self.store_error(error))
    }

    /// Waits until all images are on the disk. Before that, a pulled image counts as absent after the next boot.
    #[doc(hidden)]
    pub fn sync(&self) -> Result<(), StoreError> {
        self.layers.sync().map_err(|error| self.store_error(error))
    }

    fn find_in_catalog(&self, name: &str) -> io::Result<Option<Image>> {
        let catalog = self.catalog_files.read()?;
        let Some((id, stored)) = self.lookup_complete(&catalog, name) else {
            return Ok(None);
        };
        self.catalog_files.touch(&id)?;
        self.load_image(&catalog, &id, stored).map(Some)
    }

    /// The digest that a full name resolved to when it was pulled.
    pub(crate) fn digest_of(&self, name: &str) -> Result<Option<Digest>, StoreError> {
        let catalog = self
            .catalog_files
            .read()
            .map_err(|error| self.store_error(error))?;
        Ok(catalog.names.get(name).map(|target| target.digest.clone()))
    }

    /// Looks up an image whose layers are all present.
    pub(crate) fn lookup_complete<'a>(
        &self,
        catalog: &'a Catalog,
        name: &str,
    ) -> Option<(ImageId, &'a StoredImage)> {
        let id = catalog.find(name)?;
        let stored = catalog
            .images
            .get(&id)
            .filter(|image| self.is_complete(image))?;
        Some((id, stored))
    }

    fn is_complete(&self, image: &StoredImage) -> bool {
        image.layers.iter().all(|layer| self.layers.has(layer))
    }

    /// Builds an [`Image`] from its catalog entry and its configuration file.
    pub(crate) fn load_image(
        &self,
        catalog: &Catalog,
        id: &ImageId,
        stored: &StoredImage,
    ) -> io::Result<Image> {
        let config: Configuration =
            serde_json::from_slice(&self.catalog_files.read_configuration(id)?)?;
        let names = catalog.names.iter().filter(|(_, target)| target.id == *id);
        let digest = names
            .clone()
            .next()
            .map_or(&stored.manifest, |(_, target)| &target.digest);
        Ok(Image {
            id: id.clone(),
            digest: digest.clone(),
            names: names.map(|(name, _)| name.clone()).collect(),
            layers: stored
                .layers
                .iter()
                .map(|layer| self.layers.content_dir(layer))
                .collect(),
            config: config.config,
            bytes: stored.bytes,
        })
    }

    /// Adds an image and its names to the catalog. The image's layers must be present, and `locks` must hold their
    /// locks. Blocks on disk I/O.
    pub(crate) fn record_image(
        &self,
        names: &[String],
        image: &ImageDescription,
        origin: Origin,
        locks: Vec<Lock>,
    ) -> Result<Image, ImageError> {
        let record_image = || {
            let mut locks = locks; // until the image is recorded, only the locks protect its layers from removal
            let layers = self.layers_to_mount(&image.layers, &mut locks)?;
            let bytes = layers
                .iter()
                .map(|id| self.layers.metadata(id).map(|metadata| metadata.bytes));
            let bytes = bytes.sum::<io::Result<u64>>()?;
            if origin == Origin::Archive {
                self.layers.sync()?; // if a crash damaged an imported image, no registry could supply it again
            }
            self.catalog_files.change(|catalog| {
                self.catalog_files
                    .write_configuration(&image.id, &image.config)?;
                let mut stored = StoredImage {
                    manifest: image.manifest.clone(),
                    layers,
                    bytes,
                    origin,
                };
                if let Some(existing) = catalog.images.get(&image.id) {
                    if existing.origin == Origin::Archive {
                        stored.origin = existing.origin; // an imported image must stay exempt from garbage collection
                    }
                    // An image that was imported without a manifest has its id in place of the manifest's digest. Keep
                    // the digest that the catalog already has.
                    if stored.manifest == image.id {
                        stored.manifest = existing.manifest.clone();
                    }
                }
                catalog.images.insert(image.id.clone(), stored.clone());
                for name in names {
                    let target = NameTarget {
                        id: image.id.clone(),
                        digest: image.digest.clone(),
                    };
                    catalog.names.insert(name.clone(), target);
                }
                self.load_image(catalog, &image.id, &stored)
            })
        };
        record_image().map_err(|error| self.store_error(error).into())
    }

    /// Returns the layers to mount for an image: the image's own layers, and any correction layers. A layer's tar
    /// archive may lack the entries of some directories. Unpacking creates these directories anyway, and they hide the
    /// owner, mode or link in the layers below. A correction layer repairs that (see `correction.rs`).
    fn layers_to_mount(&self, layers: &[Digest], locks: &mut Vec<Lock>) -> io::Result<Vec<Digest>> {
        let mut stack: Vec<Digest> = Vec::new();
        for (index, id) in layers.iter().enumerate() {
            if layers[index + 1..].contains(id) {
                continue; // overlayfs refuses duplicate layers, and the upper copy hides the lower one anyway
            }
            let lower_layers: Vec<PathBuf> =
                stack.iter().map(|id| self.layers.content_dir(id)).collect();
            stack.push(id.clone());
            let implicit_dirs = self.layers.metadata(id)?.implicit_dirs;
            if let Some(correction) =
                Correction::find(&lower_layers, self.layers.content_dir(id), &implicit_dirs)?
            {
                let digests: Vec<&str> = stack.iter().map(Digest::as_str).collect();
                let correction_id =
                    Digest::of(format!("correction of {}", digests.join(" ")).as_bytes());
                locks.push(self.ensure_correction(&correction_id, &correction)?);
                stack.push(correction_id);
            }
        }
        Ok(stack)
    }

    /// Writes a correction layer unless it exists, and returns the lock that protects it from removal.
    fn ensure_correction(&self, id: &Digest, correction: &Correction) -> io::Result<Lock> {
        loop {
            let lock = match self.layers.wait_for_lock(id)? {
                LayerLock::Present(lock) => return Ok(lock),
                LayerLock::Missing(lock) => lock,
                LayerLock::Busy => continue,
            };
            let partial_layer = self.layers.create_partial_layer(id.hex())?;
            correction.write(&partial_layer.content_dir())?;
            self.layers
                .commit(partial_layer, id, &LayerSummary::default())?;
            if lock.downgrade()? && self.layers.has(id) {
                return Ok(lock);
            }
        }
    }

    /// Adds the store's path to an I/O error.
    pub(crate) fn store_error(&self, source: io::Error) -> StoreError {
        store_error(&self.directory, source)
    }
}

/// Treats a missing configuration file as a missing image. The file was either just removed or lost in a crash. The next
/// pull restores the file.
pub(crate) fn none_if_not_found<T>(error: io::Error) -> io::Result<Option<T>> {
    if error.kind() == io::ErrorKind::NotFound {
        Ok(None)
    } else {
        Err(error)
    }
}

fn store_error(directory: &Path, source: io::Error) -> StoreError {
    StoreError {
        path: directory.display().to_string(),
        source,
    }
}
