//! Turns Ingresses, Services and EndpointSlices into the rules of the proxy. This file does no I/O.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{ServicePort, ServiceSpec};
use k8s_openapi::api::networking::v1::{HTTPIngressPath, Ingress, IngressBackend};
use kagero_agent::CLUSTER_DOMAIN;
use kagero_ingress::{
    ExternalAuth, PathMatch, Protocol, Route, Rule, Users, has_only_host_characters,
    is_remote_address,
};
use kagero_resource::ObjectKey;
use kagero_resource::limits::without_middle;
use serde::Deserialize;

use super::annotations::{
    self, AnnotationSettings, BasicAuthSettings, HttpsRedirect, REASON_BYTES_MAX,
};
use super::passwords::UsersResult;
use crate::services::slices::Slice;

/// The timeout for the external authentication server.
const AUTH_SERVER_TIMEOUT: Duration = Duration::from_secs(30);
/// Each Service port has its own list of endpoints. This is the limit for all these lists together, which then take
/// about 60 MB. Without a limit, one EndpointSlice of 30 KB with 100 ports would take 6 MB.
const ALL_ENDPOINTS_MAX: usize = 1_000_000;
/// A Service port may list this many endpoints even after [`ALL_ENDPOINTS_MAX`] is reached.
const PORT_ENDPOINTS_MIN: usize = 16;

/// A Service, without its metadata and status.
#[derive(Deserialize)]
pub(super) struct Service {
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
}

/// The Services that an Ingress uses: its backends, the Services that `ExternalName` backends point to, and the Service
/// for external authentication.
pub(super) fn used_services(
    key: &ObjectKey,
    ingress: &Ingress,
    lookup: &dyn ObjectLookup,
) -> BTreeSet<ObjectKey> {
    let spec = ingress.spec.as_ref();
    let rules = spec
        .and_then(|spec| spec.rules.as_ref())
        .into_iter()
        .flatten();
    let paths = rules.flat_map(|rule| rule.http.iter().flat_map(|http| &http.paths));
    let default_backend = spec.and_then(|spec| spec.default_backend.as_ref());
    let backends = paths.map(|path| &path.backend).chain(default_backend);
    let names = backends.filter_map(|backend| Some(&backend.service.as_ref()?.name));
    let mut service_keys: BTreeSet<_> = names
        .map(|name| ObjectKey::new(&key.namespace, name))
        .collect();
    let external_name_targets = service_keys.iter().filter_map(|service| {
        let service = lookup.service(service)?;
        service_of_dns_name(service.spec.as_ref()?.external_name.as_ref()?)
    });
    let external_name_targets: Vec<_> = external_name_targets.collect();
    service_keys.extend(external_name_targets);
    let external_auth = annotations::read(ingress.metadata.annotations.as_ref()).external_auth;
    let auth_service = external_auth.and_then(|external_auth| {
        let (_, rest) = external_auth.url.split_once("://")?;
        service_of_dns_name(rest.split(['/', ':', '?']).next()?)
    });
    service_keys.extend(auth_service);
    service_keys
}

/// The Service that a DNS name refers to in this cluster, such as `web.default.svc` or `web.default.svc.cluster.local`.
fn service_of_dns_name(name: &str) -> Option<ObjectKey> {
    let name = name.trim_end_matches('.');
    let name = name
        .strip_suffix(CLUSTER_DOMAIN)
        .map_or(name, |name| name.trim_end_matches('.'));
    let (service, namespace) = name.strip_suffix(".svc")?.split_once('.')?;
    (!namespace.contains('.')).then(|| ObjectKey::new(namespace, service))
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

/// Endpoint addresses, by Service and port name.
type EndpointsByPort = BTreeMap<(ObjectKey, String), Arc<[String]>>;

/// Collects the proxy rules of all Ingresses.
pub(super) struct RulesBuilder<'a> {
    lookup: &'a dyn ObjectLookup,
    path_rules: Vec<Rule>,
    default_backend_rules: Vec<Rule>,
    /// A cache, so that all paths to the same Service port share one list of endpoints.
    endpoints: RefCell<EndpointsByPort>,
    /// How many more endpoints may be listed before [`ALL_ENDPOINTS_MAX`] is reached.
    endpoint_budget: Cell<usize>,
}

