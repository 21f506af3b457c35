//! Nodes: whether they are there, and what they lack.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Node, NodeCondition, Pod};
use kagero_records::machines::Power;
use kagero_records::problems::{Object, Reason};
use kagero_records::usage::Supply;
use kagero_records::vitals::{Vitals, is_filling};
use kagero_resource::ObjectKey;
use kagero_resource::cache::nodes::{
    STATE_UNSAVED, announced_termination_of, condition, is_ready, join_token,
};
use kagero_resource::cache::shutdown::{last_shutdown, shuts_down};

use super::{disks, fleet, settings};
use crate::evidence::recent_report;
use crate::facts::Facts;
use crate::finding::{Finding, Findings, id_of, minutes, object_of, time_of};
use crate::words::{count, kubectl, span};

/// A cloud may have no Spot capacity for half an hour.
pub(super) const EVICTED_PATIENCE: SignedDuration = minutes(60);
/// As long as pods that cannot move wait for a machine that reboots.
const REBOOT_PATIENCE: SignedDuration = minutes(15);
/// A quick reboot may be over before the deadline of its notice.
pub(super) const SHUTDOWN_LEAD: SignedDuration = minutes(1);
/// How long a machine that the cloud has started may take to answer.
const BOOT_PATIENCE: SignedDuration = minutes(3);
/// How long after the end of its notice the cloud may still list a machine as running.
const STOP_TIME_MAX: SignedDuration = minutes(10);
/// What only a node that answers can refute.
const MEASURED: [Reason; 4] = [
    Reason::DiskFilling,
    Reason::NodePressure,
    Reason::StateNotKept,
    Reason::NodeCertificateNotRenewed,
];
/// A node flaps if it was lost this often within [`FLAP_WINDOW`], without a notice.
const FLAPS_MIN: usize = 3;
const FLAP_WINDOW: SignedDuration = minutes(15);
/// How long a pod's eviction for lack of memory or disk stays on the list.
const EVICTION_MEMORY: SignedDuration = minutes(15);

/// When each node has stopped being ready, without a notice and within [`FLAP_WINDOW`].
#[derive(Default)]
pub(crate) struct Outages(BTreeMap<String, Vec<Timestamp>>);

impl Outages {
    pub(crate) fn follow(&mut self, facts: &Facts) {
        for (key, node) in facts.cache.list::<Node>() {
            if !is_ready(node)
                && announced_termination_of(node).is_none()
                && let Some(since) = condition(node, "Ready").and_then(changed_at)
            {
                let times = self.0.entry(key.name.clone()).or_default();
                if times.last() != Some(&since) {
                    times.push(since);
                }
            }
        }
        self.0.retain(|_, times| {
            times.retain(|time| facts.now.duration_since(*time) < FLAP_WINDOW);
            !times.is_empty()
        });
    }
}

fn changed_at(condition: &NodeCondition) -> Option<Timestamp> {
    time_of(condition.last_transition_time.as_ref())
}

pub(super) fn is_below(supply: Supply, percent: u64) -> bool {
    u128::from(supply.available) * 100 < u128::from(supply.capacity) * u128::from(percent)
}

