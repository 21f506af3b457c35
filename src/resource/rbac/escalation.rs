//! Prevents privilege escalation. To write a role or to bind it, a user must already have all of the role's
//! permissions.
//!
//! Two verbs lift that restriction: `escalate` on a role, and `bind` on the role that a binding grants.

use super::{Access, Policy, Rule, User, is_path};

/// The maximum number of single permissions into which a role is split. A rule with 100 verbs for 100 resources has
/// 10,000.
const SINGLE_MAX: usize = 20_000;
/// How many missing permissions a refusal lists.
const LISTED_MAX: usize = 10;

/// The reason why a user may not grant a set of rules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lacks {
    /// The user does not have these permissions.
    Rules(Vec<Rule>),
    /// The rules are too many to compare one by one.
    Unknown,
}

impl Policy {
    /// Checks that a user has every permission of `wanted` in a namespace ("" for everywhere).
    ///
    /// # Errors
    /// The permissions that the user lacks.
    pub fn has_all(&self, user: &User, namespace: &str, wanted: &[Rule]) -> Result<(), Lacks> {
        if user.is_master() {
            return Ok(());
        }
        let held: Vec<&Rule> = self
            .grants(user, namespace)
            .map(|grant| grant.rule)
            .collect();
        let is_held = |rule: &Rule| held.iter().any(|own| covers(own, rule));
        let (mut missing, mut single) = (Vec::new(), 0_usize);
        for rule in wanted.iter().filter(|rule| !is_held(rule)) {
            single = single.saturating_add(count(rule));
            if single > SINGLE_MAX {
                return Err(Lacks::Unknown);
            }
            missing.extend(split(rule).filter(|rule| !is_held(rule)));
        }
        if missing.is_empty() {
            return Ok(());
        }
        Err(Lacks::Rules(missing))
    }

    /// Whether a user has the verb `escalate` or `bind` on a role.
    pub fn may_exceed(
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

impl Lacks {
    /// The text that follows "… is forbidden: ", as in Kubernetes.
    pub fn text(&self, user: &User) -> String {
        let user_text = format!("user {:?} (groups={:?})", user.name, user.groups);
        match self {
            Self::Unknown => format!(
                "{user_text} is attempting to grant too many RBAC permissions at once: use fewer rules, or `*`"
            ),
            Self::Rules(rules) => {
                let all = rules.iter().take(LISTED_MAX).map(rule_text);
                let more = match rules.len().saturating_sub(LISTED_MAX) {
                    0 => String::new(),
                    more => format!("\nand {more} more"),
                };
                format!(
                    "{user_text} is attempting to grant RBAC permissions not currently held:\n{}{more}",
                    all.collect::<Vec<_>>().join("\n")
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

/// Whether one rule allows everything that another does.
fn covers(own: &Rule, wanted: &Rule) -> bool {
    let all = |own: &[String], wanted: &[String]| {
        own.iter().any(|one| one == "*") || wanted.iter().all(|one| own.contains(one))
    };
    let resource = |wanted: &String| {
        let parts = wanted.split_once('/').map(|(_, part)| format!("*/{part}"));
        own.resources.contains(wanted) || parts.is_some_and(|parts| own.resources.contains(&parts))
    };
    let resources =
        own.resources.iter().any(|one| one == "*") || wanted.resources.iter().all(resource);
    // In names `*` is an ordinary character.
    let name = |wanted: &String| own.resource_names.contains(wanted);
    let names = own.resource_names.is_empty()
        || !wanted.resource_names.is_empty() && wanted.resource_names.iter().all(name);
    let path = |wanted: &String| own.urls.iter().any(|own| is_path(own, wanted));
    all(&own.verbs, &wanted.verbs)
        && all(&own.api_groups, &wanted.api_groups)
        && resources
        && names
        && wanted.urls.iter().all(path)
}

/// The number of rules that [`split`] returns.
fn count(rule: &Rule) -> usize {
    let of = |list: &Vec<String>| list.len().max(1);
    let about = of(&rule.api_groups)
        .saturating_mul(of(&rule.resources))
        .saturating_mul(of(&rule.resource_names));
    let about = about.saturating_add(rule.urls.len());
    about.saturating_mul(of(&rule.verbs))
}

/// Splits a rule into rules with one verb and one resource or path each, because a user may have them from different
/// roles.
fn split(rule: &Rule) -> impl Iterator<Item = Rule> {
    let one = |text: &String| vec![text.clone()];
    let mut single = Vec::new();
    for verb in &rule.verbs {
        for url in &rule.urls {
            single.push(Rule {
                verbs: one(verb),
                urls: one(url),
                ..Rule::default()
            });
        }
        for group in &rule.api_groups {
            for resource in &rule.resources {
                let whole = Rule {
                    verbs: one(verb),
                    api_groups: one(group),
                    resources: one(resource),
                    ..Rule::default()
                };
                if rule.resource_names.is_empty() {
                    single.push(whole.clone());
                }
                single.extend(rule.resource_names.iter().map(|name| Rule {
                    resource_names: one(name),
                    ..whole.clone()
                }));
            }
        }
    }
    single.into_iter()
}
