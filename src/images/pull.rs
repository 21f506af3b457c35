//! Pulls an image: fetches its manifest from a registry, then downloads the layers that the store does not have. Three
//! layers are downloaded at a time, and each is unpacked as it arrives.

use std::net::SocketAddr;

use futures::{StreamExt, TryStreamExt, stream};
use kagero_image_format::credentials::logins;
use kagero_image_format::digest::Digest;
use kagero_image_format::manifest;
use kagero_image_format::manifest::{Document, ImageDescription};
use kagero_image_format::name::{Reference, Version};
use kagero_image_format::specification::{Descriptor, Manifest};
use tokio::sync::watch;
use tokio::time::{Duration, sleep};

use crate::Credentials;
use crate::ImageError;
use crate::catalog::Origin;
use crate::layer::{self, FreeSpace};
use crate::layers::{DownloadLock, LayerLock};
use crate::lock::Lock;
use crate::registry::{Registry, Source, pipe};
use crate::store::{Image, ImageStore};

/// The maximum number of layers of one image that are downloaded and unpacked at the same time.
const CONCURRENT_LAYERS_MAX: usize = 3;
/// The maximum nesting depth of indexes. An index lists an image's manifests by platform, and may also list further
/// indexes.
const INDEX_DEPTH_MAX: usize = 3;
/// How often a pull checks whether another pull has finished writing a layer.
const BUSY_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The progress of a pull.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Compressed bytes received so far.
    pub received: u64,
    /// The total compressed size of the layers whose download has started; 0 before the first download.
    pub total: u64,
}

impl ImageStore {
    /// Pulls an image from its registry or a mirror, and stores the image under `name`. Layers that are already present
    /// are not downloaded again. Dropping the future cancels the pull and leaves only complete layers. The pull
    /// waits while many others run.
    pub async fn pull(
        &self,
        name: &str,
        credentials: &Credentials,
        progress: &watch::Sender<Progress>,
    ) -> Result<Image, ImageError> {
        let reference = parse_name(name)?;
        let mirrors = self.options.mirrors.get(&reference.registry);
        for mirror in mirrors.into_iter().flatten() {
            let source = Source::mirror(mirror, &reference.registry)?;
            match self
                .pull_from(source, &reference, credentials, progress)
                .await
            {
                Err(error @ (ImageError::DiskFull(_) | ImageError::Store(_))) => return Err(error),
                Err(error) => {
                    tracing::info!(mirror, name, %error, "cannot pull the image from a mirror; trying the next source");
                }
                image => return image,
            }
        }
        self.pull_from(
            Source::origin(&reference.registry),
            &reference,
            credentials,
            progress,
        )
        .await
    }

    /// Like [`Self::pull`], but asks only the registry at `address`, in which the image's whole name is its path.
    pub async fn pull_through(&self, address: SocketAddr, name: &str) -> Result<Image, ImageError> {
        let reference = parse_name(name)?;
        let registry = &reference.registry;
        let source = Source::mirror(&format!("http://{address}/{registry}"), registry)?;
        let progress = watch::Sender::new(Progress::default());
        self.pull_from(source, &reference, &Credentials::default(), &progress)
            .await
    }

    async fn pull_from(
        &self,
        source: Source,
        reference: &Reference,
        credentials: &Credentials,
        progress: &watch::Sender<Progress>,
    ) -> Result<Image, ImageError> {
        progress.send_replace(Progress::default());
        let find_stored = || self.find_if_unchanged(&source, reference, credentials);
        let digest_before = self.digest_of(&reference.to_string())?;
        if let Some(image) = find_stored().await? {
            return Ok(image);
        }
        let _slot = self.pulls.take(source.to_string()).await;
        // Another pull may have stored the image during the wait. Docker Hub limits how often a manifest is fetched.
        if self.digest_of(&reference.to_string())? != digest_before
            && let Some(image) = find_stored().await?
        {
            return Ok(image);
        }
        let registry = self.client_for(&source, reference, credentials).await?;
        let (image, manifest) = self.fetch_description(&registry, reference).await?;
        self.check_free_space(reference, &image, &manifest)?;
        let layers = image.layers.iter().zip(&manifest.layers);
        // Collected, because the compiler cannot prove that a future with this closure is `Send`.
        let downloads: Vec<_> = layers
            .map(|(id, layer)| self.ensure_layer(&registry, id, layer, progress))
            .collect();
        let locks: Vec<Lock> = stream::iter(downloads)
            .buffer_unordered(CONCURRENT_LAYERS_MAX)
            .try_collect()
            .await?;
        let (store, name) = (self.clone(), reference.to_string());
        run_blocking(move || store.record_image(&[name], &image, Origin::Registry, locks)).await
    }

