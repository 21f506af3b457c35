//! Keeps a container that has done its work from running again when its pod is replaced, as after the loss of its
//! machine (`kubernetes/resource/cache/endings.rs`).
//!
//! The pods' set records such containers with its generation. So they run again once it is scaled, or stopped and started.

use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_resource::cache::endings::{COMPLETED, completed};
use kagero_resource::cache::storage::annotation;
use serde_json::{Value, json};

/// Annotation of a set: its generation, a colon, and the value of [`COMPLETED`] for its next pods.
const RECORD: &str = "kagero.dev/completed-in";

fn recorded(set: &ObjectMeta) -> Option<&str> {
    let (generation, names) = annotation(set, RECORD)?.split_once(':')?;
    (generation.parse().ok() == set.generation).then_some(names)
}

/// The patch that records the containers which have completed in all of the set's `replicas` pods, if that is news.
pub(crate) fn record<'a>(
    set: &ObjectMeta,
    replicas: i32,
    mut pods: impl ExactSizeIterator<Item = &'a Pod>,
) -> Option<Value> {
    if usize::try_from(replicas) != Ok(pods.len()) {
        return None;
    }
    let known = recorded(set).unwrap_or_default();
    let mut names: Vec<_> = completed(pods.next()?).collect();
    names.retain(|name| !known.split(' ').any(|it| it == *name));
    while let Some(pod) = pods.next().filter(|_| !names.is_empty()) {
        names.retain(|name| completed(pod).any(|it| it == *name));
    }
    if names.is_empty() {
        return None;
    }
    names.extend(known.split_whitespace());
    let record = format!("{}:{}", set.generation?, names.join(" "));
    Some(json!({"metadata": {"annotations": {RECORD: record}}}))
}

/// The template for the set's next pods, if it differs from the set's own.
pub(crate) fn template(set: &ObjectMeta, own: Option<&PodTemplateSpec>) -> Option<PodTemplateSpec> {
    let (names, mut template) = (recorded(set)?, own?.clone());
    let annotations = &mut template.metadata.get_or_insert_default().annotations;
    annotations
        .get_or_insert_default()
        .insert(COMPLETED.to_owned(), names.to_owned());
    Some(template)
}

#[cfg(test)]
mod tests {
    use kagero_resource::cache::endings::{CONDITION, ENDED, RESTART};

    use super::*;

    fn pod(code: i32) -> Pod {
        let status = json!({
            "conditions": [{"type": CONDITION, "status": "False", "reason": ENDED, "message": "seed"}],
            "containerStatuses": [{"name": "seed", "state": {"terminated": {"exitCode": code}}}],
        });
        let pod = json!({"metadata": {"annotations": {RESTART: "seed=no"}}, "status": status});
        serde_json::from_value(pod).unwrap()
    }

    #[test]
    fn a_completion_in_all_pods_holds_until_the_set_changes() {
        let mut set = ObjectMeta {
            generation: Some(1),
            ..ObjectMeta::default()
        };
        assert_eq!(record(&set, 2, [pod(0)].iter()), None);
        assert_eq!(record(&set, 2, [pod(0), pod(1)].iter()), None);
        let patch = record(&set, 2, [pod(0), pod(0)].iter()).unwrap();
        set.annotations = serde_json::from_value(patch["metadata"]["annotations"].clone()).unwrap();
        assert_eq!(record(&set, 2, [pod(0), pod(0)].iter()), None);
        let own = PodTemplateSpec::default();
        let next = json!(template(&set, Some(&own)));
        assert_eq!(next["metadata"]["annotations"][COMPLETED], "seed");
        set.generation = Some(2);
        assert_eq!(template(&set, Some(&own)), None);
    }
}
