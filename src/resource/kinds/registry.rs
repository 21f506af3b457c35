//! The registry: one row per resource ([`Kind`]). Routes, both forms of discovery, and tables are made from it.
//!
//! This file has only the types and look-ups. `plan` applies a row's rules; `table` and `discovery` show the row. The
//! rows are in the other files of `kinds/`.

use jiff::Timestamp;
use serde_json::Value;

use super::unstored::UNSTORED;
use crate::resource::custom;
use crate::resource::kinds;
use crate::resource::request::ResourceName;
use crate::resource::request::names;
use crate::resource::validate::{Causes, Check};
use crate::store::View;

/// A row of the registry.
pub type Kind = Row<'static>;

/// One resource of the API: a row of the registry, or the row that is made for a custom resource (`custom`).
#[derive(Clone, Copy, Debug)]
pub struct Row<'a> {
    /// API group, "" for core.
    pub group: &'a str,
    /// API version.
    pub version: &'a str,
    /// The kind, e.g. `Pod`.
    pub kind: &'a str,
    /// The plural name, e.g. `pods`.
    pub plural: &'a str,
    /// The singular name, e.g. `pod`.
    pub singular: &'a str,
    /// Short names, e.g. `po`.
    pub short_names: &'static [&'static str],
    /// Categories, e.g. `all`.
    pub categories: &'static [&'static str],
    /// Whether its objects live in namespaces.
    pub namespaced: bool,
    /// Verbs that clients may use.
    pub verbs: &'static [&'static str],
    /// Its subresources, e.g. `status` and `scale`.
    pub subresources: &'static [Subresource],
    /// Columns of its table.
    pub columns: &'static [Column],
    /// Computes the cells of a table row, one for each column.
    pub(crate) cells: fn(&Value, Timestamp) -> Vec<Value>,
    /// Fields for selectors, in addition to `metadata.name` and `metadata.namespace`.
    pub(crate) fields: &'static [SelectableField],
    /// Rules for writing its objects.
    pub(crate) rules: Rules<'a>,
}

/// A part of a resource with its own path, and often its own kind.
#[derive(Debug)]
pub struct Subresource {
    /// Last part of its path, e.g. `scale`.
    pub name: &'static str,
    /// Group of its kind, e.g. `autoscaling`.
    pub group: &'static str,
    /// Version of its kind, e.g. `v1`.
    pub version: &'static str,
    /// Its kind, e.g. `Scale`.
    pub kind: &'static str,
    /// Verbs that clients may use.
    pub verbs: &'static [&'static str],
}

/// A column of a table.
#[derive(Debug)]
pub struct Column {
    /// Heading; kubectl prints it in capitals.
    pub name: &'static str,
    /// `string` or `integer`.
    pub type_: &'static str,
    /// A description for users.
    pub description: &'static str,
    /// True if it is shown only with `-o wide`.
    pub wide: bool,
}

/// A field that a field selector may use.
#[derive(Debug)]
pub(crate) struct SelectableField {
    /// Its name in the selector, e.g. `source`.
    pub label: &'static str,
    /// JSON pointers to its value; the first that exists is used.
    pub pointers: &'static [&'static str],
    /// Its value if it is absent, e.g. `false`.
    pub absent: &'static str,
}

