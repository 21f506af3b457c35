//! The pods' part of a machine's departure: one rule that says what happens to a pod now, and when to look again.
//!
//! A termination notice announces that a machine will soon be stopped. Before a [shutdown](kagero_resource::cache::shutdown),
//! only the pods that can move leave, and no deadline shortens their grace periods. The node stops the others itself.
//!
//! | pod | goes as soon as its budget allows | goes whatever its budget says |
//! |---|---|---|
//! | with a volume that moves | yes | at half of the notice |
//! | of a ReplicaSet | once its replacement is ready | at the last moment; in a shutdown only if it is replaced |
//! | of a Job or a DaemonSet, or one that cannot move | no: it works on | at the last moment |
//! | any other, such as a StatefulSet's | if it has a budget, so that its pods take turns; always in a shutdown | at the last moment |
//!
//! The *last moment* leaves the pod its grace period, but is never before half of the notice. In a shutdown it is that half.
//! For a pod whose volume has backups, it also leaves time for the last one.
//! A budget holds only ready pods. Others may have been halted by their node, which saves a volume only after the deletion.
//!
//! This module writes nothing. `replica_set.rs` starts replacements and removes the replaced pods, and
//! `node_lifecycle/notice.rs` removes all others.

use std::sync::Arc;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use kagero_csi::report::Report;
use kagero_csi::volumes::{DriverVolume, registries_of};
use kagero_records::claim_backups::interval_of;
use kagero_resource::cache::budgets::Consent;
use kagero_resource::cache::controller_of;
use kagero_resource::cache::nodes::{TerminationNotice, termination_notice_of};
use kagero_resource::cache::pods::{is_ready, node_name};
use kagero_resource::cache::shutdown::shuts_down;
use kagero_resource::cache::storage::{claims_of, class_of, volume_name, will_move};
use kagero_resource::{Cache, ObjectKey};

use crate::disruption::{BUDGET_CHECK_INTERVAL, Removal};
use crate::mobility::can_move;

/// Pods must end this long before the notice's deadline, because their last statuses must reach the leader, and the
/// cloud's clock may differ from the leader's clock.
const DEADLINE_MARGIN: SignedDuration = SignedDuration::from_secs(2);
/// The shortest grace period. With 0, a pod would be removed without waiting for its node to stop the pod.
const GRACE_SECONDS_MIN: i64 = 1;
/// Kubernetes' default for `terminationGracePeriodSeconds`. It is only a fallback: every stored pod has this field.
const GRACE_SECONDS_DEFAULT: i64 = 30;
/// A pod whose volume is uploaded after its end has one of this many parts of the time that is left.
const UPLOAD_SHARES: i32 = 3;
/// Such a pod stops at least this long before the deadline, if half of the notice allows that.
const UPLOAD_TIME_MIN: SignedDuration = SignedDuration::from_secs(90);

/// What happens to a pod now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    /// It stays through the shutdown, and its node may stop it.
    Stays,
    /// It runs on. Look again after this time, or else when an object changes.
    Waits(Option<Duration>),
    /// It is removed.
    Goes(Removal),
}

/// What becomes of a pod's work when the pod ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    /// Its replacement starts beside it.
    Replica,
    /// It may finish in time.
    Job,
    /// It serves the other pods of its machine.
    Daemon,
    /// Nothing would replace it, or no other node could run the replacement.
    Tied,
    /// Any replacement starts only after its end.
    Other,
}

/// All that decides the [`Fate`] of a pod on a machine with a notice.
#[derive(Clone, Debug)]
pub(crate) struct NoticedPod {
    notice: TerminationNotice,
    /// `None` unless it is a shutdown.
    shutdown: Option<InShutdown>,
    role: Role,
    grace_period: SignedDuration,
    is_ready: bool,
    volumes: Volumes,
    /// It is a storage driver, and the machine has volumes to unmount.
    must_unmount: bool,
}

/// What happens to a pod's volumes after its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Volumes {
    Stay,
    /// They stay, and one gets its last backup.
    GetBackup,
    /// One moves to the pod's next node.
    Move,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InShutdown {
    Leaves,
    Stays,
}

