//! [`PolicyCache`]: the cluster's RBAC policy, built from this node's own copy of the state.
//!
//! The cache is updated at each lookup. So a permission applies as soon as its binding can be read on this node, and
//! authorization needs no other node.

use std::cell::RefCell;
use std::rc::Rc;

use super::flow::Flows;
use crate::resource::flow;
use crate::resource::rbac::{GROUP, Policy, REVOKED};
use crate::store::{Revision, View};

/// Who may do what, and who goes first.
pub(super) struct PolicyCache {
    /// The newest policy, and the state from which it is.
    known: RefCell<Option<(View, Rc<Policy>)>>,
    /// Follows the same state, so that its changes are searched only once.
    pub(super) flows: Rc<Flows>,
}

impl PolicyCache {
    pub(super) fn new(flows: Rc<Flows>) -> Self {
        let known = RefCell::default();
        Self { known, flows }
    }

    /// The revision of the state that is kept, or 0.
    pub(super) fn revision(&self) -> Revision {
        self.known
            .borrow()
            .as_ref()
            .map_or(0, |(view, _)| view.revision())
    }

    /// Whether a state is kept. Then [`Self::at`] must be called from time to time, to let go of it.
    pub(super) fn is_known(&self) -> bool {
        self.known.borrow().is_some()
    }

    /// The policy of a state.
    pub(super) fn at(&self, view: View) -> Rc<Policy> {
        let mut known = self.known.borrow_mut();
        let mut has_new_flows = known.is_none();
        let policy = match known.take() {
            None => Rc::new(Policy::of(&view)),
            Some((seen, policy)) if seen.revision() == view.revision() => policy,
            Some((seen, mut policy)) => {
                for (key, record) in view.changes_since(&seen) {
                    let kind = key.split('/').next().unwrap_or_default();
                    has_new_flows |= kind.ends_with(flow::GROUP);
                    if kind.ends_with(GROUP) || key == REVOKED {
                        Rc::make_mut(&mut policy).update(key, record.map(|record| &*record.value));
                    }
                }
                policy
            }
        };
        if has_new_flows {
            self.flows.read(&view);
        }
        *known = Some((view, policy.clone()));
        policy
    }
}
