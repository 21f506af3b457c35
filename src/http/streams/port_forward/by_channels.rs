//! Port forwarding over WebSocket channels, for the clients `kubernetes` (Python) and `kube` (Rust). These clients list
//! the ports in the URL's query.

use std::collections::BTreeMap;
use std::io;

use bytes::{Buf, Bytes};
use kagero_env::network::BoxStream;
use tokio::io::{ReadHalf, WriteHalf};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::{PortEvent, QUEUED_PIECES_MAX, TargetPod};
use crate::streams::upgrade::{CLOSE_TIMEOUT, HEARTBEAT_INTERVAL};
use crate::streams::websocket::{Incoming, Reader, Writer};

/// Forwards each port over two channels: an even channel for data, and the next odd channel for an error. The first
/// message on each channel is the port's number.
pub(super) async fn serve(stream: BoxStream, pod: &TargetPod, ports: Vec<u16>) -> io::Result<()> {
    let (read, write) = tokio::io::split(stream);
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
    let mut forward_input = std::pin::pin!(forward_input(read, to_pod_by_channel, pings));
    tokio::select! {
        biased;
        result = &mut forward_input => return result,
        result = send_output(write, &ports, outgoing_messages, pending_pings) => result?,
    }
    // If the client does not close the connection in time, the server closes it.
    timeout(CLOSE_TIMEOUT, forward_input)
        .await
        .unwrap_or(Ok(()))
}

/// Forwards the client's messages to the pod. The first byte of each message is the number of a channel.
async fn forward_input(
    read: ReadHalf<BoxStream>,
    to_pod_by_channel: BTreeMap<u8, mpsc::Sender<Bytes>>,
    pings: mpsc::Sender<Bytes>,
) -> io::Result<()> {
    let mut reader = Reader::new(read);
    let mut channel = None;
    while let Some(incoming) = reader.next().await? {
        let (mut bytes, is_first) = match incoming {
            Incoming::Piece {
                bytes, is_first, ..
            } => (bytes, is_first),
            Incoming::Ping(ping) => {
                // If the queue is full, a pong is about to be sent anyway.
                let _ = pings.try_send(ping);
                continue;
            }
        };
        if is_first {
            channel = None;
        }
        if bytes.is_empty() {
            continue;
        }
        let channel = *channel.get_or_insert_with(|| bytes.get_u8());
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
    write: WriteHalf<BoxStream>,
    ports: &[u16],
    mut outgoing_messages: mpsc::Receiver<(u8, Bytes)>,
    mut pings: mpsc::Receiver<Bytes>,
) -> io::Result<()> {
    let mut writer = Writer::new(write);
    for (index, port) in ports.iter().enumerate() {
        for channel in [2 * index as u8, 2 * index as u8 + 1] {
            writer.send_on_channel(channel, &port.to_le_bytes()).await?;
        }
    }
    let mut heartbeat = interval(HEARTBEAT_INTERVAL);
    heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            Some(ping) = pings.recv() => writer.pong(&ping).await?,
            _ = heartbeat.tick() => writer.pong(b"").await?,
            message = outgoing_messages.recv() => match message {
                Some((channel, bytes)) => writer.send_on_channel(channel, &bytes).await?,
                // All connections have ended.
                None => return writer.close().await,
            },
        }
    }
}
