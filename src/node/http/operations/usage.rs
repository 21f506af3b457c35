//! `metrics.k8s.io`: the current resource usage of nodes and pods, for `kubectl top`. In Kubernetes, the
//! metrics-server add-on serves this API.
//!
//! Usage is not written to the store. The nodes continuously report their usage to the leader.

use std::collections::BTreeMap;

use actix_web::http::Method;
use actix_web::{HttpRequest, HttpResponse, web};
use jiff::Timestamp;
use kagero_protocol::messages::{Consistency, MeasureCluster};
use kagero_resource::Status;
use kagero_resource::cache::nodes::NO_RUNTIME;
use kagero_resource::cache::usage::{ClusterUsage, NodeUsage, ResourceUsage};
use kagero_resource::discovery::metrics_api;
use kagero_resource::rbac::Access;
use kagero_resource::request::time;
use kagero_resource::schema::json::items_mut;
use kagero_resource::schema::quantity::Quantity;
use kagero_resource::selector::Labels;
use kagero_store::View;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::auth::identity::Identity;
use crate::context::{Context, ask};
use crate::request::query::Query;
use crate::response::answer;

/// The nodes or pods whose usage a request asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum UsageTarget {
    /// A node's name; `None` means all nodes.
    Nodes(Option<String>),
    /// A namespace and a pod name; `None` means all namespaces or all pods.
    Pods(Option<String>, Option<String>),
}

/// The fields of a Node or Pod that are needed here. The other fields are skipped, because they may take a megabyte.
#[derive(Deserialize)]
struct NodeOrPod {
    metadata: Metadata,
    #[serde(default)]
    spec: Spec,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    name: String,
    namespace: Option<String>,
    uid: Option<String>,
    labels: Option<BTreeMap<String, String>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Spec {
    node_name: Option<String>,
}

impl UsageTarget {
    /// The permission that a client needs for this request.
    pub(crate) fn access(&self) -> Access<'_> {
        let (resource, namespace, name) = match self {
            Self::Nodes(name) => ("nodes", None, name),
            Self::Pods(namespace, name) => ("pods", namespace.as_deref(), name),
        };
        let verb = if name.is_some() { "get" } else { "list" };
        let namespace = namespace.unwrap_or_default();
        let access = Access::to(verb, metrics_api::GROUP, resource, namespace);
        access.named(name.as_deref().unwrap_or_default())
    }
}

/// Parses what follows `/apis/metrics.k8s.io/<version>/`.
pub(crate) fn route(rest: &[&str]) -> Option<UsageTarget> {
    let non_empty = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
    Some(match *rest {
        ["nodes"] => UsageTarget::Nodes(None),
        ["nodes", name] => UsageTarget::Nodes(Some(non_empty(name)?)),
        ["pods"] => UsageTarget::Pods(None, None),
        ["namespaces", namespace, "pods"] => UsageTarget::Pods(Some(non_empty(namespace)?), None),
        ["namespaces", namespace, "pods", name] => {
            UsageTarget::Pods(Some(non_empty(namespace)?), Some(non_empty(name)?))
        }
        _ => return None,
    })
}

/// Answers a request for resource usage.
pub(crate) async fn get(
    context: &web::Data<Context>,
    identity: &Identity,
    request: &HttpRequest,
    version: &str,
    target: UsageTarget,
) -> Result<HttpResponse, Status> {
    // A seat is one of the limited slots for concurrent requests (`gate.rs`). It is held until the response is built.
    let _seat = context
        .authorize_and_take_seat(identity, request, &target.access())
        .await?;
    let query = Query::parse(request.query_string())?;
    if request.method() != Method::GET || query.flag("watch") {
        return Err(Status::method_not_allowed());
    }
    if !query.text("fieldSelector").is_empty() {
        let reason = "fieldSelector: measurements can be selected by labels only";
        return Err(Status::bad_request(reason));
    }
    let labels = Labels::parse(query.text("labelSelector"));
    let labels =
        labels.map_err(|reason| Status::bad_request(format!("labelSelector: {reason}")))?;
    let usage = ask(&context.state.usage, MeasureCluster).await??;
    let view = context.view(Consistency::AtLeast(0)).await?;
    // `run` builds the response on another thread if `work_bytes` is large. A list may decode most of the
    // store.
    let work_bytes = match &target {
        UsageTarget::Nodes(None) | UsageTarget::Pods(_, None) => view.value_bytes() as usize,
        _ => 0,
    };
    let build = move || match target {
        UsageTarget::Nodes(name) => node_metrics(&view, &usage, name.as_deref(), &labels),
        UsageTarget::Pods(namespace, name) => pod_metrics(
            &view,
            &usage,
            namespace.as_deref(),
            name.as_deref(),
            &labels,
        ),
    };
    let api_version = format!("{}/{version}", metrics_api::GROUP);
    let encode = move || {
        build().map(|mut metrics| {
            for item in items_mut(&mut metrics, "items") {
                item["apiVersion"] = api_version.as_str().into();
            }
            metrics["apiVersion"] = api_version.into();
            metrics.to_string()
        })
    };
    let text = context.run(work_bytes, encode).await??;
    Ok(answer::json(context.budget.hold_text(text)?))
}

