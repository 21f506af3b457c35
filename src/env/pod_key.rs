//! Makes the keys of pods' certificates from the node's random numbers.

use kagero_trust::PodKey;

use super::entropy::Entropy;

/// A new key of a `keyType`; `None` if this node cannot make one.
///
/// A key on P-384 uses the operating system's random numbers, because ring accepts no other generator. So a repeatable
/// simulation must use the other types.
pub fn pod_key(key_type: &str, entropy: &Entropy) -> Option<PodKey> {
    match key_type {
        "ECDSAP256" => Some(PodKey::p256(entropy.bytes())),
        "ED25519" => Some(PodKey::ed25519(entropy.bytes())),
        "ECDSAP384" => PodKey::p384(&ring::rand::SystemRandom::new()),
        _ => None,
    }
}
