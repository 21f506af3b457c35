//! `compare --html`: the comparison as one page, which needs no script, no server and no other file.

mod axis;
mod markup;
mod plot;

use std::fs;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use kagero_client::output::print_stderr;

use self::markup::Html;
use self::plot::Plots;
use super::Comparison;
use super::estimate::Verdict;
use super::report::{self, Column};
use super::standings::{Answer, RunFigures};
use super::values::{self, Key};
use crate::results::{kept_path, log_path};

/// Only a file that begins so is replaced.
const OPENING: &str = "<!doctype html>\n<html lang=en><meta charset=utf-8><meta name=generator content='kagero batch'>";
const HEAD: &str = concat!(
    "<meta name=viewport content='width=device-width, initial-scale=1'>",
    "<meta http-equiv=Content-Security-Policy content=\"default-src 'none'; style-src 'unsafe-inline'\">\n<style>",
    include_str!("page/style.css"),
    "</style>\n"
);
/// A browser takes seconds for a larger table of cases.
const CELLS_MAX: usize = 20_000;

/// `key` is that of the comparison's values, if it has any.
pub fn write(comparison: &Comparison, key: Option<&Key>, file: &Path) -> anyhow::Result<()> {
    let file = std::path::absolute(file)?;
    let folder = file.parent().unwrap_or(&file).canonicalize();
    let runs = comparison
        .sheets
        .iter()
        .map(|sheet| sheet.folder.canonicalize());
    let mut warnings = comparison.warnings();
    // Inputs that are gone cost only the plots, unless the user has asked for a value.
    let first_word = Key::Word(NonZeroUsize::MIN);
    let values = match key {
        Some(_) => comparison.values.clone(),
        None => values::find(&first_word, &comparison.sheets, &comparison.cases).unwrap_or_else(
            |error| {
                let warning = format!("the page has no plots by {first_word}: {error:#}");
                print_stderr(format_args!("warning: {warning}"));
                warnings.push(warning);
                Vec::new()
            },
        ),
    };
    let page = Page {
        comparison,
        folder: folder.context("create its folder first")?,
        runs: runs.collect::<Result<_, _>>()?,
        key: key.unwrap_or(&first_word).to_string(),
        values,
        ranking: ranking(&comparison.overall),
    };
    if file.is_file() {
        let old = fs::read(&file).context("cannot tell what it is: name another file")?;
        ensure!(
            old.is_empty() || old.starts_with(OPENING.as_bytes()),
            "it exists, and is no page of `compare`: name another file"
        );
    }
    let text = format!("{OPENING}{HEAD}{}\n", page.body(warnings));
    fs::write(&file, text).context("name a file that you may write")
}

struct Page<'a> {
    comparison: &'a Comparison,
    /// The canonical folders of the page, and of each run.
    folder: PathBuf,
    runs: Vec<PathBuf>,
    /// What the values are.
    key: String,
    /// For each case, or empty.
    values: Vec<Option<String>>,
    /// The order in which the runs are shown.
    ranking: Vec<usize>,
}

/// The first run, and then the others by falling gain.
fn ranking(overall: &[RunFigures]) -> Vec<usize> {
    let gain = |run: &usize| overall[*run].gain.unwrap_or(f64::NEG_INFINITY);
    let mut runs: Vec<_> = (0..overall.len()).collect();
    runs[1..].sort_by(|a, b| gain(b).total_cmp(&gain(a)));
    runs
}

