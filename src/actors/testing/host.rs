//! Runs whole nodes in one process. Each node has its own set of tasks, so dropping a [`Host`] ends the node at once,
//! as SIGKILL would.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::task::{JoinHandle, LocalSet};
use tokio::time::sleep;

use super::network::TestNet;
use super::runtime::IdleRuntime;
use crate::actors::protocol::wire::Contact;
use crate::cli::client::Client;
use crate::control::machines::MachineOptions;
use crate::env::Env;
use crate::env::checkpoint::NoCheckpoint;
use crate::env::clock::SystemClock;
use crate::env::cloud::NoCloud;
use crate::env::data_plane::NoDataPlane;
use crate::env::entropy::Entropy;
use crate::env::machine::NoMachine;
use crate::env::probe::NetworkProber;
use crate::env::worker_threads::WorkerThreads;
use crate::node::{self, Node, Options};

/// How long a test waits for an expected result, in simulated time.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The interval between two checks for an expected result.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A running node.
pub(crate) struct Host {
    pub(crate) node: Node,
    /// The address of the node's API.
    pub(crate) api: String,
    tasks: JoinHandle<()>,
}

/// The address at which other nodes reach the machine with this number.
pub(crate) fn peer_address(number: u16) -> String {
    format!("[fd00::{number:x}]:7443")
}

/// The data (name, addresses and settings) with which the machine with this number joins a cluster.
pub(crate) fn contact(number: u16) -> Contact {
    let options = options(number);
    Contact {
        name: options.name,
        address: options.listen,
        api: options.api,
        machine_id: options.machine_id,
        boot_id: options.boot_id,
        may_vote: options.may_vote,
        labels: options.labels,
        supports_commit: true,
        supports_idle: true,
        state_quota: options.state_quota,
        pod_cidr: Some(options.pod_cidr),
        pod_gateway: None,
        token: None,
        process: None,
        api_at_gateway: false,
        pod_network: crate::env::data_plane::mode::PodNetworkInfo::default(),
    }
}

/// The options of the machine with this number. Machines 1 to 3 are the seeds: the nodes that others contact to join.
pub(crate) fn options(number: u16) -> Options {
    Options {
        name: format!("n{number}"),
        listen: peer_address(number),
        advertise: None,
        api: format!("[fd00::{number:x}]:6443"),
        seeds: (1..=3).map(peer_address).collect(),
        voters: 3,
        may_vote: true,
        init: false,
        labels: BTreeMap::default(),
        machine_id: format!("machine-{number}"),
        boot_id: String::new(),
        cpu_millis: 1_000,
        memory_bytes: 1 << 30,
        pods_max: 110,
        pod_cidr: "10.42.0.0/16".into(),
        node_ips: Vec::new(),
        machines: MachineOptions::default(),
        auto_recover: false,
        snapshot_interval: Duration::from_secs(10),
        service_cidr: vec!["10.43.0.0/16".to_owned()],
        pod_security: crate::resource::PodSecurity::default(),
        manifests: Vec::new(),
        consensus: crate::raft::Config::default(),
        history: crate::store::HistoryBounds::default(),
        state_quota: 1 << 30,
        process_memory_bytes: 8 << 30,
        audit: None,
        login: None,
        ingress: None,
        registry: None,
    }
}

/// The environment of a test machine.
pub(crate) fn env(net: &TestNet, random_seed: u64) -> Env {
    Env {
        network: net.network(),
        clock: Rc::new(SystemClock::new()),
        entropy: Entropy::from_seed(random_seed),
        runtime: Rc::new(IdleRuntime::new(Rc::new(Cell::new(Duration::ZERO)))),
        data_plane: Rc::new(NoDataPlane),
        prober: Rc::new(NetworkProber::new(net.network())),
        machine: Rc::new(NoMachine),
        objects: None,
        checkpoint: Rc::new(NoCheckpoint),
        cloud: Rc::new(NoCloud),
        workers: WorkerThreads::none(),
    }
}

impl Host {
    /// Starts a node. `random_seed` must be different for each start, because it determines the node's id.
    pub(crate) async fn start(net: &TestNet, options: Options, random_seed: u64) -> Self {
        Self::start_in(env(net, random_seed), options).await
    }

    /// Like [`Self::start`], with this environment.
    pub(crate) async fn start_in(env: Env, options: Options) -> Self {
        let api = options.api.clone();
        let (node_sender, node_receiver) = oneshot::channel();
        let tasks = tokio::task::spawn_local(async move {
            let node_task = async {
                let node = node::start(env, options).await;
                let _ = node_sender.send(node);
                std::future::pending::<()>().await;
            };
            LocalSet::new().run_until(node_task).await;
        });
        let node = node_receiver.await.unwrap().unwrap();
        Self { node, api, tasks }
    }

    /// A client of the node's API.
    pub(crate) fn client(&self, net: &TestNet) -> Client {
        Client::new(net.network(), self.api.clone())
    }

    /// Whether the node leads.
    pub(crate) fn is_leading(&self) -> bool {
        let cluster_view = self.node.cluster_view.borrow();
        cluster_view
            .as_ref()
            .is_some_and(|cluster_view| cluster_view.soft_state.is_leading)
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.tasks.abort();
    }
}

/// Waits until a condition holds; panics after [`TIMEOUT`].
pub(crate) async fn eventually(what: &str, condition: impl Fn() -> bool) {
    let mut waited = Duration::ZERO;
    while !condition() {
        assert!(waited < TIMEOUT, "timed out waiting for: {what}");
        sleep(POLL_INTERVAL).await;
        waited += POLL_INTERVAL;
    }
}

/// Repeats an attempt until it succeeds; panics with the last error after [`TIMEOUT`].
pub(crate) async fn retry_until_ok<T, E: std::fmt::Debug>(
    what: &str,
    attempt: impl AsyncFn() -> Result<T, E>,
) -> T {
    let mut waited = Duration::ZERO;
    loop {
        match attempt().await {
            Ok(value) => return value,
            Err(error) => assert!(waited < TIMEOUT, "timed out waiting for: {what}: {error:?}"),
        }
        sleep(POLL_INTERVAL).await;
        waited += POLL_INTERVAL;
    }
}
