//! A greedy client sends requests without a pause. Some are as large and as deeply nested as the limits allow, and some
//! exceed the limits. Other clients must not be affected: their requests succeed, and the leader does not change.
//!
//! In the simulation, computation takes no time, so the scenario tests queues, refusals and size limits, not CPU time.

use std::time::Duration;

use kagero_client::client::{Client, ClientError, Patch, WatchStream};
use kagero_resource::limits::{DEPTH_MAX, SELECTOR_REQUIREMENTS_MAX};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::steps::{DEPLOYMENTS, PODS, all_running, deploy, leader, wait_for_cluster};
use super::wait_until;
use crate::clients::CONFIG_MAPS;
use crate::world::World;

const POD_COUNT: usize = 3;
/// Number of tasks of the greedy client. Each task sends one request at a time.
const GREEDY_TASKS: usize = 3;
/// How long the greedy client continues.
const GREEDY_DURATION: Duration = Duration::from_secs(5);
/// Pause between two requests of the ordinary client, which runs beside the greedy one.
const REQUEST_INTERVAL: Duration = Duration::from_millis(10);
/// Of every 1,000 requests of the ordinary client, at least this many must succeed.
const SERVED_PER_THOUSAND_MIN: u64 = 999;
/// Number of watches that each greedy task opens and never reads.
const UNREAD_WATCHES: usize = 20;
/// Size of a large object, just below the limit (1 MiB of data).
const LARGE_BYTES: usize = 1_000_000;
/// The deepest value that a JSON patch may add. The patch itself is a list of objects, which takes two levels.
const NESTING_LEVELS: usize = DEPTH_MAX - 2;

/// Coverage counters that must not be zero after a batch of runs. An allowed input counts only if it was accepted.
pub(super) const REQUIRED_COVERAGE: &[&str] = &[
    "greedy: large object",
    "greedy: deep patch",
    "greedy: long patch",
    "greedy: selector",
    "greedy: doubled variables", // A node rendered the pod, and reported that a variable is too long.
    "greedy: whole collection",  // A request deleted a collection of ConfigMaps.
    "greedy: selected by all",   // A Service selected a pod by all of the pod's 100 labels.
    "greedy: unread watch",
    "greedy: definition",
    "greedy: slow policy",
    "greedy: too deep", // This and the next count only if the request was refused as invalid.
    "greedy: too many requirements",
];

pub(super) async fn play(world: World) -> turmoil::Result {
    let first_leader = wait_for_cluster(&world).await;
    deploy(&world, &world.client(&first_leader), POD_COUNT).await?;
    let term_before = world.cluster_views()[&first_leader].soft_state.term;
    let ends_at = Instant::now() + GREEDY_DURATION;
    for number in 0..GREEDY_TASKS {
        tokio::task::spawn_local(send_greedy_requests(world.clone(), number, ends_at));
    }
    let (mut sent_count, mut served_count) = (0_u64, 0_u64);
    while Instant::now() < ends_at {
        let machines: Vec<_> = world.machines().collect();
        let index = world.random_range(0..=machines.len() as u64 - 1);
        let client = world.client(machines[usize::try_from(index)?]);
        let client = client.with_timeout(Duration::from_secs(1));
        sent_count += 1;
        match send_ordinary_request(&client, sent_count).await {
            Ok(_) => served_count += 1,
            Err(error) => world.trace_line(&format!("an ordinary request failed: {error}")),
        }
        tokio::time::sleep(REQUEST_INTERVAL).await;
    }
    if served_count * 1_000 < sent_count * SERVED_PER_THOUSAND_MIN {
        return Err(
            format!("of {sent_count} ordinary requests only {served_count} succeeded").into(),
        );
    }
    if leader(&world).as_ref() != Some(&first_leader)
        || world.cluster_views()[&first_leader].soft_state.term != term_before
    {
        return Err("a client's requests changed the leader".into());
    }
    let api = world.client(&first_leader);
    wait_until(&world, "all pods still running", async || {
        all_running(&world, &api, POD_COUNT).await
    })
    .await;
    Ok(())
}

/// An ordinary request: a small write, or a read.
async fn send_ordinary_request(client: &Client, number: u64) -> Result<Value, ClientError> {
    if number.is_multiple_of(2) {
        return client.get(PODS).await;
    }
    let change = json!({ "metadata": { "annotations": { "seen": number.to_string() } } });
    let path = format!("{DEPLOYMENTS}/web");
    client.patch(&path, Patch::Merge, &change).await
}

