//! Decides at which addresses each Ingress is served. This file does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use k8s_openapi::api::networking::v1::Ingress;
use kagero_resource::cache::addresses::{Assignment, Purpose, asks_for_address, record_of};
use kagero_resource::cache::ingress_hosts::{is_acme_solver, rules_of};
use kagero_resource::cache::ingresses::status_addresses;
use serde::de::DeserializeOwned;

use super::annotations;
use super::sources::Keyed;

/// Where visitors arrive. Each door has its own routes and certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Door {
    /// The addresses of the nodes.
    Nodes,
    /// An address that Ingresses have asked for.
    Own(IpAddr),
}

/// The record in a stored Lease.
pub(super) fn lease_record<T: DeserializeOwned>(json: &[u8]) -> Option<T> {
    record_of(&serde_json::from_slice(json).ok()?)
}

/// The address of a stored Lease and its namespace, if it is for Ingresses.
pub(super) fn assigned_address(json: &[u8]) -> Option<(IpAddr, String)> {
    let assignment: Assignment = lease_record(json)?;
    (assignment.purpose == Purpose::Ingress).then_some((assignment.address, assignment.namespace))
}

/// The Ingresses at each door, in the given order. Every address in `namespaces` gets a door, so that none shows the
/// sites of the nodes. An address in a status counts only if it is assigned to that namespace: a status may be outdated.
pub(super) fn assign<'a>(
    ingresses: &[Keyed<'a>],
    namespaces: &BTreeMap<IpAddr, String>,
) -> BTreeMap<Door, Vec<Keyed<'a>>> {
    let doors_of = |(key, ingress): Keyed<'_>| -> BTreeSet<Door> {
        if !asks_for_address(&ingress.metadata) {
            return [Door::Nodes].into();
        }
        let addresses = status_addresses(ingress).filter_map(|text| text.parse::<IpAddr>().ok());
        let own = addresses.filter(|address| namespaces.get(address) == Some(&key.namespace));
        own.map(Door::Own).collect()
    };
    // cert-manager's solvers and most canaries lack the annotation, but their requests arrive where the site is.
    let mut site_doors = BTreeMap::<_, BTreeSet<Door>>::new();
    for &(key, ingress) in ingresses.iter().filter(|_| !namespaces.is_empty()) {
        if followed_host(ingress).is_some() {
            continue;
        }
        for rule in rules_of(ingress) {
            let doors = site_doors.entry((&key.namespace, rule.host.as_deref()));
            doors.or_default().extend(doors_of((key, ingress)));
        }
    }
    let empty_doors = namespaces
        .keys()
        .map(|address| (Door::Own(*address), Vec::new()));
    let mut by_door: BTreeMap<_, _> = empty_doors.collect();
    for &(key, ingress) in ingresses {
        let host = if site_doors.is_empty() {
            None
        } else {
            followed_host(ingress)
        };
        let of_site = host.and_then(|host| site_doors.get(&(&key.namespace, Some(host))));
        for door in of_site.cloned().unwrap_or_else(|| doors_of((key, ingress))) {
            by_door.entry(door).or_default().push((key, ingress));
        }
    }
    by_door
}

/// The host of a canary or an ACME solver that asks for no address.
fn followed_host(ingress: &Ingress) -> Option<&str> {
    let host = rules_of(ingress).next()?.host.as_deref()?;
    let is_solver =
        rules_of(ingress).all(is_acme_solver) && ingress.spec.as_ref()?.default_backend.is_none();
    let is_canary = || {
        annotations::read(ingress.metadata.annotations.as_ref())
            .canary
            .is_some()
    };
    (!asks_for_address(&ingress.metadata) && (is_solver || is_canary())).then_some(host)
}
