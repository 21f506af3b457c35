//! [`Upstream`]: the proxy's HTTP client for the endpoints of backends. It keeps connections open between requests.

use std::time::Duration;

use hyper::header::{self, HeaderValue};
use hyper::http::request::Parts;
use hyper::http::uri::PathAndQuery;
use hyper::{Method, Request, Response, Version};
use tokio::time::sleep;

use crate::bodies::{BoxedBody, ClientBody};
use crate::connector::{Connector, Spare, uri_at};
use crate::http1::client::{Http1Client, Http1Request};
use crate::http2::Limits;
use crate::http2::client::Http2Client;
use crate::send_error::SendError;
use crate::spawner::Spawner;
use crate::table::{AddressRanges, Protocol};

/// How long an unused connection is kept open.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// A request that may be sent to several endpoints in turn.
pub(crate) struct BackendRequest<'a> {
    parts: &'a Parts,
    target: &'a PathAndQuery,
    body: &'a ClientBody,
    is_tls: bool,
    /// Whether it does no harm if the request is carried out twice.
    pub(crate) is_repeatable: bool,
    /// `None` for HTTP/2.
    http1: Option<Http1Request>,
}

impl<'a> BackendRequest<'a> {
    pub(crate) fn new(
        protocol: Protocol,
        parts: &'a Parts,
        target: &'a PathAndQuery,
        body: &'a ClientBody,
    ) -> Self {
        let is_repeatable =
            body.is_empty() && matches!(parts.method, Method::GET | Method::HEAD | Method::OPTIONS);
        // HTTP/2 has no upgrades. A backend that offers WebSockets speaks HTTP/1 too.
        let is_http1 = matches!(protocol, Protocol::Http | Protocol::Https)
            || parts.headers.contains_key(header::UPGRADE);
        let http1 = is_http1.then(|| {
            let upload = (!body.is_empty()).then(|| body.upload());
            Http1Request::new(parts, target, upload, is_repeatable)
        });
        let is_tls = matches!(protocol, Protocol::Https | Protocol::Grpcs);
        Self {
            parts,
            target,
            body,
            is_tls,
            is_repeatable,
            http1,
        }
    }

    /// For a pod that an open connection would keep awake.
    pub(crate) fn keep_connection_briefly(&mut self) {
        if let Some(request) = &mut self.http1 {
            request.keeps_connection_briefly = true;
        }
    }

    /// Prepares another attempt after `error`. Returns false if that is not safe, or if a part of the body is gone.
    pub(crate) fn prepare_retry(&mut self, error: &SendError) -> bool {
        (error.is_unsent() || self.is_repeatable)
            && self
                .http1
                .as_mut()
                .map_or_else(|| self.body.is_unread(), Http1Request::rewind)
    }
}

/// Sends requests to endpoints.
#[derive(Debug)]
pub(crate) struct Upstream {
    http: Http1Client,
    https: Http1Client,
    http2: Http2Client,
    http2_connector: Connector,
}

impl Upstream {
    pub(crate) fn new(
        spawner: Spawner,
        limits: Limits,
        inside: &AddressRanges,
    ) -> Result<Self, rustls::Error> {
        let connector = Connector::new(Vec::new(), inside.clone())?;
        Ok(Self {
            http: Http1Client::new(connector.clone(), false),
            https: Http1Client::new(connector, true),
            http2: Http2Client::new(spawner, limits),
            http2_connector: Connector::new(vec![b"h2".to_vec()], inside.clone())?,
        })
    }

    /// Closes unused connections from time to time, and never returns.
    pub(crate) async fn close_idle_connections(&self) {
        let http2 = async {
            loop {
                sleep(IDLE_TIMEOUT).await;
                self.http2.close_idle(IDLE_TIMEOUT);
            }
        };
        tokio::select! {
            () = self.http.close_idle(IDLE_TIMEOUT) => {}
            () = self.https.close_idle(IDLE_TIMEOUT) => {}
            () = http2 => {}
        }
    }

    /// Whether the program at `endpoint` has ended.
    pub(crate) async fn stops_listening(&self, endpoint: &str) -> bool {
        self.http2_connector.stops_listening(endpoint).await
    }

    /// Whether nothing answers at the address of `endpoint`.
    pub(crate) async fn is_unreachable(&self, endpoint: &str) -> bool {
        self.http2_connector.is_unreachable(endpoint).await
    }

    /// With HTTP/1, the request goes to `spare` if a connection to `endpoint` is slow to open, and that one is quicker.
    pub(crate) async fn send(
        &self,
        endpoint: &str,
        spare: Option<&Spare<'_>>,
        request: &mut BackendRequest<'_>,
    ) -> Result<Response<BoxedBody>, SendError> {
        let client = if request.is_tls {
            &self.https
        } else {
            &self.http
        };
        match &mut request.http1 {
            Some(request) => client.send(endpoint, spare, request).await,
            None => Box::pin(self.send_http2(endpoint, request)).await,
        }
    }

    async fn send_http2(
        &self,
        endpoint: &str,
        request: &BackendRequest<'_>,
    ) -> Result<Response<BoxedBody>, SendError> {
        let mut copy = Request::new(request.body.upload());
        let mut headers = request.parts.headers.clone();
        headers.insert(header::TE, HeaderValue::from_static("trailers"));
        let host = headers.remove(header::HOST).filter(|host| !host.is_empty());
        let host = host.as_ref().and_then(|host| host.to_str().ok());
        *copy.uri_mut() = uri_at(
            host.unwrap_or(endpoint),
            request.is_tls,
            request.target.clone(),
        )?;
        *copy.method_mut() = request.parts.method.clone();
        *copy.headers_mut() = headers;
        *copy.version_mut() = Version::HTTP_2;
        let connect = self.http2_connector.connect(endpoint, request.is_tls);
        self.http2.send(endpoint, copy, connect).await
    }
}
