//! Copies and removes the blobs of pushed images. Each Raft voter copies all blobs, so that an image survives the loss
//! of the machine that it was pushed to. Every node removes the blobs that no image name refers to.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use futures::future::select_ok;
use kagero_images::Digest;
use kagero_protocol::images::ImageCall;
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::replica::StoreHandle;
use kagero_resource::Status;
use kagero_store::View;
use tokio::time::{Instant, sleep, timeout};

use super::backups::ImageBackups;
use super::image_service::{IMAGE_KEY_PREFIX, blobs_of, images, last_push};
use super::{COPY_POLL_INTERVAL, Registry, with_blobs};
use kagero_epochs::membership::joiner::apis::FindReplicas;

/// The shortest time between two checks for new images. A push waits for the next one.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The delay before a failed copy is tried again, or a blob that the disk has lost is missed.
const RETRY_DELAY: Duration = Duration::from_secs(60);
/// The time between two garbage collections. A blob that no image name refers to is kept at least this long, because the
/// blob's push may still be running.
const GC_INTERVAL: Duration = Duration::from_secs(60 * 60);
/// How long a push waits for copies. The time is enough to copy some gigabytes, and for one retry after [`RETRY_DELAY`].
const COPY_TIMEOUT: Duration = Duration::from_secs(120);

impl Registry {
    /// Waits until each blob is on another node too, unless this node is the only voter.
    pub(super) async fn await_copies(
        &self,
        image: &str,
        blobs: &BTreeSet<Digest>,
    ) -> Result<(), Status> {
        let mut last_error = String::new();
        let all_copied = async {
            for blob in blobs {
                // `renew` returns the blob's size, and protects the blob from garbage collection.
                let size = self.renew(blob).await?;
                while let Err(error) = self.check_copy_exists(blob, size).await {
                    last_error = error;
                    sleep(COPY_POLL_INTERVAL).await;
                }
            }
            Ok(())
        };
        let all_copied = timeout(COPY_TIMEOUT, all_copied).await;
        all_copied.unwrap_or_else(|_| {
            let text = format!(
                "{image} can be pulled, but it would be lost with this node: no other voter has copied it within {} s ({last_error}). See \
                 whether the voters run this version and have free space, then push again",
                COPY_TIMEOUT.as_secs()
            );
            // With a 5xx status, Docker would retry and not show the reason.
            Err(Status::new(403, "Forbidden", text))
        })
    }

    /// Succeeds if another node has the blob, or if there is no other voter that could copy the blob. Otherwise returns
    /// the error of the last node that answered.
    async fn check_copy_exists(&self, blob: &Digest, size: u64) -> Result<(), String> {
        let other_voters = self.service.cluster_view.read(|cluster| {
            let soft_state = &cluster.soft_state;
            let others = soft_state
                .configuration
                .voters
                .iter()
                .filter(|id| **id != soft_state.id);
            others.map(|id| cluster.contact(*id)).collect::<Vec<_>>()
        });
        let addresses: Vec<String> = match other_voters {
            Some(voters) if voters.is_empty() => return Ok(()),
            Some(voters) => voters
                .into_iter()
                .flatten()
                .map(|voter| voter.address)
                .collect(),
            // This node has no replica of the state, so it does not know the voters. It asks the members instead.
            None => self.replicas.send(FindReplicas).await.unwrap_or_default(),
        };
        // Read at the end of the blob. This shows that the blob exists, without transferring any content.
        let ask =
            |address| Box::pin(self.ask(Some(address), ImageCall::ReadBlob(blob.clone(), size)));
        if addresses.is_empty() {
            return Err("this node knows no voter's address".to_owned());
        }
        let found = select_ok(addresses.into_iter().map(ask)).await;
        found.map(drop).map_err(|status| status.message)
    }

    /// Copies the blobs of all images to this node, while it is a voter, or a standby of the only voter.
    /// Sleeps while the cluster has no images.
    pub async fn run_replication(self: Rc<Self>) {
        self.replicate(None).await;
    }

    /// Like [`Self::run_replication`]. A blob that no node has comes from `backups`.
    #[doc(hidden)]
    pub async fn replicate(self: Rc<Self>, backups: Option<ImageBackups>) {
        let (mut last_revision, mut retry_at) = (None, None);
        let mut states = self.service.cluster_view.clone();
        let has_images = |cluster: &Option<ClusterView>| {
            let first = cluster
                .as_ref()
                .and_then(|it| it.view.range(IMAGE_KEY_PREFIX).next());
            first.is_some()
        };
        while states.wait_for(has_images).await.is_ok() {
            let view_if_keeper = states.view_if(|cluster| {
                let soft_state = &cluster.soft_state;
                let voters = &soft_state.configuration.voters;
                voters.contains(&soft_state.id) || voters.len() == 1
            });
            if let Some(view) = view_if_keeper {
                let newest_revision = last_push(&view);
                if newest_revision != last_revision
                    || retry_at.is_some_and(|at| Instant::now() >= at)
                {
                    if let Err(error) = self.copy_missing(view, backups.as_ref()).await {
                        tracing::warn!(%error, "this node has no copy of a pushed image; trying again later");
                    }
                    last_revision = newest_revision;
                    retry_at = Some(Instant::now() + RETRY_DELAY);
                }
            }
            sleep(CHECK_INTERVAL).await;
            let pause = retry_at.and_then(|at: Instant| at.checked_duration_since(Instant::now()));
            if let Ok(Err(_stopped)) = timeout(pause.unwrap_or(RETRY_DELAY), states.changed()).await
            {
                return;
            }
        }
    }

    /// Copies the missing blobs. Continues after an error, so that one lost image does not block the others.
    async fn copy_missing(
        self: &Rc<Self>,
        view: View,
        backups: Option<&ImageBackups>,
    ) -> Result<(), Status> {
        let missing = with_blobs(&self.blobs, move |blobs| {
            let wanted: BTreeSet<_> = images(&view).iter().flat_map(blobs_of).collect();
            Ok(&wanted - &blobs.list().into_iter().collect())
        });
        let mut outcome = Ok(());
        for digest in missing.await? {
            let copied = match (self.copy(&digest).await, backups) {
                // 403 is this node's full disk.
                (Err(status), Some(backups)) if status.code != 403 => backups.fetch(&digest).await,
                (copied, _) => copied,
            };
            outcome = copied.and(outcome);
        }
        outcome
    }

    /// Removes unused blobs from time to time. Never returns.
    pub async fn run_garbage_collection(self: Rc<Self>) {
        loop {
            sleep(GC_INTERVAL).await;
            if let Err(error) = self.remove_unused_blobs().await {
                tracing::warn!(%error, "cannot remove unused parts of pushed images");
            }
        }
    }

    async fn remove_unused_blobs(&self) -> Result<(), Status> {
        let cutoff = (self.clock.wall_time() - GC_INTERVAL).into();
        let mut unused = Vec::new();
        for digest in with_blobs(&self.blobs, |blobs| Ok(blobs.list())).await? {
            if self.locate(&digest).await?.is_empty() {
                unused.push(digest);
            }
        }
        with_blobs(&self.blobs, move |blobs| blobs.sweep(&unused, cutoff)).await
    }
}
