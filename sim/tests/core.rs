//! Runs some seeds of the core tier, which simulates only Raft and the store. Also checks that a seed gives the same
//! timeline (trace of events) twice.
//!
//! The number of seeds is small because the test build is slow; `sim core --runs 100000` runs many. `sim mutants` shows
//! that the checkers can fail.

use std::cell::RefCell;
use std::rc::Rc;

use sim::core::coverage::Kind;
use sim::core::{batch, describe, play};

/// Number of seeds that an unoptimised build runs in about twenty seconds on one core.
const SEEDS: u64 = 1_000;
/// Number of seeds whose timelines are compared.
const COMPARED_SEEDS: u64 = 20;

#[test]
fn all_seeds_pass_and_every_kind_of_fault_is_injected() {
    let threads = 1;
    let batch = batch::run(0..SEEDS, threads, &|_finished_runs| {});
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

fn timeline(seed: u64) -> Vec<String> {
    let lines = Rc::new(RefCell::new(Vec::new()));
    let sink_lines = Rc::clone(&lines);
    let sink = move |line: &str| sink_lines.borrow_mut().push(line.to_owned());
    let outcome = play(seed, Some(Box::new(sink)));
    if let Some(failure) = &outcome.failure {
        panic!("{}", describe(failure));
    }
    lines.take()
}

#[test]
fn a_seed_gives_the_same_timeline_twice() {
    for seed in 1..=COMPARED_SEEDS {
        let first = timeline(seed);
        assert!(first.len() > 20, "seed {seed} has {} lines", first.len());
        assert_eq!(first, timeline(seed), "seed {seed}");
    }
    assert_ne!(timeline(1), timeline(2));
}
