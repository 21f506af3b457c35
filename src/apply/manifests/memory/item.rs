//! [`Item`]: one Secret of the memory. Its key `about` has JSON, and its key `content` has JSON in gzip.

use std::io::Read;
use std::sync::{Arc, OnceLock};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use flate2::Compression;
use flate2::read::{GzDecoder, GzEncoder};
use kagero_resource::{ResourceName, Status, Verb};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::api::{self, Api, text};
use crate::manifests::MARKER_NAMESPACE;

/// Says what a Secret stores.
const LABEL: &str = "apply.kagero.dev/stored";
/// For both keys. A Secret holds 1 MiB.
const PACKED_BYTES_MAX: usize = 1_000_000;
/// More than three runs may print.
const UNPACKED_BYTES_MAX: u64 = 256 << 20;

pub(super) struct Item<A, C> {
    pub(super) name: String,
    pub(super) about: A,
    secret: Value,
    content: OnceLock<Option<Arc<C>>>,
}

/// The Secrets that may be items, the oldest first.
pub(super) async fn list(api: &dyn Api) -> Result<Vec<Value>, Status> {
    let mut all = api.list(&secrets(), MARKER_NAMESPACE).await?;
    all.sort_by_key(|it| text(&it["metadata"]["resourceVersion"]).parse::<u64>().ok());
    Ok(all)
}

impl<A: Serialize + DeserializeOwned, C: Serialize + DeserializeOwned> Item<A, C> {
    /// Leaves out a `content` that is too large.
    pub(super) fn new(label: &str, name: String, about: A, content: &C) -> Self {
        let [about_text, content] = [json!(about), json!(content)].map(|it| it.to_string());
        let mut data = json!({"about": STANDARD.encode(&about_text)});
        let mut packed = Vec::new();
        GzEncoder::new(content.as_bytes(), Compression::default())
            .read_to_end(&mut packed)
            .expect("memory can be read");
        if about_text.len() + packed.len() <= PACKED_BYTES_MAX {
            data["content"] = STANDARD.encode(packed).into();
        }
        let metadata = json!({"name": name, "labels": {LABEL: label}});
        Self {
            name,
            about,
            secret: json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data}),
            content: OnceLock::new(),
        }
    }

    /// One that cannot be read counts as absent, and is overwritten when it is needed.
    pub(super) fn among(secrets: &[Value], label: &str) -> Vec<Self> {
        let read = |secret: &Value| {
            let about = STANDARD.decode(text(&secret["data"]["about"])).ok()?;
            Some(Self {
                name: text(&secret["metadata"]["name"]).to_owned(),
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
        self.secret["data"]["content"].is_string()
    }

    pub(super) fn content(&self) -> Option<&Arc<C>> {
        let unpack = || {
            let packed = STANDARD
                .decode(text(&self.secret["data"]["content"]))
                .ok()?;
            let (mut reader, mut plain) = (
                GzDecoder::new(&*packed).take(UNPACKED_BYTES_MAX),
                Vec::new(),
            );
            reader.read_to_end(&mut plain).ok()?;
            serde_json::from_slice(&plain).ok().map(Arc::new)
        };
        self.content.get_or_init(unpack).as_ref()
    }

    /// Writes nothing if it is among the `stored` ones.
    pub(super) async fn save(&self, api: &dyn Api, stored: &[Self]) -> Result<(), Status> {
        let is_same = |it: &Self| it.name == self.name && it.secret["data"] == self.secret["data"];
        if stored.iter().any(is_same) {
            return Ok(());
        }
        let exists = api.get(&secrets(), MARKER_NAMESPACE, &self.name).await?;
        let verb = match exists {
            Some(_) => Verb::Update(self.secret.clone()),
            None => Verb::Create(self.secret.clone()),
        };
        let request = api::request(&secrets(), MARKER_NAMESPACE, &self.name, verb);
        api.write(request).await.map(drop)
    }

    /// Spares one that has been written since it was read.
    pub(super) async fn delete(&self, api: &dyn Api) -> Result<(), Status> {
        let version = self.secret["metadata"]["resourceVersion"].as_str();
        let verb = api::deletion(kagero_resource::Precondition {
            uid: None,
            resource_version: version.map(str::to_owned),
        });
        let request = api::request(&secrets(), MARKER_NAMESPACE, &self.name, verb);
        match api::delete(api, request).await {
            Err(status) if status.code == 409 => Ok(()),
            result => result,
        }
    }
}

fn secrets() -> ResourceName {
    ResourceName::new("", "v1", "secrets")
}
