//! [`Authorizer`] lets admission rules check the permissions of a request's sender, or of another user.

use std::cell::OnceCell;

use super::{Access, MASTERS, Policy, User};
use crate::store::View;

/// Answers the authorization checks of one request. The [`Policy`] is built only when the first check needs it.
/// Building the policy takes milliseconds in a large cluster, and most requests make no check.
#[derive(Debug)]
pub struct Authorizer<'a> {
    view: &'a View,
    sender: User,
    policy: OnceCell<Policy>,
}

impl<'a> Authorizer<'a> {
    /// Creates an authorizer for a request of this user, with the roles and bindings in `view`.
    pub fn new(view: &'a View, sender: User) -> Self {
        Self {
            view,
            sender,
            policy: OnceCell::new(),
        }
    }

    /// The user who sent the request.
    pub fn sender(&self) -> &User {
        &self.sender
    }

    /// The reason why the access is allowed for this user; `None` if it is denied.
    pub fn decide(&self, user: &User, access: &Access<'_>) -> Option<String> {
        if user.is_master() {
            return Some(format!("members of {MASTERS} may do everything"));
        }
        let policy = self.policy.get_or_init(|| Policy::of(self.view));
        policy.grant(user, access).map(|grant| grant.reason())
    }
}