impl NoticedPod {
    /// `None` if the pod's machine has no notice.
    pub(crate) fn of(cache: &Cache, pod: &Pod) -> Option<Self> {
        let node = cache.get::<Node>(&ObjectKey::new("", node_name(pod)?))?;
        let notice = termination_notice_of(node)?;
        let volumes = if has_moving_volume(cache, pod, node) {
            Volumes::Move
        } else if claims(cache, pod).any(|claim| interval_of(&claim.metadata).is_some()) {
            Volumes::GetBackup
        } else {
            Volumes::Stay
        };
        let role = match controller_of(&pod.metadata).map(|owner| owner.kind.as_str()) {
            Some("ReplicaSet" | "ReplicationController") => Role::Replica,
            Some("Job") => Role::Job,
            Some("DaemonSet") => Role::Daemon,
            _ if can_move(cache, pod) => Role::Other,
            _ => Role::Tied,
        };
        // If a Job's pod does not finish meanwhile, its node sees to it that the stop does not count as a success.
        let works_on = role == Role::Job && volumes != Volumes::Move;
        let shutdown = shuts_down(node).then(|| {
            if works_on || !can_move(cache, pod) {
                InShutdown::Stays
            } else {
                InShutdown::Leaves
            }
        });
        let spec = pod.spec.as_ref();
        let seconds = spec.and_then(|spec| spec.termination_grace_period_seconds);
        Some(Self {
            notice,
            shutdown,
            role,
            grace_period: SignedDuration::from_secs(
                seconds.unwrap_or(GRACE_SECONDS_DEFAULT).max(0),
            ),
            is_ready: is_ready(pod),
            volumes,
            must_unmount: registries_of(pod).next().is_some()
                && Report::of(node).is_some_and(|it| !it.in_use.is_empty()),
        })
    }

    /// Whether the pod is deleted sooner or later, and so needs a replacement.
    pub(crate) fn leaves(&self) -> bool {
        self.shutdown != Some(InShutdown::Stays)
    }

    /// `consent` is that of the pod's budget. The pod `is_replaced` if a ready pod has taken its place.
    pub(crate) fn fate(&self, consent: Consent, is_replaced: bool, now: Timestamp) -> Fate {
        let time_until =
            |time: Timestamp| Duration::try_from(time.duration_since(now)).unwrap_or_default();
        let is_held = consent == Consent::Refused && self.is_ready;
        if !self.leaves() {
            // The stop of a pod disrupts as much as its eviction. As in a drain, a DaemonSet's budget does not count.
            let wait = time_until(self.half());
            return if is_held && self.role != Role::Daemon && !wait.is_zero() {
                Fate::Waits(Some(wait.min(BUDGET_CHECK_INTERVAL)))
            } else {
                Fate::Stays
            };
        }
        let is_due = is_replaced
            || self.volumes == Volumes::Move
            || self.role == Role::Other
                && (self.shutdown.is_some() || consent != Consent::NotNeeded);
        if self.must_unmount || self.shutdown.is_some() && !is_due {
            return Fate::Waits(None);
        }
        let goes = |is_within_budget| {
            Fate::Goes(Removal {
                grace_seconds: Some(self.grace_seconds(now)),
                is_eviction: is_within_budget,
            })
        };
        let wait = time_until(self.last_moment());
        match consent {
            _ if wait.is_zero() => goes(false),
            _ if !is_due => Fate::Waits(Some(wait)),
            _ if is_held => Fate::Waits(Some(wait.min(BUDGET_CHECK_INTERVAL))),
            Consent::Given => goes(true),
            Consent::NotNeeded | Consent::Refused => goes(false),
        }
    }

    /// When all pods must have ended.
    fn end(&self) -> Timestamp {
        self.notice.deadline - DEADLINE_MARGIN
    }

    /// Until then, budgets hold.
    fn half(&self) -> Timestamp {
        let TerminationNotice {
            since, deadline, ..
        } = self.notice;
        (since + deadline.duration_since(since) / 2).min(self.end())
    }

