//! Helpers for `folders.rs` and `moves.rs`: access to the cluster's state, to the disk and to the object store.

use std::rc::Rc;
use std::time::Duration;

use actix::Recipient;
use k8s_openapi::api::core::v1::PersistentVolume;
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_control::{EventSource, Level, event};
use kagero_env::clock::Clock;
use kagero_env::entropy::Entropy;
use kagero_env::objects::Objects;
use kagero_env::runtime::ContainerRuntime;
use kagero_env::worker_threads::LONG_BYTES_MIN;
use kagero_store::View;
use tokio::sync::Mutex;

use crate::protocol::messages::{Consistency, GetView, Submit, Watch};

/// The delay between attempts to read the state while this node has not joined a cluster yet.
const JOIN_RETRY_DELAY: Duration = Duration::from_millis(500);
/// The pause for each [`LONG_BYTES_MIN`] bytes of decoded objects. Decoding them takes about half of this time.
const DECODE_PAUSE: Duration = Duration::from_millis(2);

/// Limits how fast tasks decode objects on the node's main thread. Clones share the limit, and their tasks take turns.
/// The value is the number of bytes since the last pause.
#[derive(Clone, Default)]
pub(super) struct DecodeLimiter(Rc<Mutex<usize>>);

impl DecodeLimiter {
    /// Waits until the caller may decode this many bytes.
    pub(super) async fn wait(&self, bytes: usize) {
        let mut counted = self.0.lock().await;
        *counted += bytes;
        let pauses = (*counted / LONG_BYTES_MIN) as u32;
        if pauses > 0 {
            *counted = 0;
            tokio::time::sleep(DECODE_PAUSE * pauses).await;
        }
    }
}

/// The dependencies of the tasks that manage this node's volumes.
#[derive(Clone)]
pub struct Dependencies {
    /// This node's name.
    pub node: String,
    /// Creates and removes the volumes' folders.
    pub runtime: Rc<dyn ContainerRuntime>,
    /// The object store, which holds volumes while they move between nodes.
    pub objects: Option<Rc<dyn Objects>>,
    /// Returns this node's copy of the cluster's state.
    pub read: Recipient<GetView>,
    /// Reports changes of the state.
    pub watch: Recipient<Watch>,
    /// Submits writes to the cluster.
    pub submit: Recipient<Submit>,
    /// The clock for Events.
    pub clock: Rc<dyn Clock>,
    /// Random numbers for the names of Events.
    pub entropy: Entropy,
}

impl Dependencies {
    /// Waits until this node has a copy of the state, and returns the copy. Returns `None` if the node is stopping.
    pub(super) async fn view(&self) -> Option<View> {
        loop {
            match self
                .read
                .send(GetView(Consistency::AtLeast(0)))
                .await
                .ok()?
            {
                Ok(view) => return Some(view),
                Err(_) => tokio::time::sleep(JOIN_RETRY_DELAY).await,
            }
        }
    }

    /// Reads the StorageClass with this name.
    pub(super) async fn storage_class(&self, name: &str) -> Result<StorageClass, String> {
        let view = self.read.send(GetView(Consistency::AtLeast(0))).await;
        let view = view.ok().and_then(Result::ok);
        let key = format!("storageclasses.storage.k8s.io//{name}");
        let record = view.as_ref().and_then(|view| view.get(&key));
        let record =
            record.ok_or_else(|| format!("storageclass.storage.k8s.io {name:?} not found"))?;
        serde_json::from_slice(&record.value).map_err(|error| error.to_string())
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
        let source = EventSource {
            component: "local-path-provisioner",
            api_version: "v1",
            kind,
            meta,
        };
        let message = format!("node {}: {message}", self.node);
        let (now, mut entropy) = (self.clock.wall_time(), self.entropy.clone());
        let event = event(source, level, reason, &message, now, &mut entropy);
        self.submit.do_send(Submit(vec![event]));
    }
}

/// The name of a volume's folder.
pub(super) fn folder_of(volume: &PersistentVolume) -> Option<&str> {
    let source = volume.spec.as_ref()?.local.as_ref()?;
    source.path.rsplit('/').next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn tasks_that_decode_large_objects_take_turns() {
        let (limiter, start) = (DecodeLimiter::default(), tokio::time::Instant::now());
        limiter.wait(1_000).await;
        assert_eq!(start.elapsed(), Duration::ZERO);
        futures::future::join_all((0..10).map(|_| limiter.wait(LONG_BYTES_MIN))).await;
        assert!(start.elapsed() >= DECODE_PAUSE * 10);
    }
}