impl<'a> RulesBuilder<'a> {
    /// Creates an empty set of rules.
    pub(super) fn new(lookup: &'a dyn ObjectLookup) -> Self {
        Self {
            lookup,
            path_rules: Vec::new(),
            default_backend_rules: Vec::new(),
            endpoints: RefCell::default(),
            endpoint_budget: Cell::new(ALL_ENDPOINTS_MAX),
        }
    }

    /// All rules.
    pub(super) fn into_rules(mut self) -> Vec<Rule> {
        // Among equally specific rules, the first one wins. So default backends go last, and get only the requests that
        // no other rule matches.
        self.path_rules.append(&mut self.default_backend_rules);
        self.path_rules
    }

    /// Adds all rules of an Ingress.
    pub(super) fn add(&mut self, key: &ObjectKey, ingress: &Ingress) {
        let Some(spec) = &ingress.spec else { return };
        let mut settings = annotations::read(ingress.metadata.annotations.as_ref());
        // If the access restrictions cannot be built, the Ingress is closed: it refuses all requests.
        let access_control = self
            .access_control(key, &settings)
            .unwrap_or_else(|reason| {
                settings.closed_reason.get_or_insert(without_middle(
                    format!("closed: {reason}"),
                    REASON_BYTES_MAX,
                ));
                AccessControl::default()
            });
        let tls_hosts: BTreeSet<String> = spec
            .tls
            .iter()
            .flatten()
            .flat_map(|tls| tls.hosts.iter().flatten())
            .map(|host| host.to_ascii_lowercase())
            .collect();
        let needs_tls = |host: &str| match settings.https_redirect {
            HttpsRedirect::Never => false,
            HttpsRedirect::HostsWithCertificate => tls_hosts.contains(host),
            HttpsRedirect::Always => true,
        };
        // The default backend gets a rule for each of these hosts. The empty host matches every host.
        let mut hosts = BTreeSet::from([String::new()]);
        for rule in spec.rules.iter().flatten() {
            let host = rule.host.clone().unwrap_or_default().to_ascii_lowercase();
            for path in rule.http.iter().flat_map(|http| &http.paths) {
                let route = self.route(key, &path.backend, &settings);
                let route = access_control.apply_to(route, needs_tls(&host));
                let (path, rewrite) = path_match(path, &settings);
                self.path_rules.push(Rule {
                    host: host.clone(),
                    path,
                    rewrite,
                    route: Arc::new(route),
                });
            }
            hosts.insert(host);
        }
        let Some(backend) = &spec.default_backend else {
            return;
        };
        for host in hosts {
            let route = self.route(key, backend, &settings);
            let route = access_control.apply_to(route, needs_tls(&host));
            self.default_backend_rules.push(Rule {
                host,
                path: PathMatch::Prefix("/".to_owned()),
                rewrite: None,
                route: Arc::new(route),
            });
        }
    }

    /// Builds the access restrictions of an Ingress. The error names the setting that cannot be used.
    fn access_control(
        &self,
        ingress: &ObjectKey,
        settings: &AnnotationSettings,
    ) -> Result<AccessControl, String> {
        let users = settings.basic_auth.as_ref();
        let users = users.map(|basic_auth| self.lookup.users(&ingress.namespace, basic_auth));
        let external_auth = settings.external_auth.as_ref().map(|auth| {
            let find_route = |scheme: &str, host: &str| self.auth_server_route(scheme, host);
            let external_auth = ExternalAuth::new(
                &auth.url,
                auth.sign_in.as_deref(),
                &auth.auth_response_headers,
                find_route,
            );
            external_auth.ok_or("the address of an auth-… annotation cannot be used")
        });
        Ok(AccessControl {
            users: users.transpose()?,
            external_auth: external_auth.transpose()?.map(Arc::new),
        })
    }

