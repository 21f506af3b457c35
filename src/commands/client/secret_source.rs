//! [`SecretSource`]: the value of `--secret`. It says where the cluster's secret is stored: in a file or in a cloud's
//! vault. A secret from a vault is never written to a disk.

use std::fmt;
use std::path::PathBuf;
use std::rc::Rc;
use std::str::FromStr;
use std::time::Duration;

use anyhow::Context;
use clap::{ArgMatches, Args};
use kagero_cloud::Web;
use kagero_cloud::vault::{Vault, VaultAddress};
use kagero_transport::clock::SystemClock;
use kagero_transport::entropy::Entropy;
use kagero_trust::ClusterSecret;

use super::cluster_choice::ClusterChoice;
use super::kubeconfig::write_private;
use super::output::print_stderr;
use super::text_file;

/// How often a node reads the secret's file again, to notice a new secret.
pub const FILE_RELOAD_INTERVAL: Duration = Duration::from_secs(10);
/// How often a node reads a vault again. The interval is long because each request to a vault costs money.
pub const VAULT_RELOAD_INTERVAL: Duration = Duration::from_secs(300);

/// Where the cluster's secret is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SecretSource {
    /// In a file.
    File(PathBuf),
    /// In a cloud's vault.
    Vault(VaultAddress),
}

/// The part of [`ClusterChoice`] for the commands that need a cluster's secret, and contact no node.
#[derive(Args, Debug, Default)]
pub struct SecretChoice {
    /// File or vault with the cluster's secret [default: the one that `kagero up` keeps for the context]
    #[arg(long, env = "KAGERO_SECRET", value_name = "FILE")]
    pub secret: Option<SecretSource>,
    /// Kubeconfig to use [default: kubectl's]
    #[arg(long, env = "KAGERO_KUBECONFIG", value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Context of the kubeconfig [default: its current context]
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
}

impl SecretChoice {
    /// Drops the variables that compete with a flag, as [`ClusterChoice::decide`] does.
    pub fn decide(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        let mut choice = self.choice();
        choice.drop_variables(matches, false)?;
        self.secret = choice.secret;
        Ok(())
    }

    /// The same flags as a choice of a cluster.
    pub fn choice(&self) -> ClusterChoice {
        ClusterChoice {
            server: None,
            kubeconfig: self.kubeconfig.clone(),
            context: self.context.clone(),
            secret: self.secret.clone(),
        }
    }
}

/// An opened [`SecretSource`], which can be read and written many times.
pub enum SecretStore {
    /// A file.
    File(PathBuf),
    /// A cloud's vault.
    Vault(Vault),
}

impl FromStr for SecretSource {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        // An empty text is passed to the parser of vault addresses, which rejects it.
        if text.is_empty() || text.contains("://") {
            text.parse().map(Self::Vault)
        } else {
            Ok(Self::File(text.into()))
        }
    }
}

impl SecretSource {
    /// Reads the secret once.
    pub async fn read(&self) -> anyhow::Result<ClusterSecret> {
        let store = self.open()?;
        let secret = store.read().await?;
        if let Some(warning) = store.warning(&secret) {
            print_stderr(format_args!("warning: {warning}"));
        }
        Ok(secret)
    }

    /// Creates the store for this source, but does not read the secret yet.
    pub fn open(&self) -> anyhow::Result<SecretStore> {
        Ok(match self {
            Self::File(path) => SecretStore::File(path.clone()),
            Self::Vault(address) => SecretStore::Vault(Vault {
                address: address.clone(),
                web: Web::new().with_context(|| format!("--secret {address}"))?,
                clock: Rc::new(SystemClock::new()),
                entropy: Entropy::from_system(),
            }),
        })
    }
}

impl SecretStore {
    /// Reads the secret.
    pub async fn read(&self) -> anyhow::Result<ClusterSecret> {
        Ok(self.read_with_text().await?.0)
    }

    /// What the operator must know about a secret that was read from this store.
    pub fn warning(&self, secret: &ClusterSecret) -> Option<String> {
        secret.has_byte_order_mark().then(|| {
            format!(
                "--secret {self} has a byte order mark, which an editor added. The cluster may have been formed with the mark as \
                 part of its secret, so that secret is accepted too. Do not just delete the mark: see manual/docs/guides/secret.md"
            )
        })
    }

    /// Returns the parsed secret, and its text as it is stored.
    pub(crate) async fn read_with_text(&self) -> anyhow::Result<(ClusterSecret, String)> {
        match self {
            Self::File(path) => parse_secret(self, text_file::read(path)),
            Self::Vault(vault) => parse_secret(self, vault.read().await),
        }
    }

    pub(crate) async fn write(&self, text: &str) -> anyhow::Result<()> {
        let error_context = || format!("writing {self}");
        match self {
            Self::File(path) => write_private(path, text.as_bytes()).with_context(error_context),
            Self::Vault(vault) => vault.write(text).await.with_context(error_context),
        }
    }

    /// How often a node reads the secret from this store.
    pub fn reload_interval(&self) -> Duration {
        match self {
            Self::File(_) => FILE_RELOAD_INTERVAL,
            Self::Vault(_) => VAULT_RELOAD_INTERVAL,
        }
    }
}

/// Parses what was read from `source`. Returns the secret and its text.
pub(crate) fn parse_secret(
    source: impl fmt::Display,
    text: Result<String, impl Into<anyhow::Error>>,
) -> anyhow::Result<(ClusterSecret, String)> {
    let parsed = text
        .map_err(Into::into)
        .and_then(|text| anyhow::Ok((ClusterSecret::parse(&text)?, text)));
    parsed.with_context(|| format!("--secret {source}"))
}

impl fmt::Display for SecretStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => write!(f, "{}", path.display()),
            Self::Vault(vault) => write!(f, "{}", vault.address),
        }
    }
}
