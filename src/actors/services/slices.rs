//! [`SliceIndex`] records which EndpointSlices belong to which Service.

use std::collections::{BTreeMap, BTreeSet};

use crate::resource::ObjectKey;

/// An index in both directions. Invariant: both maps hold the same pairs.
#[derive(Debug, Default)]
pub(in crate::actors) struct SliceIndex {
    /// The Service of each slice. It is needed when a slice is deleted, because the slice's label is then gone.
    service_of: BTreeMap<ObjectKey, ObjectKey>,
    slices_of: BTreeMap<ObjectKey, BTreeSet<ObjectKey>>,
}

impl SliceIndex {
    /// Records that a slice now belongs to the Service named `service`, or to no Service if `service` is `None`.
    /// Returns the affected Services: the slice's previous Service and its current Service.
    pub(in crate::actors) fn assign(
        &mut self,
        slice: &ObjectKey,
        service: Option<&str>,
    ) -> BTreeSet<ObjectKey> {
        let current = service.map(|service| ObjectKey::new(&*slice.namespace, service));
        let previous = match &current {
            Some(service) => self.service_of.insert(slice.clone(), service.clone()),
            None => self.service_of.remove(slice),
        };
        if previous != current {
            if let Some(previous) = &previous
                && let Some(slices) = self.slices_of.get_mut(previous)
            {
                slices.remove(slice);
                if slices.is_empty() {
                    self.slices_of.remove(previous);
                }
            }
            if let Some(current) = &current {
                let slices = self.slices_of.entry(current.clone()).or_default();
                slices.insert(slice.clone());
            }
        }
        previous.into_iter().chain(current).collect()
    }

    /// The slices of a Service.
    pub(in crate::actors) fn slices_for(
        &self,
        service: &ObjectKey,
    ) -> impl Iterator<Item = &ObjectKey> {
        self.slices_of.get(service).into_iter().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moving_a_slice_affects_both_services() {
        let key = |name: &str| ObjectKey::new("a", name);
        let mut slices = SliceIndex::default();
        assert_eq!(slices.assign(&key("1"), Some("web")), [key("web")].into());
        assert_eq!(
            slices.assign(&key("1"), Some("db")),
            [key("db"), key("web")].into()
        );
        assert_eq!(slices.slices_for(&key("web")).count(), 0);
        assert!(slices.slices_for(&key("db")).eq([&key("1")]));
        assert_eq!(slices.assign(&key("1"), None), [key("db")].into());
        assert_eq!(slices.slices_for(&key("db")).count(), 0);
    }
}
