//! [`HeaderTable`] counts the memory that a connection's table for header compression (RFC 7541) keeps in `h2`.
//!
//! `h2` copies ordinary headers. But an entry for a pseudo-header, such as `:path`, keeps the whole buffer into which it
//! was read, so a table of 4 KiB can keep megabytes. Browsers put only `:authority` there.

use std::collections::VecDeque;

use crate::budget::Share;

const HEAD_BYTES: usize = 9;
const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;
const END_HEADERS: u8 = 4;
const PADDED: u8 = 8;
const PRIORITY: u8 = 0x20;
/// The entries of the static table. The first 14 are pseudo-headers.
const STATIC_ENTRIES: usize = 61;
const STATIC_PSEUDO_HEADERS: usize = 14;
/// A table holds no more entries, because each counts as 32 bytes at least.
const ENTRIES_MAX: u64 = 128;
/// The most that a read buffer of `h2` takes, beside the block of headers in it.
const BUFFER_BYTES: usize = 32 << 10;
/// Entries that arrive within so many bytes count as sharing a buffer.
const NEIGHBOUR_BYTES: usize = 4 << 10;
/// Two buffers need no budget, so that strangers cannot end ordinary connections.
const FREE_BYTES: usize = 3 * BUFFER_BYTES;
/// `h2` refuses a longer block too.
const BLOCK_BYTES_MAX: usize = 256 << 10;

/// Follows the bytes that one connection receives.
#[derive(Debug)]
pub(super) struct HeaderTable {
    /// The bytes that hold nothing of interest, up to the next frame.
    skip: usize,
    /// The current frame's head, and its payload if it has headers.
    frame: Vec<u8>,
    /// The frames of the current block of headers.
    block: Vec<u8>,
    entry_count: u64,
    /// Whether the client has set the table's size to 0, so that it keeps nothing.
    is_off: bool,
    /// Bit `n` tells whether the `n`th newest entry is a pseudo-header.
    pseudo_headers: u128,
    /// The buffers that may be kept: the number of each one's newest entry, and its bytes.
    buffers: VecDeque<(u64, usize)>,
    bytes_since_buffer: usize,
    share: Share,
}

impl HeaderTable {
    /// The frames begin after `preface_bytes`.
    pub(super) fn new(preface_bytes: usize, share: Share) -> Self {
        Self {
            skip: preface_bytes,
            frame: Vec::new(),
            block: Vec::new(),
            entry_count: 0,
            is_off: false,
            pseudo_headers: 0,
            buffers: VecDeque::new(),
            bytes_since_buffer: NEIGHBOUR_BYTES,
            share,
        }
    }

    /// Takes the next bytes. Returns false if the budget lacks the memory that they would keep.
    pub(super) fn admits(&mut self, mut bytes: &[u8]) -> bool {
        loop {
            let skipped = self.skip.min(bytes.len());
            (bytes, self.skip) = (&bytes[skipped..], self.skip - skipped);
            let head = self.frame.first_chunk::<HEAD_BYTES>().copied();
            let [high, middle, low, kind, flags, ..] = head.unwrap_or_default();
            let length = u32::from_be_bytes([0, high, middle, low]) as usize;
            let kept = if matches!(kind, HEADERS | CONTINUATION) {
                length
            } else {
                0
            };
            if self.block.len() + kept > BLOCK_BYTES_MAX {
                return false;
            }
            let missing = HEAD_BYTES + kept - self.frame.len();
            if missing > 0 {
                if bytes.is_empty() {
                    return self.count();
                }
                let (now, later) = bytes.split_at(missing.min(bytes.len()));
                self.frame.extend_from_slice(now);
                bytes = later;
                continue;
            }
            self.bytes_since_buffer = self.bytes_since_buffer.saturating_add(HEAD_BYTES + length);
            self.skip = length - kept;
            if matches!(kind, HEADERS | CONTINUATION) {
                let flags = if kind == HEADERS {
                    flags
                } else {
                    flags & END_HEADERS
                };
                self.block.extend_from_slice(
                    fragment(&self.frame[HEAD_BYTES..], flags).unwrap_or_default(),
                );
                if flags & END_HEADERS != 0 && !self.end_block() {
                    return false;
                }
            }
            self.frame.clear();
            self.frame.shrink_to(NEIGHBOUR_BYTES);
        }
    }

