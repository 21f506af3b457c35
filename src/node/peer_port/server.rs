//! The server for connections from other nodes. One task per connection checks that the sender may send a frame
//! (`wire/protocol/roles.rs`), and passes the frame to the actor that handles it.
//!
//! The connections are on Raft's lane. All but Raft's own form one group of tasks, so Raft does not queue behind them.
//!
//! A *member* is a node that has the cluster's secret. A *worker* is a less trusted node that joined with a token.

mod pod_streams;
mod router;

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use futures::future::LocalBoxFuture;
use kagero_distribution::follow::service::FollowerService;
use kagero_distribution::sharing::BlobServer;
use kagero_epochs::membership::workers::WorkerService;
use kagero_interfaces::connection_limiter::ConnectionLimiter;
use kagero_interfaces::fair_tasks::{FairTasks, TaskFlow};
use kagero_interfaces::frames::{Budget, ConnectionError, Inbox, Outbox, SendError};
use kagero_interfaces::lanes::OnLane;
use kagero_interfaces::network::{Listener, PeerRole};
use kagero_local_pods::worker::agent::NodeAgent;
use kagero_local_pods::worker::session::{
    LeaderSession, OUTBOX_CAPACITY, ReceivedFromLeader, SessionEnded, SessionOpened, SessionSlowed,
};
use kagero_protocol::dial::{Accepted, AcceptedConnection, Reads, receive_any_hello};
use kagero_protocol::inquiry::{self, Question};
use kagero_protocol::node_messages::POLL_MS;
use kagero_protocol::retired;
use kagero_protocol::roles::Role;
use kagero_protocol::streams::ToPod;
use kagero_protocol::wire::{
    Answer, Answered, Call, FromDialler, FromListener, ToCaller, ToLeader, ToNode,
};
use kagero_raft::PeerId;
use kagero_replica::raft::peer::receiving::Receiving;
use kagero_replica::raft::peer::{EnvelopesReceived, PeerIntroduced, RaftPeer};
use kagero_resource::Status;
use kagero_volumes::backup::remote::{DepotServer, Lender};
pub use pod_streams::PodStreams;
pub use router::PeerRouter;
use tokio::sync::{Notify, Semaphore, mpsc};
use tokio::time::Instant;

use super::mailbox_window::MailboxWindow;

/// The pause after a failed accept, so that the loop does not spin, for example while no file descriptor is free.
const ACCEPT_DELAY_MS: u64 = 100;

/// The maximum number of open connections: three from each of 5,000 nodes, plus a margin. Further connections wait
/// until one of these slots is free.
const CONNECTIONS_MAX: usize = 16_384;
/// The maximum number of unauthenticated connections. Each may use 150 KB of memory. A legitimate unauthenticated client
/// disconnects after one request.
const UNAUTHENTICATED_CONNECTIONS_MAX: usize = 512;
/// The number of connections reserved for members, so that workers cannot lock them out.
const SLOTS_RESERVED_FOR_MEMBERS: usize = 512;
/// The maximum number of connections from workers. At this limit, a new connection evicts a connection from the address
/// that has the most connections. So one worker cannot lock the other workers out.
const WORKER_CONNECTIONS_MAX: usize = CONNECTIONS_MAX / 2;
/// The maximum number of concurrent calls per connection. Further calls stay unread, which slows down the sender.
const CALLS_MAX: usize = 1_024;
/// The size limit of a request from a worker or an unauthenticated client. The limit is twice the size of the longest join
/// token. Without the limit, a frame could take a quarter of a second to decode.
const UNTRUSTED_FRAME_BYTES_MAX: usize = 32 << 10;

/// What the connections need.
pub struct PeerPort {
    /// This node's Raft peer.
    pub peer: Addr<RaftPeer>,
    /// This node's session with its leader.
    pub leader_session: Addr<LeaderSession>,
    /// Runs the containers.
    pub agent: Addr<NodeAgent>,
    /// Serves the logs and streams of this node's pods.
    pub pod_streams: PodStreams,
    /// Knows which workers are revoked.
    pub workers: WorkerService,
    /// Streams the state to nodes without a replica.
    pub followers: FollowerService,
    /// Counts the memory of frames that are arriving.
    pub budget: Budget,
    /// Answers calls.
    pub router: OnLane<PeerRouter>,
}

