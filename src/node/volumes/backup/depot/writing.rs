//! Chooses a claim's repository, makes its versions backups, and removes old ones.
//!
//! A repository has one writer at a time, so pruning needs no lock. A move hands it over. Any other new folder of the
//! claim, such as after a failover, begins a new repository, which the former writer cannot harm.

use std::fmt::Write;

use kagero_control::Level;
use kagero_control::volumes::local_path::{parse_owner_object_name, saved_volumes_folder};
use kagero_interfaces::repositories::{Failure, Repository};
use kagero_records::claim_backups::{
    Backup, ClaimBackups, CurrentRepository, namespace_mark, short_hash,
};
use kagero_resource::ObjectKey;
use rand::RngCore;

use super::files::ask;
use super::manifest::{Manifest, Stored};
use super::{Holding, LastBackup, MemberDepot, NewBackup, Occasion};
use crate::backup::schedule::Schedule;
use crate::backup::state::awaited_backups;
use crate::backup::{CLAIM_KIND, metadata_of};

/// Pruning reads all indexes and manifests, so it follows only every so many versions.
const VERSIONS_PER_PRUNING: usize = 8;

/// The folder of the repositories of all claims with this name. Each begins with its claim's UID and `_`.
pub(super) fn repositories_of(claim: &ObjectKey) -> String {
    format!("backups/repositories/{claim}/")
}

impl MemberDepot {
    /// The start of the names of the repositories that fit the claim, the secret, the store and the engine.
    fn stem(&self, holding: &Holding) -> String {
        let secret = self.objects().encryption_fingerprint().unwrap_or_default();
        let mark = short_hash(&format!(
            "{secret} {} {}",
            self.objects().url(),
            self.engine.format()
        ));
        format!(
            "{}{}_{mark}",
            repositories_of(&holding.claim.key()),
            holding.claim.uid
        )
    }

    /// Without a secret, nothing in the store is private, and this is all zeros.
    fn password(&self, repository: &str) -> String {
        let key = self.objects().derive_key(repository).unwrap_or_default();
        key.iter().fold(String::new(), |mut text, byte| {
            write!(text, "{byte:02x}").expect("a String takes any text");
            text
        })
    }

