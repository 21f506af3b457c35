//! [`Users`]: names and passwords, as Apache's `htpasswd` writes them, for HTTP's basic authentication (RFC 7617).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::header::HeaderValue;
use kagero_http_client::header_value;
use md5::{Digest, Md5};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest};
use ring::hmac;
use tokio::sync::Semaphore;

/// Limits the number of concurrent password checks. By design, a bcrypt check may take 100 ms of processor time.
static GLOBAL_CHECK_PERMITS: Semaphore = Semaphore::const_new(2);
/// The highest accepted bcrypt cost. A check at this cost takes about a second. Without a limit, a Secret could contain
/// hashes that take a year to check. Two such checks would hold both [`GLOBAL_CHECK_PERMITS`], and block all other checks.
const BCRYPT_COST_MAX: u32 = 14;
/// The maximum length of a password in bytes. The limit is needed because MD5-crypt hashes the password about 2,000
/// times. `htpasswd` allows 255 bytes.
const PASSWORD_BYTES_MAX: usize = 1 << 10;
/// The maximum number of cached correct passwords. The cache avoids a slow check for every request. A full cache is cleared.
const CACHE_ENTRIES_MAX: usize = 1_000;
/// The base-64 alphabet of MD5-crypt.
const CRYPT_ALPHABET: &[u8; 64] =
    b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

/// The users of a route with basic authentication.
pub struct Users {
    /// The value of the `WWW-Authenticate` header, which names the realm.
    challenge: HeaderValue,
    /// Password hashes by user name. All Ingresses that name the same Secret share this map.
    hashes: Arc<BTreeMap<String, Hash>>,
    /// The password of an unknown name is checked against a real user's hash, the "decoy". This key selects that hash.
    /// The key is derived from the password hashes, so it is secret, and the same on all nodes.
    decoy_key: hmac::Key,
    /// The digests of the `name:password` pairs that were already found to be correct.
    verified_cache: Mutex<BTreeSet<[u8; 32]>>,
    /// Allows one password check at a time for this route. An attacker who guesses passwords then delays only the users
    /// of this route.
    route_check_permit: Arc<Semaphore>,
}

#[derive(Clone, Debug)]
enum Hash {
    /// MD5-crypt. `prefix` is `$apr1$` (the default of `htpasswd`) or `$1$`.
    Md5 {
        prefix: &'static str,
        encoded_hash: String,
    },
    Bcrypt(String),
    Sha1(Vec<u8>),
}

impl fmt::Debug for Users {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = self.hashes.keys();
        f.debug_struct("Users")
            .field("names", &names.collect::<Vec<_>>())
            .finish_non_exhaustive()
    }
}

/// The `WWW-Authenticate` header for a realm.
fn realm_header(realm: &str) -> Result<HeaderValue, String> {
    let realm: String = realm.chars().filter(|c| *c != '"' && *c != '\\').collect();
    let header = header_value(format!("Basic realm=\"{realm}\""));
    header.map_err(|_| "the realm has control characters".to_owned())
}

impl Users {
    /// Reads lines like `name:$apr1$salt$hash`. The error describes the first problem in the file.
    pub fn parse(realm: &str, file: &str) -> Result<Self, String> {
        let lines = file.lines().map(str::trim);
        let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
        let parse_line = |line: &str| {
            let (name, hash) = line.split_once(':').ok_or("a line has no colon")?;
            Ok((name.to_owned(), hash.to_owned()))
        };
        Self::new(realm, lines.map(parse_line).collect::<Result<_, String>>()?)
    }

