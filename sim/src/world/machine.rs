//! [`Machine`]: a simulated machine. Its containers, its checkpoint and its clocks outlive a process; the containers
//! and the checkpoint are gone when the machine is lost.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::rc::Rc;
use std::time::Duration;

use jiff::Timestamp;
use kagero::agent::{
    ContainerRecord, ContainerState, Exit, Inventory, PodRef, SandboxRecord, Volume,
};
use kagero::env::checkpoint::Checkpoint;
use kagero::env::data_plane::{Backends, Binding, Machines, PodPolicies};

use crate::world::API_PORT;
use crate::world::edges::{PauseSwitch, SimClock};

/// One simulated machine. Its process and the driver share it.
#[derive(Clone, Debug, Default)]
pub struct Machine {
    contents: Rc<RefCell<Contents>>,
    clock: SimClock,
    pause_switch: PauseSwitch,
}

/// A running container that the agent stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stop {
    /// The container's id.
    pub container: String,
    /// The container's pod.
    pub pod: PodRef,
    /// When the container was started, in simulated time.
    pub started: Duration,
}

/// Everything that a machine holds.
#[derive(Debug, Default)]
pub struct Contents {
    /// Sandboxes by id.
    pub sandboxes: BTreeMap<String, SandboxRecord>,
    /// Containers by id.
    pub containers: BTreeMap<String, ContainerRecord>,
    /// Start time of every container that was ever started, in simulated time.
    pub started: BTreeMap<String, Duration>,
    /// Environment variables of every container that was ever started, by its id.
    pub environments: BTreeMap<String, Vec<(String, String)>>,
    /// Volumes as last written, by their pod's UID.
    pub volumes: BTreeMap<String, Vec<Volume>>,
    /// The backends of each Service.
    pub services: BTreeMap<Binding, Backends>,
    /// The routes to other machines' pods.
    pub routes: Machines,
    /// The NetworkPolicy rules of the pods on this machine; `None` if all connections are allowed.
    pub policies: Option<PodPolicies>,
    /// Running containers that the agent stopped, until a checker takes them.
    pub stops: Vec<Stop>,
    /// Unique pods that ran when the machine was lost, until a checker takes them.
    pub lost_unique: Vec<(String, String)>,
    /// The checkpoint that a process leaves for the next process. It does not survive a reboot.
    pub checkpoint: Option<Vec<u8>>,
    /// The node's own address among its pods.
    pub gateway: Option<Ipv4Addr>,
    next_id: u64,
    /// Number of boots; each begins empty.
    boot: u64,
}

impl Checkpoint for Machine {
    fn put(&self, bytes: &[u8]) -> io::Result<()> {
        self.with(|contents| contents.checkpoint = Some(bytes.to_vec()));
        Ok(())
    }

    fn get(&self) -> Option<Vec<u8>> {
        self.with(|contents| contents.checkpoint.clone())
    }
}

impl Machine {
    /// Reads or changes the contents.
    pub fn with<T>(&self, f: impl FnOnce(&mut Contents) -> T) -> T {
        f(&mut self.contents.borrow_mut())
    }

    /// The machine's clocks.
    pub fn clock(&self) -> &SimClock {
        &self.clock
    }

    /// The switch that pauses the machine's process.
    pub fn pause_switch(&self) -> &PauseSwitch {
        &self.pause_switch
    }

    /// Loses the machine with everything on it.
    pub fn lose(&self) {
        let lost = self.running_unique();
        self.with(|contents| {
            contents.lost_unique.extend(lost);
            contents.sandboxes.clear();
            contents.containers.clear();
            contents.environments.clear();
            contents.started.clear();
            contents.volumes.clear();
            contents.services.clear();
            contents.routes.clear();
            contents.policies = None;
            contents.checkpoint = None;
            contents.gateway = None;
            contents.boot += 1;
        });
    }

    /// The id of the current boot. For a lost machine, this is already the id of its next boot.
    pub fn boot_id(&self, name: &str) -> String {
        let boot = self.with(|contents| contents.boot);
        format!("boot-{name}-{boot}")
    }

    /// Ids of the running containers, in order.
    pub fn running_containers(&self) -> Vec<String> {
        self.with(|contents| {
            let running = contents
                .containers
                .values()
                .filter(|record| is_running(record));
            running.map(|record| record.id.clone()).collect()
        })
    }

    /// Unique pods that have a running container here, by namespace and name.
    pub fn running_unique(&self) -> Vec<(String, String)> {
        self.with(|contents| {
            let running = contents.containers.values();
            let unique = running.filter(|record| is_running(record) && record.pod.unique);
            let name =
                |record: &ContainerRecord| (record.pod.namespace.clone(), record.pod.name.clone());
            unique.map(name).collect()
        })
    }

