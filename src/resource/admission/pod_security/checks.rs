//! The rules of the PodSecurity levels, one function each, up to the Kubernetes version that Kagero serves.
//!
//! In Kubernetes, some rules do not apply to pods that say they are for Windows (`os.name`), because no Linux node runs
//! them. Kagero's nodes do not look at that field, so here all rules apply to all pods.

use std::collections::BTreeSet;

use serde_json::Value;

use super::Level;
use crate::resource::cache::pods::METADATA_SERVICE;
use crate::resource::version::KUBERNETES_MINOR;

// 1.34 forbids hosts in probes, 1.35 relaxes some rules for pods with `hostUsers: false`, and 1.37 allows more sysctls.
const _: () = assert!(KUBERNETES_MINOR == 33, "later versions have more rules");

/// The violation of a rule as a reason and details; `None` if the pod meets the rule.
type Violation = Option<(String, String)>;

/// A pod's spec and its annotations.
struct Pod<'a> {
    spec: &'a Value,
    annotations: &'a Value,
    minor: u32,
}

/// One rule: the lowest level that it applies to, the Kubernetes version (1.x) that added it, the version since which
/// the level `restricted` replaces it with a stricter rule, and its function.
type Check = (Level, u32, Option<u32>, fn(&Pod<'_>) -> Violation);

use Level::{Baseline, Restricted};

/// All rules, in the order in which Kubernetes reports them.
const CHECKS: [Check; 18] = [
    (Baseline, 0, None, app_armor),
    (Baseline, 0, Some(22), added_capabilities),
    (Baseline, 0, None, host_namespaces),
    (Baseline, 0, Some(0), host_paths),
    (Baseline, 0, None, host_ports),
    (Baseline, 0, None, privileged),
    (Baseline, 0, None, proc_mount),
    (Baseline, 0, None, se_linux),
    (Baseline, 0, Some(19), seccomp),
    (Baseline, 0, None, sysctls),
    (Baseline, 0, None, windows_host_process),
    (Baseline, 0, None, metadata_service),
    (Restricted, 8, None, privilege_escalation),
    (Restricted, 22, None, dropped_capabilities),
    (Restricted, 0, None, volume_types),
    (Restricted, 0, None, root),
    (Restricted, 23, None, user_zero),
    (Restricted, 19, None, seccomp_is_set),
];

/// Applies all rules of a level.
pub(super) fn run(
    level: Level,
    minor: u32,
    spec: &Value,
    annotations: &Value,
) -> Vec<(String, String)> {
    let pod = Pod {
        spec,
        annotations,
        minor,
    };
    let holds = |(from, since, replaced, _): &&Check| {
        let replaced = level == Restricted && replaced.is_some_and(|since| minor >= since);
        level >= *from && minor >= *since && !replaced
    };
    let checks = CHECKS.iter().filter(holds);
    checks.filter_map(|(.., check)| check(&pod)).collect()
}

impl<'a> Pod<'a> {
    fn containers(&self) -> impl Iterator<Item = &'a Value> + use<'a> {
        let lists = ["initContainers", "containers", "ephemeralContainers"];
        let spec = self.spec;
        lists
            .into_iter()
            .flat_map(move |list| spec[list].as_array().into_iter().flatten())
    }

    /// The names of the containers that pass a test.
    fn containers_that(&self, test: impl Fn(&Value) -> bool) -> Vec<&'a str> {
        let found = self.containers().filter(|container| test(container));
        found
            .map(|container| container["name"].as_str().unwrap_or_default())
            .collect()
    }

    /// Names the pod and the containers that set `securityContext.<field>` to a value for which `bad` returns true,
    /// for example `pod and container "c"`. `bad` sees every value that is set, so it can also collect them.
    fn setters(&self, field: &str, mut bad: impl FnMut(&Value) -> bool) -> Option<String> {
        let mut setters = Vec::new();
        let own = &self.spec["securityContext"][field];
        if !own.is_null() && bad(own) {
            setters.push("pod".to_owned());
        }
        let mut containers = Vec::new();
        for container in self.containers() {
            let set = &container["securityContext"][field];
            if !set.is_null() && bad(set) {
                containers.push(container["name"].as_str().unwrap_or_default());
            }
        }
        if !containers.is_empty() {
            setters.push(list_containers(&containers));
        }
        (!setters.is_empty()).then(|| setters.join(" and "))
    }
}

/// `container "a"`, `containers "a", "b"`.
fn list_containers(containers: &[&str]) -> String {
    let word = plural("container", containers.len());
    format!("{word} {}", quoted(containers.iter().copied()))
}

fn plural(word: &str, count: usize) -> String {
    format!("{word}{}", if count == 1 { "" } else { "s" })
}

fn quoted<'a>(texts: impl IntoIterator<Item = &'a str>) -> String {
    let texts = texts.into_iter().map(|text| format!("\"{text}\""));
    texts.collect::<Vec<_>>().join(", ")
}

