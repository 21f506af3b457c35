//! `kagero status`: shows a cluster's problems, members, nodes and pods, as tables or as JSON.
//!
//! *Members* are the nodes that take part in Raft. The command uses only the public API.

mod claims;
pub mod manifests;
pub(crate) mod problems;
pub(crate) mod risks;
mod transports;

use std::collections::BTreeMap;

use anyhow::Context;
use clap::{ArgMatches, Args};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kagero_apply::manifests::record::Record;
use kagero_protocol::former_names;
use kagero_protocol::messages::{
    ClusterStatus, RecoveryRecord, RestoreRecord, SnapshotStatus, StateQuotaStatus,
};
use kagero_records::backup_tasks::ClaimData;
use kagero_records::problems::Overview as Health;
use kagero_resource::cache::nodes::announced_termination_of;
use kagero_resource::grounds::Ground;
use serde::Serialize;
use serde_json::Value;

use super::access::API_ADDRESS_DEFAULT;
use super::client::{Client, ClientError};
use super::cluster_choice::{ClusterChoice, is_flag};
use super::cost;
use super::output::{OutputFormat, table};

pub use super::retired::StatusArgs;

/// The end of the command's `--help`.
pub const EXAMPLES: &str = "Examples:
  kagero status                                  of the current context's cluster
  kagero status --server https://10.0.0.1:6443   of the cluster behind this API
  kagero status --server https://10.0.0.1:6443 --secret /etc/kagero/secret      without a kubeconfig
  kagero status --check                          only the problems; exits with 1 if there is one
  kagero status -o json | jq .members
  kagero status --cost                           what the cluster has cost this month";

/// The path of the cluster's status in a node's API.
pub const PATH: &str = "/kagero/v1/status";

/// Arguments of `kagero status`.
#[derive(Args, Debug)]
pub struct ShowStatus {
    /// The cluster.
    #[command(flatten)]
    pub cluster: ClusterChoice,
    /// Output format
    #[arg(short, long, value_enum, default_value = "table")]
    pub output: OutputFormat,
    /// Show this month's cost of the machines, disks and addresses instead
    #[arg(long)]
    pub cost: bool,
    /// Show only the problems. Exit with 1 if there is one, or if that cannot be known
    #[arg(long, conflicts_with = "cost")]
    pub check: bool,
}

/// The runbook for a cluster that has lost most or all of its machines.
pub const LOST_MACHINES: &str = "manual/docs/runbooks/lost-machines.md";

/// Everything that `kagero status` shows.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Overview {
    #[serde(flatten)]
    cluster: ClusterStatus,
    #[serde(skip_serializing_if = "Option::is_none")]
    manifests: Option<Record>,
    nodes: Vec<NodeSummary>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    claims: Vec<ClaimData>,
    /// The number of pods in each phase.
    pods: BTreeMap<String, u64>,
    /// Lines of output that say how pod traffic travels between machines: by overlay, by WireGuard or directly.
    #[serde(skip)]
    transport_lines: String,
    /// The list of problems, or why it is not known.
    #[serde(flatten, serialize_with = "problems::serialize")]
    health: Result<Health, String>,
}

/// A node, and how many pods it has.
#[derive(Debug, Serialize)]
struct NodeSummary {
    name: String,
    ready: bool,
    /// False if the node is cordoned.
    schedulable: bool,
    /// When the node's machine will be taken away; `None` if no eviction was announced.
    #[serde(skip_serializing_if = "Option::is_none")]
    eviction: Option<Timestamp>,
    /// Whether that time is so near that the node's pods are leaving.
    #[serde(skip)]
    is_draining: bool,
    pods: u64,
}

impl NodeSummary {
    /// The text of the column PLACING: `yes` if the node takes new pods, otherwise `no` with the reason.
    fn placing_text(&self) -> String {
        match (self.eviction, self.schedulable, self.ready) {
            (Some(deadline), ..) if self.is_draining => {
                format!("no: its machine ends at {deadline:.0}")
            }
            (_, false, _) => "no: cordoned".to_owned(),
            (_, true, false) => "no: not ready".to_owned(),
            (Some(deadline), true, true) => format!("yes; its machine ends at {deadline:.0}"),
            (None, true, true) => "yes".to_owned(),
        }
    }
}

