//! The address at which users reach a tenant.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::Context;
use kagero_client::access::Credentials;
use kagero_client::client::Client;
use kagero_client::wait::{self, Deadline, not_yet};
use kagero_trust::ClusterSecret;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::host::Host;
use crate::network::{API, Port, Ports};
use crate::objects::{Objects, SERVICES};
use crate::pods::POLL_INTERVAL;
use crate::record::{Record, Tenant};
use crate::{items, text};

/// A LoadBalancer gets its address within about a second, and a Service its rules sooner.
pub const WAIT_SECONDS: u64 = 10;
pub const ADDRESS_WAIT: Duration = Duration::from_secs(WAIT_SECONDS);
/// A firewall may drop the packets to one of the addresses.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// What the host offers a tenant for an address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Door {
    /// A node port of any machine.
    #[default]
    Machines,
    /// A port of the host's `api-address`.
    Shared(IpAddr),
    /// An address of its `load-balancer-range`; `None` until it is assigned.
    Own(Option<IpAddr>),
}

impl Door {
    /// Keeps a door as long as the host has it, because kubeconfigs name it. A shared one uses up no address.
    pub fn on(self, host: &Host) -> Self {
        match (self, host.moving.api.first()) {
            (Self::Shared(address), _) if host.moving.api.contains(&address) => self,
            (Self::Own(Some(address)), _) if host.moving.has_in_range(address) => self,
            (_, Some(address)) => Self::Shared(*address),
            _ if host.moving.ranges.is_empty() => Self::Machines,
            _ => Self::Own(None),
        }
    }

    pub fn awaits_address(self) -> bool {
        matches!(self, Self::Own(_))
    }

    /// Waits for the LoadBalancer's address. A tenant that gets none uses the machines' addresses.
    pub async fn settle(self, own: &Objects<'_>) -> anyhow::Result<Self> {
        let Self::Own(former) = self else {
            return Ok(self);
        };
        let deadline = Instant::now() + ADDRESS_WAIT;
        loop {
            let service = own.get(SERVICES, "address").await?.unwrap_or_default();
            if let Some(address) = former.or_else(|| assigned(&service)) {
                return Ok(Self::Own(Some(address)));
            }
            let problem = problem(&service);
            if problem.is_some() || Instant::now() >= deadline {
                let problem = problem.unwrap_or("no node took one in time");
                tracing::warn!(
                    namespace = own.namespace,
                    problem,
                    "a tenant gets no address of its own"
                );
                return Ok(Self::Machines);
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// The address that a LoadBalancer has.
pub fn assigned(service: &Value) -> Option<IpAddr> {
    let address = text(&service["status"]["loadBalancer"]["ingress"][0]["ip"]);
    address.parse().ok()
}

/// Why it has none.
pub fn problem(service: &Value) -> Option<&str> {
    service["metadata"]["annotations"]["kagero.dev/address-problem"].as_str()
}

/// The tenant's address, if that is not just some machine's.
pub fn lasting(record: &Record, ports: &Ports, port: Port) -> Option<SocketAddr> {
    match (record.address, record.door) {
        (Some(address), _) | (None, Door::Shared(address)) => {
            Some((address, ports.shared(port)).into())
        }
        (None, Door::Own(address)) => Some((address?, port.number).into()),
        (None, Door::Machines) => None,
    }
}

/// The servers that a kubeconfig could name, the best first. `host_server` is where a command reaches the host's API.
pub fn candidates(
    record: &Record,
    host: &Host,
    ports: &Ports,
    host_server: Option<&str>,
) -> Vec<String> {
    if let Some(address) = lasting(record, ports, API) {
        return vec![address.to_string()];
    }
    let port = ports.shared(API);
    let known = host_server.map(|server| server.rsplit_once(':').map_or(server, |it| it.0));
    let machines = ["ExternalIP", "InternalIP"]
        .into_iter()
        .filter_map(|kind| host.addresses(kind).next());
    let mut servers = Vec::from_iter(known.map(|it| format!("{it}:{port}")));
    servers.extend(machines.map(|address| SocketAddr::new(address, port).to_string()));
    servers.dedup();
    servers
}

/// A client of the tenant, with all rights.
pub fn client(secret: &ClusterSecret, server: &str) -> anyhow::Result<Client> {
    let network = Credentials::administrator(secret)?.network(server)?;
    Ok(Client::new(network, server).with_timeout(ANSWER_TIMEOUT))
}

/// The server for this machine's kubeconfig, and whether the tenant has answered there.
pub async fn reach(
    host_client: &Client,
    tenant: &Tenant,
    deadline: Deadline,
) -> anyhow::Result<(String, anyhow::Result<()>)> {
    let (name, own) = (&tenant.name, tenant.name.objects(host_client));
    let (host, ports) = futures::try_join!(Host::read(host_client), Ports::read(&own, name))?;
    let ports = ports.with_context(|| name.lost_services())?;
    let mut servers = candidates(
        &tenant.record,
        &host,
        &ports,
        Some(&host_client.current_address()),
    );
    Ok(
        match find_server(&tenant.secret, &servers, deadline).await {
            Ok(server) => (server, Ok(())),
            Err(error) => (servers.swap_remove(0), Err(error)),
        },
    )
}

/// The first of `servers` at which the tenant answers.
async fn find_server(
    secret: &ClusterSecret,
    servers: &[String],
    deadline: Deadline,
) -> anyhow::Result<String> {
    wait::until(deadline, async || {
        let mut errors = Vec::new();
        for server in servers {
            // Any error may pass: until the Service has its rules, somebody else may answer at its port.
            match client(secret, server)?
                .get("/api/v1/namespaces/default")
                .await
            {
                Ok(_) => return Ok(server.clone()),
                Err(error) => errors.push(error.to_string()),
            }
        }
        not_yet(errors.join("; "))
    })
    .await
}

/// The names of the tenant's nodes that are no pods of the host.
pub async fn joined_machines(tenant: &Tenant, server: &str) -> anyhow::Result<Vec<String>> {
    let nodes = client(&tenant.secret, server)?.get("/api/v1/nodes").await?;
    let own = format!("{}.", tenant.name);
    let nodes = items(&nodes["items"]).iter();
    let joined = nodes.filter(|it| !text(&it["status"]["nodeInfo"]["machineID"]).starts_with(&own));
    Ok(joined.map(|it| crate::name_of(it).to_owned()).collect())
}
