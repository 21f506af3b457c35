//! Decides which namespaces may use a host name in their Ingresses.
//!
//! A host belongs to the namespace that named it first. The age of an Ingress cannot tell that, because an old Ingress
//! can be edited. So the API records a [`Place`] in an Ingress that adds a host of another namespace
//! (`plan/host_places.rs`). An Ingress without that record is first. Several namespaces are first if a release without
//! the record stored their Ingresses.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::networking::v1::{Ingress, IngressRule, IngressServiceBackend};
use serde::{Deserialize, Serialize};

/// Annotation of an Ingress: the other namespaces that may use its hosts, or `*`.
pub const SHARE_HOSTS_WITH: &str = "kagero.dev/share-hosts-with";
/// Annotation of an Ingress that the API writes: a [`Place`] for each host that another namespace had first, as JSON.
pub const HOST_PLACES: &str = "kagero.dev/host-places";
/// Annotation of an Ingress: with `true`, it redirects HTTP to HTTPS for each host that has got its certificate.
pub const HTTPS_REDIRECT: &str = "kagero.dev/https-redirect";
/// Annotation of an Ingress: it also answers for its hosts with or without `www.`.
pub const WWW_REDIRECT: &str = "nginx.ingress.kubernetes.io/from-to-www-redirect";

/// The place of an Ingress in the queue for a host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    /// The lowest number has the host.
    pub number: u32,
    /// The claim that was first, as `NAMESPACE/HOST`. It is first again if its Ingress is deleted and created again.
    pub behind: String,
}

fn annotation<'a>(ingress: &'a Ingress, name: &str) -> &'a str {
    let annotations = ingress.metadata.annotations.as_ref();
    let value = annotations.and_then(|all| all.get(name));
    value.map_or("", |value| value.trim())
}

fn guests(ingress: &Ingress) -> BTreeSet<&str> {
    let items = annotation(ingress, SHARE_HOSTS_WITH).split(',');
    items.flat_map(str::split_whitespace).collect()
}

/// The rules of an Ingress.
pub fn rules_of(ingress: &Ingress) -> impl Iterator<Item = &IngressRule> {
    let specs = ingress.spec.iter();
    specs.flat_map(|spec| spec.rules.iter().flatten())
}

/// The Services to which an Ingress' paths and its default backend lead, with repetitions.
pub fn backends_of(ingress: &Ingress) -> impl Iterator<Item = &IngressServiceBackend> {
    let paths = rules_of(ingress).flat_map(|rule| rule.http.iter().flat_map(|http| &http.paths));
    let default = ingress.spec.iter().flat_map(|spec| &spec.default_backend);
    let backends = paths.map(|path| &path.backend).chain(default);
    backends.filter_map(|backend| backend.service.as_ref())
}

/// Removes the rules that are no part of its site, because they only answer ACME challenges.
#[doc(hidden)]
pub fn remove_acme_solvers(ingress: &mut Ingress) {
    if let Some(rules) = ingress.spec.as_mut().and_then(|it| it.rules.as_mut()) {
        rules.retain(|rule| !is_acme_solver(rule));
    }
}

/// Whether a rule only answers ACME challenges, like those that cert-manager creates for a minute.
pub fn is_acme_solver(rule: &IngressRule) -> bool {
    rule.http.as_ref().is_some_and(|http| {
        let mut paths = http.paths.iter().map(|path| path.path.as_deref());
        paths.all(|path| path.is_some_and(|path| path.starts_with("/.well-known/acme-challenge/")))
    })
}

/// The names that an Ingress redirects because of [`WWW_REDIRECT`].
pub fn redirected_hosts(ingress: &Ingress) -> impl Iterator<Item = String> {
    let value = annotation(ingress, WWW_REDIRECT).to_ascii_lowercase();
    let is_on = matches!(value.as_str(), "true" | "t" | "1");
    let hosts = rules_of(ingress).filter_map(|rule| rule.host.as_deref());
    hosts.filter(move |_| is_on).filter_map(redirected_host)
}

/// The name that [`WWW_REDIRECT`] redirects to a host.
pub fn redirected_host(host: &str) -> Option<String> {
    let is_name = !host.is_empty() && !host.starts_with('*');
    is_name.then(|| match host.strip_prefix("www.") {
        Some(bare) => bare.to_owned(),
        None => format!("www.{host}"),
    })
}

