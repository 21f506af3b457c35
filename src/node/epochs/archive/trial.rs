//! Keeps a cluster that begins with `restore-from` away from the machines of the cluster that it copies.

use kagero_records::claim_backups::{ClaimBackups, ENTRY};
use kagero_resource::cache::addresses::LEASE_KEY_PREFIX;
use kagero_resource::plan::codec;
use kagero_store::{Operation, View};
use serde_json::Value;

use super::{Archive, ArchiveError};

/// What names the other cluster's machines and addresses. A leader calls each Node, and asks the cloud about it.
const FORGOTTEN: [&str; 3] = [
    "nodes/",
    "leases.coordination.k8s.io/kube-node-lease/",
    LEASE_KEY_PREFIX,
];

/// The writes that make the other cluster's state that of a new one.
pub(crate) fn writes(view: &View) -> Vec<Operation> {
    let forgotten = FORGOTTEN.into_iter().flat_map(|prefix| view.range(prefix));
    let deletions = forgotten.map(|(key, _)| Operation::Delete {
        key: key.to_owned(),
    });
    // New backups must not build on data that the other cluster may prune.
    let records = ClaimBackups::all(view)
        .into_iter()
        .filter_map(|mut record| {
            record.repository.take()?;
            let key = format!("configmaps/{}", ClaimBackups::config_map(&record.key()));
            let mut object: Value = serde_json::from_slice(&view.get(&key)?.value).ok()?;
            object["data"][ENTRY] = serde_json::to_string(&record).ok()?.into();
            Some(Operation::Put {
                key,
                value: codec::encode(&object),
            })
        });
    deletions.chain(records).collect()
}

/// One of `seeds` at which the archive's cluster can be found. A node with that seed would join it.
pub async fn shared_seed(
    archive: &Archive,
    seeds: &[String],
) -> Result<Option<String>, ArchiveError> {
    let Some(epoch) = archive.epoch_claims().await?.valid.pop() else {
        return Ok(None);
    };
    let claim = archive.claim_of(epoch).await?;
    let mut addresses = claim.addresses();
    if let Some(list) = archive.newest_node_list(claim.cluster).await? {
        addresses.extend(list.nodes.into_values().map(|node| node.address));
    }
    Ok(seeds.iter().find(|seed| addresses.contains(*seed)).cloned())
}
