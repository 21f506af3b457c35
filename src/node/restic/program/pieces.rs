//! [`Cutter`]: cuts a file into pieces, so that a later version shares many of them. restic takes pieces of any size.
//!
//! | a file that | is cut | because |
//! |---|---|---|
//! | changes in place, like a database | at fixed offsets, into small pieces | a changed page costs one piece |
//! | does not | by its content, into pieces of about 256 KiB | an insertion moves no later cut |

use bytes::{Buf, BytesMut};
use rustic_cdc::{Rabin64, RollingHash64};
use rustic_core::Id;

use crate::backend::hash;
use crate::index::Blob;
use crate::walk::Entry;
use crate::wire::Result;

/// The bounds of a piece that is cut by content. A run of zeros gives the smallest.
pub(crate) const CHUNK_BYTES_MIN: u64 = 128 << 10;
pub(crate) const CHUNK_BYTES_MAX: u64 = 512 << 10;
const WINDOW_BITS: u32 = 6;
/// The bounds of a piece at a fixed offset. With smaller ones, the list of pieces in each version outweighs the gain.
const GRAIN_BYTES_MIN: u64 = 16 << 10;
const GRAIN_BYTES_MAX: u64 = 256 << 10;
/// Pieces grow with the volume, so that it has about this many for each doubling of its size.
const GRAIN_DIVISOR: u64 = 32 << 10;
const PAGE_BYTES: u64 = 4096;
const IN_PLACE_BYTES_MIN: u64 = 1 << 20;
/// Where a tar archive says `ustar`. It often has a whole number of pages, but its content moves.
const TAR_MAGIC: std::ops::Range<usize> = 257..262;

/// The content of a file.
pub(crate) type Blocks<'a> = &'a mut dyn Iterator<Item = Result<Vec<u8>>>;
/// Gets each piece that may be new.
type Store<'a> = &'a mut dyn FnMut(Id, &[u8]);

/// The hashes of the pieces that a long run of zeros is cut into.
pub(crate) fn zero_pieces() -> Vec<Id> {
    let sizes = GRAIN_BYTES_MIN.ilog2()..=GRAIN_BYTES_MAX.ilog2();
    sizes.map(|bits| hash(&vec![0; 1 << bits])).collect()
}

fn has_pages(size: u64) -> bool {
    size >= IN_PLACE_BYTES_MIN && size.is_multiple_of(PAGE_BYTES)
}

/// Chooses the size of the pieces at fixed offsets. It must see all entries of a walk.
#[derive(Default)]
pub(crate) struct Grain {
    paged_bytes: u64,
}

impl Grain {
    pub(crate) fn next(&mut self, entry: &Entry) -> u64 {
        let bytes = self.paged_bytes.saturating_add(entry.size);
        if has_pages(entry.size) {
            self.paged_bytes = bytes;
        }
        let grain = (bytes / GRAIN_DIVISOR).next_power_of_two();
        grain.clamp(GRAIN_BYTES_MIN, GRAIN_BYTES_MAX)
    }
}

pub(crate) struct Cutter(Rabin64);

impl Cutter {
    pub(crate) fn new(polynomial: u64) -> Self {
        Self(Rabin64::new_with_polynom(WINDOW_BITS, &polynomial))
    }

    /// Returns the pieces of a file. `earlier` are those of its last version.
    pub(crate) fn cut(
        &mut self,
        (blocks, size): (Blocks, u64),
        earlier: &[Blob],
        grain: u64,
        store: Store,
    ) -> Result<Vec<Id>> {
        let mut file = Cutting {
            blocks,
            store,
            rest: BytesMut::new(),
            offset: 0,
            pieces: Vec::new(),
        };
        let earlier_size: u64 = earlier.iter().map(|piece| piece.bytes).sum();
        // The last piece ends where the file did, so a file that grows would gather ever more short ones.
        let inner = &earlier[..earlier.len().saturating_sub(1)];
        let was_in_place = inner.iter().any(|piece| piece.bytes < CHUNK_BYTES_MIN);
        let is_in_place = size >= IN_PLACE_BYTES_MIN
            && (has_pages(size) || size == earlier_size || was_in_place)
            && file.peek(TAR_MAGIC.end)?.get(TAR_MAGIC) != Some(b"ustar");
        if is_in_place {
            file.cut_in_place(if size == earlier_size { earlier } else { inner }, grain)?;
        } else {
            self.cut_by_content(&mut file)?;
        }
        Ok(file.pieces)
    }

    /// Cuts where rustic does, which has written the repositories of release c41cf81e.
    fn cut_by_content(&mut self, file: &mut Cutting) -> Result<()> {
        loop {
            let bytes = file.peek(CHUNK_BYTES_MAX as usize)?;
            let mut end = bytes.len().min(CHUNK_BYTES_MIN as usize);
            if end == 0 {
                return Ok(());
            }
            if end < bytes.len() {
                let window = &bytes[end - (1 << WINDOW_BITS)..end];
                self.0.reset_and_prefill_window(&mut window.iter().copied());
                while end < bytes.len() && self.0.hash & (CHUNK_BYTES_MIN - 1) != 0 {
                    self.0.slide(bytes[end]);
                    end += 1;
                }
            }
            file.take(end);
        }
    }
}

struct Cutting<'a, 'b> {
    blocks: Blocks<'a>,
    store: Store<'b>,
    /// What has been read, from `offset` on.
    rest: BytesMut,
    offset: u64,
    pieces: Vec<Id>,
}

impl Cutting<'_, '_> {
    /// The next bytes; fewer at the end of the file.
    fn peek(&mut self, length: usize) -> Result<&[u8]> {
        while self.rest.len() < length
            && let Some(block) = self.blocks.next()
        {
            self.rest.extend_from_slice(&block?);
        }
        Ok(&self.rest[..length.min(self.rest.len())])
    }

    fn take(&mut self, length: usize) {
        let id = hash(&self.rest[..length]);
        (self.store)(id, &self.rest[..length]);
        self.pass(id, length);
    }

    fn pass(&mut self, id: Id, length: usize) {
        self.pieces.push(id);
        self.rest.advance(length);
        self.offset += length as u64;
    }

    fn until_cut(&self, grain: u64) -> usize {
        (grain - self.offset % grain) as usize
    }

    /// Keeps each earlier piece that is still in its place, whatever its size, and cuts the rest at multiples of `grain`.
    fn cut_in_place(&mut self, earlier: &[Blob], grain: u64) -> Result<()> {
        let mut changed = 0;
        for piece in earlier.iter().take_while(|it| it.bytes <= CHUNK_BYTES_MAX) {
            let length = piece.bytes as usize;
            let Some(bytes) = self.peek(changed + length)?.get(changed..changed + length) else {
                break;
            };
            if hash(bytes) == piece.id {
                if changed > 0 {
                    self.take(std::mem::take(&mut changed));
                }
                self.pass(piece.id, length);
                continue;
            }
            changed += length;
            while changed >= self.until_cut(grain) {
                changed -= self.until_cut(grain);
                self.take(self.until_cut(grain));
            }
        }
        loop {
            match self.peek(self.until_cut(grain))?.len() {
                0 => return Ok(()),
                length => self.take(length),
            }
        }
    }
}
