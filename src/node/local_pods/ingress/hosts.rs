//! Keeps each Ingress away from the hosts of other namespaces. This file does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::networking::v1::{Ingress, IngressTLS};
use kagero_ingress::Table;
use kagero_resource::ObjectKey;
use kagero_resource::cache::ingress_hosts::{
    HostOwners, WWW_REDIRECT, redirected_hosts, rules_of, wildcard_of,
};

use super::rule_limit::hosts_and_paths;
use super::sources::Keyed;

fn tls_of(ingress: &Ingress) -> impl Iterator<Item = &IngressTLS> {
    ingress
        .spec
        .iter()
        .flat_map(|spec| spec.tls.iter().flatten())
}

fn tls_hosts(ingress: &Ingress) -> impl Iterator<Item = &String> {
    tls_of(ingress).flat_map(|tls| tls.hosts.iter().flatten())
}

/// An Ingress without the hosts that its namespace may not use, and the reason if there are any. Wildcards in
/// `spec.tls` are left to [`for_certificates`].
pub(super) fn permitted_part(
    owners: &HostOwners<'_>,
    (key, ingress): Keyed<'_>,
) -> (Arc<Ingress>, Option<String>) {
    let refusal = rules_of(ingress)
        .filter_map(|rule| rule.host.clone())
        .chain(
            tls_hosts(ingress)
                .filter(|host| !host.starts_with('*'))
                .cloned(),
        )
        .chain(redirected_hosts(ingress))
        .find_map(|host| owners.refusal(&key.namespace, &host));
    if refusal.is_none() {
        return (ingress.clone(), None);
    }
    let may_use = |host: &String| owners.may_use(&key.namespace, host);
    let mut part = Ingress::clone(ingress);
    if let Some(rules) = part.spec.as_mut().and_then(|spec| spec.rules.as_mut()) {
        rules.retain(|rule| rule.host.as_ref().is_none_or(may_use));
    }
    edit_tls_hosts(&mut part, |hosts| {
        hosts.retain(|host| host.starts_with('*') || may_use(host));
    });
    let may_redirect = redirected_hosts(&part).all(|host| may_use(&host));
    if let Some(annotations) = &mut part.metadata.annotations {
        annotations.retain(|name, _| may_redirect || name != WWW_REDIRECT);
    }
    (Arc::new(part), refusal)
}

/// Edits the hosts of each TLS item. An item that loses all is removed, because it would stand for the hosts of the rules.
fn edit_tls_hosts(ingress: &mut Ingress, mut edit: impl FnMut(&mut Vec<String>)) {
    if let Some(items) = ingress.spec.as_mut().and_then(|spec| spec.tls.as_mut()) {
        items.retain_mut(|tls| {
            let hosts = tls.hosts.as_mut().filter(|hosts| !hosts.is_empty());
            hosts.is_none_or(|hosts| {
                edit(hosts);
                !hosts.is_empty()
            })
        });
    }
}

/// Ties each wildcard certificate to the hosts of its namespace. Many namespaces may have one for the same wildcard, and
/// the oldest must not replace the others.
pub(super) fn for_certificates<'a>(
    owners: &HostOwners<'_>,
    ingresses: &[Keyed<'a>],
) -> Vec<(&'a ObjectKey, Arc<Ingress>)> {
    let named: BTreeSet<_> = ingresses
        .iter()
        .flat_map(|(_, ingress)| tls_hosts(ingress))
        .collect();
    let mut uncovered = BTreeMap::<_, Vec<String>>::new();
    for (key, ingress) in ingresses {
        let covers_all = tls_of(ingress).any(|tls| tls.hosts.as_ref().is_none_or(Vec::is_empty));
        let hosts = rules_of(ingress).filter_map(|rule| rule.host.as_ref());
        for host in hosts.filter(|host| !covers_all && !named.contains(host)) {
            let siblings = uncovered.entry((&key.namespace, wildcard_of(host)));
            siblings.or_default().push(host.clone());
        }
    }
    let tie = |&(key, ingress): &Keyed<'a>| {
        let mut ingress = ingress.clone();
        if tls_hosts(&ingress).any(|host| host.starts_with('*')) {
            edit_tls_hosts(Arc::make_mut(&mut ingress), |hosts| {
                for host in std::mem::take(hosts) {
                    let covered = uncovered.remove(&(&key.namespace, Some(host.clone())));
                    hosts.extend(covered.unwrap_or_default());
                    hosts.extend(owners.may_use(&key.namespace, &host).then_some(host));
                }
            });
        }
        (key, ingress)
    };
    ingresses.iter().map(tie).collect()
}

/// Keeps the paths that a host's own rules do not match from the wildcards and the rules for any host of other
/// namespaces. Such a path is enough to read the site's cookies, or to pass an ACME challenge.
pub(super) fn reserve(table: &mut Table, owners: &HostOwners<'_>, ingresses: &[Keyed<'_>]) {
    let mut broad = BTreeMap::<String, BTreeSet<&String>>::new();
    for (key, ingress) in ingresses {
        let hosts = hosts_and_paths(ingress)
            .into_iter()
            .map(|(host, _)| host.to_owned());
        for host in hosts.filter(|host| host.is_empty() || host.starts_with('*')) {
            broad.entry(host).or_default().insert(&key.namespace);
        }
    }
    for host in owners.hosts().take_while(|_| !broad.is_empty()) {
        let wildcard = wildcard_of(host).unwrap_or_else(|| host.to_owned());
        let namespaces = [broad.get(&wildcard), broad.get("")]
            .into_iter()
            .flatten()
            .flatten();
        let (allowed, refused): (Vec<&String>, Vec<&String>) =
            namespaces.partition(|namespace| owners.may_use(namespace, host));
        if !refused.is_empty() {
            table.reserve_host(host, allowed.into_iter().cloned().collect());
        }
    }
}
