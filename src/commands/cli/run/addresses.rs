//! Checks and opens the addresses that move between machines.

use anyhow::Context;
use kagero_client::addresses::is_loopback;
use kagero_interfaces::data_plane::moving::KernelNetwork;
use kagero_local_pods::addresses::AddressOptions;
use kagero_pod_network::moving::Subnet;
use kagero_resource::cache::addresses::{Settings, Span};

use super::Run;

const RANGE: &str = "--load-balancer-range";
const API: &str = "--api-address";

impl Run {
    /// The values of both flags. A worker may share the members' settings, but never has the API's address.
    fn moving_spans(&self) -> Vec<(&'static str, Span)> {
        let is_member = self.token_file().is_none();
        let ranges = self.load_balancer_range.iter().map(|it| (RANGE, *it));
        let api = self.api_address.iter().filter(|_| is_member);
        ranges.chain(api.map(|it| (API, (*it).into()))).collect()
    }

    /// Checks that the flags fit the others and this machine.
    pub(super) fn check_moving_addresses(&self) -> Result<(), String> {
        let spans = self.moving_spans();
        let pods = self.pod_cidr.iter().map(|it| ("--pod-cidr", it));
        let services = self.service_cidr.iter();
        let others = pods.chain(services.map(|it| ("--service-cidr", it)));
        let others = others.filter_map(|(flag, text)| Some((flag, text.parse().ok()?)));
        let mut others: Vec<(_, Span)> = others.collect();
        for (flag, span) in spans {
            if self.cloud_provider(self.machine_id.as_deref()).is_some() {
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
        if self.runs_pods() {
            self.locate_moving_addresses()?;
        }
        Ok(())
    }

    /// The ranges of a member without a runtime. It need not be in their network.
    pub(super) fn addresses_of_others(&self) -> Settings {
        let ranges = self.load_balancer_range.iter().copied();
        Settings {
            ranges: ranges.filter(|_| !self.runs_pods()).collect(),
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
        let Some(&(flag, _)) = self.moving_spans().first().filter(|_| self.runs_pods()) else {
            return Ok(None);
        };
        let (settings, subnets) = self.locate_moving_addresses().map_err(anyhow::Error::msg)?;
        let network = Box::new(KernelNetwork::open(name, subnets).context(flag)?);
        Ok(Some(AddressOptions { settings, network }))
    }
}