async fn send_greedy_requests(world: World, number: usize, ends_at: Instant) {
    let machines: Vec<_> = world.machines().map(str::to_owned).collect();
    let client = world.client(&machines[number % machines.len()]);
    let name = format!("greedy-{number}");
    let path = format!("{CONFIG_MAPS}/{name}");
    let unread_watches = open_unread_watches(&client).await;
    world.count("greedy: unread watch", unread_watches.len() as u64);
    while Instant::now() < ends_at {
        let (counter, answer) = send_random_request(&world, &client, &name).await;
        world.count(
            if answer.is_ok() {
                counter
            } else {
                "greedy: refused"
            },
            1,
        );
        if answer.is_err_and(|error| error.code().is_some_and(|code| code == 500)) {
            world.report_violation(format!("{counter}: an internal error"));
        }
    }
    // Delete the objects that this task may have created.
    for path in [path, format!("{PODS}/{name}?gracePeriodSeconds=0")] {
        drop(client.delete(&path).await);
    }
}

/// Sends one greedy request about the objects called `name`. Returns its coverage counter and the answer.
async fn send_random_request(
    world: &World,
    client: &Client,
    name: &str,
) -> (&'static str, Result<Value, ClientError>) {
    let path = format!("{CONFIG_MAPS}/{name}");
    match world.random_range(0..=10) {
        0 => (
            "greedy: large object",
            write_large_object(client, name).await,
        ),
        1 => {
            let change = nesting_patch(NESTING_LEVELS);
            let answer = client.patch(&path, Patch::Json, &change).await;
            ("greedy: deep patch", answer)
        }
        2 => {
            let map_entry = |n: u32| (format!("k{n}"), n.to_string().into());
            let data: serde_json::Map<_, _> = (0..20_000).map(map_entry).collect();
            let mut change = json!({ "data": data });
            // Together with the large value, the object would exceed its limit.
            change["data"]["a"] = Value::Null;
            let answer = client.patch(&path, Patch::Strategic, &change).await;
            ("greedy: long patch", answer)
        }
        3 => {
            let path = list_with_selector(SELECTOR_REQUIREMENTS_MAX);
            ("greedy: selector", client.get(&path).await)
        }
        4 => (
            "greedy: pod",
            replace_rendered_pod(world, client, name).await,
        ),
        5 => {
            let path = format!("{CONFIG_MAPS}?labelSelector=greedy%3D{name}");
            ("greedy: whole collection", client.delete(&path).await)
        }
        9 => {
            let answer = client
                .patch(&path, Patch::Json, &nesting_patch(60_000))
                .await;
            ("greedy: too deep", expect_refusal(world, answer))
        }
        10 => {
            let answer = client.get(&list_with_selector(1_000)).await;
            (
                "greedy: too many requirements",
                expect_refusal(world, answer),
            )
        }
        variant => create_and_delete_expensive_objects(client, name, variant).await,
    }
}

/// Replaces or creates a ConfigMap of [`LARGE_BYTES`].
async fn write_large_object(client: &Client, name: &str) -> Result<Value, ClientError> {
    let object = json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": { "name": name, "labels": { "greedy": name } }, "data": { "a": "x".repeat(LARGE_BYTES) },
    });
    match client.put(&format!("{CONFIG_MAPS}/{name}"), &object).await {
        Err(error) if error.code() == Some(404) => client.post(CONFIG_MAPS, &object).await,
        answer => answer,
    }
}

/// The path of a list of ConfigMaps whose selector has this many requirements.
fn list_with_selector(requirement_count: usize) -> String {
    let terms: Vec<_> = (0..requirement_count)
        .map(|n| format!("a{n}!%3Db"))
        .collect();
    format!("{CONFIG_MAPS}?labelSelector={}", terms.join(","))
}

/// Checks the answer to a request beyond a limit. Returns `Ok` if the request was refused as invalid.
fn expect_refusal(world: &World, answer: Result<Value, ClientError>) -> Result<Value, ClientError> {
    if answer.is_ok() {
        world.report_violation("a request beyond a limit was accepted".to_owned());
    }
    match answer {
        Err(error) if matches!(error.code(), Some(400 | 413 | 422)) => Ok(Value::Null),
        answer => answer,
    }
}

/// Creates a pod with doubling variables. The previous one is deleted first, but only once its node has rendered it.
async fn replace_rendered_pod(
    world: &World,
    client: &Client,
    name: &str,
) -> Result<Value, ClientError> {
    let path = format!("{PODS}/{name}");
    if let Ok(pod) = client.get(&path).await {
        let state = &pod["status"]["containerStatuses"][0]["state"];
        let message = state["waiting"]["message"].as_str().unwrap_or_default();
        if !message.contains("environment variable") {
            return Ok(pod);
        }
        world.count("greedy: doubled variables", 1);
        client
            .delete(&format!("{path}?gracePeriodSeconds=0"))
            .await?;
    }
    client.post(PODS, &pod_with_doubling_variables(name)).await
}

/// Opens watches that are never read.
async fn open_unread_watches(client: &Client) -> Vec<WatchStream> {
    let mut watches = Vec::new();
    for _ in 0..UNREAD_WATCHES {
        let watch = client.watch(&format!("{CONFIG_MAPS}?watch=true")).await;
        watches.extend(watch);
    }
    watches
}

