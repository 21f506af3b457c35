//! Counts the Kubernetes conformance tests that have a test here on their topic. `conformance.tsv` has one row for each
//! Kubernetes test. Also checks that this list and the READMEs agree with the count.
//!
//! A test covers the rows of `conformance.tsv` that its doc comment names, in one or more lines of the form
//! ``Conformance: `row-name`, `other-row`.`` A test also covers the row that has the test's own name, with `_` in place
//! of `-`. Table tests are included: these are tests that a macro call generates from entries like `name: …;`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use crate::tidy::source::{Source, after_closing_brace};
use crate::tidy::{Violations, sources};

const LIST_PATH: &str = "tests/repo/conformance.tsv";
const UPDATE_HINT: &str = "run tests/tools/count-conformance";
/// Each test in these folders must cover a row.
const CONFORMANCE_FOLDERS: [&str; 2] = ["tests/api/conformance/", "tests/node/conformance/"];
/// The start of a doc comment line that names the rows that a test covers.
const ANNOTATION_PREFIX: &str = "/// Conformance:";
/// The name of the pseudo-area that sums up all areas.
const ALL_AREAS: &str = "all";

/// A line of `conformance.tsv`.
struct Row<'a> {
    /// The group of conformance tests, such as `api`.
    area: &'a str,
    name: &'a str,
    /// Why there is no test; empty if there is one.
    reason: &'a str,
    /// What the Kubernetes test requires.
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

/// A `Conformance:` line, which states that the item below it covers some rows.
struct Annotation<'a> {
    /// The byte offset of the line in its file.
    offset: usize,
    /// The names of the rows; `None` if the line does not have the required form.
    rows: Option<Vec<&'a str>>,
    /// The name of the function or table entry below the line; empty if something else follows.
    item: &'a str,
}

/// All `Conformance:` lines of a file.
fn annotations(source: &Source) -> Vec<Annotation<'_>> {
    let mut annotations = Vec::new();
    let mut offset = 0;
    for line in source.text.split_inclusive('\n') {
        if let Some(names) = line.trim().strip_prefix(ANNOTATION_PREFIX) {
            annotations.push(Annotation {
                offset,
                rows: parse_row_names(names),
                item: first_item_name(&source.code[offset..]).unwrap_or_default(),
            });
        }
        offset += line.len();
    }
    annotations
}

/// Parses the rest of a `Conformance:` line: names in backticks, separated by commas and followed by a full stop.
fn parse_row_names(text: &str) -> Option<Vec<&str>> {
    let names = text.strip_suffix('.')?.split(',');
    names
        .map(|name| name.trim().strip_prefix('`')?.strip_suffix('`'))
        .collect()
}

/// The name of the function or table entry that `code` begins with, after any attributes.
fn first_item_name(code: &str) -> Option<&str> {
    let mut lines = code.lines().map(str::trim);
    let line = lines.find(|line| !line.is_empty() && !line.starts_with("#["))?;
    let from_name = line.split_once("fn ").map_or(line, |(_, rest)| rest);
    let (name, _) = from_name.split_once(['(', ':'])?;
    Some(name)
}

/// The names of the functions in a file that have a test attribute. Ignored tests count, too.
fn test_functions(source: &Source) -> Vec<&str> {
    let code = &source.code;
    let functions = source.word_offsets("fn").filter_map(|at| {
        let before = code[..at].rsplit(['}', ';', '{']).next()?;
        let name = code[at + 2..].split('(').next()?.trim();
        // Skip `fn $name` in a macro definition.
        (before.contains("test]") && !name.starts_with('$')).then_some(name)
    });
    functions.collect()
}

/// The names in a file's tables of tests. A table is a macro call with entries like `name: …;`.
fn table_tests(source: &Source) -> Vec<&str> {
    let code = &source.code;
    let mut names = Vec::new();
    for (at, _) in code.match_indices("! {\n") {
        let line = code[..at].rsplit('\n').next().unwrap_or_default();
        let macro_name = line.trim_start();
        if !source.in_test(at) || macro_name.contains(|c: char| !c.is_alphanumeric() && c != '_') {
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

/// The rows that a `Conformance:` line names, or the reason why the line is wrong.
fn annotated_rows<'a>(
    annotation: &Annotation<'_>,
    row_names: &BTreeSet<&'a str>,
) -> Result<Vec<&'a str>, String> {
    let Some(names) = &annotation.rows else {
        return Err(format!(
            "write {ANNOTATION_PREFIX} `row-name`, `other-row`."
        ));
    };
    let find_row = |name: &&str| {
        let row = row_names.get(*name).copied();
        row.ok_or_else(|| format!("`{name}` is not a row of {LIST_PATH}"))
    };
    names.iter().map(find_row).collect()
}

/// Returns the names of the rows that have a test, and the errors. An error is a wrong `Conformance:` line, or a test
/// in one of the [`CONFORMANCE_FOLDERS`] that covers no row.
fn find_coverage<'a>(
    sources: &[Source],
    row_names: &BTreeSet<&'a str>,
) -> (BTreeSet<&'a str>, Violations) {
    let (mut covered_rows, mut errors) = (BTreeSet::new(), Violations::new());
    // A table may run a function that is defined in another file.
    let all_table_tests: BTreeSet<_> = sources.iter().flat_map(table_tests).collect();
    for source in sources {
        let path = &source.path;
        let is_in_conformance_folder = CONFORMANCE_FOLDERS
            .iter()
            .any(|folder| path.starts_with(folder));
        let tests = [test_functions(source), table_tests(source)].concat();
        let annotations = annotations(source);
        for annotation in &annotations {
            let rows =
                if tests.contains(&annotation.item) || all_table_tests.contains(annotation.item) {
                    annotated_rows(annotation, row_names)
                } else {
                    Err("this `Conformance:` line is not on a test".to_owned())
                };
            match rows {
                Ok(rows) => covered_rows.extend(rows),
                Err(error) => errors.push(format!(
                    "{path}:{}: {error}",
                    source.line(annotation.offset)
                )),
            }
        }
        for test in tests {
            let is_annotated = annotations.iter().any(|annotation| annotation.item == test);
            if let Some(row) = row_names.get(test.replace('_', "-").as_str()) {
                covered_rows.insert(*row);
            } else if !is_annotated && is_in_conformance_folder {
                errors.push(format!("{path}: {test} has no row in {LIST_PATH}"));
            }
        }
    }
    (covered_rows, errors)
}

