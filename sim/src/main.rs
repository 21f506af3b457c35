//! The command `sim`: runs scenarios with many seeds, and prints a command to reproduce each failure.

mod commands;

use std::process::ExitCode;

use anyhow::Result;
use clap::error::ErrorKind;
use clap::{CommandFactory, Parser, Subcommand};
use commands::{bench_core, core, explore, list, measure, repeat, run};
use sim::chaos::ChaosArgs;
use sim::mutants::MutantsArgs;

/// With the default allocator, allocation takes about a tenth of a run's CPU time. mimalloc halves the time spent on
/// allocation.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const EXAMPLES: &str = "\
Examples:
  sim list
  sim run                                              every scenario, seed 1
  sim run --scenario spot-storm --seeds 200            seeds 1 to 200, side by side, with a table of what happened
  sim run --scenario leader_lost --seed 301 --seeds 50 seeds 301 to 350
  sim run --scenario partition --seed 7 -v             one seed, its trace on stdout
  sim run --scenario partition --seed 7 --trace t.txt  the same into a file
  sim run --scenario spot_storm --seed 7 --minimise    if it fails, shows the fewest actions that make it fail
  sim run --scenario mixed --seed 7 --html run.html    one run as a page, with a timeline for each machine
  sim run --scenario mixed --actions 'run-job; notice'  plays these steps in place of those of the seed
  sim explore --minutes 30                             fresh seeds; shrinks what fails, and lists the rare branches
  sim repeat --scenario spot_storm --seeds 20          runs each seed twice; shows where the two traces first differ
  sim measure --scenario leader_lost --seeds 100       failover, redundancy, recovery: p50, p99, max (--json)
  sim core --runs 100000                               consensus core and store alone, many short runs
  sim core --seed 7 --runs 1 --trace                   one of them, its timeline on stdout
  sim chaos --seeds 5                                  real processes on a real network (as root), a minute of faults a seed

Exit codes:
  0  all runs passed
  1  a run failed, two runs of one seed differed, or a fault that a scenario must cover never happened
  2  wrong usage";

/// Runs Kagero in a simulated world: the shipped program under faults, one run per seed.
#[derive(Parser)]
#[command(name = "sim", after_help = EXAMPLES, arg_required_else_help = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run scenarios with many seeds; a failure prints the one command that repeats it.
    #[command(after_help = EXAMPLES)]
    Run(run::RunArgs),
    /// Play fresh seeds for some time, shrink what fails, and list the rare branches that were reached.
    Explore(explore::ExploreArgs),
    /// List the scenarios.
    List,
    /// Run each seed in two processes and compare the traces byte for byte.
    Repeat(repeat::RepeatArgs),
    /// Measure how long clusters take to recover from faults: median, 99th percentile and maximum over many seeds.
    Measure(measure::MeasureArgs),
    Core(core::CoreArgs),
    BenchCore(bench_core::BenchArgs),
    Mutants(MutantsArgs),
    Chaos(ChaosArgs),
}

fn main() -> Result<ExitCode> {
    let has_passed = match Cli::parse().command {
        Command::List => list()?,
        Command::Run(args) => {
            if let Err(problem) = args.check() {
                Cli::command()
                    .error(ErrorKind::ValueValidation, problem)
                    .exit();
            }
            run::run(&args)?
        }
        Command::Explore(args) => explore::explore(&args)?,
        Command::Repeat(args) => repeat::repeat(&args)?,
        Command::Measure(args) => measure::measure(&args)?,
        Command::Core(args) => core::run(&args)?,
        Command::Mutants(args) => sim::mutants::run(&args)?,
        Command::Chaos(args) => sim::chaos::run(&args)?,
        Command::BenchCore(args) => bench_core::run(&args)?,
    };
    Ok(if has_passed {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}
