//! Tests whether an object store can do all that a cluster needs. Stores that call themselves compatible with S3 differ,
//! and a missing ability would otherwise show only after the loss of all machines.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, StreamExt, TryStreamExt};
use kagero_backoff::Backoff;
use kagero_env::clock::{Clock, SystemClock};
use kagero_env::objects::{Objects, ObjectsError};

/// The folder of the test objects.
const FOLDER: &str = "checks/";
/// The content of a test object.
const CONTENT: &[u8] = b"Kagero tests the store. You may remove this object.\n";
/// The limit for a whole check. It leaves time for the client's own retries, whose last error names the cause.
const CHECK_TIMEOUT: Duration = Duration::from_secs(60);
/// The first pause after a failed check. A new machine's role often arrives some seconds late.
const FIRST_PAUSE: Duration = Duration::from_secs(15);
/// The longest pause after a failed check.
const PAUSE_MAX: Duration = Duration::from_secs(3600);
const BACKOFF: Backoff = Backoff::new(FIRST_PAUSE, PAUSE_MAX);

/// Uses each operation of the store on small objects below `checks/`, and removes them. Takes a minute at most.
///
/// # Errors
///
/// The first thing that the store lacks, and what to do about it.
pub async fn check(store: &dyn Objects) -> Result<(), ObjectsError> {
    // Many nodes may check at once.
    let now = SystemClock::default().wall_time().as_nanosecond();
    let name = format!("{FOLDER}{now}-{}", std::process::id());
    let steps = async {
        store.list(FOLDER).await?;
        // Write nothing that could not be removed.
        store.delete(&name).await?;
        let small = check_small_object(store, &name).await;
        small.and(store.delete(&name).await)?;
        // Some stores allow only one write a second to a name.
        let name = format!("{name}-parts");
        let large = check_object_in_parts(store, &name).await;
        large.and(store.delete(&name).await)
    };
    let result = tokio::time::timeout(CHECK_TIMEOUT, steps).await;
    result.unwrap_or_else(|_| {
        let reason = format!(
            "no result within {CHECK_TIMEOUT:?}; check that the store is up, and that this node reaches it"
        );
        Err(store.error("write", &name, &reason))
    })
}

/// Repeats [`check`] until it passes, and logs each failure. A node runs this beside its start: it must be able to join
/// a running cluster while the store is down.
pub async fn check_until_fine(store: Rc<dyn Objects>) {
    let mut pause = FIRST_PAUSE;
    while let Err(error) = check(store.as_ref()).await {
        tracing::error!(%error, "the object store fails its check");
        tokio::time::sleep(pause).await;
        pause = BACKOFF.after(pause);
    }
    tracing::info!(store = store.url(), "the object store passes its check");
}

/// What claims and snapshots need.
async fn check_small_object(store: &dyn Objects, name: &str) -> Result<(), ObjectsError> {
    // The answer may be `false` if the client had to repeat the request. The read below tells.
    store.create(name, vec![CONTENT.into()]).await?;
    if store.create(name, vec![CONTENT.into()]).await? {
        let reason = "the store ignores conditional writes (If-None-Match), so after the loss of all machines two \
                      nodes could each restore a cluster of their own; upgrade the store, or use another one";
        return Err(store.error("write", name, &reason));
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
