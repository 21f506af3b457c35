//! Mistakes in a container: its environment, mounts, resources, hooks and security settings.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::table::Rule::{Between, OneOf, Required, Text, Unique, With};
use super::table::{Entry, WHOLE, check_at_most_one, check_exactly_one, quantity};
use super::volume::{inner_path_error, no_parent_error};
use crate::request::names::{self, NameError};
use crate::schema::json::{items, non_empty_str};
use crate::schema::quantity::Quantity;
use crate::validate::container::check_port_number_or_name;
use crate::validate::fields::items_with_paths;
use crate::validate::{Causes, check_name};

pub(super) const RULES: &[Entry] = &[
    (
        "Container EphemeralContainer",
        &[
            ("resizePolicy", Unique("resourceName")),
            ("volumeDevices", Unique("name")),
            ("volumeDevices", Unique("devicePath")),
            (
                "readinessProbe.terminationGracePeriodSeconds",
                With(|_, path, causes| {
                    causes.forbidden(path, "must not be set for readinessProbes");
                }),
            ),
            (WHOLE, With(check_mounts)),
        ],
    ),
    (
        "ContainerResizePolicy",
        &[
            ("resourceName restartPolicy", Required),
            ("resourceName", OneOf(&["cpu", "memory"])),
            ("restartPolicy", OneOf(&["NotRequired", "RestartContainer"])),
        ],
    ),
    (
        "ConfigMapKeySelector SecretKeySelector",
        &[
            ("name", Text(names::dns_subdomain_error)),
            ("key", Text(names::config_key_error)),
        ],
    ),
    (
        "ConfigMapEnvSource SecretEnvSource",
        &[("name", Text(name_prefix_error))],
    ),
    (
        "ObjectFieldSelector",
        &[
            ("apiVersion", OneOf(&["v1"])),
            ("fieldPath", Text(subscript_error)),
        ],
    ),
    (
        "ResourceFieldSelector",
        &[("resource", Required), (WHOLE, With(check_resource_field))],
    ),
    (
        "VolumeMount",
        &[
            ("subPathExpr", Text(inner_path_error)),
            (
                "mountPropagation",
                OneOf(&["Bidirectional", "HostToContainer", "None"]),
            ),
            (
                "recursiveReadOnly",
                OneOf(&["Disabled", "Enabled", "IfPossible"]),
            ),
            (WHOLE, With(check_mount)),
        ],
    ),
    (
        "VolumeDevice",
        &[
            ("name devicePath", Required),
            ("devicePath", Text(no_parent_error)),
        ],
    ),
    (
        "ResourceRequirements",
        &[
            ("limits requests", With(check_amounts)),
            (WHOLE, With(check_exact_resources)),
        ],
    ),
    (
        "Probe",
        &[("terminationGracePeriodSeconds", Between(1, i64::MAX))],
    ),
    (
        "HTTPHeader",
        &[("name", Required), ("name", Text(header_name_error))],
    ),
    (
        "LifecycleHandler",
        &[
            (
                WHOLE,
                With(|hook, path, causes| {
                    let actions = ["exec", "httpGet", "tcpSocket", "sleep"];
                    check_exactly_one(hook, path, &actions, causes);
                }),
            ),
            (
                "httpGet.port tcpSocket.port",
                With(check_port_number_or_name),
            ),
        ],
    ),
    ("ExecAction", &[("command", Required)]),
    ("HTTPGetAction TCPSocketAction", &[("port", Required)]),
    (
        "core.v1.SecurityContext",
        &[
            ("procMount", OneOf(&["Default", "Unmasked"])),
            ("runAsUser runAsGroup", Between(0, i32::MAX as i64)),
            (WHOLE, With(check_escalation)),
        ],
    ),
    (
        "AppArmorProfile SeccompProfile",
        &[
            ("type", Required),
            (
                "type",
                OneOf(&["Localhost", "RuntimeDefault", "Unconfined"]),
            ),
            (WHOLE, With(check_profile)),
        ],
    ),
    (
        "SeccompProfile",
        &[("localhostProfile", Text(inner_path_error))],
    ),
];

/// The resources of a container whose names have no domain, apart from huge pages.
const STANDARD_RESOURCES: [&str; 3] = ["cpu", "ephemeral-storage", "memory"];
const HUGE_PAGES_PREFIX: &str = "hugepages-";
/// The units in which the downward API can give an amount of bytes.
const BYTE_DIVISORS: [&str; 13] = [
    "1", "1k", "1M", "1G", "1T", "1P", "1E", "1Ki", "1Mi", "1Gi", "1Ti", "1Pi", "1Ei",
];

/// Checks the start of a name, which may end with a hyphen.
fn name_prefix_error(text: &str) -> NameError {
    match text.strip_suffix('-') {
        Some(start) if !start.is_empty() => names::dns_subdomain_error(&format!("{start}a")),
        _ => names::dns_subdomain_error(text),
    }
}

/// Checks the key in a path such as `metadata.labels['key']`.
fn subscript_error(text: &str) -> NameError {
    match text.strip_suffix("']")?.split_once("['")? {
        ("metadata.annotations", key) => names::qualified_name_error(&key.to_lowercase()),
        (_, key) => names::qualified_name_error(key),
    }
}

fn header_name_error(text: &str) -> NameError {
    let is_valid = text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
    (!is_valid).then(|| "a valid HTTP header must consist of alphanumeric characters or '-'".into())
}