/// Rules for writing a resource's objects.
#[derive(Clone, Copy, Debug)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each is true or false for itself"
)]
pub(crate) struct Rules<'a> {
    /// For a custom resource, the contents of its definition. Its objects have no type in the schema table.
    pub custom: Option<&'a custom::Resource>,
    /// The prefix of its store keys, if it shares its objects with another row.
    pub stored_as: Option<&'static str>,
    /// If Kagero does not act on these objects: the explanation, shown by `kubectl explain` and as a warning on
    /// creation.
    pub idle: Option<&'static str>,
    /// The format of object names.
    pub name: names::Rule,
    /// Whether `metadata.generation` counts changes of the spec.
    pub generation: bool,
    /// Whether the client that creates an object may set its status.
    pub status_on_create: bool,
    /// Whether a deletion returns the deleted object, and not a `Status`.
    pub returns_deleted: bool,
    /// Whether a deletion without a policy orphans the dependents. Kubernetes keeps this default for its oldest
    /// controllers.
    pub orphans: bool,
    /// JSON pointer to the `PodSpec` in its objects.
    pub pod_spec: Option<&'static str>,
    /// Adds default values.
    pub default: fn(&mut Value),
    /// Sets the initial values of a new object, even if the client sent others.
    pub prepare: fn(&mut Value),
    /// Restores fields that a client may not change in an update (new, current).
    pub carry: fn(&mut Value, &Value),
    /// Translates a stored object to this row's version, if it is stored in another version.
    pub serve: Option<fn(&mut Value)>,
    /// Validates an object.
    pub validate: Check,
    /// Validates a change (new, current).
    pub validate_update: fn(&Value, &Value, &mut Causes),
    /// Returns warnings for the client that writes an object (new, current if there is one), in addition to those of
    /// `plan/unsupported_fields.rs`.
    pub warn: fn(&Value, Option<&Value>) -> Vec<String>,
}

impl Rules<'_> {
    /// Default rules, on which each row is based.
    pub const NONE: Self = Self {
        custom: None,
        stored_as: None,
        idle: None,
        name: names::dns_subdomain,
        generation: false,
        status_on_create: false,
        returns_deleted: false,
        orphans: false,
        pod_spec: None,
        default: |_| {},
        prepare: |_| {},
        carry: |_, _| {},
        serve: None,
        validate: |_, _| {},
        validate_update: |_, _, _| {},
        warn: |_, _| Vec::new(),
    };
}

/// A resource that a request names: a row of the registry, or a custom resource.
#[derive(Clone, Debug)]
pub enum AnyKind {
    /// Served by every cluster.
    BuiltIn(&'static Kind),
    /// Served as long as its definition exists.
    Custom(custom::Resource),
}

impl AnyKind {
    /// Finds a resource by the parts of its URL, as it is served at the view's revision.
    pub fn find(view: &View, group: &str, version: &str, plural: &str) -> Option<Self> {
        let built_in = find(group, version, plural).map(Self::BuiltIn);
        built_in.or_else(|| custom::find(view, group, version, plural).map(Self::Custom))
    }

    /// Finds the kind of objects with this apiVersion and kind.
    pub fn of_type(view: &View, api_version: &str, kind: &str) -> Option<Self> {
        let is = |found: &Self| {
            let row = found.row();
            row.kind == kind && row.api_version() == api_version
        };
        let built_in = kinds().iter().map(Self::BuiltIn).find(is);
        let custom = || {
            let (group, _) = api_version.split_once('/')?;
            let all = custom::all(view, Some(group));
            all.into_iter().map(Self::Custom).find(is)
        };
        built_in.or_else(custom)
    }

    /// Its row.
    pub fn row(&self) -> Row<'_> {
        match self {
            Self::BuiltIn(kind) => **kind,
            Self::Custom(resource) => resource.row(),
        }
    }
}

/// All resources of the registry, in the order of discovery.
pub fn kinds() -> &'static [Kind] {
    kinds::ALL
}

/// All resources of the registry, followed by those that are served but never stored.
pub fn served() -> impl Iterator<Item = &'static Kind> {
    kinds().iter().chain(UNSTORED)
}

/// Whether it is never stored, such as `SelfSubjectAccessReview`.
pub fn is_unstored(kind: &Kind) -> bool {
    UNSTORED.iter().any(|row| std::ptr::eq(row, kind))
}

/// Finds a row of the registry by the parts of its URL.
pub fn find(group: &str, version: &str, plural: &str) -> Option<&'static Kind> {
    find_served(group, version, plural).filter(|kind| !is_unstored(kind))
}

