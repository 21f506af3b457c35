//! [`Wiring`]: what all lanes of a node share.

use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use kagero_api::admission::Admission;
use kagero_api::feed::Feed;
use kagero_api::leader_client::commit::ProposalIds;
use kagero_api::logs::PodConnector;
use kagero_api::store_service::StoreService;
use kagero_api::webhooks::Webhooks;
use kagero_interfaces::lanes::LaneEnv;
use kagero_interfaces::memory::{Accounts, Memory};
use kagero_protocol::messages::SnapshotStatus;
use kagero_protocol::wire::Contact;
use kagero_raft::PeerId;
use kagero_replica::cache_lag::CacheLag;
use kagero_replica::disk_link::DiskLink;
use kagero_replica::mailbox::Mailbox;
use kagero_replica::metrics::{ClusterMetrics, MachineMetrics, RaftMetrics};
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::raft::peer::RaftPeer;
use kagero_replica::raft::peer::durability::DurabilityOptions;
use kagero_replica::rpc::RpcClient;
use kagero_resource::PodSecurity;
use kagero_settings::Settings;
use prometheus::Registry;
use tokio::sync::watch;

use super::Options;

/// The least time between two updates of a lane's state. Under load, many commits then share the cost of waking its
/// actors. The API has none, because clients wait for it.
pub(super) const CONTROL_FEED_INTERVAL: Duration = Duration::from_millis(1);
pub(super) const NODE_FEED_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Clone)]
pub(super) struct Wiring {
    pub settings: Arc<Settings>,
    pub id: PeerId,
    pub contact: Contact,
    pub peer: Addr<RaftPeer>,
    pub rpc_client: Addr<RpcClient>,
    /// The service of Raft's lane.
    pub source: Addr<StoreService>,
    /// Its state, which is never behind another lane's. Raft waits while it is borrowed.
    pub newest: watch::Receiver<Option<ClusterView>>,
    pub feeds: Feeds,
    pub cache_lag: CacheLag,
    pub registry: Registry,
    pub raft_metrics: RaftMetrics,
    pub cluster_metrics: ClusterMetrics,
    pub machine_metrics: MachineMetrics,
    pub snapshot_status: watch::Sender<Option<SnapshotStatus>>,
    pub durability: Option<DurabilityOptions>,
    pub disk_link: Option<Arc<DiskLink>>,
    accounts: Accounts,
    proposal_ids: ProposalIds,
    voters: usize,
    pod_security: PodSecurity,
}

#[derive(Clone)]
pub(super) struct Feeds {
    pub api: Feed,
    pub control: Feed,
    pub node: Feed,
    /// For those actors of the node's lane that work only on the leader.
    pub duties: Feed,
}

/// The other ends of the addresses in [`Wiring`], which Raft's lane takes.
pub(super) struct Ends {
    pub peer: Mailbox<RaftPeer>,
    pub rpc_client: Mailbox<RpcClient>,
    pub source: Mailbox<StoreService>,
    pub newest: watch::Sender<Option<ClusterView>>,
}

impl Wiring {
    pub fn new(
        options: &Options,
        settings: Arc<Settings>,
        id: PeerId,
        contact: Contact,
        durability: Option<DurabilityOptions>,
        disk_link: Option<Arc<DiskLink>>,
    ) -> prometheus::Result<(Self, Ends)> {
        let (peer, rpc_client, source) = (Mailbox::open(), Mailbox::open(), Mailbox::open());
        let ends = Ends {
            peer: peer.1,
            rpc_client: rpc_client.1,
            source: source.1,
            newest: watch::Sender::new(None),
        };
        let registry = Registry::new();
        let wiring = Self {
            settings,
            id,
            contact,
            peer: peer.0,
            rpc_client: rpc_client.0,
            source: source.0,
            newest: ends.newest.subscribe(),
            feeds: Feeds {
                api: Feed::for_replica(),
                control: Feed::for_leader(),
                node: Feed::for_replica(),
                duties: Feed::for_leader(),
            },
            cache_lag: CacheLag::default(),
            raft_metrics: RaftMetrics::new(&registry)?,
            cluster_metrics: ClusterMetrics::new(&registry)?,
            machine_metrics: MachineMetrics::new(&registry)?,
            registry,
            snapshot_status: watch::Sender::new(None),
            durability,
            disk_link,
            accounts: Accounts::new(options.process_memory_bytes),
            proposal_ids: id.into(),
            voters: options.voters,
            pod_security: options.pod_security,
        };
        Ok((wiring, ends))
    }

    pub fn memory(&self, env: &LaneEnv) -> Memory {
        self.accounts.on_lane(env.machine.clone())
    }

    /// Builds the service of the current lane.
    pub fn store_service(
        &self,
        env: &LaneEnv,
        cluster_view: watch::Sender<Option<ClusterView>>,
    ) -> StoreService {
        let (ids, peer, rpc_client) = (
            self.proposal_ids.clone(),
            self.peer.clone(),
            self.rpc_client.clone(),
        );
        StoreService::new(
            ids,
            cluster_view,
            peer,
            rpc_client,
            env.clone(),
            self.voters,
        )
        .with_status_sources(
            self.snapshot_status.subscribe(),
            self.cluster_metrics.usage(),
        )
        .with_shortage(self.memory(env))
        .with_disk(self.disk_link.clone())
        .with_pod_security(self.pod_security)
    }

    /// Starts what connects the current lane to programs in pods, and to webhooks.
    pub fn start_outbound(
        &self,
        env: &LaneEnv,
        store: &Addr<StoreService>,
    ) -> (Addr<PodConnector>, Admission) {
        let (network, workers) = (env.network.clone(), env.workers.clone());
        let pods =
            PodConnector::new(network.clone(), store.clone().recipient(), workers.clone()).start();
        let webhooks = Webhooks::new(
            network,
            pods.clone().recipient(),
            store.clone().recipient(),
            workers,
        );
        let (planner, submit) = (store.clone().recipient(), store.clone().recipient());
        let admission = Admission::authenticated(
            planner,
            submit,
            webhooks,
            env.clock.clone(),
            env.entropy.clone(),
        );
        (pods, admission.with_shortage(self.memory(env)))
    }
}
