//! [`Inventory`]: the objects that a set has written or is about to write, stored in ConfigMaps.

use std::collections::BTreeMap;

use kagero_resource::{Precondition, Request, ResourceName, Verb};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::api::{Api, delete, deletion, request, text};
use crate::report::{Identity, Problem, Reference};
use crate::set::SetId;

/// An entry with the longest names has under 1 KB, and a ConfigMap holds 1 MiB.
pub(crate) const PAGE_ENTRIES_MAX: usize = 1_000;

/// The *pages* are the ConfigMaps `NAME`, `NAME.1` and so on, with one line of JSON for each entry.
///
/// Invariants, which let [`Self::save`] stop after any write:
/// - An entry never moves to another page.
/// - The stored pages have no gap.
pub(crate) struct Inventory<'a> {
    id: &'a SetId,
    pages: Vec<Page>,
    /// Whether any pass has applied all of its objects.
    pub(crate) was_complete: bool,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Entry {
    #[serde(flatten)]
    pub(crate) object: Reference,
    /// `None` from just before the object's creation until the end of that pass.
    pub(crate) uid: Option<String>,
    /// The part of the set that answers for it, or "".
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) part: String,
    /// The failing parts that it may have moved to, if it has left its own. They hold back its pruning.
    #[serde(default, rename = "heirs", skip_serializing_if = "Vec::is_empty")]
    pub(crate) held_by: Vec<String>,
    /// Whether it has left and moved nowhere, so that a part which fails later does not hold it.
    #[serde(
        default,
        rename = "hasLeft",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub(crate) has_left: bool,
}

#[derive(Default)]
struct Page {
    entries: BTreeMap<Identity, Entry>,
    /// The ConfigMap, or null. Its resourceVersion keeps two passes from overwriting each other's entries.
    stored: Value,
}

impl<'a> Inventory<'a> {
    pub(crate) async fn load(api: &dyn Api, id: &'a SetId) -> Result<Self, Problem> {
        let mut pages = Vec::new();
        loop {
            let place = page_reference(id, pages.len());
            let stored = api.get(&config_maps(), &place.namespace, &place.name).await;
            let Some(stored) = stored.map_err(|status| Problem::of("", &place, &status))? else {
                break;
            };
            let why = "it should list the applied objects, but holds something else; delete it to start a new list";
            let entries = parse(&stored).ok_or_else(|| Problem::new("", Some(&place), why))?;
            pages.push(Page { entries, stored });
        }
        let was_complete = pages
            .first()
            .is_some_and(|page| page.stored["data"]["wasComplete"] == "true");
        Ok(Self {
            id,
            pages,
            was_complete,
        })
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.pages.iter().flat_map(|page| page.entries.values())
    }

    pub(crate) fn record(&mut self, object: &Reference, uid: Option<String>) {
        let identity = object.identity();
        let own_page = self
            .pages
            .iter()
            .position(|page| page.entries.contains_key(&identity));
        let index = own_page.or_else(|| {
            self.pages
                .iter()
                .position(|page| page.entries.len() < PAGE_ENTRIES_MAX)
        });
        let index = index.unwrap_or_else(|| {
            self.pages.push(Page::default());
            self.pages.len() - 1
        });
        let (object, part) = (object.clone(), self.part_of(object).to_owned());
        let entry = Entry {
            object,
            uid,
            part,
            held_by: Vec::new(),
            has_left: false,
        };
        self.pages[index].entries.insert(identity, entry);
    }

    /// "" also for an object without an entry.
    pub(crate) fn part_of(&self, object: &Reference) -> &str {
        let identity = object.identity();
        let entry = self.pages.iter().find_map(|it| it.entries.get(&identity));
        entry.map_or("", |entry| &entry.part)
    }

    /// Does nothing for an object without an entry.
    pub(crate) fn assign(&mut self, object: &Reference, part: &str) {
        if let Some(entry) = self.entry_mut(object) {
            part.clone_into(&mut entry.part);
        }
    }

    pub(crate) fn entry_mut(&mut self, object: &Reference) -> Option<&mut Entry> {
        let identity = object.identity();
        let mut pages = self.pages.iter_mut();
        pages.find_map(|it| it.entries.get_mut(&identity))
    }

    pub(crate) fn forget(&mut self, object: &Reference) {
        let identity = object.identity();
        for page in &mut self.pages {
            page.entries.remove(&identity);
        }
    }

    /// Writes the pages that have changed, and deletes empty ones at the end.
    pub(crate) async fn save(&mut self, api: &dyn Api) -> Result<(), Problem> {
        while let Some(page) = self.pages.pop_if(|page| page.entries.is_empty()) {
            if let Some(version) = page.stored["metadata"]["resourceVersion"].as_str() {
                let verb = deletion(Precondition {
                    uid: None,
                    resource_version: Some(version.to_owned()),
                });
                let place = page_reference(self.id, self.pages.len());
                delete(api, page_request(&place, verb))
                    .await
                    .map_err(|status| Problem::of("", &place, &status))?;
            }
        }
        for (index, page) in self.pages.iter_mut().enumerate() {
            let lines: Vec<_> = page
                .entries
                .values()
                .map(|entry| json!(entry).to_string())
                .collect();
            let data =
                json!({"objects": lines.join("\n"), "wasComplete": self.was_complete.to_string()});
            if page.stored["data"] == data {
                continue;
            }
            let place = page_reference(self.id, index);
            let mut map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": place.name}, "data": data});
            let verb = if page.stored.is_null() {
                Verb::Create(map)
            } else {
                map["metadata"] = page.stored["metadata"].clone();
                Verb::Update(map)
            };
            let written = api.write(page_request(&place, verb)).await;
            page.stored = written
                .map_err(|status| Problem::of("", &place, &status))?
                .object;
        }
        Ok(())
    }
}

pub(crate) fn is_page(id: &SetId, object: &Reference) -> bool {
    let index = object
        .name
        .rsplit_once('.')
        .and_then(|(_, index)| index.parse().ok());
    *object == page_reference(id, index.unwrap_or(0))
}

fn parse(page: &Value) -> Option<BTreeMap<Identity, Entry>> {
    let entries = text(page["data"].get("objects")?).lines().map(|line| {
        let entry: Entry = serde_json::from_str(line).ok()?;
        Some((entry.object.identity(), entry))
    });
    entries.collect()
}

fn page_request(page: &Reference, verb: Verb) -> Request {
    request(&config_maps(), &page.namespace, &page.name, verb)
}

fn page_reference(id: &SetId, index: usize) -> Reference {
    let name = match index {
        0 => id.name.clone(),
        _ => format!("{}.{index}", id.name),
    };
    Reference::new("v1", "ConfigMap", &id.namespace, &name)
}

fn config_maps() -> ResourceName {
    ResourceName::new("", "v1", "configmaps")
}
