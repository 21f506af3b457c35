//! Finds a value of each case, such as its size, in its input or in a log.

use std::num::NonZeroUsize;
use std::{fmt, fs, io};

use anyhow::{Context, ensure};

use crate::cases::Cases;
use crate::results::log_path;
use crate::score::ScorePattern;
use crate::sheet::Sheet;

/// Where a case's value is.
#[derive(Clone, Debug)]
pub enum Key {
    Word(NonZeroUsize),
    Pattern(ScorePattern),
}

impl fmt::Display for Key {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        match self {
            Self::Word(position) => write!(formatter, "word {position} of the input"),
            Self::Pattern(pattern) => formatter.write_str(pattern.as_str()),
        }
    }
}

pub fn parse_key(text: &str) -> Result<Key, String> {
    let pattern = |_| ScorePattern::new(text).map(Key::Pattern);
    text.parse().map(Key::Word).or_else(pattern).map_err(|_| {
        r"expected the position of a word, from 1 on, or a regular expression with the value in parentheses, such as 'N = (\d+)'"
            .to_owned()
    })
}

/// The value of each case in `names`. One that has crashed may have none, but some case has one.
pub fn find(key: &Key, sheets: &[Sheet], names: &[String]) -> anyhow::Result<Vec<Option<String>>> {
    let inputs = inputs(sheets, names)?;
    let value = |name: &String| {
        let case = inputs
            .iter()
            .find_map(|cases| Some((cases, cases.named(name)?)));
        let (cases, case) = case.with_context(|| format!("case {name} has no input"))?;
        let input = cases.input(case)?;
        match key {
            Key::Word(position) => {
                let text = String::from_utf8_lossy(&input);
                let word = text.split_whitespace().nth(position.get() - 1);
                Ok(word.map(str::to_owned))
            }
            Key::Pattern(pattern) => match pattern.first_in(&input) {
                None => first_in_logs(pattern, sheets, name),
                found => Ok(found),
            },
        }
    };
    let values = names.iter().map(value).collect::<Result<Vec<_>, _>>()?;
    ensure!(
        values.iter().any(Option::is_some),
        "case {} has no such value, nor has any other: choose one that they have",
        names[0]
    );
    Ok(values)
}

/// The value as a finite number.
pub fn number(value: &str) -> Option<f64> {
    value.parse().ok().filter(|one: &f64| one.is_finite())
}

/// The inputs of the first run, and of later ones that have cases beyond them.
fn inputs(sheets: &[Sheet], names: &[String]) -> anyhow::Result<Vec<Cases>> {
    let mut inputs = Vec::<Cases>::new();
    for sheet in sheets {
        let is_known = |name: &String| inputs.iter().any(|cases| cases.named(name).is_some());
        if names
            .iter()
            .all(|name| is_known(name) || !sheet.scores.contains_key(name))
        {
            continue;
        }
        let shown = sheet.folder.display();
        let plan = sheet.plan.as_ref();
        let plan =
            plan.with_context(|| format!("{shown} has no run.json: name another run first"))?;
        let cases = Cases::find(&plan.cases, &plan.present_directory()?)?;
        ensure!(
            cases.survey()?.0 == plan.input_digest,
            "the inputs have changed since {shown} ran: restore them, or name a newer run first"
        );
        inputs.push(cases);
    }
    Ok(inputs)
}

fn first_in_logs(
    pattern: &ScorePattern,
    sheets: &[Sheet],
    case: &str,
) -> anyhow::Result<Option<String>> {
    for sheet in sheets {
        let path = log_path(&sheet.folder, case);
        let log = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            log => log.with_context(|| format!("reading {}", path.display()))?,
        };
        if let Some(value) = pattern.first_in(&log) {
            return Ok(Some(value));
        }
    }
    Ok(None)
}
