//! [`Course`]: what a run has done and has left, wherever its cases run.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use kagero_client::output::{print, print_stderr};
use serde_json::{Value, json};

use super::queue::Queue;
use super::screen::Screen;
use crate::cases::Cases;
use crate::prepare::{Prepared, RunArgs};
use crate::protocol::{Case, Outcome, Setup};
use crate::results::{Record, Results};
use crate::summary::{Summary, printable, rounded};

/// If so many cases at the head of a run all fail, the command is probably wrong.
const TRIAL_CASES: u32 = 10;
const FAILURES_SHOWN_MAX: u32 = 5;

/// The reason and the output of a failed `--build`.
#[derive(Debug)]
pub struct BuildFailed(pub String);

impl fmt::Display for BuildFailed {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        let lines: Vec<_> = self.0.lines().map(printable).collect();
        write!(formatter, "--build failed: {}", lines.join("\n"))
    }
}

pub struct Course {
    pub prepared: Prepared,
    pub screen: Screen,
    pub queue: RefCell<Queue>,
    pub summary: RefCell<Summary>,
    results: Results,
    prints_json: bool,
    /// Whether the run is resumed, and has good results.
    has_succeeded_before: bool,
    /// The failures since the command began: all, and those among the first [`TRIAL_CASES`].
    failures: Cell<(u32, u32)>,
    earnings: RefCell<Earnings>,
}

/// What the finished cases earn by the run's rules.
struct Earnings {
    /// The sum of the shares. `None` without `--best`, and once a valid score is negative.
    shares: Option<f64>,
}

impl Earnings {
    fn add(&mut self, record: &Record, prepared: &Prepared) {
        let (rules, score) = (prepared.plan.rules, record.score());
        let share = rules.share(score, prepared.best.get(&record.case).copied());
        self.shares = self.shares.zip(share).map(|(sum, share)| sum + share);
    }
}

impl Course {
    /// Creates the run's folder, or reads the results in it.
    pub fn open(prepared: Prepared, arguments: &RunArgs) -> anyhow::Result<Self> {
        let Prepared {
            folder,
            plan,
            cases,
            ..
        } = &prepared;
        let (mut summary, mut is_done) = (Summary::default(), vec![false; cases.count() as usize]);
        let mut earnings = Earnings {
            shares: (!plan.best.is_empty()).then_some(0.0),
        };
        let results = Results::open(folder, plan, &mut |record| {
            let case = cases
                .named(&record.case)
                .filter(|case| !is_done[*case as usize]);
            let case = case.with_context(|| {
                format!(
                    "case {:?} is unknown or repeated: delete the line",
                    record.case
                )
            })?;
            let is_kept = record.error.is_none() || !arguments.failed;
            if is_kept {
                is_done[case as usize] = true;
                summary.add(record);
                earnings.add(record, &prepared);
            }
            Ok(is_kept)
        })?;
        let waiting = (0..cases.count()).filter(|case| !is_done[*case as usize]);
        Ok(Self {
            screen: Screen::new(cases.count()),
            queue: RefCell::new(Queue::new(waiting.collect())),
            has_succeeded_before: summary.done > summary.failed,
            summary: RefCell::new(summary),
            results,
            prints_json: arguments.json,
            failures: Cell::default(),
            earnings: RefCell::new(earnings),
            prepared,
        })
    }

    pub fn setup(&self, slots: usize) -> Setup {
        let Prepared {
            plan,
            cases,
            bundle,
            ..
        } = &self.prepared;
        Setup {
            command: bundle.command.clone(),
            writable: bundle.writable.clone(),
            slots,
            timeout: plan.settings.timeout(),
            score: plan.score.clone(),
            has_seeds: matches!(cases, Cases::Seeds(_)),
            has_image: plan.image.is_some() && !plan.local,
            is_local: plan.local,
            scorer: plan.scorer.clone(),
            build: plan.build.clone(),
            environment: plan.env.clone(),
            keep: plan.keep.clone(),
        }
    }

    pub fn case(&self, index: u32) -> anyhow::Result<Case> {
        Ok(Case {
            index,
            name: self.prepared.cases.name(index),
            input: self.prepared.cases.input(index)?,
        })
    }

    pub fn cases_left(&self) -> u32 {
        self.prepared.cases.count() - self.summary.borrow().done
    }