    /// The addresses of all pods here, in order of their sandboxes.
    pub fn addresses(&self) -> Vec<IpAddr> {
        self.with(|contents| {
            let running = contents
                .sandboxes
                .values()
                .filter(|sandbox| sandbox.running);
            running.flat_map(|sandbox| sandbox.ips.clone()).collect()
        })
    }

    /// The addresses of all pods to which this machine forwards Service traffic.
    pub fn endpoints(&self) -> BTreeSet<IpAddr> {
        self.with(|contents| {
            let all = contents.services.values();
            let endpoints = all.flat_map(|backends| &backends.endpoints);
            // The endpoints of the Service `kubernetes` are nodes, not pods.
            let to_pods = endpoints.filter(|(_, port)| *port != API_PORT);
            to_pods.map(|(address, _)| *address).collect()
        })
    }

    /// The address of the machine to which packets for a pod go from here.
    pub fn route_to(&self, pod: IpAddr) -> Option<IpAddr> {
        self.with(|contents| {
            let mut routes = contents.routes.iter();
            let route = routes.find(|(range, _)| range.contains(pod));
            route.map(|(_, (machine, _))| *machine)
        })
    }

    /// Whether the pod with this address is here, and has a running container.
    pub fn answers_at(&self, pod: IpAddr) -> bool {
        self.with(|contents| {
            let running = contents
                .containers
                .values()
                .filter(|record| is_running(record));
            let mut sandboxes =
                running.filter_map(|record| contents.sandboxes.get(&record.sandbox_id));
            sandboxes.any(|sandbox| sandbox.running && sandbox.ips.contains(&pod))
        })
    }

    /// Names of the pods that have a running container here, in order.
    pub fn running_pods(&self) -> Vec<String> {
        let mut pods: Vec<String> = self.with(|contents| {
            contents
                .containers
                .values()
                .filter(|record| is_running(record))
                .map(|record| record.pod.name.clone())
                .collect()
        });
        pods.sort();
        pods.dedup();
        pods
    }
}

fn is_running(record: &ContainerRecord) -> bool {
    matches!(record.state, ContainerState::Running { .. })
}

impl Contents {
    /// A new id.
    pub fn new_id(&mut self, prefix: &str) -> String {
        self.next_id += 1;
        format!("{prefix}-{}-{}", self.boot, self.next_id)
    }

    /// All sandboxes and containers, as the runtime reports them.
    pub fn inventory(&self) -> Inventory {
        Inventory {
            sandboxes: self.sandboxes.values().cloned().collect(),
            containers: self.containers.values().cloned().collect(),
        }
    }

    /// Sets the gateway, from whose range pods get their addresses from now on. If the gateway changes, pods with an
    /// address of the old range are disconnected. Returns whether it changed.
    pub fn use_gateway(&mut self, gateway: Ipv4Addr) -> bool {
        let is_new = self.gateway.replace(gateway) != Some(gateway);
        if is_new {
            for sandbox in self
                .sandboxes
                .values_mut()
                .filter(|sandbox| !sandbox.ips.is_empty())
            {
                sandbox.running = false;
            }
        }
        is_new
    }

    /// The lowest address that no pod has; `None` before the node has a range.
    pub fn free_address(&self) -> Option<Ipv4Addr> {
        const PODS: u32 = 253;
        let gateway = self.gateway?.to_bits();
        let is_free = |address: &Ipv4Addr| {
            let mut taken = self.sandboxes.values().flat_map(|sandbox| &sandbox.ips);
            !taken.any(|ip| ip == address)
        };
        (gateway + 1..=gateway + PODS)
            .map(Ipv4Addr::from_bits)
            .find(is_free)
    }

    /// Records that the agent is about to stop a container, in any way. Does nothing if the container is not running,
    /// or if its pod has lost its address.
    pub fn note_stop(&mut self, id: &str) {
        let running = self.containers.get(id).filter(|record| is_running(record));
        let is_connected = |record: &&ContainerRecord| {
            let sandbox = self.sandboxes.get(&record.sandbox_id);
            sandbox.is_none_or(|sandbox| sandbox.running)
        };
        let running = running.filter(is_connected);
        self.stops.extend(running.map(|record| Stop {
            container: id.to_owned(),
            pod: record.pod.clone(),
            started: self.started.get(id).copied().unwrap_or_default(),
        }));
    }

    /// Ends a running container.
    pub fn exit_container(&mut self, id: &str, code: i32, now: Timestamp) {
        let Some(record) = self.containers.get_mut(id) else {
            return;
        };
        if let ContainerState::Running { started_at } = record.state {
            record.state = ContainerState::Exited(Exit {
                code,
                started_at: Some(started_at),
                finished_at: now,
                reason: None,
                message: String::new(),
            });
        }
    }
}
