//! Parses URLs that a client or a pod controls. Use these functions for them, not [`Url::parse`] or [`Url::join`].
//!
//! The time to convert an international host name (IDNA) grows with the square of its labels' length: a host of 1 MB
//! takes seconds. And for each `..` in the path, the parser may read again all that comes before the path. So these
//! lengths are checked first.

use url::Url;

/// The maximum length of a host name, as in DNS (RFC 1035).
pub(crate) const HOST_BYTES_MAX: usize = 253;
/// The maximum length of a URL's host with a final dot and a port.
const HOST_AND_PORT_BYTES_MAX: usize = HOST_BYTES_MAX + ".:65535".len();
/// The maximum length of a URL's scheme, user name, password, host and port together.
const BEFORE_PATH_BYTES_MAX: usize = 2 << 10;
/// Only these schemes have international host names (<https://url.spec.whatwg.org/#special-scheme>).
const SPECIAL_SCHEMES: [&str; 6] = ["file", "ftp", "http", "https", "ws", "wss"];
/// The parser skips these characters anywhere in a URL.
const IGNORED: [char; 3] = ['\t', '\n', '\r'];
const SLASHES: [char; 2] = ['/', '\\'];

/// Parses an absolute URL, or says what is wrong with it.
pub fn parse(text: &str) -> Result<Url, String> {
    check_lengths(text)?;
    Url::parse(text).map_err(|error| error.to_string())
}

/// Parses a URL that may be relative to `base`, such as the target of a redirect. `base` is an HTTP or HTTPS URL.
pub fn join(base: &Url, text: &str) -> Result<Url, String> {
    check_lengths(text)?;
    base.join(text).map_err(|error| error.to_string())
}

fn check_lengths(text: &str) -> Result<(), String> {
    let text = text.replace(IGNORED, "");
    let Some((scheme, authority)) = scheme_and_authority(&text) else {
        return Ok(());
    };
    if scheme.len() + authority.len() > BEFORE_PATH_BYTES_MAX {
        return Err(format!(
            "the URL has more than {BEFORE_PATH_BYTES_MAX} bytes before its path"
        ));
    }
    // `@` ends the user's name and password, which a `file` URL cannot have.
    let host = match authority.rsplit_once('@') {
        Some((_, host)) if !scheme.eq_ignore_ascii_case("file") => host,
        _ => authority,
    };
    if is_special(scheme) && host.len() > HOST_AND_PORT_BYTES_MAX {
        return Err(format!("the host has more than {HOST_BYTES_MAX} bytes"));
    }
    Ok(())
}

fn is_special(scheme: &str) -> bool {
    let mut special = SPECIAL_SCHEMES.into_iter();
    special.any(|name| name.eq_ignore_ascii_case(scheme))
}

/// A URL's scheme, and the part that the parser may read as its user name, password, host and port. `None` for a
/// relative path, and for a URL whose path has no segments, such as `data:…`.
fn scheme_and_authority(text: &str) -> Option<(&str, &str)> {
    let text = text.trim_start_matches(|c| c <= ' ');
    let (scheme, rest) = match text.strip_prefix(SLASHES) {
        Some(rest) => ("http", rest.strip_prefix(SLASHES)?),
        None => text.split_once(':')?,
    };
    let (rest, slashes) = if is_special(scheme) {
        (rest, &SLASHES[..])
    } else {
        (rest.strip_prefix('/')?, &['/'][..])
    };
    let is_end = |c| slashes.contains(&c) || c == '?' || c == '#';
    let authority = rest.trim_start_matches(slashes).split(is_end).next()?;
    Some((scheme, authority))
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
    fn a_long_text_before_the_path_is_refused_for_all_schemes() {
        let long = "a".repeat(BEFORE_PATH_BYTES_MAX + 1);
        for template in ["http://*@a/..", "x://*/..", "x://\\*@a/..", "*:/.."] {
            let error = parse(&template.replace('*', &long)).unwrap_err();
            assert!(error.contains("before its path"), "{template}: {error}");
        }
        parse(&format!("data:{long}")).unwrap();
    }

    #[test]
    fn the_other_parts_of_a_url_may_be_long() {
        for template in [
            "http://*@a/*",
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
