//! Role-based access control (RBAC), as a pure function of the stored roles and bindings, a [`User`] and the requested
//! [`Access`].
//!
//! Rules can only grant permissions; there are no deny rules. [`Policy`] indexes ClusterRoleBindings by subject and
//! RoleBindings by namespace, so a usual check takes microseconds. A long-lived policy is kept up to date with
//! [`Policy::update`]. [`Authorizer`] is a short-lived alternative for the checks of a single request.
//!
//! `escalation` decides what a user may grant to others, and `refusal` builds the message of a 403.

mod authorizer;
pub mod escalation;
mod refusal;
mod revoked;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub use authorizer::Authorizer;
pub use revoked::Revoked;

use kagero_store::View;

use super::object_key::{ObjectKey, split_key};

/// The API group of roles and bindings.
pub const GROUP: &str = "rbac.authorization.k8s.io";
/// As in Kubernetes, members of this group may do everything regardless of roles, so they cannot be locked out.
pub const MASTERS: &str = "system:masters";
/// The group of all authenticated users.
pub const AUTHENTICATED: &str = "system:authenticated";
/// The user name of a client without credentials.
pub const ANONYMOUS: &str = "system:anonymous";
/// The group of all clients without credentials.
pub const UNAUTHENTICATED: &str = "system:unauthenticated";
/// The store key of the ConfigMap that lists revoked credentials. Its entries `users`, `tokens` and `nodes` have one
/// name per line.
pub const REVOKED_KEY: &str = "configmaps/kube-system/kagero-revoked";
/// The group of users whose credentials are derived from the cluster's secret. The group is bound to `cluster-admin`,
/// but its members may do everything even without that binding. They need access before any binding exists, and after
/// all bindings were deleted.
pub const ADMINS: &str = "kagero:admins";
/// The prefix of each ServiceAccount's user name: `system:serviceaccount:<namespace>:<name>`.
pub const SERVICE_ACCOUNT_PREFIX: &str = "system:serviceaccount:";

/// The identity of a client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// The user name, as it appears in the subjects of bindings.
    pub name: String,
    /// Distinguishes users that had the same name at different times; "" if unknown.
    pub uid: String,
    /// The user's groups, as they appear in the subjects of bindings.
    pub groups: Vec<String>,
    /// Additional information, e.g. the pod of a ServiceAccount's token.
    pub extra: BTreeMap<String, Vec<String>>,
}

impl User {
    /// A user with these groups.
    pub fn new(name: &str, groups: &[&str]) -> Self {
        Self {
            name: name.to_owned(),
            groups: groups.iter().map(|group| (*group).to_owned()).collect(),
            ..Self::default()
        }
    }

    /// A ServiceAccount, with the groups that every ServiceAccount is in.
    pub fn service_account(namespace: &str, name: &str) -> Self {
        let namespace_group = format!("system:serviceaccounts:{namespace}");
        let groups = ["system:serviceaccounts", &namespace_group, AUTHENTICATED];
        Self::new(
            &format!("{SERVICE_ACCOUNT_PREFIX}{namespace}:{name}"),
            &groups,
        )
    }

    /// The groups without repetitions. A SubjectAccessReview may list the same group thousands of times.
    fn group_set(&self) -> BTreeSet<&str> {
        self.groups.iter().map(String::as_str).collect()
    }

    /// The user as a `UserInfo` of `authentication.k8s.io/v1`.
    #[doc(hidden)]
    pub fn info(&self) -> Value {
        let mut info = json!({"username": self.name, "groups": self.groups});
        if !self.uid.is_empty() {
            info["uid"] = json!(self.uid);
        }
        if !self.extra.is_empty() {
            info["extra"] = json!(self.extra);
        }
        info
    }

    /// Whether the user may do everything, as a member of [`MASTERS`] or [`ADMINS`].
    pub fn is_superuser(&self) -> bool {
        self.groups
            .iter()
            .any(|group| group == MASTERS || group == ADMINS)
    }
}

/// The access that a request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Access<'a> {
    /// `get`, `list`, `create`, … For a [`Target::Path`], the verb is the HTTP method in lower case.
    pub verb: &'a str,
    /// The resource or path that is accessed.
    pub target: Target<'a>,
}

