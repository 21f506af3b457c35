//! What the operator does to a single machine.

use kagero_client::client::Client;
use tokio::time::sleep;

use super::{Operator, readiness, wait_for};
use crate::run::scenarios::steps::list_items;
use crate::world::DriverAction;
use crate::world::machine::Stop;

/// Coverage counter: a machine was switched on with a copy of the state from before it was removed.
pub(super) const OLD_DISK_RETURNS: &str = "operator: a removed machine returns with its disk";
/// The manual suggests three seeds.
const SEEDS_MAX: usize = 3;
const NODES: &str = "/api/v1/nodes";

impl Operator {
    /// Asks the driver for the same action on several machines, and waits until it has happened.
    pub(super) async fn inject(&self, action: fn(String) -> DriverAction, names: &[String]) {
        for name in names {
            self.world.ask_driver(action(name.clone()));
        }
        sleep(2 * self.world.plan().step).await;
    }

    /// Sends SIGTERM to the machine's process, and waits until the process has ended.
    async fn stop(&self, name: &str, stop: Stop) -> Result<(), String> {
        let machine = self.world.machine(name);
        self.world
            .trace_line(&format!("the operator stops {name}: {stop:?}"));
        machine.with(|contents| contents.stop_request = Some(stop));
        wait_for(
            &self.world,
            &format!("the end of {name}'s process"),
            async || {
                let has_ended = machine.with(|contents| contents.stop_request.is_none());
                has_ended
                    .then_some(())
                    .ok_or_else(|| format!("{name} has not stopped"))
            },
        )
        .await
    }

    /// `systemctl restart kagero`. The containers keep running.
    pub(super) async fn restart(&self, name: &str) -> Result<(), String> {
        self.stop(name, Stop::Process).await?;
        self.inject(DriverAction::RestartProcess, &[name.to_owned()])
            .await;
        Ok(())
    }

    /// `systemctl poweroff`.
    pub(super) async fn shut_down(&self, name: &str) -> Result<(), String> {
        self.stop(name, Stop::Machine).await?;
        self.world.sleep_random(50..=1_000).await;
        self.cut_power(name).await;
        Ok(())
    }

    pub(super) async fn cut_power(&self, name: &str) {
        self.inject(DriverAction::LoseMachine, &[name.to_owned()])
            .await;
    }

    pub(super) async fn switch_on(&self, name: &str) {
        self.inject(DriverAction::ReturnMachine, &[name.to_owned()])
            .await;
    }

    /// Waits until the gate says that the cluster can spare this machine.
    pub(super) async fn wait_at_gate(&self, name: &str) -> Result<(), String> {
        let (api, path) = (
            self.world.client(name),
            format!("/kagero/v1/gate?node={name}"),
        );
        wait_for(&self.world, &format!("the gate for {name}"), async || {
            let answer = api.text(&path).await;
            answer
                .map(drop)
                .map_err(|error| format!("{name} must not stop: {error}"))
        })
        .await
    }

    /// Waits until `/readyz` of this machine says yes.
    async fn wait_until_ready(&self, name: &str) -> Result<(), String> {
        let description = format!("{name} ready");
        wait_for(&self.world, &description, async || {
            readiness(&self.world, name).await
        })
        .await
    }

    /// Puts a spare machine into service. A retired machine still has its old disk, and sometimes boots with its old
    /// settings before the operator corrects them.
    pub(super) async fn add_machine(&mut self) -> Result<(), String> {
        let retired: Vec<String> = self.retired.iter().cloned().collect();
        let name = if retired.is_empty() || self.dice.one_in("fresh", 3) {
            self.dice.pick("adds", &self.world.spare_machines())
        } else {
            self.dice.pick("adds", &retired)
        };
        let has_old_disk = self.retired.remove(&name);
        self.world.count(OLD_DISK_RETURNS, u64::from(has_old_disk));
        self.world.put_into_service(&name);
        if has_old_disk && self.dice.one_in("old-seeds", 2) {
            self.switch_on(&name).await;
            self.world.sleep_random(5_000..=20_000).await;
            self.write_seeds();
            if readiness(&self.world, &name).await.is_err() {
                self.restart(&name).await?;
            }
        } else {
            self.write_seeds();
            self.switch_on(&name).await;
        }
        self.wait_until_ready(&name).await?;
        if self.seeds.len() < SEEDS_MAX && self.dice.one_in("becomes-seed", 2) {
            self.seeds.push(name);
            self.write_seeds();
        }
        Ok(())
    }

    /// Takes a machine that is off out of service. If it was a seed, another machine becomes one.
    pub(super) fn retire(&mut self, name: &str, keeps_disk: bool) {
        self.world.take_out_of_service(name);
        if keeps_disk {
            self.retired.insert(name.to_owned());
        } else {
            self.world.machine(name).erase_disk();
        }
        if let Some(index) = self.seeds.iter().position(|seed| seed == name) {
            self.seeds.remove(index);
            let mut machines = self.world.machines_in_service().into_iter();
            let successor = machines.find(|other| !self.seeds.contains(other));
            self.seeds.extend(successor);
            self.write_seeds();
        }
    }

    /// Writes the setting `seeds` on each machine. A node reads it at its next start.
    fn write_seeds(&self) {
        let text = format!("the operator sets the seeds {:?}", self.seeds);
        self.world.trace_line(&text);
        for name in self.world.machines_in_service() {
            let machine = self.world.machine(&name);
            machine.with(|contents| contents.seeds = Some(self.seeds.clone()));
        }
    }

    /// `kubectl delete node` for each machine that is out of service.
    pub(super) async fn delete_retired_nodes(&self, api: &Client) -> Result<(), String> {
        let nodes = list_items(api, NODES).await;
        let nodes = nodes.map_err(|error| error.to_string())?;
        for name in self.world.spare_machines() {
            if nodes.iter().any(|node| node["metadata"]["name"] == name) {
                let deleted = api.delete(&format!("{NODES}/{name}")).await;
                deleted.map_err(|error| error.to_string())?;
            }
        }
        Ok(())
    }
}
