//! [`MemberDepot`]: the depot of a node that has the object store and the whole state.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use actix::Recipient;
use async_trait::async_trait;
use futures::future::{FutureExt, LocalBoxFuture};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kagero_control::volumes::found::volume_generation;
use kagero_control::volumes::local_path::should_provision;
use kagero_interfaces::objects::Objects;
use kagero_interfaces::repositories::{Engine, Failure, Repository};
use kagero_protocol::messages::{Consistency, GetView};
use kagero_records::claim_backups::{Backup, ClaimBackups, ENTRY, Problem};
use kagero_resource::cache::claim_phase::Phase;
use kagero_resource::cache::storage::{folder_node, volume_name};
use kagero_resource::{ObjectKey, ResourceName, Status, Verb};
use kagero_store::View;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use super::files::StoredFiles;
use super::retention::store_failed;
use super::{ClaimId, Comparison, Depot, Fetched, Holding, NewBackup};
use crate::backup::source::{Source, decide, may_read};
use crate::backup::{Reporter, WRITE_ATTEMPTS_MAX, WRITE_RETRY_DELAY, WRITER};
use crate::folders::fill_ahead::is_ordered;
use crate::folders::state::{claim_key, claim_of, volume_key};
use crate::moves::read_object;
use kagero_epochs::archive::Archive;

/// How long a new claim waits for the store to list its predecessor's backups. Then the state's record decides.
const LISTING_PATIENCE: Duration = Duration::from_secs(3);
/// After the store has failed to, new claims do not ask it for this long.
const LISTING_PAUSE: Duration = Duration::from_secs(30);

/// Gives a state with each write that was acknowledged before the call.
pub type ReadState = Rc<dyn Fn() -> LocalBoxFuture<'static, Result<View, Status>>>;

/// Reads the state from a node's store service.
pub fn read_from(service: Recipient<GetView>) -> ReadState {
    Rc::new(move || {
        let service = service.clone();
        async move { GetView(Consistency::Linearizable).to(&service).await }.boxed_local()
    })
}

/// Cheap to clone.
#[derive(Clone)]
pub struct MemberDepot {
    archive: Archive,
    pub(super) engine: Rc<dyn Engine>,
    read: ReadState,
    pub(in crate::backup) reporter: Reporter,
    /// The node for which it acts.
    pub(super) node: String,
    listing_failed_at: Rc<Cell<Option<Instant>>>,
}

pub(super) fn unreachable(status: Status) -> Failure {
    Failure::Store(format!("the cluster has failed: {}", status.message))
}

pub(super) fn config_maps() -> ResourceName {
    ResourceName::new("", "v1", "configmaps")
}

/// The revision of a claim's record, if it has one.
pub(super) fn record_version(view: &View, claim: &ObjectKey) -> Option<String> {
    let stored = view.get(&format!("configmaps/{}", ClaimBackups::config_map(claim)));
    stored.map(|stored| stored.mod_revision.to_string())
}

fn read_claim(view: &View, id: &ClaimId) -> Option<PersistentVolumeClaim> {
    let claim: PersistentVolumeClaim = read_object(view, &claim_key(&id.key()))?;
    (claim.metadata.uid.as_ref() == Some(&id.uid)).then_some(claim)
}

impl MemberDepot {
    /// The depot for the node of `reporter`, which must be allowed to write any object.
    pub fn new(
        archive: Archive,
        engine: Rc<dyn Engine>,
        read: ReadState,
        reporter: Reporter,
    ) -> Self {
        Self {
            archive,
            engine,
            read,
            node: reporter.node.clone(),
            reporter,
            listing_failed_at: Rc::default(),
        }
    }

    /// The depot that is lent to another node.
    #[must_use]
    pub fn for_node(&self, node: &str) -> Self {
        Self {
            node: node.to_owned(),
            ..self.clone()
        }
    }

    /// Where the backups are.
    pub fn archive(&self) -> &Archive {
        &self.archive
    }

    pub(super) fn objects(&self) -> &dyn Objects {
        &**self.archive.store()
    }

    pub(super) fn repository(&self, name: &str, password: String, may_remove: bool) -> Repository {
        let (objects, folder) = (self.archive.store().clone(), name.to_owned());
        Repository {
            name: name.to_owned(),
            password,
            files: Rc::new(StoredFiles {
                objects,
                folder,
                may_remove,
            }),
        }
    }

