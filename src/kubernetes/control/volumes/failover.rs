//! Decides whether a claim with `kagero.dev/failover-after` can give up its volume, and what goes with it
//! (`src/docs/failover.md`). [`Failovers`] keeps the volume's lease. The dispatcher waits for its end, and writes the
//! [`Plan`].

mod controller;
mod lease;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

pub(crate) use controller::Failovers;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_records::backups::INTERVAL;
use kagero_records::claim_backups::{Backup, interval_of};
use kagero_records::volume_leases::{FAILOVER_AFTER, LEASE, VolumeLease};
use kagero_resource::cache::PodSummary;
use kagero_resource::cache::claim_phase::Phase;
use kagero_resource::cache::drain::is_held;
use kagero_resource::cache::pods::is_terminated;
use kagero_resource::cache::storage::{
    LOCAL_PATH, annotation, claim_reference, claims_of, class_of, folder_node, is_movable, phase,
    volume_name,
};
use kagero_resource::{Cache, ObjectKey};

use super::found::volume_generation;
use super::{lost, refill};

/// A shorter lease would not last through a restart of the node's process and an election.
const AFTER_SECONDS_MIN: u32 = 60;
/// Each new leader waits anew, so a much longer wait might never end.
const AFTER_SECONDS_MAX: u32 = 24 * 3_600;

/// Why a claim cannot fail over.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// It goes away by itself while the node runs.
    #[error("{0}")]
    Passing(String),
    /// Somebody must act.
    #[error("{0}")]
    Lasting(String),
}

/// A volume that is given up.
#[derive(Clone, Debug)]
pub struct Refill {
    /// Its claim.
    pub claim: ObjectMeta,
    /// The volume as it must be written, if it still has this resource version.
    pub volume: PersistentVolume,
    /// What the claim goes on with.
    pub backup: Backup,
}

/// The failover of a claim, and of those that share pods with it.
#[derive(Debug, Default)]
pub struct Plan {
    /// The longest lease that one of the pods may hold.
    pub lease: Duration,
    /// All are written, or none.
    pub refills: Vec<Refill>,
    /// Their pods as another node would have to take them: without a node, and without the volumes that are made there.
    pub pods: Vec<(ObjectKey, Arc<Pod>)>,
}

/// A bound claim, and its volume.
#[derive(Clone, Copy)]
struct Bound<'a> {
    cache: &'a Cache,
    key: &'a ObjectKey,
    claim: &'a PersistentVolumeClaim,
    volume: &'a PersistentVolume,
}

/// What would happen if the claim's node were lost. The plan is empty while the claim is between two volumes.
pub fn plan(cache: &Cache, key: &ObjectKey) -> Result<Plan, Obstacle> {
    let (mut plan, mut pods) = (Plan::default(), BTreeMap::new());
    let (mut seen, mut open) = (BTreeSet::from([key.clone()]), vec![key.clone()]);
    let mut elsewhere = BTreeSet::new();
    while let Some(next) = open.pop() {
        let Some(bound) = Bound::of(cache, &next) else {
            continue;
        };
        let is_other = next != *key;
        if is_other && folder_node(bound.volume).is_none() {
            elsewhere.insert(next.name.clone());
            continue;
        }
        if is_other && lost::is_recreated(cache, bound.claim) {
            continue;
        }
        let blame = |why| {
            format!(
                "a pod also uses the claim {}, which cannot fail over: {why}",
                next.name
            )
        };
        let (refill, seconds) = bound.refill().map_err(|obstacle| match obstacle {
            Obstacle::Passing(why) if is_other => Obstacle::Passing(blame(why)),
            Obstacle::Lasting(why) if is_other => Obstacle::Lasting(blame(why)),
            own => own,
        })?;
        plan.lease = plan.lease.max(Duration::from_secs(seconds.into()));
        plan.refills.push(refill);
        for (pod_key, pod) in bound.pods() {
            let used = claims_of(pod).filter(|used| !used.ephemeral);
            let used = used.map(|used| ObjectKey::new(&key.namespace, used.claim));
            open.extend(used.filter(|used| seen.insert(used.clone())));
            pods.entry(pod_key.clone())
                .or_insert_with(|| Pod::clone(pod));
        }
    }
    choose_one_moment(cache, &key.namespace, &mut plan.refills);
    for (key, mut pod) in pods {
        let spec = pod.spec.get_or_insert_default();
        spec.node_name = None;
        spec.volumes.get_or_insert_default().retain(|volume| {
            claim_reference(&key.name, volume).is_none_or(|used| elsewhere.contains(&used.claim))
        });
        pod.status = None;
        plan.pods.push((key, Arc::new(pod)));
    }
    Ok(plan)
}

