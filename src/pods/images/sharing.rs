//! The part that a pull plays when the nodes of a cluster share the blobs of public images.
//!
//! Before it downloads a blob, a pull waits for its [`Turn`]. It then either receives the blob from a node that has it, or
//! downloads it and keeps it in the [`BlobCache`] for the others. The registry alone says which digest a name stands for,
//! and nothing from a neighbour is parsed or unpacked before its digest is checked. If sharing fails in any way, the pull
//! uses the registry. `node/distribution/sharing` is the other end of [`Neighbours`].

use std::fmt;
use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kagero_image_format::digest::{Digest, Hasher};
use tokio::sync::{OnceCell, mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

use crate::ImageError;
use crate::blob_cache::BlobCache;
use crate::layer::FreeSpace;
use crate::pull::run_blocking;
use crate::registry::{DOCUMENT_BYTES_MAX, Registry};
use crate::store::ImageStore;

/// How long a pull waits for other nodes, besides the time that the blob takes at [`BYTES_PER_SECOND_MIN`].
const PATIENCE: Duration = Duration::from_secs(60);
const BYTES_PER_SECOND_MIN: u64 = 512 << 10;
/// This long after its start, a pull waits for no other node. That leaves the registry most of the time that a pull has.
const SHARING_DURATION_MAX: Duration = Duration::from_secs(5 * 60);
/// How many nodes are asked for one blob.
const HOLDERS_MAX: usize = 8;
/// A blob is shared only if the disk has room for this many times its size, because the unpacked layer must fit beside it.
const ROOM_FACTOR: u64 = 5;

/// The other nodes of the cluster.
#[derive(Clone)]
pub struct Neighbours {
    /// Whether there are any.
    pub exist: Arc<dyn Fn() -> bool + Send + Sync>,
    /// Takes the requests of pulls.
    pub wants: mpsc::UnboundedSender<Want>,
}

impl fmt::Debug for Neighbours {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Neighbours")
    }
}

/// A pull's request for its turn.
pub struct Want {
    /// The URL of the registry or mirror that has the blob.
    pub registry: String,
    /// The blob.
    pub blob: Digest,
    /// Its size, or the most that it may have.
    pub size: u64,
    /// The node that has failed to deliver the blob in the pull's last turn.
    pub failed_holder: Option<String>,
    /// Dropping it sends the pull to the registry.
    pub reply: oneshot::Sender<Turn>,
}

/// A pull's right to fetch a blob. Other pulls may wait until it is dropped.
pub struct Turn {
    /// `None` if the pull is to download the blob for all.
    pub transfer: Option<Transfer>,
    /// Reports that the cache has the blob.
    pub kept: oneshot::Sender<()>,
}

/// A blob on its way from another node.
pub struct Transfer {
    /// That node's name.
    pub holder: String,
    /// Whether the cluster needs another holder.
    pub should_keep: bool,
    /// The content, which may be wrong or end early.
    pub chunks: mpsc::Receiver<Bytes>,
}

/// Where a pull gets a blob.
pub(crate) enum Supply {
    /// This file has come from a neighbour, has the right digest, and is open at its start.
    Neighbour(File),
    /// The registry. With a duty, other nodes wait for the download.
    Registry(Option<Duty>),
}

/// A download for all nodes.
pub(crate) struct Duty {
    pub draft: File,
    pub kept: oneshot::Sender<()>,
}

/// One pull's access to the neighbours.
pub(crate) struct Sharing<'a> {
    store: &'a ImageStore,
    neighbours: &'a Neighbours,
    /// A client of the same repository that has no logins.
    anonymous: Registry,
    /// The path of the manifest that the image's name refers to.
    manifest_path: String,
    is_manifest_public: OnceCell<bool>,
    /// Set once the neighbours have let this pull down, so that it does not wait for them again.
    has_given_up: AtomicBool,
    started_at: Instant,
}

impl<'a> Sharing<'a> {
    /// `version` is the tag or digest in the image's name.
    pub fn new(
        store: &'a ImageStore,
        neighbours: &'a Neighbours,
        anonymous: Registry,
        version: &str,
    ) -> Self {
        Self {
            store,
            neighbours,
            anonymous,
            manifest_path: format!("manifests/{version}"),
            is_manifest_public: OnceCell::new(),
            has_given_up: AtomicBool::new(false),
            started_at: Instant::now(),
        }
    }

    /// Gets a manifest or configuration from a neighbour, or else by `download`. `path` is its place in the repository.
    pub async fn document(
        &self,
        registry: &Registry,
        (digest, path): (&Digest, &str),
        download: impl Future<Output = Result<Vec<u8>, ImageError>>,
    ) -> Result<Vec<u8>, ImageError> {
        let size_max = DOCUMENT_BYTES_MAX as u64;
        match self.find(registry, digest, size_max).await {
            Supply::Neighbour(mut file) => {
                let mut text = Vec::new();
                let read = file.read_to_end(&mut text);
                read.map_err(|error| self.store.store_error(error))?;
                Ok(text)
            }
            Supply::Registry(None) => download.await,
            Supply::Registry(Some(mut duty)) => {
                let text = download.await?;
                let mut hasher = Hasher::with_algorithm_of(digest);
                hasher.update(&text);
                if hasher.finish() == *digest {
                    match duty.draft.write_all(&text) {
                        Ok(()) => self.offer(registry, (digest, path), duty).await,
                        Err(error) => log_cache_error(&error),
                    }
                }
                Ok(text)
            }
        }
    }

