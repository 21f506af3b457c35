//! Validation errors ([`Causes`]), each with its field path, and the checks of metadata that all kinds share.
//!
//! The messages and their order are the same as in Kubernetes' `field.ErrorList`. The rules of each kind are in
//! `validate/`. Rules on which Kagero's own code does not depend are tables in [`mistakes`].

mod address;
pub(crate) mod admission;
pub(crate) mod admission_policy;
mod affinity;
pub mod autoscaler;
pub(crate) mod batch;
pub(crate) mod certificates;
pub(crate) mod config;
mod container;
pub(crate) mod endpoints;
mod env_files;
pub(crate) mod event;
pub(crate) mod extension;
mod fields;
pub(crate) mod flow_control;
pub mod ingress;
pub(crate) mod kept;
pub(crate) mod mistakes;
pub(crate) mod network_policy;
pub(crate) mod node;
pub(crate) mod pod;
mod pod_certificate;
pub(crate) mod pod_counts;
mod pod_dns;
mod pod_resources;
pub(crate) mod pod_update;
pub(crate) mod pod_warnings;
pub mod priority_class;
mod probe;
pub(crate) mod rbac;
mod restart_rules;
pub(crate) mod service;
pub(crate) mod service_range;
pub(crate) mod sleep;
pub(crate) mod status;
pub(crate) mod storage;
pub mod tenant;
mod volume;
pub(crate) mod webhook;
pub mod workload;

use std::fmt;

use serde_json::{Value, json};

use super::cache::endings::{PUBLISH_STARTED, RESTART, Rule};
use super::cache::pods::MAY_RUN_TWICE;
use super::cache::sleep::{HEALTH_PATHS, SLEEP_AFTER, parse_health_paths, parse_idle_time};
use super::cache::spreading::SPREAD;
use super::limits::{CAUSE_BYTES_MAX, FINALIZERS_MAX, ITEMS_MAX, OWNERS_MAX, without_middle};
use super::request::names;

/// One validation error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cause {
    /// E.g. `FieldValueInvalid`.
    pub reason: &'static str,
    /// A message for users, without the path.
    pub message: String,
    /// E.g. `spec.containers[0].image`.
    pub field: String,
}

/// The maximum number of reported errors. Without a limit, an object of a few megabytes could cause a hundred thousand
/// errors. `schema/strict.rs` has the same limit. To see further errors, a client can fix the reported errors and send
/// the object again.
const CAUSES_MAX: usize = 100;

/// The validation errors of an object, in the order in which they were found. Only the first [`CAUSES_MAX`] errors are
/// stored. Further errors are only counted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Causes {
    reported: Vec<Cause>,
    /// The number of errors that did not fit into `reported`.
    omitted_count: usize,
    /// The number of errors that only Kagero finds.
    own_count: usize,
}

impl Causes {
    /// Whether there are no errors.
    pub fn is_empty(&self) -> bool {
        self.reported.is_empty()
    }

    /// The number of errors, including those that are not listed.
    pub fn count(&self) -> usize {
        self.reported.len() + self.omitted_count
    }

    /// The first [`CAUSES_MAX`] errors.
    pub fn iter(&self) -> impl Iterator<Item = &Cause> {
        self.reported.iter()
    }

    /// Runs a check that Kubernetes lacks. Its errors alone give 403: Flux and kubectl take 422 for a change of an
    /// immutable field, and with `force` they delete the object.
    pub(crate) fn own(&mut self, check: impl FnOnce(&mut Self)) {
        self.own_if(true, check);
    }

    /// Runs a check that Kubernetes lacks only if `is_own`.
    fn own_if(&mut self, is_own: bool, check: impl FnOnce(&mut Self)) {
        let shared_count = self.count() - self.own_count;
        check(self);
        if is_own {
            self.own_count = self.count() - shared_count;
        }
    }

    /// Whether Kubernetes would find one of the errors too.
    pub(crate) fn has_shared(&self) -> bool {
        self.count() > self.own_count
    }

    /// The field is required.
    pub fn required(&mut self, field: impl Into<String>, detail: &str) {
        self.push(
            "FieldValueRequired",
            field,
            format_args!("Required value"),
            detail,
        );
    }

    /// The value has an invalid form.
    pub fn invalid(&mut self, field: impl Into<String>, value: &Value, detail: &str) {
        self.push(
            "FieldValueInvalid",
            field,
            format_args!("Invalid value: {value}"),
            detail,
        );
    }

