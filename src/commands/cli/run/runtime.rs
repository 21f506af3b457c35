//! `--runtime none`, a value that only `kagero run` has.

use kagero_resource::cache::nodes::NO_RUNTIME;

use super::Run;

impl Run {
    /// Refuses the flags that make no sense without a runtime.
    pub(super) fn check_runtime(&self) -> Result<(), String> {
        if self.labels().contains_key(NO_RUNTIME) {
            return Err(format!(
                "--node-labels: only --runtime none sets {NO_RUNTIME}; leave it out"
            ));
        }
        let flags_of_machines = [
            ("--token", self.token_file().is_some()),
            ("--api-address", !self.api_address.is_empty()),
            ("--public-address", !self.public_address.is_empty()),
        ];
        match flags_of_machines.iter().find(|(_, is_set)| *is_set) {
            Some((flag, _)) if !self.runs_pods() => Err(format!(
                "{flag} is for nodes that run pods: leave it out with --runtime none"
            )),
            _ => Ok(()),
        }
    }
}