/// Creates and deletes objects that are expensive for controllers or for other clients' requests: a Service with a
/// large selector (`variant` 6), a CustomResourceDefinition with many versions (7), or a slow admission policy (8).
/// Returns the variant's coverage counter and the answer.
async fn create_and_delete_expensive_objects(
    client: &Client,
    name: &str,
    variant: u64,
) -> (&'static str, Result<Value, ClientError>) {
    const CORE: &str = "/api/v1/namespaces/default";
    const ADMISSION: &str = "/apis/admissionregistration.k8s.io/v1";
    const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    let (counter, objects) = match variant {
        6 => {
            let map_entry = |n: u32| (format!("k{n}"), "v".into());
            let labels: serde_json::Map<_, _> = (0..100).map(map_entry).collect();
            let service = json!({
                "metadata": { "name": name }, "spec": { "clusterIP": "None", "selector": labels },
            });
            let pod = json!({
                "metadata": { "name": format!("{name}-selected"), "labels": labels },
                "spec": { "nodeSelector": { "no": "node" }, "containers": [{ "name": "a", "image": "kagero.dev/web:1" }] },
            });
            let objects = vec![
                (format!("{CORE}/services"), service),
                (format!("{CORE}/pods"), pod),
            ];
            ("greedy: selected by all", objects)
        }
        7 => {
            let group = format!("{name}.example.com");
            let version = |n: u32| {
                json!({ "name": format!("v{n}"), "served": true, "storage": n == 1,
                    "schema": { "openAPIV3Schema": { "type": "object" } } })
            };
            let definition = json!({ "metadata": { "name": format!("things.{group}") }, "spec": {
                "group": group, "scope": "Namespaced", "names": { "plural": "things", "kind": "Thing" },
                "versions": (1..=10).map(version).collect::<Vec<_>>(),
            } });
            (
                "greedy: definition",
                vec![(DEFINITIONS.to_owned(), definition)],
            )
        }
        _ => {
            let cel_list_of_ten = "[0,1,2,3,4,5,6,7,8,9]";
            // Three nested loops, so the CEL expression makes 1,000 iterations.
            let expression = (0..3).fold("true".to_owned(), |expression, n| {
                format!("{cel_list_of_ten}.all(a{n}, {expression})")
            });
            let rules = json!([{ "apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"], "resources": ["*"] }]);
            let policy = json!({ "metadata": { "name": name }, "spec": { "failurePolicy": "Ignore",
                "matchConstraints": { "resourceRules": rules }, "validations": [{ "expression": expression }] } });
            let binding = json!({ "metadata": { "name": name },
                "spec": { "policyName": name, "validationActions": ["Warn"] } });
            let objects = vec![
                (format!("{ADMISSION}/validatingadmissionpolicies"), policy),
                (
                    format!("{ADMISSION}/validatingadmissionpolicybindings"),
                    binding,
                ),
            ];
            ("greedy: slow policy", objects)
        }
    };
    (counter, create_and_delete(client, &objects).await)
}

/// Creates objects, requests the API discovery document, and deletes the objects.
async fn create_and_delete(
    client: &Client,
    objects: &[(String, Value)],
) -> Result<Value, ClientError> {
    let mut answer = Ok(Value::Null);
    for (path, object) in objects {
        answer = answer.and(client.post(path, object).await);
    }
    answer = answer.and(client.get("/apis").await);
    for (path, object) in objects {
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        let delete_path = format!("{path}/{name}?gracePeriodSeconds=0");
        drop(client.delete(&delete_path).await);
    }
    answer
}

/// A JSON patch that adds a nested object and then copies the object into its own innermost field. Each copy doubles
/// the depth, until the object has at least `levels` levels.
fn nesting_patch(levels: usize) -> Value {
    let (mut value, mut depth) = (json!({}), 1);
    while depth < NESTING_LEVELS {
        value = json!({ "a": value });
        depth += 1;
    }
    let mut patch = vec![json!({ "op": "add", "path": "/zz", "value": value })];
    while depth < levels {
        let innermost_path = format!("/zz{}", "/a".repeat(depth));
        patch.push(json!({ "op": "copy", "from": "/zz", "path": innermost_path }));
        depth *= 2;
    }
    patch.into()
}

/// A pod whose last environment variable is 2^25 times as long as its first.
fn pod_with_doubling_variables(name: &str) -> Value {
    let doubling_variable =
        |n: u32| json!({ "name": format!("V{n}"), "value": format!("$(V{0})$(V{0})", n - 1) });
    let mut variables = vec![json!({ "name": "V0", "value": "xxxxxxxx" })];
    variables.extend((1..=25).map(doubling_variable));
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": { "name": name },
        "spec": { "containers": [{ "name": "a", "image": "kagero.dev/web:1", "env": variables }] },
    })
}
