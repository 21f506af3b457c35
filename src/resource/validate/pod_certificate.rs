//! Validates the `podCertificate` sources of a pod's projected volumes, as Kubernetes' `validateProjectionSources`.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::fields::{each, one_of};
use super::{Causes, annotations, at_most, certificates};
use crate::resource::pod_certificate::carrier::PLACEHOLDER_PREFIX;
use crate::resource::schema::json::non_empty_str;

/// The key types that nodes can generate.
const KEY_TYPES: [&str; 3] = ["ECDSAP256", "ECDSAP384", "ED25519"];
/// The key types that Kubernetes supports but Kagero does not.
const KEY_TYPES_ABSENT: [&str; 3] = ["ECDSAP521", "RSA3072", "RSA4096"];
/// The fields that name files.
const PATHS: [&str; 3] = ["credentialBundlePath", "keyPath", "certificateChainPath"];
/// The maximum number of sources in one pod. Each needs a key on the node and an object in the cluster.
const SOURCES_MAX: usize = 32;
/// An hour, as in Kubernetes.
const SECONDS_MIN: i64 = 3_600;
/// 91 days, as in Kubernetes.
const SECONDS_MAX: i64 = 7_862_400;
/// A day, for signers of the domain `kubernetes.io`.
const KUBERNETES_SECONDS_MAX: i64 = 86_400;

/// The `PodSpec` at `path`.
pub(super) fn check(spec: &Value, path: &str, causes: &mut Causes) {
    let mut count = 0;
    for (path, volume) in each(spec, path, "volumes") {
        let projections = each(
            &volume["projected"],
            &format!("{path}.projected"),
            "sources",
        );
        let mut uses = BTreeMap::new();
        for file in projections.iter().flat_map(|(_, one)| files(one)) {
            *uses.entry(file).or_insert(0_usize) += 1;
        }
        for (path, projection) in &projections {
            let bundle = &projection["clusterTrustBundle"]["name"];
            if bundle.as_str().is_some_and(|name| name.starts_with(PLACEHOLDER_PREFIX)) {
                let path = format!("{path}.clusterTrustBundle.name");
                causes.invalid(path, bundle, "may not contain '/'");
            }
            let own = &projection["podCertificate"];
            if own.is_null() {
                continue;
            }
            count += 1;
            if projection.as_object().is_some_and(|kinds| kinds.len() > 1) {
                causes.forbidden(path, "may not specify more than 1 volume type per source");
            }
            let path = format!("{path}.podCertificate");
            source(own, &path, causes);
            paths(own, &path, &uses, causes);
        }
    }
    let path = format!("{path}.volumes[*].projected.sources[*].podCertificate");
    at_most(SOURCES_MAX, count, &path, causes);
}

/// The files that a source of any type names.
fn files(projection: &Value) -> impl Iterator<Item = &str> {
    let sources = projection.as_object().into_iter().flatten();
    sources.flat_map(|(_, source)| {
        let items = source["items"].as_array().into_iter().flatten();
        let own = PATHS
            .iter()
            .chain(&["path"])
            .map(move |field| &source[*field]);
        let all = own.chain(items.map(|item| &item["path"]));
        all.filter_map(non_empty_str)
    })
}

