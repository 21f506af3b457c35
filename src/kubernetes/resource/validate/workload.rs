//! Validates long-running workloads, such as Deployments and StatefulSets, and also PodDisruptionBudgets.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Volume;
use serde::Deserialize;
use serde_json::{Value, json};

use super::fields::{check_one_of, items_with_paths};
use super::pod;
use super::{Causes, check_annotations, check_labels, check_name, check_non_negative};
use crate::cache::pods::{MAY_RUN_TWICE, is_private};
use crate::cache::templates::{HASH_LABEL, REVISION_LABEL};
use crate::request::names;
use crate::schema::json::items;
use crate::selector::Labels;

/// Validates an `apps/v1 Deployment`.
pub(crate) fn deployment(object: &Value, causes: &mut Causes) {
    let spec = &object["spec"];
    let selector = check_common_spec(spec, "deployment", causes);
    forbid_hash_label(
        spec,
        selector,
        HASH_LABEL,
        "ReplicaSet of a Deployment",
        causes,
    );
    check_non_negative(spec, "spec", "revisionHistoryLimit", causes);
    check_deployment_strategy(&spec["strategy"], causes);
    let min_ready_seconds = spec["minReadySeconds"].as_i64().unwrap_or(0);
    if spec["progressDeadlineSeconds"]
        .as_i64()
        .is_some_and(|deadline| deadline <= min_ready_seconds)
    {
        let value = &spec["progressDeadlineSeconds"];
        causes.invalid(
            "spec.progressDeadlineSeconds",
            value,
            "must be greater than minReadySeconds",
        );
    }
}

/// Refuses a selector that uses `label`, which the controller sets to a hash of the pod template. Kubernetes accepts
/// such a selector, and then creates objects forever, because no new object matches the selector. `labelled_object`
/// says, for the error message, which objects get the label.
fn forbid_hash_label(
    spec: &Value,
    selector: Option<Labels>,
    label: &str,
    labelled_object: &str,
    causes: &mut Causes,
) {
    if selector.is_some_and(|selector| selector.has_requirement_on(label)) {
        let detail = format!(
            "may not select by the label {label}: each {labelled_object} gets its own value for this label"
        );
        causes.own(|causes| causes.invalid("spec.selector", &spec["selector"], &detail));
    }
}

/// Validates an `apps/v1 ReplicaSet`.
pub fn replica_set(object: &Value, causes: &mut Causes) {
    check_common_spec(&object["spec"], "replicaset", causes);
}

/// Validates a `v1 ReplicationController`. Its selector is a plain map of labels.
pub(crate) fn replication_controller(object: &Value, causes: &mut Causes) {
    let mut spec = object["spec"].clone();
    if spec["selector"]
        .as_object()
        .is_none_or(serde_json::Map::is_empty)
    {
        causes.required("spec.selector", "");
        return;
    }
    spec["selector"] = json!({ "matchLabels": spec["selector"] });
    check_common_spec(&spec, "replicationcontroller", causes);
}

/// Validates an `apps/v1 DaemonSet`.
pub fn daemon_set(object: &Value, causes: &mut Causes) {
    let spec = &object["spec"];
    let selector = check_common_spec(spec, "daemonset", causes);
    forbid_hash_label(spec, selector, REVISION_LABEL, "revision", causes);
    check_non_negative(spec, "spec", "revisionHistoryLimit", causes);
    let strategy = &spec["updateStrategy"];
    check_one_of(
        strategy,
        "spec.updateStrategy",
        "type",
        &["RollingUpdate", "OnDelete"],
        causes,
    );
    let rolling_update = &strategy["rollingUpdate"];
    if strategy["type"] != "RollingUpdate" || rolling_update.is_null() {
        return;
    }
    let path = "spec.updateStrategy.rollingUpdate";
    let surge = check_count_or_percent(rolling_update, path, "maxSurge", causes);
    let unavailable = check_count_or_percent(rolling_update, path, "maxUnavailable", causes);
    match (surge, unavailable) {
        (Some(0), Some(0)) => {
            let detail = "cannot be 0 when maxSurge is 0";
            causes.required(format!("{path}.maxUnavailable"), detail);
        }
        (Some(1..), Some(1..)) => {
            let detail = "may not be set when maxUnavailable is non-zero";
            causes.invalid(
                format!("{path}.maxSurge"),
                &rolling_update["maxSurge"],
                detail,
            );
        }
        _ => {}
    }
}

