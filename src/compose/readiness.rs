//! Reads from the objects of a namespace whether a service is ready, and if not, why.

use std::fmt;

use kagero_resource::cache::ports::PORTS_ASSIGNED;
use serde_json::Value;

use crate::init_words::{FILL_SUBCOMMAND, WAIT_SUBCOMMAND};
use crate::json::{
    condition, is_terminating, is_workload, items, key, kind, name, number, service, text,
};
use crate::translate::REVISION_LABEL;

/// Many programs exit until their database answers. With the nodes' back-off, these restarts take over a minute.
const RESTARTS_MAX: i64 = 4;

#[derive(Clone, Debug, PartialEq)]
pub enum State {
    Ready,
    /// A Job has succeeded.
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
    /// `None` if there is nothing to wait for in such an object.
    pub fn state_of(&self, wanted: &Value) -> Option<State> {
        if !is_workload(wanted) && wanted["spec"]["type"] != "LoadBalancer" {
            return None;
        }
        Some(match self.find(wanted) {
            None => State::Stuck(format!("its {} has been deleted", kind(wanted))),
            Some(workload) if is_workload(workload) => self.of_workload(workload),
            Some(balancer) => self.of_load_balancer(balancer),
        })
    }

    /// The pod, and the name of its container, whose log may say why the workload is not ready.
    pub fn failed_container(&self, wanted: &Value) -> Option<(&Value, &str)> {
        let workload = self.find(wanted).filter(|object| {
            is_workload(object) && condition(object, "Complete", "True").is_none()
        })?;
        let pod = self.unready_pod(workload)?;
        let container = unready_container(pod).filter(|container| {
            last_exit(container).is_some_and(|exit| text(&exit["message"]).is_empty())
        })?;
        Some((pod, text(&container["name"])))
    }

    fn find(&self, wanted: &Value) -> Option<&Value> {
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
        let status = &workload["status"];
        let all_are = |wanted: &Value, counts: &[&str]| {
            number(&status["observedGeneration"]) >= number(&workload["metadata"]["generation"])
                && counts
                    .iter()
                    .all(|count| number(&status[count]) == number(wanted))
        };
        let is_ready = match kind(workload) {
            "Job" => number(&status["ready"]) > 0,
            "DaemonSet" => all_are(
                &status["desiredNumberScheduled"],
                &["updatedNumberScheduled", "numberAvailable"],
            ),
            _ => all_are(
                &workload["spec"]["replicas"],
                &["replicas", "updatedReplicas", "availableReplicas"],
            ),
        };
        let of_pod = self.unready_pod(workload).map(|pod| self.of_pod(pod));
        if condition(workload, "Complete", "True").is_some() {
            State::Complete
        } else if let Some(message) = condition(workload, "Failed", "True") {
            State::Failed(of_pod.map_or(message.to_owned(), |state| state.to_string()))
        } else if is_ready {
            State::Ready
        } else if let Some(message) = condition(workload, "ReplicaFailure", "True") {
            State::Stuck(message.to_owned())
        } else if let Some(state) = of_pod {
            state
        } else if self.pods_of(workload).any(is_terminating) {
            State::Waiting("waiting for its old pod to stop".to_owned())
        } else {
            self.waiting("starting", workload)
        }
    }

    fn pods_of<'a>(&'a self, workload: &'a Value) -> impl Iterator<Item = &'a Value> {
        self.pods.iter().filter(move |pod| match kind(workload) {
            "Deployment" => service(pod) == service(workload),
            _ => pod["metadata"]["ownerReferences"][0]["uid"] == workload["metadata"]["uid"],
        })
    }

    /// The newest one of this revision. Those of another may have the fault that this `up` mends.
    fn unready_pod<'a>(&'a self, workload: &'a Value) -> Option<&'a Value> {
        let revision = &workload["spec"]["template"]["metadata"]["labels"][REVISION_LABEL];
        self.pods_of(workload)
            .filter(|pod| pod["metadata"]["labels"][REVISION_LABEL] == *revision)
            .filter(|pod| !is_terminating(pod) && condition(pod, "Ready", "True").is_none())
            .max_by_key(|pod| text(&pod["metadata"]["creationTimestamp"]))
    }

