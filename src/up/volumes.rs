//! What `kagero up` checks of volumes: that each has its data, and a backup.

use std::time::Duration;

use anyhow::bail;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use kagero_client::backup::save::save;
use kagero_client::client::Client;
use kagero_client::gate;
use kagero_client::output::print_stderr;
use kagero_records::claim_backups::interval_of;
use kagero_records::problems::{Overview, PATH, Reason};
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

/// The claims that have a volume, with what the leader knows of them.
pub struct Claims {
    bound: Vec<PersistentVolumeClaim>,
    overview: Overview,
    /// Those whose data is not on a machine of the cluster, as `namespace/name`.
    pub without_data: Vec<String>,
}

impl Claims {
    /// With `are_disks_new`, no folder has its data, also if a new machine has the name of a lost one.
    pub async fn read(client: &Client, are_disks_new: bool) -> anyhow::Result<Self> {
        let mut claims: Vec<PersistentVolumeClaim> =
            cluster::list(client, "persistentvolumeclaims").await?;
        claims.retain(|it| volume_name(it).is_some() && it.metadata.deletion_timestamp.is_none());
        let mut overview = Overview::default();
        let read = async || {
            overview = serde_json::from_value(client.get(PATH).await?)?;
            Ok(())
        };
        gate::wait(PATIENCE, read).await?;
        let nodes: Vec<Node> = cluster::list(client, "nodes").await?;
        let volumes: Vec<PersistentVolume> = cluster::list(client, "persistentvolumes").await?;
        let lacks_data = |claim: &&PersistentVolumeClaim| {
            let volume = volumes
                .iter()
                .find(|it| it.metadata.name.as_deref() == volume_name(claim));
            let is_gone = |name| are_disks_new || nodes.iter().all(|it| cluster::name(it) != name);
            volume.and_then(folder_node).is_some_and(is_gone)
                || overview.entries().any(|(reason, it)| {
                    reason == Reason::ClaimWithoutData
                        && [&*it.object.namespace, &it.object.name] == key(claim)
                })
        };
        let without_data = claims
            .iter()
            .filter(lacks_data)
            .map(|it| key(it).join("/"))
            .collect();
        Ok(Self {
            bound: claims,
            overview,
            without_data,
        })
    }

    /// Makes backups now if a volume that should have one has none.
    pub async fn save_the_unsaved(&self, client: &Client) -> anyhow::Result<()> {
        let is_unsaved = |claim: &PersistentVolumeClaim| {
            let mut saved = self
                .overview
                .volumes
                .iter()
                .filter(|it| it.backup_time.is_some());
            interval_of(&claim.metadata).is_some()
                && !saved.any(|it| [&*it.namespace, &it.claim] == key(claim))
        };
        // The restore comes first.
        if !self.without_data.is_empty() || !self.bound.iter().any(is_unsaved) {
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
}

fn key(claim: &PersistentVolumeClaim) -> [&str; 2] {
    [&claim.metadata.namespace, &claim.metadata.name].map(|it| it.as_deref().unwrap_or_default())
}
