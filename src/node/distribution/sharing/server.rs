//! [`BlobServer`] answers other nodes' requests about the blobs of public images.

use std::cell::{Cell, RefCell};
use std::future::pending;
use std::io;

use bytes::Bytes;
use futures::future::LocalBoxFuture;
use kagero_epochs::membership::workers::{WorkerService, owns_node_name};
use kagero_images::{BlobCache, Digest};
use kagero_interfaces::frames::{self, Budget, Inbox, Outbox};
use kagero_interfaces::network::{BoxStream, PeerRole};
use kagero_interfaces::volumes::run_blocking;
use kagero_protocol::blob_sharing::{BlobRequest, FromAsker, Grant, Holder, ToAsker, TurnRequest};
use kagero_protocol::images::BLOB_CHUNK_BYTES;
use kagero_protocol::registration::decode_registered_node;
use kagero_protocol::roles::Role;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::read_blob;
use super::tracker::{Ticket, Tracker};

/// How many small blobs, and how many large ones, the leader passes on to workers at once. Each takes a megabyte.
const RELAYS_MAX: usize = 8;
/// A small blob does not queue behind large ones, because its asker waits less long.
const SMALL_BYTES_MAX: u64 = 16 << 20;
/// An asker sends two tiny frames.
const FRAME_BYTES_MAX: usize = 1 << 10;
/// The most that the tracker keeps of a text from a request: a name or a URL.
const TEXT_BYTES_MAX: usize = 512;

/// The tracker, which is asked while this node leads, and this node's cached blobs.
pub struct BlobServer {
    cache: Option<BlobCache>,
    workers: WorkerService,
    budget: Budget,
    tracker: RefCell<Tracker>,
    small_relays: Semaphore,
    large_relays: Semaphore,
}

/// Releases its ticket when it is dropped.
struct Place<'a> {
    tracker: &'a RefCell<Tracker>,
    ticket: Ticket,
    has_kept: bool,
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut tracker = self.tracker.borrow_mut();
        tracker.release(&self.ticket, self.has_kept, Instant::now());
    }
}

impl BlobServer {
    /// Without a `cache`, the node holds no blobs.
    pub fn new(cache: Option<BlobCache>, workers: WorkerService, budget: Budget) -> Self {
        Self {
            cache,
            workers,
            budget,
            tracker: RefCell::default(),
            small_relays: Semaphore::new(RELAYS_MAX),
            large_relays: Semaphore::new(RELAYS_MAX),
        }
    }

