//! A service's site: the hosts of the label `kagero.dev/host`, or else of Traefik's labels. Each host becomes an Ingress.

mod protection;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::num::NonZeroU16;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kagero_resource::cache::ingress_hosts::HTTPS_REDIRECT;
use kagero_resource::cache::sleep::HEALTH_PATHS;
use kagero_resource::request::names::dns_subdomain_error;
use serde_json::{Value, json};

use super::labels::{self, HOST, OF_SITES, PASSWORD, REDIRECT_FROM};
use super::output::push;
use super::ports::{Port, Published, TCP, known_ports};
use super::workload::Kind;
use super::{Field, Input, Output, Pod, Service, entrances, networks, traefik};
use crate::json::{kind, text};

pub const INGRESS_PORTS: [u16; 2] = [80, 443];
const NGINX: &str = "nginx.ingress.kubernetes.io/";

/// Requests that go to a port of the service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Route {
    pub host: String,
    pub path: String,
    pub is_exact: bool,
    pub has_certificate: bool,
    pub port: u16,
    /// Whether the port speaks HTTPS.
    pub is_port_secure: bool,
}

struct Site<'a> {
    /// The label, or the labels, that ask for it.
    origin: Field<'a>,
    /// Whether those are Traefik's. Several services can then share a host.
    is_foreign: bool,
    /// Never empty.
    routes: Vec<Route>,
}

/// The container's ports that the service's site leads to.
pub fn ports(service: &Service<'_>) -> Vec<u16> {
    let routes = Site::of(service).into_iter().flat_map(|site| site.routes);
    Vec::from_iter(routes.map(|route| route.port).collect::<BTreeSet<_>>())
}

/// The hosts whose Ingresses, among a namespace's objects, have a certificate and serve HTTP too.
pub fn plain_hosts(contents: &[Value]) -> BTreeSet<String> {
    let plain = contents.iter().filter(|it| {
        kind(it) == "Ingress"
            && it["spec"]["tls"].is_array()
            && it["metadata"]["annotations"][HTTPS_REDIRECT] != "true"
    });
    plain
        .map(|it| text(&it["spec"]["rules"][0]["host"]).to_owned())
        .collect()
}

pub fn is_host(host: &str) -> bool {
    dns_subdomain_error(host).is_none() && host.parse::<IpAddr>().is_err()
}

/// Adds the objects, and returns the names or numbers of the ports behind them. `owner` is the pod's first service.
pub fn translate(
    (service, owner): (&Service<'_>, &Service<'_>),
    pod: &mut Pod<'_>,
    published: &mut Published,
    output: &mut Output,
) -> Vec<Value> {
    let input = pod.input;
    let Some(site) = Site::of(service) else {
        if labels::find(&service.field, HOST).is_none() {
            for label in OF_SITES
                .iter()
                .filter_map(|key| labels::find(&service.field, key))
            {
                label.refuse(format!("is for a site, and the service has none; add the label `{HOST}`, or remove this one"));
            }
        }
        return Vec::new();
    };
    let outer = entrances::service_ports(&backend_name(service), &site.routes, input.entrances);
    for port in INGRESS_PORTS.into_iter().filter(|_| !site.is_foreign) {
        published.take(
            &site.origin,
            port..=port,
            TCP,
            &format!("the sites of `{HOST}`"),
        );
    }
    let password = labels::find(&service.field, PASSWORD);
    protection::check_foreign(service, password.is_some());
    let users = password.map(|label| add_users(service, &label, output));
    let hosts: BTreeSet<_> = site.routes.iter().map(|route| &*route.host).collect();
    for host in hosts {
        let mut ingress = ingress(
            service,
            host,
            site.routes.iter().filter(|it| it.host == host),
            &outer,
        );
        let has_certificate = ingress["spec"]["tls"].is_array();
        let annotations = &mut ingress["metadata"]["annotations"];
        let redirects =
            has_certificate && site.redirects_http(input, service, host, users.is_some());
        annotations[HTTPS_REDIRECT] = redirects.then_some("true").into();
        annotations[HEALTH_PATHS] = super::sleep::health_paths(service).into();
        if let Some(secret) = &users {
            annotations[format!("{NGINX}auth-type")] = "basic".into();
            annotations[format!("{NGINX}auth-secret")] = json!(secret);
            // Also before the certificate is there, the password must not travel unencrypted.
            annotations[format!("{NGINX}ssl-redirect")] = redirects.then_some("true").into();
        }
        output.add(
            &site.origin,
            "Ingress",
            &site.ingress_name(service, host),
            ingress,
        );
    }
    if let Some(label) = labels::find(&service.field, REDIRECT_FROM) {
        site.add_redirects(service, &label, &outer, output);
    }
    // A Job has no successor beside it. In the machine's network, a listed port would be a host port.
    let has_names = matches!(owner.kind, Kind::Deployment | Kind::DaemonSet)
        && networks::host_network(&owner.field).is_none();
    site.add_backend(
        service,
        &outer,
        has_names.then_some(&mut pod.container),
        output,
    )
}

