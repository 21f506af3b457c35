//! The leader's work on the backups of volumes: it keeps their records in step with the store, reads backups back, and
//! removes repositories that nobody needs. Without such backups, it lists one folder when it begins to lead.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kagero_control::Level;
use kagero_interfaces::repositories::Failure;
use kagero_records::backups::REQUEST;
use kagero_records::claim_backups::{
    Backup, ClaimBackups, OWN_REQUEST_PREFIX, interval_of, time_text,
};
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::replica::StoreHandle;
use kagero_resource::{Deletion, ObjectKey, Verb};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use super::MemberDepot;
use super::files::ask;
use super::member::{config_maps, record_version, unreachable};
use super::retention::store_failed;
use super::writing::repositories_of;
use crate::backup::{CLAIM_KIND, WRITER, metadata_of, open_request};
use crate::folders::state::claim_key;

/// How often the leader looks for work.
const ROUND_INTERVAL: Duration = Duration::from_secs(600);
/// How often it looks whether a backup that the state names is still there. The claims take turns.
const PROBE_INTERVAL: Duration = Duration::from_secs(60);
/// How often each claim's newest backup is read back, and unneeded repositories are removed.
const DAY: Duration = Duration::from_secs(24 * 3_600);
/// How much data of all claims together is read back each day.
const DAILY_BYTES: u64 = 256_000_000;
/// The pause after a change of the state.
const DEBOUNCE_DELAY: Duration = Duration::from_secs(1);

impl MemberDepot {
    /// Runs until the node stops, and acts while it leads.
    pub async fn keep_up(self, mut cluster_view: watch::Receiver<Option<ClusterView>>) {
        while cluster_view.changed().await.is_ok() {
            sleep(DEBOUNCE_DELAY).await;
            if cluster_view.is_leading() {
                self.lead(&mut cluster_view).await;
            }
        }
    }

    async fn lead(&self, cluster_view: &mut watch::Receiver<Option<ClusterView>>) {
        let report = |result: Result<(), Failure>| {
            result
                .inspect_err(
                    |error| tracing::warn!(%error, "cannot look after the backups of volumes"),
                )
                .is_ok()
        };
        let mut has_followed = report(self.follow_store().await);
        let (mut next_round, mut next_sweep) = (Instant::now() + ROUND_INTERVAL, Instant::now());
        // When each claim was last tried. A failure counts against the budget too.
        let mut tried = BTreeMap::<ObjectKey, Instant>::new();
        let (mut next_look, mut looks) = (Instant::now() + PROBE_INTERVAL, 0);
        while cluster_view.is_leading() {
            let wake_at = next_look.min(next_round);
            if Instant::now() < wake_at {
                let changed = timeout_at(wake_at, cluster_view.changed()).await;
                match changed {
                    Ok(Err(_stopping)) => return,
                    // It may have brought the first backup.
                    Ok(Ok(())) => next_look = next_look.min(Instant::now() + PROBE_INTERVAL),
                    Err(_elapsed) => {}
                }
                sleep(DEBOUNCE_DELAY).await;
                continue;
            }
            let records = cluster_view
                .read(|state| ClaimBackups::all(&state.view))
                .unwrap_or_default();
            let newest: Vec<_> = records.iter().flat_map(|it| &it.newest).collect();
            next_look = Instant::now() + ROUND_INTERVAL;
            if !newest.is_empty() {
                (next_look, looks) = (Instant::now() + PROBE_INTERVAL, looks + 1);
                report(self.probe(newest[looks % newest.len()]).await);
            }
            if Instant::now() < next_round {
                continue;
            }
            let sweeps = !records.is_empty() && Instant::now() >= next_sweep;
            if sweeps || !has_followed {
                has_followed = report(self.follow_store().await);
            }
            tried.retain(|_, at| at.elapsed() < DAY);
            for record in &records {
                let age = record
                    .verified
                    .map(|time| self.reporter.clock.wall_time().duration_since(time));
                if age.is_none_or(|age| age.unsigned_abs() >= DAY)
                    && record.newest.is_some()
                    && !tried.contains_key(&record.key())
                {
                    tried.insert(record.key(), Instant::now());
                    report(
                        self.try_newest(&record.key(), DAILY_BYTES / records.len() as u64)
                            .await,
                    );
                }
                if sweeps {
                    next_sweep = Instant::now() + DAY;
                    report(self.sweep(&record.key()).await);
                }
            }
            next_round = Instant::now() + ROUND_INTERVAL;
        }
    }

    /// If the store has lost this backup, it may have lost all.
    async fn probe(&self, backup: &Backup) -> Result<(), Failure> {
        let is_there = self.archive().has(&backup.object()).await;
        if is_there.map_err(store_failed)? {
            return Ok(());
        }
        self.follow_store().await
    }

