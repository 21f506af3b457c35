//! [`Authorizer`] lets the CEL expressions of admission policies and webhooks check the permissions of a request's
//! sender, or of another user.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use kagero_store::View;

use super::{Access, MASTERS, Policy, User};

/// Once the checks of one request have read this many bytes of Roles and RoleBindings, they may read no further
/// namespace. Each request decodes its own copy, which takes up to ten times this size. Two full namespaces fit.
const NAMESPACES_BYTES_MAX: usize = 8 << 20;
/// Once the checks of one request have searched rules with this many verbs, resources and names, further checks fail.
/// The built-in role `admin` has a few hundred.
const SEARCHED_ENTRIES_MAX: usize = 20_000_000;

/// Answers the authorization checks of one request. The [`Policy`] is built only when the first check needs it.
/// Building the policy takes milliseconds in a large cluster, and most requests make no check.
#[derive(Debug)]
pub struct Authorizer<'a> {
    view: &'a View,
    sender: User,
    policy: RefCell<Option<Policy>>,
    /// The namespaces whose Roles and RoleBindings are in `policy`, each with the stored size of these objects.
    loaded_namespaces: RefCell<BTreeMap<String, usize>>,
    /// Counts towards [`SEARCHED_ENTRIES_MAX`].
    searched_entries: Cell<usize>,
}

impl<'a> Authorizer<'a> {
    /// Creates an authorizer for a request of this user, with the roles and bindings in `view`.
    pub fn new(view: &'a View, sender: User) -> Self {
        Self {
            view,
            sender,
            policy: RefCell::default(),
            loaded_namespaces: RefCell::default(),
            searched_entries: Cell::default(),
        }
    }

    /// The user who sent the request.
    pub fn sender(&self) -> &User {
        &self.sender
    }

    /// The reason why the access is allowed for this user; `None` if it is denied.
    ///
    /// # Errors
    /// The request's checks have already read too many Roles and RoleBindings of other namespaces, or searched too many rules.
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
        if self.searched_entries.get() >= SEARCHED_ENTRIES_MAX {
            return Err(format!(
                "the permission checks of one request may search at most {SEARCHED_ENTRIES_MAX} entries of the rules of roles"
            ));
        }
        let grant = policy.grants(user, namespace).find(|grant| {
            self.searched_entries
                .update(|count| count + grant.rule.strings().count());
            grant.rule.allows(access)
        });
        Ok(grant.map(|grant| grant.reason()))
    }
}

#[cfg(test)]
mod tests {
    use crate::world::World;
    use serde_json::json;

    use super::*;

    #[test]
    fn the_checks_of_one_request_search_a_limited_amount_of_rules() {
        let mut world = World::new();
        let metadata = json!({"name": "a", "namespace": "default"});
        let rules = json!([{"verbs": ["list"], "apiGroups": [""], "resources": ["pods"]}]);
        world.create(
            "roles.rbac.authorization.k8s.io",
            json!({"metadata": metadata, "rules": rules}),
        );
        let binding = json!({"metadata": metadata, "roleRef": {"kind": "Role", "name": "a"}, "subjects": [{"kind": "User", "name": "u"}]});
        world.create("rolebindings.rbac.authorization.k8s.io", binding);
        let view = world.view();
        let authorizer = Authorizer::new(&view, User::new("u", &[]));
        authorizer.searched_entries.set(SEARCHED_ENTRIES_MAX - 1);
        let access = Access::to("get", "", "pods", "default");
        let check = || authorizer.reason_if_allowed(authorizer.sender(), &access);
        assert_eq!(check(), Ok(None));
        assert!(check().is_err());
    }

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
