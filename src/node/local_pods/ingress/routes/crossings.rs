//! Enforces the rules for the ways from an Ingress into another namespace (`kubernetes/resource/cache/crossings.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use kagero_resource::ObjectKey;
use kagero_resource::cache::crossings::{
    LOGIN_NAMESPACE, SHARE_WITH, login_host, namespaces_in, service_of_dns_name,
};

use super::problems::Problems;
use super::{Draft, RulesBuilder, Service};

/// The reason of the Event about an Ingress that is served without one of these rules.
pub(in crate::ingress) const UNGUARDED: &str = "Unguarded";

impl RulesBuilder<'_> {
    /// Fails if an Ingress may not follow its `ExternalName` Service `alias` to `target`.
    pub(super) fn check_alias(
        &mut self,
        ingress: &ObjectKey,
        alias: &Service,
        target: &str,
    ) -> Result<(), String> {
        let Some(objection) = self.objection(&ingress.namespace, target) else {
            return Ok(());
        };
        if alias.settings.needs_share {
            self.problems.add(
                ingress,
                "IngressClosed",
                format!("{objection}. Its requests get 503"),
            );
            return Err(objection);
        }
        self.problems.add(ingress, UNGUARDED, objection);
        Ok(())
    }

    fn objection(&self, namespace: &str, target: &str) -> Option<String> {
        let address = target.parse::<IpAddr>();
        if address.is_ok_and(|address| self.lookup.is_inside(address)) {
            return Some(format!(
                "an ExternalName leads to {target}, an address inside the cluster. Name its Service as \
                 NAME.NAMESPACE.svc, and give that the annotation {SHARE_WITH}={namespace}"
            ));
        }
        let key = service_of_dns_name(target).filter(|key| key.namespace != namespace)?;
        let service = self.lookup.service(&key)?;
        let mut guests = namespaces_in(&service.settings.guests);
        (!guests.any(|guest| guest == namespace || guest == "*")).then(|| {
            format!("an ExternalName leads to the Service {key}, which lacks the annotation {SHARE_WITH}={namespace}")
        })
    }
}

/// The namespaces whose rules may answer the logins of an Ingress in `own`, which has this [`LOGIN_NAMESPACE`].
pub(super) fn login_namespaces(own: &str, named: &str) -> BTreeSet<String> {
    namespaces_in(named)
        .chain([own])
        .map(str::to_owned)
        .collect()
}

/// Names each login that any namespace could answer, or whose host is served only by namespaces that may not.
pub(super) fn check_logins(drafts: &[Draft], problems: &mut Problems) {
    let logins: BTreeMap<_, _> = drafts
        .iter()
        .filter_map(|Draft { origin, .. }| {
            Some((
                &origin.key,
                (origin, origin.settings.external_auth.as_ref()?),
            ))
        })
        .collect();
    let mut servers = BTreeMap::<&str, BTreeSet<&str>>::new();
    for Draft { rule, origin, .. } in drafts.iter().take_while(|_| !logins.is_empty()) {
        servers
            .entry(&rule.host)
            .or_default()
            .insert(&origin.key.namespace);
    }
    for (key, (origin, auth)) in logins {
        let Some(host) = login_host(&auth.url) else {
            continue;
        };
        let (own, named) = (&key.namespace, origin.settings.login_namespaces.as_deref());
        let allowed = login_namespaces(own, named.unwrap_or_default());
        let servers = servers.get(host.as_str()).into_iter().flatten();
        if servers.clone().any(|server| allowed.contains(*server)) {
            continue;
        }
        match (named, servers.copied().next()) {
            (None, server) => {
                let inside = server.map(|it| {
                    format!(", or {LOGIN_NAMESPACE}={it} if that namespace has your login server")
                });
                let message = format!(
                    "any namespace that gets the host {host} decides who may log in. Give this Ingress the annotation \
                     {LOGIN_NAMESPACE}={own}{}",
                    inside.unwrap_or_default()
                );
                problems.add(key, UNGUARDED, message);
            }
            (Some(_), Some(server)) => {
                let message = format!(
                    "the namespace {server} serves {host}, but is not asked for logins. If that namespace has your \
                     login server, set the annotation {LOGIN_NAMESPACE}={server}"
                );
                problems.add(key, "BadAnnotation", message);
            }
            (Some(_), None) => {}
        }
    }
}
