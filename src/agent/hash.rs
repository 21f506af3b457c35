//! Stable hashes of container definitions and other values.

use k8s_openapi::api::core::v1::Container;
use serde::Serialize;

use crate::resource::fnv;

/// Hashes the fields of a container's definition that cannot change while it runs. The hash must be the same in all
/// releases.
pub fn spec_hash(container: &Container) -> String {
    let mut fixed = container.clone();
    let policies = container.resize_policy.iter().flatten();
    let restarts = |name: &str| {
        let mut own = policies
            .clone()
            .filter(|policy| policy.resource_name == name);
        own.any(|policy| policy.restart_policy == "RestartContainer")
    };
    if let Some(resources) = &mut fixed.resources {
        for part in [&mut resources.limits, &mut resources.requests] {
            if let Some(amounts) = part {
                amounts.retain(|name, _| {
                    !["cpu", "memory"].contains(&name.as_str()) || restarts(name)
                });
            }
            part.take_if(|amounts| amounts.is_empty());
        }
    }
    fixed.resize_policy = None;
    format!("{:016x}", fingerprint(&fixed))
}

/// A hash of a value's JSON.
pub fn fingerprint(value: &impl Serialize) -> u64 {
    let json = serde_json::to_vec(value).expect("plain data serialises into memory");
    fnv::hash(fnv::OFFSET, &json)
}
