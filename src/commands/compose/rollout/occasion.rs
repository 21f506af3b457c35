//! [`Occasion`]: what a command means for a service's pods. Every verb follows this rule.

use serde_json::Value;

use super::proof;
use crate::json::{condition, is_workload, key, kind, number, service, template};
use crate::power::is_stopped;
use crate::readiness::Snapshot;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Occasion {
    /// The service has never been started.
    Start,
    /// It keeps pods that have proved good.
    Unchanged,
    /// It keeps pods of which some have not.
    Recovery,
    /// It gets new pods, and had no ready one.
    Restart,
    /// New pods replace ready ones.
    Update,
}

impl Occasion {
    /// `before` shows the namespace before the command.
    pub fn of(before: &Snapshot, live: &Value) -> Self {
        let workloads = before.objects.iter().filter(|it| is_workload(it));
        let own = workloads.filter(|it| key(it) == key(live) || service(it) == service(live));
        let Some(earlier) = own.max_by_key(|it| key(it) == key(live)) else {
            return Self::Start;
        };
        let (meta, status) = (&earlier["metadata"], &earlier["status"]);
        let keeps_pods = meta["uid"] == live["metadata"]["uid"]
            && template(earlier) == template(live)
            && !is_stopped(earlier);
        if is_stopped(earlier) && meta["generation"] == 1 {
            // It has only been created.
            Self::Start
        } else if keeps_pods && is_unproven(before, earlier) {
            Self::Recovery
        } else if keeps_pods {
            Self::Unchanged
        } else if number(&status["readyReplicas"]) + number(&status["numberReady"]) > 0 {
            Self::Update
        } else {
            Self::Restart
        }
    }

    /// Whether all pods must pass their trial, and an exit is a failure.
    pub fn is_tried(self) -> bool {
        !matches!(self, Self::Start | Self::Unchanged)
    }
}

/// Whether the workload lacks ready pods, or has one that has not passed its trial.
pub fn is_unproven(snapshot: &Snapshot, workload: &Value) -> bool {
    let status = &workload["status"];
    let lacks_pods = match kind(workload) {
        "Job" => condition(workload, "Failed", "True").is_some(),
        "DaemonSet" => number(&status["numberReady"]) < number(&status["desiredNumberScheduled"]),
        _ => number(&status["readyReplicas"]) < number(&workload["spec"]["replicas"]),
    };
    lacks_pods || snapshot.new_pods(workload).any(proof::is_owed)
}

#[cfg(test)]
mod tests {
    use kagero_resource::cache::endings::STOPPED;
    use kagero_resource::cache::lasting_address::SERVICE_LABEL;
    use kagero_resource::cache::trial::{PENDING, VERDICT};
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_first_start_and_proven_pods_are_spared_the_trial() {
        let labels = json!({SERVICE_LABEL: "web"});
        let live = json!({
            "kind": "Deployment",
            "metadata": {"name": "web", "uid": "1", "generation": 2, "labels": labels},
            "spec": {"replicas": 1, "template": {"spec": {}}},
            "status": {"readyReplicas": 1},
        });
        let changed = json!({"spec": {"template": {"spec": {"hostname": "old"}}}});
        let unready = json!({"status": null});
        let stopped = json!({"metadata": {"annotations": {STOPPED: "1"}}, "spec": {"replicas": 0}});
        let created = json!({"metadata": {"generation": 1}});
        let other = json!({"kind": "DaemonSet", "metadata": {"uid": "2"}});
        for (patches, verdict, expected) in [
            (vec![], "passed:0", Occasion::Unchanged),
            (vec![], PENDING, Occasion::Recovery),
            (vec![&unready], "passed:0", Occasion::Recovery),
            (vec![&changed], PENDING, Occasion::Update),
            (vec![&other], PENDING, Occasion::Update),
            (vec![&changed, &unready], PENDING, Occasion::Restart),
            (vec![&stopped, &unready], PENDING, Occasion::Restart),
            (vec![&stopped, &unready, &created], PENDING, Occasion::Start),
        ] {
            let mut earlier = live.clone();
            for patch in &patches {
                json_patch::merge(&mut earlier, patch);
            }
            let before = Snapshot {
                objects: vec![earlier],
                pods: vec![
                    json!({"metadata": {"labels": labels, "annotations": {VERDICT: verdict}}}),
                ],
                warnings: Vec::new(),
            };
            assert_eq!(Occasion::of(&before, &live), expected, "{patches:?}");
        }
        assert_eq!(Occasion::of(&Snapshot::default(), &live), Occasion::Start);

        for (restarts, expected) in [(0, Occasion::Unchanged), (1, Occasion::Recovery)] {
            let without_verdict = json!({
                "metadata": {"labels": labels},
                "spec": {"containers": [{"name": "web"}]},
                "status": {"containerStatuses": [{"name": "web", "restartCount": restarts}]},
            });
            let before = Snapshot::of_workloads(std::slice::from_ref(&live), vec![without_verdict]);
            assert_eq!(Occasion::of(&before, &live), expected);
        }
    }
}
