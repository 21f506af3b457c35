//! Storage drivers: those that fail on a node, and those that a pod's node lacks.

use k8s_openapi::api::core::v1::{Node, Pod};
use kagero_csi::attachment::Attachment;
use kagero_csi::report::Report;
use kagero_csi::volumes::{DriverVolume, is_built_in, mounted_volumes};
use kagero_records::problems::{Object, Reason};
use kagero_resource::cache::nodes::is_ready;
use kagero_resource::cache::pods::node_name;
use kagero_resource::{Cache, ObjectKey};

use crate::finding::{Finding, Findings, minutes, object_of};

pub(super) fn check(findings: &mut Findings<'_>) {
    let cache = &findings.facts.cache;
    for (key, node) in cache.list::<Node>() {
        let report = Report::current(node)
            .filter(|_| is_ready(node))
            .unwrap_or_default();
        let mut causes: Vec<String> = report
            .troubles
            .iter()
            .map(|(name, why)| format!("{name}: {why}"))
            .collect();
        for (name, info) in &report.drivers {
            let label = |key: &str| node.metadata.labels.as_ref()?.get(key);
            let conflicts = info
                .topology
                .iter()
                .filter(|(key, value)| label(key) != Some(value));
            causes.extend(
                conflicts
                    .map(|(key, value)| format!("{name}: the Node needs the label {key}={value}")),
            );
        }
        for attachment in Attachment::on_node(cache, &key.name).filter(|it| it.is_deleted()) {
            let why = attachment
                .error()
                .unwrap_or("its attacher has not answered");
            causes.push(format!(
                "cannot detach {}: {why:.500}",
                attachment.unique_name()
            ));
        }
        if causes.is_empty() {
            if !is_ready(node) {
                findings.cannot_check(&object_of(&**node), Reason::StorageDriverFailing);
            }
            continue;
        }
        let summary = format!(
            "Machine {} has a storage driver that does not work",
            key.name
        );
        let finding = Finding::new(object_of(&**node), Reason::StorageDriverFailing, summary)
            .cause(causes.join("; "))
            .remedy("read the logs of the driver's pod on this machine and of its controller, and delete a pod to restart it")
            .patience(minutes(3));
        findings.add(Some(&node.metadata), finding);
    }
}

/// A driver that the pod needs, and that is not registered on its node.
pub(super) fn missing_for<'a>(cache: &'a Cache, pod: &'a Pod) -> Option<&'a str> {
    let persistent =
        DriverVolume::of_pod(cache, pod).map(|(_, volume)| volume.source.driver.as_str());
    let inline =
        mounted_volumes(pod).filter_map(|volume| Some(volume.csi.as_ref()?.driver.as_str()));
    let node = cache.get::<Node>(&ObjectKey::new("", node_name(pod)?))?;
    let mut needed = persistent
        .filter(|driver| !is_built_in(driver))
        .chain(inline);
    needed
        .find(|driver| Report::of(node).is_none_or(|report| !report.drivers.contains_key(*driver)))
}

/// The finding about the drivers of the pod's node.
pub(super) fn cause_for(findings: &Findings<'_>, pod: &Pod) -> Option<String> {
    findings.find(
        &Object::new("Node", "", node_name(pod)?),
        Reason::StorageDriverFailing,
    )
}
