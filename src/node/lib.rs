//! Assembles one node from its actors and servers, on top of the given [`Env`] (network, clock, container runtime and
//! other external dependencies).
//!
//! The simulation also builds its nodes with [`start`]; only their [`Env`] differs.
//!
//! The "archive" is an optional object store that holds snapshots of the cluster's state, and saved volumes.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use futures::future::LocalBoxFuture;
use kagero_actors::api::proxy::ApiProxy;
use kagero_actors::api::store_service::StoreService;
use kagero_actors::archive::Archive;
use kagero_actors::archive::ownership::ArchiveOwner;
use kagero_actors::archive::snapshots::SaveNow;
use kagero_actors::disk::Disk;
use kagero_actors::disk::keeper::Keeper;
use kagero_actors::history::{self, History};
use kagero_actors::ingress::IngressOptions;
use kagero_actors::leader::manifests::Manifest;
use kagero_actors::membership::joiner::apis::FindReplicas;
use kagero_actors::membership::joiner::restore::RestoreState;
use kagero_actors::membership::joiner::{Joiner, JoinerConfig};
use kagero_actors::membership::leadership_transfer::{Leaving, SetLeaving};
use kagero_actors::membership::readiness;
use kagero_actors::membership::voters::Membership;
use kagero_actors::metrics::RaftMetrics;
use kagero_actors::protocol::client::RpcClient;
use kagero_actors::protocol::messages::Watch;
use kagero_actors::protocol::wire::Contact;
use kagero_actors::raft::cluster_view::ClusterView;
use kagero_actors::raft::peer::RaftPeer;
use kagero_actors::recovery::{Dependencies, RecoveryCoordinator};
use kagero_actors::server;
use kagero_actors::worker::agent::{LeaseStore, NodeAgent, TokenIssuer};
use kagero_actors::worker::node_report::Reporter;
use kagero_actors::worker::node_warnings::NodeWarnings;
use kagero_actors::worker::session::assigning::IsDrained;
use kagero_actors::worker::session::{LeaderSession, TerminationNotice};
use kagero_agent::NodeInfo;
use kagero_control::machines::MachineOptions;
use kagero_env::Env;
use kagero_env::audit::AuditLog;
use kagero_env::memory_shortage::MemoryShortage;
use kagero_env::objects::{Objects, ObjectsError};
use kagero_env::signer::Signer;
use kagero_http::{self as http, Login};
use kagero_raft::{self as raft, ClusterId, PeerId, Role};
use kagero_resource::PodSecurity;
use kagero_store::{HistoryBounds, View};
use prometheus::Registry;
use rand::RngCore;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

mod any_node;
mod background;
mod backups;
mod consensus;
mod contact;
mod registry;
mod status;
mod stop;
#[cfg(test)]
mod tests;
mod volumes;

use consensus::{Consensus, OutboundActors};
use contact::{bound_address, build_contact, listen_error_mapper, listen_for_pods, node_info};
pub use registry::RegistryOptions;
use status::StatusReporter;

