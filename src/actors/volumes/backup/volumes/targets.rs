//! Follows the state for the claims whose volumes this node uploads.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_cluster::replica::{Objects, Replica};
use kagero_control::volumes::found::volume_generation;
use kagero_records::claim_backups::{REFILL_FROM, interval_of};
use kagero_resource::ObjectKey;
use kagero_resource::cache::storage::{
    FOLLOW_PODS, LEAVING, annotation, class_name, folder_name_of, folder_node, follows_pods, phase,
    refers_to_claim, volume_name,
};
use kagero_store::View;
use tokio::sync::watch;

use crate::backup::Reporter;
use crate::backup::depot::{ClaimId, Holding};
use crate::moves::readers::mark_request;

/// A bound claim that asks for backups, or whose volume follows its pods.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Target {
    pub(super) claim: ObjectMeta,
    pub(super) holding: Holding,
    /// The volume's folder on this node; `None` if no node has made the volume.
    pub(super) folder: Option<String>,
    pub(super) created: Timestamp,
    pub(super) follows: bool,
    pub(super) is_leaving: bool,
}

impl Target {
    fn of(
        claim: &PersistentVolumeClaim,
        volumes: &Objects<PersistentVolume>,
        class: Option<&StorageClass>,
        node: &str,
    ) -> Option<Self> {
        let volume = volumes.get(&ObjectKey::new("", volume_name(claim)?))?;
        let (spec, meta) = (volume.spec.as_ref()?, &volume.metadata);
        let is_bound =
            phase(claim) == "Bound" && refers_to_claim(spec.claim_ref.as_ref()?, &claim.metadata);
        let folder = match folder_node(volume) {
            Some(other) if other != node => return None,
            Some(_) => Some(folder_name_of(volume)?.to_owned()),
            None => None,
        };
        let follows = follows_pods(claim, class, volume);
        (is_bound && (follows || interval_of(&claim.metadata).is_some())).then(|| Self {
            claim: claim.metadata.clone(),
            holding: Holding {
                claim: ClaimId::of(&claim.metadata),
                generation: volume_generation(volume),
            },
            folder,
            created: meta
                .creation_timestamp
                .as_ref()
                .map(|time| time.0)
                .unwrap_or_default(),
            follows,
            is_leaving: [LEAVING, REFILL_FROM]
                .into_iter()
                .any(|name| annotation(meta, name).is_some()),
        })
    }

    pub(super) fn uid(&self) -> &str {
        &self.holding.claim.uid
    }
}

/// What [`Self::follow`] has last seen.
#[derive(Default)]
pub(super) struct Newest {
    /// By the claims' UIDs.
    pub(super) targets: watch::Sender<BTreeMap<String, Target>>,
    /// `None` while there are no targets.
    pub(super) view: watch::Sender<Option<View>>,
}

impl Newest {
    /// Runs until the node stops. With `reads_repositories`, it also marks the Node.
    pub(super) async fn follow(
        &self,
        mut replica: Replica,
        reporter: &Reporter,
        reads_repositories: bool,
    ) {
        let (node, node_key) = (reporter.node.as_str(), format!("nodes//{}", reporter.node));
        let (mut has_followers, mut node_revision) = (false, None);
        let mut claims = Objects::<PersistentVolumeClaim>::new("persistentvolumeclaims");
        let mut volumes = Objects::<PersistentVolume>::new("persistentvolumes");
        let mut classes = Objects::<StorageClass>::new("storageclasses.storage.k8s.io");
        // The claims that may be targets.
        let mut asking = BTreeSet::new();
        while let Some(update) = replica.next().await {
            let mut changed = claims.update(&update).await;
            if !classes.update(&update).await.is_empty() {
                changed.extend(claims.iter().map(|(key, _)| key.clone()));
            }
            if changed.len() + volumes.update(&update).await.len() > 0 {
                let class_of = |claim: &PersistentVolumeClaim| {
                    classes
                        .get(&ObjectKey::new("", class_name(claim)?))
                        .map(|class| &**class)
                };
                let may_follow = |claim: &PersistentVolumeClaim| {
                    let parameters = class_of(claim).and_then(|class| class.parameters.as_ref());
                    annotation(&claim.metadata, FOLLOW_PODS) == Some("true")
                        || parameters.is_some_and(|parameters| parameters.contains_key(FOLLOW_PODS))
                };
                asking.extend(changed);
                asking.retain(|key| {
                    claims.get(key).is_some_and(|claim| {
                        interval_of(&claim.metadata).is_some() || may_follow(claim)
                    })
                });
                let found = asking.iter().filter_map(|key| claims.get(key));
                has_followers = found.clone().any(|claim| may_follow(claim));
                let found =
                    found.filter_map(|claim| Target::of(claim, &volumes, class_of(claim), node));
                self.targets.send_replace(
                    found
                        .map(|target| (target.uid().to_owned(), target))
                        .collect(),
                );
            }
            if reads_repositories
                && has_followers
                && let Some(stored) = update.view.get(&node_key)
                && node_revision.replace(stored.mod_revision) != Some(stored.mod_revision)
                && let Some(request) = mark_request(&stored.value)
            {
                let reporter = reporter.clone();
                kagero_env::task::spawn(async move {
                    if let Err(error) = reporter.write(request).await {
                        tracing::warn!(%error, "cannot mark this node, so moves upload whole volumes");
                    }
                });
            }
            // A state that nobody reads must not stay in memory after the node has lost its replica.
            let is_needed = !self.targets.borrow().is_empty();
            self.view.send_replace(is_needed.then_some(update.view));
        }
    }

    /// Waits until one of these volumes is being deleted or moved. Its pods must be able to stop then, and its folder
    /// may already be partly removed.
    pub(super) async fn loss_of(&self, group: &[Target]) {
        let is_lost = |targets: &BTreeMap<String, Target>| {
            group.iter().any(|target| {
                let now = targets.get(target.uid());
                now.is_none_or(|now| now.is_leaving || now.folder != target.folder)
            })
        };
        // It cannot fail while `self` has the sender.
        drop(self.targets.subscribe().wait_for(is_lost).await);
    }
}