    fn last_moment(&self) -> Timestamp {
        if self.volumes == Volumes::Move || self.shutdown.is_some() {
            return self.half();
        }
        let needed = if self.volumes == Volumes::GetBackup {
            let with_upload = self.grace_period.saturating_mul(UPLOAD_SHARES);
            with_upload.max(UPLOAD_TIME_MIN)
        } else {
            self.grace_period
        };
        self.end() - needed.min(self.end().duration_since(self.half()))
    }

    /// The pod's own grace period, but at most the time left before a deadline. A pod whose volume is uploaded leaves most
    /// of that time for the upload.
    fn grace_seconds(&self, now: Timestamp) -> i64 {
        let time_left = self.end().duration_since(now);
        let limit = match self.shutdown {
            Some(_) => self.grace_period,
            None if self.volumes != Volumes::Stay => time_left / UPLOAD_SHARES,
            None => time_left,
        };
        self.grace_period
            .min(limit)
            .as_secs()
            .max(GRACE_SECONDS_MIN)
    }
}

/// Whether the pod has a volume that moves with the pod to another node. The node uploads such a volume to an object
/// store, or gives a driver's disk back, but only after the pod has ended. It does not matter whether the move has
/// begun yet.
fn has_moving_volume(cache: &Cache, pod: &Pod, node: &Node) -> bool {
    let is_disk = |volume: DriverVolume<'_>| volume.is_exclusive() && volume.needs_attaching(cache);
    DriverVolume::of_pod(cache, pod).any(|(_, volume)| is_disk(volume))
        || claims(cache, pod).any(|claim| {
            let name = volume_name(claim).unwrap_or_default();
            let volume = cache.get::<PersistentVolume>(&ObjectKey::new("", name));
            let class = class_of(cache, claim).map(|class| &**class);
            volume.is_some_and(|volume| will_move(claim, class, volume, node))
        })
}

/// The pod's claims that outlive it.
fn claims<'a>(cache: &'a Cache, pod: &'a Pod) -> impl Iterator<Item = &'a PersistentVolumeClaim> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    claims_of(pod)
        .filter(|claim_use| !claim_use.ephemeral)
        .filter_map(move |claim_use| cache.get(&ObjectKey::new(namespace, claim_use.claim)))
        .map(|claim: &Arc<PersistentVolumeClaim>| &**claim)
}

#[cfg(test)]
mod tests {
    use Consent::{Given, NotNeeded, Refused};
    use Role::{Daemon, Job, Other, Replica, Tied};

