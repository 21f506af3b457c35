//! [`PodRelease`] *releases* pods that are not in use: it drops their decoded form and keeps their JSON. This saves
//! most of a leader's memory.
//!
//! Releasing a pod does not change any query result; it only makes the next read of the pod slower. A changed pod stays
//! decoded while the controllers react to the change. A pod that is read later is decoded again. A periodic sweep over
//! all pods releases the pods that were not read since the previous sweep.
//!
//! All released pods may be decoded at once: for a new Service that selects them, or by the next leader. So the leader
//! counts that memory as used when it decides whether to accept a write (`state_quota/pressure.rs`). The amount is only
//! an estimate. So the released pods may need only a tenth of the memory, and further pods stay decoded.

use std::collections::VecDeque;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kagero_store::Revision;

use super::{Cache, Cached, Change, ObjectKey};

/// The number of most recently changed pods that stay decoded (about 5 MB). Sweeps do nothing in a cluster that has at
/// most this many pods.
const RECENT_CHANGES_MAX: usize = 500;
/// The maximum number of pods that one call of [`PodRelease::sweep`] visits. Freeing that many pods takes a few
/// milliseconds.
const PODS_PER_CALL_MAX: usize = 500;

/// Decoded, the released pods may take the process's memory divided by this number.
const MEMORY_DIVISOR: u64 = 10;

/// Decides which pods are released. The default value has no limit on their memory.
#[derive(Debug, Default)]
pub struct PodRelease {
    /// The limit for the cache's `released_pod_bytes`.
    released_bytes_max: Option<usize>,
    /// The most recently changed pods, oldest change first. Each key comes with the cache's revision after the change.
    recent_changes: VecDeque<(ObjectKey, Revision)>,
    /// The last pod that the current sweep has visited; `None` between two sweeps. A sweep takes several calls.
    last_visited: Option<ObjectKey>,
}

/// The result of one call of [`PodRelease::sweep`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SweepResult {
    /// How many pods were released. Their memory is freed only when all older clones of the cache have been dropped.
    pub released_count: usize,
    /// Whether the sweep has reached the last pod.
    pub is_finished: bool,
}

impl PodRelease {
    /// The pause between two sweeps while no pod changes. It is longer than the 15 s between an autoscaler's reads of
    /// its pods, so those pods stay decoded.
    pub const SWEEP_INTERVAL: Duration = Duration::from_secs(30);

    /// The pause between two sweeps while pods change. It grows with the work of a sweep. `None` if there are so few
    /// pods that sweeps do nothing.
    pub fn quick_interval(cache: &Cache) -> Option<Duration> {
        let count = cache.pods.objects.len();
        let interval = Duration::from_secs(1) + Duration::from_micros(30) * count as u32;
        (count > RECENT_CHANGES_MAX).then_some(interval.min(Self::SWEEP_INTERVAL))
    }

    /// For a process that may use this many bytes of memory.
    pub fn new(memory_bytes: u64) -> Self {
        Self {
            released_bytes_max: Some((memory_bytes / MEMORY_DIVISOR) as usize),
            ..Self::default()
        }
    }

    /// Forgets the changes and the sweep. Call it before a new cache is used.
    pub fn reset(&mut self) {
        (self.recent_changes, self.last_visited) = (VecDeque::new(), None);
    }

    /// Records the changes that the cache has just applied. Releases the pods that are no longer among the most
    /// recently changed.
    pub fn on_changes(&mut self, cache: &mut Cache, changes: &[Change]) {
        let excess = self.recent_changes.len().saturating_sub(RECENT_CHANGES_MAX);
        for (key, revision) in self.recent_changes.drain(..excess) {
            release(cache, &key, revision, self.released_bytes_max);
        }
        let pod_changes = changes
            .iter()
            .filter(|change| change.kind_prefix == Pod::KIND_PREFIX);
        let changed_pods = pod_changes.map(|change| (change.key.clone(), cache.revision));
        self.recent_changes.extend(changed_pods);
    }

    /// Visits the next batch of pods, and releases those that were not read since the previous sweep.
    pub fn sweep(&mut self, cache: &mut Cache) -> SweepResult {
        let pods = cache.pods.clone();
        let last_visited = self.last_visited.take();
        let needs_sweep = pods.objects.len() > RECENT_CHANGES_MAX;
        let unvisited = pods
            .entries_after(last_visited.as_ref())
            .filter(|_| needs_sweep);
        let mut released_count = 0;
        for (index, (key, entry)) in unvisited.take(PODS_PER_CALL_MAX).enumerate() {
            // With `Revision::MAX`, it does not matter when the pod last changed.
            if !entry.take_was_read() && release(cache, key, Revision::MAX, self.released_bytes_max)
            {
                released_count += 1;
            }
            if index + 1 == PODS_PER_CALL_MAX {
                self.last_visited = Some(key.clone());
            }
        }
        SweepResult {
            released_count,
            is_finished: self.last_visited.is_none(),
        }
    }
}

impl Cache {
    /// About how much memory the released pods take when they are decoded, in bytes. A pod counts until it changes,
    /// even if it has been decoded again.
    pub fn released_pod_bytes(&self) -> u64 {
        self.released_pod_bytes as u64
    }
}

/// Releases a pod, unless the pod has changed after `unchanged_since` or the released pods would exceed `bytes_max`.
/// Returns whether the pod was released.
fn release(
    cache: &mut Cache,
    key: &ObjectKey,
    unchanged_since: Revision,
    bytes_max: Option<usize>,
) -> bool {
    let pods = &mut cache.pods.objects;
    let Some((key, pod)) = pods.get_key_value(key) else {
        return false;
    };
    let Some(released) = pod.to_released(unchanged_since) else {
        return false;
    };
    let bytes = cache.released_pod_bytes - pod.released_bytes() + released.released_bytes();
    if bytes_max.is_some_and(|bytes_max| bytes > bytes_max) {
        return false;
    }
    cache.released_pod_bytes = bytes;
    pods.insert(key.clone(), released);
    true
}
