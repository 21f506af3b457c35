//! Reads the arguments of a command in one of the agent's test scripts. The scripts are in `src/kubernetes/agent/testscripts/`,
//! and `src/kubernetes/agent/tests.rs` runs them.

use std::error::Error;

use super::ScriptError;

/// A command's arguments, read one after the other.
pub(super) struct Args<'a>(pub(super) std::vec::IntoIter<&'a str>);

impl<'a> Args<'a> {
    pub(super) fn word(&mut self) -> Result<&'a str, ScriptError> {
        self.0
            .next()
            .ok_or_else(|| ScriptError::from("argument missing"))
    }

    pub(super) fn number<T: std::str::FromStr>(&mut self) -> Result<T, ScriptError>
    where
        T::Err: Error + 'static,
    {
        Ok(self.word()?.parse()?)
    }
}
