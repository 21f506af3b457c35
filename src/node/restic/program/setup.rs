//! The key and the settings of a repository.
//!
//! The master key is computed from the password. So two nodes that create a repository at once agree on it, and a cut
//! between the key file and `config` does no harm. Only `restic` needs the key file.

use std::sync::Arc;

use ring::hmac;
use rustic_core::repofile::{KeyFile, MasterKey};
use rustic_core::{
    ConfigOptions, Credentials, FileType, Id, KeyOptions, OpenStatus, Repository,
    RepositoryBackends, RepositoryOptions,
};

use crate::backend::{self, Backend, TREE_PACK_BYTES};
use crate::packer::PACK_BYTES;
use crate::pieces::{CHUNK_BYTES_MAX, CHUNK_BYTES_MIN};
use crate::sealing::Key;
use crate::wire::Result;

const MASTER_KEY: &str = "kagero restic master key";
/// scrypt's cost. The default takes 128 MB to slow down guessing, which is futile with 256 random bits anyway.
const SCRYPT_N: u32 = 16;

fn derive(password: &str, purpose: &str) -> Vec<u8> {
    let key = hmac::Key::new(hmac::HMAC_SHA512, password.as_bytes());
    hmac::sign(&key, purpose.as_bytes()).as_ref().to_vec()
}

pub(crate) fn key(password: &str) -> Key {
    Key::new(&derive(password, MASTER_KEY))
}

fn master_key(password: &str) -> MasterKey {
    let mut key = MasterKey::new();
    key.encrypt = derive(password, MASTER_KEY);
    key.mac.r = key.encrypt.split_off(48);
    key.mac.k = key.encrypt.split_off(32);
    key
}

/// See "Keys, Encryption and MAC" in restic's `doc/design.rst`.
fn key_file(password: &str) -> Result<Vec<u8>> {
    let mut file = KeyFile {
        hostname: None,
        username: None,
        created: None,
        kdf: "scrypt".to_owned(),
        n: SCRYPT_N,
        r: 8,
        p: 1,
        data: Vec::new(),
        salt: derive(&Id::random().to_hex(), ""),
    };
    let key = <[_; 3]>::from(file.kdf_key(&password)?.to_keys()).concat();
    let plain = serde_json::to_vec(&master_key(password)).expect("it has only texts");
    file.data = Key::new(&key).seal(&plain);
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
        backend::write(FileType::Key, &key_file(password)?);
    }
    if exists()? {
        return Ok(());
    }
    let size = |bytes: u64| Some(bytes.to_string().parse().expect("a number is a size"));
    // These are for a node of release c41cf81e, which may go on in the repository.
    let mut config = ConfigOptions::default();
    config.set_chunk_size = size(CHUNK_BYTES_MIN);
    config.set_chunk_min_size = size(CHUNK_BYTES_MIN);
    config.set_chunk_max_size = size(CHUNK_BYTES_MAX);
    config.set_datapack_size = size(PACK_BYTES);
    config.set_treepack_size = size(TREE_PACK_BYTES);
    config.set_datapack_growfactor = Some(0);
    config.set_treepack_growfactor = Some(0);
    config.set_extra_verify = Some(false);
    let key = Credentials::Masterkey(master_key(password));
    closed()?.init(&key, &KeyOptions::default(), &config)?;
    Ok(())
}

pub(crate) fn open(password: &str) -> Result<Repository<OpenStatus>> {
    let opened = closed()?.open(&Credentials::Masterkey(master_key(password)));
    opened.map_err(|_| backend::damaged(FileType::Config, &Id::default()))
}
