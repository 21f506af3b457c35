//! Claims: their data, their room, and their backups.

use std::collections::BTreeMap;

use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kagero_csi::volumes::is_registered;
use kagero_records::backup_tasks::ClaimData;
use kagero_records::problems::{Object, Reason, Volume};
use kagero_records::usage::Supply;
use kagero_records::vitals::{AMPLE_BYTES, VolumeSpace};
use kagero_records::volume_leases::FAILOVER_CONDITION;
use kagero_resource::ObjectKey;
use kagero_resource::cache::storage::{
    LOCAL_PATH, SELECTED_NODE, STORAGE_PROVISIONER, annotation, bound_volume, class_name, class_of,
    folder_node, phase, requested_bytes, volume_phase, waits_for_first_consumer,
};

use super::folders;
use super::machines::is_below;
use crate::evidence::last_warning;
use crate::finding::{Finding, Findings, minutes, object_of, time_of};
use crate::words::{bytes, count, kubectl, span};

const FREE_PERCENT_MIN: u64 = 10;
const CRITICAL_FREE_PERCENT: u64 = 3;
/// A backup is overdue this long after its time, or half an interval after it if that is longer. Its upload takes time.
const BACKUP_SLACK_MIN: SignedDuration = minutes(10);
/// How long the first backup may take: it begins within 5 minutes, and uploads everything.
const FIRST_BACKUP_PATIENCE: SignedDuration = minutes(30);

/// Checks one part of a claim.
type Part<'a> = &'a dyn Fn(&Check<'_>) -> Option<Finding>;

pub(super) fn check(findings: &mut Findings<'_>) -> Vec<Volume> {
    let facts = findings.facts;
    let data: BTreeMap<&str, &ClaimData> = facts.claims.iter().map(|it| (&*it.claim, it)).collect();
    let spaces: BTreeMap<&ObjectKey, (&str, &VolumeSpace)> = facts
        .vitals()
        .flat_map(|(node, vitals)| vitals.volumes.iter().map(move |it| (&it.claim, (node, it))))
        .collect();
    let mut volumes = Vec::new();
    for (key, claim) in facts.cache.list::<PersistentVolumeClaim>() {
        if claim.metadata.deletion_timestamp.is_some() {
            continue;
        }
        let node = bound_volume(&facts.cache, key).and_then(|volume| folder_node(volume));
        let node_away = node.and_then(|node| findings.node_away(node));
        let (data, space) = (
            data.get(&*key.to_string()).copied(),
            spaces.get(key).copied(),
        );
        // Each sees the findings of those before it.
        let parts: [Part<'_>; 8] = [
            &|check| {
                data.and_then(|data| check.data(data))
                    .or_else(|| check.outdated())
                    .or_else(|| check.binding())
            },
            &|check| check.loss(),
            &|check| space.and_then(|(node, space)| check.room(node, space)),
            &|check| check.backups(data?),
            &|check| check.drained(),
            &|check| check.damage(data?),
            &|check| check.failover(),
            &|check| check.following(),
        ];
        let object = object_of(&**claim);
        for part in parts {
            let check = Check {
                findings,
                key,
                claim,
                object: &object,
                node_away: node_away.as_ref(),
            };
            if let Some(finding) = part(&check) {
                findings.add(Some(&claim.metadata), finding);
            }
        }
        if node.is_some_and(|node| !facts.nodes.get(node).is_some_and(Result::is_ok)) {
            findings.cannot_check(&object, Reason::VolumeFilling);
        }
        volumes.push(Volume {
            namespace: key.namespace.clone(),
            claim: key.name.clone(),
            node: node.map(str::to_owned),
            size_bytes: requested_bytes(claim),
            capacity_bytes: space.map(|(_, space)| space.bytes.capacity),
            free_bytes: space.map(|(_, space)| space.bytes.available),
            backup_interval: data.and_then(|data| data.interval.clone()),
            backup_time: data.and_then(|data| data.backup_time),
            problems: findings.ids_of(&object),
        });
    }
    for (_, volume) in facts.cache.list::<PersistentVolume>() {
        if let Some(finding) = folders::found(findings, volume).or_else(|| failed_volume(volume)) {
            findings.add(Some(&volume.metadata), finding);
        }
    }
    folders::lost_paths(findings);
    volumes
}

pub(super) struct Check<'a> {
    pub findings: &'a Findings<'a>,
    pub key: &'a ObjectKey,
    pub claim: &'a PersistentVolumeClaim,
    pub object: &'a Object,
    /// The finding about the machine that has its folder.
    node_away: Option<&'a String>,
}

