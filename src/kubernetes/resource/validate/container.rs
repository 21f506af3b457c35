//! Validates a container: image, ports, environment, mounts, resources and probes.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::fields::{check_one_of, check_text, field_path, items_with_paths, require_text};
use super::probe::check_probes_and_hooks;
use super::{Causes, check_name};
use crate::request::names;
use crate::schema::json::non_empty_str;
use crate::schema::quantity::Quantity;

/// The names of a pod's volumes.
pub(super) type VolumeNames = BTreeSet<String>;

/// The longest file path that Linux accepts (`PATH_MAX`), in bytes. The terminating zero byte counts too.
const PATH_BYTES_MAX: usize = 4_096;

/// Fields that the downward API offers as environment variables.
const DOWNWARD_FIELDS: [&str; 10] = [
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "spec.host",
    "spec.nodeName",
    "spec.serviceAccountName",
    "status.hostIP",
    "status.hostIPs",
    "status.podIP",
    "status.podIPs",
];

/// Validates the `Container` at `path`. The caller checks the container's name, which must be unique in the pod.
pub(super) fn check_container(
    container: &Value,
    path: &str,
    volumes: &VolumeNames,
    causes: &mut Causes,
) {
    require_text(container, path, "image", causes);
    check_one_of(
        container,
        path,
        "imagePullPolicy",
        &["Always", "IfNotPresent", "Never"],
        causes,
    );
    let policies = ["File", "FallbackToLogsOnError"];
    check_one_of(
        container,
        path,
        "terminationMessagePolicy",
        &policies,
        causes,
    );
    for field in ["terminationMessagePath", "workingDir"] {
        check_path_length(container, path, field, causes);
    }
    check_ports(container, path, causes);
    check_env(container, path, causes);
    check_mounts(container, path, volumes, causes);
    check_resources(
        &container["resources"],
        &field_path(path, "resources"),
        causes,
    );
    check_probes_and_hooks(container, path, causes);
}

/// Adds an error if the file path in `field` is longer than Linux accepts. Without this limit, the node would have to
/// check every component of a huge file path. `path` is not a file path, but the location of `object` for error
/// messages.
pub(super) fn check_path_length(object: &Value, path: &str, field: &str, causes: &mut Causes) {
    let length = object[field].as_str().map_or(0, str::len);
    if length >= PATH_BYTES_MAX {
        causes.too_long(format!("{path}.{field}"), PATH_BYTES_MAX - 1);
    }
}

fn check_ports(container: &Value, path: &str, causes: &mut Causes) {
    let mut seen = BTreeSet::new();
    for (path, port) in items_with_paths(container, path, "ports") {
        let name = port["name"].as_str().unwrap_or_default();
        if !name.is_empty() {
            check_name(
                causes,
                format_args!("{path}.name"),
                name,
                names::port_name_error,
            );
            if !seen.insert(name) {
                causes.duplicate(format!("{path}.name"), &json!(name));
            }
        }
        if port["containerPort"].is_null() {
            causes.required(format!("{path}.containerPort"), "");
        }
        for field in ["containerPort", "hostPort"] {
            let is_unset = field == "hostPort" && port[field] == 0;
            if !is_unset {
                check_port_number(&port[field], &field_path(&path, field), causes);
            }
        }
        check_one_of(port, &path, "protocol", &["TCP", "UDP", "SCTP"], causes);
    }
}

pub(super) fn check_port_number(value: &Value, path: &str, causes: &mut Causes) {
    if value
        .as_i64()
        .is_some_and(|port| !(1..=65_535).contains(&port))
    {
        causes.invalid(path, value, "must be between 1 and 65535, inclusive");
    }
}

/// Checks that no two ports of a pod use the same host port. `seen` holds the host ports of the pod's previous
/// containers.
pub(super) fn check_host_ports(
    container: &Value,
    path: &str,
    seen: &mut BTreeSet<String>,
    causes: &mut Causes,
) {
    for (path, port) in items_with_paths(container, path, "ports") {
        let number = port["hostPort"].as_i64().unwrap_or(0);
        let text = |field: &str| port[field].as_str().unwrap_or_default();
        let key = || format!("{}/{}/{number}", text("protocol"), text("hostIP"));
        if number != 0 && !seen.insert(key()) {
            causes.duplicate(format!("{path}.hostPort"), &json!(key()));
        }
    }
}

/// Checks a container of a pod with `hostNetwork`: each `containerPort` must equal its `hostPort`. A template may
/// leave `hostPort` out; its pods get it as a default.
pub(super) fn check_host_network_ports(container: &Value, path: &str, causes: &mut Causes) {
    for (path, port) in items_with_paths(container, path, "ports") {
        let has_host_port = port["hostPort"].as_i64().is_some_and(|number| number != 0);
        if has_host_port && port["hostPort"] != port["containerPort"] {
            let detail = "must match `hostPort` when `hostNetwork` is true";
            causes.invalid(
                format!("{path}.containerPort"),
                &port["containerPort"],
                detail,
            );
        }
    }
}

