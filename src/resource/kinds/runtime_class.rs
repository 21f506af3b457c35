//! The registry row of RuntimeClasses. `plan/runtime_class.rs` applies a class to its pods.

use super::{AGE_COLUMN, BASE_ROW, NAME_COLUMN, text_column};
use crate::resource::kinds::row::{Kind, Rules};
use crate::resource::kinds::table::{age, name, text_or};
use crate::resource::request::names;
use crate::resource::validate::{check_name, kept};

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
        validate: |object, causes| {
            kept::check_required(object, causes);
            if let Some(handler) = object["handler"].as_str().filter(|text| !text.is_empty()) {
                check_name(causes, "handler", handler, names::dns_label);
            }
        },
        validate_update: |new, current, causes| {
            kept::check_immutable(new, current, &["handler"], causes);
        },
        ..Rules::DEFAULT
    },
    ..BASE_ROW
};
