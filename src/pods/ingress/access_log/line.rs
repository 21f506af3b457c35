//! The text of a line of the access log. This file does no I/O.
//!
//! The formats and the names of the fields are those of nginx's `ngx_http_log_module`.

use std::fmt::{self, Display, Write};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::header::{self, HeaderValue};
use hyper::{Request, Version};
use jiff::Timestamp;

use crate::visit::Visit;

/// Linux writes this much to a pipe at once (`PIPE_BUF`), so no other output gets into a line.
pub(super) const LINE_BYTES_MAX: usize = 4_096;
/// The limits of the fields, after escaping. They leave room for the rest of a line.
const METHOD_BYTES_MAX: usize = 32;
const TARGET_BYTES_MAX: usize = 1_700;
const HEADER_BYTES_MAX: usize = 400;
const USER_BYTES_MAX: usize = 64;
/// For a host, an Ingress or an endpoint. Each valid one fits.
const NAME_BYTES_MAX: usize = 320;
/// Follows a field that is cut.
const CUT_MARK: &str = "...";

/// How lines look.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessLogFormat {
    /// The default of nginx.
    Combined,
    /// An object on each line.
    Json,
}

/// Copies of what a line shows of a request. They keep no buffer of its connection in memory.
#[derive(Default)]
pub(super) struct Asked {
    method: Vec<u8>,
    target: Vec<u8>,
    protocol: &'static str,
    host: Vec<u8>,
    /// The name that the visitor claims in basic authentication.
    user: Vec<u8>,
    referer: Vec<u8>,
    user_agent: Vec<u8>,
}

impl Asked {
    pub(super) fn of<B>(request: &Request<B>) -> Self {
        // One more byte shows that the field is cut.
        let copy = |text: &[u8], bytes_max: usize| text[..text.len().min(bytes_max + 1)].to_vec();
        let header = |name| {
            let value = request.headers().get(name);
            value.map_or(&[][..], HeaderValue::as_bytes)
        };
        let uri = request.uri();
        let authority = uri.authority().map(hyper::http::uri::Authority::as_str);
        // Before the `@` is a password.
        let authority = authority.and_then(|authority| authority.rsplit('@').next());
        let target = uri
            .path_and_query()
            .map(hyper::http::uri::PathAndQuery::as_str);
        let target = target.or(authority).unwrap_or_default();
        let host = authority.map_or(header(header::HOST), str::as_bytes);
        let user = basic_user(header(header::AUTHORIZATION)).unwrap_or_default();
        Self {
            method: copy(request.method().as_str().as_bytes(), METHOD_BYTES_MAX),
            target: copy(target.as_bytes(), TARGET_BYTES_MAX),
            protocol: match request.version() {
                Version::HTTP_10 => "HTTP/1.0",
                Version::HTTP_2 => "HTTP/2.0",
                _ => "HTTP/1.1",
            },
            host: copy(host, NAME_BYTES_MAX),
            user: copy(&user, USER_BYTES_MAX),
            referer: copy(header(header::REFERER), HEADER_BYTES_MAX),
            user_agent: copy(header(header::USER_AGENT), HEADER_BYTES_MAX),
        }
    }
}

fn basic_user(authorization: &[u8]) -> Option<Vec<u8>> {
    let (scheme, encoded) = authorization.split_at_checked("Basic ".len())?;
    let encoded = scheme.eq_ignore_ascii_case(b"Basic ").then_some(encoded)?;
    let mut user = STANDARD.decode(encoded.trim_ascii()).ok()?;
    user.truncate(user.iter().position(|byte| *byte == b':')?);
    Some(user)
}

/// A request that has ended.
pub(super) struct Line<'a> {
    pub(super) time: Timestamp,
    pub(super) asked: &'a Asked,
    pub(super) visit: &'a Visit,
    pub(super) code: u16,
    pub(super) body_bytes: u64,
    /// Why the proxy has sent an error page.
    pub(super) cause: Option<&'a str>,
    pub(super) duration: Duration,
}

