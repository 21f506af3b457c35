//! [`Outcome`]: what a command has left undone. It decides the exit code.
//!
//! A command that cannot reach one of its results goes on with the others, and notes each miss here. It is never a
//! warning: a script must be able to rely on exit code 0.

use std::fmt::{self, Display};

/// The results that a command has not reached.
#[derive(Debug, Default, thiserror::Error)]
#[must_use = "`finish` turns it into the exit code"]
pub struct Outcome {
    undone: Vec<Undone>,
}

#[derive(Debug)]
struct Undone {
    what: String,
    cause: String,
    remedy: String,
}

impl Outcome {
    /// Notes a missing result, such as "shop.example has no certificate", why it is missing, and what the user can do.
    pub fn undone(&mut self, what: impl Display, cause: impl Display, remedy: impl Display) {
        self.undone.push(Undone {
            what: what.to_string(),
            // The alternate form of an `anyhow::Error` has its causes.
            cause: format!("{cause:#}"),
            remedy: remedy.to_string(),
        });
    }

    /// Returns a step's value. If the step has failed, notes `what` as undone, with the error as its cause.
    pub fn check<T>(
        &mut self,
        what: impl Display,
        step: anyhow::Result<T>,
        remedy: impl Display,
    ) -> Option<T> {
        step.map_err(|cause| self.undone(what, cause, remedy)).ok()
    }

    /// Adds what another part of the command has left undone.
    pub fn extend(&mut self, other: Self) {
        self.undone.extend(other.undone);
    }

    /// Whether nothing is undone.
    pub fn is_done(&self) -> bool {
        self.undone.is_empty()
    }

    /// The command's result. Its error lists all that is undone.
    pub fn finish(self) -> anyhow::Result<()> {
        if self.is_done() {
            Ok(())
        } else {
            Err(self.into())
        }
    }
}

impl Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "left undone:")?;
        self.undone
            .iter()
            .try_for_each(|it| write!(f, "\n  - {}: {}\n    {}", it.what, it.cause, it.remedy))
    }
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;

    use super::*;

    #[test]
    fn anything_undone_is_an_error_with_cause_and_remedy() {
        let mut outcome = Outcome::default();
        assert_eq!(outcome.check("a is not saved", Ok(1), "Try again"), Some(1));
        assert!(outcome.is_done());
        let step = Err(anyhow!("the disk is full").context("writing"));
        assert_eq!(
            outcome.check::<()>("b is not saved", step, "Make room"),
            None
        );
        assert_eq!(
            outcome.finish().unwrap_err().to_string(),
            "left undone:\n  - b is not saved: writing: the disk is full\n    Make room"
        );
    }
}
