//! [`Session`]: what the requests of one connection share, whichever version of HTTP they use.

use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

use futures::future::{AbortRegistration, Abortable};
use hyper::{Request, Response, header};
use kagero_interfaces::connection_limiter::ConnectionGuard;
use kagero_interfaces::network::Remote;
use kagero_interfaces::worker_threads::catch_panic_async;

use super::adapter::{self, Application, RequestBody, ResponseBody};
use super::connections::InProgress;

/// A client, and the application that answers it.
pub(super) struct Session<A> {
    application: Rc<A>,
    pub(super) peer: Remote,
    /// Counts the connection as unauthenticated until a request succeeds.
    unauthenticated_slot: RefCell<Option<ConnectionGuard>>,
}

impl<A: Application> Session<A> {
    pub(super) fn new(
        application: Rc<A>,
        peer: Remote,
        unauthenticated_slot: Option<ConnectionGuard>,
    ) -> Self {
        Self {
            application,
            peer,
            unauthenticated_slot: RefCell::new(unauthenticated_slot),
        }
    }

    pub(super) async fn answer(
        &self,
        request: Request<impl RequestBody>,
        in_progress: InProgress,
    ) -> Response<ResponseBody> {
        let answer = adapter::answer(&*self.application, request, &self.peer, in_progress).await;
        if proves_authentication(&answer) {
            self.unauthenticated_slot.take();
        }
        answer
    }

    pub(super) fn is_unauthenticated(&self) -> bool {
        self.unauthenticated_slot.borrow().is_some()
    }
}

/// Runs a connection or a stream until it ends, panics, or is closed by `connections.rs`.
pub(super) async fn run_until_closed(
    serving: impl Future<Output = io::Result<()>> + Unpin,
    registration: AbortRegistration,
    address: SocketAddr,
) {
    match catch_panic_async(Abortable::new(serving, registration)).await {
        Ok(Ok(Ok(()))) => {}
        Ok(Ok(Err(error))) => tracing::debug!(%address, %error, "connection ended"),
        // `connections.rs` has already logged why.
        Ok(Err(_)) => tracing::debug!(%address, "this node closed the connection"),
        Err(panicked) => tracing::error!(%address, error = %panicked, "connection ended"),
    }
}

/// Whether the client should send no further request on this connection.
pub(super) fn is_last<B>(response: &Response<B>) -> bool {
    let connection = response.headers().get(header::CONNECTION);
    connection.is_some_and(|connection| connection == "close")
}

/// Whether a response proves that the client is authenticated. An unauthenticated client gets either an error or, for a
/// public path, a response with `Connection: close` (see `access_control.rs`).
fn proves_authentication<B>(response: &Response<B>) -> bool {
    response.status().as_u16() < 300 && !is_last(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_successful_response_proves_authentication() {
        let is_proof = |code: u16, connection_header: &str| {
            let answer = Response::builder().status(code);
            proves_authentication(
                &answer
                    .header(header::CONNECTION, connection_header)
                    .body(())
                    .unwrap(),
            )
        };
        assert!(is_proof(200, "keep-alive") && is_proof(101, "Upgrade"));
        assert!(
            !is_proof(200, "close"),
            "a public path such as /healthz proves nothing"
        );
        assert!(
            !is_proof(400, "keep-alive"),
            "an error response proves nothing"
        );
    }
}
