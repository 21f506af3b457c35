//! [`Affinity`]: a cookie keeps a browser with one endpoint. Nodes share no state for this: each computes the same
//! endpoint from the cookie.
//!
//! The cookie is `KEY|BACKEND`, two hexadecimal numbers. The key ranks the endpoints (rendezvous hashing). A random key
//! spreads sessions evenly, also over endpoints that come later. The hash of an endpoint, as a key, always ranks that
//! endpoint first. `BACKEND` tells a canary's sessions from the others.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use hyper::header::{HeaderMap, HeaderValue};
use kagero_http_client::header_value;

use crate::cookies::cookie_values;

/// The cookie of a route.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Affinity {
    /// The cookie's name.
    pub name: Arc<str>,
    /// The cookie's `Path`.
    pub path: Arc<str>,
    /// Further attributes, such as `; HttpOnly`.
    pub attributes: Arc<str>,
    /// After how many seconds the cookie `Expires`.
    pub expires_seconds: Option<u32>,
    /// Whether the cookie is `Secure`. If `None`, it is for visitors who use HTTPS.
    pub is_secure: Option<bool>,
    /// Whether sessions stay where they are when endpoints are added.
    pub is_persistent: bool,
    /// Whether a session whose endpoint fails once stays with the endpoint that answered instead.
    pub changes_on_failure: bool,
}

/// The session of one request.
#[derive(Debug)]
pub(crate) struct Session {
    affinity: Arc<Affinity>,
    key: u64,
    backend: u64,
    is_new: bool,
}

impl Affinity {
    /// Whether a request has a cookie from the backend with this name.
    pub(crate) fn is_bound_to(&self, backend: &str, request: &HeaderMap) -> bool {
        let backend = Some(hash(backend.as_bytes()));
        self.cookies(request).any(|cookie| cookie.1 == backend)
    }

    /// The key of a request's first cookie, whichever backend has set it.
    pub(crate) fn key(&self, request: &HeaderMap) -> Option<u64> {
        self.cookies(request).next().map(|(key, _)| key)
    }

    /// The key and the backend of each cookie. Any other value, such as one from ingress-nginx, serves as a key too.
    fn cookies<'a>(&'a self, request: &'a HeaderMap) -> impl Iterator<Item = (u64, Option<u64>)> {
        let parse = |value: &[u8]| {
            let (key, backend) = str::from_utf8(value).ok()?.split_once('|')?;
            let number = |text| u64::from_str_radix(text, 16).ok();
            Some((number(key)?, number(backend)))
        };
        let values = cookie_values(request, &self.name).filter(|value| !value.is_empty());
        values.map(move |value| parse(value).unwrap_or_else(|| (hash(value), None)))
    }
}

impl Session {
    /// Continues a request's session, or starts one. `next_index` chooses among `endpoints` for a new persistent session.
    pub(crate) fn of(
        affinity: &Arc<Affinity>,
        request: &HeaderMap,
        backend: &str,
        endpoints: &[String],
        next_index: impl FnOnce() -> usize,
    ) -> Self {
        let known_key = affinity.key(request).filter(|key| {
            !affinity.is_persistent
                || endpoints
                    .iter()
                    .any(|endpoint| hash(endpoint.as_bytes()) == *key)
        });
        let key = match known_key {
            Some(key) => key,
            None if affinity.is_persistent && !endpoints.is_empty() => {
                hash(endpoints[next_index() % endpoints.len()].as_bytes())
            }
            None => random(),
        };
        Self {
            affinity: affinity.clone(),
            key,
            backend: hash(backend.as_bytes()),
            is_new: known_key.is_none(),
        }
    }

    /// The first `count` endpoints to try.
    pub(crate) fn rank(&self, endpoints: &[String], count: usize) -> Arc<[String]> {
        let mut best: Vec<(u64, &String)> = Vec::with_capacity(count + 1);
        for endpoint in endpoints {
            let entry = (mix(self.key ^ hash(endpoint.as_bytes())), endpoint);
            best.insert(best.partition_point(|other| *other < entry), entry);
            best.truncate(count);
        }
        best.into_iter()
            .map(|(_, endpoint)| endpoint.clone())
            .collect()
    }

    /// The `Set-Cookie` for the response, if one is needed. `substitute` has answered in place of the first endpoint.
    #[expect(clippy::disallowed_methods, reason = "simulated nodes have no Ingress")]
    pub(crate) fn set_cookie(&self, substitute: Option<&str>, is_tls: bool) -> Option<HeaderValue> {
        let Affinity {
            name,
            path,
            attributes,
            ..
        } = &*self.affinity;
        let key = match substitute {
            Some(endpoint) if self.is_new || self.affinity.changes_on_failure => {
                hash(endpoint.as_bytes())
            }
            _ => self.is_new.then_some(self.key)?,
        };
        let mut cookie = format!("{name}={key:x}|{:x}; Path={path}{attributes}", self.backend);
        if let Some(seconds) = self.affinity.expires_seconds {
            let time = SystemTime::now() + Duration::from_secs(seconds.into());
            cookie.extend(["; Expires=", &httpdate::fmt_http_date(time)]);
        }
        if self.affinity.is_secure.unwrap_or(is_tls) {
            cookie.push_str("; Secure");
        }
        header_value(cookie).ok()
    }
}

/// A random number that costs no system call.
pub(crate) fn random() -> u64 {
    RandomState::new().hash_one(0_u8)
}

/// FNV-1a, mixed. It must not change: nodes of different versions read the same cookies.
fn hash(bytes: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    mix(bytes.iter().fold(0xcbf2_9ce4_8422_2325, step))
}

/// The last step of SplitMix64. It maps 0, and only 0, to 0.
fn mix(mut number: u64) -> u64 {
    number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

#[cfg(test)]
mod tests {
    use hyper::header::COOKIE;

    use super::*;

    fn endpoints(count: usize) -> Vec<String> {
        (0..count).map(|last| format!("10.0.0.{last}:80")).collect()
    }

    /// The endpoint for a cookie, and the cookie that is set.
    fn visit(is_persistent: bool, cookie: &str, endpoints: &[String]) -> (String, Option<String>) {
        let affinity = Arc::new(Affinity {
            name: "a".into(),
            is_persistent,
            ..Affinity::default()
        });
        let request = HeaderMap::from_iter([(COOKIE, header_value(cookie).unwrap())]);
        let session = Session::of(&affinity, &request, "web", endpoints, || 0);
        let cookie = session.set_cookie(None, false);
        (
            session.rank(endpoints, 3)[0].clone(),
            cookie.map(|cookie| cookie.to_str().unwrap().to_owned()),
        )
    }

    #[test]
    fn a_new_endpoint_takes_its_share_of_balanced_sessions_and_no_others_move() {
        let (all, mut moved) = (endpoints(4), 0);
        for number in 0..1_000 {
            let cookie = format!("b=ä; a={number}");
            let (before, after) = (
                visit(false, &cookie, &all[..3]),
                visit(false, &cookie, &all),
            );
            assert!(before == after || after == (all[3].clone(), None));
            moved += usize::from(before != after);
        }
        assert!((200..300).contains(&moved), "{moved}");
    }

    #[test]
    fn a_persistent_session_moves_only_when_its_endpoint_is_gone() {
        let all = endpoints(100);
        let cookie = visit(true, "a=other", &all[..1]).1.unwrap();
        assert_eq!(visit(true, &cookie, &all), (all[0].clone(), None));
        let new_cookie = visit(true, &cookie, &all[1..]).1.unwrap();
        assert_eq!(visit(true, &new_cookie, &all), (all[1].clone(), None));
    }
}
