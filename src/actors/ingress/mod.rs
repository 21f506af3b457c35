//! Serves Ingresses on this node: watches the cluster's state, and builds the routing table for the HTTP proxy. A node
//! without a replica gets the objects from a member (`follow/subscriber.rs`).
//!
//! The proxy is a separate crate, `src/ingress`. The HTTP and HTTPS ports are bound only while there is an Ingress to
//! serve, and only if the ports are free. In this way, a web server that already runs on the machine is disturbed as
//! little as possible. If several nodes share a machine, the first node binds the ports, and another node takes them
//! over when the first one exits. The leader writes the nodes' addresses to the Ingresses (`control/ingress.rs`) and
//! orders certificates (`acme`).

pub mod acme;
mod annotations;
mod certificates;
mod passwords;
mod routes;
mod rule_limit;
pub(crate) mod secrets;
mod sources;
#[cfg(test)]
mod tests;
mod validity;

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::Recipient;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_control::{EventSource, Level, event};
use kagero_env::clock::Clock;
use kagero_env::entropy::Entropy;
use kagero_env::machine::{Machine, ThisMachine};
use kagero_env::timers;
use kagero_env::worker_threads::{WorkerThreads, catch_panic_async};
use kagero_ingress::{ConnectionTask, Listeners, MemoryCheck, Proxy, Settings, State, bind};
use kagero_raft::PeerId;
use kagero_resource::cache::ingresses::{SERVES_INGRESS, serves_ingresses};
use kagero_resource::cache::nodes::INCARNATION;
use kagero_resource::{ObjectKey, Request, Writer};
use kagero_store::{Revision, View};
pub use secrets::named_secrets;
use serde::Deserialize;
use serde_json::json;
use sources::{Sources, Warning};
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep};

use super::metrics::IngressMetrics;
use super::protocol::messages::Submit;
use super::protocol::registration::{read_registration, registered_nodes};
use super::raft::cluster_view::ClusterView;
use super::replica::Replica;

/// How often the server tries again to bind a busy port, and checks that its Node object says whether it serves
/// Ingresses.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// How long a port may be busy before an Event reports it. The delay gives another node on this machine, which may hold
/// the port, time to announce that it serves Ingresses.
const PORT_BUSY_REPORT_DELAY: Duration = Duration::from_secs(10);
/// The longest pause between two rebuilds of the routing table.
const REBUILD_DELAY_MAX: Duration = Duration::from_secs(1);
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
const WRITER: Writer = Writer {
    user: "system:kagero:ingress-server",
};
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
    if let Some(acme) = options.acme.clone() {
        let acme_client = acme::AcmeClient::new(acme, deps.clone());
        kagero_env::task::spawn(acme_client.run());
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
    match IngressServer::new(
        options,
        deps.clone(),
        connections_max.min(CONNECTIONS_MAX),
        memory,
    ) {
        Ok(server) => drop(kagero_env::task::spawn(server.run())),
        Err(error) => tracing::error!(%error, "cannot serve Ingresses"),
    }
}

/// Serves Ingresses on one node.
struct IngressServer {
    options: IngressOptions,
    connections_max: usize,
    memory: MemoryCheck,
    deps: Dependencies,
    /// The objects from which the proxy's state is built. The thread that builds the state holds the lock.
    sources: Arc<Mutex<Sources>>,
    proxy: Option<Proxy>,
    /// While the ports cannot be bound: since when, and whether an Event has reported the problem.
    ports_busy: Option<(Instant, bool)>,
    /// The revision of this node's Node object when [`Self::update_node_annotation`] last checked it.
    checked_node_revision: Revision,
    /// Whether that check has led to a write.
    is_annotation_pending: bool,
}

/// The metadata of a Node, without its spec and status.
#[derive(Deserialize)]
struct NodeMetadata {
    metadata: ObjectMeta,
}

/// Catches a panic while handling an untrusted request, so that the node keeps running.
fn catch_panics(task: ConnectionTask) -> ConnectionTask {
    Box::pin(async move {
        // The error can be ignored: the panic has been logged, and the connection is closed.
        let _ = catch_panic_async(task).await;
    })
}

impl IngressServer {
    /// Creates a server. It does nothing until [`Self::run`] is called.
    fn new(
        options: IngressOptions,
        deps: Dependencies,
        connections_max: usize,
        memory: MemoryCheck,
    ) -> Result<Self, kagero_ingress::CertificateError> {
        Ok(Self {
            options,
            connections_max,
            memory,
            deps,
            sources: Arc::new(Mutex::new(Sources::new()?)),
            proxy: None,
            ports_busy: None,
            checked_node_revision: 0,
            is_annotation_pending: false,
        })
    }

