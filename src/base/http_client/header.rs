//! Turns text into the value of an HTTP header.

use hyper::header::{HeaderValue, InvalidHeaderValue};

/// Takes any text without control characters, as Go and nginx do. The conversions of `http` from text take only ASCII,
/// also in a builder's `header`, so they refuse a user's name or realm in another script.
pub fn header_value(text: impl Into<String>) -> Result<HeaderValue, InvalidHeaderValue> {
    text.into().into_bytes().try_into()
}