    /// The route to the external authentication server at `host` or `host:port`.
    fn auth_server_route(&self, scheme: &str, host: &str) -> Option<Route> {
        let (protocol, default_port) = match scheme {
            "https" => (Protocol::Https, 443),
            _ => (Protocol::Http, 80),
        };
        let (name, port) = match host.rsplit_once(':') {
            Some((name, port)) => (name, port.parse().ok()?),
            None => (host, default_port),
        };
        Some(Route {
            name: host.to_owned(),
            endpoints: self.endpoints_by_name(name, port).ok()?,
            protocol,
            read_timeout: AUTH_SERVER_TIMEOUT,
            ..Route::default()
        })
    }

    /// The backend addresses for a DNS name and port. The name may be inside or outside of the cluster.
    fn endpoints_by_name(&self, name: &str, port: i32) -> Result<Arc<[String]>, String> {
        let Some(key) = service_of_dns_name(name) else {
            let is_local_address = name
                .parse::<IpAddr>()
                .is_ok_and(|address| !is_remote_address(address));
            if is_local_address || name.is_empty() || !has_only_host_characters(name) {
                return Err(format!(
                    "it points to {name:?}, which is not the name of another machine"
                ));
            }
            return Ok([format!("{name}:{port}")].into());
        };
        let service = self.lookup.service(&key);
        let ports = service
            .as_ref()
            .and_then(|service| service.spec.as_ref()?.ports.as_ref());
        let ports =
            ports.ok_or_else(|| format!("it points to Service {key}, which does not exist"))?;
        let port = ports.iter().find(|service_port| service_port.port == port);
        let port = port.ok_or_else(|| format!("Service {key} has no such port"))?;
        Ok(self.endpoints(&key, port))
    }

    fn endpoints(&self, service: &ObjectKey, port: &ServicePort) -> Arc<[String]> {
        let port = port.name.clone().unwrap_or_default();
        let mut cache = self.endpoints.borrow_mut();
        let entry = cache.entry((service.clone(), port));
        let compute = |(service, port): &(ObjectKey, String)| {
            let mut slices = self.lookup.slices(service);
            // A pod appears in one slice per IP family of its Service. Only the first family is used.
            let service_object = self.lookup.service(service);
            let first_family = service_object.as_ref().and_then(|service_object| {
                service_object.spec.as_ref()?.ip_families.as_ref()?.first()
            });
            let is_first_family = |slice: &Arc<Slice>| Some(&slice.address_type) == first_family;
            if slices.iter().any(is_first_family) {
                slices.retain(is_first_family);
            }
            let budget = self.endpoint_budget.get();
            let found = endpoint_addresses(&slices, port, budget.max(PORT_ENDPOINTS_MIN));
            self.endpoint_budget.set(budget.saturating_sub(found.len()));
            found
        };
        entry.or_insert_with_key(compute).clone()
    }

    fn route(
        &self,
        ingress: &ObjectKey,
        backend: &IngressBackend,
        settings: &AnnotationSettings,
    ) -> Route {
        let mut route = Route {
            name: format!("Ingress {ingress}"),
            host: settings.host.clone(),
            protocol: settings.protocol.unwrap_or_default(),
            read_timeout: settings.read_timeout,
            body_bytes_max: settings.body_bytes_max,
            allowed_from: settings.allowed_from.clone(),
            denied_from: settings.denied_from.clone(),
            closed_reason: settings.closed_reason.clone(),
            ..Route::default()
        };
        if let Err(reason) = self.fill_in_backend(ingress, backend, settings, &mut route) {
            route.closed_reason.get_or_insert(reason);
        }
        route
    }

