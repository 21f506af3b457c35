//! Validates FlowSchemas and PriorityLevelConfigurations.

use std::ops::RangeInclusive;

use serde_json::Value;

use super::fields::{check_one_of, items_with_paths};
use super::{Causes, kept};
use crate::schema::json::is_non_empty_list;

const INT32_MAX: i64 = i32::MAX as i64;
/// The maximum number of queues of a priority level, as in Kubernetes.
const QUEUES_MAX: i64 = 10_000_000;
/// The number of usable bits in the hash of a flow (a group of related requests), as in Kubernetes. The hash selects
/// `handSize` queues for the flow, and each selection uses log2(`queues`) bits. So this number limits `handSize`.
const FLOW_HASH_BITS: f64 = 60.0;
pub(super) const VERBS: [&str; 10] = [
    "*",
    "create",
    "delete",
    "deletecollection",
    "get",
    "list",
    "patch",
    "proxy",
    "update",
    "watch",
];

/// Validates a `flowcontrol.apiserver.k8s.io/v1 FlowSchema`.
pub(crate) fn flow_schema(object: &Value, causes: &mut Causes) {
    kept::check_required(object, causes);
    let spec = &object["spec"];
    check_range(spec, "spec", "matchingPrecedence", 1..=10_000, causes);
    let (method, methods) = (&spec["distinguisherMethod"], ["ByNamespace", "ByUser"]);
    check_one_of(method, "spec.distinguisherMethod", "type", &methods, causes);
    for (path, rule) in items_with_paths(spec, "spec", "rules") {
        for (path, subject) in items_with_paths(rule, &path, "subjects") {
            let kinds = [
                ("Group", "group"),
                ("ServiceAccount", "serviceAccount"),
                ("User", "user"),
            ];
            check_union(subject, &path, "kind", &kinds, causes);
        }
        for (path, resource_rule) in items_with_paths(rule, &path, "resourceRules") {
            for (path, verb) in items_with_paths(resource_rule, &path, "verbs") {
                if !VERBS.iter().any(|allowed| verb == allowed) {
                    causes.not_supported(path, verb, &VERBS);
                }
            }
            let has_namespaces = is_non_empty_list(&resource_rule["namespaces"]);
            if resource_rule["clusterScope"] != true && !has_namespaces {
                causes.required(
                    format!("{path}.namespaces"),
                    "list namespaces, or \"*\" for all, or set clusterScope",
                );
            }
        }
        if !is_non_empty_list(&rule["resourceRules"])
            && !is_non_empty_list(&rule["nonResourceRules"])
        {
            causes.required(path, "add resourceRules or nonResourceRules");
        }
    }
}

/// Validates a `flowcontrol.apiserver.k8s.io/v1 PriorityLevelConfiguration`.
pub(crate) fn priority_level(object: &Value, causes: &mut Causes) {
    kept::check_required(object, causes);
    let spec = &object["spec"];
    let types = [("Exempt", "exempt"), ("Limited", "limited")];
    check_union(spec, "spec", "type", &types, causes);
    for (_, type_field) in types {
        for (field, max) in [
            ("nominalConcurrencyShares", INT32_MAX),
            ("lendablePercent", 100),
            ("borrowingLimitPercent", INT32_MAX),
        ] {
            check_range(
                &spec[type_field],
                &format!("spec.{type_field}"),
                field,
                0..=max,
                causes,
            );
        }
    }
    let (response, path) = (
        &spec["limited"]["limitResponse"],
        "spec.limited.limitResponse",
    );
    if spec["limited"].is_object() && response.is_null() {
        causes.required(path, "set its type to Queue or Reject");
    }
    check_union(
        response,
        path,
        "type",
        &[("Queue", "queuing"), ("Reject", "")],
        causes,
    );
    let (queuing, path) = (&response["queuing"], format!("{path}.queuing"));
    check_range(queuing, &path, "queues", 1..=QUEUES_MAX, causes);
    check_range(queuing, &path, "queueLengthLimit", 1..=INT32_MAX, causes);
    if let Some(queues @ 1..) = queuing["queues"].as_i64() {
        let hand_size_max = queues.min((FLOW_HASH_BITS / (queues as f64).log2()) as i64);
        check_range(queuing, &path, "handSize", 1..=hand_size_max, causes);
    }
}

/// Validates a union: an object in which the value of `tag_field` says which other field (the member) must be set.
///
/// `members` pairs each allowed value of `tag_field` with its member. For example, `("Queue", "queuing")` means that
/// `queuing` must be set if `tag_field` is `Queue`, and must not be set otherwise. The member is "" if the value needs
/// no other field.
fn check_union(
    object: &Value,
    path: &str,
    tag_field: &str,
    members: &[(&str, &str)],
    causes: &mut Causes,
) {
    let values: Vec<_> = members.iter().map(|(value, _)| *value).collect();
    check_one_of(object, path, tag_field, &values, causes);
    for (value, member) in members.iter().filter(|(_, member)| !member.is_empty()) {
        let path = format!("{path}.{member}");
        match (object[tag_field] == *value, object[member].is_null()) {
            (true, true) => causes.required(path, &format!("because {tag_field} is {value}")),
            (false, false) => {
                causes.forbidden(path, &format!("remove it, or set {tag_field} to {value}"));
            }
            _ => {}
        }
    }
}

fn check_range(
    object: &Value,
    path: &str,
    field: &str,
    range: RangeInclusive<i64>,
    causes: &mut Causes,
) {
    if object[field]
        .as_i64()
        .is_some_and(|number| !range.contains(&number))
    {
        let detail = format!("must be between {} and {}", range.start(), range.end());
        causes.invalid(format!("{path}.{field}"), &object[field], &detail);
    }
}
