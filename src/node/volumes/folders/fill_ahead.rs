//! Fills a claim's next folder while its pods run on the present one, so that a restore that cannot work leaves them
//! alone. `backup/refill.rs` orders that, and switches to the folder once it is complete.

use std::rc::Rc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kagero_control::volumes::local_path::{self, folder_name_at};
use kagero_records::claim_requests::RestoreOrder;
use kagero_resource::cache::claim_phase::{FillAhead, Phase, Progress};
use kagero_resource::cache::storage::folder_node;
use kagero_store::View;
use tokio::time::{Instant, sleep};

use super::catalog::{FolderRecord, FolderRole};
use super::fill::task_name;
use super::provision::new_record;
use super::state::{State, claim_key, claim_of, key_of, volume_key};
use crate::backup::depot::ClaimId;
use crate::backup::{NO_STORE, WRITER};
use crate::moves::read_object;
use crate::volume_support::NodeVolumes;

/// How long a complete folder waits for the switch. The restore may have been cut off.
const SWITCH_TIME_MAX: Duration = Duration::from_secs(120);
/// The same while the claim's user says when to switch, who may wait for the folders of other claims.
const ORDER_TIME_MAX: Duration = Duration::from_secs(6 * 3_600);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Whether `node` must fill the claim's next folder from this backup.
pub(crate) fn is_ordered(
    view: &View,
    claim: &PersistentVolumeClaim,
    node: &str,
    backup: &str,
) -> bool {
    let key = volume_key(&local_path::volume_name(&claim.metadata));
    read_object::<PersistentVolume>(view, &key).is_some_and(|volume| {
        folder_node(&volume) == Some(node)
            && matches!(Phase::of_volume(&volume), Phase::FillingAhead(order, _) if order.backup == backup)
    })
}

impl NodeVolumes {
    /// Starts to fill the next folder, if this volume of the node has such an order.
    pub(super) fn fill_ahead_if_ordered(&self, volume: &PersistentVolume) {
        let (Phase::FillingAhead(order, progress), Some(claim)) =
            (Phase::of_volume(volume), claim_of(volume))
        else {
            return;
        };
        if matches!(progress, Progress::Failed(_)) {
            return;
        }
        let name = local_path::volume_name(&claim);
        let (this, folder) = (
            self.clone(),
            folder_name_at(&name, &claim, Some(order.generation)),
        );
        self.spawn_once(task_name(&folder), async move {
            if let Err(why) = this.fill_ahead(&name, &folder, &order).await {
                let failed = Progress::Failed(format!("{why:.500}"));
                this.tell_progress(&name, &order, failed).await;
            }
            sleep(POLL_INTERVAL).await;
        });
    }

    /// The volume of this name and its progress, while it has this order.
    fn ordering_volume(
        &self,
        name: &str,
        order: &FillAhead,
    ) -> Option<(Rc<PersistentVolume>, Progress)> {
        let volume = self.state().volumes.get(&volume_key(name))?.clone();
        match Phase::of_volume(&volume) {
            Phase::FillingAhead(own, progress) if own == *order => Some((volume, progress)),
            _ => None,
        }
    }

    /// Returns true once the state has this progress, and false if the order has ended.
    async fn tell_progress(&self, name: &str, order: &FillAhead, progress: Progress) -> bool {
        while let Some((volume, told)) = self.ordering_volume(name, order) {
            if told == progress {
                return true;
            }
            let phase = Phase::FillingAhead(order.clone(), progress.clone());
            let request = phase.volume_entry(&volume).request(&WRITER);
            if let Err(error) = self.deps.submit(request).await {
                self.warn_once(name, &format!("cannot say how far a restore is: {error}"));
            }
            sleep(POLL_INTERVAL).await;
        }
        false
    }

    async fn fill_ahead(&self, name: &str, folder: &str, order: &FillAhead) -> Result<(), String> {
        if !self.deps.runtime.has_folder(folder) {
            if !self.tell_progress(name, order, Progress::Filling).await {
                return Ok(());
            }
            self.download_ahead(name, folder, order).await?;
        }
        self.tell_progress(name, order, Progress::Filled).await;
        let filled_at = Instant::now();
        while let Some((volume, _)) = self.ordering_volume(name, order) {
            let key = claim_key(&key_of(&claim_of(&volume).unwrap_or_default()));
            let claim = self.state().claims.get(&key).cloned();
            let users_order = claim.and_then(|claim| {
                RestoreOrder::of(&claim.metadata)
                    .filter(|it| it.check_fits(&claim.metadata).is_ok())
            });
            if filled_at.elapsed() >= users_order.map_or(SWITCH_TIME_MAX, |_| ORDER_TIME_MAX) {
                return Err("the restore has not switched to the filled folder; repeat it".into());
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn download_ahead(
        &self,
        name: &str,
        folder: &str,
        order: &FillAhead,
    ) -> Result<(), String> {
        let state = self.state();
        let volume = state.volumes.get(&volume_key(name));
        let meta = volume
            .and_then(|volume| claim_of(volume))
            .unwrap_or_default();
        let claim = state
            .claim(&key_of(&meta))
            .await
            .ok_or("the claim is gone")?;
        let class = state.class_of(&claim).await?;
        drop(state);
        let depot = self.depots.any.as_ref().ok_or(NO_STORE)?;
        let fetched = depot.fetch(&ClaimId::of(&meta), &order.backup).await;
        let fetched = fetched.map_err(|failure| failure.to_string())?;
        // The running pods need the disk too.
        let free = self.volume_store()?.disk().free_bytes().await;
        let free = free.map_err(|error| format!("cannot read its disk's free space: {error}"))?;
        if let Some((needed, free)) = fetched
            .bytes
            .zip(free)
            .filter(|(needed, free)| needed >= free)
        {
            return Err(format!(
                "the backup needs {} MB beside the present folder, and the disk has {} MB free; make room there",
                needed.div_ceil(1_000_000),
                free / 1_000_000
            ));
        }
        let record = FolderRecord {
            generation: order.generation,
            ..new_record(&claim, FolderRole::Prepared)
        };
        let size = local_path::size_limit_for_claim(&claim, &class);
        tokio::select! {
            biased;
            result = self.fetch(fetched.content, folder, record, size) => result,
            never = self.report_progress(&meta, &fetched.progress, fetched.bytes) => match never {},
        }
    }

    /// Removes a folder that was filled ahead, unless its claim may still switch to it.
    pub(super) async fn check_prepared(
        &self,
        state: &State,
        folder: &str,
        record: &FolderRecord,
    ) -> Result<(), String> {
        let claim = state.claim(&record.claim).await;
        let volume = state.volumes.get(&volume_key(&record.volume));
        let order = volume.and_then(|volume| FillAhead::of(&volume.metadata));
        let is_ordered = order.is_some_and(|(order, progress)| {
            order.generation == record.generation && !matches!(progress, Progress::Failed(_))
        });
        let is_next = claim.is_some_and(|claim| {
            matches!(Phase::of(&claim, None), Phase::Refilling(refill)
                if refill.generation == record.generation && refill.node.as_ref() == Some(&self.deps.node))
        });
        if is_ordered || is_next || self.is_running(&task_name(folder)) {
            return Ok(());
        }
        self.remove_folder(folder).await?;
        self.catalog.replace(folder, |_| None).await
    }
}
