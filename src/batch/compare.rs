//! `kagero batch compare`: a paired t-test on the cases that have a score in both runs.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::ensure;
use clap::Args;
use kagero_client::output::{print, print_stderr};
use serde::Serialize;
use serde_json::json;

use crate::cases::Source;
use crate::plan::Plan;
use crate::results;
use crate::summary::{Summary, rounded};

#[derive(Args, Debug)]
pub struct CompareArgs {
    /// The folder of the earlier run
    a: PathBuf,
    /// The folder of the run to judge
    b: PathBuf,
    /// Lower scores are better
    #[arg(long)]
    minimize: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Comparison {
    pairs: usize,
    /// The cases in which B is better.
    wins: usize,
    losses: usize,
    /// `percent` if all scores are positive, so that each case weighs the same. Otherwise `points`.
    unit: &'static str,
    /// From A to B.
    change: f64,
    /// The 95 % confidence interval of `change`.
    interval: [f64; 2],
    /// For A and B: the mean score in percent of the better of the two.
    relative_to_best: Option<[f64; 2]>,
    /// `better`, `worse` or `noise`.
    verdict: &'static str,
}

impl Comparison {
    /// Needs at least two pairs.
    fn of(pairs: &[[f64; 2]], minimize: bool) -> Self {
        let count = pairs.len() as f64;
        let mean_of =
            |value: &dyn Fn(&[f64; 2]) -> f64| pairs.iter().map(value).sum::<f64>() / count;
        let is_relative = pairs.iter().flatten().all(|score| *score > 0.0);
        let difference = |[a, b]: &[f64; 2]| if is_relative { (b / a).ln() } else { b - a };
        let in_unit = |value: f64| {
            if is_relative {
                value.exp_m1() * 100.0
            } else {
                value
            }
        };
        let mean = mean_of(&difference);
        let standard_error =
            (mean_of(&|pair| (difference(pair) - mean).powi(2)) / (count - 1.0)).sqrt();
        let margin = t_quantile(pairs.len() - 1) * standard_error;
        let sign = if minimize { -1.0 } else { 1.0 };
        let count_with = |sign: f64| pairs.iter().filter(|[a, b]| (b - a) * sign > 0.0).count();
        let share = |sign: f64| 100.0 * mean_of(&|pair| (difference(pair) * sign).min(0.0).exp());
        Self {
            pairs: pairs.len(),
            wins: count_with(sign),
            losses: count_with(-sign),
            unit: if is_relative { "percent" } else { "points" },
            change: in_unit(mean),
            interval: [mean - margin, mean + margin].map(in_unit),
            relative_to_best: is_relative.then(|| [-sign, sign].map(share)),
            verdict: match mean * sign {
                gain if gain > margin => "better",
                gain if gain < -margin => "worse",
                _ => "noise",
            },
        }
    }

