//! The registry row of CustomResourceDefinitions. The resources that they define are handled in `custom`.

use super::{NAME, VERBS, status, text};
use crate::resource::custom::definition_rules as rules;
use crate::resource::kinds::row::{Kind, Rules};
use crate::resource::kinds::table::{name, text_or};

pub(super) const KIND: Kind = Kind {
    group: "apiextensions.k8s.io",
    version: "v1",
    kind: "CustomResourceDefinition",
    plural: "customresourcedefinitions",
    singular: "customresourcedefinition",
    short_names: &["crd", "crds"],
    categories: &["api-extensions"],
    namespaced: false,
    verbs: VERBS,
    subresources: &[status("apiextensions.k8s.io", "CustomResourceDefinition")],
    columns: &[NAME, text("Created At", "When it was created")],
    cells: |object, _| {
        vec![
            name(object),
            text_or(&object["metadata"]["creationTimestamp"], ""),
        ]
    },
    fields: &[],
    rules: Rules {
        generation: true,
        returns_deleted: true,
        default: rules::default,
        validate: rules::validate,
        validate_update: rules::validate_update,
        warn: rules::warn,
        ..Rules::NONE
    },
};
