//! What would be lost if a machine vanished now. It reads the claims' records, which follow the object store.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use kagero_control::volumes::found::volume_generation;
use kagero_control::volumes::refill::backup_for;
use kagero_records::claim_backups::{Backup, ClaimBackups, current_until, interval_of};
use kagero_records::losses::CLOSING_BACKUP;
use kagero_records::problems::{Extent, Object, Risk};
use kagero_resource::ObjectKey;
use kagero_resource::cache::claim_phase::Phase;
use kagero_resource::cache::storage::{
    NFS_DRIVER, SMB_DRIVER, annotation, asks_to_follow, class_name, folder_node,
};
use kagero_store::View;

use super::depot::{ClaimId, Comparison, Holding};
use super::source::{is_ephemeral, volume_of};
use super::{CLAIM_KIND, INTERVAL, places};
use crate::folders::state::{claim_key, key_of};
use crate::moves::read_object;

/// The object store, as the leader finds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreHealth {
    /// The cluster has none.
    Absent,
    /// It fails, so the records may be out of date.
    Failing,
    /// It works.
    Working,
}

/// One for each lasting claim, and for each writable host path on each node. The worst is first.
pub fn all(view: &View, store: StoreHealth, now: Timestamp) -> Vec<Risk> {
    let (mut risks, mut of_claims) = (Vec::new(), BTreeMap::new());
    for (data, nodes) in places::with_recorded(view) {
        let risk = |node, path, text| Risk {
            object: data.object.clone(),
            path,
            node,
            loses: Extent::Everything,
            saved_until: None,
            text,
        };
        let of_path = |node, text: &str| risk(node, Some(data.path.clone()), text.to_owned());
        if data.is_of_claim() {
            let text = format!("everything: no backup has the host path {}", data.path);
            let risk = risk(nodes.into_iter().next(), None, text);
            of_claims.insert(data.object.clone(), risk);
        } else if data.is_on_each_machine() {
            let text = "all that each machine has there: no backup has host paths";
            risks.push(of_path(None, text));
        } else {
            let text = "everything: no backup has host paths";
            risks.extend(nodes.into_iter().map(|node| of_path(Some(node), text)));
        }
    }
    for (key, _) in view.range("persistentvolumeclaims/") {
        let claim = read_object::<PersistentVolumeClaim>(view, key);
        let Some(claim) = claim.filter(|claim| !is_ephemeral(&claim.metadata)) else {
            continue;
        };
        let key = key_of(&claim.metadata);
        let object = Object::new(CLAIM_KIND, &key.namespace, &key.name);
        let known = of_claims.remove(&object);
        risks.push(known.unwrap_or_else(|| of_claim(view, &claim, object, store, now)));
    }
    risks.sort_by_key(|risk| (risk.loses, risk.saved_until));
    risks
}

fn of_claim(
    view: &View,
    claim: &PersistentVolumeClaim,
    object: Object,
    store: StoreHealth,
    now: Timestamp,
) -> Risk {
    let volume = volume_of(view, claim);
    let node = volume.as_ref().and_then(folder_node);
    let risk = |loses, saved_until, text| Risk {
        object,
        path: None,
        node: node.map(str::to_owned),
        loses,
        saved_until,
        text,
    };
    if node.is_none() {
        let (loses, text) = without_folder(volume.as_ref());
        return risk(loses, None, text);
    }
    let record = ClaimBackups::of(view, &key_of(&claim.metadata));
    if backup_ahead(view, claim, &record).is_some() {
        let text = "the writes to its folder, which is older than its backup and adds none";
        return risk(Extent::RecentWrites, None, text.to_owned());
    }
    let (time, gets_backups) = (saved_until(view, claim, &record), gets_backups(view, claim));
    let Some(time) = time.filter(|_| store != StoreHealth::Absent) else {
        let why = match store {
            StoreHealth::Absent => "the cluster has no object store".to_owned(),
            _ if !gets_backups => format!("it does not ask for backups with {INTERVAL}"),
            _ if !record.damaged.is_empty() => "its backups are damaged".to_owned(),
            _ => "the store has no backup of it".to_owned(),
        };
        return risk(Extent::Everything, None, format!("everything: {why}"));
    };
    let closing = annotation(&claim.metadata, CLOSING_BACKUP).and_then(Backup::parse);
    if store == StoreHealth::Working && closing.is_some() && closing == record.newest {
        let text = "nothing: its last backup was made after its pods had stopped";
        return risk(Extent::Nothing, Some(time), text.to_owned());
    }
    let age = SignedDuration::from_secs(now.duration_since(time).as_secs().max(0));
    let doubt = match store {
        StoreHealth::Failing => ", or more: the store fails",
        _ if !gets_backups => "; it gets no further backups",
        _ => "",
    };
    let text = format!("the writes of the last {age:#}{doubt}");
    risk(Extent::RecentWrites, Some(time), text)
}

