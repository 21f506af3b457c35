//! [`Steps`]: the budget that limits the time and memory that an expression may use.

/// The steps that each item of a list costs that an expression makes. So everything that one expression makes fits into
/// some 50 MB.
const ITEM_STEPS: usize = 8;
/// An expression pays one step for so many bytes of a text that it makes.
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

    /// Takes steps.
    pub(super) fn spend(&mut self, steps: usize) -> Result<(), String> {
        if let Some(left) = self.0.checked_sub(steps) {
            *self.0 = left;
            Ok(())
        } else {
            *self.0 = 0;
            Err("the expression takes too many steps for this object".to_owned())
        }
    }

    /// Pays for a text of this length, which is about to be made.
    pub(super) fn spend_on_text(&mut self, bytes: usize) -> Result<(), String> {
        self.spend(bytes / STEP_BYTES)
    }

    /// Pays for a list of this length, which is about to be made.
    pub(super) fn spend_on_items(&mut self, items: usize) -> Result<(), String> {
        self.spend(items.saturating_mul(ITEM_STEPS))
    }
}
