//! Validates certificate requests and trust bundles. The PKCS #10 data in a request is not checked here; the signer
//! checks it.

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::{Causes, check_name, kept};
use crate::request::names;
use crate::schema::json::{items, non_empty_str};

/// The signer of the client certificates that authenticate users of the API.
pub const CLIENT_SIGNER: &str = "kubernetes.io/kube-apiserver-client";
/// The shortest certificate lifetime that a CertificateSigningRequest may ask for, as in Kubernetes.
const LIFETIME_SECONDS_MIN: i64 = 600;

/// Validates a `certificates.k8s.io/v1 CertificateSigningRequest`.
pub(crate) fn signing_request(object: &Value, causes: &mut Causes) {
    kept::check_required(object, causes);
    let spec = &object["spec"];
    check_signer(spec, "spec", causes);
    if let Some(request) = non_empty_str(&spec["request"]) {
        let pem = STANDARD
            .decode(request)
            .ok()
            .and_then(|pem| String::from_utf8(pem).ok());
        let blocks = pem.map(|pem| pem_blocks(&pem, "CERTIFICATE REQUEST"));
        if !matches!(blocks, Some(Ok(blocks)) if blocks.len() == 1) {
            let detail = "PEM block type must be CERTIFICATE REQUEST";
            causes.invalid("spec.request", &json!(""), detail);
        }
    }
    if spec["expirationSeconds"]
        .as_i64()
        .is_some_and(|seconds| seconds < LIFETIME_SECONDS_MIN)
    {
        let detail = "may not specify a duration less than 600 seconds (10 minutes)";
        causes.invalid("spec.expirationSeconds", &spec["expirationSeconds"], detail);
    }
    check_conditions(&object["status"]["conditions"], causes);
}

/// Validates a `certificates.k8s.io/v1 PodCertificateRequest`.
pub(crate) fn pod_request(object: &Value, causes: &mut Causes) {
    /// The lifetimes that may be requested: from one hour to 91 days, as in Kubernetes.
    const LIFETIME_SECONDS: std::ops::RangeInclusive<i64> = 3_600..=7_862_400;
    kept::check_required(object, causes);
    let spec = &object["spec"];
    check_signer(spec, "spec", causes);
    let lifetime = &spec["maxExpirationSeconds"];
    if lifetime
        .as_i64()
        .is_some_and(|seconds| !LIFETIME_SECONDS.contains(&seconds))
    {
        let detail = "must be from 3600 (1 hour) to 7862400 (91 days)";
        causes.invalid("spec.maxExpirationSeconds", lifetime, detail);
    }
    let conditions = items(&object["status"]["conditions"]).iter();
    let final_conditions = conditions.filter(|condition| {
        matches!(
            condition["type"].as_str(),
            Some("Issued" | "Denied" | "Failed")
        )
    });
    if final_conditions.count() > 1 {
        let detail =
            "There may be at most one condition with type \"Issued\", \"Denied\", or \"Failed\"";
        causes.invalid("status.conditions", &json!("<value omitted>"), detail);
    }
}

/// The longest `signerName`, as in Kubernetes.
const SIGNER_NAME_BYTES_MAX: usize = 571;

/// Validates the `signerName` field of `spec`. `path` is the path of `spec`.
pub(super) fn check_signer(spec: &Value, path: &str, causes: &mut Causes) {
    let Some(name) = non_empty_str(&spec["signerName"]) else {
        return;
    };
    let field = format!("{path}.signerName");
    if name.len() > SIGNER_NAME_BYTES_MAX {
        return causes.too_long(field, SIGNER_NAME_BYTES_MAX);
    }
    let Some((domain, rest)) = name.split_once('/').filter(|(_, rest)| !rest.is_empty()) else {
        let detail =
            "must be a fully qualified domain and path of the form 'example.com/signer-name'";
        return causes.invalid(field, &json!(name), detail);
    };
    check_name(causes, &field, domain, names::dns_subdomain_error);
    for part in rest.split('.') {
        check_name(causes, &field, part, names::dns_label_error);
    }
}

