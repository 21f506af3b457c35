//! Removes hop-by-hop headers, and rewrites a request's headers for the backend. Headers for visitors are added in `forward.rs`.

use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use kagero_http_client::header_value;

use super::Client;
use crate::http1::tokens;

/// Headers that apply to a single connection, and so must not be forwarded (RFC 9110, 7.6.1).
static HOP_BY_HOP: [HeaderName; 8] = [
    header::CONNECTION,
    header::PROXY_AUTHENTICATE,
    header::PROXY_AUTHORIZATION,
    header::TE,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
];
/// Headers that describe the client to the backend. Values sent by the client are dropped, because they can be forged.
const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");
/// Headers that backends and authentication servers trust because they expect a proxy to set them. Clients must not
/// set these headers. `proxy` is in the list because CGI turns it into the variable `HTTP_PROXY`.
const PROXY_HEADERS: [&str; 16] = [
    "forwarded",
    "proxy",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-method",
    "x-forwarded-port",
    "x-forwarded-prefix",
    "x-forwarded-proto",
    "x-forwarded-scheme",
    "x-forwarded-ssl",
    "x-forwarded-uri",
    "x-original-forwarded-for",
    "x-original-url",
    "x-real-ip",
    "x-rewrite-url",
    "x-scheme",
];

/// Removes the headers that apply to a single connection.
pub(super) fn remove_hop_by_hop(headers: &mut HeaderMap) {
    let listed = tokens(headers, &header::CONNECTION);
    let listed = listed.filter(|name| !name.eq_ignore_ascii_case(b"keep-alive"));
    let listed = listed.filter_map(|name| HeaderName::from_bytes(name).ok());
    for name in listed.collect::<Vec<_>>() {
        headers.remove(name);
    }
    while let Some(name) = headers
        .keys()
        .find(|name| HOP_BY_HOP.contains(name))
        .cloned()
    {
        headers.remove(name);
    }
}

/// Removes the headers in `names`, including spellings with `_` instead of `-`, which many backends treat as the same
/// header.
pub(crate) fn remove_headers_in_any_spelling(headers: &mut HeaderMap, names: &[&str]) {
    let is_same_byte =
        |(sent, expected): (u8, u8)| sent == expected || (sent, expected) == (b'_', b'-');
    let is_listed = |sent: &str| {
        let mut names = names.iter();
        names.any(|name| {
            name.len() == sent.len() && sent.bytes().zip(name.bytes()).all(is_same_byte)
        })
    };
    let matching_names = headers.keys().filter(|sent| is_listed(sent.as_str()));
    let matching_names: Vec<HeaderName> = matching_names.cloned().collect();
    for name in matching_names {
        headers.remove(name);
    }
}

/// Joins all `Cookie` headers. In HTTP/2 browsers send one header per cookie, but backends expect a single header
/// (RFC 9113, 8.2.3).
fn join_cookies(headers: &mut HeaderMap) {
    if headers.get_all(header::COOKIE).iter().count() < 2 {
        return;
    }
    let cookies = headers.get_all(header::COOKIE).iter();
    let cookies: Vec<&[u8]> = cookies.map(HeaderValue::as_bytes).collect();
    let line = cookies.join(&b"; "[..]);
    if let Ok(line) = HeaderValue::from_bytes(&line) {
        headers.insert(header::COOKIE, line);
    }
}

pub(crate) fn rewrite_headers_for_backend(
    headers: &mut HeaderMap,
    host: &str,
    upgrade: Option<HeaderValue>,
    client: Client,
) {
    remove_hop_by_hop(headers);
    remove_headers_in_any_spelling(headers, &PROXY_HEADERS);
    join_cookies(headers);
    // This proxy sends `100 Continue` itself, when it starts to read the body.
    headers.remove(header::EXPECT);
    if let Some(protocol) = upgrade {
        headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
        headers.insert(header::UPGRADE, protocol);
    }
    let address = header_value(client.address.to_canonical().to_string());
    let address = address.expect("an IP address is always a valid header value");
    headers.insert(FORWARDED_FOR, address.clone());
    headers.insert(REAL_IP, address);
    let scheme = if client.is_tls { "https" } else { "http" };
    headers.insert(FORWARDED_PROTO, HeaderValue::from_static(scheme));
    headers.insert(FORWARDED_PORT, client.port.into());
    if let Ok(host) = header_value(host) {
        headers.insert(FORWARDED_HOST, host.clone());
        headers.insert(header::HOST, host);
    }
}
