//! `kagero gate`, and the way of all commands to the gate for planned restarts. It needs no gate on the nodes.

use std::time::Duration;

use anyhow::Context;
use clap::Args;
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kagero_protocol::gate::{self, Budget, Facts, Farewell, Process, Stop};
use kagero_protocol::messages::{ClusterStatus, MemberStatus};
use kagero_resource::cache::nodes::ALL_NODES_PATH;
use serde::de::DeserializeOwned;

use crate::addresses::ip;
use crate::client::Client;
use crate::cluster_choice::{ClusterChoice, explain};
use crate::output::print;
use crate::wait::{self, Deadline, Timeout};
use crate::{duration, status};

/// The end of the command's `--help`.
pub const EXAMPLES: &str = "Examples:
  kagero gate n2 && ssh n2 reboot
  kagero gate n2 --process --timeout 5m && ssh n2 systemctl restart kagero

The answer is yes if a clean stop leaves the cluster its majority and its state, and breaks no disruption budget. It reserves
nothing, so ask for the next node only after this one has stopped. `kagero roll` asks the same gate.

Exit codes: 0 yes, 1 no or no answer, 2 bad usage.";

/// How long one particular node may take to answer. The time is short, because a firewall may drop the request.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);

/// Arguments of `kagero gate`.
#[derive(Args, Debug)]
pub struct GateArgs {
    /// The node's name
    #[arg(value_name = "NODE")]
    node: String,
    /// Only the node's process stops; its pods keep running, so their budgets do not count
    #[arg(long)]
    process: bool,
    #[command(flatten)]
    timeout: Timeout<0>,
    /// The same as --timeout
    #[arg(long, value_name = "SECONDS", value_parser = duration::parse_limit, conflicts_with = "timeout")]
    wait: Option<Duration>,
    /// The cluster.
    #[command(flatten)]
    pub cluster: ClusterChoice,
}

impl GateArgs {
    /// Fails unless the cluster can spare the node.
    pub async fn execute(self) -> anyhow::Result<()> {
        let client = self.cluster.or_local_node().await.client().await?;
        let stop = if self.process {
            Stop::Process
        } else {
            Stop::Machine
        };
        let deadline = self.timeout.or(self.wait).deadline();
        if deadline.has_passed() {
            ask(&client, &self.node, stop).await.map_err(explain)?;
        } else {
            wait_for_yes(&client, &self.node, stop, deadline).await?;
        }
        print(format!("the cluster can spare {}\n", self.node));
        Ok(())
    }
}

/// Asks once. If the gate says no, the error has its [`gate::Refusal`].
pub(crate) async fn ask(client: &Client, name: &str, stop: Stop) -> anyhow::Result<()> {
    let answer = gate::ask(name, async || facts(client, name, stop).await).await;
    answer.with_context(|| format!("{name} must not stop now"))
}

/// Asks until the answer is yes.
pub(crate) async fn wait_for_yes(
    client: &Client,
    name: &str,
    stop: Stop,
    deadline: Deadline,
) -> anyhow::Result<()> {
    wait::until(deadline, async || Ok(ask(client, name, stop).await?)).await
}

/// Fails until the restarted node `name` has its place again.
pub fn check_return(facts: &Facts, name: &str) -> anyhow::Result<()> {
    match facts.awaited(name) {
        Some(absence) => anyhow::bail!("{name} runs, but {absence}"),
        None => Ok(()),
    }
}

/// Reads what the gate needs to judge this stop of the node `name`.
pub async fn facts(client: &Client, name: &str, stop: Stop) -> anyhow::Result<Facts> {
    let nodes: Vec<Node> = list(client, ALL_NODES_PATH).await?;
    let mut facts = Facts {
        status: cluster_status(client).await?,
        nodes: nodes.iter().filter_map(Process::of).collect(),
        budgets: Vec::new(),
    };
    if stop == Stop::Machine && facts.nodes.contains_key(name) {
        facts.budgets = budgets(client, name).await?;
    }
    let voters = facts
        .voters()
        .filter(|it| facts.nodes.contains_key(&it.name));
    let voters: Vec<_> = voters.cloned().collect();
    // Only one of so few has to give its vote away.
    if voters.len() <= 2 {
        for voter in &voters {
            if let Some(process) = facts.nodes.get_mut(&voter.name)
                && process.farewell == Farewell::Unknown
                && hands_over(client, voter).await
            {
                process.farewell = Farewell::HandsOver;
            }
        }
    }
    Ok(facts)
}

pub(crate) async fn cluster_status(client: &Client) -> anyhow::Result<ClusterStatus> {
    serde_json::from_value(client.get(status::PATH).await?).context("not a kagero API")
}

pub(crate) async fn pods_on(client: &Client, node: &str) -> anyhow::Result<Vec<Pod>> {
    list(
        client,
        &format!("/api/v1/pods?fieldSelector=spec.nodeName={node}"),
    )
    .await
}

pub(crate) async fn budgets(client: &Client, node: &str) -> anyhow::Result<Vec<Budget>> {
    // In this order, a pod that ends between the two requests is not counted twice.
    let all: Vec<PodDisruptionBudget> =
        list(client, "/apis/policy/v1/poddisruptionbudgets").await?;
    let pods = pods_on(client, node).await?;
    Ok(all.iter().filter_map(|it| Budget::of(it, &pods)).collect())
}

async fn list<T: DeserializeOwned>(client: &Client, path: &str) -> anyhow::Result<Vec<T>> {
    let mut list = client.get(path).await?;
    let items = list.get_mut("items").context("not a kagero API")?.take();
    serde_json::from_value(items).with_context(|| format!("reading {path}"))
}

/// Whether the member's own API shows a release later than 51897ac5. Its Node may not show it, because an earlier
/// leader drops the fields that it does not know when it admits a node.
async fn hands_over(client: &Client, member: &MemberStatus) -> bool {
    // With another address, such as loopback, a different node could answer.
    let is_own_address = ip(&member.api).is_some_and(|api| Some(api) == ip(&member.address));
    let (true, Some(client)) = (is_own_address, client.of_node(&member.api)) else {
        return false;
    };
    let status = cluster_status(&client.with_timeout(NODE_TIMEOUT)).await;
    status.is_ok_and(|status| status.at_risk.is_some())
}
