//! A fake of Azure: Scheduled Events, managed identities, virtual machines and scale sets.
//!
//! There is at most one scale set. It is named `batch`, and the names of its machines begin with `batch`.

use bytes::Bytes;
use hyper::Request;
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::{
    Answer, Power, State, has_query_pair, header, json_body, json_response, origin, refuse,
    text_response, with_header,
};

/// The path of the only resource group.
pub const RESOURCE_GROUP: &str = "/subscriptions/s1/resourceGroups/rg";

/// Builds a scheduled event for a machine. `not_before` is `None` for an event that has already started.
pub fn event(
    id: &str,
    kind: &str,
    machine: &str,
    status: &str,
    not_before: Option<Timestamp>,
) -> Value {
    let not_before = not_before.map(|time| time.strftime("%a, %d %b %Y %H:%M:%S GMT").to_string());
    json!({"EventId": id, "EventType": kind, "ResourceType": "VirtualMachine", "Resources": [machine], "EventStatus": status,
        "NotBefore": not_before.unwrap_or_default(), "Description": "", "EventSource": "Platform", "DurationInSeconds": -1})
}

/// Answers a request of the machine `caller` to the instance metadata service.
pub(crate) fn metadata(state: &mut State, caller: &str, request: &Request<Bytes>) -> Answer {
    if header(request, "metadata") != "true" {
        return refuse(400, "Required metadata header not specified");
    }
    let is_version = |version: &str| has_query_pair(request, &format!("api-version={version}"));
    match (request.method().as_str(), request.uri().path()) {
        ("GET", "/metadata/instance/compute") if is_version("2021-02-01") => json_response(json!({
            "name": caller, "subscriptionId": "s1", "resourceGroupName": "rg", "azEnvironment": "AzurePublicCloud",
            "resourceId": format!("{RESOURCE_GROUP}/providers/Microsoft.Compute/virtualMachines/{caller}"),
        })),
        ("GET", "/metadata/identity/oauth2/token") if is_version("2018-02-01") => {
            if state.has_no_identity {
                return refuse(400, "Identity not found");
            }
            let is_for_vaults = has_query_pair(request, "resource=https://vault.azure.net");
            let token_prefix = if is_for_vaults { "vault" } else { "t" };
            let token = format!("{token_prefix}{}", state.token);
            json_response(json!({"access_token": token, "expires_on": "4000000000"}))
        }
        ("GET", "/metadata/scheduledevents") if is_version("2020-07-01") => {
            state.deliver_notice(caller);
            // As in an Azure availability set, each machine also receives the events of the other machines.
            let preemptions = state.terminations.iter().map(|(name, not_before)| {
                event(
                    &format!("end-{name}"),
                    "Preempt",
                    name,
                    "Scheduled",
                    Some(*not_before),
                )
            });
            let events: Vec<_> = state.events.iter().cloned().chain(preemptions).collect();
            json_response(json!({"DocumentIncarnation": 1, "Events": events}))
        }
        ("POST", "/metadata/scheduledevents") if is_version("2020-07-01") => {
            let body = json_body(request);
            let starts = body["StartRequests"].as_array().into_iter().flatten();
            let ids = starts.filter_map(|start| start["EventId"].as_str());
            state.acknowledged.extend(ids.map(str::to_owned));
            text_response(200, "")
        }
        _ => refuse(400, "Bad request. api-version is invalid"),
    }
}

/// Answers a request to Azure Resource Manager.
pub(crate) fn api(state: &mut State, request: &Request<Bytes>) -> Answer {
    if !state.is_authorized(request) {
        return refuse(401, "ExpiredAuthenticationToken");
    }
    // Azure ignores the case of a resource group's name. To test that clients handle this, `scale_sets_api` returns an
    // id with `RG`, which clients then use in their paths.
    let path = &request.uri().path().replace("/RG/", "/rg/");
    if let Some(name) = path.strip_prefix("/operations/") {
        return json_response(if state.failed_starts.contains(name) {
            json!({"status": "Failed", "error": {"code": "AllocationFailed", "message": "no room"}})
        } else {
            json!({"status": "Succeeded"})
        });
    }
    if !has_query_pair(request, "api-version=2022-03-01") {
        return refuse(400, "InvalidApiVersionParameter");
    }
    let sets_path = format!("{RESOURCE_GROUP}/providers/Microsoft.Compute/virtualMachineScaleSets");
    if let Some(subpath) = path.strip_prefix(&sets_path) {
        return scale_sets_api(state, request, subpath, &sets_path);
    }
    let machines_path = format!("{RESOURCE_GROUP}/providers/Microsoft.Compute/virtualMachines");
    let Some(subpath) = path.strip_prefix(&machines_path) else {
        return refuse(404, "ResourceGroupNotFound");
    };
    if subpath.is_empty() {
        let standalone = state.machines.iter();
        let standalone = standalone.filter(|(name, _)| !name.starts_with("batch"));
        let machines = standalone.map(|(name, (pool, _))| {
            let tags = pool.map(|pool| json!({ "kagero-pool": pool }));
            json!({"id": format!("{machines_path}/{name}"), "name": name, "tags": tags,
                "properties": {"hardwareProfile": {"vmSize": "Standard_B2s"}}})
        });
        return json_response(json!({ "value": machines.collect::<Vec<_>>() }));
    }
    let mut parts = subpath.trim_start_matches('/').split('/');
    let (name, action) = (parts.next().unwrap_or_default(), parts.next());
    machine_api(state, request, name, action)
}

