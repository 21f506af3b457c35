//! [`Credentials`]: the certificates with which a command and the API authenticate each other.

use std::rc::Rc;
use std::time::{Duration, SystemTime};

use anyhow::Context;
use kagero_trust::{
    ADMINS, Authorities, CertificateUsage, ClusterSecret, LeafSpec, Realm, SERVER_NAME,
    certificate_pem, key_pem,
};

use super::edges;
use crate::env::clock::{Clock, SystemClock};
use crate::env::entropy::Entropy;
use crate::env::network::Network;
use crate::env::tls::TlsClient;

/// A new certificate is valid from this long before its creation, because a node's clock may be a day behind.
const BACKDATE_PERIOD: Duration = Duration::from_secs(2 * 24 * 3_600);
/// How long the certificate that a command creates for itself is valid. The time is this long because a node's clock
/// may be a day ahead. The certificate is never shown to the user.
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
    /// Issues a client certificate for `user`. No node is contacted, because the certificate authorities are derived
    /// from the secret.
    pub fn issue(
        secret: &ClusterSecret,
        user: &str,
        groups: &[String],
        validity: Duration,
    ) -> anyhow::Result<Self> {
        let authorities = Authorities::new(secret, Realm::Api);
        let now = SystemTime::from(SystemClock::new().wall());
        let leaf = LeafSpec {
            user,
            groups,
            names: &[],
            addresses: &[],
            uses: CertificateUsage::Client,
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
        let server_name = self.server_name.as_deref().unwrap_or(host);
        let identity = self.user.as_ref();
        let identity = identity.map(|(certificate, key)| (certificate.as_bytes(), key.as_bytes()));
        let authorities = self.authorities.as_bytes();
        let tls_network = TlsClient::new(edges::network(), authorities, identity, server_name);
        Ok(Rc::new(tls_network?))
    }
}
