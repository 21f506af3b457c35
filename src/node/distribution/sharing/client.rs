//! [`BlobClient`] gets this node's pulls their turns and blobs, and tells the leader which blobs this node holds.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::Recipient;
use futures::FutureExt;
use kagero_images::{BlobCache, Digest, Neighbours, Transfer, Turn, Want};
use kagero_interfaces::network::Network;
use kagero_interfaces::task::spawn;
use kagero_interfaces::timers;
use kagero_interfaces::volumes::run_blocking;
use kagero_protocol::blob_sharing::{
    ANNOUNCED_BLOBS_MAX, BlobConnection, BlobRequest, FromAsker, Grant, Holder, ToAsker,
    TurnRequest, request_blobs,
};
use kagero_protocol::current_leader::{CurrentLeader, GetCurrentLeader};
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::replica::StoreHandle;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::{Instant, sleep};

use super::tracker::ANNOUNCE_INTERVAL;
use super::{SharingError, forward_chunks, next_frame, read_blob};

/// How often a holder looks whether the cluster has a new leader.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How often a pull asks for one turn, which takes a minute if there is no leader.
const ATTEMPTS_MAX: usize = 15;
/// The chunks that wait for the disk.
const BUFFERED_CHUNKS_MAX: usize = 2;

/// This node as an asker and a holder.
pub struct BlobClient {
    own: Holder,
    cache: BlobCache,
    network: Rc<dyn Network>,
    session: Recipient<GetCurrentLeader>,
    /// Wakes the announcements.
    has_kept: Notify,
}

impl BlobClient {
    /// Starts the client, and returns the image store's end of it.
    pub fn start(
        own: Holder,
        cache: BlobCache,
        network: Rc<dyn Network>,
        session: Recipient<GetCurrentLeader>,
        cluster_view: watch::Receiver<Option<ClusterView>>,
    ) -> Neighbours {
        let client = Rc::new(Self {
            own,
            cache,
            network,
            session,
            has_kept: Notify::new(),
        });
        spawn(Rc::clone(&client).keep_announcing());
        let (wants, mut queue) = mpsc::unbounded_channel();
        spawn(async move {
            while let Some(want) = queue.recv().await {
                spawn(Rc::clone(&client).serve(want));
            }
        });
        let is_alone = |cluster: &ClusterView| cluster.view.range("nodes//").nth(1).is_none();
        Neighbours {
            exist: Arc::new(move || !cluster_view.is(is_alone)),
            wants,
        }
    }

    /// Accompanies one turn, until the pull ends it.
    async fn serve(self: Rc<Self>, mut want: Want) {
        let request = TurnRequest {
            asker: self.own.clone(),
            registry: want.registry,
            blob: want.blob.clone(),
            size: want.size,
            failed_holder: want.failed_holder,
        };
        let granted = tokio::select! {
            biased;
            () = want.reply.closed() => return,
            granted = self.await_grant(request) => granted,
        };
        let ((outbox, mut inbox), grant) = match granted {
            Ok(granted) => granted,
            Err(error) => {
                tracing::info!(%error, "cannot ask the leader which node has an image; asking its registry");
                return;
            }
        };
        let (sender, chunks) = mpsc::channel(BUFFERED_CHUNKS_MAX);
        let (transfer, source) = match grant {
            Grant::Registry => (None, None),
            Grant::Neighbour {
                holder,
                should_keep,
            } => {
                let transfer = Transfer {
                    holder: holder.node.clone(),
                    should_keep,
                    chunks,
                };
                (Some(transfer), Some(holder))
            }
        };
        let (kept, mut ending) = oneshot::channel();
        // If the pull has gone, `ending` says so.
        drop(want.reply.send(Turn { transfer, kept }));
        let receiving = async {
            // The pull checks the blob when this sender is dropped.
            let sender = sender;
            let Some(holder) = source else { return };
            let pass_on = async |chunk| sender.send(chunk).await.is_ok();
            let received = if self.network.is_worker() {
                forward_chunks(&mut inbox, pass_on).await
            } else {
                read_blob(&*self.network, &holder.address, want.blob, pass_on).await
            };
            if let Err(error) = received {
                tracing::info!(holder = holder.node, %error, "cannot get a part of an image from another node");
            }
        };
        let ended = tokio::select! {
            biased;
            ended = &mut ending => ended,
            () = receiving => ending.await,
        };
        if ended.is_ok() {
            // If that leader has gone, the next one gets an announcement.
            drop(outbox.send(&FromAsker::Kept));
            self.has_kept.notify_one();
            while let Some(Ok(_)) = inbox.next().await {}
        }
    }

