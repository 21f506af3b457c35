//! Tests whether an object store can do all that a cluster needs. Stores that call themselves compatible with S3 differ,
//! and a missing ability would otherwise show only after the loss of all machines.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, StreamExt, TryStreamExt};
use kagero_backoff::Backoff;
use kagero_interfaces::clock::{Clock, SystemClock};
use kagero_interfaces::objects::{Objects, ObjectsError};

/// The folder of the test objects.
const FOLDER: &str = "checks/";
/// The content of a test object.
pub(super) const CONTENT: &[u8] = b"Kagero tests the store. You may remove this object.\n";
/// The limit for a whole check. It leaves time for the client's own retries, whose last error names the cause.
const CHECK_TIMEOUT: Duration = Duration::from_secs(60);
/// The first pause after a failed check. A new machine's role often arrives some seconds late.
const FIRST_PAUSE: Duration = Duration::from_secs(15);
/// The longest pause after a failed check.
const PAUSE_MAX: Duration = Duration::from_secs(3600);
const BACKOFF: Backoff = Backoff::new(FIRST_PAUSE, PAUSE_MAX);

const NO_CONDITIONS: &str = "the store has no conditional writes (it ignores or refuses If-None-Match). Backups work, but it \
    cannot keep two machines from taking it over at once: after the loss of all machines, add `init: true` to exactly one node";
const KEEPS_DELETED: &str = "the bucket keeps deleted versions, so old snapshots and backups stay on the bill. Unless it has a \
    lifecycle rule that removes versions which are not current, add one, or turn versioning off";

/// What a store lacks, each with what to do about it.
#[derive(Debug, Default)]
pub struct Report {
    /// What it serves for backups in spite of.
    pub limit: Option<&'static str>,
    /// What may cost money, although all works.
    pub advice: Option<&'static str>,
    /// What fails.
    pub faults: Vec<ObjectsError>,
}

impl Report {
    fn text(&self) -> String {
        let faults = self.faults.iter().map(ToString::to_string);
        let notes = self.limit.into_iter().chain(self.advice).map(str::to_owned);
        let all: Vec<_> = notes.chain(faults).collect();
        all.join(". Also: ")
    }
}

/// A name for a test object. Many nodes may check at once.
pub(super) fn test_name() -> String {
    let now = SystemClock::default().wall_time().as_nanosecond();
    format!("{FOLDER}{now}-{}", std::process::id())
}

/// Uses each operation of the store on small objects below `checks/`, and removes them. Takes a minute at most.
pub async fn examine(store: &dyn Objects) -> Report {
    let (name, mut report) = (test_name(), Report::default());
    let steps = async {
        store.list(FOLDER).await?;
        // Write nothing that could not be removed.
        store.delete(&name).await?;
        let small = check_small_object(store, &name, &mut report).await;
        report
            .faults
            .extend(small.and(store.delete(&name).await).err());
        // Some stores allow only one write a second to a name.
        if report.faults.is_empty() && store.keeps_deleted(&format!("{name}-deleted")).await? {
            report.advice = Some(KEEPS_DELETED);
        }
        let name = format!("{name}-parts");
        let large = check_object_in_parts(store, &name).await;
        large.and(store.delete(&name).await)
    };
    let result = tokio::time::timeout(CHECK_TIMEOUT, steps).await;
    let result = result.unwrap_or_else(|_| {
        let reason = format!(
            "no result within {CHECK_TIMEOUT:?}; check that the store is up, and that this node reaches it"
        );
        Err(store.error("write", &name, &reason))
    });
    report.faults.extend(result.err());
    report
}

/// Uses each operation of the store on small objects below `checks/`, and removes them. Takes a minute at most.
///
/// # Errors
///
/// All that the store lacks, and what to do about it.
pub async fn check(store: &dyn Objects) -> Result<(), ObjectsError> {
    let report = examine(store).await;
    match (report.limit, &report.faults[..]) {
        (None, []) => Ok(()),
        (None, [fault]) => Err(fault.clone()),
        _ => Err(store.error("write", FOLDER, &report.text())),
    }
}

/// Repeats [`check`] until the store serves for backups, and logs each failure. A node runs this beside its start: it must
/// be able to start while the store is down.
pub async fn check_until_fine(store: Rc<dyn Objects>) {
    examine_until_usable(store, Box::new(drop::<String>)).await;
}

/// Like [`check_until_fine`]. `warn` gets what the store lacks, whenever that is news.
pub async fn examine_until_usable(store: Rc<dyn Objects>, warn: Box<dyn Fn(String)>) {
    let (mut pause, mut told) = (FIRST_PAUSE, None);
    loop {
        let report = examine(store.as_ref()).await;
        let (error, kind) = (
            report.text(),
            (report.limit, report.advice, report.faults.len()),
        );
        if !error.is_empty() && told.replace(kind) != Some(kind) {
            warn(format!("{}: {error}", store.url()));
        }
        match (report.faults.is_empty(), error.is_empty()) {
            (true, true) => {
                return tracing::info!(store = store.url(), "the object store passes its check");
            }
            (true, false) => {
                return tracing::warn!(
                    store = store.url(),
                    "the object store passes its check, but {error}"
                );
            }
            (false, _) => tracing::error!(%error, "the object store fails its check"),
        }
        tokio::time::sleep(pause).await;
        pause = BACKOFF.after(pause);
    }
}

/// What claims and snapshots need.
async fn check_small_object(
    store: &dyn Objects,
    name: &str,
    report: &mut Report,
) -> Result<(), ObjectsError> {
    // The answer may be `false` if the client had to repeat the request. The read below tells.
    store.create(name, vec![CONTENT.into()]).await?;
    if !store.has_conditional_writes().await? || store.create(name, vec![CONTENT.into()]).await? {
        report.limit = Some(NO_CONDITIONS);
    }
    if store.read(name, CONTENT.len() as u64).await?.as_deref() != Some(CONTENT) {
        return Err(inconsistent(store, "read", name));
    }
    let listed = store.list(FOLDER).await?;
    if !listed.iter().any(|listed| listed == name) {
        return Err(inconsistent(store, "list", name));
    }
    Ok(())
}

/// What volumes need.
async fn check_object_in_parts(store: &dyn Objects, name: &str) -> Result<(), ObjectsError> {
    let pieces = stream::iter([Ok(Bytes::from_static(CONTENT))]).boxed_local();
    store.upload(name, pieces).await?;
    let pieces = store.download(name).await?;
    let pieces = pieces.ok_or_else(|| inconsistent(store, "read", name))?;
    let pieces: Result<Vec<Bytes>, _> = pieces.try_collect().await;
    let pieces = pieces.map_err(|error| store.error("read", name, &error))?;
    if pieces.concat() != CONTENT {
        return Err(inconsistent(store, "read", name));
    }
    Ok(())
}

fn inconsistent(store: &dyn Objects, operation: &'static str, name: &str) -> ObjectsError {
    let reason = "the store does not show what was just written, so a cluster could be restored from an old \
                  snapshot; reach the store without a cache, or use one with strong consistency";
    store.error(operation, name, &reason)
}