/// Warns if a StatefulSet has [`MAY_RUN_TWICE`] without effect, unless the stored one had the same warning.
pub(crate) fn stateful_set_warnings(object: &Value, current: Option<&Value>) -> Vec<String> {
    let warning = |set: &Value| {
        let setting = |object: &Value| object["metadata"]["annotations"][MAY_RUN_TWICE] == "true";
        if !setting(&set["spec"]["template"]) {
            return setting(set).then(|| format!("metadata.annotations[{MAY_RUN_TWICE}]: has no effect here; move it to spec.template.metadata.annotations"));
        }
        let spec = with_pvc_volumes(&set["spec"]);
        let volumes = items(&spec["template"]["spec"]["volumes"]);
        let shared = volumes
            .iter()
            .find(|it| !Volume::deserialize(*it).is_ok_and(|it| is_private(&it)))?;
        Some(format!(
            "spec.template.metadata.annotations[{MAY_RUN_TWICE}]: has no effect, because two pods could write to the volume {}. \
             With a local claim, the pods need no leader anyway",
            shared["name"]
        ))
    };
    let earlier = current.and_then(warning);
    Vec::from_iter(warning(object).filter(|it| Some(it) != earlier.as_ref()))
}

/// Validates an `apps/v1 StatefulSet`.
pub fn stateful_set(object: &Value, causes: &mut Causes) {
    let spec = &with_pvc_volumes(&object["spec"]);
    let selector = check_common_spec(spec, "statefulset", causes);
    forbid_hash_label(spec, selector, REVISION_LABEL, "revision", causes);
    check_one_of(
        spec,
        "spec",
        "podManagementPolicy",
        &["OrderedReady", "Parallel"],
        causes,
    );
    let strategy = &spec["updateStrategy"];
    check_one_of(
        strategy,
        "spec.updateStrategy",
        "type",
        &["RollingUpdate", "OnDelete"],
        causes,
    );
    let path = "spec.updateStrategy.rollingUpdate";
    check_non_negative(&strategy["rollingUpdate"], path, "partition", causes);
    let unavailable = &strategy["rollingUpdate"]["maxUnavailable"];
    if !unavailable.is_null()
        && check_count_or_percent(&strategy["rollingUpdate"], path, "maxUnavailable", causes)
            == Some(0)
    {
        causes.invalid(format!("{path}.maxUnavailable"), unavailable, "cannot be 0");
    }
    check_non_negative(&spec["ordinals"], "spec.ordinals", "start", causes);
    let retention = &spec["persistentVolumeClaimRetentionPolicy"];
    let path = "spec.persistentVolumeClaimRetentionPolicy";
    for field in ["whenDeleted", "whenScaled"] {
        check_one_of(retention, path, field, &["Retain", "Delete"], causes);
    }
    for (path, claim) in items_with_paths(spec, "spec", "volumeClaimTemplates") {
        let name = claim["metadata"]["name"].as_str().unwrap_or_default();
        if name.is_empty() {
            causes.required(format!("{path}.metadata.name"), "");
        } else {
            check_name(
                causes,
                format!("{path}.metadata.name"),
                name,
                names::dns_label_error,
            );
        }
        super::storage::check_pvc_spec(&claim["spec"], &format!("{path}.spec"), causes);
    }
}

