//! Validates a pod's spec, in a Pod or in a template. The rules for containers are in `container.rs`, and the rules for
//! affinity are in `affinity.rs`. More rules are in `mistakes/`.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::affinity;
use super::container::{self, VolumeNames};
use super::env_files;
use super::fields::{check_one_of, check_text, field_path, is_set, items_with_paths};
use super::node::TAINT_EFFECTS;
use super::pod_certificate;
use super::pod_counts;
use super::pod_dns;
use super::pod_resources;
use super::restart_rules;
use super::storage::check_pvc_spec;
use super::volume;
use super::{Causes, check_labels, check_name};
use crate::request::names;
use crate::schema::json::{items, non_empty_str};

/// The largest `activeDeadlineSeconds`, as in Kubernetes.
const DEADLINE_SECONDS_MAX: i64 = i32::MAX as i64;

/// Linux's `HOST_NAME_MAX`.
const HOSTNAME_BYTES_MAX: usize = 64;

/// The longest name of a sysctl (a kernel setting), as in Kubernetes.
const SYSCTL_BYTES_MAX: usize = 253;

/// Validates a `v1 Pod`.
pub(crate) fn check(object: &Value, causes: &mut Causes) {
    let spec = &object["spec"];
    check_spec(spec, "spec", causes);
    for list in ["containers", "initContainers", "ephemeralContainers"] {
        for (index, container) in items(&spec[list]).iter().enumerate() {
            if let Some(detail) = padded_image_error(container) {
                causes.invalid(
                    format!("spec.{list}[{index}].image"),
                    &container["image"],
                    detail,
                );
            }
        }
    }
}

/// A template may have such an image, as a placeholder that another program replaces.
pub(super) fn padded_image_error(container: &Value) -> Option<&'static str> {
    let image = container["image"].as_str()?;
    (image.trim() != image).then_some("must not have leading or trailing whitespace")
}

/// Validates the `PodSpec` at `path`.
pub(crate) fn check_spec(spec: &Value, path: &str, causes: &mut Causes) {
    pod_counts::check(spec, path, causes);
    pod_dns::check(spec, path, causes);
    volume::check(spec, path, causes);
    pod_certificate::check(spec, path, causes);
    let volumes = check_volumes(spec, path, causes);
    check_containers(spec, path, &volumes, causes);
    env_files::check(spec, path, causes);
    pod_resources::check(spec, path, causes);
    check_hostname_override(spec, path, causes);
    check_one_of(
        spec,
        path,
        "restartPolicy",
        &["Always", "OnFailure", "Never"],
        causes,
    );
    let policies = ["ClusterFirstWithHostNet", "ClusterFirst", "Default", "None"];
    check_one_of(spec, path, "dnsPolicy", &policies, causes);
    let deadline = &spec["activeDeadlineSeconds"];
    if deadline
        .as_i64()
        .is_some_and(|seconds| !(1..=DEADLINE_SECONDS_MAX).contains(&seconds))
    {
        let detail = format!("must be between 1 and {DEADLINE_SECONDS_MAX}, inclusive");
        causes.invalid(format!("{path}.activeDeadlineSeconds"), deadline, &detail);
    }
    for (field, rule) in NAME_FIELDS {
        check_text(spec, path, field, rule, causes);
    }
    check_labels(
        &spec["nodeSelector"],
        &field_path(path, "nodeSelector"),
        causes,
    );
    check_tolerations(spec, path, causes);
    affinity::check(spec, path, causes);
    if spec["hostPID"] == true && spec["shareProcessNamespace"] == true {
        // `shareProcessNamespace` is not in `securityContext`, but Kubernetes reports the error with this path.
        let path = format!("{path}.securityContext.shareProcessNamespace");
        let detail = "ShareProcessNamespace and HostPID cannot both be enabled";
        causes.invalid(path, &json!(true), detail);
    }
    for field in ["hostNetwork", "hostPID", "hostIPC"] {
        if spec["hostUsers"] == false && spec[field] == true {
            causes.forbidden(format!("{path}.{field}"), "when `hostUsers` is false");
        }
    }
    check_sysctls(
        &spec["securityContext"],
        &field_path(path, "securityContext"),
        causes,
    );
}

