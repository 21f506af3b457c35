//! Validates Ingresses and IngressClasses. Its modules know the annotations that Kagero serves.

mod access;
pub mod global;
pub mod patterns;
pub mod served;
pub mod syntax;
pub(super) mod typos;
mod warnings;

use serde_json::{Value, json};

pub use self::access::{
    access_rule_of_service, is_unenforced_access_rule, names_access_rule, suggests_restriction,
};
use self::served::NGINX;
pub(crate) use self::warnings::{service_warnings, warnings};
use super::{Causes, check_name};
use crate::request::names;
use crate::schema::json::{items, non_empty_str};

/// The annotations of ingress-nginx that release 617c2f7c supports, without the prefix [`NGINX_PREFIX`]. Their number is
/// part of this type. [`NGINX`] has all.
pub const SUPPORTED_NGINX_ANNOTATIONS: [&str; 56] = {
    let (mut names, mut count, mut rest) = ([""; 56], 0, NGINX.annotations);
    while let [served, others @ ..] = rest {
        if !matches!(served.name.as_bytes(), b"proxy-request-buffering") {
            (names[count], count) = (served.name, count + 1);
        }
        rest = others;
    }
    assert!(count == names.len());
    names
};
/// Unsupported annotations of ingress-nginx that restrict access, each with the value that turns the restriction off.
/// With any other value, Kagero answers all requests for that Ingress with 503. Ignoring the annotation would be
/// unsafe, because the Ingress would then be open to all clients.
const NGINX_ACCESS_RESTRICTIONS: [(&str, &str); 7] = [
    ("auth-tls-match-cn", ""),
    ("auth-tls-secret", ""),
    ("auth-tls-verify-client", "off"),
    ("enable-global-auth", "false"),
    ("enable-modsecurity", "false"),
    ("enable-owasp-core-rules", "false"),
    ("modsecurity-snippet", ""),
];
/// The prefix of the annotations of ingress-nginx.
pub const NGINX_PREFIX: &str = "nginx.ingress.kubernetes.io/";
/// The deprecated annotation that names the class of an Ingress.
pub const CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";

/// The maximum total number of hosts in `spec.tls`. Every node looks up all these hosts whenever an endpoint changes.
const TLS_HOSTS_MAX: usize = 2_048;
/// The maximum length of `spec.controller` in an IngressClass.
const CONTROLLER_BYTES_MAX: usize = 250;
/// Substrings and suffixes that a URL path must not have, unless its `pathType` is `ImplementationSpecific`.
const INVALID_PATH_PARTS: [&str; 5] = ["//", "/./", "/../", "%2f", "%2F"];
const INVALID_PATH_SUFFIXES: [&str; 2] = ["/..", "/."];
const WILDCARD_ERROR: &str = "a wildcard DNS-1123 subdomain must start with '*.', followed by a valid DNS subdomain, which \
    must consist of lower case alphanumeric characters, '-' or '.' and end with an alphanumeric character \
    (e.g. '*.example.com')";

/// Validates a `networking.k8s.io/v1 Ingress`.
pub fn ingress(object: &Value, causes: &mut Causes) {
    let spec = &object["spec"];
    let rules = items(&spec["rules"]);
    if rules.is_empty() && spec["defaultBackend"].is_null() {
        let detail = "either `defaultBackend` or `rules` must be specified";
        causes.invalid("spec", &json!(rules), detail);
    }
    if !spec["defaultBackend"].is_null() {
        check_backend(&spec["defaultBackend"], "spec.defaultBackend", causes);
    }
    for (index, rule) in rules.iter().enumerate() {
        let path = format!("spec.rules[{index}]");
        if let Some(host) = non_empty_str(&rule["host"]) {
            if host.parse::<std::net::IpAddr>().is_ok() {
                let detail = "must be a DNS name, not an IP address";
                causes.invalid(format!("{path}.host"), &rule["host"], detail);
            }
            check_name(causes, format!("{path}.host"), host, host_validator(host));
        }
        if !rule["http"].is_null() {
            let path = format!("{path}.http.paths");
            if items(&rule["http"]["paths"]).is_empty() {
                causes.required(path.as_str(), "");
            }
            for (index, item) in items(&rule["http"]["paths"]).iter().enumerate() {
                check_http_path(item, &format!("{path}[{index}]"), causes);
            }
        }
    }
    // A TLS entry without `hosts` counts as one host for each rule.
    let host_count = |tls: &Value| match items(&tls["hosts"]).len() {
        0 => rules.len(),
        hosts => hosts,
    };
    let tls_host_count: usize = items(&spec["tls"]).iter().map(host_count).sum();
    if tls_host_count > TLS_HOSTS_MAX {
        let detail = format!(
            "may have at most {TLS_HOSTS_MAX} hosts in total; an item without `hosts` counts once for each rule"
        );
        causes.invalid("spec.tls", &json!(tls_host_count), &detail);
    }
    for (index, tls) in items(&spec["tls"]).iter().enumerate() {
        for (host_index, host) in items(&tls["hosts"]).iter().enumerate() {
            let host = host.as_str().unwrap_or_default();
            let path = format!("spec.tls[{index}].hosts[{host_index}]");
            check_name(causes, path, host, host_validator(host));
        }
        if let Some(name) = non_empty_str(&tls["secretName"]) {
            let path = format!("spec.tls[{index}].secretName");
            check_name(causes, path, name, names::dns_subdomain_error);
        }
    }
    if let Some(class) = spec["ingressClassName"].as_str() {
        check_name(
            causes,
            "spec.ingressClassName",
            class,
            names::dns_subdomain_error,
        );
    }
}

