//! Compares pod templates, ignoring the label that distinguishes the ReplicaSets of one Deployment.
//!
//! Comparing two templates of a few hundred kilobytes takes a millisecond, and a Deployment has a template for each
//! revision. So the cache stores a fingerprint (a hash) of each template. Most comparisons need only the fingerprints.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use k8s_openapi::api::core::v1::PodTemplateSpec;

use crate::schema::json;

/// The label that the Deployment controller adds to ReplicaSets and their pods. Each ReplicaSet has its own value.
pub const HASH_LABEL: &str = "pod-template-hash";
/// The label that identifies the template of a ControllerRevision, and of a pod of a DaemonSet or StatefulSet.
pub const REVISION_LABEL: &str = "controller-revision-hash";

/// Whether two templates produce equal pods. Ignores [`HASH_LABEL`], and metadata that is not copied to pods.
pub fn are_equivalent(one: &PodTemplateSpec, other: &PodTemplateSpec) -> bool {
    one.spec == other.spec
        && labels(one).eq(labels(other))
        && annotations(one).eq(annotations(other))
        && finalizers(one).eq(finalizers(other))
}

/// A hash that is the same for equivalent templates. It is valid only in this process, because another process may
/// compute a different hash.
pub fn fingerprint(template: &PodTemplateSpec) -> u64 {
    let mut hasher = DefaultHasher::new();
    labels(template).for_each(|label| label.hash(&mut hasher));
    annotations(template).for_each(|annotation| annotation.hash(&mut hasher));
    finalizers(template).for_each(|finalizer| finalizer.hash(&mut hasher));
    json::hash(&template.spec, &mut hasher);
    hasher.finish()
}

/// The template's labels without [`HASH_LABEL`].
fn labels(template: &PodTemplateSpec) -> impl Iterator<Item = (&String, &String)> {
    let labels = template.metadata.as_ref().and_then(|m| m.labels.as_ref());
    let labels = labels.into_iter().flat_map(BTreeMap::iter);
    labels.filter(|(name, _)| *name != HASH_LABEL)
}

fn annotations(template: &PodTemplateSpec) -> impl Iterator<Item = (&String, &String)> {
    let meta = template.metadata.as_ref();
    let annotations = meta.and_then(|m| m.annotations.as_ref());
    annotations.into_iter().flat_map(BTreeMap::iter)
}

fn finalizers(template: &PodTemplateSpec) -> impl Iterator<Item = &String> {
    let meta = template.metadata.as_ref();
    meta.and_then(|m| m.finalizers.as_ref())
        .into_iter()
        .flatten()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn template(metadata: &Value, image: &str) -> PodTemplateSpec {
        let spec = json!({"containers": [{"name": "c", "image": image}]});
        serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap()
    }

    #[test]
    fn templates_are_compared_without_the_hash_label() {
        let labels = json!({"labels": {"app": "web"}});
        let one = template(&labels, "web:1");
        for (metadata, image, is_equivalent) in [
            (labels.clone(), "web:1", true),
            (labels.clone(), "web:2", false),
            (
                json!({"labels": {"app": "web", HASH_LABEL: "x"}}),
                "web:1",
                true,
            ),
            (
                json!({"labels": {"app": "web"}, "annotations": {}}),
                "web:1",
                true,
            ),
            (
                json!({"labels": {"app": "web"}, "annotations": {"a": ""}}),
                "web:1",
                false,
            ),
            (
                json!({"labels": {"app": "web"}, "finalizers": ["a/b"]}),
                "web:1",
                false,
            ),
            (json!({"labels": {"app": "web", "b": ""}}), "web:1", false),
        ] {
            let other = template(&metadata, image);
            assert_eq!(
                are_equivalent(&one, &other),
                is_equivalent,
                "{metadata} {image}"
            );
            assert_eq!(
                fingerprint(&one) == fingerprint(&other),
                is_equivalent,
                "{metadata} {image}"
            );
        }
    }
}
