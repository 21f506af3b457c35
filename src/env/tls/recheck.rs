//! [`Recheck`] checks a user's certificate again whenever this node gets new keys: with another secret, and once a day. Otherwise a
//! stolen kubeconfig would keep its rights as long as one connection stays open.
//!
//! Connections between nodes are not checked again. Honest nodes have old ones, too, and writes that are on their way would fail.
//!
//! It wakes nobody: the connection fails before its next byte is read or written.

use std::cell::RefCell;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use kagero_trust::Authorities;
use rustls::pki_types::CertificateDer;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::server::TlsStream;

use super::keys::Keys;
use crate::env::clock::Clock;
use crate::env::network::{BoxStream, Stream};

/// What one connection needs to be checked again.
pub(super) struct Recheck {
    keys: Rc<RefCell<Keys>>,
    /// Stands for the keys that have accepted the connection last: new keys have a new one.
    accepted_by: Rc<Authorities>,
    clock: Rc<dyn Clock>,
}

impl Recheck {
    /// Must be made before the handshake, because the keys may change during it.
    pub(super) fn new(keys: &Rc<RefCell<Keys>>, clock: Rc<dyn Clock>) -> Self {
        Self {
            keys: keys.clone(),
            accepted_by: keys.borrow().authorities.clone(),
            clock,
        }
    }

    /// The stream, which works for as long as a new handshake would accept its certificate.
    pub(super) fn guard<S: Stream>(self, stream: TlsStream<S>) -> BoxStream {
        Box::new(Guarded {
            stream,
            recheck: self,
        })
    }

    fn check(&mut self, shown: Option<&[CertificateDer<'_>]>) -> io::Result<()> {
        let keys = self.keys.borrow();
        if Rc::ptr_eq(&keys.authorities, &self.accepted_by) {
            return Ok(());
        }
        let (own, now) = (shown.and_then(<[_]>::first), self.clock.wall().into());
        if let Some(problem) = own.and_then(|own| keys.authorities.judge(own, now).problem) {
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, problem));
        }
        self.accepted_by = keys.authorities.clone();
        Ok(())
    }
}

struct Guarded<S> {
    stream: TlsStream<S>,
    recheck: Recheck,
}

impl<S: Stream> Guarded<S> {
    fn checked(&mut self) -> io::Result<Pin<&mut TlsStream<S>>> {
        let shown = self.stream.get_ref().1.peer_certificates();
        self.recheck.check(shown)?;
        Ok(Pin::new(&mut self.stream))
    }
}

impl<S: Stream> AsyncRead for Guarded<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.checked()?.poll_read(cx, buf)
    }
}

impl<S: Stream> AsyncWrite for Guarded<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.checked()?.poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.checked()?.poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.checked()?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