/// Like [`PeerPort::serve`], on the router's own lane.
pub async fn serve(listener: Box<dyn Listener>, router: PeerRouter) {
    let port = PeerPort {
        router: OnLane::new(Rc::new(router.clone())),
        budget: Budget::default(),
        peer: router.peer,
        leader_session: router.leader_session,
        agent: router.agent,
        pod_streams: router.pod_streams,
        workers: router.workers,
        followers: router.followers,
    };
    port.serve(listener).await;
}

impl PeerPort {
    /// Accepts connections from other nodes. Never returns.
    pub async fn serve(self, listener: Box<dyn Listener>) {
        let lender = OnLane::new(Rc::new(Lender::new(
            None,
            self.workers.cluster_view.clone(),
            0,
        )));
        let blobs = BlobServer::new(None, self.workers.clone(), self.budget.clone());
        self.serve_all(listener, lender, None, blobs).await;
    }

    /// Like [`Self::serve`], and serves the backups of other nodes' volumes, the questions about problems, and images.
    #[doc(hidden)]
    pub async fn serve_all(
        self,
        listener: Box<dyn Listener>,
        lender: OnLane<Lender>,
        monitor: Option<Recipient<Question>>,
        blobs: BlobServer,
    ) {
        let depot = Rc::new(DepotServer::new(
            lender,
            self.workers.clone(),
            self.budget.clone(),
        ));
        let (leave_group, mut raft_connections) = mpsc::unbounded_channel();
        kagero_interfaces::task::spawn_group(async move {
            // Accepting includes all TLS handshakes, so it must yield by its time.
            let tasks = FairTasks::start();
            tasks.spawn(
                TaskFlow::default(),
                accept(
                    listener,
                    Rc::new(self),
                    (depot, monitor, Rc::new(blobs)),
                    leave_group,
                ),
            );
            std::future::pending::<()>().await;
        });
        while let Some(connection) = raft_connections.recv().await {
            kagero_interfaces::task::spawn(connection);
        }
    }

    async fn answer(&self, id: u64, call: Call, peer_role: &PeerRole, reads: Reads) -> Answered {
        let Call::Commit(commit) = call else {
            return Answered::new(id, self.route(call, peer_role).await);
        };
        let is_retired_form = !reads.warnings && retired::takes_warning(&commit);
        let mut committed = match router::commit(&self.peer, *commit).await {
            Ok(committed) => committed,
            Err(status) => return Answered::new(id, Err(status)),
        };
        if is_retired_form {
            retired::put_warning_among_outcomes(&mut committed);
        }
        Answered {
            id,
            answer: Ok(Answer::Committed(committed.outcomes)),
            warning: committed.warning,
        }
    }

    async fn route(&self, call: Call, peer_role: &PeerRole) -> Result<Answer, Status> {
        let peer_role = peer_role.portable();
        let answer = async move |router: Rc<PeerRouter>| {
            PeerRouter::clone(&router).answer(call, &peer_role()).await
        };
        self.router.call(answer).await?
    }
}