fn source(source: &Value, path: &str, causes: &mut Causes) {
    for field in ["signerName", "keyType"] {
        if non_empty_str(&source[field]).is_none() {
            causes.required(format!("{path}.{field}"), "");
        }
    }
    certificates::signer(source, path, causes);
    match non_empty_str(&source["keyType"]) {
        Some(kind) if KEY_TYPES_ABSENT.contains(&kind) => {
            let detail = format!(
                "Kagero cannot make such keys; use one of {}",
                KEY_TYPES.join(", ")
            );
            causes.invalid(format!("{path}.keyType"), &source["keyType"], &detail);
        }
        Some(_) => one_of(source, path, "keyType", &KEY_TYPES, causes),
        None => {}
    }
    let signer = source["signerName"].as_str().unwrap_or_default();
    let domain = signer.split('/').next().unwrap_or_default();
    let most = if domain == "kubernetes.io" || domain.ends_with(".kubernetes.io") {
        KUBERNETES_SECONDS_MAX
    } else {
        SECONDS_MAX
    };
    let life = &source["maxExpirationSeconds"];
    let bound = match life.as_i64() {
        Some(seconds) if seconds < SECONDS_MIN => Some(format!(">= {SECONDS_MIN}")),
        Some(seconds) if seconds > most => Some(format!("<= {most}")),
        _ => None,
    };
    if let Some(bound) = bound {
        let detail = format!("if provided, maxExpirationSeconds must be {bound}");
        causes.invalid(format!("{path}.maxExpirationSeconds"), life, &detail);
    }
    let (given, path) = (
        &source["userAnnotations"],
        format!("{path}.userAnnotations"),
    );
    annotations(given, &path, causes);
    for (key, _) in given.as_object().into_iter().flatten() {
        if !key.contains('/') {
            let detail = "must be a domain-prefixed key (such as \"acme.io/foo\")";
            causes.invalid(&path, &json!(key), detail);
        }
    }
}

/// `uses` says how many files of the volume have each path.
fn paths(source: &Value, path: &str, uses: &BTreeMap<&str, usize>, causes: &mut Causes) {
    let given = PATHS.map(|field| non_empty_str(&source[field]).map(|file| (field, file)));
    if given.iter().all(Option::is_none) {
        let detail =
            "specify at least one of credentialBundlePath, keyPath, and certificateChainPath";
        causes.required(path, detail);
    }
    for (field, file) in given.into_iter().flatten() {
        let detail = if file.starts_with('/') {
            "must be a relative path"
        } else if file.split('/').any(|part| part == "..") {
            "must not contain '..'"
        } else if file.starts_with("..") {
            "must not start with '..'"
        } else if uses.get(file).is_some_and(|uses| *uses > 1) {
            "conflicting duplicate paths"
        } else {
            continue;
        };
        causes.invalid(format!("{path}.{field}"), &source[field], detail);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn causes(sources: &Value) -> String {
        let mut causes = Causes::default();
        let spec = json!({"volumes": [{"projected": {"sources": sources}}]});
        check(&spec, "spec", &mut causes);
        causes.to_string()
    }

    #[test]
    fn each_fault_names_its_field() {
        let with = |field: &str, value: Value| {
            let mut source = json!({"signerName": "example.com/s", "keyType": "ED25519", "keyPath": "k",
                "maxExpirationSeconds": 90_000});
            source[field] = value;
            causes(&json!([{"podCertificate": source}, {"serviceAccountToken": {"path": "token"}}]))
        };
        assert_eq!(with("userAnnotations", json!({"Example.com/a": "b"})), "");
        for (field, value, expected) in [
            ("signerName", json!(""), ".signerName: Required value"),
            ("signerName", json!("s"), ".signerName: Invalid value"),
            ("signerName", json!("kubernetes.io/s"), "must be <= 86400"),
            ("keyType", json!("DSA"), ".keyType: Unsupported value"),
            (
                "keyType",
                json!("RSA3072"),
                ".keyType: Invalid value: \"RSA3072\": Kagero cannot",
            ),
            ("keyPath", json!(""), "specify at least one of"),
            ("keyPath", json!("/k"), "must be a relative path"),
            ("keyPath", json!("a/../k"), "must not contain '..'"),
            ("keyPath", json!("..data"), "must not start with '..'"),
            ("keyPath", json!("token"), "conflicting duplicate paths"),
            (
                "userAnnotations",
                json!({"a": "b"}),
                "must be a domain-prefixed key",
            ),
        ] {
            let found = with(field, value);
            assert!(found.contains(expected), "{field}: {found}");
        }
    }

    #[test]
    fn a_trust_bundle_name_with_the_internal_mark_is_rejected() {
        let found = causes(&json!([{"clusterTrustBundle": {"name": format!("{PLACEHOLDER_PREFIX}{{}}")}}]));
        assert!(found.contains("clusterTrustBundle.name: Invalid value"));
    }
}
