//! Decides which writes a webhook or an admission policy applies to, from its rules and selectors.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use kagero_store::View;
use serde_json::{Map, Value};

use super::parse_cache::ParseCache;
use crate::kinds::registry::{KindInfo, kinds};
use crate::schema::json::items;
use crate::selector::Labels;

/// The [`MatchingSize`] of each stored object.
static SIZE_CACHE: ParseCache<MatchingSize> = ParseCache::new();

/// The groups and versions of the built-in kinds, by their plural name. One write may look them up for thousands of webhooks.
static BUILT_IN_VERSIONS: LazyLock<BTreeMap<&str, Vec<(&str, &str)>>> = LazyLock::new(|| {
    let mut by_plural = BTreeMap::<_, Vec<_>>::new();
    for kind in kinds() {
        let versions = by_plural.entry(kind.plural).or_default();
        versions.push((kind.group, kind.version));
    }
    by_plural
});

/// How much a write must be compared with, to find the webhooks or policies that apply to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct MatchingSize {
    pub webhooks: usize,
    /// The operations, groups, versions, resources and names in all rules, and the keys and values in all selectors.
    pub entries: usize,
}

impl MatchingSize {
    /// The size of a webhook configuration, a policy or a binding.
    pub(crate) fn of(object: &Value) -> Self {
        let webhooks = items(&object["webhooks"]);
        let in_spec = ["matchConstraints", "matchResources"].map(|field| &object["spec"][field]);
        Self {
            webhooks: webhooks.len(),
            entries: webhooks.iter().chain(in_spec).map(count_entries).sum(),
        }
    }

    /// The total size of all stored objects whose keys begin with `prefix`.
    pub(crate) fn of_stored(view: &View, prefix: &str) -> Self {
        let sizes = SIZE_CACHE.all(view, prefix, Self::of);
        Self {
            webhooks: sizes.iter().map(|size| size.webhooks).sum(),
            entries: sizes.iter().map(|size| size.entries).sum(),
        }
    }
}

/// [`MatchingSize::entries`] of one webhook, policy or binding.
fn count_entries(matching: &Value) -> usize {
    let rules = ["rules", "resourceRules", "excludeResourceRules"];
    let rules = rules.iter().flat_map(|field| items(&matching[field]));
    let lists = rules.filter_map(Value::as_object).flatten();
    let in_rules = lists.map(|(_, list)| items(list).len());
    let in_selectors = ["namespaceSelector", "objectSelector"].map(|field| {
        let labels = matching[field]["matchLabels"].as_object();
        let expressions = items(&matching[field]["matchExpressions"]).iter();
        let in_expressions = expressions.map(|expression| 1 + items(&expression["values"]).len());
        2 * labels.map_or(0, Map::len) + in_expressions.sum::<usize>()
    });
    in_rules.chain(in_selectors).sum()
}

/// The operation and the resource of a request. Rules are matched against these values.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target<'a> {
    /// `CREATE`, `UPDATE`, `DELETE` or `CONNECT`.
    pub operation: &'a str,
    pub kind: &'a KindInfo<'a>,
    /// The subresource, such as `status`. Empty if the request is for the object itself.
    pub subresource: &'a str,
    /// The object's name, or `None` if the name is not known, as in the URL of a create request. `None` matches any
    /// name in a rule.
    pub name: Option<&'a str>,
}

/// One rule of a webhook or a policy. It lists the operations and resources that match.
#[derive(Debug)]
struct Rule {
    operations: Vec<String>,
    api_groups: Vec<String>,
    versions: Vec<String>,
    resources: Vec<String>,
    resource_names: Vec<String>,
    scope: String,
}

/// Whether a list contains this string or `*`.
fn list_matches(list: &[String], text: &str) -> bool {
    list.iter().any(|item| item == "*" || item == text)
}

impl Rule {
    fn read(rule: &Value) -> Self {
        let list = |field: &str| {
            let texts = items(&rule[field]).iter().filter_map(Value::as_str);
            texts.map(str::to_owned).collect::<Vec<_>>()
        };
        Self {
            operations: list("operations"),
            api_groups: list("apiGroups"),
            versions: list("apiVersions"),
            resources: list("resources"),
            resource_names: list("resourceNames"),
            scope: rule["scope"].as_str().unwrap_or("*").to_owned(),
        }
    }

