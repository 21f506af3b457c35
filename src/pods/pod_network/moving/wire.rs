//! [`Wire`]: the sockets for one subnet. Claims are bare Ethernet broadcasts, so they go exactly as far as ARP does, and
//! need no port in a firewall.

use std::io::{self, Read};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddrV6};

use socket2::{Domain, Protocol, SockAddr, SockFilter, Socket, Type};

use super::packets::{self, CLAIMS_PER_FRAME_MAX, Heard, Said};
use super::subnet::Subnet;

const TYPE_ARP: u16 = 0x0806;
/// IEEE 802's first Ethernet type for local use.
const TYPE_CLAIMS: u16 = 0x88b5;
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
/// With the last 24 bits of an address, the group of the machines that may have it.
const SOLICITED_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00, 0);
/// The most packets that are read from a socket at once, so that a flood cannot hold the caller.
const PACKETS_MAX: usize = 4_096;

#[derive(Debug)]
pub(super) struct Wire {
    pub subnet: Subnet,
    claims: Socket,
    /// ARP or ICMPv6.
    neighbours: Socket,
}

impl Wire {
    pub fn open(subnet: Subnet) -> io::Result<Self> {
        let open = |domain, kind: Type, protocol| {
            let socket = Socket::new(domain, kind.nonblocking(), Some(protocol))?;
            socket.attach_filter(&only_from(subnet.device))?;
            io::Result::Ok(socket)
        };
        let frames = |kind: u16| open(Domain::PACKET, Type::DGRAM, i32::from(kind.to_be()).into());
        let neighbours = if subnet.own.is_ipv4() {
            frames(TYPE_ARP)?
        } else {
            let socket = open(Domain::IPV6, Type::RAW, Protocol::ICMPV6)?;
            socket.set_multicast_hops_v6(255)?; // proves to the receiver that no router has passed it on
            socket.set_multicast_loop_v6(false)?;
            socket
        };
        Ok(Self {
            claims: frames(TYPE_CLAIMS)?,
            subnet,
            neighbours,
        })
    }

    /// Claims go first, and are read last. So no node hears an announcement without its claim, as if from a stranger.
    pub fn say(&self, said: &Said) -> io::Result<()> {
        let (own, device) = (self.subnet.ethernet, self.subnet.device);
        let is_here = |address: &&IpAddr| self.subnet.range.contains(**address);
        let mut claims = said.claims.clone();
        claims.retain(|claim| is_here(&&claim.address));
        for claims in claims.chunks(CLAIMS_PER_FRAME_MAX) {
            let frame = packets::claims(self.subnet.own, claims);
            self.claims
                .send_to(&frame, &everyone(device, TYPE_CLAIMS))?;
        }
        let arp = |sender, target| {
            let request = packets::arp_request(own, sender, target);
            self.neighbours
                .send_to(&request, &everyone(device, TYPE_ARP))
        };
        let ndp = |packet: Vec<u8>, group| {
            let group = SocketAddrV6::new(group, 0, 0, device);
            self.neighbours.send_to(&packet, &group.into())
        };
        for address in said.announcements.iter().filter(is_here) {
            match *address {
                IpAddr::V4(address) => arp(address, address)?,
                IpAddr::V6(address) => ndp(packets::advertisement(own, address), ALL_NODES)?,
            };
        }
        for address in said.probes.iter().filter(is_here) {
            match *address {
                IpAddr::V4(address) => arp(Ipv4Addr::UNSPECIFIED, address)?,
                IpAddr::V6(address) => {
                    let group = SOLICITED_NODES | (address & Ipv6Addr::from_bits(0xff_ffff));
                    ndp(packets::solicitation(own, address), group)?
                }
            };
        }
        Ok(())
    }

    pub fn listen(&self, heard: &mut Heard) -> io::Result<()> {
        let Subnet { range, own, .. } = self.subnet;
        read_all(&self.neighbours, |packet| {
            let answer = match own {
                IpAddr::V4(_) => packets::read_arp(packet),
                IpAddr::V6(_) => packets::read_advertisement(packet),
            };
            heard.answers.extend(answer.filter(|(address, machine)| {
                range.contains(*address) && !self.subnet.all_own.contains(machine)
            }));
        })?;
        read_all(&self.claims, |frame| {
            let claims = packets::read_claims(frame);
            heard.claims.extend(claims.filter(|(claim, sender)| {
                range.contains(claim.address) && range.contains(*sender) && *sender != own
            }));
        })
    }
}

fn read_all(mut socket: &Socket, mut take: impl FnMut(&[u8])) -> io::Result<()> {
    let mut buffer = [0; 1_500];
    for _ in 0..PACKETS_MAX {
        match socket.read(&mut buffer) {
            Ok(length) => take(&buffer[..length]),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// A classic BPF program that drops the packets of all other devices, above all those of pods.
fn only_from(device: u32) -> [SockFilter; 4] {
    const LOAD: u16 = 0x20;
    const JUMP_IF_EQUAL: u16 = 0x15;
    const KEEP_BYTES: u16 = 0x06;
    /// `SKF_AD_OFF + SKF_AD_IFINDEX`.
    const DEVICE: u32 = 0xffff_f008;
    [
        SockFilter::new(LOAD, 0, 0, DEVICE),
        SockFilter::new(JUMP_IF_EQUAL, 0, 1, device),
        SockFilter::new(KEEP_BYTES, 0, 0, u32::MAX),
        SockFilter::new(KEEP_BYTES, 0, 0, 0),
    ]
}

/// The `sockaddr_ll` for a broadcast on a device. Safe Rust has no such type, so this fills in a `sockaddr_in6`: its port
/// lies where the protocol does, and its flow where the device does. A packet socket sends without reading the family.
fn everyone(device: u32, kind: u16) -> SockAddr {
    let mut rest = [0; 16];
    rest[3] = 6; // the length of the Ethernet address that follows
    rest[4..10].fill(0xff);
    SocketAddrV6::new(rest.into(), kind, device, 0).into()
}
