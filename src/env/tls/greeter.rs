//! [`Greeter`]: a listener that shakes hands with many clients at once, and returns those that have finished.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use futures::StreamExt;
use futures::future::LocalBoxFuture;
use futures::stream::FuturesUnordered;
use kagero_trust::Authorities;
use rustls::ServerConfig;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use super::first_byte::FirstByte;
use super::recheck::Recheck;
use crate::env::network::{BoxStream, Certificate, Listener, Remote, Speaker};

/// How long a handshake may take.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Handshakes at once. Further clients wait in the kernel's queue.
const HANDSHAKES_MAX: usize = 256;
/// Handshakes at once with one address, so that one that never finishes any does not keep the others out.
const HANDSHAKES_OF_ONE_MAX: usize = HANDSHAKES_MAX / 4;
/// The first byte of a TLS connection: a handshake's record.
const HANDSHAKE: u8 = 0x16;
/// How much of a request in plain HTTP is read before it is answered. If it were not read, the answer might be lost.
const REQUEST_READ_BYTES: usize = 4_096;

/// What a handshake gives: the stream in it, and who the client is: a user with this certificate, or a node.
type Greeted = io::Result<(BoxStream, Option<Rc<Certificate>>, Speaker)>;
/// Shakes hands with one client.
pub(super) type Greeting = Rc<dyn Fn(BoxStream) -> LocalBoxFuture<'static, Greeted>>;

/// A listener over another one.
pub(super) struct Greeter {
    listener: Box<dyn Listener>,
    greeting: Greeting,
    unfinished: FuturesUnordered<LocalBoxFuture<'static, (SocketAddr, Greeted)>>,
    /// How many are unfinished for each address.
    addresses: BTreeMap<IpAddr, usize>,
}

impl Greeter {
    pub(super) fn new(listener: Box<dyn Listener>, greeting: Greeting) -> Self {
        Self {
            listener,
            greeting,
            unfinished: FuturesUnordered::new(),
            addresses: BTreeMap::new(),
        }
    }

    fn begin(&mut self, stream: BoxStream, address: SocketAddr) {
        let of_one = self.addresses.entry(address.ip()).or_default();
        if *of_one >= HANDSHAKES_OF_ONE_MAX {
            tracing::debug!(%address, "closed a connection: its machine has {HANDSHAKES_OF_ONE_MAX} unfinished handshakes");
            return;
        }
        *of_one += 1;
        let greeted = (self.greeting)(stream);
        self.unfinished.push(Box::pin(async move {
            let greeted = timeout(HANDSHAKE_TIMEOUT, greeted).await;
            (
                address,
                greeted.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())),
            )
        }));
    }

    fn end(&mut self, address: IpAddr) {
        if let Some(left) = self.addresses.get_mut(&address) {
            *left -= 1;
            if *left == 0 {
                self.addresses.remove(&address);
            }
        }
    }
}

#[async_trait(?Send)]
impl Listener for Greeter {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    async fn accept(&mut self) -> io::Result<(BoxStream, Remote)> {
        loop {
            tokio::select! {
                Some((address, greeted)) = self.unfinished.next(), if !self.unfinished.is_empty() => {
                    self.end(address.ip());
                    match greeted {
                        Ok((stream, certificate, speaker)) => return Ok((stream, Remote { address, certificate, speaker })),
                        Err(error) => tracing::debug!(%address, %error, "a client did not finish its handshake"),
                    }
                }
                arrived = self.listener.accept(), if self.unfinished.len() < HANDSHAKES_MAX => {
                    let (stream, Remote { address, .. }) = arrived?;
                    self.begin(stream, address);
                }
            }
        }
    }
}

/// Shakes hands with a client of the API.
pub(super) async fn greet_client(
    mut stream: BoxStream,
    config: Arc<ServerConfig>,
    authorities: Rc<Authorities>,
    now: SystemTime,
    recheck: Recheck,
) -> Greeted {
    let first = stream.read_u8().await?;
    if first != HANDSHAKE {
        refuse_plain(stream).await?;
        return Err(io::Error::other("it speaks plain HTTP"));
    }
    let stream = TlsAcceptor::from(config)
        .accept(FirstByte::new(first, stream))
        .await?;
    let certificates = stream.get_ref().1.peer_certificates();
    let certificate = certificates.and_then(<[_]>::first);
    let certificate = certificate.map(|der| Rc::new(authorities.judge(der, now)));
    let stream: BoxStream = match &certificate {
        Some(shown) if shown.problem.is_none() => recheck.guard(stream),
        _ => Box::new(stream),
    };
    Ok((stream, certificate, Speaker::Stranger))
}

/// Tells a client without TLS what to do, in the form that kubectl shows.
async fn refuse_plain(mut stream: BoxStream) -> io::Result<()> {
    const STATUS: &str = concat!(
        r#"{"kind":"Status","apiVersion":"v1","metadata":{},"status":"Failure","reason":"BadRequest","code":400,"#,
        r#""message":"this API speaks https, not http: use a kubeconfig that `kagero kubeconfig` made, or --secret FILE"}"#,
        "\n"
    );
    let mut read = vec![0; REQUEST_READ_BYTES];
    let bytes = stream.read(&mut read).await?;
    tracing::debug!(bytes, "told a client in plain HTTP to use TLS");
    let answer = format!(
        "HTTP/1.1 400 Bad Request\r\nContent-Type: application/json\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{STATUS}",
        STATUS.len()
    );
    stream.write_all(answer.as_bytes()).await?;
    stream.shutdown().await
}
