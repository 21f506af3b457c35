//! The member's side of `kagero image push` (`wire/protocol/push.rs`). The API has authorized the client for the namespace.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::io;
use std::rc::Rc;
use std::sync::Arc;

use futures::future::LocalBoxFuture;
use futures::stream::{self, StreamExt};
use kagero_images::{Digest, ImageError, Package};
use kagero_interfaces::volumes::run_blocking;
use kagero_protocol::images::BLOB_CHUNK_BYTES;
use kagero_protocol::push;
use kagero_protocol::push::{Offer, PROGRAM_NAME, Reply, STALL_TIMEOUT, StoredProgram};
use kagero_resource::Status;
use kagero_resource::cache::nodes::NO_RUNTIME;
use kagero_store::View;
use serde::Deserialize;
use tokio::io::{AsyncReadExt, DuplexStream, copy, sink};
use tokio::time::timeout;

use super::quota::{self, Room};
use super::{Registry, invalid, retention};

/// Makes an image of the running program. Blocks.
pub type PackProgram = fn() -> Result<Package, ImageError>;

/// An offer that the limits allow.
struct Admitted {
    image: String,
    missing: BTreeSet<Digest>,
    /// The processors of the cluster's nodes.
    architectures: BTreeSet<String>,
    room: Option<Room>,
}

impl Registry {
    /// Receives the image `name`, and tells the client the result.
    pub async fn receive(self: Rc<Self>, namespace: String, name: String, client: DuplexStream) {
        self.receive_within(None, namespace, name, client).await;
    }

    /// Like [`Self::receive`], if this node's blobs then have at most `bytes_max`.
    #[doc(hidden)]
    pub async fn receive_within(
        self: Rc<Self>,
        bytes_max: Option<u64>,
        namespace: String,
        name: String,
        mut client: DuplexStream,
    ) {
        let reply = match self
            .receive_image(bytes_max, &namespace, &name, &mut client)
            .await
        {
            Ok(image) => Reply::Stored(image),
            Err(Status { code, message, .. }) => Reply::Failed { code, message },
        };
        let told = in_time(async {
            push::send(&mut client, &reply).await?;
            // Closing a connection with unread data resets it, and the client could miss the reply.
            copy(&mut client, &mut sink()).await
        });
        if let Err(error) = told.await {
            tracing::debug!(%error, ?reply, "the client of a push has gone");
        }
    }

