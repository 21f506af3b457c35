//! Counts the Kubernetes conformance tests that one of our tests covers, and checks that `conformance.tsv` and the
//! READMEs agree with the result.
//!
//! A test covers the row of `conformance.tsv` that has the same name, with `_` in place of `-`. A test that covers
//! several rows joins their names with `_and_`. Tests that a macro call generates from a table count, too.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use super::source::{Source, after_closing_brace};
use super::{Violations, sources};

const LIST: &str = "tests/conformance.tsv";
const UPDATE_HINT: &str = "run tests/count-conformance";
/// The name of the pseudo-area that sums up all areas.
const ALL_AREAS: &str = "all";

/// A line of `conformance.tsv`.
struct Row<'a> {
    area: &'a str,
    name: &'a str,
    /// Why there is no test; empty if there is one.
    reason: &'a str,
    requirement: &'a str,
}

impl<'a> Row<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let columns: Vec<_> = line.split('\t').collect();
        let [area, name, reason, requirement] = columns[..] else {
            return None;
        };
        Some(Self {
            area,
            name,
            reason,
            requirement,
        })
    }
}

/// The names of all tests in a file. This includes the tests that a macro generates from entries like `name: …;`.
fn test_names(source: &Source) -> Vec<&str> {
    let code = &source.code;
    let functions = source.words("fn").filter_map(|at| {
        let before = code[..at].rsplit(['}', ';', '{']).next()?;
        let name = code[at + 2..].split('(').next()?.trim();
        // A macro's `$name` is not a test yet.
        (before.contains("test]") && !name.starts_with('$')).then_some(name)
    });
    let mut names: Vec<_> = functions.collect();
    for (at, _) in code.match_indices("! {\n") {
        let line = code[..at].rsplit('\n').next().unwrap_or_default();
        let name = line.trim_start();
        if !source.in_test(at) || name.contains(|c: char| !c.is_alphanumeric() && c != '_') {
            continue;
        }
        let mut body = &code[at + 3..after_closing_brace(code, at + 2) - 1];
        while let Some((head, rest)) = body.split_once(':') {
            names.extend(head.split_whitespace());
            body = rest.split_once(";\n").map_or("", |(_, next)| next);
        }
    }
    names
}

/// The rows that a test covers; `None` if a part of the test's name matches no row.
fn rows_covered_by<'a>(test: &str, row_names: &BTreeSet<&'a str>) -> Option<Vec<&'a str>> {
    if let Some(row) = row_names.get(test.replace('_', "-").as_str()) {
        return Some(vec![row]);
    }
    let mut separators = test.match_indices("_and_");
    separators.find_map(|(at, separator)| {
        let mut rows = rows_covered_by(&test[..at], row_names)?;
        rows.extend(rows_covered_by(&test[at + separator.len()..], row_names)?);
        Some(rows)
    })
}

/// The rows that have tests, and the tests in conformance suites that cover no row.
fn find_coverage<'a>(
    sources: &[Source],
    row_names: &BTreeSet<&'a str>,
) -> (BTreeSet<&'a str>, Violations) {
    let (mut covered_rows, mut unmatched_tests) = (BTreeSet::new(), Violations::new());
    for source in sources {
        for test in test_names(source) {
            match rows_covered_by(test, row_names) {
                Some(rows) => covered_rows.extend(rows),
                None if source.path.starts_with("tests/conformance_") => {
                    unmatched_tests.push(format!("{}: {test} has no row in {LIST}", source.path));
                }
                None => {}
            }
        }
    }
    (covered_rows, unmatched_tests)
}

