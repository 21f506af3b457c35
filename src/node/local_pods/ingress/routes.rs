//! Turns Ingresses, Services and EndpointSlices into the rules of the proxy. This file does no I/O.

mod backends;
mod canaries;
mod crossings;
mod problems;
mod redirects;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

pub(super) use crossings::UNGUARDED;
use k8s_openapi::api::core::v1::ServiceSpec;
use k8s_openapi::api::networking::v1::{HTTPIngressPath, Ingress, IngressBackend};
use kagero_ingress::{
    ACME_CHALLENGE_PREFIX, Affinity, ExternalAuth, LookAhead, PathMatch, Pods, Route, Rule, Site,
    WaitingRoom, is_redirect_target,
};
use kagero_resource::ObjectKey;
use kagero_resource::cache::crossings::service_of_dns_name;
use kagero_resource::cache::ingress_hosts::backends_of;
use kagero_resource::cache::ingresses::class_of;
use kagero_resource::limits::without_middle;
use kagero_resource::validate::ingress::patterns::{is_pattern, split_look_ahead};
pub(super) use problems::Problem;
use problems::Problems;
use redirects::TlsHosts;
use serde::Deserialize;

use super::annotations::{
    self, AnnotationSettings, BasicAuthSettings, HttpsRedirect, REASON_BYTES_MAX, ServiceSettings,
};
use super::certificates::Loaded;
use super::passwords::UsersResult;
use super::waiting_rooms::PortKey;
use crate::services::slices::Slice;

/// The Ingresses of these classes were written for another controller, and get some of its defaults.
pub(super) const NGINX_CLASS: &str = "nginx";
const TRAEFIK_CLASS: &str = "traefik";
/// Each Service port has its own list of endpoints. This is the limit for all these lists together, which then take
/// about 60 MB. Without a limit, one EndpointSlice of 30 KB with 100 ports would take 6 MB.
const ALL_ENDPOINTS_MAX: usize = 1_000_000;
/// A Service port may list this many endpoints even after [`ALL_ENDPOINTS_MAX`] is reached.
const PORT_ENDPOINTS_MIN: usize = 16;

/// A Service, as far as routes depend on it.
#[derive(Deserialize)]
pub(super) struct Service {
    #[serde(default, rename = "metadata")]
    settings: ServiceSettings,
    spec: Option<ServiceSpec>,
}

/// Looks up Services, their endpoints, and the users for basic authentication.
pub(super) trait ObjectLookup {
    /// A Service.
    fn service(&self, key: &ObjectKey) -> Option<Arc<Service>>;
    /// The EndpointSlices of a Service.
    fn slices(&self, key: &ObjectKey) -> Vec<Arc<Slice>>;
    /// The users that may access an Ingress, given its namespace and its settings for basic authentication.
    fn users(&self, namespace: &str, basic_auth: &BasicAuthSettings) -> UsersResult;
    /// The room in which the requests for a Service port wait for these pods.
    fn waiting_room(&self, port: &PortKey, pods: Pods) -> Arc<WaitingRoom>;
    /// Whether an address is in the ranges of pods or of Services.
    fn is_inside(&self, address: IpAddr) -> bool;
}

/// The Services that an Ingress uses: its backends, the Services that `ExternalName` backends point to, and the Service
/// for external authentication.
pub(super) fn used_services(
    key: &ObjectKey,
    ingress: &Ingress,
    lookup: &dyn ObjectLookup,
) -> BTreeSet<ObjectKey> {
    let mut service_keys: BTreeSet<_> = backends_of(ingress)
        .map(|backend| ObjectKey::new(&key.namespace, &backend.name))
        .collect();
    let external_auth = annotations::read(ingress.metadata.annotations.as_ref()).external_auth;
    let auth_service = external_auth.and_then(|external_auth| {
        let (_, rest) = external_auth.url.split_once("://")?;
        service_of_dns_name(rest.split(['/', ':', '?']).next()?)
    });
    service_keys.extend(auth_service);
    let external_name_targets = service_keys.iter().filter_map(|service| {
        let service = lookup.service(service)?;
        service_of_dns_name(service.spec.as_ref()?.external_name.as_ref()?)
    });
    let external_name_targets: Vec<_> = external_name_targets.collect();
    service_keys.extend(external_name_targets);
    service_keys
}