    /// Saves a case's result. An error ends the run.
    pub fn record(&self, node: &str, outcome: &Outcome) -> anyhow::Result<()> {
        let name = self.prepared.cases.name(outcome.index);
        let record = Record::new(name, node, outcome, &self.prepared.plan);
        self.results.add(&record, outcome)?;
        self.summary.borrow_mut().add(&record);
        self.earnings.borrow_mut().add(&record, &self.prepared);
        if self.prints_json
            && let Err(error) = self.screen.output(&record.line())
            && self.cases_left() > 0
        {
            return Err(anyhow!(error).context("nobody reads the output of --json"));
        }
        let Some(error) = &record.error else {
            return Ok(());
        };
        // By index, not by arrival: with many slots, the rare cases that crash at once would all come first.
        let (all, in_trial) = self.failures.get();
        let (all, in_trial) = (all + 1, in_trial + u32::from(outcome.index < TRIAL_CASES));
        self.failures.set((all, in_trial));
        if all <= FAILURES_SHOWN_MAX {
            self.screen
                .note(&format!("case {} failed on {node}: {error}", record.case));
            let stderr = String::from_utf8_lossy(&outcome.stderr);
            let last_lines: Vec<_> = stderr.trim_end().lines().rev().take(2).collect();
            for line in last_lines.iter().rev() {
                self.screen.note(&format!("  {line:.300}"));
            }
        }
        ensure!(
            in_trial < TRIAL_CASES || self.has_succeeded_before || self.cases_left() == 0,
            "the first {TRIAL_CASES} cases all failed"
        );
        Ok(())
    }

    pub fn progress(&self, runners: usize, cost: Option<f64>) -> Value {
        let summary = self.summary.borrow();
        json!({
            "name": self.prepared.folder.to_string_lossy(),
            "total": self.prepared.cases.count(),
            "done": summary.done,
            "failed": summary.failed,
            "mean": summary.mean(),
            "secondsLeft": self.screen.seconds_left(self.cases_left()),
            "cost": cost,
            "runners": runners,
        })
    }

    /// Prints the summary, and adds to a failure what the user can do.
    pub fn conclude(
        &self,
        outcome: anyhow::Result<()>,
        elapsed: Duration,
        cost: Option<f64>,
    ) -> anyhow::Result<()> {
        let stopped = outcome.as_ref().err().map(|error| format!("{error:#}"));
        self.print_summary(elapsed.as_secs_f64(), cost, stopped.as_deref());
        let (folder, summary) = (self.prepared.folder.display(), self.summary.borrow());
        let failed = summary.failed;
        outcome.map_err(|error| {
            if failed == summary.done && (failed > 0 || error.is::<BuildFailed>()) {
                anyhow!("{error:#}\nFix the command, or add missing files with --send. Then remove {folder}, and start again.")
            } else {
                anyhow!("{error:#}\nThe results so far are kept. To go on: kagero batch run --resume {folder}")
            }
        })?;
        ensure!(
            failed == 0,
            "{failed} of the cases failed; results.jsonl and err/ in {folder} say why. To run them again: kagero batch run --resume {folder} --failed"
        );
        summary.unjudged().map_or(Ok(()), |text| Err(anyhow!(text)))
    }

    fn print_summary(&self, seconds: f64, cost: Option<f64>, stopped: Option<&str>) {
        let (summary, earnings) = (self.summary.borrow(), self.earnings.borrow());
        let total = self.prepared.cases.count();
        // A case that has not run has no valid answer either.
        let relative = earnings.shares.map(|sum| sum / f64::from(total));
        let rules = match &self.prepared.plan {
            plan if plan.best.is_empty() => plan.rules.seeing(summary.signs),
            plan => plan.rules,
        };
        let [zeros, negative] = rules.wrong(summary.signs);
        let warnings = [
            rules.negatives_warning(summary.signs),
            (zeros > 0).then(|| {
                format!("{zeros} cases scored 0. They are wrong answers that count in the mean; see --best and --allow-zero")
            }),
            (relative.is_none() && !self.prepared.plan.best.is_empty())
                .then(|| "a score is negative, so the run has no relative score".to_owned()),
        ];
        for warning in summary.warnings().chain(warnings.into_iter().flatten()) {
            print_stderr(format_args!("warning: {warning}"));
        }
        if self.prints_json {
            let mut figures = summary.to_json();
            (figures["total"], figures["cost"], figures["seconds"]) =
                (json!(total), json!(cost), json!(seconds));
            (figures["relative"], figures["invalid"]) =
                (json!(relative), json!(summary.failed + zeros + negative));
            figures["stopped"] = json!(stopped);
            return print(format_args!("{}\n", json!({"summary": figures})));
        }
        let mut parts = vec![format!(
            "{}/{total} cases in {seconds:.1} s, {} failed",
            summary.done, summary.failed
        )];
        parts.extend(relative.map(|share| format!("relative {share:.3} %")));
        parts.extend(summary.figures());
        parts.extend(cost.map(|cost| format!("cost {}", rounded(cost, 3))));
        print(parts.join(", ") + "\n");
    }
}
