//! `kagero roll`: runs a shell command, such as an upgrade or a reboot, for one node at a time, so that the cluster
//! keeps its state.
//!
//! `kagero roll` uses only the public API. Its only marks in the cluster are the cordon and the termination notice with
//! which it drains a node, and it removes them however it ends. So it can be run again after an interruption.

mod cluster;
mod evictions;
mod interruptions;

use std::net::IpAddr;
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use clap::Args;
use cluster::{Cluster, NodeState};
use evictions::Evictions;
use futures::future::LocalBoxFuture;
#[doc(hidden)]
pub use interruptions::Interruptions;
use kagero_protocol::departure::Step;
use kagero_protocol::gate::{Budget, Refusal, Stop};
use kagero_resource::cache::nodes::{TERMINATION_NOTICE, TerminationNotice};
use kagero_transport::clock::{Clock, SystemClock};
use tokio::process::Command;
use tokio::time::Instant;

use super::cluster_choice::{ClusterChoice, explain};
use crate::client::{Client, ClientError};
use crate::gate;
use crate::outcome::Outcome;
use crate::output::print_stderr;
use crate::status::LOST_MACHINES;
use crate::wait::{self, Deadline, TimedOut, Timeout, UNLIMITED, Unmet, Wait, not_yet};

pub use super::retired::RollArgs;

/// The end of the command's `--help`.
pub const EXAMPLES: &str = "Examples:
  kagero roll 'ssh $SSH sudo reboot'
  kagero roll --nodes n2,n3 'ssh $SSH sudo systemctl restart kagero'
  kagero roll --drain 'ssh $SSH ./new-kernel.sh'                  a script that reboots
  kagero roll 'ssh -J me@203.0.113.1 me@$ADDRESS sudo reboot'     through a jump host

For each node, the command is run by sh on this machine, with the node's name in $NODE and its address in $ADDRESS. $SSH is the
machine as you named it to `kagero up`, with its user, alias or port; in other clusters it is the address too. Pods keep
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
#[command(mut_arg("timeout", |timeout| timeout.help(
    "How long all nodes together may take, such as 30m [default: each may take 5m at the gate, and 15m to come back]"
)))]
pub struct Roll {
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
    /// The limit for all nodes.
    #[command(flatten)]
    pub timeout: Timeout<UNLIMITED>,
    /// The cluster.
    #[command(flatten)]
    pub cluster: ClusterChoice,
}

/// What `ssh` takes for the machines of a context's cluster, each after its node's address.
pub type Destinations = Vec<(IpAddr, String)>;

impl Roll {
    /// Runs the command for one node after the other. `destinations_of` gets the name of the chosen context.
    pub async fn execute(
        self,
        destinations_of: fn(&str) -> anyhow::Result<Destinations>,
    ) -> anyhow::Result<()> {
        let choice = self.cluster.clone().or_local_node().await;
        let client = choice.client_for_change().await?;
        let destinations = client.context().map(destinations_of).transpose()?;
        let destinations = destinations.unwrap_or_default();
        let deadline = self.timeout.deadline();
        let cluster = Cluster::connect(client, deadline).await.map_err(explain)?;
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
        let check = async || Ok(check_all(&cluster, &nodes).await?);
        let check = wait::until(deadline.or_after(START_TIMEOUT), check);
        check.await.context("refused")?;
        let (mut interruptions, mut outcome) = (Interruptions::listen()?, Outcome::default());
        for (index, NodeState { name, .. }) in nodes.iter().enumerate() {
            let result = if index > 0 && deadline.has_passed() {
                Err(anyhow!("the time of --timeout is over"))
            } else {
                let restart = Box::pin(self.restart(&cluster, name, &destinations));
                roll_node(&cluster, name, drains, &mut interruptions, restart).await
            };
            if let Err(cause) = result {
                let left: Vec<_> = nodes[index..].iter().map(|node| &*node.name).collect();
                let remedy = format!("To go on, repeat this with --nodes {}", left.join(","));
                outcome.undone(format!("the roll has stopped at {name}"), cause, remedy);
                break;
            }
        }
        outcome.finish()
    }

