//! Upgrades a client's connection to another protocol: WebSocket, or SPDY for older clients.
//!
//! A handler responds with 101 and stores a callback in [`Upgrade`]. `server.rs` then takes the connection from hyper
//! and passes the connection to the callback.

use std::cell::RefCell;
use std::future::Future;
use std::rc::Rc;
use std::time::Duration;

use actix_web::HttpResponse;
use actix_web::http::StatusCode;
use actix_web::http::header::{self, HeaderMap, HeaderValue};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use futures::future::LocalBoxFuture;
use kagero_interfaces::network::BoxStream;
use kagero_resource::Status;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

/// How often the server sends a heartbeat to the client. kubectl gives up after 60 s without a heartbeat or an answer
/// to its pings. The server cannot always answer pings: it stops reading the connection while a command that runs
/// through `exec` does not read its input.
pub(crate) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);
/// How long a client may take to close its side of the connection.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The constant that is hashed with the client's key in the WebSocket handshake (RFC 6455, 1.3).
const WEBSOCKET_GUID: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
/// The header in which a SPDY client offers its subprotocols.
const STREAM_PROTOCOL_HEADER: &str = "X-Stream-Protocol-Version";

/// A browser cannot set a WebSocket's headers, so it sends its token as a subprotocol with this prefix.
const TOKEN_PROTOCOL_PREFIX: &str = "base64url.bearer.authorization.k8s.io.";

type OnUpgrade = Box<dyn FnOnce(BoxStream) -> LocalBoxFuture<'static, ()>>;

/// Holds the callback that takes over a connection after the current request. The connection's task and the request
/// handlers share this value.
#[derive(Clone, Default)]
pub(crate) struct Upgrade(Rc<RefCell<Option<OnUpgrade>>>);

/// The protocol that a client wants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum UpgradeRequest {
    /// WebSocket with one of the `offered` subprotocols. `accept_header` is the response's `Sec-WebSocket-Accept`.
    WebSocket {
        offered: Vec<String>,
        accept_header: String,
    },
    /// SPDY/3.1 with one of the `offered` subprotocols.
    Spdy { offered: Vec<String> },
}

impl UpgradeRequest {
    /// Parses a request's headers. Returns `None` if the request does not ask for another protocol.
    pub(crate) fn of(headers: &HeaderMap) -> Option<Self> {
        let header_tokens = |name: header::HeaderName| {
            let values = headers
                .get_all(name)
                .filter_map(|value| value.to_str().ok());
            let tokens = values.flat_map(|value| value.split(','));
            let tokens = tokens.map(|token| token.trim().to_owned());
            tokens.filter(|token| !token.is_empty()).collect::<Vec<_>>()
        };
        let has_token = |name: header::HeaderName, token: &str| {
            let mut tokens = header_tokens(name).into_iter();
            tokens.any(|other| other.eq_ignore_ascii_case(token))
        };
        if !has_token(header::CONNECTION, "upgrade") {
            return None;
        }
        if has_token(header::UPGRADE, "SPDY/3.1") {
            let name = header::HeaderName::from_bytes(STREAM_PROTOCOL_HEADER.as_bytes()).ok()?;
            return Some(Self::Spdy {
                offered: header_tokens(name),
            });
        }
        let key = headers.get(header::SEC_WEBSOCKET_KEY);
        let key = key.and_then(|key| key.to_str().ok()).unwrap_or_default();
        if !has_token(header::UPGRADE, "websocket") || key.is_empty() {
            return None;
        }
        let accept_hash = digest(
            &SHA1_FOR_LEGACY_USE_ONLY,
            format!("{key}{WEBSOCKET_GUID}").as_bytes(),
        );
        Some(Self::WebSocket {
            offered: header_tokens(header::SEC_WEBSOCKET_PROTOCOL),
            accept_header: STANDARD.encode(accept_hash),
        })
    }

