//! Finds the containers that write to volumes, and keeps them still while the last changes are set aside.

use std::collections::BTreeSet;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kagero_agent::{ContainerRecord, ContainerState, PodRef};
use kagero_interfaces::repositories::{Capture, Failure};
use kagero_resource::cache::sleep::{self, SLEEP_AFTER};
use kagero_resource::cache::storage::claims_of;
use kagero_store::View;
use tokio::time::{Instant, sleep, timeout};

use super::targets::Target;
use super::{Uploader, failed_here};

/// The longest time for which pods are frozen. Enough to copy some ten GB.
pub(super) const FREEZE_TIME_MAX: Duration = Duration::from_secs(300);
/// How often the state is checked for frozen pods that must stop.
const ENDING_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How often pods are frozen, if each time a container starts meanwhile.
const FREEZE_ATTEMPTS_MAX: usize = 3;

/// A container, and the claims to which it may write. Those of a pod that is very new, or was deleted by force, are unknown.
type Writer = (ContainerRecord, Option<BTreeSet<String>>);

/// What the pods do that may write to a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Activity {
    Running,
    /// None runs, but a visitor can wake one at any time. So no backup is the last.
    Asleep,
    Ended,
}

fn written_claims(pod: &Pod) -> BTreeSet<String> {
    let written = claims_of(pod).filter(|one| !one.read_only);
    written.map(|one| one.claim).collect()
}

fn writers_among(containers: Vec<Writer>, group: &[Target]) -> Vec<ContainerRecord> {
    let writers = containers
        .into_iter()
        .filter(|(_, claims)| claims.as_ref().is_none_or(|claims| has_any(claims, group)));
    writers.map(|(container, _)| container).collect()
}

fn has_any(claims: &BTreeSet<String>, group: &[Target]) -> bool {
    group
        .iter()
        .any(|target| claims.contains(&target.holding.claim.name))
}

impl Uploader {
    async fn containers_beside(&self, target: &Target) -> Result<Vec<Writer>, Failure> {
        let containers = self.runtime.list().await.map_err(failed_here)?.containers;
        self.with_claims(containers, target).await
    }

    /// Those of the containers that are in the target's namespace.
    async fn with_claims(
        &self,
        containers: Vec<ContainerRecord>,
        target: &Target,
    ) -> Result<Vec<Writer>, Failure> {
        let view = self
            .newest
            .view
            .borrow()
            .clone()
            .ok_or_else(|| failed_here("its claim is gone"))?;
        let mut found = Vec::new();
        for container in containers {
            if container.pod.namespace == target.holding.claim.namespace {
                tokio::task::yield_now().await;
                let pod = decode_pod(&view, &container.pod, |_| true);
                found.push((container, pod.as_ref().map(written_claims)));
            }
        }
        Ok(found)
    }

    /// The containers that may write to the volumes, or may have done so.
    async fn writers(&self, group: &[Target]) -> Result<Vec<ContainerRecord>, Failure> {
        let containers = self.containers_beside(&group[0]).await?;
        Ok(writers_among(containers, group))
    }

    pub(super) async fn activity(&self, target: &Target) -> Result<Activity, Failure> {
        let group = std::slice::from_ref(target);
        let inventory = self.runtime.list().await.map_err(failed_here)?;
        let containers = self.with_claims(inventory.containers, target).await?;
        if writers_among(containers, group).iter().any(is_running) {
            return Ok(Activity::Running);
        }
        let view = self.newest.view.borrow();
        let mut sleepers = inventory
            .sandboxes
            .iter()
            .filter(|it| it.running && it.pod.namespace == target.holding.claim.namespace)
            .filter_map(|it| pod_that_may_sleep(view.as_ref()?, &it.pod));
        let is_asleep = sleepers.any(|pod| has_any(&written_claims(&pod), group));
        Ok(if is_asleep {
            Activity::Asleep
        } else {
            Activity::Ended
        })
    }

    /// Adds the claims with backups that share a pod with one of the group.
    pub(super) async fn widen(&self, group: &mut Vec<Target>) -> Result<(), Failure> {
        let containers = self.containers_beside(&group[0]).await?;
        let targets = self.newest.targets.borrow();
        loop {
            let belongs = |other: &&Target| {
                let mut pods = containers.iter().filter_map(|(_, claims)| claims.as_ref());
                other.claim.namespace == group[0].claim.namespace
                    && group.iter().all(|member| member.uid() != other.uid())
                    && pods.any(|claims| {
                        claims.contains(&other.holding.claim.name) && has_any(claims, group)
                    })
                    && other.folder.is_some()
                    && !other.is_leaving
                    && other.schedule().is_ok()
            };
            let Some(other) = targets.values().find(belongs) else {
                return Ok(());
            };
            group.push(other.clone());
        }
    }

