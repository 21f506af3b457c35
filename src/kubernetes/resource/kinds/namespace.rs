//! The API definition of Namespaces. A namespace is deleted in two steps. First it becomes `Terminating`, and a
//! controller deletes the objects in it. When the namespace is empty, the controller updates the subresource
//! `finalize`, which lets the deletion finish.

use serde_json::{Value, json};

use super::{AGE_COLUMN, NAME_COLUMN, selectable_field, status_subresource, text_column};
use crate::kinds::info::{Kind, Rules, Subresource};
use crate::kinds::table::{age, name, text_or};
use crate::request::names;
use crate::schema::json::copy_field;

pub(super) const KIND: Kind = Kind {
    group: "",
    version: "v1",
    kind: "Namespace",
    plural: "namespaces",
    singular: "namespace",
    short_names: &["ns"],
    categories: &[],
    namespaced: false,
    // As in Kubernetes, there is no verb `deletecollection`, so that one request cannot empty the whole cluster.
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
        status_subresource("", "Namespace"),
    ],
    columns: &[
        NAME_COLUMN,
        text_column("Status", "Active or Terminating"),
        AGE_COLUMN,
    ],
    cells: |object, now| {
        let phase = text_or(&object["status"]["phase"], "");
        vec![name(object), phase, age(object, now)]
    },
    selectable_fields: &[selectable_field("status.phase", &["/status/phase"])],
    rules: Rules {
        name_format: names::dns_label_error,
        returns_deleted_object: true,
        set_defaults: add_name_label,
        prepare_for_create,
        // An ordinary update cannot change `spec.finalizers`. Only the subresource `finalize` can.
        restore_fields: |new, current| copy_field(new, current, "spec"),
        ..Rules::DEFAULT
    },
};

/// The finalizer that keeps a deleted namespace until it is empty.
pub const FINALIZER: &str = "kubernetes";

/// Adds a label with the namespace's name, so that label selectors can choose namespaces by name.
fn add_name_label(object: &mut Value) {
    let name = object["metadata"]["name"].clone();
    if name.is_string() {
        object["metadata"]["labels"]["kubernetes.io/metadata.name"] = name;
    }
}

fn prepare_for_create(object: &mut Value) {
    object["status"] = json!({"phase": "Active"});
    let finalizers = &object["spec"]["finalizers"];
    let mut finalizers: Vec<Value> = finalizers.as_array().cloned().unwrap_or_default();
    if !finalizers.iter().any(|finalizer| finalizer == FINALIZER) {
        finalizers.push(FINALIZER.into());
    }
    object["spec"] = json!({"finalizers": finalizers});
}
