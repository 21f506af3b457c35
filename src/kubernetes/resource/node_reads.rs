//! The data that a pod needs from cluster-scoped objects: the certificates of ClusterTrustBundles, and the handler of
//! its RuntimeClass. Each node reads these objects from its own copy of the cluster state.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{ClusterTrustBundleProjection, Pod, VolumeProjection};
use kagero_store::{Revision, View};
use serde_json::Value;

use super::kinds::registry;
use super::pod_certificate::carrier::PLACEHOLDER_PREFIX;
use super::schema::json::non_empty_str;
use super::selector::Labels;
use super::validate::certificates::pem_blocks;

/// The key of the RuntimeClass handler in the result of [`ClusterScopedObjects::find`].
pub const HANDLER_KEY: &str = "/handler";
/// The maximum number of bytes that [`ClusterScopedObjects::find`] may read and copy for one pod. The limit is needed
/// because a pod may have thousands of volume sources that select the same bundles. For comparison, the certificates of
/// all public CAs take 220 KB.
const LOOKUP_BYTES_MAX: usize = 4 << 20;
/// The fixed cost of examining one bundle or certificate, in bytes. A lookup counts this in addition to the text.
const ITEM_OVERHEAD_BYTES: usize = 16;

/// The cluster-scoped objects that one pod refers to.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PodClusterRefs {
    runtime_class: Option<String>,
    /// The pod's `clusterTrustBundle` volume sources. Some of them may be placeholders, which select no bundle:
    /// `k8s-openapi` has no type for `podCertificate` sources, so Kagero encodes each of those as a
    /// `clusterTrustBundle` source with a special name.
    bundles: Vec<ClusterTrustBundleProjection>,
}

/// The ClusterTrustBundles and RuntimeClasses of a cluster.
#[derive(Debug, Default)]
pub struct ClusterScopedObjects {
    /// The number of objects and their newest revision. This pair changes whenever one of the objects changes.
    version: (usize, Revision),
    bundles: BTreeMap<String, Bundle>,
    /// The handler of each RuntimeClass.
    handlers: BTreeMap<String, String>,
}

/// The parts of a ClusterTrustBundle that a lookup needs.
#[derive(Debug)]
struct Bundle {
    signer: Option<String>,
    labels: Value,
    /// Each certificate in PEM.
    certificates: Vec<String>,
}

impl Bundle {
    fn of(object: &Value) -> Self {
        let text = object["spec"]["trustBundle"].as_str().unwrap_or_default();
        let blocks = pem_blocks(text, "CERTIFICATE").unwrap_or_default();
        Self {
            signer: non_empty_str(&object["spec"]["signerName"]).map(str::to_owned),
            labels: object["metadata"]["labels"].clone(),
            certificates: blocks.iter().map(|der| to_pem(der)).collect(),
        }
    }
}

impl PodClusterRefs {
    /// Collects the references of a pod; `None` if it has none.
    pub fn of(pod: &Pod) -> Option<Self> {
        let spec = pod.spec.as_ref()?;
        let runtime_class = spec.runtime_class_name.clone();
        let volumes = spec.volumes.iter().flatten();
        let projected_sources =
            volumes.filter_map(|volume| volume.projected.as_ref()?.sources.as_ref());
        let bundle_source = |source: &VolumeProjection| source.cluster_trust_bundle.clone();
        let bundles: Vec<_> = projected_sources
            .flatten()
            .filter_map(bundle_source)
            .collect();
        (runtime_class.is_some() || !bundles.is_empty()).then_some(Self {
            runtime_class,
            bundles,
        })
    }

    /// The number of the pod's `clusterTrustBundle` volume sources, including placeholders.
    pub fn source_count(&self) -> usize {
        self.bundles.len()
    }

    /// Whether the pod has a `clusterTrustBundle` volume source that is not a placeholder.
    pub fn has_bundles(&self) -> bool {
        let mut names = self
            .bundles
            .iter()
            .map(|source| source.name.as_deref().unwrap_or_default());
        names.any(|name| !name.starts_with(PLACEHOLDER_PREFIX))
    }
}

