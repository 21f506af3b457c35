//! What the commands are built from, and what a change in the leader's actors rebuilds.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use super::sources;

const COMMANDS: [&str; 6] = ["client", "up", "ui", "batch", "compose", "tenant"];
/// The crates that commands share with nodes. All build on macOS (suite `client-targets`).
const SHARED: [&str; 15] = [
    "base/backoff",
    "base/durable",
    "base/http_client",
    "base/image_name",
    "base/trust",
    "consensus/raft",
    "consensus/store",
    "kubernetes/apply",
    "kubernetes/records",
    "kubernetes/resource",
    "node/settings",
    "pods/images/format",
    "wire/cloud",
    "wire/protocol",
    "wire/transport",
];
/// With comments, without unit tests.
const REBUILT_LINES_MAX: usize = 50_000;

/// The folders of this repository's crates in the output of `cargo tree`; "" for the root package.
fn folders_in_tree(arguments: &[String]) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--locked", "--edges=normal", "--prefix=none"])
        .args(arguments)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let folder = |line: &str| {
        let (_, rest) = line.split_once(concat!("(", env!("CARGO_MANIFEST_DIR")))?;
        Some(rest.split(')').next()?.trim_start_matches('/').to_owned())
    };
    let tree = String::from_utf8(output.stdout).unwrap();
    tree.lines().filter_map(folder).collect()
}

#[test]
fn the_commands_depend_on_nothing_of_a_node() {
    let used = folders_in_tree(&COMMANDS.map(|name| format!("--package=kagero-{name}")));
    let own = COMMANDS.map(|name| format!("src/commands/{name}"));
    let shared = SHARED.map(|folder| format!("src/{folder}"));
    assert_eq!(used, own.into_iter().chain(shared).collect());
}

#[test]
fn a_change_in_the_leader_rebuilds_a_small_part_of_the_product() {
    let rebuilt = folders_in_tree(&["--invert=kagero-leader".to_owned()]);
    assert!(
        rebuilt.contains("") && rebuilt.contains("src/node/assembly"),
        "{rebuilt:?}"
    );
    let mut lines = 0;
    for source in sources() {
        let mut folders = Path::new(&source.path).ancestors();
        let package = folders.find(|folder| folder.join("Cargo.toml").exists());
        if source.path.starts_with("src/") && rebuilt.contains(package.unwrap().to_str().unwrap()) {
            let ends = source.text.match_indices('\n');
            lines += ends.filter(|(offset, _)| !source.in_test(*offset)).count();
        }
    }
    println!("{lines} lines in {rebuilt:?}");
    assert!((1..REBUILT_LINES_MAX).contains(&lines));
}
