//! Moves the folder of a PersistentVolume to another machine. The folder is streamed: the sender packs it while
//! sending, and the receiver unpacks it while receiving.

use std::io::{self, BufRead, BufWriter, Read, Write};
use std::path::PathBuf;

use bytes::{Buf, Bytes};
use futures::future::join;
use futures::stream::{self, StreamExt};
use kagero_images::{pack_folder, unpack_folder};
use tokio::sync::mpsc;

use super::disk::HostDisk;
use super::{VolumeError, VolumeStore, folder, run_blocking, sized};
use crate::objects::Pieces;

/// The size of the pieces in which a packed folder is sent.
const PIECE_BYTES: usize = 1 << 20;
/// The maximum number of pieces that are buffered between the disk and the network.
const PIECES_MAX: usize = 8;
/// The suffix of a folder that is still being unpacked.
const UNFINISHED_SUFFIX: &str = "~unfinished";

impl VolumeStore {
    /// Packs the folder of a PersistentVolume. The folder must not be in use meanwhile.
    pub fn pack_folder(&self, name: &str) -> Pieces {
        self.disk().pack(name)
    }

    /// Where this host has the content of a PersistentVolume's folder. Mounts its file system, if it has one.
    #[doc(hidden)]
    pub async fn mounted_folder(&self, name: &str) -> io::Result<PathBuf> {
        let dir = self.data_dir.join(folder::STORAGE_DIR);
        let path = dir.join(folder::validate_name(name)?);
        run_blocking(move || sized::mount(&path).map(|()| path)).await
    }

    /// Creates the folder of a PersistentVolume from the output of [`Self::pack_folder`], and returns its path. The
    /// folder appears only once it is complete and synced to disk. `size` limits its content, in bytes.
    pub async fn unpack_folder(
        &self,
        name: &str,
        size: Option<u64>,
        pieces: Pieces,
    ) -> Result<String, VolumeError> {
        let path = self.disk().unpack(name, size, pieces).await;
        path.map_err(|error| VolumeError::Write {
            volume: name.to_owned(),
            reason: error.to_string(),
        })
    }

    /// The names of the folders on this node that belong to a PersistentVolume, including unfinished ones. A folder's
    /// name begins with the volume's name and `_`.
    pub async fn folders_of(&self, volume: &str) -> Vec<String> {
        let mut names = self.disk().list().await.unwrap_or_default();
        let prefix = format!("{volume}_");
        names.retain(|name| name.starts_with(&prefix));
        names
    }
}

/// Packs the folder `name` in `dir`.
pub(super) fn pack(dir: PathBuf, name: String) -> Pieces {
    let (sender, receiver) = mpsc::channel(PIECES_MAX);
    crate::task::spawn(run_blocking(move || {
        let writer = BufWriter::with_capacity(PIECE_BYTES, ChannelWriter(sender.clone()));
        let packed = folder::validate_name(&name).and_then(|name| {
            let path = dir.join(name);
            // After a reboot, the folder's file system may not be mounted yet.
            sized::mount(&path)?;
            pack_folder(&path, writer)
        });
        // An empty piece marks the end. Sending fails if the receiver no longer wants the rest.
        let _ = sender.blocking_send(packed.map(|()| Bytes::new()));
    }));
    let pieces = stream::unfold(Some(receiver), |receiver| async move {
        let mut receiver = receiver?;
        match receiver.recv().await {
            Some(Ok(piece)) if piece.is_empty() => None,
            Some(Ok(piece)) => Some((Ok(piece), Some(receiver))),
            Some(Err(error)) => Some((Err(error), None)),
            None => Some((Err(io::Error::other("packing it was interrupted")), None)),
        }
    });
    pieces.boxed_local()
}

/// Creates `folder` from the output of [`pack`], and returns its path.
pub(super) async fn unpack(
    disk: HostDisk,
    folder: String,
    size: Option<u64>,
    mut pieces: Pieces,
) -> io::Result<String> {
    let HostDisk { dir, parents_mode } = disk;
    let (sender, receiver) = mpsc::channel(PIECES_MAX);
    let fetching = async move {
        while let Some(piece) = pieces.next().await {
            if sender.send(piece).await.is_err() {
                return;
            }
        }
    };
    let unpacking = run_blocking(move || {
        let unfinished_name = format!("{folder}{UNFINISHED_SUFFIX}");
        // Add 2 %: the content of a full file system may need slightly more space when it is written again.
        let size = size.map(|size| size + size / 50);
        // Remove what an interrupted attempt has left.
        folder::remove(&dir, &unfinished_name)?;
        let path = folder::make(&dir, &unfinished_name, parents_mode, size)?;
        let reader = ChannelReader {
            receiver,
            piece: Bytes::new(),
        };
        let may_fill_disk = size.is_some(); // a folder with a size limit has its own file system
        if let Err(error) = unpack_folder(reader, path.as_ref(), may_fill_disk) {
            // The incomplete folder would waste space. If it cannot be removed now, the next attempt removes it.
            let _ = folder::remove(&dir, &unfinished_name);
            return Err(error);
        }
        let final_path = dir.join(folder::validate_name(&folder)?);
        // A folder with a size limit stores its file system in an image file. Rename that file first and the folder
        // last, because the folder's final name marks the move as complete.
        sized::rename(path.as_ref(), &final_path)?;
        // The copy on the sending node is removed soon, so the rename must be durable.
        kagero_durable::rename(path.as_ref(), &final_path)?;
        folder::make(&dir, &folder, parents_mode, size)
    });
    let ((), path) = join(fetching, unpacking).await;
    path
}

