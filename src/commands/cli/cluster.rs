//! [`LocalCluster`]: a cluster of `kagero run` processes on this machine's loopback interface, for `kagero dev` and
//! `kagero demo`.
//!
//! Each node is a child process that is configured with the ordinary flags of `kagero run`. The cluster owns the
//! processes, their pods, and one directory on a tmpfs; [`LocalCluster::stop`] removes them all.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use kagero_client::access::Credentials;
use kagero_client::client::{Client, ClientError};
use kagero_client::status::{is_condition_true, items};
use kagero_client::wait::{Deadline, TimedOut, Unmet, Wait};
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::network::Network;
use kagero_interfaces::runtime::{ContainerRuntime, RuntimeOptions};
use kagero_linux::node_network::has_network_capabilities;
use kagero_protocol::messages::ClusterStatus;
use kagero_trust::ClusterSecret;
use rand::{Rng, RngCore};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio::time::{Instant, timeout};

use super::directory::ClusterDirectory;
use super::machine::{Capacity, ProcessUsage};
use super::real_env::CLOSE_TIMEOUT;
use super::{RuntimeChoice, leftovers, real_env};

/// The delay between two checks of the cluster: about a tenth of the time that a leader election takes.
pub const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long a node may take to stop before it is killed: the time to close its container engine, plus 3 s.
const STOP_TIMEOUT: Duration = CLOSE_TIMEOUT.saturating_add(Duration::from_secs(3));
/// Timeout for a simple request to a node.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
/// The range of ports for nodes. It lies below the ephemeral ports, which begin at 32,768 on Linux.
/// An outgoing connection therefore cannot take the port of a node while that node is down.
const PORTS: std::ops::Range<u16> = 10_000..30_000;
/// Each node gets a port for its peers, one for the API, and two for Ingresses (HTTP and HTTPS).
const PORTS_PER_NODE: usize = 4;
/// How many ports may turn out to be in use before the search for free ports fails.
const BUSY_PORTS_MAX: usize = 1_000;
/// How many bytes from the end of a dead node's log are shown: enough for a panic's message and its stack.
const LOG_SHOWN_BYTES: usize = 8_000;
/// Only the first nodes are seeds, because every node connects to every seed four times a second until it has joined.
const SEEDS_MAX: usize = 5;
/// The file with the cluster's secret.
const SECRET_FILE: &str = "secret";

/// Settings of a cluster.
#[derive(Clone, Debug)]
pub struct ClusterSettings {
    /// The number of nodes.
    pub nodes: usize,
    /// The runtime for the nodes' containers; never `Auto`.
    pub runtime: RuntimeChoice,
    /// The value of `--log` for each node.
    pub log: String,
    /// Whether each node serves Ingresses on its own free ports. If false, all nodes share [`shared_ingress_addresses`].
    pub has_ingress_ports_per_node: bool,
    /// The values of `--ingress-trusted-proxies` for each node.
    pub trusted_proxies: Vec<String>,
    /// Whether containers log to `/var/log/pods`, for log shippers. If false, the logs stay in the cluster's directory.
    pub has_pod_log_files: bool,
    /// More flags for each node.
    pub node_flags: Vec<String>,
}

impl ClusterSettings {
    /// The number of voters that the cluster should have: 1 or 3.
    pub fn voters(&self) -> usize {
        if self.nodes < 3 { 1 } else { 3 }
    }
}

/// A running cluster.
pub struct LocalCluster {
    /// The nodes, sorted by name.
    pub nodes: Vec<LocalNode>,
    /// How many of the nodes were ever started.
    started: usize,
    settings: ClusterSettings,
    program: PathBuf,
    capacity: Capacity,
    pod_cidr: String,
    service_cidr: String,
    /// An administrator's credentials.
    credentials: Credentials,
    /// Connects to the nodes' APIs over TLS, with `credentials`.
    network: Rc<dyn Network>,
    directory: ClusterDirectory,
}

