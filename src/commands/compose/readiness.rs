//! Reads from the objects of a namespace whether a service is ready, and if not, why.

mod culprit;

use std::fmt;

pub use culprit::Culprit;
use k8s_openapi::api::core::v1::Pod;
use kagero_resource::cache::ports::PORTS_ASSIGNED;
use kagero_resource::cache::spreading::{CREATED_FOR_MOVE, MOVE, Move, MovePhase};
use serde::Deserialize;
use serde_json::Value;

use crate::json::{
    condition, entries, has_failed, is_complete, is_terminating, is_workload, items, key, kind,
    name, number, service, template, text,
};
use crate::translate::REVISION_LABEL;

/// Many programs exit until their database answers. With the nodes' back-off, these restarts take over a minute.
const RESTARTS_MAX: i64 = 4;

#[derive(Clone, Debug, PartialEq)]
pub enum State {
    Ready,
    /// Its programs have succeeded, or it is a schedule.
    Complete,
    Waiting(String),
    /// Waiting is unlikely to help.
    Stuck(String),
    Failed(String),
}

impl fmt::Display for State {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Ready => "ready",
            Self::Complete => "completed",
            Self::Waiting(reason) | Self::Stuck(reason) | Self::Failed(reason) => reason,
        })
    }
}

#[derive(Default)]
pub struct Snapshot {
    pub objects: Vec<Value>,
    pub pods: Vec<Value>,
    /// The Events of the type Warning.
    pub warnings: Vec<Value>,
}

impl Snapshot {
    /// Of the workloads among `objects`, and their pods.
    pub fn of_workloads(objects: &[Value], pods: Vec<Value>) -> Self {
        Self {
            objects: objects
                .iter()
                .filter(|it| is_workload(it))
                .cloned()
                .collect(),
            pods,
            warnings: Vec::new(),
        }
    }

    /// `None` if there is nothing to wait for in such an object.
    pub fn state_of(&self, wanted: &Value) -> Option<State> {
        if !is_workload(wanted) && wanted["spec"]["type"] != "LoadBalancer" {
            return None;
        }
        Some(match self.find(wanted) {
            None => State::Stuck(format!("its {} has been deleted", kind(wanted))),
            Some(schedule) if kind(schedule) == "CronJob" => State::Complete,
            Some(workload) if is_workload(workload) => self.of_workload(workload),
            Some(balancer) => self.of_load_balancer(balancer),
        })
    }

