//! [`SealedObject`]: authenticated encryption for files ("objects") in an object store outside the cluster. Nobody can
//! read or forge such an object without the cluster's secret. To "seal" is to encrypt; to "open" is to verify and
//! decrypt.
//!
//! An object is encrypted in pieces with AES-256-GCM. Its key is derived from the secret and from the salt, which is 32
//! random bytes in the object's header. The nonce contains the piece's number and a flag for the last piece, so pieces
//! cannot be removed or reordered. The object's path is authenticated too, so one object cannot replace another.
//!
//! ```text
//! "kagero sealed 1\n"   fingerprint of the secret (8)   salt (32)   piece   piece   …   last piece
//! ```

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};

use crate::secret::{ClusterSecret, derive, fingerprint};

/// The first bytes of every sealed object.
const MAGIC: &[u8; 16] = b"kagero sealed 1\n";
const FINGERPRINT_BYTES: usize = 8;
const SALT_BYTES: usize = 32;
/// The size of the header, which comes before the first piece.
pub const HEADER_BYTES: usize = MAGIC.len() + FINGERPRINT_BYTES + SALT_BYTES;
/// The size of a piece before it is sealed. Only the last piece may be shorter.
pub const PIECE_BYTES: usize = 1 << 20;
/// Bytes that sealing adds to a piece.
pub const TAG_BYTES: usize = 16;

/// Seals or opens one object, piece by piece.
pub struct SealedObject {
    key: LessSafeKey,
    path: Vec<u8>,
    /// The number of pieces that were sealed or opened so far.
    piece_count: u32,
}

/// Why an object cannot be opened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// The object is not encrypted, so its origin cannot be verified.
    #[error("it is not encrypted, so anybody may have written it")]
    NotEncrypted,
    /// The object was sealed with a secret that this node does not have. The string is that secret's fingerprint.
    #[error("it was encrypted with another cluster secret ({0})")]
    Secret(String),
    /// The content was changed, or belongs to an object with another path.
    #[error("it was changed, cut off or renamed")]
    Changed,
}

/// The part of a secret that seals objects. Neither the secret nor its other keys follow from it.
#[doc(hidden)]
#[derive(Clone, PartialEq, Eq)]
pub struct SealingKey {
    /// The fingerprint of its secret.
    pub fingerprint: String,
    key: [u8; 32],
}

impl SealingKey {
    /// The key of the current secret, and then that of the previous one, if there is one.
    pub fn all(secret: &ClusterSecret) -> Vec<Self> {
        let keys = secret.all().map(|secret| Self {
            fingerprint: fingerprint(secret),
            key: derive(secret, "objects"),
        });
        keys.collect()
    }

    /// A sealed object whose content is `former`: its key (32 bytes), and its fingerprint.
    pub fn seal_key(&self, former: &Self, path: &str, salt: [u8; SALT_BYTES]) -> Vec<u8> {
        let (header, mut cipher) = self.create(path, salt);
        let mut piece = [&former.key[..], former.fingerprint.as_bytes()].concat();
        cipher.seal_piece(&mut piece, true);
        [header, piece].concat()
    }

    /// Reads the result of [`Self::seal_key`].
    pub fn open_key(&self, path: &str, object: &[u8]) -> Result<Self, OpenError> {
        let mut cipher = SealedObject::open_with(std::slice::from_ref(self), path, object)?;
        let mut piece = object[HEADER_BYTES..].to_vec();
        let content = cipher.open_piece(&mut piece, true)?;
        let (key, fingerprint) = content.split_first_chunk().ok_or(OpenError::Changed)?;
        Ok(Self {
            fingerprint: String::from_utf8_lossy(fingerprint).into_owned(),
            key: *key,
        })
    }

    fn create(&self, path: &str, salt: [u8; SALT_BYTES]) -> (Vec<u8>, SealedObject) {
        let header = [&MAGIC[..], self.fingerprint.as_bytes(), &salt].concat();
        (header, SealedObject::new(self, path, &salt))
    }
}

impl SealedObject {
    /// Starts a new object. Returns the object's header and the `SealedObject` that seals its pieces. `salt` must be
    /// fresh random bytes.
    pub fn create(secret: &ClusterSecret, path: &str, salt: [u8; SALT_BYTES]) -> (Vec<u8>, Self) {
        SealingKey::all(secret)[0].create(path, salt)
    }

    /// Starts to open an object. `header` must hold the first [`HEADER_BYTES`] bytes of the object.
    pub fn open(secret: &ClusterSecret, path: &str, header: &[u8]) -> Result<Self, OpenError> {
        Self::open_with(&SealingKey::all(secret), path, header)
    }

    /// Like [`Self::open`], for an object that one of `keys` has sealed.
    #[doc(hidden)]
    pub fn open_with(keys: &[SealingKey], path: &str, header: &[u8]) -> Result<Self, OpenError> {
        let rest = header.strip_prefix(MAGIC).ok_or(OpenError::NotEncrypted)?;
        let (stored_fingerprint, rest) = rest
            .split_at_checked(FINGERPRINT_BYTES)
            .ok_or(OpenError::Changed)?;
        let salt = rest.get(..SALT_BYTES).ok_or(OpenError::Changed)?;
        let key = keys
            .iter()
            .find(|key| key.fingerprint.as_bytes() == stored_fingerprint);
        let unknown_secret =
            || OpenError::Secret(String::from_utf8_lossy(stored_fingerprint).into_owned());
        Ok(Self::new(key.ok_or_else(unknown_secret)?, path, salt))
    }