    fn receive_image<'a>(
        self: &'a Rc<Self>,
        bytes_max: Option<u64>,
        namespace: &'a str,
        name: &'a str,
        client: &'a mut DuplexStream,
    ) -> LocalBoxFuture<'a, Result<String, Status>> {
        Box::pin(async move {
            let offer: Offer = in_time(push::receive(client)).await?;
            let admitted = self.admit(bytes_max, namespace, name, &offer).await?;
            let wanted = Reply::Wanted {
                blobs: admitted.missing.clone(),
                architectures: admitted.architectures.clone(),
            };
            in_time(push::send(client, &wanted)).await?;
            // The client's consent. It may leave instead, having seen the nodes' processors.
            in_time(push::receive::<()>(client)).await?;
            for blob in &admitted.missing {
                self.receive_blob(blob, offer.sizes[blob], client).await?;
            }
            self.complete(admitted, offer.digest).await
        })
    }

    /// Stores this node's program as if a client had pushed it.
    #[doc(hidden)]
    pub async fn store_program(
        self: Rc<Self>,
        bytes_max: Option<u64>,
        namespace: String,
        pack: PackProgram,
    ) -> Result<StoredProgram, Status> {
        let failed = |error: &dyn Display| {
            Status::internal(format!("cannot make an image of the binary: {error}"))
        };
        let package = Arc::new(run_blocking(pack).await.map_err(|it| failed(&it))?);
        let offer = Offer {
            digest: package.digest.clone(),
            sizes: package.sizes(),
        };
        let admitted = self
            .admit(bytes_max, &namespace, PROGRAM_NAME, &offer)
            .await?;
        for blob in &admitted.missing {
            let offsets = (0..offer.sizes[blob]).step_by(BLOB_CHUNK_BYTES as usize);
            let chunks = stream::iter(offsets).then(async |offset| {
                let (package, blob) = (Arc::clone(&package), blob.clone());
                let chunk = run_blocking(move || package.read(&blob, offset, BLOB_CHUNK_BYTES));
                Ok(chunk.await.map_err(|it| failed(&it))?.into())
            });
            self.write(blob, chunks.boxed_local()).await?;
        }
        Ok(StoredProgram {
            architectures: package.architectures.clone(),
            node_architectures: admitted.architectures.clone(),
            image: self.complete(admitted, offer.digest).await?,
        })
    }

    async fn admit(
        self: &Rc<Self>,
        bytes_max: Option<u64>,
        namespace: &str,
        name: &str,
        offer: &Offer,
    ) -> Result<Admitted, Status> {
        let image = push::name_for_pods(namespace, name, &offer.digest);
        let image = image.map_err(|error| invalid(&error))?;
        let (view, checked) = (self.service.view().await?, image.clone());
        let architectures = run_blocking(move || {
            retention::owner(&view, &checked)?;
            retention::check_room(&view, &checked)?;
            Ok::<_, Status>(architectures(&view))
        });
        let architectures = architectures.await?;
        self.check_quota(&image, offer.sizes.clone()).await?;
        let mut missing = BTreeSet::new();
        for blob in offer.sizes.keys() {
            if self.renew(blob).await.is_err() && self.copy(blob).await.is_err() {
                missing.insert(blob.clone());
            }
        }
        let (blobs, bytes) = (
            self.blobs.clone(),
            quota::total(missing.iter().map(|blob| &offer.sizes[blob])),
        );
        let room = run_blocking(move || bytes_max.map(|max| Room::reserve(&blobs, bytes, max)));
        Ok(Admitted {
            room: room.await.transpose()?,
            image,
            missing,
            architectures,
        })
    }

    /// Names an image whose missing blobs have been written.
    fn complete(
        self: &Rc<Self>,
        admitted: Admitted,
        digest: Digest,
    ) -> LocalBoxFuture<'_, Result<String, Status>> {
        Box::pin(async move {
            let Admitted { image, room, .. } = admitted;
            drop(room);
            // Other pushes may have ended meanwhile, and the offer need not name all blobs.
            let sizes = self.gather(&image, &digest).await?;
            self.check_quota(&image, sizes.clone()).await?;
            self.name_image(image.clone(), digest, sizes.into_keys().collect())
                .await?;
            if let Err(error) = self.service.remove_older_than(&image).await {
                tracing::warn!(image, %error, "cannot remove older images; the next push tries again");
            }
            Ok(image)
        })
    }

    async fn check_quota(&self, image: &str, sizes: BTreeMap<Digest, u64>) -> Result<(), Status> {
        let (view, blobs, image) = (
            self.service.view().await?,
            self.blobs.clone(),
            image.to_owned(),
        );
        run_blocking(move || quota::check_namespace(&view, &blobs, &image, &sizes)).await
    }

    async fn receive_blob(
        &self,
        digest: &Digest,
        size: u64,
        client: &mut DuplexStream,
    ) -> Result<(), Status> {
        let chunks = stream::try_unfold((client, size), async |(client, left)| {
            if left == 0 {
                return Ok(None);
            }
            let length = left.min(BLOB_CHUNK_BYTES);
            let mut chunk = vec![0; length as usize];
            in_time(client.read_exact(&mut chunk)).await?;
            Ok(Some((chunk.into(), (client, left - length))))
        });
        self.write(digest, chunks.boxed_local()).await
    }
}

async fn in_time<T>(step: impl Future<Output = io::Result<T>>) -> Result<T, Status> {
    let result = timeout(STALL_TIMEOUT, step).await;
    result
        .unwrap_or_else(|elapsed| Err(elapsed.into()))
        .map_err(|error| invalid(&format!("the push broke off: {error}")))
}

/// The processors of the nodes that run pods.
fn architectures(view: &View) -> BTreeSet<String> {
    #[derive(Deserialize)]
    struct Node {
        metadata: Metadata,
    }
    #[derive(Deserialize)]
    struct Metadata {
        labels: BTreeMap<String, String>,
    }
    view.range("nodes//")
        .filter_map(|(_, record)| serde_json::from_slice(&record.value).ok())
        .filter(|node: &Node| !node.metadata.labels.contains_key(NO_RUNTIME))
        .filter_map(|mut node| node.metadata.labels.remove("kubernetes.io/arch"))
        .collect()
}
