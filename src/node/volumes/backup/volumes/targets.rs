//! Follows the state for the claims whose volumes this node backs up.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_control::volumes::found::volume_generation;
use kagero_interfaces::repositories::Packed;
use kagero_records::backups::ANSWER;
use kagero_records::claim_backups::interval_of;
use kagero_records::claim_requests::{holds_next, is_received, receipt};
use kagero_records::losses::CLOSING_BACKUP;
use kagero_replica::replica::{Objects, Replica};
use kagero_resource::ObjectKey;
use kagero_resource::cache::claim_phase::Phase;
use kagero_resource::cache::drain::is_drained;
use kagero_resource::cache::nodes::termination_notice_of;
use kagero_resource::cache::shutdown::shuts_down;
use kagero_resource::cache::storage::{
    annotation, asks_to_follow, class_name, folder_name_of, folder_node, follows_pods, phase,
    refers_to_claim, volume_name, will_move,
};
use kagero_store::View;
use serde_json::json;
use tokio::sync::watch;

use crate::backup::depot::{ClaimId, Depots, Holding};
use crate::backup::schedule::Schedule;
use crate::backup::{Reporter, WRITER};
use crate::moves::readers::mark_request;

/// How a claim's pods fare on a machine that is about to leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Departure {
    /// They stop when the notice nears its end.
    PodsWorkOn,
    /// They stop at once: the machine shuts down, or the volume moves.
    PodsStop,
}

/// A bound claim that asks for backups, or whose volume follows its pods.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Target {
    pub(super) claim: ObjectMeta,
    pub(super) holding: Holding,
    /// The volume's folder on this node; `None` if no node has made the volume.
    pub(super) folder: Option<String>,
    pub(super) created: Timestamp,
    follows: bool,
    /// The claim is giving up this folder. A move makes its own last backup.
    pub(super) is_leaving: bool,
    pub(super) departure: Option<Departure>,
    /// Its node is cordoned, and may be switched off without a notice.
    pub(super) is_drained: bool,
}

/// This node, as far as it concerns its targets.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Here<'a> {
    node: &'a str,
    can_move_volumes: bool,
    departure: Option<Departure>,
    is_drained: bool,
}

