//! The server for connections from other nodes. One task per connection checks that the sender may send a frame
//! (`protocol/roles.rs`), and passes the frame to the actor that handles it.
//!
//! [`PeerRouter`] holds the addresses of these actors, and has no state of its own.
//!
//! A *member* is a node that has the cluster's secret. A *worker* is a less trusted node that joined with a token.

mod pod_streams;

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use kagero_env::connection_limiter::ConnectionLimiter;
use kagero_env::frames::{Budget, ConnectionError, Inbox, Outbox, SendError};
use kagero_env::network::{Listener, PeerRole};
use kagero_raft::{ClusterId, PeerId};
use kagero_resource::Status;
use tokio::sync::{Notify, Semaphore, mpsc};
use tokio::time::{Instant, timeout};

use super::api::store_service::{
    GetClusterView, GetStatusIfLeading, GetUsageIfLeading, StoreService,
};
use super::follow::service::FollowerService;
use super::history::History;
use super::mailbox_window::MailboxWindow;
use super::membership::admission::Admit;
use super::membership::formation::VETO_CODE;
use super::membership::joiner::standing::GetStanding;
use super::membership::joiner::{Bootstrap, BootstrapRefused, GetJoinState, JoinState, Joiner};
use super::membership::voters::Membership;
use super::membership::workers::WorkerService;
use super::protocol::client::{RpcClient, RpcError, RpcRequest};
use super::protocol::commit::Commit;
use super::protocol::dial::{AcceptedConnection, receive_hello_with_budget};
use super::protocol::errors;
use super::protocol::messages::OpenLog;
use super::protocol::roles::Role;
use super::protocol::streams::ToPod;
use super::protocol::wire::{
    Answer, Call, Contact, FromDialler, FromListener, Identity, ToLeader, ToNode,
};
use super::raft::cluster_view::ClusterView;
use super::raft::peer::{EnvelopesReceived, PeerIntroduced, Propose, RaftPeer};
use super::raft::state_quota::WriteOrigin;
use super::recovery::{self, GetRecoveryReport, RecoveryCoordinator};
use super::registry::image_service::ImageService;
use super::worker::agent::NodeAgent;
use super::worker::session::{
    GetCurrentLeader, LeaderSession, OUTBOX_CAPACITY, ReceivedFromLeader, SessionEnded,
    SessionOpened,
};

pub use pod_streams::PodStreams;

/// Timeout of a join request that this node forwards to the leader.
const FORWARD_JOIN_TIMEOUT_MS: u64 = 4_000;
/// The timeout for the outcome of a commit. The node that sent it does not wait longer than this.
const COMMIT_TIMEOUT_MS: u64 = 10_000;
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

/// The actors that handle frames.
#[derive(Clone)]
pub struct PeerRouter {
    /// The Raft id of this process.
    pub id: PeerId,
    /// This node's name and addresses.
    pub contact: Contact,
    /// This node's Raft peer.
    pub peer: Addr<RaftPeer>,
    /// Serves reads and writes of the state.
    pub store_service: Addr<StoreService>,
    /// Admits new nodes.
    pub membership: Addr<Membership>,
    /// Bootstraps or joins the cluster.
    pub joiner: Addr<Joiner>,
    /// Coordinates the recovery from a lost majority.
    pub recovery_coordinator: Addr<RecoveryCoordinator>,
    /// Sends requests to other nodes.
    pub rpc_client: Addr<RpcClient>,
    /// This node's session with its leader.
    pub leader_session: Addr<LeaderSession>,
    /// Runs the containers.
    pub agent: Addr<NodeAgent>,
    /// Serves the logs and streams of this node's pods.
    pub pod_streams: PodStreams,
    /// Serves nodes without the cluster's secret.
    pub workers: WorkerService,
    /// Reads and writes the state for nodes without a replica.
    pub followers: FollowerService,
    /// Serves pushed images.
    pub images: ImageService,
    /// The charts' history, if this node keeps one.
    pub history: Option<Rc<History>>,
}

