//! Runs controllers in a test's [`World`].

#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::collections::BTreeSet;

use kagero_resource::cache::Cached;
pub use kagero_resource::world::{World, key, template};
use kagero_resource::{Cache, ObjectKey};

use super::kinds::each_kind;
use super::{Controller, Outcome};

/// A test fails if the controllers still write after this many rounds over all keys.
const ROUNDS_MAX: usize = 300;

/// All keys that a controller reconciles: its initial keys, and the keys of all objects of its kind.
pub fn all_keys_of(controller: &dyn Controller, cache: &Cache) -> BTreeSet<ObjectKey> {
    let mut keys: BTreeSet<_> = controller.initial_keys().into_iter().collect();
    each_kind!(T => if T::KIND_PREFIX == controller.kind_prefix() {
        keys.extend(cache.list::<T>().map(|(key, _)| key.clone()));
    });
    keys
}

/// What a [`World`] does with controllers.
pub trait Reconcile {
    /// Applies the writes of a reconciliation.
    fn apply_outcome(&mut self, outcome: &Outcome);
    /// Reconciles one key once; returns whether there was anything to do.
    fn reconcile(&mut self, controller: &dyn Controller, key: &ObjectKey) -> bool;
    /// Reconciles all keys until no controller has anything to do.
    fn settle(&mut self, controllers: &[&dyn Controller]);
}

impl Reconcile for World {
    fn apply_outcome(&mut self, outcome: &Outcome) {
        for write in &outcome.writes {
            self.submit(&write.request);
            write.event.iter().for_each(|event| self.submit(event));
        }
    }

    fn reconcile(&mut self, controller: &dyn Controller, key: &ObjectKey) -> bool {
        let outcome = controller
            .reconcile(&self.cache, key, self.now, &mut self.entropy)
            .unwrap();
        self.apply_outcome(&outcome);
        !outcome.writes.is_empty()
    }

    fn settle(&mut self, controllers: &[&dyn Controller]) {
        for _ in 0..ROUNDS_MAX {
            let mut has_written = false;
            for controller in controllers {
                for key in all_keys_of(*controller, &self.cache) {
                    has_written |= self.reconcile(*controller, &key);
                }
            }
            if !has_written {
                return;
            }
        }
        panic!(
            "the controllers never stop writing; events: {:?}",
            self.events
        );
    }
}
