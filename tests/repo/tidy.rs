//! Checks style rules in every Rust file, e.g. which rooms may import each other. (A room is a crate's folder in
//! a wing of `src`.) For each rule, a test shows that the rule detects a violation.
//!
//! The rules look only for words and braces. Rules that need types are lints (see `.clippy.toml`).

mod borders;
pub mod source;
mod waits;
mod wings;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use source::{Source, after_closing_brace};

/// Texts of the form `file:line: rule`.
pub type Violations = Vec<String>;

/// The crates, in order. A crate may import only those on earlier lines of this list, which is stricter than the wings.
const ROOMS: [&[&str]; 17] = [
    &["raft", "backoff", "durable"],
    &["store", "http_client"],
    &["resource"],
    &["records", "csi"],
    &[
        "schedule",
        "control",
        "agent",
        "transport",
        "apply",
        "problems",
    ],
    &["protocol", "cloud", "settings"],
    &["interfaces", "client"],
    &["replica", "linux", "restic", "batch", "tenant", "ui", "up"],
    &["compose"],
    &["epochs"],
    &["volumes"],
    &["distribution"],
    &["api", "local_pods"],
    &["leader", "http"],
    &["peer_port"],
    &["assembly"],
    &["cli"],
];
/// Imports between rooms, as `(importer, imported)`, that are forbidden although the order of `ROOMS` would allow them.
const FORBIDDEN_IMPORTS: [(&str, &str); 2] = [("store", "raft"), ("resource", "raft")];
/// Rooms that no part of a node may import: only `cli` and the rooms of commands.
const OUTSIDE_A_NODE: [&str; 8] = [
    "linux", "restic", "client", "batch", "compose", "tenant", "ui", "up",
];
/// The rooms that hold a node's actors.
const ACTOR_ROOMS: [&str; 7] = [
    "replica",
    "epochs",
    "volumes",
    "distribution",
    "api",
    "local_pods",
    "leader",
];
/// Modules of those rooms, in order: each may import only from those before it. The other modules may import
/// all of them.
const ACTOR_MODULES: [&str; 9] = [
    "rpc",
    "epoch",
    "metrics",
    "raft",
    "archive",
    "membership",
    "recovery",
    "worker",
    "ingress",
];
/// The rooms that must not use any of the `IMPURE_WORDS`, except in tests.
const PURE_ROOMS: [&str; 10] = [
    "backoff", "raft", "store", "resource", "records", "csi", "schedule", "control", "agent",
    "problems",
];
/// Words that make code impure: waiting, threads, clocks, random numbers, files and the environment.
const IMPURE_WORDS: [&str; 16] = [
    "async",
    ".await",
    "tokio",
    "actix",
    "actix_rt",
    "actix_web",
    "Instant",
    "SystemTime",
    "Timestamp::now",
    "Zoned::now",
    "rand::rng",
    "thread_rng",
    "from_os_rng",
    "std::thread",
    "std::fs",
    "std::env",
];
/// These modules count as test code. They are not under `#[cfg(test)]`, because the tests of other crates use them, too.
const SHARED_TEST_MODULES: [&str; 6] = [
    "src/node/replica/testing",
    "src/wire/transport/test_network",
    "src/wire/protocol/testing",
    "src/kubernetes/control/world",
    "src/node/interfaces/testing",
    "src/kubernetes/resource/world",
];
/// Markers of unfinished code. Each is split in two, so that this file does not break its own rule.
const UNFINISHED_MARKERS: [&str; 5] = [
    concat!("TO", "DO"),
    concat!("FIX", "ME"),
    concat!("XX", "X"),
    concat!("to", "do!"),
    concat!("unimple", "mented!"),
];
/// Collections with a random order. The names are split, like the markers above.
const UNORDERED_TYPES: [&str; 2] = [concat!("Hash", "Map"), concat!("Hash", "Set")];
/// The crate that simulates the network in `sim`. Its name is split, too.
const SIMULATOR_CRATE: &str = concat!("tur", "moil");
/// Allowed names at the top level, besides those that begin with a dot.
const TOP_LEVEL_NAMES: [&str; 9] = [
    "Cargo.toml",
    "Cargo.lock",
    "LICENSE",
    "README.md",
    "src",
    "sim",
    "tests",
    "deploy",
    "grafana",
];

