//! [`Rendering`]: one call of Kustomize or Helm, and the objects in its output.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::checkout::Files;
use super::folders::Capabilities;
use super::{file, tree};
use crate::target::encode_string_data;
use crate::{Object, text};

/// The default of `manifests-kustomize-image`.
pub const KUSTOMIZE_IMAGE: &str = "registry.k8s.io/kustomize/kustomize:v5.8.0";
/// The default of `manifests-helm-image`.
pub const HELM_IMAGE: &str = "alpine/helm:3.19.0";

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

/// All that a tool's output depends on, except for what it downloads. It may hold secrets.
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
}

/// The output of each run, or why there is none.
pub type Rendered = Result<Arc<[String]>, String>;
/// The renderings that have ended.
pub type Results = BTreeMap<Arc<Rendering>, Rendered>;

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
        }
    }

    /// `flags` may not hold the `release` and the `chart`, which could pass for flags.
    pub(super) fn helm(
        [namespace, release, chart]: [&str; 3],
        mut flags: Vec<String>,
        files: Files,
        cluster: &Capabilities,
    ) -> Self {
        let version = cluster.version.git_version(env!("CARGO_PKG_VERSION"));
        flags.extend([
            format!("--namespace={namespace}"),
            format!("--kube-version={version}"),
            format!("--api-versions={}", cluster.api_versions.join(",")),
        ]);
        let fixed = [
            "template",
            "--include-crds",
            "--skip-tests",
            "--dependency-update",
        ];
        let last = ["--", release, chart].map(str::to_owned);
        Self {
            tool: Tool::Helm,
            arguments: fixed
                .map(str::to_owned)
                .into_iter()
                .chain(flags)
                .chain(last)
                .collect(),
            files,
            is_repeated: true,
        }
    }
}

/// The objects of the first output, with those of the second that differ.
pub(super) fn objects_of(
    origin: &str,
    outputs: &[String],
    bytes_left: &mut usize,
) -> Result<Vec<Object>, String> {
    let parse = |output: &str, bytes_left: &mut usize| {
        let file = file::parse(output, bytes_left).map_err(|error| format!("{origin}: {error}"))?;
        let mut values: Vec<_> = file.objects.into_iter().map(|(_, value)| value).collect();
        let secrets = values.iter_mut().filter(|it| it["kind"] == "Secret");
        secrets.for_each(encode_string_data);
        Ok::<_, String>(values)
    };
    let repeated = outputs.get(1).filter(|second| **second != outputs[0]);
    let second = repeated
        .map(|it| parse(it, &mut bytes_left.clone()))
        .transpose()?;
    let mut objects = Vec::new();
    for value in parse(&outputs[0], bytes_left)? {
        let name = |it: &Value| {
            let metadata = &it["metadata"];
            [&it["kind"], &metadata["namespace"], &metadata["name"]].map(|it| text(it).to_owned())
        };
        let other = second.iter().flatten().find(|it| name(it) == name(&value));
        let other_run = other.filter(|it| **it != value).cloned().map(Box::new);
        let mut object = tree::object_of(origin.to_owned(), value, None)?;
        object.other_run = other_run;
        objects.push(object);
    }
    Ok(objects)
}