    /// The container whose log may say why the workload is not ready.
    pub fn culprit(&self, wanted: &Value) -> Option<Culprit<'_>> {
        let workload = self.find(wanted).filter(|object| {
            is_workload(object) && condition(object, "Complete", "True").is_none()
        })?;
        Culprit::in_pod(self.unready_pod(workload)?)
    }

    pub fn find(&self, wanted: &Value) -> Option<&Value> {
        self.objects
            .iter()
            .find(|object| key(object) == key(wanted))
    }

    fn of_load_balancer(&self, balancer: &Value) -> State {
        if let Some(message) = condition(balancer, PORTS_ASSIGNED, "False") {
            State::Stuck(message.to_owned())
        } else if balancer["status"]["loadBalancer"]["ingress"][0].is_object()
            || balancer["spec"]["externalTrafficPolicy"] == "Local"
        {
            // A local one has an address only while its service has a pod.
            State::Ready
        } else {
            self.waiting("waiting for an address", balancer)
        }
    }

    fn of_workload(&self, workload: &Value) -> State {
        let of_pod = self.unready_pod(workload).map(|pod| self.of_pod(pod));
        let is_job = kind(workload) == "Job";
        if condition(workload, "Complete", "True").is_some() {
            State::Complete
        } else if let Some(message) = condition(workload, "Failed", "True") {
            State::Failed(of_pod.map_or(message.to_owned(), |state| state.to_string()))
        } else if is_job && number(&workload["status"]["ready"]) > 0 {
            State::Ready
        } else if let Some(state) = self.of_finished(workload).filter(|_| !is_job) {
            state
        } else if let Some(message) = condition(workload, "ReplicaFailure", "True")
            && !self.has_stopping_pod(workload)
        {
            State::Stuck(message.to_owned())
        } else if let Some(state) = of_pod {
            match state {
                // The Job decides whether another pod tries.
                State::Failed(words) if is_job => State::Waiting(words),
                other => other,
            }
        } else if self.has_stopping_pod(workload) {
            State::Waiting("waiting for its old pod to stop".to_owned())
        } else if self.new_pods(workload).next().is_some() && self.old_pods(workload).any(is_ready)
        {
            State::Waiting("the old version stays until the new one has proved good".to_owned())
        } else {
            self.waiting("starting", workload)
        }
    }

    /// `None` unless a Deployment or a DaemonSet has only its newest pods, and each is ready or has done its work.
    fn of_finished(&self, workload: &Value) -> Option<State> {
        let (status, new) = (
            &workload["status"],
            self.new_pods(workload).collect::<Vec<_>>(),
        );
        let (wanted, counts) = match kind(workload) {
            "DaemonSet" => (
                &status["desiredNumberScheduled"],
                &["updatedNumberScheduled"][..],
            ),
            _ => (
                &workload["spec"]["replicas"],
                &["replicas", "updatedReplicas"][..],
            ),
        };
        let extra = self.pods_of(workload).any(|pod| self.is_extra(pod));
        let allowed = number(wanted)..=number(wanted) + i64::from(extra);
        let is_finished = number(&status["observedGeneration"])
            >= number(&workload["metadata"]["generation"])
            && counts
                .iter()
                .all(|count| allowed.contains(&number(&status[count])))
            && i64::try_from(new.len()) == Ok(number(wanted))
            && self.unready_pod(workload).is_none()
            && self.old_pods(workload).next().is_none();
        let has_ended = !new.is_empty() && new.into_iter().all(is_complete);
        is_finished.then_some(if has_ended {
            State::Complete
        } else {
            State::Ready
        })
    }

    /// A Job's ended pods count, and the evicted ones of others do not.
    pub fn pods_of<'a>(&'a self, workload: &'a Value) -> impl Iterator<Item = &'a Value> {
        self.pods.iter().filter(move |pod| {
            let owner = &pod["metadata"]["ownerReferences"][0];
            match kind(workload) {
                "Deployment" => {
                    let is_foreign = owner["kind"].as_str().is_some_and(|it| it != "ReplicaSet");
                    service(pod) == service(workload) && !is_foreign && !is_over(pod)
                }
                other => {
                    owner["uid"] == workload["metadata"]["uid"] && (other == "Job" || !is_over(pod))
                }
            }
        })
    }

    /// Those of its present template. Others may have the fault that this command fixes.
    pub fn new_pods<'a>(&'a self, workload: &'a Value) -> impl Iterator<Item = &'a Value> {
        self.pods_of(workload)
            .filter(|pod| !is_terminating(pod) && is_new(pod, workload) && !self.is_extra(pod))
    }

    /// Whether the pod was made to spread the replicas, and the pod that it may replace still does the work.
    fn is_extra(&self, pod: &Value) -> bool {
        let Some(id) = pod["metadata"]["annotations"][CREATED_FOR_MOVE].as_str() else {
            return false;
        };
        let is_moved = |it: &&Value| {
            it["metadata"]["annotations"][MOVE].is_string() && !is_terminating(it) && !is_over(it)
        };
        let moved = self.pods.iter().filter(is_moved);
        let mut moves = moved.filter_map(|it| Move::of(&typed(it)));
        moves.any(|it| it.phase == MovePhase::Running && it.id() == id)
    }

    /// Those of earlier templates that are not yet told to stop.
    pub fn old_pods<'a>(&'a self, workload: &'a Value) -> impl Iterator<Item = &'a Value> {
        self.pods_of(workload)
            .filter(|pod| !is_terminating(pod) && !is_new(pod, workload))
    }

    pub fn has_stopping_pod(&self, workload: &Value) -> bool {
        self.pods_of(workload).any(is_terminating)
    }

    /// One that has failed for good, or else the newest.
    fn unready_pod<'a>(&'a self, workload: &'a Value) -> Option<&'a Value> {
        let is_lost = |pod: &Value| Culprit::all(pod).any(|it| has_failed(pod, it.name()));
        self.new_pods(workload)
            .filter(|pod| is_lost(pod) || !is_ready(pod) && !is_complete(pod))
            .max_by_key(|pod| (is_lost(pod), text(&pod["metadata"]["creationTimestamp"])))
    }

    pub fn of_pod(&self, pod: &Value) -> State {
        if let Some(message) = condition(pod, "PodScheduled", "False") {
            return State::Waiting(format!("waiting for a node: {message}"));
        }
        let Some(container) = Culprit::in_pod(pod) else {
            return self.waiting("starting", pod);
        };
        let waiting = &container.status["state"]["waiting"];
        let reason = text(&waiting["reason"]);
        if !matches!(
            reason,
            "" | "ContainerCreating" | "PodInitializing" | "CrashLoopBackOff"
        ) {
            return State::Stuck(format!("{reason}: {}", text(&waiting["message"])));
        }
        if let Some(exit) = container.last_exit().filter(|_| !container.is_running()) {
            let words = container.exit_words(exit);
            let hook = self
                .warnings_about(pod)
                .find(|it| it["reason"] == "FailedPostStartHook");
            return if let Some(event) = hook {
                State::Failed(text(&event["message"]).trim().to_owned())
            } else if container.is_step() || has_failed(pod, container.name()) && !is_over(pod) {
                State::Failed(words)
            } else if number(&container.status["restartCount"]) < RESTARTS_MAX {
                State::Waiting(words)
            } else {
                State::Stuck(words)
            };
        }
        if !container.is_running() {
            self.waiting("pulling its image, or starting", pod)
        } else if container.awaits_others() {
            let awaited = self.awaited_by(container.spec()).join(", ");
            State::Waiting(format!("waiting for {awaited} (depends_on)"))
        } else if container.fills_volumes() {
            State::Waiting("filling its volumes".to_owned())
        } else if container.is_step() {
            State::Waiting(format!("running {}", container.name()))
        } else if let Some(port) = container.port() {
            State::Waiting(format!("waiting for an answer on port {port}"))
        } else {
            self.waiting("waiting for its health check", pod)
        }
    }

    /// Whether a pod of the workload waits for this service.
    pub fn awaits(&self, workload: &Value, service: &str) -> bool {
        let waiting = self.culprit(workload).filter(|it| it.awaits_others());
        waiting.is_some_and(|it| self.awaited_by(it.spec()).contains(&service))
    }

    /// The services behind the names on the container's command line.
    fn awaited_by<'a>(&'a self, container: &'a Value) -> Vec<&'a str> {
        let hosts = items(&container["command"])
            .skip(2)
            .filter_map(|host| text(host).split('.').next());
        let service_of = |host| {
            self.objects
                .iter()
                .find(|object| name(object) == host)
                .map_or(host, service)
        };
        hosts.map(service_of).collect()
    }

    /// Adds the newest warning about the object.
    fn waiting(&self, words: &str, object: &Value) -> State {
        State::Waiting(match self.newest_warning(object) {
            Some(message) => format!("{words}: {message}"),
            None => words.to_owned(),
        })
    }

    /// The scheduler's are outdated once a pod has a node.
    pub fn newest_warning<'a>(&'a self, object: &'a Value) -> Option<&'a str> {
        let relevant = self
            .warnings_about(object)
            .filter(|it| it["reason"] != "FailedScheduling");
        let newest = relevant.max_by_key(|event| text(&event["lastTimestamp"]))?;
        Some(text(&newest["message"]).trim().trim_end_matches(':'))
    }

    /// How often there has been a warning about the object with this reason.
    pub fn count(&self, object: &Value, reason: &str) -> i64 {
        let events = self
            .warnings_about(object)
            .filter(|it| it["reason"] == reason);
        events.map(|event| number(&event["count"]).max(1)).sum()
    }

    fn warnings_about<'a>(&'a self, object: &'a Value) -> impl Iterator<Item = &'a Value> {
        let uid = &object["metadata"]["uid"];
        self.warnings
            .iter()
            .filter(move |event| event["involvedObject"]["uid"] == *uid)
    }
}

