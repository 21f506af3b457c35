//! [`Checkout`]: a [`Tree`], and the files that its Kustomizations and charts refer to.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kagero_resource::schema::document::yaml::{self, Scalars};
use serde_json::Value;

use super::tree::Tree;

pub(super) const KUSTOMIZATIONS: [&str; 3] =
    ["kustomization.yaml", "kustomization.yml", "Kustomization"];
pub(super) const CHART: &str = "Chart.yaml";
/// The keys of a Kustomization whose files are further settings of Kustomize, and so may hold paths.
const SETTINGS_KEYS: [&str; 4] = ["generators", "replacements", "transformers", "validators"];
/// Its other keys with paths. A path that is missed here makes Kustomize fail, and name it.
const PATH_KEYS: [&str; 13] = [
    "additionalValuesFiles",
    "bases",
    "chartHome",
    "components",
    "configurations",
    "crds",
    "env",
    "envs",
    "files",
    "patchesStrategicMerge",
    "path",
    "paths",
    "valuesFile",
];

/// The contents of files, by their path in the repository.
pub type Files = BTreeMap<String, Arc<[u8]>>;

/// The files of one commit.
#[derive(Default, PartialEq, Eq)]
pub struct Checkout {
    /// The possible manifests.
    pub tree: Arc<Tree>,
    /// The followed folder's path in the repository; "" is the whole.
    pub folder: String,
    /// What the tools need, from anywhere in the repository.
    pub inputs: Files,
    /// Why some of that cannot be read, by its path.
    pub failures: BTreeMap<String, String>,
}

/// What a tool reads for one folder.
#[derive(Default)]
pub(super) struct Inputs {
    /// The files and folders that it names, also if they are absent.
    named: BTreeSet<String>,
    /// The folders of which it needs everything.
    charts: BTreeSet<String>,
    /// The files that are there.
    pub files: Files,
    /// Those that Kustomize takes as objects.
    pub resources: BTreeSet<String>,
    /// The Kustomizations and charts that it uses, and its own.
    pub folders: BTreeSet<String>,
    /// Whether a Kustomization asks for a chart.
    pub has_charts: bool,
}

/// The paths that a [`Checkout`] still needs.
#[derive(Default)]
pub struct Needs {
    /// Each is a file; or a folder, of which only a Kustomization is needed.
    pub paths: BTreeSet<String>,
    /// Folders that are needed with all below them.
    pub folders: BTreeSet<String>,
}

impl Checkout {
    /// With only the tree's own files as inputs.
    pub fn of(tree: Arc<Tree>) -> Self {
        let mut checkout = Self {
            tree,
            ..Self::default()
        };
        if checkout.tool_folders().next().is_some() {
            let files = checkout.tree.files.iter();
            checkout.inputs = files
                .map(|(path, bytes)| (path.clone(), bytes[..].into()))
                .collect();
        }
        checkout
    }

    /// Calls `read` until the inputs name nothing new. It adds those of the files that exist.
    pub fn gather<E>(
        tree: Tree,
        folder: String,
        mut read: impl FnMut(&Needs, &mut Self) -> Result<(), E>,
    ) -> Result<Self, E> {
        let mut checkout = Self {
            tree: Arc::new(tree),
            folder,
            ..Self::default()
        };
        let mut asked = Needs::default();
        loop {
            let mut all = Needs::default();
            for folder in checkout.tool_folders() {
                checkout.visit(&folder, &mut Inputs::default(), &mut all);
            }
            let new = Needs {
                paths: &all.paths - &asked.paths,
                folders: &all.folders - &asked.folders,
            };
            if new.paths.is_empty() && new.folders.is_empty() {
                return Ok(checkout);
            }
            read(&new, &mut checkout)?;
            asked.paths.extend(new.paths);
            asked.folders.extend(new.folders);
        }
    }

    /// The path in the repository of one in the tree.
    pub(super) fn locate(&self, path: &str) -> String {
        join(&self.folder, path).unwrap_or_default()
    }

