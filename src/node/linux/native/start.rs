//! Starts sandboxes and containers. Translates the agent's specs into the types of the crate `kagero-containers`.
//!
//! The functions here block for some milliseconds, so they must run on a blocking thread.

use std::io;
use std::net::IpAddr;

use jiff::Timestamp;
use kagero_agent::devices::Attachments;
use kagero_agent::{ContainerSpec, Limits, SandboxSpec, SharedLimits, USER_IDS_PER_POD};
use kagero_containers::{
    ConfigError, ContainerDescription, Group, ImageConfig, NamespaceChoice, Resources, Sandbox,
    SandboxDescription, StartError as ContainerStartError, State,
};
use kagero_images::Image;
use kagero_interfaces::runtime::{
    ResizeError, SandboxError, StartError, StartedContainer, StartedSandbox,
};

use super::attachments::attach;
use super::labels::{Identity, container_id, sandbox_id};
use super::{Inner, pod_files};
use crate::image_user;

fn sandbox_error(error: impl std::fmt::Display) -> SandboxError {
    SandboxError::Engine(error.to_string())
}

impl Inner {
    pub(super) fn start_sandbox(
        &self,
        spec: &SandboxSpec,
        now: Timestamp,
    ) -> Result<StartedSandbox, SandboxError> {
        let id = sandbox_id(spec, self.opening_id);
        // An interrupted start may have left a sandbox with this id.
        self.remove_sandbox(&id).map_err(sandbox_error)?;
        // Computing the host name can fail. Do it before a range of user ids is allocated, so that a failure cannot
        // leak the range.
        let hostname = pod_files::hostname(spec).map_err(SandboxError::Engine)?;
        let description = SandboxDescription {
            first_host_id: self
                .users
                .allocate(spec.users)
                .map_err(SandboxError::Engine)?,
            id_count: USER_IDS_PER_POD,
            hostname,
            host_network: spec.host_network,
            host_uts: spec.host_network,
            host_ipc: spec.host_ipc,
            share_processes: spec.share_processes,
            sysctls: spec.sysctls.clone(),
            labels: Identity::of_sandbox(spec, now).labels(),
        };
        let created = self.containers.create_sandbox(&id, &description);
        if created.is_err() {
            self.release_user_range(&description);
        }
        let sandbox = created.map_err(sandbox_error)?;
        let started = self.attach_network(&sandbox, spec).and_then(|ips| {
            let pod_dir = pod_files::directory(&self.volumes, &spec.pod.uid);
            let node_address = self.network.address();
            pod_files::write(&pod_dir, spec, &ips, node_address).map_err(sandbox_error)?;
            Ok(ips)
        });
        match started {
            Ok(ips) => Ok(StartedSandbox { id, ips }),
            Err(error) => {
                // If the removal fails too, the agent finds this sandbox when it next lists the sandboxes.
                let _ = self.remove_sandbox(&id);
                Err(error)
            }
        }
    }

    /// Gives a sandbox its addresses and publishes its host ports. Returns no addresses if the sandbox uses the host's
    /// network.
    fn attach_network(
        &self,
        sandbox: &Sandbox,
        spec: &SandboxSpec,
    ) -> Result<Vec<IpAddr>, SandboxError> {
        let Some(namespace) = sandbox.network() else {
            return Ok(Vec::new());
        };
        self.network.connect(&namespace, &sandbox.id, spec)
    }

    pub(super) fn remove_sandbox(&self, id: &str) -> Result<(), io::Error> {
        self.network.detach(id)?;
        let sandbox = self.containers.sandbox(id).map_err(io::Error::other)?;
        let removed = self.containers.remove_sandbox(id);
        removed.map_err(io::Error::other)?;
        if let Some(sandbox) = sandbox {
            self.release_user_range(&sandbox.description);
        }
        Ok(())
    }

    fn release_user_range(&self, description: &SandboxDescription) {
        if let Some(first) = description.first_host_id {
            self.users.release(first);
        }
    }

    pub(super) fn start_container(
        &self,
        spec: &ContainerSpec,
        attachments: Attachments,
        now: Timestamp,
    ) -> Result<StartedContainer, StartError> {
        let engine_error = |error: &dyn std::fmt::Display| StartError::Engine(error.to_string());
        let id = container_id(spec);
        let sandbox = self.containers.sandbox(&spec.sandbox_id);
        let sandbox = sandbox.map_err(|error| engine_error(&error))?;
        let sandbox = sandbox.ok_or_else(|| StartError::NoSandbox(spec.sandbox_id.clone()))?;
        let image = self.images.acquire(&spec.image, &self.image_holder(&id));
        let image = image
            .map_err(|error| engine_error(&error))?
            .ok_or_else(|| StartError::NoImage(spec.image.clone()))?;
        let description = self
            .description(spec, &sandbox, &image, now)
            .map_err(|error| StartError::Config(error.to_string()));
        let started = description.and_then(|mut description| {
            description.user = image_user::user(spec, &image.config.user)?;
            attach(&mut description, attachments);
            let config = image_config(&image);
            let started = self.containers.start(
                &id,
                &config,
                &image.layers,
                &description,
                self.pod_logs.output(spec),
            );
            started.map_err(start_error)
        });
        if started.is_err() {
            // If the release fails, the images cannot be removed until the node restarts, which is harmless.
            let _ = self.images.release(&self.image_holder(&id));
        }
        let started_at = match started? {
            State::Running { started_at, .. } => started_at,
            State::Exited(exit) => exit.started_at,
            State::Created => now,
        };
        Ok(StartedContainer { id, started_at })
    }

