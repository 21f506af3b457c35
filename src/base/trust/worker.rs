//! Workers: nodes that run pods and do not have the cluster's secret.
//!
//! An operator gives workers a [`JoinToken`]. The token lists the names that the nodes may have, and is signed with a
//! key that is derived from the secret. Therefore tokens need not be stored, and they stay valid after the loss of all
//! machines.
//!
//! A worker sends its token to a member (a node that has the secret) and receives a [`WorkerCertificate`], which names
//! one node and expires soon. The worker generates its own private key and never sends that key anywhere.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use p256::ecdsa::{SigningKey, VerifyingKey};
use ring::hmac;
use serde::{Deserialize, Serialize};
use x509_cert::Certificate;
use x509_cert::der::Decode;

use crate::authority::{
    Authorities, CertificateUsage, LeafSpec, Realm, pkcs8, public_key_info, secret_key,
};
use crate::secret::ClusterSecret;
use crate::subject::{COMMON_NAME, ORGANISATION, attribute_values};

/// The prefix of every token, which makes the token recognisable. A token is `PREFIX.CLAIMS.SIGNATURE.AUTHORITY`, with
/// the last three parts in Base64. `CLAIMS` is a [`TokenScope`] as JSON, and `AUTHORITY` is the members' CA
/// certificate.
const TOKEN_PREFIX: &str = "kagero-join";
/// The maximum length of a token, in bytes. A typical token has 700 bytes.
const TOKEN_BYTES_MAX: usize = 16 << 10;
/// How long a worker's certificate is valid.
const CERTIFICATE_LIFETIME: Duration = Duration::from_hours(24);
/// A certificate's validity starts this long before it is issued, so that members with slow clocks accept it.
const CLOCK_SKEW: Duration = Duration::from_secs(3_600);
/// A worker's certificate stores its data in the organisation attributes (`O=`) of its subject. This is the prefix of
/// the attribute that names the token.
const TOKEN_ATTRIBUTE_PREFIX: &str = "token/";
/// The prefix of the attribute that distinguishes processes with the same node name.
const PROCESS_ATTRIBUTE_PREFIX: &str = "process/";
/// The prefix of an attribute that holds a node label.
const LABEL_ATTRIBUTE_PREFIX: &str = "label/";
/// In a token, this label value means that each node may choose its own value.
const ANY_VALUE: &str = "*";

/// A token with this label lets its workers serve Ingresses, and read the Secrets that Ingresses name. The permission
/// is a label because every version copies a token's labels into the certificate, and because operators can see it.
pub const INGRESS_LABEL: &str = "kagero.dev/ingress-keys";
/// The value of [`INGRESS_LABEL`].
const INGRESS_LABEL_VALUE: &str = "true";

/// What a token allows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenScope {
    /// The token's own name, by which it can be revoked.
    pub token: String,
    /// The names that nodes may have; `*` stands for any text.
    pub nodes: Vec<String>,
    /// The labels that the nodes get. If a value is `*`, each node may choose the value or omit the label.
    pub labels: BTreeMap<String, String>,
    /// The token's expiry, in seconds since 1970. After this time, no new node can join with the token.
    #[serde(rename = "ends", default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<u64>,
}

/// The name and labels that a joining node requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRequest {
    /// The node's name.
    pub node: String,
    /// The labels that the operator gave the node.
    pub labels: BTreeMap<String, String>,
}

/// A token as a worker sees it. The token contains a CA certificate, with which the worker authenticates the cluster.
/// The worker cannot verify the token's signature.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    /// The complete token.
    pub text: String,
    /// The CA certificate of the cluster's members, in DER.
    pub authority: Vec<u8>,
}

/// Why a text is not a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this is not a join token; `kagero token` makes one")]
pub struct TokenError;

/// Signs and verifies join tokens. It has one key, or two while the secret is being replaced.
pub struct JoinTokenIssuer {
    keys: Vec<hmac::Key>,
    secret: ClusterSecret,
}

