//! Keeps the pushed images of deleted tenants. An image goes with its namespace, so it gets a second name, which does not.

use std::collections::BTreeSet;

use kagero_apply::Api;
use kagero_protocol::push::{NAME_PREFIX, config_map_of};
use kagero_resource::kept_tenants::NAMESPACE;
use serde_json::{Value, json};

use super::{Shelf, all_deleted, uid};
use crate::objects::{CONFIG_MAPS, Objects};
use crate::{name_of, text};

fn registry(api: &dyn Api) -> Objects<'_> {
    Objects {
        api,
        namespace: "kube-system".to_owned(),
    }
}

/// Tenants with one image share it, because a tag ends with the image's digest.
fn second_name(image: &str) -> String {
    let path = image.splitn(3, '/').last().unwrap_or_default();
    format!("{NAME_PREFIX}{NAMESPACE}/{path}")
}

/// The ConfigMap of a pushed image.
pub async fn read(api: &dyn Api, image: &str) -> anyhow::Result<Option<Value>> {
    let name = config_map_of(image);
    Ok(registry(api).get(CONFIG_MAPS, &name).await?)
}

pub(super) async fn hold(api: &dyn Api, config_maps: &[Value]) -> anyhow::Result<()> {
    for mut config_map in config_maps.iter().cloned() {
        let image = second_name(text(&config_map["data"]["image"]));
        config_map["metadata"]["name"] = json!(config_map_of(&image));
        config_map["data"]["image"] = json!(image);
        registry(api).ensure(CONFIG_MAPS, config_map).await?;
    }
    Ok(())
}

/// Removes the second names that no deleted tenant but `id` needs.
pub(super) async fn release(
    shelf: &Shelf<'_>,
    id: &str,
    images: &BTreeSet<String>,
) -> anyhow::Result<()> {
    if images.is_empty() {
        return Ok(());
    }
    let api = shelf.objects.api;
    let all = all_deleted(api).await?;
    let others = all
        .iter()
        .filter(|it| it.0 != shelf.name.as_str() || it.1 != id);
    let needed = others.flat_map(|it| &it.2.images);
    let needed: BTreeSet<_> = needed.map(|it| second_name(it)).collect();
    for image in images.iter().map(|it| second_name(it)) {
        if let Some(config_map) = read(api, &image).await?
            && !needed.contains(&image)
        {
            registry(api).delete(CONFIG_MAPS, &config_map).await?;
        }
    }
    Ok(())
}

/// Gives an image its first name again, in the tenant's new namespace.
pub async fn put_back(api: &dyn Api, config_map: &Value, namespace: &Value) -> anyhow::Result<()> {
    let owners = json!([{"apiVersion": "v1", "kind": "Namespace", "name": name_of(namespace), "uid": uid(namespace)}]);
    let patch = json!({"metadata": {"ownerReferences": owners}});
    let registry = registry(api);
    match registry
        .merge(CONFIG_MAPS, name_of(config_map), patch)
        .await
    {
        Err(status) if status.code == 404 => {
            let mut config_map = config_map.clone();
            config_map["metadata"]["ownerReferences"] = owners;
            registry.create(CONFIG_MAPS, config_map).await?
        }
        written => written?,
    };
    Ok(())
}
