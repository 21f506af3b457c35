//! [`Folders`]: a checkout as applications, each with its objects or with the reason why they are not known.

mod charts;
mod owners;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kagero_resource::kinds::registry;
use kagero_resource::schema::document::yaml;
use kagero_resource::{ReportedVersion, ResourceName, Status};
use kagero_trust::ClusterSecret;
use serde_json::{Value, json};

use super::checkout::{CHART, Checkout, Files, Inputs, is_within, join};
use super::layout::{self, Layout};
use super::record::{Folder, Record};
use super::rendering::{Rendering, Results, words_of};
use super::tree::{self, NO_OBJECT, PARSED_BYTES_MAX, Reading};
use super::{NAMESPACE_DEFAULT, file, helm_chart};
use crate::annotations::Hook;
use crate::parts::{Part, Parts};
use crate::set::reference_of;
use crate::{Api, Object, Reference, items, sealed, text};

/// Other programs that apply a repository: the group and the kind with which they are told to.
const DEPLOYERS: [(&str, &str, &str); 3] = [
    ("kustomize.toolkit.fluxcd.io", "Kustomization", "Flux"),
    ("argoproj.io", "Application", "Argo CD"),
    ("argoproj.io", "ApplicationSet", "Argo CD"),
];

/// The annotation of a Secret that stands in for a sealed one. Kustomize may change its name, but keeps this.
const STAND_IN: &str = "apply.kagero.dev/stand-in";

/// What reading depends on, beside the files.
#[derive(Clone, Default)]
pub struct Context {
    /// Opens sealed Secrets.
    pub secret: Option<ClusterSecret>,
    /// Whether a sealed Secret counts by its name alone if there is no secret.
    pub is_preview: bool,
    /// What became of the last commit.
    pub before: Record,
    /// See [`capabilities`].
    pub capabilities: Capabilities,
    /// The tools' output so far.
    pub results: Results,
}

/// What a chart may ask about the cluster.
#[derive(Clone, Default)]
pub struct Capabilities {
    /// Its version of Kubernetes.
    pub version: ReportedVersion,
    /// Each served `GROUP/VERSION`, alone and with each kind.
    pub api_versions: Vec<String>,
}

/// Why a folder's objects are not known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// A tool has yet to run.
    Unrendered,
    /// The cause and the remedy.
    Broken(String),
}

/// The applications of a checkout.
pub struct Folders {
    /// One part for each.
    pub set: Parts,
    /// Those that cannot be applied now.
    pub obstacles: BTreeMap<String, Obstacle>,
    /// The renderings that they need, ended or not.
    pub renderings: BTreeSet<Arc<Rendering>>,
    /// The paths that hold objects, or should, for the next [`Context::before`].
    pub manifests: Vec<String>,
    /// What is passed over.
    pub skipped: Vec<String>,
    /// About the repository as a whole.
    pub warnings: Vec<String>,
    /// The sealed Secrets that a preview cannot open, and so cannot compare.
    pub unopened: Vec<Reference>,
    /// A hash of the files of each.
    hashes: BTreeMap<String, String>,
    /// See [`Folder::chart_configs`].
    chart_configs: BTreeMap<String, BTreeSet<String>>,
}

type Content = Result<Vec<Object>, Obstacle>;

struct Reader<'a> {
    checkout: &'a Checkout,
    context: &'a Context,
    bytes_left: usize,
    renderings: BTreeSet<Arc<Rendering>>,
    manifests: Vec<String>,
    skipped: Vec<String>,
    /// The words of opened Secrets, which a tool may quote.
    hidden: BTreeSet<String>,
    warnings: Vec<String>,
}

impl From<String> for Obstacle {
    fn from(message: String) -> Self {
        Self::Broken(message)
    }
}

