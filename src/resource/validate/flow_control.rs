//! Rules for FlowSchemas and PriorityLevelConfigurations.

use std::ops::RangeInclusive;

use serde_json::Value;

use super::fields::{each, one_of};
use super::{Causes, kept};
use crate::resource::schema::json::is_non_empty_list;

const NUMBER_MAX: i64 = i32::MAX as i64;
/// The maximum number of queues of a priority level, as in Kubernetes.
const QUEUES_MAX: i64 = 10_000_000;
/// The bits of a flow's hash from which its queues are chosen, as in Kubernetes.
const HAND_BITS_MAX: f64 = 60.0;
const VERBS: [&str; 10] = [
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

/// `flowcontrol.apiserver.k8s.io/v1 FlowSchema`.
pub(crate) fn schema(object: &Value, causes: &mut Causes) {
    kept::required(object, causes);
    let spec = &object["spec"];
    within(spec, "spec", "matchingPrecedence", 1..=10_000, causes);
    let (method, methods) = (&spec["distinguisherMethod"], ["ByNamespace", "ByUser"]);
    one_of(method, "spec.distinguisherMethod", "type", &methods, causes);
    for (path, rule) in each(spec, "spec", "rules") {
        for (path, subject) in each(rule, &path, "subjects") {
            let kinds = [
                ("Group", "group"),
                ("ServiceAccount", "serviceAccount"),
                ("User", "user"),
            ];
            choice(subject, &path, "kind", &kinds, causes);
        }
        for (path, rule) in each(rule, &path, "resourceRules") {
            for (path, verb) in each(rule, &path, "verbs") {
                if !VERBS.iter().any(|known| verb == known) {
                    causes.not_supported(path, verb, &VERBS);
                }
            }
            if rule["clusterScope"] != true && !is_non_empty_list(&rule["namespaces"]) {
                causes.required(
                    format!("{path}.namespaces"),
                    "name some, or \"*\", or set clusterScope",
                );
            }
        }
        if !is_non_empty_list(&rule["resourceRules"]) && !is_non_empty_list(&rule["nonResourceRules"]) {
            causes.required(path, "add resourceRules or nonResourceRules");
        }
    }
}

/// `flowcontrol.apiserver.k8s.io/v1 PriorityLevelConfiguration`.
pub(crate) fn level(object: &Value, causes: &mut Causes) {
    kept::required(object, causes);
    let spec = &object["spec"];
    let types = [("Exempt", "exempt"), ("Limited", "limited")];
    choice(spec, "spec", "type", &types, causes);
    for (_, part) in types {
        for (field, most) in [
            ("nominalConcurrencyShares", NUMBER_MAX),
            ("lendablePercent", 100),
            ("borrowingLimitPercent", NUMBER_MAX),
        ] {
            within(
                &spec[part],
                &format!("spec.{part}"),
                field,
                0..=most,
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
    choice(
        response,
        path,
        "type",
        &[("Queue", "queuing"), ("Reject", "")],
        causes,
    );
    let (queuing, path) = (&response["queuing"], format!("{path}.queuing"));
    within(queuing, &path, "queues", 1..=QUEUES_MAX, causes);
    within(queuing, &path, "queueLengthLimit", 1..=NUMBER_MAX, causes);
    if let Some(queues @ 1..) = queuing["queues"].as_i64() {
        let most = queues.min((HAND_BITS_MAX / (queues as f64).log2()) as i64);
        within(queuing, &path, "handSize", 1..=most, causes);
    }
}

/// Validates a union. `field` must have one of the values in `members`, and the object must have only the member that
/// belongs to that value ("" for none).
fn choice(object: &Value, path: &str, field: &str, members: &[(&str, &str)], causes: &mut Causes) {
    let values: Vec<_> = members.iter().map(|(value, _)| *value).collect();
    one_of(object, path, field, &values, causes);
    for (value, member) in members.iter().filter(|(_, member)| !member.is_empty()) {
        let path = format!("{path}.{member}");
        match (object[field] == *value, object[member].is_null()) {
            (true, true) => causes.required(path, &format!("because {field} is {value}")),
            (false, false) => {
                causes.forbidden(path, &format!("remove it, or set {field} to {value}"));
            }
            _ => {}
        }
    }
}

fn within(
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
