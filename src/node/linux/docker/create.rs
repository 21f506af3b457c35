//! Converts sandbox and container specs into the body of the Docker engine's `POST /containers/create`.

use std::path::{Path, PathBuf};

use bollard::models::{
    ContainerCreateBody, HostConfig, HostConfigLogConfig, Mount as EngineMount, MountBindOptions,
    MountBindOptionsPropagationEnum, MountImageOptions, MountType, PortBinding, PortMap,
};
use kagero_agent::{CPU_PERIOD_US, ContainerSpec, Mount, MountSource, Propagation, SandboxSpec};

use super::labels::Identity;
use crate::native::pod_files;

/// The request body for a sandbox's pause container, which holds the pod's network namespace and its published ports.
/// `scope` is a label value that identifies the cluster and the node.
pub(super) fn sandbox_body(
    spec: &SandboxSpec,
    hostname: &str,
    scope: &str,
    image: &str,
    entrypoint: Vec<String>,
) -> ContainerCreateBody {
    let port_key = |port: u16, protocol: &str| format!("{port}/{}", protocol.to_lowercase());
    // A port of the container may be published on several host ports.
    let mut bindings = PortMap::new();
    for port in &spec.ports {
        let key = port_key(port.container_port, &port.protocol);
        let host_bindings = bindings.entry(key).or_default();
        host_bindings.get_or_insert_default().push(PortBinding {
            host_ip: port.host_ip.map(|ip| ip.to_string()),
            host_port: Some(port.host_port.to_string()),
        });
    }
    let mut exposed: Vec<String> = bindings.keys().cloned().collect();
    exposed.sort();
    let aliases = spec.host_aliases.iter();
    let extra_hosts =
        aliases.flat_map(|(ip, names)| names.iter().map(move |name| format!("{name}:{ip}")));
    let network_mode = if spec.host_network { "host" } else { "bridge" };
    let host_config = HostConfig {
        network_mode: Some(network_mode.to_owned()),
        port_bindings: Some(bindings),
        extra_hosts: Some(extra_hosts.collect()),
        ipc_mode: Some(if spec.host_ipc { "host" } else { "shareable" }.to_owned()),
        sysctls: Some(spec.sysctls.clone().into_iter().collect()),
        cap_drop: Some(vec!["ALL".to_owned()]),
        readonly_rootfs: Some(true),
        // The lowest CPU weight that the kernel allows.
        cpu_shares: Some(2),
        log_config: Some(log_config()),
        ..HostConfig::default()
    };
    ContainerCreateBody {
        image: Some(image.to_owned()),
        entrypoint: Some(entrypoint),
        hostname: Some(hostname.to_owned()),
        exposed_ports: Some(exposed),
        labels: Some(labels(&Identity::of_sandbox(spec), scope)),
        host_config: Some(host_config),
        ..ContainerCreateBody::default()
    }
}