    /// A client takes memory for its certificates and tokens, so only a caller that has a slot may create one.
    async fn client_for(
        &self,
        source: &Source,
        reference: &Reference,
        credentials: &Credentials,
    ) -> Result<Registry, ImageError> {
        let host = source.login_key(&reference.registry);
        let logins = logins(credentials, host, &reference.repository).await;
        let timeouts = self.options.timeouts;
        Registry::new(
            source.clone(),
            &reference.repository,
            logins,
            credentials.clone(),
            timeouts,
        )
    }

    /// Returns the stored image if the registry still has the same digest for the name. The registry is asked even for a
    /// name with a digest, because the registry may no longer grant access to the image.
    async fn find_if_unchanged(
        &self,
        source: &Source,
        reference: &Reference,
        credentials: &Credentials,
    ) -> Result<Option<Image>, ImageError> {
        let name = reference.to_string();
        let Some(stored_digest) = self.digest_of(&name)? else {
            return Ok(None);
        };
        let version = match &reference.version {
            Version::Tag(tag) => tag,
            Version::Digest(digest) => digest.as_str(),
        };
        let _slot = self.digest_checks.take(source.to_string()).await;
        let registry = self.client_for(source, reference, credentials).await?;
        let is_same = registry.digest(version).await? == Some(stored_digest);
        Ok(if is_same { self.find(&name)? } else { None })
    }

    /// Fetches the manifest and the configuration, and verifies their digests.
    async fn fetch_description(
        &self,
        registry: &Registry,
        reference: &Reference,
    ) -> Result<(ImageDescription, Manifest), ImageError> {
        let name = reference.to_string();
        let (mut version, mut expected_digest) = match &reference.version {
            Version::Tag(tag) => (tag.clone(), None),
            Version::Digest(digest) => (digest.to_string(), Some(digest.clone())),
        };
        let mut top_level_digest = None;
        let mut listed_for = None;
        for _ in 0..=INDEX_DEPTH_MAX {
            let text = registry.manifest(&version).await?;
            let manifest_digest = expected_digest.take().unwrap_or_else(|| Digest::of(&text));
            manifest::verify_digest(&name, &text, &manifest_digest)?;
            let top_level_digest = top_level_digest.get_or_insert_with(|| manifest_digest.clone());
            match manifest::parse(&name, &text)? {
                Document::Index(index) => {
                    let chosen = self.options.platform.choose_from_index(&name, &index)?;
                    version = chosen.digest.to_string();
                    expected_digest = Some(chosen.digest.clone());
                    listed_for = chosen.platform.clone().or(listed_for);
                }
                Document::Manifest(manifest) => {
                    let id = manifest.config.digest.clone();
                    let config = registry.small_blob(&id).await?;
                    manifest::verify_digest(&name, &config, &id)?;
                    let layers = manifest::layer_ids(
                        &name,
                        &config,
                        listed_for.as_ref(),
                        &self.options.platform,
                    )?;
                    if layers.len() != manifest.layers.len() {
                        let (in_manifest, in_config) = (manifest.layers.len(), layers.len());
                        let reason = format!(
                            "{name} is not a container image that can run: its manifest lists {in_manifest} layers, but its configuration lists {in_config}"
                        );
                        return Err(ImageError::Corrupt(reason));
                    }
                    let digest = top_level_digest.clone();
                    return Ok((
                        ImageDescription {
                            digest,
                            manifest: manifest_digest,
                            id,
                            config,
                            layers,
                        },
                        manifest,
                    ));
                }
            }
        }
        Err(ImageError::Corrupt(format!(
            "{name} has indexes that are nested too deeply"
        )))
    }

