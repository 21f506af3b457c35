//! [`TokenKeys`]: signs and verifies JSON Web Tokens (RFC 7519). Only ES256 (RFC 7518, 3.4) is supported, so a token
//! cannot choose a weak algorithm.
//!
//! A token's claims are its payload. The caller provides them as JSON, and this module does not parse them.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use p256::ecdsa::signature::Signer;
use p256::ecdsa::{Signature, SigningKey};
use ring::signature::{ECDSA_P256_SHA256_FIXED, UnparsedPublicKey};
use serde_json::Value;

use crate::authority::secret_key;
use crate::secret::{ClusterSecret, fingerprint};

/// The longest token that is checked, in bytes. A ServiceAccount token has about 1,000 bytes.
pub(crate) const TOKEN_BYTES_MAX: usize = 16 << 10;
/// The first byte of an uncompressed public key, which contains both coordinates (SEC 1, 2.3.3).
const UNCOMPRESSED_TAG: u8 = 4;

/// A key with which others can check tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicKey {
    /// The key id that tokens refer to.
    pub id: String,
    /// The x coordinate: 32 bytes, encoded as base64url.
    pub x: String,
    /// The y coordinate, in the same form.
    pub y: String,
    /// The whole key as an uncompressed point (SEC 1).
    point: Vec<u8>,
}

/// Reads the key id from a token's header. The key id is the fingerprint of the secret that signed the token. This
/// function does not verify the signature; [`TokenKeys::claims`] does.
pub fn signer_fingerprint(token: &str) -> Option<String> {
    let (header, _) = token.split_once('.')?;
    let header: Value = serde_json::from_slice(&BASE64.decode(header).ok()?).ok()?;
    header["kid"].as_str().map(str::to_owned)
}

/// The keys for tokens: one, or two while the cluster's secret is being replaced (a rotation). The newest key signs new
/// tokens. Tokens signed by either key are accepted.
pub struct TokenKeys {
    signer: SigningKey,
    public_keys: Vec<PublicKey>,
}

impl TokenKeys {
    /// Derives the keys from the secret. Equal secrets give equal keys.
    pub fn new(secret: &ClusterSecret) -> Self {
        let keys = secret.all().map(|secret| {
            let key = SigningKey::from(&secret_key(secret, "tokens"));
            (key, fingerprint(secret))
        });
        let keys: Vec<_> = keys.collect();
        Self {
            public_keys: keys
                .iter()
                .map(|(key, id)| PublicKey::new(key, id))
                .collect(),
            signer: keys[0].0.clone(),
        }
    }

    /// Returns a signed token with these claims.
    pub fn sign(&self, claims: &[u8]) -> String {
        let header = format!(r#"{{"alg":"ES256","kid":"{}"}}"#, self.public_keys[0].id);
        let signed_text = format!("{}.{}", BASE64.encode(header), BASE64.encode(claims));
        let signature: Signature = self.signer.sign(signed_text.as_bytes());
        format!("{signed_text}.{}", BASE64.encode(signature.to_bytes()))
    }

    /// Verifies that one of these keys has signed the token, and returns the token's claims. The caller must check that
    /// the token has not expired.
    pub fn claims(&self, token: &str) -> Option<Vec<u8>> {
        if token.len() > TOKEN_BYTES_MAX {
            return None;
        }
        let (signed_text, signature) = token.rsplit_once('.')?;
        let (_, claims) = signed_text.split_once('.')?;
        let signature = BASE64.decode(signature).ok()?;
        let is_signed = |key: &PublicKey| {
            let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, &key.point);
            key.verify(signed_text.as_bytes(), &signature).is_ok()
        };
        let is_verified = self.public_keys.iter().any(is_signed);
        is_verified.then(|| BASE64.decode(claims).ok()).flatten()
    }

    /// The keys with which others can check tokens, the newest first.
    pub fn public_keys(&self) -> &[PublicKey] {
        &self.public_keys
    }
}

impl PublicKey {
    fn new(key: &SigningKey, id: &str) -> Self {
        let compress = false;
        let point = key
            .verifying_key()
            .to_sec1_point(compress)
            .as_bytes()
            .to_vec();
        assert_eq!(
            point[0], UNCOMPRESSED_TAG,
            "the point should be uncompressed"
        );
        let (x, y) = point[1..].split_at(32);
        Self {
            id: id.to_owned(),
            x: BASE64.encode(x),
            y: BASE64.encode(y),
            point,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first line is the current secret. During a rotation, a second line is the previous secret.
    fn secret(lines: &str) -> ClusterSecret {
        ClusterSecret::parse(lines).unwrap()
    }

    #[test]
    fn a_token_is_verified_only_with_the_secret_that_signed_it() {
        let [old, new] = ["0123456789abcdef", "fedcba9876543210"].map(|half| half.repeat(2));
        let token = TokenKeys::new(&secret(&old)).sign(b"{\"sub\":\"a\"}");
        let claims = |lines: &str| TokenKeys::new(&secret(lines)).claims(&token);
        assert_eq!(claims(&old).as_deref(), Some(&b"{\"sub\":\"a\"}"[..]));
        assert!(
            claims(&format!("{new}\n{old}")).is_some(),
            "the old token should be valid during a rotation"
        );
        assert!(
            claims(&new).is_none(),
            "the old token should be invalid after the rotation"
        );
        let signer = signer_fingerprint(&token);
        assert_eq!(signer, Some(secret(&old).fingerprint()));
    }

    #[test]
    fn an_altered_token_is_refused() {
        let keys = TokenKeys::new(&secret(&"0123456789abcdef".repeat(2)));
        let token = keys.sign(b"{\"sub\":\"a\"}");
        let [header, claims, signature] = token.split('.').collect::<Vec<_>>()[..] else {
            panic!("a token should have three parts");
        };
        assert!(keys.claims(&token).is_some());
        let other_claims = BASE64.encode("{\"sub\":\"b\"}");
        let alg_none_header = BASE64.encode(r#"{"alg":"none"}"#);
        for altered in [
            format!("{header}.{other_claims}.{signature}"),
            format!("{alg_none_header}.{claims}."),
            format!("{alg_none_header}.{claims}.{signature}"),
            format!("{header}.{claims}"),
            format!("{token}x"),
            String::new(),
            "a".repeat(TOKEN_BYTES_MAX + 1),
        ] {
            assert!(keys.claims(&altered).is_none(), "{altered}");
        }
    }
}
