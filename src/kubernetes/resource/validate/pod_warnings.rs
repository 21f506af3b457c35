//! Warnings for a pod's containers: settings that are valid but seldom intended.
//!
//! The messages and rules come from `pkg/api/pod/warnings.go` in Kubernetes. Kagero omits the warnings about deprecated
//! labels, annotations and volume plug-ins.

use std::collections::BTreeSet;
use std::fmt::Display;

use serde_json::Value;

use crate::schema::json::non_empty_str;
use crate::schema::quantity::Quantity;

/// Resources that are measured in bytes. A fraction is probably a mistake: `300m` means 0.3 bytes, not 300 megabytes.
const RESOURCES_IN_BYTES: [&str; 2] = ["memory", "ephemeral-storage"];

/// Adds warnings about the container at `path` to `warnings`.
pub(crate) fn check_container(container: &Value, path: impl Display, warnings: &mut Vec<String>) {
    if let Some(detail) = super::pod::padded_image_error(container) {
        warnings.push(format!("{path}.image: {detail}, or its pods are refused"));
    }
    for field in ["limits", "requests"] {
        for name in RESOURCES_IN_BYTES {
            let amount = container["resources"][field][name].as_str();
            let quantity = amount.and_then(|text| Quantity::parse(text).ok());
            if let (Some(amount), Some(quantity)) = (amount, quantity)
                && !quantity.is_whole()
            {
                warnings.push(format!(
                    "{path}.resources.{field}[{name}]: fractional byte value {amount:?} is invalid, must be an integer"
                ));
            }
        }
    }
    let mut seen_names = BTreeSet::new();
    let variables = container["env"].as_array().into_iter().flatten();
    for (index, variable) in variables.enumerate() {
        let Some(name) = non_empty_str(&variable["name"]) else {
            continue;
        };
        if seen_names.insert(name) {
            continue;
        }
        // A second definition of a variable normally hides the first. A definition such as `PATH=$(PATH):/more` only
        // extends the first, so it gets no warning.
        let extends_previous = variable["value"].as_str().is_some_and(|value| {
            let reference = format!("$({name})");
            value != reference && value.contains(&reference)
        });
        if !extends_previous {
            warnings.push(format!(
                "{path}.env[{index}]: hides previous definition of {name:?}"
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn warnings_have_the_same_text_as_in_kubernetes() {
        let object = json!({
            "env": [{"name": "A", "value": "1"}, {"name": "B"}, {"name": "A", "value": "$(A)2"},
                    {"name": "A", "value": "$(A)"}, {"name": "B", "valueFrom": {}}],
            "resources": {"limits": {"memory": "300m", "cpu": "300m"},
                          "requests": {"memory": "1500m", "ephemeral-storage": "4Ei"}},
        });
        let mut warnings = Vec::new();
        check_container(&object, "spec.containers[0]", &mut warnings);
        assert_eq!(
            warnings,
            [
                "spec.containers[0].resources.limits[memory]: fractional byte value \"300m\" is invalid, must be an integer",
                "spec.containers[0].resources.requests[memory]: fractional byte value \"1500m\" is invalid, must be an integer",
                "spec.containers[0].env[3]: hides previous definition of \"A\"",
                "spec.containers[0].env[4]: hides previous definition of \"B\"",
            ]
        );
    }
}