    /// The index of the first of `versions` in which the rule matches the target.
    fn first_match(&self, target: &Target<'_>, versions: &[&str]) -> Option<usize> {
        if !self.matches_ignoring_version(target) {
            return None;
        }
        versions
            .iter()
            .position(|version| list_matches(&self.versions, version))
    }

    fn matches_ignoring_version(&self, target: &Target<'_>) -> bool {
        let kind = target.kind;
        let is_in_scope = match self.scope.as_str() {
            "Cluster" => !kind.namespaced,
            "Namespaced" => kind.namespaced,
            _ => true,
        };
        is_in_scope
            && list_matches(&self.operations, target.operation)
            && list_matches(&self.api_groups, kind.group)
            && (self.resource_names.is_empty()
                || target
                    .name
                    .is_none_or(|name| self.resource_names.iter().any(|listed| listed == name)))
            && self.resources.iter().any(|resource| {
                let (plural, subresource) = resource.split_once('/').unwrap_or((resource, ""));
                (plural == "*" || plural == kind.plural)
                    && (subresource == "*" || subresource == target.subresource)
            })
    }
}

/// The rules and selectors of a webhook or a policy.
#[derive(Debug)]
pub(crate) struct Matching {
    rules: Vec<Rule>,
    excluded_rules: Vec<Rule>,
    /// Whether all resources match. This is true only for a `…AdmissionPolicyBinding` that has no rules.
    matches_any_resource: bool,
    /// Whether a rule for one version of a resource matches all its versions.
    matches_any_version: bool,
    namespace_selector: Labels,
    object_selector: Labels,
}

impl Matching {
    /// Parses the rules and selectors. The rules are in `matching[rules_field]`.
    pub(crate) fn read(matching: &Value, rules_field: &str) -> Self {
        let read_rules = |field: &str| items(&matching[field]).iter().map(Rule::read).collect();
        // Validation has already rejected selectors that cannot be parsed.
        let selector = |field: &str| match &matching[field] {
            Value::Null => Labels::default(),
            selector => Labels::from_json(selector).unwrap_or_default(),
        };
        Self {
            rules: read_rules(rules_field),
            excluded_rules: read_rules("excludeResourceRules"),
            matches_any_resource: false,
            matches_any_version: matching["matchPolicy"] != "Exact",
            namespace_selector: selector("namespaceSelector"),
            object_selector: selector("objectSelector"),
        }
    }

    /// Like [`Self::read`], but for the binding of a policy. A binding without rules matches all resources.
    pub(crate) fn read_for_binding(matching: &Value) -> Self {
        let parsed = Self::read(matching, "resourceRules");
        Self {
            matches_any_resource: parsed.rules.is_empty(),
            ..parsed
        }
    }

    /// Returns an API version of the target's resource that a rule matches, preferably the request's version. Returns
    /// `None` if no rule matches.
    pub(crate) fn matched_version<'a>(&self, target: &Target<'a>) -> Option<&'a str> {
        // Usually no rule is about this resource. Return early then, because listing the resource's versions is slow.
        if !self.matches_any_resource
            && !self
                .rules
                .iter()
                .any(|rule| rule.matches_ignoring_version(target))
        {
            return None;
        }
        let mut versions = vec![target.kind.version];
        if self.matches_any_version {
            versions.extend(served_versions(target.kind));
        }
        // If the object's name is unknown, a rule of `excluded_rules` that lists names does not exclude the object.
        let excludes = |rule: &Rule| {
            (target.name.is_some() || rule.resource_names.is_empty())
                && rule.first_match(target, &versions).is_some()
        };
        if self.excluded_rules.iter().any(excludes) {
            return None;
        }
        if self.matches_any_resource {
            return Some(target.kind.version);
        }
        let indexes = self
            .rules
            .iter()
            .filter_map(|rule| rule.first_match(target, &versions));
        indexes.min().map(|index| versions[index])
    }

    /// Whether `namespaceSelector` matches a namespace with these labels. `labels` is `None` for an object without a
    /// namespace. Such an object always matches.
    pub(crate) fn selects_namespace(&self, labels: Option<&Value>) -> bool {
        labels.is_none_or(|labels| self.namespace_selector.matches_json(labels))
    }

    /// Whether `objectSelector` matches at least one of `objects`, which are the new and the old object.
    pub(crate) fn selects_object(&self, objects: [&Value; 2]) -> bool {
        let has_metadata = |object: &&Value| object["metadata"].is_object();
        let mut objects = objects.into_iter().filter(has_metadata);
        let selector = &self.object_selector;
        selector.is_everything()
            || objects.any(|object| selector.matches_json(&object["metadata"]["labels"]))
    }
}

