//! The probe: the program that is built for each mutant (a deliberate bug). It runs seeds of the simulation `sim core`,
//! until a checker finds that a property is violated. Its first argument is the budget, which is the maximum number of
//! seeds. There are three modes:
//!
//! - Without further arguments, it prints the first seed that fails.
//! - With `--only PROPERTY`, it prints the first seed that violates this property.
//! - With `--alone SEEDS_MIN PROPERTY...`, it runs at least SEEDS_MIN seeds, and continues until each listed
//!   property was violated. It prints the first seed that violated each property.
//!
//! The last two modes turn off the assertions in the consensus core and the store, and continue each run after a
//! violation.
//!
//! The probe is built only in `target/mutants`, with copies of the modules that it needs. `run.rs` parses its output.

#![allow(dead_code, unused)]

#[path = "sim/src/core/mod.rs"]
mod core;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

fn main() {
    let mut arguments = std::env::args().skip(1);
    let mut next_number = || arguments.next().and_then(|text| text.parse().ok());
    let budget: u64 = next_number().expect("run.rs passes a budget");
    match arguments.next().as_deref() {
        None => find_first_failure(budget),
        Some("--only") => {
            let property = arguments.next().expect("run.rs passes a property");
            find_first_violation_of(budget, &property);
        }
        Some("--alone") => {
            let seeds_min = arguments.next().and_then(|text| text.parse().ok());
            let targeted_properties: Vec<String> = arguments.collect();
            find_first_violation_per_property(budget, seeds_min.expect("run.rs passes the minimum number of seeds"), &targeted_properties);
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

fn find_first_violation_of(budget: u64, property: &str) {
    kagero::ASSERTING.store(false, Ordering::Relaxed);
    for seed in 1..=budget {
        let violations = core::play_to_end(seed);
        if let Some(violation) = violations.iter().find(|violation| violation.property == property) {
            let text = violation.text.replace('\n', " ");
            println!("caught {seed} {property} {text}");
            return;
        }
    }
    println!("held");
}

/// Runs at least `seeds_min` seeds, and continues up to `budget` until each of the `targeted_properties` has been
/// violated.
fn find_first_violation_per_property(budget: u64, seeds_min: u64, targeted_properties: &[String]) {
    kagero::ASSERTING.store(false, Ordering::Relaxed);
    let mut first_seeds = BTreeMap::new();
    for seed in 1..=budget {
        for violation in core::play_to_end(seed) {
            first_seeds.entry(violation.property).or_insert(seed);
        }
        if seed >= seeds_min && targeted_properties.iter().all(|property| first_seeds.contains_key(property.as_str())) {
            break;
        }
    }
    for (property, seed) in first_seeds {
        println!("{property} {seed}");
    }
    println!("ended");
}
