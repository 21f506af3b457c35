//! Validates the `podCertificate` sources of a pod's projected volumes. The rules follow `validateProjectionSources` in
//! Kubernetes.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::fields::{check_one_of, field_path, items_with_paths};
use super::{Causes, certificates, check_annotations, check_count};
use crate::pod_certificate::carrier::PLACEHOLDER_PREFIX;
use crate::schema::json::non_empty_str;

/// The key types that nodes can generate.
const KEY_TYPES: [&str; 3] = ["ECDSAP256", "ECDSAP384", "ED25519"];
/// The key types that Kubernetes supports but Kagero does not.
const UNSUPPORTED_KEY_TYPES: [&str; 3] = ["ECDSAP521", "RSA3072", "RSA4096"];
/// The fields of a `podCertificate` source that hold file paths.
const PATH_FIELDS: [&str; 3] = ["credentialBundlePath", "keyPath", "certificateChainPath"];
/// The maximum number of `podCertificate` sources in one pod. Each source needs a private key on the node and an object
/// in the cluster.
const SOURCES_MAX: usize = 32;
/// The smallest `maxExpirationSeconds`: one hour, as in Kubernetes.
const EXPIRATION_SECONDS_MIN: i64 = 3_600;
/// The largest `maxExpirationSeconds`: 91 days, as in Kubernetes.
const EXPIRATION_SECONDS_MAX: i64 = 7_862_400;
/// The largest `maxExpirationSeconds` if the signer's name is in the domain `kubernetes.io`: one day.
const KUBERNETES_SIGNER_EXPIRATION_SECONDS_MAX: i64 = 86_400;

/// Validates the `podCertificate` sources in the `PodSpec` at `path`.
pub(super) fn check(spec: &Value, path: &str, causes: &mut Causes) {
    let mut source_count = 0;
    for (path, volume) in items_with_paths(spec, path, "volumes") {
        let projections = items_with_paths(
            &volume["projected"],
            &field_path(&path, "projected"),
            "sources",
        );
        let is_checked = |(_, projection): &(String, &Value)| {
            !projection["podCertificate"].is_null() || !projection["clusterTrustBundle"].is_null()
        };
        if !projections.iter().any(is_checked) {
            continue;
        }
        let mut file_path_counts = BTreeMap::new();
        for file in projections
            .iter()
            .flat_map(|(_, projection)| file_paths(projection))
        {
            *file_path_counts.entry(file).or_insert(0_usize) += 1;
        }
        for (path, projection) in &projections {
            // Internally, Kagero represents a `podCertificate` source as a placeholder: a `clusterTrustBundle` source
            // whose name starts with `PLACEHOLDER_PREFIX` (see `pod_certificate/carrier.rs`). A client must not send
            // such a name. The prefix contains a '/', which no real name has.
            let bundle_name = &projection["clusterTrustBundle"]["name"];
            if bundle_name
                .as_str()
                .is_some_and(|name| name.starts_with(PLACEHOLDER_PREFIX))
            {
                let path = format!("{path}.clusterTrustBundle.name");
                causes.invalid(path, bundle_name, "may not contain '/'");
            }
            let certificate = &projection["podCertificate"];
            if certificate.is_null() {
                continue;
            }
            source_count += 1;
            if projection
                .as_object()
                .is_some_and(|fields| fields.len() > 1)
            {
                causes.forbidden(path, "may not specify more than 1 volume type per source");
            }
            let path = format!("{path}.podCertificate");
            check_source(certificate, &path, causes);
            check_file_paths(certificate, &path, &file_path_counts, causes);
        }
    }
    let path = format_args!("{path}.volumes[*].projected.sources[*].podCertificate");
    check_count(SOURCES_MAX, source_count, path, causes);
}

/// The paths of all files that one source of a projected volume writes. The source may have any type.
fn file_paths(projection: &Value) -> impl Iterator<Item = &str> {
    let sources = projection.as_object().into_iter().flatten();
    sources.flat_map(|(_, source)| {
        let items = source["items"].as_array().into_iter().flatten();
        let direct_paths = PATH_FIELDS
            .iter()
            .chain(&["path"])
            .map(move |field| &source[*field]);
        let paths = direct_paths.chain(items.map(|item| &item["path"]));
        paths.filter_map(non_empty_str)
    })
}