/// A node of the cluster.
pub struct LocalNode {
    /// The node's name: `n1`, `n2` and so on.
    pub name: String,
    /// The `host:port` at which the node listens for the other nodes.
    pub listen: String,
    /// `host:port` of the API.
    pub api: String,
    /// The two `host:port` addresses at which the node serves Ingresses: first HTTP, then HTTPS.
    pub ingress: [String; 2],
    runtime_options: RuntimeOptions,
    /// Stands in for the kernel's boot id. A new id tells the node that its machine was restarted.
    boot_id: String,
    child: Option<Child>,
    /// When the node's last process died. Not set if the process exited cleanly after SIGTERM.
    died_at: Option<Instant>,
}

impl LocalNode {
    /// The pid of the node's process; `None` if the process does not run.
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().and_then(Child::id)
    }

    /// The resource usage of the node's process; `None` if the process does not run.
    pub fn usage(&self) -> Option<ProcessUsage> {
        self.pid().and_then(ProcessUsage::of)
    }

    /// The exit status of the node's process, if the process has ended. Each status is returned only once.
    pub fn take_exit_status(&mut self) -> Option<std::process::ExitStatus> {
        let status = self.child.as_mut()?.try_wait().ok().flatten()?;
        self.child = None;
        self.died_at = Some(Instant::now());
        Some(status)
    }

    /// Sends SIGKILL, and waits until the process has ended.
    async fn kill(&mut self) -> anyhow::Result<()> {
        if let Some(mut child) = self.child.take() {
            let killed = child.kill().await;
            self.died_at = Some(Instant::now());
            killed.with_context(|| format!("killing {}", self.name))?;
        }
        Ok(())
    }

    /// Sends SIGTERM, and SIGKILL if the process does not end in time.
    async fn stop(&mut self) -> anyhow::Result<()> {
        let pid = self.pid().and_then(|pid| Pid::from_raw(pid.cast_signed()));
        if let (Some(pid), Some(child)) = (pid, &mut self.child) {
            // An error means that the process has just ended. In that case `wait` below returns at once.
            let _ = kill_process(pid, Signal::TERM);
            if let Ok(Ok(status)) = timeout(STOP_TIMEOUT, child.wait()).await
                && status.success()
            {
                self.child = None;
                return Ok(());
            }
        }
        self.kill().await
    }
}

impl LocalCluster {
    /// Starts the seeds, which then discover each other. [`LocalCluster::wait_until_ready`] starts the other nodes.
    pub async fn start(settings: ClusterSettings, entropy: &mut Entropy) -> anyhow::Result<Self> {
        let directory = ClusterDirectory::create(entropy, settings.runtime)?;
        let port_count = settings.nodes * PORTS_PER_NODE;
        let addresses = free_addresses(&*real_env::network(), entropy, port_count).await?;
        let credentials = write_new_secret(&directory.path().join(SECRET_FILE), entropy)?;
        let mut nodes = Vec::new();
        for (index, ports) in addresses.as_chunks::<PORTS_PER_NODE>().0.iter().enumerate() {
            let name = format!("n{}", index + 1);
            let runtime_options = RuntimeOptions::in_directory(&directory.path().join(&name));
            nodes.push(LocalNode {
                runtime_options,
                listen: ports[0].clone(),
                api: ports[1].clone(),
                ingress: if settings.has_ingress_ports_per_node {
                    [ports[2].clone(), ports[3].clone()]
                } else {
                    shared_ingress_addresses().map(str::to_owned)
                },
                boot_id: random_uuid(entropy),
                child: None,
                died_at: None,
                name,
            });
        }
        let [pod_cidr, service_cidr] = real_env::free_ranges();
        let mut cluster = Self {
            started: nodes.len().min(SEEDS_MAX),
            nodes,
            settings,
            program: std::env::current_exe().context("finding this binary's own file")?,
            capacity: Capacity::read()?,
            pod_cidr,
            service_cidr,
            // The address is empty, because it is only used as the TLS server name, and the credentials have one.
            network: credentials.network("")?,
            credentials,
            directory,
        };
        for index in 0..cluster.started {
            // With `--init`, the first node forms the new cluster at once, without waiting for the other nodes.
            let extra_flags = if index == 0 { &["--init"][..] } else { &[] };
            cluster.start_process_with(index, extra_flags)?;
        }
        Ok(cluster)
    }

