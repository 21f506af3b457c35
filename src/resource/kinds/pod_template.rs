//! The registry row of PodTemplates. As in Kubernetes, no built-in controller reads them; third-party controllers may.

use serde_json::json;

use super::workload::template_containers;
use super::{BASE_ROW, NAME, text};
use crate::resource::defaults;
use crate::resource::kinds::row::{Kind, Rules};
use crate::resource::kinds::table::{NONE, name};
use crate::resource::validate::workload;

pub(super) const KIND: Kind = Kind {
    kind: "PodTemplate",
    plural: "podtemplates",
    singular: "podtemplate",
    namespaced: true,
    columns: &[
        NAME,
        text("Containers", "Names of the template's containers"),
        text("Images", "Images of the template's containers"),
        text("Pod Labels", "Labels of its pods"),
    ],
    cells: |object, _| {
        let template = &object["template"];
        let labels = template["metadata"]["labels"].as_object();
        let labels = labels.into_iter().flatten();
        let labels: Vec<String> = labels
            .map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default()))
            .collect();
        let labels = Some(labels.join(",")).filter(|text| !text.is_empty());
        vec![
            name(object),
            json!(template_containers(template, "name")),
            json!(template_containers(template, "image")),
            json!(labels.unwrap_or_else(|| NONE.to_owned())),
        ]
    },
    rules: Rules {
        returns_deleted: true,
        generation: true,
        pod_spec: Some("/template/spec"),
        default: defaults::template,
        validate: workload::pod_template_object,
        ..Rules::NONE
    },
    ..BASE_ROW
};
