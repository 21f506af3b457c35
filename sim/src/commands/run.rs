//! `sim run`: runs scenarios with many seeds, and prints the progress, the coverage counters, and for each failure the
//! command that repeats it.

use std::collections::BTreeMap;
use std::io::{IsTerminal as _, Write as _};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use clap::Args;
use indicatif::ProgressBar;
use sim::measure::availability;
use sim::measure::coverage::Coverage;
use sim::measure::summary::{Summary, wall_clock_now};
use sim::run::batch::{Job, play_all};
use sim::run::play::{RunResult, play_with, repeat_command};
use sim::run::scenarios::{ALL, FULL_COVERAGE_SEEDS_MIN, Scenario};
use sim::world::actions::Actions;

use super::failures::{actions_option, shrink, trace_failure, write_file, write_page};
use super::{TAIL_LINES, parallel_jobs, parse_scenario, progress_bar};

/// A batch is all runs of one `sim run`. If a batch has more than [`LISTED_RUNS_MAX`] runs and no progress bar, it
/// prints a progress line each time that this percentage of its runs has finished.
const PROGRESS_STEP_PERCENT: usize = 5;
/// Batches of at most this size print one line per run.
const LISTED_RUNS_MAX: usize = 50;
/// A batch ends after this many failures, because further failures show nothing new.
const FAILURES_MAX: usize = 10;
/// Makes [`play_with`] record a trace.
const WITH_TRACE: bool = true;

/// Arguments of `sim run`.
#[derive(Args)]
pub struct RunArgs {
    /// Scenario; repeat the option for several. Default: all.
    #[arg(long, value_parser = parse_scenario)]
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
    /// Actions that replace those drawn from the seed: `reboot on=n2; 12340 lose leader 8200 single`, or `@FILE`.
    #[arg(long, alias = "schedule", value_name = "LIST", value_parser = parse_actions)]
    actions: Option<Actions>,
    /// Print the actions of each run.
    #[arg(long)]
    print_actions: bool,
    /// Shrink the actions of the first failed run to those that it needs to fail.
    #[arg(long)]
    minimise: bool,
    /// Write the same run as --trace as an HTML page, with a timeline for each machine.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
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
    /// The scenario, seed and failure message of each failed run.
    failed: Vec<(&'static Scenario, u64, String)>,
    /// How often each fault and each noteworthy event happened. The counters are kept by scenario, because each
    /// scenario requires different counters to be above zero.
    coverage: BTreeMap<&'static str, Coverage>,
}

impl RunArgs {
    fn scenarios(&self) -> Vec<&'static Scenario> {
        if self.scenario.is_empty() {
            ALL.iter().collect()
        } else {
            self.scenario.clone()
        }
    }

    /// Checks combinations of options, which the parsers of single options cannot check.
    pub fn check(&self) -> Result<(), String> {
        if self
            .actions
            .as_ref()
            .is_some_and(|it| !it.schedule.is_empty())
        {
            // The schedule (the list of random faults) is empty if a scenario injects only fixed faults.
            let has_fixed_faults =
                |scenario: &&Scenario| scenario.plan(self.seed).schedule.is_empty();
            if let Some(scenario) = self.scenarios().into_iter().find(has_fixed_faults) {
                return Err(format!(
                    "--actions: {} has no storm, so it takes steps, and no timed faults",
                    scenario.name
                ));
            }
        }
        for path in self.trace.iter().chain(&self.html) {
            let created = std::fs::File::create(path);
            created.map_err(|error| format!("cannot write {}: {error}", path.display()))?;
        }
        Ok(())
    }
}

/// Runs the chosen scenarios; returns whether all runs passed.
pub fn run(args: &RunArgs) -> Result<bool> {
    let scenarios = args.scenarios();
    let actions = args.actions.as_ref();
    let seeds = args.seed..args.seed.saturating_add(args.seeds);
    let jobs: Vec<Job<'_>> = scenarios
        .iter()
        .flat_map(|scenario| {
            seeds.clone().map(|seed| Job {
                scenario,
                seed,
                actions,
                measures_outages: false,
            })
        })
        .collect();
    let totals = play_and_report(args, &jobs)?;
    let mut has_passed = totals.failed.is_empty();
    let last_run = jobs.last().map(|job| (job.scenario, job.seed));
    let first_failed = totals
        .failed
        .first()
        .map(|(scenario, seed, _)| (*scenario, *seed));
    if let Some((scenario, seed)) = first_failed {
        explain_failure(args, scenario, seed)?;
    } else if let Some((scenario, seed)) =
        last_run.filter(|_| args.trace.is_some() || args.html.is_some())
    {
        write_files(
            args,
            scenario,
            seed,
            &play_with(scenario, seed, actions, WITH_TRACE),
        )?;
    }
    print_summary(args, &scenarios, &totals)?;
    // With `--actions`, a scenario's required coverage counters may stay at zero.
    if args.actions.is_none() && args.seeds >= FULL_COVERAGE_SEEDS_MIN {
        has_passed &= check_coverage(args, &scenarios, &totals);
    }
    Ok(has_passed)
}

