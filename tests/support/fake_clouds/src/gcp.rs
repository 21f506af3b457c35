//! A fake of Google Cloud: the metadata server, and the Compute API's instances and managed instance groups.
//!
//! There is at most one instance group. It is named `batch`, and the names of its machines begin with `batch`.
//! `State::scale_set_size` is its target size.

use bytes::Bytes;
use hyper::Request;
use serde_json::{Value, json};

use crate::{
    Answer, Power, State, has_query_pair, header, json_body, json_response, refuse, text_response,
    with_header,
};

/// The project's URL, as it appears in links.
const PROJECT_URL: &str = "https://www.googleapis.com/compute/v1/projects/p";

/// Answers a request of the machine `caller` to the metadata server.
pub(crate) fn metadata(state: &mut State, caller: &str, request: &Request<Bytes>) -> Answer {
    if header(request, "metadata-flavor") != "Google" {
        return refuse(403, "Missing Metadata-Flavor:Google header.");
    }
    let path = request.uri().path();
    let text = match path.trim_start_matches("/computeMetadata/v1/") {
        "instance/zone" => "projects/7/zones/europe-west1-b".to_owned(),
        "project/project-id" => "p".to_owned(),
        "instance/name" => caller.to_owned(),
        "instance/preempted" if state.deliver_notice(caller).is_some() => "TRUE".to_owned(),
        "instance/preempted" => "FALSE".to_owned(),
        "instance/maintenance-event" => state.maintenance_event.unwrap_or("NONE").to_owned(),
        "instance/service-accounts/default/token" if !state.has_no_identity => {
            let token = format!("t{}", state.token);
            json!({"access_token": token, "expires_in": 3_599, "token_type": "Bearer"}).to_string()
        }
        _ => return refuse(404, "not found"),
    };
    with_header(text_response(200, text), "metadata-flavor", "Google")
}

/// A machine as the Compute API describes it. `pool` is the value of the machine's label `kagero-pool`.
fn instance(name: &str, (pool, power): &(Option<&str>, Power)) -> Value {
    let status = match power {
        Power::On => "RUNNING",
        Power::Stopping => "STOPPING",
        Power::Off => "TERMINATED",
    };
    let labels = pool.map(|pool| json!({ "kagero-pool": pool }));
    let creator = "projects/7/zones/europe-west1-b/instanceGroupManagers/batch";
    let metadata_items = name
        .starts_with("batch")
        .then(|| json!([{"key": "created-by", "value": creator}]));
    json!({"name": name, "status": status, "metadata": {"items": metadata_items.unwrap_or(json!([]))},
        "zone": format!("{PROJECT_URL}/zones/europe-west1-b"),
        "machineType": format!("{PROJECT_URL}/zones/europe-west1-b/machineTypes/e2-small"), "labels": labels.unwrap_or(json!({}))})
}

