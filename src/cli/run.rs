//! The options of `kagero run`, and their checks. A node without the cluster's secret or a join token listens only on
//! loopback. `start` runs the node.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use kagero_client::addresses::ip;
use kagero_cluster::raft::state_quota::{QUOTA_BYTES_MIN, default_quota};
use kagero_env::runtime::RuntimeOptions;
use kagero_host::bucket;
use kagero_node::Options;
use kagero_resource::PodSecurity;
use kagero_resource::request::names;

use super::issue::parse_label;
use super::{RuntimeChoice, machine, manifests, real_env};

pub(super) const EXAMPLES: &str = "Examples:
  A single-node cluster:
    kagero run --name n1 --init
  One of three; the cluster forms once all three answer and none of them is in a cluster:
    kagero run --name n1 --listen 10.0.0.1:7443 --api 10.0.0.1:6443 \\
      --seeds 10.0.0.1:7443,10.0.0.2:7443,10.0.0.3:7443 --secret /etc/kagero/secret
  A worker that does not have the secret (see `kagero token --help`):
    kagero run --name spot-1 --listen 10.0.0.9:7443 --api 10.0.0.9:6443 \\
      --seeds 10.0.0.1:7443,10.0.0.2:7443,10.0.0.3:7443 --token /etc/kagero/token
  One with a configuration file:
    kagero run --config /etc/kagero/config.yaml

SIGTERM, SIGINT and SIGHUP stop the node. It passes on its leadership, and its vote if the others need that,
and saves the cluster's state. Containers keep running, and the next process adopts them.
If systemd shuts the machine down, the node first stops its pods.

Every option can also be set in the environment as KAGERO_<OPTION> (KAGERO_NODE_LABELS=zone=a)
or in the YAML file of --config under its name (node-labels: {zone: a}).
Flags override the environment, and the environment overrides the file.";

/// The parent of `pods` and `containers`, in which log shippers look for logs.
pub(super) const LOG_DIR: &str = "/var/log";

/// Values of `--voter`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum VoterChoice {
    /// The cluster decides
    Auto,
    /// This node never votes
    Never,
}

