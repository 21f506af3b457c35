//! A repository whose ConfigMaps come, change, move between folders and go, and whose folders break.
//!
//! While no folder is broken, the cluster must have exactly what the last commit declares. An object that every commit
//! has declared since the cluster had it must never be deleted, whatever is broken.

use std::collections::{BTreeMap, BTreeSet};

use kagero_apply::manifests::record::Record;
use serde_json::{Value, json};

use crate::run::scenarios::operators::wait_for;
use crate::run::scenarios::shop::Shop;
use crate::world::{Dice, World};

const OBJECTS: [&str; 3] = ["red", "green", "blue"];
const FOLDERS: [&str; 2] = ["left", "right"];
/// In place of a folder.
const NOWHERE: &str = "nowhere";
/// Is always declared, because a commit without any object changes nothing.
const CONSTANT: &str = "constant";
/// The background clients use `default`.
const NAMESPACE: &str = "git";

pub(super) struct Repository {
    /// The folder and the version of each object.
    objects: BTreeMap<&'static str, (&'static str, u64)>,
    broken: BTreeSet<&'static str>,
    commit: String,
    /// The UIDs of the objects that must stay.
    lasting: BTreeMap<&'static str, Value>,
}

impl Repository {
    /// Makes the first commit, with an object in each folder.
    pub(super) fn new(world: &World) -> Self {
        let objects = [
            (CONSTANT, (CONSTANT, 0)),
            (OBJECTS[0], (FOLDERS[0], 0)),
            (OBJECTS[1], (FOLDERS[1], 0)),
        ];
        let mut repository = Self {
            objects: objects.into(),
            broken: BTreeSet::new(),
            commit: String::new(),
            lasting: BTreeMap::new(),
        };
        repository.push(world);
        repository
    }

    fn push(&mut self, world: &World) {
        let sound = self.objects.iter().map(|(name, (folder, version))| {
            let meta = json!({"name": name, "namespace": NAMESPACE});
            let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": meta, "data": {"version": version.to_string()}});
            (format!("{folder}/{name}.json"), object.to_string().into_bytes())
        });
        let broken = self.broken.iter().map(|folder| {
            (
                format!("{folder}/mistake.yaml"),
                b"apiVersion: v1\nkind: ConfigMap\nmetadata: {name: [\n".to_vec(),
            )
        });
        self.commit = world.forge().push(sound.chain(broken).collect());
        self.lasting
            .retain(|name, _| self.objects.contains_key(name));
    }

    pub(super) fn commit(&mut self, shop: &Shop, dice: &Dice) {
        let name = dice.pick("object", &OBJECTS);
        match dice.pick("to", &[FOLDERS[0], FOLDERS[1], NOWHERE]) {
            NOWHERE => self.objects.remove(name),
            folder => self.objects.insert(name, (folder, shop.now())),
        };
        self.push(&shop.world);
    }

    pub(super) fn break_or_mend(&mut self, shop: &Shop, dice: &Dice) {
        let folder = dice.pick("folder", &FOLDERS);
        if !self.broken.remove(folder) {
            self.broken.insert(folder);
        }
        self.push(&shop.world);
    }

    pub(super) fn mend_all(&mut self, shop: &Shop) {
        if !std::mem::take(&mut self.broken).is_empty() {
            self.push(&shop.world);
        }
    }

    pub(super) async fn settle(&mut self, shop: &Shop) -> Result<(), String> {
        if shop.world.plan().repository_interval.is_none() {
            return Ok(());
        }
        wait_for(&shop.world, "the last commit", async || self.compare(shop)).await?;
        let uid = |name: &str| stored(shop, name)["metadata"]["uid"].take();
        if let Some((name, _)) = self
            .lasting
            .iter()
            .find(|(name, known)| uid(name) != **known)
        {
            return Err(format!(
                "the ConfigMap {name} was deleted, although each commit has declared it"
            ));
        }
        if self.broken.is_empty() {
            self.lasting = self.objects.keys().map(|name| (*name, uid(name))).collect();
        }
        Ok(())
    }

    fn compare(&self, shop: &Shop) -> Result<(), String> {
        let record = Record::find(&shop.view()).unwrap_or_default();
        let is_failing = |path: &&str| {
            record
                .folders
                .iter()
                .any(|it| it.path == *path && !it.problem.is_empty())
        };
        let has_commit = record
            .folders
            .iter()
            .any(|it| it.path == CONSTANT && it.commit == self.commit);
        if !has_commit
            || !self.broken.iter().all(is_failing)
            || self.broken.is_empty() && record.commit != self.commit
        {
            return Err(format!(
                "{:?} are broken in {}, but the record is {record:?}",
                self.broken, self.commit
            ));
        }
        for name in OBJECTS.into_iter().filter(|_| self.broken.is_empty()) {
            let found = stored(shop, name)["data"]["version"].take();
            let wanted = json!(
                self.objects
                    .get(name)
                    .map(|(_, version)| version.to_string())
            );
            if found != wanted {
                return Err(format!(
                    "the ConfigMap {name} has the version {found}, but the applied commit has {wanted}"
                ));
            }
        }
        Ok(())
    }
}

fn stored(shop: &Shop, name: &str) -> Value {
    shop.stored(&format!("configmaps/{NAMESPACE}/{name}"))
}
