//! Runs one node until SIGTERM: creates the production environment, and passes it with the options to
//! [`kagero_assembly::start_parts`].

use std::process::ExitCode;
use std::rc::Rc;

use anyhow::Context;
use kagero_apply::manifests::Manifest;
use kagero_assembly::{self as node};
use kagero_client::addresses::ip;
use kagero_epochs::membership::joiner::precautions::Precautions;
use kagero_interfaces::checkpoint::FileCheckpoint;
use kagero_interfaces::devices;
use kagero_interfaces::hook::HookFile;
use kagero_interfaces::lanes::Threads;
use kagero_interfaces::objects::Objects;
use kagero_interfaces::storage_drivers::DriverSockets;
use kagero_interfaces::worker_threads;
use kagero_leader::manifests::follow::Repository;
use kagero_leader::monitor::Receivers;
use kagero_local_pods::dns_command::DnsCommand;
use kagero_local_pods::ingress::Spool;
use kagero_trust::{ClusterSecret, JoinToken};
use sd_notify::NotifyState;
use tokio::time::timeout;
use tracing::{info, warn};

use super::local_snapshots::StateFolder;
use super::{Run, cloud, containers, logging, shutdown, stores, worker};
use crate::cli::identity::Identity;
use crate::cli::real_env::{self, CLOSE_TIMEOUT};
use crate::cli::{EXIT_USAGE, RuntimeChoice, machine, manifests, run_in_actix, signals, tenant};

/// The inputs that are read or opened before the node starts: the object store, the manifests and the credentials.
pub(super) struct StartupInput {
    object_store: Option<Rc<dyn Objects>>,
    restore_from: Option<Rc<dyn Objects>>,
    pub(super) manifests: Vec<Manifest>,
    repository: Option<Repository>,
    secret: Option<ClusterSecret>,
    token: Option<JoinToken>,
    dns_hook: Option<HookFile>,
    receivers: Receivers,
}

/// Why a running node stops.
#[derive(PartialEq, Eq)]
enum Ending {
    Signal,
    /// The process starts again, to take its cloud's machine id.
    Restart,
    Failure(String),
}

impl Run {
    /// Runs the node until it ends.
    pub(in crate::cli) fn execute(self) -> ExitCode {
        let input = match self.check().and_then(|()| self.read_startup_input()) {
            Ok(input) => input,
            Err(problem) => {
                kagero_client::output::print_stderr(format_args!("error: {problem}"));
                return EXIT_USAGE.into();
            }
        };
        if self.die_with_parent {
            let sigkill = Some(rustix::process::Signal::KILL);
            // The kernel then ends this node if `kagero dev` is killed. If the call fails, the node runs anyway.
            let _ = rustix::process::set_parent_process_death_signal(sigkill);
        }
        logging::start(&self.log);
        worker_threads::stop_on_panic();
        machine::raise_open_files_limit();
        run_in_actix(self.serve(input))
    }

    pub(super) fn open_dns_hook(&self) -> Result<Option<HookFile>, String> {
        let dns_hook = self.dns_command.as_deref().map(|path| {
            HookFile::open(path)
                .map_err(|error| format!("--dns-command {}: {error}", path.display()))
        });
        dns_hook.transpose()
    }

    /// Opens the object store, and reads the secret and the manifests, so that errors are found before the node starts.
    pub(super) fn read_startup_input(&self) -> Result<StartupInput, String> {
        let object_store = self.open_store("--snapshots", self.snapshots.as_deref())?;
        let restore_from = self.open_store("--restore-from", self.restore_from.as_deref())?;
        let manifests = manifests::open(self);
        let (manifests, repository) = manifests.map_err(|error| format!("{error:#}"))?;
        Ok(StartupInput {
            dns_hook: self.open_dns_hook()?,
            receivers: self.open_receivers()?,
            object_store,
            restore_from,
            secret: self.read_secret_file()?,
            token: self
                .token_file()
                .map(|file| worker::read_token(&file))
                .transpose()?,
            manifests,
            repository,
        })
    }

