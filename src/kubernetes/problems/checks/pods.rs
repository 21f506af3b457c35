//! Counts the pods of each controller, and finds out why some do not work. Only those few pods are decoded.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus, Node, Pod};
use kagero_records::problems::{Object, Reason};
use kagero_resource::cache::pods::{condition, node_name};
use kagero_resource::cache::shutdown::last_shutdown;
use kagero_resource::cache::sleep::ASLEEP;
use kagero_resource::cache::storage::claims_of;
use kagero_resource::cache::{PodSummary, controller_of, endings};
use kagero_resource::{Cache, ObjectKey};

use super::machines::SHUTDOWN_LEAD;
use super::{devices, drivers, placing};
use crate::evidence::last_warning;
use crate::finding::{Finding, Findings, minutes, object_of, time_of};
use crate::words::{count, kubectl};

/// So many pods of one controller are looked at.
const SAMPLES_MAX: usize = 3;
/// A container that keeps crashing counts until it has run this long: the longest pause between two of its starts.
const CRASH_MEMORY: SignedDuration = minutes(5);
/// systemd forces a shutdown after so long.
const SHUTDOWN_TIME_MAX: SignedDuration = minutes(30);
/// For what does not fix itself. A wrong order of two `kubectl apply` is over sooner.
const SHORT_PATIENCE: SignedDuration = SignedDuration::from_secs(20);
/// For a pod that may be pulling a large image, or starting slowly.
pub(super) const START_PATIENCE: SignedDuration = minutes(5);
/// The pods that leave a machine at its shutdown get their replacements within this time of it.
const REPLACEMENT_TIME: SignedDuration = minutes(1);

/// The pods of one controller.
#[derive(Default)]
pub(super) struct Tally<'a> {
    /// Those that have not ended, and are not being deleted.
    pub active: usize,
    /// Also those whose containers have done their work.
    pub ready: usize,
    /// The first ready one, and its machine.
    pub first_ready: Option<(&'a ObjectKey, &'a str)>,
    /// Whether another machine has a ready one too.
    pub is_spread: bool,
    /// The active ones on machines that are away.
    pub stranded: usize,
    /// The finding about one such machine.
    pub node_away: Option<String>,
    /// Some others that are not ready, or keep crashing.
    pub troubled: Vec<&'a ObjectKey>,
    /// One that has failed.
    pub failed: Option<&'a ObjectKey>,
    /// One with claims that has ended or is being deleted. A drain may hold it.
    pub ending: Option<&'a ObjectKey>,
}

/// The namespace, kind and name of a controller.
pub(super) type Owner<'a> = (&'a str, &'a str, &'a str);

/// All pods, by what stands for them in the list.
pub(super) struct Census<'a>(pub BTreeMap<Owner<'a>, Tally<'a>>);

/// The workload that stands for a pod in the list, or else the pod itself.
pub(super) fn owner_of<'a>(cache: &'a Cache, key: &'a ObjectKey, pod: &'a PodSummary) -> Owner<'a> {
    let namespace = key.namespace.as_str();
    match pod.controlled_by() {
        Some(("ReplicaSet", name)) => {
            let set = cache.get::<ReplicaSet>(&ObjectKey::new(namespace, name));
            match set.and_then(|set| controller_of(&set.metadata)) {
                Some(owner) if owner.kind == "Deployment" => (namespace, "Deployment", &owner.name),
                _ => (namespace, "ReplicaSet", name),
            }
        }
        Some((kind @ ("StatefulSet" | "DaemonSet" | "Job" | "ReplicationController"), name)) => {
            (namespace, kind, name)
        }
        _ => (namespace, "Pod", &key.name),
    }
}

