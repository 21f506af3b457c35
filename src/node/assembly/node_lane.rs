//! Starts the actors of the lane `node`: those that touch this machine, its cloud or the object store.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use actix::prelude::*;
use kagero_agent::NodeInfo;
use kagero_api::store_service::StoreService;
use kagero_interfaces::Env;
use kagero_replica::mailbox::Mailbox;
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::raft::peer::{LeaderListener, RaftPeer};
use kagero_replica::rpc::RpcClient;

use kagero_apply::duty::Duty;
use kagero_apply::manifests::rendering::Images;
use kagero_distribution::history;
use kagero_distribution::history::History;
use kagero_epochs::archive::Archive;
use kagero_epochs::archive::ownership::ArchiveOwner;
use kagero_epochs::archive::snapshots::{SaveNow, SnapshotMetrics};
use kagero_epochs::disk::Disk;
use kagero_epochs::disk::copy_writer::CopyWriter;
use kagero_epochs::membership::joiner::restore::RestoreState;
use kagero_epochs::membership::joiner::{Joiner, JoinerConfig};
use kagero_epochs::membership::voters::Membership;
use kagero_epochs::recovery::{Dependencies, RecoveryCoordinator, unaided};
use kagero_interfaces::signer::Signer;
use kagero_leader::duty::DutyHost;
use kagero_leader::machines::MachineKeeper;
use kagero_leader::manifests::follow::{Choices, Repository};
use kagero_local_pods::worker::agent::{LeaseStore, NodeAgent, TokenIssuer};
use kagero_local_pods::worker::node_report::Reporter;
use kagero_local_pods::worker::session::LeaderSession;
use kagero_protocol::messages::Submit;
use kagero_raft::{ClusterId, PeerId};
use kagero_store::View;
use tokio::sync::watch;

use super::contact::node_info;
use super::wiring::{NODE_FEED_INTERVAL, Wiring};
use super::{Options, Parts, StartError, background};

/// The actors of the lane.
pub(super) struct NodeActors {
    pub wiring: Wiring,
    pub store_service: Addr<StoreService>,
    pub membership: Addr<Membership>,
    pub joiner: Addr<Joiner>,
    pub recovery_coordinator: Addr<RecoveryCoordinator>,
    pub leader_session: Addr<LeaderSession>,
    pub agent: Addr<NodeAgent>,
    pub machines: Addr<MachineKeeper>,
    pub cluster_view: watch::Receiver<Option<ClusterView>>,
    /// The small part of the cluster's state that this node copies from other nodes while it holds no Raft replica
    /// itself.
    pub partial_view: watch::Receiver<Option<View>>,
    pub cluster_id: watch::Receiver<Option<ClusterId>>,
    pub exit_reason: watch::Receiver<Option<String>>,
    pub save_now: Option<Recipient<SaveNow>>,
    pub archive_owner: Option<ArchiveOwner>,
    /// Writes this node's copies of the state, if it keeps any.
    pub copy_writer: Option<CopyWriter>,
    pub history: Option<Rc<History>>,
    pub is_stopping: Arc<AtomicBool>,
}

/// Starts the agent, which runs this node's pods, and the actor for this node's connection to the leader. They start
/// together because each needs the other's address.
fn start_agent(
    env: &Env,
    info: NodeInfo,
    reporter: Reporter,
    boot_id: String,
    (id, parts): (PeerId, &Parts),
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
        let node_agent = node_agent.with_sleepers(parts.sleepers.clone());
        let node_agent = node_agent.with_storage(parts.storage_drivers.clone(), id);
        let node_agent = if env.runtime.runs_pods() {
            node_agent.with_machine(env.machine.clone())
        } else {
            node_agent
        };
        let node_agent = node_agent.with_reporter(reporter);
        let node_agent = node_agent.with_devices(parts.devices.clone());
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
    parts: &Parts,
) -> Joiner {
    // A restore starts a new epoch (a generation of the cluster). `start_epoch` asks the Raft peer to do that.
    let (raft_peer, start_epoch) = (peer.clone().recipient(), peer.clone().recipient());
    let joiner = Joiner::new(joiner_config, rpc_client, raft_peer, env.entropy.clone())
        .with_pod_gateway(env.runtime.gateway());
    let restore_state = match archive {
        Some(archive) => RestoreState::new(archive, start_epoch, env.clock.clone()),
        None => RestoreState::without_archive(start_epoch, env.clock.clone()),
    };
    let restore_state = restore_state.restoring_from(parts.restore_from.clone().map(Archive::new));
    joiner
        .with_precautions(parts.precautions.clone())
        .with_archive(restore_state.with_cloud(env.cloud.clone()))
        .with_disk(disk)
}

