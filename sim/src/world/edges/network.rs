//! Simulated TCP between the world's hosts. A host's name is its address. To save the cost of TLS handshakes, every
//! connection counts as already authenticated: its other side is treated as a node that knows the cluster's secret, or
//! as an administrator. If real TLS is layered on top (`credentials.rs`), the certificates determine the identity
//! instead.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use async_trait::async_trait;
use kagero_interfaces::network::{BoxStream, Listener, Network, Remote};
use kagero_trust::ClusterSecret;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use turmoil::net::{TcpListener, TcpStream};

use super::{PauseSwitch, credentials};

/// The `(from, to)` pairs of hosts between which messages are dropped.
#[derive(Clone, Debug, Default)]
pub struct CutLinks(Rc<RefCell<BTreeSet<(String, String)>>>);

impl CutLinks {
    /// Cuts or repairs the direction from one host to another. Returns whether its state has changed.
    pub fn set(&self, from: &str, to: &str, is_cut: bool) -> bool {
        let pair = (from.to_owned(), to.to_owned());
        let mut pairs = self.0.borrow_mut();
        if is_cut {
            pairs.insert(pair)
        } else {
            pairs.remove(&pair)
        }
    }

    /// Whether messages from one host to another are dropped.
    pub fn is_cut(&self, from: &str, to: &str) -> bool {
        self.0.borrow().contains(&(from.to_owned(), to.to_owned()))
    }

    /// Whether either direction is cut.
    pub fn is_cut_between(&self, one: &str, other: &str) -> bool {
        self.is_cut(one, other) || self.is_cut(other, one)
    }
}

/// turmoil's network as one host sees it. While the host is paused, it neither sends nor receives data.
///
/// An attempt to connect over a cut link blocks forever, much as a real attempt to reach a vanished machine blocks for
/// minutes. turmoil itself would refuse the connection, which is unrealistic: only a running machine can refuse.
#[derive(Clone, Debug)]
pub struct SimNetwork {
    host: String,
    cut_links: CutLinks,
    pause_switch: PauseSwitch,
}

impl SimNetwork {
    /// The network of a host.
    pub fn new(host: &str, cut_links: CutLinks, pause_switch: PauseSwitch) -> Self {
        let host = host.to_owned();
        Self {
            host,
            cut_links,
            pause_switch,
        }
    }

    fn wrap_stream(&self, stream: TcpStream) -> BoxStream {
        let pause_switch = self.pause_switch.clone();
        Box::new(SimStream {
            stream,
            pause_switch,
        })
    }
}

struct SimListener {
    listener: TcpListener,
    network: SimNetwork,
}

#[async_trait(?Send)]
impl Network for SimNetwork {
    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        let address: SocketAddr = address
            .parse()
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        Ok(Box::new(SimListener {
            listener: TcpListener::bind(address).await?,
            network: self.clone(),
        }))
    }

    async fn connect(&self, address: &str) -> io::Result<BoxStream> {
        self.pause_switch.wait_while_paused().await;
        let to = address.rsplit_once(':').map_or(address, |(host, _)| host);
        match TcpStream::connect(address).await {
            Ok(stream) => Ok(self.wrap_stream(stream)),
            Err(_) if self.cut_links.is_cut_between(&self.host, to) => std::future::pending().await,
            Err(error) => Err(error),
        }
    }

    fn secret(&self) -> Option<ClusterSecret> {
        Some(credentials::SECRET.clone())
    }
}

#[async_trait(?Send)]
impl Listener for SimListener {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    async fn accept(&mut self) -> io::Result<(BoxStream, Remote)> {
        let (stream, peer) = self.listener.accept().await?;
        self.network.pause_switch.wait_while_paused().await;
        let remote = Remote {
            certificate: Some(Rc::new(credentials::administrator())),
            ..peer.into()
        };
        Ok((self.network.wrap_stream(stream), remote))
    }
}

/// turmoil's stream, except that an empty write sends nothing. turmoil would send an empty segment, which the receiver
/// interprets as the end of the stream (hyper does such a write after a request's body).
struct SimStream {
    stream: TcpStream,
    pause_switch: PauseSwitch,
}

impl AsyncRead for SimStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        std::task::ready!(self.pause_switch.poll_resumed(cx));
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for SimStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if bytes.is_empty() {
            return Poll::Ready(Ok(0));
        }
        std::task::ready!(self.pause_switch.poll_resumed(cx));
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        std::task::ready!(self.pause_switch.poll_resumed(cx));
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        std::task::ready!(self.pause_switch.poll_resumed(cx));
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
