//! [`Entry`]: one object in the controllers' cache. A pod stays decoded only while controllers use it.
//!
//! A decoded pod takes about 10 KB. The pod's JSON takes 2 KB, and is shared with the store. So the cache keeps only
//! the JSON and a [`PodSummary`] of each pod permanently. When a pod is not in use, `release.rs` *releases* it: the
//! decoded form is dropped. The next reader decodes the pod again.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kagero_store::{Record, Revision};

use super::pod_claims::claims_of;
use super::pod_mishap::Mishap;
use super::pods::{condition, is_active, is_ready, is_unique, node_name, phase};
use super::{Cached, controller_of, decode};

type Labels = BTreeMap<String, String>;

/// About how much memory one small JSON object, such as a port or a mount, takes when it is decoded.
const OBJECT_BYTES: usize = 96;
/// About how much memory one label or annotation takes without its text.
const MAP_ENTRY_BYTES: usize = 64;

/// Estimates the memory that a decoded pod takes, in bytes.
pub fn decoded_pod_bytes(pod: &Pod, json: &[u8]) -> usize {
    // Braces and commas in a text are counted too. At worst, a pod then stays decoded without need.
    let small_value_bytes = [(b'{', OBJECT_BYTES), (b',', size_of::<String>())]
        .into_iter()
        .map(|(sign, bytes)| memchr::memchr_iter(sign, json).count() * bytes);
    let maps = pod.metadata.labels.iter().chain(&pod.metadata.annotations);
    let map_bytes = maps.map(|map| map.len() * MAP_ENTRY_BYTES);
    let value_bytes: usize = small_value_bytes.chain(map_bytes).sum();
    size_of::<Pod>() + json.len() + decoded_list_bytes(pod) + value_bytes
}

/// The memory that a decoded pod's containers, volumes, environment variables and container statuses take. One item of
/// these lists may take 12 bytes as JSON, but 2 KB when decoded.
fn decoded_list_bytes(pod: &Pod) -> usize {
    fn bytes<T>(list: Option<&[T]>) -> usize {
        list.map_or(0, size_of_val)
    }
    let Some(spec) = &pod.spec else { return 0 };
    let mut total = bytes(spec.volumes.as_deref()) + bytes(spec.ephemeral_containers.as_deref());
    for container in spec
        .containers
        .iter()
        .chain(spec.init_containers.iter().flatten())
    {
        total += size_of_val(container)
            + bytes(container.env.as_deref())
            + bytes(container.env_from.as_deref());
    }
    for container in spec.ephemeral_containers.iter().flatten() {
        total += bytes(container.env.as_deref()) + bytes(container.env_from.as_deref());
    }
    let volumes = spec.volumes.iter().flatten();
    for projected in volumes.filter_map(|volume| volume.projected.as_ref()) {
        total += bytes(projected.sources.as_deref());
    }
    if let Some(status) = &pod.status {
        total += bytes(status.container_statuses.as_deref())
            + bytes(status.init_container_statuses.as_deref())
            + bytes(status.ephemeral_container_statuses.as_deref());
    }
    total
}

/// The facts about a pod that are available without decoding it, for code that scans many pods.
#[derive(Clone, Debug)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "the flags do not depend on each other"
)]
pub struct PodSummary {
    /// Pods of one workload usually have equal labels and are neighbours in key order. Such pods share one `Arc`.
    labels: Option<Arc<Labels>>,
    node: Option<Box<str>>,
    phase: Box<str>,
    /// The kind and the name of the pod's controller.
    controller: Option<(Box<str>, Box<str>)>,
    is_active: bool,
    is_unique: bool,
    is_ready: bool,
    is_complete: bool,
    has_claims: bool,
    has_finalizers: bool,
    /// Whether the scheduler has found no node for the pod and will try again.
    is_unschedulable: bool,
    mishap: Option<Mishap>,
    created_second: u32,
    /// The result of [`decoded_pod_bytes`].
    decoded_bytes: usize,
}