/// Validates a new Ingress. If it names its class both in `spec.ingressClassName` and in [`CLASS_ANNOTATION`], the
/// names must be equal. In an existing Ingress they may differ.
pub(crate) fn check_create(object: &Value, causes: &mut Causes) {
    let annotation = &object["metadata"]["annotations"][CLASS_ANNOTATION];
    let class = &object["spec"]["ingressClassName"];
    if !annotation.is_null() && !class.is_null() && annotation != class {
        let detail = "must match `ingressClassName` when both are specified";
        causes.invalid(
            format!("annotations.{CLASS_ANNOTATION}"),
            annotation,
            detail,
        );
    }
}

/// The function that validates `host`. A host with a wildcard has a different syntax.
fn host_validator(host: &str) -> names::Rule {
    if host.contains('*') {
        wildcard_host_error
    } else {
        names::dns_subdomain_error
    }
}

/// Returns an error text unless `host` is a valid host with a wildcard, such as `*.example.com`.
fn wildcard_host_error(host: &str) -> names::NameError {
    let rest = host.strip_prefix("*.");
    let is_valid = rest.is_some_and(|rest| names::dns_subdomain_error(rest).is_none());
    (!is_valid).then(|| WILDCARD_ERROR.to_owned())
}

/// Validates one item of `http.paths`. `item_path` is the item's location for error messages, not a URL path.
fn check_http_path(item: &Value, item_path: &str, causes: &mut Causes) {
    let field = format!("{item_path}.path");
    let path = item["path"].as_str().unwrap_or_default();
    match item["pathType"].as_str().unwrap_or_default() {
        "" => {
            causes.required(
                format!("{item_path}.pathType"),
                "pathType must be specified",
            );
            return;
        }
        "Exact" | "Prefix" => {
            if !path.starts_with('/') {
                causes.invalid(&field, &json!(path), "must be an absolute path");
            }
            for part in INVALID_PATH_PARTS
                .iter()
                .filter(|part| path.contains(**part))
            {
                causes.invalid(&field, &json!(path), &format!("must not contain '{part}'"));
            }
            for suffix in INVALID_PATH_SUFFIXES
                .iter()
                .filter(|suffix| path.ends_with(**suffix))
            {
                causes.invalid(&field, &json!(path), &format!("cannot end with '{suffix}'"));
            }
        }
        "ImplementationSpecific" => {
            if !path.is_empty() && !path.starts_with('/') {
                causes.invalid(&field, &json!(path), "must be an absolute path");
            }
        }
        _ => {
            let types = ["Exact", "ImplementationSpecific", "Prefix"];
            causes.not_supported(format!("{item_path}.pathType"), &item["pathType"], &types);
        }
    }
    check_backend(&item["backend"], &format!("{item_path}.backend"), causes);
}

fn check_backend(backend: &Value, path: &str, causes: &mut Causes) {
    let empty = json!("");
    match (&backend["resource"], &backend["service"]) {
        (Value::Null, Value::Null) => {
            causes.invalid(path, &empty, "resource or service backend is required");
        }
        (Value::Null, service) => check_service_backend(service, path, causes),
        (resource, Value::Null) => {
            for field in ["kind", "name"] {
                if non_empty_str(&resource[field]).is_none() {
                    causes.required(format!("{path}.resource.{field}"), "");
                }
            }
        }
        _ => causes.invalid(
            path,
            &empty,
            "cannot set both resource and service backends",
        ),
    }
}