fn check_conditions(conditions: &Value, causes: &mut Causes) {
    let mut seen = BTreeSet::new();
    let conditions = conditions.as_array().into_iter().flatten().enumerate();
    for (index, condition) in conditions {
        let kind = condition["type"].as_str().unwrap_or_default();
        let path = format!("status.conditions[{index}]");
        if !seen.insert(kind) {
            causes.duplicate(format!("{path}.type"), &condition["type"]);
        }
        if matches!(kind, "Approved" | "Denied" | "Failed") && condition["status"] != "True" {
            causes.not_supported(format!("{path}.status"), &condition["status"], &["True"]);
        }
    }
    if seen.contains("Approved") && seen.contains("Denied") {
        let detail = "Approved and Denied conditions are mutually exclusive";
        causes.invalid("status.conditions", &json!("Denied"), detail);
    }
}

/// Warns if a new request names a `kubernetes.io/` signer other than [`CLIENT_SIGNER`]. Kagero does not implement the
/// other signers, because only Kubernetes' own components need them.
pub(crate) fn missing_signer_warnings(object: &Value, current: Option<&Value>) -> Vec<String> {
    let signer = object["spec"]["signerName"].as_str().unwrap_or_default();
    let is_signer_missing = signer.starts_with("kubernetes.io/") && signer != CLIENT_SIGNER;
    let warning =
        format!("spec.signerName: of Kubernetes' signers, Kagero has only {CLIENT_SIGNER}");
    (is_signer_missing && current.is_none())
        .then_some(warning)
        .into_iter()
        .collect()
}

/// Validates a `certificates.k8s.io/v1 ClusterTrustBundle`.
pub(crate) fn trust_bundle(object: &Value, causes: &mut Causes) {
    kept::check_required(object, causes);
    let (spec, name_value) = (&object["spec"], &object["metadata"]["name"]);
    check_signer(spec, "spec", causes);
    let name = name_value.as_str().unwrap_or_default();
    match non_empty_str(&spec["signerName"]) {
        Some(signer) => {
            let prefix = format!("{}:", signer.replace('/', ":"));
            if !name.starts_with(&prefix) {
                let detail = format!(
                    "ClusterTrustBundle for signerName {signer} must be named with prefix {prefix}"
                );
                causes.invalid("metadata.name", name_value, &detail);
            }
        }
        None if name.contains(':') => {
            let detail = "ClusterTrustBundle without signer name must not have \":\" in its name";
            causes.invalid("metadata.name", name_value, detail);
        }
        None => check_name(causes, "metadata.name", name, names::dns_subdomain_error),
    }
    let Some(bundle) = non_empty_str(&spec["trustBundle"]) else {
        return;
    };
    let mut add_error =
        |detail: &str| causes.invalid("spec.trustBundle", &json!("<value omitted>"), detail);
    match pem_blocks(bundle, "CERTIFICATE") {
        Err(error) => add_error(&error),
        Ok(blocks) if blocks.is_empty() => add_error("at least one trust anchor must be provided"),
        Ok(blocks) => {
            let mut seen = BTreeSet::new();
            for (index, block) in blocks.iter().enumerate() {
                if !is_ca_certificate(block) {
                    add_error(&format!(
                        "entry {index} is not an X.509 certificate of an authority"
                    ));
                } else if !seen.insert(block) {
                    add_error(&format!("duplicate trust anchor (indices [{index}])"));
                }
            }
        }
    }
}

/// Decodes all PEM blocks in a text. Every block must have the given label, e.g. `CERTIFICATE`.
pub(crate) fn pem_blocks(pem: &str, label: &str) -> Result<Vec<Vec<u8>>, String> {
    let mut decoded = Vec::new();
    let mut rest = pem;
    while let Some((_, tail)) = rest.split_once("-----BEGIN ") {
        let (kind, tail) = tail
            .split_once("-----")
            .ok_or("a BEGIN line is incomplete")?;
        if kind != label {
            return Err(format!("PEM block type must be {label}, not {kind}"));
        }
        let end = format!("-----END {kind}-----");
        let (body, after) = tail.split_once(&end).ok_or("a PEM block has no END line")?;
        let base64_text: String = body.split_ascii_whitespace().collect();
        let block = STANDARD.decode(base64_text);
        decoded.push(block.map_err(|_| "a block has headers or is not base64")?);
        rest = after;
    }
    Ok(decoded)
}

