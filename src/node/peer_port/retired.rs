//! Adapters for types that releases have offered, and that no node uses.

use std::rc::Rc;

use actix::Addr;
use kagero_epochs::archive::ownership::ArchiveOwner;
use kagero_epochs::membership::joiner::Joiner;
use kagero_epochs::recovery::Dependencies;
use kagero_interfaces::clock::Clock;
use kagero_interfaces::cloud::Cloud;
use kagero_interfaces::entropy::Entropy;
use kagero_local_pods::worker::session::LeaderSession;
use kagero_protocol::wire::Contact;
use kagero_raft::PeerId;
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::raft::peer::RaftPeer;
use kagero_replica::rpc::RpcClient;
use tokio::sync::watch;

/// [`Dependencies`], with the address of the session's actor.
#[derive(Clone)]
#[expect(missing_docs, reason = "the successor describes the fields")]
pub struct RecoveryDependencies {
    pub id: PeerId,
    pub contact: Contact,
    pub seeds: Vec<String>,
    pub peer: Addr<RaftPeer>,
    pub leader_session: Addr<LeaderSession>,
    pub joiner: Addr<Joiner>,
    pub rpc_client: Addr<RpcClient>,
    pub archive_owner: Option<ArchiveOwner>,
    pub cluster_view: watch::Receiver<Option<ClusterView>>,
    pub clock: Rc<dyn Clock>,
    pub entropy: Entropy,
    pub cloud: Rc<dyn Cloud>,
    pub unattended: bool,
}

impl From<RecoveryDependencies> for Dependencies {
    fn from(old: RecoveryDependencies) -> Self {
        Self {
            id: old.id,
            contact: old.contact,
            seeds: old.seeds,
            peer: old.peer,
            leader_session: old.leader_session.recipient(),
            joiner: old.joiner,
            rpc_client: old.rpc_client,
            archive_owner: old.archive_owner,
            cluster_view: old.cluster_view,
            clock: old.clock,
            entropy: old.entropy,
            cloud: old.cloud,
            unattended: old.unattended,
        }
    }
}
