//! A storm (a minute of random faults), with real TLS on every connection. Five machines have the cluster's secret. The
//! other two are workers that have only a join token. These workers keep sending forged statuses for the pods of other
//! nodes.
//!
//! A user is revoked before the faults. Within 5 s the user's watches must end, and no node may serve the user again,
//! not even a node that has just restarted without any state. After the faults a worker is revoked. Within 5 s the
//! worker's Node must be gone, and the worker must not be able to join again.

use std::rc::Rc;
use std::time::Duration;

use kagero_client::client::{Client, ClientError, Patch, WatchStream};
use serde_json::json;
use tokio::time::sleep;

use super::steps::{PODS, all_running, deploy, leader, wait_for_cluster};
use super::wait_until;
use crate::checkers::forged;
use crate::world::edges::credentials;
use crate::world::faults::draw::{ScheduleShape, draw};
use crate::world::{API_PORT, CLIENT_HOST, DriverAction, Plan, StormPhase, World};

const MACHINES: u8 = 7;
const WORKERS: usize = 2;
const POD_COUNT: usize = 7;
/// The time within which `kagero revoke` promises to take effect.
const REVOCATION_TIMEOUT: Duration = Duration::from_secs(5);
const CONFIG_MAPS: &str = "/api/v1/namespaces/kube-system/configmaps";
const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
const REFUSED_COUNTER: &str = "client: revoked and refused";

/// Coverage counters that must not be zero after a batch of runs.
pub(super) const REQUIRED_COVERAGE: &[&str] = &[
    "fault: lose",
    "fault: restart",
    "fault: cut-off",
    "fault: skew",
    "raft: election_won",
    "worker: lied about a pod",
    REFUSED_COUNTER,
];

pub(super) fn plan(seed: u64) -> Plan {
    Plan {
        tls_worker_count: Some(WORKERS),
        time_limit: Duration::from_secs(360),
        client_pause_factor: 3,
        schedule: draw(seed, &ScheduleShape::storm(MACHINES)),
        ..Plan::new(seed, MACHINES.into())
    }
}

pub(super) async fn play(world: World) -> turmoil::Result {
    let api = world.client(&wait_for_cluster(&world).await);
    let mut check_tasks = vec![tokio::task::spawn_local(check_for_forgeries(world.clone()))];
    deploy(&world, &api, POD_COUNT).await?;
    for revoked_client in revoke_user(&world, &api).await? {
        check_tasks.push(tokio::task::spawn_local(retry_as_revoked_user(
            world.clone(),
            revoked_client,
        )));
    }
    world.start_faults();
    let api = wait_until(&world, "all pods running after the storm", async || {
        let leader = leader(&world).filter(|_| world.storm_phase() == StormPhase::Over)?;
        let api = world.client(&leader);
        all_running(&world, &api, POD_COUNT).await.map(|()| api)
    })
    .await;
    revoke_worker(&world, &api).await?;
    for task in check_tasks {
        task.abort();
    }
    Ok(())
}

/// Opens a watch on every node as the user `alice`, revokes her, and checks that the watches end. Returns her clients.
async fn revoke_user(world: &World, api: &Client) -> turmoil::Result<Vec<Client>> {
    let rbac_group = "rbac.authorization.k8s.io";
    let binding = json!({
        "metadata": { "name": "alice" },
        "roleRef": { "apiGroup": rbac_group, "kind": "ClusterRole", "name": "view" },
        "subjects": [{ "apiGroup": rbac_group, "kind": "User", "name": "alice" }],
    });
    api.post(BINDINGS, &binding).await?;
    let alice_network =
        credentials::user_network(Rc::new(world.network(CLIENT_HOST)), "alice", &[]);
    let client_for = |node| Client::new(alice_network.clone(), format!("{node}:{API_PORT}"));
    let clients: Vec<_> = world.machines().map(client_for).collect();
    let (path, mut watches) = (format!("{PODS}?watch=true"), Vec::new());
    for client in &clients {
        watches.push(
            wait_until(world, "the user's watch", async || {
                client.watch(&path).await.ok()
            })
            .await,
        );
    }
    let revocations =
        json!({ "metadata": { "name": "kagero-revoked" }, "data": { "users": "alice" } });
    api.post(CONFIG_MAPS, &revocations).await?;
    sleep(REVOCATION_TIMEOUT).await;
    for (client, watch) in clients.iter().zip(watches) {
        if is_open(watch).await {
            return Err(format!("a revoked user still watches at {}", client.address()).into());
        }
    }
    Ok(clients)
}

/// Reads the pending events of a watch; returns whether the watch is still open.
async fn is_open(mut watch: WatchStream) -> bool {
    loop {
        match watch.next(Duration::from_millis(1)).await {
            Ok(Some(_)) => {}
            Err(ClientError::Timeout { .. }) => return true,
            Ok(None) | Err(_) => return false,
        }
    }
}

/// Keeps sending a list request as the revoked user. Because of `resourceVersion=0`, a node needs no leader to answer
/// it.
async fn retry_as_revoked_user(world: World, client: Client) {
    loop {
        match client.get(&format!("{PODS}?resourceVersion=0")).await {
            Ok(_) => world.report_violation(format!("{} served a revoked user", client.address())),
            Err(error) => world.count(REFUSED_COUNTER, (error.code() == Some(401)).into()),
        }
        world.sleep_random(0..=2_000).await;
    }
}

/// Revokes a worker, checks that the worker cannot rejoin by restarting, and then lifts the revocation.
async fn revoke_worker(world: &World, api: &Client) -> turmoil::Result {
    let worker = world.plan().tls_worker_names().remove(0);
    let node_path = format!("/api/v1/nodes/{worker}");
    let revocations_path = format!("{CONFIG_MAPS}/kagero-revoked");
    let set_revoked_nodes = async |nodes: &str| {
        let change = json!({ "data": { "nodes": nodes } });
        api.patch(&revocations_path, Patch::Merge, &change).await
    };
    api.get(&node_path).await?;
    world.allow_container_stops_everywhere();
    set_revoked_nodes(&worker).await?;
    for when in ["after it was revoked", "after its restart"] {
        sleep(REVOCATION_TIMEOUT).await;
        if api
            .get(&node_path)
            .await
            .err()
            .and_then(|error| error.code())
            != Some(404)
        {
            return Err(format!("{worker} is still a node 5 s {when}").into());
        }
        world.ask_driver(DriverAction::RestartProcess(worker.clone()));
    }
    set_revoked_nodes("").await?;
    Ok(())
}

/// Checks each new state of the leader for forged data.
async fn check_for_forgeries(world: World) {
    let mut previous_view = kagero_store::Store::new().view();
    loop {
        if let Some(leader_state) =
            leader(&world).and_then(|name| world.cluster_views().remove(&name))
        {
            if let Err(forgery) = forged::check(&previous_view, &leader_state.view) {
                world.report_violation(forgery.to_string());
            }
            previous_view = leader_state.view;
        }
        sleep(Duration::from_millis(50)).await;
    }
}