pub(super) fn check(findings: &mut Findings<'_>, outages: &Outages) {
    let facts = findings.facts;
    let (pooled, loads) = (fleet::pooled_machines(facts), loads(facts));
    for (key, node) in facts.cache.list::<Node>() {
        let mut found = Vec::new();
        let is_measured = is_ready(node) && facts.nodes.get(&key.name).is_some_and(Result::is_ok);
        for reason in MEASURED.into_iter().filter(|_| !is_measured) {
            findings.cannot_check(&object_of(&**node), reason);
        }
        let orderly_stop = orderly_stop(facts, node);
        if is_ready(node) {
            let losses = outages.0.get(&key.name).map_or(0, Vec::len);
            found.extend((losses >= FLAPS_MIN).then(|| flapping(node, losses)));
            found.extend(orderly_stop.map(|_| restarting(node)));
            found.extend(conditions(facts, node));
            found.extend(pods_on(facts, node, loads[&key.name]));
            found.extend(alarms(facts, node));
            match facts.nodes.get(&key.name) {
                Some(Ok(vitals)) => found.extend(of_vitals(facts, node, vitals)),
                Some(Err(why)) => found.push(unmeasured(node, why)),
                None => {}
            }
        } else if let Some(power) = fleet::machine_id(node).and_then(|id| pooled.get(id)) {
            // A Node keeps the notice of its last stop until it is back.
            let is_stopping = announced_termination_of(node)
                .is_some_and(|notice| facts.now.duration_since(notice.deadline) < STOP_TIME_MAX);
            found.push(if *power == Power::On && !is_stopping {
                // It may have been off for days, and boot just now.
                down(node).since(None).patience(BOOT_PATIENCE)
            } else {
                let pool = findings.find(&Object::cluster(), Reason::PoolShort);
                evicted(node)
                    .patience(EVICTED_PATIENCE)
                    .background()
                    .because(pool)
            });
        } else {
            found.push(away(node));
        }
        for mut finding in found {
            finding.orderly_stop = orderly_stop.filter(|_| finding.reason == Reason::NodeEvicted);
            findings.add(Some(&node.metadata), finding);
        }
    }
}

fn about(node: &Node, reason: Reason, what: &str) -> Finding {
    let object = object_of(node);
    let summary = format!("Machine {} {what}", object.name);
    Finding::new(object, reason, summary)
}

pub(super) fn away_since(node: &Node) -> Option<Timestamp> {
    let created = time_of(node.metadata.creation_timestamp.as_ref());
    condition(node, "Ready").and_then(changed_at).or(created)
}

fn if_gone(node: &Node) -> String {
    format!(
        "If it is gone for good: `kagero remove --lost MACHINE`, or in a cluster that was installed by hand {}",
        kubectl("delete", &object_of(node))
    )
}

fn evicted(node: &Node) -> Finding {
    about(node, Reason::NodeEvicted, "is stopped")
        .cause("its machine was evicted or shut down, and is not back")
        .remedy(format!(
            "start the machine, or wait until the cloud has room. {}",
            if_gone(node)
        ))
        .since(away_since(node))
}

/// When a shutdown was due that is still within its time: from its notice, through the boot, until the pods are back.
fn orderly_stop(facts: &Facts, node: &Node) -> Option<Timestamp> {
    let time = last_shutdown(node)?;
    let is_back = is_ready(node) && time.duration_since(facts.now) <= SHUTDOWN_LEAD;
    (facts.now.duration_since(time) < REBOOT_PATIENCE && (shuts_down(node) || is_back))
        .then_some(time)
}

/// A machine that answers, before or after its stop.
fn restarting(node: &Node) -> Finding {
    let (what, cause) = if shuts_down(node) {
        ("shuts down", "it stops its pods first")
    } else {
        ("has restarted", "its pods start again")
    };
    about(node, Reason::NodeEvicted, what)
        .cause(cause)
        .remedy("wait until the machine and its pods are back")
        .patience(REBOOT_PATIENCE)
        .background()
}

fn away(node: &Node) -> Finding {
    if announced_termination_of(node).is_some() {
        let patience = if shuts_down(node) {
            REBOOT_PATIENCE
        } else {
            EVICTED_PATIENCE
        };
        return evicted(node).patience(patience);
    }
    down(node)
}

fn down(node: &Node) -> Finding {
    let ready = condition(node, "Ready");
    let finding = match ready.filter(|ready| ready.status == "False") {
        Some(ready) => about(node, Reason::NodeNotReady, "cannot run pods")
            .cause(format!(
                "it says: {}",
                ready.message.as_deref().unwrap_or("not ready")
            ))
            .remedy("run `kagero doctor` on it, and read `journalctl -u kagero`")
            .patience(SignedDuration::from_secs(30)),
        None => about(node, Reason::NodeDown, "is down")
            .cause("it does not answer the leader")
            .remedy(format!(
                "check its power and its network, and `systemctl status kagero` on it. {}",
                if_gone(node)
            ))
            // A Node that has just registered has no condition yet.
            .patience(if ready.is_some() {
                SignedDuration::ZERO
            } else {
                minutes(1)
            }),
    };
    finding.critical().since(away_since(node))
}