/// All versions in which the resource of `kind` is served.
fn served_versions<'a>(kind: &'a KindInfo<'a>) -> Vec<&'a str> {
    if let Some(custom) = kind.rules.custom {
        let versions = custom.definition().versions.iter();
        let served = versions.filter(|version| version.served);
        return served.map(|version| version.name.as_str()).collect();
    }
    let versions = BUILT_IN_VERSIONS.get(kind.plural).into_iter().flatten();
    let in_group = versions.filter(|(group, _)| *group == kind.group);
    in_group.map(|(_, version)| *version).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kinds::registry::find;

    fn rule_matches(rule: &Value, operation: &str, plural: &str, subresource: &str) -> bool {
        let kind = kinds().iter().find(|kind| kind.plural == plural).unwrap();
        let target = Target {
            operation,
            kind,
            subresource,
            name: Some("a"),
        };
        Matching::read(&json!({"rules": [rule]}), "rules")
            .matched_version(&target)
            .is_some()
    }

    #[test]
    fn rules_match_resources_and_subresources() {
        let rule = |resource: &str| json!({"operations": ["CREATE"], "apiGroups": ["*"], "apiVersions": ["v1"], "resources": [resource]});
        for (resource, expected) in [
            ("pods", "pods "),
            ("*", "pods deployments "),
            ("pods/*", "pods pods/attach "),
            ("*/attach", "pods/attach "),
            ("*/*", "pods pods/attach deployments "),
        ] {
            let mut matched = String::new();
            for (plural, subresource) in [("pods", ""), ("pods", "attach"), ("deployments", "")] {
                if rule_matches(&rule(resource), "CREATE", plural, subresource) {
                    let slash = if subresource.is_empty() { "" } else { "/" };
                    matched.extend([plural, slash, subresource, " "]);
                }
            }
            assert_eq!(matched, expected, "{resource}");
            assert!(!rule_matches(&rule(resource), "DELETE", "pods", ""));
        }
        let mut cluster_rule = rule("*");
        cluster_rule["scope"] = json!("Cluster");
        assert!(rule_matches(&cluster_rule, "CREATE", "nodes", ""));
        assert!(!rule_matches(&cluster_rule, "CREATE", "pods", ""));
    }

    #[test]
    fn a_rule_matches_all_versions_unless_the_match_policy_is_exact() {
        let rules = json!([{"operations": ["*"], "apiGroups": ["autoscaling"], "apiVersions": ["v1"], "resources": ["*"]}]);
        let target = Target {
            operation: "UPDATE",
            kind: find("autoscaling", "v2", "horizontalpodautoscalers").unwrap(),
            subresource: "",
            name: Some("a"),
        };
        let equivalent = Matching::read(&json!({"rules": rules}), "rules");
        assert_eq!(equivalent.matched_version(&target), Some("v1"));
        let exact = json!({"rules": rules, "matchPolicy": "Exact"});
        assert_eq!(
            Matching::read(&exact, "rules").matched_version(&target),
            None
        );
    }

    #[test]
    fn an_object_selector_matches_the_old_or_the_new_object() {
        let matching = Matching::read(
            &json!({"objectSelector": {"matchLabels": {"a": "b"}}}),
            "rules",
        );
        let object = |labels: Value| json!({"metadata": {"labels": labels}});
        let (selected, unselected) = (object(json!({"a": "b"})), object(json!({})));
        assert!(matching.selects_object([&unselected, &selected]));
        assert!(!matching.selects_object([&unselected, &Value::Null]));
        assert!(matching.selects_namespace(Some(&json!({}))));
    }
}
