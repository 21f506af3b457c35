//! Stable hashes of container definitions and other values.

use k8s_openapi::api::core::v1::Container;
use serde::Serialize;

use crate::resource::fnv;

/// Hashes the fields of a container's definition that cannot change without a restart. CPU and memory are left out if
/// they can be resized in place. Every Kagero release must compute the same hash.
pub fn spec_hash(container: &Container) -> String {
    let mut immutable = container.clone();
    let policies = container.resize_policy.iter().flatten();
    let needs_restart = |name: &str| {
        let mut matching = policies
            .clone()
            .filter(|policy| policy.resource_name == name);
        matching.any(|policy| policy.restart_policy == "RestartContainer")
    };
    if let Some(resources) = &mut immutable.resources {
        for part in [&mut resources.limits, &mut resources.requests] {
            if let Some(amounts) = part {
                amounts.retain(|name, _| {
                    !["cpu", "memory"].contains(&name.as_str()) || needs_restart(name)
                });
            }
            part.take_if(|amounts| amounts.is_empty());
        }
    }
    immutable.resize_policy = None;
    format!("{:016x}", fingerprint(&immutable))
}

/// A hash of a value's JSON.
pub fn fingerprint(value: &impl Serialize) -> u64 {
    let json = serde_json::to_vec(value).expect("serialising plain data cannot fail");
    fnv::hash(fnv::OFFSET, &json)
}
