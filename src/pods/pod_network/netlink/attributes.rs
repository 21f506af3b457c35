//! Netlink attributes (linux/netlink.h). Each has a length, a kind and a value, is padded to four bytes, and may be nested.

const HEADER_BYTES: usize = 4;
/// The flag for a value that consists of nested attributes.
const NESTED: u16 = 0x8000;
/// The mask that extracts the kind. The two highest bits are flags.
const KIND_MASK: u16 = 0x3fff;

/// A list of attributes to send to the kernel.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attributes(Vec<u8>);

impl Attributes {
    /// An empty list.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds raw bytes as a value. The value must be shorter than 64 KiB, which is netlink's limit.
    pub fn bytes(mut self, kind: u16, value: &[u8]) -> Self {
        let length = u16::try_from(HEADER_BYTES + value.len())
            .expect("the caller must keep a value below 64 KiB");
        self.0.extend(length.to_ne_bytes());
        self.0.extend(kind.to_ne_bytes());
        self.0.extend(value);
        self.0.resize(self.0.len().next_multiple_of(4), 0);
        self
    }

    /// Adds a string with the terminating zero byte that the kernel expects.
    pub fn text(self, kind: u16, value: &str) -> Self {
        self.bytes(kind, &[value.as_bytes(), &[0]].concat())
    }

    /// Adds a number in the machine's byte order. Messages about links, addresses and routes use this order.
    pub fn number(self, kind: u16, value: u32) -> Self {
        self.bytes(kind, &value.to_ne_bytes())
    }

    /// Adds a number in network byte order, which nftables uses.
    pub fn big_endian(self, kind: u16, value: u32) -> Self {
        self.bytes(kind, &value.to_be_bytes())
    }

    /// Adds attributes as one value.
    pub fn nested(self, kind: u16, inner: &Self) -> Self {
        self.nested_bytes(kind, &inner.0)
    }

    /// Like [`nested`](Self::nested), for attributes that are already encoded.
    pub fn nested_bytes(self, kind: u16, inner: &[u8]) -> Self {
        self.bytes(kind | NESTED, inner)
    }

    /// The encoded attributes.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

/// Attributes that the kernel sent.
#[derive(Clone, Copy, Debug)]
pub struct ReceivedAttributes<'a>(&'a [u8]);

impl<'a> ReceivedAttributes<'a> {
    /// The value of the first attribute of this kind.
    pub fn get(self, kind: u16) -> Option<&'a [u8]> {
        self.iter()
            .find(|(found, _)| *found == kind)
            .map(|(_, value)| value)
    }

    /// The attributes nested in the first attribute of this kind. The list is empty if there is no such attribute.
    pub fn inner(self, kind: u16) -> ReceivedAttributes<'a> {
        ReceivedAttributes(self.get(kind).unwrap_or_default())
    }

    /// Like [`get`](Self::get), but decodes the value as text.
    pub fn text(self, kind: u16) -> Option<&'a str> {
        let value = self.get(kind)?;
        std::str::from_utf8(value.strip_suffix(&[0]).unwrap_or(value)).ok()
    }

    /// Like [`get`](Self::get), but decodes the value as a number in the machine's byte order.
    pub fn number(self, kind: u16) -> Option<u32> {
        Some(u32::from_ne_bytes(self.get(kind)?.try_into().ok()?))
    }

    /// Like [`get`](Self::get), but decodes the value as a number in network byte order.
    pub fn big_endian(self, kind: u16) -> Option<u32> {
        self.number(kind).map(u32::from_be)
    }

    /// Iterates over all attributes in order. A truncated last attribute is skipped.
    pub fn iter(self) -> impl Iterator<Item = (u16, &'a [u8])> {
        let mut rest = self.0;
        std::iter::from_fn(move || {
            let length = usize::from(u16::from_ne_bytes(rest.get(..2)?.try_into().ok()?));
            let kind = u16::from_ne_bytes(rest.get(2..HEADER_BYTES)?.try_into().ok()?) & KIND_MASK;
            let value = rest.get(HEADER_BYTES..length)?;
            rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
            Some((kind, value))
        })
    }
}

/// Splits a response into its body (the fixed-size struct at its start) and the attributes after the body.
pub fn body_and_attributes(response: &[u8], body_bytes: usize) -> (&[u8], ReceivedAttributes<'_>) {
    let (body, rest) = response.split_at(body_bytes.min(response.len()));
    (body, ReceivedAttributes(rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_are_read_as_they_were_written() {
        let inner = Attributes::new().text(1, "eth0").big_endian(2, 7);
        let written = Attributes::new().bytes(9, &[1]).nested(3, &inner);
        let (_, received) = body_and_attributes(written.as_bytes(), 0);
        assert_eq!(received.get(9), Some(&[1_u8][..]));
        assert_eq!(received.inner(3).text(1), Some("eth0"));
        assert_eq!(received.inner(3).big_endian(2), Some(7));
        assert_eq!(received.get(4), None);
    }

    #[test]
    fn a_truncated_last_attribute_is_skipped() {
        const ATTRIBUTE_BYTES: usize = 8;
        let written = Attributes::new().number(1, 5).number(2, 6);
        for length in 0..written.as_bytes().len() {
            let (_, received) = body_and_attributes(&written.as_bytes()[..length], 0);
            assert_eq!(
                received.iter().count(),
                length / ATTRIBUTE_BYTES,
                "cut at {length}"
            );
        }
    }
}
