//! Sends a lane's proposals and linearizable reads to Raft's lane in batches. Waking a thread costs more than a read.

use std::time::Duration;

use actix::dev::{MessageResponse, OneshotSender};
use actix::{Actor, Addr};
use kagero_interfaces::task::spawn;
use kagero_protocol::messages::GetView;
use kagero_replica::cancellation::Cancellable;
use kagero_replica::raft::peer::{Propose, ProposeAll, RaftPeer};
use kagero_resource::Status;
use kagero_store::View;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::LeaderClient;
use super::commit::Outcomes;

/// A batch waits for the previous one to end, but no longer than this. So a slow network has many under way.
const WAIT_MAX: Duration = Duration::from_millis(2);

pub(crate) type Proposals = mpsc::UnboundedSender<(Propose, oneshot::Sender<Outcomes>)>;
pub(crate) type Reads = mpsc::UnboundedSender<oneshot::Sender<Result<View, Status>>>;

fn start<T: 'static, F: Future<Output = ()> + 'static>(
    run: impl Fn(Vec<T>) -> F + 'static,
) -> mpsc::UnboundedSender<T> {
    let (sender, mut items) = mpsc::unbounded_channel();
    spawn(async move {
        let mut batch = Vec::new();
        while items.recv_many(&mut batch, usize::MAX).await > 0 {
            // After the timeout, the task goes on.
            drop(timeout(WAIT_MAX, spawn(run(std::mem::take(&mut batch)))).await);
        }
    });
    sender
}

pub(crate) fn start_proposals(peer: Addr<RaftPeer>) -> Proposals {
    start(move |batch| {
        let decided = peer.send(ProposeAll(batch));
        // If the peer has ended, the replies are dropped, which means that the outcomes are unknown.
        async { decided.await.unwrap_or_default() }
    })
}

/// All reads of a batch began before it was sent, so one answer is linearizable for all.
pub(crate) fn start_reads(client: LeaderClient) -> Reads {
    start(move |replies: Vec<oneshot::Sender<Result<View, Status>>>| {
        let view = client.clone().read_linearizable();
        async move {
            let view = view.await;
            for reply in replies {
                // The reader may have given up.
                drop(reply.send(view.clone()));
            }
        }
    })
}

/// How [`GetView`] is answered.
pub enum ViewReply {
    /// With the next batch.
    Batched(Reads),
    /// By a task of its own.
    Alone(Cancellable<Result<View, Status>>),
}

impl<A: Actor> MessageResponse<A, GetView> for ViewReply {
    fn handle(self, ctx: &mut A::Context, reply: Option<OneshotSender<Result<View, Status>>>) {
        match self {
            // If the node is stopping, the reply is dropped, and the reader notices that.
            Self::Batched(reads) => drop(reply.map(|reply| reads.send(reply))),
            Self::Alone(work) => MessageResponse::<A, GetView>::handle(work, ctx, reply),
        }
    }
}
