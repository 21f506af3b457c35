//! Defaults and validation for CustomResourceDefinitions ("definitions"). `plan/definitions.rs` sets their conditions.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::json_path::{self, JsonPath};
use super::schema_parser::SchemaParser;
use crate::kinds::registry::kinds;
use crate::limits::truncated;
use crate::request::names;
use crate::schema::json::{items, items_mut, non_empty_str, set_default};
use crate::validate::webhook::check_client_config;
use crate::validate::{Causes, check_name};

/// A definition must have this annotation if its API group belongs to Kubernetes (`k8s.io`, `kubernetes.io`).
pub(super) const APPROVAL_ANNOTATION: &str = "api-approved.kubernetes.io";
/// The maximum number of versions in one definition. The largest known operators define five versions.
const VERSIONS_MAX: usize = 64;
/// The maximum length of each of the lists `shortNames` and `categories`. The limit is needed because API discovery
/// repeats both lists for each version, and each short name is compared with all names in the API group. Real
/// definitions have up to five.
const ALIASES_MAX: usize = 16;
/// The maximum number of columns in the table that `kubectl get` shows. Each column's path is evaluated for every
/// object that is shown.
const COLUMNS_MAX: usize = 64;
/// The maximum number of fields that selectors may use, as in Kubernetes.
const SELECTABLE_FIELDS_MAX: usize = 8;
/// The maximum number of field names in the path of a selectable field or of the subresource `scale`. A write to
/// `scale` creates one nested object for each name, and the resulting object must not exceed the nesting limit
/// (`DEPTH_MAX` in `limits.rs`).
const PATH_FIELDS_MAX: usize = 32;
/// The maximum length in bytes of the path of a selectable field or of the subresource `scale`. The path of a
/// selectable field is read for every listed object.
const PATH_BYTES_MAX: usize = 1_024;

/// Fills in the default values of a definition.
pub(crate) fn set_defaults(object: &mut Value) {
    let names = &mut object["spec"]["names"];
    if let Some(kind) = non_empty_str(&names["kind"]).map(str::to_owned) {
        set_default(names, "singular", kind.to_lowercase());
        set_default(names, "listKind", format!("{kind}List"));
    }
    if object["spec"]["conversion"].is_null() {
        object["spec"]["conversion"] = json!({"strategy": "None"});
    }
    let service = object.pointer_mut("/spec/conversion/webhook/clientConfig/service");
    if let Some(service) = service.filter(|service| service.is_object()) {
        set_default(service, "port", 443);
    }
}

pub(crate) fn validate(object: &Value, causes: &mut Causes) {
    let spec = &object["spec"];
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let (group, plural) = (text(&spec["group"]), text(&spec["names"]["plural"]));
    if object["metadata"]["name"] != format!("{plural}.{group}") {
        let detail = "must be spec.names.plural+\".\"+spec.group";
        causes.invalid("metadata.name", &object["metadata"]["name"], detail);
    }
    validate_group(&group, &object["metadata"]["annotations"], causes);
    match spec["scope"].as_str() {
        None | Some("") => causes.required("spec.scope", ""),
        Some("Cluster" | "Namespaced") => {}
        Some(_) => causes.not_supported("spec.scope", &spec["scope"], &["Cluster", "Namespaced"]),
    }
    if spec["preserveUnknownFields"] == true {
        let detail = "must be false in order to use defaults in the schema; set \
                      x-kubernetes-preserve-unknown-fields to true in the schema instead";
        causes.invalid("spec.preserveUnknownFields", &json!(true), detail);
    }
    validate_names(&spec["names"], causes);
    validate_conversion(&spec["conversion"], causes);
    validate_versions(&spec["versions"], causes);
}

fn validate_conversion(conversion: &Value, causes: &mut Causes) {
    const PATH: &str = "spec.conversion";
    let webhook = &conversion["webhook"];
    match conversion["strategy"].as_str() {
        None | Some("") => return causes.required(format!("{PATH}.strategy"), ""),
        Some("None") if webhook.is_null() => return,
        Some("None") => {
            let detail = "should not be set when strategy is not set to Webhook";
            return causes.forbidden(format!("{PATH}.webhook"), detail);
        }
        Some("Webhook") => {}
        Some(_) => {
            let strategies = ["None", "Webhook"];
            let path = format!("{PATH}.strategy");
            return causes.not_supported(path, &conversion["strategy"], &strategies);
        }
    }
    if webhook["clientConfig"].is_null() {
        let detail = "required when strategy is set to Webhook";
        causes.required(format!("{PATH}.webhook.clientConfig"), detail);
    } else {
        let path = format!("{PATH}.webhook.clientConfig");
        check_client_config(&webhook["clientConfig"], &path, causes);
    }
    let versions = webhook["conversionReviewVersions"].as_array();
    let is_supported = |version: &Value| version == "v1" || version == "v1beta1";
    if !versions.into_iter().flatten().any(is_supported) {
        let detail = "must include at least one of v1, v1beta1";
        causes.required(format!("{PATH}.webhook.conversionReviewVersions"), detail);
    }
}

