//! Checks the name of a host before it becomes part of a URL.

/// Whether a text has only the characters of a host name or of an IPv4 address. True for an empty text.
pub fn has_only_host_characters(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    text.bytes().all(is_allowed)
}
