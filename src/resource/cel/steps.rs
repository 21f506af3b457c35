//! [`Steps`]: the budget that limits the time and memory that an expression may use.

/// The cost in steps of each item of a list that an expression builds. This cost limits the memory of all values that
/// one expression builds to about 50 MB.
const ITEM_STEPS: usize = 8;
/// Building a string costs one step for this many bytes.
const STEP_BYTES: usize = 4;

/// The steps that an expression may still take.
pub(super) struct Steps<'s>(&'s mut usize);

impl<'s> Steps<'s> {
    pub(super) fn new(left: &'s mut usize) -> Self {
        Self(left)
    }

    /// The number of steps that are left.
    pub(super) fn left(&self) -> usize {
        *self.0
    }

    /// Subtracts steps from the budget. Fails if too few are left.
    pub(super) fn spend(&mut self, steps: usize) -> Result<(), String> {
        if let Some(left) = self.0.checked_sub(steps) {
            *self.0 = left;
            Ok(())
        } else {
            *self.0 = 0;
            Err("the expression takes too many steps for this object".to_owned())
        }
    }

    /// Spends the steps for building a string of this length. Call this before building the string.
    pub(super) fn spend_on_text(&mut self, bytes: usize) -> Result<(), String> {
        self.spend(bytes / STEP_BYTES)
    }

    /// Spends the steps for building a list of this length. Call this before building the list.
    pub(super) fn spend_on_items(&mut self, items: usize) -> Result<(), String> {
        self.spend(items.saturating_mul(ITEM_STEPS))
    }
}
