//! Starts the Raft peer, the actors that work with it, and the actors that run only on the leader.
//!
//! Part of `node.rs`.

use std::time::Duration;

use actix::prelude::*;
use kagero_actors::api::admission::Admission;
use kagero_actors::api::leader_only::LeaderOnly;
use kagero_actors::api::logs::PodConnector;
use kagero_actors::api::store_service::StoreService;
use kagero_actors::api::webhooks::Webhooks;
use kagero_actors::archive::ownership::ArchiveOwner;
use kagero_actors::archive::snapshots::{SaveNow, SnapshotMetrics};
use kagero_actors::leader::controllers::ControllerHost;
use kagero_actors::leader::dispatcher::Dispatcher;
use kagero_actors::leader::informer::{CacheReader, Informer};
use kagero_actors::leader::machines::MachineKeeper;
use kagero_actors::leader::outside_metrics::{MetricsClient, MetricsReader};
use kagero_actors::leader::scheduler::Scheduler;
use kagero_actors::membership::voters::Membership;
use kagero_actors::metrics::{ClusterMetrics, MachineMetrics, RaftMetrics};
use kagero_actors::protocol::client::RpcClient;
use kagero_actors::protocol::dial;
use kagero_actors::protocol::messages::{SnapshotStatus, Submit};
use kagero_actors::protocol::wire::Contact;
use kagero_actors::raft::cluster_view::ClusterView;
use kagero_actors::raft::peer::{LeaderListener, PeerListeners, RaftPeer};
use kagero_actors::raft::transport::RaftTransport;
use kagero_control::{Bootstrap, RootCa, UiRole, controllers};
use kagero_env::Env;
use kagero_env::signer::Signer;
use kagero_raft::PeerId;
use prometheus::Registry;
use tokio::sync::watch;

use super::{Options, StartError, background};

/// How often to check whether the cluster's secret has changed. The API's certificate authority is derived from that
/// secret. Noticing a change late is harmless, because pods keep trusting the old authority for much longer.
const SECRET_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The Raft peer and the actors that work with it.
pub(super) struct Consensus {
    pub(super) outbound: OutboundActors,
    pub(super) peer: Addr<RaftPeer>,
    pub(super) store_service: Addr<StoreService>,
    pub(super) membership: Addr<Membership>,
    pub(super) raft_metrics: RaftMetrics,
    pub(super) cluster_metrics: ClusterMetrics,
    pub(super) machine_metrics: MachineMetrics,
    pub(super) cluster_view: watch::Receiver<Option<ClusterView>>,
    /// This node's handle to the archive, the object store that holds the snapshots.
    pub(super) archive_owner: Option<ArchiveOwner>,
    /// Saves a snapshot on request. `None` if there is no archive.
    pub(super) save_now: Option<Recipient<SaveNow>>,
}

/// The actors that connect to programs in pods, and to webhooks.
pub(super) struct OutboundActors {
    pub(super) pod_connector: Addr<PodConnector>,
    pub(super) admission: Admission,
}

/// The metrics of the Raft peer and of the actors that work with it.
struct Metrics {
    snapshots: SnapshotMetrics,
    raft: RaftMetrics,
    cluster: ClusterMetrics,
    machines: MachineMetrics,
}

