//! `kagero demo`: starts a cluster with pods, kills the leader's machine, and shows how the cluster recovers.
//!
//! The demo verifies every result that it prints, through the cluster's public API.

mod problems;
mod report;
mod visitors;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use clap::Args;
use kagero_client::status::{is_condition_true, items};
use kagero_client::wait::{Deadline, Timeout, Unmet, Wait, not_yet};
use kagero_interfaces::data_plane::KernelDataPlane;
use kagero_interfaces::entropy::Entropy;
use serde_json::{Value, json};
use tokio::time::Instant;

use self::problems::{PodProblems, newest_warning};
use self::report::{NodeSummary, Report};
use self::visitors::Visitors;
use super::cluster::{ClusterSettings, LocalCluster, POLL_INTERVAL};
use super::dev::{self, READY_SECONDS};
use super::helper::{Runner, RuntimeArgs};
use super::progress::Progress;
use super::{RuntimeChoice, leftovers, real_env, signals};

pub(super) const EXAMPLES: &str = "Examples:
  kagero demo
  kagero demo --pods 100 --runtime docker
  kagero demo --pods 3 --runtime docker --image nginx

The demo removes everything that it creates; after a SIGKILL, the next demo or dev does.
Exit code 0 means that all checks passed.";

const DEPLOYMENTS_PATH: &str = "/apis/apps/v1/namespaces/default/deployments";
const EVENTS_PATH: &str = "/api/v1/namespaces/default/events";
/// The API path that lists only the demo's pods.
const PODS_PATH: &str = "/api/v1/namespaces/default/pods?labelSelector=app%3Dweb";
/// Delay between two lists of pods. Listing 100 pods is more work for the cluster than a status request.
const LIST_INTERVAL: Duration = Duration::from_millis(100);

/// Delay between two requests for warning Events. Events are only requested if no pod's status shows a problem.
const WARNINGS_INTERVAL: Duration = Duration::from_secs(1);
/// Warnings are shown if the number of running pods has not changed for this long. This must exceed 15 s, the time
/// after which the pods of a lost node are replaced.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);
/// The maximum of `--deadline`: one day. The limit prevents an overflow when the deadline is computed.
const DEADLINE_SECONDS_MAX: u64 = 86_400;

/// Arguments of `kagero demo`.
#[derive(Args, Debug)]
pub struct DemoArgs {
    /// Number of pods to run
    #[arg(long, env = "KAGERO_PODS", value_name = "N", default_value = "30", value_parser = clap::value_parser!(u16).range(1..))]
    pub pods: u16,
    /// Number of nodes to run; at least 3 are needed to keep a majority after losing one
    #[arg(long, env = "KAGERO_NODES", value_name = "N", default_value = "3", value_parser = parse_node_count)]
    pub nodes: usize,
    /// How pods run
    #[command(flatten)]
    pub containers: RuntimeArgs,
    /// Image for the pods, only with Docker [default: a small web server, built from this binary]
    #[arg(long, env = "KAGERO_IMAGE", value_name = "IMAGE")]
    pub image: Option<String>,
    #[command(flatten)]
    timeout: Timeout<300>,
    /// The same as --timeout, in seconds
    #[arg(
        long,
        env = "KAGERO_DEADLINE",
        value_name = "SECONDS",
        default_value = "300",
        value_parser = parse_deadline
    )]
    pub deadline: u64,
    /// Log filter for the nodes
    #[arg(
        long,
        env = "KAGERO_LOG",
        value_name = "FILTER",
        default_value = "info"
    )]
    pub log: String,
}

fn parse_node_count(text: &str) -> Result<usize, String> {
    match dev::parse_node_count(text)? {
        count @ (1 | 2) => Err(format!(
            "{count} nodes cannot lose one and keep a majority: expected 3 or more"
        )),
        count => Ok(count),
    }
}

fn parse_deadline(text: &str) -> Result<u64, String> {
    let seconds = text.parse().ok().filter(|seconds| *seconds >= 1);
    seconds
        .filter(|seconds| *seconds <= DEADLINE_SECONDS_MAX)
        .ok_or_else(|| format!("expected 1 to {DEADLINE_SECONDS_MAX} seconds"))
}

