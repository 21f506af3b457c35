//! Carries out an administrator's decisions about the data of claims: to fill them from backups, or to go on without.
//! `kubernetes/control/volumes/refill.rs` and the claims' nodes do the work, and `arrival.rs` waits for it.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::VolumeAttachment;
use kagero_control::volumes::found::volume_generation;
use kagero_control::volumes::refill::{backup_for, named_backup, refill_generation};
use kagero_csi::attachment::Attachment;
use kagero_records::claim_backups::{Backup, ClaimBackups};
use kagero_records::claim_requests::generation_ahead;
use kagero_records::losses::{LOST_WRITES, Loss, is_recreated};
use kagero_replica::task_budget::spend;
use kagero_resource::cache::claim_phase::{self, Phase};
use kagero_resource::cache::nodes::is_ready;
use kagero_resource::cache::storage::{
    NODE_LOST_POLICY, RESTORE_FROM, SELECTED_NODE, START_EMPTY, USE_FOLDER, annotation,
    folder_node, phase,
};
use kagero_resource::{ObjectKey, Status};
use kagero_store::View;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::arrival::{Awaited, POLL_INTERVAL};
use super::depot::MemberDepot;
use super::service::failed;
use super::source::{
    Source, belongs_to_namespace, can_get_folder, decide, is_left_behind, namespace_of,
    restores_missed_by, volume_of,
};
use super::tasks::Progress;
use super::{Outcome, Reporter, RestoreReport, RestoreRequest, WRITER};
use crate::folders::state::{claim_key, key_of};
use crate::moves::read_object;

/// A restored state calls its nodes ready until the leader has missed them, which takes less than this.
const NODE_CHECK_TIME_MAX: Duration = Duration::from_secs(60);

/// The part of a restore that concerns data.
pub(super) struct Refill<'a> {
    pub(super) depot: &'a MemberDepot,
    pub(super) reporter: &'a Reporter,
    pub(super) request: &'a RestoreRequest,
    pub(super) progress: &'a Progress,
}

/// The claims that are not being deleted.
pub(super) async fn claims_in(view: &View, namespace: Option<&str>) -> Vec<PersistentVolumeClaim> {
    let inside = namespace.map_or_default(|name| format!("{name}/"));
    let (prefix, mut claims) = (format!("persistentvolumeclaims/{inside}"), Vec::new());
    for (key, stored) in view.range(&prefix) {
        spend(stored.value.len()).await;
        let claim = read_object::<PersistentVolumeClaim>(view, key);
        claims.extend(claim.filter(|claim| claim.metadata.deletion_timestamp.is_none()));
    }
    claims
}

fn name_in_report(claim: &ObjectKey) -> String {
    format!("persistentvolumeclaims {claim}")
}

/// Replaces what the report says about a claim.
pub(super) fn conclude(
    report: &mut RestoreReport,
    claim: &ObjectKey,
    result: Result<String, String>,
) {
    let object = name_in_report(claim);
    for outcomes in [&mut report.restored, &mut report.kept] {
        outcomes.retain(|outcome| outcome.object != object);
    }
    match result {
        Ok(note) => report.restored.push(Outcome { object, note }),
        Err(note) => report.failed.push(Outcome { object, note }),
    }
}

