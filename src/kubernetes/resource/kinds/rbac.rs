//! The API definitions of RBAC: roles and their bindings. The code that authorizes requests with these objects is in
//! `kubernetes/resource/rbac.rs`.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::{AGE_COLUMN, NAME_COLUMN, VERBS, text_column, wide_column};
use crate::kinds::info::{Column, Kind, Rules};
use crate::kinds::table::{age, name};
use crate::request::names;
use crate::validate::rbac;

const GROUP: &str = "rbac.authorization.k8s.io";
const ROLE_COLUMNS: &[Column] = &[
    NAME_COLUMN,
    text_column("Created At", "When it was created"),
];
const BINDING_COLUMNS: &[Column] = &[
    NAME_COLUMN,
    text_column("Role", "The role that it grants"),
    AGE_COLUMN,
    wide_column("Users", "Users who get the role"),
    wide_column("Groups", "Groups that get the role"),
    wide_column("ServiceAccounts", "ServiceAccounts that get the role"),
];
const ROLE_RULES: Rules = Rules {
    name_format: names::path_segment_error,
    creates_on_update: true,
    validate: rbac::role,
    ..Rules::DEFAULT
};
const BINDING_RULES: Rules = Rules {
    name_format: names::path_segment_error,
    creates_on_update: true,
    set_defaults: rbac::set_binding_defaults,
    validate: rbac::binding,
    validate_update: rbac::binding_update,
    ..Rules::DEFAULT
};

pub(super) const ROLE: Kind = Kind {
    group: GROUP,
    version: "v1",
    kind: "Role",
    plural: "roles",
    singular: "role",
    short_names: &[],
    categories: &[],
    namespaced: true,
    verbs: VERBS,
    subresources: &[],
    columns: ROLE_COLUMNS,
    cells: role_cells,
    selectable_fields: &[],
    rules: ROLE_RULES,
};

pub(super) const CLUSTER_ROLE: Kind = Kind {
    kind: "ClusterRole",
    plural: "clusterroles",
    singular: "clusterrole",
    namespaced: false,
    ..ROLE
};

pub(super) const ROLE_BINDING: Kind = Kind {
    group: GROUP,
    version: "v1",
    kind: "RoleBinding",
    plural: "rolebindings",
    singular: "rolebinding",
    short_names: &[],
    categories: &[],
    namespaced: true,
    verbs: VERBS,
    subresources: &[],
    columns: BINDING_COLUMNS,
    cells: binding_cells,
    selectable_fields: &[],
    rules: BINDING_RULES,
};

pub(super) const CLUSTER_ROLE_BINDING: Kind = Kind {
    kind: "ClusterRoleBinding",
    plural: "clusterrolebindings",
    singular: "clusterrolebinding",
    namespaced: false,
    ..ROLE_BINDING
};

fn role_cells(object: &Value, _: Timestamp) -> Vec<Value> {
    vec![
        name(object),
        object["metadata"]["creationTimestamp"].clone(),
    ]
}

fn binding_cells(object: &Value, now: Timestamp) -> Vec<Value> {
    let role = &object["roleRef"];
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let subjects_of_kind = |kind: &str| {
        let all_subjects = object["subjects"].as_array().into_iter().flatten();
        let matching_subjects = all_subjects.filter(|subject| subject["kind"] == kind);
        let names = matching_subjects.map(|subject| match kind {
            "ServiceAccount" => {
                format!("{}/{}", text(&subject["namespace"]), text(&subject["name"]))
            }
            _ => text(&subject["name"]),
        });
        json!(names.collect::<Vec<_>>().join(", "))
    };
    vec![
        name(object),
        json!(format!("{}/{}", text(&role["kind"]), text(&role["name"]))),
        age(object, now),
        subjects_of_kind("User"),
        subjects_of_kind("Group"),
        subjects_of_kind("ServiceAccount"),
    ]
}
