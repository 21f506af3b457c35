//! Prevents privilege escalation. To write a role or to bind it, a user must already have all of the role's
//! permissions.
//!
//! There are two exceptions. A user with the verb `escalate` on a role may write that role. A user with the verb `bind`
//! on a role may bind that role.

use std::cell::Cell;

use super::{Access, Policy, Rule, User, path_matches};

/// The maximum number of single permissions into which a role is split. For example, a rule with 100 verbs and 100
/// resources is split into 10,000 permissions.
const PERMISSIONS_MAX: usize = 20_000;
/// Long strings take more memory, because each permission has its own copy of them. So each permission counts `1 + n /
/// BYTES_PER_PERMISSION` times towards [`PERMISSIONS_MAX`], where `n` is the length of the rule's longest string.
const BYTES_PER_PERMISSION: usize = 256;
/// The maximum number of steps for comparing a role with a user's rules. A step compares two short strings. This many
/// steps take about 0.2 s.
const STEPS_MAX: usize = 50_000_000;
/// Comparing a string of `n` bytes costs `1 + n / BYTES_PER_STEP` steps.
const BYTES_PER_STEP: usize = 16;
/// The maximum number of missing permissions that an error message lists.
const LISTED_PERMISSIONS_MAX: usize = 10;

/// The reason why a user may not grant a set of rules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MissingPermissions {
    /// The user does not have these permissions.
    Rules(Vec<Rule>),
    /// There are too many rules to compare them one by one.
    TooManyRules,
}

impl Policy {
    /// Checks that a user has every permission of `wanted` in a namespace ("" for everywhere).
    ///
    /// # Errors
    /// Returns the permissions that the user lacks.
    pub fn check_has_permissions(
        &self,
        user: &User,
        namespace: &str,
        wanted: &[Rule],
    ) -> Result<(), MissingPermissions> {
        if user.is_superuser() {
            return Ok(());
        }
        let held_rules: Vec<&Rule> = self
            .grants(user, namespace)
            .map(|grant| grant.rule)
            .collect();
        let steps = StepBudget(Cell::new(STEPS_MAX));
        let is_held = |rule: &Rule| {
            // Spend one step (the cost of an empty string) on each of the user's rules, even if the rule is empty.
            let mut candidates = held_rules.iter().take_while(|_| steps.spend(""));
            candidates.any(|held_rule| covers(held_rule, rule, &steps))
        };
        let (mut missing, mut permission_count) = (Vec::new(), 0_usize);
        for rule in wanted.iter().filter(|rule| !is_held(rule)) {
            permission_count = permission_count.saturating_add(count_permissions(rule));
            if permission_count > PERMISSIONS_MAX {
                return Err(MissingPermissions::TooManyRules);
            }
            missing.extend(split_into_permissions(rule).filter(|rule| !is_held(rule)));
        }
        if steps.0.get() == 0 {
            return Err(MissingPermissions::TooManyRules);
        }
        if missing.is_empty() {
            return Ok(());
        }
        Err(MissingPermissions::Rules(missing))
    }

    /// Whether a user has the verb `escalate` or `bind` on a role.
    pub fn has_verb_on_role(
        &self,
        user: &User,
        verb: &str,
        role: &super::RoleRef,
        namespace: &str,
    ) -> bool {
        let plural = if role.kind == "Role" {
            "roles"
        } else {
            "clusterroles"
        };
        let access = Access::to(verb, super::GROUP, plural, namespace).named(&role.name);
        self.allows(user, &access)
    }
}

impl MissingPermissions {
    /// The text that follows "… is forbidden: ", as in Kubernetes.
    pub fn text(&self, user: &User) -> String {
        let user_text = format!("user {:?} (groups={:?})", user.name, user.groups);
        match self {
            Self::TooManyRules => format!(
                "{user_text} is attempting to grant too many RBAC permissions at once: use fewer rules, or `*`"
            ),
            Self::Rules(rules) => {
                let rule_texts = rules.iter().take(LISTED_PERMISSIONS_MAX).map(rule_text);
                let more = match rules.len().saturating_sub(LISTED_PERMISSIONS_MAX) {
                    0 => String::new(),
                    more => format!("\nand {more} more"),
                };
                format!(
                    "{user_text} is attempting to grant RBAC permissions not currently held:\n{}{more}",
                    rule_texts.collect::<Vec<_>>().join("\n")
                )
            }
        }
    }
}

