//! `depends_on`. A pod waits until a name resolves that only a started or healthy dependency has, so the order also
//! holds after a reboot. Jobs run once, so `up` waits for those.

use std::collections::{BTreeMap, BTreeSet};

use kagero_resource::cache::dependencies;
use kagero_resource::cache::endings::PUBLISH_STARTED;
use serde_json::json;

use super::output::selecting;
use super::workload::{Kind, REVISION_LABEL};
use super::{Field, Input, Output, Pod, Service, Workload, image, networks};

const STARTED: &str = "service_started";
pub const HEALTHY: &str = "service_healthy";
pub const COMPLETED: &str = "service_completed_successfully";

pub fn condition<'a>(dependency: &Field<'a>) -> &'a str {
    dependency
        .get("condition")
        .one_of(&[STARTED, HEALTHY, COMPLETED])
        .unwrap_or(STARTED)
}

/// The services, each after those that it depends on, unless there is a cycle. Those of one pod stand together, after
/// the one whose network they have. Those in `jobs` are Jobs if c41cf81e may have made them so.
pub fn services<'a>(
    input: &Input<'_>,
    root: &Field<'a>,
    jobs: &BTreeSet<&str>,
) -> Vec<Service<'a>> {
    let all = root.get("services").entries();
    if all.is_empty() {
        root.get("services")
            .refuse("there is none to run; add one, or choose a profile");
    }
    let lender = |key: &&'a str| networks::lender(&root.get("services").get(key));
    let pod_of = |key: &'a str| {
        let chain = std::iter::successors(Some(key), lender);
        chain.take(all.len()).last().unwrap_or(key)
    };
    let depends = |field: &Field<'_>, key: &str| field.value["depends_on"].get(key).is_some();
    let mut pods = BTreeMap::<_, Vec<_>>::new();
    for (key, field) in &all {
        let members = pods.entry(pod_of(key)).or_default();
        members.push((*key, field.clone()));
    }
    let pods = sorted(Vec::from_iter(pods), |(pod, members), (other, others)| {
        let is_awaited = |(key, _): &(&str, _)| members.iter().any(|(_, it)| depends(it, key));
        pod != other && others.iter().any(is_awaited)
    });
    let mut services = Vec::new();
    for (pod, members) in pods {
        let shared = (members.len() > 1).then_some(pod);
        let members = sorted(members, |(key, field), (other, _)| {
            *key != pod && (*other == pod || depends(field, other))
        });
        for (key, field) in members {
            let facts = image::facts(input, root.value, key);
            let mut service = Service::new(key, field, shared, facts);
            if service.may_have_been_job() && jobs.contains(&*service.name) {
                service.kind = Kind::Job;
            }
            if lender(&key).is_some() {
                check_borrower(&service, lender(&pod).is_some());
            }
            services.push(service);
        }
    }
    services
}

/// Each item after those that it `needs`, unless there is a cycle.
fn sorted<T>(mut left: Vec<T>, needs: impl Fn(&T, &T) -> bool) -> Vec<T> {
    let mut sorted = Vec::new();
    while !left.is_empty() {
        let is_free = |item| !left.iter().any(|other| needs(item, other));
        let next = left.iter().position(is_free);
        sorted.push(left.remove(next.unwrap_or(0)));
    }
    sorted
}

fn check_borrower(service: &Service<'_>, is_cycle: bool) {
    let mode = service.field.get("network_mode");
    if is_cycle {
        mode.refuse("leads to a cycle; give one of these services a network");
    } else if service.kind != Kind::Deployment || service.replicas != 1 {
        mode.refuse(format!(
            "puts the service into the pod of {}, where it runs once and for as long as that; give it a network of its own",
            service.pod_name
        ));
    }
}

/// The services that have their workload.
#[derive(Default)]
pub struct Order<'a>(BTreeMap<&'a str, Added<'a>>);

struct Added<'a> {
    service: &'a Service<'a>,
    /// The first service of its pod.
    owner: &'a Service<'a>,
    workload: Workload,
    revision: String,
    waits: BTreeSet<String>,
}