    /// `users` maps each user's name to the password hash.
    pub fn new(realm: &str, users: BTreeMap<String, String>) -> Result<Self, String> {
        let secret: String = users.values().map(String::as_str).collect();
        let hashes = users.into_iter().map(|(name, text)| {
            // Like nginx, ignore the comment in a line like `name:hash:comment`.
            let text = text.split(':').next().unwrap_or_default();
            match Hash::parse(text.trim()) {
                Some(hash) => Ok((name, hash)),
                None => Err(format!(
                    "the password of {name} is not hashed with bcrypt (at most -C {BCRYPT_COST_MAX}), MD5 or SHA: use `htpasswd -B`"
                )),
            }
        });
        Ok(Self {
            challenge: realm_header(realm)?,
            hashes: Arc::new(hashes.collect::<Result<_, String>>()?),
            decoy_key: hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()),
            verified_cache: Mutex::default(),
            route_check_permit: Arc::new(Semaphore::new(1)),
        })
    }

    /// The same users for another realm. The hashes are shared, not copied.
    pub fn with_realm(&self, realm: &str) -> Result<Self, String> {
        Ok(Self {
            challenge: realm_header(realm)?,
            hashes: self.hashes.clone(),
            decoy_key: self.decoy_key.clone(),
            verified_cache: Mutex::default(),
            route_check_permit: Arc::new(Semaphore::new(1)),
        })
    }

    /// The `WWW-Authenticate` header for a client without a correct password.
    pub(crate) fn challenge(&self) -> HeaderValue {
        self.challenge.clone()
    }

    /// Returns a decoy: the hash of a real user, which is checked if `name` is unknown.
    ///
    /// Some hashes take longer to check than others, and the response time must not reveal that `name` is unknown. So
    /// an unknown name must behave like a random real user: it always gets the same decoy, and each hash is equally
    /// likely to be that decoy.
    fn decoy(&self, name: &str) -> Option<&Hash> {
        let tag = hmac::sign(&self.decoy_key, name.as_bytes());
        let number = u32::from_be_bytes(*tag.as_ref().first_chunk()?) as usize;
        let index = number.checked_rem(self.hashes.len())?;
        self.hashes.values().nth(index)
    }

    /// Whether an `Authorization` header has the name and password of a user.
    pub(crate) async fn accepts(&self, authorization: Option<&HeaderValue>) -> bool {
        let Some((name, password)) = authorization.and_then(credentials) else {
            return false;
        };
        // An unknown name is checked against another user's hash, so that the response time does not show which names exist.
        let user_hash = self.hashes.get(&name);
        let user_exists = user_hash.is_some();
        let Some(hash) = user_hash.or(self.decoy(&name)) else {
            return false;
        };
        let cache_key = digest(&SHA256, format!("{name}:{password}").as_bytes());
        let cache_key: [u8; 32] = cache_key.as_ref().try_into().expect("SHA-256 has 32 bytes");
        let verified_cache = || {
            self.verified_cache
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
        };
        if verified_cache().contains(&cache_key) {
            return true;
        }
        let Ok(route_permit) = self.route_check_permit.clone().acquire_owned().await else {
            return false;
        };
        // Another request may have verified the same password while this one waited for the permit.
        if verified_cache().contains(&cache_key) {
            return true;
        }
        let Ok(global_permit) = GLOBAL_CHECK_PERMITS.acquire().await else {
            return false;
        };
        let hash = hash.clone();
        #[expect(
            clippy::disallowed_methods,
            reason = "simulations never run this code, and the check must not block the thread's other connections"
        )]
        let check = tokio::task::spawn_blocking(move || {
            // This closure keeps running if the client disconnects, so it must own both permits.
            let is_correct = std::hint::black_box(hash.verify(&password)) && user_exists;
            drop(global_permit);
            (is_correct, route_permit)
        });
        let Ok((is_correct, _route_permit)) = check.await else {
            return false;
        };
        if is_correct {
            let mut verified_cache = verified_cache();
            if verified_cache.len() >= CACHE_ENTRIES_MAX {
                verified_cache.clear();
            }
            verified_cache.insert(cache_key);
        }
        is_correct
    }
}

/// Extracts the name and the password from an `Authorization` header.
fn credentials(authorization: &HeaderValue) -> Option<(String, String)> {
    let (scheme, encoded) = authorization.to_str().ok()?.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let text = String::from_utf8(STANDARD.decode(encoded.trim()).ok()?).ok()?;
    let (name, password) = text.split_once(':')?;
    (password.len() <= PASSWORD_BYTES_MAX).then(|| (name.to_owned(), password.to_owned()))
}

