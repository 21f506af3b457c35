//! Pulls an image: fetches its manifest from a registry, then downloads the layers that the store does not have. Three
//! layers are downloaded at a time, and each is unpacked as it arrives. `sharing.rs` spares the registry what other nodes have.

use std::io::{BufRead, BufReader};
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
use crate::layer::{self, FreeSpace, LayerSummary};
use crate::layers::{DownloadLock, LayerLock, PartialLayer};
use crate::lock::Lock;
use crate::registry::{Registry, Source, pipe};
use crate::sharing::{Neighbours, Sharing, Supply};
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
        let neighbours = self.neighbours.get().filter(|it| (it.exist)());
        let pull = |neighbours| self.pull_from_any(&reference, credentials, neighbours, progress);
        let pulled = pull(neighbours).await;
        if matches!(pulled, Err(ImageError::DiskFull(_))) {
            // The image may fit without the cache, and without drafts.
            let store_error = |error| self.store_error(error);
            if neighbours.is_some() || !self.cache.list().map_err(store_error)?.is_empty() {
                self.cache.clear().map_err(store_error)?;
                return pull(None).await;
            }
        }
        pulled
    }

    /// Tries the mirrors, and then the registry.
    async fn pull_from_any(
        &self,
        reference: &Reference,
        credentials: &Credentials,
        neighbours: Option<&Neighbours>,
        progress: &watch::Sender<Progress>,
    ) -> Result<Image, ImageError> {
        let mirrors = self.options.mirrors.get(&reference.registry);
        // A registry without TLS is listed as its own mirror. Its answer says more than the failed handshake after it.
        let mut own_answer = None;
        for mirror in mirrors.into_iter().flatten() {
            let source = Source::mirror(mirror, &reference.registry)?;
            let is_registry = source.login_key(&reference.registry) == reference.registry;
            match self
                .pull_from(source, reference, credentials, neighbours, progress)
                .await
            {
                Err(error @ (ImageError::DiskFull(_) | ImageError::Store(_))) => return Err(error),
                Err(error) => {
                    tracing::info!(mirror, name = %reference, %error, "cannot pull the image from a mirror; trying the next source");
                    own_answer = own_answer.or(is_registry.then_some(error));
                }
                image => return image,
            }
        }
        self.pull_from(
            Source::origin(&reference.registry),
            reference,
            credentials,
            neighbours,
            progress,
        )
        .await
        .map_err(|error| match error {
            ImageError::Unavailable(_) => own_answer.unwrap_or(error),
            _ => error,
        })
    }

    /// Like [`Self::pull`], but asks only the registry at `address`, in which the image's whole name is its path.
    pub async fn pull_through(&self, address: SocketAddr, name: &str) -> Result<Image, ImageError> {
        let reference = parse_name(name)?;
        let registry = &reference.registry;
        let source = Source::mirror(&format!("http://{address}/{registry}"), registry)?;
        let progress = watch::Sender::new(Progress::default());
        self.pull_from(source, &reference, &Credentials::default(), None, &progress)
            .await
    }

    async fn pull_from(
        &self,
        source: Source,
        reference: &Reference,
        credentials: &Credentials,
        neighbours: Option<&Neighbours>,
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
        let mut sources = Sources {
            registry: self.client_for(&source, reference, credentials).await?,
            sharing: None,
        };
        let mut named_digest = None;
        if let Some(neighbours) = neighbours {
            // This answer also shows that the registry lets this pull have the image.
            let version = version_of(reference);
            named_digest = sources.registry.digest(version).await?;
            if named_digest.is_none() {
                // A refused HEAD has used up the client's logins.
                sources.registry = self.client_for(&source, reference, credentials).await?;
            }
            let no_logins = Credentials::default();
            let anonymous = self.client_for(&source, reference, &no_logins).await?;
            sources.sharing = Some(Sharing::new(self, neighbours, anonymous, version));
        }
        let described = self.fetch_description(&sources, reference, named_digest);
        let (image, manifest) = described.await?;
        self.check_free_space(reference, &image, &manifest)?;
        let layers = image.layers.iter().zip(&manifest.layers);
        // Collected, because the compiler cannot prove that a future with this closure is `Send`.
        let downloads: Vec<_> = layers
            .map(|(id, layer)| self.ensure_layer(&sources, id, layer, progress))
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
        let _slot = self.digest_checks.take(source.to_string()).await;
        let registry = self.client_for(source, reference, credentials).await?;
        let is_same = registry.digest(version_of(reference)).await? == Some(stored_digest);
        Ok(if is_same { self.find(&name)? } else { None })
    }

    /// Fetches the manifest and the configuration, and verifies their digests. `known_digest` is the one that the
    /// registry has reported for the name.
    async fn fetch_description(
        &self,
        sources: &Sources<'_>,
        reference: &Reference,
        mut known_digest: Option<Digest>,
    ) -> Result<(ImageDescription, Manifest), ImageError> {
        let name = reference.to_string();
        let (mut version, mut expected_digest) = match &reference.version {
            Version::Tag(tag) => (tag.clone(), None),
            Version::Digest(digest) => (digest.to_string(), Some(digest.clone())),
        };
        let mut top_level_digest = None;
        let mut listed_for = None;
        for _ in 0..=INDEX_DEPTH_MAX {
            let text = sources.manifest(&version, known_digest.as_ref()).await?;
            let manifest_digest = expected_digest.take().unwrap_or_else(|| Digest::of(&text));
            manifest::verify_digest(&name, &text, &manifest_digest)?;
            let top_level_digest = top_level_digest.get_or_insert_with(|| manifest_digest.clone());
            match manifest::parse(&name, &text)? {
                Document::Index(index) => {
                    let chosen = self.options.platform.choose_from_index(&name, &index)?;
                    version = chosen.digest.to_string();
                    expected_digest = Some(chosen.digest.clone());
                    known_digest.clone_from(&expected_digest);
                    listed_for = chosen.platform.clone().or(listed_for);
                }
                Document::Manifest(manifest) => {
                    let id = manifest.config.digest.clone();
                    let config = sources.configuration(&id).await?;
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
        sources: &Sources<'_>,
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
                    .try_lock_download(&sources.registry.url(), &layer.digest)
                    .map_err(store_error)?,
                LayerLock::Busy => None,
            };
            let Some(download_lock) = download_lock else {
                sleep(BUSY_POLL_INTERVAL).await;
                continue;
            };
            progress.send_modify(|progress| progress.total += layer.size);
            let lock = self
                .download_layer(sources, id, layer, progress, download_lock)
                .await?;
            // Another process may lock or remove the layer during the downgrade.
            if lock.downgrade().map_err(store_error)? && self.layers.has(id) {
                return Ok(lock);
            }
        }
    }

    /// Fetches, unpacks and verifies a layer, and adds it to the store. Returns the layer's lock.
    async fn download_layer(
        &self,
        Sources { registry, sharing }: &Sources<'_>,
        id: &Digest,
        layer: &Descriptor,
        progress: &watch::Sender<Progress>,
        download_lock: DownloadLock,
    ) -> Result<Lock, ImageError> {
        // The slot comes before the turn, so that no node waits for a pull that is itself waiting.
        let _slot = self.downloads.take(registry.url()).await;
        let supply = match sharing {
            Some(sharing) => sharing.find(registry, &layer.digest, layer.size).await,
            None => Supply::Registry(None),
        };
        let on_received = |bytes| progress.send_modify(|progress| progress.received += bytes);
        let (store, id, digest) = (self.clone(), id.clone(), layer.digest.clone());
        let duty = match supply {
            Supply::Registry(duty) => duty,
            Supply::Neighbour(file) => {
                on_received(layer.size);
                let unpack = move || {
                    let unpacked = store.unpack(BufReader::new(file), &download_lock)?;
                    store.add_layer(unpacked, (&digest, &digest), &id)
                };
                return run_blocking(unpack).await;
            }
        };
        let (blob_download, mut reader) = pipe(&digest, layer.size);
        reader.duty = duty;
        let unpack = move || {
            let unpacked = store.unpack(&mut reader, &download_lock)?;
            let duty = reader.duty.take();
            let lock = store.add_layer(unpacked, (&reader.digest(), &digest), &id)?;
            Ok((lock, duty))
        };
        let unpacking = run_blocking(unpack);
        let (download_result, unpack_result) =
            tokio::join!(registry.download(blob_download, on_received), unpacking);
        let (lock, duty) = download_result.and(unpack_result)?;
        if let (Some(sharing), Some(duty)) = (sharing, duty) {
            let path = format!("blobs/{}", layer.digest);
            sharing.offer(registry, (&layer.digest, &path), duty).await;
        }
        Ok(lock)
    }

    fn unpack(&self, blob: impl BufRead, lock: &DownloadLock) -> Result<Unpacked, ImageError> {
        let partial_layer = self.layers.create_partial_layer(lock.name());
        let partial_layer = partial_layer.map_err(|error| self.store_error(error))?;
        let (diff_id, summary) = layer::unpack(blob, &partial_layer.content_dir())?;
        Ok((partial_layer, diff_id, summary))
    }

    /// Adds a layer to the store, if its blob had the expected digest and its content has the expected `id`.
    fn add_layer(
        &self,
        (partial_layer, diff_id, summary): Unpacked,
        (arrived_digest, digest): (&Digest, &Digest),
        id: &Digest,
    ) -> Result<Lock, ImageError> {
        if arrived_digest != digest || diff_id != *id {
            let reason = format!(
                "layer {digest} arrived with the digest {arrived_digest} and the diff id {diff_id} (expected {id}); its source is damaged"
            );
            return Err(ImageError::Corrupt(reason));
        }
        let committed = self.layers.commit_if_missing(partial_layer, id, &summary);
        Ok(committed.map_err(|error| self.store_error(error))?)
    }
}

