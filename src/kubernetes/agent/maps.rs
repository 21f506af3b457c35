//! The ConfigMaps and Secrets that a node's pods refer to, each stored once.
//!
//! The data is packed into a few buffers ([`Data`]) to save memory, because the control plane runs in the same process.
//! As a map of strings, a ConfigMap with tens of thousands of short keys would take ten times the size of its JSON.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolume, PersistentVolumeSpec, Secret};
use kagero_records::volume_leases::{LEASE, VolumeLease};
use kagero_resource::cache::reads::ReadTarget;
use kagero_resource::cache::storage::annotation;

/// The data of a ConfigMap or a Secret, or the spec of a PersistentVolume. Invariants: `entries` is sorted by key. Each
/// key and each value begins where the previous key or value ends.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Data {
    keys: Box<str>,
    values: Box<[u8]>,
    entries: Box<[Entry]>,
}

/// Where one key ends in `Data::keys`, and where its value ends in `Data::values`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Entry {
    key_end: u32,
    value_end: u32,
    /// Whether an environment variable may use the value. False for a ConfigMap's `binaryData`.
    is_valid_in_env: bool,
}

/// One key with its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pair<'a> {
    /// The key.
    pub key: &'a str,
    /// Its value.
    pub value: &'a [u8],
    /// Whether an environment variable may use the value.
    pub is_valid_in_env: bool,
}

impl Data {
    /// Packs the pairs. Each tuple has a key, its value, and whether an environment variable may use the value.
    pub(super) fn new(mut pairs: Vec<(String, Vec<u8>, bool)>) -> Self {
        pairs.sort_by(|a, b| a.0.cmp(&b.0));
        let (mut keys, mut values, mut entries) = (String::new(), Vec::new(), Vec::new());
        let to_offset =
            |length: usize| u32::try_from(length).expect("objects are far smaller than 4 GiB");
        for (key, value, is_valid_in_env) in pairs {
            keys.push_str(&key);
            values.extend(value);
            entries.push(Entry {
                key_end: to_offset(keys.len()),
                value_end: to_offset(values.len()),
                is_valid_in_env,
            });
        }
        Self {
            keys: keys.into(),
            values: values.into(),
            entries: entries.into(),
        }
    }

    fn pair_at(&self, index: usize) -> Pair<'_> {
        let previous = index.checked_sub(1).map(|index| self.entries[index]);
        let (key_start, value_start) =
            previous.map_or((0, 0), |entry| (entry.key_end, entry.value_end));
        let entry = self.entries[index];
        Pair {
            key: &self.keys[key_start as usize..entry.key_end as usize],
            value: &self.values[value_start as usize..entry.value_end as usize],
            is_valid_in_env: entry.is_valid_in_env,
        }
    }

    /// All keys with their values, sorted by key.
    pub fn pairs(&self) -> impl Iterator<Item = Pair<'_>> {
        (0..self.entries.len()).map(|index| self.pair_at(index))
    }

    /// Finds a key.
    pub fn get(&self, key: &str) -> Option<Pair<'_>> {
        let (mut low, mut high) = (0, self.entries.len());
        while low < high {
            let middle = usize::midpoint(low, high);
            let pair = self.pair_at(middle);
            match pair.key.cmp(key) {
                std::cmp::Ordering::Less => low = middle + 1,
                std::cmp::Ordering::Greater => high = middle,
                std::cmp::Ordering::Equal => return Some(pair),
            }
        }
        None
    }
}

impl From<ConfigMap> for Data {
    fn from(map: ConfigMap) -> Self {
        let text = map.data.into_iter().flatten();
        let text = text.map(|(key, value)| (key, value.into_bytes(), true));
        let binary = map.binary_data.into_iter().flatten();
        let binary = binary.map(|(key, value)| (key, value.0, false));
        Self::new(text.chain(binary).collect())
    }
}

impl From<Secret> for Data {
    fn from(secret: Secret) -> Self {
        let data = secret.data.into_iter().flatten();
        Self::new(data.map(|(key, value)| (key, value.0, true)).collect())
    }
}

