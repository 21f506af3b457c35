//! [`Autoscalers`] sets the number of a workload's replicas from its pods' usage, like Kubernetes'
//! HorizontalPodAutoscaler controller.
//!
//! The nodes measure the CPU and memory usage of each container. All other metrics come from extension API servers
//! (`outside.rs`).

mod events;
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
use kagero_resource::admission::quota;
use kagero_resource::cache::pods::{condition, is_terminating, node_name, phase};
use kagero_resource::cache::usage::ResourceUsage;
use kagero_resource::cache::{Cached, Change};
use kagero_resource::request::time::whole_second;
use kagero_resource::schema::quantity::Quantity;
use kagero_resource::selector::{Labels, selector_text};
use kagero_resource::{Cache, ObjectKey, Request, Writer};
use rand::RngCore;
use serde_json::{Value, json};

use super::{Controller, Outcome, ReconcileError, Write};
pub use outside::metric_queries;
use pace::{Bounds, Explanation, HISTORY_ANNOTATION, History};
use replicas::{Goal, Proposal, Sample, Tolerance, propose};

const WRITER: Writer = Writer {
    user: "system:kagero:horizontal-pod-autoscaler",
};
/// Time between two checks of a workload; Kubernetes' `--horizontal-pod-autoscaler-sync-period`.
const SYNC_INTERVAL: Duration = Duration::from_secs(15);
/// Delay before the next check while a metric is being read for the first time.
const FIRST_READ_DELAY: Duration = Duration::from_secs(1);
/// While a pod is younger than this, its CPU usage counts only if the pod is ready. The reason is that programs use
/// extra CPU while they start. This is Kubernetes' `--horizontal-pod-autoscaler-cpu-initialization-period`.
const CPU_INITIALIZATION_PERIOD: SignedDuration = SignedDuration::from_mins(5);
/// An unready pod counts as still starting if its condition `Ready` last changed within this time after the pod's
/// start. This is Kubernetes' `--horizontal-pod-autoscaler-initial-readiness-delay`.
const INITIAL_READINESS_DELAY: SignedDuration = SignedDuration::from_secs(30);

/// The condition that tells a workload which its autoscaler has put to sleep from one that a person has stopped.
const SCALED_TO_ZERO: &str = "ScaledToZero";

/// The time span that one measurement of CPU usage covers (see `node/leader/usage.rs`).
const MEASUREMENT_WINDOW: SignedDuration = SignedDuration::from_secs(15);

/// The controller of HorizontalPodAutoscalers.
#[derive(Debug, Default)]
pub struct Autoscalers;

/// The workload that is scaled.
struct Workload {
    /// `spec.replicas`.
    replicas: i32,
    /// `status.replicas`: the number of pods that exist.
    current_replicas: i32,
    selector: Labels,
    /// The same selector as `selector`, in the format of a URL's query.
    selector_text: String,
    /// Builds the request that sets the workload's number of replicas.
    scale_request: fn(&ObjectKey, i32) -> Request,
}

/// The result of one metric.
struct MetricResult {
    proposal: Proposal,
    /// The metric's name in messages, such as `cpu resource utilization (percentage of request)`.
    name: String,
    /// The metric's entry in `status.currentMetrics`.
    status: Value,
}

