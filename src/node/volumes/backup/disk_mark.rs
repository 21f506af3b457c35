//! Tells whether a machine still has the data of its host paths. The leader asks only the nodes that have such data. They
//! answer with a random id that they keep beside their volumes, and with a mark for the data in each path.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use futures::future::LocalBoxFuture;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_interfaces::repositories::Failure;
use kagero_interfaces::runtime::ContainerRuntime;
use kagero_interfaces::volumes::{
    FolderDisk, HOST_PATHS_MAX, HostMark, VolumeStore, host_path_marks,
};
use kagero_raft::PeerId;
use kagero_replica::replica::Replica;
use kagero_replica::task_budget::spend;
use kagero_resource::cache::nodes::INCARNATION;
use kagero_resource::cache::storage::annotation;
use kagero_resource::{ObjectKey, Request, Status};
use kagero_store::{Record, View};
use memchr::memmem;
use rand::RngCore;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::arrival::POLL_INTERVAL;
use super::depot::MemberDepot;
use super::{Reporter, WRITER, metadata_of};

/// Annotation of a Node: a [`Question`].
pub(super) const QUESTION: &str = "kagero.dev/host-paths";
/// Annotation of a Node, with spaces between: its [`INCARNATION`], its disk's id, the digest of the [`QUESTION`], and for each
/// path its digest, `=` and its mark, with [`EMPTIED`] if that applies. An empty path has no mark.
pub const DISK: &str = "kagero.dev/disk";
/// Follows the mark of a path that was emptied under a pod.
const EMPTIED: &str = "e";
/// The longest value of [`DISK`].
pub const DISK_BYTES_MAX: usize = 50 + HOST_PATHS_MAX * 39;
/// The id's name among the records of the folders.
const RECORD: &str = "disk-id";
/// How often a node looks at its paths while each has data.
const LOOK_INTERVAL: Duration = Duration::from_secs(10);
/// The same while one is empty: data that was never seen is not missed.
const EMPTY_LOOK_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(30);
/// How long a restore waits for the answers.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Question {
    /// The paths that are in use. The node also answers for those of earlier questions.
    paths: BTreeSet<String>,
    /// A restore changes it, to make the node look again.
    round: u64,
}

impl Question {
    fn of(node: &ObjectMeta) -> Option<Self> {
        serde_json::from_str(annotation(node, QUESTION)?).ok()
    }

    fn request(&self, node: &ObjectMeta) -> Option<Request> {
        let patch = json!({"metadata": {"annotations": {QUESTION: json!(self).to_string()}}});
        Some(WRITER.patch::<Node>(&ObjectKey::new("", node.name.as_deref()?), patch))
    }
}

/// FNV-1a, which is the same in every release.
fn digest(text: &str) -> String {
    let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    format!("{:016x}", text.bytes().fold(0xcbf2_9ce4_8422_2325, step))
}

/// The value of [`DISK`].
pub(super) fn answer_text(
    (incarnation, disk): (&str, &str),
    question: &str,
    marks: &BTreeMap<String, Option<HostMark>>,
) -> String {
    let mut text = format!("{incarnation} {disk} {}", digest(question));
    for (path, mark) in marks {
        let number = mark.map_or_default(|it| it.number.to_string());
        let end = mark.filter(|it| it.was_emptied).map_or("", |_| EMPTIED);
        write!(text, " {}={number}{end}", digest(path)).expect("a string takes any text");
    }
    text
}

/// The id of the disk, if the node's present process has told it.
pub(super) fn disk_of(node: &ObjectMeta) -> Option<&str> {
    let mut words = annotation(node, DISK)?.split(' ');
    let (incarnation, id) = (words.next()?, words.next()?);
    (annotation(node, INCARNATION) == Some(incarnation)).then_some(id)
}

/// What a node has found in a path.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Sight {
    Unknown,
    Empty,
    Data(HostMark),
}

/// What the node has last told of a path.
pub(super) fn last_sight(node: &ObjectMeta, path: &str) -> Sight {
    let start = digest(path) + "=";
    let mut words = annotation(node, DISK).unwrap_or_default().split(' ');
    match words.find_map(|word| word.strip_prefix(&start)) {
        Some("") => Sight::Empty,
        mark => mark.and_then(read_mark).map_or(Sight::Unknown, Sight::Data),
    }
}

fn read_mark(text: &str) -> Option<HostMark> {
    let number = text.strip_suffix(EMPTIED);
    Some(HostMark {
        number: number.unwrap_or(text).parse().ok()?,
        was_emptied: number.is_some(),
    })
}

/// The mark of a path's data, if the node is watching that path.
pub(super) fn present_mark(node: &ObjectMeta, path: &str) -> Option<u64> {
    let is_watched = Question::of(node)?.paths.contains(path) && !owes_answer(node);
    match last_sight(node, path) {
        Sight::Data(mark) if is_watched => Some(mark.number),
        _ => None,
    }
}

pub(super) fn owes_answer(node: &ObjectMeta) -> bool {
    annotation(node, QUESTION).is_some_and(|question| {
        let answered = annotation(node, DISK).and_then(|answer| answer.split(' ').nth(2));
        disk_of(node).is_none() || answered != Some(&digest(question))
    })
}

/// The metadata of a stored Node, if it was asked.
pub(super) fn if_asked(node: &Record) -> Option<ObjectMeta> {
    memmem::find(&node.value, QUESTION.as_bytes())?;
    metadata_of(node).filter(|node| annotation(node, QUESTION).is_some())
}

