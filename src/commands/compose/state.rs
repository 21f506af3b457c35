//! [`State`]: what a project remembers. It is in a ConfigMap beside the project's objects, which outlives `down`.

use std::collections::BTreeMap;

use anyhow::Context;
use kagero_records::image_facts::ImageFacts;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::json::{key, text};
use crate::namespace::Namespace;
use crate::origin::Origins;
use crate::translate::Home;

pub const NAME: &str = "kagero-compose-state";
const KEY: &str = "state.json";

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct State {
    pub home: Home,
    pub origins: Origins,
    /// Whether a service has ever mounted a path of the home, which may thus have its data.
    pub has_paths: bool,
    /// Whether the user has declined a level that the project can do without.
    pub has_declined: bool,
    /// The images as they were pulled last, by the names that the services use.
    pub images: BTreeMap<String, ImageFacts>,
}

impl State {
    /// `contents` are the namespace's objects.
    pub fn read(contents: &[Value]) -> anyhow::Result<Self> {
        let Some(object) = find(contents) else {
            return Ok(Self::default());
        };
        serde_json::from_str(text(&object["data"][KEY])).with_context(|| {
            format!("the ConfigMap {NAME} is damaged; delete it, and name the node that has the data with `up --home`")
        })
    }

    /// Fails if another command has changed the state since `contents` were read.
    pub async fn write(&self, namespace: &Namespace, contents: &[Value]) -> anyhow::Result<()> {
        if *self == Self::read(contents)? {
            return Ok(());
        }
        let data = json!({KEY: serde_json::to_string_pretty(self)?});
        let (client, path) = (&namespace.client, namespace.path("api/v1", "configmaps"));
        let written = if let Some(mut object) = find(contents).cloned() {
            (object["apiVersion"], object["data"]) = ("v1".into(), data);
            client.put(&format!("{path}/{NAME}"), &object).await
        } else {
            let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": NAME}, "data": data});
            client.post(&path, &object).await
        };
        written.context("recording the project's home and images; if another command did so meanwhile, try again")?;
        Ok(())
    }
}

pub fn find(contents: &[Value]) -> Option<&Value> {
    let mut objects = contents.iter();
    objects.find(|object| key(object) == ("ConfigMap", NAME))
}
