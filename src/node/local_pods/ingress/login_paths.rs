//! Finds logins whose path is not served. With `auth-url: https://$host/oauth2/auth`, the rule for `/oauth2` may be in a
//! namespace without the host, or at another address. Then the site's own `/` would answer, and might let everybody in.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::networking::v1::Ingress;
use kagero_resource::cache::ingress_hosts::SHARE_HOSTS_WITH;

use super::rule_limit::hosts_and_paths;

/// For each host, the plain beginnings of its paths other than `/`.
#[derive(Default)]
pub(super) struct Paths<'a>(BTreeMap<&'a str, BTreeSet<&'a str>>);

impl<'a> Paths<'a> {
    pub(super) fn of(ingresses: impl Iterator<Item = &'a Ingress>) -> Self {
        let mut paths = Self::default();
        for (host, path) in ingresses.flat_map(hosts_and_paths) {
            let plain = path
                .split(['(', '.', '[', '*', '?', '$'])
                .next()
                .unwrap_or_default();
            if plain.len() > 1 {
                paths.0.entry(host).or_default().insert(plain);
            }
        }
        paths
    }

    fn covers(&self, host: &str, path: &str) -> bool {
        let mut starts = self.0.get(host).into_iter().flatten();
        starts.any(|start| path.starts_with(*start))
    }
}

/// Why an Ingress must be closed, if its login is at one of its own hosts, in a path that is `written` but not `served`.
pub(super) fn closed_reason(
    ingress: &Ingress,
    auth_url: &str,
    written: &Paths<'_>,
    served: &Paths<'_>,
) -> Option<String> {
    let (_, rest) = auth_url.split_once("://")?;
    let (authority, path) = rest.split_at(rest.find('/')?);
    let login_host = authority.split(':').next()?;
    let hosts: BTreeSet<&str> = hosts_and_paths(ingress)
        .into_iter()
        .map(|(host, _)| host)
        .collect();
    let host = hosts.into_iter().find(|host| {
        (login_host.contains('$') || login_host.eq_ignore_ascii_case(host))
            && written.covers(host, path)
            && !served.covers(host, path)
    })?;
    Some(format!(
        "closed: the path of the auth-url at {host} is in an Ingress that is not served here, because it has another \
         address, or its namespace is not in {SHARE_HOSTS_WITH}"
    ))
}
