//! [`Seals`]: a seal is an HMAC over data that the cluster gives to a worker (a node that does not have the cluster's
//! secret). When the worker sends the data back, the seal proves that the data came from the cluster.

use ring::hmac;

use crate::secret::ClusterSecret;

/// The keys that compute and verify seals. While the secret is being replaced, there are two keys. The newer key
/// computes seals, and both keys verify them.
pub struct Seals(Vec<hmac::Key>);

impl Seals {
    /// Derives the keys from the secret. Equal secrets give equal keys.
    pub fn new(secret: &ClusterSecret) -> Self {
        let keys = secret.derive_all("seals").into_iter();
        Self(
            keys.map(|key| hmac::Key::new(hmac::HMAC_SHA256, &key))
                .collect(),
        )
    }

    /// Computes the seal of `data` for a node.
    pub fn seal(&self, node: &str, data: &[u8]) -> Vec<u8> {
        hmac::sign(&self.0[0], &signed_bytes(node, data))
            .as_ref()
            .to_vec()
    }

    /// Whether `seal` is valid for `data` and this node.
    pub fn verify(&self, seal: &[u8], node: &str, data: &[u8]) -> bool {
        let message = signed_bytes(node, data);
        let mut keys = self.0.iter();
        keys.any(|key| hmac::verify(key, &message, seal).is_ok())
    }
}

/// The bytes that are signed: the node name, a zero byte and the data. A node name cannot contain a zero byte, so
/// different inputs never give the same bytes.
fn signed_bytes(node: &str, data: &[u8]) -> Vec<u8> {
    [node.as_bytes(), b"\0", data].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seal_is_valid_only_for_its_node_and_data() {
        let [old, new] = ["0123456789abcdef", "fedcba9876543210"].map(|half| half.repeat(2));
        let seals = |text: &str| Seals::new(&ClusterSecret::parse(text).unwrap());
        let seal = seals(&old).seal("a", b"pod");
        // While the secret is being replaced, it has two lines: the new secret and the old secret.
        assert!(seals(&format!("{new}\n{old}")).verify(&seal, "a", b"pod"));
        assert!(!seals(&new).verify(&seal, "a", b"pod"));
        assert!(!seals(&old).verify(&seal, "b", b"pod"));
        assert!(!seals(&old).verify(&seal, "a", b"pot"));
        assert!(!seals(&old).verify(b"", "a", b"pod"));
    }
}
