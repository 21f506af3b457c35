//! `kagero batch run`, from the first request to the summary. On a cluster, its parts are futures of one thread that
//! share a [`Run`].

mod course;
mod job;
mod link;
mod local;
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
use kagero_client::outcome::Outcome as Undone;
use kagero_client::output::print_stderr;
use kagero_client::wait::{Deadline, TimedOut, Wait, not_yet};
use kagero_resource::grounds::scheduling::Obstacle;
use serde_json::Value;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, sleep};

use self::course::Course;
use self::job::Job;
use self::meter::Meter;
use self::pods::Pods;
use self::waiting::Waiting;
use crate::prepare::{Prepared, RunArgs};
use crate::protocol::{Outcome, Setup};

/// The uplink is shared, and the first runners should start early.
const UPLOADS_MAX: usize = 4;
const SHOW_INTERVAL: Duration = Duration::from_millis(250);

pub struct Run {
    course: Course,
    client: Client,
    job: Job,
    setup: Setup,
    meter: Option<Meter>,
    pods: RefCell<Pods>,
    /// How many runners take cases.
    working: Cell<usize>,
    has_had_runner: Cell<bool>,
    has_warned_of_cores: Cell<bool>,
    has_warned_of_age: Cell<bool>,
    /// The last error that was answered with another attempt. It is shown while runners are missing.
    trouble: RefCell<String>,
    uploads: Semaphore,
    /// Told when the pods have changed, or the last case is done.
    changed: Notify,
}

pub async fn execute(prepared: Prepared, arguments: &RunArgs) -> anyhow::Result<()> {
    let began = Instant::now();
    let mut undone = Undone::default();
    if prepared.plan.local {
        let course = Course::open(prepared, arguments)?;
        let outcome = match course.cases_left() {
            0 => Ok(()),
            _ => local::work(&course, &mut undone).await,
        };
        return finish(course.conclude(outcome, began.elapsed(), None), undone);
    }
    let run = Run::open(prepared, arguments).await?;
    let outcome = match run.course.cases_left() {
        0 => Ok(()),
        _ => run.work(arguments.wait_timeout, &mut undone).await,
    };
    if let Some(failure) = run.meter.as_ref().and_then(|meter| meter.failure.take()) {
        print_stderr(format_args!(
            "warning: the cost is unknown; see `kagero cost`. Reading the prices: {failure}"
        ));
    }
    finish(
        run.course.conclude(outcome, began.elapsed(), run.cost()),
        undone,
    )
}

/// Tells both how the cases went, and what their end has left undone.
fn finish(cases: anyhow::Result<()>, undone: Undone) -> anyhow::Result<()> {
    match (cases, undone.finish()) {
        (Err(cases), Err(undone)) => Err(anyhow!("{cases:#}\n{undone}")),
        (cases, undone) => cases.and(undone),
    }
}

/// Listens from now on. SIGHUP is left alone, for `nohup`.
fn stop_signal() -> std::io::Result<impl Future<Output = anyhow::Error>> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => anyhow!("interrupted"),
            _ = terminate.recv() => anyhow!("stopped by SIGTERM"),
        }
    })
}

impl Run {
    async fn open(prepared: Prepared, arguments: &RunArgs) -> anyhow::Result<Self> {
        let client = arguments.cluster.client_for_change().await?;
        let meter = Meter::start(&client, prepared.plan.settings.max_cost).await?;
        let mut job = Job::check(&client, &prepared).await?;
        let course = Course::open(prepared, arguments)?;
        let needed = (course.cases_left() as usize).div_ceil(job.shape.slots);
        job.shape.runners = job.shape.runners.min(needed);
        if let Some(time) = arguments.keep_runners.filter(|_| needed > 0) {
            job.take_over(&client, &course.prepared, time).await?;
        }
        Ok(Self {
            setup: course.setup(job.shape.slots),
            course,
            client,
            job,
            meter,
            pods: RefCell::default(),
            working: Cell::default(),
            has_had_runner: Cell::default(),
            has_warned_of_cores: Cell::default(),
            has_warned_of_age: Cell::default(),
            trouble: RefCell::default(),
            uploads: Semaphore::new(UPLOADS_MAX),
            changed: Notify::new(),
        })
    }

