//! Groups cases by their [values](super::values).

use std::collections::BTreeMap;

use super::values::number;

/// With more different numbers, a group is a range of them.
const RANGES_MAX: usize = 5;

pub struct Group {
    pub name: String,
    pub cases: Vec<usize>,
}

/// The cases without a value are a last group.
pub fn split(values: &[Option<String>]) -> Vec<Group> {
    let (mut known, mut unknown) = (Vec::new(), Vec::new());
    for (case, value) in values.iter().enumerate() {
        match value {
            Some(value) => known.push((case, value.as_str())),
            None => unknown.push(case),
        }
    }
    let mut groups = by_number(&known).unwrap_or_else(|| by_text(&known));
    groups.extend((!unknown.is_empty()).then(|| Group {
        name: "no value".to_owned(),
        cases: unknown,
    }));
    groups
}

fn by_text(values: &[(usize, &str)]) -> Vec<Group> {
    let mut groups = BTreeMap::<String, Vec<usize>>::new();
    for (case, value) in values {
        groups.entry((*value).to_owned()).or_default().push(*case);
    }
    let groups = groups.into_iter();
    groups.map(|(name, cases)| Group { name, cases }).collect()
}

/// `None` unless all values are numbers.
fn by_number(values: &[(usize, &str)]) -> Option<Vec<Group>> {
    let numbered = values.iter().map(|one| Some((number(one.1)?, *one)));
    let mut sorted = numbered.collect::<Option<Vec<_>>>()?;
    sorted.sort_by(|a, b| a.0.total_cmp(&b.0));
    let equals = sorted.chunk_by(|a, b| a.0.total_cmp(&b.0).is_eq());
    let has_ranges = equals.clone().count() > RANGES_MAX;
    let (mut groups, mut seen) = (BTreeMap::<usize, Vec<(usize, &str)>>::new(), 0);
    for members in equals {
        let range = seen * RANGES_MAX / values.len();
        let group = groups.entry(if has_ranges { range } else { seen });
        group.or_default().extend(members.iter().map(|one| one.1));
        seen += members.len();
    }
    let named = |members: Vec<(usize, &str)>| Group {
        name: match (members[0].1, members[members.len() - 1].1) {
            (low, high) if low == high => low.to_owned(),
            (low, high) => format!("{low} to {high}"),
        },
        cases: members.iter().map(|(case, _)| *case).collect(),
    };
    Some(groups.into_values().map(named).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_values_are_groups_and_many_numbers_are_ranges() {
        for (values, expected) in [
            ("10 9 10", "9: 1, 10: 2"),
            ("10 ? 9", "9: 1, 10: 1, no value: 1"),
            ("b 1 b", "1: 1, b: 2"),
            (
                "1 1 1 1 5 6 7 8 10 9",
                "1: 4, 5 to 6: 2, 7 to 8: 2, 9 to 10: 2",
            ),
        ] {
            let value = |word: &str| (word != "?").then(|| word.to_owned());
            let values: Vec<_> = values.split(' ').map(value).collect();
            let sizes = split(&values).into_iter();
            let sizes = sizes.map(|group| format!("{}: {}", group.name, group.cases.len()));
            assert_eq!(sizes.collect::<Vec<_>>().join(", "), expected);
        }
    }
}
