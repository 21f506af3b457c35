//! Kagero's pod network for Docker. A pod's pause container starts without a network, and then gets an address from the
//! node's pod range. Kagero's own container runtime uses the same network.
//!
//! This network is faster than the Docker engine's networks, and it connects pods on different machines. It needs root
//! or the equivalent capabilities, and an engine that runs on this machine. Otherwise pods use the engine's bridge.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use bollard::models::{ContainerCreateBody, ContainerSummary};
use kagero_agent::render::fingerprint;
use kagero_agent::{ContainerSpec, SandboxSpec};
use kagero_containers::MountSource;
use kagero_interfaces::runtime::{ListError, SandboxError};
use kagero_interfaces::volumes::run_blocking;

use super::{DockerOptions, DockerRuntime, create, errors};
use crate::native::pod_files;
use crate::node_network::{NodeNetwork, has_network_capabilities};

/// The addresses of each pod. The key is the id of the pod's pause container.
pub(super) type PodAddresses = BTreeMap<String, Vec<IpAddr>>;

/// Whether pods can use Kagero's pod network instead of the engine's bridge.
pub fn can_use_pod_network() -> bool {
    has_network_capabilities() && is_engine_local()
}

/// Whether the engine runs on this machine, and is reached through a Unix socket.
pub fn is_engine_local() -> bool {
    let docker_host = std::env::var("DOCKER_HOST").unwrap_or_default();
    docker_host.is_empty() || docker_host.starts_with("unix:")
}

/// Opens the pod network, if the options enable it.
pub(super) async fn open(options: &DockerOptions) -> Option<Arc<NodeNetwork>> {
    if !options.use_pod_network {
        tracing::info!(
            "pods have the Docker engine's bridge, so only their own node reaches them; to give them addresses of the cluster, \
             run as root on the engine's machine"
        );
        return None;
    }
    let (run_dir, over_ipv6) = (options.run_dir.clone(), options.over_ipv6);
    let node_id = format!("{:016x}", fingerprint(&run_dir));
    let opened = run_blocking(move || NodeNetwork::open(&run_dir, &node_id, over_ipv6)).await;
    Some(Arc::new(opened))
}

/// Makes a pause container start without a network.
pub(super) fn disable_network(body: &mut ContainerCreateBody) {
    body.network_disabled = Some(true);
    body.exposed_ports = None;
    if let Some(host_config) = &mut body.host_config {
        (host_config.network_mode, host_config.port_bindings) = (None, None);
        host_config.extra_hosts = None;
    }
}

impl DockerRuntime {
    /// The pod network, if this pod uses it.
    pub(super) fn pod_network_for(&self, spec: &SandboxSpec) -> Option<Arc<NodeNetwork>> {
        self.network.clone().filter(|_| !spec.host_network)
    }

    /// Starts a pause container. Returns the pod's addresses.
    pub(super) async fn start_pause_container(
        &self,
        id: &str,
        spec: &SandboxSpec,
    ) -> Result<Vec<IpAddr>, SandboxError> {
        let to_sandbox_error = |error| errors::to_sandbox_error(&error);
        let started = self.docker.start_container(id, None).await;
        started.map_err(to_sandbox_error)?;
        let Some(network) = self.pod_network_for(spec) else {
            let summaries = self.list_own_containers().await;
            let summaries = summaries.map_err(|error| SandboxError::Engine(error.to_string()))?;
            let summary = summaries.iter().find(|s| s.id.as_deref() == Some(id));
            return Ok(summary.map_or_default(engine_addresses));
        };
        let namespace = self.network_namespace(id).await?;
        let (id, spec) = (id.to_owned(), spec.clone());
        let pod_dir = pod_files::directory(&self.volumes, &spec.pod.uid);
        let connected = run_blocking(move || {
            let ips = network.connect(&namespace, &id, &spec)?;
            let written = pod_files::write(&pod_dir, &spec, &ips, network.address());
            written.map_err(|error| SandboxError::Engine(error.to_string()))?;
            Ok(ips)
        });
        connected.await
    }

