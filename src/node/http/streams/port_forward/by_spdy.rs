//! Port forwarding over SPDY. For each connection, the client opens a pair of streams: one for data, and one for an
//! error message.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use kagero_interfaces::memory::Reservation;
use kagero_interfaces::network::BoxStream;
use tokio::io::{ReadHalf, WriteHalf};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::{PortEvent, QUEUED_PIECES_MAX, TargetPod};
use crate::streams::spdy::{self, Frame};

/// The most connections that one client may have at once.
const CONNECTIONS_MAX: usize = 256;

/// A frame to send to the client.
enum OutgoingFrame {
    /// Accepts the stream with this id.
    Accept(u32),
    /// Refuses the stream with this id.
    Refuse(u32),
    /// Answers the ping with this id.
    Pong(u32),
    /// Data for the stream with this id.
    Data(u32, Bytes),
    /// The last data for the stream with this id. This frame closes the stream.
    LastData(u32, Bytes),
}

async fn write_frames(
    stream: WriteHalf<BoxStream>,
    mut frames: mpsc::Receiver<OutgoingFrame>,
) -> io::Result<()> {
    let mut writer = spdy::Writer::new(stream);
    while let Some(frame) = frames.recv().await {
        match frame {
            OutgoingFrame::Accept(stream) => writer.reply(stream).await?,
            OutgoingFrame::Refuse(stream) => writer.refuse(stream).await?,
            OutgoingFrame::Pong(id) => writer.pong(id).await?,
            OutgoingFrame::Data(stream, bytes) => {
                let is_last = false;
                writer.send_data(stream, &bytes, is_last).await?;
            }
            OutgoingFrame::LastData(stream, bytes) => {
                let is_last = true;
                writer.send_data(stream, &bytes, is_last).await?;
            }
        }
    }
    Ok(())
}

/// Two streams of a client that belong together: one for errors, one for data.
#[derive(Default)]
struct StreamPair {
    /// The id of the error stream.
    error: Option<u32>,
    /// The id of the data stream, and the data that the client sends on that stream.
    data: Option<(u32, mpsc::Receiver<Bytes>)>,
}

pub(super) async fn serve(stream: BoxStream, pod: &TargetPod) -> io::Result<()> {
    let (read, write) = tokio::io::split(stream);
    let (to_client, frames) = mpsc::channel(QUEUED_PIECES_MAX);
    let forwarder = Forwarder {
        pod,
        to_client,
        incomplete_pairs: BTreeMap::new(),
        to_pod_by_stream: BTreeMap::new(),
        connections: JoinSet::new(),
    };
    tokio::select! {
        biased;
        result = forwarder.forward_input(read) => result,
        result = write_frames(write, frames) => result,
    }
}

/// The streams and connections that one client has opened.
struct Forwarder<'a> {
    pod: &'a TargetPod,
    to_client: mpsc::Sender<OutgoingFrame>,
    /// The pairs of which only one stream is open so far. The key is the header `requestid`, which identifies the
    /// connection. Such a pair can already buffer data, so its `Reservation` counts it towards the node's limit for
    /// forwarded connections.
    incomplete_pairs: BTreeMap<String, (StreamPair, Reservation)>,
    /// The channel to the pod for each data stream, by stream id.
    to_pod_by_stream: BTreeMap<u32, mpsc::Sender<Bytes>>,
    /// The forwarding tasks. They are aborted when the client disconnects.
    connections: JoinSet<()>,
}

