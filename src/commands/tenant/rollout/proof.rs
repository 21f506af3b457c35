//! [`Proof`]: a new image is on trial until the members have run it for a while without a crash. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;
use kagero_records::tenants::Spec;
use kagero_resource::cache::nodes::INCARNATION;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::host::Host;
use crate::plan::Plan;
use crate::pods::Pods;
use crate::record::{Member, Placement, Record, Stored, Tenant};
use crate::resolve::Resolved;
use crate::resolve::version::{self, are_same};
use crate::{is_ready, name_of, text};

const TRIAL_SECONDS_DEFAULT: u32 = 180;

/// How long a tenant wants an image to have run.
pub fn length(spec: &Spec) -> Duration {
    Duration::from_secs(spec.trial_seconds.unwrap_or(TRIAL_SECONDS_DEFAULT).into())
}

/// Whether the tenant neither has the image, nor returns to it from a trial.
pub fn is_new(record: &Record, proof: Option<&Proof>, image: &str) -> bool {
    !are_same(&record.image, image)
        && proof.is_none_or(|it| !are_same(&it.former.record.image, image))
}

/// Refuses an earlier release without consent. A change that has begun needs none, and neither does the way back from a trial.
pub fn check_consent(stored: &Stored, spec: &Spec) -> anyhow::Result<()> {
    let proof = stored.proof();
    let has_begun = stored
        .rollout()
        .is_some_and(|it| it.wanted.image == spec.image);
    if !stored.record.is_founded || has_begun || !is_new(&stored.record, proof, &spec.image) {
        return Ok(());
    }
    version::check_downgrade(&stored.record.image, &spec.image, spec.allow_downgrade)
}

/// Whether all these members have the image.
pub fn are_with(image: &str, members: &[Member]) -> bool {
    let has_it = |it: &Member| are_same(text(&it.pod["spec"]["containers"][0]["image"]), image);
    members.iter().all(has_it)
}

/// What ran before a trial.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Former {
    /// Without `members`.
    pub record: Box<Record>,
    pub placement: Placement,
}

impl Former {
    pub fn of(tenant: &Tenant) -> Self {
        Self {
            record: Box::new(Record {
                members: Vec::new(),
                ..tenant.record.clone()
            }),
            placement: tenant.placement.clone(),
        }
    }

    /// The options with which the tenant goes back, and whether they are all as they were. New disks may have the newest
    /// state, so they stay, with the options that have chosen their machines.
    pub fn options(self, now: &Tenant, plan: Plan) -> (Resolved, bool) {
        let (mut record, mut placement) = (*self.record, self.placement);
        let disks: Vec<_> = now.record.members.iter().map(|it| it.disk).collect();
        let has_same_disks = record.settled.iter().map(|it| &it.disk).eq(&disks);
        if !has_same_disks {
            (record.size, record.is_spread) = (now.record.size, now.record.is_spread);
            record.node_selector.clone_from(&now.record.node_selector);
            placement.tolerations.clone_from(&now.placement.tolerations);
        }
        // Only the spec allows privileged pods again.
        if now.record.nested == 0 {
            record.nested = 0;
        }
        let resolved = Resolved {
            record,
            plan,
            placement,
            disks,
        };
        (resolved, has_same_disks)
    }
}

/// The trial of one tenant's image.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Proof {
    pub former: Former,
    /// When all members had the image.
    pub since: Option<Timestamp>,
    /// The processes of each node that has had a member. Each after the first excuses one restart.
    starts: BTreeMap<String, BTreeSet<String>>,
}

impl Proof {
    pub fn new(former: Former, members: &[Member], pods: &Pods, host: &Host) -> Self {
        let mut proof = Self {
            former,
            since: None,
            starts: BTreeMap::new(),
        };
        proof.note_starts(members, pods, host);
        proof
    }

