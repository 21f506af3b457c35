//! [`Connector`]: opens connections to the endpoints of backends.
#![expect(
    clippy::disallowed_types,
    reason = "the proxy uses real sockets; simulated nodes have no Ingress"
)]

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::Uri;
use hyper::http::uri::PathAndQuery;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::{GaiResolver, Name};
use kagero_http_client::{WholeRecords, unverified_tls_config, with_tls_limit};
use rustls::pki_types::ServerName;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;
use tower_service::Service;

use crate::send_error::SendError;
use crate::table::AddressRanges;

/// The timeout for connecting to an endpoint. After the timeout, the next endpoint is tried. A working node answers
/// within milliseconds.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// After this time, a second endpoint is tried beside the first. RFC 8305 has the same for a server's addresses.
const SPARE_DELAY: Duration = Duration::from_millis(250);
/// How long the proxy waits for a reset after a backend has closed a connection. It comes within one round trip.
pub(crate) const RESET_TIMEOUT: Duration = Duration::from_millis(250);
/// The kernel probes a connection that is silent for this long, and ends it after as long again without an answer. So the
/// WebSockets of vanished phones and machines end.
pub(crate) const KEEP_ALIVE_TIME: Duration = Duration::from_secs(60);
pub(crate) const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);
pub(crate) const KEEP_ALIVE_PROBES: u32 = 4;

/// A connection to an endpoint, with or without TLS.
pub(crate) type BackendStream = Either<TcpStream, Box<TlsStream<WholeRecords<TcpStream>>>>;

/// The endpoint that gets a request if the first one is slow to connect.
pub(crate) struct Spare<'a> {
    pub(crate) endpoint: &'a str,
    is_used: AtomicBool,
}

impl<'a> Spare<'a> {
    pub(crate) fn new(endpoint: &'a str) -> Self {
        let is_used = AtomicBool::new(false);
        Self { endpoint, is_used }
    }

    pub(crate) fn is_used(&self) -> bool {
        self.is_used.load(Ordering::Relaxed)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Connector {
    tcp: HttpConnector<ExternalResolver>,
    tls: Arc<rustls::ClientConfig>,
}

impl Connector {
    /// The TLS handshake offers `protocols`. No name may lead to the addresses `inside`.
    pub(crate) fn new(
        protocols: Vec<Vec<u8>>,
        inside: AddressRanges,
    ) -> Result<Self, rustls::Error> {
        let mut tcp =
            HttpConnector::new_with_resolver(ExternalResolver(GaiResolver::new(), inside));
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_keepalive(Some(KEEP_ALIVE_TIME));
        tcp.set_keepalive_interval(Some(KEEP_ALIVE_INTERVAL));
        tcp.set_keepalive_retries(Some(KEEP_ALIVE_PROBES));
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        let mut tls = unverified_tls_config(None)?;
        tls.alpn_protocols = protocols;
        Ok(Self {
            tcp,
            tls: Arc::new(tls),
        })
    }

    pub(crate) async fn connect(
        &self,
        endpoint: &str,
        is_tls: bool,
    ) -> Result<BackendStream, SendError> {
        let uri = uri_at(endpoint, is_tls, PathAndQuery::from_static("/"))?;
        let host = uri.host().filter(|_| is_tls);
        let name = host.map(|host| ServerName::try_from(host.trim_matches(['[', ']']).to_owned()));
        let name = name.transpose().map_err(SendError::connect)?;
        let tcp = self.tcp.clone().call(uri).await;
        let tcp = tcp
            .map_err(|error| match cause_of(&error) {
                Some(io::ErrorKind::TimedOut) => SendError::Unanswered(error.to_string()),
                _ => SendError::connect(error),
            })?
            .into_inner();
        let Some(name) = name else {
            return Ok(Either::Left(tcp));
        };
        let handshake = TlsConnector::from(self.tls.clone()).connect(name, WholeRecords::new(tcp));
        // Its state is large, and most connections have no TLS.
        match Box::pin(handshake).await {
            Ok(tls) => Ok(Either::Right(Box::new(tls))),
            Err(error) => Err(SendError::Handshake(with_tls_limit(error).to_string())),
        }
    }

    /// Connects to `endpoint`. If that is slow, also to `spare`. Returns the first connection with its endpoint, or else
    /// the error of `endpoint`.
    pub(crate) async fn connect_either<'a>(
        &self,
        endpoint: &'a str,
        spare: Option<&Spare<'a>>,
        is_tls: bool,
    ) -> Result<(BackendStream, &'a str), SendError> {
        let open = |endpoint: &'a str| async move {
            Ok((self.connect(endpoint, is_tls).await?, endpoint))
        };
        let mut first = pin!(open(endpoint));
        let Some(spare) = spare else {
            return first.await;
        };
        if let Ok(result) = timeout(SPARE_DELAY, &mut first).await {
            return result;
        }
        tokio::select! {
            biased;
            result = first => result,
            Ok(second) = open(spare.endpoint) => {
                spare.is_used.store(true, Ordering::Relaxed);
                Ok(second)
            }
        }
    }

