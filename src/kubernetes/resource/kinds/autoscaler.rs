//! The API definitions of HorizontalPodAutoscalers. Objects are stored as `autoscaling/v2`, and are translated for
//! clients that use `autoscaling/v1`.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::{AGE_COLUMN, NAME_COLUMN, VERBS, integer_column, text_column};
use crate::kinds::info::{Kind, Rules, Subresource};
use crate::kinds::table::{age, name};
use crate::schema::json::{ensure_object, is_non_empty_list, items, remove, set_default};
use crate::schema::normalize::normalize_fields;
use crate::schema::{self, document, strict};
use crate::validate::{Causes, autoscaler};

const fn status_subresource(version: &'static str) -> Subresource {
    Subresource {
        version,
        ..super::status_subresource("autoscaling", "HorizontalPodAutoscaler")
    }
}

pub(super) const V2: Kind = Kind {
    group: "autoscaling",
    version: "v2",
    kind: "HorizontalPodAutoscaler",
    plural: "horizontalpodautoscalers",
    singular: "horizontalpodautoscaler",
    short_names: &["hpa"],
    categories: &["all"],
    namespaced: true,
    verbs: VERBS,
    subresources: &[status_subresource("v2")],
    columns: &[
        NAME_COLUMN,
        text_column("Reference", "What it scales"),
        text_column("Targets", "Current / target usage"),
        text_column("MinPods", "Minimum number of replicas"),
        text_column("MaxPods", "Maximum number of replicas"),
        integer_column("Replicas", "Current number of replicas"),
        AGE_COLUMN,
    ],
    cells,
    selectable_fields: &[],
    rules: Rules {
        set_defaults,
        validate: autoscaler::autoscaler,
        ..Rules::DEFAULT
    },
};

pub(super) const V1: Kind = Kind {
    version: "v1",
    subresources: &[status_subresource("v1")],
    rules: Rules {
        set_defaults: |object| {
            from_v1(object);
            set_defaults(object);
        },
        validate: validate_v1,
        translate_stored: Some(to_v1),
        translate_sent: Some(from_v1),
        ..V2.rules
    },
    ..V2
};

fn set_defaults(object: &mut Value) {
    let spec = ensure_object(object, "spec");
    set_default(spec, "minReplicas", 1);
    if !is_non_empty_list(&spec["metrics"]) {
        spec["metrics"] = json!([cpu_metric(&json!(80))]);
    }
    if let Some(behavior) = spec.get_mut("behavior").filter(|value| value.is_object()) {
        set_behavior_defaults(behavior);
    }
}

/// As in Kubernetes, the window for scaling down is left to the controller.
fn set_behavior_defaults(behavior: &mut Value) {
    let policy = |unit, value| json!({"type": unit, "value": value, "periodSeconds": 15});
    let up = ensure_object(behavior, "scaleUp");
    set_default(up, "stabilizationWindowSeconds", 0);
    set_default(up, "selectPolicy", "Max");
    set_default(up, "policies", [policy("Pods", 4), policy("Percent", 100)]);
    let down = ensure_object(behavior, "scaleDown");
    set_default(down, "selectPolicy", "Max");
    set_default(down, "policies", [policy("Percent", 100)]);
}

/// A CPU utilization metric with this target, in the format of version 2. Version 1 can express only this metric.
fn cpu_metric(percent: &Value) -> Value {
    let target = json!({"type": "Utilization", "averageUtilization": percent});
    json!({"type": "Resource", "resource": {"name": "cpu", "target": target}})
}

/// The field in which version 1 has the target of the CPU metric.
const CPU_TARGET_FIELD: &str = "targetCPUUtilizationPercentage";
/// Pairs of a field that exists only in version 2, and the annotation in which version 1 shows that field. Kubernetes
/// uses the same annotations.
const FIELDS_AS_ANNOTATIONS: [(&str, &str); 2] = [
    ("metrics", "autoscaling.alpha.kubernetes.io/metrics"),
    ("behavior", "autoscaling.alpha.kubernetes.io/behavior"),
];

/// Reads the value of a field of the spec from its annotation, with the limits and checks of a request's body.
fn parse_annotation(field: &str, text: &str) -> Result<Value, String> {
    let spec_type = schema::find("api.autoscaling.v2.HorizontalPodAutoscalerSpec");
    let spec_type = spec_type.expect("the table has the types of all served kinds");
    let document = document::from_json(text.as_bytes()).map_err(|error| error.to_string())?;
    let mut spec = Value::from_iter([(field, document.value)]);
    if let Some(problem) = strict::check(&spec, spec_type).into_iter().next() {
        return Err(problem.message);
    }
    normalize_fields(&mut spec, spec_type);
    Ok(spec[field].take())
}

