//! Runs the simulation of the consensus core for one seed. A run has a phase with faults, and then a phase in which the
//! cluster must recover.

use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Once;
use std::time::Duration;

use super::checkers::Violation;
use super::coverage::Coverage;
use super::trace::Sink;
use super::world::World;

/// A run that violated a property, i.e. a rule that a checker enforces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// Its seed.
    pub seed: u64,
    /// The violated property.
    pub violation: Violation,
    /// Simulated time of the violation.
    pub at: Duration,
}

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// Why it failed, if it did.
    pub failure: Option<Failure>,
    /// How often each fault and each branch of the protocol happened.
    pub coverage: Coverage,
    /// Simulated time.
    pub simulated: Duration,
    /// Time from the last fault until everything worked.
    pub recovered_in: Duration,
    /// Number of steps that the consensus cores made.
    pub steps: u64,
}

/// If an assertion in the consensus core fails, the run reports a violation under this property name.
pub const ASSERTION_PROPERTY: &str = "assertion";

thread_local! {
    static RUNNING_SEED: Cell<Option<u64>> = const { Cell::new(None) };
    static PANIC_MESSAGE: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Runs the simulation for one seed. If there is a `sink`, it gets one line of text for each event of the run.
pub fn play(seed: u64, sink: Option<Sink>) -> Outcome {
    run(&mut World::new(seed, sink), seed)
}

/// Like [`play`], but the run continues after violations. Returns the first violation of each property, independently
/// of the other properties.
///
/// Checkers change nothing, so the same events happen as in [`play`]. Only a failed assertion ends the run early.
pub fn play_to_end(seed: u64) -> Vec<Violation> {
    let mut world = World::new(seed, None);
    world.verdicts.should_continue = true;
    run(&mut world, seed);
    world.verdicts.violations
}

fn run(world: &mut World, seed: u64) -> Outcome {
    install_panic_hook();
    RUNNING_SEED.set(Some(seed));
    let recovered_in = catch_unwind(AssertUnwindSafe(|| {
        world.run_until(world.parameters.fault_duration);
        world.wait_until_healthy()
    }));
    RUNNING_SEED.set(None);
    if recovered_in.is_err() {
        let text = PANIC_MESSAGE
            .take()
            .unwrap_or_else(|| "without a text".into());
        world.fail(ASSERTION_PROPERTY, text);
    }
    let at = world.now;
    Outcome {
        failure: world.failure.take().map(|violation| Failure {
            seed,
            violation,
            at,
        }),
        coverage: std::mem::take(&mut world.coverage),
        simulated: at,
        recovered_in: recovered_in.unwrap_or_default(),
        steps: world.steps,
    }
}

/// The command that repeats a run.
pub fn repeat_command(seed: u64) -> String {
    format!("cargo run --release -p sim -- core --seed {seed} --runs 1 --trace")
}

/// Saves the message of a panic, such as a failed assertion of the core, so that the run can report it. If panics abort
/// the process, as in a release build, the hook also prints the seed.
fn install_panic_hook() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let default_hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            let Some(seed) = RUNNING_SEED.get() else {
                return default_hook(panic);
            };
            PANIC_MESSAGE.set(Some(panic.to_string().replace('\n', " ")));
            if cfg!(panic = "abort") {
                eprintln!(
                    "core seed {seed} FAILED: {panic}\nrepeat it with: {}",
                    repeat_command(seed)
                );
            }
        }));
    });
}

/// Describes a failure, with the command that repeats it.
pub fn describe(failure: &Failure) -> String {
    let Failure {
        seed,
        violation,
        at,
    } = failure;
    let command = repeat_command(*seed);
    format!(
        "core seed {seed} FAILED after {:.3} simulated seconds: {}: {}\nrepeat it with: {command}",
        at.as_secs_f64(),
        violation.property,
        violation.text
    )
}
