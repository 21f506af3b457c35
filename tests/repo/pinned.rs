//! Each tool that a script installs has an exact version, and `.config/pinned-tools` is the only place that names it.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Output};

use regex_lite::Regex;

use crate::suites::git;

const TABLE: &str = ".config/pinned-tools";

/// The scripts that may call an installer with other arguments than the result of `pinned --list`.
const EXCEPTIONS: [(&str, &str); 3] = [
    ("tests/tools/pinned", ""),
    // It installs Kagero itself.
    ("tests/manual/installs", "--git \"file://$checkout\""),
    // These are no tools, but inputs: the suite looks for what the newest definitions of other projects need.
    ("tests/manual/strangers/run", "git clone -q --depth 1"),
];

/// The commands in a script that install something else than the packages in a variable named `pinned…`.
fn unpinned_installs(script: &str) -> Vec<String> {
    let installs = Regex::new(
        r#"\b(cargo[", ]+b?install|pip[3x]?[", ]+(install|download)|npm[", ]+(i|install|add|exec)\b|npx |go[", ]+(install|get)\b|gem install|(micromamba|conda)[", ]+(create|install|\$)|git\b.* clone .*https://)"#,
    )
    .unwrap();
    let from_table = Regex::new(r#" "[\w=$:/.-]*\$\{?pinned[^"]*"$"#).unwrap();
    // Comments, and texts for people that quote a command.
    let prose = Regex::new(r"(?m)^\s*#.*|`[^`\n]*`|\b(check|echo) .[\w ]+").unwrap();
    let code = prose.replace_all(script, "").replace("\\\n", " ");
    let reads_table = code.contains("pinned\" --list ");
    code.lines()
        .filter(|line| installs.is_match(line) && !(reads_table && from_table.is_match(line)))
        .map(|line| line.trim().to_owned())
        .collect()
}

#[test]
fn scripts_install_only_what_is_pinned() {
    let files = git(
        ".",
        "ls-files tests deploy/*.sh deploy/macos .ci .github/workflows :!*.md :!*.rs :!tests/fuzz/corpus :!tests/suites.txt",
    );
    let mut found = Vec::new();
    for file in files.lines() {
        let script = String::from_utf8_lossy(&fs::read(file).unwrap()).into_owned();
        for line in unpinned_installs(&script) {
            let is_excepted = |(path, part): &(&str, &str)| *path == file && line.contains(part);
            if !EXCEPTIONS.iter().any(is_excepted) {
                found.push(format!("{file}: {line}"));
            }
        }
    }
    assert!(
        found.is_empty(),
        "add these to {TABLE}, and call tests/tools/pinned: {found:#?}"
    );
}

#[test]
fn each_way_to_install_without_the_table_is_found() {
    for line in [
        "cargo install --locked --quiet cargo-nextest",
        "cargo install pahcer --version 0.4.0",
        "\"$venv/bin/pip\" install \\\n  ruff",
        "run([\"pip\", \"install\", \"ruff\"])",
        "npm install --prefix x eslint@9.39.1",
        "micromamba create -y -p x etcd",
        "micromamba \"$verb\" -y -p x \"$pinned\"",
        "go install example.com/tool@latest",
        "git clone --quiet https://example.com/tool",
    ] {
        assert_eq!(unpinned_installs(line).len(), 1, "{line}");
    }
}

#[test]
fn each_pinned_package_has_an_exact_version() {
    let exact =
        Regex::new(r"^[^=<>~^*]+==(([a-z-]+-|v)?\d+(\.\d+)+(\.post\d+|[ab]\d+)?|[0-9a-f]{40})$")
            .unwrap();
    let table = fs::read_to_string(TABLE).unwrap();
    for line in table.lines().filter(|line| !line.starts_with('#')) {
        let mut line = line.to_owned();
        if let Some((name, _)) = line.split_once(' ').filter(|_| line.contains("_IMAGE")) {
            let listed = Command::new("tests/tools/pinned")
                .args(["--list", name])
                .output()
                .unwrap();
            assert!(listed.status.success(), "{listed:?}");
            line = format!("{name} - {}", String::from_utf8_lossy(&listed.stdout));
        }
        for word in line.split_whitespace().skip(2) {
            assert!(
                word.starts_with("--") || exact.is_match(word),
                "{TABLE}: write `{word}` as PACKAGE==VERSION"
            );
        }
    }
}

#[test]
fn a_tool_is_installed_once_by_the_first_installer_that_succeeds() {
    let folder = tempfile::tempdir().unwrap();
    let calls = folder.path().join("calls");
    let fake = |name: &str, then: &str| {
        let path = folder.path().join(name);
        let script = format!("#!/bin/bash\necho {name} \"${{*: -1}}\" >>{calls:?}\n{then}\n");
        fs::write(&path, script).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
    };
    let path = std::env::var("PATH").unwrap();
    let install = || -> Output {
        Command::new("tests/tools/pinned")
            .arg("nextest")
            .env("PATH", format!("{}:{path}", folder.path().display()))
            .env("TEST_TOOLS", folder.path().join("tools"))
            .output()
            .unwrap()
    };

    fake("micromamba", "exit 1");
    fake("cargo", "mkdir -p \"$5\"; exit 1");
    let failed = install();
    assert!(!failed.status.success() && failed.stdout.is_empty());
    assert!(String::from_utf8_lossy(&failed.stderr).contains("nextest is not installed"));

    fake("cargo", "mkdir \"$5\"");
    let (first, second) = (install(), install());
    assert!(first.status.success(), "{first:?}");
    assert_eq!(first.stdout, second.stdout);
    let calls = fs::read_to_string(&calls).unwrap();
    let version = calls.split_once("==").unwrap().1.lines().next().unwrap();
    let attempt = format!("micromamba cargo-nextest=={version}\ncargo cargo-nextest@{version}\n");
    assert_eq!(calls, attempt.repeat(2));
}