impl Forwarder<'_> {
    async fn forward_input(mut self, stream: ReadHalf<BoxStream>) -> io::Result<()> {
        let mut reader = spdy::Reader::new(stream);
        while let Some(frame) = reader.next().await? {
            // Remove the tasks that have finished.
            while self.connections.try_join_next().is_some() {}
            match frame {
                Frame::Open { stream, headers } => {
                    let reply = self.open(stream, &headers);
                    self.emit(reply).await?;
                }
                Frame::Data {
                    stream,
                    bytes,
                    is_last,
                } => {
                    if let Some(input) = self
                        .to_pod_by_stream
                        .get(&stream)
                        .filter(|_| !bytes.is_empty())
                    {
                        let mut unpaired = self
                            .incomplete_pairs
                            .values()
                            .flat_map(|(pair, _)| &pair.data);
                        // Nothing would ever empty that queue.
                        if input.capacity() == 0 && unpaired.any(|(id, _)| *id == stream) {
                            return Err(io::Error::other("open the error stream before the data"));
                        }
                        // Sending fails if the pod has closed the connection. The data is then dropped.
                        let _ = input.send(bytes).await;
                    }
                    if is_last {
                        self.to_pod_by_stream.remove(&stream);
                    }
                }
                Frame::Reset { stream } => drop(self.to_pod_by_stream.remove(&stream)),
                Frame::Ping(id) => self.emit(OutgoingFrame::Pong(id)).await?,
                Frame::GoAway => break,
            }
            self.to_pod_by_stream.retain(|_, input| !input.is_closed());
        }
        Ok(())
    }

    async fn emit(&self, frame: OutgoingFrame) -> io::Result<()> {
        let result = self.to_client.send(frame).await;
        result.map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    /// Accepts a new stream, and connects to the pod if the stream completes a pair. Returns the reply frame.
    fn open(&mut self, stream: u32, headers: &BTreeMap<String, String>) -> OutgoingFrame {
        let header = |name: &str| headers.get(name).map(String::as_str);
        let port = header("port").and_then(|port| port.parse::<u16>().ok());
        let is_below_limit = self.connections.len() + self.incomplete_pairs.len() < CONNECTIONS_MAX;
        let Some(port) = port.filter(|_| is_below_limit) else {
            return OutgoingFrame::Refuse(stream);
        };
        let is_error_stream = header("streamtype") == Some("error");
        // Very old clients send no `requestid`. They open the data stream directly after the error stream, and a
        // client's stream ids grow in steps of 2.
        let implied_id = if is_error_stream {
            stream
        } else {
            stream.wrapping_sub(2)
        };
        let id = header("requestid").map_or_else(|| implied_id.to_string(), str::to_owned);
        let (mut pair, reservation) = match self.incomplete_pairs.remove(&id) {
            Some(waiting) => waiting,
            None => match self.pod.context.budget.reserve_stream() {
                Ok(reservation) => (StreamPair::default(), reservation),
                Err(_) => return OutgoingFrame::Refuse(stream),
            },
        };
        if is_error_stream {
            pair.error = Some(stream);
        } else {
            let (sender, input) = mpsc::channel(QUEUED_PIECES_MAX);
            self.to_pod_by_stream.insert(stream, sender);
            pair.data = Some((stream, input));
        }
        match pair {
            StreamPair {
                error: Some(error_id),
                data: Some((data_id, input)),
            } => self.connect(port, error_id, data_id, input),
            incomplete => drop(self.incomplete_pairs.insert(id, (incomplete, reservation))),
        }
        OutgoingFrame::Accept(stream)
    }

    fn connect(&mut self, port: u16, error_id: u32, data_id: u32, input: mpsc::Receiver<Bytes>) {
        let to_client = self.to_client.clone();
        let emit = async move |event| {
            // An error means that the client has disconnected, which ends all connections.
            let _ = match event {
                PortEvent::Data(bytes) => to_client.send(OutgoingFrame::Data(data_id, bytes)).await,
                PortEvent::Ended(why) => {
                    let why = Bytes::from(why.unwrap_or_default());
                    let _ = to_client.send(OutgoingFrame::LastData(error_id, why)).await;
                    to_client
                        .send(OutgoingFrame::LastData(data_id, Bytes::new()))
                        .await
                }
            };
        };
        self.connections
            .spawn_local(self.pod.clone().forward_port(port, input, emit));
    }
}
