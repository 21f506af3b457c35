//! `depends_on`. A pod waits until a name resolves that only a started or healthy dependency has, so the order also
//! holds after a reboot. Jobs run once, so `up` waits for those.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;

use super::workload::{Kind, REVISION_LABEL};
use super::{Field, Output, Pod, Service, Workload};

const STARTED: &str = "service_started";
const HEALTHY: &str = "service_healthy";
pub const COMPLETED: &str = "service_completed_successfully";

pub fn condition<'a>(dependency: &Field<'a>) -> &'a str {
    dependency
        .get("condition")
        .one_of(&[STARTED, HEALTHY, COMPLETED])
        .unwrap_or(STARTED)
}

/// The services, each after those that it depends on, unless there is a cycle.
pub fn services<'a>(root: &Field<'a>) -> Vec<Service<'a>> {
    let mut left = root.get("services").entries();
    if left.is_empty() {
        root.get("services")
            .refuse("there is none to run; add one, or choose a profile");
    }
    let mut sorted = Vec::new();
    while !left.is_empty() {
        let is_free = |field: &Field<'_>| {
            left.iter()
                .all(|(name, _)| field.value["depends_on"].get(name).is_none())
        };
        let next = left.iter().position(|(_, field)| is_free(field));
        let (name, field) = left.remove(next.unwrap_or(0));
        sorted.push(Service::new(name, field));
    }
    sorted
}

/// The services that have their workload.
#[derive(Default)]
pub struct Order<'a>(BTreeMap<&'a str, Added<'a>>);

struct Added<'a> {
    service: &'a Service<'a>,
    workload: Workload,
    revision: String,
    waits: BTreeSet<String>,
}

impl<'a> Order<'a> {
    pub fn add_workload(
        &mut self,
        service: &'a Service<'a>,
        mut pod: Pod<'_>,
        output: &mut Output,
    ) -> Workload {
        let mut after = BTreeSet::new();
        for (name, field) in service.field.get("depends_on").entries() {
            let (condition, restarts) = (condition(&field), field.get("restart").is_true());
            if field.get("required").flag() == Some(false) {
                field.warn("is not required, so nothing waits for it");
                continue;
            }
            let Some(other) = self.0.get(name) else {
                field.refuse("leads to a cycle or to no service; remove this dependency");
                continue;
            };
            if restarts {
                pod.metadata["annotations"][format!("revision.compose.kagero.dev/{name}")] =
                    json!(other.revision);
            }
            after.extend(other.workload.after.iter().cloned());
            match (condition, other.service.kind) {
                _ if other.service.replicas == 0 => {}
                (COMPLETED, Kind::Job) => after.extend([other.workload.name.clone()]),
                (STARTED, Kind::Job) => pod.waits.extend(other.waits.iter().cloned()),
                (COMPLETED, _) => {
                    field.refuse(format!("a global service never completes; use `{STARTED}`"));
                }
                (_, Kind::Job) => field.refuse(format!(
                    "{name} runs once, so it does not stay healthy; use `{COMPLETED}`"
                )),
                (HEALTHY, _) if !other.service.has_health_check => {
                    field.refuse(format!("nodes do not run an image's HEALTHCHECK; give {name} a `healthcheck` with a `test`"));
                }
                _ => other.hold_back(&mut pod, &field, output),
            }
        }
        let waits = pod.waits.clone();
        let (name, revision) = service.add_workload(pod, output);
        let workload = Workload {
            service: service.name.to_owned(),
            kind: service.kind.name(),
            name,
            after: Vec::from_iter(after),
        };
        self.0.insert(
            service.name,
            Added {
                service,
                workload: workload.clone(),
                revision,
                waits,
            },
        );
        workload
    }
}

impl Added<'_> {
    /// Makes `pod` wait for this service. A pod of an earlier revision does not count, since it is about to stop.
    fn hold_back(&self, pod: &mut Pod<'_>, dependency: &Field<'_>, output: &mut Output) {
        let mut spec = json!({"clusterIP": "None", "selector": {REVISION_LABEL: self.revision}});
        let state = if condition(dependency) == STARTED && self.service.has_health_check {
            spec["publishNotReadyAddresses"] = true.into();
            // Such a name resolves while its pod still waits for others.
            pod.waits.extend(self.waits.iter().cloned());
            "started"
        } else {
            "ready"
        };
        let name = format!("{}-{state}", self.service.name);
        output.add_service(dependency, &name, self.service.name, spec);
        pod.waits
            .insert(format!("{name}.{}.svc.cluster.local.", output.namespace));
    }
}
