//! [`restrict`] leaves a reader the part of the list that RBAC allows.

use std::collections::BTreeMap;

use kagero_records::problems::{CLUSTER_KIND, Overview};

/// What a reader needs to see the problems of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Right<'a> {
    /// To read the cluster's status.
    Status,
    /// To list these objects.
    List {
        /// The API group.
        group: &'a str,
        /// The plural.
        resource: &'a str,
        /// "" for all.
        namespace: &'a str,
    },
}

/// Whoever may list these everywhere, and read the status, sees the whole list, unless it has other kinds.
const MAIN_KINDS: [&str; 6] = [
    CLUSTER_KIND,
    "Node",
    "Pod",
    "Deployment",
    "Ingress",
    "PersistentVolumeClaim",
];

/// An effect whose cause is hidden stands by itself. `has` is asked once for each kind and namespace.
pub fn restrict(overview: &mut Overview, has: &dyn Fn(Right<'_>) -> bool) {
    let mut known: BTreeMap<(String, String), bool> = BTreeMap::new();
    let mut may_see = |kind: &str, namespace: &str| {
        let entry = known.entry((kind.to_owned(), namespace.to_owned()));
        *entry.or_insert_with(|| right_for(kind, namespace).is_some_and(has))
    };
    let mut is_partial = !MAIN_KINDS.iter().all(|kind| may_see(kind, ""));
    overview.retain(|kind, namespace| {
        let is_visible = may_see(kind, namespace);
        is_partial |= !is_visible;
        is_visible
    });
    overview.is_partial = is_partial;
}

/// `None` for a kind that has no problems in this release.
fn right_for<'a>(kind: &str, namespace: &'a str) -> Option<Right<'a>> {
    let (group, resource) = match kind {
        CLUSTER_KIND => return Some(Right::Status),
        "Namespace" => ("", "namespaces"),
        "Node" => ("", "nodes"),
        "PersistentVolume" => ("", "persistentvolumes"),
        "PersistentVolumeClaim" => ("", "persistentvolumeclaims"),
        "Pod" => ("", "pods"),
        "ReplicationController" => ("", "replicationcontrollers"),
        "Service" => ("", "services"),
        "APIService" => ("apiregistration.k8s.io", "apiservices"),
        "DaemonSet" => ("apps", "daemonsets"),
        "Deployment" => ("apps", "deployments"),
        "ReplicaSet" => ("apps", "replicasets"),
        "StatefulSet" => ("apps", "statefulsets"),
        "HorizontalPodAutoscaler" => ("autoscaling", "horizontalpodautoscalers"),
        "CronJob" => ("batch", "cronjobs"),
        "Job" => ("batch", "jobs"),
        "Tenant" => ("kagero.dev", "tenants"),
        "Ingress" => ("networking.k8s.io", "ingresses"),
        "PodDisruptionBudget" => ("policy", "poddisruptionbudgets"),
        _ => return None,
    };
    Some(Right::List {
        group,
        resource,
        namespace,
    })
}
