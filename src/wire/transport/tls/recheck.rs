//! [`Recheck`] verifies the certificate of an open connection again whenever this node gets new keys. That happens when
//! the secret changes, and also once a day. Without this check, a stolen kubeconfig or secret would keep working as
//! long as one connection stays open.
//!
//! After the secret has changed, honest nodes also lose their old connections, and reconnect. No API write is lost,
//! because `node/replica/rpc.rs` has already moved its requests to new connections.
//!
//! There is no background task: the check runs before the connection's next read or write.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};

use kagero_trust::Authorities;
use rustls::pki_types::CertificateDer;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;
use tokio_rustls::TlsStream;

use super::keys::Keys;
use crate::clock::Clock;
use crate::network::{BoxStream, Stream};

/// The kind of peer at the other end.
#[derive(Clone, Copy)]
pub(super) enum PeerKind {
    User,
    Node,
}

/// The state that is needed to check one connection again.
pub(super) struct Recheck {
    keys: watch::Sender<Keys>,
    /// The `authorities` of the keys that last accepted the connection. Comparing this pointer shows whether the keys
    /// have changed.
    accepted_by: Arc<Authorities>,
    clock: Rc<dyn Clock>,
    peer_kind: PeerKind,
}

impl Recheck {
    /// Must be called before the handshake reads the keys, because they may change at any moment.
    pub(super) fn new(
        keys: &watch::Sender<Keys>,
        clock: Rc<dyn Clock>,
        peer_kind: PeerKind,
    ) -> Self {
        Self {
            keys: keys.clone(),
            accepted_by: keys.borrow().authorities.clone(),
            clock,
            peer_kind,
        }
    }

    /// Wraps the stream. Reads and writes then fail as soon as the current keys no longer accept the peer's
    /// certificate.
    pub(super) fn guard<S: Stream>(self, stream: TlsStream<S>) -> BoxStream {
        Box::new(RecheckedStream {
            stream,
            recheck: self,
        })
    }

    fn check(&mut self, chain: Option<&[CertificateDer<'_>]>) -> io::Result<()> {
        let keys = self.keys.borrow();
        if Arc::ptr_eq(&keys.authorities, &self.accepted_by) {
            return Ok(());
        }
        if let Some((end_entity, intermediates)) = chain.and_then(<[_]>::split_first) {
            match self.peer_kind {
                PeerKind::User => {
                    let certificate = keys
                        .authorities
                        .verify_client(end_entity, self.clock.wall_time().into());
                    if let Some(problem) = certificate.problem {
                        return Err(io::Error::new(io::ErrorKind::ConnectionAborted, problem));
                    }
                }
                // For a node, the error kind must not be `ConnectionAborted`: callers would conclude that the peer's
                // process has died.
                PeerKind::Node => keys
                    .node_verifier
                    .verify_chain(end_entity, intermediates)
                    .map_err(io::Error::other)?,
            }
        }
        self.accepted_by = keys.authorities.clone();
        Ok(())
    }
}

struct RecheckedStream<S> {
    stream: TlsStream<S>,
    recheck: Recheck,
}

impl<S: Stream> RecheckedStream<S> {
    fn checked_stream(&mut self) -> io::Result<Pin<&mut TlsStream<S>>> {
        let chain = self.stream.get_ref().1.peer_certificates();
        self.recheck.check(chain)?;
        Ok(Pin::new(&mut self.stream))
    }
}

impl<S: Stream> AsyncRead for RecheckedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.checked_stream()?.poll_read(cx, buf)
    }
}

impl<S: Stream> AsyncWrite for RecheckedStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.checked_stream()?.poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.checked_stream()?.poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.checked_stream()?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
