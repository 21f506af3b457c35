//! [`Steps`]: the budget that limits the time and memory that an expression may use.

/// The cost in steps of each item of a list that an expression builds. With it, all values that one expression builds
/// fit into about 50 MB.
const ITEM_STEPS: usize = 8;
/// The number of bytes of a new string that cost one step.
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

    /// Charges for a string of this length before it is built.
    pub(super) fn spend_on_text(&mut self, bytes: usize) -> Result<(), String> {
        self.spend(bytes / STEP_BYTES)
    }

    /// Charges for a list of this length before it is built.
    pub(super) fn spend_on_items(&mut self, items: usize) -> Result<(), String> {
        self.spend(items.saturating_mul(ITEM_STEPS))
    }
}