/// Answers a request about one virtual machine. `action` is the last part of the path, such as `start`.
fn machine_api(
    state: &mut State,
    request: &Request<Bytes>,
    name: &str,
    action: Option<&str>,
) -> Answer {
    // A scale set keeps a machine that it could not create. Such a machine has no power state.
    let was_not_created = name.starts_with("batch") && state.failed_starts.contains(name);
    let Some((_, power)) = state.machines.get_mut(name) else {
        return refuse(404, "ResourceNotFound");
    };
    match (request.method().as_str(), action) {
        ("GET", Some("instanceView")) if was_not_created => {
            let code = "ProvisioningState/failed/AllocationFailed";
            json_response(
                json!({"statuses": [{"code": code, "level": "Error", "message": "no room"}]}),
            )
        }
        ("GET", Some("instanceView")) => {
            let code = match power {
                Power::On => "running",
                Power::Stopping => "deallocating",
                Power::Off => "deallocated",
            };
            let codes = [
                "ProvisioningState/succeeded".into(),
                format!("PowerState/{code}"),
            ];
            let statuses = codes.map(|code| json!({ "code": code }));
            json_response(json!({ "statuses": statuses }))
        }
        ("POST", Some("start")) => {
            // The request is always accepted; the operation reports its result later.
            state.start(name);
            let operation = format!("{}/operations/{name}", origin(request));
            with_header(text_response(202, ""), "azure-asyncoperation", &operation)
        }
        ("POST", Some("deallocate")) => {
            *power = Power::Off;
            text_response(202, "")
        }
        _ => refuse(405, "MethodNotAllowed"),
    }
}

/// Answers a request about scale sets or their machines. `subpath` is the part of the path after `sets_path`.
fn scale_sets_api(
    state: &mut State,
    request: &Request<Bytes>,
    subpath: &str,
    sets_path: &str,
) -> Answer {
    let Some(size) = state.scale_set_size else {
        return json_response(json!({ "value": [] }));
    };
    let scale_set = |size: usize| {
        json!({"id": format!("{sets_path}/batch").replace("/rg/", "/RG/"), "name": "batch", "tags": {"kagero-pool": "batch"},
            "sku": {"name": "Standard_B2s", "tier": "Standard", "capacity": size}, "properties": {"orchestrationMode": "Uniform"}})
    };
    let parts: Vec<_> = subpath.split('/').skip(1).collect();
    match (request.method().as_str(), parts.as_slice()) {
        ("GET", []) => json_response(json!({ "value": [scale_set(size)] })),
        ("GET", ["batch"]) => json_response(scale_set(size)),
        ("PATCH", ["batch"]) => {
            let sku = &json_body(request)["sku"];
            let is_complete = sku["name"] == "Standard_B2s" && sku["tier"] == "Standard";
            let Some(capacity) = sku["capacity"].as_u64().filter(|_| is_complete) else {
                return refuse(400, "InvalidParameter");
            };
            state.scale_set_size = Some(capacity as usize);
            // The request is always accepted; the operation reports its result later.
            if state.has_no_capacity {
                state.failed_starts.insert("batch".to_owned());
            } else {
                state.failed_starts.remove("batch");
            }
            let operation = format!("{}/operations/batch", origin(request));
            let accepted = text_response(202, scale_set(size).to_string());
            with_header(accepted, "azure-asyncoperation", &operation)
        }
        ("GET", ["batch", "virtualMachines"]) => {
            let machines = state.machines.keys();
            let machines = machines.filter(|name| name.starts_with("batch")).map(|name| {
                json!({"id": format!("{sets_path}/batch/virtualMachines/{name}"), "name": name, "sku": {"name": "Standard_B2s"}})
            });
            json_response(json!({ "value": machines.collect::<Vec<_>>() }))
        }
        (_, ["batch", "virtualMachines", name, action]) => {
            machine_api(state, request, name, Some(action))
        }
        _ => refuse(404, "ResourceNotFound"),
    }
}
