//! A StatefulSet and a Deployment each have a cloud's disk, through a storage driver. Their machines are evicted, cut off
//! and stopped. A disk follows its pod as soon as there is a proof, and otherwise waits for its machine.
//!
//! The checkers `volume_writers` and `volume_data` run all the time. The driver and its attacher fail the run if a disk
//! leaves under a writer, is attached twice, or gets CSI's calls out of order.

mod attacher;

use std::time::Duration;

use kagero_client::client::Patch;
use kagero_records::volume_leases::FAILOVER_AFTER;
use rand::Rng;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::operators::{readiness, wait_for};
use super::steps::{leader, living_voters, wait_for_cluster};
use crate::world::DriverAction::{
    self, AnnounceTermination, CutOff, EndProcess, Heal, LoseMachine, Pause, RestartProcess,
    Resume, ReturnMachine,
};
use crate::world::edges::{DRIVER, REGISTRY};
use crate::world::machine::Stop;
use crate::world::{Dice, Plan, World};

/// Coverage counters that must not be zero after a batch of runs.
pub(super) const REQUIRED_COVERAGE: &[&str] = &[
    "disks: Notice",
    "disks: Process",
    "disks: Partition",
    "disks: Eviction",
    "disks: Hang",
    "disks: Restart",
    "disks: Shutdown",
    "disks: the cloud's word",
    "disks: the operator's word",
    "disks: the lease's end",
    "disks: no proof",
    "disks: an early return",
    "disks: an answer is lost",
    "disks: detached while mounted",
    "volumes: a writer killed by the fence",
    "volumes: data found on another machine",
];

const ACTION_COUNT: usize = 3;
/// The name of each workload, its claim, its volume and its disk; and the workload's kind.
const APPS: [(&str, &str); 2] = [("db", "statefulsets"), ("wiki", "deployments")];
const NOTICE: Duration = Duration::from_secs(30);
/// Longer than a lease of one minute with its margins.
const LONG_ABSENCE_SECONDS: u64 = 100;

type Fault = fn(String) -> DriverAction;

/// What happens to a disk's machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    Notice,
    /// The node's process ends, and its containers run on.
    Process,
    Partition,
    /// Without a notice.
    Eviction,
    Hang,
    Restart,
    Shutdown,
}

const EVENTS: [Event; 7] = [
    Event::Notice,
    Event::Process,
    Event::Partition,
    Event::Eviction,
    Event::Hang,
    Event::Restart,
    Event::Shutdown,
];

pub(super) fn plan(seed: u64) -> Plan {
    Plan {
        has_disks: true,
        has_disk_driver: true,
        cloud_reports_state: seed.is_multiple_of(2),
        tls_worker_count: seed.is_multiple_of(5).then_some(1),
        clients_begin_late: true,
        step: Duration::from_millis(40),
        time_limit: Duration::from_secs(1_800),
        ..Plan::new(seed, 4)
    }
}

struct Operator {
    world: World,
    dice: Dice,
    /// Whether the claims have `failover-after`.
    has_leases: bool,
}

pub(super) async fn play(world: World) -> turmoil::Result {
    let seed = world.plan().seed;
    world.allow_container_stops_everywhere();
    wait_for_cluster(&world).await;
    let operator = Operator {
        world: world.clone(),
        dice: Dice::new(&world, seed),
        has_leases: !seed.is_multiple_of(3),
    };
    let story = async {
        operator.install().await?;
        for index in world.steps(ACTION_COUNT) {
            operator.wait_until_all_is_well().await?;
            // The first action goes through all events, seed by seed.
            let number = if index == 0 {
                seed
            } else {
                operator.dice.draw(Rng::random)
            };
            let event = operator
                .dice
                .action(&EVENTS, &EVENTS[number as usize % EVENTS.len()])?;
            operator.play_event(event, index == 0).await?;
        }
        operator.wait_until_all_is_well().await?;
        world.record_able_to_serve();
        Ok(())
    };
    tokio::select! {
        biased;
        result = story => result,
        never = attacher::run(&world) => match never {},
    }
}

