//! *Last words*: the end of a failed container's log, which the leader keeps in the state so that it outlives the machine.
//!
//! A pod's status names each run that may have any, so the leader and the API compute the same key from it.

mod tail;

use jiff::Timestamp;
use kagero_resource::cache::last_words::WordsKey;
use serde::Deserialize;
pub use tail::{TAIL_BYTES_MAX, TAIL_LINES_MAX, Tail, TailQuery};

/// The parts of a pod that tell how its containers have ended.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct PodEnds {
    metadata: Metadata,
    spec: Spec,
    status: Status,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    namespace: String,
    name: String,
    uid: String,
    deletion_timestamp: Option<Timestamp>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    node_name: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Status {
    phase: Option<String>,
    init_container_statuses: Option<Vec<Container>>,
    container_statuses: Option<Vec<Container>>,
    ephemeral_container_statuses: Option<Vec<Container>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Container {
    name: String,
    #[serde(rename = "containerID")]
    id: Option<String>,
    state: Option<State>,
    last_state: Option<State>,
}

#[derive(Debug, Deserialize)]
struct State {
    terminated: Option<End>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct End {
    /// `None` if the container never existed, so that it has no log.
    #[serde(rename = "containerID")]
    id: Option<String>,
    exit_code: i32,
    reason: Option<String>,
    finished_at: Option<Timestamp>,
}

/// A run of a container that has ended with another code than 0, or for lack of memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedRun {
    /// The store key of its last words.
    pub key: String,
    /// The container's name.
    pub container: String,
    /// When it ended, by its node's clock.
    pub ended_at: Timestamp,
    /// Whether the container has started again, so that its node gives this log only as the previous one.
    pub has_successor: bool,
    /// Whether the status shows it as `lastState`.
    is_last_state: bool,
}

impl PodEnds {
    /// The pod's UID.
    pub fn uid(&self) -> &str {
        &self.metadata.uid
    }

    /// The pod's node, unless its failures are no news: a container that is stopped, because its pod is deleted or has
    /// succeeded, often ends with the code of the signal.
    pub fn node_to_ask(&self) -> Option<&str> {
        let is_stopped = self.metadata.deletion_timestamp.is_some()
            || self.status.phase.as_deref() == Some("Succeeded");
        self.spec.node_name.as_deref().filter(|_| !is_stopped)
    }

    /// At most two for each container, the newer one first.
    pub fn failed_runs(&self) -> impl Iterator<Item = FailedRun> {
        let lists = [
            &self.status.init_container_statuses,
            &self.status.container_statuses,
            &self.status.ephemeral_container_statuses,
        ];
        let containers = lists.into_iter().flatten().flatten();
        containers.flat_map(move |container| {
            let runs = [false, true].map(|is_last_state| self.failed_run(container, is_last_state));
            runs.into_iter().flatten()
        })
    }

    /// The run that `kubectl logs` means, if it has failed. While a container waits for its next start, that is the same
    /// with and without `previous`.
    pub fn failed_run_of(&self, container: &str, previous: bool) -> Option<FailedRun> {
        self.failed_runs().find(|run| {
            let is_meant = if previous {
                run.is_last_state
            } else {
                !run.has_successor
            };
            run.container == container && is_meant
        })
    }

    fn failed_run(&self, container: &Container, is_last_state: bool) -> Option<FailedRun> {
        let state = if is_last_state {
            &container.last_state
        } else {
            &container.state
        };
        let end = state.as_ref()?.terminated.as_ref()?;
        let has_failed = end.exit_code != 0 || end.reason.as_deref() == Some("OOMKilled");
        let (id, ended_at) = (end.id.as_ref().filter(|_| has_failed)?, end.finished_at?);
        let key = WordsKey {
            namespace: &self.metadata.namespace,
            pod: &self.metadata.name,
            uid: &self.metadata.uid,
            ended_at,
            run: kagero_store::checksum(format!("{} {id}", container.name).as_bytes()),
        };
        Some(FailedRun {
            key: key.to_string(),
            container: container.name.clone(),
            ended_at,
            has_successor: container.id.as_ref().is_some_and(|newest| newest != id),
            is_last_state,
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn end(id: &str, code: i32, reason: &str) -> Value {
        json!({"terminated": {"containerID": id, "exitCode": code, "reason": reason, "finishedAt": "2027-01-01T00:00:00Z"}})
    }

    /// The keys that `kubectl logs` and `kubectl logs --previous` mean.
    fn keys(id: Option<&str>, state: &Value, last_state: &Value) -> [Option<String>; 2] {
        let container =
            json!({"name": "c", "containerID": id, "state": state, "lastState": last_state});
        let pod =
            PodEnds::deserialize(json!({"status": {"containerStatuses": [container]}})).unwrap();
        assert_eq!(pod.failed_run_of("other", false), None);
        [false, true].map(|previous| Some(pod.failed_run_of("c", previous)?.key))
    }

    #[test]
    fn a_run_keeps_its_key_while_the_container_starts_again() {
        let (failed, none) = (end("1", 3, "Error"), json!({}));
        let [first, previous] = keys(Some("1"), &failed, &none);
        assert!(first.is_some() && previous.is_none());
        for id in [Some("1"), None] {
            assert_eq!(
                keys(id, &json!({"waiting": {}}), &failed),
                [first.clone(), first.clone()]
            );
        }
        for state in [json!({"running": {}}), end("2", 0, "Completed")] {
            assert_eq!(keys(Some("2"), &state, &failed), [None, first.clone()]);
        }
        let [second, previous] = keys(Some("2"), &end("2", 0, "OOMKilled"), &failed);
        assert!(second.is_some() && second != first && previous == first);
    }
}
