//! [`Rendering`]: one call of Kustomize or Helm.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kagero_trust::short_digest;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::checkout::Files;
use super::folders::Capabilities;
use super::memory::Memory;
use super::printed::Printed;
use crate::text;

/// The default of `manifests-kustomize-image`. The tests install the version of this tag.
pub const KUSTOMIZE_IMAGE: &str = "registry.k8s.io/kustomize/kustomize:v5.8.1";
/// The default of `manifests-helm-image`. The tests install the version of this tag.
pub const HELM_IMAGE: &str = "alpine/helm:4.2.0";

/// The images of the tools. Each also has `sh` and `tar`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Images {
    /// Has `kustomize`.
    pub kustomize: String,
    /// Has `helm`.
    pub helm: String,
}

impl Default for Images {
    fn default() -> Self {
        Self {
            kustomize: KUSTOMIZE_IMAGE.to_owned(),
            helm: HELM_IMAGE.to_owned(),
        }
    }
}

impl Images {
    pub(super) fn of(&self, tool: Tool) -> &str {
        match tool {
            Tool::Kustomize => &self.kustomize,
            Tool::Helm => &self.helm,
        }
    }
}

/// A program that makes objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tool {
    /// `kustomize build`.
    Kustomize,
    /// `helm template`.
    Helm,
}

impl Tool {
    /// The name of its program.
    pub fn name(self) -> &'static str {
        match self {
            Self::Kustomize => "kustomize",
            Self::Helm => "helm",
        }
    }
}

/// All that a tool's output depends on, except for what it downloads or looks up. It may hold secrets.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rendering {
    /// The program.
    pub tool: Tool,
    /// Its arguments.
    pub arguments: Vec<String>,
    /// The files in its working directory.
    pub files: Files,
    /// Whether it runs twice, which shows the values that a chart draws at random.
    pub is_repeated: bool,
    /// The application that it is for.
    pub(super) folder: String,
    /// A chart's namespace and name.
    pub(super) release: String,
    /// What Helm is told of the cluster.
    pub(super) cluster: Option<Cluster>,
}

/// What a chart may ask about the cluster.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Cluster {
    /// As in `v1.34.0+kagero.0.1.0`.
    pub(super) version: String,
    /// See [`Capabilities::api_versions`].
    pub(super) api_versions: Vec<String>,
}

/// The output, or why there is none.
pub type Rendered = Result<Arc<Printed>, String>;

/// The output that is known.
#[derive(Clone, Default)]
pub struct Results {
    /// Of the renderings that this process has run.
    pub ended: BTreeMap<Arc<Rendering>, Rendered>,
    /// What the cluster stores. It comes first.
    pub memory: Arc<Memory>,
}

impl Results {
    /// `None` if the tool has yet to run.
    pub fn get(&self, rendering: &Rendering) -> Option<Rendered> {
        if let Some(stored) = self.memory.output(rendering) {
            return Some(Ok(stored.clone()));
        }
        let or_former = |new: Arc<Printed>| {
            let former = self.memory.output_like(rendering, &new);
            former.cloned().unwrap_or(new)
        };
        Some(self.ended.get(rendering)?.clone().map(or_former))
    }
}

impl Cluster {
    /// Each `apiVersion` with each of its kinds. Only a kind begins with a capital letter.
    pub(super) fn kinds(&self) -> impl Iterator<Item = (&str, &str)> {
        let pairs = self
            .api_versions
            .iter()
            .filter_map(|it| it.rsplit_once('/'));
        pairs.filter(|(_, kind)| kind.starts_with(char::is_uppercase))
    }
}

impl Rendering {
    pub(super) fn kustomize(folder: &str, files: Files, has_charts: bool) -> Self {
        let mut arguments = ["build", "--load-restrictor=LoadRestrictionsNone"]
            .map(str::to_owned)
            .to_vec();
        arguments.extend(has_charts.then(|| "--enable-helm".to_owned()));
        arguments.push(format!("./{folder}"));
        Self {
            tool: Tool::Kustomize,
            arguments,
            files,
            is_repeated: has_charts,
            folder: String::new(),
            release: String::new(),
            cluster: None,
        }
    }

