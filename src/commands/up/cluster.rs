//! [`Cluster`]: asks the machines' APIs, as the holder of the secret, whether the cluster does what was asked.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use k8s_openapi::api::core::v1::Node;
use kagero_client::access::Credentials;
use kagero_client::client::Client;
use kagero_client::knock::Answer;
use kagero_client::ssh::Server;
use kagero_client::wait::{self, Deadline, Unmet, not_yet};
use kagero_client::{gate, status};
use kagero_protocol::gate::Stop;
use kagero_protocol::messages::ClusterStatus;
use kagero_resource::cache::nodes::{address_of, is_ready};
use kagero_resource::grounds::Ground;
use kagero_trust::ClusterSecret;
use serde::de::DeserializeOwned;

use crate::home::Entry;
use crate::install::INSTALLED_PROGRAM;
use crate::knock;
use crate::machine::{Facts, Machine};
use crate::settings::{API_PORT, PEER_PORT, Settings};

/// How long a node may take to join, or the first backup to arrive, unless `--timeout` says otherwise.
pub const PATIENCE: Duration = Duration::from_secs(150);
/// A member that has been silent for longer may be dead.
const SILENT_MS_MAX: u64 = 10_000;
const TUNNEL_PATIENCE: Duration = Duration::from_secs(20);

pub struct Cluster {
    credentials: Credentials,
}

pub async fn status(client: &Client) -> anyhow::Result<ClusterStatus> {
    Ok(serde_json::from_value(client.get(status::PATH).await?)?)
}

pub async fn list<T: DeserializeOwned>(client: &Client, plural: &str) -> anyhow::Result<Vec<T>> {
    Ok(serde_json::from_value(
        client.get(&format!("/api/v1/{plural}")).await?["items"].take(),
    )?)
}

/// The settings that the cluster has recorded; `None` if its release records none.
pub async fn recorded_settings(client: &Client) -> anyhow::Result<Option<Settings>> {
    let saved = kagero_client::saved_settings::read(client).await?;
    Ok(saved.map(|it| {
        it.into_iter()
            .map(|(key, text)| (key, text.into()))
            .collect()
    }))
}

pub fn name(node: &Node) -> &str {
    node.metadata.name.as_deref().unwrap_or_default()
}

/// A machine that was installed anew may have left a Node with another name.
pub fn node_at(nodes: &[Node], address: IpAddr) -> Option<&Node> {
    let there = nodes.iter().filter(|node| is_at(node, address));
    there.max_by_key(|node| is_ready(node))
}

fn is_at(node: &Node, address: IpAddr) -> bool {
    address_of(node, "InternalIP").and_then(|it| it.parse().ok()) == Some(address)
}

pub async fn delete_node(client: &Client, name: &str, deadline: Deadline) -> anyhow::Result<()> {
    let delete = async || match client.delete(&format!("/api/v1/nodes/{name}")).await {
        Err(error) if error.code() != Some(404) => Err(error.into()),
        _ => Ok(()),
    };
    wait::until(deadline.or_after(PATIENCE), delete).await
}

impl Cluster {
    pub fn new(secret: &ClusterSecret) -> anyhow::Result<Self> {
        Ok(Self {
            credentials: Credentials::administrator(secret)?,
        })
    }

    /// A client that asks only this machine.
    pub fn client(&self, entry: &Entry) -> anyhow::Result<Client> {
        entry.server.client(&self.credentials)
    }

    /// Whether what listens there proves that it has the cluster's secret. Any answer does, also a refusal.
    pub async fn has_node_at(&self, server: &Server) -> anyhow::Result<bool> {
        let answer = server.client(&self.credentials)?.get(status::PATH).await;
        Ok(answer.map_or_else(|error| error.code().is_some(), |_| true))
    }

    /// Whether the machine's node says that it has found no cluster.
    pub async fn is_alone(&self, entry: &Entry) -> anyhow::Result<bool> {
        let answer = self.client(entry)?.ask(status::PATH, None).await;
        Ok(matches!(answer, Err((_, Some(Ground::NoCluster)))))
    }

