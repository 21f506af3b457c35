//! The API definition of RuntimeClasses. The code that applies a RuntimeClass to a new pod is in
//! `plan/runtime_class.rs`.

use super::{AGE_COLUMN, BASE_KIND, NAME_COLUMN, text_column};
use crate::kinds::info::{Kind, Rules};
use crate::kinds::table::{age, name, text_or};
use crate::request::names;
use crate::validate::check_name;
use crate::validate::kept::{check_immutable, check_required};

pub(super) const KIND: Kind = Kind {
    group: "node.k8s.io",
    kind: "RuntimeClass",
    plural: "runtimeclasses",
    singular: "runtimeclass",
    columns: &[
        NAME_COLUMN,
        text_column("Handler", "What a node must have to run its pods"),
        AGE_COLUMN,
    ],
    cells: |object, now| {
        vec![
            name(object),
            text_or(&object["handler"], ""),
            age(object, now),
        ]
    },
    rules: Rules {
        creates_on_update: true,
        expects_resource_version: true,
        validate: |object, causes| {
            check_required(object, causes);
            if let Some(handler) = object["handler"].as_str().filter(|text| !text.is_empty()) {
                check_name(causes, "handler", handler, names::dns_label_error);
            }
        },
        validate_update: |new, current, causes| {
            check_immutable(new, current, &["handler"], causes);
        },
        ..Rules::DEFAULT
    },
    ..BASE_KIND
};