/// The hosts that an Ingress claims. Those of `spec.tls` do not count: many namespaces list the same wildcard there.
pub fn claims(ingress: &Ingress) -> BTreeMap<String, Place> {
    let mut places: BTreeMap<String, Place> =
        serde_json::from_str(annotation(ingress, HOST_PLACES)).unwrap_or_default();
    let rules = rules_of(ingress).filter(|rule| !is_acme_solver(rule));
    let hosts = rules.filter_map(|rule| rule.host.clone().filter(|host| !host.is_empty()));
    let hosts: BTreeSet<String> = hosts.chain(redirected_hosts(ingress)).collect();
    let with_place = |host| {
        places
            .remove_entry(&host)
            .unwrap_or((host, Place::default()))
    };
    hosts.into_iter().map(with_place).collect()
}

/// The wildcard that matches a host. `None` if the host is a wildcard itself.
pub fn wildcard_of(host: &str) -> Option<String> {
    let (first, parent) = host.split_once('.')?;
    (first != "*").then(|| format!("*.{parent}"))
}

/// An Ingress that has a host.
struct Owner<'a> {
    namespace: &'a str,
    name: &'a str,
    guests: BTreeSet<&'a str>,
}

/// The Ingresses that have each host.
pub struct HostOwners<'a> {
    ingresses: Vec<Owner<'a>>,
    /// The lowest place for each host, and the indexes of the `ingresses` that have this place.
    by_host: BTreeMap<String, (u32, Vec<usize>)>,
}

impl<'a> HostOwners<'a> {
    /// Finds the owners among these Ingresses.
    pub fn new(ingresses: impl Iterator<Item = &'a Ingress>) -> Self {
        let mut owners = Self {
            ingresses: Vec::new(),
            by_host: BTreeMap::new(),
        };
        let mut queue = Vec::new();
        for (index, ingress) in ingresses.enumerate() {
            owners.ingresses.push(Owner {
                namespace: ingress.metadata.namespace.as_deref().unwrap_or_default(),
                name: ingress.metadata.name.as_deref().unwrap_or_default(),
                guests: guests(ingress),
            });
            let claims = claims(ingress).into_iter();
            queue.extend(claims.map(|(host, place)| (place.number, host, index)));
        }
        // A wildcard keeps out only the names that come after it.
        queue.sort_by_key(|(number, host, _)| (*number, host.starts_with('*')));
        for (number, host, index) in queue {
            if let Some((lowest, indexes)) = owners.by_host.get_mut(&host) {
                indexes.extend((*lowest == number).then_some(index));
            } else if owners.may_use(owners.ingresses[index].namespace, &host) {
                owners.by_host.insert(host, (number, vec![index]));
            }
        }
        owners
    }

    /// The hosts that have an owner.
    pub fn hosts(&self) -> impl Iterator<Item = &str> {
        self.by_host.keys().map(String::as_str)
    }

    /// Whether a namespace may have rules or certificates for a host.
    pub fn may_use(&self, namespace: &str, host: &str) -> bool {
        self.objector(namespace, host).is_none()
    }

    /// Why a namespace may not use a host, with the remedy.
    pub fn refusal(&self, namespace: &str, host: &str) -> Option<String> {
        let owner = self.objector(namespace, host)?;
        let (theirs, name) = (owner.namespace, owner.name);
        Some(format!(
            "the host {host} belongs to the namespace {theirs}, so this Ingress is not served for it. Use another host, \
             or add {namespace} to the annotation {SHARE_HOSTS_WITH} of the Ingress {theirs}/{name}"
        ))
    }

    fn objector(&self, namespace: &str, host: &str) -> Option<&Owner<'a>> {
        let of_wildcard = || self.by_host.get(&wildcard_of(host)?);
        let (_, indexes) = self.by_host.get(host).or_else(of_wildcard)?;
        let mut owners = indexes.iter().map(|index| &self.ingresses[*index]);
        let allows = |owner: &Owner<'_>| {
            owner.namespace == namespace
                || owner.guests.contains(namespace)
                || owner.guests.contains("*")
        };
        let is_allowed = owners.clone().any(allows);
        owners.next().filter(|_| !is_allowed)
    }
}
