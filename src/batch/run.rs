//! `kagero batch run`, from the first request to the summary. Its parts are futures of one thread that share a [`Run`].

mod job;
mod link;
mod meter;
mod pods;
mod queue;
mod screen;
mod shape;
mod stream;
mod waiting;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use kagero_client::client::Client;
use kagero_client::output::{print, print_stderr};
use kagero_resource::grounds::scheduling::Obstacle;
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, sleep};

use self::job::Job;
use self::meter::Meter;
use self::pods::Pods;
use self::queue::Queue;
use self::screen::Screen;
use self::waiting::Waiting;
use crate::cases::Cases;
use crate::prepare::{Prepared, RunArgs};
use crate::protocol::{Outcome, Setup};
use crate::results::{Record, Results};
use crate::summary::{Summary, rounded};

/// The uplink is shared, and the first runners should start early.
const UPLOADS_MAX: usize = 4;
/// If so many cases at the head of a run all fail, the command is probably wrong.
const TRIAL_CASES: u32 = 10;
const FAILURES_SHOWN_MAX: u32 = 5;
const SHOW_INTERVAL: Duration = Duration::from_millis(250);
/// Longer than a cloud takes for a machine.
const WITHOUT_RUNNER_MAX: Duration = Duration::from_secs(20 * 60);

pub struct Run {
    prepared: Prepared,
    client: Client,
    job: Job,
    setup: Setup,
    meter: Option<Meter>,
    results: Results,
    prints_json: bool,
    /// Whether the run is resumed, and has good results.
    has_succeeded_before: bool,
    screen: Screen,
    queue: RefCell<Queue>,
    summary: RefCell<Summary>,
    /// The failures since the command began: all, and those among the first [`TRIAL_CASES`].
    failures: Cell<(u32, u32)>,
    pods: RefCell<Pods>,
    /// How many runners take cases.
    working: Cell<usize>,
    has_had_runner: Cell<bool>,
    /// The last error that was answered with another attempt. It is shown while runners are missing.
    trouble: RefCell<String>,
    uploads: Semaphore,
    /// Told when the pods have changed, or the last case is done.
    changed: Notify,
}

pub async fn execute(prepared: Prepared, arguments: &RunArgs) -> anyhow::Result<()> {
    let began = Instant::now();
    let run = Run::open(prepared, arguments).await?;
    let outcome = if run.cases_left() > 0 {
        run.work().await
    } else {
        Ok(())
    };
    run.print_summary(began.elapsed());
    let (folder, failed) = (run.prepared.folder.display(), run.summary.borrow().failed);
    let advice = if failed > 0 && failed == run.summary.borrow().done {
        format!(
            "Mend the command, or add missing files with --send. Then remove {folder}, and start again."
        )
    } else {
        format!("The results so far are kept. To go on: kagero batch run --resume {folder}")
    };
    outcome.map_err(|error| anyhow!("{error:#}\n{advice}"))?;
    ensure!(
        failed == 0,
        "{failed} of the cases failed; results.jsonl and err/ in {folder} say why. To run them again: kagero batch run --resume {folder} --failed"
    );
    Ok(())
}

