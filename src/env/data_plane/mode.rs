//! `--pod-network`: how pods' packets travel between machines. Each node publishes its mode. The transport between two
//! machines is derived from the modes of both. If either node asks for encryption, the transport is encrypted.

use std::net::IpAddr;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kagero_pod_network::{PublicKey, Transport};
use serde::{Deserialize, Serialize};

/// A value of `--pod-network`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PodNetworkMode {
    /// WireGuard if this machine or the other machine has a public address, otherwise `Overlay`.
    Auto,
    /// Always WireGuard.
    WireGuard,
    /// Plain routes without a tunnel. Only used if the other machine has this mode too.
    Direct,
    /// VXLAN. Also used for a node that publishes no mode, or a mode that this version does not know.
    #[default]
    #[serde(other)]
    Overlay,
}

impl FromStr for PodNetworkMode {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "auto" => Ok(Self::Auto),
            "wireguard" => Ok(Self::WireGuard),
            "direct" => Ok(Self::Direct),
            "overlay" => Ok(Self::Overlay),
            _ => Err("expected auto, wireguard, overlay or direct"),
        }
    }
}

/// The pod network settings that a node publishes to other nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PodNetworkInfo {
    /// The node's `--pod-network`.
    pub mode: PodNetworkMode,
    /// The machine's public key for WireGuard, in Base64 as `wg` shows it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub public_key: Option<String>,
}

impl PodNetworkInfo {
    /// The settings of a node with this mode and key.
    pub fn new(mode: PodNetworkMode, key: Option<PublicKey>) -> Self {
        let public_key = key.map(|key| STANDARD.encode(key));
        Self { mode, public_key }
    }

    /// Whether these are the default settings, which apply to a node that publishes none.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// The parsed key; `None` if it is absent or invalid.
    pub fn key(&self) -> Option<PublicKey> {
        STANDARD
            .decode(self.public_key.as_ref()?)
            .ok()?
            .try_into()
            .ok()
    }
}

/// The transport between two machines, each given by its mode and address. `key` is the destination's public key.
pub fn transport(machines: [(PodNetworkMode, IpAddr); 2], key: Option<PublicKey>) -> Transport {
    let modes = machines.map(|(mode, _)| mode);
    let has_public_address = machines.iter().any(|(_, address)| is_public(*address));
    if modes.contains(&PodNetworkMode::WireGuard)
        || has_public_address && modes.contains(&PodNetworkMode::Auto)
    {
        Transport::WireGuard(key)
    } else if modes == [PodNetworkMode::Direct; 2] {
        Transport::Direct
    } else {
        Transport::Overlay
    }
}

/// Whether an address can be reached from the internet (RFC 6890).
pub fn is_public(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => {
            // 100.64.0.0/10 is for carrier-grade NAT (Tailscale uses it too). 198.18.0.0/15 is for benchmarks.
            let is_special = matches!(v4.octets(), [100, 64..=127, ..] | [198, 18 | 19, ..]);
            let is_local = v4.is_private() || v4.is_loopback() || v4.is_link_local();
            !(is_special || is_local || v4.is_documentation() || v4.is_unspecified())
        }
        IpAddr::V6(v6) => match v6.segments() {
            // 2001:db8::/32 is reserved for documentation.
            [0x2001, 0xdb8, ..] => false,
            // 2000::/3 holds the global unicast addresses.
            [first, ..] => (0x2000..0x4000).contains(&first),
        },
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
