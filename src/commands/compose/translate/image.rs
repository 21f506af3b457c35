//! A service's image: which one runs, and what it adds to the service.

use std::path::Path;

use kagero_records::image_facts::ImageFacts;
use kagero_resource::image;
use serde_json::{Value, json};

use super::order::HEALTHY;
use super::output::push;
use super::{Input, Pod, Service, anonymous_path, object_name};
use crate::json::{entries, items, text};
use crate::logins;

/// The service's image, or the name under which Compose builds it.
pub fn name_of(config: &Value, service: &str) -> String {
    let named = config["services"][service]["image"].as_str();
    named.map_or_else(
        || format!("{}-{service}", text(&config["name"])),
        str::to_owned,
    )
}

pub fn facts<'a>(input: &Input<'a>, config: &Value, service: &str) -> Option<&'a ImageFacts> {
    let pushed = input.images.get(service).cloned();
    let name = pushed.unwrap_or_else(|| name_of(config, service));
    input.facts.get(&name)
}

/// A pod names the image that `up` has pulled, so that all pods run the same, and a newer one replaces them.
pub fn translate(service: &Service<'_>, pod: &mut Pod<'_>) {
    let (input, field) = (pod.input, service.field.get("image"));
    let mut name = name_of(input.config, service.key);
    if field.text().is_some()
        && let Err(error) = image::parse(&name)
    {
        field.refuse(format!(
            "{name:?} is no name of an image ({error}); check it and its variables"
        ));
    }
    let mut policy = match service.field.get("pull_policy").text() {
        None | Some("missing" | "if_not_present" | "build") => "IfNotPresent",
        Some("never") => "Never",
        Some(_) => "Always",
    };
    let facts = facts(input, input.config, service.key);
    if let Some(pushed) = input.images.get(service.key) {
        (name, policy) = (pushed.clone(), "IfNotPresent");
    } else if let Some(digest) = facts.and_then(|facts| facts.digest.as_ref()) {
        if !name.contains('@') {
            name = format!("{name}@{digest}");
        }
        if policy == "Always" {
            policy = "IfNotPresent";
        }
    } else if let Some(facts) = facts {
        let annotation = format!("image.compose.kagero.dev/{}", service.name);
        pod.metadata["annotations"][annotation] = json!(facts.id);
    }
    if let Some(secrets) = logins::pull_secrets(&name, input.logins) {
        pod.spec["imagePullSecrets"] = secrets;
    }
    for (name, field) in service.field.get("environment").entries() {
        if field.value.is_null() && facts.is_some_and(|facts| facts.variables.contains(name)) {
            field.warn("has no value here, and a pod cannot unset its image's, so it is empty");
            push(&mut pod.container["env"], json!({"name": name}));
        }
    }
    pod.container["image"] = name.into();
    pod.container["imagePullPolicy"] = policy.into();
}

/// Writes into the project what Docker takes from the images.
pub fn add_defaults(config: &mut Value, input: &Input<'_>) {
    let before = config.clone();
    for (key, _) in entries(&before["services"]) {
        let (facts, name) = (facts(input, &before, key), object_name(key));
        // While nothing is known about a new image, the service keeps the volumes of the last one.
        let earlier = input.claims.values().filter(|_| facts.is_none());
        let earlier = earlier.filter_map(|source| anonymous_path(source, &name));
        let declared = facts.iter().flat_map(|facts| &facts.volumes);
        let service = &mut config["services"][key];
        for path in declared.map(String::as_str).chain(earlier) {
            let path = Path::new("/").join(path);
            if !is_covered(service, &path) {
                let mount = json!({"type": "volume", "target": path});
                push(&mut service["volumes"], mount);
            }
        }
        let mut others = entries(&before["services"]);
        let is_awaited = others.any(|(_, other)| other["depends_on"][key]["condition"] == HEALTHY);
        if let Some(facts) = facts.filter(|_| is_awaited || service["healthcheck"].is_object()) {
            add_health_check(&mut service["healthcheck"], &facts.health_check);
        }
    }
}

/// Whether a mount at or above the path keeps what is written there.
fn is_covered(service: &Value, path: &Path) -> bool {
    let mounts = items(&service["volumes"]).map(|mount| text(&mount["target"]));
    let in_memory = items(&service["tmpfs"]).filter_map(|item| text(item).split(':').next());
    path.parent().is_none() || mounts.chain(in_memory).any(|outer| path.starts_with(outer))
}

fn add_health_check(check: &mut Value, of_image: &Value) {
    if check["test"].is_array() || !of_image["Test"].is_array() {
        return;
    }
    check["test"] = of_image["Test"].clone();
    for (key, image_key) in [
        ("interval", "Interval"),
        ("timeout", "Timeout"),
        ("start_interval", "StartInterval"),
        ("start_period", "StartPeriod"),
    ] {
        if let (Value::Null, Some(nanoseconds)) = (&check[key], of_image[image_key].as_u64()) {
            check[key] = format!("{nanoseconds}ns").into();
        }
    }
    if check["retries"].is_null() {
        check["retries"] = of_image["Retries"].clone();
    }
}
