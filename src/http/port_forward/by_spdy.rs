//! Forwards connections that come as pairs of SPDY streams: one for data, one for an error.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use tokio::io::{ReadHalf, WriteHalf};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::{PIECES_MAX, Pod, PortEvent};
use crate::env::network::BoxStream;
use crate::http::budget::Reservation;
use crate::http::spdy::{self, Frame};

/// Connections that one client may have at once.
const CONNECTIONS_MAX: usize = 256;

/// A frame to a client.
enum OutgoingFrame {
    Reply(u32),
    Refuse(u32),
    Pong(u32),
    Data(u32, Bytes, bool),
}

async fn write_spdy(
    stream: WriteHalf<BoxStream>,
    mut out: mpsc::Receiver<OutgoingFrame>,
) -> io::Result<()> {
    let mut writer = spdy::Writer::new(stream);
    while let Some(out) = out.recv().await {
        match out {
            OutgoingFrame::Reply(stream) => writer.reply(stream).await?,
            OutgoingFrame::Refuse(stream) => writer.refuse(stream).await?,
            OutgoingFrame::Pong(id) => writer.pong(id).await?,
            OutgoingFrame::Data(stream, bytes, ends) => writer.data(stream, &bytes, ends).await?,
        }
    }
    Ok(())
}

/// Two streams of a client that belong together: one for errors, one for data.
#[derive(Default)]
struct Pair {
    error: Option<u32>,
    data: Option<(u32, mpsc::Receiver<Bytes>)>,
}

pub(super) async fn serve(stream: BoxStream, pod: &Pod) -> io::Result<()> {
    let (read, write) = tokio::io::split(stream);
    let (out, frames) = mpsc::channel(PIECES_MAX);
    let forwarder = Forwarder {
        pod,
        out,
        pairs: BTreeMap::new(),
        inputs: BTreeMap::new(),
        connections: JoinSet::new(),
    };
    tokio::select! {
        biased;
        result = forwarder.forward_input(read) => result,
        result = write_spdy(write, frames) => result,
    }
}

/// The streams and connections that one client has opened.
struct Forwarder<'a> {
    pod: &'a Pod,
    out: mpsc::Sender<OutgoingFrame>,
    /// Streams that still wait for the other stream of their pair, by the client's id of the connection. Such a stream
    /// can already hold data, so it counts as a forwarded connection.
    pairs: BTreeMap<String, (Pair, Reservation)>,
    /// Where the data of each stream goes.
    inputs: BTreeMap<u32, mpsc::Sender<Bytes>>,
    /// The forwarding tasks. They are aborted when the client disconnects.
    connections: JoinSet<()>,
}

impl Forwarder<'_> {
    async fn forward_input(mut self, stream: ReadHalf<BoxStream>) -> io::Result<()> {
        let mut reader = spdy::Reader::new(stream);
        while let Some(frame) = reader.next().await? {
            while self.connections.try_join_next().is_some() {}
            match frame {
                Frame::Open { stream, headers } => {
                    let reply = self.open(stream, &headers);
                    self.emit(reply).await?;
                }
                Frame::Data {
                    stream,
                    bytes,
                    ends,
                } => {
                    if let Some(input) = self.inputs.get(&stream).filter(|_| !bytes.is_empty()) {
                        // The pod may have closed the connection.
                        let _ = input.send(bytes).await;
                    }
                    if ends {
                        self.inputs.remove(&stream);
                    }
                }
                Frame::Reset { stream } => drop(self.inputs.remove(&stream)),
                Frame::Ping(id) => self.emit(OutgoingFrame::Pong(id)).await?,
                Frame::GoAway => break,
            }
            self.inputs.retain(|_, input| !input.is_closed());
        }
        Ok(())
    }

    async fn emit(&self, out: OutgoingFrame) -> io::Result<()> {
        let result = self.out.send(out).await;
        result.map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    /// Accepts a new stream, and connects to the pod if it completes a pair. Returns the reply frame.
    fn open(&mut self, stream: u32, headers: &BTreeMap<String, String>) -> OutgoingFrame {
        let header = |name: &str| headers.get(name).map(String::as_str);
        let port = header("port").and_then(|port| port.parse::<u16>().ok());
        let is_below_limit = self.connections.len() + self.pairs.len() < CONNECTIONS_MAX;
        let Some(port) = port.filter(|_| is_below_limit) else {
            return OutgoingFrame::Refuse(stream);
        };
        let is_error = header("streamtype") == Some("error");
        // Very old clients send no `requestid`. They open the data stream directly after the error stream.
        let implied_id = if is_error {
            stream
        } else {
            stream.wrapping_sub(2)
        };
        let id = header("requestid").map_or_else(|| implied_id.to_string(), str::to_owned);
        let (mut pair, reservation) = match self.pairs.remove(&id) {
            Some(waiting) => waiting,
            None => match self.pod.context.answers.hold_forwarded() {
                Ok(reservation) => (Pair::default(), reservation),
                Err(_) => return OutgoingFrame::Refuse(stream),
            },
        };
        if is_error {
            pair.error = Some(stream);
        } else {
            let (sender, input) = mpsc::channel(PIECES_MAX);
            self.inputs.insert(stream, sender);
            pair.data = Some((stream, input));
        }
        match pair {
            Pair {
                error: Some(error),
                data: Some((data, input)),
            } => self.connect(port, error, data, input),
            incomplete => drop(self.pairs.insert(id, (incomplete, reservation))),
        }
        OutgoingFrame::Reply(stream)
    }

    fn connect(&mut self, port: u16, error: u32, data: u32, input: mpsc::Receiver<Bytes>) {
        let out = self.out.clone();
        let emit = async move |event| {
            // An error means that the client has disconnected, which ends all connections.
            let _ = match event {
                PortEvent::Data(bytes) => out.send(OutgoingFrame::Data(data, bytes, false)).await,
                PortEvent::Ended(why) => {
                    let why = Bytes::from(why.unwrap_or_default());
                    let _ = out.send(OutgoingFrame::Data(error, why, true)).await;
                    out.send(OutgoingFrame::Data(data, Bytes::new(), true))
                        .await
                }
            };
        };
        self.connections
            .spawn_local(self.pod.clone().forward_port(port, input, emit));
    }
}