/// An operator's options for a node (`kagero run`).
#[derive(Clone, Debug)]
pub struct Options {
    /// The node's name, a DNS-1123 label; unique in the cluster.
    pub name: String,
    /// The address at which to listen for other nodes, `host:port`. Port 0 picks a free port.
    pub listen: String,
    /// The address to which other nodes connect, `host:port`, if it differs from `listen`.
    pub advertise: Option<String>,
    /// Address of the Kubernetes API, `host:port`; port 0 picks a free one.
    pub api: String,
    /// The seeds are the nodes that a starting node contacts to find its cluster. These are their peer addresses
    /// (`host:port`), at which they listen for other nodes. If this node is a seed, the list includes its own address.
    pub seeds: Vec<String>,
    /// The desired number of Raft voters: 1, 3 or 5.
    pub voters: usize,
    /// Whether this node may vote.
    pub may_vote: bool,
    /// Start a new cluster with only this node, if no seed belongs to a cluster yet.
    pub init: bool,
    /// Labels of this node's Node object, in addition to the standard ones.
    pub labels: BTreeMap<String, String>,
    /// Identifies the machine across restarts of the process (`/etc/machine-id` or the name).
    pub machine_id: String,
    /// Identifies one boot of the machine.
    pub boot_id: String,
    /// CPU that pods may use, millicores.
    pub cpu_millis: u64,
    /// Memory that pods may use, bytes.
    pub memory_bytes: u64,
    /// The maximum number of pods on this node (Kubernetes' default is 110).
    pub pods_max: u64,
    /// The address ranges from which each node gets its pod range, e.g. `10.42.0.0/16,fd00:42::/56`; the same on all
    /// nodes.
    pub pod_cidr: String,
    /// The node's addresses in its second IP family, e.g. IPv6 addresses if its peer address is IPv4.
    pub node_ips: Vec<std::net::IpAddr>,
    /// The settings for starting and stopping machines in the cloud; the same on all nodes.
    pub machines: MachineOptions,
    /// Recover without an operator when a majority of the voters is lost, once all missing members are proven dead.
    pub auto_recover: bool,
    /// The time between two snapshots, if there is an archive.
    pub snapshot_interval: Duration,
    /// The ranges of addresses for Services. Used only if this node is the first leader of a new cluster.
    pub service_cidr: Vec<String>,
    /// The PodSecurity level of namespaces without a PodSecurity label; the same on all nodes.
    pub pod_security: PodSecurity,
    /// Manifests to apply once the cluster is bootstrapped.
    pub manifests: Vec<Manifest>,
    /// Limits and timeouts of Raft. Operators cannot set them; only the simulation uses other values.
    pub consensus: raft::Config,
    /// How much history the store keeps for watches that begin in the past. Only the simulation uses other values.
    pub history: HistoryBounds,
    /// How much of the cluster's state this node can hold, in bytes. The cluster's quota is the smallest value among
    /// its members.
    pub state_quota: u64,
    /// Memory that this process may use, in bytes.
    pub process_memory_bytes: u64,
    /// The audit log of this node's API, if the operator wants one.
    pub audit: Option<AuditLog>,
    /// OpenID Connect login, in addition to the cluster's own certificates and tokens.
    pub login: Option<Rc<Login>>,
    /// The settings of this node's Ingress server; `None` if it has none, as in the simulation.
    pub ingress: Option<IngressOptions>,
    /// The settings of this node's image registry; `None` if it has none, as in the simulation.
    pub registry: Option<RegistryOptions>,
}

impl Options {
    fn memory_shortage(&self, env: &Env) -> MemoryShortage {
        MemoryShortage::new(env.machine.clone(), self.process_memory_bytes)
    }
}

/// A running node. Its actors and listeners live as long as the actix system that they were started in.
pub struct Node {
    /// The address at which the node listens for other nodes.
    pub peer_address: SocketAddr,
    /// The address at which the node's API listens.
    pub api_address: SocketAddr,
    /// The id of this run of the process (an "incarnation"). A restarted node gets a new id.
    pub id: PeerId,
    /// The node's current view of its cluster; `None` until it has one. The readiness check and the simulation read it.
    pub cluster_view: watch::Receiver<Option<ClusterView>>,
    /// The node's Raft metrics, as in `/metrics`.
    pub raft_metrics: RaftMetrics,
    /// Serves the API's watches.
    pub watch: Recipient<Watch>,
    /// Becomes `Some` when this process must exit.
    pub exit_reason: watch::Receiver<Option<String>>,
    /// Looks up the peer addresses of the nodes that hold a Raft replica.
    pub find_replicas: Recipient<FindReplicas>,
    /// Writes warning Events about this node.
    pub warnings: NodeWarnings,
    set_leaving: Recipient<SetLeaving>,
    peer: Addr<RaftPeer>,
    joiner: Addr<Joiner>,
    rpc_client: Addr<RpcClient>,
    archive_owner: Option<ArchiveOwner>,
    keeper: Option<Keeper>,
    history: Option<Rc<History>>,
    is_stopping: Rc<Cell<bool>>,
    readiness: Rc<dyn Fn() -> Result<(), String>>,
    leader_session: Addr<LeaderSession>,
    save_now: Option<Recipient<SaveNow>>,
    /// Returns whether this node still has to save a movable volume. Such a volume follows its pods: the old node saves
    /// it to the archive, and the new node restores it from there.
    has_unsaved_volumes: Rc<dyn Fn() -> bool>,
}