impl Consensus {
    /// Starts the Raft peer. The other actors are started inside `RaftPeer::create`, because they need the peer's address
    /// and the peer needs their addresses.
    pub(super) fn start(
        env: &Env,
        options: &Options,
        (id, contact): (PeerId, &Contact),
        rpc_client: Addr<RpcClient>,
        registry: &Registry,
        supports_ui: bool,
    ) -> Result<Self, StartError> {
        let voters = options.voters;
        let metrics = Metrics::new(registry)?;
        let (view_sender, cluster_view) = watch::channel(None);
        let (clock, entropy) = (env.clock.clone(), env.entropy.clone());
        let mut actors = None;
        let peer = RaftPeer::create(|ctx| {
            let peer = ctx.address();
            let archive_owner =
                background::archive_owner(env, options, (id, contact), &rpc_client, &peer);
            let addrs = (peer.clone(), rpc_client.clone());
            let (store_service, status_sender) =
                start_store_service(env, options, id, addrs, view_sender, &metrics.cluster);
            let outbound = OutboundActors::start(env, options, &store_service);
            let submit = LeaderOnly::new(store_service.clone()).start().recipient();
            let (rpc, writer, cloud) = (rpc_client.clone(), submit.clone(), env.cloud.clone());
            let membership = Membership::new(id, peer.clone(), writer, rpc, voters, cloud).start();
            let writers = (&submit, store_service.clone().recipient());
            let inputs = (metrics.machines.clone(), cluster_view.clone());
            let machines = background::machine_keeper(env, options, writers, inputs);
            let addrs = (submit.clone(), peer.clone(), &membership);
            let sources = (&outbound, &cluster_view);
            let informer = new_informer(
                env,
                options,
                addrs,
                sources,
                metrics.cluster.clone(),
                machines,
                supports_ui,
            );
            let shortage = options.memory_shortage(env);
            let cache_lag = informer.lag();
            let informer = informer.with_shortage(shortage.clone()).start();
            let mut leader_listeners = vec![
                LeaderListener::of(&membership),
                LeaderListener::of(&informer),
                background::start_manifests(env, options, &submit, &peer),
                background::start_quota_alarm(env, &submit, metrics.raft.quota_metrics()),
            ];
            let snapshot_actors = archive_owner.clone().map(|archive_owner| {
                let reporting = (metrics.snapshots, status_sender);
                background::start_snapshots(env, options, &submit, archive_owner, reporting)
            });
            let (save_now, snapshot_listeners) = snapshot_actors.unzip();
            leader_listeners.extend(snapshot_listeners.into_iter().flatten());
            let listeners = PeerListeners {
                send: start_transport(env, id, contact, peer).recipient(),
                published: store_service.clone().recipient(),
                leader_listeners,
            };
            actors = Some((store_service, membership, archive_owner, save_now, outbound));
            let config = options.consensus.clone();
            RaftPeer::new(id, config, clock, entropy, listeners, metrics.raft.clone())
                .with_history(options.history)
                .with_load(shortage, cache_lag)
        });
        let (store_service, membership, archive_owner, save_now, outbound) =
            actors.expect("`create` has already run the closure that sets `actors`");
        Ok(Self {
            outbound,
            peer,
            store_service,
            membership,
            raft_metrics: metrics.raft,
            cluster_metrics: metrics.cluster,
            machine_metrics: metrics.machines,
            cluster_view,
            archive_owner,
            save_now,
        })
    }
}

impl OutboundActors {
    fn start(env: &Env, options: &Options, store_service: &Addr<StoreService>) -> Self {
        let network = env.network.clone();
        let pod_connector = PodConnector::new(
            network.clone(),
            store_service.clone().recipient(),
            env.workers.clone(),
        )
        .start();
        let webhooks = Webhooks::new(
            network,
            pod_connector.clone().recipient(),
            store_service.clone().recipient(),
            env.workers.clone(),
        );
        let admission = Admission::new(
            store_service.clone().recipient(),
            store_service.clone().recipient(),
            webhooks,
            env.clock.clone(),
            env.entropy.clone(),
        )
        .with_shortage(options.memory_shortage(env));
        Self {
            pod_connector,
            admission,
        }
    }
}

impl Metrics {
    fn new(registry: &Registry) -> Result<Self, StartError> {
        Ok(Self {
            snapshots: SnapshotMetrics::new(registry)?,
            raft: RaftMetrics::new(registry)?,
            cluster: ClusterMetrics::new(registry)?,
            machines: MachineMetrics::new(registry)?,
        })
    }
}

/// Starts the store service. Also returns the sender that tells the service the status of the snapshots.
fn start_store_service(
    env: &Env,
    options: &Options,
    id: PeerId,
    (peer, rpc_client): (Addr<RaftPeer>, Addr<RpcClient>),
    view_sender: watch::Sender<Option<ClusterView>>,
    metrics: &ClusterMetrics,
) -> (Addr<StoreService>, watch::Sender<Option<SnapshotStatus>>) {
    let (status_sender, snapshot_status) = watch::channel(None);
    let store_service = StoreService::new(id, view_sender, peer, rpc_client, env, options.voters)
        .with_status_sources(snapshot_status, metrics.usage())
        .with_shortage(options.memory_shortage(env))
        .with_pod_security(options.pod_security);
    (store_service.start(), status_sender)
}