async fn accept(
    mut listener: Box<dyn Listener>,
    port: Rc<PeerPort>,
    (depot, monitor, blobs): (Rc<DepotServer>, Option<Recipient<Question>>, Rc<BlobServer>),
    leave_group: mpsc::UnboundedSender<LocalBoxFuture<'static, ()>>,
) {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let unauthenticated_limiter = ConnectionLimiter::new(UNAUTHENTICATED_CONNECTIONS_MAX);
    let worker_limiter = ConnectionLimiter::new(WORKER_CONNECTIONS_MAX);
    loop {
        let slot = slots.clone().acquire_owned().await;
        match listener.accept().await {
            Ok((stream, remote)) => {
                let (address, peer_role) = (remote.address, remote.peer_role);
                if !has_slot(&peer_role, slots.available_permits()) {
                    tracing::debug!(%address, "closed a connection to the peer port: the remaining slots are reserved for members");
                    continue;
                }
                let (port, budget) = (port.clone(), port.budget.clone());
                let (depot, monitor, blobs) = (depot.clone(), monitor.clone(), blobs.clone());
                let leave_group = leave_group.clone();
                let is_unauthenticated = peer_role == PeerRole::Unauthenticated;
                let is_member = peer_role == PeerRole::Member;
                let task = async move {
                    match receive_any_hello(stream, &budget).await {
                        Ok(Accepted::Backups(stream, node)) => {
                            depot.serve(stream, peer_role, node).await;
                        }
                        Ok(Accepted::Inquiry(stream, question)) => {
                            inquiry::serve(stream, &peer_role, question, monitor).await;
                        }
                        Ok(Accepted::Blobs(stream, request)) => {
                            blobs.serve(stream, &peer_role, request).await;
                        }
                        Ok(Accepted::General(
                            AcceptedConnection {
                                outbox,
                                mut inbox,
                                from,
                            },
                            reads,
                        )) => {
                            if !is_member {
                                inbox.limit_frame_size(UNTRUSTED_FRAME_BYTES_MAX);
                            }
                            // Only Raft's connections begin with an introduction.
                            let from = from.filter(|_| is_member);
                            let (peer, sender) = (port.peer.clone(), from.as_ref().map(|it| it.id));
                            let conversation = Box::pin(async move {
                                let _slot = slot;
                                let remote = (address, &peer_role);
                                converse(outbox, inbox, port, remote, reads, sender).await;
                            });
                            let Some(introduction) = from else {
                                return conversation.await;
                            };
                            peer.do_send(PeerIntroduced(introduction));
                            // This fails only while the node stops.
                            drop(leave_group.send(conversation));
                        }
                        // Debug level only. Otherwise any client could flood the log, and journald would drop important lines.
                        Err(error) if is_unauthenticated => {
                            tracing::debug!(%address, %error, "a stranger's connection to the peer port ended");
                        }
                        Err(error) => log_disconnect(&error, address),
                    }
                };
                if is_member {
                    kagero_interfaces::task::spawn(task);
                } else if is_unauthenticated {
                    kagero_interfaces::task::spawn(
                        unauthenticated_limiter.admit(address.ip(), task),
                    );
                } else {
                    kagero_interfaces::task::spawn(worker_limiter.admit(address.ip(), task));
                }
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a peer's connection");
                tokio::time::sleep(Duration::from_millis(ACCEPT_DELAY_MS)).await;
            }
        }
    }
}

/// Serves a connection after its hello, for as long as the other end keeps its role.
async fn converse(
    outbox: Outbox<FromListener>,
    inbox: Inbox<FromDialler>,
    port: Rc<PeerPort>,
    (address, peer_role): (SocketAddr, &PeerRole),
    reads: Reads,
    raft_sender: Option<PeerId>,
) {
    let role = port.workers.role(peer_role);
    let conversation = async {
        if role == Role::Unauthenticated {
            return answer_once(&outbox, inbox, port.clone(), peer_role).await;
        }
        serve_connection(
            outbox,
            inbox,
            port.clone(),
            (address, peer_role, role),
            reads,
            raft_sender,
        )
        .await;
    };
    tokio::select! {
        () = conversation => {}
        () = port.workers.until_role_changes(peer_role, role) => {}
    }
}

/// Whether a new connection is accepted while `free_slots` connection slots are left.
fn has_slot(peer_role: &PeerRole, free_slots: usize) -> bool {
    *peer_role == PeerRole::Member || free_slots >= SLOTS_RESERVED_FOR_MEMBERS
}

/// Logs why a connection ended. Disconnects are normal, but invalid data indicates another version, or a client that is
/// not a Kagero node.
fn log_disconnect(error: &ConnectionError, address: SocketAddr) {
    if let ConnectionError::Incompatible(incompatibility) = error {
        incompatibility.log_once(address.ip());
    } else if error.is_protocol_error() {
        tracing::warn!(%address, %error, "closed a connection to the peer port: it sent data that no node of this version sends");
    } else {
        tracing::debug!(%address, %error, "a connection to the peer port ended");
    }
}