/// Sorts Ingresses with the oldest first, so that a new Ingress cannot take over the paths of an existing one.
pub(super) fn oldest_first<'a>(
    mut ingresses: Vec<(&'a ObjectKey, &'a Arc<Ingress>)>,
) -> Vec<(&'a ObjectKey, &'a Arc<Ingress>)> {
    ingresses.sort_by_key(|(key, ingress)| {
        let created = ingress.metadata.creation_timestamp.as_ref();
        (created.map(|time| time.0), *key)
    });
    ingresses
}

/// The addresses of a backend, and where its requests wait if it is in the cluster.
type Endpoints = (Arc<[String]>, Option<Arc<WaitingRoom>>);

/// An Ingress, as far as all its rules have it in common.
struct Origin {
    key: ObjectKey,
    class: String,
    settings: AnnotationSettings,
    tls_hosts: TlsHosts,
    /// A route without a backend.
    route: Route,
}

/// A rule that other Ingresses may still change.
struct Draft {
    rule: Rule,
    origin: Rc<Origin>,
    is_default_backend: bool,
}

impl Draft {
    /// What a canary's rule must share with its main rule: host, path, whether that is exact, and whether it is implied.
    fn place(&self) -> (&str, &str, bool, bool) {
        let is_exact = matches!(self.rule.path, PathMatch::Exact(_));
        (
            &self.rule.host,
            self.rule.path.text(),
            is_exact,
            self.is_default_backend,
        )
    }
}

/// Collects the proxy rules of all Ingresses.
pub(super) struct RulesBuilder<'a> {
    lookup: &'a dyn ObjectLookup,
    /// Without them, no host counts as having a certificate.
    pub(super) certificates: Option<&'a Loaded>,
    drafts: Vec<Draft>,
    problems: Problems,
    /// A cache, so that all paths to the same Service port share one list of endpoints.
    endpoints: RefCell<BTreeMap<PortKey, Endpoints>>,
    /// How many more endpoints may be listed before [`ALL_ENDPOINTS_MAX`] is reached.
    endpoint_budget: Cell<usize>,
}

impl<'a> RulesBuilder<'a> {
    /// Creates an empty set of rules.
    pub(super) fn new(lookup: &'a dyn ObjectLookup) -> Self {
        Self {
            lookup,
            certificates: None,
            drafts: Vec::new(),
            problems: Problems::default(),
            endpoints: RefCell::default(),
            endpoint_budget: Cell::new(ALL_ENDPOINTS_MAX),
        }
    }

    /// All rules, and what is not served as its Ingress asks. That an annotation closes an Ingress is not among these.
    pub(super) fn finish(mut self) -> (Vec<Rule>, Vec<Problem>) {
        crossings::check_logins(&self.drafts, &mut self.problems);
        // Among equally specific rules, the first one wins. So default backends go last, and get only the requests that
        // no other rule matches.
        self.drafts.sort_by_key(|draft| draft.is_default_backend);
        let (canaries, mut drafts): (Vec<_>, Vec<_>) = self
            .drafts
            .into_iter()
            .partition(|draft| draft.origin.settings.canary.is_some());
        canaries::join(&mut drafts, canaries, &mut self.problems);
        let redirects = [
            redirects::to_app_roots(&drafts),
            redirects::from_or_to_www(&drafts),
        ];
        let rules = drafts.into_iter().map(|draft| draft.rule);
        (
            rules.chain(redirects.into_iter().flatten()).collect(),
            self.problems.into_list(),
        )
    }

    /// Adds all rules of an Ingress.
    pub(super) fn add(&mut self, key: &ObjectKey, ingress: &Ingress) {
        self.add_with(
            key,
            ingress,
            annotations::read(ingress.metadata.annotations.as_ref()),
        );
    }

