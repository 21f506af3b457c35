//! [`Roles`] maintains the roles and bindings that every Kubernetes cluster has, and fills in the rules of aggregated
//! ClusterRoles.
//!
//! The module `common` lists the default objects. Rules that a user adds to a default role are kept. Anything that a
//! user removes is restored, unless the annotation `rbac.authorization.kubernetes.io/autoupdate` is `false`.

mod common;

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding, PolicyRule};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_resource::cache::{Cached, Change, Partial};
use kagero_resource::limits::ITEMS_MAX;
use kagero_resource::rbac::Rule;
use kagero_resource::selector::selects;
use kagero_resource::{Cache, ObjectKey, Request, ResourceName, Writer};
use rand::RngCore;
use serde_json::{Value, json};

use super::{Controller, EventSource, Level, Outcome, ReconcileError, event};

const WRITER: Writer = Writer {
    user: "system:kagero:role-controller",
};
const AUTO_UPDATE: &str = "rbac.authorization.kubernetes.io/autoupdate";
/// The maximum size of the rules of one aggregated ClusterRole, in bytes of memory. Rules of this size still fit into
/// one object.
const AGGREGATED_BYTES_MAX: usize = 1 << 20;
/// The maximum size of the rules of all aggregated ClusterRoles together. Without this limit, thousands of aggregated
/// roles could each copy the rules of one large role.
const ALL_AGGREGATED_BYTES_MAX: usize = 8 << 20;

/// The controller of the default roles and bindings. Each key is a name. The controller reconciles both the ClusterRole
/// and the ClusterRoleBinding with that name.
#[derive(Debug, Default)]
pub struct Roles;

impl Controller for Roles {
    fn name(&self) -> &'static str {
        "role-controller"
    }

    fn keys_for(&self, change: &Change, cache: &Cache) -> Vec<ObjectKey> {
        match change.kind_prefix.as_str() {
            Partial::<ClusterRoleBinding>::KIND_PREFIX => vec![change.key.clone()],
            ClusterRole::KIND_PREFIX => {
                let all = cache.list::<ClusterRole>();
                let aggregated = all.filter(|(_, role)| role.aggregation_rule.is_some());
                let aggregated = aggregated.map(|(key, _)| key.clone());
                aggregated.chain([change.key.clone()]).collect()
            }
            _ => Vec::new(),
        }
    }

    fn kind_prefix(&self) -> &'static str {
        ClusterRole::KIND_PREFIX
    }

    fn initial_keys(&self) -> Vec<ObjectKey> {
        let roles = common::ROLES.iter().map(|role| role.name);
        let bindings = common::BINDINGS.iter().map(|binding| binding.name);
        let names = roles.chain(bindings);
        names.map(|name| ObjectKey::new("", name)).collect()
    }

    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        now: Timestamp,
        entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let mut outcome = Outcome::default();
        let default_role = common::ROLES.iter().find(|role| role.name == key.name);
        match (cache.get::<ClusterRole>(key), default_role) {
            (None, Some(default_role)) => {
                let resource = ResourceName::of::<ClusterRole>();
                outcome.write(WRITER.create(resource, "", default_role.object()));
            }
            (Some(role), default_role) if role.metadata.deletion_timestamp.is_none() => {
                // `is_complete` is false if a size limit has cut off some aggregated rules.
                let (rules, is_complete) = if role.aggregation_rule.is_some() {
                    aggregated_rules(cache, key, role)
                } else {
                    let default_role = default_role.filter(|_| is_auto_updated(&role.metadata));
                    let default_rules = default_role.map(common::Role::rules);
                    (with_missing_rules(stored_rules(role), default_rules), true)
                };
                if rules != stored_rules(role) {
                    let version = &role.metadata.resource_version;
                    let patch = json!({"metadata": {"resourceVersion": version}, "rules": rules});
                    let patch = WRITER.patch::<ClusterRole>(key, patch);
                    if is_complete {
                        outcome.write(patch);
                    } else {
                        outcome.write_with_event(patch, too_many_rules_event(role, now, entropy));
                    }
                }
            }
            _ => {}
        }
        let default_binding = common::BINDINGS
            .iter()
            .find(|binding| binding.name == key.name);
        if let Some(default_binding) = default_binding
            && cache.get::<Partial<ClusterRoleBinding>>(key).is_none()
        {
            let resource = ResourceName::of::<Partial<ClusterRoleBinding>>();
            outcome.write(WRITER.create(resource, "", default_binding.object()));
        }
        Ok(outcome)
    }
}

