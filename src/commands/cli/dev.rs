//! `kagero dev`: runs a cluster of node processes on this machine, until Ctrl-C.
//!
//! If a node's process dies, it is started again, as systemd would do. When the command ends, it removes the processes,
//! the pods, its files, and the entries that it added to the kubeconfig.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};
use clap::Args;
use kagero_client::kubeconfig;
use kagero_client::output::{print, print_stderr};
use kagero_client::wait::{Timeout, UNLIMITED};
use kagero_interfaces::entropy::Entropy;
use tokio::time::{Instant, sleep};

use super::change_reporter::ChangeReporter;
use super::cluster::{
    ClusterSettings, LocalCluster, LocalNode, POLL_INTERVAL, shared_ingress_addresses,
};
use super::helper::{Runner, RuntimeArgs};
use super::progress::Progress;
use super::real_env::NODES_MAX;
use super::{leftovers, manifests, real_env, signals};

pub(super) const EXAMPLES: &str = "Examples:
  kagero dev                                 three nodes; prints how to use them
  kagero dev --nodes 1 --runtime docker      one node on Docker
  kagero dev --kubeconfig ~/.kube/config     adds contexts to it, and removes them on exit

Then, in another terminal:
  export KUBECONFIG=…                        as printed
  kubectl create deployment idle --image=busybox --replicas=3 -- sleep 1000
  kubectl --context kagero-dev-n2 get pods   through the second node's API";

/// How long the cluster may take to form. The time is enough to start the processes and to elect a leader, even with a
/// debug build on a busy machine.
pub const READY_SECONDS: u64 = 60;
/// Delay before a node's process is started again, as in the systemd unit in deploy/.
const RESTART_DELAY: Duration = Duration::from_secs(1);
/// `dev` gives up if a node's process exits this many times in a row, each time within [`STABLE_AFTER`] of its start.
const QUICK_EXITS_MAX: u32 = 5;
/// A process that ran this long counts as stable.
const STABLE_AFTER: Duration = Duration::from_secs(10);

/// How often the nodes are polled for the current leader.
const LEADER_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of development clusters in one kubeconfig. When the limit is reached, a new cluster overwrites
/// the contexts of the cluster with the highest number.
const DEV_CLUSTERS_MAX: usize = 10;

/// Arguments of `kagero dev`.
#[derive(Args, Debug)]
pub struct DevArgs {
    /// Number of nodes to run
    #[arg(long, env = "KAGERO_NODES", value_name = "N", default_value = "3", value_parser = parse_node_count)]
    pub nodes: usize,
    /// How pods run
    #[command(flatten)]
    pub containers: RuntimeArgs,
    /// Kubeconfig to add the cluster to [default: a new file, whose path is printed]
    #[arg(long, env = "KAGERO_KUBECONFIG", value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// Load balancers or tunnels in front of the Ingresses, as for `kagero run`
    #[arg(long, env = "KAGERO_INGRESS_TRUSTED_PROXIES", value_name = "RANGE,…", value_delimiter = ',', value_parser = super::run::ingress::parse_proxy_range)]
    pub ingress_trusted_proxies: Vec<String>,
    /// Directory of manifests to apply once, or a URL to follow, as for `kagero run`
    #[arg(
        long,
        env = "KAGERO_MANIFESTS",
        value_name = "SOURCE",
        hide_env_values = true
    )]
    pub manifests: Option<PathBuf>,
    /// How a repository is followed
    #[command(flatten)]
    pub following: manifests::FollowArgs,
    /// Log filter for the nodes. Logs are written to the directory printed at startup
    #[arg(
        long,
        env = "KAGERO_LOG",
        value_name = "FILTER",
        default_value = "info"
    )]
    pub log: String,
    #[command(flatten)]
    timeout: Timeout<READY_SECONDS>,
}

impl DevArgs {
    /// Runs the cluster until a signal arrives.
    pub(super) async fn execute(self) -> anyhow::Result<()> {
        let node_flags = self.following.to_flags(self.manifests.as_deref())?;
        let mut stop_signals = signals::StopSignals::listen()?;
        let on_signal = |signal| {
            print_stderr(format_args!("{signal}: stopping"));
            Ok(())
        };
        let runtime = match stop_signals.race(self.containers.choose_runner()).await {
            Ok(Runner::ThisProcess(runtime)) => runtime,
            // The same command runs in a helper container, so this process only passes signals on to it.
            Ok(Runner::Helper(helper)) => return helper.forward_signals(stop_signals).await,
            Err(signal) => return on_signal(signal),
        };
        let setup = async {
            leftovers::remove_orphans().await;
            real_env::provide_web_image(runtime).await?;
            let settings = ClusterSettings {
                nodes: self.nodes,
                runtime,
                log: self.log,
                has_ingress_ports_per_node: false,
                trusted_proxies: self.ingress_trusted_proxies,
                has_pod_log_files: true,
                node_flags,
            };
            LocalCluster::start(settings, &mut Entropy::from_system()).await
        };
        let mut cluster = match stop_signals.race(setup).await {
            Ok(result) => result?,
            Err(signal) => return on_signal(signal),
        };
        let default_path = cluster.directory().join("kubeconfig");
        let kubeconfig = self.kubeconfig.unwrap_or(default_path);
        let mut added_entries = None;
        let serve_future = serve(&mut cluster, &kubeconfig, self.timeout, &mut added_entries);
        let serve_result = stop_signals
            .race(serve_future)
            .await
            .unwrap_or_else(on_signal);
        let removal_result = added_entries.as_ref().map_or(Ok(()), kubeconfig::remove);
        let clean_up_result = stop_signals.run_clean_up(cluster.stop()).await;
        serve_result.and(removal_result).and(clean_up_result)
    }
}

