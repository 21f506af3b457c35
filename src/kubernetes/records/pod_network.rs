//! `--pod-network`: how pods' packets travel between machines. Each node publishes its mode. The transport between two
//! machines is derived from the modes of both. If either node asks for encryption, the transport is encrypted.

use std::net::IpAddr;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

/// The UDP port of the VXLAN overlay, which carries pods' packets between machines.
pub const OVERLAY_PORT: u16 = 7443;
/// The UDP port for encrypted packets. WireGuard's usual port is left free for the machine's owner.
pub const WIREGUARD_PORT: u16 = 7444;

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
    pub fn new(mode: PodNetworkMode, key: Option<[u8; 32]>) -> Self {
        let public_key = key.map(|key| STANDARD.encode(key));
        Self { mode, public_key }
    }

    /// Whether these are the default settings, which apply to a node that publishes none.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// The parsed key; `None` if it is absent or invalid.
    pub fn key(&self) -> Option<[u8; 32]> {
        STANDARD
            .decode(self.public_key.as_ref()?)
            .ok()?
            .try_into()
            .ok()
    }
}

/// What two machines' modes come to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransportKind {
    /// VXLAN, without encryption.
    Overlay,
    /// Plain routes.
    Direct,
    /// An encrypted tunnel.
    WireGuard,
}

/// The transport between two machines, each given by its mode and address.
pub fn transport_kind(machines: [(PodNetworkMode, IpAddr); 2]) -> TransportKind {
    let modes = machines.map(|(mode, _)| mode);
    let has_public_address = machines.iter().any(|(_, address)| is_public(*address));
    if modes.contains(&PodNetworkMode::WireGuard)
        || has_public_address && modes.contains(&PodNetworkMode::Auto)
    {
        TransportKind::WireGuard
    } else if modes == [PodNetworkMode::Direct; 2] {
        TransportKind::Direct
    } else {
        TransportKind::Overlay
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
