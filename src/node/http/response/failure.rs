//! Errors of HTTP itself: content negotiation, bodies and timeouts.

use kagero_resource::Status;

/// 406: the client accepts none of the served formats.
pub(crate) fn not_acceptable() -> Status {
    let message = "only the following media types are accepted: application/json";
    Status::new(406, "NotAcceptable", message)
}

/// 413: the body is longer than `limit` bytes.
pub(crate) fn too_large(limit: usize) -> Status {
    Status::too_large(format!("Request entity too large: limit is {limit}"))
}

/// 415: the body's content type is not one of `accepted`.
pub(crate) fn unsupported_media_type(accepted: &str) -> Status {
    Status::unsupported_media_type(format!(
        "the body of the request was in an unknown format - accepted media types include: {accepted}"
    ))
}

/// 503: an actor of this node has ended, because the node is stopping. The response has no `Retry-After` header,
/// because a write may have taken effect, and the client must not repeat it automatically.
pub(crate) fn stopping() -> Status {
    Status::unavailable("this node is stopping")
}

/// 504: the request did not complete in time. A write may still take effect.
pub(crate) fn timeout(seconds: u64) -> Status {
    Status::timeout(format!(
        "request did not complete within {seconds} s; it may still take effect"
    ))
}