/// Asks the cluster, but only if a file speaks of charts.
pub async fn capabilities(api: &dyn Api, checkout: &Checkout) -> Result<Capabilities, Status> {
    let speaks_of_charts = |path: &str, bytes: &[u8]| {
        path.ends_with(CHART) || yaml::decode(bytes).is_ok_and(|it| it.contains(helm_chart::GROUP))
    };
    if !checkout
        .tree
        .files
        .iter()
        .any(|(path, it)| speaks_of_charts(path, it))
        && !checkout
            .inputs
            .iter()
            .any(|(path, it)| speaks_of_charts(path, it))
    {
        return Ok(Capabilities::default());
    }
    let mut found = BTreeSet::new();
    let mut add =
        |version: &str, kind: &str| found.extend([version.to_owned(), format!("{version}/{kind}")]);
    for kind in registry::served() {
        add(&kind.api_version(), kind.kind);
    }
    let definitions = ResourceName::new("apiextensions.k8s.io", "v1", "customresourcedefinitions");
    for definition in api.list(&definitions, "").await? {
        let spec = &definition["spec"];
        for version in items(&spec["versions"])
            .iter()
            .filter(|it| it["served"] == true)
        {
            let version = format!("{}/{}", text(&spec["group"]), text(&version["name"]));
            add(&version, text(&spec["names"]["kind"]));
        }
    }
    let ranges = ResourceName::new("networking.k8s.io", "v1", "servicecidrs");
    let holder = api.get(&ranges, "", ReportedVersion::HOLDER).await?;
    let version = holder.map(|it| {
        let annotation = &it["metadata"]["annotations"][ReportedVersion::ANNOTATION];
        ReportedVersion::of_annotation(annotation.as_str())
    });
    Ok(Capabilities {
        version: version.unwrap_or_default(),
        api_versions: Vec::from_iter(found),
    })
}

impl Folders {
    /// Parses all files, which may take seconds. Fails only for a checkout without objects, which would prune all.
    pub fn read(checkout: &Checkout, context: &Context) -> Result<Self, String> {
        let (layouts, passed_over) = layout::applications(checkout);
        let unread = checkout.tree.unread.iter();
        let unread = unread.filter(|it| !checkout.inputs.contains_key(&checkout.locate(it)));
        let mut reader = Reader {
            checkout,
            context,
            bytes_left: 2 * PARSED_BYTES_MAX,
            renderings: BTreeSet::new(),
            manifests: Vec::new(),
            hidden: BTreeSet::new(),
            warnings: Vec::new(),
            skipped: passed_over.iter().chain(unread).cloned().collect(),
        };
        let mut contents = BTreeMap::new();
        for (path, layout) in &layouts {
            let bytes_left = reader.bytes_left;
            match reader.read(path, layout) {
                Some(Err(obstacle)) => {
                    reader.bytes_left = bytes_left;
                    contents.insert(path.clone(), Err(obstacle));
                }
                content => contents.extend(content.map(|it| (path.clone(), it))),
            }
        }
        reader.fail_unread_owners(&layouts, &passed_over, &mut contents);
        let files = |path: &str| layout::files(checkout, path, layouts.get(path));
        let hashes: BTreeMap<_, _> = (contents.keys())
            .map(|path| (path.clone(), layout::hash(&files(path))))
            .collect();
        let has_changed = |path: &str| {
            let mut before = context.before.folders.iter();
            !before.any(|it| it.path == path && it.failed_with == hashes[path])
        };
        let sound = |path: &str| sound_objects(&files(path), layouts.get(path));
        let chart_configs = charts::configs(&contents, &context.before, has_changed, sound);
        reader.expand_charts(&mut contents, &chart_configs);
        if contents
            .values()
            .all(|it| it.as_ref().is_ok_and(Vec::is_empty))
        {
            return Err(NO_OBJECT.to_owned());
        }
        let warnings = [deployers(&contents), reader.warnings].concat();
        let objects = contents.values().flatten().flatten();
        let is_stand_in = |it: &&Object| it.value()["metadata"]["annotations"][STAND_IN] == "true";
        let unopened = objects.clone().filter(is_stand_in);
        let unopened = unopened.map(|it| it.reference.clone()).collect();
        let hooks = objects.filter(|it| matches!(Hook::of(it.value()), Some(Hook::Skipped(_))));
        reader
            .skipped
            .splice(..0, hooks.map(|it| format!("the hook {it}")));
        let (mut parts, mut obstacles) = (Vec::new(), BTreeMap::new());
        for (path, content) in contents {
            let before = context.before.folders.iter().find(|it| it.path == path);
            parts.push(Part {
                content: content.map_err(|obstacle| {
                    obstacles.insert(path.clone(), obstacle);
                    sound(&path)
                }),
                has_changed: has_changed(&path),
                was_complete: before.is_some_and(|it| !it.time.is_empty()),
                is_settled: false,
                name: path,
            });
        }
        Ok(Self {
            set: Parts {
                id: tree::set_id(),
                parts,
                is_pruning_due: !obstacles.values().any(|it| *it == Obstacle::Unrendered),
                secret: context.secret.clone().filter(|_| !context.is_preview),
                is_dry_run: context.is_preview,
            },
            obstacles,
            renderings: reader.renderings,
            manifests: reader.manifests,
            skipped: reader.skipped,
            warnings,
            unopened,
            hashes,
            chart_configs,
        })
    }

