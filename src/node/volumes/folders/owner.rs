//! Decides which copy of a move may be used: a downloaded one, or the original, if the move was cancelled or forgotten.
//!
//! All of these copies have the same data, until a pod writes to one. The cluster's state cannot say which one that
//! was, because it may have been restored from an earlier time. So before a copy becomes current, its node creates the
//! move's *owner object* in the object store. Only one node can do that.

use std::time::Duration;

use kagero_control::volumes::local_path::{
    owner_object_name, parse_owner_object_name, saved_volumes_folder,
};
use kagero_interfaces::objects::{Objects, ObjectsError};
use tokio::time::{sleep, timeout};

use super::super::volume_support::NodeVolumes;
use super::catalog::{FolderRecord, FolderRole};

/// The size limit of an owner object. It holds a node's name and a folder's name.
const OWNER_BYTES_MAX: u64 = 4 << 10;
/// The time limit for the few small requests.
const STORE_TIMEOUT: Duration = Duration::from_secs(20);
/// The pause after the object store has failed.
const RETRY_DELAY: Duration = Duration::from_secs(2);

impl NodeVolumes {
    /// Starts to make a folder current that has arrived or was handed over, unless another copy was faster.
    pub(super) fn start_taking(&self, folder: &str, record: &FolderRecord) {
        let (move_id, copy) = match record.role {
            FolderRole::Arrived { copy } => (record.generation, copy),
            FolderRole::HandedOver { move_id } => (move_id, 0),
            _ => return,
        };
        let task_name = format!("take {folder} {move_id} {copy}");
        if self.lost_moves.borrow().contains(&task_name) {
            return;
        }
        let (this, folder, record) = (self.clone(), folder.to_owned(), record.clone());
        self.spawn_once(task_name.clone(), async move {
            let message = match this.take(&folder, &record, move_id, copy).await {
                Ok(None) => return,
                Ok(Some(node)) => {
                    this.lost_moves.borrow_mut().insert(task_name);
                    format!(
                        "Folder {folder} is an older copy: the volume was used on node {node} afterwards. The newest \
                         copy is attached when its node joins. {}",
                        record.override_advice(&folder)
                    )
                }
                Err(error) => format!(
                    "Cannot find out whether folder {folder} is the newest copy, so no pod uses it yet: {error}"
                ),
            };
            this.warn_on_record(&record, "FolderNotCurrent", &message);
            sleep(RETRY_DELAY).await;
        });
    }

    /// Makes the folder current. Returns another copy's node instead if that copy has been used.
    async fn take(
        &self,
        folder: &str,
        record: &FolderRecord,
        move_id: u64,
        copy: u64,
    ) -> Result<Option<String>, String> {
        let objects = self.objects()?;
        let saved_volumes = saved_volumes_folder(&self.state().view);
        let saved_volumes = saved_volumes.ok_or("the cluster has no namespace kube-system yet")?;
        let own_name = format!("{} {folder} {copy}", self.deps.node);
        let contest = newest_owner(
            objects,
            &saved_volumes,
            &record.claim_uid,
            move_id,
            &own_name,
        );
        let answer = timeout(STORE_TIMEOUT, contest).await;
        let answer = answer.map_err(|_| format!("{} does not answer", objects.url()))?;
        let (newest_move_id, owner) = answer.map_err(|error| error.to_string())?;
        if newest_move_id != move_id || owner != own_name {
            return Ok(owner.split(' ').next().map(str::to_owned));
        }
        let made_current = self.catalog.update(folder, record.role, |record| {
            (record.role, record.generation) = (FolderRole::Current, move_id);
        });
        made_current.await.map(|()| None)
    }
}

/// Tries to become the owner of a move. Returns the id and the owner of the claim's newest move that has one.
async fn newest_owner(
    objects: &dyn Objects,
    saved_volumes: &str,
    claim_uid: &str,
    move_id: u64,
    own_name: &str,
) -> Result<(u64, String), ObjectsError> {
    let name = owner_object_name(saved_volumes, claim_uid, move_id);
    // Read first, because some stores ignore the condition "only if absent".
    if objects.read(&name, OWNER_BYTES_MAX).await?.is_none() {
        objects
            .create(&name, vec![own_name.to_owned().into()])
            .await?;
    }
    // List last: the leader removes an owner object once a later move has one.
    let names = objects
        .list(&format!("{saved_volumes}{claim_uid}/"))
        .await?;
    let owned = names
        .iter()
        .filter_map(|name| parse_owner_object_name(saved_volumes, name));
    let newest = owned.fold(move_id, |newest, (_, id)| newest.max(id));
    let name = owner_object_name(saved_volumes, claim_uid, newest);
    let owner = objects.read(&name, OWNER_BYTES_MAX).await?;
    let owner = owner.ok_or_else(|| objects.error("read", &name, &"it has just disappeared"))?;
    Ok((newest, String::from_utf8_lossy(&owner).into_owned()))
}
