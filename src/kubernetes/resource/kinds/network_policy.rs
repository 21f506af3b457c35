//! The API definition of NetworkPolicies, which restrict the connections to and from pods.

use serde_json::{Value, json};

use super::{AGE_COLUMN, NAME_COLUMN, VERBS, text_column};
use crate::kinds::info::{Kind, Rules};
use crate::kinds::table::{NONE, age, name};
use crate::schema::json::{ensure_object, is_non_empty_list, items_mut, set_default};
use crate::selector;
use crate::validate::network_policy;

pub(super) const KIND: Kind = Kind {
    group: "networking.k8s.io",
    version: "v1",
    kind: "NetworkPolicy",
    plural: "networkpolicies",
    singular: "networkpolicy",
    short_names: &["netpol"],
    categories: &[],
    namespaced: true,
    verbs: VERBS,
    subresources: &[],
    columns: &[
        NAME_COLUMN,
        text_column("Pod-Selector", "The pods that it limits"),
        AGE_COLUMN,
    ],
    cells: |object, now| {
        let pod_selector = selector::selector_text(&object["spec"]["podSelector"]);
        let pod_selector = if pod_selector.is_empty() {
            NONE.into()
        } else {
            pod_selector
        };
        vec![name(object), json!(pod_selector), age(object, now)]
    },
    selectable_fields: &[],
    rules: Rules {
        has_generation: true,
        set_defaults,
        validate: network_policy::network_policy,
        ..Rules::DEFAULT
    },
};

fn set_defaults(object: &mut Value) {
    let spec = ensure_object(object, "spec");
    ensure_object(spec, "podSelector");
    if !is_non_empty_list(&spec["policyTypes"]) {
        spec["policyTypes"] = if is_non_empty_list(&spec["egress"]) {
            json!(["Ingress", "Egress"])
        } else {
            json!(["Ingress"])
        };
    }
    for direction in ["ingress", "egress"] {
        for rule in items_mut(spec, direction) {
            for port in items_mut(rule, "ports") {
                set_default(port, "protocol", "TCP");
            }
        }
    }
}