impl DemoArgs {
    /// Checks that the options fit together.
    pub(super) fn check(&self) -> Result<(), String> {
        if self.image.is_some() && self.containers.runtime == RuntimeChoice::Process {
            return Err(
                "--image needs containers, and --runtime process runs none: use only one of them"
                    .into(),
            );
        }
        Ok(())
    }

    /// Why the demo cannot send HTTP requests to its pods (see [`Visitors`]); `None` if it can.
    fn why_requests_are_impossible(&self, runtime: RuntimeChoice) -> Option<&'static str> {
        if self.image.is_some() {
            Some("the demo does not know at which port --image serves")
        } else if !real_env::has_pod_network(runtime) {
            Some("Services do not work here")
        } else {
            KernelDataPlane::is_in_use()
                .then_some("another cluster writes this machine's rules for Services")
        }
    }

    /// Runs the demo, prints the report, and removes everything.
    pub(super) async fn execute(self) -> anyhow::Result<()> {
        let mut stop_signals = signals::StopSignals::listen()?;
        let deadline = self
            .timeout
            .or(Some(Duration::from_secs(self.deadline)))
            .deadline();
        let mut entropy = Entropy::from_system();
        let interrupted = |signal| anyhow!("{signal}: stopped");
        let runner = deadline.bound(
            "no container runtime has answered",
            Box::pin(self.containers.choose_runner()),
        );
        let runner = stop_signals.race(runner).await;
        let runtime = match runner.map_err(interrupted)?? {
            Runner::ThisProcess(runtime) => runtime,
            Runner::Helper(helper) => return helper.forward_signals(stop_signals).await,
        };
        let no_requests_reason = self.why_requests_are_impossible(runtime);
        let setup = async {
            leftovers::remove_orphans().await;
            let container = match self.image {
                Some(_) if runtime == RuntimeChoice::Process => {
                    bail!(
                        "--image needs a Docker engine, and none answers: start one, or do not use --image"
                    )
                }
                Some(image) => json!({"name": "web", "image": image}),
                None => real_env::demo_container(runtime).await?,
            };
            let settings = ClusterSettings {
                nodes: self.nodes,
                runtime,
                log: self.log,
                has_ingress_ports_per_node: true,
                trusted_proxies: Vec::new(),
                has_pod_log_files: false,
                node_flags: Vec::new(),
            };
            let cluster = LocalCluster::start(settings, &mut entropy).await?;
            anyhow::Ok((cluster, container))
        };
        let setup = stop_signals
            .race(deadline.bound("the nodes have not started", Box::pin(setup)))
            .await;
        let (cluster, container) = setup.map_err(interrupted)???;
        let mut demo = Demo {
            cluster,
            entropy,
            progress: Progress::new(),
            pods: self.pods.into(),
            deadline,
            no_requests_reason,
        };
        let outcome = stop_signals.race(demo.run_steps(container, runtime)).await;
        let outcome = outcome.unwrap_or_else(|signal| Err(interrupted(signal)));
        demo.progress.finish();
        let clean_up_result = stop_signals.run_clean_up(demo.cluster.stop()).await;
        let report = outcome?;
        kagero_client::output::print(report);
        clean_up_result.context("cleaning up")
    }
}

/// The state of a running demo.
struct Demo {
    cluster: LocalCluster,
    entropy: Entropy,
    progress: Progress,
    pods: usize,
    deadline: Deadline,
    /// Why no requests are sent to the pods; `None` if they are sent.
    no_requests_reason: Option<&'static str>,
}

/// The fields of a pod that the demo needs.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Pod {
    uid: String,
    node: String,
    /// Running, ready and not being deleted.
    running: bool,
}

impl Pod {
    fn from_json(pod: &Value) -> Self {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let is_not_deleted = pod["metadata"]["deletionTimestamp"].is_null();
        Self {
            uid: text(&pod["metadata"]["uid"]),
            node: text(&pod["spec"]["nodeName"]),
            running: is_not_deleted
                && pod["status"]["phase"] == "Running"
                && is_condition_true(pod, "Ready"),
        }
    }
}

/// Decides when to request the cluster's newest warning: only while the number of running pods does not change.
struct WarningPoller {
    warning: Option<String>,
    running_count: usize,
    changed_at: Instant,
    polled_at: Instant,
}

impl WarningPoller {
    fn new() -> Self {
        let now = Instant::now();
        Self {
            warning: None,
            running_count: 0,
            changed_at: now,
            polled_at: now,
        }
    }

