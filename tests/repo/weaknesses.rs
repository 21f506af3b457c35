//! Checks that each weakness in the manual names its tests, and that those exist. So whoever fixes a weakness, and
//! removes its test, must remove the entry too.

use std::fs;

use crate::tidy::source::Source;
use crate::tidy::sources;

/// Each page, and the heading from which on all its bullets are weaknesses.
const LISTS: [(&str, &str); 2] = [
    ("deploy/docs/reference/security.md", "## Known weaknesses"),
    (
        "deploy/docs/reference/denial-of-service.md",
        "## Limits that one client can use up for all",
    ),
];

/// The bullets of a text, each with its indented lines.
fn bullets(text: &str) -> Vec<String> {
    let joined = text.replace("\n  ", " ");
    let bullets = joined.lines().filter(|line| line.starts_with("- "));
    bullets.map(str::to_owned).collect()
}

/// The names in the parentheses that end a bullet. `None` if it ends with neither names nor "(no test)".
fn test_names(bullet: &str) -> Option<Vec<&str>> {
    let (_, names) = bullet.strip_suffix(')')?.rsplit_once(" (")?;
    if names == "no test" {
        return Some(Vec::new());
    }
    names
        .split(", ")
        .map(|name| name.strip_prefix('`')?.strip_suffix('`'))
        .collect()
}

/// Whether the name is a function in Rust's test code, or an attack as `file.function`.
fn exists(name: &str, sources: &[Source]) -> bool {
    if let Some((file, function)) = name.split_once('.') {
        let attacks = fs::read_to_string(format!("tests/manual/attacks/{file}.py"));
        return attacks.is_ok_and(|text| text.contains(&format!("def {function}(attacker):")));
    }
    let head = format!("fn {name}()");
    sources.iter().any(|source| {
        let offset = source.code.find(&head);
        offset.is_some_and(|offset| source.in_test(offset))
    })
}

#[test]
fn each_weakness_names_a_test_that_exists() {
    let (sources, mut faults) = (sources(), Vec::new());
    for (page, heading) in LISTS {
        let text = fs::read_to_string(page).unwrap();
        let bullets = bullets(text.split_once(heading).unwrap().1);
        assert!(!bullets.is_empty(), "{page} lists no weakness");
        for bullet in &bullets {
            let Some(names) = test_names(bullet) else {
                faults.push(format!("{page}: end with (`TEST`) or (no test): {bullet}"));
                continue;
            };
            let missing = names.into_iter().filter(|name| !exists(name, &sources));
            faults.extend(missing.map(|name| format!("{page}: no such test or attack: {name}")));
        }
    }
    assert!(faults.is_empty(), "\n{}\n", faults.join("\n"));
}

#[test]
fn an_entry_without_its_test_is_found() {
    let bullets = bullets("- Slow (1 s).\n  (`a`, `b.c`)\n\nText.\n- (no test)\n- Slow (1 s)\n");
    let names: Vec<_> = bullets.iter().map(|bullet| test_names(bullet)).collect();
    assert_eq!(names, [Some(vec!["a", "b.c"]), Some(Vec::new()), None]);
    let sources = [Source::new("tests/a.rs", "fn a() {} // fn b() {}", true)];
    let found = ["a", "b", "crowds.gone"].map(|name| exists(name, &sources));
    assert_eq!(found, [true, false, false]);
}
