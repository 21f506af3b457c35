//! [`Steps`]: the budget that limits the time and memory that an expression may use.

/// The cost in steps of each item of a list that an expression builds. This cost limits the memory of all values that
/// one expression builds to about 50 MB.
const STEPS_PER_ITEM: usize = 8;
/// When a string is built, this many bytes cost one step.
const BYTES_PER_STEP: usize = 4;
/// When a map is searched linearly, this many comparisons of keys cost one step.
pub(super) const COMPARISONS_PER_STEP: usize = 8;
/// This many steps of the regular expression engine cost one evaluation step.
const REGEX_STEPS_PER_STEP: usize = 16;

/// The number of evaluation steps that an expression may still take.
pub(super) struct Steps<'s>(&'s mut usize);

impl<'s> Steps<'s> {
    pub(super) fn new(remaining: &'s mut usize) -> Self {
        Self(remaining)
    }

    /// The number of steps that are left.
    pub(super) fn remaining(&self) -> usize {
        *self.0
    }

    /// Subtracts steps from the budget. Fails if too few are left.
    pub(super) fn spend(&mut self, steps: usize) -> Result<(), String> {
        if let Some(remaining) = self.0.checked_sub(steps) {
            *self.0 = remaining;
            Ok(())
        } else {
            *self.0 = 0;
            Err("the expression takes too many steps for this object".to_owned())
        }
    }

    /// Spends the steps for building a string of this length. Call this before building the string.
    pub(super) fn spend_on_text(&mut self, bytes: usize) -> Result<(), String> {
        self.spend(bytes / BYTES_PER_STEP)
    }

    /// Spends the steps for a search that takes at most `regex_steps` steps of the regular expression engine.
    pub(super) fn spend_on_regex(&mut self, regex_steps: usize) -> Result<(), String> {
        self.spend(regex_steps / REGEX_STEPS_PER_STEP)
    }

    /// Spends the steps for building a list of this length. Call this before building the list.
    pub(super) fn spend_on_items(&mut self, items: usize) -> Result<(), String> {
        self.spend(items.saturating_mul(STEPS_PER_ITEM))
    }
}
