//! The rules of the PodSecurity levels, as of the Kubernetes version that Kagero serves. Each rule is one function.
//!
//! Kubernetes exempts Windows pods (`os.name`) from some rules, because its Linux nodes refuse to run such pods.
//! Kagero's nodes ignore `os.name`, so here all rules apply to all pods.

use std::collections::BTreeSet;

use serde_json::Value;

use super::Level;
use crate::cache::pods::METADATA_SERVICE_ANNOTATION;
use crate::schema::json::items;
use crate::version::KUBERNETES_MINOR;

// Update the rules when Kagero moves to a later Kubernetes version.
const _: () = assert!(KUBERNETES_MINOR == 37, "later versions have more rules");

/// The reason and the details of a violation, or `None` if the pod meets the rule.
type CheckResult = Option<(String, String)>;

/// A pod's spec and its annotations.
struct Pod<'a> {
    spec: &'a Value,
    /// The containers of all three lists.
    containers: Vec<&'a Value>,
    annotations: &'a Value,
    /// The minor version of Kubernetes (1.x) whose rules apply.
    minor: u32,
}

/// One rule. The parts of the tuple are:
///
/// 1. The lowest level that has the rule.
/// 2. The minor version of Kubernetes (1.x) that added the rule.
/// 3. The minor version from which the level `restricted` uses a stricter rule instead, if there is such a rule.
/// 4. The function that checks the rule.
type Check = (Level, u32, Option<u32>, fn(&Pod<'_>) -> CheckResult);

use Level::{Baseline, Restricted};

/// All rules, in the order in which Kubernetes reports them.
const CHECKS: [Check; 19] = [
    (Baseline, 0, None, app_armor),
    (Baseline, 0, Some(22), added_capabilities),
    (Baseline, 0, None, host_namespaces),
    (Baseline, 0, Some(0), host_paths),
    (Baseline, 0, None, host_ports),
    (Baseline, 0, None, privileged),
    (Baseline, 0, Some(35), proc_mount_of_host_users),
    (Baseline, 0, None, se_linux),
    (Baseline, 0, Some(19), seccomp),
    (Baseline, 0, None, sysctls),
    (Baseline, 0, None, windows_host_process),
    (Baseline, 0, None, metadata_service),
    (Restricted, 8, None, privilege_escalation),
    (Restricted, 22, None, dropped_capabilities),
    (Restricted, 35, None, proc_mount),
    (Restricted, 0, None, volume_types),
    (Restricted, 0, None, run_as_non_root),
    (Restricted, 23, None, run_as_user),
    (Restricted, 19, None, seccomp_is_set),
];

/// Applies all rules of a level. Returns the reason and the details of each violation.
pub(super) fn find_violations(
    level: Level,
    minor: u32,
    spec: &Value,
    annotations: &Value,
) -> Vec<(String, String)> {
    let lists = ["initContainers", "containers", "ephemeralContainers"];
    let pod = Pod {
        spec,
        containers: lists.iter().flat_map(|list| items(&spec[list])).collect(),
        annotations,
        minor,
    };
    let applies = |(lowest_level, added_in, replaced_in, _): &&Check| {
        let is_replaced = level == Restricted && replaced_in.is_some_and(|since| minor >= since);
        level >= *lowest_level && minor >= *added_in && !is_replaced
    };
    let checks = CHECKS.iter().filter(applies);
    checks.filter_map(|(.., check)| check(&pod)).collect()
}

impl<'a> Pod<'a> {
    fn containers(&self) -> impl Iterator<Item = &'a Value> {
        self.containers.iter().copied()
    }

    /// From 1.35 on, some rules do not apply to a pod whose root is not the machine's.
    fn has_own_users(&self) -> bool {
        self.minor >= 35 && self.spec["hostUsers"] == false
    }

    /// The names of the containers for which `test` returns true.
    fn containers_that(&self, test: impl Fn(&Value) -> bool) -> Vec<&'a str> {
        let found = self.containers().filter(|container| test(container));
        found
            .map(|container| container["name"].as_str().unwrap_or_default())
            .collect()
    }

    /// Names the *setters* of a forbidden value in `securityContext.<field>`: the pod itself or its containers. An
    /// example result is `pod and container "c"`.
    ///
    /// `is_forbidden` is called for every value that is set, so the caller can use it to collect the forbidden values.
    fn describe_setters(
        &self,
        field: &str,
        mut is_forbidden: impl FnMut(&Value) -> bool,
    ) -> Option<String> {
        let mut setters = Vec::new();
        let pod_value = &self.spec["securityContext"][field];
        if !pod_value.is_null() && is_forbidden(pod_value) {
            setters.push("pod".to_owned());
        }
        let mut containers = Vec::new();
        for container in self.containers() {
            let value = &container["securityContext"][field];
            if !value.is_null() && is_forbidden(value) {
                containers.push(container["name"].as_str().unwrap_or_default());
            }
        }
        if !containers.is_empty() {
            setters.push(list_containers(&containers));
        }
        (!setters.is_empty()).then(|| setters.join(" and "))
    }
}