/// Answers the single request that an unauthenticated client may send.
async fn answer_once(
    outbox: &Outbox<FromListener>,
    mut inbox: Inbox<FromDialler>,
    port: Rc<PeerPort>,
    peer_role: &PeerRole,
) {
    if let Some(Ok(FromDialler::Call { id, call })) = inbox.next().await {
        let answer = match call.required_role() {
            Role::Unauthenticated => port.route(call, peer_role).await,
            Role::Worker | Role::Member => Err(not_allowed(peer_role)),
        };
        reply(outbox, Answered::new(id, answer)).await;
    }
}

/// Serves one connection until it ends. `peer_role` is the role in the remote node's certificate. `role` is the role
/// that applies now, which is lower if the node was revoked.
async fn serve_connection(
    outbox: Outbox<FromListener>,
    mut inbox: Inbox<FromDialler>,
    port: Rc<PeerPort>,
    (address, peer_role, role): (SocketAddr, &PeerRole, Role),
    reads: Reads,
    raft_sender: Option<PeerId>,
) {
    let outbox = Rc::new(outbox);
    let call_permits = Arc::new(Semaphore::new(CALLS_MAX));
    let (closed, mut has_warned) = (Rc::new(Notify::new()), false);
    let (mut window, mut slowdown) = (MailboxWindow::default(), 1);
    let (agent, streams) = (port.agent.clone(), port.pod_streams.clone());
    let (leader_session, mut session_id) = (port.leader_session.clone(), None);
    let mut polled_at = Instant::now();
    loop {
        // The leader's heartbeats and polls wait behind what is arriving, so this node answers without them.
        let on_progress = || {
            if let Some(sender) = raft_sender {
                port.peer.do_send(Receiving(sender));
            }
            if let Some(session_id) = session_id
                && polled_at.elapsed() >= Duration::from_millis(POLL_MS)
            {
                polled_at = Instant::now();
                leader_session.do_send(ReceivedFromLeader {
                    session_id,
                    message: ToNode::Poll,
                });
            }
        };
        let frame = tokio::select! {
            biased;
            () = closed.notified() => break,
            frame = inbox.next_with_progress(on_progress) => frame,
        };
        match frame {
            Some(Ok(frame)) if role < frame.required_role() => {
                let Some(id) = on_refused_frame(&frame, address, &mut has_warned) else {
                    break;
                };
                reply(&outbox, Answered::new(id, Err(not_allowed(peer_role)))).await;
            }
            Some(Ok(FromDialler::Raft(envelopes))) => {
                let delivered = window.deliver(&port.peer, EnvelopesReceived(envelopes));
                let Ok(()) = delivered.await else { break };
            }
            Some(Ok(FromDialler::Call { id, call })) => {
                let permits = permits_for(&call, role);
                let slot = call_permits.clone().acquire_many_owned(permits).await;
                let (port, outbox) = (port.clone(), outbox.clone());
                let peer_role = peer_role.clone();
                kagero_interfaces::task::spawn(async move {
                    let _slot = slot;
                    reply(&outbox, port.answer(id, call, &peer_role, reads).await).await;
                });
            }
            Some(Ok(FromDialler::Session(open @ ToNode::Open { .. }))) if session_id.is_none() => {
                if port.workers.signer.is_worker() {
                    outbox.relax();
                }
                let (to_leader, queued) = mpsc::channel(OUTBOX_CAPACITY);
                kagero_interfaces::task::spawn(send_to_leader(
                    queued,
                    outbox.clone(),
                    closed.clone(),
                ));
                if let Some(opened) = session_opened(open, to_leader) {
                    session_id = leader_session.send(opened).await.ok();
                }
            }
            Some(Ok(FromDialler::Session(message))) => {
                let Some(session_id) = session_id else { break };
                if std::mem::replace(&mut slowdown, outbox.slowdown()) != slowdown {
                    leader_session.do_send(SessionSlowed(session_id, slowdown));
                }
                let received = ReceivedFromLeader {
                    session_id,
                    message,
                };
                let Ok(()) = window.deliver(&leader_session, received).await else {
                    break;
                };
            }
            Some(Ok(FromDialler::ReadLog(open))) => {
                return streams.serve_log(agent, open, &outbox, &mut inbox).await;
            }
            Some(Ok(FromDialler::Stream(ToPod::Open(open)))) => {
                return streams.serve_stream(agent, open, &outbox, &mut inbox).await;
            }
            Some(Ok(FromDialler::WatchState)) => {
                return port
                    .followers
                    .serve((peer_role, reads.packed_updates), &outbox, &mut inbox)
                    .await;
            }
            Some(Ok(
                FromDialler::LogAck(_) | FromDialler::Stream(_) | FromDialler::Subscribe(_),
            ))
            | None => break,
            Some(Err(error)) => break log_disconnect(&error, address),
        }
    }
    if let Some(session_id) = session_id {
        leader_session.do_send(SessionEnded { session_id });
    }
}

