//! Tests which deleted pods go on serving for a moment before SIGTERM.

use super::*;

#[test]
fn only_a_pod_that_passes_a_readiness_probe_waits_before_sigterm() {
    let probe = json!({"exec": {"command": ["true"]}});
    let hook = json!({"preStop": {"sleep": {"seconds": 5}}});
    for (probe, lifecycle, result, grace, expected) in [
        (
            &probe,
            &Value::Null,
            "succeeds",
            30,
            " 30s after Sleep(1s)\n",
        ),
        (&probe, &hook, "succeeds", 30, " 30s after Sleep(5s)\n"),
        (&probe, &Value::Null, "succeeds", 2, " 2s\n"),
        (&probe, &Value::Null, "fails", 30, " 30s\n"),
        (&Value::Null, &Value::Null, "succeeds", 30, " 30s\n"),
    ] {
        let container =
            json!({"name": "c", "image": "i:1", "readinessProbe": probe, "lifecycle": lifecycle});
        let spec = json!({"containers": [container]}).to_string();
        let grace = grace.to_string();
        let mut world = World::new();
        for (name, words) in [
            ("send-inventory", vec![]),
            (
                "set-probe-result",
                vec![ProbeKind::Readiness.name(), result],
            ),
            ("define-pod", vec!["p", &spec]),
            ("assign-full-set", vec!["p"]),
            ("wait", vec!["15"]),
            ("mark-deleted", vec!["p", &grace]),
        ] {
            world.command(name, words).unwrap();
        }
        assert!(world.output.contains(expected), "{}", world.output);
    }
}