fn name_port(container: &mut Value, number: u16, name: &str) {
    let mut listed = container["ports"].as_array_mut().into_iter().flatten();
    match listed.find(|it| it["containerPort"] == number && it["protocol"] == TCP) {
        Some(port) => port["name"] = name.into(),
        None => push(
            &mut container["ports"],
            json!({"name": name, "containerPort": number, "protocol": TCP}),
        ),
    }
}

/// Returns the Secret's name.
fn add_users(service: &Service<'_>, label: &Field<'_>, output: &mut Output) -> String {
    if service.field.get("ports").is_set() {
        label.warn("does not protect the published `ports`; remove those that lead to the site");
    }
    let name = format!("{}-site-users", service.name);
    let data = json!({"auth": STANDARD.encode(protection::users(label))});
    output.add(
        label,
        "Secret",
        &name,
        json!({"metadata": service.metadata(), "data": data}),
    );
    name
}

/// The items of a label's list, in lower case.
fn list(value: &Value) -> Option<Vec<String>> {
    let items = value
        .as_str()?
        .split(|it: char| it == ',' || it.is_whitespace());
    let items = items
        .filter(|item| !item.is_empty())
        .map(str::to_ascii_lowercase);
    Some(items.collect::<Vec<_>>()).filter(|items| !items.is_empty())
}

fn whole_host(host: &str, port: u16) -> Route {
    Route {
        host: host.to_owned(),
        path: "/".to_owned(),
        is_exact: false,
        has_certificate: true,
        port,
        is_port_secure: false,
    }
}

/// A host without a port has the only one that the label names, or else the service's only one.
fn own_routes(service: &Service<'_>, value: &Value) -> Option<Vec<Route>> {
    let (items, mut places) = (list(value)?, Vec::new());
    for item in &items {
        places.push(match item.split_once(':') {
            Some((host, port)) => (host, Some(port.parse::<NonZeroU16>().ok()?.get())),
            None => (item.as_str(), None),
        });
    }
    let mut known: BTreeSet<_> = places.iter().filter_map(|(_, port)| *port).collect();
    if known.is_empty() {
        known.extend(known_ports(&service.field).iter().map(|port| port.number));
    }
    let only = known.first().copied().filter(|_| known.len() == 1);
    let hosts: BTreeSet<_> = places
        .iter()
        .map(|(host, _)| *host)
        .filter(|host| is_host(host))
        .collect();
    let route = |(host, port): &(&str, Option<u16>)| Some(whole_host(host, port.or(only)?));
    places
        .iter()
        .map(route)
        .collect::<Option<_>>()
        .filter(|_| hosts.len() == places.len())
}

impl<'a> Site<'a> {
    fn of(service: &Service<'a>) -> Option<Self> {
        let site = if let Some(origin) = labels::find(&service.field, HOST) {
            let expected = "HOST:PORT with the container's port, such as shop.example.com:8080, or a list of different hosts with commas";
            let routes = origin.typed(expected, |value| own_routes(service, value))?;
            Self {
                origin,
                is_foreign: false,
                routes,
            }
        } else {
            let origin = labels::of(&service.field)
                .into_iter()
                .find(traefik::has_labels)?;
            let routes = traefik::routes(service, &origin);
            Self {
                origin,
                is_foreign: true,
                routes,
            }
        };
        Some(site).filter(|site| !site.routes.is_empty())
    }