/// Arguments of `kagero run`.
#[derive(Args, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub struct RunArgs {
    /// YAML file with these options
    #[arg(long, env = "KAGERO_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// The node's name, unique in the cluster [default: the host's name at the first start]
    #[arg(long, env = "KAGERO_NAME", value_parser = parse_node_name)]
    pub name: Option<String>,
    /// The cluster's secret
    #[command(flatten)]
    pub secret: secret::SecretArgs,
    /// Address for connections from other nodes
    #[arg(long, env = "KAGERO_LISTEN", value_name = "HOST:PORT", default_value = "127.0.0.1:7443", value_parser = kagero_client::addresses::parse_address)]
    pub listen: String,
    /// Address of the Kubernetes API
    #[arg(long, env = "KAGERO_API", value_name = "HOST:PORT", default_value = "127.0.0.1:6443", value_parser = kagero_client::addresses::parse_address)]
    pub api: String,
    /// Address that other nodes connect to, if it is not --listen (with address translation, for example)
    #[arg(long, env = "KAGERO_ADVERTISE", value_name = "HOST:PORT", value_parser = parse_connectable_address)]
    pub advertise: Option<String>,
    /// Address at which other nodes and pods reach this node's API, if it is not --api (behind a Service, for example)
    #[arg(long, env = "KAGERO_ADVERTISE_API", value_name = "IP:PORT", value_parser = parse_api_address)]
    pub advertise_api: Option<SocketAddr>,
    /// Peer addresses (--listen) of the nodes used to discover the cluster
    #[arg(long, env = "KAGERO_SEEDS", value_name = "HOST:PORT,…", value_delimiter = ',', value_parser = parse_connectable_address)]
    pub seeds: Vec<String>,
    /// Form a cluster at once if no seed is in one, without waiting for all seeds; from the newest snapshot, if there is
    /// one. When newly added, it also gives up on the voters that the nodes remember, and on a lost state
    #[arg(long, env = "KAGERO_INIT")]
    pub init: bool,
    /// Form an empty cluster only with --init. Seeds that have lost their state then wait, unless they can restore it
    #[arg(long, env = "KAGERO_REQUIRE_INIT")]
    pub require_init: bool,
    /// Number of voting nodes: 1, 3 or 5
    #[arg(long, env = "KAGERO_VOTERS", value_name = "N", default_value = "3", value_parser = parse_voters)]
    pub voters: usize,
    /// Whether this node may vote
    #[arg(long, env = "KAGERO_VOTER", value_enum, default_value = "auto")]
    pub voter: VoterChoice,
    /// Whether `runtime` applies
    #[command(flatten)]
    pub runs_pods: runtime::RunsPods,
    /// Container runtime. `auto` selects `kagero` if supported, otherwise `docker`; it never selects `process`, which gives
    /// pods access to the host
    #[arg(long, env = "KAGERO_RUNTIME", value_parser = runtime::parser(), default_value = "auto")]
    pub runtime: RuntimeChoice,
    /// Labels of the Node object
    #[arg(long, env = "KAGERO_NODE_LABELS", value_name = "KEY=VALUE,…", value_delimiter = ',', value_parser = parse_label)]
    pub node_labels: Vec<(String, String)>,
    /// Maximum number of pods on this node
    #[arg(long, env = "KAGERO_MAX_PODS", value_name = "N", default_value = "110")]
    pub max_pods: u64,
    /// The addresses of pods, Services and the node
    #[command(flatten)]
    pub network: network::NetworkArgs,
    /// Pod Security level for namespaces without the label pod-security.kubernetes.io/enforce: privileged (unrestricted,
    /// including full control of the node), warn (the same, with a warning about what baseline forbids), baseline or
    /// restricted. All nodes need the same value
    #[arg(long, env = "KAGERO_POD_SECURITY", value_name = "LEVEL", default_value = "baseline", value_parser = PodSecurity::parse_default)]
    pub pod_security: PodSecurity,
    /// CPU reserved for the system and unavailable to pods, e.g. 500m or 1
    #[arg(long, env = "KAGERO_RESERVED_CPU", value_name = "QUANTITY", default_value = "0", value_parser = machine::parse_cpu_millis)]
    pub reserved_cpu: u64,
    /// Memory reserved for the system and unavailable to pods, e.g. 256Mi
    #[arg(long, env = "KAGERO_RESERVED_MEMORY", value_name = "QUANTITY", default_value = "0", value_parser = machine::parse_memory_bytes)]
    pub reserved_memory: u64,
    /// Memory limit for the cluster state on this node, e.g. 2Gi; at least 16Mi. Every member holds the whole state, so the
    /// smallest quota applies: writes beyond it are rejected (507), deletions are not [default: a twelfth of the memory
    /// that this process may use, at most 2Gi]
    #[arg(long, env = "KAGERO_STATE_QUOTA", value_name = "QUANTITY", value_parser = parse_state_quota)]
    pub state_quota: Option<u64>,
    /// Directory for pods' files in memory, and for the journal that outlives a crash; should be on a tmpfs [default: /run/kagero/NAME]
    #[arg(long, env = "KAGERO_RUN_DIR", value_name = "DIR")]
    pub run_dir: Option<PathBuf>,
    /// Directory for what is on disk: pods' emptyDirs, the folders of PersistentVolumes, and copies of the cluster's state
    /// [default: /var/lib/kagero/NAME]
    #[arg(long, env = "KAGERO_DATA_DIR", value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// With --runtime kagero: keep containers' logs in /var/log/pods, where log shippers read them. If false, they are in
    /// --data-dir
    #[arg(long, env = "KAGERO_POD_LOG_FILES", value_name = "BOOL", default_value = "true", action = clap::ArgAction::Set)]
    pub pod_log_files: bool,
    /// Containers and their images
    #[command(flatten)]
    pub containers: containers::ContainersArgs,
    /// Upstream DNS servers for pods' queries for names outside the cluster [default: those in the host's /etc/resolv.conf]
    #[arg(long, env = "KAGERO_DNS_UPSTREAM", value_name = "ADDRESS[:PORT],…", value_delimiter = ',', value_parser = parse_name_server)]
    pub dns_upstream: Vec<SocketAddr>,
    /// Program that points a DNS name at the living nodes. The leader runs it with $ADDRESSES at each change, so every
    /// node that may vote needs it
    #[arg(long, env = "KAGERO_DNS_COMMAND", value_name = "FILE")]
    pub dns_command: Option<PathBuf>,
    /// Keep an encrypted copy of the cluster's state in --data-dir, so that the cluster comes back after all machines were
    /// off. Changes are appended as --sync-writes says, or else within a minute; nothing is written while idle
    #[arg(long, env = "KAGERO_LOCAL_SNAPSHOTS", value_name = "BOOL", default_value = "true", action = clap::ArgAction::Set)]
    pub local_snapshots: bool,
    /// Object store for backups of the cluster's state, in case every machine is lost: file:///FOLDER, s3://, az:// or
    /// gs://BUCKET/PATH
    #[arg(long, env = "KAGERO_SNAPSHOTS", value_name = "URL", value_parser = parse_store_url)]
    pub snapshots: Option<String>,
    /// Interval between backups, if the state has changed: 1s to 24h
    #[arg(long, env = "KAGERO_SNAPSHOT_INTERVAL", value_name = "TIME", default_value = "60s", value_parser = parse_time)]
    pub snapshot_interval: Duration,
    /// Directory of manifests to apply once the cluster has formed; or a URL to follow: a repository's .tar.gz archive,
    /// with #FOLDER if needed, or `file:///DIR`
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
    /// Ingresses
    #[command(flatten)]
    pub ingress: ingress::IngressArgs,
    /// The cloud and its machines
    #[command(flatten)]
    pub cloud: cloud::CloudArgs,
    /// After the loss of a majority, continue with the surviving nodes without `kagero recover`, once every missing
    /// member is proven dead by the cloud or by a new process in its place. The newest writes may be lost
    #[arg(long, env = "KAGERO_AUTO_RECOVER")]
    pub auto_recover: bool,
    /// Log filter for standard error: error, warn, info, debug, trace or module=level,…
    #[arg(
        long,
        env = "KAGERO_LOG",
        value_name = "FILTER",
        default_value = "info"
    )]
    pub log: String,
    /// An id of the machine that stays the same when it restarts [default: /etc/machine-id]
    #[arg(long, env = "KAGERO_MACHINE_ID", hide = true)]
    pub machine_id: Option<String>,
    /// An id of this boot of the machine [default: the kernel's]
    #[arg(long, env = "KAGERO_BOOT_ID", hide = true)]
    pub boot_id: Option<String>,
    /// Exit when the parent process exits
    #[arg(long, hide = true)]
    pub die_with_parent: bool,
}