fn check_service_backend(service: &Value, path: &str, causes: &mut Causes) {
    match non_empty_str(&service["name"]) {
        None => causes.required(format!("{path}.service.name"), ""),
        Some(name) => check_name(
            causes,
            format!("{path}.service.name"),
            name,
            names::dns_label_error,
        ),
    }
    let port = &service["port"];
    let number = port["number"].as_i64().unwrap_or(0);
    match (non_empty_str(&port["name"]), number) {
        (None, 0) => causes.required(path, "port name or number is required"),
        (Some(name), 0) => {
            let path = format!("{path}.service.port.name");
            check_name(causes, path, name, names::port_name_error);
        }
        (None, 1..=65_535) => {}
        (None, _) => {
            let detail = "must be between 1 and 65535, inclusive";
            causes.invalid(
                format!("{path}.service.port.number"),
                &port["number"],
                detail,
            );
        }
        (Some(_), _) => {
            causes.invalid(path, &json!(""), "cannot set both port name & port number");
        }
    }
}

/// Validates a `networking.k8s.io/v1 IngressClass`.
pub(crate) fn class(object: &Value, causes: &mut Causes) {
    let spec = &object["spec"];
    let controller = spec["controller"].as_str().unwrap_or_default();
    if controller.len() > CONTROLLER_BYTES_MAX {
        causes.too_long("spec.controller", CONTROLLER_BYTES_MAX);
    }
    let parts = controller.split_once('/');
    let is_valid = parts.is_some_and(|(domain, path)| {
        names::dns_subdomain_error(domain).is_none() && !path.is_empty()
    });
    if controller.is_empty() {
        causes.required("spec.controller", "");
    } else if !is_valid {
        let detail = "must be a domain-prefixed path (such as \"acme.io/foo\")";
        causes.invalid("spec.controller", &spec["controller"], detail);
    }
    let parameters = &spec["parameters"];
    if parameters.is_null() {
        return;
    }
    for field in ["kind", "name"] {
        if non_empty_str(&parameters[field]).is_none() {
            causes.required(format!("spec.parameters.{field}"), "");
        }
    }
    let namespace = non_empty_str(&parameters["namespace"]);
    match (parameters["scope"].as_str(), namespace) {
        (Some("Cluster"), Some(_)) => {
            let detail = "`parameters.scope` is set to 'Cluster'";
            causes.forbidden("spec.parameters.namespace", detail);
        }
        (Some("Namespace"), None) => {
            let detail = "`parameters.scope` is set to 'Namespace'";
            causes.required("spec.parameters.namespace", detail);
        }
        (Some("Cluster" | "Namespace"), _) => {}
        _ => {
            let scopes = ["Cluster", "Namespace"];
            causes.not_supported("spec.parameters.scope", &parameters["scope"], &scopes);
        }
    }
}

/// Validates a change of an IngressClass.
pub(crate) fn class_update(new: &Value, current: &Value, causes: &mut Causes) {
    let controller = &new["spec"]["controller"];
    if *controller != current["spec"]["controller"] {
        causes.invalid("spec.controller", controller, "field is immutable");
    }
}