/// The errors in the list, except those that `test_names/count-conformance` fixes.
fn list_errors(list: &str, tested: &BTreeSet<&str>) -> Violations {
    let comments = list.lines().filter_map(|line| line.strip_prefix("# "));
    let reasons: BTreeSet<_> = comments
        .filter_map(|line| Some(line.split_once(": ")?.0))
        .collect();
    let mut previous = ("", "");
    let mut errors = Violations::new();
    for line in list.lines().filter(|line| !line.starts_with('#')) {
        let Some(row) = Row::parse(line) else {
            errors.push(format!("{LIST}: not four columns: {line}"));
            continue;
        };
        if (row.area, row.name) <= previous {
            errors.push(format!("{LIST}: {} is not in order, or twice", row.name));
        }
        if !tested.contains(row.name) && !reasons.contains(row.reason) {
            let rule = "has neither a test nor one of the reasons at the top";
            errors.push(format!("{LIST}: {} {rule}", row.name));
        }
        previous = (row.area, row.name);
    }
    errors
}

/// For each area: the number of rows that have a test, and the number of all rows.
fn count_by_area<'a>(
    rows: impl Iterator<Item = Row<'a>>,
    tested: &BTreeSet<&str>,
) -> BTreeMap<&'a str, (usize, usize)> {
    let mut counts = BTreeMap::new();
    for row in rows {
        for area in [row.area, ALL_AREAS] {
            let (covered, all) = counts.entry(area).or_insert((0, 0));
            *covered += usize::from(tested.contains(row.name));
            *all += 1;
        }
    }
    counts
}

/// Returns the list, with the `reason` column cleared in each row that has a test.
fn without_stale_reasons(list: &str, tested: &BTreeSet<&str>) -> String {
    let line = |line: &str| match Row::parse(line) {
        Some(row) if tested.contains(row.name) => {
            format!("{}\t{}\t\t{}\n", row.area, row.name, row.requirement)
        }
        _ => format!("{line}\n"),
    };
    resolve_equal_conflicts(&list.lines().map(line).collect::<String>())
}

/// Returns a README with updated counts: each `N of 464`, and each line of the table of areas.
fn with_updated_counts(readme: &str, counts: &BTreeMap<&str, (usize, usize)>) -> String {
    let update_line = |line: &str| {
        let area = line
            .strip_prefix("| ")
            .and_then(|rest| rest.split(' ').next());
        let (covered, all) = area
            .and_then(|area| counts.get(area))
            .unwrap_or(&counts[ALL_AREAS]);
        let suffix = format!(" of {all}");
        let Some((before, after)) = line.split_once(&suffix) else {
            return format!("{line}\n");
        };
        let text = before.trim_end_matches(|c: char| c.is_ascii_digit());
        format!("{text}{covered}{suffix}{after}\n")
    };
    resolve_equal_conflicts(&readme.lines().map(update_line).collect::<String>())
}

/// Resolves each merge conflict whose two sides have become equal.
fn resolve_equal_conflicts(text: &str) -> String {
    let mut resolved = String::new();
    let mut rest = text;
    while let Some((before, hunk)) = rest.split_once("<<<<<<< ") {
        let sides = hunk.split_once('\n').and_then(|(_, hunk)| {
            let (ours, hunk) = hunk.split_once("=======\n")?;
            let (theirs, hunk) = hunk.split_once(">>>>>>> ")?;
            Some((ours, theirs, hunk.split_once('\n')?.1))
        });
        resolved += before;
        rest = match sides {
            Some((ours, theirs, after)) if ours == theirs => {
                resolved += ours;
                after
            }
            // The sides differ, so the conflict must be resolved by hand.
            _ => {
                resolved += "<<<<<<< ";
                hunk
            }
        };
    }
    resolved + rest
}