fn is_auto_updated(meta: &ObjectMeta) -> bool {
    let setting = meta
        .annotations
        .as_ref()
        .and_then(|all| all.get(AUTO_UPDATE));
    setting.is_none_or(|setting| setting != "false")
}

/// The rules of a role, converted to the type that authorization (`kubernetes/resource/rbac.rs`) uses.
fn stored_rules(role: &ClusterRole) -> Vec<Rule> {
    role.rules.iter().flatten().map(to_rule).collect()
}

fn to_rule(stored: &PolicyRule) -> Rule {
    let [verbs, api_groups, resources, resource_names, urls] =
        rule_fields(stored).map(<[String]>::to_vec);
    Rule {
        verbs,
        api_groups,
        resources,
        resource_names,
        urls,
    }
}

fn rule_fields(rule: &PolicyRule) -> [&[String]; 5] {
    [
        rule.verbs.as_slice(),
        rule.api_groups.as_deref().unwrap_or_default(),
        rule.resources.as_deref().unwrap_or_default(),
        rule.resource_names.as_deref().unwrap_or_default(),
        rule.non_resource_urls.as_deref().unwrap_or_default(),
    ]
}

/// The memory that the strings of a rule take.
fn rule_bytes(rule: &PolicyRule) -> usize {
    let strings = rule_fields(rule).into_iter().flatten();
    strings.map(|text| size_of::<String>() + text.len()).sum()
}

/// How large the rules of an aggregated role may become. If other roles have used up [`ALL_AGGREGATED_BYTES_MAX`], this
/// role may still keep its current size.
fn aggregated_bytes_max(cache: &Cache, role: &ClusterRole) -> usize {
    let bytes = |role: &ClusterRole| role.rules.iter().flatten().map(rule_bytes).sum::<usize>();
    let all = cache.list::<ClusterRole>();
    let aggregated = all.filter(|(_, other)| other.aggregation_rule.is_some());
    let used: usize = aggregated.map(|(_, other)| bytes(other)).sum();
    AGGREGATED_BYTES_MAX.min(bytes(role) + ALL_AGGREGATED_BYTES_MAX.saturating_sub(used))
}

/// Returns `rules`, followed by each rule of `required` that `rules` does not contain yet.
fn with_missing_rules(mut rules: Vec<Rule>, required: Option<Vec<Rule>>) -> Vec<Rule> {
    for rule in required.into_iter().flatten() {
        if !rules.contains(&rule) {
            rules.push(rule);
        }
    }
    rules
}

fn too_many_rules_event(role: &ClusterRole, now: Timestamp, entropy: &mut dyn RngCore) -> Request {
    let source = EventSource {
        component: "role-controller",
        api_version: "rbac.authorization.k8s.io/v1",
        kind: "ClusterRole",
        meta: &role.metadata,
    };
    let message = format!(
        "the aggregationRule chooses too many rules, so only the first are kept: the limits are {ITEMS_MAX} rules, \
         {AGGREGATED_BYTES_MAX} bytes, and {ALL_AGGREGATED_BYTES_MAX} bytes for all aggregated ClusterRoles"
    );
    event(
        source,
        Level::Warning,
        "TooManyRules",
        &message,
        now,
        entropy,
    )
}

