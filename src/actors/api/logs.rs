//! Streams a container's log. The node that received the API request (the *dialler*) opens a separate connection to the
//! pod's node (the *listener*).

use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use bytes::Bytes;
use kagero_env::frames::{ConnectionError, Inbox, Outbox};
use kagero_env::network::Network;
use kagero_env::runtime::LOG_PIECES_MAX;
use kagero_env::worker_threads::WorkerThreads;
use kagero_resource::Status;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::cancellation::Cancellable;
use crate::protocol::dial::dial_node;
use crate::protocol::errors::stopping;
use crate::protocol::messages::{Consistency, GetView, LogStream, OpenLog};
use crate::protocol::node_messages::ReadLog;
use crate::protocol::registration::decode_registered_node;
use crate::protocol::wire::{Contact, FromDialler, FromListener};

/// How long the pod's node may take to open the log. This time is exceeded only if the container engine hangs.
const OPEN_TIMEOUT_MS: u64 = 10_000;
/// The maximum number of chunks in flight to one client. At this limit, the sending node waits for the client. Four
/// chunks allow 2.5 MB/s between nodes that are 50 ms apart.
const CHUNKS_IN_FLIGHT_MAX: usize = 4;
/// The maximum number of chunks that the receiving node queues for one client. Older versions send this many at once.
const QUEUED_CHUNKS_MAX: usize = 16;

/// The actor that connects to a pod's node. It answers [`OpenLog`] and
/// [`OpenStream`](crate::protocol::streams::OpenStream).
pub struct PodConnector {
    pub(super) network: Rc<dyn Network>,
    pub(super) store_reader: Recipient<GetView>,
    pub(super) workers: WorkerThreads,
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
}

impl Actor for PodConnector {
    type Context = Context<Self>;
}

impl Handler<OpenLog> for PodConnector {
    type Result = Cancellable<Result<LogStream, Status>>;

    fn handle(&mut self, open_request: OpenLog, _: &mut Self::Context) -> Self::Result {
        Cancellable::new(open_log(
            self.network.clone(),
            self.store_reader.clone(),
            self.workers.clone(),
            open_request,
        ))
    }
}

async fn open_log(
    network: Rc<dyn Network>,
    store_reader: Recipient<GetView>,
    workers: WorkerThreads,
    open_request: OpenLog,
) -> Result<LogStream, Status> {
    let Contact { address, token, .. } =
        node_contact(&store_reader, &workers, &open_request.node).await?;
    let unreachable_error = |reason: String| {
        Status::internal(format!(
            "node {} cannot be reached: {reason}",
            open_request.node
        ))
    };
    let opening = async {
        let dial_result = dial_node(
            network.as_ref(),
            &address,
            &open_request.node,
            token.as_deref(),
        )
        .await;
        let ((outbox, mut inbox), _) =
            dial_result.map_err(|error| unreachable_error(error.to_string()))?;
        outbox
            .send(&FromDialler::ReadLog(open_request.clone()))
            .map_err(|error| unreachable_error(error.to_string()))?;
        // Wait for the first frame, so that a failure to open the log can still be returned as an HTTP status.
        let first_frame = inbox.next().await;
        Ok::<_, Status>((outbox, inbox, first_frame))
    };
    let opened = timeout(Duration::from_millis(OPEN_TIMEOUT_MS), opening).await;
    let (outbox, inbox, first_frame) =
        opened.map_err(|_| unreachable_error("no answer".to_owned()))??;
    let (chunks, stream) = mpsc::channel(LOG_PIECES_MAX);
    match first_frame {
        Some(Ok(FromListener::LogEnded(Some(status)))) => return Err(status),
        Some(Ok(FromListener::LogEnded(None))) => return Ok(stream),
        // An empty chunk signals that the log is open.
        Some(Ok(FromListener::Log(chunk))) if chunk.is_empty() => {}
        Some(Ok(_)) => return Err(unreachable_error("an unexpected frame".to_owned())),
        Some(Err(error)) => return Err(unreachable_error(error.to_string())),
        None => return Err(unreachable_error("connection closed".to_owned())),
    }
    kagero_env::task::spawn(forward_chunks(outbox, inbox, chunks));
    Ok(stream)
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
                frame => final_status = Some(end_error_of(frame)),
            },
        }
    }
    if let Some(Some(status)) = final_status {
        // The client may have disconnected.
        let _ = chunks.send(Err(status)).await;
    }
}

/// The error with which a log ended, or `None` if the log ended normally.
fn end_error_of(frame: Option<Result<FromListener, ConnectionError>>) -> Option<Status> {
    match frame {
        Some(Ok(FromListener::LogEnded(status))) => status,
        Some(Ok(_)) => Some(Status::internal("the log broke off: an unexpected frame")),
        Some(Err(error)) => Some(Status::internal(format!("the log broke off: {error}"))),
        None => Some(Status::internal("the log broke off: connection closed")),
    }
}

/// Reads a node's address and token from its Node object. A client can make that object large, so it may be decoded on
/// another thread.
pub(super) async fn node_contact(
    store_reader: &Recipient<GetView>,
    workers: &WorkerThreads,
    node: &str,
) -> Result<Contact, Status> {
    let view = store_reader.send(GetView(Consistency::AtLeast(0))).await;
    let view = view.map_err(|_| stopping())??;
    let unknown_node_error = || Status::internal(format!("node {node:?} is not known"));
    let record = view
        .get(&format!("nodes//{node}"))
        .ok_or_else(unknown_node_error)?;
    let (value, bytes) = (record.value.clone(), record.value.len());
    drop(view);
    let decode = move || decode_registered_node(&value).map(|(_, _, contact)| contact);
    let contact = workers.run(bytes, decode).await?;
    contact.ok_or_else(unknown_node_error)
}

/// Runs on the pod's node. Streams a log from the node agent to the *reader*, which is the node that requested the log.
/// Stops when the log ends or the reader closes the connection.
pub(crate) async fn serve_log(
    agent: Recipient<ReadLog>,
    open_request: OpenLog,
    outbox: &Outbox<FromListener>,
    inbox: &mut Inbox<FromDialler>,
) {
    let path = open_request.container_path();
    let OpenLog {
        pod,
        uid,
        container,
        options,
        ..
    } = open_request;
    let request = ReadLog {
        pod,
        uid,
        container,
        options,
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
