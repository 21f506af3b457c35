//! Steps and queries that several scenarios share. They use the Kubernetes API, or read the nodes' in-memory state
//! (`ClusterView`) directly.

use std::collections::BTreeMap;
use std::time::Duration;

use kagero_client::client::{Client, ClientError};
use serde_json::{Value, json};

use super::wait_until;
use crate::world::{DriverAction, World};

/// API path of the Deployments.
pub const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
/// API path of the ReplicaSets.
pub const REPLICA_SETS: &str = "/apis/apps/v1/namespaces/default/replicasets";
/// API path of the pods.
pub const PODS: &str = "/api/v1/namespaces/default/pods";

/// The name of the leader; `None` unless exactly one node claims to lead.
pub fn leader(world: &World) -> Option<String> {
    let mut leaders = Vec::new();
    world.for_each_cluster_view(|name, view, _| {
        if view.soft_state.is_leading {
            leaders.push(name.to_owned());
        }
    });
    leaders.pop().filter(|_| leaders.is_empty())
}

/// Reads the Raft configuration of `node`. Returns the machines of the living voters, and the total number of voters.
pub fn living_voters(world: &World, node: &str) -> Option<(Vec<String>, usize)> {
    let views = world.cluster_views();
    let voters = &views.get(node)?.soft_state.configuration.voters;
    let raft_ids = world.incarnations().into_iter();
    let living = raft_ids.filter(|(_, id)| voters.contains(id));
    Some((living.map(|(name, _)| name).collect(), voters.len()))
}

/// Waits until there is a leader, all nodes are Ready, and the default namespace exists. Returns the leader's name.
pub async fn wait_for_cluster(world: &World) -> String {
    wait_until(world, "a formed cluster", async || {
        let leader = leader(world)?;
        let api = world.client(&leader);
        let ready_count = ready_nodes(&api).await.len();
        let namespace = api.get("/api/v1/namespaces/default").await;
        (namespace.is_ok() && ready_count == world.plan().machine_count).then_some(leader)
    })
    .await
}

/// Makes `machines` vanish at once. If `is_first_only_cut_off` is true, the first machine is only cut off.
pub fn lose_machines(world: &World, machines: &[String], is_first_only_cut_off: bool) {
    world.record_disaster();
    for (index, name) in machines.iter().enumerate() {
        world.allow_container_stops(name);
        world.ask_driver(if is_first_only_cut_off && index == 0 {
            DriverAction::CutOff(name.clone())
        } else {
            DriverAction::LoseMachine(name.clone())
        });
    }
}

/// Brings back the machines that [`lose_machines`] removed or cut off. Pass the same arguments as to [`lose_machines`].
pub fn bring_machines_back(world: &World, machines: &[String], is_first_only_cut_off: bool) {
    for (index, name) in machines.iter().enumerate() {
        world.ask_driver(if is_first_only_cut_off && index == 0 {
            DriverAction::Heal(name.clone())
        } else {
            DriverAction::ReturnMachine(name.clone())
        });
    }
}

/// Timeout for recovery requests, which may wait for several members that never answer.
const RECOVERY_REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Posts `request` to the endpoint of `node` that recovers the cluster from the loss of a majority.
pub async fn request_recovery(world: &World, node: &str, request: Value) -> Result<Value, String> {
    let client = world.client(node).with_timeout(RECOVERY_REQUEST_TIMEOUT);
    let answer = client.post("/kagero/v1/recovery", &request).await;
    answer.map_err(|error| error.to_string())
}

/// Acts as the operator: declares the machines in `dead` dead, and confirms the recovery plan that the node proposes.
/// The time of a recovery is measured from the confirmation. Fails unless the cluster is recovered from the log of
/// `node`.
pub async fn recover_as_operator(world: &World, node: &str, dead: &[String]) -> Result<(), String> {
    let plan = request_recovery(world, node, json!({ "dead": dead })).await?;
    let confirmation = json!({ "dead": dead, "confirm": plan["confirm"] });
    world.start_measuring_recovery();
    let response = request_recovery(world, node, confirmation).await?;
    if response["record"]["winner"] == node {
        return Ok(());
    }
    let violation = format!("the cluster was recovered from another node's log: {response}");
    world.report_violation(violation.clone());
    Err(violation)
}

/// Waits for a leader other than `old_leader`.
pub async fn wait_for_new_leader(world: &World, old_leader: &str) -> String {
    wait_until(world, "another leader", async || {
        leader(world).filter(|name| name != old_leader)
    })
    .await
}

