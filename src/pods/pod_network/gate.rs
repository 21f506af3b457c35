//! [`Gate`]: counts the packets that are sent to a pod, and holds its new connections while it sleeps.
//!
//! The rules are in the pod's own network namespace. So they see only what NetworkPolicies admit, by whichever way it
//! comes, and they end with the pod.
//!
//! A held SYN is dropped, and the kernel gives a copy to this process. Once the program listens, the copy is sent in again.
//! The client's own repetition would do the same, but seconds later. No byte of a connection passes through this process.
//!
//! ```nft
//! table ip kagero_gate {
//!   chain input { type filter hook input priority 0
//!     iifname lo accept
//!     ip saddr MATE ct direction original counter accept      # or `goto hold`
//!     meta l4proto { tcp, udp } ct direction original counter
//!     goto hold }
//!   chain hold  { tcp flags syn / syn,ack log group 1 drop; meta l4proto udp ct direction original log group 1 drop }
//! }
//! ```

mod packets;
mod sockets;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::path::Path;

use socket2::{Domain, Type};

use self::packets::{LOG_GROUP, Packet, PacketLog};
use self::sockets::TcpSockets;
use crate::address::{IpFamily, octets};
use crate::error::Step;
use crate::host_port::Protocol;
use crate::namespace::Namespace;
use crate::netlink::expression::{
    Expression, Meta, Part, Register, Verdict, arrives_by, bitwise, counter, equal,
    is_from_initiator, log_to_group, meta, payload, verdict,
};
use crate::netlink::nftables::{HookPoint, Nftables, Transaction};

const TABLE: &str = "kagero_gate";
const R0: Register = Register(0);
/// `IPPROTO_RAW`: the socket takes whole packets, and receives none.
const WHOLE_PACKETS: i32 = 255;
/// Further clients get in with their own next attempt.
const HELD_MAX: usize = 256;

/// What may enter a pod from outside.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Passage {
    /// Everything.
    All,
    /// Everything but new TCP connections.
    Datagrams,
    /// Only what the mates send, and what belongs to open connections.
    Mates,
    /// Nothing new.
    Nothing,
}

/// Which senders there were since the last look.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Senders {
    /// Somebody but the mates.
    pub has_visitor: bool,
    /// These mates.
    pub mates: BTreeSet<IpAddr>,
}

/// The gate of one pod. Its *mates* are the pods that sleep and wake with it. All methods block briefly.
#[derive(Debug)]
pub struct Gate {
    nftables: Nftables,
    log: PacketLog,
    sockets: TcpSockets,
    /// One for each family of the pod's addresses.
    raw_sockets: Vec<(IpFamily, socket2::Socket)>,
    rules: Option<(Passage, Vec<IpAddr>)>,
    /// The counters of the rules, at the last look.
    counts: Vec<u64>,
    senders: Senders,
    /// The newest SYN of each client's port.
    held: BTreeMap<SocketAddr, Packet>,
}

impl Gate {
    /// Changes no rule yet. A pod can have only one open gate.
    pub fn open(namespace: &Path, addresses: &[IpAddr]) -> io::Result<Self> {
        Namespace::open(namespace)?.run_inside(|| {
            let raw_socket = |address: &IpAddr| {
                let domain = Domain::for_address(SocketAddr::new(*address, 0));
                let socket = socket2::Socket::new(domain, Type::RAW, Some(WHOLE_PACKETS.into()))?;
                socket.set_nonblocking(true)?;
                Ok((IpFamily::of(*address), socket))
            };
            let opened = Nftables::open().step("open nftables in the pod");
            Ok(Self {
                nftables: opened.map_err(io::Error::other)?,
                log: PacketLog::open().map_err(io::Error::other)?,
                sockets: TcpSockets::open().map_err(io::Error::other)?,
                raw_sockets: addresses
                    .iter()
                    .map(raw_socket)
                    .collect::<io::Result<_>>()?,
                rules: None,
                counts: Vec::new(),
                senders: Senders::default(),
                held: BTreeMap::new(),
            })
        })?
    }

    /// A file that is readable while [`Self::take_senders`] has packets to read.
    pub fn bell(&self) -> io::Result<OwnedFd> {
        self.log.duplicate()
    }

    /// Replaces the rules, unless they are the same.
    pub fn set(&mut self, passage: Passage, mates: &[IpAddr]) -> io::Result<()> {
        let rules = Some((passage, mates.to_vec()));
        if self.rules != rules {
            self.read_counters()?;
            let families = self.raw_sockets.iter().map(|(family, _)| *family);
            let tables = families.map(|family| table(family, passage, mates));
            let written = self.nftables.commit_all(tables);
            written
                .step("write the rules of the pod's gate")
                .map_err(io::Error::other)?;
            (self.rules, self.counts) = (rules, Vec::new());
        }
        Ok(())
    }

    /// Behind a closed gate, stray packets of old connections are no visit.
    fn read_counters(&mut self) -> io::Result<()> {
        let Some((_, mates)) = self.rules.as_ref().filter(|it| it.0 != Passage::Nothing) else {
            return Ok(());
        };
        let mut counts = Vec::new();
        for (family, _) in &self.raw_sockets {
            let mut mates = mates.iter().filter(|it| family.has(**it));
            for count in self.nftables.counted_packets(*family, TABLE, "input")? {
                match (
                    mates.next(),
                    count != self.counts.get(counts.len()).copied().unwrap_or(0),
                ) {
                    (Some(mate), true) => drop(self.senders.mates.insert(*mate)),
                    (None, true) => self.senders.has_visitor = true,
                    (_, false) => {}
                }
                counts.push(count);
            }
        }
        self.counts = counts;
        Ok(())
    }

