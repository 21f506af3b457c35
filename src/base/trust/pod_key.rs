//! [`PodKey`]: a private key that a node generates for a pod, with a signed request that proves possession of the key.

use p256::ecdsa::signature::Signer;
use p256::ecdsa::{DerSignature, SigningKey};
use ring::rand::SecureRandom;
use ring::signature::{ECDSA_P384_SHA384_ASN1_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair};

use crate::authority::{pkcs8, secret_key};

// The DER tags of two ASN.1 types.
const SEQUENCE: u8 = 0x30;
const BIT_STRING: u8 = 0x03;
/// The encoded `AlgorithmIdentifier` contents for each type of key and signature (RFC 5480, 5758 and 8410).
const P256: &[u8] = b"\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07";
const P384: &[u8] = b"\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x05\x2b\x81\x04\x00\x22";
const ECDSA_SHA256: &[u8] = b"\x06\x08\x2a\x86\x48\xce\x3d\x04\x03\x02";
const ECDSA_SHA384: &[u8] = b"\x06\x08\x2a\x86\x48\xce\x3d\x04\x03\x03";
const ED25519: &[u8] = b"\x06\x03\x2b\x65\x70";
/// The PKCS #8 (version 1) prefix of an Ed25519 key; the key's 32 bytes follow. It is written by hand, because `ring`
/// writes version 2, which many programs cannot read.
const ED25519_PKCS8: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// A pod's key.
pub struct PodKey {
    /// The private key, as PKCS #8.
    pub key: Vec<u8>,
    /// A PKCS #10 request in DER that contains only the public key. Kubernetes calls it `stubPKCS10Request`.
    pub stub: Vec<u8>,
    public_key: Vec<u8>,
}

impl PodKey {
    /// Generates an ECDSA key on P-256. `entropy` must be fresh, secret random bytes.
    pub fn p256(entropy: [u8; 32]) -> Self {
        let key = secret_key(&entropy, "pod's key");
        let key_pair = SigningKey::from(&key);
        let compress = false;
        let public_key = key_pair.verifying_key().to_sec1_point(compress);
        let unsigned_request = encode_unsigned_request(P256, public_key.as_bytes());
        let signature: DerSignature = key_pair.sign(&unsigned_request);
        Self {
            key: pkcs8(&key),
            stub: signed_request(&unsigned_request, ECDSA_SHA256, signature.as_bytes()),
            public_key: public_key.as_bytes().to_vec(),
        }
    }

    /// Generates an Ed25519 key. `entropy` must be fresh, secret random bytes.
    pub fn ed25519(entropy: [u8; 32]) -> Self {
        let key_pair = Ed25519KeyPair::from_seed_unchecked(&entropy)
            .expect("any 32 bytes are a valid Ed25519 seed");
        let public_key = key_pair.public_key().as_ref().to_vec();
        let unsigned_request = encode_unsigned_request(ED25519, &public_key);
        Self {
            key: [ED25519_PKCS8, &entropy].concat(),
            stub: signed_request(
                &unsigned_request,
                ED25519,
                key_pair.sign(&unsigned_request).as_ref(),
            ),
            public_key,
        }
    }

    /// Generates an ECDSA key on P-384; `None` if that fails. For this curve, `ring` needs its own random generator
    /// instead of random bytes.
    pub fn p384(random: &dyn SecureRandom) -> Option<Self> {
        let algorithm = &ECDSA_P384_SHA384_ASN1_SIGNING;
        let key = EcdsaKeyPair::generate_pkcs8(algorithm, random).ok()?;
        let key_pair = EcdsaKeyPair::from_pkcs8(algorithm, key.as_ref(), random).ok()?;
        let public_key = key_pair.public_key().as_ref().to_vec();
        let unsigned_request = encode_unsigned_request(P384, &public_key);
        let signature = key_pair.sign(random, &unsigned_request).ok()?;
        Some(Self {
            key: key.as_ref().to_vec(),
            stub: signed_request(&unsigned_request, ECDSA_SHA384, signature.as_ref()),
            public_key,
        })
    }

    /// Whether a certificate in DER contains this public key. The check detects a mistake by the certificate's signer;
    /// it is not a security check.
    pub fn is_in_certificate(&self, certificate: &[u8]) -> bool {
        let mut parts = certificate.windows(self.public_key.len());
        parts.any(|part| part == self.public_key)
    }
}

/// Encodes the part of a request that the signature covers (RFC 2986, 4.1): version 0, an empty subject, the key, and
/// no attributes.
fn encode_unsigned_request(algorithm: &[u8], public_key: &[u8]) -> Vec<u8> {
    let algorithm = der_element(SEQUENCE, &[algorithm]);
    let key = der_element(
        SEQUENCE,
        &[&algorithm, &der_element(BIT_STRING, &[&[0], public_key])],
    );
    let (version_and_subject, no_attributes) = (b"\x02\x01\x00\x30\x00", b"\xa0\x00");
    der_element(SEQUENCE, &[version_and_subject, &key, no_attributes])
}

/// The complete request: `unsigned_request`, the signature's algorithm and the signature. A bit string begins with the
/// number of its unused bits, here 0.
fn signed_request(unsigned_request: &[u8], algorithm: &[u8], signature: &[u8]) -> Vec<u8> {
    let algorithm = der_element(SEQUENCE, &[algorithm]);
    der_element(
        SEQUENCE,
        &[
            unsigned_request,
            &algorithm,
            &der_element(BIT_STRING, &[&[0], signature]),
        ],
    )
}

/// Encodes one DER element: the tag, the length, and the concatenated `parts`.
fn der_element(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let length = u16::try_from(content.len()).expect("a request has only a few hundred bytes");
    // A length below 128 is one byte. A larger length is the byte 0x80 + N, followed by the length in N bytes.
    let tag_and_length = match length.to_be_bytes() {
        [0, low @ ..0x80] => vec![tag, low],
        [0, low] => vec![tag, 0x81, low],
        [high, low] => vec![tag, 0x82, high, low],
    };
    [tag_and_length, content].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CertificateRequest;

    #[test]
    fn each_type_of_key_signs_a_valid_request() {
        let p384 = PodKey::p384(&ring::rand::SystemRandom::new()).unwrap();
        for mut key in [PodKey::p256([1; 32]), PodKey::ed25519([1; 32]), p384] {
            assert!(CertificateRequest::is_stub(&key.stub) && key.is_in_certificate(&key.stub));
            *key.stub.last_mut().unwrap() ^= 1;
            assert!(!CertificateRequest::is_stub(&key.stub));
        }
    }

    #[test]
    fn a_request_with_a_subject_is_not_a_stub() {
        let pem = include_bytes!("testdata/p256.csr");
        let (_, der) = x509_cert::der::pem::decode_vec(pem).unwrap();
        assert!(!CertificateRequest::is_stub(&der));
    }

    #[test]
    fn equal_entropy_gives_equal_requests() {
        assert_eq!(PodKey::p256([1; 32]).stub, PodKey::p256([1; 32]).stub);
    }
}
