//! Autoscalers and disruption budgets.

use std::collections::BTreeMap;

use jiff::SignedDuration;
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kagero_records::problems::{Object, Reason};
use kagero_resource::selector::Labels;

use super::pods::owner_of;
use crate::finding::{Finding, Findings, minutes, object_of};
use crate::words::{count, kubectl};

/// As for kubernetes-mixin.
const PATIENCE: SignedDuration = minutes(15);
/// For so many budgets of each namespace, the cause is sought among its pods.
const SEARCHES_MAX: usize = 20;

pub(super) fn check(findings: &mut Findings<'_>) {
    let cache = &findings.facts.cache;
    for (_, autoscaler) in cache.list::<HorizontalPodAutoscaler>() {
        if let Some(finding) = of_autoscaler(findings, autoscaler) {
            findings.add(Some(&autoscaler.metadata), finding.patience(PATIENCE));
        }
    }
    let unmet = cache
        .list::<PodDisruptionBudget>()
        .filter_map(|(_, it)| Some((it, of_budget(it)?)));
    let mut searches = BTreeMap::new();
    for (budget, finding) in unmet {
        let count = searches.entry(&budget.metadata.namespace).or_insert(0);
        *count += 1;
        let because = (*count <= SEARCHES_MAX)
            .then(|| workload_of(findings, budget))
            .flatten();
        findings.add(
            Some(&budget.metadata),
            finding.patience(PATIENCE).because(because),
        );
    }
}

fn of_autoscaler(findings: &Findings<'_>, autoscaler: &HorizontalPodAutoscaler) -> Option<Finding> {
    let (spec, status) = (autoscaler.spec.as_ref()?, autoscaler.status.as_ref()?);
    let (object, current) = (object_of(autoscaler), status.current_replicas.unwrap_or(0));
    let target = Object::new(
        &spec.scale_target_ref.kind,
        &object.namespace,
        &spec.scale_target_ref.name,
    );
    let about = |reason, what: &str| {
        Finding::new(
            object.clone(),
            reason,
            format!("The autoscaler of {target} {what}"),
        )
    };
    let failure = status.conditions.iter().flatten().find(|it| {
        matches!(&*it.type_, "AbleToScale" | "ScalingActive")
            && it.status == "False"
            && it.reason.as_deref() != Some("ScalingDisabled")
    });
    let cause = match failure {
        Some(failure) => format!(
            "{} is false: {}",
            failure.type_,
            failure.message.as_deref().unwrap_or_default()
        ),
        None if status.desired_replicas != current => {
            format!(
                "it wants {} pods, and there are {current}",
                status.desired_replicas
            )
        }
        None if current >= spec.max_replicas
            && spec.min_replicas.unwrap_or(1) < spec.max_replicas =>
        {
            let finding = about(Reason::AutoscalerAtMaximum, "is at its maximum")
                .cause(format!(
                    "it has {}, and may add none",
                    count(current as usize, "pod")
                ))
                .remedy("raise its `maxReplicas`, or find the cause of the load");
            return Some(finding);
        }
        None => return None,
    };
    let finding = about(Reason::AutoscalerStuck, "cannot scale")
        .cause(cause)
        .remedy(format!("{} shows more", kubectl("describe", &object)))
        .because(findings.find(&target, Reason::PodsMissing));
    Some(finding)
}

fn of_budget(budget: &PodDisruptionBudget) -> Option<Finding> {
    let status = budget
        .status
        .as_ref()
        .filter(|it| it.expected_pods > 0 && it.current_healthy < it.desired_healthy)?;
    let object = object_of(budget);
    let finding = Finding::new(
        object.clone(),
        Reason::DisruptionBudgetUnmet,
        format!("{object} is not met"),
    )
    .cause(format!(
        "it asks for {} healthy pods, and has {}, so planned restarts wait",
        status.desired_healthy, status.current_healthy
    ))
    .remedy("fix or add pods, or lower the budget");
    Some(finding)
}

/// The finding about a workload whose pods the budget covers.
fn workload_of(findings: &Findings<'_>, budget: &PodDisruptionBudget) -> Option<String> {
    let labels = Labels::of(budget.spec.as_ref()?.selector.as_ref()?).ok()?;
    let cache = &findings.facts.cache;
    let pods = cache.pod_summaries_in(budget.metadata.namespace.as_deref()?);
    let (key, pod) = pods
        .filter(|(_, pod)| pod.is_active())
        .find(|(_, pod)| labels.matches(pod.labels()))?;
    let (namespace, kind, name) = owner_of(cache, key, pod);
    findings.find(&Object::new(kind, namespace, name), Reason::PodsMissing)
}
