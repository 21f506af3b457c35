//! A small server: the node's socket for registrations, and drivers in tests.

use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, FuturesUnordered};
use futures::{Stream, StreamExt};
use h2::RecvStream;
use h2::server::SendResponse;
use prost::Message;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::{sleep, timeout};

use super::wire::{self, CONTENT_TYPE, HEAD_BYTES_MAX, Messages};
use super::{Code, Error, one_method, status};

/// Further clients wait in the socket's queue.
const CONNECTIONS_MAX: usize = 64;
/// The most calls at once on one connection.
const CALLS_MAX: u32 = 4;
/// A connection without a call is closed after this time, so that it frees its place. A request must arrive in it, too.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// The pause after `accept` has failed, as it does while the process has no free file descriptor.
const ACCEPT_PAUSE: Duration = Duration::from_secs(1);

/// A call that a server has received.
#[derive(Debug, Clone)]
pub struct Request {
    /// Such as `/csi.v1.Node/NodeGetInfo`.
    pub method: String,
    message: Bytes,
}

impl Request {
    /// The request's message. The error is fit to be the answer.
    pub fn decode<M: Message + Default>(&self) -> Result<M, Error> {
        M::decode(self.message.clone())
            .map_err(|error| Error::status(Code::InvalidArgument, error.to_string()))
    }
}

/// Encodes a handler's answer.
pub fn answer(message: &impl Message) -> Bytes {
    message.encode_to_vec().into()
}

/// Answers each call with what `handle` returns: an [`answer`], or an [`Error::status`]. Dropping the future closes the
/// socket and all connections.
pub async fn serve<F>(listener: UnixListener, handle: impl Fn(Request) -> F) -> Infallible
where
    F: Future<Output = Result<Bytes, Error>>,
{
    serve_streams(listener, move |request| stream::once(handle(request))).await
}

/// Like [`serve`], with any number of answers to a call.
pub async fn serve_streams<S>(listener: UnixListener, handle: impl Fn(Request) -> S) -> Infallible
where
    S: Stream<Item = Result<Bytes, Error>>,
{
    accept(listener, |stream| serve_connection(stream, &handle)).await
}

/// Like [`serve`], but takes every call for one of `method`. It also serves the clients whose `:authority` is the
/// socket's path, as that of Go's `grpc.Dial(path)` is.
pub async fn serve_one_method<F>(
    listener: UnixListener,
    method: &str,
    handle: impl Fn(Request) -> F,
) -> Infallible
where
    F: Future<Output = Result<Bytes, Error>>,
{
    let handle = &|request| stream::once(handle(request));
    let serve = |mut client: UnixStream| async move {
        let (near, far) = tokio::io::duplex(HEAD_BYTES_MAX as usize);
        let ((mut from_client, mut to_client), (mut from_server, mut to_server)) =
            (client.split(), tokio::io::split(near));
        let relayed = tokio::select! {
            biased;
            served = serve_connection(far, handle) => return served,
            relayed = tokio::io::copy(&mut from_server, &mut to_client) => relayed.map(drop),
            relayed = one_method::relay(&mut from_client, &mut to_server, method) => relayed,
        };
        relayed.map_err(|error| Error::Unreachable(error.to_string()))
    };
    accept(listener, serve).await
}

async fn accept<C>(listener: UnixListener, serve: impl Fn(UnixStream) -> C) -> Infallible
where
    C: Future<Output = Result<(), Error>>,
{
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(ended) = connections.next() => if let Err(error) = ended {
                tracing::debug!(%error, "a gRPC client's connection has failed");
            },
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((stream, _)) => connections.push(serve(stream)),
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a gRPC client");
                    sleep(ACCEPT_PAUSE).await;
                }
            },
        }
    }
}

async fn serve_connection<S>(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    handle: &impl Fn(Request) -> S,
) -> Result<(), Error>
where
    S: Stream<Item = Result<Bytes, Error>>,
{
    let handshake = h2::server::Builder::new()
        .max_header_list_size(HEAD_BYTES_MAX)
        .max_concurrent_streams(CALLS_MAX)
        .handshake(stream);
    let mut connection = timeout(IDLE_MAX, handshake)
        .await
        .map_err(|_| Error::Timeout(IDLE_MAX))??;
    let mut calls = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(ended) = calls.next() => if let Err(error) = ended {
                tracing::debug!(%error, "cannot answer a gRPC call");
            },
            accepted = connection.accept() => match accepted.transpose()? {
                Some((request, respond)) => calls.push(serve_call(request, respond, handle)),
                None => return Ok(()),
            },
            () = sleep(IDLE_MAX), if calls.is_empty() => return Ok(()),
        }
    }
}

async fn serve_call<S>(
    request: http::Request<RecvStream>,
    mut respond: SendResponse<Bytes>,
    handle: &impl Fn(Request) -> S,
) -> Result<(), h2::Error>
where
    S: Stream<Item = Result<Bytes, Error>>,
{
    let method = request.uri().path().to_owned();
    let mut messages = Messages::new(request.into_body());
    let message = timeout(IDLE_MAX, messages.next()).await;
    let mut head = http::Response::new(());
    head.headers_mut()
        .insert("content-type", http::HeaderValue::from_static(CONTENT_TYPE));
    let mut body = respond.send_response(head, false)?;
    let message = match message {
        Ok(Ok(Some(message))) => message,
        Ok(Err(error)) => return body.send_trailers(status::trailers(Err(error))),
        Ok(Ok(None)) | Err(_) => {
            let error = Error::status(Code::InvalidArgument, "the request has no message");
            return body.send_trailers(status::trailers(Err(error)));
        }
    };
    let mut answers = pin!(handle(Request { method, message }));
    let outcome = loop {
        match answers.next().await {
            Some(Ok(answer)) => body.send_data(wire::frame(&answer), false)?,
            Some(Err(error)) => break Err(error),
            None => break Ok(()),
        }
    };
    body.send_trailers(status::trailers(outcome))
}
