//! [`ImageBackups`]: the copies of pushed images in the object store. The leader saves and removes them (`stock.rs`).
//! Any member reads them. The images' names are in the snapshots.

mod stock;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::rc::Rc;

use async_trait::async_trait;
use futures::stream::{self, StreamExt, TryStreamExt};
use kagero_images::{Digest, Hasher};
use kagero_interfaces::objects::Pieces;
use kagero_protocol::images::{ImageCall, PushedImage};
use kagero_protocol::push::namespace_of;
use kagero_records::backups::{Outcome, RestoreReport, RestoreRequest};
use kagero_records::claim_backups::Verified;
use kagero_resource::Status;
use kagero_store::View;
use kagero_volumes::backup::images::ImageCopies;
use rand::seq::SliceRandom;
use tokio::sync::Mutex;

use super::image_service::{blobs_of, image_key, images};
use super::{Registry, retention};
use kagero_epochs::archive::{Archive, blob_object};

/// A member's access to the images in the object store. Cheap to clone. A node without a [`Registry`] has none.
#[derive(Clone)]
pub struct ImageBackups {
    archive: Archive,
    /// The same without the store of `restore-from`, whose blobs another cluster may remove. Only for listing.
    own: Archive,
    registry: Rc<Registry>,
    /// Held while blobs are saved or removed.
    turn: Rc<Mutex<()>>,
}

impl ImageBackups {
    /// Does nothing until [`Self::run`]. `own` is the store of `snapshots`.
    pub fn new(archive: Archive, own: Option<Archive>, registry: Rc<Registry>) -> Self {
        Self {
            own: own.unwrap_or_else(|| archive.clone()),
            archive,
            registry,
            turn: Rc::default(),
        }
    }

    async fn restore(&self, mut image: PushedImage, is_dry_run: bool) -> Result<Found, Status> {
        let registry = &self.registry;
        let found = match registry.resolve(image.image.clone()).await {
            Ok(digest) if digest == image.digest => Found::Same,
            Ok(_) => return Ok(Found::Other),
            Err(Status { code: 404, .. }) => Found::Missing,
            Err(status) => return Err(status),
        };
        for blob in blobs_of(&image) {
            if registry.renew(&blob).await.is_ok() || registry.open(&blob).await.is_ok() {
                continue;
            }
            if is_dry_run {
                drop(self.download(&blob).await?);
            } else {
                self.fetch(&blob).await?;
            }
        }
        if found == Found::Missing && !is_dry_run {
            image.node.clone_from(&registry.node);
            registry.ask_member(ImageCall::Tag(image)).await?;
        }
        Ok(found)
    }

    async fn read_back(&self, blob: &Digest, bytes: &mut u64) -> Result<(), String> {
        let pieces = self.download(blob).await.map_err(|status| status.message)?;
        let mut pieces = checked(blob, pieces);
        while let Some(piece) = pieces.next().await {
            *bytes += piece.map_err(|error| unreadable(blob, &error))?.len() as u64;
        }
        Ok(())
    }

    async fn upload(&self, image: &str, blob: &Digest) -> Result<(), String> {
        let pieces = match self.registry.open(blob).await {
            Ok((_, chunks)) => Ok(chunks
                .map_err(|status| io::Error::other(status.message))
                .boxed_local()),
            // The store of `restore-from` may have it.
            Err(Status { code: 404, .. }) => self.download(blob).await,
            Err(status) => Err(status),
        };
        let pieces = pieces.map_err(|Status { code, message, .. }| {
            let key = image_key(image);
            let name = key.rsplit('/').next().unwrap_or_default();
            match code {
                404 => format!(
                    "{message}, or give it up with `kubectl -n kube-system delete configmap {name}`"
                ),
                _ => message,
            }
        })?;
        let pieces = checked(blob, pieces).map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData => io::Error::other(format!(
                "{error}: remove it from the folder `registry` in the leader's --data-dir"
            )),
            _ => error,
        });
        let saved = self.archive.save_blob(blob, pieces.boxed_local()).await;
        saved.map_err(|error| error.to_string())
    }

    /// Copies a blob that no node has from the store to this node's disk.
    pub(super) async fn fetch(&self, blob: &Digest) -> Result<(), Status> {
        let pieces = checked(blob, self.download(blob).await?);
        let chunks = pieces.map_err(|error| Status::unavailable(unreadable(blob, &error)));
        self.registry.write(blob, chunks.boxed_local()).await
    }

    async fn download(&self, blob: &Digest) -> Result<Pieces, Status> {
        let found = self.archive.read_blob(blob).await;
        let found = found.map_err(|error| Status::unavailable(error.to_string()))?;
        found.ok_or_else(|| {
            let store = self.archive.url();
            super::not_found(format!(
                "neither a node nor {store} has {blob}: push its image again"
            ))
        })
    }

    /// The cluster's images, with every completed push.
    async fn current(&self) -> Result<Vec<PushedImage>, String> {
        let view = self.registry.service.view().await;
        Ok(images(&view.map_err(|status| status.message)?))
    }

    /// The blobs of the cluster's images.
    async fn needed(&self) -> Result<BTreeSet<Digest>, String> {
        Ok(self.current().await?.iter().flat_map(blobs_of).collect())
    }
}