fn check_hostname_override(spec: &Value, path: &str, causes: &mut Causes) {
    let Some(name) = spec["hostnameOverride"].as_str() else {
        return;
    };
    let path = format!("{path}.hostnameOverride");
    for field in ["setHostnameAsFQDN", "hostNetwork"] {
        if spec[field] == true {
            causes.forbidden(&path, &format!("may not be specified when {field} is true"));
        }
    }
    if name.len() > HOSTNAME_BYTES_MAX {
        causes.too_long(&path, HOSTNAME_BYTES_MAX);
    }
    check_name(causes, &path, name, names::dns_subdomain_error);
}

/// Validates the names of sysctls, whose parts are separated by dots or slashes.
fn check_sysctls(context: &Value, path: &str, causes: &mut Causes) {
    let mut seen = BTreeSet::new();
    for (path, sysctl) in items_with_paths(context, path, "sysctls") {
        let name = sysctl["name"].as_str().unwrap_or_default();
        let path = format!("{path}.name");
        let is_allowed_char =
            |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-_".contains(c);
        let starts_or_ends_with_symbol =
            |part: &str| part.starts_with(['-', '_']) || part.ends_with(['-', '_']);
        let mut parts = name.split(['.', '/']);
        if name.is_empty() {
            causes.required(path, "");
        } else if name.len() > SYSCTL_BYTES_MAX
            || parts.any(|part| {
                part.is_empty()
                    || starts_or_ends_with_symbol(part)
                    || !part.chars().all(is_allowed_char)
            })
        {
            let detail = format!(
                "must have at most {SYSCTL_BYTES_MAX} characters: lower-case words with '.' or '/' between them"
            );
            causes.invalid(path, &sysctl["name"], &detail);
        } else if !seen.insert(name) {
            causes.duplicate(path, &sysctl["name"]);
        }
    }
}

/// The fields that hold names, each with the function that validates its name. `schedulerName` is not listed: it may
/// have any value, because Kagero never looks that name up.
const NAME_FIELDS: [(&str, names::Rule); 6] = [
    ("nodeName", names::dns_subdomain_error),
    ("serviceAccountName", names::dns_subdomain_error),
    ("hostname", names::dns_label_error),
    ("subdomain", names::dns_label_error),
    ("priorityClassName", names::dns_subdomain_error),
    ("runtimeClassName", names::dns_subdomain_error),
];

/// Checks that the item's name is a DNS label and is not in `seen` yet. Adds the name to `seen`.
fn check_unique_name(item: &Value, path: &str, seen: &mut BTreeSet<String>, causes: &mut Causes) {
    let name = item["name"].as_str().unwrap_or_default();
    let path = field_path(path, "name");
    if name.is_empty() {
        return causes.required(path, "");
    }
    check_name(causes, &path, name, names::dns_label_error);
    if !seen.insert(name.to_owned()) {
        causes.duplicate(path, &json!(name));
    }
}

fn check_containers(spec: &Value, path: &str, volumes: &VolumeNames, causes: &mut Causes) {
    if spec["containers"].as_array().is_none_or(Vec::is_empty) {
        causes.required(format!("{path}.containers"), "");
    }
    let mut seen = BTreeSet::new();
    let mut host_ports = BTreeSet::new();
    for (path, container) in items_with_paths(spec, path, "containers") {
        check_unique_name(container, &path, &mut seen, causes);
        container::check_container(container, &path, volumes, causes);
        restart_rules::check(container, &path, causes);
        container::check_host_ports(container, &path, &mut host_ports, causes);
    }
    for (path, container) in items_with_paths(spec, path, "initContainers") {
        check_unique_name(container, &path, &mut seen, causes);
        container::check_container(container, &path, volumes, causes);
        restart_rules::check(container, &path, causes);
        if container["restartPolicy"] == "Always" {
            continue;
        }
        for field in SIDECAR_ONLY_FIELDS {
            if !container[field].is_null() {
                let detail = "may not be set for init containers without restartPolicy=Always";
                causes.forbidden(format!("{path}.{field}"), detail);
            }
        }
    }
    for (path, container) in items_with_paths(spec, path, "ephemeralContainers") {
        check_unique_name(container, &path, &mut seen, causes);
        container::check_container(container, &path, volumes, causes);
        for field in FORBIDDEN_IN_EPHEMERAL {
            if is_set(&container[field]) {
                let detail = "cannot be set for an Ephemeral Container";
                causes.forbidden(format!("{path}.{field}"), detail);
            }
        }
    }
    if spec["hostNetwork"] == true {
        for (path, container) in items_with_paths(spec, path, "containers") {
            container::check_host_network_ports(container, &path, causes);
        }
    }
}

