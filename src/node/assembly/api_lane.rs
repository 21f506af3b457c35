//! Starts the lane `api`.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use actix::prelude::*;
use kagero_api::proxy::ApiProxy;
use kagero_distribution::registry::Registry;
use kagero_epochs::membership::readiness;
use kagero_http::{Extras, LocalNode, Login, State, connections_max, serve_with_extras};
use kagero_interfaces::Env;
use kagero_interfaces::gateway_listener::GatewayListener;
use kagero_interfaces::lanes::OnLane;
use kagero_interfaces::signer::Signer;
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::replica::StoreHandle;
use kagero_volumes::backup::Backups;
use tokio::sync::watch;

use super::addresses::listen_also_at;
use super::contact::{PodAccess, listen_error_mapper, pod_access};
use super::port::Port;
use super::status::StatusReporter;
use super::{NodeActors, Options, StartError};

/// What the API calls on the lane `node`.
type Services = (Option<Backups>, Option<Rc<Registry>>, Extras);

pub(super) async fn start(
    port: Port,
    env: &Env,
    options: &Options,
    actors: &NodeActors,
    (backups, registry, extras): Services,
    moving_addresses: BTreeSet<IpAddr>,
) -> Result<(), StartError> {
    let (wiring, address) = (actors.wiring.clone(), port.address);
    let needs_gateway = wiring.contact.api_at_gateway
        && pod_access(env, address, &wiring.contact) == PodAccess::SecondListener;
    let gateway = needs_gateway.then(|| env.runtime.gateway());
    let status_reporter = StatusReporter {
        leader: actors.store_service.clone().recipient(),
        joiner: actors.joiner.clone(),
        copy_writer: actors.copy_writer.clone(),
        cluster_view: actors.cluster_view.clone(),
    };
    let (cluster, recovery) = (
        status_reporter.start().recipient(),
        actors.recovery_coordinator.clone().recipient(),
    );
    let local_node = LocalNode {
        name: options.name.clone(),
        agent: actors.agent.clone().recipient(),
        history: actors.history.clone().map(OnLane::new),
        registry: registry.map(OnLane::new),
    };
    let backups = backups.map(|backups| OnLane::new(Rc::new(backups)));
    let login = options
        .login
        .as_ref()
        .map(|login| (login.rules.clone(), login.issuer.portable()));
    let (audit, is_stopping) = (options.audit.clone(), actors.is_stopping.clone());
    let (joiner, mut cluster_id) = (actors.joiner.clone(), actors.cluster_id.clone());
    let started = port.serve(move |env, mut listener| {
        listener = listen_also_at(&moving_addresses, &*env.network, listener, address)?;
        if let Some(gateway) = gateway {
            let both = GatewayListener::new(listener, env.network.clone(), gateway);
            listener = Box::new(both.map_err(listen_error_mapper("--api", &address.to_string()))?);
        }
        let (view_sender, cluster_view) = watch::channel(None);
        let store = wiring.store_service(env, view_sender);
        let store = store
            .fed_by(wiring.feeds.api.clone(), Duration::ZERO)
            .start();
        if wiring.contact.may_vote {
            let (find_replicas, own) = (joiner.clone().recipient(), wiring.contact.address.clone());
            cluster_id = readiness::cluster_once_placed(
                cluster_id,
                cluster_view.clone(),
                find_replicas,
                own,
                wiring.rpc_client.clone(),
            );
        }
        let proxy = ApiProxy::new(
            listener,
            env.network.clone(),
            cluster_view.clone(),
            cluster_id,
            joiner,
        );
        let (pod_connector, admission) = wiring.start_outbound(env, &store);
        let state = State {
            submit: store.clone().recipient(),
            admission,
            get_view: store.clone().recipient(),
            readiness: readiness_check(cluster_view.clone(), local_node.name.clone(), is_stopping),
            newest_view: Rc::new(move || cluster_view.view()),
            watch: store.clone().recipient(),
            logs: pod_connector.clone().recipient(),
            streams: pod_connector.recipient(),
            cluster,
            usage: store.recipient(),
            recovery,
            backups,
            clock: env.clock.clone(),
            entropy: env.entropy.clone(),
            workers: env.workers.clone(),
            signer: Signer::new(env.network.clone()),
            connections_max: connections_max(env.machine.open_files_max()),
            server_address: address.to_string(),
            memory_shortage: wiring.memory(env),
            registry: wiring.registry,
            audit,
            login: login.map(|(rules, issuer)| {
                Rc::new(Login {
                    rules,
                    issuer: issuer(env.clock.clone()),
                })
            }),
        };
        let listener = env.network.with_client_handshake(Box::new(proxy));
        kagero_interfaces::task::spawn(serve_with_extras(
            listener,
            state,
            Some(local_node),
            extras,
        ));
        Ok(())
    });
    started.await
}

/// What `/readyz` says on a node with a replica.
pub(super) fn readiness_check(
    cluster_view: watch::Receiver<Option<ClusterView>>,
    name: String,
    is_stopping: Arc<AtomicBool>,
) -> Rc<dyn Fn() -> Result<(), String>> {
    Rc::new(move || {
        if is_stopping.load(Ordering::Relaxed) {
            return Err("this node is stopping".to_owned());
        }
        readiness::check(cluster_view.newest().as_ref(), &name)
    })
}
