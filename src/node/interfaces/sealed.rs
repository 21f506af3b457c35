//! [`SealedObjects`]: an object store in which snapshots and volumes are encrypted ("sealed") with the cluster's
//! secret.
//!
//! Snapshots and volumes contain all Secrets and data of the cluster. The encryption also prevents forgery: a cluster
//! that restored a forged snapshot would accept it as its state.
//!
//! Node lists and claims are not encrypted. (A claim records which node may start the next generation of the cluster.)
//! They hold only names and addresses, and must stay readable after the secret was replaced.
//!
//! What a former secret has sealed opens with the help of [`keys`], but never in `snapshots/`.

pub mod keys;

use std::io;
use std::ops::Range;
use std::rc::Rc;

use async_trait::async_trait;
use bytes::{Buf, Bytes};
use futures::stream::{self, StreamExt};
use kagero_trust::sealed_object::{
    HEADER_BYTES, OpenError, PIECE_BYTES, SealedObject, SealingKey, TAG_BYTES,
};

use super::entropy::Entropy;
use super::network::Network;
use super::objects::{OPERATION_DECRYPT, Objects, ObjectsError, Pieces, ReadError};

/// `Objects::create` encrypts only the objects in this folder. `Objects::upload` encrypts objects in every folder.
const SNAPSHOTS_FOLDER: &str = "snapshots/";

/// Whether an error among the pieces of a download means that the object was changed or cut off. Any other error is a
/// failure of the store, or of the way to it.
pub fn is_damage(error: &io::Error) -> bool {
    matches!(error.get_ref(), Some(cause) if cause.is::<OpenError>())
}

/// Wraps another object store and adds encryption.
pub struct SealedObjects {
    objects: Rc<dyn Objects>,
    /// Provides the cluster's secret.
    network: Rc<dyn Network>,
    entropy: Entropy,
    /// Whether unencrypted snapshots may be read too.
    accepts_unencrypted: bool,
}

impl SealedObjects {
    /// Wraps `objects`. Encrypts with the cluster's secret, which `network` provides. Without a secret, nothing is
    /// encrypted. If `accepts_unencrypted` is true, unencrypted snapshots may be read too.
    pub fn new(
        objects: Rc<dyn Objects>,
        network: Rc<dyn Network>,
        entropy: Entropy,
        accepts_unencrypted: bool,
    ) -> Self {
        Self {
            objects,
            network,
            entropy,
            accepts_unencrypted,
        }
    }

    fn decryption_error(&self, name: &str, reason: &OpenError) -> ReadError {
        let error = ObjectsError {
            operation: OPERATION_DECRYPT,
            name: name.to_owned(),
            store: self.url().to_owned(),
            reason: reason.to_string(),
        };
        match reason {
            OpenError::Secret(_) => ReadError::OtherSecret(error),
            _ => ReadError::Failed(error),
        }
    }
}

#[async_trait(?Send)]
impl Objects for SealedObjects {
    fn url(&self) -> &str {
        self.objects.url()
    }

    async fn create(&self, name: &str, pieces: Vec<Bytes>) -> Result<bool, ObjectsError> {
        let secret = self.network.secret();
        let Some(secret) = secret.filter(|_| name.starts_with(SNAPSHOTS_FOLDER)) else {
            return self.objects.create(name, pieces).await;
        };
        let (header, mut cipher) = SealedObject::create(&secret, name, self.entropy.bytes());
        let mut content = pieces
            .into_iter()
            .fold(ByteQueue::default(), ByteQueue::with_piece);
        let mut sealed = vec![Bytes::from(header)];
        loop {
            let mut piece = content.take(PIECE_BYTES);
            let is_last = content.is_empty();
            cipher.seal_piece(&mut piece, is_last);
            sealed.push(piece.into());
            if is_last {
                return self.objects.create(name, sealed).await;
            }
            // Let other tasks run, because encrypting a large snapshot in one go would delay the node's heartbeats.
            tokio::task::yield_now().await;
        }
    }

    async fn read(&self, name: &str, bytes_max: u64) -> Result<Option<Bytes>, ObjectsError> {
        let read = self.read_sealed(name, bytes_max).await;
        read.map_err(|(ReadError::OtherSecret(error) | ReadError::Failed(error))| error)
    }

