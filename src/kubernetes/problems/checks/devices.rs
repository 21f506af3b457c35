//! Device plug-ins: those that fail on a node, and those that no node has.

use k8s_openapi::api::core::v1::{Node, Pod};
use kagero_records::devices::{DeviceTroubleKind, is_device_resource};
use kagero_records::problems::{Object, Reason};
use kagero_resource::cache::nodes::is_ready;
use kagero_resource::cache::pods::{node_name, other_requests};

use crate::facts::Facts;
use crate::finding::{Finding, Findings, minutes, object_of};

pub(super) fn check(findings: &mut Findings<'_>) {
    let facts = findings.facts;
    for (key, node) in facts.cache.list::<Node>() {
        let object = object_of(&**node);
        let answer = facts.nodes.get(&key.name).filter(|_| is_ready(node));
        for (kind, reason, what, remedy) in [
            (
                DeviceTroubleKind::Plugin,
                Reason::DevicePluginFailing,
                "has a device plug-in that does not work",
                "read the log of the plug-in's pod on this machine, and delete that pod to restart it",
            ),
            (
                DeviceTroubleKind::Unhealthy,
                Reason::DevicesUnhealthy,
                "has unhealthy devices",
                "check the devices and their driver; the log of the plug-in's pod on this machine may say more",
            ),
        ] {
            let Some(Ok(vitals)) = answer else {
                findings.cannot_check(&object, reason);
                continue;
            };
            let troubles = vitals.devices.iter().filter(|it| it.kind == kind);
            let causes: Vec<&str> = troubles.map(|it| it.message.as_str()).collect();
            if !causes.is_empty() {
                let finding = Finding::new(
                    object.clone(),
                    reason,
                    format!("Machine {} {what}", key.name),
                );
                findings.add(
                    Some(&node.metadata),
                    finding
                        .cause(causes.join("; "))
                        .remedy(remedy)
                        .patience(minutes(2)),
                );
            }
        }
    }
}

fn wanted_by(pod: &Pod) -> impl Iterator<Item = String> {
    other_requests(pod)
        .unwrap_or_default()
        .into_keys()
        .filter(|name| is_device_resource(name))
}

/// A resource that the pod asks for, and that no Node lists.
pub(super) fn unknown_resource(facts: &Facts, pod: &Pod) -> Option<String> {
    wanted_by(pod).find(|name| {
        let mut lists = facts
            .cache
            .list::<Node>()
            .filter_map(|(_, node)| node.status.as_ref()?.capacity.as_ref());
        !lists.any(|capacity| capacity.contains_key(name))
    })
}

/// The finding about a plug-in or devices that the pod asks for: on its node, or on any while it has none.
pub(super) fn cause_for(findings: &Findings<'_>, pod: &Pod) -> Option<String> {
    wanted_by(pod).find_map(|name| {
        let mut nodes = findings
            .facts
            .vitals()
            .filter(|(node, _)| node_name(pod).is_none_or(|own| own == *node));
        nodes.find_map(|(node, vitals)| {
            let reason = match vitals.devices.iter().find(|it| it.resource == name)?.kind {
                DeviceTroubleKind::Plugin => Reason::DevicePluginFailing,
                DeviceTroubleKind::Unhealthy => Reason::DevicesUnhealthy,
            };
            findings.find(&Object::new("Node", "", node), reason)
        })
    })
}