/// Formats container names for a message: `container "a"` or `containers "a", "b"`.
fn list_containers(containers: &[&str]) -> String {
    let noun = plural("container", containers.len());
    format!("{noun} {}", quoted(containers.iter().copied()))
}

fn plural(noun: &str, count: usize) -> String {
    format!("{noun}{}", if count == 1 { "" } else { "s" })
}

/// Formats texts as `"a", "b"`.
fn quoted<'a>(texts: impl IntoIterator<Item = &'a str>) -> String {
    let texts = texts.into_iter().map(|text| format!("\"{text}\""));
    texts.collect::<Vec<_>>().join(", ")
}

fn violation(reason: &str, detail: String) -> (String, String) {
    (reason.to_owned(), detail)
}

/// The strings in a JSON list.
fn texts(list: &Value) -> impl Iterator<Item = &str> {
    let list = list.as_array().into_iter().flatten();
    list.filter_map(Value::as_str)
}

fn app_armor(pod: &Pod<'_>) -> CheckResult {
    const LEGACY_PREFIX: &str = "container.apparmor.security.beta.kubernetes.io/";
    let mut values = BTreeSet::new();
    let setters = pod.describe_setters("appArmorProfile", |profile| {
        let kind = profile["type"].as_str().unwrap_or_default();
        let is_forbidden = !["RuntimeDefault", "Localhost"].contains(&kind);
        if is_forbidden {
            values.insert(kind.to_owned());
        }
        is_forbidden
    });
    let annotations = pod.annotations.as_object().into_iter().flatten();
    let annotations = annotations.filter(|(name, value)| {
        let value = value.as_str().unwrap_or_default();
        let is_allowed =
            ["", "runtime/default"].contains(&value) || value.starts_with("localhost/");
        name.starts_with(LEGACY_PREFIX) && !is_allowed
    });
    let legacy_annotations: Vec<String> = annotations
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    let mut setters: Vec<String> = setters.into_iter().collect();
    if !legacy_annotations.is_empty() {
        setters.push(plural("annotation", legacy_annotations.len()));
    }
    if setters.is_empty() {
        return None;
    }
    let values: Vec<&str> = values
        .iter()
        .chain(&legacy_annotations)
        .map(String::as_str)
        .collect();
    let reason = plural("forbidden AppArmor profile", values.len());
    let (setters, values) = (setters.join(" and "), quoted(values));
    Some(violation(
        &reason,
        format!("{setters} must not set AppArmor profile type to {values}"),
    ))
}

/// Returns a message if containers add capabilities that are not in `allowed`. The message names both the containers
/// and the capabilities.
fn forbidden_capabilities_message(pod: &Pod<'_>, allowed: &[&str]) -> Option<String> {
    let mut forbidden_names = BTreeSet::new();
    for container in pod.containers() {
        let added_names = texts(&container["securityContext"]["capabilities"]["add"]);
        forbidden_names.extend(added_names.filter(|name| !allowed.contains(name)));
    }
    let containers = pod.containers_that(|container| {
        texts(&container["securityContext"]["capabilities"]["add"])
            .any(|name| forbidden_names.contains(name))
    });
    (!containers.is_empty()).then(|| {
        let (containers, forbidden_names) = (list_containers(&containers), quoted(forbidden_names));
        format!(
            "{containers} must not include {forbidden_names} in securityContext.capabilities.add"
        )
    })
}