/// Fields that an init container may have only if it is a sidecar.
const SIDECAR_ONLY_FIELDS: [&str; 4] = [
    "lifecycle",
    "livenessProbe",
    "readinessProbe",
    "startupProbe",
];

/// The fields that an ephemeral container (a container that is added to a running pod) must not have.
const FORBIDDEN_IN_EPHEMERAL: [&str; 9] = [
    "lifecycle",
    "livenessProbe",
    "ports",
    "readinessProbe",
    "resizePolicy",
    "resources",
    "restartPolicy",
    "restartPolicyRules",
    "startupProbe",
];

/// Validates the pod's volumes, and returns their names.
fn check_volumes(spec: &Value, path: &str, causes: &mut Causes) -> VolumeNames {
    let mut seen = BTreeSet::new();
    for (path, volume) in items_with_paths(spec, path, "volumes") {
        check_unique_name(volume, &path, &mut seen, causes);
        let sources = volume.as_object().into_iter().flatten();
        let sources: Vec<_> = sources.filter(|(key, _)| *key != "name").collect();
        match sources.as_slice() {
            [] => causes.required(path, "must specify a volume type"),
            [(kind, source)] => {
                check_volume_source(kind, source, &field_path(&path, kind), causes);
            }
            [_, rest @ ..] => {
                for (kind, _) in rest {
                    let detail = "may not specify more than 1 volume type";
                    causes.forbidden(format!("{path}.{kind}"), detail);
                }
            }
        }
    }
    seen
}

fn check_volume_source(kind: &str, source: &Value, path: &str, causes: &mut Causes) {
    if kind == "ephemeral" {
        let path = format!("{path}.volumeClaimTemplate.spec");
        return check_pvc_spec(&source["volumeClaimTemplate"]["spec"], &path, causes);
    }
    if kind == "image" {
        let policies = ["Always", "IfNotPresent", "Never"];
        check_one_of(source, path, "pullPolicy", &policies, causes);
    }
    let required_field = match kind {
        "configMap" => "name",
        "image" => "reference",
        "secret" => "secretName",
        "hostPath" => "path",
        "persistentVolumeClaim" => "claimName",
        _ => return,
    };
    if source[required_field].as_str().is_none_or(str::is_empty) {
        causes.required(format!("{path}.{required_field}"), "");
    }
    if kind == "hostPath"
        && source["path"]
            .as_str()
            .is_some_and(|path| path.split('/').any(|part| part == ".."))
    {
        causes.invalid(
            format!("{path}.path"),
            &source["path"],
            "must not contain '..'",
        );
    }
    for (path, item) in items_with_paths(source, path, "items") {
        for field in ["key", "path"] {
            if item[field].as_str().is_none_or(str::is_empty) {
                causes.required(format!("{path}.{field}"), "");
            }
        }
        let file_path = item["path"].as_str().unwrap_or_default();
        if file_path.starts_with('/') {
            causes.invalid(
                format!("{path}.path"),
                &item["path"],
                "must be a relative path",
            );
        } else if file_path.split('/').any(|part| part == "..") {
            causes.invalid(
                format!("{path}.path"),
                &item["path"],
                "must not contain '..'",
            );
        }
    }
}

