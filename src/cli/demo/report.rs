//! [`Report`]: the results of the demo, for people.

use std::fmt;
use std::time::Duration;

use super::visitors::Visits;
use crate::cli::RuntimeChoice;
use crate::cli::machine::Usage;

/// The results, in the order of the steps.
#[derive(Debug)]
pub struct Report {
    /// The runtime of the pods.
    pub runtime: RuntimeChoice,
    /// The wanted number of pods.
    pub pods: usize,
    /// Time from the start of the processes until there were enough voters.
    pub formed: Duration,
    /// Time from the creation of the Deployment until all pods ran.
    pub deployed: Duration,
    /// The node whose machine was lost.
    pub lost_node: String,
    /// The node that was elected leader after the loss.
    pub new_leader: String,
    /// Time from the SIGKILL until the API of a surviving node named a new leader.
    pub election: Duration,
    /// How many pods the lost machine had.
    pub pods_lost: usize,
    /// How many pods were created to replace the lost pods.
    pub pods_replaced: usize,
    /// Time from the SIGKILL until all pods ran on surviving machines.
    pub healed: Duration,
    /// Time from the restart of the lost machine until there were enough voters.
    pub rejoined: Duration,
    /// The number of voters.
    pub voters: usize,
    /// Counts of the requests through the Service and through the Ingress, from before the kill to the end of the demo.
    /// The error says why no requests were sent.
    pub visits: Result<[Visits; 2], &'static str>,
    /// The nodes at the end.
    pub machines: Vec<NodeLine>,
}

/// The state of a node at the end of the demo.
#[derive(Debug)]
pub struct NodeLine {
    /// The node's name.
    pub name: String,
    /// How many pods it has.
    pub pods: usize,
    /// The resource usage of the node's `kagero` process.
    pub usage: Usage,
}

impl Default for Report {
    fn default() -> Self {
        Self {
            runtime: RuntimeChoice::Auto,
            pods: 0,
            formed: Duration::ZERO,
            deployed: Duration::ZERO,
            lost_node: String::new(),
            new_leader: String::new(),
            election: Duration::ZERO,
            pods_lost: 0,
            pods_replaced: 0,
            healed: Duration::ZERO,
            rejoined: Duration::ZERO,
            voters: 0,
            visits: Ok([Visits::default(); 2]),
            machines: Vec::new(),
        }
    }
}

impl Report {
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
        let nodes = self.machines.len();
        let runtime = format!("{:?}", self.runtime).to_lowercase();
        let [formed, deployed, election, healed, rejoined] = [
            self.formed,
            self.deployed,
            self.election,
            self.healed,
            self.rejoined,
        ]
        .map(|time| format!("{:.2} s", time.as_secs_f64()));
        let killed = format!("{lost_node}, the leader, by SIGKILL, and its {pods_lost} pods");
        let recovery =
            format!("{pods_replaced} pods replaced, all {pods} running {healed} after the kill");
        let quorum = format!(
            "{voters} of {voters} voters {rejoined} after {lost_node} was started again, empty"
        );
        [
            (
                "cluster",
                format!("{nodes} nodes ({runtime}), formed in {formed}"),
            ),
            ("deployed", format!("{pods} pods running after {deployed}")),
            ("lost", killed),
            (
                "election",
                format!("{new_leader} led {election} after the kill"),
            ),
            ("whole", recovery),
            ("quorum", quorum),
        ]
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "The cluster lost its leader's machine and carried on.\n")?;
        for (name, value) in self.rows() {
            writeln!(f, "  {name:<9} {value}")?;
        }
        match self.visits {
            Ok(visits) => {
                for (route, visits) in ["Service", "Ingress"].into_iter().zip(visits) {
                    let Visits {
                        requests,
                        repeated,
                        failed,
                    } = visits;
                    writeln!(
                        f,
                        "  {route:<9} {failed} of {requests} requests failed meanwhile; {repeated} had to be tried again"
                    )?;
                }
            }
            Err(why) => writeln!(f, "  {:<9} not tested: {why}", "pages")?,
        }
        let (node, pods, memory, written) = ("node", "pods", "memory", "written to disk");
        writeln!(f, "\n  {node:<8} {pods:>5}  {memory:>10}  {written:>15}")?;
        for NodeLine { name, pods, usage } in &self.machines {
            let memory = format!("{:.1} MB", usage.resident_bytes as f64 / 1e6);
            let written = format!("{} bytes", usage.disk_written_bytes);
            writeln!(f, "  {name:<8} {pods:>5}  {memory:>10}  {written:>15}")?;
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
            election: Duration::from_millis(312),
            pods_lost: 10,
            pods_replaced: 10,
            healed: Duration::from_millis(16_040),
            voters: 3,
            machines: vec![NodeLine {
                name: "n1".into(),
                pods: 15,
                usage: Usage {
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