impl RunArgs {
    /// The node's labels. If a key is given twice, the last one wins.
    pub fn labels(&self) -> BTreeMap<String, String> {
        self.node_labels.iter().cloned().collect()
    }

    /// The node's labels, with the machine's zone and region if the cloud provides them. A worker (a node that joins
    /// with a token) does not get these two labels, because it may have only the labels that its token allows.
    fn labels_with_topology(&self, machine_id: Option<&str>) -> BTreeMap<String, String> {
        let is_worker = self.secret.token_file().is_some();
        let topology = machine_id
            .filter(|_| !is_worker)
            .and_then(cloud::topology_labels);
        let topology = topology.into_iter().flatten();
        let topology = topology.map(|(key, value)| (key.to_owned(), value));
        topology.chain(self.labels()).collect()
    }

    /// Checks that the options fit together.
    pub(super) fn check(&self) -> Result<(), String> {
        if self.seeds.is_empty() && !self.init {
            return Err(
                "--seeds is empty: set the addresses of the cluster's nodes, or use --init to form a cluster"
                    .into(),
            );
        }
        let addresses = [("--listen", &*self.listen), ("--api", &*self.api)];
        self.secret.check(addresses)?;
        self.cloud.check()?;
        self.check_worker()?;
        self.check_runtime()?;
        self.check_restore_from()?;
        let advertised_address = self.advertise.as_ref().unwrap_or(&self.listen);
        self.network.check(ip(advertised_address))?;
        let has_other_seeds = self.seeds.iter().any(|seed| *seed != self.listen);
        if has_other_seeds && ip(advertised_address).is_some_and(|ip| ip.is_unspecified()) {
            return Err(format!(
                "other nodes cannot connect to {advertised_address}, which stands for all addresses of this machine: \
                 set --advertise HOST:PORT to an address that the other --seeds can reach, or --listen on that address"
            ));
        }
        if self.auto_recover && self.snapshots.is_none() {
            return Err(
                "--auto-recover needs --snapshots: the object store has the list of nodes to ask, and prevents two recoveries at once".into(),
            );
        }
        if self.secret.state.backup_volumes.is_some() && self.snapshots.is_none() {
            return Err("--backup-volumes needs --snapshots: the backups go to that store".into());
        }
        if self.init && self.voter == VoterChoice::Never {
            return Err("--init needs a node that may vote: leave out --voter never".into());
        }
        if !self.local_snapshots
            && self.secret.state.sync_writes == local_snapshots::SyncChoice::Always
        {
            return Err(
                "--sync-writes always needs a disk: leave out --local-snapshots false".into(),
            );
        }
        self.check_moving_addresses()?;
        // A member without a runtime may share its settings with the machines.
        if self.runs_pods.0 {
            self.containers.check(self.runtime)?;
        }
        logging::check_filter(&self.log)?;
        Ok(())
    }

