//! Finds the visitor behind a trusted proxy, such as a load balancer or a tunnel, from that proxy's headers.

use std::net::{IpAddr, SocketAddr};

use hyper::header::{HeaderMap, HeaderName, HeaderValue};

use super::Client;
use crate::table::Table;

/// The client as the first trusted proxy saw it. What the headers do not tell stays as in `proxy`.
pub(super) fn visitor_behind(proxy: Client, request: &HeaderMap, table: &Table) -> Client {
    let mut visitor = proxy;
    // Each proxy appends the address of its client. So all items left of the last untrusted one may be forged.
    let lines = request.get_all("x-forwarded-for").into_iter().rev();
    let items = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
    for address in items.map_while(parse_address) {
        visitor.address = address;
        if !table.is_trusted_proxy(address) {
            break;
        }
    }
    if let Some(is_tls) = claims_tls(request) {
        (visitor.is_tls, visitor.port) = (is_tls, if is_tls { 443 } else { 80 });
    }
    let port = first_item(request, "x-forwarded-port").and_then(|port| port.parse().ok());
    visitor.port = port.unwrap_or(visitor.port);
    visitor
}

/// Whether `X-Forwarded-Proto` says that the visitor uses TLS. `None` without that header.
pub(super) fn claims_tls(request: &HeaderMap) -> Option<bool> {
    let scheme = first_item(request, "x-forwarded-proto")?;
    Some(scheme.eq_ignore_ascii_case("https") || scheme.eq_ignore_ascii_case("wss"))
}

/// What else the backend learns from a trusted proxy. Many proxies pass on a visitor's own `X-Forwarded-Host`, so
/// neither routing nor authentication may use it.
pub(super) fn passed_on_headers(
    request: &HeaderMap,
) -> impl Iterator<Item = (HeaderName, HeaderValue)> {
    let names = [
        ("x-forwarded-host", "x-forwarded-host"),
        ("x-forwarded-for", "x-original-forwarded-for"),
    ];
    names
        .into_iter()
        .filter_map(|(from, to)| Some((HeaderName::from_static(to), request.get(from)?.clone())))
}

fn first_item<'a>(request: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let list = request.get(name)?.to_str().ok()?;
    list.split(',').next().map(str::trim)
}

/// Some proxies add the client's port.
fn parse_address(item: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(item).ok()?.trim();
    let with_port = text.parse().map(|address: SocketAddr| address.ip());
    with_port
        .or_else(|_| text.trim_matches(['[', ']']).parse())
        .ok()
}