/// A pod in a form that this release cannot read is an empty one.
pub fn typed(pod: &Value) -> Pod {
    Pod::deserialize(pod).unwrap_or_default()
}

pub fn is_ready(pod: &Value) -> bool {
    condition(pod, "Ready", "True").is_some()
}

/// Whether none of the pod's containers will run again.
pub fn is_over(pod: &Value) -> bool {
    matches!(text(&pod["status"]["phase"]), "Succeeded" | "Failed")
}

/// A restart changes only an annotation.
fn is_new(pod: &Value, workload: &Value) -> bool {
    let (own, wanted) = (&pod["metadata"], &template(workload)["metadata"]);
    own["labels"][REVISION_LABEL] == wanted["labels"][REVISION_LABEL]
        && entries(&wanted["annotations"]).all(|(key, value)| own["annotations"][key] == *value)
}

#[cfg(test)]
mod tests {
    use kagero_resource::cache::endings::{CONDITION, ENDED, RESTART};
    use serde_json::json;

    use super::*;
    use crate::init_words::WAIT_SUBCOMMAND;

    fn state(status: Value, pods: Vec<Value>) -> State {
        let web = json!({"kind": "Deployment", "metadata": {"name": "web", "generation": 2}, "spec": {"replicas": 1, "template": {}}, "status": status});
        let warnings = vec![json!({"involvedObject": {"uid": "pod"}, "message": "probe failed\n"})];
        Snapshot {
            objects: vec![web.clone()],
            pods,
            warnings,
        }
        .state_of(&web)
        .unwrap()
    }

