//! Fuzz target `cluster`: the controllers and the scheduler work on objects that the API has accepted. Each line of the
//! input is a step:
//!
//! - `put OBJECT` creates the object, or merges it into the existing one.
//! - `status OBJECT` patches the status of all objects of the given kind. `OBJECT` is the merge patch.
//! - `delete OBJECT` deletes the first object of the given kind. The other fields of `OBJECT` are the delete options.
//! - `wait SECONDS` advances the clock.

use std::collections::BTreeSet;
use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kagero_control::{Bootstrap, Controller, controllers, pod_events};
use kagero_resource::kinds::registry::{Kind, kinds};
use kagero_resource::schema::document;
use kagero_resource::{
    Cache, Deletion, ObjectKey, Options, PatchType, PlanInputs, PodSecurity, Request, Verb, plan,
};
use kagero_schedule as schedule;
use kagero_store::{Command, ProposalId, Store};
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde_json::json;

// These three limits keep each run short, even if the input asks for a million replicas. In one round, the controllers
// reconcile every key that is in the queue.
const STEPS_MAX: usize = 12;
const ROUNDS_PER_STEP_MAX: usize = 4;
const WRITES_PER_RECONCILE_MAX: usize = 4;

static CONTROLLERS: LazyLock<Vec<Box<dyn Controller>>> =
    LazyLock::new(|| controllers(Bootstrap::default()));
/// The state of a new cluster with two nodes, as a snapshot and as a cache.
static NEW_CLUSTER: LazyLock<(Bytes, Cache)> = LazyLock::new(|| {
    let mut leader = Leader::new(Store::new(), Cache::default());
    // The first controller creates the objects that a new cluster begins with.
    let initial_keys = CONTROLLERS[0].initial_keys().into_iter();
    leader.queue.extend(initial_keys.map(|key| (0, key)));
    leader.run_controllers_and_scheduler();
    for name in ["n1", "n2"] {
        let labels = json!({"kubernetes.io/hostname": name, "zone": name});
        let status = json!({"allocatable": {"cpu": "2", "memory": "1Gi", "pods": "110"},
            "conditions": [{"type": "Ready", "status": "True"}], "addresses": [{"type": "InternalIP", "address": "10.0.0.1"}]});
        let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": labels}, "status": status});
        leader.execute_step(&format!("put {node}"));
        leader.run_controllers_and_scheduler();
    }
    (leader.store.snapshot().encode(), leader.cache)
});

/// Executes the steps. After each step, runs the controllers and the scheduler.
pub fn run(data: &[u8]) {
    run_steps(&String::from_utf8_lossy(data));
}

fn run_steps(steps: &str) -> Leader {
    let (snapshot, cache) = &*NEW_CLUSTER;
    let mut leader = Leader::new(Store::restore(snapshot).unwrap(), cache.clone());
    for line in steps.lines().take(STEPS_MAX) {
        leader.execute_step(line);
        leader.run_controllers_and_scheduler();
    }
    leader
}

/// The state that a cluster's leader needs to run the controllers and the scheduler. There is no Raft and no actor.
struct Leader {
    store: Store,
    cache: Cache,
    scheduler_view: schedule::Cluster,
    now: Timestamp,
    entropy: StdRng,
    /// What to reconcile next: the index of a controller in `CONTROLLERS`, and the key of an object.
    queue: BTreeSet<(usize, ObjectKey)>,
    /// What to reconcile after the next `wait`.
    delayed: BTreeSet<(usize, ObjectKey)>,
}

impl Leader {
    fn new(store: Store, cache: Cache) -> Self {
        Self {
            store,
            scheduler_view: schedule::Cluster::of(&cache),
            cache,
            now: Timestamp::from_second(1_767_225_600).unwrap(), // 2026-01-01
            entropy: StdRng::seed_from_u64(1),
            queue: BTreeSet::new(),
            delayed: BTreeSet::new(),
        }
    }

    /// Executes one line of the input. Returns `None` if the line is not a valid step.
    fn execute_step(&mut self, line: &str) -> Option<()> {
        let (command, rest) = line.split_once(' ')?;
        if command == "wait" {
            let seconds: u32 = rest.parse().ok()?;
            self.now += Duration::from_secs(seconds.into());
            self.queue.append(&mut self.delayed);
            return Some(());
        }
        let object = document::from_json(rest.as_bytes()).ok()?.value;
        let is_kind = |kind: &&Kind| {
            object["kind"] == kind.kind && object["apiVersion"] == kind.api_version()
        };
        let kind = kinds().iter().find(is_kind)?;
        let prefix = kind.key_prefix(kind.namespaced.then_some("default"));
        let view = self.store.view();
        let mut names = view
            .range(&prefix)
            .filter_map(|(key, _)| key.rsplit('/').next());
        let merge = Verb::Patch(PatchType::Merge, object.clone());
        let requests = match command {
            "put" => match names.find(|name| object["metadata"]["name"] == *name) {
                Some(name) => vec![request(kind, Some(name), None, merge)],
                None => vec![request(kind, None, None, Verb::Create(object))],
            },
            "status" => {
                let subresource = Some(kind.subresource("status")?.name);
                names
                    .map(|name| request(kind, Some(name), subresource, merge.clone()))
                    .collect()
            }
            "delete" => {
                let deletion = Deletion {
                    grace_period_seconds: object["gracePeriodSeconds"].as_i64(),
                    propagation_policy: object["propagationPolicy"].as_str().map(str::to_owned),
                    ..Deletion::default()
                };
                vec![request(
                    kind,
                    Some(names.next()?),
                    None,
                    Verb::Delete(deletion),
                )]
            }
            _ => return None,
        };
        for request in requests {
            self.submit(&request);
        }
        Some(())
    }

