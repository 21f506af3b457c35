//! [`Rollout`]: the next step that brings a tenant's members to another state, or back to the old one. No I/O.
//!
//! A step follows from the stored rollout, the record and the pods, so any leader can go on.

pub mod proof;

use std::collections::BTreeSet;

use anyhow::ensure;
use serde::{Deserialize, Serialize};

use self::proof::Proof;
use crate::pods::{Pods, Progress};
use crate::record::{Member, Placement, Record, Tenant};

/// What a user has asked for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Wish {
    /// A digest of the spec and of the Secrets that it names.
    pub revision: String,
    pub generation: i64,
    pub attempt: String,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Rollout {
    pub wish: Wish,
    /// The record at the end, without `settled`.
    pub wanted: Record,
    pub placement: Placement,
    /// The members to go back to.
    pub former: Vec<Member>,
    /// Which members served at the start.
    pub served: Vec<bool>,
    /// Whether the image is known to run.
    pub is_tried: bool,
    /// Set while it goes back.
    pub failure: Option<Failure>,
    /// The members that have changed in the present direction.
    pub changed: BTreeSet<usize>,
    /// Set if it brings an image that is not proven.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proof: Option<Proof>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Failure {
    pub cause: String,
    /// Whether a new pod did not come up, which would happen to other tenants too.
    pub is_of_new_pod: bool,
    /// Whether the members do not serve although their pods are ready.
    #[serde(default)]
    pub is_stuck: bool,
}

impl Failure {
    pub fn new(cause: String, is_of_new_pod: bool) -> Self {
        Self {
            cause,
            is_of_new_pod,
            is_stuck: false,
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// Run the image in a pod of its own.
    Try,
    /// These pods are not ready.
    Await {
        progress: Progress,
        are_new: bool,
    },
    /// Change or add members that do not serve.
    Change(Vec<usize>),
    /// Change a member that serves, once its successor fits and the tenant can spare it.
    Restart(usize),
    /// Remove the members that were added.
    Shrink,
    End,
}

impl Rollout {
    /// `wanted` has the new members.
    pub fn new(
        wish: Wish,
        current: &Record,
        pods: &Pods,
        mut wanted: Record,
        placement: Placement,
    ) -> Self {
        let former = current.fallback().to_vec();
        // An interrupted change may be the reason why a member is not ready.
        let has_served =
            |(member, former): (&Member, &Member)| pods.is_ready(&member.pod) || member != former;
        wanted.settled.clear();
        wanted.is_founded = true;
        Self {
            wish,
            served: current
                .members
                .iter()
                .zip(&former)
                .map(has_served)
                .collect(),
            is_tried: !current.is_founded || current.image == wanted.image,
            wanted,
            placement,
            former,
            failure: None,
            changed: BTreeSet::new(),
            proof: None,
        }
    }

    /// One that only goes back to the settled members. It waits for those that are `present`.
    pub fn back(wish: Wish, tenant: &Tenant, present: &BTreeSet<usize>, failure: Failure) -> Self {
        let record = &tenant.record;
        Self {
            wish,
            wanted: Record {
                settled: Vec::new(),
                ..record.clone()
            },
            placement: tenant.placement.clone(),
            former: record.settled.clone(),
            served: (0..record.members.len())
                .map(|it| present.contains(&it))
                .collect(),
            is_tried: true,
            failure: Some(failure),
            changed: BTreeSet::new(),
            proof: None,
        }
    }

    pub fn go_back(&mut self, failure: Failure) {
        (self.failure, self.changed) = (Some(failure), BTreeSet::new());
    }

    pub fn target(&self) -> &[Member] {
        if self.failure.is_some() {
            &self.former
        } else {
            &self.wanted.members
        }
    }

    /// The members that have changed in this direction, and so must show that they work.
    pub fn unproven(&self, record: &Record) -> Vec<usize> {
        let arrived = (0..record.members.len())
            .filter(|index| self.target().get(*index) == Some(&record.members[*index]));
        arrived
            .filter(|index| match self.failure {
                Some(_) => self.changed.contains(index) && self.has_served(*index),
                None => {
                    self.changed.contains(index)
                        || record.settled.get(*index) != Some(&record.members[*index])
                }
            })
            .collect()
    }

    fn has_served(&self, index: usize) -> bool {
        self.served.get(index) == Some(&true)
    }

    pub fn next(&self, record: &Record, pods: &Pods) -> Step {
        let (members, target, goes_back) = (&record.members, self.target(), self.failure.is_some());
        if !self.is_tried && !goes_back {
            return Step::Try;
        }
        if members.len() > target.len() {
            return Step::Shrink;
        }
        let awaiting = |indexes: &[usize], are_new: bool| {
            let templates: Vec<_> = indexes.iter().map(|index| &members[*index].pod).collect();
            let progress = pods.progress(&templates, templates.len());
            (progress != Progress::Done).then_some(Step::Await { progress, are_new })
        };
        let all: Vec<_> = (0..members.len()).collect();
        let stale = all
            .iter()
            .copied()
            .filter(|index| members[*index] != target[*index]);
        let is_stuck = self.failure.as_ref().is_some_and(|it| it.is_stuck);
        let (serving, idle): (Vec<_>, Vec<_>) =
            stale.partition(|index| !is_stuck && pods.is_ready(&members[*index].pod));
        // One that is away only for a moment keeps its pod until the new ones have shown that they work.
        let is_lost = |index: &usize| {
            goes_back || !self.has_served(*index) || members[*index].disk != target[*index].disk
        };
        if idle.iter().any(is_lost) {
            return Step::Change(idle.into_iter().filter(is_lost).collect());
        }
        let unproven = self.unproven(record);
        if let Some(step) = awaiting(
            &unproven,
            unproven.iter().any(|index| self.has_served(*index)),
        ) {
            return step;
        }
        if !idle.is_empty() {
            return Step::Change(idle);
        }
        if let Some(&index) = serving.first() {
            // The host knows sooner than the tenant that it is taking a member away.
            return awaiting(&all, false)
                .filter(|_| !goes_back)
                .unwrap_or(Step::Restart(index));
        }
        if members.len() < target.len() {
            return Step::Change((members.len()..target.len()).collect());
        }
        let is_down = !members.iter().any(|it| pods.is_ready(&it.pod));
        awaiting(&all, false)
            .filter(|_| is_down && !goes_back)
            .unwrap_or(Step::End)
    }

    /// What has become of the tenant once it has gone back.
    pub fn fate(&self) -> &'static str {
        if self.served.contains(&true) {
            "runs as before"
        } else {
            "is unchanged, and still down"
        }
    }
}

/// Refuses to give up disks unless the state is somewhere else.
pub fn check_replacement(record: &Record, pods: &Pods, replaced: &[usize]) -> anyhow::Result<()> {
    let mut members = record.members.iter().enumerate();
    let has_survivor =
        members.any(|(index, it)| pods.is_ready(&it.pod) && !replaced.contains(&index));
    ensure!(
        replaced.is_empty() || has_survivor || record.snapshots.is_some(),
        "--replace would lose the tenant's state: no other member is ready, and it has no --snapshots. Bring back a member first: `kagero status` says what it lacks"
    );
    Ok(())
}