fn check_env(container: &Value, path: &str, causes: &mut Causes) {
    for (path, variable) in items_with_paths(container, path, "env") {
        require_text(variable, &path, "name", causes);
        check_text(variable, &path, "name", names::env_name_error, causes);
        if let Some(source) = variable["valueFrom"].as_object() {
            let path = format!("{path}.valueFrom");
            if non_empty_str(&variable["value"]).is_some() {
                causes.invalid(
                    path.clone(),
                    &json!(""),
                    "may not be specified when `value` is not empty",
                );
            }
            check_value_from(source, &path, causes);
        }
    }
    for (path, source) in items_with_paths(container, path, "envFrom") {
        check_text(source, &path, "prefix", names::env_name_error, causes);
        let kinds = ["configMapRef", "secretRef"].map(|kind| (kind, &source[kind]));
        let references: Vec<_> = kinds
            .iter()
            .filter(|(_, source)| !source.is_null())
            .collect();
        match references.as_slice() {
            [(kind, reference)] => {
                require_text(reference, &format!("{path}.{kind}"), "name", causes);
            }
            [] => causes.invalid(
                path,
                &json!(""),
                "must specify one of: `configMapRef` or `secretRef`",
            ),
            _ => causes.invalid(
                path,
                &json!(""),
                "may not have more than one field specified at a time",
            ),
        }
    }
}

fn check_value_from(source: &serde_json::Map<String, Value>, path: &str, causes: &mut Causes) {
    let mut members = source.iter();
    let (Some((kind, reference)), None) = (members.next(), members.next()) else {
        let detail = if source.is_empty() {
            "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef`, `secretKeyRef` or `fileKeyRef`"
        } else {
            "may not have more than one field specified at a time"
        };
        return causes.invalid(path, &json!(""), detail);
    };
    let path = format!("{path}.{kind}");
    match kind.as_str() {
        "configMapKeyRef" | "secretKeyRef" => {
            require_text(reference, &path, "name", causes);
            require_text(reference, &path, "key", causes);
        }
        "fieldRef" => {
            let field = reference["fieldPath"].as_str().unwrap_or_default();
            let prefixes = ["metadata.labels['", "metadata.annotations['"];
            let is_map_entry = prefixes
                .iter()
                .any(|prefix| field.starts_with(prefix) && field.ends_with("']"));
            if field.is_empty() {
                causes.required(format!("{path}.fieldPath"), "");
            } else if !is_map_entry && !DOWNWARD_FIELDS.contains(&field) {
                causes.not_supported(format!("{path}.fieldPath"), &json!(field), &DOWNWARD_FIELDS);
            }
        }
        "resourceFieldRef" => require_text(reference, &path, "resource", causes),
        _ => {}
    }
}

fn check_mounts(container: &Value, path: &str, volumes: &VolumeNames, causes: &mut Causes) {
    let mut seen = BTreeSet::new();
    for (path, mount) in items_with_paths(container, path, "volumeMounts") {
        let name = mount["name"].as_str().unwrap_or_default();
        if name.is_empty() {
            causes.required(format!("{path}.name"), "");
        } else if !volumes.contains(name) {
            causes.not_found(format!("{path}.name"), &json!(name));
        }
        let mount_path = mount["mountPath"].as_str().unwrap_or_default();
        if mount_path.is_empty() {
            causes.required(format!("{path}.mountPath"), "");
        } else if !seen.insert(mount_path) {
            let detail = "must be unique";
            causes.invalid(format!("{path}.mountPath"), &json!(mount_path), detail);
        } else if is_root_directory(mount_path) {
            // Kubernetes' API server accepts such a mount, but its container runtime refuses the mount later.
            let detail = "must not be the container's root directory";
            let path = format!("{path}.mountPath");
            causes.own(|causes| causes.invalid(path, &json!(mount_path), detail));
        }
        for field in ["mountPath", "subPath"] {
            check_path_length(mount, &path, field, causes);
        }
        let sub_path = mount["subPath"].as_str().unwrap_or_default();
        if sub_path.starts_with('/') || sub_path.split('/').any(|part| part == "..") {
            let detail = "must be a relative path without '..'";
            causes.invalid(format!("{path}.subPath"), &json!(sub_path), detail);
        }
    }
}

