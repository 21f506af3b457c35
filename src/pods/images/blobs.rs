//! [`Blobs`]: stores the layers, configurations and manifests of images that were pushed to this node. Each blob is
//! stored unchanged, in a file that is named after the blob's digest.
//!
//! This module does not track which images exist. All functions block on disk I/O.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::PathBuf;
use std::time::SystemTime;

use kagero_image_format::digest::{Digest, Hasher};
use kagero_image_format::manifest;
use kagero_image_format::manifest::Document;
use rustix::fs::{XattrFlags, fgetxattr, fsetxattr};
use rustix::io::Errno;

use crate::ImageError;

/// Uploads are refused if less than this percentage of the disk is free. At that level, the node already removes unused
/// images and may soon evict pods.
const FREE_PERCENT_MIN: u64 = 15;
/// The size of the buffer for hashing an upload.
const HASH_BUFFER_BYTES: usize = 256 << 10;
/// The extended attribute with the size that a blob had when its digest was checked. Blobs of older releases, and
/// those on file systems without such attributes, lack it.
const SIZE_ATTRIBUTE: &str = "user.kagero.size";

/// A directory of blobs, and of uploads that will become blobs.
///
/// Invariant: the content of a blob's file matches the digest in the file's name, even after a crash of the machine.
#[derive(Clone, Debug)]
pub struct Blobs(pub PathBuf);

impl Blobs {
    /// Returns the size of a blob, and up to `bytes_max` of its bytes starting at `offset`.
    pub fn read(&self, digest: &Digest, offset: u64, bytes_max: u64) -> io::Result<(u64, Vec<u8>)> {
        let mut file = self.open(digest)?;
        let size = file.metadata()?.len();
        let mut piece = Vec::with_capacity(size.min(bytes_max) as usize);
        file.seek(SeekFrom::Start(offset))?;
        file.take(bytes_max).read_to_end(&mut piece)?;
        Ok((size, piece))
    }

    /// Returns a blob's size, and updates its modification time so that [`sweep`](Self::sweep) keeps the blob.
    pub fn renew(&self, digest: &Digest, now: SystemTime) -> io::Result<u64> {
        let file = self.open(digest)?;
        file.set_modified(now)?;
        Ok(file.metadata()?.len())
    }

    /// Creates the empty file for the upload with this id.
    pub fn begin(&self, upload_id: u64) -> io::Result<()> {
        kagero_durable::create_folders(&self.0, 0o700)?;
        File::create_new(self.upload_path(upload_id)).map(drop)
    }

    /// Appends bytes to an upload, and returns the upload's new size.
    pub fn append(&self, upload_id: u64, piece: &[u8]) -> io::Result<u64> {
        let mut file = File::options()
            .append(true)
            .open(self.upload_path(upload_id))?;
        let disk = rustix::fs::fstatvfs(&file)?;
        let usable_blocks = disk.f_blocks.saturating_sub(disk.f_bfree) + disk.f_bavail;
        if disk.f_bavail * 100 < usable_blocks * FREE_PERCENT_MIN {
            let text = format!(
                "less than {FREE_PERCENT_MIN} % of the disk of {} is free: free some space",
                self.0.display()
            );
            return Err(io::Error::new(io::ErrorKind::StorageFull, text));
        }
        file.write_all(piece)?;
        Ok(file.metadata()?.len())
    }

