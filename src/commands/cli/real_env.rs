//! Creates the real implementations of the traits in `env` for all commands: the network, the container runtime, the
//! data plane and other external dependencies.

use std::iter;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use anyhow::Context;
use kagero_agent::CLUSTER_DOMAIN;
use kagero_assembly::StartError;
use kagero_client::output::print_stderr;
use kagero_interfaces::Env;
use kagero_interfaces::checkpoint::FileCheckpoint;
use kagero_interfaces::clock::SystemClock;
use kagero_interfaces::cloud::NoCloud;
use kagero_interfaces::data_plane::mode::PodNetworkMode;
use kagero_interfaces::data_plane::{
    DataPlane, KernelDataPlane, KernelOptions, NoDataPlane, OVERLAY_PORT, WIREGUARD_PORT,
};
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::network::Network;
use kagero_interfaces::probe::NetworkProber;
pub use kagero_interfaces::runtime::IMAGE_DIR;
use kagero_interfaces::runtime::{ContainerRuntime, NoRuntime, RuntimeOptions};
use kagero_interfaces::tcp::Tcp;
use kagero_interfaces::volumes::VolumeStore;
use kagero_interfaces::worker_threads::WorkerThreads;
use kagero_linux::docker::{DockerOptions, DockerRuntime, Program, is_engine_local};
use kagero_linux::late::LateRuntime;
use kagero_linux::native::{self, NativeRuntime};
use kagero_linux::node_network::{had_range, has_network_capabilities, is_local_address};
use kagero_linux::process::{ProcessRuntime, WEB_IMAGE};
use kagero_pod_network::{
    Askers, DnsRecords, Ranges, RouteOptions, Upstream, WireGuardKey, check_range,
};
use serde_json::{Value, json};
use tracing::{info, warn};

use super::RuntimeChoice;
use super::directory::ClusterDirectory;

/// The tag of the image that contains this program's built-in web server. The process runtime accepts any tag.
const WEB_TAG: &str = "built-in";

/// Timeout for the Docker engine's first answer. An engine that is starting on a slow machine takes seconds.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(15);

/// How long the container engine may take to finish creating containers when the node stops. With eight creations in
/// parallel, each takes less than a second (Docker 20.10 on two shared cores). The timeout allows for a machine that is
/// ten times as slow.
pub const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum number of nodes on one machine. The limit protects against a mistyped `--nodes`, because each node takes
/// a process and up to four ports.
pub const NODES_MAX: usize = 100;

/// The default parent of `--run-dir`. Each node has a folder in it for its files in memory.
pub const RUN_DIR: &str = "/run/kagero";

/// The default parent of `--data-dir`. Each node has a folder in it for its files on disk.
pub const DATA_DIR: &str = "/var/lib/kagero";

/// The file that lists the host's name servers.
const RESOLV_CONF: &str = "/etc/resolv.conf";

/// The settings of a node's pod network.
#[derive(Clone, Debug)]
pub struct NetworkOptions {
    /// The addresses of all pods of the cluster.
    pub pods: Ranges,
    /// The addresses of Services.
    pub services: Ranges,
    /// The IPv6 address by which other nodes know this one.
    pub ipv6: Option<Ipv6Addr>,
    /// The value of `--pod-network`; `None` if other machines cannot reach this node.
    pub mode: Option<PodNetworkMode>,
    /// The address ranges of all pods if traffic to all other machines must be encrypted; otherwise `None`.
    pub always_encrypted: Option<Ranges>,
    /// Name servers for names outside the cluster; the host's own if empty.
    pub dns_upstream: Vec<SocketAddr>,
}

/// Options for a runtime that runs no pods.
fn without_pods() -> RuntimeOptions {
    RuntimeOptions {
        data_dir: std::env::temp_dir(),
        ..RuntimeOptions::in_directory(&std::env::temp_dir())
    }
}

/// The machine's real network, with plain TCP.
pub fn network() -> Rc<dyn Network> {
    Rc::new(Tcp)
}

/// Whether a server on this machine or in its local network accepts connections at `host:port`.
pub async fn is_reachable(address: &str) -> bool {
    const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
    let connected = tokio::time::timeout(CONNECT_TIMEOUT, network().connect(address)).await;
    matches!(connected, Ok(Ok(_)))
}

