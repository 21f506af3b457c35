//! [`PolicyCache`]: the cluster's RBAC policy, built from this node's own copy of the state.
//!
//! The cache is updated at each lookup. So a permission applies as soon as its RoleBinding can be read on this node,
//! and authorization needs no other node.

use std::cell::RefCell;
use std::rc::Rc;

use kagero_resource::rbac::{self, Policy};
use kagero_store::{Revision, View};

use crate::limits::gate::Gate;

const RBAC_PREFIXES: [&str; 4] = [
    "clusterrolebindings.rbac.authorization.k8s.io/",
    "clusterroles.rbac.authorization.k8s.io/",
    "rolebindings.rbac.authorization.k8s.io/",
    "roles.rbac.authorization.k8s.io/",
];
const FLOW_PREFIXES: [&str; 2] = [
    "flowschemas.flowcontrol.apiserver.k8s.io/",
    "prioritylevelconfigurations.flowcontrol.apiserver.k8s.io/",
];

/// The cached RBAC policy and flow control configuration.
pub(crate) struct PolicyCache {
    /// The newest view (snapshot of the store) that the cache has seen, and the policy that was built from it.
    cached: RefCell<Option<(View, Rc<Policy>)>>,
    /// The configuration of API Priority and Fairness. It is updated together with the policy.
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
                let changes = |prefix| view.changes_under(prefix, &old_view);
                should_reload_flow_control =
                    FLOW_PREFIXES.into_iter().flat_map(changes).next().is_some();
                for (key, record) in RBAC_PREFIXES.into_iter().flat_map(changes) {
                    Rc::make_mut(&mut policy).update(key, record.map(|record| &*record.value));
                }
                let [old, new] = [&old_view, &view]
                    .map(|view| view.get(rbac::REVOKED_KEY).map(|record| &*record.value));
                if old.map(<[u8]>::as_ptr) != new.map(<[u8]>::as_ptr) {
                    Rc::make_mut(&mut policy).update(rbac::REVOKED_KEY, new);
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