    /// Serves until the node stops.
    async fn run(mut self) {
        let mut replica = Replica::new(self.deps.cluster_view.clone(), self.deps.workers.clone())
            .with_topic(self.deps.topic_view.clone());
        let mut retry = interval_at(timers::deadline(RETRY_INTERVAL), RETRY_INTERVAL);
        retry.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut newest_view: Option<View> = None;
        loop {
            let needs_retry = self.is_annotation_pending || self.ports_busy.is_some();
            tokio::select! {
                state_update = replica.next() => {
                    let Some(state_update) = state_update else { return };
                    let affects_proxy = self.sources.lock().await.apply_changes(&state_update).await;
                    if affects_proxy {
                        let started_at = Instant::now();
                        self.update_proxy(&state_update.view).await;
                        // Pause for as long as the rebuild took, so that rebuilding uses at most half of a processor's
                        // time.
                        sleep(started_at.elapsed().min(REBUILD_DELAY_MAX)).await;
                    }
                    newest_view = Some(state_update.view);
                }
                _ = retry.tick(), if needs_retry => {
                    // Make `update_node_annotation` check again, in case its last write was lost.
                    self.checked_node_revision = 0;
                    if let Some(view) = newest_view.as_ref().filter(|_| self.ports_busy.is_some()) {
                        self.update_proxy(view).await;
                    }
                }
            }
            if !needs_retry {
                retry.reset();
            }
            if let Some(view) = &newest_view {
                self.update_node_annotation(view);
            }
        }
    }