#[async_trait(?Send)]
impl ImageCopies for ImageBackups {
    async fn save(&self) -> Result<(), String> {
        let _turn = self.turn.lock().await;
        let current = self.current().await?;
        if current.is_empty() {
            return Ok(());
        }
        let stored = self.own.blobs().await;
        let (mut seen, mut result) = (stored.map_err(|error| error.to_string())?, Ok(()));
        for image in current {
            for blob in blobs_of(&image) {
                if seen.insert(blob.clone()) {
                    let (saved, name) = (self.upload(&image.image, &blob).await, &image.image);
                    let explain = |why| format!("the image {name} has no backup: {why}");
                    result = result.and(saved.map_err(explain));
                }
            }
        }
        result
    }

    async fn verify(&self, namespace: Option<&str>, bytes_max: u64) -> Vec<Verified> {
        let result = |backup, bytes, problem| Verified {
            backup,
            bytes,
            problem,
        };
        let mut chosen = match self.current().await {
            Ok(all) => all,
            Err(problem) => return vec![result("images".to_owned(), 0, Some(problem))],
        };
        chosen.retain(|image| is_in(image, namespace));
        chosen.shuffle(&mut self.registry.entropy.clone());
        if chosen.is_empty() {
            return Vec::new();
        }
        let stored = self.own.blobs().await;
        let (mut results, mut problems, mut bytes) = (Vec::new(), BTreeMap::new(), 0);
        for image in chosen {
            let (before, mut first) = (bytes, None);
            for blob in blobs_of(&image) {
                let problem = match (problems.remove(&blob), &stored) {
                    (Some(known), _) => known,
                    (_, Err(error)) => Some(error.to_string()),
                    (_, Ok(stored)) if !stored.contains(&blob) => Some(format!(
                        "{} is missing: run `kagero backup save`",
                        blob_object(&blob)
                    )),
                    _ if bytes >= bytes_max => None,
                    _ => self.read_back(&blob, &mut bytes).await.err(),
                };
                first = first.or_else(|| problem.clone());
                problems.insert(blob, problem);
            }
            results.push(result(
                format!("image {}", image.image),
                bytes - before,
                first,
            ));
        }
        results.sort_by(|one, other| one.backup.cmp(&other.backup));
        results
    }

    async fn restore_records(
        &self,
        saved: &View,
        request: &RestoreRequest,
        report: &mut RestoreReport,
    ) {
        for image in images(saved) {
            let is_alive = retention::owner(saved, &image.image).is_ok();
            if !is_alive || !is_in(&image, request.namespace.as_deref()) {
                continue;
            }
            let outcome = Outcome {
                object: format!("image {}", image.image),
                note: String::new(),
            };
            match self.restore(image, request.dry_run).await {
                Ok(Found::Missing) => report.restored.push(outcome),
                Ok(Found::Same) => report.unchanged += 1,
                Ok(Found::Other) => report.kept.push(outcome.with(
                    "it differs from the snapshot; delete its ConfigMap to get the former one",
                )),
                Err(status) => report.failed.push(outcome.with(&status.message)),
            }
        }
    }
}

/// What a restore has found under an image's name.
#[derive(PartialEq, Eq)]
enum Found {
    Missing,
    Same,
    Other,
}

fn is_in(image: &PushedImage, namespace: Option<&str>) -> bool {
    namespace.is_none() || namespace == namespace_of(&image.image)
}

fn unreadable(blob: &Digest, error: &io::Error) -> String {
    let object = blob_object(blob);
    if kagero_interfaces::sealed::is_damage(error) || error.kind() == io::ErrorKind::InvalidData {
        return format!(
            "{object} is damaged ({error}): remove it from the store, push its image again if no node has it, and run `kagero backup save`"
        );
    }
    format!("cannot read {object}: {error}")
}

/// Ends with an error unless the content has this digest. A blob is saved once, so a disk's fault must not get in.
fn checked(blob: &Digest, pieces: Pieces) -> Pieces {
    let start = (blob.clone(), Hasher::with_algorithm_of(blob), pieces);
    let checked = stream::try_unfold(start, async |(blob, mut hasher, mut pieces)| {
        if let Some(piece) = pieces.try_next().await? {
            hasher.update(&piece);
            return Ok(Some((piece, (blob, hasher, pieces))));
        }
        if hasher.finish() == blob {
            return Ok(None);
        }
        let text = format!("the file of {blob} has another content");
        Err(io::Error::new(io::ErrorKind::InvalidData, text))
    });
    checked.boxed_local()
}
