//! `kagero backup`: saves, lists and shows backups, and restores objects from them into the living cluster.

mod render;
pub mod restored;
pub mod save;
pub mod tasks;

use std::time::Duration;

use anyhow::{Context, anyhow};
use clap::{Args, Subcommand};
use kagero_records::backup_tasks::{MarkedList, Task};
use kagero_records::backups::{RestoreRequest, SnapshotContent};
use kagero_records::claim_backups::Backup;
use kagero_records::problems::Risk;
use kagero_resource::request::names::dns_label_error;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::client::{Client, ClientError};
use super::cluster_choice::ClusterChoice;
use super::outcome::Outcome;
use super::output::{OutputFormat, print, print_stderr};
use super::status::problems::about_backups;
use super::status::risks::warn_of_left_out;
use super::wait::{Deadline, Timeout, UNLIMITED};

pub use super::retired::{BackupArgs, BackupCommand};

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
back only what is missing, and can be repeated. It ends when the pods of what it or an earlier restore has brought back are ready.

Exit codes: 0 done, 1 failed or done only in part, 2 bad usage.";

/// The API path of the list of backups.
pub const LIST_PATH: &str = "/kagero/v1/backups";
/// The API path of a snapshot's content.
pub const CONTENT_PATH: &str = "/kagero/v1/backups/content";
/// The API path to which a restore is sent.
pub const RESTORE_PATH: &str = "/kagero/v1/restores";
/// How long `save`, `list` and `show` may take without `--timeout`.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(1_800);
/// A large store takes long to list, so it is the deadline that ends a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(24 * 3_600);

/// Arguments of `kagero backup`.
#[derive(Args, Debug)]
#[command(mut_arg("timeout", |timeout| timeout.help(
    "How long to wait, such as 90s or 1h [default: 30m; `restore` and `verify` take as long as the data needs, and pods get 10m]"
)))]
pub struct Backups {
    /// What to do.
    #[command(subcommand)]
    pub command: BackupAction,
    /// The cluster.
    #[command(flatten)]
    pub cluster: ClusterChoice,
    /// The limit for the whole command.
    #[command(flatten)]
    pub timeout: Timeout<UNLIMITED>,
    /// Output format
    #[arg(short, long, global = true, value_enum, default_value = "table")]
    pub output: OutputFormat,
}

/// The subcommands of `kagero backup`.
#[derive(Debug, Subcommand)]
pub enum BackupAction {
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
    /// Create the objects of a snapshot that are missing, fill the claims that lack their data, and wait for their pods
    Restore {
        /// The snapshot [default: the newest, with --namespace the newest that has it]
        #[arg(long, value_name = "ID", value_parser = parse_id)]
        from: Option<String>,
        /// Restore only this namespace
        #[arg(short, long, value_name = "NAME", value_parser = parse_namespace)]
        namespace: Option<String>,
        /// Also restore claims that have no backup, with empty volumes, and go on without lost host paths
        #[arg(long)]
        allow_empty_volumes: bool,
        /// Only say what would be restored
        #[arg(long)]
        dry_run: bool,
        /// Only replace the data of this claim, and restart its pods. Its present folder is kept
        #[arg(long, value_name = "NAME", requires = "namespace", conflicts_with_all = ["from", "allow_empty_volumes"])]
        claim: Option<String>,
        /// The backup for --claim [default: the newest of its present data]
        #[arg(long, value_name = "NAME", requires = "claim", value_parser = parse_backup)]
        backup: Option<Backup>,
    },
    /// Read backups back, and check them
    Verify {
        /// A snapshot or a volume's backup [default: the newest snapshot, each claim's newest backup, and pushed images]
        #[arg(value_name = "BACKUP", value_parser = parse_any, conflicts_with = "namespace")]
        backup: Option<String>,
        /// Only the claims and images of this namespace
        #[arg(short, long, value_name = "NAME", value_parser = parse_namespace)]
        namespace: Option<String>,
    },
    /// Print the repository, password and snapshot with which restic reads a volume's backup
    Key {
        /// A volume's backup
        #[arg(value_name = "BACKUP", value_parser = parse_backup)]
        backup: Backup,
    },
    /// Let new claims start empty although earlier ones of their names have left backups; deletes no backup
    Discard {
        /// The claims' namespace
        #[arg(short, long, value_name = "NAME", value_parser = parse_namespace)]
        namespace: String,
        /// Only this claim
        #[arg(long, value_name = "NAME")]
        claim: Option<String>,
    },
}

