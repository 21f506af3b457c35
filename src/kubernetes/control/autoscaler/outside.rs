//! Metrics of the types Pods, Object and External. Extension API servers outside of Kagero provide these metrics, and
//! the leader reads them from those servers (`node/leader/outside_metrics.rs`).

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::autoscaling::v2::{
    CrossVersionObjectReference, HorizontalPodAutoscaler, MetricIdentifier, MetricSpec,
    MetricTarget,
};
use k8s_openapi::api::core::v1::Pod;
use kagero_resource::cache::pods::{condition, is_terminating, phase};
use kagero_resource::outside_metrics::{MetricQuery, Reading, Readings, Subject};
use kagero_resource::schema::quantity::Quantity;
use kagero_resource::selector::selector_text;
use kagero_resource::{Cache, ObjectKey};
use serde_json::json;

use super::replicas::{
    Goal, Proposal, Sample, Tolerance, propose, replicas_for_average, replicas_for_value,
};
use super::{MetricResult, Workload, find_target};

/// The maximum number of metrics read per namespace, and in total. Each read of a metric needs its own connection,
/// which costs a millisecond of CPU time.
const METRICS_PER_NAMESPACE_MAX: usize = 32;
const METRICS_MAX: usize = 1_024;
/// The maximum size of the names and selectors in one query, in bytes. The leader keeps several copies of each query.
const QUERY_BYTES_MAX: usize = 8 << 10;

/// A metric that another API server provides.
struct OutsideMetric<'a> {
    metric: &'a MetricIdentifier,
    /// The value that the metric should have.
    goal: &'a MetricTarget,
    /// The object that the metric describes. Only metrics of the type Object have one.
    object: Option<&'a CrossVersionObjectReference>,
    /// The reason to put into the condition `ScalingActive` if the metric cannot be read.
    failure_reason: &'static str,
}

fn outside_metric(spec: &MetricSpec) -> Option<OutsideMetric<'_>> {
    let (metric, goal, object, failure_reason) = match (&spec.pods, &spec.object, &spec.external) {
        (Some(source), ..) => (&source.metric, &source.target, None, "FailedGetPodsMetric"),
        (_, Some(source), _) => {
            let object = Some(&source.described_object);
            (
                &source.metric,
                &source.target,
                object,
                "FailedGetObjectMetric",
            )
        }
        (.., Some(source)) => (
            &source.metric,
            &source.target,
            None,
            "FailedGetExternalMetric",
        ),
        _ => return None,
    };
    Some(OutsideMetric {
        metric,
        goal,
        object,
        failure_reason,
    })
}

/// The query that reads a metric; `None` if the metric does not come from another API server.
fn query(spec: &MetricSpec, namespace: &str, target: &Workload) -> Option<MetricQuery> {
    let source = outside_metric(spec)?;
    let selector = source.metric.selector.as_ref();
    let subject = if let Some(object) = source.object {
        Subject::Object {
            api_version: object
                .api_version
                .clone()
                .unwrap_or_else(|| "v1".to_owned()),
            kind: object.kind.clone(),
            name: object.name.clone(),
        }
    } else if spec.pods.is_some() {
        Subject::Pods(target.selector_text.clone())
    } else {
        Subject::External
    };
    Some(MetricQuery {
        namespace: namespace.to_owned(),
        metric: source.metric.name.clone(),
        selector: selector.map_or_default(|selector| selector_text(&json!(selector))),
        subject,
    })
}

fn is_too_long(query: &MetricQuery) -> bool {
    let subject_bytes = match &query.subject {
        Subject::Pods(selector) => selector.len(),
        Subject::Object {
            api_version,
            kind,
            name,
        } => api_version.len() + kind.len() + name.len(),
        Subject::External => 0,
    };
    query.metric.len() + query.selector.len() + subject_bytes > QUERY_BYTES_MAX
}

/// Whether `queries` has reached the total limit, or the limit for this namespace.
fn is_at_limit<'a>(
    queries: impl ExactSizeIterator<Item = &'a MetricQuery>,
    namespace: &str,
) -> bool {
    queries.len() >= METRICS_MAX
        || queries.filter(|query| query.namespace == namespace).count() >= METRICS_PER_NAMESPACE_MAX
}

/// Returns the result of a query. If the query exceeds a limit and is not sent, returns an error that says so. Returns
/// `None` while the first read is pending.
fn readings_of(cache: &Cache, query: &MetricQuery) -> Option<Readings> {
    let all = cache.outside_metrics();
    if let Some(readings) = all.get(query) {
        return Some(readings.clone());
    }
    if is_too_long(query) {
        return Some(Err(format!(
            "its names and selectors have more than {QUERY_BYTES_MAX} bytes"
        )));
    }
    is_at_limit(all.keys(), &query.namespace).then(|| {
        Err(format!(
            "Kagero reads at most {METRICS_PER_NAMESPACE_MAX} metrics of other API servers for a namespace, and {METRICS_MAX} for all"
        ))
    })
}

/// The queries that the leader must send to other API servers for all autoscalers. Queries beyond the limits are left
/// out.
pub fn metric_queries(cache: &Cache) -> BTreeSet<MetricQuery> {
    let mut queries = BTreeSet::<MetricQuery>::new();
    for (key, scaler) in cache.list::<HorizontalPodAutoscaler>() {
        let Some(spec) = &scaler.spec else { continue };
        let metrics = spec.metrics.as_deref().unwrap_or_default();
        if metrics
            .iter()
            .all(|metric| outside_metric(metric).is_none())
            || is_at_limit(queries.iter(), &key.namespace)
        {
            continue;
        }
        let target_ref = &spec.scale_target_ref;
        if let Ok(target) = find_target(
            cache,
            &ObjectKey::new(&key.namespace, &target_ref.name),
            &target_ref.kind,
        ) {
            let needed_queries = metrics
                .iter()
                .filter_map(|metric| query(metric, &key.namespace, &target));
            for query in needed_queries.filter(|query| !is_too_long(query)) {
                if !queries.contains(&query) && !is_at_limit(queries.iter(), &key.namespace) {
                    queries.insert(query);
                }
            }
        }
    }
    queries
}

