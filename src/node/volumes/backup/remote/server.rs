//! [`DepotServer`] moves frames between a connection and the [`Lender`]. It shares Raft's lane, so all connections take
//! turns with each frame, and it looks into no piece.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use futures::future::LocalBoxFuture;
use kagero_interfaces::frames::{self, Budget, Inbox, Outbox};
use kagero_interfaces::lanes::OnLane;
use kagero_interfaces::network::{BoxStream, PeerRole};
use kagero_interfaces::repositories::Failure;
use kagero_protocol::roles::Role;
use tokio::time::timeout;

use super::lender::{Lender, Loan};
use super::{Ask, PIECE_BYTES_MAX, Replied, Reply, TRANSFER_TIMEOUT, in_pieces};
use kagero_epochs::membership::workers::WorkerService;

/// A piece, and its wrapping.
const FRAME_BYTES_MAX: usize = PIECE_BYTES_MAX + 64;
/// The largest file that a node may write. The member holds it in memory.
const FILE_BYTES_MAX: usize = 32 << 20;
/// What a piece takes in memory beside its bytes, so that empty ones count too.
const PIECE_OVERHEAD_BYTES: usize = 64;
/// The connections of one node: a restore for each of 110 pods, and some backups.
const CONNECTIONS_MAX: usize = 128;

/// Serves the connections of [`RemoteDepot`](super::RemoteDepot).
pub struct DepotServer {
    lender: OnLane<Lender>,
    workers: WorkerService,
    budget: Budget,
    /// By node. Each of its connections holds a clone.
    seats: RefCell<BTreeMap<String, Rc<()>>>,
}

impl DepotServer {
    /// `workers` and `budget` are those of the peer port.
    pub fn new(lender: OnLane<Lender>, workers: WorkerService, budget: Budget) -> Self {
        Self {
            lender,
            workers,
            budget,
            seats: RefCell::default(),
        }
    }

    /// Serves a connection until it ends, or its worker is revoked. `named` counts only for a node with the secret.
    pub fn serve(
        &self,
        stream: BoxStream,
        peer: PeerRole,
        named: String,
    ) -> LocalBoxFuture<'_, ()> {
        Box::pin(async move {
            let worker = match &peer {
                PeerRole::Unauthenticated => return,
                PeerRole::Member => None,
                PeerRole::Worker(worker) => Some((**worker).clone()),
            };
            let node = worker.as_ref().map_or(named, |worker| worker.node.clone());
            let (outbox, mut inbox) = frames::open_with_budget(stream, &self.budget);
            outbox.relax();
            inbox.limit_frame_size(FRAME_BYTES_MAX);
            let role = self.workers.role(&peer);
            let _seat = match self.seat(&node, role) {
                Ok(seat) => seat,
                // A node that has left needs no reason.
                Err(cause) => return drop(outbox.send(&Reply::Failed(Failure::Machine(cause)))),
            };
            let lend = move |lender| {
                std::future::ready(OnLane::new(Rc::new(Loan::new(lender, node, worker))))
            };
            let Ok(loan) = self.lender.call(lend).await else {
                return;
            };
            tokio::select! {
                biased;
                () = self.workers.until_role_changes(&peer, role) => {}
                _ = self.converse(&loan, &outbox, &mut inbox) => {}
            }
        })
    }

    fn seat(&self, node: &str, role: Role) -> Result<Rc<()>, String> {
        if role == Role::Unauthenticated {
            return Err(
                "it has no state yet, or this node was revoked, or its certificate has ended"
                    .to_owned(),
            );
        }
        let mut seats = self.seats.borrow_mut();
        seats.retain(|_, seat| Rc::strong_count(seat) > 1);
        let seat = seats.entry(node.to_owned()).or_default();
        if Rc::strong_count(seat) > CONNECTIONS_MAX {
            return Err(format!(
                "this node has {CONNECTIONS_MAX} backups and restores in progress there"
            ));
        }
        Ok(seat.clone())
    }

    /// Returns when the connection must end.
    async fn converse(
        &self,
        loan: &OnLane<Loan>,
        outbox: &Outbox<Reply>,
        inbox: &mut Inbox<Ask>,
    ) -> Option<()> {
        let mut room_bytes = 0;
        loop {
            let received = timeout(TRANSFER_TIMEOUT, self.receive(inbox, room_bytes));
            let (ask, file) = received.await.ok()??;
            let Some(file) = file else {
                let text = format!(
                    "a member takes no file of more than {} MiB for a backup",
                    FILE_BYTES_MAX >> 20
                );
                return outbox.send(&Reply::Failed(Failure::Refused(text))).ok();
            };
            let is_reserving = matches!(ask, Ask::Reserve);
            let (replied, _turn) = tokio::select! {
                biased;
                answered = loan.call(move |loan| loan.answer(ask, file)) => answered.ok()?,
                // A node that waits sends nothing, so it has left.
                _ = inbox.next() => return None,
            };
            let has_room = is_reserving && matches!(replied.0, Reply::Done);
            room_bytes = if has_room { FILE_BYTES_MAX } else { 0 };
            timeout(TRANSFER_TIMEOUT, self.send(outbox, replied))
                .await
                .ok()??;
        }
    }

    /// The next request, and the pieces before it, unless they need more than the room.
    async fn receive(
        &self,
        inbox: &mut Inbox<Ask>,
        room_bytes: usize,
    ) -> Option<(Ask, Option<Vec<Bytes>>)> {
        let (mut file, mut bytes) = (Vec::new(), 0_usize);
        loop {
            self.workers.queue.wait().await;
            match inbox.next().await?.ok()? {
                Ask::Piece(piece) => {
                    bytes = bytes.saturating_add(piece.len() + PIECE_OVERHEAD_BYTES);
                    file.extend((bytes <= room_bytes).then_some(piece));
                }
                ask => return Some((ask, (bytes <= room_bytes).then_some(file))),
            }
        }
    }

    async fn send(&self, outbox: &Outbox<Reply>, (reply, parts): Replied) -> Option<()> {
        for frame in in_pieces(&parts).map(Reply::Piece).chain([reply]) {
            self.workers.queue.wait().await;
            outbox.send_when_ready(&frame).await.ok()?;
        }
        Some(())
    }
}