/// The room that contains a file, and the file's path in it; `None` outside of the wings.
fn room_and_rest(path: &str) -> Option<(&str, &str)> {
    let (wing, inside) = path.strip_prefix("src/")?.split_once('/')?;
    inside
        .split_once('/')
        .filter(|_| wings::WINGS.contains(&wing))
}

fn room(path: &str) -> Option<&str> {
    room_and_rest(path).map(|(room, _)| room)
}

/// The index of the room's line in `ROOMS`.
fn rank(room: &str) -> Option<usize> {
    ROOMS.iter().position(|line| line.contains(&room))
}

/// Formats a violation of `rule` at this byte offset.
fn violation(source: &Source, offset: usize, rule: &str) -> String {
    format!("{}:{}: {rule}", source.path, source.line(offset))
}

/// The first segment of the import path that starts at the byte offset `from`. For a group such as `{a::b, c}`, returns
/// `a` and `c`.
fn imported_names(code: &str, from: usize) -> Vec<&str> {
    let rest = &code[from..];
    let names = if rest.starts_with('{') {
        let group = &rest[1..after_closing_brace(rest, 0).saturating_sub(1)];
        let mut depth = 0_i32;
        let is_separator = |c: char| {
            depth += i32::from(c == '{') - i32::from(c == '}');
            c == ',' && depth == 0
        };
        group.split(is_separator).collect()
    } else {
        vec![rest]
    };
    let word_length = |name: &str| {
        let is_word_char = |c: char| c.is_alphanumeric() || c == '_';
        name.find(|c| !is_word_char(c)).unwrap_or(name.len())
    };
    let trimmed = names.into_iter().map(str::trim_start);
    trimmed.map(|name| &name[..word_length(name)]).collect()
}

fn rooms_import_in_order(source: &Source) -> Violations {
    const ROOT: &str = "kagero_";
    let Some(importer) = room(&source.path) else {
        return Violations::new();
    };
    let Some(own_rank) = rank(importer) else {
        return Violations::new();
    };
    let mut violations = Violations::new();
    for offset in source
        .code
        .match_indices(ROOT)
        .map(|(offset, _)| offset)
        .filter(|offset| !source.in_test(*offset))
    {
        for name in imported_names(&source.code, offset + ROOT.len()) {
            let breaks_order = rank(name)
                .is_some_and(|other| other > own_rank || (other == own_rank && name != importer));
            let leaves_node = OUTSIDE_A_NODE.contains(&name)
                && !OUTSIDE_A_NODE.contains(&importer)
                && importer != "cli";
            if breaks_order || leaves_node || FORBIDDEN_IMPORTS.contains(&(importer, name)) {
                let rule = format!(
                    "`{importer}` may not import `{name}`: see ROOMS in tests/repo/tidy.rs"
                );
                violations.push(violation(source, offset, &rule));
            }
        }
    }
    violations
}

fn actors_import_in_order(source: &Source) -> Violations {
    let has_actors = |(room, _): &(&str, &str)| ACTOR_ROOMS.contains(room);
    let Some((_, inside)) = room_and_rest(&source.path).filter(has_actors) else {
        return Violations::new();
    };
    let module = inside.trim_end_matches(".rs").trim_end_matches("/mod");
    let folder = module.split('/').next();
    let Some(own_rank) = ACTOR_MODULES.iter().position(|name| Some(*name) == folder) else {
        return Violations::new();
    };
    // The path from this file up to its crate: one `super::` for each module level.
    let relative_path = "super::".repeat(module.split('/').count());
    let mut names = Vec::new();
    for path in ["crate::", relative_path.as_str()] {
        let is_start_of_path = |offset: &usize| !source.code[..*offset].ends_with("::");
        let imports = source.word_offsets(path).filter(is_start_of_path);
        for offset in imports.filter(|offset| !source.in_test(*offset)) {
            let imported = imported_names(&source.code, offset + path.len());
            names.extend(imported.into_iter().map(|name| (offset, name)));
        }
    }
    let forbidden = names.into_iter().filter(|(_, name)| {
        ACTOR_MODULES
            .iter()
            .skip(own_rank + 1)
            .any(|other| other == name)
    });
    let rule = |name| {
        format!(
            "`{}` may not import `{name}`: see ACTOR_MODULES in tests/repo/tidy.rs",
            ACTOR_MODULES[own_rank]
        )
    };
    forbidden
        .map(|(offset, name)| violation(source, offset, &rule(name)))
        .collect()
}

