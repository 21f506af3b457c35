//! [`Credentials`]: the certificates with which a command and the API authenticate each other.

use std::rc::Rc;
use std::time::{Duration, SystemTime};

use anyhow::Context;
use kagero_transport::clock::{Clock, SystemClock};
use kagero_transport::entropy::Entropy;
use kagero_transport::network::Network;
use kagero_transport::tcp::Tcp;
use kagero_transport::tls::TlsClient;
use kagero_trust::{
    ADMINS, Authorities, CertificateUsage, ClusterSecret, LeafSpec, Realm, SERVER_NAME,
    certificate_pem,
};
use p256::pkcs8::DecodePrivateKey;
use x509_cert::der::pem::{LineEnding, encode_string};

/// How far in the past the validity of a new certificate begins. A node's clock may be a day behind.
const BACKDATE_PERIOD: Duration = Duration::from_secs(2 * 24 * 3_600);
/// The validity of the administrator certificate that a command creates for its own use. It is two days, because a
/// node's clock may be a day ahead. The certificate is never shown to the user.
const ADMIN_CERTIFICATE_VALIDITY: Duration = Duration::from_secs(2 * 24 * 3_600);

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
    /// Whether one of the authorities is in this PEM text.
    pub(crate) fn has_root_among(&self, pem: &str) -> bool {
        const END: &str = "-----END CERTIFICATE-----";
        let mut roots = self.authorities.split_inclusive(END).map(str::trim);
        roots.any(|root| !root.is_empty() && pem.contains(root))
    }

    /// Issues a client certificate for `user`. No node is contacted, because the keys of the certificate authorities
    /// are derived from the cluster's secret.
    pub fn issue(
        secret: &ClusterSecret,
        user: &str,
        groups: &[String],
        validity: Duration,
    ) -> anyhow::Result<Self> {
        let authorities = Authorities::new(secret, Realm::Api);
        let now = SystemTime::from(SystemClock::new().wall_time());
        let leaf = LeafSpec {
            user,
            groups,
            names: &[],
            addresses: &[],
            usage: CertificateUsage::Client,
            validity_period: Some((now - BACKDATE_PERIOD, now + validity)),
        };
        let certificate = authorities.issue(&leaf, Entropy::from_system().bytes());
        let certificate =
            certificate.with_context(|| format!("making a certificate for {user}"))?;
        Ok(Self {
            authorities: authorities.roots().map(certificate_pem).collect(),
            server_name: Some(SERVER_NAME.to_owned()),
            user: Some((
                certificate
                    .chain
                    .iter()
                    .map(|der| certificate_pem(der))
                    .collect(),
                sec1_pem(&certificate.key).context("encoding the certificate's key")?,
            )),
        })
    }

    /// Creates an administrator's credentials for a command. No revocation locks out the holder of the secret.
    pub fn administrator(secret: &ClusterSecret) -> anyhow::Result<Self> {
        Self::issue(
            secret,
            &Self::new_administrator_name(),
            &[ADMINS.to_owned()],
            ADMIN_CERTIFICATE_VALIDITY,
        )
    }

    /// The user `admin` of a local cluster.
    #[doc(hidden)]
    pub fn local_administrator(secret: &ClusterSecret) -> anyhow::Result<Self> {
        Self::issue(
            secret,
            "admin",
            &[ADMINS.to_owned()],
            ADMIN_CERTIFICATE_VALIDITY,
        )
    }

    /// A user name that nobody has had, so that it can be revoked alone and has not been.
    #[doc(hidden)]
    pub fn new_administrator_name() -> String {
        let [a, b, c, d, ..]: [u8; 32] = Entropy::from_system().bytes();
        format!("admin-{:08x}", u32::from_be_bytes([a, b, c, d]))
    }

    /// A network that connects to the API at `address` over TLS, with these credentials.
    pub fn network(&self, address: &str) -> anyhow::Result<Rc<dyn Network>> {
        Ok(Rc::new(self.tls_client(address)?))
    }

    /// The name that the certificate of the API at `address` must have.
    pub(crate) fn name_of<'a>(&'a self, address: &'a str) -> &'a str {
        self.server_name
            .as_deref()
            .unwrap_or(crate::addresses::host(address))
    }

    pub(crate) fn tls_client(&self, address: &str) -> std::io::Result<TlsClient> {
        let identity = self.user.as_ref();
        let identity = identity.map(|(certificate, key)| (certificate.as_bytes(), key.as_bytes()));
        let authorities = self.authorities.as_bytes();
        TlsClient::new(Rc::new(Tcp), authorities, identity, self.name_of(address))
    }
}

/// Converts a P-256 key from PKCS #8 to SEC 1. Java's client fabric8 takes a key in any other form for an RSA key.
fn sec1_pem(der: &[u8]) -> Option<String> {
    let key = p256::SecretKey::from_pkcs8_der(der).ok()?;
    encode_string("EC PRIVATE KEY", LineEnding::LF, &key.to_sec1_der().ok()?).ok()
}