impl Hash {
    fn parse(text: &str) -> Option<Self> {
        if let Some(hash) = text.strip_prefix("{SHA}") {
            return STANDARD.decode(hash).ok().map(Self::Sha1);
        }
        for prefix in ["$apr1$", "$1$"] {
            let rest = text.strip_prefix(prefix);
            if rest.is_some_and(|rest| rest.split('$').count() == 2) {
                let encoded_hash = text.to_owned();
                return Some(Self::Md5 {
                    prefix,
                    encoded_hash,
                });
            }
        }
        let mut bcrypt_prefixes = ["$2a$", "$2b$", "$2y$"].iter();
        let rest = bcrypt_prefixes.find_map(|prefix| text.strip_prefix(prefix))?;
        let cost: u32 = rest.split('$').next()?.parse().ok()?;
        (cost <= BCRYPT_COST_MAX).then(|| Self::Bcrypt(text.to_owned()))
    }

    fn verify(&self, password: &str) -> bool {
        match self {
            Self::Bcrypt(hash) => bcrypt::verify(password, hash).unwrap_or(false),
            Self::Sha1(hash) => {
                digest(&SHA1_FOR_LEGACY_USE_ONLY, password.as_bytes()).as_ref() == hash
            }
            Self::Md5 {
                prefix,
                encoded_hash,
            } => {
                let salt = encoded_hash[prefix.len()..].split('$').next();
                md5_crypt(prefix, salt.unwrap_or_default(), password) == *encoded_hash
            }
        }
    }
}