/// The result of the leader's attempt to save the cluster's state just before its process exits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FinalSave {
    /// The complete state is in the archive.
    Saved,
    /// There is no archive.
    NoArchive,
    /// The state could not be saved, for this reason.
    Failed(String),
    /// This node is not the leader.
    NotLeader,
}

impl Node {
    /// What `/readyz` says on a node with a replica: whether it serves requests, and the next node may be restarted.
    pub fn readiness(&self) -> Result<(), String> {
        (self.readiness)()
    }

    /// Announces that this machine is shutting down. Then waits until its pods are gone, and until their movable
    /// volumes are saved to the archive. Waits for at most `time_limit`.
    pub async fn drain(&self, time_limit: Duration) {
        const POLL_INTERVAL: Duration = Duration::from_millis(200);
        let deadline = Instant::now() + time_limit;
        self.leader_session
            .do_send(TerminationNotice(Some(deadline)));
        self.set_leaving
            .do_send(SetLeaving(Leaving::TerminationAnnounced));
        let wait_until_drained = async {
            while matches!(self.leader_session.send(IsDrained).await, Ok(false))
                || (self.has_unsaved_volumes)()
            {
                sleep(POLL_INTERVAL).await;
            }
        };
        if timeout(time_limit, wait_until_drained).await.is_err() {
            tracing::warn!(
                "pods or unsaved volumes are left on this machine, which is shutting down"
            );
        }
    }

    /// Transfers leadership before the process ends, and waits for at most `time_limit` until another voter leads.
    /// Returns true if this node is not the leader afterwards. Returns at once if this node is not the leader, or is
    /// the only voter.
    pub async fn transfer_leadership(&mut self, time_limit: Duration) -> bool {
        let is_leader = |cluster_view: &Option<ClusterView>| {
            let soft_state = cluster_view
                .as_ref()
                .map(|cluster_view| &cluster_view.soft_state);
            soft_state.is_some_and(|soft_state| soft_state.role == Role::Leader)
        };
        let voter_count =
            |cluster_view: &ClusterView| cluster_view.soft_state.configuration.voters.len();
        let is_only_voter = self.cluster_view.borrow().as_ref().map(voter_count) == Some(1);
        if is_only_voter || !is_leader(&self.cluster_view.borrow()) {
            return !is_leader(&self.cluster_view.borrow());
        }
        self.set_leaving.do_send(SetLeaving(Leaving::Now));
        let wait_for_step_down = self
            .cluster_view
            .wait_for(|cluster_view| !is_leader(cluster_view));
        timeout(time_limit, wait_for_step_down).await.is_ok()
    }

    /// Saves the state to the archive within `time_limit`. Only the leader can.
    pub async fn save_state(&self, time_limit: Duration) -> FinalSave {
        let Some(save_now) = &self.save_now else {
            return FinalSave::NoArchive;
        };
        match timeout(time_limit, save_now.send(SaveNow)).await {
            // From the outside in, the three nested `Result`s come from the timeout, the actor's mailbox and the save.
            Ok(Ok(Ok(true))) => FinalSave::Saved,
            // `false` means that this node does not lead. A mailbox error means that the node is stopping.
            Ok(Ok(Ok(false)) | Err(_)) => FinalSave::NotLeader,
            Ok(Ok(Err(error))) => FinalSave::Failed(error.to_string()),
            Err(_) => FinalSave::Failed(format!("it took more than {} s", time_limit.as_secs())),
        }
    }

