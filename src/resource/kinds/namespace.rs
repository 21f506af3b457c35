//! The registry row of Namespaces. A namespace is deleted in two steps. First it becomes `Terminating`, and a controller
//! deletes the objects in it. When the namespace is empty, the controller calls `/finalize`.

use serde_json::{Value, json};

use super::{AGE, NAME, field, status, text};
use crate::resource::kinds::row::{Kind, Rules, Subresource};
use crate::resource::kinds::table::{age, name, text_or};
use crate::resource::request::names;
use crate::resource::schema::json::copy_field;

pub(super) const KIND: Kind = Kind {
    group: "",
    version: "v1",
    kind: "Namespace",
    plural: "namespaces",
    singular: "namespace",
    short_names: &["ns"],
    categories: &[],
    namespaced: false,
    // As in Kubernetes there is no deletecollection, so that one request cannot empty the whole cluster.
    verbs: &[
        "create", "delete", "get", "list", "patch", "update", "watch",
    ],
    subresources: &[
        Subresource {
            name: "finalize",
            group: "",
            version: "v1",
            kind: "Namespace",
            verbs: &["update"],
        },
        status("", "Namespace"),
    ],
    columns: &[NAME, text("Status", "Active or Terminating"), AGE],
    cells: |object, now| {
        let phase = text_or(&object["status"]["phase"], "");
        vec![name(object), phase, age(object, now)]
    },
    fields: &[field("status.phase", &["/status/phase"])],
    rules: Rules {
        name: names::dns_label,
        returns_deleted: true,
        default: label_with_name,
        prepare,
        restore_fields: |new, current| copy_field(new, current, "spec"),
        ..Rules::NONE
    },
};

/// The finalizer that `/finalize` removes when the namespace is empty.
const FINALIZER: &str = "kubernetes";

/// Adds the name as a label, so that selectors can choose namespaces by name.
fn label_with_name(object: &mut Value) {
    let name = object["metadata"]["name"].clone();
    if name.is_string() {
        object["metadata"]["labels"]["kubernetes.io/metadata.name"] = name;
    }
}

fn prepare(object: &mut Value) {
    object["status"] = json!({"phase": "Active"});
    let finalizers = &object["spec"]["finalizers"];
    let mut finalizers: Vec<Value> = finalizers.as_array().cloned().unwrap_or_default();
    if !finalizers.iter().any(|finalizer| finalizer == FINALIZER) {
        finalizers.push(FINALIZER.into());
    }
    object["spec"] = json!({"finalizers": finalizers});
}
