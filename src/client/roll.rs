//! `kagero roll`: runs a shell command, such as an upgrade or a reboot, for one node at a time. The cluster keeps its
//! quorum throughout.
//!
//! `kagero roll` uses only the public API. It keeps no state of its own, so it can be run again after an interruption.

use std::time::Duration;

use anyhow::{Context, bail};
use clap::Args;
use kagero_actors::protocol::messages::{ClusterStatus, MemberStatus};
use kagero_resource::cache::nodes::TERMINATION_NOTICE;
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::time::{Instant, sleep};

use super::access::Access;
use super::client::{Client, Patch};
use super::secret_source::SecretSource;
use super::status::{is_condition_true, items};
use super::{evict, status};
use crate::output::print_stderr;

/// The end of the command's `--help`.
pub const EXAMPLES: &str = "Examples:
  kagero roll 'ssh root@$ADDRESS reboot'
  kagero roll 'ssh -J me@203.0.113.1 me@$ADDRESS sudo systemctl restart kagero'      through a jump host
  kagero roll --nodes n2,n3 'ssh root@$ADDRESS systemctl restart kagero'

For each node, the command is run by sh on this machine, with the node's name in $NODE and its address in $ADDRESS. Before
that, the node's pods and its leadership move to others. The next node follows when this one is back with a new process, or if the
old process still runs after two minutes. No node is processed while the cluster cannot tolerate losing a voter.

Exit codes: 0 all nodes are done, 1 refused or failed (the other nodes are untouched), 2 bad usage.";

/// A voter counts as alive if it answered within this time. Raft's heartbeats come ten times a second.
const SILENT_MS_MAX: u64 = 2_000;
/// How long a node's pods may take to move to other nodes.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a node may take to come back: a reboot of a physical machine takes some minutes.
const RESTART_TIMEOUT: Duration = Duration::from_secs(900);
/// If the command succeeded and the node still has the same process after this time, `kagero roll` assumes that there
/// was nothing to do. For example, an earlier run may have upgraded the node. The time is long enough for a machine
/// that shuts down to stop its services.
const UNCHANGED_TIMEOUT: Duration = Duration::from_secs(120);
/// If the command failed and the node is still ready after this time, `kagero roll` assumes that the command had no
/// effect. The time is long enough for a rebooting machine to stop answering.
const FAILURE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait until the cluster can again tolerate the loss of a voter. A new voter must first receive the whole
/// state.
const HEAL_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Arguments of `kagero roll`.
#[derive(Args, Debug)]
pub struct RollArgs {
    /// Command to run with sh for each node
    #[arg(value_name = "COMMAND")]
    pub command: String,
    /// Only these nodes [default: all]
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    pub nodes: Vec<String>,
    /// API address of the cluster, HOST:PORT; preferably a load balancer, because each node is temporarily unavailable
    #[arg(long, env = "KAGERO_API", value_name = "HOST:PORT", default_value = "127.0.0.1:6443", value_parser = crate::addresses::parse_address)]
    pub api: String,
    /// File or vault with the cluster's secret, to authenticate as an administrator without a kubeconfig
    #[arg(long, env = "KAGERO_SECRET", value_name = "FILE")]
    pub secret: Option<SecretSource>,
}

/// What the cluster's Node object says about a node.
#[derive(Clone, Debug, PartialEq, Eq)]
struct NodeState {
    name: String,
    address: String,
    /// The id of the node's current process. It changes with each restart.
    incarnation: String,
    ready: bool,
}

impl RollArgs {
    /// Runs the command for one node after the other.
    pub async fn execute(self) -> anyhow::Result<()> {
        let access = Access::for_address(&self.api, self.secret.as_ref()).await?;
        let mut clients = vec![access.client()?];
        let all_nodes = list_nodes(&clients).await?;
        for name in &self.nodes {
            if !all_nodes.iter().any(|node| node.name == *name) {
                bail!("no node {name:?} in the cluster");
            }
        }
        // Add a client for each member, so that the API stays reachable while one node is down.
        for address in api_addresses(&get_status(&clients).await?) {
            let credentials = access.credentials.clone();
            clients.push(
                Access {
                    address,
                    credentials,
                }
                .client()?,
            );
        }
        let selected_nodes = all_nodes
            .into_iter()
            .filter(|node| self.nodes.is_empty() || self.nodes.contains(&node.name));
        // Refuse at once if the cluster is unhealthy at the start. Later, give it time to recover from each restart.
        let mut has_rolled_a_node = false;
        for node in selected_nodes {
            let timeout = if has_rolled_a_node {
                HEAL_TIMEOUT
            } else {
                Duration::ZERO
            };
            wait_until_a_voter_can_stop(&clients, timeout).await?;
            has_rolled_a_node = true;
            self.roll_node(&clients, &node).await?;
        }
        Ok(())
    }