    /// Starts a node's process again with the same boot id, as if only the process had been restarted.
    pub fn start_process(&mut self, index: usize) -> anyhow::Result<()> {
        self.start_process_with(index, &[])
    }

    fn start_process_with(&mut self, index: usize, extra_flags: &[&str]) -> anyhow::Result<()> {
        let node = &self.nodes[index];
        let log = File::options()
            .create(true)
            .append(true)
            .mode(0o600)
            .open(self.log_path(&node.name))
            .context("opening a node's log")?;
        let mut command = Command::new(&self.program);
        for (name, _) in std::env::vars_os() {
            let is_kagero_variable = name.to_string_lossy().starts_with("KAGERO_");
            if is_kagero_variable || name == "NOTIFY_SOCKET" {
                command.env_remove(name);
            }
        }
        command
            .args(self.arguments(node))
            .args(&self.settings.node_flags)
            .args(extra_flags)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .process_group(0) // Ctrl-C reaches only this process, which then stops the nodes
            .kill_on_drop(true);
        let child = command.spawn();
        let child = child.with_context(|| format!("starting {}", self.program.display()))?;
        self.nodes[index].child = Some(child);
        Ok(())
    }

    /// Starts a node's process again with a new boot id, as if its machine had been restarted.
    pub fn start_process_after_reboot(
        &mut self,
        index: usize,
        entropy: &mut Entropy,
    ) -> anyhow::Result<()> {
        self.nodes[index].boot_id = random_uuid(entropy);
        self.start_process(index)
    }

    /// Kills a node's process with SIGKILL. To simulate the loss of a whole machine, call [`Self::remove_pods`] too.
    pub async fn kill_process(&mut self, index: usize) -> anyhow::Result<()> {
        self.nodes[index].kill().await
    }

    /// Removes the pods of a node that was killed.
    pub async fn remove_pods(&self, index: usize) -> anyhow::Result<()> {
        let node = &self.nodes[index];
        let removal = async { leftovers::remove_pods(&*self.open_runtime(node).await?).await };
        removal.await.with_context(|| removal_error_context(node))?;
        Ok(())
    }

    /// Opens the runtime of a node whose process does not run. The runtime is opened anew each time, because the node's
    /// process may have changed its state since the last call.
    async fn open_runtime(&self, node: &LocalNode) -> anyhow::Result<Rc<dyn ContainerRuntime>> {
        real_env::runtime(self.settings.runtime, &node.runtime_options).await
    }

    fn arguments(&self, node: &LocalNode) -> Vec<String> {
        let seeds: Vec<_> = self
            .nodes
            .iter()
            .take(SEEDS_MAX)
            .map(|node| node.listen.as_str())
            .collect();
        // The nodes share one machine, so each node keeps the other nodes' CPU and memory free of its own pods.
        let other_node_count = (self.nodes.len() - 1) as u64;
        let reserved = |total: u64| (total / self.nodes.len() as u64) * other_node_count;
        let (run_dir, data_dir) = (
            &node.runtime_options.run_dir,
            &node.runtime_options.data_dir,
        );
        let machine_id = format!("{}-{}", self.directory.id(), node.name);
        let options = [
            ("name", node.name.clone()),
            ("secret", self.secret_path().display().to_string()),
            ("listen", node.listen.clone()),
            ("api", node.api.clone()),
            ("seeds", seeds.join(",")),
            ("voters", self.settings.voters().to_string()),
            ("runtime", super::runtime_name(self.settings.runtime)),
            ("run-dir", run_dir.display().to_string()),
            ("data-dir", data_dir.display().to_string()),
            ("machine-id", machine_id),
            ("boot-id", node.boot_id.clone()),
            ("pod-cidr", self.pod_cidr.clone()),
            ("service-cidr", self.service_cidr.clone()),
            (
                "reserved-cpu",
                format!("{}m", reserved(self.capacity.cpu_millis)),
            ),
            (
                "reserved-memory",
                reserved(self.capacity.memory_bytes).to_string(),
            ),
            // The cluster ends with this command.
            ("local-snapshots", "false".to_owned()),
            ("log", self.settings.log.clone()),
            ("pod-log-files", self.settings.has_pod_log_files.to_string()),
            ("ingress", node.ingress.join(",")),
            (
                "ingress-trusted-proxies",
                self.settings.trusted_proxies.join(","),
            ),
            // Users can try any Kubernetes manifest on their own machine, and learn what `run` would refuse.
            ("pod-security", "warn".to_owned()),
        ];
        let options = options.map(|(flag, value)| format!("--{flag}={value}"));
        let first_arguments = ["run".to_owned(), "--die-with-parent".to_owned()];
        first_arguments.into_iter().chain(options).collect()
    }

