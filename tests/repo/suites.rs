//! What the suites guard, and how `tests/run` chooses among them. It runs in a small repository, with tools that do nothing.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output};

use tempfile::TempDir;

/// Runs git in that folder, and returns what it prints.
pub fn git(folder: impl AsRef<Path>, line: &str) -> String {
    let output = Command::new("git")
        .args(["-c", "user.name=test", "-c", "user.email=test@example.com"])
        .args(["-c", "commit.gpgSign=false", "-c", "core.quotePath=false"])
        .args(line.split(' '))
        .current_dir(folder)
        .output()
        .unwrap();
    assert!(output.status.success(), "git {line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn is_within(file: &str, guard: &str) -> bool {
    Path::new(file).starts_with(guard)
}

#[test]
fn each_guarded_path_exists_and_each_source_folder_is_guarded() {
    let table = fs::read_to_string("tests/suites.txt").unwrap();
    let lines: Vec<&str> = table.lines().collect();
    for (at, line) in lines.iter().enumerate() {
        if line.starts_with(char::is_alphabetic) {
            let has_guards = lines.get(at + 1).is_some_and(|next| next.starts_with(' '));
            assert!(has_guards, "this suite guards nothing: {line}");
        }
    }
    let guards: BTreeSet<&str> = lines
        .iter()
        .filter(|line| line.starts_with(' '))
        .flat_map(|line| line.split_whitespace())
        .filter(|guard| *guard != ".")
        .collect();
    let files = git(".", "ls-files");
    for guard in &guards {
        assert!(
            !guard.ends_with('/') && files.lines().any(|file| is_within(file, guard)),
            "tests/suites.txt names {guard}, which git does not track"
        );
    }

    // That a linter reads all of `src` or `tests` says nothing about who tests a crate, or who runs a story.
    let sources = git(
        ".",
        "ls-files src/*/*.rs src/*/Cargo.toml sim grafana deploy tests/manual tests/judges tests/operations :!*.md",
    );
    let is_guarded = |file: &&str| {
        let mut precise = guards.iter().filter(|g| !["src", "tests"].contains(g));
        precise.any(|guard| is_within(file, guard))
    };
    let unguarded: BTreeSet<_> = sources.lines().filter(|file| !is_guarded(file)).collect();
    assert!(
        unguarded.is_empty(),
        "name their folders in tests/suites.txt, under the suites that test them: {unguarded:#?}"
    );
}

/// A repository with the scripts of `tests/run`. Its suites pass, unless a test makes their tool fail.
struct Checkout(TempDir);

const SUITES: &str = "\
format        default  calls cargo
  code manual/table.md
scripts       default  calls lint-scripts
  scripts
dependencies  long     calls audit
  .
";

impl Checkout {
    fn new() -> Self {
        let checkout = Self(tempfile::tempdir().unwrap());
        for script in ["run", "tools/harness.sh", "tools/suites.sh"] {
            let path = format!("tests/{script}");
            checkout.write(&path, &fs::read_to_string(&path).unwrap());
        }
        for tool in [
            "bin/cargo",
            "bin/docker",
            "tests/tools/lint-scripts",
            "tests/tools/audit",
        ] {
            checkout.write(tool, "#!/bin/sh\n");
        }
        checkout.write(".gitignore", "/bin\n");
        checkout.write("tests/suites.txt", SUITES);
        checkout.write("code/lib.rs", "");
        checkout.git("init --quiet");
        checkout.commit();
        checkout
    }

    /// A checkout in which all suites have passed.
    fn passed() -> Self {
        let checkout = Self::new();
        checkout.printed("--long");
        checkout
    }

    fn write(&self, path: &str, text: &str) {
        // A child writes it: a file that this process has open for writing cannot be run after another test's fork.
        let path = self.0.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        let mut write = Command::new("sh");
        write.args(["-c", "printf %s \"$1\" >\"$0\""]);
        assert!(write.arg(&path).arg(text).status().unwrap().success());
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
    }

    fn git(&self, line: &str) -> String {
        git(&self.0, line)
    }

    fn commit(&self) {
        self.git("add --all");
        self.git("commit --quiet --message=change");
    }

    fn command(&self, line: &str) -> Command {
        let root = self.0.path();
        let path = format!("{}/bin:{}", root.display(), std::env::var("PATH").unwrap());
        let mut command = Command::new(root.join("tests/run"));
        command.args(line.split_whitespace()).env("PATH", path);
        command.env_remove("SUITE_RECORD").env_remove("KAGERO");
        command
    }

    fn run(&self, line: &str) -> Output {
        self.command(line).output().unwrap()
    }

    fn printed(&self, line: &str) -> String {
        let output = self.run(line);
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Checks the choice of `--changed`, and that this reason is among those given.
    #[track_caller]
    fn assert_changed(&self, suites: &str, reason: &str) {
        let output = self.run("--changed --dry-run");
        assert!(output.status.success(), "{output:?}");
        let chosen = String::from_utf8_lossy(&output.stdout).replace('\n', " ");
        let reasons = String::from_utf8_lossy(&output.stderr);
        assert_eq!(chosen.trim(), suites, "{reasons}");
        assert!(reasons.contains(reason), "{reasons}");
    }
}

#[test]
fn a_suite_runs_again_when_a_file_that_it_guards_changes() {
    let checkout = Checkout::new();
    checkout.assert_changed(
        "format scripts dependencies",
        "format: the record has no run",
    );
    assert!(checkout.printed("--changed").contains("scripts: 1 passed"));
    checkout.assert_changed("", "left out   format: nothing that it guards has changed");
    assert_eq!(checkout.printed("--changed"), "");
    checkout.commit();
    checkout.assert_changed("", "no suite needs to run");

    checkout.write("code/README.md", "a page");
    checkout.write("code-of-conduct", "a name that begins alike");
    checkout.assert_changed("dependencies", "code-of-conduct and 1 more have changed");
    checkout.write("manual/table.md", "a page that is named");
    checkout.assert_changed("format dependencies", "manual/table.md has changed");
    checkout.git("clean --force -d");
    checkout.git("mv code scripts");
    checkout.commit();
    checkout.assert_changed("format scripts dependencies", "code/lib.rs has changed");
    assert_eq!(
        checkout.printed("--changed default --dry-run"),
        "format\nscripts\n"
    );
}

#[test]
fn a_pass_with_uncommitted_changes_holds_for_no_commit() {
    let checkout = Checkout::passed();
    checkout.write("code/lib.rs", "fixed");
    assert!(checkout.printed("").contains("format passed, but"));
    checkout.git("checkout code");
    checkout.assert_changed("format", "with uncommitted changes");

    checkout.write("bin/cargo", "#!/bin/sh\necho meanwhile >code/lib.rs\n");
    checkout.printed("format");
    checkout.git("checkout code");
    checkout.assert_changed("format", "with uncommitted changes");
}

#[test]
fn a_pass_with_an_older_program_does_not_hold_for_this_commit() {
    let checkout = Checkout::new();
    let older = checkout.git("rev-parse HEAD");
    let version = format!("#!/bin/sh\necho 'kagero 1 (commit {})'\n", older.trim());
    checkout.write("bin/kagero", &version);
    let run_with_it = || {
        let mut run = checkout.command("--long");
        assert!(
            run.env("KAGERO", "bin/kagero")
                .output()
                .unwrap()
                .status
                .success()
        );
    };
    run_with_it();
    checkout.assert_changed("", "no suite needs to run");
    checkout.write("tests/story", "no part of the program");
    checkout.commit();
    run_with_it();
    checkout.assert_changed("", "no suite needs to run");
    checkout.write("code/lib.rs", "newer");
    checkout.commit();
    run_with_it();
    checkout.assert_changed("dependencies", "another commit's program");
}

#[test]
fn a_suite_that_failed_or_did_not_end_runs_again() {
    let checkout = Checkout::passed();
    checkout.write("bin/cargo", "#!/bin/sh\nexit 1\n");
    assert!(!checkout.run("").status.success());
    checkout.assert_changed("format", "its last run failed");
    checkout.write("bin/cargo", "#!/bin/sh\nkill $PPID\n");
    assert!(!checkout.run("format").status.success());
    checkout.assert_changed("format", "its last run did not end");
}

#[test]
fn a_rebase_causes_no_run_unless_the_clone_lacks_the_old_commit() {
    let checkout = Checkout::passed();
    checkout.git("commit --quiet --amend --message=other");
    checkout.assert_changed("", "no suite needs to run");
    checkout.git("reflog expire --expire=now --all");
    checkout.git("prune");
    checkout.assert_changed("format scripts dependencies", "which this clone lacks");
}

#[test]
fn a_process_that_a_suite_leaves_behind_fails_the_run() {
    let checkout = Checkout::new();
    // One is found by its environment, and the other by its folder.
    let script = r#"#!/bin/bash
        mkfifo bin/silence
        read -t 60 <>bin/silence &
        mkdir "$XDG_RUNTIME_DIR/pod" && cd "$XDG_RUNTIME_DIR/pod"
        env -i sleep 60 &
    "#;
    checkout.write("bin/cargo", script);
    let output = checkout.run("format");
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(!output.status.success());
    let found = printed.lines().filter(|line| line.starts_with("process "));
    assert_eq!(found.count(), 2, "{printed}");
}

#[test]
fn the_record_and_git_cannot_fail_a_plain_run() {
    let checkout = Checkout::new();
    checkout.write("tests/record.txt", "<<<<<<< ours\nformat a b c\n");
    assert!(checkout.printed("").contains("all passed"));
    let mut run = checkout.command("");
    let output = run.env("SUITE_RECORD", "no/folder").output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("is not noted"));
    fs::remove_dir_all(checkout.0.path().join(".git")).unwrap();
    assert!(checkout.printed("").contains("all passed"));
}

#[test]
fn the_suites_that_have_waited_longest_and_fit_take_turns() {
    let checkout = Checkout::new();
    let due = |minutes: u32| checkout.printed(&format!("--due {minutes} --dry-run"));
    assert_eq!(due(29), "format\nscripts\n", "without a record");

    // The last line is an older one, which a merge has kept.
    let record = "\
        format failed 2001-01-01T00:00:00Z 120\n\
        scripts started 2003-01-01T00:00:00Z 60\n\
        dependencies 123456789abc 2002-01-01T00:00:00Z 240\n\
        scripts failed 2000-01-01T00:00:00Z 9000\n";
    checkout.write("tests/record.txt", record);
    assert_eq!(due(60), "format\ndependencies\nscripts\n");
    assert_eq!(due(3), "format\nscripts\n");
    assert_eq!(due(2), "format\n");

    // An early failure counts as a turn, but not as the time that the suite takes.
    checkout.write("bin/cargo", "#!/bin/sh\nexit 1\n");
    assert!(!checkout.run("--due 2").status.success());
    assert_eq!(due(2), "scripts\n");
    checkout.printed("scripts");
    assert_eq!(
        checkout.printed("--changed --due 60 --dry-run"),
        "dependencies\nformat\n"
    );
}

#[test]
fn a_run_without_any_suite_does_not_pass() {
    let checkout = Checkout::new();
    for (line, remedy) in [
        ("--due", "minutes"),
        ("--due 1h", "minutes"),
        ("--due 1", "allow more"),
        ("formats", "--list"),
        ("oracle", "tests/run same-answers"),
    ] {
        let output = checkout.run(&format!("--dry-run {line}"));
        assert_eq!(output.status.code(), Some(2), "{line}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(remedy));
    }
}
