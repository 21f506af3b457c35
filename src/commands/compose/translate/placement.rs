//! The nodes on which a service may run: `platform` and `deploy.placement`.

use kagero_resource::request::names::{label_value_error, qualified_name_error};
use serde_json::{Value, json};

use super::output::push;
use super::{Field, Pod, Service};

const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";
const ARCHITECTURE_LABEL: &str = "kubernetes.io/arch";
const CLAIM_LABEL: &str = "compose.kagero.dev/has-claim";
pub const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
pub const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";

pub fn translate(service: &Service<'_>, pod: &mut Pod<'_>) {
    let spec = &mut pod.spec;
    let platform =
        service
            .field
            .get("platform")
            .typed("an image for Linux, such as `linux/amd64`", |value| {
                let mut parts = value.as_str()?.split('/');
                (parts.next() == Some("linux")).then(|| parts.next().map(architecture))
            });
    if let Some(architecture) = platform.flatten() {
        spec["nodeSelector"][ARCHITECTURE_LABEL] = architecture.into();
    }
    let placement = service.field.get("deploy").get("placement");
    let constraints = placement.get("constraints").items();
    let expressions: Vec<_> = constraints.iter().filter_map(constraint).collect();
    if !expressions.is_empty() {
        spec["affinity"]["nodeAffinity"][REQUIRED] =
            json!({"nodeSelectorTerms": [{"matchExpressions": expressions}]});
    }
    for preference in placement.get("preferences").items() {
        let label = preference
            .get("spread")
            .typed("node.labels.NAME", |value| node_label(value.as_str()?));
        let spread = json!({"topologyKey": label, "maxSkew": 1, "whenUnsatisfiable": "ScheduleAnyway", "labelSelector": service.selector()});
        push(&mut spec["topologySpreadConstraints"], spread);
    }
    let per_node = placement.get("max_replicas_per_node");
    match per_node.number::<u16>() {
        Some(1) => {
            spec["affinity"]["podAntiAffinity"][REQUIRED] =
                json!([{"topologyKey": HOSTNAME_LABEL, "labelSelector": service.selector()}]);
        }
        Some(count @ 2..) if count < service.replicas => {
            per_node.refuse("the scheduler can enforce only 1; use that, or the preference `spread: node.hostname`");
        }
        _ => {}
    }
}

/// A claim stays on the node of its first pod. A service that mounts the volumes of two others, as a backup does, can
/// run only if they chose the same.
pub fn keep_claims_together(pod: &mut Pod<'_>) {
    if pod.has_claim() {
        pod.metadata["labels"][CLAIM_LABEL] = "true".into();
        prefer_beside(pod, json!({"matchLabels": {CLAIM_LABEL: "true"}}));
    }
}

/// Draws the pod to the nodes of the project's pods that match the selector.
pub fn prefer_beside(pod: &mut Pod<'_>, selector: Value) {
    let term = json!({"topologyKey": HOSTNAME_LABEL, "labelSelector": selector});
    let preference = json!({"weight": 100, "podAffinityTerm": term});
    super::push(
        &mut pod.spec["affinity"]["podAffinity"][PREFERRED],
        preference,
    );
}

fn constraint(field: &Field<'_>) -> Option<Value> {
    let text = field.text()?;
    if text.trim_start().starts_with("node.role") {
        field.warn("has no effect, because the nodes take turns as managers; to choose nodes, use node.labels.NAME");
        return None;
    }
    field.typed(
        "node.hostname, node.labels.NAME, node.platform.os or node.platform.arch, with == or !=",
        |_| {
            let mut operators = [("==", "In"), ("!=", "NotIn")].into_iter();
            let ((name, value), operator) =
                operators.find_map(|(sign, operator)| Some((text.split_once(sign)?, operator)))?;
            let (label, value) = (node_label(name.trim())?, value.trim());
            let value = if label == ARCHITECTURE_LABEL {
                architecture(value)
            } else {
                value
            };
            label_value_error(value)
                .is_none()
                .then(|| json!({"key": label, "operator": operator, "values": [value]}))
        },
    )
}

fn node_label(attribute: &str) -> Option<&str> {
    match attribute {
        "node.hostname" => Some(HOSTNAME_LABEL),
        "node.platform.os" => Some("kubernetes.io/os"),
        "node.platform.arch" => Some(ARCHITECTURE_LABEL),
        other => other
            .strip_prefix("node.labels.")
            .filter(|label| qualified_name_error(label).is_none()),
    }
}

fn architecture(name: &str) -> &str {
    match name {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}
