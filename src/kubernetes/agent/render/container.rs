//! Renders a pod's sandbox and containers into specs for a runtime.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    AppArmorProfile, Container, ContainerPort, Pod, PodSpec, ResourceRequirements, SecurityContext,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as ApiQuantity;
use kagero_resource::cache::lasting_address::SERVICE_LABEL;
use kagero_resource::cache::pods::pod_level_resources;
use kagero_resource::schema::later;
use kagero_resource::schema::quantity::Quantity;

use super::super::types::{
    Assignment, CPU_PERIOD_US, ContainerSpec, GRACE_DEFAULT, Limits, Mount, PodRef, PortMapping,
    SandboxSpec, SharedLimits, USER_IDS_PER_POD, UserNamespaceMode,
};
use super::{ConfigError, Context, env, oom_score, volumes};
use crate::hash::spec_hash;
use crate::resolver::{CLUSTER_DOMAIN, Resolver};

/// The lowest `cpu.shares` that the kernel accepts.
const SHARES_MIN: u64 = 2;
/// The highest `cpu.shares` that the kernel accepts.
const SHARES_MAX: u64 = 262_144;
/// The `cpu.shares` for a request of one CPU.
const SHARES_PER_CPU: u64 = 1_024;
/// The lowest CPU quota that the kernel accepts, in microseconds.
const QUOTA_MIN_US: u64 = 1_000;
/// The default of `terminationMessagePath`, as in Kubernetes.
const MESSAGE_PATH_DEFAULT: &str = "/dev/termination-log";
/// The longest host name in bytes: Linux's `HOST_NAME_MAX` minus one, as in the kubelet.
const HOSTNAME_BYTES_MAX: usize = 63;

/// The pod's init containers in order, including its sidecars (init containers that always restart).
pub fn init_containers(assignment: &Assignment) -> impl Iterator<Item = &Container> {
    let spec = assignment.pod.spec.as_ref();
    spec.and_then(|spec| spec.init_containers.as_ref())
        .into_iter()
        .flatten()
}

/// The pod's `containers`, without init containers.
pub fn main_containers(assignment: &Assignment) -> impl Iterator<Item = &Container> {
    let spec = assignment.pod.spec.as_ref();
    spec.into_iter().flat_map(|spec| &spec.containers)
}

/// Whether an init container is a sidecar, which runs beside the main containers until the pod ends.
pub fn is_sidecar(init: &Container) -> bool {
    init.restart_policy.as_deref() == Some("Always")
}

/// Renders the sandbox of a pod. `attempt` is 0 for the pod's first sandbox, 1 for its replacement, and so on.
pub fn sandbox(context: &Context<'_>, pod: &PodRef, attempt: u32) -> SandboxSpec {
    let spec = context.spec();
    let host_network = spec.host_network == Some(true);
    let name = spec.hostname.as_deref().filter(|name| !name.is_empty());
    let hostname: String = name
        .unwrap_or(&pod.name)
        .chars()
        .take(HOSTNAME_BYTES_MAX)
        .collect();
    let containers = main_containers(context.assignment);
    let sidecars = init_containers(context.assignment).filter(|c| is_sidecar(c));
    let ports = containers
        .chain(sidecars)
        .flat_map(|c| c.ports.iter().flatten());
    let aliases = spec.host_aliases.iter().flatten();
    let (hostname, domain) = match later::of_pod(spec, "hostnameOverride") {
        Some(name) => (name, String::new()),
        None => (
            hostname.trim_end_matches(['-', '.']).to_owned(),
            domain(spec, &pod.namespace),
        ),
    };
    let labels = context.assignment.pod.metadata.labels.as_ref();
    let compose_service = labels.and_then(|labels| labels.get(SERVICE_LABEL));
    SandboxSpec {
        pod: pod.clone(),
        attempt,
        hostname,
        host_network,
        full_hostname: spec.set_hostname_as_fqdn == Some(true),
        host_pid: spec.host_pid == Some(true),
        host_ipc: spec.host_ipc == Some(true),
        share_processes: spec.share_process_namespace == Some(true),
        users: user_namespace(spec),
        ports: ports
            .filter(|_| !host_network)
            .filter_map(port_mapping)
            .collect(),
        host_aliases: aliases
            .map(|alias| {
                (
                    alias.ip.clone(),
                    alias.hostnames.clone().unwrap_or_default(),
                )
            })
            .collect(),
        domain,
        resolver: Resolver::of(spec, &pod.namespace)
            .in_compose(compose_service.map(String::as_str)),
        sysctls: sysctls(spec),
        metadata_access: context.may_access_metadata_service(),
        grace_seconds: grace_seconds(context),
    }
}

