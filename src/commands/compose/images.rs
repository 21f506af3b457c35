//! The images of `build`: Compose builds them for the nodes' processor, and they are pushed into the cluster.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, bail};
use kagero_client::client::Client;
use kagero_client::output::print_stderr;
use kagero_client::push;
use serde_json::Value;

use crate::json::{entries, items, text};
use crate::namespace::Namespace;
use crate::program::Compose;
use crate::translate::object_name;

/// For each image that Compose builds, the services that run it. Not all of them need have `build`.
pub fn built(config: &Value) -> BTreeMap<String, Vec<&str>> {
    let image = |name: &str, service: &Value| {
        let default = format!("{}-{name}", text(&config["name"]));
        let image = service["image"].as_str().unwrap_or(&default);
        // Without a tag, `docker save` would take all tags.
        let has_tag = image
            .rsplit('/')
            .next()
            .is_some_and(|last| last.contains(':'));
        format!("{image}{}", if has_tag { "" } else { ":latest" })
    };
    let mut images: BTreeMap<_, _> = with_build(config)
        .map(|(name, service)| (image(name, service), Vec::new()))
        .collect();
    for (name, service) in entries(&config["services"]) {
        if let Some(services) = images.get_mut(&image(name, service)) {
            services.push(name.as_str());
        }
    }
    images
}

/// Fails if a service has no image that nodes could pull.
pub fn check_named(config: &Value) -> anyhow::Result<()> {
    match with_build(config).find(|(_, service)| service["image"].is_null()) {
        Some((name, _)) => {
            bail!("services.{name}.image: with --no-build, name an image that the nodes can pull")
        }
        None => Ok(()),
    }
}

/// `images` is a part of [`built`].
pub async fn build(
    compose: &Compose<'_>,
    config: &Value,
    images: &BTreeMap<String, Vec<&str>>,
    client: &Client,
) -> anyhow::Result<()> {
    let mut keys = images.values().flatten().copied().collect::<Vec<_>>();
    keys.retain(|key| config["services"][key]["build"].is_object());
    let Some(service) = keys
        .iter()
        .find(|key| config["services"][key]["platform"].is_null())
    else {
        return compose.build(&keys, None);
    };
    let platform = match client.get("/api/v1/nodes").await {
        Err(error) if error.code() == Some(403) => {
            print_stderr(format_args!(
                "warning: you may not list the nodes, so {service} is built for Docker's default platform; if theirs differs, set services.{service}.platform"
            ));
            None
        }
        nodes => platform_of(&nodes.context("listing the nodes")?, service)?,
    };
    compose.build(&keys, platform.as_deref())
}

/// Returns each service's image in the cluster. Its name changes exactly when its content does.
pub async fn push(
    images: &BTreeMap<String, Vec<&str>>,
    namespace: &Namespace,
) -> anyhow::Result<BTreeMap<String, String>> {
    let mut pushed = BTreeMap::new();
    for (image, services) in images {
        let package = push::from_engine(None, image).await?;
        let first = object_name(services[0]);
        let name = push::push(&namespace.client, &namespace.name, &first, &package).await;
        let name = name.with_context(|| format!("pushing {image}"))?;
        pushed.extend(
            services
                .iter()
                .map(|service| ((*service).to_owned(), name.clone())),
        );
    }
    Ok(pushed)
}

fn with_build(config: &Value) -> impl Iterator<Item = (&String, &Value)> {
    entries(&config["services"]).filter(|(_, service)| service["build"].is_object())
}

pub fn platform_of(nodes: &Value, service: &str) -> anyhow::Result<Option<String>> {
    let mut platforms: BTreeSet<_> = items(&nodes["items"])
        .filter_map(|node| node["metadata"]["labels"]["kubernetes.io/arch"].as_str())
        .map(|architecture| format!("linux/{architecture}"))
        .collect();
    match (platforms.pop_first(), platforms.pop_first()) {
        (Some(one), Some(other)) => bail!(
            "services.{service}.platform: the cluster has nodes of {one} and of {other}; set the one to build for"
        ),
        (platform, _) => Ok(platform),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_service_may_run_the_image_that_another_builds() {
        let config = json!({"name": "shop", "services": {
            "api": {"build": {}, "image": "host:5000/app"},
            "db": {"image": "mariadb"},
            "web": {"build": {}},
            "worker": {"image": "host:5000/app:latest"},
        }});
        let expected =
            json!({"host:5000/app:latest": ["api", "worker"], "shop-web:latest": ["web"]});
        assert_eq!(json!(built(&config)), expected);
        assert!(
            check_named(&config)
                .unwrap_err()
                .to_string()
                .starts_with("services.web.image")
        );
    }

    #[test]
    fn the_nodes_must_agree_on_a_platform() {
        let platform = |architectures: [&str; 2]| {
            let nodes = architectures
                .map(|name| json!({"metadata": {"labels": {"kubernetes.io/arch": name}}}));
            platform_of(&json!({"items": nodes}), "web")
        };
        assert_eq!(
            platform(["arm64", "arm64"]).unwrap().unwrap(),
            "linux/arm64"
        );
        let error = platform(["arm64", "amd64"]).unwrap_err();
        assert!(error.to_string().starts_with("services.web.platform"));
    }
}