/// The request body for a container that joins its sandbox. `sources` has the host path of each mount, in the order of
/// the mounts. `message_file` is the host path of the termination message file.
pub(super) fn container_body(
    spec: &ContainerSpec,
    scope: &str,
    sources: &[PathBuf],
    message_file: Option<&Path>,
) -> ContainerCreateBody {
    let (mounts_to_create, other_mounts): (Vec<_>, Vec<_>) = spec
        .mounts
        .iter()
        .zip(sources)
        .partition(|(mount, source)| should_engine_create_source(mount, source));
    let binds = mounts_to_create.iter().map(|(mount, source)| {
        let access = if mount.read_only { "ro" } else { "rw" };
        let propagation = propagation(mount).map(|kind| format!(",{kind}"));
        let propagation = propagation.unwrap_or_default();
        format!(
            "{}:{}:{access}{propagation}",
            source.display(),
            mount.target
        )
    });
    let mounts = other_mounts
        .iter()
        .map(|(mount, source)| match &mount.source {
            MountSource::Image(name) => image_mount(mount, name),
            _ => EngineMount {
                bind_options: propagation(mount).map(|kind| MountBindOptions {
                    propagation: Some(kind),
                    ..MountBindOptions::default()
                }),
                ..bind_mount(&mount.target, source, mount.read_only)
            },
        });
    let message_paths = spec.message_path.as_deref().zip(message_file);
    let message_mount = message_paths.map(|(target, source)| bind_mount(target, source, false));
    let sandbox_mode = format!("container:{}", spec.sandbox_id);
    let ipc = if spec.host_ipc { "host" } else { &sandbox_mode };
    let memory = spec.limits.memory_bytes.map(|bytes| bytes as i64);
    let host_config = HostConfig {
        network_mode: Some(sandbox_mode.clone()),
        ipc_mode: Some(ipc.to_owned()),
        pid_mode: match &spec.target_container_id {
            Some(target_id) => Some(format!("container:{target_id}")),
            None if spec.host_pid => Some("host".to_owned()),
            None => spec.share_processes.then_some(sandbox_mode),
        },
        cpu_shares: Some(spec.limits.cpu_shares as i64),
        cpu_period: spec.limits.cpu_quota_us.map(|_| CPU_PERIOD_US as i64),
        cpu_quota: spec.limits.cpu_quota_us.map(|quota| quota as i64),
        memory,
        // A rootless engine cannot set a negative OOM score.
        oom_score_adj: Some(i64::from(spec.oom_score.max(0))),
        // This limits memory plus swap. A value equal to the memory limit disables swap.
        memory_swap: memory,
        binds: Some(binds.collect()),
        mounts: Some(mounts.chain(message_mount).collect()),
        privileged: Some(spec.privileged),
        readonly_rootfs: Some(spec.read_only_root),
        security_opt: Some(security_options(spec)),
        cap_add: Some(spec.capabilities_add.clone()),
        cap_drop: Some(spec.capabilities_drop.clone()),
        group_add: Some(spec.groups.iter().map(ToString::to_string).collect()),
        log_config: Some(log_config()),
        ..HostConfig::default()
    };
    let non_empty = |words: &[String]| (!words.is_empty()).then(|| words.to_vec());
    let env = spec.env.iter();
    ContainerCreateBody {
        image: Some(spec.image.clone()),
        entrypoint: non_empty(&spec.command),
        cmd: non_empty(&spec.args),
        env: Some(env.map(|(name, value)| format!("{name}={value}")).collect()),
        working_dir: spec.working_dir.clone(),
        open_stdin: Some(spec.stdin),
        stdin_once: Some(spec.stdin && spec.stdin_once),
        tty: Some(spec.tty),
        labels: Some(labels(&Identity::of_container(spec), scope)),
        host_config: Some(host_config),
        ..ContainerCreateBody::default()
    }
}

/// A bind mount of a file or directory of the host.
pub(super) fn bind_mount(target: &str, source: &Path, read_only: bool) -> EngineMount {
    EngineMount {
        target: Some(target.to_owned()),
        source: Some(source.display().to_string()),
        typ: Some(MountType::BIND),
        read_only: Some(read_only),
        ..EngineMount::default()
    }
}

/// The propagation of a mount; `None` for the engine's default, which passes no mounts on.
fn propagation(mount: &Mount) -> Option<MountBindOptionsPropagationEnum> {
    match mount.propagation {
        Propagation::None => None,
        Propagation::HostToContainer => Some(MountBindOptionsPropagationEnum::RSLAVE),
        Propagation::Bidirectional => Some(MountBindOptionsPropagationEnum::RSHARED),
    }
}

/// A mount of an image's files. This needs Docker 28 or later.
fn image_mount(mount: &Mount, name: &str) -> EngineMount {
    let subpath = Some(mount.sub_path.clone()).filter(|path| !path.is_empty());
    EngineMount {
        target: Some(mount.target.clone()),
        source: Some(name.to_owned()),
        typ: Some(MountType::IMAGE),
        read_only: Some(true),
        image_options: subpath.map(|subpath| MountImageOptions {
            subpath: Some(subpath),
        }),
        ..EngineMount::default()
    }
}