impl ShowStatus {
    /// Prints the status. Returns false if `--check` has found a problem.
    pub async fn execute(self) -> anyhow::Result<bool> {
        if self.check {
            return self.check().await;
        }
        self.show().await.map(|()| true)
    }

    async fn show(self) -> anyhow::Result<()> {
        let client = self.cluster.client().await?;
        if self.cost {
            return cost::show(&client, self.output).await;
        }
        let (result, ground) = match client.ask(PATH, None).await {
            Ok(cluster) => (fetch_overview(&client, cluster).await, None),
            Err((error, ground)) => (Err(error.into()), ground),
        };
        let overview = result.map_err(|error| {
            let client_error = error.downcast_ref::<ClientError>();
            if let Some(ClientError::Connect { .. } | ClientError::Timeout { .. }) = client_error
                && client.current_address() != API_ADDRESS_DEFAULT
            {
                return anyhow::anyhow!("{error}. If all machines are gone for good, see {LOST_MACHINES}");
            }
            // A node answers with 503 (Service Unavailable) while it knows no leader.
            if client_error.and_then(ClientError::code) != Some(503) || ground == Some(Ground::NoCluster) {
                return error;
            }
            anyhow::anyhow!(
                "{error}. If this lasts, the majority may be lost: `kagero recover --dry-run` shows which members are missing, and \
                 {LOST_MACHINES} has the steps"
            )
        });
        let overview = overview.with_context(|| format!("asking {}", client.current_address()))?;
        match self.output {
            OutputFormat::Json => {
                let json = former_names::with_both_names(&overview);
                crate::output::print(serde_json::to_string_pretty(&json)? + "\n");
            }
            OutputFormat::Table => crate::output::print(render(&overview)),
        }
        Ok(())
    }

    /// Prints the problems, and returns whether all is well.
    async fn check(self) -> anyhow::Result<bool> {
        let client = self.cluster.client().await?;
        let health = problems::fetch(&client).await;
        let health = health.map_err(|why| anyhow::anyhow!("the problems are not known: {why}"))?;
        let is_well = health.problems.is_empty() && health.omitted == 0;
        crate::output::print(match self.output {
            OutputFormat::Json => serde_json::to_string_pretty(&health)? + "\n",
            OutputFormat::Table => problems::describe(&Ok(health)),
        });
        Ok(is_well)
    }
}

/// [`ClusterChoice::decide`] for `kagero status`. Scripts rely on its ignoring `--secret` beside `--kubeconfig`.
pub fn choose_cluster(
    cluster: &mut ClusterChoice,
    matches: &ArgMatches,
) -> Result<(), clap::Error> {
    if is_flag(matches, "kubeconfig") && cluster.context.is_none() {
        cluster.secret = None;
    }
    cluster.decide(matches)
}

async fn fetch_overview(client: &Client, cluster: Value) -> anyhow::Result<Overview> {
    let cluster = serde_json::from_value(cluster).context("not a kagero API")?;
    let nodes = client.get("/api/v1/nodes").await?;
    let pods = client.get("/api/v1/pods").await?;
    Ok(Overview {
        health: problems::fetch(client).await,
        claims: claims::fetch(client).await?,
        manifests: manifests::fetch(client).await?,
        ..summarise(cluster, items(&nodes), items(&pods))
    })
}

/// The `items` of a Kubernetes list.
pub fn items(list: &Value) -> &[Value] {
    list["items"].as_array().map_or_default(Vec::as_slice)
}

fn summarise(cluster: ClusterStatus, nodes: &[Value], pods: &[Value]) -> Overview {
    let count_pods_on = |name: &str| {
        pods.iter()
            .filter(|pod| pod["spec"]["nodeName"] == name)
            .count() as u64
    };
    let summarise_node = |node: &Value| {
        let name = node["metadata"]["name"]
            .as_str()
            .unwrap_or_default()
            .to_owned();
        let parsed_node: Option<Node> = serde_json::from_value(node.clone()).ok();
        let notice = parsed_node.as_ref().and_then(announced_termination_of);
        NodeSummary {
            ready: is_condition_true(node, "Ready"),
            schedulable: node["spec"]["unschedulable"] != true,
            eviction: notice.as_ref().map(|notice| notice.deadline),
            is_draining: notice.is_some_and(|notice| notice.is_in_force()),
            pods: count_pods_on(&name),
            name,
        }
    };
    let mut phases = BTreeMap::new();
    for pod in pods {
        let phase = pod["status"]["phase"].as_str().unwrap_or("Unknown");
        *phases.entry(phase.to_owned()).or_default() += 1;
    }
    Overview {
        transport_lines: transports::describe(nodes),
        cluster,
        health: Ok(Health::default()),
        manifests: None,
        claims: Vec::new(),
        nodes: nodes.iter().map(summarise_node).collect(),
        pods: phases,
    }
}

