//! Each test causes problems in a [`Lab`], and ends them. The manual names the tests for kubernetes-mixin's alerts.

mod cluster;
mod devices;
mod drains;
mod drivers;
mod folders;
pub(crate) mod machines;
mod past;
mod settings;
pub(crate) mod sites;
mod spreading;
mod volumes;
mod workloads;

use std::sync::Arc;
use std::time::Duration;

use kagero_control::world::Reconcile;
use kagero_control::{Bootstrap, RootCa, controllers};
use kagero_records::problems::{Overview, Problem, Reason};
use kagero_records::vitals::Vitals;
use kagero_resource::world::{World, template};
use serde_json::{Value, json};

use crate::visible::restrict;
use crate::{Facts, Judge, Judgement};

/// The real store and controllers. A test plays the scheduler and the nodes.
pub(crate) struct Lab {
    pub world: World,
    pub facts: Facts,
    judge: Judge,
}

impl Lab {
    /// With the ready nodes `n1` and `n2`.
    pub fn new() -> Self {
        let mut lab = Self {
            world: World::new(),
            facts: Facts::default(),
            judge: Judge::default(),
        };
        for name in ["n1", "n2"] {
            lab.world
                .create("nodes", json!({"metadata": {"name": name}}));
            let annotations =
                json!({"kagero.dev/incarnation": "1", "kagero.dev/serves-ingress": "1"});
            lab.world.merge(
                &format!("nodes//{name}"),
                json!({"metadata": {"annotations": annotations}}),
            );
            lab.set_conditions(name, &[("Ready", "True")]);
        }
        lab.settle();
        lab
    }

    pub fn settle(&mut self) {
        let bootstrap = Bootstrap {
            service_ranges: vec!["10.43.0.0/16".to_owned()],
            root_ca: RootCa::new(|| None),
        };
        let all = controllers(bootstrap);
        self.world
            .settle(&all.iter().map(AsRef::as_ref).collect::<Vec<_>>());
    }

    pub fn create(&mut self, kind: &str, name: &str, spec: Value) {
        self.world.create(
            kind,
            json!({"metadata": {"name": name, "namespace": "default"}, "spec": spec}),
        );
        self.settle();
    }

    pub fn patch(&mut self, key: &str, patch: Value) {
        self.world.patch(key, patch);
        self.settle();
    }

    pub fn delete(&mut self, key: &str) {
        self.world.delete(key, "Background");
        self.settle();
    }

    pub fn annotate(&mut self, key: &str, name: &str, value: Value) {
        self.world
            .merge(key, json!({"metadata": {"annotations": {name: value}}}));
    }

    /// A workload whose pods have the label `app=NAME`. They do not run yet.
    pub fn workload(&mut self, kind: &str, name: &str, replicas: Option<u32>) {
        let labels = json!({"app": name});
        let mut spec =
            json!({"selector": {"matchLabels": labels}, "template": template(&labels, "web:1")});
        if let Some(replicas) = replicas {
            spec["replicas"] = replicas.into();
            // Tests put all pods on one node, which is no problem only if they ask for it.
            spec["template"]["spec"]["affinity"] = json!({"podAffinity": {}});
        }
        self.create(kind, name, spec);
    }

    /// Removes the pods that are deleted, and lets the new ones run on `node`, until nothing changes.
    pub fn run_pods_on(&mut self, node: &str) {
        for _ in 0..8 {
            self.world.remove_terminating_pods();
            for (index, (key, pod)) in self.world.pods().into_iter().enumerate() {
                if matches!(
                    pod.status.as_ref().and_then(|it| it.phase.as_deref()),
                    None | Some("Pending")
                ) {
                    let spec = json!(pod.spec);
                    let terms = &spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
                    let pinned = &terms["nodeSelectorTerms"][0]["matchFields"][0]["values"][0];
                    let bound = spec["nodeName"].as_str().or(pinned.as_str());
                    self.world.run_pod(&key.name, bound.unwrap_or(node));
                    let ip = format!("10.42.0.{}", index + 2);
                    let status =
                        json!({"podIP": ip, "podIPs": [{"ip": ip}], "containerStatuses": null});
                    self.world
                        .merge(&format!("pods/{key}"), json!({ "status": status }));
                }
            }
            self.settle();
        }
    }

    pub fn pod_names(&self) -> Vec<String> {
        self.world
            .pods()
            .into_iter()
            .map(|(key, _)| key.name)
            .collect()
    }

    /// Gives a pod on `n1` one container with these fields.
    pub fn set_container(&mut self, pod: &str, phase: &str, is_ready: bool, mut container: Value) {
        for (field, value) in [
            ("name", json!("c")),
            ("image", json!("web:1")),
            ("imageID", json!("")),
            ("ready", json!(is_ready)),
        ] {
            container[field] = value;
        }
        let ready = json!({"type": "Ready", "status": if is_ready { "True" } else { "False" }, "lastTransitionTime": self.world.now});
        let status =
            json!({"phase": phase, "conditions": [ready], "containerStatuses": [container]});
        self.world.merge(
            &format!("pods/default/{pod}"),
            json!({"spec": {"nodeName": "n1"}, "status": status}),
        );
        self.settle();
    }

