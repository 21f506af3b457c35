//! [`Signer`]: the keys with which this node signs and checks tokens. They are computed from the cluster's secret, and
//! change with it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use kagero_trust::{
    Authorities, ClusterSecret, Leaf, Pair, Realm, TokenKeys, Uses, certificate_pem,
};

use super::entropy::Entropy;
use super::network::Network;
use crate::resource::account_token::Claims;
use crate::resource::request::FRONT_PROXY;

/// How long the client certificate for extension API servers is used, and its validity before and after its creation.
/// The margins allow for clock differences.
const PROOF_USED: Duration = Duration::from_secs(86_400);
const PROOF_VALID: [Duration; 2] = [PROOF_USED, Duration::from_secs(7 * 86_400)];

/// Derives keys from the secret that the node's connections use, and caches them.
#[derive(Clone)]
pub struct Signer {
    network: Rc<dyn Network>,
    made: Rc<RefCell<Option<CachedKeys>>>,
    proof: Rc<RefCell<Option<Proof>>>,
    authorities: Rc<RefCell<Option<(ClusterSecret, String)>>>,
}

/// The client certificate for extension API servers, with its secret and the time of its creation.
type Proof = (ClusterSecret, SystemTime, Rc<Pair>);

/// Cached keys, and the secret that they were derived from.
type CachedKeys = (ClusterSecret, Rc<TokenKeys>);

impl Signer {
    /// Signs with the secret of this network.
    pub fn new(network: Rc<dyn Network>) -> Self {
        Self {
            network,
            made: Rc::default(),
            proof: Rc::default(),
            authorities: Rc::default(),
        }
    }

    /// Whether this node is a worker, which does not have the cluster's keys.
    pub fn is_worker(&self) -> bool {
        self.network.is_worker()
    }

    /// The keys; `None` if the cluster has no secret, or if this node does not have it.
    pub fn keys(&self) -> Option<Rc<TokenKeys>> {
        let secret = self.network.secret()?;
        let mut made = self.made.borrow_mut();
        match &*made {
            Some((known, keys)) if *known == secret => Some(keys.clone()),
            _ => {
                let keys = Rc::new(TokenKeys::new(&secret));
                *made = Some((secret, keys.clone()));
                Some(keys)
            }
        }
    }

    /// The fingerprint of the secret that signs now. Tokens of an older secret become invalid when that secret is
    /// removed.
    pub fn fingerprint(&self) -> Option<String> {
        self.network.fingerprint()
    }

    /// Signs a token for each set of claims; `None` without keys.
    pub fn sign(&self, claims: Vec<(String, Claims)>) -> Option<BTreeMap<String, String>> {
        let keys = self.keys()?;
        let sign = |(key, claims)| {
            let text = serde_json::to_vec(&claims).expect("claims serialise into memory");
            (key, keys.sign(&text))
        };
        Some(claims.into_iter().map(sign).collect())
    }

    /// The client certificate that allows this API to name users to extension API servers; `None` if the cluster has no
    /// secret.
    ///
    /// # Errors
    /// The certificate cannot be made.
    pub fn proof(&self, now: SystemTime, entropy: &Entropy) -> io::Result<Option<Rc<Pair>>> {
        let Some(secret) = self.network.secret() else {
            return Ok(None);
        };
        if let Some((known, made, pair)) = &*self.proof.borrow()
            && *known == secret
            && now.duration_since(*made).is_ok_and(|age| age < PROOF_USED)
        {
            return Ok(Some(pair.clone()));
        }
        let [before, after] = PROOF_VALID;
        let leaf = Leaf {
            user: FRONT_PROXY,
            groups: &[],
            names: &[],
            addresses: &[],
            uses: Uses::Client,
            valid: Some((now - before, now + after)),
        };
        let pair = Authorities::new(&secret, Realm::Api).issue(&leaf, entropy.bytes());
        let pair = Rc::new(pair.map_err(io::Error::other)?);
        *self.proof.borrow_mut() = Some((secret, now, pair.clone()));
        Ok(Some(pair))
    }

    /// The authorities of the API's certificates in PEM, for clients in pods; `None` if the cluster has no secret.
    pub fn authorities(&self) -> Option<String> {
        let secret = self.network.secret()?;
        let mut made = self.authorities.borrow_mut();
        made.take_if(|(known, _)| *known != secret);
        let (_, pem) = made.get_or_insert_with(|| {
            let authorities = Authorities::new(&secret, Realm::Api);
            (secret, authorities.roots().map(certificate_pem).collect())
        });
        Some(pem.clone())
    }
}
