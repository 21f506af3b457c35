//! Tests a container's own `restartPolicy` and `restartPolicyRules`.

use kagero_resource::cache::Decode;

use super::halt::play;
use super::*;

/// A world that runs the pod `p` with the container `c`, as a leader sends it.
fn world_with(pod_policy: &str, policy: &str, rules: &Value) -> World {
    let container =
        json!({"name": "c", "image": "i:1", "restartPolicy": policy, "restartPolicyRules": rules});
    let pod = json!({"spec": {"containers": [container], "restartPolicy": pod_policy}});
    let pod = k8s_openapi::api::core::v1::Pod::decode(&pod.to_string().into()).unwrap();
    let (mut world, spec) = (World::new(), json!(pod.spec));
    play(
        &mut world,
        &format!("send-inventory; define-pod p {spec}; assign-full-set p"),
    );
    world
}

#[test]
fn the_rules_decide_and_then_the_policy_of_the_container() {
    let rule = |operator: &str| json!([{"action": "Restart", "exitCodes": {"operator": operator, "values": [42]}}]);
    for (pod_policy, policy, rules, code, phase) in [
        ("Never", "Never", rule("In"), 42, "Running"),
        ("Never", "Never", rule("In"), 1, "Failed"),
        ("Never", "Never", rule("NotIn"), 42, "Failed"),
        ("Never", "Never", rule("NotIn"), 0, "Running"),
        ("Never", "OnFailure", rule("In"), 1, "Running"),
        ("Never", "Always", json!([]), 0, "Running"),
        ("Always", "OnFailure", json!([]), 0, "Succeeded"),
        ("Always", "Never", json!([]), 1, "Failed"),
    ] {
        let mut world = world_with(pod_policy, policy, &rules);
        let output = play(&mut world, &format!("exit-container p c {code}"));
        let case = format!("{pod_policy} {policy} {rules} {code}");
        assert_eq!(world.pods["p"]["status"]["phase"], phase, "{case}");
        assert_eq!(
            output.contains("start-container c#1"),
            phase == "Running",
            "{case}"
        );
    }
}

#[test]
fn a_halt_finishes_no_container_with_a_policy_of_its_own() {
    let mut world = world_with("Always", "OnFailure", &json!([]));
    world.hanging_operation = Some("stop-container".to_owned());
    world.agent.halt(Duration::from_hours(1));
    play(&mut world, "wait 1; exit-container p c 0; unblock p");
    play(
        &mut world,
        "restart-agent; send-inventory; assign-full-set p",
    );
    assert_eq!(world.agent.running_container_count(), 1);
}
