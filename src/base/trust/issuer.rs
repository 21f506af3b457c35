//! [`IssuerKeys`]: the public keys (RFC 7517) of an external token issuer, such as a company's login service. The keys
//! verify the JSON Web Tokens (JWT) of that issuer.
//!
//! The key determines which algorithms are accepted, so a forged token cannot name a weaker algorithm. Symmetric keys
//! are not accepted, because anyone could sign with a published symmetric key.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use ring::signature::{self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey};
use serde::Deserialize;

use crate::jwt::TOKEN_BYTES_MAX;

/// The most keys that are tried for one token. Each takes up to a millisecond. A token normally names exactly one.
const TRIED_KEYS_MAX: usize = 8;

/// The newest set of keys that the issuer has published.
#[derive(Clone, Debug, Default)]
pub struct IssuerKeys(Vec<Key>);

/// Why a token could not be verified.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VerifyError {
    /// The text does not have the form of a token.
    #[error("this is not a token")]
    Malformed,
    /// The token's key is not in this set. The issuer may have published newer keys.
    #[error("its issuer has no key {0:?}")]
    UnknownKey(String),
    /// The token's algorithm does not match its key.
    #[error("it is signed with the algorithm {0:?}, which its issuer's key does not support")]
    Algorithm(String),
    /// The token's key id is missing or not unique, and too many keys would have to be tried.
    #[error(
        "more than {TRIED_KEYS_MAX} keys of its issuer fit it: the issuer must give each key a unique `kid`, and name it in its tokens"
    )]
    AmbiguousKey,
    /// The signature is invalid: the token was altered or forged.
    #[error("its signature is wrong")]
    Forged,
}

/// A JSON Web Key. The field names are those of RFC 7517 and 7518: `kid` is the key id, `kty` the key type, and `crv`
/// the curve. An RSA key has the modulus `n` and the exponent `e`. A key on a curve has the coordinates `x` and `y`.
#[derive(Clone, Debug, Deserialize)]
struct Key {
    #[serde(default)]
    kid: String,
    kty: String,
    #[serde(default)]
    crv: String,
    alg: Option<String>,
    r#use: Option<String>,
    #[serde(default)]
    n: String,
    #[serde(default)]
    e: String,
    #[serde(default)]
    x: String,
    #[serde(default)]
    y: String,
}

/// A token's header, with the signature's algorithm and the key id.
#[derive(Deserialize)]
struct Header {
    alg: String,
    #[serde(default)]
    kid: String,
}

impl IssuerKeys {
    /// Parses a key set. Keys that are not meant for signatures are skipped, as the standard requires.
    ///
    /// # Errors
    /// Fails if the text is not a key set.
    pub fn parse(text: &[u8]) -> Result<Self, serde_json::Error> {
        #[derive(Deserialize)]
        struct KeySet {
            keys: Vec<serde_json::Value>,
        }
        let set: KeySet = serde_json::from_slice(text)?;
        let keys = set.keys.into_iter();
        let keys = keys.filter_map(|key| serde_json::from_value::<Key>(key).ok());
        let is_signing_key =
            |key: &Key| key.r#use.as_deref().is_none_or(|key_use| key_use == "sig");
        Ok(Self(keys.filter(is_signing_key).collect()))
    }

    /// Verifies that one of these keys has signed the token, and returns the token's JWT claims (its JSON payload). The
    /// caller must check that the token has not expired.
    pub fn claims(&self, token: &str) -> Result<Vec<u8>, VerifyError> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(VerifyError::Malformed);
        }
        let (signed_text, signature_bytes) =
            token.rsplit_once('.').ok_or(VerifyError::Malformed)?;
        let (header, claims) = signed_text.split_once('.').ok_or(VerifyError::Malformed)?;
        let decode = |part: &str| BASE64.decode(part).map_err(|_| VerifyError::Malformed);
        let header: Header =
            serde_json::from_slice(&decode(header)?).map_err(|_| VerifyError::Malformed)?;
        let keys = self.0.iter();
        let keys_with_id = keys.filter(|key| header.kid.is_empty() || key.kid == header.kid);
        let keys_with_id: Vec<_> = keys_with_id.collect();
        if keys_with_id.is_empty() {
            return Err(VerifyError::UnknownKey(header.kid));
        }
        let usable_keys = keys_with_id.iter().filter(|key| key.supports(&header.alg));
        let usable_keys: Vec<_> = usable_keys.collect();
        if usable_keys.is_empty() {
            return Err(VerifyError::Algorithm(header.alg));
        }
        if usable_keys.len() > TRIED_KEYS_MAX {
            return Err(VerifyError::AmbiguousKey);
        }
        let (claims, signature_bytes) = (decode(claims)?, decode(signature_bytes)?);
        let is_signed = usable_keys
            .iter()
            .any(|key| key.has_signed(&header.alg, signed_text.as_bytes(), &signature_bytes));
        is_signed.then_some(claims).ok_or(VerifyError::Forged)
    }
}

