//! The mistakes in a CustomResourceDefinition: what Kubernetes refuses, but Kagero could serve. `validate/mistakes.rs`
//! refuses them in new definitions, and tolerates them in stored ones.

mod schema;

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use super::definition_rules::APPROVAL_ANNOTATION;
use super::formats::uri::Uri;
use super::keywords::{self, Problem};
use super::schema_parser::SchemaParser;
use super::structure::{Schema, Type};
use crate::schema::json::{items, non_empty_str};
use crate::validate::Causes;

/// The formats of a column.
const COLUMN_FORMATS: [&str; 8] = [
    "byte",
    "date",
    "date-time",
    "double",
    "float",
    "int32",
    "int64",
    "password",
];
/// The keywords that the root of a schema may have if `status` is a subresource, separated by spaces. Kubernetes
/// validates a status by its own part of the schema, and could not honour the others.
const ROOT_KEYWORDS_WITH_STATUS: &str = "description type format title maximum exclusiveMaximum minimum \
    exclusiveMinimum maxLength minLength pattern maxItems minItems uniqueItems multipleOf required items properties \
    externalDocs example x-kubernetes-preserve-unknown-fields x-kubernetes-validations";
/// The maximum length of a `deprecationWarning` in bytes, as in Kubernetes.
const WARNING_BYTES_MAX: usize = 256;

/// Adds the mistakes of a definition that has passed `definition_rules::validate`.
pub(crate) fn check(definition: &Value, _path: &str, causes: &mut Causes) {
    check_approval(definition, causes);
    let (mut parser, mut search) = (SchemaParser::default(), schema::Search::default());
    for (index, version) in items(&definition["spec"]["versions"]).iter().enumerate() {
        let path = format!("spec.versions[{index}]");
        let (json, schema_path) = (
            &version["schema"]["openAPIV3Schema"],
            format!("{path}.schema.openAPIV3Schema"),
        );
        keywords::inspect(json, schema_path.clone(), &mut |path, problem| {
            if let Problem::WrongType(value, expected) = problem {
                causes.invalid_type(path, value, &format!("must be {expected}"));
            }
        });
        let root = parser.parse_root(json, &schema_path);
        search.check_root(json, &root, &schema_path);
        check_subresources(version, &path, causes);
        check_deprecation(version, &path, causes);
        check_columns(version, &path, causes);
        check_selectable_fields(version, &root, &path, causes);
    }
    causes.append(search.causes);
    causes.append(parser.mistakes);
}

fn check_approval(definition: &Value, causes: &mut Causes) {
    let approval = &definition["metadata"]["annotations"][APPROVAL_ANNOTATION];
    let group = definition["spec"]["group"].as_str().unwrap_or_default();
    let is_valid = |text: &str| {
        text.starts_with("unapproved") || Uri::parse(text).is_some_and(|uri| !uri.host.is_empty())
    };
    if super::definition_rules::is_protected(group) && !approval.as_str().is_some_and(is_valid) {
        let detail = "must be a URL, or a reason that starts with \"unapproved\"";
        causes.invalid(
            format!("metadata.annotations[{APPROVAL_ANNOTATION}]"),
            approval,
            detail,
        );
    }
}

fn check_subresources(version: &Value, path: &str, causes: &mut Causes) {
    let selector = &version["subresources"]["scale"]["labelSelectorPath"];
    if non_empty_str(selector)
        .is_some_and(|text| !text.starts_with(".spec.") && !text.starts_with(".status."))
    {
        let detail = "should be a json path under either .spec or .status";
        causes.invalid(
            format!("{path}.subresources.scale.labelSelectorPath"),
            selector,
            detail,
        );
    }
    if version["subresources"]["status"].is_null() {
        return;
    }
    for name in version["schema"]["openAPIV3Schema"]
        .as_object()
        .into_iter()
        .flat_map(Map::keys)
    {
        if !ROOT_KEYWORDS_WITH_STATUS
            .split(' ')
            .any(|allowed| allowed == name)
        {
            let detail = "must not be used at the root if the status subresource is enabled";
            causes.forbidden(format!("{path}.schema.openAPIV3Schema.{name}"), detail);
        }
    }
}

fn check_deprecation(version: &Value, path: &str, causes: &mut Causes) {
    let warning = &version["deprecationWarning"];
    let detail = match warning.as_str() {
        Some(_) if version["deprecated"] != true => "can only be set for deprecated versions",
        Some("") => "must not be an empty string",
        Some(text) if text.len() > WARNING_BYTES_MAX => {
            return causes.too_long(format!("{path}.deprecationWarning"), WARNING_BYTES_MAX);
        }
        Some(text) if text.contains(char::is_control) => {
            "must only contain printable UTF-8 characters"
        }
        _ => return,
    };
    causes.invalid(format!("{path}.deprecationWarning"), warning, detail);
}

fn check_columns(version: &Value, path: &str, causes: &mut Causes) {
    for (index, column) in items(&version["additionalPrinterColumns"])
        .iter()
        .enumerate()
    {
        let path = format!("{path}.additionalPrinterColumns[{index}]");
        if non_empty_str(&column["name"]).is_none() {
            causes.required(format!("{path}.name"), "");
        }
        if non_empty_str(&column["format"]).is_some_and(|format| !COLUMN_FORMATS.contains(&format))
        {
            causes.not_supported(format!("{path}.format"), &column["format"], &COLUMN_FORMATS);
        }
        if non_empty_str(&column["jsonPath"]).is_some_and(|text| !text.starts_with('.')) {
            causes.invalid(
                format!("{path}.jsonPath"),
                &column["jsonPath"],
                "must be a JSON path that starts with a dot",
            );
        }
    }
}

fn check_selectable_fields(version: &Value, root: &Schema, path: &str, causes: &mut Causes) {
    let mut seen = BTreeSet::new();
    for (index, field) in items(&version["selectableFields"]).iter().enumerate() {
        let (path, value) = (
            format!("{path}.selectableFields[{index}].jsonPath"),
            &field["jsonPath"],
        );
        let text = value.as_str().unwrap_or_default();
        if !seen.insert(text) {
            causes.duplicate(&path, value);
        }
        let detail = match root.at_path(text).map(|schema| schema.ty) {
            None => "is an invalid path: does not refer to a valid field",
            Some(_) if text.starts_with(".metadata.") => "must not point to fields in metadata",
            Some(Some(Type::String | Type::Boolean | Type::Integer)) => continue,
            Some(_) => "must point to a field of type string, boolean or integer",
        };
        causes.invalid(path, value, detail);
    }
}
