//! `kagero tenant list`. It asks only the host, and reads no Secret.

use std::collections::BTreeMap;

use clap::Args;
use kagero_client::client::Client;
use kagero_client::outcome::Outcome;
use kagero_client::output::{OutputFormat, print, table};
use kagero_records::tenants::{Health, Phase, State, TenantObject, TenantStatus};
use kagero_resource::request::time;
use kagero_transport::clock::{Clock, SystemClock};
use serde::Serialize;
use serde_json::Value;

use crate::pods::Pods;
use crate::record::{NAMESPACE_PREFIX, RECORD, ROLE_LABEL, Record, TENANT_LABEL, found};
use crate::template::{MEMBER, member_name};
use crate::{is_deleted, items, kept, name_of, text};

#[derive(Args, Debug)]
pub struct ListArgs {
    /// Output format
    #[arg(short, long, value_enum, default_value = "table")]
    output: OutputFormat,
    /// List only the deleted tenants that can return
    #[arg(long)]
    deleted: bool,
}

#[derive(Serialize)]
struct DeletedRow {
    name: String,
    id: String,
    deleted: Option<jiff::Timestamp>,
    until: Option<jiff::Timestamp>,
    address: String,
    snapshots: Option<String>,
}

async fn deleted_rows(client: &Client) -> anyhow::Result<Vec<DeletedRow>> {
    let all = kept::all_deleted(client).await?.into_iter();
    let rows = all.map(|(name, id, marker)| DeletedRow {
        name,
        id,
        deleted: marker.deleted(),
        until: marker.until(),
        address: marker.address,
        snapshots: marker.snapshots,
    });
    Ok(rows.collect())
}

fn render_deleted(rows: Vec<DeletedRow>) -> String {
    let mut table = table(&["DELETED", "ID", "SINCE", "KEPT UNTIL", "ADDRESS", "BACKUPS"]);
    for row in rows {
        table.add_row([
            row.name,
            row.id,
            kept::date(row.deleted),
            kept::date(row.until),
            row.address,
            row.snapshots.unwrap_or_else(|| "none".into()),
        ]);
    }
    table.trim_fmt()
}

#[derive(Serialize)]
pub struct Row {
    name: String,
    members: usize,
    ready: usize,
    pub status: String,
    nested: u16,
    version: String,
    image: String,
    address: String,
    snapshots: Option<String>,
    phase: Option<Phase>,
    step: String,
    message: String,
    damage: String,
    warnings: Vec<String>,
    health: Option<Health>,
}

impl ListArgs {
    pub async fn execute(self, client: &Client) -> anyhow::Result<()> {
        if self.deleted {
            let rows = deleted_rows(client).await?;
            let output = match self.output {
                OutputFormat::Json => serde_json::to_string_pretty(&rows)?,
                OutputFormat::Table => render_deleted(rows),
            };
            print(output + "\n");
            return Ok(());
        }
        let paths = [
            format!("/api/v1/namespaces?labelSelector={TENANT_LABEL}"),
            format!("/api/v1/pods?labelSelector={ROLE_LABEL}%3D{MEMBER}"),
            format!("/api/v1/configmaps?labelSelector={ROLE_LABEL}%3D{RECORD}"),
        ];
        let [namespaces, pods, records] = paths.each_ref().map(|path| client.get(path));
        let (namespaces, pods, records) = futures::try_join!(namespaces, pods, records)?;
        // A host of an earlier release has none.
        let objects = found(client.get("/apis/kagero.dev/v1/tenants").await)?.unwrap_or_default();
        let mut tenants = BTreeMap::<&str, (bool, TenantStatus)>::new();
        for object in items(&objects["items"]) {
            let TenantObject {
                metadata,
                mut status,
                ..
            } = serde_json::from_value(object.clone())?;
            if status.phase == Some(Phase::Applied)
                && metadata.generation != Some(status.observed_generation)
            {
                status.phase = Some(Phase::Waiting);
            }
            tenants.insert(name_of(object), (is_deleted(object), status));
        }
        for namespace in items(&namespaces["items"]) {
            tenants
                .entry(text(&namespace["metadata"]["labels"][TENANT_LABEL]))
                .or_default()
                .0 |= is_deleted(namespace);
        }
        let (mut rows, mut outcome) = (Vec::new(), Outcome::default());
        for (name, (is_deleted, status)) in tenants {
            let namespace = format!("{NAMESPACE_PREFIX}{name}");
            let is_own = |object: &&Value| object["metadata"]["namespace"] == *namespace;
            let pods = Pods(
                items(&pods["items"])
                    .iter()
                    .filter(is_own)
                    .cloned()
                    .collect(),
            );
            match items(&records["items"])
                .iter()
                .find(is_own)
                .map(Record::of)
                .transpose()
            {
                Ok(record) => rows.push(Row::new(
                    name,
                    is_deleted,
                    record.unwrap_or_default(),
                    &pods,
                    status,
                )),
                Err(error) => outcome.undone(
                    format!("{name} is not listed"),
                    error,
                    format!("See `kubectl describe tenant {name}`"),
                ),
            }
        }
        let output = match self.output {
            OutputFormat::Json => serde_json::to_string_pretty(&rows)?,
            OutputFormat::Table => match deleted_rows(client).await {
                Ok(deleted) if deleted.is_empty() => render(rows),
                Ok(deleted) => format!("{}\n\n{}", render(rows), render_deleted(deleted)),
                Err(error) => {
                    let (what, remedy) = ("deleted tenants are not listed", "Fix the cause");
                    outcome.undone(what, error, remedy);
                    render(rows)
                }
            },
        };
        print(output + "\n");
        outcome.finish()
    }
}

