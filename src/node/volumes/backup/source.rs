//! [`decide`]: where a claim's data comes from. The provisioner, `kagero backup restore` and `kagero status` all ask it.
//! This file does no I/O.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_control::volumes::deleted::was_deleted;
use kagero_control::volumes::found::{FoundFolder, is_first_folder};
use kagero_control::volumes::local_path;
use kagero_control::volumes::refill::{FOLDER_MISSING, NEWEST, backup_for, named_backup};
use kagero_protocol::messages::RestoreRecord;
use kagero_records::claim_backups::{Backup, ClaimBackups, namespace_mark};
use kagero_records::found_folders::Rank;
use kagero_resource::ObjectKey;
use kagero_resource::cache::claim_phase::Phase;
use kagero_resource::cache::nodes::{condition, is_ready};
use kagero_resource::cache::storage::{
    LOCAL_PATH, RESTORE_FROM, START_EMPTY, USE_FOLDER, annotation, class_name, folder_node, phase,
    refers_to_claim, volume_name,
};
use kagero_store::View;
use serde::{Deserialize, Serialize};

use super::metadata_of;
use crate::folders::state::{key_of, volume_key};
use crate::moves::read_object;
use kagero_epochs::archive::restore_record;

/// Where a claim's data comes from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Source {
    /// It may start empty.
    Nothing,
    /// The volume that it has, or that another provisioner gives it.
    Volume,
    /// A folder that is on its way to it: one that moves, is being attached, or is not bound yet.
    Arriving,
    /// This backup.
    Backup(Backup),
    /// Perhaps this backup. Somebody must decide.
    Undecided {
        /// The backup.
        backup: Backup,
        /// Says who decides, and how.
        question: String,
    },
    /// Perhaps a found folder. Holds the question for its user.
    Found(String),
    /// It asks for a backup or a volume that it cannot get, for this reason.
    Refused(String),
    /// Its folder, on this node, which may come back.
    Silent(String),
    /// Its folder is lost.
    Lost {
        /// How.
        why: String,
        /// What `kagero backup restore` fills it from.
        backup: Option<Backup>,
    },
}

impl Source {
    /// What the claim waits for, with the remedy; `None` if it lacks no data.
    pub(crate) fn explain(&self) -> Option<String> {
        Some(match self {
            Self::Nothing | Self::Volume => return None,
            Self::Arriving => {
                "its folder is on its way; `kubectl describe pvc` shows the steps. If it cannot arrive, `kagero backup restore \
                 --claim` takes a backup instead".to_owned()
            }
            Self::Backup(backup) => format!(
                "it is filled from {}, on the node of its next pod",
                backup.object()
            ),
            Self::Undecided { question: text, .. } | Self::Found(text) | Self::Refused(text) => {
                text.clone()
            }
            Self::Silent(node) => format!(
                "its data is on node {node}, which is not ready. Start that machine. If it is gone for good: `kagero \
                 remove --lost MACHINE`, or in a cluster that was installed by hand `kubectl delete node {node}`, and then \
                 `kagero backup restore`"
            ),
            Self::Lost {
                why,
                backup: Some(backup),
            } => {
                format!(
                    "{why}; `kagero backup restore` fills it from {}",
                    backup.object()
                )
            }
            Self::Lost { why, backup: None } => format!(
                "{why}, and it has no backup; `kagero backup restore --allow-empty-volumes` goes on without its data"
            ),
        })
    }
}

/// Where the claim's data comes from. `record` is that of the claim's name.
pub fn decide(view: &View, claim: &PersistentVolumeClaim, record: &ClaimBackups) -> Source {
    let meta = &claim.metadata;
    let volume = volume_of(view, claim);
    if let Phase::Attaching(..) | Phase::HandedOver(_) | Phase::Arriving(_) =
        Phase::of(claim, volume.as_ref())
    {
        return Source::Arriving;
    }
    if let Some(volume) = volume {
        return with_volume(view, claim, &volume, record);
    }
    if phase(claim) == "Lost" {
        let (why, backup) = (
            "its volume was deleted".to_owned(),
            backup_for(meta, None, record),
        );
        return Source::Lost { why, backup };
    }
    match named_backup(claim) {
        Some(name) => from_named(view, claim, record, name),
        None if !can_get_folder(view, claim) => Source::Volume,
        // Its class says `recreate-empty`, or an administrator has said so.
        None if !is_first_folder(claim) => Source::Nothing,
        None => for_first_folder(view, claim, record),
    }
}

/// Whether a claim may be filled from a backup. `record` is that of the backup's name.
///
/// Whoever may create a claim in a namespace can read that namespace's volumes anyway. An earlier namespace of the same
/// name may have been somebody else's.
pub fn may_read(
    view: &View,
    claim: &PersistentVolumeClaim,
    record: &ClaimBackups,
    backup: &Backup,
) -> Result<(), String> {
    let (meta, namespace) = (&claim.metadata, &backup.claim.namespace);
    if meta.namespace.as_ref() != Some(namespace) {
        return Err("a claim can only be filled from a backup of its own namespace".to_owned());
    }
    if meta.uid.as_ref() == Some(&backup.uid) || belongs_to_namespace(view, record, backup) {
        return Ok(());
    }
    Err(format!(
        "an earlier namespace {namespace} has left backups of the claim {}. An administrator of the cluster decides: \
         `kagero backup restore --namespace {namespace}` brings them back, and `kagero backup discard --namespace \
         {namespace}` starts empty",
        backup.claim.name
    ))
}

