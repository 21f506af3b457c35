//! Admission webhooks: finds the webhooks to call for a write, and interprets their answers. Admission policies, which
//! Kagero evaluates itself, are in [`policy`].
//!
//! This follows Kubernetes' rules for `MutatingWebhookConfiguration` and `ValidatingWebhookConfiguration`.
//! `plan/webhooks.rs` decides when webhooks run, and `node/api/webhooks.rs` makes the calls.

pub(crate) mod conditions;
pub(crate) mod expressions;
mod lazy_program;
pub(crate) mod matching;
pub(crate) mod notes;
mod parse_cache;
pub(crate) mod policy;
mod rule_index;
mod verdict;

use std::sync::Arc;

use conditions::Condition;
use kagero_store::View;
use matching::{Matching, Target};
use serde_json::Value;

use super::external_calls::Server;
use super::schema::json::non_empty_str;
pub(crate) use parse_cache::OBJECTS_MAX as CACHED_OBJECTS_MAX;
use parse_cache::ParseCache;
pub(crate) use verdict::Verdict;

/// The API group of webhook configurations and admission policies. Webhooks are never called for objects of this group,
/// so that a broken configuration can always be fixed.
pub const GROUP: &str = "admissionregistration.k8s.io";
/// The timeout of a webhook that does not set `timeoutSeconds`.
const TIMEOUT_SECONDS_DEFAULT: u32 = 10;

/// The two kinds of webhooks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HookKind {
    /// Mutating webhooks may change the object. They are called one after the other.
    Mutating,
    /// Validating webhooks only accept or reject the write.
    Validating,
}

impl HookKind {
    /// The prefix of the store keys of this kind's webhook configurations.
    fn key_prefix(self) -> &'static str {
        match self {
            Self::Mutating => "mutatingwebhookconfigurations.admissionregistration.k8s.io/",
            Self::Validating => "validatingwebhookconfigurations.admissionregistration.k8s.io/",
        }
    }
}

/// A webhook.
#[derive(Debug)]
pub(crate) struct Hook {
    /// `<configuration name>/<webhook name>`. The ID is unique among the webhooks of one [`HookKind`].
    pub id: String,
    /// The webhook's name, which appears in error messages.
    pub name: String,
    pub server: Server,
    pub timeout_seconds: u32,
    /// Whether the write continues if the webhook fails (`failurePolicy: Ignore`).
    pub ignores_failure: bool,
    /// Whether the webhook may be called for a dry run.
    pub supports_dry_run: bool,
    /// Whether a later change of the object causes a second call of the webhook (`reinvocationPolicy: IfNeeded`).
    pub is_reinvocable: bool,
    /// The version of `AdmissionReview` that the webhook understands.
    pub review_version: &'static str,
    /// The rules and selectors that say which writes the webhook applies to.
    pub matching: Matching,
    /// The `matchConditions`. The webhook is called only if all of them are true.
    pub conditions: Vec<Condition>,
}

impl Hook {
    fn read(configuration_name: &str, hook: &Value) -> Self {
        let name = hook["name"].as_str().unwrap_or_default().to_owned();
        let seconds = hook["timeoutSeconds"].as_u64();
        let versions = hook["admissionReviewVersions"].as_array();
        let review_version = versions.into_iter().flatten().find_map(|version| {
            let mut supported_versions = ["v1", "v1beta1"].into_iter();
            supported_versions.find(|supported| version == supported)
        });
        let side_effects = non_empty_str(&hook["sideEffects"]);
        Self {
            id: format!("{configuration_name}/{name}"),
            name,
            server: Server::from_client_config(&hook["clientConfig"]),
            timeout_seconds: seconds.map_or(TIMEOUT_SECONDS_DEFAULT, |seconds| seconds as u32),
            ignores_failure: hook["failurePolicy"] == "Ignore",
            supports_dry_run: matches!(side_effects, Some("None" | "NoneOnDryRun")),
            is_reinvocable: hook["reinvocationPolicy"] == "IfNeeded",
            review_version: review_version.unwrap_or("v1"),
            matching: Matching::read(hook, "rules"),
            conditions: Condition::read_all(&hook["matchConditions"]),
        }
    }
}

/// The parsed webhooks of each stored configuration.
static CONFIGURATION_CACHE: ParseCache<Vec<Arc<Hook>>> = ParseCache::new();

fn read_hooks(configuration: &Value) -> Vec<Arc<Hook>> {
    let name = configuration["metadata"]["name"].as_str();
    let hooks = configuration["webhooks"].as_array().into_iter().flatten();
    let hooks = hooks.map(|hook| Arc::new(Hook::read(name.unwrap_or_default(), hook)));
    hooks.collect()
}

/// Whether the rules of any webhook of one kind match `target`. Selectors are not checked here.
pub(crate) fn any_hook_matches(view: &View, kind: HookKind, target: &Target<'_>) -> bool {
    rule_index::any_rule_matches(view, kind.key_prefix(), target)
}

/// Returns all webhooks of one kind, sorted by the name of their configuration. They are called in this order.
pub(crate) fn all_hooks(view: &View, kind: HookKind) -> Vec<Arc<Hook>> {
    let configurations = CONFIGURATION_CACHE.all(view, kind.key_prefix(), read_hooks);
    let mut ordered_hooks = Vec::new();
    for hooks in configurations {
        ordered_hooks.extend(hooks.iter().cloned());
    }
    ordered_hooks
}