/// Whether the object has a condition of type `name` with the status `True`.
pub fn is_condition_true(object: &Value, name: &str) -> bool {
    let conditions = object["status"]["conditions"].as_array();
    let is_true = |condition: &Value| condition["type"] == name && condition["status"] == "True";
    conditions.is_some_and(|conditions| conditions.iter().any(is_true))
}

fn render(overview: &Overview) -> String {
    let cluster = &overview.cluster;
    let mut text = format!(
        "cluster {}  epoch {}  term {}  leader {}  revision {}  keys {}\n\n",
        cluster.cluster_id,
        cluster.epoch,
        cluster.term,
        cluster.leader,
        cluster.revision,
        cluster.keys
    );
    let lines = [
        cluster.recovery.as_ref().map(recovery_line),
        cluster.restore.as_deref().map(restore_lines),
        cluster.snapshots.as_deref().map(snapshot_line),
        cluster
            .at_risk
            .as_ref()
            .map(|loss| format!("lost if all machines stopped now: {loss}\n\n")),
        cluster.quota.as_deref().map(quota_line),
        overview.manifests.as_ref().map(manifests::describe),
    ];
    for line in lines.iter().flatten() {
        // `text` ends with a blank line. Remove it, because `line` ends with a blank line too.
        text.truncate(text.len() - 1);
        text.push_str(line);
    }
    let mut member_table = table(&[
        "MEMBER",
        "ROLE",
        "INCARNATION",
        "PEER",
        "API",
        "INDEX",
        "LAG",
        "SILENT",
    ]);
    for member in &cluster.members {
        member_table.add_row([
            &member.name,
            &member.role,
            &member.incarnation,
            &member.address,
            &member.api,
            &member.matched.to_string(),
            &member.lag.to_string(),
            &format!("{} ms", member.silent_ms),
        ]);
    }
    let mut node_table = table(&["NODE", "READY", "PODS", "PLACING"]);
    for node in &overview.nodes {
        let ready = if node.ready { "yes" } else { "no" };
        let (pods, placing) = (node.pods.to_string(), node.placing_text());
        node_table.add_row([node.name.as_str(), ready, &pods, &placing]);
    }
    let phases = overview
        .pods
        .iter()
        .map(|(phase, count)| format!("{count} {phase}"));
    let phases: Vec<_> = phases.collect();
    let pods = if phases.is_empty() {
        "none".to_owned()
    } else {
        phases.join(", ")
    };
    for table in [member_table, node_table] {
        text.push_str(&table.trim_fmt());
        text.push_str("\n\n");
    }
    text.push_str(&claims::describe(&overview.claims));
    text.extend(overview.health.iter().map(risks::describe));
    text.push_str(&(problems::describe(&overview.health) + "\n"));
    text + overview.transport_lines.as_str() + &format!("pods: {pods}\n")
}

/// The line about the last recovery after the loss of a majority. A recovery continues from the Raft log of one node
/// (the `winner`), and starts a new epoch (a generation of the cluster).
fn recovery_line(recovery: &RecoveryRecord) -> String {
    format!(
        "recovered {} from epoch {} with the log of {}; may be lost: {}\n\n",
        recovery.time, recovery.from_epoch, recovery.winner, recovery.may_be_lost
    )
}

/// The line about the size of the cluster's state, and about its memory limit (the quota).
fn quota_line(quota_status: &StateQuotaStatus) -> String {
    let StateQuotaStatus {
        used_bytes,
        quota_bytes,
        limiting_node,
    } = quota_status;
    let (used_mib, quota_mib) = (used_bytes.div_ceil(1 << 20), quota_bytes >> 20);
    let full_warning = if quota_status.is_full() {
        "; FULL: writes that make it larger are refused, delete objects that are not needed"
    } else {
        ""
    };
    format!(
        "state {used_mib} of {quota_mib} MiB (--state-quota of {limiting_node}){full_warning}\n\n"
    )
}