/// The pod's sysctls, with dots as the separators in their names. If the first separator in a name is a slash, slashes
/// and dots are swapped: `net/ipv4/a.b` becomes `net.ipv4.a/b`.
fn sysctls(spec: &PodSpec) -> BTreeMap<String, String> {
    let security = spec.security_context.iter();
    let all = security.flat_map(|security| security.sysctls.iter().flatten());
    let to_dotted = |name: &str| {
        if name
            .find(['.', '/'])
            .is_some_and(|at| name[at..].starts_with('/'))
        {
            let swap = |c| match c {
                '/' => '.',
                '.' => '/',
                other => other,
            };
            return name.chars().map(swap).collect();
        }
        name.to_owned()
    };
    all.map(|item| (to_dotted(&item.name), item.value.clone()))
        .collect()
}

/// The domain in which a headless Service publishes the pod's name.
fn domain(spec: &PodSpec, namespace: &str) -> String {
    let subdomain = spec.subdomain.as_deref().filter(|name| !name.is_empty());
    let full = |name| format!("{name}.{namespace}.svc.{CLUSTER_DOMAIN}");
    subdomain.map_or_default(full)
}

/// Chooses the pod's user namespace from `hostUsers`. If it is unset, the node decides, unless the pod needs the host's
/// (see [`needs_host_users`]).
fn user_namespace(spec: &PodSpec) -> UserNamespaceMode {
    match spec.host_users {
        Some(false) => UserNamespaceMode::Own,
        None if !needs_host_users(spec) => UserNamespaceMode::OwnIfPossible,
        Some(true) | None => UserNamespaceMode::Host,
    }
}

/// Whether a pod needs the host's user namespace. This is the case if the pod uses other parts of the host (such as
/// its network or paths), has extra privileges, or has user or group ids that a user namespace does not map.
fn needs_host_users(spec: &PodSpec) -> bool {
    let is_unmapped =
        |id: &Option<i64>| id.is_some_and(|id| !(0..i64::from(USER_IDS_PER_POD)).contains(&id));
    let container_needs_host_users = |security: &SecurityContext| {
        let added_capabilities = security
            .capabilities
            .as_ref()
            .and_then(|capabilities| capabilities.add.as_ref());
        security.privileged == Some(true)
            || added_capabilities.is_some_and(|added_capabilities| !added_capabilities.is_empty())
            || is_unmapped(&security.run_as_user)
            || is_unmapped(&security.run_as_group)
    };
    let has_unmapped_ids = spec.security_context.as_ref().is_some_and(|security| {
        let mut groups = security.supplemental_groups.iter().flatten();
        is_unmapped(&security.run_as_user)
            || is_unmapped(&security.run_as_group)
            || is_unmapped(&security.fs_group)
            || groups.any(|group| is_unmapped(&Some(*group)))
    });
    let init = spec.init_containers.iter().flatten();
    let mut containers = spec.containers.iter().chain(init);
    let mut volumes = spec.volumes.iter().flatten();
    let host_flags = [spec.host_network, spec.host_pid, spec.host_ipc];
    host_flags.contains(&Some(true))
        || has_unmapped_ids
        || volumes.any(|volume| volume.host_path.is_some())
        || containers.any(|container| {
            container
                .security_context
                .as_ref()
                .is_some_and(container_needs_host_users)
        })
}

fn grace_seconds(context: &Context<'_>) -> u64 {
    let seconds = context.spec().termination_grace_period_seconds;
    seconds
        .and_then(|s| u64::try_from(s).ok())
        .unwrap_or(GRACE_DEFAULT.as_secs())
}

fn port_mapping(port: &ContainerPort) -> Option<PortMapping> {
    let host_port = u16::try_from(port.host_port?).ok().filter(|p| *p != 0)?;
    Some(PortMapping {
        container_port: u16::try_from(port.container_port).ok()?,
        host_port,
        host_ip: port.host_ip.as_deref().and_then(|ip| ip.parse().ok()),
        protocol: port.protocol.clone().unwrap_or_else(|| "TCP".to_owned()),
    })
}

