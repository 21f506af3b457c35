//! A fake of Azure: Scheduled Events, managed identities, virtual machines and scale sets.
//!
//! There is at most one scale set. It is named `batch`, and the names of its machines begin with `batch`.

use bytes::Bytes;
use hyper::Request;
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::{
    Answer, Power, State, has_query_pair, header, json_body, json_response, json_with_status,
    origin, page, query_value, refuse, text_response, texts, with_header,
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
            "resourceId": machine_id(state, caller), "vmSize": "Standard_B2s",
        })),
        ("GET", "/metadata/loadbalancer") if is_version("2020-10-01") => {
            let Some(address) = &state.public_address else {
                return refuse(404, "No load balancer metadata is found.");
            };
            let entry = json!({"frontendIpAddress": address, "privateIpAddress": "10.0.0.4"});
            json_response(
                json!({"loadbalancer": {"publicIpAddresses": [entry], "inboundRules": [], "outboundRules": []}}),
            )
        }
        ("GET", "/metadata/identity/oauth2/token") if is_version("2018-02-01") => {
            if state.has_no_identity {
                return refuse(400, "Identity not found");
            }
            let resource = query_value(request, "resource");
            let token_prefix = match resource.as_str() {
                "https://vault.azure.net" => "vault",
                "https://containerregistry.azure.net" => "registry",
                _ => "t",
            };
            let token = format!("{token_prefix}{}", state.token);
            json_response(
                json!({"access_token": token, "expires_on": "4000000000", "expires_in": "86399", "token_type": "Bearer"}),
            )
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
    // It ignores the case of these words too, and its own SDK varies them.
    let path = &path
        .replace("/resourcegroups/", "/resourceGroups/")
        .replace("/virtualmachines/", "/virtualMachines/");
    if let Some(name) = path.strip_prefix("/operations/") {
        return json_response(if state.failed_starts.contains(name) {
            json!({"status": "Failed", "error": {"code": "AllocationFailed", "message": "no room"}})
        } else {
            json!({"status": "Succeeded"})
        });
    }
    if *path == format!("{RESOURCE_GROUP}/providers/Microsoft.Authorization/permissions") {
        let role =
            json!({"actions": ["*/read", "microsoft.compute/*"], "notActions": state.denied});
        return list(request, [role].into_iter());
    }
    if !["2022-03-01", "2024-07-01"].contains(&&*query_value(request, "api-version")) {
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
        let is_filtered = query_value(request, "$filter").eq_ignore_ascii_case(&format!(
            "'virtualMachineScaleSet/id' eq '{sets_path}/batch'"
        ));
        if has_query_pair(request, "$expand=instanceView") && !is_filtered {
            return error(400, "BadRequest", "$expand needs a scale set's filter");
        }
        let names = state.machines.keys().filter(|name| {
            if name.starts_with("batch") {
                is_flexible(state)
            } else {
                !is_filtered
            }
        });
        return list(request, names.map(|name| machine(state, request, name)));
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
    let quota_left = state.quota_left();
    let Some((_, power)) = state.machines.get_mut(name) else {
        return error(404, "ResourceNotFound", "no");
    };
    match (request.method().as_str(), action) {
        ("GET", Some("instanceView")) => json_response(instance_view(state, name)),
        ("POST", Some("start")) if quota_left == 0 => quota_error(state, 1),
        ("POST", Some("start")) => {
            // The request is always accepted; the operation reports its result later.
            state.start(name);
            accepted(request, name)
        }
        ("POST", Some("deallocate")) => {
            *power = Power::Off;
            accepted(request, "stop")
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
    let policy = state.eviction_policy.as_deref().unwrap_or("Delete");
    let mode = state.orchestration_mode.as_deref().unwrap_or("Uniform");
    let properties =
        json!({"orchestrationMode": mode, "virtualMachineProfile": {"evictionPolicy": policy}});
    let scale_set = |size: usize| {
        json!({"id": format!("{sets_path}/batch").replace("/rg/", "/RG/"), "name": "batch", "tags": {"kagero-pool": "batch"},
            "sku": {"name": "Standard_B2s", "tier": "Standard", "capacity": size}, "properties": properties})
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
            let added = (capacity as usize).saturating_sub(state.set_members().count());
            if added > state.quota_left() {
                return quota_error(state, added);
            }
            state.scale_set_size = Some(capacity as usize);
            // The request is always accepted; the operation reports its result later.
            if state.has_no_capacity {
                state.failed_starts.insert("batch".to_owned());
            } else {
                state.failed_starts.remove("batch");
            }
            let operation = format!("{}/operations/batch", origin(request));
            let accepted = json_response(scale_set(capacity as usize));
            with_header(accepted, "azure-asyncoperation", &operation)
        }
        ("GET", ["batch", "virtualMachines"]) => list(
            request,
            state
                .set_members()
                .map(|name| machine(state, request, name)),
        ),
        ("POST", ["batch", "delete"]) => {
            if state
                .denied
                .contains("Microsoft.Compute/virtualMachineScaleSets/delete/action")
            {
                return error(403, "AuthorizationFailed", "no");
            }
            let body = json_body(request);
            if !state.delete_members(&texts(&body["instanceIds"]).collect::<Vec<_>>()) {
                return error(400, "InvalidParameter", "not an active instanceId");
            }
            accepted(request, "delete")
        }
        (_, ["batch", "virtualMachines", name, action]) => {
            machine_api(state, request, name, Some(action))
        }
        _ => error(404, "ResourceNotFound", "no"),
    }
}

fn is_flexible(state: &State) -> bool {
    state.orchestration_mode.as_deref() == Some("Flexible")
}

fn machine_id(state: &State, name: &str) -> String {
    let parent = if name.starts_with("batch") && !is_flexible(state) {
        "/virtualMachineScaleSets/batch"
    } else {
        ""
    };
    format!("{RESOURCE_GROUP}/providers/Microsoft.Compute{parent}/virtualMachines/{name}")
}

/// A machine as a list shows it.
fn machine(state: &State, request: &Request<Bytes>, name: &str) -> Value {
    let mut machine = json!({"id": machine_id(state, name), "name": name});
    if name.starts_with("batch") && !is_flexible(state) {
        machine["sku"] = json!({"name": "Standard_B2s"});
    } else {
        machine["properties"]["hardwareProfile"] = json!({"vmSize": "Standard_B2s"});
        if name.starts_with("batch") {
            let set = format!(
                "{RESOURCE_GROUP}/providers/Microsoft.Compute/virtualMachineScaleSets/batch"
            );
            machine["properties"]["virtualMachineScaleSet"] = json!({ "id": set });
        } else if let (Some(pool), _) = state.machines[name] {
            machine["tags"] = json!({ "kagero-pool": pool });
        }
    }
    if has_query_pair(request, "$expand=instanceView") {
        machine["properties"]["instanceView"] = instance_view(state, name);
    }
    machine
}

fn instance_view(state: &State, name: &str) -> Value {
    // A scale set keeps a machine that it could not create. Such a machine has no power state.
    if name.starts_with("batch") && state.failed_starts.contains(name) {
        let code = "ProvisioningState/failed/AllocationFailed";
        return json!({"statuses": [{"code": code, "level": "Error", "message": "no room"}]});
    }
    let code = match state.machines[name].1 {
        Power::On => "PowerState/running",
        Power::Stopping => "PowerState/deallocating",
        Power::Off => "PowerState/deallocated",
    };
    json!({"statuses": [{"code": "ProvisioningState/succeeded"}, {"code": code}]})
}

/// The requested page of a list.
fn list(request: &Request<Bytes>, entries: impl Iterator<Item = Value>) -> Answer {
    let (entries, next) = page(entries, &query_value(request, "$skiptoken"));
    let mut body = json!({ "value": entries });
    if let Some(token) = next {
        let query = request.uri().query().unwrap_or_default();
        let pairs = url::form_urlencoded::parse(query.as_bytes());
        let query = url::form_urlencoded::Serializer::new(String::new())
            .extend_pairs(pairs.filter(|(name, _)| name != "$skiptoken"))
            .append_pair("$skiptoken", &token)
            .finish();
        body["nextLink"] = json!(format!(
            "{}{}?{query}",
            origin(request),
            request.uri().path()
        ));
    }
    json_response(body)
}

/// Accepts a request whose result the operation `name` reports.
fn accepted(request: &Request<Bytes>, name: &str) -> Answer {
    let operation = format!("{}/operations/{name}", origin(request));
    with_header(text_response(202, ""), "azure-asyncoperation", &operation)
}

/// Refuses `count` more machines of two cores each.
fn quota_error(state: &State, count: usize) -> Answer {
    let limit = state.quota.unwrap_or_default();
    let [limit, usage, required] =
        [limit, limit - state.quota_left(), count].map(|machines| machines * 2);
    let message = format!(
        "Operation could not be completed as it results in exceeding approved LowPriorityCores quota. \
        Current Limit: {limit}, Current Usage: {usage}, Additional Required: {required}."
    );
    error(409, "OperationNotAllowed", &message)
}

/// An error response of Azure Resource Manager.
pub(crate) fn error(status: u16, code: &str, message: &str) -> Answer {
    json_with_status(status, json!({"error": {"code": code, "message": message}}))
}