/// The rules of all ClusterRoles that the role's selectors match, ordered by selector and role name. The second result
/// is false if some rules were left out because of a limit.
fn aggregated_rules(cache: &Cache, key: &ObjectKey, role: &ClusterRole) -> (Vec<Rule>, bool) {
    let selectors = role.aggregation_rule.as_ref();
    let selectors = selectors.and_then(|rule| rule.cluster_role_selectors.as_ref());
    let (mut collected, mut seen_rules) = (Vec::new(), BTreeSet::new());
    let mut seen_roles = BTreeSet::from([key]);
    let (mut bytes, bytes_max) = (0, aggregated_bytes_max(cache, role));
    for selector in selectors.into_iter().flatten() {
        for (other_key, other) in cache.list::<ClusterRole>() {
            if !selects(selector, other.metadata.labels.as_ref()) || !seen_roles.insert(other_key) {
                continue;
            }
            for rule in other.rules.iter().flatten() {
                if !seen_rules.insert(rule_fields(rule)) {
                    continue;
                }
                bytes += rule_bytes(rule);
                if collected.len() == ITEMS_MAX || bytes > bytes_max {
                    return (collected, false);
                }
                collected.push(to_rule(rule));
            }
        }
    }
    (collected, true)
}

/// Builds an RBAC object with the labels and annotations that all default roles and bindings have.
fn default_object(kind: &str, name: &str, aggregate_into: &[&str]) -> Value {
    let mut object = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": kind,
        "metadata": {
            "name": name,
            "labels": {"kubernetes.io/bootstrapping": "rbac-defaults"},
            "annotations": {AUTO_UPDATE: "true"},
        },
    });
    for role in aggregate_into {
        object["metadata"]["labels"][aggregation_label(role)] = "true".into();
    }
    object
}

/// The label that aggregates a ClusterRole into `admin`, `edit` or `view`.
fn aggregation_label(role: &str) -> String {
    format!("rbac.authorization.k8s.io/aggregate-to-{role}")
}

#[cfg(test)]
mod tests {
    use kagero_resource::rbac::{Access, Policy, User};

    use super::*;
    use crate::world::{Reconcile, World};

    /// Whether the stored roles allow this request for a member of a group.
    fn is_allowed(world: &World, group: &str, access: &Access<'_>) -> bool {
        let user = User::new("u", &[group]);
        Policy::of(&world.view()).allows(&user, access)
    }

    #[test]
    fn default_roles_are_created_again_when_deleted() {
        let mut world = World::new();
        world.settle(&[&Roles]);
        let admin_keys = [
            "clusterrolebindings.rbac.authorization.k8s.io//kagero:admins",
            "clusterroles.rbac.authorization.k8s.io//cluster-admin",
        ];
        for key in admin_keys {
            assert!(world.get(key).is_some(), "{key}");
            world.remove(key);
        }
        world.settle(&[&Roles]);
        for key in admin_keys {
            assert!(world.get(key).is_some(), "{key}");
        }
        let basic_user = "clusterroles.rbac.authorization.k8s.io//system:basic-user";
        world.merge(basic_user, json!({"rules": []}));
        let review = Access::to(
            "create",
            "authorization.k8s.io",
            "selfsubjectaccessreviews",
            "",
        );
        assert!(!is_allowed(&world, "system:authenticated", &review));
        world.settle(&[&Roles]);
        assert!(is_allowed(&world, "system:authenticated", &review));
    }

