//! What nobody plans, and so no gate allows: processes that die together, power cuts, and disks that stall or fill up.
//! An accident looks into the simulation to find its worst moment.

use std::time::Duration;

use futures::future::{join_all, try_join_all};
use tokio::time::sleep;

use super::actions::{FAULT_TOLERANT_SIZE, announce};
use super::losses::SYNCED_KEPT;
use super::{Operator, wait_for};
use crate::checkers::stops::{DEATH_KNOWN_AFTER, PowerCut};
use crate::run::scenarios::steps::{leader, nodes_in_role};
use crate::world::DriverAction;
use crate::world::machine::Stop;

pub(super) const CHANGE_INTERRUPTED: &str = "stops: power cut in a change of the voters";
pub(super) const TWO_LIVING_SYNCED: &str = "stops: a change of two living voters met a power cut";
pub(super) const WRITE_DID_NOT_WAIT: &str = "disk: a change did not wait for a stall";
pub(super) const WRITE_WAITED: &str = "disk: a change waited for a stall";

/// A member that serves clients writes to its disk within this time.
const DISK_WRITE_TIMEOUT: Duration = Duration::from_secs(65);
/// Votes begin to move within this time after the cause, if they move at all.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// New voters have written their first files within this time.
const FIRST_FILES_TIME: Duration = Duration::from_secs(2);
/// A node tries a full disk again after 10 s. Until then it warns its clients, and promises nothing.
const DISK_RETRY_TIME: Duration = Duration::from_secs(13);
/// Longer than the 30 s for which a restore waits for silent members.
const SPLIT_TIME: Duration = Duration::from_secs(40);

impl Operator {
    /// The nodes with a vote, as `kagero status` shows them.
    pub(super) async fn voters(&self) -> Result<Vec<String>, String> {
        let api = self
            .world
            .client(&leader(&self.world).ok_or("there is no leader")?);
        let voters = nodes_in_role(&api, &["leader", "voter", "leaving"]).await;
        voters.ok_or_else(|| "the leader gives no status".to_owned())
    }

    /// Waits until the machines whose Nodes are deleted have lost their votes. While a voter has no successor, the loss
    /// of a majority needs an operator.
    async fn wait_for_voters(&self) -> Result<Vec<String>, String> {
        let machines = self.world.machines_in_service();
        wait_for(&self.world, "voters that are in service", async || {
            let voters = self.voters().await?;
            let is_complete =
                machines.len() < FAULT_TOLERANT_SIZE || voters.len() == FAULT_TOLERANT_SIZE;
            if is_complete && voters.iter().all(|voter| machines.contains(voter)) {
                return Ok(voters);
            }
            Err(format!("the voters are {voters:?}"))
        })
        .await
    }

    async fn wait_for_leader(&self) -> Result<String, String> {
        self.wait_for_moment(super::RETURN_TIMEOUT, || leader(&self.world).is_some())
            .await;
        leader(&self.world).ok_or_else(|| "the cluster has not come back".to_owned())
    }

    /// Looks at each step, for at most `limit`. Returns whether the moment has come.
    async fn wait_for_moment(&self, limit: Duration, has_come: impl Fn() -> bool) -> bool {
        let deadline = self.world.elapsed() + limit;
        while !has_come() && self.world.elapsed() < deadline {
            sleep(self.world.plan().step).await;
        }
        has_come()
    }

    /// `name`, and each other machine with a probability of one in `count`.
    fn some_with(&self, name: &str, count: u64) -> Vec<String> {
        let mut machines = self.world.machines_in_service();
        machines.retain(|other| self.dice.one_in("too", count) || other == name);
        machines
    }

    fn set_stalled(&self, machines: &[String], is_stalled: bool) {
        for name in machines {
            self.world.machine(name).disk().set_stalled(is_stalled);
        }
    }