/// The line about the snapshots (backups) in the object store.
fn snapshot_line(snapshots: &SnapshotStatus) -> String {
    let SnapshotStatus {
        store,
        time,
        revision,
        problem,
    } = snapshots;
    let mut text = if time.is_empty() {
        format!("snapshots in {store}: none yet by this leader")
    } else {
        format!("snapshots in {store}: complete at {time}, revision {revision}")
    };
    if !problem.is_empty() {
        text.extend(["; FAILING SINCE THEN: ", problem]);
    }
    text + "\n\n"
}

/// The lines about the last restore from a snapshot, which follows the loss of all voters.
fn restore_lines(restore: &RestoreRecord) -> String {
    let RestoreRecord {
        time,
        source,
        age_seconds,
        from_epoch,
        may_be_lost,
        ..
    } = restore;
    let mut text = if source.is_empty() {
        format!("formed anew {time}; lost: {may_be_lost}\n")
    } else {
        format!(
            "restored {time} from epoch {from_epoch}, {age_seconds} s old: {source}; may be lost: {may_be_lost}\n"
        )
    };
    for skipped_snapshot in &restore.skipped {
        text.extend(["not usable: ", skipped_snapshot, "\n"]);
    }
    text + "\n"
}

#[cfg(test)]
mod tests {
    use kagero_protocol::messages::MemberStatus;
    use kagero_resource::cache::nodes::{INCARNATION, TERMINATION_NOTICE, TerminationNotice};
    use serde_json::json;

    use super::*;

    fn example_overview() -> Overview {
        let member = MemberStatus {
            name: "n1".into(),
            incarnation: "00000000000000aa".into(),
            address: "127.0.0.1:7443".into(),
            api: "127.0.0.1:6443".into(),
            role: "leader".into(),
            matched: 42,
            lag: 0,
            silent_ms: 0,
        };
        let cluster = ClusterStatus {
            cluster_id: "00000000000000bb".into(),
            epoch: 1,
            term: 7,
            leader: "n1".into(),
            voters_wanted: 3,
            revision: 40,
            keys: 12,
            recovery: None,
            restore: None,
            snapshots: None,
            at_risk: None,
            quota: None,
            members: vec![member],
        };
        let ready = json!([{"type": "Ready", "status": "True"}]);
        let notice = TerminationNotice {
            incarnation: "0a".into(),
            since: "2026-01-01T00:00:00.5Z".parse().unwrap(),
            deadline: "2026-01-01T00:00:30.5Z".parse().unwrap(),
        };
        let annotations = json!({INCARNATION: "0a", TERMINATION_NOTICE: notice.encode()});
        let nodes = [
            json!({"metadata": {"name": "n1"}, "status": {"conditions": ready}}),
            json!({"metadata": {"name": "n2"}}),
            json!({"metadata": {"name": "n3"}, "spec": {"unschedulable": true}}),
            json!({"metadata": {"name": "n4", "annotations": annotations}, "spec": {"unschedulable": true}}),
        ];
        let pods = [
            json!({"spec": {"nodeName": "n1"}, "status": {"phase": "Running"}}),
            json!({"spec": {"nodeName": "n1"}, "status": {"phase": "Running"}}),
            json!({"spec": {}, "status": {"phase": "Pending"}}),
        ];
        summarise(cluster, &nodes, &pods)
    }

    #[test]
    fn the_text_output_shows_members_nodes_and_pod_counts() {
        let text = render(&example_overview());
        let lines: Vec<Vec<_>> = text
            .lines()
            .map(|line| line.split_whitespace().collect())
            .collect();
        assert!(text.starts_with("cluster 00000000000000bb  epoch 1  term 7  leader n1"));
        assert!(
            lines
                .iter()
                .any(|line| line.starts_with(&["n1", "leader", "00000000000000aa"])),
            "{text}"
        );
        assert!(lines.contains(&vec!["n1", "yes", "2", "yes"]), "{text}");
        let not_ready_row = vec!["n2", "no", "0", "no:", "not", "ready"];
        assert!(lines.contains(&not_ready_row), "{text}");
        assert!(text.contains("no: cordoned\n"), "{text}");
        let eviction_text = "no: its machine ends at 2026-01-01T00:00:30Z\n";
        assert!(text.contains(eviction_text), "{text}");
        assert!(text.ends_with("pods: 1 Pending, 2 Running\n"), "{text}");
    }