    /// The value is not one of the supported values.
    pub fn not_supported(&mut self, field: impl Into<String>, value: &Value, supported: &[&str]) {
        let supported: Vec<String> = supported.iter().map(|value| format!("{value:?}")).collect();
        let detail = format!("supported values: {}", supported.join(", "));
        self.push(
            "FieldValueNotSupported",
            field,
            format_args!("Unsupported value: {value}"),
            &detail,
        );
    }

    /// The value must be unique, but appears twice.
    pub fn duplicate(&mut self, field: impl Into<String>, value: &Value) {
        self.push(
            "FieldValueDuplicate",
            field,
            format_args!("Duplicate value: {value}"),
            "",
        );
    }

    /// The value refers to something that does not exist.
    pub fn not_found(&mut self, field: impl Into<String>, value: &Value) {
        self.push(
            "FieldValueNotFound",
            field,
            format_args!("Not found: {value}"),
            "",
        );
    }

    /// The field must not be set, or must not be changed.
    pub fn forbidden(&mut self, field: impl Into<String>, detail: &str) {
        self.push(
            "FieldValueForbidden",
            field,
            format_args!("Forbidden"),
            detail,
        );
    }

    /// The value has more than `bytes_max` bytes.
    pub fn too_long(&mut self, field: impl Into<String>, bytes_max: usize) {
        self.push(
            "FieldValueTooLong",
            field,
            format_args!("Too long"),
            &format!("may not be more than {bytes_max} bytes"),
        );
    }

    /// Adds the errors of another check.
    pub fn append(&mut self, others: Self) {
        for cause in others.reported {
            self.add(cause);
        }
        self.omitted_count += others.omitted_count;
        self.own_count += others.own_count;
    }

    fn add(&mut self, cause: Cause) {
        if self.reported.len() == CAUSES_MAX {
            self.omitted_count += 1;
        } else {
            self.reported.push(cause);
        }
    }

    /// The value has the wrong type. `actual_type` is the name of the type that the value has, as a JSON string.
    pub fn invalid_type(&mut self, field: impl Into<String>, actual_type: &Value, detail: &str) {
        self.push(
            "FieldValueTypeInvalid",
            field,
            format_args!("Invalid value: {actual_type}"),
            detail,
        );
    }

    /// The list or map has more than `items_max` items.
    pub fn too_many(&mut self, field: impl Into<String>, items: usize, items_max: u64) {
        self.push(
            "FieldValueTooMany",
            field,
            format_args!("Too many: {items}"),
            &format!("must have at most {items_max} items"),
        );
    }

    /// The errors as `Status.details.causes`.
    pub fn to_json(&self) -> Value {
        let cause = |c: &Cause| json!({"reason": c.reason, "message": c.message, "field": c.field});
        self.reported.iter().map(cause).collect()
    }

    /// Formats `message` only if the error is reported, because thousands of errors may quote the same large value.
    fn push(
        &mut self,
        reason: &'static str,
        field: impl Into<String>,
        message: fmt::Arguments<'_>,
        detail: &str,
    ) {
        if self.reported.len() == CAUSES_MAX {
            self.omitted_count += 1;
            return;
        }
        let mut message = message.to_string();
        if !detail.is_empty() {
            message.push_str(": ");
            message.push_str(detail);
        }
        self.reported.push(Cause {
            reason,
            message: without_middle(message, CAUSE_BYTES_MAX),
            field: without_middle(field.into(), CAUSE_BYTES_MAX),
        });
    }
}

/// A function that validates one kind.
pub(super) type Check = fn(&Value, &mut Causes);

impl fmt::Display for Causes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [first, rest @ ..] = self.reported.as_slice() else {
            return Ok(());
        };
        if rest.is_empty() {
            return write!(f, "{}: {}", first.field, first.message);
        }
        write!(f, "[{}: {}", first.field, first.message)?;
        for cause in rest {
            write!(f, ", {}: {}", cause.field, cause.message)?;
        }
        if self.omitted_count > 0 {
            write!(f, ", and {} more", self.omitted_count)?;
        }
        f.write_str("]")
    }
}

/// Maximum size of all annotations of an object together, keys and values, as in Kubernetes.
pub(crate) const ANNOTATIONS_BYTES_MAX: usize = 256 << 10;