impl ClusterScopedObjects {
    /// Creates the collection from ClusterTrustBundles and RuntimeClasses in their API JSON form.
    pub fn new(bundles: Vec<Value>, runtime_classes: Vec<Value>) -> Self {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let bundle = |object: &Value| (text(&object["metadata"]["name"]), Bundle::of(object));
        let handler =
            |object: &Value| (text(&object["metadata"]["name"]), text(&object["handler"]));
        Self {
            version: (0, 0),
            bundles: bundles.iter().map(bundle).collect(),
            handlers: runtime_classes.iter().map(handler).collect(),
        }
    }

    /// Reloads the objects if any of them has changed. Returns whether it reloaded.
    pub fn update(&mut self, view: &View) -> bool {
        let prefix = |group, plural| {
            let kind = registry::find(group, "v1", plural);
            kind.expect("the kind is built-in").key_prefix(None)
        };
        let bundles = prefix("certificates.k8s.io", "clustertrustbundles");
        let runtime_classes = prefix("node.k8s.io", "runtimeclasses");
        let records = view.range(&bundles).chain(view.range(&runtime_classes));
        let version = records.fold((0, 0), |(count, newest), (_, record)| {
            (count + 1, newest.max(record.mod_revision))
        });
        if version == self.version {
            return false;
        }
        let read_objects = |prefix: &str| {
            let objects = view.range(prefix);
            let objects =
                objects.filter_map(|(_, record)| serde_json::from_slice(&record.value).ok());
            objects.collect()
        };
        *self = Self {
            version,
            ..Self::new(read_objects(&bundles), read_objects(&runtime_classes))
        };
        true
    }

    /// Looks up the data that a pod refers to. Returns a map with the data, and the number of bytes read and copied.
    ///
    /// The map has the RuntimeClass handler under [`HANDLER_KEY`], and the certificates of each volume source under
    /// its [`bundle_key`]. There is no entry for an object that does not exist. Once the lookup reaches
    /// [`LOOKUP_BYTES_MAX`], the remaining volume sources get no entry either.
    pub fn find(&self, references: &PodClusterRefs) -> (BTreeMap<String, ByteString>, usize) {
        let (mut found, mut bytes_left) = (BTreeMap::new(), LOOKUP_BYTES_MAX);
        if let Some(handler) = references
            .runtime_class
            .as_ref()
            .and_then(|name| self.handlers.get(name))
        {
            found.insert(
                HANDLER_KEY.to_owned(),
                ByteString(handler.as_bytes().to_vec()),
            );
        }
        for source in &references.bundles {
            if let Entry::Vacant(entry) = found.entry(bundle_key(source))
                && let Some(pem) = self.selected_certificates(source, &mut bytes_left)
            {
                entry.insert(ByteString(pem.into_bytes()));
            }
        }
        (found, LOOKUP_BYTES_MAX - bytes_left)
    }

    /// The certificates of all bundles that a volume source selects, as PEM without duplicates. `None` if no bundle
    /// matches, or if `bytes_left` is too small.
    fn selected_certificates(
        &self,
        source: &ClusterTrustBundleProjection,
        bytes_left: &mut usize,
    ) -> Option<String> {
        let mut spend_bytes = |bytes: usize| {
            *bytes_left = bytes_left.saturating_sub(ITEM_OVERHEAD_BYTES + bytes);
            (*bytes_left > 0).then_some(())
        };
        let mut selected = Vec::new();
        if let Some(name) = &source.name {
            selected.push(self.bundles.get(name)?);
        } else {
            let selector_bytes = bundle_key(source).len();
            spend_bytes(selector_bytes)?;
            // As in Kubernetes, an absent selector matches no bundle, and an empty selector matches all.
            let labels = Labels::of(source.label_selector.as_ref()?).ok()?;
            for bundle in self.bundles.values() {
                let has_same_signer =
                    bundle.signer.is_some() && bundle.signer == source.signer_name;
                // Matching a bundle's labels costs as much as reading the selector once.
                spend_bytes(if has_same_signer { selector_bytes } else { 0 })?;
                if has_same_signer && labels.matches_json(&bundle.labels) {
                    selected.push(bundle);
                }
            }
        }
        let mut certificates = BTreeSet::new();
        for certificate in selected.iter().flat_map(|bundle| &bundle.certificates) {
            spend_bytes(certificate.len())?;
            certificates.insert(certificate.as_str());
        }
        (!selected.is_empty()).then(|| certificates.into_iter().collect())
    }
}

