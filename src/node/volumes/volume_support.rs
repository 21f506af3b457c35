//! Helpers for `folders.rs` and `moves.rs`: access to the cluster's state, to the disk and to the object store.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use actix::Recipient;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_control::{EventSource, Level, event};
use kagero_interfaces::clock::Clock;
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::objects::Objects;
use kagero_interfaces::runtime::ContainerRuntime;
use kagero_interfaces::volumes::VolumeStore;
use kagero_protocol::messages::{GetView, Submit, Watch};
use tokio::sync::{Mutex, Notify};
use tokio::time::Instant;

use super::backup::depot::{Depots, MemberDepot, read_from};
use super::backup::{CLAIM_KIND, Reporter};
use super::folders::catalog::{Catalog, FolderRecord};
use super::folders::state::{State, key_of};
use kagero_epochs::archive::Archive;

/// How many subjects' last messages are remembered. Beyond that, a message may be repeated.
const REPORTED_SUBJECTS_MAX: usize = 10_000;
/// After this time, a problem that is seen again is reported again.
const REPEAT_DELAY: Duration = Duration::from_secs(600);
const NO_STORE: &str =
    "this node has no object store; start it with --snapshots, which needs the secret";

/// The dependencies of the tasks that manage this node's volumes.
#[derive(Clone)]
pub struct Dependencies {
    /// This node's name.
    pub node: String,
    /// Creates and removes the volumes' folders.
    pub runtime: Rc<dyn ContainerRuntime>,
    /// The object store, which holds volumes while they move between nodes.
    pub objects: Option<Rc<dyn Objects>>,
    /// Returns this node's copy of the cluster's state, for `FolderProvisioner`.
    pub read: Recipient<GetView>,
    /// Reports changes of the state, for `FolderProvisioner`.
    pub watch: Recipient<Watch>,
    /// Submits writes to the cluster.
    pub submit: Recipient<Submit>,
    /// The clock for Events.
    pub clock: Rc<dyn Clock>,
    /// Random numbers for the names of Events.
    pub entropy: Entropy,
}

impl Dependencies {
    /// The depots of a member that has nothing else.
    pub(super) fn plain_depots(&self) -> Depots {
        let reporter = Reporter {
            node: self.node.clone(),
            submit: self.submit.clone(),
            clock: self.clock.clone(),
            entropy: self.entropy.clone(),
        };
        Depots::new(
            self.objects.clone().map(Archive::new),
            None,
            read_from(self.read.clone()),
            reporter,
        )
    }

    /// Submits a write, and returns whether it was applied. A missing object or a conflict gives `Ok(false)`.
    pub(super) async fn submit(&self, request: kagero_resource::Request) -> Result<bool, String> {
        let replies = self.submit.send(Submit(vec![request])).await;
        match replies.ok().and_then(|replies| replies.into_iter().next()) {
            Some(Ok(_)) => Ok(true),
            Some(Err(status)) if !matches!(status.code, 404 | 409) => Err(status.to_string()),
            _ => Ok(false),
        }
    }

    /// Writes an Event about the object with this kind and metadata.
    pub(super) fn write_event(
        &self,
        kind: &'static str,
        meta: &ObjectMeta,
        level: Level,
        reason: &str,
        message: &str,
    ) {
        let source = EventSource::core("local-path-provisioner", kind, meta);
        let message = format!("node {}: {message}", self.node);
        let (now, mut entropy) = (self.clock.wall_time(), self.entropy.clone());
        let event = event(source, level, reason, &message, now, &mut entropy);
        self.submit.do_send(Submit(vec![event]));
    }
}

/// What the tasks that manage this node's volumes share. Cheap to clone.
#[derive(Clone)]
pub(super) struct NodeVolumes {
    pub(super) deps: Rc<Dependencies>,
    pub(super) depots: Depots,
    pub(super) catalog: Rc<Catalog>,
    pub(super) newest_state: Rc<RefCell<State>>,
    /// Notified when the state should be compared with the disk again.
    pub(super) changed: Rc<Notify>,
    /// Held while a move reads pods. Clients can start any number of moves, which together would fill the lane.
    pub(super) reading_pods: Rc<Mutex<()>>,
    /// The names of the tasks of `folders/owner.rs` that have found another owner.
    pub(super) lost_moves: Rc<RefCell<BTreeSet<String>>>,
    running_tasks: Rc<RefCell<BTreeSet<String>>>,
    /// The last message about each subject, and when it was given.
    reported: Rc<RefCell<BTreeMap<String, (String, Instant)>>>,
}

