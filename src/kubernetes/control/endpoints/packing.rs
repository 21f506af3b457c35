//! Packs endpoints into EndpointSlices. The aim is that a small change of the endpoints rewrites only a few slices.
//!
//! An existing endpoint stays in its slice. New endpoints first go into slices that must be written anyway. The rest
//! go into the fullest slice that has enough space, or else into new slices. Slices are never merged, because merging
//! would rewrite many endpoints that did not change.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::discovery::v1::{Endpoint, EndpointPort, EndpointSlice};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kagero_resource::cache::ingresses::AWAITS_POD;
use kagero_resource::cache::sleep::MAY_SLEEP;
use kagero_resource::{Cache, ObjectKey, ResourceName, Verb, Writer};
use serde_json::{Value, json};

use super::{HEADLESS, MANAGED_BY, SERVICE_NAME_LABEL, merge_patch_for_map};
use crate::Outcome;
use crate::patches::version_precondition;

/// The maximum number of endpoints in a slice, as in Kubernetes.
pub(super) const SLICE_ENDPOINTS_MAX: usize = 100;
/// One reconciliation stops creating slices once they have this many ports together. A thousand ports take a megabyte until
/// they are written. The new slices cause the next reconciliation, which creates more.
const BURST_PORTS_MAX: usize = 8_000;
/// The labels of a [`SliceOwner`] are copied to its slices only if there are at most this many labels. Without a limit,
/// each of a thousand slices could get 400 KB of labels.
pub(super) const COPIED_LABELS_MAX: usize = 64;

/// Endpoints that have the same IP family and the same ports, and so can be in the same slice.
#[derive(Clone, Debug)]
pub(crate) struct EndpointGroup {
    family: &'static str,
    ports: Vec<EndpointPort>,
    /// The endpoints, by their [`identity`].
    endpoints: BTreeMap<String, Endpoint>,
}

impl EndpointGroup {
    pub(crate) fn new(family: &'static str, ports: Vec<EndpointPort>) -> Self {
        Self {
            family,
            ports,
            endpoints: BTreeMap::new(),
        }
    }

    pub(crate) fn add(&mut self, endpoint: Endpoint) {
        self.endpoints.insert(identity(&endpoint), endpoint);
    }

    fn has_family_and_ports_of(&self, slice: &EndpointSlice) -> bool {
        let ports = slice.ports.as_deref().unwrap_or_default();
        slice.address_type == self.family && ports == self.ports
    }
}

/// Drops empty groups, and merges groups that have the same family and ports. Without merging, two such groups would
/// compete for the same slices.
fn merge_groups(groups: Vec<EndpointGroup>) -> Vec<EndpointGroup> {
    let mut merged: Vec<EndpointGroup> = Vec::new();
    for group in groups.into_iter().filter(|g| !g.endpoints.is_empty()) {
        let same_group = merged
            .iter_mut()
            .find(|other| other.family == group.family && other.ports == group.ports);
        match same_group {
            Some(same_group) => same_group.endpoints.extend(group.endpoints),
            None => merged.push(group),
        }
    }
    merged
}

/// The stable identity of an endpoint: its pod's name, or its address.
fn identity(endpoint: &Endpoint) -> String {
    let pod = endpoint.target_ref.as_ref().and_then(|t| t.name.clone());
    pod.unwrap_or_else(|| endpoint.addresses.first().cloned().unwrap_or_default())
}

/// The object that owns a set of slices (a Service or an `Endpoints` object), and the metadata that these slices share.
#[derive(Debug)]
pub(crate) struct SliceOwner {
    pub(crate) writer: Writer,
    /// The value of the slices' `managed-by` label: the name of the controller that writes them.
    pub(crate) manager: &'static str,
    pub(crate) service: ObjectKey,
    /// The owner reference that each slice gets.
    pub(crate) reference: OwnerReference,
    /// Labels in addition to those that identify the slices' Service and controller.
    pub(crate) labels: BTreeMap<String, String>,
    /// The IP families that must have at least one slice, even an empty one.
    pub(crate) families_needing_a_slice: Vec<&'static str>,
}