    /// Gives the proxy the newest state, and starts or stops the proxy.
    async fn update_proxy(&mut self, view: &View) {
        let mut sources = self.sources.clone().lock_owned().await;
        // Without any Ingress, there is nothing to build, so no thread is started.
        if sources.has_no_ingress() {
            return self.stop_proxy();
        }
        let job_view = view.clone();
        #[expect(
            clippy::disallowed_methods,
            reason = "no simulation has an Ingress, and users' Ingresses may need seconds"
        )]
        let build_result = tokio::task::spawn_blocking(move || sources.build(&job_view)).await;
        let Ok(build_result) = build_result else {
            return tracing::error!("Ingresses cannot be read; the previous routes stay in use");
        };
        let Some((state, warnings)) = build_result else {
            return self.stop_proxy();
        };
        match &self.proxy {
            Some(proxy) => proxy.set(state),
            None => self.start_proxy(state, view),
        }
        self.report_warnings(&warnings).await;
    }

    fn stop_proxy(&mut self) {
        if self.proxy.take().is_some() {
            self.checked_node_revision = 0;
            tracing::info!("there is no Ingress any more; the ports are free");
        }
        self.ports_busy = None;
    }

    fn start_proxy(&mut self, state: State, view: &View) {
        let listen = |addresses: &[SocketAddr]| {
            let mut attempts = addresses.iter().map(|address| (address, bind(*address)));
            let first = attempts
                .next()
                .expect("each option has at least one address");
            match first {
                (_, Ok(listener)) => Ok(listener),
                // The second address is the IPv4 fallback for machines without IPv6. If it fails too, report the first
                // address's error, which is more useful.
                (address, Err(error)) => {
                    let fallback = attempts.find_map(|(_, listener)| listener.ok());
                    fallback.ok_or_else(|| format!("{address}: {error}"))
                }
            }
        };
        let listeners = listen(&self.options.http).and_then(|http| {
            let https = listen(&self.options.https)?;
            Ok(Listeners { http, https })
        });
        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        let settings = Settings {
            threads: threads.min(THREADS_MAX),
            connections_max: self.connections_max,
            memory: self.memory,
            catch_panics,
            observer: Arc::new(self.deps.metrics.clone()),
        };
        let started = listeners.and_then(|listeners| {
            let proxy = Proxy::start(&listeners, state, settings);
            proxy.map_err(|error| error.to_string())
        });
        match started {
            Ok(proxy) => {
                let (http, https) = (self.options.http[0], self.options.https[0]);
                tracing::info!(%http, %https, "serving Ingresses");
                self.proxy = Some(proxy);
                self.checked_node_revision = 0;
                self.ports_busy = None;
            }
            Err(reason) => self.on_ports_busy(&reason, view),
        }
    }

    /// Reports that the ports cannot be bound, unless another node on this machine serves Ingresses. The report is made
    /// only once, after [`PORT_BUSY_REPORT_DELAY`].
    fn on_ports_busy(&mut self, reason: &str, view: &View) {
        if self.ports_busy.is_some_and(|(_, is_reported)| is_reported) {
            return;
        }
        let own_meta = self.own_node_metadata(view);
        let host = own_meta.as_ref().and_then(host_of);
        if registered_nodes(view)
            .any(|(node, _, _)| serves_ingresses(&node.metadata) && host_of(&node.metadata) == host)
        {
            // Another node on this machine has the ports, so restart the delay before the report. If that node exits,
            // its successor then has all of `PORT_BUSY_REPORT_DELAY` to bind the ports and to announce that it serves
            // Ingresses.
            self.ports_busy = Some((Instant::now(), false));
            return;
        }
        let (since, is_reported) = self.ports_busy.get_or_insert((Instant::now(), false));
        if since.elapsed() < PORT_BUSY_REPORT_DELAY {
            return;
        }
        *is_reported = true;
        tracing::warn!(
            reason,
            "cannot serve Ingresses; the ports are tried again (see --ingress)"
        );
        if let Some(meta) = own_meta {
            let message =
                format!("Ingresses are not served on this node: cannot listen at {reason}");
            self.write_warning_event("Node", "v1", &meta, "IngressPortTaken", &message);
        }
    }

    /// Records in an annotation of this node's Node object whether the node serves Ingresses. Writes nothing if the
    /// annotation is already correct.
    fn update_node_annotation(&mut self, view: &View) {
        let key = format!("nodes//{}", self.deps.node_name);
        let revision = view.get(&key).map_or(0, |record| record.mod_revision);
        if revision == self.checked_node_revision {
            return;
        }
        (self.checked_node_revision, self.is_annotation_pending) = (revision, false);
        let Some(meta) = self.own_node_metadata(view) else {
            return;
        };
        let id = self.deps.incarnation.to_string();
        let get = |name: &str| meta.annotations.as_ref()?.get(name);
        // `INCARNATION` names the process that owns the Node object. It differs from `id` if another process has taken
        // over this node's name, or if this process is not registered yet.
        if get(INCARNATION) != Some(&id) || serves_ingresses(&meta) == self.proxy.is_some() {
            return;
        }
        // Without a proxy, the value is null, which removes the annotation.
        let value = self.proxy.as_ref().map(|_| id);
        let patch = json!({"metadata": {"annotations": {SERVES_INGRESS: value}}});
        let key = ObjectKey::new("", &self.deps.node_name);
        self.write(WRITER.patch::<Node>(&key, patch));
        self.is_annotation_pending = true;
    }

    fn own_node_metadata(&self, view: &View) -> Option<ObjectMeta> {
        let record = view.get(&format!("nodes//{}", self.deps.node_name))?;
        let node: NodeMetadata = serde_json::from_slice(&record.value).ok()?;
        Some(node.metadata)
    }

    /// Writes an Event for each warning. Only the leader does so, because all nodes see the same objects.
    async fn report_warnings(&mut self, warnings: &[Warning]) {
        let is_leader = {
            let cluster_view = self.deps.cluster_view.borrow();
            cluster_view
                .as_ref()
                .is_some_and(|cluster_view| cluster_view.soft_state.is_leading)
        };
        for Warning {
            ingress,
            reason,
            message,
        } in warnings.iter().filter(|_| is_leader)
        {
            tracing::warn!(%ingress, message);
            let Some(object) = self.sources.lock().await.ingress(ingress) else {
                continue;
            };
            self.write_warning_event(
                "Ingress",
                "networking.k8s.io/v1",
                &object.metadata,
                reason,
                message,
            );
        }
    }

    fn write_warning_event(
        &mut self,
        kind: &'static str,
        api_version: &str,
        meta: &ObjectMeta,
        reason: &str,
        message: &str,
    ) {
        let source = EventSource {
            component: COMPONENT,
            api_version,
            kind,
            meta,
        };
        let now = self.deps.clock.wall_time();
        let entropy = &mut self.deps.entropy;
        let event = event(source, Level::Warning, reason, message, now, entropy);
        self.write(event);
    }

    /// Submits a write without waiting for the reply. If a write from [`Self::update_node_annotation`] is lost, it is
    /// repeated after [`RETRY_INTERVAL`]. A lost Event is not repeated.
    fn write(&self, request: Request) {
        self.deps.submit.do_send(Submit(vec![request]));
    }
}

/// The host part of a Node's peer address. Nodes with the same host run on one machine and share its ports.
fn host_of(meta: &ObjectMeta) -> Option<String> {
    let node = Node {
        metadata: meta.clone(),
        ..Node::default()
    };
    let (_, contact) = read_registration(&node)?;
    let (host, _) = contact.address.rsplit_once(':')?;
    Some(host.to_owned())
}
