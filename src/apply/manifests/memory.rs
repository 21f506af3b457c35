//! [`Memory`]: what the cluster stores of the tools' work, so that it outlives a leader and a removed chart.
//!
//! - An *output* is stored before any of it is applied, under the hash of its inputs. It goes when no folder needs it.
//! - An object with random values is *remembered* before it is pruned. That goes when the object is back, or when the
//!   claims are gone that its values may open.

mod item;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kagero_resource::{ResourceName, Status};
use kagero_trust::short_digest;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use self::item::Item;
use super::MARKER_NAMESPACE;
use super::folders::Folders;
use super::printed::Printed;
use super::rendering::{Images, Rendering, Results};
use crate::api::{Api, take, text};
use crate::inventory::Inventory;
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
    remembered: Vec<Remembered>,
}

/// The outputs that are yet to be stored.
pub struct Additions(Vec<Output>);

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
}

#[derive(Serialize, Deserialize)]
struct AboutObject {
    folder: String,
    object: Reference,
    /// The claims in its folder's namespaces when it was pruned, except for those of other folders.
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

impl Memory {
    /// Reads it. Only the output of these `images` counts.
    pub async fn load(api: &dyn Api, images: &Images) -> Result<Self, Status> {
        let secrets = item::list(api).await?;
        Ok(Self {
            images: images.clone(),
            outputs: Item::among(&secrets, RENDERED),
            remembered: Item::among(&secrets, REMEMBERED),
        })
    }

    /// The stored output of `rendering`.
    pub fn output(&self, rendering: &Rendering) -> Option<&Arc<Printed>> {
        let name = self.name_of(rendering);
        self.outputs.iter().find(|it| it.name == name)?.content()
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

    /// Packs the new outputs of the folders that can be applied, which may take a second. Warns of those that are too large.
    pub fn additions(&self, folders: &mut Folders, results: &Results) -> Additions {
        let mut additions = Vec::new();
        for rendering in (folders.renderings.iter()).filter(|it| self.output(it).is_none()) {
            let (Some(Ok(printed)), Some(objects)) = (
                results.get(rendering),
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
            };
            let output = Item::new(RENDERED, self.name_of(rendering), about, &*printed);
            if !output.has_content() {
                folders.warnings.push(format!(
                    "the output of {} is too large to be stored, so each new leader renders it again; split the folder, or the chart",
                    rendering.folder
                ));
            }
            additions.push(output);
        }
        Additions(additions)
    }

    /// Stores what must outlive the pass over `folders`, which follows.
    pub async fn store(
        &self,
        api: &dyn Api,
        folders: &Folders,
        Additions(additions): Additions,
    ) -> Result<(), Status> {
        for output in additions {
            output.save(api, &self.outputs).await?;
        }
        let retired = self.retired(folders);
        if retired.is_empty() {
            return Ok(());
        }
        let (id, declared) = (&folders.set.id, declared(&folders.set));
        let inventory = Inventory::load(api, id).await;
        let inventory = inventory.map_err(|problem| Status::internal(problem.to_string()))?;
        let mut drawn = BTreeMap::<_, BTreeMap<_, _>>::new();
        for about in retired.iter().map(|it| &it.about) {
            let objects = about.drawn.iter().map(|it| (it.identity(), it));
            drawn.entry(&*about.folder).or_default().extend(objects);
        }
        for (folder, mut objects) in drawn {
            let namespaces: BTreeSet<_> = objects.values().map(|it| &*it.namespace).collect();
            objects.retain(|identity, _| !declared.contains(identity));
            if objects.is_empty() {
                continue;
            }
            let mut claims = claims(api).await?;
            claims.retain(|it| {
                namespaces.contains(&*it.namespace) && [folder, ""].contains(&inventory.part_of(it))
            });
            for object in objects.into_values().filter(|_| !claims.is_empty()) {
                let live = Kinds::new(api).read(object).await?;
                if let Some((_, live)) = live.filter(|(_, it)| id.has_written(it)) {
                    let about = AboutObject {
                        folder: folder.to_owned(),
                        object: object.clone(),
                        claims: claims.clone(),
                    };
                    self.remember(api, about, live).await?;
                }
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
        if !item.has_content() {
            return Err(Status::bad_request(format!(
                "{} has random values, and is too large to be remembered; save it, and delete it yourself",
                item.about.object
            )));
        }
        item.save(api, &self.remembered).await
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
        if self.remembered.is_empty() {
            return Ok(());
        }
        let (declared, left) = (declared(&folders.set), claims(api).await?);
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
