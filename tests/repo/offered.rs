//! Checks that nothing becomes part of the library `kagero` unless a list names it, and that no break goes unlisted.

use std::collections::BTreeSet;
use std::fs;

use crate::tidy::source::Source;
use crate::tidy::sources;

/// The library's public modules that are no lists, and the names that each offers.
const OWN_MODULES: [(&str, &str); 5] = [
    (
        "src/lib.rs",
        "actors agent cli control env http node raft resource schedule store",
    ),
    (
        "src/commands/cli/mod.rs",
        "Cli Command RuntimeChoice SecretCommand access client main pause run secret_source web",
    ),
    ("src/commands/cli/pause.rs", "pause"),
    ("src/commands/cli/run.rs", "RunArgs VoterChoice"),
    ("src/commands/cli/web.rs", "web"),
];

fn words(code: &str) -> impl Iterator<Item = &str> {
    code.split(|c: char| !c.is_alphanumeric() && !"_*".contains(c))
        .filter(|word| !word.is_empty())
}

/// The last segments of the import at the start of `code`, each after the segment of its parent.
fn imported(code: &str) -> Vec<(&str, &str)> {
    let (mut parent, mut found) = ("", Vec::new());
    for part in code.split(';').next().unwrap().split(',') {
        let (path, name) = part.rsplit_once("::").unwrap_or(("", part));
        parent = words(path).last().unwrap_or(parent);
        found.extend(words(name).next().map(|name| (parent, name)));
    }
    found
}

/// The name that the item at the start of `code` declares, if that is no import.
fn declared(code: &str) -> &str {
    const KEYWORDS: &str = "pub async const enum fn mod static struct trait type";
    words(code)
        .find(|word| !words(KEYWORDS).any(|keyword| keyword == *word))
        .unwrap()
}

/// The public names at the top level of a file.
fn public_names(source: &Source) -> BTreeSet<&str> {
    let mut names = BTreeSet::new();
    for (offset, _) in source.code.match_indices("\npub ") {
        let item = &source.code[offset + 1..];
        match item.strip_prefix("pub use ") {
            Some(import) => names.extend(imported(import).into_iter().map(|(_, name)| name)),
            None => names.extend([declared(item)]),
        }
    }
    names
}

/// The re-exports in `src/offered` that name more than one item: globs, modules and crates.
fn wholesale_exports(sources: &[Source]) -> Vec<String> {
    let product = sources
        .iter()
        .filter(|source| source.path.starts_with("src/"))
        // These keep the released names of other crates, and add nothing to the library `kagero`.
        .filter(|source| !source.path.starts_with("src/offered/crates/"));
    let (lists, others): (Vec<_>, Vec<_>) =
        product.partition(|source| source.path.starts_with("src/offered/"));
    // Only functions are spelt like modules. If a name is used for both, its parent decides.
    let (mut functions, mut modules) = (BTreeSet::new(), BTreeSet::new());
    for source in others {
        let path = words(&source.path).filter(|word| !["rs", "mod", "lib"].contains(word));
        let parent = path.last().unwrap();
        for line in source.code.lines().map(str::trim_start) {
            if line.starts_with("pub mod ") {
                modules.insert((parent, declared(line)));
            } else if line.starts_with("pub ") && line.contains(" fn ") {
                functions.insert(declared(line));
            }
        }
    }
    let mut found = Vec::new();
    for list in lists {
        for import in list.code.split("pub use ").skip(1) {
            for (parent, name) in imported(import) {
                let is_module = modules.contains(&(parent.trim_start_matches("kagero_"), name));
                if is_module || !(name.starts_with(char::is_uppercase) || functions.contains(name))
                {
                    found.push(format!("{parent}::{name}"));
                }
            }
        }
    }
    found
}

#[test]
fn the_library_offers_only_listed_items() {
    let sources = sources();
    let wholesale = wholesale_exports(&sources);
    assert!(
        wholesale.is_empty(),
        "in src/offered, name each item of {wholesale:?}"
    );
    for (path, offered) in OWN_MODULES {
        let source = sources.iter().find(|source| source.path == path).unwrap();
        assert_eq!(
            public_names(source),
            words(offered).collect(),
            "{path}: make a new item `pub(crate)`, or offer it for good in OWN_MODULES"
        );
    }
}

#[test]
fn globs_modules_and_new_names_are_found() {
    let list =
        "pub use kagero_interfaces::{Env, clock, start, tcp::*};\npub use kagero_http as http;";
    let inner =
        "\npub mod clock;\npub const fn start() {}\npub(crate) fn stop() {}\npub use a::{B, c::*};";
    let sources = [
        Source::new("src/offered/env.rs", list, false),
        Source::new("src/node/interfaces/lib.rs", inner, false),
        Source::new("src/wire/transport/tcp.rs", "pub fn clock() {}", false),
    ];
    assert_eq!(
        wholesale_exports(&sources),
        ["kagero_interfaces::clock", "tcp::*", "::kagero_http"]
    );
    assert_eq!(
        public_names(&sources[1]),
        ["*", "B", "clock", "start"].into()
    );
}

#[test]
fn each_skipped_check_is_an_exception_that_the_upgrade_page_names() {
    let page = fs::read_to_string("deploy/docs/guides/upgrade.md").unwrap();
    let mut skipped = BTreeSet::new();
    for entry in fs::read_dir("tests/released").unwrap() {
        let path = entry.unwrap().path();
        let text = fs::read_to_string(&path).unwrap();
        for line in text.lines().filter(|line| line.starts_with("#[cfg")) {
            let check = declared(line.split_once(']').unwrap().1);
            let item = check
                .split("__")
                .next()
                .unwrap()
                .rsplit('_')
                .next()
                .unwrap();
            assert!(
                page.contains(&format!("{item}`")),
                "upgrade.md has no remedy for {check}"
            );
            skipped.insert(format!("{} {check}", path.file_stem().unwrap().display()));
        }
    }
    let exceptions = fs::read_to_string("tests/released/exceptions.txt").unwrap();
    let listed = exceptions.lines().filter(|line| line.starts_with('v'));
    assert_eq!(skipped, listed.map(str::to_owned).collect());
    assert!(
        skipped.iter().all(|check| check.starts_with("v51897ac5 ")),
        "a later release gets no exception: fix the break (tests/released/README.md)"
    );
}
