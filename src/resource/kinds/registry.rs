//! The registry: one row ([`Kind`]) per built-in resource. HTTP routes, API discovery and the tables of `kubectl get`
//! are all built from these rows.
//!
//! This file has only the look-ups. The types are in `row.rs`, and the rows are in the other files of `kinds/`.

pub use super::row::{Column, Kind, Row, Subresource};
use super::unstored::UNSTORED;
use crate::resource::custom;
use crate::resource::kinds;
use crate::store::View;

/// A resource that a request names: a row of the registry, or a custom resource.
#[derive(Clone, Debug)]
pub enum AnyKind {
    /// A built-in resource, which every cluster serves.
    BuiltIn(&'static Kind),
    /// A custom resource, which is served as long as its CustomResourceDefinition exists.
    Custom(custom::Resource),
}

impl AnyKind {
    /// Finds a resource by the parts of its URL. Custom resources are looked up in `view`.
    pub fn find(view: &View, group: &str, version: &str, plural: &str) -> Option<Self> {
        let built_in = find(group, version, plural).map(Self::BuiltIn);
        built_in.or_else(|| custom::find(view, group, version, plural).map(Self::Custom))
    }

    /// Finds the resource whose objects have this `apiVersion` and `kind`.
    pub fn of_type(view: &View, api_version: &str, kind: &str) -> Option<Self> {
        let is_match = |found: &Self| {
            let row = found.row();
            row.kind == kind && row.api_version() == api_version
        };
        let built_in = kinds().iter().map(Self::BuiltIn).find(is_match);
        let find_custom = || {
            let (group, _) = api_version.split_once('/')?;
            let resources_of_group = custom::all(view, Some(group));
            resources_of_group
                .into_iter()
                .map(Self::Custom)
                .find(is_match)
        };
        built_in.or_else(find_custom)
    }

    /// Estimates how many bytes must be processed to decode a stored value of `stored_bytes` bytes for a client.
    pub fn decode_work_bytes(&self, stored_bytes: usize) -> usize {
        match self {
            Self::BuiltIn(_) => stored_bytes,
            Self::Custom(resource) => resource.decode_work_bytes(stored_bytes),
        }
    }

    /// Its row.
    pub fn row(&self) -> Row<'_> {
        match self {
            Self::BuiltIn(kind) => **kind,
            Self::Custom(resource) => resource.row(),
        }
    }
}

/// All rows of the registry, in the order in which API discovery lists them.
pub fn kinds() -> &'static [Kind] {
    kinds::ALL
}

/// All rows of the registry, followed by the rows of the resources that are served but never stored.
pub fn served() -> impl Iterator<Item = &'static Kind> {
    kinds().iter().chain(UNSTORED)
}

/// Whether objects of this kind are never stored, such as `SelfSubjectAccessReview`.
pub fn is_unstored(kind: &Kind) -> bool {
    UNSTORED.iter().any(|row| std::ptr::eq(row, kind))
}

/// Finds a row of the registry by the parts of its URL.
pub fn find(group: &str, version: &str, plural: &str) -> Option<&'static Kind> {
    find_served(group, version, plural).filter(|kind| !is_unstored(kind))
}

/// Like [`find`], but also finds resources that are never stored.
pub fn find_served(group: &str, version: &str, plural: &str) -> Option<&'static Kind> {
    let is_match =
        |kind: &&Kind| kind.plural == plural && kind.group == group && kind.version == version;
    served().find(is_match)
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
    fn store_keys_consist_of_resource_namespace_and_name() {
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
    fn plural_singular_and_short_names_are_unique_across_rows() {
        let mut names = std::collections::BTreeSet::new();
        for kind in kinds()
            .iter()
            .filter(|kind| kind.rules.translate_stored.is_none())
        {
            let mut row_names = std::collections::BTreeSet::from([kind.plural, kind.singular]);
            row_names.extend(kind.short_names);
            for name in row_names {
                assert!(names.insert(name), "{name} is used by two rows");
            }
        }
    }
}