    /// Whether this node is the leader and the only voter. If it stops, the cluster is down until it is restored.
    pub fn is_last_voter(&self) -> bool {
        let cluster_view = self.cluster_view.borrow();
        cluster_view
            .as_ref()
            .is_some_and(|ClusterView { soft_state, .. }| {
                soft_state.role == Role::Leader && soft_state.configuration.voters.len() == 1
            })
    }
}

/// Why a node did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The node cannot listen at an address.
    #[error("cannot listen at {address} ({flag}): {error}")]
    Listen {
        /// The option that set the address.
        flag: &'static str,
        /// The address.
        address: String,
        /// The reason.
        error: std::io::Error,
    },
    /// Two parts of the program register the same metric.
    #[error("cannot register a metric: {0}")]
    Metric(#[from] prometheus::Error),
    /// The node's copies of the state cannot be listed or read.
    #[error(
        "{0}. Repair that folder; or set it aside with `kagero reset`, if other nodes have the cluster's state"
    )]
    Disk(#[from] ObjectsError),
}

/// Starts a node inside the current actix system (or simulated host). Returns as soon as the node's ports are open. The
/// node then looks for its cluster in the background.
pub fn start(env: Env, options: Options) -> LocalBoxFuture<'static, Result<Node, StartError>> {
    start_with_disk(env, options, None)
}

/// Like [`start`]. The node keeps copies of the cluster's state and its members in `disk`, which belongs to it alone.
pub fn start_with_disk(
    env: Env,
    options: Options,
    disk: Option<Rc<dyn Objects>>,
) -> LocalBoxFuture<'static, Result<Node, StartError>> {
    // An `async fn` is compiled in each crate that awaits it, with all tasks that it spawns. A boxed one is compiled once.
    Box::pin(start_parts(env, options, disk, false))
}

/// Like [`start_with_disk`], with what `kagero ui` needs: the charts' history, and the ClusterRole `kagero:ui`. The
/// simulation runs without them.
pub fn start_with_ui_support(
    env: Env,
    options: Options,
    disk: Option<Rc<dyn Objects>>,
) -> LocalBoxFuture<'static, Result<Node, StartError>> {
    Box::pin(start_parts(env, options, disk, true))
}

