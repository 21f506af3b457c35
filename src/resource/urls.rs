//! Parses URLs that a client or a pod controls. Use these functions for them, not [`Url::parse`] or [`Url::join`].
//!
//! The time to convert an international host name (IDNA) grows with the square of its labels' length: a host of 1 MB
//! takes seconds. So the host's length is checked first. The other parts of a URL take linear time.

use url::Url;

/// The maximum length of a host name, as in DNS (RFC 1035).
pub(crate) const HOST_BYTES_MAX: usize = 253;
/// The maximum length of a URL's host with a final dot and a port.
const HOST_AND_PORT_BYTES_MAX: usize = HOST_BYTES_MAX + ".:65535".len();
/// Only these schemes have international host names (<https://url.spec.whatwg.org/#special-scheme>).
const SPECIAL_SCHEMES: [&str; 6] = ["file", "ftp", "http", "https", "ws", "wss"];
/// The parser skips these characters anywhere in a URL.
const IGNORED: [char; 3] = ['\t', '\n', '\r'];
const SLASHES: [char; 2] = ['/', '\\'];

/// Parses an absolute URL, or says what is wrong with it.
pub fn parse(text: &str) -> Result<Url, String> {
    check_host(text)?;
    Url::parse(text).map_err(|error| error.to_string())
}

/// Parses a URL that may be relative to `base`, such as the target of a redirect. `base` is an HTTP or HTTPS URL.
pub fn join(base: &Url, text: &str) -> Result<Url, String> {
    check_host(text)?;
    base.join(text).map_err(|error| error.to_string())
}

fn check_host(text: &str) -> Result<(), String> {
    let text = text.replace(IGNORED, "");
    if host_and_port(&text).is_some_and(|host| host.len() > HOST_AND_PORT_BYTES_MAX) {
        return Err(format!("the host has more than {HOST_BYTES_MAX} bytes"));
    }
    Ok(())
}

/// The part of a URL that the parser may read as an international host name and a port.
fn host_and_port(text: &str) -> Option<&str> {
    let text = text.trim_start_matches(|c| c <= ' ');
    let (scheme, rest) = match text.strip_prefix(SLASHES) {
        Some(rest) => ("http", rest.strip_prefix(SLASHES)?),
        None => text.split_once(':')?,
    };
    let mut special = SPECIAL_SCHEMES.into_iter();
    let scheme = special.find(|name| name.eq_ignore_ascii_case(scheme))?;
    let mut parts = rest
        .trim_start_matches(SLASHES)
        .split(['/', '\\', '?', '#']);
    let authority = parts.next()?;
    // `@` ends the user's name and password, which a `file` URL cannot have.
    match authority.rsplit_once('@') {
        Some((_, host)) if scheme != "file" => Some(host),
        _ => Some(authority),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Replaces `*` by a long name, and parses the result relative to another URL.
    fn parse_with_long_name(template: &str) -> Result<Url, String> {
        let text = template.replace('*', &"é".repeat(HOST_BYTES_MAX));
        join(&parse("http://a/").unwrap(), &text)
    }

    #[test]
    fn a_long_host_is_refused_however_the_url_is_written() {
        for template in [
            "https://*/",
            "https:*",
            " \0H\tTtP:\\/\n/*:80?",
            "ws://a:b@c@*",
            "file://*@a/",
            "//*",
            "/\t\\*",
        ] {
            let error = parse_with_long_name(template).unwrap_err();
            assert_eq!(error, "the host has more than 253 bytes", "{template:?}");
        }
        assert!(parse(&format!("http://{}", "a".repeat(1_000))).is_err());
    }

    #[test]
    fn the_other_parts_of_a_url_may_be_long() {
        for template in [
            "http://*:*@a/*",
            "http://a?*",
            "http://a#*",
            "/*",
            "*",
            "data:*",
        ] {
            parse_with_long_name(template).unwrap();
        }
        parse(&format!("http://{}.:65535", "a".repeat(HOST_BYTES_MAX))).unwrap();
    }
}
