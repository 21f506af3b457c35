//! `sim run`: runs scenarios with many seeds, and prints the progress, the coverage counters, and for each failure the
//! command that repeats it.

use std::collections::BTreeMap;
use std::io::{IsTerminal as _, Write as _};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;
use indicatif::ProgressBar;
use sim::measure::coverage::Coverage;
use sim::measure::summary::{Summary, wall};
use sim::run::batch::{Job, play_all};
use sim::run::minimise::minimise;
use sim::run::play::{Played, command, play_with};
use sim::run::scenarios::{ALL, COVERING_SEEDS, Scenario};
use sim::world::faults::Schedule;

use super::{TAIL_LINES, bar, parallel_jobs, scenario};

/// Without a progress bar, larger batches print their progress in steps of this many percent.
const PROGRESS_STEP_PERCENT: usize = 5;
/// Batches of at most this size print one line per run.
const LISTED_RUNS_MAX: usize = 50;
/// A batch ends after this many failures, because more of them show nothing new.
const FAILURES_MAX: usize = 10;

/// Arguments of `sim run`.
#[derive(Args)]
pub struct Run {
    /// Scenario; repeat the option for several. Default: all.
    #[arg(long, value_parser = scenario)]
    scenario: Vec<&'static Scenario>,
    /// First seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of seeds, counted from --seed.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// Number of parallel runs. Default: one per processor.
    #[arg(long, value_name = "N")]
    jobs: Option<usize>,
    /// Faults that replace those drawn from the seed: `12340 lose leader 8200 single; …` (see --minimise).
    #[arg(long, value_name = "FAULTS")]
    schedule: Option<Schedule>,
    /// Shrink the schedule of the first failed run to the faults that it needs to fail.
    #[arg(long)]
    minimise: bool,
    /// Write the trace of the first failed run to this file; if none fails, that of the last seed.
    #[arg(long, value_name = "FILE")]
    trace: Option<PathBuf>,
    /// Print every run's trace.
    #[arg(short, long)]
    verbose: bool,
}

/// The combined results of all runs.
#[derive(Default)]
struct Totals {
    runs: usize,
    simulated: Duration,
    took: Duration,
    failed: Vec<(&'static Scenario, u64, String)>,
    /// Coverage by scenario, because each scenario must reach its own branches.
    coverage: BTreeMap<&'static str, Coverage>,
}

impl Run {
    fn scenarios(&self) -> Vec<&'static Scenario> {
        if self.scenario.is_empty() {
            ALL.iter().collect()
        } else {
            self.scenario.clone()
        }
    }

    /// Checks combinations of options, which the parsers of single options cannot check.
    pub fn check(&self) -> Result<(), String> {
        if self.schedule.is_some() {
            let has_fixed_faults =
                |scenario: &&Scenario| scenario.plan(self.seed).schedule.is_empty();
            if let Some(scenario) = self.scenarios().into_iter().find(has_fixed_faults) {
                return Err(format!(
                    "--schedule: {} injects fixed faults; only scenarios with random faults accept a schedule",
                    scenario.name
                ));
            }
        }
        if let Some(path) = &self.trace {
            let created = std::fs::File::create(path);
            created
                .map_err(|error| format!("--trace: cannot write {}: {error}", path.display()))?;
        }
        Ok(())
    }
}

/// Runs the chosen scenarios; returns whether all runs passed.
pub fn run(run: &Run) -> Result<bool> {
    let scenarios = run.scenarios();
    let schedule = run.schedule.as_ref();
    let seeds = run.seed..run.seed.saturating_add(run.seeds);
    let jobs: Vec<Job<'_>> = scenarios
        .iter()
        .flat_map(|scenario| {
            seeds.clone().map(|seed| Job {
                scenario,
                seed,
                schedule,
                probed: false,
            })
        })
        .collect();
    let totals = play(run, &jobs)?;
    let mut has_passed = totals.failed.is_empty();
    let last = jobs.last().map(|job| (job.scenario, job.seed));
    let first_failed = totals
        .failed
        .first()
        .map(|(scenario, seed, _)| (*scenario, *seed));
    if let Some((scenario, seed)) = first_failed {
        explain_failure(run, scenario, seed)?;
    } else if let (Some(_), Some((scenario, seed))) = (&run.trace, last) {
        write_trace(run, &play_with(scenario, seed, schedule, true))?;
    }
    print_summary(run, &scenarios, &totals)?;
    // With an explicit schedule, a scenario is not required to reach its coverage counters.
    if run.schedule.is_none() && run.seeds >= COVERING_SEEDS {
        has_passed &= check_coverage(run, &scenarios, &totals);
    }
    Ok(has_passed)
}