/// A layer that is not verified yet, and the digest of its uncompressed archive.
type Unpacked = (PartialLayer, Digest, LayerSummary);

/// Where one pull gets its blobs.
struct Sources<'a> {
    registry: Registry,
    sharing: Option<Sharing<'a>>,
}

impl Sources<'_> {
    /// Fetches a manifest or index. Only one whose `digest` is known can come from a neighbour.
    async fn manifest(
        &self,
        version: &str,
        digest: Option<&Digest>,
    ) -> Result<Vec<u8>, ImageError> {
        let download = self.registry.manifest(version);
        self.document(digest, &format!("manifests/{version}"), download)
            .await
    }

    async fn configuration(&self, id: &Digest) -> Result<Vec<u8>, ImageError> {
        let download = self.registry.small_blob(id);
        self.document(Some(id), &format!("blobs/{id}"), download)
            .await
    }

    async fn document(
        &self,
        digest: Option<&Digest>,
        path: &str,
        download: impl Future<Output = Result<Vec<u8>, ImageError>>,
    ) -> Result<Vec<u8>, ImageError> {
        match self.sharing.as_ref().zip(digest) {
            Some((sharing, digest)) => {
                sharing
                    .document(&self.registry, (digest, path), download)
                    .await
            }
            None => download.await,
        }
    }
}

/// The tag or the digest in a name.
fn version_of(reference: &Reference) -> &str {
    match &reference.version {
        Version::Tag(tag) => tag,
        Version::Digest(digest) => digest.as_str(),
    }
}

fn parse_name(name: &str) -> Result<Reference, ImageError> {
    name.parse()
        .map_err(|error| ImageError::Name(format!("couldn't parse image name {name:?}: {error}")))
}

/// Runs CPU-heavy or disk-blocking work on a separate thread.
pub(crate) async fn run_blocking<T: Send + 'static>(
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
