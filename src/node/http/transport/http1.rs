//! Serves a connection of HTTP/1 with hyper, and passes it on after an upgrade.

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::pin;

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use kagero_resource::limits::HEAD_BYTES_MAX;
use tokio::io::AsyncWriteExt;

use super::adapter::Application;
use super::connection::Connection;
use super::connections::ConnectionSlot;
use super::session::Session;

/// Answers the requests of one connection, one after the other.
pub(super) async fn serve(
    stream: Connection,
    session: Session<impl Application>,
    slot: ConnectionSlot,
) -> hyper::Result<()> {
    let activity = slot.activity();
    let service = service_fn(|request| {
        let in_progress = activity.begin();
        slot.close_excess_connections();
        let (session, activity) = (&session, &activity);
        async move {
            activity.yield_between_requests().await;
            Ok::<_, Infallible>(session.answer(request, in_progress).await)
        }
    });
    let connection = http1::Builder::new()
        .header_read_timeout(None)
        .max_header_size(HEAD_BYTES_MAX)
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service);
    let mut connection = pin!(async {
        let parts = connection.without_shutdown().await?;
        let mut stream = parts.io.into_inner();
        match activity.upgrade.take() {
            Some(on_upgrade) => {
                let _in_progress = activity.begin();
                on_upgrade(stream.into_inner(parts.read_buf)).await;
            }
            // An error means that the client has gone already.
            None => drop(stream.shutdown().await),
        }
        Ok(())
    });
    poll_fn(|cx| activity.poll(|| connection.as_mut().poll(cx))).await
}
