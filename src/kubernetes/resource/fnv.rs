//! FNV-1a (<http://www.isthe.com/chongo/tech/comp/fnv/>). Unlike the standard library's hash, it gives the same result
//! in every process and release. It is not cryptographic, so it does not protect against deliberate collisions.

/// The initial state of a hash, which is also the hash of empty input.
pub const INITIAL_STATE: u64 = 0xcbf2_9ce4_8422_2325;
const PRIME: u64 = 0x0100_0000_01b3;

/// Adds `bytes` to the hash `state`, and returns the new hash.
pub fn hash(state: u64, bytes: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(PRIME);
    bytes.iter().fold(state, step)
}