    pub fn set_waiting(&mut self, pod: &str, reason: &str, message: &str) {
        let container = json!({"restartCount": 0, "state": {"waiting": {"reason": reason, "message": message}}});
        self.set_container(pod, "Pending", false, container);
    }

    /// A container's state after it has ended just now.
    pub fn exit(&self, reason: &str, code: i32) -> Value {
        json!({"terminated": {"reason": reason, "exitCode": code, "startedAt": self.world.now, "finishedAt": self.world.now}})
    }

    pub fn set_conditions(&mut self, node: &str, conditions: &[(&str, &str)]) {
        let now = self.world.now;
        let conditions = conditions.iter().map(
            |(kind, status)| json!({"type": kind, "status": status, "lastTransitionTime": now}),
        );
        self.world.merge(
            &format!("nodes//{node}"),
            json!({"status": {"conditions": conditions.collect::<Value>()}}),
        );
    }

    pub fn set_vitals(&mut self, node: &str, vitals: Vitals) {
        self.facts
            .nodes
            .insert(node.to_owned(), Ok(Arc::new(vitals)));
    }

    pub fn warn(&mut self, kind: &str, namespace: &str, name: &str, reason: &str) {
        self.warn_as(
            "system:kagero:event-recorder",
            kind,
            namespace,
            name,
            reason,
        );
    }

    pub fn warn_as(
        &mut self,
        user: &'static str,
        kind: &str,
        namespace: &str,
        name: &str,
        reason: &str,
    ) {
        let home = if namespace.is_empty() {
            "default"
        } else {
            namespace
        };
        let event = json!({
            "metadata": {"name": format!("{name}.{:x}", self.world.view().revision()), "namespace": home},
            "involvedObject": {"kind": kind, "namespace": namespace, "name": name},
            "type": "Warning", "reason": reason, "message": format!("the words of {reason}"), "lastTimestamp": self.world.now,
        });
        let events = kagero_resource::ResourceName::new("", "v1", "events");
        self.world
            .submit(&kagero_resource::Writer { user }.create(events, home, event));
    }

    pub fn judge(&mut self) -> Judgement {
        (self.facts.now, self.facts.cache, self.facts.view) =
            (self.world.now, self.world.cache.clone(), self.world.view());
        self.facts.skipped_checks.follow(&self.facts.view);
        let judgement = self.judge.judge(&self.facts);
        let mut for_admin = judgement.overview.clone();
        restrict(&mut for_admin, &|_| true);
        assert_eq!(for_admin, judgement.overview, "each kind has a right");
        judgement
    }

    /// Looks now, and again after so many minutes.
    pub fn after(&mut self, minutes: u64) -> Overview {
        self.judge();
        self.world.advance_clock(Duration::from_secs(minutes * 60));
        self.judge().overview
    }

    /// The only problem after so many minutes. `reasons` are its own, and then those of its effects.
    #[track_caller]
    pub fn expect(&mut self, minutes: u64, reasons: &[&str]) -> Problem {
        let overview = self.after(minutes);
        let found: Vec<Vec<&str>> = overview
            .problems
            .iter()
            .map(|it| it.with_effects().map(|it| &*it.reason).collect())
            .collect();
        assert_eq!(found, [reasons], "{overview:#?}");
        overview.problems[0].clone()
    }

    /// Nothing is a problem, and nothing is about to become one.
    #[track_caller]
    pub fn expect_well(&mut self) {
        let overview = self.after(0);
        assert_eq!((overview.problems, overview.pending), (vec![], vec![]));
    }

    /// Something may become a problem, but is none after so many minutes.
    #[track_caller]
    pub fn expect_pending(&mut self, minutes: u64) {
        let overview = self.after(minutes);
        assert!(
            overview.problems.is_empty() && !overview.pending.is_empty(),
            "{overview:#?}"
        );
    }
}

#[track_caller]
pub(crate) fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{text:?} lacks {part:?}");
}

#[test]
fn the_manual_has_each_reason_and_names_tests_that_exist() {
    let page = include_str!("../../../deploy/docs/reference/problems.md");
    for reason in Reason::ALL {
        assert_has(page, &format!("`{}`", reason.name()));
    }
    let tests = [
        include_str!("tests/workloads.rs"),
        include_str!("tests/volumes.rs"),
        include_str!("tests/machines.rs"),
    ]
    .concat();
    let alerts: Vec<_> = page
        .lines()
        .filter(|line| line.starts_with("| Kube"))
        .collect();
    assert_eq!(
        alerts.len(),
        33,
        "the alerts of kubernetes-mixin for apps, storage and nodes"
    );
    for alert in alerts.iter().filter(|line| !line.contains("cannot occur")) {
        let name = alert.split('|').nth(1).unwrap().trim();
        assert!(tests.contains(&format!("`{name}`")), "no test names {name}");
    }
}
