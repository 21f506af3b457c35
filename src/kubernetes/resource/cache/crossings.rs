//! The ways from an Ingress into another namespace: an `ExternalName` backend, and the host of an `auth-url`.
//!
//! The API marks each new one (`plan/crossings.rs`), and the proxy then enforces the rule. One without a mark is from a
//! release without these rules: it is served as before, and listed as a problem.

use crate::ObjectKey;

/// The suffix of all Services' names in DNS.
pub const CLUSTER_DOMAIN: &str = "cluster.local";
/// Annotation of a Service: the other namespaces whose Ingresses may lead to it, or `*`.
pub const SHARE_WITH: &str = "kagero.dev/share-with";
/// Annotation that the API writes to an `ExternalName` Service that may point into another namespace.
pub const NEEDS_SHARE: &str = "kagero.dev/needs-share";
/// Annotation of an Ingress: the namespaces whose Ingresses may answer its `auth-url`, beside its own.
pub const LOGIN_NAMESPACE: &str = "kagero.dev/login-namespace";

/// The Service that a DNS name refers to in this cluster, such as `web.default.svc` or `web.default.svc.cluster.local`.
pub fn service_of_dns_name(name: &str) -> Option<ObjectKey> {
    let name = name.trim_end_matches('.');
    let name = name
        .strip_suffix(CLUSTER_DOMAIN)
        .map_or(name, |name| name.trim_end_matches('.'));
    let (service, namespace) = name.strip_suffix(".svc")?.split_once('.')?;
    (!namespace.contains('.')).then(|| ObjectKey::new(namespace, service))
}

/// The host of an `auth-url`, if an Ingress could have it: it is neither a Service nor a variable.
pub fn login_host(url: &str) -> Option<String> {
    let (_, rest) = url.split_once("://")?;
    let host = rest.split(['/', ':', '?']).next()?.trim_end_matches('.');
    let host = host.to_ascii_lowercase();
    (!host.contains('$') && service_of_dns_name(&host).is_none()).then_some(host)
}

/// The items of [`SHARE_WITH`] or [`LOGIN_NAMESPACE`].
pub fn namespaces_in(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').flat_map(str::split_whitespace)
}
