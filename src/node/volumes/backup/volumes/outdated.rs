//! Keeps pods from starting on a folder that is older than its claim's backups.
//!
//! A disk is rolled back while its machine is off. So a new process compares its folders with the store before any pod
//! gets one, and again with each backup.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use jiff::Timestamp;
use kagero_interfaces::repositories::Failure;
use kagero_records::claim_backups::Backup;
use tokio::sync::watch;
use tokio::time::timeout;

use super::targets::Target;
use super::{Starts, Uploader};
use crate::backup::depot::Comparison;
use crate::backup::writer::{FolderWriter, with_last_backup};

/// How long the first comparison waits for the store. Then the state's record decides.
const STORE_PATIENCE: Duration = Duration::from_secs(5);

/// Why no pod may start on a folder, by its name; `None` before the first comparison.
pub(super) type Objections = Option<BTreeMap<String, String>>;

/// The folders of this node that are older than their claims' backups.
#[derive(Clone, Debug)]
pub struct OutdatedFolders(watch::Receiver<Objections>, Starts);

impl OutdatedFolders {
    /// Where the agent notes the pods to which it has given their folders.
    pub fn starts(&self) -> &Starts {
        &self.1
    }

    /// Waits at most `patience` for the first comparison, which needs the cluster's state.
    pub(crate) async fn await_comparison(&self, patience: Duration) {
        let mut objections = self.0.clone();
        // Without a leader, the pods that may run do so.
        drop(timeout(patience, objections.wait_for(Option::is_some)).await);
    }

    pub(crate) fn objection(&self, folder: &str) -> Option<String> {
        self.0.borrow().as_ref()?.get(folder).cloned()
    }
}

impl Uploader {
    /// What the node's agent asks before it gives a pod its folders.
    pub fn outdated_folders(&self) -> OutdatedFolders {
        OutdatedFolders(self.outdated.subscribe(), self.starts.clone())
    }

    pub(super) fn is_outdated(&self, target: &Target) -> bool {
        let folder = target.folder.as_deref().unwrap_or_default();
        self.outdated_folders().objection(folder).is_some()
    }

    /// A claim that has given up its folder or its backups has decided.
    pub(super) fn forget_outdated(&self, targets: &BTreeMap<String, Target>) {
        self.outdated.send_modify(|objections| {
            let is_target = |folder| {
                targets
                    .values()
                    .any(|it| it.folder.as_ref() == Some(folder))
            };
            let kept = objections
                .iter()
                .flatten()
                .filter(|(folder, _)| is_target(folder));
            *objections = Some(
                kept.map(|(folder, why)| (folder.clone(), why.clone()))
                    .collect(),
            );
        });
    }

    /// Compares a folder with the store, and lets the result decide about its pods.
    pub(super) async fn compare<'a>(
        &'a self,
        target: &'a Target,
    ) -> Result<FolderWriter<'a>, Failure> {
        let (depot, place) = (self.depot(target)?, self.place(target)?);
        let writer = FolderWriter::compare(depot, place, &target.holding).await?;
        self.outdated.send_modify(|objections| {
            let objections = objections.get_or_insert_default();
            objections.remove(place.1);
            if let Comparison::Behind(later) = &writer.comparison {
                objections.extend([objection(place.1, later)]);
            }
        });
        Ok(writer)
    }

    pub(super) async fn compare_at_start(
        &self,
        mut targets: watch::Receiver<BTreeMap<String, Target>>,
    ) {
        // It cannot fail while `self` has the sender.
        drop(targets.changed().await);
        let targets = targets.borrow().clone();
        let found = join_all(targets.values().map(|target| self.first_objection(target))).await;
        self.outdated
            .send_replace(Some(found.into_iter().flatten().collect()));
    }

    /// The first backup reports what fails here.
    async fn first_objection(&self, target: &Target) -> Option<(String, String)> {
        let (depot, (store, folder)) = (self.depot(target).ok()?, self.place(target).ok()?);
        let holding = with_last_backup(&target.holding, store, folder)
            .await
            .ok()?;
        let later = match timeout(STORE_PATIENCE, depot.compare(&holding)).await {
            Ok(Ok(Comparison::Current(_))) => None,
            Ok(Ok(Comparison::Behind(later))) => Some(later),
            Ok(Err(_)) | Err(_) => {
                let record = self.record(target);
                // A folder without a record may be of a release that wrote none.
                let keeps_record =
                    holding.last_backup.map(|it| it.time) != Some(Timestamp::default());
                let newest = record.newest.clone().filter(|_| keeps_record);
                let known = record.ahead_of_folder.clone().or(newest);
                known.filter(|backup| holding.lacks(backup, &record))
            }
        };
        later.map(|later| objection(folder, &later))
    }
}

fn objection(folder: &str, later: &Backup) -> (String, String) {
    let why = format!("claim {}: {}", later.claim, Comparison::question(later));
    (folder.to_owned(), why)
}