    /// Fails if machines that answer are in different clusters, which one secret allows, or if a living member is left out.
    pub async fn check_unity(
        &self,
        entries: &[Entry],
        machines: impl Iterator<Item = &Facts>,
    ) -> anyhow::Result<()> {
        let addresses = machines.flat_map(|it| it.former_address.into_iter().chain([it.address]));
        let named: Vec<_> = addresses
            .map(|it| SocketAddr::new(it, PEER_PORT).to_string())
            .collect();
        let mut first = None;
        for entry in entries {
            if let Ok(status) = status(&self.client(entry)?).await {
                if let Some(member) = status
                    .members
                    .iter()
                    .find(|it| it.silent_ms < SILENT_MS_MAX && !named.contains(&it.address))
                {
                    bail!(
                        "{}: its cluster also has {} at {}. Name that machine too",
                        entry.destination,
                        member.name,
                        member.address
                    );
                }
                let (other, id) =
                    first.get_or_insert((&entry.destination, status.cluster_id.clone()));
                ensure!(
                    *id == status.cluster_id,
                    "{}: it belongs to another cluster than {other}. Leave one of them out, or erase its node and data with `kagero uninstall` there",
                    entry.destination
                );
            }
        }
        Ok(())
    }

    /// Waits until the machine serves the API, and its node is ready and has its place. Returns that Node.
    pub async fn wait_for(&self, entry: &Entry, deadline: Deadline) -> anyhow::Result<Node> {
        let client = self.client(entry)?;
        let ask = async || {
            let mut nodes: Vec<Node> = list(&client, "nodes").await?;
            // A restored state may have a lost machine's Node at this address, and call it ready.
            let mut members = status(&client).await?.members;
            members.retain(|it| it.address == entry.peer_address());
            nodes.retain(|node| {
                members.is_empty() || members.iter().any(|it| it.name == name(node))
            });
            let Some(node) = node_at(&nodes, entry.address) else {
                return not_yet("its node has not joined");
            };
            if !is_ready(node) {
                return not_yet(format!("{} is not ready", name(node)));
            }
            let facts = gate::facts(&client, name(node), Stop::Process).await?;
            gate::check_return(&facts, name(node)).map_err(Unmet::passing)?;
            Ok(node.clone())
        };
        let remedy = || {
            format!(
                "{}: its node is not in the cluster; `journalctl -u kagero` there says why",
                entry.destination
            )
        };
        wait::until(deadline.or_after(PATIENCE), ask)
            .await
            .with_context(remedy)
    }
}

pub async fn wait_for_backup(client: &Client, deadline: Deadline) -> anyhow::Result<()> {
    let ask = async || match status(client).await?.snapshots {
        None => not_yet("the leader has no store for backups"),
        Some(backup) if !backup.problem.is_empty() => not_yet(backup.problem),
        Some(backup) if backup.time.is_empty() => not_yet("the first backup is not complete"),
        Some(_) => Ok(()),
    };
    wait::until(deadline.or_after(PATIENCE), ask).await
}

/// Fails unless packets of the pods' network get from this machine to the other nodes. UDP ports cannot be tried earlier.
pub async fn check_tunnels(
    machine: &mut Machine,
    others: &[&Node],
    deadline: Deadline,
) -> anyhow::Result<()> {
    let targets: Vec<_> = others
        .iter()
        .filter_map(|node| Some((name(node), gateway(node)?)))
        .collect();
    let addresses: Vec<_> = targets
        .iter()
        .map(|(_, ip)| SocketAddr::new(*ip, API_PORT).to_string())
        .collect();
    let ask = async || {
        let answers =
            knock::from_machine(&mut machine.shell, INSTALLED_PROGRAM, &addresses).await?;
        let silent = targets
            .iter()
            .zip(answers)
            .filter(|(_, answer)| *answer == Answer::Silence);
        let names: Vec<_> = silent.map(|((name, _), _)| *name).collect();
        if names.is_empty() {
            return Ok(());
        }
        not_yet(format!(
            "its pods cannot reach those of {}. Open UDP 7443 and 7444 between the machines in the firewall",
            names.join(", ")
        ))
    };
    let outcome = wait::until(deadline.or_after(TUNNEL_PATIENCE), ask).await;
    outcome.context(machine.facts.destination.clone())
}

/// The node's own address in its pods' range.
fn gateway(node: &Node) -> Option<IpAddr> {
    let (first, _) = node.spec.as_ref()?.pod_cidr.as_ref()?.split_once('/')?;
    Some(match first.parse().ok()? {
        IpAddr::V4(ip) => IpAddr::V4((ip.to_bits() + 1).into()),
        IpAddr::V6(ip) => IpAddr::V6((ip.to_bits() + 1).into()),
    })
}
