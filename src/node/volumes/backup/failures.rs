//! [`Failures`]: why the leader's backups of the whole cluster fail, for the list of problems.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use kagero_control::Level;

use super::{Reporter, STATE_NAMESPACE};

/// What a leader saves beside the newest snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Saved {
    /// The history of the state.
    State,
    /// Pushed images.
    Images,
    /// The key of the backups from before a new secret.
    FormerKey,
}

/// Clones share the failures. One ends with a success, or when this node no longer leads.
#[derive(Clone, Debug, Default)]
pub struct Failures(Rc<RefCell<BTreeMap<Saved, String>>>);

impl Failures {
    /// One of them.
    pub fn first(&self) -> Option<String> {
        self.0.borrow().values().next().cloned()
    }

    /// Only the first failure in a row gets a line in the log, and an Event.
    pub fn set(&self, saved: Saved, text: String, reporter: &Reporter) {
        if self.0.borrow_mut().insert(saved, text.clone()).is_none() {
            tracing::warn!("{text}");
            let meta = kagero_control::named(STATE_NAMESPACE);
            reporter.event("Namespace", &meta, Level::Warning, "BackupFailed", &text);
        }
    }

    /// Forgets the failure, if there is one.
    pub fn end(&self, saved: Saved) {
        self.0.borrow_mut().remove(&saved);
    }
}
