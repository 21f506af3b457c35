//! [`Phase`]: where a PersistentVolumeClaim ("claim") stands between two folders. [`Phase::of`] reads it from the
//! annotations of the claim and its volume, and [`Phase::entry`] writes it.
//!
//! | way to another folder | its phases | steps in `kubernetes/control/volumes` |
//! |---|---|---|
//! | a move | `Leaving`, `Saved`, `HandedOver`, `Arriving` | `follow.rs` |
//! | a backup, or an empty start | `FillingAhead`, `GivenUp`, `Vacating`, `Refilling` | `refill.rs` |
//! | a folder that exists | `Attaching` | `attach.rs` |
//!
//! The *generation* orders the folders that a claim has had. It is a time in seconds, and grows whenever the claim gets
//! another folder. A claim's first folder has generation 0. The id of a move is the generation of its new folder.

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::storage::{
    ATTACH, FORMER_NODE, GENERATION, LEAVING, LOCAL_PATH, RECLAIM_POLICY, RECREATED_AT, RESTORE,
    RESTORE_FROM, SAVED, SELECTED_NODE, START_EMPTY, STORAGE_PROVISIONER, USE_FOLDER, annotation,
    folder_name_of, folder_node, is_made_for, parse_move_id, volume_name,
};
use crate::{ObjectKey, Request, Writer};

/// Annotation of a volume: its claim gives it up, and is filled anew from the backup of this name.
pub const REFILL_FROM: &str = "kagero.dev/refill-from";
/// Annotation of a volume: a [`FillAhead`], as JSON.
const FILL_AHEAD: &str = "kagero.dev/fill-ahead";
/// Annotation of a volume, by its node: the generation of a [`FillAhead`] and its [`Progress`], as JSON.
pub const FILL_PROGRESS: &str = "kagero.dev/fill-progress";
/// Annotation of a claim: the UID of the claim for which the cluster has written its orders. If [`RESTORE_FROM`] is one
/// of them, a space and its value follow.
const ORDERS_FOR: &str = "kagero.dev/orders-for";

/// The phase of a claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Phase {
    /// It keeps its volume, or waits for its first.
    Settled,
    /// No pod may use its volume, which its node saves for this move.
    Leaving(u64),
    /// The object store has the volume for this move.
    Saved(u64),
    /// The saved copy is the only valid one, and the old volume is deleted.
    HandedOver(u64),
    /// It gets a volume with the data of this move.
    Arriving(u64),
    /// Its pods run on, while its node fills the next folder.
    FillingAhead(FillAhead, Progress),
    /// It is to get this backup in place of its volume, or an empty folder.
    GivenUp(Option<String>),
    /// Its pods end, and the old volume is deleted.
    Vacating(Refill),
    /// It gets a volume with a backup's data.
    Refilling(Refill),
    /// It gets a folder that is on this node.
    Attaching(Attachment, String),
}

/// The order to fill a claim's next folder beside its present one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FillAhead {
    /// The backup's name.
    pub backup: String,
    /// The generation of that folder.
    pub generation: u64,
}

/// How far a node has come with a [`FillAhead`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Progress {
    /// It has not answered.
    Ordered,
    /// It downloads the backup.
    Filling,
    /// The folder is complete.
    Filled,
    /// It has given up, for this reason.
    Failed(String),
}

/// The folder that a claim gets in place of one that it has given up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refill {
    /// The backup's name; `None` for an empty folder.
    pub backup: Option<String>,
    /// The folder's generation.
    pub generation: u64,
    /// Its node; `None` until one is chosen.
    pub node: Option<String>,
}

/// The leader's decision that a claim gets a found folder. It is stored in the claim's annotation [`ATTACH`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    /// The folder's name. Its node is the claim's selected node.
    pub folder: String,
    /// The generation that the folder gets.
    pub generation: u64,
}

impl Attachment {
    /// The attachment that is in progress for a claim.
    pub fn of(claim: &ObjectMeta) -> Option<Self> {
        serde_json::from_str(annotation(claim, ATTACH)?).ok()
    }
}