    /// Whether the pods leave each node before its command runs. If a reboot is hidden in a script, the node drains
    /// itself when its machine shuts down, but has less time.
    fn drains(&self, node_count: usize) -> bool {
        let is_separator = |c: char| !(c.is_alphanumeric() || c == '-' || c == '_');
        let mut words = self.command.split(is_separator);
        let reboots = words.any(|word| REBOOT_WORDS.contains(&word));
        self.drain || (reboots && node_count > 1 && !self.no_drain)
    }

    /// Runs the user's command, and waits until the node is back.
    async fn restart(
        &self,
        cluster: &Cluster,
        name: &str,
        destinations: &Destinations,
    ) -> anyhow::Result<()> {
        let node = cluster.node(name).await?;
        let destination = destinations
            .iter()
            .find(|(address, _)| node.address.parse() == Ok(*address));
        print_stderr(format_args!("{name}: {}", self.command));
        let mut shell = Command::new("sh");
        shell
            .args(["-c", &self.command])
            .env("NODE", name)
            .env("ADDRESS", &node.address)
            .env("SSH", destination.map_or(&node.address, |(_, it)| it));
        // It is not killed, because half an upgrade is worse than a late one.
        let reason = "the command has not ended, and goes on";
        let exit_status = cluster.deadline.bound(reason, shell.status()).await??;
        wait_until_back(cluster, &node, exit_status).await
    }
}

/// Restarts the node, and waits until it has its place again.
async fn roll_node(
    cluster: &Cluster,
    name: &str,
    drains: bool,
    interruptions: &mut Interruptions,
    restart: Action<'_>,
) -> anyhow::Result<()> {
    spare(cluster, name, drains, interruptions, restart).await?;
    // Only now, because a node with a notice gets no vote.
    interruptions.race(wait_for_place(cluster, name)).await
}

/// What stops a node. It starts when the cluster can spare that node.
#[doc(hidden)]
pub type Action<'a> = LocalBoxFuture<'a, anyhow::Result<()>>;

/// Lets `restart` replace the process of the node `name`, and waits until the new one has its place.
#[doc(hidden)]
pub async fn restart_node(
    client: &Client,
    name: &str,
    deadline: Deadline,
    restart: Action<'_>,
) -> anyhow::Result<()> {
    let cluster = Cluster::connect(client.clone(), deadline).await?;
    wait_at_gate(&cluster, name, Stop::Process).await?;
    let node = cluster.node(name).await?;
    restart.await?;
    wait_until_back(&cluster, &node, ExitStatus::default()).await?;
    wait_for_place(&cluster, name).await
}

/// Waits until the cluster can spare the node `name`, apart from its pods.
#[doc(hidden)]
pub async fn await_sparing(client: &Client, name: &str, deadline: Deadline) -> anyhow::Result<()> {
    let cluster = Cluster::connect(client.clone(), deadline).await?;
    wait_at_gate(&cluster, name, Stop::Process).await
}

/// Drains the node `name`, and lets `removal` take it out of the cluster.
#[doc(hidden)]
pub async fn remove_node(
    client: &Client,
    name: &str,
    deadline: Deadline,
    removal: Action<'_>,
) -> anyhow::Result<()> {
    let cluster = Cluster::connect(client.clone(), deadline).await?;
    spare(&cluster, name, true, &mut Interruptions::listen()?, removal).await
}

async fn wait_at_gate(cluster: &Cluster, name: &str, stop: Stop) -> anyhow::Result<()> {
    let deadline = cluster.deadline.or_after(HEAL_TIMEOUT);
    gate::wait_for_yes(&cluster.client, name, stop, deadline).await
}

