//! A Service keeps forwarding to its pods while a follower's machine vanishes and returns. Then the Service is scaled
//! to one pod, whose machine is evicted: every request must succeed within a client's retries. Finally, without pods,
//! the Service has no endpoints. The checkers (`checkers/services`, `checkers/policies`) verify in between that no node
//! keeps wrong rules for long.

use std::time::Duration;

use kagero::cli::client::{Client, Patch};
use serde_json::json;
use tokio::time::sleep;

use super::steps::{DEPLOYMENTS, all_running, deploy, wait_for_cluster};
use super::until;
use crate::checkers::services::has_route;
use crate::world::{DriverAction, Plan, World};

const PODS: usize = 6;
const SERVICES: &str = "/api/v1/namespaces/default/services";
const POLICIES: &str = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies";
const DOWNTIME_MS: (u64, u64) = (5_000, 40_000);
const NOTICE_PERIOD: Duration = Duration::from_secs(30);
/// How long requests continue after the machine is gone.
const OBSERVATION_TIME: Duration = Duration::from_secs(5);
/// Maximum number of attempts for one request.
const TRIES_MAX: u32 = 3;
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
        ..Plan::of(seed, 3)
    }
}

pub(super) async fn play(world: World) -> turmoil::Result {
    let leader = wait_for_cluster(&world).await;
    let api = world.client(&leader);
    create_service(&api).await?;
    isolate_pods(&world, &api).await?;
    deploy(&world, &api, PODS).await?;
    wait_for_endpoints(&world, PODS).await;
    let followers = world.others(&leader);
    let chosen = world.random_range(0..=followers.len() as u64 - 1);
    let lost = &followers[usize::try_from(chosen).expect("the index is small")];
    world.inflict(DriverAction::LoseMachine(lost.clone()));
    world.sleep_random(DOWNTIME_MS.0..=DOWNTIME_MS.1).await;
    world.inflict(DriverAction::ReturnMachine(lost.clone()));
    until(&world, "all pods running again", async || {
        all_running(&world, &api, PODS).await
    })
    .await;
    wait_for_endpoints(&world, PODS).await;
    world.change_workload();
    scale(&world, &api, 1).await?;
    evict_the_only_pod(&world).await?;
    let leader = wait_for_cluster(&world).await;
    scale(&world, &world.client(&leader), 0).await
}

async fn scale(world: &World, api: &Client, pods: usize) -> turmoil::Result {
    let scale_patch = json!({ "spec": { "replicas": pods } });
    let web = format!("{DEPLOYMENTS}/web");
    api.patch(&web, Patch::Strategic, &scale_patch).await?;
    until(world, "the other pods' end", async || {
        all_running(world, api, pods).await
    })
    .await;
    wait_for_endpoints(world, pods).await;
    Ok(())
}

/// Evicts the pod's machine while clients on the other machines use the Service. Then brings the machine back.
async fn evict_the_only_pod(world: &World) -> turmoil::Result {
    let has_pod = |name: &&str| !world.machine(name).running_pods().is_empty();
    let evicted = world.machines().find(has_pod).ok_or("no pod runs")?;
    world.inflict(DriverAction::Announce(evicted.to_owned(), NOTICE_PERIOD));
    send_requests(world, &world.others(evicted), NOTICE_PERIOD).await?;
    world.inflict(DriverAction::LoseMachine(evicted.to_owned()));
    send_requests(world, &world.others(evicted), OBSERVATION_TIME).await?;
    world.inflict(DriverAction::ReturnMachine(evicted.to_owned()));
    Ok(())
}

/// Sends requests from `nodes` for `duration`. Fails if a request is still unanswered after [`TRIES_MAX`] attempts.
async fn send_requests(world: &World, nodes: &[String], duration: Duration) -> turmoil::Result {
    let end = world.elapsed() + duration;
    while world.elapsed() < end {
        for node in nodes {
            world.count(REQUESTS_COUNTER, 1);
            let mut tries = 1;
            while !is_answered(world, node) {
                if tries == TRIES_MAX {
                    return Err(format!("a request from {node} failed {tries} times").into());
                }
                tries += 1;
                world.count("services: requests tried again", 1);
                sleep(RETRY_DELAY).await;
            }
        }
        sleep(REQUEST_INTERVAL).await;
    }
    Ok(())
}

/// Whether a connection from a node to the Service is answered, whichever endpoint it gets.
fn is_answered(world: &World, node: &str) -> bool {
    let endpoints = world.machine(node).endpoints();
    let is_serving = |pod| {
        world
            .machines()
            .any(|name| world.machine(name).answers_at(pod))
    };
    !endpoints.is_empty()
        && endpoints
            .into_iter()
            .all(|pod| is_serving(pod) && has_route(world, node, pod))
}

/// Creates a NetworkPolicy that lets only nodes connect to pods, and waits until all machines have it.
pub(super) async fn isolate_pods(world: &World, api: &Client) -> turmoil::Result {
    let from = json!([{ "ipBlock": { "cidr": "192.0.2.0/24" } }, { "podSelector": { "matchLabels": { "app": "other" } } }]);
    let policy = json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": { "name": "apart" },
        "spec": { "podSelector": {}, "ingress": [{ "from": from }] },
    });
    api.post(POLICIES, &policy).await?;
    until(world, "the policy on all machines", async || {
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

/// Waits until every machine sends connections to exactly `pods` pods.
async fn wait_for_endpoints(world: &World, pods: usize) {
    until(world, "the Service on all machines", async || {
        let mut machines = world.machines();
        let is_complete = machines.all(|name| world.machine(name).endpoints().len() == pods);
        is_complete.then_some(())
    })
    .await;
}
