//! [`Machine`]: a simulated machine. Its containers, its clocks and its checkpoint (the data that one Kagero process
//! leaves for the next) survive a restart of the process. So does its journal. All but the clocks are gone when the machine
//! is lost. Its disk, with the node's settings, its copies of the state and the volumes' folders, survives that too.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::rc::Rc;
use std::time::Duration;

use jiff::Timestamp;
use kagero_agent::{
    ContainerRecord, ContainerState, Exit, Inventory, Leases, PodRef, SandboxRecord, Volume,
};
use kagero_interfaces::checkpoint::Checkpoint;
use kagero_interfaces::data_plane::{Backends, Binding, MachineRoutes, PodPolicies};
use kagero_interfaces::state_files::MemoryJournal;

use crate::world::API_PORT;
use crate::world::edges::{
    Device, Disk, PauseSwitch, SimClock, SimFolders, SimProcess, VolumeWriter,
};

/// Exit code of a process that was killed.
pub(crate) const SIGKILL_EXIT_CODE: i32 = 137;

/// One simulated machine. Its process and the simulation's main loop hold clones, which share their state.
#[derive(Clone, Debug, Default)]
pub struct Machine {
    contents: Rc<RefCell<Contents>>,
    clock: SimClock,
    pause_switch: PauseSwitch,
    process: SimProcess,
    disk: Disk,
    folders: SimFolders,
}

/// Why a process gets SIGTERM.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// Only the process stops.
    Process,
    /// The machine shuts down, so its pods leave first.
    Machine,
}

/// A running container that the node's agent (its kubelet) stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerStop {
    /// The container's id.
    pub container: String,
    /// The container's pod.
    pub pod: PodRef,
    /// When the container was started, in simulated time.
    pub started_at: Duration,
}

/// Everything that a machine holds.
#[derive(Debug, Default)]
pub struct Contents {
    /// Sandboxes by id.
    pub sandboxes: BTreeMap<String, SandboxRecord>,
    /// Containers by id.
    pub containers: BTreeMap<String, ContainerRecord>,
    /// Simulated start time of every container that was started since the machine booted, by its id.
    pub start_times: BTreeMap<String, Duration>,
    /// Environment variables of every container that was started since the machine booted, by its id.
    pub environments: BTreeMap<String, Vec<(String, String)>>,
    /// The processor time of the running containers that a scenario keeps busy, by their id.
    pub cpu_nanos: BTreeMap<String, u64>,
    /// Volumes as last written, by their pod's UID.
    pub volumes: BTreeMap<String, Vec<Volume>>,
    /// The containers that write to a claim's folder, by their id.
    pub writers: BTreeMap<String, VolumeWriter>,
    /// The cloud's disk that is mounted at each path.
    pub mounts: BTreeMap<String, String>,
    /// The node's record of those mounts. It is on the machine's disk.
    pub ledger: Option<Vec<u8>>,
    /// The UIDs of the pods that are frozen for a backup.
    pub frozen_pods: BTreeSet<String>,
    /// When the fence kills each pod.
    pub deadlines: Leases,
    /// The seeds in the node's settings, if the operator has changed those of the plan.
    pub seeds: Option<Vec<String>>,
    /// Set from the request that the process stops until the process has ended.
    pub stop_request: Option<Stop>,
    /// The backends of each Service.
    pub services: BTreeMap<Binding, Backends>,
    /// The routes to other machines' pods.
    pub routes: MachineRoutes,
    /// The machines that the node's Services avoid.
    pub suspects: kagero_suspicion::Suspects,
    /// The NetworkPolicy rules of the pods on this machine; `None` if all connections are allowed.
    pub policies: Option<PodPolicies>,
    /// Running containers that the agent stopped. The simulation's checkers read and empty this list.
    pub stops: Vec<ContainerStop>,
    /// Namespace and name of each unique pod that ran when the machine was lost. A unique pod must never run on two
    /// machines at once. The checkers read and empty this list.
    pub lost_unique_pods: Vec<(String, String)>,
    /// The checkpoint that a process leaves for the next process. It does not survive a reboot.
    pub checkpoint: Option<Vec<u8>>,
    /// The journal, in runs with disks. It does not survive a reboot.
    pub journal: MemoryJournal,
    /// The node's own address in its pod range. Its pods use this address as their gateway.
    pub gateway: Option<Ipv4Addr>,
    /// The device with the addresses that move between machines.
    pub device: Device,
    last_id: u64,
    /// How often the machine was lost. After each loss it boots empty.
    boot_number: u64,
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

    /// The lanes and the memory of the machine's process.
    pub fn process(&self) -> &SimProcess {
        &self.process
    }

    /// The node's copies of the cluster's state.
    pub fn disk(&self) -> &Disk {
        &self.disk
    }

    /// The folders of the PersistentVolumes.
    pub fn folders(&self) -> &SimFolders {
        &self.folders
    }

    /// Removes the copies of the state and the folders.
    pub fn erase_disk(&self) {
        self.disk.erase();
        self.folders.erase();
    }

    /// Replaces the disk by an image of the one that `other` has now.
    pub fn copy_disk_from(&self, other: &Self) {
        self.disk.copy_from(&other.disk);
        self.folders.copy_from(&other.folders);
    }