    /// Drains the node, runs the user's command, and waits until the node is back.
    async fn roll_node(&self, clients: &[Client], node: &NodeState) -> anyhow::Result<()> {
        let NodeState { name, address, .. } = node;
        print_stderr(format_args!(
            "{name}: its pods and its leadership move to other nodes"
        ));
        let evict_in_ms = DRAIN_TIMEOUT.as_millis() as u64;
        let eviction_notice = json!({ "node": name, "inMs": evict_in_ms });
        try_each_client(clients, async |api| {
            api.post(evict::PATH, &eviction_notice).await
        })
        .await?;
        let started_at = Instant::now();
        while started_at.elapsed() < DRAIN_TIMEOUT && !is_drained(clients, name).await? {
            sleep(POLL_INTERVAL).await;
        }
        // Check the quorum again, because another machine may have been lost while the pods were moving.
        if let Err(refusal) = wait_until_a_voter_can_stop(clients, HEAL_TIMEOUT).await {
            return Err(match cancel_eviction(clients, name).await {
                Ok(()) => refusal,
                Err(error) => error.context(refusal),
            });
        }
        print_stderr(format_args!("{name}: {}", self.command));
        let exit_status = Command::new("sh")
            .args(["-c", &self.command])
            .env("NODE", name)
            .env("ADDRESS", address)
            .status()
            .await?;
        // Watch the node, because the exit status is unreliable: even a successful `ssh … reboot` exits with an error.
        let command_ended_at = Instant::now();
        loop {
            sleep(POLL_INTERVAL).await;
            let nodes = list_nodes(clients).await.unwrap_or_default();
            let current = nodes.into_iter().find(|other| other.name == *name);
            let has_restarted =
                |current: &NodeState| current.ready && current.incarnation != node.incarnation;
            if current.as_ref().is_some_and(has_restarted) {
                cancel_eviction(clients, name).await?;
                print_stderr(format_args!(
                    "{name}: back after {} s",
                    command_ended_at.elapsed().as_secs()
                ));
                return Ok(());
            }
            let is_still_up = current.is_some_and(|current| current.ready);
            if !exit_status.success() && is_still_up && command_ended_at.elapsed() > FAILURE_TIMEOUT
            {
                bail!(
                    "{name}: the command failed ({exit_status}), and the node still runs; to let it take pods again: \
                     kubectl annotate node {name} kagero.dev/eviction-"
                );
            }
            if exit_status.success()
                && is_still_up
                && command_ended_at.elapsed() > UNCHANGED_TIMEOUT
            {
                cancel_eviction(clients, name).await?;
                print_stderr(format_args!("{name}: still has the same process"));
                return Ok(());
            }
            if command_ended_at.elapsed() > RESTART_TIMEOUT {
                bail!(
                    "{name} has no new process after {} s ({exit_status}); the other nodes are untouched",
                    RESTART_TIMEOUT.as_secs()
                );
            }
        }
    }
}

/// Withdraws the eviction notice that drained the node, so that the node can run pods and be a voter again. Otherwise
/// the notice would stay in force until the machine restarts.
async fn cancel_eviction(clients: &[Client], name: &str) -> anyhow::Result<()> {
    let path = format!("/api/v1/nodes/{name}");
    let change = json!({ "metadata": { "annotations": { TERMINATION_NOTICE: null } } });
    let request = try_each_client(clients, async |api| {
        api.patch(&path, Patch::Merge, &change).await
    });
    request.await.map(drop)
}

/// Sends a request to one node after the other, until the request succeeds.
async fn try_each_client<T, E: std::error::Error + Send + Sync + 'static>(
    clients: &[Client],
    send_request: impl AsyncFn(&Client) -> Result<T, E>,
) -> anyhow::Result<T> {
    let mut last_error = None;
    for client in clients {
        match send_request(client).await {
            Ok(answer) => return Ok(answer),
            Err(error) => last_error = Some(error),
        }
    }
    Err(last_error.context("no node to ask")?.into())
}

async fn get_status(clients: &[Client]) -> anyhow::Result<ClusterStatus> {
    let status = try_each_client(clients, async |api| api.get(status::PATH).await).await?;
    serde_json::from_value(status).context("not a kagero API")
}

fn api_addresses(status: &ClusterStatus) -> Vec<String> {
    let members = status.members.iter();
    members.map(|member| member.api.clone()).collect()
}

/// All nodes that run a Kagero process. The leader comes last, so that leadership has to move only once.
async fn list_nodes(clients: &[Client]) -> anyhow::Result<Vec<NodeState>> {
    let leader = get_status(clients).await?.leader;
    let list = try_each_client(clients, async |api| api.get("/api/v1/nodes").await).await?;
    let mut nodes: Vec<_> = items(&list).iter().filter_map(parse_node).collect();
    nodes.sort_by_key(|node| (node.name == leader, node.name.clone()));
    Ok(nodes)
}

