//! Changes the rules of `iptables-legacy` (iptables before 2018). Netlink cannot change these rules, so this module
//! runs the program `iptables-legacy`, but only on machines that already use it.
//!
//! Older systems such as Ubuntu 20.04 use `iptables-legacy`, and on these systems Docker sets the policy DROP on the
//! legacy chain `FORWARD`. Pods then need rules that accept their packets.

use std::fs;
use std::process::Command;

use crate::address::IpFamily;

/// How long to wait for the iptables lock. Other programs hold that lock only for a moment.
const LOCK_WAIT_SECONDS: &str = "5";
/// The options that match packets from (`-i`) and to (`-o`) Kagero's devices.
const DIRECTIONS: [&str; 2] = ["-i", "-o"];
// The actions of `iptables-legacy` on a rule. `CHECK` fails if the rule does not exist.
const CHECK: &str = "-C";
const INSERT: &str = "-I";
const DELETE: &str = "-D";

/// Adds rules that accept packets from and to Kagero's network devices. On failure, logs the command that the operator
/// can run instead.
pub fn add_accept_rules(family: IpFamily) {
    if !has_filter_table(family) {
        return;
    }
    for direction in DIRECTIONS {
        let result = run(family, CHECK, direction).or_else(|_| run(family, INSERT, direction));
        if let Err(reason) = result {
            let command = format!("{} -I FORWARD {direction} kg+ -j ACCEPT", program(family));
            tracing::warn!(
                reason,
                "pods may not reach anything outside this node: run `{command}`"
            );
        }
    }
}

/// Removes the rules that [`add_accept_rules`] added.
pub fn remove_accept_rules(family: IpFamily) {
    if !has_filter_table(family) {
        return;
    }
    for direction in DIRECTIONS {
        while run(family, DELETE, direction).is_ok() {}
    }
}

/// Whether the calling thread's namespace has the legacy table `filter`. This reads `/proc`, because running
/// `iptables-legacy` would create the table.
pub fn has_filter_table(family: IpFamily) -> bool {
    let tables = fs::read_to_string(format!(
        "/proc/thread-self/net/{}_tables_names",
        program_prefix(family)
    ));
    tables.is_ok_and(|tables| tables.lines().any(|table| table == "filter"))
}

/// The beginning of the names of the family's programs: `ip` or `ip6`.
pub fn program_prefix(family: IpFamily) -> &'static str {
    match family {
        IpFamily::V4 => "ip",
        IpFamily::V6 => "ip6",
    }
}

fn program(family: IpFamily) -> String {
    format!("{}tables-legacy", program_prefix(family))
}

/// Runs `iptables-legacy` to apply `action` to the accept rule of one direction. `kg+` matches all of Kagero's devices.
fn run(family: IpFamily, action: &str, direction: &str) -> Result<(), String> {
    let program = program(family);
    let comment = ["-m", "comment", "--comment", "kagero pods"];
    let mut command = Command::new(&program);
    command
        .args(["-w", LOCK_WAIT_SECONDS, action, "FORWARD", direction, "kg+"])
        .args(comment)
        .args(["-j", "ACCEPT"]);
    let output = command
        .output()
        .map_err(|error| format!("{program}: {error}"))?;
    let errors = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    if output.status.success() {
        Ok(())
    } else {
        Err(errors)
    }
}