/// The errors in the text of `conformance.tsv`, except those that the script `tests/tools/count-conformance` fixes.
fn list_errors(list: &str, covered_rows: &BTreeSet<&str>) -> Violations {
    // Comments of the form `# reason: explanation` define the allowed reasons.
    let comments = list.lines().filter_map(|line| line.strip_prefix("# "));
    let allowed_reasons: BTreeSet<_> = comments
        .filter_map(|line| Some(line.split_once(": ")?.0))
        .collect();
    let mut previous_key = ("", "");
    let mut errors = Violations::new();
    for line in list.lines().filter(|line| !line.starts_with('#')) {
        let Some(row) = Row::parse(line) else {
            errors.push(format!("{LIST_PATH}: not four columns: {line}"));
            continue;
        };
        if (row.area, row.name) <= previous_key {
            errors.push(format!(
                "{LIST_PATH}: {} is misplaced or repeated",
                row.name
            ));
        }
        if !covered_rows.contains(row.name) && !allowed_reasons.contains(row.reason) {
            let rule = "has neither a test nor one of the reasons at the top";
            errors.push(format!("{LIST_PATH}: {} {rule}", row.name));
        }
        previous_key = (row.area, row.name);
    }
    errors
}

/// For each area: the number of rows that have a test, and the number of all rows.
fn count_by_area<'a>(
    rows: impl Iterator<Item = Row<'a>>,
    covered_rows: &BTreeSet<&str>,
) -> BTreeMap<&'a str, (usize, usize)> {
    let mut counts = BTreeMap::new();
    for row in rows {
        for area in [row.area, ALL_AREAS] {
            let (covered, all) = counts.entry(area).or_insert((0, 0));
            *covered += usize::from(covered_rows.contains(row.name));
            *all += 1;
        }
    }
    counts
}

/// Returns the list, with the `reason` column cleared in each row that has a test.
fn without_stale_reasons(list: &str, covered_rows: &BTreeSet<&str>) -> String {
    let update_line = |line: &str| match Row::parse(line) {
        Some(row) if covered_rows.contains(row.name) => {
            format!("{}\t{}\t\t{}\n", row.area, row.name, row.requirement)
        }
        _ => format!("{line}\n"),
    };
    resolve_equal_conflicts(&list.lines().map(update_line).collect::<String>())
}

/// Returns a README with updated counts: each `N of TOTAL` gets the current `N`. A Markdown table row that starts with
/// an area gets the count of that area; any other line gets the count of all areas.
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

/// What `README.md` may claim, given the number of rows that have a test and the number of all rows.
fn readme_sentence((covered, all): (usize, usize)) -> String {
    if covered == all {
        format!("Each of its {all} conformance tests has a test here on its topic")
    } else {
        format!("{covered} of its {all} conformance tests have a test here on their topic")
    }
}

/// Resolves each Git merge conflict whose two sides have become equal.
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
fn the_conformance_list_and_counts_are_up_to_date() {
    let list = fs::read_to_string(LIST_PATH).unwrap();
    let row_names = list
        .lines()
        .filter_map(Row::parse)
        .map(|row| row.name)
        .collect();
    let (covered_rows, mut errors) = find_coverage(&sources(), &row_names);
    let updated_list = without_stale_reasons(&list, &covered_rows);
    let is_resolved = !updated_list.contains("<<<<<<< ");
    assert!(
        is_resolved,
        "{LIST_PATH}: choose a side where reasons differ, then {UPDATE_HINT}"
    );
    let counts = count_by_area(updated_list.lines().filter_map(Row::parse), &covered_rows);
    errors.extend(list_errors(&updated_list, &covered_rows));
    // Each entry is a file's path, its current text and its updated text.
    let mut files = vec![(LIST_PATH, list.as_str(), updated_list.clone())];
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
    let sentence = readme_sentence(counts[ALL_AREAS]);
    let (_, _, updated_readme) = &files[1];
    let words: Vec<_> = updated_readme.split_whitespace().collect();
    assert!(
        words.join(" ").contains(&sentence),
        "README.md must say: {sentence}\n{}",
        errors.join("\n")
    );
    assert!(errors.is_empty(), "\n{}\n", errors.join("\n"));
}

