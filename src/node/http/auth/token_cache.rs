//! [`TokenCache`]: remembers which ServiceAccount tokens have a valid signature, because verifying one takes longer than
//! the rest of a request. Expiry, bound objects and revocation are not cached: the caller checks them each time.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::hint::black_box;
use std::rc::Rc;

use kagero_resource::account_token::Claims;
use kagero_resource::rbac::User;
use kagero_trust::TokenKeys;

/// The cache is emptied when its tokens have this length. That is about 2,000 tokens, which take 8 MB with their claims.
const TEXT_BYTES_MAX: usize = 2 << 20;

/// A token that this cluster has signed. It has no `Debug`, so that it is never logged.
pub(crate) struct SignedToken {
    text: Box<str>,
    /// The keys that last verified the signature.
    keys: RefCell<Rc<TokenKeys>>,
    pub(crate) claims: Claims,
    pub(crate) user: Rc<User>,
    /// Whether this API is among the token's audiences.
    pub(crate) is_for_api: bool,
}

/// Invariant: `text_bytes` is at least the length of all tokens.
#[derive(Default)]
pub(crate) struct TokenCache {
    /// By the text without the signature, so that the time of a search tells nothing about a signature.
    tokens: BTreeMap<Box<str>, Rc<SignedToken>>,
    text_bytes: usize,
}

impl SignedToken {
    /// Whether one of these keys has signed the token. It is verified again only if the keys have changed.
    pub(crate) fn is_signed_by(&self, keys: &Rc<TokenKeys>) -> bool {
        let mut last_keys = self.keys.borrow_mut();
        let is_signed = Rc::ptr_eq(&last_keys, keys) || keys.claims(&self.text).is_some();
        if is_signed {
            *last_keys = keys.clone();
        }
        is_signed
    }
}

impl TokenCache {
    /// The token, if it is cached and one of `keys` has signed it.
    pub(crate) fn find(&self, keys: &Rc<TokenKeys>, text: &str) -> Option<Rc<SignedToken>> {
        let (signed, signature) = text.rsplit_once('.')?;
        let token = self.tokens.get(signed)?;
        let is_same = is_equal_in_constant_time(&token.text[signed.len() + 1..], signature);
        (is_same && token.is_signed_by(keys)).then(|| token.clone())
    }

    /// Verifies a token and adds it; `None` if none of `keys` has signed it.
    pub(crate) fn verify(&mut self, keys: &Rc<TokenKeys>, text: &str) -> Option<Rc<SignedToken>> {
        let claims: Claims = serde_json::from_slice(&keys.claims(text)?).ok()?;
        let token = Rc::new(SignedToken {
            text: text.into(),
            keys: RefCell::new(keys.clone()),
            user: Rc::new(claims.subject()),
            is_for_api: !claims.valid_audiences(&[]).is_empty(),
            claims,
        });
        if self.text_bytes + text.len() > TEXT_BYTES_MAX {
            *self = Self::default();
        }
        self.text_bytes += text.len();
        self.tokens
            .insert(text.rsplit_once('.')?.0.into(), token.clone());
        Some(token)
    }
}

fn is_equal_in_constant_time(a: &str, b: &str) -> bool {
    let pairs = a.bytes().zip(b.bytes());
    a.len() == b.len() && pairs.fold(0, |bits, (a, b)| black_box(bits | (a ^ b))) == 0
}

#[cfg(test)]
mod tests {
    use kagero_trust::ClusterSecret;
    use serde_json::json;

    use super::*;

    const OLD: &str = "0123456789abcdef0123456789abcdef";
    const NEW: &str = "fedcba9876543210fedcba9876543210";

    fn keys(lines: &str) -> Rc<TokenKeys> {
        Rc::new(TokenKeys::new(&ClusterSecret::parse(lines).unwrap()))
    }

    fn token(name: &str) -> String {
        let bound = json!({"namespace": "a", "serviceaccount": {"name": name}});
        let claims = json!({"aud": [], "exp": 0, "iat": 0, "iss": "", "jti": "", "nbf": 0, "sub": "", "kubernetes.io": bound});
        keys(OLD).sign(claims.to_string().as_bytes())
    }

    #[test]
    fn a_cached_token_ends_with_the_secret_that_signed_it() {
        let (mut cache, token) = (TokenCache::default(), token("a"));
        cache.verify(&keys(OLD), &token).unwrap();
        assert!(
            cache
                .find(&keys(&format!("{NEW}\n{OLD}")), &token)
                .is_some()
        );
        let new = keys(NEW);
        for _ in 0..2 {
            assert!(cache.find(&new, &token).is_none() && cache.verify(&new, &token).is_none());
        }
    }

    #[test]
    fn cached_claims_need_their_own_signature() {
        let (mut cache, keys) = (TokenCache::default(), keys(OLD));
        let (token, other) = (token("a"), token("b"));
        cache.verify(&keys, &token).unwrap();
        let (signed, own) = token.rsplit_once('.').unwrap();
        for signature in [own, "", &own[..10], other.rsplit_once('.').unwrap().1] {
            let found = cache.find(&keys, &format!("{signed}.{signature}"));
            assert_eq!(found.is_some(), signature == own);
        }
    }

    #[test]
    fn a_full_cache_starts_again() {
        let (mut cache, keys) = (TokenCache::default(), keys(OLD));
        cache.verify(&keys, &token("a")).unwrap();
        cache.text_bytes = TEXT_BYTES_MAX;
        cache.verify(&keys, &token("b")).unwrap();
        assert_eq!(
            (cache.tokens.len(), cache.text_bytes),
            (1, token("b").len())
        );
    }
}