    /// Chooses the first subprotocol that the client offers and that is in `supported`. If the client offers none,
    /// chooses the last entry of `supported`.
    pub(crate) fn choose<'a>(&self, supported: &[&'a str]) -> Result<&'a str, Status> {
        let (Self::WebSocket { offered, .. } | Self::Spdy { offered }) = self;
        if offered.is_empty() {
            return Ok(supported.last().copied().unwrap_or_default());
        }
        let mut common_protocols = offered
            .iter()
            .filter_map(|offer| supported.iter().find(|name| *name == offer));
        common_protocols.next().copied().ok_or_else(|| {
            let (offered, supported) = (offered.join(", "), supported.join(", "));
            Status::bad_request(format!(
                "unable to upgrade: unable to negotiate protocol: client supports [{offered}], server accepts [{supported}]"
            ))
        })
    }

    /// The subprotocol that the client prefers; "" if it names none.
    pub(crate) fn first_offer(&self) -> &str {
        let (Self::WebSocket { offered, .. } | Self::Spdy { offered }) = self;
        offered.first().map_or("", String::as_str)
    }

    /// Whether the client asked for this protocol by name.
    fn has_offered(&self, protocol: &str) -> bool {
        let (Self::WebSocket { offered, .. } | Self::Spdy { offered }) = self;
        offered.iter().any(|offer| offer == protocol)
    }
}

impl Upgrade {
    /// Builds the response that switches to `protocol`. `on_upgrade` receives the connection afterwards.
    pub(crate) fn accept<F: Future<Output = ()> + 'static>(
        &self,
        request: &UpgradeRequest,
        protocol: &str,
        on_upgrade: impl FnOnce(BoxStream) -> F + 'static,
    ) -> HttpResponse {
        self.0
            .replace(Some(Box::new(move |stream| Box::pin(on_upgrade(stream)))));
        let mut response = HttpResponse::build(StatusCode::SWITCHING_PROTOCOLS);
        response.insert_header((header::CONNECTION, "Upgrade"));
        match request {
            UpgradeRequest::WebSocket { accept_header, .. } => {
                response.insert_header((header::UPGRADE, "websocket"));
                response.insert_header((header::SEC_WEBSOCKET_ACCEPT, accept_header.as_str()));
                if request.has_offered(protocol) {
                    response.insert_header((header::SEC_WEBSOCKET_PROTOCOL, protocol));
                }
            }
            UpgradeRequest::Spdy { .. } => {
                response.insert_header((header::UPGRADE, "SPDY/3.1"));
                response.insert_header((STREAM_PROTOCOL_HEADER, protocol));
            }
        }
        response.finish()
    }

    /// Like [`Self::accept`], for a protocol of Kagero's own.
    pub(crate) fn switch_to<F: Future<Output = ()> + 'static>(
        &self,
        protocol: &'static str,
        on_upgrade: impl FnOnce(BoxStream) -> F + 'static,
    ) -> HttpResponse {
        self.0
            .replace(Some(Box::new(move |stream| Box::pin(on_upgrade(stream)))));
        HttpResponse::build(StatusCode::SWITCHING_PROTOCOLS)
            .insert_header((header::CONNECTION, "Upgrade"))
            .insert_header((header::UPGRADE, protocol))
            .finish()
    }

    /// Makes the upgraded connection close when `close_signal` completes, and returns `None`. If no handler has
    /// accepted an upgrade, gives `close_signal` back to the caller.
    pub(crate) fn close_when(
        &self,
        close_signal: LocalBoxFuture<'static, ()>,
    ) -> Option<LocalBoxFuture<'static, ()>> {
        let Some(on_upgrade) = self.0.take() else {
            return Some(close_signal);
        };
        let run_until_signal = move |stream| -> LocalBoxFuture<'static, ()> {
            Box::pin(async move {
                tokio::select! {
                    () = on_upgrade(stream) => {}
                    () = close_signal => {}
                }
            })
        };
        self.0.replace(Some(Box::new(run_until_signal)));
        None
    }

    /// Takes the callback that will use the connection, if a handler has accepted an upgrade.
    pub(crate) fn take(&self) -> Option<OnUpgrade> {
        self.0.take()
    }
}

