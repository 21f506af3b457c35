//! Assembles one node from its actors and servers, on top of the given [`Env`] (network, clock, container runtime and
//! other external dependencies).
//!
//! The simulation also builds its nodes with [`start_parts`]; only their [`Env`] and their lanes differ.
//!
//! The "archive" is an optional object store that holds snapshots of the cluster's state, and saved volumes.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use actix::prelude::*;
use futures::future::LocalBoxFuture;
use kagero_apply::manifests::Manifest;
use kagero_control::machines::MachineOptions;
use kagero_distribution::history::History;
use kagero_epochs::archive::guard::Guarded;
use kagero_epochs::archive::ownership::ArchiveOwner;
use kagero_epochs::archive::snapshots::SaveNow;
use kagero_epochs::disk::Disk;
use kagero_epochs::disk::copy_writer::CopyWriter;
use kagero_epochs::membership::gate::Gate;
use kagero_epochs::membership::joiner::Joiner;
use kagero_epochs::membership::joiner::apis::FindReplicas;
use kagero_epochs::membership::leadership_transfer::{Leaving, SetLeaving};
use kagero_http::Login;
use kagero_interfaces::Env;
use kagero_interfaces::audit::AuditLog;
use kagero_interfaces::lanes::{Lane, LaneEnded};
use kagero_interfaces::objects::ObjectsError;
use kagero_local_pods::addresses::{AddressKeeper, publish_settings};
use kagero_local_pods::ingress;
use kagero_local_pods::ingress::IngressOptions;
use kagero_local_pods::worker::agent::NodeAgent;
use kagero_local_pods::worker::agent::storage::ReportDrivers;
use kagero_local_pods::worker::device_amounts;
use kagero_local_pods::worker::node_warnings::NodeWarnings;
use kagero_local_pods::worker::session::LeaderSession;
use kagero_protocol::messages::Watch;
use kagero_raft::{self as raft, PeerId, Role};
use kagero_replica::metrics::RaftMetrics;
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::raft::peer::RaftPeer;
use kagero_replica::replica::StoreHandle;
use kagero_replica::rpc::RpcClient;
use kagero_resource::PodSecurity;
use kagero_store::HistoryBounds;
use rand::RngCore;
use tokio::sync::watch;
use tokio::time::timeout;

mod addresses;
mod any_node;
mod api_lane;
mod background;
mod backups;
mod cluster_lane;
mod contact;
mod departure;
mod leader_lanes;
mod membership;
mod node_lane;
mod parts;
mod port;
mod registry;
mod retired;
mod status;
mod stop;
#[cfg(test)]
mod tests;
mod volumes;
mod watching;
mod wiring;

use contact::build_contact;
use node_lane::NodeActors;
pub use parts::Parts;
use port::Port;
pub use registry::RegistryOptions;
pub use retired::{Setup, start, start_with};
pub use watching::Watching;
use wiring::Wiring;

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
    /// The port and the folder for `docker push`; `None` without `--registry-port`.
    pub registry: Option<RegistryOptions>,
}

/// A running node. Its actors and listeners live as long as their lanes.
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
    /// Serves watches.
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
    copy_writer: Option<CopyWriter>,
    address_keeper: Option<AddressKeeper>,
    history: Option<Rc<History>>,
    is_stopping: Arc<AtomicBool>,
    gate: Gate,
    readiness: Rc<dyn Fn() -> Result<(), String>>,
    leader_session: Addr<LeaderSession>,
    agent: Addr<NodeAgent>,
    save_now: Option<Recipient<SaveNow>>,
    ingress: ingress::Handle,
    /// Returns whether this node still has to save a movable volume. Such a volume follows its pods: the old node saves
    /// it to the archive, and the new node restores it from there. A disk of a storage driver counts until the node has given it back.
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
    /// What `/readyz` says on a node with a replica: whether it serves requests, and has replaced its earlier process.
    pub fn readiness(&self) -> Result<(), String> {
        (self.readiness)()
    }

    /// Transfers leadership before the process ends, and waits for at most `time_limit` until another voter leads.
    /// Returns true if this node is not the leader afterwards. Returns at once if this node is not the leader, or is
    /// the only voter.
    pub async fn transfer_leadership(&mut self, time_limit: Duration) -> bool {
        let is_leader = |state: &ClusterView| state.soft_state.role == Role::Leader;
        let voter_count =
            |cluster_view: &ClusterView| cluster_view.soft_state.configuration.voters.len();
        let is_only_voter = self.cluster_view.read(voter_count) == Some(1);
        if is_only_voter || !self.cluster_view.is(is_leader) {
            return !self.cluster_view.is(is_leader);
        }
        self.set_leaving.do_send(SetLeaving(Leaving::Now));
        let wait_for_step_down = self
            .cluster_view
            .wait_for(|cluster_view| !cluster_view.as_ref().is_some_and(is_leader));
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
        self.cluster_view.is(|ClusterView { soft_state, .. }| {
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
    /// A lane did not start.
    #[error(
        "cannot start a thread: {0}. Check the limits on tasks and open files (TasksMax=, `ulimit -a`)"
    )]
    Lane(std::io::Error),
}

