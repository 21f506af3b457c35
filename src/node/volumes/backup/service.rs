//! [`Backups`]: lists and shows the backups, and chooses the snapshot for a restore. The API's routes call it.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use futures::future::LocalBoxFuture;
use jiff::{SignedDuration, Timestamp};
use kagero_interfaces::repositories::Failure;
use kagero_interfaces::worker_threads::WorkerThreads;
pub use kagero_records::backups::{BackupList, SnapshotContent};
use kagero_records::backups::{ListedSnapshot, SnapshotKind};
use kagero_records::claim_backups::{Backup, ClaimBackups, Verified};
use kagero_resource::Status;
use kagero_resource::cache::split_key;
use kagero_resource::cache::storage::annotation;
use kagero_resource::request::FORMER_UIDS;
use kagero_store::{Store, View};
use tokio::sync::Mutex;

use super::depot::MemberDepot;
use super::disk_mark::await_answers;
use super::images::ImageCopies;
use super::refill::Refill;
use super::restore::{self, Outcome, RestoreReport, RestoreRequest};
use super::source::{belongs_to_namespace, namespace_of};
use super::tasks::{Progress, Tasks};
use super::{Reporter, claims, metadata_of, plan, risks, stranded};
use kagero_epochs::archive::lineage::stems_from;
use kagero_epochs::archive::{Archive, ArchiveError, Header};

/// With the namespaces whose predecessor was restored.
type RestoredObjects = (RestoreReport, Vec<String>, Fleeting);

/// A namespace that has lived this long was meant to replace its predecessor, unless that has left data.
const NEW_NAMESPACE_AGE_MAX: SignedDuration = SignedDuration::from_hours(24);

/// A member's access to the backups. Cheap to clone.
#[derive(Clone)]
pub struct Backups {
    archive: Archive,
    pub(super) reporter: Reporter,
    pub(super) depot: Option<MemberDepot>,
    pub(super) tasks: Tasks,
    workers: WorkerThreads,
    pub(super) images: Option<Rc<dyn ImageCopies>>,
    /// Tells the id of this node's cluster.
    cluster: Rc<dyn Fn() -> Option<u64>>,
    /// Held by the one request that has a snapshot in memory.
    turn: Rc<Mutex<()>>,
}

/// A snapshot that was read.
struct Opened {
    snapshot: ListedSnapshot,
    header: Header,
    body: Bytes,
    view: View,
    unreadable: Vec<Outcome>,
}

/// A restored snapshot of the kind [`SnapshotKind::Latest`], as long as the store has no lasting copy of it.
type Fleeting = Option<(Header, Bytes)>;

pub(super) fn failed(failure: Failure) -> Status {
    match failure {
        Failure::Refused(why) => Status::bad_request(why),
        other => Status::new(502, "ObjectStoreFailed", other.to_string()),
    }
}

fn unavailable(error: ArchiveError) -> Status {
    Status::new(502, "ObjectStoreFailed", error.to_string())
}

/// Whether the namespace exists in this state, and is not being deleted.
pub(super) fn is_alive(view: &View, namespace: &str) -> bool {
    let record = view.get(&format!("namespaces//{namespace}"));
    let meta = record.and_then(metadata_of);
    meta.is_some_and(|meta| meta.deletion_timestamp.is_none())
}

/// Whether the snapshot `saved` has a namespace of this name that is not the one in `live`.
fn has_predecessor(saved: &View, live: &View, name: &str) -> bool {
    let uid = |view: &View| namespace_of(view, name)?.uid;
    is_alive(saved, name) && uid(saved) != uid(live)
}

/// When the namespace was created, if nobody has decided yet whether it continues an earlier one.
fn made_anew_at(live: &View, name: &str, now: Timestamp) -> Option<Timestamp> {
    let meta = namespace_of(live, name)?;
    let created = meta.creation_timestamp.as_ref()?.0;
    let mut records = ClaimBackups::all(live);
    records.retain(|record| record.namespace == name);
    let is_foreign = |record: &ClaimBackups, backup: Option<&Backup>| {
        backup.is_some_and(|backup| !belongs_to_namespace(live, record, backup))
    };
    let is_open = records
        .iter()
        .any(|record| is_foreign(record, record.offered()));
    let is_decided = annotation(&meta, FORMER_UIDS).is_some()
        || records
            .iter()
            .any(|record| is_foreign(record, record.discarded.as_ref()));
    (is_open || !is_decided && now.duration_since(created) < NEW_NAMESPACE_AGE_MAX)
        .then_some(created)
}