fn rule_text(rule: &Rule) -> String {
    let fields = [
        ("APIGroups", &rule.api_groups),
        ("Resources", &rule.resources),
        ("ResourceNames", &rule.resource_names),
        ("NonResourceURLs", &rule.urls),
        ("Verbs", &rule.verbs),
    ];
    let fields = fields.iter().filter(|(_, values)| !values.is_empty());
    let fields = fields.map(|(name, values)| format!("{name}:{values:?}"));
    format!("{{{}}}", fields.collect::<Vec<_>>().join(", "))
}

/// How many steps are left for comparing rules.
struct StepBudget(Cell<usize>);

impl StepBudget {
    /// Subtracts the steps for reading a string. Returns false if no steps are left.
    fn spend(&self, text: &str) -> bool {
        let remaining = self.0.get().saturating_sub(1 + text.len() / BYTES_PER_STEP);
        self.0.set(remaining);
        remaining > 0
    }

    /// Whether an item of the list matches. Spends steps on each item, and returns false if no steps are left.
    fn any(&self, list: &[String], is_match: impl Fn(&str) -> bool) -> bool {
        for item in list {
            if !self.spend(item) {
                return false;
            }
            if is_match(item) {
                return true;
            }
        }
        false
    }
}

/// Whether the rule `held` allows everything that the rule `wanted` allows. False if no steps are left.
fn covers(held: &Rule, wanted: &Rule, steps: &StepBudget) -> bool {
    let contains = |list: &[String], wanted: &str| steps.any(list, |item| item == wanted);
    let covers_list = |held: &[String], wanted: &[String]| {
        contains(held, "*") || wanted.iter().all(|item| contains(held, item))
    };
    let covers_resource = |wanted: &String| {
        let subresource = wanted.split_once('/').map(|(_, part)| part);
        let is_match = |item: &str| {
            item == wanted.as_str()
                || subresource.is_some() && item.strip_prefix("*/") == subresource
        };
        steps.spend(wanted) && steps.any(&held.resources, is_match)
    };
    // In `resource_names`, `*` is an ordinary character and not a wildcard.
    let covers_name = |wanted: &String| contains(&held.resource_names, wanted);
    let covers_path = |wanted: &String| steps.any(&held.urls, |url| path_matches(url, wanted));
    covers_list(&held.verbs, &wanted.verbs)
        && covers_list(&held.api_groups, &wanted.api_groups)
        && (contains(&held.resources, "*") || wanted.resources.iter().all(covers_resource))
        && (held.resource_names.is_empty()
            || !wanted.resource_names.is_empty() && wanted.resource_names.iter().all(covers_name))
        && wanted.urls.iter().all(covers_path)
}

/// The number of rules that [`split_into_permissions`] returns. If the rule has long strings, the number is multiplied
/// (see [`BYTES_PER_PERMISSION`]).
fn count_permissions(rule: &Rule) -> usize {
    let choice_count = |list: &Vec<String>| list.len().max(1);
    let targets = choice_count(&rule.api_groups)
        .saturating_mul(choice_count(&rule.resources))
        .saturating_mul(choice_count(&rule.resource_names));
    let targets = targets.saturating_add(rule.urls.len());
    let longest = rule.strings().map(String::len).max().unwrap_or(0);
    targets
        .saturating_mul(choice_count(&rule.verbs))
        .saturating_mul(1 + longest / BYTES_PER_PERMISSION)
}

/// Splits a rule into single permissions, each with one verb and one resource or path. They are checked separately,
/// because a user may get each permission from a different role.
fn split_into_permissions(rule: &Rule) -> impl Iterator<Item = Rule> {
    let list_of = |text: &String| vec![text.clone()];
    let mut permissions = Vec::new();
    for verb in &rule.verbs {
        for url in &rule.urls {
            permissions.push(Rule {
                verbs: list_of(verb),
                urls: list_of(url),
                ..Rule::default()
            });
        }
        for group in &rule.api_groups {
            for resource in &rule.resources {
                let without_name = Rule {
                    verbs: list_of(verb),
                    api_groups: list_of(group),
                    resources: list_of(resource),
                    ..Rule::default()
                };
                if rule.resource_names.is_empty() {
                    permissions.push(without_name.clone());
                }
                permissions.extend(rule.resource_names.iter().map(|name| Rule {
                    resource_names: list_of(name),
                    ..without_name.clone()
                }));
            }
        }
    }
    permissions.into_iter()
}
