//! Parses image names, with the same grammar as registries, Docker and the kubelet
//! (<https://github.com/distribution/reference>): `[registry[:port]/]path[:tag][@digest]`.
//!
//! A short name refers to Docker Hub: `busybox` means `docker.io/library/busybox:latest`. This module checks only the
//! syntax, not whether the image exists.

use std::fmt;
use std::str::FromStr;

use crate::digest::Digest;

/// The default registry.
pub(crate) const DOCKER_HUB: &str = "docker.io";
/// The longest path that the grammar allows, in bytes.
const PATH_BYTES_MAX: usize = 255;
/// The longest tag that the grammar allows, in bytes.
const TAG_BYTES_MAX: usize = 128;

/// An image's full name. The image store looks up images by the string form of this name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reference {
    /// Host, with its port if it has one: `docker.io`, `localhost:5000`.
    pub registry: String,
    /// The path within the registry, such as `library/busybox`.
    pub repository: String,
    /// The tag or the digest.
    pub version: Version,
}

/// One version of a repository. If a name has both a tag and a digest, the digest is used.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    /// A name that may later point to different content.
    Tag(String),
    /// A hash that always refers to the same content.
    Digest(Digest),
}

/// Why a text is not a valid image name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// The path contains an upper-case letter.
    #[error("invalid reference format: repository name must be lowercase")]
    Uppercase,
    /// The name begins with a URL scheme, such as `https://`.
    #[error("invalid reference format: an image's name has no https:// or the like before it")]
    Scheme,
    /// The text is an image's id (64 hexadecimal digits), not a name.
    #[error("invalid repository name: 64 hexadecimal digits are an id, not a name")]
    Id,
    /// The name has any other syntax error.
    #[error("invalid reference format: expected [registry[:port]/]name[:tag][@digest]")]
    Format,
}

impl FromStr for Reference {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        if text.parse::<Digest>().is_ok() || format!("sha256:{text}").parse::<Digest>().is_ok() {
            return Err(NameError::Id);
        }
        if text.contains("://") {
            return Err(NameError::Scheme);
        }
        let (rest, digest) = match text.split_once('@') {
            Some((rest, digest)) => (rest, Some(digest)),
            None => (text, None),
        };
        let (registry, rest) = match rest.split_once('/') {
            Some((first_part, rest)) if is_registry(first_part) => (first_part, rest),
            _ => (DOCKER_HUB, rest),
        };
        let (path, tag) = match rest.split_once(':') {
            Some((path, tag)) => (path, Some(tag)),
            None => (rest, None),
        };
        if path.bytes().any(|b| b.is_ascii_uppercase()) {
            return Err(NameError::Uppercase);
        }
        let is_valid = is_host_and_port(registry)
            && path.split('/').all(is_path_component)
            && tag.is_none_or(is_tag);
        let digest = digest.map(str::parse).transpose();
        let (true, Ok(digest)) = (is_valid, digest) else {
            return Err(NameError::Format);
        };
        let tag_version = || Version::Tag(tag.unwrap_or("latest").to_owned());
        let version = digest.map_or_else(tag_version, Version::Digest);
        let reference = Self::normalize(registry, path, version);
        // The limit includes `library/`, so that the full name is valid too.
        let is_short_enough = reference.repository.len() <= PATH_BYTES_MAX;
        is_short_enough
            .then_some(reference)
            .ok_or(NameError::Format)
    }
}

impl Reference {
    /// Normalizes a name. Docker Hub has several host names, and its official images are in `library/`.
    fn normalize(registry: &str, path: &str, version: Version) -> Self {
        let is_docker_hub = matches!(
            registry,
            DOCKER_HUB | "index.docker.io" | "registry-1.docker.io"
        );
        let is_official = is_docker_hub && !path.contains('/');
        Self {
            registry: if is_docker_hub { DOCKER_HUB } else { registry }.to_owned(),
            repository: if is_official {
                format!("library/{path}")
            } else {
                path.to_owned()
            },
            version,
        }
    }

    /// The digest, if the name has one.
    pub fn digest(&self) -> Option<&Digest> {
        match &self.version {
            Version::Digest(digest) => Some(digest),
            Version::Tag(_) => None,
        }
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.registry, self.repository)?;
        match &self.version {
            Version::Tag(tag) => write!(f, ":{tag}"),
            Version::Digest(digest) => write!(f, "@{digest}"),
        }
    }
}

/// Whether the text before the first `/` is a registry and not a part of the path.
fn is_registry(first_part: &str) -> bool {
    first_part == "localhost"
        || first_part.contains(['.', ':'])
        || first_part.bytes().any(|b| b.is_ascii_uppercase())
}

