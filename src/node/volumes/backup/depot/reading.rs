//! Reads backups back, and remembers which are damaged.

use std::cell::Cell;
use std::rc::Rc;

use futures::{StreamExt, TryStreamExt};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_control::Level;
use kagero_interfaces::repositories::{Engine, Failure, Packed, Repository};
use kagero_records::claim_backups::{Access, Backup, ClaimBackups, Problem, Verified};

use super::manifest::{Manifest, Stored};
use super::{Fetched, MemberDepot};
use crate::backup::CLAIM_KIND;

impl MemberDepot {
    fn reader(&self, manifest: &Manifest) -> Result<(Rc<dyn Engine>, Repository), Failure> {
        let format = &manifest.version.format;
        let engines = [
            self.engine.clone(),
            Rc::new(Packed::new(self.reporter.entropy.clone())),
        ];
        let engine = engines.into_iter().find(|engine| engine.format() == format);
        let engine = engine.ok_or_else(|| {
            Failure::Refused(format!(
                "this binary cannot read the format {format:.20}; use the newest `kagero`"
            ))
        })?;
        Ok((
            engine,
            self.repository(&manifest.repository, manifest.password.clone(), false),
        ))
    }

    fn content(&self, stored: Stored) -> Result<Fetched, Failure> {
        let progress = Rc::new(Cell::new(0));
        let (content, bytes) = match stored {
            Stored::Packed(content) => {
                let progress = progress.clone();
                let counted = content
                    .inspect_ok(move |piece| progress.update(|sum| sum + piece.len() as u64));
                (counted.boxed_local(), None)
            }
            Stored::Manifest(manifest) => {
                let ((engine, repository), version) = (self.reader(&manifest)?, manifest.version);
                (
                    engine.read(repository, &version.id, progress.clone()),
                    Some(version.bytes),
                )
            }
        };
        Ok(Fetched {
            content,
            bytes,
            progress,
        })
    }

    /// The data of the move whose object has this name. The caller has checked who may read it.
    pub(crate) async fn fetch_move(&self, object: &str) -> Result<Fetched, Failure> {
        let stored = Stored::read(self.objects(), object).await?;
        let backup = match &stored {
            Stored::Manifest(manifest) => manifest.backup.clone(),
            Stored::Packed(_) => None,
        };
        let fetched = self.content(stored)?;
        Ok(match backup {
            Some(backup) => self.judged(fetched, backup),
            None => fetched,
        })
    }

    pub(super) async fn fetch_backup(&self, backup: Backup) -> Result<Fetched, Failure> {
        match Stored::read(self.objects(), &backup.object()).await {
            Ok(stored) => Ok(self.judged(self.content(stored)?, backup)),
            Err(failure) => Err(self.judge(&backup, failure).await),
        }
    }

    fn judged(&self, mut fetched: Fetched, backup: Backup) -> Fetched {
        let this = self.clone();
        let judged = fetched.content.or_else(move |failure| {
            let (this, backup) = (this.clone(), backup.clone());
            async move { Err(this.judge(&backup, failure).await) }
        });
        fetched.content = judged.boxed_local();
        fetched
    }

    /// Reads about `bytes_max` of a backup back, and notes the result in its record.
    pub async fn verify(&self, backup: &Backup, bytes_max: u64) -> Verified {
        let result = match self.read_back(backup, bytes_max).await {
            Ok(bytes) => {
                let now = self.reporter.clock.wall_time();
                let note = |record: &mut ClaimBackups| {
                    record.verified = Some(now);
                    if bytes_max == u64::MAX {
                        record.damaged.remove(backup);
                    }
                };
                self.note(backup, &note).await.map(|_| bytes)
            }
            Err(failure) => Err(self.judge(backup, failure).await),
        };
        Verified {
            backup: backup.object(),
            bytes: result.clone().unwrap_or_default(),
            problem: result.err().map(|failure| failure.to_string()),
        }
    }

    async fn read_back(&self, backup: &Backup, bytes_max: u64) -> Result<u64, Failure> {
        match Stored::read(self.objects(), &backup.object()).await? {
            Stored::Manifest(manifest) => {
                let (engine, repository) = self.reader(&manifest)?;
                engine
                    .verify(repository, &manifest.version.id, bytes_max)
                    .await
            }
            Stored::Packed(mut content) => {
                let mut bytes = 0;
                while bytes < bytes_max
                    && let Some(piece) = content.try_next().await?
                {
                    bytes += piece.len() as u64;
                }
                Ok(bytes)
            }
        }
    }

    /// Changes a backup's record, and lets that choose its newest backup again.
    async fn note(
        &self,
        backup: &Backup,
        change: &dyn Fn(&mut ClaimBackups),
    ) -> Result<ClaimBackups, Failure> {
        self.update(&backup.claim, change).await?;
        self.follow_claim(&backup.claim).await
    }

    /// Marks a backup as damaged if a second reading agrees: pruning may have moved a piece during the first.
    async fn judge(&self, backup: &Backup, suspicion: Failure) -> Failure {
        if !matches!(suspicion, Failure::Damaged(_)) {
            return suspicion;
        }
        let cause = match self.read_back(backup, u64::MAX).await {
            Ok(_) => {
                return Failure::Store(format!(
                    "{suspicion}; a second reading succeeded, so try again"
                ));
            }
            Err(Failure::Damaged(cause)) => cause,
            Err(other) => return other,
        };
        // A user can name any backup, and must not fill the state with records of those that do not exist.
        match self.listed(Some(&backup.claim)).await {
            Ok(listed) if listed.contains(backup) => {}
            Ok(_) => return Failure::Damaged(cause),
            Err(failure) => return failure,
        }
        let since = self.reporter.clock.wall_time();
        let mark = |record: &mut ClaimBackups| {
            let message = format!("{cause:.300}");
            if !record.damaged.contains_key(backup) {
                record
                    .damaged
                    .insert(backup.clone(), Problem { since, message });
                // Later backups must not build on the damaged piece.
                record.repository = None;
            }
        };
        if let Err(error) = self.note(backup, &mark).await {
            tracing::warn!(%error, "cannot note that a backup is damaged");
        }
        let claim = ObjectMeta {
            namespace: Some(backup.claim.namespace.clone()),
            name: Some(backup.claim.name.clone()),
            uid: Some(backup.uid.clone()),
            ..ObjectMeta::default()
        };
        let message = format!(
            "{} cannot be restored: {cause}. The next backup uploads everything again; `kagero backup save` makes it now",
            backup.object()
        );
        tracing::warn!("{message}");
        self.reporter.event(
            CLAIM_KIND,
            &claim,
            Level::Warning,
            "BackupDamaged",
            &message,
        );
        Failure::Damaged(cause)
    }

    /// What restic needs to read a backup.
    pub async fn access(&self, backup: &Backup) -> Result<Access, Failure> {
        if !self.listed(Some(&backup.claim)).await?.contains(backup) {
            return Err(Failure::Refused(
                "there is no such backup; `kagero backup list` has them".to_owned(),
            ));
        }
        match Stored::read(self.objects(), &backup.object()).await? {
            Stored::Manifest(manifest) if manifest.version.format != Packed::FORMAT => Ok(Access {
                repository: format!("{}/{}", self.objects().url().trim_end_matches('/'), manifest.repository),
                password: manifest.password,
                snapshot: manifest.version.id,
            }),
            _ => Err(Failure::Refused(
                "this backup is a packed folder, which only Kagero reads; `kagero backup save` makes a new one".to_owned(),
            )),
        }
    }
}