    /// The opposite of [`Self::locate`]. The followed folder itself is `.`.
    pub(super) fn in_tree<'a>(&self, folder: &'a str) -> &'a str {
        match folder[self.folder.len()..].trim_start_matches('/') {
            "" => ".",
            path => path,
        }
    }

    /// The tree's folders with a Kustomization or a chart, as paths in the repository.
    pub(super) fn tool_folders(&self) -> impl Iterator<Item = String> {
        self.tree.files.keys().filter_map(|path| {
            let (folder, name) = path.rsplit_once('/').unwrap_or(("", path));
            (name == CHART || KUSTOMIZATIONS.contains(&name)).then(|| self.locate(folder))
        })
    }

    pub(super) fn inputs_of(&self, folder: &str) -> Inputs {
        let mut inputs = Inputs::default();
        self.visit(folder, &mut inputs, &mut Needs::default());
        inputs
    }

    /// Why one of these inputs cannot be read.
    pub(super) fn failure_of(&self, inputs: &Inputs) -> Option<String> {
        let is_needed = |path: &str| {
            inputs.named.contains(path) || inputs.charts.iter().any(|it| is_within(path, it))
        };
        let (path, why) = self.failures.iter().find(|(path, _)| is_needed(path))?;
        Some(format!("{path}: {why}"))
    }

    /// The parsed file; null if it is absent or broken.
    pub(super) fn value(&self, path: &str) -> Value {
        let text = self.inputs.get(path).and_then(|it| yaml::decode(it).ok());
        let file = text.and_then(|text| yaml::file(&text, Scalars::Text).ok());
        file.map_or_default(|file| file.value)
    }

    pub(super) fn kustomization_in(&self, folder: &str) -> Option<String> {
        let mut paths = KUSTOMIZATIONS.iter().filter_map(|name| join(folder, name));
        paths.find(|path| self.inputs.contains_key(path))
    }

    /// Adds a file, or what a folder's Kustomization or chart consists of.
    fn visit(&self, path: &str, inputs: &mut Inputs, needs: &mut Needs) {
        if !inputs.named.insert(path.to_owned()) {
            return;
        }
        let chart = join(path, CHART).unwrap_or_default();
        let markers = KUSTOMIZATIONS.iter().filter_map(|name| join(path, name));
        for path in markers.chain([path.to_owned(), chart.clone()]) {
            inputs
                .files
                .extend(self.inputs.get(&path).map(|it| (path.clone(), it.clone())));
            needs.paths.insert(path);
        }
        if let Some(file) = self.kustomization_in(path) {
            inputs.folders.insert(path.to_owned());
            self.follow_file(path, &file, inputs, needs);
        } else if self.inputs.contains_key(&chart) {
            self.add_charts(path, inputs, needs);
            for dependency in crate::items(&self.value(&chart)["dependencies"]) {
                let local = crate::text(&dependency["repository"]).strip_prefix("file://");
                if let Some(other) = local.and_then(|local| join(path, local)) {
                    self.visit(&other, inputs, needs);
                }
            }
        }
    }

    fn add_charts(&self, folder: &str, inputs: &mut Inputs, needs: &mut Needs) {
        needs.folders.insert(folder.to_owned());
        inputs.charts.insert(folder.to_owned());
        inputs.folders.insert(folder.to_owned());
        let below = self
            .inputs
            .iter()
            .filter(|(path, _)| is_within(path, folder));
        inputs
            .files
            .extend(below.map(|(path, bytes)| (path.clone(), bytes.clone())));
    }

    /// Follows the paths in a file of Kustomize's settings. In a broken one each word may be a path: otherwise its base
    /// would seem to be an application of its own.
    fn follow_file(&self, folder: &str, file: &str, inputs: &mut Inputs, needs: &mut Needs) {
        let Some(text) = self
            .inputs
            .get(file)
            .map(|it| yaml::decode(it).unwrap_or_default())
        else {
            return;
        };
        for document in yaml::documents(&text, Scalars::Text) {
            match document {
                Ok(document) => self.follow(folder, "", &document.value, inputs, needs),
                Err(_) => {
                    for word in words(&text) {
                        self.follow(folder, "bases", &word.into(), inputs, needs);
                    }
                }
            }
        }
    }

    fn follow(
        &self,
        folder: &str,
        key: &str,
        value: &Value,
        inputs: &mut Inputs,
        needs: &mut Needs,
    ) {
        match value {
            Value::Array(items) => {
                if key == "helmCharts" {
                    inputs.has_charts = true;
                    self.follow(folder, "chartHome", &"charts".into(), inputs, needs);
                }
                for item in items {
                    self.follow(folder, key, item, inputs, needs);
                }
            }
            Value::Object(fields) => {
                for (inner, value) in fields {
                    let is_replacement = key == "replacements" && inner == "path";
                    self.follow(
                        folder,
                        if is_replacement { key } else { inner },
                        value,
                        inputs,
                        needs,
                    );
                }
            }
            Value::String(text) => {
                // A generator's file may be given as KEY=PATH.
                let text = text
                    .split_once('=')
                    .filter(|_| key == "files")
                    .map_or(&**text, |it| it.1);
                let Some(path) = join(folder, text).filter(|_| !text.contains(['\n', ':'])) else {
                    return;
                };
                match key {
                    "chartHome" => self.add_charts(&path, inputs, needs),
                    "resources" => {
                        self.visit(&path, inputs, needs);
                        inputs.resources.insert(path);
                    }
                    _ if SETTINGS_KEYS.contains(&key) && !inputs.named.contains(&path) => {
                        self.visit(&path, inputs, needs);
                        self.follow_file(folder, &path, inputs, needs);
                    }
                    _ if PATH_KEYS.contains(&key) => self.visit(&path, inputs, needs),
                    _ => {}
                }
            }
            _ => {}
        }
    }
}

impl Needs {
    /// Whether the file at this path is needed.
    pub fn include(&self, path: &str) -> bool {
        self.paths.contains(path) || self.folders.iter().any(|folder| is_within(path, folder))
    }
}

/// The pieces of `text` that could be a path.
fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && !"-._/".contains(c))
        .filter(|word| !word.is_empty())
}

/// Resolves `.` and `..`. `None` for a path that is absolute, or leaves the repository.
pub fn join(folder: &str, path: &str) -> Option<String> {
    let mut parts = Vec::new();
    for part in folder.split('/').chain(path.split('/')) {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()?),
            name => parts.push(name),
        }
    }
    (!path.starts_with('/')).then(|| parts.join("/"))
}

/// Whether `path` is `folder`, or below it.
pub(super) fn is_within(path: &str, folder: &str) -> bool {
    let rest = path.strip_prefix(folder);
    folder.is_empty() || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}