/// The resource or path that a request accesses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target<'a> {
    /// A path that is not a resource, e.g. `/metrics`.
    Path(&'a str),
    /// A resource.
    Resource {
        /// Its API group, "" for core.
        group: &'a str,
        /// Its plural name.
        resource: &'a str,
        /// The subresource; "" if the request accesses the main resource.
        subresource: &'a str,
        /// The namespace; "" for cluster-scoped resources and for all namespaces.
        namespace: &'a str,
        /// The object's name; "" if the request creates an object or accesses a collection.
        name: &'a str,
    },
}

impl<'a> Access<'a> {
    /// Access to a resource, such as `pods` or `pods/log`. `group` is "" for the core group. `namespace` is "" for
    /// cluster-wide access.
    pub fn to(verb: &'a str, group: &'a str, resource: &'a str, namespace: &'a str) -> Self {
        let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
        let target = Target::Resource {
            group,
            resource,
            subresource,
            namespace,
            name: "",
        };
        Self { verb, target }
    }

    /// Restricts the access to the object with this name.
    #[must_use]
    pub fn named(mut self, object: &'a str) -> Self {
        if let Target::Resource { name, .. } = &mut self.target {
            *name = object;
        }
        self
    }

    /// The namespace; "" if there is none.
    fn namespace(&self) -> &'a str {
        match self.target {
            Target::Path(_) => "",
            Target::Resource { namespace, .. } => namespace,
        }
    }
}

/// One rule of a role.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Rule {
    /// Verbs, or `*`.
    pub verbs: Vec<String>,
    /// API groups, or `*`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub api_groups: Vec<String>,
    /// `pods`, `pods/log`, `*/scale`, or `*` for all resources and their subresources.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub resources: Vec<String>,
    /// The names of the objects that the rule is limited to; empty means all objects.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub resource_names: Vec<String>,
    /// Non-resource paths, such as `/metrics`. A path may end with the wildcard `*`.
    #[serde(rename = "nonResourceURLs", skip_serializing_if = "Vec::is_empty")]
    pub urls: Vec<String>,
}

fn contains_or_wildcard(list: &[String], wanted: &str) -> bool {
    list.iter().any(|item| item == "*" || item == wanted)
}

/// Whether `path` matches `pattern`, which may end with the wildcard `*`.
fn path_matches(pattern: &str, path: &str) -> bool {
    let prefix = pattern.strip_suffix('*');
    pattern == path || prefix.is_some_and(|prefix| path.starts_with(prefix.trim_end_matches('*')))
}

impl Rule {
    /// Rules that allow everything.
    pub fn everything() -> [Self; 2] {
        let all = || vec!["*".to_owned()];
        let resources = Self {
            verbs: all(),
            api_groups: all(),
            resources: all(),
            ..Self::default()
        };
        let paths = Self {
            verbs: all(),
            urls: all(),
            ..Self::default()
        };
        [resources, paths]
    }

    /// The strings of all lists of the rule.
    pub fn strings(&self) -> impl Iterator<Item = &String> {
        let lists = [
            &self.verbs,
            &self.api_groups,
            &self.resources,
            &self.resource_names,
            &self.urls,
        ];
        lists.into_iter().flatten()
    }

    /// Whether the rule allows the access.
    pub fn allows(&self, access: &Access<'_>) -> bool {
        if !contains_or_wildcard(&self.verbs, access.verb) {
            return false;
        }
        match access.target {
            Target::Path(path) => self.urls.iter().any(|url| path_matches(url, path)),
            Target::Resource {
                group,
                resource,
                subresource,
                name,
                ..
            } => {
                // The rule is not split, because a review may name the subresource in `resource`.
                let matches_resource = |pattern: &String| {
                    let names = |whole: &str| {
                        let rest = pattern.strip_prefix(whole);
                        rest.and_then(|rest| rest.strip_prefix('/')) == Some(subresource)
                    };
                    match subresource {
                        _ if pattern == "*" => true,
                        "" => pattern == resource,
                        _ => names(resource) || names("*"),
                    }
                };
                contains_or_wildcard(&self.api_groups, group)
                    && self.resources.iter().any(matches_resource)
                    // A create, list or deletecollection request without a name never matches `resource_names`.
                    && (self.resource_names.is_empty()
                        || self.resource_names.iter().any(|allowed| allowed == name))
            }
        }
    }
}