/// The content of a worker's certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkerCertificate {
    /// The node's name.
    pub node: String,
    /// The name of the token with which the node joined.
    pub token: String,
    /// An id that distinguishes this process from others with the same node name. The id stays the same when the
    /// certificate is renewed.
    pub process: String,
    /// The node's labels, without the standard labels of every node.
    pub labels: BTreeMap<String, String>,
    /// The start of the certificate's validity.
    pub valid_from: SystemTime,
    /// The end of the certificate's validity.
    pub valid_until: SystemTime,
}

/// A worker's key pair. The private key never leaves the worker.
pub struct WorkerKey {
    /// The private key, as PKCS #8.
    pub private: Vec<u8>,
    /// The public key (SEC 1).
    pub public: Vec<u8>,
}

impl WorkerKey {
    /// Generates a key. `entropy` must be fresh, secret random bytes.
    pub fn new(entropy: [u8; 32]) -> Self {
        let key = secret_key(&entropy, "worker's key");
        let compress = false;
        let public = SigningKey::from(&key)
            .verifying_key()
            .to_sec1_point(compress);
        Self {
            public: public.as_bytes().to_vec(),
            private: pkcs8(&key),
        }
    }
}

impl JoinToken {
    /// Reads the text of a token's file.
    pub fn parse(text: &str) -> Result<Self, TokenError> {
        let text = text.trim_start_matches(crate::BYTE_ORDER_MARK).trim();
        let mut parts = text.rsplitn(4, '.');
        let authority = parts.next().and_then(|part| BASE64.decode(part).ok());
        let is_complete = parts.nth(1).is_some() && parts.next() == Some(TOKEN_PREFIX);
        let authority = authority.filter(|_| is_complete && text.len() <= TOKEN_BYTES_MAX);
        Ok(Self {
            authority: authority
                .filter(|der| Certificate::from_der(der).is_ok())
                .ok_or(TokenError)?,
            text: text.to_owned(),
        })
    }
}

impl JoinTokenIssuer {
    /// Derives the keys from the secret. Equal secrets give equal keys.
    pub fn new(secret: &ClusterSecret) -> Self {
        let keys = secret.derive_all("join tokens").into_iter();
        Self {
            keys: keys
                .map(|key| hmac::Key::new(hmac::HMAC_SHA256, &key))
                .collect(),
            secret: secret.clone(),
        }
    }

    /// Makes a signed token with this scope.
    pub fn sign(&self, scope: &TokenScope) -> String {
        let claims = serde_json::to_vec(scope).expect("`TokenScope` has only string keys");
        let claims = BASE64.encode(claims);
        let signature = BASE64.encode(hmac::sign(&self.keys[0], claims.as_bytes()));
        let members = Authorities::new(&self.secret, Realm::Members);
        let authority = members
            .roots()
            .next()
            .expect("there is always an authority");
        format!(
            "{TOKEN_PREFIX}.{claims}.{signature}.{}",
            BASE64.encode(authority)
        )
    }

    /// Verifies a token, and returns its scope; `None` if this cluster did not sign the token. Unauthenticated clients
    /// can trigger this check, so it is designed to take only microseconds.
    pub fn verify(&self, token: &str) -> Option<TokenScope> {
        if token.len() > TOKEN_BYTES_MAX {
            return None;
        }
        let mut parts = token.trim().split('.').skip(1);
        let (claims, signature) = (parts.next()?, BASE64.decode(parts.next()?).ok()?);
        let is_signed_with = |key| hmac::verify(key, claims.as_bytes(), &signature).is_ok();
        let is_verified = self.keys.iter().any(is_signed_with);
        let claims = is_verified.then(|| BASE64.decode(claims).ok()).flatten()?;
        serde_json::from_slice(&claims).ok()
    }