async fn start_parts(
    env: Env,
    options: Options,
    disk: Option<Rc<dyn Objects>>,
    supports_ui: bool,
) -> Result<Node, StartError> {
    let disk = match disk {
        Some(objects) => Some(Disk::open(objects, options.init).await?),
        None => None,
    };
    let peer_listener = env.network.listen(&options.listen).await;
    let peer_listener = peer_listener.map_err(listen_error_mapper("--listen", &options.listen))?;
    let api = env.network.listen_for_clients(&options.api).await;
    let api = api.map_err(listen_error_mapper("--api", &options.api))?;
    let id = PeerId(env.entropy.clone().next_u64());
    let (peer_address, api_address) = (
        bound_address(peer_listener.as_ref(), "--listen")?,
        bound_address(api.as_ref(), "--api")?,
    );
    let mut contact = build_contact(&options, peer_address, api_address);
    let (api, is_api_at_gateway) = listen_for_pods(&env, api, &contact)?;
    (contact.api_at_gateway, contact.pod_network) = (is_api_at_gateway, env.data_plane.info());
    contact.keeps_copy = disk.is_some();
    tracing::info!(name = options.name, %id, address = contact.address, "incarnation starts");

    let metrics_registry = Registry::new();
    env.machine.register(&metrics_registry)?;
    env.machine.measure_event_loop_lag(&metrics_registry)?;
    let metrics = (&metrics_registry, api_address.port());
    let actors = NodeActors::start(&env, &options, (id, &contact), disk, metrics, supports_ui)?;
    let cluster_for_proxy = if options.may_vote {
        readiness::cluster_once_settled(
            actors.cluster_id.clone(),
            actors.cluster_view.clone(),
            actors.joiner.clone().recipient(),
            contact.address.clone(),
            options.voters,
        )
    } else {
        actors.cluster_id.clone()
    };
    let image_service = registry::start(&env, &options, &actors).await?;
    let peer_router = actors.peer_router(&env, &options, id, contact, image_service);
    kagero_env::task::spawn(server::serve(peer_listener, peer_router));
    let (replica, submit) = actors.volume_access(&env, &options, id);
    let warnings = NodeWarnings {
        node: options.name.clone(),
        replica: replica.clone(),
        submit: submit.clone(),
        clock: env.clock.clone(),
        entropy: env.entropy.clone(),
    };
    let has_unsaved_volumes = volumes::start(&actors, &env, &options, (replica, submit));
    background::watch_termination(&actors, &env, &options, has_unsaved_volumes.clone());
    let backups = backups::start(&actors, &env, &options, id);
    background::start_pod_network(&actors, &env, &options, id);
    let mut http_state = actors.http_state(&env, &options, metrics_registry.clone(), api_address);
    http_state.backups = backups;
    let local_node = http::LocalNode {
        name: options.name.clone(),
        agent: actors.agent.clone().recipient(),
        history: actors.history.clone(),
    };
    actors.serve_ingresses(&env, options, id, &metrics_registry)?;
    let readiness = http_state.readiness.clone();
    let proxy = ApiProxy::new(
        api,
        env.network.clone(),
        actors.cluster_view.clone(),
        cluster_for_proxy,
        actors.joiner.clone(),
    );
    kagero_env::task::spawn(http::serve_on_node(
        env.network.with_client_handshake(Box::new(proxy)),
        http_state,
        Some(local_node),
    ));
    Ok(Node {
        peer_address,
        api_address,
        id,
        cluster_view: actors.cluster_view,
        raft_metrics: actors.raft_metrics,
        watch: actors.store_service.recipient(),
        exit_reason: actors.exit_reason,
        find_replicas: actors.joiner.clone().recipient(),
        peer: actors.peer,
        joiner: actors.joiner,
        rpc_client: actors.rpc_client,
        archive_owner: actors.archive_owner,
        keeper: actors.keeper,
        history: actors.history,
        is_stopping: actors.is_stopping,
        readiness,
        set_leaving: actors.membership.recipient(),
        leader_session: actors.leader_session,
        save_now: actors.save_now,
        has_unsaved_volumes,
        warnings,
    })
}

/// The actors of one node.
struct NodeActors {
    peer: Addr<RaftPeer>,
    store_service: Addr<StoreService>,
    rpc_client: Addr<RpcClient>,
    membership: Addr<Membership>,
    joiner: Addr<Joiner>,
    recovery_coordinator: Addr<RecoveryCoordinator>,
    leader_session: Addr<LeaderSession>,
    agent: Addr<NodeAgent>,
    outbound: OutboundActors,
    raft_metrics: RaftMetrics,
    cluster_view: watch::Receiver<Option<ClusterView>>,
    /// The small part of the cluster's state that this node copies from other nodes while it holds no Raft replica
    /// itself.
    partial_view: watch::Receiver<Option<View>>,
    cluster_id: watch::Receiver<Option<ClusterId>>,
    exit_reason: watch::Receiver<Option<String>>,
    save_now: Option<Recipient<SaveNow>>,
    archive_owner: Option<ArchiveOwner>,
    /// Writes this node's copies of the state, if it keeps any.
    keeper: Option<Keeper>,
    history: Option<Rc<History>>,
    is_stopping: Rc<Cell<bool>>,
}

