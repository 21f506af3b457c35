//! Checks that a simulation run depends only on its random seed: two processes must print the same trace of events,
//! byte for byte.

use std::process::Command;

/// Runs four seeds of a short scenario, each in two processes at once. The suite `many-seeds` runs twenty.
#[test]
fn two_processes_give_the_same_traces() {
    let output = Command::new(env!("CARGO_BIN_EXE_sim"))
        .args(["repeat", "--scenario", "partition", "--seeds", "4"])
        .output()
        .unwrap();
    let stdout_text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{stdout_text}");
    // The output has one line per seed, and a summary.
    assert_eq!(stdout_text.lines().count(), 5, "{stdout_text}");
}
