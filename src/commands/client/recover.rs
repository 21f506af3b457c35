//! `kagero recover`: starts a new epoch after a cluster has permanently lost a majority of its voters.
//!
//! An epoch is a generation of the cluster; each recovery increments it. The command gets a recovery plan from a node
//! that survived, shows the plan, asks for confirmation, and then requests the recovery from that node. That node
//! refuses the request unless each missing member is proven to be dead. No flag overrides the refusal.

use std::collections::BTreeSet;
use std::io::{IsTerminal, Write};
use std::time::Duration;

use anyhow::{Context, bail};
use clap::Args;
use comfy_table::{Table, presets};
use kagero_protocol::former_names;
use kagero_protocol::messages::{ClusterStatus, Recover, Recovery, RecoveryMember};

use super::client::Client;
use super::cluster_choice::{ClusterChoice, explain, name_cluster};
use super::gate;
use super::output::OutputFormat;
use super::wait::{self, Deadline, Timeout, not_yet};

pub use super::retired::RecoverArgs;

/// The end of the command's `--help`.
pub const EXAMPLES: &str = "Examples:
  kagero recover --api 10.0.0.1:6443 --dry-run              what is missing, and what would be done
  kagero recover --api 10.0.0.1:6443 --dead n2,n3           asks for confirmation
  kagero recover --api 10.0.0.1:6443 --dead n2,n3 --yes     for scripts

Only for a cluster that has permanently lost a majority of its voters. Use the API of a node that survived. Every other voter
and standby must answer or be proven dead: by a new process in its place, or by --dead. If a node that you name with --dead
is alive, the writes that it acknowledges are lost.

Exit codes: 0 recovered (--dry-run: it could be), 1 refused, declined or failed, 2 bad usage.";

/// The API path to which recovery requests are sent.
pub const PATH: &str = "/kagero/v1/recovery";
/// Timeout of a request. It is long because the node waits some seconds for members that do not answer, and may also
/// wait for the object store (see the timeouts in `node/epochs/recovery.rs`).
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Arguments of `kagero recover`.
#[derive(Args, Debug)]
#[command(mut_arg("server", |server| server.help(
    "The API of a surviving node: HOST, HOST:PORT or https://HOST:PORT [default: on a node its own, otherwise the kubeconfig's]"
)))]
pub struct RecoverCluster {
    /// The cluster.
    #[command(flatten)]
    pub cluster: ClusterChoice,
    /// Nodes to treat as permanently lost
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    pub dead: Vec<String>,
    /// Do not ask for confirmation
    #[arg(long, conflicts_with = "dry_run")]
    pub yes: bool,
    /// Only show what would be done
    #[arg(long)]
    pub dry_run: bool,
    /// The limit for the plan, and again for the recovery.
    #[command(flatten)]
    pub timeout: Timeout<90>,
    /// Output format
    #[arg(short, long, value_enum, default_value = "table")]
    pub output: OutputFormat,
}

impl RecoverCluster {
    /// Checks that the user can be asked for confirmation, if that is needed.
    pub fn check(&self) -> Result<(), String> {
        let needs_confirmation = !self.yes && !self.dry_run;
        if needs_confirmation && !std::io::stdin().is_terminal() {
            return Err("cannot ask for confirmation without a terminal: use --yes to recover, or --dry-run to see the plan".into());
        }
        Ok(())
    }

    /// Shows the plan, asks for confirmation, and recovers the cluster.
    pub async fn execute(self) -> anyhow::Result<()> {
        let cluster = self.cluster.clone().or_local_node().await;
        let client = cluster.client().await?;
        let client = client.without_failover().with_timeout(REQUEST_TIMEOUT);
        if !self.dry_run {
            name_cluster(client.context(), client.address());
        }
        let dead: BTreeSet<String> = self.dead.iter().cloned().collect();
        let plan = request_recovery(&client, &dead, None);
        let plan = self.timeout.deadline().bound("no plan came", plan);
        let plan = plan.await?.map_err(explain)?;
        if self.dry_run {
            return self.print(&plan);
        }
        // Printed on standard error, because standard output only has the result.
        eprint!("{}", render(&plan));
        if !self.yes && !ask_confirmation("Recover")? {
            bail!("not confirmed; nothing was changed");
        }
        let plan_token = Some(plan.confirm.clone());
        // The user's time to think does not count.
        let deadline = self.timeout.deadline();
        let recovery = request_recovery(&client, &dead, plan_token);
        let reason = "no answer came; `kagero status` shows whether the recovery took place";
        let recovery = deadline.bound(reason, recovery).await??;
        let status = wait_for_epoch(&client, recovery.record.epoch, deadline).await?;
        match self.output {
            OutputFormat::Json => self.print(&recovery),
            OutputFormat::Table => {
                let record = &recovery.record;
                println!(
                    "recovered: epoch {} began with the log of {}; {} leads, revision {}",
                    record.epoch, record.winner, status.leader, status.revision
                );
                println!("may be lost: {}", record.may_be_lost);
                Ok(())
            }
        }
    }