impl NodeVolumes {
    pub(super) fn new(deps: Dependencies, depots: Depots) -> Self {
        Self {
            depots,
            catalog: Rc::new(Catalog::new(&*deps.runtime)),
            deps: Rc::new(deps),
            newest_state: Rc::default(),
            changed: Rc::default(),
            reading_pods: Rc::default(),
            lost_moves: Rc::default(),
            running_tasks: Rc::default(),
            reported: Rc::default(),
        }
    }

    /// The newest state that this node has seen. It is empty before the first one.
    pub(super) fn state(&self) -> State {
        self.newest_state.borrow().clone()
    }

    /// The time in the unit of generations and move ids.
    pub(super) fn now_seconds(&self) -> u64 {
        u64::try_from(self.deps.clock.wall_time().as_second()).unwrap_or_default()
    }

    pub(super) fn objects(&self) -> Result<&dyn Objects, &'static str> {
        let objects = self.deps.objects.as_deref();
        objects.ok_or(NO_STORE)
    }

    pub(super) fn own_depot(&self) -> Result<&MemberDepot, &'static str> {
        self.depots.own.as_ref().ok_or(NO_STORE)
    }

    pub(super) fn volume_store(&self) -> Result<&VolumeStore, &'static str> {
        let store = self.deps.runtime.volume_store();
        store.ok_or("its container runtime keeps no volumes")
    }

    /// Creates a folder, unless it exists. Returns its path.
    pub(super) async fn make_folder(
        &self,
        folder: &str,
        size: Option<u64>,
    ) -> Result<String, String> {
        let path = self.deps.runtime.make_folder(folder, size).await;
        path.map_err(|error| error.to_string())
    }

    pub(super) async fn remove_folder(&self, folder: &str) -> Result<(), String> {
        let removed = self.deps.runtime.remove_folder(folder).await;
        removed.map_err(|error| error.to_string())
    }

    /// Spawns a task, unless a task with the same name is running. When it has ended, the state is compared with the
    /// disk again.
    pub(super) fn spawn_once(&self, name: String, work: impl Future<Output = ()> + 'static) {
        if !self.running_tasks.borrow_mut().insert(name.clone()) {
            return;
        }
        let this = self.clone();
        kagero_interfaces::task::spawn(async move {
            work.await;
            this.running_tasks.borrow_mut().remove(&name);
            this.changed.notify_one();
        });
    }

    pub(super) fn is_running(&self, task_name: &str) -> bool {
        self.running_tasks.borrow().contains(task_name)
    }

    /// Whether `message` differs from the last one about `subject`, or that one is old.
    fn is_news(&self, subject: String, message: &str) -> bool {
        let mut reported = self.reported.borrow_mut();
        if reported.len() >= REPORTED_SUBJECTS_MAX {
            reported.clear();
        }
        let is_repeated =
            |(last, at): &(String, Instant)| last == message && at.elapsed() < REPEAT_DELAY;
        let is_news = !reported.get(&subject).is_some_and(is_repeated);
        if is_news {
            reported.insert(subject, (message.to_owned(), Instant::now()));
        }
        is_news
    }

    /// Logs a problem that has no object for an Event, unless it was the last one of its subject.
    pub(super) fn warn_once(&self, subject: &str, message: &str) {
        if self.is_news(subject.to_owned(), message) {
            tracing::warn!(subject, "{message}");
        }
    }

    /// Writes an Event and a line of the log, unless they would repeat the object's last ones with this reason.
    pub(super) fn report(
        &self,
        kind: &'static str,
        meta: &ObjectMeta,
        level: Level,
        reason: &str,
        message: &str,
    ) {
        let (object, uid) = (key_of(meta), meta.uid.as_deref().unwrap_or_default());
        if !self.is_news(format!("{kind} {object} {uid} {reason}"), message) {
            return;
        }
        match level {
            Level::Normal => tracing::info!(%object, reason, "{message}"),
            Level::Warning => tracing::warn!(%object, reason, "{message}"),
        }
        self.deps.write_event(kind, meta, level, reason, message);
    }

    pub(super) fn report_on_claim(&self, claim: &ObjectMeta, reason: &str, message: &str) {
        self.report(CLAIM_KIND, claim, Level::Normal, reason, message);
    }

    pub(super) fn warn_on_claim(&self, claim: &ObjectMeta, reason: &str, message: &str) {
        self.report(CLAIM_KIND, claim, Level::Warning, reason, message);
    }

    /// Warns on the claim that a record names. The claim may not exist.
    pub(super) fn warn_on_record(&self, record: &FolderRecord, reason: &str, message: &str) {
        let claim = ObjectMeta {
            namespace: Some(record.claim.namespace.clone()),
            name: Some(record.claim.name.clone()),
            uid: Some(record.claim_uid.clone()),
            ..ObjectMeta::default()
        };
        self.warn_on_claim(&claim, reason, message);
    }
}