impl FillAhead {
    /// The order of a volume, which stays after the volume is given up.
    pub fn of(volume: &ObjectMeta) -> Option<(Self, Progress)> {
        let order: Self = serde_json::from_str(annotation(volume, FILL_AHEAD)?).ok()?;
        let answer = annotation(volume, FILL_PROGRESS)
            .and_then(|text| serde_json::from_str::<(u64, Progress)>(text).ok())
            .filter(|(generation, _)| *generation == order.generation);
        Some((order, answer.map_or(Progress::Ordered, |(_, it)| it)))
    }
}

/// The change of one object with which a claim enters a phase.
#[derive(Clone, Debug)]
pub struct Entry<'a> {
    /// The claim's metadata, or the volume's.
    object: &'a ObjectMeta,
    is_claim: bool,
    /// A merge patch of its annotations.
    pub annotations: Value,
}

impl<'a> Entry<'a> {
    fn on_claim(object: &'a ObjectMeta, annotations: Value) -> Self {
        Self {
            object,
            is_claim: true,
            annotations,
        }
    }

    /// The request. It fails if the object has changed since it was read, unless its version is unknown.
    pub fn request(&self, writer: &Writer) -> Request {
        self.request_for(writer, self.object.resource_version.as_deref())
    }

    /// The request, for any version of the same object.
    pub fn forced_request(&self, writer: &Writer) -> Request {
        self.request_for(writer, None)
    }

    fn request_for(&self, writer: &Writer, version: Option<&str>) -> Request {
        let meta = self.object;
        let mut patch = json!({"metadata": {"uid": meta.uid, "annotations": self.annotations}});
        if let Some(version) = version {
            patch["metadata"]["resourceVersion"] = version.into();
        }
        let [namespace, name] =
            [&meta.namespace, &meta.name].map(|text| text.clone().unwrap_or_default());
        let key = ObjectKey::new(namespace, name);
        if self.is_claim {
            writer.patch::<PersistentVolumeClaim>(&key, patch)
        } else {
            writer.patch::<PersistentVolume>(&key, patch)
        }
    }

    /// The object's metadata after the change.
    pub fn applied(&self) -> ObjectMeta {
        let mut meta = self.object.clone();
        let annotations = meta.annotations.get_or_insert_default();
        for (name, value) in self.annotations.as_object().into_iter().flatten() {
            annotations.remove(name);
            annotations.extend(value.as_str().map(|text| (name.clone(), text.to_owned())));
        }
        meta
    }
}

impl Phase {
    /// The phase of a claim that has this volume, or none.
    pub fn of(claim: &PersistentVolumeClaim, volume: Option<&PersistentVolume>) -> Self {
        if is_copy(claim) {
            return Self::Settled;
        }
        let meta = &claim.metadata;
        let node = annotation(meta, SELECTED_NODE).map(str::to_owned);
        if let Some(attachment) = Attachment::of(meta) {
            return Self::Attaching(attachment, node.unwrap_or_default());
        }
        let volume = volume.filter(|volume| is_made_for(meta, volume.metadata.name.as_deref()));
        let refill = Refill {
            backup: annotation(meta, REFILL_FROM).map(str::to_owned),
            generation: refilled_generation(meta),
            node,
        };
        let is_superseded = volume.is_some_and(|it| refill.generation > volume_generation(it));
        let of_volume = volume.map_or(Self::Settled, Self::of_volume);
        match (of_volume, parse_move_id(meta, RESTORE)) {
            (Self::GivenUp(backup), _) if backup == refill.backup && is_superseded => {
                Self::Vacating(refill)
            }
            (given_up @ Self::GivenUp(_), _) => given_up,
            _ if refill.backup.is_some() => Self::Refilling(refill),
            (Self::Saved(saved), Some(taken)) if saved == taken => Self::HandedOver(saved),
            (saved @ Self::Saved(_), _) => saved,
            (_, Some(move_id)) => Self::Arriving(move_id),
            (other, None) => other,
        }
    }

