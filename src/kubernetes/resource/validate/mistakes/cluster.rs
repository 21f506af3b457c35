//! Mistakes in Secrets, Events and Namespaces, and in the objects that configure the cluster.

use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::container::check_amounts;
use super::table::Rule::{LabelMap, NotNegative, OneOf, Required, Selector, Text, Unique, With};
use super::table::{Entry, WHOLE, quantity};
use crate::cache::nodes::{TERMINATION_NOTICE, TerminationNotice};
use crate::external_calls::decode_base64;
use crate::request::names::{self, NameError};
use crate::schema::quantity::Quantity;
use crate::validate::fields::{is_set, items_with_paths};
use crate::validate::{Causes, flow_control, pod};

pub(super) const RULES: &[Entry] = &[
    ("Secret", &[(WHOLE, With(check_secret_data))]),
    ("core.v1.Event", &[(WHOLE, With(check_event_namespace))]),
    ("Node", &[(WHOLE, With(check_termination_notice))]),
    ("LimitRangeItem", &[(WHOLE, With(check_limit_ratios))]),
    (
        "NamespaceSpec",
        &[("finalizers", Text(names::qualified_name_error))],
    ),
    (
        "AggregationRule",
        &[
            ("clusterRoleSelectors", Required),
            (WHOLE, With(check_role_selectors)),
        ],
    ),
    ("RoleRef", &[("name", Text(names::path_segment_error))]),
    (
        "CertificateSigningRequestSpec",
        &[
            ("usages", Required),
            ("usages", OneOf(&KEY_USAGES)),
            ("usages", Unique(WHOLE)),
        ],
    ),
    (
        "Overhead",
        &[("podFixed", With(check_amounts)), ("podFixed", NotNegative)],
    ),
    (
        "node.v1.Scheduling",
        &[
            ("nodeSelector", LabelMap),
            (WHOLE, With(pod::check_tolerations)),
        ],
    ),
    (
        "MutatingWebhook ValidatingWebhook",
        &[
            ("admissionReviewVersions", Unique(WHOLE)),
            ("admissionReviewVersions", Text(names::dns_1035_label_error)),
            ("clientConfig.service.path", Text(webhook_path_error)),
        ],
    ),
    (
        "PriorityLevelConfigurationReference",
        &[("name", Text(names::dns_subdomain_error))],
    ),
    (
        "NonResourcePolicyRule",
        &[
            ("verbs", OneOf(&flow_control::VERBS)),
            ("nonResourceURLs", Text(url_pattern_error)),
        ],
    ),
    (
        "CustomResourceDefinition",
        &[(WHOLE, With(crate::custom::mistakes::check))],
    ),
    (
        "ValidatingAdmissionPolicy",
        &[(
            "spec",
            With(crate::validate::admission_policy::find_mistakes),
        )],
    ),
    (
        "ValidatingAdmissionPolicyBindingSpec",
        &[("policyName", Text(names::dns_subdomain_error))],
    ),
];

/// What a certificate may be requested for.
const KEY_USAGES: [&str; 23] = [
    "any",
    "cert sign",
    "client auth",
    "code signing",
    "content commitment",
    "crl sign",
    "data encipherment",
    "decipher only",
    "digital signature",
    "email protection",
    "encipher only",
    "ipsec end system",
    "ipsec tunnel",
    "ipsec user",
    "key agreement",
    "key encipherment",
    "microsoft sgc",
    "netscape sgc",
    "ocsp signing",
    "s/mime",
    "server auth",
    "signing",
    "timestamping",
];

fn check_termination_notice(node: &Value, _: &str, causes: &mut Causes) {
    let value = &node["metadata"]["annotations"][TERMINATION_NOTICE];
    if value
        .as_str()
        .is_some_and(|text| TerminationNotice::decode(text).is_none())
    {
        let name = node["metadata"]["name"].as_str().unwrap_or_default();
        let detail = format!(
            "is no termination notice. Give one with `kagero evict {name} --in 30s`, or remove the annotation"
        );
        causes.invalid(
            format!("metadata.annotations[{TERMINATION_NOTICE}]"),
            value,
            &detail,
        );
    }
}

