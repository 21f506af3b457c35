//! The format of a file that grows by records: the journal, and the changes on the disk.
//!
//! ```text
//! frame:  length (4)   its complement (4)   checksum of the content (8)   content
//! file:   frame with the header of a sealed object, or empty   frame with a sealed record   …   zeros
//! ```
//!
//! Numbers are little-endian, and a record is MessagePack with named fields. The checksum tells a torn write from a
//! wrong key. The seal covers the file's name and the record's number.
//!
//! A *compressed* record begins with a byte that MessagePack never uses. Those of one file form one DEFLATE stream, so an
//! object that is written again costs little more than what has changed in it.

use std::io::{self, Write};

use flate2::Compression;
use flate2::write::{DeflateDecoder, DeflateEncoder};
use kagero_store::checksum;
use kagero_trust::ClusterSecret;
use kagero_trust::sealed_object::{OpenError, SealedObject};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// What a frame adds to its content.
pub const FRAME_BYTES: usize = 16;
const COMPRESSED: u8 = 0xc1;
/// A larger record stays as it is: to compress it would hold up its thread, and all writes that wait for it.
const COMPRESSED_BYTES_MAX: usize = 16 << 10;
/// The fastest level that adapts its codes to the content.
const COMPRESSION_LEVEL: u32 = 2;

/// Turns the records of one file into its bytes.
pub struct Writer {
    cipher: Option<SealedObject>,
    /// The content of the first frame, until it goes out with the first record.
    header: Option<Vec<u8>>,
    compressor: Option<DeflateEncoder<Vec<u8>>>,
}

impl Writer {
    /// Begins the file `name`. Without a secret it is not sealed. `salt` must be fresh random bytes.
    pub fn new(secret: Option<&ClusterSecret>, name: &str, salt: [u8; 32]) -> Self {
        let sealed = secret.map(|secret| SealedObject::create(secret, name, salt));
        let (header, cipher) = sealed.unzip();
        let header = Some(header.unwrap_or_default());
        Self {
            cipher,
            header,
            compressor: None,
        }
    }

    /// The bytes that append `record`. If they are not written, no later record can be read.
    pub fn encode(&mut self, record: &impl Serialize) -> Vec<u8> {
        let content = rmp_serde::to_vec_named(record);
        self.frame(content.expect("writing to a Vec cannot fail"))
    }

    /// Like [`Self::encode`], but compresses a small record. Also returns the record's size before that.
    pub fn encode_compressed(&mut self, record: &impl Serialize) -> (Vec<u8>, usize) {
        let mut content = rmp_serde::to_vec_named(record).expect("writing to a Vec cannot fail");
        let size = content.len();
        if size <= COMPRESSED_BYTES_MAX {
            content = self
                .compress(&content)
                .expect("writing to a Vec cannot fail");
        }
        (self.frame(content), size)
    }

    /// Frees the compressor's 400 KB. Each record ends a block, so a new compressor continues the same stream.
    pub fn rest(&mut self) {
        self.compressor = None;
    }

    fn compress(&mut self, content: &[u8]) -> io::Result<Vec<u8>> {
        let begin = || DeflateEncoder::new(Vec::new(), Compression::new(COMPRESSION_LEVEL));
        let stream = self.compressor.get_or_insert_with(begin);
        stream.get_mut().push(COMPRESSED);
        stream.write_all(content)?;
        stream.flush()?;
        Ok(std::mem::take(stream.get_mut()))
    }

    fn frame(&mut self, mut content: Vec<u8>) -> Vec<u8> {
        if let Some(cipher) = &mut self.cipher {
            cipher.seal_piece(&mut content, false);
        }
        let mut bytes = Vec::with_capacity(FRAME_BYTES + content.len());
        for content in self.header.take().into_iter().chain([content]) {
            let length = u32::try_from(content.len()).expect("a record has at most some MB");
            bytes.extend_from_slice(&length.to_le_bytes());
            bytes.extend_from_slice(&(!length).to_le_bytes());
            bytes.extend_from_slice(&checksum(&content).to_le_bytes());
            bytes.extend_from_slice(&content);
        }
        bytes
    }
}

