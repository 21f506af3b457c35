//! [`Revoked`]: the revoked credentials, which are listed in the ConfigMap with the store key [`REVOKED_KEY`].

use std::collections::BTreeSet;

use kagero_store::View;
use serde_json::Value;

use super::REVOKED_KEY;

/// The revoked names. The ConfigMap's entries have one name per line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Revoked {
    /// Users whose certificates are revoked.
    pub users: BTreeSet<String>,
    /// Revoked join tokens. Revoking a token also revokes all nodes that joined with that token.
    pub tokens: BTreeSet<String>,
    /// Revoked nodes. A node that has the cluster's secret cannot be revoked by listing it here.
    pub nodes: BTreeSet<String>,
}

impl Revoked {
    /// Reads the ConfigMap from a view.
    pub fn of(view: &View) -> Self {
        Self::read(view.get(REVOKED_KEY).map(|record| &*record.value))
    }

    /// Parses the ConfigMap. If it is absent or cannot be parsed, nothing is revoked.
    pub fn read(value: Option<&[u8]>) -> Self {
        let config_map = value.and_then(|value| serde_json::from_slice::<Value>(value).ok());
        let names = |entry: &str| {
            let text = config_map
                .as_ref()
                .and_then(|config_map| config_map["data"][entry].as_str());
            let lines = text.unwrap_or_default().lines().map(str::trim);
            let names = lines.filter(|line| !line.is_empty());
            names.map(str::to_owned).collect()
        };
        Self {
            users: names("users"),
            tokens: names("tokens"),
            nodes: names("nodes"),
        }
    }
}