    /// An administrator's credentials.
    pub fn credentials(&self) -> &Credentials {
        &self.credentials
    }

    /// A client of a node's API.
    pub fn client(&self, index: usize) -> Client {
        Client::new(self.network.clone(), &*self.nodes[index].api)
    }

    /// Serves the page of `kagero ui`, until the result is dropped.
    pub async fn serve_page(&self) -> anyhow::Result<kagero_ui::Server> {
        let clients = (0..self.nodes.len()).map(|index| self.client(index));
        kagero_ui::Server::start(kagero_ui::Cluster::new(clients.collect(), None), 0).await
    }

    /// The index of a running node other than the node `index`.
    pub fn other_running_node(&self, index: usize) -> anyhow::Result<usize> {
        let is_other_running =
            |other: &usize| *other != index && self.nodes[*other].pid().is_some();
        let other = (0..self.nodes.len()).find(is_other_running);
        other.context("no other node is left")
    }

    /// The index of the node with this name.
    pub fn index(&self, name: &str) -> Option<usize> {
        self.nodes.iter().position(|node| node.name == name)
    }

    /// The cluster's status according to a node.
    pub async fn status(&self, index: usize) -> Result<ClusterStatus, ClientError> {
        let client = self.client(index).with_timeout(REQUEST_TIMEOUT);
        let status = client.get(kagero_client::status::PATH).await?;
        Ok(serde_json::from_value(status)?)
    }

    /// The cluster's status according to each of the first few running nodes that answers.
    pub async fn statuses(&self) -> Vec<ClusterStatus> {
        let running = (0..self.nodes.len()).filter(|index| self.nodes[*index].pid().is_some());
        let requests = running.take(SEEDS_MAX).map(|index| self.status(index));
        let answers = futures::future::join_all(requests).await;
        answers.into_iter().flatten().collect()
    }

    /// Starts the other nodes, and waits until every node is ready and there are enough voters. Fails if a node's
    /// process ends. `deadline` is asked for each further node, and once more for the whole.
    pub async fn wait_until_ready(
        &mut self,
        deadline: impl Fn() -> Deadline,
    ) -> anyhow::Result<ClusterStatus> {
        // Only a few join at a time. Many would leave the seeds too little of the processor to answer any in time.
        while self.started < self.nodes.len() {
            let earlier = self.started - SEEDS_MAX;
            let check = async |cluster: &Self| cluster.check_node(earlier).await;
            self.wait_for(deadline(), POLL_INTERVAL * 5, check).await?;
            self.start_process(self.started)?;
            self.started += 1;
        }
        // A check connects to every node, and must leave them the processor.
        let interval = POLL_INTERVAL * self.nodes.len().div_ceil(SEEDS_MAX) as u32;
        self.wait_for(deadline(), interval, Self::check_ready).await
    }

    async fn wait_for<T>(
        &mut self,
        deadline: Deadline,
        interval: Duration,
        check: impl AsyncFn(&Self) -> Result<T, String>,
    ) -> anyhow::Result<T> {
        let wait = Wait::new(deadline).every(interval).quietly();
        let result = wait.until(async || {
            for index in 0..self.nodes.len() {
                if let Some(status) = self.nodes[index].take_exit_status() {
                    let name = &self.nodes[index].name;
                    let log = self.log_tail(name);
                    return Err(Unmet::Failed(anyhow!("{name} ended ({status}):\n{log}")));
                }
            }
            check(self).await.map_err(Unmet::NotYet)
        });
        match result.await {
            Err(error) if error.is::<TimedOut>() => Err(anyhow!(
                "the cluster is not ready: {error}\n{}",
                self.log_tail("n1")
            )),
            result => result,
        }
    }