/// Prints each scenario's required coverage counters that stayed at zero. Returns true if there are none.
fn check_coverage(args: &RunArgs, scenarios: &[&'static Scenario], totals: &Totals) -> bool {
    let mut is_covered = true;
    for scenario in scenarios {
        let missing = totals
            .coverage_of(scenario)
            .missing(scenario.required_coverage.iter().copied())
            .join(", ");
        if !missing.is_empty() {
            is_covered = false;
            println!(
                "{}: in {} seeds never happened: {missing}",
                scenario.name, args.seeds
            );
        }
    }
    is_covered
}

fn play_and_report(args: &RunArgs, jobs: &[Job<'_>]) -> Result<Totals> {
    let bar = std::io::stderr()
        .is_terminal()
        .then(|| progress_bar(jobs.len()));
    let began = wall_clock_now();
    let mut totals = Totals::default();
    let mut print_error = None;
    play_all(
        jobs.iter().copied(),
        parallel_jobs(args.jobs),
        |job, run_result| {
            totals.add(job, &run_result);
            let result =
                print_run_result(args, job, &run_result, jobs.len(), &totals, bar.as_ref());
            print_error = result.err();
            // The batch continues while this is true.
            print_error.is_none() && totals.failed.len() < FAILURES_MAX
        },
    );
    if let Some(bar) = bar {
        bar.finish_and_clear();
    }
    totals.took = began.elapsed();
    print_error.map_or(Ok(totals), Err)
}

impl Totals {
    fn add(&mut self, job: &Job<'_>, run_result: &RunResult) {
        self.runs += 1;
        self.simulated += run_result.simulated;
        let coverage = self.coverage.entry(job.scenario.name).or_default();
        coverage.merge(&run_result.coverage);
        if let Some(failure) = &run_result.failure {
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

    fn fault_count(&self) -> u64 {
        self.coverage
            .values()
            .map(|coverage| coverage.sum("fault"))
            .sum()
    }

    fn progress_message(&self) -> String {
        format!(
            "{:.2} h simulated, {} faults, {} failed",
            self.simulated.as_secs_f64() / 3_600.0,
            self.fault_count(),
            self.failed.len()
        )
    }
}

/// Prints the result of one run.
fn print_run_result(
    args: &RunArgs,
    job: &Job<'_>,
    run_result: &RunResult,
    total_runs: usize,
    totals: &Totals,
    bar: Option<&ProgressBar>,
) -> Result<()> {
    let (name, seed) = (job.scenario.name, job.seed);
    let (simulated, real) = (
        run_result.simulated.as_secs_f64(),
        run_result.took.as_secs_f64(),
    );
    let mut text = Vec::new();
    if args.verbose {
        let traced_run = play_with(job.scenario, seed, job.actions, WITH_TRACE);
        for line in &traced_run.lines {
            writeln!(text, "{line}")?;
        }
    }
    if let Some(failure) = &run_result.failure {
        writeln!(
            text,
            "{name} {seed}: FAILED after {simulated:.1} s: {failure}"
        )?;
        writeln!(
            text,
            "repeat it with: {}{}",
            repeat_command(job.scenario, seed),
            actions_option(job.actions)
        )?;
    } else if total_runs <= LISTED_RUNS_MAX && bar.is_none() {
        writeln!(
            text,
            "{name} {seed}: held ({simulated:.1} s in {real:.2} s)"
        )?;
    }
    if args.print_actions {
        writeln!(text, "{name} {seed}: actions: {}", run_result.actions)?;
    }
    for (what, list) in [
        ("impossible", &run_result.skipped),
        ("not used", &run_result.unused),
    ] {
        if !list.is_empty() && run_result.failure.is_none() {
            writeln!(text, "{name} {seed}: {what}: {}", list.join("; "))?;
        }
    }
    let text = String::from_utf8(text).context("the report is not UTF-8")?;
    if let Some(bar) = bar {
        bar.suspend(|| print!("{text}"));
        bar.set_message(totals.progress_message());
        bar.inc(1);
    } else {
        print!("{text}");
        let progress_step = |runs: usize| runs * 100 / PROGRESS_STEP_PERCENT / total_runs.max(1);
        if total_runs > LISTED_RUNS_MAX
            && progress_step(totals.runs) != progress_step(totals.runs - 1)
        {
            eprintln!(
                "{}/{total_runs}: {}",
                totals.runs,
                totals.progress_message()
            );
        }
    }
    Ok(())
}

fn parse_actions(text: &str) -> Result<Actions> {
    let Some(path) = text.strip_prefix('@') else {
        return Ok(text.parse()?);
    };
    let text =
        std::fs::read_to_string(path).map_err(|error| anyhow!("cannot read {path}: {error}"))?;
    Ok(text.parse()?)
}

/// Runs a failed seed again with a trace, prints the trace's end, and shrinks the actions if requested.
fn explain_failure(args: &RunArgs, scenario: &'static Scenario, seed: u64) -> Result<()> {
    let mut run = trace_failure(scenario, seed, args.actions.as_ref())?;
    if !args.verbose {
        for line in &run.lines[run.lines.len().saturating_sub(TAIL_LINES)..] {
            println!("{line}");
        }
    }
    if args.minimise {
        let count = run.actions.len();
        run = shrink(scenario, seed, &run.actions, |list, fails| {
            eprintln!(
                "{} actions: {}",
                list.len(),
                if fails { "fails" } else { "holds" }
            );
        })?;
        println!("{} of {count} actions are needed:", run.actions.len());
        for line in run.actions.lines() {
            println!("  {line}");
        }
        println!("with them: {}", run.failure.as_deref().unwrap_or_default());
        println!(
            "repeat it with: {}{}",
            repeat_command(scenario, seed),
            actions_option(Some(&run.actions))
        );
    }
    write_files(args, scenario, seed, &run)
}

/// Prints the coverage of all runs and, if there are several scenarios, the faults of each. The last line is the
/// summary that `tests/run` parses.
fn print_summary(args: &RunArgs, scenarios: &[&'static Scenario], totals: &Totals) -> Result<()> {
    let mut out = std::io::stdout().lock();
    write!(out, "{}", totals.total_coverage())?;
    if scenarios.len() > 1 {
        for scenario in scenarios {
            writeln!(out, "{}", fault_summary(scenario, totals))?;
        }
    }
    for (name, counts) in &totals.coverage {
        if let Some(line) = availability::describe(counts) {
            writeln!(out, "{name}: {line}")?;
        }
    }
    for (scenario, seed, failure) in &totals.failed {
        let first_line = failure.lines().next().unwrap_or_default();
        writeln!(out, "failed: {} {seed}: {first_line}", scenario.name)?;
    }
    let name = match scenarios {
        [one] => one.name.to_owned(),
        selected if selected.len() == ALL.len() => "every scenario".to_owned(),
        selected => format!("{} scenarios", selected.len()),
    };
    let summary = Summary {
        first_seed: args.seed,
        seeds: args.seeds,
        passed: (totals.runs - totals.failed.len()) as u64,
        failed: totals.failed.len() as u64,
        simulated: totals.simulated,
        took: totals.took,
    };
    writeln!(out, "{name}: {summary}, {} faults", totals.fault_count())?;
    Ok(())
}

/// A line with a scenario's name, its number of faults, and the number of each kind of fault. For example,
/// `leader_lost: 20 faults: lose 20` counts 20 faults of the kind `lose`.
fn fault_summary(scenario: &Scenario, totals: &Totals) -> String {
    let coverage = totals.coverage_of(scenario);
    let counters = coverage.iter();
    let faults: Vec<String> = counters
        .filter_map(|(name, times)| Some(format!("{} {times}", name.strip_prefix("fault: ")?)))
        .collect();
    let (total, by_kind) = (coverage.sum("fault"), faults.join(", "));
    format!("{}: {total} faults: {by_kind}", scenario.name)
}

fn write_files(args: &RunArgs, scenario: &Scenario, seed: u64, run: &RunResult) -> Result<()> {
    if let Some(path) = &args.trace {
        write_file(path, &(run.lines.join("\n") + "\n"))?;
    }
    match &args.html {
        Some(path) => write_page(path, scenario, seed, run),
        None => Ok(()),
    }
}