    #[test]
    fn the_roles_view_edit_and_admin_aggregate_the_rules_of_labelled_roles() {
        let mut world = World::new();
        for role in ["view", "edit", "admin"] {
            world.create(
                "rolebindings.rbac.authorization.k8s.io",
                json!({
                    "metadata": {"name": role, "namespace": "default"},
                    "roleRef": {"kind": "ClusterRole", "name": role},
                    "subjects": [{"kind": "Group", "name": role}],
                }),
            );
        }
        let frog_rule = json!({"verbs": ["get"], "apiGroups": ["pond"], "resources": ["frogs"]});
        world.create(
            "clusterroles.rbac.authorization.k8s.io",
            json!({
                "metadata": {"name": "frogs", "labels": {aggregation_label("view"): "true"}},
                "rules": [frog_rule],
            }),
        );
        world.settle(&[&Roles]);
        // The booleans say whether `view`, `edit` and `admin` allow the request.
        let cases = [
            ("get", "", "pods", [true, true, true]),
            ("get", "", "secrets", [false, true, true]),
            ("create", "", "pods/exec", [false, true, true]),
            ("update", "apps", "deployments/scale", [false, true, true]),
            (
                "create",
                "rbac.authorization.k8s.io",
                "roles",
                [false, false, true],
            ),
            ("get", "pond", "frogs", [true, true, true]),
            ("get", "", "nodes", [false, false, false]),
        ];
        for (verb, group, resource, expected) in cases {
            let access = Access::to(verb, group, resource, "default");
            let allowed = ["view", "edit", "admin"].map(|role| is_allowed(&world, role, &access));
            assert_eq!(allowed, expected, "{verb} {resource}");
        }
        world.remove("clusterroles.rbac.authorization.k8s.io//frogs");
        world.settle(&[&Roles]);
        let frogs = Access::to("get", "pond", "frogs", "default");
        assert!(
            !is_allowed(&world, "admin", &frogs),
            "deleting a role should remove its aggregated rules"
        );
    }

    #[test]
    fn aggregated_rules_are_truncated_at_the_limit() {
        let mut world = World::new();
        let kind = "clusterroles.rbac.authorization.k8s.io";
        let labels = json!({"gathered": "yes"});
        for role in 0..3 {
            let rule = |n: usize| json!({"verbs": ["get"], "apiGroups": [format!("{role}.{n}")], "resources": ["x"]});
            let rules: Vec<Value> = (0..600).map(rule).collect();
            let meta = json!({"name": format!("r{role}"), "labels": labels});
            world.create(kind, json!({"metadata": meta, "rules": rules}));
        }
        let selectors = json!([{ "matchLabels": labels }]);
        let rule = json!({ "clusterRoleSelectors": selectors });
        world.create(
            kind,
            json!({"metadata": {"name": "all"}, "aggregationRule": rule}),
        );
        world.settle(&[&Roles]);
        let all = world.get(&format!("{kind}//all")).unwrap();
        assert_eq!(all["rules"].as_array().map(Vec::len), Some(ITEMS_MAX));
        let matching = world.events.iter();
        let matching = matching.filter(|event| event.starts_with("TooManyRules "));
        assert_eq!(matching.count(), 1, "{:?}", world.events);
    }

    #[test]
    fn the_total_size_of_aggregated_rules_is_limited() {
        let mut world = World::new();
        let kind = "clusterroles.rbac.authorization.k8s.io";
        let labels = json!({"gathered": "yes"});
        let rules =
            json!([{"verbs": ["v".repeat(1_000_000)], "apiGroups": [""], "resources": ["x"]}]);
        let meta = json!({"name": "large", "labels": labels});
        world.create(kind, json!({"metadata": meta, "rules": rules}));
        let rule = json!({"clusterRoleSelectors": [{"matchLabels": labels}]});
        let names: Vec<String> = (0..10).map(|number| format!("all{number}")).collect();
        for name in &names {
            world.create(
                kind,
                json!({"metadata": {"name": name}, "aggregationRule": rule}),
            );
        }
        // Only eight copies of the 1 MB rule fit into `ALL_AGGREGATED_BYTES_MAX`, so `reconcile` changes only eight of
        // the ten roles.
        let keys = names.iter().map(|name| ObjectKey::new("", name));
        assert_eq!(keys.filter(|key| world.reconcile(&Roles, key)).count(), 8);
    }
}
