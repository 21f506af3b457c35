//! [`Backups`]: lists and shows the backups, and chooses the snapshot for a restore. The API's routes call it.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use kagero_env::worker_threads::WorkerThreads;
pub use kagero_records::backups::{BackupList, SnapshotContent};
use kagero_records::backups::{ListedSnapshot, SnapshotKind, VolumeBackup};
use kagero_resource::Status;
use kagero_resource::cache::split_key;
use kagero_store::{Store, View};
use tokio::sync::Mutex;

use super::restore::{self, Outcome, RestoreReport, RestoreRequest};
use super::{Reporter, claims, metadata_of, plan};
use crate::archive::{Archive, ArchiveError, Header};

/// A member's access to the backups. Cheap to clone.
#[derive(Clone)]
pub struct Backups {
    archive: Archive,
    reporter: Reporter,
    workers: WorkerThreads,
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

fn unavailable(error: ArchiveError) -> Status {
    Status::new(502, "ObjectStoreFailed", error.to_string())
}

/// Whether the namespace exists in this state, and is not being deleted.
pub(super) fn is_alive(view: &View, namespace: &str) -> bool {
    let record = view.get(&format!("namespaces//{namespace}"));
    let meta = record.and_then(metadata_of);
    meta.is_some_and(|meta| meta.deletion_timestamp.is_none())
}

impl Backups {
    /// Snapshots are decoded on `workers`.
    pub fn new(archive: Archive, reporter: Reporter, workers: WorkerThreads) -> Self {
        Self {
            archive,
            reporter,
            workers,
            turn: Rc::default(),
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
        let opened = self.open(id, namespace).await?;
        let backups = self.archive.volume_backups().await.map_err(unavailable)?;
        let (bytes, namespace) = (opened.body.len(), namespace.map(str::to_owned));
        let describe = move || describe(opened, namespace.as_deref(), &backups);
        self.compute(bytes, describe).await
    }

    /// Creates the objects of a snapshot that `live`, the current state, lacks.
    pub async fn restore(
        &self,
        request: RestoreRequest,
        live: View,
    ) -> Result<RestoreReport, Status> {
        let _turn = self.turn.lock().await;
        let (id, namespace) = (request.snapshot.as_deref(), request.namespace.as_deref());
        let mut opened = self.open(id, namespace).await?;
        let backups = self.archive.volume_backups().await.map_err(unavailable)?;
        let (view, arguments) = (opened.view.clone(), request.clone());
        let make_plan = move || plan::make(&view, &live, &backups, &arguments);
        let plan = self.compute(opened.body.len(), make_plan).await?;
        let has_work = !plan.steps.is_empty() || !plan.report.failed.is_empty();
        if has_work && !request.dry_run && opened.snapshot.kind == SnapshotKind::Latest {
            // The restore's own writes soon displace this snapshot, but the operator may have to repeat the restore.
            let kept = self
                .archive
                .keep_snapshot(&opened.header, opened.body, true);
            opened.snapshot.id = kept.await.map_err(unavailable)?;
        }
        let mut report = restore::execute(plan, &self.reporter, request.dry_run).await;
        report.skipped.extend(opened.unreadable);
        (report.snapshot, report.time) = (opened.snapshot.id, opened.snapshot.time);
        Ok(report)
    }

    /// Reads the snapshot `id`, or else the newest one that is intact. It must have `namespace` alive.
    async fn open(&self, id: Option<&str>, namespace: Option<&str>) -> Result<Opened, Status> {
        let mut candidates = self.archive.list_snapshots().await.map_err(unavailable)?;
        candidates.retain(|snapshot| id.is_none_or(|id| id == snapshot.id));
        let (count, mut unreadable) = (candidates.len(), Vec::new());
        for snapshot in candidates {
            match self.read(&snapshot).await? {
                Err(problem) => unreadable.push(Outcome {
                    object: format!("snapshot {}", snapshot.id),
                    note: format!("cannot be read: {problem}"),
                }),
                Ok((header, body, view)) if namespace.is_none_or(|name| is_alive(&view, name)) => {
                    return Ok(Opened {
                        snapshot,
                        header,
                        body,
                        view,
                        unreadable,
                    });
                }
                Ok(_) => {}
            }
        }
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

fn describe(opened: Opened, namespace: Option<&str>, backups: &[VolumeBackup]) -> SnapshotContent {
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
            let meta = metadata_of(record).unwrap_or_default();
            let backup = claims::fitting_backup(&meta, backups).cloned();
            content.claims.insert(key.to_string(), backup);
        }
        let resources = content.objects.entry(key.namespace).or_default();
        let names = resources.entry(resource.to_owned()).or_default();
        names.push(key.name);
    }
    content
}