impl Line<'_> {
    /// With its line break, which is the only one.
    pub(super) fn text(&self, format: AccessLogFormat) -> String {
        const USUAL_BYTES: usize = 512;
        let mut text = String::with_capacity(USUAL_BYTES);
        let written = match format {
            AccessLogFormat::Combined => self.write_combined(&mut text),
            AccessLogFormat::Json => self.write_json(&mut text),
        };
        written.expect("a String takes any text");
        assert!(text.len() <= LINE_BYTES_MAX, "the fields' limits add up");
        text
    }

    fn write_combined(&self, out: &mut String) -> fmt::Result {
        let (asked, time) = (self.asked, self.time.strftime("%d/%b/%Y:%H:%M:%S +0000"));
        let quoted = |text, bytes_max| Field(text, bytes_max, Escaping::Quoted);
        let user = Field(&asked.user, USER_BYTES_MAX, Escaping::Bare);
        write!(out, "{} - {user} [{time}] \"", self.visit.address)?;
        write!(out, "{}", quoted(&asked.method, METHOD_BYTES_MAX))?;
        if !asked.method.is_empty() {
            let target = quoted(&asked.target, TARGET_BYTES_MAX);
            write!(out, " {target} {}", asked.protocol)?;
        }
        writeln!(
            out,
            "\" {} {} \"{}\" \"{}\"",
            self.code,
            self.body_bytes,
            quoted(&asked.referer, HEADER_BYTES_MAX),
            quoted(&asked.user_agent, HEADER_BYTES_MAX)
        )
    }

    fn write_json(&self, out: &mut String) -> fmt::Result {
        let (asked, visit) = (self.asked, self.visit);
        let scheme = if visit.is_tls { "https" } else { "http" };
        let ingress = visit.site.as_ref().map_or("", |site| &site.ingress);
        let endpoint = visit.endpoint.as_ref();
        let endpoint = endpoint.map_or("", |(endpoints, index)| &endpoints[*index]);
        write!(
            out,
            r#"{{"time":"{:.3}","remote_addr":"{}","scheme":"{scheme}","server_protocol":"{}","#,
            self.time, visit.address, asked.protocol
        )?;
        for (name, text, bytes_max) in [
            ("remote_user", &asked.user[..], USER_BYTES_MAX),
            ("http_host", &asked.host, NAME_BYTES_MAX),
            ("request_method", &asked.method, METHOD_BYTES_MAX),
            ("request_uri", &asked.target, TARGET_BYTES_MAX),
            ("http_referer", &asked.referer, HEADER_BYTES_MAX),
            ("http_user_agent", &asked.user_agent, HEADER_BYTES_MAX),
            ("ingress", ingress.as_bytes(), NAME_BYTES_MAX),
            ("upstream_addr", endpoint.as_bytes(), NAME_BYTES_MAX),
        ] {
            let value = Field(text, bytes_max, Escaping::Json);
            write!(out, r#""{name}":"{value}","#)?;
        }
        write!(
            out,
            r#""status":{},"body_bytes_sent":{},"request_time":{}.{:03}"#,
            self.code,
            self.body_bytes,
            self.duration.as_secs(),
            self.duration.subsec_millis()
        )?;
        if let Some(cause) = self.cause {
            out.push_str(r#","error":""#);
            let room = LINE_BYTES_MAX - out.len() - CUT_MARK.len() - "\"}\n".len();
            write!(out, "{}\"", Field(cause.as_bytes(), room, Escaping::Json))?;
        }
        writeln!(out, "}}")
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Escaping {
    /// As nginx: `\xHH` for `"`, `\` and each byte that is not printable ASCII. An empty field is `-`.
    Quoted,
    /// The same, and for the spaces and brackets with which a field without quotes could imitate the next ones.
    Bare,
    /// The content of a JSON string. Bytes that are not UTF-8 become U+FFFD.
    Json,
}

/// Untrusted text, and how many bytes it may take when it is escaped.
struct Field<'a>(&'a [u8], usize, Escaping);

impl Display for Field<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let &Self(text, bytes_max, escaping) = self;
        if escaping == Escaping::Json {
            let text = String::from_utf8_lossy(text);
            return write_within(out, text.chars(), bytes_max, escaping);
        }
        if text.is_empty() {
            return out.write_char('-');
        }
        write_within(
            out,
            text.iter().copied().map(char::from),
            bytes_max,
            escaping,
        )
    }
}

