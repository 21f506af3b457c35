//! The API definition of Nodes: machines that run pods. Each node creates its own Node object, and may set the status
//! when it does so.

use std::collections::BTreeSet;

use jiff::Timestamp;
use serde_json::{Value, json};

use super::{
    AGE_COLUMN, NAME_COLUMN, VERBS, proxy_subresource, status_subresource, text_column, wide_column,
};
use crate::kinds::info::{Kind, Rules, SelectableField};
use crate::kinds::table::{NONE, age, name, text_or};
use crate::schema::json::items;
use crate::validate::node;

pub(super) const KIND: Kind = Kind {
    group: "",
    version: "v1",
    kind: "Node",
    plural: "nodes",
    singular: "node",
    short_names: &["no"],
    categories: &[],
    namespaced: false,
    verbs: VERBS,
    subresources: &[
        proxy_subresource("NodeProxyOptions"),
        status_subresource("", "Node"),
    ],
    columns: &[
        NAME_COLUMN,
        text_column("Status", "Whether it is ready and accepts pods"),
        text_column("Roles", "From its labels node-role.kubernetes.io/*"),
        AGE_COLUMN,
        text_column("Version", "Version of its agent"),
        wide_column("Internal-IP", "Address within the cluster"),
        wide_column("External-IP", "Address from outside"),
        wide_column("OS-Image", "Its operating system"),
        wide_column("Kernel-Version", "Its kernel"),
        wide_column("Container-Runtime", "Its container runtime"),
    ],
    cells,
    selectable_fields: &[SelectableField {
        label: "spec.unschedulable",
        pointers: &["/spec/unschedulable"],
        value_if_absent: "false",
    }],
    rules: Rules {
        allows_status_on_create: true,
        validate: node::node,
        ..Rules::DEFAULT
    },
};

fn cells(object: &Value, now: Timestamp) -> Vec<Value> {
    const UNKNOWN: &str = "<unknown>";
    let info = &object["status"]["nodeInfo"];
    vec![
        name(object),
        json!(status_text(object)),
        json!(roles(object)),
        age(object, now),
        text_or(&info["kubeletVersion"], ""),
        json!(address_of_type(object, "InternalIP")),
        json!(address_of_type(object, "ExternalIP")),
        text_or(&info["osImage"], UNKNOWN),
        text_or(&info["kernelVersion"], UNKNOWN),
        text_or(&info["containerRuntimeVersion"], UNKNOWN),
    ]
}

fn status_text(object: &Value) -> String {
    let ready_condition = items(&object["status"]["conditions"])
        .iter()
        .find(|c| c["type"] == "Ready");
    let mut text = match ready_condition {
        Some(condition) if condition["status"] == "True" => "Ready",
        Some(_) => "NotReady",
        None => "Unknown",
    }
    .to_owned();
    if object["spec"]["unschedulable"] == true {
        text.push_str(",SchedulingDisabled");
    }
    text
}

fn roles(object: &Value) -> String {
    let labels = object["metadata"]["labels"].as_object();
    let role_of_label = |(key, value): (&String, &Value)| {
        let value = value.as_str().unwrap_or_default();
        match key.strip_prefix("node-role.kubernetes.io/") {
            Some(role) if !role.is_empty() => Some(role.to_owned()),
            _ if key == "kubernetes.io/role" && !value.is_empty() => Some(value.to_owned()),
            _ => None,
        }
    };
    let roles: BTreeSet<String> = labels
        .into_iter()
        .flatten()
        .filter_map(role_of_label)
        .collect();
    if roles.is_empty() {
        return NONE.to_owned();
    }
    roles.into_iter().collect::<Vec<_>>().join(",")
}

fn address_of_type<'a>(object: &'a Value, address_type: &str) -> &'a str {
    let address = items(&object["status"]["addresses"])
        .iter()
        .find(|a| a["type"] == address_type);
    address.and_then(|a| a["address"].as_str()).unwrap_or(NONE)
}
