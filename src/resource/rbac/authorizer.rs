//! [`Authorizer`] lets the CEL expressions of admission policies and webhooks check the permissions of a request's
//! sender, or of another user.

use std::cell::RefCell;
use std::collections::BTreeMap;

use super::{Access, MASTERS, Policy, User};
use crate::store::View;

/// Once the checks of one request have read this many bytes of Roles and RoleBindings, they may read no further
/// namespace. Each request decodes its own copy, which takes up to ten times this size. Two full namespaces fit.
const NAMESPACES_BYTES_MAX: usize = 8 << 20;

/// Answers the authorization checks of one request. The [`Policy`] is built only when the first check needs it.
/// Building the policy takes milliseconds in a large cluster, and most requests make no check.
#[derive(Debug)]
pub struct Authorizer<'a> {
    view: &'a View,
    sender: User,
    policy: RefCell<Option<Policy>>,
    /// The namespaces whose Roles and RoleBindings are in `policy`, each with the stored size of these objects.
    loaded_namespaces: RefCell<BTreeMap<String, usize>>,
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
    ///
    /// # Errors
    /// The request's checks have already read too many Roles and RoleBindings of other namespaces.
    pub fn reason_if_allowed(
        &self,
        user: &User,
        access: &Access<'_>,
    ) -> Result<Option<String>, String> {
        if user.is_superuser() {
            return Ok(Some(format!("members of {MASTERS} may do everything")));
        }
        let mut policy = self.policy.borrow_mut();
        let policy = policy.get_or_insert_with(|| Policy::in_namespace(self.view, ""));
        let namespace = access.namespace();
        let mut loaded = self.loaded_namespaces.borrow_mut();
        if !namespace.is_empty() && !loaded.contains_key(namespace) {
            if loaded.values().sum::<usize>() >= NAMESPACES_BYTES_MAX {
                return Err(format!(
                    "the permission checks of one request may read at most {NAMESPACES_BYTES_MAX} bytes of Roles and RoleBindings"
                ));
            }
            let bytes = policy.add_namespace(self.view, namespace);
            loaded.insert(namespace.to_owned(), bytes);
        }
        Ok(policy.find_grant(user, access).map(|grant| grant.reason()))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::control::world::World;

    #[test]
    fn the_checks_of_one_request_read_a_limited_amount_of_roles() {
        let mut world = World::new();
        let role = json!({"metadata": {"name": "a", "namespace": "default"}});
        world.create("roles.rbac.authorization.k8s.io", role);
        let view = world.view();
        let authorizer = Authorizer::new(&view, User::default());
        let check = |namespace: &str| {
            let access = Access::to("get", "", "pods", namespace);
            authorizer.reason_if_allowed(authorizer.sender(), &access)
        };
        let loaded = &authorizer.loaded_namespaces;
        loaded
            .borrow_mut()
            .insert("large".to_owned(), NAMESPACES_BYTES_MAX - 1);
        assert_eq!(check("default"), Ok(None));
        assert!(check("other").is_err());
        assert_eq!((check("default"), check("")), (Ok(None), Ok(None)));
    }
}
