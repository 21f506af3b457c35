//! Whether a member's successor fits where that member runs, once it has stopped. No I/O.

use kagero_resource::schema::quantity::Quantity;
use serde_json::Value;

use crate::{items, name_of, text};

fn amount(value: &Value) -> Option<i128> {
    Some(Quantity::parse(value.as_str()?).ok()?.nanos())
}

/// The sum over a pod's containers; `None` if one does not say. `part` is `requests` or `limits`.
fn of_pod(pod: &Value, part: &str, resource: &str) -> Option<i128> {
    let containers = items(&pod["spec"]["containers"]).iter();
    containers
        .map(|it| amount(&it["resources"][part][resource]))
        .sum()
}

/// The API counts the `new` pod beside the `old` one. This counts it in its place.
pub fn check_quotas(quotas: &[Value], old: &Value, new: &Value) -> Result<(), String> {
    for quota in quotas {
        for (key, hard) in quota["spec"]["hard"].as_object().into_iter().flatten() {
            let (part, resource) = key.split_once('.').unwrap_or(("requests", key));
            let name = name_of(quota);
            let growth = match (
                resource,
                of_pod(old, part, resource),
                of_pod(new, part, resource),
            ) {
                ("cpu" | "memory", None, None) => {
                    return Err(format!(
                        "the quota {name} limits {key}, which members do not set; use --cpu, or give its namespace a LimitRange"
                    ));
                }
                ("cpu" | "memory", old, Some(new)) => new - old.unwrap_or_default(),
                // A LimitRange gives the new pod the same.
                ("cpu" | "memory" | "pods" | "count/pods", ..) => 0,
                _ => continue,
            };
            let used = &quota["status"]["used"][key];
            if amount(used).unwrap_or_default() + growth > amount(hard).unwrap_or_default() {
                return Err(format!(
                    "the quota {name} allows {} of {key}, and {} are used; raise it",
                    text(hard),
                    text(used)
                ));
            }
        }
    }
    Ok(())
}

/// Whether the `new` pod requests more than the `old` one.
pub fn grows(old: &Value, new: &Value) -> bool {
    ["cpu", "memory"]
        .iter()
        .any(|it| of_pod(new, "requests", it) > of_pod(old, "requests", it))
}

/// Whether the old pod's `node` has room. Of `pods`, those with less than this `priority` would make way.
pub fn check_room(
    node: &Value,
    pods: &[Value],
    old: &Value,
    new: &Value,
    priority: i64,
) -> Result<(), String> {
    let stays = |pod: &&Value| {
        pod["spec"]["nodeName"] == name_of(node)
            && pod["metadata"]["uid"] != old["metadata"]["uid"]
            && !matches!(text(&pod["status"]["phase"]), "Succeeded" | "Failed")
            && pod["spec"]["priority"].as_i64() >= Some(priority)
    };
    for resource in ["cpu", "memory"] {
        let containers = pods
            .iter()
            .filter(stays)
            .chain([new])
            .flat_map(|it| items(&it["spec"]["containers"]));
        let needed: i128 = containers
            .filter_map(|it| amount(&it["resources"]["requests"][resource]))
            .sum();
        if amount(&node["status"]["allocatable"][resource]).is_some_and(|there| needed > there) {
            return Err(format!(
                "its node {} has too little {resource}; lower --requests, or make room",
                name_of(node)
            ));
        }
    }
    Ok(())
}