impl NodeActors {
    pub fn start(
        env: &Env,
        options: &Options,
        wiring: Wiring,
        disk: Option<Disk>,
        api_port: u16,
        parts: &mut Parts,
    ) -> Result<Self, StartError> {
        let choices = Choices {
            mode: parts.settings.manifests_mode,
            images: Images {
                kustomize: parts.settings.manifests_kustomize_image.clone(),
                helm: parts.settings.manifests_helm_image.clone(),
            },
        };
        let following = parts.repository.take().map(|it| (it, choices));
        let (id, contact) = (wiring.id, &wiring.contact);
        let (peer, rpc_client) = (wiring.peer.clone(), wiring.rpc_client.clone());
        let (view_sender, cluster_view) = watch::channel(None);
        let store_service = wiring.store_service(&env.into(), view_sender);
        let store_service = store_service
            .fed_by(wiring.feeds.node.clone(), NODE_FEED_INTERVAL)
            .start();
        let archive_owner = background::archive_owner(env, options, &wiring);
        let Duties {
            submit,
            membership,
            save_now,
        } = Duties::start(
            env,
            options,
            &wiring,
            archive_owner.clone(),
            following,
            parts.duty.clone(),
        )?;
        let writers = (&submit, store_service.clone().recipient());
        let inputs = (wiring.machine_metrics.clone(), cluster_view.clone());
        let machines = background::machine_keeper(env, options, writers, inputs).start();
        let history = parts.keeps_history.then(|| {
            History::start(history::Dependencies {
                node: options.name.clone(),
                cluster_view: cluster_view.clone(),
                cluster_metrics: wiring.cluster_metrics.clone(),
                machine_metrics: wiring.machine_metrics.clone(),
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
            parts,
        )
        .with_state(wiring.newest.clone());
        let (cluster_id, exit_reason) = (joiner.subscribe(), joiner.exit_reason());
        let joiner = joiner.requiring_init(parts.settings.require_init).start();
        let copy_writer = disk.map(|disk| CopyWriter {
            disk: disk.owned_by(contact.clone().into()),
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
        if let Some(copy_writer) = &copy_writer {
            copy_writer.start();
        }
        let (info, boot_id) = (node_info(env, options, contact), options.boot_id.clone());
        let partial_view = background::start_follower(env, &joiner, &cluster_view, &cluster_id);
        let clients = (joiner.clone(), rpc_client.clone());
        // A pod may arrive before this lane's state has it.
        let views = (wiring.newest.clone(), partial_view.clone());
        let reporter = Reporter::new(env, api_port, wiring.registry.clone());
        let (leader_session, agent) =
            start_agent(env, info, reporter, boot_id, (id, parts), clients, views);
        let recovery = Dependencies {
            id,
            contact: contact.clone(),
            seeds: options.seeds.clone(),
            peer: peer.clone(),
            leader_session: leader_session.clone().recipient(),
            joiner: joiner.clone(),
            rpc_client: rpc_client.clone(),
            archive_owner: archive_owner.clone(),
            cluster_view: cluster_view.clone(),
            clock: env.clock.clone(),
            entropy: env.entropy.clone(),
            cloud: env.cloud.clone(),
            unattended: options.auto_recover,
        };
        if wiring.durability.is_some() && contact.may_vote {
            unaided::start(recovery.clone());
        }
        let recovery_coordinator = RecoveryCoordinator::new(recovery).start();
        background::start_signers(env, cluster_view.clone(), &store_service);
        Ok(Self {
            wiring,
            store_service,
            membership,
            joiner,
            recovery_coordinator,
            leader_session,
            agent,
            machines,
            cluster_view,
            partial_view,
            cluster_id,
            exit_reason,
            save_now,
            archive_owner,
            copy_writer,
            history,
            is_stopping: Arc::default(),
        })
    }
}

/// The actors of this lane that work only on the leader.
struct Duties {
    /// Refuses writes unless this node leads.
    submit: Recipient<Submit>,
    membership: Addr<Membership>,
    save_now: Option<Recipient<SaveNow>>,
}

impl Duties {
    fn start(
        env: &Env,
        options: &Options,
        wiring: &Wiring,
        archive_owner: Option<ArchiveOwner>,
        following: Option<(Repository, Choices)>,
        duty: Option<std::rc::Rc<dyn Duty>>,
    ) -> Result<Self, StartError> {
        let (store, mailbox) = Mailbox::<StoreService>::open();
        let (submit, peer, rpc_client) = (
            store.clone().recipient(),
            wiring.peer.clone(),
            wiring.rpc_client.clone(),
        );
        let membership = Membership::new(
            wiring.id,
            peer,
            submit.clone(),
            rpc_client,
            options.voters,
            env.cloud.clone(),
        )
        .with_clock(env.clock.clone())
        .start();
        let mut listeners = vec![
            LeaderListener::of(&membership),
            background::start_manifests(env, options, wiring, &store, following),
            background::start_quota_alarm(env, &submit, wiring.raft_metrics.quota_metrics()),
        ];
        listeners.extend(duty.map(|duty| {
            let (_, admission) = wiring.start_outbound(&env.into(), &store);
            LeaderListener::of(&DutyHost::new(duty, store.clone().recipient(), admission).start())
        }));
        let reporting = (
            SnapshotMetrics::new(&wiring.registry)?,
            wiring.snapshot_status.clone(),
        );
        let snapshots = archive_owner
            .map(|owner| background::start_snapshots(env, options, &submit, owner, reporting));
        let (save_now, snapshot_listeners) = snapshots.unzip();
        listeners.extend(snapshot_listeners.into_iter().flatten());
        let store = wiring
            .store_service(&env.into(), watch::Sender::new(None))
            .fed_by(wiring.feeds.duties.clone(), NODE_FEED_INTERVAL)
            .with_leader_listeners(listeners);
        mailbox.start(store);
        Ok(Self {
            submit,
            membership,
            save_now,
        })
    }
}
