//! A fake of Google Cloud: the metadata server, and the Compute API's instances and managed instance groups.
//!
//! There is at most one instance group. It is named `batch`, and the names of its machines begin with `batch`.
//! `State::scale_set_size` is its target size.

use bytes::Bytes;
use hyper::Request;
use serde_json::{Value, json};

use crate::{
    Answer, Power, State, has_query_pair, header, json_body, json_response, json_with_status, page,
    query_value, refuse, text_response, texts, with_header,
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
        "instance/attributes/kagero-notice-seconds" if state.notice_seconds.is_some() => {
            state.notice_seconds.clone().unwrap_or_default()
        }
        "instance/network-interfaces/0/access-configs/0/external-ip" => {
            state.public_address.clone().unwrap_or_default()
        }
        "instance/machine-type" => "projects/7/machineTypes/e2-small".to_owned(),
        "instance/name" => caller.to_owned(),
        "instance/preempted" if state.deliver_notice(caller).is_some() => "TRUE".to_owned(),
        "instance/preempted" => "FALSE".to_owned(),
        "instance/maintenance-event" => state.maintenance_event.unwrap_or("NONE").to_owned(),
        "instance/service-accounts/default/token" if !state.has_no_identity => {
            let token = format!("t{}", state.token);
            let token = json!({"access_token": token, "expires_in": 3_599, "token_type": "Bearer"});
            return with_header(json_response(token), "metadata-flavor", "Google");
        }
        _ => return refuse(404, "not found"),
    };
    let answer = with_header(text_response(200, text), "content-type", "application/text");
    with_header(answer, "metadata-flavor", "Google")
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
        let pool_instances = pool_instances.map(|(name, machine)| instance(name, machine));
        let (pool_instances, next) = page(pool_instances, &query_value(request, "pageToken"));
        let empty_zone = json!({"warning": {"code": "NO_RESULTS_ON_PAGE"}});
        return json_response(
            json!({"items": {"zones/a": empty_zone, "zones/europe-west1-b": {"instances": pool_instances}}, "nextPageToken": next}),
        );
    }
    if path == "aggregated/instanceGroupManagers" {
        let managers = |size| json!({ "instanceGroupManagers": [instance_group(size)] });
        let zone = state.scale_set_size.map_or(json!({}), managers);
        return json_response(json!({"items": {"zones/europe-west1-b": zone}}));
    }
    let Some(path) = path.strip_prefix("zones/europe-west1-b/") else {
        return error(404, "notFound");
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
    let quota_left = state.quota_left();
    let Some(machine) = state.machines.get_mut(name) else {
        return error(404, "notFound");
    };
    let operation = operation(name);
    match (request.method().as_str(), action) {
        ("GET", None) => json_response(instance(name, machine)),
        ("POST", Some("start")) if quota_left == 0 => error(403, "quotaExceeded"),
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
    let operation = operation("group");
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
            let (members, next) = page(
                managed_instances(state, size),
                &query_value(request, "pageToken"),
            );
            json_response(json!({"managedInstances": members, "nextPageToken": next}))
        }
        ("POST", "/deleteInstances") => {
            let body = json_body(request);
            for url in texts(&body["instances"]) {
                let Some(name) = url.strip_prefix("zones/europe-west1-b/instances/") else {
                    return error(400, "invalid");
                };
                if name.starts_with("awaited-") {
                    state.scale_set_size = state.scale_set_size.map(|size| size.saturating_sub(1));
                } else if !state.delete_members(&[name])
                    && body["skipInstancesOnValidationError"] != true
                {
                    return error(400, "invalid");
                }
            }
            json_response(operation)
        }
        _ => error(404, "notFound"),
    }
}

/// The group's machines, and those that it tries to create.
fn managed_instances(state: &State, size: usize) -> impl Iterator<Item = Value> {
    let url = |name: &str| format!("{PROJECT_URL}/zones/europe-west1-b/instances/{name}");
    let errors = if state.has_no_capacity {
        json!([{"code": "ZONE_RESOURCE_POOL_EXHAUSTED", "message": "no room"}])
    } else if state.quota_left() == 0 {
        json!([{"code": "QUOTA_EXCEEDED", "message": "Quota 'PREEMPTIBLE_CPUS' exceeded."}])
    } else {
        json!([])
    };
    let running = state.set_members().map(move |name| json!({"instance": url(name), "currentAction": "NONE", "instanceStatus": "RUNNING"}));
    let awaited = (state.set_members().count()..size).map(move |number| {
        json!({"instance": url(&format!("awaited-{number}")), "currentAction": "CREATING",
            "lastAttempt": {"errors": {"errors": errors}}})
    });
    running.chain(awaited)
}

fn operation(name: &str) -> Value {
    let link = format!("{PROJECT_URL}/zones/europe-west1-b/operations/{name}");
    json!({"name": name, "status": "RUNNING", "selfLink": link})
}

/// Answers Resource Manager's `testIamPermissions`.
pub(crate) fn permissions(state: &State, request: &Request<Bytes>) -> Answer {
    if !state.is_authorized(request) {
        return error(401, "authError");
    }
    if request.method() != "POST" || request.uri().path() != "/v3/projects/p:testIamPermissions" {
        return error(404, "notFound");
    }
    let body = json_body(request);
    let granted = texts(&body["permissions"]).filter(|name| !state.denied.contains(*name));
    json_response(json!({ "permissions": granted.collect::<Vec<_>>() }))
}

/// An error response of Google's APIs.
pub(crate) fn error(status: u16, reason: &str) -> Answer {
    let errors = json!([{"reason": reason, "message": "no"}]);
    json_with_status(
        status,
        json!({"error": {"code": status, "message": "no", "errors": errors}}),
    )
}
