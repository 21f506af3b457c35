//! Writes an Event when a pod's container starts, stops, fails or waits, as Kubernetes' kubelet does.
//!
//! The Events are derived from committed changes of the pods' statuses, so nodes need not send Events themselves. This
//! module is not a [`Controller`](super::Controller), because an Event is about a transition, and a reconciler sees
//! only states. If the cluster has no leader when a change is applied, the change causes no Event. The Events `Pulled`
//! and `Created` are never written, because a pod's status does not show these steps.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{
    ContainerState, ContainerStateTerminated, ContainerStateWaiting, ContainerStatus,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use kagero_records::image_facts::ImageFacts;
use kagero_resource::Request;
use kagero_store::{self as store, Record};
use rand::RngCore;
use serde::{Deserialize, Deserializer};

use super::{EventSource, Level, event};

const POD_KEY_PREFIX: &str = "pods/";
/// The component that writes these Events in Kubernetes.
const COMPONENT: &str = "kubelet";
/// The maximum number of Events about one change of a pod. `event_filter.rs` would drop any further Events. A limit is
/// needed, because one status can be the reason for 4,000 Events.
const EVENTS_PER_CHANGE_MAX: usize = 25;
/// Further changes of one batch are ignored after this many Events. It equals the burst that `event_filter.rs` allows
/// for all objects together.
const EVENTS_PER_BATCH_MAX: usize = 2_000;

/// The fields of a Pod that are needed here; the rest is not decoded.
#[derive(Deserialize)]
struct Pod {
    #[serde(deserialize_with = "needed_metadata")]
    metadata: ObjectMeta,
    #[serde(default)]
    status: Status,
}

/// Decodes only the metadata that Events need. Decoding must be fast, because a pod may
/// have 50,000 annotations.
fn needed_metadata<'de, D: Deserializer<'de>>(deserializer: D) -> Result<ObjectMeta, D::Error> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct NeededMetadata {
        name: Option<String>,
        namespace: Option<String>,
        uid: Option<String>,
        deletion_timestamp: Option<Time>,
    }
    let needed = NeededMetadata::deserialize(deserializer)?;
    Ok(ObjectMeta {
        name: needed.name,
        namespace: needed.namespace,
        uid: needed.uid,
        deletion_timestamp: needed.deletion_timestamp,
        ..ObjectMeta::default()
    })
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Status {
    init_container_statuses: Vec<ContainerStatus>,
    container_statuses: Vec<ContainerStatus>,
}

impl Pod {
    /// Returns `None` if the record cannot be parsed. Other code reports that error.
    fn read(record: &Record) -> Option<Self> {
        let mut pod: Self = serde_json::from_slice(&record.value).ok()?;
        pod.metadata.resource_version = Some(record.mod_revision.to_string());
        Some(pod)
    }

    fn containers(&self) -> impl Iterator<Item = &ContainerStatus> {
        let init = self.status.init_container_statuses.iter();
        init.chain(&self.status.container_statuses)
    }
}