/// Validates an object that [`from_v1`] has translated.
fn validate_v1(object: &Value, causes: &mut Causes) {
    for (field, annotation) in FIELDS_AS_ANNOTATIONS {
        let text = object["metadata"]["annotations"][annotation].as_str();
        if let Some(Err(reason)) = text.map(|text| parse_annotation(field, text)) {
            let detail = format!("must be spec.{field} of autoscaling/v2, as JSON: {reason}");
            causes.forbidden(format!("metadata.annotations[{annotation}]"), &detail);
        }
    }
    (V2.rules.validate)(object, causes);
}

/// Translates an object from version 1 to version 2. An object that is already in version 2 is unchanged.
fn from_v1(object: &mut Value) {
    object["apiVersion"] = "autoscaling/v2".into();
    let percent = object["spec"][CPU_TARGET_FIELD].clone();
    remove(ensure_object(object, "spec"), CPU_TARGET_FIELD);
    for (field, annotation) in FIELDS_AS_ANNOTATIONS {
        let text = object["metadata"]["annotations"][annotation].as_str();
        // An invalid annotation stays, so that `validate_v1` reports it.
        if let Some(Ok(value)) = text.map(|text| parse_annotation(field, text)) {
            object["spec"][field] = value;
            remove(&mut object["metadata"]["annotations"], annotation);
        }
    }
    if !percent.is_null() {
        let other_metrics = object["spec"]["metrics"].as_array().cloned();
        let mut metrics = vec![cpu_metric(&percent)];
        metrics.extend(other_metrics.unwrap_or_default());
        object["spec"]["metrics"] = metrics.into();
    }
}

/// Translates a stored object for a client of version 1.
fn to_v1(object: &mut Value) {
    object["apiVersion"] = "autoscaling/v1".into();
    let is_cpu = |metric: &Value| {
        let (resource, target) = (&metric["resource"], &metric["resource"]["target"]);
        resource["name"] == "cpu" && !target["averageUtilization"].is_null()
    };
    let mut metrics = object["spec"]["metrics"]
        .as_array()
        .cloned()
        .unwrap_or_default();
    if let Some(index) = metrics.iter().position(is_cpu) {
        let cpu = metrics.remove(index);
        object["spec"][CPU_TARGET_FIELD] = cpu["resource"]["target"]["averageUtilization"].clone();
    }
    object["spec"]["metrics"] = metrics.into();
    for (field, annotation) in FIELDS_AS_ANNOTATIONS {
        let value = object["spec"][field].take();
        remove(&mut object["spec"], field);
        if is_non_empty_list(&value) || value.is_object() {
            ensure_object(&mut object["metadata"], "annotations")[annotation] =
                value.to_string().into();
        }
    }
    if object["status"].is_object() {
        let status = &mut object["status"];
        let current_metrics = status["currentMetrics"].take();
        let cpu_percent = current_metrics
            .as_array()
            .into_iter()
            .flatten()
            .find_map(|metric| {
                let resource = &metric["resource"];
                let cpu_percent = resource["current"]["averageUtilization"].as_i64()?;
                (resource["name"] == "cpu").then_some(cpu_percent)
            });
        for field in ["currentMetrics", "conditions"] {
            remove(status, field);
        }
        set_default(status, "currentReplicas", 0);
        if let Some(cpu_percent) = cpu_percent {
            status["currentCPUUtilizationPercentage"] = cpu_percent.into();
        }
    }
}

/// The maximum number of metrics that `kubectl get` shows.
const METRICS_SHOWN_MAX: usize = 2;

fn cells(object: &Value, now: Timestamp) -> Vec<Value> {
    let (spec, target) = (&object["spec"], &object["spec"]["scaleTargetRef"]);
    let target_field = |field: &str| target[field].as_str().unwrap_or_default();
    let number_as_text = |value: &Value| json!(value.as_i64().unwrap_or_default().to_string());
    vec![
        name(object),
        json!(format!("{}/{}", target_field("kind"), target_field("name"))),
        json!(targets_cell(object)),
        number_as_text(&spec["minReplicas"]),
        number_as_text(&spec["maxReplicas"]),
        json!(object["status"]["currentReplicas"].as_i64().unwrap_or(0)),
        age(object, now),
    ]
}

/// The cell of the column `Targets`, for example `cpu: 12%/80%`.
fn targets_cell(object: &Value) -> String {
    let metrics = items(&object["spec"]["metrics"]);
    let statuses = items(&object["status"]["currentMetrics"]);
    let shown = metrics.iter().take(METRICS_SHOWN_MAX);
    let summary: Vec<_> = shown.map(|metric| target_text(metric, statuses)).collect();
    let summary = summary.join(", ");
    match metrics.len().saturating_sub(METRICS_SHOWN_MAX) {
        0 => summary,
        more => format!("{summary} + {more} more..."),
    }
}

