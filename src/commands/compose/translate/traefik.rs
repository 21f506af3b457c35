//! Reads the routers in Traefik's labels.
//!
//! Whatever is not understood may be a protection. Without one router, another could serve its paths, so a doubt about
//! one leaves the service without any.

mod rule;

use std::collections::{BTreeMap, BTreeSet};

use kagero_resource::validate::ingress::{names_access_rule, suggests_restriction};
use serde_json::Value;

use super::ports::{TCP, known_ports};
use super::sites::{INGRESS_PORTS, Route};
use super::{Field, Service};
use crate::json::{entries, items, text};

pub const PREFIX: &str = "traefik.";
/// The key of the project under which the services are that the user has left out. Traefik is usually among them.
pub const LEFT_OUT: &str = "x-left-out";
/// The usual names of the entry points at ports 80 and 443. Others may be for a private network.
const PLAIN_ENTRY_POINTS: [&str; 2] = ["web", "http"];
const SECURE_ENTRY_POINTS: [&str; 5] = ["websecure", "web-secure", "web_secure", "secure", "https"];
/// The middlewares that protect nothing, and that change nothing for the service.
const HARMLESS: [&str; 2] = ["redirectscheme", "compress"];
/// The middlewares that keep no visitor out.
const OPEN: [&str; 12] = [
    "addprefix",
    "buffering",
    "compress",
    "errors",
    "headers",
    "inflightreq",
    "ratelimit",
    "redirectregex",
    "redirectscheme",
    "retry",
    "stripprefix",
    "stripprefixregex",
];

/// Values by key, in lower case and without the [`PREFIX`].
type Labels<'a> = BTreeMap<String, &'a str>;

pub fn has_labels(labels: &Field<'_>) -> bool {
    entries(labels.value).any(|(key, _)| key.starts_with(PREFIX))
}

pub fn routes(service: &Service<'_>, origin: &Field<'_>) -> Vec<Route> {
    let labels = labels_of(service.field.value);
    let switch = labels.get("enable").map(|value| value.to_lowercase());
    if switch.as_deref() != Some("true") {
        if switch.is_none() && !names(&labels, "http.routers.").is_empty() {
            origin.warn("Traefik's labels give the service no site, because they lack `traefik.enable=true`");
        }
        return Vec::new();
    }
    if (labels.keys()).any(|key| key.starts_with("tcp.") || key.starts_with("udp.")) {
        origin.warn("Traefik's TCP and UDP routers have no effect; publish the port instead");
    }
    let routers = names(&labels, "http.routers.");
    let read = |router: &&str| read_router(service, &labels, router);
    let routes = routers.iter().map(read).collect::<Result<Vec<_>, _>>();
    let routes = routes.and_then(|routes| match check_project(origin) {
        Err(doubt) if !routes.is_empty() => Err(doubt),
        _ => Ok(routes.concat()),
    });
    routes.unwrap_or_else(|doubt| {
        origin.warn(format!(
            "Traefik's labels give the service no site, because {doubt}. The label `kagero.dev/host` gives it one, and `kagero.dev/password` protects that"
        ));
        Vec::new()
    })
}

fn labels_of(service: &Value) -> Labels<'_> {
    let all = entries(&service["labels"]).chain(entries(&service["deploy"]["labels"]));
    all.filter_map(|(key, value)| {
        Some((key.strip_prefix(PREFIX)?.to_lowercase(), text(value).trim()))
    })
    .collect()
}

/// The words that follow `prefix` in the keys.
fn names<'a>(labels: &'a Labels<'_>, prefix: &str) -> BTreeSet<&'a str> {
    let rests = labels.keys().filter_map(|key| key.strip_prefix(prefix));
    rests.filter_map(|rest| rest.split('.').next()).collect()
}

fn all_services<'a>(field: &Field<'a>) -> impl Iterator<Item = &'a Value> {
    let [enabled, left_out] = ["services", LEFT_OUT].map(|key| field.top_unread(key));
    entries(enabled).chain(entries(left_out)).map(|(_, it)| it)
}

fn check_project(origin: &Field<'_>) -> Result<(), String> {
    let is_for_sites = |port: &&Value| {
        let number = port["published"].to_string().trim_matches('"').parse();
        number.is_ok_and(|number| INGRESS_PORTS.contains(&number))
    };
    let mut ports = entries(origin.top_unread("services")).flat_map(|(_, it)| items(&it["ports"]));
    if ports.any(|port| is_for_sites(&port)) {
        return Err("the project publishes port 80 or 443 itself".to_owned());
    }
    for service in all_services(origin) {
        let is_private = |address: &str| !["", "0.0.0.0", "::", "[::]"].contains(&address);
        let published = items(&service["ports"]).filter(is_for_sites);
        let words = items(&service["command"]).map(|word| text(word).to_lowercase());
        let mut entry_points = words.filter(|word| word.starts_with("--entrypoints."));
        let has_address = |word: String| {
            let address = word
                .split_once(".address=")
                .and_then(|(_, it)| it.rsplit_once(':'));
            address.is_some_and(|(host, _)| is_private(host))
        };
        if published.map(|port| text(&port["host_ip"])).any(is_private)
            || entry_points.any(has_address)
        {
            return Err("Traefik listens only at a certain address".to_owned());
        }
        let settings = format!("{}{}", service["command"], service["environment"]);
        let settings = settings.to_lowercase().replace('_', ".");
        if settings.contains(".http.middlewares") || settings.contains(".http.tls.options") {
            return Err("an entry point of Traefik may have a protection".to_owned());
        }
    }
    Ok(())
}