/// Returns a copy of `spec` whose pod template has a volume for each item of `volumeClaimTemplates`, so that the
/// containers may mount these volumes.
fn with_pvc_volumes(spec: &Value) -> Value {
    let mut spec = spec.clone();
    let claims = items(&spec["volumeClaimTemplates"]).iter();
    let names = claims.filter_map(|claim| claim["metadata"]["name"].as_str());
    // Of several templates with one name, only the last is used.
    let names: BTreeSet<String> = names.map(str::to_owned).collect();
    if names.is_empty() {
        return spec;
    }
    let pod = &mut spec["template"]["spec"];
    let volumes = pod["volumes"].as_array().cloned().unwrap_or_default();
    let other_volumes = volumes
        .into_iter()
        .filter(|volume| !names.contains(volume["name"].as_str().unwrap_or_default()));
    let claim_volumes = names.iter().map(|name| {
        let claim = json!({ "claimName": name });
        json!({"name": name, "persistentVolumeClaim": claim})
    });
    pod["volumes"] = other_volumes.chain(claim_volumes).collect();
    spec
}

/// Validates a change of a StatefulSet. Fields that affect the identity of its pods are immutable.
pub(crate) fn stateful_set_update(new: &Value, current: &Value, causes: &mut Causes) {
    const MUTABLE_FIELDS: [&str; 8] = [
        "replicas",
        "ordinals",
        "template",
        "updateStrategy",
        "revisionHistoryLimit",
        "persistentVolumeClaimRetentionPolicy",
        "minReadySeconds",
        "status",
    ];
    let immutable_part = |object: &Value| {
        let mut spec = object["spec"].clone();
        if let Some(fields) = spec.as_object_mut() {
            fields.retain(|field, _| !MUTABLE_FIELDS.contains(&field.as_str()));
        }
        spec
    };
    if immutable_part(new) != immutable_part(current) {
        let detail = "updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template', \
            'updateStrategy', 'revisionHistoryLimit', 'persistentVolumeClaimRetentionPolicy' and 'minReadySeconds' are \
            forbidden";
        causes.forbidden("spec", detail);
    }
}

/// Validates a `policy/v1 PodDisruptionBudget`.
pub(crate) fn disruption_budget(object: &Value, causes: &mut Causes) {
    let spec = &object["spec"];
    if !spec["minAvailable"].is_null() && !spec["maxUnavailable"].is_null() {
        let detail = "minAvailable and maxUnavailable cannot be both set";
        causes.invalid("spec", spec, detail);
    }
    for field in ["minAvailable", "maxUnavailable"] {
        if !spec[field].is_null() {
            check_count_or_percent(spec, "spec", field, causes);
        }
    }
    if !spec["selector"].is_null()
        && let Err(error) = Labels::from_json(&spec["selector"])
    {
        causes.invalid("spec.selector", &spec["selector"], &error.to_string());
    }
    let policies = ["IfHealthyBudget", "AlwaysAllow"];
    check_one_of(
        spec,
        "spec",
        "unhealthyPodEvictionPolicy",
        &policies,
        causes,
    );
}

/// Validates a field that holds a count or a percentage. Returns the number, such as 25 for `"25%"`.
fn check_count_or_percent(
    object: &Value,
    path: &str,
    field: &str,
    causes: &mut Causes,
) -> Option<i64> {
    let value = &object[field];
    let amount = parse_count_or_percent(value);
    match amount {
        None => {
            let detail = "a valid percent string must be a numeric string followed by an ending '%' (e.g. '1%',  or '93%', regex used for validation is '[0-9]+%')";
            causes.invalid(format!("{path}.{field}"), value, detail);
        }
        Some(number) if number < 0 => {
            let detail = "must be greater than or equal to 0";
            causes.invalid(format!("{path}.{field}"), value, detail);
        }
        Some(percent) if value.is_string() && percent > 100 => {
            let detail = "must not be greater than 100%";
            causes.invalid(format!("{path}.{field}"), value, detail);
        }
        Some(_) => {}
    }
    amount
}

