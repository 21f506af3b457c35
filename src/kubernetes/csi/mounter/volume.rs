//! [`Volume`]: the mounts of one volume on this machine, and the call that comes next.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{MESSAGE_CHARS_MAX, Need, RETRIES, Retry};
use crate::calls::{Ability, AccessMode, Call, Driver, Fault, FaultKind, Mounting, Secrets, Step};
use crate::orders::{Access, Setup, VolumeOrder};
use crate::volumes::digest;

/// What is known about a mount. A new process knows nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Mounted {
    No,
    #[default]
    Maybe,
    Yes,
}

/// A call, without its arguments. Pods are named by UID.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Task {
    Unpublish(String),
    Unstage,
    Stage,
    Publish(String),
    Expand,
}

/// One pod's mount.
#[derive(Debug, Serialize, Deserialize)]
struct Target {
    path: String,
    #[serde(skip)]
    mounted: Mounted,
    /// The first version of the ledger that has it.
    #[serde(skip)]
    version: u64,
}

#[derive(Debug)]
struct Failure {
    fault: Fault,
    retry: Retry,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Volume {
    pub(super) driver: String,
    pub(super) handle: String,
    /// The attachment under which it was mounted. Under another one, these mounts may be of a disk that has been away.
    pub(super) attachment: Option<String>,
    pub(super) lease_seconds: Option<u32>,
    pub(super) staging: Option<String>,
    /// By the pod's UID.
    targets: BTreeMap<String, Target>,
    #[serde(skip)]
    staged: Mounted,
    #[serde(skip)]
    has_running_pod: bool,
    /// The bytes to which this process has grown it.
    #[serde(skip)]
    pub(super) size: u64,
    /// The call in progress, what was known before it, and the size that it asks for.
    #[serde(skip)]
    busy: Option<(Task, Mounted, u64)>,
    /// Of the calls that are still needed.
    #[serde(skip)]
    failures: BTreeMap<Task, Failure>,
}

impl Volume {
    /// The paths are the kubelet's, because drivers' pods see only those.
    pub(super) fn new(order: &VolumeOrder, access: &Access, driver: &Driver, root: &str) -> Self {
        let staging = || {
            format!(
                "{root}/plugins/kubernetes.io/csi/{}/{}/globalmount",
                order.driver,
                digest(&[&order.handle])
            )
        };
        Self {
            driver: order.driver.clone(),
            handle: order.handle.clone(),
            attachment: access.attachment.clone(),
            lease_seconds: access.lease_seconds,
            staging: (driver.can(Ability::Stage) && !order.is_inline).then(staging),
            staged: Mounted::No,
            ..Self::default()
        }
    }

    /// Takes in a pod that wants the volume. Returns whether that changes what is stored.
    pub(super) fn admit(
        &mut self,
        uid: &str,
        need: Need,
        (order, access): (&VolumeOrder, &Access),
        root: &str,
        version: u64,
    ) -> bool {
        if self.attachment != access.attachment {
            // The state has lost the attachment and made it again, while the pod went on.
            let has_stayed = need.runs && self.targets.contains_key(uid);
            if has_stayed {
                (self.attachment, self.lease_seconds) =
                    (access.attachment.clone(), access.lease_seconds);
            }
            return has_stayed;
        }
        let is_new = !self.targets.contains_key(uid);
        if is_new {
            let path = format!(
                "{root}/pods/{uid}/volumes/kubernetes.io~csi/{}/mount",
                order.name
            );
            self.targets.insert(
                uid.to_owned(),
                Target {
                    path,
                    mounted: Mounted::No,
                    version,
                },
            );
        }
        is_new
    }

    pub(super) fn is_granted_by(&self, order: Option<&VolumeOrder>) -> bool {
        order.is_some_and(|order| {
            order
                .access
                .as_ref()
                .is_ok_and(|access| access.attachment == self.attachment)
        })
    }

    pub(super) fn pods(&self) -> impl Iterator<Item = &String> {
        self.targets.keys()
    }

