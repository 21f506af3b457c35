//! [`Index`]: where each blob of a repository is. The history of a busy database has a million, so each takes only 32 bytes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use rustic_core::repofile::BlobType;
use rustic_core::{FileType, Id};
use serde::{Deserialize, Serialize};

use crate::backend::{self, damaged};
use crate::sealing::{Key, SEAL_BYTES};
use crate::wire::{Result, Trouble};

/// Room for the blobs that a backup adds, so that the list is not copied. It takes no memory until it is used.
const SPARE_PLACES: usize = 200_000;
/// This much of the index files is fetched at once.
const BATCH_BYTES: u32 = 4 << 20;

/// A file in `index/`.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct IndexFile {
    pub(crate) packs: Vec<ListedPack>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ListedPack {
    pub(crate) id: Id,
    pub(crate) blobs: Vec<ListedBlob>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ListedBlob {
    pub(crate) id: Id,
    #[serde(rename = "type")]
    pub(crate) kind: BlobType,
    pub(crate) offset: u32,
    pub(crate) length: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) uncompressed_length: Option<u32>,
}

impl ListedBlob {
    /// Its part of its pack, with its line in the pack's header.
    fn pack_bytes(&self) -> u64 {
        u64::from(self.length) + self.uncompressed_length.map_or(37, |_| 41)
    }
}

pub(crate) struct Pack {
    pub(crate) id: Id,
    /// The index file that has named it first.
    pub(crate) file: Id,
    /// The stored size of its blobs.
    pub(crate) blob_bytes: u64,
    bytes: u64,
    /// The store lacks it, or has it with another size.
    is_lost: bool,
}

struct Place {
    key: u128,
    pack: u32,
    offset: u32,
    length: u32,
    /// 0 if it is not compressed.
    uncompressed_length: u32,
}

/// A directory, or a piece of a file.
#[derive(Clone)]
pub(crate) struct Blob {
    pub(crate) id: Id,
    /// The size of its content.
    pub(crate) bytes: u64,
    pub(crate) is_compressed: bool,
    pub(crate) kind: BlobType,
    pub(crate) pack: Id,
    pub(crate) range: Range<u64>,
    /// Its position among all blobs, until the next [`Index::refresh`].
    pub(crate) number: usize,
}

impl Blob {
    pub(crate) fn stored_bytes(&self) -> u64 {
        self.range.end - self.range.start
    }

    pub(crate) fn place(&self) -> (Id, Range<u64>) {
        (self.pack, self.range.clone())
    }
}

/// The two halves of a hash.
pub(crate) fn halves(id: Id) -> [u128; 2] {
    let hex = id.to_hex();
    [&hex[..32], &hex[32..]].map(|half| u128::from_str_radix(half, 16).expect("it is hex"))
}

/// Tells blobs apart. Reading one compares its whole hash.
pub(crate) fn key(kind: BlobType, id: Id) -> u128 {
    halves(id)[0] << 1 | u128::from(kind == BlobType::Tree)
}

#[derive(Default)]
pub(crate) struct Index {
    /// The index files, with their sizes.
    pub(crate) files: BTreeMap<Id, u32>,
    /// Those that name a pack which another has named first, as after a cut during pruning.
    pub(crate) repeating: BTreeSet<Id>,
    /// One that cannot be read. It must not spoil the versions that do not need it.
    unreadable: Option<Id>,
    pub(crate) packs: Vec<Pack>,
    /// Sorted by key.
    places: Vec<Place>,
}

impl Index {
    /// Reads the index files that are new. Returns whether all that it knew is still there.
    pub(crate) fn refresh(&mut self, key: &Key) -> bool {
        let listed = backend::list_indexes();
        if listed == self.files {
            return true;
        }
        let has_all = self.files.keys().all(|id| listed.contains_key(id));
        if !has_all {
            *self = Self::default();
        }
        let mut new = listed.clone();
        new.retain(|id, _| !self.files.contains_key(id));
        if self.places.is_empty() {
            // Each blob takes at least its hash in a file.
            let bytes = new.values().map(|bytes| (*bytes).min(BATCH_BYTES) as usize);
            self.places
                .reserve(bytes.sum::<usize>() / size_of::<Id>() + SPARE_PLACES);
        }
        let mut known: BTreeSet<Id> = self.packs.iter().map(|pack| pack.id).collect();
        for (id, file) in read_files(key, new) {
            let Some(file) = file else {
                self.unreadable = Some(id);
                continue;
            };
            for pack in file.packs {
                if known.insert(pack.id) {
                    self.add(id, &pack);
                } else {
                    self.repeating.insert(id);
                }
            }
        }
        self.files = listed;
        self.places.sort_unstable_by_key(|place| place.key);
        let stored = backend::list(FileType::Pack);
        for pack in &mut self.packs {
            pack.is_lost = stored.get(&pack.id).map(|bytes| u64::from(*bytes)) != Some(pack.bytes);
        }
        has_all && self.packs.iter().all(|pack| !pack.is_lost)
    }

