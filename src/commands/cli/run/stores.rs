//! Opens the object stores of `--snapshots` and `--restore-from`.

use std::rc::Rc;

use anyhow::{Context, bail};
use kagero_epochs::archive::{Archive, trial};
use kagero_interfaces::Env;
use kagero_interfaces::objects::Objects;
use kagero_interfaces::sealed::SealedObjects;
use kagero_interfaces::task::spawn;
use kagero_linux::bucket::{self, Bucket, BucketError};
use kagero_local_pods::worker::node_warnings::NodeWarnings;

use super::Run;
use crate::cli::identity::Identity;

impl Run {
    /// Refuses the settings with which a copy of a cluster's configuration would act on that cluster.
    pub(super) fn check_restore_from(&self) -> Result<(), String> {
        let Some(url) = &self.restore_from else {
            return Ok(());
        };
        let own = self
            .snapshots
            .as_deref()
            .map(|own| own.trim_end_matches('/'));
        let settings = [
            (
                "the same --snapshots",
                own == Some(url.trim_end_matches('/')),
            ),
            ("--machines", !self.machines.is_empty()),
            ("--dns-command", self.dns_command.is_some()),
            (
                "--load-balancer-range",
                !self.load_balancer_range.is_empty(),
            ),
            ("--api-address", !self.api_address.is_empty()),
        ];
        match settings.iter().find(|(_, is_set)| *is_set) {
            Some((setting, _)) => Err(format!(
                "--restore-from with {setting} could take what the other cluster uses: leave that out. To replace a \
                 cluster that is gone, use --snapshots and --init instead of --restore-from"
            )),
            None => Ok(()),
        }
    }

    /// A missing folder is a mistake at the first start. It does not stop a node that has a cluster.
    pub(super) fn open_store(
        &self,
        flag: &str,
        url: Option<&str>,
    ) -> Result<Option<Rc<dyn Objects>>, String> {
        let Some(url) = url else { return Ok(None) };
        let bucket = match Bucket::open(url) {
            Err(BucketError::NoFolder(_)) if Identity::of(self).is_ok_and(|it| it.has_state()) => {
                Bucket::open_even_if_missing(url)
            }
            opened => opened,
        };
        Ok(Some(Rc::new(
            bucket.map_err(|error| format!("{flag} {url}: {error}"))?,
        )))
    }

    /// Adds the secret to the store of `--restore-from`. Fails if a new node would join that store's cluster.
    pub(super) async fn prepare_restore_from(
        &self,
        store: Rc<dyn Objects>,
        env: &Env,
        identity: &Identity,
    ) -> anyhow::Result<Rc<dyn Objects>> {
        let mut seeds = self.seeds.clone();
        seeds.retain(|seed| *seed != self.listen);
        if !seeds.is_empty() && !identity.has_state() {
            let shared = trial::shared_seed(&Archive::new(store.clone()), &seeds).await;
            if let Some(seed) = shared.context("--restore-from")? {
                bail!(
                    "the seed {seed} belongs to the cluster of --restore-from: name only the new cluster's machines in --seeds"
                );
            }
        }
        let (network, entropy) = (env.network.clone(), env.entropy.clone());
        Ok(Rc::new(SealedObjects::new(
            store,
            network,
            entropy,
            self.open_snapshots,
        )))
    }
}

/// Checks the store in the background, and reports its flaws as Events.
pub(super) fn start_check(store: Rc<dyn Objects>, warnings: NodeWarnings) {
    let warn = move |message: String| {
        let warnings = warnings.clone();
        spawn(async move {
            if let Err(status) = warnings.write("ObjectStoreFlawed", &message).await {
                tracing::debug!(%status, "no Event names the object store's flaw");
            }
        });
    };
    spawn(bucket::examine_until_usable(store, Box::new(warn)));
}
