//! [`PodStreams`] limits the memory that a node spends on the logs and streams (`exec`, `attach`,
//! `port-forward`, proxy) of its own pods.
//!
//! The API limits the clients of each node. But the clients of all nodes may use the pods of one node.

use std::future::poll_fn;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::Poll;

use actix::Addr;
use futures::FutureExt;
use kagero_api::logs::serve_log;
use kagero_api::streams::serve_stream;
use kagero_interfaces::clock::Clock;
use kagero_interfaces::exec::{ExecError, ExecOutput};
use kagero_interfaces::frames::{Inbox, Outbox};
use kagero_interfaces::memory::{Class, Memory, STREAM_BYTES};
use kagero_interfaces::weak_map::WeakMap;
use kagero_local_pods::worker::agent::NodeAgent;
use kagero_protocol::messages::OpenLog;
use kagero_protocol::streams::{FromPod, OpenStream};
use kagero_protocol::wire::{FromDialler, FromListener};
use kagero_resource::Status;

/// Each pod may have this many streams even above the node's limit. So the clients of one pod cannot block the others,
/// such as a webhook's pod.
const STREAMS_PER_POD_MIN: usize = 4;
const LIMIT_MESSAGE: &str = "too many logs and streams are open on the pod's node";

/// Serves logs and streams. Cheap to clone.
#[derive(Clone)]
pub struct PodStreams {
    memory: Memory,
    /// Has one weak reference for each stream. A pod's value has one reference for each stream of that pod.
    pods: Rc<WeakMap<()>>,
}

/// Counts one stream until it is dropped.
struct Slot<'a> {
    memory: &'a Memory,
    of_node: Weak<WeakMap<()>>,
    of_pod: Arc<()>,
}

impl PodStreams {
    /// `memory` sets the limit.
    pub fn new(_clock: Rc<dyn Clock>, memory: Memory) -> Self {
        Self {
            memory,
            pods: Rc::default(),
        }
    }

    /// Sends a log to another node, until the log ends or exceeds the limit.
    pub(super) async fn serve_log(
        &self,
        agent: Addr<NodeAgent>,
        open: OpenLog,
        outbox: &Outbox<FromListener>,
        inbox: &mut Inbox<FromDialler>,
    ) {
        let slot = self.add(&open.uid);
        let serving = Box::pin(serve_log(agent.recipient(), open, outbox, inbox));
        if !slot.run(serving).await {
            let status = Status::too_many_requests(LIMIT_MESSAGE, 1);
            // An error means that the client has disconnected.
            let _ = outbox.send(&FromListener::LogEnded(Some(status)));
        }
    }

    /// Relays between a pod and another node, until the stream ends or exceeds the limit.
    pub(super) async fn serve_stream(
        &self,
        agent: Addr<NodeAgent>,
        open: OpenStream,
        outbox: &Outbox<FromListener>,
        inbox: &mut Inbox<FromDialler>,
    ) {
        let slot = self.add(&open.uid);
        let last_frame = if slot.is_allowed() {
            let serving = Box::pin(serve_stream(agent.recipient(), open, outbox, inbox));
            if slot.run(serving).await {
                return;
            }
            let error = ExecError::Engine(LIMIT_MESSAGE.to_owned());
            FromPod::Output(ExecOutput::Ended(Err(error)))
        } else {
            FromPod::Refused(Status::too_many_requests(LIMIT_MESSAGE, 1))
        };
        // An error means that the client has disconnected.
        let _ = outbox.send(&FromListener::Stream(last_frame));
    }

    fn add(&self, pod_uid: &str) -> Slot<'_> {
        Slot {
            memory: &self.memory,
            of_node: Rc::downgrade(&self.pods),
            of_pod: self.pods.get_or_create(pod_uid, || ()),
        }
    }
}

impl Slot<'_> {
    fn is_allowed(&self) -> bool {
        let bytes = self.of_node.weak_count() * STREAM_BYTES;
        self.memory.fits(Class::PodStreams, bytes)
            || Arc::strong_count(&self.of_pod) <= STREAMS_PER_POD_MIN
    }

    /// Runs `serving`. Returns false if the limit has ended it.
    ///
    /// The limit is checked in each poll, because it is lower while memory is short. A client could otherwise open its
    /// streams first and fill their buffers later.
    async fn run(self, mut serving: impl Future<Output = ()> + Unpin) -> bool {
        let limited = poll_fn(|cx| {
            if self.is_allowed() {
                serving.poll_unpin(cx).map(|()| true)
            } else {
                Poll::Ready(false)
            }
        });
        limited.await
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use kagero_interfaces::clock::SystemClock;
    use kagero_interfaces::memory::LIMIT_DIVISOR;

    use super::*;

    const STREAMS_MAX: usize = 1_024;

    #[tokio::test(start_paused = true)]
    async fn a_shortage_ends_the_streams_above_the_lowered_limit_but_not_those_of_another_pod() {
        let (memory, set_short) = Memory::for_test();
        let streams = PodStreams::new(Rc::new(SystemClock::new()), memory);
        let open = |pod_uid: &str| Box::pin(streams.add(pod_uid).run(pending()));
        let mut busy: Vec<_> = (0..STREAMS_MAX).map(|_| open("busy")).collect();
        assert!(busy.iter_mut().all(|one| one.now_or_never().is_none()));
        assert_eq!(open("busy").now_or_never(), Some(false));

        let mut quiet = open("quiet");
        set_short(true);
        assert_eq!(quiet.as_mut().now_or_never(), None);
        busy.retain_mut(|one| one.now_or_never().is_none());
        assert_eq!(busy.len() + 1, STREAMS_MAX / LIMIT_DIVISOR);
        drop((busy, quiet));
        assert_eq!(Rc::weak_count(&streams.pods), 0);
        assert_eq!(Arc::strong_count(&streams.add("busy").of_pod), 1);
    }
}