/// Orders each refill. A machine may have died between recording one claim's backup and the next one's; the first claim
/// then takes the backup before.
fn choose_one_moment(cache: &Cache, namespace: &str, refills: &mut [Refill]) {
    let record_of = |claim: &ObjectMeta| {
        let name = claim.name.as_deref().unwrap_or_default();
        refill::record_of(cache, &ObjectKey::new(namespace, name))
    };
    // The backup that a volume was filled from is the operator's choice for that claim alone.
    let made_here = refills
        .iter()
        .filter(|it| refill::origin(&it.volume).as_ref() != Some(&it.backup));
    let moment = made_here.map(|refill| refill.backup.time).min();
    for Refill {
        claim,
        volume,
        backup,
    } in refills
    {
        let record = record_of(claim);
        if let Some(previous) = record.previous
            && Some(backup.time) != moment
            && Some(previous.time) == moment
            && (&previous.uid, previous.generation) == (&backup.uid, backup.generation)
            && previous.is_after(record.discarded.as_ref())
            && !record.damaged.contains_key(&previous)
        {
            *backup = previous;
        }
        let given_up = Phase::GivenUp(Some(backup.object()));
        volume.metadata = given_up.volume_entry(volume).applied();
    }
}

/// Whether the claim's volume was given up after its lease had ended. Then none of its pods runs, not even a tied one.
pub(super) fn has_lease_ended(cache: &Cache, claim: &PersistentVolumeClaim) -> bool {
    let volume =
        cache.get::<PersistentVolume>(&ObjectKey::new("", volume_name(claim).unwrap_or_default()));
    volume
        .and_then(|volume| VolumeLease::of(volume))
        .is_some_and(|lease| lease.ended)
}

/// The length of the lease that a claim asks for, in seconds.
pub(super) fn lease_seconds(claim: &ObjectMeta) -> Result<u32, Obstacle> {
    let Some(text) = annotation(claim, FAILOVER_AFTER) else {
        return Err(Obstacle::Lasting(format!(
            "it lacks the annotation {FAILOVER_AFTER}"
        )));
    };
    let time = text.parse::<SignedDuration>().ok();
    match time.and_then(|time| u32::try_from(time.as_secs()).ok()) {
        Some(seconds @ AFTER_SECONDS_MIN..=AFTER_SECONDS_MAX) => Ok(seconds),
        _ => Err(Obstacle::Lasting(format!(
            "{FAILOVER_AFTER}: {text:.40} is not a time from 1m to 24h, such as 5m"
        ))),
    }
}

/// Like [`lease_seconds`], for a folder, which goes on from a backup.
fn asked_seconds(claim: &ObjectMeta) -> Result<u32, Obstacle> {
    let seconds = lease_seconds(claim)?;
    interval_of(claim).map(|_| seconds).ok_or_else(|| {
        Obstacle::Lasting(format!(
            "it gets no backups. Add an annotation such as {INTERVAL}=5m"
        ))
    })
}