impl Refill<'_> {
    /// Returns the state, once it knows which backups exist and which nodes are there.
    pub(super) async fn prepare(&self) -> Result<View, Status> {
        self.depot.follow_store().await.map_err(failed)?;
        let (end, mut told) = (Instant::now() + NODE_CHECK_TIME_MAX, None);
        loop {
            let (view, mut unheard) = (self.depot.view().await.map_err(failed)?, None);
            for (key, stored) in view.range("nodes//") {
                spend(stored.value.len()).await;
                let node = read_object::<Node>(&view, key).filter(is_ready);
                let node = node.filter(|node| !restores_missed_by(&view, node).is_empty());
                unheard = unheard.or(node.and_then(|node| node.metadata.name));
            }
            let Some(name) = unheard.as_ref().filter(|_| Instant::now() < end) else {
                return Ok(view);
            };
            if told != unheard {
                self.progress
                    .tell(format!("waiting to see whether node {name} joins"));
            }
            told = unheard;
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Gives all claims of the request their data. `namespaces` continue their predecessors, and get all their backups.
    pub(super) async fn all(
        &self,
        namespaces: &[String],
        report: &mut RestoreReport,
    ) -> Result<(), Status> {
        let view = self.depot.view().await.map_err(failed)?;
        for record in ClaimBackups::all(&view) {
            if let Some(backup) = record
                .offered()
                .filter(|_| namespaces.contains(&record.namespace))
            {
                self.grant(&view, backup).await?;
            }
        }
        let mut awaited = Vec::new();
        for claim in claims_in(&view, self.request.namespace.as_deref()).await {
            tokio::task::consume_budget().await;
            let key = key_of(&claim.metadata);
            let (name, named) = (
                name_in_report(&key),
                named_backup(&claim).and_then(Backup::parse),
            );
            let is_new = report.restored.iter().any(|outcome| outcome.object == name);
            let volume = volume_of(&view, &claim);
            let policy = volume
                .as_ref()
                .and_then(|volume| annotation(&volume.metadata, NODE_LOST_POLICY));
            let may_be_empty =
                self.request.allow_empty_volumes || is_recreated(&claim.metadata, policy);
            let has_node = annotation(&claim.metadata, SELECTED_NODE).is_some();
            let record = ClaimBackups::of(&view, &key);
            let is_named = self.request.namespace.is_some() || namespaces.contains(&key.namespace);
            let backup = match (decide(&view, &claim, &record), named) {
                (_, Some(backup)) if is_new && volume.is_none() => Some(backup),
                (Source::Backup(backup), _) | (Source::Arriving, Some(backup)) => {
                    awaited.push(Awaited::new(&claim, backup));
                    continue;
                }
                (Source::Nothing | Source::Volume, _) => continue,
                (Source::Arriving, _) if volume.is_some() || !has_node => continue,
                // A namespace that was made anew may be somebody else's.
                (Source::Undecided { backup, .. }, _)
                    if is_named || belongs_to_namespace(&view, &record, &backup) =>
                {
                    Some(backup)
                }
                (Source::Lost { backup, .. }, _) if backup.is_some() || may_be_empty => backup,
                (source, _) => {
                    conclude(report, &key, Err(source.explain().unwrap_or_default()));
                    continue;
                }
            };
            match (self.order(&view, &claim, backup.as_ref()).await, backup) {
                (Ok(()), Some(backup)) => awaited.push(Awaited::new(&claim, backup)),
                (Ok(()), None) => conclude(
                    report,
                    &key,
                    Ok("EMPTY: its folder is lost, and it has no backup".to_owned()),
                ),
                (Err(status), _) => conclude(report, &key, Err(status.message)),
            }
        }
        drop(view);
        self.await_data(awaited, report).await
    }

    /// Replaces the data of one claim, even if it has its folder.
    pub(super) async fn one(
        &self,
        name: &str,
        backup: Option<Backup>,
    ) -> Result<RestoreReport, Status> {
        let key = ObjectKey::new(self.request.namespace.as_deref().unwrap_or_default(), name);
        let refuse =
            |why: &str| Status::bad_request(format!("the claim {key} stays as it is: {why}"));
        let view = self.prepare().await?;
        let claim = read_object::<PersistentVolumeClaim>(&view, &claim_key(&key));
        let claim = claim.ok_or_else(|| {
            Status::bad_request(format!(
                "there is no claim {key}; without --claim, a restore brings deleted ones back"
            ))
        })?;
        let (record, volume) = (ClaimBackups::of(&view, &key), volume_of(&view, &claim));
        let source = decide(&view, &claim, &record);
        if matches!(source, Source::Silent(_)) {
            return Err(refuse(&source.explain().unwrap_or_default()));
        }
        // A restored state may name one that has a successor by now.
        let ahead = record.ahead_of_folder.as_ref().map(|ahead| {
            let is_later = |it: &&Backup| it.uid == ahead.uid && it.is_after(Some(ahead));
            record.offered().filter(is_later).unwrap_or(ahead).clone()
        });
        let backup = backup.or(ahead.filter(|it| !record.damaged.contains_key(it)));
        let backup = backup.or_else(|| backup_for(&claim.metadata, volume.as_ref(), &record));
        let backup = backup.or_else(|| record.offered().cloned());
        let backup = backup.ok_or_else(|| {
            refuse("it has no backup; --backup takes any of `kagero backup list`")
        })?;
        if backup.claim.namespace != key.namespace {
            return Err(refuse(
                "it can only be filled from a backup of its own namespace",
            ));
        }
        let living = volume.filter(|volume| {
            source == Source::Volume
                && folder_node(volume).is_some()
                && can_get_folder(&view, &claim)
                && !self.request.dry_run
        });
        // Before any pod stops.
        let is_filled = match &living {
            Some(volume) => {
                self.grant(&view, &backup).await?;
                let now = self.reporter.clock.wall_time();
                let generation =
                    refill_generation((&claim, Some(volume)), &record, Some(&backup), now);
                let generation = generation_ahead(volume, generation);
                let filled = Box::pin(self.fill_ahead(volume, &backup, generation)).await;
                filled.map_err(|why| refuse(&why))?
            }
            None => false,
        };
        if !is_filled {
            self.read_back(&backup).await.map_err(|why| refuse(&why))?;
        }
        Box::pin(self.order(&view, &claim, Some(&backup))).await?;
        drop(view);
        let mut report = RestoreReport::default();
        self.await_data(vec![Awaited::new(&claim, backup)], &mut report)
            .await?;
        Ok(report)
    }

    async fn read_back(&self, backup: &Backup) -> Result<(), String> {
        self.progress.tell(format!("reading {}", backup.object()));
        let problem = self.depot.verify(backup, u64::MAX).await.problem;
        problem.map_or(Ok(()), |problem| {
            Err(format!("{} cannot be read: {problem}", backup.object()))
        })
    }

    /// Lets the present namespace read the backups of this claim's name.
    async fn grant(&self, view: &View, backup: &Backup) -> Result<(), Status> {
        if self.request.dry_run
            || belongs_to_namespace(view, &ClaimBackups::of(view, &backup.claim), backup)
        {
            return Ok(());
        }
        let uid = namespace_of(view, &backup.claim.namespace).and_then(|namespace| namespace.uid);
        let grant = |record: &mut ClaimBackups| record.granted_to.clone_from(&uid);
        self.depot
            .update(&backup.claim, &grant)
            .await
            .map(drop)
            .map_err(failed)
    }

    /// Lets a claim get a folder with this backup, or an empty one.
    async fn order(
        &self,
        view: &View,
        claim: &PersistentVolumeClaim,
        backup: Option<&Backup>,
    ) -> Result<(), Status> {
        if !can_get_folder(view, claim) || phase(claim) == "Lost" {
            return Err(Status::bad_request(
                "the claim cannot get a new folder: its volume was deleted or not made for it, or its StorageClass is \
                 missing or has another provisioner. Create the class, or delete the claim, and repeat the restore",
            ));
        }
        if self.request.dry_run {
            return Ok(());
        }
        if let Some(backup) = backup {
            self.grant(view, backup).await?;
        }
        let Some(volume) = volume_of(view, claim) else {
            let entry = self.without_volume(view, claim, backup).entry(claim, None);
            let written = self.reporter.write(entry.forced_request(&WRITER)).await;
            return written.map(drop);
        };
        let given_up = Phase::GivenUp(backup.map(Backup::object)).volume_entry(&volume);
        self.reporter
            .write(given_up.forced_request(&WRITER))
            .await?;
        // Only the deletion of its Node ends a pod that is tied to it.
        let name = folder_node(&volume).unwrap_or_default();
        if let Some(node) = read_object::<Node>(view, &format!("nodes//{name}"))
            && is_left_behind(view, &node)
        {
            Box::pin(self.abandon_disks(view, name)).await?;
            match self
                .reporter
                .write(WRITER.delete::<Node>(&key_of(&node.metadata), &node.metadata))
                .await
            {
                Ok(_) => self.progress.tell(format!(
                    "deleted the Node {name}, which has not joined the restored cluster"
                )),
                Err(Status { code: 404, .. }) => {}
                Err(status) => return Err(status),
            }
        }
        Ok(())
    }

    /// The phase in which a claim without a volume gets this backup.
    fn without_volume(
        &self,
        view: &View,
        claim: &PersistentVolumeClaim,
        backup: Option<&Backup>,
    ) -> Phase {
        let meta = &claim.metadata;
        let mut refill = claim_phase::Refill {
            backup: backup.map(Backup::object),
            generation: claim_phase::refilled_generation(meta),
            node: annotation(meta, SELECTED_NODE).map(str::to_owned),
        };
        if matches!(
            Phase::of(claim, None),
            Phase::Attaching(..) | Phase::Arriving(_)
        ) || named_backup(claim).is_some_and(|other| Some(other) != refill.backup.as_deref())
        {
            // The folder that was on its way must not pass for this backup.
            let (record, now) = (
                ClaimBackups::of(view, &key_of(meta)),
                self.reporter.clock.wall_time(),
            );
            refill.generation = refill_generation((claim, None), &record, backup, now);
            refill.node = None;
        }
        Phase::Refilling(refill)
    }

    /// The machine may run on, so the deletion of its Node must not free the disks of storage drivers.
    async fn abandon_disks(&self, view: &View, node: &str) -> Result<(), Status> {
        for (key, stored) in view.range("volumeattachments.storage.k8s.io/") {
            spend(stored.value.len()).await;
            let object = read_object::<VolumeAttachment>(view, key);
            let attachment = object.as_ref().and_then(Attachment::of);
            let Some(attachment) = attachment.filter(|it| it.node() == node && !it.is_deleted())
            else {
                continue;
            };
            match self.reporter.write(attachment.abandon()).await {
                Ok(_) => self.progress.tell(format!(
                    "node {node} keeps a storage driver's disk. Once its machine is off: kubectl delete volumeattachment {}",
                    attachment.key().name
                )),
                Err(Status { code: 404, .. }) => {}
                Err(status) => return Err(status),
            }
        }
        Ok(())
    }
}

/// Lets the claims of a namespace, or only one, start without the backups of their names. Returns the newest of each.
pub(super) async fn discard(
    depot: &MemberDepot,
    reporter: &Reporter,
    namespace: &str,
    only: Option<&str>,
) -> Result<Vec<Backup>, Status> {
    depot.follow_store().await.map_err(failed)?;
    let (view, mut discarded) = (depot.view().await.map_err(failed)?, Vec::new());
    for record in ClaimBackups::all(&view) {
        let is_chosen =
            record.namespace == namespace && only.is_none_or(|name| name == record.claim);
        if !is_chosen {
            continue;
        }
        let key = record.key();
        let claim = read_object::<PersistentVolumeClaim>(&view, &claim_key(&key));
        // The claim may wait for a backup that the store has lost.
        let awaited = claim
            .as_ref()
            .and_then(named_backup)
            .and_then(Backup::parse);
        let awaited = awaited.filter(|backup| backup.claim == key);
        let Some(newest) = record.newest.as_ref().or(awaited.as_ref()) else {
            continue;
        };
        if let Some(claim) = &claim {
            let waits = match decide(&view, claim, &record) {
                Source::Undecided { .. } => true,
                Source::Refused(_) | Source::Backup(_) => {
                    only.is_some() && volume_of(&view, claim).is_none()
                }
                // The state has forgotten the folder that made them.
                Source::Volume => {
                    only.is_some()
                        && volume_of(&view, claim)
                            .is_some_and(|volume| volume_generation(&volume) < newest.generation)
                }
                _ => false,
            };
            if !waits && (only.is_none() || record.ahead_of_folder.is_none()) {
                continue;
            }
        }
        let give_up = |record: &mut ClaimBackups| {
            record.discard(newest);
            if let Some(ahead) = record.ahead_of_folder.take() {
                record.discard(&ahead);
            }
        };
        depot.update(&key, &give_up).await.map_err(failed)?;
        if let Some(claim) = claim.filter(|claim| phase(claim) != "Bound") {
            let mut annotations = match Phase::of(&claim, None) {
                Phase::Refilling(_) => Phase::Settled.entry(&claim, None).annotations,
                _ => json!({}),
            };
            annotations[RESTORE_FROM] = Value::Null;
            annotations[USE_FOLDER] = START_EMPTY.into();
            // The loss has counted on the backup.
            if let Some(loss) = Loss::of(&claim.metadata) {
                let total = Loss {
                    after: None,
                    ..loss
                };
                annotations[LOST_WRITES] = total.added_to(&claim.metadata).into();
            }
            let patch =
                json!({"metadata": {"uid": claim.metadata.uid, "annotations": annotations}});
            reporter
                .write(WRITER.patch::<PersistentVolumeClaim>(&key, patch))
                .await?;
        }
        discarded.push(newest.clone());
    }
    Ok(discarded)
}
