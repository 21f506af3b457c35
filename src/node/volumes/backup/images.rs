//! What a backup of the cluster needs from the keeper of pushed images (`node/distribution/registry`).

use async_trait::async_trait;
use kagero_records::backups::{RestoreReport, RestoreRequest};
use kagero_records::claim_backups::Verified;
use kagero_store::View;

/// The copies of pushed images in the object store.
#[async_trait(?Send)]
pub trait ImageCopies {
    /// Uploads the blobs that the store lacks. Succeeds only if it then has all images. One that is lost does not hold
    /// up the others.
    async fn save(&self) -> Result<(), String>;

    /// Checks that the store has all blobs of the cluster's images, or of one namespace's, and reads back a random
    /// choice of about `bytes_max`. Returns a result for each image.
    async fn verify(&self, namespace: Option<&str>, bytes_max: u64) -> Vec<Verified>;

    /// Brings back the images of the snapshot `saved` that `request` covers, waits for their blobs, and adds each to
    /// `report`. Their namespaces must exist, and their workloads should come afterwards.
    async fn restore_records(
        &self,
        saved: &View,
        request: &RestoreRequest,
        report: &mut RestoreReport,
    );
}
