//! Validates ConfigMaps, Secrets and Leases. The schema has already checked that binary values are valid base64.

use serde_json::{Value, json};

use super::Causes;
use crate::account_token::{ACCOUNT_NAME_ANNOTATION, TOKEN_SECRET_TYPE};
use crate::request::names;

/// Maximum total size of the values in a ConfigMap or Secret, after base64 decoding, as in Kubernetes.
const DATA_BYTES_MAX: usize = 1 << 20;

/// Validates a `v1 ConfigMap`.
pub(crate) fn config_map(object: &Value, causes: &mut Causes) {
    let bytes = check_entries(object, "data", str::len, causes)
        + check_entries(object, "binaryData", decoded_size, causes);
    let text_entries = object["data"].as_object().into_iter().flatten();
    for (key, _) in text_entries.filter(|(key, _)| !object["binaryData"][key].is_null()) {
        let detail = "duplicate of key present in data";
        causes.invalid(format!("binaryData[{key}]"), &json!(key), detail);
    }
    if bytes > DATA_BYTES_MAX {
        causes.too_long("data", DATA_BYTES_MAX);
    }
}

/// Validates an update of a ConfigMap.
pub(crate) fn config_map_update(new: &Value, current: &Value, causes: &mut Causes) {
    check_immutable(new, current, &["data", "binaryData"], causes);
}

/// Validates a `v1 Secret`.
pub(crate) fn secret(object: &Value, causes: &mut Causes) {
    let bytes = check_entries(object, "data", decoded_size, causes);
    if bytes > DATA_BYTES_MAX {
        causes.too_long("data", DATA_BYTES_MAX);
    }
    let secret_type = object["type"].as_str().unwrap_or_default();
    for key in required_keys(secret_type) {
        if object["data"][*key].is_null() {
            causes.required(format!("data[{key}]"), "");
        }
    }
    let annotations = &object["metadata"]["annotations"];
    if secret_type == TOKEN_SECRET_TYPE
        && annotations[ACCOUNT_NAME_ANNOTATION]
            .as_str()
            .is_none_or(str::is_empty)
    {
        causes.required(
            format!("metadata.annotations[{ACCOUNT_NAME_ANNOTATION}]"),
            "",
        );
    }
}

/// Validates an update of a Secret.
pub(crate) fn secret_update(new: &Value, current: &Value, causes: &mut Causes) {
    if new["type"] != current["type"] {
        causes.invalid("type", &new["type"], "field is immutable");
    }
    check_immutable(new, current, &["data"], causes);
}

fn required_keys(secret_type: &str) -> &'static [&'static str] {
    match secret_type {
        "kubernetes.io/dockerconfigjson" => &[".dockerconfigjson"],
        "kubernetes.io/dockercfg" => &[".dockercfg"],
        "kubernetes.io/tls" => &["tls.crt", "tls.key"],
        "kubernetes.io/ssh-auth" => &["ssh-privatekey"],
        _ => &[],
    }
}

/// The size of base64 text after decoding.
fn decoded_size(base64: &str) -> usize {
    let digits = base64.bytes().filter(|byte| *byte != b'=').count();
    // Four base64 digits encode three bytes.
    digits * 3 / 4
}

/// Checks the keys of the map `object[field]`, and returns the total size of its values in bytes. `size_of_value`
/// measures one value.
fn check_entries(
    object: &Value,
    field: &str,
    size_of_value: fn(&str) -> usize,
    causes: &mut Causes,
) -> usize {
    let entries = object[field].as_object().into_iter().flatten();
    let mut bytes = 0;
    for (key, value) in entries {
        bytes += value.as_str().map_or(0, size_of_value);
        if let Some(error) = names::config_key_error(key) {
            causes.invalid(format!("{field}[{key}]"), &json!(key), &error);
        }
    }
    bytes
}

const IMMUTABLE_ERROR: &str = "field is immutable when `immutable` is set";

/// If the stored object has `immutable: true`, forbids changes to `immutable` and to the given `fields`.
fn check_immutable(new: &Value, current: &Value, fields: &[&str], causes: &mut Causes) {
    if current["immutable"] != true {
        return;
    }
    if new["immutable"] != true {
        causes.forbidden("immutable", IMMUTABLE_ERROR);
    }
    for field in fields
        .iter()
        .filter(|field| new[**field] != current[**field])
    {
        causes.forbidden(*field, IMMUTABLE_ERROR);
    }
}