    /// The newest state. Waits out an election.
    pub async fn view(&self) -> Result<View, Failure> {
        let end = Instant::now() + WRITE_RETRY_DELAY * WRITE_ATTEMPTS_MAX as u32;
        loop {
            match (self.read)().await {
                Err(_) if Instant::now() < end => sleep(WRITE_RETRY_DELAY).await,
                view => return view.map_err(unreachable),
            }
        }
    }

    /// The backups of one claim's name, or of all, in order.
    pub async fn listed(&self, claim: Option<&ObjectKey>) -> Result<Vec<Backup>, Failure> {
        self.archive.backups(claim).await.map_err(store_failed)
    }

    /// Changes a claim's record, and returns the result.
    pub async fn update(
        &self,
        claim: &ObjectKey,
        change: &dyn Fn(&mut ClaimBackups),
    ) -> Result<ClaimBackups, Failure> {
        self.update_if(claim, &|_, record| {
            change(record);
            Ok(())
        })
        .await
    }

    /// Like [`Self::update`], while the node has the claim's current folder.
    pub(super) async fn update_held(
        &self,
        holding: &Holding,
        change: &dyn Fn(&mut ClaimBackups),
    ) -> Result<ClaimBackups, Failure> {
        self.update_if(&holding.claim.key(), &|view, record| {
            self.held(view, holding).map(|_| change(record))
        })
        .await
    }

    async fn update_if(
        &self,
        claim: &ObjectKey,
        change: &Change<'_>,
    ) -> Result<ClaimBackups, Failure> {
        for _ in 0..WRITE_ATTEMPTS_MAX {
            let view = self.view().await?;
            let mut record = ClaimBackups::of(&view, claim);
            change(&view, &mut record)?;
            if self.swap(&view, &record).await? {
                return Ok(record);
            }
            sleep(WRITE_RETRY_DELAY / 10).await;
        }
        Err(Failure::Store(format!(
            "the record of the backups of {claim} keeps changing; try again"
        )))
    }

    /// Stores a record. Returns false if somebody else has changed it since `view`.
    pub(super) async fn swap(&self, view: &View, record: &ClaimBackups) -> Result<bool, Failure> {
        let claim = record.key();
        if *record == ClaimBackups::of(view, &claim) {
            return Ok(true);
        }
        let ObjectKey { namespace, name } = ClaimBackups::config_map(&claim);
        let mut object = json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": name},
            "data": {ENTRY: json!(record).to_string()},
        });
        let write = match record_version(view, &claim) {
            Some(version) => {
                object["metadata"]["resourceVersion"] = version.into();
                WRITER.request(config_maps(), &namespace, Some(&name), Verb::Update(object))
            }
            None => WRITER.create(config_maps(), &namespace, object),
        };
        match self.reporter.write(write).await {
            Ok(_) => Ok(true),
            Err(status) if matches!(status.code, 404 | 409) => Ok(false),
            Err(status) => Err(unreachable(status)),
        }
    }

    /// The claim, if the node has its current folder. This is what keeps a superseded writer out.
    pub(super) fn held(
        &self,
        view: &View,
        holding: &Holding,
    ) -> Result<PersistentVolumeClaim, Failure> {
        let is_current = |volume: PersistentVolume| {
            folder_node(&volume) == Some(&self.node)
                && claim_of(&volume).is_some_and(|claim| ClaimId::of(&claim) == holding.claim)
                && volume_generation(&volume) == holding.generation
                && !matches!(Phase::of_volume(&volume), Phase::GivenUp(_))
        };
        let claim = read_claim(view, &holding.claim).filter(|claim| {
            let volume = volume_name(claim).and_then(|name| read_object(view, &volume_key(name)));
            volume.is_some_and(is_current)
        });
        claim.ok_or_else(|| {
            Failure::Refused(format!(
                "node {} does not have the claim's current folder",
                self.node
            ))
        })
    }

    /// Whether the node must fill the claim's next folder from this backup, with or without a present folder.
    pub(crate) async fn is_asked_for(&self, id: &ClaimId, object: &str) -> Result<bool, Failure> {
        let view = self.view().await?;
        if read_claim(&view, id).is_some_and(|it| is_ordered(&view, &it, &self.node, object)) {
            return Ok(true);
        }
        drop(view);
        Ok(matches!(self.source(id).await?, Source::Backup(backup) if backup.object() == object))
    }

    /// The claim, if it waits for a folder on the node.
    fn waiting(&self, view: &View, id: &ClaimId) -> Result<PersistentVolumeClaim, Failure> {
        let claim = read_claim(view, id).filter(|claim| should_provision(claim, &self.node));
        claim.ok_or_else(|| {
            Failure::Refused(format!(
                "the claim does not wait for a folder on node {}",
                self.node
            ))
        })
    }

    /// A claim's backups, if the store answers soon. A restored state may lack the last ones.
    async fn listed_soon(&self, claim: &ObjectKey) -> Option<Vec<Backup>> {
        if self
            .listing_failed_at
            .get()
            .is_some_and(|at| at.elapsed() < LISTING_PAUSE)
        {
            return None;
        }
        if let Ok(Ok(listed)) = timeout(LISTING_PATIENCE, self.listed(Some(claim))).await {
            return Some(listed);
        }
        tracing::warn!(%claim, "the object store does not list a claim's backups, so the state's record decides");
        self.listing_failed_at.set(Some(Instant::now()));
        None
    }
}

