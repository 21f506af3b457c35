//! A hollow node's side of the leader's session. A pod is reported as ready when it arrives, and as gone when it is
//! deleted.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use anyhow::{Context, bail};
use kagero_agent::{PodUsage, Usage};
use kagero_interfaces::clock::Clock;
use kagero_interfaces::network::BoxStream;
use kagero_peer_port::protocol::dial::receive_hello;
use kagero_peer_port::protocol::node_messages::{NodeDescription, PodReport, WirePod};
use kagero_peer_port::protocol::wire::{FromDialler, FromListener, ToLeader, ToNode};
use serde::Deserialize;
use serde_json::json;

use super::Node;

/// A real node with 30 pods measures their usage at every second poll.
const POLLS_PER_USAGE: u64 = 2;

/// The node's pods, by UID.
type Pods = BTreeMap<String, RunningPod>;

pub(super) struct RunningPod {
    ip: Ipv4Addr,
    containers: Vec<Container>,
}

#[derive(Deserialize)]
struct Pod {
    metadata: Metadata,
    spec: Spec,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    namespace: String,
    name: String,
    creation_timestamp: String,
    deletion_timestamp: Option<String>,
}

#[derive(Deserialize)]
struct Spec {
    containers: Vec<Container>,
}

#[derive(Deserialize)]
struct Container {
    name: String,
    image: String,
}

/// Answers one leader until its connection ends.
pub(super) async fn serve(
    node: &Node,
    pods: &RefCell<Pods>,
    stream: BoxStream,
) -> anyhow::Result<()> {
    let mut leader = receive_hello(stream).await?;
    leader.outbox.relax();
    let (mut number, mut assigned, mut range) = (1, Vec::new(), Ipv4Addr::UNSPECIFIED);
    while let Some(frame) = leader.inbox.next().await {
        let FromDialler::Session(message) = frame? else {
            bail!("a hollow node serves only its session");
        };
        let pods = &mut *pods.borrow_mut();
        let send = |message| leader.outbox.send(&FromListener::Session(message));
        match message {
            ToNode::Open { pod_range, .. } => {
                let parts = pod_range.as_deref().and_then(|range| range.split_once('/'));
                range = parts
                    .context("the node has no pod range: widen --pod-cidr")?
                    .0
                    .parse()?;
                send(ToLeader::Opened(describe(node, pods, number)))?;
            }
            ToNode::Poll => {
                number += 1;
                send(ToLeader::Alive(describe(node, pods, number)))?;
            }
            ToNode::AssignPart(part) => assigned.extend(part),
            ToNode::Assign {
                full,
                upsert,
                remove,
            } => {
                assigned.extend(upsert);
                pods.retain(|uid, _| {
                    !remove.contains(uid) && (!full || assigned.iter().any(|pod| pod.uid == *uid))
                });
                let mut reports = Vec::new();
                for pod in std::mem::take(&mut assigned) {
                    reports.extend(run(node, pods, pod, range, full)?);
                }
                if !reports.is_empty() {
                    send(ToLeader::Reports(reports))?;
                }
            }
            ToNode::Maps(_) | ToNode::Lease { .. } => {}
        }
    }
    Ok(())
}

/// Takes in a pod. Returns a report if the pod is new or ends, or if a new session must hear of all pods.
fn run(
    node: &Node,
    pods: &mut Pods,
    assigned: WirePod,
    range: Ipv4Addr,
    reports_all: bool,
) -> anyhow::Result<Option<PodReport>> {
    let Pod {
        metadata,
        spec: Spec { containers },
    } = serde_json::from_slice(&assigned.pod)?;
    let (uid, gone) = (assigned.uid, metadata.deletion_timestamp.is_some());
    let known_ip = pods.get(&uid).map(|pod| pod.ip);
    if known_ip.is_some() && !gone && !reports_all {
        return Ok(None);
    }
    let mut ips = (2..255).map(|host| Ipv4Addr::from_bits(range.to_bits() + host));
    let ip = known_ip.or_else(|| ips.find(|ip| pods.values().all(|pod| pod.ip != *ip)));
    let (ip, since) = (
        ip.context("the node's pod range is full")?,
        metadata.creation_timestamp,
    );
    let conditions = ["Initialized", "Ready", "ContainersReady", "PodScheduled"]
        .map(|name| json!({"type": name, "status": "True", "lastTransitionTime": since}));
    let statuses = containers.iter().map(|Container { name, image }| json!({
        "name": name, "image": image, "imageID": image, "containerID": format!("hollow://{uid}-{name}"),
        "ready": true, "started": true, "restartCount": 0, "state": {"running": {"startedAt": since}},
    }));
    let status = json!({
        "phase": "Running", "startTime": since, "conditions": conditions, "containerStatuses": statuses.collect::<Vec<_>>(),
        "hostIP": node.ip, "hostIPs": [{"ip": node.ip}], "podIP": ip, "podIPs": [{"ip": ip}],
    });
    pods.insert(uid.clone(), RunningPod { ip, containers });
    Ok(Some(PodReport {
        namespace: metadata.namespace,
        name: metadata.name,
        uid,
        status: serde_json::to_vec(&status)?.into(),
        gone,
    }))
}

fn describe(node: &Node, pods: &Pods, number: u64) -> NodeDescription {
    let used = Usage {
        cpu_nanos: number * 1_000_000,
        memory_bytes: 1 << 20,
    };
    let has_usage = number.is_multiple_of(POLLS_PER_USAGE);
    let usage = pods
        .iter()
        .filter(|_| has_usage)
        .map(|(uid, pod)| PodUsage {
            uid: uid.clone(),
            containers: pod
                .containers
                .iter()
                .map(|container| (container.name.clone(), used))
                .collect(),
        });
    NodeDescription {
        container_runtime_version: "hollow://1".to_owned(),
        cpu_millis: 4_000,
        memory_bytes: 16 << 30,
        pods_max: 110,
        addresses: vec![node.ip.into()],
        active_pods: pods.len(),
        running_pods: pods.len(),
        usage: usage.collect(),
        usage_missing: !has_usage,
        machine: Some(used),
        number,
        wall_ms: Some(node.fleet.clock.wall_time().as_millisecond()),
        ..NodeDescription::default()
    }
}