/// Renders a container, or says why that is impossible now. Also returns how many bytes were rendered, so that the
/// agent can limit its work per step.
pub fn container(
    context: &Context<'_>,
    pod: &PodRef,
    sandbox_id: &str,
    container: &Container,
    attempt: u32,
) -> (Result<ContainerSpec, ConfigError>, usize) {
    let mut budget = env::Budget::default();
    let result = render_with_budget(&mut budget, context, pod, sandbox_id, container, attempt);
    (result, budget.rendered_bytes())
}

fn render_with_budget(
    budget: &mut env::Budget,
    context: &Context<'_>,
    pod: &PodRef,
    sandbox_id: &str,
    container: &Container,
    attempt: u32,
) -> Result<ContainerSpec, ConfigError> {
    let environment = env::environment(context, container, budget)?;
    let command = budget.expand_args("command", container.command.as_ref(), &environment.values)?;
    let args = budget.expand_args("args", container.args.as_ref(), &environment.values)?;
    let security = container.security_context.clone().unwrap_or_default();
    let capabilities = security.capabilities.clone().unwrap_or_default();
    let pod_security = context.spec().security_context.as_ref();
    let mut mounts = volumes::mounts(context, container, &environment.values, budget)?;
    for mount in &mut mounts {
        mount.target = absolute_path(&mount.target);
    }
    Ok(ContainerSpec {
        pod: pod.clone(),
        sandbox_id: sandbox_id.to_owned(),
        name: container.name.clone(),
        attempt,
        spec_hash: spec_hash(container),
        image: container.image.clone().unwrap_or_default(),
        command,
        args,
        working_dir: container.working_dir.clone().filter(|dir| !dir.is_empty()),
        message_path: message_path(container, &mounts),
        mounts,
        env: environment.into_pairs(),
        limits: limits(
            container.resources.as_ref(),
            pod_level_resources(context.spec()),
        )?,
        oom_score: oom_score::oom_score(context, container),
        user: user(context, &security)?.or_else(|| named_user(context, container)),
        non_root: must_run_as_non_root(context, &security),
        groups: pod_security.map_or_else(Vec::new, |s| {
            let groups = s.supplemental_groups.iter().flatten().copied();
            groups.chain(s.fs_group).collect()
        }),
        privileged: security.privileged == Some(true),
        read_only_root: security.read_only_root_filesystem == Some(true),
        no_new_privileges: security.allow_privilege_escalation == Some(false),
        seccomp_unconfined: is_seccomp_unconfined(context, &security),
        app_armor_unconfined: is_app_armor_unconfined(&context.assignment.pod, container),
        capabilities_add: capabilities.add.unwrap_or_default(),
        capabilities_drop: capabilities.drop.unwrap_or_default(),
        host_pid: context.spec().host_pid == Some(true),
        host_ipc: context.spec().host_ipc == Some(true),
        share_processes: context.spec().share_process_namespace == Some(true),
        target_container_id: None,
        stdin: container.stdin == Some(true),
        stdin_once: container.stdin_once == Some(true),
        tty: container.tty == Some(true),
        grace_seconds: grace_seconds(context),
        message_from_log: container.termination_message_policy.as_deref()
            == Some("FallbackToLogsOnError"),
    })
}

/// Whether the container's seccomp profile is `Unconfined`. If the container sets no profile, the pod's profile
/// decides.
fn is_seccomp_unconfined(context: &Context<'_>, security: &SecurityContext) -> bool {
    let pod_security = context.spec().security_context.as_ref();
    let pod_profile = pod_security.and_then(|security| security.seccomp_profile.as_ref());
    let profile = security.seccomp_profile.as_ref().or(pod_profile);
    profile.is_some_and(|profile| profile.type_ == "Unconfined")
}