    /// `flags` may not hold the `release` and the `chart`, which could pass for flags.
    pub(super) fn helm(
        [namespace, release, chart]: [&str; 3],
        mut flags: Vec<String>,
        files: Files,
        cluster: &Capabilities,
    ) -> Self {
        let fixed = ["--include-crds", "--skip-tests", "--dependency-update"];
        flags.extend(fixed.map(str::to_owned));
        flags.push(format!("--namespace={namespace}"));
        flags.extend(["--", release, chart].map(str::to_owned));
        Self {
            tool: Tool::Helm,
            arguments: flags,
            files,
            is_repeated: true,
            folder: String::new(),
            release: format!("{namespace}/{release}"),
            cluster: Some(Cluster {
                version: cluster.version.git_version(env!("CARGO_PKG_VERSION")),
                api_versions: cluster.api_versions.clone(),
            }),
        }
    }

    /// A hash of what the repository says, wherever it is checked out. The last argument may be a folder.
    pub(super) fn source_hash(&self) -> String {
        let first = self.files.keys().next().map_or("", |it| it);
        let mut folders = first.rmatch_indices('/').map(|(end, _)| &first[..=end]);
        let top = folders.find(|top| self.files.keys().all(|it| it.starts_with(top)));
        let top = top.unwrap_or_default();
        let files: Vec<_> = (self.files.iter())
            .map(|(path, it)| (&path[top.len()..], short_digest(it)))
            .collect();
        let mut arguments = self.arguments.clone();
        if let Some(last) = arguments.last_mut() {
            *last =
                format!("{}/", last.trim_end_matches('/')).replacen(&format!("./{top}"), "./", 1);
        }
        hash_of(&json!([self.folder, self.tool.name(), arguments, files]))
    }

    /// A hash of all inputs.
    pub(super) fn hash(&self, images: &Images) -> String {
        hash_of(&json!([
            self.source_hash(),
            self.cluster,
            images.of(self.tool)
        ]))
    }
}

pub(super) fn hash_of(value: &Value) -> String {
    format!("{:016x}", short_digest(value.to_string().as_bytes()))
}

/// The words of a Secret's values, which a tool may quote. Shorter ones would garble each message.
pub(super) fn words_of(secret: &Value) -> Vec<String> {
    const BYTES_MIN: usize = 4;
    let mut words = Vec::new();
    for encoded in secret["data"].as_object().into_iter().flatten() {
        let encoded = text(encoded.1);
        let plain = STANDARD.decode(encoded).unwrap_or_default();
        let plain = String::from_utf8_lossy(&plain);
        let all = plain.split([' ', '\n', '"', '\'']).chain([encoded]);
        words.extend(all.filter(|it| it.len() >= BYTES_MIN).map(str::to_owned));
    }
    words
}

/// A tool's `message` without these words.
pub(super) fn without<'a>(message: &str, words: impl IntoIterator<Item = &'a String>) -> String {
    let hide = |text: String, word: &String| text.replace(word, "…");
    words.into_iter().fold(message.to_owned(), hide)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_follows_the_files_and_not_the_checkout() {
        let hash = |top: &str, paths: &[&str], folder: &str| {
            let file = |path: &&str| (format!("{top}{path}"), Arc::from(&b""[..]));
            let folder = format!("{top}{folder}");
            let files = paths.iter().map(file).collect();
            Rendering::kustomize(folder.trim_end_matches('/'), files, false).source_hash()
        };
        let both = ["base/a", "prod/a"];
        for (paths, folder) in [(&both[..], "prod"), (&both[1..], "prod"), (&both, "")] {
            assert_eq!(
                hash("", paths, folder),
                hash("home/me/infra/", paths, folder)
            );
        }
        assert_ne!(hash("", &both, "prod"), hash("", &both, "base"));
        assert_ne!(
            hash("", &both, "prod"),
            hash("", &["base/b", "prod/a"], "prod")
        );
    }
}