    pub(super) fn folder(&self, uid: &str) -> Option<&str> {
        let target = self.targets.get(uid)?;
        (target.mounted == Mounted::Yes).then_some(&target.path)
    }

    pub(super) fn is_gone(&self) -> bool {
        self.busy.is_none()
            && self.targets.is_empty()
            && (self.staging.is_none() || self.staged == Mounted::No)
    }

    pub(super) fn failure(&self, task: &Task) -> Option<&str> {
        Some(&self.failures.get(task)?.fault.message)
    }

    /// Whether the driver refuses to mount it, and no pod runs with it.
    pub(super) fn is_failing(&self) -> bool {
        let mut failures = self.failures.iter();
        failures.any(|(task, it)| {
            matches!(task, Task::Stage | Task::Publish(_)) && it.fault.kind == FaultKind::Refused
        }) && !self.has_running_pod
            && self
                .targets
                .values()
                .all(|target| target.mounted != Mounted::Yes)
    }

    /// A failure of the driver itself, or one that no pod's status shows.
    pub(super) fn trouble(&self) -> Option<&str> {
        let mut failures = self.failures.iter();
        let found = failures.find(|(task, it)| {
            !matches!(task, Task::Stage | Task::Publish(_)) || it.fault.kind == FaultKind::Broken
        });
        Some(&found?.1.fault.message)
    }

    pub(super) fn retry_at_once(&mut self) {
        for failure in self.failures.values_mut() {
            failure.retry = Retry::default();
        }
    }

    /// Begins the next call. `saved` is the version of the ledger that is on the disk.
    pub(super) fn plan(
        &mut self,
        order: Option<&VolumeOrder>,
        driver: Option<&Driver>,
        need_of: &dyn Fn(&str) -> Need,
        saved: u64,
        now: Duration,
    ) -> Option<Call> {
        self.has_running_pod = self.targets.keys().any(|uid| need_of(uid).runs);
        if self.busy.is_some() {
            return None;
        }
        let order = order.filter(|_| self.is_granted_by(order));
        let is_wanted = |uid: &str| {
            need_of(uid).wants && order.is_some_and(|order| order.pods.contains_key(uid))
        };
        self.targets
            .retain(|uid, target| is_wanted(uid) || target.mounted != Mounted::No);
        let mut tasks = Vec::new();
        for (uid, target) in &self.targets {
            if !is_wanted(uid) {
                tasks.extend((!need_of(uid).runs).then(|| Task::Unpublish(uid.clone())));
            } else if target.version > saved || order.is_none_or(|order| order.setup.is_err()) {
            } else if self.staging.is_some() && self.staged != Mounted::Yes {
                tasks.push(Task::Stage);
            } else if target.mounted != Mounted::Yes {
                tasks.push(Task::Publish(uid.clone()));
            } else if order.is_some_and(|order| order.grow_to > Some(self.size)) {
                tasks.push(Task::Expand);
            }
        }
        if self.targets.is_empty() && !self.is_gone() {
            tasks.push(Task::Unstage);
        }
        self.failures.retain(|task, _| tasks.contains(task));
        let is_due = |task: &Task| {
            self.failures
                .get(task)
                .is_none_or(|failure| failure.retry.at <= now)
        };
        // What has not failed yet comes first, so that one pod's hanging call does not keep the others waiting for ever.
        let task = tasks
            .into_iter()
            .filter(is_due)
            .min_by_key(|task| self.failures.get(task).map(|it| it.retry.at))?;
        let step = self.step(&task, order, driver?, need_of)?;
        let before = self.state_of(&task).map_or(Mounted::Yes, |state| {
            std::mem::replace(state, Mounted::Maybe)
        });
        self.busy = Some((
            task,
            before,
            order.and_then(|order| order.grow_to).unwrap_or_default(),
        ));
        Some(Call {
            handle: self.handle.clone(),
            staging: self.staging.clone(),
            step,
        })
    }

