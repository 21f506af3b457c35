//! Checks a version by the steps of a restore, without a disk.

use std::collections::{BTreeMap, BTreeSet};

use kagero_images::check_packed_entry;
use rustic_core::Id;
use rustic_core::repofile::BlobType;

use crate::backend;
use crate::headers::Headers;
use crate::index::Blob;
use crate::repository::Opened;
use crate::wire::{Result, Trouble};

/// Checks that each entry can be unpacked, and reads pieces from a random pack on. Returns the stored size of those.
pub(crate) fn verify(opened: &Opened, id: Id, bytes_max: u64) -> Result<u64> {
    let (mut packs, mut headers) = (BTreeMap::<Id, BTreeSet<Id>>::new(), Headers::new());
    opened.visit(opened.top(id)?, &mut |path, node, mut pieces| {
        for piece in &pieces {
            packs.entry(piece.pack).or_default().insert(piece.id);
        }
        if let Some(headers) = headers.of(path, node, &mut pieces)? {
            check_packed_entry(&headers).map_err(|error| {
                Trouble::Damaged(format!("one of its entries cannot be restored: {error}"))
            })?;
        }
        Ok(true)
    })?;
    let first = Id::random().as_u32() as usize % packs.len().max(1);
    let mut bytes = 0;
    for ids in packs.values().cycle().skip(first).take(packs.len()) {
        if bytes >= bytes_max {
            break;
        }
        let pieces = ids.iter().map(|id| opened.index.find(BlobType::Data, *id));
        let pieces: Vec<_> = pieces.collect::<Result<_>>()?;
        backend::read_ahead(pieces.iter().map(Blob::place).collect());
        for piece in pieces {
            opened.read(&piece)?;
            bytes += piece.stored_bytes();
        }
    }
    Ok(bytes)
}
