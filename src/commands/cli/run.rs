//! [`Run`]: the settings of `kagero run`, and the checks that they fit each other and this machine. A node without the
//! cluster's secret or a join token listens only on loopback. `start` runs the node.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use clap::error::ErrorKind;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches, value_parser};
use kagero_assembly::Options;
use kagero_client::addresses::ip;
use kagero_client::secret_source::SecretSource;
use kagero_interfaces::runtime::RuntimeOptions;
use kagero_linux::bucket;
use kagero_replica::raft::state_quota::default_quota;
use kagero_settings::choices::SyncChoice;
pub use kagero_settings::choices::VoterChoice;
use kagero_settings::{Group, Settings};
pub use retired::RunArgs;

use super::{RuntimeChoice, machine, real_env};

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

/// Arguments of `kagero run`. The settings read like its own fields.
#[derive(Debug)]
pub(in crate::cli) struct Run {
    /// The file that some settings came from.
    pub config: Option<PathBuf>,
    pub settings: Arc<Settings>,
    /// The value of `--secret`, without the systemd credential.
    pub secret_flag: Option<SecretSource>,
}

impl Deref for Run {
    type Target = Settings;

    fn deref(&self) -> &Settings {
        &self.settings
    }
}

impl Args for Run {
    fn augment_args(command: Command) -> Command {
        // The one that clap adds would stand before all headings.
        let help = Arg::new("help")
            .short('h')
            .long("help")
            .action(ArgAction::Help)
            .help("Print help; `--help` explains the values")
            .help_heading("Help");
        Self::flags(command).disable_help_flag(true).arg(help)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for Run {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let config = matches.get_one("config").cloned();
        Self::new(config, Settings::from_arg_matches(matches)?).map_err(invalid_value)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        let mut settings = Settings::clone(self);
        settings.update_from_arg_matches(matches)?;
        let config = matches.get_one("config").or(self.config.as_ref());
        *self = Self::new(config.cloned(), settings).map_err(invalid_value)?;
        Ok(())
    }
}

/// A usage error, for a problem from [`read`].
pub(super) fn invalid_value(problem: String) -> clap::Error {
    clap::Error::raw(ErrorKind::ValueValidation, problem + "\n")
}

/// Reads a value whose parser the table cannot use, because it belongs to a later crate.
pub(super) fn read<T, E: std::fmt::Display>(
    flag: &str,
    text: Option<&String>,
    parse: impl FnOnce(&str) -> Result<T, E>,
) -> Result<Option<T>, String> {
    let parse = |text: &String| {
        parse(text).map_err(|why| format!("invalid value '{text}' for '{flag}': {why}"))
    };
    text.map(parse).transpose()
}

impl Run {
    /// Adds `--config` and the table's flags.
    fn flags(command: Command) -> Command {
        let config = Arg::new("config")
            .long("config")
            .env("KAGERO_CONFIG")
            .value_name("FILE")
            .value_parser(value_parser!(PathBuf))
            .help("YAML file with these options")
            .help_heading(Group::First.title());
        Settings::augment_args(command.arg(config))
    }

    /// Fails if a value is invalid in itself.
    pub fn new(config: Option<PathBuf>, settings: Settings) -> Result<Self, String> {
        read("--snapshots", settings.snapshots.as_ref(), bucket::parse)?;
        let other_store = settings.restore_from.as_ref();
        read("--restore-from", other_store, bucket::parse)?;
        for range in &settings.ingress_trusted_proxies {
            let flag = "--ingress-trusted-proxies";
            read(flag, Some(range), ingress::parse_proxy_range)?;
        }
        super::manifests::token(&settings)?;
        Ok(Self {
            config,
            secret_flag: read("--secret", settings.secret.as_ref(), str::parse)?,
            settings: Arc::new(settings),
        })
    }

    /// False with `--runtime none`.
    pub fn runs_pods(&self) -> bool {
        self.runtime.is_some()
    }

    /// For the checks of the machine, of which `--runtime none` asks as little as `process` does.
    pub fn runtime_or_process(&self) -> RuntimeChoice {
        self.runtime.unwrap_or(RuntimeChoice::Process)
    }

