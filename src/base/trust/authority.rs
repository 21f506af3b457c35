//! [`Authorities`]: the certificate authorities of a cluster. Each [`Realm`] (API, members, workers) has its own
//! authority, so that a user's certificate is never accepted on a connection between members. All authorities are
//! derived from the cluster's secret. Members are the nodes that have this secret; workers do not have it.

use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use p256::SecretKey;
use p256::ecdsa::{DerSignature, SigningKey, VerifyingKey};
use p256::pkcs8::EncodePrivateKey;
use x509_cert::SubjectPublicKeyInfo;
use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::builder::profile::BuilderProfile;
use x509_cert::builder::{self, Builder, CertificateBuilder};
use x509_cert::certificate::TbsCertificate;
use x509_cert::der::asn1::{Any, Ia5String, ObjectIdentifier};
use x509_cert::der::{self, Decode, Encode, Tag};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{
    AuthorityKeyIdentifier, BasicConstraints, ExtendedKeyUsage, KeyUsage, KeyUsages,
    SubjectAltName, SubjectKeyIdentifier,
};
use x509_cert::ext::{Extension, ToExtension};
use x509_cert::name::{Name, RdnSequence, RelativeDistinguishedName};
use x509_cert::serial_number::SerialNumber;
use x509_cert::spki::SubjectPublicKeyInfoRef;
use x509_cert::time::{Time, Validity};

use crate::request::CertificateRequest;
use crate::secret::{ClusterSecret, derive, fingerprint};
use crate::subject::{COMMON_NAME, ORGANISATION};

const SERVER_AUTH: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.3.1");
pub(crate) const CLIENT_AUTH: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.3.2");

/// The serial number of an authority's self-signed certificate.
const ROOT_SERIAL: u32 = 1;
/// The serial number of the certificate that an old authority issues for the new one.
const CROSS_SERIAL: u32 = 2;

/// The validity period of authorities, and of certificates that should never expire: from 2020 to 2120. Both values are
/// times since 1970.
const UNLIMITED_VALIDITY: [Duration; 2] = [
    Duration::from_secs(1_577_836_800),
    Duration::from_secs(4_733_510_400),
];

/// The kind of connections for which a certificate authority issues certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Realm {
    /// The API: its servers and its users.
    Api,
    /// Connections between members.
    Members,
    /// Connections from workers (nodes without the secret) to members.
    Workers,
}

impl Realm {
    /// Returns two strings. The *purpose* is the label with which the authority's key is derived from the secret. The
    /// *prefix* begins the authority's name.
    pub(crate) fn purpose_and_prefix(self) -> (&'static str, &'static str) {
        match self {
            Self::Api => ("certificate authority", "kagero"),
            Self::Members => ("members' certificate authority", "kagero-members"),
            Self::Workers => ("workers' certificate authority", "kagero-workers"),
        }
    }
}

/// How a certificate may be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertificateUsage {
    /// As a client certificate, by a user.
    Client,
    /// As a server certificate, by the API server.
    Server,
    /// As both a client and a server certificate, by a node that communicates with other nodes.
    Both,
}

/// The content of a leaf certificate that is to be issued. A leaf belongs to a user or a server, not to an authority.
#[derive(Clone, Debug)]
pub struct LeafSpec<'a> {
    /// Common name: the user.
    pub user: &'a str,
    /// Organisations: the user's groups.
    pub groups: &'a [String],
    /// Host names of a server.
    pub names: &'a [String],
    /// Addresses of a server.
    pub addresses: &'a [IpAddr],
    /// How the certificate may be used.
    pub usage: CertificateUsage,
    /// The start and the end of the validity; `None` if the certificate should never expire.
    pub validity_period: Option<(SystemTime, SystemTime)>,
}

/// A certificate and its private key, all in DER.
#[derive(Clone, PartialEq, Eq)]
pub struct ChainAndKey {
    /// The certificate. While the secret is being replaced, an intermediate certificate follows, which links the new
    /// authority to the old authority.
    pub chain: Vec<Vec<u8>>,
    /// The key as PKCS #8.
    pub key: Vec<u8>,
}

/// The certificate authority that is derived from one secret for one realm.
pub(crate) struct Authority {
    pub(crate) name: Name,
    pub(crate) fingerprint: String,
    pub(crate) key: SigningKey,
    certificate: Vec<u8>,
}

/// The authorities of a realm: one, or two while the secret is being replaced.
pub struct Authorities {
    /// The newest authority signs all new certificates.
    pub(crate) newest_first: Vec<Authority>,
    /// A certificate for the new authority, signed by the old authority. Clients that trust only the old authority need
    /// it.
    cross_certificate: Option<Vec<u8>>,
}