impl Backups {
    /// Snapshots are decoded on `workers`.
    pub fn new(archive: Archive, reporter: Reporter, workers: WorkerThreads) -> Self {
        Self {
            archive,
            reporter,
            workers,
            images: None,
            depot: None,
            tasks: Tasks::default(),
            cluster: Rc::new(|| None),
            turn: Rc::default(),
        }
    }

    /// Lets it restore and verify pushed images.
    #[doc(hidden)]
    #[must_use]
    pub fn with_images(self, images: Option<Rc<dyn ImageCopies>>) -> Self {
        Self { images, ..self }
    }

    /// Lets it look after the data of claims. Otherwise a restore only creates objects.
    #[doc(hidden)]
    #[must_use]
    pub fn with_depot(self, depot: MemberDepot) -> Self {
        Self {
            depot: Some(depot),
            ..self
        }
    }

    /// Lets it tell the snapshots of this cluster's other histories. `cluster` returns the cluster's id.
    #[doc(hidden)]
    #[must_use]
    pub fn with_cluster(self, cluster: impl Fn() -> Option<u64> + 'static) -> Self {
        Self {
            cluster: Rc::new(cluster),
            ..self
        }
    }

    /// Lists all snapshots and all backups of volumes.
    pub async fn list(&self) -> Result<BackupList, Status> {
        let _turn = self.turn.lock().await;
        Ok(BackupList {
            store: self.archive.url().to_owned(),
            snapshots: self.archive.list_snapshots().await.map_err(unavailable)?,
            volumes: self.archive.volume_backups().await.map_err(unavailable)?,
        })
    }

    /// Describes the snapshot that a restore with these arguments would use.
    pub async fn show(
        &self,
        id: Option<&str>,
        namespace: Option<&str>,
    ) -> Result<SnapshotContent, Status> {
        let _turn = self.turn.lock().await;
        let live = match &self.depot {
            Some(depot) => depot.view().await.map_err(failed)?,
            None => View::default(),
        };
        let opened = self.choose(id, namespace, &live).await?;
        let backups = self.archive.backups(None).await.map_err(unavailable)?;
        let (bytes, namespace) = (opened.body.len(), namespace.map(str::to_owned));
        let describe = move || describe(opened, namespace.as_deref(), &live, &backups);
        self.compute(bytes, describe).await
    }

    /// Creates the objects of a snapshot that `live`, the current state, lacks, and waits for the data of claims.
    pub async fn restore(
        &self,
        request: RestoreRequest,
        live: View,
    ) -> Result<RestoreReport, Status> {
        match &self.depot {
            Some(depot) => {
                self.restore_all(depot, &request, &Progress::default())
                    .await
            }
            None => Ok(self.restore_objects(&request, live).await?.0),
        }
    }