/// The parts of a role that authorization needs.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Role {
    rules: Option<Vec<Rule>>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct StoredBinding {
    role_ref: RoleRef,
    subjects: Option<Vec<Subject>>,
}

/// The role that a binding grants.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct RoleRef {
    /// `Role` or `ClusterRole`.
    pub kind: String,
    /// Its name.
    pub name: String,
}

impl RoleRef {
    /// The key of the role. `namespace` is the namespace of the binding.
    fn key(&self, namespace: &str) -> ObjectKey {
        let is_namespaced = self.kind == "Role";
        ObjectKey::new(if is_namespaced { namespace } else { "" }, &*self.name)
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Subject {
    kind: String,
    name: String,
    namespace: String,
}

/// A RoleBinding or ClusterRoleBinding.
#[derive(Clone, Debug)]
struct Binding {
    role: ObjectKey,
    users: Vec<Arc<str>>,
    groups: Vec<Arc<str>>,
}

impl Binding {
    fn names(&self, user: &str) -> bool {
        self.users.iter().any(|subject| **subject == *user)
    }

    /// Whether the user with this name, or one of these groups, is a subject.
    fn applies_to(&self, user: &str, groups: &BTreeSet<&str>) -> bool {
        self.names(user) || self.groups.iter().any(|group| groups.contains(&**group))
    }
}

/// The keys of the bindings of one user or group. A binding may have a thousand subjects, so they share its key.
type BindingKeys = BTreeSet<Arc<ObjectKey>>;

/// All roles and bindings. The namespace of a ClusterRole or ClusterRoleBinding is "".
///
/// Invariant: `bindings_by_user` maps each user to the keys of exactly those ClusterRoleBindings that have the user as
/// a subject. `bindings_by_group` does the same for each group. RoleBindings are not in these indexes: all namespaces
/// together may have millions of subjects, so updates would take seconds. Instead, a check goes through the
/// RoleBindings of one namespace.
#[derive(Clone, Debug, Default)]
pub struct Policy {
    roles: BTreeMap<ObjectKey, Vec<Rule>>,
    bindings: BTreeMap<ObjectKey, Binding>,
    bindings_by_user: BTreeMap<Arc<str>, BindingKeys>,
    bindings_by_group: BTreeMap<Arc<str>, BindingKeys>,
    /// The users whose certificates are revoked.
    revoked_users: BTreeSet<String>,
}

/// A rule that applies to a user, and where it comes from.
#[derive(Clone, Copy, Debug)]
pub struct Grant<'a> {
    /// The rule.
    pub rule: &'a Rule,
    /// The binding that grants the role to the user.
    pub binding: &'a ObjectKey,
    /// The role that contains the rule.
    pub role: &'a ObjectKey,
}

impl Policy {
    /// Builds the policy from all roles and bindings in a view of the store.
    pub fn of(view: &View) -> Self {
        let mut policy = Self::in_namespace(view, "");
        policy.load(view, ["rolebindings", "roles"], "");
        policy.update(
            REVOKED_KEY,
            view.get(REVOKED_KEY).map(|record| &*record.value),
        );
        policy
    }

    /// Builds a policy that can only check accesses in one namespace, and cluster-wide accesses. The policy does not
    /// know which users are revoked.
    pub fn in_namespace(view: &View, namespace: &str) -> Self {
        let mut policy = Self::default();
        policy.load(view, ["clusterrolebindings", "clusterroles"], "");
        policy.add_namespace(view, namespace);
        policy
    }

    /// Reads the Roles and RoleBindings of a namespace. Returns their stored size in bytes.
    fn add_namespace(&mut self, view: &View, namespace: &str) -> usize {
        self.load(view, ["rolebindings", "roles"], &format!("{namespace}/"))
    }

    /// Reads the objects of these kinds whose `<namespace>/<name>` begins with `name_prefix`. Returns their stored size
    /// in bytes.
    fn load(&mut self, view: &View, kinds: [&str; 2], name_prefix: &str) -> usize {
        let mut bytes = 0;
        for kind in kinds {
            let prefix = format!("{kind}.{GROUP}/{name_prefix}");
            for (key, record) in view.range(&prefix) {
                self.update(key, Some(&record.value));
                bytes += record.value.len();
            }
        }
        bytes
    }