async fn wait_for_place(cluster: &Cluster, name: &str) -> anyhow::Result<()> {
    wait::until(cluster.deadline.or_after(HEAL_TIMEOUT), async || {
        let facts = gate::facts(&cluster.client, name, Stop::Process).await?;
        gate::check_return(&facts, name).map_err(Unmet::passing)
    })
    .await
}

/// Runs `action` when the cluster can spare the node. Removes its own cordon, whatever has happened.
async fn spare(
    cluster: &Cluster,
    name: &str,
    drains: bool,
    interruptions: &mut Interruptions,
    action: Action<'_>,
) -> anyhow::Result<()> {
    let mut evictions = Evictions::new(&cluster.client, name, cluster.deadline);
    let work = async {
        if drains {
            evictions.run(interruptions).await?;
        }
        drain_and_act(cluster, name, drains, interruptions, action).await
    };
    let outcome = Box::pin(work).await;
    let undoing = wait::until(Deadline::after(WITHDRAW_TIMEOUT), async || {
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
            .race(wait_at_gate(cluster, name, stop))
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
fn unless_gone(outcome: anyhow::Result<()>) -> Result<(), Unmet> {
    match outcome {
        Err(error) if error.downcast_ref().and_then(ClientError::code) == Some(404) => Ok(()),
        outcome => Ok(outcome?),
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
    let wait = Wait::new(cluster.deadline.at_most(DRAIN_TIMEOUT));
    let drain = wait.every(POLL_INTERVAL).quietly().until(async || {
        if cluster.departure_step(name).await? > Step::MovePods {
            return Ok(());
        }
        let budgets = gate::budgets(&cluster.client, name).await?;
        if let Some(budget) = budgets.into_iter().find(Budget::is_exceeded) {
            let error = anyhow::Error::new(Refusal::Budget(budget));
            let error = error.context(format!("the drain of {name} was given up"));
            return Err(Unmet::Failed(error));
        }
        not_yet(format!("{name} is not drained"))
    });
    match drain.await {
        Err(error) if error.is::<TimedOut>() && !cluster.deadline.has_passed() => Ok(()),
        result => result,
    }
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
    let wait = Wait::new(cluster.deadline.or_after(RESTART_TIMEOUT));
    let back = wait.every(POLL_INTERVAL).quietly().until(async || {
        // The rights are proven. A node that has just started may refuse a login until it has the state.
        let (status, nodes) = cluster.describe().await.map_err(Unmet::passing)?;
        if status.cluster_id != cluster.id {
            return Err(Unmet::Failed(anyhow!(
                "{name} has come back in another cluster ({}, not {}), which does not have your objects; see {LOST_MACHINES}",
                status.cluster_id,
                cluster.id
            )));
        }
        let waited = started_at.elapsed();
        let problem = match nodes.iter().find(|node| node.name == *name && node.ready) {
            None => "its Node is not ready",
            Some(node) if node.incarnation != old.incarnation => {
                return Ok(format!("back after {} s", waited.as_secs()));
            }
            Some(_) if !exit_status.success() && waited > FAILURE_TIMEOUT => {
                return Err(Unmet::Failed(anyhow!(
                    "{name}: the command failed ({exit_status}), and the node still runs"
                )));
            }
            Some(_) if waited > UNCHANGED_TIMEOUT => {
                return Ok("still has the same process".to_owned());
            }
            Some(_) => "it has no new process",
        };
        not_yet(problem)
    });
    let news = back.await.map_err(|error| {
        if error.is::<TimedOut>() {
            error.context(format!(
                "{name} is not back after the command, which ended with {exit_status}"
            ))
        } else {
            error
        }
    })?;
    print_stderr(format_args!("{name}: {news}"));
    Ok(())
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
    wait::until(Deadline::after(WITHDRAW_TIMEOUT), withdraw).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_move_only_for_a_reboot_or_on_request() {
        let arguments = |command: &str, drain, no_drain| Roll {
            command: command.to_owned(),
            nodes: Vec::new(),
            drain,
            no_drain,
            timeout: Timeout::default(),
            cluster: ClusterChoice::default(),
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