fn write_within(
    out: &mut fmt::Formatter<'_>,
    text: impl Iterator<Item = char>,
    mut bytes_left: usize,
    escaping: Escaping,
) -> fmt::Result {
    for c in text {
        let is_special = matches!(c, '"' | '\\') || c.is_control();
        let (is_escaped, escape_bytes) = match escaping {
            Escaping::Quoted => (is_special || !c.is_ascii(), r"\x00".len()),
            Escaping::Bare => (
                is_special || !c.is_ascii() || " []".contains(c),
                r"\x00".len(),
            ),
            // Some readers end a line at the two separators.
            Escaping::Json => (
                is_special || matches!(c, '\u{2028}' | '\u{2029}'),
                r"\u0000".len(),
            ),
        };
        let bytes = if is_escaped {
            escape_bytes
        } else {
            c.len_utf8()
        };
        let Some(rest) = bytes_left.checked_sub(bytes) else {
            return out.write_str(CUT_MARK);
        };
        bytes_left = rest;
        match (is_escaped, escaping) {
            (false, _) => out.write_char(c)?,
            (true, Escaping::Json) => write!(out, r"\u{:04x}", u32::from(c))?,
            (true, _) => write!(out, r"\x{:02X}", u32::from(c))?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::prelude::*;
    use serde_json::Value;

    use super::*;
    use crate::Site;

    /// Both formats, with the longest values in all fields that are not in `asked`.
    fn texts(asked: &Asked) -> [String; 2] {
        let long = "n".repeat(1_000);
        let mut visit = Visit::new([0xffff; 8].into(), true);
        visit.site = Some(Arc::new(Site::new(long.clone(), String::new())));
        visit.endpoint = Some(([long].into(), 0));
        let line = Line {
            time: "2027-01-03T04:05:06.789Z".parse().unwrap(),
            asked,
            visit: &visit,
            code: 200,
            body_bytes: u64::MAX,
            cause: Some(&"c".repeat(LINE_BYTES_MAX)),
            duration: Duration::MAX,
        };
        [AccessLogFormat::Combined, AccessLogFormat::Json].map(|format| line.text(format))
    }

    fn asked_with(text: &[u8]) -> Asked {
        Asked {
            method: text.to_vec(),
            target: text.to_vec(),
            protocol: "HTTP/1.1",
            host: text.to_vec(),
            user: text.to_vec(),
            referer: text.to_vec(),
            user_agent: text.to_vec(),
        }
    }

    #[test]
    fn special_characters_are_escaped_and_no_password_is_shown() {
        let request = Request::get("http://me:secret@example.com/a?b")
            .header(
                "authorization",
                format!("basic {}", STANDARD.encode("a [\n:secret")),
            )
            .header("user-agent", &b"\"\\\t\xc3\xa9\xff"[..]);
        let [combined, json] = texts(&Asked::of(&request.body(()).unwrap()));
        let expected = r#" - a\x20\x5B\x0A [03/Jan/2027:04:05:06 +0000] "GET /a?b HTTP/1.1" 200 18446744073709551615 "-" "\x22\x5C\x09\xC3\xA9\xFF""#;
        assert!(combined.ends_with(&format!("{expected}\n")), "{combined}");
        assert!(!json.contains("secret"), "{json}");
        let json: Value = serde_json::from_str(&json).unwrap();
        assert_eq!(json["time"], "2027-01-03T04:05:06.789Z");
        assert_eq!(json["remote_user"], "a [\n");
        assert_eq!(json["http_host"], "example.com");
        assert_eq!(json["http_user_agent"], "\"\\\té\u{fffd}");
    }

    #[test]
    fn long_fields_are_cut_and_marked() {
        let [combined, json] = texts(&asked_with(&[b'a'; 5_000]));
        assert_eq!(combined.matches("a...").count(), 5, "{combined}");
        assert_eq!(json.matches("a...").count(), 6, "{json}");
        assert!(json.len() <= LINE_BYTES_MAX);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn no_text_changes_the_shape_of_a_line(text in prop::collection::vec(any::<u8>(), 0..2_000)) {
            let [combined, json] = texts(&asked_with(&text));
            let combined = combined.strip_suffix('\n').unwrap();
            prop_assert!(combined.bytes().all(|byte| (b' '..=b'~').contains(&byte)));
            let parts: Vec<_> = combined.split('"').collect();
            prop_assert_eq!((parts.len(), parts[0].split(' ').count()), (7, 6));
            prop_assert_eq!(json.matches(char::is_control).count(), 1);
            let json: Value = serde_json::from_str(&json).unwrap();
            prop_assert_eq!(json.as_object().unwrap().len(), 16);
        }
    }
}
