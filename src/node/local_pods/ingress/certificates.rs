//! Reads the certificates of Ingresses from TLS Secrets in the store. A Secret is parsed again only when it changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::ByteString;
use k8s_openapi::api::networking::v1::Ingress;
use kagero_ingress::{CertificateError, Certificates, parse_certificate};
use kagero_resource::ObjectKey;
use kagero_resource::cache::ingress_hosts::{redirected_hosts, rules_of, wildcard_of};
use kagero_store::{Revision, View};
use rustls::sign::CertifiedKey;
use serde::Deserialize;

use super::routes::oldest_first;
use super::secrets::{revision, store_key};

/// So many items of an Ingress' `tls` are searched for each host that none of them lists.
const SEARCHED_ITEMS_MAX: usize = 32;

/// The certificates of one door.
pub(super) struct Loaded {
    pub(super) certificates: Certificates,
    /// The hosts of each Ingress that its `tls` does not list, but that one of its certificates is for.
    pub(super) other_hosts: BTreeMap<ObjectKey, BTreeSet<String>>,
}

/// A certificate with its key.
struct KeyPair {
    key: Arc<CertifiedKey>,
    names: BTreeSet<String>,
}

/// The part of a TLS Secret that matters here.
#[derive(Deserialize)]
struct TlsSecret {
    #[serde(default)]
    data: BTreeMap<String, ByteString>,
}

/// The key pair parsed from a Secret, and the Secret's revision (0 if the Secret does not exist).
struct CachedKeyPair {
    revision: Revision,
    /// `None` if the Secret is missing. The error says why it is unusable.
    key: Result<Option<KeyPair>, String>,
}

/// A cache of the TLS Secrets that Ingresses refer to.
pub(super) struct TlsSecretCache {
    /// The self-signed certificate for all hosts that have none of their own.
    default_certificate: Arc<CertifiedKey>,
    cache: BTreeMap<ObjectKey, CachedKeyPair>,
}

/// A Secret that has no usable certificate and key.
#[derive(Debug)]
pub(super) struct UnusableSecret {
    pub(super) secret: ObjectKey,
    /// An Ingress that refers to the Secret.
    pub(super) ingress: ObjectKey,
    pub(super) reason: String,
}

/// The TLS Secrets that an Ingress refers to, each with the hosts that it is used for. A TLS entry without hosts
/// applies to the hosts of all rules.
pub(super) fn tls_secrets_of(
    key: &ObjectKey,
    ingress: &Ingress,
) -> Vec<(ObjectKey, BTreeSet<String>)> {
    let Some(spec) = &ingress.spec else {
        return Vec::new();
    };
    let rules = spec.rules.iter().flatten();
    let rule_hosts: Vec<&String> = rules.filter_map(|rule| rule.host.as_ref()).collect();
    let tls = spec.tls.iter().flatten().filter_map(|tls| {
        let name = tls.secret_name.as_ref().filter(|name| !name.is_empty())?;
        let tls_hosts = tls.hosts.iter().flatten();
        let tls_hosts: Vec<&String> = tls_hosts.collect();
        let hosts = if tls_hosts.is_empty() {
            &rule_hosts
        } else {
            &tls_hosts
        };
        let hosts = hosts.iter().map(|host| host.to_ascii_lowercase());
        Some((ObjectKey::new(&key.namespace, name), hosts.collect()))
    });
    tls.collect()
}

impl TlsSecretCache {
    /// Creates an empty cache.
    pub(super) fn new() -> Result<Self, CertificateError> {
        Ok(Self {
            default_certificate: kagero_ingress::self_signed()?,
            cache: BTreeMap::new(),
        })
    }

    /// Whether one of these Secrets has changed since it was cached. Secrets that are not cached are ignored.
    pub(super) fn has_stale_entry(&self, view: &View, secrets: &BTreeSet<ObjectKey>) -> bool {
        secrets.iter().any(|key| {
            let entry = self.cache.get(key);
            entry.is_some_and(|entry| revision(view, key) != entry.revision)
        })
    }

