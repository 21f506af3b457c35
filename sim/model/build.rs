//! Makes the mutants: copies of the product's deciding files, with known bugs that can be switched on one at a time.

use std::error::Error;
use std::fmt::Write;
use std::path::Path;
use std::{env, fs};

const JOINER: &str = "kagero_epochs::membership::joiner";
const JOINER_FOLDER: &str = "../../src/node/epochs/membership/joiner";

/// Each copied module: its parent, its name and its folder. `product` calls the others.
const MODULES: [(&str, &str, &str); 9] = [
    ("kagero_replica", "disk_link", "../../src/node/replica"),
    (
        "kagero_epochs::recovery",
        "continuation",
        "../../src/node/epochs/recovery",
    ),
    ("kagero_epochs", "death", "../../src/node/epochs"),
    (JOINER, "founding", JOINER_FOLDER),
    (JOINER, "next_action", JOINER_FOLDER),
    (JOINER, "phases", JOINER_FOLDER),
    (JOINER, "restore_plan", JOINER_FOLDER),
    (JOINER, "waiting", JOINER_FOLDER),
    ("crate", "product", "src"),
];

struct Mutant {
    name: &'static str,
    module: &'static str,
    /// An expression that occurs once in the module.
    right: &'static str,
    wrong: &'static str,
    /// A constant of `src/properties.rs`.
    breaks: &'static str,
    bounds: &'static str,
}

const MUTANTS: [Mutant; 17] = [
    Mutant {
        name: "a restore trusts an epoch whose state no disk has",
        module: "restore_plan",
        right: "newest_state.epoch < members.position.epoch",
        wrong: "false",
        breaks: "POWER_CUTS",
        bounds: "voters=1 standbys=1 newcomers=1 faults=3 writes=1 admissions=1 attempts=2",
    },
    Mutant {
        name: "a name or an address proves a death",
        module: "death",
        right: "is_same_node(node, process)",
        wrong: "process.name == node.name || process.address == node.address",
        breaks: "NO_FORK",
        bounds: "voters=1 standbys=1 newcomers=1 shares=name faults=1 attempts=1",
    },
    Mutant {
        name: "an address proves a death",
        module: "death",
        right: "is_same_node(node, process)",
        wrong: "process.address == node.address",
        breaks: "NO_FORK",
        bounds: "voters=1 standbys=1 newcomers=1 shares=address faults=1 attempts=1",
    },
    Mutant {
        name: "a name and an address prove a death",
        module: "death",
        right: "is_same_node(node, process)",
        wrong: "process.name == node.name && process.address == node.address",
        breaks: "NO_FORK",
        bounds: "voters=1 standbys=1 newcomers=1 shares=name,address faults=1 attempts=1",
    },
    Mutant {
        name: "a name and a machine prove a death",
        module: "death",
        right: "is_same_node(node, process)",
        wrong: "process.name == node.name && is_same_machine(node, process)",
        breaks: "NO_FORK",
        bounds: "voters=1 standbys=1 newcomers=1 shares=name,machine faults=1 attempts=1",
    },
    Mutant {
        name: "an address and a machine prove a death",
        module: "death",
        right: "is_same_node(node, process)",
        wrong: "is_same_place(node, process)",
        breaks: "NO_FORK",
        bounds: "voters=1 standbys=1 newcomers=1 shares=address,machine faults=1 attempts=1",
    },
    Mutant {
        name: "a namesake's own disk passes for a moved one",
        module: "death",
        right: "may_own(other) && !is_same_node(other, node)",
        wrong: "false",
        breaks: "NO_FORK",
        bounds: "voters=1 standbys=1 newcomers=1 shares=name faults=1 attempts=1 admissions=1",
    },
    Mutant {
        name: "a moved disk proves nothing",
        module: "death",
        right: "Some(Proof::MovedDisk)",
        wrong: "None",
        breaks: "GOES_ON",
        bounds: "voters=1 faults=1 moves=1 moved=address,machine attempts=1",
    },
    Mutant {
        name: "a founder never claims its epoch",
        module: "founding",
        right: "plan.founder.0 == self.config.id",
        wrong: "false",
        breaks: "GOES_ON",
        bounds: "voters=1 faults=1 attempts=1",
    },
    Mutant {
        name: "a rebooted successor is a witness",
        module: "continuation",
        right: "copy.is_final && copy.position >= recorded",
        wrong: "true",
        breaks: "HONEST",
        bounds: "voters=3 faults=2 writes=1 attempts=1",
    },
    Mutant {
        name: "a restore takes any copy for whole",
        module: "restore_plan",
        right: "copy.is_final && copy.position >= members.position",
        wrong: "true",
        breaks: "HONEST",
        bounds: "voters=3 faults=2 writes=1 attempts=1",
    },
    Mutant {
        name: "a restore ignores the outgoing voters",
        module: "restore_plan",
        right: "members.is_quorum(|voter| copy_of(voter).is_some())",
        wrong: "members.voters.iter().all(|voter| copy_of(voter).is_some())",
        breaks: "NO_FORK",
        bounds: "voters=3 faults=1 changes=1 attempts=1",
    },
    Mutant {
        name: "two voters do not sync",
        module: "disk_link",
        right: "(1..TOLERANT_VOTERS_MIN).contains(&voters.len())",
        wrong: "voters.len() == 1",
        breaks: "POWER_CUTS",
        bounds: "voters=2 faults=2 writes=1 attempts=1",
    },
    Mutant {
        name: "new voters are acknowledged before they are recorded",
        module: "disk_link",
        right: "!voters.is_empty()",
        wrong: "false",
        breaks: "NO_FORK",
        bounds: "voters=1 standbys=2 faults=1 changes=1 attempts=1",
    },
    Mutant {
        name: "a restore ignores a backing",
        module: "restore_plan",
        right: "backing.epoch > members.position.epoch",
        wrong: "false",
        breaks: "NO_REUSE",
        bounds: "voters=3 cut=3 attempts=2",
    },
    Mutant {
        name: "a node backs whoever asks",
        module: "restore_plan",
        right: "remembered.backing.as_ref() == seen",
        wrong: "true",
        breaks: "NO_REUSE",
        bounds: "voters=3 cut=3 attempts=2 races=1",
    },
    Mutant {
        name: "a survivor wins against a longer journal",
        module: "continuation",
        right: "needed <= best.position",
        wrong: "true",
        breaks: "CRASHES",
        bounds: "voters=3 faults=2 writes=1 attempts=1",
    },
];