fn pure_rooms_are_pure(source: &Source) -> Violations {
    let is_pure = room(&source.path).is_some_and(|room| PURE_ROOMS.contains(&room));
    if !is_pure {
        return Violations::new();
    }
    let found = IMPURE_WORDS
        .iter()
        .flat_map(|word| source.word_offsets(word).map(move |offset| (word, offset)));
    found
        .filter(|(_, offset)| !source.in_test(*offset))
        .map(|(word, offset)| {
            violation(
                source,
                offset,
                &format!("`{word}` in a pure room: take it as an argument"),
            )
        })
        .collect()
}

fn files_begin_with_a_module_doc(source: &Source) -> Violations {
    let has_module_doc = source.text.starts_with("//! ");
    let rule = "the file does not begin with `//!`: say what it does and why it exists";
    if has_module_doc {
        Violations::new()
    } else {
        vec![violation(source, 0, rule)]
    }
}

fn only_tests_unwrap(source: &Source) -> Violations {
    let is_production = |offset: &usize| !source.in_test(*offset);
    let found = source.word_offsets(".unwrap()").filter(is_production);
    found
        .map(|offset| {
            violation(
                source,
                offset,
                "`.unwrap()` outside tests: `expect` why it cannot fail",
            )
        })
        .collect()
}

fn nothing_is_unfinished(source: &Source) -> Violations {
    let found = UNFINISHED_MARKERS
        .iter()
        .flat_map(|word| source.text.match_indices(word));
    found
        .map(|(offset, word)| {
            violation(
                source,
                offset,
                &format!("`{word}`: finish it, or open an issue"),
            )
        })
        .collect()
}

fn maps_are_ordered(source: &Source) -> Violations {
    let found = UNORDERED_TYPES
        .iter()
        .flat_map(|word| source.word_offsets(word));
    found
        .map(|offset| violation(source, offset, "a map of random order: BTreeMap, BTreeSet"))
        .collect()
}

fn src_does_not_name_the_simulator(source: &Source) -> Violations {
    if !source.path.starts_with("src/") {
        return Violations::new();
    }
    let found = source.text.match_indices(SIMULATOR_CRATE);
    found
        .map(|(offset, word)| violation(source, offset, &format!("production code names {word}")))
        .collect()
}

/// Clippy cannot forbid one type's `TryFrom`. actix-web's own `HeaderValue` takes all text.
fn headers_take_all_text(source: &Source) -> Violations {
    if !source.path.starts_with("src/") || source.code.contains("use actix_web::http::header") {
        return Violations::new();
    }
    let found = ["HeaderValue::from_str", "HeaderValue::try_from"]
        .iter()
        .flat_map(|word| source.word_offsets(word));
    found
        .filter(|offset| !source.in_test(*offset))
        .map(|offset| {
            violation(
                source,
                offset,
                "this refuses text beyond ASCII: outbound::header_value",
            )
        })
        .collect()
}

type Rule = fn(&Source) -> Violations;

const RULES: [Rule; 10] = [
    rooms_import_in_order,
    actors_import_in_order,
    pure_rooms_are_pure,
    files_begin_with_a_module_doc,
    only_tests_unwrap,
    nothing_is_unfinished,
    maps_are_ordered,
    headers_take_all_text,
    src_does_not_name_the_simulator,
    waits::commands_share_one_wait,
];

/// Adds the path of every Rust file below a directory to `files`, in sorted order.
fn collect_rust_files(directory: &Path, files: &mut Vec<String>) {
    let mut entries: Vec<_> = fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    entries.sort();
    for path in entries {
        if path.is_dir() && !path.ends_with("target") {
            collect_rust_files(&path, files);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path.display().to_string());
        }
    }
}

