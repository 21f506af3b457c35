//! The data that a pod needs from cluster-scoped objects: the certificates of ClusterTrustBundles, and the handler of
//! its RuntimeClass. Each node reads these objects from its own copy of the cluster state.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{ClusterTrustBundleProjection, Pod, VolumeProjection};
use serde_json::Value;

use super::kinds::registry;
use super::schema::json::non_empty_str;
use super::selector::Labels;
use super::validate::certificates::pem_blocks;
use crate::store::{Revision, View};

/// The key of the RuntimeClass handler in the result of [`NodeObjects::find`].
pub const HANDLER: &str = "/handler";

/// The maximum total size of the bundles that one pod selects, in bytes. A bundle counts once for each different source
/// that selects it. The node keeps a copy for each pod. The bundle of all public authorities has about 220 KB.
const SELECTED_BYTES_MAX: usize = 1 << 20;

/// The cluster-scoped objects that one pod refers to.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeReads {
    class: Option<String>,
    /// The pod's `clusterTrustBundle` volume sources. The list also has placeholders that stand for `podCertificate`
    /// sources (see `pod_certificate/carrier.rs`). A placeholder selects no bundle.
    bundles: Vec<ClusterTrustBundleProjection>,
}

/// The ClusterTrustBundles and RuntimeClasses of a cluster.
#[derive(Debug, Default)]
pub struct NodeObjects {
    /// The number of objects and their newest revision. This pair changes whenever one of the objects changes.
    version: (usize, Revision),
    bundles: Vec<Value>,
    classes: Vec<Value>,
}

impl NodeReads {
    /// Collects the references of a pod; `None` if it has none.
    pub fn of(pod: &Pod) -> Option<Self> {
        let spec = pod.spec.as_ref()?;
        let class = spec.runtime_class_name.clone();
        let volumes = spec.volumes.iter().flatten();
        let projected = volumes.filter_map(|volume| volume.projected.as_ref()?.sources.as_ref());
        let bundle = |source: &VolumeProjection| source.cluster_trust_bundle.clone();
        let bundles: Vec<_> = projected.flatten().filter_map(bundle).collect();
        (class.is_some() || !bundles.is_empty()).then_some(Self { class, bundles })
    }

    /// The number of volume sources for which bundles are searched.
    pub fn source_count(&self) -> usize {
        self.bundles.len()
    }
}

impl NodeObjects {
    /// Creates the collection from ClusterTrustBundles and RuntimeClasses in their API JSON form.
    pub fn new(bundles: Vec<Value>, classes: Vec<Value>) -> Self {
        Self {
            version: (0, 0),
            bundles,
            classes,
        }
    }

    /// Reloads the objects if any of them has changed. Returns whether it reloaded.
    pub fn update(&mut self, view: &View) -> bool {
        let prefix = |group, plural| {
            let kind = registry::find(group, "v1", plural);
            kind.expect("the kind is in the registry").key_prefix(None)
        };
        let bundles = prefix("certificates.k8s.io", "clustertrustbundles");
        let classes = prefix("node.k8s.io", "runtimeclasses");
        let records = view.range(&bundles).chain(view.range(&classes));
        let version = records.fold((0, 0), |(count, newest), (_, record)| {
            (count + 1, newest.max(record.mod_revision))
        });
        if version == self.version {
            return false;
        }
        let read = |prefix: &str| {
            let objects = view.range(prefix);
            let objects =
                objects.filter_map(|(_, record)| serde_json::from_slice(&record.value).ok());
            objects.collect()
        };
        *self = Self {
            version,
            bundles: read(&bundles),
            classes: read(&classes),
        };
        true
    }

    /// The data for a pod, under the keys [`HANDLER`] and [`bundle_key`]. Objects that do not exist have no entry.
    /// A source also has no entry if its bundles exceed the size limit for one pod.
    pub fn find(&self, reads: &NodeReads) -> BTreeMap<String, ByteString> {
        let class = reads.class.as_ref().and_then(|name| {
            let mut classes = self.classes.iter();
            let class = classes.find(|class| class["metadata"]["name"] == *name)?;
            let handler = class["handler"].as_str()?.as_bytes().to_vec();
            Some((HANDLER.to_owned(), ByteString(handler)))
        });
        let mut found: BTreeMap<_, _> = class.into_iter().collect();
        let mut bytes_left = SELECTED_BYTES_MAX;
        for source in &reads.bundles {
            if let Entry::Vacant(entry) = found.entry(bundle_key(source))
                && let Some(pem) = self.trusted_pem(source, &mut bytes_left)
            {
                entry.insert(ByteString(pem.into_bytes()));
            }
        }
        found
    }

    /// The certificates of all bundles that a volume source selects, as PEM without duplicates. `None` if no bundle matches,
    /// or if the bundles have more than `bytes_left` bytes. Subtracts their size from `bytes_left`.
    fn trusted_pem(
        &self,
        source: &ClusterTrustBundleProjection,
        bytes_left: &mut usize,
    ) -> Option<String> {
        let labels = source.label_selector.as_ref().map(Labels::of);
        // As in Kubernetes, an absent selector matches no bundle, and an empty selector matches all.
        let labels = labels.transpose().ok()?;
        let is_selected = |bundle: &&Value| {
            if let Some(name) = &source.name {
                return bundle["metadata"]["name"] == *name;
            }
            let signer = non_empty_str(&bundle["spec"]["signerName"]);
            let labels = labels.as_ref();
            signer.is_some()
                && signer == source.signer_name.as_deref()
                && labels.is_some_and(|labels| labels.matches_json(&bundle["metadata"]["labels"]))
        };
        let mut selected = self.bundles.iter().filter(is_selected).peekable();
        selected.peek()?;
        let texts = selected.filter_map(|bundle| bundle["spec"]["trustBundle"].as_str());
        let texts: Vec<&str> = texts.collect();
        *bytes_left = bytes_left.checked_sub(texts.iter().copied().map(str::len).sum())?;
        let certificates: BTreeSet<Vec<u8>> = texts
            .into_iter()
            .filter_map(|text| pem_blocks(text, "CERTIFICATE").ok())
            .flatten()
            .collect();
        Some(certificates.iter().map(|der| pem(der)).collect())
    }
}

/// The key of a source's certificates in the result of [`NodeObjects::find`].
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

fn pem(der: &[u8]) -> String {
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
        let objects = NodeObjects::new(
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
            let mut bytes_left = SELECTED_BYTES_MAX;
            let text = objects.trusted_pem(&source, &mut bytes_left)?;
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
    fn the_bundles_of_one_pod_have_a_size_limit() {
        let content = "AAAA".repeat(SELECTED_BYTES_MAX / 10);
        let bundles = ["a", "b", "c"].map(|name| bundle(name, "", "live", &content));
        let objects = NodeObjects::new(bundles.into(), Vec::new());
        let source = |name: &str| -> ClusterTrustBundleProjection {
            serde_json::from_value(json!({"name": name, "path": "p"})).unwrap()
        };
        let reads = NodeReads {
            class: None,
            bundles: ["a", "a", "b", "c"].map(source).into(),
        };
        assert_eq!(objects.find(&reads).len(), 2);
    }
}
