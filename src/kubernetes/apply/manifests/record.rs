//! [`Record`]: what the cluster has made of its repository. It is a ConfigMap, so every leader and client can read it.

use std::collections::BTreeSet;

use kagero_resource::fnv;
use kagero_store::View;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::rendering::Images;
use super::{MARKER_NAMESPACE, Manifest, marker_key};

/// The ConfigMap's path in the API.
pub const PATH: &str = "/api/v1/namespaces/kube-system/configmaps/kagero-manifests";
pub(super) const NAME: &str = "kagero-manifests";
/// With this annotation on the ConfigMap nothing is applied, so that a repair by hand stays.
pub const PAUSED: &str = "kagero.dev/paused";
/// A key inside the status, which every leader replaces whole. So it never outlives its problem.
const PARTIAL: &str = "partial";

/// The last commit that was applied in full, and what has gone wrong since.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    /// The URL, without credentials.
    pub source: String,
    /// The commit; "" if the source has none.
    pub commit: String,
    /// When it was applied; "" if nothing was.
    pub time: String,
    /// The number of its objects.
    pub objects: usize,
    /// Files that are not manifests.
    pub skipped: Vec<String>,
    /// Objects that have left the repository, but hold data.
    pub kept: Vec<String>,
    /// The API's warnings.
    pub warnings: Vec<String>,
    /// Why the cluster does not have the newest commit; "" if it has.
    pub problem: String,
    /// Whether the ConfigMap has [`PAUSED`].
    pub paused: bool,
    /// In [`Mode::Folders`], what became of each.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[doc(hidden)]
    pub folders: Vec<Folder>,
    /// Objects that have left the repository, but that a pod or a failing folder may need.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[doc(hidden)]
    pub withheld: Vec<String>,
    /// Whether `problem` only sums up those of the folders.
    #[serde(rename = "onlyFoldersFail", skip_serializing_if = "std::ops::Not::not")]
    #[doc(hidden)]
    pub do_only_folders_fail: bool,
    /// The leader's settings, for `kagero diff`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[doc(hidden)]
    pub images: Option<Images>,
    /// It has a key of its own in the ConfigMap, which a leader of 0.1.0 leaves there.
    #[serde(skip_deserializing)]
    #[doc(hidden)]
    pub mode: Mode,
    /// A hash of the path of each manifest, and of each folder above one.
    #[serde(skip)]
    #[doc(hidden)]
    pub path_hashes: String,
}

/// What succeeds or fails together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// The whole commit. A record that names no mode has this one.
    #[default]
    Whole,
    /// Each application's folder.
    Folders,
}

impl Mode {
    /// As in the setting.
    pub fn name(self) -> &'static str {
        match self {
            Self::Whole => "whole",
            Self::Folders => "folders",
        }
    }
}

impl std::str::FromStr for Mode {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut all = [Self::Whole, Self::Folders].into_iter();
        all.find(|mode| mode.name() == text)
            .ok_or("expected `folders` or `whole`")
    }
}

/// One application's folder.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Folder {
    /// Relative to the followed folder, which is `.`.
    pub path: String,
    /// The last commit in which all of it was applied.
    pub commit: String,
    /// When that last changed an object; "" if it was never applied in full.
    pub time: String,
    /// The number of its objects.
    pub objects: usize,
    /// Why the cluster does not have its newest version; "" if it has, or if that is being rendered.
    pub problem: String,
    /// Whether a tool is at work on it.
    pub rendering: bool,
    /// A hash of its files, if it had a problem when objects were last pruned.
    #[serde(rename = "failedWith", skip_serializing_if = "String::is_empty")]
    pub failed_with: String,
    /// The HelmChartConfigs that it declares, or may while it cannot be read. The inventory has none of them.
    #[serde(rename = "chartConfigs", skip_serializing_if = "BTreeSet::is_empty")]
    pub chart_configs: BTreeSet<String>,
}

/// What a folder with a Kustomization or a chart is.
#[derive(Clone, Copy)]
pub(super) enum Role {
    /// An application.
    Rendered,
    /// A part of another folder, or of none.
    Used,
}