/// The keys under which [`Data`] holds a volume's spec and its name.
const VOLUME_SPEC: &str = "spec";
const VOLUME_NAME: &str = "name";

impl From<PersistentVolume> for Data {
    fn from(volume: PersistentVolume) -> Self {
        let spec = serde_json::to_vec(&volume.spec).expect("serialising a spec cannot fail");
        let mut pairs = vec![(VOLUME_SPEC.to_owned(), spec, false)];
        if let Some(lease) = annotation(&volume.metadata, LEASE) {
            pairs.push((LEASE.to_owned(), lease.into(), false));
        }
        if let Some(name) = volume.metadata.name {
            pairs.push((VOLUME_NAME.to_owned(), name.into(), false));
        }
        Self::new(pairs)
    }
}

impl Data {
    /// Packs names with their texts.
    pub(super) fn of_texts(texts: impl Iterator<Item = (String, String)>) -> Self {
        Self::new(
            texts
                .map(|(name, text)| (name, text.into_bytes(), false))
                .collect(),
        )
    }

    /// The size of all values, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.values.len()
    }

    /// The lease of the PersistentVolume from which this data was created.
    pub(super) fn volume_lease(&self) -> Option<VolumeLease> {
        VolumeLease::parse(self.get(LEASE)?.value)
    }

    /// The name of that PersistentVolume. A leader of c41cf81e sends none.
    pub(super) fn volume_name(&self) -> Option<&str> {
        str::from_utf8(self.get(VOLUME_NAME)?.value).ok()
    }

    /// Decodes the spec of the PersistentVolume from which this data was created.
    pub fn volume_spec(&self) -> Option<PersistentVolumeSpec> {
        serde_json::from_slice(self.get(VOLUME_SPEC)?.value).ok()
    }
}

/// The name under which a pod's service account tokens are stored among the pod's Secrets. No real Secret can have this
/// name.
pub const TOKENS: &str = "/tokens";
/// The same for the folders of the volumes that storage drivers mount, by the volume's name.
pub(super) const DRIVER_FOLDERS: &str = "/drivers";

/// Data by the name of its ConfigMap, Secret or PersistentVolumeClaim.
pub type DataByName = BTreeMap<String, Arc<Data>>;

/// The objects that a pod refers to. Objects that do not exist are absent from the maps.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ReferencedObjects {
    /// ConfigMaps.
    pub config_maps: DataByName,
    /// Secrets.
    pub secrets: DataByName,
    /// The volume that is bound to each PersistentVolumeClaim, by the claim's name. A claim without a volume is absent.
    pub claims: DataByName,
}

/// The ConfigMaps, Secrets and volumes that the leader has sent to this node.
#[derive(Debug, Default)]
pub(super) struct Maps(BTreeMap<ReadTarget, Arc<Data>>);

impl Maps {
    /// Stores the ConfigMaps and Secrets that the leader sent; `None` means deleted. If `full` is true, all objects
    /// that are not in `received` are dropped. Returns the names of the objects whose data changed. Other changes, such
    /// as a new annotation, do not affect a pod.
    pub(super) fn update(
        &mut self,
        full: bool,
        received: Vec<(ReadTarget, Option<Arc<Data>>)>,
    ) -> BTreeSet<ReadTarget> {
        let previous_objects = if full {
            std::mem::take(&mut self.0)
        } else {
            BTreeMap::new()
        };
        let mut changed = BTreeSet::new();
        for (target, data) in received {
            let stored = self
                .0
                .get(&target)
                .or_else(|| previous_objects.get(&target))
                .cloned();
            if stored != data {
                changed.insert(target.clone());
            }
            // If the data is unchanged, keep the stored copy, which the pods already share.
            match stored
                .filter(|stored| Some(stored) == data.as_ref())
                .or(data)
            {
                Some(data) => drop(self.0.insert(target, data)),
                None => drop(self.0.remove(&target)),
            }
        }
        changed
    }