    pub(super) fn resize_container(&self, id: &str, limits: Limits) -> Result<(), ResizeError> {
        let usage = self.containers.usage(id).unwrap_or_default();
        ResizeError::check_memory_limit(limits.memory_bytes, usage.memory_bytes)?;
        let engine_error = |error: kagero_containers::Error| ResizeError::Engine(error.to_string());
        let pod_limits = limits.shared.as_ref().map(pod_resources);
        let set_pod_limit = || {
            let Some(pod_limits) = &pod_limits else {
                return Ok(());
            };
            let result = self.containers.set_group_limits(id, pod_limits);
            result.map_err(engine_error)
        };
        if let Some(pod_limits) = &pod_limits {
            let usage = self.containers.group_usage(id).unwrap_or_default();
            ResizeError::check_memory_limit(pod_limits.memory_bytes, usage.memory_bytes)?;
        }
        // With cgroup v1 a container cannot have more CPU than its pod. So the pod's limit must be raised before the
        // container's limit, but lowered after it. Try to set the pod's limit now. If that fails, try again at the end.
        let is_pod_limit_set = set_pod_limit().is_ok();
        self.containers
            .set_limits(id, &resources(&limits, None))
            .map_err(engine_error)?;
        if is_pod_limit_set {
            Ok(())
        } else {
            set_pod_limit()
        }
    }

    fn description(
        &self,
        spec: &ContainerSpec,
        sandbox: &Sandbox,
        image: &Image,
        now: Timestamp,
    ) -> io::Result<ContainerDescription> {
        let mut namespaces = sandbox.namespaces();
        if spec.host_pid {
            namespaces.pid = NamespaceChoice::Host;
        }
        if let Some(target_id) = &spec.target_container_id {
            let state = self.containers.state(target_id).map_err(io::Error::other)?;
            let Some(State::Running { pid, .. }) = state else {
                return Err(io::Error::other(format!(
                    "container {target_id} does not run"
                )));
            };
            namespaces.pid = NamespaceChoice::Join(format!("/proc/{pid}/ns/pid").into());
        }
        // `HOSTNAME` is only set if the image does not set it.
        let variables = &image.config.env;
        let sets_hostname = variables
            .iter()
            .any(|variable| variable.starts_with("HOSTNAME="));
        let hostname = sandbox.description.hostname.clone();
        let hostname = (!sets_hostname).then(|| ("HOSTNAME".to_owned(), hostname));
        let group_ids = spec.groups.iter().map(|group| u32::try_from(*group));
        let limits = spec.limits;
        Ok(ContainerDescription {
            command: spec.command.clone(),
            args: spec.args.clone(),
            env: hostname.into_iter().chain(spec.env.clone()).collect(),
            working_dir: spec.working_dir.clone(),
            additional_gids: group_ids
                .collect::<Result<_, _>>()
                .map_err(io::Error::other)?,
            mounts: self.mounts(spec, image)?,
            resources: resources(&limits, Some(self.pids_max)),
            group: limits.shared.as_ref().map(|limits| Group {
                name: spec.pod.uid.clone(),
                resources: pod_resources(limits),
            }),
            oom_score: spec.oom_score,
            capabilities_add: spec.capabilities_add.clone(),
            capabilities_drop: spec.capabilities_drop.clone(),
            privileged: spec.privileged,
            read_only_root: spec.read_only_root,
            no_new_privileges: spec.no_new_privileges,
            unconfined_system_calls: spec.seccomp_unconfined,
            app_armor: self
                .app_armor
                .clone()
                .filter(|_| !spec.app_armor_unconfined),
            terminal: spec.tty,
            stdin: spec.stdin,
            namespaces,
            labels: Identity::of_container(spec, image.id.to_string(), now).labels(),
            ..ContainerDescription::default()
        })
    }
}

/// The limits that all containers of a pod share.
fn pod_resources(limits: &SharedLimits) -> Resources {
    Resources {
        cpu_shares: Some(limits.cpu_shares),
        cpu_quota_us: limits.cpu_quota_us,
        memory_bytes: limits.memory_bytes,
        pids: None,
    }
}

pub(crate) fn resources(limits: &Limits, pids: Option<u64>) -> Resources {
    Resources {
        cpu_shares: Some(limits.cpu_shares),
        cpu_quota_us: limits.cpu_quota_us,
        memory_bytes: limits.memory_bytes,
        pids,
    }
}

fn image_config(image: &Image) -> ImageConfig {
    let config = &image.config;
    ImageConfig {
        user: config.user.clone(),
        env: config.env.clone(),
        entrypoint: config.entrypoint.clone(),
        cmd: config.cmd.clone(),
        working_dir: config.working_dir.clone(),
        stop_signal: config.stop_signal.clone(),
    }
}

fn start_error(error: ContainerStartError) -> StartError {
    let text = error.to_string();
    match error {
        // Under the kubelet, runc finds these mistakes, so they count as a failed run.
        ContainerStartError::Config(ConfigError::Relative { .. } | ConfigError::Proc(_))
        | ContainerStartError::Command(_) => StartError::Command(text),
        ContainerStartError::Config(ConfigError::NoCommand)
        | ContainerStartError::User(_)
        | ContainerStartError::Exists(_)
        | ContainerStartError::Setup(_)
        | ContainerStartError::Other(_) => StartError::Engine(text),
        ContainerStartError::Config(_) => StartError::Config(text),
    }
}