    /// Adds the rules of an Ingress, so that they refuse all requests.
    pub(super) fn add_closed(&mut self, key: &ObjectKey, ingress: &Ingress, reason: &str) {
        let mut settings = annotations::read(ingress.metadata.annotations.as_ref());
        settings.closed_reason = Some(reason.to_owned());
        self.add_with(key, ingress, settings);
    }

    fn add_with(&mut self, key: &ObjectKey, ingress: &Ingress, settings: AnnotationSettings) {
        let Some(spec) = &ingress.spec else { return };
        let origin = Rc::new(Origin {
            key: key.clone(),
            class: class_of(ingress).unwrap_or_default().to_owned(),
            tls_hosts: TlsHosts::of(
                spec,
                self.certificates.and_then(|all| all.other_hosts.get(key)),
            ),
            route: self.common_route(key, &settings),
            settings,
        });
        // The default backend gets a rule for each of these hosts. The empty host matches every host.
        let mut hosts = BTreeSet::from([String::new()]);
        for rule in spec.rules.iter().flatten() {
            let host = rule.host.clone().unwrap_or_default().to_ascii_lowercase();
            let site = Arc::new(Site::new(key.to_string(), host.clone()));
            for path in rule.http.iter().flat_map(|http| &http.paths) {
                self.add_rule(&origin, host.clone(), &site, Some(path), &path.backend);
            }
            hosts.insert(host);
        }
        if let Some(backend) = &spec.default_backend {
            let site = Arc::new(Site::new(key.to_string(), String::new()));
            for host in hosts {
                self.add_rule(&origin, host, &site, None, backend);
            }
        }
    }

    fn common_route(&mut self, ingress: &ObjectKey, settings: &AnnotationSettings) -> Route {
        let mut route = Route {
            name: format!("Ingress {ingress}"),
            namespace: ingress.namespace.clone(),
            host: settings.host.clone(),
            read_timeout: settings.read_timeout,
            body_bytes_max: settings.body_bytes_max,
            streams_requests: settings.streams_requests,
            allowed_from: settings.allowed_from.clone(),
            denied_from: settings.denied_from.clone(),
            closed_reason: settings.closed_reason.clone(),
            redirect: settings.redirect.clone(),
            cors: settings.cors.clone(),
            health_paths: settings.health_paths.clone(),
            ..Route::default()
        };
        if route.closed_reason.is_some() {
            return route;
        }
        if let Err(reason) = self.fill_in_authentication(settings, &mut route) {
            let reason = without_middle(format!("closed: {reason}"), REASON_BYTES_MAX);
            self.problems.add(
                ingress,
                "IngressClosed",
                format!("{reason}. All requests get 503"),
            );
            route.closed_reason = Some(reason);
        }
        self.problems
            .add_bad_values(ingress, "this Ingress", &settings.bad_values);
        route
    }

    /// The error names the setting that cannot be used.
    fn fill_in_authentication(
        &self,
        settings: &AnnotationSettings,
        route: &mut Route,
    ) -> Result<(), String> {
        if let Some(basic_auth) = &settings.basic_auth {
            route.users = Some(self.lookup.users(&route.namespace, basic_auth)?);
        }
        if let Some(auth) = &settings.external_auth {
            let mut cause = "it has no host, or an unknown variable".to_owned();
            let find_route = |scheme: &str, host: &str| {
                self.auth_server_route(scheme, host)
                    .map_err(|error| cause = error)
                    .ok()
            };
            let server = ExternalAuth::new(
                &auth.url,
                auth.sign_in.as_deref(),
                &auth.auth_response_headers,
                find_route,
            );
            let server = server.ok_or_else(|| {
                format!("the address of an auth-… annotation cannot be used: {cause}")
            })?;
            let named = settings.login_namespaces.as_deref();
            let namespaces =
                named.map(|named| crossings::login_namespaces(&route.namespace, named));
            let server = server.with_options(auth.options.clone());
            route.external_auth = Some(Arc::new(server.answered_by(namespaces)));
        }
        Ok(())
    }

