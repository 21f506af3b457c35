//! [`Plan`]: what one run simulates, i.e. its machines, the options of their nodes, and the faults.

use std::net::IpAddr;
use std::time::Duration;

use kagero::actors::leader::manifests::Manifest;
use kagero::control::machines::MachineOptions;
use kagero::raft::Config;
use kagero::store::HistoryBounds;

use crate::world::faults::Schedule;

/// Shorter steps are slower and find no more bugs. With steps of 5–10 ms, a run is 224–377 times faster than real time.
const STEP: Duration = Duration::from_millis(5);

/// What one run simulates.
#[derive(Clone, Debug)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each switches on another part"
)]
pub struct Plan {
    /// The seed of all random numbers.
    pub seed: u64,
    /// Number of machines; they are named n1, n2, …
    pub nodes: usize,
    /// Number of seed nodes, whose addresses every node is given. The first machines are the seed nodes.
    pub seeds: usize,
    /// Number of voters that the cluster should have.
    pub voters: usize,
    /// If set, all connections use real TLS, and this number of machines (the last ones) has only a join token.
    /// Without TLS all nodes have the secret, and all clients count as administrators.
    pub tls_workers: Option<usize>,
    /// Whether nodes have IP addresses and routes to each other's pods. A NetworkPolicy must then isolate all pods.
    pub pod_network: bool,
    /// Number of failure domains, to which machines are assigned in turn; 0 for none.
    pub zones: usize,
    /// Simulated time after which the run fails.
    pub limit: Duration,
    /// Length of a step of the simulation. A step costs the same CPU time regardless of its length.
    pub step: Duration,
    /// How many times longer than usual the background clients pause. Long runs need fewer requests.
    pub client_pause: u32,
    /// The fault schedule, for scenarios that use one.
    pub schedule: Schedule,
    /// How often the cluster's state is saved to the object store; `None` for never.
    pub snapshot_interval: Option<Duration>,
    /// Manifests that every node applies once the cluster has formed.
    pub manifests: Vec<Manifest>,
    /// Whether nodes can ask the cloud for the state of other machines.
    pub cloud_reports_state: bool,
    /// Which of the cloud's machines shall run.
    pub machines: MachineOptions,
    /// Whether nodes recover from the loss of a majority without an operator.
    pub auto_recover: bool,
    /// Whether a client writes during outages, so that their ends are measured exactly.
    pub probed: bool,
    /// Bounds and timeouts of every node's Raft.
    pub consensus: Config,
    /// How much watch history every node keeps.
    pub watch_history: HistoryBounds,
}

impl Plan {
    /// The plan of a cluster of this many machines, of which at most three are seeds and voters.
    pub fn of(seed: u64, nodes: usize) -> Self {
        Self {
            seed,
            nodes,
            seeds: nodes.min(3),
            voters: nodes.min(3),
            tls_workers: None,
            pod_network: false,
            zones: 0,
            limit: Duration::from_secs(240),
            step: STEP,
            client_pause: 1,
            schedule: Schedule::default(),
            snapshot_interval: None,
            manifests: Vec::new(),
            cloud_reports_state: false,
            machines: MachineOptions::default(),
            auto_recover: false,
            probed: false,
            consensus: Config::default(),
            watch_history: HistoryBounds::default(),
        }
    }

    /// Names of the machines, in order.
    pub fn names(&self) -> Vec<String> {
        (1..=self.nodes).map(|n| format!("n{n}")).collect()
    }

    /// Names of the machines that have a join token instead of the secret.
    pub fn workers(&self) -> Vec<String> {
        self.names()
            .split_off(self.nodes - self.tls_workers.unwrap_or(0))
    }

    /// The IP address of a machine, if machines have one.
    pub fn address(&self, machine: &str) -> Option<IpAddr> {
        let number = machine.strip_prefix('n')?.parse().ok()?;
        self.pod_network.then(|| [192, 0, 2, number].into())
    }

    /// The zone of a machine, if there are zones.
    pub fn zone(&self, machine: &str) -> Option<String> {
        let at = self.names().iter().position(|name| name == machine)?;
        Some(format!("z{}", at.checked_rem(self.zones)? + 1))
    }
}
