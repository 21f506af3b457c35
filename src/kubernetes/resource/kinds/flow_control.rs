//! The API definitions of FlowSchemas and PriorityLevelConfigurations, and the default objects of these two kinds.
//! `kubernetes/resource/flow.rs` applies the objects to requests.

use serde_json::{Value, json};

use super::{AGE_COLUMN, BASE_KIND, NAME_COLUMN, integer_column, status_subresource, text_column};
use crate::flow::{EXEMPT, GROUP};
use crate::kinds::info::{Kind, Rules};
use crate::kinds::table::{age, name, text_or};
use crate::rbac::{ADMINS, AUTHENTICATED, MASTERS, UNAUTHENTICATED};
use crate::schema::json::{ensure_object, items, set_default};
use crate::validate::flow_control;

const BASE_RULES: Rules<'static> = Rules {
    has_generation: true,
    metadata_through_status: &[],
    ..Rules::DEFAULT
};

pub(super) const FLOW_SCHEMA: Kind = Kind {
    group: GROUP,
    kind: "FlowSchema",
    plural: "flowschemas",
    singular: "flowschema",
    subresources: &[status_subresource(GROUP, "FlowSchema")],
    columns: &[
        NAME_COLUMN,
        text_column("PriorityLevel", "The level of its requests"),
        integer_column(
            "MatchingPrecedence",
            "If several schemas match a request, the lowest value wins",
        ),
        text_column("DistinguisherMethod", "How requests are grouped into flows"),
        AGE_COLUMN,
        text_column("MissingPL", "Whether its priority level is missing"),
    ],
    cells: |object, now| {
        let spec = &object["spec"];
        let mut conditions = items(&object["status"]["conditions"]).iter();
        let dangling_condition = conditions.find(|condition| condition["type"] == "Dangling");
        vec![
            name(object),
            text_or(&spec["priorityLevelConfiguration"]["name"], ""),
            json!(spec["matchingPrecedence"].as_i64().unwrap_or(0)),
            text_or(&spec["distinguisherMethod"]["type"], "<none>"),
            age(object, now),
            dangling_condition.map_or_else(
                || "?".into(),
                |condition| text_or(&condition["status"], "?"),
            ),
        ]
    },
    rules: Rules {
        set_defaults: |object| {
            set_default(ensure_object(object, "spec"), "matchingPrecedence", 1_000);
        },
        validate: flow_control::flow_schema,
        ..BASE_RULES
    },
    ..BASE_KIND
};

pub(super) const PRIORITY_LEVEL: Kind = Kind {
    group: GROUP,
    kind: "PriorityLevelConfiguration",
    plural: "prioritylevelconfigurations",
    singular: "prioritylevelconfiguration",
    subresources: &[status_subresource(GROUP, "PriorityLevelConfiguration")],
    columns: &[
        NAME_COLUMN,
        text_column("Type", "Whether its requests are limited"),
        text_column("NominalConcurrencyShares", "Its share of the server"),
        text_column("Queues", "How many queues it has"),
        text_column("HandSize", "Number of queues that one flow may use"),
        text_column("QueueLengthLimit", "Requests that a queue holds"),
        AGE_COLUMN,
    ],
    cells: |object, now| {
        let spec = &object["spec"];
        let limited_settings = &spec["limited"];
        let queuing = &limited_settings["limitResponse"]["queuing"];
        let number_cell = |value: &Value| match value.as_i64() {
            Some(number) => json!(number.to_string()),
            None => json!("<none>"),
        };
        vec![
            name(object),
            text_or(&spec["type"], ""),
            number_cell(&limited_settings["nominalConcurrencyShares"]),
            number_cell(&queuing["queues"]),
            number_cell(&queuing["handSize"]),
            number_cell(&queuing["queueLengthLimit"]),
            age(object, now),
        ]
    },
    rules: Rules {
        set_defaults: set_level_defaults,
        validate: flow_control::priority_level,
        ..BASE_RULES
    },
    ..BASE_KIND
};