/// Validates the metadata of an object of any kind.
pub(super) fn check_metadata(object: &Value, name_rule: names::Rule, causes: &mut Causes) {
    let metadata = &object["metadata"];
    let name = metadata["name"].as_str().unwrap_or_default();
    if name.is_empty() {
        causes.required("metadata.name", "name or generateName is required");
    } else {
        check_name(causes, "metadata.name", name, name_rule);
    }
    check_labels(&metadata["labels"], "metadata.labels", causes);
    check_annotations(&metadata["annotations"], "metadata.annotations", causes);
    check_owners(&metadata["ownerReferences"], causes);
    let finalizers = metadata["finalizers"].as_array();
    check_count(
        FINALIZERS_MAX,
        finalizers.map_or(0, Vec::len),
        "metadata.finalizers",
        causes,
    );
    for finalizer in finalizers.into_iter().flatten() {
        let text = finalizer.as_str().unwrap_or_default();
        check_name(
            causes,
            "metadata.finalizers",
            text,
            names::qualified_name_error,
        );
    }
}

/// Adds an error if `count`, the number of items at `path`, is greater than `items_max`.
pub(super) fn check_count(
    items_max: usize,
    count: usize,
    path: impl fmt::Display,
    causes: &mut Causes,
) {
    if count > items_max {
        let detail = format!("must have at most {items_max} items");
        causes.invalid(path.to_string(), &json!(count), &detail);
    }
}

/// Maps that may have any number of entries, because Kagero does not process their entries.
const UNLIMITED_MAPS: [&str; 4] = ["annotations", "binaryData", "data", "stringData"];

/// Adds an error for each list or map, at any depth, that has more than [`ITEMS_MAX`] items.
pub(super) fn check_lengths(object: &Value, causes: &mut Causes) {
    if has_oversized_collection(object) {
        check_lengths_at(object, "", causes);
    }
}

/// Like [`check_lengths`], but checks only the metadata. This is enough for a custom resource, because Kagero does not
/// process its other fields.
pub(super) fn check_metadata_lengths(object: &Value, causes: &mut Causes) {
    if has_oversized_collection(&object["metadata"]) {
        check_lengths_at(&object["metadata"], "metadata", causes);
    }
}

/// Whether [`check_lengths`] would add an error.
pub(super) fn has_oversized_collection(value: &Value) -> bool {
    match value {
        Value::Array(items) => {
            items.len() > ITEMS_MAX || items.iter().any(has_oversized_collection)
        }
        Value::Object(members) => {
            members.len() > ITEMS_MAX
                || members.iter().any(|(name, member)| {
                    has_oversized_collection(member) && !UNLIMITED_MAPS.contains(&name.as_str())
                })
        }
        _ => false,
    }
}

/// Like [`check_lengths`], for the part of an object that is at `path`.
pub(super) fn check_lengths_at(value: &Value, path: &str, causes: &mut Causes) {
    match value {
        Value::Array(items) => {
            check_count(ITEMS_MAX, items.len(), path, causes);
            for (index, item) in items
                .iter()
                .enumerate()
                .filter(|(_, item)| has_oversized_collection(item))
            {
                check_lengths_at(item, &format!("{path}[{index}]"), causes);
            }
        }
        Value::Object(members) => {
            check_count(ITEMS_MAX, members.len(), path, causes);
            for (name, member) in members {
                if !UNLIMITED_MAPS.contains(&name.as_str()) && has_oversized_collection(member) {
                    let dot = if path.is_empty() { "" } else { "." };
                    check_lengths_at(member, &format!("{path}{dot}{name}"), causes);
                }
            }
        }
        _ => {}
    }
}

/// Checks the keys and values of the labels under `path`.
pub(super) fn check_labels(labels: &Value, path: &str, causes: &mut Causes) {
    for (key, value) in labels.as_object().into_iter().flatten() {
        check_name(causes, path, key, names::qualified_name_error);
        let value = value.as_str().unwrap_or_default();
        check_name(causes, path, value, names::label_value_error);
    }
}

/// Adds an error if the field is a negative number.
pub(super) fn check_non_negative(object: &Value, path: &str, field: &str, causes: &mut Causes) {
    let value = &object[field];
    if value.as_i64().is_some_and(|number| number < 0) {
        let detail = "must be greater than or equal to 0";
        causes.invalid(format!("{path}.{field}"), value, detail);
    }
}

/// Adds an error if the text does not follow `rule`.
pub(super) fn check_name(
    causes: &mut Causes,
    path: impl fmt::Display,
    text: &str,
    rule: names::Rule,
) {
    if let Some(error) = rule(text) {
        causes.invalid(path.to_string(), &json!(text), &error);
    }
}

