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

use super::{bar, parallel_jobs, scenario};

/// Arguments of `sim measure`.
#[derive(Args)]
pub struct Measure {
    /// Scenario; repeat the option for several. Default: all.
    #[arg(long, value_parser = scenario)]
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

/// The samples of one scenario.
struct Measured {
    scenario: &'static Scenario,
    figures: Figures,
    failed: Vec<u64>,
}

/// Measures the chosen scenarios; returns whether all runs passed.
pub fn measure(measure: &Measure) -> Result<bool> {
    let scenarios: Vec<&'static Scenario> = if measure.scenario.is_empty() {
        ALL.iter().collect()
    } else {
        measure.scenario.clone()
    };
    let bar = std::io::stderr()
        .is_terminal()
        .then(|| bar(scenarios.len() * usize::try_from(measure.seeds).unwrap_or(usize::MAX)));
    let mut results = Vec::new();
    for scenario in scenarios {
        results.push(measure_scenario(measure, scenario, bar.as_ref()));
    }
    if let Some(bar) = bar {
        bar.finish_and_clear();
    }
    let mut out = std::io::stdout().lock();
    if measure.json {
        let results: Vec<Value> = results
            .iter()
            .map(|result| to_json(measure, result))
            .collect();
        writeln!(out, "{}", serde_json::to_string_pretty(&results)?)?;
    } else {
        write!(out, "{}", table(&results))?;
    }
    Ok(results.iter().all(|result| result.failed.is_empty()))
}

fn measure_scenario(
    measure: &Measure,
    scenario: &'static Scenario,
    bar: Option<&indicatif::ProgressBar>,
) -> Measured {
    let seeds = measure.seed..measure.seed.saturating_add(measure.seeds);
    let job = |seed| Job {
        scenario,
        seed,
        schedule: None,
        probed: true,
    };
    let jobs: Vec<Job<'_>> = seeds.map(job).collect();
    let mut measured = Measured {
        scenario,
        figures: Figures::default(),
        failed: Vec::new(),
    };
    play_all(&jobs, parallel_jobs(measure.jobs), |job, played| {
        if let Some(bar) = bar {
            bar.set_message(scenario.name);
            bar.inc(1);
        }
        if let Some(failure) = &played.failure {
            let (name, seed) = (scenario.name, job.seed);
            eprintln!("{name} {seed} FAILED: {failure}");
            eprintln!(
                "repeat it with: cargo run --profile sim -p sim -- measure --scenario {name} --seed {seed} --seeds 1"
            );
            measured.failed.push(seed);
        } else {
            measured.figures.merge(&played.figures);
        }
        true
    });
    measured
}

fn with_unit(figure: Figure, value: u64) -> String {
    match figure.unit() {
        Unit::Milliseconds => format!("{:.2} s", value as f64 / 1_000.0),
        Unit::Count => value.to_string(),
    }
}

/// Prints the distributions as a Markdown table.
fn table(results: &[Measured]) -> String {
    let mut text = String::from("| scenario | figure | samples | p50 | p99 | max |\n");
    text.push_str("|---|---|---:|---:|---:|---:|\n");
    for Measured {
        scenario, figures, ..
    } in results
    {
        for (figure, distribution) in figures.distributions() {
            let Distribution { samples, .. } = distribution;
            let [p50, p99, max] = [distribution.p50, distribution.p99, distribution.max]
                .map(|value| with_unit(figure, value));
            let (name, figure) = (scenario.name, figure.name());
            let row = [name, figure, &samples.to_string(), &p50, &p99, &max];
            text.extend(["| ", &row.join(" | "), " |\n"]);
        }
    }
    text
}

fn to_json(measure: &Measure, measured: &Measured) -> Value {
    let figure = |(figure, distribution): (Figure, Distribution)| {
        let unit = match figure.unit() {
            Unit::Milliseconds => "ms",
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
        "scenario": measured.scenario.name,
        "firstSeed": measure.seed,
        "seeds": measure.seeds,
        "failed": measured.failed,
        "figures": measured.figures.distributions().map(figure).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_table_has_a_row_for_each_figure_that_was_measured() {
        let mut figures = Figures::default();
        figures.time(Figure::Failover, Duration::from_millis(640));
        figures.count(Figure::LostWrites, 2);
        let measured = Measured {
            scenario: &ALL[0],
            figures,
            failed: Vec::new(),
        };
        let table = table(&[measured]);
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
