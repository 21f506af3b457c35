//! Leads from 127.0.0.11, where Docker's containers find DNS, to the node's DNS server. The rules are in the pod's own
//! network namespace, so they end with it and need no process.
//!
//! ```nft
//! table ip kagero_dns {
//!   chain output      { type nat hook output priority -110; ip daddr 127.0.0.11 udp dport 53 dnat to GATEWAY:53; … }
//!   chain postrouting { type nat hook postrouting priority 90; ip saddr 127.0.0.0/8 ip daddr GATEWAY masquerade }
//! }
//! ```

use std::net::{IpAddr, Ipv4Addr};

use crate::address::{IpFamily, Range};
use crate::error::{KernelError, Step};
use crate::firewall::{DNS_PORT, redirect_dns};
use crate::links::{Links, ROUTE_LOCALNET};
use crate::netlink::expression::{Part, Register, compare_range, equal, masquerade};
use crate::netlink::nftables::{HookPoint, Nftables, Transaction};
use crate::wiring::{POD_INTERFACE, device_index};

const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 11));
const TABLE: &str = "kagero_dns";
const R0: Register = Register(0);

/// Call it inside a pod that is connected to the IPv4 address `gateway`.
pub fn lead_to(gateway: IpAddr) -> Result<(), KernelError> {
    let family = IpFamily::V4;
    let mut links = Links::open().step("open netlink in the pod")?;
    let device = device_index(&mut links, POD_INTERFACE)?;
    // The queries come from 127.0.0.1. Only the node could send packets for such addresses into the pod.
    let allowed = links.bring_up(device, None, &[(ROUTE_LOCALNET, 1)]);
    allowed.step("let queries for 127.0.0.11 leave the pod")?;
    let [udp, tcp] = redirect_dns(ADDRESS, (gateway, DNS_PORT));
    let from_loopback = [
        &compare_range(Part::Source(family), equal, family.loopback(), R0)[..],
        &compare_range(Part::Destination(family), equal, Range::single(gateway), R0),
        &[masquerade()],
    ];
    let table = Transaction::new(family, TABLE)
        .recreate_table()
        .add_hook("output", "nat", HookPoint::Output, -110)
        .add_rule("output", &udp)
        .add_rule("output", &tcp)
        .add_hook("postrouting", "nat", HookPoint::PostRouting, 90)
        .add_rule("postrouting", &from_loopback.concat());
    let mut nftables = Nftables::open().step("open nftables in the pod")?;
    nftables
        .commit(table)
        .step("write the pod's rules for 127.0.0.11")
}