    /// `kill -9` for some processes, for all, or for all but one that lags. Sometimes more die while the cluster comes back.
    pub(super) async fn kill_processes(
        &self,
        name: &str,
        machines: &[String],
    ) -> Result<(), String> {
        let mut followers = self.wait_for_voters().await?;
        let leader = leader(&self.world);
        followers.retain(|voter| Some(voter) != leader.as_ref());
        if !followers.is_empty() && self.dice.one_in("survivor-lags", 3) {
            let survivor = [self.dice.pick("survivor", &followers)];
            let mut others = machines.to_vec();
            others.retain(|other| !survivor.contains(other));
            self.inject(DriverAction::CutOff, &survivor).await;
            self.kill(&others).await;
            self.inject(DriverAction::Heal, &survivor).await;
        } else {
            self.kill(&self.some_with(name, self.dice.pick("others-one-in", &[1, 2, 2])))
                .await;
        }
        if self.dice.one_in("twice", 3) {
            self.world.sleep_random(0..=4_000).await;
            self.kill(&self.some_with(&self.dice.pick("second", machines), 2))
                .await;
        }
        Ok(())
    }

    async fn kill(&self, victims: &[String]) {
        self.write_lease().await;
        self.inject(DriverAction::EndProcess, victims).await;
        let pause_ms_max = self.dice.pick("pause-ms-max", &[0, 1_000, 5_000]);
        join_all(victims.chunks(1).map(async |victim| {
            self.world.sleep_random(0..=pause_ms_max).await;
            self.inject(DriverAction::RestartProcess, victim).await;
        }))
        .await;
    }

    /// One of two machines loses its power, and sometimes its disk. The only voter keeps its disk: nothing else could
    /// prove that the standby has every write.
    pub(super) async fn fail_one_of_two(&mut self, name: String) -> Result<(), String> {
        let voters = self.wait_for_voters().await?;
        if voters.iter().all(|voter| *voter == name) {
            self.write_and_cut_power(&[name]).await;
            return Ok(());
        }
        self.write_lease().await;
        self.cut_power(&name).await;
        if self.dice.one_in("erases-disk", 2) {
            self.give_up_all_data(&name);
            self.world.machine(&name).erase_disk();
        }
        self.switch_on_later(&[name]).await;
        Ok(())
    }

    /// One of three machines dies, and the operator deletes its Node. Once its vote is gone, one or both others fail.
    pub(super) async fn become_two(&mut self, name: &str) -> Result<(), String> {
        self.destroy(name).await;
        self.wait_until_all_is_well().await?;
        self.wait_for_voters().await?;
        let machines = self.world.machines_in_service();
        if self.dice.one_in("one-fails", 3) {
            return self
                .fail_one_of_two(self.dice.pick("fails", &machines))
                .await;
        }
        self.cut_all_power(&machines).await;
        Ok(())
    }

    /// One of three machines is off, and keeps its vote. The other two acknowledge a change, and lose their power.
    pub(super) async fn fail_one_then_all(
        &mut self,
        name: &str,
        machines: &[String],
    ) -> Result<(), String> {
        self.wait_for_voters().await?;
        if self.dice.one_in("clean", 3) {
            self.shut_down(name).await?;
        } else {
            self.cut_power(name).await;
        }
        self.wait_for_leader().await?;
        sleep(DEATH_KNOWN_AFTER).await;
        self.world.sleep_random(0..=10_000).await;
        let revision = self.write_change().await;
        let mut living = machines.to_vec();
        living.retain(|other| other != name);
        self.power_cut = Some(PowerCut::new(self.world.elapsed()));
        self.inject(DriverAction::LoseMachine, &living).await;
        let is_synced = revision.is_some_and(|revision| self.world.stops().is_synced(revision));
        self.world.count(TWO_LIVING_SYNCED, u64::from(is_synced));
        self.switch_on_later(machines).await;
        Ok(())
    }

    /// All machines lose their power at once: just after an answer, while one writes to its disk, or soon after their
    /// processes have died in a write. Sometimes they lose it a second time while the cluster comes back.
    pub(super) async fn black_out(&mut self, machines: &[String]) {
        if self.dice.one_in("after-write", 2) {
            self.write_and_cut_power(machines).await;
        } else {
            self.set_stalled(machines, true);
            let is_writing = |name: &String| self.world.machine(name).disk().is_writing();
            self.wait_for_moment(DISK_WRITE_TIMEOUT, || machines.iter().any(is_writing))
                .await;
            self.world.sleep_random(0..=200).await;
            if self.dice.one_in("after-crash", 3) {
                self.power_cut = Some(PowerCut {
                    at: self.world.elapsed(),
                    follows_crash: true,
                });
                self.inject(DriverAction::RestartProcess, machines).await;
                self.set_stalled(machines, false);
                self.world.sleep_random(0..=3_000).await;
            }
            self.cut_all_power(machines).await;
        }
        if self.dice.one_in("twice", 4) {
            self.world.sleep_random(0..=10_000).await;
            self.cut_all_power(machines).await;
        }
    }

