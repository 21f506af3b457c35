//! Starts the Raft peer, the actors that work with it, and the actors that run only on the leader.
//!
//! Part of `node.rs`.

use std::time::Duration;

use actix::prelude::*;
use prometheus::Registry;
use tokio::sync::watch;

use super::{Options, StartError, keepers};
use crate::actors::api::admission::Admission;
use crate::actors::api::leader_only::LeaderOnly;
use crate::actors::api::logs::Logs;
use crate::actors::api::store_service::StoreService;
use crate::actors::api::webhooks::Webhooks;
use crate::actors::archive::ownership::ArchiveOwner;
use crate::actors::archive::snapshots::{SaveNow, SnapshotMetrics};
use crate::actors::leader::controllers::ControllerHost;
use crate::actors::leader::dispatcher::Dispatcher;
use crate::actors::leader::informer::{CacheReader, Informer};
use crate::actors::leader::machines::MachineKeeper;
use crate::actors::leader::outside_metrics::{MetricServers, MetricsReader};
use crate::actors::leader::scheduler::Scheduler;
use crate::actors::membership::voters::Membership;
use crate::actors::metrics::{ClusterMetrics, MachineMetrics, RaftMetrics};
use crate::actors::protocol::client::RpcClient;
use crate::actors::protocol::dial;
use crate::actors::protocol::messages::Submit;
use crate::actors::protocol::wire::Contact;
use crate::actors::raft::cluster_view::ClusterView;
use crate::actors::raft::peer::{LeaderMember, ProgressListeners, RaftPeer};
use crate::actors::raft::transport::Peers;
use crate::control::{Bootstrap, RootCa, controllers};
use crate::env::Env;
use crate::env::signer::Signer;
use crate::raft::PeerId;

/// How often the cluster's secret is checked for a change. Pods keep trusting the old secret's authority for much
/// longer.
const SECRET_LOOK: Duration = Duration::from_secs(10);

/// The Raft peer and the actors that work with it.
pub(super) struct Consensus {
    pub(super) outside: Outside,
    pub(super) peer: Addr<RaftPeer>,
    pub(super) store_service: Addr<StoreService>,
    pub(super) membership: Addr<Membership>,
    pub(super) figures: RaftMetrics,
    pub(super) known: watch::Receiver<Option<ClusterView>>,
    pub(super) archive_owner: Option<ArchiveOwner>,
    pub(super) keep: Option<Recipient<SaveNow>>,
}

/// The actors that connect to programs in pods, and to webhooks.
pub(super) struct Outside {
    pub(super) logs: Addr<Logs>,
    pub(super) admission: Admission,
}

impl Consensus {
    /// Starts the peer. The other actors are started inside its context, because they and the peer need each other's
    /// addresses.
    pub(super) fn start(
        env: &Env,
        options: &Options,
        (id, contact): (PeerId, &Contact),
        rpc_client: Addr<RpcClient>,
        registry: &Registry,
    ) -> Result<Self, StartError> {
        let voters = options.voters;
        let own = dial::PeerIntroduction {
            id,
            contact: contact.encode(),
        };
        let kept = SnapshotMetrics::new(registry)?;
        let (figures, objects) = (RaftMetrics::new(registry)?, ClusterMetrics::new(registry)?);
        let costs = MachineMetrics::new(registry)?;
        let (sender, known) = watch::channel(None);
        let (clock, entropy) = (env.clock.clone(), env.entropy.clone());
        let mut made = None;
        let peer = RaftPeer::create(|ctx| {
            let peer = ctx.address();
            let (status_sender, kept_status) = watch::channel(None);
            let archive_owner =
                keepers::archive_owner(env, options, (id, contact), &rpc_client, &peer);
            let store_service =
                StoreService::new(id, sender, peer.clone(), rpc_client.clone(), env, voters);
            let store_service = store_service.telling_of(kept_status, objects.usage());
            let store_service = store_service.allowing(options.pod_security).start();
            let outside = Outside::start(env, &store_service);
            let submit = LeaderOnly::new(store_service.clone()).start().recipient();
            let (asked, write, cloud) = (rpc_client.clone(), submit.clone(), env.cloud.clone());
            let membership = Membership::new(id, peer.clone(), write, asked, voters, cloud).start();
            let writers = (&submit, store_service.clone().recipient());
            let machines = keepers::machines(env, options, writers, (costs, known.clone()));
            let team = (submit.clone(), peer.clone(), &membership);
            let informer = informer(env, options, team, (&outside, &known), objects, machines);
            let mut leader_team = vec![
                LeaderMember::of(&membership),
                LeaderMember::of(&informer),
                keepers::manifests(env, options, &submit, &peer),
                keepers::alarm(env, &submit, figures.quota_metrics()),
            ];
            let keepers = archive_owner.clone().map(|archive_owner| {
                keepers::snapshots(env, options, &submit, archive_owner, (kept, status_sender))
            });
            let (keep, keepers) = keepers.unzip();
            leader_team.extend(keepers.into_iter().flatten());
            let peers = Peers::new(own, env.network.clone(), entropy.clone(), peer.recipient());
            let neighbours = ProgressListeners {
                send: peers.start().recipient(),
                published: store_service.clone().recipient(),
                leader_team,
            };
            made = Some((store_service, membership, archive_owner, keep, outside));
            let config = options.consensus.clone();
            RaftPeer::new(id, config, clock, entropy, neighbours, figures.clone())
                .with_history(options.history)
                .with_memory_limit(env.machine.clone(), options.process_memory_bytes)
        });
        let (store_service, membership, archive_owner, keep, outside) = made.expect("it ran");
        Ok(Self {
            outside,
            peer,
            store_service,
            membership,
            figures,
            known,
            archive_owner,
            keep,
        })
    }
}

