//! Validates admission webhook configurations. Admission policies and conversion webhooks reuse some of these checks.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use url::Url;

use super::Causes;
use super::container::check_port_number;
use super::fields::{check_one_of, items_with_paths};
use crate::request::names;
use crate::schema::json::{is_non_empty_list, non_empty_str};
use crate::selector::Labels;
use crate::urls;
use crate::webhook::conditions::{self, AUTHORIZER};

const OPERATIONS: [&str; 5] = ["*", "CONNECT", "CREATE", "DELETE", "UPDATE"];
/// The maximum timeout of a webhook, as in Kubernetes.
const TIMEOUT_SECONDS_MAX: i64 = 30;

/// Validates a `MutatingWebhookConfiguration` or a `ValidatingWebhookConfiguration`.
pub(crate) fn configuration(object: &Value, causes: &mut Causes) {
    let mut seen_names = BTreeSet::new();
    for (path, hook) in items_with_paths(object, "", "webhooks") {
        check_hook(hook, &path, causes);
        if !seen_names.insert(hook["name"].to_string()) {
            causes.duplicate(format!("{path}.name"), &hook["name"]);
        }
    }
}

fn check_hook(hook: &Value, path: &str, causes: &mut Causes) {
    check_hook_name(&hook["name"], &format!("{path}.name"), causes);
    check_matching(hook, path, "rules", causes);
    check_one_of(hook, path, "failurePolicy", &["Fail", "Ignore"], causes);
    check_one_of(
        hook,
        path,
        "reinvocationPolicy",
        &["IfNeeded", "Never"],
        causes,
    );
    let allowed_side_effects = ["None", "NoneOnDryRun"];
    if hook["sideEffects"].is_null() {
        causes.required(
            format!("{path}.sideEffects"),
            "must specify one of None, NoneOnDryRun",
        );
    }
    check_one_of(hook, path, "sideEffects", &allowed_side_effects, causes);
    let versions = &hook["admissionReviewVersions"];
    let field_path = format!("{path}.admissionReviewVersions");
    let is_supported = |version: &Value| version == "v1" || version == "v1beta1";
    if !is_non_empty_list(versions) {
        causes.required(field_path, "must specify one of v1, v1beta1");
    } else if !versions.as_array().into_iter().flatten().any(is_supported) {
        let detail = "must include at least one of v1, v1beta1";
        causes.invalid(field_path, versions, detail);
    }
    let seconds = &hook["timeoutSeconds"];
    if seconds
        .as_i64()
        .is_some_and(|seconds| !(1..=TIMEOUT_SECONDS_MAX).contains(&seconds))
    {
        let detail = "the timeout value must be between 1 and 30 seconds";
        causes.invalid(format!("{path}.timeoutSeconds"), seconds, detail);
    }
    check_client_config(
        &hook["clientConfig"],
        &format!("{path}.clientConfig"),
        causes,
    );
    let field_path = format!("{path}.matchConditions");
    conditions::check(&hook["matchConditions"], &field_path, &[AUTHORIZER], causes);
}

/// Validates a webhook's name, such as `pods.example.com`.
fn check_hook_name(name: &Value, path: &str, causes: &mut Causes) {
    let Some(text) = non_empty_str(name) else {
        return causes.required(path, "");
    };
    if let Some(error) = names::dns_subdomain_error(text) {
        causes.invalid(path, name, &error);
    } else if text.split('.').count() < 3 {
        let detail = "should be a domain with at least three segments separated by dots";
        causes.invalid(path, name, detail);
    }
}

/// Validates the fields that decide which requests a webhook or a policy applies to: the rules, `matchPolicy` and the
/// selectors. `matching` is the JSON object that holds these fields, and `rules_field` names its list of rules.
pub(super) fn check_matching(matching: &Value, path: &str, rules_field: &str, causes: &mut Causes) {
    for (path, rule) in items_with_paths(matching, path, rules_field) {
        check_rule(rule, &path, causes);
    }
    check_one_of(
        matching,
        path,
        "matchPolicy",
        &["Equivalent", "Exact"],
        causes,
    );
    for field in ["namespaceSelector", "objectSelector"] {
        let selector = &matching[field];
        if !selector.is_null()
            && let Err(error) = Labels::from_json(selector)
        {
            causes.invalid(format!("{path}.{field}"), selector, &error.to_string());
        }
    }
}

fn check_rule(rule: &Value, path: &str, causes: &mut Causes) {
    for field in ["operations", "apiGroups", "apiVersions", "resources"] {
        let field_path = format!("{path}.{field}");
        let list = rule[field].as_array().map_or(&[][..], Vec::as_slice);
        if list.is_empty() {
            causes.required(field_path, "");
            continue;
        }
        if field != "resources" && list.len() > 1 && list.contains(&json!("*")) {
            let detail = "if '*' is present, must not specify other values";
            causes.invalid(field_path.clone(), &rule[field], detail);
        }
        for (index, item) in list.iter().enumerate() {
            let field_path = format!("{field_path}[{index}]");
            if field == "operations" && !OPERATIONS.iter().any(|operation| item == operation) {
                causes.not_supported(field_path, item, &OPERATIONS);
            } else if field != "apiGroups" && non_empty_str(item).is_none() {
                causes.required(field_path, "");
            }
        }
    }
    check_one_of(rule, path, "scope", &["*", "Cluster", "Namespaced"], causes);
}

