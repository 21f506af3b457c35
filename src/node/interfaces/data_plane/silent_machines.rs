//! Tells [`Suspects`] the machines, and keeps the rules of Services away from the silent ones.

use std::collections::BTreeMap;
use std::net::IpAddr;

use kagero_pod_network::{KernelError, Ranges, Services, gateway};
use kagero_suspicion::{Machine, Suspects};
use tokio::time::Instant;

use super::MachineRoutes;

/// The port of the Service `kubernetes`, which has the first address of the first range.
const API_PORT: u16 = 443;

/// A probe goes to a machine's address in its pods' range. So it takes the same way as the packets for those pods, and
/// passes the firewalls that they pass.
pub fn machines_of(routes: &MachineRoutes) -> Vec<Machine> {
    let mut machines: BTreeMap<IpAddr, Machine> = BTreeMap::new();
    for (range, (address, _)) in routes {
        let machine = machines.entry(*address).or_insert_with(|| Machine {
            probed: gateway(*range),
            addresses: vec![*address..=*address],
        });
        machine.addresses.push(range.first()..=range.at(u128::MAX));
    }
    machines.into_values().collect()
}

/// Has the machines probed that connections to Services use, and avoids the suspect ones. `ranges` has the ClusterIPs.
pub(super) fn steer(
    services: &mut Services,
    suspects: &Suspects,
    ranges: Ranges,
) -> Result<(), KernelError> {
    services.avoid(suspects.addresses())?;
    for address in services.addresses_in_use()? {
        suspects.is_suspect(address);
    }
    let api = (ranges.first().at(1), API_PORT);
    let members = services.reset_lost_api_connections(api, Instant::now().into_std())?;
    for address in members.serving {
        suspects.greet(address);
    }
    for address in members.connected {
        suspects.note_connection(address);
    }
    Ok(())
}
