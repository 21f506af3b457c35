//! The OpenAPI v3 documents of the built-in kinds. Each is built at its first request and then cached, so that many
//! slow clients share the same bytes.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;

use bytes::Bytes;
use kagero_resource::discovery::openapi::{self, Served};
use kagero_resource::kinds::registry;
use serde_json::Value;

use super::descriptions;

/// The index, and the documents that have been built so far.
#[derive(Default)]
pub(crate) struct Documents {
    index: OnceCell<Index>,
    cache: RefCell<BTreeMap<String, Bytes>>,
}

/// The list of documents.
pub(crate) struct Index {
    /// The response body of `/openapi/v3`.
    pub(crate) body: Bytes,
    /// The hash of each document, by the document's path (`api/v1` or `apis/<group>/<version>`). The hash is part of
    /// the document's URL.
    pub(crate) hashes: BTreeMap<String, String>,
}

impl Documents {
    /// The list of documents. The list is built only once, because all built-in schemas must be hashed for each group
    /// version.
    pub(crate) fn index(&self) -> &Index {
        self.index.get_or_init(|| {
            let value = openapi::index(&served_kinds());
            let paths = value["paths"].as_object().into_iter().flatten();
            let path_and_hash = |(path, entry): (&String, &Value)| {
                let url = entry["serverRelativeURL"].as_str()?;
                // The URL ends with `?hash=<hash>`.
                Some((path.clone(), url.rsplit('=').next()?.to_owned()))
            };
            Index {
                hashes: paths.filter_map(path_and_hash).collect(),
                body: Bytes::from(value.to_string()),
            }
        })
    }

    /// Returns a cached document.
    pub(crate) fn get(&self, path: &str) -> Option<Bytes> {
        self.cache.borrow().get(path).cloned()
    }

    /// Caches a document, unless another request has already done so. Returns the cached document.
    pub(crate) fn insert(&self, path: &str, document: Vec<u8>) -> Bytes {
        let mut cache = self.cache.borrow_mut();
        let entry = cache.entry(path.to_owned());
        entry.or_insert_with(|| document.into()).clone()
    }
}

/// Builds the JSON document for a path such as `apis/apps/v1`. This takes tens of milliseconds.
pub(crate) fn build(path: &str) -> Option<Vec<u8>> {
    let (group, version) = match path.split('/').collect::<Vec<_>>()[..] {
        ["api", version] => ("", version),
        ["apis", group, version] if !group.is_empty() => (group, version),
        _ => return None,
    };
    let mut document = openapi::document(&served_kinds(), group, version)?;
    descriptions::add(&mut document);
    Some(document.to_string().into_bytes())
}

/// The built-in kinds that the API serves, in the form that the module `openapi` needs.
pub(crate) fn served_kinds() -> Vec<Served<'static>> {
    let to_served = |kind: &'static registry::Kind| Served {
        no_effect_reason: kind.no_effect_reason(),
        ..Served::of(kind)
    };
    registry::kinds().iter().map(to_served).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_document_in_the_index_can_be_built() {
        let documents = Documents::default();
        let paths: Vec<&String> = documents.index().hashes.keys().collect();
        assert!(paths.contains(&&"api/v1".to_owned()), "{paths:?}");
        for path in paths {
            assert!(build(path).is_some(), "{path}");
        }
        for path in ["apis//v1", "api/v1/", "api/v2", "api", "", "apis/apps"] {
            assert!(build(path).is_none(), "{path}");
        }
    }
}
