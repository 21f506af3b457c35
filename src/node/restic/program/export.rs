//! Sends a version as the archive of `kagero_images::pack_folder`. The archive gets its end only if all was read.

use std::io::Write;
use std::mem::take;

use rustic_core::Id;

use crate::backend;
use crate::headers::Headers;
use crate::index::Blob;
use crate::repository::Opened;
use crate::wire::{self, Message, Result};

/// The archive only passes a pipe, so speed is all that counts.
const COMPRESSION_LEVEL: i32 = -7;
const OUTPUT_BYTES: usize = 1 << 20;
const TAR_BLOCK_BYTES: u64 = 512;
/// How much content is fetched at once.
const BATCH_BYTES: u64 = 16 << 20;

pub(crate) fn export(from: &Opened, id: Id) -> Result<()> {
    let mut headers = Headers::new();
    let mut export = Export {
        from,
        batch: Vec::new(),
        batch_bytes: 0,
        output: zstd::Encoder::new(Vec::new(), COMPRESSION_LEVEL)?,
        bytes: 0,
    };
    from.visit(from.top(id)?, &mut |path, node, mut pieces| {
        if let Some(headers) = headers.of(path, node, &mut pieces)? {
            let size: u64 = pieces.iter().map(|piece| piece.bytes).sum();
            export.bytes += node.meta.size - size;
            export.queue(Part::Bytes(headers))?;
            for piece in pieces {
                export.queue(Part::Piece(piece))?;
            }
            export.queue_zeros(size.next_multiple_of(TAR_BLOCK_BYTES) - size)?;
        }
        Ok(true)
    })?;
    export.queue_zeros(2 * TAR_BLOCK_BYTES)?;
    export.flush()?;
    let bytes = export.bytes;
    wire::tell(&Message::Content { bytes }, &export.output.finish()?);
    Ok(())
}

enum Part {
    Bytes(Vec<u8>),
    Piece(Blob),
}

struct Export<'a> {
    from: &'a Opened,
    /// The next parts of the archive, whose pieces are fetched together.
    batch: Vec<Part>,
    batch_bytes: u64,
    output: zstd::Encoder<'static, Vec<u8>>,
    /// The progress.
    bytes: u64,
}

impl Export<'_> {
    fn queue_zeros(&mut self, length: u64) -> Result<()> {
        self.queue(Part::Bytes(vec![0; length as usize]))
    }

    fn queue(&mut self, part: Part) -> Result<()> {
        self.batch_bytes += size_of::<Part>() as u64;
        self.batch_bytes += match &part {
            Part::Bytes(bytes) => bytes.capacity() as u64,
            Part::Piece(piece) => piece.stored_bytes(),
        };
        self.batch.push(part);
        if self.batch_bytes >= BATCH_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<()> {
        let places = self.batch.iter().filter_map(|part| match part {
            Part::Bytes(_) => None,
            Part::Piece(piece) => Some(piece.place()),
        });
        backend::read_ahead(places.collect());
        self.batch_bytes = 0;
        for part in take(&mut self.batch) {
            match part {
                Part::Bytes(bytes) => self.output.write_all(&bytes)?,
                Part::Piece(piece) => {
                    self.output.write_all(&self.from.read(&piece)?)?;
                    self.bytes += piece.bytes;
                }
            }
            if self.output.get_ref().len() >= OUTPUT_BYTES {
                wire::tell(
                    &Message::Content { bytes: self.bytes },
                    &take(self.output.get_mut()),
                );
            }
        }
        Ok(())
    }
}
