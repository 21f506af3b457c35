//! Secrets that may live in a repository. Only the values are encrypted:
//!
//! ```yaml
//! apiVersion: kagero.dev/v1
//! kind: SealedSecret
//! metadata: {name: db, namespace: shop}
//! sealedData:
//!   password: a2FnZXJvIHNlYWxlZCAxC…
//! ```
//!
//! Each value is a [`SealedObject`] of one piece, whose path is the namespace, the name and the key. Its salt is derived
//! from the cluster's secret, the path and the value. So no key of AES encrypts two different texts, and a value that
//! is sealed again keeps its line.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kagero_resource::request::names::{config_key_error, dns_label_error, dns_subdomain_error};
use kagero_trust::ClusterSecret;
use kagero_trust::sealed_object::{HEADER_BYTES, OpenError, PIECE_BYTES, SealedObject, SealingKey};
use serde_json::{Map, Value, json};

use crate::api::{take, text};
use crate::set::{reference_of, remove_cluster_metadata};

/// The label of an opened Secret: the fingerprint of the oldest cluster secret that its file needs.
pub const SEALED_WITH_LABEL: &str = "kagero.dev/sealed-with";

const API_VERSION: &str = "kagero.dev/v1";
const KIND: &str = "SealedSecret";

/// Why a document cannot be sealed or opened. The text never contains a value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SealError(String);

/// Whether a document is a sealed Secret.
pub fn is_sealed(document: &Value) -> bool {
    document["apiVersion"] == API_VERSION && document["kind"] == KIND
}

/// Seals a Secret with the newest secret. A sealed one is sealed again, with the plain values that were added to it.
pub fn seal(document: &Value, secret: &ClusterSecret) -> Result<Value, SealError> {
    let parts = Parts::read(document, secret).map_err(SealError)?;
    let mut sealed = parts.document(API_VERSION, KIND);
    for (key, value) in &parts.values {
        let value = seal_value(&parts.path(key), value, secret);
        sealed["sealedData"][key] = STANDARD.encode(value).into();
    }
    Ok(sealed)
}

/// Seals one value with the newest secret. Equal arguments give equal bytes.
pub fn seal_value(path: &str, value: &[u8], secret: &ClusterSecret) -> Vec<u8> {
    let salt = secret.derive(&format!("salt of {path} {}", STANDARD.encode(value)));
    let (header, mut object) = SealedObject::create(secret, path, salt);
    let mut piece = value.to_vec();
    object.seal_piece(&mut piece, true);
    [header, piece].concat()
}

/// Opens the result of [`seal_value`], if one of `keys` has sealed it.
pub fn open_value(path: &str, sealed: &[u8], keys: &[SealingKey]) -> Result<Vec<u8>, OpenError> {
    let (header, piece) = sealed
        .split_at_checked(HEADER_BYTES)
        .ok_or(OpenError::Changed)?;
    let mut object = SealedObject::open_with(keys, path, header)?;
    Ok(object.open_piece(&mut piece.to_vec(), true)?.to_vec())
}

/// Opens a sealed Secret for the cluster.
pub fn open(document: &Value, secret: &ClusterSecret) -> Result<Value, SealError> {
    if !document["data"].is_null() || !document["stringData"].is_null() {
        return Err(SealError(
            "it has values that are not sealed; run `kagero seal --in-place` on the file"
                .to_owned(),
        ));
    }
    let parts = Parts::read(document, secret).map_err(SealError)?;
    let mut opened = parts.document("v1", "Secret");
    opened["metadata"]["labels"][SEALED_WITH_LABEL] =
        secret.split()[parts.oldest_secret].fingerprint().into();
    for (key, value) in &parts.values {
        opened["data"][key] = STANDARD.encode(value).into();
    }
    Ok(opened)
}

/// Opens a sealed Secret for a person: values that are plain text go into `stringData`.
pub fn open_as_text(document: &Value, secret: &ClusterSecret) -> Result<Value, SealError> {
    let parts = Parts::read(document, secret).map_err(SealError)?;
    let mut opened = parts.document("v1", "Secret");
    let is_plain = |byte: &u8| matches!(byte, b'\n' | b' '..=b'~');
    for (key, value) in &parts.values {
        if value.iter().all(is_plain) {
            opened["stringData"][key] = String::from_utf8_lossy(value).into();
        } else {
            opened["data"][key] = STANDARD.encode(value).into();
        }
    }
    Ok(opened)
}

/// A Secret, sealed or not, with its values taken out.
struct Parts {
    readable: Value,
    values: BTreeMap<String, Vec<u8>>,
    /// An index into [`ClusterSecret::split`].
    oldest_secret: usize,
}

