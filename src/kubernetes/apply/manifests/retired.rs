//! The [`record`] as releases have offered it. No node uses these types.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::record::{self, Mode};
use super::rendering::Images;

/// What the cluster has made of its repository: the last commit that was applied in full, and what has gone wrong since.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[expect(missing_docs, reason = "the successor describes the fields")]
pub struct Record {
    pub source: String,
    pub commit: String,
    pub time: String,
    pub objects: usize,
    pub skipped: Vec<String>,
    pub kept: Vec<String>,
    pub warnings: Vec<String>,
    pub problem: String,
    pub paused: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[doc(hidden)]
    pub folders: Vec<Folder>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[doc(hidden)]
    pub withheld: Vec<String>,
    #[serde(rename = "onlyFoldersFail", skip_serializing_if = "std::ops::Not::not")]
    #[doc(hidden)]
    pub do_only_folders_fail: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[doc(hidden)]
    pub images: Option<Images>,
    #[serde(skip_deserializing)]
    #[doc(hidden)]
    pub mode: Mode,
    #[serde(skip)]
    #[doc(hidden)]
    pub path_hashes: String,
}

/// One application's folder.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[expect(missing_docs, reason = "the successor describes the fields")]
pub struct Folder {
    pub path: String,
    pub commit: String,
    pub time: String,
    pub objects: usize,
    pub problem: String,
    pub rendering: bool,
    /// While a leader of 0.2.0 waits for a tool before it prunes: whether the folder had no problem before.
    #[serde(rename = "wasSound", skip_serializing_if = "std::ops::Not::not")]
    pub was_sound: bool,
}

impl Record {
    /// Reads the ConfigMap. Data that somebody has damaged counts as absent.
    pub fn of(config_map: &Value) -> Self {
        let successor = record::Record::of(config_map);
        let status = config_map["data"]["status"].as_str().unwrap_or_default();
        Self {
            paused: successor.paused,
            mode: successor.mode,
            path_hashes: successor.path_hashes,
            ..serde_json::from_str(status).unwrap_or_default()
        }
    }

    /// For example `commit 51897ac, 42 objects`.
    pub fn summary(&self) -> String {
        let successor = record::Record {
            commit: self.commit.clone(),
            objects: self.objects,
            ..record::Record::default()
        };
        successor.summary()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn it_reads_what_its_successor_stores() {
        let folder = record::Folder {
            path: "shop".to_owned(),
            ..record::Folder::default()
        };
        let successor = record::Record {
            commit: "1234567890".to_owned(),
            objects: 2,
            folders: vec![folder],
            mode: Mode::Folders,
            ..record::Record::default()
        };
        let read = Record::of(successor.to_manifest(false).object());
        assert_eq!(json!(read), json!(successor));
        assert_eq!(read.summary(), "commit 1234567, 2 objects");
    }
}