/// Whether an annotation of ingress-nginx restricts access in a way that Kagero does not support.
pub fn restricts_access(name: &str, value: &str) -> bool {
    if matches!(
        name,
        "auth-snippet" | "configuration-snippet" | "server-snippet"
    ) {
        let key = format!("{NGINX_PREFIX}{name}");
        let is_served = NGINX.read([(key.as_str(), value)]).has_any(name);
        return !is_served && access::snippet_may_restrict(value);
    }
    let value = syntax::trimmed(value);
    let mut restrictions = NGINX_ACCESS_RESTRICTIONS.iter();
    restrictions.any(|(key, off_value)| {
        let is_false = *off_value == "false" && syntax::parse_flag(value) == Some(false);
        *key == name && !(value.is_empty() || value == *off_value || is_false)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn invalid_fields(check: super::super::Check, object: &Value) -> Vec<String> {
        let mut causes = Causes::default();
        check(object, &mut causes);
        causes.iter().map(|cause| cause.field.clone()).collect()
    }

    #[test]
    fn a_restriction_is_off_in_every_spelling() {
        for (value, is_on) in [("", false), ("False\n", false), ("0", false), ("yes", true)] {
            assert_eq!(
                restricts_access("enable-modsecurity", value),
                is_on,
                "{value}"
            );
        }
    }

    #[test]
    fn ingress_errors_name_the_invalid_field() {
        let service = json!({"service": {"name": "web", "port": {"number": 80}}});
        let with_path = |path: Value| json!({"spec": {"rules": [{"http": {"paths": [path]}}]}});
        let path = |path: &str, kind: &str| {
            with_path(json!({"path": path, "pathType": kind, "backend": service}))
        };
        let with_backend = |backend: Value| json!({"spec": {"defaultBackend": backend}});
        let host = |host: &str| json!({"spec": {"rules": [{"host": host}]}});
        let item_path = "spec.rules[0].http.paths[0]";
        let error_in_item = |name: &str| vec![format!("{item_path}.{name}")];
        let error_at = |name: &str| vec![name.to_owned()];
        let table = [
            (json!({"spec": {}}), error_at("spec")),
            (with_backend(service.clone()), vec![]),
            (with_backend(json!({})), error_at("spec.defaultBackend")),
            (
                with_backend(json!({"service": {"name": "web"}})),
                error_at("spec.defaultBackend"),
            ),
            (
                with_backend(
                    json!({"service": {"name": "web", "port": {"name": "a", "number": 1}}}),
                ),
                error_at("spec.defaultBackend"),
            ),
            (
                with_backend(json!({"service": {"port": {"name": "http"}}})),
                error_at("spec.defaultBackend.service.name"),
            ),
            (
                with_backend(json!({"service": {"name": "web", "port": {"number": 65_536}}})),
                error_at("spec.defaultBackend.service.port.number"),
            ),
            (host("a.example.com"), vec![]),
            (host("*.example.com"), vec![]),
            (host("a.*.com"), error_at("spec.rules[0].host")),
            (host("10.0.0.1"), error_at("spec.rules[0].host")),
            (path("/a", "Prefix"), vec![]),
            (path("", "ImplementationSpecific"), vec![]),
            (path("/a(/|$)(.*)", "ImplementationSpecific"), vec![]),
            (path("a", "ImplementationSpecific"), error_in_item("path")),
            (path("a", "Exact"), error_in_item("path")),
            (path("/a//b", "Exact"), error_in_item("path")),
            (path("/a/..", "Prefix"), error_in_item("path")),
            (path("/a", "Regex"), error_in_item("pathType")),
            (path("/a", ""), error_in_item("pathType")),
            (
                json!({"spec": {"rules": [{"http": {}}]}}),
                error_at("spec.rules[0].http.paths"),
            ),
            (
                json!({"spec": {"defaultBackend": service, "tls": [{"hosts": ["A"], "secretName": "B"}]}}),
                vec![
                    "spec.tls[0].hosts[0]".into(),
                    "spec.tls[0].secretName".into(),
                ],
            ),
        ];
        for (object, expected) in table {
            assert_eq!(invalid_fields(ingress, &object), expected, "{object}");
        }
    }

    #[test]
    fn ingress_class_errors_name_the_invalid_field() {
        let parameters =
            |parameters: Value| json!({"spec": {"controller": "a.b/c", "parameters": parameters}});
        let table = [
            (json!({"spec": {"controller": "a.b/c"}}), vec![]),
            (
                json!({"spec": {"controller": "c"}}),
                vec!["spec.controller"],
            ),
            (json!({"spec": {}}), vec!["spec.controller"]),
            (
                parameters(json!({"kind": "k", "name": "n", "scope": "Cluster"})),
                vec![],
            ),
            (
                parameters(json!({"kind": "k", "name": "n", "scope": "Namespace"})),
                vec!["spec.parameters.namespace"],
            ),
            (
                parameters(json!({"kind": "k", "name": "n", "scope": "Cluster", "namespace": "x"})),
                vec!["spec.parameters.namespace"],
            ),
            (
                parameters(json!({"scope": "All"})),
                vec![
                    "spec.parameters.kind",
                    "spec.parameters.name",
                    "spec.parameters.scope",
                ],
            ),
        ];
        for (object, expected) in table {
            assert_eq!(invalid_fields(class, &object), expected, "{object}");
        }
    }
}
