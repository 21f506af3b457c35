//! The servers from which a registry's content is fetched: the registry itself, or its mirrors.

use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use kagero_http_client::{Client, ProxyRule, client_builder};
use kagero_image_format::name::DOCKER_HUB;
use reqwest::Url;

use super::tls;
use crate::ImageError;

/// Where Docker Hub serves its images.
const DOCKER_HUB_HOST: &str = "registry-1.docker.io";
/// How long a request waits in all for a registry that asks for pauses. Registries count requests by the minute.
const REGISTRY_PATIENCE: Duration = Duration::from_secs(60);
/// The same for a mirror, after which there is another source to try.
const MIRROR_PATIENCE: Duration = Duration::from_secs(3);

/// A server that speaks the registry's protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Source {
    /// The scheme, host and port: `https://host:port`.
    base_url: String,
    /// The prefix that this server puts before every repository name. A mirror for several registries may use one like
    /// `dockerhub-proxy/`. Usually empty.
    prefix: String,
    /// The name of the registry that this server mirrors. `None` if this server is the registry itself.
    mirrored_registry: Option<String>,
}

impl Source {
    /// The registry itself, not a mirror. A registry on loopback is reached with plain HTTP, because other machines cannot
    /// read that traffic.
    pub fn origin(registry: &str) -> Self {
        let host = if registry == DOCKER_HUB {
            DOCKER_HUB_HOST
        } else {
            registry
        };
        let scheme = if is_loopback(registry) {
            "http"
        } else {
            "https"
        };
        Self {
            base_url: format!("{scheme}://{host}"),
            prefix: String::new(),
            mirrored_registry: None,
        }
    }

    /// The mirror of `registry` at `url`, e.g. `https://mirror.example` or `http://10.0.0.2:5000/dockerhub`.
    pub fn mirror(url: &str, registry: &str) -> Result<Self, ImageError> {
        let malformed = || {
            ImageError::Name(format!(
                "the mirror {url:?} of {registry} is not a URL like https://mirror.example"
            ))
        };
        let parsed_url: Url = url.parse().map_err(|_| malformed())?;
        if !matches!(parsed_url.scheme(), "http" | "https") || !parsed_url.username().is_empty() {
            return Err(malformed());
        }
        let path = format!("{}/", parsed_url.path().trim_matches('/'));
        let path = path.strip_prefix("v2/").unwrap_or(&path).trim_matches('/');
        Ok(Self {
            base_url: parsed_url.origin().ascii_serialization(),
            prefix: if path.is_empty() {
                String::new()
            } else {
                format!("{path}/")
            },
            mirrored_registry: Some(registry.to_owned()),
        })
    }

    /// The name under which credentials for this server are looked up: a mirror's own host, or else `registry`.
    pub fn login_key<'a>(&'a self, registry: &'a str) -> &'a str {
        if self.mirrored_registry.is_some() {
            self.host()
        } else {
            registry
        }
    }

    /// How long a request waits in all if this server asks for pauses.
    pub fn patience(&self) -> Duration {
        if self.mirrored_registry.is_some() {
            MIRROR_PATIENCE
        } else {
            REGISTRY_PATIENCE
        }
    }