/// Checks the annotations under `path`: their keys, their total size, and the values of some of Kagero's.
pub(super) fn check_annotations(annotations: &Value, path: &str, causes: &mut Causes) {
    let mut bytes = 0;
    for (key, value) in annotations.as_object().into_iter().flatten() {
        // As in Kubernetes, the keys of annotations may have capital letters.
        let lowercase_key = key.to_lowercase();
        check_name(causes, path, &lowercase_key, names::qualified_name_error);
        bytes += key.len() + value.as_str().map_or(0, str::len);
    }
    if bytes > ANNOTATIONS_BYTES_MAX {
        causes.too_long(path, ANNOTATIONS_BYTES_MAX);
    }
    causes.own(|causes| check_own_annotations(annotations, path, causes));
}

fn check_own_annotations(annotations: &Value, path: &str, causes: &mut Causes) {
    let rules = annotations[RESTART].as_str().unwrap_or_default();
    if rules.split_whitespace().any(|it| Rule::parse(it).is_none()) {
        let detail = "must be CONTAINER=no or CONTAINER=on-failure[:N], with spaces between them";
        causes.invalid(format!("{path}[{RESTART}]"), &annotations[RESTART], detail);
    }
    let text = |key: &str| annotations[key].as_str();
    for (key, problem) in [
        (
            SLEEP_AFTER,
            text(SLEEP_AFTER).and_then(|it| parse_idle_time(it).err()),
        ),
        (
            HEALTH_PATHS,
            text(HEALTH_PATHS).and_then(|it| parse_health_paths(it).err()),
        ),
    ] {
        if let Some(detail) = problem {
            causes.invalid(format!("{path}[{key}]"), &annotations[key], detail);
        }
    }
    for switch in [MAY_RUN_TWICE, PUBLISH_STARTED, SPREAD] {
        if let Some(value) = annotations.get(switch)
            && value != "true"
            && value != "false"
        {
            causes.not_supported(format!("{path}[{switch}]"), value, &["true", "false"]);
        }
    }
}

