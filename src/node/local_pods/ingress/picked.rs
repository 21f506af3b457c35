//! [`Picked`] follows the few objects of a kind that matter to its reader, and keeps nothing of the others.

use std::collections::{BTreeMap, BTreeSet};

use kagero_replica::replica::StateUpdate;
use kagero_replica::task_budget::spend;
use kagero_resource::ObjectKey;
use kagero_resource::cache::split_key;
use kagero_store::{Record, View};

/// What a reader has picked from the objects under a key prefix.
pub(crate) struct Picked<T> {
    prefix: &'static str,
    pub(crate) by_key: BTreeMap<ObjectKey, T>,
}

impl<T: PartialEq> Picked<T> {
    pub(crate) fn new(prefix: &'static str) -> Self {
        let by_key = BTreeMap::new();
        Self { prefix, by_key }
    }

    /// Calls `pick` with the JSON of each changed object. Returns the keys whose results have changed.
    pub(crate) async fn update(
        &mut self,
        state_update: &StateUpdate,
        pick: impl Fn(&[u8]) -> Option<T>,
    ) -> BTreeSet<ObjectKey> {
        let Some(changes) = state_update.changes_under(self.prefix) else {
            let all = Self::of(self.prefix, &state_update.view, pick).await;
            let earlier = std::mem::replace(self, all);
            return earlier
                .by_key
                .into_keys()
                .chain(self.by_key.keys().cloned())
                .collect();
        };
        self.read(changes.collect(), pick).await
    }

    /// Calls `pick` with the JSON of each object.
    pub(crate) async fn of(
        prefix: &'static str,
        view: &View,
        pick: impl Fn(&[u8]) -> Option<T>,
    ) -> Self {
        let mut picked = Self::new(prefix);
        let all = view.range(prefix).map(|(key, record)| (key, Some(record)));
        picked.read(all.collect(), pick).await;
        picked
    }

    async fn read(
        &mut self,
        records: Vec<(&str, Option<&Record>)>,
        pick: impl Fn(&[u8]) -> Option<T>,
    ) -> BTreeSet<ObjectKey> {
        let mut changed = BTreeSet::new();
        for (key, record) in records {
            let new = record.and_then(|record| pick(&record.value));
            if let Some((_, key)) = split_key(key)
                && self.by_key.get(&key) != new.as_ref()
            {
                self.by_key.remove(&key);
                self.by_key.extend(new.map(|new| (key.clone(), new)));
                changed.insert(key);
            }
            spend(record.map_or(0, |record| record.value.len())).await;
        }
        changed
    }
}
