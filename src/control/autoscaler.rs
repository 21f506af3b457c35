//! [`Autoscalers`] sets the number of a workload's replicas from its pods' usage, like Kubernetes'
//! HorizontalPodAutoscaler controller.
//!
//! The nodes measure CPU and memory, of whole pods and of their containers. All other metrics come from other API servers
//! (`outside.rs`).

mod outside;
mod pace;
mod replicas;

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::autoscaling::v2::{
    HorizontalPodAutoscaler, HorizontalPodAutoscalerCondition, HorizontalPodAutoscalerSpec,
    HorizontalPodAutoscalerStatus, MetricSpec, MetricTarget,
};
use k8s_openapi::api::core::v1::{Pod, ReplicationController};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, Time};
use rand::RngCore;
use serde_json::{Value, json};

use super::{Controller, EventSource, Level, Outcome, ReconcileError, event};
use crate::resource::admission::quota;
use crate::resource::cache::pods::{condition, is_terminating, node_name, phase};
use crate::resource::cache::usage::Used;
use crate::resource::cache::{Cached, Change};
use crate::resource::request::time::whole_second;
use crate::resource::schema::quantity::Quantity;
use crate::resource::selector::Labels;
use crate::resource::{Cache, ObjectKey, Request, Writer};
pub use outside::metric_queries;
use pace::{Bounds, Explanation, HISTORY, History};
use replicas::{Goal, Proposal, Sample, propose};

const WRITER: Writer = Writer {
    user: "system:kagero:horizontal-pod-autoscaler",
};
/// Time between two checks of a workload; Kubernetes' `--horizontal-pod-autoscaler-sync-period`.
const INTERVAL: Duration = Duration::from_secs(15);
/// Delay before the next check while a metric is being read for the first time.
const READ_SOON: Duration = Duration::from_secs(1);
/// The CPU time of a pod younger than this counts only once the pod is ready, because programs are busy when they
/// start. Kubernetes' `--horizontal-pod-autoscaler-cpu-initialization-period`.
const STARTS_FOR: SignedDuration = SignedDuration::from_mins(5);
/// An unready pod whose readiness last changed within this time after its start has never been ready. Kubernetes'
/// `--horizontal-pod-autoscaler-initial-readiness-delay`.
const FIRST_READY_AFTER: SignedDuration = SignedDuration::from_secs(30);

/// The controller of HorizontalPodAutoscalers.
#[derive(Debug, Default)]
pub struct Autoscalers;

/// The workload that is scaled.
struct Target {
    replicas: i32,
    existing: i32,
    selector: Labels,
    /// The workload's selector.
    labels: LabelSelector,
    /// Makes the request that sets its size.
    scale: fn(&ObjectKey, i32) -> Request,
}

/// The result of one metric.
struct Measured {
    proposal: Proposal,
    /// `cpu resource utilization (percentage of request)`.
    name: String,
    status: Value,
}