    /// Returns the certificates for these Ingresses, and the Secrets that are unusable.
    pub(super) fn certificates<'a>(
        &mut self,
        view: &View,
        ingresses: impl Iterator<Item = (&'a ObjectKey, &'a Arc<Ingress>)>,
    ) -> (Loaded, Vec<UnusableSecret>) {
        let (mut key_pairs_by_host, mut unusable) = (BTreeMap::new(), Vec::new());
        let mut old_cache = std::mem::take(&mut self.cache);
        // If several Ingresses name the same host, the oldest one provides its certificate.
        let ingresses = oldest_first(ingresses.collect());
        for &(ingress_key, ingress) in &ingresses {
            for (secret, secret_hosts) in tls_secrets_of(ingress_key, ingress) {
                let current_revision = revision(view, &secret);
                let cached = old_cache
                    .remove(&secret)
                    .filter(|entry| entry.revision == current_revision);
                let entry = self.cache.entry(secret.clone()).or_insert_with(|| {
                    cached.unwrap_or_else(|| CachedKeyPair {
                        revision: current_revision,
                        key: load_key_pair(view, &secret),
                    })
                });
                let is_repeated =
                    |it: &UnusableSecret| it.secret == secret && it.ingress == *ingress_key;
                if let Err(reason) = &entry.key
                    && !unusable.last().is_some_and(is_repeated)
                {
                    unusable.push(UnusableSecret {
                        secret,
                        ingress: ingress_key.clone(),
                        reason: reason.clone(),
                    });
                }
                if let Ok(Some(KeyPair { key, .. })) = &entry.key {
                    for name in secret_hosts {
                        key_pairs_by_host.entry(name).or_insert_with(|| key.clone());
                    }
                }
            }
        }
        let mut other_hosts = BTreeMap::<_, BTreeSet<_>>::new();
        for (ingress_key, ingress) in ingresses {
            for (host, key) in self.for_other_hosts(ingress_key, ingress) {
                other_hosts
                    .entry(ingress_key.clone())
                    .or_default()
                    .insert(host.clone());
                key_pairs_by_host.entry(host).or_insert(key);
            }
        }
        let loaded = Loaded {
            certificates: Certificates::new(key_pairs_by_host, self.default_certificate.clone()),
            other_hosts,
        };
        (loaded, unusable)
    }

    /// As in ingress-nginx and Traefik, a certificate serves all hosts of its Ingress that it is for, listed or not.
    fn for_other_hosts(
        &self,
        key: &ObjectKey,
        ingress: &Ingress,
    ) -> Vec<(String, Arc<CertifiedKey>)> {
        let items = tls_secrets_of(key, ingress);
        let listed: BTreeSet<&String> = items.iter().flat_map(|(_, hosts)| hosts).collect();
        let searched = items.iter().take(SEARCHED_ITEMS_MAX);
        let pairs =
            searched.filter_map(|(secret, _)| self.cache.get(secret)?.key.as_ref().ok()?.as_ref());
        let pairs: Vec<&KeyPair> = pairs.collect();
        let hosts = rules_of(ingress).filter_map(|rule| rule.host.clone());
        let hosts = hosts.chain(redirected_hosts(ingress));
        let found = hosts
            .filter(|host| !listed.contains(host))
            .filter_map(|host| {
                let wildcard = wildcard_of(&host);
                let pair = pairs.iter().find(|pair| {
                    wildcard
                        .iter()
                        .chain([&host])
                        .any(|it| pair.names.contains(it))
                })?;
                Some((host, pair.key.clone()))
            });
        found.collect()
    }
}

/// Reads the certificate and key in a Secret. Returns `None` if the Secret does not exist.
fn load_key_pair(view: &View, secret: &ObjectKey) -> Result<Option<KeyPair>, String> {
    let Some(record) = view.get(&store_key(secret)) else {
        return Ok(None);
    };
    let tls_secret: TlsSecret =
        serde_json::from_slice(&record.value).map_err(|error| error.to_string())?;
    let field = |name: &str| {
        let field = tls_secret.data.get(name).map(|bytes| bytes.0.as_slice());
        field.ok_or_else(|| format!("it has no {name}"))
    };
    let chain = field("tls.crt")?;
    let key = parse_certificate(chain, field("tls.key")?).map_err(|error| error.to_string())?;
    let names = kagero_trust::first_certificate(chain).map(|leaf| kagero_trust::dns_names(&leaf));
    let names = names.unwrap_or_default();
    Ok(Some(KeyPair { key, names }))
}

#[cfg(test)]
mod tests {
    use kagero_replica::testing::store::write;
    use kagero_store::Store;
    use serde_json::json;

    use super::*;

    fn put_secret(store: &mut Store, value: &serde_json::Value) {
        let value = value.to_string();
        write(store, "secrets/default/cert", Some(&value));
    }