/// Returns the objects that match `labels`. If `is_exact_key` is set, `key` is the store key of one object. Otherwise
/// `key` is a key prefix. The objects are decoded one at a time, because labels then take ten times their stored size.
fn find_objects<'a>(
    view: &'a View,
    key: &'a str,
    is_exact_key: bool,
    labels: &'a Labels,
) -> impl Iterator<Item = NodeOrPod> {
    let records = view
        .range(key)
        .take(if is_exact_key { 1 } else { usize::MAX });
    let records = records.filter(move |(record_key, _)| !is_exact_key || *record_key == key);
    let objects = records.filter_map(|(_, record)| serde_json::from_slice(&record.value).ok());
    objects.filter(move |object: &NodeOrPod| labels.matches(object.metadata.labels.as_ref()))
}

/// Builds the `NodeMetrics` of the node `name`, or a list for all nodes that match `labels`.
fn node_metrics(
    view: &View,
    usage: &ClusterUsage,
    name: Option<&str>,
    labels: &Labels,
) -> Result<Value, Status> {
    // A store key is `resource/namespace/name`, and a node has no namespace.
    let key = format!("nodes//{}", name.unwrap_or_default());
    let nodes = find_objects(view, &key, name.is_some(), labels);
    let nodes = nodes.filter(|node| {
        let labels = node.metadata.labels.as_ref();
        labels.is_none_or(|labels| !labels.contains_key(NO_RUNTIME))
    });
    let items = nodes.filter_map(|node| {
        let node_usage = usage.get(&node.metadata.name)?;
        let mut item = common_fields("NodeMetrics", &node.metadata, node_usage);
        let sum_of_pods = || {
            let containers = node_usage.pods.values().flat_map(BTreeMap::values);
            containers.fold(ResourceUsage::default(), |sum, used| ResourceUsage {
                cpu_nanos: sum.cpu_nanos + used.cpu_nanos,
                memory_bytes: sum.memory_bytes + used.memory_bytes,
            })
        };
        item["usage"] = usage_json(node_usage.machine.unwrap_or_else(sum_of_pods));
        Some(item)
    });
    object_or_list("NodeMetrics", name, items.collect())
}

/// Builds the `PodMetrics` of the pod `name`, or a list for all pods that match `labels`.
fn pod_metrics(
    view: &View,
    usage: &ClusterUsage,
    namespace: Option<&str>,
    name: Option<&str>,
    labels: &Labels,
) -> Result<Value, Status> {
    let key = match namespace {
        Some(namespace) => format!("pods/{namespace}/{}", name.unwrap_or_default()),
        None => "pods/".to_owned(),
    };
    let pods = find_objects(view, &key, name.is_some(), labels);
    let items = pods.filter_map(|pod| {
        let node_usage = usage.get(pod.spec.node_name.as_deref()?)?;
        let containers = node_usage.pods.get(pod.metadata.uid.as_deref()?)?.iter();
        let containers =
            containers.map(|(name, used)| json!({"name": name, "usage": usage_json(*used)}));
        let mut item = common_fields("PodMetrics", &pod.metadata, node_usage);
        item["containers"] = containers.collect();
        Some(item)
    });
    object_or_list("PodMetrics", name, items.collect())
}

/// Returns the single item if the request has a `name`, and otherwise a list of all items.
fn object_or_list(kind: &str, name: Option<&str>, items: Vec<Value>) -> Result<Value, Status> {
    let Some(name) = name else {
        return Ok(json!({"kind": format!("{kind}List"), "metadata": {}, "items": items}));
    };
    let resource = kind.to_lowercase();
    let message = format!("{resource}.metrics.k8s.io {name:?} not found");
    let first_item = items.into_iter().next();
    first_item.ok_or_else(|| Status::new(404, "NotFound", message))
}

/// Builds the fields that `NodeMetrics` and `PodMetrics` have in common.
fn common_fields(kind: &str, metadata: &Metadata, usage: &NodeUsage) -> Value {
    let measured_at = Timestamp::from_millisecond(usage.at_ms).unwrap_or_default();
    let mut item_metadata =
        json!({"name": metadata.name, "creationTimestamp": time::text(measured_at)});
    if let Some(namespace) = &metadata.namespace {
        item_metadata["namespace"] = json!(namespace);
    }
    if let Some(labels) = &metadata.labels {
        item_metadata["labels"] = json!(labels);
    }
    json!({
        "kind": kind,
        "metadata": item_metadata,
        "timestamp": time::text(measured_at),
        "window": format!("{}s", usage.window_ms.div_ceil(1_000)),
    })
}

fn usage_json(used: ResourceUsage) -> Value {
    json!({
        "cpu": Quantity::from_nanos(used.cpu_nanos.into()).format_decimal(),
        "memory": Quantity::from_units(used.memory_bytes).format_bytes(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_parsed_into_node_and_pod_targets() {
        let some = |text: &str| Some(text.to_owned());
        for (path, expected) in [
            ("nodes", Some(UsageTarget::Nodes(None))),
            ("nodes/n1", Some(UsageTarget::Nodes(some("n1")))),
            ("pods", Some(UsageTarget::Pods(None, None))),
            (
                "namespaces/a/pods",
                Some(UsageTarget::Pods(some("a"), None)),
            ),
            (
                "namespaces/a/pods/p",
                Some(UsageTarget::Pods(some("a"), some("p"))),
            ),
            ("pods/p", None),
            ("namespaces//pods", None),
            ("", None),
        ] {
            let parts: Vec<&str> = path.split('/').collect();
            assert_eq!(route(&parts), expected, "{path}");
        }
    }
}
