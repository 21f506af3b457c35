//! Checks that probes are spread over time. The scripts in `kubernetes/agent/testscripts` test the other behaviour of probes.

use serde_json::json;

use super::*;

#[test]
fn after_a_restart_of_the_agent_the_probes_are_spread_over_their_period() {
    let container: Container = serde_json::from_value(json!({
        "name": "c", "readinessProbe": {"tcpSocket": {"port": 80}, "periodSeconds": 10}
    }))
    .unwrap();
    let next_probe_time = |id: &str, has_stored_status: bool| {
        let status = json!({
            "name": "c", "image": "", "imageID": "", "restartCount": 0, "ready": true, "started": true,
            "containerID": format!("fake://{id}"),
        });
        let status: ContainerStatus = serde_json::from_value(status).unwrap();
        let (now, wall_time) = (
            Duration::from_secs(100),
            Timestamp::from_second(500).unwrap(),
        );
        let status = has_stored_status.then_some(&status);
        let tracker = ProbeTracker::new(
            id,
            &container,
            status,
            Timestamp::UNIX_EPOCH,
            now,
            wall_time,
        );
        assert_eq!(tracker.is_ready(&container), has_stored_status);
        tracker.states[ProbeKind::Readiness as usize].due
    };
    let ids = (0..100).map(|n| format!("c{n}"));
    let mut due_times: Vec<_> = ids.map(|id| next_probe_time(&id, true)).collect();
    due_times.sort();
    due_times.dedup();
    assert!(due_times.len() > 50, "{due_times:?}");
    assert_eq!(
        next_probe_time("c1", false),
        next_probe_time("c2", false),
        "a new container should be probed at once, without jitter"
    );
}
