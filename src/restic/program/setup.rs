//! The key and the settings of a repository.
//!
//! The master key is computed from the password. So two nodes that create a repository at once agree on it, and a cut
//! between the key file and `config` does no harm. Only `restic` needs the key file.

use std::sync::Arc;

use aes256ctr_poly1305aes::Aes256CtrPoly1305Aes;
use aes256ctr_poly1305aes::aead::Aead;
use ring::hmac;
use rustic_core::repofile::{KeyFile, MasterKey};
use rustic_core::{
    ConfigOptions, Credentials, FileType, Id, KeyOptions, OpenStatus, Repository,
    RepositoryBackends, RepositoryOptions, WriteBackend,
};

use crate::backend::{self, Backend, TREE_PACK_BYTES};
use crate::wire::{Result, Trouble};

/// The smallest chunk of a file, which is also that of a run of zeros. The average is twice as much: a sixth of restic's,
/// for less memory, and less upload after scattered writes.
pub(crate) const CHUNK_BYTES_MIN: u64 = 128 << 10;
const CHUNK_BYTES_MAX: u64 = 512 << 10;
/// A pack is closed at this size. About ten are in memory at once.
const PACK_BYTES: u64 = 3 << 20;
/// scrypt's cost. The default takes 128 MB to slow down guessing, which is futile with 256 random bits anyway.
const SCRYPT_N: u32 = 16;

fn derive(password: &str, purpose: &str) -> Vec<u8> {
    let key = hmac::Key::new(hmac::HMAC_SHA512, password.as_bytes());
    hmac::sign(&key, purpose.as_bytes()).as_ref().to_vec()
}

fn master_key(password: &str) -> MasterKey {
    let mut key = MasterKey::new();
    key.encrypt = derive(password, "kagero restic master key");
    key.mac.r = key.encrypt.split_off(48);
    key.mac.k = key.encrypt.split_off(32);
    key
}

/// See "Keys, Encryption and MAC" in restic's `doc/design.rst`.
fn key_file(password: &str) -> Result<Vec<u8>> {
    let random = || derive(&Id::random().to_hex(), "");
    let mut file = KeyFile {
        hostname: None,
        username: None,
        created: None,
        kdf: "scrypt".to_owned(),
        n: SCRYPT_N,
        r: 8,
        p: 1,
        data: random()[..16].to_vec(), // the nonce
        salt: random(),
    };
    let key = <[_; 3]>::from(file.kdf_key(&password)?.to_keys()).concat();
    let plain = serde_json::to_vec(&master_key(password)).expect("it has only texts");
    let sealed =
        Aes256CtrPoly1305Aes::new(key[..].into()).encrypt(file.data[..].into(), &plain[..]);
    file.data.extend(sealed.expect("it is short"));
    Ok(serde_json::to_vec(&file).expect("it has only texts and numbers"))
}

fn closed() -> Result<Repository<()>> {
    let backends = RepositoryBackends::new(Arc::new(Backend), None);
    Ok(Repository::new(
        &RepositoryOptions::default().no_cache(true),
        &backends,
    )?)
}

pub(crate) fn exists() -> Result<bool> {
    Ok(closed()?.config_id()?.is_some())
}

/// Writes the key file and `config`, unless they exist.
pub(crate) fn create(password: &str) -> Result<()> {
    if backend::list(FileType::Key).is_empty() {
        let file = key_file(password)?;
        Backend.write_bytes(FileType::Key, &backend::hash(&file), false, file.into())?;
    }
    if exists()? {
        return Ok(());
    }
    let size = |bytes: u64| Some(bytes.to_string().parse().expect("a number is a size"));
    let mut config = ConfigOptions::default();
    config.set_chunk_size = size(CHUNK_BYTES_MIN);
    config.set_chunk_min_size = size(CHUNK_BYTES_MIN);
    config.set_chunk_max_size = size(CHUNK_BYTES_MAX);
    config.set_datapack_size = size(PACK_BYTES);
    config.set_treepack_size = size(TREE_PACK_BYTES);
    config.set_datapack_growfactor = Some(0);
    config.set_treepack_growfactor = Some(0);
    // Decrypting each chunk again takes a tenth of the time. `verify` checks what has reached the store.
    config.set_extra_verify = Some(false);
    let key = Credentials::Masterkey(master_key(password));
    closed()?.init(&key, &KeyOptions::default(), &config)?;
    Ok(())
}

pub(crate) fn open(password: &str) -> Result<Repository<OpenStatus>> {
    let opened = closed()?.open(&Credentials::Masterkey(master_key(password)));
    opened.map_err(|_| Trouble::Damaged(backend::damage(FileType::Config, &Id::default())))
}
