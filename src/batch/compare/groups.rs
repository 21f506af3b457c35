//! Groups cases by a value of their input.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::{fs, io};

use anyhow::{Context, ensure};

use crate::cases::Cases;
use crate::score::ScorePattern;
use crate::sheet::Sheet;

/// With more different numbers, a group is a range of them.
const RANGES_MAX: usize = 5;

/// Where a case's value is.
#[derive(Clone, Debug)]
pub enum Key {
    Word(NonZeroUsize),
    Pattern(ScorePattern),
}

pub fn parse_key(text: &str) -> Result<Key, String> {
    let pattern = |_| ScorePattern::new(text).map(Key::Pattern);
    text.parse().map(Key::Word).or_else(pattern).map_err(|_| {
        r"expected the position of a word, from 1 on, or a regular expression with the value in parentheses, such as 'N = (\d+)'"
            .to_owned()
    })
}

/// The name of each group, and the positions of its cases in `names`.
pub fn find(
    key: &Key,
    sheet: &Sheet,
    names: &[&String],
) -> anyhow::Result<Vec<(String, Vec<usize>)>> {
    let shown = sheet.folder.display();
    let plan = sheet.plan.as_ref();
    let plan = plan.with_context(|| format!("{shown} has no run.json: name another run first"))?;
    let cases = Cases::find(&plan.cases, &plan.present_directory()?)?;
    ensure!(
        cases.survey()?.0 == plan.input_digest,
        "the inputs have changed since {shown} ran: restore them, or name a newer run first"
    );
    let value = |name: &&String| {
        let case = cases.named(name);
        let input = cases.input(case.with_context(|| format!("case {name} has no input"))?)?;
        let value = match key {
            Key::Word(position) => {
                let text = String::from_utf8_lossy(&input);
                let word = text.split_whitespace().nth(position.get() - 1);
                word.map(str::to_owned)
            }
            Key::Pattern(pattern) => match pattern.first_in(&input) {
                None => match fs::read(sheet.folder.join("err").join(name)) {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => None,
                    log => pattern.first_in(&log?),
                },
                found => found,
            },
        };
        value.with_context(|| format!("case {name} has no such value: choose one that all have"))
    };
    Ok(split(
        &names.iter().map(value).collect::<Result<Vec<_>, _>>()?,
    ))
}

fn split(values: &[String]) -> Vec<(String, Vec<usize>)> {
    let number = |text: &String| text.parse().ok().filter(|one: &f64| one.is_finite());
    let Some(numbers) = values.iter().map(number).collect::<Option<Vec<_>>>() else {
        let mut groups = BTreeMap::<String, Vec<usize>>::new();
        for (case, value) in values.iter().enumerate() {
            groups.entry(value.clone()).or_default().push(case);
        }
        return groups.into_iter().collect();
    };
    let mut order: Vec<_> = (0..values.len()).collect();
    order.sort_by(|a, b| numbers[*a].total_cmp(&numbers[*b]));
    let equals = order.chunk_by(|a, b| numbers[*a].total_cmp(&numbers[*b]).is_eq());
    let has_ranges = equals.clone().count() > RANGES_MAX;
    let (mut groups, mut seen) = (BTreeMap::<usize, Vec<usize>>::new(), 0);
    for cases in equals {
        let range = seen * RANGES_MAX / values.len();
        let group = groups.entry(if has_ranges { range } else { seen });
        group.or_default().extend(cases);
        seen += cases.len();
    }
    let named = |cases: Vec<usize>| match (&values[cases[0]], &values[cases[cases.len() - 1]]) {
        (low, high) if low == high => (low.clone(), cases),
        (low, high) => (format!("{low} to {high}"), cases),
    };
    groups.into_values().map(named).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_values_are_groups_and_many_numbers_are_ranges() {
        for (values, expected) in [
            ("10 9 10", "9: 1, 10: 2"),
            ("b 1 b", "1: 1, b: 2"),
            (
                "1 1 1 1 5 6 7 8 10 9",
                "1: 4, 5 to 6: 2, 7 to 8: 2, 9 to 10: 2",
            ),
        ] {
            let values: Vec<_> = values.split(' ').map(str::to_owned).collect();
            let sizes = split(&values).into_iter();
            let sizes = sizes.map(|(name, cases)| format!("{name}: {}", cases.len()));
            assert_eq!(sizes.collect::<Vec<_>>().join(", "), expected);
        }
    }
}