fn check_secret_data(secret: &Value, _: &str, causes: &mut Causes) {
    let data = &secret["data"];
    match secret["type"].as_str().unwrap_or_default() {
        "kubernetes.io/dockerconfigjson" => check_json_object(data, ".dockerconfigjson", causes),
        "kubernetes.io/dockercfg" => check_json_object(data, ".dockercfg", causes),
        "kubernetes.io/basic-auth" if data["username"].is_null() && data["password"].is_null() => {
            causes.required("data[username]", "or data[password]");
        }
        "kubernetes.io/ssh-auth" => {
            Required.apply(&data["ssh-privatekey"], "data[ssh-privatekey]", causes);
        }
        _ => {}
    }
}

fn check_json_object(data: &Value, key: &str, causes: &mut Causes) {
    let bytes = decode_base64(&data[key]);
    let text = String::from_utf8_lossy(&bytes);
    let detail = match serde_json::from_str::<IgnoredAny>(&text) {
        Ok(_) if text.trim_start().starts_with('{') || text.trim() == "null" => return,
        Ok(_) => "must be a JSON object".to_owned(),
        // The parser's own message may quote the secret.
        Err(error) => {
            let (line, column) = (error.line(), error.column());
            format!("must be a JSON object; see line {line}, column {column}")
        }
    };
    let value = json!("<secret contents redacted>");
    causes.invalid(format!("data[{key}]"), &value, &detail);
}

/// Checks the namespace of an Event about a cluster-scoped object, such as a Node.
fn check_event_namespace(event: &Value, _: &str, causes: &mut Causes) {
    let namespace = &event["metadata"]["namespace"];
    let is_allowed =
        namespace == "default" || namespace == "kube-system" && is_set(&event["eventTime"]);
    if !is_allowed && !is_set(&event["involvedObject"]["namespace"]) {
        let detail = "does not match event.namespace";
        causes.invalid("involvedObject.namespace", &json!(""), detail);
    }
}

/// Refuses a ratio of limit to request that the minimum and the maximum could never reach.
fn check_limit_ratios(item: &Value, path: &str, causes: &mut Causes) {
    for (name, ratio) in item["maxLimitRequestRatio"]
        .as_object()
        .into_iter()
        .flatten()
    {
        let amounts = [ratio, &item["min"][name], &item["max"][name]].map(quantity);
        if let [Some(allowed), Some(min), Some(max)] = amounts
            && min != Quantity::default()
            && allowed.ratio(Quantity::from_units(1)) > max.ratio(min)
        {
            let path = format!("{path}.maxLimitRequestRatio[{name}]");
            causes.invalid(path, ratio, "must not be greater than max/min");
        }
    }
}

fn check_role_selectors(rule: &Value, path: &str, causes: &mut Causes) {
    for (path, selector) in items_with_paths(rule, path, "clusterRoleSelectors") {
        Selector.apply(selector, &path, causes);
    }
}

fn webhook_path_error(path: &str) -> NameError {
    let mut segments = path.split('/').filter(|segment| !segment.is_empty());
    let error = segments.find_map(names::dns_subdomain_error)?;
    Some(format!("in each segment, {error}"))
}

/// Checks a path such as `/healthz` or `/healthz/*`.
fn url_pattern_error(pattern: &str) -> NameError {
    let fixed_part = pattern.strip_suffix("/*").unwrap_or(pattern);
    let is_path =
        pattern.starts_with('/') && !pattern.contains("//") && !fixed_part.contains([' ', '*']);
    (pattern != "*" && !is_path).then(|| {
        "must be '*', or a path that starts with a slash, has no spaces, and has '*' only as its last segment".into()
    })
}
