//! Serves Ingresses on this node: watches the cluster's state, and builds the routing table for the HTTP proxy. A node
//! without a replica gets the objects from a member (`follow/subscriber.rs`).
//!
//! The proxy is a separate crate, `src/pods/ingress`. The HTTP and HTTPS ports are bound only while there is an Ingress to
//! serve, and only if nobody else has them (`rivals`). In this way, a web server that already runs on the machine is disturbed as
//! little as possible. If several nodes share a machine, the first node binds the ports, and another node takes them
//! over when the first one exits. The leader writes the nodes' addresses to the Ingresses (`kubernetes/control/ingress.rs`) and
//! orders certificates (`acme`).

pub mod acme;
mod annotations;
pub(crate) mod backend_pods;
mod certificates;
pub(crate) mod doors;
mod global_rules;
mod handle;
mod hosts;
mod login_paths;
mod own_node;
mod passwords;
pub(crate) mod picked;
mod problems;
mod proxies;
mod rivals;
mod routes;
mod rule_limit;
pub(crate) mod secrets;
mod server;
mod sites;
mod sources;
#[cfg(test)]
mod tests;
mod troubles;
mod validity;
mod waiting_rooms;

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use actix::Recipient;
pub use handle::Handle;
pub use kagero_ingress::{AccessLog, AccessLogFormat, AddressRanges, Spool, Suspects};
use kagero_ingress::{ConnectionTask, MemoryCheck, Settings};
use kagero_interfaces::clock::Clock;
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::machine::{Machine, ThisMachine};
use kagero_interfaces::worker_threads::{WorkerThreads, catch_panic_async};
use kagero_protocol::messages::Submit;
use kagero_raft::PeerId;
use kagero_replica::metrics::IngressMetrics;
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_store::View;
pub use own_node::withdraw;
pub use secrets::named_secrets;
use server::IngressServer;
use sources::Sources;
use tokio::sync::watch;

/// How often the server tries again to bind a busy port, and checks that its Node object says whether it serves
/// Ingresses.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The maximum number of proxy threads. One thread handles tens of thousands of requests per second.
const THREADS_MAX: usize = 4;
/// The maximum number of client connections.
const CONNECTIONS_MAX: usize = 10_000;
/// The connection limit is at most `open_files_max / OPEN_FILES_DIVISOR`. The proxy may use a quarter of the process's
/// open files (the API server may use half), and each connection may need two files.
const OPEN_FILES_DIVISOR: u64 = 8;
/// The connection limit is at most `memory_bytes / MEMORY_BYTES_PER_CONNECTION`. A connection with an unfinished
/// request uses about 256 KiB, and the node must survive a flood of such connections.
const MEMORY_BYTES_PER_CONNECTION: u64 = 512 << 10;
/// While the process takes more than this share of its memory limit, the proxy closes HTTP/2 connections that receive
/// much. The leader refuses writes at a lower share, but a full leader can still reach this one.
const HTTP2_MEMORY_PERCENT_MAX: u64 = 60;
/// The source component in the Events that this server writes.
const COMPONENT: &str = "ingress-server";

/// An operator's options for Ingresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IngressOptions {
    /// Addresses for plain HTTP. The server listens on the first address that it can bind.
    pub http: Vec<SocketAddr>,
    /// Addresses for HTTPS.
    pub https: Vec<SocketAddr>,
    /// Where certificates are ordered, if anywhere.
    pub acme: Option<acme::AcmeOptions>,
}

/// The parts of the node that the Ingress server uses.
#[derive(Clone)]
pub struct Dependencies {
    /// The id of the node's process.
    pub incarnation: PeerId,
    /// The node's name.
    pub node_name: String,
    /// This node's copy of the cluster's state, and whether this node is the leader.
    pub cluster_view: watch::Receiver<Option<ClusterView>>,
    /// The objects that this node gets from a member while it has no replica.
    pub topic_view: watch::Receiver<Option<View>>,
    /// Submits writes.
    pub submit: Recipient<Submit>,
    /// Provides the timestamps of Events.
    pub clock: Rc<dyn Clock>,
    /// Generates the random names of Events.
    pub entropy: Entropy,
    /// Counts requests.
    pub metrics: IngressMetrics,
    /// Decodes large objects.
    pub workers: WorkerThreads,
}

/// Starts to serve Ingresses, and to order certificates if that is configured. `open_files_max` and `memory_bytes` are
/// the limits of the process.
pub fn start(
    options: IngressOptions,
    deps: &Dependencies,
    open_files_max: Option<u64>,
    memory_bytes: u64,
) {
    start_server(
        options,
        Some(AddressRanges::default()),
        deps,
        open_files_max,
        memory_bytes,
    );
}

/// Like [`start`]. Proxies at the addresses `trusted_proxies` may say who their clients are.
/// With `None`, the node takes no visitors: while it leads, it only reports problems and orders certificates.
pub fn start_server(
    options: IngressOptions,
    trusted_proxies: Option<AddressRanges>,
    deps: &Dependencies,
    open_files_max: Option<u64>,
    memory_bytes: u64,
) -> Handle {
    start_server_with(
        options,
        trusted_proxies,
        (None, None, Suspects::default(), AddressRanges::default()),
        deps,
        open_files_max,
        memory_bytes,
    )
}

/// Like [`start_server`], with an access log, a folder for slow uploads, the machines to avoid, and the ranges of pods and Services.
pub fn start_server_with(
    options: IngressOptions,
    trusted_proxies: Option<AddressRanges>,
    (access_log, spool, suspects, inside): (
        Option<AccessLog>,
        Option<Spool>,
        Suspects,
        AddressRanges,
    ),
    deps: &Dependencies,
    open_files_max: Option<u64>,
    memory_bytes: u64,
) -> Handle {
    let handle = Handle::default();
    if let Some(acme) = options.acme.clone() {
        let acme_client = acme::AcmeClient::new(acme, deps.clone(), handle.troubles.clone());
        kagero_interfaces::task::spawn(acme_client.run());
    }
    let connections_max = open_files_max.map_or(CONNECTIONS_MAX, |files| {
        (files / OPEN_FILES_DIVISOR) as usize
    });
    let connections_max =
        connections_max.min((memory_bytes / MEMORY_BYTES_PER_CONNECTION) as usize);
    let memory = MemoryCheck {
        resident_bytes: || ThisMachine.resident_bytes(),
        resident_bytes_max: memory_bytes / 100 * HTTP2_MEMORY_PERCENT_MAX,
    };
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let settings = Settings {
        threads: threads.min(THREADS_MAX),
        connections_max: connections_max.min(CONNECTIONS_MAX),
        memory,
        catch_panics,
        observer: handle.observer(deps.metrics.clone()),
        access_log,
        spool,
        suspects,
        inside: inside.clone(),
    };
    let may_listen = trusted_proxies.is_some();
    let mut sources = Sources::new(trusted_proxies.unwrap_or_default());
    sources.inside = inside;
    let mut server = IngressServer::new(options, settings, sources, deps.clone());
    server.may_listen = may_listen;
    server.sites = handle.sites.clone();
    server.troubles = handle.troubles.clone();
    kagero_interfaces::task::spawn(server.run(handle.stop.subscribe()));
    handle
}

/// Catches a panic while handling an untrusted request, so that the node keeps running.
fn catch_panics(task: ConnectionTask) -> ConnectionTask {
    Box::pin(async move {
        // The error can be ignored: the panic has been logged, and the connection is closed.
        let _ = catch_panic_async(task).await;
    })
}
