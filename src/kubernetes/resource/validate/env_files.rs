//! Validates the variables that a pod's containers read from files (`fileKeyRef`).

use std::collections::BTreeMap;

use serde_json::Value;

use super::Causes;
use super::fields::{check_text, require_text};
use crate::request::names;
use crate::schema::json::{items, non_empty_str};

pub(super) fn check(spec: &Value, path: &str, causes: &mut Causes) {
    let volumes = items(&spec["volumes"]).iter();
    let volumes = volumes.filter_map(|volume| Some((volume["name"].as_str()?, volume)));
    let volumes: BTreeMap<&str, &Value> = volumes.collect();
    for list in ["containers", "initContainers", "ephemeralContainers"] {
        for (number, container) in items(&spec[list]).iter().enumerate() {
            for (index, variable) in items(&container["env"]).iter().enumerate() {
                if let Some(reference) = variable["valueFrom"].get("fileKeyRef") {
                    let path = format!("{path}.{list}[{number}].env[{index}].valueFrom.fileKeyRef");
                    check_reference(reference, &path, &volumes, causes);
                }
            }
        }
    }
}

fn check_reference(
    reference: &Value,
    path: &str,
    volumes: &BTreeMap<&str, &Value>,
    causes: &mut Causes,
) {
    for field in ["key", "volumeName", "path"] {
        require_text(reference, path, field, causes);
    }
    check_text(reference, path, "key", names::env_name_error, causes);
    let file = reference["path"].as_str().unwrap_or_default();
    if file.split('/').any(|part| part == "..") {
        let detail = "must not contain '..'";
        causes.invalid(format!("{path}.path"), &reference["path"], detail);
    }
    let (name, path) = (&reference["volumeName"], format!("{path}.volumeName"));
    match non_empty_str(name).map(|name| volumes.get(name)) {
        Some(None) => causes.not_found(path, name),
        Some(Some(volume)) if volume["emptyDir"].is_null() => {
            causes.invalid(path, name, "referenced volume must be of type emptyDir");
        }
        _ => {}
    }
}