fn parse_node(node: &Value) -> Option<NodeState> {
    let meta = &node["metadata"];
    let addresses = node["status"]["addresses"].as_array()?;
    let address = addresses
        .iter()
        .find(|address| address["type"] == "InternalIP")?;
    Some(NodeState {
        name: meta["name"].as_str()?.to_owned(),
        address: address["address"].as_str()?.to_owned(),
        incarnation: meta["annotations"]["kagero.dev/incarnation"]
            .as_str()?
            .to_owned(),
        ready: is_condition_true(node, "Ready"),
    })
}

/// Whether a node is not the leader and has only DaemonSet pods. A drained node may still be a voter, because there
/// may be no other node that could take over the vote.
async fn is_drained(clients: &[Client], name: &str) -> anyhow::Result<bool> {
    if get_status(clients).await?.leader == name {
        return Ok(false);
    }
    let path = format!("/api/v1/pods?fieldSelector=spec.nodeName={name}");
    let pods = try_each_client(clients, async |api| api.get(&path).await).await?;
    let is_daemon_pod = |pod: &Value| {
        let owner = &pod["metadata"]["ownerReferences"][0]["kind"];
        *owner == "DaemonSet"
    };
    Ok(items(&pods).iter().all(is_daemon_pod))
}

/// Waits until the cluster would keep its majority if one more voter stopped.
async fn wait_until_a_voter_can_stop(clients: &[Client], timeout: Duration) -> anyhow::Result<()> {
    let started_at = Instant::now();
    loop {
        let requests =
            async { anyhow::Ok((get_status(clients).await?, list_nodes(clients).await?)) };
        let problem = match requests.await {
            Ok((status, nodes)) => match quorum_problem(&status, &nodes) {
                None => return Ok(()),
                Some(problem) => problem,
            },
            Err(error) => error.to_string(),
        };
        if started_at.elapsed() >= timeout {
            bail!("refused: {problem}");
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Explains why the cluster would lose its majority if one more voter stopped. `None` if the majority is safe.
fn quorum_problem(status: &ClusterStatus, nodes: &[NodeState]) -> Option<String> {
    let voters = status.members.iter();
    let voters = voters.filter(|member| ["leader", "voter"].contains(&&*member.role));
    // After a restart, a node's vote still belongs to its old process, which will never answer again.
    let has_restarted = |member: &MemberStatus| {
        let mut nodes = nodes.iter();
        nodes.any(|node| node.name == member.name && node.incarnation != member.incarnation)
    };
    let (alive_voters, silent_voters): (Vec<_>, Vec<_>) = voters.partition(|member| {
        member.role == "leader" || member.silent_ms < SILENT_MS_MAX && !has_restarted(member)
    });
    let total = alive_voters.len() + silent_voters.len();
    let majority = total / 2 + 1;
    if alive_voters.len() > majority {
        return None;
    }
    let names: Vec<_> = silent_voters
        .iter()
        .map(|member| member.name.as_str())
        .collect();
    Some(if names.is_empty() {
        format!("with {total} voters the cluster cannot lose one; add nodes, or upgrade by hand")
    } else {
        format!(
            "{} of {total} voters do not answer ({}); if one more stopped, the majority would be lost",
            names.len(),
            names.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_roll_is_refused_while_the_cluster_cannot_lose_a_voter() {
        // `silent` lists, for each voter, the milliseconds since its last answer. The first voter is the leader.
        let status = |silent: &[u64]| {
            let members = silent.iter().enumerate().map(|(index, silent_ms)| {
                let role = if index == 0 { "leader" } else { "voter" };
                json!({"name": format!("n{index}"), "incarnation": "0a", "address": "", "api": "", "role": role, "matched": 1,
                    "lag": 0, "silentMs": silent_ms})
            });
            let status = json!({"clusterId": "0b", "epoch": 0, "term": 1, "leader": "n0", "votersWanted": 3, "revision": 1,
                "keys": 1, "members": members.collect::<Vec<_>>()});
            serde_json::from_value(status).unwrap()
        };
        let problem = |silent: &[u64]| super::quorum_problem(&status(silent), &[]);
        assert_eq!(problem(&[0, 100, 100]), None);
        assert_eq!(problem(&[0, 100, 100, 9_000, 100]), None);
        let refusal = problem(&[0, 100, 9_000]).unwrap();
        assert!(refusal.contains("(n2)"), "{refusal}");
        for voters in [&[0][..], &[0, 100]] {
            assert!(problem(voters).unwrap().contains("cannot lose one"));
        }
        assert!(problem(&[0, 100, 100, 9_000, 9_000]).is_some());
        let node = |incarnation: &str| NodeState {
            name: "n1".to_owned(),
            address: String::new(),
            incarnation: incarnation.to_owned(),
            ready: true,
        };
        let three_voters = status(&[0, 100, 100]);
        assert_eq!(super::quorum_problem(&three_voters, &[node("0a")]), None);
        let refusal = super::quorum_problem(&three_voters, &[node("0b")]).unwrap();
        assert!(
            refusal.contains("(n1)"),
            "a restarted node should not count as a voter yet: {refusal}"
        );
    }
}