    pub fn of_pod(&self, pod: &Value) -> State {
        if let Some(message) = condition(pod, "PodScheduled", "False") {
            return State::Waiting(format!("waiting for a node: {message}"));
        }
        let Some(container) = unready_container(pod) else {
            return self.waiting("starting", pod);
        };
        let waiting = &container["state"]["waiting"];
        let reason = text(&waiting["reason"]);
        if !matches!(
            reason,
            "" | "ContainerCreating" | "PodInitializing" | "CrashLoopBackOff"
        ) {
            return State::Stuck(format!("{reason}: {}", text(&waiting["message"])));
        }
        if let Some(exit) = last_exit(container) {
            let cause = format!("{} {}", text(&exit["reason"]), text(&exit["message"]));
            let words = format!("exited with code {} ({})", exit["exitCode"], cause.trim());
            return if number(&container["restartCount"]) < RESTARTS_MAX {
                State::Waiting(words)
            } else {
                State::Stuck(words)
            };
        }
        if container["state"]["running"].is_null() {
            return self.waiting("pulling its image, or starting", pod);
        }
        match items(&pod["spec"]["initContainers"]).find(|init| init["name"] == container["name"]) {
            Some(init) if init["command"][1] == WAIT_SUBCOMMAND => State::Waiting(format!(
                "waiting for {} (depends_on)",
                self.awaited_by(init)
            )),
            Some(init) if init["command"][1] == FILL_SUBCOMMAND => {
                State::Waiting("filling its volumes".to_owned())
            }
            _ => self.waiting("waiting for its health check", pod),
        }
    }

    /// The services behind the names on the container's command line.
    fn awaited_by(&self, container: &Value) -> String {
        let hosts = items(&container["command"])
            .skip(2)
            .filter_map(|host| text(host).split('.').next());
        let service_of = |host| {
            self.objects
                .iter()
                .find(|object| name(object) == host)
                .map_or(host, service)
        };
        hosts.map(service_of).collect::<Vec<_>>().join(", ")
    }

    /// Adds the newest warning about the object. The scheduler's are outdated once a pod has a node.
    fn waiting(&self, words: &str, object: &Value) -> State {
        let is_relevant = |event: &&Value| {
            event["involvedObject"]["uid"] == object["metadata"]["uid"]
                && event["reason"] != "FailedScheduling"
        };
        let newest = self
            .warnings
            .iter()
            .filter(is_relevant)
            .max_by_key(|event| text(&event["lastTimestamp"]));
        State::Waiting(match newest {
            Some(event) => format!("{words}: {}", text(&event["message"]).trim()),
            None => words.to_owned(),
        })
    }
}

/// The status of the first container that holds the pod up.
fn unready_container(pod: &Value) -> Option<&Value> {
    let status = &pod["status"];
    let init = items(&status["initContainerStatuses"])
        .find(|it| it["state"]["terminated"]["exitCode"] != 0 && it["ready"] != true);
    init.or_else(|| {
        items(&status["containerStatuses"]).find(|container| container["ready"] != true)
    })
}

/// How the container ended, unless it runs again.
fn last_exit(container: &Value) -> Option<&Value> {
    let exits = ["state", "lastState"].map(|state| &container[state]["terminated"]);
    exits
        .into_iter()
        .find(|exit| exit.is_object() && container["state"]["running"].is_null())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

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
            let status = json!({"observedGeneration": generation, "replicas": pods, "updatedReplicas": 1, "availableReplicas": 1});
            state(status, Vec::new()) == State::Ready
        };
        assert_eq!(
            [is_ready(1, 1), is_ready(2, 2), is_ready(2, 1)],
            [false, false, true]
        );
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