impl Controller for Autoscalers {
    fn name(&self) -> &'static str {
        "horizontal-pod-autoscaler"
    }

    fn keys_for(&self, change: &Change, _cache: &Cache) -> Vec<ObjectKey> {
        let own = change.prefix == HorizontalPodAutoscaler::PREFIX;
        own.then(|| change.key.clone()).into_iter().collect()
    }

    fn prefix(&self) -> &'static str {
        HorizontalPodAutoscaler::PREFIX
    }

    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        now: Timestamp,
        entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let mut outcome = Outcome::default();
        let Some(scaler) = cache.get::<HorizontalPodAutoscaler>(key) else {
            return Ok(outcome);
        };
        let spec = scaler.spec.as_ref();
        let spec = spec.ok_or_else(|| ReconcileError::no_spec::<HorizontalPodAutoscaler>(key))?;
        outcome.requeue_within(INTERVAL);
        let before = scaler.status.clone().unwrap_or_default();
        let mut status = HorizontalPodAutoscalerStatus {
            observed_generation: scaler.metadata.generation,
            ..before.clone()
        };
        let metrics = spec.metrics.as_deref().unwrap_or_default();
        let mut history = History::of(scaler);
        let target_key = ObjectKey::new(&key.namespace, &spec.scale_target_ref.name);
        match target(cache, &target_key, &spec.scale_target_ref.kind) {
            Ok(target) if outside::is_awaited(cache, metrics, &key.namespace, &target) => {
                outcome.requeue_within(READ_SOON);
                return Ok(outcome);
            }
            Ok(target) => {
                let why = "the HPA controller was able to get the target's current scale";
                set_condition(
                    &mut status,
                    "AbleToScale",
                    true,
                    "SucceededGetScale",
                    why,
                    now,
                );
                let reason = scale(cache, key, spec, &target, &mut history, &mut status, now);
                let wanted = status.desired_replicas;
                if wanted != target.replicas {
                    let message = format!("New size: {wanted}; reason: {reason}");
                    let event = rescaled(scaler, &message, now, entropy);
                    outcome.write_with_event((target.scale)(&target_key, wanted), event);
                    status.last_scale_time = Some(Time(whole_second(now)));
                }
            }
            Err(why) => {
                let why = format!(
                    "the HPA controller was unable to get the target's current scale: {why}"
                );
                set_condition(
                    &mut status,
                    "AbleToScale",
                    false,
                    "FailedGetScale",
                    &why,
                    now,
                );
            }
        }
        save(&mut outcome, key, scaler, &history, &status);
        Ok(outcome)
    }
}

/// Writes an autoscaler's history and status, if they have changed.
fn save(
    outcome: &mut Outcome,
    key: &ObjectKey,
    scaler: &HorizontalPodAutoscaler,
    history: &History,
    status: &HorizontalPodAutoscalerStatus,
) {
    if *history != History::of(scaler) {
        let text = json!(history).to_string();
        let patch = json!({"metadata": {"annotations": {HISTORY: text}}});
        outcome.write(WRITER.patch::<HorizontalPodAutoscaler>(key, patch));
    }
    if scaler.status.as_ref() != Some(status) {
        let mut patch = json!(status);
        if status.current_metrics.is_none() {
            patch["currentMetrics"] = Value::Null;
        }
        outcome.write(WRITER.patch_status::<HorizontalPodAutoscaler>(key, patch));
    }
}

/// The Event about a new size.
fn rescaled(
    scaler: &HorizontalPodAutoscaler,
    message: &str,
    now: Timestamp,
    entropy: &mut dyn RngCore,
) -> Request {
    let source = EventSource {
        component: "horizontal-pod-autoscaler",
        api_version: "autoscaling/v2",
        kind: "HorizontalPodAutoscaler",
        meta: &scaler.metadata,
    };
    event(
        source,
        Level::Normal,
        "SuccessfulRescale",
        message,
        now,
        entropy,
    )
}

/// Finds the workload that an autoscaler scales, or returns why that is impossible.
fn target(cache: &Cache, key: &ObjectKey, kind: &str) -> Result<Target, String> {
    fn with<T: Cached>(
        cache: &Cache,
        key: &ObjectKey,
        read: impl Fn(&T) -> Option<(Option<i32>, Option<i32>, LabelSelector)>,
    ) -> Result<Target, String> {
        let missing = || format!("{} {:?} not found", T::PREFIX, key.name);
        let object = cache.get::<T>(key).ok_or_else(missing)?;
        let (replicas, existing, selector) = read(object).ok_or_else(missing)?;
        Ok(Target {
            replicas: replicas.unwrap_or(1),
            existing: existing.unwrap_or_default(),
            selector: Labels::of(&selector).map_err(|error| error.to_string())?,
            labels: selector,
            scale: |key, replicas| {
                let patch = json!({"spec": {"replicas": replicas}});
                WRITER.patch::<T>(key, patch).on("scale")
            },
        })
    }
    match kind {
        "Deployment" => with::<Deployment>(cache, key, |it| {
            let (spec, status) = (it.spec.as_ref()?, it.status.as_ref());
            Some((
                spec.replicas,
                status.and_then(|s| s.replicas),
                spec.selector.clone(),
            ))
        }),
        "ReplicaSet" => with::<ReplicaSet>(cache, key, |it| {
            let (spec, status) = (it.spec.as_ref()?, it.status.as_ref());
            Some((
                spec.replicas,
                status.map(|s| s.replicas),
                spec.selector.clone(),
            ))
        }),
        "StatefulSet" => with::<StatefulSet>(cache, key, |it| {
            let (spec, status) = (it.spec.as_ref()?, it.status.as_ref());
            Some((
                spec.replicas,
                status.map(|s| s.replicas),
                spec.selector.clone(),
            ))
        }),
        "ReplicationController" => with::<ReplicationController>(cache, key, |it| {
            let (spec, status) = (it.spec.as_ref()?, it.status.as_ref());
            let selector = LabelSelector {
                match_labels: spec.selector.clone(),
                match_expressions: None,
            };
            Some((spec.replicas, status.map(|s| s.replicas), selector))
        }),
        other => Err(format!("no matches for kind {other:?} that can be scaled")),
    }
}

