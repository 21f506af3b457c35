//! [`Credentials`]: the certificates with which a command and the API authenticate each other.

use std::rc::Rc;
use std::time::{Duration, SystemTime};

use anyhow::Context;
use kagero_trust::{
    ADMINS, Authorities, ClusterSecret, Leaf, Realm, SERVER_NAME, Uses, certificate_pem, key_pem,
};

use super::edges;
use crate::env::clock::{Clock, SystemClock};
use crate::env::entropy::Entropy;
use crate::env::network::Network;
use crate::env::tls::User;

/// How long before its creation a new certificate becomes valid. A node's clock may be a day behind.
const BACKDATE_PERIOD: Duration = Duration::from_secs(2 * 24 * 3_600);
/// How long the certificate that a command creates for itself is valid. A node's clock may be a day ahead. The user
/// never sees this certificate.
const COMMAND_VALIDITY: Duration = Duration::from_secs(2 * 24 * 3_600);

/// A user's client certificate, and the data to verify the API's certificate, all in PEM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credentials {
    /// The certificate authorities that may sign the API's certificate.
    pub authorities: String,
    /// The name that the API's certificate must have. If absent, the host in the API's address is used.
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
            valid: Some((now - BACKDATE_PERIOD, now + validity)),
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

    /// Creates an administrator's credentials, for a command or a local cluster.
    pub fn administrator(secret: &ClusterSecret) -> anyhow::Result<Self> {
        Self::issue(secret, "admin", &[ADMINS.to_owned()], COMMAND_VALIDITY)
    }

    /// A network that connects to the API at `address` over TLS, with these credentials.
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
