//! `kagero roll`: runs a shell command, such as an upgrade or a reboot, for one node at a time, so that the cluster
//! keeps its state.
//!
//! `kagero roll` uses only the public API. Its only mark in the cluster is the termination notice with which it drains
//! a node, and it withdraws that notice however it ends. So it can be run again after an interruption.

mod cluster;
mod interruptions;
mod safety;

use std::process::ExitStatus;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::Args;
use cluster::{Cluster, NodeState};
use interruptions::Interruptions;
use kagero_io::clock::{Clock, SystemClock};
use kagero_resource::cache::nodes::{TERMINATION_NOTICE, TerminationNotice};
use tokio::process::Command;
use tokio::time::{Instant, sleep};

use super::cluster_choice::ApiChoice;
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
still runs after two minutes. No node is processed while its restart could cost the cluster its majority or its state.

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
/// How long to wait until the cluster can again tolerate the loss of a voter. A new voter must first receive the whole
/// state.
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
    /// Move each node's pods to other nodes first; pods without a controller are deleted [default: only if the command
    /// reboots the machine, and there is another node]
    #[arg(long)]
    pub drain: bool,
    /// Move no pods first, even if the command reboots the machine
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
        let (status, mut nodes) = cluster.describe().await?;
        for name in &self.nodes {
            if !nodes.iter().any(|node| node.name == *name) {
                bail!("no node {name:?} in the cluster");
            }
        }
        let is_selected =
            |node: &NodeState| self.nodes.is_empty() || self.nodes.contains(&node.name);
        // Refuse before the first node is touched. Later, the cluster gets time to recover from each restart.
        let mut selected_nodes = nodes.iter().filter(|node| is_selected(node));
        if let Some(problem) =
            selected_nodes.find_map(|node| safety::problem(&status, &nodes, node))
        {
            bail!("refused: {problem}");
        }
        let drains = self.drains(nodes.len());
        nodes.retain(is_selected);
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

    /// Drains the node if `drains` is set, and restarts it. Withdraws its own notice, whatever has happened.
    async fn roll_node(
        &self,
        cluster: &Cluster,
        name: &str,
        drains: bool,
        interruptions: &mut Interruptions,
    ) -> anyhow::Result<()> {
        let node = interruptions.race(wait_until_safe(cluster, name)).await?;
        // A notice whose time has passed was left by a `roll` that was killed. Any other notice must stay.
        let now = SystemClock::new().wall_time();
        let has_stale_notice = node.notice.as_ref().is_some_and(|old| old.deadline <= now);
        let earlier_notice = node.notice.filter(|_| !has_stale_notice);
        let is_draining = earlier_notice
            .as_ref()
            .is_some_and(TerminationNotice::is_in_force);
        let gives_notice = drains && !is_draining;
        let restart = async {
            if gives_notice {
                // Not interrupted, because the withdrawal could then overtake the request.
                cluster.announce_termination(name, DRAIN_TIMEOUT).await?;
            }
            if drains {
                interruptions
                    .race(wait_until_drained(cluster, name))
                    .await?;
            }
            interruptions.race(self.restart(cluster, name)).await
        };
        let outcome = restart.await;
        if gives_notice || (has_stale_notice && outcome.is_ok()) {
            let withdrawal = withdraw_notice(cluster, name, earlier_notice.as_ref());
            if let Err(error) = interruptions.race(withdrawal).await {
                let before = outcome.err().map(|error| format!("{error:#}. "));
                bail!(
                    "{}{name} may still take no pods ({error:#}); to end that: kubectl annotate node {name} {TERMINATION_NOTICE}-",
                    before.unwrap_or_default()
                );
            }
        }
        outcome?;
        // Only now, because a node with a notice gets no vote.
        interruptions.race(wait_until_ready(cluster, name)).await
    }

    /// Runs the user's command, and waits until the node is back.
    async fn restart(&self, cluster: &Cluster, name: &str) -> anyhow::Result<()> {
        // Another machine may have been lost while the pods were moving, and this node may have restarted by itself.
        let node = wait_until_safe(cluster, name).await?;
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

/// Waits until the node's restart would do no harm. Returns the node.
async fn wait_until_safe(cluster: &Cluster, name: &str) -> anyhow::Result<NodeState> {
    let started_at = Instant::now();
    loop {
        let problem = match cluster.describe().await {
            Ok((status, nodes)) => {
                let node = nodes.iter().find(|node| node.name == name);
                let node = node.with_context(|| format!("{name} has left the cluster"))?;
                match safety::problem(&status, &nodes, node) {
                    None => return Ok(node.clone()),
                    Some(problem) => problem,
                }
            }
            Err(error) => format!("{error:#}"),
        };
        if started_at.elapsed() >= HEAL_TIMEOUT {
            bail!("refused: {problem}");
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits until the node is drained, or until its notice has run out.
async fn wait_until_drained(cluster: &Cluster, name: &str) -> anyhow::Result<()> {
    print_stderr(format_args!(
        "{name}: its pods and its leadership move to other nodes"
    ));
    let started_at = Instant::now();
    while started_at.elapsed() < DRAIN_TIMEOUT && !cluster.is_drained(name).await? {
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

/// Waits until the node's `/readyz` says that the next node may be restarted.
async fn wait_until_ready(cluster: &Cluster, name: &str) -> anyhow::Result<()> {
    let started_at = Instant::now();
    while let Some(problem) = cluster.readiness_problem(name).await {
        if started_at.elapsed() > HEAL_TIMEOUT {
            bail!("{name} is back, but not ready: {problem}; the other nodes are untouched");
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Withdraws the notice that drained the node, and puts back the notice that the node had before, if any. Otherwise the
/// node would take no pods and no vote until its machine reboots.
async fn withdraw_notice(
    cluster: &Cluster,
    name: &str,
    earlier_notice: Option<&TerminationNotice>,
) -> anyhow::Result<()> {
    let started_at = Instant::now();
    while let Err(error) = cluster.set_notice(name, earlier_notice).await {
        if started_at.elapsed() > WITHDRAW_TIMEOUT {
            return Err(error);
        }
        sleep(POLL_INTERVAL).await;
    }
    print_stderr(format_args!("{name}: takes pods again"));
    Ok(())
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
