//! Runs whole nodes in one process. Each node has its own set of tasks, so dropping a [`Host`] ends the node at once,
//! as SIGKILL would.

use std::rc::Rc;
use std::time::Duration;

use futures::future::LocalBoxFuture;
use jiff::Timestamp;
use kagero_client::client::Client;
use kagero_control::machines::MachineOptions;
use kagero_interfaces::Env;
use kagero_interfaces::clock::{Clock, SystemClock};
use kagero_interfaces::objects::Objects;
use kagero_interfaces::testing::network::TestNet;
use kagero_protocol::testing::{contact, peer_address};
use kagero_replica::testing::host::env;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, LocalSet};

use crate::{Node, Options, Setup, StartError};

/// A running node.
pub(crate) struct Host {
    pub(crate) node: Node,
    /// The address of the node's API.
    pub(crate) api: String,
    tasks: JoinHandle<()>,
}

/// The options of the machine with this number. Machines 1 to 3 are the seeds: the nodes that others contact to join.
pub(crate) fn options(number: u16) -> Options {
    let contact = contact(number);
    Options {
        name: contact.name,
        listen: contact.address,
        advertise: None,
        api: contact.api,
        seeds: (1..=3).map(peer_address).collect(),
        voters: 3,
        may_vote: contact.may_vote,
        init: false,
        labels: contact.labels,
        machine_id: contact.machine_id,
        boot_id: contact.boot_id,
        cpu_millis: 1_000,
        memory_bytes: 1 << 30,
        pods_max: 110,
        pod_cidr: contact.pod_cidr.unwrap(),
        node_ips: Vec::new(),
        machines: MachineOptions::default(),
        auto_recover: false,
        snapshot_interval: Duration::from_secs(10),
        service_cidr: vec!["10.43.0.0/16".to_owned()],
        pod_security: kagero_resource::PodSecurity::default(),
        manifests: Vec::new(),
        consensus: kagero_raft::Config::default(),
        history: kagero_store::HistoryBounds::default(),
        state_quota: contact.state_quota,
        process_memory_bytes: 8 << 30,
        audit: None,
        login: None,
        ingress: None,
        registry: None,
    }
}

impl Host {
    /// Starts a node. `random_seed` must be different for each start, because it determines the node's id.
    pub(crate) async fn start(net: &TestNet, options: Options, random_seed: u64) -> Self {
        Self::start_in(env(net, random_seed), options).await
    }

    /// Like [`Self::start`], with this environment.
    pub(crate) async fn start_in(env: Env, options: Options) -> Self {
        Self::start_with_disk(env, options, None).await
    }

    /// Like [`Self::start_in`], on a machine that may have a disk.
    pub(crate) async fn start_with_disk(
        env: Env,
        options: Options,
        disk: Option<Rc<dyn Objects>>,
    ) -> Self {
        let api = options.api.clone();
        let setup = Setup {
            disk,
            ..Setup::default()
        };
        Self::run(api, crate::start_with(env, options, setup)).await
    }

    /// Runs the node that `starting` starts, whose API is at `api`.
    pub(crate) async fn run(
        api: String,
        starting: LocalBoxFuture<'static, Result<Node, StartError>>,
    ) -> Self {
        let (node_sender, node_receiver) = oneshot::channel();
        let tasks = tokio::task::spawn_local(async move {
            let node_task = async {
                let node = starting.await;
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

/// A clock whose date follows tokio's paused time.
#[derive(Default)]
pub(crate) struct PausedClock(SystemClock);

impl Clock for PausedClock {
    fn now(&self) -> Duration {
        self.0.now()
    }

    fn wall_time(&self) -> Timestamp {
        Timestamp::constant(1_800_000_000, 0) + self.now()
    }

    fn since_boot(&self) -> Duration {
        self.now()
    }
}
