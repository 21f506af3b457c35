//! Tells `kagero backup list` why each backup of a volume stays, and `kagero compose versions` which are there.

use std::collections::BTreeMap;

use kagero_records::backups::SnapshotKind;
use kagero_records::claim_backups::{Backup, ClaimBackups, interval_of};
use kagero_resource::Status;
use kagero_store::View;

use super::depot::{kept, store_failed};
use super::schedule::Schedule;
use super::service::failed;
use super::source::belongs_to_namespace;
use super::{Backups, metadata_of};
use crate::folders::state::claim_key;

impl Backups {
    /// The kind of each backup of a volume that stays, by its name.
    #[doc(hidden)]
    pub async fn kinds(&self, view: &View) -> Result<BTreeMap<String, SnapshotKind>, Status> {
        let mut kinds = BTreeMap::new();
        let Some(depot) = &self.depot else {
            return Ok(kinds);
        };
        let listing = depot.archive().listing(None).await;
        let listing = listing.map_err(|error| failed(store_failed(error)))?;
        let backups = &listing.backups;
        for own in backups.chunk_by(|a, b| a.claim == b.claim && a.uid == b.uid) {
            let (key, uid) = (&own[0].claim, &own[0].uid);
            let claim = view.get(&claim_key(key)).and_then(metadata_of);
            let claim =
                claim.filter(|it| it.uid.as_ref() == Some(uid) && interval_of(it).is_some());
            let keep = claim.and_then(|claim| Schedule::of(&claim).ok()?.keep);
            let kept = kept(own, &listing.saved, &ClaimBackups::of(view, key), keep);
            kinds.extend(kept.into_iter().map(|(it, kind)| (it.object(), kind)));
        }
        Ok(kinds)
    }

    /// The names of the backups that are this namespace's, and are not known to be damaged.
    #[doc(hidden)]
    pub async fn usable(&self, view: &View, namespace: &str) -> Result<Vec<String>, Status> {
        let mut names = Vec::new();
        let Some(depot) = &self.depot else {
            return Ok(names);
        };
        let mut backups = depot.listed(None).await.map_err(failed)?;
        backups.retain(|backup| backup.claim.namespace == namespace);
        for own in backups.chunk_by(|a, b| a.claim == b.claim) {
            let record = ClaimBackups::of(view, &own[0].claim);
            let usable = own.iter().filter(|backup| {
                belongs_to_namespace(view, &record, backup) && !record.damaged.contains_key(backup)
            });
            names.extend(usable.map(Backup::object));
        }
        Ok(names)
    }
}
