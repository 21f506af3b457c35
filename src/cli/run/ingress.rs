//! The flags of `kagero run` about Ingresses.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};

use clap::Args;
use kagero_machine::ingress::acme::AcmeOptions;
use kagero_machine::ingress::{AccessLog, AccessLogFormat, AddressRanges, IngressOptions};

/// Where Ingresses are served, and where their certificates come from.
#[derive(Args, Clone, Debug)]
pub struct IngressArgs {
    /// HTTP and HTTPS listeners for Ingresses: two ports, two ADDRESS:PORT pairs, or `off`. The ports are bound once an
    /// Ingress exists
    #[arg(long, env = "KAGERO_INGRESS", value_name = "HTTP,HTTPS", default_value = "80,443", value_parser = parse_listen_addresses)]
    pub ingress: ListenAddresses,
    /// Load balancers or tunnels in front of the nodes. Ingresses take the visitor's address and scheme from their
    /// X-Forwarded-For and X-Forwarded-Proto
    #[arg(long, env = "KAGERO_INGRESS_TRUSTED_PROXIES", value_name = "RANGE,…", value_delimiter = ',', value_parser = parse_proxy_range)]
    pub ingress_trusted_proxies: Vec<String>,
    /// Email address for ACME. Enables ordering and renewing certificates for Ingresses whose Secret is missing. The
    /// address is sent to the certificate authority, and by setting it you agree to its terms
    #[arg(long, env = "KAGERO_ACME_EMAIL", value_name = "ADDRESS", value_parser = parse_email)]
    pub acme_email: Option<String>,
    /// Directory URL of the ACME server that issues the certificates
    #[arg(
        long,
        env = "KAGERO_ACME_SERVER",
        value_name = "URL",
        default_value = "https://acme-v02.api.letsencrypt.org/directory"
    )]
    pub acme_server: String,
    /// The access log
    #[command(flatten)]
    access_log: AccessLogArgs,
}

#[derive(Args, Clone, Debug)]
struct AccessLogArgs {
    /// File that gets a line for each request to this node's Ingresses, or `-` for standard output. The file is rotated at
    /// 20 MiB, and four older ones are kept
    #[arg(long, env = "KAGERO_INGRESS_ACCESS_LOG", value_name = "FILE")]
    ingress_access_log: Option<PathBuf>,
    /// Format of --ingress-access-log
    #[arg(
        long,
        env = "KAGERO_INGRESS_ACCESS_LOG_FORMAT",
        value_name = "FORMAT",
        value_enum,
        default_value = "combined"
    )]
    ingress_access_log_format: FormatChoice,
}

/// Values of `--ingress-access-log-format`.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum FormatChoice {
    /// The default of nginx
    Combined,
    /// An object on each line, also with the host, the Ingress, the endpoint and the duration
    Json,
}

/// Two lists of addresses: the first for HTTP, the second for HTTPS. The node tries the addresses of a list in order,
/// and listens on the first address that it can bind. `None` if Ingresses are not served.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenAddresses(Option<[Vec<SocketAddr>; 2]>);

impl IngressArgs {
    /// The node's options for serving Ingresses; `None` with `--ingress off`.
    pub(super) fn options(&self) -> Option<IngressOptions> {
        let [http, https] = self.ingress.0.clone()?;
        let acme = self.acme_email.clone().map(|email| AcmeOptions {
            email,
            server: self.acme_server.clone(),
        });
        Some(IngressOptions { http, https, acme })
    }

    /// `None` without `--ingress-access-log`, and with `--ingress off`.
    pub(super) fn open_access_log(&self) -> anyhow::Result<Option<AccessLog>> {
        let path = self.access_log.ingress_access_log.as_deref();
        let Some(path) = path.filter(|_| self.ingress.0.is_some()) else {
            return Ok(None);
        };
        let format = match self.access_log.ingress_access_log_format {
            FormatChoice::Combined => AccessLogFormat::Combined,
            FormatChoice::Json => AccessLogFormat::Json,
        };
        let log = if path == Path::new("-") {
            AccessLog::to_stdout(format)
        } else {
            AccessLog::to_file(path, format)
        };
        let explain = |error| anyhow::anyhow!("--ingress-access-log {}: {error}", path.display());
        log.map(Some).map_err(explain)
    }

