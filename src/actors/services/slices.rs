//! [`SlicesOf`]: which EndpointSlices belong to which Service.

use std::collections::{BTreeMap, BTreeSet};

use crate::resource::ObjectKey;

/// An index in both directions. Invariant: both maps hold the same pairs.
#[derive(Debug, Default)]
pub(in crate::actors) struct SlicesOf {
    /// The Service of each slice, also after the slice is gone.
    service_of: BTreeMap<ObjectKey, ObjectKey>,
    slices_of: BTreeMap<ObjectKey, BTreeSet<ObjectKey>>,
}

impl SlicesOf {
    /// Records the name of the Service to which a slice belongs now. Returns the Services that this concerns: the
    /// earlier one and the present one.
    pub(in crate::actors) fn assign(
        &mut self,
        slice: &ObjectKey,
        service: Option<&str>,
    ) -> BTreeSet<ObjectKey> {
        let now = service.map(|service| ObjectKey::new(&*slice.namespace, service));
        let earlier = match &now {
            Some(service) => self.service_of.insert(slice.clone(), service.clone()),
            None => self.service_of.remove(slice),
        };
        if earlier != now {
            if let Some(earlier) = &earlier
                && let Some(slices) = self.slices_of.get_mut(earlier)
            {
                slices.remove(slice);
                if slices.is_empty() {
                    self.slices_of.remove(earlier);
                }
            }
            if let Some(now) = &now {
                let slices = self.slices_of.entry(now.clone()).or_default();
                slices.insert(slice.clone());
            }
        }
        earlier.into_iter().chain(now).collect()
    }

    /// The slices of a Service.
    pub(in crate::actors) fn of(&self, service: &ObjectKey) -> impl Iterator<Item = &ObjectKey> {
        self.slices_of.get(service).into_iter().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slice_that_moves_concerns_both_services() {
        let key = |name: &str| ObjectKey::new("a", name);
        let mut slices = SlicesOf::default();
        assert_eq!(slices.assign(&key("1"), Some("web")), [key("web")].into());
        assert_eq!(
            slices.assign(&key("1"), Some("db")),
            [key("db"), key("web")].into()
        );
        assert_eq!(slices.of(&key("web")).count(), 0);
        assert!(slices.of(&key("db")).eq([&key("1")]));
        assert_eq!(slices.assign(&key("1"), None), [key("db")].into());
        assert_eq!(slices.of(&key("db")).count(), 0);
    }
}
