//! Validates a container's own `restartPolicy`, and its `restartPolicyRules`.

use serde_json::Value;

use super::fields::{check_one_of, items_with_paths};
use super::{Causes, check_count};
use crate::schema::json::items;

/// The limits of Kubernetes.
const RULES_MAX: usize = 20;
const EXIT_CODES_MAX: usize = 255;

pub(super) fn check(container: &Value, path: &str, causes: &mut Causes) {
    let policies = ["Always", "Never", "OnFailure"];
    check_one_of(container, path, "restartPolicy", &policies, causes);
    let count = items(&container["restartPolicyRules"]).len();
    if count == 0 {
        return;
    }
    if container["restartPolicy"].is_null() {
        let detail = "must specify restartPolicy when restart rules are used";
        causes.required(format!("{path}.restartPolicy"), detail);
    }
    check_count(
        RULES_MAX,
        count,
        format!("{path}.restartPolicyRules"),
        causes,
    );
    for (path, rule) in items_with_paths(container, path, "restartPolicyRules") {
        let actions = ["Restart", "RestartAllContainers"];
        require_one_of(rule, &path, "action", &actions, causes);
        let (codes, path) = (&rule["exitCodes"], format!("{path}.exitCodes"));
        if codes.is_null() {
            causes.required(path, "must be specified");
            continue;
        }
        require_one_of(codes, &path, "operator", &["In", "NotIn"], causes);
        let count = items(&codes["values"]).len();
        check_count(EXIT_CODES_MAX, count, format!("{path}.values"), causes);
    }
}

fn require_one_of(object: &Value, path: &str, field: &str, allowed: &[&str], causes: &mut Causes) {
    let text = object[field].as_str().unwrap_or_default();
    if !allowed.contains(&text) {
        causes.not_supported(format!("{path}.{field}"), &text.into(), allowed);
    }
}