/// The current value and the target of one metric. `statuses` are the current values of all metrics.
fn target_text(metric: &Value, statuses: &[Value]) -> String {
    const SOURCES: [&str; 5] = [
        "resource",
        "containerResource",
        "pods",
        "object",
        "external",
    ];
    const IDENTIFYING_FIELDS: [&str; 4] = ["name", "container", "metric", "describedObject"];
    let Some(source) = SOURCES.into_iter().find(|name| metric[name].is_object()) else {
        return "<unknown type>".to_owned();
    };
    let (spec, target) = (&metric[source], &metric[source]["target"]);
    let is_same_metric = |status: &&Value| {
        IDENTIFYING_FIELDS
            .iter()
            .all(|field| status[field] == spec[field])
    };
    let mut statuses = statuses.iter().map(|status| &status[source]);
    let status = statuses.find(is_same_metric).unwrap_or(&Value::Null);
    let field = ["averageUtilization", "averageValue"]
        .into_iter()
        .find(|field| !target[field].is_null());
    let field = field.unwrap_or("value");
    let text = |amounts: &Value| match &amounts[field] {
        Value::Number(percent) => format!("{percent}%"),
        Value::String(quantity) => quantity.clone(),
        _ => "<unknown>".to_owned(),
    };
    let amounts = format!("{}/{}", text(&status["current"]), text(target));
    match spec["name"].as_str() {
        Some(resource) => format!("{resource}: {amounts}"),
        None if field == "averageValue" && source != "pods" => format!("{amounts} (avg)"),
        None => amounts,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn translation_to_and_from_version_1_loses_nothing() {
        let target = json!({"kind": "Deployment", "name": "web"});
        let v1_object = json!({"metadata": {"name": "a"}, "apiVersion": "autoscaling/v1",
            "spec": {"scaleTargetRef": target, "maxReplicas": 3, CPU_TARGET_FIELD: 60}});
        let mut object = v1_object.clone();
        from_v1(&mut object);
        assert_eq!(object["spec"]["metrics"], json!([cpu_metric(&json!(60))]));
        let memory = json!({"type": "Resource", "resource": {"name": "memory", "target": {"type": "AverageValue", "averageValue": "1Gi"}}});
        object["spec"]["metrics"] = json!([memory, cpu_metric(&json!(60))]);
        object["spec"]["behavior"] = json!({"scaleDown": {"selectPolicy": "Disabled"}});
        object["status"] = json!({"desiredReplicas": 2, "conditions": [], "currentMetrics": [
            {"type": "Resource", "resource": {"name": "cpu", "current": {"averageUtilization": 7}}}]});
        let stored = object.clone();
        to_v1(&mut object);
        assert_eq!(object["spec"], v1_object["spec"]);
        assert_eq!(
            object["status"],
            json!({"desiredReplicas": 2, "currentReplicas": 0, "currentCPUUtilizationPercentage": 7})
        );
        from_v1(&mut object);
        assert_eq!(
            object["spec"]["metrics"],
            json!([cpu_metric(&json!(60)), memory])
        );
        assert_eq!(object["spec"]["behavior"], stored["spec"]["behavior"]);
        assert_eq!(object["metadata"]["annotations"], json!({}));
    }

    /// Regression test: any JSON became a part of the spec, even if it made the stored object unreadable.
    #[test]
    fn json_in_an_annotation_is_checked_like_a_body() {
        let [(_, metrics), (_, behavior)] = FIELDS_AS_ANNOTATIONS;
        for (annotation, text, reason) in [
            (metrics, "[".repeat(127) + &"]".repeat(127), "Too deep"),
            (metrics, json!(vec![0; 60_000]).to_string(), "Too many"),
            (behavior, r#"{"x":1}"#.to_owned(), "unknown field"),
            (behavior, "5".to_owned(), "number"),
        ] {
            let mut object = json!({"metadata": {"annotations": {annotation: text}}});
            from_v1(&mut object);
            assert_eq!(object["spec"], json!({}));
            let mut causes = Causes::default();
            (V1.rules.validate)(&object, &mut causes);
            let errors = causes.to_string();
            assert!(
                errors.contains(annotation) && errors.contains(reason),
                "{errors}"
            );
        }
    }

    #[test]
    fn targets_are_shown_in_kubectls_format() {
        let mut object = json!({"spec": {"metrics": [cpu_metric(&json!(80))]}});
        assert_eq!(targets_cell(&object), "cpu: <unknown>/80%");
        object["status"]["currentMetrics"] = json!([{"type": "Resource", "resource": {"name": "cpu", "current": {"averageUtilization": 7}}}]);
        assert_eq!(targets_cell(&object), "cpu: 7%/80%");
        let metric = json!({"name": "m"});
        object["spec"]["metrics"] = json!([
            {"type": "Pods", "pods": {"metric": metric, "target": {"averageValue": "500m"}}},
            {"type": "External", "external": {"metric": metric, "target": {"averageValue": "6"}}},
            {"type": "Object", "object": {"metric": metric, "target": {"value": "5"}}},
        ]);
        object["status"]["currentMetrics"] =
            json!([{"type": "Pods", "pods": {"metric": metric, "current": {"averageValue": "2"}}}]);
        assert_eq!(
            targets_cell(&object),
            "2/500m, <unknown>/6 (avg) + 1 more..."
        );
    }
}
