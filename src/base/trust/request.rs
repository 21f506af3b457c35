//! [`CertificateRequest`]: a certificate signing request (PKCS #10).

use ring::signature::{self, UnparsedPublicKey, VerificationAlgorithm};
use x509_cert::SubjectPublicKeyInfo;
use x509_cert::der::asn1::ObjectIdentifier;
use x509_cert::der::{Decode, DecodePem, Encode};
use x509_cert::request::CertReq;

use crate::subject::{COMMON_NAME, ORGANISATION, attribute_values};

/// A request whose signature was verified, so its author holds the private key.
#[derive(Clone, Debug)]
pub struct CertificateRequest {
    /// The user's name, from the request's common name.
    pub user: String,
    /// The user's groups, from the request's organisations.
    pub groups: Vec<String>,
    pub(crate) key: SubjectPublicKeyInfo,
}

/// Why a certificate request is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The request cannot be parsed.
    #[error("the request is not a PKCS #10 request in PEM")]
    Unreadable,
    /// The type of the key or of the signature is not supported.
    #[error(
        "the request's key must be RSA with 2048 bits or more, ECDSA P-256, ECDSA P-384 or Ed25519"
    )]
    Key,
    /// The signature does not match the public key in the request.
    #[error("the request was not signed with its own key")]
    Signature,
}

impl CertificateRequest {
    /// Reads a request in PEM and checks its signature.
    pub fn parse(pem: &[u8]) -> Result<Self, RequestError> {
        let request = CertReq::from_pem(pem).map_err(|_| RequestError::Unreadable)?;
        Self::verify(request)
    }

    /// Whether `der` is a *stub*: a request that was signed with its own key, and has no subject and no attributes. A
    /// stub only proves possession of the key.
    pub fn is_stub(der: &[u8]) -> bool {
        CertReq::from_der(der).is_ok_and(|request| {
            let info = &request.info;
            info.subject.is_empty() && info.attributes.is_empty() && Self::verify(request).is_ok()
        })
    }

    fn verify(request: CertReq) -> Result<Self, RequestError> {
        let signed_bytes = request
            .info
            .to_der()
            .map_err(|_| RequestError::Unreadable)?;
        let (key, signature_bytes) = (&request.info.public_key, &request.signature);
        let (Some(key_bytes), Some(signature_bytes)) = (
            key.subject_public_key.as_bytes(),
            signature_bytes.as_bytes(),
        ) else {
            return Err(RequestError::Unreadable);
        };
        let curve = key.algorithm.parameters.as_ref();
        let curve = curve.and_then(|curve| curve.decode_as::<ObjectIdentifier>().ok());
        let curve = curve.as_ref().map(ToString::to_string);
        let verifier = find_verifier(&request.algorithm.oid.to_string(), curve.as_deref());
        let verifier = verifier.ok_or(RequestError::Key)?;
        let verification =
            UnparsedPublicKey::new(verifier, key_bytes).verify(&signed_bytes, signature_bytes);
        verification.map_err(|_| RequestError::Signature)?;
        let subject = &request.info.subject;
        Ok(Self {
            user: attribute_values(subject, COMMON_NAME)
                .pop()
                .unwrap_or_default(),
            groups: attribute_values(subject, ORGANISATION),
            key: request.info.public_key,
        })
    }
}

/// Chooses the verification algorithm from the signature's algorithm (`oid`) and the key's curve.
fn find_verifier(oid: &str, curve: Option<&str>) -> Option<&'static dyn VerificationAlgorithm> {
    const P256: &str = "1.2.840.10045.3.1.7";
    const P384: &str = "1.3.132.0.34";
    const ECDSA_SHA256: &str = "1.2.840.10045.4.3.2";
    const ECDSA_SHA384: &str = "1.2.840.10045.4.3.3";
    Some(match (oid, curve) {
        (ECDSA_SHA256, Some(P256)) => &signature::ECDSA_P256_SHA256_ASN1,
        (ECDSA_SHA384, Some(P256)) => &signature::ECDSA_P256_SHA384_ASN1,
        (ECDSA_SHA256, Some(P384)) => &signature::ECDSA_P384_SHA256_ASN1,
        (ECDSA_SHA384, Some(P384)) => &signature::ECDSA_P384_SHA384_ASN1,
        ("1.2.840.113549.1.1.11", _) => &signature::RSA_PKCS1_2048_8192_SHA256,
        ("1.2.840.113549.1.1.12", _) => &signature::RSA_PKCS1_2048_8192_SHA384,
        ("1.2.840.113549.1.1.13", _) => &signature::RSA_PKCS1_2048_8192_SHA512,
        ("1.3.101.112", _) => &signature::ED25519,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use super::*;
    use crate::{Authorities, ClusterSecret, Realm};

    /// Generated with `openssl req -new -newkey KIND -nodes -keyout /dev/null -subj "/O=dev/O=ops/CN=alice"`
    const SAMPLE_REQUESTS: [&str; 4] = [
        include_str!("testdata/p256.csr"),
        include_str!("testdata/p384.csr"),
        include_str!("testdata/rsa.csr"),
        include_str!("testdata/ed25519.csr"),
    ];

    #[test]
    fn a_certificate_issued_for_a_valid_request_is_accepted_by_the_api() {
        let secret = ClusterSecret::parse("one 0123456789abcdefghijklmnopqrstuv").unwrap();
        let authorities = Authorities::new(&secret, Realm::Api);
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_809_302_400);
        for pem in SAMPLE_REQUESTS {
            let request = CertificateRequest::parse(pem.as_bytes()).unwrap();
            let validity_period = (now, now + Duration::from_secs(60));
            let chain = authorities
                .issue_for_request(&request, validity_period, [1; 32])
                .unwrap();
            let verification = authorities.verify_client(&chain[0], now);
            assert_eq!(
                (verification.user.as_str(), verification.problem),
                ("alice", None)
            );
            assert_eq!(verification.groups, ["dev", "ops"]);
        }
    }

    #[test]
    fn a_request_with_a_wrong_signature_is_refused() {
        let error_of = |pem: &str| CertificateRequest::parse(pem.as_bytes()).unwrap_err();
        assert_eq!(error_of("no request"), RequestError::Unreadable);
        // Change one letter of the signature, which is at the end of the request.
        let mut lines: Vec<String> = SAMPLE_REQUESTS[2].lines().map(str::to_owned).collect();
        let signature_line = lines.len() - 3;
        let other_letter = if lines[signature_line].starts_with('A') {
            "B"
        } else {
            "A"
        };
        lines[signature_line].replace_range(..1, other_letter);
        assert_eq!(error_of(&lines.join("\n")), RequestError::Signature);
    }
}