    /// Updates the policy after the object with this store key has changed. `value` is `None` if the object was
    /// deleted. Objects that do not affect authorization are ignored. An object that cannot be parsed grants nothing.
    pub fn update(&mut self, key: &str, value: Option<&[u8]>) {
        if key == REVOKED_KEY {
            self.revoked_users = Revoked::read(value).users;
            return;
        }
        let Some((prefix, key)) = split_key(key) else {
            return;
        };
        match prefix.strip_suffix(GROUP) {
            Some("roles." | "clusterroles.") => {
                let role = value.and_then(|value| serde_json::from_slice::<Role>(value).ok());
                match role {
                    Some(role) => self.roles.insert(key, role.rules.unwrap_or_default()),
                    None => self.roles.remove(&key),
                };
            }
            Some("rolebindings." | "clusterrolebindings.") => {
                let binding = value.and_then(|value| serde_json::from_slice(value).ok());
                self.set_binding(key, binding);
            }
            _ => {}
        }
    }

    fn set_binding(&mut self, key: ObjectKey, binding: Option<StoredBinding>) {
        let is_indexed = key.namespace.is_empty();
        if let Some(old_binding) = self.bindings.remove(&key).filter(|_| is_indexed) {
            remove_from_index(&mut self.bindings_by_user, &old_binding.users, &key);
            remove_from_index(&mut self.bindings_by_group, &old_binding.groups, &key);
        }
        let Some(StoredBinding { role_ref, subjects }) = binding else {
            return;
        };
        let mut users: Vec<Arc<str>> = Vec::new();
        let mut groups: Vec<Arc<str>> = Vec::new();
        for subject in subjects.into_iter().flatten() {
            match subject.kind.as_str() {
                "User" => users.push(subject.name.into()),
                "Group" => groups.push(subject.name.into()),
                "ServiceAccount" => {
                    // A ServiceAccount without a namespace is in the binding's namespace.
                    let namespace = Some(&subject.namespace).filter(|name| !name.is_empty());
                    let namespace = namespace.unwrap_or(&key.namespace);
                    let user = format!("{SERVICE_ACCOUNT_PREFIX}{namespace}:{}", subject.name);
                    users.push(user.into());
                }
                _ => {}
            }
        }
        if is_indexed {
            let shared_key = Arc::new(key.clone());
            add_to_index(&mut self.bindings_by_user, &users, &shared_key);
            add_to_index(&mut self.bindings_by_group, &groups, &shared_key);
        }
        let role = role_ref.key(&key.namespace);
        let binding = Binding {
            role,
            users,
            groups,
        };
        self.bindings.insert(key, binding);
    }

