//! `kagero backup`: saves, lists and shows backups, and restores objects from them into the living cluster.

pub mod command_line;
mod render;
pub mod save;
pub mod tasks;

use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use clap::{Args, Subcommand};
use jiff::SignedDuration;
use kagero_records::backup_tasks::{MarkedList, Task};
use kagero_records::backups::{RestoreRequest, SnapshotContent};
use kagero_resource::request::names::dns_label_error;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::client::{Client, ClientError};
use super::cluster_choice::ClusterChoice;
use super::output::{OutputFormat, print, print_stderr};
use super::status::problems::about_backups;

/// The end of the command's `--help`.
pub const EXAMPLES: &str = "Examples:
  kagero backup save                                  the state, and every claim that gets backups
  kagero backup list
  kagero backup show --namespace shop                 what a restore of it would use
  kagero backup restore --namespace shop              from the newest snapshot that has the namespace
  kagero backup restore --from 20270101T120000Z --dry-run
  kagero backup restore                               all that is missing, also the volumes of lost machines
  kagero backup restore -n shop --claim data-db-0     take a volume back to its newest backup
  kagero backup verify                                read back what a restore would use

The nodes need the setting `snapshots`, and you must be an administrator of the cluster. Without --claim, a restore brings
back only what is missing, and can be repeated.

Exit codes: 0 done, 1 failed or done only in part, 2 bad usage.";

/// The API path of the list of backups.
pub const LIST_PATH: &str = "/kagero/v1/backups";
/// The API path of a snapshot's content.
pub const CONTENT_PATH: &str = "/kagero/v1/backups/content";
/// The API path to which a restore is sent.
pub const RESTORE_PATH: &str = "/kagero/v1/restores";

/// Arguments of `kagero backup`.
#[derive(Args, Debug)]
pub struct BackupArgs {
    /// What to do.
    #[command(subcommand)]
    pub command: BackupCommand,
    /// The cluster.
    #[command(flatten)]
    pub cluster: ClusterChoice,
    /// How long to wait for the cluster, e.g. 90s or 1h. Unless it is given, `restore` and `verify` take as long as they need
    #[arg(long, global = true, value_name = "DURATION", default_value = "30m", value_parser = parse_timeout)]
    pub timeout: Duration,
    /// Output format
    #[arg(short, long, global = true, value_enum, default_value = "table")]
    pub output: OutputFormat,
}

/// The subcommands of `kagero backup`.
#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Back up the state and every claim that gets backups now, and wait for it
    Save,
    /// List the snapshots of the state and the backups of volumes
    List,
    /// Show the objects in a snapshot, and the backups of its claims
    Show {
        /// The snapshot [default: the newest, with --namespace the newest that has it]
        #[arg(value_name = "ID", value_parser = parse_id)]
        snapshot: Option<String>,
        /// Show only this namespace, with the names of its objects
        #[arg(short, long, value_name = "NAME", value_parser = parse_namespace)]
        namespace: Option<String>,
    },
    /// Create the objects of a snapshot that are missing, fill the claims that lack their data, and wait for it
    Restore {
        /// The snapshot [default: the newest, with --namespace the newest that has it]
        #[arg(long, value_name = "ID", value_parser = parse_id)]
        from: Option<String>,
        /// Restore only this namespace
        #[arg(short, long, value_name = "NAME", value_parser = parse_namespace)]
        namespace: Option<String>,
        /// Also restore claims that have no backup, with empty volumes
        #[arg(long)]
        allow_empty_volumes: bool,
        /// Only say what would be restored
        #[arg(long)]
        dry_run: bool,
    },
}

impl BackupArgs {
    /// Runs the subcommand, and prints its result.
    pub async fn execute(self) -> anyhow::Result<()> {
        let client = self.cluster.client().await?;
        let client = client.with_timeout(self.timeout);
        match &self.command {
            BackupCommand::Save => {
                let saved = save::save(&client, self.timeout).await?;
                show(self.output, &saved, render::saved(&saved))?;
                let failures = saved.iter().filter(|one| !one.error.is_empty()).count();
                if failures > 0 {
                    bail!("{failures} of {} backups failed", saved.len());
                }
            }
            BackupCommand::List => {
                for line in about_backups(&client).await {
                    print_stderr(format_args!("warning: {line}"));
                }
                let list: MarkedList = decode(&client, client.get(LIST_PATH).await)?;
                show(self.output, &list, render::list(&list))?;
            }
            BackupCommand::Show {
                snapshot,
                namespace,
            } => {
                let query = [("snapshot", snapshot), ("namespace", namespace)];
                let query = query.map(|(name, value)| Some(format!("{name}={}", value.as_ref()?)));
                let query = query.into_iter().flatten().collect::<Vec<_>>().join("&");
                let answer = client.get(&format!("{CONTENT_PATH}?{query}")).await;
                let content: SnapshotContent = decode(&client, answer)?;
                show(
                    self.output,
                    &content,
                    render::content(&content, namespace.is_some()),
                )?;
            }
            BackupCommand::Restore {
                from,
                namespace,
                allow_empty_volumes,
                dry_run,
            } => {
                let request = RestoreRequest {
                    snapshot: from.clone(),
                    namespace: namespace.clone(),
                    allow_empty_volumes: *allow_empty_volumes,
                    dry_run: *dry_run,
                };
                tasks::execute(
                    &client,
                    Task::Restore(request),
                    Some(self.timeout),
                    self.output,
                )
                .await?;
            }
        }
        Ok(())
    }
}

fn show(output: OutputFormat, value: &impl Serialize, table: String) -> anyhow::Result<()> {
    print(match output {
        OutputFormat::Json => serde_json::to_string_pretty(value)? + "\n",
        OutputFormat::Table => table,
    });
    Ok(())
}

/// Reads the answer of one of the routes for backups.
fn decode<T: DeserializeOwned>(
    client: &Client,
    answer: Result<Value, ClientError>,
) -> anyhow::Result<T> {
    let answer = answer.map_err(|error| match &error {
        ClientError::Refused { code: 403, .. } => {
            anyhow!("only an administrator of the cluster may use backups: use --secret FILE, or an administrator's kubeconfig")
        }
        ClientError::Refused { reason, .. } if reason == "NotFound" => {
            anyhow!("this node's version does not have that command; upgrade it, or ask another node")
        }
        _ => error.into(),
    });
    let answer = answer.with_context(|| format!("asking {}", client.current_address()))?;
    serde_json::from_value(answer).context("not a kagero API")
}

fn parse_timeout(text: &str) -> Result<Duration, &'static str> {
    let duration = text.parse::<SignedDuration>().ok();
    let duration = duration.filter(|one| one.is_positive() && one.as_hours() <= 24);
    let duration = duration.map(SignedDuration::unsigned_abs);
    duration.ok_or("expected a duration of at most a day, such as 90s or 1h")
}

fn parse_id(text: &str) -> Result<String, &'static str> {
    let is_valid = !text.is_empty()
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '.'));
    let id = is_valid.then(|| text.to_owned());
    id.ok_or("expected an ID from `kagero backup list`")
}

fn parse_namespace(text: &str) -> Result<String, &'static str> {
    let name = dns_label_error(text).is_none().then(|| text.to_owned());
    name.ok_or("expected the name of a namespace")
}