/// Accepts connections from other nodes. Never returns.
pub async fn serve(mut listener: Box<dyn Listener>, peer_router: PeerRouter) {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let budget = Budget::default();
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
                let (peer_router, budget) = (peer_router.clone(), budget.clone());
                let is_unauthenticated = peer_role == PeerRole::Unauthenticated;
                let is_member = peer_role == PeerRole::Member;
                let task = async move {
                    let _slot = slot;
                    match receive_hello_with_budget(stream, &budget).await {
                        Ok(AcceptedConnection {
                            outbox,
                            mut inbox,
                            from,
                        }) => {
                            if !is_member {
                                inbox.limit_frame_size(UNTRUSTED_FRAME_BYTES_MAX);
                            }
                            if let Some(introduction) = from.filter(|_| is_member) {
                                peer_router.peer.do_send(PeerIntroduced(introduction));
                            }
                            let worker_service = peer_router.workers.clone();
                            let role = worker_service.role(&peer_role);
                            let conversation = async {
                                if role == Role::Unauthenticated {
                                    return answer_once(&outbox, inbox, peer_router, &peer_role)
                                        .await;
                                }
                                let remote = (address, &peer_role, role);
                                serve_connection(outbox, inbox, peer_router, remote).await;
                            };
                            tokio::select! {
                                () = conversation => {}
                                () = worker_service.until_role_changes(&peer_role, role) => {}
                            }
                        }
                        // Debug level only. Otherwise any client could flood the log, and journald would drop important lines.
                        Err(error) if is_unauthenticated => {
                            tracing::debug!(%address, %error, "a stranger's connection to the peer port ended");
                        }
                        Err(error) => log_disconnect(&error, address),
                    }
                };
                if is_member {
                    kagero_env::task::spawn(task);
                } else if is_unauthenticated {
                    kagero_env::task::spawn(unauthenticated_limiter.admit(address.ip(), task));
                } else {
                    kagero_env::task::spawn(worker_limiter.admit(address.ip(), task));
                }
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a peer's connection");
                tokio::time::sleep(Duration::from_millis(ACCEPT_DELAY_MS)).await;
            }
        }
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
    peer_router: PeerRouter,
    peer_role: &PeerRole,
) {
    if let Some(Ok(FromDialler::Call { id, call })) = inbox.next().await {
        let answer = match call.required_role() {
            Role::Unauthenticated => peer_router.answer(call, peer_role).await,
            Role::Worker | Role::Member => Err(not_allowed(peer_role)),
        };
        reply(outbox, id, answer).await;
    }
}

