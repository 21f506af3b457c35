//! The API definition of CustomResourceDefinitions. The resources that they define are handled in the module `custom`.

use super::{NAME_COLUMN, VERBS, status_subresource, text_column};
use crate::custom::definition_rules;
use crate::kinds::info::{Kind, Rules};
use crate::kinds::table::{name, text_or};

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
    subresources: &[status_subresource(
        "apiextensions.k8s.io",
        "CustomResourceDefinition",
    )],
    columns: &[
        NAME_COLUMN,
        text_column("Created At", "When it was created"),
    ],
    cells: |object, _| {
        vec![
            name(object),
            text_or(&object["metadata"]["creationTimestamp"], ""),
        ]
    },
    selectable_fields: &[],
    rules: Rules {
        has_generation: true,
        expects_resource_version: true,
        returns_deleted_object: true,
        set_defaults: definition_rules::set_defaults,
        validate: definition_rules::validate,
        validate_update: definition_rules::validate_update,
        warn: definition_rules::warn,
        ..Rules::DEFAULT
    },
};
