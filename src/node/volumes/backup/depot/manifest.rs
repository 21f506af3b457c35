//! [`Manifest`]: the sealed object that makes a version in a repository a backup. It is written last and removed first, so
//! a cut at any moment leaves only whole backups. A move has a copy of its backup's manifest under its own name.

use bytes::Bytes;
use futures::stream::{self, StreamExt, TryStreamExt};
use kagero_interfaces::objects::{OPERATION_DECRYPT, Objects, ReadError};
use kagero_interfaces::repositories::{Content, Failure, Version};
use kagero_interfaces::sealed::is_damage;
use kagero_records::claim_backups::Backup;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::files::{REQUEST_TIMEOUT, ask, silence};

/// Stored as JSON.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Manifest {
    pub(super) repository: String,
    /// It is here so that the backup outlives the secret from which it was derived.
    pub(super) password: String,
    pub(super) version: Version,
    /// See [`NewBackup::is_extra`](super::NewBackup::is_extra).
    pub(super) is_extra: bool,
    /// See [`NewBackup::is_recorded`](super::NewBackup::is_recorded).
    #[serde(default)]
    pub(super) is_recorded: bool,
    /// Its claim has asked for no backups, and has got this one only for its moves.
    #[serde(default)]
    pub(super) is_for_moves: bool,
    /// In a move's copy, the backup. A move of release c41cf81e has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) backup: Option<Backup>,
}

/// What the object of a backup or a move holds.
pub(super) enum Stored {
    Manifest(Box<Manifest>),
    /// The folder itself.
    Packed(Content),
}

impl Manifest {
    pub(super) async fn write(&self, objects: &dyn Objects, name: &str) -> Result<(), Failure> {
        let json = Bytes::from(serde_json::json!(self).to_string());
        let upload = objects.upload(name, stream::iter([Ok(json)]).boxed_local());
        ask(objects, upload).await.map(drop)
    }
}

impl Stored {
    pub(super) async fn read(objects: &dyn Objects, name: &str) -> Result<Self, Failure> {
        let mut content = download(objects, name).await?;
        let first = content.try_next().await?.unwrap_or_default();
        // A packed folder begins with the magic number of zstd.
        let is_manifest = first.starts_with(b"{");
        let content = stream::iter([Ok(first)]).chain(content).boxed_local();
        if !is_manifest {
            return Ok(Self::Packed(content));
        }
        let json: Vec<Bytes> = content.try_collect().await?;
        let manifest = serde_json::from_slice(&json.concat()).map(Self::Manifest);
        manifest.map_err(|error| Failure::Damaged(format!("{name} is damaged: {error}")))
    }
}

async fn download(objects: &dyn Objects, name: &str) -> Result<Content, Failure> {
    let store = objects.url();
    let found = timeout(REQUEST_TIMEOUT, objects.download_sealed(name)).await;
    let found = found
        .map_err(|_| silence(store))?
        .map_err(|error| match error {
            ReadError::OtherSecret(error) => Failure::Refused(error.to_string()),
            ReadError::Failed(error) if error.operation == OPERATION_DECRYPT => {
                Failure::Damaged(error.to_string())
            }
            ReadError::Failed(error) => Failure::Store(error.to_string()),
        })?;
    let pieces = found.ok_or_else(|| Failure::Damaged(format!("{store} has no {name}")))?;
    let place = (store.to_owned(), name.to_owned());
    let content = stream::try_unfold((pieces, place), |(mut pieces, place)| async move {
        let (store, name) = &place;
        match timeout(REQUEST_TIMEOUT, pieces.try_next()).await {
            Ok(Ok(piece)) => Ok(piece.map(|piece| (piece, (pieces, place)))),
            Ok(Err(error)) if is_damage(&error) => Err(Failure::Damaged(format!(
                "{name} in {store} is damaged: {error}"
            ))),
            Ok(Err(error)) => Err(Failure::Store(format!(
                "cannot read {name} in {store}: {error}"
            ))),
            Err(_) => Err(silence(store)),
        }
    });
    Ok(content.fuse().boxed_local())
}
