//! [`Plan`]: the members' settings, variables and files.
//!
//! Each plan is a Secret that is named after its content and never changes. So a member that restarts during a rollout
//! keeps the plan that it had.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use serde_json::{Map, Value, json};

use crate::add_ons::Files;

pub const CONFIG: &str = "config.yaml";
const MANIFEST_PREFIX: &str = "manifest.";
pub const VARIABLE_PREFIX: &str = "env.";
pub const FILE_PREFIX: &str = "file.";
/// The settings in which workers must agree with the members, or which only workers use.
const WORKER_SETTINGS: [&str; 7] = [
    "pod-cidr",
    "service-cidr",
    "pod-network",
    "load-balancer-range",
    "registry-mirrors",
    "registry-port",
    "ingress-trusted-proxies",
];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    pub settings: Map<String, Value>,
    pub variables: BTreeMap<String, String>,
    pub files: BTreeMap<String, String>,
    pub manifests: Files,
}

/// The key of a manifest in the plan's Secret.
pub fn manifest_key(path: &str) -> String {
    format!("{MANIFEST_PREFIX}{}", BASE64_URL_SAFE_NO_PAD.encode(path))
}

impl Plan {
    pub fn name(&self) -> String {
        format!("plan-{}", crate::digest(&json!(self.to_data())))
    }

    pub fn to_data(&self) -> BTreeMap<String, String> {
        let mut data = BTreeMap::from([(CONFIG.to_owned(), json!(self.settings).to_string())]);
        for (path, text) in &self.manifests {
            data.insert(manifest_key(path), text.clone());
        }
        for (prefix, part) in [
            (VARIABLE_PREFIX, &self.variables),
            (FILE_PREFIX, &self.files),
        ] {
            data.extend(
                part.iter()
                    .map(|(key, value)| (format!("{prefix}{key}"), value.clone())),
            );
        }
        data
    }

    pub fn from_data(data: BTreeMap<String, String>) -> anyhow::Result<Self> {
        let part = |prefix: &str| -> BTreeMap<String, String> {
            let entries = data.iter();
            entries
                .filter_map(|(key, value)| {
                    Some((key.strip_prefix(prefix)?.to_owned(), value.clone()))
                })
                .collect()
        };
        let mut manifests = Files::new();
        for (key, text) in part(MANIFEST_PREFIX) {
            manifests.insert(
                String::from_utf8(BASE64_URL_SAFE_NO_PAD.decode(key)?)?,
                text,
            );
        }
        Ok(Self {
            settings: serde_json::from_str(data.get(CONFIG).map_or("", String::as_str))?,
            variables: part(VARIABLE_PREFIX),
            files: part(FILE_PREFIX),
            manifests,
        })
    }

    pub fn worker_settings(&self) -> Map<String, Value> {
        let mut settings = self.settings.clone();
        settings.retain(|key, _| WORKER_SETTINGS.contains(&key.as_str()));
        settings
    }

    /// The values of a setting that is a list, or a text with commas.
    pub fn list(&self, key: &str) -> Vec<&str> {
        match self.settings.get(key) {
            Some(Value::Array(values)) => values.iter().map(crate::text).collect(),
            Some(Value::String(values)) => values.split(',').map(str::trim).collect(),
            _ => Vec::new(),
        }
    }
}
