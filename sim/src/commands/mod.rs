//! The commands of `sim` that run seeds.

pub mod bench_core;
pub mod core;
pub mod explore;
mod failures;
pub mod measure;
pub mod repeat;
pub mod run;

use std::io::Write as _;

use anyhow::Result;
use indicatif::{ProgressBar, ProgressStyle};
use sim::run::scenarios::{ALL, Scenario, find};

/// How many lines of a failed run's trace are printed.
const TAIL_LINES: usize = 40;

/// Parses a scenario's name.
pub fn parse_scenario(name: &str) -> Result<&'static Scenario, String> {
    find(name).ok_or_else(|| {
        let names: Vec<&str> = ALL.iter().map(|scenario| scenario.name).collect();
        format!("there are {}", names.join(", "))
    })
}

/// Number of parallel runs: as requested, or one per processor.
fn parallel_jobs(requested: Option<usize>) -> usize {
    requested
        .unwrap_or_else(|| std::thread::available_parallelism().map_or(1, std::num::NonZero::get))
}

/// The progress bar for a batch of `length` runs.
fn progress_bar(length: usize) -> ProgressBar {
    let bar = ProgressBar::new(length as u64);
    let template = "{bar:30.cyan} {pos}/{len} {msg} {elapsed} (left: {eta})";
    let style = ProgressStyle::with_template(template);
    bar.set_style(style.expect("the template names known fields"));
    bar
}

/// Prints the name and description of each scenario. Returns `true`, which `main` turns into the exit code 0.
pub fn list() -> Result<bool> {
    let mut out = std::io::stdout().lock();
    for scenario in ALL {
        writeln!(out, "{:<17} {}", scenario.name, scenario.description)?;
    }
    Ok(true)
}
