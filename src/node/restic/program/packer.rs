//! [`Packer`]: stores blobs in packs, and then the index files that name those. It has a thread of its own.

use std::collections::BTreeSet;
use std::mem::take;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::{self, JoinHandle};

use rustic_core::repofile::BlobType;
use rustic_core::{FileType, Id};
use zstd::bulk::Compressor;

use crate::backend::{self, TREE_PACK_BYTES};
use crate::index::{IndexFile, ListedBlob, ListedPack, halves, key};
use crate::sealing::Key;
use crate::wire::{self, Result};

/// A pack of data is closed at this size, or with this many blobs.
pub(crate) const PACK_BYTES: u64 = 3 << 20;
const PACK_BLOBS_MAX: usize = 10_000;
/// An index file is closed with this many blobs, or new packs. An interrupted upload need not repeat what one names.
const INDEX_BLOBS_MAX: usize = 20_000;
const INDEX_PACKS_MAX: usize = 100;
const QUEUE_LENGTH: usize = 8;

enum Work {
    Blob(BlobType, Id, Vec<u8>),
    Pack(ListedPack),
}

pub(crate) struct Packer {
    queue: SyncSender<Work>,
    thread: JoinHandle<()>,
    added: BTreeSet<u128>,
}

impl Packer {
    pub(crate) fn start(key: &Key) -> Result<Self> {
        let (queue, work) = sync_channel(QUEUE_LENGTH);
        let key = key.clone();
        let pack = move || pack_all(key, work).unwrap_or_else(|trouble| wire::fail(trouble));
        Ok(Self {
            queue,
            thread: thread::Builder::new().spawn(pack)?,
            added: BTreeSet::new(),
        })
    }

    pub(crate) fn add(&mut self, kind: BlobType, id: Id, content: Vec<u8>) {
        if self.added.insert(key(kind, id)) {
            self.send(Work::Blob(kind, id, content));
        }
    }

    /// Names a pack that is stored already.
    pub(crate) fn list(&self, pack: ListedPack) {
        self.send(Work::Pack(pack));
    }

    fn send(&self, work: Work) {
        self.queue.send(work).expect("a failure ends the process");
    }

    pub(crate) fn finish(self) {
        drop(self.queue);
        self.thread.join().expect("a failure ends the process");
    }
}

#[derive(Default)]
struct OpenPack {
    bytes: Vec<u8>,
    blobs: Vec<ListedBlob>,
}

struct Output {
    key: Key,
    index: IndexFile,
    blob_count: usize,
    new_packs: usize,
}

fn pack_all(key: Key, work: Receiver<Work>) -> Result<()> {
    let mut output = Output {
        key,
        index: IndexFile::default(),
        blob_count: 0,
        new_packs: 0,
    };
    let (mut data, mut trees) = (OpenPack::default(), OpenPack::default());
    let mut compressor = Compressor::new(0)?;
    for work in work {
        let (kind, id, content) = match work {
            Work::Blob(kind, id, content) => (kind, id, content),
            Work::Pack(pack) => {
                output.list(pack)?;
                continue;
            }
        };
        let (pack, bytes_max) = match kind {
            BlobType::Data => (&mut data, PACK_BYTES),
            BlobType::Tree => (&mut trees, TREE_PACK_BYTES),
        };
        let sealed = output.key.seal(&compressor.compress(&content)?);
        pack.blobs.push(ListedBlob {
            id,
            kind,
            offset: pack.bytes.len() as u32,
            length: sealed.len() as u32,
            uncompressed_length: Some(content.len() as u32),
        });
        pack.bytes.extend_from_slice(&sealed);
        if pack.bytes.len() as u64 >= bytes_max || pack.blobs.len() >= PACK_BLOBS_MAX {
            output.close(pack)?;
        }
    }
    output.close(&mut data)?;
    output.close(&mut trees)?;
    output.close_index()
}

impl Output {
    /// See "Pack Format" in restic's `doc/design.rst`.
    fn close(&mut self, pack: &mut OpenPack) -> Result<()> {
        if pack.blobs.is_empty() {
            return Ok(());
        }
        let mut header = Vec::new();
        for blob in &pack.blobs {
            header.push(match blob.kind {
                BlobType::Data => 2,
                BlobType::Tree => 3,
            });
            header.extend(blob.length.to_le_bytes());
            header.extend(blob.uncompressed_length.unwrap_or_default().to_le_bytes());
            header.extend(halves(blob.id).map(u128::to_be_bytes).as_flattened());
        }
        let header = self.key.seal(&header);
        pack.bytes.extend_from_slice(&header);
        pack.bytes.extend((header.len() as u32).to_le_bytes());
        let (id, blobs) = (
            backend::write(FileType::Pack, &pack.bytes),
            take(&mut pack.blobs),
        );
        pack.bytes.clear();
        self.new_packs += 1;
        self.list(ListedPack { id, blobs })
    }

    fn list(&mut self, pack: ListedPack) -> Result<()> {
        self.blob_count += pack.blobs.len();
        self.index.packs.push(pack);
        if self.blob_count >= INDEX_BLOBS_MAX || self.new_packs >= INDEX_PACKS_MAX {
            self.close_index()?;
        }
        Ok(())
    }

    fn close_index(&mut self) -> Result<()> {
        (self.blob_count, self.new_packs) = (0, 0);
        if !self.index.packs.is_empty() {
            let index = take(&mut self.index);
            self.key.write_file(FileType::Index, &index)?;
        }
        Ok(())
    }
}
