//! Stable hashes of container definitions and other values.

use k8s_openapi::api::core::v1::Container;
use kagero_resource::fnv;
use serde::Serialize;

/// Hashes the fields of a container's definition that cannot change without a restart. CPU and memory are omitted if
/// they can be resized without a restart. Every Kagero release must compute the same hash, because a container is
/// restarted when its hash changes.
pub fn spec_hash(container: &Container) -> String {
    let mut hashed_fields = container.clone();
    let policies = container.resize_policy.iter().flatten();
    let needs_restart = |name: &str| {
        let mut matching = policies
            .clone()
            .filter(|policy| policy.resource_name == name);
        matching.any(|policy| policy.restart_policy == "RestartContainer")
    };
    if let Some(resources) = &mut hashed_fields.resources {
        for limits_or_requests in [&mut resources.limits, &mut resources.requests] {
            if let Some(amounts) = limits_or_requests {
                amounts.retain(|name, _| {
                    !["cpu", "memory"].contains(&name.as_str()) || needs_restart(name)
                });
            }
            limits_or_requests.take_if(|amounts| amounts.is_empty());
        }
    }
    hashed_fields.resize_policy = None;
    format!("{:016x}", fingerprint(&hashed_fields))
}

/// A hash of a value's JSON.
pub fn fingerprint(value: &impl Serialize) -> u64 {
    let json = serde_json::to_vec(value).expect("serialising plain data cannot fail");
    fnv::hash(fnv::INITIAL_STATE, &json)
}
