//! Workloads whose replicas all run on one machine, although they could use another.

use std::collections::BTreeSet;

use jiff::SignedDuration;
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::core::v1::{Node, Pod, PodTemplateSpec};
use kagero_records::problems::{Object, Reason, SILENCE, Severity};
use kagero_resource::cache::nodes::{selects_node, takes_visitors, with_runtime};
use kagero_resource::cache::spreading::{Hindrance, SPREAD, hindrance, is_spare};
use kagero_resource::cache::storage::claims_of;
use kagero_resource::cache::taints::{MANAGED_TAINT_KEYS, taints, tolerates};
use kagero_resource::cache::{Cached, controller_of};
use kagero_resource::{Cache, ObjectKey};

use super::machines::{EVICTED_PATIENCE, away_since};
use super::pods::Census;
use crate::finding::{Finding, Findings, minutes, object_of, time_of};
use crate::turns::in_turns;
use crate::words::kubectl;

/// The leader mostly needs less to move a pod to a machine that is back.
const PATIENCE: SignedDuration = minutes(1);
/// For so many workloads of each kind, another machine is sought.
const SEARCHES_MAX: usize = 200;

pub(super) fn check(findings: &mut Findings<'_>, census: &Census<'_>) {
    if with_runtime(&findings.facts.cache).nth(1).is_none() {
        return;
    }
    check_all(findings, census, |it: &Deployment| {
        Some(&it.spec.as_ref()?.template)
    });
    check_all(findings, census, |it: &StatefulSet| {
        Some(&it.spec.as_ref()?.template)
    });
    check_all(findings, census, |it: &ReplicaSet| {
        it.spec.as_ref()?.template.as_ref()
    });
}

fn check_all<T: Cached>(
    findings: &mut Findings<'_>,
    census: &Census<'_>,
    template_of: impl Fn(&T) -> Option<&PodTemplateSpec>,
) {
    let cache = &findings.facts.cache;
    let surplus = findings.facts.fleet.surplus_machines();
    let crowded = census
        .0
        .iter()
        .filter(|((_, kind, _), tally)| *kind == T::KIND && tally.ready >= 2 && !tally.is_spread);
    let crowded = in_turns(crowded.collect(), |(key, _)| (key.0, Severity::Warning));
    for ((namespace, _, name), tally) in crowded.into_iter().take(SEARCHES_MAX) {
        if let Some(workload) = cache.get::<T>(&ObjectKey::new(*namespace, *name))
            && let Some((key, node)) = tally.first_ready
            && let Some(pod) = cache.peek_pod(key)
            && template_of(workload).is_some_and(|template| !belongs_together(template, &pod))
            && let Some(finding) =
                of_workload(findings, &object_of(&**workload), &pod, node, &surplus)
        {
            let cause = format!(
                "all {} ready pods run on {node}: {}",
                tally.ready, finding.cause
            );
            findings.add(Some(workload.meta()), finding.cause(cause));
        }
    }
}

/// Whether the workload names its machine, asks for neighbours, or has claims, which decide where it runs.
fn belongs_together(template: &PodTemplateSpec, pod: &Pod) -> bool {
    let is_placed = template.spec.as_ref().is_some_and(|spec| {
        spec.node_name.is_some()
            || spec
                .affinity
                .as_ref()
                .is_some_and(|it| it.pod_affinity.is_some())
    });
    is_placed || claims_of(pod).next().is_some()
}

/// Whether the pod could run there, if the machine were well.
fn admits(node: &Node, pod: &Pod) -> bool {
    pod.spec
        .as_ref()
        .is_none_or(|spec| selects_node(spec, node))
        && taints(node)
            .iter()
            .all(|taint| MANAGED_TAINT_KEYS.contains(&taint.key.as_str()) || tolerates(pod, taint))
}

fn of_workload(
    findings: &Findings<'_>,
    object: &Object,
    pod: &Pod,
    own: &str,
    surplus: &BTreeSet<String>,
) -> Option<Finding> {
    let (cache, now) = (&findings.facts.cache, findings.facts.now);
    let others = with_runtime(cache).filter(|(key, node)| {
        key.name != own && admits(node, pod) && !is_spare(cache, node, surplus)
    });
    let summary = format!("One machine carries all of {object}");
    let finding = Finding::new(object.clone(), Reason::ReplicasOnOneMachine, summary);
    let created = time_of(pod.metadata.creation_timestamp.as_ref());
    let mut away = None;
    for (key, node) in others {
        if takes_visitors(node) {
            let (cause, remedy) = explain(cache, object, pod);
            let finding = finding.cause(cause).remedy(format!(
                "{remedy}. To accept it, annotate it with {SILENCE}=ReplicasOnOneMachine"
            ));
            // The time without another machine does not count.
            return Some(
                finding
                    .since(away_since(node).max(created))
                    .patience(PATIENCE),
            );
        }
        let id = findings.node_away(&key.name);
        let reason = id.and_then(|id| findings.by_id.get(&id));
        // A pool may stop a machine on purpose.
        if reason.is_none_or(|it| !it.is_background || it.because.is_some()) {
            away = away.or(Some(reason));
        }
    }
    let finding = finding
        .cause("the other machines are away, or about to leave")
        .remedy("bring one back, and the pods are spread again");
    let is_problem = |it: &&Finding| {
        it.since
            .is_some_and(|since| now.duration_since(since) >= it.patience)
    };
    Some(match away?.filter(is_problem) {
        Some(machine) => finding.because(Some(machine.id())).background(),
        None => finding.patience(EVICTED_PATIENCE),
    })
}

/// Why the pods are not spread yet, and what helps.
fn explain(cache: &Cache, object: &Object, pod: &Pod) -> (String, String) {
    let owner = controller_of(&pod.metadata).filter(|owner| owner.kind == "ReplicaSet");
    let set = owner
        .and_then(|owner| cache.get::<ReplicaSet>(&ObjectKey::new(&object.namespace, &owner.name)));
    let by_hand = || "delete one of them, and its replacement prefers another machine".to_owned();
    let allow = || format!("if pods may be replaced all the same, annotate it with {SPREAD}=true");
    let (cause, remedy) = match set.map_or(Some(Hindrance::OtherOwner), |set| {
        hindrance(cache, set, pod)
    }) {
        Some(Hindrance::OptedOut) => return (format!("it has {SPREAD}=false"), by_hand()),
        Some(Hindrance::LocalVolume) => ("a pod with a local volume is never moved", by_hand()),
        Some(Hindrance::Scratch) => ("a move would lose the files in an emptyDir", allow()),
        Some(Hindrance::NoSurge) => ("its strategy allows no extra pod", allow()),
        Some(Hindrance::RollingOut) => (
            "it is paused, or rolls out",
            "let the rollout finish".to_owned(),
        ),
        Some(Hindrance::OtherOwner) => (
            "only the pods of Deployments and plain ReplicaSets are moved",
            by_hand(),
        ),
        None => (
            "none has moved yet, which needs room on another machine, the consent of its budget, and a new pod that gets ready",
            format!(
                "if it lasts, check those and the Event FailedSpreading; {} tries again",
                if object.kind == "Deployment" {
                    kubectl("rollout restart", object)
                } else {
                    "deleting a pod".to_owned()
                }
            ),
        ),
    };
    (cause.to_owned(), remedy)
}