impl Outside {
    fn start(env: &Env, store_service: &Addr<StoreService>) -> Self {
        let network = env.network.clone();
        let logs = Logs::new(network.clone(), store_service.clone().recipient()).start();
        let webhooks = Webhooks::new(network, logs.clone().recipient(), env.workers.clone());
        let admission = Admission::new(
            store_service.clone().recipient(),
            store_service.clone().recipient(),
            webhooks,
            env.clock.clone(),
            env.entropy.clone(),
        );
        Self { logs, admission }
    }
}

/// The initial settings of a new cluster.
fn bootstrap(env: &Env, options: &Options) -> Bootstrap {
    Bootstrap {
        service_ranges: options.service_cidr.clone(),
        root_ca: root_ca(Signer::new(env.network.clone())),
    }
}

/// The authorities of the API's certificates. The value is updated when the cluster's secret changes.
fn root_ca(signer: Signer) -> RootCa {
    let (tell, authorities) = watch::channel(signer.authorities());
    if authorities.borrow().is_some() {
        tokio::task::spawn_local(async move {
            while !tell.is_closed() {
                tokio::time::sleep(SECRET_LOOK).await;
                tell.send_replace(signer.authorities());
            }
        });
    }
    RootCa::new(move || authorities.borrow().clone())
}

/// Starts the leader's own actors, and the informer that sends them all objects.
fn informer(
    env: &Env,
    options: &Options,
    (submit, peer, membership): (Recipient<Submit>, Addr<RaftPeer>, &Addr<Membership>),
    (outside, known): (&Outside, &watch::Receiver<Option<ClusterView>>),
    metrics: ClusterMetrics,
    machines: MachineKeeper,
) -> Addr<Informer> {
    let machines = machines.start();
    let (clock, entropy) = (env.clock.clone(), env.entropy.clone());
    let workers = env.workers.clone();
    let spoke = membership.clone().recipient();
    let usage = metrics.usage();
    let links = Dispatcher::new(env, submit.clone(), peer, spoke, metrics).start();
    let servers = MetricServers {
        servers: outside.admission.webhooks().clone(),
        signer: Signer::new(env.network.clone()),
        clock: clock.clone(),
        entropy: entropy.clone(),
    };
    let newest = known.clone();
    let view = move || newest.borrow().as_ref().map(|known| known.view.clone());
    let (metrics_reader, outside_metrics) = MetricsReader::new(servers, view);
    let metrics_reader = metrics_reader.start();
    // Controllers write through the dispatcher, which knows which node may still run a unique pod.
    let guarded = links.clone().recipient();
    let admission = outside.admission.clone().through(guarded.clone());
    let controllers = ControllerHost::new(
        controllers(bootstrap(env, options)),
        guarded,
        clock.clone(),
        entropy.clone(),
    )
    .measuring(usage, outside_metrics)
    .admitting(admission, known.clone());
    // Separate threads, so that these actors do not wait behind clients' requests.
    let own_workers = workers.apart();
    let controllers = controllers.with_workers(own_workers.clone()).start();
    let scheduler = Scheduler::new(submit, clock, entropy);
    let scheduler = scheduler.with_workers(own_workers).start();
    // The dispatcher comes first, so that it knows every pod that a controller can want to delete.
    let readers = vec![
        CacheReader::of(&links),
        CacheReader::of(&controllers),
        CacheReader::of(&scheduler),
        CacheReader::of(&machines),
        CacheReader::of(&metrics_reader),
    ];
    Informer::new(readers, workers).start()
}
