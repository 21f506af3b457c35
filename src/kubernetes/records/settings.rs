//! What a cluster knows of its settings: each node's [`Report`], and the values that are [`Saved`] with the state.
//!
//! The saved values are the ConfigMap [`NAME`] in `kube-system`. Each entry of `data` is a setting, with the text of its
//! flag. A secret setting is in `binaryData` instead, as a sealed object of one piece whose path is [`sealed_path`].

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_store::{Revision, View};
use serde::{Deserialize, Serialize};

use crate::backups::STATE_NAMESPACE;

/// The name of the ConfigMap in [`STATE_NAMESPACE`].
pub const NAME: &str = "kagero-settings";

/// The settings with which a node runs. It goes only to the leader, and is never stored.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// When the node's process started.
    pub since: Timestamp,
    /// The text of each setting that the user has given, unless it is the machine's own.
    pub given: BTreeMap<String, String>,
}

impl std::fmt::Debug for Report {
    /// Leaves out the values, some of which are secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.given.keys()).finish()
    }
}

/// The settings with which a lost cluster is brought back, by their names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Saved {
    /// Those that anybody may see.
    pub plain: BTreeMap<String, String>,
    /// The secret ones.
    pub sealed: BTreeMap<String, ByteString>,
    /// That of the stored object; `None` if there is none yet.
    pub revision: Option<Revision>,
}

impl Saved {
    /// `None` if no leader has saved them.
    pub fn find(view: &View) -> Option<Self> {
        let stored = view.get(&format!("configmaps/{STATE_NAMESPACE}/{NAME}"))?;
        let config_map: ConfigMap = serde_json::from_slice(&stored.value).ok()?;
        Some(Self {
            plain: config_map.data.unwrap_or_default(),
            sealed: config_map.binary_data.unwrap_or_default(),
            revision: Some(stored.mod_revision),
        })
    }

    /// The object that [`Self::find`] reads.
    pub fn into_config_map(self) -> ConfigMap {
        ConfigMap {
            metadata: ObjectMeta {
                name: Some(NAME.to_owned()),
                namespace: Some(STATE_NAMESPACE.to_owned()),
                resource_version: self.revision.map(|it| it.to_string()),
                ..ObjectMeta::default()
            },
            data: Some(self.plain),
            binary_data: Some(self.sealed),
            immutable: None,
        }
    }
}

/// Ties a sealed value to its setting.
pub fn sealed_path(setting: &str) -> String {
    format!("settings/{setting}")
}
