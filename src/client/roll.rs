//! `kagero roll`: runs a shell command, such as an upgrade or a reboot, for one node at a time, so that the cluster
//! keeps its state.
//!
//! `kagero roll` uses only the public API. Its only marks in the cluster are the cordon and the termination notice with
//! which it drains a node, and it removes them however it ends. So it can be run again after an interruption.

mod cluster;
mod evictions;
mod interruptions;

use std::process::ExitStatus;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::Args;
use cluster::{Cluster, NodeState};
use evictions::Evictions;
use futures::future::LocalBoxFuture;
use interruptions::Interruptions;
use kagero_io::clock::{Clock, SystemClock};
use kagero_protocol::gate::{Budget, Refusal, Stop};
use kagero_resource::cache::nodes::{TERMINATION_NOTICE, TerminationNotice};
use tokio::process::Command;
use tokio::time::{Instant, sleep};

use super::cluster_choice::ApiChoice;
use crate::client::{Client, ClientError};
use crate::gate;
use crate::output::print_stderr;

/// The end of the command's `--help`.
pub const EXAMPLES: &str = "Examples:
  kagero roll 'ssh root@$ADDRESS reboot'
  kagero roll 'ssh -J me@203.0.113.1 me@$ADDRESS sudo systemctl restart kagero'      through a jump host
  kagero roll --nodes n2,n3 'ssh root@$ADDRESS systemctl restart kagero'
  kagero roll --drain 'ssh root@$ADDRESS ./new-kernel.sh'                            a script that reboots

For each node, the command is run by sh on this machine, with the node's name in $NODE and its address in $ADDRESS. Pods keep
running while a node's process restarts. They are moved to other nodes first if the command contains the word reboot, shutdown,
poweroff, halt or kexec, or with --drain. The next node follows when this one is ready with a new process, or if the old process
still runs after two minutes. Each node waits until the cluster can spare it (see `kagero gate`), and a drain respects
disruption budgets.

Exit codes: 0 all nodes are done, 1 refused, failed or interrupted (the other nodes are untouched), 2 bad usage.";

/// The words of a command that stop the whole machine.
const REBOOT_WORDS: [&str; 7] = [
    "reboot",
    "reboot-instances",
    "soft-reboot",
    "shutdown",
    "poweroff",
    "halt",
    "kexec",
];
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
/// How long a refusal may last before the first node. A busy voter may be silent for a moment.
const START_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait at the gate later. A new voter must first receive the whole state, and an evicted pod's successor
/// its image.
const HEAL_TIMEOUT: Duration = Duration::from_secs(300);
/// How long to try to withdraw a notice. The cluster may have to elect a leader first.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(20);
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
    /// Move each node's pods to other nodes first; pods that cannot move stay [default: only if the command
    /// reboots the machine, and there is another node]
    #[arg(long)]
    pub drain: bool,
    /// Move no pods first and ignore their disruption budgets, even if the command reboots the machine
    #[arg(long, conflicts_with = "drain")]
    pub no_drain: bool,
    /// The cluster.
    #[command(flatten)]
    pub cluster: ApiChoice,
}

impl RollArgs {
    /// Runs the command for one node after the other.
    pub async fn execute(self) -> anyhow::Result<()> {
        let client = self.cluster.or_local_node().client().await?;
        let cluster = Cluster::connect(client)
            .await
            .map_err(|error| self.cluster.explain(error))?;
        let (_, mut nodes) = cluster.describe().await?;
        for name in &self.nodes {
            if !nodes.iter().any(|node| node.name == *name) {
                bail!("no node {name:?} in the cluster");
            }
        }
        let is_selected =
            |node: &NodeState| self.nodes.is_empty() || self.nodes.contains(&node.name);
        let drains = self.drains(nodes.len());
        nodes.retain(is_selected);
        // Refuse before the first node is touched. Later, the cluster gets time to recover from each restart.
        let check = gate::wait(START_TIMEOUT, async || check_all(&cluster, &nodes).await);
        check.await.context("refused")?;
        let mut interruptions = Interruptions::listen()?;
        for node in &nodes {
            self.roll_node(&cluster, &node.name, drains, &mut interruptions)
                .await?;
        }
        Ok(())
    }

    /// Whether the pods leave each node before its command runs. If a reboot is hidden in a script, the node drains
    /// itself when its machine shuts down, but has less time.
    fn drains(&self, node_count: usize) -> bool {
        let is_separator = |c: char| !(c.is_alphanumeric() || c == '-' || c == '_');
        let mut words = self.command.split(is_separator);
        let reboots = words.any(|word| REBOOT_WORDS.contains(&word));
        self.drain || (reboots && node_count > 1 && !self.no_drain)
    }

    /// Restarts the node, and waits until it has its place again.
    async fn roll_node(
        &self,
        cluster: &Cluster,
        name: &str,
        drains: bool,
        interruptions: &mut Interruptions,
    ) -> anyhow::Result<()> {
        spare(
            cluster,
            name,
            drains,
            interruptions,
            Box::pin(self.restart(cluster, name)),
        )
        .await?;
        // Only now, because a node with a notice gets no vote.
        interruptions
            .race(wait_for_place(&cluster.client, name))
            .await
    }