async fn pass(seconds: u64) {
    sleep(Duration::from_secs(seconds)).await;
}

impl Operator {
    fn count(&self, what: &str) {
        let counter = format!("disks: {what}");
        self.world.trace_line(&counter);
        self.world.count(&counter, 1);
    }

    async fn install(&self) -> turmoil::Result {
        let api = self.world.client("n1");
        let workload = |name: &str, volume: Value| {
            let labels = json!({"app": name});
            let container = json!({"name": name, "image": "kagero.dev/web:1", "volumeMounts": [{"name": name, "mountPath": format!("/{name}")}]});
            let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [container], "volumes": [volume]}});
            json!({"metadata": {"name": name}, "spec": {"selector": {"matchLabels": labels}, "template": template}})
        };
        let driver = workload(
            DRIVER,
            json!({"name": DRIVER, "hostPath": {"path": REGISTRY}}),
        );
        api.post("/apis/apps/v1/namespaces/kube-system/daemonsets", &driver)
            .await?;
        for (name, kind) in APPS {
            let (modes, size) = (json!(["ReadWriteOnce"]), json!({"storage": "1Gi"}));
            let spec = json!({"accessModes": modes, "capacity": size, "csi": {"driver": DRIVER, "volumeHandle": name}});
            api.post(
                "/api/v1/persistentvolumes",
                &json!({"metadata": {"name": name}, "spec": spec}),
            )
            .await?;
            let annotations = self.has_leases.then(|| json!({FAILOVER_AFTER: "1m"}));
            let spec = json!({"accessModes": modes, "resources": {"requests": size}, "storageClassName": "", "volumeName": name});
            let claim =
                json!({"metadata": {"name": name, "annotations": annotations}, "spec": spec});
            api.post("/api/v1/namespaces/default/persistentvolumeclaims", &claim)
                .await?;
            let app = workload(
                name,
                json!({"name": name, "persistentVolumeClaim": {"claimName": name}}),
            );
            api.post(&format!("/apis/apps/v1/namespaces/default/{kind}"), &app)
                .await?;
        }
        Ok(())
    }

    /// The machine on which a pod writes to this disk.
    fn writer_of(&self, disk: &str) -> Option<String> {
        let (machine, _) = self
            .world
            .volume_writers()
            .into_iter()
            .find(|(_, writer)| writer.claim == disk)?;
        Some(machine.to_owned())
    }

    /// Waits until each disk has a writer, on another machine than `former`.
    async fn wait_for_writers(&self, former: &str) -> Result<(), String> {
        wait_for(&self.world, "a writer for each disk", async || {
            let lacking = APPS
                .iter()
                .find(|(disk, _)| self.writer_of(disk).is_none_or(|machine| machine == former));
            lacking.map_or(Ok(()), |(disk, _)| {
                Err(format!("the disk {disk} has not followed its pod"))
            })
        })
        .await
    }

    /// Waits until all nodes are ready, and the same containers have written for a while.
    async fn wait_until_all_is_well(&self) -> Result<(), String> {
        let world = &self.world;
        for name in world.machines() {
            wait_for(world, "ready nodes", async || readiness(world, name).await).await?;
        }
        wait_for(world, "writers that stay", async || {
            let before = world.running_containers();
            pass(15).await;
            let stay =
                before == world.running_containers() && world.volume_writers().len() == APPS.len();
            stay.then_some(())
                .ok_or_else(|| format!("the writers are {:?}", world.volume_writers()))
        })
        .await?;
        world.record_cluster_complete();
        Ok(())
    }

    /// With `is_plain`, a drawn machine stays away until the outcome is known.
    async fn play_event(&self, event: Event, is_plain: bool) -> Result<(), String> {
        let disk = self.dice.pick("disk", &APPS.map(|(name, _)| name));
        let machine = self.writer_of(disk).ok_or("the writer has stopped")?;
        let ask = |action: Fault| self.world.ask_driver(action(machine.clone()));
        self.count(&format!("{event:?}"));
        let (begin, end): (Fault, Fault) = match event {
            Event::Restart => {
                let before = self.world.machine(&machine).running_containers();
                ask(RestartProcess);
                pass(20).await;
                let is_same = before == self.world.machine(&machine).running_containers();
                return is_same
                    .then_some(())
                    .ok_or_else(|| format!("a restart of {machine} has changed its containers"));
            }
            Event::Notice | Event::Shutdown => {
                self.leave_in_order(event, &machine).await?;
                ask(LoseMachine);
                self.wait_for_writers(&machine).await?;
                ask(ReturnMachine);
                return Ok(());
            }
            Event::Process => (EndProcess, RestartProcess),
            Event::Partition => (CutOff, Heal),
            Event::Eviction => (LoseMachine, ReturnMachine),
            Event::Hang => (Pause, Resume),
        };
        ask(begin);
        let is_early = !is_plain && self.dice.draw(Rng::random);
        if self.dice.decide("early", is_early) {
            self.count("an early return");
            self.dice
                .sleep("ms", 0..=LONG_ABSENCE_SECONDS * 1_000 - 1)
                .await;
        } else {
            self.stay_away(event, disk, &machine).await?;
        }
        self.world.ask_driver(end(machine));
        Ok(())
    }

    /// The machine must give its disks up before it goes, so that they need no other proof.
    async fn leave_in_order(&self, event: Event, name: &str) -> Result<(), String> {
        let machine = self.world.machine(name);
        if event == Event::Notice {
            self.world
                .ask_driver(AnnounceTermination(name.to_owned(), NOTICE));
            sleep(NOTICE).await;
        } else {
            machine.with(|contents| contents.stop_request = Some(Stop::Machine));
            wait_for(&self.world, "the end of the process", async || {
                machine
                    .with(|contents| contents.stop_request.is_none())
                    .then_some(())
                    .ok_or_else(|| format!("{name} has not stopped"))
            })
            .await?;
        }
        let mounts = machine.with(|contents| contents.mounts.clone());
        mounts
            .is_empty()
            .then_some(())
            .ok_or_else(|| format!("{name} goes with these mounts: {mounts:?}"))
    }

    async fn stay_away(&self, event: Event, disk: &str, machine: &str) -> Result<(), String> {
        pass(self.dice.number("seconds", 15..=39)).await;
        let other_leader = leader(&self.world).filter(|leader| {
            living_voters(&self.world, leader).is_some_and(|(living, count)| {
                living.len() == count && !living.iter().any(|it| it == machine)
            })
        });
        if let Some(leader) = other_leader.filter(|_| self.dice.coin("new-leader")) {
            self.count("a new leader");
            self.world.ask_driver(RestartProcess(leader));
        }
        if event == Event::Eviction && self.world.plan().cloud_reports_state {
            self.count("the cloud's word");
        } else if self.has_leases {
            self.count("the lease's end");
        } else {
            self.count("no proof");
            pass(LONG_ABSENCE_SECONDS).await;
            if self.world.disks().machine_of(disk).as_deref() != Some(machine) {
                return Err(format!(
                    "the disk {disk} has left {machine} without a proof"
                ));
            }
            if event != Event::Eviction {
                return Ok(());
            }
            self.count("the operator's word");
            self.set_taints(
                machine,
                json!([{"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"}]),
            )
            .await?;
            self.wait_for_writers(machine).await?;
            return self.set_taints(machine, Value::Null).await;
        }
        self.wait_for_writers(machine).await
    }

    async fn set_taints(&self, node: &str, taints: Value) -> Result<(), String> {
        let (path, patch) = (
            format!("/api/v1/nodes/{node}"),
            json!({"spec": {"taints": taints}}),
        );
        wait_for(&self.world, "a change of the taints", async || {
            let api = self
                .world
                .client(&leader(&self.world).ok_or("there is no leader")?);
            api.patch(&path, Patch::Merge, &patch)
                .await
                .map(drop)
                .map_err(|error| error.to_string())
        })
        .await
    }
}
