//! [`MovingAddresses`]: holds addresses that move between the machines of one Ethernet. It decides nothing.
//!
//! A held address is on the device, so the kernel answers ARP and NDP for it. It has a short lifetime, so the kernel also
//! removes it if the process dies. It is deprecated, so it is not the source of the machine's own connections.

mod hand_over;
mod packets;
mod subnet;
mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;

pub use packets::{Claim, Heard, Said, Tenure};
pub use subnet::{Subnet, SubnetError};

use self::wire::Wire;
use crate::address_guard::AddressGuard;
use crate::error::{KernelError, Step};
use crate::links::{LOOPBACK_INDEX, Links};
use crate::local_addresses::{AddressUse, local_addresses};
use crate::netlink::nftables::Nftables;

/// How long the kernel keeps an address that is not renewed. A process may stall for nearly as long without an effect.
pub const LIFETIME_SECONDS: u32 = 3;

/// How this machine has an address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Held {
    /// The TCP ports at which the node's own process serves it. All that is not for these, or for a Service, is dropped.
    pub ports: BTreeSet<u16>,
    /// The machine that had the address before. It gets the packets of TCP connections that this machine does not know.
    pub former_holder: Option<IpAddr>,
    /// Whether another machine has taken over. This one only finishes its connections, and is silent in ARP and NDP.
    pub is_finishing: bool,
}

/// All addresses that this machine has.
pub type Holdings = BTreeMap<IpAddr, Held>;
/// The addresses that are not as they were asked to be.
pub type Failures = Vec<(IpAddr, KernelError)>;

/// Invariant: an address is on a device only while the rules for it are in force.
#[derive(Debug)]
pub struct MovingAddresses {
    links: Links,
    nftables: Nftables,
    wires: Vec<Wire>,
    guard: AddressGuard,
    /// What the rules were written for.
    guarded: Holdings,
    /// Whether the kernel has taken the rules that let connections outlast a move.
    can_hand_over: bool,
    /// The device of each address.
    placed: BTreeMap<IpAddr, u32>,
}

impl MovingAddresses {
    /// Opens the sockets in the calling thread's network namespace. Fails without the right to change the network.
    pub fn open(node: &str, subnets: impl IntoIterator<Item = Subnet>) -> io::Result<Self> {
        let (mut links, mut nftables) = (Links::open()?, Nftables::open()?);
        nftables.generation()?; // even this needs CAP_NET_ADMIN
        let wires = subnets.into_iter().map(Wire::open);
        let wires = wires.collect::<io::Result<Vec<_>>>()?;
        // What the last process was finishing would be answered again once its rules are replaced.
        for (address, purpose) in local_addresses().map_err(io::Error::other)? {
            let is_in_subnet = |wire: &Wire| wire.subnet.range.contains(address);
            if purpose == AddressUse::Moving && wires.iter().any(is_in_subnet) {
                let removed = links.remove_address(LOOPBACK_INDEX, address);
                removed.map_err(|error| error.errno)?;
            }
        }
        Ok(Self {
            links,
            nftables,
            wires,
            guard: AddressGuard::open(node).map_err(io::Error::other)?,
            guarded: Holdings::new(),
            can_hand_over: true,
            placed: BTreeMap::new(),
        })
    }

    /// Has exactly these addresses, for the next [`LIFETIME_SECONDS`]. One that fails does not hold up the others.
    pub fn hold(&mut self, holdings: &Holdings) -> Failures {
        let mut failures = Failures::new();
        for address in self.placed.clone().into_keys() {
            if !holdings.contains_key(&address) {
                let error = self.place(address, None).err();
                failures.extend(error.map(|error| (address, error)));
            }
        }
        if let Err(error) = self.write_rules(holdings) {
            let all = holdings.keys().chain(self.guarded.keys());
            return all.map(|address| (*address, error.clone())).collect();
        }
        for (address, held) in holdings {
            let device = if held.is_finishing {
                self.can_hand_over.then_some(LOOPBACK_INDEX)
            } else {
                let mut subnets = self.wires.iter().map(|wire| &wire.subnet);
                subnets.find_map(|it| it.range.contains(*address).then_some(it.device))
            };
            let error = self.place(*address, device).err();
            failures.extend(error.map(|error| (*address, error)));
        }
        failures
    }

    fn write_rules(&mut self, holdings: &Holdings) -> Result<(), KernelError> {
        if holdings.is_empty() && self.guarded.is_empty() {
            return Ok(()); // the last process' addresses may still need its rules
        }
        let ports = holdings
            .iter()
            .map(|(address, held)| (*address, held.ports.clone()));
        self.guard.set(&ports.collect())?;
        if *holdings == self.guarded {
            return Ok(());
        }
        let refusal = self.nftables.commit_all(hand_over::tables(holdings)).err();
        if let Some(refusal) = &refusal {
            tracing::warn!(error = %refusal.errno, "this move of an address cuts its connections: nftables lacks `dup` or the family `arp`");
            // An earlier rule must not silence an address that is held again.
            let cleared = self
                .nftables
                .commit_all(hand_over::tables(&Holdings::new()));
            if let Err(error) = cleared {
                tracing::debug!(error = %error.errno, "the kernel has no such tables");
            }
        }
        self.can_hand_over = refusal.is_none();
        self.guarded.clone_from(holdings);
        Ok(())
    }

    /// Adds or renews an address, and then takes it from the device that had it before.
    fn place(&mut self, address: IpAddr, device: Option<u32>) -> Result<(), KernelError> {
        let before = match device {
            Some(device) => {
                let added = self.links.lease_address(device, address, LIFETIME_SECONDS);
                added.step("add the address")?;
                self.placed.insert(address, device)
            }
            None => self.placed.remove(&address),
        };
        if let Some(before) = before.filter(|_| before != device) {
            let removed = self.links.remove_address(before, address);
            removed.step("remove the address")?;
        }
        Ok(())
    }

    /// Sends each message in the subnet of its address. A subnet that fails does not hold up the others.
    pub fn say(&self, said: &Said) -> io::Result<()> {
        let results: Vec<_> = self.wires.iter().map(|wire| wire.say(said)).collect();
        results.into_iter().collect()
    }

    /// What has arrived since the last call. It does not wait.
    pub fn listen(&self) -> io::Result<Heard> {
        let mut heard = Heard::default();
        for wire in &self.wires {
            wire.listen(&mut heard)?;
        }
        Ok(heard)
    }
}