    async fn check_node(&self, index: usize) -> Result<(), String> {
        let client = self.client(index).with_timeout(REQUEST_TIMEOUT);
        let response = client.text("/readyz").await;
        response.map_err(|error| format!("{} is not ready: {error}", self.nodes[index].name))?;
        Ok(())
    }

    /// Checks that every node is ready and that there are enough voters. The error says what is missing.
    pub async fn check_ready(&self) -> Result<ClusterStatus, String> {
        for index in 0..self.nodes.len() {
            self.check_node(index).await?;
        }
        let status = self.status(0).await.map_err(|error| error.to_string())?;
        check_members(&status)?;
        let nodes = self
            .client(0)
            .get("/api/v1/nodes")
            .await
            .map_err(|error| error.to_string())?;
        let ready_count = items(&nodes)
            .iter()
            .filter(|node| is_condition_true(node, "Ready"))
            .count();
        if ready_count < self.nodes.len() {
            return Err(format!(
                "{ready_count} of {} nodes can run pods",
                self.nodes.len()
            ));
        }
        Ok(status)
    }

    /// The end of a node's log.
    pub fn log_tail(&self, name: &str) -> String {
        let log = fs::read(self.log_path(name)).unwrap_or_default();
        let tail_start = log.len().saturating_sub(LOG_SHOWN_BYTES);
        String::from_utf8_lossy(&log[tail_start..]).into_owned()
    }

    /// The directory with all files of the cluster.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// The file with the cluster's secret.
    pub fn secret_path(&self) -> PathBuf {
        self.directory.path().join(SECRET_FILE)
    }

    fn log_path(&self, name: &str) -> PathBuf {
        self.directory.path().join(format!("{name}.log"))
    }

    /// Removes everything: the processes, their pods, and the directory. Continues after an error, and returns the
    /// first error. The directory is kept if an error occurs or if this call is cancelled. The next start of `dev` or
    /// `demo` then removes what is left.
    pub async fn stop(mut self) -> anyhow::Result<()> {
        self.directory.keep();
        let stop_futures = self.nodes.iter_mut().map(LocalNode::stop);
        let stop_results = futures::future::join_all(stop_futures).await;
        let started = self.nodes.iter().take(self.started);
        let removals = started.map(async |node: &LocalNode| {
            let removal = async {
                let runtime = self.open_runtime(node).await?;
                leftovers::remove_pods_of_dead_node(&*runtime, node.died_at).await?;
                runtime.clean_up_after_node().await?;
                anyhow::Ok(())
            };
            removal.await.with_context(|| removal_error_context(node))
        });
        let removal_results = futures::future::join_all(removals).await;
        stop_results
            .into_iter()
            .chain(removal_results)
            .collect::<anyhow::Result<()>>()?;
        self.directory.remove()
    }
}

/// The loopback addresses at which the nodes serve Ingresses. The ports are 80 and 443 if this user may bind them, and
/// 8080 and 8443 otherwise.
pub fn shared_ingress_addresses() -> [&'static str; 2] {
    if has_network_capabilities() {
        ["127.0.0.1:80", "127.0.0.1:443"]
    } else {
        ["127.0.0.1:8080", "127.0.0.1:8443"]
    }
}

fn removal_error_context(node: &LocalNode) -> String {
    format!("removing the pods of {}", node.name)
}

/// Checks that all voters are present, that each member has sent a recent heartbeat, and that no node is listed twice.
/// A restarted node is listed twice until Raft commits a configuration without the node's old process.
fn check_members(status: &ClusterStatus) -> Result<(), String> {
    /// A member that was silent for longer than this counts as gone. This is at least twenty heartbeat intervals.
    const SILENT_MS_MAX: u64 = 2_000;
    let mut names = BTreeSet::new();
    for member in &status.members {
        if member.silent_ms > SILENT_MS_MAX {
            return Err(format!("{} is silent", member.name));
        }
        if !names.insert(&member.name) {
            return Err(format!("{} is a member twice", member.name));
        }
    }
    let voters = status
        .members
        .iter()
        .filter(|member| member.role != "learner");
    let (voters, wanted) = (voters.count(), status.voters_wanted);
    if voters == wanted {
        Ok(())
    } else {
        Err(format!("{voters} of {wanted} voters"))
    }
}

