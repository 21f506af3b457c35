//! [`Server`]: the pod's port that `[https:|http:]NAME[:PORT]` stands for.

use serde_json::Value;

use crate::actors::api::ports::{Backend, find, items, number, open, service_endpoint};
use crate::actors::protocol::streams::{OpenStream, StreamTarget};
use crate::http::route::ResourcePath;
use crate::resource::Status;
use crate::store::View;

/// The default port, for a pod that declares no ports.
const DEFAULT_PORT: u16 = 80;

/// An HTTP server in a pod.
#[derive(Debug)]
pub(super) struct Server {
    pub(super) open: OpenStream,
    pub(super) has_tls: bool,
}

/// The parts of `[https:|http:]NAME[:PORT]`.
struct ProxyName<'a> {
    has_tls: bool,
    name: &'a str,
    port: &'a str,
}

impl<'a> ProxyName<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let parts: Vec<&str> = text.split(':').collect();
        let (scheme, name, port) = match parts[..] {
            [name] => ("", name, ""),
            [name, port] => ("", name, port),
            [scheme, name, port] => (scheme, name, port),
            _ => return None,
        };
        let is_valid = ["", "http", "https"].contains(&scheme) && !name.is_empty();
        is_valid.then_some(Self {
            has_tls: scheme == "https",
            name,
            port,
        })
    }
}

impl Server {
    /// Finds the named pod, or one of the pods behind a Service. `seed` selects among a Service's pods.
    pub(super) fn find(view: &View, path: &ResourcePath, seed: usize) -> Result<Self, Status> {
        let text = path.name.as_deref().unwrap_or_default();
        let namespace = path.namespace.as_deref().unwrap_or_default();
        let target = ProxyName::parse(text);
        let target =
            target.ok_or_else(|| Status::bad_request(format!("invalid request {text:?}")))?;
        let kind = path.kind.row();
        let open = if kind.plural == "services" {
            match service_endpoint(view, namespace, target.name, target.port, seed)? {
                Backend::Pod(open) => open,
                Backend::Address(_) => {
                    let why = format!("the endpoints of service {:?} are no pods", target.name);
                    return Err(Status::unavailable(why));
                }
            }
        } else {
            let pod = find(view, &kind, namespace, target.name)?;
            let port = port_of_pod(&pod, target.port)?;
            open(&pod, StreamTarget::Port(port))?
        };
        Ok(Self {
            open,
            has_tls: target.has_tls,
        })
    }
}

fn port_of_pod(pod: &Value, requested: &str) -> Result<u16, Status> {
    if let Ok(port) = requested.parse() {
        return Ok(port);
    }
    let containers = items(&pod["spec"]["containers"]).iter();
    let mut ports = containers.flat_map(|container| items(&container["ports"]));
    let port = ports.find(|port| requested.is_empty() || port["name"] == requested);
    match port.and_then(|port| number(&port["containerPort"])) {
        Some(port) => Ok(port),
        None if requested.is_empty() => Ok(DEFAULT_PORT),
        None => Err(Status::bad_request(format!(
            "the pod has no port {requested:?}"
        ))),
    }
}