    fn lines(&self, minimize: bool) -> Vec<String> {
        let Self {
            pairs,
            wins,
            losses,
            unit,
            ..
        } = self;
        let signed = |number: f64| {
            format!(
                "{}{}",
                if number > 0.0 { "+" } else { "" },
                rounded(number, 3)
            )
        };
        let ([low, high], change) = (self.interval.map(signed), signed(self.change));
        let mut lines = vec![
            format!(
                "{pairs} cases have both scores: B wins {wins}, loses {losses}, ties {}",
                pairs - wins - losses
            ),
            format!("from A to B: {change} {unit}; with 95 % confidence between {low} and {high}"),
        ];
        lines.extend(
            self.relative_to_best
                .map(|[a, b]| format!("relative to the best: A {a:.3} %, B {b:.3} %")),
        );
        let direction = if minimize {
            "lower is better"
        } else {
            "higher is better; see --minimize"
        };
        lines.push(match self.verdict {
            "noise" if wins + losses == 0 => "The scores are the same.".to_owned(),
            "noise" => {
                "The difference is within the noise. Four times the cases would halve the interval."
                    .to_owned()
            }
            verdict => format!("B is {verdict}, by more than the noise ({direction})."),
        });
        lines
    }
}

/// The 97.5 % quantile of Student's distribution: a table, then the series of Abramowitz and Stegun, 26.7.5.
fn t_quantile(degrees: usize) -> f64 {
    let x = 1.0 / degrees as f64;
    let series = 1.959_964 + x * (2.372_271 + x * (2.822_499 + x * (2.555_85 + x * 1.589_534)));
    *[12.706, 4.303, 3.182].get(degrees - 1).unwrap_or(&series)
}

fn read_run(folder: &Path) -> anyhow::Result<(Summary, BTreeMap<String, f64>)> {
    let (mut summary, mut scores) = (Summary::default(), BTreeMap::new());
    results::read(folder, &mut |record| {
        summary.add(&record);
        scores.extend(record.score().map(|score| (record.case, score)));
        Ok(())
    })?;
    Ok((summary, scores))
}

impl CompareArgs {
    pub fn execute(&self) -> anyhow::Result<()> {
        let ((a, a_scores), (b, b_scores)) = (read_run(&self.a)?, read_run(&self.b)?);
        let pair = |(case, score): (&String, &f64)| Some([*score, *b_scores.get(case)?]);
        let pairs: Vec<_> = a_scores.iter().filter_map(pair).collect();
        ensure!(
            pairs.len() >= 2,
            "fewer than two cases have a score in both runs: run both with the same --each or --seeds"
        );
        // Results that were copied without their plans can be compared too.
        if let (Ok(one), Ok(other)) = (Plan::read(&self.a), Plan::read(&self.b))
            && matches!(one.cases, Source::Each(_))
            && one.input_digest != other.input_digest
        {
            print_stderr("warning: the runs' inputs differ; cases are paired by their names");
        }
        let comparison = Comparison::of(&pairs, self.minimize);
        if self.json {
            let mut output = json!(comparison);
            (output["a"], output["b"]) = (a.to_json(), b.to_json());
            print(format_args!("{output:#}\n"));
            return Ok(());
        }
        for (letter, folder, summary) in [('A', &self.a, &a), ('B', &self.b, &b)] {
            let figures = summary.figures().collect::<Vec<_>>().join(", ");
            print(format_args!(
                "{letter} {}: {} cases, {} failed, {figures}\n",
                folder.display(),
                summary.done,
                summary.failed
            ));
        }
        let caveat = match (a.failed, b.failed) {
            (0, 0) => String::new(),
            (a, b) => format!(" But that leaves out the failed cases: {a} of A, {b} of B."),
        };
        print(comparison.lines(self.minimize).join("\n") + &caveat + "\n");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Student's own data (1908), for which R's paired `t.test` gives 0.7001 to 2.4599.
    #[test]
    fn the_interval_is_that_of_a_paired_t_test() {
        let a = [0.7, -1.6, -0.2, -1.2, -0.1, 3.4, 3.7, 0.8, 0.0, 2.0];
        let b = [1.9, 0.8, 1.1, 0.1, -0.1, 4.4, 5.5, 1.6, 4.6, 3.4];
        let pairs: Vec<[f64; 2]> = a.into_iter().zip(b).map(Into::into).collect();
        let comparison = Comparison::of(&pairs, false);
        assert_eq!(format!("{:.4?}", comparison.interval), "[0.7001, 2.4599]");
        assert_eq!(
            (comparison.verdict, comparison.wins, comparison.losses),
            ("better", 9, 0)
        );
        assert_eq!(Comparison::of(&pairs, true).verdict, "worse");
        assert_eq!(Comparison::of(&pairs[..2], false).verdict, "noise");
    }

    #[test]
    fn a_case_with_large_scores_weighs_no_more_than_others() {
        let comparison = Comparison::of(&[[1.0, 2.0], [2e9, 1e9]], false);
        assert!(comparison.change.abs() < 1e-9, "{comparison:?}");
        assert_eq!(
            format!("{:.1?}", comparison.relative_to_best),
            "Some([75.0, 75.0])"
        );
    }
}
