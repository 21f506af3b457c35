//! The registry: the list of built-in resources, with one [`Kind`] for each. HTTP routes, API discovery and the tables
//! of `kubectl get` are all built from this list.
//!
//! This file has only the look-ups. The types are in `info.rs`, and the kinds are defined in the other files of
//! `kinds/`.

pub use super::info::{Column, Kind, KindInfo, Subresource};
use kagero_store::View;

use super::unstored::UNSTORED;
use crate::custom;
use crate::kinds;

/// A resource that a request names: either built-in or custom.
#[derive(Clone, Debug)]
pub enum AnyKind {
    /// A built-in resource, which every cluster serves.
    BuiltIn(&'static Kind),
    /// A custom resource, which is served as long as its CustomResourceDefinition exists.
    Custom(custom::Resource),
}

impl AnyKind {
    /// Finds a resource by the parts of its URL. Custom resources are looked up in `view`, a snapshot of the store.
    pub fn find(view: &View, group: &str, version: &str, plural: &str) -> Option<Self> {
        let built_in = find(group, version, plural).map(Self::BuiltIn);
        built_in.or_else(|| custom::find(view, group, version, plural).map(Self::Custom))
    }

    /// Finds the resource whose objects have this `apiVersion` and `kind`.
    pub fn find_by_kind(view: &View, api_version: &str, kind: &str) -> Option<Self> {
        let is_match = |found: &Self| {
            let info = found.info();
            info.kind == kind && info.api_version() == api_version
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

    /// Estimates the work of decoding a stored object for a client, as a number of bytes to process. For a custom
    /// resource, the result can be larger than `stored_bytes`, for example because defaults are added.
    pub fn decode_work_bytes(&self, stored_bytes: usize) -> usize {
        match self {
            Self::BuiltIn(_) => stored_bytes,
            Self::Custom(resource) => resource.decode_work_bytes(stored_bytes),
        }
    }

    /// The resource's names, verbs, table columns and rules for writing.
    pub fn info(&self) -> KindInfo<'_> {
        match self {
            Self::BuiltIn(kind) => **kind,
            Self::Custom(resource) => resource.info(),
        }
    }
}

/// All built-in kinds that are stored, in the order in which API discovery lists them.
pub fn kinds() -> &'static [Kind] {
    kinds::ALL
}

/// All built-in kinds: first the stored kinds, then the kinds that are served but never stored.
pub fn served() -> impl Iterator<Item = &'static Kind> {
    kinds().iter().chain(UNSTORED)
}

/// Whether objects of this kind are never stored, such as `SelfSubjectAccessReview`.
pub fn is_unstored(kind: &Kind) -> bool {
    UNSTORED.iter().any(|unstored| std::ptr::eq(unstored, kind))
}

/// Finds a stored built-in kind by the parts of its URL.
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
    fn kinds_are_found_by_their_url() {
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
    fn plural_singular_and_short_names_are_unique_across_kinds() {
        let mut names = std::collections::BTreeSet::new();
        // A kind with `translate_stored` is another version of an existing kind, and has the same names.
        for kind in kinds()
            .iter()
            .filter(|kind| kind.rules.translate_stored.is_none())
        {
            let mut kind_names = std::collections::BTreeSet::from([kind.plural, kind.singular]);
            kind_names.extend(kind.short_names);
            for name in kind_names {
                assert!(names.insert(name), "{name} is used by two kinds");
            }
        }
    }
}