/// Whether the namespace that has the name now has made this backup, or was given it.
pub(super) fn belongs_to_namespace(view: &View, record: &ClaimBackups, backup: &Backup) -> bool {
    let Some(namespace) = namespace_of(view, &backup.claim.namespace) else {
        return false;
    };
    let uid = namespace.uid.unwrap_or_default();
    record.granted_to.as_ref() == Some(&uid)
        || match backup.sequence {
            0 => namespace
                .creation_timestamp
                .is_some_and(|created| created.0 <= backup.time),
            _ => backup.namespace_mark == namespace_mark(&uid),
        }
}

pub(super) fn namespace_of(view: &View, name: &str) -> Option<ObjectMeta> {
    view.get(&format!("namespaces//{name}"))
        .and_then(metadata_of)
}

/// The volume that the claim names, or that has just been made for it.
pub(super) fn volume_of(view: &View, claim: &PersistentVolumeClaim) -> Option<PersistentVolume> {
    let own = local_path::volume_name(&claim.metadata);
    read_object(view, &volume_key(volume_name(claim).unwrap_or(&own)))
}

/// Whether a node can give the claim a new folder. The name of a claim's volume never changes.
pub(super) fn can_get_folder(view: &View, claim: &PersistentVolumeClaim) -> bool {
    let key = format!(
        "storageclasses.storage.k8s.io//{}",
        class_name(claim).unwrap_or_default()
    );
    read_object::<StorageClass>(view, &key).is_some_and(|class| class.provisioner == LOCAL_PATH)
        && volume_name(claim).is_none_or(|name| name == local_path::volume_name(&claim.metadata))
}

/// The announced folders that may have their claims' newest data.
pub(super) fn found_folders(view: &View) -> impl Iterator<Item = FoundFolder> {
    view.range("persistentvolumes//found-")
        .filter_map(|(_, stored)| {
            let volume: PersistentVolume = serde_json::from_slice(&stored.value).ok()?;
            let counts = volume.metadata.deletion_timestamp.is_none()
                && Rank::of(&volume) == Rank::MayBeNewest;
            FoundFolder::of(&volume).filter(|_| counts)
        })
}

/// The restores of the whole state since a leader last heard from the node.
pub(super) fn restores_missed_by(view: &View, node: &Node) -> Vec<RestoreRecord> {
    const PREFIX: &str = "configmaps/kube-system/kagero-restore-";
    let Some(heard) = condition(node, "Ready").and_then(|ready| ready.last_heartbeat_time.as_ref())
    else {
        return Vec::new();
    };
    let epochs = view
        .range(PREFIX)
        .filter_map(|(key, _)| key[PREFIX.len()..].parse().ok());
    let restores = epochs.filter_map(|epoch| restore_record::find(view, epoch));
    restores
        .filter(|restore| {
            restore
                .time
                .parse::<Timestamp>()
                .is_ok_and(|time| heard.0 < time)
        })
        .collect()
}

/// Whether the state was restored on a machine that it did not know, and this older node has never joined it.
pub(super) fn is_left_behind(view: &View, node: &Node) -> bool {
    let created = |name: &str| {
        view.get(&format!("nodes//{name}"))
            .map(|stored| stored.create_revision)
    };
    let name = node.metadata.name.as_deref().unwrap_or_default();
    let is_on_new_machine = |restore: &RestoreRecord| {
        created(name) <= Some(restore.revision)
            && created(&restore.founder) > Some(restore.revision)
    };
    !is_ready(node) && restores_missed_by(view, node).iter().any(is_on_new_machine)
}

/// Whether the claim ends with its pod.
pub(super) fn is_ephemeral(claim: &ObjectMeta) -> bool {
    let mut owners = claim.owner_references.iter().flatten();
    owners.any(|owner| owner.kind == "Pod" && owner.controller == Some(true))
}

fn with_volume(
    view: &View,
    claim: &PersistentVolumeClaim,
    volume: &PersistentVolume,
    record: &ClaimBackups,
) -> Source {
    let Some(name) = folder_node(volume).filter(|_| !is_ephemeral(&claim.metadata)) else {
        return Source::Volume;
    };
    let holder = volume.spec.as_ref().and_then(|it| it.claim_ref.as_ref());
    if holder.is_some_and(|holder| !refers_to_claim(holder, &claim.metadata)) {
        return Source::Refused(format!(
            "its volume {} belongs to another claim, or to an earlier one of this name. Create the claim again without \
             `volumeName`, or remove the volume's `claimRef` once the other claim is gone",
            volume.metadata.name.as_deref().unwrap_or_default()
        ));
    }
    if let Phase::GivenUp(order) = Phase::of_volume(volume) {
        let backup = order.as_deref().and_then(Backup::parse);
        return backup.map_or(Source::Nothing, Source::Backup);
    }
    let why = match read_object::<Node>(view, &format!("nodes//{name}")) {
        None => format!("its node {name} is deleted"),
        Some(node) if is_left_behind(view, &node) => {
            format!("its node {name} is absent since the cluster was restored on a new machine")
        }
        Some(node) if !is_ready(&node) => return Source::Silent(name.to_owned()),
        Some(_) if annotation(&volume.metadata, FOLDER_MISSING).is_some() => {
            format!("its folder is missing on node {name}")
        }
        Some(_) if phase(claim) == "Bound" => return Source::Volume,
        Some(_) => return Source::Arriving,
    };
    let backup = backup_for(&claim.metadata, Some(volume), record);
    Source::Lost { why, backup }
}