/// The ranges for the pods and for the Services of a local cluster. These are the default ranges, unless another local
/// cluster uses them, or the machine has routes into them (from a VPN, for example).
pub fn free_ranges() -> [String; 2] {
    // Each range is a /16, and is given by the first two bytes of its addresses.
    let has_no_node = |[first, second]: &[u8; 2]| {
        // Node number N has the gateway address `first.second.N.1`. After a node was killed, that address stays on
        // this machine until the next start removes it.
        let gateway = |node| Ipv4Addr::new(*first, *second, node, 1);
        !(0..NODES_MAX as u8).map(gateway).any(is_local_address)
    };
    let to_cidr = |[first, second]: [u8; 2]| format!("{first}.{second}.0.0/16");
    let has_no_route = |cidr: &String| cidr.parse().is_ok_and(|range| check_range(range).is_ok());
    let pods = iter::once(42).chain(44..64).map(|second| [10, second]);
    let mut pods = pods.chain([[172, 28]]).filter(has_no_node).map(to_cidr);
    let mut services = [[10, 43], [172, 29]].into_iter().map(to_cidr);
    // If no range is free, return the default range. The nodes then report the conflicting route.
    [
        pods.find(has_no_route).unwrap_or_else(|| to_cidr([10, 42])),
        services
            .find(has_no_route)
            .unwrap_or_else(|| to_cidr([10, 43])),
    ]
}

/// Whether pods of this runtime get addresses of the cluster, so that Services work.
pub fn has_pod_network(runtime: RuntimeChoice) -> bool {
    match runtime {
        RuntimeChoice::Process => false,
        RuntimeChoice::Docker => kagero_linux::docker::can_use_pod_network(),
        RuntimeChoice::Auto | RuntimeChoice::Kagero => has_network_capabilities(),
    }
}

/// Fails if this machine has a route into the address range of pods or of Services. A node that had a pod range before
/// skips the check, so that a route that was added later cannot prevent a voter from restarting.
pub fn check_ranges(
    runtime: RuntimeChoice,
    network: &NetworkOptions,
    run_dir: &Path,
) -> anyhow::Result<()> {
    if !has_pod_network(runtime) || had_range(run_dir) {
        return Ok(());
    }
    for (flag, ranges) in [
        ("--pod-cidr", network.pods),
        ("--service-cidr", network.services),
    ] {
        ranges.all().try_for_each(check_range).context(flag)?;
    }
    Ok(())
}

