//! The downward API: a pod's own fields and resources as strings.

use k8s_openapi::api::core::v1::{Container, ResourceFieldSelector};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as ApiQuantity;
use kagero_resource::cache::pods::pod_level_resources;
use kagero_resource::schema::quantity::Quantity;

use super::{ConfigError, Context};

/// The value of a `fieldRef`. Unset fields such as `spec.serviceAccountName` are "", as in Kubernetes.
pub(super) fn field(context: &Context<'_>, path: &str) -> Result<String, ConfigError> {
    let pod = &context.assignment.pod;
    let meta = &pod.metadata;
    let spec = pod.spec.as_ref();
    let join_ips = |ips: Vec<String>| ips.join(",");
    let or_empty = |value: Option<&String>| value.cloned().unwrap_or_default();
    Ok(match path {
        "metadata.name" => or_empty(meta.name.as_ref()),
        "metadata.namespace" => or_empty(meta.namespace.as_ref()),
        "metadata.uid" => or_empty(meta.uid.as_ref()),
        "metadata.labels" => key_value_lines(meta.labels.iter().flatten()),
        "metadata.annotations" => key_value_lines(meta.annotations.iter().flatten()),
        "spec.nodeName" | "spec.host" => context.node.name.clone(),
        "spec.serviceAccountName" => or_empty(spec.and_then(|s| s.service_account_name.as_ref())),
        "status.hostIP" => context.host_ips().into_iter().next().unwrap_or_default(),
        "status.hostIPs" => join_ips(context.host_ips()),
        "status.podIP" => context.pod_ips().into_iter().next().unwrap_or_default(),
        "status.podIPs" => join_ips(context.pod_ips()),
        _ => {
            let subscript = split_subscript(path)
                .ok_or_else(|| ConfigError::UnsupportedField(path.to_owned()))?;
            match subscript {
                ("metadata.labels", key) => or_empty(meta.labels.as_ref().and_then(|l| l.get(key))),
                ("metadata.annotations", key) => {
                    or_empty(meta.annotations.as_ref().and_then(|a| a.get(key)))
                }
                _ => return Err(ConfigError::UnsupportedField(path.to_owned())),
            }
        }
    })
}

/// Splits a path such as `metadata.labels['a/b']` into `metadata.labels` and `a/b`.
fn split_subscript(path: &str) -> Option<(&str, &str)> {
    let (base, key) = path.strip_suffix("']")?.split_once("['")?;
    Some((base, key))
}

/// Formats one `key="value"` line per pair. Quotes, backslashes and line breaks in values are escaped as in Go.
fn key_value_lines<'a>(pairs: impl Iterator<Item = (&'a String, &'a String)>) -> String {
    let lines: Vec<String> = pairs
        .map(|(key, value)| format!("{key}={value:?}"))
        .collect();
    lines.join("\n")
}

/// The value of a `resourceFieldRef`. If the container sets no limit, the pod-level limit is used. If the pod sets no
/// limit either, the node's capacity is used. `current_container` is used if `selector` names no container.
pub(super) fn resource(
    context: &Context<'_>,
    current_container: Option<&Container>,
    selector: &ResourceFieldSelector,
) -> Result<String, ConfigError> {
    let container = match selector.container_name.as_deref().filter(|n| !n.is_empty()) {
        Some(name) => context.container(name),
        None => current_container,
    };
    let container =
        container.ok_or_else(|| ConfigError::UnsupportedField(selector.resource.clone()))?;
    let resources = container.resources.as_ref();
    let limit = |name: &str| resources.and_then(|r| r.limits.as_ref()?.get(name).cloned());
    let pod_level_limit = |name: &str| {
        pod_level_resources(context.spec())?
            .limits
            .as_ref()?
            .get(name)
            .cloned()
    };
    let request = |name: &str| resources.and_then(|r| r.requests.as_ref()?.get(name).cloned());
    let (limits_or_requests, name) = selector
        .resource
        .split_once('.')
        .ok_or_else(|| ConfigError::UnsupportedField(selector.resource.clone()))?;
    let capacity = match name {
        "cpu" => ApiQuantity(format!("{}m", context.node.cpu_millis)),
        "memory" => ApiQuantity(context.node.memory_bytes.to_string()),
        "ephemeral-storage" => ApiQuantity("0".to_owned()),
        _ => return Err(ConfigError::UnsupportedField(selector.resource.clone())),
    };
    let value = match limits_or_requests {
        "limits" => limit(name)
            .or_else(|| pod_level_limit(name))
            .unwrap_or(capacity),
        "requests" => request(name)
            .or_else(|| limit(name))
            .unwrap_or_else(|| ApiQuantity("0".to_owned())),
        _ => return Err(ConfigError::UnsupportedField(selector.resource.clone())),
    };
    let value = Quantity::parse(&value.0)?;
    let divisor = selector
        .divisor
        .as_ref()
        .map(|text| Quantity::parse(&text.0));
    let divisor = divisor.transpose()?.unwrap_or_default();
    Ok(value.divided_by(divisor).to_string())
}
