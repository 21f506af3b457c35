//! [`Move`]: the order that a claim gets a folder on another node, as the claim stores it.

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kagero_resource::cache::claim_phase::{Attachment, Phase, volume_generation};
use kagero_resource::cache::storage::{
    SIZE_ENFORCED, SIZE_POLICY, USE_FOLDER, annotation, bytes, folder_name_of, folder_node, phase,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Annotation of a claim: its [`Move`], until the old machine is erased. It orders nothing by itself.
pub const MOVED: &str = "kagero.dev/moved-by-remove";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Move {
    pub from_node: String,
    pub from_folder: String,
    pub to_node: String,
    pub to_folder: String,
    pub generation: u64,
    /// The size that the folder may not exceed.
    pub size: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The claim waits for the new folder.
    Ordered,
    /// Somebody has chosen another folder, and the cluster has yet to act on that.
    Revoked,
    /// The claim is bound to the new folder.
    Arrived,
}

/// Whether the claim is bound to this volume, and nobody has ordered another folder.
pub fn is_settled(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> bool {
    phase(claim) == "Bound"
        && Phase::of(claim, Some(volume)) == Phase::Settled
        && annotation(&claim.metadata, USE_FOLDER).is_none()
}

impl Move {
    /// `None` unless the volume is a node's folder. `now` is in seconds since 1970.
    pub fn new(
        claim: &PersistentVolumeClaim,
        volume: &PersistentVolume,
        to_node: &str,
        now: u64,
    ) -> Option<Self> {
        let (meta, from_folder) = (&claim.metadata, folder_name_of(volume)?);
        let generation = now.max(volume_generation(volume).saturating_add(1));
        let [uid, namespace, name] =
            [&meta.uid, &meta.namespace, &meta.name].map(|it| it.as_deref().unwrap_or_default());
        let is_sized = annotation(&volume.metadata, SIZE_POLICY) == Some(SIZE_ENFORCED);
        Some(Self {
            from_node: folder_node(volume)?.to_owned(),
            from_folder: from_folder.to_owned(),
            to_node: to_node.to_owned(),
            to_folder: format!("pvc-{uid}_{namespace}_{name}_{generation}"),
            generation,
            size: is_sized.then_some(bytes(volume.spec.as_ref()?.capacity.as_ref())),
        })
    }

    /// The claim's move, unless the claim has gone another way since.
    pub fn of(
        claim: &PersistentVolumeClaim,
        volume: Option<&PersistentVolume>,
    ) -> Option<(Self, Stage)> {
        let meta = &claim.metadata;
        let order: Self = serde_json::from_str(annotation(meta, MOVED)?).ok()?;
        let is_new = |folder: &str| folder == order.to_folder;
        let stage = match Phase::of(claim, volume) {
            Phase::Attaching(it, _) if !is_new(&it.folder) => return None,
            Phase::Attaching(..) if annotation(meta, USE_FOLDER).is_some() => Stage::Revoked,
            Phase::Attaching(..) => Stage::Ordered,
            _ if volume.and_then(folder_name_of).is_some_and(is_new) => Stage::Arrived,
            _ => return None,
        };
        Some((order, stage))
    }

    /// The claim's annotations with which the cluster ends its pods, lets go of `volume`, and awaits the new folder.
    pub fn annotations(&self, claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> Value {
        let attachment = Attachment {
            folder: self.to_folder.clone(),
            generation: self.generation,
        };
        let phase = Phase::Attaching(attachment, self.to_node.clone());
        let mut annotations = phase.entry(claim, Some(volume)).annotations;
        annotations[MOVED] = json!(self).to_string().into();
        annotations
    }

    /// The name of the copy until it is published. It is the same in each attempt, and a node never attaches it.
    pub fn copy_name(&self) -> String {
        let stem = self.to_folder.rsplit_once('_').unwrap_or_default().0;
        format!("{stem}~copy")
    }
}
