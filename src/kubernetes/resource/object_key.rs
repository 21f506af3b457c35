//! [`ObjectKey`]: identifies an object among the objects of its kind.

use std::cmp::Ordering;
use std::fmt;

use serde::{Deserialize, Serialize};

/// An object's namespace ("" for cluster-scoped objects) and name.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ObjectKey {
    /// Namespace, "" if cluster-scoped.
    pub namespace: String,
    /// Name.
    pub name: String,
}

impl ObjectKey {
    /// Makes a key from its parts.
    pub fn new(namespace: impl Into<String>, name: impl Into<String>) -> Self {
        Self {
            namespace: namespace.into(),
            name: name.into(),
        }
    }
}

impl Ord for ObjectKey {
    fn cmp(&self, other: &Self) -> Ordering {
        // An empty string points to no memory, which makes `memcmp` very slow on processors with AVX-512.
        let compare = |a: &str, b: &str| {
            if a.is_empty() || b.is_empty() {
                a.len().cmp(&b.len())
            } else {
                a.cmp(b)
            }
        };
        compare(&self.namespace, &other.namespace).then_with(|| compare(&self.name, &other.name))
    }
}

impl PartialOrd for ObjectKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.namespace.is_empty() {
            return f.write_str(&self.name);
        }
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

impl fmt::Debug for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

/// Splits a store key `<kind_prefix>/<namespace>/<name>` into the prefix, which names the kind, and the object's key.
pub fn split_key(key: &str) -> Option<(&str, ObjectKey)> {
    let mut parts = key.splitn(3, '/');
    let (kind_prefix, namespace, name) = (parts.next()?, parts.next()?, parts.next()?);
    Some((kind_prefix, ObjectKey::new(namespace, name)))
}