    #[test]
    fn the_last_recovery_is_shown() {
        let mut overview = example_overview();
        overview.cluster.recovery = Some(RecoveryRecord {
            epoch: 1,
            from_epoch: 0,
            time: "2026-11-21T00:00:00Z".into(),
            coordinator: "n2".into(),
            winner: "n1".into(),
            last_term: 3,
            last_index: 40,
            commit_index: 38,
            may_be_lost: "the end".into(),
            members: Vec::new(),
        });
        let text = render(&overview);
        let line =
            "recovered 2026-11-21T00:00:00Z from epoch 0 with the log of n1; may be lost: the end";
        assert_eq!(text.lines().nth(1), Some(line), "{text}");
        let value = serde_json::to_value(&overview).unwrap();
        assert_eq!(value["recovery"]["winner"], "n1");
    }

    #[test]
    fn a_full_state_quota_is_shown() {
        let mut overview = example_overview();
        let mut line_for = |used_bytes| {
            overview.cluster.quota = Some(Box::new(StateQuotaStatus {
                used_bytes,
                quota_bytes: 100 << 20,
                limiting_node: "n2".into(),
            }));
            render(&overview).lines().nth(1).unwrap().to_owned()
        };
        assert_eq!(
            line_for(7 << 20),
            "state 7 of 100 MiB (--state-quota of n2)"
        );
        assert!(line_for(96 << 20).contains("; FULL: "));
    }

    #[test]
    fn the_last_restore_is_shown_with_the_age_of_its_snapshot() {
        let mut overview = example_overview();
        overview.cluster.restore = Some(Box::new(RestoreRecord {
            epoch: 1,
            time: "2026-11-21T00:00:00Z".into(),
            founder: "n1".into(),
            source: "file:///k/snapshots/x".into(),
            snapshot_time: "2026-11-20T23:59:18Z".into(),
            age_seconds: 42,
            from_epoch: 0,
            last_term: 3,
            last_index: 40,
            revision: 30,
            skipped: vec!["snapshots/y: damaged".into()],
            may_be_lost: "the end".into(),
        }));
        let text = render(&overview);
        let line = "restored 2026-11-21T00:00:00Z from epoch 0, 42 s old: file:///k/snapshots/x; may be lost: the end";
        assert_eq!(text.lines().nth(1), Some(line), "{text}");
        assert_eq!(
            text.lines().nth(2),
            Some("not usable: snapshots/y: damaged")
        );
        let value = serde_json::to_value(&overview).unwrap();
        assert_eq!(value["restore"]["ageSeconds"], 42);
    }

    #[test]
    fn json_has_the_cluster_status_at_the_top_level() {
        let value = serde_json::to_value(example_overview()).unwrap();
        assert_eq!(value["clusterId"], "00000000000000bb");
        assert_eq!(value["members"][0]["silentMs"], 0);
        assert_eq!(
            value["nodes"][1],
            json!({"name": "n2", "ready": false, "schedulable": true, "pods": 0})
        );
        assert_eq!(value["nodes"][3]["eviction"], "2026-01-01T00:00:30.5Z");
        assert_eq!(value["pods"]["Running"], 2);
    }

    #[test]
    fn the_overlay_port_is_shown_if_nodes_are_on_different_machines() {
        let node = |name: &str, address: &str| {
            let addresses = json!([{"type": "InternalIP", "address": address}]);
            json!({"metadata": {"name": name}, "status": {"addresses": addresses}})
        };
        let shows_port = |nodes: [Value; 2]| {
            let text = render(&summarise(example_overview().cluster, &nodes, &[]));
            text.contains("UDP port 7443")
        };
        assert!(shows_port([
            node("n1", "192.0.2.1"),
            node("n2", "192.0.2.2")
        ]));
        assert!(!shows_port([
            node("n1", "127.0.0.1"),
            node("n2", "127.0.0.1")
        ]));
    }

    #[test]
    fn the_pod_count_is_shown_as_none_if_there_are_no_pods() {
        let overview = summarise(example_overview().cluster, &[], &[]);
        assert!(render(&overview).ends_with("pods: none\n"));
    }
}