pub fn sources() -> Vec<Source> {
    let mut files = Vec::new();
    for directory in ["src", "sim", "tests"] {
        collect_rust_files(Path::new(directory), &mut files);
    }
    let texts: Vec<_> = files
        .iter()
        .map(|path| (path, fs::read_to_string(path).unwrap()))
        .collect();
    // The files are parsed twice. The first pass finds the modules that are declared under `#[cfg(test)]`.
    let parse_all = |is_test: &dyn Fn(&str) -> bool| -> Vec<Source> {
        let source = |(path, text): &(&String, String)| Source::new(path, text, is_test(path));
        texts.iter().map(source).collect()
    };
    let test_modules: BTreeSet<_> = parse_all(&|_| false)
        .iter()
        .flat_map(Source::test_modules)
        .collect();
    parse_all(&|path| {
        let stem = path.strip_suffix(".rs").unwrap_or(path);
        let ancestors = Path::new(stem).ancestors().filter_map(Path::to_str);
        stem.ends_with("_tests")
            || ancestors
                .into_iter()
                .any(|path| test_modules.contains(path) || SHARED_TEST_MODULES.contains(&path))
    })
}

#[test]
fn every_file_follows_the_rules() {
    let sources = sources();
    assert!(sources.len() > 20, "only {} files found", sources.len());
    let violations: Vec<_> = sources
        .iter()
        .flat_map(|source| RULES.iter().flat_map(|rule| rule(source)))
        .collect();
    assert!(violations.is_empty(), "\n{}\n", violations.join("\n"));
}

/// The top-level names that are not allowed. `files` has one path per line.
fn misplaced_names(files: &str) -> BTreeSet<&str> {
    let top_level = files
        .lines()
        .map(|path| path.split('/').next().unwrap_or(path));
    top_level
        .filter(|name| !name.starts_with('.') && !TOP_LEVEL_NAMES.contains(name))
        .collect()
}

#[test]
fn the_top_level_is_tidy() {
    let git_output = Command::new("git").args(["ls-files"]).output().unwrap();
    assert!(
        git_output.status.success(),
        "{}",
        String::from_utf8_lossy(&git_output.stderr)
    );
    let files = String::from_utf8(git_output.stdout).unwrap();
    assert!(files.lines().any(|path| path == "Cargo.toml"));
    let misplaced = misplaced_names(&files);
    assert!(
        misplaced.is_empty(),
        "not allowed at the top level: {misplaced:?}"
    );
    assert_eq!(
        misplaced_names("notes.md\nsrc/a.rs\n.ci/run\n"),
        BTreeSet::from(["notes.md"])
    );
}