/// The maximum length of each text in a webhook's address, in bytes. Each waiting call holds a copy of the address.
const ADDRESS_BYTES_MAX: usize = 2 << 10;

/// Validates a `clientConfig`, which gives the address of a webhook's server as either a URL or a Service.
pub(crate) fn check_client_config(config: &Value, path: &str, causes: &mut Causes) {
    let (url, service) = (&config["url"], &config["service"]);
    for pointer in [
        "/url",
        "/service/name",
        "/service/namespace",
        "/service/path",
    ] {
        let text = config.pointer(pointer).and_then(Value::as_str);
        if text.is_some_and(|text| text.len() > ADDRESS_BYTES_MAX) {
            causes.too_long(
                format!("{path}{}", pointer.replace('/', ".")),
                ADDRESS_BYTES_MAX,
            );
        }
    }
    if url.is_null() == service.is_null() {
        causes.required(path, "exactly one of url or service is required");
    }
    if let Some(text) = url.as_str()
        && let Some(error) = url_error(text)
    {
        causes.invalid(format!("{path}.url"), url, &error);
    }
    if service.is_object() {
        for field in ["name", "namespace"] {
            if non_empty_str(&service[field]).is_none() {
                causes.required(format!("{path}.service.{field}"), "");
            }
        }
        if let Some(url_path) = non_empty_str(&service["path"])
            && (!url_path.starts_with('/')
                || url_path.contains("//")
                || url_path.contains(['?', '#', ' ']))
        {
            let detail = "must be a path that begins with a '/'";
            causes.invalid(format!("{path}.service.path"), &service["path"], detail);
        }
        if !service["port"].is_null() {
            check_port_number(&service["port"], &format!("{path}.service.port"), causes);
        }
    }
    // `caBundle` is not checked: many manifests have a placeholder until an operator writes the certificate.
}

fn url_error(text: &str) -> Option<String> {
    match urls::parse(text) {
        Ok(url) => forbidden_part(&url).map(str::to_owned),
        Err(why) => Some(format!("url must be a valid URL: {why}")),
    }
}

/// The error for the first part of a valid URL that a webhook's URL may not have.
fn forbidden_part(url: &Url) -> Option<&'static str> {
    if url.scheme() != "https" {
        Some("'https' is the only allowed URL scheme")
    } else if url.host_str().is_none_or(str::is_empty) {
        Some("host must be specified")
    } else if !url.username().is_empty() || url.password().is_some() {
        Some("user information is not permitted in the URL")
    } else if url.fragment().is_some() {
        Some("fragments are not permitted in the URL")
    } else if url.query().is_some() {
        Some("query parameters are not permitted in the URL")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Applies `patch` to a valid webhook, and returns the fields that validation then reports.
    fn invalid_fields(patch: &Value) -> String {
        let mut hook = json!({
            "name": "a.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"],
            "clientConfig": {"url": "https://a/b"},
            "rules": [{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]}],
        });
        json_patch::merge(&mut hook, patch);
        let mut causes = Causes::default();
        configuration(&json!({"webhooks": [hook]}), &mut causes);
        let fields = causes
            .iter()
            .map(|cause| cause.field.replace("webhooks[0].", ""));
        fields.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn the_error_for_an_invalid_url_gives_the_reason() {
        let error = url_error(&format!("https://{}/", "a".repeat(300))).unwrap();
        assert!(error.contains("host has more than 253 bytes"), "{error}");
    }

    #[test]
    fn an_invalid_webhook_is_refused() {
        assert_eq!(invalid_fields(&json!({})), "");
        for (patch, field) in [
            (json!({"name": "short.com"}), "name"),
            (json!({"sideEffects": null}), "sideEffects"),
            (json!({"sideEffects": "Some"}), "sideEffects"),
            (
                json!({"admissionReviewVersions": ["v7"]}),
                "admissionReviewVersions",
            ),
            (json!({"timeoutSeconds": 31}), "timeoutSeconds"),
            (
                json!({"clientConfig": {"url": "http://a/b"}}),
                "clientConfig.url",
            ),
            (
                json!({"clientConfig": {"url": "https://a/b?c"}}),
                "clientConfig.url",
            ),
            (
                json!({"clientConfig": {"url": format!("https://a/{}", "b".repeat(ADDRESS_BYTES_MAX))}}),
                "clientConfig.url",
            ),
            (json!({"clientConfig": {"url": null}}), "clientConfig"),
            (
                json!({"clientConfig": {"url": null, "service": {"name": "a", "namespace": "b", "path": "c"}}}),
                "clientConfig.service.path",
            ),
            (
                json!({"rules": [{"operations": ["*", "CREATE"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*"]}]}),
                "rules[0].operations",
            ),
            (
                json!({"objectSelector": {"matchLabels": {"a b": "c"}}}),
                "objectSelector",
            ),
        ] {
            assert_eq!(invalid_fields(&patch), field, "{patch}");
        }
    }
}