    /// Simulates the loss of the machine: removes everything that is not on its disk.
    pub fn wipe(&self) {
        let lost_pods = self.running_unique_pods();
        self.with(|contents| {
            contents.lost_unique_pods.extend(lost_pods);
            contents.sandboxes.clear();
            contents.containers.clear();
            contents.environments.clear();
            contents.start_times.clear();
            contents.cpu_nanos.clear();
            contents.volumes.clear();
            contents.writers.clear();
            contents.mounts.clear();
            contents.deadlines.clear();
            contents.stop_request = None;
            contents.services.clear();
            contents.routes.clear();
            contents.policies = None;
            contents.checkpoint = None;
            contents.journal = MemoryJournal::default();
            contents.gateway = None;
            contents.device.switch_off();
            contents.boot_number += 1;
        });
    }

    /// Kills the containers whose pods have reached their deadlines. Returns how many.
    pub(crate) fn run_fence(&self, sim_time: Duration) -> u64 {
        self.with(|contents| {
            let is_due = |record: &&ContainerRecord| {
                let deadline = contents.deadlines.get(&record.pod.uid);
                deadline
                    .is_some_and(|end| is_running(record) && *end <= self.clock.uptime_at(sim_time))
            };
            let ids: Vec<String> = contents
                .containers
                .values()
                .filter(is_due)
                .map(|record| record.id.clone())
                .collect();
            for id in &ids {
                contents.exit_container(id, SIGKILL_EXIT_CODE, self.clock.wall_at(sim_time));
            }
            ids.len() as u64
        })
    }

    /// The id of the current boot. For a lost machine, this is already the id of its next boot.
    pub fn boot_id(&self, name: &str) -> String {
        let boot_number = self.with(|contents| contents.boot_number);
        format!("boot-{name}-{boot_number}")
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

    /// Unique pods that have a running container here, as pairs of namespace and name.
    pub fn running_unique_pods(&self) -> Vec<(String, String)> {
        self.with(|contents| {
            let running = contents.containers.values();
            let unique_pod_containers =
                running.filter(|record| is_running(record) && record.pod.unique);
            let name =
                |record: &ContainerRecord| (record.pod.namespace.clone(), record.pod.name.clone());
            unique_pod_containers.map(name).collect()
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
            let all_backends = contents.services.values();
            let endpoints = all_backends.flat_map(|backends| &backends.endpoints);
            // The endpoints of the Service `kubernetes` are nodes, not pods.
            let pod_endpoints = endpoints.filter(|(_, port)| *port != API_PORT);
            pod_endpoints.map(|(address, _)| *address).collect()
        })
    }

    /// Looks up the pod address `pod` in the routes, and returns the address of the machine that the route leads to.
    pub fn route_to(&self, pod: IpAddr) -> Option<IpAddr> {
        self.with(|contents| {
            let mut routes = contents.routes.iter();
            let route = routes.find(|(range, _)| range.contains(pod));
            route.map(|(_, (machine, _))| *machine)
        })
    }

    /// Whether the pod with this address is here, and has a running container.
    pub fn has_running_pod_at(&self, pod: IpAddr) -> bool {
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
    /// Returns a new id for a sandbox or a container.
    pub fn new_id(&mut self, prefix: &str) -> String {
        self.last_id += 1;
        format!("{prefix}-{}-{}", self.boot_number, self.last_id)
    }

    /// All sandboxes and containers, as the runtime reports them.
    pub fn inventory(&self) -> Inventory {
        Inventory {
            sandboxes: self.sandboxes.values().cloned().collect(),
            containers: self.containers.values().cloned().collect(),
        }
    }

    /// Sets the gateway address. New pods get the addresses that follow it. If the gateway changes, pods with an
    /// address of the old range are disconnected. Returns whether the gateway changed.
    pub fn set_gateway(&mut self, gateway: Ipv4Addr) -> bool {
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
        // A /24 range, without the network, gateway and broadcast addresses.
        const POD_ADDRESSES: u32 = 253;
        let gateway = self.gateway?.to_bits();
        let is_free = |address: &Ipv4Addr| {
            let mut used_addresses = self.sandboxes.values().flat_map(|sandbox| &sandbox.ips);
            !used_addresses.any(|ip| ip == address)
        };
        (gateway + 1..=gateway + POD_ADDRESSES)
            .map(Ipv4Addr::from_bits)
            .find(is_free)
    }

    /// Records that the agent is about to stop or remove a container. Does nothing if the container is not running,
    /// or if its pod has lost its address.
    pub fn record_stop(&mut self, id: &str) {
        let running = self.containers.get(id).filter(|record| is_running(record));
        let is_connected = |record: &&ContainerRecord| {
            let sandbox = self.sandboxes.get(&record.sandbox_id);
            sandbox.is_none_or(|sandbox| sandbox.running)
        };
        let running = running.filter(is_connected);
        self.stops.extend(running.map(|record| ContainerStop {
            container: id.to_owned(),
            pod: record.pod.clone(),
            started_at: self.start_times.get(id).copied().unwrap_or_default(),
        }));
    }

    /// Ends a running container.
    pub fn exit_container(&mut self, id: &str, code: i32, now: Timestamp) {
        self.writers.remove(id);
        self.cpu_nanos.remove(id);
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
