//! What a feed reads from the cluster, and which fields of it go to the page.

use std::time::Duration;

use kagero_records::problems::{self, Overview};
use serde_json::{Map, Value};

/// A kind of objects that is listed and then watched.
pub(crate) struct Watched {
    /// Also the name of its table in the feed.
    pub resource: &'static str,
    pub is_namespaced: bool,
    group_path: &'static str,
    /// The query that selects its objects.
    selector: &'static str,
    /// The fields that the page needs, as JSON for [`prune`].
    pub shape: &'static str,
}

pub(crate) static WATCHED: [Watched; 5] = [
    Watched {
        resource: "nodes",
        is_namespaced: false,
        group_path: "/api/v1",
        selector: "labelSelector=",
        shape: r#"{"metadata":{"name":1,"labels":1,"annotations":{"kagero.dev/eviction":1,"kagero.dev/incarnation":1}},
            "spec":{"unschedulable":1},"status":{"capacity":1,"conditions":{"type":1,"status":1}}}"#,
    },
    Watched {
        resource: "pods",
        is_namespaced: true,
        group_path: "/api/v1",
        selector: "labelSelector=",
        shape: r#"{"metadata":{"name":1,"namespace":1,"creationTimestamp":1,"deletionTimestamp":1,"ownerReferences":{"kind":1,"name":1},
            "labels":{"kagero.dev/tenant":1,"kagero.dev/tenant-role":1,"compose.kagero.dev/service":1},
            "annotations":{"kagero.dev/tenant-address":1,"kagero.dev/tenant-members":1,"kagero.dev/tenant-version":1,"kagero.dev/restart":1}},
            "spec":{"nodeName":1,"containers":{"name":1},"initContainers":{"name":1}},
            "status":{"phase":1,"reason":1,"message":1,"conditions":{"type":1,"status":1,"reason":1,"message":1},
            "containerStatuses":{"name":1,"restartCount":1,"state":{"waiting":1,"terminated":{"exitCode":1}}},
            "initContainerStatuses":{"restartCount":1,"state":{"waiting":1}}}}"#,
    },
    Watched {
        resource: "events",
        is_namespaced: true,
        group_path: "/api/v1",
        selector: "labelSelector=",
        shape: r#"{"metadata":{"namespace":1,"creationTimestamp":1,"resourceVersion":1},"involvedObject":{"kind":1,"name":1,"uid":1},
            "type":1,"reason":1,"message":1,"count":1,"lastTimestamp":1,"series":1}"#,
    },
    Watched {
        resource: "jobs",
        is_namespaced: true,
        group_path: "/apis/batch/v1",
        selector: "labelSelector=kagero.dev%2Fbatch",
        shape: r#"{"metadata":{"name":1,"namespace":1,"annotations":{"kagero.dev/batch-progress":1}}}"#,
    },
    Watched {
        resource: "configmaps",
        is_namespaced: true,
        group_path: "/api/v1",
        selector: "fieldSelector=metadata.name%3Dkagero-compose-versions",
        shape: r#"{"metadata":{"namespace":1,"annotations":{"compose.kagero.dev/version":1}}}"#,
    },
];

impl Watched {
    /// The path of the list, with a query to which more can be added.
    pub fn path(&self, namespace: Option<&str>) -> String {
        let (group, scope) = (self.group_path, scope(namespace));
        format!("{group}{scope}/{}?{}", self.resource, self.selector)
    }
}

fn scope(namespace: Option<&str>) -> String {
    let scope = namespace.map(|name| format!("/namespaces/{name}"));
    scope.unwrap_or_default()
}

/// A document that is fetched again and again.
pub(crate) struct Polled {
    /// Its key in the table `documents`.
    pub name: &'static str,
    /// `*` stands for the namespace in which pods are listed, if there is one.
    path: &'static str,
    pub interval: Duration,
    /// It is fetched only while a pod has this label, which the pods' shape must keep.
    pub needed_label: Option<&'static str>,
    pub shape: &'static str,
    /// Leaves out what is in other namespaces than the one that the user chose.
    pub narrow: fn(Value, &str) -> Result<Value, serde_json::Error>,
}

impl Polled {
    pub fn path(&self, namespace_of_pods: Option<&str>) -> String {
        self.path.replace("/*", &scope(namespace_of_pods))
    }
}

const POD_MEMORY_SHAPE: &str =
    r#"{"items":{"metadata":{"namespace":1},"containers":{"usage":{"memory":1}}}}"#;

pub(crate) static POLLED: [Polled; 6] = [
    Polled {
        name: "problems",
        path: problems::PATH,
        interval: Duration::from_secs(2), // model.js relies on it
        needed_label: None,
        shape: "1",
        narrow: problems_in,
    },
    Polled {
        name: "status",
        path: kagero_client::status::PATH,
        interval: Duration::from_millis(500), // about one election
        needed_label: None,
        shape: "1",
        narrow: whole,
    },
    Polled {
        name: "usage",
        path: "/apis/metrics.k8s.io/v1beta1/nodes",
        interval: Duration::from_secs(5), // the leader asks every node for it
        needed_label: None,
        shape: r#"{"items":{"metadata":{"name":1},"usage":1}}"#,
        narrow: whole,
    },
    Polled {
        name: "cost",
        path: "/api/v1/namespaces/kube-system/configmaps/kagero-machines",
        interval: Duration::from_secs(15),
        needed_label: None,
        shape: r#"{"data":{"month":1}}"#,
        narrow: whole,
    },
    Polled {
        name: "tenants",
        path: "/apis/metrics.k8s.io/v1beta1/*/pods?labelSelector=kagero.dev%2Ftenant",
        interval: Duration::from_secs(5),
        needed_label: Some("kagero.dev/tenant"),
        shape: POD_MEMORY_SHAPE,
        narrow: whole,
    },
    Polled {
        name: "projects",
        path: "/apis/metrics.k8s.io/v1beta1/*/pods?labelSelector=compose.kagero.dev%2Fservice",
        interval: Duration::from_secs(5),
        needed_label: Some("compose.kagero.dev/service"),
        shape: POD_MEMORY_SHAPE,
        narrow: whole,
    },
];

#[expect(clippy::unnecessary_wraps, reason = "the type of `Polled::narrow`")]
fn whole(document: Value, _: &str) -> Result<Value, serde_json::Error> {
    Ok(document)
}

fn problems_in(document: Value, only: &str) -> Result<Value, serde_json::Error> {
    let mut overview: Overview = serde_json::from_value(document)?;
    // A tenant's problem is about its Namespace.
    overview
        .retain(|kind, namespace| namespace == only || namespace.is_empty() && kind != "Namespace");
    overview.is_partial = true;
    serde_json::to_value(overview)
}

/// Keeps the fields that `shape` has. A shape applies to each item of a list, and `1` keeps a whole value.
pub(crate) fn prune(value: &Value, shape: &Value) -> Value {
    match (value, shape) {
        (Value::Array(items), _) => items.iter().map(|item| prune(item, shape)).collect(),
        (Value::Object(fields), Value::Object(wanted)) => {
            let mut kept = Map::new();
            for (name, shape) in wanted {
                if let Some(field) = fields.get(name) {
                    kept.insert(name.clone(), prune(field, shape));
                }
            }
            Value::Object(kept)
        }
        _ => value.clone(),
    }
}

pub(crate) fn parse_shape(shape: &str) -> Value {
    shape.parse().expect("the shapes in this file are JSON")
}
