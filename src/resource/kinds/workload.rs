//! Table cells that Deployments and ReplicaSets share.

use serde_json::Value;

use crate::resource::kinds::table::NONE;
use crate::resource::selector;

/// The `name` or `image` of each container, joined by commas.
pub(super) fn containers(object: &Value, field: &str) -> String {
    template_containers(&object["spec"]["template"], field)
}

/// Like [`containers`], but takes the pod template itself.
pub(super) fn template_containers(template: &Value, field: &str) -> String {
    let containers = template["spec"]["containers"].as_array();
    let texts = containers.into_iter().flatten();
    let texts: Vec<&str> = texts.filter_map(|c| c[field].as_str()).collect();
    texts.join(",")
}

/// The label selector as kubectl prints it; `<none>` if it is empty.
pub(super) fn selector(object: &Value) -> String {
    let text = selector::text(&object["spec"]["selector"]);
    if text.is_empty() {
        return NONE.to_owned();
    }
    text
}

/// A number in the status or spec, 0 if it is absent.
pub(super) fn number(value: &Value) -> i64 {
    value.as_i64().unwrap_or(0)
}
