//! The setting `backup-volumes`: the leader copies it to the claims, as [`DEFAULT_INTERVAL`]. So workers need no setting,
//! and `kubectl describe` shows which claims it covers.

use std::time::Duration;

use actix::Recipient;
use futures::future::LocalBoxFuture;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kagero_protocol::messages::Submit;
use kagero_records::claim_backups::DEFAULT_INTERVAL;
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::replica::StoreHandle;
use kagero_replica::task_budget::spend;
use kagero_resource::Request;
use kagero_resource::cache::storage::{LOCAL_PATH, STORAGE_PROVISIONER, annotation, folder_node};
use kagero_store::View;
use memchr::memmem;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::sleep;

use super::WRITER;
use super::source::{is_ephemeral, volume_of};
use crate::folders::state::key_of;

const CLAIMS_PREFIX: &str = "persistentvolumeclaims/";
/// The label of the disks of a tenant's members and nested nodes. A tenant has backups of its own, and a new one of its
/// name must not wait for these disks.
pub(super) const TENANT_ROLE: &str = "kagero.dev/tenant-role";
/// The pause after a failed write, for example into a full state.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Keeps the claims in step with `interval` whenever this node leads. Ends with the node.
pub fn follow(
    interval: Option<String>,
    mut cluster_view: watch::Receiver<Option<ClusterView>>,
    submit: Recipient<Submit>,
) -> LocalBoxFuture<'static, ()> {
    Box::pin(async move {
        let mut done: Option<View> = None;
        while cluster_view.changed().await.is_ok() {
            let earlier = done.take();
            let Some(view) = cluster_view.view_if(|state| state.soft_state.is_leading) else {
                continue;
            };
            let claims: Vec<_> = match &earlier {
                Some(earlier) => view
                    .changes_under(CLAIMS_PREFIX, earlier)
                    .filter_map(|(_, record)| record)
                    .collect(),
                None => view
                    .range(CLAIMS_PREFIX)
                    .map(|(_, record)| record)
                    .collect(),
            };
            let mut failure = None;
            for claim in claims {
                spend(claim.value.len()).await;
                if let Some(request) = correction(&view, &claim.value, interval.as_deref())
                    && cluster_view.is_leading()
                    && let Err(status) = Submit::one(&submit, request).await
                    && status.code != 404
                {
                    failure = Some(status);
                }
            }
            let Some(error) = failure else {
                done = Some(view);
                continue;
            };
            tracing::warn!(%error, "cannot apply the setting backup-volumes to a claim");
            drop((view, earlier));
            sleep(RETRY_DELAY).await;
            cluster_view.mark_changed();
        }
    })
}

/// The write that a stored claim needs.
fn correction(view: &View, json: &[u8], interval: Option<&str>) -> Option<Request> {
    if interval.is_none() {
        memmem::find(json, DEFAULT_INTERVAL.as_bytes())?;
    }
    let claim: PersistentVolumeClaim = serde_json::from_slice(json).ok()?;
    let wanted = interval.filter(|_| is_covered(view, &claim));
    (annotation(&claim.metadata, DEFAULT_INTERVAL) != wanted).then(|| {
        let patch = json!({"metadata": {"annotations": {DEFAULT_INTERVAL: wanted}}});
        WRITER.patch::<PersistentVolumeClaim>(&key_of(&claim.metadata), patch)
    })
}

fn is_covered(view: &View, claim: &PersistentVolumeClaim) -> bool {
    let meta = &claim.metadata;
    let is_of_tenant = meta
        .labels
        .as_ref()
        .is_some_and(|labels| labels.contains_key(TENANT_ROLE));
    let has_folder = match volume_of(view, claim) {
        Some(volume) => folder_node(&volume).is_some(),
        None => annotation(meta, STORAGE_PROVISIONER) == Some(LOCAL_PATH),
    };
    has_folder && !is_ephemeral(meta) && !is_of_tenant
}

#[cfg(test)]
mod tests {
    use kagero_resource::Verb;
    use serde_json::Value;

    use super::*;

    /// What is written to a claim of local-path with this further metadata.
    fn written(metadata: Value, interval: Option<&str>) -> Option<Value> {
        let mut claim = json!({"metadata": {"namespace": "a", "name": "db", "annotations": {STORAGE_PROVISIONER: LOCAL_PATH}}});
        json_patch::merge(&mut claim["metadata"], &metadata);
        let request = correction(&View::default(), claim.to_string().as_bytes(), interval)?;
        let Verb::Patch(_, patch) = request.verb else {
            panic!("not a patch")
        };
        Some(patch["metadata"]["annotations"][DEFAULT_INTERVAL].clone())
    }

    #[test]
    fn lasting_claims_of_local_path_follow_the_setting() {
        assert_eq!(written(json!({}), Some("6h")), Some(json!("6h")));
        assert_eq!(written(json!({}), None), None);
        let set = || json!({"annotations": {DEFAULT_INTERVAL: "6h"}});
        assert_eq!(written(set(), Some("6h")), None);
        assert_eq!(written(set(), Some("1d")), Some(json!("1d")));
        assert_eq!(written(set(), None), Some(Value::Null));
        for other in [
            json!({"annotations": {STORAGE_PROVISIONER: "nfs.csi.k8s.io"}}),
            json!({"ownerReferences": [{"kind": "Pod", "controller": true}]}),
            json!({"labels": {TENANT_ROLE: "member"}}),
        ] {
            assert_eq!(written(other, Some("6h")), None);
        }
    }
}
