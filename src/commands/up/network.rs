//! Chooses the nodes' addresses and the pods' ranges, from all addresses of all machines. It does no I/O.

use std::fmt;
use std::net::IpAddr;

use anyhow::{Context, ensure};

use crate::machine::{Facts, Process};
use crate::settings::{self, POD_RANGE, SERVICE_RANGE, Settings};
use crate::wishes::Wishes;

/// IPv4 stays the first family, because many programs listen only there.
const RANGES_OF_BOTH_FAMILIES: [(&str, &str); 2] = [
    (POD_RANGE, "10.42.0.0/16,fd00:42::/56"),
    (SERVICE_RANGE, "10.43.0.0/16,fd00:43::/112"),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    V4,
    V6,
}

/// A machine's place in the network.
#[derive(Clone, Default)]
pub struct Links {
    /// Where ssh has arrived, unless that is loopback. Behind a cloud's router, it is the private address.
    pub arrival: Option<IpAddr>,
    /// All others but loopback. Those of the default routes come first.
    pub addresses: Vec<IpAddr>,
    /// The families that have a default route.
    pub ways_out: Vec<Family>,
}

impl Family {
    fn of(address: IpAddr) -> Self {
        if address.is_ipv4() {
            Self::V4
        } else {
            Self::V6
        }
    }
}

impl fmt::Display for Family {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::V4 => "IPv4",
            Self::V6 => "IPv6",
        })
    }
}

impl Links {
    pub fn all(&self) -> impl Iterator<Item = IpAddr> {
        self.arrival.iter().chain(&self.addresses).copied()
    }

    /// The address for a node of this family. One without a route, such as that of Docker's bridge, does not count.
    fn address(&self, family: Family) -> Option<IpAddr> {
        let is_usable = self.ways_out.contains(&family)
            || self.arrival.map(Family::of) == Some(family)
            || (self.ways_out.is_empty() && self.arrival.is_none());
        self.all().find(|it| is_usable && Family::of(*it) == family)
    }

    /// A machine without tools that list addresses has lost none, as far as anybody knows.
    fn has_lost(&self, address: IpAddr) -> bool {
        !self.addresses.is_empty() && self.all().all(|it| it != address)
    }

    fn needs_ipv6(&self) -> bool {
        self.ways_out == [Family::V6]
    }
}

/// Gives an address to each machine that has no node, or has lost its node's address. It is of the other nodes' family.
/// The first nodes take IPv4 if all can, because more servers have that, unless the pods' first range is of IPv6.
pub fn place(machines: &mut [&mut Facts], wishes: &Wishes) -> anyhow::Result<()> {
    let stays = |it: &Facts| it.settings.is_some() && !it.links.has_lost(it.address);
    let first_range = wishes.value(POD_RANGE).and_then(|it| it.split(',').next());
    let mut families = vec![Family::V4, Family::V6];
    if first_range.is_some_and(|it| it.contains(':')) {
        families.reverse();
    }
    let nodes: Vec<_> = machines.iter().filter(|it| stays(it)).collect();
    if !nodes.is_empty() {
        families.retain(|family| nodes.iter().any(|it| Family::of(it.address) == *family));
    }
    let fits_all = |family: &&Family| {
        let mut others = machines.iter().filter(|it| !stays(it));
        others.all(|it| it.links.address(**family).is_some())
    };
    let family = *families.iter().find(fits_all).unwrap_or(&families[0]);
    crate::all(machines.iter_mut().filter(|it| !stays(it)).map(|facts| {
        let address = facts.links.address(family).with_context(|| {
            format!(
                "{}: it has no {family} address with a route, and the other nodes use {family}. Give it one, or leave it out",
                facts.destination
            )
        })?;
        if facts.settings.is_some() {
            facts.former_address = Some(facts.address);
            facts.process = Process::Absent;
        }
        facts.address = address;
        Ok(())
    }))?;
    Ok(())
}

/// Refuses to move a node that the user has not named. Its device may only be down for now.
pub fn check_move(facts: &Facts, named: &[String]) -> anyhow::Result<()> {
    let Some(former) = facts.former_address else {
        return Ok(());
    };
    ensure!(
        named.contains(&facts.destination),
        "{0}: it has lost its node's address {former}. Bring that back, or move the node to {1} with: kagero up {0}",
        facts.destination,
        facts.address
    );
    Ok(())
}