    /// Whether it takes a part of the budget.
    pub(super) fn is_large(&self) -> bool {
        self.share.bytes() > 0
    }

    fn end_block(&mut self) -> bool {
        let block = std::mem::take(&mut self.block);
        let (mut rest, mut newest) = (&block[..], None);
        while let Some(entry) = self.next_field(&mut rest) {
            if let Some(is_pseudo_header) = entry.filter(|_| !self.is_off) {
                self.entry_count += 1;
                self.pseudo_headers = self.pseudo_headers << 1 | u128::from(is_pseudo_header);
                newest = is_pseudo_header.then_some(self.entry_count).or(newest);
            }
        }
        match (newest, self.buffers.back_mut()) {
            (None, _) => {}
            (Some(newest), Some((entry, _))) if self.bytes_since_buffer < NEIGHBOUR_BYTES => {
                *entry = newest;
            }
            (Some(newest), _) => {
                self.buffers
                    .push_back((newest, BUFFER_BYTES + 2 * block.len()));
                self.bytes_since_buffer = 0;
            }
        }
        self.buffers
            .retain(|(entry, _)| entry + ENTRIES_MAX > self.entry_count);
        self.count()
    }

    /// Counts the kept buffers, and the unfinished block, of which `h2` has a copy. Returns whether the budget has them.
    fn count(&mut self) -> bool {
        let kept: usize = self.buffers.iter().map(|(_, bytes)| bytes).sum();
        let unfinished = 2 * (self.block.len() + self.frame.len());
        let counted = kept.saturating_sub(FREE_BYTES) + unfinished.saturating_sub(BUFFER_BYTES);
        counted == self.share.bytes() || self.share.resize(counted)
    }

    /// Reads one field. If it becomes an entry, tells whether it is a pseudo-header. `None` at the end of the block, and
    /// where it is damaged: `h2` then ends the connection.
    #[expect(clippy::option_option, reason = "the outer one is for `?`")]
    fn next_field(&mut self, rest: &mut &[u8]) -> Option<Option<bool>> {
        let (prefix_bits, is_entry) = match rest.first()? {
            0x80.. => return integer(rest, 7).map(|_| None),
            0x40.. => (6, true),
            0x20.. => {
                self.is_off = integer(rest, 5)? == 0;
                if self.is_off {
                    self.buffers.clear();
                }
                return Some(None);
            }
            _ => (4, false),
        };
        let is_pseudo_header = match integer(rest, prefix_bits)? {
            // In Huffman's code, a colon is 1011100.
            0 => matches!(
                string(rest)?,
                (false, [b':', ..]) | (true, [0xb8 | 0xb9, ..])
            ),
            index @ ..=STATIC_ENTRIES => index <= STATIC_PSEUDO_HEADERS,
            index => {
                let age = u32::try_from(index - STATIC_ENTRIES - 1).ok()?;
                self.pseudo_headers.checked_shr(age)? & 1 == 1
            }
        };
        string(rest)?;
        Some(is_entry.then_some(is_pseudo_header))
    }
}

/// A frame's payload without its padding and its priority.
fn fragment(mut payload: &[u8], flags: u8) -> Option<&[u8]> {
    if flags & PADDED != 0 {
        let (padding, rest) = payload.split_first()?;
        payload = rest.get(..rest.len().checked_sub((*padding).into())?)?;
    }
    payload.get(if flags & PRIORITY == 0 { 0 } else { 5 }..)
}

