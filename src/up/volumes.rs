//! What `kagero up` checks of volumes: that each has a backup, and a machine.

use std::time::Duration;

use anyhow::bail;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use kagero_client::backup::save::save;
use kagero_client::client::Client;
use kagero_client::output::print_stderr;
use kagero_records::claim_backups::interval_of;
use kagero_records::problems::{Overview, PATH};
use kagero_resource::cache::storage::{folder_node, volume_name};

use crate::cluster::{self, PATIENCE};

/// As for `kagero backup save`.
const SAVE_PATIENCE: Duration = Duration::from_secs(30 * 60);

/// Its claim as `namespace/name`, or else its own name.
pub fn describe(volume: &PersistentVolume) -> String {
    match volume.spec.as_ref().and_then(|it| it.claim_ref.as_ref()) {
        Some(claim) => [&claim.namespace, &claim.name]
            .map(|it| it.as_deref().unwrap_or_default())
            .join("/"),
        None => volume.metadata.name.clone().unwrap_or_default(),
    }
}

/// Makes backups now if a volume that should have one has none.
pub async fn save_the_unsaved(client: &Client) -> anyhow::Result<()> {
    let mut overview = Overview::default();
    let read = async || {
        overview = serde_json::from_value(client.get(PATH).await?)?;
        Ok(())
    };
    kagero_client::gate::wait(PATIENCE, read).await?;
    let is_unsaved = |claim: &PersistentVolumeClaim| {
        let meta = &claim.metadata;
        let is_saved = overview.volumes.iter().any(|it| {
            (Some(&it.namespace), Some(&it.claim)) == (meta.namespace.as_ref(), meta.name.as_ref())
                && it.backup_time.is_some()
        });
        interval_of(meta).is_some() && volume_name(claim).is_some() && !is_saved
    };
    let claims = cluster::list(client, "persistentvolumeclaims").await?;
    if !claims.iter().any(is_unsaved) {
        return Ok(());
    }
    print_stderr("saving the volumes");
    let saved = save(client, SAVE_PATIENCE).await?;
    crate::all(saved.iter().map(|it| match &*it.error {
        "" => Ok(()),
        error => bail!("{} has no backup: {error}", it.what),
    }))?;
    Ok(())
}

/// The claims whose folders are on a machine that the cluster no longer has.
pub async fn without_machine(client: &Client) -> anyhow::Result<Vec<String>> {
    let nodes: Vec<Node> = cluster::list(client, "nodes").await?;
    let claims: Vec<_> = cluster::list(client, "persistentvolumeclaims").await?;
    let volumes: Vec<PersistentVolume> = cluster::list(client, "persistentvolumes").await?;
    let is_stranded = |volume: &&PersistentVolume| {
        let is_gone = |name| nodes.iter().all(|it| cluster::name(it) != name);
        let name = volume.metadata.name.as_deref();
        folder_node(volume).is_some_and(is_gone) && claims.iter().any(|it| volume_name(it) == name)
    };
    Ok(volumes.iter().filter(is_stranded).map(describe).collect())
}
