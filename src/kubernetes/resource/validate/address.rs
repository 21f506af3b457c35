//! Checks IP addresses and ranges in any kind of object. The error messages are the same as in Kubernetes.

use std::net::{IpAddr, Ipv6Addr};

use serde_json::Value;

use super::Causes;

/// The IPv6 addresses of the metadata services of AWS and Google. The check for link-local addresses rejects their IPv4
/// address (169.254.169.254), but not these IPv6 addresses.
const METADATA_SERVICES: [Ipv6Addr; 2] = [
    Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254),
    Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254),
];

/// Returns the IP address, or adds an error if the value is not a valid IP address.
pub(super) fn check_ip(value: &Value, path: &str, causes: &mut Causes) -> Option<IpAddr> {
    let address = value.as_str().and_then(|text| text.parse().ok());
    if address.is_none() {
        let detail = "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)";
        causes.invalid(path, value, detail);
    }
    address
}

/// Like [`check_ip`], but for an address to which traffic is forwarded, such as an endpoint. Rejects loopback and
/// link-local addresses. Otherwise a user could reach servers that only the node may reach, such as the cloud's
/// metadata service.
pub(super) fn check_destination(value: &Value, path: &str, causes: &mut Causes) {
    let Some(address) = check_ip(value, path, causes) else {
        return;
    };
    // The kernel treats `::ffff:127.0.0.1` as `127.0.0.1`.
    let address = address.to_canonical();
    let (is_link_local, is_link_local_multicast) = match address {
        IpAddr::V4(v4) => (v4.is_link_local(), v4.octets()[..3] == [224, 0, 0]),
        IpAddr::V6(v6) => (
            v6.is_unicast_link_local(),
            // `ff` means multicast, and `2` means link-local. The mask ignores the four flag bits between them.
            v6.segments()[0] & 0xff0f == 0xff02,
        ),
    };
    for (is_violated, detail) in [
        (
            address.is_unspecified(),
            "may not be unspecified (0.0.0.0 or ::)",
        ),
        (
            address.is_loopback(),
            "may not be in the loopback range (127.0.0.0/8, ::1/128)",
        ),
        (
            is_link_local,
            "may not be in the link-local range (169.254.0.0/16, fe80::/10)",
        ),
        (
            is_link_local_multicast,
            "may not be in the link-local multicast range (224.0.0.0/24, ff02::/10)",
        ),
        (
            METADATA_SERVICES.iter().any(|service| address == *service),
            "may not be the address of a cloud's metadata service",
        ),
    ] {
        if is_violated {
            causes.invalid(path, value, detail);
        }
    }
}

/// Adds an error if the text is not a CIDR range such as `10.0.0.0/8`.
pub(super) fn check_cidr(text: &str, path: &str, causes: &mut Causes) {
    let is_range = text
        .split_once('/')
        .is_some_and(|(address, prefix_length)| {
            let length_max = match address.parse() {
                Ok(IpAddr::V4(_)) => 32,
                Ok(IpAddr::V6(_)) => 128,
                Err(_) => return false,
            };
            prefix_length
                .parse::<u8>()
                .is_ok_and(|prefix_length| prefix_length <= length_max)
        });
    if !is_range {
        let detail = "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)";
        causes.invalid(path, &text.into(), detail);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn loopback_link_local_and_metadata_addresses_are_refused_as_destinations() {
        for (address, expected) in [
            ("10.0.0.1", ""),
            ("2001:db8::1", ""),
            ("224.0.1.1", ""),
            ("10.0.0", "must be a valid IP address"),
            ("010.0.0.1", "must be a valid IP address"),
            ("0.0.0.0", "may not be unspecified"),
            ("127.0.0.53", "may not be in the loopback range"),
            ("::ffff:127.0.0.1", "may not be in the loopback range"),
            ("169.254.169.254", "may not be in the link-local range"),
            ("fe80::1", "may not be in the link-local range"),
            ("fd00:ec2::254", "metadata service"),
            ("224.0.0.1", "may not be in the link-local multicast range"),
            ("ff02::1", "may not be in the link-local multicast range"),
        ] {
            let mut causes = Causes::default();
            check_destination(&json!(address), "ip", &mut causes);
            assert_eq!(causes.is_empty(), expected.is_empty(), "{address}");
            assert!(causes.to_string().contains(expected), "{causes}");
        }
    }

    #[test]
    fn a_range_needs_an_address_and_a_valid_prefix_length() {
        for (text, is_valid) in [
            ("10.0.0.0/8", true),
            ("fd00::/112", true),
            ("10.0.0.0/33", false),
            ("10.0.0.0", false),
            ("a/8", false),
        ] {
            let mut causes = Causes::default();
            check_cidr(text, "r", &mut causes);
            assert_eq!(causes.is_empty(), is_valid, "{text}");
        }
    }
}