/// Whether a path in a container leads to its root directory.
fn is_root_directory(path: &str) -> bool {
    let mut depth = 0_usize;
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => depth = depth.saturating_sub(1),
            _ => depth += 1,
        }
    }
    depth == 0
}

/// Validates the `ResourceRequirements` of a container or a pod at `path`.
pub(super) fn check_resources(resources: &Value, path: &str, causes: &mut Causes) {
    for field in ["limits", "requests"] {
        for (name, text) in resources[field].as_object().into_iter().flatten() {
            let path = || format!("{path}.{field}[{name}]");
            match Quantity::parse(text.as_str().unwrap_or_default()) {
                Err(error) => causes.invalid(path(), text, &error.to_string()),
                Ok(quantity) if quantity.is_negative() => {
                    causes.invalid(path(), text, "must be greater than or equal to 0");
                }
                Ok(_) => {}
            }
        }
    }
    for (name, request) in resources["requests"].as_object().into_iter().flatten() {
        let limit = &resources["limits"][name];
        let amount = |value: &Value| Quantity::parse(value.as_str()?).ok();
        if let (Some(requested), Some(allowed)) = (amount(request), amount(limit))
            && requested > allowed
        {
            let limit = limit.as_str().unwrap_or_default();
            let detail = format!("must be less than or equal to {name} limit of {limit}");
            causes.invalid(format!("{path}.requests"), request, &detail);
        }
    }
}

/// Validates a reference to a container port, which is either a port number or a port name.
pub(super) fn check_port_number_or_name(port: &Value, path: &str, causes: &mut Causes) {
    match port {
        Value::String(name) => check_name(causes, path, name, names::port_name_error),
        number => check_port_number(number, path, causes),
    }
}

#[cfg(test)]
mod tests {
    use super::super::probe::HTTP_PATH_BYTES_MAX;
    use super::*;
    use crate::urls::HOST_BYTES_MAX;