    /// Whether an endpoint refuses connections, at once or in a moment. One that is only slow still listens.
    pub(crate) async fn stops_listening(&self, endpoint: &str) -> bool {
        let Ok(uri) = uri_at(endpoint, false, PathAndQuery::from_static("/")) else {
            return false;
        };
        let mut attempt = self.tcp.clone().call(uri.clone()).await;
        // A program may close its listener last. That resets the connections that it has not accepted.
        if let Ok(probe) = &attempt
            && timeout(RESET_TIMEOUT, probe.inner().ready(Interest::ERROR))
                .await
                .is_ok()
        {
            attempt = self.tcp.clone().call(uri).await;
        }
        attempt.is_err_and(|error| is_refusal(&error))
    }

    /// Whether an endpoint neither takes nor refuses a connection.
    pub(crate) async fn is_unreachable(&self, endpoint: &str) -> bool {
        let Ok(uri) = uri_at(endpoint, false, PathAndQuery::from_static("/")) else {
            return false;
        };
        let attempt = self.tcp.clone().call(uri).await;
        attempt.is_err_and(|error| !is_refusal(&error))
    }
}

fn cause_of(error: &dyn std::error::Error) -> Option<io::ErrorKind> {
    error.source()?.downcast_ref().map(io::Error::kind)
}

fn is_refusal(error: &dyn std::error::Error) -> bool {
    matches!(
        cause_of(error),
        Some(io::ErrorKind::ConnectionRefused | io::ErrorKind::ConnectionReset)
    )
}

/// Builds a URI from parts. In a concatenated string, a path like `@127.0.0.1/` would name another server.
pub(crate) fn uri_at(endpoint: &str, is_tls: bool, target: PathAndQuery) -> Result<Uri, SendError> {
    let uri = Uri::builder().scheme(if is_tls { "https" } else { "http" });
    let uri = uri.authority(endpoint).path_and_query(target);
    uri.build().map_err(SendError::connect)
}

pub(crate) fn socket_of(stream: &BackendStream) -> &TcpStream {
    match stream {
        Either::Left(plain) => plain,
        Either::Right(tls) => tls.get_ref().0.get_ref(),
    }
}

/// Resolves names of servers outside the cluster with the operating system's resolver. Keeps only the addresses for
/// which [`is_remote_address`] is true. Otherwise an Ingress could expose services that are meant for local programs,
/// such as the cloud's metadata service. It also drops the cluster's own addresses, which may be another namespace's.
#[derive(Clone, Debug)]
struct ExternalResolver(GaiResolver, AddressRanges);

impl Service<Name> for ExternalResolver {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, name: Name) -> Self::Future {
        let (addresses, inside) = (self.0.call(name), self.1.clone());
        Box::pin(async move {
            let addresses = addresses.await?.filter(|address| {
                is_remote_address(address.ip()) && !inside.contains(address.ip())
            });
            let addresses: Vec<_> = addresses.collect();
            if addresses.is_empty() {
                return Err(io::Error::other(
                    "the name leads to this machine itself, or into the cluster",
                ));
            }
            Ok(addresses.into_iter())
        })
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_name_may_not_lead_into_the_cluster() {
        // The system's resolver reads this number as 10.42.0.5, and asks no server.
        for (inside, is_allowed) in [("10.42.0.0/16", false), ("10.43.0.0/16", true)] {
            let mut resolver =
                ExternalResolver(GaiResolver::new(), AddressRanges::parse(inside).unwrap());
            assert_eq!(
                resolver.call("170524677".parse().unwrap()).await.is_ok(),
                is_allowed
            );
        }
    }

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