    async fn read_sealed(&self, name: &str, bytes_max: u64) -> Result<Option<Bytes>, ReadError> {
        let failure = |error| self.decryption_error(name, &error);
        let stored = self.objects.read_sealed(name, bytes_max).await?;
        let secret = self.network.secret();
        let (Some(bytes), Some(secret)) = (
            &stored,
            secret.filter(|_| name.starts_with(SNAPSHOTS_FOLDER)),
        ) else {
            return Ok(stored);
        };
        let mut cipher = match SealedObject::open(&secret, name, bytes) {
            Ok(cipher) => cipher,
            Err(OpenError::NotEncrypted) if self.accepts_unencrypted => return Ok(stored),
            Err(error) => return Err(failure(error)),
        };
        let mut remaining = bytes.slice(HEADER_BYTES..);
        let mut content = Vec::with_capacity(remaining.len());
        loop {
            let length = remaining.len().min(PIECE_BYTES + TAG_BYTES);
            let mut piece = remaining.split_to(length).to_vec();
            match cipher.open_piece(&mut piece, remaining.is_empty()) {
                Ok(piece) => content.extend(piece),
                Err(error) => return Err(failure(error)),
            }
            if remaining.is_empty() {
                return Ok(Some(content.into()));
            }
            tokio::task::yield_now().await;
        }
    }

    async fn upload(&self, name: &str, pieces: Pieces) -> Result<u64, ObjectsError> {
        let Some(secret) = self.network.secret() else {
            return self.objects.upload(name, pieces).await;
        };
        let (header, cipher) = SealedObject::create(&secret, name, self.entropy.bytes());
        let initial_state = Some((Chunks::new(pieces), cipher));
        let sealed = stream::try_unfold(initial_state, |remaining| async move {
            let Some((mut chunks, mut cipher)) = remaining else {
                return Ok(None);
            };
            let (mut piece, is_last) = chunks.next(PIECE_BYTES).await?;
            cipher.seal_piece(&mut piece, is_last);
            let remaining = (!is_last).then_some((chunks, cipher));
            Ok::<_, io::Error>(Some((Bytes::from(piece), remaining)))
        });
        let header = stream::iter([Ok(Bytes::from(header))]);
        self.objects
            .upload(name, header.chain(sealed).boxed_local())
            .await
    }

    async fn download(&self, name: &str) -> Result<Option<Pieces>, ObjectsError> {
        let found = self.download_sealed(name).await;
        found.map_err(|(ReadError::OtherSecret(error) | ReadError::Failed(error))| error)
    }

    async fn download_sealed(&self, name: &str) -> Result<Option<Pieces>, ReadError> {
        let found = self.objects.download_sealed(name).await?;
        let Some(secret) = self.network.secret() else {
            return Ok(found);
        };
        let Some(pieces) = found else {
            return Ok(None);
        };
        let mut chunks = Chunks::new(pieces);
        let header = chunks.next(HEADER_BYTES).await;
        let (header, _) =
            header.map_err(|error| ReadError::Failed(self.error("read", name, &error)))?;
        let mut cipher = SealedObject::open(&secret, name, &header);
        if matches!(cipher, Err(OpenError::Secret(_))) && !name.starts_with(SNAPSHOTS_FOLDER) {
            let keys = keys::with_former(&*self.objects, SealingKey::all(&secret)).await;
            cipher = SealedObject::open_with(&keys.map_err(ReadError::Failed)?, name, &header);
        }
        let cipher = cipher.map_err(|error| self.decryption_error(name, &error))?;
        let opened = stream::try_unfold(Some((chunks, cipher)), |remaining| async move {
            let Some((mut chunks, mut cipher)) = remaining else {
                return Ok(None);
            };
            let (mut piece, is_last) = chunks.next(PIECE_BYTES + TAG_BYTES).await?;
            let content = cipher.open_piece(&mut piece, is_last);
            let length = content.map_err(io::Error::other)?.len();
            piece.truncate(length);
            let remaining = (!is_last).then_some((chunks, cipher));
            Ok::<_, io::Error>(Some((Bytes::from(piece), remaining)))
        });
        Ok(Some(opened.boxed_local()))
    }

    async fn list(&self, folder: &str) -> Result<Vec<String>, ObjectsError> {
        self.objects.list(folder).await
    }

    async fn list_sizes(&self, folder: &str) -> Result<Vec<(String, u64)>, ObjectsError> {
        self.objects.list_sizes(folder).await
    }

    async fn read_part(&self, name: &str, part: Range<u64>) -> Result<Option<Bytes>, ObjectsError> {
        self.objects.read_part(name, part).await
    }

    async fn has_conditional_writes(&self) -> Result<bool, ObjectsError> {
        self.objects.has_conditional_writes().await
    }