impl<'a> Census<'a> {
    pub(super) fn take(findings: &Findings<'a>) -> Self {
        let (cache, now) = (&findings.facts.cache, findings.facts.now);
        let away: BTreeMap<&str, String> = findings
            .by_id
            .values()
            .filter(|finding| finding.object.kind == "Node")
            .filter_map(|it| {
                Some((
                    it.object.name.as_str(),
                    findings.node_away(&it.object.name)?,
                ))
            })
            .collect();
        let stopping = findings.orderly_stops().map(|(id, node, _)| (node, id));
        let stopping: BTreeMap<_, _> = stopping.collect();
        let mut tallies: BTreeMap<Owner<'a>, Tally<'a>> = BTreeMap::new();
        let mut previous = None;
        let mut current: Option<(Owner<'a>, Tally<'a>)> = None;
        for (key, pod) in cache.pod_summaries_after(None) {
            // The pods of one controller are mostly neighbours.
            let controller = pod.controlled_by().map(|it| (&key.namespace, it));
            let owner = match previous {
                Some((same, owner @ (_, kind, _))) if Some(same) == controller && kind != "Pod" => {
                    owner
                }
                _ => owner_of(cache, key, pod),
            };
            previous = controller.map(|controller| (controller, owner));
            tallies.extend(current.take_if(|(same, _)| *same != owner));
            let (_, tally) =
                current.get_or_insert_with(|| (owner, tallies.remove(&owner).unwrap_or_default()));
            let node_away = pod.node_name().and_then(|node| away.get(node));
            if pod.phase() == "Failed" {
                tally.failed = Some(key);
            }
            let leaves = || stopping.get(pod.node_name().filter(|_| !pod.is_active())?);
            if let Some(id) = node_away.or_else(|| leaves().copied())
                && !matches!(pod.phase(), "Failed" | "Succeeded")
            {
                tally.node_away = Some(id.clone());
            }
            if !pod.is_active() {
                tally.ending = tally.ending.or(pod.has_claims().then_some(key));
                continue;
            }
            tally.active += 1;
            if node_away.is_some() {
                tally.stranded += 1;
                continue;
            }
            if pod.is_complete() {
                tally.ready += 1;
                continue;
            }
            tally.ready += usize::from(pod.is_ready());
            if let Some(node) = pod.node_name().filter(|_| pod.is_ready()) {
                tally.is_spread |= tally.first_ready.get_or_insert((key, node)).1 != node;
            }
            let is_troubled = !pod.is_ready() || keeps_crashing(cache, key, pod, now);
            if is_troubled && tally.troubled.len() < SAMPLES_MAX {
                tally.troubled.push(key);
            }
        }
        tallies.extend(current);
        Self(tallies)
    }

    pub(super) fn of(&self, object: &'a Object) -> Option<&Tally<'a>> {
        self.0
            .get(&(&*object.namespace, &*object.kind, &*object.name))
    }
}

fn keeps_crashing(cache: &Cache, key: &ObjectKey, pod: &PodSummary, now: Timestamp) -> bool {
    pod.crashed_again_at().is_some_and(|time| {
        now.duration_since(time) < CRASH_MEMORY
            && has_ended_at_a_shutdown(cache, key, pod, time) != Some(true)
    })
}

/// Whether the pod's last failures, the latest at `time`, have ended runs that were under way when its machine shut down.
/// Many programs exit with an error when they are told to stop.
fn has_ended_at_a_shutdown(
    cache: &Cache,
    key: &ObjectKey,
    pod: &PodSummary,
    time: Timestamp,
) -> Option<bool> {
    let due = last_shutdown(cache.get::<Node>(&ObjectKey::new("", pod.node_name()?))?)?;
    if !(-SHUTDOWN_LEAD..SHUTDOWN_TIME_MAX).contains(&time.duration_since(due)) {
        return Some(false);
    }
    let pod = cache.peek_pod(key)?;
    let mut failures = containers(&pod)
        .filter_map(last_exit)
        .filter(|exit| exit.exit_code != 0);
    let was_under_way = |exit: &ContainerStateTerminated| {
        time_of(exit.started_at.as_ref()).is_some_and(|it| it < due)
    };
    Some(failures.all(was_under_way))
}

fn last_exit(container: &ContainerStatus) -> Option<&ContainerStateTerminated> {
    let states = [&container.state, &container.last_state].into_iter();
    states.flatten().find_map(|state| state.terminated.as_ref())
}

/// Why these pods do not work, as a finding about `object`. The clearest cause wins.
pub(super) fn diagnose(
    findings: &Findings<'_>,
    object: &Object,
    pods: &[&ObjectKey],
) -> Option<Finding> {
    let cache = &findings.facts.cache;
    let found = pods.iter().filter_map(|key| {
        let diagnosis = Diagnosis {
            findings,
            object,
            key,
            pod: &*cache.peek_pod(key)?,
        };
        Some(diagnosis.finding())
    });
    found.min_by_key(|finding| (finding.reason, finding.since))
}

/// The finding about one of the pod's claims that has the topic of `reason`.
pub(super) fn of_claims(findings: &Findings<'_>, pod: &Pod, reason: Reason) -> Option<String> {
    let namespace = pod.metadata.namespace.as_deref()?;
    claims_of(pod).find_map(|used| {
        findings.find(
            &Object::new("PersistentVolumeClaim", namespace, &used.claim),
            reason,
        )
    })
}

/// How a container has ended.
pub(super) fn ending(container: &str, exit: &ContainerStateTerminated) -> String {
    match (exit.reason.as_deref(), exit.message.as_deref()) {
        (Some("OOMKilled"), _) => {
            format!("container {container} was killed, because it passed its memory limit")
        }
        (Some("StartError"), Some(message)) => {
            format!("container {container} cannot start: {message}")
        }
        _ => format!("container {container} exited with code {}", exit.exit_code),
    }
}

pub(super) fn containers(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    let lists = pod
        .status
        .iter()
        .flat_map(|it| [&it.init_container_statuses, &it.container_statuses]);
    lists.flatten().flatten()
}

struct Diagnosis<'a> {
    findings: &'a Findings<'a>,
    object: &'a Object,
    key: &'a ObjectKey,
    pod: &'a Pod,
}

