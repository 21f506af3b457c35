//! Validates HorizontalPodAutoscalers.

use serde_json::Value;

use super::{Causes, check_count};
use crate::request::names;
use crate::schema::json::non_empty_str;
use crate::schema::quantity::Quantity;
use crate::selector::Labels;

/// The maximum period of a scaling policy, in seconds.
const PERIOD_SECONDS_MAX: i64 = 1_800;
/// The maximum stabilization window, in seconds.
const WINDOW_SECONDS_MAX: i64 = 3_600;
/// The maximum number of metrics of an autoscaler. The limit is needed because, for each metric, the controller reads
/// all containers of all pods.
const METRICS_MAX: usize = 64;

/// Validates an `autoscaling/v2 HorizontalPodAutoscaler`.
pub fn autoscaler(object: &Value, causes: &mut Causes) {
    let spec = &object["spec"];
    for field in ["kind", "name"] {
        if non_empty_str(&spec["scaleTargetRef"][field]).is_none() {
            causes.required(format!("spec.scaleTargetRef.{field}"), "");
        }
    }
    let (min, max) = (&spec["minReplicas"], &spec["maxReplicas"]);
    if min.as_i64().is_some_and(|min| min < 0) {
        let detail = "must be greater than or equal to 0";
        causes.invalid("spec.minReplicas", min, detail);
    }
    if max.as_i64().is_none_or(|max| max < 1) {
        causes.invalid("spec.maxReplicas", max, "must be greater than 0");
    } else if max.as_i64() < min.as_i64() {
        let detail = "must be greater than or equal to `minReplicas`";
        causes.invalid("spec.maxReplicas", max, detail);
    }
    let metrics = spec["metrics"].as_array().into_iter().flatten();
    check_count(METRICS_MAX, metrics.clone().count(), "spec.metrics", causes);
    let needs_no_pod = |metric: &Value| metric["type"] == "Object" || metric["type"] == "External";
    if *min == 0 && !metrics.clone().any(needs_no_pod) {
        let detail = "must specify at least one Object or External metric to support scaling to zero replicas";
        causes.forbidden("spec.metrics", detail);
    }
    for (index, metric) in metrics.enumerate() {
        check_metric(metric, &format!("spec.metrics[{index}]"), causes);
    }
    for direction in ["scaleUp", "scaleDown"] {
        let path = format!("spec.behavior.{direction}");
        check_scaling_rules(&spec["behavior"][direction], &path, causes);
    }
}

fn check_metric(metric: &Value, path: &str, causes: &mut Causes) {
    /// Each metric type, with the field that describes a metric of that type.
    const SOURCES: [(&str, &str); 5] = [
        ("ContainerResource", "containerResource"),
        ("External", "external"),
        ("Object", "object"),
        ("Pods", "pods"),
        ("Resource", "resource"),
    ];
    let mut sources = SOURCES.iter();
    let Some((_, source_field)) = sources.find(|(kind, _)| metric["type"] == *kind) else {
        let kinds = SOURCES.map(|(kind, _)| kind);
        return causes.not_supported(format!("{path}.type"), &metric["type"], &kinds);
    };
    let (source, path) = (&metric[*source_field], format!("{path}.{source_field}"));
    if source.is_null() {
        let detail = "must populate information for the given metric source";
        return causes.required(path, detail);
    }
    if !matches!(*source_field, "resource" | "containerResource") {
        return check_custom_metric(source, source_field, &path, causes);
    }
    for key in ["name", "container"] {
        let is_required = key == "name" || *source_field == "containerResource";
        if is_required && non_empty_str(&source[key]).is_none() {
            causes.required(format!("{path}.{key}"), "must specify a resource name");
        }
    }
    let (percent, value) = (
        &source["target"]["averageUtilization"],
        &source["target"]["averageValue"],
    );
    if percent.is_null() && value.is_null() {
        let detail = "must set either a target raw value or a target utilization";
        causes.required(format!("{path}.target.averageUtilization"), detail);
    }
    if percent.as_i64().is_some_and(|percent| percent < 1) {
        let path = format!("{path}.target.averageUtilization");
        causes.invalid(path, percent, "must be greater than 0");
    }
    let amount = value.as_str().and_then(|text| Quantity::parse(text).ok());
    if amount.is_some_and(|amount| amount <= Quantity::default()) {
        causes.invalid(
            format!("{path}.target.averageValue"),
            value,
            "must be positive",
        );
    }
}

/// Validates a metric of type `Pods`, `Object` or `External`. `source_field` is the name of the field that holds
/// `source`: `pods`, `object` or `external`.
fn check_custom_metric(source: &Value, source_field: &str, path: &str, causes: &mut Causes) {
    let metric_name = &source["metric"]["name"];
    match non_empty_str(metric_name) {
        None => causes.required(format!("{path}.metric.name"), "must specify a metric name"),
        Some(name) => {
            if let Some(error) = names::path_segment_error(name) {
                causes.invalid(format!("{path}.metric.name"), metric_name, &error);
            }
        }
    }
    let selector = &source["metric"]["selector"];
    if selector.is_object()
        && let Err(error) = Labels::from_json(selector)
    {
        causes.invalid(
            format!("{path}.metric.selector"),
            selector,
            &error.to_string(),
        );
    }
    for field in ["kind", "name"] {
        if source_field == "object" && non_empty_str(&source["describedObject"][field]).is_none() {
            causes.required(format!("{path}.describedObject.{field}"), "");
        }
    }
    let target = &source["target"];
    if target["averageValue"].is_null() && (source_field == "pods" || target["value"].is_null()) {
        let detail = "must set a target for the metric";
        causes.required(format!("{path}.target.averageValue"), detail);
    }
    for field in ["averageValue", "value"] {
        let amount = target[field]
            .as_str()
            .and_then(|text| Quantity::parse(text).ok());
        if amount.is_some_and(|amount| amount <= Quantity::default()) {
            causes.invalid(
                format!("{path}.target.{field}"),
                &target[field],
                "must be positive",
            );
        }
    }
}

