//! A node's reports for monitoring programs, such as `/metrics/cadvisor`. They are served below `nodes/NAME/proxy`, and
//! at the port that the Node names, which is that of the node's API.
//!
//! A worker passes the connections at that port to a member, without reading them. So the member that gets a request
//! learns from its `Host` which node the client has called. It checks the client as a kubelet would, and asks that node.
//! A worker never sees a client's token.

use std::net::IpAddr;

use actix::Recipient;
use actix_web::http::Method;
use actix_web::http::header::HOST;
use actix_web::{HttpRequest, HttpResponse, web};
use futures::stream;
use kagero_api::nodes::{node_at, report_port};
use kagero_distribution::history::History;
use kagero_interfaces::exec::{Exec, ExecOutput};
use kagero_interfaces::lanes::OnLane;
use kagero_protocol::messages::Consistency;
use kagero_protocol::streams::{ConnectStream, NodeReport, OpenStream, StreamTarget};
use kagero_resource::Status;
use kagero_resource::limits::truncated;
use kagero_resource::rbac::{Access, Target};
use serde_json::json;

use super::health;
use crate::auth::identity::Identity;
use crate::context::{Context, ask};
use crate::limits::gate::Heavy;
use crate::request::call::{Call, header};
use crate::response::answer::Answer;

/// The kubelet's usual port, which clients put into `nodes/NAME:PORT/proxy` without reading the Node.
const KUBELET_PORT: u16 = 10_250;

/// The node on which this API runs. Its own reports need no connection, and so no working cluster.
pub struct LocalNode {
    /// Its name.
    pub name: String,
    /// Its agent.
    pub agent: Recipient<ConnectStream>,
    /// Its copy of the charts' history, if it keeps one.
    pub history: Option<OnLane<History>>,
    /// Takes pushed images, if the node has a folder for them.
    pub registry: Option<OnLane<kagero_distribution::registry::Registry>>,
}

/// Whether [`at_node_port`] answers this request, and so authorizes it.
pub(crate) fn is_report(method: &Method, path: &str) -> bool {
    method == Method::GET && NodeReport::at(path).is_some()
}

/// Answers a request for the path of a report.
pub(crate) async fn at_node_port(request: HttpRequest, context: web::Data<Context>) -> Answer {
    let (request, context) = (&request, &context);
    let (identity, path) = (Identity::of(request)?, request.path());
    let report = NodeReport::at(path).ok_or_else(|| Status::unknown_path(path))?;
    let host = header(request.headers(), HOST);
    let called = called_node(context, host).await;
    let Ok(Some(node)) = called else {
        context.authorize_path(&identity, request, path).await?;
        called?;
        if report == NodeReport::Metrics {
            return health::metrics(context);
        }
        let why = format!(
            "no Node has the address {:?}: use its InternalIP or name with the port in status.daemonEndpoints, \
             or /api/v1/nodes/NAME/proxy{path}",
            truncated(host)
        );
        return Err(Status::new(404, "NotFound", why));
    };
    let access = granted_access(context, &identity, report, &node).await;
    let seat = context.authorize_and_take_seat(&identity, request, &access);
    drop(seat.await?);
    respond(context, node, report).await
}

/// The node that a client has called at `host`, if that is the address and the port of one.
async fn called_node(context: &Context, host: &str) -> Result<Option<String>, Status> {
    let (Some(view), Some((address, port))) = ((context.state.newest_view)(), parse_host(host))
    else {
        return Ok(None);
    };
    let own_name = context.local_node.as_ref().map(|node| node.name.clone());
    let find = move || node_at(&view, &address, port, own_name.as_deref());
    context.compute(find).await?
}

/// Splits a `Host` into the address, spelled as in a Node, and the port.
fn parse_host(host: &str) -> Option<(String, u16)> {
    const HTTPS_PORT: &str = "443";
    let parts = host.rsplit_once(':').filter(|_| !host.ends_with(']'));
    let (name, port) = parts.unwrap_or((host, HTTPS_PORT));
    let address = name.trim_matches(['[', ']']).parse::<IpAddr>();
    let address = address.map_or_else(|_| name.to_ascii_lowercase(), |ip| ip.to_string());
    Some((address, port.parse().ok()?))
}

/// A permission that allows the report and that the client has. If it has none, the one that it should be given.
async fn granted_access<'a>(
    context: &Context,
    identity: &Identity,
    report: NodeReport,
    node: &'a str,
) -> Access<'a> {
    let get = |target| Access {
        verb: "get",
        target,
    };
    let of_node = |subresource| {
        get(Target::Resource {
            group: "",
            resource: "nodes",
            subresource,
            namespace: "",
            name: node,
        })
    };
    let is_summary = report == NodeReport::Summary;
    let narrowest = of_node(if is_summary { "stats" } else { "metrics" });
    // `/metrics` at this port is also the API server's.
    let of_api = (report == NodeReport::Metrics).then(|| get(Target::Path(report.path())));
    for access in of_api.into_iter().chain([narrowest, of_node("proxy")]) {
        if context.authorize(identity, &access).await.is_ok() {
            return access;
        }
    }
    narrowest
}