    /// The options for the container runtime of the node `name`, including the directories for the node's files.
    pub(super) fn runtime_options(&self, name: &str) -> anyhow::Result<RuntimeOptions> {
        Ok(RuntimeOptions {
            run_dir: directory_or_default(self.run_dir.as_ref(), real_env::RUN_DIR, name)
                .context("--run-dir")?,
            data_dir: self.data_dir_of(name)?,
            log_dir: self.pod_log_files.then(|| LOG_DIR.into()),
            reserved_memory_bytes: self.reserved_memory,
            ..self.containers.runtime_options()
        })
    }

    fn data_dir_of(&self, name: &str) -> anyhow::Result<PathBuf> {
        directory_or_default(self.data_dir.as_ref(), real_env::DATA_DIR, name).context("--data-dir")
    }

    fn node_options(&self, name: String, machine_id: Option<String>) -> anyhow::Result<Options> {
        let capacity = machine::Capacity::read()?;
        let memory = capacity.memory_bytes;
        let process_memory = machine::process_memory_bytes(memory);
        let allocatable = |flag: &str, total: u64, reserved: u64| {
            let allocatable = total
                .checked_sub(reserved)
                .filter(|allocatable| *allocatable > 0);
            allocatable.with_context(|| {
                format!("{flag}: reserves {reserved} of {total}, which leaves nothing for pods")
            })
        };
        Ok(Options {
            listen: self.listen.clone(),
            advertise: self.advertise.clone(),
            api: self.api.clone(),
            seeds: if self.seeds.is_empty() {
                vec![self.listen.clone()]
            } else {
                self.seeds.clone()
            },
            voters: self.voters,
            may_vote: self.voter == VoterChoice::Auto && self.secret.token_file().is_none(),
            init: self.init,
            labels: self.labels_with_topology(machine_id.as_deref()),
            machine_id: machine_id.unwrap_or_else(|| machine::machine_id(&name)),
            boot_id: self.boot_id.clone().unwrap_or_else(machine::boot_id),
            cpu_millis: allocatable("--reserved-cpu", capacity.cpu_millis, self.reserved_cpu)?,
            memory_bytes: allocatable("--reserved-memory", memory, self.reserved_memory)?,
            pods_max: self.max_pods,
            pod_cidr: self.network.pod_cidr.join(","),
            node_ips: Vec::new(),
            machines: self.cloud.options(),
            auto_recover: self.auto_recover,
            snapshot_interval: self.snapshot_interval,
            service_cidr: self.network.service_cidr.clone(),
            pod_security: self.pod_security,
            manifests: Vec::new(),
            consensus: kagero_raft::Config::default(),
            history: kagero_store::HistoryBounds::default(),
            state_quota: self
                .state_quota
                .unwrap_or_else(|| default_quota(process_memory)),
            process_memory_bytes: process_memory,
            audit: self.secret.audit.log(),
            login: self.secret.login.login()?,
            ingress: self.ingress.options(),
            registry: self.containers.registry(&self.data_dir_of(&name)?),
            name,
        })
    }
}