impl From<LaneEnded> for StartError {
    fn from(error: LaneEnded) -> Self {
        Self::Lane(std::io::Error::other(error))
    }
}

/// Starts a node inside the current actix system (or simulated host). Returns as soon as the node's ports are open. The
/// node then looks for its cluster in the background.
pub fn start_parts(
    env: Env,
    options: Options,
    parts: Parts,
) -> LocalBoxFuture<'static, Result<Node, StartError>> {
    // An `async fn` is compiled in each crate that awaits it, with all tasks that it spawns. A boxed one is compiled once.
    Box::pin(assemble(env, options, parts))
}

async fn assemble(mut env: Env, options: Options, mut parts: Parts) -> Result<Node, StartError> {
    let settings = parts.settings.clone();
    let opened = match parts.disk.take() {
        Some(objects) => Some(parts.open_disk(objects, &env, &options).await?),
        None => None,
    };
    let (disk, for_peer) = opened.unzip();
    let peer_port = Port::open(&*parts.lanes, Lane::Cluster, &env, options.listen.clone()).await?;
    let api_port = Port::open(&*parts.lanes, Lane::Api, &env, options.api.clone()).await?;
    let (peer_address, api_address) = (peer_port.address, api_port.address);
    let id = PeerId(env.entropy.clone().next_u64());
    let mut contact = build_contact(
        &env,
        &options,
        peer_address,
        api_address,
        settings.advertise_api,
    );
    contact.keeps_copy = disk.as_ref().is_some_and(Disk::keeps_copies);
    tracing::info!(name = options.name, %id, address = contact.address, "incarnation starts");

    let link = parts.link_for_clients(disk.as_ref(), &options.name);
    let (wiring, ends) = Wiring::new(
        &options,
        settings.clone(),
        id,
        contact,
        for_peer.flatten(),
        link,
    )?;
    env.machine.register(&wiring.registry)?;
    let actors = NodeActors::start(
        &env,
        &options,
        wiring.clone(),
        disk,
        api_address.port(),
        &mut parts,
    )?;
    // Whoever writes through `archive_owner` calls its `ensure_ownership`. All others get the guarded store.
    env.objects = Guarded::wrap(
        actors.archive_owner.clone(),
        parts.restore_from.clone(),
        actors.cluster_id.clone(),
    );
    let lanes = &*parts.lanes;
    let (images, registry) = registry::start(&env, &options, &actors, parts.pushed_images).await?;
    if let Some(cache) = &parts.blob_cache {
        registry::share_public_images(&env, &actors, cache.clone());
    }
    let depots = backups::depots(&actors, &env, &options, parts.engine);
    let lender = backups::lender(&actors, &options, &depots);
    backups::watch_claims(&actors, settings.backup_volumes.clone())?;
    let router = actors.peer_router(&env, images);
    let (replica, submit) = actors.volume_access(&env, &options, id);
    let warnings = NodeWarnings {
        node: options.name.clone(),
        replica: replica.clone(),
        submit: submit.clone(),
        clock: env.clock.clone(),
        entropy: env.entropy.clone(),
    };
    if let Some(devices) = &parts.devices {
        kagero_interfaces::task::spawn(device_amounts::publish(
            options.name.clone(),
            devices.clone(),
            replica.clone(),
            submit.clone(),
        ));
    }
    if options.ingress.is_none() {
        kagero_interfaces::task::spawn(ingress::withdraw(
            options.name.clone(),
            replica.clone(),
            submit.clone(),
        ));
    }
    let ingress = actors.serve_ingresses(
        &env,
        options.clone(),
        parts.trusted_proxies,
        (parts.access_log, parts.upload_spool),
        id,
        &wiring.registry,
    )?;
    let has_disks = Arc::<AtomicBool>::default();
    actors.agent.do_send(ReportDrivers {
        submit: submit.clone(),
        has_disks: Arc::clone(&has_disks),
    });
    let has_unsaved_folders =
        volumes::start(&actors, &env, &options, (replica, submit), depots.clone());
    let owes_last_backup = backups::start_uploader(&actors, &env, &options, id, depots.clone());
    let has_unsaved_volumes: Rc<dyn Fn() -> bool> = Rc::new(move || {
        has_unsaved_folders()
            || owes_last_backup()
            || has_disks.load(std::sync::atomic::Ordering::Relaxed)
    });
    background::watch_termination(
        &actors,
        &env,
        &options,
        has_unsaved_volumes.clone(),
        ingress.clone(),
    );
    let public_addresses = settings.public_address.iter().filter_map(|it| it.0);
    let are_given = !settings.public_address.is_empty();
    background::follow_public_addresses(
        &actors,
        &env,
        are_given.then(|| public_addresses.collect()),
    );
    let images = registry::replicate(&env, &actors, registry.as_ref());
    let failures = kagero_volumes::backup::failures::Failures::default();
    let backups = backups::start(&actors, &env, &options, depots, images, failures.clone());
    let blocked_sites = background::start_pod_network(&actors, &env, &options, id);
    let informer =
        leader_lanes::start(lanes, &env, &options, &actors, parts.keeps_last_words).await?;
    let watch = |it| {
        watching::start(
            &env,
            &options,
            &actors,
            (informer, ingress.clone(), failures),
            (parts.devices, blocked_sites),
            it,
        )
    };
    let monitor = parts.watching.map(watch).transpose()?;
    let moving = parts.addresses.as_ref().map(|it| it.settings.api.clone());
    let moving = moving.unwrap_or_default();
    let extras = kagero_http::Extras {
        monitor: monitor.clone().map(Addr::recipient),
        image_bytes_max: settings.image_quota,
        program: parts.program,
    };
    let services = (backups, registry, extras);
    api_lane::start(api_port, &env, &options, &actors, services, moving).await?;
    if !parts.addresses_of_others.is_empty() {
        publish_settings(parts.addresses_of_others, id, warnings.clone());
    }
    let address_keeper = parts.addresses.map(|addresses| {
        let port = api_address.port();
        actors.keep_addresses(&env, &options, addresses, warnings.clone(), port)
    });
    let services = (router, lender, monitor.map(Addr::recipient));
    cluster_lane::start(
        peer_port,
        wiring.clone(),
        ends,
        &options,
        services,
        parts.blob_cache,
    )
    .await?;
    Ok(Node {
        peer_address,
        api_address,
        id,
        gate: Gate {
            cluster: actors.store_service.clone().recipient(),
            get_view: actors.store_service.clone().recipient(),
            workers: env.workers.clone(),
        },
        readiness: api_lane::readiness_check(
            wiring.newest.clone(),
            options.name,
            actors.is_stopping.clone(),
        ),
        cluster_view: wiring.newest,
        raft_metrics: wiring.raft_metrics,
        watch: wiring.source.recipient(),
        exit_reason: actors.exit_reason,
        find_replicas: actors.joiner.clone().recipient(),
        peer: wiring.peer,
        joiner: actors.joiner,
        rpc_client: wiring.rpc_client,
        archive_owner: actors.archive_owner,
        copy_writer: actors.copy_writer,
        address_keeper,
        history: actors.history,
        is_stopping: actors.is_stopping,
        set_leaving: actors.membership.recipient(),
        leader_session: actors.leader_session,
        agent: actors.agent,
        save_now: actors.save_now,
        ingress,
        has_unsaved_volumes,
        warnings,
    })
}
