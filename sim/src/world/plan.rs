//! [`Plan`]: what one run simulates, i.e. its machines, the options of their nodes, and the faults.

use std::net::IpAddr;
use std::time::Duration;

use kagero_apply::manifests::Manifest;
use kagero_control::machines::MachineOptions;
use kagero_raft::Config;
use kagero_resource::cache::addresses::Settings;
use kagero_settings::choices::SyncChoice;
use kagero_store::HistoryBounds;

use crate::world::actions::{Actions, Step};
use crate::world::edges::EdgeBug;
use crate::world::faults::Schedule;

/// The default length of a simulation step. Shorter steps make a run slower, and do not find more bugs. With steps of
/// 5–10 ms, a run is 224–377 times faster than real time.
const STEP: Duration = Duration::from_millis(5);

/// A host whose node has the name of n1, and which reaches the object store but no machine. It is a cluster of its own,
/// so it counts as no machine, and no checker sees it.
pub const TWIN: &str = "twin";

/// What one run simulates.
#[derive(Clone, Debug)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "the flags are independent of each other"
)]
pub struct Plan {
    /// The seed of all random numbers.
    pub seed: u64,
    /// Number of machines; they are named n1, n2, …
    pub machine_count: usize,
    /// Number of further machines, which are off until the scenario puts them into service.
    pub spare_machine_count: usize,
    /// Whether there is a host [`TWIN`], which is off until the scenario starts it.
    pub has_twin: bool,
    /// Whether that host also has the machine id of n1, so that only its address tells it from n1.
    pub twin_has_same_id: bool,
    /// Whether nodes keep a journal, keep the state on their machines' disks, and stop as `kagero run` does.
    pub has_disks: bool,
    /// Whether nodes serve the storage driver of `edges/disk_driver.rs`.
    pub has_disk_driver: bool,
    /// The `sync-writes` of all nodes with disks.
    pub sync_writes: SyncChoice,
    /// A bug that the run plants in the simulated disks or runtimes.
    pub edge_bug: Option<EdgeBug>,
    /// Number of seed nodes (unrelated to the random `seed`). Every node gets their addresses, to join the cluster. The
    /// first machines are the seed nodes.
    pub seed_nodes: usize,
    /// Number of voters that the cluster should have.
    pub voters: usize,
    /// If set, all connections use real TLS, and this many machines (those with the highest numbers) only run pods:
    /// they have a join token instead of the cluster's secret. Without TLS, all nodes have the secret, and all clients
    /// count as administrators.
    pub tls_worker_count: Option<usize>,
    /// Whether nodes have IP addresses and routes to each other's pods. If so, the scenario must create a NetworkPolicy
    /// that isolates all pods.
    pub pod_network: bool,
    /// The `load-balancer-range` and `api-address` of all nodes.
    pub moving_addresses: Option<Settings>,
    /// Number of failure domains, to which machines are assigned round-robin; 0 for none.
    pub zones: usize,
    /// Simulated time after which the run fails.
    pub time_limit: Duration,
    /// Length of a step of the simulation. A step costs the same CPU time regardless of its length.
    pub step: Duration,
    /// Multiplies the pauses between the requests of the simulated clients, so that long runs send fewer requests.
    pub client_pause_factor: u32,
    /// Whether those clients begin only when the scenario is done. With TLS, their handshakes are most of a run's cost.
    pub clients_begin_late: bool,
    /// The fault schedule, for scenarios that use one.
    pub schedule: Schedule,
    /// The steps to play; with `None`, the scenario draws them.
    pub steps: Option<Vec<Step>>,
    /// If set, the leader keeps tenants, each of so many members.
    pub tenant_members: Option<usize>,
    /// If set, the cluster follows the world's repository, and fetches it this often.
    pub repository_interval: Option<Duration>,
    /// Whether a fault of the schedule waits, and is then skipped, if it would take the majority of the voters.
    pub spares_majority: bool,
    /// How often the cluster's state is saved to the object store; `None` for never.
    pub snapshot_interval: Option<Duration>,
    /// Manifests that every node applies once the cluster has formed.
    pub manifests: Vec<Manifest>,
    /// Whether nodes can ask the cloud if another machine is running or stopped.
    pub cloud_reports_state: bool,
    /// The machine pools that the cluster manages, with their sizes.
    pub machine_options: MachineOptions,
    /// Whether nodes recover from the loss of a majority without an operator.
    pub auto_recover: bool,
    /// Whether the leader keeps the list of problems, and tells the world's phone.
    pub lists_problems: bool,
    /// Whether an extra client keeps writing during outages, to measure exactly when they end.
    pub measures_outages: bool,
    /// The Raft limits and timeouts of every node.
    pub consensus: Config,
    /// How much watch history every node keeps.
    pub watch_history: HistoryBounds,
}