    /// Keeps `folder` from being applied and pruned, also if it has left the repository.
    pub(super) fn fail(&mut self, folder: &str, why: &str) {
        let obstacle = Obstacle::Broken(format!("{folder}: {why}"));
        self.obstacles.insert(folder.to_owned(), obstacle);
        let parts = &mut self.set.parts;
        match parts.iter_mut().find(|it| it.name == folder) {
            Some(Part { content, .. }) => {
                if let Ok(objects) = content {
                    *content = Err(objects.iter().map(|it| it.reference.clone()).collect());
                }
            }
            None => parts.push(Part {
                name: folder.to_owned(),
                content: Err(Vec::new()),
                has_changed: false,
                was_complete: true,
                is_settled: false,
            }),
        }
    }

    /// Notes what `folder` owns beside its objects.
    pub fn note_configs(&self, folder: &mut Folder) {
        let configs = self.chart_configs.get(&folder.path);
        folder.chart_configs = configs.cloned().unwrap_or_default();
    }

    /// Notes with which files `folder` has its problem, so that a later pass knows whether it has changed.
    pub fn note_failure(&self, folder: &mut Folder) {
        if self.set.is_pruning_due {
            let hash = self
                .hashes
                .get(&folder.path)
                .filter(|_| !folder.problem.is_empty());
            folder.failed_with = hash.cloned().unwrap_or_default();
        }
    }
}

impl Reader<'_> {
    /// `None` for a folder with only foreign files.
    fn read(&mut self, path: &str, layout: &Layout<'_>) -> Option<Content> {
        let (count, folder) = (self.manifests.len(), self.checkout.locate(path));
        if let Layout::Kustomization(inputs) | Layout::Chart(inputs) = layout {
            self.manifests.push(path.to_owned());
            if let Some(why) = self.checkout.failure_of(inputs) {
                return Some(Err(why.into()));
            }
        }
        let content = match layout {
            Layout::Plain(files) => self.read_files(path, files).map_err(Obstacle::Broken),
            Layout::Kustomization(inputs) => self
                .opened(inputs)
                .map_err(Obstacle::Broken)
                .and_then(|files| {
                    self.render(
                        path,
                        Rendering::kustomize(&folder, files, inputs.has_charts),
                    )
                }),
            Layout::Chart(inputs) => {
                let mut unread = self.checkout.tree.unread.iter();
                let is_visible = |it: &str| !it.split('/').any(|name| name.starts_with('.'));
                if let Some(link) = unread
                    .find(|it| is_visible(it) && is_within(&self.checkout.locate(it), &folder))
                {
                    return Some(Err(format!(
                        "{link} is a link, which the chart would lack; commit a copy"
                    )
                    .into()));
                }
                let chart = self
                    .checkout
                    .value(&join(&folder, CHART).unwrap_or_default());
                let names = [
                    NAMESPACE_DEFAULT,
                    text(&chart["name"]),
                    &format!("./{folder}"),
                ];
                let (files, cluster) = (inputs.files.clone(), &self.context.capabilities);
                self.render(path, Rendering::helm(names, Vec::new(), files, cluster))
            }
        };
        let place = |mut objects: Vec<Object>| {
            for object in &mut objects {
                object.place(NAMESPACE_DEFAULT);
            }
            objects
        };
        (self.manifests.len() > count).then(|| content.map(place))
    }

    /// A file that cannot be parsed fails a folder that declares objects, or is recorded as their owner.
    fn read_files(&mut self, folder: &str, files: &[&str]) -> Result<Vec<Object>, String> {
        let (mut contents, mut unparsed) = (Vec::new(), Vec::new());
        for &path in files {
            match Reading::of(path, &self.checkout.tree.files[path], &mut self.bytes_left) {
                Reading::Manifest(values) => {
                    self.manifests.push(path.to_owned());
                    contents.push(values.and_then(|it| self.objects_in(path, it)));
                }
                Reading::Foreign => self.skipped.push(path.to_owned()),
                Reading::Unparsed(error) => unparsed.push((path.to_owned(), Err(error))),
            }
        }
        let mut former = self.context.before.folders.iter();
        let (paths, errors): (Vec<_>, Vec<_>) = unparsed.into_iter().unzip();
        if contents.is_empty() && !former.any(|it| it.path == folder && it.objects > 0) {
            self.skipped.extend(paths);
        } else {
            self.manifests.extend(paths);
            contents.extend(errors);
        }
        Ok(contents
            .into_iter()
            .collect::<Result<Vec<_>, _>>()?
            .concat())
    }

    fn objects_in(
        &mut self,
        path: &str,
        values: Vec<(usize, Value)>,
    ) -> Result<Vec<Object>, String> {
        let object = |(number, value)| {
            let (origin, value) = (format!("{path}, document {number}"), self.stand_in(value));
            tree::object_of(origin, value, self.context.secret.as_ref())
        };
        let objects: Vec<_> = values.into_iter().map(object).collect::<Result<_, _>>()?;
        for object in &objects {
            self.hide(object.value());
        }
        Ok(objects)
    }

    fn hide(&mut self, object: &Value) {
        if object["metadata"]["labels"][sealed::SEALED_WITH_LABEL].is_string() {
            self.hidden.extend(words_of(object));
        }
    }

    /// For a sealed Secret that a preview cannot open: an empty one, which is not compared.
    fn stand_in(&self, value: Value) -> Value {
        if !(self.context.is_preview && self.context.secret.is_none() && sealed::is_sealed(&value))
        {
            return value;
        }
        let mut metadata = json!({"annotations": {"kustomize.toolkit.fluxcd.io/ssa": "IfNotPresent", STAND_IN: "true"}});
        for key in ["name", "namespace"] {
            metadata[key] = value["metadata"][key].clone();
        }
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata})
    }

    /// Kustomize gets Secrets in place of sealed ones, because it may change the name and the namespace that seal them.
    fn opened(&mut self, inputs: &Inputs) -> Result<Files, String> {
        let mut files = inputs.files.clone();
        for (path, bytes) in files
            .iter_mut()
            .filter(|(path, _)| inputs.resources.contains(*path))
        {
            let text = yaml::decode(bytes)
                .ok()
                .filter(|it| it.contains("kagero.dev/v1"));
            let file = text.and_then(|it| file::parse(&it, &mut self.bytes_left.clone()).ok());
            let Some(file) =
                file.filter(|it| it.objects.iter().any(|(_, it)| sealed::is_sealed(it)))
            else {
                continue;
            };
            let mut documents = Vec::new();
            for (number, value) in file.objects {
                let value = tree::opened(self.stand_in(value), self.context.secret.as_ref());
                let value = value.map_err(|error| format!("{path}, document {number}: {error}"))?;
                self.hide(&value);
                documents.push(format!("---\n{value}\n"));
            }
            *bytes = documents.concat().into_bytes().into();
        }
        Ok(files)
    }
}