impl Parts {
    fn read(document: &Value, secret: &ClusterSecret) -> Result<Self, String> {
        let mut parts = Self {
            readable: readable_part(document)?,
            values: BTreeMap::new(),
            oldest_secret: 0,
        };
        for (key, value) in entries(document, "sealedData")? {
            let sealed = decode(value).ok_or(OpenError::Changed);
            sealed.and_then(|sealed| parts.open_value(key, &sealed, secret)).map_err(|error| match error {
                OpenError::Secret(other) => format!(
                    "sealedData.{key} was sealed with another cluster secret ({}, not {}); seal the Secret again",
                    other.escape_debug(),
                    secret.fingerprint()
                ),
                OpenError::NotEncrypted | OpenError::Changed => format!(
                    "sealedData.{key} is damaged, or was sealed under another name, namespace or key; undo the edit, or seal the Secret again"
                ),
            })?;
        }
        for (key, value) in entries(document, "data")? {
            let bytes = decode(value).ok_or_else(|| {
                format!("data.{key} is not base64; plain text belongs in stringData")
            })?;
            parts.values.insert(key.to_owned(), bytes);
        }
        for (key, value) in entries(document, "stringData")? {
            parts.values.insert(key.to_owned(), value.into());
        }
        if parts.values.values().map(Vec::len).sum::<usize>() > PIECE_BYTES {
            return Err(format!(
                "a Secret holds at most {PIECE_BYTES} bytes; split it"
            ));
        }
        Ok(parts)
    }

    fn open_value(
        &mut self,
        key: &str,
        sealed: &[u8],
        secret: &ClusterSecret,
    ) -> Result<(), OpenError> {
        let path = self.path(key);
        let value = open_value(&path, sealed, &SealingKey::all(secret))?;
        self.values.insert(key.to_owned(), value);
        let newer = secret
            .split()
            .into_iter()
            .take_while(|one| SealedObject::open(one, &path, sealed).is_err());
        self.oldest_secret = self.oldest_secret.max(newer.count());
        Ok(())
    }

    fn path(&self, key: &str) -> String {
        let metadata = &self.readable["metadata"];
        let namespace = metadata["namespace"].as_str().unwrap_or("default");
        json!([KIND, namespace, metadata["name"], key]).to_string()
    }

    fn document(&self, api_version: &str, kind: &str) -> Value {
        let mut document = self.readable.clone();
        document["apiVersion"] = api_version.into();
        document["kind"] = kind.into();
        document
    }
}

/// All but the values. Unknown fields are refused and not named, because a mistake in indentation puts values there.
fn readable_part(document: &Value) -> Result<Value, String> {
    let reference = reference_of(document)?;
    if reference.built_in_kind() != "Secret" && !is_sealed(document) {
        return Err("expected a Secret; keep other objects in another file".to_owned());
    }
    if let Some(error) = dns_subdomain_error(&reference.name) {
        return Err(format!("metadata.name: {error}"));
    }
    if let Some(error) = document["metadata"]["namespace"]
        .as_str()
        .and_then(dns_label_error)
    {
        return Err(format!("metadata.namespace: {error}"));
    }
    require_only(
        document,
        "the Secret",
        &[
            "apiVersion",
            "kind",
            "metadata",
            "type",
            "immutable",
            "data",
            "stringData",
            "sealedData",
        ],
    )?;
    let mut readable = document.clone();
    for field in ["data", "stringData", "sealedData"] {
        take(&mut readable, field);
    }
    let metadata = &mut readable["metadata"];
    remove_cluster_metadata(metadata);
    require_only(
        metadata,
        "metadata",
        &["name", "namespace", "labels", "annotations"],
    )?;
    take(&mut metadata["labels"], SEALED_WITH_LABEL);
    for field in ["labels", "annotations"] {
        match metadata[field].as_object().filter(|map| !map.is_empty()) {
            None => drop(take(metadata, field)),
            Some(map) if map.values().all(Value::is_string) => {}
            Some(_) => {
                return Err(format!(
                    "metadata.{field} has a value that is no text; check quotes and indentation"
                ));
            }
        }
    }
    Ok(readable)
}

fn require_only(object: &Value, place: &str, known: &[&str]) -> Result<(), String> {
    if object
        .as_object()
        .into_iter()
        .flat_map(Map::keys)
        .all(|field| known.contains(&field.as_str()))
    {
        return Ok(());
    }
    Err(format!(
        "{place} has an unknown field; expected only {}",
        known.join(", ")
    ))
}

fn entries<'a>(document: &'a Value, field: &str) -> Result<Vec<(&'a str, &'a str)>, String> {
    let map = match &document[field] {
        Value::Null => return Ok(Vec::new()),
        Value::Object(map) => map,
        _ => return Err(format!("{field} is no map; write `key: value` lines")),
    };
    let entries = map.iter().map(|(key, value)| match config_key_error(key) {
        // Without a space after the colon, the value is part of the key.
        Some(error) => Err(format!("{field} has an invalid key: {error}")),
        None if value.is_string() => Ok((key.as_str(), text(value))),
        // `password: #x` is a comment, and `{a: b,c}` has the key `c`.
        None if value.is_null() => Err(format!(
            "{field} has a key without a value; put each value in quotes"
        )),
        None => Err(format!("{field}.{key} is no text; put it in quotes")),
    });
    entries.collect()
}

/// Decodes base64 that may be broken into lines.
fn decode(base64: &str) -> Option<Vec<u8>> {
    STANDARD
        .decode(base64.split_ascii_whitespace().collect::<String>())
        .ok()
}
