//! [`Entry`]: one object in a table of the cache. A pod is decoded only while controllers use it.
//!
//! A decoded pod takes about 10 KB. Its JSON takes 2 KB, and the store has that anyway. So the cache keeps the JSON and a
//! [`PodSummary`] of each pod. `release.rs` drops the decoded pod, and the next reader decodes it again.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use k8s_openapi::api::core::v1::Pod;

use super::pod_claims::claims_of;
use super::pods::{condition, is_active, is_unique, node_name, phase};
use super::{Cached, controller_of, decode};
use crate::store::{Record, Revision};

type Labels = BTreeMap<String, String>;

/// The facts about a pod that are available without decoding it, for code that scans many pods.
#[derive(Clone, Debug)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "they do not depend on each other"
)]
pub struct PodSummary {
    /// Shared with the previous or next pod by name if their labels are equal, as is usual for pods of one workload.
    labels: Option<Arc<Labels>>,
    node: Option<Box<str>>,
    phase: Box<str>,
    /// The kind and the name of the controller that manages it.
    controller: Option<(Box<str>, Box<str>)>,
    is_active: bool,
    is_unique: bool,
    has_claims: bool,
    /// The scheduler has found no node for it, and tries again.
    is_unschedulable: bool,
}

impl PodSummary {
    /// Summarises a pod. It shares the labels of one of the `others` if they are equal.
    pub(super) fn of<'a>(pod: &Pod, others: impl Iterator<Item = &'a Self>) -> Self {
        let labels = pod.metadata.labels.as_ref().map(|labels| {
            let mut other_labels = others.filter_map(|other| other.labels.as_ref());
            let same = other_labels.find(|other| ***other == *labels);
            same.cloned().unwrap_or_else(|| Arc::new(labels.clone()))
        });
        let node = node_name(pod).map(Box::from);
        let is_refused =
            condition(pod, "PodScheduled").is_some_and(|scheduled| scheduled.status == "False");
        Self {
            labels,
            is_unschedulable: node.is_none() && is_refused,
            node,
            phase: phase(pod).into(),
            controller: controller_of(&pod.metadata)
                .map(|owner| ((*owner.kind).into(), (*owner.name).into())),
            is_active: is_active(pod),
            is_unique: is_unique(pod),
            has_claims: claims_of(pod).next().is_some(),
        }
    }

    /// `metadata.labels`.
    pub fn labels(&self) -> Option<&Labels> {
        self.labels.as_deref()
    }

    /// The node to which the pod is bound.
    pub fn node_name(&self) -> Option<&str> {
        self.node.as_deref()
    }

    /// `status.phase`, "" when unset.
    pub fn phase(&self) -> &str {
        &self.phase
    }

    /// Whether the pod has neither finished nor is being deleted.
    pub fn is_active(&self) -> bool {
        self.is_active
    }

    /// Whether at most one pod with its name may run.
    pub fn is_unique(&self) -> bool {
        self.is_unique
    }

    /// Whether it uses a PersistentVolumeClaim.
    pub fn has_claims(&self) -> bool {
        self.has_claims
    }

    /// The name of the pod's controller, if the controller has this kind.
    pub fn controller(&self, kind: &str) -> Option<&str> {
        let (own, name) = self.controller.as_ref()?;
        (**own == *kind).then_some(name)
    }
}

/// One object. Clones share it.
#[derive(Debug)]
pub(super) enum Entry<T> {
    /// An object that stays decoded.
    Decoded(Arc<T>),
    /// A pod.
    Lazy(Arc<Lazy<T>>),
}

/// A pod in its stored form. Invariant: `record` can be decoded, and `object` is either empty or the decoded `record`.
#[derive(Debug)]
pub(super) struct Lazy<T> {
    record: Record,
    summary: PodSummary,
    object: OnceLock<Arc<T>>,
    /// Whether `object` was read since the last call of [`Entry::take_read`].
    is_read: AtomicBool,
}

impl<T> Clone for Entry<T> {
    fn clone(&self) -> Self {
        match self {
            Self::Decoded(object) => Self::Decoded(object.clone()),
            Self::Lazy(lazy) => Self::Lazy(lazy.clone()),
        }
    }
}

impl<T: Cached> Entry<T> {
    /// The entry of a pod that was just decoded from this record.
    pub(super) fn lazy(object: Arc<T>, record: Record, summary: PodSummary) -> Self {
        Self::Lazy(Arc::new(Lazy {
            record,
            summary,
            object: OnceLock::from(object),
            is_read: AtomicBool::new(true),
        }))
    }

    /// The object. Decodes it if it was released, which takes tens of microseconds.
    pub(super) fn object(&self) -> &Arc<T> {
        match self {
            Self::Decoded(object) => object,
            Self::Lazy(lazy) => {
                lazy.is_read.store(true, Ordering::Relaxed);
                let decode_record =
                    || decode(&lazy.record).expect("this record was decoded before");
                lazy.object.get_or_init(|| Arc::new(decode_record()))
            }
        }
    }

    fn as_lazy(&self) -> Option<&Lazy<T>> {
        match self {
            Self::Decoded(_) => None,
            Self::Lazy(lazy) => Some(lazy),
        }
    }

    /// The summary, if this is a pod.
    pub(super) fn summary(&self) -> Option<&PodSummary> {
        self.as_lazy().map(|lazy| &lazy.summary)
    }

    /// Whether the decoded object is in memory.
    pub(super) fn is_decoded(&self) -> bool {
        let lazy = self.as_lazy();
        lazy.is_none_or(|lazy| lazy.object.get().is_some())
    }

    /// Whether the pod was read since the last call.
    pub(super) fn take_read(&self) -> bool {
        let lazy = self.as_lazy();
        lazy.is_some_and(|lazy| lazy.is_read.swap(false, Ordering::Relaxed))
    }

    /// Returns the entry without its decoded pod. `None` if the pod is already released, has changed after this
    /// revision, or is unschedulable. Raft's thread reads all unschedulable pods at once, and has no time to decode
    /// them.
    pub(super) fn released(&self, unchanged_since: Revision) -> Option<Self> {
        let lazy = self.as_lazy().filter(|_| self.is_decoded())?;
        let should_keep =
            lazy.summary.is_unschedulable || lazy.record.mod_revision > unchanged_since;
        (!should_keep).then(|| {
            Self::Lazy(Arc::new(Lazy {
                record: lazy.record.clone(),
                summary: lazy.summary.clone(),
                object: OnceLock::new(),
                is_read: AtomicBool::new(false),
            }))
        })
    }
}