/// The request that asks a node about these paths, unless it was asked.
pub(super) fn question(node: &ObjectMeta, paths: BTreeSet<String>) -> Option<Request> {
    let asked = Question::of(node);
    let new = Question {
        paths: paths.into_iter().take(HOST_PATHS_MAX).collect(),
        round: asked.as_ref().map_or(0, |asked| asked.round),
    };
    new.request(node).filter(|_| asked.as_ref() != Some(&new))
}

/// Makes the nodes look at their paths. Returns the state once none owes its answer, or the time for that is over.
pub(super) async fn await_answers(depot: &MemberDepot, mut view: View) -> Result<View, Failure> {
    let mut has_asked = false;
    for (_, stored) in view.range("nodes//") {
        spend(stored.value.len()).await;
        let request = if_asked(stored).and_then(|node| {
            let (paths, round) = (Question::of(&node)?.paths, view.revision());
            Question { paths, round }.request(&node)
        });
        if let Some(request) = request {
            let asked = write_node(&depot.reporter, request).await;
            let explain = |error| format!("cannot ask the nodes about their host paths: {error}");
            asked.map_err(|error| Failure::Store(explain(error)))?;
            has_asked = true;
        }
    }
    let (end, mut is_owed) = (Instant::now() + ANSWER_TIME_MAX, has_asked);
    while is_owed && Instant::now() < end {
        sleep(POLL_INTERVAL).await;
        (view, is_owed) = (depot.view().await?, false);
        for (_, stored) in view.range("nodes//") {
            spend(stored.value.len()).await;
            is_owed |= if_asked(stored).is_some_and(|node| owes_answer(&node));
        }
    }
    Ok(view)
}

async fn write_node(reporter: &Reporter, request: Request) -> Result<(), String> {
    match reporter.write(request).await {
        Ok(_) | Err(Status { code: 404, .. }) => Ok(()),
        Err(status) => Err(status.message),
    }
}

/// What a Node has in [`QUESTION`] and in [`DISK`].
#[derive(Clone, PartialEq, Eq)]
struct Asked {
    question: String,
    answer: Option<String>,
}

/// Answers for the process `id`, until the node stops.
pub fn answer(
    mut replica: Replica,
    id: PeerId,
    runtime: Rc<dyn ContainerRuntime>,
    reporter: Reporter,
) -> LocalBoxFuture<'static, ()> {
    let (key, id) = (format!("nodes//{}", reporter.node), id.to_string());
    let ((sender, receiver), own_id) = (watch::channel(None), id.clone());
    let listen = async move {
        let mut seen = None;
        while let Some(update) = replica.next().await {
            let stored = update.view.get(&key);
            let revision = stored.map(|stored| stored.mod_revision);
            if std::mem::replace(&mut seen, revision) == revision {
                continue;
            }
            let node = stored.and_then(if_asked);
            let own = node.filter(|node| annotation(node, INCARNATION) == Some(&own_id));
            let asked = own.and_then(|node| {
                Some(Asked {
                    question: annotation(&node, QUESTION)?.to_owned(),
                    answer: annotation(&node, DISK).map(str::to_owned),
                })
            });
            if *sender.borrow() != asked {
                sender.send_replace(asked);
            }
        }
    };
    Box::pin(async move {
        futures::join!(listen, keep_telling(receiver, &id, &*runtime, &reporter));
    })
}

async fn keep_telling(
    mut asked: watch::Receiver<Option<Asked>>,
    id: &str,
    runtime: &dyn ContainerRuntime,
    reporter: &Reporter,
) {
    let mut disk = None;
    loop {
        let (now, mut pause) = (asked.borrow_and_update().clone(), None);
        if let (Some(now), Some(store)) = (now, runtime.volume_store()) {
            let told = tell(&now, (id, &mut disk), store, reporter).await;
            pause = told.unwrap_or_else(|error| {
                tracing::warn!(%error, "cannot tell the cluster whether this node's host paths have their data");
                Some(RETRY_DELAY)
            });
        }
        let changed = match pause {
            Some(pause) => timeout(pause, asked.changed()).await.unwrap_or(Ok(())),
            None => asked.changed().await,
        };
        if changed.is_err() {
            return;
        }
    }
}

/// Returns the time until the next look, if any path needs one.
async fn tell(
    asked: &Asked,
    (id, known_disk): (&str, &mut Option<u64>),
    store: &VolumeStore,
    reporter: &Reporter,
) -> Result<Option<Duration>, String> {
    let explain = |error: io::Error| error.to_string();
    let disk = match *known_disk {
        Some(disk) => disk,
        None => (read_or_make(&*store.disk(), reporter).await).map_err(explain)?,
    };
    *known_disk = Some(disk);
    let Question { paths, .. } = serde_json::from_str(&asked.question).unwrap_or_default();
    let marks = (host_path_marks(store, paths.clone()).await).map_err(explain)?;
    let text = answer_text((id, &format!("{disk:016x}")), &asked.question, &marks);
    if asked.answer.as_ref() != Some(&text) {
        let patch = json!({"metadata": {"annotations": {DISK: text}}});
        let request = WRITER.patch::<Node>(&ObjectKey::new("", &reporter.node), patch);
        write_node(reporter, request).await?;
    }
    let pause = |path| match marks.get(path) {
        Some(None) => EMPTY_LOOK_INTERVAL,
        _ => LOOK_INTERVAL,
    };
    Ok(paths.iter().map(pause).min())
}

async fn read_or_make(disk: &dyn FolderDisk, reporter: &Reporter) -> io::Result<u64> {
    let stored = disk.records().await?.remove(RECORD);
    if let Some(id) = stored.and_then(|text| serde_json::from_slice(&text).ok()) {
        return Ok(id);
    }
    let id = reporter.entropy.clone().next_u64();
    let text = id.to_string().into_bytes();
    disk.write_record(RECORD, Some(text)).await?;
    Ok(id)
}
