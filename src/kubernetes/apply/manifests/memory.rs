//! [`Memory`]: what the cluster stores of the tools' work, so that it outlives a leader and a removed chart.
//!
//! - An *output* is stored before any of it is applied, under the hash of its inputs. It goes when no folder needs it,
//!   or with the record. It is outdated when a value changes that its chart has looked up.
//! - An object with random values is *remembered* before it is pruned. That goes when the object is back, or when the
//!   claims are gone that its values may open.

mod item;
mod looked_up;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kagero_resource::{ResourceName, Status};
use kagero_trust::short_digest;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use self::item::Item;
use self::looked_up::LookedUp;
use super::MARKER_NAMESPACE;
use super::folders::{Folders, Obstacle};
use super::printed::Printed;
use super::record;
use super::rendering::{Images, Rendering, Results};
use crate::api::{Api, take, text, uid};
use crate::kinds::Kinds;
use crate::parts::{Outcome, Parts};
use crate::report::Identity;
use crate::set::remove_cluster_metadata;
use crate::{Object, Reference};

const RENDERED: &str = "rendered";
const REMEMBERED: &str = "remembered";

/// What is stored.
#[derive(Default)]
pub struct Memory {
    images: Images,
    outputs: Vec<Output>,
    /// The names of the outputs whose charts must run again.
    outdated: BTreeSet<String>,
    remembered: Vec<Remembered>,
    has_pieces: bool,
    /// The `ownerReferences` of an output: the record, which is deleted when following stops for good.
    owners: Value,
}

/// The outputs that are yet to be stored.
pub struct Additions(Vec<(Arc<Rendering>, Output)>);

type Output = Item<AboutOutput, Printed>;
type Remembered = Item<AboutObject, Value>;

#[derive(Serialize, Deserialize)]
struct AboutOutput {
    folder: String,
    /// See [`Rendering::source_hash`].
    source: String,
    /// Tells the charts of a folder apart.
    release: String,
    /// The folder's objects with random values.
    drawn: Vec<Reference>,
    #[serde(default)]
    looked_up: Vec<LookedUp>,
}

#[derive(Serialize, Deserialize)]
struct AboutObject {
    folder: String,
    object: Reference,
    /// The claims in its folder's namespaces when it was pruned. Another folder may declare them.
    claims: Vec<Reference>,
}

/// Each Secret and ConfigMap that is remembered of `folder`.
pub(super) async fn remembered_of(
    api: &dyn Api,
    folder: &str,
) -> Result<Vec<(Reference, Value)>, Status> {
    let all = Remembered::among(&item::list(api).await?, REMEMBERED);
    let own = all.iter().filter(|it| {
        it.about.folder == folder
            && matches!(it.about.object.built_in_kind(), "Secret" | "ConfigMap")
    });
    let pair = |it: &Remembered| Some((it.about.object.clone(), Value::clone(it.content()?)));
    Ok(own.filter_map(pair).collect())
}

/// Deletes all outputs, for a cluster that applies its commits as a whole.
pub async fn forget_outputs(api: &dyn Api) -> Result<(), Status> {
    for output in Output::among(&item::list(api).await?, RENDERED) {
        output.delete(api).await?;
    }
    item::collect_pieces(api).await
}

impl Memory {
    /// Reads it. Only the output of these `images` counts.
    pub async fn load(api: &dyn Api, images: &Images) -> Result<Self, Status> {
        let secrets = item::list(api).await?;
        let (outputs, mut outdated) = (Output::among(&secrets, RENDERED), BTreeSet::new());
        for output in outputs.iter().filter(|it| it.has_content()) {
            for object in &output.about.looked_up {
                if object.has_changed(api).await? {
                    outdated.insert(output.name.clone());
                }
            }
        }
        let config_maps = ResourceName::new("", "v1", "configmaps");
        let record = api
            .get(&config_maps, MARKER_NAMESPACE, record::NAME)
            .await?;
        let owners = record.map(|it| {
            json!([{"apiVersion": "v1", "kind": "ConfigMap", "name": record::NAME, "uid": uid(&it)}])
        });
        Ok(Self {
            owners: owners.unwrap_or_default(),
            has_pieces: secrets.iter().any(item::is_piece),
            images: images.clone(),
            outputs,
            outdated,
            remembered: Item::among(&secrets, REMEMBERED),
        })
    }

    /// The stored output of `rendering`.
    pub fn output(&self, rendering: &Rendering) -> Option<&Arc<Printed>> {
        let name = self.name_of(rendering);
        let mut valid = (self.outputs.iter()).filter(|it| !self.outdated.contains(&it.name));
        valid.find(|it| it.name == name)?.content()
    }

