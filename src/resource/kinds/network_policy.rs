//! The registry row of NetworkPolicies, which restrict the connections to and from pods.

use serde_json::{Value, json};

use super::{AGE, NAME, VERBS, text};
use crate::resource::kinds::row::{Kind, Rules};
use crate::resource::kinds::table::{NONE, age, name};
use crate::resource::schema::json::{ensure_object, is_non_empty_list, items, set_default};
use crate::resource::selector;
use crate::resource::validate::network_policy;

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
    columns: &[NAME, text("Pod-Selector", "The pods that it limits"), AGE],
    cells: |object, now| {
        let pods = selector::text(&object["spec"]["podSelector"]);
        let pods = if pods.is_empty() { NONE.into() } else { pods };
        vec![name(object), json!(pods), age(object, now)]
    },
    fields: &[],
    rules: Rules {
        generation: true,
        default,
        validate: network_policy::network_policy,
        ..Rules::NONE
    },
};

fn default(object: &mut Value) {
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
        for rule in items(spec, direction) {
            for port in items(rule, "ports") {
                set_default(port, "protocol", "TCP");
            }
        }
    }
}
