//! Finds a cluster's machines: logs in to the recorded and the named ones, and finds the laptop's way to each API.

use std::net::IpAddr;

use anyhow::{Context, anyhow, bail, ensure};
use futures::future::join_all;
use k8s_openapi::api::core::v1::Node;
use kagero_client::addresses::{is_loopback, parse_api};
use kagero_client::knock::{self, Answer};
use kagero_client::ssh::{self, Server};
use kagero_client::status::LOST_MACHINES;

use crate::cluster::{self, Cluster};
use crate::home::{Entry, Record, host};
use crate::machine::{Facts, Machine};
use crate::settings::API_PORT;
use crate::wishes::Wishes;
use crate::{all, network};

/// The recorded machines that do not answer, by their nodes' addresses, each with the reason.
#[must_use]
pub struct Silent(Vec<(IpAddr, anyhow::Error)>);

impl Silent {
    /// Fails unless they have all moved: the cluster serves, and has none of its `nodes` at their addresses.
    pub fn check(mut self, nodes: Option<&[Node]>) -> anyhow::Result<()> {
        self.0
            .retain(|(address, _)| nodes.is_none_or(|it| cluster::node_at(it, *address).is_some()));
        all(self.0.into_iter().map(|(_, error)| Err::<(), _>(error)))?;
        Ok(())
    }
}

/// One after the other, because `ssh` and `sudo` may ask the user. Each machine gets its node's address.
pub async fn connect(
    named: &[String],
    record: &Record,
    wishes: &Wishes,
) -> anyhow::Result<(Vec<Machine>, Silent)> {
    let (mut connected, mut failures) = (Vec::new(), Vec::new());
    for destination in destinations(named, record)? {
        match Machine::connect(destination).await {
            Ok(machine) => connected.push(machine),
            Err(error) => failures.push((destination, error)),
        }
    }
    let nodes = connected.iter().filter(|it| it.facts.settings.is_some());
    let addresses: Vec<_> = nodes.map(|it| it.facts.address).collect();
    // Another computer, or the user's hand, may have moved a recorded machine's node there.
    let has_unknown_node = addresses
        .iter()
        .any(|address| record.machines.iter().all(|it| it.address != *address));
    let (mut errors, mut silent) = (Vec::new(), Vec::new());
    for (destination, error) in failures {
        let Some(entry) = record
            .machines
            .iter()
            .find(|it| it.destination == destination)
        else {
            errors.push(error);
            continue;
        };
        // A machine that is named by a new address still has the old one in its settings.
        if addresses.contains(&entry.address) {
            continue;
        }
        let error = anyhow!(
            "{error:#}. If it has a new address, name that. If it is gone for good: kagero remove --lost {destination}"
        );
        if has_unknown_node {
            silent.push((entry.address, error));
        } else {
            errors.push(error);
        }
    }
    let answered = all(errors.into_iter().map(Err::<(), _>));
    if let Err(error) = &answered
        && !record.machines.is_empty()
        && addresses.is_empty()
    {
        bail!("{error:#}\nIf all machines are lost, {LOST_MACHINES} brings the cluster back");
    }
    answered?;
    let mut facts: Vec<_> = connected.iter_mut().map(|it| &mut it.facts).collect();
    network::place(&mut facts, wishes)?;
    let machines = without_doubles(connected)?;
    all(machines
        .iter()
        .map(|it| network::check_move(&it.facts, named)))?;
    Ok((machines, Silent(silent)))
}

fn destinations<'a>(named: &'a [String], record: &'a Record) -> anyhow::Result<Vec<&'a str>> {
    let recorded = record.machines.iter();
    let mut destinations: Vec<_> = recorded.map(|it| it.destination.as_str()).collect();
    for named in named {
        match destinations
            .iter_mut()
            .find(|known| host(known) == host(named))
        {
            Some(known) => *known = named,
            None => destinations.push(named),
        }
    }
    ensure!(
        !destinations.is_empty(),
        "name the machines, as in: kagero up root@203.0.113.1"
    );
    Ok(destinations)
}

/// Of two destinations that lead to one machine, the later one counts.
fn without_doubles(connected: Vec<Machine>) -> anyhow::Result<Vec<Machine>> {
    let mut machines: Vec<Machine> = Vec::new();
    for machine in connected {
        let facts = &machine.facts;
        match machines
            .iter_mut()
            .find(|other| other.facts.address == facts.address)
        {
            Some(other) if other.facts.boot == facts.boot => *other = machine,
            Some(other) => bail!(
                "{} and {} both have the address {}. The machines must be in one network, or have public addresses of their own",
                other.facts.destination,
                facts.destination,
                facts.address
            ),
            None => machines.push(machine),
        }
    }
    Ok(machines)
}

/// What the laptop records of each machine.
pub async fn entries(cluster: &Cluster, machines: &[Facts]) -> anyhow::Result<Vec<Entry>> {
    let find = |facts| way_to_api(cluster, facts, Facts::is_running(facts));
    let servers = all(join_all(machines.iter().map(find)).await)?;
    let mut entries = Vec::new();
    for (facts, server) in machines.iter().zip(servers) {
        server.open().await.context(facts.destination.clone())?;
        entries.push(Entry {
            destination: facts.destination.clone(),
            address: facts.address,
            server,
        });
    }
    Ok(entries)
}

/// Tries a direct way again after the node has started. Until then, a firewall's refusal looks like an open port.
pub async fn confirm(cluster: &Cluster, entry: &mut Entry, facts: &Facts) -> anyhow::Result<()> {
    if entry.server.ssh.is_none() {
        entry.server = way_to_api(cluster, facts, true).await?;
        let opened = entry.server.open().await;
        opened.context(entry.destination.clone())?;
    }
    Ok(())
}

/// The host that `ssh` uses, or the node's own address, or else through `ssh`.
async fn way_to_api(
    cluster: &Cluster,
    facts: &Facts,
    is_listening: bool,
) -> anyhow::Result<Server> {
    let host = ssh::host_of(&facts.destination).await?;
    let named = parse_api(&host.name).ok().filter(|it| !is_loopback(it));
    let mut candidates: Vec<_> = named.into_iter().chain([facts.at(API_PORT)]).collect();
    candidates.dedup();
    for api in candidates {
        let server = Server::direct(api);
        let is_open = match knock::all(std::slice::from_ref(&server.api)).await[0] {
            Answer::Silence => false,
            // From here, and above all beyond a jump host, the same address may be a stranger's.
            _ if !is_listening => host.is_direct,
            Answer::Accepted => cluster.has_node_at(&server).await?,
            Answer::Refused => false,
        };
        if is_open {
            return Ok(server);
        }
    }
    Ok(Server {
        api: facts.at(API_PORT),
        ssh: Some(facts.destination.clone()),
    })
}