/// Moves a token from the subprotocols to the header `Authorization`, unless the request has that. So it is neither
/// confirmed as a subprotocol nor passed on to a pod.
pub(crate) fn move_token_from_protocols(headers: &mut HeaderMap) {
    if !headers.contains_key(header::SEC_WEBSOCKET_PROTOCOL) {
        return;
    }
    let Some(UpgradeRequest::WebSocket { offered, .. }) = UpgradeRequest::of(headers) else {
        return;
    };
    let (tokens, protocols): (Vec<_>, Vec<_>) = offered
        .into_iter()
        .partition(|offer| offer.starts_with(TOKEN_PROTOCOL_PREFIX));
    let Some(encoded) = tokens.first() else {
        return;
    };
    headers.remove(header::SEC_WEBSOCKET_PROTOCOL);
    if !protocols.is_empty()
        && let Ok(protocols) = HeaderValue::try_from(protocols.join(", "))
    {
        headers.insert(header::SEC_WEBSOCKET_PROTOCOL, protocols);
    }
    // A token that cannot be read is refused like a missing one.
    if !headers.contains_key(header::AUTHORIZATION)
        && let Ok(token) = URL_SAFE_NO_PAD.decode(&encoded[TOKEN_PROTOCOL_PREFIX.len()..])
        && let Ok(value) = HeaderValue::from_bytes(&[b"Bearer ", &*token].concat())
    {
        headers.insert(header::AUTHORIZATION, value);
    }
}

/// The error for a request that needs an upgrade but did not ask for one.
pub(crate) fn upgrade_required() -> Status {
    Status::bad_request("Upgrade request required")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&str, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            let name = header::HeaderName::from_bytes(name.as_bytes()).unwrap();
            headers.append(name, HeaderValue::from_str(value).unwrap());
        }
        headers
    }

    #[test]
    fn the_accept_header_matches_the_example_in_the_rfc() {
        let request_headers = headers(&[
            ("Connection", "keep-alive, Upgrade"),
            ("Upgrade", "websocket"),
            ("Sec-WebSocket-Key", "dGhlIHNhbXBsZSBub25jZQ=="),
            ("Sec-WebSocket-Protocol", "v9.x, v4.x"),
        ]);
        let request = UpgradeRequest::of(&request_headers).unwrap();
        let UpgradeRequest::WebSocket { accept_header, .. } = &request else {
            panic!("{request:?}")
        };
        assert_eq!(accept_header, "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
        assert_eq!(request.choose(&["v5.x", "v4.x", "x"]).unwrap(), "v4.x");
        assert_eq!(request.choose(&["v5.x"]).unwrap_err().code, 400);
        assert_eq!(
            UpgradeRequest::of(&headers(&[("Upgrade", "websocket")])),
            None
        );
    }

    #[test]
    fn a_token_among_the_subprotocols_becomes_the_authorization() {
        let mut headers = headers(&[
            ("Connection", "Upgrade"),
            ("Upgrade", "websocket"),
            ("Sec-WebSocket-Key", "a"),
            (
                "Sec-WebSocket-Protocol",
                "base64url.bearer.authorization.k8s.io.YS5i, v1",
            ),
        ]);
        move_token_from_protocols(&mut headers);
        assert_eq!(headers.get(header::AUTHORIZATION).unwrap(), "Bearer a.b");
        assert_eq!(headers.get(header::SEC_WEBSOCKET_PROTOCOL).unwrap(), "v1");
    }

    #[test]
    fn a_client_that_offers_no_protocol_gets_the_last_supported_one() {
        let request_headers = headers(&[("Connection", "upgrade"), ("Upgrade", "SPDY/3.1")]);
        let request = UpgradeRequest::of(&request_headers).unwrap();
        assert_eq!(request.choose(&["v2", "v1"]).unwrap(), "v1");
    }
}
