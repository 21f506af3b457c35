//! [`Access`]: where a cluster's API is, and as whom a command speaks to it.
//!
//! Who has the cluster's secret is an administrator. Others need a kubeconfig.

use std::fs;
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use anyhow::{Context, bail};
use kagero_trust::{
    ADMINS, Authorities, ClusterSecret, Leaf, Realm, SERVER_NAME, Uses, certificate_pem, key_pem,
};

use super::client::Client;
use super::secret_source::SecretSource;
use super::{edges, kubeconfig};
use crate::env::clock::{Clock, SystemClock};
use crate::env::entropy::Entropy;
use crate::env::network::Network;
use crate::env::tls::User;

/// The advice for a user without credentials.
pub(super) const NO_CREDENTIALS: &str =
    "use --secret FILE, or a kubeconfig that `kagero kubeconfig` made";
/// How far a new certificate's beginning lies in the past, because a node's clock may be a day behind.
const LEEWAY: Duration = Duration::from_secs(2 * 24 * 3_600);
/// For how long a command's own certificate is valid: a node's clock may be a day ahead. Nobody ever sees it.
const OWN_VALIDITY: Duration = Duration::from_secs(2 * 24 * 3_600);

/// What a user shows to the API, and what the API must show, all in PEM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credentials {
    /// The authorities that may vouch for the API.
    pub authorities: String,
    /// The name that its certificate must have; its address if none is given.
    pub server_name: Option<String>,
    /// The user's certificate and private key, if there are any.
    pub user: Option<(String, String)>,
}

impl Credentials {
    /// Makes credentials. This needs nothing but the secret.
    pub fn issue(
        secret: &ClusterSecret,
        user: &str,
        groups: &[String],
        validity: Duration,
    ) -> anyhow::Result<Self> {
        let authorities = Authorities::new(secret, Realm::Api);
        let now = SystemTime::from(SystemClock::new().wall());
        let leaf = Leaf {
            user,
            groups,
            names: &[],
            addresses: &[],
            uses: Uses::Client,
            valid: Some((now - LEEWAY, now + validity)),
        };
        let issued = authorities.issue(&leaf, Entropy::from_system().bytes());
        let issued = issued.with_context(|| format!("making a certificate for {user}"))?;
        Ok(Self {
            authorities: authorities.roots().map(certificate_pem).collect(),
            server_name: Some(SERVER_NAME.to_owned()),
            user: Some((
                issued
                    .chain
                    .iter()
                    .map(|der| certificate_pem(der))
                    .collect(),
                key_pem(&issued.key),
            )),
        })
    }

    /// An administrator's, for a command or a cluster of this machine.
    pub fn administrator(secret: &ClusterSecret) -> anyhow::Result<Self> {
        Self::issue(secret, "admin", &[ADMINS.to_owned()], OWN_VALIDITY)
    }

    /// Connects to the API at this address as this user.
    pub fn network(&self, address: &str) -> anyhow::Result<Rc<dyn Network>> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let name = self.server_name.as_deref().unwrap_or(host);
        let user = self.user.as_ref();
        let user = user.map(|(certificate, key)| (certificate.as_bytes(), key.as_bytes()));
        let network = User::new(edges::network(), self.authorities.as_bytes(), user, name);
        Ok(Rc::new(network?))
    }
}

/// An API, and the credentials for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Access {
    /// Its `host:port`.
    pub address: String,
    /// `None` for plain HTTP, which only nodes without a secret speak, on loopback.
    pub credentials: Option<Credentials>,
}

impl Access {
    /// Finds the credentials for the API at `host:port`: by the secret, if one is given; otherwise those of the current
    /// context, if that is this API or if the address is not of this machine.
    pub async fn to(address: &str, secret: Option<&SecretSource>) -> anyhow::Result<Self> {
        let address = address.to_owned();
        if let Some(source) = secret {
            let credentials = Some(Credentials::administrator(&source.read().await?)?);
            return Ok(Self {
                address,
                credentials,
            });
        }
        let is_near = super::run::is_loopback(&address);
        let configured = kubeconfig::default_path().filter(|path| path.exists());
        let current = configured.map(|path| kubeconfig::access(&path));
        match current {
            // A kubeconfig that cannot be used is no reason to refuse a node of this machine.
            Some(Ok(current)) if current.address == address || !is_near => {
                Ok(Self { address, ..current })
            }
            Some(Err(error)) if !is_near => Err(error),
            None if !is_near => bail!("no credentials for {address}: {NO_CREDENTIALS}"),
            _ => Ok(Self {
                address,
                credentials: None,
            }),
        }
    }

    /// The current context of a kubeconfig.
    pub fn of_kubeconfig(path: &Path) -> anyhow::Result<Self> {
        kubeconfig::access(path)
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
    let shown = path.display();
    let text = fs::read_to_string(path).with_context(|| format!("--secret {shown}"))?;
    ClusterSecret::parse(&text).with_context(|| format!("--secret {shown}"))
}
