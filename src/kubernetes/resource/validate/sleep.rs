//! Warns about the annotations for sleep if they are misspelt, or stand where they have no effect.

use serde_json::Value;

use super::ingress::typos::is_typo_of;
use crate::cache::sleep::{HEALTH_PATHS, SLEEP_AFTER};
use crate::kinds::registry::KindInfo;

/// The warnings that the stored object, `current`, did not have.
pub(crate) fn warnings(
    kind: &KindInfo<'_>,
    object: &Value,
    current: Option<&Value>,
) -> Vec<String> {
    let mut found = mistakes(kind, object);
    if let Some(current) = current.filter(|_| !found.is_empty()) {
        let known = mistakes(kind, current);
        found.retain(|it| !known.contains(it));
    }
    found
}

fn mistakes(kind: &KindInfo<'_>, object: &Value) -> Vec<String> {
    let template = (kind.rules.pod_spec_pointer).and_then(|it| it.strip_suffix("/spec"));
    let ingress = (kind.built_in_kind() == "Ingress").then_some("");
    let sleeper = template.filter(|_| !matches!(kind.built_in_kind(), "Job" | "CronJob"));
    // Each key with the part of this object in which it acts, if there is one.
    let homes = [
        (SLEEP_AFTER, sleeper, "a server's pod template"),
        (HEALTH_PATHS, ingress, "an Ingress"),
    ];
    let metadata = |part: &str| &object.pointer(part).unwrap_or(&Value::Null)["metadata"];
    let mut found = Vec::new();
    for part in template.filter(|it| !it.is_empty()).into_iter().chain([""]) {
        for field in ["annotations", "labels"] {
            let keys = metadata(part)[field].as_object().into_iter().flatten();
            for (key, _) in keys {
                for (known, home, name) in homes {
                    let acts = |home| metadata(home)["annotations"][known].is_string();
                    let advice = if is_typo_of(key, known) {
                        format!("unknown, so it is ignored; did you mean {known}?")
                    } else if key == known && !home.is_some_and(acts) {
                        format!("has no effect here; move it to the annotations of {name}")
                    } else {
                        continue;
                    };
                    let path = format!("{part}/metadata/{field}")[1..].replace('/', ".");
                    found.push(format!("{path}[{key}]: {advice}"));
                }
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kinds::registry::find;

    #[test]
    fn an_annotation_without_effect_is_named_once() {
        let deployments = find("apps", "v1", "deployments").unwrap();
        let deployment = |own: Value, of_pods: Value| json!({"metadata": own, "spec": {"template": {"metadata": of_pods}}});
        let right = json!({"annotations": {SLEEP_AFTER: "1m"}});
        let misplaced = "[kagero.dev/sleep-after]: has no effect here; move it to the annotations of a server's pod template";
        for (object, wanted) in [
            (deployment(right.clone(), right.clone()), None),
            (
                deployment(right.clone(), json!({})),
                Some(format!("metadata.annotations{misplaced}")),
            ),
            (
                deployment(json!({}), json!({"labels": {SLEEP_AFTER: "1m"}})),
                Some(format!("spec.template.metadata.labels{misplaced}")),
            ),
            (
                deployment(json!({}), json!({"annotations": {"kagero.dev/sleep_after": "1m"}})),
                Some("spec.template.metadata.annotations[kagero.dev/sleep_after]: unknown, so it is ignored; did you mean kagero.dev/sleep-after?".to_owned()),
            ),
        ] {
            assert_eq!(warnings(deployments, &object, None), Vec::from_iter(wanted));
            assert_eq!(warnings(deployments, &object, Some(&object)), [""; 0]);
        }
        let both = json!({"metadata": {"annotations": {SLEEP_AFTER: "1m", HEALTH_PATHS: "/up"}}});
        for (group, plural, count) in [
            ("", "pods", 1),
            ("", "services", 2),
            ("networking.k8s.io", "ingresses", 1),
        ] {
            let kind = find(group, "v1", plural).unwrap();
            assert_eq!(warnings(kind, &both, None).len(), count, "{plural}");
        }
    }
}