    pub(super) fn restore_all<'a>(
        &'a self,
        depot: &'a MemberDepot,
        request: &'a RestoreRequest,
        progress: &'a Progress,
    ) -> LocalBoxFuture<'a, Result<RestoreReport, Status>> {
        Box::pin(async move {
            let refill = Refill {
                depot,
                reporter: &self.reporter,
                request,
                progress,
            };
            let live = await_answers(depot, refill.prepare().await?).await;
            let live = live.map_err(failed)?;
            let (mut report, namespaces, mut fleeting) =
                Box::pin(self.restore_objects(request, live)).await?;
            Box::pin(refill.all(&namespaces, &mut report)).await?;
            for (claim, note) in risks::outdated(&depot.view().await.map_err(failed)?) {
                let chosen = request.namespace.as_ref();
                if chosen.is_none_or(|chosen| *chosen == claim.namespace) {
                    let object = format!("persistentvolumeclaims {claim}");
                    report.failed.push(Outcome { object, note });
                }
            }
            if !report.failed.is_empty() {
                self.keep(&mut fleeting, &mut report).await;
            }
            Ok(report)
        })
    }

    fn restore_objects<'a>(
        &'a self,
        request: &'a RestoreRequest,
        live: View,
    ) -> LocalBoxFuture<'a, Result<RestoredObjects, Status>> {
        Box::pin(async move {
            let _turn = self.turn.lock().await;
            let (id, namespace) = (request.snapshot.as_deref(), request.namespace.as_deref());
            let opened = self.choose(id, namespace, &live).await?;
            if id.is_none() {
                self.ensure_own_history(&opened, &live)?;
            }
            let names = opened
                .view
                .range("namespaces//")
                .filter_map(|(key, _)| Some(split_key(key)?.1.name));
            let names = names.filter(|name| namespace.is_none_or(|chosen| chosen == name));
            let namespaces = names
                .filter(|name| has_predecessor(&opened.view, &live, name))
                .collect();
            let backups = self.archive.backups(None).await.map_err(unavailable)?;
            let (view, arguments) = (opened.view.clone(), request.clone());
            let make_plan = move || {
                let mut plan = plan::make(&view, &live, &backups, &arguments);
                let acceptance = stranded::add_to(&mut plan, (&view, &live), &arguments);
                (plan, acceptance)
            };
            let (mut plan, acceptance) = self.compute(opened.body.len(), make_plan).await?;
            if let Some(acceptance) = acceptance
                && let Err(status) = self.reporter.write(acceptance).await
            {
                plan.report.failed.push(Outcome {
                    object: "the data in host paths".to_owned(),
                    note: format!("its loss cannot be recorded as accepted: {status}"),
                });
            }
            let has_work = !plan.steps.is_empty() || !plan.report.failed.is_empty();
            let is_fleeting = !request.dry_run && opened.snapshot.kind == SnapshotKind::Latest;
            let mut fleeting = is_fleeting.then_some((opened.header, opened.body));
            plan.report.snapshot = opened.snapshot.id;
            if has_work {
                self.keep(&mut fleeting, &mut plan.report).await;
            }
            let images = self.images.as_deref().map(|images| (images, &opened.view));
            let mut report = restore::execute(plan, &self.reporter, request, images).await;
            report.skipped.extend(opened.unreadable);
            report.time = opened.snapshot.time;
            Ok((report, namespaces, fleeting))
        })
    }

    /// Copies a snapshot that newer ones will soon displace, and names the copy in the report. The operator may have to repeat
    /// the restore, and the newer ones lack what is missing.
    async fn keep(&self, fleeting: &mut Fleeting, report: &mut RestoreReport) {
        let Some((header, body)) = fleeting.as_ref() else {
            return;
        };
        match self.archive.keep_snapshot(header, body.clone(), true).await {
            Ok(id) => (report.snapshot, *fleeting) = (id, None),
            // A store that is full, or is only read, must still restore.
            Err(error) => tracing::warn!(%error, "cannot keep the restored snapshot"),
        }
    }

    /// A clone that nothing tells from a reboot gets the store. Only the operator may choose what it has saved.
    fn ensure_own_history(&self, opened: &Opened, live: &View) -> Result<(), Status> {
        if (self.cluster)() != Some(opened.header.cluster) || stems_from(live, &opened.view) {
            return Ok(());
        }
        let message = format!(
            "the snapshot {} is of another history of this cluster, such as a clone's, and the newest backups of volumes may \
             be too. Choose from `kagero backup list`: a snapshot with --from, then each volume's data with --claim and --backup",
            opened.snapshot.id
        );
        Err(Status::new(409, "Conflict", message))
    }

    /// Reads the snapshot `id` back, or else the newest.
    pub(super) async fn verify_snapshot(&self, id: Option<&str>) -> Vec<Verified> {
        let _turn = self.turn.lock().await;
        let unreadable = |backup, problem| Verified {
            backup,
            bytes: 0,
            problem: Some(problem),
        };
        match self.open(id, None).await {
            Ok(opened) => {
                let (backup, bytes) = (
                    format!("snapshot {}", opened.snapshot.id),
                    opened.body.len() as u64,
                );
                let newer = opened
                    .unreadable
                    .into_iter()
                    .map(|one| unreadable(one.object, one.note));
                newer
                    .chain([Verified {
                        backup,
                        bytes,
                        problem: None,
                    }])
                    .collect()
            }
            Err(status) => vec![unreadable("snapshot".to_owned(), status.message)],
        }
    }

    /// Like [`Self::open`]. But a namespace that was made anew lacks what its predecessor had, not what it has had.
    fn choose<'a>(
        &'a self,
        id: Option<&'a str>,
        namespace: Option<&'a str>,
        live: &'a View,
    ) -> LocalBoxFuture<'a, Result<Opened, Status>> {
        Box::pin(async move {
            if let (None, Some(name)) = (id, namespace)
                && let Some(created) = made_anew_at(live, name, self.reporter.clock.wall_time())
            {
                let mut earlier = self.archive.list_snapshots().await.map_err(unavailable)?;
                earlier.retain(|snapshot| snapshot.time <= Some(created));
                if let Ok(opened) = self
                    .first_of(earlier, &|view| has_predecessor(view, live, name))
                    .await?
                {
                    return Ok(opened);
                }
            }
            self.open(id, namespace).await
        })
    }

    /// The first of these snapshots that is intact and fits. The inner error has those that cannot be read.
    async fn first_of(
        &self,
        candidates: Vec<ListedSnapshot>,
        fits: &dyn Fn(&View) -> bool,
    ) -> Result<Result<Opened, Vec<Outcome>>, Status> {
        let mut unreadable = Vec::new();
        for snapshot in candidates {
            match self.read(&snapshot).await? {
                Err(problem) => unreadable.push(Outcome {
                    object: format!("snapshot {}", snapshot.id),
                    note: format!("cannot be read: {problem}"),
                }),
                Ok((header, body, view)) if fits(&view) => {
                    return Ok(Ok(Opened {
                        snapshot,
                        header,
                        body,
                        view,
                        unreadable,
                    }));
                }
                Ok(_) => {}
            }
        }
        Ok(Err(unreadable))
    }

    /// Reads the snapshot `id`, or else the newest one that is intact. It must have `namespace` alive.
    async fn open(&self, id: Option<&str>, namespace: Option<&str>) -> Result<Opened, Status> {
        let mut candidates = self.archive.list_snapshots().await.map_err(unavailable)?;
        candidates.retain(|snapshot| id.is_none_or(|id| id == snapshot.id));
        let count = candidates.len();
        let fits = |view: &View| namespace.is_none_or(|name| is_alive(view, name));
        let unreadable = match self.first_of(candidates, &fits).await? {
            Ok(opened) => return Ok(opened),
            Err(unreadable) => unreadable,
        };
        let store = self.archive.url();
        let mut parts = vec![match (id, namespace.filter(|_| count > unreadable.len())) {
            (Some(id), Some(name)) => format!("the snapshot {id} has no namespace {name:?}"),
            (None, Some(name)) => format!("no snapshot in {store} has the namespace {name:?}"),
            (Some(id), None) => format!("{store} has no usable snapshot {id:?}"),
            (None, None) => format!("{store} has no usable snapshot"),
        }];
        let describe = |one: &Outcome| format!("{} {}", one.object, one.note);
        parts.extend(unreadable.first().map(describe));
        parts.push("`kagero backup list` and `kagero backup show ID` say what there is".to_owned());
        Err(Status::new(404, "NoSnapshot", parts.join("; ")))
    }

    async fn read(
        &self,
        snapshot: &ListedSnapshot,
    ) -> Result<Result<(Header, Bytes, View), String>, Status> {
        let read = self.archive.read_snapshot(snapshot).await;
        let (header, body) = match read.map_err(unavailable)? {
            Ok(read) => read,
            Err(problem) => return Ok(Err(problem)),
        };
        let bytes = body.len();
        let decode = move || match Store::restore(&body) {
            Ok(store) => Ok((header, body, store.view())),
            Err(error) => Err(error.to_string()),
        };
        self.compute(bytes, decode).await
    }

    async fn compute<T: Send + 'static>(
        &self,
        bytes: usize,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Status> {
        let result = self.workers.run(bytes, job).await;
        result.map_err(|panicked| Status::internal(panicked.to_string()))
    }
}

fn describe(
    opened: Opened,
    namespace: Option<&str>,
    live: &View,
    backups: &[Backup],
) -> SnapshotContent {
    let mut content = SnapshotContent {
        snapshot: opened.snapshot,
        unreadable: opened.unreadable,
        objects: BTreeMap::new(),
        claims: BTreeMap::new(),
    };
    for (key, record) in opened.view.range("") {
        let Some((resource, key)) = split_key(key) else {
            continue;
        };
        if plan::NEVER_RESTORED.contains(&resource) || namespace.is_some_and(|n| n != key.namespace)
        {
            continue;
        }
        if resource == "persistentvolumeclaims" {
            let claim = serde_json::from_slice(&record.value).unwrap_or_default();
            let backup = claims::fitting_backup(&claim, (&opened.view, live), backups);
            let backup = backup.as_ref().map(Backup::listed);
            content.claims.insert(key.to_string(), backup);
        }
        let resources = content.objects.entry(key.namespace).or_default();
        let names = resources.entry(resource.to_owned()).or_default();
        names.push(key.name);
    }
    content
}
