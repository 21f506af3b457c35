//! Kubernetes' defaults for Deployments, ReplicaSets, ReplicationControllers, DaemonSets, StatefulSets and Secrets. The
//! defaults of other kinds are in `defaults/`.

pub(crate) mod batch;
pub mod pod;
pub(crate) mod pod_resources;
pub(crate) mod service;
pub(crate) mod storage;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::schema::json::{ensure_object, items_mut, set_default};

/// Sets the defaults of a Deployment.
pub(super) fn deployment(object: &mut Value) {
    let spec = ensure_object(object, "spec");
    set_default(spec, "replicas", 1);
    set_default(spec, "revisionHistoryLimit", 10);
    set_default(spec, "progressDeadlineSeconds", 600);
    let strategy = ensure_object(spec, "strategy");
    set_default(strategy, "type", "RollingUpdate");
    if strategy["type"] == "RollingUpdate" {
        let rolling_update = ensure_object(strategy, "rollingUpdate");
        set_default(rolling_update, "maxUnavailable", "25%");
        set_default(rolling_update, "maxSurge", "25%");
    }
    set_template_defaults(spec);
}

/// Sets the defaults of a ReplicaSet.
pub(super) fn replica_set(object: &mut Value) {
    let spec = ensure_object(object, "spec");
    set_default(spec, "replicas", 1);
    set_template_defaults(spec);
}

/// Sets the defaults of a ReplicationController. If its selector or its own labels are empty, they default to the
/// labels of the pod template.
pub(super) fn replication_controller(object: &mut Value) {
    replica_set(object);
    let labels = object["spec"]["template"]["metadata"]["labels"].clone();
    let is_empty = |map: &Value| map.as_object().is_none_or(serde_json::Map::is_empty);
    if is_empty(&labels) {
        return;
    }
    if is_empty(&object["spec"]["selector"]) {
        object["spec"]["selector"] = labels.clone();
    }
    if is_empty(&object["metadata"]["labels"]) {
        object["metadata"]["labels"] = labels;
    }
}

/// Sets the defaults of a DaemonSet.
pub(super) fn daemon_set(object: &mut Value) {
    let spec = ensure_object(object, "spec");
    set_default(spec, "revisionHistoryLimit", 10);
    let strategy = ensure_object(spec, "updateStrategy");
    set_default(strategy, "type", "RollingUpdate");
    if strategy["type"] == "RollingUpdate" {
        let rolling_update = ensure_object(strategy, "rollingUpdate");
        set_default(rolling_update, "maxUnavailable", 1);
        set_default(rolling_update, "maxSurge", 0);
    }
    set_template_defaults(spec);
}

/// Sets the defaults of a StatefulSet.
pub(super) fn stateful_set(object: &mut Value) {
    let spec = ensure_object(object, "spec");
    set_default(spec, "replicas", 1);
    set_default(spec, "revisionHistoryLimit", 10);
    set_default(spec, "podManagementPolicy", "OrderedReady");
    let strategy = ensure_object(spec, "updateStrategy");
    // As in Kubernetes, a strategy that names only its type stays so.
    if strategy["type"].is_null()
        || strategy["type"] == "RollingUpdate" && strategy["rollingUpdate"].is_object()
    {
        set_default(ensure_object(strategy, "rollingUpdate"), "partition", 0);
    }
    set_default(strategy, "type", "RollingUpdate");
    let retention = ensure_object(spec, "persistentVolumeClaimRetentionPolicy");
    set_default(retention, "whenDeleted", "Retain");
    set_default(retention, "whenScaled", "Retain");
    for claim in items_mut(spec, "volumeClaimTemplates") {
        // As in Kubernetes, a claim template is a complete object, with `apiVersion`, `kind` and `status`. `apiVersion`
        // and `kind` are always overwritten, because the controllers cannot decode a template that has other values
        // there.
        if let Some(fields) = claim.as_object_mut() {
            fields.insert("apiVersion".to_owned(), "v1".into());
            fields.insert("kind".to_owned(), "PersistentVolumeClaim".into());
        }
        set_default(ensure_object(claim, "spec"), "volumeMode", "Filesystem");
        set_default(ensure_object(claim, "status"), "phase", "Pending");
    }
    set_template_defaults(spec);
}