/// Why no further record can be read.
#[derive(Debug, thiserror::Error)]
pub enum End {
    /// Unused room follows, perhaps with a write that was never confirmed.
    #[error("it has no further record")]
    Room,
    /// The file ends here, or within the next frame.
    #[error("it is cut off")]
    CutOff,
    /// A frame is damaged, and it is not the last.
    #[error("a record's checksum does not match")]
    Damaged,
    /// The file is sealed, and this node has no secret.
    #[error("it is encrypted, and this node has no --secret")]
    NoSecret,
    /// The seal does not open.
    #[error(transparent)]
    Seal(#[from] OpenError),
    /// Another version has written the record.
    #[error("a record cannot be read: {0}")]
    Record(#[from] rmp_serde::decode::Error),
}

impl End {
    /// Whether the file may be intact, but is sealed with a secret that this node lacks.
    pub fn lacks_secret(&self) -> bool {
        matches!(self, Self::NoSecret | Self::Seal(OpenError::Secret(_)))
    }
}

/// Reads the records of one file, in order.
pub struct Reader<'a> {
    cipher: Option<SealedObject>,
    rest: &'a [u8],
    decompressor: Option<DeflateDecoder<Vec<u8>>>,
}

impl<'a> Reader<'a> {
    /// Opens the file `name`. One that is not sealed is read too: whoever can write it can also read the secret.
    pub fn new(
        secret: Option<&ClusterSecret>,
        name: &str,
        mut rest: &'a [u8],
    ) -> Result<Self, End> {
        let cipher = match take_frame(&mut rest)? {
            [] => None,
            header => Some(SealedObject::open(
                secret.ok_or(End::NoSecret)?,
                name,
                header,
            )?),
        };
        Ok(Self {
            cipher,
            rest,
            decompressor: None,
        })
    }

    /// The next record.
    pub fn read<T: DeserializeOwned>(&mut self) -> Result<T, End> {
        let mut content = take_frame(&mut self.rest)?.to_vec();
        let mut record: &[u8] = match &mut self.cipher {
            Some(cipher) => cipher.open_piece(&mut content, false)?,
            None => &content,
        };
        if let [COMPRESSED, compressed @ ..] = record {
            let begin = || DeflateDecoder::new(Vec::new());
            let stream = self.decompressor.get_or_insert_with(begin);
            stream.get_mut().clear();
            let result = stream.write_all(compressed).and_then(|()| stream.flush());
            result.map_err(rmp_serde::decode::Error::InvalidDataRead)?;
            record = stream.get_ref();
        }
        Ok(rmp_serde::from_slice(record)?)
    }
}

fn take_frame<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8], End> {
    let bytes = *rest;
    match frame_at(bytes) {
        Ok(content) => {
            *rest = &bytes[FRAME_BYTES + content.len()..];
            Ok(content)
        }
        // A frame is written only after the one before it was confirmed, so none follows a torn one.
        Err(End::Room) if has_frame(&bytes[1..]) => Err(End::Damaged),
        Err(end) => Err(end),
    }
}

/// Whether a whole frame begins anywhere in `bytes`. Most of them are zeros, which are skipped by blocks.
fn has_frame(bytes: &[u8]) -> bool {
    const ZEROS: [u8; 1024] = [0; 1024];
    let blocks = bytes.rchunks_exact(ZEROS.len());
    let unused = blocks.take_while(|block| **block == ZEROS).count() * ZEROS.len();
    (0..bytes.len() - unused).any(|start| frame_at(&bytes[start..]).is_ok())
}

