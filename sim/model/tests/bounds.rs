//! Runs the model within small bounds. It is a test of the program, so that the model is optimised only once.

use std::process::Command;

#[test]
fn restore_and_recovery_hold_within_small_bounds() {
    let mut model = Command::new(env!("CARGO_BIN_EXE_model"));
    let status = model.arg("bounds/small.txt").status();
    assert!(status.expect("cargo has built the program").success());
}
