//! [`Registry`] stores images that are pushed to one node, so that all nodes can pull them. Module `receive` takes
//! `kagero image push`. `node/http/registry.rs` serves container runtimes and `docker push` (`--registry-port`).
//!
//! Image names are in the cluster's state (module `image_service`). Blobs are on the disk of the node that received the
//! push, and the voters copy the blobs (module `upkeep`). A push completes when a second node has a copy. Other nodes
//! stream blobs to their clients without storing the blobs. A worker (a node that joined with a token) cannot push and
//! is never asked for blobs, because an attacker may control it. Module `backups` keeps the blobs in the object store.

pub mod backups;
pub mod image_service;
mod quota;
mod receive;
mod retention;
mod upkeep;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::rc::Rc;
use std::time::Duration;

use actix::{Addr, Recipient};
use bytes::Bytes;
use futures::future::LocalBoxFuture;
use futures::stream::{self, LocalBoxStream, StreamExt, TryStreamExt};
use kagero_images::{Blobs, Digest, referenced_digests};
use kagero_interfaces::clock::Clock;
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::volumes::run_blocking;
use kagero_protocol::errors::{no_leader, stopping};
use kagero_protocol::images::{BLOB_CHUNK_BYTES, ImageAnswer, ImageCall, PushedImage};
use kagero_protocol::wire::{Answer, Call};
use kagero_replica::replica::StoreHandle;
use kagero_replica::rpc::{RpcClient, RpcError, RpcRequest};
use kagero_resource::Status;
use rand::RngCore;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use self::image_service::ImageService;
#[doc(hidden)]
pub use self::receive::PackProgram;
use kagero_epochs::membership::joiner::apis::FindReplicas;

/// The largest manifest, in bytes, as in other registries.
pub const MANIFEST_BYTES_MAX: usize = 4 << 20;
/// How many manifests are read and parsed at once. A parsed manifest may take many times the memory of its text.
const PARSED_MANIFESTS_MAX: usize = 2;
/// The maximum number of blobs in one image. This is enough for a dozen platforms with 80 layers each.
const BLOBS_MAX: usize = 1_000;
/// The number of chunks of a blob that are requested in parallel.
const PARALLEL_READS_MAX: usize = 4;
/// The timeout for a request to another node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// Pause before a node asks again for a blob that voters may still be copying.
const COPY_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The content of a blob, as a stream of chunks.
pub type BlobStream = LocalBoxStream<'static, Result<Bytes, Status>>;

/// One node's access to the cluster's pushed images.
pub struct Registry {
    /// This node's name.
    pub node: String,
    /// Whether this node joined with a token.
    pub is_worker: bool,
    /// This node's blobs.
    pub blobs: Blobs,
    /// Handles the requests that this node can answer locally.
    pub service: ImageService,
    /// Sends requests to other nodes. The registry has its own client, so that API writes never wait behind image layers.
    pub rpc_client: Addr<RpcClient>,
    /// Finds the addresses of members.
    pub replicas: Recipient<FindReplicas>,
    /// Measures timeouts and the age of blobs.
    pub clock: Rc<dyn Clock>,
    /// Provides the random ids of uploads.
    pub entropy: Entropy,
}

impl Registry {
    /// The digest of the manifest that a name such as `app:1` stands for.
    pub async fn resolve(&self, name: String) -> Result<Digest, Status> {
        match self.ask_member(ImageCall::Resolve(name)).await? {
            ImageAnswer::ManifestDigest(digest) => Ok(digest),
            _ => Err(wrong_answer()),
        }
    }

    /// The size and the content of a blob, from the disk of this node or of another node.
    pub async fn open(self: &Rc<Self>, digest: &Digest) -> Result<(u64, BlobStream), Status> {
        if let Ok(opened) = self.open_at(None, digest).await {
            return Ok(opened);
        }
        let (holders, deadline) = (
            self.locate(digest).await?,
            self.clock.now() + REQUEST_TIMEOUT,
        );
        while !holders.is_empty() {
            for holder in &holders {
                match self.open_at(Some(holder.clone()), digest).await {
                    Ok(opened) => return Ok(opened),
                    Err(error) => tracing::debug!(%digest, %error, "cannot get a blob from a node"),
                }
            }
            // Only a worker retries. A node without a replica of the state refuses all workers, because it does not
            // know which workers were revoked. If the image was pushed to such a node, a worker must wait until a voter
            // has a copy.
            if !self.is_worker || self.clock.now() >= deadline {
                break;
            }
            tokio::time::sleep(COPY_POLL_INTERVAL).await;
        }
        Err(not_found(format!(
            "no node that answers has {digest}: push its image again"
        )))
    }

