//! Joins the rules of canary Ingresses to the main rules with the same host and path.

use std::collections::BTreeMap;
use std::sync::Arc;

use kagero_ingress::{Canary, Route};

use super::{Draft, Problems};

/// Gives each rule of `canaries` to its rule in `main_rules`. Both have the oldest first.
pub(super) fn join(main_rules: &mut [Draft], canaries: Vec<Draft>, problems: &mut Problems) {
    if canaries.is_empty() {
        return;
    }
    // Among equal rules, the first one gets the requests.
    let mut indexes = BTreeMap::new();
    for (index, main) in main_rules.iter().enumerate() {
        indexes.entry(main.place()).or_insert(index);
    }
    let indexes: Vec<_> = canaries
        .iter()
        .map(|canary| indexes.get(&canary.place()).copied())
        .collect();
    for (canary, index) in canaries.iter().zip(indexes) {
        let result = match index {
            Some(index) => attach(&mut main_rules[index], canary),
            None => Err("no other Ingress has this host and path; create the main Ingress"),
        };
        if let Err(cause) = result {
            let (host, path, ..) = canary.place();
            let message = format!("this canary gets no requests for {host}{path}: {cause}");
            problems.add(&canary.origin.key, "CanaryUnused", message);
        }
    }
}

fn attach<'a>(main: &mut Draft, canary: &'a Draft) -> Result<(), &'a str> {
    let (own, inherited) = (&canary.origin.settings, &main.origin.settings);
    let (backend, route) = (&*canary.rule.route, Arc::make_mut(&mut main.rule.route));
    if let Some(reason) = &backend.closed_reason {
        return Err(reason);
    }
    if main.rule.host.is_empty() && backend.namespace != route.namespace {
        return Err("the main Ingress names no host, so its canary must be in the same namespace");
    }
    if own.has_access_rule_beyond(inherited) {
        return Err(
            "only the main Ingress' access rules apply, and this one has others; move them there",
        );
    }
    if route.canary.is_some() {
        return Err("the main Ingress has an older canary; delete one");
    }
    let settings = own.canary.as_ref().expect("only canaries are joined");
    let affinity = route
        .affinity
        .as_ref()
        .filter(|_| settings.inherits_affinity);
    let backend = Route {
        affinity: affinity.or(backend.affinity.as_ref()).cloned(),
        protocol: inherited.protocol.unwrap_or(backend.protocol),
        ..backend.clone()
    };
    route.canary = Some(Arc::new(Canary {
        rule: settings.rule.clone(),
        backend,
    }));
    Ok(())
}
