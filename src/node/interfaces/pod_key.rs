//! Generates the private keys for pods' certificates, with the node's random number generator.

use kagero_trust::PodKey;

use super::entropy::Entropy;

/// Generates a key of the given Kubernetes `keyType`. Returns `None` if this node cannot generate that type.
///
/// A P-384 key uses the operating system's random numbers, because the crate `ring` accepts no other generator. The
/// simulator must be deterministic, so simulated pods must use the other key types.
pub fn pod_key(key_type: &str, entropy: &Entropy) -> Option<PodKey> {
    match key_type {
        "ECDSAP256" => Some(PodKey::p256(entropy.bytes())),
        "ED25519" => Some(PodKey::ed25519(entropy.bytes())),
        "ECDSAP384" => PodKey::p384(&ring::rand::SystemRandom::new()),
        _ => None,
    }
}
