//! Decides which Ingresses are served if the rules of all Ingresses need too much memory. This file does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::networking::v1::Ingress;
use kagero_resource::ObjectKey;
use kagero_resource::validate::ingress::NGINX_PREFIX;

use super::annotations;
use super::certificates::tls_secrets_of;

/// The memory for the rules of all Ingresses, in bytes. It is enough for 100,000 typical paths. Without a limit, an
/// Ingress of 20 KB with a thousand hosts and a long annotation would take 2 MB.
pub(super) const ALL_RULES_BYTES_MAX: usize = 64 << 20;
/// The approximate memory for one rule, its route and its place in the proxy's table, without their texts, in bytes.
const RULE_BYTES: usize = 512;
/// The approximate memory for one item of an annotation that lists headers or addresses, in bytes. The item's text may
/// have only two bytes.
const LIST_ITEM_BYTES: usize = 64;
/// The approximate memory for one host or Secret in `spec.tls`, without its name, in bytes.
const TLS_ITEM_BYTES: usize = 128;

/// The Ingresses that do not fit into `bytes_max`. `ingresses` has the oldest first.
///
/// The newest Ingresses of the namespaces that need most are left out. So a namespace keeps all its Ingresses if it needs
/// no more than an equal part of `bytes_max`.
pub(super) fn left_out(
    ingresses: &[(&ObjectKey, &Arc<Ingress>)],
    bytes_max: usize,
) -> BTreeSet<ObjectKey> {
    let mut by_namespace = BTreeMap::<&str, usize>::new();
    let mut candidates = Vec::new();
    for &(key, ingress) in ingresses {
        let bytes = rule_bytes(key, ingress) + list_bytes(ingress) + tls_bytes(key, ingress);
        let namespace_bytes = by_namespace.entry(key.namespace.as_str()).or_default();
        *namespace_bytes += bytes;
        candidates.push((*namespace_bytes, bytes, key));
    }
    candidates.sort_by_key(|(namespace_bytes, ..)| *namespace_bytes);
    let (mut total_bytes, mut keys) = (0, BTreeSet::new());
    for (_, bytes, key) in candidates {
        total_bytes += bytes;
        if total_bytes > bytes_max {
            keys.insert(key.clone());
        }
    }
    keys
}

/// The host and the path of each rule that the proxy needs for an Ingress. The empty host matches every host.
pub(super) fn hosts_and_paths(ingress: &Ingress) -> Vec<(&str, &str)> {
    let Some(spec) = &ingress.spec else {
        return Vec::new();
    };
    let default_path = spec.default_backend.as_ref().map(|_| "/");
    let mut found = Vec::new();
    found.extend(default_path.map(|path| ("", path)));
    for rule in spec.rules.iter().flatten() {
        let host = rule.host.as_deref().unwrap_or_default();
        let paths = rule.http.iter().flat_map(|http| &http.paths);
        let paths = paths.map(|path| path.path.as_deref().unwrap_or_default());
        found.extend(paths.chain(default_path).map(|path| (host, path)));
    }
    found
}

/// The approximate memory for an Ingress's rules, in bytes. Each rule has its own copy of some annotations.
fn rule_bytes(key: &ObjectKey, ingress: &Ingress) -> usize {
    let settings = annotations::read(ingress.metadata.annotations.as_ref());
    let optional = [&settings.rewrite, &settings.host, &settings.closed_reason];
    let copied = optional
        .into_iter()
        .flatten()
        .chain([&key.namespace, &key.name]);
    let bytes_each = RULE_BYTES + copied.map(String::len).sum::<usize>();
    let rules = hosts_and_paths(ingress).into_iter();
    rules
        .map(|(host, path)| bytes_each + host.len() + path.len())
        .sum()
}

/// The approximate memory for the lists in an Ingress's annotations, in bytes. All its rules share the lists.
fn list_bytes(ingress: &Ingress) -> usize {
    let annotations = ingress.metadata.annotations.iter().flatten();
    let lists = annotations.filter(|(name, _)| name.starts_with(NGINX_PREFIX));
    let items: usize = lists.map(|(_, text)| text.matches(',').count()).sum();
    items * LIST_ITEM_BYTES
}

/// The approximate memory for looking up an Ingress's TLS Secrets and the certificates of its hosts, in bytes.
fn tls_bytes(key: &ObjectKey, ingress: &Ingress) -> usize {
    let secrets = tls_secrets_of(key, ingress);
    let names = secrets
        .iter()
        .flat_map(|(secret, hosts)| hosts.iter().chain([&secret.name]));
    names.map(|name| TLS_ITEM_BYTES + name.len()).sum()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn ingress(annotations: Value, spec: Value) -> Arc<Ingress> {
        let object = json!({"metadata": {"annotations": annotations}, "spec": spec});
        Arc::new(serde_json::from_value(object).unwrap())
    }

    /// A spec with a default backend for this many hosts.
    fn spec_with_hosts(count: usize) -> Value {
        let rules: Vec<Value> = (0..count)
            .map(|n| json!({"host": format!("h{n}")}))
            .collect();
        json!({"defaultBackend": {}, "rules": rules})
    }

    #[test]
    fn the_newest_ingresses_of_the_largest_namespace_are_left_out() {
        let keys = [("a", "1"), ("a", "2"), ("a", "3"), ("b", "1")];
        let keys = keys.map(|(namespace, name)| ObjectKey::new(namespace, name));
        let object = ingress(json!({}), spec_with_hosts(10));
        let ingresses: Vec<_> = keys.iter().map(|key| (key, &object)).collect();
        let bytes = rule_bytes(&keys[0], &object);
        assert!(left_out(&ingresses, 4 * bytes).is_empty());
        let expected = BTreeSet::from([keys[1].clone(), keys[2].clone()]);
        assert_eq!(left_out(&ingresses, 2 * bytes), expected);
    }

    #[test]
    fn copies_of_annotations_and_lists_and_tls_hosts_count_towards_the_limit() {
        let annotation = |name: &str, text: String| json!({format!("{NGINX_PREFIX}{name}"): text});
        let long_host = annotation("upstream-vhost", "a".repeat(1_024));
        let headers = annotation("auth-response-headers", "a,".repeat(100));
        let tls = json!({"tls": [{"secretName": "one", "hosts": ["a", "b"]}]});
        let key = ObjectKey::new("a", "1");
        for (object, bytes) in [
            (ingress(long_host, spec_with_hosts(1_000)), 1 << 20),
            (ingress(headers, json!({})), 99 * LIST_ITEM_BYTES),
            (ingress(json!({}), tls), 3 * TLS_ITEM_BYTES),
        ] {
            assert_eq!(left_out(&[(&key, &object)], bytes).len(), 1);
            assert!(left_out(&[(&key, &object)], 2 * bytes).is_empty());
        }
    }
}
