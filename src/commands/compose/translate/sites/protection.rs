//! A site's password, and the labels of other proxies that ask for a protection.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kagero_resource::validate::ingress::{is_unenforced_access_rule, names_access_rule};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

use crate::translate::labels::{self, PASSWORD};
use crate::translate::{Field, Service, traefik};

/// Compose takes the parts of an unescaped hash for variables, and what is left of it must not become the password.
const PASSWORD_LENGTH_MIN: usize = 8;
/// A label belongs to a proxy if a word of its key, up to the first slash or else the first word, is one of these.
const PROXIES: [&str; 17] = [
    "authelia",
    "authentik",
    "bunkerweb",
    "caddy",
    "haproxy",
    "ingress",
    "kong",
    "nginx",
    "npm",
    "oauth2",
    "pangolin",
    "pomerium",
    "proxy",
    "swag",
    "tinyauth",
    "tsdproxy",
    "zoraxy",
];
/// With Caddy's labels, these hold a rule too, or name a snippet that does.
const CADDY_RULES: [&str; 5] = ["abort", "client_ip", "import", "remote_ip", "respond"];

/// The label's users as an `htpasswd` file. No refusal quotes the label.
pub fn users(label: &Field<'_>) -> String {
    let lines = label
        .value
        .as_str()
        .unwrap_or_default()
        .lines()
        .map(str::trim);
    let mut users = BTreeMap::new();
    for line in lines.filter(|line| !line.is_empty()) {
        let (name, password) = line.split_once(':').unwrap_or_default();
        if name.is_empty() || name.starts_with('#') || name.contains(char::is_whitespace) {
            label.refuse(
                "needs NAME:PASSWORD, on a line for each user, such as alice:${SITE_PASSWORD}",
            );
        }
        let hash = hashed(password.trim()).unwrap_or_else(|fault| {
            label.refuse(fault);
            String::new()
        });
        if users.insert(name, hash).is_some() {
            label.refuse("names a user twice; remove one line");
        }
    }
    if users.is_empty() {
        label.refuse("is empty; give it NAME:PASSWORD, and check its variables");
    }
    let lines = users.iter().map(|(name, hash)| format!("{name}:{hash}\n"));
    lines.collect::<Vec<_>>().concat()
}

/// The hash has no salt, so that each `up` gives the same Secret. Who reads that can read the services' variables too.
fn hashed(password: &str) -> Result<String, String> {
    let parts: Vec<_> = password.split('$').collect();
    let is_whole = match parts[..] {
        ["", "2a" | "2b" | "2y", cost, rest] => cost.len() == 2 && rest.len() == 53,
        ["", "apr1" | "1", _, hash] => hash.len() == 22,
        ["", _, ..] if parts.len() > 2 || password.starts_with("$2") => false,
        _ if password.starts_with("{SHA}") => password.len() == 33,
        _ if password.chars().count() < PASSWORD_LENGTH_MIN => {
            return Err(format!(
                "a password needs at least {PASSWORD_LENGTH_MIN} characters; check its variable, and write each `$` as `$$`"
            ));
        }
        _ => {
            let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, password.as_bytes());
            return Ok(format!("{{SHA}}{}", STANDARD.encode(hash)));
        }
    };
    let fault = "has a hash that is damaged, or not one of `htpasswd -B`; write each `$` as `$$`";
    is_whole
        .then(|| password.to_owned())
        .ok_or(fault.to_owned())
}

/// For a service with a site. Refuses what would have kept visitors out behind another proxy, unless a password does.
pub fn check_foreign(service: &Service<'_>, has_password: bool) {
    let places = labels::of(&service.field).into_iter();
    let places = places.chain([service.field.get("annotations")]);
    for (key, label) in places.flat_map(|labels| labels.entries()) {
        if !asks_for_protection(service, key, label.value.as_str().unwrap_or_default()) {
            if key.contains("ingress.kubernetes.io/") {
                label.warn("has no effect on the site, which takes only Kagero's own labels");
            }
        } else if has_password {
            label.warn(format!(
                "has no effect; only `{PASSWORD}` protects the site"
            ));
        } else {
            label.refuse(format!(
                "asks another proxy for a protection, and the site would be open without it; protect the site with \
                 `{PASSWORD}`, or remove this label if it is for everybody"
            ));
        }
    }
}

fn asks_for_protection(service: &Service<'_>, key: &str, value: &str) -> bool {
    if let Some(key) = key.strip_prefix(traefik::PREFIX) {
        return traefik::may_protect(service, key, value);
    }
    if is_unenforced_access_rule(key, value, |_| None) {
        return true;
    }
    let key = key.to_ascii_lowercase();
    let separators = ['.', '_', '-'];
    let owner = key.split_once('/').or_else(|| key.split_once(separators));
    let mut words = owner.map_or(&*key, |(owner, _)| owner).split(separators);
    let is_off = ["false", "no", "none", "off"].contains(&&*value.trim().to_ascii_lowercase());
    let is_caddy_rule = key.starts_with("caddy") && CADDY_RULES.iter().any(|it| key.contains(it));
    !is_off
        && words.any(|word| PROXIES.contains(&word))
        && (names_access_rule(&key) || is_caddy_rule)
}
