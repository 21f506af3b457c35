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

use super::{TAIL_LINES, bar, jobs_at_once, scenario};

/// Without a progress bar, larger batches print their progress in steps of this many percent.
const STEP_PERCENT: usize = 5;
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
struct Sum {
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
            let scripted = |scenario: &&Scenario| scenario.plan(self.seed).schedule.is_empty();
            if let Some(scenario) = self.scenarios().into_iter().find(scripted) {
                return Err(format!(
                    "--schedule: {} injects fixed faults; only scenarios with random faults accept a schedule",
                    scenario.name
                ));
            }
        }
        if let Some(path) = &self.trace {
            let made = std::fs::File::create(path);
            made.map_err(|error| format!("--trace: cannot write {}: {error}", path.display()))?;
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
    let sum = play(run, &jobs)?;
    let mut held = sum.failed.is_empty();
    let last = jobs.last().map(|job| (job.scenario, job.seed));
    let first_failed = sum
        .failed
        .first()
        .map(|(scenario, seed, _)| (*scenario, *seed));
    if let Some((scenario, seed)) = first_failed {
        explain(run, scenario, seed)?;
    } else if let (Some(_), Some((scenario, seed))) = (&run.trace, last) {
        write_trace(run, &play_with(scenario, seed, schedule, true))?;
    }
    print_summary(run, &scenarios, &sum)?;
    // With an explicit schedule, a scenario is not required to reach its coverage counters.
    if run.schedule.is_none() && run.seeds >= COVERING_SEEDS {
        held &= check_coverage(run, &scenarios, &sum);
    }
    Ok(held)
}

/// Prints the required coverage counters that each scenario did not reach. Returns true if none is missing.
fn check_coverage(run: &Run, scenarios: &[&'static Scenario], sum: &Sum) -> bool {
    let mut none = true;
    for scenario in scenarios {
        let missing = sum
            .of(scenario)
            .missing(scenario.covers.iter().copied())
            .join(", ");
        if !missing.is_empty() {
            none = false;
            println!(
                "{}: in {} seeds never happened: {missing}",
                scenario.name, run.seeds
            );
        }
    }
    none
}

fn play(run: &Run, jobs: &[Job<'_>]) -> Result<Sum> {
    let bar = std::io::stderr().is_terminal().then(|| bar(jobs.len()));
    let began = wall();
    let mut sum = Sum::default();
    let mut failure = None;
    play_all(jobs, jobs_at_once(run.jobs), |job, played| {
        sum.add(job, &played);
        let result = report(run, job, &played, jobs.len(), &sum, bar.as_ref());
        failure = result.err();
        failure.is_none() && sum.failed.len() < FAILURES_MAX
    });
    if let Some(bar) = bar {
        bar.finish_and_clear();
    }
    sum.took = began.elapsed();
    failure.map_or(Ok(sum), Err)
}

impl Sum {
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
    fn of(&self, scenario: &Scenario) -> Coverage {
        let of = self.coverage.get(scenario.name);
        of.cloned().unwrap_or_default()
    }

    /// The coverage of all runs.
    fn whole(&self) -> Coverage {
        let mut whole = Coverage::default();
        self.coverage.values().for_each(|of| whole.merge(of));
        whole
    }

    fn faults(&self) -> u64 {
        self.coverage.values().map(|of| of.sum("fault")).sum()
    }

    fn figures(&self) -> String {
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
    all: usize,
    sum: &Sum,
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
            option(job.schedule)
        )?;
    } else if all <= LISTED_RUNS_MAX && bar.is_none() {
        writeln!(
            text,
            "{name} {seed}: held ({simulated:.1} s in {real:.2} s)"
        )?;
    }
    let text = String::from_utf8(text).context("was written as text")?;
    if let Some(bar) = bar {
        bar.suspend(|| print!("{text}"));
        bar.set_message(sum.figures());
        bar.inc(1);
    } else {
        print!("{text}");
        let step = |runs: usize| runs * 100 / STEP_PERCENT / all.max(1);
        if all > LISTED_RUNS_MAX && step(sum.runs) != step(sum.runs - 1) {
            eprintln!("{}/{all}: {}", sum.runs, sum.figures());
        }
    }
    Ok(())
}

fn option(schedule: Option<&Schedule>) -> String {
    schedule.map_or_else(String::new, |schedule| format!(" --schedule '{schedule}'"))
}

/// Runs a failed seed again with a trace, prints the trace's end, and shrinks the schedule if requested.
fn explain(run: &Run, scenario: &'static Scenario, seed: u64) -> Result<()> {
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
        option(Some(&smallest))
    );
    Ok(())
}

/// Prints the coverage of all runs and, if there are several scenarios, the faults of each. The last line is the
/// summary that `tests/run` parses.
fn print_summary(run: &Run, scenarios: &[&'static Scenario], sum: &Sum) -> Result<()> {
    let mut out = std::io::stdout().lock();
    write!(out, "{}", sum.whole())?;
    if scenarios.len() > 1 {
        for scenario in scenarios {
            writeln!(out, "{}", faults_of(scenario, sum))?;
        }
    }
    for (scenario, seed, failure) in &sum.failed {
        let first = failure.lines().next().unwrap_or_default();
        writeln!(out, "failed: {} {seed}: {first}", scenario.name)?;
    }
    let name = match scenarios {
        [one] => one.name.to_owned(),
        several if several.len() == ALL.len() => "every scenario".to_owned(),
        several => format!("{} scenarios", several.len()),
    };
    let summary = Summary {
        first: run.seed,
        seeds: run.seeds,
        passed: (sum.runs - sum.failed.len()) as u64,
        failed: sum.failed.len() as u64,
        simulated: sum.simulated,
        took: sum.took,
    };
    writeln!(out, "{name}: {summary}, {} faults", sum.faults())?;
    Ok(())
}

/// The faults of a scenario in one line: `leader_lost: 20 faults: lose 20`.
fn faults_of(scenario: &Scenario, sum: &Sum) -> String {
    let coverage = sum.of(scenario);
    let named = coverage.iter();
    let faults: Vec<String> = named
        .filter_map(|(name, times)| Some(format!("{} {times}", name.strip_prefix("fault: ")?)))
        .collect();
    let (all, each) = (coverage.sum("fault"), faults.join(", "));
    format!("{}: {all} faults: {each}", scenario.name)
}

fn write_trace(run: &Run, played: &Played) -> Result<()> {
    let Some(path) = &run.trace else {
        return Ok(());
    };
    let mut text = played.lines.join("\n");
    text.push('\n');
    std::fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}
