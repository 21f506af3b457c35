//! [`Spelling`]: the capitals in the names of headers. Routers, cameras and small clients compare names exactly.

use bytes::Bytes;
use hyper::header::HeaderName;

/// The names whose usual spelling has other capitals than the first letter of each word.
const ODD_NAMES: [&str; 9] = [
    "Content-MD5",
    "DNT",
    "Sec-WebSocket-Extensions",
    "Sec-WebSocket-Key",
    "Sec-WebSocket-Protocol",
    "Sec-WebSocket-Version",
    "SOAPAction",
    "TE",
    "WWW-Authenticate",
];

/// The names that are not written as usual, that is, like `Content-Length`. A response has it in its extensions.
#[derive(Clone)]
pub(super) struct Spelling(Vec<Bytes>);

impl Spelling {
    pub(super) const USUAL: &Self = &Self(Vec::new());

    /// `None` if all `names` are spelt as usual.
    pub(super) fn of<'a>(
        names: impl Iterator<Item = &'a str>,
        copy: impl Fn(&[u8]) -> Bytes,
    ) -> Option<Self> {
        let unusual = names.filter(|name| match odd_name(name) {
            Some(odd) => odd != *name,
            None => !name.bytes().eq(capitalized(name)),
        });
        let unusual: Vec<_> = unusual.map(|name| copy(name.as_bytes())).collect();
        (!unusual.is_empty()).then_some(Self(unusual))
    }

    pub(super) fn push(&self, buffer: &mut Vec<u8>, name: &HeaderName) {
        let name = name.as_str();
        let mut own = self.0.iter().map(|it| &**it);
        let own = own.find(|it| it.eq_ignore_ascii_case(name.as_bytes()));
        match own.or_else(|| odd_name(name).map(str::as_bytes)) {
            Some(spelt) => buffer.extend_from_slice(spelt),
            None => buffer.extend(capitalized(name)),
        }
    }
}

fn odd_name(name: &str) -> Option<&'static str> {
    let mut names = ODD_NAMES.iter().copied();
    names.find(|odd| odd.eq_ignore_ascii_case(name))
}

fn capitalized(name: &str) -> impl Iterator<Item = u8> {
    let mut previous = b'-';
    name.bytes()
        .map(move |byte| match std::mem::replace(&mut previous, byte) {
            b'-' => byte.to_ascii_uppercase(),
            _ => byte.to_ascii_lowercase(),
        })
}
