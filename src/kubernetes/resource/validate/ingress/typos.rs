//! Finds the annotation that a misspelt key means.

use std::sync::LazyLock;

use super::served::NGINX;
use crate::cache::addresses::ADDRESS;
use crate::cache::crossings::LOGIN_NAMESPACE;
use crate::cache::ingress_hosts::SHARE_HOSTS_WITH;

/// The annotations of ingress-nginx without which a site is open to everybody.
const ACCESS_RULES: [&str; 5] = [
    "allowlist-source-range",
    "auth-secret",
    "auth-url",
    "denylist-source-range",
    "whitelist-source-range",
];

/// The access rule that `key` misspells, with its prefix.
pub(super) fn intended_access_rule(key: &str) -> Option<&'static str> {
    static KEYS: LazyLock<[String; ACCESS_RULES.len()]> =
        LazyLock::new(|| ACCESS_RULES.map(|name| [NGINX.prefix, name].concat()));
    KEYS.iter()
        .map(String::as_str)
        .find(|rule| is_typo_of(key, rule))
}

/// The annotation of Kagero that `key` misspells.
pub(super) fn intended_own_key(key: &str) -> Option<&'static str> {
    let own = [ADDRESS, SHARE_HOSTS_WITH, LOGIN_NAMESPACE];
    own.into_iter().find(|known| is_typo_of(key, known))
}

/// Whether two names differ at exactly one place, by at most two bytes.
pub(in crate::validate) fn is_typo_of(name: &str, known: &str) -> bool {
    let is_equal = |pair: &(u8, u8)| pair.0 == pair.1;
    let start = name.bytes().zip(known.bytes()).take_while(is_equal);
    let end = name
        .bytes()
        .rev()
        .zip(known.bytes().rev())
        .take_while(is_equal);
    name != known && start.count() + end.count() + 2 >= name.len().max(known.len())
}