/// The configured directory, or else `default_parent/name`. The path is made absolute, as container engines require.
fn directory_or_default(
    configured: Option<&PathBuf>,
    default_parent: &str,
    name: &str,
) -> std::io::Result<PathBuf> {
    let directory = configured
        .cloned()
        .unwrap_or_else(|| Path::new(default_parent).join(name));
    std::path::absolute(directory)
}

fn parse_voters(text: &str) -> Result<usize, String> {
    match text {
        "1" => Ok(1),
        "3" => Ok(3),
        "5" => Ok(5),
        _ => Err("expected 1, 3 or 5: an even number survives no more failures than the next lower odd one".into()),
    }
}

/// Checks a node's name by the rules of Kubernetes.
fn parse_node_name(text: &str) -> Result<String, String> {
    names::node_name_error(text).map_or(Ok(text.to_owned()), |problem| {
        Err(format!("`{text}` is not a valid node name: {problem}"))
    })
}

/// Parses the address of a name server. The port is optional.
fn parse_name_server(text: &str) -> Result<SocketAddr, String> {
    const DNS_PORT: u16 = 53;
    let address = text.parse::<IpAddr>().map(|ip| (ip, DNS_PORT).into());
    address
        .or_else(|_| text.parse())
        .map_err(|_| format!("`{text}` is not an IP address, with a port or without"))
}

/// Parses `--state-quota`, the memory limit for the cluster's state. The limit has a minimum, because requests in
/// progress need memory too.
fn parse_state_quota(text: &str) -> Result<u64, String> {
    let bytes = machine::parse_memory_bytes(text)?;
    let min_mebibytes = QUOTA_BYTES_MIN >> 20;
    let is_valid = bytes >= QUOTA_BYTES_MIN;
    is_valid.then_some(bytes).ok_or_else(|| {
        format!("`{text}` is less than {min_mebibytes}Mi, which requests in progress may need")
    })
}

/// Checks the URL of an object store.
fn parse_store_url(text: &str) -> Result<String, String> {
    bucket::parse(text).map_err(|error| error.to_string())?;
    Ok(text.to_owned())
}

/// Parses a time from a second to a day.
pub(super) fn parse_time(text: &str) -> Result<Duration, String> {
    const SECONDS_PER_DAY: u64 = 24 * 3_600;
    let invalid = || format!("`{text}` is not a time from 1s to 24h: a number with s, m or h");
    let unit = text.chars().next_back().ok_or_else(invalid)?;
    let seconds_per_unit = match unit {
        's' => 1,
        'm' => 60,
        'h' => 3_600,
        _ => return Err(invalid()),
    };
    let number = text.strip_suffix(unit).ok_or_else(invalid)?;
    let number: u64 = number.parse().map_err(|_| invalid())?;
    let seconds = number.saturating_mul(seconds_per_unit);
    let is_valid = (1..=SECONDS_PER_DAY).contains(&seconds);
    is_valid
        .then(|| Duration::from_secs(seconds))
        .ok_or_else(invalid)
}

/// Checks an address that other nodes connect to. The port must not be 0, which is valid only for listening.
fn parse_connectable_address(text: &str) -> Result<String, String> {
    let address = kagero_client::addresses::parse_address(text)?;
    if address.ends_with(":0") {
        return Err("other nodes cannot connect to port 0".into());
    }
    Ok(address)
}

/// Parses `--advertise-api`. It becomes an endpoint of the Service `kubernetes`, which cannot be a name.
fn parse_api_address(text: &str) -> Result<SocketAddr, String> {
    let address = text.trim().parse().ok();
    address
        .filter(|address: &SocketAddr| address.port() != 0 && !address.ip().is_unspecified())
        .ok_or_else(|| {
            "expected an IP address and a port that others can connect to, like 10.0.0.1:6443"
                .into()
        })
}

mod addresses;
mod cloud;
pub(super) mod containers;
pub(super) mod ingress;
pub(super) mod local_snapshots;
mod log_lines;
mod logging;
mod network;
mod notify;
pub(super) mod preview;
mod runtime;
mod secret;
pub(super) mod shutdown;
mod start;
mod stores;
#[cfg(test)]
mod tests;
mod worker;
