//! Finds the cluster's secret, and encrypts a node's connections with it.

mod login;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use anyhow::Context;
use kagero_client::access::read_secret;
use kagero_client::addresses::{ip, is_loopback};
use kagero_client::secret_source::{FILE_RELOAD_INTERVAL, SecretSource, SecretStore};
use kagero_interfaces::Env;
use kagero_interfaces::audit::{AuditLevel, AuditLog};
use kagero_interfaces::objects::Objects;
use kagero_interfaces::sealed::SealedObjects;
use kagero_interfaces::tls::{ServerNames, TlsNetwork};
use kagero_resource::plan::first_service_address;
use kagero_settings::choices::AuditChoice;
use kagero_trust::ClusterSecret;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::Run;

/// The name of the systemd credential (a file that systemd passes to a service) that holds the cluster's secret.
const SECRET_CREDENTIAL: &str = "kagero-secret";

/// The name of the systemd credential that holds a join token.
const TOKEN_CREDENTIAL: &str = "kagero-token";

/// The file of the systemd credential `name`; `None` if systemd has not passed that credential to this service.
fn credential_file(name: &str) -> Option<PathBuf> {
    let folder = std::env::var_os("CREDENTIALS_DIRECTORY")?;
    Some(Path::new(&folder).join(name)).filter(|file| file.exists())
}

impl Run {
    /// Creates the audit log, which writes to standard error; `None` if auditing is off.
    pub(super) fn audit_log(&self) -> Option<AuditLog> {
        let level = match self.audit {
            AuditChoice::Off => return None,
            AuditChoice::Writes => AuditLevel::Writes,
            AuditChoice::All => AuditLevel::All,
        };
        Some(AuditLog::new(level, std::io::stderr()))
    }

    /// Checks that a node without a secret or a token listens only on loopback, unless `--insecure-listen` is set.
    pub(super) fn check_exposure(&self) -> Result<(), String> {
        if self.insecure_listen || self.secret_source().is_some() || self.token_file().is_some() {
            return Ok(());
        }
        let addresses = [("--listen", &self.listen), ("--api", &self.api)];
        match addresses.iter().find(|(_, address)| !is_loopback(address)) {
            Some((flag, address)) => Err(format!(
                "{flag} {address} is not loopback, so others may connect, and only the cluster's secret keeps \
                 strangers out: make one with `kagero secret`, copy it to all nodes, and use --secret FILE"
            )),
            None => Ok(()),
        }
    }

    /// Where the secret is. `None` if no secret is configured, or if `--token` is set.
    pub(in crate::cli) fn secret_source(&self) -> Option<SecretSource> {
        let from_systemd = || credential_file(SECRET_CREDENTIAL).map(SecretSource::File);
        let source = self.secret_flag.clone().or_else(from_systemd);
        source.filter(|_| self.token.is_none())
    }

    /// The file with the join token: `--token`, or else the systemd credential if the node has no secret.
    pub(super) fn token_file(&self) -> Option<PathBuf> {
        let from_systemd =
            || credential_file(TOKEN_CREDENTIAL).filter(|_| self.secret_source().is_none());
        self.token.clone().or_else(from_systemd)
    }

    /// Reads the secret if it is in a file. The caller reports a failure as a usage error. An unreachable vault is not
    /// a usage error, so [`Run::enable_tls`] reads a vault later.
    pub(super) fn read_secret_file(&self) -> Result<Option<ClusterSecret>, String> {
        let Some(SecretSource::File(file)) = self.secret_source() else {
            return Ok(None);
        };
        let secret = read_secret(&file).map(Some);
        secret.map_err(|error| format!("{error:#}"))
    }

    /// If the node has a secret, enables TLS on all connections, and encrypts what the node writes to the object store.
    /// `secret_from_file` is the result of [`Self::read_secret_file`].
    pub(super) async fn enable_tls(
        &self,
        env: &mut Env,
        secret_from_file: Option<ClusterSecret>,
    ) -> anyhow::Result<()> {
        let Some(source) = self.secret_source() else {
            anyhow::ensure!(
                secret_from_file.is_none(),
                "the credential {SECRET_CREDENTIAL} has disappeared"
            );
            if self.insecure_listen && self.token_file().is_none() {
                warn!(
                    "INSECURE: with --insecure-listen and no secret, nothing is encrypted, and ANYONE who reaches {} or {} \
                     controls the cluster and is root on its machines. Make a secret with `kagero secret`, and use \
                     --secret FILE on all nodes: see manual/docs/guides/upgrade.md",
                    self.api, self.listen
                );
            }
            return Ok(());
        };
        let store = source.open()?;
        let secret = match secret_from_file {
            Some(secret) => secret,
            None => store.read().await?,
        };
        if let Some(warning) = store.warning(&secret) {
            warn!("{warning}");
        }
        let (network, clock) = (env.network.clone(), env.clock.clone());
        let tls_network = TlsNetwork::new(
            network,
            &secret,
            self.server_names(),
            clock,
            env.entropy.clone(),
        );
        let tls_network = Rc::new(tls_network.context("making certificates")?);
        info!(
            secret = secret.fingerprint(),
            "all connections are encrypted"
        );
        kagero_interfaces::task::spawn(reload_secret_loop(tls_network.clone(), store, secret));
        env.network = tls_network;
        env.objects = env.objects.take().map(|objects| {
            let (network, entropy) = (env.network.clone(), env.entropy.clone());
            let accepts_unencrypted = self.open_snapshots;
            Rc::new(SealedObjects::new(
                objects,
                network,
                entropy,
                accepts_unencrypted,
            )) as Rc<dyn Objects>
        });
        Ok(())
    }