fn set_level_defaults(object: &mut Value) {
    let spec = ensure_object(object, "spec");
    if spec["type"] == "Exempt" {
        let exempt = ensure_object(spec, "exempt");
        set_default(exempt, "nominalConcurrencyShares", 0);
        set_default(exempt, "lendablePercent", 0);
    }
    if !spec["limited"].is_object() {
        return;
    }
    let limited_settings = ensure_object(spec, "limited");
    set_default(limited_settings, "nominalConcurrencyShares", 30);
    set_default(limited_settings, "lendablePercent", 0);
    if limited_settings["limitResponse"]["type"] == "Queue" {
        let queuing = ensure_object(ensure_object(limited_settings, "limitResponse"), "queuing");
        set_default(queuing, "queues", 64);
        set_default(queuing, "handSize", 8);
        set_default(queuing, "queueLengthLimit", 50);
    }
}

/// The default objects of every cluster, each with the plural name of its kind. The priority levels have the same names
/// and concurrency shares as in Kubernetes, so that third-party FlowSchemas can refer to them. Kubernetes' levels for
/// nodes are omitted, because Kagero's nodes and controllers do not use the HTTP API.
pub fn default_objects() -> impl Iterator<Item = (&'static str, Value)> {
    let limited_level = |shares: u32, lendable_percent: u32, response: &str| {
        let limited_settings = json!({"nominalConcurrencyShares": shares, "lendablePercent": lendable_percent, "limitResponse": {"type": response}});
        json!({"type": "Limited", "limited": limited_settings})
    };
    let levels = [
        (EXEMPT, json!({"type": "Exempt"})),
        ("leader-election", limited_level(10, 0, "Queue")),
        ("workload-high", limited_level(40, 50, "Queue")),
        ("workload-low", limited_level(100, 90, "Queue")),
        ("global-default", limited_level(20, 50, "Queue")),
        ("catch-all", limited_level(5, 0, "Reject")),
    ];
    let system_groups = ["system:serviceaccounts:kube-system"];
    let mut leader_election_schema = match_all_schema(&system_groups, 200, "leader-election");
    let rule = &mut leader_election_schema["rules"][0];
    rule["nonResourceRules"] = json!([]);
    rule["resourceRules"] = json!([{"verbs": ["get", "create", "update"], "apiGroups": ["coordination.k8s.io"],
        "resources": ["leases"], "namespaces": ["*"]}]);
    let schemas = [
        (EXEMPT, match_all_schema(&[MASTERS, ADMINS], 1, EXEMPT)),
        ("workload-leader-election", leader_election_schema),
        (
            "kube-system-service-accounts",
            match_all_schema(&system_groups, 900, "workload-high"),
        ),
        (
            "service-accounts",
            match_all_schema(&["system:serviceaccounts"], 9_000, "workload-low"),
        ),
        (
            "global-default",
            match_all_schema(&[AUTHENTICATED], 9_900, "global-default"),
        ),
        (
            "catch-all",
            match_all_schema(&[UNAUTHENTICATED, AUTHENTICATED], 10_000, "catch-all"),
        ),
    ];
    let to_objects = |(kind_info, specs): (Kind, [(&'static str, Value); 6])| {
        specs.map(|(name, spec)| {
            let object = json!({"apiVersion": kind_info.api_version(), "kind": kind_info.kind, "metadata": {"name": name}, "spec": spec});
            (kind_info.plural, object)
        })
    };
    [(PRIORITY_LEVEL, levels), (FLOW_SCHEMA, schemas)]
        .into_iter()
        .flat_map(to_objects)
}

/// The spec of a FlowSchema that matches all requests from members of these user groups, with one flow per user.
fn match_all_schema(groups: &[&str], precedence: u32, level: &str) -> Value {
    let subject = |name: &&str| json!({"kind": "Group", "group": {"name": name}});
    let rule = json!({
        "subjects": groups.iter().map(subject).collect::<Value>(),
        "resourceRules": [{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"], "namespaces": ["*"], "clusterScope": true}],
        "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["*"]}],
    });
    json!({"matchingPrecedence": precedence, "priorityLevelConfiguration": {"name": level}, "rules": [rule],
        "distinguisherMethod": {"type": "ByUser"}})
}
