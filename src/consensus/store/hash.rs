//! A 64-bit hash that gives the same result on every machine, in every version and in every run. It is used for
//! checksums and to compare replicas.
//!
//! The hash is not cryptographic: it detects accidental damage, but not attacks.

/// 2^64 divided by the golden ratio. This number is odd and has evenly spread bits, so multiplying by it mixes the low
/// bits of a word into the high bits.
const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

/// The state of the hash. A call of `write_u64` gives a different result if either the state or the input word is
/// different (but not both). So two inputs that differ in only one 64-bit word never have the same hash.
#[derive(Clone, Copy, Debug)]
pub(super) struct StableHash(u64);

impl StableHash {
    pub(super) fn new() -> Self {
        Self(MULTIPLIER)
    }

    pub(super) fn write_u64(&mut self, word: u64) {
        self.0 = (self.0.rotate_left(29) ^ word).wrapping_mul(MULTIPLIER);
    }

    /// Hashes the bytes and their length, so that the parts `["ab", "c"]` and `["a", "bc"]` have different hashes.
    pub(super) fn write_bytes(&mut self, bytes: &[u8]) {
        self.write_u64(bytes.len() as u64);
        let (words, remainder) = bytes.as_chunks::<8>();
        for word in words {
            self.write_u64(u64::from_le_bytes(*word));
        }
        let mut last_word = [0; 8];
        last_word[..remainder.len()].copy_from_slice(remainder);
        self.write_u64(u64::from_le_bytes(last_word));
    }

    pub(super) fn finish(self) -> u64 {
        let mixed = (self.0 ^ (self.0 >> 32)).wrapping_mul(MULTIPLIER);
        mixed ^ (mixed >> 29)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn hash(parts: &[&[u8]]) -> u64 {
        let mut hash = StableHash::new();
        for part in parts {
            hash.write_bytes(part);
        }
        hash.finish()
    }

    #[test]
    fn known_hashes_do_not_change() {
        // Computed independently, with a few lines of Python.
        assert_eq!(hash(&[]), 0xab16_9ebd_5d0c_32dc);
        assert_eq!(hash(&[b"kagero"]), 0x5d5e_7b8e_d0ea_0625);
        assert_eq!(hash(&[b"pods/default/web-1", b""]), 0x87ec_0f48_9ee7_5b4e);
    }

    #[test]
    fn the_boundaries_between_parts_affect_the_hash() {
        assert_ne!(hash(&[b"ab", b"c"]), hash(&[b"a", b"bc"]));
        assert_ne!(hash(&[b"a"]), hash(&[b"a\0"]));
    }

    proptest! {
        #[test]
        fn one_flipped_bit_changes_the_hash(mut bytes: Vec<u8>, at: prop::sample::Index, bit in 0..8_u32) {
            prop_assume!(!bytes.is_empty());
            let before = hash(&[&bytes]);
            let at = at.index(bytes.len());
            bytes[at] ^= 1 << bit;
            prop_assert_ne!(before, hash(&[&bytes]));
        }
    }
}
