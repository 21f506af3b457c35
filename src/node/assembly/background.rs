//! Starts the background actors. The actors on the leader save the cluster's state to the archive (an object store),
//! apply manifests, and warn when the state reaches its size quota. The actors on every node manage
//! the pod network, sign certificates, and watch for the cloud's notice that the machine will be terminated.
//!
//! Part of `node.rs`.

use std::net::IpAddr;
use std::rc::Rc;

use actix::prelude::*;
use kagero_api::store_service::StoreService;
use kagero_control::machines::Ledger;
use kagero_distribution::follow::Follower;
use kagero_epochs::archive::node_lists::NodeListWriter;
use kagero_epochs::archive::ownership::ArchiveOwner;
use kagero_epochs::archive::snapshots::{SaveNow, SnapshotMetrics, Snapshots};
use kagero_epochs::archive::{Archive, snapshots};
use kagero_epochs::membership::joiner::Joiner;
use kagero_interfaces::Env;
use kagero_interfaces::signer::Signer;
use kagero_leader::account_secrets::AccountSecrets;
use kagero_leader::certificates::CertificateSigner;
use kagero_leader::machines::MachineKeeper;
use kagero_leader::manifests::{Manifests, follow};
use kagero_leader::state_alarm::StateAlarm;
use kagero_leader::{machines, manifests};
use kagero_local_pods::policies::PolicyEnforcer;
use kagero_local_pods::services;
use kagero_local_pods::services::ServiceProxy;
use kagero_local_pods::worker::agent::public_addresses;
use kagero_local_pods::worker::planned_stop::PlannedStop;
use kagero_local_pods::worker::routes::keep_routes_updated;
use kagero_local_pods::worker::termination_watcher::{Collaborators, TerminationWatcher};
use kagero_protocol::messages::{SnapshotStatus, Submit};
use kagero_raft::{ClusterId, PeerId};
use kagero_records::vitals::IngressTrouble;
use kagero_replica::metrics::{MachineMetrics, QuotaMetrics};
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::raft::peer::LeaderListener;
use kagero_replica::replica::{Replica, StoreHandle};
use kagero_store::View;
use tokio::sync::watch;

use super::wiring::Wiring;
use super::{NodeActors, Options};

/// Builds this node's handle to the archive. Returns `None` if no object store is configured.
pub(super) fn archive_owner(env: &Env, options: &Options, wiring: &Wiring) -> Option<ArchiveOwner> {
    let objects = env.objects.clone()?;
    Some(ArchiveOwner {
        archive: Archive::new(objects).with_state(wiring.newest.clone()),
        rpc_client: wiring.rpc_client.clone(),
        peer: wiring.peer.clone(),
        id: wiring.id,
        contact: wiring.contact.clone(),
        seeds: options.seeds.clone(),
        clock: env.clock.clone(),
    })
}

/// Starts the task that tells the agent the machine's public addresses.
pub(super) fn follow_public_addresses(
    actors: &NodeActors,
    env: &Env,
    configured: Option<Vec<IpAddr>>,
) {
    let configured = if env.runtime.runs_pods() {
        configured
    } else {
        Some(Vec::new())
    };
    let (cloud, agent) = (env.cloud.clone(), actors.agent.clone());
    kagero_interfaces::task::spawn(public_addresses::follow(configured, cloud, agent));
}

/// Starts the actor that applies the operator's manifests.
pub(super) fn start_manifests(
    env: &Env,
    options: &Options,
    wiring: &Wiring,
    store: &Addr<StoreService>,
    following: Option<(follow::Repository, follow::Choices)>,
) -> LeaderListener {
    let parts = following.map(|(repository, choices)| {
        let (pods, admission) = wiring.start_outbound(&env.into(), store);
        let follower = follow::Follower {
            repository,
            reader: store.clone().recipient(),
            admission,
            workers: env.workers.clone(),
        };
        let pods = pods.recipient();
        (follower, follow::Tools { choices, pods })
    });
    let (follower, tools) = parts.unzip();
    let manifests = Manifests::new(manifests::Dependencies {
        manifests: options.manifests.clone(),
        peer: wiring.peer.clone(),
        submit: store.clone().recipient(),
        network: env.network.clone(),
        clock: env.clock.clone(),
        entropy: env.entropy.clone(),
    });
    LeaderListener::of(&manifests.with_follower(follower).with_tools(tools).start())
}

