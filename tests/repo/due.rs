//! `tests/run --due`, with a record of its own and with tools that do nothing.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::{Command, Output};

use tempfile::TempDir;

fn run(folder: &TempDir, line: &str) -> Output {
    let path = format!(
        "{}:{}",
        folder.path().display(),
        std::env::var("PATH").unwrap()
    );
    let mut command = Command::new("tests/run");
    command.args(line.split(' ')).env("PATH", path);
    command
        .env("SUITE_RECORD", folder.path().join("record"))
        .output()
        .unwrap()
}

fn printed(folder: &TempDir, line: &str) -> String {
    let output = run(folder, line);
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn the_suites_that_have_waited_longest_and_fit_take_turns() {
    let folder = tempfile::tempdir().unwrap();
    for tool in ["cargo", "docker"] {
        symlink("/bin/true", folder.path().join(tool)).unwrap();
    }
    let due = |minutes: u32| printed(&folder, &format!("--due {minutes} --dry-run"));
    assert_eq!(due(29), "format\nscripts\n", "without a record");

    let known = "format 100 120\nunit 150 240\nunit 200 1\napi 300 60\nnode 20 60\nnode 1000\n";
    let mut record = known.to_owned();
    for line in printed(&folder, "--list").lines() {
        let suite = line.split(' ').next().unwrap();
        if !["format", "unit", "api", "node", "fuzz"].contains(&suite) {
            record.extend([suite, " 1 9000\n"]);
        }
    }
    fs::write(folder.path().join("record"), record).unwrap();
    assert_eq!(due(60), "fuzz\nformat\nunit\napi\nnode\n");
    assert_eq!(due(3), "format\napi\n");
    assert_eq!(due(2), "format\n");
    assert!(printed(&folder, "--due 2").contains("format: 1 passed"));
    assert_eq!(due(2), "api\nnode\n");
}

#[test]
fn a_run_without_any_suite_does_not_pass() {
    let folder = tempfile::tempdir().unwrap();
    for (line, remedy) in [
        ("--due", "minutes"),
        ("--due 1h", "minutes"),
        ("--due 1", "allow more"),
    ] {
        let output = run(&folder, &format!("--dry-run {line}"));
        assert_eq!(output.status.code(), Some(2), "{line}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(remedy));
    }
}