    /// Whether to request warnings now.
    fn is_due(&mut self, running_count: usize, now: Instant) -> bool {
        if running_count != self.running_count {
            (self.running_count, self.changed_at, self.warning) = (running_count, now, None);
        }
        let due = now.duration_since(self.changed_at) >= STALL_TIMEOUT
            && now.duration_since(self.polled_at) >= WARNINGS_INTERVAL;
        if due {
            self.polled_at = now;
        }
        due
    }
}

impl Demo {
    async fn run_steps(
        &mut self,
        container: Value,
        runtime: RuntimeChoice,
    ) -> anyhow::Result<Report> {
        let mut report = Report {
            runtime,
            pods: self.pods,
            ..Report::default()
        };
        let page = self.cluster.serve_page().await?;
        self.progress
            .show_result(&format!("watch it live at {}", page.link()));
        let started_at = Instant::now();
        self.progress.start_step("starting the cluster");
        let deadline = self.deadline;
        let ready_by = || deadline.at_most(Duration::from_secs(READY_SECONDS));
        let status = self.cluster.wait_until_ready(ready_by).await?;
        report.formation_time = started_at.elapsed();
        self.report_step(
            &format!(
                "{} nodes, {} leads",
                self.cluster.nodes.len(),
                status.leader
            ),
            report.formation_time,
        );
        self.deploy(container, &mut report).await?;
        page.let_viewers_look().await;
        // On a busy machine, another node may have been elected while the pods started.
        let status = self.cluster.wait_until_ready(|| self.deadline).await?;
        let (leader, term) = (status.leader, status.term);
        let lost_index = self
            .cluster
            .index(&leader)
            .context("the leader is not one of the demo's nodes")?;
        let pods_before = self.list_pods(lost_index).await?;
        let visitors = match self.no_requests_reason {
            None => Ok(self.start_visitors(lost_index).await?),
            Some(reason) => Err(reason),
        };
        let killed_at = self.kill_leader(lost_index, term, &mut report).await?;
        self.wait_for_replacements(lost_index, &pods_before, killed_at, &mut report)
            .await?;
        page.let_viewers_look().await;
        self.restart_machine(lost_index, &mut report).await?;
        report.request_counts = visitors.map(Visitors::finish);
        report.nodes = self.node_summaries(lost_index).await?;
        page.let_viewers_look().await;
        Ok(report)
    }

    async fn deploy(&self, container: Value, report: &mut Report) -> anyhow::Result<()> {
        let started_at = Instant::now();
        let deployment = deployment(self.pods, container);
        let client = self.cluster.client(0);
        let created = client.post(DEPLOYMENTS_PATH, &deployment).await;
        created.context("creating the Deployment")?;
        let count_running = |pods: &[Pod]| pods.iter().filter(|pod| pod.running).count();
        self.wait_for_pods(0, "pods running", count_running).await?;
        report.deployment_time = started_at.elapsed();
        let label = format!("{} pods running", self.pods);
        self.report_step(&label, report.deployment_time);
        Ok(())
    }

    /// Creates a Service and an Ingress for the pods, and starts to send requests through both.
    async fn start_visitors(&self, leader: usize) -> anyhow::Result<Visitors> {
        self.progress.start_step("a Service and an Ingress");
        let mut visitors = Visitors::prepare(&self.cluster, leader).await?;
        for page in visitors.wait_for_first_pages(self.deadline).await? {
            self.progress.show_result(&page);
        }
        visitors.start();
        Ok(visitors)
    }

    /// Kills the leader's process and its pods, and waits for a new leader. Returns the time of the kill.
    async fn kill_leader(
        &mut self,
        lost_index: usize,
        term: u64,
        report: &mut Report,
    ) -> anyhow::Result<Instant> {
        report
            .lost_node
            .clone_from(&self.cluster.nodes[lost_index].name);
        let killed_at = Instant::now();
        self.cluster.kill_process(lost_index).await?;
        self.progress
            .show_result(&format!("killed {} and its pods: it led", report.lost_node));
        self.progress.start_step("electing a leader");
        let (removal_result, election_result) = tokio::join!(
            self.cluster.remove_pods(lost_index),
            self.wait_for_leader(lost_index, term, killed_at)
        );
        removal_result?;
        let (leader, duration) = election_result?;
        self.report_step(&format!("{leader} leads"), duration);
        report.new_leader = leader;
        report.election_time = duration;
        Ok(killed_at)
    }

