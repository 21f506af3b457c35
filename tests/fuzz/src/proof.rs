//! Fuzz target `proof`: the input is a client's proof of identity. An input that begins with `{` is used as the claims
//! of a JWT and is signed here, because an unsigned token never gets past the signature check. Any other input is tried
//! both as a token and as a client certificate.

use std::time::{Duration, SystemTime};

use jiff::Timestamp;
use kagero_resource::account_token::Claims;
use kagero_resource::bound_objects::BoundMetadataCache;
use kagero_store::Store;
use kagero_trust::{Authorities, ClusterSecret, Realm, TokenKeys};

/// Checks that the input does not authenticate anyone.
pub fn run(data: &[u8]) {
    let secret = ClusterSecret::parse("0123456789abcdefghijklmnopqrstuv").unwrap();
    let keys = TokenKeys::new(&secret);
    if data.starts_with(b"{") {
        let token = keys.sign(data);
        let Some(claims) = keys.claims(&token) else {
            // The claims are too long for a token.
            return;
        };
        assert_eq!(claims, data);
        if let Ok(claims) = serde_json::from_slice::<Claims>(&claims) {
            let now = Timestamp::from_second(1_800_000_000).unwrap();
            // The store is empty, so the token's ServiceAccount cannot exist.
            let user = claims.user(&Store::new().view(), &BoundMetadataCache::default(), now);
            assert!(
                user.is_err(),
                "the token of a missing ServiceAccount was accepted: {user:?}"
            );
        }
        return;
    }
    if let Ok(token) = std::str::from_utf8(data) {
        assert_eq!(keys.claims(token), None);
    }
    let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_800_000_000);
    let verification = Authorities::new(&secret, Realm::Api).verify_client(data, now);
    assert!(
        verification.problem.is_some(),
        "an unsigned certificate was accepted: {verification:?}"
    );
}