impl Plan {
    /// The default plan for `machine_count` machines. At most three of them are seed nodes and voters.
    pub fn new(seed: u64, machine_count: usize) -> Self {
        Self {
            seed,
            machine_count,
            spare_machine_count: 0,
            has_twin: false,
            twin_has_same_id: false,
            has_disks: false,
            has_disk_driver: false,
            sync_writes: SyncChoice::Auto,
            edge_bug: None,
            seed_nodes: machine_count.min(3),
            voters: machine_count.min(3),
            tls_worker_count: None,
            pod_network: false,
            moving_addresses: None,
            zones: 0,
            time_limit: Duration::from_secs(240),
            step: STEP,
            client_pause_factor: 1,
            clients_begin_late: false,
            schedule: Schedule::default(),
            steps: None,
            tenant_members: None,
            repository_interval: None,
            spares_majority: true,
            snapshot_interval: None,
            manifests: Vec::new(),
            cloud_reports_state: false,
            machine_options: MachineOptions::default(),
            auto_recover: false,
            lists_problems: false,
            measures_outages: false,
            consensus: Config::default(),
            watch_history: HistoryBounds::default(),
        }
    }

    /// The same plan with these actions in place of those that the seed would give.
    #[must_use]
    pub fn replaying(self, actions: &Actions) -> Self {
        Self {
            schedule: actions.schedule.clone(),
            steps: Some(actions.steps.clone()),
            ..self
        }
    }

    /// Whether a cluster with so many voters must sync each change before it answers.
    pub fn promises_sync(&self, voter_count: usize) -> bool {
        match self.sync_writes {
            SyncChoice::Auto => voter_count < 3,
            SyncChoice::Always => true,
            SyncChoice::Never => false,
        }
    }

    /// Names of the machines, in order. The spare machines are the last.
    pub fn machine_names(&self) -> Vec<String> {
        let count = self.machine_count + self.spare_machine_count;
        (1..=count).map(|n| format!("n{n}")).collect()
    }

    /// Names of all hosts that can run a node.
    pub fn host_names(&self) -> Vec<String> {
        let mut names = self.machine_names();
        names.extend(self.has_twin.then(|| TWIN.to_owned()));
        names
    }

    /// Names of the machines that have a join token instead of the secret.
    pub fn tls_worker_names(&self) -> Vec<String> {
        let mut names = self.machine_names();
        names.split_off(names.len() - self.tls_worker_count.unwrap_or(0))
    }

    /// The IP address of a machine, in runs with a pod network or tenants.
    pub fn address(&self, machine: &str) -> Option<IpAddr> {
        let number = machine.strip_prefix('n')?.parse().ok()?;
        (self.pod_network || self.tenant_members.is_some()).then(|| [192, 0, 2, number].into())
    }

    /// The zone of a machine, if there are zones.
    pub fn zone(&self, machine: &str) -> Option<String> {
        let index = self
            .machine_names()
            .iter()
            .position(|name| name == machine)?;
        Some(format!("z{}", index.checked_rem(self.zones)? + 1))
    }
}