fn flapping(node: &Node, losses: usize) -> Finding {
    about(node, Reason::NodeFlapping, "comes and goes")
        .cause(format!(
            "it was lost {losses} times within {}",
            span(FLAP_WINDOW)
        ))
        .remedy("check its network and its free memory, and read `journalctl -u kagero` on it")
}

fn conditions(facts: &Facts, node: &Node) -> Vec<Finding> {
    let pressure = |what: &str, remedy: &str| {
        about(node, Reason::NodePressure, &format!("is short of {what}"))
            .cause(format!(
                "it has too little free {what}, so it evicts pods and takes no new ones"
            ))
            .remedy(remedy)
            .patience(minutes(1))
    };
    let describe = |condition: &NodeCondition| {
        match &*condition.type_ {
        "MemoryPressure" => Some(pressure(
            "memory",
            "find the largest pods with `kubectl top pods -A`, and give them memory limits, or add a machine",
        )),
        "DiskPressure" => Some(
            pressure("disk space", &disks::without_sizes(None))
                .cause("it evicts pods whose files fill its disk, and takes only those that have nowhere else to go")
                .because(has_filling_disk(facts, node).then(|| id_of(&object_of(node), Reason::DiskFilling))),
        ),
        "PIDPressure" => Some(pressure(
            "process ids",
            "find the pod that starts so many processes",
        )),
        "ClockSkew" => Some(
            about(node, Reason::ClockSkew, "has another time than the leader")
                .cause("their clocks differ so much that tokens may be refused")
                .remedy("run `timedatectl set-ntp true` on both"),
        ),
        STATE_UNSAVED => Some(
            about(
                node,
                Reason::StateNotKept,
                "cannot save the cluster's state",
            )
            .cause("its disk takes no changes, so a reboot may undo them")
            .remedy("make room on the disk of its --data-dir, or repair it")
            .critical(),
        ),
        _ => None,
    }
    };
    let all = node
        .status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten());
    all.filter(|condition| condition.status == "True")
        .filter_map(|condition| Some(describe(condition)?.since(changed_at(condition))))
        .collect()
}

fn has_filling_disk(facts: &Facts, node: &Node) -> bool {
    let answer = facts.nodes.get(&object_of(node).name);
    let disk = answer.and_then(|answer| answer.as_ref().ok()?.disk);
    disk.is_some_and(is_filling)
}

/// The pods of one node.
#[derive(Clone, Copy, Default)]
struct Load<'a> {
    active: u64,
    /// One that it has evicted lately.
    evicted: Option<&'a ObjectKey>,
}

/// One pass over all pods is far quicker than a search for each pod of each node.
fn loads(facts: &Facts) -> BTreeMap<String, Load<'_>> {
    let nodes = facts.cache.list::<Node>();
    // The copied names are close together in memory.
    let mut loads: BTreeMap<_, _> = nodes
        .map(|(key, _)| (key.name.clone(), Load::default()))
        .collect();
    for (key, pod) in facts.cache.pod_summaries_after(None) {
        if let Some(load) = pod.node_name().and_then(|name| loads.get_mut(name)) {
            load.active += u64::from(pod.is_active());
            let time = pod.evicted_at();
            if time.is_some_and(|time| facts.now.duration_since(time) < EVICTION_MEMORY) {
                load.evicted = Some(key);
            }
        }
    }
    loads
}

