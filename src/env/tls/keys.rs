//! [`Keys`]: the certificates and keys of a node's connections. A member builds them from the cluster's secret. A
//! worker (a node without the secret) builds them from its [`WorkerPass`].

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use kagero_trust::{
    Authorities, ClusterSecret, Leaf, Pair, Realm, SERVER_NAME, Uses, issuer_fingerprint,
};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::{ClientConfig, RootCertStore, ServerConfig, version};

use super::crypto::provider;
use super::verifiers::{AnyClientVerifier, FixedTime, NodeVerifier};
use super::{NODE_SERVER_NAME, ServerNames, days};
use crate::env::entropy::Entropy;

/// How long before and after its creation the API's certificate is valid. The margin before is needed because clients'
/// clocks may be wrong by weeks. The sum must not exceed 398 days, because macOS refuses such certificates.
const API_VALIDITY: [Duration; 2] = [days(30), days(365)];

/// A worker's credentials: its own certificate, and the authorities by which it recognises members.
#[derive(Clone, PartialEq, Eq)]
pub struct WorkerPass {
    /// The worker's certificate and key; `None` until a member has issued the certificate.
    pub own: Option<Pair>,
    /// The certificates of the members' authorities, in DER.
    pub authorities: Vec<Vec<u8>>,
}

/// The TLS configuration for new connections.
pub(super) struct Keys {
    /// None on a worker.
    pub(super) secret: Option<ClusterSecret>,
    /// The fingerprint of the newest secret.
    pub(super) fingerprint: String,
    /// The configuration for incoming connections from other nodes.
    pub(super) listening: Arc<ServerConfig>,
    /// The configuration for outgoing connections to other nodes.
    pub(super) dialling: Arc<ClientConfig>,
    /// For clients of the API.
    pub(super) api: Arc<ServerConfig>,
    /// Verifies clients' certificates.
    pub(super) authorities: Rc<Authorities>,
    /// Verifies other nodes' certificates.
    pub(super) nodes: Arc<NodeVerifier>,
}

impl Keys {
    /// The keys of a member.
    pub(super) fn new(
        secret: &ClusterSecret,
        names: &ServerNames,
        now: SystemTime,
        entropy: &Entropy,
    ) -> io::Result<Self> {
        let members = Authorities::new(secret, Realm::Members);
        let own = issue_member_certificate(&members, entropy)?;
        let workers = Authorities::new(secret, Realm::Workers);
        let nodes = NodeVerifier::new(
            &roots(members.roots())?,
            Some(&roots(workers.roots())?),
            (
                members.fingerprint().to_owned(),
                "give this node the file of --secret of a member",
            ),
        )?;
        let secret_and_fingerprint = (Some(secret.clone()), secret.fingerprint());
        Self::build(
            secret_and_fingerprint,
            nodes,
            (&own, Some(&own)),
            names,
            now,
            entropy,
        )
    }

    /// The keys of a worker.
    pub(super) fn of_worker(
        pass: &WorkerPass,
        now: SystemTime,
        entropy: &Entropy,
    ) -> io::Result<Self> {
        let authorities = pass.authorities.iter().map(Vec::as_slice);
        let authority = pass.authorities.first().map(Vec::as_slice);
        let fingerprint = authority.and_then(issuer_fingerprint).unwrap_or_default();
        let remedy = "this node's --token is for that: make a new one with `kagero token`";
        let secret_and_fingerprint = (None, fingerprint.clone());
        let nodes = NodeVerifier::new(&roots(authorities)?, None, (fingerprint, remedy))?;
        let throwaway_pair = issue_member_certificate(
            &Authorities::new(&throwaway_secret(entropy)?, Realm::Members),
            entropy,
        )?;
        let own = (
            pass.own.as_ref().unwrap_or(&throwaway_pair),
            pass.own.as_ref(),
        );
        Self::build(
            secret_and_fingerprint,
            nodes,
            own,
            &ServerNames::default(),
            now,
            entropy,
        )
    }

    fn build(
        (secret, fingerprint): (Option<ClusterSecret>, String),
        nodes: Arc<NodeVerifier>,
        (server_pair, client_pair): (&Pair, Option<&Pair>),
        names: &ServerNames,
        now: SystemTime,
        entropy: &Entropy,
    ) -> io::Result<Self> {
        let provider = provider();
        // The validity period of members' certificates is not checked, because a node's clock may be wrong by years.
        let time_provider = Arc::new(FixedTime);
        let listening = ServerConfig::builder_with_details(provider.clone(), time_provider.clone())
            .with_protocol_versions(&[&version::TLS13])
            .map_err(io::Error::other)?
            .with_client_cert_verifier(nodes.clone())
            .with_single_cert(chain(server_pair), key(server_pair))
            .map_err(io::Error::other)?;
        let dialling = ClientConfig::builder_with_details(provider.clone(), time_provider)
            .with_protocol_versions(&[&version::TLS13])
            .map_err(io::Error::other)?
            .dangerous() // safe, because `NodeVerifier` calls the standard verifiers of rustls
            .with_custom_certificate_verifier(nodes.clone());
        let dialling = match client_pair {
            Some(pair) => dialling.with_client_auth_cert(chain(pair), key(pair)),
            None => Ok(dialling.with_no_client_auth()),
        };
        let api = match &secret {
            Some(secret) => Authorities::new(secret, Realm::Api),
            None => Authorities::new(&throwaway_secret(entropy)?, Realm::Api),
        };
        let api_pair = server_certificate(&api, names, now, entropy.bytes())?;
        let mut serving = ServerConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .with_client_cert_verifier(Arc::new(AnyClientVerifier(provider)))
            .with_single_cert(chain(&api_pair), key(&api_pair))
            .map_err(io::Error::other)?;
        serving.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Self {
            secret,
            fingerprint,
            listening: Arc::new(listening),
            dialling: Arc::new(dialling.map_err(io::Error::other)?),
            api: Arc::new(serving),
            authorities: Rc::new(api),
            nodes,
        })
    }
}

/// A random throwaway secret, for certificates that TLS requires but that no peer trusts.
fn throwaway_secret(entropy: &Entropy) -> io::Result<ClusterSecret> {
    ClusterSecret::parse(&ClusterSecret::generate(entropy.bytes())).map_err(io::Error::other)
}

fn issue_member_certificate(authorities: &Authorities, entropy: &Entropy) -> io::Result<Pair> {
    let leaf = Leaf {
        user: "member",
        groups: &[],
        names: &[NODE_SERVER_NAME.to_owned()],
        addresses: &[],
        uses: Uses::Both,
        valid: None,
    };
    let issued = authorities.issue(&leaf, entropy.bytes());
    issued.map_err(io::Error::other)
}

fn server_certificate(
    authorities: &Authorities,
    extra: &ServerNames,
    now: SystemTime,
    entropy: [u8; 32],
) -> io::Result<Pair> {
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
        .chain(extra.names.clone());
    let [before, after] = API_VALIDITY;
    let leaf = Leaf {
        user: SERVER_NAME,
        groups: &[],
        names: &names.collect::<Vec<_>>(),
        addresses: &extra.addresses,
        uses: Uses::Server,
        valid: Some((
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

fn chain(pair: &Pair) -> Vec<CertificateDer<'static>> {
    pair.chain
        .iter()
        .cloned()
        .map(CertificateDer::from)
        .collect()
}

fn key(pair: &Pair) -> rustls::pki_types::PrivateKeyDer<'static> {
    PrivatePkcs8KeyDer::from(pair.key.clone()).into()
}
