//! [`Access`]: the address of one node's API, and the certificates for it.
//!
//! A user who has the cluster's secret is an administrator. Other users need a kubeconfig. For logins without a
//! certificate, and for a client that outlives its node, see [`crate::cluster_choice`].

use std::path::Path;
use std::rc::Rc;

use kagero_transport::tcp::Tcp;
use kagero_trust::ClusterSecret;

use super::addresses::is_loopback;
use super::client::Client;
pub use super::credentials::Credentials;
use super::secret_source::{SecretSource, parse_secret};
use super::{kubeconfig, text_file};

/// The advice for a user without credentials.
pub(crate) const CREDENTIALS_HINT: &str =
    "use --secret FILE, or a kubeconfig that `kagero kubeconfig` made";
/// The API's address if none is configured: the default of `kagero run`.
pub(crate) const API_ADDRESS_DEFAULT: &str = "127.0.0.1:6443";

/// The address of a cluster's API, and the credentials for that API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Access {
    /// The API's `host:port`.
    pub address: String,
    /// `None` means plain HTTP. Only nodes without a secret serve plain HTTP.
    pub credentials: Option<Credentials>,
}

impl Access {
    /// Finds the credentials for the API at `host:port`. If a secret is given, the credentials are derived from the
    /// secret. Otherwise they come from the kubeconfig's current context. No credentials are used (plain HTTP) if there
    /// is no kubeconfig, or for a loopback address that is not the context's server. A node that needs credentials
    /// says so in its answer.
    pub async fn for_address(address: &str, secret: Option<&SecretSource>) -> anyhow::Result<Self> {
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
        let context_access = kubeconfig_path.map(|path| Self::from_kubeconfig(&path));
        match context_access {
            Some(Ok(context_access)) if context_access.address == address || !is_local => {
                Ok(Self {
                    address,
                    ..context_access
                })
            }
            Some(Err(error)) if !is_local => Err(error),
            // A missing or unusable kubeconfig must not prevent access to a node on this machine.
            _ => Ok(Self {
                address,
                credentials: None,
            }),
        }
    }

    /// Finds the API to use if the user gives no address. This is the server of the kubeconfig's current context. If a
    /// secret is given, or if there is no kubeconfig, the node on this machine is used instead.
    pub async fn for_default_address(secret: Option<&SecretSource>) -> anyhow::Result<Self> {
        match kubeconfig::default_path().filter(|path| path.exists()) {
            Some(path) if secret.is_none() => Self::from_kubeconfig(&path),
            _ => Self::for_address(API_ADDRESS_DEFAULT, secret).await,
        }
    }

    /// Reads the address and the credentials from a kubeconfig's current context.
    pub fn from_kubeconfig(path: &Path) -> anyhow::Result<Self> {
        let context = kubeconfig::current_context(path)?;
        Ok(Self {
            address: context.address,
            credentials: context.credentials,
        })
    }

    /// A client with these credentials.
    pub fn client(&self) -> anyhow::Result<Client> {
        let network = match &self.credentials {
            None => Rc::new(Tcp),
            Some(credentials) => credentials.network(&self.address)?,
        };
        Ok(Client::new(network, self.address.as_str()))
    }
}

/// Reads the cluster's secret from a file.
pub fn read_secret(path: &Path) -> anyhow::Result<ClusterSecret> {
    Ok(parse_secret(path.display(), text_file::read(path))?.0)
}
