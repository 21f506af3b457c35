//! Streams a container's log. The node that received the API request (the *dialler*) opens a separate connection to the
//! pod's node (the *listener*).

use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use bytes::Bytes;
use kagero_interfaces::frames::{ConnectionError, Inbox, Outbox};
use kagero_interfaces::network::Network;
use kagero_interfaces::runtime::LOG_PIECES_MAX;
use kagero_interfaces::worker_threads::WorkerThreads;
use kagero_protocol::dial::{Connection, dial_node};
use kagero_protocol::errors::stopping;
use kagero_protocol::messages::{Consistency, GetView, LogStream, OpenLog};
use kagero_protocol::node_messages::ReadLog;
use kagero_protocol::registration::decode_registered_node;
use kagero_protocol::wire::{Contact, FromDialler, FromListener};
use kagero_replica::cancellation::Cancellable;
use kagero_resource::Status;
use tokio::sync::mpsc;
use tokio::time::timeout;

/// How long the pod's node may take to open the log. This time is exceeded only if the container engine hangs.
const OPEN_TIMEOUT_MS: u64 = 10_000;
/// The maximum number of chunks in flight to one client. At this limit, the sending node waits for the client. Four
/// chunks allow 2.5 MB/s between nodes that are 50 ms apart.
const CHUNKS_IN_FLIGHT_MAX: usize = 4;
/// The maximum number of chunks that the receiving node queues for one client. Older versions send this many at once.
const QUEUED_CHUNKS_MAX: usize = 16;

type Frame = Option<Result<FromListener, ConnectionError>>;

/// The actor that connects to a pod's node. It answers [`OpenLog`] and
/// [`OpenStream`](kagero_protocol::streams::OpenStream).
#[derive(Clone)]
pub struct PodConnector {
    network: Rc<dyn Network>,
    store_reader: Recipient<GetView>,
    workers: WorkerThreads,
}

impl PodConnector {
    /// Creates the actor. It looks up the addresses of nodes through `store_reader`.
    pub fn new(
        network: Rc<dyn Network>,
        store_reader: Recipient<GetView>,
        workers: WorkerThreads,
    ) -> Self {
        Self {
            network,
            store_reader,
            workers,
        }
    }

    /// Sends `request` to a node, and waits for the first frame, so that a failure can still be returned as an HTTP status.
    pub(super) async fn open(
        &self,
        node: &str,
        request: FromDialler,
        timeout_ms: u64,
    ) -> Result<(Connection, Frame), Status> {
        let Contact { address, token, .. } = self.node_contact(node).await?;
        let opening = async {
            let dialled = dial_node(self.network.as_ref(), &address, node, token.as_deref()).await;
            let ((outbox, mut inbox), _) = dialled.map_err(|error| error.to_string())?;
            outbox.send(&request).map_err(|error| error.to_string())?;
            let first_frame = inbox.next().await;
            Ok(((outbox, inbox), first_frame))
        };
        let opened = timeout(Duration::from_millis(timeout_ms), opening).await;
        let opened = opened.unwrap_or_else(|_| Err("no answer".to_owned()));
        opened.map_err(|reason| unreachable_error(node, reason))
    }

    /// Reads a node's address and token from its Node object. A client can make that object large, so it may be decoded on
    /// another thread.
    async fn node_contact(&self, node: &str) -> Result<Contact, Status> {
        let view = GetView(Consistency::AtLeast(0))
            .to(&self.store_reader)
            .await?;
        let unknown_node_error = || Status::internal(format!("node {node:?} is not known"));
        let record = view
            .get(&format!("nodes//{node}"))
            .ok_or_else(unknown_node_error)?;
        let (value, bytes) = (record.value.clone(), record.value.len());
        drop(view);
        let decode = move || decode_registered_node(&value).map(|(_, _, contact)| contact);
        let contact = self.workers.run(bytes, decode).await?;
        contact.ok_or_else(unknown_node_error)
    }
}

impl Actor for PodConnector {
    type Context = Context<Self>;
}

impl Handler<OpenLog> for PodConnector {
    type Result = Cancellable<Result<LogStream, Status>>;

    fn handle(&mut self, open: OpenLog, _: &mut Self::Context) -> Self::Result {
        let (connector, node) = (self.clone(), open.node.clone());
        Cancellable::new(async move {
            let opening = connector.open(&node, FromDialler::ReadLog(open), OPEN_TIMEOUT_MS);
            let ((outbox, inbox), first_frame) = opening.await?;
            let (chunks, stream) = mpsc::channel(LOG_PIECES_MAX);
            match first_frame {
                Some(Ok(FromListener::LogEnded(status))) => status.map_or(Ok(stream), Err),
                // An empty chunk signals that the log is open.
                Some(Ok(FromListener::Log(chunk))) if chunk.is_empty() => {
                    kagero_interfaces::task::spawn(forward_chunks(outbox, inbox, chunks));
                    Ok(stream)
                }
                other => Err(unreachable_error(&node, why_broken(other))),
            }
        })
    }
}