/// Starts the agent, which runs this node's pods, and the actor for this node's connection to the leader. They start
/// together because each needs the other's address.
fn start_agent(
    env: &Env,
    info: NodeInfo,
    reporter: Reporter,
    boot_id: String,
    id: PeerId,
    (joiner, rpc_client): (Addr<Joiner>, Addr<RpcClient>),
    (cluster_view, partial_view): (
        watch::Receiver<Option<ClusterView>>,
        watch::Receiver<Option<View>>,
    ),
) -> (Addr<LeaderSession>, Addr<NodeAgent>) {
    let (runtime, clock, entropy) = (env.runtime.clone(), env.clock.clone(), env.entropy.clone());
    let leases = LeaseStore::new(env.checkpoint.clone(), boot_id);
    let mut agent = None;
    let leader_session = LeaderSession::create(|ctx| {
        let reports = ctx.address().recipient();
        let node_agent = NodeAgent::new(info, runtime, clock.clone(), entropy, reports);
        let node_agent = node_agent.with_leases(leases);
        let node_agent = node_agent.with_machine(env.machine.clone());
        let node_agent = node_agent.with_reporter(reporter);
        let node_agent = node_agent.with_cloud(env.cloud.clone());
        let node_agent = node_agent.with_policy_wait(env.data_plane.clone());
        let pod_events = ctx.address().recipient();
        let node_agent = node_agent.with_probes(env.prober.clone(), pod_events);
        let node_agent = node_agent.with_tokens(TokenIssuer {
            signer: Signer::new(env.network.clone()),
            cluster_view,
            partial_view,
            entropy: env.entropy.clone(),
            rpc_client,
            leader: ctx.address().recipient(),
        });
        let node_agent = node_agent.start();
        agent = Some(node_agent.clone());
        LeaderSession::new(id, clock, node_agent, joiner)
    });
    (
        leader_session,
        agent.expect("`create` has already run the closure that sets `agent`"),
    )
}

/// Builds the joiner, the actor that finds the node's cluster. The joiner can also restore the cluster from the archive or
/// the disk.
fn build_joiner(
    env: &Env,
    joiner_config: JoinerConfig,
    rpc_client: Addr<RpcClient>,
    peer: &Addr<RaftPeer>,
    (archive, disk): (Option<Archive>, Option<Disk>),
) -> Joiner {
    // A restore starts a new epoch (a generation of the cluster). `start_epoch` asks the Raft peer to do that.
    let (raft_peer, start_epoch) = (peer.clone().recipient(), peer.clone().recipient());
    let joiner = Joiner::new(joiner_config, rpc_client, raft_peer, env.entropy.clone())
        .with_pod_gateway(env.runtime.gateway());
    let restore_state = match archive {
        Some(archive) => RestoreState::new(archive, start_epoch, env.clock.clone()),
        None => RestoreState::without_archive(start_epoch, env.clock.clone()),
    };
    joiner
        .with_archive(restore_state.with_cloud(env.cloud.clone()))
        .with_disk(disk)
}

