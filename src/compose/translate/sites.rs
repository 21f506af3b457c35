//! A service's sites: those of the label `kagero.dev/host`, or else of Traefik's labels. Each host becomes an Ingress.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::num::NonZeroU16;

use kagero_resource::request::names::dns_subdomain_error;
use serde_json::{Value, json};

use super::ports::{Port, Published, TCP, known_ports};
use super::{Field, Output, Service, traefik};

const HOST_LABEL: &str = "kagero.dev/host";
pub const INGRESS_PORTS: [u16; 2] = [80, 443];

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

/// Adds the objects, and returns the ports behind them.
pub fn translate(
    service: &Service<'_>,
    published: &mut Published,
    output: &mut Output,
) -> BTreeSet<Port> {
    let labels = [
        service.field.get("labels"),
        service.field.get("deploy").get("labels"),
    ];
    let own = labels.iter().map(|labels| labels.get(HOST_LABEL));
    if let Some(label) = own.into_iter().find(Field::is_set) {
        for port in INGRESS_PORTS {
            let user = format!("the sites of `{HOST_LABEL}`");
            published.take(&label, port..=port, TCP, &user);
        }
        let route = Vec::from_iter(own_route(service, &label));
        return add(service, &label, &route, str::to_owned, output);
    }
    let origin = labels.iter().find(|labels| traefik::has_labels(labels));
    origin.map_or_else(BTreeSet::new, |origin| {
        let name = |host: &str| format!("{}.{host}", service.name);
        add(
            service,
            origin,
            &traefik::routes(service, origin),
            name,
            output,
        )
    })
}

pub fn is_host(host: &str) -> bool {
    dns_subdomain_error(host).is_none() && host.parse::<IpAddr>().is_err()
}

fn own_route(service: &Service<'_>, label: &Field<'_>) -> Option<Route> {
    let known = known_ports(&service.field);
    label.typed(
        "HOST:PORT with the container's port, such as shop.example.com:8080",
        |value| {
            let text = value.as_str()?.trim();
            let (host, port) = match text.split_once(':') {
                Some((host, port)) => (host, port.parse::<NonZeroU16>().ok()?.get()),
                None => (text, known.first().filter(|_| known.len() == 1)?.number),
            };
            let host = host.to_ascii_lowercase();
            is_host(&host).then(|| Route {
                host,
                path: "/".to_owned(),
                is_exact: false,
                has_certificate: true,
                port,
                is_port_secure: false,
            })
        },
    )
}

fn add(
    service: &Service<'_>,
    origin: &Field<'_>,
    routes: &[Route],
    ingress_name: impl Fn(&str) -> String,
    output: &mut Output,
) -> BTreeSet<Port> {
    let name = format!("{}-site", service.name);
    let (mut ports, mut hosts) = (BTreeMap::new(), BTreeMap::<_, BTreeMap<_, _>>::new());
    for route in routes {
        let (number, protocol) = (route.port, TCP);
        let port = Port { number, protocol };
        let mut forwarded = port.forwarded_to(port);
        forwarded["appProtocol"] = route.is_port_secure.then_some("https").into();
        ports.insert(port, forwarded);
        let kind = if route.is_exact { "Exact" } else { "Prefix" };
        let backend = json!({"service": {"name": name, "port": {"number": number}}});
        let path = json!({"path": route.path, "pathType": kind, "backend": backend});
        let paths = hosts.entry(&route.host).or_default();
        paths.insert((&route.path, kind), path);
    }
    for (host, paths) in hosts {
        let paths: Value = paths.into_values().collect();
        let mut spec = json!({"rules": [{"host": host, "http": {"paths": paths}}]});
        if (routes.iter()).any(|route| route.host == *host && route.has_certificate) {
            spec["tls"] = json!([{"hosts": [host], "secretName": format!("{host}-tls")}]);
        }
        let ingress = json!({"metadata": service.metadata(), "spec": spec});
        output.add(origin, "Ingress", &ingress_name(host), ingress);
    }
    if !ports.is_empty() {
        let spec = json!({"ports": ports.values().collect::<Vec<_>>()});
        output.add_service(origin, &name, service, spec);
    }
    ports.into_keys().collect()
}