fn validate_group(group: &str, annotations: &Value, causes: &mut Causes) {
    if group.is_empty() {
        return causes.required("spec.group", "");
    }
    check_name(causes, "spec.group", group, names::dns_subdomain_error);
    if !group.contains('.') {
        let detail = "should be a domain with at least one dot";
        causes.invalid("spec.group", &json!(group), detail);
    }
    if kinds().iter().any(|kind| kind.group == group) {
        let detail = "the cluster itself serves this group";
        causes.invalid("spec.group", &json!(group), detail);
    }
    if is_protected(group) && non_empty_str(&annotations[APPROVAL_ANNOTATION]).is_none() {
        let detail = "protected groups must have approval annotation \"api-approved.kubernetes.io\", see \
                      https://github.com/kubernetes/enhancements/pull/1111";
        causes.required(
            format!("metadata.annotations[{APPROVAL_ANNOTATION}]"),
            detail,
        );
    }
}

/// Whether an API group belongs to Kubernetes.
pub(super) fn is_protected(group: &str) -> bool {
    ["k8s.io", "kubernetes.io"].iter().any(|domain| {
        let prefix = group.strip_suffix(domain);
        prefix.is_some_and(|prefix| prefix.is_empty() || prefix.ends_with('.'))
    })
}

fn validate_names(names: &Value, causes: &mut Causes) {
    for field in ["plural", "singular", "kind", "listKind"] {
        let path = format!("spec.names.{field}");
        match non_empty_str(&names[field]) {
            None => causes.required(path, ""),
            Some(name) if matches!(field, "kind" | "listKind") => {
                check_name(
                    causes,
                    path,
                    &name.to_lowercase(),
                    names::dns_1035_label_error,
                );
            }
            Some(name) => check_name(causes, path, name, names::dns_1035_label_error),
        }
    }
    for field in ["shortNames", "categories"] {
        let count = items(&names[field]).len();
        if count > ALIASES_MAX {
            causes.too_many(format!("spec.names.{field}"), count, ALIASES_MAX as u64);
        }
        for (index, name) in items(&names[field]).iter().enumerate() {
            let path = format!("spec.names.{field}[{index}]");
            check_name(
                causes,
                path,
                name.as_str().unwrap_or_default(),
                names::dns_1035_label_error,
            );
        }
    }
    if names["kind"] == names["listKind"] {
        let detail = "kind and listKind may not be the same";
        causes.invalid("spec.names.listKind", &names["listKind"], detail);
    }
}

fn validate_versions(versions: &Value, causes: &mut Causes) {
    let versions = versions.as_array().map_or(&[][..], Vec::as_slice);
    let storage_count = versions
        .iter()
        .filter(|version| version["storage"] == true)
        .count();
    if storage_count != 1 {
        let detail = "must have exactly one version marked as storage version";
        causes.invalid("spec.versions", &json!(storage_count), detail);
    }
    if versions.len() > VERSIONS_MAX {
        causes.too_many("spec.versions", versions.len(), VERSIONS_MAX as u64);
        return;
    }
    let mut seen_names = BTreeSet::new();
    let mut parser = SchemaParser::default();
    for (index, version) in versions.iter().enumerate() {
        let path = format!("spec.versions[{index}]");
        let name = version["name"].as_str().unwrap_or_default();
        check_name(
            causes,
            format!("{path}.name"),
            name,
            names::dns_1035_label_error,
        );
        if !seen_names.insert(name) {
            causes.invalid(
                "spec.versions",
                &json!(name),
                "must contain unique version names",
            );
        }
        let schema = &version["schema"]["openAPIV3Schema"];
        let schema_path = format!("{path}.schema.openAPIV3Schema");
        if schema.is_null() {
            causes.required(schema_path, "schemas are required");
        } else {
            let root = parser.parse_root(schema, &schema_path);
            // Such defaults could set fields that only the server may set, such as `deletionTimestamp`.
            if root
                .member("metadata")
                .is_some_and(|metadata| metadata.has_defaults || metadata.default.is_some())
            {
                causes.forbidden(
                    format!("{schema_path}.properties[metadata]"),
                    "defaults must not be set in top-level metadata",
                );
            }
        }
        validate_json_paths(version, &path, causes);
    }
    causes.append(parser.causes);
}