    /// Serves a connection for as long as the other end keeps its role.
    pub fn serve<'a>(
        &'a self,
        stream: BoxStream,
        peer_role: &'a PeerRole,
        request: BlobRequest,
    ) -> LocalBoxFuture<'a, ()> {
        Box::pin(async move {
            let role = self.workers.role(peer_role);
            let required_role = match request {
                BlobRequest::Read(_) => Role::Member,
                BlobRequest::Turn(_) | BlobRequest::Announce(..) => Role::Worker,
            };
            if role < required_role {
                return;
            }
            let (outbox, mut inbox) = frames::open_with_budget(stream, &self.budget);
            inbox.limit_frame_size(FRAME_BYTES_MAX);
            tokio::select! {
                biased;
                () = self.answer(&outbox, &mut inbox, peer_role, request) => {}
                () = self.workers.until_role_changes(peer_role, role) => {}
            }
        })
    }

    async fn answer(
        &self,
        outbox: &Outbox<ToAsker>,
        inbox: &mut Inbox<FromAsker>,
        peer_role: &PeerRole,
        request: BlobRequest,
    ) {
        match request {
            BlobRequest::Turn(request) => {
                let Some(asker) = self.checked(request.asker, peer_role) else {
                    return;
                };
                let request = TurnRequest {
                    asker,
                    registry: shortened(request.registry),
                    failed_holder: request.failed_holder.map(shortened),
                    ..request
                };
                let (blob, is_worker) = (request.blob.clone(), *peer_role != PeerRole::Member);
                let (size, now) = (request.size, Instant::now());
                let (ticket, grant) = self.tracker.borrow_mut().enqueue(request, is_worker, now);
                let mut place = Place {
                    tracker: &self.tracker,
                    ticket,
                    has_kept: false,
                };
                let granting = async {
                    let grant = grant.await.expect("the ticket is not released yet");
                    send(outbox, ToAsker::Grant(grant.clone())).await;
                    if is_worker && let Grant::Neighbour { holder, .. } = grant {
                        self.relay(outbox, &holder, blob, size).await;
                    }
                };
                place.has_kept = until_asker_leaves(inbox, granting).await;
            }
            BlobRequest::Read(blob) => {
                let sending = async {
                    let error = self.send_blob(outbox, blob).await.err();
                    send(outbox, ToAsker::End(error.map(|error| error.to_string()))).await;
                };
                until_asker_leaves(inbox, sending).await;
            }
            BlobRequest::Announce(holder, blobs) => {
                let Some(holder) = self.checked(holder, peer_role) else {
                    return;
                };
                let now = Instant::now();
                self.tracker.borrow_mut().announce(holder, blobs, now);
                until_asker_leaves(inbox, send(outbox, ToAsker::End(None))).await;
            }
        }
    }

    async fn send_blob(&self, outbox: &Outbox<ToAsker>, blob: Digest) -> io::Result<()> {
        let cache = self.cache.clone().ok_or(io::ErrorKind::NotFound)?;
        let now = self.workers.clock.wall_time().into();
        let mut cached = run_blocking(move || cache.open(&blob, now)).await?;
        loop {
            let chunk;
            (chunk, cached) =
                run_blocking(move || (cached.next_chunk(BLOB_CHUNK_BYTES), cached)).await;
            let chunk = Bytes::from(chunk?);
            if chunk.is_empty() || !send(outbox, ToAsker::Chunk(chunk)).await {
                return Ok(());
            }
        }
    }

    /// Passes at most `size` bytes on to a worker.
    async fn relay(&self, outbox: &Outbox<ToAsker>, holder: &Holder, blob: Digest, size: u64) {
        let relays = if size <= SMALL_BYTES_MAX {
            &self.small_relays
        } else {
            &self.large_relays
        };
        let _permit = relays.acquire().await;
        let passed = Cell::new(0);
        let pass_on = async |chunk: Bytes| {
            passed.update(|bytes| bytes + chunk.len() as u64);
            passed.get() <= size && send(outbox, ToAsker::Chunk(chunk)).await
        };
        let read = read_blob(&*self.workers.network, &holder.address, blob, pass_on).await;
        // The cause stays here: it would tell a worker what listens at an address.
        let reason = read.err().map(|error| {
            tracing::debug!(holder = holder.node, %error, "cannot pass a part of an image on to a worker");
            "the leader could not read it there".to_owned()
        });
        send(outbox, ToAsker::End(reason)).await;
    }

    /// What a member says about itself. A worker is what its certificate and its Node say; `None` if it has no Node.
    fn checked(&self, holder: Holder, peer_role: &PeerRole) -> Option<Holder> {
        let PeerRole::Worker(worker) = peer_role else {
            return Some(holder);
        };
        let view = self.workers.view().ok()?;
        let record = view.get(&format!("nodes//{}", worker.node))?;
        let (_, _, contact) = decode_registered_node(&record.value)?;
        owns_node_name(&view, worker).then_some(Holder {
            node: contact.name,
            address: contact.address,
        })
    }
}

/// Returns false if the connection has ended, which its inbox reports too.
async fn send(outbox: &Outbox<ToAsker>, frame: ToAsker) -> bool {
    outbox.send_when_ready(&frame).await.is_ok()
}

/// Runs `work`, and waits until the asker ends the request. Returns whether it has kept the blob.
async fn until_asker_leaves(inbox: &mut Inbox<FromAsker>, work: impl Future) -> bool {
    let listening = async {
        while let Some(Ok(frame)) = inbox.next().await {
            match frame {
                FromAsker::Kept => return true,
                FromAsker::Call { .. } => {}
            }
        }
        false
    };
    let working = async {
        work.await;
        pending().await
    };
    tokio::select! {
        biased;
        has_kept = listening => has_kept,
        never = working => never,
    }
}

fn shortened(text: String) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}
