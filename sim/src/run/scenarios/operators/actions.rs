//! The random actions. Each begins while all is well, and ends with all machines in service switched on.

use std::time::Duration;

use futures::future::try_join_all;
use rand::Rng;
use tokio::time::sleep;

use super::{MACHINES_MAX, Operator, wait_for};
use crate::world::DriverAction;

/// The shortest notice that the clouds give.
const NOTICE: Duration = Duration::from_secs(30);
/// The smallest cluster that keeps its majority when a machine fails without a clean stop.
pub(super) const FAULT_TOLERANT_SIZE: usize = 3;
/// The maximum number of applications.
const APPS_MAX: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) enum Action {
    Restart,
    Reboot,
    Roll,
    RestartAll,
    RebootAll,
    PowerCut,
    Crash,
    Partition,
    Evict,
    Replace,
    Grow,
    Shrink,
    Redeploy,
    Install,
    Destroy,
    KillProcesses,
    OneOfTwoFails,
    ThreeBecomeTwo,
    OneFailsThenAll,
    CutWhileVotesMove,
    StallDisks,
    FillDisk,
}

impl Action {
    /// Whether it may begin by taking the chosen machine away from the others.
    fn takes_one_machine(self) -> bool {
        matches!(
            self,
            Self::Restart
                | Self::Reboot
                | Self::Crash
                | Self::Partition
                | Self::Evict
                | Self::Destroy
                | Self::ThreeBecomeTwo
                | Self::OneFailsThenAll
                | Self::Shrink
        )
    }
}

impl Operator {
    /// Each action with its name, its weight, and whether it is possible now.
    fn table(&self) -> Vec<(Action, &'static str, usize, bool)> {
        let size = self.world.machines_in_service().len();
        let has_spare = !self.world.spare_machines().is_empty();
        let is_tolerant = size >= FAULT_TOLERANT_SIZE;
        vec![
            (Action::Restart, "restart", 1, true),
            (Action::Reboot, "reboot", 1, true),
            (Action::Roll, "roll", 1, size > 1),
            (Action::RestartAll, "restart all", 1, true),
            (Action::RebootAll, "reboot all", 2, true),
            (Action::PowerCut, "power cut", 3, true),
            (Action::Crash, "crash", 1, is_tolerant),
            (Action::Partition, "partition", 1, is_tolerant),
            (Action::Evict, "evict", 2, true),
            (Action::Replace, "replace", 2, has_spare),
            (Action::Destroy, "destroy", 1, has_spare && is_tolerant),
            (Action::Grow, "grow", 2, has_spare && size < MACHINES_MAX),
            (Action::Shrink, "shrink", 2, size > 1),
            (Action::Redeploy, "redeploy", 1, true),
            (Action::Install, "install", 1, self.apps.len() < APPS_MAX),
            (Action::KillProcesses, "kill processes", 5, true),
            (Action::OneOfTwoFails, "one of two fails", 6, size == 2),
            (Action::ThreeBecomeTwo, "three become two", 4, size == 3),
            (
                Action::OneFailsThenAll,
                "one of three fails, then all",
                5,
                size == 3,
            ),
            (
                Action::CutWhileVotesMove,
                "power cut while votes move",
                2,
                size > 1,
            ),
            (Action::StallDisks, "stalled disks", 2, true),
            (Action::FillDisk, "full disk", 1, true),
        ]
    }