impl Key {
    fn supports(&self, algorithm: &str) -> bool {
        let fits_key_type = match (&*self.kty, &*self.crv) {
            ("RSA", _) => rsa_parameters(algorithm).is_some(),
            ("EC", "P-256") => algorithm == "ES256",
            ("EC", "P-384") => algorithm == "ES384",
            ("OKP", "Ed25519") => algorithm == "EdDSA",
            _ => false,
        };
        fits_key_type
            && self
                .alg
                .as_deref()
                .is_none_or(|key_alg| key_alg == algorithm)
    }

    fn has_signed(&self, algorithm: &str, text: &[u8], signature_bytes: &[u8]) -> bool {
        let [n, e, x, y] = [&self.n, &self.e, &self.x, &self.y]
            .map(|part| BASE64.decode(part).unwrap_or_default());
        if let Some(parameters) = rsa_parameters(algorithm) {
            let key = RsaPublicKeyComponents { n, e };
            return key.verify(parameters, text, signature_bytes).is_ok();
        }
        // An uncompressed point: the byte 4, followed by both coordinates (SEC 1, 2.3.3).
        let point = [vec![4], x.clone(), y].concat();
        let result = match algorithm {
            "ES256" => UnparsedPublicKey::new(&signature::ECDSA_P256_SHA256_FIXED, point)
                .verify(text, signature_bytes),
            "ES384" => UnparsedPublicKey::new(&signature::ECDSA_P384_SHA384_FIXED, point)
                .verify(text, signature_bytes),
            _ => UnparsedPublicKey::new(&signature::ED25519, x).verify(text, signature_bytes),
        };
        result.is_ok()
    }
}

fn rsa_parameters(algorithm: &str) -> Option<&'static RsaParameters> {
    Some(match algorithm {
        "RS256" => &signature::RSA_PKCS1_2048_8192_SHA256,
        "RS384" => &signature::RSA_PKCS1_2048_8192_SHA384,
        "RS512" => &signature::RSA_PKCS1_2048_8192_SHA512,
        "PS256" => &signature::RSA_PSS_2048_8192_SHA256,
        "PS384" => &signature::RSA_PSS_2048_8192_SHA384,
        "PS512" => &signature::RSA_PSS_2048_8192_SHA512,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keys and tokens that were generated independently, by a Python script with OpenSSL.
    const KEYS: &str = include_str!("testdata/issuer-keys.json");
    const TOKENS: &str = include_str!("testdata/issuer-tokens.txt");

    fn keys() -> IssuerKeys {
        IssuerKeys::parse(KEYS.as_bytes()).unwrap()
    }

    #[test]
    fn a_token_of_each_algorithm_is_verified() {
        let mut tokens = TOKENS.lines();
        for algorithm in ["RS256", "RS512", "PS256", "ES256", "ES384", "EdDSA"] {
            let token = tokens.next().unwrap();
            let claims = keys()
                .claims(token)
                .map_err(|error| format!("{algorithm}: {error}"));
            assert_eq!(claims.unwrap(), br#"{"sub":"alice"}"#, "{algorithm}");
        }
        assert_eq!(tokens.next(), None);
    }

    /// Regression test: a thousand keys with the same id took 0.3 s for each forged token.
    #[test]
    fn only_a_few_keys_are_tried_for_one_token() {
        let token = TOKENS.lines().next().unwrap();
        let with_copies = |count| IssuerKeys(vec![keys().0; count].concat()).claims(token);
        assert!(with_copies(TRIED_KEYS_MAX).is_ok());
        assert_eq!(
            with_copies(TRIED_KEYS_MAX + 1),
            Err(VerifyError::AmbiguousKey)
        );
    }

    #[test]
    fn a_token_with_an_altered_key_id_or_algorithm_is_refused() {
        let token = TOKENS.lines().next().unwrap();
        let [_, claims, signature_bytes] = token.split('.').collect::<Vec<_>>()[..] else {
            panic!("a token should have three parts");
        };
        let error_with_header = |header: &str| {
            let token = [&BASE64.encode(header), claims, signature_bytes].join(".");
            keys().claims(&token).unwrap_err()
        };
        let algorithm_error = |name: &str| VerifyError::Algorithm(name.to_owned());
        assert_eq!(
            error_with_header(r#"{"alg":"none","kid":"rsa"}"#),
            algorithm_error("none")
        );
        assert_eq!(
            error_with_header(r#"{"alg":"HS256","kid":"rsa"}"#),
            algorithm_error("HS256")
        );
        assert_eq!(
            error_with_header(r#"{"alg":"RS256","kid":"p256"}"#),
            algorithm_error("RS256")
        );
        assert_eq!(
            error_with_header(r#"{"alg":"PS256","kid":"rsa"}"#),
            VerifyError::Forged
        );
        assert_eq!(
            error_with_header(r#"{"alg":"RS256","kid":"later"}"#),
            VerifyError::UnknownKey("later".to_owned())
        );
        for malformed in ["", "a.b", "a.b.c"] {
            assert_eq!(
                keys().claims(malformed),
                Err(VerifyError::Malformed),
                "{malformed}"
            );
        }
    }
}