/// All crates that a package is built from, one on each line.
fn dependencies(package: &str) -> String {
    let output = Command::new(env!("CARGO"))
        .args([
            "tree",
            "--locked",
            "--edges=normal",
            "--prefix=none",
            "-p",
            package,
        ])
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn the_simulation_compiles_no_container_runtime() {
    let (program, simulation) = (dependencies("kagero"), dependencies("sim"));
    for runtime in ["kagero-linux ", "kagero-containers ", "bollard "] {
        assert!(program.contains(runtime), "{runtime}");
        assert!(!simulation.contains(runtime), "{runtime}");
    }
}

#[test]
fn the_package_does_not_depend_on_the_simulator() {
    let names_simulator = |crates: &str| crates.contains(SIMULATOR_CRATE);
    assert!(!names_simulator(&dependencies("kagero")));
    assert!(
        names_simulator(&dependencies("sim")),
        "the rule looks for the wrong name"
    );
}

/// Asserts that the rule rejects the text `bad` and accepts the text `good`, as the content of the file at `path`.
fn assert_rule(rule: Rule, path: &str, bad: &str, good: &str) {
    let found_violations = rule(&Source::new(path, bad, false));
    assert_eq!(
        found_violations.len(),
        1,
        "one violation expected in {bad:?}: {found_violations:?}"
    );
    assert!(
        found_violations[0].starts_with(path),
        "{found_violations:?}"
    );
    assert_eq!(
        rule(&Source::new(path, good, false)),
        Violations::new(),
        "{good:?}"
    );
}

#[test]
fn forbidden_imports_between_rooms_are_found() {
    let check = |path, bad, good| assert_rule(rooms_import_in_order, path, bad, good);
    check(
        "src/consensus/raft/log.rs",
        "use kagero_store::View;",
        "use kagero_raft::Term;",
    );
    check(
        "src/consensus/store/view.rs",
        "use kagero_raft::Term;",
        "use kagero_store::Key;",
    );
    check(
        "src/kubernetes/agent/pod.rs",
        "use kagero_control::Plan;",
        "use kagero_resource::Request;",
    );
    check(
        "src/node/http/app.rs",
        "use {kagero_store::{View, Key}, kagero_client::Client};",
        "use {kagero_store::{View, client}, kagero_interfaces::Env};",
    );
    check(
        "src/node/local_pods/worker/session.rs",
        "use kagero_leader::session;",
        "use kagero_volumes::folders;",
    );
    check(
        "src/node/assembly/lib.rs",
        "kagero_linux::docker();",
        "// kagero_linux\nkagero_http::app();",
    );
    check(
        "src/consensus/raft/log.rs",
        "use kagero_interfaces::Env;",
        "#[cfg(test)]\nmod tests { use kagero_interfaces::Env; }",
    );
}

#[test]
fn an_import_cycle_in_actors_is_found() {
    let check = |path, bad, good| assert_rule(actors_import_in_order, path, bad, good);
    check(
        "src/node/replica/rpc.rs",
        "use crate::raft::peer::Propose;",
        "use crate::periodic::every;",
    );
    check(
        "src/node/replica/metrics.rs",
        "use crate::{rpc::RpcClient, raft::peer};",
        "use crate::{rpc::RpcClient, epoch};",
    );
    check(
        "src/node/replica/epoch/mod.rs",
        "use super::raft::peer;",
        "use super::rpc; use super::super::raft::Term;",
    );
    check(
        "src/node/epochs/archive/claim.rs",
        "use super::super::{disk, membership};",
        "use super::recovery::Promise;",
    );
}

#[test]
fn impure_words_in_pure_rooms_are_found() {
    let check = |bad, good| {
        assert_rule(
            pure_rooms_are_pure,
            "src/kubernetes/control/plan.rs",
            bad,
            good,
        );
    };
    check("async fn f() {}", "fn asynchronous() {}");
    check("let now = Timestamp::now();", "fn f(now: Timestamp) {}");
    check("use tokio::time;", "//! knows no tokio\n");
    check("let x = rand::rng();", "let x = \"rand::rng\";");
    let actor = Source::new(
        "src/node/peer_port/a.rs",
        "async fn f() { g().await }",
        false,
    );
    assert!(
        pure_rooms_are_pure(&actor).is_empty(),
        "actors may be impure"
    );
}

#[test]
fn missing_module_docs_are_found() {
    let path = "src/consensus/raft/node.rs";
    assert_rule(
        files_begin_with_a_module_doc,
        path,
        "use a;\n//! late\n",
        "//! What.\n",
    );
}

#[test]
fn forbidden_words_are_found() {
    let path = "src/node/interfaces/tcp.rs";
    let in_test_code = "#[test]\n#[cfg(test)]\nfn t() { x.unwrap(); }";
    assert_rule(
        only_tests_unwrap,
        path,
        "fn f() { x.unwrap(); }",
        in_test_code,
    );
    let word = UNFINISHED_MARKERS[0];
    assert_rule(
        nothing_is_unfinished,
        path,
        &format!("// {word} later"),
        "// done",
    );
    let unfinished_code = format!("fn f() {{ {}() }}", UNFINISHED_MARKERS[4]);
    assert_rule(nothing_is_unfinished, path, &unfinished_code, "fn f() {}");
    let hash_import = format!("use std::collections::{};", UNORDERED_TYPES[0]);
    assert_rule(
        maps_are_ordered,
        path,
        &hash_import,
        "use std::collections::BTreeMap;",
    );
    assert_rule(
        headers_take_all_text,
        path,
        "fn f() { HeaderValue::try_from(name); }",
        "fn f() { header_value(name); }",
    );
    let simulator_import = format!("use {SIMULATOR_CRATE}::net;");
    assert_rule(
        src_does_not_name_the_simulator,
        path,
        &simulator_import,
        "use std::net;",
    );
}