    #[test]
    fn a_ready_pod_of_the_old_version_does_not_count() {
        let is_ready = |generation: u8, pods: u8| {
            let status =
                json!({"observedGeneration": generation, "replicas": pods, "updatedReplicas": 1});
            let pod = json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}});
            state(status, vec![pod]) == State::Ready
        };
        assert_eq!(
            [is_ready(1, 1), is_ready(2, 2), is_ready(2, 1)],
            [false, false, true]
        );
    }

    #[test]
    fn no_command_waits_for_a_move() {
        let mark = Move {
            uid: "old".to_owned(),
            since: "2026-01-01T00:00:00Z".parse().unwrap(),
            phase: MovePhase::Running,
        };
        let mut old = mark.patch();
        old["status"] = json!({"conditions": [{"type": "Ready", "status": "True"}]});
        for (id, is_ready) in [(mark.id(), true), ("other".to_owned(), false)] {
            let new = json!({"metadata": {"annotations": {CREATED_FOR_MOVE: id}}});
            let status = json!({"observedGeneration": 2, "replicas": 2, "updatedReplicas": 2});
            let state = state(status, vec![old.clone(), new]);
            assert_eq!(state == State::Ready, is_ready, "{state}");
        }
    }

    #[test]
    fn an_ended_service_is_complete_or_failed_by_its_code() {
        let failed = |code: i64| State::Failed(format!("exited with code {code} ()"));
        for (rule, code, phase, expected) in [
            ("web=no", 0, "Running", State::Complete),
            ("web=no", 3, "Running", failed(3)),
            ("web=no,serves", 0, "Running", failed(0)),
            ("web=no", 137, "Failed", State::Waiting("starting".into())),
        ] {
            let pod = json!({
                "metadata": {"annotations": {RESTART: rule}},
                "spec": {"containers": [{"name": "web"}]},
                "status": {
                    "phase": phase,
                    "conditions": [{"type": CONDITION, "reason": ENDED, "message": "web"}],
                    "containerStatuses": [{"name": "web", "state": {"terminated": {"exitCode": code}}}],
                },
            });
            let status = json!({"observedGeneration": 2, "replicas": 1, "updatedReplicas": 1});
            assert_eq!(state(status, vec![pod]), expected);
        }
    }

    #[test]
    fn a_pod_says_why_it_is_not_ready() {
        let main = |container| json!({"containerStatuses": [container]});
        let crashed = |restarts: i64| {
            main(json!({
                "restartCount": restarts,
                "state": {"waiting": {"reason": "CrashLoopBackOff"}},
                "lastState": {"terminated": {"exitCode": 137, "reason": "OOMKilled"}},
            }))
        };
        for (status, expected) in [
            (
                crashed(1),
                State::Waiting("exited with code 137 (OOMKilled)".into()),
            ),
            (
                crashed(RESTARTS_MAX),
                State::Stuck("exited with code 137 (OOMKilled)".into()),
            ),
            (
                main(json!({"state": {"waiting": {"reason": "ErrImagePull", "message": "404"}}})),
                State::Stuck("ErrImagePull: 404".into()),
            ),
            (
                main(json!({"state": {"running": {}}})),
                State::Waiting("waiting for its health check: probe failed".into()),
            ),
            (
                json!({"initContainerStatuses": [{"name": "wait", "state": {"running": {}}}]}),
                State::Waiting("waiting for db (depends_on)".into()),
            ),
            (
                json!({"conditions": [{"type": "PodScheduled", "status": "False", "message": "full"}]}),
                State::Waiting("waiting for a node: full".into()),
            ),
        ] {
            let init =
                json!({"name": "wait", "command": ["./kagero", WAIT_SUBCOMMAND, "db.shop.svc."]});
            let pod = json!({"metadata": {"uid": "pod"}, "spec": {"initContainers": [init]}, "status": status});
            assert_eq!(state(Value::Null, vec![pod]), expected);
        }
    }
}