/// Decides the size, and records the reason in the status. Returns the reason for a change.
fn scale(
    cache: &Cache,
    key: &ObjectKey,
    spec: &HorizontalPodAutoscalerSpec,
    target: &Target,
    history: &mut History,
    status: &mut HorizontalPodAutoscalerStatus,
    now: Timestamp,
) -> String {
    let current = target.replicas;
    let bounds = Bounds {
        least: spec.min_replicas.unwrap_or(1),
        most: spec.max_replicas,
        behavior: spec.behavior.as_ref(),
    };
    // A zero is left out when the status is stored.
    status.current_replicas = Some(target.existing).filter(|existing| *existing > 0);
    status.desired_replicas = current;
    if current == 0 && bounds.least != 0 {
        let why = "scaling is disabled since the replica count of the target is zero";
        set_condition(status, "ScalingActive", false, "ScalingDisabled", why, now);
        return String::new();
    }
    for (is_outside, bound, why) in [
        (
            current > bounds.most,
            bounds.most,
            "Current number of replicas above Spec.MaxReplicas",
        ),
        (
            current < bounds.least,
            bounds.least,
            "Current number of replicas below Spec.MinReplicas",
        ),
    ] {
        if is_outside {
            status.desired_replicas = bound;
            return why.to_owned();
        }
    }
    let Some((wanted, name)) = measure(cache, key, spec, target, status, now) else {
        return String::new();
    };
    let step = history.step(bounds, current, wanted, now);
    let (reason, why): Explanation = step.able;
    set_condition(status, "AbleToScale", true, reason, why, now);
    let (is_limited, (reason, why)) = step.limited;
    set_condition(status, "ScalingLimited", is_limited, reason, why, now);
    status.desired_replicas = step.replicas;
    if step.replicas == current {
        return String::new();
    }
    history.changed(bounds, step.replicas - current, now);
    if step.replicas > current {
        format!("{name} above target")
    } else {
        "All metrics below target".to_owned()
    }
}

