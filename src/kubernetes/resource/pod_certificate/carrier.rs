//! Preserves `podCertificate` volume sources when objects are decoded into the types of `k8s-openapi`. Those types are
//! older than the field, and would drop it.
//!
//! Kagero's cache of decoded objects replaces each `podCertificate` source by a placeholder: a `clusterTrustBundle`
//! source whose name is [`PLACEHOLDER_PREFIX`] followed by the real source as JSON. Controllers copy, compare and hash
//! the placeholder with the rest of a pod template, and nodes receive the placeholder with their pods.
//!
//! Before an object is written to the store, the real source is restored. Validation refuses placeholders. This file
//! can be deleted when `k8s-openapi` has the field.

use std::borrow::Cow;

use k8s_openapi::api::core::v1::{Pod, VolumeProjection};
use memchr::memmem;
use serde_json::{Value, json};

use super::Source;

/// The prefix of a placeholder's name. No real ClusterTrustBundle has a slash in its name.
pub(crate) const PLACEHOLDER_PREFIX: &str = "/podCertificate ";

/// JSON pointers to the list of volumes in pods, workloads, CronJobs and ControllerRevisions, in this order.
const VOLUME_POINTERS: [&str; 4] = [
    "/spec/volumes",
    "/spec/template/spec/volumes",
    "/spec/jobTemplate/spec/template/spec/volumes",
    "/data/spec/template/spec/volumes",
];

/// Replaces the `podCertificate` sources in a stored object by placeholders. It edits the text, because an object that
/// is decoded without a type may take a hundred times the size of its text.
pub(crate) fn insert_placeholders(json: &[u8]) -> Cow<'_, [u8]> {
    const START: &[u8] = br#""podCertificate":{"#;
    let (mut edited, mut rest) = (Vec::new(), json);
    while let Some(start) = memmem::find(rest, START) {
        let value = &rest[start + START.len() - 1..];
        let mut values = serde_json::Deserializer::from_slice(value).into_iter::<Source>();
        // An object that has pod volumes has this key nowhere else, and its sources are valid.
        let Some(Ok(source)) = values.next() else {
            break;
        };
        let name = format!("{PLACEHOLDER_PREFIX}{}", source.to_json());
        let placeholder = format!(
            r#""clusterTrustBundle":{}"#,
            json!({"name": name, "path": ""})
        );
        edited.extend_from_slice(&rest[..start]);
        edited.extend_from_slice(placeholder.as_bytes());
        rest = &value[values.byte_offset()..];
    }
    if edited.is_empty() {
        return Cow::Borrowed(json);
    }
    edited.extend_from_slice(rest);
    Cow::Owned(edited)
}

/// The reverse of [`insert_placeholders`]: replaces the placeholders in an object by the real sources. Also restores
/// the other fields that `k8s-openapi` lacks (`schema/later.rs`).
pub fn restore_sources(object: &mut Value) {
    crate::schema::later::restore(object);
    for pointer in VOLUME_POINTERS {
        let volumes = items_at(object, pointer);
        for projection in volumes.flat_map(|volume| items_at(volume, "/projected/sources")) {
            let name = projection["clusterTrustBundle"]["name"].as_str();
            if let Some(source) = name.and_then(parse_placeholder) {
                *projection = json!({ "podCertificate": source });
            }
        }
    }
}

/// Decodes the `podCertificate` source from a placeholder; `None` if the projection is not a placeholder.
pub fn source(projection: &VolumeProjection) -> Option<Source> {
    parse_placeholder(projection.cluster_trust_bundle.as_ref()?.name.as_deref()?)
}

/// All `podCertificate` sources of a cached pod.
pub fn sources(pod: &Pod) -> impl Iterator<Item = Source> {
    let volumes = pod.spec.iter().filter_map(|spec| spec.volumes.as_ref());
    let projected = volumes.flatten();
    let projected = projected.filter_map(|volume| volume.projected.as_ref()?.sources.as_ref());
    projected.flatten().filter_map(source)
}

fn parse_placeholder(name: &str) -> Option<Source> {
    serde_json::from_str(name.strip_prefix(PLACEHOLDER_PREFIX)?).ok()
}

/// The items of the list at this JSON pointer; none if there is no list.
fn items_at<'a>(
    value: &'a mut Value,
    pointer: &str,
) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    let list = crate::schema::json::find_mut(value, pointer).and_then(Value::as_array_mut);
    list.into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet};
    use k8s_openapi::api::batch::v1::CronJob;
    use serde::Serialize;

    use super::*;
    use crate::cache::Decode;

    fn assert_round_trip<T: Decode + Serialize>(object: &Value, pointer: &str) {
        let typed = T::decode(&object.to_string().into()).unwrap();
        let mut encoded = json!(typed);
        restore_sources(&mut encoded);
        assert_eq!(
            encoded.pointer(pointer),
            Some(object.pointer(pointer).unwrap())
        );
    }

    #[test]
    fn a_source_is_restored_after_decoding_into_k8s_openapi_types() {
        let source = json!({"signerName": "a/s", "keyType": "ED25519", "keyPath": "k", "userAnnotations": {"a/b": "c"}});
        let sources =
            json!([{"podCertificate": source}, {"clusterTrustBundle": {"name": "b", "path": "p"}}]);
        let pod = json!({"spec": {"volumes": [{"name": "v", "projected": {"sources": sources}}]}});
        let workload = json!({"spec": {"template": pod}});
        assert_round_trip::<Pod>(&pod, VOLUME_POINTERS[0]);
        assert_round_trip::<DaemonSet>(&workload, VOLUME_POINTERS[1]);
        assert_round_trip::<CronJob>(
            &json!({"spec": {"jobTemplate": workload}}),
            VOLUME_POINTERS[2],
        );
        assert_round_trip::<ControllerRevision>(&json!({ "data": workload }), VOLUME_POINTERS[3]);
    }

    /// Regression test: the leader decoded all of an object that had this word. `unknown` is too deep for serde_json to
    /// decode.
    #[test]
    fn the_rest_of_an_object_with_sources_is_not_decoded_without_a_type() {
        let deep = (0..200).fold(json!(0), |inner, _| json!({ "": inner }));
        let source = |path| json!({"podCertificate": {"signerName": "a/s", "keyType": "ED25519", "keyPath": path}});
        let volume = json!({"name": "v", "projected": {"sources": [source("a"), source("b")]}});
        let pod = json!({"spec": {"volumes": [volume]}, "unknown": deep});
        assert_round_trip::<Pod>(&pod, VOLUME_POINTERS[0]);
    }
}
