//! `--runtime none`, a value that only `kagero run` has.

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use clap::{ArgMatches, Args, Command, FromArgMatches, ValueEnum};
use kagero_resource::cache::nodes::NO_RUNTIME;

use super::RunArgs;
use crate::cli::RuntimeChoice;

const NONE: &str = "none";

/// Reads `none` as [`RuntimeChoice::Process`], which asks as little of the machine. [`RunsPods`] tells them apart.
pub(super) fn parser() -> impl TypedValueParser<Value = RuntimeChoice> {
    let choices = RuntimeChoice::value_variants().iter();
    let none = PossibleValue::new(NONE).help("No pods: only the control plane, without privileges");
    PossibleValuesParser::new(
        choices
            .filter_map(ValueEnum::to_possible_value)
            .chain([none]),
    )
    .map(|name| RuntimeChoice::from_str(&name, false).unwrap_or(RuntimeChoice::Process))
}

/// False with `--runtime none`. Its field must come before `runtime`, whose value clap takes out of the matches.
#[derive(Clone, Copy, Debug)]
pub struct RunsPods(pub bool);

impl FromArgMatches for RunsPods {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut values = matches.get_raw("runtime").into_iter().flatten();
        Ok(Self(values.any(|value| value != NONE)))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for RunsPods {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}

impl RunArgs {
    /// Refuses the flags that make no sense without a runtime.
    pub(super) fn check_runtime(&self) -> Result<(), String> {
        if self.labels().contains_key(NO_RUNTIME) {
            return Err(format!(
                "--node-labels: only --runtime none sets {NO_RUNTIME}; leave it out"
            ));
        }
        let flags_of_machines = [
            ("--token", self.secret.token_file().is_some()),
            ("--api-address", !self.network.moving.api_address.is_empty()),
            (
                "--public-address",
                self.network.public_addresses().is_some(),
            ),
        ];
        match flags_of_machines.iter().find(|(_, is_set)| *is_set) {
            Some((flag, _)) if !self.runs_pods.0 => Err(format!(
                "{flag} is for nodes that run pods: leave it out with --runtime none"
            )),
            _ => Ok(()),
        }
    }
}