/// The largest number of replicas that any metric proposes, and the metric's name. `None` if there is too little data.
fn measure(
    cache: &Cache,
    key: &ObjectKey,
    spec: &HorizontalPodAutoscalerSpec,
    target: &Target,
    status: &mut HorizontalPodAutoscalerStatus,
    now: Timestamp,
) -> Option<(i32, String)> {
    let pods = cache.pods_matching(&key.namespace, |pod| target.selector.matches(pod.labels()));
    let pods: Vec<&Pod> = pods.map(|(_, pod)| &**pod).collect();
    let metrics = spec.metrics.as_deref().unwrap_or_default();
    let (mut found, mut failed) = (Vec::new(), Vec::new());
    for metric in metrics {
        let outside = outside::measure(cache, metric, &key.namespace, target, &pods);
        let measured =
            outside.unwrap_or_else(|| one_metric(cache, metric, &pods, target.replicas, now));
        match measured {
            Ok(measured) => found.push(measured),
            Err(problem) => failed.push(problem),
        }
    }
    let statuses = found
        .iter()
        .map(|measured| serde_json::from_value(measured.status.clone()));
    status.current_metrics =
        Some(statuses.filter_map(Result::ok).collect()).filter(|all: &Vec<_>| !all.is_empty());
    let largest = found
        .iter()
        .max_by_key(|measured| measured.proposal.replicas);
    // Do not scale down if a metric failed, because it might have proposed more replicas.
    let largest = largest.filter(|it| failed.is_empty() || it.proposal.replicas >= target.replicas);
    let Some(largest) = largest else {
        let unset = ("InvalidMetricSourceType", "no metric is set".to_owned());
        let (reason, why) = failed.into_iter().next().unwrap_or(unset);
        let why = format!("the HPA was unable to compute the replica count: {why}");
        set_condition(status, "ScalingActive", false, reason, &why, now);
        return None;
    };
    let name = largest.name.clone();
    let why = format!("the HPA was able to successfully calculate a replica count from {name}");
    set_condition(status, "ScalingActive", true, "ValidMetricFound", &why, now);
    Some((largest.proposal.replicas, name))
}

/// The proposal of one metric. The error is the reason and the message of the condition.
fn one_metric(
    cache: &Cache,
    metric: &MetricSpec,
    pods: &[&Pod],
    current: i32,
    now: Timestamp,
) -> Result<Measured, (&'static str, String)> {
    let (resource, container, goal, failure) = match (&metric.resource, &metric.container_resource)
    {
        (Some(it), _) => (&it.name, None, &it.target, "FailedGetResourceMetric"),
        (_, Some(it)) => (
            &it.name,
            Some(&it.container),
            &it.target,
            "FailedGetContainerResourceMetric",
        ),
        _ => {
            let why = format!("a metric of type {} has no source", metric.type_);
            return Err(("InvalidMetricSourceType", why));
        }
    };
    let fail = |why: String| {
        (
            failure,
            format!("failed to get {resource} utilization: {why}"),
        )
    };
    let goal = goal_of(resource, goal).ok_or_else(|| fail("the target has no value".to_owned()))?;
    let mut samples = Vec::new();
    for pod in pods
        .iter()
        .filter(|pod| !is_terminating(pod) && phase(pod) != "Failed" && phase(pod) != "Succeeded")
    {
        samples.push(sample(cache, pod, resource, container, goal, now).map_err(fail)?);
    }
    if samples.is_empty() {
        return Err(fail(
            "no pods returned by selector while calculating replica count".to_owned(),
        ));
    }
    let proposal = propose(&samples, current, goal).map_err(|why| {
        fail(format!(
            "unable to get metrics for resource {resource}: {why}"
        ))
    })?;
    let average = quota::text(resource, quota::amount(resource, proposal.average));
    let mut value = json!({"averageValue": average});
    let mut name = format!("{resource} resource");
    if matches!(goal, Goal::Utilization(_)) {
        value["averageUtilization"] =
            json!(i32::try_from(proposal.utilization).unwrap_or(i32::MAX));
        name.push_str(" utilization (percentage of request)");
    }
    let status = match container {
        None => json!({"type": "Resource", "resource": {"name": resource, "current": value}}),
        Some(container) => json!({"type": "ContainerResource",
            "containerResource": {"name": resource, "container": container, "current": value}}),
    };
    Ok(Measured {
        proposal,
        name,
        status,
    })
}

/// The amount of a resource as it is compared: thousandths of CPUs, or bytes.
fn number(resource: &str, text: &str) -> Option<u64> {
    let quantity = Quantity::parse(text).ok()?;
    Some(if resource == "cpu" {
        quantity.millis()
    } else {
        quantity.value()
    })
}

fn goal_of(resource: &str, target: &MetricTarget) -> Option<Goal> {
    if let Some(average) = &target.average_value {
        return number(resource, &average.0).map(Goal::Average);
    }
    let percent = target.average_utilization?;
    Some(Goal::Utilization(u64::try_from(percent).ok()?))
}

