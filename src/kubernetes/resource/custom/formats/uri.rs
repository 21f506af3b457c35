//! [`Uri`]: a URL as Go's package `net/url` reads it. Unlike the crate `url`, Go accepts a path alone, and keeps the
//! text as it is: a default port, capital letters, and `..` in the path.

use std::fmt::Write as _;

/// The characters besides letters and digits that need no escape in any part of a URL.
const PLAIN: &[u8] = b"-_.~$&+,;=:";
/// The characters that Go escapes in a path, but also accepts without an escape.
const TOLERATED: &[u8] = b"!'()*[]";

/// The parts of a URL, with their escapes.
#[derive(Debug, Default)]
pub(crate) struct Uri<'a> {
    pub scheme: &'a str,
    /// The host's name, and the port if there is one.
    pub host: &'a str,
    path: &'a str,
    pub query: &'a str,
}

impl<'a> Uri<'a> {
    /// Parses an absolute URL or an absolute path, as in an HTTP request. A `#` has no special meaning.
    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        if text.bytes().any(|byte| byte.is_ascii_control()) {
            return None;
        }
        let (scheme, rest) = text
            .split_once(':')
            .filter(|(scheme, _)| is_scheme(scheme))
            .unwrap_or(("", text));
        let (mut path, query) = rest.split_once('?').unwrap_or((rest, ""));
        let mut host = "";
        if let Some(rest) = path.strip_prefix("//").filter(|_| !scheme.is_empty()) {
            let authority;
            (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
            let user;
            (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
            if !user.bytes().all(|byte| is_plain(byte, b"!'()*%@")) {
                return None;
            }
        } else if !path.starts_with('/') && text != "*" {
            // What follows the scheme in `mailto:a@example.com` is neither a host nor a path.
            return (!scheme.is_empty()).then_some(Self {
                scheme,
                query,
                ..Self::default()
            });
        }
        let uri = Self {
            scheme,
            host,
            path,
            query,
        };
        (uri.has_valid_host() && unescape(path).is_some()).then_some(uri)
    }

    /// Like [`Self::parse`], but a `#` ends the URL.
    pub(crate) fn parse_with_fragment(text: &'a str) -> Option<Self> {
        Self::parse(text.split_once('#').map_or(text, |(before, _)| before))
    }

    pub(crate) fn name_and_port(&self) -> (&'a str, &'a str) {
        let parts = self
            .host
            .rsplit_once(':')
            .filter(|(_, port)| !port.contains(']'));
        parts.unwrap_or((self.host, ""))
    }

    fn has_valid_host(&self) -> bool {
        let (name, port) = self.name_and_port();
        port.bytes().all(|byte| byte.is_ascii_digit())
            && (!name.starts_with('[') || name.ends_with(']'))
            && name
                .bytes()
                .all(|byte| !byte.is_ascii() || is_plain(byte, b"!'()*[]<>\"%"))
    }

    /// The path as it was written, unless it needs further escapes.
    pub(crate) fn escaped_path(&self) -> String {
        if self
            .path
            .bytes()
            .all(|byte| is_plain(byte, b"/@%") || TOLERATED.contains(&byte))
        {
            return self.path.to_owned();
        }
        let mut escaped = String::new();
        for byte in unescape(self.path).unwrap_or_default() {
            if is_plain(byte, b"/@") {
                escaped.push(byte.into());
            } else {
                write!(escaped, "%{byte:02X}").expect("a string can always be written to");
            }
        }
        escaped
    }
}

fn is_scheme(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c))
}

fn is_plain(byte: u8, others: &[u8]) -> bool {
    byte.is_ascii_alphanumeric() || PLAIN.contains(&byte) || others.contains(&byte)
}

/// Decodes each `%xx`; `None` if a `%` lacks its two digits.
fn unescape(text: &str) -> Option<Vec<u8>> {
    let (mut bytes, mut decoded) = (text.bytes(), Vec::with_capacity(text.len()));
    while let Some(byte) = bytes.next() {
        let mut digit = || char::from(bytes.next()?).to_digit(16);
        decoded.push(if byte == b'%' {
            (digit()? * 16 + digit()?) as u8
        } else {
            byte
        });
    }
    Some(decoded)
}