fn check_resource_field(selector: &Value, path: &str, causes: &mut Causes) {
    let Some(field) = non_empty_str(&selector["resource"]) else {
        return;
    };
    let divisors: &[&str] = match field.split_once('.') {
        Some(("limits" | "requests", "cpu")) => &["1m", "1"],
        Some(("limits" | "requests", name)) if is_standard(name) => &BYTE_DIVISORS,
        _ => {
            let detail = "must be `limits.` or `requests.`, and then cpu, memory, ephemeral-storage or hugepages-SIZE";
            return causes.invalid(format!("{path}.resource"), &json!(field), detail);
        }
    };
    let divisor = &selector["divisor"];
    // Zero means the same as no divisor.
    let mut choices = divisors.iter().chain(&["0"]);
    if !divisor.is_null()
        && !choices.any(|choice| Quantity::parse(choice).ok() == quantity(divisor))
    {
        causes.not_supported(format!("{path}.divisor"), divisor, divisors);
    }
}

fn check_mount(mount: &Value, path: &str, causes: &mut Causes) {
    check_at_most_one(mount, path, &["subPath", "subPathExpr"], causes);
    let mode = mount["recursiveReadOnly"].as_str();
    let propagates = !matches!(mount["mountPropagation"].as_str(), None | Some("None"));
    if matches!(mode, Some("Enabled" | "IfPossible")) && (mount["readOnly"] != true || propagates) {
        let detail = "may only be specified when readOnly is true, and mountPropagation is None or not specified";
        causes.forbidden(format!("{path}.recursiveReadOnly"), detail);
    }
}

fn check_mounts(container: &Value, path: &str, causes: &mut Causes) {
    let of_devices = |field: &str| -> BTreeSet<&str> {
        let devices = items(&container["volumeDevices"]).iter();
        let texts = devices.filter_map(|device| device[field].as_str());
        texts.collect()
    };
    let used = [
        ("name", of_devices("name")),
        ("mountPath", of_devices("devicePath")),
    ];
    let is_privileged = container["securityContext"]["privileged"] == true;
    for (path, mount) in items_with_paths(container, path, "volumeMounts") {
        if mount["mountPropagation"] == "Bidirectional" && !is_privileged {
            let detail =
                "Bidirectional mount propagation is available only to privileged containers";
            causes.forbidden(format!("{path}.mountPropagation"), detail);
        }
        for (field, texts) in &used {
            let value = &mount[*field];
            if value.as_str().is_some_and(|text| texts.contains(text)) {
                let detail = "must not already exist in volumeDevices";
                causes.invalid(format!("{path}.{field}"), value, detail);
            }
        }
    }
}

fn is_standard(resource: &str) -> bool {
    STANDARD_RESOURCES.contains(&resource) || resource.starts_with(HUGE_PAGES_PREFIX)
}

/// Whether a resource is defined outside Kubernetes, like `nvidia.com/gpu`.
fn is_extended(resource: &str) -> bool {
    resource.contains('/') && !resource.contains("kubernetes.io/")
}

/// Checks a map from the names of a container's resources to their amounts.
pub(super) fn check_amounts(amounts: &Value, path: &str, causes: &mut Causes) {
    for (name, amount) in amounts.as_object().into_iter().flatten() {
        let path = [path, "[", name, "]"].concat();
        if name.contains('/') || is_standard(name) {
            check_name(causes, &path, name, names::qualified_name_error);
        } else {
            let detail = "must be a standard resource for containers (cpu, memory, ephemeral-storage, hugepages-SIZE), \
                or have a domain, like example.com/gpu";
            causes.invalid(&path, &json!(name), detail);
        }
        if is_extended(name) && quantity(amount).is_some_and(|amount| !amount.is_whole()) {
            causes.invalid(path, amount, "must be an integer");
        }
    }
}

/// Checks the resources that cannot be overcommitted: huge pages and extended resources.
fn check_exact_resources(resources: &Value, path: &str, causes: &mut Causes) {
    let amounts = |field: &str| resources[field].as_object().into_iter().flatten();
    for (name, request) in amounts("requests") {
        if !is_extended(name) && !name.starts_with(HUGE_PAGES_PREFIX) {
            continue;
        }
        let limit = &resources["limits"][name];
        if limit.is_null() {
            let detail = format!("{name} cannot be overcommitted, so it needs a limit");
            causes.required(format!("{path}.limits"), &detail);
        } else if quantity(request) != quantity(limit) {
            let detail = format!("must be equal to {name} limit of {limit}");
            causes.invalid(format!("{path}.requests"), request, &detail);
        }
    }
    let names = || amounts("requests").chain(amounts("limits"));
    if names().any(|(name, _)| name.starts_with(HUGE_PAGES_PREFIX))
        && !names().any(|(name, _)| name == "cpu" || name == "memory")
    {
        causes.forbidden(path, "HugePages require cpu or memory");
    }
}

fn check_escalation(context: &Value, path: &str, causes: &mut Causes) {
    if context["allowPrivilegeEscalation"] != false {
        return;
    }
    let mut added = items(&context["capabilities"]["add"]).iter();
    let other_setting = if context["privileged"] == true {
        "`privileged` to true"
    } else if added.any(|name| name == "CAP_SYS_ADMIN") {
        // Kubernetes accepts the usual spelling, `SYS_ADMIN`.
        "`capabilities.add` CAP_SYS_ADMIN"
    } else {
        return;
    };
    let detail = format!("cannot set `allowPrivilegeEscalation` to false and {other_setting}");
    causes.forbidden(path, &detail);
}

fn check_profile(profile: &Value, path: &str, causes: &mut Causes) {
    let (file, path) = (
        &profile["localhostProfile"],
        format!("{path}.localhostProfile"),
    );
    if profile["type"] == "Localhost" && file.is_null() {
        causes.required(path, "must be set when type is Localhost");
    } else if profile["type"] != "Localhost" && !file.is_null() {
        causes.invalid(path, file, "can only be set when type is Localhost");
    }
}