    /// The name under which credentials are looked up for a registry that this server redirects to. `None` if no login
    /// may begin there: without TLS, others could read the password, and the token server would need no TLS either.
    pub fn login_key_of_target<'a>(&self, target: &'a Url) -> Option<&'a str> {
        let host = target.authority();
        let is_local = is_loopback(self.host()) && is_loopback(host);
        let is_safe = (target.scheme() == "https" || is_local) && !host.contains('@');
        is_safe.then_some(if host == DOCKER_HUB_HOST {
            DOCKER_HUB
        } else {
            host
        })
    }

    fn host(&self) -> &str {
        self.base_url
            .split_once("://")
            .map_or(&self.base_url, |(_, host)| host)
    }

    /// The repository's name on this server.
    pub fn repository(&self, repository: &str) -> String {
        format!("{}{repository}", self.prefix)
    }

    pub fn url(&self, repository: &str, path: &str) -> String {
        // Pass the registry's name in the `ns` parameter, as containerd does. Mirrors that serve several registries
        // (Spegel, Dragonfly) need the parameter.
        let query = self
            .mirrored_registry
            .as_ref()
            .map_or_default(|registry| format!("?ns={registry}"));
        format!("{}/v2/{repository}/{path}{query}", self.base_url)
    }

    pub fn client(&self, connect_timeout: Duration) -> Result<Client, ImageError> {
        let tls_config = match tls::client_config() {
            // A machine without certificate authorities can still pull from its own node.
            Err(_) if self.base_url.starts_with("http://") => tls::trusting_nobody(),
            config => config,
        };
        let tls_config = tls_config.map_err(|error| {
            ImageError::Unavailable(format!(
                "no TLS: {error}; is the package ca-certificates installed?"
            ))
        })?;
        let builder = client_builder(ProxyRule::from_env())
            .tls_backend_preconfigured(tls_config)
            .user_agent(concat!("kagero/", env!("CARGO_PKG_VERSION")))
            .connect_timeout(connect_timeout)
            // Turn off reqwest's automatic decompression, which another crate may have enabled. A layer must arrive
            // exactly as stored, or its digest would not match.
            .no_gzip()
            .no_brotli()
            .no_zstd()
            .no_deflate();
        Client::build(builder).map_err(|error| {
            ImageError::Unavailable(format!("cannot create an HTTP client: {error}"))
        })
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.base_url)
    }
}

fn is_loopback(registry: &str) -> bool {
    let host = match registry.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|b| b.is_ascii_digit()) => host,
        _ => registry,
    };
    let address: Option<IpAddr> = host
        .trim_start_matches('[')
        .trim_end_matches(']')
        .parse()
        .ok();
    host == "localhost" || address.is_some_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_registries_are_used_without_tls() {
        let url = |registry| Source::origin(registry).url("a/b", "manifests/1");
        assert_eq!(
            url("localhost:5000"),
            "http://localhost:5000/v2/a/b/manifests/1"
        );
        assert_eq!(url("127.0.0.2"), "http://127.0.0.2/v2/a/b/manifests/1");
        assert_eq!(url("[::1]:80"), "http://[::1]:80/v2/a/b/manifests/1");
        assert_eq!(
            url("10.0.0.2:5000"),
            "https://10.0.0.2:5000/v2/a/b/manifests/1"
        );
        assert_eq!(
            url("docker.io"),
            "https://registry-1.docker.io/v2/a/b/manifests/1"
        );
        assert_eq!(
            url("localhost.example"),
            "https://localhost.example/v2/a/b/manifests/1"
        );
    }

    #[test]
    fn a_redirect_leads_to_a_login_only_with_tls() {
        for (target, expected) in [
            ("https://b.example:5000/v2/", Some("b.example:5000")),
            ("https://registry-1.docker.io/v2/", Some("docker.io")),
            ("https://c.example:1@b.example/v2/", None),
            ("http://b.example/v2/", None),
            ("http://127.0.0.1/v2/", None),
        ] {
            let target = target.parse().unwrap();
            assert_eq!(
                Source::origin("a.example").login_key_of_target(&target),
                expected
            );
        }
    }

    #[test]
    fn mirrors_have_their_own_scheme_and_path() {
        let url = |mirror| {
            let mirror = Source::mirror(mirror, "docker.io").unwrap();
            mirror.url(&mirror.repository("library/a"), "blobs/x")
        };
        assert_eq!(
            url("http://10.0.0.2:5000"),
            "http://10.0.0.2:5000/v2/library/a/blobs/x?ns=docker.io"
        );
        assert_eq!(
            url("https://harbor.example/v2/hub/"),
            "https://harbor.example/v2/hub/library/a/blobs/x?ns=docker.io"
        );
        assert_eq!(
            url("https://harbor.example/v2proxy"),
            "https://harbor.example/v2/v2proxy/library/a/blobs/x?ns=docker.io"
        );
        assert!(Source::mirror("10.0.0.2:5000", "docker.io").is_err());
        assert!(Source::mirror("file:///etc", "docker.io").is_err());
    }
}
