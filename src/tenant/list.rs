//! `kagero tenant list`. It asks only the host, and reads no Secret.

use clap::Args;
use kagero_client::client::Client;
use kagero_client::output::{OutputFormat, print, print_stderr, table};
use serde::Serialize;
use serde_json::Value;

use crate::pods::Pods;
use crate::record::{ROLE_LABEL, Record, TENANT_LABEL};
use crate::template::{MEMBER, member_name};
use crate::{items, text};

#[derive(Args, Debug)]
pub struct ListArgs {
    /// Output format
    #[arg(short, long, value_enum, default_value = "table")]
    output: OutputFormat,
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
}

impl ListArgs {
    pub async fn execute(self, client: &Client) -> anyhow::Result<()> {
        let namespaces = client
            .get(&format!("/api/v1/namespaces?labelSelector={TENANT_LABEL}"))
            .await?;
        let pods = client
            .get(&format!(
                "/api/v1/pods?labelSelector={ROLE_LABEL}%3D{MEMBER}"
            ))
            .await?;
        let mut records = Record::all(client).await?;
        let mut rows = Vec::new();
        for namespace in items(&namespaces["items"]) {
            let name = &namespace["metadata"]["name"];
            let own = items(&pods["items"])
                .iter()
                .filter(|it| it["metadata"]["namespace"] == *name);
            match records.remove(text(name)).transpose() {
                Ok(record) => rows.push(Row::new(
                    namespace,
                    record.unwrap_or_default(),
                    &Pods(own.cloned().collect()),
                )),
                Err(error) => print_stderr(format_args!("warning: {error:#}")),
            }
        }
        let output = match self.output {
            OutputFormat::Json => serde_json::to_string_pretty(&rows)?,
            OutputFormat::Table => render(rows),
        };
        print(output + "\n");
        Ok(())
    }
}

impl Row {
    pub fn new(namespace: &Value, record: Record, pods: &Pods) -> Self {
        let members = &record.members;
        let down = (0..members.len()).filter(|index| !pods.is_ready(&members[*index].pod));
        let down: Vec<_> = down.map(member_name).collect();
        let status = if !namespace["metadata"]["deletionTimestamp"].is_null() {
            "deleting".into()
        } else if !record.is_founded {
            "unfinished".into()
        } else if members
            .iter()
            .any(|it| it.pod["spec"]["containers"][0]["image"] != record.image)
        {
            "partly upgraded".into()
        } else if down.is_empty() {
            "ready".into()
        } else {
            format!("{} down", down.join(","))
        };
        Self {
            name: text(&namespace["metadata"]["labels"][TENANT_LABEL]).to_owned(),
            members: record.size,
            ready: members.len() - down.len(),
            status,
            nested: record.nested,
            version: record.version().to_owned(),
            image: record.image,
            address: record.server,
            snapshots: record.snapshots,
        }
    }
}

fn render(rows: Vec<Row>) -> String {
    let mut table = table(&[
        "NAME", "MEMBERS", "STATUS", "NESTED", "VERSION", "ADDRESS", "BACKUPS",
    ]);
    for row in rows {
        table.add_row([
            row.name,
            format!("{}/{}", row.ready, row.members),
            row.status,
            row.nested.to_string(),
            row.version,
            row.address,
            row.snapshots.unwrap_or_else(|| "none".into()),
        ]);
    }
    table.trim_fmt()
}
