//! The command's side of one runner: sends it the bundle and cases, and saves what comes back.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use anyhow::{anyhow, ensure};
use bytes::Bytes;
use kagero_backoff::Backoff;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::Run;
use super::course::BuildFailed;
use super::queue::Hand;
use super::stream::{self, Loss, Reader, Writer};
use crate::protocol::{Order, Outcome, Report, SCORE_RULE_REVISION, VERSION, encode};
use crate::runner::command_line;

/// A runner without work waits this long for the cases of a lost one. Then it frees its machine.
const IDLE_MAX: Duration = Duration::from_secs(15);
/// How often a runner with a free slot looks for cases that came back.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);
/// The first attempt may come before the runner listens.
const RECONNECT_MIN: Duration = Duration::from_millis(50);
const RECONNECT_MAX: Duration = Duration::from_secs(2);
const BACKOFF: Backoff = Backoff::new(RECONNECT_MIN, RECONNECT_MAX);
const WRITE_BYTES: usize = 256 << 10;
/// A lost machine falls silent once. If a runner comes back and does so more often without a result, its cases are to blame.
const SILENCES_MAX: u32 = 3;

#[derive(Clone, Copy, PartialEq)]
enum Stage {
    Starting,
    Working,
    Dismissed,
}

struct Link<'a> {
    run: &'a Run,
    pod: &'a str,
    node: &'a str,
    hand: RefCell<Hand>,
    stage: Cell<Stage>,
    /// Told of each report after which the runner may take more.
    has_room: Notify,
    has_results: Cell<bool>,
}

/// Keeps a stream to the pod for as long as that runs.
pub async fn keep(run: &Run, pod: &str, node: &str) -> anyhow::Result<()> {
    let (mut pause, mut silences) = (RECONNECT_MIN, 0);
    while run.pods.borrow().runs(pod) {
        let link = Link {
            run,
            pod,
            node,
            hand: RefCell::default(),
            stage: Cell::new(Stage::Starting),
            has_room: Notify::new(),
            has_results: Cell::new(false),
        };
        let Err(loss) = link.converse().await;
        if link.has_results.get() {
            silences = 0;
        }
        let (reason, has_died) = match loss {
            Loss::Silent(reason) => {
                silences += u32::from(!link.hand.borrow().is_empty());
                (reason, silences > SILENCES_MAX)
            }
            Loss::Cut(reason) => (reason, false),
            Loss::Died(reason) => (reason, true),
            Loss::Broken(problem) => {
                link.give_back(&problem, false)?;
                let mut pods = run.pods.borrow_mut();
                pods.give_up(pod);
                ensure!(
                    pods.any_may_work(),
                    "no runner can work; on {node}: {problem}"
                );
                break;
            }
            Loss::Fatal(error) => return Err(error),
        };
        match link.stage.get() {
            Stage::Starting => drop(
                run.trouble
                    .replace(format!("the runner on {node}: {reason}")),
            ),
            Stage::Working => link.give_back(&reason, has_died)?,
            Stage::Dismissed => {}
        }
        sleep(pause).await;
        pause = BACKOFF.after(pause);
    }
    Ok(())
}

/// A warning, if a node runs more cases than it has cores. On two threads of one core, neither case sees a wait.
fn sharing(node: &str, cases: usize, cores: Option<usize>) -> Option<String> {
    let cores = cores.filter(|cores| cases > *cores)?;
    Some(format!(
        "warning: on {node}, {cases} cases at once share {cores} cores, so each is slower; lower --slots or --runners if time matters"
    ))
}

/// Once the line has worked on a runner, its failure on another is that runner's trouble.
fn build_loss(failure: String, has_worked: bool) -> Loss {
    let failure = BuildFailed(failure);
    if has_worked {
        Loss::Broken(failure.to_string())
    } else {
        Loss::Fatal(anyhow!(failure))
    }
}

