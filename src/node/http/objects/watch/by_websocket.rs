//! Sends a watch over a WebSocket, one text message for each event. Java's fabric8 and browsers watch in this way.

use std::io;
use std::pin::pin;
use std::rc::{Rc, Weak};

use actix_web::{HttpMessage, HttpResponse};
use bytes::Bytes;
use futures::future::poll_immediate;
use futures::{Stream, StreamExt};
use kagero_interfaces::network::BoxStream;
use tokio::time::{Instant, timeout, timeout_at};

use super::{Piece, error_line};
use crate::request::call::Call;
use crate::streams::upgrade::{CLOSE_TIMEOUT, UpgradeRequest};
use crate::streams::websocket::{Incoming, Reader, Writer};
use crate::transport::connection::STALL_TIMEOUT;
use crate::transport::connections::Activity;

/// Switches to the WebSocket that `upgrade` asks for. At `deadline` the connection ends, even with unread events.
pub(super) fn accept(
    call: &Call,
    upgrade: &UpgradeRequest,
    pieces: impl Stream<Item = Piece> + 'static,
    deadline: Instant,
) -> HttpResponse {
    // The connection keeps the callback until it takes over, so the callback must not keep the connection.
    let activity = call
        .request
        .extensions()
        .get::<Rc<Activity>>()
        .map(Rc::downgrade);
    // As in Kubernetes, a subprotocol changes nothing. But a browser gives up unless one of its own is confirmed.
    let protocol = upgrade.first_offer();
    call.upgrade()
        .accept(upgrade, protocol, async move |stream| {
            let sending = send(stream, pieces, activity.unwrap_or_default());
            if let Ok(Err(error)) = timeout_at(deadline, sending).await {
                tracing::debug!(%error, "the client of a watch disconnected");
            }
        })
}

/// Sends the events until the watch ends or the client closes the connection. An error is the last event.
async fn send(
    stream: BoxStream,
    pieces: impl Stream<Item = Piece>,
    activity: Weak<Activity>,
) -> io::Result<()> {
    let (read, write) = tokio::io::split(stream);
    let (mut reader, mut writer) = (Reader::new(read), Writer::new(write));
    let mut pieces = pin!(pieces);
    let mut unfinished = Vec::new();
    loop {
        tokio::select! {
            biased;
            incoming = reader.next() => match incoming? {
                Some(Incoming::Ping(ping)) => in_time(&activity, writer.pong(&ping)).await?,
                Some(Incoming::Piece { .. }) => {}
                None => return in_time(&activity, writer.close()).await,
            },
            piece = pieces.next() => match piece {
                Some(Ok(piece)) => {
                    let lines = finish_lines(&mut unfinished, &piece);
                    in_time(&activity, writer.send_texts(lines)).await?;
                }
                Some(Err(status)) => {
                    in_time(&activity, writer.send_text(&error_line(&status))).await?;
                    break;
                }
                None => break,
            },
        }
    }
    in_time(&activity, writer.close()).await?;
    let client_closed = async { while let Ok(Some(_)) = reader.next().await {} };
    // If the client does not close the connection in time, the server closes it.
    let _ = timeout(CLOSE_TIMEOUT, client_closed).await;
    Ok(())
}

/// The lines that end in `piece`, each in its parts. `unfinished` holds the parts of the line that goes on.
fn finish_lines(unfinished: &mut Vec<Bytes>, piece: &Bytes) -> Vec<Vec<Bytes>> {
    let mut lines = Vec::new();
    for part in piece.split_inclusive(|byte| *byte == b'\n') {
        unfinished.push(piece.slice_ref(part));
        if part.ends_with(b"\n") {
            lines.push(std::mem::take(unfinished));
        }
    }
    lines
}

/// Treats a client that does not read as one of a plain response: it counts as stalled, and is cut off after a while.
async fn in_time(
    activity: &Weak<Activity>,
    write: impl Future<Output = io::Result<()>>,
) -> io::Result<()> {
    let mut write = pin!(write);
    if let Some(written) = poll_immediate(&mut write).await {
        return written;
    }
    let set_stalled = |is_stalled| {
        if let Some(activity) = activity.upgrade() {
            activity.set_stalled(is_stalled);
        }
    };
    set_stalled(true);
    let written = timeout(STALL_TIMEOUT, write).await;
    set_stalled(false);
    written?
}
