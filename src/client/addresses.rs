//! Helpers for addresses of the form `host:port`.

use std::net::{IpAddr, Ipv6Addr};

/// Whether the host is `localhost` or a loopback address.
pub fn is_loopback(address: &str) -> bool {
    address.starts_with("localhost:") || ip(address).is_some_and(|ip| ip.is_loopback())
}

/// The IP address in `host:port`; `None` if the host is a name.
pub fn ip(address: &str) -> Option<IpAddr> {
    host(address).parse().ok()
}

/// The host in `host:port`, without the brackets of an IPv6 address.
pub(crate) fn host(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

/// Checks that the value of an address flag has the form `host:port`.
pub fn parse_address(text: &str) -> Result<String, String> {
    let hint = "expected HOST:PORT, e.g. 127.0.0.1:7443, [::1]:7443 or n1.example:7443";
    let (host, port) = text.rsplit_once(':').ok_or(hint)?;
    let ipv6_text = host
        .strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'));
    let is_valid_host = ipv6_text.map_or_else(
        || !host.is_empty() && kagero_outbound::has_only_host_characters(host),
        |ip| ip.parse::<Ipv6Addr>().is_ok(),
    );
    if !is_valid_host {
        return Err(hint.into());
    }
    let port: Result<u16, _> = port.parse();
    port.map(|_| text.to_owned()).map_err(|_| {
        format!(
            "`{}` is not a port (0 to 65535)",
            text.rsplit(':').next().unwrap_or_default()
        )
    })
}

/// The API's port unless an address names another.
pub(crate) const API_PORT: u16 = 6443;

/// Converts what a user types for a node's API to `host:port`. A host gets the API's port, and a URL that of HTTPS.
#[doc(hidden)]
pub fn parse_api(text: &str) -> Result<String, String> {
    if text.starts_with("https://") {
        return crate::kubeconfig::host_and_port(text).map_err(|error| error.to_string());
    }
    let is_number = text.bytes().all(|byte| byte.is_ascii_digit());
    let address = match text.parse::<Ipv6Addr>() {
        Ok(ip) => format!("[{ip}]:{API_PORT}"),
        Err(_) if text.ends_with(']') || !text.contains(':') && !is_number => {
            format!("{text}:{API_PORT}")
        }
        Err(_) => text.to_owned(),
    };
    parse_address(&address).map_err(|_| {
        format!("`{text}` is not an address: expected HOST, HOST:PORT or https://HOST:PORT, e.g. 10.0.0.1, [::1]:{API_PORT} or https://n1.example:{API_PORT}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_api_is_named_in_any_usual_form() {
        for (text, address) in [
            ("10.0.0.1", "10.0.0.1:6443"),
            ("n1.example:1", "n1.example:1"),
            ("2001:db8::1", "[2001:db8::1]:6443"),
            ("[::1]", "[::1]:6443"),
            ("https://[::1]:2/", "[::1]:2"),
            ("https://n1", "n1:443"),
        ] {
            assert_eq!(parse_api(text).as_deref(), Ok(address));
        }
        for bad in [
            "",
            "6443",
            "n1:",
            "a b",
            "http://n1:1",
            "https://n1/path",
            "[n1]",
        ] {
            assert!(parse_api(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn addresses_need_host_and_port() {
        for good in ["127.0.0.1:0", "[::1]:7443", "n1.example:65535"] {
            assert_eq!(parse_address(good).as_deref(), Ok(good));
        }
        for bad in [
            "7443",
            ":7443",
            "n1",
            "n1:",
            "n1:65536",
            "::1:7443",
            "n1:http",
            "a b:1",
            "[n1]:1",
            "[]:1",
            "http://n1:1",
        ] {
            assert!(parse_address(bad).is_err(), "{bad}");
        }
    }
}
