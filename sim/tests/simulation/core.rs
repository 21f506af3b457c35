//! Runs the core simulation, which covers only Raft and the store, with some random seeds. Also checks that a seed
//! gives the same timeline (trace of events) twice.
//!
//! The number of seeds is small because the test build is slow; the command `sim core --runs 100000` runs many more.
//! The command `sim mutants` inserts bugs on purpose, to show that the simulation detects them.

use std::cell::RefCell;
use std::rc::Rc;

use sim::core::coverage::Kind;
use sim::core::{batch, describe, play};

/// Number of seeds that an unoptimised build runs in about twenty seconds on one core.
const SEED_COUNT: u64 = 1_000;
/// Number of seeds whose timelines are compared.
const COMPARED_SEED_COUNT: u64 = 20;

#[test]
fn all_seeds_pass_and_every_kind_of_fault_is_injected() {
    let threads = 1;
    let batch = batch::run(0..SEED_COUNT, threads, &|_finished_runs| {});
    if let Some(failure) = &batch.failure {
        panic!("{}", describe(failure));
    }
    let missing_faults: Vec<_> = batch
        .coverage
        .rows()
        .filter(|(_, kind, _, count)| *kind == Kind::Fault && *count == 0)
        .map(|(_, _, description, _)| description)
        .collect();
    assert_eq!(
        missing_faults,
        Vec::<&str>::new(),
        "these faults were never injected"
    );
}

/// Runs a seed, which must pass, and returns the lines of its timeline.
fn timeline(seed: u64) -> Vec<String> {
    let lines = Rc::new(RefCell::new(Vec::new()));
    let shared_lines = Rc::clone(&lines);
    let record_line = move |line: &str| shared_lines.borrow_mut().push(line.to_owned());
    let outcome = play(seed, Some(Box::new(record_line)));
    if let Some(failure) = &outcome.failure {
        panic!("{}", describe(failure));
    }
    lines.take()
}

#[test]
fn a_seed_gives_the_same_timeline_twice() {
    for seed in 1..=COMPARED_SEED_COUNT {
        let first = timeline(seed);
        assert!(first.len() > 20, "seed {seed} has {} lines", first.len());
        assert_eq!(first, timeline(seed), "seed {seed}");
    }
    assert_ne!(timeline(1), timeline(2));
}