    /// Goes on through elections.
    async fn await_grant(
        &self,
        request: TurnRequest,
    ) -> Result<(BlobConnection, Grant), SharingError> {
        let mut leader = self.leader().await;
        for _ in 0..ATTEMPTS_MAX {
            let request = BlobRequest::Turn(request.clone());
            if let Some(leader) = &leader {
                match self.ask(leader, request).await {
                    Ok((connection, ToAsker::Grant(grant))) => return Ok((connection, grant)),
                    Ok(_) => return Err(SharingError::WrongFrame),
                    Err(error) if error.may_pass() => {
                        tracing::debug!(%error, "cannot ask the leader which node has an image; trying again");
                    }
                    Err(error) => return Err(error),
                }
            }
            // The pause comes after the look, so that the holders reach a new leader first.
            leader = self.leader().await;
            sleep(2 * LEADER_CHECK_INTERVAL).await;
        }
        Err(SharingError::NoLeader)
    }

    /// Announces the cached blobs to each new leader, after each new blob, and from time to time. Sleeps while there are none.
    async fn keep_announcing(self: Rc<Self>) {
        let mut last: Option<(CurrentLeader, Instant)> = None;
        loop {
            let is_due = |leader: &CurrentLeader| {
                last.as_ref()
                    .is_none_or(|(told, at)| told != leader || at.elapsed() >= ANNOUNCE_INTERVAL)
            };
            let leader = self.leader().await;
            let has_leader = leader.is_some();
            if let Some(leader) = leader.filter(is_due) {
                let blobs = self.cached_blobs().await;
                if blobs.is_empty() {
                    self.has_kept.notified().await;
                    continue;
                }
                let request = BlobRequest::Announce(self.own.clone(), blobs);
                let error = self.ask(&leader, request).await.err();
                if let Some(error) = &error {
                    tracing::debug!(%error, "cannot tell the leader which images this node shares");
                }
                let is_settled = error.is_none_or(|error| !error.may_pass());
                last = is_settled.then(|| (leader, Instant::now()));
            }
            timers::sleep(LEADER_CHECK_INTERVAL).await;
            // A leader that returns may be a new process.
            if self.has_kept.notified().now_or_never().is_some() || !has_leader {
                last = None;
            }
        }
    }

    async fn cached_blobs(&self) -> Vec<Digest> {
        let cache = self.cache.clone();
        let mut blobs = run_blocking(move || cache.list()).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot list the folder `cache` of --image-dir, so this node shares no images");
            Vec::new()
        });
        blobs.truncate(ANNOUNCED_BLOBS_MAX);
        blobs
    }

    async fn leader(&self) -> Option<CurrentLeader> {
        let leader = self.session.send(GetCurrentLeader).await.ok()?;
        leader.filter(|leader| !leader.address.is_empty())
    }

    /// Sends a request, and waits for the first frame of the answer.
    async fn ask(
        &self,
        leader: &CurrentLeader,
        request: BlobRequest,
    ) -> Result<(BlobConnection, ToAsker), SharingError> {
        let (outbox, mut inbox) = request_blobs(&*self.network, &leader.address, request).await?;
        let frame = next_frame(&mut inbox).await?;
        Ok(((outbox, inbox), frame))
    }
}