    /// Reads a whole manifest into memory, and passes it to `parse` on another thread.
    pub async fn parse_manifest<T: Send + 'static>(
        self: &Rc<Self>,
        digest: &Digest,
        parse: impl FnOnce(&[u8]) -> T + Send + 'static,
    ) -> Result<T, Status> {
        static PARSE_PERMITS: Semaphore = Semaphore::const_new(PARSED_MANIFESTS_MAX);
        let (size, chunks) = self.open(digest).await?;
        if size > MANIFEST_BYTES_MAX as u64 {
            return Err(not_found(format!("{digest} is too large for a manifest")));
        }
        let permit = PARSE_PERMITS.acquire().await;
        let chunks: Vec<_> = chunks.try_collect().await?;
        // The thread keeps the permit, because it goes on if the client disconnects.
        let (parsed, _permit) = run_blocking(move || (parse(&chunks.concat()), permit)).await;
        Ok(parsed)
    }

    /// Returns the size of a blob on this node's disk. Also resets the blob's age, so that garbage collection does not
    /// remove the blob during a push that needs it.
    pub async fn renew(&self, digest: &Digest) -> Result<u64, Status> {
        let (digest, now) = (digest.clone(), self.clock.wall_time().into());
        with_blobs(&self.blobs, move |blobs| blobs.renew(&digest, now)).await
    }

    /// Begins an upload, and returns its id.
    pub async fn begin_upload(&self) -> Result<u64, Status> {
        let upload = self.entropy.clone().next_u64();
        with_blobs(&self.blobs, move |blobs| blobs.begin(upload)).await?;
        Ok(upload)
    }

    /// Appends to an upload, and returns the upload's new size. If `digest` is set, the upload is finished and becomes the
    /// blob with that digest. On error, the upload is removed.
    pub async fn append(
        &self,
        upload: u64,
        mut chunks: LocalBoxStream<'_, Result<Bytes, Status>>,
        digest: Option<Digest>,
    ) -> Result<u64, Status> {
        let append =
            |chunk: Bytes| with_blobs(&self.blobs, move |blobs| blobs.append(upload, &chunk));
        let result = async {
            // Appending nothing returns the current size, which is the result if there are no chunks.
            let mut size = append(Bytes::new()).await?;
            while let Some(chunk) = chunks.try_next().await? {
                size = append(chunk).await?;
            }
            if let Some(digest) = digest {
                with_blobs(&self.blobs, move |blobs| blobs.finish(upload, &digest)).await?;
            }
            Ok(size)
        };
        let result = result.await;
        if result.is_err() {
            // If this fails too, the garbage collection in `upkeep` removes the upload later.
            let _ = self.cancel_upload(upload).await;
        }
        result
    }

    /// Removes an upload.
    pub async fn cancel_upload(&self, upload: u64) -> Result<(), Status> {
        with_blobs(&self.blobs, move |blobs| blobs.cancel(upload)).await
    }

    /// Writes a whole blob.
    pub async fn write(
        &self,
        digest: &Digest,
        chunks: LocalBoxStream<'_, Result<Bytes, Status>>,
    ) -> Result<(), Status> {
        let upload = self.begin_upload().await?;
        self.append(upload, chunks, Some(digest.clone()))
            .await
            .map(drop)
    }

    /// Makes the name `image` refer to a manifest, in the whole cluster. All blobs that the manifest refers to must be on
    /// this node. Returns only when the blobs have been copied, so that the image would survive the loss of this node.
    pub async fn publish_image(
        self: &Rc<Self>,
        image: String,
        digest: Digest,
    ) -> Result<(), Status> {
        let sizes = self.gather(&image, &digest).await?;
        self.name_image(image, digest, sizes.into_keys().collect())
            .await
    }

    /// Brings all blobs of an image to this node, and returns their sizes.
    fn gather<'a>(
        self: &'a Rc<Self>,
        image: &'a str,
        digest: &'a Digest,
    ) -> LocalBoxFuture<'a, Result<BTreeMap<Digest, u64>, Status>> {
        Box::pin(async move {
            let (mut blobs, mut unread_manifests) =
                (BTreeSet::from([digest.clone()]), vec![digest.clone()]);
            while let Some(next) = unread_manifests.pop() {
                let name = image.to_owned();
                let parse = move |text: &[u8]| referenced_digests(&name, text);
                let references = self.parse_manifest(&next, parse).await?;
                let (manifests, other_blobs) = references.map_err(|error| invalid(&error))?;
                unread_manifests.extend(
                    manifests
                        .into_iter()
                        .filter(|manifest| blobs.insert(manifest.clone())),
                );
                blobs.extend(other_blobs);
                if blobs.len() > BLOBS_MAX {
                    return Err(invalid(&format!(
                        "{image} has more than {BLOBS_MAX} parts: push fewer platforms"
                    )));
                }
            }
            let mut sizes = BTreeMap::new();
            for blob in blobs {
                if self.renew(&blob).await.is_err() {
                    self.copy(&blob).await?;
                }
                sizes.insert(blob.clone(), self.renew(&blob).await?);
            }
            Ok(sizes)
        })
    }

    fn name_image(
        &self,
        image: String,
        digest: Digest,
        blobs: BTreeSet<Digest>,
    ) -> LocalBoxFuture<'_, Result<(), Status>> {
        Box::pin(async move {
            let lines: Vec<_> = blobs.iter().map(Digest::as_str).collect();
            tracing::info!(image, %digest, "an image is pushed");
            let pushed = PushedImage {
                image: image.clone(),
                digest,
                blobs: lines.join("\n"),
                node: self.node.clone(),
            };
            self.ask_member(ImageCall::Tag(pushed)).await?;
            self.await_copies(&image, &blobs).await
        })
    }

    /// Copies a blob to this node's disk.
    async fn copy(self: &Rc<Self>, digest: &Digest) -> Result<(), Status> {
        let (_size, chunks) = self.open(digest).await?;
        self.write(digest, chunks).await
    }

    /// The addresses of the nodes that may have a blob. Empty if the blob is not part of any image.
    async fn locate(&self, digest: &Digest) -> Result<Vec<String>, Status> {
        match self.ask_member(ImageCall::Locate(digest.clone())).await? {
            ImageAnswer::Holders(holders) => Ok(holders),
            _ => Err(wrong_answer()),
        }
    }

    /// Like [`Self::open`], but reads only from the node at the address `holder`, or from this node if it is `None`.
    async fn open_at(
        self: &Rc<Self>,
        holder: Option<String>,
        digest: &Digest,
    ) -> Result<(u64, BlobStream), Status> {
        let (registry, digest) = (Rc::clone(self), digest.clone());
        let read = move |offset| {
            let (registry, holder) = (Rc::clone(&registry), holder.clone());
            let call = ImageCall::ReadBlob(digest.clone(), offset);
            async move {
                match registry.ask(holder, call).await? {
                    ImageAnswer::Chunk(size, chunk) => Ok((size, chunk)),
                    _ => Err(wrong_answer()),
                }
            }
        };
        let (size, first_chunk) = read(0).await?;
        let offsets = stream::iter((BLOB_CHUNK_BYTES..size).step_by(BLOB_CHUNK_BYTES as usize));
        let rest = offsets
            .map(read)
            .buffered(PARALLEL_READS_MAX)
            .map_ok(|(_, chunk)| chunk);
        Ok((
            size,
            stream::iter([Ok(first_chunk)]).chain(rest).boxed_local(),
        ))
    }

    /// Asks a node that has the cluster's state.
    async fn ask_member(&self, call: ImageCall) -> Result<ImageAnswer, Status> {
        if self.service.cluster_view.has_replica() {
            return self.ask(None, call).await;
        }
        let mut last_error = no_leader();
        for address in self.replicas.send(FindReplicas).await.unwrap_or_default() {
            match self.ask(Some(address), call.clone()).await {
                Err(status) if status.code >= 500 => last_error = status,
                answer => return answer,
            }
        }
        Err(last_error)
    }

    /// Sends a call to the node at `address`. If `address` is `None`, this node handles the call itself.
    fn ask(
        &self,
        address: Option<String>,
        call: ImageCall,
    ) -> LocalBoxFuture<'_, Result<ImageAnswer, Status>> {
        Box::pin(async move {
            let Some(address) = address else {
                return self.service.answer(call).await;
            };
            let request = RpcRequest {
                address,
                call: Call::Image(call),
                deadline: Instant::now() + REQUEST_TIMEOUT,
            };
            match self
                .rpc_client
                .send(request)
                .await
                .map_err(|_| stopping())?
            {
                Ok(Answer::Image(answer)) => Ok(answer),
                Ok(_) => Err(wrong_answer()),
                Err(RpcError::Refused(status)) => Err(status),
                Err(error) => Err(Status::unavailable(error.to_string())),
            }
        })
    }
}

/// Runs a blob operation on another thread.
async fn with_blobs<T: Send + 'static>(
    blobs: &Blobs,
    work: impl FnOnce(&Blobs) -> io::Result<T> + Send + 'static,
) -> Result<T, Status> {
    let blobs = blobs.clone();
    run_blocking(move || work(&blobs))
        .await
        .map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => not_found("this node has no such blob or upload".to_owned()),
            io::ErrorKind::InvalidData => invalid(&error),
            // With a 5xx status, Docker would retry and not show the reason.
            io::ErrorKind::StorageFull => Status::new(403, "Forbidden", error.to_string()),
            _ => Status::internal(format!("--data-dir: {error}")),
        })
}

/// The error for an invalid request.
pub fn invalid(reason: &dyn std::fmt::Display) -> Status {
    Status::new(400, "BadRequest", reason.to_string())
}

/// The error for something that was not found.
pub fn not_found(text: String) -> Status {
    Status::new(404, "NotFound", text)
}

fn wrong_answer() -> Status {
    Status::internal("another node sent the wrong kind of answer")
}