impl<'a> Bound<'a> {
    /// `None` also if the volume is given up, or a move has saved it. A move that has only begun does not count.
    fn of(cache: &'a Cache, key: &'a ObjectKey) -> Option<Self> {
        let claim: &PersistentVolumeClaim = cache.get::<PersistentVolumeClaim>(key)?;
        let volume: &PersistentVolume =
            cache.get::<PersistentVolume>(&ObjectKey::new("", volume_name(claim)?))?;
        let stays = !Phase::of_volume(volume).is_between_folders();
        let is_bound = phase(claim) == "Bound" && claim.metadata.deletion_timestamp.is_none();
        (stays && is_bound).then_some(Self {
            cache,
            key,
            claim,
            volume,
        })
    }

    fn node(self) -> &'a str {
        folder_node(self.volume).unwrap_or_default()
    }

    /// The claim's pods that have not ended, with or without a node. A held pod stands for its successor, which a
    /// StatefulSet makes only afterwards.
    fn pods(self) -> Vec<(&'a ObjectKey, &'a Arc<Pod>)> {
        let pods = self
            .cache
            .pods_matching(&self.key.namespace, PodSummary::has_claims);
        pods.filter(|(_, pod)| {
            (!is_terminated(pod) || is_held(pod))
                && claims_of(pod).any(|used| used.claim == self.key.name)
        })
        .collect()
    }

    /// Like [`asked_seconds`], if another node could make the volume anew.
    fn seconds(self) -> Result<u32, Obstacle> {
        let seconds = asked_seconds(&self.claim.metadata)?;
        let class = class_of(self.cache, self.claim).map(|class| &**class);
        let is_own_folder = is_movable(self.claim, class, self.volume);
        is_own_folder.then_some(seconds).ok_or_else(|| {
            Obstacle::Lasting(format!(
                "that needs a volume that a class of {LOCAL_PATH} has made for this claim"
            ))
        })
    }

    fn backup(self) -> Result<Backup, Obstacle> {
        let (meta, record) = (
            &self.claim.metadata,
            refill::record_of(self.cache, self.key),
        );
        let first_generation = refill::first_generation(meta, self.volume);
        let origin = refill::origin(self.volume);
        let backup = refill::backup_for(meta, Some(self.volume), &record)
            .filter(|backup| backup.is_since(first_generation) || Some(backup) == origin.as_ref());
        match (backup, &record.failure) {
            (Some(backup), _) if record.damaged.contains_key(&backup) => {
                Err(Obstacle::Lasting(format!(
                    "its backup {} is damaged; see `kagero backup verify`",
                    backup.object()
                )))
            }
            (Some(backup), _)
                if backup.generation > volume_generation(self.volume)
                    && Some(&backup) != origin.as_ref() =>
            {
                Err(Obstacle::Lasting(format!(
                    "its backup {} is of a folder that this cluster does not know; decide by `kagero backup restore` or \
                     `discard`, with --claim",
                    backup.object()
                )))
            }
            (Some(backup), _) => Ok(backup),
            (None, Some(failure)) => Err(Obstacle::Lasting(format!(
                "its backups fail: {}",
                failure.message
            ))),
            (None, None) => Err(Obstacle::Passing(
                "its folder has no backup yet; `kagero backup save` makes one".to_owned(),
            )),
        }
    }

    /// Also returns the longest lease that a writer may hold, in seconds.
    fn refill(self) -> Result<(Refill, u32), Obstacle> {
        let lease = self.next_lease(self.seconds()?);
        let seconds = lease.confirmed.ok_or_else(|| self.why_unconfirmed())?;
        let (backup, mut volume) = (self.backup()?, self.volume.clone());
        let annotations = volume.metadata.annotations.get_or_insert_default();
        annotations.insert(
            LEASE.to_owned(),
            VolumeLease {
                ended: true,
                ..lease
            }
            .encode(),
        );
        let claim = self.claim.metadata.clone();
        Ok((
            Refill {
                claim,
                volume,
                backup,
            },
            seconds,
        ))
    }
}