/// Writes a new secret to a file that only its owner can read, and returns an administrator's credentials.
fn write_new_secret(file: &Path, entropy: &Entropy) -> anyhow::Result<Credentials> {
    let text = ClusterSecret::generate(entropy.bytes());
    let options = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(file);
    let written = options.and_then(|mut file| file.write_all(text.as_bytes()));
    written.context("writing the cluster's secret")?;
    Credentials::local_administrator(&ClusterSecret::parse(&text)?)
}

/// A random id in the format of the kernel's boot id.
fn random_uuid(entropy: &mut Entropy) -> String {
    let mut bytes = [0; 16];
    entropy.fill_bytes(&mut bytes);
    uuid::Builder::from_random_bytes(bytes)
        .into_uuid()
        .to_string()
}

/// Finds free ports on loopback.
async fn free_addresses(
    network: &dyn Network,
    entropy: &mut Entropy,
    count: usize,
) -> anyhow::Result<Vec<String>> {
    let mut listeners = Vec::new();
    let mut addresses = Vec::new();
    for _ in 0..BUSY_PORTS_MAX + count {
        if addresses.len() == count {
            return Ok(addresses);
        }
        let address = format!("127.0.0.1:{}", entropy.random_range(PORTS));
        if let Ok(listener) = network.listen(&address).await {
            listeners.push(listener);
            addresses.push(address);
        }
    }
    bail!(
        "no {count} free ports between {} and {} on loopback",
        PORTS.start,
        PORTS.end
    )
}

#[cfg(test)]
mod tests {
    use kagero_protocol::messages::MemberStatus;

    use super::*;

    /// A status with these members. Each member is given as `(name, role, silent_ms)`.
    fn status(members: &[(&str, &str, u64)]) -> ClusterStatus {
        let member = |(name, role, silent_ms): &(&str, &str, u64)| MemberStatus {
            name: (*name).into(),
            incarnation: "1".into(),
            address: "a:1".into(),
            api: "a:2".into(),
            role: (*role).into(),
            matched: 1,
            lag: 0,
            silent_ms: *silent_ms,
        };
        ClusterStatus {
            cluster_id: "c".into(),
            epoch: 1,
            term: 1,
            leader: "n1".into(),
            voters_wanted: 3,
            revision: 1,
            keys: 1,
            recovery: None,
            restore: None,
            snapshots: None,
            at_risk: None,
            quota: None,
            members: members.iter().map(member).collect(),
        }
    }

    #[test]
    fn the_member_check_fails_for_a_missing_voter_a_silent_member_or_a_duplicate_node() {
        let (leader, second) = (("n1", "leader", 0), ("n2", "voter", 100));
        let healthy = status(&[leader, second, ("n3", "voter", 90), ("n4", "learner", 80)]);
        assert_eq!(check_members(&healthy), Ok(()));
        let cases = [
            (("n3", "learner", 9), "2 of 3 voters"),
            (("n3", "voter", 9_000), "n3 is silent"),
            (("n2", "voter", 9), "n2 is a member twice"),
        ];
        for (third, expected_error) in cases {
            assert_eq!(
                check_members(&status(&[leader, second, third])),
                Err(expected_error.to_owned())
            );
        }
    }

    #[tokio::test]
    async fn free_addresses_are_different_and_below_the_ephemeral_ports() {
        let network = real_env::network();
        let mut entropy = Entropy::from_system();
        let addresses = free_addresses(&*network, &mut entropy, 20).await.unwrap();
        let unique_addresses: BTreeSet<_> = addresses.iter().collect();
        assert_eq!(unique_addresses.len(), 20);
        for address in &addresses {
            let port: u16 = address.rsplit(':').next().unwrap().parse().unwrap();
            assert!(PORTS.contains(&port), "{address}");
        }
    }
}