    fn ingress_name(&self, service: &Service<'_>, host: &str) -> String {
        if self.is_foreign {
            format!("{}.{host}", service.name)
        } else {
            host.to_owned()
        }
    }

    /// A site that runs without the redirect keeps that, since a proxy before it may speak HTTP to it.
    fn redirects_http(
        &self,
        input: &Input<'_>,
        service: &Service<'_>,
        host: &str,
        has_password: bool,
    ) -> bool {
        if let Some(label) = labels::find(&service.field, HTTPS_REDIRECT) {
            return label.one_of(&["true", "false"]) == Some("true");
        }
        let stays_plain = input.plain_hosts.contains(host) && !has_password;
        if stays_plain {
            self.origin.warn(format!(
                "http://{host} is served unencrypted. The label `{HTTPS_REDIRECT}: \"true\"` redirects it to HTTPS, and \"false\" ends this warning"
            ));
        }
        !stays_plain
    }

    fn add_redirects(
        &self,
        service: &Service<'_>,
        label: &Field<'_>,
        outer: &BTreeMap<u16, u16>,
        output: &mut Output,
    ) {
        let hosts = label.typed(
            "hosts without ports, such as www.example.com, with commas between them",
            |value| list(value).filter(|hosts| hosts.iter().all(|host| is_host(host))),
        );
        let target = &self.routes[0];
        let scheme = if target.has_certificate {
            "https"
        } else {
            "http"
        };
        for host in hosts.unwrap_or_default() {
            if self.routes.iter().any(|route| route.host == host) {
                label.refuse(format!(
                    "the site itself has the host {host}; remove it in one place"
                ));
                continue;
            }
            let route = Route {
                has_certificate: target.has_certificate,
                ..whole_host(&host, target.port)
            };
            let mut ingress = ingress(service, &host, [&route].into_iter(), outer);
            ingress["metadata"]["annotations"] = json!({
                format!("{NGINX}permanent-redirect"): format!("{scheme}://{}$request_uri", target.host),
                format!("{NGINX}permanent-redirect-code"): "308",
            });
            output.add(label, "Ingress", &host, ingress);
        }
    }

    /// `outer` has the Service's port for each of the container's. With a `container`, those get names.
    fn add_backend(
        &self,
        service: &Service<'_>,
        outer: &BTreeMap<u16, u16>,
        mut container: Option<&mut Value>,
        output: &mut Output,
    ) -> Vec<Value> {
        let (backend, mut ports) = (backend_name(service), BTreeMap::new());
        for route in &self.routes {
            let [port, target] = [outer[&route.port], route.port].map(|number| Port {
                number,
                protocol: TCP,
            });
            let mut forwarded = port.forwarded_to(target);
            if let Some(container) = &mut container {
                let name = entrances::port_name(&backend, port.number);
                name_port(container, route.port, &name);
                forwarded["targetPort"] = name.into();
            }
            forwarded["appProtocol"] = route.is_port_secure.then_some("https").into();
            ports.insert(port, forwarded);
        }
        let spec = json!({"ports": ports.values().collect::<Vec<_>>()});
        output.add_service(&self.origin, &backend, service, spec);
        ports.values().map(|it| it["targetPort"].clone()).collect()
    }
}

fn backend_name(service: &Service<'_>) -> String {
    format!("{}-site", service.name)
}

fn ingress<'a>(
    service: &Service<'_>,
    host: &str,
    routes: impl Iterator<Item = &'a Route>,
    outer: &BTreeMap<u16, u16>,
) -> Value {
    let (mut paths, mut has_certificate) = (BTreeMap::new(), false);
    for route in routes {
        let kind = if route.is_exact { "Exact" } else { "Prefix" };
        let backend = json!({"service": {"name": backend_name(service), "port": {"number": outer[&route.port]}}});
        paths.insert(
            (&route.path, kind),
            json!({"path": route.path, "pathType": kind, "backend": backend}),
        );
        has_certificate |= route.has_certificate;
    }
    let paths: Value = paths.into_values().collect();
    let tls =
        has_certificate.then(|| json!([{"hosts": [host], "secretName": format!("{host}-tls")}]));
    json!({"metadata": service.metadata(), "spec": {"rules": [{"host": host, "http": {"paths": paths}}], "tls": tls}})
}
