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

/// The cached RBAC policy and flow control configuration.
pub(super) struct PolicyCache {
    /// The newest policy, and the view that it was built from.
    known: RefCell<Option<(View, Rc<Policy>)>>,
    /// Updated from the same views, so that their changes are scanned only once.
    pub(super) flows: Rc<Flows>,
}

impl PolicyCache {
    pub(super) fn new(flows: Rc<Flows>) -> Self {
        let known = RefCell::default();
        Self { known, flows }
    }

    /// The revision of the cached view, or 0.
    pub(super) fn revision(&self) -> Revision {
        self.known
            .borrow()
            .as_ref()
            .map_or(0, |(view, _)| view.revision())
    }

    /// Whether a view is cached. If so, [`Self::at`] must be called regularly to release the old view's memory.
    pub(super) fn is_known(&self) -> bool {
        self.known.borrow().is_some()
    }

    /// Updates the cache to a view, and returns the policy.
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
