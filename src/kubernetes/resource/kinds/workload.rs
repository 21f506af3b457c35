//! Helpers for the table cells of workloads, such as Deployments, ReplicaSets and Jobs.

use serde_json::Value;

use crate::kinds::table::NONE;
use crate::selector;

/// Takes `field` (`name` or `image`) from each container of a workload's pod template, and joins the values with
/// commas.
pub(super) fn join_container_field(object: &Value, field: &str) -> String {
    join_template_container_field(&object["spec"]["template"], field)
}

/// Like [`join_container_field`], but takes the pod template itself.
pub(super) fn join_template_container_field(template: &Value, field: &str) -> String {
    let containers = template["spec"]["containers"].as_array();
    let texts = containers.into_iter().flatten();
    let texts: Vec<&str> = texts.filter_map(|c| c[field].as_str()).collect();
    texts.join(",")
}

/// The label selector as kubectl prints it; `<none>` if it is empty.
pub(super) fn selector_text(object: &Value) -> String {
    let text = selector::selector_text(&object["spec"]["selector"]);
    if text.is_empty() {
        return NONE.to_owned();
    }
    text
}

/// Reads an integer field. A missing field counts as 0.
pub(super) fn integer_or_zero(value: &Value) -> i64 {
    value.as_i64().unwrap_or(0)
}