    /// Turns an upload into the blob with this digest. Fails with `InvalidData` if the content has a different digest.
    pub fn finish(&self, upload_id: u64, digest: &Digest) -> io::Result<()> {
        let mut file = File::open(self.upload_path(upload_id))?;
        let (mut hasher, mut buffer) = (
            Hasher::with_algorithm_of(digest),
            vec![0; HASH_BUFFER_BYTES],
        );
        while let length @ 1.. = file.read(&mut buffer)? {
            hasher.update(&buffer[..length]);
        }
        let actual = hasher.finish();
        if actual != *digest {
            let text = format!("{digest} came as {actual}; send it again");
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        let size = file.metadata()?.len().to_le_bytes();
        match fsetxattr(&file, SIZE_ATTRIBUTE, &size, XattrFlags::empty()) {
            Ok(()) | Err(Errno::NOTSUP) => {}
            Err(error) => return Err(error.into()),
        }
        file.sync_all()?;
        kagero_durable::rename(&self.upload_path(upload_id), &self.0.join(digest.as_str()))
    }

    /// Removes an upload.
    pub fn cancel(&self, upload_id: u64) -> io::Result<()> {
        fs::remove_file(self.upload_path(upload_id))
    }

    /// The size of a blob, if it is here.
    #[doc(hidden)]
    pub fn size(&self, digest: &Digest) -> Option<u64> {
        Some(fs::metadata(self.0.join(digest.as_str())).ok()?.len())
    }

    /// The bytes of all blobs and uploads.
    #[doc(hidden)]
    pub fn bytes(&self) -> u64 {
        let entries = fs::read_dir(&self.0).into_iter().flatten().flatten();
        entries
            .filter_map(|entry| Some(entry.metadata().ok()?.len()))
            .sum()
    }

    /// The digests of all blobs.
    pub fn list(&self) -> Vec<Digest> {
        let entries = fs::read_dir(&self.0).into_iter().flatten().flatten();
        entries.filter_map(|entry| digest_of(&entry)).collect()
    }

    /// Removes unfinished uploads and the `unused` blobs. Keeps every file that was written or renewed after
    /// `keep_after`.
    pub fn sweep(&self, unused: &[Digest], keep_after: SystemTime) -> io::Result<()> {
        for entry in fs::read_dir(&self.0).into_iter().flatten().flatten() {
            let is_unused = digest_of(&entry).is_none_or(|digest| unused.contains(&digest));
            if is_unused && entry.metadata()?.modified()? < keep_after {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    /// Opens a blob. One that was cut short is removed, because neither a push nor a copy replaces a blob that exists.
    fn open(&self, digest: &Digest) -> io::Result<File> {
        let path = self.0.join(digest.as_str());
        let (file, mut size) = (File::open(&path)?, [0_u8; 8]);
        let has_size = fgetxattr(&file, SIZE_ATTRIBUTE, &mut size).is_ok();
        if has_size && u64::from_le_bytes(size) != file.metadata()?.len() {
            fs::remove_file(&path)?;
            let path = path.display();
            tracing::warn!(
                "removed the damaged {path}; if no other node has a copy, push its image again"
            );
            return Err(io::ErrorKind::NotFound.into());
        }
        Ok(file)
    }

    fn upload_path(&self, upload_id: u64) -> PathBuf {
        self.0.join(format!("upload-{upload_id}"))
    }
}

/// Parses a file's name as a digest. Returns `None` for an unfinished upload.
fn digest_of(entry: &fs::DirEntry) -> Option<Digest> {
    entry.file_name().to_str()?.parse().ok()
}

/// Returns the digests that a manifest or index refers to, as `(manifests, other_blobs)`. `text` is the document, and
/// `name` identifies the image in errors.
pub fn referenced_digests(
    name: &str,
    text: &[u8],
) -> Result<(Vec<Digest>, Vec<Digest>), ImageError> {
    Ok(match manifest::parse(name, text)? {
        Document::Index(index) => (
            index
                .manifests
                .into_iter()
                .map(|descriptor| descriptor.digest)
                .collect(),
            Vec::new(),
        ),
        Document::Manifest(image) => {
            let descriptors = image.layers.into_iter().chain([image.config]);
            (
                Vec::new(),
                descriptors.map(|descriptor| descriptor.digest).collect(),
            )
        }
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::testing::TempMount;

    #[test]
    fn only_old_unused_blobs_are_removed() {
        let disk = TempMount::new("tmpfs", "size=1m");
        let blobs = Blobs(disk.0.path().join("blobs"));
        // 2^25 seconds are roughly one year.
        let in_year = |year: u64| SystemTime::UNIX_EPOCH + Duration::from_secs((year - 1970) << 25);
        let [used, old, renewed] = [b"a", b"b", b"c"].map(|content| {
            blobs.begin(1).unwrap();
            blobs.append(1, content).unwrap();
            blobs.finish(1, &Digest::of(content)).unwrap();
            Digest::of(content)
        });
        blobs.begin(2).unwrap(); // this upload stays unfinished, so `sweep` must remove it
        blobs.renew(&renewed, in_year(2200)).unwrap();
        blobs
            .sweep(&[old.clone(), renewed.clone()], in_year(2100))
            .unwrap();
        let is_present = [used, old, renewed].map(|digest| blobs.list().contains(&digest));
        assert_eq!(is_present, [true, false, true]);
        assert_eq!(
            blobs.append(2, b"d").unwrap_err().kind(),
            io::ErrorKind::NotFound
        );
    }

    #[test]
    fn a_blob_that_was_cut_short_can_be_pushed_again() {
        let folder = tempfile::tempdir().unwrap();
        let (blobs, digest) = (Blobs(folder.path().to_owned()), Digest::of(b"whole"));
        for rest in ["", "wh"] {
            fs::write(blobs.upload_path(1), "whole").unwrap();
            blobs.finish(1, &digest).unwrap();
            assert_eq!(blobs.read(&digest, 0, 9).unwrap().1, b"whole");
            fs::write(blobs.0.join(digest.as_str()), rest).unwrap();
            let error = blobs.renew(&digest, SystemTime::UNIX_EPOCH).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::NotFound);
            assert!(blobs.list().is_empty());
        }
    }

    #[test]
    fn an_upload_does_not_fill_the_disk() {
        let disk = TempMount::new("tmpfs", "size=1m");
        let blobs = Blobs(disk.0.path().to_owned());
        blobs.begin(1).unwrap();
        blobs.append(1, &vec![0; 900 << 10]).unwrap();
        assert_eq!(
            blobs.append(1, b"a").unwrap_err().kind(),
            io::ErrorKind::StorageFull
        );
    }
}
