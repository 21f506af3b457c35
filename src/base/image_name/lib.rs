//! Parses image references, in the format that registries, Docker and the kubelet share
//! (<https://github.com/distribution/reference>): `[registry[:port]/]path[:tag][@digest]`.
//!
//! Checks only the format, not whether the image exists.

/// The maximum length of the path in bytes, as the reference format defines it.
pub const PATH_BYTES_MAX: usize = 255;
/// The maximum length of the tag in bytes, as the reference format defines it.
pub const TAG_BYTES_MAX: usize = 128;
/// The number of hexadecimal digits in a SHA-256 hash.
const SHA256_DIGITS: usize = 64;
/// The known digest algorithms, each with its number of hexadecimal digits.
const DIGEST_ALGORITHMS: [(&str, usize); 3] =
    [("sha256", SHA256_DIGITS), ("sha384", 96), ("sha512", 128)];

/// The parts of an image reference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reference<'a> {
    /// The registry's host and optional port. If `None`, the container runtime chooses the registry.
    pub registry: Option<&'a str>,
    /// For example `library/busybox`. The path is not normalised.
    pub path: &'a str,
    /// For example `1.36`. A reference with neither a tag nor a digest means the tag `latest`.
    pub tag: Option<&'a str>,
    /// For example `sha256:…`. If a reference has both a tag and a digest, the tag is ignored.
    pub digest: Option<&'a str>,
}

/// Why a text is not an image reference.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReferenceError {
    /// An upper-case letter in the path.
    #[error("invalid reference format: repository name must be lowercase")]
    Uppercase,
    /// A scheme such as `https://` before the registry.
    #[error("invalid reference format: an image's name has no https:// or the like before it")]
    Scheme,
    /// The text consists of 64 hexadecimal digits, so it is an image id.
    #[error("invalid repository name: 64 hexadecimal digits are an id, not a name")]
    Id,
    /// Any other violation of the format.
    #[error("invalid reference format: expected [registry[:port]/]name[:tag][@digest]")]
    Format,
}

/// Splits an image reference into its parts.
pub fn parse(text: &str) -> Result<Reference<'_>, ReferenceError> {
    if text.len() == SHA256_DIGITS && text.bytes().all(is_lowercase_hex) {
        return Err(ReferenceError::Id);
    }
    if text.contains("://") {
        return Err(ReferenceError::Scheme);
    }
    let (rest, digest) = match text.split_once('@') {
        Some((rest, digest)) => (rest, Some(digest)),
        None => (text, None),
    };
    let (registry, rest) = match rest.split_once('/') {
        Some((first, rest)) if is_registry(first) => (Some(first), rest),
        _ => (None, rest),
    };
    let (path, tag) = match rest.split_once(':') {
        Some((path, tag)) => (path, Some(tag)),
        None => (rest, None),
    };
    if path.bytes().any(|b| b.is_ascii_uppercase()) {
        return Err(ReferenceError::Uppercase);
    }
    let is_valid = registry.is_none_or(is_host_with_optional_port)
        && path.len() <= PATH_BYTES_MAX
        && path.split('/').all(is_path_component)
        && tag.is_none_or(is_tag)
        && digest.is_none_or(is_digest);
    let reference = Reference {
        registry,
        path,
        tag,
        digest,
    };
    is_valid.then_some(reference).ok_or(ReferenceError::Format)
}

/// Whether `first`, the part before the first `/`, names a registry. Otherwise it is the start of the path.
fn is_registry(first: &str) -> bool {
    first == "localhost"
        || first.contains(['.', ':'])
        || first.bytes().any(|b| b.is_ascii_uppercase())
}

