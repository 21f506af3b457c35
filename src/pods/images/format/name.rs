//! The full name of an image. The crate `kagero_image_name` has the grammar.
//!
//! A short name refers to Docker Hub: `busybox` means `docker.io/library/busybox:latest`. This module checks only the
//! syntax, not whether the image exists.

use std::fmt;
use std::str::FromStr;

use kagero_image_name::PATH_BYTES_MAX;
pub use kagero_image_name::ReferenceError as NameError;

use crate::digest::Digest;

/// The default registry.
pub const DOCKER_HUB: &str = "docker.io";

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

impl FromStr for Reference {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        if text.parse::<Digest>().is_ok() {
            return Err(NameError::Id);
        }
        let parts = kagero_image_name::parse(text)?;
        let registry = parts.registry.unwrap_or(DOCKER_HUB);
        let digest = parts.digest.map(str::parse).transpose();
        let (true, Ok(digest)) = (can_be_dialled(registry), digest) else {
            return Err(NameError::Format);
        };
        let tag_version = || Version::Tag(parts.tag.unwrap_or("latest").to_owned());
        let version = digest.map_or_else(tag_version, Version::Digest);
        let reference = Self::normalize(registry, parts.path, version);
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

/// Whether a registry's port and IPv6 address can exist. The grammar allows any digits in both.
fn can_be_dialled(registry: &str) -> bool {
    let bracketed = registry
        .strip_prefix('[')
        .and_then(|rest| rest.split_once(']'));
    let after_address = bracketed.map_or(registry, |(_, rest)| rest);
    let port = after_address.split_once(':').map(|(_, port)| port);
    bracketed.is_none_or(|(address, _)| address.parse::<std::net::Ipv6Addr>().is_ok())
        && port.is_none_or(|port| port.parse::<u16>().is_ok())
}

#[cfg(test)]
mod tests {
    use kagero_image_name::TAG_BYTES_MAX;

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
