//! Records in an Ingress which of its hosts another namespace had first (see `cache/ingress_hosts.rs`).

use std::collections::BTreeMap;

use k8s_openapi::api::networking::v1::Ingress;
use kagero_store::View;
use serde::Deserialize;
use serde_json::{Value, json};

use super::Context;
use crate::cache::ingress_hosts::{HOST_PLACES, HostOwners, Place, claims, wildcard_of};
use crate::cache::ingresses::is_served_in;

/// With more new hosts than this, decoding a stored Ingress is faster than searching its text for each of them.
const SEARCHED_HOSTS_MAX: usize = 16;

/// A claim of a stored Ingress: its namespace, its host and its place.
type Claim<'a> = (&'a str, String, Place);

/// Sets [`HOST_PLACES`] in a new or changed Ingress, and warns if it does not get a new host.
pub(super) fn record(ctx: &Context<'_>, object: &mut Value, current: Option<&Value>) {
    if ctx.kind.built_in_kind() == "Ingress"
        && let Some(warning) = set_places(ctx.view, object, current)
    {
        ctx.warn(warning);
    }
}

fn set_places(view: &View, object: &mut Value, current: Option<&Value>) -> Option<String> {
    // Validation refuses an Ingress that cannot be decoded.
    let mut ingress = Ingress::deserialize(&*object).ok()?;
    let namespace = ingress.metadata.namespace.clone().unwrap_or_default();
    let current = current.and_then(|current| Ingress::deserialize(current).ok());
    let current = current.filter(|current| is_served_in(view, current));
    let mut held = current.as_ref().map_or_default(claims);
    let mut places = claims(&ingress);
    let added = places.keys().filter(|host| !held.contains_key(*host));
    let added: Vec<String> = added.cloned().collect();
    let rivals = rivals(view, &added);
    let by_host = claims_by_host(&rivals);
    for (host, place) in &mut places {
        // A client's place counts if the host is free, so that a backup can be restored in any order.
        place.number = place.number.min(1);
        let known = held.remove(host);
        if let Some(found) = known.or_else(|| next_place(&by_host, &namespace, host)) {
            *place = found;
        }
    }
    places.retain(|_, place| place.number > 0);
    if places.is_empty() {
        let annotations = object.pointer_mut("/metadata/annotations")?;
        annotations.as_object_mut()?.remove(HOST_PLACES);
        return None;
    }
    let annotations = ingress.metadata.annotations.get_or_insert_default();
    annotations.insert(HOST_PLACES.to_owned(), json!(places).to_string());
    object["metadata"]["annotations"] = json!(annotations);
    let owners = HostOwners::new(rivals.iter().chain([&ingress]));
    let refusal = added
        .iter()
        .find_map(|host| owners.refusal(&namespace, host));
    refusal.filter(|_| is_served_in(view, &ingress))
}

/// The served Ingresses that may claim one of these hosts, or a name that overlaps with one.
fn rivals(view: &View, hosts: &[String]) -> Vec<Ingress> {
    if hosts.is_empty() {
        return Vec::new();
    }
    let bare = |host: &String| {
        let host = host.trim_start_matches("*.");
        host.trim_start_matches("www.").to_owned()
    };
    let wildcards = hosts.iter().filter_map(|host| wildcard_of(host));
    let texts: Vec<String> = hosts.iter().map(bare).chain(wildcards).collect();
    let may_overlap = |json: &&str| {
        hosts.len() > SEARCHED_HOSTS_MAX || texts.iter().any(|text| json.contains(text.as_str()))
    };
    view.range("ingresses.networking.k8s.io/")
        .filter_map(|(_, record)| std::str::from_utf8(&record.value).ok())
        .filter(may_overlap)
        .filter_map(|json| serde_json::from_str(json).ok())
        .filter(|ingress| is_served_in(view, ingress))
        .collect()
}

/// The claims for each host. Those for a name are also listed under `.PARENT`, where a new wildcard finds them.
fn claims_by_host(ingresses: &[Ingress]) -> BTreeMap<String, Vec<Claim<'_>>> {
    let mut by_host = BTreeMap::<String, Vec<Claim<'_>>>::new();
    for ingress in ingresses {
        let namespace = ingress.metadata.namespace.as_deref().unwrap_or_default();
        for (host, place) in claims(ingress) {
            let parent = wildcard_of(&host).map(|wildcard| wildcard[1..].to_owned());
            for key in parent.into_iter().chain([host.clone()]) {
                let claim = (namespace, host.clone(), place.clone());
                by_host.entry(key).or_default().push(claim);
            }
        }
    }
    by_host
}

/// The place of a namespace that adds a host. `None` if it need not wait for any other.
fn next_place(
    by_host: &BTreeMap<String, Vec<Claim<'_>>>,
    namespace: &str,
    host: &str,
) -> Option<Place> {
    let related = wildcard_of(host).or_else(|| host.strip_prefix('*').map(str::to_owned));
    let keys = [Some(host), related.as_deref()].into_iter().flatten();
    let overlapping: Vec<_> = keys.filter_map(|key| by_host.get(key)).flatten().collect();
    let is_own = |(other, name, _): &&&Claim<'_>| *other == namespace && name == host;
    if let Some((.., place)) = overlapping.iter().find(is_own) {
        return Some(place.clone());
    }
    let own_claim = format!("{namespace}/{host}");
    let is_ahead =
        |(other, _, place): &&&Claim<'_>| *other != namespace && place.behind != own_claim;
    let ahead = || overlapping.iter().filter(is_ahead);
    let (first, its_host, _) =
        ahead().min_by_key(|(_, name, place)| (name != host, place.number))?;
    let last = ahead().map(|(.., place)| place.number).max()?;
    Some(Place {
        number: last.saturating_add(1),
        behind: format!("{first}/{its_host}"),
    })
}

#[cfg(test)]
mod tests;