fn frame_at(bytes: &[u8]) -> Result<&[u8], End> {
    let (head, rest) = bytes
        .split_first_chunk::<FRAME_BYTES>()
        .ok_or(End::CutOff)?;
    let head = u128::from_le_bytes(*head);
    let (length, complement, sum) = (head as u32, (head >> 32) as u32, (head >> 64) as u64);
    if length != !complement {
        return Err(End::Room);
    }
    let content = rest.get(..length as usize).ok_or(End::CutOff)?;
    (checksum(content) == sum)
        .then_some(content)
        .ok_or(End::Room)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(byte: u8) -> ClusterSecret {
        ClusterSecret::parse(&ClusterSecret::generate(std::array::from_fn(|at| {
            byte + 7 * at as u8
        })))
        .unwrap()
    }

    fn read_all(secret: Option<&ClusterSecret>, name: &str, file: &[u8]) -> (usize, End) {
        let mut reader = match Reader::new(secret, name, file) {
            Ok(reader) => reader,
            Err(end) => return (0, end),
        };
        let mut count = 0;
        loop {
            match reader.read::<String>() {
                Ok(record) => assert_eq!(record, "password"),
                Err(end) => return (count, end),
            }
            count += 1;
        }
    }

    #[test]
    fn a_torn_write_is_told_from_damage_and_from_a_file_that_is_cut_off() {
        for secret in [None, Some(&secret(1))] {
            let mut writer = Writer::new(secret, "a", [3; 32]);
            let frames = [writer.encode(&"password"), writer.encode(&"password")];
            let (first, used) = (frames[0].len(), frames.concat().len());
            let file = [frames.concat(), vec![0; 3_000]].concat();
            assert_eq!(
                file.windows(8).any(|text| text == b"password"),
                secret.is_none()
            );
            assert!(matches!(read_all(secret, "a", &file), (2, End::Room)));
            for at in 0..used {
                assert!(matches!(read_all(secret, "a", &file[..=at]).1, End::CutOff));
                let mut changed = file.clone();
                changed[at] ^= 1;
                match read_all(secret, "a", &changed) {
                    (0, End::Damaged) if at < first => {}
                    (1, End::Room) if at >= first => {}
                    other => panic!("byte {at}: {other:?}"),
                }
            }
        }
    }

    #[test]
    fn compressed_records_share_their_text_and_mix_with_others() {
        let noise =
            |words: u64| -> Vec<u64> { (0..words).map(|it| checksum(&it.to_le_bytes())).collect() };
        let records = [100, 100, 5_000, 0, 1_800, 1_800, 1_800, 100].map(noise);
        let mut writer = Writer::new(Some(&secret(1)), "a", [3; 32]);
        let frames = records.each_ref().map(|it| writer.encode_compressed(it).0);
        assert!(frames[0].len() > 800 && frames[1].len() < 100);
        let file = frames.concat();
        let mut reader = Reader::new(Some(&secret(1)), "a", &file).unwrap();
        for record in records {
            assert_eq!(reader.read::<Vec<u64>>().unwrap(), record);
        }
    }

    #[test]
    fn a_sealed_file_needs_its_secret_and_its_name() {
        let file = Writer::new(Some(&secret(1)), "a", [3; 32]).encode(&"password");
        assert!(read_all(None, "a", &file).1.lacks_secret());
        assert!(read_all(Some(&secret(2)), "a", &file).1.lacks_secret());
        let renamed = read_all(Some(&secret(1)), "b", &file);
        assert!(matches!(renamed, (0, End::Seal(OpenError::Changed))));
    }

    #[test]
    fn compressed_records_can_be_read_across_a_rest() {
        let mut writer = Writer::new(None, "a", [0; 32]);
        let mut file = Vec::new();
        for number in 1..=6 {
            file.extend(writer.encode_compressed(&"password").0);
            if number % 2 == 0 {
                writer.rest();
            }
        }
        assert!(matches!(read_all(None, "a", &file), (6, End::CutOff)));
    }
}