pub(super) fn unreachable_error(node: &str, reason: String) -> Status {
    Status::internal(format!("node {node} cannot be reached: {reason}"))
}

/// Describes what came instead of the expected frame.
pub(super) fn why_broken(frame: Frame) -> String {
    match frame {
        Some(Ok(_)) => "an unexpected frame".to_owned(),
        Some(Err(error)) => error.to_string(),
        None => "connection closed".to_owned(),
    }
}

/// Forwards chunks until the log ends or the client disconnects. A client may stop reading for hours, but a connection
/// between nodes counts as dead if the receiving node stops reading. So this function keeps reading from the pod's
/// node, and queues the chunks.
async fn forward_chunks(
    outbox: Outbox<FromDialler>,
    mut inbox: Inbox<FromListener>,
    chunks: mpsc::Sender<Result<Bytes, Status>>,
) {
    let mut queued_chunks = VecDeque::new();
    // `None` while the log continues, `Some(None)` after a normal end, and `Some(Some(status))` after an error.
    let mut final_status = None;
    while final_status.is_none() || !queued_chunks.is_empty() {
        tokio::select! {
            biased;
            () = chunks.closed() => return,
            Ok(permit) = chunks.reserve(), if !queued_chunks.is_empty() => {
                permit.send(Ok(queued_chunks.pop_front().expect("the queue is not empty")));
                // Acknowledge the chunk. If sending fails, the connection is broken, and the next read from the inbox
                // reports that.
                drop(outbox.send(&FromDialler::LogAck(1)));
            }
            frame = inbox.next(), if final_status.is_none() => match frame {
                Some(Ok(FromListener::Log(chunk))) if queued_chunks.len() < QUEUED_CHUNKS_MAX => {
                    queued_chunks.push_back(chunk);
                }
                Some(Ok(FromListener::LogEnded(status))) => final_status = Some(status),
                other => {
                    let message = format!("the log broke off: {}", why_broken(other));
                    final_status = Some(Some(Status::internal(message)));
                }
            },
        }
    }
    if let Some(Some(status)) = final_status {
        // The client may have disconnected.
        let _ = chunks.send(Err(status)).await;
    }
}

/// Runs on the pod's node. Streams a log from the node agent to the *reader*, which is the node that requested the log.
/// Stops when the log ends or the reader closes the connection.
pub async fn serve_log(
    agent: Recipient<ReadLog>,
    open_request: OpenLog,
    outbox: &Outbox<FromListener>,
    inbox: &mut Inbox<FromDialler>,
) {
    let path = open_request.container_path();
    let request = ReadLog {
        pod: open_request.pod,
        uid: open_request.uid,
        container: open_request.container,
        options: open_request.options,
    };
    let opened = tokio::select! {
        biased;
        // The reader sends nothing before the log is open, so any input means that it has disconnected.
        _ = inbox.next() => return tracing::debug!(path, "the log's reader disconnected"),
        opened = agent.send(request) => opened,
    };
    let end_error = match opened {
        Ok(Ok(stream)) => match send_chunks(stream, outbox, inbox).await {
            Some(end_error) => end_error,
            None => return tracing::debug!(path, "the log's reader disconnected"),
        },
        Ok(Err(status)) => Some(status),
        Err(_) => Some(stopping()),
    };
    if let Err(error) = outbox
        .send_when_ready(&FromListener::LogEnded(end_error))
        .await
    {
        tracing::debug!(path, %error, "the log's reader disconnected");
    }
}

/// Sends chunks, of which at most [`CHUNKS_IN_FLIGHT_MAX`] are unacknowledged at any time.
///
/// Returns `None` if the reader has disconnected, `Some(None)` if the log ended normally, and `Some(Some(status))` if
/// the log ended with an error.
async fn send_chunks(
    mut stream: LogStream,
    outbox: &Outbox<FromListener>,
    inbox: &mut Inbox<FromDialler>,
) -> Option<Option<Status>> {
    outbox.send(&FromListener::Log(Bytes::new())).ok()?;
    // The number of chunks that may still be sent without an acknowledgement.
    let mut credits = CHUNKS_IN_FLIGHT_MAX;
    loop {
        tokio::select! {
            biased;
            frame = inbox.next() => match frame {
                Some(Ok(FromDialler::LogAck(count))) => credits += count,
                _ => return None,
            },
            chunk = stream.recv(), if credits > 0 => match chunk {
                // An empty chunk signals that the log is open. That signal was sent above, and must not be repeated.
                Some(Ok(chunk)) if chunk.is_empty() => {}
                Some(Ok(chunk)) => {
                    credits -= 1;
                    outbox.send(&FromListener::Log(chunk)).ok()?;
                }
                Some(Err(status)) => return Some(Some(status)),
                None => return Some(None),
            },
        }
    }
}

#[cfg(test)]
mod tests;