fn because(reason: &str, detail: String) -> (String, String) {
    (reason.to_owned(), detail)
}

/// The strings in a JSON list.
fn texts(list: &Value) -> impl Iterator<Item = &str> {
    let list = list.as_array().into_iter().flatten();
    list.filter_map(Value::as_str)
}

fn app_armor(pod: &Pod<'_>) -> Violation {
    const OLD: &str = "container.apparmor.security.beta.kubernetes.io/";
    let mut values = BTreeSet::new();
    let setters = pod.setters("appArmorProfile", |profile| {
        let kind = profile["type"].as_str().unwrap_or_default();
        let bad = !["RuntimeDefault", "Localhost"].contains(&kind);
        if bad {
            values.insert(kind.to_owned());
        }
        bad
    });
    let annotations = pod.annotations.as_object().into_iter().flatten();
    let annotations = annotations.filter(|(name, value)| {
        let value = value.as_str().unwrap_or_default();
        let allowed = ["", "runtime/default"].contains(&value) || value.starts_with("localhost/");
        name.starts_with(OLD) && !allowed
    });
    let old: Vec<String> = annotations
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    let mut setters: Vec<String> = setters.into_iter().collect();
    if !old.is_empty() {
        setters.push(plural("annotation", old.len()));
    }
    if setters.is_empty() {
        return None;
    }
    let values: Vec<&str> = values.iter().chain(&old).map(String::as_str).collect();
    let reason = plural("forbidden AppArmor profile", values.len());
    let (setters, values) = (setters.join(" and "), quoted(values));
    Some(because(
        &reason,
        format!("{setters} must not set AppArmor profile type to {values}"),
    ))
}

/// A message that names the containers that add capabilities outside of `allowed`, and those capabilities.
fn adding(pod: &Pod<'_>, allowed: &[&str]) -> Option<String> {
    let mut added = BTreeSet::new();
    for container in pod.containers() {
        let adds = texts(&container["securityContext"]["capabilities"]["add"]);
        added.extend(adds.filter(|name| !allowed.contains(name)));
    }
    let containers = pod.containers_that(|container| {
        texts(&container["securityContext"]["capabilities"]["add"]).any(|name| added.contains(name))
    });
    (!containers.is_empty()).then(|| {
        let (containers, added) = (list_containers(&containers), quoted(added));
        format!("{containers} must not include {added} in securityContext.capabilities.add")
    })
}

fn added_capabilities(pod: &Pod<'_>) -> Violation {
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
    Some(because("non-default capabilities", adding(pod, &ALLOWED)?))
}

fn dropped_capabilities(pod: &Pod<'_>) -> Violation {
    let keeping = pod.containers_that(|container| {
        let drops = &container["securityContext"]["capabilities"]["drop"];
        !texts(drops).any(|name| name == "ALL")
    });
    let mut details = Vec::new();
    if !keeping.is_empty() {
        let keeping = list_containers(&keeping);
        details.push(format!(
            "{keeping} must set securityContext.capabilities.drop=[\"ALL\"]"
        ));
    }
    details.extend(adding(pod, &["NET_BIND_SERVICE"]));
    if details.is_empty() {
        return None;
    }
    Some(because("unrestricted capabilities", details.join("; ")))
}

fn host_namespaces(pod: &Pod<'_>) -> Violation {
    let shared = ["hostNetwork", "hostPID", "hostIPC"].into_iter();
    let shared = shared.filter(|field| pod.spec[*field] == true);
    let shared: Vec<_> = shared.map(|field| format!("{field}=true")).collect();
    if shared.is_empty() {
        return None;
    }
    Some(because("host namespaces", shared.join(", ")))
}