fn added_capabilities(pod: &Pod<'_>) -> CheckResult {
    const ALLOWED: [&str; 13] = [
        "AUDIT_WRITE",
        "CHOWN",
        "DAC_OVERRIDE",
        "FOWNER",
        "FSETID",
        "KILL",
        "MKNOD",
        "NET_BIND_SERVICE",
        "SETFCAP",
        "SETGID",
        "SETPCAP",
        "SETUID",
        "SYS_CHROOT",
    ];
    Some(violation(
        "non-default capabilities",
        forbidden_capabilities_message(pod, &ALLOWED)?,
    ))
}

fn dropped_capabilities(pod: &Pod<'_>) -> CheckResult {
    let containers = pod.containers_that(|container| {
        let dropped_names = &container["securityContext"]["capabilities"]["drop"];
        !texts(dropped_names).any(|name| name == "ALL")
    });
    let mut details = Vec::new();
    if !containers.is_empty() {
        let containers = list_containers(&containers);
        details.push(format!(
            "{containers} must set securityContext.capabilities.drop=[\"ALL\"]"
        ));
    }
    details.extend(forbidden_capabilities_message(pod, &["NET_BIND_SERVICE"]));
    if details.is_empty() {
        return None;
    }
    Some(violation("unrestricted capabilities", details.join("; ")))
}

fn host_namespaces(pod: &Pod<'_>) -> CheckResult {
    let host_fields = ["hostNetwork", "hostPID", "hostIPC"].into_iter();
    let host_fields = host_fields.filter(|field| pod.spec[*field] == true);
    let host_fields: Vec<_> = host_fields.map(|field| format!("{field}=true")).collect();
    if host_fields.is_empty() {
        return None;
    }
    Some(violation("host namespaces", host_fields.join(", ")))
}

/// Forbids access to the cloud's metadata service. Only Kagero has this rule. Through that service, a pod gets the
/// machine's cloud credentials, which may allow more damage than control of the machine itself.
fn metadata_service(pod: &Pod<'_>) -> CheckResult {
    let value = &pod.annotations[METADATA_SERVICE_ANNOTATION];
    (!value.is_null()).then(|| {
        violation(
            "cloud's metadata service",
            format!("{METADATA_SERVICE_ANNOTATION}={value}"),
        )
    })
}

fn volumes_that<'a>(pod: &Pod<'a>, test: impl Fn(&Value) -> bool) -> Vec<&'a Value> {
    let volumes = pod.spec["volumes"].as_array().into_iter().flatten();
    volumes.filter(|volume| test(volume)).collect()
}

fn list_volumes(volumes: &[&Value]) -> String {
    let names = volumes.iter().filter_map(|volume| volume["name"].as_str());
    format!("{} {}", plural("volume", volumes.len()), quoted(names))
}

fn host_paths(pod: &Pod<'_>) -> CheckResult {
    let host_path_volumes = volumes_that(pod, |volume| !volume["hostPath"].is_null());
    if host_path_volumes.is_empty() {
        return None;
    }
    Some(violation(
        "hostPath volumes",
        list_volumes(&host_path_volumes),
    ))
}

fn volume_types(pod: &Pod<'_>) -> CheckResult {
    const ALLOWED: [&str; 9] = [
        "configMap",
        "csi",
        "downwardAPI",
        "emptyDir",
        "ephemeral",
        "image",
        "persistentVolumeClaim",
        "projected",
        "secret",
    ];
    let is_allowed = |volume: &Value| ALLOWED.iter().any(|kind| !volume[*kind].is_null());
    let forbidden = volumes_that(pod, |volume| !is_allowed(volume));
    if forbidden.is_empty() {
        return None;
    }
    let kinds = forbidden.iter().map(|volume| {
        let mut fields = volume.as_object().into_iter().flatten();
        let source = fields.find(|(name, value)| *name != "name" && !value.is_null());
        source.map_or("unknown", |(name, _)| name.as_str())
    });
    let kinds: BTreeSet<&str> = kinds.collect();
    let verb = if forbidden.len() == 1 { "uses" } else { "use" };
    let noun = plural("restricted volume type", kinds.len());
    let (names, kinds) = (list_volumes(&forbidden), quoted(kinds));
    Some(violation(
        "restricted volume types",
        format!("{names} {verb} {noun} {kinds}"),
    ))
}