/// Checks that a workload's selector does not change. A new selector might not match the workload's existing pods.
pub(crate) fn check_selector_unchanged(new: &Value, current: &Value, causes: &mut Causes) {
    let selector = &new["spec"]["selector"];
    if *selector != current["spec"]["selector"] {
        causes.invalid("spec.selector", selector, "field is immutable");
    }
}

/// Validates the fields that all workloads have: the counts, the selector and the pod template. Returns the selector if
/// the selector is valid.
fn check_common_spec(spec: &Value, kind: &str, causes: &mut Causes) -> Option<Labels> {
    check_non_negative(spec, "spec", "replicas", causes);
    check_non_negative(spec, "spec", "minReadySeconds", causes);
    let selector = check_selector(spec, kind, causes);
    check_long_running_template(&spec["template"], selector.as_ref(), causes);
    selector
}

/// Checks `spec.selector`, and returns the parsed selector if it is valid. `kind` is used only in error messages.
pub(super) fn check_selector(spec: &Value, kind: &str, causes: &mut Causes) -> Option<Labels> {
    let selector = &spec["selector"];
    if selector.is_null() {
        causes.required("spec.selector", "");
        return None;
    }
    match Labels::from_json(selector) {
        Ok(parsed) if parsed.is_everything() => {
            let detail = format!("empty selector is invalid for {kind}");
            causes.invalid("spec.selector", selector, &detail);
            None
        }
        Ok(parsed) => Some(parsed),
        Err(error) => {
            causes.invalid("spec.selector", selector, &error.to_string());
            None
        }
    }
}

/// Validates the pod template of a long-running workload.
fn check_long_running_template(template: &Value, selector: Option<&Labels>, causes: &mut Causes) {
    check_pod_template(template, "spec.template", selector, &["Always"], causes);
    if !template["spec"]["activeDeadlineSeconds"].is_null() {
        let detail = "activeDeadlineSeconds in ReplicaSet is not Supported";
        causes.forbidden("spec.template.spec.activeDeadlineSeconds", detail);
    }
}

/// Validates a `v1 PodTemplate`.
pub(crate) fn pod_template_object(object: &Value, causes: &mut Causes) {
    let restart_policies = ["Always", "Never", "OnFailure"];
    check_pod_template(
        &object["template"],
        "template",
        None,
        &restart_policies,
        causes,
    );
}

/// Validates the `PodTemplateSpec` at `path`. Its labels must match `selector`, and its restart policy must be in
/// `restart_policies`.
pub(super) fn check_pod_template(
    template: &Value,
    path: &str,
    selector: Option<&Labels>,
    restart_policies: &[&str],
    causes: &mut Causes,
) {
    let pod_labels = &template["metadata"]["labels"];
    if selector.is_some_and(|selector| !selector.matches_json(pod_labels)) {
        let reported_labels = if pod_labels.is_null() {
            json!({})
        } else {
            pod_labels.clone()
        };
        let detail = "`selector` does not match template `labels`";
        causes.invalid(format!("{path}.metadata.labels"), &reported_labels, detail);
    }
    check_labels(pod_labels, &format!("{path}.metadata.labels"), causes);
    let pod_annotations = &template["metadata"]["annotations"];
    check_annotations(
        pod_annotations,
        &format!("{path}.metadata.annotations"),
        causes,
    );
    let spec = &template["spec"];
    pod::check_spec(spec, &format!("{path}.spec"), causes);
    if !restart_policies
        .iter()
        .any(|policy| spec["restartPolicy"] == *policy)
    {
        let path = format!("{path}.spec.restartPolicy");
        causes.not_supported(path, &spec["restartPolicy"], restart_policies);
    }
}

