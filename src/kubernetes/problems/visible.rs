//! What a reader gets of the list: first the part that RBAC allows, and then as much of that as has room.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use kagero_records::problems::{CLUSTER_KIND, Extent, Overview, Severity};
use kagero_resource::rbac::{Access, Policy, Target, User};
use serde::Serialize;

use crate::groups;
use crate::turns::{Claim, Room};

/// The problems with their effects. All parts together take less than a frame between nodes.
const PROBLEMS: Room = room(1_000, 2 << 20);
/// The pending ones, and the silenced ones.
const OTHERS: Room = room(200, 512 << 10);
/// The groups, the sites, the volumes, and the risks.
const ROWS: Room = room(1_000, 768 << 10);

const fn room(count: usize, bytes: usize) -> Room {
    Room { count, bytes }
}

/// What a reader needs to see the problems of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Right<'a> {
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

/// The list with at most the size of an answer. If it must be cut, `narrow` is applied first, so that what a reader may
/// not see takes none of the room, and is not counted.
pub fn cut(whole: &Overview, narrow: impl FnOnce(&mut Overview)) -> Overview {
    let mut overview = whole.clone();
    if fit(&mut overview) {
        return overview;
    }
    overview.clone_from(whole);
    narrow(&mut overview);
    fit(&mut overview);
    overview
}

/// Returns whether all has had room.
fn fit(it: &mut Overview) -> bool {
    let worse_if = |is_worse| {
        if is_worse {
            Severity::Critical
        } else {
            Severity::Warning
        }
    };
    let omitted = { PROBLEMS }.keep_problems(&mut it.problems);
    it.omitted = omitted.len();
    it.groups = groups::of(&it.problems, &omitted);
    { ROWS }.keep(&mut it.groups, |it| (&it.namespace, it.severity));
    it.pending_omitted = { OTHERS }.keep_problems(&mut it.pending).len();
    it.silenced_omitted = { OTHERS }.keep_problems(&mut it.silenced).len();
    it.sites_omitted = keep_rows(&mut it.sites, |it| {
        (&it.namespace, worse_if(!it.problems.is_empty()))
    });
    it.volumes_omitted = keep_rows(&mut it.volumes, |it| {
        (&it.namespace, worse_if(!it.problems.is_empty()))
    });
    it.risks_omitted = keep_rows(&mut it.risks, |it| {
        (
            &it.object.namespace,
            worse_if(it.loses == Extent::Everything),
        )
    });
    let mut entries = it.problems.iter().chain(&it.pending);
    let others = it.pending_omitted + it.silenced_omitted;
    let rows = it.sites_omitted + it.volumes_omitted + it.risks_omitted;
    it.omitted + others + rows == 0 && entries.all(|it| it.effects_omitted == 0)
}

/// Those that have room keep their order. Returns how many have none.
fn keep_rows<T: Serialize>(rows: &mut Vec<T>, claim: impl Fn(&T) -> Claim<'_>) -> usize {
    let mut numbered: Vec<_> = rows.drain(..).enumerate().collect();
    let others = { ROWS }.keep(&mut numbered, |(_, row)| claim(row));
    numbered.sort_by_key(|(number, _)| *number);
    rows.extend(numbered.into_iter().map(|(_, row)| row));
    others.len()
}

/// Keeps what is about the objects that `user` may list. An effect whose cause is hidden stands by itself.
pub fn restrict_to(overview: &mut Overview, policy: &Policy, user: &User) {
    restrict(overview, &|right| {
        let access = match right {
            Right::Status => Access {
                verb: "get",
                target: Target::Path("/kagero/v1/status"),
            },
            Right::List {
                group,
                resource,
                namespace,
            } => Access::to("list", group, resource, namespace),
        };
        policy.allows(user, &access)
    });
}

/// `has` is asked once for each kind and namespace.
pub(crate) fn restrict(overview: &mut Overview, has: &dyn Fn(Right<'_>) -> bool) {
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
    overview.is_partial |= is_partial;
    // Effects may have become problems. The groups of a list that is cut know more than the list.
    if is_partial && overview.omitted == 0 {
        overview.problems.sort_by_key(|it| Reverse(it.severity));
        overview.groups = groups::of(&overview.problems, &[]);
    }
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
        "CustomResourceDefinition" => ("apiextensions.k8s.io", "customresourcedefinitions"),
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