    pub fn note_starts(&mut self, members: &[Member], pods: &Pods, host: &Host) {
        for Placed { node, .. } in placed(members, pods, host) {
            let start = text(&node["metadata"]["annotations"][INCARNATION]);
            let starts = self.starts.entry(name_of(node).to_owned()).or_default();
            starts.insert(start.to_owned());
        }
    }

    /// Describes a restart of a member with this image that its machine does not explain.
    pub fn crash(
        &self,
        image: &str,
        members: &[Member],
        pods: &Pods,
        host: &Host,
    ) -> Option<String> {
        let mut now = self.clone();
        now.note_starts(members, pods, host);
        placed(members, pods, host).find_map(|Placed { pod, node, .. }| {
            let container = &pod["status"]["containerStatuses"][0];
            let end = &container["lastState"]["terminated"];
            let starts = now.starts[name_of(node)].len() as u64;
            let has_crashed = pod["spec"]["containers"][0]["image"] == image
                && container["restartCount"].as_u64() >= Some(starts)
                && end["reason"] != "ContainerStatusUnknown";
            has_crashed.then(|| {
                let code = end["exitCode"].as_i64();
                let words = [
                    format!("pod {} has restarted", name_of(pod)),
                    code.map_or_default(|it| format!("exit code {it}")),
                    text(&end["reason"]).to_owned(),
                    last_lines(text(&end["message"])),
                ];
                let words: Vec<_> = words.into_iter().filter(|it| !it.is_empty()).collect();
                words.join(": ")
            })
        })
    }

    /// Whether the time is up, by the leader's clock and by those of the members' machines.
    pub fn is_due(
        &self,
        length: Duration,
        now: Timestamp,
        members: &[Member],
        pods: &Pods,
        host: &Host,
    ) -> bool {
        self.since.is_some_and(|it| is_older(it, length, now))
            && have_lasted(length, now, members, pods, host)
    }
}

/// Whether most members are on machines that are up, and each of those has been running for so long.
pub fn have_lasted(
    length: Duration,
    now: Timestamp,
    members: &[Member],
    pods: &Pods,
    host: &Host,
) -> bool {
    let has_lasted = |Placed { pod, .. }| {
        let start = &pod["status"]["containerStatuses"][0]["state"]["running"]["startedAt"];
        is_ready(pod)
            && text(start)
                .parse()
                .is_ok_and(|it| is_older(it, length, now))
    };
    present(members, pods, host).len() * 2 > members.len()
        && placed(members, pods, host).all(has_lasted)
}

/// The members that have a pod on a machine that is up.
pub fn present(members: &[Member], pods: &Pods, host: &Host) -> BTreeSet<usize> {
    placed(members, pods, host).map(|it| it.index).collect()
}

/// The same, if their programs have been started. What then goes wrong is not the host's fault.
pub fn started(members: &[Member], pods: &Pods, host: &Host) -> BTreeSet<usize> {
    let has_started = |it: &Placed<'_>| {
        !text(&it.pod["status"]["containerStatuses"][0]["containerID"]).is_empty()
    };
    let all = placed(members, pods, host);
    all.filter(has_started).map(|it| it.index).collect()
}

/// The end of a log, in one line. A panic takes three.
fn last_lines(log: &str) -> String {
    let lines: Vec<_> = log.trim().lines().collect();
    lines[lines.len().saturating_sub(3)..].join(" ")
}

fn is_older(time: Timestamp, length: Duration, now: Timestamp) -> bool {
    Duration::try_from(now.duration_since(time)).is_ok_and(|age| age >= length)
}

struct Placed<'a> {
    index: usize,
    pod: &'a Value,
    node: &'a Value,
}

fn placed<'a>(
    members: &'a [Member],
    pods: &'a Pods,
    host: &'a Host,
) -> impl Iterator<Item = Placed<'a>> {
    members.iter().enumerate().flat_map(move |(index, member)| {
        pods.of(&member.pod).filter_map(move |pod| {
            let node = host.node(text(&pod["spec"]["nodeName"]));
            let node = node.filter(|it| is_ready(it))?;
            Some(Placed { index, pod, node })
        })
    })
}