/// An existing slice, and the endpoints that it should have.
struct PlannedSlice<'a> {
    key: &'a ObjectKey,
    stored: &'a Arc<EndpointSlice>,
    endpoints: Vec<Endpoint>,
    /// Whether `endpoints` differs from the endpoints of `stored`.
    is_changed: bool,
}

impl SliceOwner {
    /// Creates, updates and deletes the owner's slices, so that they contain exactly the endpoints of `groups`.
    pub(crate) fn sync(mut self, cache: &Cache, groups: Vec<EndpointGroup>, outcome: &mut Outcome) {
        self.complete_labels();
        let existing =
            cache.owned_by::<EndpointSlice>(&self.service.namespace, &self.reference.uid);
        let mut existing: Vec<_> = existing
            .filter(|(_, slice)| slice.metadata.deletion_timestamp.is_none())
            .collect();
        let mut required_empty_families = std::mem::take(&mut self.families_needing_a_slice);
        required_empty_families.retain(|family| {
            groups
                .iter()
                .all(|group| group.family != *family || group.endpoints.is_empty())
        });
        for group in merge_groups(groups) {
            let (matching, other_slices) = existing
                .into_iter()
                .partition(|(_, slice)| group.has_family_and_ports_of(slice));
            existing = other_slices;
            self.pack(group, matching, outcome);
        }
        for (key, slice) in existing {
            // If a required family has no endpoints, one of its slices is emptied and kept for future pods.
            let family_index = required_empty_families
                .iter()
                .position(|family| slice.address_type == *family);
            match family_index {
                Some(index) => {
                    required_empty_families.remove(index);
                    self.patch_if_needed(
                        PlannedSlice {
                            key,
                            stored: slice,
                            is_changed: !slice.endpoints.is_empty(),
                            endpoints: Vec::new(),
                        },
                        outcome,
                    );
                }
                None => {
                    outcome.write(self.writer.delete::<EndpointSlice>(key, &slice.metadata));
                }
            }
        }
        for family in required_empty_families {
            self.create(&EndpointGroup::new(family, Vec::new()), Vec::new(), outcome);
        }
    }

    /// Like [`Self::sync`], but one slice has the name of the Service. Its name sorts first, so it keeps its endpoints,
    /// and the slices that had them before are deleted. `placeholder` gives it a family and ports if `groups` is empty.
    pub(crate) fn sync_with_named_slice(
        mut self,
        cache: &Cache,
        groups: Vec<EndpointGroup>,
        placeholder: &EndpointGroup,
        outcome: &mut Outcome,
    ) {
        let groups = merge_groups(groups);
        if cache.get::<EndpointSlice>(&self.service).is_none() {
            self.complete_labels();
            let group = groups.first().unwrap_or(placeholder);
            let endpoints = group.endpoints.values().take(SLICE_ENDPOINTS_MAX);
            let mut object = self.new_slice(group, endpoints.cloned().collect());
            object["metadata"]["name"] = json!(self.service.name);
            self.write_new(object, outcome);
            // Existing slices must stay up to date even if the new one is refused.
            if cache
                .owned_keys::<EndpointSlice>(&self.reference.uid, None)
                .next()
                .is_none()
            {
                return;
            }
        }
        self.sync(cache, groups, outcome);
    }

    fn complete_labels(&mut self) {
        if self.labels.len() > COPIED_LABELS_MAX {
            self.labels
                .retain(|key, _| [HEADLESS, AWAITS_POD, MAY_SLEEP].contains(&key.as_str()));
        }
        self.labels
            .insert(SERVICE_NAME_LABEL.into(), self.service.name.clone());
        self.labels.insert(MANAGED_BY.into(), self.manager.into());
    }

