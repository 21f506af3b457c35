//! [`Report`]: the results of the demo, and their human-readable form.

use std::fmt;
use std::time::Duration;

use super::visitors::RequestCounts;
use crate::cli::RuntimeChoice;
use crate::cli::machine::ProcessUsage;

/// The results of the demo. The demo starts a cluster, deploys pods, kills the leader's machine, and starts that
/// machine again.
#[derive(Debug)]
pub struct Report {
    /// The runtime of the pods.
    pub runtime: RuntimeChoice,
    /// The wanted number of pods.
    pub pods: usize,
    /// Time from the start of the processes until there were enough voters.
    pub formation_time: Duration,
    /// Time from the creation of the Deployment until all pods ran.
    pub deployment_time: Duration,
    /// The node whose machine was lost.
    pub lost_node: String,
    /// The node that was elected leader after the loss.
    pub new_leader: String,
    /// Time from the SIGKILL until the API of a surviving node named a new leader.
    pub election_time: Duration,
    /// How many pods the lost machine had.
    pub pods_lost: usize,
    /// How many pods were created to replace the lost pods.
    pub pods_replaced: usize,
    /// Time from the SIGKILL until all pods ran on surviving machines.
    pub recovery_time: Duration,
    /// Time from the restart of the lost machine until there were enough voters.
    pub rejoin_time: Duration,
    /// The number of voters.
    pub voters: usize,
    /// Counts of the requests through the Service and through the Ingress, from before the kill to the end of the demo.
    /// The error says why no requests were sent.
    pub request_counts: Result<[RequestCounts; 2], &'static str>,
    /// The state of each node at the end of the demo.
    pub nodes: Vec<NodeSummary>,
}

/// The state of a node at the end of the demo.
#[derive(Debug)]
pub struct NodeSummary {
    /// The node's name.
    pub name: String,
    /// The number of pods on the node.
    pub pods: usize,
    /// The resource usage of the node's `kagero` process.
    pub usage: ProcessUsage,
}

impl Default for Report {
    fn default() -> Self {
        Self {
            runtime: RuntimeChoice::Auto,
            pods: 0,
            formation_time: Duration::ZERO,
            deployment_time: Duration::ZERO,
            lost_node: String::new(),
            new_leader: String::new(),
            election_time: Duration::ZERO,
            pods_lost: 0,
            pods_replaced: 0,
            recovery_time: Duration::ZERO,
            rejoin_time: Duration::ZERO,
            voters: 0,
            request_counts: Ok([RequestCounts::default(); 2]),
            nodes: Vec::new(),
        }
    }
}

impl Report {
    /// The rows of the summary, each as a label and a text.
    fn rows(&self) -> [(&'static str, String); 6] {
        let Self {
            pods,
            lost_node,
            new_leader,
            pods_lost,
            pods_replaced,
            voters,
            ..
        } = self;
        let node_count = self.nodes.len();
        let runtime = format!("{:?}", self.runtime).to_lowercase();
        let [
            formation_time,
            deployment_time,
            election_time,
            recovery_time,
            rejoin_time,
        ] = [
            self.formation_time,
            self.deployment_time,
            self.election_time,
            self.recovery_time,
            self.rejoin_time,
        ]
        .map(|time| format!("{:.2} s", time.as_secs_f64()));
        let loss_text = format!("{lost_node}, the leader, by SIGKILL, and its {pods_lost} pods");
        let recovery_text = format!(
            "{pods_replaced} pods replaced, all {pods} running {recovery_time} after the kill"
        );
        let quorum_text = format!(
            "{voters} of {voters} voters {rejoin_time} after {lost_node} was started again, empty"
        );
        [
            (
                "cluster",
                format!("{node_count} nodes ({runtime}), formed in {formation_time}"),
            ),
            (
                "deployed",
                format!("{pods} pods running after {deployment_time}"),
            ),
            ("lost", loss_text),
            (
                "election",
                format!("{new_leader} led {election_time} after the kill"),
            ),
            ("whole", recovery_text),
            ("quorum", quorum_text),
        ]
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "The cluster lost its leader's machine and carried on.\n")?;
        for (name, value) in self.rows() {
            writeln!(f, "  {name:<9} {value}")?;
        }
        match self.request_counts {
            Ok(request_counts) => {
                for (route, request_counts) in
                    ["Service", "Ingress"].into_iter().zip(request_counts)
                {
                    let RequestCounts {
                        requests,
                        retried,
                        failed,
                    } = request_counts;
                    writeln!(
                        f,
                        "  {route:<9} {failed} of {requests} requests failed meanwhile; {retried} had to be tried again"
                    )?;
                }
            }
            Err(why) => writeln!(f, "  {:<9} not tested: {why}", "pages")?,
        }
        let (node, pods, memory, disk_written) = ("node", "pods", "memory", "written to disk");
        writeln!(
            f,
            "\n  {node:<8} {pods:>5}  {memory:>10}  {disk_written:>15}"
        )?;
        for NodeSummary { name, pods, usage } in &self.nodes {
            let memory = format!("{:.1} MB", usage.resident_bytes as f64 / 1e6);
            let disk_written = format!("{} bytes", usage.disk_written_bytes);
            writeln!(f, "  {name:<8} {pods:>5}  {memory:>10}  {disk_written:>15}")?;
        }
        writeln!(f, "\n  memory: resident set of the node's kagero process")?;
        writeln!(
            f,
            "  written to disk: its write_bytes in /proc/<pid>/io since it started; pods not counted"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_report_shows_all_results() {
        let report = Report {
            runtime: RuntimeChoice::Process,
            pods: 30,
            lost_node: "n2".into(),
            new_leader: "n3".into(),
            election_time: Duration::from_millis(312),
            pods_lost: 10,
            pods_replaced: 10,
            recovery_time: Duration::from_millis(16_040),
            voters: 3,
            nodes: vec![NodeSummary {
                name: "n1".into(),
                pods: 15,
                usage: ProcessUsage {
                    resident_bytes: 14_200_000,
                    disk_written_bytes: 0,
                },
            }],
            ..Report::default()
        };
        let text = report.to_string();
        for part in [
            "(process)",
            "n2, the leader, by SIGKILL, and its 10 pods",
            "n3 led 0.31 s after",
            "10 pods replaced, all 30 running 16.04 s after",
            "3 of 3 voters",
            "14.2 MB          0 bytes",
        ] {
            assert!(text.contains(part), "{part} is missing in:\n{text}");
        }
    }
}
