//! [`Folders`]: a checkout as applications, each with its objects or with the reason why they are not known.

mod charts;
mod foreign;
mod slips;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kagero_resource::kinds::registry;
use kagero_resource::schema::document::yaml;
use kagero_resource::{ReportedVersion, ResourceName, Status};
use kagero_trust::ClusterSecret;
use serde_json::{Value, json};

use self::foreign::{is_foreign, speaks_of_objects};
use super::checkout::{CHART, Checkout, Files, Inputs, is_within, join};
use super::layout::{self, Layout};
use super::record::Record;
use super::rendering::{self, Rendering, Results};
use super::tree::{self, LEAVE_OUT, NO_OBJECT, PARSED_BYTES_MAX};
use super::{NAMESPACE_DEFAULT, file, helm_chart};
use crate::annotations::Hook;
use crate::parts::heirs::Unread;
use crate::parts::{Part, Parts};
use crate::{Api, Object, Reference, items, sealed, text};

/// Other programs that apply a repository: the group and the kind with which they are told to.
const DEPLOYERS: [(&str, &str, &str); 3] = [
    ("kustomize.toolkit.fluxcd.io", "Kustomization", "Flux"),
    ("argoproj.io", "Application", "Argo CD"),
    ("argoproj.io", "ApplicationSet", "Argo CD"),
];

/// Shorter words would garble each message.
const HIDDEN_BYTES_MIN: usize = 4;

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
            skipped: passed_over.into_iter().chain(unread.cloned()).collect(),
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
        let covering = reader.refuse_slips(&layouts, &mut contents);
        let unread = |path: &str| unread_of(checkout, layouts.get(path));
        reader.expand_charts(&mut contents, unread);
        if contents
            .values()
            .all(|it| it.as_ref().is_ok_and(Vec::is_empty))
        {
            return Err(NO_OBJECT.to_owned());
        }
        let warnings = deployers(&contents);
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
            let is_plain = matches!(layouts.get(&path), Some(Layout::Plain(_)));
            parts.push(Part {
                content: content.map_err(|obstacle| {
                    obstacles.insert(path.clone(), obstacle);
                    unread(&path)
                }),
                was_sound: before.is_none_or(|it| it.problem.is_empty() || it.was_sound),
                covers_subfolders: !is_plain || covering.contains(&path),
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
        })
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
            Layout::Plain(files) => {
                let is_manifest = |file: &&str| speaks_of_objects(&self.checkout.tree.files[*file]);
                let has_manifests = files.iter().any(is_manifest);
                let contents: Vec<_> = files
                    .iter()
                    .map(|file| self.read_file(file, has_manifests))
                    .collect();
                let contents: Result<Vec<_>, _> = contents.into_iter().collect();
                contents.map(|it| it.concat()).map_err(Obstacle::Broken)
            }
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

    fn read_file(&mut self, path: &str, is_among_manifests: bool) -> Result<Vec<Object>, String> {
        let bytes = &self.checkout.tree.files[path];
        let values = match tree::values_of(path, bytes, &mut self.bytes_left) {
            Ok(Some(values))
                if values.is_empty() || !values.iter().all(|(_, it)| is_foreign(it)) =>
            {
                Ok(values)
            }
            Err(error) if is_among_manifests => Err(format!("{path}: {error}. {LEAVE_OUT}")),
            _ => {
                self.skipped.push(path.to_owned());
                return Ok(Vec::new());
            }
        };
        self.manifests.push(path.to_owned());
        let object = |(number, value)| {
            let (origin, value) = (format!("{path}, document {number}"), self.stand_in(value));
            tree::object_of(origin, value, self.context.secret.as_ref())
        };
        let objects: Vec<_> = values?.into_iter().map(object).collect::<Result<_, _>>()?;
        for object in &objects {
            self.hide(object.value());
        }
        Ok(objects)
    }

    fn hide(&mut self, object: &Value) {
        let is_opened = object["metadata"]["labels"][sealed::SEALED_WITH_LABEL].is_string();
        for encoded in object["data"]
            .as_object()
            .filter(|_| is_opened)
            .into_iter()
            .flat_map(|it| it.values())
            .map(text)
        {
            let plain = STANDARD.decode(encoded).unwrap_or_default();
            let plain = String::from_utf8_lossy(&plain);
            let words = plain.split([' ', '\n', '"', '\'']).chain([encoded]);
            self.hidden.extend(
                words
                    .filter(|it| it.len() >= HIDDEN_BYTES_MIN)
                    .map(str::to_owned),
            );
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

    fn render(&mut self, origin: &str, rendering: Rendering) -> Content {
        let (tool, result) = (
            rendering.tool.name(),
            self.context.results.get_key_value(&rendering),
        );
        let Some((known, result)) = result else {
            self.renderings.insert(Arc::new(rendering));
            return Err(Obstacle::Unrendered);
        };
        self.renderings.insert(known.clone());
        let origin = format!("{origin} ({tool})");
        let outputs = result.as_ref().map_err(|error| {
            let hide = |text: String, word: &String| text.replace(word, "…");
            format!("{origin}: {}", self.hidden.iter().fold(error.clone(), hide))
        })?;
        Ok(rendering::objects_of(
            &origin,
            outputs,
            &mut self.bytes_left,
        )?)
    }
}

fn unread_of(checkout: &Checkout, layout: Option<&Layout<'_>>) -> Unread {
    let mut unread = Unread::default();
    match layout {
        Some(Layout::Plain(paths)) => paths
            .iter()
            .for_each(|it| unread.add(&checkout.tree.files[*it])),
        Some(Layout::Kustomization(inputs) | Layout::Chart(inputs)) => {
            inputs.files.values().for_each(|it| unread.add(it));
        }
        None => {}
    }
    unread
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