impl Backups {
    /// Runs the subcommand, and prints its result.
    pub async fn execute(self) -> anyhow::Result<()> {
        let client = match self.command {
            BackupAction::Save
            | BackupAction::Restore { dry_run: false, .. }
            | BackupAction::Discard { .. } => self.cluster.client_for_change().await?,
            _ => self.cluster.client().await?,
        };
        let (output, deadline) = (self.output, self.timeout.deadline());
        let limited = deadline.or_after(TIMEOUT_DEFAULT);
        let client = client.with_timeout(REQUEST_TIMEOUT);
        let task = match self.command {
            BackupAction::Save => return save_all(&client, deadline, output).await,
            BackupAction::List => {
                return limited.bound("no list came", list(&client, output)).await?;
            }
            BackupAction::Show {
                snapshot,
                namespace,
            } => {
                let content = show_content(&client, snapshot, namespace, output);
                return limited.bound("the snapshot is not read", content).await?;
            }
            BackupAction::Restore {
                from: snapshot,
                namespace,
                allow_empty_volumes,
                dry_run,
                claim,
                backup,
            } => {
                let request = RestoreRequest {
                    snapshot,
                    namespace,
                    allow_empty_volumes,
                    dry_run,
                };
                match claim {
                    Some(claim) => Task::Refill {
                        request,
                        claim,
                        backup,
                    },
                    None => Task::Restore(request),
                }
            }
            BackupAction::Verify { backup, namespace } => Task::Verify { backup, namespace },
            BackupAction::Key { backup } => Task::Key(backup),
            BackupAction::Discard { namespace, claim } => Task::Discard { namespace, claim },
        };
        Box::pin(tasks::execute(&client, task, deadline, output)).await
    }
}

async fn save_all(client: &Client, deadline: Deadline, output: OutputFormat) -> anyhow::Result<()> {
    let saved = save::save(client, deadline).await?;
    show(output, &saved, render::saved(&saved))?;
    // The leader's list may be a second older than these backups.
    let is_left_out = |risk: &Risk| saved.iter().all(|one| one.what != risk.subject());
    warn_of_left_out(client, &is_left_out).await;
    let mut outcome = Outcome::default();
    for one in saved.iter().filter(|one| !one.error.is_empty()) {
        let what = format!("the backup of {} has failed", one.what);
        outcome.undone(what, &one.error, "Fix that, and save again");
    }
    outcome.finish()
}

async fn list(client: &Client, output: OutputFormat) -> anyhow::Result<()> {
    for line in about_backups(client).await {
        print_stderr(format_args!("warning: {line}"));
    }
    let list: MarkedList = decode(client, client.get(LIST_PATH).await)?;
    show(output, &list, render::list(&list))
}

async fn show_content(
    client: &Client,
    snapshot: Option<String>,
    namespace: Option<String>,
    output: OutputFormat,
) -> anyhow::Result<()> {
    let has_names = namespace.is_some();
    let query = [("snapshot", snapshot), ("namespace", namespace)];
    let query = query.map(|(name, value)| Some(format!("{name}={}", value?)));
    let query = query.into_iter().flatten().collect::<Vec<_>>().join("&");
    let answer = client.get(&format!("{CONTENT_PATH}?{query}")).await;
    let content: SnapshotContent = decode(client, answer)?;
    show(output, &content, render::content(&content, has_names))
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

fn parse_backup(text: &str) -> Result<Backup, &'static str> {
    Backup::parse(text).ok_or("expected a name from the column BACKUP of `kagero backup list`")
}

fn parse_any(text: &str) -> Result<String, &'static str> {
    parse_id(text).or_else(|_| parse_backup(text).map(String::from))
}

pub(crate) fn parse_id(text: &str) -> Result<String, &'static str> {
    let is_valid = !text.is_empty()
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '.'));
    let id = is_valid.then(|| text.to_owned());
    id.ok_or("expected an ID from `kagero backup list`")
}

pub(crate) fn parse_namespace(text: &str) -> Result<String, &'static str> {
    let name = dns_label_error(text).is_none().then(|| text.to_owned());
    name.ok_or("expected the name of a namespace")
}