    /// Waits until the pod of one of these containers is being deleted. A frozen pod could not stop in good order.
    async fn ending_of(&self, containers: &[ContainerRecord]) {
        let has_ending = |view: &View| {
            containers
                .iter()
                .any(|container| is_ending(view, &container.pod))
        };
        while !self.newest.view.borrow().as_ref().is_some_and(has_ending) {
            sleep(ENDING_POLL_INTERVAL).await;
        }
    }

    /// Lets all captures hold one moment. Returns how long the writers were frozen; `None` if that took too long.
    pub(super) async fn hold(
        &self,
        group: &[Target],
        captures: &mut [Box<dyn Capture>],
    ) -> Result<Option<Duration>, Failure> {
        for _ in 0..FREEZE_ATTEMPTS_MAX {
            let writers = self.writers(group).await?;
            let running: Vec<_> = writers
                .iter()
                .filter(|one| is_running(one))
                .cloned()
                .collect();
            let start = Instant::now();
            let hold_frozen = async {
                // A volume that nobody writes to needs no runtime that can freeze.
                let _frozen = if running.is_empty() {
                    None
                } else {
                    Some(self.runtime.freeze(&running).await.map_err(failed_here)?)
                };
                let hold_all = async {
                    for capture in &mut *captures {
                        capture.hold().await?;
                    }
                    Ok::<_, Failure>(())
                };
                let held = tokio::select! {
                    biased;
                    () = self.ending_of(&running) => return Err(failed_here("a pod that uses it is stopping")),
                    held = hold_all => held,
                };
                // A new container was not frozen. It may also be the reason for a failure.
                let is_known = |now: &ContainerRecord| {
                    let before = writers.iter().find(|before| before.id == now.id);
                    before.is_some_and(|before| before.state == now.state)
                };
                let is_consistent = self.writers(group).await?.iter().all(is_known);
                is_consistent.then_some(held).transpose()
            };
            let Ok(held) = timeout(FREEZE_TIME_MAX, hold_frozen).await else {
                return Ok(None);
            };
            if held?.is_some() {
                return Ok(Some(start.elapsed()));
            }
        }
        Err(failed_here(
            "its containers kept starting and ending meanwhile",
        ))
    }
}

/// The stored pod, if its JSON is worth decoding.
fn decode_pod(view: &View, id: &PodRef, is_wanted: fn(&[u8]) -> bool) -> Option<Pod> {
    let record = view.get(&format!("pods/{}/{}", id.namespace, id.name));
    let pod: Pod = serde_json::from_slice(&record.filter(|it| is_wanted(&it.value))?.value).ok()?;
    (pod.metadata.uid.as_ref() == Some(&id.uid)).then_some(pod)
}

fn pod_that_may_sleep(view: &View, id: &PodRef) -> Option<Pod> {
    let may_sleep = |json: &[u8]| memchr::memmem::find(json, SLEEP_AFTER.as_bytes()).is_some();
    decode_pod(view, id, may_sleep).filter(|pod| sleep::idle_time(pod).is_some())
}

fn is_ending(view: &View, id: &PodRef) -> bool {
    // The search spares most polls the decoding. It also finds a label of that name.
    let may_end = |json: &[u8]| memchr::memmem::find(json, b"\"deletionTimestamp\":").is_some();
    decode_pod(view, id, may_end).is_some_and(|pod| pod.metadata.deletion_timestamp.is_some())
}

fn is_running(container: &ContainerRecord) -> bool {
    matches!(container.state, ContainerState::Running { .. })
}

#[cfg(test)]
mod tests {
    use kagero_replica::testing::store::write;
    use kagero_store::Store;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_label_does_not_make_a_pod_count_as_stopping() {
        let id = json!({"namespace": "a", "name": "db", "uid": "1"});
        let id: PodRef = serde_json::from_value(id).unwrap();
        let labelled = json!({"uid": "1", "labels": {"deletionTimestamp": "never"}});
        let deleted = json!({"uid": "1", "deletionTimestamp": "2026-01-01T00:00:00Z"});
        for (metadata, expected) in [(labelled, false), (deleted, true)] {
            let (mut store, pod) = (Store::new(), json!({"metadata": metadata}));
            write(&mut store, "pods/a/db", Some(&pod.to_string()));
            assert_eq!(is_ending(&store.view(), &id), expected, "{pod}");
        }
    }
}