/// Starts the actor that warns when the cluster's state reaches its size quota.
pub(super) fn start_quota_alarm(
    env: &Env,
    submit: &Recipient<Submit>,
    metrics: QuotaMetrics,
) -> LeaderListener {
    let (clock, entropy) = (env.clock.clone(), env.entropy.clone());
    LeaderListener::of(&StateAlarm::new(submit.clone(), clock, entropy, metrics).start())
}

/// Builds, but does not start, the actor that starts and stops the cloud's machines.
pub(super) fn machine_keeper(
    env: &Env,
    options: &Options,
    (submit, submit_to_leader): (&Recipient<Submit>, Recipient<Submit>),
    (metrics, cluster_view): (MachineMetrics, watch::Receiver<Option<ClusterView>>),
) -> MachineKeeper {
    let view_for_has_leader = cluster_view.clone();
    // A node that is not a Raft member does not see elections. Such a node assumes that there is a leader, and lets the
    // members manage the machines.
    let has_leader = move || !view_for_has_leader.is(|state| state.soft_state.leader.is_none());
    let view_for_cost = cluster_view.clone();
    let cost_this_month = move |now| {
        let cost = view_for_cost.read(|state| Ledger::cost_this_month(&state.view, now));
        cost.unwrap_or(0.0)
    };
    let voter_names = move || {
        let names = cluster_view.read(|state| {
            let voters = state.soft_state.configuration.voters.iter();
            voters
                .filter_map(|id| Some(state.contact(*id)?.name))
                .collect()
        });
        names.unwrap_or_default()
    };
    MachineKeeper::new(machines::Dependencies {
        cloud: env.cloud.clone(),
        options: options.machines.clone(),
        submit: submit.clone(),
        submit_to_leader,
        voters: Box::new(voter_names),
        has_leader: Box::new(has_leader),
        cost_this_month: Box::new(cost_this_month),
        clock: env.clock.clone(),
        entropy: env.entropy.clone(),
        metrics,
    })
}

/// Starts the actors that save snapshots and the list of the cluster's nodes to the archive. Also returns the recipient
/// that saves a snapshot on request.
pub(super) fn start_snapshots(
    env: &Env,
    options: &Options,
    submit: &Recipient<Submit>,
    archive_owner: ArchiveOwner,
    (metrics, status_sender): (SnapshotMetrics, watch::Sender<Option<SnapshotStatus>>),
) -> (Recipient<SaveNow>, Vec<LeaderListener>) {
    let node_lists = NodeListWriter::new(archive_owner.clone(), metrics.clone()).start();
    let snapshots = Snapshots::new(snapshots::Dependencies {
        archive_owner,
        submit: submit.clone(),
        clock: env.clock.clone(),
        entropy: env.entropy.clone(),
        metrics,
        interval: options.snapshot_interval,
        status_sender,
    })
    .start();
    let leader_listeners = vec![
        LeaderListener::of(&node_lists),
        LeaderListener::of(&snapshots),
    ];
    (snapshots.recipient(), leader_listeners)
}

/// Starts the tasks that sign users' certificates, and that write ServiceAccount tokens into Secrets. The tasks do
/// their work only while this node is the leader.
pub(super) fn start_signers(
    env: &Env,
    cluster_view: watch::Receiver<Option<ClusterView>>,
    store_service: &Addr<StoreService>,
) {
    let secrets = AccountSecrets {
        cluster_view: cluster_view.clone(),
        signer: Signer::new(env.network.clone()),
        submit: store_service.clone().recipient(),
        clock: env.clock.clone(),
        entropy: env.entropy.clone(),
    };
    kagero_interfaces::task::spawn(secrets.run());
    let signer = CertificateSigner {
        cluster_view,
        network: env.network.clone(),
        submit: store_service.clone().recipient(),
        clock: env.clock.clone(),
        entropy: env.entropy.clone(),
        workers: env.workers.clone(),
    };
    kagero_interfaces::task::spawn(signer.run());
}