/// Starts the actor that sends Raft's messages to the other peers.
fn start_transport(
    env: &Env,
    id: PeerId,
    contact: &Contact,
    peer: Addr<RaftPeer>,
) -> Addr<RaftTransport> {
    let introduction = dial::PeerIntroduction {
        id,
        contact: contact.encode(),
    };
    let (network, entropy) = (env.network.clone(), env.entropy.clone());
    RaftTransport::new(introduction, network, entropy, peer.recipient()).start()
}

/// The initial settings of a new cluster.
fn bootstrap(env: &Env, options: &Options) -> Bootstrap {
    Bootstrap {
        service_ranges: options.service_cidr.clone(),
        root_ca: root_ca(Signer::new(env.network.clone())),
    }
}

/// Returns the certificate authorities that sign the API's certificates. Also starts a task that updates them when the
/// cluster's secret changes.
fn root_ca(signer: Signer) -> RootCa {
    let (sender, authorities) = watch::channel(signer.authorities());
    if authorities.borrow().is_some() {
        kagero_env::task::spawn(async move {
            while !sender.is_closed() {
                tokio::time::sleep(SECRET_CHECK_INTERVAL).await;
                sender.send_replace(signer.authorities());
            }
        });
    }
    RootCa::new(move || authorities.borrow().clone())
}

/// Starts the actors that run only on the leader. Returns the informer that will send all objects to these actors.
fn new_informer(
    env: &Env,
    options: &Options,
    (submit, peer, membership): (Recipient<Submit>, Addr<RaftPeer>, &Addr<Membership>),
    (outbound, cluster_view): (&OutboundActors, &watch::Receiver<Option<ClusterView>>),
    metrics: ClusterMetrics,
    machines: MachineKeeper,
    supports_ui: bool,
) -> Informer {
    let machines = machines.start();
    let (clock, entropy) = (env.clock.clone(), env.entropy.clone());
    let workers = env.workers.clone();
    let contact_listener = membership.clone().recipient();
    let usage = metrics.usage();
    let dispatcher = Dispatcher::new(env, submit.clone(), peer, contact_listener, metrics).start();
    let metrics_client = MetricsClient {
        webhook_client: outbound.admission.webhooks().clone(),
        signer: Signer::new(env.network.clone()),
        clock: clock.clone(),
        entropy: entropy.clone(),
    };
    let view_receiver = cluster_view.clone();
    let newest_view = move || {
        view_receiver
            .borrow()
            .as_ref()
            .map(|cluster_view| cluster_view.view.clone())
    };
    let (metrics_reader, outside_metrics) = MetricsReader::new(metrics_client, newest_view);
    let metrics_reader = metrics_reader.with_workers(workers.clone()).start();
    // The dispatcher sends pods to the nodes. Controllers write through the dispatcher, because it knows whether a node
    // may still be running a pod that must never run on two machines at once.
    let dispatcher_submit = dispatcher.clone().recipient();
    let admission = outbound
        .admission
        .clone()
        .with_submit(dispatcher_submit.clone());
    let mut controllers = controllers(bootstrap(env, options));
    if supports_ui {
        controllers.push(Box::new(UiRole));
    }
    let controllers = ControllerHost::new(
        controllers,
        dispatcher_submit,
        clock.clone(),
        entropy.clone(),
    )
    .with_metrics(usage, outside_metrics)
    .with_admission(admission, cluster_view.clone());
    // Use separate threads, so that the informer, the controllers and the scheduler do not wait behind clients' requests.
    let dedicated_workers = workers.separate_pool();
    let controllers = controllers.with_workers(dedicated_workers.clone()).start();
    let scheduler = Scheduler::new(submit, clock, entropy);
    let scheduler = scheduler.with_workers(dedicated_workers.clone()).start();
    // The dispatcher is first in this list, so that it learns of each pod before a controller can try to delete that
    // pod.
    let readers = vec![
        CacheReader::of(&dispatcher),
        CacheReader::of(&controllers),
        CacheReader::of(&scheduler),
        CacheReader::of(&machines),
        CacheReader::of(&metrics_reader),
    ];
    Informer::new(readers, dedicated_workers)
}