    /// The action's name, if it is possible now.
    pub(in super::super) fn name_if_possible(&self, action: Action) -> Option<&'static str> {
        let mut table = self.table().into_iter();
        table.find_map(|(other, name, _, is_possible)| {
            (other == action && is_possible).then_some(name)
        })
    }

    /// Chooses an action and its machine, and carries it out.
    pub(super) async fn act(&mut self) -> Result<(), String> {
        let (table, dice) = (self.table(), &self.dice);
        let known: Vec<Action> = table.iter().map(|row| row.0).collect();
        let possible = table.iter().filter(|(.., is_possible)| *is_possible);
        let weighted =
            possible.flat_map(|(action, _, weight, _)| std::iter::repeat_n(*action, *weight));
        let action = dice.action(&known, dice.any(&weighted.collect::<Vec<_>>()))?;
        let mut machines = self.world.machines_in_service();
        // A machine with a volume is the more interesting target.
        let drawn = if dice.draw(|rng| rng.random_range(1..=2_u64)) == 1 {
            dice.any(&self.apps).machine.clone()
        } else {
            dice.any(&machines).clone()
        };
        // Only a written list says so.
        if dice.decide("voter", false) {
            let voters = wait_for(&self.world, "the voters", async || self.voters().await).await?;
            machines.retain(|name| voters.contains(name));
        }
        let name = dice.select("on", &machines, &drawn);
        self.carry_out(action, name).await
    }

    /// Skips the step if the action is impossible.
    pub(in super::super) async fn carry_out(
        &mut self,
        action: Action,
        name: String,
    ) -> Result<(), String> {
        let Some(action_name) = self.name_if_possible(action) else {
            self.world.skip_step();
            return Ok(());
        };
        let machines = self.world.machines_in_service();
        let counter = format!("operator: {action_name}");
        self.world.count(&counter, 1);
        self.world
            .trace_line(&format!("{counter} ({name} of {machines:?})"));
        if action.takes_one_machine() {
            self.wait_at_gate(&name).await?;
        }
        self.write_lease().await;
        match action {
            Action::Restart => self.restart(&name).await?,
            Action::Reboot => {
                self.shut_down(&name).await?;
                self.switch_on_later(&[name]).await;
            }
            Action::Roll => self.roll(&machines).await?,
            Action::RestartAll => {
                try_join_all(machines.iter().map(|name| self.restart(name))).await?;
            }
            Action::RebootAll => self.reboot_all(&machines).await?,
            Action::PowerCut => self.black_out(&machines).await,
            Action::Crash if self.dice.one_in("process-only", 2) => {
                self.inject(DriverAction::RestartProcess, &[name]).await;
            }
            Action::Crash => {
                self.cut_power(&name).await;
                self.switch_on_later(&[name]).await;
            }
            Action::Partition => {
                self.world.ask_driver(DriverAction::CutOff(name.clone()));
                self.world.sleep_random(3_000..=40_000).await;
                self.inject(DriverAction::Heal, &[name]).await;
            }
            Action::Evict => {
                self.evict(&name).await?;
                if machines.len() > 1 && self.dice.one_in("erases-disk", 2) {
                    self.give_up_pinned_data(&name);
                    self.world.machine(&name).erase_disk();
                }
                self.switch_on_later(&[name]).await;
            }
            Action::Destroy => {
                self.destroy(&name).await;
                self.add_machine().await?;
            }
            Action::Replace => {
                self.add_machine().await?;
                self.wait_until_all_is_well().await?;
                self.wait_at_gate(&name).await?;
                self.remove_machine(&name).await?;
            }
            Action::Grow => self.add_machine().await?,
            Action::Shrink => self.remove_machine(&name).await?,
            Action::Redeploy => self.redeploy().await?,
            Action::Install => self.install(&machines).await,
            Action::KillProcesses => self.kill_processes(&name, &machines).await?,
            Action::OneOfTwoFails => self.fail_one_of_two(name).await?,
            Action::ThreeBecomeTwo => self.become_two(&name).await?,
            Action::OneFailsThenAll => self.fail_one_then_all(&name, &machines).await?,
            Action::CutWhileVotesMove => self.cut_power_while_votes_move(&machines).await?,
            Action::StallDisks => self.stall_disks(&machines).await?,
            Action::FillDisk => self.fill_disk(&name, &machines).await?,
        }
        Ok(())
    }

    /// Restarts or reboots one machine after the other. Waits only for the gate.
    async fn roll(&self, machines: &[String]) -> Result<(), String> {
        let should_reboot = self.dice.one_in("reboots", 3);
        for name in machines {
            self.wait_at_gate(name).await?;
            if should_reboot {
                self.shut_down(name).await?;
                self.world.sleep_random(1_000..=3_000).await;
                self.switch_on(name).await;
            } else {
                self.restart(name).await?;
            }
        }
        Ok(())
    }

    /// Shuts all machines down, at once or some seconds apart, sometimes after a notice for all of them.
    async fn reboot_all(&self, machines: &[String]) -> Result<(), String> {
        if self.dice.one_in("notice", 4) {
            self.inject(announce, machines).await;
            self.world.sleep_random(1_000..=10_000).await;
        }
        let spread_ms = self.dice.pick("spread-ms", &[0, 500, 5_000, 20_000]);
        let shut_down = async |name: &String| {
            self.world.sleep_random(0..=spread_ms).await;
            self.shut_down(name).await
        };
        try_join_all(machines.iter().map(shut_down)).await?;
        self.switch_on_later(machines).await;
        Ok(())
    }

    /// A machine dies for good, with its disk.
    pub(super) async fn destroy(&mut self, name: &str) {
        self.cut_power(name).await;
        self.give_up_all_data(name);
        self.retire(name, false);
    }

    /// Installs another application. Sometimes the power fails while the application gets its volume.
    async fn install(&mut self, machines: &[String]) {
        self.add_app();
        if self.dice.one_in("power-cut", 2) {
            self.apply_newest_app().await;
            self.world.sleep_random(0..=2_000).await;
            self.cut_all_power(machines).await;
        }
    }

    /// Switches machines on after some seconds, in random order.
    pub(super) async fn switch_on_later(&self, machines: &[String]) {
        // Longer than a client's request may take, so that no client sees the state both before and after a loss.
        let off_ms_max = self.dice.pick("off-ms-max", &[5_000, 5_000, 40_000]);
        self.world.sleep_random(3_000..=off_ms_max).await;
        let spread_ms = self.dice.pick("spread-ms", &[0, 1_000, 5_000]);
        let mut waiting = machines.to_vec();
        while !waiting.is_empty() {
            let name = self.dice.pick("order", &waiting);
            waiting.retain(|other| *other != name);
            self.switch_on(&name).await;
            self.world.sleep_random(0..=spread_ms).await;
        }
    }

    /// The cloud takes a machine away after a notice. It asks the machine to shut down, or just switches it off.
    async fn evict(&self, name: &str) -> Result<(), String> {
        self.inject(announce, &[name.to_owned()]).await;
        sleep(NOTICE).await;
        if self.world.machines_in_service().len() >= FAULT_TOLERANT_SIZE
            && self.dice.one_in("power-cut", 2)
        {
            self.cut_power(name).await;
            return Ok(());
        }
        self.shut_down(name).await
    }

    /// Removes a machine for good, after an eviction or a plain shutdown.
    async fn remove_machine(&mut self, name: &str) -> Result<(), String> {
        if self.dice.one_in("notice", 2) {
            self.evict(name).await?;
        } else {
            self.shut_down(name).await?;
        }
        self.give_up_pinned_data(name);
        let keeps_disk = !self.dice.one_in("loses-disk", 3);
        self.retire(name, keeps_disk);
        Ok(())
    }
}

pub(super) fn announce(name: String) -> DriverAction {
    DriverAction::AnnounceTermination(name, NOTICE)
}
