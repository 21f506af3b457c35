//! Runs a scenario with one seed and returns the result ([`RunResult`]).

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Once;
use std::time::Duration;

use tracing::Level;

use crate::measure::coverage::Coverage;
use crate::measure::figures::Figures;
use crate::measure::summary::wall_clock_now;
use crate::measure::timeline::Timeline;
use crate::measure::trace::Trace;
use crate::run::batch::Job;
use crate::run::driver::run;
use crate::run::scenarios::Scenario;
use crate::world::actions::Actions;
use crate::world::edges::EdgeBug;
use crate::world::{Plan, World};

/// The result of a run.
pub struct RunResult {
    /// Why the run failed; `None` if it passed.
    pub failure: Option<String>,
    /// The run's trace, one event per line; empty if no trace was recorded.
    pub lines: Vec<String>,
    /// What the run has played. Steps after a failure are missing.
    pub actions: Actions,
    /// The steps of a replayed list that were impossible when their turn came.
    pub skipped: Vec<String>,
    /// The choices of a replayed list that no step has asked for.
    pub unused: Vec<String>,
    /// What each machine did; empty if no trace was recorded.
    pub timeline: Timeline,
    /// Simulated time that passed.
    pub simulated: Duration,
    /// Real time that the run took.
    pub took: Duration,
    /// Coverage counters.
    pub coverage: Coverage,
    /// Measurements.
    pub figures: Figures,
}

/// Runs a scenario with a seed and records a trace. A panic anywhere in the simulation counts as a failure.
pub fn play(scenario: &Scenario, seed: u64) -> RunResult {
    let records_trace = true;
    play_with(scenario, seed, None, records_trace)
}

/// Like [`play`], but `actions` can replace those that are drawn from the seed, and the trace is optional. A
/// run without a trace is faster, and behaves in the same way.
pub fn play_with(
    scenario: &Scenario,
    seed: u64,
    actions: Option<&Actions>,
    records_trace: bool,
) -> RunResult {
    play_plan(scenario, &plan_with(scenario, seed, actions), records_trace)
}

fn plan_with(scenario: &Scenario, seed: u64, actions: Option<&Actions>) -> Plan {
    let plan = scenario.plan(seed);
    match actions {
        Some(actions) => plan.replaying(actions),
        None => plan,
    }
}

/// Runs a scenario with a bug in its simulated disks or runtimes, without a trace.
pub fn play_with_edge_bug(scenario: &Scenario, seed: u64, bug: EdgeBug) -> RunResult {
    let mut plan = scenario.plan(seed);
    plan.edge_bug = Some(bug);
    let records_trace = false;
    play_plan(scenario, &plan, records_trace)
}

/// Plays one run of a batch, without a trace.
pub fn play_job(job: &Job<'_>) -> RunResult {
    let mut plan = plan_with(job.scenario, job.seed, job.actions);
    plan.measures_outages = job.measures_outages;
    let records_trace = false;
    play_plan(job.scenario, &plan, records_trace)
}

/// Runs a scenario with this plan.
pub fn play_plan(scenario: &Scenario, plan: &Plan, records_trace: bool) -> RunResult {
    let started_at = wall_clock_now();
    install_panic_hook();
    REPEAT_COMMAND.set(repeat_command(scenario, plan.seed));
    let simulate = |trace: &Trace| {
        let world = World::new(plan, trace);
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            let result = run(&world, |world| scenario.play(world));
            result.err().map(|error| error.to_string())
        }));
        let failure = outcome.unwrap_or_else(|panic| {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
            Some(format!("panic: {}", text.unwrap_or("without a text")))
        });
        world.add_raft_events_to_coverage();
        (failure, world)
    };
    let ((failure, world), lines) = if records_trace {
        Trace::record(Level::DEBUG, simulate)
    } else {
        (simulate(&Trace::none()), Vec::new())
    };
    REPEAT_COMMAND.take();
    let (script, timeline) = (world.script(), std::mem::take(&mut *world.timeline()));
    RunResult {
        failure,
        lines,
        actions: Actions {
            schedule: plan.schedule.clone(),
            steps: script.played(),
        },
        skipped: script.skipped.clone(),
        unused: script.unused(),
        timeline,
        simulated: world.elapsed(),
        took: started_at.elapsed(),
        coverage: world.coverage(),
        figures: world.figures(),
    }
}

thread_local! {
    /// The command that repeats this thread's run; empty while the thread has no run.
    static REPEAT_COMMAND: RefCell<String> = const { RefCell::new(String::new()) };
}

/// In a release build, a panic aborts the process. For such builds, this installs a panic hook. Before the abort, the
/// hook prints the command that repeats the run.
fn install_panic_hook() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        if !cfg!(panic = "abort") {
            return;
        }
        let default_hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            default_hook(panic);
            let command = REPEAT_COMMAND.with_borrow(Clone::clone);
            if !command.is_empty() {
                eprintln!("FAILED: panic\nrepeat it with: {command}");
            }
        }));
    });
}

/// The command that repeats a run.
pub fn repeat_command(scenario: &Scenario, seed: u64) -> String {
    let name = scenario.name;
    format!(
        "cargo run --profile sim -p sim -- run --scenario {name} --seed {seed} --trace {name}-{seed}.trace"
    )
}

/// The first difference of two traces: the line number (counted from 1), the line of the first trace, and the line of
/// the second. A line is `None` if its trace has ended.
pub type Divergence = (usize, Option<String>, Option<String>);

/// Finds the first line in which two traces differ.
pub fn divergence(first: &[String], second: &[String]) -> Option<Divergence> {
    let line_count = first.len().max(second.len());
    let index = (0..line_count).find(|index| first.get(*index) != second.get(*index))?;
    Some((
        index + 1,
        first.get(index).cloned(),
        second.get(index).cloned(),
    ))
}