impl Authorities {
    /// Derives the authorities from the secret. Equal secrets give equal authorities.
    pub fn new(secret: &ClusterSecret, realm: Realm) -> Self {
        let newest_first: Vec<_> = secret
            .all()
            .map(|secret| Authority::new(secret, realm))
            .collect();
        let cross_certificate = match &newest_first[..] {
            [newest, older, ..] => Some(older.cross_sign(newest)),
            _ => None,
        };
        Self {
            newest_first,
            cross_certificate,
        }
    }

    /// The certificates to trust, in DER, the newest first.
    pub fn roots(&self) -> impl Iterator<Item = &[u8]> {
        self.newest_first
            .iter()
            .map(|authority| &*authority.certificate)
    }

    /// The fingerprint of the newest authority's secret.
    pub fn fingerprint(&self) -> &str {
        &self.newest_first[0].fingerprint
    }

    /// Issues a certificate with a new key. `entropy` must be fresh, secret random bytes.
    pub fn issue(&self, leaf: &LeafSpec<'_>, entropy: [u8; 32]) -> Result<ChainAndKey, der::Error> {
        let key = secret_key(&entropy, "key");
        let public_key = public_key_info(SigningKey::from(&key).verifying_key());
        Ok(ChainAndKey {
            chain: self.certify(leaf, public_key, entropy)?,
            key: pkcs8(&key),
        })
    }

    /// Issues a certificate for an existing public key, and returns the chain. `entropy` must be fresh random bytes.
    pub(crate) fn certify(
        &self,
        leaf: &LeafSpec<'_>,
        key: SubjectPublicKeyInfo,
        entropy: [u8; 32],
    ) -> Result<Vec<Vec<u8>>, der::Error> {
        let profile = Profile {
            issuer: self.newest_first[0].name.clone(),
            subject: subject(leaf.user, leaf.groups)?,
            kind: CertificateKind::Leaf {
                names: general_names(leaf)?,
                usage: leaf.usage,
            },
        };
        let [from, until] = match leaf.validity_period {
            Some((from, until)) => [Time::try_from(from)?, Time::try_from(until)?],
            None => unlimited_validity(),
        };
        let validity = Validity::new(from, until);
        let serial = SerialNumber::new(&derive(&entropy, "serial number")[..16])?;
        let signer = &self.newest_first[0].key;
        let certificate = sign(profile, serial, validity, key, signer);
        let chain = std::iter::once(certificate).chain(self.cross_certificate.clone());
        Ok(chain.collect())
    }

    /// Issues a certificate for a user's signing request, and returns the chain (see [`ChainAndKey::chain`]).
    pub fn issue_for_request(
        &self,
        request: &CertificateRequest,
        validity_period: (SystemTime, SystemTime),
        entropy: [u8; 32],
    ) -> Result<Vec<Vec<u8>>, der::Error> {
        let leaf = LeafSpec {
            user: &request.user,
            groups: &request.groups,
            names: &[],
            addresses: &[],
            usage: CertificateUsage::Client,
            validity_period: Some(validity_period),
        };
        self.certify(&leaf, request.key.clone(), entropy)
    }
}

impl Authority {
    fn new(secret: &[u8], realm: Realm) -> Self {
        let (purpose, prefix) = realm.purpose_and_prefix();
        let key = SigningKey::from(&secret_key(secret, purpose));
        let fingerprint = fingerprint(secret);
        // The authorities of two secrets need different names, because Go and OpenSSL look up issuers by name first.
        let name = subject(&format!("{prefix}-{fingerprint}"), &[])
            .expect("the authority's name is valid");
        let certificate = authority_certificate(&name, &name, ROOT_SERIAL, &key, &key);
        Self {
            name,
            fingerprint,
            key,
            certificate,
        }
    }

    /// Issues a certificate for the `newer` authority, signed by this authority.
    fn cross_sign(&self, newer: &Self) -> Vec<u8> {
        authority_certificate(&self.name, &newer.name, CROSS_SERIAL, &newer.key, &self.key)
    }
}

/// Builds the certificate of the authority that has `key`, and signs it with `signer`.
fn authority_certificate(
    issuer: &Name,
    subject: &Name,
    serial: u32,
    key: &SigningKey,
    signer: &SigningKey,
) -> Vec<u8> {
    let profile = Profile {
        issuer: issuer.clone(),
        subject: subject.clone(),
        kind: CertificateKind::Authority,
    };
    let [from, until] = unlimited_validity();
    sign(
        profile,
        serial.into(),
        Validity::new(from, until),
        public_key_info(key.verifying_key()),
        signer,
    )
}

fn unlimited_validity() -> [Time; 2] {
    UNLIMITED_VALIDITY.map(|since_unix_epoch| {
        let time = Time::try_from(SystemTime::UNIX_EPOCH + since_unix_epoch);
        time.expect("X.509 can represent 2020 and 2120")
    })
}