fn check_scaling_rules(rules: &Value, path: &str, causes: &mut Causes) {
    let select_policy = &rules["selectPolicy"];
    let allowed = ["Disabled", "Max", "Min"];
    if !select_policy.is_null() && !allowed.iter().any(|choice| select_policy == choice) {
        causes.not_supported(format!("{path}.selectPolicy"), select_policy, &allowed);
    }
    let tolerance = &rules["tolerance"];
    let amount = tolerance.as_str().and_then(|it| Quantity::parse(it).ok());
    if amount.is_some_and(|amount| amount < Quantity::default()) {
        let detail = "must be greater than or equal to 0";
        causes.invalid(format!("{path}.tolerance"), tolerance, detail);
    }
    let window = &rules["stabilizationWindowSeconds"];
    if window
        .as_i64()
        .is_some_and(|window| !(0..=WINDOW_SECONDS_MAX).contains(&window))
    {
        let detail = format!("must be between 0 and {WINDOW_SECONDS_MAX}");
        causes.invalid(
            format!("{path}.stabilizationWindowSeconds"),
            window,
            &detail,
        );
    }
    let policies = rules["policies"].as_array().into_iter().flatten();
    for (index, policy) in policies.enumerate() {
        let path = format!("{path}.policies[{index}]");
        if policy["type"] != "Pods" && policy["type"] != "Percent" {
            causes.not_supported(
                format!("{path}.type"),
                &policy["type"],
                &["Percent", "Pods"],
            );
        }
        if policy["value"].as_i64().is_none_or(|value| value < 1) {
            causes.invalid(
                format!("{path}.value"),
                &policy["value"],
                "must be greater than zero",
            );
        }
        let period = &policy["periodSeconds"];
        if period
            .as_i64()
            .is_none_or(|period| !(1..=PERIOD_SECONDS_MAX).contains(&period))
        {
            let detail = format!("must be between 1 and {PERIOD_SECONDS_MAX}");
            causes.invalid(format!("{path}.periodSeconds"), period, &detail);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn errors_name_the_invalid_field() {
        let scale_target = json!({"kind": "Deployment", "name": "web"});
        let metric = |target: Value| json!([{"type": "Resource", "resource": {"name": "cpu", "target": target}}]);
        let scale_down = |rules: Value| json!({"scaleDown": rules});
        let policy = json!({"type": "Pods", "value": 0, "periodSeconds": 1_801});
        for (spec, expected) in [
            (
                json!({"maxReplicas": 3, "metrics": metric(json!({"averageUtilization": 50}))}),
                "",
            ),
            (
                json!({"minReplicas": 4, "maxReplicas": 3}),
                "spec.maxReplicas",
            ),
            (
                json!({"minReplicas": -1, "maxReplicas": 3}),
                "spec.minReplicas",
            ),
            (json!({"minReplicas": 0, "maxReplicas": 3}), "spec.metrics"),
            (
                json!({"maxReplicas": 3, "behavior": scale_down(json!({"tolerance": "-1m"}))}),
                "spec.behavior.scaleDown.tolerance",
            ),
            (json!({}), "spec.maxReplicas"),
            (
                json!({"maxReplicas": 3, "scaleTargetRef": {"kind": "Deployment"}}),
                "spec.scaleTargetRef.name",
            ),
            (
                json!({"maxReplicas": 3, "metrics": [{"type": "Moon"}]}),
                "spec.metrics[0].type",
            ),
            (
                json!({"maxReplicas": 3, "metrics": [{"type": "Resource"}]}),
                "spec.metrics[0].resource",
            ),
            (
                json!({"maxReplicas": 3, "metrics": metric(json!({}))}),
                "spec.metrics[0].resource.target.averageUtilization",
            ),
            (
                json!({"maxReplicas": 3, "metrics": metric(json!({"averageValue": "0"}))}),
                "spec.metrics[0].resource.target.averageValue",
            ),
            (
                json!({"maxReplicas": 3, "metrics": [{"type": "Pods", "pods": {
                    "metric": {"name": "a/b"}, "target": {"value": "0"}}}]}),
                "spec.metrics[0].pods.metric.name spec.metrics[0].pods.target.averageValue spec.metrics[0].pods.target.value",
            ),
            (
                json!({"maxReplicas": 3, "metrics": [{"type": "Object", "object": {
                    "metric": {"name": "a"}, "describedObject": {"kind": "Service"}, "target": {"value": "1"}}}]}),
                "spec.metrics[0].object.describedObject.name",
            ),
            (
                json!({"maxReplicas": 3, "behavior": scale_down(json!({"selectPolicy": "Any"}))}),
                "spec.behavior.scaleDown.selectPolicy",
            ),
            (
                json!({"maxReplicas": 3, "behavior": scale_down(json!({"policies": [policy]}))}),
                "spec.behavior.scaleDown.policies[0].value spec.behavior.scaleDown.policies[0].periodSeconds",
            ),
        ] {
            let mut object = json!({"spec": {"scaleTargetRef": scale_target}});
            json_patch::merge(&mut object["spec"], &spec);
            if spec["scaleTargetRef"].is_object() {
                object["spec"]["scaleTargetRef"] = spec["scaleTargetRef"].clone();
            }
            let mut causes = Causes::default();
            autoscaler(&object, &mut causes);
            let fields: Vec<_> = causes.iter().map(|cause| cause.field.as_str()).collect();
            assert_eq!(fields.join(" "), expected, "{spec}");
        }
    }
}