/// Checks the JSON paths in a version's columns, `scale` and selectable fields. `path` is the location of the version
/// in the definition, for error messages.
fn validate_json_paths(version: &Value, path: &str, causes: &mut Causes) {
    let columns = items(&version["additionalPrinterColumns"]);
    if columns.len() > COLUMNS_MAX {
        let path = format!("{path}.additionalPrinterColumns");
        causes.too_many(path, columns.len(), COLUMNS_MAX as u64);
        return;
    }
    for (index, column) in columns.iter().enumerate() {
        let path = format!("{path}.additionalPrinterColumns[{index}]");
        match non_empty_str(&column["jsonPath"]) {
            None => causes.required(format!("{path}.jsonPath"), ""),
            Some(text) if text.len() > json_path::PATH_BYTES_MAX => {
                causes.too_long(format!("{path}.jsonPath"), json_path::PATH_BYTES_MAX);
            }
            Some(_) => {}
        }
        let types = ["integer", "number", "string", "boolean", "date"];
        if !types.iter().any(|name| column["type"] == **name) {
            causes.not_supported(format!("{path}.type"), &column["type"], &types);
        }
    }
    let scale = &version["subresources"]["scale"];
    // (field, required start of its value, whether the field is required)
    let scale_paths = [
        ("specReplicasPath", ".spec.", true),
        ("statusReplicasPath", ".status.", true),
        ("labelSelectorPath", ".", false),
    ];
    for (field, prefix, is_required) in scale_paths.into_iter().filter(|_| !scale.is_null()) {
        let path = format!("{path}.subresources.scale.{field}");
        match non_empty_str(&scale[field]) {
            None if is_required => causes.required(path, ""),
            None => {}
            Some(text) if text.len() > 1 && text.starts_with(prefix) => {
                check_path_length(text, &path, causes);
            }
            Some(text) => {
                let detail = format!("should be a json path under {prefix}");
                causes.invalid(path, &json!(text), &detail);
            }
        }
    }
    validate_selectable_fields(version, path, causes);
}

fn validate_selectable_fields(version: &Value, path: &str, causes: &mut Causes) {
    let fields = items(&version["selectableFields"]);
    if fields.len() > SELECTABLE_FIELDS_MAX {
        causes.too_many(
            format!("{path}.selectableFields"),
            fields.len(),
            SELECTABLE_FIELDS_MAX as u64,
        );
    }
    for (index, field) in fields.iter().enumerate() {
        let json_path = field["jsonPath"].as_str().unwrap_or_default();
        let path = format!("{path}.selectableFields[{index}].jsonPath");
        check_path_length(json_path, &path, causes);
        if !is_simple_path(json_path) {
            causes.invalid(path, &field["jsonPath"], "must be a simple path to a field");
        }
    }
}

/// Whether a path consists only of field names.
fn is_simple_path(path: &str) -> bool {
    path.len() > 1 && path.starts_with('.') && !path.contains(['[', ']', '\\', '*'])
}

/// Checks the length of `json_path`, in bytes and in field names. `path` is the location of `json_path` in the
/// definition, for error messages.
fn check_path_length(json_path: &str, path: &str, causes: &mut Causes) {
    if json_path.len() > PATH_BYTES_MAX {
        causes.too_long(path, PATH_BYTES_MAX);
    } else if json_path.matches('.').count() > PATH_FIELDS_MAX {
        let detail = format!("may have at most {PATH_FIELDS_MAX} field names");
        causes.forbidden(path, &detail);
    }
}

pub(crate) fn validate_update(new: &Value, current: &Value, causes: &mut Causes) {
    for pointer in [
        "/spec/scope",
        "/spec/names/kind",
        "/spec/group",
        "/spec/names/plural",
    ] {
        let new_value = new.pointer(pointer).unwrap_or(&Value::Null);
        if current.pointer(pointer) != Some(new_value) {
            let path = pointer[1..].replace('/', ".");
            causes.invalid(path, new_value, "field is immutable");
        }
    }
    let versions = items(&new["spec"]["versions"]).iter();
    let names: Vec<&Value> = versions.map(|version| &version["name"]).collect();
    let stored_versions = items(&current["status"]["storedVersions"]).iter();
    for (index, version) in stored_versions.enumerate() {
        if !names.contains(&version) {
            let path = format!("status.storedVersions[{index}]");
            causes.invalid(path, version, "must appear in spec.versions");
        }
    }
}

/// Warns about each column whose path Kagero cannot read. Kubernetes does not refuse such a path either.
pub(crate) fn warn(object: &Value, before: Option<&Value>) -> Vec<String> {
    let versions = &object["spec"]["versions"];
    if before.is_some_and(|before| before["spec"]["versions"] == *versions) {
        return Vec::new();
    }
    let columns = items(versions)
        .iter()
        .flat_map(|version| items(&version["additionalPrinterColumns"]));
    let paths = columns.filter_map(|column| column["jsonPath"].as_str());
    let unreadable: BTreeSet<&str> = paths
        .filter(|path| JsonPath::parse(path).is_none())
        .collect();
    let warning = |path| {
        format!(
            "additionalPrinterColumns: the jsonPath {:?} is invalid or not served by Kagero, so its column stays empty",
            truncated(path)
        )
    };
    unreadable
        .into_iter()
        .take(COLUMNS_MAX)
        .map(warning)
        .collect()
}

/// The name of the version in which objects are stored, if the definition has one.
pub(crate) fn storage_version(object: &mut Value) -> Option<String> {
    let storage_version =
        items_mut(&mut object["spec"], "versions").find(|version| version["storage"] == true)?;
    storage_version["name"].as_str().map(str::to_owned)
}