    /// Runs the user's command, and waits until the node is back.
    async fn restart(&self, cluster: &Cluster, name: &str) -> anyhow::Result<()> {
        let node = cluster.node(name).await?;
        print_stderr(format_args!("{name}: {}", self.command));
        let exit_status = Command::new("sh")
            .args(["-c", &self.command])
            .env("NODE", name)
            .env("ADDRESS", &node.address)
            .status()
            .await?;
        wait_until_back(cluster, &node, exit_status).await
    }
}

/// What stops a node. It starts when the cluster can spare that node.
#[doc(hidden)]
pub type Action<'a> = LocalBoxFuture<'a, anyhow::Result<()>>;

/// Lets `restart` replace the process of the node `name`, and waits until the new one has its place.
#[doc(hidden)]
pub async fn restart_node(client: &Client, name: &str, restart: Action<'_>) -> anyhow::Result<()> {
    let cluster = Cluster::connect(client.clone()).await?;
    wait_at_gate(client, name, Stop::Process).await?;
    let node = cluster.node(name).await?;
    restart.await?;
    wait_until_back(&cluster, &node, ExitStatus::default()).await?;
    wait_for_place(client, name).await
}

/// Drains the node `name`, and lets `removal` take it out of the cluster.
#[doc(hidden)]
pub async fn remove_node(client: &Client, name: &str, removal: Action<'_>) -> anyhow::Result<()> {
    let cluster = Cluster::connect(client.clone()).await?;
    spare(&cluster, name, true, &mut Interruptions::listen()?, removal).await
}

async fn wait_at_gate(client: &Client, name: &str, stop: Stop) -> anyhow::Result<()> {
    gate::wait(HEAL_TIMEOUT, async || gate::ask(client, name, stop).await).await
}

async fn wait_for_place(client: &Client, name: &str) -> anyhow::Result<()> {
    let has_returned =
        async || gate::check_return(&gate::facts(client, name, Stop::Process).await?, name);
    gate::wait(HEAL_TIMEOUT, has_returned).await
}

/// Runs `action` when the cluster can spare the node. Removes its own cordon, whatever has happened.
async fn spare(
    cluster: &Cluster,
    name: &str,
    drains: bool,
    interruptions: &mut Interruptions,
    action: Action<'_>,
) -> anyhow::Result<()> {
    let mut evictions = Evictions::new(&cluster.client, name);
    let work = async {
        if drains {
            evictions.run(interruptions).await?;
        }
        drain_and_act(cluster, name, drains, interruptions, action).await
    };
    let outcome = Box::pin(work).await;
    let undoing = gate::wait(WITHDRAW_TIMEOUT, async || {
        unless_gone(evictions.uncordon().await)
    });
    if let Err(error) = interruptions.race(undoing).await {
        return Err(still_marked(
            outcome,
            name,
            &error,
            &format!("uncordon {name}"),
        ));
    }
    outcome
}

/// Drains the node if `drains` is set, and runs `action`. Withdraws its own notice, whatever has happened.
async fn drain_and_act(
    cluster: &Cluster,
    name: &str,
    drains: bool,
    interruptions: &mut Interruptions,
    action: Action<'_>,
) -> anyhow::Result<()> {
    let node = interruptions.race(cluster.node(name)).await?;
    // A notice whose time has passed was left by a `roll` that was killed. Any other notice must stay.
    let now = SystemClock::new().wall_time();
    let has_stale_notice = node.notice.as_ref().is_some_and(|old| old.deadline <= now);
    let earlier_notice = node.notice.filter(|_| !has_stale_notice);
    let is_draining = earlier_notice
        .as_ref()
        .is_some_and(TerminationNotice::is_in_force);
    let gives_notice = drains && !is_draining;
    let work = async {
        if gives_notice {
            // Not interrupted, because the withdrawal could then overtake the request.
            cluster.announce_termination(name, DRAIN_TIMEOUT).await?;
        }
        if drains {
            interruptions
                .race(wait_until_drained(cluster, name))
                .await?;
        }
        // Another machine may have been lost while the pods were moving.
        let stop = if drains { Stop::Machine } else { Stop::Process };
        interruptions
            .race(wait_at_gate(&cluster.client, name, stop))
            .await?;
        interruptions.race(action).await
    };
    let outcome = work.await;
    if gives_notice || (has_stale_notice && outcome.is_ok()) {
        let withdrawal = withdraw_notice(cluster, name, earlier_notice.as_ref());
        if let Err(error) = interruptions.race(withdrawal).await {
            let remedy = format!("annotate node {name} {TERMINATION_NOTICE}-");
            return Err(still_marked(outcome, name, &error, &remedy));
        }
    }
    outcome
}

/// A deleted Node has no mark to remove.
fn unless_gone(outcome: anyhow::Result<()>) -> anyhow::Result<()> {
    match outcome {
        Err(error) if error.downcast_ref().and_then(ClientError::code) == Some(404) => Ok(()),
        outcome => outcome,
    }
}