/// `/api/v1/nodes/NAME/proxy/PATH`. `request_path` is all of that. NAME may have the form `[https:]NAME:PORT`.
pub(crate) async fn through_proxy(call: &Call, request_path: &str) -> Result<HttpResponse, Status> {
    // The prefix ends before the sixth slash.
    let rest = request_path.match_indices('/').nth(5);
    let path = rest.map_or("/", |(at, _)| &request_path[at..]);
    let path = path
        .strip_suffix('/')
        .filter(|rest| !rest.is_empty())
        .unwrap_or(path);
    let text = call.path.name.as_deref().unwrap_or_default();
    let text = text.strip_prefix("https:").unwrap_or(text);
    let (node, port) = text.split_once(':').unwrap_or((text, ""));
    let view = call.context.view(Consistency::Linearizable).await?;
    let name = node.to_owned();
    let own_port = call.context.compute(move || report_port(&view, &name));
    let own_port = own_port.await??;
    if !port.is_empty() && ![Ok(own_port), Ok(KUBELET_PORT)].contains(&port.parse()) {
        let why = format!("only the port {own_port} of node {node:?} can be reached this way");
        return Err(Status::bad_request(why));
    }
    let options = json!({"path": path});
    call.admit_connect("NodeProxyOptions", options).await?;
    let Some(report) = NodeReport::at(path) else {
        let paths = NodeReport::ALL.map(NodeReport::path).join(", ");
        let why = format!("a node serves only {paths}, not {}", truncated(path));
        return Err(Status::new(404, "NotFound", why));
    };
    if ![Method::GET, Method::HEAD].contains(call.request.method()) {
        return Err(Status::method_not_allowed());
    }
    respond(&call.context, node.to_owned(), report).await
}

/// Asks a node for a report, and passes it on.
async fn respond(
    context: &Context,
    node: String,
    report: NodeReport,
) -> Result<HttpResponse, Status> {
    let local_node = context.local_node.as_ref().filter(|own| own.name == node);
    let message = OpenStream {
        node,
        namespace: String::new(),
        pod: String::new(),
        uid: String::new(),
        target: StreamTarget::Node(report),
    };
    let mut response = HttpResponse::Ok();
    response.content_type(match report {
        NodeReport::Summary => "application/json",
        _ => prometheus::TEXT_FORMAT,
    });
    let Some(local_node) = local_node else {
        // The other node may be a worker, so its text has no limit and must not be collected here.
        let reservation = context.budget.reserve_stream()?;
        let output = ask(&context.state.streams, message).await??;
        let pieces = stream::unfold((output, reservation), |(mut output, reservation)| async {
            let piece = next_piece(&mut output).await.transpose()?;
            let piece = piece.map_err(|status| std::io::Error::other(status.message));
            Some((piece, (output, reservation)))
        });
        return Ok(response.streaming(pieces));
    };
    let _seat = context.admit_heavy(Heavy::Report(report.path())).await?;
    let mut output = ask(&local_node.agent, ConnectStream(message)).await??;
    let mut text = Vec::new();
    while let Some(piece) = next_piece(&mut output).await? {
        text.extend_from_slice(&piece);
    }
    Ok(response.body(context.budget.hold_text(text)?))
}

/// The next piece of a report; `None` at its end.
async fn next_piece(output: &mut Exec) -> Result<Option<bytes::Bytes>, Status> {
    match output.output.recv().await {
        Some(ExecOutput::Stdout(piece)) => Ok(Some(piece)),
        Some(ExecOutput::Ended(Ok(_))) => Ok(None),
        Some(ExecOutput::Ended(Err(error))) => Err(Status::unavailable(error.to_string())),
        Some(ExecOutput::Stderr(_)) | None => Err(Status::unavailable("the report broke off")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_spelled_as_in_a_node() {
        for (host, address, port) in [
            ("10.0.0.1:6443", "10.0.0.1", 6443),
            ("[fd00:0::1]:6443", "fd00::1", 6443),
            ("[fd00::1]", "fd00::1", 443),
            ("Spot-1", "spot-1", 443),
        ] {
            assert_eq!(parse_host(host), Some((address.to_owned(), port)));
        }
        assert_eq!(parse_host("n1:x"), None);
    }
}