    /// Brings all records up to date with the store, and asks for a backup wherever the newest is lost.
    pub async fn follow_store(&self) -> Result<(), Failure> {
        // The state comes first, so that no record is replaced by an older listing.
        let (view, listed) = (self.view().await?, self.listed(None).await?);
        let mut by_claim = BTreeMap::<ObjectKey, &[Backup]>::new();
        by_claim.extend(
            ClaimBackups::all(&view)
                .iter()
                .map(|record| (record.key(), &[][..])),
        );
        by_claim.extend(
            listed
                .chunk_by(|a, b| a.claim == b.claim)
                .map(|own| (own[0].claim.clone(), own)),
        );
        for (claim, backups) in by_claim {
            let mut record = ClaimBackups::of(&view, &claim);
            let lost = record.lost_among(backups).cloned();
            record.follow(backups);
            if !self.swap(&view, &record).await? {
                record = self.follow_claim(&claim).await?;
            }
            if let Some(lost) = lost.filter(|lost| record.newest.as_ref() < Some(lost)) {
                self.replace(&lost, "the object store no longer has it")
                    .await?;
            }
        }
        Ok(())
    }

    pub(super) async fn follow_claim(&self, claim: &ObjectKey) -> Result<ClaimBackups, Failure> {
        loop {
            let view = self.view().await?;
            let mut record = ClaimBackups::of(&view, claim);
            record.follow(&self.listed(Some(claim)).await?);
            if self.swap(&view, &record).await? {
                return Ok(record);
            }
            sleep(DEBOUNCE_DELAY).await;
        }
    }

    /// Reads a living claim's newest backup back. If that fails, asks for a new one.
    async fn try_newest(&self, key: &ObjectKey, bytes_max: u64) -> Result<(), Failure> {
        let view = self.view().await?;
        let is_living = view.get(&claim_key(key)).is_some();
        let Some(backup) = ClaimBackups::of(&view, key).newest.filter(|_| is_living) else {
            return Ok(());
        };
        drop(view);
        match self.verify(&backup, bytes_max).await.problem {
            Some(problem) => self.replace(&backup, &problem).await,
            None => Ok(()),
        }
    }

    /// Tells a living claim that a backup cannot be read, and asks for a new one. A worker learns of it in no other way.
    async fn replace(&self, backup: &Backup, problem: &str) -> Result<(), Failure> {
        let key = &backup.claim;
        let claim = self
            .view()
            .await?
            .get(&claim_key(key))
            .and_then(metadata_of);
        let Some(claim) = claim.filter(|claim| claim.uid.as_ref() == Some(&backup.uid)) else {
            return Ok(());
        };
        let message = format!("Cannot read {} back: {problem}", backup.object());
        self.reporter.event(
            CLAIM_KIND,
            &claim,
            Level::Warning,
            "BackupNotVerified",
            &message,
        );
        // An open request brings a backup too, and may be a user's.
        if interval_of(&claim).is_some() && open_request(&claim).is_none() {
            let (sequence, time) = (backup.sequence, time_text(backup.time));
            let value = format!("{OWN_REQUEST_PREFIX}instead-of-{sequence}-{time}");
            let patch = json!({"metadata": {"annotations": {REQUEST: value}}});
            let request = WRITER.patch::<PersistentVolumeClaim>(key, patch);
            self.reporter.write(request).await.map_err(unreachable)?;
        }
        Ok(())
    }

    /// Removes the repositories of a claim's name that are not in use and hold no backup, and at last its record.
    async fn sweep(&self, key: &ObjectKey) -> Result<(), Failure> {
        let (objects, folder) = (self.objects(), repositories_of(key));
        // The listing comes first: a repository is in the record before it has a file.
        let files = ask(objects, objects.list(&folder)).await?;
        let view = self.view().await?;
        let (record, version) = (ClaimBackups::of(&view, key), record_version(&view, key));
        let living = view
            .get(&claim_key(key))
            .and_then(metadata_of)
            .and_then(|claim| claim.uid);
        drop(view);
        let names: BTreeSet<&str> = files
            .iter()
            .filter_map(|file| file.strip_prefix(&folder)?.split('/').next())
            .collect();
        let mut is_needed = living.is_some() || record.newest.is_some();
        for name in names {
            let (path, uid) = (
                format!("{folder}{name}"),
                name.split('_').next().unwrap_or_default(),
            );
            let is_current = living.as_deref() == Some(uid)
                && record
                    .repository
                    .as_ref()
                    .is_some_and(|current| current.name == path);
            if is_current
                || self
                    .manifests(key, uid)
                    .await?
                    .iter()
                    .any(|manifest| manifest.repository == path)
            {
                is_needed = true;
                continue;
            }
            let inside = format!("{path}/");
            for file in files.iter().filter(|file| file.starts_with(&inside)) {
                ask(objects, objects.delete(file)).await?;
            }
        }
        if !is_needed && version.is_some() {
            let (ObjectKey { namespace, name }, mut deletion) =
                (ClaimBackups::config_map(key), Deletion::default());
            deletion.precondition.resource_version = version;
            let request = WRITER.request(
                config_maps(),
                &namespace,
                Some(&name),
                Verb::Delete(deletion),
            );
            self.reporter.write(request).await.map_err(unreachable)?;
        }
        Ok(())
    }
}