    /// The phase as far as the volume shows it. Its claim may be a step further.
    pub fn of_volume(volume: &PersistentVolume) -> Self {
        let meta = &volume.metadata;
        if let Some(order) = annotation(meta, REFILL_FROM) {
            Self::GivenUp((order != START_EMPTY).then(|| order.to_owned()))
        } else if let Some(move_id) = parse_move_id(meta, SAVED) {
            Self::Saved(move_id)
        } else if let Some(text) = annotation(meta, LEAVING) {
            Self::Leaving(text.parse().unwrap_or_default())
        } else if let Some((order, progress)) = FillAhead::of(meta) {
            Self::FillingAhead(order, progress)
        } else {
            Self::Settled
        }
    }

    /// The id of the move that is in progress.
    pub fn move_id(&self) -> Option<u64> {
        match self {
            Self::Leaving(id) | Self::Saved(id) | Self::HandedOver(id) | Self::Arriving(id) => {
                Some(*id)
            }
            _ => None,
        }
    }

    /// Whether the claim's next folder is decided, and its present one no longer counts.
    pub fn is_between_folders(&self) -> bool {
        !matches!(
            self,
            Self::Settled | Self::Leaving(_) | Self::FillingAhead(..)
        )
    }

    /// The change with which a claim that has this volume, or none, enters this phase. Without a volume, the phases of a
    /// volume change nothing.
    pub fn entry<'a>(
        &self,
        claim: &'a PersistentVolumeClaim,
        volume: Option<&'a PersistentVolume>,
    ) -> Entry<'a> {
        let meta = &claim.metadata;
        let is_claims = matches!(
            Self::of(claim, volume),
            Self::Arriving(_) | Self::Refilling(_) | Self::Attaching(..)
        );
        let mut annotations = match (self, volume) {
            (Self::HandedOver(move_id) | Self::Arriving(move_id), _) => json!({
                RESTORE: move_id.to_string(),
                FORMER_NODE: volume.and_then(folder_node),
                SELECTED_NODE: null,
            }),
            (Self::Vacating(refill) | Self::Refilling(refill), _) => json!({
                REFILL_FROM: refill.backup,
                RECREATED_AT: (refill.generation > 0).then(|| refill.generation.to_string()),
                SELECTED_NODE: refill.node,
                USE_FOLDER: null,
            }),
            (Self::Attaching(attachment, node), _) => json!({
                ATTACH: json!(attachment).to_string(),
                SELECTED_NODE: node,
                STORAGE_PROVISIONER: LOCAL_PATH,
                USE_FOLDER: null,
            }),
            (Self::Settled, _) if is_claims => json!({}),
            (_, Some(volume)) => return self.volume_entry(volume),
            (_, None) => return Entry::on_claim(meta, json!({})),
        };
        for name in [ATTACH, REFILL_FROM, RESTORE, FORMER_NODE] {
            annotations[name] = annotations[name].take();
        }
        if let Some(spec) = volume.and_then(|volume| volume.spec.as_ref()) {
            let policy = spec.persistent_volume_reclaim_policy.as_ref();
            annotations[RECLAIM_POLICY] = json!(policy.filter(|_| *self != Self::Settled));
        }
        let named = orders_for(meta).and_then(|(_, named)| named);
        annotations[ORDERS_FOR] = signature(meta, named).into();
        Entry::on_claim(meta, annotations)
    }

    /// Like [`Self::entry`], for those who know only the volume. The phases of a claim change nothing.
    pub fn volume_entry<'a>(&self, volume: &'a PersistentVolume) -> Entry<'a> {
        let annotations = match self {
            Self::Settled => json!({LEAVING: null, FILL_AHEAD: null, FILL_PROGRESS: null}),
            Self::Leaving(move_id) => {
                json!({LEAVING: move_id.to_string(), FILL_AHEAD: null, FILL_PROGRESS: null})
            }
            Self::Saved(move_id) => json!({SAVED: move_id.to_string()}),
            Self::FillingAhead(order, Progress::Ordered) => {
                json!({FILL_AHEAD: json!(order).to_string(), FILL_PROGRESS: null})
            }
            Self::FillingAhead(order, progress) => {
                json!({FILL_PROGRESS: json!((order.generation, progress)).to_string()})
            }
            Self::GivenUp(backup) => {
                json!({REFILL_FROM: backup.as_deref().unwrap_or(START_EMPTY), LEAVING: null})
            }
            Self::HandedOver(_)
            | Self::Arriving(_)
            | Self::Vacating(_)
            | Self::Refilling(_)
            | Self::Attaching(..) => json!({}),
        };
        Entry {
            object: &volume.metadata,
            is_claim: false,
            annotations,
        }
    }
}