#[test]
fn conformance_is_counted() {
    let list = fs::read_to_string(LIST).unwrap();
    let row_names = list
        .lines()
        .filter_map(Row::parse)
        .map(|row| row.name)
        .collect();
    let (tested, mut errors) = find_coverage(&sources(), &row_names);
    let updated_list = without_stale_reasons(&list, &tested);
    let is_resolved = !updated_list.contains("<<<<<<< ");
    assert!(
        is_resolved,
        "{LIST}: choose a side where reasons differ, then {UPDATE_HINT}"
    );
    let counts = count_by_area(updated_list.lines().filter_map(Row::parse), &tested);
    errors.extend(list_errors(&updated_list, &tested));
    let mut files = vec![(LIST, list.as_str(), updated_list.clone())];
    let readmes =
        ["README.md", "tests/README.md"].map(|path| (path, fs::read_to_string(path).unwrap()));
    files.extend(
        readmes
            .iter()
            .map(|(path, text)| (*path, text.as_str(), with_updated_counts(text, &counts))),
    );
    for (path, old, new) in files.iter().filter(|(_, old, new)| old != new) {
        if std::env::var_os("KAGERO_WRITE_CONFORMANCE").is_some() {
            fs::write(path, new).unwrap();
        } else {
            let first_difference = old.lines().zip(new.lines()).find(|(old, new)| old != new);
            errors.push(format!(
                "{path} is not up to date: {UPDATE_HINT}: {first_difference:?}"
            ));
        }
    }
    let total = format!("{} of {}", counts[ALL_AREAS].0, counts[ALL_AREAS].1);
    let (_, _, updated_readme) = &files[1];
    assert!(
        updated_readme.contains(&total),
        "README.md has no `{total}`"
    );
    assert!(errors.is_empty(), "\n{}\n", errors.join("\n"));
}

#[test]
fn conformance_tests_are_found() {
    let text = "#[test]\nfn a_b_and_c_and_d() { x! { y: 1 } }\n\
        macro_rules! rows { () => { #[test] fn $a() {} } }\nrows! {\n    e f: \"g: 1\", {h: 1};\n    i:\n;\n}\n\
        struct A { j: u8 }\nfn k() {}\n";
    let source = Source::new("tests/conformance_a.rs", text, true);
    assert_eq!(test_names(&source), ["a_b_and_c_and_d", "e", "f", "i"]);
    let row_names = BTreeSet::from(["a-b", "c-and-d", "e", "f"]);
    let (tested, unmatched_tests) = find_coverage(&[source], &row_names);
    assert_eq!(tested, row_names);
    assert_eq!(unmatched_tests.len(), 1, "{unmatched_tests:?}");
    assert!(
        unmatched_tests[0].contains(": i has no row"),
        "{unmatched_tests:?}"
    );
}

#[test]
fn conformance_lists_are_checked() {
    let list = "# why: so\napi\ta\twhy\tdemand\napi\tb\twhy\tdemand\n";
    let tested = BTreeSet::from(["a"]);
    let updated_list = without_stale_reasons(list, &tested);
    assert_eq!(updated_list, list.replacen("a\twhy", "a\t", 1));
    assert_eq!(list_errors(&updated_list, &tested), Violations::new());
    for wrong in [
        "api\tb\t\tdemand\n",
        "api\tb\tother\tdemand\n",
        "api\tb\n",
        "api\tb\twhy\tx\napi\tb\twhy\tx\n",
    ] {
        let found_violations = list_errors(&format!("# why: so\n{wrong}"), &tested);
        assert_eq!(found_violations.len(), 1, "{wrong:?}: {found_violations:?}");
    }
}

#[test]
fn updating_the_conformance_counts_resolves_merge_conflicts() {
    let counts = BTreeMap::from([("api", (1, 2)), (ALL_AREAS, (3, 4))]);
    let table =
        "<<<<<<< ours\n| api | 0 of 2 |\n=======\n| api | 2 of 2 |\n>>>>>>> theirs\nand 9 of 4.\n";
    assert_eq!(
        with_updated_counts(table, &counts),
        "| api | 1 of 2 |\nand 3 of 4.\n"
    );
    let other = "<<<<<<< ours\na\n=======\nb\n>>>>>>> theirs\n";
    let both = [other, table].concat();
    let resolved = [other, "| api | 1 of 2 |\nand 3 of 4.\n"].concat();
    assert_eq!(with_updated_counts(&both, &counts), resolved);
}
