//! How a call fails, and how gRPC's status travels in headers.

use std::fmt::{self, Write};
use std::time::Duration;

use http::{HeaderMap, HeaderValue};

/// A status message is cut after this many characters: it ends up in Events and in pods' status.
const MESSAGE_CHARS_MAX: usize = 2000;

/// Why a call has no answer. After `Unreachable`, `Timeout` and `Nonsense`, the server may have acted all the same.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Nothing listens at the socket, or the connection has ended before the answer.
    #[error("it cannot be reached: {0}")]
    Unreachable(String),
    /// The server has not answered within the limit.
    #[error("it has not answered within {0:?}")]
    Timeout(Duration),
    /// The server has answered with an error.
    #[error("rpc error: code = {code} desc = {message}")]
    Status {
        /// Never `Ok`.
        code: Code,
        /// The server's words.
        message: String,
    },
    /// The answer is not gRPC, or not the expected message.
    #[error("its answer makes no sense: {0}")]
    Nonsense(String),
}

/// gRPC's status codes, in the order of their numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "the names are gRPC's")]
pub enum Code {
    Ok,
    Canceled,
    Unknown,
    InvalidArgument,
    DeadlineExceeded,
    NotFound,
    AlreadyExists,
    PermissionDenied,
    ResourceExhausted,
    FailedPrecondition,
    Aborted,
    OutOfRange,
    Unimplemented,
    Internal,
    Unavailable,
    DataLoss,
    Unauthenticated,
}

impl Code {
    const ALL: [Self; 17] = [
        Self::Ok,
        Self::Canceled,
        Self::Unknown,
        Self::InvalidArgument,
        Self::DeadlineExceeded,
        Self::NotFound,
        Self::AlreadyExists,
        Self::PermissionDenied,
        Self::ResourceExhausted,
        Self::FailedPrecondition,
        Self::Aborted,
        Self::OutOfRange,
        Self::Unimplemented,
        Self::Internal,
        Self::Unavailable,
        Self::DataLoss,
        Self::Unauthenticated,
    ];
}

impl fmt::Display for Code {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, formatter)
    }
}

impl Error {
    /// An error for a server to answer with.
    pub fn status(code: Code, message: impl Into<String>) -> Self {
        Self::Status {
            code,
            message: message.into(),
        }
    }
}

impl From<h2::Error> for Error {
    fn from(error: h2::Error) -> Self {
        // `is_library`: h2 itself has ended the exchange, because the other side broke the protocol.
        if error.is_library() {
            Self::Nonsense(format!("HTTP/2: {error}"))
        } else {
            Self::Unreachable(format!("the connection has ended: {error}"))
        }
    }
}

/// The outcome that `headers` state, if they state one.
pub(super) fn read(headers: &HeaderMap) -> Option<Result<(), Error>> {
    let text = String::from_utf8_lossy(headers.get("grpc-status")?.as_bytes());
    let Ok(number) = text.parse::<usize>() else {
        return Some(Err(Error::Nonsense(
            "its gRPC status is not a number".to_owned(),
        )));
    };
    let code = Code::ALL.get(number).copied().unwrap_or(Code::Unknown);
    if code == Code::Ok {
        return Some(Ok(()));
    }
    let message = headers
        .get("grpc-message")
        .map(|value| percent_decoded(value.as_bytes()));
    Some(Err(Error::status(code, message.unwrap_or_default())))
}

/// The trailers that state `outcome`.
pub(super) fn trailers(outcome: Result<(), Error>) -> HeaderMap {
    let (code, message) = match outcome {
        Ok(()) => (Code::Ok, String::new()),
        Err(Error::Status { code, message }) => (code, message),
        Err(other) => (Code::Internal, other.to_string()),
    };
    let mut encoded = String::new();
    for byte in message.bytes() {
        if byte.is_ascii_graphic() && byte != b'%' {
            encoded.push(char::from(byte));
        } else {
            write!(encoded, "%{byte:02X}").expect("a String takes any text");
        }
    }
    let mut headers = HeaderMap::new();
    headers.insert("grpc-status", HeaderValue::from(code as u16));
    headers.insert(
        "grpc-message",
        encoded.parse().expect("only visible ASCII is left"),
    );
    headers
}

fn percent_decoded(mut rest: &[u8]) -> String {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    let mut bytes = Vec::new();
    while let [first, after @ ..] = rest {
        rest = after;
        if let (b'%', [high, low, after @ ..]) = (first, after)
            && let (Some(high), Some(low)) = (digit(high), digit(low))
        {
            bytes.push((high * 16 + low) as u8);
            rest = after;
        } else {
            bytes.push(*first);
        }
    }
    String::from_utf8_lossy(&bytes)
        .chars()
        .take(MESSAGE_CHARS_MAX)
        .collect()
}
