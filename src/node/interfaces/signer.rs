//! [`Signer`]: the keys with which this node signs and checks tokens. The keys are derived from the cluster's secret,
//! so they change when the secret changes.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use kagero_resource::account_token::Claims;
use kagero_resource::request::FRONT_PROXY_USER;
use kagero_trust::{
    Authorities, CertificateUsage, ChainAndKey, ClusterSecret, LeafSpec, Realm, TokenKeys,
    certificate_pem,
};

use super::entropy::Entropy;
use super::network::Network;

/// How long the client certificate for extension API servers is used before it is renewed.
const CERTIFICATE_RENEW_INTERVAL: Duration = Duration::from_secs(86_400);
/// The certificate's validity period, as `[time before its creation, time after its creation]`. The margins allow for
/// clock differences.
const CERTIFICATE_VALIDITY: [Duration; 2] =
    [CERTIFICATE_RENEW_INTERVAL, Duration::from_secs(7 * 86_400)];

/// Derives keys from the secret that the node's connections use, and caches them.
#[derive(Clone)]
pub struct Signer {
    network: Rc<dyn Network>,
    cached_keys: Rc<RefCell<Option<CachedKeys>>>,
    cached_certificate: Rc<RefCell<Option<CachedCertificate>>>,
    /// The CA certificates in PEM, and the secret that they were derived from.
    cached_authorities: Rc<RefCell<Option<(ClusterSecret, String)>>>,
}

/// The client certificate for extension API servers, with the secret that it was derived from and its creation time.
type CachedCertificate = (ClusterSecret, SystemTime, Rc<ChainAndKey>);

/// Cached keys, and the secret that they were derived from.
type CachedKeys = (ClusterSecret, Rc<TokenKeys>);

impl Signer {
    /// Creates a signer that gets the cluster's secret from `network`.
    pub fn new(network: Rc<dyn Network>) -> Self {
        Self {
            network,
            cached_keys: Rc::default(),
            cached_certificate: Rc::default(),
            cached_authorities: Rc::default(),
        }
    }

    /// Whether this node is a worker: a node that only runs pods and does not have the cluster's keys.
    pub fn is_worker(&self) -> bool {
        self.network.is_worker()
    }

    /// The token keys; `None` if the cluster has no secret, or if this node is a worker.
    pub fn keys(&self) -> Option<Rc<TokenKeys>> {
        let secret = self.network.secret()?;
        let mut cached_keys = self.cached_keys.borrow_mut();
        match &*cached_keys {
            Some((cached_secret, keys)) if *cached_secret == secret => Some(keys.clone()),
            _ => {
                let keys = Rc::new(TokenKeys::new(&secret));
                *cached_keys = Some((secret, keys.clone()));
                Some(keys)
            }
        }
    }

    /// The fingerprint of the secret that new tokens are signed with. Tokens that were signed with an older secret
    /// become invalid when that secret is removed.
    pub fn fingerprint(&self) -> Option<String> {
        self.network.fingerprint()
    }

    /// Signs a token for each pair of a name and JWT claims, and returns the tokens by name. Returns `None` if this
    /// node has no keys.
    pub fn sign(&self, claims: Vec<(String, Claims)>) -> Option<BTreeMap<String, String>> {
        let keys = self.keys()?;
        let sign = |(name, claims)| {
            let text = serde_json::to_vec(&claims).expect("claims serialise into memory");
            (name, keys.sign(&text))
        };
        Some(claims.into_iter().map(sign).collect())
    }

    /// The client certificate that this node presents when it forwards requests to extension API servers. Because of
    /// this certificate, those servers trust the user name in the forwarded request. Returns `None` if the cluster has
    /// no secret.
    ///
    /// # Errors
    /// Fails if the certificate cannot be issued.
    pub fn front_proxy_certificate(
        &self,
        now: SystemTime,
        entropy: &Entropy,
    ) -> io::Result<Option<Rc<ChainAndKey>>> {
        let Some(secret) = self.network.secret() else {
            return Ok(None);
        };
        if let Some((cached_secret, issued_at, certificate)) = &*self.cached_certificate.borrow()
            && *cached_secret == secret
            && now
                .duration_since(*issued_at)
                .is_ok_and(|age| age < CERTIFICATE_RENEW_INTERVAL)
        {
            return Ok(Some(certificate.clone()));
        }
        let [before, after] = CERTIFICATE_VALIDITY;
        let leaf = LeafSpec {
            user: FRONT_PROXY_USER,
            groups: &[],
            names: &[],
            addresses: &[],
            usage: CertificateUsage::Client,
            validity_period: Some((now - before, now + after)),
        };
        let certificate = Authorities::new(&secret, Realm::Api).issue(&leaf, entropy.bytes());
        let certificate = Rc::new(certificate.map_err(io::Error::other)?);
        *self.cached_certificate.borrow_mut() = Some((secret, now, certificate.clone()));
        Ok(Some(certificate))
    }

    /// The CA certificates, in PEM, that clients in pods use to verify the API server; `None` if the cluster has no
    /// secret.
    pub fn authorities(&self) -> Option<String> {
        let secret = self.network.secret()?;
        let mut cached = self.cached_authorities.borrow_mut();
        cached.take_if(|(cached_secret, _)| *cached_secret != secret);
        let (_, pem) = cached.get_or_insert_with(|| {
            let authorities = Authorities::new(&secret, Realm::Api);
            (secret, authorities.roots().map(certificate_pem).collect())
        });
        Some(pem.clone())
    }
}
