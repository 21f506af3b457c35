//! [`Partial`], an object of which only the metadata is decoded, like Kubernetes' `PartialObjectMetadata`.
//!
//! Controllers need only the metadata of ConfigMaps and Secrets, and nodes receive the JSON of these objects unchanged.
//! A `Partial` shares its JSON with the store, so the leader holds the data in memory only once. A newly elected leader
//! also spends no time on decoding the data.

use std::borrow::Cow;
use std::fmt;
use std::marker::PhantomData;
use std::sync::LazyLock;

use bytes::Bytes;
use k8s_openapi::Resource;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use memchr::memmem;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::pod_certificate::carrier;
use crate::schema::cursor::end_of_value;
use crate::schema::later;

/// An object of kind `T` as JSON, of which only the metadata is decoded.
pub struct Partial<T> {
    /// The decoded metadata.
    pub metadata: ObjectMeta,
    json: Bytes,
    kind: PhantomData<fn() -> T>,
}

impl<T> Partial<T> {
    /// The whole object as stored, without its resourceVersion.
    pub fn json(&self) -> &Bytes {
        &self.json
    }
}

impl<T> Clone for Partial<T> {
    fn clone(&self) -> Self {
        Self {
            metadata: self.metadata.clone(),
            json: self.json.clone(),
            kind: PhantomData,
        }
    }
}

impl<T> fmt::Debug for Partial<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut debug = f.debug_struct("Partial");
        debug.field("metadata", &self.metadata);
        debug.finish_non_exhaustive()
    }
}

impl<T: Resource> Resource for Partial<T> {
    const API_VERSION: &'static str = T::API_VERSION;
    const GROUP: &'static str = T::GROUP;
    const KIND: &'static str = T::KIND;
    const VERSION: &'static str = T::VERSION;
    const URL_PATH_SEGMENT: &'static str = T::URL_PATH_SEGMENT;
    type Scope = T::Scope;
}

/// A type in which the cache can hold objects.
pub trait Decode: Sized {
    /// Decodes an object from its stored JSON. Fields that this type does not have are ignored, and so is
    /// `managedFields`, which only the code that handles writes needs.
    fn decode(json: &Bytes) -> Result<Self, serde_json::Error>;
}

impl<T: DeserializeOwned + Clone> Decode for T {
    fn decode(json: &Bytes) -> Result<Self, serde_json::Error> {
        // The types of `k8s_openapi` would drop the fields of later versions. So these first get placeholders that the
        // types can hold.
        let json = hide_managed_fields(json);
        let json = later::insert_placeholders(&json);
        let decoded: Self = serde_json::from_slice(&carrier::insert_placeholders(&json))?;
        // Return a clone, because the vectors of a clone have no spare capacity. This saves about 3 KB for each pod:
        // decoding allocates room for at least four items in each `Vec`, and one `Container` takes more than 1 KB.
        Ok(decoded.clone())
    }
}

#[derive(Deserialize)]
struct OnlyMetadata {
    metadata: ObjectMeta,
}

impl<T> Decode for Partial<T> {
    fn decode(json: &Bytes) -> Result<Self, serde_json::Error> {
        let OnlyMetadata { metadata } = serde_json::from_slice(&hide_managed_fields(json))?;
        Ok(Self {
            metadata,
            json: json.clone(),
            kind: PhantomData,
        })
    }
}

/// Replaces `managedFields` in a stored object by an unknown field, which the decoder skips. Decoded, it may take a
/// hundred times the size of its text. Labels, annotations and strings do not match: their values are not lists, and
/// quotes inside of strings are escaped.
pub fn hide_managed_fields(json: &[u8]) -> Cow<'_, [u8]> {
    static FIELD: LazyLock<memmem::Finder<'_>> =
        LazyLock::new(|| memmem::Finder::new(br#""managedFields":["#));
    let (mut hidden, mut rest) = (Vec::new(), json);
    while let Some(start) = FIELD.find(rest) {
        hidden.reserve(rest.len());
        hidden.extend_from_slice(&rest[..start]);
        hidden.extend_from_slice(br#""_":0"#);
        rest = &rest[end_of_value(rest, start + FIELD.needle().len() - 1)..];
    }
    if hidden.is_empty() {
        return Cow::Borrowed(json);
    }
    hidden.extend_from_slice(rest);
    Cow::Owned(hidden)
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::{ConfigMap, Pod};
    use serde_json::json;

    use super::super::CachedRevision;
    use super::*;

    /// Regression test: the leader decoded `managedFields`, only to drop them. These are too deep for
    /// serde_json to decode.
    #[test]
    fn managed_fields_are_not_decoded() {
        let deep = (0..200).fold(json!({}), |inner, _| json!({ "f:a": inner }));
        let metadata = json!({"name": "a", "managedFields": [{"fieldsV1": deep}]});
        let json = Bytes::from(json!({ "metadata": metadata }).to_string());
        let decoded = [
            Pod::decode(&json).unwrap().metadata,
            Partial::<ConfigMap>::decode(&json).unwrap().metadata,
            CachedRevision::decode(&json).unwrap().metadata,
        ];
        for metadata in decoded {
            assert_eq!(json!(metadata), json!({"name": "a"}));
        }
    }
}
