//! Defaults for pod-level resources (`spec.resources`), which the containers of a pod share.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::PodSpec;
use serde_json::{Value, json};

use crate::admission::quota;
use crate::cache::pods::{AmountKind, is_pod_level_resource, totals};
use crate::schema::json::{ensure_object, set_default};
use crate::schema::quantity::Quantity;

/// The totals of the containers' requests or limits, by resource name. Includes only the resources that can be set at
/// pod level.
pub(crate) fn container_totals(
    spec: &Value,
    amount_kind: AmountKind,
) -> BTreeMap<String, Quantity> {
    let containers = json!({
        "containers": spec["containers"], "initContainers": spec["initContainers"],
    });
    // If the containers cannot be decoded, the result does not matter, because validation will reject the pod.
    let Ok(containers) = serde_json::from_value::<PodSpec>(containers) else {
        return BTreeMap::new();
    };
    let sums = totals(&containers, amount_kind)
        .unwrap_or_default()
        .into_iter();
    let sums = sums.filter(|(name, _)| is_pod_level_resource(name));
    sums.map(|(name, sum)| (name.to_owned(), quota::to_quantity(name, sum)))
        .collect()
}

/// Sets the missing pod-level requests of a pod that has pod-level limits. A request defaults to the sum of the
/// containers' requests. If no container requests the resource, the request defaults to the pod-level limit.
pub(super) fn default_requests(spec: &mut Value) {
    let limits = spec["resources"]["limits"].as_object();
    let Some(limits) = limits.filter(|limits| !limits.is_empty()).cloned() else {
        return;
    };
    let sums = container_totals(spec, AmountKind::Requests);
    let requests = ensure_object(&mut spec["resources"], "requests");
    for (name, sum) in sums {
        set_default(requests, &name, quota::format_amount(&name, sum));
    }
    for (name, limit) in limits
        .into_iter()
        .filter(|(name, _)| is_pod_level_resource(name))
    {
        set_default(requests, &name, limit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pod_level_requests_default_to_container_totals_or_to_limits() {
        let limits = json!({"cpu": "100m", "memory": "100Mi"});
        // Each case is (pod-level resources, resources of each of the two containers, expected pod-level requests)
        let cases = [
            (json!({ "limits": limits }), json!({}), limits.clone()),
            (
                json!({ "limits": limits }),
                json!({"requests": {"cpu": "30m"}}),
                json!({"cpu": "60m", "memory": "100Mi"}),
            ),
            (
                json!({"limits": limits, "requests": {"cpu": "80m"}}),
                json!({"requests": {"cpu": "30m", "memory": "20Mi"}}),
                json!({"cpu": "80m", "memory": "40Mi"}),
            ),
            (
                json!({"requests": {"cpu": "1"}}),
                json!({"requests": {"memory": "20Mi"}}),
                json!({"cpu": "1"}),
            ),
        ];
        for (pod_resources, container_resources, expected) in cases {
            let container =
                |name: &str| json!({"name": name, "image": "i", "resources": container_resources});
            let mut spec = json!({
                "containers": [container("a"), container("b")], "resources": pod_resources,
            });
            // The second call must change nothing.
            for _ in 0..2 {
                default_requests(&mut spec);
                assert_eq!(spec["resources"]["requests"], expected);
            }
        }
    }
}