    async fn work(&self, patience: Duration, undone: &mut Undone) -> anyhow::Result<()> {
        let stopped = stop_signal()?;
        print_stderr(format_args!(
            "cases {}, runners {}, slots {} each, files {:.1} MB",
            self.course.cases_left(),
            self.job.shape.runners,
            self.setup.slots,
            self.course.prepared.bundle.packed.len() as f64 / 1e6
        ));
        let outcome = tokio::select! {
            outcome = self.feed_runners() => outcome,
            outcome = self.oversee(patience) => outcome,
            never = pods::follow(self) => match never {},
            error = self.job.keep(self) => Err(error),
            error = meter::follow(self) => Err(error),
            error = stopped => Err(error),
        };
        self.course.screen.finish();
        if outcome.is_ok() && self.job.is_kept() {
            if let Err(error) = self.job.leave(self).await {
                undone.undone(
                    "the runners are not kept",
                    error,
                    "The next run starts new ones",
                );
            }
        } else if let Err(error) = self.job.delete(&self.client).await {
            undone.undone(
                "the runners are not deleted",
                error,
                "They end by themselves within a minute",
            );
        }
        outcome
    }

    /// Keeps a link to each running pod, until every case has its result.
    async fn feed_runners(&self) -> anyhow::Result<()> {
        let (mut links, mut linked) = (FuturesUnordered::new(), BTreeSet::new());
        while self.course.cases_left() > 0 {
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
    async fn oversee(&self, patience: Duration) -> anyhow::Result<()> {
        let mut waiting = Waiting::default();
        loop {
            sleep(SHOW_INTERVAL).await;
            let wait = Wait::new(Deadline::after(patience)).every(SHOW_INTERVAL);
            let works = wait
                .quietly()
                .until(async || match self.show(&mut waiting)? {
                    _ if self.working.get() > 0 => Ok(()),
                    reason if reason.is_empty() => not_yet("see `kubectl get events`"),
                    reason => not_yet(reason),
                });
            match works.await {
                Err(error) if error.is::<TimedOut>() => {
                    return Err(error).context("no runner has worked within --wait-timeout");
                }
                works => works?,
            }
        }
    }

    /// Returns why runners are missing, if that is known. Fails if the run must stop.
    fn show(&self, waiting: &mut Waiting) -> anyhow::Result<String> {
        self.course.screen.show(&self.progress());
        ensure!(
            !self.meter.as_ref().is_some_and(Meter::is_spent),
            "the machines have cost what --max-cost allows"
        );
        if self.working.get() >= self.job.shape.runners {
            self.trouble.take();
            return Ok(String::new());
        }
        let (pods, trouble) = (self.pods.borrow(), self.trouble.borrow());
        let reason = pods.wait_reason().unwrap_or(&trouble);
        let obstacle = pods.obstacle().filter(|_| !self.has_had_runner.get());
        if waiting.observe(reason, obstacle, Instant::now())? {
            let hint = if self.working.get() == 0 && self.lacks_cpu() {
                " Unless a pool grows or another run ends, try fewer --slots and --runners."
            } else {
                ""
            };
            self.course
                .screen
                .note(&format!("waiting for runners: {reason}{hint}"));
        }
        Ok(reason.to_owned())
    }

    fn lacks_cpu(&self) -> bool {
        let pods = self.pods.borrow();
        pods.wait_reason()
            .is_some_and(|reason| Obstacle::Insufficient.is_about("cpu", reason))
    }

    fn record(&self, node: &str, outcome: &Outcome) -> anyhow::Result<()> {
        self.course.record(node, outcome)?;
        if self.course.cases_left() == 0 {
            self.changed.notify_one();
        }
        Ok(())
    }

    fn cost(&self) -> Option<f64> {
        self.meter.as_ref().and_then(Meter::cost)
    }

    fn progress(&self) -> Value {
        self.course.progress(self.working.get(), self.cost())
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
