//! Calls a server: for one answer, or for a stream of them.

use std::marker::PhantomData;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use h2::client::{Connection, ResponseFuture, SendRequest};
use http::StatusCode;
use kagero_http_client::http2_builder;
use prost::Message;
use tokio::net::UnixStream;
use tokio::time::{Instant, timeout};

use super::wire::{self, CONTENT_TYPE, HEAD_BYTES_MAX, Messages};
use super::{Error, socket, status};

/// `grpc-timeout` has at most eight digits.
const TIMEOUT_MILLISECONDS_MAX: u128 = 99_999_999;

/// Calls `method`, such as `/csi.v1.Node/NodeGetInfo`, and waits at most `limit` for its one answer.
pub async fn call<A: Message + Default>(
    socket: &Path,
    method: &str,
    request: &impl Message,
    limit: Duration,
) -> Result<A, Error> {
    decode(call_encoded(socket, method, request.encode_to_vec(), limit).await?)
}

/// Calls a `method` that answers any number of times. It has no time limit: the caller knows how long silence is normal.
pub async fn stream<A: Message + Default>(
    socket: &Path,
    method: &str,
    request: &impl Message,
) -> Result<Answers<A>, Error> {
    let call = Call::begin(socket, method, request.encode_to_vec(), None).await?;
    Ok(Answers {
        call,
        answer: PhantomData,
    })
}

/// The answers of a streaming call. Dropping it ends the call.
pub struct Answers<A> {
    call: Call,
    answer: PhantomData<fn() -> A>,
}

impl<A: Message + Default> Answers<A> {
    /// The next answer, or `None` if the server has ended the call without an error. Cancelling it loses nothing.
    pub async fn next(&mut self) -> Result<Option<A>, Error> {
        self.call.next().await?.map(decode).transpose()
    }
}

fn decode<A: Message + Default>(message: Bytes) -> Result<A, Error> {
    A::decode(message).map_err(|error| Error::Nonsense(error.to_string()))
}

async fn call_encoded(
    socket: &Path,
    method: &str,
    request: Vec<u8>,
    limit: Duration,
) -> Result<Bytes, Error> {
    let began = Instant::now();
    let exchange = Box::pin(async {
        let mut call = Call::begin(socket, method, request, Some(limit)).await?;
        let answer = call.next().await?;
        let answer = answer
            .ok_or_else(|| Error::Nonsense("it reports success without a message".to_owned()))?;
        match call.next().await? {
            None => Ok(answer),
            Some(_) => Err(Error::Nonsense("it has more than one message".to_owned())),
        }
    });
    match timeout(limit, exchange).await {
        // The server knows the limit too, and may be the first to end the call.
        Ok(Err(Error::Unreachable(_))) if began.elapsed() >= limit => Err(Error::Timeout(limit)),
        Ok(outcome) => outcome,
        Err(_) => Err(Error::Timeout(limit)),
    }
}

/// A call whose request is on its way.
struct Call {
    /// `None` once it has ended. What it has received can still be read.
    connection: Option<Box<Connection<UnixStream>>>,
    /// Without it, h2 would begin to close the connection.
    _client: SendRequest<Bytes>,
    response: Response,
}

enum Response {
    Awaited(ResponseFuture),
    Begun(Messages),
    Ended,
}

impl Call {
    async fn begin(
        path: &Path,
        method: &str,
        request: Vec<u8>,
        limit: Option<Duration>,
    ) -> Result<Self, Error> {
        let stream = socket::connect(path).await;
        let stream =
            stream.map_err(|error| Error::Unreachable(format!("{}: {error}", path.display())))?;
        let (mut client, connection) = http2_builder(HEAD_BYTES_MAX).handshake(stream).await?;
        let mut head = http::Request::post(format!("http://localhost{method}"))
            .header("content-type", CONTENT_TYPE)
            .header("te", "trailers")
            .header("user-agent", "kagero");
        if let Some(limit) = limit {
            let milliseconds = limit
                .as_nanos()
                .div_ceil(1_000_000)
                .clamp(1, TIMEOUT_MILLISECONDS_MAX);
            head = head.header("grpc-timeout", format!("{milliseconds}m"));
        }
        let head = head.body(()).map_err(|error| {
            Error::Unreachable(format!("{method} is no method's name: {error}"))
        })?;
        let (response, mut body) = client.send_request(head, false)?;
        body.send_data(wire::frame(&request), true)?;
        Ok(Self {
            connection: Some(Box::new(connection)),
            _client: client,
            response: Response::Awaited(response),
        })
    }

    async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        if let Some(connection) = &mut self.connection {
            tokio::select! {
                biased;
                next = self.response.next() => return next,
                // The response learns of an error from h2.
                _ = connection => self.connection = None,
            }
        }
        self.response.next().await
    }
}

impl Response {
    async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        if let Self::Awaited(response) = self {
            let response = response.await;
            *self = Self::Ended;
            let (head, body) = response?.into_parts();
            if let Some(outcome) = status::read(&head.headers) {
                return outcome.map(|()| None);
            }
            let content_type = head.headers.get("content-type");
            let is_grpc = content_type
                .is_some_and(|value| value.as_bytes().starts_with(CONTENT_TYPE.as_bytes()));
            if head.status != StatusCode::OK || !is_grpc {
                return Err(Error::Nonsense(format!(
                    "it is HTTP ({}), and not gRPC",
                    head.status
                )));
            }
            *self = Self::Begun(Messages::new(body));
        }
        let Self::Begun(messages) = self else {
            return Ok(None);
        };
        if let Some(message) = messages.next().await? {
            return Ok(Some(message));
        }
        let trailers = messages.body.trailers().await?;
        *self = Self::Ended;
        match trailers.as_ref().and_then(status::read) {
            Some(outcome) => outcome.map(|()| None),
            None => Err(Error::Nonsense("it ends without a gRPC status".to_owned())),
        }
    }
}
