//! Starts the lane `cluster`: Raft, the store and the peer port.

use std::rc::Rc;

use actix::prelude::*;
use kagero_distribution::follow::service::FollowerService;
use kagero_distribution::sharing::BlobServer;
use kagero_epochs::membership::workers::{CallQueue, RevocationCache, WorkerService};
use kagero_images::BlobCache;
use kagero_interfaces::frames::Budget;
use kagero_interfaces::lanes::{LaneEnv, OnLane};
use kagero_interfaces::signer::Signer;
use kagero_peer_port::server::{PeerPort, PeerRouter, PodStreams};
use kagero_protocol::dial::PeerIntroduction;
use kagero_protocol::inquiry::Question;
use kagero_replica::raft::peer::{PeerListeners, RaftPeer};
use kagero_replica::raft::transport::RaftTransport;
use kagero_replica::rpc::RpcClient;
use kagero_volumes::backup::remote::Lender;

use super::port::Port;
use super::wiring::{Ends, Feeds, Wiring};
use super::{Options, StartError};

/// `router` and `lender` stay on the current lane.
pub(super) async fn start(
    port: Port,
    wiring: Wiring,
    ends: Ends,
    options: &Options,
    (router, lender, monitor): (PeerRouter, Lender, Option<Recipient<Question>>),
    blob_cache: Option<BlobCache>,
) -> Result<(), StartError> {
    let (config, history) = (options.consensus.clone(), options.history);
    let (leader_session, agent) = (router.leader_session.clone(), router.agent.clone());
    let router = OnLane::new(Rc::new(router));
    let lender = OnLane::new(Rc::new(lender));
    let started = port.serve(move |env, listener| {
        env.machine.measure_event_loop_lag(&wiring.registry)?;
        ends.rpc_client.start(RpcClient::new(env.network.clone()));
        let Feeds {
            api,
            control,
            node,
            duties,
        } = wiring.feeds.clone();
        let feeds = vec![api, control.clone(), node, duties.clone()];
        ends.source
            .start(wiring.store_service(env, ends.newest).feeding(feeds));
        let listeners = PeerListeners {
            send: start_transport(env, &wiring).recipient(),
            published: wiring.source.clone().recipient(),
            leader_listeners: Vec::new(),
        };
        let (clock, entropy, metrics) = (
            env.clock.clone(),
            env.entropy.clone(),
            wiring.raft_metrics.clone(),
        );
        let peer = RaftPeer::new(wiring.id, config, clock, entropy, listeners, metrics)
            .with_history(history)
            .with_durability(wiring.durability.clone(), env)
            .with_warnings(wiring.disk_link.clone())
            .with_load(wiring.memory(env), wiring.cache_lag.clone())
            .with_brake(move |bytes| control.has_room(bytes) && duties.has_room(bytes));
        let (workers, followers, pod_streams) = peer_services(env, &wiring);
        let peer = ends.peer.start(peer);
        let port = PeerPort {
            budget: Budget::of(&wiring.memory(env)),
            peer,
            leader_session,
            agent,
            pod_streams,
            workers,
            followers,
            router,
        };
        let blobs = BlobServer::new(blob_cache, port.workers.clone(), port.budget.clone());
        kagero_interfaces::task::spawn(port.serve_all(listener, lender, monitor, blobs));
        Ok(())
    });
    started.await
}

/// What serves other nodes on the current lane.
pub(super) fn peer_services(
    env: &LaneEnv,
    wiring: &Wiring,
) -> (WorkerService, FollowerService, PodStreams) {
    let workers = WorkerService {
        network: env.network.clone(),
        signer: Signer::new(env.network.clone()),
        clock: env.clock.clone(),
        entropy: env.entropy.clone(),
        cluster_view: wiring.newest.clone(),
        revocation_cache: RevocationCache::default(),
        queue: CallQueue::default(),
    };
    let submit = wiring.source.clone().recipient();
    let followers = FollowerService::new(workers.clone(), env.workers.clone(), submit);
    (
        workers,
        followers,
        PodStreams::new(env.clock.clone(), wiring.memory(env)),
    )
}

/// Starts the actor that sends Raft's messages to the other peers.
fn start_transport(env: &LaneEnv, wiring: &Wiring) -> Addr<RaftTransport> {
    let introduction = PeerIntroduction {
        id: wiring.id,
        contact: wiring.contact.encode(),
    };
    let (network, entropy) = (env.network.clone(), env.entropy.clone());
    RaftTransport::new(
        introduction,
        network,
        entropy,
        wiring.peer.clone().recipient(),
    )
    .start()
}