    /// The record's repository, if the holder may add to it.
    fn current<'a>(
        &self,
        record: &'a mut ClaimBackups,
        holding: &Holding,
    ) -> Option<&'a mut CurrentRepository> {
        record.repository.as_mut().filter(|current| {
            current.name.starts_with(&self.stem(holding))
                && current.generations.contains(&holding.generation)
                && current
                    .pruned_by
                    .as_ref()
                    .is_none_or(|node| *node == self.node)
        })
    }

    pub(super) async fn open_current(&self, holding: &Holding) -> Result<Repository, Failure> {
        // No pod is frozen for a backup that would be refused, or for a store that does not answer.
        self.earlier_backups(holding).await?;
        let new = CurrentRepository {
            name: format!(
                "{}{:08x}",
                self.stem(holding),
                self.reporter.entropy.clone().next_u32()
            ),
            generations: [holding.generation].into(),
            versions: 0,
            pruned_by: None,
        };
        let choose = |record: &mut ClaimBackups| match self.current(record, holding) {
            Some(current) => current.pruned_by = None,
            None => record.repository = Some(new.clone()),
        };
        let record = self.update_held(holding, &choose).await?;
        let name = record.repository.unwrap_or(new).name;
        Ok(self.repository(&name, self.password(&name), false))
    }

    /// The backups of the claim's name. Fails if the folder may add none.
    async fn earlier_backups(&self, holding: &Holding) -> Result<Vec<Backup>, Failure> {
        let (comparison, listed) = self.compare_listed(holding).await?;
        comparison.current().map(|_| listed)
    }

    /// Fails if the repository was given up during the upload.
    fn manifest(
        &self,
        record: &mut ClaimBackups,
        holding: &Holding,
        new: &NewBackup,
        schedule: Schedule,
    ) -> Result<Manifest, Failure> {
        let (repository, version) = (new.repository.clone(), new.version.clone());
        if self
            .current(record, holding)
            .is_none_or(|current| current.name != repository)
        {
            let why = "the secret was replaced meanwhile, or damage was found; the next attempt begins a new repository";
            return Err(Failure::Refused(why.to_owned()));
        }
        if version.format != self.engine.format() || version.id.len() > 64 {
            return Err(Failure::Refused(
                "this member cannot read that version; upgrade it".to_owned(),
            ));
        }
        Ok(Manifest {
            password: self.password(&repository),
            repository,
            version,
            is_extra: new.is_extra,
            is_recorded: new.is_recorded,
            is_for_moves: schedule.is_for_moves,
            backup: None,
        })
    }

    pub(super) async fn commit_backup(
        &self,
        holding: &Holding,
        new: NewBackup,
    ) -> Result<Backup, Failure> {
        let mut earlier = self.earlier_backups(holding).await?;
        let (view, key) = (self.view().await?, holding.claim.key());
        let claim = self.held(&view, holding)?.metadata;
        let schedule = Schedule::of(&claim).map_err(Failure::Refused)?;
        let mut record = ClaimBackups::of(&view, &key);
        let manifest = self.manifest(&mut record, holding, &new, schedule)?;
        let namespace = view
            .get(&format!("namespaces//{}", key.namespace))
            .and_then(metadata_of);
        let known = earlier
            .iter()
            .chain(&record.newest)
            .chain(&record.discarded);
        let backup = Backup {
            claim: key.clone(),
            sequence: known
                .map(|backup| backup.sequence)
                // Also in an emptied store, it must count as later than each image of the folder's disk.
                .chain(holding.last_backup.map(|last| last.after))
                .max()
                .unwrap_or_default()
                .saturating_add(1),
            time: jiff::Timestamp::from_second(new.time.as_second().max(0)).unwrap_or_default(),
            uid: holding.claim.uid.clone(),
            generation: holding.generation,
            namespace_mark: namespace_mark(
                &namespace.and_then(|meta| meta.uid).unwrap_or_default(),
            ),
        };
        let awaited = awaited_backups(&view, &format!("{}/", key.namespace)).await;
        drop(view);
        manifest.write(self.objects(), &backup.object()).await?;
        if new.occasion == Occasion::Saved {
            self.mark_saved(&backup).await?;
        }
        let add = |record: &mut ClaimBackups| {
            record.add(&backup, &earlier);
            if new.is_recorded {
                let mark = LastBackup::next_mark(holding.last_backup, new.time);
                record.folder_mark = Some(self.folder_mark(holding, mark));
            }
            if new.occasion != Occasion::Departure {
                self.count_version(record, holding, schedule);
            }
        };
        let record = self.update_held(holding, &add).await?;
        earlier.retain(|other| other.uid == backup.uid);
        let removed = self
            .remove_displaced(&backup, earlier, &record, schedule, &awaited)
            .await;
        let pruned = self
            .prune_if_due(holding, record, manifest.version.id)
            .await;
        if let Err(error) = removed.and(pruned) {
            let message = format!(
                "The backup is saved, but older ones cannot be removed, so the store grows: {error}"
            );
            tracing::warn!(%key, "{message}");
            self.reporter.event(
                CLAIM_KIND,
                &claim,
                Level::Warning,
                "BackupsNotPruned",
                &message,
            );
        }
        Ok(backup)
    }

    fn count_version(&self, record: &mut ClaimBackups, holding: &Holding, schedule: Schedule) {
        let keep = schedule.keep.unwrap_or(usize::MAX);
        if let Some(current) = self.current(record, holding) {
            current.versions += 1;
            let is_due = current
                .versions
                .is_multiple_of(keep.min(VERSIONS_PER_PRUNING));
            current.pruned_by = is_due.then(|| self.reporter.node.clone());
        }
    }

    async fn prune_if_due(
        &self,
        holding: &Holding,
        record: ClaimBackups,
        newest_id: String,
    ) -> Result<(), Failure> {
        let key = record.key();
        let is_due =
            |current: &CurrentRepository| current.pruned_by.as_ref() == Some(&self.reporter.node);
        let Some(CurrentRepository { name, .. }) = record.repository.filter(is_due) else {
            return Ok(());
        };
        let pruned = async {
            let manifests = self.manifests(&key, &holding.claim.uid).await?;
            let inside = manifests
                .into_iter()
                .filter(|manifest| manifest.repository == name);
            let kept: Vec<String> = inside
                .map(|manifest| manifest.version.id)
                .chain([newest_id])
                .collect();
            self.engine
                .prune(self.repository(&name, self.password(&name), true), &kept)
                .await
        };
        let pruned = pruned.await;
        let end = |record: &mut ClaimBackups| {
            if let Some(current) = record
                .repository
                .as_mut()
                .filter(|current| current.name == name)
            {
                current.pruned_by = None;
            }
        };
        self.update(&key, &end).await?;
        pruned
    }

    /// The manifests of a claim's backups and moves. Fails if one cannot be read, because it may need any version.
    pub(super) async fn manifests(
        &self,
        claim: &ObjectKey,
        uid: &str,
    ) -> Result<Vec<Manifest>, Failure> {
        let objects = self.objects();
        let moves = saved_volumes_folder(&self.view().await?).unwrap_or_default();
        let mut names = ask(objects, objects.list(&format!("{moves}{uid}/"))).await?;
        names.retain(|name| parse_owner_object_name(&moves, name).is_none());
        let backups = self.listed(Some(claim)).await?;
        let own = backups
            .iter()
            .filter(|backup| backup.uid == uid && backup.sequence > 0);
        names.extend(own.map(Backup::object));
        let mut manifests = Vec::new();
        for name in names {
            if let Stored::Manifest(manifest) = Stored::read(objects, &name).await? {
                manifests.push(*manifest);
            }
        }
        Ok(manifests)
    }

    /// Makes a backup the data of the move whose object has this name.
    pub(crate) async fn point_move_to(&self, object: &str, backup: Backup) -> Result<(), Failure> {
        let Stored::Manifest(mut manifest) = Stored::read(self.objects(), &backup.object()).await?
        else {
            return Err(Failure::Damaged(format!(
                "{} has no manifest",
                backup.object()
            )));
        };
        manifest.backup = Some(backup);
        manifest.write(self.objects(), object).await
    }

    /// Lets the folder that a move makes go on in the repository.
    pub(crate) async fn hand_over(&self, holding: &Holding, move_id: u64) -> Result<(), Failure> {
        let allow = |record: &mut ClaimBackups| {
            if let Some(current) = self.current(record, holding) {
                (current.generations, current.pruned_by) =
                    ([holding.generation, move_id].into(), None);
            }
        };
        self.update(&holding.claim.key(), &allow).await.map(drop)
    }
}
