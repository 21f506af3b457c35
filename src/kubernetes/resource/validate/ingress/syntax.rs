//! [`Syntax`]: the kinds of value that annotations for Ingresses have.

use std::fmt;
use std::net::IpAddr;

use super::patterns::pattern_error;

/// The variables of nginx that the proxy replaces, besides `$1` to `$9`.
pub const VARIABLES: [&str; 15] = [
    "args",
    "best_http_host",
    "escaped_request_uri",
    "host",
    "http_host",
    "is_args",
    "is_request_port",
    "pass_access_scheme",
    "query_string",
    "remote_addr",
    "request_method",
    "request_port",
    "request_uri",
    "scheme",
    "uri",
];
/// A snippet may only remove these headers, because they say where a request ends.
const FRAMING_HEADERS: [&str; 4] = [
    "connection",
    "content-length",
    "transfer-encoding",
    "upgrade",
];

/// The valid values of an annotation.
#[derive(Clone, Copy, Debug)]
pub enum Syntax {
    /// An attribute's value in a cookie.
    Attribute,
    /// A Boolean.
    Flag,
    /// Any text that fits into a header.
    Line,
    /// A `Template` for a redirect. A browser would take a bare host name for a relative path.
    Location,
    /// A list of `Token`s.
    Names,
    /// An integer from the first to the second.
    Number(i64, i64),
    /// One of these words, in any case.
    OneOf(&'static [&'static str]),
    /// A list of origins for CORS.
    Origins,
    /// A `Template` that begins with `/`.
    Path,
    /// A regular expression.
    Pattern,
    /// A list of addresses and ranges.
    Ranges,
    /// See [`parse_seconds`].
    Seconds,
    /// See [`parse_set_headers`].
    SetHeaders,
    /// See [`parse_size`].
    Size,
    /// A `Line` whose variables are known.
    Template,
    /// The name of a header, a cookie or a method.
    Token,
    /// A `Template` that begins with `http://` or `https://`.
    Url,
}

impl Syntax {
    /// The value if it is valid; a word in its usual spelling.
    pub(super) fn read(self, text: &str) -> Option<&str> {
        let is_valid = match self {
            Self::Attribute => is_line(text) && !text.contains(';'),
            Self::Flag => parse_flag(text).is_some(),
            Self::Line => is_line(text),
            Self::Location => {
                (text.starts_with(['/', '$']) || text.contains("://")) && is_template(text)
            }
            Self::Names => list_items(text).all(is_token),
            Self::Number(min, max) => text
                .parse()
                .is_ok_and(|number| (min..=max).contains(&number)),
            Self::OneOf(words) => {
                return words
                    .iter()
                    .copied()
                    .find(|word| word.eq_ignore_ascii_case(text));
            }
            Self::Origins => list_items(text).all(is_origin),
            Self::Path => text.starts_with('/') && is_template(text),
            Self::Pattern => is_line(text) && pattern_error(text).is_none(),
            Self::Ranges => text.split(',').map(str::trim).all(is_range),
            Self::Seconds => parse_seconds(text).is_some(),
            Self::SetHeaders => parse_set_headers(text).is_some(),
            Self::Size => parse_size(text).is_some(),
            Self::Template => is_template(text),
            Self::Token => is_token(text),
            Self::Url => {
                matches!(text.split_once("://"), Some(("http" | "https", _))) && is_template(text)
            }
        };
        is_valid.then_some(text)
    }
}

impl fmt::Display for Syntax {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Attribute => "one line without `;`",
            Self::Flag => "`true` or `false`",
            Self::Line => "one line",
            Self::Location => "a URL with its scheme, or `/path`, with known variables only",
            Self::Names => "names, separated by commas",
            Self::Number(min, max) => return write!(f, "a whole number from {min} to {max}"),
            Self::OneOf(words) => return write!(f, "`{}`", words.join("` or `")),
            Self::Origins => "`*`, or a list like `https://example.com, http://*.example.com:8080`",
            Self::Path => "one line that begins with `/`, with known variables only",
            Self::Pattern => "a regular expression without look-around",
            Self::Ranges => "a list like `10.0.0.0/8, 192.0.2.7`",
            Self::Seconds => "a number of seconds",
            Self::SetHeaders => {
                "lines like `proxy_set_header NAME VALUE;`, with known variables only"
            }
            Self::Size => "a size like `512k` or `8m`",
            Self::Template => "one line, with known variables only",
            Self::Token => "a name without spaces or separators",
            Self::Url => "an HTTP or HTTPS URL, with known variables only",
        })
    }
}

/// A value without what editors and YAML's blocks put around it.
pub(super) fn trimmed(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}')
}

/// The items of a list with commas, which may span lines.
pub fn list_items(text: &str) -> impl Iterator<Item = &str> {
    text.split(',')
        .map(str::trim)
        .filter(|item| !item.is_empty())
}