/// Kagero's own rule: a pod that can reach the cloud's metadata service has the machine's rights in the cloud, which
/// may be worth more than the machine.
fn metadata_service(pod: &Pod<'_>) -> Violation {
    let value = &pod.annotations[METADATA_SERVICE];
    (!value.is_null()).then(|| {
        because(
            "cloud's metadata service",
            format!("{METADATA_SERVICE}={value}"),
        )
    })
}

fn volumes<'a>(pod: &Pod<'a>, test: impl Fn(&Value) -> bool) -> Vec<&'a Value> {
    let volumes = pod.spec["volumes"].as_array().into_iter().flatten();
    volumes.filter(|volume| test(volume)).collect()
}

fn names(volumes: &[&Value]) -> String {
    let names = volumes.iter().filter_map(|volume| volume["name"].as_str());
    format!("{} {}", plural("volume", volumes.len()), quoted(names))
}

fn host_paths(pod: &Pod<'_>) -> Violation {
    let mounted = volumes(pod, |volume| !volume["hostPath"].is_null());
    if mounted.is_empty() {
        return None;
    }
    Some(because("hostPath volumes", names(&mounted)))
}

fn volume_types(pod: &Pod<'_>) -> Violation {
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
    let others = volumes(pod, |volume| !is_allowed(volume));
    if others.is_empty() {
        return None;
    }
    let kinds = others.iter().map(|volume| {
        let mut fields = volume.as_object().into_iter().flatten();
        let source = fields.find(|(name, value)| *name != "name" && !value.is_null());
        source.map_or("unknown", |(name, _)| name.as_str())
    });
    let kinds: BTreeSet<&str> = kinds.collect();
    let uses = if others.len() == 1 { "uses" } else { "use" };
    let kind = plural("restricted volume type", kinds.len());
    let (names, kinds) = (names(&others), quoted(kinds));
    Some(because(
        "restricted volume types",
        format!("{names} {uses} {kind} {kinds}"),
    ))
}

fn host_ports(pod: &Pod<'_>) -> Violation {
    let of = |container: &Value| -> BTreeSet<String> {
        let ports = container["ports"].as_array().into_iter().flatten();
        let ports = ports.filter_map(|port| port["hostPort"].as_i64());
        let used = ports.filter(|port| *port != 0);
        used.map(|port| port.to_string()).collect()
    };
    let containers = pod.containers_that(|container| !of(container).is_empty());
    if containers.is_empty() {
        return None;
    }
    let ports: BTreeSet<String> = pod.containers().flat_map(of).collect();
    let uses = if containers.len() == 1 { "uses" } else { "use" };
    let (word, containers) = (
        plural("hostPort", ports.len()),
        list_containers(&containers),
    );
    let ports: Vec<String> = ports.into_iter().collect();
    Some(because(
        "hostPort",
        format!("{containers} {uses} {word} {}", ports.join(", ")),
    ))
}

fn privileged(pod: &Pod<'_>) -> Violation {
    let containers =
        pod.containers_that(|container| container["securityContext"]["privileged"] == true);
    if containers.is_empty() {
        return None;
    }
    let containers = list_containers(&containers);
    Some(because(
        "privileged",
        format!("{containers} must not set securityContext.privileged=true"),
    ))
}

fn proc_mount(pod: &Pod<'_>) -> Violation {
    let of = |container: &Value| {
        let mount = container["securityContext"]["procMount"].as_str();
        mount.filter(|mount| *mount != "Default").map(str::to_owned)
    };
    let containers = pod.containers_that(|container| of(container).is_some());
    if containers.is_empty() {
        return None;
    }
    let mounts: BTreeSet<String> = pod.containers().filter_map(of).collect();
    let (containers, mounts) = (
        list_containers(&containers),
        quoted(mounts.iter().map(String::as_str)),
    );
    Some(because(
        "procMount",
        format!("{containers} must not set securityContext.procMount to {mounts}"),
    ))
}

fn se_linux(pod: &Pod<'_>) -> Violation {
    let mut allowed = vec!["", "container_t", "container_init_t", "container_kvm_t"];
    if pod.minor >= 31 {
        allowed.push("container_engine_t");
    }
    let (mut kinds, mut user, mut role) = (BTreeSet::new(), false, false);
    let setters = pod.setters("seLinuxOptions", |options| {
        let text = |field: &str| options[field].as_str().unwrap_or_default();
        let kind = text("type");
        let bad_kind = !allowed.contains(&kind);
        if bad_kind {
            kinds.insert(kind.to_owned());
        }
        let (has_user, has_role) = (!text("user").is_empty(), !text("role").is_empty());
        (user, role) = (user | has_user, role | has_role);
        bad_kind || has_user || has_role
    })?;
    let mut bad = Vec::new();
    if !kinds.is_empty() {
        let names = quoted(kinds.iter().map(String::as_str));
        bad.push(format!("{} {names}", plural("type", kinds.len())));
    }
    for (is_set, what) in [(user, "user"), (role, "role")] {
        if is_set {
            bad.push(format!("{what} may not be set"));
        }
    }
    let bad = bad.join("; ");
    Some(because(
        "seLinuxOptions",
        format!("{setters} set forbidden securityContext.seLinuxOptions: {bad}"),
    ))
}