impl Page<'_> {
    fn body(&self, warnings: Vec<String>) -> Html {
        let comparison = self.comparison;
        let title = match &comparison.sheets[..] {
            [a, b] => format!("{} against {}", b.name(), a.name()),
            all => format!("{} runs against {}", all.len() - 1, all[0].name()),
        };
        let mut sentences = report::conclusion(comparison);
        sentences.extend(self.leader());
        let sentences = sentences.into_iter().rev();
        let warnings = warnings.into_iter().map(|one| Html::of("li", "", one));
        let main = [
            Html::of("h1", "", &*title),
            Html::of(
                "header",
                "",
                sentences
                    .map(|one| Html::of("p", "", one))
                    .collect::<Html>(),
            ),
            Html::of("ul", "warnings", warnings.collect::<Html>()),
            Html::element("a", &[("href", "#Cases")], "To the table of cases"),
            self.run_table(),
            self.group_table(),
            self.cards(),
            self.case_table(),
        ];
        let class = if self.runs.len() == 2 { "pair" } else { "many" };
        [Html::of("title", "", title), Html::of("main", class, main)].into()
    }

    /// Among many runs, a sentence about the one that gains most.
    fn leader(&self) -> Option<String> {
        let [_, run, _, ..] = self.ranking[..] else {
            return None;
        };
        let judged = judgement(&self.comparison.overall[run])?;
        let name = self.comparison.sheets[run].name();
        let cases = self.comparison.overall[run].cases;
        Some(format!(
            "{name} has the highest gain, in its {cases} cases: {judged}."
        ))
    }

    fn run_table(&self) -> Html {
        let overall = &self.comparison.overall;
        let columns = report::run_columns(self.comparison);
        let table = self.table_of_runs(&columns, |column, run| {
            let class = columns[column].title.to_lowercase();
            format!("{class} {}", verdict(&overall[run]))
        });
        let note = "Relative is the mean share of each case's best score. Gain is what a run earns more than the first, with its 95 % confidence interval.";
        section("Runs", note, table)
    }

    fn group_table(&self) -> Html {
        let Comparison {
            groups, standings, ..
        } = self.comparison;
        if groups.is_empty() {
            return Html::default();
        }
        let among: Vec<_> = groups
            .iter()
            .map(|group| standings.among(&group.cases))
            .collect();
        let columns = report::group_columns(self.comparison);
        let table = self.table_of_runs(&columns, |column, run| match column {
            0 => "run".to_owned(),
            _ => format!("group {}", verdict(&among[column - 1][run])),
        });
        section("Groups", &format!("By {}.", self.key), table)
    }

    /// The first column leads to each run's card. `class` takes a column and a run.
    fn table_of_runs(&self, columns: &[Column], class: impl Fn(usize, usize) -> String) -> Html {
        let title = |(at, column): (usize, &Column)| Html::of("th", &class(at, 0), &*column.title);
        let row = |run: usize| {
            let cell = |(at, column): (usize, &Column)| {
                let text = column.cells[run].trim_end();
                let content = match at {
                    0 if run > 0 => Html::element("a", &[("href", &format!("#run-{run}"))], text),
                    _ => text.into(),
                };
                Html::of("td", &class(at, run), content)
            };
            columns.iter().enumerate().map(cell).collect()
        };
        let titles = columns.iter().enumerate().map(title).collect();
        Html::of(
            "div",
            "card scroll",
            table(titles, self.ranking.iter().copied().map(row)),
        )
    }

    /// For each run but the first: its plots, and its worst cases.
    fn cards(&self) -> Html {
        let Comparison {
            sheets,
            standings,
            overall,
            cases,
            ..
        } = self.comparison;
        let plots =
            (!self.values.is_empty()).then(|| Plots::new(standings, &self.values, &self.key));
        let card = |run: usize| {
            let run_figures = &overall[run];
            let heading = [
                Html::of("span", "", report::run_name(self.comparison, run)),
                Html::of(
                    "span",
                    &format!("verdict {}", verdict(run_figures)),
                    judgement(run_figures).unwrap_or_default(),
                ),
            ];
            let loss = |(case, gain): (usize, f64)| {
                Html::from([
                    Html::of("td", "run", &*cases[case]),
                    self.cell(0, case),
                    self.cell(run, case),
                    Html::of("td", "", report::signed(gain)),
                ])
            };
            let worst = match standings.worst(run) {
                worst if worst.is_empty() => Html::of("p", "note", "It loses no case."),
                worst => table(
                    titles(["Worst case", "First run", "Score", "Gain"]),
                    worst.into_iter().map(loss),
                ),
            };
            let figures = plots
                .iter()
                .flat_map(|plots| [plots.of_scores(run), plots.of_gains(run)]);
            let content = [
                Html::of("h3", "", heading),
                Html::of("p", "note", sheets[run].comment().unwrap_or_default()),
                figures.collect(),
                Html::of("div", "worst scroll", worst),
            ];
            Html::element(
                "article",
                &[("class", "card"), ("id", &format!("run-{run}"))],
                content,
            )
        };
        let note = "A dot is a case, and grey is the first run. The line joins the mean gains of the cases with two valid answers.";
        let cards: Html = self.ranking[1..].iter().copied().map(card).collect();
        section(
            "Where each run gains and loses",
            note,
            Html::of("div", "cards", cards),
        )
    }

    fn case_table(&self) -> Html {
        let Comparison {
            cases, standings, ..
        } = self.comparison;
        let runs = || self.ranking.iter().copied();
        let least_gain = |case: usize| {
            let gains = runs().skip(1).filter_map(|run| standings.gain(run, case));
            (case, gains.reduce(f64::min).unwrap_or(f64::INFINITY))
        };
        let mut order: Vec<_> = (0..cases.len()).map(least_gain).collect();
        order.sort_by(|a, b| a.1.total_cmp(&b.1));
        order.truncate(CELLS_MAX / self.runs.len());
        let row = |(case, _): &(usize, f64)| {
            let value = self.values.get(*case).and_then(Option::as_deref);
            Html::from([
                Html::of("td", "run", &*cases[*case]),
                Html::of("td", "", format!("{:.20}", value.unwrap_or_default())),
                runs().map(|run| self.cell(run, *case)).collect(),
            ])
        };
        let names = runs().map(|run| Html::of("th", "", report::run_name(self.comparison, run)));
        let titles = [titles(["Case", "Value"]), names.collect()];
        let note = format!(
            "{} of {} cases, with the largest loss first. Green beats the first run, and red loses to it. The links lead to the kept files, and to the logs of invalid answers.",
            order.len(),
            cases.len()
        );
        let table = table(titles.into(), order.iter().map(row));
        section(
            "Cases",
            &note,
            Html::of("div", "card scroll all-cases", table),
        )
    }

    /// A case's score in a run, with the links to its files.
    fn cell(&self, run: usize, case: usize) -> Html {
        let Comparison {
            sheets,
            standings,
            cases,
            ..
        } = self.comparison;
        let (answer, name, folder) = (standings.answers[run][case], &cases[case], &self.runs[run]);
        if answer == Answer::Missing {
            return Html::of("td", "note", "not run");
        }
        let is_invalid = standings.is_invalid(run, case);
        let kept = sheets[run].plan.iter().flat_map(|plan| &plan.keep);
        let kept = kept.map(|file| (file.to_string_lossy(), kept_path(folder, name, file)));
        let files = kept.chain(is_invalid.then(|| ("log".into(), log_path(folder, name))));
        let links = files
            .filter(|(_, path)| path.is_file())
            .map(|(label, path)| {
                let url = markup::url(&self.folder, &path);
                Html::element("a", &[("href", &url), ("title", &label)], &*label)
            });
        let gain = standings.gain(run, case).filter(|_| run > 0);
        let class = match gain {
            _ if is_invalid => "score invalid",
            Some(gain) if gain > 0.0 => "score better",
            Some(gain) if gain < 0.0 => "score worse",
            _ => "score",
        };
        let hint = gain.map_or_default(|gain| format!("gain {}", report::signed(gain)));
        let content = [Html::of("span", "", report::score(answer)), links.collect()];
        Html::element("td", &[("class", class), ("title", &hint)], content)
    }
}

fn verdict(run_figures: &RunFigures) -> &'static str {
    run_figures.verdict.map_or("", Verdict::word)
}

fn judgement(run_figures: &RunFigures) -> Option<String> {
    Some(format!(
        "{}, {}",
        report::gain(run_figures)?,
        verdict(run_figures)
    ))
}

fn section(title: &str, note: &str, content: Html) -> Html {
    Html::of(
        "section",
        "",
        [
            Html::element("h2", &[("id", title)], title),
            Html::of("p", "note", note),
            content,
        ],
    )
}

fn titles<const N: usize>(titles: [&str; N]) -> Html {
    titles.map(|title| Html::of("th", "", title)).into()
}

fn table(titles: Html, rows: impl Iterator<Item = Html>) -> Html {
    let rows: Html = rows.map(|cells| Html::of("tr", "", cells)).collect();
    let head = Html::of("thead", "", Html::of("tr", "", titles));
    Html::of("table", "", [head, Html::of("tbody", "", rows)])
}
