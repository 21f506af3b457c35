//! Tests how probes are spread over time, which the test scripts do not cover.

use serde_json::json;

use super::*;

#[test]
fn after_a_restart_of_the_agent_the_probes_are_spread_over_their_period() {
    let container: Container = serde_json::from_value(json!({
        "name": "c", "readinessProbe": {"tcpSocket": {"port": 80}, "periodSeconds": 10}
    }))
    .unwrap();
    let due = |id: &str, is_known: bool| {
        let status = json!({
            "name": "c", "image": "", "imageID": "", "restartCount": 0, "ready": true, "started": true,
            "containerID": format!("fake://{id}"),
        });
        let status: ContainerStatus = serde_json::from_value(status).unwrap();
        let (now, wall) = (
            Duration::from_secs(100),
            Timestamp::from_second(500).unwrap(),
        );
        let status = is_known.then_some(&status);
        let tracker = ProbeTracker::new(id, &container, status, Timestamp::UNIX_EPOCH, now, wall);
        assert_eq!(tracker.is_ready(&container), is_known);
        tracker.states[ProbeKind::Readiness as usize].due
    };
    let ids = (0..100).map(|n| format!("c{n}"));
    let mut dues: Vec<_> = ids.map(|id| due(&id, true)).collect();
    dues.sort();
    dues.dedup();
    assert!(dues.len() > 50, "{dues:?}");
    assert_eq!(
        due("c1", false),
        due("c2", false),
        "a new container is probed at once"
    );
}
