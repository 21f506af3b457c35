//! Decides whether a container that has ended starts again: by its rules, else by its own policy, else by the pod's.

use k8s_openapi::api::core::v1::Container;
use kagero_resource::schema::later;
use serde::Deserialize;

use super::super::types::Assignment;

/// An item of `restartPolicyRules`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Rule {
    action: String,
    exit_codes: ExitCodes,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ExitCodes {
    operator: String,
    values: Vec<i32>,
}

impl Rule {
    fn restarts_after(&self, code: i32) -> bool {
        let codes = &self.exit_codes;
        self.action == "Restart" && codes.values.contains(&code) == (codes.operator == "In")
    }
}

/// Whether a container that ended with exit code `code` is started again.
pub(crate) fn should_restart(
    assignment: &Assignment,
    code: i32,
    container: &Container,
    is_init: bool,
) -> bool {
    let spec = assignment.pod.spec.as_ref();
    let own_policy = container.restart_policy.as_deref();
    let policy = own_policy.or_else(|| spec?.restart_policy.as_deref());
    let by_policy = match policy.unwrap_or("Always") {
        "Never" => false,
        "OnFailure" => code != 0,
        // An init container with a policy `Always` of its own is a sidecar.
        _ => !is_init || own_policy.is_some() || code != 0,
    };
    let rules = || {
        let fields = later::of_container(spec?, &container.name);
        serde_json::from_str::<Vec<Rule>>(fields.get("restartPolicyRules")?).ok()
    };
    by_policy || rules().is_some_and(|rules| rules.iter().any(|rule| rule.restarts_after(code)))
}