/// A writer that sends its bytes to a channel.
struct ChannelWriter(mpsc::Sender<io::Result<Bytes>>);

impl Write for ChannelWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !bytes.is_empty() {
            let sent = self.0.blocking_send(Ok(Bytes::copy_from_slice(bytes)));
            sent.map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A reader that takes its bytes from a channel.
struct ChannelReader {
    receiver: mpsc::Receiver<io::Result<Bytes>>,
    piece: Bytes,
}

impl BufRead for ChannelReader {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.piece.is_empty() {
            match self.receiver.blocking_recv() {
                Some(piece) => self.piece = piece?,
                None => break,
            }
        }
        Ok(&self.piece)
    }

    fn consume(&mut self, bytes: usize) {
        self.piece.advance(bytes);
    }
}

impl Read for ChannelReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = self.fill_buf()?.read(into)?;
        self.consume(read);
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use futures::TryStreamExt;
    use rand::RngCore;

    use super::*;
    use crate::entropy::Entropy;

    #[actix::test]
    async fn a_folder_arrives_whole_or_not_at_all() {
        let dir = tempfile::tempdir().unwrap();
        let [source_store, target_store] = ["here", "there"].map(|node| {
            let node_dir = dir.path().join(node);
            VolumeStore::new(node_dir.join("run"), node_dir.join("data"))
        });
        let source = source_store
            .make_folder("v_default_data", None)
            .await
            .unwrap();
        // The content is incompressible, so that it takes several pieces.
        let mut content = vec![0; 3 << 20];
        Entropy::from_seed(1).fill_bytes(&mut content);
        fs::write(format!("{source}/table"), &content).unwrap();
        let pieces: Vec<Bytes> = source_store
            .pack_folder("v_default_data")
            .try_collect()
            .await
            .unwrap();
        assert!(pieces.len() > 1);
        let stream_of = |pieces: &[Bytes]| stream::iter(pieces.to_vec()).map(Ok);

        let failing_stream = stream::iter([Err(io::Error::other("the store is gone"))]);
        let failing_stream = stream_of(&pieces[..1]).chain(failing_stream).boxed_local();
        let result = target_store
            .unpack_folder("v_default_data_1", None, failing_stream)
            .await;
        assert!(
            result
                .unwrap_err()
                .to_string()
                .contains("the store is gone")
        );
        let truncated_stream = stream_of(&pieces[..1]).boxed_local();
        assert!(
            target_store
                .unpack_folder("v_default_data_1", None, truncated_stream)
                .await
                .is_err()
        );
        assert_eq!(target_store.folders_of("v").await, Vec::<String>::new());

        // Test without a size, and with an enforced size, which needs root.
        let mut sizes = vec![None];
        if rustix::process::geteuid().is_root() {
            sizes.push(Some(16 << 20));
        }
        for size in sizes {
            let complete_stream = stream_of(&pieces).boxed_local();
            let unpacking = target_store.unpack_folder("v_default_data_1", size, complete_stream);
            let target = unpacking.await.unwrap();
            assert!(target.ends_with("/v_default_data_1"), "{target}");
            assert_eq!(fs::read(format!("{target}/table")).unwrap(), content);
            assert_eq!(target_store.folders_of("v").await, ["v_default_data_1"]);
            let oversized_write = fs::write(format!("{target}/more"), vec![1; 15 << 20]);
            assert_eq!(oversized_write.is_err(), size.is_some());
            // `pack_folder` should mount the file system again.
            target_store.unmount_all().await.unwrap();
            let repacked = target_store.pack_folder("v_default_data_1");
            let repacked = repacked.try_collect::<Vec<Bytes>>().await.unwrap();
            assert!(repacked.iter().map(Bytes::len).sum::<usize>() > content.len());
            target_store.unmount_all().await.unwrap();
            target_store
                .remove_folder("v_default_data_1")
                .await
                .unwrap();
        }
        let missing = source_store.pack_folder("w").try_collect::<Vec<_>>().await;
        assert!(missing.is_err());
    }
}
