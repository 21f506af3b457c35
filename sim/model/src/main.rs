//! Checks the decisions of restore and recovery in all orders of faults, within bounds. `README.md` describes the model.

mod attempts;
mod bounds;
mod check;
mod ledger;
mod log;
mod machine;
mod messages;
mod mutants;
mod nodes;
mod product;
mod properties;
mod raft;
mod rules;
mod stores;
mod world;

use std::collections::BTreeSet;
use std::process::ExitCode;

use stateright::HasDiscoveries;

const USAGE: &str = "usage: model (FILE.txt | mutants | 'voters=3 faults=2 attempts=1')...";

#[derive(Default)]
struct Tally {
    passed: usize,
    failed: usize,
    states: usize,
    reached: BTreeSet<&'static str>,
}

fn main() -> ExitCode {
    let mut tally = Tally::default();
    for argument in std::env::args().skip(1) {
        if argument == "mutants" {
            for mutant in mutants::ALL {
                tally.note(mutant.name, mutant.catch());
            }
        } else if argument.contains('=') {
            tally.check(&argument);
        } else {
            let result = tally.check_file(&argument);
            tally.note(&argument, result);
        }
    }
    let Tally {
        passed,
        failed,
        states,
        ..
    } = tally;
    if passed + failed == 0 {
        eprintln!("{USAGE}");
        return ExitCode::from(2);
    }
    println!("{passed} passed, {failed} failed; {states} states");
    ExitCode::from(u8::from(failed > 0))
}

impl Tally {
    /// Checks the bounds in each line. Together, they must reach all that must happen sometimes.
    fn check_file(&mut self, path: &str) -> Result<String, String> {
        let text = std::fs::read_to_string(path).map_err(|error| format!("{error}; {USAGE}"))?;
        self.reached.clear();
        for line in text
            .lines()
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
        {
            self.check(line);
        }
        let wanted = properties::all()
            .into_iter()
            .filter(|it| !it.expectation.discovery_is_failure());
        let missed: Vec<_> = wanted
            .map(|it| it.name)
            .filter(|name| !self.reached.contains(name))
            .collect();
        if missed.is_empty() {
            Ok(format!("reaches all {} rare events", self.reached.len()))
        } else {
            Err(format!("never happened: {}", missed.join("; ")))
        }
    }

    fn check(&mut self, text: &str) {
        if let Some(steps) = text.strip_prefix("store-steps=") {
            let result = stores::check(steps).inspect(|states| self.states += states);
            return self.note(text, result.map(|states| format!("{states} states")));
        }
        let result = text.parse().and_then(|bounds| {
            let findings = check::check(&bounds, product::PRODUCT, HasDiscoveries::AnyFailures);
            self.states += findings.states;
            self.reached.extend(findings.reached);
            match findings.broken.first_key_value() {
                Some((name, steps)) => Err(format!("\"{name}\" breaks:\n{steps}")),
                None => Ok(format!("{} states", findings.states)),
            }
        });
        self.note(text, result);
    }

    fn note(&mut self, name: &str, result: Result<String, String>) {
        let (count, word, text) = match result {
            Ok(text) => (&mut self.passed, "ok", text),
            Err(text) => (&mut self.failed, "FAILED", text),
        };
        *count += 1;
        println!("{word} {name}: {text}");
    }
}