impl Controller for Autoscalers {
    fn name(&self) -> &'static str {
        "horizontal-pod-autoscaler"
    }

    fn keys_for(&self, change: &Change, _cache: &Cache) -> Vec<ObjectKey> {
        let is_autoscaler = change.kind_prefix == HorizontalPodAutoscaler::KIND_PREFIX;
        is_autoscaler
            .then(|| change.key.clone())
            .into_iter()
            .collect()
    }

    fn kind_prefix(&self) -> &'static str {
        HorizontalPodAutoscaler::KIND_PREFIX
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
        outcome.requeue_within(SYNC_INTERVAL);
        let old_status = scaler.status.clone().unwrap_or_default();
        let mut status = HorizontalPodAutoscalerStatus {
            observed_generation: scaler.metadata.generation,
            ..old_status.clone()
        };
        let metrics = spec.metrics.as_deref().unwrap_or_default();
        let mut history = History::of(scaler);
        let target_key = ObjectKey::new(&key.namespace, &spec.scale_target_ref.name);
        match find_target(cache, &target_key, &spec.scale_target_ref.kind) {
            Ok(target)
                if outside::is_first_read_pending(cache, metrics, &key.namespace, &target) =>
            {
                outcome.requeue_within(FIRST_READ_DELAY);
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
                let reason =
                    decide_replicas(cache, key, spec, &target, &mut history, &mut status, now);
                let desired = status.desired_replicas;
                if desired != target.replicas {
                    let message = format!("New size: {desired}; reason: {reason}");
                    let event = events::rescaled(scaler, &message, now, entropy);
                    outcome.write_with_event((target.scale_request)(&target_key, desired), event);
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
        let warning = events::new_failure(scaler, &status, now, entropy);
        save_history_and_status(&mut outcome, key, scaler, &history, &status, warning);
        Ok(outcome)
    }
}

/// Writes an autoscaler's history and status, if they have changed. `event` is created with the status.
fn save_history_and_status(
    outcome: &mut Outcome,
    key: &ObjectKey,
    scaler: &HorizontalPodAutoscaler,
    history: &History,
    status: &HorizontalPodAutoscalerStatus,
    event: Option<Request>,
) {
    if *history != History::of(scaler) {
        let text = json!(history).to_string();
        let patch = json!({"metadata": {"annotations": {HISTORY_ANNOTATION: text}}});
        outcome.write(WRITER.patch::<HorizontalPodAutoscaler>(key, patch));
    }
    if scaler.status.as_ref() != Some(status) {
        let mut patch = json!(status);
        // A merge patch removes only the fields that it sets to null.
        patch["currentMetrics"] = json!(status.current_metrics);
        patch["currentReplicas"] = json!(status.current_replicas);
        patch["observedGeneration"] = json!(status.observed_generation);
        let request = WRITER.patch_status::<HorizontalPodAutoscaler>(key, patch);
        outcome.writes.push(Write { request, event });
    }
}

/// Finds the workload that an autoscaler scales, or returns why that is impossible.
fn find_target(cache: &Cache, key: &ObjectKey, kind: &str) -> Result<Workload, String> {
    /// `read` returns the workload's `spec.replicas`, `status.replicas` and selector.
    fn from_workload<T: Cached>(
        cache: &Cache,
        key: &ObjectKey,
        read: impl Fn(&T) -> Option<(Option<i32>, Option<i32>, LabelSelector)>,
    ) -> Result<Workload, String> {
        let not_found = || format!("{} {:?} not found", T::KIND_PREFIX, key.name);
        let object = cache.get::<T>(key).ok_or_else(not_found)?;
        let (replicas, current_replicas, selector) = read(object).ok_or_else(not_found)?;
        Ok(Workload {
            replicas: replicas.unwrap_or(1),
            current_replicas: current_replicas.unwrap_or_default(),
            selector: Labels::of(&selector).map_err(|error| error.to_string())?,
            selector_text: selector_text(&json!(selector)),
            scale_request: |key, replicas| {
                let patch = json!({"spec": {"replicas": replicas}});
                WRITER.patch::<T>(key, patch).on("scale")
            },
        })
    }
    match kind {
        "Deployment" => from_workload::<Deployment>(cache, key, |workload| {
            let (spec, status) = (workload.spec.as_ref()?, workload.status.as_ref());
            Some((
                spec.replicas,
                status.and_then(|s| s.replicas),
                spec.selector.clone(),
            ))
        }),
        "ReplicaSet" => from_workload::<ReplicaSet>(cache, key, |workload| {
            let (spec, status) = (workload.spec.as_ref()?, workload.status.as_ref());
            Some((
                spec.replicas,
                status.map(|s| s.replicas),
                spec.selector.clone(),
            ))
        }),
        "StatefulSet" => from_workload::<StatefulSet>(cache, key, |workload| {
            let (spec, status) = (workload.spec.as_ref()?, workload.status.as_ref());
            Some((
                spec.replicas,
                status.map(|s| s.replicas),
                spec.selector.clone(),
            ))
        }),
        "ReplicationController" => from_workload::<ReplicationController>(cache, key, |workload| {
            let (spec, status) = (workload.spec.as_ref()?, workload.status.as_ref());
            let selector = LabelSelector {
                match_labels: spec.selector.clone(),
                match_expressions: None,
            };
            Some((spec.replicas, status.map(|s| s.replicas), selector))
        }),
        other => Err(format!("no matches for kind {other:?} that can be scaled")),
    }
}

/// Decides the number of replicas, and sets `status.desired_replicas` and the conditions. Returns the reason for the
/// change, or an empty string if the number stays the same.
fn decide_replicas(
    cache: &Cache,
    key: &ObjectKey,
    spec: &HorizontalPodAutoscalerSpec,
    target: &Workload,
    history: &mut History,
    status: &mut HorizontalPodAutoscalerStatus,
    now: Timestamp,
) -> String {
    let current = target.replicas;
    let bounds = Bounds {
        min: spec.min_replicas.unwrap_or(1),
        max: spec.max_replicas,
        behavior: spec.behavior.as_ref(),
    };
    // Use `None` for 0, because the stored status omits a 0.
    status.current_replicas = Some(target.current_replicas).filter(|count| *count > 0);
    status.desired_replicas = current;
    let mut conditions = status.conditions.iter().flatten();
    let is_zero_intended = conditions.any(|it| it.type_ == SCALED_TO_ZERO && it.status == "True");
    if current > 0 && is_zero_intended {
        let why = "the HPA controller did not scale the workload to zero";
        set_condition(status, SCALED_TO_ZERO, false, "NotScaledToZero", why, now);
    }
    if current == 0 && !is_zero_intended {
        let why = "scaling is disabled since the replica count of the target is zero";
        set_condition(status, "ScalingActive", false, "ScalingDisabled", why, now);
        return String::new();
    }
    for (is_out_of_bounds, bound, why) in [
        (
            current > bounds.max,
            bounds.max,
            "Current number of replicas above Spec.MaxReplicas",
        ),
        (
            current < bounds.min,
            bounds.min,
            "Current number of replicas below Spec.MinReplicas",
        ),
    ] {
        if is_out_of_bounds {
            status.desired_replicas = bound;
            return why.to_owned();
        }
    }
    let Some((recommended, name)) = recommend(cache, key, spec, target, status, now) else {
        return String::new();
    };
    let decision = history.decide(bounds, current, recommended, now);
    let (reason, why): Explanation = decision.able_to_scale;
    set_condition(status, "AbleToScale", true, reason, why, now);
    let (is_limited, (reason, why)) = decision.scaling_limited;
    set_condition(status, "ScalingLimited", is_limited, reason, why, now);
    if decision.replicas == 0 {
        let why = "the HPA controller scaled the workload to zero";
        set_condition(status, SCALED_TO_ZERO, true, SCALED_TO_ZERO, why, now);
        // The condition is stored first. If it were lost with the leader, nothing would wake the workload.
        if !is_zero_intended {
            return String::new();
        }
    }
    status.desired_replicas = decision.replicas;
    if decision.replicas == current {
        return String::new();
    }
    history.record_change(bounds, decision.replicas.saturating_sub(current), now);
    if decision.replicas > current {
        format!("{name} above target")
    } else {
        "All metrics below target".to_owned()
    }
}

/// The largest number of replicas that any metric proposes, and the metric's name. `None` if there is too little data.
fn recommend(
    cache: &Cache,
    key: &ObjectKey,
    spec: &HorizontalPodAutoscalerSpec,
    target: &Workload,
    status: &mut HorizontalPodAutoscalerStatus,
    now: Timestamp,
) -> Option<(i32, String)> {
    let pods = cache.pods_matching(&key.namespace, |pod| target.selector.matches(pod.labels()));
    let pods: Vec<&Pod> = pods.map(|(_, pod)| &**pod).collect();
    let metrics = spec.metrics.as_deref().unwrap_or_default();
    let (mut results, mut failures) = (Vec::new(), Vec::new());
    let tolerance = Tolerance::of(spec.behavior.as_ref());
    for metric in metrics {
        let outside_result =
            outside::measure(cache, metric, &key.namespace, target, &pods, tolerance);
        let measured = outside_result.unwrap_or_else(|| {
            measure_resource(cache, metric, &pods, target.replicas, tolerance, now)
        });
        match measured {
            Ok(measured) => results.push(measured),
            Err(failure) => failures.push(failure),
        }
    }
    let statuses = results
        .iter()
        .map(|measured| serde_json::from_value(measured.status.clone()));
    status.current_metrics =
        Some(statuses.filter_map(Result::ok).collect()).filter(|all: &Vec<_>| !all.is_empty());
    let largest = results
        .iter()
        .max_by_key(|measured| measured.proposal.replicas);
    // Do not scale down if a metric failed, because it might have proposed more replicas.
    let largest =
        largest.filter(|result| failures.is_empty() || result.proposal.replicas >= target.replicas);
    let Some(largest) = largest else {
        let no_metric = ("InvalidMetricSourceType", "no metric is set".to_owned());
        let (reason, why) = failures.into_iter().next().unwrap_or(no_metric);
        let why = format!("the HPA was unable to compute the replica count: {why}");
        set_condition(status, "ScalingActive", false, reason, &why, now);
        return None;
    };
    let name = largest.name.clone();
    let why = format!("the HPA was able to successfully calculate a replica count from {name}");
    set_condition(status, "ScalingActive", true, "ValidMetricFound", &why, now);
    Some((largest.proposal.replicas, name))
}

/// Computes the replica count that a CPU or memory metric proposes. An error holds a condition's reason and message.
fn measure_resource(
    cache: &Cache,
    metric: &MetricSpec,
    pods: &[&Pod],
    current: i32,
    tolerance: Tolerance,
    now: Timestamp,
) -> Result<MetricResult, (&'static str, String)> {
    let (resource, container, goal, failure_reason) =
        match (&metric.resource, &metric.container_resource) {
            (Some(source), _) => (
                &source.name,
                None,
                &source.target,
                "FailedGetResourceMetric",
            ),
            (_, Some(source)) => (
                &source.name,
                Some(&source.container),
                &source.target,
                "FailedGetContainerResourceMetric",
            ),
            _ => {
                let why = format!("a metric of type {} has no source", metric.type_);
                return Err(("InvalidMetricSourceType", why));
            }
        };
    let fail = |why: String| {
        (
            failure_reason,
            format!("failed to get {resource} utilization: {why}"),
        )
    };
    let goal = goal_of(resource, goal).ok_or_else(|| fail("the target has no value".to_owned()))?;
    let mut samples = Vec::new();
    for pod in pods
        .iter()
        .filter(|pod| !is_terminating(pod) && phase(pod) != "Failed" && phase(pod) != "Succeeded")
    {
        samples.push(sample_pod(cache, pod, resource, container, goal, now).map_err(fail)?);
    }
    if samples.is_empty() {
        return Err(fail(
            "no pods returned by selector while calculating replica count".to_owned(),
        ));
    }
    let proposal = propose(&samples, current, goal, tolerance).map_err(|why| {
        fail(format!(
            "unable to get metrics for resource {resource}: {why}"
        ))
    })?;
    let average = quota::format_amount(resource, quota::to_quantity(resource, proposal.average));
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
    Ok(MetricResult {
        proposal,
        name,
        status,
    })
}

/// Parses an amount of a resource into millicores for CPU, or bytes for memory.
fn parse_amount(resource: &str, text: &str) -> Option<u64> {
    let quantity = Quantity::parse(text).ok()?;
    Some(if resource == "cpu" {
        quantity.millis()
    } else {
        quantity.value()
    })
}

fn goal_of(resource: &str, target: &MetricTarget) -> Option<Goal> {
    if let Some(average) = &target.average_value {
        return parse_amount(resource, &average.0).map(Goal::Average);
    }
    let percent = target.average_utilization?;
    Some(Goal::Utilization(u64::try_from(percent).ok()?))
}

/// How much of `resource` a pod uses and requests. If `container` is given, only that container counts.
fn sample_pod(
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
    let containers = spec
        .into_iter()
        .flat_map(|spec| &spec.containers)
        .chain(sidecars);
    let is_selected = |name: &str| container.is_none_or(|container| container == name);
    let pod_request = spec.and_then(|spec| spec.resources.as_ref()?.requests.as_ref());
    let pod_request = pod_request.filter(|_| container.is_none());
    let pod_request =
        pod_request.and_then(|requests| parse_amount(resource, &requests.get(resource)?.0));
    let mut requested = pod_request.unwrap_or_default();
    // A pod-level request replaces the requests of the containers.
    let containers = containers.filter(|_| pod_request.is_none());
    for container in containers.filter(|container| is_selected(&container.name)) {
        let requests = container
            .resources
            .as_ref()
            .and_then(|resources| resources.requests.as_ref());
        let amount =
            requests.and_then(|requests| parse_amount(resource, &requests.get(resource)?.0));
        if amount.is_none() && matches!(goal, Goal::Utilization(_)) {
            let name = pod.metadata.name.as_deref().unwrap_or_default();
            return Err(format!(
                "missing request for {resource} in container {} of Pod {name}",
                container.name
            ));
        }
        requested = requested.saturating_add(amount.unwrap_or_default());
    }
    let node_usage = node_name(pod).and_then(|node| cache.usage().get(node));
    let used = node_usage.and_then(|usage| usage.pods.get(pod.metadata.uid.as_deref()?));
    let amount = |used: &ResourceUsage| match resource {
        "cpu" => used.cpu_nanos.div_ceil(1_000_000),
        _ => used.memory_bytes,
    };
    let used = used.map(|containers| {
        let selected = containers.iter().filter(|(name, _)| is_selected(name));
        selected
            .map(|(_, used)| amount(used))
            .fold(0, u64::saturating_add)
    });
    Ok(Sample {
        used,
        requested,
        is_starting: phase(pod) != "Running" || resource == "cpu" && is_starting(pod, now),
    })
}

/// Whether a pod is still starting, so that its CPU usage is not representative.
fn is_starting(pod: &Pod, now: Timestamp) -> bool {
    let start_time = pod
        .status
        .as_ref()
        .and_then(|status| status.start_time.as_ref());
    let (Some(ready), Some(start_time)) = (condition(pod, "Ready"), start_time) else {
        return true;
    };
    let ready_changed_at = ready
        .last_transition_time
        .as_ref()
        .map_or(start_time.0, |time| time.0);
    let is_ready = ready.status == "True";
    if now.duration_since(start_time.0) < CPU_INITIALIZATION_PERIOD {
        // The measurement must not include the time before the pod was ready.
        return !is_ready || now.duration_since(ready_changed_at) < MEASUREMENT_WINDOW;
    }
    !is_ready && ready_changed_at.duration_since(start_time.0) < INITIAL_READINESS_DELAY
}

/// Sets a condition. Its transition time changes only if `is_true` changes.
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
    let index = conditions
        .iter()
        .position(|condition| condition.type_ == kind);
    let since = index
        .map(|index| &conditions[index])
        .filter(|existing| existing.status == value);
    let since = since.and_then(|existing| existing.last_transition_time.clone());
    let condition = HorizontalPodAutoscalerCondition {
        type_: kind.to_owned(),
        status: value.to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message.to_owned()),
        last_transition_time: Some(since.unwrap_or(Time(whole_second(now)))),
    };
    match index {
        Some(index) => conditions[index] = condition,
        None => conditions.push(condition),
    }
}

#[cfg(test)]
mod tests;