    fn derive_key(&self, purpose: &str) -> Option<[u8; 32]> {
        Some(self.network.secret()?.derive(purpose))
    }

    fn encryption_fingerprint(&self) -> Option<String> {
        Some(self.network.secret()?.fingerprint())
    }

    async fn delete(&self, name: &str) -> Result<(), ObjectsError> {
        self.objects.delete(name).await
    }
}

/// Splits the stream of a large object into chunks of the size that the caller asks for.
struct Chunks {
    pieces: Pieces,
    buffer: ByteQueue,
    /// The number of bytes in `buffer`.
    length: usize,
    has_ended: bool,
}

impl Chunks {
    fn new(pieces: Pieces) -> Self {
        Self {
            pieces,
            buffer: ByteQueue::default(),
            length: 0,
            has_ended: false,
        }
    }

    /// Returns the next chunk, and whether it is the last one. Only the last chunk may be shorter than `chunk_size`.
    async fn next(&mut self, chunk_size: usize) -> io::Result<(Vec<u8>, bool)> {
        // Buffer at least one extra byte, to find out whether this chunk is the last one.
        while self.length <= chunk_size && !self.has_ended {
            match self.pieces.next().await.transpose()? {
                Some(piece) => {
                    self.length += piece.len();
                    self.buffer = std::mem::take(&mut self.buffer).with_piece(piece);
                }
                None => self.has_ended = true,
            }
        }
        let chunk = self.buffer.take(chunk_size);
        self.length -= chunk.len();
        Ok((chunk, self.length == 0))
    }
}

/// A queue of bytes, stored as a list of pieces.
#[derive(Default)]
struct ByteQueue(Vec<Bytes>);

impl ByteQueue {
    fn with_piece(mut self, piece: Bytes) -> Self {
        if !piece.is_empty() {
            self.0.push(piece);
        }
        self
    }

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes up to `bytes_max` bytes.
    fn take(&mut self, bytes_max: usize) -> Vec<u8> {
        let mut taken = Vec::with_capacity(bytes_max + TAG_BYTES);
        while let Some(first) = self.0.first_mut() {
            let length = first.len().min(bytes_max - taken.len());
            taken.extend_from_slice(&first[..length]);
            first.advance(length);
            if !first.is_empty() {
                break;
            }
            self.0.remove(0);
        }
        taken
    }
}

#[cfg(test)]
mod tests {
    use futures::TryStreamExt;
    use kagero_trust::ClusterSecret;

    use super::*;
    use crate::network::PeerRole;
    use crate::testing::network::TestNet;
    use crate::testing::objects::MemoryObjectStore;

    /// A store whose cluster secret is `secret` repeated twice, which gives the minimum length.
    fn sealed_store(
        bucket: &MemoryObjectStore,
        secret: &str,
        accepts_unencrypted: bool,
    ) -> SealedObjects {
        let secret = ClusterSecret::parse(&secret.repeat(2)).unwrap();
        let network = TestNet::default().network_as(PeerRole::Member, &secret);
        SealedObjects::new(
            bucket.as_objects(),
            network,
            Entropy::from_seed(1),
            accepts_unencrypted,
        )
    }

