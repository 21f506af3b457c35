//! Runs one seed of a scenario and returns the result ([`Played`]).

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Once;
use std::time::Duration;

use tracing::Level;

use crate::measure::coverage::Coverage;
use crate::measure::figures::Figures;
use crate::measure::summary::wall;
use crate::measure::trace::Trace;
use crate::run::batch::Job;
use crate::run::driver::run;
use crate::run::scenarios::Scenario;
use crate::world::faults::Schedule;
use crate::world::{Plan, World};

/// The result of a run.
pub struct Played {
    /// Why it failed, if it did.
    pub failure: Option<String>,
    /// Its trace, one event per line; empty if it was not recorded.
    pub lines: Vec<String>,
    /// Simulated time that passed.
    pub simulated: Duration,
    /// Real time that it took.
    pub took: Duration,
    /// Coverage counters.
    pub coverage: Coverage,
    /// Measurements.
    pub figures: Figures,
}

/// Runs a scenario with a seed and records a trace. A panic anywhere in the simulation counts as a failure.
pub fn play(scenario: &Scenario, seed: u64) -> Played {
    play_with(scenario, seed, None, true)
}

/// Like [`play`], but with another schedule, or without a trace, which is faster. Recording does not change the run.
pub fn play_with(
    scenario: &Scenario,
    seed: u64,
    schedule: Option<&Schedule>,
    traced: bool,
) -> Played {
    let mut plan = scenario.plan(seed);
    if let Some(schedule) = schedule {
        plan.schedule = schedule.clone();
    }
    play_plan(scenario, &plan, traced)
}

/// One run of a batch, without a trace.
pub fn play_job(job: &Job<'_>) -> Played {
    let mut plan = job.scenario.plan(job.seed);
    plan.probed = job.probed;
    if let Some(schedule) = job.schedule {
        plan.schedule = schedule.clone();
    }
    play_plan(job.scenario, &plan, false)
}

fn play_plan(scenario: &Scenario, plan: &Plan, traced: bool) -> Played {
    let began = wall();
    install_panic_hook();
    REPEAT_COMMAND.set(command(scenario, plan.seed));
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
    let ((failure, world), lines) = if traced {
        Trace::record(Level::DEBUG, simulate)
    } else {
        (simulate(&Trace::none()), Vec::new())
    };
    REPEAT_COMMAND.take();
    Played {
        failure,
        lines,
        simulated: world.elapsed(),
        took: began.elapsed(),
        coverage: world.coverage(),
        figures: world.figures(),
    }
}

thread_local! {
    /// The command that repeats this thread's run; empty if it runs nothing.
    static REPEAT_COMMAND: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Prints the command that repeats the run before a panic ends the process, as it does in a release build.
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
pub fn command(scenario: &Scenario, seed: u64) -> String {
    let name = scenario.name;
    format!(
        "cargo run --profile sim -p sim -- run --scenario {name} --seed {seed} --trace {name}-{seed}.trace"
    )
}

/// The first difference of two traces: the line's number from 1, and both lines (`None` where a trace has ended).
pub type Divergence = (usize, Option<String>, Option<String>);

/// Compares two traces byte for byte.
pub fn divergence(first: &[String], second: &[String]) -> Option<Divergence> {
    let longest = first.len().max(second.len());
    let at = (0..longest).find(|at| first.get(*at) != second.get(*at))?;
    Some((at + 1, first.get(at).cloned(), second.get(at).cloned()))
}