fn host_ports(pod: &Pod<'_>) -> CheckResult {
    let ports_of = |container: &Value| -> BTreeSet<String> {
        let ports = container["ports"].as_array().into_iter().flatten();
        let ports = ports.filter_map(|port| port["hostPort"].as_i64());
        let host_ports = ports.filter(|port| *port != 0);
        host_ports.map(|port| port.to_string()).collect()
    };
    let containers = pod.containers_that(|container| !ports_of(container).is_empty());
    if containers.is_empty() {
        return None;
    }
    let ports: BTreeSet<String> = pod.containers().flat_map(ports_of).collect();
    let verb = if containers.len() == 1 { "uses" } else { "use" };
    let (noun, containers) = (
        plural("hostPort", ports.len()),
        list_containers(&containers),
    );
    let ports: Vec<String> = ports.into_iter().collect();
    Some(violation(
        "hostPort",
        format!("{containers} {verb} {noun} {}", ports.join(", ")),
    ))
}

fn privileged(pod: &Pod<'_>) -> CheckResult {
    let containers =
        pod.containers_that(|container| container["securityContext"]["privileged"] == true);
    if containers.is_empty() {
        return None;
    }
    let containers = list_containers(&containers);
    Some(violation(
        "privileged",
        format!("{containers} must not set securityContext.privileged=true"),
    ))
}

fn proc_mount_of_host_users(pod: &Pod<'_>) -> CheckResult {
    proc_mount(pod).filter(|_| !pod.has_own_users())
}

fn proc_mount(pod: &Pod<'_>) -> CheckResult {
    let custom_mount = |container: &Value| {
        let mount = container["securityContext"]["procMount"].as_str();
        mount.filter(|mount| *mount != "Default").map(str::to_owned)
    };
    let containers = pod.containers_that(|container| custom_mount(container).is_some());
    if containers.is_empty() {
        return None;
    }
    let mounts: BTreeSet<String> = pod.containers().filter_map(custom_mount).collect();
    let (containers, mounts) = (
        list_containers(&containers),
        quoted(mounts.iter().map(String::as_str)),
    );
    Some(violation(
        "procMount",
        format!("{containers} must not set securityContext.procMount to {mounts}"),
    ))
}

fn se_linux(pod: &Pod<'_>) -> CheckResult {
    let mut allowed = vec!["", "container_t", "container_init_t", "container_kvm_t"];
    if pod.minor >= 31 {
        allowed.push("container_engine_t");
    }
    let (mut kinds, mut is_user_set, mut is_role_set) = (BTreeSet::new(), false, false);
    let setters = pod.describe_setters("seLinuxOptions", |options| {
        let text = |field: &str| options[field].as_str().unwrap_or_default();
        let kind = text("type");
        let is_kind_forbidden = !allowed.contains(&kind);
        if is_kind_forbidden {
            kinds.insert(kind.to_owned());
        }
        let (has_user, has_role) = (!text("user").is_empty(), !text("role").is_empty());
        is_user_set |= has_user;
        is_role_set |= has_role;
        is_kind_forbidden || has_user || has_role
    })?;
    let mut details = Vec::new();
    if !kinds.is_empty() {
        let names = quoted(kinds.iter().map(String::as_str));
        details.push(format!("{} {names}", plural("type", kinds.len())));
    }
    for (is_set, field) in [(is_user_set, "user"), (is_role_set, "role")] {
        if is_set {
            details.push(format!("{field} may not be set"));
        }
    }
    let details = details.join("; ");
    Some(violation(
        "seLinuxOptions",
        format!("{setters} set forbidden securityContext.seLinuxOptions: {details}"),
    ))
}

/// Checks only the field `seccompProfile`. Before Kubernetes 1.19 an annotation set the profile, but Kagero ignores
/// that annotation.
fn seccomp(pod: &Pod<'_>) -> CheckResult {
    let mut values = BTreeSet::new();
    let setters = pod.describe_setters("seccompProfile", |profile| {
        let kind = profile["type"].as_str().unwrap_or_default();
        let is_forbidden = !["RuntimeDefault", "Localhost"].contains(&kind);
        if is_forbidden {
            values.insert(kind.to_owned());
        }
        is_forbidden
    })?;
    let values = quoted(values.iter().map(String::as_str));
    Some(violation(
        "seccompProfile",
        format!("{setters} must not set securityContext.seccompProfile.type to {values}"),
    ))
}