/// Starts the actor that watches for this machine's termination notice, and the task that compares it with the voters'.
pub(super) fn watch_termination(
    actors: &NodeActors,
    env: &Env,
    options: &Options,
    has_unsaved_volumes: Rc<dyn Fn() -> bool>,
    ingress: kagero_local_pods::ingress::Handle,
) {
    let (leader_session, membership) = (&actors.leader_session, &actors.membership);
    let cluster_view = actors.cluster_view.clone();
    let is_voter = move || {
        cluster_view.is(|ClusterView { soft_state, .. }| {
            soft_state.configuration.voters.contains(&soft_state.id)
        })
    };
    let collaborators = Collaborators {
        leader_session: leader_session.clone().recipient(),
        drain_status: leader_session.clone().recipient(),
        membership: membership.clone().recipient(),
        is_node_needed: Box::new(move || {
            ingress.has_visitors() || is_voter() || has_unsaved_volumes()
        }),
    };
    let watcher = TerminationWatcher::new(env.cloud.clone(), collaborators)
        .with_shutdowns(leader_session.clone().recipient());
    let planned_stop = PlannedStop {
        node: options.name.clone(),
        deadline: watcher.deadline(),
        cluster_view: actors.cluster_view.clone(),
        submit: actors.store_service.clone().recipient(),
        clock: env.clock.clone(),
        entropy: env.entropy.clone(),
    };
    watcher.start();
    kagero_interfaces::task::spawn(planned_stop.run());
}

/// Starts copying a small part of the cluster's state from the Raft members. The copying runs while this node is not a
/// member itself.
pub(super) fn start_follower(
    env: &Env,
    joiner: &Addr<Joiner>,
    cluster_view: &watch::Receiver<Option<ClusterView>>,
    cluster: &watch::Receiver<Option<ClusterId>>,
) -> watch::Receiver<Option<View>> {
    let follower = Follower {
        network: env.network.clone(),
        joiner: joiner.clone(),
        cluster_view: cluster_view.clone(),
        cluster: cluster.clone(),
        entropy: env.entropy.clone(),
    };
    follower.start()
}

/// Starts the tasks that set up the network of this node's pods: Services, NetworkPolicies, and routes to other nodes.
/// Returns the sites that the policies block, unless the node runs no pods.
pub(super) fn start_pod_network(
    actors: &NodeActors,
    env: &Env,
    options: &Options,
    id: PeerId,
) -> Option<watch::Receiver<Vec<IngressTrouble>>> {
    if !env.runtime.runs_pods() {
        return None;
    }
    let (node, threads) = (options.name.as_str(), env.workers.for_flow("pod network"));
    let new_replica = || {
        let replica = Replica::new(actors.cluster_view.clone(), threads.clone())
            .with_fallback(actors.partial_view.clone());
        replica.after_registration(node, id)
    };
    let services = ServiceProxy::new(services::Dependencies {
        node: node.to_owned(),
        replica: new_replica(),
        data_plane: env.data_plane.clone(),
        network: env.network.clone(),
        agent: actors.agent.clone().recipient(),
        submit: actors.store_service.clone().recipient(),
        clock: env.clock.clone(),
        entropy: env.entropy.clone(),
        process_memory_bytes: options.process_memory_bytes,
    });
    kagero_interfaces::task::spawn(services.run());
    let routes = keep_routes_updated(new_replica(), node.to_owned(), env.data_plane.clone());
    kagero_interfaces::task::spawn(routes);
    let policies = PolicyEnforcer::new(
        node.to_owned(),
        new_replica(),
        env.data_plane.clone(),
        threads.clone(),
        options.process_memory_bytes,
    );
    let blocked_sites = policies.blocked_sites();
    kagero_interfaces::task::spawn(policies.run());
    Some(blocked_sites)
}
