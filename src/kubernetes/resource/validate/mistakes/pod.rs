//! Mistakes in a pod's spec, outside its containers and volumes. The spec may be in a template.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::container::check_amounts;
use super::table::Rule::{NotNegative, OneOf, Required, Text, With};
use super::table::{Entry, WHOLE};
use crate::request::names;
use crate::schema::json::{items, non_empty_str};
use crate::validate::Causes;
use crate::validate::fields::{is_set, items_with_paths};

pub(super) const RULES: &[Entry] = &[
    (
        "PodSpec",
        &[
            (
                "preemptionPolicy",
                OneOf(&["Never", "PreemptLowerPriority"]),
            ),
            ("overhead", With(check_amounts)),
            ("overhead", NotNegative),
            (WHOLE, With(check_containers)),
            (WHOLE, With(check_ephemeral_containers)),
            (WHOLE, With(check_sysctls)),
        ],
    ),
    (
        "PodTemplateSpec",
        &[(
            "spec.ephemeralContainers",
            With(|_, path, causes| {
                causes.forbidden(path, "ephemeral containers not allowed in pod template");
            }),
        )],
    ),
    (
        "PodOS",
        &[("name", Required), ("name", OneOf(&["linux", "windows"]))],
    ),
    (
        "PodReadinessGate",
        &[
            ("conditionType", Required),
            ("conditionType", Text(names::qualified_name_error)),
        ],
    ),
    (
        "PodSecurityContext",
        &[
            ("fsGroupChangePolicy", OneOf(&["Always", "OnRootMismatch"])),
            ("seLinuxChangePolicy", OneOf(&["MountOption", "Recursive"])),
            ("supplementalGroupsPolicy", OneOf(&["Merge", "Strict"])),
        ],
    ),
    ("NodeSelector", &[(WHOLE, With(check_required_values))]),
    (
        "NodeSelectorTerm",
        &[(WHOLE, With(check_node_field_requirements))],
    ),
    ("PodAffinityTerm", &[(WHOLE, With(check_label_keys))]),
    (
        "TopologySpreadConstraint",
        &[(WHOLE, With(check_spread_keys))],
    ),
];

/// The starts of the names of the sysctls that belong to a namespace, by the field that shares that namespace with the
/// node.
const NAMESPACED_SYSCTLS: [(&str, &[&str]); 2] = [
    ("hostNetwork", &["net."]),
    (
        "hostIPC",
        &["fs.mqueue.", "kernel.msg", "kernel.sem", "kernel.shm"],
    ),
];

/// Checks the settings of containers that depend on the pod's settings.
fn check_containers(spec: &Value, path: &str, causes: &mut Causes) {
    let grace_seconds = spec["terminationGracePeriodSeconds"].as_i64();
    // Kubernetes takes a negative period for one second.
    let grace_seconds = grace_seconds.map_or(i64::MAX, |s| if s < 0 { 1 } else { s });
    let lists = ["containers", "initContainers", "ephemeralContainers"];
    let containers = lists.map(|list| items_with_paths(spec, path, list));
    for (path, container) in containers.into_iter().flatten() {
        for hook in ["postStart", "preStop"] {
            let sleep = &container["lifecycle"][hook]["sleep"]["seconds"];
            let is_wrong = |seconds| !(0..=grace_seconds).contains(&seconds);
            if sleep.as_i64().is_some_and(is_wrong) {
                let detail = format!(
                    "must be between 0 and terminationGracePeriodSeconds ({grace_seconds})"
                );
                causes.invalid(format!("{path}.lifecycle.{hook}.sleep"), sleep, &detail);
            }
        }
        for (path, policy) in items_with_paths(container, &path, "resizePolicy") {
            let policy = &policy["restartPolicy"];
            if spec["restartPolicy"] == "Never" && policy == "RestartContainer" {
                let detail = "must be 'NotRequired' when the pod's `restartPolicy` is 'Never'";
                causes.invalid(format!("{path}.restartPolicy"), policy, detail);
            }
        }
        let proc_mount = &container["securityContext"]["procMount"];
        if proc_mount == "Unmasked" && spec["hostUsers"] != false {
            let path = format!("{path}.securityContext.procMount");
            let detail = "`hostUsers` must be false to use `Unmasked`";
            causes.invalid(path, proc_mount, detail);
        }
    }
}