impl Role {
    /// How [`path_hashes`] takes note of it.
    pub(super) fn mark(self, folder: &str) -> String {
        match self {
            Self::Rendered => format!("{folder}\0rendered"),
            Self::Used => format!("{folder}\0used"),
        }
    }
}

impl Record {
    /// Reads the ConfigMap. Data that somebody has damaged counts as absent, so the leader writes it anew.
    pub fn of(config_map: &Value) -> Self {
        let text = |key: &str| config_map["data"][key].as_str().unwrap_or_default();
        let paused = config_map["metadata"]["annotations"][PAUSED].as_str();
        Self {
            paused: paused.is_some_and(|value| value != "false"),
            path_hashes: text("paths").to_owned(),
            mode: text("mode").parse().unwrap_or_default(),
            ..serde_json::from_str(text("status")).unwrap_or_default()
        }
    }

    #[doc(hidden)]
    pub fn find(view: &View) -> Option<Self> {
        let stored = view.get(&marker_key(NAME))?;
        Some(Self::of(&serde_json::from_slice(&stored.value).ok()?))
    }

    #[doc(hidden)]
    pub fn to_manifest(&self, is_partial: bool) -> Manifest {
        let mut status = json!(self);
        if !self.problem.is_empty() {
            status[PARTIAL] = is_partial.into();
        }
        let object = json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": { "name": NAME, "namespace": MARKER_NAMESPACE },
            "data": { "status": status.to_string(), "paths": self.path_hashes, "mode": self.mode },
        });
        Manifest::new(String::new(), object).expect("a ConfigMap is served")
    }

    /// Whether the cluster has all of the last commit that the leader has seen.
    #[doc(hidden)]
    pub fn is_complete(&self) -> bool {
        self.problem.is_empty()
            && !self.time.is_empty()
            && !self.folders.iter().any(|it| it.rendering)
    }

    /// For example `commit 51897ac, 42 objects`.
    pub fn summary(&self) -> String {
        let plural = if self.objects == 1 { "" } else { "s" };
        format!(
            "{}, {} object{plural}",
            version_name(&self.commit),
            self.objects
        )
    }
}

/// Whether the problem in this ConfigMap arose after the checks, so that a part of the commit is applied.
#[doc(hidden)]
pub fn is_applied_in_part(config_map: &Value) -> bool {
    let status = config_map["data"]["status"].as_str().unwrap_or_default();
    let status: Value = serde_json::from_str(status).unwrap_or_default();
    status[PARTIAL]
        .as_bool()
        .unwrap_or_else(|| is_partial_by_former_text(&status))
}

/// Version 0.1.0 tells it only in these words, which are frozen.
fn is_partial_by_former_text(status: &Value) -> bool {
    status["problem"]
        .as_str()
        .is_some_and(|problem| problem.contains(" is applied in part: "))
}

/// The hashes of these paths and of the folders above them, as a record stores them.
pub fn path_hashes(manifests: &[String]) -> String {
    let mut hashes = BTreeSet::new();
    for path in manifests {
        hashes.insert(path_hash(path));
        hashes.extend(
            path.match_indices('/')
                .map(|(end, _)| path_hash(&path[..end])),
        );
    }
    hashes.into_iter().collect::<Vec<_>>().join(" ")
}

/// One of [`path_hashes`].
pub fn path_hash(path: &str) -> String {
    format!("{:x}", fnv::hash(fnv::INITIAL_STATE, path.as_bytes()))
}

/// How messages name the files of this commit, which may be "".
pub fn version_name(commit: &str) -> String {
    if commit.is_empty() {
        return "a version without a commit".to_owned();
    }
    format!("commit {commit:.7}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_words_of_a_problem_count_only_in_a_former_record() {
        for (problem, was_partial) in [("commit 1 is applied in part: a", true), ("no", false)] {
            let record = Record {
                problem: problem.to_owned(),
                ..Record::default()
            };
            let former = json!({"data": {"status": json!(record).to_string()}});
            assert_eq!(is_applied_in_part(&former), was_partial);
            let stored = record.to_manifest(!was_partial);
            assert_eq!(is_applied_in_part(stored.object()), !was_partial);
            assert_eq!(Record::of(stored.object()), record);
        }
    }
}