    /// Fills in a route's name, protocol and endpoints from its Service. The error explains why the route has no
    /// backend.
    fn fill_in_backend(
        &self,
        ingress: &ObjectKey,
        backend: &IngressBackend,
        settings: &AnnotationSettings,
        route: &mut Route,
    ) -> Result<(), String> {
        let service_ref = backend.service.as_ref();
        let service_ref =
            service_ref.ok_or("this Ingress leads to a resource that is not a Service")?;
        let key = ObjectKey::new(&ingress.namespace, &service_ref.name);
        route.name = format!("Service {key}");
        let service = self.lookup.service(&key);
        let spec = service.as_ref().and_then(|service| service.spec.as_ref());
        let spec = spec.ok_or_else(|| format!("there is no {}", route.name))?;
        let backend_port = service_ref.port.as_ref();
        let name = backend_port.and_then(|port| port.name.as_deref());
        let number = backend_port.and_then(|port| port.number);
        let port = spec.ports.iter().flatten().find(|port| match name {
            Some(name) => port.name.as_deref() == Some(name),
            None => Some(port.port) == number,
        });
        let is_external_name = spec.type_.as_deref() == Some("ExternalName");
        // An `ExternalName` Service may have no ports. Then the port number from the Ingress is used.
        let number = port
            .map(|port| port.port)
            .or(number.filter(|_| is_external_name));
        let number = number.ok_or_else(|| format!("{} has no such port", route.name))?;
        if settings.protocol.is_none() {
            let protocol = port.and_then(|port| port.app_protocol.as_deref());
            route.protocol = match protocol {
                Some("https") => Protocol::Https,
                Some("grpc" | "kubernetes.io/h2c") => Protocol::Grpc,
                None if is_external_name && number == 443 => Protocol::Https,
                _ => Protocol::Http,
            };
        }
        if is_external_name {
            let target = spec.external_name.as_deref().unwrap_or_default();
            let found = self.endpoints_by_name(target, number);
            route.endpoints = found.map_err(|reason| format!("{}: {reason}", route.name))?;
        } else if let Some(port) = port {
            route.endpoints = self.endpoints(&key, port);
        }
        Ok(())
    }
}

/// The access restrictions for all paths of an Ingress.
#[derive(Default)]
struct AccessControl {
    users: Option<Arc<Users>>,
    external_auth: Option<Arc<ExternalAuth>>,
}

impl AccessControl {
    fn apply_to(&self, route: Route, needs_tls: bool) -> Route {
        Route {
            needs_tls,
            users: self.users.clone(),
            external_auth: self.external_auth.clone(),
            ..route
        }
    }
}

/// Returns how a path is matched, and the target to which it is rewritten, if any.
fn path_match(
    path: &HTTPIngressPath,
    settings: &AnnotationSettings,
) -> (PathMatch, Option<String>) {
    let text = path.path.clone().filter(|text| !text.is_empty());
    let text = text.unwrap_or_else(|| "/".to_owned());
    // As in ingress-nginx, a rewrite target that equals the path is ignored. Old manifests often use `/` for both.
    let rewrite = settings.rewrite.clone().filter(|target| *target != text);
    let path_match = match path.path_type.as_str() {
        "Exact" => PathMatch::Exact(text),
        _ if rewrite.is_some() || (settings.paths_are_regexes && settings.rewrite.is_none()) => {
            PathMatch::Pattern(text)
        }
        _ => PathMatch::Prefix(text),
    };
    (path_match, rewrite)
}

/// The addresses of a port's ready endpoints. If no endpoint is ready, returns the terminating endpoints that still
/// serve. Returns at most `count_max` addresses.
fn endpoint_addresses(slices: &[Arc<Slice>], port: &str, count_max: usize) -> Arc<[String]> {
    let (mut ready, mut terminating) = (BTreeSet::new(), BTreeSet::new());
    for slice in slices {
        let found = slice.ports_named(port).first();
        let Some(port) = found.and_then(|port| u16::try_from(port.port?).ok()) else {
            continue;
        };
        for endpoint in &slice.endpoints {
            let list = match (endpoint.is_ready, endpoint.is_serving) {
                (true, _) => &mut ready,
                (false, true) => &mut terminating,
                (false, false) => continue,
            };
            if list.len() < count_max {
                list.insert(SocketAddr::new(endpoint.address, port));
            }
        }
    }
    let addresses = if ready.is_empty() { terminating } else { ready };
    addresses.iter().map(ToString::to_string).collect()
}

#[cfg(test)]
mod tests;