    fn new(base: &SealingKey, path: &str, salt: &[u8]) -> Self {
        let key = derive(&[&base.key[..], salt].concat(), "object");
        let key = UnboundKey::new(&AES_256_GCM, &key).expect("the derived key has 32 bytes");
        Self {
            key: LessSafeKey::new(key),
            path: path.as_bytes().to_vec(),
            piece_count: 0,
        }
    }

    /// Returns the nonce for the next piece. The nonce is unique, because each piece number is used once and no other
    /// object has this key.
    fn next_nonce(&mut self, is_last: bool) -> Nonce {
        let mut nonce = [0; 12];
        nonce[..4].copy_from_slice(&self.piece_count.to_be_bytes());
        nonce[4] = u8::from(is_last);
        self.piece_count = self
            .piece_count
            .checked_add(1)
            .expect("no object has 2^32 pieces (4 PiB)");
        Nonce::assume_unique_for_key(nonce)
    }

    /// Seals the next piece in place. The piece must have [`PIECE_BYTES`] bytes; only the last piece may be shorter.
    pub fn seal_piece(&mut self, piece: &mut Vec<u8>, is_last: bool) {
        let nonce = self.next_nonce(is_last);
        let sealed = self
            .key
            .seal_in_place_append_tag(nonce, Aad::from(&self.path), piece);
        sealed.expect("a piece is far shorter than the limit of AES-GCM");
    }

    /// Opens the next piece. Returns its content.
    pub fn open_piece<'a>(
        &mut self,
        piece: &'a mut [u8],
        is_last: bool,
    ) -> Result<&'a [u8], OpenError> {
        let nonce = self.next_nonce(is_last);
        let opened = self.key.open_in_place(nonce, Aad::from(&self.path), piece);
        opened.map(|piece| &*piece).map_err(|_| OpenError::Changed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(text: &str) -> ClusterSecret {
        ClusterSecret::parse(text).unwrap()
    }

    /// Returns the object's header and its sealed pieces.
    fn seal(secret: &ClusterSecret, path: &str, pieces: &[&[u8]]) -> (Vec<u8>, Vec<Vec<u8>>) {
        let (header, mut object) = SealedObject::create(secret, path, [7; 32]);
        let last = pieces.len() - 1;
        let sealed = pieces.iter().enumerate().map(|(index, piece)| {
            let mut piece = piece.to_vec();
            object.seal_piece(&mut piece, index == last);
            piece
        });
        let sealed = sealed.collect();
        (header, sealed)
    }

    fn open(
        secret: &ClusterSecret,
        path: &str,
        (header, pieces): &(Vec<u8>, Vec<Vec<u8>>),
    ) -> Result<Vec<u8>, OpenError> {
        let mut object = SealedObject::open(secret, path, header)?;
        let mut content = Vec::new();
        for (index, piece) in pieces.iter().enumerate() {
            let mut piece = piece.clone();
            content.extend(object.open_piece(&mut piece, index == pieces.len() - 1)?);
        }
        Ok(content)
    }

    #[test]
    fn a_sealed_object_opens_only_with_its_own_secret_and_path() {
        let [old, new] = ["0123456789abcdef", "fedcba9876543210"].map(|half| half.repeat(2));
        let sealed = seal(&secret(&old), "a", &[b"one", b"two"]);
        let both_secrets = secret(&format!("{new}\n{old}"));
        assert_eq!(open(&both_secrets, "a", &sealed).unwrap(), b"onetwo");
        assert!(!sealed.1.concat().windows(3).any(|part| part == b"one"));
        let error = open(&secret(&new), "a", &sealed).unwrap_err().to_string();
        assert!(error.contains(&secret(&old).fingerprint()), "{error}");
        let (header, pieces) = sealed.clone();
        let [one, two] = <[Vec<u8>; 2]>::try_from(pieces).unwrap();
        let mut tampered = one.clone();
        tampered[0] ^= 1;
        for changed_pieces in [
            vec![one.clone()],
            vec![two.clone()],
            vec![two.clone(), one.clone()],
            vec![tampered, two],
            vec![one, Vec::new()],
        ] {
            let opened = open(&both_secrets, "a", &(header.clone(), changed_pieces));
            assert_eq!(opened, Err(OpenError::Changed));
        }
        assert_eq!(open(&both_secrets, "b", &sealed), Err(OpenError::Changed));
        let plain = (b"{}".to_vec(), Vec::new());
        assert_eq!(
            open(&both_secrets, "a", &plain),
            Err(OpenError::NotEncrypted)
        );
        assert_eq!(
            open(&both_secrets, "a", &(header[..20].to_vec(), Vec::new())),
            Err(OpenError::Changed)
        );
    }
}