fn check_owners(owners: &Value, causes: &mut Causes) {
    let owners = owners.as_array().map_or(&[][..], Vec::as_slice);
    for (index, owner) in owners.iter().enumerate() {
        for field in ["apiVersion", "kind", "name", "uid"] {
            if owner[field].as_str().is_none_or(str::is_empty) {
                let path = format!("metadata.ownerReferences[{index}].{field}");
                causes.required(path, "must not be empty");
            }
        }
    }
    let controllers = owners.iter().filter(|owner| owner["controller"] == true);
    let controller_count = controllers.count();
    let other_owners = owners.len() - controller_count;
    check_count(OWNERS_MAX, other_owners, "metadata.ownerReferences", causes);
    if controller_count > 1 {
        let detail = "only one reference can have controller set to true";
        causes.invalid("metadata.ownerReferences", &json!(owners), detail);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_errors_name_the_invalid_field() {
        let owner =
            json!({"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "u", "controller": true});
        let table = [
            (json!({"name": "a.b"}), vec![]),
            (json!({}), vec!["metadata.name"]),
            (json!({"name": "A"}), vec!["metadata.name"]),
            (
                json!({"name": "a", "labels": {"-": "ok", "k": "not ok"}}),
                vec!["metadata.labels"; 2],
            ),
            (
                json!({"name": "a", "annotations": {"Capital.example/Key": "any thing"}}),
                vec![],
            ),
            (
                json!({"name": "a", "annotations": {"a b": ""}}),
                vec!["metadata.annotations"],
            ),
            (
                json!({"name": "a", "annotations": {"k": "x".repeat(ANNOTATIONS_BYTES_MAX)}}),
                vec!["metadata.annotations"],
            ),
            (
                json!({"name": "a", "finalizers": ["example.com/x", "a b"]}),
                vec!["metadata.finalizers"],
            ),
            (json!({"name": "a", "ownerReferences": [owner]}), vec![]),
            (
                json!({"name": "a", "ownerReferences": [owner, owner]}),
                vec!["metadata.ownerReferences"],
            ),
            (
                json!({"name": "a", "ownerReferences": [{"apiVersion": "v1", "kind": "Pod", "name": "p"}]}),
                vec!["metadata.ownerReferences[0].uid"],
            ),
        ];
        for (meta, expected) in table {
            let mut causes = Causes::default();
            check_metadata(
                &json!({"metadata": meta}),
                names::dns_subdomain_error,
                &mut causes,
            );
            let fields: Vec<&str> = causes.iter().map(|cause| cause.field.as_str()).collect();
            assert_eq!(fields, expected, "{meta}");
        }
        let mut causes = Causes::default();
        check_metadata(
            &json!({"metadata": {"name": "a.b"}}),
            names::dns_label_error,
            &mut causes,
        );
        assert!(
            !causes.is_empty(),
            "a DNS label with a dot should be rejected"
        );
    }

    #[test]
    fn lists_and_maps_are_limited_except_for_user_data() {
        let length_errors = |object: Value| {
            let mut causes = Causes::default();
            check_lengths(&object, &mut causes);
            causes.to_string()
        };
        let map =
            |pairs: usize| -> Value { (0..pairs).map(|n| (n.to_string(), json!(""))).collect() };
        let at_limit = json!({
            "metadata": {"labels": map(ITEMS_MAX), "annotations": map(ITEMS_MAX + 1)},
            "data": map(ITEMS_MAX + 1),
            "spec": [vec![1; ITEMS_MAX]],
        });
        assert_eq!(length_errors(at_limit), "");
        let over_limit = json!({"metadata": {"labels": map(ITEMS_MAX + 1)}, "spec": {"a": [{"b": vec![1; ITEMS_MAX + 1]}]}});
        let expected = "[metadata.labels: Invalid value: 1025: must have at most 1024 items, \
            spec.a[0].b: Invalid value: 1025: must have at most 1024 items]";
        assert_eq!(length_errors(over_limit), expected);
    }

    #[test]
    fn the_numbers_of_owners_and_finalizers_are_limited() {
        let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "u"});
        let finalizer = |n: usize| format!("example.com/{n}");
        let invalid_fields = |owners: usize, finalizers: usize| {
            let finalizers: Vec<String> = (0..finalizers).map(finalizer).collect();
            let meta = json!({"name": "a", "ownerReferences": vec![owner.clone(); owners], "finalizers": finalizers});
            let mut causes = Causes::default();
            check_metadata(
                &json!({"metadata": meta}),
                names::dns_subdomain_error,
                &mut causes,
            );
            causes
                .iter()
                .map(|cause| cause.field.clone())
                .collect::<Vec<_>>()
        };
        assert!(invalid_fields(OWNERS_MAX, FINALIZERS_MAX).is_empty());
        let expected = ["metadata.ownerReferences", "metadata.finalizers"];
        assert_eq!(invalid_fields(OWNERS_MAX + 1, FINALIZERS_MAX + 1), expected);
    }

    #[test]
    fn a_long_message_is_shortened_but_keeps_its_end() {
        let mut causes = Causes::default();
        causes.invalid("a", &json!("\"".repeat(1 << 20)), "the reason");
        let cause = causes.iter().next().unwrap();
        // The extra bytes are for the ellipsis that replaces the middle of the message.
        assert!(
            cause.message.len() <= CAUSE_BYTES_MAX + 4 && cause.message.ends_with("the reason")
        );
    }

    #[test]
    fn a_hundred_causes_are_reported_and_the_others_are_only_counted() {
        let labels: serde_json::Map<String, Value> =
            (0..50_000).map(|n| (format!("-{n}"), json!("-"))).collect();
        let object = json!({"metadata": {"name": "a", "labels": labels}});
        let mut causes = Causes::default();
        check_metadata(&object, names::dns_subdomain_error, &mut causes);
        assert_eq!(causes.iter().count(), CAUSES_MAX);
        assert_eq!(causes.to_json().as_array().unwrap().len(), CAUSES_MAX);
        assert!(
            causes.to_string().ends_with(", and 99900 more]"),
            "{causes}"
        );
        assert!(causes.to_string().len() < 100_000);
    }

    #[test]
    fn causes_are_formatted_as_in_kubernetes() {
        let mut causes = Causes::default();
        causes.not_supported("a", &json!("x"), &["y", "z"]);
        assert_eq!(
            causes.to_string(),
            r#"a: Unsupported value: "x": supported values: "y", "z""#
        );
        causes.duplicate("b", &json!("x"));
        causes.not_found("c", &json!("x"));
        causes.forbidden("d", "no");
        assert_eq!(
            causes.to_string(),
            "[a: Unsupported value: \"x\": supported values: \"y\", \"z\", b: Duplicate value: \"x\", c: Not found: \"x\", d: Forbidden: no]"
        );
    }
}