/// Sets the default of a StatefulSet's `maxUnavailable`. A set that an earlier release has stored without it stays so,
/// because the default would raise its generation. `stored` is null for a new set.
pub(super) fn max_unavailable(object: &mut Value, stored: &Value) {
    let before = &stored["spec"]["updateStrategy"]["rollingUpdate"];
    if before.is_object() && before["maxUnavailable"].is_null() {
        return;
    }
    let strategy = ensure_object(ensure_object(object, "spec"), "updateStrategy");
    if strategy["type"] == "RollingUpdate" && strategy["rollingUpdate"].is_object() {
        set_default(
            ensure_object(strategy, "rollingUpdate"),
            "maxUnavailable",
            1,
        );
    }
}

/// Sets the defaults of the pod template in `spec["template"]`. `spec` is the spec of a workload, or a `PodTemplate`.
pub(super) fn set_template_defaults(spec: &mut Value) {
    let template = ensure_object(spec, "template");
    ensure_object(template, "metadata");
    pod::template_spec(ensure_object(template, "spec"));
}

/// Sets the default type of a Secret, and moves `stringData` into `data`.
pub(super) fn secret(object: &mut Value) {
    set_default(object, "type", "Opaque");
    let members = object.as_object_mut();
    let Some(Value::Object(string_data)) = members.and_then(|members| members.remove("stringData"))
    else {
        return;
    };
    for (key, text) in string_data {
        let text = text.as_str().unwrap_or_default();
        ensure_object(object, "data")[key] = STANDARD.encode(text).into();
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_deployment_gets_kubernetes_defaults() {
        let mut object =
            json!({"spec": {"template": {"spec": {"containers": [{"name": "c", "image": "i"}]}}}});
        deployment(&mut object);
        let spec = &object["spec"];
        assert_eq!(spec["replicas"], 1);
        assert_eq!(spec["revisionHistoryLimit"], 10);
        assert_eq!(spec["progressDeadlineSeconds"], 600);
        assert_eq!(
            spec["strategy"],
            json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": "25%", "maxUnavailable": "25%"}})
        );
        let pod = &spec["template"]["spec"];
        assert_eq!(pod["restartPolicy"], "Always");
        assert!(
            pod.get("serviceAccountName").is_none(),
            "only pods get a default ServiceAccount; templates do not"
        );
    }

    #[test]
    fn given_values_are_kept() {
        let mut object = json!({"spec": {"replicas": 0, "strategy": {"type": "Recreate"}, "revisionHistoryLimit": 0}});
        deployment(&mut object);
        assert_eq!(object["spec"]["replicas"], 0);
        assert_eq!(object["spec"]["revisionHistoryLimit"], 0);
        assert_eq!(object["spec"]["strategy"], json!({"type": "Recreate"}));
        let mut object = json!({"spec": {"strategy": {"rollingUpdate": {"maxSurge": 1}}}});
        deployment(&mut object);
        assert_eq!(
            object["spec"]["strategy"]["rollingUpdate"],
            json!({"maxSurge": 1, "maxUnavailable": "25%"})
        );
    }

    #[test]
    fn defaulting_twice_changes_nothing() {
        let mut once = json!({"metadata": {"name": "d"}});
        deployment(&mut once);
        let mut twice = once.clone();
        deployment(&mut twice);
        assert_eq!(once, twice);
    }

    #[test]
    fn string_data_of_a_secret_becomes_data() {
        let mut object = json!({"data": {"a": "eA==", "b": "eQ=="}, "stringData": {"b": "new"}});
        secret(&mut object);
        assert_eq!(
            object,
            json!({"type": "Opaque", "data": {"a": "eA==", "b": "bmV3"}})
        );
    }
}