/// Like [`find`], also among those that are never stored.
pub fn find_served(group: &str, version: &str, plural: &str) -> Option<&'static Kind> {
    let is = |kind: &&Kind| kind.plural == plural && kind.group == group && kind.version == version;
    served().find(is)
}

impl Row<'_> {
    /// `<plural>[.<group>]`: the resource's name in messages. It is also the prefix of its store keys, unless it shares
    /// its objects with another row.
    pub fn prefix(&self) -> String {
        if self.group.is_empty() {
            return self.plural.to_owned();
        }
        format!("{}.{}", self.plural, self.group)
    }

    /// The prefix of its store keys.
    fn store_prefix(&self) -> String {
        let other = self.rules.stored_as;
        other.map_or_else(|| self.prefix(), str::to_owned)
    }

    /// The store key of one object.
    pub fn key(&self, namespace: Option<&str>, name: &str) -> String {
        let prefix = self.store_prefix();
        format!("{prefix}/{}/{name}", namespace.unwrap_or_default())
    }

    /// The prefix of the store keys of a list in one namespace, or in all if `namespace` is `None`.
    pub fn key_prefix(&self, namespace: Option<&str>) -> String {
        let prefix = self.store_prefix();
        match namespace {
            Some(namespace) => format!("{prefix}/{namespace}/"),
            None => format!("{prefix}/"),
        }
    }

    /// The kind of its lists.
    pub fn list_kind(&self) -> String {
        let custom = self
            .rules
            .custom
            .map(|custom| custom.definition().list_kind.clone());
        custom.unwrap_or_else(|| format!("{}List", self.kind))
    }

    /// The `apiVersion`, e.g. `v1` or `apps/v1`.
    pub fn api_version(&self) -> String {
        if self.group.is_empty() {
            return self.version.to_owned();
        }
        format!("{}/{}", self.group, self.version)
    }

    /// The group, version and plural name used in its URL.
    pub fn resource_name(&self) -> ResourceName {
        ResourceName::new(self.group, self.version, self.plural)
    }

    /// Why nothing in Kagero acts on its objects; `None` if something does.
    pub fn idle(&self) -> Option<&'static str> {
        self.rules.idle
    }

    /// Translates a stored object for clients of this version; `None` if it is stored in this version.
    pub fn translation(&self) -> Option<fn(&mut Value)> {
        self.rules.serve
    }

    /// One of its subresources.
    pub fn subresource(&self, name: &str) -> Option<&'static Subresource> {
        self.subresources.iter().find(|sub| sub.name == name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_found_by_their_url() {
        for kind in kinds() {
            let found = find(kind.group, kind.version, kind.plural).unwrap();
            assert!(std::ptr::eq(found, kind), "{}", kind.kind);
        }
        assert!(find("apps", "v1", "pods").is_none());
        assert!(find("", "v2", "pods").is_none());
    }

    #[test]
    fn keys_are_as_the_store_expects() {
        let key = |group, plural, namespace, name| {
            find(group, "v1", plural).unwrap().key(namespace, name)
        };
        assert_eq!(
            key("", "pods", Some("default"), "web-1"),
            "pods/default/web-1"
        );
        assert_eq!(
            key("apps", "deployments", Some("default"), "web"),
            "deployments.apps/default/web"
        );
        assert_eq!(key("", "nodes", None, "n1"), "nodes//n1");
    }

    #[test]
    fn no_two_rows_share_a_name_a_user_may_type() {
        let mut names = std::collections::BTreeSet::new();
        for kind in kinds().iter().filter(|kind| kind.rules.serve.is_none()) {
            let mut own = std::collections::BTreeSet::from([kind.plural, kind.singular]);
            own.extend(kind.short_names);
            for name in own {
                assert!(names.insert(name), "{name} is taken twice");
            }
        }
    }
}