/// Whether the engine should create the mount's directory on the host if the directory is missing. This is left to the
/// engine, because the engine can write in places where this process cannot. It requires the older mount syntax
/// (`binds`), in which paths cannot contain a colon.
fn should_engine_create_source(mount: &Mount, source: &Path) -> bool {
    let has_colon = source.display().to_string().contains(':') || mount.target.contains(':');
    let may_create = matches!(&mount.source, MountSource::HostPath { create: true, .. });
    may_create && mount.sub_path.is_empty() && source.is_absolute() && !has_colon
}

fn labels<M: FromIterator<(String, String)>>(identity: &Identity, scope: &str) -> M {
    identity.labels(scope).into_iter().collect()
}

fn log_config() -> HostConfigLogConfig {
    let size = kagero_containers::LOG_FILE_BYTES_MAX.to_string();
    let config = [("max-size", size.as_str()), ("max-file", "2")];
    let owned = config.map(|(key, value)| (key.to_owned(), value.to_owned()));
    HostConfigLogConfig {
        typ: Some("json-file".to_owned()),
        config: Some(owned.into_iter().collect()),
    }
}

/// The values for Docker's `--security-opt`.
fn security_options(spec: &ContainerSpec) -> Vec<String> {
    let options = [
        ("no-new-privileges", spec.no_new_privileges),
        ("seccomp=unconfined", spec.seccomp_unconfined),
        ("apparmor=unconfined", spec.app_armor_unconfined),
    ];
    let chosen = options.into_iter().filter(|(_, is_chosen)| *is_chosen);
    chosen.map(|(option, _)| option.to_owned()).collect()
}

/// Checks that Docker supports everything that the sandbox's spec asks for. Returns the sandbox's host name.
pub(super) fn check_sandbox(spec: &SandboxSpec) -> Result<String, String> {
    spec.users
        .check_host_users_allowed("that needs --runtime kagero")?;
    pod_files::hostname(spec)
}

#[cfg(test)]
mod tests {
    use kagero_agent::{PodRef, PortMapping};

    use super::*;

    #[test]
    fn a_container_port_can_be_published_on_several_host_ports() {
        let port = |host_port, protocol: &str| PortMapping {
            container_port: 80,
            host_port,
            host_ip: None,
            protocol: protocol.to_owned(),
        };
        let spec = SandboxSpec {
            pod: PodRef {
                namespace: "default".to_owned(),
                name: "p".to_owned(),
                uid: "u".to_owned(),
                unique: false,
            },
            attempt: 0,
            hostname: "p".to_owned(),
            host_network: false,
            full_hostname: false,
            host_pid: false,
            host_ipc: false,
            share_processes: false,
            users: kagero_agent::UserNamespaceMode::Host,
            ports: vec![port(8080, "TCP"), port(9090, "TCP"), port(8080, "UDP")],
            host_aliases: Vec::new(),
            domain: String::new(),
            resolver: kagero_agent::Resolver::default(),
            sysctls: std::collections::BTreeMap::new(),
            metadata_access: false,
            grace_seconds: 1,
        };
        let body = sandbox_body(&spec, "p", "scope", "pause", Vec::new());
        assert_eq!(body.exposed_ports.unwrap(), ["80/tcp", "80/udp"]);
        let bindings = body.host_config.unwrap().port_bindings.unwrap();
        let host_ports = |name: &str| {
            let bindings = bindings[name].iter().flatten();
            let ports = bindings.filter_map(|binding| binding.host_port.as_deref());
            ports.collect::<Vec<_>>()
        };
        assert_eq!(host_ports("80/tcp"), ["8080", "9090"]);
        assert_eq!(host_ports("80/udp"), ["8080"]);
    }
}
