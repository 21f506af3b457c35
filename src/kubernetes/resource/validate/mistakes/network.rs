//! Mistakes in Services, their endpoints, Ingresses and addresses.

use serde_json::Value;

use super::table::Rule::{Required, Text, With};
use super::table::{Entry, WHOLE};
use crate::request::names;
use crate::validate::Causes;
use crate::validate::fields::{is_set, items_with_paths};

pub(super) const RULES: &[Entry] = &[
    (
        "ServicePort core.v1.EndpointPort discovery.v1.EndpointPort",
        &[("appProtocol", Text(names::qualified_name_error))],
    ),
    ("core.v1.EndpointPort", &[("port", Required)]),
    ("EndpointSubset", &[(WHOLE, With(check_port_names))]),
    (
        "EndpointAddress discovery.v1.Endpoint",
        &[
            ("hostname", Text(names::dns_label_error)),
            ("nodeName", Text(names::dns_subdomain_error)),
        ],
    ),
    (
        "IngressServiceBackend",
        &[("name", Text(names::dns_label_error))],
    ),
    (
        "IngressClassParametersReference",
        &[
            ("apiGroup", Text(names::dns_subdomain_error)),
            ("kind name", Text(names::path_segment_error)),
            ("namespace", Text(names::dns_label_error)),
        ],
    ),
    (
        "ParentReference",
        &[
            ("group", Text(names::dns_subdomain_error)),
            ("resource namespace name", Text(names::path_segment_error)),
        ],
    ),
];

fn check_port_names(subset: &Value, path: &str, causes: &mut Causes) {
    let ports = items_with_paths(subset, path, "ports");
    for (path, port) in &ports {
        if ports.len() > 1 && !is_set(&port["name"]) {
            causes.required(format!("{path}.name"), "when there are several ports");
        }
    }
}