    async fn write_and_cut_power(&mut self, machines: &[String]) {
        let revision = self.write_change().await;
        self.cut_all_power(machines).await;
        let is_synced = revision.is_some_and(|revision| self.world.stops().is_synced(revision));
        self.world.count(SYNCED_KEPT, u64::from(is_synced));
    }

    /// Switches off and on again. A majority of the voters is among `machines`.
    pub(in super::super) async fn cut_all_power(&mut self, machines: &[String]) {
        self.power_cut
            .get_or_insert(PowerCut::new(self.world.elapsed()));
        self.inject(DriverAction::LoseMachine, machines).await;
        self.switch_on_later(machines).await;
    }

    /// The power fails while votes move to a standby, from a founder to three voters, or to the last machine that stays.
    /// Some disks have not recorded that. The machines come back in two groups that cannot reach each other.
    pub(super) async fn cut_power_while_votes_move(
        &mut self,
        machines: &[String],
    ) -> Result<(), String> {
        let voter = self.dice.pick("leaves", &self.wait_for_voters().await?);
        if machines.len() > FAULT_TOLERANT_SIZE && self.dice.one_in("notice", 3) {
            self.inject(announce, &[voter]).await;
        } else if machines.len() >= FAULT_TOLERANT_SIZE && self.dice.one_in("restart-all", 2) {
            try_join_all(machines.iter().map(|name| self.restart(name))).await?;
        } else {
            let stays = machines.iter().find(|name| **name != voter);
            for name in machines.iter().filter(|name| Some(*name) != stays) {
                self.world
                    .machine(name)
                    .with(|contents| contents.stop_request = Some(Stop::Process));
            }
        }
        let leader = self.wait_for_leader().await?;
        let (side, stalled) = (
            self.some_with(&leader, 4),
            self.some_with(&self.dice.pick("stalled", machines), 4),
        );
        let groups = [side, stalled, Vec::new()];
        let group = self.dice.pick("stalls", &[0, 1, 2]);
        self.set_stalled(&groups[group], true);
        let is_changing = || {
            let views = self.world.cluster_views();
            views
                .values()
                .any(|view| view.soft_state.configuration.is_joint())
        };
        let has_begun = self.wait_for_moment(CHANGE_TIMEOUT, is_changing).await;
        self.world.count(CHANGE_INTERRUPTED, u64::from(has_begun));
        self.world.sleep_random(0..=300).await;
        let [side, ..] = groups;
        self.world.ask_driver(DriverAction::Split(side.clone()));
        self.cut_all_power(machines).await;
        sleep(SPLIT_TIME).await;
        self.world.ask_driver(DriverAction::HealSplit(side));
        Ok(())
    }

    /// No disk confirms anything for a while. A change must wait if and only if the cluster promises to sync it.
    pub(super) async fn stall_disks(&self, machines: &[String]) -> Result<(), String> {
        let voters = self.wait_for_voters().await?;
        sleep(FIRST_FILES_TIME).await;
        self.set_stalled(machines, true);
        let has_waited = self.write_change().await.is_none();
        self.set_stalled(machines, false);
        let outcome = if has_waited {
            WRITE_WAITED
        } else {
            WRITE_DID_NOT_WAIT
        };
        self.world.count(outcome, 1);
        let plan = self.world.plan();
        if has_waited == plan.promises_sync(voters.len()) {
            return Ok(());
        }
        Err(format!(
            "{outcome}, with the voters {voters:?} and sync-writes {:?}",
            plan.sync_writes
        ))
    }

    /// A disk is full before a power cut, and until the cluster is back. Its reserved room must keep the changes.
    pub(super) async fn fill_disk(
        &mut self,
        name: &str,
        machines: &[String],
    ) -> Result<(), String> {
        self.wait_for_voters().await?;
        sleep(FIRST_FILES_TIME).await;
        let disk = self.world.machine(name).disk().clone();
        disk.set_full(true);
        self.write_and_cut_power(machines).await;
        self.wait_for_leader().await?;
        disk.set_full(false);
        sleep(DISK_RETRY_TIME).await;
        Ok(())
    }
}