fn without_folder(volume: Option<&PersistentVolume>) -> (Extent, String) {
    let Some(spec) = volume.and_then(|volume| volume.spec.as_ref()) else {
        return (Extent::Nothing, "nothing more: it has no volume".to_owned());
    };
    let driver = spec.csi.as_ref().map(|source| source.driver.as_str());
    if spec.nfs.is_some() || matches!(driver, Some(NFS_DRIVER | SMB_DRIVER)) {
        let text = "nothing, unless that machine is its file server";
        return (Extent::Nothing, text.to_owned());
    }
    let keeper = driver.unwrap_or("its volume");
    let text = format!("what {keeper} keeps only there; Kagero makes no backups of it");
    (Extent::Unknown, text)
}

/// Whether the claim asks for backups, or has them for its moves.
pub(super) fn gets_backups(view: &View, claim: &PersistentVolumeClaim) -> bool {
    interval_of(&claim.metadata).is_some() || {
        let name = class_name(claim).unwrap_or_default();
        let key = format!("storageclasses.storage.k8s.io//{name}");
        asks_to_follow(claim, read_object::<StorageClass>(view, &key).as_ref())
    }
}

/// The moment until which a restore would bring the claim's writes back. A damaged or missing backup does not count.
pub(super) fn saved_until(
    view: &View,
    claim: &PersistentVolumeClaim,
    record: &ClaimBackups,
) -> Option<Timestamp> {
    let backup = match volume_of(view, claim) {
        Some(volume) => backup_for(&claim.metadata, Some(&volume), record),
        None => record.offered().cloned(),
    }?;
    // A volume that was filled may depend on a backup of another claim.
    let other = (backup.claim != record.key()).then(|| ClaimBackups::of(view, &backup.claim));
    let record = other.as_ref().unwrap_or(record);
    let is_usable =
        !backup.is_after(record.newest.as_ref()) && !record.damaged.contains_key(&backup);
    is_usable.then(|| current_until(claim, &backup))
}

/// The claims whose folder is older than their backup, each with the way to decide.
pub fn outdated(view: &View) -> BTreeMap<ObjectKey, String> {
    let question = |record: ClaimBackups| {
        record.ahead_of_folder.as_ref()?;
        let claim = read_object(view, &claim_key(&record.key()))?;
        let later = backup_ahead(view, &claim, &record)?;
        Some((record.key(), Comparison::question(later)))
    };
    let records = ClaimBackups::all(view).into_iter();
    records.filter_map(question).collect()
}

/// The backup that the claim's folder lacks, until somebody has decided.
fn backup_ahead<'a>(
    view: &View,
    claim: &PersistentVolumeClaim,
    record: &'a ClaimBackups,
) -> Option<&'a Backup> {
    let (later, volume) = (record.ahead_of_folder.as_ref()?, volume_of(view, claim)?);
    let holding = Holding {
        claim: ClaimId::of(&claim.metadata),
        generation: volume_generation(&volume),
        last_backup: None,
    };
    let is_kept = !matches!(Phase::of_volume(&volume), Phase::GivenUp(_));
    (is_kept && gets_backups(view, claim) && holding.lacks(later, record)).then_some(later)
}