/// The key of a source's certificates in the result of [`ClusterScopedObjects::find`].
pub fn bundle_key(source: &ClusterTrustBundleProjection) -> String {
    let selector = serde_json::to_string(&source.label_selector);
    let part = |text: &Option<String>| text.clone().unwrap_or_default();
    format!(
        "/trust {} {} {}",
        part(&source.name),
        part(&source.signer_name),
        selector.expect("a label selector can always be serialised to JSON")
    )
}

/// Encodes a certificate as PEM.
fn to_pem(der: &[u8]) -> String {
    const LINE_LENGTH: usize = 64;
    let text = STANDARD.encode(der);
    let lines = text.as_bytes().chunks(LINE_LENGTH);
    let lines = lines.map(|line| std::str::from_utf8(line).expect("base64 is ASCII"));
    let lines = lines.collect::<Vec<_>>().join("\n");
    format!("-----BEGIN CERTIFICATE-----\n{lines}\n-----END CERTIFICATE-----\n")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn bundle(name: &str, signer: &str, label: &str, content: &str) -> Value {
        let text = format!(
            "# a comment\n-----BEGIN CERTIFICATE-----\n{content}\n-----END CERTIFICATE-----\n"
        );
        json!({"metadata": {"name": name, "labels": {"is": label}}, "spec": {"signerName": signer, "trustBundle": text}})
    }

    #[test]
    fn a_volume_source_selects_bundles_by_name_or_by_signer_and_labels() {
        let objects = ClusterScopedObjects::new(
            vec![
                bundle("one", "", "live", "AAAA"),
                bundle("a:s:one", "a/s", "live", "BBBB"),
                bundle("a:s:two", "a/s", "old", "CCCC"),
                bundle("a:s:two-again", "a/s", "old", "CCCC"),
            ],
            Vec::new(),
        );
        let select = |source: Value| {
            let mut source = source;
            source["path"] = json!("p");
            let source = serde_json::from_value(source).unwrap();
            let mut bytes_left = LOOKUP_BYTES_MAX;
            let text = objects.selected_certificates(&source, &mut bytes_left)?;
            let lines = text.lines().filter(|line| !line.starts_with('-'));
            Some(lines.collect::<String>())
        };
        let by_signer = |selector: Value| json!({"signerName": "a/s", "labelSelector": selector});
        assert_eq!(select(json!({"name": "one"})).as_deref(), Some("AAAA"));
        assert_eq!(select(json!({"name": "gone"})), None);
        assert_eq!(select(by_signer(json!({}))).as_deref(), Some("BBBBCCCC"));
        assert_eq!(
            select(by_signer(json!({"matchLabels": {"is": "live"}}))).as_deref(),
            Some("BBBB")
        );
        assert_eq!(
            select(by_signer(json!({"matchLabels": {"is": "new"}}))),
            None
        );
        assert_eq!(select(by_signer(Value::Null)), None);
    }

    #[test]
    fn the_size_of_the_bundles_of_one_pod_is_limited() {
        let large_bundle = bundle("a:s:one", "a/s", "live", &"AAAA".repeat(250_000));
        let source = |number: usize| {
            let requirement = json!({"key": format!("k{number}"), "operator": "DoesNotExist"});
            let source = json!({"signerName": "a/s", "labelSelector": {"matchExpressions": [requirement]}, "path": "p"});
            serde_json::from_value(source).unwrap()
        };
        let references = PodClusterRefs {
            runtime_class: None,
            bundles: (0..10).map(source).collect(),
        };
        let (found, bytes) =
            ClusterScopedObjects::new(vec![large_bundle], Vec::new()).find(&references);
        // Each source copies 1 MB, so only four of the ten sources fit.
        assert_eq!((found.len(), bytes), (4, LOOKUP_BYTES_MAX));
    }
}