    /// Issues a certificate for a node's public key, and returns the certificate chain in DER. Refuses a requested name
    /// or label that `scope` does not permit. Labels with a fixed value are taken from `scope`. For a renewal,
    /// `process` is the process id in the old certificate; otherwise it is `None`.
    ///
    /// # Errors
    /// Returns the reason for the refusal, as a sentence without a full stop.
    pub fn certify(
        &self,
        (scope, request): (&TokenScope, &JoinRequest),
        (public_key, process): (&[u8], Option<&str>),
        now: SystemTime,
        entropy: [u8; 32],
    ) -> Result<Vec<Vec<u8>>, String> {
        let labels = scope.labels_for(request)?;
        let process = process.map_or_else(|| process_id(public_key), str::to_owned);
        let key = VerifyingKey::from_sec1_bytes(public_key);
        let key = key.map_err(|_| "this is not a public key".to_owned())?;
        let labels = labels
            .iter()
            .map(|(key, value)| format!("{LABEL_ATTRIBUTE_PREFIX}{key}={value}"));
        let token = format!("{TOKEN_ATTRIBUTE_PREFIX}{}", scope.token);
        let attributes = [token, format!("{PROCESS_ATTRIBUTE_PREFIX}{process}")];
        let attributes: Vec<_> = attributes.into_iter().chain(labels).collect();
        let leaf = LeafSpec {
            user: &request.node,
            groups: &attributes,
            names: &[],
            addresses: &[],
            usage: CertificateUsage::Both,
            validity_period: Some((now - CLOCK_SKEW, now + CERTIFICATE_LIFETIME)),
        };
        let authorities = Authorities::new(&self.secret, Realm::Workers);
        let certificate = authorities.certify(&leaf, public_key_info(&key), entropy);
        certificate.map_err(|error| format!("cannot encode the certificate: {error}"))
    }
}

impl TokenScope {
    /// Whether a node may have this name.
    pub fn allows_node(&self, node: &str) -> bool {
        self.nodes
            .iter()
            .any(|pattern| matches_pattern(pattern, node))
    }

    /// Lets the token's nodes serve Ingresses.
    pub fn allow_ingresses(&mut self) {
        let (key, value) = (INGRESS_LABEL.to_owned(), INGRESS_LABEL_VALUE.to_owned());
        self.labels.insert(key, value);
    }

    /// The labels that the joining node gets. Fails if the token does not allow the requested name or labels.
    fn labels_for(&self, request: &JoinRequest) -> Result<BTreeMap<String, String>, String> {
        if !self.allows_node(&request.node) {
            return Err(format!(
                "the token {:?} is for nodes {}, not for {:?}: give the node another --name, or make another token",
                self.token,
                self.nodes.join(", "),
                request.node
            ));
        }
        let fixed = self.labels.iter().filter(|(_, value)| *value != ANY_VALUE);
        let mut labels: BTreeMap<_, _> = fixed
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect();
        for (key, value) in &request.labels {
            match self.labels.get(key) {
                Some(allowed) if allowed == ANY_VALUE || allowed == value => {
                    labels.insert(key.clone(), value.clone());
                }
                _ => {
                    return Err(format!(
                        "the token {:?} does not allow the label {key}={value}: leave it out of --node-labels, or make a \
                         token with --labels {key}=*",
                        self.token
                    ));
                }
            }
        }
        Ok(labels)
    }
}

impl From<&WorkerCertificate> for TokenScope {
    /// A node that has a certificate may renew it with the same name and labels.
    fn from(certificate: &WorkerCertificate) -> Self {
        Self {
            token: certificate.token.clone(),
            nodes: vec![certificate.node.clone()],
            labels: certificate.labels.clone(),
            expires_at: None,
        }
    }
}

