//! `sim core`: simulates only the consensus core and the store. Prints either the timeline of one seed, or the coverage
//! of many seeds: how often each fault and each branch of the protocol happened.
//!
//! This file reads the wall clock to show the speed. The runs themselves never read that clock.

use std::io::{IsTerminal as _, Write as _};
use std::sync::Mutex;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use sim::core::batch::{self, Batch, FULL_COVERAGE_RUNS_MIN};
use sim::core::coverage::Kind;
use sim::core::{Outcome, describe, play};
use sim::measure::summary::{Summary, wall_clock_now};

/// How often progress is printed.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// Run seeds of the core tier: only consensus core and store, thousands of clusters per minute.
#[derive(Args)]
pub struct CoreArgs {
    /// Number of seeds, counted from --seed.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..))]
    runs: u64,
    /// First seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of threads; does not change the results. Default: one per processor.
    #[arg(long)]
    threads: Option<usize>,
    /// Print the timeline of the first seed, and run no other seed.
    #[arg(long)]
    trace: bool,
}

/// Runs the chosen seeds; returns whether all runs passed.
pub fn run(args: &CoreArgs) -> Result<bool> {
    if args.trace {
        return print_trace(args.seed);
    }
    let threads = args
        .threads
        .unwrap_or_else(|| std::thread::available_parallelism().map_or(1, std::num::NonZero::get));
    let began = wall_clock_now();
    let last_printed_at = Mutex::new(began);
    let is_terminal = std::io::stderr().is_terminal();
    let print_progress = |finished_runs: u64| {
        let mut last_printed_at = last_printed_at
            .lock()
            .expect("no holder of the lock panics");
        if is_terminal && last_printed_at.elapsed() >= PROGRESS_INTERVAL {
            *last_printed_at = wall_clock_now();
            let runs_per_minute = per_minute(finished_runs, began.elapsed());
            eprint!(
                "\r{finished_runs} of {} runs, {runs_per_minute:.0} per minute ",
                args.runs
            );
        }
    };
    let seeds = args.seed..args.seed.saturating_add(args.runs);
    let batch = batch::run(seeds, threads, &print_progress);
    if is_terminal {
        // Erases the progress line.
        eprint!("\r\x1b[K");
    }
    print_report(args, &batch, began.elapsed())
}

fn per_minute(runs: u64, took: Duration) -> f64 {
    runs as f64 * 60.0 / took.as_secs_f64().max(1e-9)
}

fn print_report(args: &CoreArgs, batch: &Batch, took: Duration) -> Result<bool> {
    let mut out = std::io::stdout().lock();
    for (kind, title) in [(Kind::Fault, "faults"), (Kind::Branch, "branches")] {
        writeln!(out, "{title}")?;
        let rows = batch.coverage.rows();
        for (_, _, description, count) in rows.filter(|(_, row_kind, ..)| *row_kind == kind) {
            writeln!(out, "{count:>14}  {description}")?;
        }
    }
    writeln!(
        out,
        "{} runs, {} steps in {:.1} s: {:.0} runs per minute; recovered within {} ms",
        batch.runs,
        batch.steps,
        took.as_secs_f64(),
        per_minute(batch.runs, took),
        batch.longest_recovery.as_millis()
    )?;
    let missing_coverage = batch.missing_coverage();
    if !missing_coverage.is_empty() {
        writeln!(
            out,
            "FAILED: after {FULL_COVERAGE_RUNS_MIN} runs or more, never: {missing_coverage:?}"
        )?;
    }
    if let Some(failure) = &batch.failure {
        writeln!(out, "{}", describe(failure))?;
    }
    let failed = u64::from(batch.failure.is_some());
    let summary = Summary {
        first_seed: args.seed,
        seeds: args.runs,
        passed: batch.runs - failed,
        failed,
        simulated: batch.simulated,
        took,
    };
    writeln!(out, "core: {summary}")?;
    Ok(batch.failure.is_none() && missing_coverage.is_empty())
}

fn print_trace(seed: u64) -> Result<bool> {
    let print_line = |line: &str| println!("{line}");
    let Outcome {
        failure,
        recovered_in,
        ..
    } = play(seed, Some(Box::new(print_line)));
    let mut out = std::io::stdout().lock();
    match &failure {
        Some(failure) => writeln!(out, "{}", describe(failure))?,
        None => writeln!(
            out,
            "core seed {seed} passed; recovered in {recovered_in:?}"
        )?,
    }
    Ok(failure.is_none())
}
