//! [`PeerRouter`] answers the calls of other nodes. It holds the addresses of the actors, and has no state of its own.

use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use kagero_api::store_service::{
    GetClusterView, GetStatusIfLeading, GetUsageIfLeading, StoreService,
};
use kagero_distribution::follow::service::FollowerService;
use kagero_distribution::history::History;
use kagero_distribution::registry::image_service::ImageService;
use kagero_epochs::membership::admission::Admit;
use kagero_epochs::membership::formation::VETO_CODE;
use kagero_epochs::membership::joiner::standing::GetStanding;
use kagero_epochs::membership::joiner::{
    Bootstrap, BootstrapRefused, GetJoinState, JoinState, Joiner,
};
use kagero_epochs::membership::voters::Membership;
use kagero_epochs::membership::workers::WorkerService;
use kagero_epochs::recovery;
use kagero_epochs::recovery::{GetRecoveryReport, RecoveryCoordinator};
use kagero_interfaces::network::PeerRole;
use kagero_local_pods::worker::agent::NodeAgent;
use kagero_local_pods::worker::session::{GetCurrentLeader, LeaderSession};
use kagero_protocol::commit::{Commit, Committed};
use kagero_protocol::errors;
use kagero_protocol::wire::{Answer, Call, Contact, Identity};
use kagero_raft::{ClusterId, PeerId};
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::raft::peer::durability::GetWarning;
use kagero_replica::raft::peer::{Propose, RaftPeer};
use kagero_replica::raft::state_quota::WriteOrigin;
use kagero_replica::rpc::{RpcClient, RpcError, RpcRequest};
use kagero_resource::Status;
use tokio::time::{Instant, timeout};

use super::PodStreams;

/// Timeout of a join request that this node forwards to the leader.
const FORWARD_JOIN_TIMEOUT_MS: u64 = 4_000;
/// The timeout for the outcome of a commit. The node that sent it does not wait longer than this.
const COMMIT_TIMEOUT_MS: u64 = 10_000;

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

fn stopping(_: MailboxError) -> Status {
    errors::stopping()
}

fn bootstrap_error(refused: BootstrapRefused) -> Status {
    let (code, reason) = match refused {
        BootstrapRefused::ClusterExists(_) => (VETO_CODE, "Conflict"),
        BootstrapRefused::Invalid(_) => (403, "Forbidden"),
    };
    Status::new(code, reason, refused.to_string())
}

pub(super) async fn commit(peer: &Addr<RaftPeer>, commit: Commit) -> Result<Committed, Status> {
    // If this node loses its leadership, it may learn the outcomes much later than the new leader. After the
    // timeout, the caller can ask the new leader.
    let limit = Duration::from_millis(COMMIT_TIMEOUT_MS);
    let proposal = Propose::of(commit, WriteOrigin::Client);
    let outcomes = timeout(limit, peer.send(proposal)).await;
    let outcomes = outcomes.ok().and_then(Result::ok);
    let outcomes = outcomes.ok_or_else(errors::outcome_unknown)?;
    let warning = peer.send(GetWarning).await.ok().flatten();
    Ok(Committed { outcomes, warning })
}

impl PeerRouter {
    pub(super) async fn answer(
        mut self,
        call: Call,
        peer_role: &PeerRole,
    ) -> Result<Answer, Status> {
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
            Call::Commit(call) => Ok(Answer::Committed(commit(&self.peer, *call).await?.outcomes)),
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
                let promised = recovery::promise_locally(
                    &self.peer,
                    &self.leader_session.clone().recipient(),
                    promise,
                )
                .await;
                promised.map(Answer::Promised)
            }
            Call::BeginEpoch(begin) => {
                let revision = recovery::begin_locally(
                    &self.peer,
                    &self.leader_session.clone().recipient(),
                    &self.joiner,
                    begin,
                )
                .await;
                revision.map(Answer::EpochBegun)
            }
        }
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
        standing.memory = standing
            .memory
            .filter(|_| cluster.is_none() || cluster_view.is_none());
        let memory = standing
            .memory
            .as_ref()
            .filter(|_| cluster.is_none() && self.contact.may_vote);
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