impl Run {
    async fn open(prepared: Prepared, arguments: &RunArgs) -> anyhow::Result<Self> {
        let Prepared {
            folder,
            plan,
            cases,
            bundle,
            ..
        } = &prepared;
        let client = arguments.cluster.client().await?;
        let meter = Meter::start(&client, plan.settings.max_cost).await?;
        let mut job = Job::check(&client, &prepared).await?;
        let (mut summary, mut is_done) = (Summary::default(), vec![false; cases.count() as usize]);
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
            }
            Ok(is_kept)
        })?;
        let queue = Queue::new(
            (0..cases.count())
                .filter(|case| !is_done[*case as usize])
                .collect(),
        );
        job.shape.runners = job.shape.runners.min(queue.len().div_ceil(job.shape.slots));
        Ok(Self {
            setup: Setup {
                command: bundle.command.clone(),
                writable: bundle.writable.clone(),
                slots: job.shape.slots,
                timeout: plan.settings.timeout(),
                score: plan.score.clone(),
                has_seeds: matches!(cases, Cases::Seeds { .. }),
                has_image: plan.image.is_some(),
            },
            screen: Screen::new(cases.count()),
            prepared,
            client,
            job,
            meter,
            results,
            prints_json: arguments.json,
            has_succeeded_before: summary.done > summary.failed,
            queue: RefCell::new(queue),
            summary: RefCell::new(summary),
            failures: Cell::default(),
            pods: RefCell::default(),
            working: Cell::default(),
            has_had_runner: Cell::default(),
            trouble: RefCell::default(),
            uploads: Semaphore::new(UPLOADS_MAX),
            changed: Notify::new(),
        })
    }

    fn cases_left(&self) -> u32 {
        self.prepared.cases.count() - self.summary.borrow().done
    }

    async fn work(&self) -> anyhow::Result<()> {
        // SIGHUP is left alone, for `nohup`.
        let (mut interrupt, mut terminate) = (
            signal(SignalKind::interrupt())?,
            signal(SignalKind::terminate())?,
        );
        print_stderr(format_args!(
            "cases {}, runners {}, slots {} each, files {:.1} MB",
            self.cases_left(),
            self.job.shape.runners,
            self.setup.slots,
            self.prepared.bundle.packed.len() as f64 / 1e6
        ));
        let outcome = tokio::select! {
            outcome = self.feed_runners() => outcome,
            outcome = self.oversee() => outcome,
            never = pods::follow(self) => match never {},
            error = self.job.keep(self) => Err(error),
            error = meter::follow(self) => Err(error),
            _ = interrupt.recv() => Err(anyhow!("interrupted")),
            _ = terminate.recv() => Err(anyhow!("stopped by SIGTERM")),
        };
        self.screen.finish();
        if let Err(error) = self.job.delete(&self.client).await {
            print_stderr(format_args!(
                "warning: the runners will end by themselves within a minute; cannot delete them: {error}"
            ));
        }
        outcome
    }

    /// Keeps a link to each running pod, until every case has its result.
    async fn feed_runners(&self) -> anyhow::Result<()> {
        let (mut links, mut linked) = (FuturesUnordered::new(), BTreeSet::new());
        while self.cases_left() > 0 {
            for (pod, node) in self.pods.borrow().running() {
                if linked.insert(pod.clone()) {
                    let (pod, node) = (pod.clone(), node.clone());
                    links.push(async move { link::keep(self, &pod, &node).await.map(|()| pod) });
                }
            }
            tokio::select! {
                Some(ended) = links.next() => drop(linked.remove(&ended?)),
                () = self.changed.notified() => {}
            }
        }
        Ok(())
    }

    /// Shows the progress, and stops a run that only costs money.
    async fn oversee(&self) -> anyhow::Result<()> {
        let (mut worked_at, mut waiting) = (Instant::now(), Waiting::default());
        loop {
            sleep(SHOW_INTERVAL).await;
            self.screen.show(&self.progress());
            ensure!(
                !self.meter.as_ref().is_some_and(Meter::is_spent),
                "the machines have cost what --max-cost allows"
            );
            if self.working.get() > 0 {
                worked_at = Instant::now();
            }
            if self.working.get() >= self.job.shape.runners {
                self.trouble.take();
                continue;
            }
            let (pods, trouble) = (self.pods.borrow(), self.trouble.borrow());
            let reason = pods.wait_reason().unwrap_or(&trouble);
            let obstacle = pods.obstacle().filter(|_| !self.has_had_runner.get());
            if waiting.observe(reason, obstacle, Instant::now())? {
                let is_too_large =
                    self.working.get() == 0 && Obstacle::Insufficient.is_about("cpu", reason);
                let hint = if is_too_large {
                    " Unless a pool grows or another run ends, try fewer --slots and --runners."
                } else {
                    ""
                };
                self.screen
                    .note(&format!("waiting for runners: {reason}{hint}"));
            }
            let minutes = WITHOUT_RUNNER_MAX.as_secs() / 60;
            ensure!(
                worked_at.elapsed() < WITHOUT_RUNNER_MAX,
                "no runner has worked for {minutes} minutes; see `kubectl get events`. {reason}"
            );
        }
    }

    fn record(&self, node: &str, outcome: &Outcome) -> anyhow::Result<()> {
        let record = Record::new(
            self.prepared.cases.name(outcome.index),
            node,
            outcome,
            &self.prepared.plan,
        );
        self.results.add(&record, outcome)?;
        self.summary.borrow_mut().add(&record);
        if self.prints_json {
            self.screen.output(&record.line());
        }
        if self.cases_left() == 0 {
            self.changed.notify_one();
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

    fn progress(&self) -> Value {
        let summary = self.summary.borrow();
        json!({
            "name": self.prepared.folder.to_string_lossy(),
            "total": self.prepared.cases.count(),
            "done": summary.done,
            "failed": summary.failed,
            "mean": summary.mean(),
            "secondsLeft": self.screen.seconds_left(self.cases_left()),
            "cost": self.meter.as_ref().and_then(Meter::cost),
            "runners": self.working.get(),
        })
    }

    fn print_summary(&self, elapsed: Duration) {
        if let Some(failure) = self.meter.as_ref().and_then(|meter| meter.failure.take()) {
            print_stderr(format_args!(
                "warning: the cost is unknown; see `kagero cost`. Reading the prices: {failure}"
            ));
        }
        let (summary, total) = (self.summary.borrow(), self.prepared.cases.count());
        let (cost, seconds) = (
            self.meter.as_ref().and_then(Meter::cost),
            elapsed.as_secs_f64(),
        );
        if self.prints_json {
            let mut figures = summary.to_json();
            (figures["total"], figures["cost"], figures["seconds"]) =
                (json!(total), json!(cost), json!(seconds));
            return print(format_args!("{}\n", json!({"summary": figures})));
        }
        let mut parts = vec![format!(
            "{}/{total} cases in {seconds:.1} s, {} failed",
            summary.done, summary.failed
        )];
        parts.extend(summary.figures());
        parts.extend(cost.map(|cost| format!("cost {}", rounded(cost, 3))));
        print(parts.join(", ") + "\n");
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
