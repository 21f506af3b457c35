//! [`Server`]: the pod and port to which a proxy request goes. The request's path names a pod or a Service, in the form
//! `[https:|http:]NAME[:PORT]`.

use kagero_api::ports::{Backend, open_stream_message, port_number, read_object, service_endpoint};
use kagero_protocol::streams::{OpenStream, StreamTarget};
use kagero_resource::Status;
use kagero_resource::schema::json::items;
use kagero_store::View;
use serde_json::Value;

use crate::request::route::ResourcePath;

/// The default port, for a pod that declares no ports.
const DEFAULT_PORT: u16 = 80;

/// An HTTP server in a pod.
#[derive(Debug)]
pub(super) struct Server {
    /// The message that opens a stream to the server's port.
    pub(super) open_message: OpenStream,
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
    /// Finds the named pod, or one of the pods behind a Service. `seed` is an arbitrary number that selects one of a
    /// Service's pods.
    pub(super) fn find(view: &View, path: &ResourcePath, seed: usize) -> Result<Self, Status> {
        let text = path.name.as_deref().unwrap_or_default();
        let namespace = path.namespace.as_deref().unwrap_or_default();
        let proxy_name = ProxyName::parse(text);
        let proxy_name =
            proxy_name.ok_or_else(|| Status::bad_request(format!("invalid request {text:?}")))?;
        let kind = path.kind.info();
        let open_message = if kind.plural == "services" {
            match service_endpoint(view, namespace, proxy_name.name, proxy_name.port, seed)? {
                Backend::Pod(open_message) => open_message,
                Backend::Address(_) => {
                    let why = format!("the endpoints of service {:?} are no pods", proxy_name.name);
                    return Err(Status::unavailable(why));
                }
            }
        } else {
            let pod = read_object(view, &kind, namespace, proxy_name.name)?;
            let port = port_of_pod(&pod, proxy_name.port)?;
            open_stream_message(&pod, StreamTarget::Port(port))?
        };
        Ok(Self {
            open_message,
            has_tls: proxy_name.has_tls,
        })
    }
}

/// Resolves `requested`, which is a port's number or name. An empty text selects the pod's first port.
fn port_of_pod(pod: &Value, requested: &str) -> Result<u16, Status> {
    if let Ok(port) = requested.parse() {
        return Ok(port);
    }
    let containers = items(&pod["spec"]["containers"]).iter();
    let mut ports = containers.flat_map(|container| items(&container["ports"]));
    let port = ports.find(|port| requested.is_empty() || port["name"] == requested);
    match port.and_then(|port| port_number(&port["containerPort"])) {
        Some(port) => Ok(port),
        None if requested.is_empty() => Ok(DEFAULT_PORT),
        None => Err(Status::bad_request(format!(
            "the pod has no port {requested:?}"
        ))),
    }
}