impl Row {
    pub fn new(
        name: &str,
        is_deleted: bool,
        record: Record,
        pods: &Pods,
        told: TenantStatus,
    ) -> Self {
        let members = &record.members;
        let down = (0..members.len()).filter(|index| !pods.is_ready(&members[*index].pod));
        let down: Vec<_> = down.map(member_name).collect();
        let trouble = told.health.as_ref().filter(|it| it.state != State::Ready);
        let damage = told.damage().map(|it| it.message.clone());
        let status = if is_deleted {
            "deleting".into()
        } else if !record.is_founded && told.phase == Some(Phase::Waiting) {
            "waits".into()
        } else if !record.is_founded {
            "unfinished".into()
        } else if members
            .iter()
            .any(|it| it.pod["spec"]["containers"][0]["image"] != record.image)
        {
            "partly upgraded".into()
        } else if told.phase == Some(Phase::Changing) {
            "changing".into()
        } else if !down.is_empty() {
            format!("{} down", down.join(","))
        } else if damage.is_some() {
            "damaged".into()
        } else if let Some(health) = trouble {
            health
                .detail
                .split(':')
                .next()
                .unwrap_or_default()
                .to_owned()
        } else {
            match told.phase {
                Some(Phase::Failed) => "change failed",
                Some(Phase::Waiting) => "change waits",
                _ if !told.on_trial.is_empty() => "on trial",
                _ => "ready",
            }
            .into()
        };
        Self {
            name: name.to_owned(),
            members: record.size,
            ready: members.len() - down.len(),
            status,
            nested: record.nested,
            version: record.version().to_owned(),
            image: record.image,
            address: record.server,
            snapshots: record.snapshots,
            phase: told.phase,
            step: told.step,
            message: told.message,
            damage: damage.unwrap_or_default(),
            warnings: told.warnings,
            health: told.health,
        }
    }
}

fn render(rows: Vec<Row>) -> String {
    let mut table = table(&[
        "NAME", "MEMBERS", "STATUS", "NESTED", "VERSION", "ADDRESS", "BACKUPS", "SAVED", "LEADER",
        "FULL", "PROBLEMS",
    ]);
    let mut notes = Vec::new();
    for row in rows {
        let health = row.health.unwrap_or_default();
        let told = [&row.step, &row.message, &row.damage]
            .into_iter()
            .chain(&row.warnings)
            .chain(&health.problems);
        let told = told.chain((health.state == State::BackupsFail).then_some(&health.detail));
        notes.extend(
            told.filter(|it| !it.is_empty())
                .map(|it| format!("\n{}: {}", row.name, it.replace(char::is_control, " "))),
        );
        let saved = health.last_backup.parse::<jiff::Timestamp>().ok();
        let cells = [
            saved.map(|at| {
                time::duration(SystemClock::new().wall_time().duration_since(at).as_secs()) + " ago"
            }),
            Some(health.leader).filter(|it| !it.is_empty()),
            health.state_percent.map(|it| format!("{it}%")),
            health.problem_count.map(|it| it.to_string()),
        ];
        let own = [
            row.name,
            format!("{}/{}", row.ready, row.members),
            row.status,
            row.nested.to_string(),
            row.version,
            row.address,
            row.snapshots.unwrap_or_else(|| "none".into()),
        ];
        table.add_row(
            own.into_iter()
                .chain(cells.map(|it| it.unwrap_or_else(|| "-".into()))),
        );
    }
    table.trim_fmt() + if notes.is_empty() { "" } else { "\n" } + &notes.concat()
}
