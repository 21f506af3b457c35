//! A cloud's disks, and the storage driver that mounts them on a machine. The scenario `disks` plays its attacher.
//!
//! The cloud protects nothing: it detaches a disk at once, whoever writes to it. A disk holds one number.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use async_trait::async_trait;
use kagero_csi::calls::{Ability, Call, Driver, Fault, FaultKind, Gauge, Socket, Step};
use kagero_csi::report::DriverInfo;
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::runtime::stats::FileSystemStats;
use kagero_interfaces::storage_drivers::StorageDrivers;
use rand::Rng;
use tokio::time::sleep;

use super::{VolumeWrite, VolumeWriter};
use crate::world::World;

/// The driver's name, and the name of its container.
pub const DRIVER: &str = "disks";
/// Where the driver's pod announces it.
pub const REGISTRY: &str = "/var/lib/kubelet/plugins_registry";
/// How the folder of each pod's mount begins.
pub(crate) const MOUNTS: &str = "/var/lib/kubelet/pods/";

/// The disks of the cloud, by name.
#[derive(Debug, Default)]
pub struct CloudDisks {
    machines: RefCell<BTreeMap<String, String>>,
    numbers: RefCell<BTreeMap<String, u64>>,
}

impl CloudDisks {
    /// The machine that has the disk.
    pub fn machine_of(&self, disk: &str) -> Option<String> {
        self.machines.borrow().get(disk).cloned()
    }

    /// Gives the disk to a machine, or to none.
    pub fn give(&self, disk: &str, machine: Option<&str>) {
        let mut machines = self.machines.borrow_mut();
        machines.remove(disk);
        machines.extend(machine.map(|machine| (disk.to_owned(), machine.to_owned())));
    }

    /// Writes a number to a container's disk. On a machine that does not have the disk, the number is lost.
    pub(crate) fn write(&self, machine: &str, writer: VolumeWriter, written: u64) -> VolumeWrite {
        let has_disk = self.machine_of(&writer.claim).as_deref() == Some(machine);
        let found = has_disk.then(|| {
            self.numbers
                .borrow_mut()
                .insert(writer.claim.clone(), written)
        });
        VolumeWrite {
            writer,
            found: found.flatten().unwrap_or_default(),
            written,
        }
    }
}

/// The driver on one machine. It works while its container runs.
pub struct SimDriver {
    /// The world.
    pub world: World,
    /// The machine's name.
    pub machine: String,
    /// For latencies and failures.
    pub entropy: Entropy,
}

impl SimDriver {
    async fn pass(&self, millis_max: u64) {
        sleep(Duration::from_millis(
            self.entropy.clone().random_range(1..=millis_max),
        ))
        .await;
        self.world
            .machine(&self.machine)
            .pause_switch()
            .wait_while_paused()
            .await;
    }

    /// When the driver's running container was started.
    fn started_at(&self) -> Option<Duration> {
        let machine = self.world.machine(&self.machine);
        let running = machine.running_containers();
        machine.with(|contents| {
            let id = running
                .iter()
                .find(|id| contents.containers[*id].name == DRIVER)?;
            contents.start_times.get(id).copied()
        })
    }

    /// Mounts or unmounts. A call that breaks CSI's order fails the run.
    fn act(
        &self,
        Call {
            handle,
            staging,
            step,
        }: Call,
    ) -> Result<(), String> {
        let staging = staging.ok_or("there is no staging folder")?;
        let has_disk = self.world.disks().machine_of(&handle).as_ref() == Some(&self.machine);
        let (result, offence) = self.world.machine(&self.machine).with(|contents| {
            let mounts = &mut contents.mounts;
            match step {
                Step::Stage(_) | Step::Publish { .. } if !has_disk => {
                    return (Err("the machine does not have the disk".to_owned()), None);
                }
                Step::Stage(_) => drop(mounts.insert(staging, handle.clone())),
                Step::Publish { .. } if !mounts.contains_key(&staging) => {
                    return (Ok(()), Some("published before it is staged"));
                }
                Step::Publish { target, .. } => drop(mounts.insert(target, handle.clone())),
                Step::Unpublish { target }
                    if contents.writers.values().any(|it| it.folder == target) =>
                {
                    return (Ok(()), Some("unpublished under a writer"));
                }
                Step::Unpublish { target } => drop(mounts.remove(&target)),
                Step::Unstage
                    if mounts
                        .iter()
                        .any(|(path, disk)| *path != staging && *disk == handle) =>
                {
                    return (Ok(()), Some("unstaged while it is published"));
                }
                Step::Unstage => drop(mounts.remove(&staging)),
                Step::Expand { .. } => {
                    return (Ok(()), Some("expanded, which nobody has asked for"));
                }
            }
            (Ok(()), None)
        });
        if let Some(offence) = offence {
            self.world.report_violation(format!(
                "on {}, the disk {handle} is {offence}",
                self.machine
            ));
        }
        result
    }
}

#[async_trait(?Send)]
impl StorageDrivers for SimDriver {
    fn ledger(&self) -> io::Result<Option<Vec<u8>>> {
        Ok(self
            .world
            .machine(&self.machine)
            .with(|contents| contents.ledger.clone()))
    }

    async fn save_ledger(&self, content: Vec<u8>) -> io::Result<()> {
        self.pass(30).await;
        self.world
            .machine(&self.machine)
            .with(|contents| contents.ledger = Some(content));
        Ok(())
    }

    async fn sockets(&self, folder: &str) -> io::Result<Vec<Socket>> {
        let socket = |time: Duration| Socket {
            path: format!("{folder}/{DRIVER}.sock"),
            id: (time.as_millis() as u64, 0),
        };
        Ok(self.started_at().map(socket).into_iter().collect())
    }

    async fn register(&self, socket: &Socket) -> Result<Option<Driver>, String> {
        self.pass(100).await;
        let info = DriverInfo {
            node_id: self.machine.clone(),
            ..DriverInfo::default()
        };
        Ok(Some(Driver {
            name: DRIVER.to_owned(),
            endpoint: socket.path.clone(),
            info,
            abilities: vec![Ability::Stage],
        }))
    }

    async fn call(&self, _: &Driver, call: Call) -> Result<(), Fault> {
        let fault = |kind, message: &str| Fault {
            kind,
            message: message.to_owned(),
        };
        self.pass(500).await;
        self.started_at()
            .ok_or_else(|| fault(FaultKind::Broken, "the driver does not run"))?;
        let luck = self.entropy.clone().random_range(0..20);
        if luck == 0 {
            return Err(fault(FaultKind::Refused, "the driver is in a bad mood"));
        }
        self.act(call)
            .map_err(|why| fault(FaultKind::Refused, &why))?;
        self.pass(500).await;
        if luck == 1 {
            self.world.count("disks: an answer is lost", 1);
            return Err(fault(FaultKind::Broken, "the answer is lost"));
        }
        Ok(())
    }

    async fn measure(&self, _: Gauge) -> Option<FileSystemStats> {
        None
    }
}
