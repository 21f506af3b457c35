//! Sends a lane's proposals and linearizable reads to Raft's lane in batches. Waking a thread costs more than a read.

use std::time::Duration;

use actix::dev::{MessageResponse, OneshotSender};
use actix::{Actor, Addr};
use kagero_env::task::spawn;
use kagero_resource::Status;
use kagero_store::{Outcome, View};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;

use super::LeaderClient;
use super::commit::Outcomes;
use crate::cancellation::Cancellable;
use crate::protocol::messages::GetView;
use crate::raft::cluster_view::ClusterView;
use crate::raft::peer::{Propose, ProposeAll, RaftPeer};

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

/// A proposal is answered once this lane's state has it, so a writer reads its own write.
pub(crate) fn start_proposals(
    peer: Addr<RaftPeer>,
    cluster_view: watch::Receiver<Option<ClusterView>>,
) -> Proposals {
    start(move |batch: Vec<(Propose, oneshot::Sender<Outcomes>)>| {
        let (proposals, replies): (_, Vec<_>) = batch.into_iter().unzip();
        let (answer, mut cluster_view) = (peer.send(ProposeAll(proposals)), cluster_view.clone());
        async move {
            // Without an answer the replies are dropped, which means that the outcomes are unknown.
            let Ok(outcomes) = answer.await else { return };
            let revisions = outcomes
                .iter()
                .flatten()
                .filter_map(|outcome| match outcome {
                    Ok(Outcome::Committed { revision }) => Some(*revision),
                    _ => None,
                });
            let last = revisions.max().unwrap_or(0);
            let has_all = |state: &Option<ClusterView>| {
                state
                    .as_ref()
                    .is_none_or(|state| state.view.revision() >= last)
            };
            // These fail only if the node is stopping, or if the writer has given up.
            drop(cluster_view.wait_for(has_all).await);
            for (reply, outcomes) in replies.into_iter().zip(outcomes) {
                drop(reply.send(outcomes));
            }
        }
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
