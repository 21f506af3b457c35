//! Counts which of Kubernetes' conformance tests have a test of ours, and checks what `conformance.tsv` and the READMEs
//! say about it.
//!
//! A test covers the row of `conformance.tsv` that has the same name, with `_` in place of `-`. A test that covers
//! several rows joins their names with `_and_`. Tests that a macro call generates from a table count, too.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use super::source::{Source, closing};
use super::{Violations, sources};

const LIST: &str = "tests/conformance.tsv";
const COMMAND: &str = "run tests/count-conformance";
/// The name of the pseudo-area that sums up all areas.
const ALL: &str = "all";

/// A line of the list.
struct Row<'a> {
    area: &'a str,
    name: &'a str,
    /// Why there is no test; empty if there is one.
    reason: &'a str,
    requirement: &'a str,
}

impl<'a> Row<'a> {
    fn read(line: &'a str) -> Option<Self> {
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

/// The names of all tests in a file, those of macros' rows included.
fn tests(source: &Source) -> Vec<&str> {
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
        let mut body = &code[at + 3..closing(code, at + 2) - 1];
        while let Some((head, rest)) = body.split_once(':') {
            names.extend(head.split_whitespace());
            body = rest.split_once(";\n").map_or("", |(_, next)| next);
        }
    }
    names
}

/// The rows that a test covers; `None` if part of its name is unknown.
fn rows_of<'a>(test: &str, known: &BTreeSet<&'a str>) -> Option<Vec<&'a str>> {
    if let Some(row) = known.get(test.replace('_', "-").as_str()) {
        return Some(vec![row]);
    }
    let mut separators = test.match_indices("_and_");
    separators.find_map(|(at, separator)| {
        let mut rows = rows_of(&test[..at], known)?;
        rows.extend(rows_of(&test[at + separator.len()..], known)?);
        Some(rows)
    })
}

/// The rows that have tests, and the tests in conformance suites that cover no row.
fn tested<'a>(sources: &[Source], known: &BTreeSet<&'a str>) -> (BTreeSet<&'a str>, Violations) {
    let (mut covered_rows, mut unknown) = (BTreeSet::new(), Violations::new());
    for source in sources {
        for test in tests(source) {
            match rows_of(test, known) {
                Some(rows) => covered_rows.extend(rows),
                None if source.path.starts_with("tests/conformance_") => {
                    unknown.push(format!("{}: {test} has no row in {LIST}", source.path));
                }
                None => {}
            }
        }
    }
    (covered_rows, unknown)
}