fn seccomp_is_set(pod: &Pod<'_>) -> CheckResult {
    if let Some(forbidden) = seccomp(pod) {
        return Some(forbidden);
    }
    let container_names = list_containers_without(pod, "seccompProfile")?;
    Some(violation(
        "seccompProfile",
        format!(
            "pod or {container_names} must set securityContext.seccompProfile.type to \"RuntimeDefault\" or \"Localhost\""
        ),
    ))
}

/// Lists the containers that do not set `securityContext.<field>`. Returns `None` if all containers set the field, or
/// if the pod sets it for them.
fn list_containers_without(pod: &Pod<'_>, field: &str) -> Option<String> {
    if !pod.spec["securityContext"][field].is_null() {
        return None;
    }
    let container_names =
        pod.containers_that(|container| container["securityContext"][field].is_null());
    (!container_names.is_empty()).then(|| list_containers(&container_names))
}

fn sysctls(pod: &Pod<'_>) -> CheckResult {
    /// The allowed sysctls, each with the minor version of Kubernetes (1.x) that first allowed it.
    const ALLOWED: [(&str, u32); 14] = [
        ("kernel.shm_rmid_forced", 0),
        ("net.ipv4.ip_local_port_range", 0),
        ("net.ipv4.tcp_syncookies", 0),
        ("net.ipv4.ping_group_range", 0),
        ("net.ipv4.ip_unprivileged_port_start", 0),
        ("net.ipv4.ip_local_reserved_ports", 27),
        ("net.ipv4.tcp_keepalive_time", 29),
        ("net.ipv4.tcp_fin_timeout", 29),
        ("net.ipv4.tcp_keepalive_intvl", 29),
        ("net.ipv4.tcp_keepalive_probes", 29),
        ("net.ipv4.tcp_rmem", 32),
        ("net.ipv4.tcp_wmem", 32),
        ("net.ipv4.tcp_slow_start_after_idle", 37),
        ("net.ipv4.tcp_notsent_lowat", 37),
    ];
    let names = pod.spec["securityContext"]["sysctls"].as_array();
    let names = names
        .into_iter()
        .flatten()
        .filter_map(|sysctl| sysctl["name"].as_str());
    let is_allowed = |name: &str| {
        let mut allowed = ALLOWED.iter();
        allowed.any(|(allowed_name, since)| *allowed_name == name && pod.minor >= *since)
    };
    let forbidden: Vec<&str> = names.filter(|name| !is_allowed(name)).collect();
    if forbidden.is_empty() {
        return None;
    }
    Some(violation("forbidden sysctls", forbidden.join(", ")))
}

fn windows_host_process(pod: &Pod<'_>) -> CheckResult {
    let setters =
        pod.describe_setters("windowsOptions", |options| options["hostProcess"] == true)?;
    Some(violation(
        "hostProcess",
        format!("{setters} must not set securityContext.windowsOptions.hostProcess=true"),
    ))
}

fn privilege_escalation(pod: &Pod<'_>) -> CheckResult {
    let may_escalate =
        |container: &Value| container["securityContext"]["allowPrivilegeEscalation"] != false;
    let containers = pod.containers_that(may_escalate);
    if containers.is_empty() {
        return None;
    }
    let containers = list_containers(&containers);
    Some(violation(
        "allowPrivilegeEscalation != false",
        format!("{containers} must set securityContext.allowPrivilegeEscalation=false"),
    ))
}

fn run_as_non_root(pod: &Pod<'_>) -> CheckResult {
    const REASON: &str = "runAsNonRoot != true";
    if pod.has_own_users() {
        return None;
    }
    if let Some(setters) = pod.describe_setters("runAsNonRoot", |value| *value == false) {
        let detail = format!("{setters} must not set securityContext.runAsNonRoot=false");
        return Some(violation(REASON, detail));
    }
    let container_names = list_containers_without(pod, "runAsNonRoot")?;
    Some(violation(
        REASON,
        format!("pod or {container_names} must set securityContext.runAsNonRoot=true"),
    ))
}

fn run_as_user(pod: &Pod<'_>) -> CheckResult {
    if pod.has_own_users() {
        return None;
    }
    let setters = pod.describe_setters("runAsUser", |user| *user == 0)?;
    Some(violation(
        "runAsUser=0",
        format!("{setters} must not set runAsUser=0"),
    ))
}
