//! The blobs of pushed images: `backups/images/ALGORITHM-DIGEST`. They are uploaded like volumes, and so are encrypted.
//! The store's own timeouts apply to each part of one.

use std::collections::BTreeSet;

use kagero_images::Digest;
use kagero_interfaces::objects::Pieces;

use super::{Archive, ArchiveError};

const FOLDER: &str = "backups/images/";

/// A blob's name in the store. Some file servers refuse a colon.
pub fn blob_object(blob: &Digest) -> String {
    format!("{FOLDER}{}", blob.as_str().replace(':', "-"))
}

impl Archive {
    /// The blobs of pushed images that the store has.
    pub async fn blobs(&self) -> Result<BTreeSet<Digest>, ArchiveError> {
        let parse = |name: &String| {
            name.strip_prefix(FOLDER)?
                .replace('-', ":")
                .parse::<Digest>()
                .ok()
        };
        Ok(self.list(FOLDER).await?.iter().filter_map(parse).collect())
    }

    /// Uploads a blob.
    pub async fn save_blob(&self, blob: &Digest, content: Pieces) -> Result<(), ArchiveError> {
        self.objects.upload(&blob_object(blob), content).await?;
        Ok(())
    }

    /// `None` if the store lacks the blob.
    pub async fn read_blob(&self, blob: &Digest) -> Result<Option<Pieces>, ArchiveError> {
        Ok(self.objects.download(&blob_object(blob)).await?)
    }
}