#[test]
fn the_readme_may_claim_each_row_only_if_all_have_a_test() {
    assert!(readme_sentence((4, 4)).starts_with("Each of its 4 "));
    assert!(readme_sentence((3, 4)).starts_with("3 of its 4 "));
}

#[test]
fn a_test_covers_the_conformance_row_with_its_name() {
    let text = "#[test]\nfn a_b() { x! { y: 1 } }\n\
        macro_rules! rows { () => { #[test] fn $a() {} } }\nrows! {\n    e f: \"g: 1\", {h: 1};\n    e_and_f:\n;\n}\n\
        struct A { j: u8 }\nfn k() {}\n";
    let source = Source::new("tests/api/conformance/a.rs", text, true);
    assert_eq!(test_functions(&source), ["a_b"]);
    assert_eq!(table_tests(&source), ["e", "f", "e_and_f"]);
    let row_names = BTreeSet::from(["a-b", "e", "f"]);
    let (covered_rows, errors) = find_coverage(&[source], &row_names);
    assert_eq!(covered_rows, row_names);
    let expected = format!("tests/api/conformance/a.rs: e_and_f has no row in {LIST_PATH}");
    assert_eq!(errors, [expected]);
}

#[test]
fn a_test_covers_the_rows_in_its_conformance_lines() {
    let row_names = BTreeSet::from(["a", "b", "c"]);
    let coverage = |names: &str, item: &str| {
        let text = format!("{ANNOTATION_PREFIX} {names}\n{item}\n");
        find_coverage(&[Source::new("tests/a.rs", &text, true)], &row_names)
    };
    let test = "#[test]\nfn works() {}";
    let table = "rows! {\n    works: 1;\n}";
    for item in [
        format!("{ANNOTATION_PREFIX} `c`.\n{test}"),
        format!("{test}\nrows! {{\n    {ANNOTATION_PREFIX} `c`.\n    entry: 1;\n}}"),
        format!("{ANNOTATION_PREFIX} `c`.\npub fn works() {{}}\n{table}"),
    ] {
        let (covered_rows, errors) = coverage("`a`, `b`.", &item);
        assert_eq!(errors, Violations::new(), "{item}");
        assert_eq!(covered_rows, row_names, "{item}");
    }
    for (names, item, expected) in [
        ("`a`, `z`.", test, "`z` is not a row"),
        ("a, b", test, "write /// Conformance:"),
        ("`a`.", "fn helper() {}", "is not on a test"),
        ("`a`.", "struct A;", "is not on a test"),
    ] {
        let (covered_rows, errors) = coverage(names, item);
        assert!(covered_rows.is_empty(), "{covered_rows:?}");
        assert_eq!(errors.len(), 1, "{errors:?}");
        assert!(errors[0].contains(expected), "{errors:?}");
    }
}

#[test]
fn stale_reasons_are_cleared_and_wrong_rows_are_found() {
    let list = "# why: so\napi\ta\twhy\tdemand\napi\tb\twhy\tdemand\n";
    let covered_rows = BTreeSet::from(["a"]);
    let updated_list = without_stale_reasons(list, &covered_rows);
    assert_eq!(updated_list, list.replacen("a\twhy", "a\t", 1));
    assert_eq!(list_errors(&updated_list, &covered_rows), Violations::new());
    for wrong_rows in [
        "api\tb\t\tdemand\n",
        "api\tb\tother\tdemand\n",
        "api\tb\n",
        "api\tb\twhy\tx\napi\tb\twhy\tx\n",
    ] {
        let found_violations = list_errors(&format!("# why: so\n{wrong_rows}"), &covered_rows);
        assert_eq!(
            found_violations.len(),
            1,
            "{wrong_rows:?}: {found_violations:?}"
        );
    }
}

#[test]
fn updating_the_conformance_counts_resolves_merge_conflicts() {
    let counts = BTreeMap::from([("api", (1, 2)), (ALL_AREAS, (3, 4))]);
    let count_conflict =
        "<<<<<<< ours\n| api | 0 of 2 |\n=======\n| api | 2 of 2 |\n>>>>>>> theirs\nand 9 of 4.\n";
    assert_eq!(
        with_updated_counts(count_conflict, &counts),
        "| api | 1 of 2 |\nand 3 of 4.\n"
    );
    let other_conflict = "<<<<<<< ours\na\n=======\nb\n>>>>>>> theirs\n";
    let both = [other_conflict, count_conflict].concat();
    let resolved = [other_conflict, "| api | 1 of 2 |\nand 3 of 4.\n"].concat();
    assert_eq!(with_updated_counts(&both, &counts), resolved);
}