fn main() -> Result<(), Box<dyn Error>> {
    let (mut code, mut table) = (String::new(), String::new());
    for (_, module, folder) in MODULES {
        let path = format!("{folder}/{module}.rs");
        println!("cargo::rerun-if-changed={path}");
        let mut text = fs::read_to_string(path)?
            .replace("super::super::", "kagero_epochs::membership::")
            .replace("crate::death", "kagero_epochs::death");
        for (parent, name, _) in MODULES {
            text = text.replace(&format!("{parent}::{name}"), &format!("super::{name}"));
        }
        for mutant in MUTANTS.iter().filter(|it| it.module == module) {
            let Mutant {
                name,
                right,
                wrong,
                breaks,
                bounds,
                ..
            } = mutant;
            // A changed product must fail the mutant's check, not the workspace's build.
            let is_planted = text.matches(right).count() == 1;
            if is_planted {
                text = text.replace(
                    right,
                    &format!(
                        "(if crate::mutants::is_on({name:?}) {{ {wrong} }} else {{ {right} }})"
                    ),
                );
            }
            writeln!(
                table,
                "super::Mutant {{ name: {name:?}, is_planted: {is_planted}, breaks: crate::properties::{breaks}, bounds: {bounds:?} }},"
            )?;
        }
        writeln!(code, "pub mod {module} {{\n{text}}}")?;
    }
    writeln!(code, "pub const ALL: &[super::Mutant] = &[{table}];")?;
    Ok(fs::write(
        Path::new(&env::var("OUT_DIR")?).join("mutants.rs"),
        code,
    )?)
}