impl Target {
    fn of(
        claim: &PersistentVolumeClaim,
        volumes: &Objects<PersistentVolume>,
        class: Option<&StorageClass>,
        (here, node): (Here<'_>, &Node),
    ) -> Option<Self> {
        let volume = volumes.get(&ObjectKey::new("", volume_name(claim)?))?;
        let (spec, meta) = (volume.spec.as_ref()?, &volume.metadata);
        let is_bound =
            phase(claim) == "Bound" && refers_to_claim(spec.claim_ref.as_ref()?, &claim.metadata);
        let folder = match folder_node(volume) {
            Some(other) if other != here.node => return None,
            Some(_) => Some(folder_name_of(volume)?.to_owned()),
            None => None,
        };
        let moves = here.can_move_volumes && will_move(claim, class, volume, node);
        let follows = here.can_move_volumes && follows_pods(claim, class, volume);
        let has_schedule = follows || interval_of(&claim.metadata).is_some();
        (is_bound && (has_schedule || holds_next(&claim.metadata))).then(|| Self {
            claim: claim.metadata.clone(),
            holding: Holding {
                claim: ClaimId::of(&claim.metadata),
                generation: volume_generation(volume),
                last_backup: None,
            },
            folder,
            created: meta
                .creation_timestamp
                .as_ref()
                .map_or_default(|time| time.0),
            follows,
            is_leaving: !matches!(
                Phase::of_volume(volume),
                Phase::Settled | Phase::FillingAhead(..)
            ),
            departure: here
                .departure
                .filter(|_| has_schedule)
                .map(|it| if moves { Departure::PodsStop } else { it }),
            is_drained: here.is_drained && has_schedule,
        })
    }

    pub(super) fn uid(&self) -> &str {
        &self.holding.claim.uid
    }

    /// Whether it gets backups without a request.
    pub(super) fn has_schedule(&self) -> bool {
        self.follows || interval_of(&self.claim).is_some()
    }

    /// Whether the leader takes one of its backups for the last.
    pub(super) fn is_closed(&self) -> bool {
        annotation(&self.claim, CLOSING_BACKUP).is_some()
    }

    /// The answer may take long, and the client must know that one comes.
    fn acknowledge(&self, reporter: &Reporter) {
        if self.folder.is_none() || !holds_next(&self.claim) || is_received(&self.claim) {
            return;
        }
        let (claim, reporter) = (&self.claim, reporter.clone());
        let metadata = json!({"resourceVersion": claim.resource_version, "annotations": {ANSWER: receipt(claim)}});
        let request = WRITER.patch::<PersistentVolumeClaim>(
            &self.holding.claim.key(),
            json!({"metadata": metadata}),
        );
        kagero_interfaces::task::spawn(async move {
            if let Err(error) = reporter.write(request).await {
                tracing::debug!(%error, "cannot acknowledge the request for a backup");
            }
        });
    }

    pub(super) fn schedule(&self) -> Result<Schedule, String> {
        let own = Schedule::of(&self.claim)?;
        Ok(if self.follows {
            own.ahead_of_moves()
        } else {
            own
        })
    }
}

fn departure_of(node: &Node) -> Option<Departure> {
    termination_notice_of(node)?;
    Some(if shuts_down(node) {
        Departure::PodsStop
    } else {
        Departure::PodsWorkOn
    })
}

/// What [`Self::follow`] has last seen.
#[derive(Default)]
pub(super) struct Newest {
    /// By the claims' UIDs. The first state counts as a change.
    pub(super) targets: watch::Sender<BTreeMap<String, Target>>,
    /// `None` while there are no targets.
    pub(super) view: watch::Sender<Option<View>>,
}

impl Newest {
    /// Runs until the node stops. It also marks the Node as one that can take a moving volume from its repository.
    pub(super) async fn follow(&self, mut replica: Replica, reporter: &Reporter, depots: &Depots) {
        let node_key = format!("nodes//{}", reporter.node);
        let mut here = Here {
            node: &reporter.node,
            can_move_volumes: depots.own.is_some(),
            departure: None,
            is_drained: false,
        };
        let needs_mark = here.can_move_volumes && depots.engine.format() != Packed::FORMAT;
        let (mut node, mut node_revision, mut seen_here) = (Node::default(), None, None);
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
            let has_changed = changed.len() + volumes.update(&update).await.len() > 0;
            if claims.iter().next().is_some()
                && let Some(stored) = update.view.get(&node_key)
                && node_revision.replace(stored.mod_revision) != Some(stored.mod_revision)
            {
                node = serde_json::from_slice(&stored.value).unwrap_or(node);
                here.departure = departure_of(&node);
                here.is_drained = is_drained(&node);
                if needs_mark && let Some(request) = mark_request(&stored.value) {
                    let reporter = reporter.clone();
                    kagero_interfaces::task::spawn(async move {
                        if let Err(error) = reporter.write(request).await {
                            tracing::warn!(%error, "cannot mark this node, so moves upload whole volumes");
                        }
                    });
                }
            }
            if seen_here.replace(here) != Some(here) || has_changed {
                let class_of = |claim: &PersistentVolumeClaim| {
                    classes
                        .get(&ObjectKey::new("", class_name(claim)?))
                        .map(|class| &**class)
                };
                asking.extend(changed);
                asking.retain(|key| {
                    claims.get(key).is_some_and(|claim| {
                        interval_of(&claim.metadata).is_some()
                            || holds_next(&claim.metadata)
                            || asks_to_follow(claim, class_of(claim))
                    })
                });
                let found = asking.iter().filter_map(|key| claims.get(key));
                let found = found.filter_map(|claim| {
                    Target::of(claim, &volumes, class_of(claim), (here, &node))
                });
                self.targets.send_replace(
                    found
                        .inspect(|target| target.acknowledge(reporter))
                        .map(|target| (target.uid().to_owned(), target))
                        .collect(),
                );
            }
            // A state that nobody reads must not stay in memory after the node has lost its replica.
            let is_needed = !self.targets.borrow().is_empty();
            self.view.send_replace(is_needed.then_some(update.view));
        }
    }

    /// Waits until one of these volumes is being deleted or moved. Its pods must be able to stop then, and its folder
    /// may already be partly removed.
    pub(super) async fn loss_of(&self, group: &[Target]) {
        let is_lost = |targets: &BTreeMap<String, Target>| is_any_lost(targets, group);
        // It cannot fail while `self` has the sender.
        drop(self.targets.subscribe().wait_for(is_lost).await);
    }

    /// Whether [`Self::loss_of`] would return at once.
    pub(super) fn has_lost(&self, group: &[Target]) -> bool {
        is_any_lost(&self.targets.borrow(), group)
    }
}

fn is_any_lost(targets: &BTreeMap<String, Target>, group: &[Target]) -> bool {
    group.iter().any(|target| {
        let now = targets.get(target.uid());
        now.is_none_or(|now| now.is_leaving || now.folder != target.folder)
    })
}
