//! The folders of `src` show the architecture: each wing uses only those below it, and its page lists its crates.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

/// From the lowest to the highest.
pub(super) const WINGS: [&str; 7] = [
    "base",
    "consensus",
    "kubernetes",
    "pods",
    "wire",
    "node",
    "commands",
];
/// The other folders of `src`.
const OTHERS: [&str; 2] = ["docs", "offered"];

/// For the folder of each crate below `src`, such as `node/api`: its name, and the folders of those that it is built from.
type Crates = BTreeMap<String, (String, Vec<String>)>;

fn crates() -> Crates {
    let arguments = ["metadata", "--locked", "--no-deps", "--format-version=1"];
    let output = Command::new(env!("CARGO"))
        .args(arguments)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let metadata: Value = serde_json::from_slice(&output.stdout).unwrap();
    let folder = |path: &Value| {
        let below = path
            .as_str()?
            .strip_prefix(concat!(env!("CARGO_MANIFEST_DIR"), "/src/"))?;
        Some(below.trim_end_matches("/Cargo.toml").to_owned())
    };
    let mut crates = Crates::new();
    for package in metadata["packages"].as_array().unwrap() {
        let dependencies = package["dependencies"].as_array().unwrap().iter();
        let used = dependencies
            .filter(|it| it["kind"] != "dev")
            .filter_map(|it| folder(&it["path"]));
        let name = package["name"].as_str().unwrap().to_owned();
        crates.extend(folder(&package["manifest_path"]).map(|own| (own, (name, used.collect()))));
    }
    crates
}

/// The crates of wings that use a crate of a higher wing, or of none.
fn upward_uses(crates: &Crates) -> Vec<String> {
    let height = |folder: &str| {
        WINGS
            .iter()
            .position(|wing| Path::new(folder).starts_with(wing))
    };
    let mut found = Vec::new();
    for (folder, (_, used)) in crates {
        let Some(own) = height(folder) else { continue };
        let upward = used
            .iter()
            .filter(|it| height(it).is_none_or(|other| other > own));
        found.extend(upward.map(|other| format!("{folder} uses {other}")));
    }
    found
}

fn folders_in(path: &str) -> BTreeSet<String> {
    let entries = fs::read_dir(path).unwrap().map(Result::unwrap);
    let folders = entries.filter(|entry| entry.path().is_dir());
    folders
        .map(|it| it.file_name().into_string().unwrap())
        .collect()
}

#[test]
fn src_has_only_the_wings_and_each_uses_only_those_below_it() {
    let expected = WINGS.iter().chain(&OTHERS).map(|name| (*name).to_owned());
    assert_eq!(folders_in("src"), expected.collect());
    let mut crates = crates();
    assert_eq!(upward_uses(&crates), [""; 0]);
    let (_, used) = crates.get_mut("consensus/store").unwrap();
    used.extend(["base/backoff", "node/api", "offered/crates/core"].map(str::to_owned));
    assert_eq!(upward_uses(&crates).len(), 2);
}

#[test]
fn each_crate_is_named_after_its_folder_and_listed_on_the_page_of_its_wing() {
    let crates = crates();
    for wing in WINGS {
        let page = fs::read_to_string(format!("src/{wing}/README.md")).unwrap();
        for room in folders_in(&format!("src/{wing}")) {
            let row = format!("| [`{room}`]({room}) |");
            assert!(page.contains(&row), "src/{wing}/README.md lacks {row}");
            // The command line belongs to the root package.
            if room != "cli" {
                let (name, _) = &crates[&format!("{wing}/{room}")];
                assert_eq!(*name, format!("kagero-{}", room.replace('_', "-")));
            }
        }
    }
}
