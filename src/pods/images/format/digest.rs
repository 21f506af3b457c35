//! [`Digest`]: the hash that identifies content, such as a layer, in a registry and in the image store.

use std::fmt;
use std::str::FromStr;

use ring::digest::{Algorithm, Context, SHA256, SHA512};
use serde::{Deserialize, Serialize};

/// The hash of some content, as `sha256:<64 hexadecimal digits>`. SHA-512 is supported too. The OCI image specification
/// defines no other algorithm.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Digest(String);

/// The error for a text that is not a digest, or that names an unknown algorithm.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a digest: expected sha256: and 64 hexadecimal digits")]
pub struct DigestError(String);

impl Digest {
    /// The SHA-256 of some bytes.
    pub fn of(bytes: &[u8]) -> Self {
        let mut hasher = Hasher::sha256();
        hasher.update(bytes);
        hasher.finish()
    }

    /// The hexadecimal digits without the algorithm. The store uses them as a file name.
    pub fn hex(&self) -> &str {
        self.0.split_once(':').map_or("", |(_, hex)| hex)
    }

    /// The whole digest, such as `sha256:…`.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Splits `ALGORITHM:HEX` into its parts. Returns `None` if the algorithm is unknown.
    fn split_algorithm(text: &str) -> Option<(&'static Algorithm, &str)> {
        let (algorithm_name, hex) = text.split_once(':')?;
        match algorithm_name {
            "sha256" => Some((&SHA256, hex)),
            "sha512" => Some((&SHA512, hex)),
            _ => None,
        }
    }
}

impl FromStr for Digest {
    type Err = DigestError;

    fn from_str(text: &str) -> Result<Self, DigestError> {
        let is_hex = |hex: &str| hex.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
        let is_valid = Self::split_algorithm(text)
            .is_some_and(|(algorithm, hex)| hex.len() == algorithm.output_len() * 2 && is_hex(hex));
        is_valid.then(|| Self(text.to_owned())).ok_or_else(|| {
            let truncated: String = text.chars().take(100).collect();
            DigestError(truncated)
        })
    }
}

impl TryFrom<String> for Digest {
    type Error = DigestError;

    fn try_from(text: String) -> Result<Self, DigestError> {
        text.parse()
    }
}

impl From<Digest> for String {
    fn from(digest: Digest) -> Self {
        digest.0
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Hashes content that comes in pieces.
#[derive(Clone)]
pub struct Hasher {
    algorithm_name: &'static str,
    context: Context,
}

impl Hasher {
    /// A hasher that has seen no bytes.
    pub fn sha256() -> Self {
        Self {
            algorithm_name: "sha256",
            context: Context::new(&SHA256),
        }
    }

    /// Creates a hasher that uses the same algorithm as `digest`, so that the result can be compared with `digest`.
    pub fn with_algorithm_of(digest: &Digest) -> Self {
        if digest.as_str().starts_with("sha512") {
            return Self {
                algorithm_name: "sha512",
                context: Context::new(&SHA512),
            };
        }
        Self::sha256()
    }

    /// Hashes the next bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        self.context.update(bytes);
    }

    /// The digest of all bytes.
    pub fn finish(self) -> Digest {
        use fmt::Write;
        let mut text = format!("{}:", self.algorithm_name);
        for byte in self.context.finish().as_ref() {
            write!(text, "{byte:02x}").expect("writing to a String cannot fail");
        }
        Digest(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digests_match_known_test_vectors() {
        let empty = "sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
        assert_eq!(Digest::of(b"").as_str(), empty);
        let sha512 = format!("sha512:{}", "0".repeat(128)).parse().unwrap();
        assert!(
            Hasher::with_algorithm_of(&sha512)
                .finish()
                .as_str()
                .starts_with("sha512:cf83e1357eefb8bd")
        );
    }

    #[test]
    fn malformed_digests_and_path_traversal_are_refused() {
        let too_short = format!("sha256:{}", "a".repeat(63));
        let upper_case = format!("sha256:{}", "A".repeat(64));
        let traversal = format!("sha256:{}", "../".repeat(22));
        // `traversal` is cut to 71 characters, which is the length of a valid digest.
        for text in [
            "",
            "sha256:",
            "sha1:da39a3",
            &too_short,
            &upper_case,
            &traversal[..71],
        ] {
            assert!(text.parse::<Digest>().is_err(), "{text}");
        }
    }
}