    /// Waits until a neighbour has delivered the blob, or it is this pull's turn to download it.
    pub async fn find(&self, registry: &Registry, blob: &Digest, size: u64) -> Supply {
        let check = || self.is_public(registry, &self.manifest_path);
        if self.has_given_up.load(Ordering::Relaxed)
            || (registry.has_sent_login().await
                && !*self.is_manifest_public.get_or_init(check).await)
            || !self.has_room_for(size)
        {
            return Supply::Registry(None);
        }
        let patience = PATIENCE + Duration::from_secs(size / BYTES_PER_SECOND_MIN);
        let deadline = (Instant::now() + patience).min(self.started_at + SHARING_DURATION_MAX);
        match timeout_at(deadline, self.take_turns(registry, blob, size)).await {
            Ok(Ok(Some(supply))) => return supply,
            Ok(Ok(None)) => {}
            Ok(Err(error)) => log_cache_error(&error),
            Err(_) => {
                tracing::info!(%blob, "other nodes are slow to deliver a part of an image; asking its registry");
            }
        }
        self.has_given_up.store(true, Ordering::Relaxed);
        Supply::Registry(None)
    }

    /// Keeps a download whose digest is checked, unless it has needed a login.
    pub async fn offer(&self, registry: &Registry, (blob, path): (&Digest, &str), duty: Duty) {
        if self.is_public(registry, path).await {
            keep(&self.store.cache, &duty.draft, blob, duty.kept);
        }
    }

    async fn is_public(&self, registry: &Registry, path: &str) -> bool {
        !registry.has_sent_login().await || self.anonymous.may_read(path).await
    }

    fn has_room_for(&self, size: u64) -> bool {
        let space = FreeSpace::of(&self.store.directory);
        space.is_ok_and(|space| space.free_bytes() / ROOM_FACTOR >= size)
    }

    /// `None` if no turn is granted, or too many holders fail.
    async fn take_turns(
        &self,
        registry: &Registry,
        blob: &Digest,
        size: u64,
    ) -> io::Result<Option<Supply>> {
        let mut failed_holder = None;
        for _ in 0..HOLDERS_MAX {
            let draft = self.store.cache.draft()?;
            let may_keep = self.store.cache.has_room()?;
            let (reply, turn) = oneshot::channel();
            // If the node is stopping, the reply is dropped too.
            drop(self.neighbours.wants.send(Want {
                registry: registry.url(),
                blob: blob.clone(),
                size,
                failed_holder,
                reply,
            }));
            let Ok(Turn { transfer, kept }) = turn.await else {
                break;
            };
            let Some(Transfer {
                holder,
                should_keep,
                chunks,
            }) = transfer
            else {
                // Without a duty, the turn passes to the next node at once.
                let duty = may_keep.then_some(Duty { draft, kept });
                return Ok(Some(Supply::Registry(duty)));
            };
            let digest = blob.clone();
            let received = run_blocking(move || Ok(receive(chunks, draft, &digest, size)));
            if let Some(file) = received.await.map_err(io::Error::other)?? {
                tracing::debug!(%blob, holder, "another node has delivered a part of an image");
                if should_keep && may_keep {
                    keep(&self.store.cache, &file, blob, kept);
                }
                return Ok(Some(Supply::Neighbour(file)));
            }
            tracing::info!(%blob, holder, "a part of an image has not arrived whole from another node; trying the next source");
            failed_holder = Some(holder);
        }
        Ok(None)
    }
}

/// Writes the chunks into the draft. Returns it if they have this digest, and no more than `size_max` bytes.
fn receive(
    mut chunks: mpsc::Receiver<Bytes>,
    mut draft: File,
    digest: &Digest,
    size_max: u64,
) -> io::Result<Option<File>> {
    let (mut hasher, mut size) = (Hasher::with_algorithm_of(digest), 0);
    while let Some(chunk) = chunks.blocking_recv() {
        size += chunk.len() as u64;
        if size > size_max {
            return Ok(None);
        }
        hasher.update(&chunk);
        draft.write_all(&chunk)?;
    }
    draft.rewind()?;
    Ok((hasher.finish() == *digest).then_some(draft))
}

fn keep(cache: &BlobCache, draft: &File, blob: &Digest, kept: oneshot::Sender<()>) {
    match cache.keep(draft, blob) {
        // This fails only while the node stops.
        Ok(()) => kept.send(()).unwrap_or_default(),
        Err(error) => log_cache_error(&error),
    }
}

/// The pull goes on without the cache.
pub(crate) fn log_cache_error(error: &io::Error) {
    tracing::warn!(%error, "cannot write to the folder `cache` of --image-dir, so an image is not shared with other nodes");
}
