//! What `sim run` and `sim explore` do with a run that has failed: play it again, shrink it, and write it down.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use sim::measure::page::Page;
use sim::run::minimise::minimise;
use sim::run::play::{RunResult, play_with, repeat_command};
use sim::run::scenarios::Scenario;
use sim::world::actions::Actions;

/// The option that replays a list, if there is one.
pub fn actions_option(actions: Option<&Actions>) -> String {
    actions.map_or_else(String::new, |actions| {
        format!(
            " --actions '{}'",
            actions.to_string().replace('\'', r"'\''")
        )
    })
}

/// Plays a failed run again, with a trace.
pub fn trace_failure(
    scenario: &Scenario,
    seed: u64,
    actions: Option<&Actions>,
) -> Result<RunResult> {
    let records_trace = true;
    let run = play_with(scenario, seed, actions, records_trace);
    ensure!(
        run.failure.is_some(),
        "{} {seed} failed, and does not when it is played again: the simulation is not deterministic",
        scenario.name
    );
    Ok(run)
}

/// Returns the traced run of the fewest of `actions` that still fail. Tells `report` each list and whether it fails.
pub fn shrink(
    scenario: &Scenario,
    seed: u64,
    actions: &Actions,
    report: impl Fn(&Actions, bool),
) -> Result<RunResult> {
    let smallest = minimise(actions, |list| {
        let records_trace = false;
        let fails = play_with(scenario, seed, Some(list), records_trace)
            .failure
            .is_some();
        report(list, fails);
        fails
    });
    trace_failure(scenario, seed, Some(&smallest))
}

/// Writes a traced run as an HTML page.
pub fn write_page(path: &Path, scenario: &Scenario, seed: u64, run: &RunResult) -> Result<()> {
    let title = &format!("{} {seed}", scenario.name);
    let command = &(repeat_command(scenario, seed) + &actions_option(Some(&run.actions)));
    write_file(
        path,
        &Page {
            title,
            command,
            run,
        }
        .to_string(),
    )
}

/// The error names the file.
pub fn write_file(path: &Path, text: &str) -> Result<()> {
    std::fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}