/// The objects in those files of a folder that can be parsed. A tool may give them a namespace.
fn sound_objects(files: &[(&str, &[u8])], layout: Option<&Layout<'_>>) -> Vec<Reference> {
    let (mut objects, mut bytes_left) = (Vec::new(), PARSED_BYTES_MAX);
    for (_, bytes) in files.iter().filter(|it| tree::has_manifest_name(it.0)) {
        let text = yaml::decode(bytes).unwrap_or_default();
        for (_, value) in file::parse(&text, &mut bytes_left)
            .unwrap_or_default()
            .objects
        {
            let Ok(mut object) = reference_of(&value) else {
                continue;
            };
            if sealed::is_sealed(&value) {
                "Secret".clone_into(&mut object.kind);
            }
            if !matches!(layout, Some(Layout::Plain(_))) {
                object.namespace.clear();
            } else if object.namespace.is_empty() {
                NAMESPACE_DEFAULT.clone_into(&mut object.namespace);
            }
            objects.push(object);
        }
    }
    objects
}

fn deployers(contents: &BTreeMap<String, Content>) -> Vec<String> {
    let objects = contents.values().flatten().flatten();
    let names: BTreeSet<_> = objects
        .filter_map(|it| {
            DEPLOYERS.iter().find(|(group, kind, _)| {
                (*group, *kind) == (it.reference.group(), &it.reference.kind)
            })
        })
        .map(|(.., name)| name)
        .filter(|_| contents.len() > 1)
        .collect();
    let warning = |name| {
        format!(
            "{name} applies folders too, and would undo Kagero's work on them; follow only its bootstrap folder, with #FOLDER"
        )
    };
    names.into_iter().map(warning).collect()
}
