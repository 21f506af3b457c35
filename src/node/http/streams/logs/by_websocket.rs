//! Sends a log over a WebSocket, for browsers and other clients that cannot read an HTTP response while it is still
//! arriving.

use std::io;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kagero_interfaces::network::BoxStream;
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::LogPiece;
use crate::streams::upgrade::{CLOSE_TIMEOUT, HEARTBEAT_INTERVAL};
use crate::streams::websocket::{Incoming, Reader, Writer};

const BASE64_PROTOCOL: &str = "base64.binary.k8s.io";
/// The subprotocols. A client that names no subprotocol gets plain bytes.
pub(super) const PROTOCOLS: [&str; 2] = [BASE64_PROTOCOL, "binary.k8s.io"];

/// Sends each piece of the log as a message, until the log ends or the client disconnects. If the log ends with an
/// error or `is_aborted` returns true, the connection is dropped without a close frame, so that the client does not
/// think the log is complete.
pub(super) async fn send(
    stream: BoxStream,
    protocol: &str,
    mut log: mpsc::Receiver<LogPiece>,
    is_aborted: impl Fn() -> bool,
) -> io::Result<()> {
    let (read, write) = tokio::io::split(stream);
    let (mut reader, mut writer) = (Reader::new(read), Writer::new(write));
    let mut heartbeat = interval(HEARTBEAT_INTERVAL);
    heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            incoming = reader.next() => match incoming? {
                Some(Incoming::Ping(ping)) => writer.pong(&ping).await?,
                Some(Incoming::Piece { .. }) => {}
                None => return writer.close().await,
            },
            _ = heartbeat.tick() => writer.pong(b"").await?,
            piece = log.recv() => match piece {
                Some(Ok(bytes)) if protocol == BASE64_PROTOCOL => writer.send_text(&STANDARD.encode(bytes)).await?,
                Some(Ok(bytes)) => writer.send(&bytes).await?,
                None if !is_aborted() => break,
                Some(Err(_)) | None => return Ok(()),
            },
        }
    }
    writer.close().await?;
    let client_closed = async { while let Ok(Some(_)) = reader.next().await {} };
    // If the client does not close the connection in time, the server closes it.
    let _ = timeout(CLOSE_TIMEOUT, client_closed).await;
    Ok(())
}
