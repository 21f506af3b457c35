//! [`Seals`]: HMACs over data that the cluster gives to a worker. When the worker sends the data back, they prove that
//! it came from the cluster.

use ring::hmac;

use crate::secret::ClusterSecret;

/// Seals data for a node. While the secret is being replaced there are two keys, and the newer one is used to seal.
pub struct Seals(Vec<hmac::Key>);

impl Seals {
    /// Equal secrets give equal keys.
    pub fn new(secret: &ClusterSecret) -> Self {
        let keys = secret.derive_all("seals").into_iter();
        Self(
            keys.map(|key| hmac::Key::new(hmac::HMAC_SHA256, &key))
                .collect(),
        )
    }

    /// Computes the seal of `thing` for a node.
    pub fn seal(&self, node: &str, thing: &[u8]) -> Vec<u8> {
        hmac::sign(&self.0[0], &sealed(node, thing))
            .as_ref()
            .to_vec()
    }

    /// Whether `seal` is valid for `thing` and this node.
    pub fn fits(&self, seal: &[u8], node: &str, thing: &[u8]) -> bool {
        let sealed = sealed(node, thing);
        let mut keys = self.0.iter();
        keys.any(|key| hmac::verify(key, &sealed, seal).is_ok())
    }
}

/// The bytes that are signed. They are unambiguous, because a node name cannot contain a zero byte.
fn sealed(node: &str, thing: &[u8]) -> Vec<u8> {
    [node.as_bytes(), b"\0", thing].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seal_is_for_one_node_and_one_thing() {
        let [old, new] = ["0123456789abcdef", "fedcba9876543210"].map(|half| half.repeat(2));
        let seals = |text: &str| Seals::new(&ClusterSecret::parse(text).unwrap());
        let seal = seals(&old).seal("a", b"pod");
        assert!(seals(&format!("{new}\n{old}")).fits(&seal, "a", b"pod"));
        assert!(!seals(&new).fits(&seal, "a", b"pod"));
        assert!(!seals(&old).fits(&seal, "b", b"pod"));
        assert!(!seals(&old).fits(&seal, "a", b"pot"));
        assert!(!seals(&old).fits(b"", "a", b"pod"));
    }
}
