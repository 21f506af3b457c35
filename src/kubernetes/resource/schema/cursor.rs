//! [`Cursor`]: steps through the text of valid JSON without decoding it. Other text gives nonsense, but no panic.

const SHORT_STRING_BYTES: usize = 24;

/// Where the value that begins at `start` ends.
pub(crate) fn end_of_value(json: &[u8], start: usize) -> usize {
    let mut cursor = Cursor { json, at: start };
    start + cursor.skip().trim_ascii_end().len()
}

/// Where the string that begins at `start` ends, if one does.
pub(crate) fn end_of_string(json: &[u8], start: usize) -> Option<usize> {
    let mut cursor = Cursor { json, at: start };
    (*json.get(start)? == b'"').then(|| cursor.string())?;
    Some(cursor.at)
}

/// How many of eight bytes precede the first quote or backslash (`haszero` of "Bit Twiddling Hacks").
fn plain_bytes(bytes: [u8; 8]) -> usize {
    let repeated = |byte: u8| u64::from_le_bytes([byte; 8]);
    let zeros = |word: u64| word.wrapping_sub(repeated(1)) & !word & repeated(0x80);
    let word = u64::from_le_bytes(bytes);
    (zeros(word ^ repeated(b'"')) | zeros(word ^ repeated(b'\\'))).trailing_zeros() as usize / 8
}

/// A position in a JSON text.
pub(super) struct Cursor<'a> {
    pub json: &'a [u8],
    pub at: usize,
}

impl<'a> Cursor<'a> {
    pub(super) fn new(json: &'a [u8]) -> Self {
        Self { json, at: 0 }
    }

    /// Moves to the next byte that is no separator or white space, and returns it.
    fn peek(&mut self) -> Option<u8> {
        loop {
            match *self.json.get(self.at)? {
                b',' | b':' | ..=b' ' => self.at += 1,
                byte => return Some(byte),
            }
        }
    }

    /// Steps into the next value if it begins with this bracket. Otherwise steps over it.
    pub(super) fn enter(&mut self, bracket: u8) -> bool {
        let begins_so = self.peek() == Some(bracket);
        if begins_so {
            self.at += 1;
        } else {
            self.skip();
        }
        begins_so
    }

    /// Steps over the bracket at which [`Self::next_key`] or [`Self::has_item`] has stopped.
    pub(super) fn leave(&mut self) {
        self.at = self.json.len().min(self.at + 1);
    }

    /// The next key of an object, with its escapes. The caller must then step over its value.
    pub(super) fn next_key(&mut self) -> Option<&'a [u8]> {
        (self.peek()? == b'"').then(|| self.string())
    }

    /// Whether a list has another item. The caller must then step over it.
    pub(super) fn has_item(&mut self) -> bool {
        !matches!(self.peek(), None | Some(b']' | b'}'))
    }

    /// Steps over a value, and returns its text.
    pub(super) fn skip(&mut self) -> &'a [u8] {
        self.peek();
        let (start, mut depth) = (self.at, 0_usize);
        while let Some(&byte) = self.json.get(self.at) {
            match byte {
                b',' | b']' | b'}' if depth == 0 => break,
                b'"' => _ = self.string(),
                b'[' | b'{' => (depth, self.at) = (depth + 1, self.at + 1),
                b']' | b'}' => (depth, self.at) = (depth - 1, self.at + 1),
                _ => self.at += 1,
            }
        }
        &self.json[start..self.at]
    }

    /// Steps over the string that begins here, and returns what is between its quotes.
    fn string(&mut self) -> &'a [u8] {
        let start = self.at + 1;
        // Most strings are names, which end before a search with vectors has begun.
        let mut from = start;
        while from < start + SHORT_STRING_BYTES
            && let Some(word) = self.json.get(from..).and_then(<[u8]>::first_chunk)
        {
            let plain_count = plain_bytes(*word);
            from += plain_count;
            if plain_count < word.len() {
                break;
            }
        }
        if self.json.get(from) == Some(&b'"') {
            self.at = from + 1;
            return &self.json[start..from];
        }
        while let Some(rest) = self.json.get(from..)
            && let Some(offset) = memchr::memchr2(b'"', b'\\', rest)
        {
            if rest[offset] == b'"' {
                self.at = from + offset + 1;
                return &self.json[start..from + offset];
            }
            from += offset + 2;
        }
        self.at = self.json.len();
        &[]
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_string_ends_at_its_closing_quote(text in r#"[a#\]é]{0,40}["\\]?[a"\\]{0,9}"#, rest in "[\",]{0,9}") {
            let quoted = serde_json::to_string(&text).unwrap();
            let json = format!("{quoted}{rest}");
            prop_assert_eq!(end_of_string(json.as_bytes(), 0), Some(quoted.len()));
        }
    }
}