    /// The stored output of the same files in other surroundings, if `new` only draws anew. So a new kind in the cluster or
    /// a new release of Helm does not run a Job with a random name again.
    pub(super) fn output_like(
        &self,
        rendering: &Rendering,
        new: &Printed,
    ) -> Option<&Arc<Printed>> {
        let source = rendering.source_hash();
        let former = self.outputs.iter().filter(|it| it.about.source == source);
        former.filter_map(Item::content).find(|it| it.is_like(new))
    }

    fn name_of(&self, rendering: &Rendering) -> String {
        format!("kagero-{RENDERED}-{}", rendering.hash(&self.images))
    }

    /// Gives `object` what is remembered of it.
    pub(super) fn recall(&self, object: &mut Object) {
        let identity = object.reference.identity();
        let mut all = self.remembered.iter();
        let found = all.find(|it| it.about.object.identity() == identity);
        object.former = found.and_then(|it| {
            let holder = Reference::new("v1", "Secret", MARKER_NAMESPACE, &it.name);
            Some(Box::new((holder, Value::clone(it.content()?))))
        });
    }

    /// Packs the new outputs of the folders that can be applied, which may take a second.
    pub fn additions(&self, folders: &Folders, results: &Results) -> Additions {
        let mut additions = Vec::new();
        for rendering in (folders.renderings.iter()).filter(|it| self.output(it).is_none()) {
            let (Some(Ok(printed)), Some(Ok(latest)), Some(objects)) = (
                results.get(rendering),
                results.ended.get(rendering),
                objects_of(&folders.set, &rendering.folder),
            ) else {
                continue;
            };
            let drawn = objects.iter().filter(|it| {
                let other = it.other_run.as_ref();
                other.is_some_and(|other| other["metadata"]["name"] == it.reference.name)
            });
            let about = AboutOutput {
                folder: rendering.folder.clone(),
                source: rendering.source_hash(),
                release: rendering.release.clone(),
                drawn: drawn.map(|it| it.reference.clone()).collect(),
                looked_up: LookedUp::all(latest, objects),
            };
            let output = Item::new(RENDERED, self.name_of(rendering), about, &*printed);
            additions.push((rendering.clone(), output));
        }
        Additions(additions)
    }

    /// Stores what must outlive the pass over `folders`, which follows, and fails each folder for which it cannot.
    /// Returns the renderings that are needed and not stored.
    pub async fn store(
        &self,
        api: &dyn Api,
        folders: &mut Folders,
        Additions(additions): Additions,
    ) -> BTreeSet<Arc<Rendering>> {
        let mut unstored = folders.renderings.clone();
        unstored.retain(|it| self.output(it).is_none());
        for (rendering, output) in additions {
            if let Err(Status { message, .. }) = output.save(api, &self.outputs, &self.owners).await
            {
                let why =
                    format!("its output cannot be stored as a Secret in kube-system: {message}");
                folders.fail(&rendering.folder, &why);
            } else {
                unstored.remove(&rendering);
            }
        }
        let mut drawn = BTreeMap::<_, BTreeMap<_, _>>::new();
        for about in self.retired(folders).into_iter().map(|it| &it.about) {
            let objects = about.drawn.iter().map(|it| (it.identity(), it));
            drawn.entry(&*about.folder).or_default().extend(objects);
        }
        for (folder, objects) in drawn {
            let remembered = self.remember_leaving(api, &folders.set, folder, objects);
            if let Err(Status { message, .. }) = remembered.await {
                let why =
                    format!("its random values cannot be remembered in kube-system: {message}");
                folders.fail(folder, &why);
            }
        }
        unstored
    }

    async fn remember_leaving(
        &self,
        api: &dyn Api,
        set: &Parts,
        folder: &str,
        mut drawn: BTreeMap<Identity, &Reference>,
    ) -> Result<(), Status> {
        let namespaces: BTreeSet<_> = drawn.values().map(|it| &*it.namespace).collect();
        let declared = declared(set);
        drawn.retain(|identity, _| !declared.contains(identity));
        if drawn.is_empty() {
            return Ok(());
        }
        let mut claims = claims(api).await?;
        claims.retain(|it| namespaces.contains(&*it.namespace));
        for object in drawn.into_values().filter(|_| !claims.is_empty()) {
            let live = Kinds::new(api).read(object).await?;
            if let Some((_, live)) = live.filter(|(_, it)| set.id.has_written(it)) {
                let about = AboutObject {
                    folder: folder.to_owned(),
                    object: object.clone(),
                    claims: claims.clone(),
                };
                self.remember(api, about, live).await?;
            }
        }
        Ok(())
    }