fn check_ephemeral_containers(spec: &Value, path: &str, causes: &mut Causes) {
    for (path, container) in items_with_paths(spec, path, "ephemeralContainers") {
        let target = &container["targetContainerName"];
        let lists = ["containers", "initContainers"].map(|list| items(&spec[list]));
        let mut others = lists.into_iter().flatten();
        if is_set(target) && !others.any(|other| other["name"] == *target) {
            causes.not_found(format!("{path}.targetContainerName"), target);
        }
        for (path, mount) in items_with_paths(container, &path, "volumeMounts") {
            for field in ["subPath", "subPathExpr"] {
                if is_set(&mount[field]) {
                    let detail = "cannot be set for an Ephemeral Container";
                    causes.forbidden(format!("{path}.{field}"), detail);
                }
            }
        }
    }
}

fn check_sysctls(spec: &Value, path: &str, causes: &mut Causes) {
    let path = format!("{path}.securityContext");
    for (path, sysctl) in items_with_paths(&spec["securityContext"], &path, "sysctls") {
        let name = sysctl["name"].as_str().unwrap_or_default();
        let name = name.replace('/', ".");
        for (field, starts) in NAMESPACED_SYSCTLS {
            if spec[field] == true && starts.iter().any(|start| name.starts_with(start)) {
                let detail = format!("may not be specified when '{field}' is true");
                causes.invalid(format!("{path}.name"), &sysctl["name"], &detail);
            }
        }
    }
}

/// Checks the values of a selector that a node must match. A preference may have any values.
fn check_required_values(selector: &Value, path: &str, causes: &mut Causes) {
    for (path, term) in items_with_paths(selector, path, "nodeSelectorTerms") {
        for (path, requirement) in items_with_paths(term, &path, "matchExpressions") {
            let path = format!("{path}.values");
            Text(names::label_value_error).apply(&requirement["values"], &path, causes);
        }
    }
}

fn check_node_field_requirements(term: &Value, path: &str, causes: &mut Causes) {
    for (path, requirement) in items_with_paths(term, path, "matchFields") {
        let text = |field: &str| json!(requirement[field].as_str().unwrap_or_default());
        OneOf(&["metadata.name"]).apply(&text("key"), &format!("{path}.key"), causes);
        OneOf(&["In", "NotIn"]).apply(&text("operator"), &format!("{path}.operator"), causes);
        let (values, path) = (&requirement["values"], format!("{path}.values"));
        if items(values).len() != 1 {
            causes.required(&path, "must be exactly one value for a node's field");
        }
        Text(names::dns_subdomain_error).apply(values, &path, causes);
    }
}

fn check_label_keys(term: &Value, path: &str, causes: &mut Causes) {
    let keys = items(&term["mismatchLabelKeys"]).iter();
    let keys = keys.filter_map(Value::as_str).collect();
    forbid_match_keys(term, path, &keys, "mismatchLabelKeys", causes);
}

fn check_spread_keys(constraint: &Value, path: &str, causes: &mut Causes) {
    let selector = &constraint["labelSelector"];
    let labels = selector["matchLabels"].as_object().into_iter().flatten();
    let keys = labels.map(|(key, _)| key.as_str()).collect();
    // `matchExpressions` is not compared: later versions of Kubernetes add the keys to it when they create a pod.
    forbid_match_keys(constraint, path, &keys, "labelSelector", causes);
}

/// Refuses the items of `matchLabelKeys` that are among `keys`, which come from `other_field`.
fn forbid_match_keys(
    object: &Value,
    path: &str,
    keys: &BTreeSet<&str>,
    other_field: &str,
    causes: &mut Causes,
) {
    for (path, key) in items_with_paths(object, path, "matchLabelKeys") {
        if non_empty_str(key).is_some_and(|key| keys.contains(key)) {
            let detail = format!("exists in both matchLabelKeys and {other_field}");
            causes.invalid(path, key, &detail);
        }
    }
}