/// The spellings are those of Go, in which both controllers are written.
pub(super) fn parse_flag(text: &str) -> Option<bool> {
    match text {
        "true" | "True" | "TRUE" | "t" | "T" | "1" => Some(true),
        "false" | "False" | "FALSE" | "f" | "F" | "0" => Some(false),
        _ => None,
    }
}

/// Parses `60` or `60s`.
pub fn parse_seconds(text: &str) -> Option<u64> {
    text.trim_end_matches('s').parse().ok()
}

/// Parses a size in nginx's format: `512k`, `8m`, `1g`, or a number of bytes.
pub fn parse_size(text: &str) -> Option<u64> {
    let text = text.to_ascii_lowercase();
    let shift = match text.chars().next_back()? {
        'k' => 10,
        'm' => 20,
        'g' => 30,
        _ => 0,
    };
    let number: u64 = text.trim_end_matches(['k', 'm', 'g']).parse().ok()?;
    number.checked_mul(1 << shift)
}

/// The names and values in nginx configuration that has only comments and `proxy_set_header NAME VALUE;`.
pub fn parse_set_headers(snippet: &str) -> Option<Vec<(&str, &str)>> {
    let mut headers = Vec::new();
    for mut rest in snippet.lines().map(str::trim) {
        while !rest.is_empty() && !rest.starts_with('#') {
            let (directive, name, value) = (
                next_word(&mut rest)?,
                next_word(&mut rest)?,
                next_word(&mut rest)?,
            );
            let is_framing = FRAMING_HEADERS.contains(&name.to_ascii_lowercase().as_str());
            let is_allowed = value.is_empty() || !is_framing && is_template(value);
            if directive != "proxy_set_header" || !is_token(name) || !is_allowed {
                return None;
            }
            headers.push((name, value));
            rest = rest.strip_prefix(';')?.trim_start();
        }
    }
    Some(headers)
}

/// Takes a word of nginx configuration, and removes its quotes. `None` if it has an escape.
fn next_word<'a>(text: &mut &'a str) -> Option<&'a str> {
    let (word, rest) = match text.chars().next()? {
        ';' => return None,
        quote @ ('"' | '\'') => text[1..].split_once(quote)?,
        _ => text.split_at(text.find([' ', '\t', ';'])?),
    };
    *text = rest.trim_start();
    (!word.contains('\\')).then_some(word)
}

/// The names after `$` that are neither among [`VARIABLES`] nor the number of a group.
pub(super) fn unknown_variables(text: &str) -> impl Iterator<Item = &str> {
    let pieces = text.split("$$").flat_map(|part| part.split('$').skip(1));
    let names = pieces.filter_map(|piece| {
        let piece = piece.strip_prefix('{').unwrap_or(piece);
        piece
            .split(|c: char| !c.is_ascii_alphanumeric() && c != '_')
            .next()
    });
    names
        .filter(|name| !name.starts_with(|c: char| c.is_ascii_digit()) && !VARIABLES.contains(name))
}

/// Whether a text is `*`, `null`, or a scheme and a host with an optional port. The host may begin with `*.`.
pub fn is_origin(text: &str) -> bool {
    let is_plain = |part: &str| {
        !part.is_empty()
            && part
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-._:[]".contains(&byte))
    };
    match text.split_once("://") {
        Some((scheme, host)) => {
            is_plain(scheme) && is_plain(host.strip_prefix("*.").unwrap_or(host))
        }
        None => matches!(text, "*" | "null"),
    }
}

fn is_line(text: &str) -> bool {
    !text.contains(|c: char| c.is_ascii_control() && c != '\t')
}

fn is_template(text: &str) -> bool {
    is_line(text) && unknown_variables(text).next().is_none()
}

/// RFC 9110, 5.6.2.
fn is_token(text: &str) -> bool {
    !text.is_empty()
        && text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte))
}

fn is_range(text: &str) -> bool {
    let (address, length) = text.split_once('/').unwrap_or((text, "0"));
    matches!(
        (address.parse(), length.parse::<u8>()),
        (Ok(IpAddr::V4(_)), Ok(..=32)) | (Ok(IpAddr::V6(_)), Ok(..=128))
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snippet_is_read_only_if_it_does_nothing_but_set_headers() {
        let snippet = "# why\r\nproxy_set_header A $host; proxy_set_header 'B' \"c; d\" ; # e\n";
        assert_eq!(
            parse_set_headers(snippet).unwrap(),
            [("A", "$host"), ("B", "c; d")]
        );
        for rest in [
            "A b; deny all;",
            "A b",
            "A;",
            "A $secret;",
            "Content-Length 5;",
        ] {
            assert_eq!(
                parse_set_headers(&format!("proxy_set_header {rest}")),
                None,
                "{rest}"
            );
        }
    }
}
