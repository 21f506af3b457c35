//! The API definition of PodTemplates. As in Kubernetes, no built-in controller uses these objects.

use serde_json::json;

use super::workload::join_template_container_field;
use super::{BASE_KIND, NAME_COLUMN, text_column};
use crate::defaults;
use crate::kinds::info::{Kind, Rules};
use crate::kinds::table::{NONE, name};
use crate::validate::workload;

pub(super) const KIND: Kind = Kind {
    kind: "PodTemplate",
    plural: "podtemplates",
    singular: "podtemplate",
    namespaced: true,
    columns: &[
        NAME_COLUMN,
        text_column("Containers", "Names of the template's containers"),
        text_column("Images", "Images of the template's containers"),
        text_column("Pod Labels", "Labels of its pods"),
    ],
    cells: |object, _| {
        let template = &object["template"];
        let labels = template["metadata"]["labels"].as_object();
        let labels = labels.into_iter().flatten();
        let labels: Vec<String> = labels
            .map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default()))
            .collect();
        let labels_text = Some(labels.join(",")).filter(|text| !text.is_empty());
        vec![
            name(object),
            json!(join_template_container_field(template, "name")),
            json!(join_template_container_field(template, "image")),
            json!(labels_text.unwrap_or_else(|| NONE.to_owned())),
        ]
    },
    rules: Rules {
        generation_fields: &["/template"],
        returns_deleted_object: true,
        has_generation: true,
        pod_spec_pointer: Some("/template/spec"),
        set_defaults: defaults::set_template_defaults,
        validate: workload::pod_template_object,
        ..Rules::DEFAULT
    },
    ..BASE_KIND
};
