//! What `kagero up` and `kagero remove` check of volumes: that each has its data, and a backup.

use std::time::Duration;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kagero_client::backup::save::{save, save_some};
use kagero_client::client::Client;
use kagero_client::outcome::Outcome;
use kagero_client::output::print_stderr;
use kagero_client::wait::Deadline;
use kagero_records::claim_backups::interval_of;
use kagero_records::problems::{Overview, PATH, Problem, Reason};
use kagero_resource::cache::storage::{folder_name_of, folder_node, volume_name};

use crate::cluster;

/// As for `kagero backup save`.
pub const SAVE_PATIENCE: Duration = Duration::from_secs(30 * 60);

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
    volumes: Vec<PersistentVolume>,
    overview: Overview,
    /// The list of problems lags behind a restore, and may still name losses that it has repaired.
    are_restored: bool,
}

/// A claim's data on one machine's disk.
pub struct Folder<'a> {
    /// As `namespace/name`.
    pub claim: String,
    pub node: &'a str,
    pub name: &'a str,
}

impl Claims {
    pub async fn read(client: &Client) -> anyhow::Result<Self> {
        let mut bound: Vec<PersistentVolumeClaim> =
            cluster::list(client, "persistentvolumeclaims").await?;
        bound.retain(|it| volume_name(it).is_some() && it.metadata.deletion_timestamp.is_none());
        Ok(Self {
            bound,
            volumes: cluster::list(client, "persistentvolumes").await?,
            overview: serde_json::from_value(client.get(PATH).await?)?,
            are_restored: false,
        })
    }

    /// Notes that a restore has just given each claim its data.
    pub fn note_restore(&mut self) {
        self.are_restored = true;
    }

    /// The problem of a claim that lacks its data.
    fn loss_of(&self, claim: &PersistentVolumeClaim) -> Option<&Problem> {
        let mut entries = self.overview.entries();
        let found = entries.find(|(reason, it)| {
            *reason == Reason::ClaimWithoutData
                && [&*it.object.namespace, &it.object.name] == key(claim)
        });
        found
            .map(|(_, problem)| problem)
            .filter(|_| !self.are_restored)
    }

    fn with_data(&self) -> impl Iterator<Item = &PersistentVolumeClaim> {
        self.bound.iter().filter(|it| self.loss_of(it).is_none())
    }

    /// The folders in which the cluster believes its claims' data to be.
    pub fn folders_counted_on(&self) -> impl Iterator<Item = Folder<'_>> {
        self.with_data().filter_map(|claim| {
            let mut volumes = self.volumes.iter();
            let volume = volumes.find(|it| it.metadata.name.as_deref() == volume_name(claim))?;
            Some(Folder {
                claim: key(claim).join("/"),
                node: folder_node(volume)?,
                name: folder_name_of(volume)?,
            })
        })
    }

    /// Notes each claim that lacks its data.
    pub fn check_data(&self, outcome: &mut Outcome) {
        for claim in &self.bound {
            if let Some(loss) = self.loss_of(claim) {
                let what = format!("the volume {} lacks its data", key(claim).join("/"));
                outcome.undone(what, &loss.cause, &loss.remedy);
            }
        }
    }

    /// Those of the claims that have data and should have backups.
    pub fn with_backups(&self, mut names: Vec<String>) -> Vec<String> {
        let saved = self
            .with_data()
            .filter(|it| interval_of(&it.metadata).is_some());
        let saved = saved.map(|it| key(it).join("/")).collect::<Vec<_>>();
        names.retain(|it| saved.contains(it));
        names
    }

    /// Makes backups now if a volume with data should have one, and has none.
    pub async fn save_the_unsaved(&self, client: &Client, deadline: Deadline) -> Outcome {
        const REMEDY: &str = "Fix that, and run `kagero backup save`";
        let is_unsaved = |claim: &PersistentVolumeClaim| {
            let volumes = self.overview.volumes.iter();
            let mut saved = volumes.filter(|it| it.backup_time.is_some());
            interval_of(&claim.metadata).is_some()
                && !saved.any(|it| [&*it.namespace, &it.claim] == key(claim))
        };
        let mut outcome = Outcome::default();
        if !self.with_data().any(is_unsaved) {
            return outcome;
        }
        print_stderr("saving the volumes");
        let saved = Box::pin(save(client, deadline.or_after(SAVE_PATIENCE))).await;
        let saved = outcome.check("the volumes have no backup", saved, REMEDY);
        for it in saved.iter().flatten().filter(|it| !it.error.is_empty()) {
            outcome.undone(format!("{} has no new backup", it.what), &it.error, REMEDY);
        }
        outcome
    }
}

/// Backs up these claims and the state, if the cluster has a store. Returns what has no new backup, each with the cause.
pub async fn save_now(
    client: &Client,
    claims: &[String],
    deadline: Deadline,
) -> anyhow::Result<Vec<(String, String)>> {
    if claims.is_empty() || cluster::status(client).await?.snapshots.is_none() {
        return Ok(Vec::new());
    }
    print_stderr(format_args!("saving {}", claims.join(", ")));
    let is_wanted = |name: &str| claims.iter().any(|it| it == name);
    let saved = Box::pin(save_some(
        client,
        is_wanted,
        deadline.or_after(SAVE_PATIENCE),
    ))
    .await;
    let failed = match saved {
        Ok(saved) => saved
            .into_iter()
            .map(|it| (it.what, it.error))
            .collect::<Vec<_>>(),
        Err(error) => claims
            .iter()
            .map(|it| (it.clone(), format!("{error:#}")))
            .collect::<Vec<_>>(),
    };
    Ok(failed
        .into_iter()
        .filter(|(_, error)| !error.is_empty())
        .collect::<Vec<_>>())
}

/// Backs up those of these claims that have backups. The backups of an old folder do not continue the new one, so a
/// failover needs this one.
pub async fn save_moved(
    client: &Client,
    claims: &[&PersistentVolumeClaim],
    deadline: Deadline,
) -> anyhow::Result<Outcome> {
    // Not `Claims::with_backups`: the list of problems may still say that they lack their data.
    let wanted = claims
        .iter()
        .filter(|it| interval_of(&it.metadata).is_some());
    let names: Vec<_> = wanted.map(|it| key(it).join("/")).collect();
    let mut outcome = Outcome::default();
    for (what, cause) in save_now(client, &names, deadline).await? {
        let remedy = "Fix that, and run `kagero backup save`";
        outcome.undone(
            format!("{what} has no backup since the move"),
            cause,
            remedy,
        );
    }
    Ok(outcome)
}

/// The claim's namespace and name.
pub fn key(claim: &PersistentVolumeClaim) -> [&str; 2] {
    [&claim.metadata.namespace, &claim.metadata.name].map(|it| it.as_deref().unwrap_or_default())
}
