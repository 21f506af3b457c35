//! The flags of `kagero run` about addresses that move between machines.

use std::net::IpAddr;
use std::str::FromStr;

use anyhow::Context;
use clap::Args;
use kagero_client::addresses::is_loopback;
use kagero_env::data_plane::moving::KernelNetwork;
use kagero_machine::addresses::AddressOptions;
use kagero_pod_network::moving::Subnet;
use kagero_resource::cache::addresses::{Settings, Span};

use super::RunArgs;

const RANGE: &str = "--load-balancer-range";
const API: &str = "--api-address";

/// The flags for the addresses that outlive machines.
#[derive(Args, Clone, Debug)]
pub struct AddressArgs {
    /// Free addresses in the machines' network, each range a CIDR or FROM-TO. Every LoadBalancer, and each Ingress that
    /// asks, gets one, which moves when its machine is lost. Not in Azure, AWS or Google Cloud
    #[arg(long, env = "KAGERO_LOAD_BALANCER_RANGE", value_name = "RANGE,…", value_delimiter = ',', value_parser = Span::from_str)]
    pub load_balancer_range: Vec<Span>,
    /// A free address in the machines' network at which one living node serves the API, with the port of --api. Not in
    /// Azure, AWS or Google Cloud
    #[arg(long, env = "KAGERO_API_ADDRESS", value_name = "ADDRESS,…", value_delimiter = ',', value_parser = parse_address)]
    pub api_address: Vec<IpAddr>,
}

impl RunArgs {
    /// The values of both flags. A worker may share the members' settings, but never has the API's address.
    fn moving_spans(&self) -> Vec<(&'static str, Span)> {
        let (flags, is_member) = (&self.network.moving, self.secret.token_file().is_none());
        let ranges = flags.load_balancer_range.iter().map(|it| (RANGE, *it));
        let api = flags.api_address.iter().filter(|_| is_member);
        ranges.chain(api.map(|it| (API, (*it).into()))).collect()
    }

    /// Checks that the flags fit the others and this machine.
    pub(super) fn check_moving_addresses(&self) -> Result<(), String> {
        let spans = self.moving_spans();
        let pods = self.network.pod_cidr.iter().map(|it| ("--pod-cidr", it));
        let services = self.network.service_cidr.iter();
        let others = pods.chain(services.map(|it| ("--service-cidr", it)));
        let others = others.filter_map(|(flag, text)| Some((flag, text.parse().ok()?)));
        let mut others: Vec<(_, Span)> = others.collect();
        for (flag, span) in spans {
            if self.cloud.provider(self.machine_id.as_deref()).is_some() {
                return Err(format!(
                    "{flag}: the networks of Azure, AWS and Google Cloud ignore ARP, so an address cannot move there. Use \
                     --dns-command, which keeps a name pointing at living nodes"
                ));
            }
            if let Some((name, other)) = others.iter().find(|it| span.intersection(it.1).is_some())
            {
                return Err(format!(
                    "{flag} {span} overlaps {name} {other}: choose other addresses"
                ));
            }
            if flag == API && is_loopback(&self.api) {
                return Err(format!(
                    "{API} opens the API to the network, but --api {} is loopback: set that to this machine's address",
                    self.api
                ));
            }
            others.push((flag, span));
        }
        if self.runs_pods.0 {
            self.locate_moving_addresses()?;
        }
        Ok(())
    }

    /// The ranges of a member without a runtime. It need not be in their network.
    pub(super) fn addresses_of_others(&self) -> Settings {
        let ranges = self.network.moving.load_balancer_range.iter().copied();
        Settings {
            ranges: ranges.filter(|_| !self.runs_pods.0).collect(),
            ..Settings::default()
        }
    }

    /// The addresses that a machine may have, and their subnets.
    fn locate_moving_addresses(&self) -> Result<(Settings, Vec<Subnet>), String> {
        let (mut settings, mut subnets) = (Settings::default(), Vec::<Subnet>::new());
        for (flag, span) in self.moving_spans() {
            let subnet = Subnet::of(span.first(), span.last());
            let subnet = subnet.map_err(|error| format!("{flag} {span}: {error}"))?;
            let (first, last) = subnet.usable();
            let usable = Span::new(first, last).and_then(|all| all.intersection(span));
            let usable = usable.ok_or_else(|| {
                format!("{flag} {span} is reserved in its network: choose from {first} to {last}")
            })?;
            if flag == API {
                settings.api.insert(usable.first());
            } else {
                settings.ranges.insert(usable);
            }
            if subnets.iter().all(|known| known.range != subnet.range) {
                subnets.push(subnet);
            }
        }
        Ok((settings, subnets))
    }

    /// Prepares to hold addresses; `None` if the node has none.
    pub(super) fn open_moving_addresses(
        &self,
        name: &str,
    ) -> anyhow::Result<Option<AddressOptions>> {
        let Some(&(flag, _)) = self.moving_spans().first().filter(|_| self.runs_pods.0) else {
            return Ok(None);
        };
        let (settings, subnets) = self.locate_moving_addresses().map_err(anyhow::Error::msg)?;
        let network = Box::new(KernelNetwork::open(name, subnets).context(flag)?);
        Ok(Some(AddressOptions { settings, network }))
    }
}

fn parse_address(text: &str) -> Result<IpAddr, String> {
    let invalid = |_| {
        format!(
            "`{text}` is not an IP address like 192.168.1.239, with neither a port nor a prefix length"
        )
    };
    text.trim().parse().map_err(invalid)
}
