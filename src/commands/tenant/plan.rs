//! [`Plan`]: the members' settings, variables and files.
//!
//! Each plan is a Secret that is named after its content and never changes. So a member that restarts during a rollout
//! keeps the plan that it had.

use std::collections::BTreeMap;

use anyhow::{Context, bail};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use kagero_records::tenants::Spec;
use kagero_settings::Roles;
use serde_json::{Map, Value, json};

use crate::add_ons::Files;
use crate::objects::Objects;
use crate::record::secret_data;

pub const CONFIG: &str = "config.yaml";
const MANIFEST_PREFIX: &str = "manifest.";
pub const VARIABLE_PREFIX: &str = "env.";
pub const FILE_PREFIX: &str = "file.";
/// The settings that only workers get.
const WORKERS_CONFIG: &str = "workers.yaml";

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
    pub async fn read(own: &Objects<'_>, name: &str) -> anyhow::Result<Self> {
        let data = secret_data(own, name)
            .await?
            .context("it is gone: restore it from the host's backup");
        data.and_then(Self::from_data)
            .with_context(|| format!("the Secret {}/{name}", own.namespace))
    }

    /// The variables, files and manifests that a spec names.
    pub async fn read_inputs(own: &Objects<'_>, spec: &Spec) -> anyhow::Result<Self> {
        let Some(name) = &spec.secret_name else {
            return Ok(Self::default());
        };
        let origin = || format!("secretName: the Secret {}/{name}", own.namespace);
        let data = secret_data(own, name).await?.context("it does not exist");
        data.and_then(Self::from_inputs).with_context(origin)
    }

    pub fn from_inputs(data: BTreeMap<String, String>) -> anyhow::Result<Self> {
        for key in data
            .keys()
            .filter(|key| ![CONFIG, WORKERS_CONFIG].contains(&key.as_str()))
        {
            match (
                key.strip_prefix(VARIABLE_PREFIX),
                key.strip_prefix(FILE_PREFIX),
            ) {
                (Some(name), _) if name.starts_with("KAGERO_") => {
                    bail!("{key} is a setting; put it into the spec's settings")
                }
                (_, Some(CONFIG | crate::record::SECRET)) => {
                    bail!("{key}: members have a file of that name; rename it")
                }
                (None, None) if !key.starts_with(MANIFEST_PREFIX) => {
                    bail!("{key}: expected env.NAME or file.NAME")
                }
                _ => {}
            }
        }
        Ok(Self {
            settings: Map::new(),
            ..Self::from_data(data)?
        })
    }

    pub fn has_inputs(&self) -> bool {
        !(self.variables.is_empty() && self.files.is_empty() && self.manifests.is_empty())
    }

    pub fn name(&self) -> String {
        format!("plan-{}", crate::digest(&json!(self.to_data())))
    }

    pub fn to_data(&self) -> BTreeMap<String, String> {
        let all = self.settings.clone().into_iter();
        let (of_workers, of_members): (Map<_, _>, Map<_, _>) =
            all.partition(|(key, _)| roles_of(key) == Some(Roles::Workers));
        let mut data = BTreeMap::from([(CONFIG.to_owned(), json!(of_members).to_string())]);
        if !of_workers.is_empty() {
            data.insert(WORKERS_CONFIG.to_owned(), json!(of_workers).to_string());
        }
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
        let mut settings = Map::new();
        for text in [CONFIG, WORKERS_CONFIG]
            .into_iter()
            .filter_map(|key| data.get(key))
        {
            settings.append(&mut serde_json::from_str(text)?);
        }
        Ok(Self {
            settings,
            variables: part(VARIABLE_PREFIX),
            files: part(FILE_PREFIX),
            manifests,
        })
    }

    pub fn worker_settings(&self) -> Map<String, Value> {
        let mut settings = self.settings.clone();
        settings.retain(|key, _| matches!(roles_of(key), Some(Roles::Workers | Roles::Both)));
        settings
    }
}

/// Which nodes get a setting; `None` if a tenant cannot choose it. Members get one that this release lacks, because their
/// image may be newer.
pub fn roles_of(setting: &str) -> Option<Roles> {
    kagero_settings::find(setting).map_or(Some(Roles::Members), |row| row.in_tenants)
}

/// The values of a setting that is a list, or a text with commas.
pub fn list<'a>(settings: &'a Map<String, Value>, key: &str) -> Vec<&'a str> {
    match settings.get(key) {
        Some(Value::Array(values)) => values.iter().map(crate::text).collect(),
        Some(Value::String(values)) => values.split(',').map(str::trim).collect(),
        _ => Vec::new(),
    }
}
