//! [`Keys`]: the certificates and keys of a node's connections. A member (a node that has the cluster's secret) builds
//! them from that secret. A worker (a node without the secret) builds them from its [`WorkerCredentials`].

use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use kagero_trust::{
    Authorities, CertificateUsage, ChainAndKey, ClusterSecret, LeafSpec, Realm, SERVER_NAME,
    issuer_fingerprint,
};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::{ClientConfig, RootCertStore, ServerConfig, version};

use super::crypto::provider;
use super::verifiers::{AnyClientVerifier, FixedTime, NodeVerifier};
use super::{NODE_SERVER_NAME, ServerNames, days};
use crate::entropy::Entropy;

/// The validity period of the API's certificate, as `[time before its creation, time after its creation]`. The first
/// part is needed because clients' clocks may be wrong by weeks. The sum must not exceed 398 days, because macOS
/// refuses such certificates.
const API_VALIDITY: [Duration; 2] = [days(30), days(365)];

/// A worker's credentials: its own certificate, and the authorities by which it recognises members.
#[derive(Clone, PartialEq, Eq)]
pub struct WorkerCredentials {
    /// The worker's certificate and key; `None` until a member has issued the certificate.
    pub own: Option<ChainAndKey>,
    /// The certificates of the members' authorities, in DER.
    pub authorities: Vec<Vec<u8>>,
}

/// The TLS configuration for new connections.
pub(super) struct Keys {
    /// The cluster's secret; `None` on a worker.
    pub(super) secret: Option<ClusterSecret>,
    /// The fingerprint of the newest secret.
    pub(super) fingerprint: String,
    /// The configuration for incoming connections from other nodes.
    pub(super) node_server: Arc<ServerConfig>,
    /// The configuration for outgoing connections to other nodes.
    pub(super) node_client: Arc<ClientConfig>,
    /// The configuration for connections from clients of the API.
    pub(super) api_server: Arc<ServerConfig>,
    /// Verifies the certificates of the API's clients.
    pub(super) authorities: Arc<Authorities>,
    /// Verifies other nodes' certificates.
    pub(super) node_verifier: Arc<NodeVerifier>,
}

impl Keys {
    /// The keys of a member.
    pub(super) fn new(
        secret: &ClusterSecret,
        names: &ServerNames,
        now: SystemTime,
        entropy: &Entropy,
    ) -> io::Result<Self> {
        let member_authorities = Authorities::new(secret, Realm::Members);
        let own_certificate = issue_member_certificate(&member_authorities, entropy)?;
        let worker_authorities = Authorities::new(secret, Realm::Workers);
        let node_verifier = NodeVerifier::new(
            &roots(member_authorities.roots())?,
            Some(&roots(worker_authorities.roots())?),
            (
                member_authorities.fingerprint().to_owned(),
                "give this node the file of --secret of a member",
            ),
        )?;
        let secret_and_fingerprint = (Some(secret.clone()), secret.fingerprint());
        Self::build(
            secret_and_fingerprint,
            node_verifier,
            (&own_certificate, Some(&own_certificate)),
            names,
            now,
            entropy,
        )
    }

    /// The keys of a worker.
    pub(super) fn of_worker(
        credentials: &WorkerCredentials,
        now: SystemTime,
        entropy: &Entropy,
    ) -> io::Result<Self> {
        let authorities = credentials.authorities.iter().map(Vec::as_slice);
        let first_authority = credentials.authorities.first().map(Vec::as_slice);
        let fingerprint = first_authority
            .and_then(issuer_fingerprint)
            .unwrap_or_default();
        // The end of the error message if a peer has another cluster secret.
        let remedy = "this node's --token is for that: make a new one with `kagero token`";
        let secret_and_fingerprint = (None, fingerprint.clone());
        let node_verifier = NodeVerifier::new(&roots(authorities)?, None, (fingerprint, remedy))?;
        // Without its own certificate, a worker listens with a throwaway certificate, and connects with none.
        let server_certificate = match &credentials.own {
            Some(own) => own.clone(),
            None => issue_member_certificate(
                &Authorities::new(&throwaway_secret(entropy)?, Realm::Members),
                entropy,
            )?,
        };
        let server_and_client_certificates = (&server_certificate, credentials.own.as_ref());
        Self::build(
            secret_and_fingerprint,
            node_verifier,
            server_and_client_certificates,
            &ServerNames::default(),
            now,
            entropy,
        )
    }

