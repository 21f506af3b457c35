//! `sim repeat`: shows that a run depends only on its seed. It runs each seed in two processes and compares their
//! traces (the logs of the runs).

use std::io::Write as _;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use sim::run::play::{divergence, play};
use sim::run::scenarios::Scenario;

use super::{TAIL_LINES, parse_scenario};

/// Arguments of `sim repeat`.
#[derive(Args)]
pub struct RepeatArgs {
    /// Scenario.
    #[arg(long, value_parser = parse_scenario)]
    scenario: &'static Scenario,
    /// First seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of seeds, counted from --seed.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// Write the trace of --seed to standard output and do nothing else; the two processes run so.
    #[arg(long, hide = true)]
    once: bool,
}

/// Runs each seed in two processes at once and compares the traces byte for byte. Returns whether the traces of every
/// seed were identical. A run that fails is an error, even if it fails in the same way twice.
pub fn repeat(args: &RepeatArgs) -> Result<bool> {
    if args.once {
        // This is one of the two child processes that `spawn_traced_run` starts.
        let run_result = play(args.scenario, args.seed);
        let mut out = std::io::BufWriter::new(std::io::stdout().lock());
        for line in &run_result.lines {
            writeln!(out, "{line}")?;
        }
        if let Some(failure) = run_result.failure {
            bail!("{} {}: FAILED: {failure}", args.scenario.name, args.seed);
        }
        return Ok(true);
    }
    let (mut identical, mut diverged) = (0, 0);
    for seed in args.seed..args.seed.saturating_add(args.seeds) {
        if is_seed_repeatable(args.scenario, seed)? {
            identical += 1;
        } else {
            diverged += 1;
        }
    }
    let name = args.scenario.name;
    let last_seed = args.seed.saturating_add(args.seeds) - 1;
    println!(
        "{name}: {identical} passed, {diverged} failed; seeds {} to {last_seed}, each in two processes",
        args.seed
    );
    Ok(diverged == 0)
}

fn is_seed_repeatable(scenario: &Scenario, seed: u64) -> Result<bool> {
    let (first_process, second_process) = (
        spawn_traced_run(scenario, seed)?,
        spawn_traced_run(scenario, seed)?,
    );
    let read_trace = |child: std::process::Child| -> Result<Vec<String>> {
        let output = child.wait_with_output()?;
        ensure!(
            output.status.success(),
            "a run's process failed: {}",
            output.status
        );
        let text = String::from_utf8(output.stdout).context("the trace is not UTF-8")?;
        Ok(text.lines().map(str::to_owned).collect())
    };
    let (first_trace, second_trace) = (read_trace(first_process)?, read_trace(second_process)?);
    let mut out = std::io::stdout().lock();
    let name = scenario.name;
    let Some((line_number, first_line, second_line)) = divergence(&first_trace, &second_trace)
    else {
        let line_count = first_trace.len();
        writeln!(
            out,
            "{name} {seed}: two processes gave the same {line_count} lines"
        )?;
        return Ok(line_count > 0);
    };
    for common_line in &first_trace[line_number.saturating_sub(TAIL_LINES)..line_number - 1] {
        writeln!(out, "  {common_line}")?;
    }
    let end_marker = "(the trace has ended)".to_owned();
    writeln!(
        out,
        "- {}",
        first_line.unwrap_or_else(|| end_marker.clone())
    )?;
    writeln!(out, "+ {}", second_line.unwrap_or(end_marker))?;
    writeln!(
        out,
        "{name} {seed}: two processes part at line {line_number}"
    )?;
    Ok(false)
}

fn spawn_traced_run(scenario: &Scenario, seed: u64) -> Result<std::process::Child> {
    let executable = std::env::current_exe().context("cannot find this program's path")?;
    let mut command = Command::new(executable);
    command
        .args(["repeat", "--once", "--scenario", scenario.name, "--seed"])
        .arg(seed.to_string())
        .stdout(Stdio::piped());
    command.spawn().context("cannot start a second process")
}
