//! Validates APIServices, which register extension API servers.

use serde_json::{Value, json};

use super::container::check_port_number;
use super::{Causes, check_name};
use crate::discovery::extensions::is_built_in;
use crate::request::names;
use crate::schema::json::non_empty_str;

/// Validates an `apiregistration.k8s.io/v1 APIService`.
pub(crate) fn api_service(object: &Value, causes: &mut Causes) {
    let spec = &object["spec"];
    let spec_text = |field: &str| spec[field].as_str().unwrap_or_default();
    let expected_name = format!("{}.{}", spec_text("version"), spec_text("group"));
    if object["metadata"]["name"] != expected_name {
        let detail = format!("must be `spec.version+\".\"+spec.group`: {expected_name:?}");
        causes.invalid("metadata.name", &object["metadata"]["name"], &detail);
    }
    // Only the core API, version `v1`, has no group.
    if spec_text("group").is_empty() && spec_text("version") != "v1" {
        causes.required("spec.group", "");
    } else if !spec_text("group").is_empty() {
        check_name(
            causes,
            "spec.group",
            spec_text("group"),
            names::dns_subdomain_error,
        );
    }
    check_name(
        causes,
        "spec.version",
        spec_text("version"),
        names::dns_1035_label_error,
    );
    for (field, max) in [("groupPriorityMinimum", 20_000), ("versionPriority", 1_000)] {
        if !(1..=max).contains(&spec[field].as_i64().unwrap_or(0)) {
            let detail = format!("must be positive and less than {max}");
            causes.invalid(format!("spec.{field}"), &spec[field], &detail);
        }
    }
    let has_ca_bundle = non_empty_str(&spec["caBundle"]).is_some();
    let skips_tls_verify = spec["insecureSkipTLSVerify"] == true;
    let service = &spec["service"];
    if service.is_null() {
        // In Kubernetes, an APIService without a Service describes a built-in API, which needs no TLS settings.
        let detail = "may not be set if spec.service is not set";
        if has_ca_bundle {
            causes.invalid("spec.caBundle", &json!("…"), detail);
        }
        if skips_tls_verify {
            causes.invalid("spec.insecureSkipTLSVerify", &json!(true), detail);
        }
        return;
    }
    for field in ["namespace", "name"] {
        let path = format!("spec.service.{field}");
        match non_empty_str(&service[field]) {
            Some(name) => {
                causes.own(|causes| check_name(causes, &path, name, names::dns_subdomain_error));
            }
            None => causes.required(path, ""),
        }
    }
    check_port_number(&service["port"], "spec.service.port", causes);
    if has_ca_bundle && skips_tls_verify {
        let detail = "may not be true if caBundle is present";
        causes.invalid("spec.insecureSkipTLSVerify", &json!(true), detail);
    }
}

/// Warns if an APIService tries to replace an API that Kagero serves itself. For example, the manifest of
/// metrics-server has an APIService for `metrics.k8s.io`.
pub(crate) fn warnings(object: &Value, _: Option<&Value>) -> Vec<String> {
    let group = object["spec"]["group"].as_str().unwrap_or_default();
    if object["spec"]["service"].is_null() || !is_built_in(group) {
        return Vec::new();
    }
    vec![format!(
        "spec.service: Kagero serves {group} itself, and sends no requests to this Service"
    )]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_api_service_fields_are_reported() {
        let errors_of = |spec: Value| {
            let mut causes = Causes::default();
            api_service(
                &json!({"metadata": {"name": "v1.example.com"}, "spec": spec}),
                &mut causes,
            );
            causes.to_string()
        };
        let valid_spec = json!({"group": "example.com", "version": "v1", "groupPriorityMinimum": 100, "versionPriority": 100,
            "service": {"namespace": "a", "name": "b", "port": 443}, "insecureSkipTLSVerify": true});
        assert_eq!(errors_of(valid_spec.clone()), "");
        for (field, value, expected) in [
            (
                "version",
                json!("v2"),
                "metadata.name: Invalid value: \"v1.example.com\"",
            ),
            (
                "versionPriority",
                json!(0),
                "spec.versionPriority: Invalid value: 0: must be positive",
            ),
            (
                "service",
                json!({"name": "b", "port": 0}),
                "[spec.service.namespace: Required value, spec.service.port: Invalid",
            ),
            (
                "service",
                json!({"namespace": "a", "name": "b".repeat(254), "port": 443}),
                "spec.service.name: Invalid value",
            ),
            (
                "caBundle",
                json!("eA=="),
                "spec.insecureSkipTLSVerify: Invalid value: true: may not be true if caBundle is present",
            ),
        ] {
            let mut spec = valid_spec.clone();
            spec[field] = value;
            let errors = errors_of(spec);
            assert!(errors.starts_with(expected), "{field}: {errors}");
        }
    }
}
