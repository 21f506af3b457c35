//! Fuzz target `cel`: the input is a CEL expression, as in a validation rule of a custom resource. It is evaluated for
//! a fixed object.

use std::collections::BTreeMap;

use kagero_resource::cel::{Patterns, Program, from_json};
use serde_json::json;

/// The maximum number of evaluation steps for an expression. It is lower than the limit for real rules, which lets the
/// fuzzer try more inputs.
const STEPS_MAX: usize = 200_000;

/// Evaluates the expression twice. Both runs must agree on success or failure, and must use the same number of steps.
pub fn run(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else {
        return;
    };
    let Ok(program) = Program::parse(text, &mut Patterns::default()) else {
        return;
    };
    let value = json!({
        "a": 1, "b": -2.5, "s": "web-1", "l": [3, 1, 2], "m": {"k": "v", "x-y": [1, {"z": null}]},
        "t": "2026-01-01T00:00:00Z", "d": "90s", "q": "1.5Gi", "ip": "10.0.0.1", "url": "https://a:1/b?c", "no": null,
    });
    let old_value = json!({"a": 2, "l": []});
    let evaluate = || {
        let variables = [
            ("self", from_json(&value)),
            ("oldSelf", from_json(&old_value)),
        ];
        let mut steps_left = STEPS_MAX;
        let result = program.run(BTreeMap::from(variables), &mut steps_left);
        (result.is_ok(), steps_left)
    };
    assert_eq!(evaluate(), evaluate(), "{text}");
}