fn from_named(
    view: &View,
    claim: &PersistentVolumeClaim,
    record: &ClaimBackups,
    name: &str,
) -> Source {
    let Some(named) = Backup::parse(name) else {
        return Source::Refused(format!(
            "{name:.200} is not the name of a backup; use one of `kagero backup list`, or `{NEWEST}`"
        ));
    };
    if named.claim != record.key() {
        return from_backup(view, claim, &ClaimBackups::of(view, &named.claim), named);
    }
    // The record chooses an earlier backup only if the later one is damaged or gone.
    let replaces_it = |next: &Backup| {
        matches!(Phase::of(claim, None), Phase::Refilling(_))
            && next.uid == named.uid
            && (record.damaged.contains_key(&named)
                || (next.generation, next) < (named.generation, &named))
    };
    let next = record.newest.clone().filter(replaces_it);
    from_backup(view, claim, record, next.unwrap_or(named))
}

fn from_backup(
    view: &View,
    claim: &PersistentVolumeClaim,
    record: &ClaimBackups,
    backup: Backup,
) -> Source {
    let key = key_of(&claim.metadata);
    match (
        may_read(view, claim, record, &backup),
        record.damaged.get(&backup),
    ) {
        (Err(question), _) if backup.claim == key && backup.is_after(record.discarded.as_ref()) => {
            Source::Undecided { backup, question }
        }
        (Err(why), _) => Source::Refused(why),
        (Ok(()), None) => Source::Backup(backup),
        (Ok(()), Some(damage)) => Source::Refused(format!(
            "{} is damaged: {}. Repair the store and run `kagero backup verify`, choose another with `kagero backup \
             restore -n {2} --claim {3} --backup NAME`, or start empty with `kagero backup discard -n {2} --claim {3}`",
            backup.object(),
            damage.message,
            key.namespace,
            key.name
        )),
    }
}

fn for_first_folder(view: &View, claim: &PersistentVolumeClaim, record: &ClaimBackups) -> Source {
    let (meta, key) = (&claim.metadata, key_of(&claim.metadata));
    let starts_empty = annotation(meta, USE_FOLDER) == Some(START_EMPTY);
    if !starts_empty && let Some(found) = found_folders(view).find(|found| found.claim == key) {
        return Source::Found(found.question());
    }
    let Some(backup) = record.offered().filter(|_| !is_ephemeral(meta)).cloned() else {
        return Source::Nothing;
    };
    if annotation(meta, RESTORE_FROM) != Some(NEWEST) && was_deleted(view, &backup.uid) {
        return Source::Nothing;
    }
    let ObjectKey { namespace, name } = key;
    let question = match may_read(view, claim, record, &backup) {
        Err(question) => question,
        Ok(()) if starts_empty => return Source::Nothing,
        Ok(()) if annotation(meta, RESTORE_FROM) == Some(NEWEST) => {
            return from_backup(view, claim, record, backup);
        }
        Ok(()) => format!(
            "a claim of this name has a backup of {}. To get that data: `kubectl annotate -n {namespace} pvc {name} \
             {RESTORE_FROM}={NEWEST}`. To start empty: `kubectl annotate -n {namespace} pvc {name} \
             {USE_FOLDER}={START_EMPTY}`",
            backup.time
        ),
    };
    Source::Undecided { backup, question }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn another_claims_volume_is_neither_on_its_way_nor_lost() {
        let claim = json!({"metadata": {"namespace": "copy", "name": "db", "uid": "2"}});
        let claim: PersistentVolumeClaim = serde_json::from_value(claim).unwrap();
        let term = json!({"matchExpressions": [{"key": "k", "operator": "In", "values": ["n1"]}]});
        let volume = json!({
            "metadata": {"name": "pvc-1", "annotations": {"pv.kubernetes.io/provisioned-by": LOCAL_PATH}},
            "spec": {
                "claimRef": {"namespace": "shop", "name": "db", "uid": "1"},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
            },
        });
        let (view, volume) = (View::default(), serde_json::from_value(volume).unwrap());
        let record = ClaimBackups::of(&view, &ObjectKey::new("copy", "db"));
        let source = with_volume(&view, &claim, &volume, &record);
        assert!(matches!(source, Source::Refused(_)), "{source:?}");
    }
}
