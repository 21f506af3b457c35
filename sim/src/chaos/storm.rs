//! [`Storm`]: injects the faults of a schedule into real machines, and ends each fault after its planned duration.
//!
//! A fault is safe if it leaves at most one voter unable to work, according to a leader's recent status
//! (`status_probe.rs`). A fault that is not safe yet is delayed. The first fault of each kind waits until it is safe.
//! Any other fault is skipped if it is not safe within a few seconds. A machine has at most one fault at a time.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, bail};

use super::schedule::{FaultKind, PlannedFault};
use super::status_probe::{ClusterSurvey, StatusProbe};
use super::testbed::Testbed;
use crate::clients::Environment;

/// How often the storm checks whether a fault should begin or end.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A fault is skipped after it has waited this long, unless it is the first fault of its kind.
const SKIP_TIMEOUT: Duration = Duration::from_secs(8);
/// How much longer than planned the storm may last. The storm can take longer because the first fault of each kind
/// waits until it is safe. Replacing a silent voter takes 10 s, and three voters in a row may have to be replaced.
const OVERTIME_MAX: Duration = Duration::from_secs(90);

/// A fault that has begun and not ended.
struct ActiveFault {
    kind: FaultKind,
    machine_number: usize,
    machine_name: String,
    /// When the fault ends, as time since the start of the storm.
    ends_at: Duration,
}

/// The state of a running storm.
pub(super) struct Storm<'a> {
    testbed: &'a Testbed,
    status_probe: &'a mut StatusProbe,
    /// When the storm began, as time since the start of the run.
    began_at: Duration,
    planned_seconds: u64,
    /// Faults that are not due yet, latest first.
    upcoming: Vec<PlannedFault>,
    /// Faults that are due, but not safe yet.
    waiting: Vec<PlannedFault>,
    active: Vec<ActiveFault>,
}

impl<'a> Storm<'a> {
    /// Begins a storm now.
    pub(super) fn new(
        testbed: &'a Testbed,
        status_probe: &'a mut StatusProbe,
        schedule: Vec<PlannedFault>,
        planned_seconds: u64,
    ) -> Self {
        Self {
            testbed,
            status_probe,
            began_at: testbed.elapsed(),
            planned_seconds,
            upcoming: schedule.into_iter().rev().collect(),
            waiting: Vec::new(),
            active: Vec::new(),
        }
    }

