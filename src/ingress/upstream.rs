//! [`Upstream`]: the proxy's HTTP client for the endpoints of backends. It keeps connections open between requests.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::{Request, Response};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::{GaiResolver, Name};
use hyper_util::rt::{TokioIo, TokioTimer};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, ring, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::sleep;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tower_service::Service;

use crate::bodies::{BoxedBody, Upload, boxed};
use crate::http2::MemoryCheck;
use crate::http2::client::Http2Client;
use crate::send_error::SendError;
use crate::spawner::Spawner;
use crate::table::Protocol;

/// The timeout for connecting to an endpoint. After the timeout, the next endpoint is tried. A working node answers
/// within milliseconds.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long an unused connection is kept open.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// How many unused connections are kept for each endpoint.
const IDLE_PER_ENDPOINT_MAX: usize = 64;
/// The size of the read buffer for a backend, in bytes. It also limits the size of a response head. With hyper's
/// default of 400 KB, the proxy would hold 1.3 MB for each response that its client does not read.
const READ_BUFFER_BYTES: usize = 64 << 10;

type Connector = HttpsConnector<HttpConnector<ExternalResolver>>;

/// Sends requests to endpoints.
#[derive(Debug)]
pub(crate) struct Upstream {
    http1: Client<Connector, Upload>,
    http2: Http2Client,
    http2_connector: Connector,
}

/// Resolves names of servers outside the cluster with the operating system's resolver. Keeps only the addresses for
/// which [`is_remote_address`] is true. Otherwise an Ingress could expose services that are meant for local programs,
/// such as the cloud's metadata service.
#[derive(Clone, Debug)]
struct ExternalResolver(GaiResolver);

impl Service<Name> for ExternalResolver {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, name: Name) -> Self::Future {
        let addresses = self.0.call(name);
        Box::pin(async move {
            let addresses = addresses
                .await?
                .filter(|address| is_remote_address(address.ip()));
            let addresses: Vec<_> = addresses.collect();
            if addresses.is_empty() {
                return Err(io::Error::other("the name leads to this machine itself"));
            }
            Ok(addresses.into_iter())
        })
    }
}

/// Whether a text has only the characters of a host name or of an IPv4 address. True for an empty text.
pub fn has_only_host_characters(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    text.bytes().all(is_allowed)
}

/// Whether an address may belong to another machine. The metadata services of clouds count as local.
pub fn is_remote_address(address: IpAddr) -> bool {
    let address = address.to_canonical();
    let is_link_local_or_metadata = match address {
        // Azure has a second metadata service at a public address.
        IpAddr::V4(address) => address.is_link_local() || address.octets() == [168, 63, 129, 16],
        IpAddr::V6(address) => {
            // These are the IPv6 addresses of the metadata services of AWS and Google. The IPv4 case above already
            // covers their IPv4 addresses, which are link-local.
            let is_metadata_service = matches!(
                address.segments(),
                [0xfd00, 0xec2, .., 0x254] | [0xfd20, 0xce, .., 0x254]
            );
            address.is_unicast_link_local() || is_metadata_service
        }
    };
    !(is_link_local_or_metadata
        || address.is_loopback()
        || address.is_unspecified()
        || address.is_multicast())
}

impl Upstream {
    pub(crate) fn new(spawner: Spawner, memory: MemoryCheck) -> Result<Self, rustls::Error> {
        let mut tcp_connector =
            HttpConnector::new_with_resolver(ExternalResolver(GaiResolver::new()));
        tcp_connector.enforce_http(false);
        tcp_connector.set_nodelay(true);
        tcp_connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
        let tls = unverified_tls_config(None)?;
        let connector = || {
            let connector = HttpsConnectorBuilder::new().with_tls_config(tls.clone());
            connector.https_or_http()
        };
        let mut builder = Client::builder(spawner);
        builder
            .timer(TokioTimer::new())
            .pool_timer(TokioTimer::new())
            .http1_max_buf_size(READ_BUFFER_BYTES)
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(IDLE_PER_ENDPOINT_MAX);
        let http1 = builder.build(
            connector()
                .enable_http1()
                .wrap_connector(tcp_connector.clone()),
        );
        Ok(Self {
            http1,
            http2: Http2Client::new(spawner, memory),
            http2_connector: connector().enable_http2().wrap_connector(tcp_connector),
        })
    }

    /// Closes unused HTTP/2 connections from time to time, and never returns. hyper closes those of HTTP/1 by itself.
    pub(crate) async fn close_idle_connections(&self) {
        loop {
            sleep(IDLE_TIMEOUT).await;
            self.http2.close_idle(IDLE_TIMEOUT);
        }
    }

    /// Sends a request to the endpoint in its URI.
    pub(crate) async fn send(
        &self,
        protocol: Protocol,
        request: Request<Upload>,
    ) -> Result<Response<BoxedBody>, SendError> {
        match protocol {
            Protocol::Http | Protocol::Https => match self.http1.request(request).await {
                Ok(response) => Ok(response.map(boxed)),
                Err(error) if error.is_connect() => Err(SendError::connect(error)),
                Err(error) => Err(SendError::no_response(error)),
            },
            Protocol::Grpc | Protocol::Grpcs => {
                let uri = request.uri().clone();
                let connect = async {
                    let stream = self.http2_connector.clone().call(uri).await;
                    stream.map(TokioIo::new).map_err(SendError::connect)
                };
                self.http2.send(request, connect).await
            }
        }
    }
}

/// A client certificate with its chain, and its private key.
pub type ClientIdentity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// Starts TLS on a connection to a pod and accepts any certificate. Presents `client_identity`, if there is one.
pub async fn connect_tls_unverified<S>(
    stream: S,
    client_identity: Option<ClientIdentity>,
) -> io::Result<TlsStream<S>>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let tls = unverified_tls_config(client_identity).map_err(io::Error::other)?;
    let name = ServerName::try_from("pod.invalid").map_err(io::Error::other)?;
    TlsConnector::from(Arc::new(tls))
        .connect(name, stream)
        .await
}

/// The TLS settings of a client that accepts any certificate. It presents `client_identity`, if there is one.
pub fn unverified_tls_config(
    client_identity: Option<ClientIdentity>,
) -> Result<ClientConfig, rustls::Error> {
    let provider = Arc::new(ring::default_provider());
    let tls = ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AcceptAnyCertificate(provider)));
    match client_identity {
        Some((chain, key)) => tls.with_client_auth_cert(chain, key),
        None => Ok(tls.with_no_client_auth()),
    }
}

/// Accepts every certificate. Programs in pods usually have self-signed certificates, which the proxy cannot verify.
#[derive(Debug)]
pub(crate) struct AcceptAnyCertificate(pub(crate) Arc<CryptoProvider>);

impl ServerCertVerifier for AcceptAnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.0.signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signed, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.0.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signed, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_and_metadata_addresses_are_not_remote() {
        for (address, expected) in [
            ("93.184.216.34", true),
            ("192.168.1.7", true),
            ("2001:db8::1", true),
            ("127.0.0.53", false),
            ("::ffff:127.0.0.1", false),
            ("169.254.169.254", false),
            ("168.63.129.16", false),
            ("0.0.0.0", false),
            ("::1", false),
            ("fe80::1", false),
            ("fd00:ec2::254", false),
        ] {
            assert_eq!(
                is_remote_address(address.parse().unwrap()),
                expected,
                "{address}"
            );
        }
    }
}