impl WorkerCertificate {
    /// Parses a worker's certificate. The signature is not verified here; TLS does that.
    pub fn parse(der: &[u8]) -> Option<Self> {
        let certificate = Certificate::from_der(der).ok()?;
        let subject = certificate.tbs_certificate().subject();
        let attributes = attribute_values(subject, ORGANISATION);
        let attributes_with_prefix = |prefix| {
            attributes
                .iter()
                .filter_map(move |attribute| attribute.strip_prefix(prefix))
        };
        let labels = attributes_with_prefix(LABEL_ATTRIBUTE_PREFIX)
            .filter_map(|label| label.split_once('='));
        let validity = certificate.tbs_certificate().validity();
        Some(Self {
            node: attribute_values(subject, COMMON_NAME).pop()?,
            token: attributes_with_prefix(TOKEN_ATTRIBUTE_PREFIX)
                .next()?
                .to_owned(),
            process: attributes_with_prefix(PROCESS_ATTRIBUTE_PREFIX)
                .next()
                .unwrap_or_default()
                .to_owned(),
            labels: labels
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .collect(),
            valid_from: validity.not_before.to_system_time(),
            valid_until: validity.not_after.to_system_time(),
        })
    }

    /// Whether the worker's token lets it serve Ingresses.
    pub fn may_serve_ingresses(&self) -> bool {
        self.labels.get(INGRESS_LABEL).map(String::as_str) == Some(INGRESS_LABEL_VALUE)
    }

    /// Whether the certificate is valid at the time `now`.
    pub fn is_valid(&self, now: SystemTime) -> bool {
        (self.valid_from..=self.valid_until).contains(&now)
    }
}

/// The process id for a worker's first certificate. The id is a hash of the worker's public key, so no other process
/// can get the same id.
fn process_id(key: &[u8]) -> String {
    BASE64.encode(ring::digest::digest(&ring::digest::SHA256, key))
}