    /// Waits until a surviving node reports a leader with a higher term. Returns the leader's name, and how long the
    /// election took.
    async fn wait_for_leader(
        &self,
        lost_index: usize,
        term: u64,
        since: Instant,
    ) -> anyhow::Result<(String, Duration)> {
        let lost_name = &self.cluster.nodes[lost_index].name;
        let wait = Wait::new(self.deadline).every(POLL_INTERVAL).quietly();
        wait.until(async || {
            for index in (0..self.cluster.nodes.len()).filter(|index| *index != lost_index) {
                let Ok(status) = self.cluster.status(index).await else {
                    continue; // this node does not know a leader yet
                };
                if status.term > term && status.leader != *lost_name {
                    return Ok((status.leader, since.elapsed()));
                }
            }
            not_yet("no new leader")
        })
        .await
    }

    /// Waits until all pods run on the surviving nodes.
    async fn wait_for_replacements(
        &self,
        lost_index: usize,
        before: &[Pod],
        killed_at: Instant,
        report: &mut Report,
    ) -> anyhow::Result<()> {
        let lost_name = &self.cluster.nodes[lost_index].name;
        let api_node = self.cluster.other_running_node(lost_index)?;
        let count_running = |pods: &[Pod]| {
            pods.iter()
                .filter(|pod| pod.running && pod.node != *lost_name)
                .count()
        };
        let after = self
            .wait_for_pods(api_node, "pods running elsewhere", count_running)
            .await?;
        report.recovery_time = killed_at.elapsed();
        report.pods_lost = before.iter().filter(|pod| pod.node == *lost_name).count();
        report.pods_replaced = count_replaced(before, &after, lost_name)?;
        self.report_step(
            &format!("{} pods replaced", report.pods_replaced),
            report.recovery_time,
        );
        Ok(())
    }

    /// Starts the lost machine again, and waits until there are enough voters.
    async fn restart_machine(&mut self, index: usize, report: &mut Report) -> anyhow::Result<()> {
        let started_at = Instant::now();
        self.progress
            .start_step(&format!("{} comes back, empty", report.lost_node));
        self.cluster
            .start_process_after_reboot(index, &mut self.entropy)?;
        let status = self.cluster.wait_until_ready(|| self.deadline).await?;
        report.rejoin_time = started_at.elapsed();
        report.voters = status.voters_wanted;
        self.report_step(
            &format!("{} of {0} voters again", report.voters),
            report.rejoin_time,
        );
        Ok(())
    }

    async fn node_summaries(&self, api_node: usize) -> anyhow::Result<Vec<NodeSummary>> {
        let pods = self.list_pods(api_node).await?;
        let running = pods.iter().filter(|pod| pod.running).count();
        ensure!(
            running == self.pods,
            "{running} of {} pods run at the end",
            self.pods
        );
        let summarize = |node: &super::cluster::LocalNode| {
            let usage = node.usage();
            Ok(NodeSummary {
                name: node.name.clone(),
                pods: pods.iter().filter(|pod| pod.node == node.name).count(),
                usage: usage.with_context(|| format!("{} does not run at the end", node.name))?,
            })
        };
        self.cluster.nodes.iter().map(summarize).collect()
    }

    /// Lists the pods repeatedly, until `count` returns `self.pods`. Returns the last list.
    async fn wait_for_pods(
        &self,
        api_node: usize,
        label: &str,
        count: impl Fn(&[Pod]) -> usize,
    ) -> anyhow::Result<Vec<Pod>> {
        let mut problems = PodProblems::default();
        let mut poller = WarningPoller::new();
        let wait = Wait::new(self.deadline).every(LIST_INTERVAL).quietly();
        wait.until(async || {
            let objects = self
                .list_objects(api_node, PODS_PATH)
                .await
                .context(label.to_owned())?;
            let pods: Vec<_> = objects.iter().map(Pod::from_json).collect();
            let running_count = count(&pods);
            self.progress.show_count(label, running_count, self.pods);
            if running_count == self.pods {
                return Ok(pods);
            }
            let now = Instant::now();
            let mut reason = problems.observe_pods(&objects, now);
            if poller.is_due(running_count, now) && reason.is_none() {
                let events = self.list_objects(api_node, EVENTS_PATH).await;
                poller.warning = events.ok().and_then(|events| newest_warning(&events));
            }
            reason = reason.or_else(|| poller.warning.clone());
            self.progress.set_wait_reason(reason.as_deref());
            let reason = reason.map_or_default(|reason| format!("; {reason}"));
            let problem = format!("{running_count} of {}{reason}", self.pods);
            if problems.should_give_up(now) {
                return Err(Unmet::Failed(anyhow!("no pod can run: {problem}")));
            }
            not_yet(format!("{label}: {problem}"))
        })
        .await
    }

