//! [`Storm`]: injects the faults of a schedule into real machines, and ends them.
//!
//! A fault that is not safe yet is delayed. The first fault of each kind waits until it is safe; others wait a few
//! seconds at most. Safety is decided from a leader's recent status (`status_probe.rs`). A machine has at most one
//! fault at a time.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, bail};

use super::schedule::{Kind, Planned};
use super::status_probe::{ClusterSurvey, StatusProbe};
use super::testbed::Testbed;
use crate::clients::Environment;

/// How often to check what is due.
const TICK: Duration = Duration::from_millis(20);
/// A fault that is not the first of its kind is left out after this time.
const WAIT: Duration = Duration::from_secs(8);
/// How much longer than planned the storm may last while the first faults of their kinds wait. A silent voter is
/// replaced after 10 s, and this may happen to three voters in a row.
const OVERTIME: Duration = Duration::from_secs(90);

/// A fault that has begun and not ended.
struct Active {
    kind: Kind,
    number: usize,
    name: String,
    until: Duration,
}

/// The state of a running storm.
pub(super) struct Storm<'a> {
    testbed: &'a Testbed,
    status_probe: &'a mut StatusProbe,
    began: Duration,
    seconds: u64,
    /// Faults that have not begun, latest first.
    due: Vec<Planned>,
    waiting: Vec<Planned>,
    active: Vec<Active>,
}

impl<'a> Storm<'a> {
    /// Begins a storm now.
    pub(super) fn new(
        testbed: &'a Testbed,
        status_probe: &'a mut StatusProbe,
        schedule: Vec<Planned>,
        seconds: u64,
    ) -> Self {
        Self {
            testbed,
            status_probe,
            began: testbed.elapsed(),
            seconds,
            due: schedule.into_iter().rev().collect(),
            waiting: Vec::new(),
            active: Vec::new(),
        }
    }

    /// Injects faults until all of them have ended.
    pub(super) async fn inject_all(mut self) -> Result<()> {
        let over = Duration::from_secs(self.seconds);
        loop {
            self.testbed.restart_exited()?;
            if let Some(broken) = self.testbed.broken() {
                bail!("{broken}");
            }
            self.undo().await?;
            self.collect();
            if !self.waiting.is_empty() {
                self.begin_one().await?;
            }
            if self.due.is_empty() && self.waiting.is_empty() && self.active.is_empty() {
                return Ok(());
            }
            if self.now() > over + OVERTIME {
                let waiting: Vec<String> = self.waiting.iter().map(Planned::to_string).collect();
                bail!("these faults never became safe: {waiting:?}");
            }
            tokio::time::sleep(TICK).await;
        }
    }

    fn now(&self) -> Duration {
        self.testbed.elapsed().saturating_sub(self.began)
    }

    fn hampered(&self) -> BTreeSet<String> {
        let active = self.active.iter();
        active.map(|active| active.name.clone()).collect()
    }

    /// Moves due faults to `waiting`, and leaves out those that waited for too long.
    fn collect(&mut self) {
        let now = self.now();
        let at = |planned: &Planned| Duration::from_millis(planned.at_ms);
        while let Some(next) = self.due.pop_if(|next| at(next) <= now) {
            self.waiting.push(next);
        }
        let testbed = self.testbed;
        self.waiting.retain(|planned| {
            let stays = planned.first || now < at(planned) + WAIT;
            if !stays {
                testbed.count(&format!("left out: {}", planned.kind.name()), 1);
                testbed.note(&format!("left out: {planned}"));
            }
            stays
        });
    }

    /// Begins the first waiting fault that is safe, if there is one.
    async fn begin_one(&mut self) -> Result<()> {
        let hampered = self.hampered();
        let Some(survey) = self
            .status_probe
            .take_survey(self.testbed, &hampered)
            .await?
        else {
            return Ok(());
        };
        let victim = |planned: &Planned, survey: &ClusterSurvey| {
            let name = survey.find(planned.target)?;
            let may = !hampered.contains(&name) && survey.is_safe(&name, &hampered);
            may.then_some(name)
        };
        let mut found = self.waiting.iter().enumerate();
        let found = found.find_map(|(at, planned)| Some((at, victim(planned, &survey)?)));
        let Some((at, name)) = found else {
            return Ok(());
        };
        let planned = self.waiting.remove(at);
        self.begin(&planned, &name).await
    }

    async fn begin(&mut self, planned: &Planned, name: &str) -> Result<()> {
        let testbed = self.testbed;
        let machines = testbed.machines();
        let number = machines.iter().position(|machine| machine == name);
        let number = number.context("a machine of this run")? + 1;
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
            Kind::Slow(ms) => testbed.set_line(number, |line| line.slow_ms = ms).await?,
            Kind::Lossy(percent) => {
                testbed
                    .set_line(number, |line| line.loss_percent = percent)
                    .await?;
            }
            Kind::CutOff => {
                let cut = testbed.set_line(number, |line| (line.mute, line.deaf) = (true, true));
                cut.await?;
            }
            Kind::Mute => testbed.set_line(number, |line| line.mute = true).await?,
            Kind::Deaf => testbed.set_line(number, |line| line.deaf = true).await?,
        }
        if planned.kind != Kind::Restart {
            self.active.push(Active {
                kind: planned.kind,
                number,
                name: name.to_owned(),
                until: self.now() + Duration::from_millis(planned.for_ms),
            });
        }
        Ok(())
    }

    async fn undo(&mut self) -> Result<()> {
        let now = self.now();
        while let Some(at) = self.active.iter().position(|active| active.until <= now) {
            let Active {
                kind, number, name, ..
            } = self.active.remove(at);
            let testbed = self.testbed;
            testbed.note(&format!("{} of {name} is over", kind.name()));
            match kind {
                Kind::Restart | Kind::Stop => testbed.start(number)?,
                Kind::Pause => testbed.pause(number, false)?,
                Kind::Lose => {
                    testbed.set_line(number, |line| line.dead = false).await?;
                    testbed.start(number)?;
                }
                Kind::Slow(_) | Kind::Lossy(_) | Kind::CutOff | Kind::Mute | Kind::Deaf => {
                    testbed
                        .set_line(number, |line| *line = super::network::LinkFaults::default())
                        .await?;
                }
            }
        }
        Ok(())
    }
}