impl Diagnosis<'_> {
    fn about(&self, reason: Reason, what: &str) -> Finding {
        let created = time_of(self.pod.metadata.creation_timestamp.as_ref());
        let unready = condition(self.pod, "Ready").filter(|ready| ready.status != "True");
        let since = unready.and_then(|ready| time_of(ready.last_transition_time.as_ref()));
        let finding = Finding::new(
            self.object.clone(),
            reason,
            format!("{} {what}", self.object),
        )
        .remedy(format!(
            "{} shows more",
            kubectl("describe", &object_of(self.pod))
        ))
        .since(since.or(created))
        .patience(SHORT_PATIENCE);
        Finding {
            pod: Some(self.key.name.clone()),
            ..finding
        }
    }

    fn finding(&self) -> Finding {
        let of_container = containers(self.pod)
            .filter(|it| !endings::completed(self.pod).any(|name| name == it.name))
            .find_map(|it| {
                self.end(it)
                    .or_else(|| self.crash(it))
                    .or_else(|| self.waiting(it))
            });
        of_container
            .or_else(|| self.unplaced())
            .unwrap_or_else(|| self.unready())
    }

    /// A container of a Compose service that stays ended.
    fn end(&self, container: &ContainerStatus) -> Option<Finding> {
        let name = endings::ended(self.pod).find(|name| *name == container.name)?;
        let exit = container.state.as_ref()?.terminated.as_ref()?;
        let remedy = format!(
            "read `kagero compose logs {name}`; `kagero compose up` starts it again, and `restart: unless-stopped` in its \
             file does so after each end"
        );
        let finding = self
            .about(Reason::PodsCrashing, "has ended, and stays down")
            .cause(ending(name, exit))
            .remedy(remedy);
        Some(finding.patience(SignedDuration::ZERO))
    }

    fn crash(&self, container: &ContainerStatus) -> Option<Finding> {
        let facts = self.findings.facts;
        let state = container.state.as_ref()?;
        let exit = last_exit(container)?;
        let is_held_back =
            state.waiting.as_ref().and_then(|it| it.reason.as_deref()) == Some("CrashLoopBackOff");
        let summary = facts.cache.pod_summary(self.key)?;
        let is_proven = keeps_crashing(&facts.cache, self.key, summary, facts.now);
        if !(is_held_back || exit.exit_code != 0 && is_proven) {
            return None;
        }
        let is_short_of_memory = exit.reason.as_deref() == Some("OOMKilled");
        let (what, remedy) = if is_short_of_memory {
            (
                "runs out of memory",
                "raise its `resources.limits.memory`, or let it use less".to_owned(),
            )
        } else {
            let ObjectKey { namespace, name } = self.key;
            let logs = format!(
                "kubectl -n {namespace} logs {name} -c {} --previous",
                container.name
            );
            ("keeps crashing", format!("read its last words: `{logs}`"))
        };
        let probe = last_warning(facts, &object_of(self.pod), &["Unhealthy"]);
        let probe = probe.map_or_default(|event| format!(". {}", event.message));
        let restarts = count(container.restart_count.max(0) as usize, "restart");
        let cause = format!("{}, after {restarts}{probe}", ending(&container.name, exit));
        let finding = self
            .about(Reason::PodsCrashing, what)
            .cause(cause)
            .remedy(remedy);
        // A pod that is ready between its crashes does not tell since when it has them.
        let since = finding.since.filter(|_| !summary.is_ready());
        Some(finding.since(since).patience(if is_proven {
            SignedDuration::ZERO
        } else {
            SHORT_PATIENCE
        }))
    }

    fn waiting(&self, container: &ContainerStatus) -> Option<Finding> {
        let waiting = container.state.as_ref()?.waiting.as_ref()?;
        let reason = waiting.reason.as_deref()?;
        let message = waiting
            .message
            .as_deref()
            .filter(|it| !it.is_empty())
            .unwrap_or(reason);
        if let Some(driver) = drivers::missing_for(&self.findings.facts.cache, self.pod) {
            let finding = self.about(Reason::StorageDriverMissing, &format!("needs the storage driver {driver}"))
.cause(format!("{driver} is not registered on node {}", node_name(self.pod)?))
.remedy("install that driver, and see that its pod runs on each machine that may get these pods");
            return Some(finding.because(drivers::cause_for(self.findings, self.pod)));
        }
        match reason {
            "ContainerCreating" | "PodInitializing" | ASLEEP => None,
"WaitingForVolume" | "FailedMount" => Some(self.about(Reason::PodsCannotStart, "does not get its volume").cause(message).because(drivers::cause_for(self.findings, self.pod))),
            "ErrImagePull" | "ImagePullBackOff" | "InvalidImageName" | "ErrImageNeverPull" => Some(
                self.about(Reason::ImageNotPulled, &format!("cannot get the image {}", container.image))
                    .cause(message)
                    .remedy("correct the image's name or its imagePullSecrets, or push it with `kagero image push`. If the registry limits pulls (429), log in to it, name a mirror, or wait"),
            ),
            _ => Some(
                self.about(Reason::PodsCannotStart, "cannot start its pods")
                    .cause(format!("container {}: {message}", container.name))
                    .because(devices::cause_for(self.findings, self.pod)),
            ),
        }
    }

    /// The finding about a claim that the pod waits for.
    fn claim(&self) -> Option<String> {
        let of = |reason| of_claims(self.findings, self.pod, reason);
        of(Reason::ClaimPending).or_else(|| of(Reason::VolumeNotSaved))
    }

    fn unplaced(&self) -> Option<Finding> {
        if node_name(self.pod).is_some() {
            return None;
        }
        let message = condition(self.pod, "PodScheduled").and_then(|it| it.message.as_deref());
        let finding = self
            .about(Reason::PodsUnschedulable, "has pods that fit on no machine")
            .cause(
                message
                    .filter(|it| !it.is_empty())
                    .unwrap_or("the scheduler has not placed them"),
            )
            .remedy(placing::remedy(
                &self.findings.facts.cache,
                &self.key.namespace,
                self.pod,
            ))
            // A pool starts a machine for them.
            .patience(if self.findings.facts.fleet.options.pools.is_empty() {
                minutes(1)
            } else {
                minutes(10)
            });
        if let Some(resource) = devices::unknown_resource(self.findings.facts, self.pod) {
            let missing = self
                .about(Reason::DevicePluginMissing, &format!("asks for {resource}, which no machine has"))
                .cause(format!("no device plug-in offers {resource}"))
                .remedy("install the vendor's device plug-in, and see that its pods run; or correct the name in the pods' `resources`");
            return Some(missing.patience(finding.patience));
        }
        let because = self
            .claim()
            .or_else(|| devices::cause_for(self.findings, self.pod));
        let because = because.or_else(|| self.lost_room(finding.since?));
        let because = because.or_else(|| self.orderly_stop());
        Some(finding.because(because))
    }

    /// A machine that went away just when the pod began to wait. Its pods are replaced within a minute.
    fn lost_room(&self, waits_since: Timestamp) -> Option<String> {
        self.findings.of_nodes().find_map(|(id, node)| {
            let is_away = self.findings.node_away(&node.object.name).as_ref() == Some(id);
            // A notice comes up to ten minutes ahead.
            let is_near =
                (minutes(-11)..minutes(2)).contains(&waits_since.duration_since(node.since?));
            (is_away && is_near).then(|| id.clone())
        })
    }

    /// The orderly stop that has stopped this pod, or the pod that it replaces.
    fn orderly_stop(&self) -> Option<String> {
        let created = time_of(self.pod.metadata.creation_timestamp.as_ref())?;
        self.findings.orderly_stops().find_map(|(id, node, time)| {
            let age = time.duration_since(created);
            let was_there = node_name(self.pod) == Some(node) && age.is_positive();
            (was_there || age.abs() <= REPLACEMENT_TIME).then(|| id.clone())
        })
    }

    fn unready(&self) -> Finding {
        let because = self.claim().or_else(|| self.orderly_stop());
        let reasons = [
            "Unhealthy",
            "FailedMount",
            "FailedCreatePodSandBox",
            "Failed",
        ];
        let finding = match last_warning(self.findings.facts, &object_of(self.pod), &reasons) {
            Some(event) if event.reason == "Unhealthy" => self
                .about(Reason::PodsNotReady, "has pods that fail their probe")
                .cause(event.message),
            Some(event) => self
                .about(Reason::PodsCannotStart, "cannot start its pods")
                .cause(event.message),
            None => {
                let cause = format!("pod {} has not become ready", self.key.name);
                let finding = self
                    .about(Reason::PodsNotReady, "waits for its pods")
                    .cause(cause);
                return finding.patience(START_PATIENCE).because(because);
            }
        };
        finding.patience(minutes(1)).because(because)
    }
}