    /// A user's ClusterRoleBindings, and the user's RoleBindings in one namespace. A key may be repeated.
    fn bindings_of<'a>(
        &'a self,
        user: &'a User,
        namespace: &'a str,
    ) -> impl Iterator<Item = &'a ObjectKey> {
        let groups = user.group_set();
        let of_groups = groups
            .iter()
            .filter_map(|group| self.bindings_by_group.get(*group));
        let of_user = self.bindings_by_user.get(user.name.as_str());
        let key_sets: Vec<&BindingKeys> = of_user.into_iter().chain(of_groups).collect();
        let in_namespace = self.bindings.range(ObjectKey::new(namespace, "")..);
        let in_namespace = in_namespace
            .take_while(move |(key, _)| !namespace.is_empty() && key.namespace == namespace)
            .filter(move |(_, binding)| binding.applies_to(&user.name, &groups));
        let cluster_wide = key_sets.into_iter().flatten().map(|key| &**key);
        cluster_wide.chain(in_namespace.map(|(key, _)| key))
    }

    /// The rules that apply to a user in a namespace. If `namespace` is "", returns the cluster-wide rules.
    ///
    /// The rules of a role are returned only once, even if a thousand bindings grant the role. Otherwise a user who may
    /// create bindings could make each check take seconds.
    pub fn grants<'a>(
        &'a self,
        user: &'a User,
        namespace: &'a str,
    ) -> impl Iterator<Item = Grant<'a>> {
        let (mut seen_bindings, mut seen_roles) = (BTreeSet::new(), BTreeSet::new());
        // A user's groups may repeat their bindings 100,000 times. They share the keys, and addresses are fast to compare.
        self.bindings_of(user, namespace)
            .filter(move |key| seen_bindings.insert(std::ptr::from_ref::<ObjectKey>(key).addr()))
            .filter_map(|key| Some((key, &self.bindings.get(key)?.role)))
            .filter(move |(_, role)| seen_roles.insert(*role))
            .flat_map(|(binding, role)| {
                let rules = self.roles.get(role).into_iter().flatten();
                rules.map(move |rule| Grant {
                    rule,
                    binding,
                    role,
                })
            })
    }

    /// The rule that allows this access for a user, if there is one. Unlike [`Self::allows`], this function makes no
    /// exception for superusers.
    pub fn find_grant<'a>(&'a self, user: &'a User, access: &Access<'a>) -> Option<Grant<'a>> {
        let mut grants = self.grants(user, access.namespace());
        // A non-resource path has no namespace, so only ClusterRoleBindings can grant access to it.
        grants.find(|grant| grant.rule.allows(access))
    }

    /// Whether a user may do something.
    pub fn allows(&self, user: &User, access: &Access<'_>) -> bool {
        user.is_superuser() || self.find_grant(user, access).is_some()
    }

    /// Like [`Self::allows`], for a check that is repeated. `last_binding` remembers the binding that allowed the
    /// access last time. If that binding still allows the access, no other role is read.
    pub fn allows_cached(
        &self,
        user: &User,
        access: &Access<'_>,
        last_binding: &mut Option<ObjectKey>,
    ) -> bool {
        let still_allows = |key: &ObjectKey| {
            let binding = self.bindings.get(key);
            let rules = binding.and_then(|binding| self.roles.get(&binding.role));
            (key.namespace.is_empty() || key.namespace == access.namespace())
                && binding.is_some_and(|binding| {
                    binding.names(&user.name) || binding.applies_to(&user.name, &user.group_set())
                })
                && rules.into_iter().flatten().any(|rule| rule.allows(access))
        };
        if user.is_superuser() || last_binding.as_ref().is_some_and(still_allows) {
            return true;
        }
        *last_binding = self
            .find_grant(user, access)
            .map(|grant| grant.binding.clone());
        last_binding.is_some()
    }

    /// Whether a user's certificates are revoked.
    pub fn is_revoked(&self, user: &str) -> bool {
        self.revoked_users.contains(user)
    }

    /// The rules of a role; `None` if it does not exist.
    pub fn rules_of(&self, role: &RoleRef, namespace: &str) -> Option<&[Rule]> {
        self.roles.get(&role.key(namespace)).map(Vec::as_slice)
    }
}

fn add_to_index(
    index: &mut BTreeMap<Arc<str>, BindingKeys>,
    names: &[Arc<str>],
    key: &Arc<ObjectKey>,
) {
    for name in names {
        index.entry(name.clone()).or_default().insert(key.clone());
    }
}

fn remove_from_index(
    index: &mut BTreeMap<Arc<str>, BindingKeys>,
    names: &[Arc<str>],
    key: &ObjectKey,
) {
    for name in names {
        if let Some(keys) = index.get_mut(name) {
            keys.remove(key);
            if keys.is_empty() {
                index.remove(name);
            }
        }
    }
}

impl Grant<'_> {
    /// The reason why an access is allowed, worded as in Kubernetes.
    pub fn reason(&self) -> String {
        let kind_prefix = |key: &ObjectKey| {
            if key.namespace.is_empty() {
                "Cluster"
            } else {
                ""
            }
        };
        let slash = if self.binding.namespace.is_empty() {
            ""
        } else {
            "/"
        };
        format!(
            "RBAC: allowed by {}RoleBinding \"{}{slash}{}\" of {}Role {:?}",
            kind_prefix(self.binding),
            self.binding.name,
            self.binding.namespace,
            kind_prefix(self.role),
            self.role.name,
        )
    }
}
