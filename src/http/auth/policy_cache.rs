//! [`PolicyCache`]: the cluster's RBAC policy, built from this node's own copy of the state.
//!
//! The cache is updated at each lookup. So a permission applies as soon as its RoleBinding can be read on this node,
//! and authorization needs no other node.

use std::cell::RefCell;
use std::rc::Rc;

use kagero_resource::flow;
use kagero_resource::rbac::{self, Policy};
use kagero_store::{Revision, View};

use crate::limits::gate::Gate;

/// The cached RBAC policy and flow control configuration.
pub(crate) struct PolicyCache {
    /// The newest view (snapshot of the store) that the cache has seen, and the policy that was built from it.
    cached: RefCell<Option<(View, Rc<Policy>)>>,
    /// The configuration of API Priority and Fairness. It is updated together with the policy, so that a view's changes
    /// are scanned only once.
    pub(crate) gate: Rc<Gate>,
}

impl PolicyCache {
    pub(crate) fn new(gate: Rc<Gate>) -> Self {
        let cached = RefCell::default();
        Self { cached, gate }
    }

    /// The revision of the cached view, or 0.
    pub(crate) fn revision(&self) -> Revision {
        self.cached
            .borrow()
            .as_ref()
            .map_or(0, |(view, _)| view.revision())
    }

    /// Whether a view is cached. If so, [`Self::update_to`] must be called regularly to release the old view's memory.
    pub(crate) fn has_view(&self) -> bool {
        self.cached.borrow().is_some()
    }

    /// Updates the cache to a view, and returns the policy.
    pub(crate) fn update_to(&self, view: View) -> Rc<Policy> {
        let mut cached = self.cached.borrow_mut();
        let mut should_reload_flow_control = cached.is_none();
        let policy = match cached.take() {
            None => Rc::new(Policy::of(&view)),
            Some((old_view, policy)) if old_view.revision() == view.revision() => policy,
            Some((old_view, mut policy)) => {
                for (key, record) in view.changes_since(&old_view) {
                    // A store key starts with `<plural>.<group>/`.
                    let key_prefix = key.split('/').next().unwrap_or_default();
                    should_reload_flow_control |= key_prefix.ends_with(flow::GROUP);
                    if key_prefix.ends_with(rbac::GROUP) || key == rbac::REVOKED_KEY {
                        Rc::make_mut(&mut policy).update(key, record.map(|record| &*record.value));
                    }
                }
                policy
            }
        };
        if should_reload_flow_control {
            self.gate.reload(&view);
        }
        *cached = Some((view, policy.clone()));
        policy
    }
}