/// Answers a request to the Compute API.
pub(crate) fn api(state: &mut State, request: &Request<Bytes>) -> Answer {
    if !state.is_authorized(request) {
        return refuse(401, "UNAUTHENTICATED");
    }
    let path = request.uri().path();
    let path = path.trim_start_matches("/compute/v1/projects/p/");
    if path == "aggregated/instances" && has_query_pair(request, "filter=labels.kagero-pool:*") {
        let pool_instances = state.machines.iter();
        let pool_instances = pool_instances.filter(|(_, (pool, _))| pool.is_some());
        let pool_instances: Vec<_> = pool_instances
            .map(|(name, machine)| instance(name, machine))
            .collect();
        let empty_zone = json!({"warning": {"code": "NO_RESULTS_ON_PAGE"}});
        return json_response(
            json!({"items": {"zones/a": empty_zone, "zones/europe-west1-b": {"instances": pool_instances}}}),
        );
    }
    if path == "aggregated/instanceGroupManagers" {
        let managers = |size| json!({ "instanceGroupManagers": [instance_group(size)] });
        let zone = state.scale_set_size.map_or(json!({}), managers);
        return json_response(json!({"items": {"zones/europe-west1-b": zone}}));
    }
    let Some(path) = path.strip_prefix("zones/europe-west1-b/") else {
        return refuse(404, "notFound");
    };
    if let (Some(action), Some(size)) = (
        path.strip_prefix("instanceGroupManagers/batch"),
        state.scale_set_size,
    ) {
        return instance_group_api(state, request, action, size);
    }
    if let Some(name) = path.strip_prefix("operations/") {
        return json_response(if state.failed_starts.contains(name) {
            let error = json!({"code": "ZONE_RESOURCE_POOL_EXHAUSTED", "message": "no room"});
            json!({"status": "DONE", "error": {"errors": [error]}})
        } else {
            json!({"status": "DONE"})
        });
    }
    let mut parts = path.trim_start_matches("instances/").split('/');
    let (name, action) = (parts.next().unwrap_or_default(), parts.next());
    let Some(machine) = state.machines.get_mut(name) else {
        return refuse(404, "notFound");
    };
    let link = format!("{PROJECT_URL}/zones/europe-west1-b/operations/{name}");
    let operation = json!({"status": "RUNNING", "selfLink": link});
    match (request.method().as_str(), action) {
        ("GET", None) => json_response(instance(name, machine)),
        ("POST", Some("start")) => {
            // The request is always accepted; the operation reports its result later.
            state.start(name);
            json_response(operation)
        }
        ("POST", Some("stop")) => {
            let (_, power) = machine;
            *power = Power::Off;
            json_response(operation)
        }
        _ => refuse(405, "not allowed"),
    }
}

fn instance_group(size: usize) -> Value {
    json!({"name": "batch", "zone": format!("{PROJECT_URL}/zones/europe-west1-b"), "targetSize": size,
        "allInstancesConfig": {"properties": {"labels": {"kagero-pool": "batch"}}}})
}

/// Answers a request about the managed instance group `batch`. `action` is the rest of the path after the group's name.
fn instance_group_api(
    state: &mut State,
    request: &Request<Bytes>,
    action: &str,
    size: usize,
) -> Answer {
    let operation = json!({"status": "RUNNING", "selfLink": ""});
    match (request.method().as_str(), action) {
        ("GET", "") => json_response(instance_group(size)),
        ("POST", "/resize") => {
            let query = request.uri().query().unwrap_or_default();
            let size = query.strip_prefix("size=");
            let Some(size) = size.and_then(|size| size.parse().ok()) else {
                return refuse(400, "required");
            };
            state.scale_set_size = Some(size);
            json_response(operation)
        }
        ("POST", "/listManagedInstances") => {
            let names = state.machines.keys();
            let running_count = names.filter(|name| name.starts_with("batch")).count();
            let running = json!({"currentAction": "NONE", "instanceStatus": "RUNNING"});
            let error = json!({"code": "ZONE_RESOURCE_POOL_EXHAUSTED", "message": "no room"});
            let errors = if state.has_no_capacity {
                vec![error]
            } else {
                vec![]
            };
            let attempt = json!({"errors": {"errors": errors}});
            let creating = json!({"currentAction": "CREATING", "lastAttempt": attempt});
            let machines = (0..size).map(|number| {
                if number < running_count {
                    &running
                } else {
                    &creating
                }
            });
            json_response(json!({ "managedInstances": machines.collect::<Vec<_>>() }))
        }
        ("POST", "/deleteInstances") => {
            let body = json_body(request);
            let name = body["instances"][0].as_str();
            let name = name.and_then(|name| name.strip_prefix("zones/europe-west1-b/instances/"));
            if name.and_then(|name| state.machines.remove(name)).is_none() {
                return refuse(400, "invalid");
            }
            state.scale_set_size = Some(size - 1);
            json_response(operation)
        }
        _ => refuse(404, "notFound"),
    }
}