fn read_router(
    service: &Service<'_>,
    labels: &Labels<'_>,
    router: &str,
) -> Result<Vec<Route>, String> {
    let prefix = format!("http.routers.{router}.");
    let (mut places, mut has_certificate, mut backend) = (None, false, None);
    for (key, value) in labels {
        let Some(key) = key.strip_prefix(&prefix) else {
            continue;
        };
        let list = value.split(',').map(str::trim).filter(|it| !it.is_empty());
        match key {
            "rule" => {
                let doubt = || format!("the rule {value} has more than hosts and paths");
                places = Some(rule::parse(value).ok_or_else(doubt)?);
            }
            "entrypoints" => {
                for name in list.map(str::to_lowercase) {
                    has_certificate |= SECURE_ENTRY_POINTS.contains(&&*name);
                    if ![&PLAIN_ENTRY_POINTS[..], &SECURE_ENTRY_POINTS]
                        .concat()
                        .contains(&&*name)
                    {
                        return Err(format!("the entry point {name} may be private"));
                    }
                }
            }
            "middlewares" => {
                if let Some(name) = list
                    .into_iter()
                    .find(|name| !has_only(service, name, &HARMLESS))
                {
                    return Err(format!("the cluster lacks the middleware {name}"));
                }
            }
            "service" => backend = Some(value.trim_end_matches("@docker").to_lowercase()),
            "tls" => has_certificate |= !value.eq_ignore_ascii_case("false"),
            _ if key == "tls.certresolver" || key.starts_with("tls.domains") => {
                has_certificate = true;
            }
            "priority" => {}
            _ => return Err(format!("the router {router} has the setting {key}")),
        }
    }
    let places = places.ok_or_else(|| format!("the router {router} has no rule"))?;
    let (port, is_port_secure) = read_backend(service, labels, backend.as_deref())?;
    let route = |place: rule::Place| Route {
        host: place.host,
        path: place.path,
        is_exact: place.is_exact,
        has_certificate,
        port,
        is_port_secure,
    };
    Ok(places.into_iter().map(route).collect())
}

/// Whether one of the service's labels may keep visitors out. `key` lacks the [`PREFIX`].
pub fn may_protect(service: &Service<'_>, key: &str, value: &str) -> bool {
    let key = key.to_lowercase();
    let mut list = value.split(',').map(str::trim).filter(|it| !it.is_empty());
    let Some(router) = key.strip_prefix("http.routers.") else {
        // A middleware's definition protects only the routers that name it. Traefik 1 has `frontend.auth…`.
        return !key.starts_with("http.") && names_access_rule(&key);
    };
    match router.split_once('.').unwrap_or_default().1 {
        "middlewares" => list.any(|name| !has_only(service, name, &OPEN)),
        "entrypoints" => suggests_restriction(value),
        "rule" => ["ClientIP", "Header", "Query"]
            .iter()
            .any(|it| value.contains(it)),
        setting => setting == "tls.options",
    }
}

/// Whether the project's labels define the middleware, and with none but these kinds.
fn has_only(service: &Service<'_>, middleware: &str, allowed: &[&str]) -> bool {
    let name = middleware.trim_end_matches("@docker").to_lowercase();
    let labels: Labels<'_> = all_services(&service.field).flat_map(labels_of).collect();
    let kinds = names(&labels, &format!("http.middlewares.{name}."));
    !kinds.is_empty() && kinds.iter().all(|kind| allowed.contains(kind))
}

/// The port, and whether it speaks HTTPS.
fn read_backend(
    service: &Service<'_>,
    labels: &Labels<'_>,
    named: Option<&str>,
) -> Result<(u16, bool), String> {
    let backends = names(labels, "http.services.");
    let name = match (named, backends.len()) {
        (Some(name), _) if backends.contains(name) => name,
        (Some(name), _) => return Err(format!("these labels do not define the service {name}")),
        (None, 0 | 1) => backends.first().copied().unwrap_or_default(),
        (None, _) => return Err("a router names none of their services".to_owned()),
    };
    let setting = |key| labels.get(&format!("http.services.{name}.loadbalancer.server.{key}"));
    let known = known_ports(&service.field).into_iter();
    let known = known
        .filter(|port| port.protocol == TCP)
        .map(|it| it.number);
    // Without the label, Traefik takes the lowest.
    let lowest = known.chain(service.image_ports.iter().copied()).min();
    let port = setting("port").map_or(lowest, |port| port.parse().ok().filter(|port| *port > 0));
    let port = port.ok_or("its port is not known; set `loadbalancer.server.port`")?;
    match setting("scheme").copied() {
        None | Some("http") => Ok((port, false)),
        Some("https") => Ok((port, true)),
        Some(other) => Err(format!("its scheme is {other}")),
    }
}