    /// On connections between nodes, this node presents `server_certificate` when it listens, and `client_certificate`
    /// when it connects. Each includes its private key.
    fn build(
        (secret, fingerprint): (Option<ClusterSecret>, String),
        node_verifier: Arc<NodeVerifier>,
        (server_certificate, client_certificate): (&ChainAndKey, Option<&ChainAndKey>),
        names: &ServerNames,
        now: SystemTime,
        entropy: &Entropy,
    ) -> io::Result<Self> {
        let provider = provider();
        // The validity period of members' certificates is not checked, because a node's clock may be wrong by years.
        let time_provider = Arc::new(FixedTime);
        let node_server =
            ServerConfig::builder_with_details(provider.clone(), time_provider.clone())
                .with_protocol_versions(&[&version::TLS13])
                .map_err(io::Error::other)?
                .with_client_cert_verifier(node_verifier.clone())
                .with_single_cert(chain(server_certificate), key(server_certificate))
                .map_err(io::Error::other)?;
        let node_client = ClientConfig::builder_with_details(provider.clone(), time_provider)
            .with_protocol_versions(&[&version::TLS13])
            .map_err(io::Error::other)?
            .dangerous() // safe, because `NodeVerifier` calls the standard verifiers of rustls
            .with_custom_certificate_verifier(node_verifier.clone());
        let node_client = match client_certificate {
            Some(certificate) => {
                node_client.with_client_auth_cert(chain(certificate), key(certificate))
            }
            None => Ok(node_client.with_no_client_auth()),
        };
        let api_authorities = match &secret {
            Some(secret) => Authorities::new(secret, Realm::Api),
            None => Authorities::new(&throwaway_secret(entropy)?, Realm::Api),
        };
        let api_certificate = issue_api_certificate(&api_authorities, names, now, entropy.bytes())?;
        let mut api_server = ServerConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .with_client_cert_verifier(Arc::new(AnyClientVerifier(provider)))
            .with_single_cert(chain(&api_certificate), key(&api_certificate))
            .map_err(io::Error::other)?;
        // Go's clients notice a dead machine by HTTP/2's pings. For an upgrade, as of `exec`, they offer only HTTP/1.1.
        api_server.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(Self {
            secret,
            fingerprint,
            node_server: Arc::new(node_server),
            node_client: Arc::new(node_client.map_err(io::Error::other)?),
            api_server: Arc::new(api_server),
            authorities: Arc::new(api_authorities),
            node_verifier,
        })
    }
}

/// A random throwaway secret, for certificates that TLS requires but that no peer trusts.
fn throwaway_secret(entropy: &Entropy) -> io::Result<ClusterSecret> {
    ClusterSecret::parse(&ClusterSecret::generate(entropy.bytes())).map_err(io::Error::other)
}

fn issue_member_certificate(
    authorities: &Authorities,
    entropy: &Entropy,
) -> io::Result<ChainAndKey> {
    let leaf = LeafSpec {
        user: "member",
        groups: &[],
        names: &[NODE_SERVER_NAME.to_owned()],
        addresses: &[],
        usage: CertificateUsage::Both,
        validity_period: None,
    };
    let issued = authorities.issue(&leaf, entropy.bytes());
    issued.map_err(io::Error::other)
}

fn issue_api_certificate(
    authorities: &Authorities,
    extra_names: &ServerNames,
    now: SystemTime,
    entropy: [u8; 32],
) -> io::Result<ChainAndKey> {
    let default_names = [
        SERVER_NAME,
        "localhost",
        "kubernetes",
        "kubernetes.default",
        "kubernetes.default.svc",
        "kubernetes.default.svc.cluster.local",
    ];
    let names = default_names
        .map(str::to_owned)
        .into_iter()
        .chain(extra_names.names.clone());
    let [before, after] = API_VALIDITY;
    let leaf = LeafSpec {
        user: SERVER_NAME,
        groups: &[],
        names: &names.collect::<Vec<_>>(),
        addresses: &extra_names.addresses,
        usage: CertificateUsage::Server,
        validity_period: Some((
            now.checked_sub(before).unwrap_or(SystemTime::UNIX_EPOCH),
            now + after,
        )),
    };
    authorities.issue(&leaf, entropy).map_err(io::Error::other)
}

fn roots<'a>(authorities: impl Iterator<Item = &'a [u8]>) -> io::Result<Arc<RootCertStore>> {
    let mut roots = RootCertStore::empty();
    for root in authorities {
        let added = roots.add(CertificateDer::from(root.to_vec()));
        added.map_err(io::Error::other)?;
    }
    Ok(Arc::new(roots))
}

fn chain(certificate: &ChainAndKey) -> Vec<CertificateDer<'static>> {
    certificate
        .chain
        .iter()
        .cloned()
        .map(CertificateDer::from)
        .collect()
}

fn key(certificate: &ChainAndKey) -> rustls::pki_types::PrivateKeyDer<'static> {
    PrivatePkcs8KeyDer::from(certificate.key.clone()).into()
}