fn pods_on(facts: &Facts, node: &Node, Load { active, evicted }: Load<'_>) -> Vec<Finding> {
    let status = evicted.and_then(|key| facts.cache.get::<Pod>(key)?.status.as_ref());
    let evicted = evicted.zip(status).map(|(key, status)| {
        about(node, Reason::PodsEvicted, "has evicted pods")
            .cause(format!(
                "pod {key}: {}",
                status.message.as_deref().unwrap_or("Evicted")
            ))
            .remedy("give its pods requests and limits that fit the machine, or add a machine")
    });
    let allocatable = node
        .status
        .as_ref()
        .and_then(|status| status.allocatable.as_ref());
    let pods_max = allocatable.and_then(|amounts| amounts.get("pods")?.0.parse::<u64>().ok());
    let full = pods_max
        .filter(|pods_max| *pods_max > 1 && active * 100 > pods_max * 95)
        .map(|pods_max| {
            about(node, Reason::NodeFull, "has room for hardly another pod")
                .cause(format!(
                    "it has {} of {pods_max}",
                    count(active as usize, "pod")
                ))
                .remedy("raise its --max-pods, or add a machine")
                .patience(minutes(15))
        });
    evicted.into_iter().chain(full).collect()
}

/// What a node says only by Events.
fn alarms(facts: &Facts, node: &Node) -> Vec<Finding> {
    let recent = |reason, age_max| recent_report(facts, &object_of(node), &[reason], age_max);
    let dns = recent("DnsCommandFailed", minutes(15)).map(|event| {
        about(node, Reason::DnsCommandFailing, "cannot update DNS")
            .cause(event.message)
            .remedy("fix the program of --dns-command; `journalctl -u kagero` has its output")
    });
    let fork = recent("NewerSnapshotFound", minutes(60)).map(|event| {
        about(
            node,
            Reason::StateForked,
            "had changes that the cluster lacks",
        )
        .cause(event.message)
        .remedy("check whether those changes are needed; the machine has kept them")
        .since(Some(event.time))
        .critical()
    });
    dns.into_iter().chain(fork).collect()
}

fn unmeasured(node: &Node, why: &str) -> Finding {
    about(
        node,
        Reason::NodeUnmeasured,
        "does not tell about its disks and sites",
    )
    .cause(why)
    .remedy("upgrade it if it runs an earlier release; otherwise run `kagero doctor` on it")
    .patience(minutes(3))
}

fn of_vitals(facts: &Facts, node: &Node, vitals: &Vitals) -> Vec<Finding> {
    let disk = vitals.disk.filter(|disk| is_filling(*disk)).map(|disk| {
        let (name, found) = (object_of(node).name, vitals.disk_use.as_ref());
        about(node, Reason::DiskFilling, "has a nearly full disk")
            .cause(disks::cause(&facts.cache, &name, disk, found))
            .remedy(disks::remedy(disk, found))
    });
    let journal = vitals.journal_failure.as_ref().map(|why| {
        about(node, Reason::StateNotKept, "has no journal")
            .cause(why)
            .remedy(
                "make room in its --run-dir. Until then, a crash of all processes may undo changes",
            )
    });
    let renewal = vitals.renewal_failure.as_ref().map(|why| {
        about(
            node,
            Reason::NodeCertificateNotRenewed,
            "will lose its access",
        )
        .cause(format!("its certificate was not renewed: {why}"))
        .remedy("give it a new token from `kagero token`, and restart it")
        .patience(minutes(5))
    });
    let found = [disk, journal, renewal, unset(facts, node, vitals)];
    found.into_iter().flatten().collect()
}

/// A voter without a setting that another has would fall silent when it leads.
fn unset(facts: &Facts, node: &Node, vitals: &Vitals) -> Option<Finding> {
    let voters = &facts.votes.answering;
    if !voters.contains(node.metadata.name.as_ref()?) || join_token(node).is_some() {
        return None;
    }
    let mut others = voters
        .iter()
        .filter_map(|name| facts.nodes.get(name)?.as_ref().ok());
    let setting = others.find_map(|other| {
        let lacks_notify = other.notifies && !vitals.notifies;
        let lacks_heartbeat = other.has_heartbeat && !vitals.has_heartbeat;
        lacks_notify
            .then_some("notify")
            .or(lacks_heartbeat.then_some("heartbeat"))
    })?;
    let finding = about(
        node,
        Reason::NotifyUnset,
        &format!("lacks the setting `{setting}`"),
    )
    .cause("other voters have it, and nothing is sent while this one leads")
    .remedy("give all nodes with the secret the same value, and restart them")
    .patience(minutes(5))
    .because(Some(settings::id(setting)));
    Some(finding)
}