/// A Deployment named `web`.
pub fn deployment(replicas: usize) -> Value {
    json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": { "name": "web" },
        "spec": {
            "replicas": replicas,
            "selector": { "matchLabels": { "app": "web" } },
            "strategy": {
                "type": "RollingUpdate",
                "rollingUpdate": { "maxUnavailable": MAX_UNAVAILABLE, "maxSurge": MAX_SURGE },
            },
            "template": {
                "metadata": { "labels": { "app": "web" } },
                "spec": { "containers": [{ "name": "web", "image": "kagero.dev/web:1", "command": ["serve"] }] },
            },
        },
    })
}

/// `maxUnavailable` of [`deployment`].
pub const MAX_UNAVAILABLE: usize = 1;
/// `maxSurge` of [`deployment`].
pub const MAX_SURGE: usize = 1;

/// Creates the Deployment `web` and waits until all its pods run.
pub async fn deploy(world: &World, api: &Client, replicas: usize) -> turmoil::Result {
    api.post(DEPLOYMENTS, &deployment(replicas)).await?;
    wait_until(world, "all pods running", async || {
        all_running(world, api, replicas).await
    })
    .await;
    Ok(())
}

/// Returns `Some` if exactly `wanted` pods exist and all of them run. The API and the machines' container runtimes must
/// both show this.
pub async fn all_running(world: &World, api: &Client, wanted: usize) -> Option<()> {
    let pods = pods(api).await.ok()?;
    let running = pods.iter().filter(|pod| is_running(pod)).count();
    let machines = world.machines();
    let running_on_machines: usize = machines
        .map(|name| world.machine(name).running_pods().len())
        .sum();
    (pods.len() == wanted && running == wanted && running_on_machines == wanted).then_some(())
}

/// Whether a pod runs and is not being deleted.
pub fn is_running(pod: &Value) -> bool {
    pod["status"]["phase"] == "Running" && pod["metadata"]["deletionTimestamp"].is_null()
}

/// Whether a pod runs and is Ready.
pub fn is_ready(pod: &Value) -> bool {
    is_running(pod) && has_condition(pod, "Ready")
}

/// All pods of the default namespace.
pub async fn pods(api: &Client) -> Result<Vec<Value>, ClientError> {
    list_items(api, PODS).await
}

/// Lists the objects at an API path.
pub async fn list_items(api: &Client, path: &str) -> Result<Vec<Value>, ClientError> {
    let list = api.get(path).await?;
    Ok(list["items"].as_array().cloned().unwrap_or_default())
}

/// Names of the nodes that are Ready; none if the API does not answer.
pub async fn ready_nodes(api: &Client) -> Vec<String> {
    let nodes = list_items(api, "/api/v1/nodes").await.unwrap_or_default();
    let ready = nodes.iter().filter(|node| has_condition(node, "Ready"));
    let name = |node: &Value| node["metadata"]["name"].as_str().map(str::to_owned);
    ready.filter_map(name).collect()
}

/// The role of each member, by the member's Raft id. The API calls that id `incarnation`.
pub async fn member_roles(api: &Client) -> Option<BTreeMap<String, String>> {
    let text = |member: &Value, field: &str| member[field].as_str().map(str::to_owned);
    let members = members(api).await?;
    let role = |member: &Value| Some((text(member, "incarnation")?, text(member, "role")?));
    Some(members.iter().filter_map(role).collect())
}

/// Names of the nodes that have one of these Raft roles: `leader`, `voter` or `learner` (a standby).
pub async fn nodes_in_role(api: &Client, roles: &[&str]) -> Option<Vec<String>> {
    let members = members(api).await?;
    let has_role = |member: &&Value| roles.iter().any(|role| member["role"] == *role);
    let name = |member: &Value| member["name"].as_str().map(str::to_owned);
    Some(members.iter().filter(has_role).filter_map(name).collect())
}

async fn members(api: &Client) -> Option<Vec<Value>> {
    let status = api.get("/kagero/v1/status").await.ok()?;
    status["members"].as_array().cloned()
}

/// Whether `object` has a condition of this type with the status `True`.
pub fn has_condition(object: &Value, condition_type: &str) -> bool {
    let conditions = object["status"]["conditions"].as_array();
    conditions.is_some_and(|conditions| {
        let is_true = |condition: &Value| {
            condition["type"] == condition_type && condition["status"] == "True"
        };
        conditions.iter().any(is_true)
    })
}