/// Checks that the cluster can spare the process of each of these nodes.
async fn check_all(cluster: &Cluster, nodes: &[NodeState]) -> anyhow::Result<()> {
    let Some(first) = nodes.first() else {
        return Ok(());
    };
    // Only the budgets differ from node to node.
    let facts = gate::facts(&cluster.client, &first.name, Stop::Process).await?;
    for NodeState { name, .. } in nodes {
        facts
            .decide(name)
            .with_context(|| format!("{name} must not stop now"))?;
    }
    Ok(())
}

/// The error for a mark that could not be removed. `remedy` has the arguments for kubectl.
fn still_marked(
    outcome: anyhow::Result<()>,
    name: &str,
    error: &anyhow::Error,
    remedy: &str,
) -> anyhow::Error {
    let before = outcome.err().map(|error| format!("{error:#}. "));
    anyhow::anyhow!(
        "{}{name} may still take no pods ({error:#}); to end that: kubectl {remedy}",
        before.unwrap_or_default()
    )
}

/// Waits until the node is drained, or until its notice has run out. Fails if a budget loses pods elsewhere meanwhile,
/// so that the notice is withdrawn before it ends those on this node.
async fn wait_until_drained(cluster: &Cluster, name: &str) -> anyhow::Result<()> {
    print_stderr(format_args!(
        "{name}: its pods and its leadership move to other nodes"
    ));
    let started_at = Instant::now();
    while started_at.elapsed() < DRAIN_TIMEOUT && !cluster.is_drained(name).await? {
        let budgets = gate::budgets(&cluster.client, name).await?;
        if let Some(budget) = budgets.into_iter().find(Budget::is_exceeded) {
            return Err(Refusal::Budget(budget))
                .context(format!("the drain of {name} was given up"));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Waits until the node is ready with a new process. It watches the node, because the command's exit status is
/// unreliable: even a successful `ssh … reboot` exits with an error.
async fn wait_until_back(
    cluster: &Cluster,
    old: &NodeState,
    exit_status: ExitStatus,
) -> anyhow::Result<()> {
    let name = &old.name;
    let started_at = Instant::now();
    loop {
        sleep(POLL_INTERVAL).await;
        let problem = match cluster.describe().await {
            Err(error) => format!("{error:#}"),
            Ok((status, _)) if status.cluster_id != cluster.id => bail!(
                "{name} has come back in another cluster ({}, not {}), which does not have your objects; see \
                 deploy/docs/runbooks/lost-machines.md",
                status.cluster_id,
                cluster.id
            ),
            Ok((_, nodes)) => match nodes.iter().find(|node| node.name == *name && node.ready) {
                None => "its Node is not ready".to_owned(),
                Some(node) if node.incarnation != old.incarnation => {
                    let seconds = started_at.elapsed().as_secs();
                    print_stderr(format_args!("{name}: back after {seconds} s"));
                    return Ok(());
                }
                Some(_) if !exit_status.success() && started_at.elapsed() > FAILURE_TIMEOUT => {
                    bail!("{name}: the command failed ({exit_status}), and the node still runs")
                }
                Some(_) if started_at.elapsed() > UNCHANGED_TIMEOUT => {
                    print_stderr(format_args!("{name}: still has the same process"));
                    return Ok(());
                }
                Some(_) => "it has no new process".to_owned(),
            },
        };
        if started_at.elapsed() > RESTART_TIMEOUT {
            bail!(
                "{name} is not back after {} s ({exit_status}): {problem}; the other nodes are untouched",
                RESTART_TIMEOUT.as_secs()
            );
        }
    }
}

/// Withdraws the notice that drained the node, and puts back the notice that the node had before, if any. Otherwise the
/// node would take no pods and no vote until its machine reboots.
async fn withdraw_notice(
    cluster: &Cluster,
    name: &str,
    earlier_notice: Option<&TerminationNotice>,
) -> anyhow::Result<()> {
    let withdraw = async || {
        let outcome = cluster.set_notice(name, earlier_notice).await;
        unless_gone(outcome.inspect(|()| print_stderr(format_args!("{name}: takes pods again"))))
    };
    gate::wait(WITHDRAW_TIMEOUT, withdraw).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_move_only_for_a_reboot_or_on_request() {
        let arguments = |command: &str, drain, no_drain| RollArgs {
            command: command.to_owned(),
            nodes: Vec::new(),
            drain,
            no_drain,
            cluster: ApiChoice::default(),
        };
        for (command, reboots) in [
            ("ssh root@$ADDRESS systemctl restart kagero", false),
            ("ssh $NODE rm -f /run/reboot-required", false),
            ("ssh root@$ADDRESS reboot", true),
            (
                "ssh $NODE 'apt-get upgrade -y&&/sbin/shutdown -r now'",
                true,
            ),
        ] {
            let plain = arguments(command, false, false);
            assert_eq!(plain.drains(3), reboots, "{command}");
            assert!(!plain.drains(1), "a single node's pods can go nowhere");
            assert!(arguments(command, true, false).drains(1), "{command}");
            assert!(!arguments(command, false, true).drains(3), "{command}");
        }
    }
}
