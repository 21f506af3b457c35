//! [`Authorizer`] lets the CEL expressions of admission policies and webhooks check the permissions of a request's
//! sender, or of another user.

use std::cell::RefCell;
use std::collections::BTreeSet;

use super::{Access, MASTERS, Policy, User};
use crate::store::View;

/// Answers the authorization checks of one request. The [`Policy`] is built only when the first check needs it.
/// Building the policy takes milliseconds in a large cluster, and most requests make no check.
#[derive(Debug)]
pub struct Authorizer<'a> {
    view: &'a View,
    sender: User,
    policy: RefCell<Option<Policy>>,
    /// The namespaces whose Roles and RoleBindings are in `policy`.
    loaded_namespaces: RefCell<BTreeSet<String>>,
}

impl<'a> Authorizer<'a> {
    /// Creates an authorizer for a request of this user, with the roles and bindings in `view`.
    pub fn new(view: &'a View, sender: User) -> Self {
        Self {
            view,
            sender,
            policy: RefCell::default(),
            loaded_namespaces: RefCell::default(),
        }
    }

    /// The user who sent the request.
    pub fn sender(&self) -> &User {
        &self.sender
    }

    /// The reason why the access is allowed for this user; `None` if it is denied.
    pub fn reason_if_allowed(&self, user: &User, access: &Access<'_>) -> Option<String> {
        if user.is_superuser() {
            return Some(format!("members of {MASTERS} may do everything"));
        }
        let mut policy = self.policy.borrow_mut();
        let policy = policy.get_or_insert_with(|| Policy::in_namespace(self.view, ""));
        let namespace = access.namespace();
        if self
            .loaded_namespaces
            .borrow_mut()
            .insert(namespace.to_owned())
        {
            policy.add_namespace(self.view, namespace);
        }
        policy.find_grant(user, access).map(|grant| grant.reason())
    }
}