impl<'a> Order<'a> {
    pub fn add_workload(
        &mut self,
        members: &'a [Service<'a>],
        mut pod: Pod<'_>,
        output: &mut Output,
    ) -> Workload {
        let (owner, mut after) = (&members[0], BTreeSet::new());
        for (index, service) in members.iter().enumerate() {
            for (key, field) in service.field.get("depends_on").entries() {
                let (condition, restarts) = (condition(&field), field.get("restart").is_true());
                let fellow = members[..index].iter().position(|other| other.key == key);
                if field.get("required").flag() == Some(false) {
                    field.warn("is not required, so nothing waits for it");
                } else if let Some(fellow) = fellow {
                    if condition == HEALTHY && can_be_healthy(&members[fellow], &field) {
                        pod.awaited_count = pod.awaited_count.max(fellow + 1);
                    }
                } else if let Some(other) = self.0.get(key) {
                    if restarts {
                        let annotation =
                            format!("revision.compose.kagero.dev/{}", other.owner.name);
                        pod.metadata["annotations"][annotation] = json!(other.revision);
                    }
                    after.extend(other.hold_back(&mut pod, &field, output));
                } else {
                    field.refuse("leads to a cycle or to no service; remove this dependency");
                }
            }
        }
        let waits = pod.waits.clone();
        let (name, revision) = owner.add_workload(members, pod, output);
        let workload = Workload {
            service: owner.name.clone(),
            kind: owner.kind.name(),
            name,
            after: Vec::from_iter(after),
        };
        for service in members {
            let added = Added {
                service,
                owner,
                workload: workload.clone(),
                revision: revision.clone(),
                waits: waits.clone(),
            };
            self.0.insert(service.key, added);
        }
        workload
    }
}

fn can_be_healthy(service: &Service<'_>, dependency: &Field<'_>) -> bool {
    let key = service.key;
    if service.has_health_check {
        return true;
    }
    if service.is_described {
        dependency.refuse(format!(
            "neither {key} nor its image has a health check; give it a `healthcheck` with a `test`"
        ));
    } else {
        dependency.warn(format!(
            "waits only until {key} runs, because the HEALTHCHECK of its image is not known"
        ));
    }
    false
}

impl Added<'_> {
    /// Makes `pod` wait for this service. Returns the Jobs that `up` must wait for.
    fn hold_back(
        &self,
        pod: &mut Pod<'_>,
        dependency: &Field<'_>,
        output: &mut Output,
    ) -> Vec<String> {
        let mut after = self.workload.after.clone();
        match (condition(dependency), self.owner.kind) {
            _ if self.owner.replicas == 0 => {}
            (STARTED, Kind::CronJob) => {}
            (_, Kind::CronJob) => dependency.refuse(format!(
                "{} runs only by its schedule, so nothing can wait for it; remove this dependency",
                self.service.key
            )),
            (COMPLETED, Kind::Job) => after.push(self.workload.name.clone()),
            (STARTED, Kind::Job) => pod.waits.extend(self.waits.iter().cloned()),
            (COMPLETED, _) => {
                dependency.refuse(format!("a global service never completes; use `{STARTED}`"));
            }
            (_, Kind::Job) => dependency.refuse(format!(
                "{} runs once, so it does not stay healthy; use `{COMPLETED}`",
                self.service.key
            )),
            (condition, _) => {
                let needs_health = condition == HEALTHY && can_be_healthy(self.service, dependency);
                self.await_pod(needs_health, pod, dependency, output);
            }
        }
        after
    }

    /// A pod of an earlier revision does not count, since it is about to stop.
    fn await_pod(
        &self,
        needs_health: bool,
        pod: &mut Pod<'_>,
        dependency: &Field<'_>,
        output: &mut Output,
    ) {
        let mut spec = json!({"clusterIP": "None", "selector": {REVISION_LABEL: self.revision}});
        let state = if !needs_health && self.owner.may_be_unready {
            spec["publishNotReadyAddresses"] = true.into();
            // Such a name resolves while its pod still waits for others.
            pod.waits.extend(self.waits.iter().cloned());
            dependencies::STARTED
        } else {
            dependencies::READY
        };
        let name = dependencies::service_name(&self.owner.name, state);
        let mut object = selecting(self.owner, spec);
        if !self.owner.may_be_unready {
            // It may have ended before the dependent looks.
            object["metadata"]["annotations"][PUBLISH_STARTED] = "true".into();
        }
        output.add(dependency, "Service", &name, object);
        pod.waits
            .insert(format!("{name}.{}.svc.cluster.local.", output.namespace));
    }
}