    use super::*;

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_second(100 + seconds).unwrap()
    }

    fn pod(role: Role, notice_seconds: i64, grace_seconds: i64) -> NoticedPod {
        let notice = TerminationNotice {
            incarnation: String::new(),
            since: at(0),
            deadline: at(notice_seconds),
        };
        NoticedPod {
            notice,
            shutdown: None,
            role,
            grace_period: SignedDuration::from_secs(grace_seconds),
            is_ready: true,
            volumes: Volumes::Stay,
            must_unmount: false,
        }
    }

    /// Looks again whenever the rule asks for it. Returns the seconds until the last fate, and that fate.
    fn play(pod: &NoticedPod, consent: Consent, is_replaced: bool) -> (i64, Fate) {
        let mut now = at(0);
        loop {
            match pod.fate(consent, is_replaced, now) {
                Fate::Waits(Some(wait)) => {
                    assert!(!wait.is_zero(), "{pod:?} would be looked at for ever");
                    now += wait;
                }
                fate => return (now.duration_since(at(0)).as_secs(), fate),
            }
        }
    }

    fn deleted(grace_seconds: i64) -> Fate {
        Fate::Goes(Removal {
            grace_seconds: Some(grace_seconds),
            is_eviction: false,
        })
    }

    fn evicted(grace_seconds: i64) -> Fate {
        Fate::Goes(Removal {
            grace_seconds: Some(grace_seconds),
            is_eviction: true,
        })
    }

    #[test]
    fn no_grace_period_takes_the_first_half_of_a_notice() {
        for (notice, grace, expected) in [
            (30, 30, (15, deleted(13))),
            (30, 1_800, (15, deleted(13))),
            (30, i64::MAX, (15, deleted(13))),
            (30, 5, (23, deleted(5))),
            (30, 0, (28, deleted(1))),
            (120, 30, (88, deleted(30))),
            (120, 1_800, (60, deleted(58))),
            (0, 30, (0, deleted(1))),
            (-60, 30, (0, deleted(1))),
        ] {
            for role in [Replica, Job, Daemon, Tied, Other] {
                for consent in [NotNeeded, Refused] {
                    let pod = pod(role, notice, grace);
                    assert_eq!(play(&pod, consent, false), expected, "{pod:?}, {consent:?}");
                }
            }
        }
    }

    #[test]
    fn a_pod_whose_claim_has_backups_leaves_time_for_the_last_one() {
        for (notice, grace, expected) in [
            (30, 30, (15, deleted(4))),
            (30, 1, (15, deleted(1))),
            (120, 30, (60, deleted(19))),
            (600, 5, (508, deleted(5))),
            (600, 60, (418, deleted(60))),
            (600, i64::MAX, (300, deleted(99))),
        ] {
            let pod = NoticedPod {
                volumes: Volumes::GetBackup,
                ..pod(Tied, notice, grace)
            };
            assert_eq!(play(&pod, NotNeeded, false), expected, "{pod:?}");
        }
    }

    #[test]
    fn a_pod_that_gains_nothing_by_staying_goes_when_its_budget_allows() {
        let with_volume = |role| NoticedPod {
            volumes: Volumes::Move,
            ..pod(role, 30, 30)
        };
        let halted = NoticedPod {
            is_ready: false,
            ..with_volume(Other)
        };
        for (pod, consent, is_replaced, expected) in [
            (halted, Refused, false, (0, deleted(9))),
            (pod(Other, 30, 30), Given, false, (0, evicted(28))),
            (pod(Job, 30, 30), Given, false, (15, deleted(13))),
            (pod(Tied, 30, 30), Given, false, (15, deleted(13))),
            (pod(Daemon, 30, 30), Given, false, (15, deleted(13))),
            (pod(Replica, 30, 30), Given, false, (15, deleted(13))),
            (pod(Replica, 30, 30), Given, true, (0, evicted(28))),
            (pod(Replica, 30, 30), NotNeeded, true, (0, deleted(28))),
            (pod(Replica, 30, 30), Refused, true, (15, deleted(13))),
            (with_volume(Replica), NotNeeded, false, (0, deleted(9))),
            (with_volume(Job), Given, false, (0, evicted(9))),
            (with_volume(Other), Refused, false, (15, deleted(4))),
        ] {
            assert_eq!(
                play(&pod, consent, is_replaced),
                expected,
                "{pod:?}, {consent:?}"
            );
        }
    }

    #[test]
    fn budgets_hold_for_half_of_a_shutdown_which_shortens_no_grace_period() {
        use InShutdown::{Leaves, Stays};
        for (role, part, consent, is_replaced, expected) in [
            (Other, Leaves, NotNeeded, false, (0, deleted(90))),
            (Other, Leaves, Given, false, (0, evicted(90))),
            (Other, Leaves, Refused, false, (30, deleted(90))),
            (Replica, Leaves, Given, false, (0, Fate::Waits(None))),
            (Replica, Leaves, Refused, true, (30, deleted(90))),
            (Other, Stays, Given, false, (0, Fate::Stays)),
            (Other, Stays, Refused, false, (30, Fate::Stays)),
            (Daemon, Stays, Refused, false, (0, Fate::Stays)),
        ] {
            let pod = NoticedPod {
                shutdown: Some(part),
                ..pod(role, 60, 90)
            };
            assert_eq!(
                play(&pod, consent, is_replaced),
                expected,
                "{pod:?}, {consent:?}"
            );
        }
    }
}