/// FreeBSD's MD5-crypt, by Poul-Henning Kamp. Apache uses it with a different `prefix` (`apr_md5_encode`).
fn md5_crypt(prefix: &str, salt: &str, password: &str) -> String {
    let (salt, password) = (salt.as_bytes(), password.as_bytes());
    let md5_of = |parts: &[&[u8]]| {
        let hash = parts.iter().fold(Md5::new(), Md5::chain_update);
        <[u8; 16]>::from(hash.finalize())
    };
    let mut hash = md5_of(&[password, salt, password]);
    let mut initial_md5 = Md5::new_with_prefix(password);
    initial_md5.update(prefix);
    initial_md5.update(salt);
    let mut bytes_left = password.len();
    while bytes_left > 0 {
        let part = bytes_left.min(hash.len());
        initial_md5.update(&hash[..part]);
        bytes_left -= part;
    }
    let mut bits = password.len();
    while bits > 0 {
        let byte: &[u8] = if bits & 1 == 1 { &[0] } else { &password[..1] };
        initial_md5.update(byte);
        bits >>= 1;
    }
    hash = initial_md5.finalize().into();
    for round in 0..1_000 {
        let (begin, end) = if round % 2 == 1 {
            (password, &hash[..])
        } else {
            (&hash[..], password)
        };
        let salt: &[u8] = if round % 3 == 0 { &[] } else { salt };
        let middle: &[u8] = if round % 7 == 0 { &[] } else { password };
        hash = md5_of(&[begin, salt, middle, end]);
    }
    let mut text = format!("{prefix}{}$", String::from_utf8_lossy(salt));
    let mut push_digits = |mut bits: u32, digit_count: usize| {
        for _ in 0..digit_count {
            text.push(char::from(CRYPT_ALPHABET[bits as usize & 63]));
            bits >>= 6;
        }
    };
    for [a, b, c] in [[0, 6, 12], [1, 7, 13], [2, 8, 14], [3, 9, 15], [4, 10, 5]] {
        push_digits(u32::from_be_bytes([0, hash[a], hash[b], hash[c]]), 4);
    }
    push_digits(u32::from(hash[11]), 2);
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Hashes of the password `secret`. They were generated with `openssl passwd`, except for the bcrypt hash, which is
    /// from the C library's `crypt`.
    const HASHES_OF_SECRET: [&str; 4] = [
        "$apr1$xxxxxxxx$/mULyOsdWlXlIt5U99q7h1",
        "$1$xxxxxxxx$bH1lrXyGkOmN4z/eqsnKd0",
        "{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=",
        "$2b$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW",
    ];

    fn basic_auth_header(pair: &str) -> HeaderValue {
        HeaderValue::try_from(format!("Basic {}", STANDARD.encode(pair))).unwrap()
    }

    #[tokio::test]
    async fn only_the_correct_name_and_password_are_accepted() {
        for hash in HASHES_OF_SECRET {
            let users = Users::parse("r", &format!("# users\nme:{hash}\n\n")).unwrap();
            for (pair, expected) in [
                ("me:secret", true),
                ("me:secret", true), // now from the cache
                ("me:secres", false),
                ("me:", false),
                ("you:secret", false),
                ("me", false),
            ] {
                assert_eq!(
                    users.accepts(Some(&basic_auth_header(pair))).await,
                    expected,
                    "{hash} {pair}"
                );
            }
            assert!(!users.accepts(None).await);
            assert!(
                !users
                    .accepts(Some(&HeaderValue::from_static("Bearer x")))
                    .await
            );
        }
    }

    #[tokio::test]
    async fn an_unknown_name_must_also_wait_for_the_permit_to_check_a_password() {
        let users = Users::parse("r", &format!("me:{}", HASHES_OF_SECRET[3])).unwrap();
        let _permit = users.route_check_permit.acquire().await.unwrap();
        let (header, short_timeout) = (
            basic_auth_header("you:guess"),
            std::time::Duration::from_millis(10),
        );
        let answer = tokio::time::timeout(short_timeout, users.accepts(Some(&header))).await;
        assert!(answer.is_err());
    }

    #[test]
    fn decoy_hashes_are_evenly_spread_and_the_same_on_each_node() {
        let file = format!("a:{}\nb:{}", HASHES_OF_SECRET[2], HASHES_OF_SECRET[3]);
        let names_with_bcrypt_decoy = || -> Vec<u32> {
            let users = Users::parse("r", &file).unwrap();
            let has_bcrypt_decoy =
                |n: &u32| matches!(users.decoy(&n.to_string()), Some(Hash::Bcrypt(_)));
            (0..1_000).filter(has_bcrypt_decoy).collect()
        };
        let names_on_first_node = names_with_bcrypt_decoy();
        assert!(
            (400..600).contains(&names_on_first_node.len()),
            "{}",
            names_on_first_node.len()
        );
        assert_eq!(names_on_first_node, names_with_bcrypt_decoy());
        assert!(Users::parse("r", "").unwrap().decoy("a").is_none());
    }

    #[test]
    fn unsupported_password_hash_is_refused() {
        for (file, expected_error) in [
            ("me", "no colon"),
            ("me:secret", "password of me"),
            ("me:$6$salt$hash", "htpasswd -B"),
            ("me:$apr1$salt", "password of me"),
            // A hash with cost 31 would take a week to check.
            (
                "me:$2b$31$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW",
                "at most -C 14",
            ),
        ] {
            let error = Users::parse("r", file).unwrap_err();
            assert!(error.contains(expected_error), "{error}");
        }
        let users = Users::parse("a \"b\"", "").unwrap();
        assert_eq!(users.challenge(), "Basic realm=\"a b\"");
    }

    #[tokio::test]
    async fn a_check_keeps_its_permit_when_its_client_disconnects() {
        let slow_hash = HASHES_OF_SECRET[3].replace("$04$", "$08$");
        let users = Users::parse("r", &format!("me:{slow_hash}")).unwrap();
        let header = basic_auth_header("me:guess");
        // Other tests may hold the global permits, and then no check starts. So try repeatedly.
        let mut is_permit_held = false;
        for _ in 0..1_000 {
            let short_timeout = std::time::Duration::from_millis(1);
            let _ = tokio::time::timeout(short_timeout, users.accepts(Some(&header))).await;
            is_permit_held = users.route_check_permit.available_permits() == 0;
            if is_permit_held {
                break;
            }
        }
        assert!(is_permit_held);
        let too_long_pair = format!("me:{}", "a".repeat(PASSWORD_BYTES_MAX + 1));
        assert_eq!(credentials(&basic_auth_header(&too_long_pair)), None);
    }

    #[test]
    fn with_realm_shares_the_hashes_instead_of_copying_them() {
        let users = Users::parse("a", "").unwrap();
        let other = users.with_realm("会員").unwrap();
        assert!(Arc::ptr_eq(&users.hashes, &other.hashes));
        assert_eq!(other.challenge(), "Basic realm=\"会員\"");
    }
}