fn check_deployment_strategy(strategy: &Value, causes: &mut Causes) {
    match strategy["type"].as_str() {
        Some("Recreate") => {
            if !strategy["rollingUpdate"].is_null() {
                let detail = "may not be specified when strategy `type` is 'Recreate'";
                causes.forbidden("spec.strategy.rollingUpdate", detail);
            }
        }
        Some("RollingUpdate") => {
            check_deployment_rolling_update(&strategy["rollingUpdate"], causes);
        }
        _ => causes.not_supported(
            "spec.strategy.type",
            &strategy["type"],
            &["Recreate", "RollingUpdate"],
        ),
    }
}

fn check_deployment_rolling_update(rolling_update: &Value, causes: &mut Causes) {
    let path = |field: &str| format!("spec.strategy.rollingUpdate.{field}");
    let mut check_field = |field: &str| {
        let value = &rolling_update[field];
        let amount = parse_count_or_percent(value);
        match amount {
            None => {
                let detail = "a valid percent string must be a numeric string followed by an ending '%' (e.g. '1%',  or '93%', regex used for validation is '[0-9]+%')";
                causes.invalid(path(field), value, detail);
            }
            Some(number) if number < 0 => {
                causes.invalid(path(field), value, "must be greater than or equal to 0");
            }
            Some(_) => {}
        }
        amount
    };
    let (unavailable, surge) = (check_field("maxUnavailable"), check_field("maxSurge"));
    if unavailable == Some(0) && surge == Some(0) {
        let detail = "may not be 0 when `maxSurge` is 0";
        causes.invalid(
            path("maxUnavailable"),
            &rolling_update["maxUnavailable"],
            detail,
        );
    }
    let is_percent = rolling_update["maxUnavailable"].is_string();
    if is_percent && unavailable.is_some_and(|percent| percent > 100) {
        let detail = "must not be greater than 100%";
        causes.invalid(
            path("maxUnavailable"),
            &rolling_update["maxUnavailable"],
            detail,
        );
    }
}