/// Whether a container's AppArmor profile is `Unconfined`. The first of these settings that exists decides: the
/// container's field, the pod's deprecated annotation for the container, the pod's field.
fn is_app_armor_unconfined(pod: &Pod, container: &Container) -> bool {
    let is_unconfined = |profile: &AppArmorProfile| profile.type_ == "Unconfined";
    let container_profile = || {
        container
            .security_context
            .as_ref()?
            .app_armor_profile
            .as_ref()
    };
    let key = format!(
        "container.apparmor.security.beta.kubernetes.io/{}",
        container.name
    );
    let annotation_setting = || Some(pod.metadata.annotations.as_ref()?.get(&key)? == "unconfined");
    let pod_profile = || {
        pod.spec
            .as_ref()?
            .security_context
            .as_ref()?
            .app_armor_profile
            .as_ref()
    };
    let setting = container_profile()
        .map(is_unconfined)
        .or_else(annotation_setting);
    setting.unwrap_or_else(|| pod_profile().is_some_and(is_unconfined))
}

/// The container's termination message file; `None` if a volume is mounted at its path.
fn message_path(container: &Container, mounts: &[Mount]) -> Option<String> {
    let path = container.termination_message_path.as_deref();
    let path = absolute_path(path.unwrap_or(MESSAGE_PATH_DEFAULT));
    let is_path_free = path != "/" && mounts.iter().all(|mount| mount.target != path);
    is_path_free.then_some(path)
}

/// The one spelling of a path in a container: from the root, without `.`, `..` and needless slashes. The API accepts
/// any spelling, and runtimes compare and sort mount points by their text.
pub fn absolute_path(path: &str) -> String {
    let mut names = Vec::new();
    for name in path.split('/') {
        match name {
            "" | "." => {}
            ".." => names.truncate(names.len().saturating_sub(1)),
            name => names.push(name),
        }
    }
    format!("/{}", names.join("/"))
}

/// The user as `uid[:gid]` or `:gid`. The container's own settings override the pod's.
fn user(
    context: &Context<'_>,
    container_security: &SecurityContext,
) -> Result<Option<String>, ConfigError> {
    let pod = context.spec().security_context.as_ref();
    let user = container_security.run_as_user.or_else(|| pod?.run_as_user);
    let group = container_security
        .run_as_group
        .or_else(|| pod?.run_as_group);
    if must_run_as_non_root(context, container_security) && user == Some(0) {
        return Err(ConfigError::RunsAsRoot);
    }
    Ok(match (user, group) {
        (Some(user), Some(group)) => Some(format!("{user}:{group}")),
        (Some(user), None) => Some(user.to_string()),
        (None, Some(group)) => Some(format!(":{group}")),
        (None, None) => None,
    })
}

/// The `user[:group]` of the pod's annotation, which replaces the image's `USER`. `runAsUser` takes only numbers.
fn named_user(context: &Context<'_>, container: &Container) -> Option<String> {
    let annotations = context.assignment.pod.metadata.annotations.as_ref()?;
    let user = annotations.get(&format!("user.kagero.dev/{}", container.name))?;
    Some(user.trim().to_owned()).filter(|user| !user.is_empty())
}

fn must_run_as_non_root(context: &Context<'_>, container_security: &SecurityContext) -> bool {
    let pod = context.spec().security_context.as_ref();
    let setting = container_security
        .run_as_non_root
        .or_else(|| pod?.run_as_non_root);
    setting == Some(true)
}

/// A container's limits. `container_level` is the container's resources, and `pod_level` is the pod's `spec.resources`. A container
/// without its own limits may use as much as the whole pod.
pub fn limits(
    container_level: Option<&ResourceRequirements>,
    pod_level: Option<&ResourceRequirements>,
) -> Result<Limits, ConfigError> {
    let container_level = convert_resources(container_level)?;
    let shared = pod_level
        .map(|pod_level| convert_resources(Some(pod_level)))
        .transpose()?;
    let pod_level = shared.unwrap_or_default();
    Ok(Limits {
        cpu_shares: container_level.cpu_shares,
        cpu_quota_us: container_level.cpu_quota_us.or(pod_level.cpu_quota_us),
        memory_bytes: container_level.memory_bytes.or(pod_level.memory_bytes),
        shared,
    })
}

