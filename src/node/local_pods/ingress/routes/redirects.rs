//! The redirects that belong to a host: to HTTPS, to the application's root, and to or from `www.`.

use std::collections::BTreeSet;
use std::sync::Arc;

use hyper::StatusCode;
use k8s_openapi::api::networking::v1::IngressSpec;
use kagero_ingress::{PathMatch, Redirect, Route, Rule};
use kagero_resource::cache::ingress_hosts::{redirected_host, wildcard_of};

use super::Draft;

/// The hosts for which an Ingress has a certificate.
pub(super) struct TlsHosts(BTreeSet<String>);

impl TlsHosts {
    /// `others` are those that `spec.tls` does not list.
    pub(super) fn of(spec: &IngressSpec, others: Option<&BTreeSet<String>>) -> Self {
        let items = spec.tls.iter().flatten();
        let mut hosts: Vec<_> = items
            .clone()
            .flat_map(|tls| tls.hosts.iter().flatten())
            .collect();
        if items
            .clone()
            .any(|tls| tls.hosts.as_ref().is_none_or(Vec::is_empty))
        {
            hosts.extend(
                spec.rules
                    .iter()
                    .flatten()
                    .filter_map(|rule| rule.host.as_ref()),
            );
        }
        hosts.extend(others.into_iter().flatten());
        Self(hosts.iter().map(|host| host.to_ascii_lowercase()).collect())
    }

    pub(super) fn contains(&self, host: &str) -> bool {
        self.0.contains(host) || wildcard_of(host).is_some_and(|name| self.0.contains(&name))
    }
}

/// The rules for `app-root`: one for each host, from the oldest Ingress.
pub(super) fn to_app_roots(drafts: &[Draft]) -> Vec<Rule> {
    let mut hosts = BTreeSet::new();
    let rules = drafts.iter().filter_map(|draft| {
        let redirect = draft.origin.settings.app_root.as_ref()?;
        let host = &draft.rule.host;
        hosts.insert(host).then(|| {
            rule(
                draft,
                host.clone(),
                PathMatch::Exact("/".to_owned()),
                redirect.clone(),
            )
        })
    });
    rules.collect()
}

/// The rules for `from-to-www-redirect`. They take no name that has rules.
pub(super) fn from_or_to_www(drafts: &[Draft]) -> Vec<Rule> {
    let taken: BTreeSet<&String> = drafts.iter().map(|draft| &draft.rule.host).collect();
    let (mut rules, mut hosts) = (Vec::new(), BTreeSet::new());
    for draft in drafts
        .iter()
        .filter(|draft| draft.origin.settings.redirects_www)
    {
        let to = &draft.rule.host;
        let Some(from) = redirected_host(to) else {
            continue;
        };
        if taken.contains(&from) || !hosts.insert(to) {
            continue;
        }
        let redirect = Redirect {
            code: StatusCode::PERMANENT_REDIRECT,
            location: format!("$scheme://{to}$is_request_port$request_port$request_uri"),
        };
        rules.push(rule(
            draft,
            from,
            PathMatch::Prefix("/".to_owned()),
            Arc::new(redirect),
        ));
    }
    rules
}

fn rule(draft: &Draft, host: String, path: PathMatch, redirect: Arc<Redirect>) -> Rule {
    let route = Route {
        redirect: Some(redirect),
        site: draft.rule.route.site.clone(),
        cors: None,
        is_tried_first: true,
        ..draft.origin.route.clone()
    };
    Rule {
        host,
        path,
        rewrite: None,
        route: Arc::new(route),
    }
}
