//! [`FakeRuntime`]: a container runtime that only keeps records. Operations take simulated time; containers run until
//! they are stopped. A container with a claim writes to the claim's folder meanwhile (`folders.rs`).
//!
//! While a process is paused, its requests neither start nor make progress, so a request from before the pause may take
//! effect after the pause. A real container engine would keep working during the pause, so it would finish a request
//! earlier than this runtime does, but never later.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use kagero_agent::{
    ContainerRecord, ContainerSpec, ContainerState, Inventory, Leases, Limits, MountSource, PodRef,
    PodUsage, SandboxRecord, SandboxSpec, Usage, Volume, VolumeContent,
};
use kagero_interfaces::clock::Clock;
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::exec::{AttachSpec, Exec, ExecError, ExecSpec};
use kagero_interfaces::runtime::{
    ContainerRuntime, Fence, FreezeError, Frozen, Gateway, ListError, LogError, LogPieces,
    LogQuery, NetworkError, PullError, RemoveError, ResizeError, RuntimeVersion, SandboxError,
    StartError, StartedContainer, StartedSandbox, StopError, VersionError, VolumeError,
};
use kagero_interfaces::volumes::{FolderDisk as _, VolumeStore};
use kagero_resource::ObjectKey;
use kagero_resource::cache::claim_phase::parse_folder_name;
use rand::Rng;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;

use super::folders::STORAGE_DIR;
use crate::world::edges::{EdgeBug, MOUNTS, SimClock, VolumeWriter};
use crate::world::machine::{Machine, SIGKILL_EXIT_CODE};

/// Minimum time to create a sandbox; the maximum is three times this (measured with Docker: 200–225 ms on two cores).
const SANDBOX_START_MS: u64 = 80;
/// Minimum time to start a container in a ready sandbox; the maximum is three times this (with Docker: 74–88 ms).
const CONTAINER_START_MS: u64 = 40;
/// Time between SIGTERM and the end of a container.
const TERMINATE_MS: u64 = 20;
/// The longest such time for a container with a claim. A database needs a while, and writes until its end.
const WRITER_TERMINATE_MS_MAX: u64 = 3_000;
/// Exit code of a process that SIGTERM ended.
const SIGTERM_EXIT_CODE: i32 = 143;
/// Minimum time until frozen processes rest; the maximum is three times this.
const FREEZE_MS: u64 = 20;
/// The MTU that the runtime reports for the pod network.
const POD_MTU: u32 = 1_464;

/// Runs nothing; records containers in its [`Machine`].
pub struct FakeRuntime {
    machine: Machine,
    clock: SimClock,
    entropy: Entropy,
    /// Counts the changes of the containers and of `gateway`.
    change_count: watch::Sender<u64>,
    /// The node's own address in its pod range; `None` until the node has a range.
    gateway: watch::Sender<Option<Gateway>>,
    volume_store: VolumeStore,
    bug: Option<EdgeBug>,
}

impl FakeRuntime {
    /// Creates the runtime for one process on `machine`.
    pub fn new(machine: Machine, entropy: Entropy) -> Self {
        let gateway = machine.with(|contents| contents.gateway);
        Self {
            clock: machine.clock().clone(),
            volume_store: VolumeStore::on_disk(Arc::new(machine.folders().clone())),
            bug: None,
            machine,
            entropy,
            change_count: watch::Sender::new(0),
            gateway: watch::Sender::new(gateway.map(as_gateway)),
        }
    }

    /// Plants this bug, if it is one of the runtime.
    #[must_use]
    pub fn with_bug(self, bug: Option<EdgeBug>) -> Self {
        Self { bug, ..self }
    }

    /// Waits while the process is paused.
    async fn wait_while_paused(&self) {
        self.machine.pause_switch().wait_while_paused().await;
    }

    /// Waits for a random time between `min_ms` and three times `min_ms`. An operation takes effect after this wait.
    async fn simulate_latency(&self, min_ms: u64) {
        self.wait_while_paused().await;
        let latency_ms = self.entropy.clone().random_range(min_ms..=3 * min_ms);
        sleep(Duration::from_millis(latency_ms)).await;
        self.wait_while_paused().await;
    }

    fn notify_change(&self) {
        self.change_count.send_modify(|count| *count += 1);
    }
}

