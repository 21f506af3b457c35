//! [`Item`]: one Secret of the memory. Its key `about` has JSON, and its key `content` has JSON in gzip.
//!
//! Larger content is in further Secrets, which the key `pieces` names. They are written first, and named after their
//! content, so an item changes in one write.

use std::collections::BTreeSet;
use std::io::Read;
use std::sync::{Arc, OnceLock};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use flate2::Compression;
use flate2::read::{GzDecoder, GzEncoder};
use kagero_resource::{ResourceName, Status, Verb};
use kagero_trust::short_digest;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::api::{self, Api, text};
use crate::manifests::MARKER_NAMESPACE;

/// Says what a Secret stores.
const LABEL: &str = "apply.kagero.dev/stored";
const PIECE: &str = "piece";
/// For all keys. A Secret holds 1 MiB.
const PACKED_BYTES_MAX: usize = 1_000_000;
/// More than three runs may print.
const UNPACKED_BYTES_MAX: u64 = 256 << 20;

pub(super) struct Item<A, C> {
    pub(super) name: String,
    pub(super) about: A,
    secret: Value,
    /// `None` if one is missing.
    pieces: Option<Vec<Value>>,
    content: OnceLock<Option<Arc<C>>>,
}

/// The Secrets that may be items, the oldest first.
pub(super) async fn list(api: &dyn Api) -> Result<Vec<Value>, Status> {
    let mut all = api.list(&secrets(), MARKER_NAMESPACE).await?;
    all.sort_by_key(|it| text(&it["metadata"]["resourceVersion"]).parse::<u64>().ok());
    Ok(all)
}

pub(super) fn is_piece(secret: &Value) -> bool {
    secret["metadata"]["labels"][LABEL] == PIECE
}

/// Deletes the pieces that no item names.
pub(super) async fn collect_pieces(api: &dyn Api) -> Result<(), Status> {
    let all = list(api).await?;
    let named: BTreeSet<_> = all.iter().flat_map(piece_names).collect();
    for piece in all.iter().filter(|it| is_piece(it)) {
        if !named.contains(name_of(piece)) {
            delete(api, piece).await?;
        }
    }
    Ok(())
}

impl<A: Serialize + DeserializeOwned, C: Serialize + DeserializeOwned> Item<A, C> {
    pub(super) fn new(label: &str, name: String, about: A, content: &C) -> Self {
        let [about_text, content] = [json!(about), json!(content)].map(|it| it.to_string());
        let mut data = json!({"about": STANDARD.encode(&about_text)});
        let mut packed = Vec::new();
        GzEncoder::new(content.as_bytes(), Compression::default())
            .read_to_end(&mut packed)
            .expect("memory can be read");
        let mut pieces = Vec::new();
        if about_text.len() + packed.len() <= PACKED_BYTES_MAX {
            data["content"] = STANDARD.encode(packed).into();
        } else {
            pieces.extend(packed.chunks(PACKED_BYTES_MAX).map(|bytes| {
                let name = format!("{name}-{:016x}", short_digest(bytes));
                secret(PIECE, &name, &json!({"content": STANDARD.encode(bytes)}))
            }));
            let names: Vec<_> = pieces.iter().map(name_of).collect();
            data["pieces"] = STANDARD.encode(names.join(" ")).into();
        }
        Self {
            secret: secret(label, &name, &data),
            pieces: Some(pieces),
            name,
            about,
            content: OnceLock::new(),
        }
    }

    /// One that cannot be read counts as absent, and is overwritten when it is needed.
    pub(super) fn among(secrets: &[Value], label: &str) -> Vec<Self> {
        let read = |secret: &Value| {
            let about = STANDARD.decode(text(&secret["data"]["about"])).ok()?;
            let find = |name: String| secrets.iter().find(|it| name_of(it) == name).cloned();
            Some(Self {
                name: name_of(secret).to_owned(),
                pieces: piece_names(secret).into_iter().map(find).collect(),
                about: serde_json::from_slice(&about).ok()?,
                secret: secret.clone(),
                content: OnceLock::new(),
            })
        };
        let is_labelled = |it: &&Value| it["metadata"]["labels"][LABEL] == label;
        secrets
            .iter()
            .filter(is_labelled)
            .filter_map(read)
            .collect()
    }

    pub(super) fn has_content(&self) -> bool {
        self.pieces.is_some()
    }

    pub(super) fn content(&self) -> Option<&Arc<C>> {
        let unpack = || {
            let mut packed = Vec::new();
            for secret in [&self.secret].into_iter().chain(self.pieces.as_ref()?) {
                let piece = text(&secret["data"]["content"]);
                STANDARD.decode_vec(piece, &mut packed).ok()?;
            }
            let (mut reader, mut plain) = (
                GzDecoder::new(&*packed).take(UNPACKED_BYTES_MAX),
                Vec::new(),
            );
            reader.read_to_end(&mut plain).ok()?;
            serde_json::from_slice(&plain).ok().map(Arc::new)
        };
        self.content.get_or_init(unpack).as_ref()
    }

    /// Writes nothing if it is among the `stored` ones. It is deleted with its `owners`, which may be null.
    pub(super) async fn save(
        &self,
        api: &dyn Api,
        stored: &[Self],
        owners: &Value,
    ) -> Result<(), Status> {
        let is_same = |it: &Self| {
            it.name == self.name
                && it.secret["data"] == self.secret["data"]
                && it.content().is_some()
        };
        if stored.iter().any(is_same) {
            return Ok(());
        }
        for secret in self.pieces.iter().flatten().chain([&self.secret]) {
            let (name, mut secret) = (name_of(secret), secret.clone());
            if !owners.is_null() {
                secret["metadata"]["ownerReferences"] = owners.clone();
            }
            let verb = match api.get(&secrets(), MARKER_NAMESPACE, name).await? {
                Some(_) => Verb::Update(secret),
                None => Verb::Create(secret),
            };
            api.write(api::request(&secrets(), MARKER_NAMESPACE, name, verb))
                .await?;
        }
        Ok(())
    }

    /// Leaves its pieces to [`collect_pieces`].
    pub(super) async fn delete(&self, api: &dyn Api) -> Result<(), Status> {
        delete(api, &self.secret).await
    }
}

/// Spares one that has been written since it was read.
async fn delete(api: &dyn Api, secret: &Value) -> Result<(), Status> {
    let version = secret["metadata"]["resourceVersion"].as_str();
    let verb = api::deletion(kagero_resource::Precondition {
        uid: None,
        resource_version: version.map(str::to_owned),
    });
    let request = api::request(&secrets(), MARKER_NAMESPACE, name_of(secret), verb);
    match api::delete(api, request).await {
        Err(status) if status.code == 409 => Ok(()),
        result => result,
    }
}

fn secret(label: &str, name: &str, data: &Value) -> Value {
    let metadata = json!({"name": name, "labels": {LABEL: label}});
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data})
}

fn name_of(secret: &Value) -> &str {
    text(&secret["metadata"]["name"])
}

fn piece_names(secret: &Value) -> Vec<String> {
    let names = STANDARD.decode(text(&secret["data"]["pieces"]));
    let names = String::from_utf8_lossy(&names.unwrap_or_default()).into_owned();
    names.split_whitespace().map(str::to_owned).collect()
}

fn secrets() -> ResourceName {
    ResourceName::new("", "v1", "secrets")
}
