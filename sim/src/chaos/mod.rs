//! `sim chaos`: tests real `kagero run` processes on five machines. Each machine is a network namespace. A random
//! schedule of faults, generated from a seed, kills, stops and pauses the processes, and slows or cuts their network.
//! Meanwhile the simulation's clients send requests over real TCP. The simulation's checkers then check the responses.
//!
//! Runs are not repeatable: a seed determines the schedule and the clients' choices, but not the timing. A checker can
//! be used here only if it needs nothing except the clients' histories, that is, their recorded requests and responses.
//!
//! Each run is a separate process with its own network and mounts. That process is PID 1 of a new PID namespace
//! (`unshare --pid --kill-child`). When the process ends, for any reason, the kernel kills its child processes and
//! removes its network and mounts. So no clean-up is needed.

mod kills;
mod meter;
mod network;
mod process;
mod run;
mod schedule;
mod settle;
mod status_probe;
mod storm;
mod testbed;
mod witness;

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::{Args, ValueEnum};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::measure::coverage::Coverage;
use crate::measure::figures::Figures;

/// Programs that a run needs, with their Debian packages.
const TOOLS: [(&str, &str); 5] = [
    ("unshare", "util-linux"),
    ("mount", "mount"),
    ("ip", "iproute2"),
    ("tc", "iproute2"),
    ("nft", "nftables"),
];

/// Which faults happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Scenario {
    /// All kinds of faults, each at least once
    Storm,
    /// The leader is killed again and again, whenever the cluster is complete
    LeaderKills,
}

/// Break real `kagero` processes on a real network, as root, with the clients and checkers of the simulation.
#[derive(Args, Clone, Debug)]
pub struct ChaosArgs {
    /// First seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of seeds, counted from --seed; they run one after the other.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// Which faults happen.
    #[arg(long, value_enum, default_value = "storm")]
    scenario: Scenario,
    /// For `storm`: how many seconds faults are injected.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(schedule::STORM_SECONDS_MIN..))]
    seconds: u64,
    /// For `leader-kills`: how many leaders are killed.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u64).range(1..))]
    times: u64,
    /// The program to test. Default: `kagero` beside this program, or in the debug build beside it.
    #[arg(long, env = "KAGERO", value_name = "FILE")]
    kagero: Option<PathBuf>,
    /// Directory for the logs of failed seeds.
    #[arg(long, value_name = "DIR", default_value = "target/chaos")]
    logs: PathBuf,
    /// Print JSON instead of a table.
    #[arg(long)]
    json: bool,
    /// This process is a run, started by `sim chaos`, which reads its result.
    #[arg(long, hide = true)]
    inside: bool,
}

/// The result of one run.
#[derive(Debug, Default, Serialize, Deserialize)]
struct RunResult {
    failure: Option<String>,
    /// The tools that were used to slow down links and drop packets.
    fault_tools: String,
    /// How often each fault and each check happened.
    coverage: Coverage,
    /// The measured recovery times.
    figures: Figures,
    took: Duration,
}

/// Runs the chosen seeds; returns whether all runs passed.
pub fn run(args: &ChaosArgs) -> Result<bool> {
    let kagero = find_kagero(args.kagero.as_deref())?;
    if args.inside {
        let result = run::run(args, &kagero)?;
        println!("{}", serde_json::to_string(&result)?);
        return Ok(true);
    }
    ensure!(
        rustix::process::geteuid().is_root(),
        "`sim chaos` must run as root, because it creates network namespaces"
    );
    for (tool, package) in TOOLS {
        let lookup = Command::new("sh")
            .args(["-c", &format!("command -v {tool}")])
            .stdout(Stdio::null())
            .status()?;
        ensure!(
            lookup.success(),
            "missing: {tool}; on Debian: apt-get install {package}"
        );
    }
    let mut total = RunResult::default();
    let mut failed_runs = 0_u64;
    for seed in args.seed..args.seed.saturating_add(args.seeds) {
        let result = run_in_new_namespaces(args, seed, &kagero)?;
        print_seed_result(args, seed, &kagero, &result)?;
        failed_runs += u64::from(result.failure.is_some());
        total.coverage.merge(&result.coverage);
        total.figures.merge(&result.figures);
        total.took += result.took;
        total.fault_tools = result.fault_tools;
    }
    print_summary(args, &kagero, &total, failed_runs)?;
    Ok(failed_runs == 0)
}

/// Finds the `kagero` program to test, and returns its absolute path.
fn find_kagero(requested: Option<&Path>) -> Result<PathBuf> {
    let own_path = std::env::current_exe()?;
    let own_directory = own_path
        .parent()
        .context("the program's path has no parent folder")?;
    let candidates = match requested {
        Some(requested) => vec![requested.to_owned()],
        None => vec![
            own_directory.join("kagero"),
            own_directory.join("../debug/kagero"),
        ],
    };
    let found = candidates.iter().find(|path| path.is_file());
    let Some(found) = found else {
        bail!("there is no {candidates:?}: build it with `cargo build`, or pass --kagero FILE");
    };
    found
        .canonicalize()
        .context("cannot resolve the path of kagero")
}