/// The first of these volumes that belongs to a claim: the claim's name, and its folder's name.
fn claimed_folder(volumes: &[Volume]) -> Option<(String, &str)> {
    volumes.iter().find_map(|volume| match &volume.content {
        VolumeContent::Folder { path } => {
            let folder = path.strip_prefix(STORAGE_DIR)?;
            // The claims of all tenants have the same names.
            let is_tenants = |claim: &ObjectKey| claim.namespace.starts_with("tenant-");
            let claim = parse_folder_name(folder).map(|(claim, ..)| {
                if is_tenants(&claim) {
                    claim.to_string()
                } else {
                    claim.name
                }
            });
            Some((claim.unwrap_or_else(|| volume.name.clone()), folder))
        }
        _ => None,
    })
}

/// The same for a mount of the storage driver. Scenarios mount a disk at `/NAME`.
fn mounted_disk(spec: &ContainerSpec) -> Option<(String, &str)> {
    spec.mounts.iter().find_map(|mount| match &mount.source {
        MountSource::HostPath { path, .. } if path.starts_with(MOUNTS) => {
            Some((mount.target.strip_prefix('/')?.to_owned(), path.as_str()))
        }
        _ => None,
    })
}

fn as_gateway(address: Ipv4Addr) -> Gateway {
    Gateway {
        address: address.into(),
        second_address: None,
        mtu: POD_MTU,
    }
}

/// The driver does the killing, since it runs also while the node's process does not.
impl Fence for FakeRuntime {
    fn deadlines(&self) -> Leases {
        self.machine.with(|contents| contents.deadlines.clone())
    }

    fn set(&self, deadlines: &Leases) -> std::io::Result<()> {
        if self.bug != Some(EdgeBug::FenceKillsNothing) {
            self.machine
                .with(|contents| contents.deadlines.clone_from(deadlines));
        }
        Ok(())
    }
}

