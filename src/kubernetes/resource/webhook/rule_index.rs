//! Tells whether the rules of any webhook or admission policy match a write. Selectors are not checked here.
//!
//! The `api` lane asks this for each write. To decode whole policies there could take half a second and delay all
//! clients. So this file decodes only the rules, which `plan/kind_limits.rs` keeps small, and skips the other fields.

use kagero_store::View;
use serde::Deserialize;
use serde_json::{Value, json};

use super::matching::{Matching, Target};
use super::parse_cache::ParseCache;

/// The result of [`read_rules`] for each stored object.
static RULES_CACHE: ParseCache<Vec<Matching>> = ParseCache::new();

/// A webhook configuration or a policy.
#[derive(Deserialize)]
struct Object {
    webhooks: Option<Vec<Rules>>,
    spec: Option<PolicySpec>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PolicySpec {
    match_constraints: Option<Rules>,
}

/// A webhook, or the `matchConstraints` of a policy.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Rules {
    #[serde(rename = "rules", alias = "resourceRules")]
    included: Value,
    #[serde(rename = "excludeResourceRules")]
    excluded: Value,
    match_policy: Value,
}

impl Rules {
    /// `None` if there is no rule, so that nothing can match.
    fn into_matching(self) -> Option<Matching> {
        self.included.get(0)?;
        let matching = json!({
            "rules": self.included,
            "excludeResourceRules": self.excluded,
            "matchPolicy": self.match_policy,
        });
        Some(Matching::read(&matching, "rules"))
    }
}

/// Reads the rules of a policy, or those of each webhook in a configuration.
fn read_rules(json: &[u8]) -> Vec<Matching> {
    let Ok(Object { webhooks, spec }) = serde_json::from_slice(json) else {
        // Validation prevents this. No write may skip admission, so such an object matches all of them.
        return vec![Matching::read_for_binding(&Value::Null)];
    };
    let of_policy = spec.and_then(|spec| spec.match_constraints);
    let all = webhooks.into_iter().flatten().chain(of_policy);
    all.filter_map(Rules::into_matching).collect()
}

/// Whether a rule of any object whose key begins with `prefix` matches `target`.
pub(super) fn any_rule_matches(view: &View, prefix: &str, target: &Target<'_>) -> bool {
    let objects = RULES_CACHE.all_from_json(view, prefix, read_rules);
    let mut all = objects.iter().flat_map(|object| object.iter());
    all.any(|matching| matching.matched_version(target).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::registry::find;

    fn rules_for(plural: &str) -> Value {
        json!([{"operations": ["*"], "apiGroups": [""], "apiVersions": ["v1"], "resources": [plural]}])
    }

    /// Which of pods and Secrets the rules in this JSON match.
    fn matched(json: &str) -> Vec<&'static str> {
        let all = read_rules(json.as_bytes());
        let is_matched = |plural: &&str| {
            let target = Target {
                operation: "CREATE",
                kind: find("", "v1", plural).unwrap(),
                subresource: "",
                name: None,
            };
            all.iter().any(|one| one.matched_version(&target).is_some())
        };
        ["pods", "secrets"].into_iter().filter(is_matched).collect()
    }

    #[test]
    fn the_rules_of_webhooks_and_of_policies_are_read() {
        let hooks = json!({"webhooks": [{}, {"rules": null}, {"rules": rules_for("secrets")}]});
        assert_eq!(matched(&hooks.to_string()), ["secrets"]);
        let rules =
            json!({"resourceRules": rules_for("*"), "excludeResourceRules": rules_for("secrets")});
        let policy = json!({"spec": {"matchConstraints": rules}});
        assert_eq!(matched(&policy.to_string()), ["pods"]);
        assert!(matched(r#"{"spec": {}}"#).is_empty());
    }

    /// `1e999` is too large for a number, so a decoder would refuse it.
    #[test]
    fn the_other_fields_are_not_decoded() {
        let rules = json!({"resourceRules": rules_for("pods")});
        let policy =
            format!(r#"{{"spec": {{"validations": [1e999], "matchConstraints": {rules}}}}}"#);
        assert_eq!(matched(&policy), ["pods"]);
    }

    #[test]
    fn an_object_that_cannot_be_read_matches_every_write() {
        assert_eq!(matched(r#"{"webhooks": 1}"#), ["pods", "secrets"]);
    }
}