/// Parses a count or a percentage. Both `25` and `"25%"` give 25.
fn parse_count_or_percent(value: &Value) -> Option<i64> {
    match value {
        Value::String(text) => {
            let digits = text.strip_suffix('%')?;
            let is_numeric = digits.bytes().all(|b| b.is_ascii_digit());
            digits.parse().ok().filter(|_| is_numeric)
        }
        other => other.as_i64(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::defaults;

    fn valid_deployment() -> Value {
        let mut object = json!({"metadata": {"name": "web"}, "spec": {
            "selector": {"matchLabels": {"app": "web"}},
            "template": {
                "metadata": {"labels": {"app": "web"}},
                "spec": {"containers": [{"name": "c", "image": "i"}]},
            },
        }});
        defaults::deployment(&mut object);
        object
    }

    #[test]
    fn errors_name_the_invalid_field_and_the_reason() {
        let cases = [
            ("/spec/replicas", json!(3), ""),
            (
                "/spec/replicas",
                json!(-1),
                "spec.replicas: Invalid value: -1: must be greater than or equal to 0",
            ),
            (
                "/spec/selector",
                json!(null),
                "spec.selector: Required value",
            ),
            (
                "/spec/selector",
                json!({}),
                "spec.selector: Invalid value: {}: empty selector is invalid for deployment",
            ),
            (
                "/spec/selector/matchLabels",
                json!({"app": "api"}),
                "spec.template.metadata.labels: Invalid value: {\"app\":\"web\"}: `selector` does not match template `labels`",
            ),
            (
                "/spec/template/metadata",
                json!({"labels": {"app": "web"}, "annotations": {"/x": ""}}),
                "spec.template.metadata.annotations: Invalid value: \"/x\": prefix part must be non-empty",
            ),
            (
                "/spec/template/spec/restartPolicy",
                json!("Never"),
                "spec.template.spec.restartPolicy: Unsupported value: \"Never\": supported values: \"Always\"",
            ),
            (
                "/spec/progressDeadlineSeconds",
                json!(0),
                "spec.progressDeadlineSeconds: Invalid value: 0: must be greater than minReadySeconds",
            ),
            (
                "/spec/strategy/type",
                json!("Blue"),
                "spec.strategy.type: Unsupported value: \"Blue\": supported values: \"Recreate\", \"RollingUpdate\"",
            ),
            (
                "/spec/strategy/type",
                json!("Recreate"),
                "spec.strategy.rollingUpdate: Forbidden: may not be specified when strategy `type` is 'Recreate'",
            ),
            (
                "/spec/strategy/rollingUpdate",
                json!({"maxSurge": 0, "maxUnavailable": "0%"}),
                "spec.strategy.rollingUpdate.maxUnavailable: Invalid value: \"0%\": may not be 0 when `maxSurge` is 0",
            ),
            (
                "/spec/strategy/rollingUpdate/maxUnavailable",
                json!("101%"),
                "spec.strategy.rollingUpdate.maxUnavailable: Invalid value: \"101%\": must not be greater than 100%",
            ),
        ];
        for (pointer, value, expected) in cases {
            let mut object = valid_deployment();
            *object.pointer_mut(pointer).unwrap() = value.clone();
            let mut causes = Causes::default();
            deployment(&object, &mut causes);
            assert_eq!(causes.to_string(), expected, "{pointer} = {value}");
        }
    }

    /// Kubernetes accepts such a Deployment, and then creates ReplicaSets forever.
    #[test]
    fn a_deployment_may_not_select_by_the_template_hash_label() {
        let labels = json!({"app": "web", HASH_LABEL: "x"});
        for selector in [
            json!({ "matchLabels": labels }),
            json!({"matchExpressions": [{"key": HASH_LABEL, "operator": "Exists"}]}),
        ] {
            let mut object = valid_deployment();
            object["spec"]["selector"] = selector;
            object["spec"]["template"]["metadata"]["labels"] = labels.clone();
            let mut causes = Causes::default();
            deployment(&object, &mut causes);
            let fields: Vec<_> = causes.iter().map(|cause| cause.field.as_str()).collect();
            assert_eq!(fields, ["spec.selector"], "{causes}");
            let mut causes = Causes::default();
            replica_set(&object, &mut causes);
            assert!(
                causes.is_empty(),
                "a ReplicaSet may select by the hash label: {causes}"
            );
        }
    }

    #[test]
    fn a_percentage_must_be_digits_followed_by_a_percent_sign() {
        for (value, number) in [
            (json!(2), Some(2)),
            (json!("25%"), Some(25)),
            (json!("25"), None),
            (json!("+5%"), None),
            (json!("%"), None),
            (json!(null), None),
        ] {
            assert_eq!(parse_count_or_percent(&value), number, "{value}");
        }
    }

    #[test]
    fn containers_of_a_stateful_set_may_mount_its_volume_claims() {
        let mut object = valid_deployment();
        let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
        let claim = json!({"metadata": {"name": "data"}, "spec": spec});
        object["spec"]["volumeClaimTemplates"] = json!([claim]);
        for (volume_name, expected) in [
            ("data", ""),
            (
                "other",
                "spec.template.spec.containers[0].volumeMounts[0].name: Not found: \"other\"",
            ),
        ] {
            let mounts = json!([{"name": volume_name, "mountPath": "/data"}]);
            object["spec"]["template"]["spec"]["containers"][0]["volumeMounts"] = mounts;
            let mut causes = Causes::default();
            stateful_set(&object, &mut causes);
            assert_eq!(causes.to_string(), expected);
        }
    }

    #[test]
    fn the_selector_is_immutable() {
        let (current, mut new) = (valid_deployment(), valid_deployment());
        let mut causes = Causes::default();
        check_selector_unchanged(&new, &current, &mut causes);
        assert!(causes.is_empty());
        new["spec"]["selector"]["matchLabels"]["app"] = json!("api");
        check_selector_unchanged(&new, &current, &mut causes);
        assert_eq!(
            causes.to_string(),
            "spec.selector: Invalid value: {\"matchLabels\":{\"app\":\"api\"}}: field is immutable"
        );
    }
}