    pub(super) fn trusted_proxies(&self) -> AddressRanges {
        let ranges = self.ingress_trusted_proxies.iter();
        ranges
            .filter_map(|range| AddressRanges::parse(range))
            .collect()
    }
}

/// Checks an item of `--ingress-trusted-proxies`. An empty one stands for no proxy.
pub(in crate::cli) fn parse_proxy_range(text: &str) -> Result<String, String> {
    let text = text.trim();
    let is_valid = text.is_empty() || AddressRanges::parse(text).is_some();
    let invalid = || format!("`{text}` is neither an address nor a range, e.g. 10.0.0.0/8");
    is_valid.then(|| text.to_owned()).ok_or_else(invalid)
}

fn parse_listen_addresses(text: &str) -> Result<ListenAddresses, String> {
    if text == "off" {
        return Ok(ListenAddresses(None));
    }
    let invalid = || format!("`{text}` is neither `off` nor two ports or addresses, e.g. 80,443");
    let (http, https) = text.split_once(',').ok_or_else(invalid)?;
    let parse = |text: &str| parse_socket_addresses(text.trim()).ok_or_else(invalid);
    Ok(ListenAddresses(Some([parse(http)?, parse(https)?])))
}

/// Parses `ADDRESS:PORT` or a port. For a port alone, returns `[::]:PORT` and then `0.0.0.0:PORT`, which is the
/// fallback for a machine without IPv6.
fn parse_socket_addresses(text: &str) -> Option<Vec<SocketAddr>> {
    if let Ok(port) = text.parse::<u16>() {
        let (any_ipv6, any_ipv4) = (Ipv6Addr::UNSPECIFIED, Ipv4Addr::UNSPECIFIED);
        return Some(vec![(any_ipv6, port).into(), (any_ipv4, port).into()]);
    }
    Some(vec![text.parse().ok()?])
}

fn parse_email(text: &str) -> Result<String, String> {
    let parts = text.split_once('@');
    let is_valid = parts.is_some_and(|(name, host)| !name.is_empty() && host.contains('.'));
    let invalid = || format!("`{text}` is not an e-mail address");
    is_valid.then(|| text.to_owned()).ok_or_else(invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trusted_proxy_is_an_address_or_a_range() {
        for (text, is_valid) in [
            (" 10.0.0.0/8\r\n", true),
            ("::1", true),
            ("10.0.0.0/33", false),
            ("proxy", false),
        ] {
            assert_eq!(parse_proxy_range(text).is_ok(), is_valid, "{text}");
        }
    }

    #[test]
    fn the_ingress_flag_takes_two_addresses_or_off() {
        let parse = |text: &str| {
            let ListenAddresses(lists) = parse_listen_addresses(text).unwrap();
            let to_strings = |list: Vec<SocketAddr>| list.iter().map(ToString::to_string).collect();
            lists.map(|lists| lists.map(to_strings))
        };
        let wildcards = |port: u16| vec![format!("[::]:{port}"), format!("0.0.0.0:{port}")];
        assert_eq!(parse("off"), None);
        assert_eq!(parse("80,443"), Some([wildcards(80), wildcards(443)]));
        let http_on_loopback = Some([vec!["127.0.0.1:80".to_owned()], wildcards(443)]);
        assert_eq!(parse("127.0.0.1:80, 443"), http_on_loopback);
        for invalid in ["", "80", "80,443,8080", "on", "localhost:80,443"] {
            assert!(parse_listen_addresses(invalid).is_err(), "{invalid}");
        }
        assert!(parse_email("me@example.com").is_ok() && parse_email("me").is_err());
    }
}