/// The usage and the request of a pod, or of one of its containers.
fn sample(
    cache: &Cache,
    pod: &Pod,
    resource: &str,
    container: Option<&String>,
    goal: Goal,
    now: Timestamp,
) -> Result<Sample, String> {
    let spec = pod.spec.as_ref();
    let init = spec
        .into_iter()
        .flat_map(|spec| spec.init_containers.iter().flatten());
    let sidecars = init.filter(|container| container.restart_policy.as_deref() == Some("Always"));
    let all = spec
        .into_iter()
        .flat_map(|spec| &spec.containers)
        .chain(sidecars);
    let is_meant = |name: &str| container.is_none_or(|container| container == name);
    let of_pod = spec.and_then(|spec| spec.resources.as_ref()?.requests.as_ref());
    let of_pod = of_pod.filter(|_| container.is_none());
    let of_pod = of_pod.and_then(|requests| number(resource, &requests.get(resource)?.0));
    let mut requested = of_pod.unwrap_or_default();
    let all = all.filter(|_| of_pod.is_none());
    for container in all.filter(|container| is_meant(&container.name)) {
        let requests = container
            .resources
            .as_ref()
            .and_then(|it| it.requests.as_ref());
        let amount = requests.and_then(|requests| number(resource, &requests.get(resource)?.0));
        if amount.is_none() && matches!(goal, Goal::Utilization(_)) {
            let name = pod.metadata.name.as_deref().unwrap_or_default();
            return Err(format!(
                "missing request for {resource} in container {} of Pod {name}",
                container.name
            ));
        }
        requested = requested.saturating_add(amount.unwrap_or_default());
    }
    let node = node_name(pod).and_then(|node| cache.usage().get(node));
    let used = node.and_then(|node| node.pods.get(pod.metadata.uid.as_deref()?));
    let amount = |used: &Used| match resource {
        "cpu" => used.cpu_nanos.div_ceil(1_000_000),
        _ => used.memory_bytes,
    };
    let used = used.map(|containers| {
        let meant = containers.iter().filter(|(name, _)| is_meant(name));
        meant.map(|(_, used)| amount(used)).sum()
    });
    Ok(Sample {
        used,
        requested,
        is_new: phase(pod) != "Running" || resource == "cpu" && is_starting(pod, now),
    })
}

/// Whether a pod's CPU time still reflects its start-up.
fn is_starting(pod: &Pod, now: Timestamp) -> bool {
    let started = pod
        .status
        .as_ref()
        .and_then(|status| status.start_time.as_ref());
    let (Some(ready), Some(started)) = (condition(pod, "Ready"), started) else {
        return true;
    };
    let since = ready
        .last_transition_time
        .as_ref()
        .map_or(started.0, |time| time.0);
    let is_ready = ready.status == "True";
    if started.0 + STARTS_FOR > now {
        // The measurement must not include the time before the pod was ready.
        return !is_ready || since + SignedDuration::from_secs(15) > now;
    }
    !is_ready && started.0 + FIRST_READY_AFTER > since
}

/// Sets a condition.
fn set_condition(
    status: &mut HorizontalPodAutoscalerStatus,
    kind: &str,
    is_true: bool,
    reason: &str,
    message: &str,
    now: Timestamp,
) {
    let value = if is_true { "True" } else { "False" };
    let conditions = status.conditions.get_or_insert_default();
    let at = conditions
        .iter()
        .position(|condition| condition.type_ == kind);
    let since = at
        .map(|at| &conditions[at])
        .filter(|known| known.status == value);
    let since = since.and_then(|known| known.last_transition_time.clone());
    let condition = HorizontalPodAutoscalerCondition {
        type_: kind.to_owned(),
        status: value.to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message.to_owned()),
        last_transition_time: Some(since.unwrap_or(Time(whole_second(now)))),
    };
    match at {
        Some(at) => conditions[at] = condition,
        None => conditions.push(condition),
    }
}

#[cfg(test)]
mod tests;