    async fn remember(
        &self,
        api: &dyn Api,
        about: AboutObject,
        mut live: Value,
    ) -> Result<(), Status> {
        remove_cluster_metadata(&mut live["metadata"]);
        take(&mut live, "status");
        let hash = short_digest(json!(about.object.identity()).to_string().as_bytes());
        let item = Item::new(
            REMEMBERED,
            format!("kagero-{REMEMBERED}-{hash:016x}"),
            about,
            &live,
        );
        item.save(api, &self.remembered, &Value::Null).await
    }

    /// Deletes what is not needed after the pass over `folders`.
    pub async fn collect(
        &self,
        api: &dyn Api,
        folders: &Folders,
        outcomes: &BTreeMap<String, Outcome>,
    ) -> Result<(), Status> {
        // A failing folder keeps the output that was last applied, for a revert. That is its oldest.
        let mut spared = BTreeSet::new();
        for output in self.retired(folders) {
            let AboutOutput {
                folder, release, ..
            } = &output.about;
            let is_failing = outcomes
                .get(folder)
                .is_some_and(|it| !it.problems.is_empty());
            if !(is_failing && spared.insert((folder, release))) {
                output.delete(api).await?;
            }
        }
        self.collect_remembered(api, &folders.set).await?;
        if self.has_pieces {
            item::collect_pieces(api).await?;
        }
        Ok(())
    }

    async fn collect_remembered(&self, api: &dyn Api, set: &Parts) -> Result<(), Status> {
        if self.remembered.is_empty() {
            return Ok(());
        }
        let (declared, left) = (declared(set), claims(api).await?);
        for item in &self.remembered {
            let AboutObject { object, claims, .. } = &item.about;
            let is_back = declared.contains(&object.identity())
                && Kinds::new(api).read(object).await?.is_some();
            if is_back || !claims.iter().any(|it| left.contains(it)) {
                item.delete(api).await?;
            }
        }
        Ok(())
    }

    /// After the pass over `folders`: an applied one is not done if the pass has changed what its chart has looked up.
    pub async fn note_outdated(
        &self,
        api: &dyn Api,
        folders: &mut Folders,
        outcomes: &BTreeMap<String, Outcome>,
    ) -> Result<(), Status> {
        let is_applied = |folder| {
            outcomes
                .get(folder)
                .is_some_and(|it| it.problems.is_empty())
        };
        let mut charts = (folders.renderings.iter())
            .filter(|it| it.cluster.is_some() && is_applied(&it.folder))
            .peekable();
        if charts.peek().is_some() {
            let outdated = Self::load(api, &self.images).await?.outdated;
            for chart in charts.filter(|it| outdated.contains(&self.name_of(it))) {
                let obstacle = folders.obstacles.entry(chart.folder.clone());
                obstacle.or_insert(Obstacle::Unrendered);
            }
        }
        Ok(())
    }

    /// The outputs that no folder needs, the oldest first. A folder that cannot be read may need any of its own.
    fn retired(&self, folders: &Folders) -> Vec<&Output> {
        let needed: BTreeSet<_> = (folders.renderings.iter())
            .map(|it| self.name_of(it))
            .collect();
        let is_retired = |it: &&Output| {
            !needed.contains(&it.name) && !folders.obstacles.contains_key(&it.about.folder)
        };
        self.outputs.iter().filter(is_retired).collect()
    }
}

fn objects_of<'a>(set: &'a Parts, folder: &str) -> Option<&'a [Object]> {
    let part = set.parts.iter().find(|it| it.name == folder)?;
    part.content.as_deref().ok()
}

fn declared(set: &Parts) -> BTreeSet<Identity> {
    let objects = set.parts.iter().flat_map(|it| &it.content).flatten();
    objects.map(|it| it.reference.identity()).collect()
}

async fn claims(api: &dyn Api) -> Result<Vec<Reference>, Status> {
    let resource = ResourceName::new("", "v1", "persistentvolumeclaims");
    let reference = |claim: &Value| {
        let [namespace, name] = ["namespace", "name"].map(|key| text(&claim["metadata"][key]));
        Reference::new("v1", "PersistentVolumeClaim", namespace, name)
    };
    Ok(api
        .list(&resource, "")
        .await?
        .iter()
        .map(reference)
        .collect())
}