/// Handles a frame that the sender is not allowed to send. Returns the call's id if the frame is a call. Only the first
/// refused frame on a connection is logged, so that a worker cannot flood the log.
fn on_refused_frame(
    frame: &FromDialler,
    address: SocketAddr,
    has_warned: &mut bool,
) -> Option<u64> {
    if !std::mem::replace(has_warned, true) {
        tracing::warn!(%address, "refused a worker's frame that only members may send");
    }
    match frame {
        FromDialler::Call { id, .. } => Some(*id),
        _ => None,
    }
}

/// How many of a connection's [`CALLS_MAX`] permits a call takes. An image call takes an eighth of the permits, so that
/// at most eight large responses are in memory at once. A worker's call also takes an eighth, so that other workers never
/// wait behind a thousand calls of one worker.
fn permits_for(call: &Call, role: Role) -> u32 {
    if role == Role::Member && !matches!(call, Call::Image(_)) {
        1
    } else {
        CALLS_MAX as u32 / 8
    }
}

/// Converts the leader's first message into [`SessionOpened`]. Returns `None` for any other message.
fn session_opened(message: ToNode, to_leader: mpsc::Sender<ToLeader>) -> Option<SessionOpened> {
    let ToNode::Open {
        cluster,
        term,
        to,
        leader,
        pod_range,
    } = message
    else {
        return None;
    };
    Some(SessionOpened {
        cluster,
        term,
        to,
        leader,
        pod_range,
        outbox: to_leader,
    })
}

/// Sends the response to a call. If sending fails, the caller notices the broken connection or reaches its deadline.
async fn reply(outbox: &Outbox<FromListener>, answered: Answered) {
    let (id, frame) = (answered.id, ToCaller::Answer(answered));
    if let Err(SendError::TooLarge { bytes }) = outbox.send_successor(&frame).await {
        let reason = format!("the call ran, but its answer ({bytes} bytes) is too large to send");
        let answer = Err(Status::internal(reason));
        drop(outbox.send(&FromListener::Answer { id, answer }));
    }
}

/// Sends this node's messages to its leader over the connection. Closes the connection when the node ends the session.
/// The node ends a session when it follows another leader, or when too many messages are queued.
async fn send_to_leader(
    mut queued: mpsc::Receiver<ToLeader>,
    outbox: Rc<Outbox<FromListener>>,
    closed: Rc<Notify>,
) {
    while let Some(message) = queued.recv().await {
        if let Err(error) = outbox
            .send_when_ready(&FromListener::Session(message))
            .await
        {
            tracing::debug!(%error, "the session with the leader broke");
            break;
        }
    }
    closed.notify_one();
}

fn not_allowed(peer_role: &PeerRole) -> Status {
    let reason = match peer_role {
        PeerRole::Worker(worker) => format!(
            "the node {:?} or its token {:?} was revoked, its certificate has ended, or it asked for what only nodes with the \
             cluster's secret may have",
            worker.node, worker.token
        ),
        _ => "only nodes of this cluster may ask this".to_owned(),
    };
    Status::new(403, "Forbidden", reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_slots_are_reserved_for_members() {
        assert!(has_slot(&PeerRole::Member, 0));
        assert!(has_slot(
            &PeerRole::Unauthenticated,
            SLOTS_RESERVED_FOR_MEMBERS
        ));
        assert!(!has_slot(
            &PeerRole::Unauthenticated,
            SLOTS_RESERVED_FOR_MEMBERS - 1
        ));
    }
}
