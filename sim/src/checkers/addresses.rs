//! No two pods have the same address, on the same machine or on different ones.
//!
//! This is checked only in the cluster's first epoch, that is, until the cluster first recovers from the loss of a
//! majority. Such a recovery may lose the newest node registrations. The cluster may then give a forgotten node's
//! address range to a second node, before the forgotten node has reconnected.

use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::world::World;

/// The checker's state. The checker runs after every step, so it saves time by doing nothing if no pods have changed.
#[derive(Debug, Default)]
pub struct AddressChecker {
    /// The pod addresses of each machine at the previous call.
    last_addresses: BTreeMap<String, Vec<IpAddr>>,
}

/// Two pods have the same address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{address} is a pod's address on {first} and on {second}")]
pub struct SharedAddress {
    /// The address.
    pub address: IpAddr,
    /// The machine of the first pod.
    pub first: String,
    /// The machine of the second pod; it may be the same machine.
    pub second: String,
}

impl AddressChecker {
    /// Checks all running pods. Returns the number of compared pods, for the run's statistics. That number is 0 if the
    /// addresses are unchanged, if all pods are on one machine, or if the first epoch is over.
    pub fn observe(&mut self, world: &World) -> Result<u64, SharedAddress> {
        let machines = world.machines();
        let current = machines.map(|name| (name.to_owned(), world.machine(name).addresses()));
        let current: BTreeMap<_, _> = current
            .filter(|(_, addresses)| !addresses.is_empty())
            .collect();
        if current == self.last_addresses {
            return Ok(0);
        }
        self.last_addresses = current;
        let mut views = world.cluster_views().into_values();
        if views.any(|view| view.soft_state.cluster.epoch > 0) {
            return Ok(0);
        }
        check(&self.last_addresses)
    }
}

/// Checks the pod addresses of each machine. Returns the number of pods, or 0 if all pods are on one machine.
fn check(machines: &BTreeMap<String, Vec<IpAddr>>) -> Result<u64, SharedAddress> {
    let mut machine_by_address = BTreeMap::new();
    for (machine, addresses) in machines {
        for address in addresses {
            if let Some(first) = machine_by_address.insert(address, machine) {
                return Err(SharedAddress {
                    address: *address,
                    first: first.clone(),
                    second: machine.clone(),
                });
            }
        }
    }
    Ok(if machines.len() > 1 {
        machine_by_address.len() as u64
    } else {
        0
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_pods_with_the_same_address_are_a_violation() {
        let address = |last_octet: u8| IpAddr::from([10, 42, 0, last_octet]);
        let machine_with = |name: &str, addresses: &[u8]| {
            let addresses: Vec<_> = addresses.iter().copied().map(address).collect();
            (name.to_owned(), addresses)
        };
        assert_eq!(
            check(&[machine_with("a", &[2, 3])].into()),
            Ok(0),
            "pods of a single machine should not be counted"
        );
        assert_eq!(
            check(&[machine_with("a", &[2, 3]), machine_with("b", &[4])].into()),
            Ok(3)
        );
        let shared_address_error = |first: &str, second: &str| {
            let (first, second) = (first.to_owned(), second.to_owned());
            let address = address(2);
            Err(SharedAddress {
                address,
                first,
                second,
            })
        };
        assert_eq!(
            check(&[machine_with("a", &[2, 3]), machine_with("b", &[2])].into()),
            shared_address_error("a", "b")
        );
        assert_eq!(
            check(&[machine_with("a", &[2, 2])].into()),
            shared_address_error("a", "a")
        );
    }
}
