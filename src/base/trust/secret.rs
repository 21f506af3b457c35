//! [`ClusterSecret`]: a text that all members of a cluster share. A machine needs it to become a member, which is a
//! node with a replica of the cluster's state.

use std::collections::BTreeSet;
use std::fmt::{self, Write};

use ring::hkdf;

/// The minimum length of a secret. A secret must be long, because an attacker can test guesses offline against the
/// public certificate of the cluster's authority.
const CHARACTERS_MIN: usize = 32;
/// The minimum number of different characters in a secret. `kagero secret` uses the 16 hex digits.
const DISTINCT_CHARACTERS_MIN: usize = 8;
/// The maximum length of a secret. A longer text probably comes from a wrong file, such as a certificate or a binary.
const CHARACTERS_MAX: usize = 1_024;
/// The HKDF salt. It separates Kagero's keys from keys that other programs may derive from the same text. The `1` is
/// the version of the key derivation.
const SALT: &[u8] = b"kagero 1";

/// An invisible character that some editors put at the start of a file.
pub const BYTE_ORDER_MARK: char = '\u{feff}';

/// The cluster's secret. While the secret is being replaced, this type also holds the previous secret.
#[derive(Clone, PartialEq, Eq)]
pub struct ClusterSecret {
    current: String,
    previous: Option<String>,
}

/// Why a text is not a valid secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SecretError {
    /// There is no line with text.
    #[error("it is empty; `kagero secret` makes one")]
    Empty,
    /// There are more than two lines.
    #[error(
        "it has {0} lines; expected one line with the cluster's secret, and during a replacement a second line with the old secret"
    )]
    Lines(usize),
    /// A line is too long, or so short that it could be guessed.
    #[error(
        "line {line} has {characters} characters, expected {CHARACTERS_MIN} to {CHARACTERS_MAX}: a secret that people \
         can remember can be guessed; `kagero secret` makes a good one"
    )]
    Length {
        /// The number of the line.
        line: usize,
        /// The length of the line.
        characters: usize,
    },
    /// A line has too few different characters, like `xxxx…`, so it could be guessed.
    #[error(
        "line {0} has fewer than {DISTINCT_CHARACTERS_MIN} different characters; `kagero secret` makes a good one"
    )]
    TooFewDistinct(usize),
    /// There are two secrets, and the first one can be read with or without a byte order mark.
    #[error(
        "it has two lines and begins with a byte order mark, which an editor added; save it as UTF-8 without one. \
         If the nodes already use the mark as part of the secret, put an empty line before it"
    )]
    ByteOrderMark,
}

impl ClusterSecret {
    /// Parses the text of a secret file. The first line is the current secret. While the secret is being replaced, a
    /// second line holds the previous secret.
    ///
    /// A byte order mark at the start is no part of the secret. But a cluster of the release `51897ac5` derived its keys
    /// from the line with the mark, so that line counts as the previous secret.
    pub fn parse(text: &str) -> Result<Self, SecretError> {
        let Some(unmarked) = text.strip_prefix(BYTE_ORDER_MARK) else {
            return Self::parse_lines(text);
        };
        let secret = Self::parse_lines(unmarked)?;
        if secret.previous.is_some() {
            return Err(SecretError::ByteOrderMark);
        }
        let marked = text.lines().next().map(str::trim);
        let previous = marked.filter(|line| line.ends_with(&secret.current));
        Ok(Self::from_texts(&secret.current, previous))
    }

    /// Whether a byte order mark is part of one of the secrets.
    pub fn has_byte_order_mark(&self) -> bool {
        let mut texts = std::iter::once(&self.current).chain(&self.previous);
        texts.any(|text| text.starts_with(BYTE_ORDER_MARK))
    }

    fn parse_lines(text: &str) -> Result<Self, SecretError> {
        let lines = text.lines().map(str::trim);
        let lines: Vec<_> = lines.filter(|line| !line.is_empty()).collect();
        for (index, line) in lines.iter().enumerate() {
            let (line_number, characters) = (index + 1, line.chars().count());
            if !(CHARACTERS_MIN..=CHARACTERS_MAX).contains(&characters) {
                return Err(SecretError::Length {
                    line: line_number,
                    characters,
                });
            }
            if line.chars().collect::<BTreeSet<_>>().len() < DISTINCT_CHARACTERS_MIN {
                return Err(SecretError::TooFewDistinct(line_number));
            }
        }
        match lines[..] {
            [] => Err(SecretError::Empty),
            [current] => Ok(Self::from_texts(current, None)),
            [current, previous] => Ok(Self::from_texts(current, Some(previous))),
            _ => Err(SecretError::Lines(lines.len())),
        }
    }

    fn from_texts(current: &str, previous: Option<&str>) -> Self {
        Self {
            current: current.to_owned(),
            previous: previous.map(str::to_owned),
        }
    }

    /// Returns the text of a new secret. `entropy` must be fresh, secret random bytes.
    pub fn generate(entropy: [u8; 32]) -> String {
        hex(&entropy)
    }

    /// Derives a key from the current secret. `purpose` is a label that says what the key is for. The key is the same
    /// on every member, and does not reveal the keys for other purposes.
    pub fn derive(&self, purpose: &str) -> [u8; 32] {
        derive(self.current.as_bytes(), purpose)
    }