    /// Sets `field` of a valid container to `value`, and returns the validation errors.
    fn errors_with(field: &str, value: Value) -> String {
        let mut object = json!({"name": "c", "image": "i"});
        object[field] = value;
        let mut causes = Causes::default();
        check_container(&object, "c", &BTreeSet::from(["v".to_owned()]), &mut causes);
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
    fn images_and_ports_are_validated() {
        assert_errors(&[
            ("image", json!(""), "c.image: Required value"),
            (
                "imagePullPolicy",
                json!("Maybe"),
                "c.imagePullPolicy: Unsupported value: \"Maybe\": supported values: \"Always\", \"IfNotPresent\", \"Never\"",
            ),
            (
                "ports",
                json!([{}]),
                "c.ports[0].containerPort: Required value",
            ),
            (
                "ports",
                json!([{"containerPort": 70_000}]),
                "c.ports[0].containerPort: Invalid value: 70000: must be between 1 and 65535, inclusive",
            ),
            ("ports", json!([{"containerPort": 1, "hostPort": 0}]), ""),
            (
                "ports",
                json!([{"containerPort": 1, "name": "a"}, {"containerPort": 2, "name": "a"}]),
                "c.ports[1].name: Duplicate value: \"a\"",
            ),
            (
                "ports",
                json!([{"containerPort": 1, "protocol": "tcp"}]),
                "c.ports[0].protocol: Unsupported value: \"tcp\": supported values: \"TCP\", \"UDP\", \"SCTP\"",
            ),
        ]);
    }

    #[test]
    fn environment_variables_are_validated() {
        assert_errors(&[
            (
                "env",
                json!([{"value": "x"}]),
                "c.env[0].name: Required value",
            ),
            (
                "env",
                json!([{"name": "A", "value": "x", "valueFrom": {"secretKeyRef": {"name": "s", "key": "k"}}}]),
                "c.env[0].valueFrom: Invalid value: \"\": may not be specified when `value` is not empty",
            ),
            (
                "env",
                json!([{"name": "A", "valueFrom": {"secretKeyRef": {"name": "s"}}}]),
                "c.env[0].valueFrom.secretKeyRef.key: Required value",
            ),
            (
                "env",
                json!([{"name": "A", "valueFrom": {"fieldRef": {"fieldPath": "metadata.labels['a']"}}}]),
                "",
            ),
            (
                "env",
                json!([{"name": "A", "valueFrom": {}}]),
                "c.env[0].valueFrom: Invalid value: \"\": must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef`, `secretKeyRef` or `fileKeyRef`",
            ),
            (
                "envFrom",
                json!([{}]),
                "c.envFrom[0]: Invalid value: \"\": must specify one of: `configMapRef` or `secretRef`",
            ),
            (
                "envFrom",
                json!([{"secretRef": {}}]),
                "c.envFrom[0].secretRef.name: Required value",
            ),
        ]);
    }

    #[test]
    fn probes_are_validated() {
        assert_errors(&[
            (
                "livenessProbe",
                json!({}),
                "c.livenessProbe: Required value: must specify a handler type",
            ),
            (
                "livenessProbe",
                json!({"tcpSocket": {"port": 0}}),
                "c.livenessProbe.tcpSocket.port: Invalid value: 0: must be between 1 and 65535, inclusive",
            ),
            (
                "livenessProbe",
                json!({"tcpSocket": {"port": 1}, "successThreshold": 2}),
                "c.livenessProbe.successThreshold: Invalid value: 2: must be 1",
            ),
            (
                "readinessProbe",
                json!({"httpGet": {"port": "http"}, "successThreshold": 2}),
                "",
            ),
            (
                "startupProbe",
                json!({"exec": {}}),
                "c.startupProbe.exec.command: Required value",
            ),
        ]);
    }

    /// Regression test: a probe's host of 1 MB froze the pod's node for 2.6 s.
    #[test]
    fn the_urls_of_probes_and_hooks_are_limited() {
        let probe = |bytes| json!({"httpGet": {"port": 80, "host": "a".repeat(bytes)}});
        assert_eq!(errors_with("readinessProbe", probe(HOST_BYTES_MAX)), "");
        let errors = errors_with("readinessProbe", probe(HOST_BYTES_MAX + 1));
        assert!(errors.starts_with("c.readinessProbe.httpGet.host: Too long"));
        let hook = json!({"httpGet": {"port": 80, "path": "a".repeat(HTTP_PATH_BYTES_MAX + 1)}});
        let errors = errors_with("lifecycle", json!({"preStop": hook}));
        assert!(errors.starts_with("c.lifecycle.preStop.httpGet.path: Too long"));
        let probe = json!({"httpGet": {"port": 80, "scheme": "http://a#"}});
        let errors = errors_with("startupProbe", probe);
        assert!(errors.starts_with("c.startupProbe.httpGet.scheme: Unsupported value"));
    }

    #[test]
    fn paths_longer_than_the_linux_limit_are_refused() {
        let long_path = "/a".repeat(PATH_BYTES_MAX / 2);
        let too_long_error =
            |field: &str| format!("c.{field}: Too long: may not be more than 4095 bytes");
        for field in ["terminationMessagePath", "workingDir"] {
            assert_eq!(errors_with(field, json!(long_path)), too_long_error(field));
            assert_eq!(errors_with(field, json!(long_path[1..])), "");
        }
        let mount = json!([{"name": "v", "mountPath": long_path, "subPath": long_path[1..]}]);
        let errors = errors_with("volumeMounts", mount);
        assert_eq!(errors, too_long_error("volumeMounts[0].mountPath"));
        let mount = json!([{"name": "v", "mountPath": "/a", "subPath": format!("b{long_path}")}]);
        let errors = errors_with("volumeMounts", mount);
        assert_eq!(errors, too_long_error("volumeMounts[0].subPath"));
    }

    #[test]
    fn mounts_and_resources_are_validated() {
        assert_errors(&[
            (
                "volumeMounts",
                json!([{"name": "v", "mountPath": "/a"}, {"name": "w", "mountPath": "/b"}]),
                "c.volumeMounts[1].name: Not found: \"w\"",
            ),
            (
                "volumeMounts",
                json!([{"name": "v", "mountPath": "/a"}, {"name": "v", "mountPath": "/a"}]),
                "c.volumeMounts[1].mountPath: Invalid value: \"/a\": must be unique",
            ),
            (
                "volumeMounts",
                json!([{"name": "v", "mountPath": "/a/.././"}]),
                "c.volumeMounts[0].mountPath: Invalid value: \"/a/.././\": must not be the container's root directory",
            ),
            (
                "volumeMounts",
                json!([{"name": "v"}]),
                "c.volumeMounts[0].mountPath: Required value",
            ),
            (
                "resources",
                json!({"requests": {"cpu": "2"}, "limits": {"cpu": "1"}}),
                "c.resources.requests: Invalid value: \"2\": must be less than or equal to cpu limit of 1",
            ),
            (
                "resources",
                json!({"requests": {"memory": "-1"}}),
                "c.resources.requests[memory]: Invalid value: \"-1\": must be greater than or equal to 0",
            ),
            (
                "resources",
                json!({"requests": {"memory": "1Gi"}, "limits": {"memory": "1024Mi"}}),
                "",
            ),
        ]);
        let bad_quantity = errors_with("resources", json!({"limits": {"cpu": "much"}}));
        assert!(bad_quantity.starts_with(
            "c.resources.limits[cpu]: Invalid value: \"much\": quantities must match"
        ));
    }
}
