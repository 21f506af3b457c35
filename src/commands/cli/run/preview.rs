//! [`Preview`]: what a node with these options would use, for `kagero doctor`. Nothing is created or started.

use std::net::{IpAddr, SocketAddr};

use anyhow::Context;
use kagero_apply::manifests::folders::{self, Folders, Obstacle};
use kagero_apply::manifests::record::Mode;
use kagero_apply::manifests::tree;
use kagero_client::addresses::ip;
use kagero_interfaces::cloud::detect::Provider;
use kagero_interfaces::runtime::RuntimeOptions;

use super::{Run, local_snapshots, worker};
use crate::cli::RuntimeChoice;
use crate::cli::identity::Identity;
use crate::cli::real_env::NetworkOptions;

/// A node's options, and what follows from them on this machine.
pub(in crate::cli) struct Preview {
    pub options: Run,
    pub name: String,
    /// What is missing, if the machine has had a cluster and the data directory lacks it.
    pub loss: Option<String>,
    pub advertised_ip: Option<IpAddr>,
    pub network: NetworkOptions,
    pub runtime: RuntimeOptions,
}

impl Preview {
    pub fn new(options: Run) -> anyhow::Result<Self> {
        let identity = Identity::of(&options)?;
        let (loss, name) = (identity.loss(), identity.own.name);
        let advertised_ip = ip(options.advertise.as_ref().unwrap_or(&options.listen));
        let other_ips = options.other_addresses(advertised_ip);
        let network = options.network_options(advertised_ip, &other_ips);
        Ok(Self {
            network: network.map_err(anyhow::Error::msg)?,
            runtime: options.runtime_options(&name)?,
            name,
            loss,
            advertised_ip,
            options,
        })
    }

    /// Fails if `kagero run` would refuse the options.
    pub fn check_options(&self) -> Result<(), String> {
        self.options.check()
    }

    /// Reads the secret or the token, and the other files that a node reads at its start.
    pub async fn read_input(&self) -> anyhow::Result<()> {
        if let Some(source) = self.options.secret_source() {
            source.open()?.read().await?;
        }
        if let Some(file) = self.options.token_file() {
            worker::read_token(&file).map_err(anyhow::Error::msg)?;
        }
        self.options.open_receivers().map_err(anyhow::Error::msg)?;
        self.options.open_dns_hook().map_err(anyhow::Error::msg)?;
        self.options
            .node_options(self.name.clone(), None, None)
            .map(drop)
    }

    /// Reads the folder of `--manifests`, or fetches and parses its repository. Opens the sealed Secrets.
    pub async fn read_manifests(&self) -> anyhow::Result<()> {
        let options = &self.options;
        let (manifests, repository) = crate::cli::manifests::open(options)?;
        if manifests.is_empty() && repository.is_none() {
            return Ok(());
        }
        let secret = match options.secret_source() {
            Some(source) => Some(source.open()?.read().await?),
            None => None,
        };
        for manifest in manifests {
            let opened = tree::opened(manifest.object().clone(), secret.as_ref())
                .map_err(anyhow::Error::msg);
            opened.with_context(|| format!("--manifests: {}", manifest.origin))?;
        }
        let Some(repository) = repository else {
            return Ok(());
        };
        let checkout = repository
            .source
            .fetch_checkout()
            .await
            .context("--manifests")?;
        let result = if options.manifests_mode == Some(Mode::Whole) {
            checkout.tree.parse(secret.as_ref()).map(drop)
        } else {
            let context = folders::Context {
                secret,
                ..folders::Context::default()
            };
            Folders::read(&checkout, &context).and_then(|folders| {
                folders
                    .obstacles
                    .into_values()
                    .try_for_each(|obstacle| match obstacle {
                        Obstacle::Broken(why) => Err(why),
                        Obstacle::Unrendered => Ok(()),
                    })
            })
        };
        result.map_err(anyhow::Error::msg).context("--manifests")
    }

    pub fn is_worker(&self) -> bool {
        self.options.token_file().is_some()
    }

    pub fn has_containers(&self) -> bool {
        self.options.runtime_or_process() != RuntimeChoice::Process
    }

    /// For HTTP and for HTTPS; none with `--ingress off`.
    pub fn ingress_listeners(&self) -> Vec<SocketAddr> {
        let options = self.options.ingress_options();
        options.map_or_else(Vec::new, |it| vec![it.http[0], it.https[0]])
    }

    /// Whether a process holds the node's run directory. False if this user may not open it.
    pub fn is_running(&self) -> bool {
        matches!(local_snapshots::lock(&self.runtime.run_dir), Ok(None))
    }

    pub fn provider(&self) -> Option<Provider> {
        let configured_id = self.options.machine_id.as_deref();
        let is_machine = self.options.runs_pods() || configured_id.is_none();
        let provider = self.options.cloud_provider(configured_id);
        provider.filter(|_| is_machine)
    }
}