fn is_host_with_optional_port(text: &str) -> bool {
    let is_empty_or_port_suffix = |text: &str| {
        let port = text.strip_prefix(':');
        text.is_empty()
            || port.is_some_and(|p| !p.is_empty() && p.bytes().all(|b| b.is_ascii_digit()))
    };
    if let Some(rest) = text.strip_prefix('[') {
        let Some((address, port)) = rest.split_once(']') else {
            return false;
        };
        let is_ipv6_char = |b: u8| b.is_ascii_hexdigit() || b == b':';
        return !address.is_empty()
            && address.bytes().all(is_ipv6_char)
            && is_empty_or_port_suffix(port);
    }
    let (host, port) = text.split_at(text.find(':').unwrap_or(text.len()));
    let is_label = |label: &str| {
        !label.is_empty()
            && label
                .bytes()
                .all(|b| b.is_ascii_alphanumeric() || b == b'-')
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    host.split('.').all(is_label) && is_empty_or_port_suffix(port)
}

/// Whether the text consists of lower-case letters and digits, with `.`, `_`, `__` or any number of `-` between them.
fn is_path_component(text: &str) -> bool {
    let is_alphanumeric = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit();
    let bytes = text.as_bytes();
    let (Some(first), Some(last)) = (bytes.first(), bytes.last()) else {
        return false;
    };
    let is_separator = |characters: &[u8]| {
        matches!(characters, b"" | b"." | b"_" | b"__") || characters.iter().all(|b| *b == b'-')
    };
    is_alphanumeric(*first)
        && is_alphanumeric(*last)
        && bytes.split(|b| is_alphanumeric(*b)).all(is_separator)
}

fn is_tag(text: &str) -> bool {
    let is_word_char = |b: u8| b.is_ascii_alphanumeric() || b == b'_';
    text.len() <= TAG_BYTES_MAX
        && text.bytes().next().is_some_and(is_word_char)
        && text
            .bytes()
            .all(|b| is_word_char(b) || b == b'.' || b == b'-')
}

fn is_digest(text: &str) -> bool {
    let matches_algorithm = |(name, digits): &(&str, usize)| {
        let hash = text.strip_prefix(name).and_then(|t| t.strip_prefix(':'));
        hash.is_some_and(|hash| hash.len() == *digits && hash.bytes().all(is_lowercase_hex))
    };
    DIGEST_ALGORITHMS.iter().any(matches_algorithm)
}

fn is_lowercase_hex(byte: u8) -> bool {
    matches!(byte, b'0'..=b'9' | b'a'..=b'f')
}

#[cfg(test)]
mod tests {
    use super::*;

    const HASH: &str = "dbcc1c35ac38df41fd2f5e4130b32ffdb93ebae8b3dbe638c23575912276fc9c";

    #[test]
    fn a_reference_is_split_into_its_parts() {
        let digest = format!("sha256:{HASH}");
        let full_name = format!("registry.example:5000/a/b-c:1.0@{digest}");
        let parts = Reference {
            registry: Some("registry.example:5000"),
            path: "a/b-c",
            tag: Some("1.0"),
            digest: Some(&digest),
        };
        assert_eq!(parse(&full_name), Ok(parts));
        for (text, registry, path, tag) in [
            ("busybox", None, "busybox", None),
            ("busybox:1.36", None, "busybox", Some("1.36")),
            ("library/busybox", None, "library/busybox", None),
            ("192.168.0.1:80", None, "192.168.0.1", Some("80")),
            ("localhost/a", Some("localhost"), "a", None),
            ("Mine/a:B", Some("Mine"), "a", Some("B")),
            ("[fc00::1]:5000/a", Some("[fc00::1]:5000"), "a", None),
            ("dock__er/a---b", None, "dock__er/a---b", None),
            ("test_com/foo", None, "test_com/foo", None),
        ] {
            let parts = Reference {
                registry,
                path,
                tag,
                digest: None,
            };
            assert_eq!(parse(text), Ok(parts), "{text}");
        }
    }

    #[test]
    fn invalid_image_name_is_refused_with_its_reason() {
        use ReferenceError::{Format, Id, Scheme, Uppercase};
        for (text, reason) in [
            ("https://registry.example/app:1", Scheme),
            ("BusyBox:1.36", Uppercase),
            ("docker/Docker", Uppercase),
            (HASH, Id),
        ] {
            assert_eq!(parse(text), Err(reason), "{text}");
        }
        let long_path = "a".repeat(PATH_BYTES_MAX + 1);
        let long_tag = format!("a:{}", "t".repeat(TAG_BYTES_MAX + 1));
        let short_digest = format!("a@sha256:{}", &HASH[1..]);
        for text in [
            "",
            " ",
            "a b",
            "a ",
            "-a",
            "a/",
            "/a",
            "a//b",
            "a..b",
            "a_.b",
            "a-.b",
            "a___b",
            "____/____",
            "a:",
            "a:-x",
            "a:b:c",
            "a@b",
            "a@sha256:",
            "a\n",
            "ä",
            "[fc00::1]",
            "fc00::1:5000/a",
            "[fe80::1%eth0]:5000/a",
            "-docker.io/a",
            "docker.io:/a",
            "docker.io:x/a",
            &long_path,
            &long_tag,
            &short_digest,
        ] {
            assert_eq!(parse(text), Err(Format), "{text:?}");
        }
    }
}
