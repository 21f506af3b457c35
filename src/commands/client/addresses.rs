//! Helpers for addresses of the form `host:port`.

use std::net::{IpAddr, Ipv6Addr};

pub use kagero_settings::values::address as parse_address;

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
}