/// Whether a text fits a pattern, in which `*` stands for any text.
fn matches_pattern(pattern: &str, text: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else {
        return pattern == text;
    };
    let Some(text) = text.strip_prefix(start) else {
        return false;
    };
    let mut split_points = text.char_indices().map(|(at, _)| at).chain([text.len()]);
    split_points.any(|at| matches_pattern(rest, &text[at..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(lines: &[&str]) -> ClusterSecret {
        let padded = |line: &&str| format!("{line} 0123456789abcdefghijklmnopqrstuv");
        ClusterSecret::parse(&lines.iter().map(padded).collect::<Vec<_>>().join("\n")).unwrap()
    }

    fn label_map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        let pairs = pairs.iter();
        pairs
            .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
            .collect()
    }

    fn spot_scope() -> TokenScope {
        TokenScope {
            token: "spot".to_owned(),
            nodes: vec!["spot-*".to_owned()],
            labels: label_map(&[("pool", "spot"), ("zone", "*")]),
            expires_at: Some(7),
        }
    }

    fn join_request(node: &str, labels: &[(&str, &str)]) -> JoinRequest {
        JoinRequest {
            node: node.to_owned(),
            labels: label_map(labels),
        }
    }

    #[test]
    fn a_token_is_valid_for_one_cluster_and_keeps_its_content() {
        let token = JoinTokenIssuer::new(&secret(&["old"])).sign(&spot_scope());
        for lines in [&["old"][..], &["new", "old"]] {
            assert_eq!(
                JoinTokenIssuer::new(&secret(lines)).verify(&token),
                Some(spot_scope())
            );
        }
        assert_eq!(JoinTokenIssuer::new(&secret(&["new"])).verify(&token), None);
        let parsed = JoinToken::parse(&format!("{token}\n")).unwrap();
        let members = Authorities::new(&secret(&["old"]), Realm::Members);
        assert!(members.roots().eq([&*parsed.authority]));
        let claims = BASE64.encode(
            serde_json::to_vec(&TokenScope {
                expires_at: None,
                ..spot_scope()
            })
            .unwrap(),
        );
        let parts: Vec<_> = token.split('.').collect();
        let forged = [parts[0], &claims, parts[2], parts[3]].join(".");
        assert_eq!(
            JoinTokenIssuer::new(&secret(&["old"])).verify(&forged),
            None
        );
        for malformed_token in ["", "a.b.c.d", "kagero-join.a.b", parts[0]] {
            assert!(
                JoinToken::parse(malformed_token).is_err(),
                "{malformed_token}"
            );
        }
    }

    #[test]
    fn a_certificate_contains_only_what_the_token_allows() {
        let issuer = JoinTokenIssuer::new(&secret(&["one"]));
        let key = WorkerKey::new([1; 32]);
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_800_000_000);
        let issue = |join_request: JoinRequest| {
            let chain = issuer.certify(
                (&spot_scope(), &join_request),
                (&key.public, None),
                now,
                [2; 32],
            )?;
            WorkerCertificate::parse(&chain[0]).ok_or_else(|| "unreadable".to_owned())
        };
        let worker_certificate = issue(join_request("spot-7", &[("zone", "a=b")])).unwrap();
        assert_eq!(
            (&*worker_certificate.node, &*worker_certificate.token),
            ("spot-7", "spot")
        );
        assert_eq!(
            worker_certificate.labels,
            label_map(&[("pool", "spot"), ("zone", "a=b")])
        );
        // The validity starts 1 hour (3,600 s) before `now` and lasts 25 hours (90,000 s).
        let [validity_start, just_after_issue, after_expiry] =
            [0, 3_601, 90_002].map(|s| now - CLOCK_SKEW + Duration::from_secs(s));
        assert!(
            !worker_certificate.is_valid(validity_start - CLOCK_SKEW)
                && worker_certificate.is_valid(just_after_issue)
                && !worker_certificate.is_valid(after_expiry)
        );
        let error_of = |node, labels: &[_]| issue(join_request(node, labels)).unwrap_err();
        assert!(error_of("n1", &[]).contains("spot-*"));
        assert!(error_of("spot-7", &[("pool", "db")]).contains("pool=db"));
        assert!(error_of("spot-7", &[("disk", "ssd")]).contains("--labels disk=*"));
        let certify = |key: &[u8], process| {
            issuer.certify(
                (&spot_scope(), &join_request("spot-7", &[])),
                (key, process),
                now,
                [2; 32],
            )
        };
        assert!(certify(b"key", None).is_err());
        let process_of = |key: &WorkerKey, old_process| {
            let chain = certify(&key.public, old_process).unwrap();
            WorkerCertificate::parse(&chain[0]).unwrap().process
        };
        let other_key = WorkerKey::new([3; 32]);
        assert_eq!(process_of(&key, None), worker_certificate.process);
        assert_ne!(process_of(&other_key, None), worker_certificate.process);
        assert_eq!(
            process_of(&other_key, Some(&worker_certificate.process)),
            worker_certificate.process,
            "a renewal should keep the process id"
        );
    }

    #[test]
    fn only_the_token_decides_whether_a_worker_serves_ingresses() {
        let issuer = JoinTokenIssuer::new(&secret(&["one"]));
        let key = WorkerKey::new([1; 32]);
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_800_000_000);
        let issue = |scope: &TokenScope, labels: &[_]| {
            let request = join_request("spot-7", labels);
            let chain = issuer.certify((scope, &request), (&key.public, None), now, [2; 32]);
            WorkerCertificate::parse(&chain.ok()?[0])
        };
        let mut scope = spot_scope();
        assert!(!issue(&scope, &[]).unwrap().may_serve_ingresses());
        assert_eq!(issue(&scope, &[(INGRESS_LABEL, "true")]), None);
        scope.allow_ingresses();
        let first = issue(&scope, &[]).unwrap();
        let renewed = issue(&TokenScope::from(&first), &[]).unwrap();
        assert!(first.may_serve_ingresses() && renewed.may_serve_ingresses());
    }

    #[test]
    fn a_star_in_a_pattern_matches_any_text() {
        for (pattern, text) in [("a", "a"), ("a-*", "a-"), ("*", ""), ("a*c*e", "abcde")] {
            assert!(matches_pattern(pattern, text), "{pattern} {text}");
        }
        for (pattern, text) in [("a", "ab"), ("a-*", "a"), ("*b", "bc"), ("a*c*e", "abde")] {
            assert!(!matches_pattern(pattern, text), "{pattern} {text}");
        }
    }
}