/// Runs one seed: starts this program again with `--inside`, in new namespaces, and reads its result.
fn run_in_new_namespaces(args: &ChaosArgs, seed: u64, kagero: &Path) -> Result<RunResult> {
    let scenario = args.scenario.to_possible_value();
    let scenario = scenario.context("the scenario has no name")?;
    let mut child = Command::new("unshare")
        .args(["--net", "--mount", "--pid", "--fork", "--kill-child"])
        .arg("--mount-proc")
        .arg(std::env::current_exe()?)
        .args(["chaos", "--inside", "--seed", &seed.to_string()])
        .args(["--scenario", scenario.get_name()])
        .args(["--seconds", &args.seconds.to_string()])
        .args(["--times", &args.times.to_string()])
        .arg("--kagero")
        .arg(kagero)
        .arg("--logs")
        .arg(logs_dir(args, seed))
        // The child exits when its stdin closes. So the child also exits if this parent process is killed.
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .context("cannot run unshare")?;
    // Keep the child's stdin open: `wait_with_output` would close the pipe if `child` still owned it.
    let stdin_pipe = child.stdin.take();
    let output = child.wait_with_output()?;
    drop(stdin_pipe);
    if !output.status.success() {
        return Ok(RunResult {
            failure: Some(format!("the run itself ended with {}", output.status)),
            ..RunResult::default()
        });
    }
    serde_json::from_slice(&output.stdout).context("the run did not print a valid JSON result")
}

fn logs_dir(args: &ChaosArgs, seed: u64) -> PathBuf {
    args.logs.join(format!("seed-{seed}"))
}

/// Prints the result of one seed.
fn print_seed_result(args: &ChaosArgs, seed: u64, kagero: &Path, result: &RunResult) -> Result<()> {
    let mut out = std::io::stderr().lock();
    let seconds = result.took.as_secs();
    let faults = result.coverage.sum("fault");
    let Some(failure) = &result.failure else {
        writeln!(out, "chaos {seed}: held ({faults} faults, {seconds} s)")?;
        return Ok(());
    };
    writeln!(out, "chaos {seed}: FAILED after {seconds} s: {failure}")?;
    writeln!(out, "logs and timeline: {}", logs_dir(args, seed).display())?;
    let options = match args.scenario {
        Scenario::Storm => format!("storm --seconds {}", args.seconds),
        Scenario::LeaderKills => format!("leader-kills --times {}", args.times),
    };
    let kagero = kagero.display();
    writeln!(
        out,
        "to repeat the schedule (the timing will differ): \
         target/sim/sim chaos --seed {seed} --scenario {options} --kagero {kagero}"
    )?;
    Ok(())
}

/// Prints the results of all seeds; the script `tests/run` parses the last line.
fn print_summary(
    args: &ChaosArgs,
    kagero: &Path,
    total: &RunResult,
    failed_runs: u64,
) -> Result<()> {
    let mut out = std::io::stdout().lock();
    let distributions = total.figures.distributions();
    if args.json {
        let figures = distributions.map(|(figure, distribution)| {
            json!({
                "figure": figure.name(),
                "unit": "ms",
                "samples": distribution.samples,
                "p50": distribution.p50,
                "p99": distribution.p99,
                "max": distribution.max,
            })
        });
        let report = json!({
            "firstSeed": args.seed,
            "seeds": args.seeds,
            "failed": failed_runs,
            "kagero": kagero,
            "lines": total.fault_tools,
            "coverage": total.coverage,
            "figures": figures.collect::<Vec<_>>(),
        });
        writeln!(out, "{}", serde_json::to_string_pretty(&report)?)?;
        return Ok(());
    }
    write!(out, "{}", total.coverage)?;
    let mut summaries = Vec::new();
    for (figure, distribution) in distributions {
        let (name, samples) = (figure.name(), distribution.samples);
        writeln!(
            out,
            "  {name}: {samples} samples, p50 {} ms, p99 {} ms, max {} ms",
            distribution.p50, distribution.p99, distribution.max
        )?;
        summaries.push(format!(
            "{name} p50 {} ms, max {} ms",
            distribution.p50, distribution.max
        ));
    }
    writeln!(
        out,
        "  slow and lossy links were made with {}",
        total.fault_tools
    )?;
    let last_seed = args.seed.saturating_add(args.seeds).saturating_sub(1);
    writeln!(
        out,
        "chaos: {} passed, {failed_runs} failed; seeds {} to {last_seed}, {} faults in {} s; {}",
        args.seeds - failed_runs,
        args.seed,
        total.coverage.sum("fault"),
        total.took.as_secs(),
        summaries.join("; ")
    )?;
    Ok(())
}
