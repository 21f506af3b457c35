//! `kagero batch compare`: judges runs against the first, by what they earn in the cases that all have finished.

mod estimate;
mod groups;
mod standings;

use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::Args;
use kagero_client::output::{print, print_stderr, table};
use serde_json::{Value, json};

use self::estimate::{Change, Verdict};
use self::groups::{Key, parse_key};
use self::standings::{Standing, Standings};
use crate::rules::{Direction, RuleArgs, Rules, negatives_warning};
use crate::sheet::{self, Sheet};
use crate::summary::{printable, rounded};

#[derive(Args, Debug)]
pub struct CompareArgs {
    /// The folders of two or more runs; each is judged against the first
    #[arg(required = true, num_args = 1.., value_name = "RUN")]
    runs: Vec<PathBuf>,
    #[command(flatten)]
    rules: RuleArgs,
    /// Group the cases by the Nth word of their input, or by what a regular expression captures there or else in the log
    #[arg(long, value_name = "N|PATTERN", value_parser = parse_key)]
    group_by: Option<Key>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

struct Comparison {
    sheets: Vec<Sheet>,
    rules: Rules,
    /// For each run and case.
    scores: Vec<Vec<Option<f64>>>,
    standings: Standings,
    overall: Vec<Standing>,
    groups: Vec<(String, Vec<usize>)>,
}

impl CompareArgs {
    pub fn execute(&self) -> anyhow::Result<()> {
        let comparison = self.compare()?;
        if self.json {
            print(format_args!("{:#}\n", comparison.to_json()));
        } else {
            print(comparison.lines().join("\n") + "\n");
        }
        Ok(())
    }

    fn compare(&self) -> anyhow::Result<Comparison> {
        ensure!(self.runs.len() >= 2, "name at least two runs");
        let sheets = self.runs.iter().map(|run| Sheet::read(run));
        let sheets = sheets.collect::<anyhow::Result<Vec<_>>>()?;
        let rules = self.rules.or(&sheet::recorded_rules(&sheets))?;
        let is_shared = |case: &&String| sheets.iter().all(|one| one.scores.contains_key(*case));
        let names: Vec<_> = sheets[0].scores.keys().filter(is_shared).collect();
        let scores: Vec<Vec<_>> = sheets
            .iter()
            .map(|sheet| names.iter().map(|name| sheet.scores[*name]).collect())
            .collect();
        ensure!(
            names.len() >= 2 && scores.iter().flatten().any(Option::is_some),
            "fewer than two cases are in all runs, or none has a score: run all with the same --each or --seeds"
        );
        if let Some(plan) = sheet::plans(&sheets).next() {
            sheet::warn_of_other_inputs(plan, &sheets);
        }
        if sheets.iter().any(|sheet| sheet.scores.len() > names.len()) {
            print_stderr(format_args!(
                "warning: only the {} cases that all runs have finished count",
                names.len()
            ));
        }
        for sheet in &sheets {
            if let Some(warning) = sheet.summary.crowding() {
                print_stderr(format_args!("warning: in {}, {warning}", name(sheet)));
            }
        }
        let groups = match &self.group_by {
            Some(key) => groups::find(key, &sheets[0], &names).context("--group-by")?,
            None => Vec::new(),
        };
        let standings = Standings::new(&scores, rules);
        if let Some(warning) = negatives_warning(standings.wrong_negatives) {
            print_stderr(format_args!("warning: {warning}"));
        }
        Ok(Comparison {
            overall: standings.among(&(0..names.len()).collect::<Vec<_>>()),
            sheets,
            rules,
            scores,
            standings,
            groups,
        })
    }
}

impl Comparison {
    fn to_json(&self) -> Value {
        let run = |(sheet, standing): (&Sheet, &Standing)| {
            let mut run = json!(standing);
            run["name"] = json!(sheet.folder.to_string_lossy());
            run["summary"] = sheet.summary.to_json();
            run
        };
        let group = |(name, cases): &(String, Vec<usize>)| json!({"name": name, "cases": cases.len(), "runs": self.standings.among(cases)});
        let mut output = json!({});
        if let [a, b] = &self.sheets[..] {
            let (pairs, standing) = (pairs(&self.scores), &self.overall[1]);
            let both = (0..self.scores[0].len())
                .filter(|case| self.scores.iter().all(|run| run[*case].is_some()));
            let paired = &self.standings.among(&both.collect::<Vec<_>>())[1];
            output = json!(Change::of(&pairs, self.rules.sign()));
            (output["a"], output["b"]) = (a.summary.to_json(), b.summary.to_json());
            (output["wins"], output["losses"]) = (json!(paired.wins), json!(paired.losses));
            (output["pairs"], output["verdict"]) = (json!(pairs.len()), json!(standing.verdict));
        }
        output["direction"] = json!(self.rules.direction.unwrap_or(Direction::Maximize));
        output["cases"] = json!(self.scores[0].len());
        output["runs"] = self.sheets.iter().zip(&self.overall).map(run).collect();
        output["groups"] = self.groups.iter().map(group).collect();
        output
    }

