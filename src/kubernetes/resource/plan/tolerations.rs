//! Gives a new pod tolerations for a lost node, like Kubernetes' admission plug-in `DefaultTolerationSeconds`.
//!
//! They only show the delay that applies anyway, and must not count as the pod's own: see
//! [`is_default`](crate::cache::taints::is_default). In a client's new pod, which may be a copy, they are recognised by
//! their values. The store marks them with an empty `value`, because a pod template may ask for the same values.
//! Decoding removes that mark, so it is put back where it was before.

use serde_json::{Value, json};

use super::Context;
use crate::cache::taints::{DEFAULT_TOLERATION_SECONDS, HEALTH_TAINT_KEYS, NOT_READY};
use crate::schema::json::{items, items_mut, non_empty_str, remove};
use crate::validate::pod_counts::TOLERATIONS_MAX;
use crate::version::ReportedVersion;

/// How long the default tolerations last in Kubernetes.
const KUBERNETES_SECONDS: u16 = 300;

/// For each of the [`HEALTH_TAINT_KEYS`], whether a pod has its default toleration.
#[derive(Clone, Copy)]
pub(super) struct Defaults([bool; 2]);

impl Defaults {
    /// Those of `object`, if it is a pod.
    pub(super) fn of(ctx: &Context<'_>, object: &Value) -> Self {
        let is_pod = ctx.kind.built_in_kind() == "Pod";
        Self(HEALTH_TAINT_KEYS.map(|key| {
            let is_default = |it: &Value| it["value"] == "" && looks_like_default(it, key);
            is_pod && items(&object["spec"]["tolerations"]).iter().any(is_default)
        }))
    }

    fn keys(self) -> impl Iterator<Item = &'static str> {
        let keys = HEALTH_TAINT_KEYS.into_iter().zip(self.0);
        keys.filter_map(|(key, is_present)| is_present.then_some(key))
    }

    /// Marks them again in a pod that has been decoded.
    pub(super) fn mark(self, pod: &mut Value) {
        for key in self.keys() {
            let mut tolerations = items_mut(&mut pod["spec"], "tolerations");
            if let Some(toleration) = tolerations.find(|it| looks_like_default(it, key)) {
                toleration["value"] = "".into();
            }
        }
    }

    /// Keeps them in an update, also if the client sends its manifest again.
    pub(super) fn keep(self, pod: &mut Value) {
        self.mark(pod);
        for key in self.keys() {
            if tolerations_for(pod, key).next().is_none() {
                push(pod, key);
            }
        }
    }
}

/// Removes the defaults that a client's new pod has from its original, in Kagero or in Kubernetes, so that it gets those
/// of a fresh pod. Returns a warning if that changes a delay.
pub(super) fn remove_copied_defaults(ctx: &Context<'_>, pod: &mut Value) -> Option<String> {
    if ctx.kind.built_in_kind() != "Pod" || ctx.request.passes_on_stored_objects() {
        return None;
    }
    let is_from_kubernetes = |it: &Value| it["tolerationSeconds"] == KUBERNETES_SECONDS;
    let copied_default = |key: &str| {
        let mut tolerations = tolerations_for(pod, key);
        // No default is added beside another toleration.
        let only = tolerations
            .next()
            .filter(|_| tolerations.next().is_none())?;
        let is_default = looks_like_default(only, key)
            || has_identity_of_default(only, key) && is_from_kubernetes(only);
        is_default.then(|| only.clone())
    };
    // Whoever has chosen one of the delays may have chosen the other too.
    let copied = HEALTH_TAINT_KEYS.into_iter().map(copied_default);
    let copied: Vec<Value> = copied.collect::<Option<_>>()?;
    let tolerations = pod["spec"]["tolerations"].as_array_mut()?;
    tolerations.retain(|it| !copied.contains(it));
    if tolerations.is_empty() {
        remove(&mut pod["spec"], "tolerations");
    }
    copied.iter().any(is_from_kubernetes).then(|| {
        format!(
            "spec.tolerations: {KUBERNETES_SECONDS} s for a lost node is Kubernetes' default, so Kagero's default of \
             {DEFAULT_TOLERATION_SECONDS} s applies; to set a delay of your own, choose another number"
        )
    })
}

/// Adds a toleration for each of the two taints that a new pod has none for.
pub(super) fn add_defaults(ctx: &Context<'_>, pod: &mut Value) {
    // A cluster that reports the oldest version may have nodes of a release that would take them for the pod's own.
    if ctx.kind.built_in_kind() != "Pod"
        || ReportedVersion::in_view(ctx.view) == ReportedVersion::OLDEST
    {
        return;
    }
    for key in HEALTH_TAINT_KEYS {
        let has_room = items(&pod["spec"]["tolerations"]).len() < TOLERATIONS_MAX;
        if has_room && tolerations_for(pod, key).next().is_none() {
            push(pod, key);
        }
    }
}

/// Like the plug-in `TaintNodesByCondition`, keeps pods off a client's Node until it is ready.
pub(super) fn taint_new_node(ctx: &Context<'_>, node: &mut Value) {
    if ctx.kind.built_in_kind() != "Node" || ctx.request.is_internal() {
        return;
    }
    let taint = json!({"key": NOT_READY, "effect": "NoSchedule"});
    let is_ready = |it: &Value| it["type"] == "Ready" && it["status"] == "True";
    let is_same = |it: &Value| it["key"] == taint["key"] && it["effect"] == taint["effect"];
    let mut taints = items(&node["spec"]["taints"]).to_vec();
    if !items(&node["status"]["conditions"]).iter().any(is_ready) && !taints.iter().any(is_same) {
        taints.push(taint);
        node["spec"]["taints"] = taints.into();
    }
}

/// The tolerations that take the place of the default for `key`. As in Kubernetes, their operator does not matter.
fn tolerations_for<'a>(pod: &'a Value, key: &'a str) -> impl Iterator<Item = &'a Value> {
    items(&pod["spec"]["tolerations"]).iter().filter(move |it| {
        non_empty_str(&it["key"]).is_none_or(|other| other == key)
            && non_empty_str(&it["effect"]).is_none_or(|effect| effect == "NoExecute")
    })
}

fn push(pod: &mut Value, key: &str) {
    let toleration = json!({
        "key": key,
        "operator": "Exists",
        "value": "",
        "effect": "NoExecute",
        "tolerationSeconds": DEFAULT_TOLERATION_SECONDS,
    });
    match &mut pod["spec"]["tolerations"] {
        Value::Array(tolerations) => tolerations.push(toleration),
        absent => *absent = Value::Array(vec![toleration]),
    }
}

fn looks_like_default(toleration: &Value, key: &str) -> bool {
    has_identity_of_default(toleration, key)
        && toleration["tolerationSeconds"] == DEFAULT_TOLERATION_SECONDS
}

fn has_identity_of_default(toleration: &Value, key: &str) -> bool {
    toleration["key"] == key
        && toleration["operator"] == "Exists"
        && toleration["effect"] == "NoExecute"
        && non_empty_str(&toleration["value"]).is_none()
}