impl NodeActors {
    /// Starts all actors.
    fn start(
        env: &Env,
        options: &Options,
        (id, contact): (PeerId, &Contact),
        disk: Option<Disk>,
        (metrics, api_port): (&Registry, u16),
        supports_ui: bool,
    ) -> Result<Self, StartError> {
        let rpc_client = RpcClient::new(env.network.clone()).start();
        let Consensus {
            peer,
            store_service,
            membership,
            raft_metrics,
            cluster_metrics,
            machine_metrics,
            cluster_view,
            archive_owner,
            save_now,
            outbound,
        } = Consensus::start(
            env,
            options,
            (id, contact),
            rpc_client.clone(),
            metrics,
            supports_ui,
        )?;
        let history = supports_ui.then(|| {
            History::start(history::Dependencies {
                node: options.name.clone(),
                cluster_view: cluster_view.clone(),
                cluster_metrics,
                machine_metrics,
                rpc_client: rpc_client.clone(),
                archive_owner: archive_owner.clone(),
                clock: env.clock.clone(),
            })
        });
        let joiner_config = JoinerConfig {
            id,
            contact: contact.clone(),
            seeds: options.seeds.clone(),
            init: options.init,
            voters_wanted: options.voters,
        };
        let archive = archive_owner.as_ref().map(|owner| owner.archive.clone());
        let joiner = build_joiner(
            env,
            joiner_config,
            rpc_client.clone(),
            &peer,
            (archive, disk.clone()),
        );
        let (cluster_id, exit_reason) = (joiner.subscribe(), joiner.exit_reason());
        let joiner = joiner.start();
        let keeper = disk.map(|disk| Keeper {
            disk,
            node: options.name.clone(),
            has_init: options.init,
            peer: peer.clone(),
            cluster_view: cluster_view.clone(),
            cluster: cluster_id.clone(),
            find_replicas: joiner.clone().recipient(),
            submit: store_service.clone().recipient(),
            clock: env.clock.clone(),
            entropy: env.entropy.clone(),
            status: Rc::default(),
        });
        if let Some(keeper) = &keeper {
            keeper.start();
        }
        let (info, boot_id) = (node_info(env, options, contact), options.boot_id.clone());
        let partial_view = background::start_follower(env, &joiner, &cluster_view, &cluster_id);
        let clients = (joiner.clone(), rpc_client.clone());
        let views = (cluster_view.clone(), partial_view.clone());
        let reporter = Reporter::new(env, api_port, metrics.clone());
        let (leader_session, agent) = start_agent(env, info, reporter, boot_id, id, clients, views);
        let recovery_coordinator = RecoveryCoordinator::new(Dependencies {
            id,
            contact: contact.clone(),
            seeds: options.seeds.clone(),
            peer: peer.clone(),
            leader_session: leader_session.clone(),
            joiner: joiner.clone(),
            rpc_client: rpc_client.clone(),
            archive_owner: archive_owner.clone(),
            cluster_view: cluster_view.clone(),
            clock: env.clock.clone(),
            entropy: env.entropy.clone(),
            cloud: env.cloud.clone(),
            unattended: options.auto_recover,
        })
        .start();
        background::start_signers(env, cluster_view.clone(), &store_service);
        Ok(Self {
            peer,
            store_service,
            rpc_client,
            membership,
            joiner,
            recovery_coordinator,
            leader_session,
            agent,
            outbound,
            raft_metrics,
            cluster_view,
            partial_view,
            cluster_id,
            exit_reason,
            save_now,
            archive_owner,
            keeper,
            history,
            is_stopping: Rc::default(),
        })
    }

    fn http_state(
        &self,
        env: &Env,
        options: &Options,
        metrics_registry: Registry,
        address: SocketAddr,
    ) -> http::State {
        let (view_for_readiness, cluster_view) =
            (self.cluster_view.clone(), self.cluster_view.clone());
        let (name, is_stopping) = (options.name.clone(), self.is_stopping.clone());
        let status_reporter = StatusReporter {
            leader: self.store_service.clone().recipient(),
            joiner: self.joiner.clone(),
            keeper: self.keeper.clone(),
            cluster_view: self.cluster_view.clone(),
        };
        http::State {
            submit: self.store_service.clone().recipient(),
            admission: self.outbound.admission.clone(),
            get_view: self.store_service.clone().recipient(),
            newest_view: Rc::new(move || Some(cluster_view.borrow().as_ref()?.view.clone())),
            watch: self.store_service.clone().recipient(),
            logs: self.outbound.pod_connector.clone().recipient(),
            streams: self.outbound.pod_connector.clone().recipient(),
            cluster: status_reporter.start().recipient(),
            usage: self.store_service.clone().recipient(),
            recovery: self.recovery_coordinator.clone().recipient(),
            backups: None,
            registry: metrics_registry,
            clock: env.clock.clone(),
            entropy: env.entropy.clone(),
            readiness: Rc::new(move || {
                if is_stopping.get() {
                    return Err("this node is stopping".to_owned());
                }
                readiness::check(view_for_readiness.borrow().as_ref(), &name)
            }),
            workers: env.workers.clone(),
            signer: Signer::new(env.network.clone()),
            connections_max: http::connections_max(env.machine.open_files_max()),
            server_address: address.to_string(),
            memory_shortage: options.memory_shortage(env),
            audit: options.audit.clone(),
            login: options.login.clone(),
        }
    }
}