    /// Fails before anything is created if the node cannot listen at its addresses.
    async fn check_ports(&self) -> anyhow::Result<()> {
        let result =
            real_env::check_ports([("--listen", &self.listen), ("--api", &self.api)]).await;
        if let Err(failure @ node::StartError::Listen { error, .. }) = &result
            && error.kind() == std::io::ErrorKind::AddrNotAvailable
        {
            let file = self.config.as_ref();
            let place = file.map_or("its flags".to_owned(), |file| file.display().to_string());
            anyhow::bail!(
                "{failure}. If this machine has a new address (see `ip address`), correct `listen`, `api` and `seeds` in \
                 {place}: the node keeps its name and its data. Behind NAT, listen on a local address and set `advertise`"
            );
        }
        Ok(result?)
    }

    async fn serve(self, input: StartupInput) -> anyhow::Result<()> {
        let identity = Identity::of(&self)?;
        let name = identity.own.name.clone();
        self.check_ports().await?;
        let access_log = self.open_access_log()?;
        let advertised_ip = ip(self.advertise.as_ref().unwrap_or(&self.listen));
        let node_ips = self.other_addresses(advertised_ip);
        let network = self.network_options(advertised_ip, &node_ips);
        let network = network.map_err(anyhow::Error::msg)?;
        let mut runtime_options = self.runtime_options(&name)?;
        crate::cli::mounts::require(&runtime_options)?;
        runtime_options.over_ipv6 = network.ipv6.is_some();
        real_env::check_ranges(
            self.runtime_or_process(),
            &network,
            &runtime_options.run_dir,
        )?;
        let runtime = self.runtime;
        if runtime != Some(RuntimeChoice::Process) {
            // The process runtime creates this directory itself, with a mode that lets the pods' users enter.
            let run_dir = &runtime_options.run_dir;
            let result = std::fs::create_dir_all(run_dir);
            result.with_context(|| format!("--run-dir {}", run_dir.display()))?;
        }
        let mut env = real_env::node_env(runtime, &runtime_options, &network).await?;
        let _lock = runtime_options.lock_run_dir()?;
        let state_folder = StateFolder::open(&runtime_options, self.local_snapshots)?;
        env.objects.clone_from(&input.object_store);
        let configured_id = self.machine_id.clone();
        let run_dir = &runtime_options.run_dir;
        let metadata = match configured_id {
            Some(id) if !self.runs_pods() => {
                self.connect_cloud_from_outside(&mut env, id, run_dir)?
            }
            id => self.connect_cloud(&mut env, id, run_dir).await?,
        };
        self.enable_tls(&mut env, input.secret).await?;
        let certificate_renewer = match input.token {
            Some(token) => Some(
                self.join(&mut env, token, &name, state_folder.as_ref())
                    .await?,
            ),
            None => None,
        };
        let mut options =
            self.node_options(name, metadata.machine_id.clone(), env.cloud.instance_type())?;
        (options.manifests, options.node_ips) = (input.manifests, node_ips);
        info!(name = %options.name, runtime = env.runtime.name(), "starting");
        let mut stop_signals = signals::StopSignals::listen()?;
        let (runtime, workers) = (Rc::clone(&env.runtime), env.workers.clone());
        let renewal_failure = Rc::default();
        let mut parts = node::Parts {
            settings: self.settings.clone(),
            lanes: Box::new(Threads::from_here()),
            disk: state_folder.as_ref().map(|folder| folder.sealed(&env)),
            journal: state_folder.as_ref().map(StateFolder::journal),
            reserved: state_folder.as_ref().and_then(StateFolder::reserved),
            precautions: Precautions {
                objection: identity.objection(),
                // With `--require-init`, `init` is for one start only.
                delays_init: self.config.is_some() && !self.require_init,
                // A configured id stands for a machine that may change hosts.
                has_other_firmware: self.machine_id.is_none() && identity.has_other_firmware(),
            },
            engine: Some(Rc::new(kagero_restic::Restic::default())),
            addresses: self.open_moving_addresses(&options.name)?,
            addresses_of_others: self.addresses_of_others(),
            trusted_proxies: self.trusted_proxies(),
            access_log,
            upload_spool: Some(Spool::new(runtime_options.data_dir.clone())),
            repository: input.repository,
            pushed_images: Some(runtime_options.data_dir.join(containers::REGISTRY_FOLDER)),
            blob_cache: Some(kagero_images::BlobCache::of_store(&self.image_dir)),
            program: Some(tenant::pack_program),
            duty: Some(Rc::new(kagero_tenant::Controller {
                program: Rc::new(tenant::ThisProgram),
            })),
            watching: Some(node::Watching {
                receivers: input.receivers,
                renewal_failure: Rc::clone(&renewal_failure),
            }),
            keeps_history: true,
            keeps_last_words: true,
            ..node::Parts::default()
        };
        let keeps_copies = parts.reserved.is_some();
        parts.lacks_disk = self.local_snapshots && !keeps_copies;
        if env.runtime.runs_pods() {
            // The file has Secrets, and changes often.
            if kagero_linux::state_files::is_in_memory(run_dir) {
                parts.sleepers = Some(Rc::new(FileCheckpoint::new(run_dir.join("sleepers"))));
            }
            let settings = devices::Settings::new(run_dir, &runtime_options.data_dir);
            parts.devices = Some(devices::Devices::open(settings, env.clock.clone()).await);
            parts.storage_drivers = Some(Rc::new(DriverSockets::new(&runtime_options.data_dir)));
        }
        if let Some(store) = input.restore_from {
            parts.restore_from = Some(self.prepare_restore_from(store, &env, &identity).await?);
        }
        identity.record_start().await;
        let mut node = node::start_parts(env, options, parts).await?;
        kagero_interfaces::task::spawn(
            identity.record_cluster(node.entered_cluster(), keeps_copies),
        );
        if let Some(store) = input.object_store {
            stores::start_check(store, node.warnings.clone());
        }
        if let Some(renewer) = certificate_renewer {
            renewer.spawn_watched_renewal(node.find_replicas.clone(), renewal_failure);
        }
        if let Some(hook) = input.dns_hook {
            let command = DnsCommand {
                hook: Rc::new(hook),
                cluster_view: node.cluster_view.clone(),
                workers,
                warnings: node.warnings.clone(),
            };
            kagero_interfaces::task::spawn(command.run());
        }
        info!(peer = %node.peer_address, api = %node.api_address, "listening");
        notify_systemd(&[NotifyState::Ready]);
        let mut exit_reason = node.exit_reason.clone();
        let node_exit = async {
            tokio::select! {
                biased;
                Ok(reason) = exit_reason.wait_for(Option::is_some) => Ending::Failure(reason.clone().unwrap_or_default()),
                () = metadata.until_restart(&node) => Ending::Restart,
            }
        };
        let ending = stop_signals.race(node_exit).await.unwrap_or_else(|signal| {
            info!(signal, "stopping");
            Ending::Signal
        });
        if ending != Ending::Restart {
            notify_systemd(&[NotifyState::Stopping]);
        }
        if ending == Ending::Signal {
            shutdown::stop_pods_if_due(&node, &runtime_options.run_dir).await;
        }
        node.stop().await;
        if timeout(CLOSE_TIMEOUT, runtime.close()).await.is_err() {
            warn!(
                "the container runtime is still busy: a container may be left behind, or a new image be pulled again"
            );
        }
        let has_late_signal = stop_signals.race(async {}).await.is_err();
        match ending {
            Ending::Restart if !has_late_signal => cloud::restart_process(),
            Ending::Restart | Ending::Signal => Ok(()),
            Ending::Failure(reason) => Err(anyhow::anyhow!("{reason}")),
        }
    }
}

/// Notifies systemd, if it started this process with `Type=notify`.
pub(super) fn notify_systemd(state: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(state) {
        tracing::warn!(%error, "could not notify systemd");
    }
}
