//! API Priority and Fairness (FlowSchemas and PriorityLevelConfigurations): decides which requests an overloaded node
//! serves first. <https://kubernetes.io/docs/concepts/cluster-administration/flow-control/>
//!
//! [`Schemas`] assigns each request to a priority level and to a flow. A flow is a group of requests, for example all
//! requests of one user. A seat is the permission to run one request; [`Seats`] decides whether a request is served
//! now, waits, or is refused. This module only decides; `node/http/limits/gate.rs` makes the requests wait.

mod seats;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use serde::Deserialize;
use serde_json::Value;

pub use seats::{Refusal, Seats, Ticket};

use kagero_store::View;

use super::fnv;
use super::rbac::{self, Access, SERVICE_ACCOUNT_PREFIX, Target, User};

/// The API group of FlowSchemas and PriorityLevelConfigurations.
pub const GROUP: &str = "flowcontrol.apiserver.k8s.io";
/// The name of both the FlowSchema and the priority level for administrators.
pub(crate) const EXEMPT: &str = "exempt";

/// A FlowSchema whose priority level exists.
#[derive(Debug)]
pub struct Schema {
    /// Its name.
    pub name: String,
    /// Its UID.
    pub uid: Bytes,
    /// The name of its priority level.
    pub level: String,
    /// The UID of its priority level.
    pub level_uid: Bytes,
    /// Schemas with a lower value are tried first.
    precedence: u64,
    /// How requests are split into flows: `ByUser`, `ByNamespace`, or "" if all matching requests form a single flow.
    distinguisher: String,
    rules: Vec<Rule>,
}

/// All FlowSchemas, in the order in which they are tried.
#[derive(Debug, Default)]
pub struct Schemas(Vec<Arc<Schema>>);

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Rule {
    subjects: Vec<Subject>,
    resource_rules: Vec<ResourceRule>,
    non_resource_rules: Vec<rbac::Rule>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Subject {
    user: Option<SubjectName>,
    group: Option<SubjectName>,
    service_account: Option<SubjectName>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct SubjectName {
    namespace: String,
    name: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ResourceRule {
    #[serde(flatten)]
    rbac_rule: rbac::Rule,
    cluster_scope: bool,
    namespaces: Vec<String>,
}

/// FlowSchemas or PriorityLevelConfigurations as JSON, by name.
pub type Objects = BTreeMap<String, Value>;

/// Reads `[FlowSchemas, PriorityLevelConfigurations]` from a view of the store. Reading all of them is cheap, because
/// `plan/kind_limits.rs` limits their number and size.
pub fn stored_objects(view: &View) -> [Objects; 2] {
    ["flowschemas", "prioritylevelconfigurations"].map(|plural| {
        let prefix = format!("{plural}.{GROUP}/");
        view.range(&prefix)
            .filter_map(|(_, record)| serde_json::from_slice::<Value>(&record.value).ok())
            .map(|object| (string_or_empty(&object["metadata"]["name"]), object))
            .collect()
    })
}

fn string_or_empty(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

impl Schemas {
    /// Collects the FlowSchemas, but skips each one that has no rules or whose priority level does not exist.
    pub fn new(schemas: &Objects, levels: &Objects) -> Self {
        let parse_schema = |(name, object): (&String, &Value)| {
            let spec = &object["spec"];
            let level = string_or_empty(&spec["priorityLevelConfiguration"]["name"]);
            Some(Arc::new(Schema {
                name: name.clone(),
                uid: string_or_empty(&object["metadata"]["uid"]).into(),
                level_uid: string_or_empty(&levels.get(&level)?["metadata"]["uid"]).into(),
                level,
                precedence: spec["matchingPrecedence"].as_u64()?,
                distinguisher: string_or_empty(&spec["distinguisherMethod"]["type"]),
                rules: Vec::deserialize(&spec["rules"]).ok()?,
            }))
        };
        let mut sorted: Vec<_> = schemas.iter().filter_map(parse_schema).collect();
        // Schemas with equal precedence stay ordered by name.
        sorted.sort_by_key(|schema| schema.precedence);
        Self(sorted)
    }

    /// The first FlowSchema that matches a request. An administrator always gets the FlowSchema `exempt`.
    pub fn find(&self, user: &User, access: &Access<'_>) -> Option<&Arc<Schema>> {
        if user.is_superuser() {
            return self.0.iter().find(|schema| schema.name == EXEMPT);
        }
        let matches = |rule: &Rule| rule.matches(user, access);
        self.0
            .iter()
            .find(|schema| schema.rules.iter().any(matches))
    }
}

impl Schema {
    /// The hash that identifies the flow of a request.
    pub fn flow_hash(&self, user: &User, access: &Access<'_>) -> u64 {
        let flow_name = match (self.distinguisher.as_str(), access.target) {
            ("ByUser", _) => user.name.as_str(),
            ("ByNamespace", Target::Resource { namespace, .. }) => namespace,
            _ => "",
        };
        let parts = [self.name.as_bytes(), b"/", flow_name.as_bytes()];
        parts.into_iter().fold(fnv::INITIAL_STATE, fnv::hash)
    }
}

fn matches_name(pattern: &str, name: &str) -> bool {
    pattern == "*" || pattern == name
}

impl Rule {
    fn matches(&self, user: &User, access: &Access<'_>) -> bool {
        if !self.subjects.iter().any(|subject| subject.matches(user)) {
            return false;
        }
        let Target::Resource { namespace, .. } = access.target else {
            return self
                .non_resource_rules
                .iter()
                .any(|rule| rule.allows(access));
        };
        self.resource_rules.iter().any(|rule| {
            let is_in_scope = match namespace {
                "" => rule.cluster_scope,
                _ => rule
                    .namespaces
                    .iter()
                    .any(|pattern| matches_name(pattern, namespace)),
            };
            is_in_scope && rule.rbac_rule.allows(access)
        })
    }
}

impl Subject {
    fn matches(&self, user: &User) -> bool {
        match (&self.user, &self.group, &self.service_account) {
            (Some(subject), ..) => matches_name(&subject.name, &user.name),
            (_, Some(subject), _) => user
                .groups
                .iter()
                .any(|group| matches_name(&subject.name, group)),
            (.., Some(subject)) => {
                let account = user.name.strip_prefix(SERVICE_ACCOUNT_PREFIX);
                let account = account.and_then(|account| account.split_once(':'));
                account.is_some_and(|(namespace, name)| {
                    namespace == subject.namespace && matches_name(&subject.name, name)
                })
            }
            _ => false,
        }
    }
}