/// Whether the data looks like a CA certificate. This is only a rough check. The programs that use the trust bundle
/// parse the certificate fully.
fn is_ca_certificate(der: &[u8]) -> bool {
    /// The DER encoding of the object identifier of the extension `basicConstraints`. In a CA certificate, the value of
    /// this extension is a sequence that starts with `true`.
    const BASIC_CONSTRAINTS_OID: [u8; 5] = [0x06, 0x03, 0x55, 0x1d, 0x13];
    const DER_TRUE: [u8; 3] = [0x01, 0x01, 0xff];
    const SEQUENCE: u8 = 0x30;
    const OCTET_STRING: u8 = 0x04;
    let is_sequence = der.first() == Some(&SEQUENCE);
    let oid_position = der
        .windows(BASIC_CONSTRAINTS_OID.len())
        .position(|part| part == BASIC_CONSTRAINTS_OID);
    let Some(oid_position) = oid_position.filter(|_| is_sequence) else {
        return false;
    };
    let value = &der[oid_position + BASIC_CONSTRAINTS_OID.len()..];
    // Skip the optional `critical` flag, which comes before the value.
    let value = value.strip_prefix(&DER_TRUE).unwrap_or(value);
    // In DER, each type byte is followed by a length, which `_` skips here.
    matches!(value, [OCTET_STRING, _, SEQUENCE, _, rest @ ..] if rest.starts_with(&DER_TRUE))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Generated with `openssl req -x509 -newkey ed25519 -nodes -keyout /dev/null -subj /CN=a -days 36500`. For
    /// `LEAF_CERTIFICATE`, `-addext basicConstraints=CA:FALSE` was added.
    const CA_CERTIFICATE: &str = include_str!("testdata/authority.pem");
    const LEAF_CERTIFICATE: &str = include_str!("testdata/leaf.pem");

    fn invalid_fields(name: &str, signer: &str, bundle: &str) -> Vec<String> {
        let mut causes = Causes::default();
        let object = json!({
            "apiVersion": "certificates.k8s.io/v1", "kind": "ClusterTrustBundle", "metadata": {"name": name},
            "spec": {"signerName": signer, "trustBundle": bundle},
        });
        trust_bundle(&object, &mut causes);
        causes.iter().map(|cause| cause.field.clone()).collect()
    }

    #[test]
    fn a_bundle_must_contain_ca_certificates_and_be_named_after_its_signer() {
        assert_eq!(invalid_fields("a", "", CA_CERTIFICATE), [""; 0]);
        assert_eq!(
            invalid_fields("example.com:a:b", "example.com/a", CA_CERTIFICATE),
            [""; 0]
        );
        for (name, signer) in [
            ("a:b", ""),
            ("b", "example.com/a"),
            ("example.com:b", "example.com/a"),
        ] {
            assert_eq!(
                invalid_fields(name, signer, CA_CERTIFICATE),
                ["metadata.name"]
            );
        }
        let same_certificate_twice = format!("{CA_CERTIFICATE}{CA_CERTIFICATE}");
        let key = CA_CERTIFICATE.replace("CERTIFICATE", "PRIVATE KEY");
        for bundle in [LEAF_CERTIFICATE, "hello", &same_certificate_twice, &key] {
            assert_eq!(
                invalid_fields("a", "", bundle),
                ["spec.trustBundle"],
                "{bundle}"
            );
        }
    }

    #[test]
    fn a_request_cannot_be_both_approved_and_denied() {
        let error_count = |types: &[&str]| {
            let conditions: Value = types
                .iter()
                .map(|kind| json!({"type": kind, "status": "True"}))
                .collect();
            let mut causes = Causes::default();
            check_conditions(&conditions, &mut causes);
            causes.iter().count()
        };
        assert_eq!(error_count(&["Approved", "Failed"]), 0);
        assert_eq!(error_count(&["Approved", "Denied"]), 1);
        assert_eq!(error_count(&["Denied", "Denied"]), 1);
    }
}