    fn state_of(&mut self, task: &Task) -> Option<&mut Mounted> {
        match task {
            Task::Stage | Task::Unstage => Some(&mut self.staged),
            Task::Publish(uid) | Task::Unpublish(uid) => {
                Some(&mut self.targets.get_mut(uid)?.mounted)
            }
            Task::Expand => None,
        }
    }

    fn step(
        &self,
        task: &Task,
        order: Option<&VolumeOrder>,
        driver: &Driver,
        need_of: &dyn Fn(&str) -> Need,
    ) -> Option<Step> {
        let path = |uid: &str| Some(self.targets.get(uid)?.path.clone());
        let mounting = |group: Option<u32>, secrets: fn(&Setup) -> &Secrets| {
            let (access, setup) = (order?.access.as_ref().ok()?, order?.setup.as_ref().ok()?);
            let is_one_node = matches!(setup.mode, AccessMode::OnePod | AccessMode::PodsOfOneNode);
            Some(Mounting {
                mode: if is_one_node && !driver.can(Ability::CountWriters) {
                    AccessMode::OneNode
                } else {
                    setup.mode
                },
                fs_type: setup.fs_type.clone(),
                flags: setup.flags.clone(),
                group: group.filter(|_| driver.can(Ability::MountGroup)),
                publish_context: access.context.clone(),
                volume_context: setup.attributes.clone(),
                secrets: secrets(setup).clone(),
            })
        };
        Some(match task {
            Task::Unpublish(uid) => Step::Unpublish { target: path(uid)? },
            Task::Unstage => Step::Unstage,
            Task::Stage => {
                let wish = self.pods().find_map(|uid| order?.pods.get(uid))?;
                Step::Stage(mounting(wish.group, |setup| &setup.stage_secrets)?)
            }
            Task::Publish(uid) => {
                let wish = order?.pods.get(uid)?;
                let mut mounting = mounting(wish.group, |setup| &setup.publish_secrets)?;
                mounting.volume_context.extend(wish.info.clone());
                // A running pod has its files as it wants them.
                let changes_group = !driver.can(Ability::MountGroup) && !need_of(uid).runs;
                let group_change = wish.group_change.filter(|_| changes_group);
                Step::Publish {
                    target: path(uid)?,
                    mounting,
                    read_only: wish.read_only,
                    group_change,
                    is_inline: order?.is_inline,
                }
            }
            Task::Expand => {
                // XFS and Btrfs cannot grow through a read-only mount.
                let wishes = order?.pods.iter();
                let mounts =
                    wishes.filter_map(|(uid, wish)| Some((wish.read_only, self.folder(uid)?)));
                Step::Expand {
                    target: mounts.min()?.1.to_owned(),
                    mounting: mounting(None, |setup| &setup.expand_secrets)?,
                    bytes: order?.grow_to?,
                }
            }
        })
    }

    pub(super) fn on_called(&mut self, result: Result<(), Fault>, now: Duration) {
        let (task, before, size) = self.busy.take().expect("only a begun call ends");
        let is_mounting = matches!(task, Task::Stage | Task::Publish(_));
        let after = match &result {
            Ok(()) if is_mounting => Mounted::Yes,
            Ok(()) => Mounted::No,
            Err(fault) if is_mounting && fault.kind == FaultKind::Refused => before,
            Err(_) => Mounted::Maybe,
        };
        if let Some(state) = self.state_of(&task) {
            *state = after;
        }
        let earlier = self.failures.remove(&task);
        match (result, task) {
            (Err(mut fault), task) => {
                fault.message = format!("{:.MESSAGE_CHARS_MAX$}", fault.message);
                let mut retry = earlier.map_or_default(|failure| failure.retry);
                retry.postpone(RETRIES, now);
                self.failures.insert(task, Failure { fault, retry });
            }
            (Ok(()), Task::Unpublish(uid)) => drop(self.targets.remove(&uid)),
            (Ok(()), Task::Expand) => self.size = size,
            (Ok(()), _) => {}
        }
    }
}