/// Signs deterministically (RFC 6979), so that equal secrets give equal certificates.
fn sign(
    profile: Profile,
    serial: SerialNumber,
    validity: Validity,
    key: SubjectPublicKeyInfo,
    signer: &SigningKey,
) -> Vec<u8> {
    let certificate = CertificateBuilder::new(profile, serial, validity, key)
        .and_then(|builder| builder.build::<_, DerSignature>(signer));
    let certificate = certificate.expect("all parts of the certificate were validated before");
    certificate
        .to_der()
        .expect("all parts of the certificate were validated before")
}

/// Converts a public key to the format used in certificates.
pub(crate) fn public_key_info(key: &VerifyingKey) -> SubjectPublicKeyInfo {
    let public = SubjectPublicKeyInfo::from_key(key);
    public.expect("a P-256 key can always be encoded")
}

/// Encodes a private key as PKCS #8, the format that the TLS library reads.
pub(crate) fn pkcs8(key: &SecretKey) -> Vec<u8> {
    let document = key
        .to_pkcs8_der()
        .expect("a P-256 key can always be encoded");
    document.as_bytes().to_vec()
}

/// Derives a P-256 key from secret bytes.
pub(crate) fn secret_key(bytes: &[u8], purpose: &str) -> SecretKey {
    // One in 2^32 derived values is not a valid P-256 key. In that case, the next value is tried.
    let mut keys = (0..u8::MAX).map(|number| derive(bytes, &format!("{purpose} {number}")));
    let key = keys.find_map(|key| SecretKey::from_slice(&key).ok());
    key.expect("one of 255 candidates is a valid key")
}

/// Builds a certificate's subject. Each group is a separate component. The groups come before the user, as in kubectl's
/// certificates.
fn subject(user: &str, groups: &[String]) -> Result<Name, der::Error> {
    let mut parts = RdnSequence::default();
    let groups = groups.iter().map(|group| (ORGANISATION, &**group));
    for (oid, text) in groups.chain([(COMMON_NAME, user)]) {
        let value = Any::new(Tag::Utf8String, text.as_bytes())?;
        let mut part = RelativeDistinguishedName::default();
        part.insert(AttributeTypeAndValue { oid, value })?;
        parts.push(part);
    }
    Name::from_der(&parts.to_der()?)
}

/// The host names and addresses for the extension `subjectAltName`.
fn general_names(leaf: &LeafSpec<'_>) -> Result<Vec<GeneralName>, der::Error> {
    let names = leaf.names.iter();
    let names = names.map(|name| Ok(GeneralName::DnsName(Ia5String::new(name)?)));
    let addresses = leaf.addresses.iter().map(|address| Ok((*address).into()));
    names.chain(addresses).collect()
}

enum CertificateKind {
    Authority,
    Leaf {
        names: Vec<GeneralName>,
        usage: CertificateUsage,
    },
}

/// Tells the certificate builder which names and extensions a certificate has.
struct Profile {
    issuer: Name,
    subject: Name,
    kind: CertificateKind,
}

impl BuilderProfile for Profile {
    fn get_issuer(&self, _subject: &Name) -> Name {
        self.issuer.clone()
    }

    fn get_subject(&self) -> Name {
        self.subject.clone()
    }

    /// The extensions that strict clients require (Python 3.13 and later needs both key identifiers).
    fn build_extensions(
        &self,
        own_key: SubjectPublicKeyInfoRef<'_>,
        issuer_key: SubjectPublicKeyInfoRef<'_>,
        _tbs: &TbsCertificate,
    ) -> builder::Result<Vec<Extension>> {
        let mut extensions = Vec::new();
        let subject = &self.subject;
        let mut add = |extension: Result<Extension, der::Error>| {
            extension.map(|extension| extensions.push(extension))
        };
        add((&SubjectKeyIdentifier::try_from(own_key)?).to_extension(subject, &[]))?;
        add((&AuthorityKeyIdentifier::try_from(issuer_key)?).to_extension(subject, &[]))?;
        match &self.kind {
            CertificateKind::Authority => {
                let constraints = BasicConstraints {
                    ca: true,
                    path_len_constraint: None,
                };
                add((&constraints).to_extension(subject, &[]))?;
                let key_usage = KeyUsage(KeyUsages::KeyCertSign.into());
                add((&key_usage).to_extension(subject, &[]))?;
            }
            CertificateKind::Leaf { names, usage } => {
                let key_usage = KeyUsage(KeyUsages::DigitalSignature.into());
                add((&key_usage).to_extension(subject, &[]))?;
                let purposes = match usage {
                    CertificateUsage::Client => vec![CLIENT_AUTH],
                    CertificateUsage::Server => vec![SERVER_AUTH],
                    CertificateUsage::Both => vec![CLIENT_AUTH, SERVER_AUTH],
                };
                add((&ExtendedKeyUsage(purposes)).to_extension(subject, &[]))?;
                if !names.is_empty() {
                    add((&SubjectAltName(names.clone())).to_extension(subject, &[]))?;
                }
            }
        }
        Ok(extensions)
    }
}