    /// Also takes over the SYNs that the kernel has held back.
    pub fn take_senders(&mut self) -> io::Result<Senders> {
        self.read_counters()?;
        for packet in self.log.read()? {
            self.senders.has_visitor |= !self.is_mate(packet.source);
            if let Some((source_port, _)) = packet.tcp_ports()
                && self.held.len() < HELD_MAX
            {
                let client = SocketAddr::new(packet.source, source_port);
                self.held.insert(client, packet);
            }
        }
        Ok(std::mem::take(&mut self.senders))
    }

    fn is_mate(&self, address: IpAddr) -> bool {
        self.rules.iter().any(|(_, mates)| mates.contains(&address))
    }

    /// The TCP ports at which others can reach a program of the pod.
    pub fn listening_ports(&mut self) -> io::Result<BTreeSet<u16>> {
        let listeners = self.sockets.listening()?.into_iter();
        let public = listeners.filter(|(local, _)| !local.ip().is_loopback());
        Ok(public.map(|(local, _)| local.port()).collect())
    }

    /// Who has an open connection to one of these ports. The kernel searches the sockets of the whole machine for that.
    pub fn clients(&mut self, ports: &BTreeSet<u16>) -> io::Result<Senders> {
        let mut clients = Senders::default();
        for (local, remote) in self.sockets.connected()? {
            let is_inside = remote.ip() == local.ip() || remote.ip().is_loopback();
            if ports.contains(&local.port()) && !is_inside {
                if self.is_mate(remote.ip()) {
                    clients.mates.insert(remote.ip());
                } else {
                    clients.has_visitor = true;
                }
            }
        }
        Ok(clients)
    }

    /// The ports for which connections are held.
    pub fn wanted_ports(&self) -> impl Iterator<Item = u16> {
        self.held.values().filter_map(|it| Some(it.tcp_ports()?.1))
    }

    /// Lets in the held connections to the chosen ports.
    pub fn release(&mut self, is_chosen: impl Fn(u16) -> bool) {
        let is_due =
            |_: &SocketAddr, it: &mut Packet| it.tcp_ports().is_some_and(|it| is_chosen(it.1));
        for (client, packet) in self.held.extract_if(.., is_due) {
            let to = SocketAddr::new(packet.destination, 0).into();
            let mut sockets = self.raw_sockets.iter();
            if let Some((_, socket)) = sockets.find(|(family, _)| family.has(packet.destination))
                && let Err(error) = socket.send_to(&packet.with_tcp_checksum(), &to)
            {
                tracing::debug!(%client, %error, "a held connection waits for its client's next attempt");
            }
        }
    }
}

/// A TCP socket in a pod's network namespace. Its connections to the pod pass the gate, and count as no visit.
pub fn socket_inside(namespace: &Path, address: SocketAddr) -> io::Result<socket2::Socket> {
    Namespace::open(namespace)?
        .run_inside(|| socket2::Socket::new(Domain::for_address(address), Type::STREAM, None))?
}

fn table(family: IpFamily, passage: Passage, mates: &[IpAddr]) -> Transaction {
    const SYN: u8 = 0x02;
    const ACK: u8 = 0x10;
    let go_to = |chain: &str| [verdict(&Verdict::Goto(chain.to_owned()))];
    let (accept, inbound) = ([verdict(&Verdict::Accept)], is_from_initiator(R0));
    let is = |protocol: Protocol| [meta(Meta::Protocol, R0), equal(R0, &[protocol.number()])];
    let rule = |parts: &[&[Expression]]| parts.concat();
    let mut table = Transaction::new(family, TABLE)
        .recreate_table()
        .add_chain("hold")
        .add_hook("input", "filter", HookPoint::Input, 0)
        .add_rule("input", &rule(&[&arrives_by("lo\0", R0), &accept]));
    let for_mates = match passage {
        Passage::All | Passage::Mates => accept,
        Passage::Datagrams | Passage::Nothing => go_to("hold"),
    };
    // `read_counters` depends on the order of these rules.
    for mate in mates.iter().filter(|it| family.has(**it)) {
        let from_mate = [payload(Part::Source(family), R0), equal(R0, &octets(*mate))];
        table = table.add_rule(
            "input",
            &rule(&[&from_mate, &inbound, &[counter()], &for_mates]),
        );
    }
    for protocol in [Protocol::Tcp, Protocol::Udp] {
        table = table.add_rule("input", &rule(&[&is(protocol), &inbound, &[counter()]]));
    }
    table = table.add_rule("input", &go_to("hold"));
    let hold = [log_to_group(LOG_GROUP), verdict(&Verdict::Drop)];
    if passage != Passage::All {
        let syn = [
            payload(Part::TcpFlags, R0),
            bitwise(R0, &[SYN | ACK], &[0]),
            equal(R0, &[SYN]),
        ];
        table = table.add_rule("hold", &rule(&[&is(Protocol::Tcp), &syn, &hold]));
    }
    if matches!(passage, Passage::Mates | Passage::Nothing) {
        table = table.add_rule("hold", &rule(&[&is(Protocol::Udp), &inbound, &hold]));
    }
    table
}