/// The errors in the list, except those that `tests/count-conformance` fixes.
fn errors(list: &str, tested: &BTreeSet<&str>) -> Violations {
    let comments = list.lines().filter_map(|line| line.strip_prefix("# "));
    let reasons: BTreeSet<_> = comments
        .filter_map(|line| Some(line.split_once(": ")?.0))
        .collect();
    let mut previous = ("", "");
    let mut errors = Violations::new();
    for line in list.lines().filter(|line| !line.starts_with('#')) {
        let Some(row) = Row::read(line) else {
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

/// How many rows of each area have a test, and how many there are.
fn count<'a>(
    rows: impl Iterator<Item = Row<'a>>,
    tested: &BTreeSet<&str>,
) -> BTreeMap<&'a str, (usize, usize)> {
    let mut counts = BTreeMap::new();
    for row in rows {
        for area in [row.area, ALL] {
            let (covered, all) = counts.entry(area).or_insert((0, 0));
            *covered += usize::from(tested.contains(row.name));
            *all += 1;
        }
    }
    counts
}

/// Returns the list, with the `reason` column cleared in each row that has a test.
fn without_stale_reasons(list: &str, tested: &BTreeSet<&str>) -> String {
    let line = |line: &str| match Row::read(line) {
        Some(row) if tested.contains(row.name) => {
            format!("{}\t{}\t\t{}\n", row.area, row.name, row.requirement)
        }
        _ => format!("{line}\n"),
    };
    resolve_equal_conflicts(&list.lines().map(line).collect::<String>())
}

/// Returns a README with updated counts: each `N of 464`, and each line of the table of areas.
fn with_figures(readme: &str, counts: &BTreeMap<&str, (usize, usize)>) -> String {
    let write = |line: &str| {
        let area = line
            .strip_prefix("| ")
            .and_then(|rest| rest.split(' ').next());
        let (covered, all) = area
            .and_then(|area| counts.get(area))
            .unwrap_or(&counts[ALL]);
        let suffix = format!(" of {all}");
        let Some((before, after)) = line.split_once(&suffix) else {
            return format!("{line}\n");
        };
        let text = before.trim_end_matches(|c: char| c.is_ascii_digit());
        format!("{text}{covered}{suffix}{after}\n")
    };
    resolve_equal_conflicts(&readme.lines().map(write).collect::<String>())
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
    let known = list
        .lines()
        .filter_map(Row::read)
        .map(|row| row.name)
        .collect();
    let (tested, mut errors) = tested(&sources(), &known);
    let written = without_stale_reasons(&list, &tested);
    let is_resolved = !written.contains("<<<<<<< ");
    assert!(
        is_resolved,
        "{LIST}: choose a side where reasons differ, then {COMMAND}"
    );
    let counts = count(written.lines().filter_map(Row::read), &tested);
    errors.extend(self::errors(&written, &tested));
    let mut files = vec![(LIST, list.as_str(), written.clone())];
    let readmes =
        ["README.md", "tests/README.md"].map(|path| (path, fs::read_to_string(path).unwrap()));
    files.extend(
        readmes
            .iter()
            .map(|(path, text)| (*path, text.as_str(), with_figures(text, &counts))),
    );
    for (path, old, new) in files.iter().filter(|(_, old, new)| old != new) {
        if std::env::var_os("KAGERO_WRITE_CONFORMANCE").is_some() {
            fs::write(path, new).unwrap();
        } else {
            let differs = old.lines().zip(new.lines()).find(|(old, new)| old != new);
            errors.push(format!("{path} is not up to date: {COMMAND}: {differs:?}"));
        }
    }
    let total = format!("{} of {}", counts[ALL].0, counts[ALL].1);
    assert!(files[1].2.contains(&total), "README.md has no `{total}`");
    assert!(errors.is_empty(), "\n{}\n", errors.join("\n"));
}

#[test]
fn conformance_tests_are_found() {
    let text = "#[test]\nfn a_b_and_c_and_d() { x! { y: 1 } }\n\
        macro_rules! rows { () => { #[test] fn $a() {} } }\nrows! {\n    e f: \"g: 1\", {h: 1};\n    i:\n;\n}\n\
        struct A { j: u8 }\nfn k() {}\n";
    let source = Source::new("tests/conformance_a.rs", text, true);
    assert_eq!(tests(&source), ["a_b_and_c_and_d", "e", "f", "i"]);
    let known = BTreeSet::from(["a-b", "c-and-d", "e", "f"]);
    let (tested, unknown) = tested(&[source], &known);
    assert_eq!(tested, known);
    assert_eq!(unknown.len(), 1, "{unknown:?}");
    assert!(unknown[0].contains(": i has no row"), "{unknown:?}");
}

#[test]
fn conformance_lists_are_checked() {
    let list = "# why: so\napi\ta\twhy\tdemand\napi\tb\twhy\tdemand\n";
    let tested = BTreeSet::from(["a"]);
    let written = without_stale_reasons(list, &tested);
    assert_eq!(written, list.replacen("a\twhy", "a\t", 1));
    assert_eq!(errors(&written, &tested), Violations::new());
    for wrong in [
        "api\tb\t\tdemand\n",
        "api\tb\tother\tdemand\n",
        "api\tb\n",
        "api\tb\twhy\tx\napi\tb\twhy\tx\n",
    ] {
        let found_violations = errors(&format!("# why: so\n{wrong}"), &tested);
        assert_eq!(found_violations.len(), 1, "{wrong:?}: {found_violations:?}");
    }
}

#[test]
fn conformance_figures_solve_conflicts() {
    let counts = BTreeMap::from([("api", (1, 2)), (ALL, (3, 4))]);
    let table =
        "<<<<<<< ours\n| api | 0 of 2 |\n=======\n| api | 2 of 2 |\n>>>>>>> theirs\nand 9 of 4.\n";
    assert_eq!(
        with_figures(table, &counts),
        "| api | 1 of 2 |\nand 3 of 4.\n"
    );
    let other = "<<<<<<< ours\na\n=======\nb\n>>>>>>> theirs\n";
    let both = [other, table].concat();
    let resolved = [other, "| api | 1 of 2 |\nand 3 of 4.\n"].concat();
    assert_eq!(with_figures(&both, &counts), resolved);
}