fn integer(rest: &mut &[u8], prefix_bits: u32) -> Option<usize> {
    let full = (1 << prefix_bits) - 1;
    let mut number = usize::from(*rest.split_off_first()?) & full;
    if number < full {
        return Some(number);
    }
    for shift in [0, 7, 14, 21] {
        let byte = *rest.split_off_first()?;
        number += usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

/// Whether it is in Huffman's code, and its bytes.
fn string<'a>(rest: &mut &'a [u8]) -> Option<(bool, &'a [u8])> {
    let is_coded = *rest.first()? >= 0x80;
    let length = integer(rest, 7)?;
    Some((is_coded, rest.split_off(..length)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::budget::Budget;

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        let [_, high, middle, low] = (payload.len() as u32).to_be_bytes();
        [&[high, middle, low, kind, flags, 0, 0, 0, 1], payload].concat()
    }

    /// How many of 200 blocks pass, if a body follows each, and the budget is so large.
    fn admitted(headers: &[u8], body_bytes: usize, budget_bytes: usize) -> usize {
        let bytes = [headers, &frame(0, 0, &vec![0x44; body_bytes])].concat();
        let counts = [1, 7, usize::MAX].map(|piece| {
            let mut table = HeaderTable::new(0, Budget::new(budget_bytes).share());
            assert!(table.admits(&frame(HEADERS, END_HEADERS, b"\x41\x01a")));
            (0..200)
                .take_while(|_| bytes.chunks(piece).all(|piece| table.admits(piece)))
                .count()
        });
        assert_eq!(counts, [counts[0]; 3]);
        counts[0]
    }

    #[test]
    fn pseudo_headers_in_many_buffers_need_the_budget() {
        let whole = |block: &[u8]| frame(HEADERS, END_HEADERS, block);
        for headers in [
            whole(b"\x44\x01/"),
            whole(b"\x40\x05:path\x01/"),
            whole(b"\x40\x84\xb9\x58\xd3\x3f\x01/"),
            whole(b"\x3f\x01\x82\x7e\x01a"),
            frame(
                HEADERS,
                END_HEADERS | PADDED | PRIORITY,
                b"\x01\0\0\0\0\0\x44\x01/\0",
            ),
            [
                frame(HEADERS, 0, b"\x44\x02/"),
                frame(CONTINUATION, END_HEADERS, b"a"),
            ]
            .concat(),
        ] {
            assert_eq!(admitted(&headers, 5_000, 0), 2, "{headers:?}");
            assert_eq!(admitted(&headers, 5_000, 10 * BUFFER_BYTES), 12);
        }
        assert_eq!(
            admitted(&whole(b"\x44\x01/"), 5_000, 130 * BUFFER_BYTES),
            200,
            "old entries leave the table"
        );
    }

    #[test]
    fn a_table_of_no_size_needs_none_until_it_grows() {
        for (block, count) in [(&b"\x20\x44\x01/"[..], 200), (b"\x3f\x01\x44\x01/", 2)] {
            let mut table = HeaderTable::new(0, Budget::new(0).share());
            assert!(table.admits(&frame(HEADERS, END_HEADERS, b"\x20")));
            let bytes = [frame(HEADERS, END_HEADERS, block), frame(0, 0, &[0; 5_000])].concat();
            assert_eq!((0..200).take_while(|_| table.admits(&bytes)).count(), count);
        }
    }

    #[test]
    fn a_long_unfinished_block_needs_the_budget() {
        for (budget_bytes, is_admitted) in [(0, false), (BUFFER_BYTES, true)] {
            let mut table = HeaderTable::new(0, Budget::new(budget_bytes).share());
            assert!(table.admits(&frame(HEADERS, 0, &[0x82; 16_000])));
            assert_eq!(
                table.admits(&frame(CONTINUATION, 0, &[0x82; 16_000])),
                is_admitted
            );
        }
    }

    #[test]
    fn ordinary_clients_need_none() {
        // A browser does not index its paths, gRPC indexes its timeouts, and Go indexes the paths of small requests.
        for (block, body_bytes) in [
            (&b"\x04\x01/"[..], 5_000),
            (b"\x40\x01t\x011", 5_000),
            (b"\x44\x01/", 0),
        ] {
            assert_eq!(
                admitted(&frame(HEADERS, END_HEADERS, block), body_bytes, 0),
                200
            );
        }
    }
}