    fn add(&mut self, file: Id, pack: &ListedPack) {
        self.places.extend(pack.blobs.iter().map(|blob| Place {
            key: key(blob.kind, blob.id),
            pack: self.packs.len() as u32,
            offset: blob.offset,
            length: blob.length,
            uncompressed_length: blob.uncompressed_length.unwrap_or_default(),
        }));
        let blob_bytes = pack.blobs.iter().map(|blob| u64::from(blob.length));
        let bytes: u64 = pack.blobs.iter().map(ListedBlob::pack_bytes).sum();
        self.packs.push(Pack {
            id: pack.id,
            file,
            blob_bytes: blob_bytes.sum(),
            bytes: bytes + SEAL_BYTES + size_of::<u32>() as u64,
            is_lost: false,
        });
    }

    pub(crate) fn blob_count(&self) -> usize {
        self.places.len()
    }

    pub(crate) fn check_readable(&self) -> Result<()> {
        let unreadable = self.unreadable;
        unreadable.map_or(Ok(()), |id| Err(damaged(FileType::Index, &id)))
    }

    /// Fails if a new version could come to depend on something that is lost.
    pub(crate) fn check_whole(&self) -> Result<()> {
        self.check_readable()?;
        let lost = self.packs.iter().find(|pack| pack.is_lost);
        lost.map_or(Ok(()), |pack| Err(damaged(FileType::Pack, &pack.id)))
    }

    fn numbers(&self, kind: BlobType, id: Id) -> impl Iterator<Item = usize> {
        let key = key(kind, id);
        let first = self.places.partition_point(|place| place.key < key);
        (first..self.places.len()).take_while(move |number| self.places[*number].key == key)
    }

    pub(crate) fn has(&self, kind: BlobType, id: Id) -> bool {
        self.numbers(kind, id).next().is_some()
    }

    pub(crate) fn find(&self, kind: BlobType, id: Id) -> Result<Blob> {
        let pack = |number: usize| &self.packs[self.places[number].pack as usize];
        let best = self.numbers(kind, id).min_by_key(|it| pack(*it).is_lost);
        let Some(number) = best else {
            self.check_readable()?;
            return Err(Trouble::Damaged(format!(
                "the file in index/ that names the piece {id} is missing"
            )));
        };
        let (place, pack) = (&self.places[number], pack(number));
        if pack.is_lost {
            return Err(damaged(FileType::Pack, &pack.id));
        }
        let (start, length) = (u64::from(place.offset), u64::from(place.length));
        Ok(Blob {
            id,
            bytes: match place.uncompressed_length {
                0 => length.saturating_sub(SEAL_BYTES),
                bytes => bytes.into(),
            },
            is_compressed: place.uncompressed_length > 0,
            kind,
            pack: pack.id,
            range: start..start + length,
            number,
        })
    }
}

/// Reads index files, given with their sizes, and holds only a few at a time. `None` is missing or damaged.
pub(crate) fn read_files(
    key: &Key,
    files: BTreeMap<Id, u32>,
) -> impl Iterator<Item = (Id, Option<IndexFile>)> {
    let mut files = files.into_iter();
    let batches = std::iter::from_fn(move || {
        let (mut ids, mut bytes) = (Vec::new(), 0_u32);
        while bytes < BATCH_BYTES
            && let Some((id, size)) = files.next()
        {
            ids.push(id);
            bytes = bytes.saturating_add(size);
        }
        (!ids.is_empty()).then(|| {
            backend::fetch_files(FileType::Index, &ids)
                .into_iter()
                .zip(ids)
        })
    });
    let files = batches.flatten();
    files.map(|(bytes, id)| (id, bytes.and_then(|bytes| key.parse_file(&bytes))))
}
