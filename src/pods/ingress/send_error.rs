//! [`SendError`]: why a request to an endpoint got no response, with HTTP/1 or HTTP/2.

use std::fmt::Display;
use std::time::Duration;

use crate::bodies::BodyError;

/// The texts are the causes.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum SendError {
    #[error("no ready endpoint")]
    NoEndpoint,
    /// Nothing has reached the endpoint, so the request may be sent to another one.
    #[error("cannot connect: {0}")]
    Connect(String),
    /// The same, but it has not refused either.
    #[error("cannot connect: {0}")]
    Unanswered(String),
    /// The same, but the endpoint has taken the connection.
    #[error("the TLS handshake failed: {0}")]
    Handshake(String),
    /// The connection ended before the endpoint had read the request. A new connection to the same endpoint may work.
    #[error("the connection has ended: {0}")]
    Stale(String),
    /// The endpoint may have acted on the request.
    #[error("no response: {0}")]
    NoResponse(String),
    #[error("the response cannot be used: {0}")]
    Malformed(String),
    #[error("no response within {0:?}")]
    Timeout(Duration),
    /// The client's body has failed.
    #[error("{0}")]
    Upload(String),
}

impl From<BodyError> for SendError {
    fn from(error: BodyError) -> Self {
        match error {
            BodyError::Disk(_) => Self::no_response(error),
            _ => Self::Upload(error.to_string()),
        }
    }
}

impl SendError {
    pub(crate) fn connect(cause: impl Display) -> Self {
        Self::Connect(cause.to_string())
    }

    pub(crate) fn no_response(cause: impl Display) -> Self {
        Self::NoResponse(cause.to_string())
    }

    pub(crate) fn is_unsent(&self) -> bool {
        matches!(
            self,
            Self::NoEndpoint
                | Self::Connect(_)
                | Self::Unanswered(_)
                | Self::Handshake(_)
                | Self::Stale(_)
        )
    }
}
