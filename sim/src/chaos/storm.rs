//! [`Storm`]: injects the faults of a schedule into real machines, and ends them.
//!
//! A fault is safe if it leaves at most one voter unable to work, according to a leader's recent status
//! (`status_probe.rs`). A fault that is not safe yet is delayed. The first fault of each kind waits until it is safe.
//! Later faults wait a few seconds at most, and are then skipped. A machine has at most one fault at a time.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, bail};

use super::schedule::{Kind, PlannedFault};
use super::status_probe::{ClusterSurvey, StatusProbe};
use super::testbed::Testbed;
use crate::clients::Environment;

/// How often the storm checks whether a fault should begin or end.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A fault is skipped after it has waited this long, unless it is the first fault of its kind.
const SKIP_TIMEOUT: Duration = Duration::from_secs(8);
/// How much longer than planned the storm may last, because the first fault of each kind waits until it is safe.
/// Replacing a silent voter takes 10 s, and three voters in a row may have to be replaced.
const OVERTIME_MAX: Duration = Duration::from_secs(90);

/// A fault that has begun and not ended.
struct ActiveFault {
    kind: Kind,
    number: usize,
    name: String,
    ends_at: Duration,
}

/// The state of a running storm.
pub(super) struct Storm<'a> {
    testbed: &'a Testbed,
    status_probe: &'a mut StatusProbe,
    began: Duration,
    seconds: u64,
    /// Faults that have not begun, latest first.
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
        seconds: u64,
    ) -> Self {
        Self {
            testbed,
            status_probe,
            began: testbed.elapsed(),
            seconds,
            upcoming: schedule.into_iter().rev().collect(),
            waiting: Vec::new(),
            active: Vec::new(),
        }
    }

    /// Injects faults until all of them have ended.
    pub(super) async fn inject_all(mut self) -> Result<()> {
        let planned_end = Duration::from_secs(self.seconds);
        loop {
            self.testbed.restart_exited()?;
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
            if self.now() > planned_end + OVERTIME_MAX {
                let waiting: Vec<String> =
                    self.waiting.iter().map(PlannedFault::to_string).collect();
                bail!("these faults never became safe: {waiting:?}");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn now(&self) -> Duration {
        self.testbed.elapsed().saturating_sub(self.began)
    }

    fn faulty_machines(&self) -> BTreeSet<String> {
        let active = self.active.iter();
        active.map(|active| active.name.clone()).collect()
    }

    /// Moves due faults to `waiting`, and skips the faults that have waited too long.
    fn queue_due_faults(&mut self) {
        let now = self.now();
        let due_at = |planned: &PlannedFault| Duration::from_millis(planned.at_ms);
        while let Some(next) = self.upcoming.pop_if(|next| due_at(next) <= now) {
            self.waiting.push(next);
        }
        let testbed = self.testbed;
        self.waiting.retain(|planned| {
            let should_keep = planned.is_first || now < due_at(planned) + SKIP_TIMEOUT;
            if !should_keep {
                testbed.count(&format!("left out: {}", planned.kind.name()), 1);
                testbed.note(&format!("left out: {planned}"));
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
        let find_victim = |planned: &PlannedFault, survey: &ClusterSurvey| {
            let name = survey.find(planned.target)?;
            let can_inject =
                !faulty_machines.contains(&name) && survey.is_safe(&name, &faulty_machines);
            can_inject.then_some(name)
        };
        let mut found = self.waiting.iter().enumerate();
        let found =
            found.find_map(|(index, planned)| Some((index, find_victim(planned, &survey)?)));
        let Some((index, name)) = found else {
            return Ok(());
        };
        let planned = self.waiting.remove(index);
        self.begin(&planned, &name).await
    }

    async fn begin(&mut self, planned: &PlannedFault, name: &str) -> Result<()> {
        let testbed = self.testbed;
        let machines = testbed.machines();
        let number = machines.iter().position(|machine| machine == name);
        let number = number.context("the target is not a machine of this run")? + 1;
        testbed.count(&format!("fault: {}", planned.kind.name()), 1);
        testbed.note(&format!("planned {planned} hits {name}"));
        match planned.kind {
            Kind::Lose => testbed.lose(number).await?,
            Kind::Restart => {
                testbed.kill(number)?;
                testbed.start(number)?;
            }
            Kind::Stop => testbed.stop(number).await?,
            Kind::Pause => testbed.pause(number, true)?,
            Kind::Slow(ms) => {
                testbed
                    .set_link_faults(number, |link| link.slow_ms = ms)
                    .await?;
            }
            Kind::Lossy(percent) => {
                testbed
                    .set_link_faults(number, |link| link.loss_percent = percent)
                    .await?;
            }
            Kind::CutOff => {
                let cut =
                    testbed.set_link_faults(number, |link| (link.mute, link.deaf) = (true, true));
                cut.await?;
            }
            Kind::Mute => {
                testbed
                    .set_link_faults(number, |link| link.mute = true)
                    .await?;
            }
            Kind::Deaf => {
                testbed
                    .set_link_faults(number, |link| link.deaf = true)
                    .await?;
            }
        }
        if planned.kind != Kind::Restart {
            self.active.push(ActiveFault {
                kind: planned.kind,
                number,
                name: name.to_owned(),
                ends_at: self.now() + Duration::from_millis(planned.for_ms),
            });
        }
        Ok(())
    }

    async fn end_expired_faults(&mut self) -> Result<()> {
        let now = self.now();
        while let Some(index) = self.active.iter().position(|active| active.ends_at <= now) {
            let ActiveFault {
                kind, number, name, ..
            } = self.active.remove(index);
            let testbed = self.testbed;
            testbed.note(&format!("{} of {name} is over", kind.name()));
            match kind {
                Kind::Restart | Kind::Stop => testbed.start(number)?,
                Kind::Pause => testbed.pause(number, false)?,
                Kind::Lose => {
                    testbed
                        .set_link_faults(number, |link| link.dead = false)
                        .await?;
                    testbed.start(number)?;
                }
                Kind::Slow(_) | Kind::Lossy(_) | Kind::CutOff | Kind::Mute | Kind::Deaf => {
                    testbed
                        .set_link_faults(number, |link| {
                            *link = super::network::LinkFaults::default();
                        })
                        .await?;
                }
            }
        }
        Ok(())
    }
}
