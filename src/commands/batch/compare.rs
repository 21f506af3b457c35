//! `kagero batch compare`: judges runs against the first, each by what it earns in the cases that it has finished.
//!
//! A [`Comparison`] holds the figures. `report` words them, for the terminal and for the `page`; `json` is for programs.

mod estimate;
mod groups;
mod json;
mod page;
mod report;
mod standings;
mod values;

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, bail, ensure};
use clap::Args;
use kagero_client::output::{print, print_stderr};

use self::groups::Group;
use self::standings::{Answer, RunFigures, Standings};
use self::values::{Key, parse_key};
use crate::rules::RuleArgs;
use crate::sheet::{self, Sheet};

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
    /// Also write a page, with links to the kept files, and plots by the value of --group-by or the input's first word
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Compare the runs although their scores stand on different outputs, as if a judge had been silent in one
    #[arg(long)]
    trust_scores: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// A run is its position in `sheets`, and a case its position in `cases`.
struct Comparison {
    sheets: Vec<Sheet>,
    /// The names of the cases that at least two runs have finished.
    cases: Vec<String>,
    standings: Standings,
    overall: Vec<RunFigures>,
    /// For each case, with `--group-by`.
    values: Vec<Option<String>>,
    groups: Vec<Group>,
}

impl CompareArgs {
    pub fn execute(&self) -> anyhow::Result<()> {
        let comparison = self.compare()?;
        for warning in comparison.warnings() {
            print_stderr(format_args!("warning: {warning}"));
        }
        if let Some(file) = &self.html {
            let written = page::write(&comparison, self.group_by.as_ref(), file);
            written.with_context(|| format!("--html {}", file.display()))?;
        }
        if self.json {
            print(format_args!("{:#}\n", json::of(&comparison)));
        } else {
            print(report::text(&comparison));
        }
        Ok(())
    }

    fn compare(&self) -> anyhow::Result<Comparison> {
        ensure!(self.runs.len() >= 2, "name at least two runs");
        let sheets = self.runs.iter().map(|run| Sheet::read(run));
        let sheets = sheets.collect::<anyhow::Result<Vec<_>>>()?;
        if let Some(doubt) = sheet::silent_judge(&sheets).filter(|_| !self.trust_scores) {
            bail!(
                "{doubt}. Run them again, and name the judge with --scorer or match only its line with --score. \
                 If only the solver's prints have changed, add --trust-scores"
            );
        }
        let rules = self.rules.or(&sheet::recorded_rules(&sheets))?;
        let cases = shared_cases(&sheets);
        let answers = |sheet: &Sheet| {
            let answer = |case: &String| {
                sheet
                    .scores
                    .get(case)
                    .copied()
                    .map_or(Answer::Missing, Answer::from)
            };
            cases.iter().map(answer).collect::<Vec<_>>()
        };
        let answers: Vec<_> = sheets.iter().map(answers).collect();
        ensure!(
            cases.len() >= 2 && answers.iter().flatten().any(|one| one.score().is_some()),
            "the runs share fewer than two cases, or none has a score: run all with the same --each or --seeds"
        );
        let values = match &self.group_by {
            Some(key) => values::find(key, &sheets, &cases).context("--group-by")?,
            None => Vec::new(),
        };
        let standings = Standings::new(answers, rules);
        Ok(Comparison {
            overall: standings.among(&(0..cases.len()).collect::<Vec<_>>()),
            groups: groups::split(&values),
            sheets,
            cases,
            standings,
            values,
        })
    }
}

/// A case that only one run has would be its own best, and says nothing.
fn shared_cases(sheets: &[Sheet]) -> Vec<String> {
    let mut runs = BTreeMap::<&String, usize>::new();
    for case in sheets.iter().flat_map(|sheet| sheet.scores.keys()) {
        *runs.entry(case).or_default() += 1;
    }
    let shared = runs.into_iter().filter(|(_, runs)| *runs >= 2);
    let mut cases: Vec<_> = shared.map(|(case, _)| case.clone()).collect();
    // Shorter names first, so that numbers are in order.
    cases.sort_by_key(String::len);
    cases
}

impl Comparison {
    fn warnings(&self) -> Vec<String> {
        let (sheets, count) = (&self.sheets, self.cases.len());
        let first_plan = sheet::plans(sheets).next();
        let mut warnings =
            Vec::from_iter(first_plan.and_then(|plan| sheet::other_inputs_warning(plan, sheets)));
        let runs = || sheets.iter().zip(&self.overall);
        if runs().any(|(sheet, run_figures)| sheet.scores.len() > run_figures.cases) {
            warnings.push(format!(
                "only the {count} cases that at least two runs have finished count"
            ));
        }
        for (sheet, run_figures) in runs() {
            let name = sheet.name();
            if run_figures.cases < count {
                warnings.push(format!(
                    "{name} has finished {} of the {count} cases, and is judged only by those",
                    run_figures.cases
                ));
            }
            warnings.extend(
                sheet
                    .summary
                    .warnings()
                    .map(|one| format!("in {name}, {one}")),
            );
        }
        warnings.extend(self.standings.rules.negatives_warning(self.standings.signs));
        warnings
    }
}
