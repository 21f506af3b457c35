//! The tables and sentences of a comparison, which the terminal and the page share.

use kagero_client::output::table;

use super::Comparison;
use super::estimate::{Change, Verdict};
use super::groups::Group;
use super::standings::{Answer, RunFigures};
use crate::rules::Direction;
use crate::sheet::Sheet;
use crate::summary::{printable, rounded};

/// So many of the worst cases fit a terminal. Each run gets at least one.
const WORST_ROWS_MAX: usize = 10;

/// A title, and a cell for each row.
pub struct Column {
    pub title: String,
    pub cells: Vec<String>,
}

pub fn text(comparison: &Comparison) -> String {
    let mut tables = vec![render(&run_columns(comparison))];
    if !comparison.groups.is_empty() {
        tables.push(render(&group_columns(comparison)));
    }
    tables.extend(worst_table(comparison));
    format!(
        "{}\n\n{}\n",
        tables.join("\n\n"),
        conclusion(comparison).join("\n")
    )
}

fn render(columns: &[Column]) -> String {
    let titles: Vec<_> = columns.iter().map(|column| &*column.title).collect();
    let mut rows = table(&titles);
    for row in 0..columns[0].cells.len() {
        rows.add_row(columns.iter().map(|column| &column.cells[row]));
    }
    rows.trim_fmt()
}

/// Of two runs, the sentences call the first A and the second B.
pub fn run_name(comparison: &Comparison, run: usize) -> String {
    let letter = match comparison.sheets.len() {
        2 => ["A ", "B "][run],
        _ => "",
    };
    format!("{letter}{}", comparison.sheets[run].name())
}

/// A row for each run.
pub fn run_columns(comparison: &Comparison) -> Vec<Column> {
    let (sheets, overall) = (&comparison.sheets, &comparison.overall);
    let column = |title: &str, cell: &dyn Fn(usize) -> Option<String>| Column {
        title: title.to_owned(),
        cells: (0..sheets.len())
            .map(|run| cell(run).unwrap_or_default())
            .collect(),
    };
    let judged = |run: usize| Some(&overall[run]).filter(|run_figures| run_figures.gain.is_some());
    let mut columns = vec![
        column("RUN", &|run| Some(run_name(comparison, run))),
        column("RELATIVE", &|run| overall[run].relative.map(percent)),
        column("INVALID", &|run| Some(overall[run].invalid.to_string())),
        column("MEAN", &|run| Some(rounded(overall[run].mean_of_valid?, 7))),
        column("SLOWEST", &|run| {
            Some(format!("{:.3} s", sheets[run].summary.slowest_seconds()?))
        }),
        column("WINS", &|run| Some(judged(run)?.wins.to_string())),
        column("LOSSES", &|run| Some(judged(run)?.losses.to_string())),
        column("GAIN", &|run| gain(&overall[run])),
        column("VERDICT", &|run| {
            Some(overall[run].verdict?.word().to_owned())
        }),
    ];
    let count = comparison.cases.len();
    let optional = [
        column("CASES", &|run| {
            (overall[run].cases < count).then(|| format!("{} of {count}", overall[run].cases))
        }),
        column("COMMIT", &|run| {
            Some(printable(&sheets[run].commit()?.to_string()))
        }),
        column("COMMENT", &|run| sheets[run].comment().map(printable)),
    ];
    let is_used = |column: &Column| column.cells.iter().any(|cell| !cell.is_empty());
    columns.extend(optional.into_iter().filter(is_used));
    columns
}

/// A row for each run, and a column for each group.
pub fn group_columns(comparison: &Comparison) -> Vec<Column> {
    let cell = |run_figures: &RunFigures| {
        let figure = run_figures.relative.map(percent);
        let figure = figure.or(run_figures.mean_of_valid.map(|mean| rounded(mean, 7)));
        let verdict = run_figures.verdict.filter(|one| *one != Verdict::Noise);
        let verdict = verdict.map_or("", Verdict::word);
        format!("{} {verdict}", figure.unwrap_or_default())
    };
    let column = |Group { name, cases }: &Group| Column {
        title: format!("{} ({} cases)", printable(name), cases.len()),
        cells: comparison.standings.among(cases).iter().map(cell).collect(),
    };
    let mut columns = vec![Column {
        title: "RUN".to_owned(),
        cells: comparison.sheets.iter().map(Sheet::name).collect(),
    }];
    columns.extend(comparison.groups.iter().map(column));
    columns
}

/// `None` if no run has lost a case.
fn worst_table(comparison: &Comparison) -> Option<String> {
    let (sheets, standings) = (&comparison.sheets, &comparison.standings);
    let mut rows = table(&["RUN", "WORST CASE", "FIRST RUN", "SCORE", "GAIN"]);
    let each = (WORST_ROWS_MAX / (sheets.len() - 1)).max(1);
    for (run, sheet) in sheets.iter().enumerate() {
        for (case, gain) in standings.worst(run).into_iter().take(each) {
            let [first, own] = [0, run].map(|run| score(standings.answers[run][case]));
            let case = printable(&comparison.cases[case]);
            rows.add_row([sheet.name(), case, first, own, signed(gain)]);
        }
    }
    (!rows.is_empty()).then(|| rows.trim_fmt())
}

/// The last sentence has the verdict.
pub fn conclusion(comparison: &Comparison) -> Vec<String> {
    let standings = &comparison.standings;
    let direction = match standings.rules.direction {
        Some(Direction::Minimize) => "lower is better",
        Some(Direction::Maximize) => "higher is better",
        None => "higher is better; see --minimize",
    };
    let mut lines = Vec::new();
    if !standings.has_shares {
        lines.push("A score is negative, so gains are in points, and an invalid answer earns less than the worst valid one.".to_owned());
    }
    let [_, b] = &comparison.overall[..] else {
        let count = comparison.cases.len();
        lines.push(format!(
            "Each run is judged against the first, in {count} cases ({direction})."
        ));
        return lines;
    };
    let (_, pairs) = standings.pairs(|answer| standings.rules.valid(answer.score()));
    lines.extend(Change::of(&pairs, standings.rules.sign()).map(|change| {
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
        _ => "The difference is within the noise. Four times the cases would halve the interval."
            .to_owned(),
    });
    lines
}

/// The mean gain, and half the width of its interval.
pub fn gain(run_figures: &RunFigures) -> Option<String> {
    let (gain, [_, high]) = run_figures.gain.zip(run_figures.gain_interval)?;
    Some(format!("{} ± {}", signed(gain), rounded(high - gain, 2)))
}

pub fn score(answer: Answer) -> String {
    match answer {
        Answer::Missing => String::new(),
        Answer::Failed => "failed".to_owned(),
        Answer::Scored(score) => rounded(score, 10),
    }
}

pub fn signed(number: f64) -> String {
    let sign = if number > 0.0 { "+" } else { "" };
    format!("{sign}{}", rounded(number, 3))
}

fn percent(share: f64) -> String {
    format!("{share:.3} %")
}