/// Serves one connection until it ends. `peer_role` is the role in the remote node's certificate. `role` is the role
/// that applies now, which is lower if the node was revoked.
async fn serve_connection(
    outbox: Outbox<FromListener>,
    mut inbox: Inbox<FromDialler>,
    peer_router: PeerRouter,
    (address, peer_role, role): (SocketAddr, &PeerRole, Role),
) {
    let outbox = Rc::new(outbox);
    let call_permits = Arc::new(Semaphore::new(CALLS_MAX));
    let (closed, mut has_warned) = (Rc::new(Notify::new()), false);
    let mut window = MailboxWindow::default();
    let (agent, streams) = (peer_router.agent.clone(), peer_router.pod_streams.clone());
    let (leader_session, mut session_id) = (peer_router.leader_session.clone(), None);
    loop {
        let frame = tokio::select! {
            biased;
            () = closed.notified() => break,
            frame = inbox.next() => frame,
        };
        match frame {
            Some(Ok(frame)) if role < frame.required_role() => {
                let Some(id) = on_refused_frame(&frame, address, &mut has_warned) else {
                    break;
                };
                reply(&outbox, id, Err(not_allowed(peer_role))).await;
            }
            Some(Ok(FromDialler::Raft(envelopes))) => {
                let delivered = window.deliver(&peer_router.peer, EnvelopesReceived(envelopes));
                let Ok(()) = delivered.await else { break };
            }
            Some(Ok(FromDialler::Call { id, call })) => {
                let permits = permits_for(&call, role);
                let slot = call_permits.clone().acquire_many_owned(permits).await;
                let (peer_router, outbox) = (peer_router.clone(), outbox.clone());
                let peer_role = peer_role.clone();
                kagero_env::task::spawn(async move {
                    let _slot = slot;
                    reply(&outbox, id, peer_router.answer(call, &peer_role).await).await;
                });
            }
            Some(Ok(FromDialler::Session(open @ ToNode::Open { .. }))) if session_id.is_none() => {
                let (to_leader, queued) = mpsc::channel(OUTBOX_CAPACITY);
                kagero_env::task::spawn(send_to_leader(queued, outbox.clone(), closed.clone()));
                if let Some(opened) = session_opened(open, to_leader) {
                    session_id = leader_session.send(opened).await.ok();
                }
            }
            Some(Ok(FromDialler::Session(message))) => {
                let Some(session_id) = session_id else { break };
                leader_session.do_send(ReceivedFromLeader {
                    session_id,
                    message,
                });
            }
            Some(Ok(FromDialler::ReadLog(open))) => {
                return streams.serve_log(agent, open, &outbox, &mut inbox).await;
            }
            Some(Ok(FromDialler::Stream(ToPod::Open(open)))) => {
                return streams.serve_stream(agent, open, &outbox, &mut inbox).await;
            }
            Some(Ok(FromDialler::WatchState)) => {
                let followers = peer_router.followers;
                return followers.serve(peer_role, &outbox, &mut inbox).await;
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
async fn reply(outbox: &Outbox<FromListener>, id: u64, answer: Result<Answer, Status>) {
    let answer = FromListener::Answer { id, answer };
    if let Err(SendError::TooLarge { bytes }) = outbox.send_when_ready(&answer).await {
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

fn stopping(_: MailboxError) -> Status {
    errors::stopping()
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

fn bootstrap_error(refused: BootstrapRefused) -> Status {
    let (code, reason) = match refused {
        BootstrapRefused::ClusterExists(_) => (VETO_CODE, "Conflict"),
        BootstrapRefused::Invalid(_) => (403, "Forbidden"),
    };
    Status::new(code, reason, refused.to_string())
}

impl PeerRouter {
    async fn answer(mut self, call: Call, peer_role: &PeerRole) -> Result<Answer, Status> {
        self.workers.wait_for_turn(peer_role).await;
        match call {
            Call::GetCertificate(request) => self.workers.issue_certificate(peer_role, &request),
            Call::GetTokens(pod) => self.workers.issue_pod_tokens(peer_role, &pod),
            Call::GetPodCertificate(call) => {
                let submit = self.store_service.recipient();
                let verdict = self.workers.pod_certificate(peer_role, &call, submit).await;
                verdict.map(Answer::PodCertificate)
            }
            Call::Write(request) => self.followers.write(peer_role, *request).await,
            Call::Image(call) => self.images.answer(call).await.map(Answer::Image),
            Call::GetIdentity => self.identity().await.map(Answer::Identity),
            Call::Bootstrap {
                cluster,
                configuration,
            } => {
                let bootstrap = Bootstrap {
                    cluster,
                    configuration,
                };
                let result = self.joiner.send(bootstrap).await.map_err(stopping)?;
                result.map_err(bootstrap_error)?;
                Ok(Answer::Bootstrapped)
            }
            Call::Join {
                id,
                contact,
                is_rejoin,
                forward,
            } => {
                let contact = WorkerService::trusted_contact(peer_role, contact, &self.contact)?;
                let admit = Admit {
                    id,
                    contact,
                    is_rejoin,
                };
                self.join(admit, forward).await.map(Answer::Joined)
            }
            Call::Commit(commit) => self.commit(*commit).await,
            Call::GetClusterStatus => {
                let status = self.store_service.send(GetStatusIfLeading).await;
                status.map_err(stopping)?.map(Answer::ClusterStatus)
            }
            Call::GetUsage => {
                let measured = self.store_service.send(GetUsageIfLeading).await;
                let usage = measured.map_err(stopping)??;
                let nodes = usage.iter();
                let nodes = nodes.map(|(name, usage)| (name.clone(), (**usage).clone()));
                Ok(Answer::Usage(nodes.collect()))
            }
            Call::GetHistory { of, after } => match &self.history {
                Some(history) if of == self.id => Ok(history.changes(after)),
                _ => Err(Status::unavailable(
                    "this process does not keep that history",
                )),
            },
            Call::GetRecoveryReport => {
                let report = self.recovery_coordinator.send(GetRecoveryReport).await;
                report.map_err(stopping)?.map(Answer::RecoveryReport)
            }
            Call::Back(request) => {
                self.joiner.send(*request).await.map_err(stopping)??;
                Ok(Answer::Agreed)
            }
            Call::HandOver(request) => {
                self.membership.send(request).await.map_err(stopping)??;
                Ok(Answer::Agreed)
            }
            Call::Promise(promise) => {
                let promised =
                    recovery::promise_locally(&self.peer, &self.leader_session, promise).await;
                promised.map(Answer::Promised)
            }
            Call::BeginEpoch(begin) => {
                let revision =
                    recovery::begin_locally(&self.peer, &self.leader_session, &self.joiner, begin)
                        .await;
                revision.map(Answer::EpochBegun)
            }
        }
    }

    async fn commit(&self, commit: Commit) -> Result<Answer, Status> {
        // If this node loses its leadership, it may learn the outcomes much later than the new leader. After the
        // timeout, the caller can ask the new leader.
        let limit = Duration::from_millis(COMMIT_TIMEOUT_MS);
        let proposal = Propose::of(commit, WriteOrigin::Client);
        let outcomes = timeout(limit, self.peer.send(proposal)).await;
        let outcomes = outcomes.ok().and_then(Result::ok);
        outcomes
            .map(Answer::Committed)
            .ok_or_else(errors::outcome_unknown)
    }

    async fn identity(&self) -> Result<Identity, Status> {
        let JoinState {
            cluster,
            contacted_by_leader,
            is_bootstrapping,
        } = self.joiner.send(GetJoinState).await.map_err(stopping)?;
        let cluster_view = self
            .store_service
            .send(GetClusterView)
            .await
            .map_err(stopping)?;
        let leader = cluster_view
            .as_ref()
            .and_then(|view| view.contact(view.soft_state.leader?));
        let contacts = cluster_view.iter().flat_map(ClusterView::contacts);
        let (api_addresses, peer_addresses) = contacts
            .map(|contact| (contact.api, contact.address))
            .unzip();
        let leader = leader.map(|contact| contact.address);
        // Nodes without a vote and removed members know the leader only from their session.
        let session = self
            .leader_session
            .send(GetCurrentLeader)
            .await
            .map_err(stopping)?;
        let session = session.filter(|session| !session.address.is_empty());
        let view_if_leading = cluster_view
            .as_ref()
            .filter(|view| view.soft_state.is_leading);
        let members = view_if_leading.map(|view| &view.soft_state.configuration.contacts);
        let mut standing = self.joiner.send(GetStanding).await.map_err(stopping)?;
        standing.keeps_history = self.history.is_some();
        standing.memory = standing.memory.filter(|_| cluster.is_none());
        let memory = standing.memory.as_ref().filter(|_| self.contact.may_vote);
        let has_cluster_on_disk = memory.is_some_and(|memory| memory.remembered.members.is_some());
        Ok(Identity {
            standing: Some(Box::new(standing)),
            id: self.id,
            contact: self.contact.clone(),
            cluster,
            contacted_by_leader: contacted_by_leader || has_cluster_on_disk,
            is_bootstrapping,
            leader: leader.or(session.map(|session| session.address)),
            members: members.into_iter().flatten().map(|(id, _)| *id).collect(),
            api_addresses,
            peer_addresses,
        })
    }

    /// Admits a process to the cluster if this node leads; otherwise forwards the request to the leader, once.
    async fn join(&self, admit: Admit, may_forward: bool) -> Result<ClusterId, Status> {
        let admitted = self.membership.send(admit.clone()).await;
        match admitted.map_err(stopping)? {
            Err(status) if errors::is_not_leader(&status) && may_forward => {}
            admitted => return admitted,
        }
        let Admit {
            id,
            contact,
            is_rejoin,
        } = admit;
        let leader = self
            .identity()
            .await?
            .leader
            .filter(|leader| *leader != self.contact.address);
        let address = leader.ok_or_else(errors::no_leader)?;
        let deadline = Instant::now() + Duration::from_millis(FORWARD_JOIN_TIMEOUT_MS);
        let call = Call::Join {
            id,
            contact,
            is_rejoin,
            forward: false,
        };
        match self
            .rpc_client
            .send(RpcRequest {
                address,
                call,
                deadline,
            })
            .await
            .map_err(stopping)?
        {
            Ok(Answer::Joined(cluster)) => Ok(cluster),
            Ok(other) => Err(Status::internal(format!(
                "the leader sent the wrong kind of answer: {other:?}"
            ))),
            Err(RpcError::Refused(status)) => Err(status),
            Err(error) => Err(Status::unavailable(error.to_string())),
        }
    }
}

impl OpenLog {
    /// The container's name in error messages.
    pub(super) fn container_path(&self) -> String {
        format!("{}/{}/{}", self.namespace, self.pod, self.container)
    }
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