#[async_trait(?Send)]
impl ContainerRuntime for FakeRuntime {
    fn name(&self) -> &'static str {
        "fake"
    }

    async fn version(&self) -> Result<RuntimeVersion, VersionError> {
        self.wait_while_paused().await;
        let owned = |text: &str| text.to_owned();
        Ok(RuntimeVersion {
            runtime: owned("fake://1"),
            kernel: owned("simulated"),
            os_image: owned("turmoil"),
        })
    }

    async fn use_pod_range(&self, range: Option<&str>) -> Result<(), NetworkError> {
        self.wait_while_paused().await;
        let network_address =
            range.and_then(|range| range.split_once('/')?.0.parse::<Ipv4Addr>().ok());
        let Some(network_address) = network_address else {
            return Err(NetworkError("the leader has given no range".to_owned()));
        };
        let gateway = Ipv4Addr::from_bits(network_address.to_bits() + 1);
        if self.machine.with(|contents| contents.set_gateway(gateway)) {
            self.gateway.send_replace(Some(as_gateway(gateway)));
            self.notify_change();
        }
        Ok(())
    }

    fn gateway(&self) -> watch::Receiver<Option<Gateway>> {
        self.gateway.subscribe()
    }

    fn changed(&self) -> watch::Receiver<u64> {
        self.change_count.subscribe()
    }

    async fn list(&self) -> Result<Inventory, ListError> {
        self.wait_while_paused().await;
        Ok(self.machine.with(|contents| contents.inventory()))
    }

    async fn write_volumes(&self, pod: &PodRef, volumes: &[Volume]) -> Result<(), VolumeError> {
        self.wait_while_paused().await;
        if let Some((volume, folder)) = claimed_folder(volumes)
            && !self.machine.folders().exists(folder)
        {
            return Err(VolumeError::Write {
                volume,
                reason: format!("the folder {folder} of its PersistentVolume is gone"),
            });
        }
        self.machine.with(|contents| {
            let uid = pod.uid.clone();
            contents.volumes.insert(uid, volumes.to_vec());
        });
        Ok(())
    }

    async fn remove_pod(&self, uid: &str) -> Result<(), RemoveError> {
        self.wait_while_paused().await;
        self.machine.with(|contents| contents.volumes.remove(uid));
        Ok(())
    }

    fn volume_store(&self) -> Option<&VolumeStore> {
        Some(&self.volume_store)
    }

    async fn start_sandbox(&self, spec: &SandboxSpec) -> Result<StartedSandbox, SandboxError> {
        self.simulate_latency(SANDBOX_START_MS).await;
        let sandbox = self.machine.with(|contents| {
            let id = contents.new_id("sandbox");
            let address = contents.free_address().filter(|_| !spec.host_network);
            let ips: Vec<IpAddr> = address.into_iter().map(IpAddr::V4).collect();
            let record = SandboxRecord {
                id: id.clone(),
                pod: spec.pod.clone(),
                attempt: spec.attempt,
                running: true,
                ips: ips.clone(),
                created_at: self.clock.wall_time(),
                grace_seconds: spec.grace_seconds,
            };
            contents.sandboxes.insert(id.clone(), record);
            StartedSandbox { id, ips }
        });
        Ok(sandbox)
    }

    async fn remove_sandbox(&self, id: &str) -> Result<(), RemoveError> {
        self.wait_while_paused().await;
        self.machine.with(|contents| {
            let records = contents.containers.values();
            let records = records.filter(|record| record.sandbox_id == id);
            let container_ids: Vec<String> = records.map(|record| record.id.clone()).collect();
            for container_id in container_ids {
                contents.record_stop(&container_id);
                contents.exit_container(&container_id, SIGKILL_EXIT_CODE, self.clock.wall_time());
            }
            contents.sandboxes.remove(id);
        });
        Ok(())
    }

    async fn start_container(&self, spec: &ContainerSpec) -> Result<StartedContainer, StartError> {
        self.simulate_latency(CONTAINER_START_MS).await;
        let started_at = self.clock.wall_time();
        let id = self.machine.with(|contents| {
            if !contents.sandboxes.contains_key(&spec.sandbox_id) {
                return Err(StartError::NoSandbox(spec.sandbox_id.clone()));
            }
            let disk = mounted_disk(spec);
            assert!(
                disk.as_ref()
                    .is_none_or(|(_, folder)| contents.mounts.contains_key(*folder)),
                "{} starts without its disk",
                spec.pod.name
            );
            let id = contents.new_id("container");
            let record = ContainerRecord {
                id: id.clone(),
                pod: spec.pod.clone(),
                name: spec.name.clone(),
                attempt: spec.attempt,
                sandbox_id: spec.sandbox_id.clone(),
                spec_hash: spec.spec_hash.clone(),
                limits: Some(spec.limits),
                image: spec.image.clone(),
                image_id: format!("fake:{}", spec.image),
                state: ContainerState::Running { started_at },
            };
            contents.containers.insert(id.clone(), record);
            let now = turmoil::sim_elapsed().unwrap_or_default();
            contents.start_times.insert(id.clone(), now);
            contents.environments.insert(id.clone(), spec.env.clone());
            let volumes = contents.volumes.get(&spec.pod.uid);
            if let Some((claim, folder)) =
                volumes.and_then(|volumes| claimed_folder(volumes)).or(disk)
            {
                let writer = VolumeWriter {
                    pod: spec.pod.clone(),
                    claim,
                    folder: folder.to_owned(),
                };
                contents.writers.insert(id.clone(), writer);
            }
            Ok(id)
        })?;
        self.notify_change();
        Ok(StartedContainer { id, started_at })
    }

    async fn stop_container(&self, id: &str, grace: Duration) -> Result<(), StopError> {
        self.wait_while_paused().await;
        self.machine.with(|contents| contents.record_stop(id));
        let writer = self
            .machine
            .with(|contents| contents.writers.get(id).cloned());
        let terminate_ms = if writer.is_some() {
            self.entropy
                .clone()
                .random_range(TERMINATE_MS..=WRITER_TERMINATE_MS_MAX)
        } else {
            TERMINATE_MS
        };
        sleep(Duration::from_millis(terminate_ms).min(grace)).await;
        self.wait_while_paused().await;
        self.machine.with(|contents| {
            contents.exit_container(id, SIGTERM_EXIT_CODE, self.clock.wall_time());
            if let (Some(writer), Some(EdgeBug::LeavesWriterRunning)) = (writer, self.bug) {
                contents.writers.insert(format!("left by {id}"), writer);
            }
        });
        self.notify_change();
        Ok(())
    }

    async fn resize_container(&self, id: &str, limits: Limits) -> Result<(), ResizeError> {
        self.wait_while_paused().await;
        self.machine.with(|contents| {
            if let Some(record) = contents.containers.get_mut(id) {
                record.limits = Some(limits);
            }
        });
        Ok(())
    }

    async fn freeze(&self, containers: &[ContainerRecord]) -> Result<Frozen, FreezeError> {
        self.wait_while_paused().await;
        let (machine, uids) = (
            self.machine.clone(),
            containers.iter().map(|one| one.pod.uid.clone()),
        );
        machine.with(|contents| contents.frozen_pods = uids.collect());
        let frozen = Frozen::new(move || machine.with(|contents| contents.frozen_pods.clear()));
        self.simulate_latency(FREEZE_MS).await;
        Ok(frozen)
    }

    fn fence(&self) -> Option<&dyn Fence> {
        Some(self)
    }

    async fn remove_container(&self, id: &str) -> Result<(), RemoveError> {
        self.wait_while_paused().await;
        self.machine.with(|contents| {
            contents.record_stop(id);
            contents.writers.remove(id);
            contents.containers.remove(id)
        });
        self.notify_change();
        Ok(())
    }

    async fn find_image(&self, image: &str) -> Result<Option<String>, ListError> {
        self.wait_while_paused().await;
        Ok(Some(format!("fake:{image}")))
    }

    async fn pull_image(&self, image: &str, _: &[Vec<u8>]) -> Result<String, PullError> {
        self.wait_while_paused().await;
        Ok(format!("fake:{image}"))
    }

    async fn open_log(&self, id: &str, _: &LogQuery) -> Result<LogPieces, LogError> {
        self.wait_while_paused().await;
        let container_exists = self
            .machine
            .with(|contents| contents.containers.contains_key(id));
        if !container_exists {
            return Err(LogError::NotFound(id.to_owned()));
        }
        let (sender, log) = mpsc::channel(1);
        sender
            .try_send(Ok(Bytes::from(format!("{id} speaks\n"))))
            .expect("the channel is new");
        Ok(log)
    }

    async fn exec(&self, _: &str, _: &ExecSpec) -> Result<Exec, ExecError> {
        self.wait_while_paused().await;
        Err(ExecError::Unsupported(
            "simulated containers run no commands".to_owned(),
        ))
    }

    async fn attach(&self, id: &str, _: &AttachSpec) -> Result<Exec, ExecError> {
        Err(ExecError::NotRunning(id.to_owned()))
    }

    async fn connect(&self, _: &str, port: u16) -> Result<Exec, ExecError> {
        Err(ExecError::Unreachable(format!("localhost:{port}")))
    }

    async fn usage(&self) -> Result<Vec<PodUsage>, ListError> {
        self.wait_while_paused().await;
        Ok(self.machine.with(|contents| {
            let usage = |(id, cpu_nanos): (&String, &u64)| {
                let record = contents.containers.get(id)?;
                let usage = Usage {
                    cpu_nanos: *cpu_nanos,
                    memory_bytes: 1 << 20,
                };
                Some(PodUsage {
                    uid: record.pod.uid.clone(),
                    containers: [(record.name.clone(), usage)].into(),
                })
            };
            contents.cpu_nanos.iter().filter_map(usage).collect()
        }))
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use tokio::task::spawn_local;

    use super::*;

    fn sandbox_spec() -> SandboxSpec {
        SandboxSpec {
            pod: PodRef {
                namespace: "default".to_owned(),
                name: "db-0".to_owned(),
                uid: "u".to_owned(),
                unique: true,
            },
            attempt: 0,
            hostname: "db-0".to_owned(),
            host_network: false,
            full_hostname: false,
            host_pid: false,
            host_ipc: false,
            share_processes: false,
            users: kagero_agent::UserNamespaceMode::Host,
            ports: Vec::new(),
            host_aliases: Vec::new(),
            domain: String::new(),
            resolver: kagero_agent::Resolver::default(),
            sysctls: std::collections::BTreeMap::new(),
            metadata_access: false,
            grace_seconds: 30,
        }
    }

    #[test]
    fn a_request_that_began_before_a_pause_takes_effect_after_the_pause() {
        let mut sim = turmoil::Builder::new().build();
        sim.client("client", async {
            let machine = Machine::default();
            let runtime = Rc::new(FakeRuntime::new(machine.clone(), Entropy::from_seed(1)));
            let sandbox_count = || machine.with(|contents| contents.sandboxes.len());
            let start_task =
                spawn_local(async move { runtime.start_sandbox(&sandbox_spec()).await });
            sleep(Duration::from_millis(SANDBOX_START_MS / 2)).await;
            machine.pause_switch().pause();
            sleep(Duration::from_millis(10 * SANDBOX_START_MS)).await;
            assert_eq!(sandbox_count(), 0, "nothing starts during the pause");
            machine.pause_switch().resume();
            start_task.await??;
            assert_eq!(sandbox_count(), 1);
            Ok(())
        });
        sim.run().unwrap();
    }
}
