//! [`Access`]: the address of a cluster's API, and the credentials that a command uses for it.
//!
//! A user who has the cluster's secret is an administrator. Other users need a kubeconfig.

use std::fs;
use std::path::Path;

use anyhow::{Context, bail};
use kagero_trust::ClusterSecret;

use super::addresses::is_loopback;
use super::client::Client;
pub use super::credentials::Credentials;
use super::secret_source::SecretSource;
use super::{edges, kubeconfig};

/// The advice for a user without credentials.
pub(super) const CREDENTIALS_HINT: &str =
    "use --secret FILE, or a kubeconfig that `kagero kubeconfig` made";
/// The API's address if none is configured: the default of `kagero run`.
const SERVER_DEFAULT: &str = "127.0.0.1:6443";

/// An API, and the credentials for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Access {
    /// Its `host:port`.
    pub address: String,
    /// `None` means plain HTTP. Only nodes without a secret serve plain HTTP, and only on loopback.
    pub credentials: Option<Credentials>,
}

impl Access {
    /// Finds the credentials for the API at `host:port`. If a secret is given, the credentials are derived from the
    /// secret. Otherwise they come from the kubeconfig's current context. For a loopback address, that context is only
    /// used if it names the same address.
    pub async fn to(address: &str, secret: Option<&SecretSource>) -> anyhow::Result<Self> {
        let address = address.to_owned();
        if let Some(source) = secret {
            let credentials = Some(Credentials::administrator(&source.read().await?)?);
            return Ok(Self {
                address,
                credentials,
            });
        }
        let is_local = is_loopback(&address);
        let kubeconfig_path = kubeconfig::default_path().filter(|path| path.exists());
        let current = kubeconfig_path.map(|path| Self::of_kubeconfig(&path));
        match current {
            // An unusable kubeconfig must not prevent access to a node on this machine.
            Some(Ok(current)) if current.address == address || !is_local => {
                Ok(Self { address, ..current })
            }
            Some(Err(error)) if !is_local => Err(error),
            None if !is_local => bail!("no credentials for {address}: {CREDENTIALS_HINT}"),
            _ => Ok(Self {
                address,
                credentials: None,
            }),
        }
    }

    /// The API to use if the user names none: the current context of kubectl's kubeconfig. With a secret, or without a
    /// kubeconfig, it is the node on this machine.
    pub async fn without_address(secret: Option<&SecretSource>) -> anyhow::Result<Self> {
        match kubeconfig::default_path().filter(|path| path.exists()) {
            Some(path) if secret.is_none() => Self::of_kubeconfig(&path),
            _ => Self::to(SERVER_DEFAULT, secret).await,
        }
    }

    /// The current context of a kubeconfig.
    pub fn of_kubeconfig(path: &Path) -> anyhow::Result<Self> {
        let context = kubeconfig::current_context(path)?;
        Ok(Self {
            address: context.address,
            credentials: context.credentials,
        })
    }

    /// A client with these credentials.
    pub fn client(&self) -> anyhow::Result<Client> {
        let network = match &self.credentials {
            None => edges::network(),
            Some(credentials) => credentials.network(&self.address)?,
        };
        Ok(Client::new(network, self.address.as_str()))
    }
}

/// Reads a secret's file.
pub fn read_secret(path: &Path) -> anyhow::Result<ClusterSecret> {
    let path_text = path.display();
    let text = fs::read_to_string(path).with_context(|| format!("--secret {path_text}"))?;
    ClusterSecret::parse(&text).with_context(|| format!("--secret {path_text}"))
}
