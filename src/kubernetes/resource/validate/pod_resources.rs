//! Validates pod-level resources (`spec.resources`), which all containers of a pod share. Together, the containers may
//! not request more than the pod requests.

use serde_json::Value;

use super::Causes;
use super::container;
use super::fields::items_with_paths;
use crate::admission::quota;
use crate::cache::pods::{AmountKind, is_pod_level_resource};
use crate::defaults::pod_resources::container_totals;
use crate::schema::quantity::Quantity;

/// Validates the pod-level resources in the `PodSpec` at `path`.
pub(super) fn check(spec: &Value, path: &str, causes: &mut Causes) {
    let resources = &spec["resources"];
    if resources.is_null() {
        return;
    }
    let path = format!("{path}.resources");
    // Only containers may refer to ResourceClaims.
    if !resources["claims"].is_null() {
        let detail = "claims may not be set for Resources at pod-level";
        causes.forbidden(format!("{path}.claims"), detail);
    }
    for field in ["limits", "requests"] {
        let names = resources[field].as_object().into_iter().flatten();
        for (name, _) in names.filter(|(name, _)| !is_pod_level_resource(name)) {
            let supported = ["cpu", "hugepages-", "memory"];
            let path = format!("{path}.{field}[{name}]");
            causes.not_supported(path, &name.as_str().into(), &supported);
        }
    }
    container::check_resources(resources, &path, causes);
    let amount = |value: &Value| Quantity::parse(value.as_str()?).ok();
    for (name, container_total) in container_totals(spec, AmountKind::Requests) {
        let request = &resources["requests"][&name];
        if amount(request).is_some_and(|request| request < container_total) {
            let container_total = quota::format_amount(&name, container_total);
            let detail = format!(
                "must be greater than or equal to aggregate container requests of {container_total}"
            );
            causes.invalid(format!("{path}.requests[{name}]"), request, &detail);
        }
    }
    // As in Kubernetes, these errors have paths such as `spec.resources.containers[0][cpu].limits`.
    for (path, container) in items_with_paths(spec, &path, "containers") {
        let limits = &container["resources"]["limits"];
        for (name, limit) in limits.as_object().into_iter().flatten() {
            let pod_limit = &resources["limits"][name];
            if let (Some(container_amount), Some(pod_amount)) = (amount(limit), amount(pod_limit))
                && container_amount > pod_amount
            {
                let pod_limit = pod_limit.as_str().unwrap_or_default();
                let detail = format!("must be less than or equal to pod limits of {pod_limit}");
                causes.invalid(format!("{path}[{name}].limits"), limit, &detail);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn container_resources_may_not_exceed_pod_level_resources() {
        let container_resources = json!({"requests": {"cpu": "1"}, "limits": {"cpu": "2"}});
        let table = [
            (
                json!({"requests": {"cpu": "2"}, "limits": {"cpu": "3"}}),
                "",
            ),
            (json!({}), ""),
            (
                json!({"requests": {"cpu": "1500m"}}),
                "spec.resources.requests[cpu]: Invalid value: \"1500m\": must be greater than or equal to aggregate container \
                 requests of 2",
            ),
            (
                json!({"limits": {"cpu": "1"}}),
                "[spec.resources.containers[0][cpu].limits: Invalid value: \"2\": must be less than or equal to pod limits of 1, \
                 spec.resources.containers[1][cpu].limits: Invalid value: \"2\": must be less than or equal to pod limits of 1]",
            ),
            (
                json!({"requests": {"example.com/gpu": "1"}}),
                "spec.resources.requests[example.com/gpu]: Unsupported value: \"example.com/gpu\": supported values: \"cpu\", \
                 \"hugepages-\", \"memory\"",
            ),
            (
                json!({"requests": {"memory": "2"}, "limits": {"memory": "1"}}),
                "spec.resources.requests: Invalid value: \"2\": must be less than or equal to memory limit of 1",
            ),
            (
                json!({"claims": [{"name": "gpu"}]}),
                "spec.resources.claims: Forbidden: claims may not be set for Resources at pod-level",
            ),
        ];
        for (pod_resources, expected) in table {
            let container = |name: &str| json!({"name": name, "resources": container_resources});
            let spec = json!({
                "containers": [container("a"), container("b")], "resources": pod_resources,
            });
            let mut causes = Causes::default();
            check(&spec, "spec", &mut causes);
            assert_eq!(causes.to_string(), expected, "{pod_resources}");
        }
    }
}
