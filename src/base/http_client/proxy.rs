//! [`ProxyRule`]: which requests go through which proxy. The manual states the rule in `guides/install.md`.

use std::fmt;
use std::net::Ipv6Addr;

use hyper::Uri;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};

/// A proxy cannot reach this machine's loopback.
const LOOPBACK_HOSTS: &str = "localhost,127.0.0.0/8,::1";
/// The clouds' metadata services. Through a proxy, they would answer for the proxy's machine, with its credentials.
const METADATA_HOSTS: &str = "169.254.0.0/16,fd00:ec2::/32,metadata.google.internal";
/// The variables that give a bucket's client another metadata service.
const METADATA_VARIABLES: [&str; 7] = [
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    "AWS_METADATA_ENDPOINT",
    "AZURE_IDENTITY_ENDPOINT",
    "AZURE_MSI_ENDPOINT",
    "GCE_METADATA_HOST",
    "GCE_METADATA_IP",
    "GCE_METADATA_ROOT",
];

/// The proxies, and the hosts that are exempt from them. The default has no proxy.
#[derive(Clone, Default)]
pub struct ProxyRule {
    pub(crate) http: Option<String>,
    pub(crate) https: Option<String>,
    /// Both lists have the syntax of `NO_PROXY`.
    exempt_hosts: String,
    metadata_hosts: String,
}

impl ProxyRule {
    /// The rule of this process's environment.
    pub fn from_env() -> Self {
        Self::from_variables(|name| std::env::var(name).ok())
    }

    /// The rule of the environment that `lookup` reads. A variable that is empty, or names no proxy, counts as unset.
    pub fn from_variables(lookup: impl Fn(&str) -> Option<String>) -> Self {
        let variable = |name: &str| {
            let values = [lookup(name), lookup(&name.to_lowercase())];
            values.into_iter().flatten().find(|value| !value.is_empty())
        };
        let proxy = |name| variable(name).filter(|url| parse_proxy(url).is_some());
        let metadata_hosts = METADATA_VARIABLES.into_iter().filter_map(|name| {
            let service: Uri = lookup(name)?.parse().ok()?;
            Some(format!("{}:{}", service.host()?, port(&service)))
        });
        let metadata_hosts: Vec<_> = metadata_hosts.chain([METADATA_HOSTS.to_owned()]).collect();
        Self {
            http: proxy("HTTP_PROXY").or_else(|| proxy("ALL_PROXY")),
            https: proxy("HTTPS_PROXY").or_else(|| proxy("ALL_PROXY")),
            exempt_hosts: format!(
                "{LOOPBACK_HOSTS},{}",
                variable("NO_PROXY").unwrap_or_default()
            ),
            metadata_hosts: metadata_hosts.join(","),
        }
    }

    /// Replaces the environment's proxies and exemptions, even that of loopback, with those of one client's own
    /// settings. Metadata services stay exempt. `None` if `url` names no proxy.
    pub fn with_proxy(self, url: &str, exempt_hosts: &str) -> Option<Self> {
        parse_proxy(url).map(|_| Self {
            http: Some(url.to_owned()),
            https: Some(url.to_owned()),
            exempt_hosts: exempt_hosts.to_owned(),
            ..self
        })
    }

    /// Sends plain HTTP directly, to whatever host.
    #[must_use]
    pub fn only_for_https(self) -> Self {
        Self { http: None, ..self }
    }

    /// The proxy for `target`, for a caller that opens the tunnel itself. `None` means a direct connection.
    pub fn intercept(&self, target: &Uri) -> Option<Intercept> {
        parse_proxy(self.proxy_url(target)?)
    }

    pub(crate) fn proxy_url(&self, target: &Uri) -> Option<&str> {
        let url = if is_https(target) {
            &self.https
        } else {
            &self.http
        };
        let url = url.as_deref()?;
        // The matcher knows neither ports nor `*.example.com`.
        let port = format!(":{}", port(target));
        let hosts = self
            .exempt_hosts
            .split(',')
            .chain(self.metadata_hosts.split(','));
        let hosts = hosts.map(|host| match host.trim() {
            "*" => "*",
            host if host.parse::<Ipv6Addr>().is_ok() => host,
            host => host
                .strip_suffix(&port)
                .unwrap_or(host)
                .trim_start_matches(['*', '['])
                .trim_end_matches(']'),
        });
        let matcher = Matcher::builder()
            .all(url)
            .no(hosts.collect::<Vec<_>>().join(","));
        matcher.build_lossy().intercept(target).map(|_| url)
    }
}

/// Leaves out the proxies, whose URLs may hold passwords.
impl fmt::Debug for ProxyRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ProxyRule").finish_non_exhaustive()
    }
}

/// A proxy's URL for reqwest. As in Go's programs, a SOCKS5 proxy resolves the server's name, because the machine may
/// be unable to. reqwest would resolve it first.
pub(crate) fn with_remote_names(url: &str) -> String {
    match url.strip_prefix("socks5://") {
        Some(rest) => format!("socks5h://{rest}"),
        None => url.to_owned(),
    }
}

fn parse_proxy(url: &str) -> Option<Intercept> {
    let matcher = Matcher::builder().all(url).build_lossy();
    matcher.intercept(&Uri::from_static("https://any"))
}

fn is_https(target: &Uri) -> bool {
    target.scheme_str() == Some("https")
}

fn port(target: &Uri) -> u16 {
    target
        .port_u16()
        .unwrap_or(if is_https(target) { 443 } else { 80 })
}