fn check_source(source: &Value, path: &str, causes: &mut Causes) {
    for field in ["signerName", "keyType"] {
        if non_empty_str(&source[field]).is_none() {
            causes.required(format!("{path}.{field}"), "");
        }
    }
    certificates::check_signer(source, path, causes);
    match non_empty_str(&source["keyType"]) {
        Some(kind) if UNSUPPORTED_KEY_TYPES.contains(&kind) => {
            let detail = format!(
                "Kagero cannot generate keys of this type; use one of {}",
                KEY_TYPES.join(", ")
            );
            causes.invalid(format!("{path}.keyType"), &source["keyType"], &detail);
        }
        Some(_) => check_one_of(source, path, "keyType", &KEY_TYPES, causes),
        None => {}
    }
    let signer = source["signerName"].as_str().unwrap_or_default();
    let domain = signer.split('/').next().unwrap_or_default();
    let seconds_max = if domain == "kubernetes.io" || domain.ends_with(".kubernetes.io") {
        KUBERNETES_SIGNER_EXPIRATION_SECONDS_MAX
    } else {
        EXPIRATION_SECONDS_MAX
    };
    let expiration = &source["maxExpirationSeconds"];
    let violated_bound = match expiration.as_i64() {
        Some(seconds) if seconds < EXPIRATION_SECONDS_MIN => {
            Some(format!(">= {EXPIRATION_SECONDS_MIN}"))
        }
        Some(seconds) if seconds > seconds_max => Some(format!("<= {seconds_max}")),
        _ => None,
    };
    if let Some(violated_bound) = violated_bound {
        let detail = format!("if provided, maxExpirationSeconds must be {violated_bound}");
        causes.invalid(format!("{path}.maxExpirationSeconds"), expiration, &detail);
    }
    let (user_annotations, path) = (
        &source["userAnnotations"],
        format!("{path}.userAnnotations"),
    );
    check_annotations(user_annotations, &path, causes);
    for (key, _) in user_annotations.as_object().into_iter().flatten() {
        if !key.contains('/') {
            let detail = "must be a domain-prefixed key (such as \"acme.io/foo\")";
            causes.invalid(&path, &json!(key), detail);
        }
    }
}

/// Validates the file paths of a source. `file_path_counts` says how often each file path occurs in the whole volume.
fn check_file_paths(
    source: &Value,
    path: &str,
    file_path_counts: &BTreeMap<&str, usize>,
    causes: &mut Causes,
) {
    let files = PATH_FIELDS.map(|field| non_empty_str(&source[field]).map(|file| (field, file)));
    if files.iter().all(Option::is_none) {
        let detail =
            "specify at least one of credentialBundlePath, keyPath, and certificateChainPath";
        causes.required(path, detail);
    }
    for (field, file) in files.into_iter().flatten() {
        let detail = if file.starts_with('/') {
            "must be a relative path"
        } else if file.split('/').any(|part| part == "..") {
            "must not contain '..'"
        } else if file.starts_with("..") {
            "must not start with '..'"
        } else if file_path_counts.get(file).is_some_and(|count| *count > 1) {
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

    fn errors_of(sources: &Value) -> String {
        let mut causes = Causes::default();
        let spec = json!({"volumes": [{"projected": {"sources": sources}}]});
        check(&spec, "spec", &mut causes);
        causes.to_string()
    }

    #[test]
    fn errors_name_the_invalid_field() {
        let errors_with = |field: &str, value: Value| {
            let mut source = json!({"signerName": "example.com/s", "keyType": "ED25519", "keyPath": "k",
                "maxExpirationSeconds": 90_000});
            source[field] = value;
            errors_of(
                &json!([{"podCertificate": source}, {"serviceAccountToken": {"path": "token"}}]),
            )
        };
        assert_eq!(
            errors_with("userAnnotations", json!({"Example.com/a": "b"})),
            ""
        );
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
            let errors = errors_with(field, value);
            assert!(errors.contains(expected), "{field}: {errors}");
        }
    }

    #[test]
    fn a_trust_bundle_name_with_the_placeholder_prefix_is_rejected() {
        let errors = errors_of(
            &json!([{"clusterTrustBundle": {"name": format!("{PLACEHOLDER_PREFIX}{{}}")}}]),
        );
        assert!(errors.contains("clusterTrustBundle.name: Invalid value"));
    }
}
