//! `sim mutants --whole`: bugs in tenants, in pruning and in a departure, which the scenario `mixed` must find and shrink.
//!
//! These need a build of the whole simulation. So one copy of the sources in `target/planted` gets all of them, and a
//! variable switches one on.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, anyhow, ensure};

use super::Mutant;
use super::run::ROOT;

const SEEDS: u64 = 100;
const ACTIONS_MAX: usize = 5;
/// In a patch, true while its mutant is switched on.
const SWITCH: &str = "IS_PLANTED";
const VARIABLE: &str = "KAGERO_PLANTED";

const MUTANTS: [Mutant; 4] = [
    Mutant {
        name: "tenant-policy-stays-deleted",
        description: "the controller writes a tenant's NetworkPolicy only during a rollout",
        budget: SEEDS,
        patches: &[(
            "src/commands/tenant/controller/writing.rs",
            "for wanted in &objects {",
            r#"for wanted in objects.iter().filter(|it| !(IS_PLANTED && it["kind"] == "NetworkPolicy" && stored.rollout().is_none())) {"#,
        )],
    },
    Mutant {
        name: "broken-folder-is-pruned",
        description: "the objects of a folder that cannot be read count as removed",
        budget: SEEDS,
        patches: &[(
            "src/kubernetes/apply/parts.rs",
            "if own.is_some() {",
            "if own.is_some() && !IS_PLANTED {",
        )],
    },
    Mutant {
        name: "volume-leaves-before-its-pod",
        description: "a departing machine saves a volume while its pod still writes",
        budget: SEEDS,
        // The leader and the node each wait for the pod, so either guard alone hides the loss of the other.
        patches: &[
            (
                "src/kubernetes/control/volumes/follow.rs",
                "if pods_using_claim(cache, self.key).any(|pod| !is_terminated(pod)) {",
                "if !(IS_PLANTED) && pods_using_claim(cache, self.key).any(|pod| !is_terminated(pod)) {",
            ),
            (
                "src/node/volumes/moves.rs",
                "Ok(true) => POLL_INTERVAL,",
                "Ok(true) if IS_PLANTED => return true, Ok(true) => POLL_INTERVAL,",
            ),
        ],
    },
    Mutant {
        name: "departure-saves-no-volume",
        description: "a departing machine never uploads the volume that is to follow its pod",
        budget: SEEDS,
        patches: &[(
            "src/node/volumes/moves.rs",
            "async fn save(&self, name: &str, move_id: u64) {",
            "async fn save(&self, name: &str, move_id: u64) { if IS_PLANTED { return; }",
        )],
    },
];

/// Returns whether each mutant was found within its budget, and shrunk to at most [`ACTIONS_MAX`] actions.
pub(super) fn run() -> Result<bool> {
    let copy = Path::new(ROOT).join("target/planted");
    copy_sources(&copy)?;
    let mut build = Command::new("cargo");
    build.args([
        "build",
        "--quiet",
        "--profile",
        "sim",
        "-p",
        "sim",
        "--target-dir",
        "target",
    ]);
    ensure!(
        build
            .current_dir(&copy)
            .status()
            .context("cannot start cargo")?
            .success(),
        "the copy does not build"
    );
    let mut caught = 0;
    for mutant in &MUTANTS {
        println!("{}: {}", mutant.name, mutant.description);
        let Some((seed, actions)) = explore(&copy, mutant)? else {
            println!("  NOT FOUND in {} seeds", mutant.budget);
            continue;
        };
        // A fault of the product would fail without the mutant too.
        let mut replay = sim(&copy, "none");
        replay.args([
            "run",
            "--scenario",
            "mixed",
            "--seed",
            &seed,
            "--actions",
            &actions,
        ]);
        let holds_without = replay.stdout(Stdio::null()).status()?.success();
        let count = actions.lines().count();
        let verdict = if holds_without {
            "they hold without it"
        } else {
            "they FAIL WITHOUT IT too"
        };
        println!(
            "  seed {seed}, {count} actions, and {verdict}: {}",
            actions.trim().replace('\n', "; ")
        );
        caught += usize::from(holds_without && count <= ACTIONS_MAX);
    }
    println!(
        "{caught} of {} caught, with at most {ACTIONS_MAX} actions",
        MUTANTS.len()
    );
    Ok(caught == MUTANTS.len())
}

/// Unchanged files keep their times, so that cargo builds only what has changed.
fn copy_sources(copy: &Path) -> Result<()> {
    let mut git = Command::new("git");
    git.args([
        "ls-files",
        "-z",
        "--cached",
        "--others",
        "--exclude-standard",
    ]);
    let listed = git.current_dir(ROOT).output().context("cannot start git")?;
    ensure!(listed.status.success(), "git cannot list the sources");
    for file in String::from_utf8(listed.stdout)?.split_terminator('\0') {
        let (source, target) = (Path::new(ROOT).join(file), copy.join(file));
        // The checkout's configuration applies to the copy, and a second one would repeat its flags.
        if !source.is_file() || file.starts_with(".cargo/") {
            continue;
        }
        let mut content = fs::read(&source)?;
        let mutants = MUTANTS
            .iter()
            .filter(|it| it.patches.iter().any(|(path, ..)| *path == file));
        for mutant in mutants {
            let text = mutant
                .patched(file, &String::from_utf8(content)?)
                .map_err(|error| anyhow!(error))?;
            let switch = format!(
                "std::env::var({VARIABLE:?}).is_ok_and(|it| it == {:?})",
                mutant.name
            );
            content = text.replace(SWITCH, &switch).into_bytes();
        }
        if fs::read(&target).ok().as_ref() != Some(&content) {
            fs::create_dir_all(target.parent().context("a file has a folder")?)?;
            fs::write(&target, content)
                .with_context(|| format!("cannot write {}", target.display()))?;
        }
    }
    Ok(())
}

fn sim(copy: &Path, mutant: &str) -> Command {
    let mut command = Command::new(copy.join("target/sim/sim"));
    command.env(VARIABLE, mutant);
    command
}

/// The first seed that fails, and its shrunk actions.
fn explore(copy: &Path, mutant: &Mutant) -> Result<Option<(String, String)>> {
    let out = copy.join("target/found").join(mutant.name);
    if out.exists() {
        fs::remove_dir_all(&out)?;
    }
    let mut explore = sim(copy, mutant.name);
    explore.args([
        "explore",
        "--scenario",
        "mixed",
        "--seed",
        "1",
        "--failures",
        "1",
    ]);
    explore
        .args(["--seeds", &mutant.budget.to_string(), "--out"])
        .arg(&out);
    let output = explore.stderr(Stdio::inherit()).output()?;
    let said = String::from_utf8_lossy(&output.stdout);
    said.lines()
        .filter(|line| line.contains("are needed for"))
        .for_each(|line| println!("  {line}"));
    for entry in fs::read_dir(&out)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if let Some(seed) = name
            .strip_prefix("mixed-")
            .and_then(|it| it.strip_suffix(".actions"))
        {
            return Ok(Some((seed.to_owned(), fs::read_to_string(&path)?)));
        }
    }
    ensure!(
        output.status.success(),
        "the exploration has failed without a finding: {said}"
    );
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_mutant_still_applies() {
        for mutant in MUTANTS {
            for (file, ..) in mutant.patches {
                let text = fs::read_to_string(Path::new(ROOT).join(file)).unwrap();
                assert!(mutant.patched(file, &text).unwrap().contains(SWITCH));
            }
        }
    }
}