/// The parts of [`ORDERS_FOR`].
fn orders_for(claim: &ObjectMeta) -> Option<(&str, Option<&str>)> {
    let mut parts = annotation(claim, ORDERS_FOR)?.splitn(2, ' ');
    Some((parts.next()?, parts.next()))
}

fn signature(claim: &ObjectMeta, named: Option<&str>) -> String {
    let parts = claim.uid.as_deref().into_iter().chain(named);
    parts.collect::<Vec<_>>().join(" ")
}

/// Whether the claim was created from another one's manifest, and still has the orders that the cluster gave that one.
pub fn is_copy(claim: &PersistentVolumeClaim) -> bool {
    let meta = &claim.metadata;
    orders_for(meta).is_some_and(|(uid, _)| meta.uid.as_deref() != Some(uid))
        && !is_made_for(meta, volume_name(claim))
}

/// The change that removes the other claim's orders from a [copy](is_copy).
pub fn without_copied_orders(claim: &ObjectMeta) -> Entry<'_> {
    let mut annotations = json!({
        ORDERS_FOR: null, ATTACH: null, REFILL_FROM: null, RESTORE: null, FORMER_NODE: null,
        RECREATED_AT: null, RECLAIM_POLICY: null, SELECTED_NODE: null,
    });
    if orders_for(claim).is_some_and(|(_, named)| named == annotation(claim, RESTORE_FROM)) {
        annotations[RESTORE_FROM] = Value::Null;
    }
    Entry::on_claim(claim, annotations)
}

/// The change that marks the backup which a restore has named as the cluster's order; `None` if there is none to mark.
/// Release c41cf81e names it in [`RESTORE_FROM`], where a user may also say `newest`.
pub fn sign_named_backup(claim: &ObjectMeta) -> Option<Entry<'_>> {
    let named = annotation(claim, RESTORE_FROM).filter(|name| *name != "newest");
    named
        .or(annotation(claim, REFILL_FROM))
        .filter(|_| orders_for(claim).is_none())?;
    let annotations = json!({ORDERS_FOR: signature(claim, named)});
    Some(Entry::on_claim(claim, annotations))
}

/// The parts of the name of a provisioned folder: the claim, the claim's UID, and the generation.
pub fn parse_folder_name(folder: &str) -> Option<(ObjectKey, &str, u64)> {
    let mut parts = folder.strip_prefix("pvc-")?.split('_');
    let (uid, namespace, name) = (parts.next()?, parts.next()?, parts.next()?);
    let generation = parts.next().map_or(Some(0), |text| text.parse().ok())?;
    Some((ObjectKey::new(namespace, name), uid, generation))
}

/// The generation with which a claim last began anew, from a backup or empty; 0 if it never has.
pub fn refilled_generation(claim: &ObjectMeta) -> u64 {
    parse_move_id(claim, RECREATED_AT).unwrap_or_default()
}

/// The id of the move that has brought a volume.
pub fn moved_in(volume: &PersistentVolume) -> Option<u64> {
    parse_move_id(&volume.metadata, RESTORE)
}

/// The node from which a volume has moved.
pub fn moved_from(volume: &PersistentVolume) -> Option<&str> {
    annotation(&volume.metadata, FORMER_NODE)
}

/// The generation of a volume's folder.
pub fn volume_generation(volume: &PersistentVolume) -> u64 {
    let in_name = folder_name_of(volume).and_then(parse_folder_name);
    let in_name = in_name.map(|(_, _, generation)| generation);
    let annotated = [GENERATION, RESTORE].map(|name| parse_move_id(&volume.metadata, name));
    let generations = annotated.into_iter().chain([in_name]).flatten();
    generations.max().unwrap_or_default()
}
