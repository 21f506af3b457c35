//! [`Sites`] carries the counts of responses from one routing table to the next, and reports them. This file does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use kagero_ingress::{Responder, Route, Rule, SITE_WINDOW_SECONDS, Site};
use kagero_records::site_traffic::{Failure, Origin, SiteTraffic, WINDOW_SECONDS};
use tokio::time::Instant;

const _: () = assert!(SITE_WINDOW_SECONDS == WINDOW_SECONDS);

/// An Ingress and a host.
type Name = (String, String);

/// The sites of one build of the routing tables, each with a hash of its endpoints.
#[derive(Default)]
pub(super) struct Sites(BTreeMap<Name, (u64, Arc<Site>)>);

impl Sites {
    /// Adds the sites of `rules`. A rule whose site is known here (from another door) or in `earlier` gets that one.
    pub(super) fn adopt(&mut self, rules: &mut [Rule], earlier: &Self) {
        for (site, endpoints) in endpoint_hashes(rules) {
            self.0.entry(name_of(site)).or_insert_with_key(|name| {
                let site = match earlier.0.get(name) {
                    Some((known, site)) if *known == endpoints => site.clone(),
                    Some((_, site)) => Arc::new(site.with_other_endpoints()),
                    None => site.clone(),
                };
                (endpoints, site)
            });
        }
        for rule in rules {
            if let Some(site) = &mut Arc::make_mut(&mut rule.route).site {
                *site = self.0[&name_of(site)].1.clone();
            }
        }
    }

    /// The sites that have had a request, ordered by Ingress and host.
    pub(super) fn traffic(&self, now: Instant) -> Vec<SiteTraffic> {
        let sites = self.0.values();
        sites.filter_map(|(_, site)| traffic(site, now)).collect()
    }
}

fn name_of(site: &Site) -> Name {
    (site.ingress.clone(), site.host.clone())
}

/// Each site of `rules`, with a hash of where its requests go. A closed route leads nowhere, and the same addresses with
/// another protocol are other endpoints.
fn endpoint_hashes(rules: &[Rule]) -> impl Iterator<Item = (&Arc<Site>, u64)> {
    // Thousands of routes may share one long list.
    let mut list_hashes = BTreeMap::new();
    let mut hash_of_backend = |route: &Route| {
        let list = list_hashes.entry(route.endpoints.as_ptr());
        let list = *list.or_insert_with(|| hash_of(&route.endpoints));
        hash_of(&(list, route.protocol as u8, route.closed_reason.is_some()))
    };
    let mut sites = BTreeMap::new();
    for route in rules.iter().map(|rule| &*rule.route) {
        let Some(site) = &route.site else { continue };
        let entry = sites.entry((&site.ingress, &site.host));
        let (_, backends) = entry.or_insert((site, BTreeSet::new()));
        backends.insert(hash_of_backend(route));
        let canary = route.canary.as_ref();
        backends.extend(canary.map(|canary| hash_of_backend(&canary.backend)));
    }
    let sites = sites.into_values();
    sites.map(|(site, backends)| (site, hash_of(&backends)))
}

fn hash_of(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

fn traffic(site: &Site, now: Instant) -> Option<SiteTraffic> {
    let report = site.report(now)?;
    let millis = |age: Duration| age.as_millis() as u64;
    Some(SiteTraffic {
        ingress: site.ingress.clone(),
        host: site.host.clone(),
        requests: report.requests,
        errors: report.errors,
        latency_micros: report.latency_micros,
        failures_in_a_row: report.failures_in_a_row,
        last_failure: report.last_failure.map(|(code, responder, age)| Failure {
            code,
            origin: origin_of(responder),
            age_ms: millis(age),
        }),
        success_age_ms: report.success_age.map(millis),
    })
}

fn origin_of(responder: Responder) -> Origin {
    match responder {
        Responder::Proxy => Origin::Proxy,
        Responder::Backend => Origin::Application,
        Responder::Unreachable => Origin::Unreachable,
        Responder::Timeout => Origin::Timeout,
        Responder::BrokenAnswer => Origin::BrokenAnswer,
    }
}
