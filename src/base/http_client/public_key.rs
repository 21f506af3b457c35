//! [`PublicKey`]: finds the key in a certificate of any version (RFC 5280, 4.1). rustls reads only version 3, but
//! `openssl x509 -req` makes version 1.

use crate::tls_provider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, Error};

const BIT_STRING: u8 = 0x03;
const INTEGER: u8 = 0x02;
const SEQUENCE: u8 = 0x30;
const VERSION: u8 = 0xa0;

/// Like [`CertifiedKey::from_der`], but takes a certificate of any version.
pub fn certified_key(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<CertifiedKey, Error> {
    let key = tls_provider().key_provider.load_private_key(key)?;
    let certified = CertifiedKey::new(chain, key);
    let expected = PublicKey::of(certified.end_entity_cert()?)?.info;
    if certified
        .key
        .public_key()
        .is_some_and(|own| *own != *expected)
    {
        return Err(rustls::InconsistentKeys::KeyMismatch.into());
    }
    Ok(certified)
}

pub(crate) struct PublicKey<'a> {
    /// The whole `SubjectPublicKeyInfo`.
    pub(crate) info: &'a [u8],
    /// The content of its `AlgorithmIdentifier`.
    pub(crate) algorithm: &'a [u8],
    pub(crate) bits: &'a [u8],
}

impl<'a> PublicKey<'a> {
    pub(crate) fn of(certificate: &'a [u8]) -> Result<Self, Error> {
        Self::find(certificate).ok_or(CertificateError::BadEncoding.into())
    }

    fn find(certificate: &'a [u8]) -> Option<Self> {
        let (fields, _) = split(SEQUENCE, split(SEQUENCE, certificate)?.0)?;
        let mut fields = split(VERSION, fields).map_or(fields, |(_, rest)| rest);
        // The serial number, the signature's algorithm, the issuer, the validity and the subject.
        for tag in [INTEGER, SEQUENCE, SEQUENCE, SEQUENCE, SEQUENCE] {
            (_, fields) = split(tag, fields)?;
        }
        let (content, rest) = split(SEQUENCE, fields)?;
        let (algorithm, key) = split(SEQUENCE, content)?;
        Some(Self {
            info: &fields[..fields.len() - rest.len()],
            algorithm,
            bits: split(BIT_STRING, key)?.0.strip_prefix(&[0])?,
        })
    }
}

/// The content of the first DER element, which must have this tag and less than 64 KiB, and what follows the element.
fn split(tag: u8, der: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = match der.strip_prefix(&[tag])? {
        [low @ 0..=0x7f, rest @ ..] | [0x81, low, rest @ ..] => ([0, *low], rest),
        [0x82, high, low, rest @ ..] => ([*high, *low], rest),
        _ => return None,
    };
    rest.split_at_checked(u16::from_be_bytes(length).into())
}
