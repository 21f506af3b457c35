//! Records in a Service which of its aliases another had first (see `cache/dns_aliases.rs`).

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_store::View;
use serde::Deserialize;
use serde_json::{Value, json};

use super::Context;
use crate::ObjectKey;
use crate::cache::dns_aliases::{
    ALIAS_PLACES, ALIASES, NETWORK_ALIASES, NETWORKS_LABEL, Place, claims,
};

/// The other Services that claim an alias.
type Queue = Vec<(Place, ObjectKey)>;

#[derive(Deserialize)]
struct Stored {
    metadata: ObjectMeta,
}

/// Sets [`ALIAS_PLACES`] in a new or changed Service, and warns of each alias that it does not get.
pub(super) fn record(ctx: &Context<'_>, object: &mut Value, current: Option<&Value>) {
    if ctx.kind.built_in_kind() == "Service" && object["metadata"]["annotations"].is_object() {
        for warning in set_places(ctx.view, object, current) {
            ctx.warn(warning);
        }
    }
}

fn set_places(view: &View, object: &mut Value, current: Option<&Value>) -> Vec<String> {
    let metadata = |service: &Value| ObjectMeta::deserialize(&service["metadata"]).ok();
    // Validation refuses a Service that cannot be decoded.
    let Some(service) = metadata(object) else {
        return Vec::new();
    };
    let held = current.and_then(metadata).map(|old| claims(&old));
    let (held, key) = (held.unwrap_or_default(), key_of(&service));
    let mut places = claims(&service);
    places.retain(|host, _| held.get(host) != Some(&Place::default()));
    let mut warnings = Vec::new();
    let queues = queues(view, &key, &places);
    for (host, place) in &mut places {
        let queue = queues.get(host).map_or(&[][..], Vec::as_slice);
        // A client's place counts if the alias is free, so that a backup can be restored in any order.
        (place.number, place.turn) = (place.number.min(1), place.turn.min(1));
        let known = held.get(host).cloned();
        if let Some(found) = known.or_else(|| next_place(queue, &key.namespace)) {
            *place = found;
        }
        if let Some((_, holder)) = queue.iter().min().filter(|(first, _)| first < place) {
            let name = host.trim_end_matches(NETWORKS_LABEL).trim_end_matches('.');
            warnings.push(format!(
                "the alias {name} stays with the Service {holder}, which had it first; to reach {key}, use another name"
            ));
        }
    }
    places.retain(|_, place| *place != Place::default());
    let annotations = &mut object["metadata"]["annotations"];
    if !places.is_empty() {
        annotations[ALIAS_PLACES] = json!(places).to_string().into();
    } else if let Some(annotations) = annotations.as_object_mut() {
        annotations.remove(ALIAS_PLACES);
    }
    warnings
}

fn key_of(service: &ObjectMeta) -> ObjectKey {
    let [namespace, name] =
        [&service.namespace, &service.name].map(|it| it.as_deref().unwrap_or_default());
    ObjectKey::new(namespace, name)
}

/// The queue for each of the `wanted` aliases that has one, without the Service `own`.
fn queues(
    view: &View,
    own: &ObjectKey,
    wanted: &BTreeMap<String, Place>,
) -> BTreeMap<String, Queue> {
    let mut queues = BTreeMap::<_, Queue>::new();
    if wanted.is_empty() {
        return queues;
    }
    let near = format!("services/{}/", own.namespace);
    let is_shared = wanted.keys().any(|host| host.ends_with(NETWORKS_LABEL));
    for (key, record) in view.range(if is_shared { "services/" } else { &near }) {
        let may_compete = |json: &&str| {
            json.contains(NETWORK_ALIASES) || key.starts_with(&near) && json.contains(ALIASES)
        };
        let json = std::str::from_utf8(&record.value).ok().filter(may_compete);
        let Some(Stored { metadata }) = json.and_then(|json| serde_json::from_str(json).ok())
        else {
            continue;
        };
        let rival = key_of(&metadata);
        for (host, place) in claims(&metadata) {
            if rival != *own && wanted.contains_key(&host) {
                queues.entry(host).or_default().push((place, rival.clone()));
            }
        }
    }
    queues
}