    /// Applies the request, unless the API's checks refuse it, and tells the controllers and the scheduler what has
    /// changed.
    fn submit(&mut self, request: &Request) {
        let mut inputs = PlanInputs {
            now: self.now,
            entropy: &mut self.entropy,
            pod_security: PodSecurity::default(),
        };
        let planned = plan(&self.store.view(), request, &mut inputs);
        for transaction in planned.into_iter().flat_map(|plan| plan.transactions) {
            let command = Command {
                id: ProposalId {
                    origin: 1,
                    sequence: self.store.view().revision() + 1,
                },
                time_ms: self.now.as_millisecond(),
                transaction,
            };
            let events = self.store.apply(&command).events;
            // This builds Kubernetes Events about pods. The result is unused; the call must only not panic.
            pod_events(&events, self.now, &mut self.entropy);
            let (changes, unreadable) = self.cache.apply(&events);
            assert!(
                unreadable.is_empty(),
                "the cache cannot read an accepted object: {unreadable:?}"
            );
            for change in &changes {
                self.scheduler_view.apply_change(change, &self.cache);
                for (index, controller) in CONTROLLERS.iter().enumerate() {
                    let mut keys = controller.keys_for(change, &self.cache);
                    if let Some(owner) = controller.changed_owner_id(change, &self.cache) {
                        keys.extend(controller.dependents(&owner, &self.cache, None));
                    }
                    if controller.may_adopt(change, &self.cache) {
                        keys.extend(controller.adopters(&change.key, &self.cache, None).keys);
                    }
                    self.queue.extend(keys.into_iter().map(|key| (index, key)));
                }
            }
        }
    }

    /// Runs the controllers for some rounds, and then the scheduler.
    fn run_controllers_and_scheduler(&mut self) {
        for _ in 0..ROUNDS_PER_STEP_MAX {
            for (index, key) in std::mem::take(&mut self.queue) {
                let outcome =
                    CONTROLLERS[index].reconcile(&self.cache, &key, self.now, &mut self.entropy);
                // Errors of `reconcile` are ignored here. A real leader logs them and tries again later.
                let outcome = outcome.unwrap_or_default();
                if outcome.requeue_after.is_some() {
                    self.delayed.insert((index, key));
                }
                for write in outcome.writes.iter().take(WRITES_PER_RECONCILE_MAX) {
                    self.submit(&write.request);
                }
            }
        }
        let pending = self
            .cache
            .list::<Pod>()
            .filter(|(_, pod)| schedule::needs_scheduling(pod));
        let pending: Vec<_> = pending
            .map(|(key, pod)| (key.clone(), pod.clone()))
            .collect();
        let scheduler_view = self.scheduler_view.with_cache(&self.cache);
        for binding in schedule::plan(&scheduler_view, &pending, &mut self.entropy).bindings {
            let request = schedule::bind(self.cache.get::<Pod>(&binding.pod).unwrap(), &binding);
            self.submit(&request);
        }
    }
}

/// Builds a request from the administrator, in the namespace `default` if the kind is namespaced.
fn request(kind: &Kind, name: Option<&str>, subresource: Option<&str>, verb: Verb) -> Request {
    Request {
        resource: kind.resource_name(),
        namespace: kind.namespaced.then(|| "default".to_owned()),
        name: name.map(str::to_owned),
        subresource: subresource.map(str::to_owned),
        verb,
        options: Options::default(),
        user: "admin".to_owned(),
        groups: vec!["system:masters".to_owned()],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_can_create_a_deployment_whose_pods_are_scheduled_and_run() {
        let steps: Vec<_> = include_str!("../corpus/cluster/deployment")
            .lines()
            .take(2)
            .collect();
        let leader = run_steps(&steps.join("\n"));
        let pods: Vec<_> = leader.cache.list::<Pod>().map(|(_, pod)| pod).collect();
        assert_eq!(pods.len(), 2);
        for pod in pods {
            assert!(pod.spec.as_ref().unwrap().node_name.is_some());
            assert_eq!(
                pod.status.as_ref().unwrap().phase.as_deref(),
                Some("Running")
            );
        }
    }
}
