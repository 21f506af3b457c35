//! The names of the network devices that the firewall's rules match.

/// The name prefix of all devices that Kagero creates.
pub const DEVICE_PREFIX: &str = "kg";
/// The name prefix of pod devices. A pod has a veth pair, and the pod device is the end that is on the host.
pub const POD_DEVICE_PREFIX: &str = "kgp";
/// The VXLAN tunnel. All nodes on a machine share it.
pub const VXLAN_DEVICE: &str = "kg0";
/// The encrypted tunnel. All nodes on a machine share it.
pub const WIREGUARD_DEVICE: &str = "kg1";
