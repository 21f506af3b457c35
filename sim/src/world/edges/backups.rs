//! What the backups in a [`Bucket`] hold. The checkers read the objects themselves, and believe no record about them.

use std::ops::Range;
use std::rc::Rc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::{FutureExt, TryStreamExt};
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::repositories::{Engine, Failure, Files, Packed, Repository};
use kagero_records::claim_backups::{Backup, FOLDER};
use kagero_trust::sealed_object::{HEADER_BYTES, SealedObject};
use serde_json::Value;

use super::Bucket;
use super::credentials::SECRET;

impl Bucket {
    /// The number in each backup of the claim that can be read to its end.
    pub fn whole_backups(&self, claim: &str) -> Vec<u64> {
        let mut names = self.names(FOLDER);
        names.retain(|name| Backup::parse(name).is_some_and(|backup| backup.claim.name == claim));
        names
            .iter()
            .filter_map(|name| self.number_in(name))
            .collect()
    }

    fn number_in(&self, backup: &str) -> Option<u64> {
        let manifest = self.manifest(backup)?;
        let name = manifest["repository"].as_str()?.to_owned();
        let repository = Repository {
            files: Rc::new(Folder(self.clone(), name.clone())),
            password: manifest["password"].as_str()?.to_owned(),
            name,
        };
        let (engine, id) = (
            Packed::new(Entropy::from_seed(0)),
            manifest["version"]["id"].as_str()?,
        );
        let read = engine
            .read(repository, id, Rc::default())
            .try_collect()
            .now_or_never();
        let pieces: Vec<Bytes> = read.expect("a Folder answers at once").ok()?;
        String::from_utf8_lossy(&pieces.concat()).parse().ok()
    }

    /// Only nodes with real TLS encrypt it.
    fn manifest(&self, backup: &str) -> Option<Value> {
        let stored = self.content(backup)?;
        let Ok(mut cipher) = SealedObject::open(&SECRET, backup, &stored) else {
            return serde_json::from_slice(&stored).ok();
        };
        let (mut piece, is_last) = (stored[HEADER_BYTES..].to_vec(), true);
        serde_json::from_slice(cipher.open_piece(&mut piece, is_last).ok()?).ok()
    }
}

/// A repository that can only be read, in whole files.
struct Folder(Bucket, String);

#[async_trait(?Send)]
impl Files for Folder {
    async fn read(&self, name: &str, _part: Option<Range<u64>>) -> Result<Option<Bytes>, Failure> {
        Ok(self.0.content(&format!("{}/{name}", self.1)))
    }

    async fn list(&self, _folder: &str) -> Result<Vec<(String, u64)>, Failure> {
        unreachable!("reading a version lists nothing")
    }

    async fn write(&self, _name: &str, _pieces: Vec<Bytes>) -> Result<(), Failure> {
        unreachable!("reading a version writes nothing")
    }

    async fn remove(&self, _name: &str) -> Result<(), Failure> {
        unreachable!("reading a version removes nothing")
    }
}