    #[tokio::test(start_paused = true)]
    async fn large_objects_are_encrypted_while_they_are_sent() {
        let bucket = MemoryObjectStore::default();
        let our_store = sealed_store(&bucket, "0123456789abcdef", true);
        for length in [0, 1, PIECE_BYTES, 3 * PIECE_BYTES + 7] {
            let name = format!("volumes/{length}");
            let content = vec![b'x'; length];
            // An odd size, so that these pieces do not line up with the encrypted pieces.
            let pieces: Vec<_> = content
                .chunks(700_001)
                .map(Bytes::copy_from_slice)
                .collect();
            let pieces = stream::iter(pieces.into_iter().map(Ok)).boxed_local();
            our_store.upload(&name, pieces).await.unwrap();
            let read = our_store.download(&name).await.unwrap().unwrap();
            let read: Vec<Bytes> = read.try_collect().await.unwrap();
            assert_eq!(read.concat(), content);
            let stored = bucket.objects.borrow()[&name].clone();
            assert!(!stored.windows(4).any(|part| part == b"xxxx"));
            let truncated = stored.slice(..stored.len() - 1);
            bucket.objects.borrow_mut().insert(name.clone(), truncated);
            let read = our_store.download(&name).await.unwrap().unwrap();
            assert!(is_damage(
                &read.try_collect::<Vec<Bytes>>().await.unwrap_err()
            ));
        }
        assert!(!is_damage(&io::Error::other(
            OpenError::Changed.to_string()
        )));
        assert!(our_store.download("volumes/none").await.unwrap().is_none());
        let forged = stream::iter([Ok(Bytes::from_static(b"forged"))]).boxed_local();
        bucket
            .as_objects()
            .upload("volumes/2", forged)
            .await
            .unwrap();
        assert!(our_store.download("volumes/2").await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn later_secrets_open_backups_but_no_snapshots_and_earlier_secrets_open_nothing() {
        let bucket = MemoryObjectStore::default();
        let secrets = ["0123456789abcdef", "1123456789abcdef", "2123456789abcdef"];
        let stores = secrets.map(|secret| sealed_store(&bucket, secret, true));
        let sealing = secrets.map(|secret| {
            SealingKey::all(&ClusterSecret::parse(&secret.repeat(2)).unwrap()).remove(0)
        });
        let replace = async |old: usize, new: usize| {
            keys::keep(&stores[new], &sealing[new], &sealing[old], [new as u8; 32]).await
        };
        let opens =
            async |reader: usize, name: &str| match stores[reader].download_sealed(name).await {
                Ok(pieces) => pieces.unwrap().try_next().await.unwrap().unwrap() == "rows",
                Err(ReadError::OtherSecret(_)) => false,
                Err(error) => panic!("{error:?}"),
            };
        for (writer, name) in [
            (0, "volumes/0"),
            (0, "snapshots/0"),
            (1, "backups/1"),
            (2, "backups/2"),
        ] {
            let pieces = stream::iter([Ok(Bytes::from("rows"))]).boxed_local();
            stores[writer].upload(name, pieces).await.unwrap();
        }
        assert!(!opens(1, "volumes/0").await);
        // The operator has the two lines in the wrong order at first.
        replace(1, 0).await.unwrap();
        replace(0, 1).await.unwrap();
        let link = replace(1, 2).await.unwrap();
        assert!(opens(2, "volumes/0").await && opens(2, "backups/1").await);
        assert!(!opens(0, "backups/1").await && !opens(1, "backups/2").await);
        assert!(!opens(2, "snapshots/0").await);
        assert!(stores[2].read("snapshots/0", u64::MAX).await.is_err());

        bucket.damage(&link);
        assert!(!opens(2, "volumes/0").await);
        replace(1, 2).await.unwrap();
        assert!(opens(2, "volumes/0").await);
        bucket.fails_reads.set(true);
        assert!(replace(1, 2).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn snapshots_round_trip_and_cannot_be_read_or_forged_without_the_secret() {
        let bucket = MemoryObjectStore::default();
        let our_store = sealed_store(&bucket, "0123456789abcdef", false);
        for (number, length) in [0, 1, PIECE_BYTES, 2 * PIECE_BYTES + 7]
            .into_iter()
            .enumerate()
        {
            let name = format!("snapshots/{number}");
            let content = vec![b'x'; length];
            let (one, two) = content.split_at(length / 3);
            let pieces = [one, &[], two].map(Bytes::copy_from_slice);
            assert!(our_store.create(&name, pieces.to_vec()).await.unwrap());
            assert_eq!(
                our_store.read(&name, u64::MAX).await.unwrap().unwrap(),
                content
            );
            let stored = bucket.objects.borrow()[&name].clone();
            assert!(!stored.windows(4).any(|part| part == b"xxxx"));
        }
        let other_store = sealed_store(&bucket, "fedcba9876543210", false);
        let decryption_error = other_store.read("snapshots/1", u64::MAX).await.unwrap_err();
        assert_eq!(decryption_error.operation, OPERATION_DECRYPT);
        let locked = other_store.read_sealed("snapshots/1", u64::MAX).await;
        assert!(matches!(locked, Err(ReadError::OtherSecret(_))));
        let forged = vec![Bytes::from_static(b"forged")];
        bucket
            .as_objects()
            .create("snapshots/9", forged)
            .await
            .unwrap();
        assert!(our_store.read("snapshots/9", u64::MAX).await.is_err());
        let lenient_store = sealed_store(&bucket, "0123456789abcdef", true);
        assert!(
            lenient_store
                .read("snapshots/9", u64::MAX)
                .await
                .unwrap()
                .is_some()
        );
        // An object outside the snapshots folder is stored unencrypted.
        let claim = vec![Bytes::from_static(b"{}")];
        our_store.create("generations/1", claim).await.unwrap();
        assert_eq!(&*bucket.objects.borrow()["generations/1"], b"{}");
    }
}