    /// Derives a key for `purpose` from each secret, the current secret first. With these keys, signatures by the
    /// previous secret stay valid until that secret is removed.
    pub fn derive_all(&self, purpose: &str) -> Vec<[u8; 32]> {
        let keys = self.all().map(|secret| derive(secret, purpose));
        keys.collect()
    }

    /// Eight characters by which people can compare secrets. They do not reveal the secret.
    pub fn fingerprint(&self) -> String {
        fingerprint(self.current.as_bytes())
    }

    /// Splits this value into one `ClusterSecret` for the current secret and, if present, one for the previous secret.
    pub fn split(&self) -> Vec<Self> {
        let texts = std::iter::once(&self.current).chain(&self.previous);
        texts.map(|text| Self::from_texts(text, None)).collect()
    }

    /// The secrets, the newest first.
    pub(crate) fn all(&self) -> impl Iterator<Item = &[u8]> {
        let secrets = std::iter::once(&self.current).chain(&self.previous);
        secrets.map(String::as_bytes)
    }
}

impl fmt::Debug for ClusterSecret {
    /// Prints only the fingerprint, so that the secret never appears in a log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClusterSecret({})", self.fingerprint())
    }
}

/// Eight characters that tell secrets apart.
pub(crate) fn fingerprint(secret: &[u8]) -> String {
    hex(&derive(secret, "name")[..4])
}

/// Derives a key from a secret with HKDF-SHA256 (RFC 5869). Each `purpose` gives a different key.
pub(crate) fn derive(secret: &[u8], purpose: &str) -> [u8; 32] {
    let key = hkdf::Salt::new(hkdf::HKDF_SHA256, SALT).extract(secret);
    let mut derived = [0; 32];
    let info = [purpose.as_bytes()];
    let result = key
        .expand(&info, hkdf::HKDF_SHA256)
        .and_then(|key_material| key_material.fill(&mut derived));
    result.expect("HKDF-SHA256 gives up to 8,160 bytes");
    derived
}

fn hex(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(2 * bytes.len());
    for byte in bytes {
        let _ = write!(text, "{byte:02x}"); // writing to a String cannot fail
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_generated_secret_is_accepted_and_a_weak_secret_is_refused() {
        let secret = ClusterSecret::generate([7; 32]);
        // The 32 input bytes are all equal, so this secret has too few distinct characters.
        assert_eq!(
            ClusterSecret::parse(&secret),
            Err(SecretError::TooFewDistinct(1))
        );
        let bytes = std::array::from_fn(|index| (index as u8).wrapping_mul(37));
        let secret = ClusterSecret::generate(bytes);
        assert!(ClusterSecret::parse(&format!("{secret}\n")).is_ok());
        let error_of = |text: &str| ClusterSecret::parse(text).unwrap_err().to_string();
        assert!(error_of("\n").contains("kagero secret"));
        assert!(error_of("password123").contains("11 characters"));
        assert!(error_of(&[&*secret; 3].join("\n")).contains("3 lines"));
        assert!(error_of(&format!("{secret}\nold")).contains("line 2"));
    }

    #[test]
    fn a_byte_order_mark_keeps_the_secret_and_still_opens_what_was_sealed_with_the_mark() {
        let text = "0123456789abcdef".repeat(2);
        let secret = ClusterSecret::parse(&format!("\u{feff}{text}\r\n")).unwrap();
        let marked_key = derive(format!("\u{feff}{text}").as_bytes(), "a");
        assert_eq!(
            secret.derive_all("a"),
            [derive(text.as_bytes(), "a"), marked_key]
        );
        assert!(secret.has_byte_order_mark());
        assert!(!ClusterSecret::parse(&text).unwrap().has_byte_order_mark());
        let two_lines = format!("\u{feff}{text}\n{text}0\n");
        assert_eq!(
            ClusterSecret::parse(&two_lines),
            Err(SecretError::ByteOrderMark)
        );
        let as_advised = ClusterSecret::parse(&format!("\n{two_lines}")).unwrap();
        assert_eq!(as_advised.derive("a"), marked_key);
    }

    #[test]
    fn each_purpose_and_each_secret_gives_a_different_key() {
        let [current_secret, previous_secret] =
            ["0123456789abcdef", "fedcba9876543210"].map(|half| half.repeat(2));
        let both = ClusterSecret::parse(&format!("{current_secret}\n{previous_secret}")).unwrap();
        let [current_secret, previous_secret] =
            [current_secret, previous_secret].map(|text| ClusterSecret::parse(&text).unwrap());
        assert_ne!(current_secret.derive("a"), current_secret.derive("b"));
        assert_ne!(current_secret.derive("a"), previous_secret.derive("a"));
        assert_eq!(both.derive("a"), current_secret.derive("a"));
        assert_eq!(
            both.derive_all("a"),
            [current_secret.derive("a"), previous_secret.derive("a")]
        );
        assert_eq!(both.fingerprint(), current_secret.fingerprint());
        assert_eq!(both.split(), [current_secret.clone(), previous_secret]);
        assert!(!format!("{current_secret:?}").contains("0123456789"));
        // Existing clusters depend on this value: it must never change.
        assert_eq!(current_secret.fingerprint(), "bcb73d9b");
    }
}
