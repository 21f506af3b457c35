//! The program that is built for each mutant. It runs seeds of the core tier until one fails, and prints that seed.
//! With `--alone` it turns off the assertions of core and store, continues each run after violations, and prints for
//! each property the first seed that violated it.
//!
//! It is built only in `target/mutants`, with copies of the modules that it needs. `run.rs` parses its output.

#![allow(dead_code, unused)]

#[path = "sim/src/core/mod.rs"]
mod core;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

fn main() {
    let mut arguments = std::env::args().skip(1);
    let mut number = || arguments.next().and_then(|budget| budget.parse().ok());
    let budget: u64 = number().expect("run.rs passes a budget");
    match arguments.next().as_deref() {
        None => find_first_failure(budget),
        Some("--only") => {
            let property = arguments.next().expect("run.rs passes a property");
            find_with_property(budget, &property);
        }
        Some("--alone") => {
            let seeds_min = arguments.next().and_then(|seeds_min| seeds_min.parse().ok());
            let targeted: Vec<String> = arguments.collect();
            find_per_property(budget, seeds_min.expect("run.rs passes the minimum number of seeds"), &targeted);
        }
        Some(other) => panic!("unknown argument {other}"),
    }
}

fn find_first_failure(budget: u64) {
    for seed in 1..=budget {
        if let Some(failure) = core::play(seed, None).failure {
            let violation = failure.violation;
            let text = violation.text.replace('\n', " ");
            println!("caught {seed} {} {text}", violation.property);
            return;
        }
    }
    println!("held");
}

fn find_with_property(budget: u64, property: &str) {
    kagero::ASSERTING.store(false, Ordering::Relaxed);
    for seed in 1..=budget {
        let broken = core::play_to_end(seed);
        if let Some(violation) = broken.iter().find(|broken| broken.property == property) {
            let text = violation.text.replace('\n', " ");
            println!("caught {seed} {property} {text}");
            return;
        }
    }
    println!("held");
}

/// Runs at least `seeds_min` seeds, and continues up to `budget` until all properties in `targeted` have found the
/// mutant.
fn find_per_property(budget: u64, seeds_min: u64, targeted: &[String]) {
    kagero::ASSERTING.store(false, Ordering::Relaxed);
    let mut found = BTreeMap::new();
    for seed in 1..=budget {
        for violation in core::play_to_end(seed) {
            found.entry(violation.property).or_insert(seed);
        }
        if seed >= seeds_min && targeted.iter().all(|targeted| found.contains_key(targeted.as_str())) {
            break;
        }
    }
    for (property, seed) in found {
        println!("{property} {seed}");
    }
    println!("ended");
}