/// Converts resources as the kubelet does. CPU shares come from the CPU request, or from the CPU limit if there is no
/// request. The CPU quota and the memory come from the limits.
fn convert_resources(
    resources: Option<&ResourceRequirements>,
) -> Result<SharedLimits, ConfigError> {
    let limit = |name: &str| resources.and_then(|r| r.limits.as_ref()?.get(name));
    let request = |name: &str| resources.and_then(|r| r.requests.as_ref()?.get(name));
    let parse = |text: &ApiQuantity| Quantity::parse(&text.0);
    let cpu_limit = limit("cpu").map(parse).transpose()?.map(Quantity::millis);
    let cpu_request = request("cpu").map(parse).transpose()?;
    let cpu_millis = cpu_request.map(Quantity::millis).or(cpu_limit).unwrap_or(0);
    let memory = limit("memory").map(parse).transpose()?;
    Ok(SharedLimits {
        cpu_shares: (cpu_millis.saturating_mul(SHARES_PER_CPU) / 1_000)
            .clamp(SHARES_MIN, SHARES_MAX),
        cpu_quota_us: cpu_limit
            .filter(|millis| *millis > 0)
            .map(|millis| (millis.saturating_mul(CPU_PERIOD_US) / 1_000).max(QUOTA_MIN_US)),
        memory_bytes: memory.map(Quantity::value).filter(|bytes| *bytes > 0),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pod_may_get_a_user_namespace_unless_it_needs_the_users_of_the_host() {
        use UserNamespaceMode::{Host, Own, OwnIfPossible};
        let with_pod_security = |security| json!({"securityContext": security});
        let with_container_security =
            |list: &str, security| json!({list: [{"name": "c", "securityContext": security}]});
        let with_main_security = |security| with_container_security("containers", security);
        let with_capability =
            || with_main_security(json!({"capabilities": {"add": ["NET_ADMIN"]}}));
        let mut with_capability_and_own_users = with_capability();
        with_capability_and_own_users["hostUsers"] = json!(false);
        let volume = json!({"name": "v", "hostPath": {"path": "/"}});
        for (spec, expected) in [
            (json!({}), OwnIfPossible),
            (json!({"hostNetwork": false}), OwnIfPossible),
            (
                with_pod_security(json!({"runAsUser": 65_535})),
                OwnIfPossible,
            ),
            (
                with_main_security(json!({"capabilities": {"add": []}})),
                OwnIfPossible,
            ),
            (json!({"hostUsers": false}), Own),
            (with_capability_and_own_users, Own),
            (json!({"hostUsers": true}), Host),
            (json!({"hostNetwork": true}), Host),
            (json!({"hostPID": true}), Host),
            (json!({"hostIPC": true}), Host),
            (json!({"volumes": [volume]}), Host),
            (with_pod_security(json!({"runAsUser": 65_536})), Host),
            (with_pod_security(json!({"runAsGroup": 65_536})), Host),
            (with_pod_security(json!({"fsGroup": 65_536})), Host),
            (
                with_pod_security(json!({"supplementalGroups": [1, 65_536]})),
                Host,
            ),
            (with_capability(), Host),
            (with_main_security(json!({"runAsUser": 65_536})), Host),
            (with_main_security(json!({"runAsGroup": 65_536})), Host),
            (
                with_container_security("initContainers", json!({"privileged": true})),
                Host,
            ),
        ] {
            let pod_spec = serde_json::from_value(spec.clone()).unwrap();
            assert_eq!(user_namespace(&pod_spec), expected, "{spec}");
        }
    }

    #[test]
    fn every_spelling_of_a_path_becomes_the_same() {
        for path in ["/a/b", "a/b", "//a//b/", "./a/./b/.", "/../a/c/../b"] {
            assert_eq!(absolute_path(path), "/a/b", "{path}");
        }
    }

    #[test]
    fn the_app_armor_annotation_applies_only_if_the_container_sets_no_profile() {
        let key = |name| format!("container.apparmor.security.beta.kubernetes.io/{name}");
        let confined = json!({"appArmorProfile": {"type": "RuntimeDefault"}});
        let pod = json!({
            "metadata": {"annotations": {key("a"): "unconfined", key("b"): "unconfined"}},
            "spec": {"containers": [{"name": "a"}, {"name": "b", "securityContext": confined}, {"name": "c"}]},
        });
        let pod: Pod = serde_json::from_value(pod).unwrap();
        let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
        let unconfined_flags: Vec<_> = containers
            .map(|item| is_app_armor_unconfined(&pod, item))
            .collect();
        assert_eq!(unconfined_flags, [true, false, false]);
    }
}