    /// Fails before the download if even the compressed layers do not fit on the disk. The unpacked layers are larger, so
    /// the disk may still turn out to be too small.
    fn check_free_space(
        &self,
        reference: &Reference,
        image: &ImageDescription,
        manifest: &Manifest,
    ) -> Result<(), ImageError> {
        let missing_layers = image
            .layers
            .iter()
            .zip(&manifest.layers)
            .filter(|(id, _)| !self.layers.has(id));
        let needed = missing_layers.fold(0, |sum: u64, (_, layer)| sum.saturating_add(layer.size));
        let free = FreeSpace::of(&self.directory)?.free_bytes();
        if needed > free {
            let (needed, free) = (needed.div_ceil(1 << 20), free >> 20);
            let reason = format!(
                "{reference} needs more than {needed} MiB, and the disk of the images has {free} MiB free"
            );
            return Err(ImageError::DiskFull(reason));
        }
        Ok(())
    }

    /// Downloads a layer unless the store has it. Returns the layer's lock; while the lock is held, the layer
    /// cannot be removed. `id` is the digest of the uncompressed layer, and `layer` describes the compressed blob.
    async fn ensure_layer(
        &self,
        registry: &Registry,
        id: &Digest,
        layer: &Descriptor,
        progress: &watch::Sender<Progress>,
    ) -> Result<Lock, ImageError> {
        let store_error = |error| self.store_error(error);
        loop {
            let download_lock = match self.layers.try_lock(id).map_err(store_error)? {
                LayerLock::Present(lock) => return Ok(lock),
                // The download lock keeps other pulls from fetching this blob from the same registry. Take it
                // before releasing the layer's lock, so that no other download can finish in between.
                LayerLock::Missing(_lock) => self
                    .layers
                    .try_lock_download(&registry.url(), &layer.digest)
                    .map_err(store_error)?,
                LayerLock::Busy => None,
            };
            let Some(download_lock) = download_lock else {
                sleep(BUSY_POLL_INTERVAL).await;
                continue;
            };
            progress.send_modify(|progress| progress.total += layer.size);
            let lock = self
                .download_layer(registry, id, layer, progress, download_lock)
                .await?;
            // Another process may lock or remove the layer during the downgrade.
            if lock.downgrade().map_err(store_error)? && self.layers.has(id) {
                return Ok(lock);
            }
        }
    }

    /// Downloads, unpacks and verifies a layer, and adds it to the store. Returns the layer's lock.
    async fn download_layer(
        &self,
        registry: &Registry,
        id: &Digest,
        layer: &Descriptor,
        progress: &watch::Sender<Progress>,
        download_lock: DownloadLock,
    ) -> Result<Lock, ImageError> {
        let _slot = self.downloads.take(registry.url()).await;
        let digest = layer.digest.clone();
        let (blob_download, mut reader) = pipe(&digest, layer.size);
        let (store, id) = (self.clone(), id.clone());
        let unpack = move || {
            let partial_layer = store
                .layers
                .create_partial_layer(download_lock.name())
                .map_err(|error| store.store_error(error))?;
            let (diff_id, summary) = layer::unpack(&mut reader, &partial_layer.content_dir())?;
            let downloaded_digest = reader.digest();
            if downloaded_digest != digest || diff_id != id {
                let reason = format!(
                    "layer {digest} arrived with the digest {downloaded_digest} and the diff id {diff_id} (expected {id}); its source is damaged"
                );
                return Err(ImageError::Corrupt(reason));
            }
            let committed = store.layers.commit_if_missing(partial_layer, &id, &summary);
            Ok(committed.map_err(|error| store.store_error(error))?)
        };
        let unpacking = run_blocking(unpack);
        let on_received = |bytes| progress.send_modify(|progress| progress.received += bytes);
        let (download_result, unpack_result) =
            tokio::join!(registry.download(blob_download, on_received), unpacking);
        download_result.and(unpack_result)
    }
}

fn parse_name(name: &str) -> Result<Reference, ImageError> {
    name.parse()
        .map_err(|error| ImageError::Name(format!("couldn't parse image name {name:?}: {error}")))
}

/// Runs CPU-heavy or disk-blocking work on a separate thread.
async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ImageError> + Send + 'static,
) -> Result<T, ImageError> {
    #[expect(
        clippy::disallowed_methods,
        reason = "unpacking blocks on the processor and the disk, and need not be deterministic"
    )]
    let work = tokio::task::spawn_blocking(work);
    work.await
        .map_err(|error| ImageError::Store(format!("the thread that unpacks stopped: {error}")))?
}