impl PodSummary {
    /// Summarises a pod. If one of the `neighbours` has equal labels, the new summary shares those labels to save
    /// memory.
    pub(super) fn of<'a>(
        pod: &Pod,
        json: &[u8],
        neighbours: impl Iterator<Item = &'a Self>,
    ) -> Self {
        let labels = pod.metadata.labels.as_ref().map(|labels| {
            let mut other_labels = neighbours.filter_map(|other| other.labels.as_ref());
            let equal_labels = other_labels.find(|other| ***other == *labels);
            equal_labels
                .cloned()
                .unwrap_or_else(|| Arc::new(labels.clone()))
        });
        let node = node_name(pod).map(Box::from);
        let has_scheduling_failed =
            condition(pod, "PodScheduled").is_some_and(|scheduled| scheduled.status == "False");
        Self {
            labels,
            is_unschedulable: node.is_none() && has_scheduling_failed,
            mishap: Mishap::of(pod),
            created_second: pod
                .metadata
                .creation_timestamp
                .as_ref()
                .map_or(0, |it| it.0.as_second() as u32),
            decoded_bytes: decoded_pod_bytes(pod, json),
            node,
            phase: phase(pod).into(),
            controller: controller_of(&pod.metadata)
                .map(|owner| ((*owner.kind).into(), (*owner.name).into())),
            is_active: is_active(pod),
            is_unique: is_unique(pod),
            is_ready: is_ready(pod),
            is_complete: super::endings::is_complete(pod),
            has_claims: claims_of(pod).next().is_some(),
            has_finalizers: pod.metadata.finalizers.iter().flatten().next().is_some(),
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

    /// Whether the pod has not finished and is not being deleted.
    pub fn is_active(&self) -> bool {
        self.is_active
    }

    /// Whether two pods with this name must never run at the same time, as for the pods of a StatefulSet.
    pub fn is_unique(&self) -> bool {
        self.is_unique
    }

    /// Whether the scheduler has found no node for the pod.
    pub fn is_unschedulable(&self) -> bool {
        self.is_unschedulable
    }

    /// Whether the pod's condition `Ready` is true.
    pub fn is_ready(&self) -> bool {
        self.is_ready
    }

    /// Whether the pod lives on, and its containers have done their work.
    #[doc(hidden)]
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Whether the pod has any finalizer.
    pub fn has_finalizers(&self) -> bool {
        self.has_finalizers
    }

    /// Whether the pod uses a PersistentVolumeClaim.
    pub fn has_claims(&self) -> bool {
        self.has_claims
    }

    /// When a container last crashed, if it has done so several times, and after a short run.
    #[doc(hidden)]
    pub fn crashed_again_at(&self) -> Option<Timestamp> {
        self.mishap?.crashed_again_at()
    }

    /// When the pod was created, in seconds since 1970.
    #[doc(hidden)]
    pub fn created_second(&self) -> u32 {
        self.created_second
    }

    /// When its node evicted the pod, for lack of memory or disk.
    #[doc(hidden)]
    pub fn evicted_at(&self) -> Option<Timestamp> {
        self.mishap?.evicted_at()
    }

    /// The kind and the name of the pod's controller.
    #[doc(hidden)]
    pub fn controlled_by(&self) -> Option<(&str, &str)> {
        let (kind, name) = self.controller.as_ref()?;
        Some((kind, name))
    }

    /// The name of the pod's controller (the owner that manages it), if the controller has this kind.
    pub fn controller(&self, kind: &str) -> Option<&str> {
        let (controller_kind, name) = self.controller.as_ref()?;
        (**controller_kind == *kind).then_some(name)
    }
}

/// One cached object. Clones of an entry share the object.
#[derive(Debug)]
pub(super) enum Entry<T> {
    /// An object that stays decoded.
    Decoded(Arc<T>),
    /// A pod, which is decoded on demand.
    Lazy(Arc<Lazy<T>>),
}

/// A pod in its stored form. Invariant: `record` can be decoded, and `object` is either empty or the decoded `record`.
#[derive(Debug)]
pub(super) struct Lazy<T> {
    record: Record,
    summary: PodSummary,
    object: OnceLock<Arc<T>>,
    /// Whether `object` was read since the last call of [`Entry::take_was_read`].
    was_read: AtomicBool,
    /// Whether this version of the pod was ever released. It may have been decoded again since then.
    was_released: bool,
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
            was_read: AtomicBool::new(true),
            was_released: false,
        }))
    }

    /// The object. Decodes it if it was released, which takes tens of microseconds.
    pub(super) fn object(&self) -> &Arc<T> {
        match self {
            Self::Decoded(object) => object,
            Self::Lazy(lazy) => {
                lazy.was_read.store(true, Ordering::Relaxed);
                let decode_record =
                    || decode(&lazy.record).expect("this record was decoded before");
                lazy.object.get_or_init(|| Arc::new(decode_record()))
            }
        }
    }

    /// Like [`Self::object`], but a released pod stays released.
    pub(super) fn peek(&self) -> Arc<T> {
        match self {
            Self::Decoded(object) => object.clone(),
            Self::Lazy(lazy) => lazy.object.get().cloned().unwrap_or_else(|| {
                Arc::new(decode(&lazy.record).expect("this record was decoded before"))
            }),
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

    /// The stored form, if this is a pod.
    pub(super) fn json(&self) -> Option<&[u8]> {
        self.as_lazy().map(|lazy| &*lazy.record.value)
    }

    /// Whether the decoded object is in memory.
    pub(super) fn is_decoded(&self) -> bool {
        let lazy = self.as_lazy();
        lazy.is_none_or(|lazy| lazy.object.get().is_some())
    }

    /// Returns whether the pod was read since the previous call, and resets that flag.
    pub(super) fn take_was_read(&self) -> bool {
        let lazy = self.as_lazy();
        lazy.is_some_and(|lazy| lazy.was_read.swap(false, Ordering::Relaxed))
    }

    /// What the entry adds to the cache's `released_pod_bytes`.
    pub(super) fn released_bytes(&self) -> usize {
        let released = self.as_lazy().filter(|lazy| lazy.was_released);
        released.map_or(0, |lazy| lazy.summary.decoded_bytes)
    }

    /// Returns a copy of the entry without the decoded pod. Returns `None` if the pod is already released, has changed
    /// after `unchanged_since`, or is unschedulable.
    ///
    /// Unschedulable pods stay decoded because the scheduler reads them all at once, again and again.
    pub(super) fn to_released(&self, unchanged_since: Revision) -> Option<Self> {
        let lazy = self.as_lazy().filter(|_| self.is_decoded())?;
        let must_stay_decoded =
            lazy.summary.is_unschedulable || lazy.record.mod_revision > unchanged_since;
        (!must_stay_decoded).then(|| {
            Self::Lazy(Arc::new(Lazy {
                record: lazy.record.clone(),
                summary: lazy.summary.clone(),
                object: OnceLock::new(),
                was_read: AtomicBool::new(false),
                was_released: true,
            }))
        })
    }
}
