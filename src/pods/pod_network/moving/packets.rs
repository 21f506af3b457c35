//! What machines tell each other about moving addresses, and its bytes: ARP (RFC 826, RFC 5227), NDP (RFC 4861), and
//! Kagero's claims. No I/O.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::links::LinkAddress;

/// Begins a frame of claims, because others may use its Ethernet type too. The last byte is the format's version.
const MAGIC: &[u8] = b"kagero\0\x01";
const CLAIM_BYTES: usize = 37;
/// So many claims fit into the smallest MTU of IPv6.
pub(super) const CLAIMS_PER_FRAME_MAX: usize = 32;
/// Ethernet, IPv4, and the lengths of their addresses.
const ARP_HEADER: [u8; 6] = [0, 1, 8, 0, 6, 4];
const SOLICITATION: u8 = 135;
const ADVERTISEMENT: u8 = 136;
/// The options of NDP that carry an Ethernet address, each with its length in units of 8 bytes.
const OF_SOURCE: [u8; 2] = [1, 1];
const OF_TARGET: [u8; 2] = [2, 1];

/// On what terms a node has an address, the weakest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tenure {
    /// It only finishes its connections.
    Finishing = 0,
    /// It has just given the address up, and clients may still send to it.
    Former = 1,
    /// It holds the address only until another node takes it.
    Resigning = 2,
    /// It holds the address.
    Acting = 3,
    /// It holds the address, and the cluster's state says so.
    Named = 4,
}

/// A holder's heartbeat for one address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The address.
    pub address: IpAddr,
    /// Identifies the address' Lease, and so the cluster.
    pub lease: u64,
    /// The version of that Lease that the node knows.
    pub version: u32,
    /// Identifies the node.
    pub node: u64,
    /// Its terms.
    pub standing: Tenure,
}

/// Messages to the other machines.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Said {
    /// For the other nodes.
    pub claims: Vec<Claim>,
    /// Tells all machines that these addresses are here.
    pub announcements: Vec<IpAddr>,
    /// Asks whether any other machine has these addresses.
    pub probes: Vec<IpAddr>,
}

/// Messages from other machines.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Heard {
    /// Each with the lasting address of its sender.
    pub claims: Vec<(Claim, IpAddr)>,
    /// The addresses that other machines say they have, each with that machine's Ethernet address.
    pub answers: Vec<(IpAddr, [u8; 6])>,
}

fn long_form(address: IpAddr) -> [u8; 16] {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
        IpAddr::V6(address) => address.octets(),
    }
}

fn at<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}

fn address_at(bytes: &[u8], offset: usize) -> Option<IpAddr> {
    Some(IpAddr::from(at::<16>(bytes, offset)?).to_canonical())
}

pub(super) fn claims(sender: IpAddr, claims: &[Claim]) -> Vec<u8> {
    let mut frame = [MAGIC, &long_form(sender)].concat();
    for claim in claims {
        frame.extend(long_form(claim.address));
        frame.extend(claim.lease.to_be_bytes());
        frame.extend(claim.version.to_be_bytes());
        frame.extend(claim.node.to_be_bytes());
        frame.push(claim.standing as u8);
    }
    frame
}

pub(super) fn read_claims(frame: &[u8]) -> impl Iterator<Item = (Claim, IpAddr)> {
    use Tenure::{Acting, Finishing, Former, Named, Resigning};
    let body = frame.strip_prefix(MAGIC).unwrap_or_default();
    let entries = body.get(16..).unwrap_or_default().chunks(CLAIM_BYTES);
    entries.filter_map(|entry| {
        let claim = Claim {
            address: address_at(entry, 0)?,
            lease: u64::from_be_bytes(at(entry, 16)?),
            version: u32::from_be_bytes(at(entry, 24)?),
            node: u64::from_be_bytes(at(entry, 28)?),
            standing: *[Finishing, Former, Resigning, Acting, Named]
                .get(usize::from(*entry.get(36)?))?,
        };
        Some((claim, address_at(body, 0)?))
    })
}

/// An announcement if `sender` is `target`, and a probe if it is 0.0.0.0.
pub(super) fn arp_request(own: LinkAddress, sender: Ipv4Addr, target: Ipv4Addr) -> Vec<u8> {
    let (request, sender, target) = ([0, 1], sender.octets(), target.octets());
    [&ARP_HEADER[..], &request, &own, &sender, &[0; 6], &target].concat()
}

/// The sender of a request or a reply.
pub(super) fn read_arp(packet: &[u8]) -> Option<(IpAddr, LinkAddress)> {
    let body = packet.strip_prefix(&ARP_HEADER)?;
    Some((at::<4>(body, 8)?.into(), at(body, 2)?))
}

/// Here and in [`advertisement`], the kernel fills in the checksum.
pub(super) fn solicitation(own: LinkAddress, target: Ipv6Addr) -> Vec<u8> {
    let header = [SOLICITATION, 0, 0, 0, 0, 0, 0, 0];
    [&header[..], &target.octets(), &OF_SOURCE, &own].concat()
}

pub(super) fn advertisement(own: LinkAddress, target: Ipv6Addr) -> Vec<u8> {
    const OVERRIDE: u8 = 0x20;
    let header = [ADVERTISEMENT, 0, 0, 0, OVERRIDE, 0, 0, 0];
    [&header[..], &target.octets(), &OF_TARGET, &own].concat()
}

pub(super) fn read_advertisement(packet: &[u8]) -> Option<(IpAddr, LinkAddress)> {
    let is_advertisement = at(packet, 0)? == [ADVERTISEMENT, 0] && at(packet, 24)? == OF_TARGET;
    is_advertisement.then_some((address_at(packet, 8)?, at(packet, 26)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_claims_are_read() {
        let claim = Claim {
            address: [10, 0, 0, 9].into(),
            lease: 1,
            version: 2,
            node: 3,
            standing: Tenure::Resigning,
        };
        let sender = [10, 0, 0, 1].into();
        let frame = claims(sender, &[claim]);
        assert_eq!(read_claims(&frame).collect::<Vec<_>>(), [(claim, sender)]);
        for length in 0..frame.len() {
            assert_eq!(read_claims(&frame[..length]).count(), 0);
        }
        assert_eq!(read_claims(&[0; 100]).count(), 0);
    }
}