/// Validates a `coordination.k8s.io/v1 Lease`.
pub(crate) fn lease(object: &Value, causes: &mut Causes) {
    let spec = &object["spec"];
    if spec["leaseDurationSeconds"]
        .as_i64()
        .is_some_and(|seconds| seconds <= 0)
    {
        let value = &spec["leaseDurationSeconds"];
        causes.invalid("spec.leaseDurationSeconds", value, "must be greater than 0");
    }
    if spec["leaseTransitions"]
        .as_i64()
        .is_some_and(|count| count < 0)
    {
        let value = &spec["leaseTransitions"];
        causes.invalid(
            "spec.leaseTransitions",
            value,
            "must be greater than or equal to 0",
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::validate::Check;

    fn invalid_fields(check: Check, object: &Value) -> Vec<String> {
        let mut causes = Causes::default();
        check(object, &mut causes);
        causes.iter().map(|cause| cause.field.clone()).collect()
    }

    #[test]
    fn each_error_names_the_invalid_field() {
        let oversized_text = "x".repeat(DATA_BYTES_MAX + 1);
        let table: [(Check, Value, &[&str]); 8] = [
            (
                config_map,
                json!({"data": {"a": "b"}, "binaryData": {"c": "eA=="}}),
                &[],
            ),
            (config_map, json!({"data": {"a/b": ""}}), &["data[a/b]"]),
            (
                config_map,
                json!({"data": {"a": ""}, "binaryData": {"a": ""}}),
                &["binaryData[a]"],
            ),
            (
                config_map,
                json!({"data": {"a": oversized_text}}),
                &["data"],
            ),
            (
                secret,
                json!({"type": "kubernetes.io/tls", "data": {"tls.crt": ""}}),
                &["data[tls.key]"],
            ),
            (
                secret,
                json!({"type": TOKEN_SECRET_TYPE}),
                &["metadata.annotations[kubernetes.io/service-account.name]"],
            ),
            (
                lease,
                json!({"spec": {"leaseDurationSeconds": 0, "leaseTransitions": -1}}),
                &["spec.leaseDurationSeconds", "spec.leaseTransitions"],
            ),
            (lease, json!({}), &[]),
        ];
        for (check, object, expected) in table {
            assert_eq!(invalid_fields(check, &object), expected);
        }
    }

    #[test]
    fn the_size_limit_applies_to_decoded_bytes() {
        use base64::Engine as _;
        let encoded =
            |bytes: usize| base64::engine::general_purpose::STANDARD.encode(vec![7; bytes]);
        for bytes in 0..9 {
            assert_eq!(decoded_size(&encoded(bytes)), bytes);
        }
        let (at_limit, too_long) = (encoded(DATA_BYTES_MAX), encoded(DATA_BYTES_MAX + 1));
        assert!(invalid_fields(secret, &json!({"data": {"a": at_limit}})).is_empty());
        assert!(invalid_fields(config_map, &json!({"binaryData": {"a": at_limit}})).is_empty());
        assert_eq!(
            invalid_fields(secret, &json!({"data": {"a": too_long}})),
            ["data"]
        );
        let over_limit_in_total = json!({"data": {"b": "x"}, "binaryData": {"a": at_limit}});
        assert_eq!(invalid_fields(config_map, &over_limit_in_total), ["data"]);
    }

    #[test]
    fn immutable_data_cannot_change() {
        let current = json!({"immutable": true, "data": {"a": "eA=="}, "type": "Opaque"});
        let rejected_fields = |check: fn(&Value, &Value, &mut Causes), new: &Value| {
            let mut causes = Causes::default();
            check(new, &current, &mut causes);
            causes
                .iter()
                .map(|cause| cause.field.clone())
                .collect::<Vec<_>>()
        };
        assert!(rejected_fields(secret_update, &current).is_empty());
        let new = json!({"data": {"a": "eQ=="}, "type": "Other"});
        assert_eq!(
            rejected_fields(secret_update, &new),
            ["type", "immutable", "data"]
        );
        assert_eq!(
            rejected_fields(config_map_update, &new),
            ["immutable", "data"]
        );
    }
}