    /// Distributes a group's endpoints over the existing slices that have the group's family and ports (`matching`),
    /// and over new slices. Deletes the slices that become empty.
    fn pack(
        &self,
        mut group: EndpointGroup,
        matching: Vec<(&ObjectKey, &Arc<EndpointSlice>)>,
        outcome: &mut Outcome,
    ) {
        let mut slices: Vec<PlannedSlice<'_>> = Vec::new();
        for (key, slice) in matching {
            let current = slice.endpoints.iter();
            let endpoints: Vec<_> = current
                .filter_map(|endpoint| group.endpoints.remove(&identity(endpoint)))
                .collect();
            slices.push(PlannedSlice {
                key,
                stored: slice,
                is_changed: endpoints != slice.endpoints,
                endpoints,
            });
        }
        let mut unplaced: Vec<Endpoint> =
            std::mem::take(&mut group.endpoints).into_values().collect();
        let free_space =
            |slice: &PlannedSlice<'_>| SLICE_ENDPOINTS_MAX.saturating_sub(slice.endpoints.len());
        for slice in slices.iter_mut().filter(|slice| slice.is_changed) {
            let count = unplaced.len().min(free_space(slice));
            slice.endpoints.extend(unplaced.drain(..count));
        }
        while unplaced.len() >= SLICE_ENDPOINTS_MAX {
            self.create(
                &group,
                unplaced.drain(..SLICE_ENDPOINTS_MAX).collect(),
                outcome,
            );
        }
        if !unplaced.is_empty() {
            let large_enough = slices
                .iter_mut()
                .filter(|slice| free_space(slice) >= unplaced.len());
            match large_enough.min_by_key(|slice| free_space(slice)) {
                Some(slice) => {
                    slice.is_changed = true;
                    slice.endpoints.append(&mut unplaced);
                }
                None => self.create(&group, unplaced, outcome),
            }
        }
        for slice in slices {
            if slice.endpoints.is_empty() {
                let meta = &slice.stored.metadata;
                outcome.write(self.writer.delete::<EndpointSlice>(slice.key, meta));
            } else {
                self.patch_if_needed(slice, outcome);
            }
        }
    }

    fn patch_if_needed(&self, planned: PlannedSlice<'_>, outcome: &mut Outcome) {
        let meta = &planned.stored.metadata;
        let labels = merge_patch_for_map(meta.labels.as_ref(), &self.labels);
        if !planned.is_changed && labels.is_none() {
            return;
        }
        let mut metadata = version_precondition(meta);
        metadata.extend(labels.map(|labels| ("labels".to_owned(), labels)));
        let mut patch = json!({ "metadata": metadata });
        if planned.is_changed {
            patch["endpoints"] = json!(planned.endpoints);
        }
        outcome.write(self.writer.patch::<EndpointSlice>(planned.key, patch));
    }

    fn create(&self, group: &EndpointGroup, endpoints: Vec<Endpoint>, outcome: &mut Outcome) {
        let created_ports = outcome
            .writes
            .iter()
            .filter_map(|write| match &write.request.verb {
                Verb::Create(slice) => slice["ports"].as_array().map(Vec::len),
                _ => None,
            });
        if created_ports.sum::<usize>() >= BURST_PORTS_MAX {
            return;
        }
        let mut object = self.new_slice(group, endpoints);
        object["metadata"]["generateName"] = json!(format!("{}-", self.service.name));
        self.write_new(object, outcome);
    }

    /// A slice that has no name yet.
    fn new_slice(&self, group: &EndpointGroup, endpoints: Vec<Endpoint>) -> Value {
        json!({
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": {
                "namespace": self.service.namespace,
                "labels": self.labels,
                "ownerReferences": [self.reference],
            },
            "addressType": group.family,
            "ports": group.ports,
            "endpoints": endpoints,
        })
    }

    fn write_new(&self, object: Value, outcome: &mut Outcome) {
        let resource = ResourceName::of::<EndpointSlice>();
        outcome.write(
            self.writer
                .create(resource, &self.service.namespace, object),
        );
    }
}
