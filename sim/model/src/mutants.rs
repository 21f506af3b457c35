//! Checks that the model finds each bug that `build.rs` has planted.

use std::sync::RwLock;

use stateright::HasDiscoveries;

pub use self::copies::ALL;
use crate::check::check;

#[allow(
    unused,
    clippy::all,
    clippy::pedantic,
    reason = "the originals are linted"
)]
mod copies {
    use kagero_epochs::membership::joiner::{
        BootstrapRefused, JoinState, JoinerConfig, precautions,
    };

    include!(concat!(env!("OUT_DIR"), "/mutants.rs"));
}

/// The name of the bug that is switched on.
static ON: RwLock<&str> = RwLock::new("");

pub struct Mutant {
    pub name: &'static str,
    is_planted: bool,
    breaks: &'static str,
    bounds: &'static str,
}

impl Mutant {
    /// Succeeds if the property holds without the bug, and breaks with it.
    pub fn catch(&self) -> Result<String, String> {
        if !self.is_planted {
            return Err(
                "its expression does not occur exactly once: adapt sim/model/build.rs".to_owned(),
            );
        }
        let bounds = self.bounds.parse()?;
        let counterexample = |bug| {
            *ON.write().expect("a panic ends the check") = bug;
            let until = HasDiscoveries::AnyOf([self.breaks].into());
            check(&bounds, copies::product::PRODUCT, until)
                .broken
                .remove(self.breaks)
        };
        match (counterexample(""), counterexample(self.name)) {
            (None, Some(_)) => Ok(format!("breaks \"{}\"", self.breaks)),
            (None, None) => Err(format!("\"{}\" still holds", self.breaks)),
            (Some(steps), _) => Err(format!("\"{}\" breaks without it:\n{steps}", self.breaks)),
        }
    }
}

fn is_on(name: &str) -> bool {
    *ON.read().expect("a panic ends the check") == name
}
