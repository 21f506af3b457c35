//! Turns the `--pod-network` modes of two machines into the kernel's transport between them.

use std::net::IpAddr;

use kagero_pod_network::{PublicKey, Transport};
pub use kagero_records::pod_network::{PodNetworkInfo, PodNetworkMode, is_public};
use kagero_records::pod_network::{TransportKind, transport_kind};

/// The transport between two machines, each given by its mode and address. `key` is the destination's public key.
pub fn transport(machines: [(PodNetworkMode, IpAddr); 2], key: Option<PublicKey>) -> Transport {
    match transport_kind(machines) {
        TransportKind::Overlay => Transport::Overlay,
        TransportKind::Direct => Transport::Direct,
        TransportKind::WireGuard => Transport::WireGuard(key),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_machines_choose_the_same_transport_and_encrypt_if_either_asks_for_it() {
        let encrypted = Transport::WireGuard(None);
        for (one, other, expected) in [
            ("auto 10.0.0.1", "auto 192.168.0.1", Transport::Overlay),
            ("auto 100.100.0.1", "auto 172.16.0.1", Transport::Overlay),
            ("auto fd00::1", "auto 2001:db8::1", Transport::Overlay),
            ("auto 10.0.0.1", "auto 172.32.0.1", encrypted),
            ("auto 2a01::1", "overlay fd00::1", encrypted),
            ("overlay 2a01::1", "overlay 2a01::2", Transport::Overlay),
            ("wireguard 10.0.0.1", "direct 10.0.0.2", encrypted),
            ("direct 10.0.0.1", "auto 10.0.0.2", Transport::Overlay),
            ("direct 10.0.0.1", "direct 10.0.0.2", Transport::Direct),
        ] {
            let [a, b] = [one, other].map(|machine| {
                let (mode, address) = machine.split_once(' ').unwrap();
                (mode.parse().unwrap(), address.parse().unwrap())
            });
            assert_eq!(
                [transport([a, b], None), transport([b, a], None)],
                [expected; 2],
                "{one}, {other}"
            );
        }
    }

    #[test]
    fn settings_with_an_unknown_mode_and_an_invalid_key_can_still_be_parsed() {
        let info = r#"{"mode": "future", "publicKey": "AAAA"}"#;
        let info: PodNetworkInfo = serde_json::from_str(info).unwrap();
        assert_eq!((info.mode, info.key()), (PodNetworkMode::Overlay, None));
    }
}
