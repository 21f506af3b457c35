//! The record of the images that have failed in a tenant. No tenant takes one until a user removes it.

use anyhow::Context;
use jiff::Timestamp;
use kagero_apply::Api;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::objects::{CONFIG_MAPS, Objects};
use crate::record::Name;
use crate::resolve::version;
use crate::{digest, text};

const NAMESPACE: &str = "kube-system";
/// The ConfigMap has a key for each image.
const NAME: &str = "kagero-failed-images";
/// The oldest goes first.
pub const ENTRIES_MAX: usize = 32;
const CAUSE_CHARS_MAX: usize = 500;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failed {
    pub image: String,
    pub tenant: String,
    pub cause: String,
    pub time: Timestamp,
}

impl Failed {
    pub async fn read(api: &dyn Api, image: &str) -> anyhow::Result<Option<Self>> {
        let record = objects(api).get(CONFIG_MAPS, NAME).await?;
        let key = key(image);
        let entry = record.as_ref().and_then(|it| it["data"][&key].as_str());
        entry
            .map(serde_json::from_str)
            .transpose()
            .with_context(|| {
                format!("cannot read the key {key} of the ConfigMap {NAMESPACE}/{NAME}; remove it")
            })
    }

    /// Stores it, unless its image has failed before.
    pub async fn store(&self, api: &dyn Api) -> anyhow::Result<()> {
        let own = objects(api);
        let empty = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": NAME}});
        own.ensure(CONFIG_MAPS, empty).await?;
        let record = own.get(CONFIG_MAPS, NAME).await?.unwrap_or_default();
        if let Some(data) = self.patch(&record["data"]) {
            own.merge(CONFIG_MAPS, NAME, json!({"data": data})).await?;
        }
        Ok(())
    }

    /// What adds it to the record's `data`, and makes room.
    pub fn patch(&self, data: &Value) -> Option<Map<String, Value>> {
        let key = key(&self.image);
        if !data[&key].is_null() {
            return None;
        }
        let time = |entry| Some(serde_json::from_str::<Self>(text(entry)).ok()?.time);
        let entries = data.as_object().into_iter().flatten();
        let mut by_age: Vec<_> = entries.map(|(key, it)| (time(it), key)).collect();
        by_age.sort();
        let oldest = by_age.into_iter().rev().skip(ENTRIES_MAX - 1);
        let mut patch: Map<_, _> = oldest.map(|it| (it.1.clone(), Value::Null)).collect();
        let short = Self {
            cause: self.cause.chars().take(CAUSE_CHARS_MAX).collect(),
            ..self.clone()
        };
        patch.insert(key, json!(short).to_string().into());
        Some(patch)
    }

    /// Lets tenants try the image again.
    pub async fn forget(api: &dyn Api, image: &str) -> anyhow::Result<()> {
        let (own, patch) = (objects(api), json!({"data": {key(image): null}}));
        match own.merge(CONFIG_MAPS, NAME, patch).await {
            Err(status) if status.code != 404 => Err(status)
                .with_context(|| format!("--retry: changing the ConfigMap {NAMESPACE}/{NAME}")),
            _ => Ok(()),
        }
    }

    /// Why `name` does not get the image, which it knows as `image`.
    pub fn refusal(&self, name: &Name, image: &str) -> String {
        let Self { tenant, cause, .. } = self;
        format!(
            "{image} has failed in the tenant {tenant}: {cause}. Name another image, or try it again with `kagero tenant upgrade \
             {name} --image {image} --retry`"
        )
    }
}

fn objects(api: &dyn Api) -> Objects<'_> {
    Objects {
        api,
        namespace: NAMESPACE.to_owned(),
    }
}

fn key(image: &str) -> String {
    digest(&json!(version::identity(image)))
}
