//! Shortens the pod specs of tests.

use serde_json::{Value, json};

/// If no container of the spec has mounts, lets the first one mount every volume. An unused volume would be left out.
pub(crate) fn mounting_all(mut spec: Value) -> Value {
    let volumes = spec["volumes"].as_array().into_iter().flatten();
    let names = volumes.filter_map(|volume| volume["name"].as_str());
    let mount = |name| json!({"name": name, "mountPath": format!("/{name}")});
    let mounts: Vec<Value> = names.map(mount).collect();
    if let Some(containers) = spec["containers"].as_array_mut()
        && !mounts.is_empty()
        && containers.iter().all(|c| c["volumeMounts"].is_null())
    {
        if containers.is_empty() {
            containers.push(json!({"name": "c", "image": "i"}));
        }
        containers[0]["volumeMounts"] = json!(mounts);
    }
    spec
}
