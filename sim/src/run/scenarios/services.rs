//! A Service keeps forwarding to its pods while a follower's machine vanishes and returns. Then its Deployment is
//! scaled to one pod. The cloud announces the termination of that pod's machine, and terminates it 30 s later. Every
//! request must still succeed within three attempts. Finally the Deployment is scaled to zero, and the Service must
//! have no endpoints. During the whole run, `checkers/services` and `checkers/policies` verify that no node keeps wrong
//! forwarding or NetworkPolicy rules for long.

use std::time::Duration;

use kagero_client::client::{Client, Patch};
use serde_json::json;
use tokio::time::sleep;

use super::steps::{DEPLOYMENTS, all_running, deploy, wait_for_cluster};
use super::wait_until;
use crate::checkers::services::has_route;
use crate::world::{DriverAction, Plan, World};

const POD_COUNT: usize = 6;
const SERVICES: &str = "/api/v1/namespaces/default/services";
const POLICIES: &str = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies";
/// How long the follower's machine stays away.
const DOWNTIME_MS: (u64, u64) = (5_000, 40_000);
/// Time from the cloud's announcement (the notice) to the termination of the machine.
const NOTICE_PERIOD: Duration = Duration::from_secs(30);
/// How long requests continue after the machine is gone.
const OBSERVATION_TIME: Duration = Duration::from_secs(5);
/// Maximum number of attempts for one request.
const ATTEMPTS_MAX: u32 = 3;
/// Pause between two attempts.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Time between two requests.
const REQUEST_INTERVAL: Duration = Duration::from_millis(5);

const REQUESTS_COUNTER: &str = "services: requests during an eviction";
pub(super) const REQUIRED_COVERAGE: &[&str] = &[
    "fault: lose",
    "services: endpoints found right",
    "policies: pairs of pods kept apart",
    REQUESTS_COUNTER,
];

pub(super) fn plan(seed: u64) -> Plan {
    Plan {
        pod_network: true,
        ..Plan::new(seed, 3)
    }
}

pub(super) async fn play(world: World) -> turmoil::Result {
    let leader = wait_for_cluster(&world).await;
    let api = world.client(&leader);
    create_service(&api).await?;
    isolate_pods(&world, &api).await?;
    deploy(&world, &api, POD_COUNT).await?;
    wait_for_endpoints(&world, POD_COUNT).await;
    let followers = world.other_machines(&leader);
    let index = world
        .dice()
        .number("follower", 0..=followers.len() as u64 - 1);
    let lost_machine = &followers[usize::try_from(index).expect("the index is small")];
    world.ask_driver(DriverAction::LoseMachine(lost_machine.clone()));
    world.sleep_random(DOWNTIME_MS.0..=DOWNTIME_MS.1).await;
    world.ask_driver(DriverAction::ReturnMachine(lost_machine.clone()));
    wait_until(&world, "all pods running again", async || {
        all_running(&world, &api, POD_COUNT).await
    })
    .await;
    wait_for_endpoints(&world, POD_COUNT).await;
    world.allow_container_stops_everywhere();
    scale(&world, &api, 1).await?;
    evict_machine_of_only_pod(&world).await?;
    let leader = wait_for_cluster(&world).await;
    scale(&world, &world.client(&leader), 0).await
}

async fn scale(world: &World, api: &Client, pod_count: usize) -> turmoil::Result {
    let scale_patch = json!({ "spec": { "replicas": pod_count } });
    let deployment_path = format!("{DEPLOYMENTS}/web");
    api.patch(&deployment_path, Patch::Strategic, &scale_patch)
        .await?;
    wait_until(world, "the surplus pods to be removed", async || {
        all_running(world, api, pod_count).await
    })
    .await;
    wait_for_endpoints(world, pod_count).await;
    Ok(())
}

/// Terminates the pod's machine after a notice, while clients on the other machines use the Service. Then brings the
/// machine back.
async fn evict_machine_of_only_pod(world: &World) -> turmoil::Result {
    let has_pod = |name: &&str| !world.machine(name).running_pods().is_empty();
    let evicted_machine = world.machines().find(has_pod).ok_or("no pod runs")?;
    world.ask_driver(DriverAction::AnnounceTermination(
        evicted_machine.to_owned(),
        NOTICE_PERIOD,
    ));
    send_requests(world, &world.other_machines(evicted_machine), NOTICE_PERIOD).await?;
    world.ask_driver(DriverAction::LoseMachine(evicted_machine.to_owned()));
    send_requests(
        world,
        &world.other_machines(evicted_machine),
        OBSERVATION_TIME,
    )
    .await?;
    world.ask_driver(DriverAction::ReturnMachine(evicted_machine.to_owned()));
    Ok(())
}

/// Sends requests from `nodes` for `duration`. Fails if a request is still unanswered after [`ATTEMPTS_MAX`] attempts.
async fn send_requests(world: &World, nodes: &[String], duration: Duration) -> turmoil::Result {
    let end = world.elapsed() + duration;
    while world.elapsed() < end {
        for node in nodes {
            world.count(REQUESTS_COUNTER, 1);
            let mut attempts = 1;
            while !is_answered(world, node) {
                if attempts == ATTEMPTS_MAX {
                    return Err(format!("a request from {node} failed {attempts} times").into());
                }
                attempts += 1;
                world.count("services: requests tried again", 1);
                sleep(RETRY_DELAY).await;
            }
        }
        sleep(REQUEST_INTERVAL).await;
    }
    Ok(())
}

/// Whether a connection from a node to the Service would be answered, no matter which endpoint the node picks.
fn is_answered(world: &World, node: &str) -> bool {
    let endpoints = world.machine(node).endpoints();
    let is_serving = |pod_ip| {
        world
            .machines()
            .any(|name| world.machine(name).has_running_pod_at(pod_ip))
    };
    !endpoints.is_empty()
        && endpoints
            .into_iter()
            .all(|pod_ip| is_serving(pod_ip) && has_route(world, node, pod_ip))
}

/// Creates a NetworkPolicy that lets only nodes connect to pods, and waits until all machines have it.
pub(super) async fn isolate_pods(world: &World, api: &Client) -> turmoil::Result {
    let allowed_sources = json!([{ "ipBlock": { "cidr": "192.0.2.0/24" } }, { "podSelector": { "matchLabels": { "app": "other" } } }]);
    let policy = json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": { "name": "apart" },
        "spec": { "podSelector": {}, "ingress": [{ "from": allowed_sources }] },
    });
    api.post(POLICIES, &policy).await?;
    wait_until(world, "the policy on all machines", async || {
        let has_rules = |name| {
            world
                .machine(name)
                .with(|contents| contents.policies.is_some())
        };
        world.machines().all(has_rules).then_some(())
    })
    .await;
    Ok(())
}

/// Creates a Service for the pods of [`deploy`].
pub(super) async fn create_service(api: &Client) -> turmoil::Result {
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": { "name": "web" },
        "spec": { "selector": { "app": "web" }, "ports": [{ "port": 80, "targetPort": 8080 }] },
    });
    api.post(SERVICES, &service).await?;
    Ok(())
}

/// Waits until every machine sends connections to exactly `pod_count` pods.
async fn wait_for_endpoints(world: &World, pod_count: usize) {
    wait_until(world, "the Service on all machines", async || {
        let mut machines = world.machines();
        let is_complete = machines.all(|name| world.machine(name).endpoints().len() == pod_count);
        is_complete.then_some(())
    })
    .await;
}