/// Fails if another program uses one of a node's ports. `addresses` are pairs of a flag and its value. Call this
/// function before [`node_env`], which creates resources on this machine. The node would leave these behind if
/// it then failed to start.
pub async fn check_ports(addresses: [(&'static str, &String); 2]) -> Result<(), StartError> {
    for (flag, address) in addresses {
        let bound = Tcp.listen(address).await.map(drop);
        bound.map_err(|error| StartError::Listen {
            flag,
            address: address.clone(),
            error,
        })?;
    }
    Ok(())
}

/// Creates the production [`Env`] of a node. Without a `choice`, it has no runtime.
pub async fn node_env(
    choice: Option<RuntimeChoice>,
    options: &RuntimeOptions,
    network_options: &NetworkOptions,
) -> anyhow::Result<Env> {
    let runtime = match choice {
        Some(choice) => node_runtime(choice, options).await?,
        None => Rc::new(NoRuntime::default()),
    };
    Ok(Env {
        network: network(),
        clock: Rc::new(SystemClock::new()),
        entropy: Entropy::from_system(),
        data_plane: data_plane(&*runtime, network_options, &options.run_dir)?,
        runtime,
        prober: Rc::new(NetworkProber::new(network())),
        machine: kagero_linux::enclosure::machine(),
        objects: None,
        checkpoint: Rc::new(FileCheckpoint::new(options.run_dir.join("leases"))),
        cloud: Rc::new(NoCloud),
        workers: WorkerThreads::with_threads(),
    })
}

/// Creates the data plane, which carries the pods' traffic if they have addresses of their own.
fn data_plane(
    runtime: &dyn ContainerRuntime,
    options: &NetworkOptions,
    run_dir: &Path,
) -> anyhow::Result<Rc<dyn DataPlane>> {
    if runtime.name() == "process" || !runtime.runs_pods() {
        return Ok(Rc::new(NoDataPlane));
    }
    let upstream = match &options.dns_upstream[..] {
        [] => Upstream::ResolvConf(RESOLV_CONF.into()),
        servers => Upstream::Servers(servers.to_vec()),
    };
    let mode = options.mode.unwrap_or_default();
    let kernel_options = KernelOptions {
        pods: options.pods,
        services: options.services,
        routes: RouteOptions {
            overlay_port: OVERLAY_PORT,
            wireguard_port: WIREGUARD_PORT,
            key: wireguard_key(mode)?,
            always_encrypted: options.always_encrypted,
            // Behind NAT, the advertised address is not assigned to this machine, so routes cannot use it.
            own_ipv6: options.ipv6.filter(|address| is_local_address(*address)),
        },
        mode,
        upstream,
    };
    let records = DnsRecords::new(CLUSTER_DOMAIN)?.with_askers(Askers::of_node(run_dir));
    let started = KernelDataPlane::start(kernel_options, runtime.gateway(), records);
    let data_plane = started.context("starting the pods' network")?;
    data_plane.relay(runtime.network_warning());
    Ok(Rc::new(data_plane))
}

/// The machine's WireGuard key, if this mode may need one. The mode `auto` works without a key as long as all machines
/// have private addresses.
fn wireguard_key(mode: PodNetworkMode) -> anyhow::Result<Option<WireGuardKey>> {
    let key = || {
        let key = WireGuardKey::of_machine().context("cannot make WireGuard's device and key")?;
        key.context("this kernel has no WireGuard; most have it from Linux 5.6 on")
    };
    match mode {
        PodNetworkMode::WireGuard => key().map(Some).context("--pod-network wireguard"),
        PodNetworkMode::Auto => {
            let log_error = |error: &anyhow::Error| {
                info!("pods reach only machines with private addresses: {error:#}");
            };
            Ok(key().inspect_err(log_error).ok())
        }
        PodNetworkMode::Direct | PodNetworkMode::Overlay => Ok(None),
    }
}

/// Resolves `--runtime auto` for `dev` and `demo`. Tries Kagero's own containers, then Docker, then plain processes,
/// and prints what it chose and why.
pub async fn resolve_local_runtime(choice: RuntimeChoice) -> RuntimeChoice {
    if choice != RuntimeChoice::Auto {
        return choice;
    }
    let Err(reason) = probe_native().await else {
        print_stderr("runtime: kagero, isolated containers without an engine");
        return RuntimeChoice::Kagero;
    };
    if connect_docker(&without_pods()).await.is_ok() {
        print_stderr(format_args!("runtime: docker, because: {reason:#}"));
        return RuntimeChoice::Docker;
    }
    print_stderr(format_args!(
        "runtime: process, which does not isolate pods, because no Docker engine answers, and: {reason:#}"
    ));
    RuntimeChoice::Process
}

/// Checks that the native runtime (`--runtime kagero`) works on this machine.
async fn probe_native() -> anyhow::Result<()> {
    let mut entropy = Entropy::from_system();
    let directory = ClusterDirectory::create(&mut entropy, RuntimeChoice::Kagero)?;
    let options = RuntimeOptions::in_directory(directory.path());
    native::probe(options).await?;
    directory.remove()
}

/// Resolves `--runtime auto` for a node. Prefers Kagero's own runtime. Chooses Docker if Kagero's runtime does not
/// work, or if this node already has containers in Docker. Never chooses plain processes: only an operator can select
/// them. If neither works, the node stays with the one that it has used.
async fn resolve_node_runtime(
    choice: RuntimeChoice,
    options: &RuntimeOptions,
) -> anyhow::Result<RuntimeChoice> {
    if choice != RuntimeChoice::Auto {
        return Ok(choice);
    }
    let native_count = native::container_count(options);
    let has_used_docker = native_count.is_none() && options.data_dir.join("pods").exists();
    // It is dropped at the return, because it may hold host ports of the node's pods.
    let docker = connect_docker(options).await;
    if let Ok(docker) = &docker {
        let listed = tokio::time::timeout(ENGINE_TIMEOUT, docker.list()).await;
        let has_containers = match listed {
            Ok(Ok(inventory)) => !inventory.containers.is_empty(),
            Ok(Err(_)) | Err(_) => has_used_docker,
        };
        if has_containers {
            info!(
                "using --runtime docker, because this node has containers there; drain it before you choose another"
            );
            return Ok(RuntimeChoice::Docker);
        }
    }
    let Err(reason) = probe_native().await else {
        info!("using --runtime kagero, because it works on this machine");
        return Ok(RuntimeChoice::Kagero);
    };
    let reason = format!("--runtime kagero does not work here: {reason:#}");
    if native_count.is_some_and(|count| count > 0 || docker.is_err()) {
        warn!(
            reason,
            "staying with --runtime kagero, which this node has used"
        );
        return Ok(RuntimeChoice::Kagero);
    }
    info!(reason, "using --runtime docker");
    if !has_used_docker {
        docker.context(reason)?;
    }
    Ok(RuntimeChoice::Docker)
}

/// Like [`runtime`], but fails only for a wrong setting. After any other failure, it opens the runtime in the background.
async fn node_runtime(
    choice: RuntimeChoice,
    options: &RuntimeOptions,
) -> anyhow::Result<Rc<dyn ContainerRuntime>> {
    let choice = resolve_node_runtime(choice, options).await?;
    let name = match choice {
        RuntimeChoice::Kagero => native::check_settings(options).map(|()| "kagero")?,
        RuntimeChoice::Docker => "docker",
        // Plain processes need only their --run-dir.
        RuntimeChoice::Process | RuntimeChoice::Auto => return runtime(choice, options).await,
    };
    let volumes = VolumeStore::new(&options.run_dir, &options.data_dir);
    let options = options.clone();
    let open = async move || {
        let opened = runtime(choice, &options).await;
        opened.map_err(|error| format!("{error:#}"))
    };
    let problem = match open().await {
        Ok(runtime) => return Ok(runtime),
        Err(problem) => problem,
    };
    warn!(
        problem,
        "this node is not ready until its container runtime works"
    );
    let late = Rc::new(LateRuntime::new(
        name,
        problem,
        volumes,
        has_pod_network(choice),
    ));
    kagero_interfaces::task::spawn(Rc::clone(&late).keep_opening(open));
    Ok(late)
}

/// Opens the container runtime of one node.
pub async fn runtime(
    choice: RuntimeChoice,
    options: &RuntimeOptions,
) -> anyhow::Result<Rc<dyn ContainerRuntime>> {
    match resolve_node_runtime(choice, options).await? {
        RuntimeChoice::Process => {
            let clock = Rc::new(SystemClock::new());
            let runtime = ProcessRuntime::new(&options.run_dir, &options.data_dir, clock);
            let path_text = options.run_dir.display();
            Ok(Rc::new(
                runtime.with_context(|| format!("--run-dir {path_text}"))?,
            ))
        }
        RuntimeChoice::Kagero => Ok(Rc::new(open_native(options).await?)),
        RuntimeChoice::Docker => Ok(Rc::new(connect_docker(options).await?)),
        RuntimeChoice::Auto => unreachable!("the choice is resolved"),
    }
}

async fn open_native(options: &RuntimeOptions) -> anyhow::Result<NativeRuntime> {
    let opened = NativeRuntime::open(options.clone(), Rc::new(SystemClock::new())).await;
    opened.context("--runtime kagero")
}

/// Connects to the Docker engine. The run directory identifies the node's containers: each node of a machine has a
/// different run directory, and keeps that directory across restarts.
async fn connect_docker(options: &RuntimeOptions) -> anyhow::Result<DockerRuntime> {
    let scope = options.run_dir.display().to_string();
    let mut docker_options = DockerOptions::new(&scope, &options.run_dir, &options.data_dir)?;
    docker_options.over_ipv6 = options.over_ipv6;
    let connected = async {
        let runtime = DockerRuntime::connect(docker_options).await;
        let runtime = runtime.context("no Docker engine answers; start one, or use --runtime process to run pods as plain processes of this host")?;
        let version = runtime.version().await;
        version.context("asking the Docker engine for its version")?;
        Ok(runtime)
    };
    let seconds = ENGINE_TIMEOUT.as_secs();
    let connected = tokio::time::timeout(ENGINE_TIMEOUT, connected).await;
    connected.with_context(|| format!("the Docker engine does not answer within {seconds} s"))?
}

/// Fails unless a Docker engine answers.
pub async fn check_docker() -> anyhow::Result<()> {
    connect_docker(&without_pods()).await.map(drop)
}

/// Runs this program in a helper container until it ends.
pub async fn run_helper(arguments: Vec<String>) -> anyhow::Result<()> {
    anyhow::ensure!(is_engine_local(), "DOCKER_HOST is another machine");
    let docker = connect_docker(&without_pods()).await?;
    Ok(docker.run_helper(arguments).await?)
}

/// The container of the demo's pods: this program's web server.
pub async fn demo_container(runtime: RuntimeChoice) -> anyhow::Result<Value> {
    if runtime == RuntimeChoice::Process {
        let image = format!("{WEB_IMAGE}:{WEB_TAG}");
        // Pods of this runtime share the host's network, so each one uses a free port.
        return Ok(json!({"name": "web", "image": image, "args": ["--port", "0"]}));
    }
    let image = if runtime == RuntimeChoice::Kagero {
        import_native_web_image().await?
    } else {
        let docker = connect_docker(&without_pods()).await?;
        import_pause_image(&docker).await?;
        import_docker_web_image(&docker).await?
    };
    Ok(json!({
        "name": "web",
        "image": image,
        "args": ["--port", "8080"],
        "ports": [{"containerPort": 8080}],
    }))
}

/// Imports the image `kagero.dev/web:built-in` into Docker or into Kagero's own runtime. The same manifest then works
/// with every runtime, without a registry.
pub async fn provide_web_image(runtime: RuntimeChoice) -> anyhow::Result<()> {
    if runtime == RuntimeChoice::Process {
        return Ok(());
    }
    if runtime == RuntimeChoice::Kagero {
        return import_native_web_image().await.map(drop);
    }
    let docker = connect_docker(&without_pods()).await?;
    import_pause_image(&docker).await?;
    let image = import_docker_web_image(&docker).await?;
    let tagged = docker.tag_image(&image, WEB_IMAGE, WEB_TAG).await;
    tagged.context("tagging the web server's image")
}

/// Imports the web server's image into the images of the `kagero` runtime. Returns its name.
async fn import_native_web_image() -> anyhow::Result<String> {
    let name = format!("{WEB_IMAGE}:{WEB_TAG}");
    let program = Program::current()?;
    let entrypoint = [program.path_in_image(), "web".to_owned()];
    let imported = native::import_program(Path::new(IMAGE_DIR), program, &entrypoint, &name).await;
    imported.context("importing the web server's image")?;
    Ok(name)
}

async fn import_docker_web_image(docker: &DockerRuntime) -> anyhow::Result<String> {
    let entrypoint = [Program::current()?.path_in_image(), "web".to_owned()];
    let image = docker.ensure_self_image(WEB_IMAGE, &entrypoint).await;
    image.context("importing the web server's image")
}

/// Imports the pause image before the nodes start. Otherwise all nodes would import the image at the same time.
async fn import_pause_image(docker: &DockerRuntime) -> anyhow::Result<()> {
    let imported = docker.ensure_pause_image().await;
    imported.context("importing the pause container's image")?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_process_can_hold_a_run_directory() {
        let directory = tempfile::tempdir().unwrap();
        let options = RuntimeOptions::in_directory(directory.path());
        let first = options.lock_run_dir().unwrap();
        let error = options.lock_run_dir().unwrap_err().to_string();
        let path_text = directory.path().display().to_string();
        assert!(
            error.contains(&path_text) && error.contains("--run-dir"),
            "{error}"
        );
        drop(first);
        options.lock_run_dir().unwrap();
    }
}