    /// The node's labels. If a key is given twice, the last one wins.
    pub fn labels(&self) -> BTreeMap<String, String> {
        self.node_labels.iter().cloned().collect()
    }

    /// The node's labels, with the machine's zone, region and size if the cloud provides them. A worker (a node that
    /// joins with a token) does not get these three, because it may have only the labels that its token allows.
    fn labels_with_cloud(
        &self,
        machine_id: Option<&str>,
        size: Option<&str>,
    ) -> BTreeMap<String, String> {
        let topology = machine_id.and_then(cloud::topology_labels);
        let of_cloud = topology.into_iter().flatten();
        let of_cloud = of_cloud.chain(size.and_then(cloud::size_label));
        let of_cloud = of_cloud.filter(|_| self.token_file().is_none());
        let of_cloud = of_cloud.map(|(key, value)| (key.to_owned(), value));
        of_cloud.chain(self.labels()).collect()
    }

    /// Checks that the options fit together.
    pub(super) fn check(&self) -> Result<(), String> {
        if self.seeds.is_empty() && !self.init {
            return Err(
                "--seeds is empty: set the addresses of the cluster's nodes, or use --init to form a cluster"
                    .into(),
            );
        }
        self.check_exposure()?;
        self.check_cloud()?;
        self.check_worker()?;
        self.check_runtime()?;
        self.check_restore_from()?;
        let advertised_address = self.advertise.as_ref().unwrap_or(&self.listen);
        self.check_network(ip(advertised_address))?;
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
        if self.backup_volumes.is_some() && self.snapshots.is_none() {
            return Err("--backup-volumes needs --snapshots: the backups go to that store".into());
        }
        if self.init && self.voter == VoterChoice::Never {
            return Err("--init needs a node that may vote: leave out --voter never".into());
        }
        if !self.local_snapshots && self.sync_writes == SyncChoice::Always {
            return Err(
                "--sync-writes always needs a disk: leave out --local-snapshots false".into(),
            );
        }
        self.check_moving_addresses()?;
        // A member without a runtime may share its settings with the machines.
        if let Some(runtime) = self.runtime {
            self.check_containers(runtime)?;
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
            ..self.container_options()
        })
    }

    fn data_dir_of(&self, name: &str) -> anyhow::Result<PathBuf> {
        directory_or_default(self.data_dir.as_ref(), real_env::DATA_DIR, name).context("--data-dir")
    }

    fn node_options(
        &self,
        name: String,
        machine_id: Option<String>,
        size: Option<&str>,
    ) -> anyhow::Result<Options> {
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
            may_vote: self.voter == VoterChoice::Auto && self.token_file().is_none(),
            init: self.init,
            labels: self.labels_with_cloud(machine_id.as_deref(), size),
            machine_id: machine_id.unwrap_or_else(|| machine::machine_id(&name)),
            boot_id: self.boot_id.clone().unwrap_or_else(machine::boot_id),
            cpu_millis: allocatable("--reserved-cpu", capacity.cpu_millis, self.reserved_cpu)?,
            memory_bytes: allocatable("--reserved-memory", memory, self.reserved_memory)?,
            pods_max: self.max_pods,
            pod_cidr: self.pod_cidr.join(","),
            node_ips: Vec::new(),
            machines: self.machine_options(),
            auto_recover: self.auto_recover,
            snapshot_interval: self.snapshot_interval,
            service_cidr: self.service_cidr.clone(),
            pod_security: self.pod_security,
            manifests: Vec::new(),
            consensus: kagero_raft::Config::default(),
            history: kagero_store::HistoryBounds::default(),
            state_quota: self
                .state_quota
                .unwrap_or_else(|| default_quota(process_memory)),
            process_memory_bytes: process_memory,
            audit: self.audit_log(),
            login: self.login()?,
            ingress: self.ingress_options(),
            registry: self.registry(&self.data_dir_of(&name)?),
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
mod retired;
mod runtime;
mod secret;
pub(super) mod shutdown;
mod start;
mod stores;
#[cfg(test)]
mod tests;
mod worker;
