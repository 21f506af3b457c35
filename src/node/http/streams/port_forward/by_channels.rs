//! Port forwarding over WebSocket channels, for the clients `kubernetes` (Python) and `kube` (Rust). These clients list
//! the ports in the URL's query.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use kagero_interfaces::network::BoxStream;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::{PortEvent, QUEUED_PIECES_MAX, TargetPod};
use crate::streams::channels::{self, Reader, Received, Writer};
use crate::streams::upgrade::{CLOSE_TIMEOUT, HEARTBEAT_INTERVAL};

/// Forwards each port over two channels: an even channel for data, and the next odd channel for an error. The first
/// message on each channel is the port's number.
pub(super) async fn serve(
    stream: BoxStream,
    protocol: &str,
    pod: &TargetPod,
    ports: Vec<u16>,
) -> io::Result<()> {
    let (reader, writer) = channels::split(stream, protocol);
    let (to_client, outgoing_messages) = mpsc::channel::<(u8, Bytes)>(QUEUED_PIECES_MAX);
    let (pings, pending_pings) = mpsc::channel(QUEUED_PIECES_MAX);
    let mut connections = JoinSet::new();
    let mut to_pod_by_channel = BTreeMap::new();
    for (index, port) in ports.iter().copied().enumerate() {
        let channel = 2 * index as u8;
        let (sender, input) = mpsc::channel(QUEUED_PIECES_MAX);
        to_pod_by_channel.insert(channel, sender);
        let to_client = to_client.clone();
        let emit = async move |event| {
            // An error means that the client has disconnected, which ends all connections.
            let _ = match event {
                PortEvent::Data(bytes) => to_client.send((channel, bytes)).await,
                PortEvent::Ended(Some(why)) => {
                    to_client.send((channel + 1, Bytes::from(why))).await
                }
                PortEvent::Ended(None) => Ok(()),
            };
        };
        connections.spawn_local(pod.clone().forward_port(port, input, emit));
    }
    // Only the connections keep a sender, so `outgoing_messages` ends when they have all ended.
    drop(to_client);
    let mut forward_input = std::pin::pin!(forward_input(reader, to_pod_by_channel, pings));
    tokio::select! {
        biased;
        result = &mut forward_input => return result,
        result = send_output(writer, &ports, outgoing_messages, pending_pings) => result?,
    }
    // If the client does not close the connection in time, the server closes it.
    timeout(CLOSE_TIMEOUT, forward_input)
        .await
        .unwrap_or(Ok(()))
}

/// Forwards the client's messages to the pod.
async fn forward_input(
    mut reader: Reader,
    to_pod_by_channel: BTreeMap<u8, mpsc::Sender<Bytes>>,
    pings: mpsc::Sender<Bytes>,
) -> io::Result<()> {
    while let Some(received) = reader.next().await? {
        let (channel, bytes) = match received {
            Received::Data { channel, bytes, .. } => (channel, bytes),
            Received::Ping(ping) => {
                // If the queue is full, a pong is about to be sent anyway.
                let _ = pings.try_send(ping);
                continue;
            }
        };
        if let Some(to_pod) = to_pod_by_channel
            .get(&channel)
            .filter(|_| !bytes.is_empty())
        {
            // Sending fails if the pod has closed the connection. The data is then dropped.
            let _ = to_pod.send(bytes).await;
        }
    }
    Ok(())
}

async fn send_output(
    mut writer: Writer,
    ports: &[u16],
    mut outgoing_messages: mpsc::Receiver<(u8, Bytes)>,
    mut pings: mpsc::Receiver<Bytes>,
) -> io::Result<()> {
    for (index, port) in ports.iter().enumerate() {
        for channel in [2 * index as u8, 2 * index as u8 + 1] {
            writer.send(channel, &port.to_le_bytes()).await?;
        }
    }
    let mut heartbeat = interval(HEARTBEAT_INTERVAL);
    heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            Some(ping) = pings.recv() => writer.frames.pong(&ping).await?,
            _ = heartbeat.tick() => writer.frames.pong(b"").await?,
            message = outgoing_messages.recv() => match message {
                Some((channel, bytes)) => writer.send(channel, &bytes).await?,
                // All connections have ended.
                None => return writer.frames.close().await,
            },
        }
    }
}
