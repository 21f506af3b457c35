//! [`Packed`]: an [`Engine`] for any [`FolderDisk`](crate::volumes::FolderDisk). Each version is the whole packed folder,
//! in encrypted pieces `versions/ID/0`, `versions/ID/1` and so on, of which the last is empty.

use std::cell::Cell;
use std::io;
use std::rc::Rc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::{self, StreamExt, TryStreamExt};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};

use super::{Capture, Content, Engine, Failure, Repository, Version};
use crate::entropy::Entropy;
use crate::objects::Pieces;
use crate::runtime::spool;
use crate::volumes::VolumeStore;

const FOLDER: &str = "versions/";

/// Serves the simulation, and programs that start a node without another engine.
pub struct Packed(Entropy);

impl Packed {
    /// Its [`Engine::format`].
    pub const FORMAT: &str = "packed";

    /// Draws the ids of versions from `entropy`.
    pub fn new(entropy: Entropy) -> Self {
        Self(entropy)
    }
}

/// Each piece has a key of its own, so the nonce can be constant.
fn cipher(repository: &Repository, piece: &str) -> (LessSafeKey, Nonce) {
    let secret = Salt::new(HKDF_SHA256, piece.as_bytes()).extract(repository.password.as_bytes());
    let key = secret
        .expand(&[], &AES_256_GCM)
        .expect("HKDF gives 32 bytes");
    (
        LessSafeKey::new(UnboundKey::from(key)),
        Nonce::assume_unique_for_key([0; 12]),
    )
}

fn unreadable(error: io::Error) -> Failure {
    Failure::Machine(error.to_string())
}

#[async_trait(?Send)]
impl Engine for Packed {
    fn format(&self) -> &'static str {
        Self::FORMAT
    }

    fn capture(&self, to: Repository, volumes: &VolumeStore, folder: &str) -> Box<dyn Capture> {
        Box::new(Packing {
            to,
            volumes: volumes.clone(),
            folder: folder.to_owned(),
            entropy: self.0.clone(),
            held: None,
        })
    }

    async fn stamp(&self, _volumes: &VolumeStore, _folder: &str) -> Result<u64, Failure> {
        Ok(0)
    }

    fn read(&self, from: Repository, id: &str, progress: Rc<Cell<u64>>) -> Content {
        let id = id.to_owned();
        let pieces = stream::try_unfold(0_u64, move |number| {
            let (from, name, progress) = (
                from.clone(),
                format!("{FOLDER}{id}/{number}"),
                progress.clone(),
            );
            async move {
                let damaged =
                    || Failure::Damaged(format!("{}/{name} is missing or damaged", from.name));
                let mut piece = from
                    .files
                    .read(&name, None)
                    .await?
                    .ok_or_else(damaged)?
                    .to_vec();
                let (key, nonce) = cipher(&from, &name);
                let length = key
                    .open_in_place(nonce, Aad::empty(), &mut piece)
                    .map_err(|_| damaged())?
                    .len();
                progress.update(|sum| sum + length as u64);
                Ok::<_, Failure>(
                    (length > 0).then(|| (Bytes::from(piece).slice(..length), number + 1)),
                )
            }
        });
        pieces.boxed_local()
    }

    async fn verify(&self, from: Repository, id: &str, bytes_max: u64) -> Result<u64, Failure> {
        let bytes = Rc::new(Cell::new(0));
        let mut content = self.read(from, id, bytes.clone());
        while bytes.get() < bytes_max && content.try_next().await?.is_some() {}
        Ok(bytes.get())
    }

    async fn prune(&self, from: Repository, kept: &[String]) -> Result<(), Failure> {
        for (name, _) in from.files.list(FOLDER).await? {
            if !kept.iter().any(|id| name.split('/').nth(1) == Some(id)) {
                from.files.remove(&name).await?;
            }
        }
        Ok(())
    }
}

struct Packing {
    to: Repository,
    volumes: VolumeStore,
    folder: String,
    entropy: Entropy,
    held: Option<Pieces>,
}

#[async_trait(?Send)]
impl Capture for Packing {
    async fn upload_ahead(&mut self) -> Result<(), Failure> {
        Ok(())
    }

    async fn hold(&mut self) -> Result<(), Failure> {
        let pieces = self.volumes.pack_folder(&self.folder);
        self.held = Some(if let Some(dir) = self.volumes.storage_on_host() {
            spool(&dir, pieces).await.map_err(unreadable)?
        } else {
            stream::iter(pieces.collect::<Vec<_>>().await).boxed_local()
        });
        Ok(())
    }

    async fn finish(&mut self) -> Result<Version, Failure> {
        let pieces = self
            .held
            .take()
            .unwrap_or_else(|| self.volumes.pack_folder(&self.folder));
        let pieces = pieces.try_filter(|piece| std::future::ready(!piece.is_empty()));
        let mut pieces = pieces.chain(stream::iter([Ok(Bytes::new())])).enumerate();
        let (id, mut bytes) = (
            format!("{:032x}", u128::from_be_bytes(self.entropy.bytes())),
            0,
        );
        while let Some((number, piece)) = pieces.next().await {
            let (name, mut piece) = (
                format!("{FOLDER}{id}/{number}"),
                piece.map_err(unreadable)?.to_vec(),
            );
            bytes += piece.len() as u64;
            let (key, nonce) = cipher(&self.to, &name);
            key.seal_in_place_append_tag(nonce, Aad::empty(), &mut piece)
                .expect("a piece is far below 64 GB");
            self.to.files.write(&name, vec![piece.into()]).await?;
        }
        Ok(Version {
            format: Packed::FORMAT.to_owned(),
            id,
            bytes,
        })
    }
}
