//! Makes the HTTP clients. Those that connect by themselves follow a [`ProxyRule`]. The others get a connection from
//! their caller, as to a pod or a webhook, and know no proxy.
#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the one place that makes clients"
)]

use std::error::Error;
use std::ops::Deref;

use hyper::body::Body;
use hyper::client::conn::http1::{Builder, Connection, SendRequest};
use hyper_util::rt::TokioIo;
use reqwest::redirect::Policy;
use reqwest::{ClientBuilder, Proxy};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::ProxyRule;
use crate::proxy::with_remote_names;

/// Holds what [`client_builder`] has built. Clippy cannot forbid one type's `Default`, so it forbids naming reqwest's
/// client and its builder at all.
#[derive(Clone, Debug)]
pub struct Client(reqwest::Client);

impl Client {
    /// Finishes a client.
    pub fn build(builder: ClientBuilder) -> reqwest::Result<Self> {
        builder.build().map(Self)
    }
}

impl Deref for Client {
    type Target = reqwest::Client;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

/// Begins a client for servers outside the cluster. It follows no redirect: only the caller knows which hosts may get
/// its credentials.
pub fn client_builder(rule: ProxyRule) -> ClientBuilder {
    install_tls_provider();
    let proxy = Proxy::custom(move |url| {
        rule.proxy_url(&url.as_str().parse().ok()?)
            .map(with_remote_names)
    });
    ClientBuilder::new().proxy(proxy).redirect(Policy::none())
}

/// Starts HTTP/1 on a connection. `buffer_bytes_max` also limits a response's head; it is at least 8 KiB, and about
/// 400 KiB by default.
pub async fn http1_handshake<S, B>(
    stream: S,
    buffer_bytes_max: Option<usize>,
) -> hyper::Result<(SendRequest<B>, Connection<TokioIo<S>, B>)>
where
    S: AsyncRead + AsyncWrite + Unpin,
    B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + 'static,
{
    let mut builder = Builder::new();
    if let Some(bytes) = buffer_bytes_max {
        builder.max_buf_size(bytes);
    }
    builder.handshake(TokioIo::new(stream)).await
}

/// Begins an HTTP/2 client for one connection. With h2's defaults, the server could send 16 MB of headers, and any
/// number of pushed responses.
pub fn http2_builder(head_bytes_max: u32) -> h2::client::Builder {
    let mut builder = h2::client::Builder::new();
    builder
        .max_header_list_size(head_bytes_max)
        .enable_push(false);
    builder
}

/// Selects the TLS provider, which reqwest requires once per process.
pub(crate) fn install_tls_provider() {
    // An error means that a provider is installed already.
    let _ = crate::tls_provider().install_default();
}
