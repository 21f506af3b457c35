//! Starts the keeper of the addresses that move between machines, and lets the API listen at its own.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use kagero_interfaces::Env;
use kagero_interfaces::listeners::Listeners;
use kagero_interfaces::network::{Listener, Network};
use kagero_local_pods::addresses::{AddressKeeper, AddressOptions, Dependencies};
use kagero_local_pods::worker::node_warnings::NodeWarnings;
use kagero_replica::replica::Replica;

use super::contact::listen_error_mapper;
use super::{NodeActors, Options, StartError};

impl NodeActors {
    pub(super) fn keep_addresses(
        &self,
        env: &Env,
        options: &Options,
        addresses: AddressOptions,
        own_node: NodeWarnings,
        api_port: u16,
    ) -> AddressKeeper {
        let replica = Replica::new(self.cluster_view.clone(), env.workers.clone())
            .with_fallback(self.partial_view.clone())
            .after_registration(&options.name, self.wiring.id);
        let ingress = options.ingress.iter();
        let listeners = ingress.flat_map(|it| it.http.first().into_iter().chain(it.https.first()));
        let dependencies = Dependencies {
            incarnation: self.wiring.id,
            replica,
            own_node,
            api_port,
            ingress_ports: listeners.map(SocketAddr::port).collect(),
        };
        AddressKeeper::start(addresses, dependencies)
    }
}

/// Adds those of the API's moving addresses that `listener`, which is `bound`, does not cover.
pub(super) fn listen_also_at(
    addresses: &BTreeSet<IpAddr>,
    network: &dyn Network,
    mut listener: Box<dyn Listener>,
    bound: SocketAddr,
) -> Result<Box<dyn Listener>, StartError> {
    for address in addresses {
        if bound.ip().is_unspecified() && (bound.is_ipv6() || address.is_ipv4()) {
            continue;
        }
        let address = SocketAddr::new(*address, bound.port());
        let second = network.listen_ahead(address);
        let both = second.and_then(|second| Listeners::new(listener, second));
        listener =
            Box::new(both.map_err(listen_error_mapper("--api-address", &address.to_string()))?);
    }
    Ok(listener)
}