/// Adds the ranges with which the pods of a new cluster reach outside hosts, unless the user has chosen some.
pub fn add_ranges(settings: &mut Settings, machines: &[Facts], wishes: &Wishes) {
    let mut keys = RANGES_OF_BOTH_FAMILIES.iter().map(|(key, _)| *key);
    let is_chosen = keys.any(|key| settings.contains_key(key) || wishes.settings.contains_key(key));
    if !is_chosen && machines.iter().any(|it| it.links.needs_ipv6()) {
        settings.extend(RANGES_OF_BOTH_FAMILIES.map(|(key, text)| (key.to_owned(), text.into())));
    }
}

/// Whether the machine reaches the outside only with IPv6, which its pods lack.
pub fn shuts_pods_in(facts: &Facts, settings: &Settings) -> bool {
    let ranges = settings::flag_text(settings, POD_RANGE);
    facts.links.needs_ipv6() && !ranges.is_some_and(|it| it.contains(':'))
}

#[cfg(test)]
mod tests {
    use super::Family::{V4, V6};
    use super::*;

    /// ssh arrives at the first address.
    fn server(addresses: &[&str], ways_out: &[Family]) -> Facts {
        let addresses: Vec<IpAddr> = addresses.iter().map(|it| it.parse().unwrap()).collect();
        Facts {
            address: addresses[0],
            links: Links {
                arrival: Some(addresses[0]),
                addresses,
                ways_out: ways_out.to_vec(),
            },
            ..Facts::empty(1)
        }
    }

    fn with_node(facts: Facts, address: &str) -> Facts {
        Facts {
            address: address.parse().unwrap(),
            settings: Some(Settings::new()),
            ..facts
        }
    }

    fn placed(machines: &mut [Facts]) -> Result<Vec<String>, String> {
        let mut all: Vec<_> = machines.iter_mut().collect();
        place(&mut all, &Wishes::default()).map_err(|error| error.to_string())?;
        Ok(machines.iter().map(|it| it.address.to_string()).collect())
    }

    #[test]
    fn nodes_get_a_family_that_all_machines_have() {
        let both = || server(&["fd00::1", "10.0.0.1"], &[V4, V6]);
        let four = || server(&["10.0.0.2"], &[V4]);
        let six = || server(&["fd00::3", "172.17.0.1"], &[V6]);
        assert_eq!(placed(&mut [both()]).unwrap(), ["10.0.0.1"]);
        assert_eq!(
            placed(&mut [both(), six()]).unwrap(),
            ["fd00::1", "fd00::3"]
        );
        let refusal = placed(&mut [four(), six()]).unwrap_err();
        assert!(refusal.contains("no IPv4 address"), "{refusal}");
        let refusal = placed(&mut [with_node(both(), "fd00::1"), four()]).unwrap_err();
        assert!(refusal.contains("no IPv6 address"), "{refusal}");
    }

    #[test]
    fn only_a_machine_without_ipv4_changes_the_pods_ranges() {
        for (ways_out, count) in [(&[V4, V6][..], 0), (&[], 0), (&[V6], 2)] {
            let (machine, mut settings) = (server(&["fd00::1"], ways_out), Settings::new());
            assert_eq!(shuts_pods_in(&machine, &settings), count > 0);
            add_ranges(
                &mut settings,
                std::slice::from_ref(&machine),
                &Wishes::default(),
            );
            assert_eq!(settings.len(), count);
            assert!(!shuts_pods_in(&machine, &settings));
        }
    }

    #[test]
    fn a_node_moves_only_if_its_address_is_gone_and_the_user_names_it() {
        let machine = || server(&["10.0.0.2", "192.168.0.2"], &[V4]);
        let mut machines = ["192.168.0.2", "10.0.0.1"].map(|it| with_node(machine(), it));
        assert_eq!(placed(&mut machines).unwrap(), ["192.168.0.2", "10.0.0.2"]);
        check_move(&machines[0], &[]).unwrap();
        assert!(check_move(&machines[1], &[]).is_err());
        check_move(&machines[1], &[machines[1].destination.clone()]).unwrap();
    }
}