/// Before 1.19 the profile was set by an annotation, which has no effect in Kagero.
fn seccomp(pod: &Pod<'_>) -> Violation {
    let mut values = BTreeSet::new();
    let setters = pod.setters("seccompProfile", |profile| {
        let kind = profile["type"].as_str().unwrap_or_default();
        let bad = !["RuntimeDefault", "Localhost"].contains(&kind);
        if bad {
            values.insert(kind.to_owned());
        }
        bad
    })?;
    let values = quoted(values.iter().map(String::as_str));
    Some(because(
        "seccompProfile",
        format!("{setters} must not set securityContext.seccompProfile.type to {values}"),
    ))
}

fn seccomp_is_set(pod: &Pod<'_>) -> Violation {
    if let Some(bad) = seccomp(pod) {
        return Some(bad);
    }
    let without = without(pod, "seccompProfile")?;
    Some(because(
        "seccompProfile",
        format!(
            "pod or {without} must set securityContext.seccompProfile.type to \"RuntimeDefault\" or \"Localhost\""
        ),
    ))
}

/// Names the containers for which this field of `securityContext` is set neither by the container nor by the pod.
fn without(pod: &Pod<'_>, field: &str) -> Option<String> {
    if !pod.spec["securityContext"][field].is_null() {
        return None;
    }
    let without = pod.containers_that(|container| container["securityContext"][field].is_null());
    (!without.is_empty()).then(|| list_containers(&without))
}

fn sysctls(pod: &Pod<'_>) -> Violation {
    /// The allowed sysctls, each with the Kubernetes version that first allowed it.
    const ALLOWED: [(&str, u32); 12] = [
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
    ];
    let set = pod.spec["securityContext"]["sysctls"].as_array();
    let set = set
        .into_iter()
        .flatten()
        .filter_map(|sysctl| sysctl["name"].as_str());
    let is_allowed = |name: &str| {
        let mut allowed = ALLOWED.iter();
        allowed.any(|(other, since)| *other == name && pod.minor >= *since)
    };
    let bad: Vec<&str> = set.filter(|name| !is_allowed(name)).collect();
    if bad.is_empty() {
        return None;
    }
    Some(because("forbidden sysctls", bad.join(", ")))
}

fn windows_host_process(pod: &Pod<'_>) -> Violation {
    let setters = pod.setters("windowsOptions", |options| options["hostProcess"] == true)?;
    Some(because(
        "hostProcess",
        format!("{setters} must not set securityContext.windowsOptions.hostProcess=true"),
    ))
}

fn privilege_escalation(pod: &Pod<'_>) -> Violation {
    let may = |container: &Value| container["securityContext"]["allowPrivilegeEscalation"] != false;
    let containers = pod.containers_that(may);
    if containers.is_empty() {
        return None;
    }
    let containers = list_containers(&containers);
    Some(because(
        "allowPrivilegeEscalation != false",
        format!("{containers} must set securityContext.allowPrivilegeEscalation=false"),
    ))
}

fn root(pod: &Pod<'_>) -> Violation {
    const REASON: &str = "runAsNonRoot != true";
    if let Some(setters) = pod.setters("runAsNonRoot", |value| *value == false) {
        let detail = format!("{setters} must not set securityContext.runAsNonRoot=false");
        return Some(because(REASON, detail));
    }
    let without = without(pod, "runAsNonRoot")?;
    Some(because(
        REASON,
        format!("pod or {without} must set securityContext.runAsNonRoot=true"),
    ))
}

fn user_zero(pod: &Pod<'_>) -> Violation {
    let setters = pod.setters("runAsUser", |user| *user == 0)?;
    Some(because(
        "runAsUser=0",
        format!("{setters} must not set runAsUser=0"),
    ))
}