fn is_host_and_port(text: &str) -> bool {
    let is_port_suffix = |text: &str| {
        // `parse` alone would accept a leading `+`.
        let is_port = |port: &str| !port.starts_with('+') && port.parse::<u16>().is_ok();
        text.is_empty() || text.strip_prefix(':').is_some_and(is_port)
    };
    if let Some(rest) = text.strip_prefix('[') {
        let address_and_port = rest.split_once(']');
        return address_and_port.is_some_and(|(address, port)| {
            // The grammar does not allow the form `::ffff:1.2.3.4`.
            !address.contains('.')
                && address.parse::<std::net::Ipv6Addr>().is_ok()
                && is_port_suffix(port)
        });
    }
    let (host, port) = text.split_at(text.find(':').unwrap_or(text.len()));
    let is_label_byte = |b: u8| b.is_ascii_alphanumeric() || b == b'-';
    let is_label = |label: &str| {
        !label.is_empty()
            && label.bytes().all(is_label_byte)
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    host.split('.').all(is_label) && is_port_suffix(port)
}

/// Whether `text` is a valid path component: lower-case letters and digits, which may be separated by `.`, `_`, `__` or
/// any number of `-`.
fn is_path_component(text: &str) -> bool {
    let is_alphanumeric = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit();
    let bytes = text.as_bytes();
    let (Some(first), Some(last)) = (bytes.first(), bytes.last()) else {
        return false;
    };
    let is_separator =
        |run: &[u8]| matches!(run, b"" | b"." | b"_" | b"__") || run.iter().all(|b| *b == b'-');
    is_alphanumeric(*first)
        && is_alphanumeric(*last)
        && bytes.split(|b| is_alphanumeric(*b)).all(is_separator)
}

fn is_tag(text: &str) -> bool {
    let is_word_byte = |b: u8| b.is_ascii_alphanumeric() || b == b'_';
    text.len() <= TAG_BYTES_MAX
        && text.bytes().next().is_some_and(is_word_byte)
        && text
            .bytes()
            .all(|b| is_word_byte(b) || b == b'.' || b == b'-')
}

#[cfg(test)]
mod tests {
    use super::*;

    const HASH: &str = "dbcc1c35ac38df41fd2f5e4130b32ffdb93ebae8b3dbe638c23575912276fc9c";

    #[test]
    fn short_names_are_expanded() {
        let by_digest = format!("registry.example:5000/a/b-c:1.0@sha256:{HASH}");
        let without_tag = format!("registry.example:5000/a/b-c@sha256:{HASH}");
        for (text, full_name) in [
            ("busybox", "docker.io/library/busybox:latest"),
            ("busybox:1.36", "docker.io/library/busybox:1.36"),
            (
                "index.docker.io/busybox",
                "docker.io/library/busybox:latest",
            ),
            ("grafana/grafana:11", "docker.io/grafana/grafana:11"),
            ("localhost/a", "localhost/a:latest"),
            ("Mine/a:B", "Mine/a:B"),
            ("[fc00::1]:5000/a", "[fc00::1]:5000/a:latest"),
            ("ghcr.io/dock__er/a---b:v1", "ghcr.io/dock__er/a---b:v1"),
            (&by_digest, &without_tag),
        ] {
            assert_eq!(text.parse::<Reference>().unwrap().to_string(), full_name);
            assert_eq!(
                full_name.parse::<Reference>().unwrap().to_string(),
                full_name,
                "a full name must parse to itself"
            );
        }
    }

    #[test]
    fn invalid_image_name_is_refused_with_its_reason() {
        let short_digest = format!("a@sha256:{}", &HASH[1..]);
        let long_path = "a".repeat(PATH_BYTES_MAX + 1);
        let long_tag = format!("a:{}", "t".repeat(TAG_BYTES_MAX + 1));
        let assert_refused =
            |text: &str, reason| assert_eq!(text.parse::<Reference>(), Err(reason), "{text:?}");
        assert_refused("https://registry.example/app:1", NameError::Scheme);
        assert_refused("BusyBox:1.36", NameError::Uppercase);
        assert_refused(HASH, NameError::Id);
        assert_refused(&format!("sha256:{HASH}"), NameError::Id);
        for text in [
            "",
            " ",
            "a b",
            "a ",
            "-a",
            "a/",
            "/a",
            "a//b",
            "a/../b",
            "a..b",
            "a_.b",
            "a___b",
            "a:",
            "a:-x",
            "a:b:c",
            "a@b",
            "a@sha256:",
            "a\n",
            "ä",
            "fc00::1:5000/a",
            "[fe80::1%eth0]:5000/a",
            "-docker.io/a",
            "docker.io:/a",
            "docker.io:99999/a",
            "docker.io:+80/a",
            "[::ffff:1.2.3.4]/a",
            &long_path,
            &long_tag,
            &short_digest,
        ] {
            assert_refused(text, NameError::Format);
        }
    }
}
