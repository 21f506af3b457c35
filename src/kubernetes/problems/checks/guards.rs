//! Workloads that were stored before a guard existed. They go on, although the API would refuse them.

use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::{Namespace, PodTemplateSpec, ReplicationController};
use kagero_records::problems::Reason;
use kagero_resource::ObjectKey;
use kagero_resource::cache::{Cached, controller_of};
use kagero_resource::forbids_probe_hosts;
use serde_json::json;

use crate::finding::{Finding, Findings, object_of};
use crate::words::kubectl;

pub(super) fn check(findings: &mut Findings<'_>) {
    check_all(findings, |it: &Deployment| {
        Some(&it.spec.as_ref()?.template)
    });
    check_all(findings, |it: &StatefulSet| {
        Some(&it.spec.as_ref()?.template)
    });
    check_all(findings, |it: &DaemonSet| Some(&it.spec.as_ref()?.template));
    check_all(findings, |it: &ReplicaSet| {
        it.spec.as_ref()?.template.as_ref()
    });
    check_all(findings, |it: &ReplicationController| {
        it.spec.as_ref()?.template.as_ref()
    });
    check_all(findings, |it: &Job| Some(&it.spec.as_ref()?.template));
    check_all(findings, |it: &CronJob| {
        Some(&it.spec.as_ref()?.job_template.spec.as_ref()?.template)
    });
}

fn check_all<T: Cached>(
    findings: &mut Findings<'_>,
    template: impl Fn(&T) -> Option<&PodTemplateSpec>,
) {
    let facts = findings.facts;
    for (key, workload) in facts.cache.list::<T>() {
        if controller_of(workload.meta()).is_none()
            && let Some(host) = template(workload).and_then(probe_host)
            && let Some(namespace) = facts
                .cache
                .get::<Namespace>(&ObjectKey::new("", &key.namespace))
            && forbids_probe_hosts(&json!(**namespace), facts.pod_security)
        {
            let object = object_of(&**workload);
            let remedy = format!("remove `host`: {}", kubectl("edit", &object));
            let summary = format!("{object} breaks its namespace's PodSecurity level");
            let finding = Finding::new(object, Reason::Unguarded, summary)
                .cause(format!("a probe or a hook makes the node itself call {host}. A new workload would be refused"))
                .remedy(remedy);
            findings.add(Some(workload.meta()), finding);
        }
    }
}

fn probe_host(template: &PodTemplateSpec) -> Option<&str> {
    let spec = template.spec.as_ref()?;
    let containers = spec
        .init_containers
        .iter()
        .flatten()
        .chain(&spec.containers);
    let handlers = containers.flat_map(|it| {
        let probes = [&it.liveness_probe, &it.readiness_probe, &it.startup_probe];
        let probes = probes
            .into_iter()
            .flatten()
            .map(|it| (&it.http_get, &it.tcp_socket));
        let hooks = it
            .lifecycle
            .iter()
            .flat_map(|it| [&it.post_start, &it.pre_stop]);
        probes.chain(hooks.flatten().map(|it| (&it.http_get, &it.tcp_socket)))
    });
    handlers
        .flat_map(|(http, tcp)| {
            [
                http.as_ref().map(|it| &it.host),
                tcp.as_ref().map(|it| &it.host),
            ]
        })
        .find_map(|host| host?.as_deref().filter(|host| !host.is_empty()))
}