/// Validates the list `tolerations` of the object at `path`.
pub(super) fn check_tolerations(spec: &Value, path: &str, causes: &mut Causes) {
    for (path, toleration) in items_with_paths(spec, path, "tolerations") {
        let key = toleration["key"].as_str().unwrap_or_default();
        let operator = toleration["operator"].as_str().unwrap_or_default();
        if !key.is_empty() {
            check_name(
                causes,
                format_args!("{path}.key"),
                key,
                names::qualified_name_error,
            );
        } else if operator != "Exists" {
            let detail = "operator must be Exists when `key` is empty, which means \"match all values and all keys\"";
            causes.invalid(format!("{path}.operator"), &json!(operator), detail);
        }
        match operator {
            "" | "Equal" => {
                // As in Kubernetes, an invalid `value` is reported with the path of `operator`.
                let value = toleration["value"].as_str().unwrap_or_default();
                check_name(
                    causes,
                    format_args!("{path}.operator"),
                    value,
                    names::label_value_error,
                );
            }
            "Exists" => {
                if non_empty_str(&toleration["value"]).is_some() {
                    let detail = "value must be empty when `operator` is 'Exists'";
                    causes.invalid(format!("{path}.operator"), &toleration["value"], detail);
                }
            }
            other => causes.not_supported(
                format!("{path}.operator"),
                &json!(other),
                &["Equal", "Exists"],
            ),
        }
        if toleration["effect"] != "" {
            check_one_of(toleration, &path, "effect", &TAINT_EFFECTS, causes);
        }
        if !toleration["tolerationSeconds"].is_null() && toleration["effect"] != "NoExecute" {
            let detail = "effect must be 'NoExecute' when `tolerationSeconds` is set";
            causes.invalid(format!("{path}.effect"), &toleration["effect"], detail);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::defaults::pod;

    /// Sets `field` of a valid pod spec to `value`, and returns the validation errors.
    fn errors_with(field: &str, value: Value) -> String {
        let mut object = json!({"containers": [{"name": "c", "image": "i"}]});
        object[field] = value;
        pod::spec(&mut object);
        let mut causes = Causes::default();
        check_spec(&object, "spec", &mut causes);
        causes.to_string()
    }

    fn assert_errors(table: &[(&str, Value, &str)]) {
        for (field, value, expected) in table {
            assert_eq!(
                errors_with(field, value.clone()),
                *expected,
                "{field}: {value}"
            );
        }
    }

    #[test]
    fn container_lists_are_validated() {
        assert_errors(&[
            ("containers", json!([]), "spec.containers: Required value"),
            (
                "containers",
                json!([{"image": "i"}]),
                "spec.containers[0].name: Required value",
            ),
            (
                "containers",
                json!([{"name": "c", "image": "i"}, {"name": "c", "image": "j"}]),
                "spec.containers[1].name: Duplicate value: \"c\"",
            ),
            (
                "containers",
                json!([{"name": "c", "image": "i", "restartPolicy": "Often"}]),
                "spec.containers[0].restartPolicy: Unsupported value: \"Often\": supported values: \"Always\", \"Never\", \"OnFailure\"",
            ),
            (
                "containers",
                json!([
                {"name": "c", "image": "i", "ports": [{"hostPort": 80, "containerPort": 80}]}, {"name": "d", "image": "i", "ports": [{"hostPort": 80, "containerPort": 81}]}]),
                "spec.containers[1].ports[0].hostPort: Duplicate value: \"TCP//80\"",
            ),
            (
                "initContainers",
                json!([{"name": "c", "image": "i"}]),
                "spec.initContainers[0].name: Duplicate value: \"c\"",
            ),
        ]);
    }

    #[test]
    fn a_volume_needs_exactly_one_valid_source() {
        assert_errors(&[
            (
                "volumes",
                json!([{"name": "v", "emptyDir": {}, "hostPath": {"path": "/"}}]),
                "spec.volumes[0].hostPath: Forbidden: may not specify more than 1 volume type",
            ),
            (
                "volumes",
                json!([{"name": "v", "secret": {}}]),
                "spec.volumes[0].secret.secretName: Required value",
            ),
            (
                "volumes",
                json!([{"name": "v", "image": {"reference": "i", "pullPolicy": "Often"}}]),
                "spec.volumes[0].image.pullPolicy: Unsupported value: \"Often\": supported values: \"Always\", \"IfNotPresent\", \"Never\"",
            ),
            (
                "volumes",
                json!([{"name": "v", "image": {}}]),
                "spec.volumes[0].image.reference: Required value",
            ),
            (
                "volumes",
                json!([{"name": "v", "configMap": {"name": "m", "items": [{"key": "k", "path": "../x"}]}}]),
                "spec.volumes[0].configMap.items[0].path: Invalid value: \"../x\": must not contain '..'",
            ),
            (
                "volumes",
                json!([{"name": "v"}, {"name": "v"}]),
                "spec.volumes[1].name: Duplicate value: \"v\"",
            ),
        ]);
    }

    #[test]
    fn policies_deadlines_and_tolerations_are_validated() {
        assert_errors(&[
            (
                "restartPolicy",
                json!("Sometimes"),
                "spec.restartPolicy: Unsupported value: \"Sometimes\": supported values: \"Always\", \"OnFailure\", \"Never\"",
            ),
            (
                "activeDeadlineSeconds",
                json!(0),
                "spec.activeDeadlineSeconds: Invalid value: 0: must be between 1 and 2147483647, inclusive",
            ),
            (
                "tolerations",
                json!([{"key": "k", "operator": "Exists", "value": "v"}]),
                "spec.tolerations[0].operator: Invalid value: \"v\": value must be empty when `operator` is 'Exists'",
            ),
            (
                "tolerations",
                json!([{"operator": "Exists", "effect": "Odd"}]),
                "spec.tolerations[0].effect: Unsupported value: \"Odd\": supported values: \"NoSchedule\", \"PreferNoSchedule\", \"NoExecute\"",
            ),
            (
                "topologySpreadConstraints",
                json!([{"maxSkew": 0, "topologyKey": "k", "whenUnsatisfiable": "DoNotSchedule"}]),
                "spec.topologySpreadConstraints[0].maxSkew: Invalid value: 0: must be greater than zero",
            ),
            ("nodeSelector", json!({"disk": "ssd"}), ""),
            (
                "tolerations",
                json!([{"operator": "Exists"}, {"key": "a", "value": "b", "effect": "NoSchedule"}]),
                "",
            ),
        ]);
        let mut pod_spec = json!({"containers": [{"name": "c", "image": "i"}], "hostPID": true});
        pod_spec["shareProcessNamespace"] = json!(true);
        pod::spec(&mut pod_spec);
        let mut errors = Causes::default();
        check_spec(&pod_spec, "spec", &mut errors);
        assert_eq!(
            errors.to_string(),
            "spec.securityContext.shareProcessNamespace: Invalid value: true: ShareProcessNamespace and HostPID cannot both be enabled"
        );
        assert!(
            errors_with("nodeName", json!("N 1"))
                .starts_with("spec.nodeName: Invalid value: \"N 1\"")
        );
        assert!(
            errors_with("nodeSelector", json!({"a b": ""}))
                .starts_with("spec.nodeSelector: Invalid value")
        );
    }

    #[test]
    fn a_pod_with_a_user_namespace_may_not_use_host_namespaces() {
        assert_eq!(errors_with("hostUsers", json!(false)), "");
        for field in ["hostNetwork", "hostPID", "hostIPC"] {
            let mut pod_spec = json!({"containers": [{"name": "c", "image": "i"}], "hostUsers": false, field: true});
            pod::spec(&mut pod_spec);
            let mut errors = Causes::default();
            check_spec(&pod_spec, "spec", &mut errors);
            let expected = format!("spec.{field}: Forbidden: when `hostUsers` is false");
            assert_eq!(errors.to_string(), expected);
        }
    }
}