/// Prints the required coverage counters that each scenario did not reach. Returns true if none is missing.
fn check_coverage(run: &Run, scenarios: &[&'static Scenario], totals: &Totals) -> bool {
    let mut is_covered = true;
    for scenario in scenarios {
        let missing = totals
            .coverage_of(scenario)
            .missing(scenario.covers.iter().copied())
            .join(", ");
        if !missing.is_empty() {
            is_covered = false;
            println!(
                "{}: in {} seeds never happened: {missing}",
                scenario.name, run.seeds
            );
        }
    }
    is_covered
}

fn play(run: &Run, jobs: &[Job<'_>]) -> Result<Totals> {
    let bar = std::io::stderr().is_terminal().then(|| bar(jobs.len()));
    let began = wall();
    let mut totals = Totals::default();
    let mut print_error = None;
    play_all(jobs, parallel_jobs(run.jobs), |job, played| {
        totals.add(job, &played);
        let result = report(run, job, &played, jobs.len(), &totals, bar.as_ref());
        print_error = result.err();
        print_error.is_none() && totals.failed.len() < FAILURES_MAX
    });
    if let Some(bar) = bar {
        bar.finish_and_clear();
    }
    totals.took = began.elapsed();
    print_error.map_or(Ok(totals), Err)
}

impl Totals {
    fn add(&mut self, job: &Job<'_>, played: &Played) {
        self.runs += 1;
        self.simulated += played.simulated;
        let coverage = self.coverage.entry(job.scenario.name).or_default();
        coverage.merge(&played.coverage);
        if let Some(failure) = &played.failure {
            self.failed.push((job.scenario, job.seed, failure.clone()));
        }
    }

    /// The coverage of a scenario's runs.
    fn coverage_of(&self, scenario: &Scenario) -> Coverage {
        let coverage = self.coverage.get(scenario.name);
        coverage.cloned().unwrap_or_default()
    }

    /// The coverage of all runs.
    fn total_coverage(&self) -> Coverage {
        let mut total_coverage = Coverage::default();
        self.coverage
            .values()
            .for_each(|coverage| total_coverage.merge(coverage));
        total_coverage
    }

    fn faults(&self) -> u64 {
        self.coverage
            .values()
            .map(|coverage| coverage.sum("fault"))
            .sum()
    }

    fn progress_message(&self) -> String {
        format!(
            "{:.2} h simulated, {} faults, {} failed",
            self.simulated.as_secs_f64() / 3_600.0,
            self.faults(),
            self.failed.len()
        )
    }
}

/// Prints the result of one run.
fn report(
    run: &Run,
    job: &Job<'_>,
    played: &Played,
    total_runs: usize,
    totals: &Totals,
    bar: Option<&ProgressBar>,
) -> Result<()> {
    let (name, seed) = (job.scenario.name, job.seed);
    let (simulated, real) = (played.simulated.as_secs_f64(), played.took.as_secs_f64());
    let mut text = Vec::new();
    if run.verbose {
        let traced = play_with(job.scenario, seed, job.schedule, true);
        for line in &traced.lines {
            writeln!(text, "{line}")?;
        }
    }
    if let Some(failure) = &played.failure {
        writeln!(
            text,
            "{name} {seed}: FAILED after {simulated:.1} s: {failure}"
        )?;
        writeln!(
            text,
            "repeat it with: {}{}",
            command(job.scenario, seed),
            schedule_option(job.schedule)
        )?;
    } else if total_runs <= LISTED_RUNS_MAX && bar.is_none() {
        writeln!(
            text,
            "{name} {seed}: held ({simulated:.1} s in {real:.2} s)"
        )?;
    }
    let text = String::from_utf8(text).context("the report is not UTF-8")?;
    if let Some(bar) = bar {
        bar.suspend(|| print!("{text}"));
        bar.set_message(totals.progress_message());
        bar.inc(1);
    } else {
        print!("{text}");
        let step = |runs: usize| runs * 100 / PROGRESS_STEP_PERCENT / total_runs.max(1);
        if total_runs > LISTED_RUNS_MAX && step(totals.runs) != step(totals.runs - 1) {
            eprintln!(
                "{}/{total_runs}: {}",
                totals.runs,
                totals.progress_message()
            );
        }
    }
    Ok(())
}

fn schedule_option(schedule: Option<&Schedule>) -> String {
    schedule.map_or_else(String::new, |schedule| format!(" --schedule '{schedule}'"))
}

/// Runs a failed seed again with a trace, prints the trace's end, and shrinks the schedule if requested.
fn explain_failure(run: &Run, scenario: &'static Scenario, seed: u64) -> Result<()> {
    let schedule = run.schedule.as_ref();
    let traced = play_with(scenario, seed, schedule, true);
    ensure!(
        traced.failure.is_some(),
        "{} {seed} failed, and does not when it is traced: the simulation is not deterministic",
        scenario.name
    );
    write_trace(run, &traced)?;
    if !run.verbose {
        for line in &traced.lines[traced.lines.len().saturating_sub(TAIL_LINES)..] {
            println!("{line}");
        }
    }
    if !run.minimise {
        return Ok(());
    }
    let drawn = schedule.map_or_else(|| scenario.plan(seed).schedule, Clone::clone);
    let mut tries = 0_u64;
    let smallest = minimise(&drawn, |smaller| {
        tries += 1;
        let fails = play_with(scenario, seed, Some(smaller), false)
            .failure
            .is_some();
        eprintln!(
            "try {tries}: {} faults, {}",
            smaller.len(),
            if fails { "fails" } else { "holds" }
        );
        fails
    });
    let failure = play_with(scenario, seed, Some(&smallest), false).failure;
    println!("{} of {} faults are needed:", smallest.len(), drawn.len());
    for planned in smallest.faults() {
        println!("  {planned}");
    }
    println!("with them: {}", failure.unwrap_or_default());
    println!(
        "repeat it with: {}{}",
        command(scenario, seed),
        schedule_option(Some(&smallest))
    );
    Ok(())
}

/// Prints the coverage of all runs and, if there are several scenarios, the faults of each. The last line is the
/// summary that `tests/run` parses.
fn print_summary(run: &Run, scenarios: &[&'static Scenario], totals: &Totals) -> Result<()> {
    let mut out = std::io::stdout().lock();
    write!(out, "{}", totals.total_coverage())?;
    if scenarios.len() > 1 {
        for scenario in scenarios {
            writeln!(out, "{}", fault_summary(scenario, totals))?;
        }
    }
    for (scenario, seed, failure) in &totals.failed {
        let first = failure.lines().next().unwrap_or_default();
        writeln!(out, "failed: {} {seed}: {first}", scenario.name)?;
    }
    let name = match scenarios {
        [one] => one.name.to_owned(),
        selected if selected.len() == ALL.len() => "every scenario".to_owned(),
        selected => format!("{} scenarios", selected.len()),
    };
    let summary = Summary {
        first: run.seed,
        seeds: run.seeds,
        passed: (totals.runs - totals.failed.len()) as u64,
        failed: totals.failed.len() as u64,
        simulated: totals.simulated,
        took: totals.took,
    };
    writeln!(out, "{name}: {summary}, {} faults", totals.faults())?;
    Ok(())
}

/// The faults of a scenario in one line: `leader_lost: 20 faults: lose 20`.
fn fault_summary(scenario: &Scenario, totals: &Totals) -> String {
    let coverage = totals.coverage_of(scenario);
    let counters = coverage.iter();
    let faults: Vec<String> = counters
        .filter_map(|(name, times)| Some(format!("{} {times}", name.strip_prefix("fault: ")?)))
        .collect();
    let (total, by_kind) = (coverage.sum("fault"), faults.join(", "));
    format!("{}: {total} faults: {by_kind}", scenario.name)
}

fn write_trace(run: &Run, played: &Played) -> Result<()> {
    let Some(path) = &run.trace else {
        return Ok(());
    };
    let mut text = played.lines.join("\n");
    text.push('\n');
    std::fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}
