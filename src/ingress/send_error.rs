//! [`SendError`]: why a request to an endpoint got no response, with HTTP/1 or HTTP/2.

use std::fmt::Display;

/// Each variant has the text of its cause, for the log.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum SendError {
    /// Nothing has reached the endpoint, so the request may be sent to another one.
    #[error("cannot connect: {0}")]
    Connect(String),
    /// A kept connection ended before the request was sent. A new connection to the same endpoint may work.
    #[error("the connection has ended: {0}")]
    Stale(String),
    /// The endpoint may have acted on the request.
    #[error("no response: {0}")]
    NoResponse(String),
}

impl SendError {
    pub(crate) fn connect(cause: impl Display) -> Self {
        Self::Connect(cause.to_string())
    }

    pub(crate) fn no_response(cause: impl Display) -> Self {
        Self::NoResponse(cause.to_string())
    }

    pub(crate) fn is_unsent(&self) -> bool {
        matches!(self, Self::Connect(_) | Self::Stale(_))
    }

    pub(crate) fn is_connect(&self) -> bool {
        matches!(self, Self::Connect(_))
    }
}
