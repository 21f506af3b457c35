//! [`spool`]: keeps a packed volume on the node's disk, so that its containers need not stay frozen during the upload.

use std::io;
use std::path::Path;

use bytes::BytesMut;
use futures::stream::{self, StreamExt};
use rustix::fs::statvfs;
use tokio::fs::{self, OpenOptions};
use tokio::io::{AsyncReadExt, AsyncSeekExt, AsyncWriteExt};

use crate::objects::Pieces;

/// The file has this name only for a moment. Without a name, it disappears with the process.
const FILE_NAME: &str = ".backup";
/// The size of the pieces in which the file is read.
const PIECE_BYTES: usize = 1 << 20;
/// This much of the disk stays free, or 15 % of a small disk. With two thirds of that, the node would evict its pods.
const FREE_BYTES_MIN: u64 = 3 << 30;

/// Writes all of `pieces` to a temporary file in `dir`, and returns the file's content.
pub async fn spool(dir: &Path, mut pieces: Pieces) -> io::Result<Pieces> {
    let path = dir.join(FILE_NAME);
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(true);
    let mut file = options.mode(0o600).open(&path).await?;
    fs::remove_file(&path).await?;
    while let Some(piece) = pieces.next().await.transpose()? {
        let disk = statvfs(dir)?;
        let reserve = (disk.f_blocks * disk.f_frsize / 100 * 15).min(FREE_BYTES_MIN);
        if disk.f_bavail * disk.f_frsize < reserve + 2 * piece.len() as u64 {
            let message = format!(
                "the disk of {} has no room for a packed copy of the volume; free some space there",
                dir.display()
            );
            return Err(io::Error::new(io::ErrorKind::StorageFull, message));
        }
        file.write_all(&piece).await?;
    }
    file.flush().await?;
    file.rewind().await?;
    let pieces = stream::try_unfold(file, |mut file| async move {
        let mut piece = BytesMut::with_capacity(PIECE_BYTES);
        let length = file.read_buf(&mut piece).await?;
        Ok::<_, io::Error>((length > 0).then(|| (piece.freeze(), file)))
    });
    Ok(pieces.boxed_local())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures::TryStreamExt;

    use super::*;

    #[tokio::test]
    async fn the_content_comes_back_and_no_file_stays() {
        let dir = tempfile::tempdir().unwrap();
        let piece = || Ok(Bytes::from(vec![7; PIECE_BYTES + 1]));
        let spooled = spool(dir.path(), stream::iter([piece(), piece()]).boxed_local());
        let read: Vec<Bytes> = spooled.await.unwrap().try_collect().await.unwrap();
        assert_eq!(read.concat(), vec![7; 2 * PIECE_BYTES + 2]);
        let broken = stream::iter([piece(), Err(io::Error::other("broken"))]);
        assert!(spool(dir.path(), broken.boxed_local()).await.is_err());
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