    /// `item` is `None` for the default backend.
    fn add_rule(
        &mut self,
        origin: &Rc<Origin>,
        host: String,
        site: &Arc<Site>,
        item: Option<&HTTPIngressPath>,
        backend: &IngressBackend,
    ) {
        let (settings, mut route) = (&origin.settings, origin.route.clone());
        route.site = Some(site.clone());
        let (path, rewrite) = match item {
            Some(item) => path_match(item, settings),
            None => (PathMatch::Prefix("/".to_owned()), None),
        };
        let is_redirect =
            route.redirect.is_some() || rewrite.as_deref().is_some_and(is_redirect_target);
        // An Ingress that only redirects must name a Service, which need not exist.
        if !is_redirect && let Err(reason) = self.fill_in_backend(origin, backend, &mut route) {
            route.closed_reason.get_or_insert(reason);
        }
        match settings.https_redirect {
            HttpsRedirect::ByClass => {
                route.prefers_tls = origin.class == NGINX_CLASS && origin.tls_hosts.contains(&host);
            }
            HttpsRedirect::Never => {}
            HttpsRedirect::OnceCertified => {
                route.prefers_tls = origin.tls_hosts.contains(&host)
                    && self
                        .certificates
                        .is_some_and(|all| all.certificates.has(&host));
            }
            HttpsRedirect::HostsWithCertificate => {
                route.needs_tls = origin.tls_hosts.contains(&host);
            }
            HttpsRedirect::Always => route.needs_tls = true,
        }
        // These are ingress-nginx's defaults: an authority has no password, and the site may have no certificate yet.
        if is_for_challenges(&path) {
            (route.prefers_tls, route.needs_tls) = (false, false);
            // A rewrite may lead to any page.
            if rewrite.is_none() {
                (route.users, route.external_auth) = (None, None);
            }
        }
        if let Some(affinity) = &settings.affinity {
            route.affinity = Some(Arc::new(with_cookie_path(affinity.clone(), &path)));
        }
        if let PathMatch::Pattern(text) = &path {
            self.problems
                .check_pattern(&origin.key, text, rewrite.as_deref());
            route.look_ahead = split_look_ahead(text)
                .map(|(pattern, excluded)| Arc::new(LookAhead { pattern, excluded }));
        }
        route.forwarded_prefix = settings
            .forwarded_prefix
            .clone()
            .filter(|_| rewrite.is_some());
        self.drafts.push(Draft {
            rule: Rule {
                host,
                path,
                rewrite,
                route: Arc::new(route),
            },
            origin: origin.clone(),
            is_default_backend: item.is_none(),
        });
    }
}

/// Returns how a path is matched, and the target to which it is rewritten, if any.
fn path_match(
    path: &HTTPIngressPath,
    settings: &AnnotationSettings,
) -> (PathMatch, Option<String>) {
    let text = path.path.clone().filter(|text| !text.is_empty());
    let text = text.unwrap_or_else(|| "/".to_owned());
    let rewrite = settings.rewrite.clone().filter(|target| *target != text);
    let path_match = match path.path_type.as_str() {
        kind if is_pattern(
            &text,
            kind,
            settings.rewrite.as_deref(),
            settings.uses_regex,
        ) =>
        {
            PathMatch::Pattern(text)
        }
        "Exact" => PathMatch::Exact(text),
        _ => PathMatch::Prefix(text),
    };
    (path_match, rewrite)
}

/// Whether a rule is only for ACME's challenges, or for one token, like the rule that cert-manager adds.
fn is_for_challenges(path: &PathMatch) -> bool {
    let is_token = |text: &str| {
        text.bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    let text = path.text();
    text == ACME_CHALLENGE_PREFIX.trim_end_matches('/')
        || text
            .strip_prefix(ACME_CHALLENGE_PREFIX)
            .is_some_and(is_token)
}

/// Gives a cookie without a path that of its rule, if browsers can compare it with their URLs.
fn with_cookie_path(mut affinity: Affinity, path: &PathMatch) -> Affinity {
    if affinity.path.is_empty() {
        let is_plain = !matches!(path, PathMatch::Pattern(_))
            && path
                .text()
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"/-._~".contains(&byte));
        affinity.path = if is_plain { path.text() } else { "/" }.into();
    }
    affinity
}

#[cfg(test)]
mod tests;