    fn lines(&self) -> Vec<String> {
        let direction = match self.rules.direction {
            Some(Direction::Minimize) => "lower is better",
            Some(Direction::Maximize) => "higher is better",
            None => "higher is better; see --minimize",
        };
        let mut lines = vec![self.run_table(), String::new()];
        if !self.groups.is_empty() {
            lines.extend([self.group_table(), String::new()]);
        }
        if !self.standings.has_shares {
            lines.push("A score is negative, so gains are in points, and an invalid answer earns less than the worst valid one.".to_owned());
        }
        let [_, b] = &self.overall[..] else {
            let count = self.scores[0].len();
            lines.push(format!(
                "Each run is judged against the first, in {count} cases ({direction})."
            ));
            return lines;
        };
        let pairs = pairs(&self.standings.valid);
        lines.extend(Change::of(&pairs, self.rules.sign()).map(|change| {
            let [low, high] = change.interval.map(signed);
            format!(
                "{} cases have two valid answers; from A to B: {} {}; with 95 % confidence between {low} and {high}",
                pairs.len(),
                signed(change.amount),
                change.unit
            )
        }));
        lines.push(match b.verdict {
            Some(verdict @ (Verdict::Better | Verdict::Worse)) => format!(
                "B is {}, by more than the noise ({direction}).",
                verdict.word()
            ),
            _ if b.wins + b.losses == 0 => "The scores are the same.".to_owned(),
            _ => {
                "The difference is within the noise. Four times the cases would halve the interval."
                    .to_owned()
            }
        });
        lines
    }

    fn run_table(&self) -> String {
        let mut rows = table(&[
            "RUN", "RELATIVE", "INVALID", "MEAN", "SLOWEST", "WINS", "LOSSES", "GAIN", "VERDICT",
        ]);
        for (position, (sheet, standing)) in self.sheets.iter().zip(&self.overall).enumerate() {
            let letter = match self.sheets.len() {
                2 => ["A ", "B "][position],
                _ => "",
            };
            let slowest = sheet.summary.slowest_seconds();
            let gain = standing.gain.zip(standing.gain_interval);
            let cells = [
                Some(format!("{letter}{}", name(sheet))),
                standing.relative.map(|share| format!("{share:.3} %")),
                Some(standing.invalid.to_string()),
                standing.mean_of_valid.map(|mean| rounded(mean, 7)),
                slowest.map(|seconds| format!("{seconds:.3} s")),
                gain.map(|_| standing.wins.to_string()),
                gain.map(|_| standing.losses.to_string()),
                gain.map(|(gain, [_, high])| {
                    format!("{} ± {}", signed(gain), rounded(high - gain, 2))
                }),
                standing.verdict.map(|verdict| verdict.word().to_owned()),
            ];
            rows.add_row(cells.map(Option::unwrap_or_default));
        }
        rows.trim_fmt()
    }

    /// A row for each run, and a column for each group.
    fn group_table(&self) -> String {
        let title = |(name, cases): &(String, Vec<usize>)| {
            format!("{} ({} cases)", printable(name), cases.len())
        };
        let titles: Vec<_> = self.groups.iter().map(title).collect();
        let headers = ["RUN"].into_iter().chain(titles.iter().map(String::as_str));
        let mut rows = table(&headers.collect::<Vec<_>>());
        let columns = self.groups.iter();
        let columns: Vec<_> = columns
            .map(|(_, cases)| self.standings.among(cases))
            .collect();
        for (run, sheet) in self.sheets.iter().enumerate() {
            let cell = |column: &Vec<Standing>| {
                let standing = &column[run];
                let figure = standing.relative.map(|share| format!("{share:.3} %"));
                let figure = figure.or(standing.mean_of_valid.map(|mean| rounded(mean, 7)));
                let verdict = standing.verdict.filter(|one| *one != Verdict::Noise);
                let verdict = verdict.map_or("", Verdict::word);
                format!("{} {verdict}", figure.unwrap_or_default())
            };
            rows.add_row([name(sheet)].into_iter().chain(columns.iter().map(cell)));
        }
        rows.trim_fmt()
    }
}

/// The cases in which both of the first two runs have a score.
fn pairs(scores: &[Vec<Option<f64>>]) -> Vec<[f64; 2]> {
    let cases = scores[0].iter().zip(&scores[1]);
    cases.filter_map(|(a, b)| Some([(*a)?, (*b)?])).collect()
}

fn name(sheet: &Sheet) -> String {
    printable(&sheet.folder.to_string_lossy())
}

fn signed(number: f64) -> String {
    let sign = if number > 0.0 { "+" } else { "" };
    format!("{sign}{}", rounded(number, 3))
}
