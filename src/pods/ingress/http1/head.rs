//! Parses the heads of requests and responses, and decides how their bodies end (RFC 9112, 6.3). No I/O.

use std::io;
use std::mem::MaybeUninit;

use bytes::{Buf, Bytes, BytesMut};
use httparse::{Header, ParserConfig, Status};
use hyper::ext::ReasonPhrase;
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::{Method, Request, Response, StatusCode, Uri, Version};

use super::spelling::Spelling;
use crate::bodies::HEAD_BYTES_MAX;

/// The maximum number of headers of a request, and of trailers. Apache has the same default.
pub(super) const HEADERS_MAX: usize = 100;
/// The same for a response, which may set many cookies.
const RESPONSE_HEADERS_MAX: usize = 256;
/// Room for the headers that the proxy adds to a request.
const ADDED_HEADERS: usize = 6;

/// Why there is no head.
#[derive(Debug, thiserror::Error)]
pub(super) enum HeadError {
    #[error("the connection has ended")]
    Closed,
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(
        "the head has more than {HEAD_BYTES_MAX} bytes, or too many headers ({HEADERS_MAX} in a request)"
    )]
    TooLarge,
    #[error("{0} is not valid")]
    Invalid(&'static str),
}

impl From<httparse::Error> for HeadError {
    fn from(error: httparse::Error) -> Self {
        match error {
            httparse::Error::TooManyHeaders => Self::TooLarge,
            httparse::Error::HeaderName | httparse::Error::HeaderValue => Self::Invalid("a header"),
            httparse::Error::NewLine => Self::Invalid("the end of a line"),
            _ => Self::Invalid("the first line"),
        }
    }
}

/// How a body ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Framing {
    Length(u64),
    Chunked,
    UntilClose,
}

pub(super) struct Head<M> {
    pub(super) message: M,
    pub(super) framing: Framing,
    /// Whether another request may follow on the connection.
    pub(super) keeps_alive: bool,
}

/// Takes the head of a request from `input`. `None` if it is not complete.
pub(super) fn parse_request(input: &mut BytesMut) -> Result<Option<Head<Request<()>>>, HeadError> {
    let mut fields = [const { MaybeUninit::uninit() }; HEADERS_MAX];
    let mut parsed = httparse::Request::new(&mut []);
    let length = match parsed.parse_with_uninit_headers(input, &mut fields) {
        Ok(Status::Complete(length)) => length,
        Ok(Status::Partial) => return Ok(None),
        Err(error) => {
            *input = with_escaped_first_line(input).ok_or(error)?;
            return parse_request(input);
        }
    };
    let text = HeadText::new(&input[..length])?;
    let mut message = Request::new(());
    let method = Method::from_bytes(parsed.method.unwrap_or_default().as_bytes());
    *message.method_mut() = method.map_err(|_| HeadError::Invalid("the method"))?;
    *message.uri_mut() = parse_target(&text, parsed.path.unwrap_or_default())?;
    *message.version_mut() = version(parsed.version);
    *message.headers_mut() = text.headers(parsed.headers, ADDED_HEADERS)?;
    input.advance(length);

    let headers = message.headers();
    if headers.get_all(header::HOST).iter().nth(1).is_some() {
        return Err(HeadError::Invalid("a second Host"));
    }
    let framing = {
        let mut codings = tokens(headers, &header::TRANSFER_ENCODING);
        match (codings.next(), codings.next(), content_length(headers)?) {
            (None, _, length) => Framing::Length(length.unwrap_or(0)),
            (Some(only), None, None)
                if is_chunked(only) && message.version() == Version::HTTP_11 =>
            {
                Framing::Chunked
            }
            (_, _, Some(_)) => {
                return Err(HeadError::Invalid("Transfer-Encoding with Content-Length"));
            }
            _ => return Err(HeadError::Invalid("Transfer-Encoding")),
        }
    };
    Ok(Some(Head {
        keeps_alive: keeps_alive(message.version(), headers),
        framing,
        message,
    }))
}

/// Old clients send a query in Latin-1, and the parser takes only UTF-8. `None` if the target has only that.
fn with_escaped_first_line(input: &[u8]) -> Option<BytesMut> {
    let start = input.len() - input.trim_ascii_start().len();
    let end = memchr::memchr(b'\n', &input[start..]).map_or(input.len(), |end| start + end);
    let (line, rest) = input.split_at(end);
    let (method, target) = line.split_at(memchr::memchr(b' ', line)?);
    str::from_utf8(target).err()?;
    let mut escaped = BytesMut::from(method);
    for byte in target {
        match byte {
            0x80.. => escaped.extend_from_slice(format!("%{byte:02X}").as_bytes()),
            _ => escaped.extend_from_slice(&[*byte]),
        }
    }
    escaped.extend_from_slice(rest);
    Some(escaped)
}

