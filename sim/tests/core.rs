//! Runs some seeds of the core tier, and checks that a seed gives the same timeline twice.
//!
//! The number of seeds is small because the test build is slow; `sim core --runs 100000` runs many. `sim mutants` shows
//! that the checkers can fail.

use std::cell::RefCell;
use std::rc::Rc;

use sim::core::coverage::Kind;
use sim::core::{batch, describe, play};

/// Number of seeds that an unoptimised build runs in about twenty seconds on one core.
const SEEDS: u64 = 1_000;
/// Seeds whose timelines are compared.
const COMPARED_SEEDS: u64 = 20;

#[test]
fn seeds_pass_and_every_fault_fires() {
    let batch = batch::run(0..SEEDS, 1, &|_| {});
    if let Some(failure) = &batch.failure {
        panic!("{}", describe(failure));
    }
    let faults = batch.coverage.rows().filter(|row| row.1 == Kind::Fault);
    let unfired: Vec<_> = faults.filter(|row| row.3 == 0).map(|row| row.2).collect();
    assert_eq!(unfired, Vec::<&str>::new(), "faults that never fired");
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
