//! [`Place`]: the disk on which a member has last had the tenant's state. A disk that merely exists may be empty.

use anyhow::ensure;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use kagero_apply::Api;
use kagero_records::losses::Loss;
use kagero_resource::cache::nodes::join_token;
use kagero_resource::cache::storage::{
    FOLDER_MISSING, FOUND_FOR, USE_FOLDER, annotation, folder_name_of, folder_node,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Shelf;
use super::keepsake::{bare_claim, remove};
use crate::objects::{CLAIMS, NODES, VOLUMES};
use crate::pods::Pods;
use crate::record::{Name, Record};
use crate::template::claim_name;
use crate::{is_deleted, is_ready, items, name_of, text};

/// The annotation of a claim that `restore` has made for a found folder.
const RETURNS: &str = "kagero.dev/returns-from-folder";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Place {
    /// It names the volume.
    claim: Value,
    /// The name of the volume's folder, which may outlive it.
    folder: Option<String>,
    node: Option<String>,
    /// When the claim had last begun empty.
    emptied: Option<Timestamp>,
}

fn volume_of(claim: &Value) -> &str {
    text(&claim["spec"]["volumeName"])
}

fn uses(pod: &Value, claim: &str) -> bool {
    let mut volumes = items(&pod["spec"]["volumes"]).iter();
    volumes.any(|it| it["persistentVolumeClaim"]["claimName"] == claim)
}

impl Shelf<'_> {
    /// The places of a living tenant. `former` is `None` at the first look, which trusts the last rollout that succeeded.
    pub(super) async fn follow_places(
        &self,
        record: &Record,
        claims: &[Value],
        former: Option<&[Place]>,
    ) -> anyhow::Result<Vec<Place>> {
        let pods = Pods::read(&self.name.objects(self.objects.api)).await?;
        let mut places = Vec::new();
        for (index, member) in record.members.iter().enumerate() {
            let name = claim_name(index, member.disk);
            let mut known = former.into_iter().flatten();
            let known = known.find(|it| name_of(&it.claim) == name);
            let present = match claims.iter().find(|it| name_of(it) == name) {
                Some(claim) => self.place_of(claim).await?,
                None => None,
            };
            let Some(present) = present else {
                places.extend(known.cloned());
                continue;
            };
            // A member's pod is ready only with the state.
            let has_state = pods.0.iter().any(|it| is_ready(it) && uses(it, &name))
                || former.is_none()
                    && (record.settled.get(index)).is_some_and(|it| it.disk == member.disk);
            places.extend(match known {
                _ if has_state => Some(present),
                Some(known) if volume_of(&known.claim) == volume_of(&present.claim) => {
                    Some(present).filter(|it| it.emptied <= known.emptied)
                }
                known => known.cloned(),
            });
        }
        Ok(places)
    }

    /// `None` if the claim has no volume.
    async fn place_of(&self, claim: &Value) -> anyhow::Result<Option<Place>> {
        let Some(volume) = self.cluster().get(VOLUMES, volume_of(claim)).await? else {
            return Ok(None);
        };
        let volume: PersistentVolume = serde_json::from_value(volume)?;
        let loss = Loss::of(&serde_json::from_value(claim["metadata"].clone())?);
        Ok(Some(Place {
            claim: bare_claim(claim),
            folder: folder_name_of(&volume).map(str::to_owned),
            node: folder_node(&volume).map(str::to_owned),
            emptied: loss.filter(|it| it.after.is_none()).map(|it| it.until),
        }))
    }

    /// A claim for each of these places that the host still has, as a volume or as a found folder.
    pub async fn claims_for(&self, places: &[Place]) -> anyhow::Result<Vec<Value>> {
        let mut volumes = Vec::<PersistentVolume>::new();
        for volume in self.cluster().list(VOLUMES).await? {
            if volume["spec"]["claimRef"]["namespace"] == self.name.namespace() {
                volumes.push(serde_json::from_value(volume)?);
            }
        }
        // An attached folder is announced for a moment longer.
        volumes.sort_by_key(is_found);
        let mut claims = Vec::new();
        for place in places {
            for volume in &volumes {
                if let Some(claim) = self.claim_for(place, volume).await? {
                    claims.push(claim);
                    break;
                }
            }
        }
        Ok(claims)
    }

    /// `None` unless this volume has the place's data.
    async fn claim_for(
        &self,
        place: &Place,
        volume: &PersistentVolume,
    ) -> anyhow::Result<Option<Value>> {
        let (meta, mut claim) = (&volume.metadata, place.claim.clone());
        let is_same = meta.name.as_deref() == Some(volume_of(&claim));
        let has_folder =
            place.folder.is_some() && folder_name_of(volume) == place.folder.as_deref();
        if !(is_same || has_folder)
            || annotation(meta, FOLDER_MISSING).is_some()
            || !self.is_in_reach(&claim, volume).await?
        {
            return Ok(None);
        }
        if is_same {
            return Ok(Some(claim));
        }
        // A worker could announce any name, and so draw a member with its secret to itself.
        let node = folder_node(volume);
        if node != place.node.as_deref() {
            let node = self.cluster().get(NODES, node.unwrap_or_default()).await?;
            let node: Option<Node> = node.map(serde_json::from_value).transpose()?;
            if node.is_none_or(|it| join_token(&it).is_some()) {
                return Ok(None);
            }
        }
        if is_found(volume) {
            remove(claim.get_mut("spec"), "volumeName");
            claim["metadata"]["annotations"] =
                json!({USE_FOLDER: place.folder, RETURNS: place.folder});
        } else {
            claim["spec"]["volumeName"] = json!(meta.name);
        }
        Ok(Some(claim))
    }

    /// Whether a claim can get its volume back, whatever is on it.
    pub async fn has_volume(&self, claim: &Value) -> anyhow::Result<bool> {
        match self.cluster().get(VOLUMES, volume_of(claim)).await? {
            Some(it) => self.is_in_reach(claim, &serde_json::from_value(it)?).await,
            None => Ok(false),
        }
    }

    /// Whether a volume is still meant for this claim, and on a node of the host.
    async fn is_in_reach(&self, claim: &Value, volume: &PersistentVolume) -> anyhow::Result<bool> {
        let owner = (volume.spec.as_ref()).and_then(|it| it.claim_ref.as_ref()?.name.as_deref());
        if volume.metadata.deletion_timestamp.is_some() || owner != Some(name_of(claim)) {
            return Ok(false);
        }
        match folder_node(volume) {
            Some(node) => Ok(self.cluster().get(NODES, node).await?.is_some()),
            None => Ok(true),
        }
    }
}

/// Precedes the deletion of a namespace. A found folder gets a new volume, which would go with its claim.
pub async fn hold_found(api: &dyn Api, name: &Name, namespace: &Value) -> anyhow::Result<()> {
    for claim in name.objects(api).list(CLAIMS).await? {
        if claim["metadata"]["annotations"][RETURNS].is_null() || is_deleted(&claim) {
            continue;
        }
        let (mut shelf, own_name) = (Shelf::read(api, name).await?, name_of(&claim));
        let marker = shelf.of_namespace(namespace);
        let Some((id, marker)) = marker.filter(|it| !it.1.volumes.contains_key(own_name)) else {
            continue;
        };
        ensure!(
            claim["status"]["phase"] == "Bound",
            "the claim {own_name} is getting its found folder. If its machine stays away, run `kubectl delete pvc -n {} {own_name}`",
            name.namespace()
        );
        let (id, mut marker, volume) = (id.clone(), marker.clone(), volume_of(&claim));
        shelf.retain(volume).await?;
        marker.volumes.insert(own_name.into(), volume.into());
        shelf.put(&id, marker).await?;
    }
    Ok(())
}

fn is_found(volume: &PersistentVolume) -> bool {
    annotation(&volume.metadata, FOUND_FOR).is_some()
}
