//! Carries `podCertificate` sources through the types of `k8s-openapi`, which are older and would drop them.
//!
//! The cache decodes such a source as a `clusterTrustBundle` whose name is [`PLACEHOLDER_PREFIX`] followed by the source's JSON. So
//! controllers copy, compare and hash it with the rest of a template, and nodes get it with their pods. Objects that
//! are written to the store get the real field back; validation refuses placeholders. This file can be deleted when
//! `k8s-openapi` has the field.

use k8s_openapi::api::core::v1::{Pod, VolumeProjection};
use serde::Deserialize;
use serde_json::{Value, json};

use super::Source;

/// The prefix of a placeholder's name. No real ClusterTrustBundle has a slash in its name.
pub(crate) const PLACEHOLDER_PREFIX: &str = "/podCertificate ";

/// Where pods, workloads, CronJobs and ControllerRevisions have volumes.
const VOLUME_POINTERS: [&str; 4] = [
    "/spec/volumes",
    "/spec/template/spec/volumes",
    "/spec/jobTemplate/spec/template/spec/volumes",
    "/data/spec/template/spec/volumes",
];

/// Replaces the `podCertificate` sources in a stored object by placeholders; `None` if it has none, which is usual.
pub(crate) fn pack(json: &[u8]) -> Option<Value> {
    let text = std::str::from_utf8(json).ok();
    let text = text.filter(|text| text.contains("\"podCertificate\""))?;
    let mut object = serde_json::from_str(text).ok()?;
    replace_sources(&mut object, |projection| {
        let source = Source::deserialize(projection.get("podCertificate")?).ok()?;
        let name = format!("{PLACEHOLDER_PREFIX}{}", source.text());
        Some(json!({"clusterTrustBundle": {"name": name, "path": ""}}))
    });
    Some(object)
}

/// The reverse of [`pack`]: replaces the placeholders in an object by the real sources.
pub fn unpack(object: &mut Value) {
    replace_sources(object, |projection| {
        let source = parse_placeholder(projection["clusterTrustBundle"]["name"].as_str()?)?;
        Some(json!({ "podCertificate": source }))
    });
}

/// The source that a projection carries, if any.
pub fn source(projection: &VolumeProjection) -> Option<Source> {
    parse_placeholder(projection.cluster_trust_bundle.as_ref()?.name.as_deref()?)
}

/// All sources of a pod from the cache.
pub fn sources(pod: &Pod) -> impl Iterator<Item = Source> {
    let volumes = pod.spec.iter().filter_map(|spec| spec.volumes.as_ref());
    let projected = volumes.flatten();
    let projected = projected.filter_map(|volume| volume.projected.as_ref()?.sources.as_ref());
    projected.flatten().filter_map(source)
}

fn parse_placeholder(name: &str) -> Option<Source> {
    serde_json::from_str(name.strip_prefix(PLACEHOLDER_PREFIX)?).ok()
}

fn replace_sources(object: &mut Value, replacement: impl Fn(&Value) -> Option<Value>) {
    fn list<'a>(
        value: &'a mut Value,
        pointer: &str,
    ) -> impl Iterator<Item = &'a mut Value> + use<'a> {
        let list = value.pointer_mut(pointer).and_then(Value::as_array_mut);
        list.into_iter().flatten()
    }
    for pointer in VOLUME_POINTERS {
        let volumes = list(object, pointer);
        for projection in volumes.flat_map(|volume| list(volume, "/projected/sources")) {
            if let Some(other) = replacement(projection) {
                *projection = other;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet};
    use k8s_openapi::api::batch::v1::CronJob;
    use serde::Serialize;

    use super::*;
    use crate::resource::cache::Decode;

    fn assert_round_trip<T: Decode + Serialize>(object: &Value, pointer: &str) {
        let typed = T::decode(&object.to_string().into()).unwrap();
        let mut encoded = json!(typed);
        unpack(&mut encoded);
        assert_eq!(
            encoded.pointer(pointer),
            Some(object.pointer(pointer).unwrap())
        );
    }

    #[test]
    fn a_source_survives_typed_decoding() {
        let source = json!({"signerName": "a/s", "keyType": "ED25519", "keyPath": "k", "userAnnotations": {"a/b": "c"}});
        let sources =
            json!([{"podCertificate": source}, {"clusterTrustBundle": {"name": "b", "path": "p"}}]);
        let pod = json!({"spec": {"volumes": [{"name": "v", "projected": {"sources": sources}}]}});
        let set = json!({"spec": {"template": pod}});
        assert_round_trip::<Pod>(&pod, VOLUME_POINTERS[0]);
        assert_round_trip::<DaemonSet>(&set, VOLUME_POINTERS[1]);
        assert_round_trip::<CronJob>(&json!({"spec": {"jobTemplate": set}}), VOLUME_POINTERS[2]);
        assert_round_trip::<ControllerRevision>(&json!({ "data": set }), VOLUME_POINTERS[3]);
    }
}
