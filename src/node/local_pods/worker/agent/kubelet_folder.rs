//! Links the pods' volumes into the kubelet's folder, but only while a container of this node reads that folder.
//!
//! A pod's links are made before each start of its containers. Those of all pods are made before a reader starts, and
//! for a leader's full set, which is how a new process finds a reader that runs already.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use futures::future::{LocalBoxFuture, ready};
use kagero_agent::{ContainerSpec, EventContent, Operation, Uid, VolumeLinks};
use kagero_interfaces::runtime::ContainerRuntime;
use kagero_protocol::node_messages::WritePodEvents;
use kagero_replica::tasks::spawn_task;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::NodeAgent;
use super::probes::encode_event;

/// How long a start waits for the links.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The agent's part in the kubelet's folder.
#[derive(Default)]
pub(super) struct KubeletFolder {
    has_reader: bool,
    /// Keeps older links from replacing newer ones.
    turn: Rc<Mutex<()>>,
}

impl NodeAgent {
    /// Call this after the agent has taken an assignment.
    pub(super) fn follow_folder_readers(&mut self, is_full: bool, ctx: &mut Context<Self>) {
        let folder = &mut self.kubelet_folder;
        let had_reader = std::mem::replace(&mut folder.has_reader, self.agent.has_folder_reader());
        if folder.has_reader && (is_full || !had_reader) {
            let (runtime, turn) = (Rc::clone(&self.runtime), Rc::clone(&folder.turn));
            let pods = self.agent.volume_links(None);
            spawn_task(ctx, async move {
                if let Err(message) = link(&*runtime, &turn, pods, None).await {
                    tracing::warn!("{message}");
                }
            });
        }
    }

    /// Makes the links that must exist before `operation`, and returns it. A failure is an Event, and stops no pod.
    pub(super) fn after_links(&self, operation: Operation) -> LocalBoxFuture<'static, Operation> {
        let mut spec = match operation {
            Operation::StartContainer(spec) if self.kubelet_folder.has_reader => spec,
            other => return Box::pin(ready(other)),
        };
        let uid = spec.pod.uid.as_str();
        let path = self.agent.folder_mount_path(uid, &spec.name);
        let pods = self.agent.volume_links(path.is_none().then_some(uid));
        let path = path.map(str::to_owned);
        let (runtime, events) = (Rc::clone(&self.runtime), self.events.clone());
        let turn = Rc::clone(&self.kubelet_folder.turn);
        Box::pin(async move {
            let reader = Some(&mut *spec).zip(path.as_deref());
            if let Err(message) = link(&*runtime, &turn, pods, reader).await
                && let Some(events) = events
            {
                events.do_send(WritePodEvents(vec![encode_event(EventContent {
                    pod: spec.pod.clone(),
                    is_warning: true,
                    reason: "VolumesNotLinked",
                    message,
                })]));
            }
            Operation::StartContainer(spec)
        })
    }
}

/// Makes the links of `pods`. Lets `reader`, a container that has the folder at this path, follow them.
async fn link(
    runtime: &dyn ContainerRuntime,
    turn: &Mutex<()>,
    pods: BTreeMap<Uid, VolumeLinks>,
    reader: Option<(&mut ContainerSpec, &str)>,
) -> Result<(), String> {
    let Some(store) = runtime.volume_store() else {
        return Ok(());
    };
    let work = async {
        let _turn = turn.lock().await;
        if let Some((spec, path)) = reader
            && let Some(mount) = spec.mounts.iter().find(|it| it.target == path)
        {
            let added = store.mounts_for_links(mount, &spec.mounts).await?;
            spec.mounts.extend(added);
        }
        store.link_volumes(pods).await
    };
    let result = timeout(TIMEOUT, work).await;
    result.unwrap_or_else(|late| Err(late.into())).map_err(|error| {
        format!(
            "a pod of this node reads the kubelet's folder, but will miss volumes there: {error}. Let the node write \
             to /var/lib/kubelet, and delete that pod"
        )
    })
}