    pub(super) fn get(&self, target: &ReadTarget) -> Option<&Data> {
        self.0.get(target).map(Arc::as_ref)
    }

    /// Looks up the given ConfigMaps, Secrets and volumes of claims. Missing ones are left out.
    pub(super) fn lookup(&self, targets: &BTreeSet<ReadTarget>) -> ReferencedObjects {
        let mut referenced = ReferencedObjects::default();
        self.copy_to(&mut referenced, targets);
        referenced
    }

    /// Updates the given objects in `referenced`, and removes those that are missing.
    pub(super) fn copy_to<'a>(
        &self,
        referenced: &mut ReferencedObjects,
        targets: impl IntoIterator<Item = &'a ReadTarget>,
    ) {
        for target in targets {
            let by_name = match target {
                ReadTarget::ConfigMap(_) => &mut referenced.config_maps,
                ReadTarget::Secret(_) | ReadTarget::NodeGenerated(_) => &mut referenced.secrets,
                ReadTarget::Claim(_) => &mut referenced.claims,
            };
            let name = match target {
                ReadTarget::NodeGenerated(_) => TOKENS,
                target => &target.key().name,
            };
            match self.0.get(target) {
                Some(data) => drop(by_name.insert(name.to_owned(), Arc::clone(data))),
                None => drop(by_name.remove(name)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use kagero_resource::ObjectKey;
    use serde_json::json;

    use super::*;

    fn data(value: serde_json::Value) -> Data {
        let map: ConfigMap = serde_json::from_value(value).unwrap();
        map.into()
    }

    #[test]
    fn packing_preserves_the_data() {
        let packed = data(json!({"data": {"c": "3", "a": ""}, "binaryData": {"b": "AAE="}}));
        let pairs = packed.pairs();
        let pairs: Vec<_> = pairs.map(|p| (p.key, p.value, p.is_valid_in_env)).collect();
        let expected: [(&str, &[u8], bool); 3] =
            [("a", b"", true), ("b", &[0, 1], false), ("c", b"3", true)];
        assert_eq!(pairs, expected);
        for pair in packed.pairs() {
            assert_eq!(packed.get(pair.key), Some(pair));
        }
        assert_eq!(packed.get("bb"), None);
        assert_eq!(Data::default().get(""), None);
    }

    #[test]
    fn only_the_given_objects_are_copied() {
        let target = |name: &str| ReadTarget::ConfigMap(ObjectKey::new("n", name));
        let all = BTreeSet::from([target("a"), target("b")]);
        let received = all.iter().map(|one| (one.clone(), Some(Arc::default())));
        let mut maps = Maps::default();
        maps.update(true, received.collect());
        let mut referenced = maps.lookup(&all);
        maps.update(true, Vec::new());
        maps.copy_to(&mut referenced, [&target("a")]);
        assert_eq!(referenced.config_maps.keys().collect::<Vec<_>>(), ["b"]);
    }

    #[test]
    fn receiving_equal_data_reports_no_change_and_keeps_the_stored_copy() {
        let target = ReadTarget::ConfigMap(ObjectKey::new("n", "m"));
        let received = |text: &str| {
            let data = Arc::new(data(json!({"data": {"k": text}})));
            vec![(target.clone(), Some(data))]
        };
        let mut maps = Maps::default();
        let changed = BTreeSet::from([target.clone()]);
        assert_eq!(maps.update(true, received("1")), changed);
        let first = maps.lookup(&changed).config_maps;
        for full in [false, true] {
            assert_eq!(maps.update(full, received("1")), BTreeSet::new());
            assert!(Arc::ptr_eq(
                &maps.lookup(&changed).config_maps["m"],
                &first["m"]
            ));
        }
        assert_eq!(maps.update(false, received("2")), changed);
        assert_eq!(maps.update(false, vec![(target.clone(), None)]), changed);
        assert!(maps.lookup(&changed).config_maps.is_empty());
        maps.update(false, received("2"));
        maps.update(true, Vec::new());
        assert!(
            maps.0.is_empty(),
            "a full update should drop all objects that it does not list"
        );
    }
}