impl Link<'_> {
    fn enter(&self, stage: Stage) {
        let was_working = self.stage.replace(stage) == Stage::Working;
        let working = &self.run.working;
        working
            .set(working.get() + usize::from(stage == Stage::Working) - usize::from(was_working));
    }

    fn give_back(&self, reason: &str, has_died: bool) -> anyhow::Result<()> {
        self.enter(Stage::Starting);
        let hand = self.hand.take();
        let (node, count) = (self.node, hand.len());
        self.run.course.screen.note(&format!(
            "lost a runner on {node}, with {count} unfinished cases: {reason}"
        ));
        let failed = self.run.course.queue.borrow_mut().take_back(hand, has_died);
        for index in failed {
            let reason = "each runner died of it or fell silent, probably out of memory";
            self.run
                .record(node, &Outcome::lost(index, reason.to_owned()))?;
        }
        Ok(())
    }

    async fn converse(&self) -> Result<std::convert::Infallible, Loss> {
        let run = self.run;
        let path = format!("{}/{}", run.job.pods_path(), self.pod);
        let relay = command_line("relay", run.setup.has_image);
        let (mut reader, mut writer) = stream::open(&run.client, &path, &relay).await?;
        let Report::Hello {
            version: VERSION,
            has_bundle,
            revision,
            cores,
        } = reader.next().await?
        else {
            return Err(Loss::Fatal(anyhow!(
                "node {} has another version of Kagero: use the same here",
                self.node
            )));
        };
        if let Some(flag) = run.setup.unknown_to(revision) {
            return Err(Loss::Fatal(anyhow!(
                "node {} is too old for {flag}: upgrade it, or see --node-selector",
                self.node
            )));
        }
        if revision < SCORE_RULE_REVISION
            && run.setup.score.is_some()
            && !run.has_warned_of_age.replace(true)
        {
            run.course.screen.note(&format!(
                "warning: node {} has an older Kagero, on which a solver's score can overrule its tester's: upgrade it, or see --node-selector",
                self.node
            ));
        }
        self.check_cores(cores);
        let sending = async {
            match self.send(&mut writer, has_bundle).await {
                Err(Loss::Fatal(error)) => Err(Loss::Fatal(error)),
                // The reader knows better why a stream has ended, and results may still be on their way.
                _ => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            loss = self.receive(&mut reader) => loss,
            loss = sending => loss,
        }
    }

    fn check_cores(&self, cores: Option<usize>) {
        let (run, pods) = (self.run, self.run.pods.borrow());
        let runners = pods.running().filter(|(_, node)| *node == self.node);
        if let Some(warning) = sharing(self.node, runners.count() * run.setup.slots, cores)
            && !run.has_warned_of_cores.replace(true)
        {
            run.course.screen.note(&warning);
        }
    }

    async fn receive(&self, reader: &mut Reader) -> Result<std::convert::Infallible, Loss> {
        loop {
            match reader.next().await? {
                Report::Alive => continue,
                Report::Ready => {
                    self.run.has_had_runner.set(true);
                    self.enter(Stage::Working);
                }
                Report::Finished(outcome) if self.hand.borrow_mut().remove(&outcome.index) => {
                    self.has_results.set(true);
                    self.run.record(self.node, &outcome).map_err(Loss::Fatal)?;
                }
                Report::Leaving => return Err(Loss::Cut("its pod was stopped".to_owned())),
                Report::Broken(problem) => return Err(Loss::Broken(problem)),
                Report::BuildFailed(failure) => {
                    return Err(build_loss(failure, self.run.has_had_runner.get()));
                }
                Report::Hello { .. } | Report::Finished(_) => {
                    return Err(Loss::Cut("it answered what was not asked".to_owned()));
                }
            }
            self.has_room.notify_one();
        }
    }

    async fn send(&self, writer: &mut Writer, has_bundle: bool) -> Result<(), Loss> {
        let run = self.run;
        let mut flush = async |bytes: &mut Vec<u8>| {
            let sent = writer.send(&std::mem::take(bytes)).await;
            sent.map_err(|error| Loss::Cut(error.to_string()))
        };
        let mut bytes = Vec::new();
        let mut rest = if has_bundle {
            Bytes::new()
        } else {
            run.course.prepared.bundle.packed.clone()
        };
        let turn = run.uploads.acquire_many((!has_bundle).into()).await;
        while !rest.is_empty() {
            encode(
                &Order::BundlePiece(rest.split_to(rest.len().min(WRITE_BYTES))),
                &mut bytes,
            );
            flush(&mut bytes).await?;
        }
        encode(&Order::Start(run.setup.clone()), &mut bytes);
        flush(&mut bytes).await?;
        // Runners build side by side.
        let turn = run.setup.build.is_none().then_some(turn);
        self.has_room.notified().await;
        drop(turn);
        let mut busy_at = Instant::now();
        loop {
            if !self.hand.borrow().is_empty() {
                busy_at = Instant::now();
            }
            self.deal(&mut bytes).map_err(Loss::Fatal)?;
            if !bytes.is_empty() {
                flush(&mut bytes).await?;
                busy_at = Instant::now();
            } else if busy_at.elapsed() > IDLE_MAX && !run.job.is_kept() {
                self.enter(Stage::Dismissed);
                encode(&Order::Quit, &mut bytes);
                return flush(&mut bytes).await;
            } else {
                let _ = timeout(LOOK_INTERVAL, self.has_room.notified()).await;
            }
        }
    }

    /// Encodes the next cases.
    fn deal(&self, bytes: &mut Vec<u8>) -> anyhow::Result<()> {
        let run = self.run;
        let (mut queue, mut hand) = (run.course.queue.borrow_mut(), self.hand.borrow_mut());
        let slots = run.setup.slots;
        let mean_seconds = run.course.summary.borrow().mean_seconds();
        let size = queue.hand_size(
            slots,
            run.job.shape.runners,
            mean_seconds,
            run.course.prepared.largest_input_bytes,
        );
        // Short cases go in bunches, because a message costs about as much as such a case.
        if hand.len() > (size / 2).max(2 * slots) || !run.pods.borrow().runs(self.pod) {
            return Ok(());
        }
        while bytes.len() < WRITE_BYTES
            && let Some(index) = queue.deal(&mut hand, size)
        {
            encode(&Order::Case(run.course.case(index)?), bytes);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_build_ends_the_run_only_if_none_has_worked() {
        let loss = |has_worked| build_loss("exit code 137".to_owned(), has_worked);
        assert!(matches!(loss(false), Loss::Fatal(error) if error.is::<BuildFailed>()));
        assert!(matches!(loss(true), Loss::Broken(problem) if problem.contains("137")));
    }

    #[test]
    fn more_cases_than_cores_get_a_warning() {
        let warning = sharing("n1", 4, Some(2)).unwrap();
        assert!(warning.contains("on n1, 4 cases at once share 2 cores"));
        assert_eq!(
            (sharing("n1", 2, Some(2)), sharing("n1", 4, None)),
            (None, None)
        );
    }
}