    /// Injects the faults of the schedule. Returns when all of them have ended or were skipped.
    pub(super) async fn inject_all(mut self) -> Result<()> {
        let planned_end = Duration::from_secs(self.planned_seconds);
        loop {
            self.testbed.restart_exited_processes()?;
            if let Some(violation) = self.testbed.first_violation() {
                bail!("{violation}");
            }
            self.end_expired_faults().await?;
            self.queue_due_faults();
            if !self.waiting.is_empty() {
                self.begin_first_safe_fault().await?;
            }
            if self.upcoming.is_empty() && self.waiting.is_empty() && self.active.is_empty() {
                return Ok(());
            }
            if self.elapsed() > planned_end + OVERTIME_MAX {
                let waiting: Vec<String> =
                    self.waiting.iter().map(PlannedFault::to_string).collect();
                bail!("these faults never became safe: {waiting:?}");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// The time since the storm began.
    fn elapsed(&self) -> Duration {
        self.testbed.elapsed().saturating_sub(self.began_at)
    }

    fn faulty_machines(&self) -> BTreeSet<String> {
        let active = self.active.iter();
        active.map(|active| active.machine_name.clone()).collect()
    }

    /// Moves due faults to `waiting`, and skips the faults that have waited too long.
    fn queue_due_faults(&mut self) {
        let elapsed = self.elapsed();
        let due_at = |fault: &PlannedFault| Duration::from_millis(fault.at_ms);
        while let Some(next) = self.upcoming.pop_if(|next| due_at(next) <= elapsed) {
            self.waiting.push(next);
        }
        let testbed = self.testbed;
        self.waiting.retain(|fault| {
            let should_keep = fault.is_first_of_its_kind || elapsed < due_at(fault) + SKIP_TIMEOUT;
            if !should_keep {
                testbed.count(&format!("left out: {}", fault.kind.name()), 1);
                testbed.add_to_timeline(&format!("left out: {fault}"));
            }
            should_keep
        });
    }

    /// Begins the first waiting fault that is safe, if there is one.
    async fn begin_first_safe_fault(&mut self) -> Result<()> {
        let faulty_machines = self.faulty_machines();
        let Some(survey) = self
            .status_probe
            .take_survey(self.testbed, &faulty_machines)
            .await?
        else {
            return Ok(());
        };
        let find_safe_target = |fault: &PlannedFault, survey: &ClusterSurvey| {
            let name = survey.find_machine(fault.target)?;
            let can_inject =
                !faulty_machines.contains(&name) && survey.is_fault_safe(&name, &faulty_machines);
            can_inject.then_some(name)
        };
        let mut waiting = self.waiting.iter().enumerate();
        let first_safe =
            waiting.find_map(|(index, fault)| Some((index, find_safe_target(fault, &survey)?)));
        let Some((index, name)) = first_safe else {
            return Ok(());
        };
        let fault = self.waiting.remove(index);
        self.begin_fault(&fault, &name).await
    }

    async fn begin_fault(&mut self, fault: &PlannedFault, name: &str) -> Result<()> {
        let testbed = self.testbed;
        let machines = testbed.machines();
        let index = machines.iter().position(|machine| machine == name);
        let machine_number = index.context("the target is not a machine of this run")? + 1;
        testbed.count(&format!("fault: {}", fault.kind.name()), 1);
        testbed.add_to_timeline(&format!("planned {fault} hits {name}"));
        match fault.kind {
            FaultKind::LoseMachine => testbed.lose_machine(machine_number).await?,
            FaultKind::Restart => {
                testbed.kill(machine_number)?;
                testbed.start(machine_number)?;
            }
            FaultKind::Stop => testbed.stop(machine_number).await?,
            FaultKind::Pause => testbed.pause(machine_number)?,
            FaultKind::Slow(ms) => {
                testbed
                    .set_link_faults(machine_number, |link| link.latency_ms = ms)
                    .await?;
            }
            FaultKind::Lossy(percent) => {
                testbed
                    .set_link_faults(machine_number, |link| link.loss_percent = percent)
                    .await?;
            }
            FaultKind::CutOff => {
                testbed
                    .set_link_faults(machine_number, |link| {
                        link.drops_outgoing = true;
                        link.drops_incoming = true;
                    })
                    .await?;
            }
            FaultKind::Mute => {
                testbed
                    .set_link_faults(machine_number, |link| link.drops_outgoing = true)
                    .await?;
            }
            FaultKind::Deaf => {
                testbed
                    .set_link_faults(machine_number, |link| link.drops_incoming = true)
                    .await?;
            }
        }
        if fault.kind != FaultKind::Restart {
            self.active.push(ActiveFault {
                kind: fault.kind,
                machine_number,
                machine_name: name.to_owned(),
                ends_at: self.elapsed() + Duration::from_millis(fault.duration_ms),
            });
        }
        Ok(())
    }

    async fn end_expired_faults(&mut self) -> Result<()> {
        let elapsed = self.elapsed();
        while let Some(index) = self
            .active
            .iter()
            .position(|active| active.ends_at <= elapsed)
        {
            let ActiveFault {
                kind,
                machine_number,
                machine_name,
                ..
            } = self.active.remove(index);
            let testbed = self.testbed;
            testbed.add_to_timeline(&format!("{} of {machine_name} is over", kind.name()));
            match kind {
                FaultKind::Restart | FaultKind::Stop => testbed.start(machine_number)?,
                FaultKind::Pause => testbed.resume(machine_number)?,
                FaultKind::LoseMachine => {
                    testbed
                        .set_link_faults(machine_number, |link| link.down = false)
                        .await?;
                    testbed.start(machine_number)?;
                }
                FaultKind::Slow(_)
                | FaultKind::Lossy(_)
                | FaultKind::CutOff
                | FaultKind::Mute
                | FaultKind::Deaf => {
                    testbed
                        .set_link_faults(machine_number, |link| {
                            *link = super::network::LinkFaults::default();
                        })
                        .await?;
                }
            }
        }
        Ok(())
    }
}