/// Level, reason and message of an Event.
type EventContent = (Level, &'static str, String);

/// Returns the requests that create Events about these changes. Changes of objects other than pods are ignored.
pub fn pod_events(
    changes: &[store::Event],
    now: Timestamp,
    entropy: &mut dyn RngCore,
) -> Vec<Request> {
    let may_have_containers = |record: &&Record| {
        str::from_utf8(&record.value).is_ok_and(|json| json.contains("ontainerStatuses"))
    };
    let mut requests = Vec::new();
    for change in changes.iter().filter(|c| c.key.starts_with(POD_KEY_PREFIX)) {
        if requests.len() >= EVENTS_PER_BATCH_MAX {
            break;
        }
        let Some(pod) = change
            .current
            .as_ref()
            .filter(may_have_containers)
            .and_then(Pod::read)
        else {
            continue;
        };
        let before = change.previous.as_ref().and_then(Pod::read);
        let source = EventSource::core(COMPONENT, "Pod", &pod.metadata);
        for (level, reason, message) in transition_events(before.as_ref(), &pod) {
            requests.push(event(source, level, reason, &message, now, entropy));
        }
    }
    requests
}

fn transition_events(before: Option<&Pod>, pod: &Pod) -> Vec<EventContent> {
    let mut contents = Vec::new();
    let is_terminating = |pod: &Pod| pod.metadata.deletion_timestamp.is_some();
    let is_newly_terminating = is_terminating(pod) && !before.is_some_and(is_terminating);
    let previous = before.into_iter().flat_map(Pod::containers);
    // Use a map for fast lookups, because a client may write a status with any number of containers.
    let previous: BTreeMap<&str, _> = previous.map(|c| (c.name.as_str(), c)).collect();
    for container in pod.containers() {
        let previous = previous.get(container.name.as_str()).copied();
        contents.extend(started_event(previous, container));
        contents.extend(failed_start_event(previous, container));
        contents.extend(waiting_event(previous, container, &pod.metadata));
        if is_newly_terminating && is_running(container) {
            let message = format!("Stopping container {}", container.name);
            contents.push((Level::Normal, "Killing", message));
        }
        if contents.len() >= EVENTS_PER_CHANGE_MAX {
            contents.truncate(EVENTS_PER_CHANGE_MAX);
            break;
        }
    }
    contents
}

fn state(container: &ContainerStatus) -> Option<&ContainerState> {
    container.state.as_ref()
}

fn is_running(container: &ContainerStatus) -> bool {
    state(container).is_some_and(|state| state.running.is_some())
}

fn started_event(
    previous: Option<&ContainerStatus>,
    container: &ContainerStatus,
) -> Option<EventContent> {
    // Compare container ids, not states: a container may start and end between two status reports.
    let id_of = |c: &ContainerStatus| c.container_id.clone();
    let id = id_of(container)?;
    let is_same_instance = previous.and_then(id_of) == Some(id);
    let message = || format!("Started container {}", container.name);
    (!is_same_instance).then(|| (Level::Normal, "Started", message()))
}

/// The container's most recent terminated state, if that state says that the container could not be started.
fn last_start_error(container: &ContainerStatus) -> Option<&ContainerStateTerminated> {
    let states = [container.state.as_ref(), container.last_state.as_ref()];
    let mut states = states.into_iter().flatten();
    let terminated = states.find_map(|state| state.terminated.as_ref())?;
    (terminated.reason.as_deref() == Some("StartError")).then_some(terminated)
}

fn failed_start_event(
    previous: Option<&ContainerStatus>,
    container: &ContainerStatus,
) -> Option<EventContent> {
    let terminated = last_start_error(container)?;
    if previous.and_then(last_start_error) == Some(terminated) {
        return None;
    }
    let why = terminated.message.as_deref().unwrap_or_default();
    // That is the answer which the pod has asked for.
    if serde_json::from_str::<ImageFacts>(why).is_ok() {
        return None;
    }
    let message = format!("Error: failed to start container {}: {why}", container.name);
    Some((Level::Warning, "Failed", message))
}

fn waiting_event(
    previous: Option<&ContainerStatus>,
    container: &ContainerStatus,
    pod: &ObjectMeta,
) -> Option<EventContent> {
    let waiting = |c| state(c).and_then(|state: &ContainerState| state.waiting.as_ref());
    let current = waiting(container)?;
    if previous.and_then(waiting) == Some(current) {
        return None;
    }
    Some(match reason_of(current) {
        "CrashLoopBackOff" => {
            let text = |text: &Option<String>| text.clone().unwrap_or_default();
            let (name, namespace, uid) = (text(&pod.name), text(&pod.namespace), text(&pod.uid));
            let message = format!(
                "Back-off restarting failed container {} in pod {name}_{namespace}({uid})",
                container.name
            );
            (Level::Warning, "BackOff", message)
        }
        // The failing image may be that of an image volume, not the container's own. The node's message then names it.
        "ImagePullBackOff" => {
            let reported = current.message.as_deref().unwrap_or_default();
            let reported = reported.split(": ").next().unwrap_or_default();
            let message = if reported.starts_with("Back-off pulling image") {
                reported.to_owned()
            } else {
                format!("Back-off pulling image {:?}", container.image)
            };
            (Level::Normal, "BackOff", message)
        }
        "ErrImagePull" => {
            let (image, why) = (&container.image, current.message.as_deref()?);
            let message = if why.starts_with("Failed to pull image") {
                why.to_owned()
            } else {
                format!("Failed to pull image {image:?}: {why}")
            };
            (Level::Warning, "Failed", message)
        }
        // A pod that must never run on two machines at once, such as a StatefulSet's, needs a lease from the leader.
        // Waiting for the lease before the first start is normal. If the container has run before, the node has lost
        // the lease, and the next arm reports a warning.
        "WaitingForLease" if container.container_id.is_none() => {
            (Level::Normal, "WaitingForLease", current.message.clone()?)
        }
        "WaitingForVolume" => (Level::Normal, "WaitingForVolume", current.message.clone()?),
        "FailedMount" => (Level::Warning, "FailedMount", current.message.clone()?),
        // For any other reason, waiting is an error only if there is a message.
        _ => {
            let message = format!("Error: {}", current.message.as_deref()?);
            (Level::Warning, "Failed", message)
        }
    })
}

fn reason_of(waiting: &ContainerStateWaiting) -> &str {
    waiting.reason.as_deref().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use kagero_resource::Verb;
    use rand::SeedableRng;
    use rand::rngs::StdRng;
    use serde_json::{Value, json};

    use super::*;

    fn record(pod: &Value) -> Record {
        Record {
            create_revision: 1,
            mod_revision: 7,
            version: 1,
            value: Bytes::from(pod.to_string()),
        }
    }

    /// A pod whose container `c` has this status.
    fn pod(status: Value) -> Value {
        let mut container =
            json!({"name": "c", "image": "i:1", "imageID": "", "ready": false, "restartCount": 0});
        for (key, value) in status.as_object().unwrap() {
            container[key] = value.clone();
        }
        json!({
            "metadata": {"name": "p", "namespace": "default", "uid": "u"},
            "status": {"containerStatuses": [container]},
        })
    }

    fn waiting(reason: &str, message: Option<&str>) -> Value {
        json!({"state": {"waiting": {"reason": reason, "message": message}}})
    }

    fn running(id: &str) -> Value {
        json!({"state": {"running": {"startedAt": "2026-01-01T00:00:00Z"}}, "containerID": id})
    }

    fn events(before: Option<&Value>, after: &Value) -> Vec<Value> {
        let change = store::Event {
            revision: 7,
            key: "pods/default/p".into(),
            previous: before.map(record),
            current: Some(record(after)),
        };
        let mut entropy = StdRng::seed_from_u64(1);
        let now = "2026-01-01T00:00:00Z".parse().unwrap();
        let requests = pod_events(&[change], now, &mut entropy);
        let object = |request: Request| match request.verb {
            Verb::Create(object) => object,
            other => panic!("{other:?}"),
        };
        requests.into_iter().map(object).collect()
    }

    fn event_texts(before: Option<&Value>, after: &Value) -> Vec<String> {
        let text = |event: Value| {
            let text = |name: &str| event[name].as_str().unwrap().to_owned();
            format!("{} {}: {}", text("type"), text("reason"), text("message"))
        };
        events(before, after).into_iter().map(text).collect()
    }

    #[test]
    fn a_start_is_reported_once_per_container_id() {
        let (first, second) = (pod(running("r://a")), pod(running("r://b")));
        let started = ["Normal Started: Started container c"];
        assert_eq!(event_texts(Some(&pod(json!({}))), &first), started);
        assert!(event_texts(Some(&first), &first).is_empty());
        assert_eq!(event_texts(Some(&first), &second), started);
        let event = &events(None, &first)[0];
        assert_eq!(event["source"]["component"], "kubelet");
        assert_eq!(
            event["involvedObject"],
            json!({"apiVersion": "v1", "kind": "Pod", "name": "p", "namespace": "default", "uid": "u",
                "resourceVersion": "7"})
        );
    }

    #[test]
    fn a_stop_is_reported_when_the_pod_is_deleted() {
        let live = pod(running("r://a"));
        let mut terminating = live.clone();
        terminating["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:30Z");
        assert_eq!(
            event_texts(Some(&live), &terminating),
            ["Normal Killing: Stopping container c"]
        );
        assert!(event_texts(Some(&terminating), &terminating).is_empty());
    }

    #[test]
    fn only_a_new_container_error_causes_an_event() {
        let creating = pod(waiting("ContainerCreating", None));
        assert!(event_texts(None, &creating).is_empty());
        let cases = [
            (
                "ErrImagePull",
                "no such",
                "Warning Failed: Failed to pull image \"i:1\": no such",
            ),
            (
                "ImagePullBackOff",
                "later",
                "Normal BackOff: Back-off pulling image \"i:1\"",
            ),
            // In the next two cases, the image `v:1` belongs to an image volume, not to the container.
            (
                "ErrImagePull",
                "Failed to pull image \"v:1\": no such",
                "Warning Failed: Failed to pull image \"v:1\": no such",
            ),
            (
                "ImagePullBackOff",
                "Back-off pulling image \"v:1\": later",
                "Normal BackOff: Back-off pulling image \"v:1\"",
            ),
            (
                "CrashLoopBackOff",
                "later",
                "Warning BackOff: Back-off restarting failed container c in pod p_default(u)",
            ),
            (
                "CreateContainerConfigError",
                "no key a",
                "Warning Failed: Error: no key a",
            ),
            (
                "ContainerCreating",
                "no network",
                "Warning Failed: Error: no network",
            ),
        ];
        for (reason, message, expected) in cases {
            let current = pod(waiting(reason, Some(message)));
            assert_eq!(event_texts(Some(&creating), &current), [expected]);
            assert!(event_texts(Some(&current), &current).is_empty());
        }
    }

    #[test]
    fn waiting_for_a_lease_is_a_warning_only_after_the_container_has_run() {
        let mut status = waiting("WaitingForLease", Some("not yet"));
        assert_eq!(
            event_texts(None, &pod(status.clone())),
            ["Normal WaitingForLease: not yet"]
        );
        status["containerID"] = json!("r://a");
        assert_eq!(
            event_texts(Some(&pod(running("r://a"))), &pod(status)),
            ["Warning Failed: Error: not yet"]
        );
    }

    #[test]
    fn a_command_that_cannot_be_run_is_reported_at_every_attempt() {
        let start_error = |at: &str| json!({"exitCode": 128, "reason": "StartError", "message": "no such file", "finishedAt": at});
        let failed = |at: &str| pod(json!({"lastState": {"terminated": start_error(at)}}));
        let (first, second) = (
            failed("2026-01-01T00:00:00Z"),
            failed("2026-01-01T00:00:10Z"),
        );
        let expected = ["Warning Failed: Error: failed to start container c: no such file"];
        assert_eq!(event_texts(Some(&pod(json!({}))), &first), expected);
        assert!(event_texts(Some(&first), &first).is_empty());
        assert_eq!(event_texts(Some(&first), &second), expected);
    }

    #[test]
    fn a_status_with_very_many_containers_is_compared_quickly() {
        // Comparing every container with every other container would take minutes here.
        let mut large_pod = pod(running("r://a"));
        let first_container = large_pod["status"]["containerStatuses"][0].take();
        let container_with_number = |n: usize| {
            let mut container = first_container.clone();
            container["name"] = format!("c{n}").into();
            container
        };
        large_pod["status"]["containerStatuses"] = (0..20_000).map(container_with_number).collect();
        assert!(event_texts(Some(&large_pod), &large_pod).is_empty());
    }

    #[test]
    fn the_events_of_a_change_and_of_a_batch_are_limited() {
        let mut large_pod = pod(running("r://a"));
        let container = large_pod["status"]["containerStatuses"][0].take();
        large_pod["status"]["containerStatuses"] = vec![container; 30].into();
        assert_eq!(events(None, &large_pod).len(), EVENTS_PER_CHANGE_MAX);
        let change = store::Event {
            revision: 7,
            key: "pods/default/p".into(),
            previous: None,
            current: Some(record(&large_pod)),
        };
        let mut entropy = StdRng::seed_from_u64(1);
        let requests = pod_events(&vec![change; 100], Timestamp::UNIX_EPOCH, &mut entropy);
        assert_eq!(requests.len(), EVENTS_PER_BATCH_MAX);
    }

    #[test]
    fn deleted_pods_and_other_kinds_are_ignored() {
        let change = |key: &str, current: Option<&Value>| store::Event {
            revision: 7,
            key: key.into(),
            previous: None,
            current: current.map(record),
        };
        let running_pod = pod(running("r://a"));
        let changes = [
            change("nodes//p", Some(&running_pod)),
            change("pods/default/p", None),
        ];
        let mut entropy = StdRng::seed_from_u64(1);
        assert!(pod_events(&changes, Timestamp::UNIX_EPOCH, &mut entropy).is_empty());
    }

    #[test]
    fn annotations_are_not_decoded() {
        let mut stored = pod(running("a"));
        stored["metadata"]["annotations"] = json!({"a": "b"});
        let metadata = Pod::read(&record(&stored)).unwrap().metadata;
        assert_eq!(metadata.annotations, None);
        assert_eq!(metadata.uid.as_deref(), Some("u"));
    }
}