/// Takes the head of a response from `input`. `is_head` tells whether it answers a `HEAD` request.
pub(super) fn parse_response(
    input: &mut BytesMut,
    is_head: bool,
) -> Result<Option<Head<Response<()>>>, HeadError> {
    let mut fields = [const { MaybeUninit::uninit() }; RESPONSE_HEADERS_MAX];
    let (mut parsed, mut parser) = (httparse::Response::new(&mut []), ParserConfig::default());
    parser.allow_multiple_spaces_in_response_status_delimiters(true);
    let status = parser.parse_response_with_uninit_headers(&mut parsed, input, &mut fields)?;
    let Status::Complete(length) = status else {
        return Ok(None);
    };
    let mut message = Response::new(());
    let code = StatusCode::from_u16(parsed.code.unwrap_or_default());
    let code = code.map_err(|_| HeadError::Invalid("the status"))?;
    *message.status_mut() = code;
    if parsed.reason != code.canonical_reason()
        && let Ok(reason) = ReasonPhrase::try_from(parsed.reason.unwrap_or_default().as_bytes())
    {
        message.extensions_mut().insert(reason);
    }
    let text = HeadText::new(&input[..length])?;
    let names = parsed.headers.iter().map(|field| field.name);
    if let Some(spelling) = Spelling::of(names, |name| text.share(name)) {
        message.extensions_mut().insert(spelling);
    }
    let headers = message.headers_mut();
    *headers = text.headers(parsed.headers, 0)?;
    let mut keeps_alive = keeps_alive(version(parsed.version), headers);
    input.advance(length);

    // Readers disagree on where such a body ends.
    if tokens(headers, &header::TRANSFER_ENCODING).any(|coding| !coding.is_ascii()) {
        return Err(HeadError::Invalid("Transfer-Encoding"));
    }
    let last_coding = tokens(headers, &header::TRANSFER_ENCODING).last();
    let mut framing = match last_coding.map(is_chunked) {
        None => content_length(headers)?.map_or(Framing::UntilClose, Framing::Length),
        Some(true) => {
            keeps_alive &= headers.remove(header::CONTENT_LENGTH).is_none();
            Framing::Chunked
        }
        Some(false) => {
            headers.remove(header::CONTENT_LENGTH);
            Framing::UntilClose
        }
    };
    if code == StatusCode::NO_CONTENT {
        // If the announced body came after all, it would pass for the next response.
        keeps_alive &= matches!(framing, Framing::Length(0) | Framing::UntilClose);
    }
    if is_head || !allows_body(code) {
        framing = Framing::Length(0);
    }
    Ok(Some(Head {
        message,
        framing,
        keeps_alive: keeps_alive && framing != Framing::UntilClose,
    }))
}

/// The bytes of a head in the read buffer, and one copy that all its values share. So the buffer is free at once.
pub(super) struct HeadText<'a> {
    original: &'a [u8],
    copy: Bytes,
}

impl<'a> HeadText<'a> {
    pub(super) fn new(original: &'a [u8]) -> Result<Self, HeadError> {
        if original.len() > HEAD_BYTES_MAX {
            return Err(HeadError::TooLarge);
        }
        let copy = Bytes::copy_from_slice(original);
        Ok(Self { original, copy })
    }

    /// The copy of a part of the original.
    fn share(&self, part: &[u8]) -> Bytes {
        if part.is_empty() {
            return Bytes::new();
        }
        let start = part.as_ptr().addr() - self.original.as_ptr().addr();
        self.copy.slice(start..start + part.len())
    }

    pub(super) fn headers(
        &self,
        fields: &[Header<'_>],
        room: usize,
    ) -> Result<HeaderMap, HeadError> {
        let mut headers = HeaderMap::with_capacity(fields.len() + room);
        for field in fields {
            let name = HeaderName::from_bytes(field.name.as_bytes());
            let value = HeaderValue::from_maybe_shared(self.share(field.value));
            let (Ok(name), Ok(value)) = (name, value) else {
                return Err(HeadError::Invalid("a header"));
            };
            headers.append(name, value);
        }
        Ok(headers)
    }
}

/// Clients send some characters unescaped that [`Uri`] refuses, as in `?query=up{job="a"}`. Those are escaped.
fn parse_target(text: &HeadText<'_>, target: &str) -> Result<Uri, HeadError> {
    let uri = Uri::from_maybe_shared(text.share(target.as_bytes())).or_else(|_| {
        let target = target.replace('"', "%22").replace('`', "%60");
        Uri::try_from(target.replace('<', "%3C").replace('>', "%3E"))
    });
    uri.map_err(|_| HeadError::Invalid("the path"))
}

fn version(minor: Option<u8>) -> Version {
    match minor {
        Some(0) => Version::HTTP_10,
        _ => Version::HTTP_11,
    }
}

fn keeps_alive(version: Version, headers: &HeaderMap) -> bool {
    !has_token(headers, &header::CONNECTION, "close")
        && (version == Version::HTTP_11 || has_token(headers, &header::CONNECTION, "keep-alive"))
}

fn is_chunked(coding: &[u8]) -> bool {
    coding.eq_ignore_ascii_case(b"chunked")
}

pub(super) fn allows_body(code: StatusCode) -> bool {
    !matches!(code.as_u16(), 100..200 | 204 | 304)
}

/// The value of `Content-Length`. It may be repeated, but not differ.
pub(super) fn content_length(headers: &HeaderMap) -> Result<Option<u64>, HeadError> {
    let mut length = None;
    for token in tokens(headers, &header::CONTENT_LENGTH) {
        let number = parse_number(token, 10);
        if number.is_none() || length.is_some() && length != number {
            return Err(HeadError::Invalid("Content-Length"));
        }
        length = number;
    }
    Ok(length)
}

/// Unlike [`u64::from_str_radix`], refuses a sign.
pub(super) fn parse_number(digits: &[u8], radix: u32) -> Option<u64> {
    digits.first()?;
    digits.iter().try_fold(0_u64, |number, digit| {
        let digit = char::from(*digit).to_digit(radix)?;
        number.checked_mul(radix.into())?.checked_add(digit.into())
    })
}

/// The items of a header whose value is a list, from all its lines.
pub(crate) fn tokens<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    let lines = headers.get_all(name).into_iter();
    let items = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
    items.map(<[u8]>::trim_ascii)
}

pub(super) fn has_token(headers: &HeaderMap, name: &HeaderName, token: &str) -> bool {
    tokens(headers, name).any(|item| item.eq_ignore_ascii_case(token.as_bytes()))
}
