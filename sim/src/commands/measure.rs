//! `sim measure`: measures how long clusters take to recover, over many seeds of each scenario, and prints a table or
//! JSON.
//!
//! A failed run contributes no samples. It is reported with the command that repeats it, and `sim measure` fails.

use std::io::{IsTerminal as _, Write as _};

use anyhow::Result;
use clap::Args;
use serde_json::{Value, json};
use sim::measure::figures::{Distribution, Figure, Figures, Unit};
use sim::run::batch::{Job, play_all};
use sim::run::scenarios::{ALL, Scenario};

use super::{parallel_jobs, parse_scenario, progress_bar};

/// Arguments of `sim measure`.
#[derive(Args)]
pub struct MeasureArgs {
    /// Scenario; repeat the option for several. Default: all.
    #[arg(long, value_parser = parse_scenario)]
    scenario: Vec<&'static Scenario>,
    /// First seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of seeds, counted from --seed.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// Number of parallel runs; does not change their results. Default: one per processor.
    #[arg(long, value_name = "N")]
    jobs: Option<usize>,
    /// Print JSON instead of a table.
    #[arg(long)]
    json: bool,
}

/// The result of all runs of one scenario.
struct ScenarioResult {
    scenario: &'static Scenario,
    /// The samples of each figure. A figure is a measured quantity, such as the failover time.
    figures: Figures,
    failed_seeds: Vec<u64>,
}

/// Measures the chosen scenarios; returns whether all runs passed.
pub fn measure(args: &MeasureArgs) -> Result<bool> {
    let scenarios: Vec<&'static Scenario> = if args.scenario.is_empty() {
        ALL.iter().collect()
    } else {
        args.scenario.clone()
    };
    let bar = std::io::stderr()
        .is_terminal()
        .then(|| progress_bar(scenarios.len() * usize::try_from(args.seeds).unwrap_or(usize::MAX)));
    let mut results = Vec::new();
    for scenario in scenarios {
        results.push(measure_scenario(args, scenario, bar.as_ref()));
    }
    if let Some(bar) = bar {
        bar.finish_and_clear();
    }
    let mut out = std::io::stdout().lock();
    if args.json {
        let results: Vec<Value> = results.iter().map(|result| to_json(args, result)).collect();
        writeln!(out, "{}", serde_json::to_string_pretty(&results)?)?;
    } else {
        write!(out, "{}", table(&results))?;
    }
    Ok(results.iter().all(|result| result.failed_seeds.is_empty()))
}

fn measure_scenario(
    args: &MeasureArgs,
    scenario: &'static Scenario,
    bar: Option<&indicatif::ProgressBar>,
) -> ScenarioResult {
    let seeds = args.seed..args.seed.saturating_add(args.seeds);
    let job_for_seed = |seed| Job {
        scenario,
        seed,
        actions: None,
        measures_outages: true,
    };
    let jobs: Vec<Job<'_>> = seeds.map(job_for_seed).collect();
    let mut result = ScenarioResult {
        scenario,
        figures: Figures::default(),
        failed_seeds: Vec::new(),
    };
    play_all(
        jobs.into_iter(),
        parallel_jobs(args.jobs),
        |job, run_result| {
            if let Some(bar) = bar {
                bar.set_message(scenario.name);
                bar.inc(1);
            }
            if let Some(failure) = &run_result.failure {
                let (name, seed) = (scenario.name, job.seed);
                eprintln!("{name} {seed} FAILED: {failure}");
                eprintln!(
                    "repeat it with: cargo run --profile sim -p sim -- measure --scenario {name} --seed {seed} --seeds 1"
                );
                result.failed_seeds.push(seed);
            } else {
                result.figures.merge(&run_result.figures);
            }
            // Continue with the next run, even after a failure.
            true
        },
    );
    result
}

fn format_with_unit(figure: Figure, value: u64) -> String {
    match figure.unit() {
        Unit::Milliseconds => format!("{:.2} s", value as f64 / 1_000.0),
        Unit::Count => value.to_string(),
    }
}

/// Formats the distributions as a Markdown table.
fn table(results: &[ScenarioResult]) -> String {
    let mut text = String::from("| scenario | figure | samples | p50 | p99 | max |\n");
    text.push_str("|---|---|---:|---:|---:|---:|\n");
    for ScenarioResult {
        scenario, figures, ..
    } in results
    {
        for (figure, distribution) in figures.distributions() {
            let Distribution { samples, .. } = distribution;
            let [p50, p99, max] = [distribution.p50, distribution.p99, distribution.max]
                .map(|value| format_with_unit(figure, value));
            let (name, figure) = (scenario.name, figure.name());
            let row = [name, figure, &samples.to_string(), &p50, &p99, &max];
            text.extend(["| ", &row.join(" | "), " |\n"]);
        }
    }
    text
}

fn to_json(args: &MeasureArgs, result: &ScenarioResult) -> Value {
    let figure_to_json = |(figure, distribution): (Figure, Distribution)| {
        let unit = match figure.unit() {
            Unit::Milliseconds => "ms",
            // By convention, "1" is the unit of a plain number.
            Unit::Count => "1",
        };
        json!({
            "figure": figure.name(),
            "unit": unit,
            "samples": distribution.samples,
            "p50": distribution.p50,
            "p99": distribution.p99,
            "max": distribution.max,
        })
    };
    json!({
        "scenario": result.scenario.name,
        "firstSeed": args.seed,
        "seeds": args.seeds,
        "failed": result.failed_seeds,
        "figures": result.figures.distributions().map(figure_to_json).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_table_has_a_row_for_each_figure_that_was_measured() {
        let mut figures = Figures::default();
        figures.add_time(Figure::Failover, Duration::from_millis(640));
        figures.add_count(Figure::LostWrites, 2);
        let result = ScenarioResult {
            scenario: &ALL[0],
            figures,
            failed_seeds: Vec::new(),
        };
        let table = table(&[result]);
        let rows: Vec<&str> = table.lines().skip(2).collect();
        let name = ALL[0].name;
        assert_eq!(
            rows,
            [
                format!("| {name} | leader failover | 1 | 0.64 s | 0.64 s | 0.64 s |"),
                format!("| {name} | acknowledged writes lost | 1 | 2 | 2 | 2 |"),
            ]
        );
    }
}