    /// The file of a running pause container's network namespace.
    pub(super) async fn network_namespace(&self, id: &str) -> Result<PathBuf, SandboxError> {
        let inspected = self.docker.inspect_container(id, None).await;
        let state = inspected
            .map_err(|error| errors::to_sandbox_error(&error))?
            .state;
        let pid = state.and_then(|it| it.pid).filter(|pid| *pid > 0);
        let pid =
            pid.ok_or_else(|| SandboxError::Engine("the pause container has ended".into()))?;
        Ok(format!("/proc/{pid}/ns/net").into())
    }

    /// Adds mounts for the pod's `/etc/hosts`, `/etc/hostname` and `/etc/resolv.conf`. The engine does not write these
    /// files for a container that starts without a network.
    pub(super) fn mount_pod_files(&self, body: &mut ContainerCreateBody, spec: &ContainerSpec) {
        let pod_dir = pod_files::directory(&self.volumes, &spec.pod.uid);
        if self.network.is_none() || !pod_files::exist_in(&pod_dir) {
            return;
        }
        let is_mounted_by_spec = |path: &str| spec.mounts.iter().any(|mount| mount.target == path);
        let files = pod_files::mounts(&pod_dir, is_mounted_by_spec, spec.read_only_root);
        let host_config = body.host_config.get_or_insert_default();
        let mounts = host_config.mounts.get_or_insert_default();
        mounts.extend(files.into_iter().filter_map(|file| match file.source {
            MountSource::Host(source) => Some(create::bind_mount(
                &file.destination,
                &source,
                file.read_only,
            )),
            _ => None,
        }));
    }

    /// The addresses of all pods that are connected to the pod network.
    pub(super) async fn pod_addresses(&self) -> Result<PodAddresses, ListError> {
        let Some(network) = self.network.clone() else {
            return Ok(BTreeMap::new());
        };
        let pods = run_blocking(move || network.pods()).await;
        pods.map_err(|error| ListError::Unavailable(error.to_string()))
    }

    /// Frees the addresses of pause containers that another program removed. The caller must read `pod_addresses` before it
    /// lists `container_ids`. Otherwise a pod that starts in between would look like a removed pod.
    pub(super) async fn free_leaked_addresses(
        &self,
        pod_addresses: &PodAddresses,
        container_ids: &BTreeSet<&String>,
    ) {
        // An id that is not in Docker's format is left over from an earlier run of the node with another runtime.
        let is_docker_id =
            |id: &&String| id.len() == 64 && id.bytes().all(|b| b.is_ascii_hexdigit());
        let sandbox_ids = pod_addresses.keys().filter(is_docker_id);
        for id in sandbox_ids.filter(|id| !container_ids.contains(id)) {
            if let Err(error) = self.disconnect(id).await {
                tracing::warn!(%error, container = id, "cannot free a lost pod's address");
            }
        }
    }

    /// Disconnects a pod from the pod network, if the pod is connected. `id` is the id of its pause container.
    pub(super) async fn disconnect(&self, id: &str) -> std::io::Result<()> {
        let Some(network) = self.network.clone() else {
            return Ok(());
        };
        let id = id.to_owned();
        run_blocking(move || network.detach(&id)).await
    }
}

/// Returns the addresses of a listed sandbox, and whether the sandbox is still connected. A sandbox is disconnected
/// when its node gets another address range.
pub(super) fn sandbox_addresses(
    summary: &ContainerSummary,
    pod_addresses: Option<&Vec<IpAddr>>,
) -> (Vec<IpAddr>, bool) {
    let ips = pod_addresses
        .cloned()
        .unwrap_or_else(|| engine_addresses(summary));
    let mode = summary
        .host_config
        .as_ref()
        .and_then(|host_config| host_config.network_mode.as_deref());
    let is_connected = !ips.is_empty() || mode == Some("host");
    (ips, is_connected)
}

/// The addresses that the engine has given a container, on all of the engine's networks.
fn engine_addresses(summary: &ContainerSummary) -> Vec<IpAddr> {
    let settings = summary.network_settings.as_ref();
    let networks = settings.and_then(|settings| settings.networks.as_ref());
    let endpoints = networks.into_iter().flatten().map(|(_, endpoint)| endpoint);
    let ip_strings = endpoints.flat_map(|e| [e.ip_address.clone(), e.global_ipv6_address.clone()]);
    let mut ips: Vec<IpAddr> = ip_strings
        .flatten()
        .filter_map(|ip| ip.parse().ok())
        .collect();
    ips.sort();
    ips
}
