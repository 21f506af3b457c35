//! Further DNS names of a Service, for names that a Service cannot have.
//!
//! An alias belongs to the Service that named it first. The age of a Service cannot tell that, because an old Service can
//! be edited. So the API records a [`Place`] in a Service that adds an alias of another (`plan/alias_places.rs`).

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};

/// Names within the Service's namespace, separated by spaces, such as `photos_db`.
pub const ALIASES: &str = "kagero.dev/aliases";
/// Names that all namespaces share, each `NAME.NETWORK`.
pub const NETWORK_ALIASES: &str = "kagero.dev/network-aliases";
/// Annotation that the API writes: a [`Place`] for each alias that another Service had first, as JSON.
pub const ALIAS_PLACES: &str = "kagero.dev/alias-places";
/// The label below the cluster's domain that the shared names have. Pods search that domain, so with a top-level
/// domain here, an alias could capture the name of a site.
pub const NETWORKS_LABEL: &str = "compose-network";
/// Of each annotation.
pub const ALIASES_MAX: usize = 64;

/// The place of a Service in the queue for an alias. The lowest has it, and among equals the oldest Service.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Place {
    /// That of its namespace, so that an alias can pass from one of a namespace's Services to the next.
    pub number: u32,
    /// Its place within the namespace.
    pub turn: u32,
    /// The namespace that was first. It is first again if its Service is deleted and created again.
    pub behind: String,
}

/// A Service's aliases, in lower case and without the cluster's domain.
pub fn claims(service: &ObjectMeta) -> BTreeMap<String, Place> {
    let annotation = |name| {
        let value = service.annotations.as_ref().and_then(|all| all.get(name));
        value.map_or("", String::as_str)
    };
    let namespace = service.namespace.as_deref().unwrap_or_default();
    let places: BTreeMap<String, Place> =
        serde_json::from_str(annotation(ALIAS_PLACES)).unwrap_or_default();
    let with_place = |host| {
        let place = places.get(&host).cloned().unwrap_or_default();
        (host, place)
    };
    let hosts = hosts(namespace, annotation(ALIASES), annotation(NETWORK_ALIASES));
    hosts.into_iter().map(with_place).collect()
}

/// Whether resolvers can ask for this name.
pub fn is_name(name: &str) -> bool {
    let is_label = |label: &str| {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        (1..=63).contains(&label.len()) && label.bytes().all(is_plain)
    };
    name.len() <= 128 && name.split('.').all(is_label)
}

fn hosts(namespace: &str, aliases: &str, network_aliases: &str) -> Vec<String> {
    let names = |list: &str| -> Vec<String> {
        let names = list.split_whitespace().filter(|name| is_name(name));
        names.take(ALIASES_MAX).map(str::to_lowercase).collect()
    };
    let own = names(aliases).into_iter();
    let shared = names(network_aliases).into_iter();
    let shared = shared.filter(|name| name.split('.').count() == 2);
    own.map(|name| format!("{name}.{namespace}.svc"))
        .chain(shared.map(|name| format!("{name}.{NETWORKS_LABEL}")))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shared_name_cannot_stand_for_a_site() {
        assert_eq!(
            hosts("shop", "My_db a.b bad/name", "db.proxy bank.com.proxy db"),
            ["my_db.shop.svc", "a.b.shop.svc", "db.proxy.compose-network"]
        );
    }
}
