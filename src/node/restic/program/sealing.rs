//! [`Key`]: compresses and encrypts what a repository stores. See restic's `doc/design.rst`.

use std::io::Read;

use aes256ctr_poly1305aes::Aes256CtrPoly1305Aes;
use aes256ctr_poly1305aes::aead::Aead;
use ring::rand::{SystemRandom, generate};
use rustic_core::{FileType, Id};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::backend;
use crate::wire::Result;

const NONCE_BYTES: usize = 16;
/// What encryption adds: the nonce and the tag.
pub(crate) const SEAL_BYTES: u64 = 32;
/// The first byte of a file whose JSON is compressed.
const COMPRESSED: u8 = 2;
/// A full index has 8 MB.
const JSON_BYTES_MAX: u64 = 64 << 20;

#[derive(Clone)]
pub(crate) struct Key(Aes256CtrPoly1305Aes);

impl Key {
    /// Takes the three parts of a master key, which have 64 bytes together.
    pub(crate) fn new(parts: &[u8]) -> Self {
        Self(Aes256CtrPoly1305Aes::new(parts.into()))
    }

    pub(crate) fn seal(&self, plain: &[u8]) -> Vec<u8> {
        let nonce = generate(&SystemRandom::new()).expect("the kernel has random bytes");
        let nonce: [u8; NONCE_BYTES] = nonce.expose();
        let sealed = self.0.encrypt(nonce[..].into(), plain);
        [&nonce[..], &sealed.expect("a piece is short")].concat()
    }

    pub(crate) fn open(&self, sealed: &[u8]) -> Option<Vec<u8>> {
        let (nonce, rest) = sealed.split_at_checked(NONCE_BYTES)?;
        self.0.decrypt(nonce.into(), rest).ok()
    }

    /// Stores an index or a snapshot, and returns its id.
    pub(crate) fn write_file(&self, kind: FileType, content: &impl Serialize) -> Result<Id> {
        let json = serde_json::to_vec(content).expect("it has only texts and numbers");
        let mut plain = vec![COMPRESSED];
        plain.extend(zstd::bulk::compress(&json, 0)?);
        Ok(backend::write(kind, &self.seal(&plain)))
    }

    pub(crate) fn parse_file<T: DeserializeOwned>(&self, sealed: &[u8]) -> Option<T> {
        let mut json = self.open(sealed)?;
        if json.first() == Some(&COMPRESSED) {
            let compressed = std::mem::take(&mut json);
            let decoder = zstd::Decoder::with_buffer(&compressed[1..]).ok()?;
            decoder.take(JSON_BYTES_MAX).read_to_end(&mut json).ok()?;
        }
        serde_json::from_slice(&json).ok()
    }
}