/// The place of a Service of this namespace that adds an alias. `None` if no other claims it.
fn next_place(queue: &[(Place, ObjectKey)], namespace: &str) -> Option<Place> {
    let own = queue.iter().filter(|(_, key)| key.namespace == namespace);
    if let Some((last, _)) = own.max() {
        return Some(Place {
            turn: last.turn.saturating_add(1),
            ..last.clone()
        });
    }
    let (first, holder) = queue.iter().min()?;
    if first.behind == namespace {
        return Some(Place::default());
    }
    let (last, _) = queue.iter().max()?;
    Some(Place {
        number: last.number.saturating_add(1),
        turn: 0,
        behind: holder.namespace.clone(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::World;

    const ALIAS: &str = "db.backend";

    fn annotated(name: &str, value: impl Into<Value>) -> Value {
        json!({"metadata": {"annotations": {name: value.into()}}})
    }

    fn service(key: &str, aliases: &str) -> Value {
        let (namespace, name) = key.split_once('/').unwrap();
        let metadata = json!({"namespace": namespace, "name": name, "annotations": {NETWORK_ALIASES: aliases}});
        json!({"metadata": metadata, "spec": {"clusterIP": "None"}})
    }

    /// `play/early` is older than `shop/db`, and names the alias later.
    fn contested() -> World {
        let mut world = World::new();
        for (namespace, key, aliases) in [("play", "play/early", ""), ("shop", "shop/db", ALIAS)] {
            world.create("namespaces", json!({"metadata": {"name": namespace}}));
            world.create("services", service(key, aliases));
        }
        world.patch(
            "services/play/early",
            annotated(NETWORK_ALIASES, "DB.backend"),
        );
        world
    }

    fn holder(world: &World) -> String {
        let host = format!("{ALIAS}.{NETWORKS_LABEL}");
        let wanted = [(host.clone(), Place::default())].into();
        let queues = queues(&world.view(), &ObjectKey::new("", ""), &wanted);
        queues[&host].iter().min().unwrap().1.to_string()
    }

    #[test]
    fn no_edit_of_an_older_service_takes_an_alias_and_its_writer_is_told() {
        let mut world = contested();
        for places in [Value::Null, json!("{}"), json!("junk")] {
            world.patch("services/play/early", annotated(ALIAS_PLACES, places));
            assert_eq!(holder(&world), "shop/db");
        }
        let warnings = |key| {
            let stored = world.get(key).unwrap();
            set_places(&world.view(), &mut stored.clone(), Some(&stored)).concat()
        };
        assert_eq!(warnings("services/shop/db"), "");
        let warning = warnings("services/play/early");
        assert!(
            warning.contains("db.backend stays with the Service shop/db"),
            "{warning}"
        );
    }

    #[test]
    fn an_alias_stays_in_its_namespace_when_its_service_is_replaced() {
        let mut world = contested();
        world.create("services", service("shop/a-new-one", ALIAS));
        assert_eq!(holder(&world), "shop/db");
        world.remove("services/shop/db");
        assert_eq!(holder(&world), "shop/a-new-one");
        world.remove("services/shop/a-new-one");
        assert_eq!(holder(&world), "play/early");
        world.create("services", service("shop/db", ALIAS));
        assert_eq!(holder(&world), "shop/db");
    }

    #[test]
    fn a_backup_is_restored_in_any_order() {
        let mut world = contested();
        let mut loser = service("play/early", ALIAS);
        let stored = world.get("services/play/early").unwrap();
        loser["metadata"]["annotations"] = stored["metadata"]["annotations"].clone();
        world.remove("services/play/early");
        world.remove("services/shop/db");
        world.create("services", loser);
        world.create("services", service("shop/db", ALIAS));
        assert_eq!(holder(&world), "shop/db");
    }
}
