//! What the annotations of Helm, Argo CD and Flux say about an object's life.

use serde_json::Value;

use crate::api::text;

/// The annotations that make a hook, each with the values under which the object is applied. The others stand for a
/// deletion, a rollback, a failure or a test. `Skip` only hides an object from Argo CD.
const HOOKS: [(&str, &[&str]); 2] = [
    (
        "helm.sh/hook",
        &[
            "crd-install",
            "pre-install",
            "post-install",
            "pre-upgrade",
            "post-upgrade",
        ],
    ),
    (
        "argocd.argoproj.io/hook",
        &["PreSync", "Sync", "PostSync", "Skip"],
    ),
];
/// The annotations that forbid pruning. Flux also takes its own as a label.
const KEEPERS: [(&str, &str); 3] = [
    ("helm.sh/resource-policy", "keep"),
    ("argocd.argoproj.io/sync-options", "Prune=false"),
    ("kustomize.toolkit.fluxcd.io/prune", "disabled"),
];

/// The annotations under which no tool applies an object.
const NOT_FOR_CLUSTER: [(&str, &str); 2] = [
    ("config.kubernetes.io/local-config", "true"),
    ("kustomize.toolkit.fluxcd.io/ssa", "Ignore"),
];

/// The annotation under which an existing object is left as it is.
const ONLY_CREATED: (&str, &str) = ("kustomize.toolkit.fluxcd.io/ssa", "IfNotPresent");

/// What becomes of an object that another tool would create at a certain moment, with the warning that says so.
pub(crate) enum Hook {
    Applied(String),
    Skipped(String),
}

impl Hook {
    pub(crate) fn of(object: &Value) -> Option<Self> {
        let is_set = |(name, value): &&(&str, &str)| lists(annotation(object, name), value);
        if let Some((name, value)) = NOT_FOR_CLUSTER.iter().find(is_set) {
            return Some(Self::Skipped(format!(
                "skipped, because of `{name}: {value}`"
            )));
        }
        let mut hook = None;
        for (name, applied) in HOOKS {
            let moments = annotation(object, name);
            if applied.iter().any(|moment| lists(moments, moment)) {
                hook = Some(Self::Applied(format!(
                    "`{name}: {moments}` has no effect: the object is applied with all others, and stays"
                )));
            } else if !moments.is_empty() {
                return Some(Self::Skipped(format!(
                    "skipped, because `{name}: {moments}` is not for an installation or upgrade; create it with kubectl when you need it"
                )));
            }
        }
        hook
    }
}

pub(crate) fn forbids_pruning(object: &Value) -> bool {
    KEEPERS.iter().any(|(name, value)| {
        let label = text(&object["metadata"]["labels"][name]);
        lists(annotation(object, name), value) || lists(label, value)
    })
}

pub(crate) fn is_only_created(object: &Value) -> bool {
    lists(annotation(object, ONLY_CREATED.0), ONLY_CREATED.1)
}

pub(crate) fn mark_only_created(object: &mut Value) {
    object["metadata"]["annotations"][ONLY_CREATED.0] = ONLY_CREATED.1.into();
}

fn annotation<'a>(object: &'a Value, name: &str) -> &'a str {
    text(&object["metadata"]["annotations"][name])
}

fn lists(list: &str, value: &str) -> bool {
    list.split(',')
        .any(|item| item.trim().eq_ignore_ascii_case(value))
}