/// Whether the first read of a metric is still pending.
pub(super) fn is_first_read_pending(
    cache: &Cache,
    metrics: &[MetricSpec],
    namespace: &str,
    target: &Workload,
) -> bool {
    let mut needed_queries = metrics
        .iter()
        .filter_map(|metric| query(metric, namespace, target));
    needed_queries.any(|query| readings_of(cache, &query).is_none())
}

/// Computes the replica count that a metric proposes. Returns `None` if the metric does not come from another API
/// server. An error holds the reason and the message for the condition `ScalingActive`.
pub(super) fn measure(
    cache: &Cache,
    spec: &MetricSpec,
    namespace: &str,
    target: &Workload,
    pods: &[&Pod],
    tolerance: Tolerance,
) -> Option<Result<MetricResult, (&'static str, String)>> {
    let (source, query) = (outside_metric(spec)?, query(spec, namespace, target)?);
    let measured = match &readings_of(cache, &query) {
        None => Err("it was not read yet".to_owned()),
        Some(Err(why)) => Err(why.clone()),
        Some(Ok(readings)) if spec.pods.is_some() => {
            measure_pods_metric(spec, &source, target, pods, readings, tolerance)
        }
        Some(Ok(readings)) => {
            measure_value_metric(spec, &source, target, pods, readings, tolerance)
        }
    };
    let name = &source.metric.name;
    let with_reason = |why| {
        (
            source.failure_reason,
            format!("unable to get metric {name}: {why}"),
        )
    };
    Some(measured.map_err(with_reason))
}

/// Parses a metric's target value into thousandths of its unit.
fn parse_millis(
    quantity: Option<&k8s_openapi::apimachinery::pkg::api::resource::Quantity>,
) -> Option<u64> {
    Some(Quantity::parse(&quantity?.0).ok()?.millis())
}

fn format_millis(millis: u64) -> String {
    Quantity::from_millis(millis).format_decimal()
}

/// Measures a Pods metric, which has a value for each pod.
fn measure_pods_metric(
    spec: &MetricSpec,
    source: &OutsideMetric<'_>,
    target: &Workload,
    pods: &[&Pod],
    readings: &[Reading],
    tolerance: Tolerance,
) -> Result<MetricResult, String> {
    let target_value = parse_millis(source.goal.average_value.as_ref());
    let target_value = target_value.ok_or("the target has no averageValue")?;
    let by_pod: BTreeMap<&str, u64> = readings
        .iter()
        .map(|reading| (&*reading.object_name, reading.millis))
        .collect();
    let is_counted = |pod: &&&Pod| !is_terminating(pod) && phase(pod) != "Failed";
    let sample = |pod: &&Pod| Sample {
        used: by_pod
            .get(pod.metadata.name.as_deref().unwrap_or_default())
            .copied(),
        requested: 0,
        is_starting: phase(pod) == "Pending",
    };
    let samples: Vec<Sample> = pods.iter().filter(is_counted).map(sample).collect();
    if samples.is_empty() {
        return Err("no pods returned by selector while calculating replica count".to_owned());
    }
    let proposal = propose(
        &samples,
        target.replicas,
        Goal::Average(target_value),
        tolerance,
    )?;
    let current = json!({"averageValue": format_millis(proposal.average)});
    Ok(MetricResult {
        proposal,
        name: format!("pods metric {}", source.metric.name),
        status: json!({"type": spec.type_, "pods": {"metric": source.metric, "current": current}}),
    })
}

/// Measures an Object or External metric. Its value covers all pods together. Several readings are added up.
fn measure_value_metric(
    spec: &MetricSpec,
    source: &OutsideMetric<'_>,
    target: &Workload,
    pods: &[&Pod],
    readings: &[Reading],
    tolerance: Tolerance,
) -> Result<MetricResult, String> {
    let value = readings
        .iter()
        .fold(0_u64, |sum, reading| sum.saturating_add(reading.millis));
    let (replicas, current) =
        if let Some(target_value) = parse_millis(source.goal.average_value.as_ref()) {
            let pod_count = target.current_replicas;
            let average = value.div_ceil(u64::try_from(pod_count).unwrap_or(1).max(1));
            (
                replicas_for_average(value, target_value, pod_count, tolerance),
                json!({"averageValue": format_millis(average)}),
            )
        } else {
            let target_value = parse_millis(source.goal.value.as_ref());
            let target_value =
                target_value.ok_or("the target has neither a value nor an averageValue")?;
            let is_ready = |pod: &&&Pod| {
                phase(pod) == "Running"
                    && condition(pod, "Ready").is_some_and(|ready| ready.status == "True")
            };
            let ready_pods = pods.iter().filter(is_ready).count();
            let replicas =
                replicas_for_value(value, target_value, target.replicas, ready_pods, tolerance);
            (replicas, json!({"value": format_millis(value)}))
        };
    let mut status = json!({"metric": source.metric, "current": current});
    let (field, kind) = match source.object {
        Some(object) => {
            status["describedObject"] = json!(object);
            ("object", object.kind.as_str())
        }
        None => ("external", "external"),
    };
    Ok(MetricResult {
        proposal: Proposal {
            replicas,
            utilization: 0,
            average: value,
        },
        name: format!("{kind} metric {}", source.metric.name),
        status: json!({"type": spec.type_, field: status}),
    })
}