    fn print(&self, recovery: &Recovery) -> anyhow::Result<()> {
        match self.output {
            OutputFormat::Json => {
                let json = former_names::with_both_names(recovery);
                println!("{}", serde_json::to_string_pretty(&json)?);
            }
            OutputFormat::Table => print!("{}", render(recovery)),
        }
        Ok(())
    }
}

/// If `plan_token` is `None`, only asks the node for a plan. Each plan has a token that identifies it. If `plan_token`
/// is that token, the node carries out the plan.
async fn request_recovery(
    client: &Client,
    dead: &BTreeSet<String>,
    plan_token: Option<String>,
) -> anyhow::Result<Recovery> {
    let dead = dead.clone();
    let request = serde_json::to_value(Recover {
        dead,
        confirm: plan_token,
        unattended: false,
    })?;
    let answer = client.post(PATH, &request).await;
    let answer = answer.with_context(|| format!("asking {}", client.address()))?;
    serde_json::from_value(answer).context("not a kagero API")
}

/// Asks a question on the terminal. Every answer except `y` or `yes` means no.
pub fn ask_confirmation(question: &str) -> anyhow::Result<bool> {
    eprint!("{question}? [y/N] ");
    std::io::stderr().flush()?;
    let mut line = String::new();
    std::io::stdin().read_line(&mut line)?;
    Ok(matches!(
        line.trim().to_ascii_lowercase().as_str(),
        "y" | "yes"
    ))
}

/// Waits until the node serves the new epoch.
async fn wait_for_epoch(
    client: &Client,
    epoch: u64,
    deadline: Deadline,
) -> anyhow::Result<ClusterStatus> {
    let serving = wait::until(deadline, async || {
        let status = gate::cluster_status(client).await?;
        if status.epoch < epoch {
            return not_yet(format!("it serves epoch {}", status.epoch));
        }
        Ok(status)
    });
    let address = client.address();
    let problem = || format!("epoch {epoch} began, but {address} does not serve it");
    serving.await.with_context(problem)
}

fn render(recovery: &Recovery) -> String {
    let record = &recovery.record;
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header([
        "MEMBER",
        "ROLE",
        "INCARNATION",
        "LAST",
        "STATE",
    ]);
    for member in &record.members {
        let row = |last_entry: String, state: &str| {
            let RecoveryMember {
                name,
                role,
                incarnation,
                ..
            } = member;
            [
                name.clone(),
                role.clone(),
                incarnation.clone(),
                last_entry,
                state.to_owned(),
            ]
        };
        let last_entry = format!("term {} entry {}", member.last_term, member.last_index);
        let is_winner = member.name == record.winner;
        // `dead_reason` is the evidence that the member is dead. It is empty for a survivor.
        table.add_row(match (member.dead_reason.as_str(), is_winner) {
            ("", true) => row(last_entry, "survives; its log wins"),
            ("", false) => row(last_entry, "survives"),
            (evidence, _) => row(String::new(), &format!("dead: {evidence}")),
        });
    }
    format!(
        "{}\n\nepoch {} ends, epoch {} begins\nkept: the whole log of {} ({} entries of it were not known to \
         be acknowledged)\nmay be lost: {}\n",
        table.trim_fmt(),
        record.from_epoch,
        record.epoch,
        record.winner,
        record.last_index.saturating_sub(record.commit_index),
        record.may_be_lost,
    )
}

#[cfg(test)]
mod tests {
    use kagero_protocol::messages::RecoveryRecord;

    use super::*;

    #[test]
    fn the_plan_shows_dead_members_with_evidence_and_possible_losses() {
        let member = |name: &str, dead_reason: &str| RecoveryMember {
            name: name.into(),
            incarnation: "00000000000000aa".into(),
            role: "voter".into(),
            dead_reason: dead_reason.into(),
            last_term: 3,
            last_index: 40,
        };
        let record = RecoveryRecord {
            epoch: 1,
            from_epoch: 0,
            time: String::new(),
            coordinator: "n1".into(),
            winner: "n1".into(),
            last_term: 3,
            last_index: 40,
            commit_index: 38,
            may_be_lost: "something".into(),
            members: vec![member("n1", ""), member("n2", "the operator's word")],
        };
        let text = render(&Recovery {
            record,
            confirm: "token".into(),
            revision: None,
        });
        for part in [
            "term 3 entry 40",
            "survives; its log wins",
            "dead: the operator's word",
            "epoch 0 ends, epoch 1 begins",
            "(2 entries of it were not known to be acknowledged)",
            "may be lost: something",
        ] {
            assert!(text.contains(part), "{part} is missing in:\n{text}");
        }
    }
}
