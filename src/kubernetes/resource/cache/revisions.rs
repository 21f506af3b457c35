//! [`CachedRevision`]: a ControllerRevision in the cache. Its `data` may be any JSON, which can take over 100 times its
//! length when it is decoded. So the cache keeps the text, which it shares with the store.

use bytes::Bytes;
use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::{NamespaceResourceScope, Resource};
use memchr::memmem;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Decode, hide_managed_fields};
use crate::pod_certificate::carrier::restore_sources;

/// A ControllerRevision whose `data` is not decoded.
#[derive(Clone, Debug)]
pub struct CachedRevision {
    /// Its metadata.
    pub metadata: ObjectMeta,
    /// Its number. The revision of the current template has the highest number.
    pub revision: i64,
    /// The whole object as stored.
    pub json: Bytes,
}

/// The field `data` as it appears in the text of a stored ControllerRevision, with its name.
pub struct StoredData(String);

impl StoredData {
    /// Encodes `data` as the store would.
    pub fn of(data: Value) -> Self {
        let mut revision = json!({});
        revision["data"] = data;
        restore_sources(&mut revision);
        Self(format!(r#""data":{}"#, revision["data"]))
    }
}

#[derive(Deserialize)]
struct WithoutData {
    metadata: ObjectMeta,
    #[serde(default)]
    revision: i64,
}

#[derive(Clone, Deserialize)]
struct OnlyData {
    data: Data,
}

#[derive(Clone, Deserialize)]
struct Data {
    spec: Spec,
}

#[derive(Clone, Deserialize)]
struct Spec {
    template: PodTemplateSpec,
}

impl CachedRevision {
    /// Whether the revision has this `data`. It compares texts, as Kubernetes does, because decoding each revision of
    /// a workload could take minutes.
    pub fn has_data(&self, data: &StoredData) -> bool {
        // Fields are stored in sorted order, so the first field with this name is the revision's own.
        let start = memmem::find(&self.json, br#""data":"#);
        start.is_some_and(|start| self.json[start..].starts_with(data.0.as_bytes()))
    }

    /// Decodes `data.spec.template`. Returns `None` if that is not a pod template.
    pub fn template(&self) -> Option<PodTemplateSpec> {
        Some(OnlyData::decode(&self.json).ok()?.data.spec.template)
    }
}

impl Decode for CachedRevision {
    fn decode(json: &Bytes) -> Result<Self, serde_json::Error> {
        let WithoutData { metadata, revision } =
            serde_json::from_slice(&hide_managed_fields(json))?;
        Ok(Self {
            metadata,
            revision,
            json: json.clone(),
        })
    }
}

impl Resource for CachedRevision {
    const API_VERSION: &'static str = ControllerRevision::API_VERSION;
    const GROUP: &'static str = ControllerRevision::GROUP;
    const KIND: &'static str = ControllerRevision::KIND;
    const VERSION: &'static str = ControllerRevision::VERSION;
    const URL_PATH_SEGMENT: &'static str = ControllerRevision::URL_PATH_SEGMENT;
    type Scope = NamespaceResourceScope;
}

#[cfg(test)]
mod tests {
    use super::*;

    fn revision(data: &Value) -> CachedRevision {
        let json = json!({"metadata": {"name": "a"}, "revision": 2, "data": data});
        CachedRevision::decode(&json.to_string().into()).unwrap()
    }

    /// Regression test: 20 revisions with nested maps took 700 MB, and decoding them caused an election. This `data` is
    /// too deep for serde_json to decode.
    #[test]
    fn the_data_of_a_revision_is_not_decoded() {
        let deep = (0..200).fold(json!(0), |inner, _| json!({ "": inner }));
        let cached = revision(&deep);
        assert_eq!((cached.revision, cached.template()), (2, None));
    }

    #[test]
    fn data_that_is_nested_in_other_data_does_not_match() {
        let data = json!({"spec": {}});
        let stored = StoredData::of(data.clone());
        assert!(revision(&data).has_data(&stored));
        assert!(!revision(&json!({ "data": data })).has_data(&stored));
    }

    #[test]
    fn the_template_of_a_revision_keeps_its_pod_certificates() {
        let source =
            json!({"signerName": "a.io/b", "keyType": "ED25519", "credentialBundlePath": "c"});
        let volume = json!({"name": "v", "projected": {"sources": [{"podCertificate": source}]}});
        let spec = json!({"containers": [], "volumes": [volume]});
        let data = json!({"spec": {"template": {"$patch": "replace", "spec": spec}}});
        let mut template = json!(revision(&data).template().unwrap());
        let with_template = |template: &Value| {
            let patch = json!({"$patch": "replace", "spec": template["spec"]});
            StoredData::of(json!({"spec": {"template": patch}}))
        };
        assert!(revision(&data).has_data(&with_template(&template)));
        assert!(!revision(&data).has_data(&with_template(&json!({"spec": {}}))));
        restore_sources(&mut template);
        assert_eq!(template["spec"], spec);
    }
}