type Change<'a> = dyn Fn(&View, &mut ClaimBackups) -> Result<(), Failure> + 'a;

#[async_trait(?Send)]
impl Depot for MemberDepot {
    async fn source(&self, id: &ClaimId) -> Result<Source, Failure> {
        loop {
            let view = self.view().await?;
            let claim = self.waiting(&view, id)?;
            let (mut record, mut gone) = (ClaimBackups::of(&view, &id.key()), None);
            if let Some(listed) = self.listed_soon(&id.key()).await {
                record.follow(&listed);
                let ordered = match Phase::of(&claim, None) {
                    Phase::Refilling(refill) => refill.backup.as_deref().and_then(Backup::parse),
                    _ => None,
                };
                gone =
                    ordered.filter(|backup| backup.claim == id.key() && !listed.contains(backup));
            }
            let (mut known, message) = (record.clone(), "the object store lacks it".to_owned());
            let since = self.reporter.clock.wall_time();
            known
                .damaged
                .extend(gone.map(|backup| (backup, Problem { since, message })));
            let source = decide(&view, &claim, &known);
            if let (Source::Nothing, Some(newest)) = (&source, &known.newest) {
                record.discard(newest);
            }
            if self.swap(&view, &record).await? {
                return Ok(source);
            }
            sleep(WRITE_RETRY_DELAY).await;
        }
    }

    async fn fetch(&self, id: &ClaimId, object: &str) -> Result<Fetched, Failure> {
        let view = self.view().await?;
        let ahead = read_claim(&view, id).filter(|it| is_ordered(&view, it, &self.node, object));
        let claim = ahead.map_or_else(|| self.waiting(&view, id), Ok)?;
        let backup = Backup::try_from(object.to_owned()).map_err(Failure::Refused)?;
        let record = ClaimBackups::of(&view, &backup.claim);
        may_read(&view, &claim, &record, &backup).map_err(Failure::Refused)?;
        drop(view);
        self.fetch_backup(backup).await
    }

    async fn compare(&self, holding: &Holding) -> Result<Comparison, Failure> {
        Ok(self.compare_listed(holding).await?.0)
    }

    async fn confirm(&self, holding: &Holding, backup: &Backup) -> Result<(), Failure> {
        self.confirm_unchanged(holding, backup).await
    }

    async fn open(&self, holding: &Holding) -> Result<Repository, Failure> {
        self.open_current(holding).await
    }

    async fn commit(&self, holding: &Holding, new: NewBackup) -> Result<Backup, Failure> {
        self.commit_backup(holding, new).await
    }

    async fn note_failure(&self, holding: &Holding, failure: Failure) -> Result<(), Failure> {
        let now = self.reporter.clock.wall_time();
        let note = |record: &mut ClaimBackups| {
            let since = record.failure.as_ref().map_or(now, |earlier| earlier.since);
            let message = format!("{:.1000}", failure.to_string());
            record.failure = Some(Problem { since, message });
            if matches!(failure, Failure::Damaged(_)) {
                (record.repository, record.verified) = (None, None);
            }
        };
        self.update_held(holding, &note).await.map(drop)
    }
}