/// Waits until the cluster is ready, prints how to use it, and supervises its nodes. Returns only after an error.
/// Stores the new kubeconfig entries in `added_entries`, so that the caller can remove them at the end.
async fn serve(
    cluster: &mut LocalCluster,
    kubeconfig: &Path,
    timeout: Timeout<READY_SECONDS>,
    added_entries: &mut Option<kubeconfig::AddedEntries>,
) -> anyhow::Result<()> {
    let progress = Progress::new();
    progress.start_step("starting");
    // The default is for each node that is started later, so that it fits any number of them.
    let given = Timeout::<UNLIMITED>::default()
        .or(timeout.given())
        .deadline();
    let deadline = || given.or_after(Duration::from_secs(READY_SECONDS));
    let ready = cluster.wait_until_ready(deadline).await;
    progress.finish();
    let status = ready?;
    let reporter = ChangeReporter::new(&status, Instant::now());
    let contexts = contexts(cluster, kubeconfig).await?;
    *added_entries = Some(kubeconfig::add(
        kubeconfig,
        &contexts,
        cluster.credentials(),
    )?);
    let page = cluster.serve_page().await?;
    print_connection_details(cluster, kubeconfig);
    print_stderr(format_args!("Watch it live at {}", page.link()));
    print_stderr(format_args!("{} leads", status.leader));
    supervise(cluster, reporter).await
}

/// The kubeconfig contexts to add, each as a name and an API address. The first node gets `kagero-dev` and
/// `kagero-dev-n1`. The other nodes get `kagero-dev-n2`, `kagero-dev-n3` and so on. If another running cluster already
/// uses these names, the names begin with `kagero-dev2` instead, then with `kagero-dev3`, and so on.
async fn contexts(
    cluster: &LocalCluster,
    kubeconfig: &Path,
) -> anyhow::Result<Vec<(String, String)>> {
    let mut prefix = "kagero-dev".to_owned();
    for number in 2..=DEV_CLUSTERS_MAX {
        match kubeconfig::server_of(kubeconfig, &prefix)? {
            Some(server) if real_env::is_reachable(&server).await => {
                prefix = format!("kagero-dev{number}");
            }
            _ => break,
        }
    }
    let default_context = cluster
        .nodes
        .first()
        .map(|node| (prefix.clone(), node.api.clone()));
    let node_context = |node: &LocalNode| (format!("{prefix}-{}", node.name), node.api.clone());
    Ok(default_context
        .into_iter()
        .chain(cluster.nodes.iter().map(node_context))
        .collect())
}

/// Prints a line `name key=value …` for each node, then the kubeconfig. Programs can parse this output.
fn print_connection_details(cluster: &LocalCluster, kubeconfig: &Path) {
    for index in 0..cluster.nodes.len() {
        print_node(cluster, index);
    }
    print(format_args!("export KUBECONFIG={}\n", kubeconfig.display()));
    print_stderr(format_args!(
        "The cluster's secret is in {}",
        cluster.secret_path().display()
    ));
    let directory = cluster.directory().display();
    print_stderr(format_args!(
        "Ingresses are served at {}; logs are in {directory}; Ctrl-C ends the cluster",
        shared_ingress_addresses().join(" and ")
    ));
}

fn print_node(cluster: &LocalCluster, index: usize) {
    let node = &cluster.nodes[index];
    let (name, api, peer) = (&node.name, &node.api, &node.listen);
    let pid = node.pid().unwrap_or_default();
    print(format_args!(
        "{name} pid={pid} api=https://{api} peer={peer}\n"
    ));
}

/// Restarts the nodes whose process has ended, and prints changes of the leader and of the quorum.
async fn supervise(cluster: &mut LocalCluster, mut reporter: ChangeReporter) -> anyhow::Result<()> {
    // For each node: when its process was started, and how many times in a row a process has exited quickly.
    let mut restart_states = vec![(Instant::now(), 0); cluster.nodes.len()];
    let names_and_apis = cluster.nodes.iter();
    let names_and_apis: Vec<_> = names_and_apis
        .map(|node| (node.name.clone(), node.api.clone()))
        .collect();
    let mut polled_at = Instant::now();
    loop {
        sleep(POLL_INTERVAL).await;
        let mut exited_indexes = Vec::new();
        for (index, (name, _)) in names_and_apis.iter().enumerate() {
            if let Some(status) = cluster.nodes[index].take_exit_status() {
                print_stderr(format_args!("{name} ended ({status}); restarting it"));
                reporter.on_exit(name);
                exited_indexes.push(index);
            }
        }
        if !exited_indexes.is_empty() {
            sleep(RESTART_DELAY).await;
        }
        for index in exited_indexes {
            let (started_at, quick_exits) = &mut restart_states[index];
            *quick_exits = if started_at.elapsed() < STABLE_AFTER {
                *quick_exits + 1
            } else {
                0
            };
            if *quick_exits >= QUICK_EXITS_MAX {
                let name = &names_and_apis[index].0;
                bail!("{name} keeps ending:\n{}", cluster.log_tail(name));
            }
            cluster.start_process(index).context("restarting it")?;
            *started_at = Instant::now();
            print_node(cluster, index);
        }
        if polled_at.elapsed() >= LEADER_POLL_INTERVAL {
            let statuses = cluster.statuses().await;
            polled_at = Instant::now();
            if let Some(line) = reporter.on_poll(&names_and_apis, &statuses, polled_at) {
                print_stderr(line);
            }
        }
    }
}

/// Parses a number of nodes that this command can start.
pub(super) fn parse_node_count(text: &str) -> Result<usize, String> {
    let number: Option<usize> = text.parse().ok();
    number
        .filter(|number| (1..=NODES_MAX).contains(number))
        .ok_or_else(|| format!("expected 1 to {NODES_MAX}"))
}
