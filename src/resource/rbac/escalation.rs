//! Prevents privilege escalation. To write a role or to bind it, a user must already have all of the role's
//! permissions.
//!
//! There are two exceptions. A user with the verb `escalate` on a role may write that role. A user with the verb `bind`
//! on a role may bind that role.

use super::{Access, Policy, Rule, User, path_matches};

/// The maximum number of single permissions into which a role is split. For example, a rule with 100 verbs and 100
/// resources is split into 10,000 permissions.
const PERMISSIONS_MAX: usize = 20_000;
/// The maximum number of missing permissions that an error message lists.
const LISTED_MAX: usize = 10;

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
        if user.is_master() {
            return Ok(());
        }
        let held: Vec<&Rule> = self
            .grants(user, namespace)
            .map(|grant| grant.rule)
            .collect();
        let is_held = |rule: &Rule| held.iter().any(|own| covers(own, rule));
        let (mut missing, mut permission_count) = (Vec::new(), 0_usize);
        for rule in wanted.iter().filter(|rule| !is_held(rule)) {
            permission_count = permission_count.saturating_add(count_permissions(rule));
            if permission_count > PERMISSIONS_MAX {
                return Err(MissingPermissions::TooManyRules);
            }
            missing.extend(split(rule).filter(|rule| !is_held(rule)));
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
                let rule_texts = rules.iter().take(LISTED_MAX).map(rule_text);
                let more = match rules.len().saturating_sub(LISTED_MAX) {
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

/// Whether the rule `held` allows everything that the rule `wanted` allows.
fn covers(held: &Rule, wanted: &Rule) -> bool {
    let covers_list = |held: &[String], wanted: &[String]| {
        held.iter().any(|item| item == "*") || wanted.iter().all(|item| held.contains(item))
    };
    let covers_resource = |wanted: &String| {
        let wildcard = wanted.split_once('/').map(|(_, part)| format!("*/{part}"));
        held.resources.contains(wanted)
            || wildcard.is_some_and(|wildcard| held.resources.contains(&wildcard))
    };
    let covers_resources = held.resources.iter().any(|item| item == "*")
        || wanted.resources.iter().all(covers_resource);
    // In `resource_names`, `*` is an ordinary character and not a wildcard.
    let covers_name = |wanted: &String| held.resource_names.contains(wanted);
    let covers_names = held.resource_names.is_empty()
        || !wanted.resource_names.is_empty() && wanted.resource_names.iter().all(covers_name);
    let covers_path = |wanted: &String| held.urls.iter().any(|url| path_matches(url, wanted));
    covers_list(&held.verbs, &wanted.verbs)
        && covers_list(&held.api_groups, &wanted.api_groups)
        && covers_resources
        && covers_names
        && wanted.urls.iter().all(covers_path)
}

/// The number of rules that [`split`] returns.
fn count_permissions(rule: &Rule) -> usize {
    let choices = |list: &Vec<String>| list.len().max(1);
    let targets = choices(&rule.api_groups)
        .saturating_mul(choices(&rule.resources))
        .saturating_mul(choices(&rule.resource_names));
    let targets = targets.saturating_add(rule.urls.len());
    targets.saturating_mul(choices(&rule.verbs))
}

/// Splits a rule into single permissions, each with one verb and one resource or path. They are checked separately,
/// because a user may get each permission from a different role.
fn split(rule: &Rule) -> impl Iterator<Item = Rule> {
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
                let unnamed = Rule {
                    verbs: list_of(verb),
                    api_groups: list_of(group),
                    resources: list_of(resource),
                    ..Rule::default()
                };
                if rule.resource_names.is_empty() {
                    permissions.push(unnamed.clone());
                }
                permissions.extend(rule.resource_names.iter().map(|name| Rule {
                    resource_names: list_of(name),
                    ..unnamed.clone()
                }));
            }
        }
    }
    permissions.into_iter()
}