    #[test]
    fn the_oldest_ingress_takes_precedence() {
        let ingress_created_at = |name: &str, time: &str| {
            let spec = json!({"tls": [{"hosts": ["a"], "secretName": "cert"}]});
            let object = json!({"metadata": {"creationTimestamp": time}, "spec": spec});
            let ingress: Ingress = serde_json::from_value(object).unwrap();
            (ObjectKey::new("default", name), Arc::new(ingress))
        };
        let old_and_new = [
            ingress_created_at("new", "2026-02-01T00:00:00Z"),
            ingress_created_at("old", "2026-01-01T00:00:00Z"),
        ];
        let (mut store, mut secrets) = (Store::new(), TlsSecretCache::new().unwrap());
        // The Secret is unusable, so the report shows which Ingress was handled first.
        put_secret(&mut store, &json!({}));
        let view = store.view();
        let ingresses = old_and_new.iter().map(|(key, ingress)| (key, ingress));
        let (_, unusable) = secrets.certificates(&view, ingresses);
        assert_eq!(unusable[0].ingress.name, "old");
    }

    #[test]
    fn a_secret_without_a_key_pair_is_reported_for_as_long_as_that_lasts() {
        let spec = json!({"rules": [{"host": "a"}], "tls": [{"secretName": "cert"}, {"hosts": ["B"], "secretName": "cert"}]});
        let ingress = Arc::new(
            serde_json::from_value::<Ingress>(json!({"metadata": {}, "spec": spec})).unwrap(),
        );
        let key = ObjectKey::new("default", "web");
        let hosts = tls_secrets_of(&key, &ingress);
        let hosts: Vec<Vec<&str>> = hosts
            .iter()
            .map(|(_, h)| h.iter().map(String::as_str).collect())
            .collect();
        assert_eq!(hosts, [["a"], ["b"]]);

        let (mut store, mut secrets) = (Store::new(), TlsSecretCache::new().unwrap());
        // Returns whether the Secret has changed, and the problems.
        let mut refresh = |store: &Store| {
            let changed =
                secrets.has_stale_entry(&store.view(), &[ObjectKey::new("default", "cert")].into());
            let ingresses = std::iter::once((&key, &ingress));
            let view = store.view();
            let (_, unusable) = secrets.certificates(&view, ingresses);
            (
                changed,
                unusable
                    .into_iter()
                    .map(|unusable| unusable.reason)
                    .collect::<Vec<_>>(),
            )
        };
        assert_eq!(
            refresh(&store),
            (false, vec![]),
            "a missing Secret should not be reported"
        );
        put_secret(&mut store, &json!({"data": {"tls.crt": "eA=="}}));
        assert_eq!(
            refresh(&store),
            (true, vec!["it has no tls.key".to_owned()])
        );
        assert_eq!(
            refresh(&store),
            (false, vec!["it has no tls.key".to_owned()]),
            "the problem lasts"
        );
        put_secret(
            &mut store,
            &json!({"data": {"tls.crt": "eA==", "tls.key": "eA=="}}),
        );
        let (changed, reasons) = refresh(&store);
        assert!(
            changed && reasons[0].contains("no certificate"),
            "{reasons:?}"
        );
    }

    #[test]
    fn a_certificate_serves_the_other_hosts_of_its_ingress_that_it_is_for() {
        let names = ["a.x", "b.x", "*.c.x", "foreign.x"].map(str::to_owned);
        let made = rcgen::generate_simple_self_signed(names).unwrap();
        let [chain, key] =
            [made.cert.pem(), made.signing_key.serialize_pem()].map(|it| ByteString(it.into()));
        let mut store = Store::new();
        put_secret(
            &mut store,
            &json!({"data": {"tls.crt": chain, "tls.key": key}}),
        );
        let rules = ["a.x", "b.x", "w.c.x", "plain.x"].map(|host| json!({"host": host}));
        let spec = json!({"rules": rules, "tls": [{"hosts": ["a.x"], "secretName": "cert"}]});
        let ingress =
            Arc::new(serde_json::from_value(json!({"metadata": {}, "spec": spec})).unwrap());
        let (key, mut secrets) = (
            ObjectKey::new("default", "web"),
            TlsSecretCache::new().unwrap(),
        );
        let (loaded, _) = secrets.certificates(&store.view(), std::iter::once((&key, &ingress)));
        let hosts = ["a.x", "b.x", "w.c.x", "plain.x", "foreign.x", "v.c.x"];
        assert_eq!(
            hosts.map(|host| loaded.certificates.has(host)),
            [true, true, true, false, false, false]
        );
        assert_eq!(json!(loaded.other_hosts[&key]), json!(["b.x", "w.c.x"]));
    }
}