    async fn list_pods(&self, api_node: usize) -> anyhow::Result<Vec<Pod>> {
        let pods = self.list_objects(api_node, PODS_PATH).await?;
        Ok(pods.iter().map(Pod::from_json).collect())
    }

    async fn list_objects(&self, api_node: usize, path: &str) -> anyhow::Result<Vec<Value>> {
        let list = self.cluster.client(api_node).get(path).await?;
        Ok(items(&list).to_vec())
    }

    fn report_step(&self, label: &str, duration: Duration) {
        self.progress
            .show_result(&format!("{label} ({:.2} s)", duration.as_secs_f64()));
    }
}

/// Counts the running pods that are in `after` but not in `before`. Fails if a pod of a surviving node has changed.
fn count_replaced(before: &[Pod], after: &[Pod], lost_name: &str) -> anyhow::Result<usize> {
    let by_uid: BTreeMap<_, _> = after.iter().map(|pod| (&pod.uid, pod)).collect();
    let is_on_survivor = |pod: &&Pod| pod.node != lost_name;
    for pod in before.iter().filter(is_on_survivor) {
        let is_untouched = by_uid
            .get(&pod.uid)
            .is_some_and(|current| current.running && current.node == pod.node);
        ensure!(
            is_untouched,
            "a pod of {} was disturbed by the loss of {lost_name}",
            pod.node
        );
    }
    let old_uids: BTreeSet<_> = before.iter().map(|pod| &pod.uid).collect();
    let is_new = |pod: &&Pod| pod.running && !old_uids.contains(&pod.uid);
    Ok(after.iter().filter(is_new).count())
}

fn deployment(pods: usize, container: Value) -> Value {
    let labels = json!({"app": "web"});
    json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": "web", "labels": labels},
        "spec": {
            "replicas": pods,
            "selector": {"matchLabels": labels},
            "template": {
                "metadata": {"labels": labels},
                "spec": {"terminationGracePeriodSeconds": 1, "containers": [container]},
            },
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(uid: &str, node: &str, running: bool) -> Pod {
        Pod {
            uid: uid.into(),
            node: node.into(),
            running,
        }
    }

    #[test]
    fn a_pod_counts_as_running_if_it_is_ready_and_not_deleted() {
        let ready = json!([{"type": "Ready", "status": "True"}]);
        let mut object = json!({
            "metadata": {"uid": "u"}, "spec": {"nodeName": "n1"},
            "status": {"phase": "Running", "conditions": ready},
        });
        assert_eq!(Pod::from_json(&object), pod("u", "n1", true));
        object["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        assert!(!Pod::from_json(&object).running);
        object["metadata"]["deletionTimestamp"] = Value::Null;
        object["status"]["conditions"][0]["status"] = json!("False");
        assert!(!Pod::from_json(&object).running);
    }

    #[test]
    fn replacements_are_counted_and_pods_on_surviving_nodes_must_not_change() {
        let before = [pod("a", "n1", true), pod("b", "n2", true)];
        let recovered = [
            pod("c", "n2", true),
            pod("b", "n2", true),
            pod("a", "n1", false),
        ];
        assert_eq!(count_replaced(&before, &recovered, "n1").unwrap(), 1);
        let disturbed = [pod("c", "n2", true), pod("d", "n2", true)];
        let error = count_replaced(&before, &disturbed, "n1")
            .unwrap_err()
            .to_string();
        assert!(error.contains("a pod of n2 was disturbed"), "{error}");
    }

    #[test]
    fn too_few_nodes_are_refused() {
        assert!(parse_node_count("2").unwrap_err().contains("majority"));
        assert!(parse_node_count("101").is_err());
        assert_eq!(parse_node_count("5"), Ok(5));
    }
}