    /// The names and addresses by which clients may reach this node.
    fn server_names(&self) -> ServerNames {
        let endpoints = [Some(&self.api), Some(&self.listen), self.advertise.as_ref()];
        let endpoints: Vec<_> = endpoints.into_iter().flatten().collect();
        let service_ips = self.service_cidr.iter();
        let service_ips = service_ips.filter_map(|range| first_service_address(Some(range)));
        let loopback = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
        let addresses = endpoints.iter().filter_map(|address| ip(address));
        let mut addresses: Vec<IpAddr> = loopback
            .into_iter()
            .chain(addresses)
            .chain(self.node_ip.iter().copied())
            .chain(self.api_address.iter().copied())
            .chain(self.advertise_api.map(|address| address.ip()))
            .chain(service_ips)
            .collect();
        addresses.retain(|address| !address.is_unspecified());
        addresses.sort_unstable();
        addresses.dedup();
        let names = endpoints.iter().filter(|address| ip(address).is_none());
        let names = names.filter_map(|address| Some(address.rsplit_once(':')?.0.to_owned()));
        ServerNames {
            names: names.collect(),
            addresses,
        }
    }
}

/// Reads the file or the vault periodically, so that the secret can be replaced without a restart. If reading fails,
/// the node keeps using the secret that it read last.
async fn reload_secret_loop(
    tls_network: Rc<TlsNetwork>,
    store: SecretStore,
    mut secret: ClusterSecret,
) {
    let mut is_error_logged = false;
    let mut last_read_at = Instant::now();
    loop {
        sleep(FILE_RELOAD_INTERVAL).await;
        if last_read_at.elapsed() >= store.reload_interval() {
            last_read_at = Instant::now();
            match store.read().await {
                Ok(new_secret) => (secret, is_error_logged) = (new_secret, false),
                Err(error) if !is_error_logged => {
                    is_error_logged = true;
                    warn!("keeping the previous cluster secret: {error:#}");
                }
                Err(_) => {}
            }
        }
        // Refresh even if the secret is unchanged: the API's certificate must be renewed, and the clock may have
        // jumped. `refresh` returns `Ok(true)` if the secret has changed.
        match tls_network.refresh(&secret) {
            Ok(true) => info!(
                secret = secret.fingerprint(),
                "switched to a new cluster secret"
            ),
            Ok(false) => {}
            Err(error) => warn!(%error, "keeping the previous certificates"),
        }
    }
}

#[cfg(test)]
mod tests {
    use fake_clouds::vaults::{ADDRESSES, Rights};
    use kagero_client::secret_source::VAULT_RELOAD_INTERVAL;
    use kagero_interfaces::cloud::vault::fake;
    use kagero_interfaces::network::Network;
    use kagero_interfaces::testing::network::TestNet;

    use super::*;

    #[actix::test]
    async fn a_node_reloads_its_secret_from_the_vault_and_keeps_it_if_reading_fails() {
        tokio::time::pause();
        let [old, new] = ["0123456789abcdef", "fedcba9876543210"].map(|half| half.repeat(2));
        let both_secrets = format!("{new}\n{old}");
        let (vault, cloud) = fake(ADDRESSES[0], &old);
        let (clock, entropy) = (vault.clock.clone(), vault.entropy.clone());
        let store = SecretStore::Vault(vault);
        let initial_secret = store.read().await.unwrap();
        let (network, names) = (TestNet::default().network(), ServerNames::default());
        let tls_network =
            Rc::new(TlsNetwork::new(network, &initial_secret, names, clock, entropy).unwrap());
        tokio::task::spawn_local(reload_secret_loop(
            tls_network.clone(),
            store,
            initial_secret,
        ));
        // Wait half an interval, so that each assertion below runs halfway between two reads of the vault.
        sleep(VAULT_RELOAD_INTERVAL / 2).await;
        for (stored_text, rights, expected) in [
            (&*both_secrets, Rights::Read, &both_secrets),
            ("too short", Rights::Read, &both_secrets),
            (&*new, Rights::Nothing, &both_secrets),
            (&*new, Rights::Read, &new),
        ] {
            cloud
                .borrow_mut()
                .vault
                .versions
                .push(stored_text.to_owned());
            cloud.borrow_mut().vault.rights = rights;
            sleep(VAULT_RELOAD_INTERVAL).await;
            assert_eq!(tls_network.secret(), ClusterSecret::parse(expected).ok());
        }
        assert_eq!(
            cloud.borrow().vault.reads,
            5,
            "the vault should be read once at the start, and then once in each of the four intervals"
        );
    }
}
