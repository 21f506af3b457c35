//! The leader keeps the record of `places.rs`. Without host paths, it only looks at the pods and volumes that change.

use std::time::Duration;

use futures::future::LocalBoxFuture;
use kagero_interfaces::worker_threads::WorkerThreads;
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::replica::StoreHandle;
use kagero_replica::task_budget::spend;
use kagero_resource::Status;
use kagero_store::{Record, View};
use memchr::memmem;
use tokio::sync::watch;
use tokio::time::sleep;

use super::places::{Places, store_key};
use super::{Reporter, host_data};

/// The pause between two searches of the state.
const PAUSE: Duration = Duration::from_millis(200);
/// The same after a failed write, for example into a full state.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Keeps the record whenever this node leads. Ends with the node.
pub fn follow(
    mut cluster_view: watch::Receiver<Option<ClusterView>>,
    reporter: Reporter,
    workers: WorkerThreads,
) -> LocalBoxFuture<'static, ()> {
    Box::pin(async move {
        let (mut done, mut has_data) = (None::<View>, false);
        while cluster_view.changed().await.is_ok() {
            let earlier = done.take();
            let Some(view) = cluster_view.view_if(|state| state.soft_state.is_leading) else {
                continue;
            };
            if let Some(earlier) = earlier
                && !may_differ(&earlier, &view, has_data).await
            {
                done = Some(view);
                continue;
            }
            match update(view.clone(), &reporter, &workers).await {
                Ok(found) => (done, has_data) = (Some(view), found),
                Err(error) => {
                    tracing::warn!(%error, "cannot record which machines have host paths");
                    drop(view);
                    sleep(RETRY_DELAY).await;
                    cluster_view.mark_changed();
                }
            }
            if has_data {
                sleep(PAUSE).await;
            }
        }
    })
}

/// Whether the record may have to change.
async fn may_differ(earlier: &View, view: &View, has_data: bool) -> bool {
    let has = |record: &Record, text: &str| memmem::find(&record.value, text.as_bytes()).is_some();
    // Tells a pod from its namesake, and from itself before it had a node.
    let placed = |pod: Option<&Record>| {
        let pod = pod.filter(|pod| has(pod, "\"nodeName\""))?;
        let may_have = has(pod, "\"hostPath\"") || has_data && has(pod, "\"claimName\"");
        may_have.then_some(pod.create_revision)
    };
    for (key, pod) in view.changes_under("pods/", earlier) {
        spend(pod.map_or(0, |pod| pod.value.len())).await;
        if placed(pod) != placed(earlier.get(key)) {
            return true;
        }
    }
    let mut volumes = view.changes_under("persistentvolumes/", earlier);
    let has_changed = |prefix: &str| view.changes_under(prefix, earlier).next().is_some();
    volumes.any(|(_, it)| it.is_some_and(|it| host_data::may_be_on_host(&it.value)))
        || has_data && (has_changed("nodes/") || has_changed(&store_key()))
}

/// Returns whether there is any data in host paths.
async fn update(view: View, reporter: &Reporter, workers: &WorkerThreads) -> Result<bool, Status> {
    let bytes = usize::try_from(view.value_bytes()).unwrap_or(usize::MAX);
    let decide = move || {
        let found = host_data::find(&view);
        let places = Places::updated(&view, &found);
        let has_own = found.keys().any(|data| !data.is_on_each_machine());
        let mut requests = Vec::from_iter(places.request(&view));
        requests.extend(places.questions(&view, &found));
        (has_own || !places.0.is_empty(), requests)
    };
    let decided = workers.run(bytes, decide).await;
    let (has_data, requests) = decided.map_err(|error| Status::internal(error.to_string()))?;
    for request in requests {
        reporter.write(request).await?;
    }
    Ok(has_data)
}