impl Check<'_> {
    pub(super) fn about(&self, reason: Reason, what: &str) -> Finding {
        let Object {
            namespace, name, ..
        } = self.object;
        Finding::new(
            self.object.clone(),
            reason,
            format!("Volume {namespace}/{name} {what}"),
        )
        .remedy(format!("{} shows more", kubectl("describe", self.object)))
    }

    /// The finding that says that the object store fails.
    pub(super) fn failing_store(&self) -> Option<String> {
        let store = self.findings.find(&Object::cluster(), Reason::StoreFailing);
        store.filter(|_| matches!(self.findings.facts.store, Some(Err(_))))
    }

    /// The finding that says that its folder adds no backup.
    pub(super) fn paused_by(&self) -> Option<String> {
        self.outdated().map(|finding| finding.id())
    }

    fn data(&self, data: &ClaimData) -> Option<Finding> {
        let finding = self
            .about(Reason::ClaimWithoutData, "lacks its data")
            .cause(data.waiting.as_ref()?);
        // A pod that needs it is down, which is critical by itself.
        Some(match self.node_away {
            Some(_) => finding.because(self.node_away.cloned()),
            None if data.is_arriving => finding.patience(minutes(15)),
            None => finding.critical(),
        })
    }

    fn binding(&self) -> Option<Finding> {
        let (facts, claim) = (self.findings.facts, self.claim);
        let class = class_of(&facts.cache, claim);
        let selected = annotation(&claim.metadata, SELECTED_NODE);
        let waits_for_pod =
            class.is_some_and(|class| waits_for_first_consumer(class)) && selected.is_none();
        if phase(claim) == "Bound" || waits_for_pod {
            return None;
        }
        let reasons = [
            "ProvisioningFailed",
            "FailedBinding",
            "VolumeMismatch",
            "RestoreFailed",
        ];
        // The controller names the provisioner that it waits for.
        let missing_driver = annotation(&claim.metadata, STORAGE_PROVISIONER)
            .filter(|it| *it != LOCAL_PATH && !is_registered(&facts.cache, it));
        let cause = match (
            last_warning(facts, self.object, &reasons),
            class_name(claim),
        ) {
            (Some(event), _) => event.message,
            (None, Some(name)) if class.is_none() && !name.is_empty() => {
                format!("there is no StorageClass {name}")
            }
            (None, _) => missing_driver.map_or_else(
                || "no volume was made or found for it".to_owned(),
                |driver| format!("no machine has its storage driver {driver}, and no other program has made a volume"),
            ),
        };
        let finding = self
            .about(Reason::ClaimPending, "is not made")
            .cause(cause)
            .patience(minutes(1));
        Some(finding.because(selected.and_then(|node| self.findings.node_away(node))))
    }

    fn room(&self, node: &str, space: &VolumeSpace) -> Option<Finding> {
        let VolumeSpace {
            bytes: room,
            inodes,
            ..
        } = *space;
        let (supply, cause) = if room.available < AMPLE_BYTES && is_below(room, FREE_PERCENT_MIN) {
            (
                room,
                format!(
                    "{} of {} are free",
                    bytes(room.available),
                    bytes(room.capacity)
                ),
            )
        } else if is_below(inodes, FREE_PERCENT_MIN) {
            (
                inodes,
                format!(
                    "{} of {} inodes are free",
                    inodes.available, inodes.capacity
                ),
            )
        } else {
            return None;
        };
        let answer = self
            .findings
            .facts
            .nodes
            .get(node)
            .and_then(|it| it.as_ref().ok());
        let is_disk = |disk: Supply| disk.capacity == room.capacity;
        let is_on_disk = answer.is_some_and(|vitals| vitals.disk.is_some_and(is_disk));
        let disk = self
            .findings
            .find(&Object::new("Node", "", node), Reason::DiskFilling);
        let finding = self
            .about(Reason::VolumeFilling, "is nearly full")
            .cause(cause)
            .remedy("delete files in it, or give it a larger volume or disk")
            .critical_if(is_below(supply, CRITICAL_FREE_PERCENT))
            .because(disk.filter(|_| is_on_disk));
        Some(finding)
    }

    fn backups(&self, data: &ClaimData) -> Option<Finding> {
        let (now, interval) = (self.findings.facts.now, data.period.as_ref()?);
        let cause = self.paused_by().or_else(|| self.failing_store());
        let failing = self.about(Reason::BackupFailing, "is not backed up");
        let interval = match (interval, &data.failure) {
            (Err(why), _) => return Some(failing.cause(why).remedy("correct the annotation")),
            (_, Some(failure)) => {
                let remedy = "fix that cause, and then try it with `kagero backup save`";
                let failing = failing.cause(&failure.message).remedy(remedy);
                return Some(failing.since(Some(failure.since)).because(cause));
            }
            (Ok(interval), None) => *interval,
        };
        if phase(self.claim) != "Bound" || data.waiting.is_some() && self.node_away.is_none() {
            return None;
        }
        let finding = match data.backup_time {
            None => self
                .about(Reason::BackupOverdue, "has no backup yet")
                .cause(format!(
                    "it asks for one every {}, and none is complete",
                    span(interval)
                ))
                .patience(FIRST_BACKUP_PATIENCE),
            Some(time)
                if now.duration_since(time) > interval + BACKUP_SLACK_MIN.max(interval / 2) =>
            {
                let age = span(now.duration_since(time));
                self.about(Reason::BackupOverdue, &format!("has no backup for {age}"))
                    .cause(format!("it asks for one every {}", span(interval)))
                    // After the whole cluster was off, all backups are old.
                    .patience(minutes(5))
            }
            Some(_) => return None,
        };
        Some(finding.because(self.node_away.cloned().or(cause)))
    }

    fn damage(&self, data: &ClaimData) -> Option<Finding> {
        (data.damaged > 0).then(|| {
            self.about(Reason::BackupDamaged, "has damaged backups")
                .cause(format!(
                    "{} cannot be restored",
                    count(data.damaged, "backup")
                ))
                .remedy("`kagero backup list` names them; make a new one with `kagero backup save`")
                .critical_if(data.backup_time.is_none())
        })
    }

    fn failover(&self) -> Option<Finding> {
        let mut conditions = self.claim.status.as_ref()?.conditions.iter().flatten();
        let unready =
            conditions.find(|it| it.type_ == FAILOVER_CONDITION && it.status == "False")?;
        let backups = self.findings.find(self.object, Reason::BackupFailing);
        let finding = self
            .about(Reason::FailoverUnready, "would not fail over")
            .cause(
                unready
                    .message
                    .as_deref()
                    .filter(|it| !it.is_empty())
                    .unwrap_or("it is not ready for that"),
            )
            .since(time_of(unready.last_transition_time.as_ref()))
            .patience(FIRST_BACKUP_PATIENCE)
            .because(self.node_away.cloned().or(backups).or(self.paused_by()));
        Some(finding)
    }
}

fn failed_volume(volume: &PersistentVolume) -> Option<Finding> {
    let phase =
        Some(volume_phase(volume)).filter(|phase| matches!(*phase, "Failed" | "Pending"))?;
    let (object, status) = (object_of(volume), volume.status.as_ref()?);
    let remedy = format!("{} shows more", kubectl("describe", &object));
    let finding = Finding::new(
        object.clone(),
        Reason::VolumeFailed,
        format!("{object} is not usable"),
    )
    .cause(format!(
        "its phase is {phase}. {}",
        status.message.as_deref().unwrap_or_default()
    ))
    .remedy(remedy)
    .since(time_of(status.last_phase_transition_time.as_ref()))
    .patience(minutes(5));
    Some(finding)
}
