//! [`UserRanges`]: gives a pod with a user namespace its own range of the host's user and group ids. So the root user
//! of that pod has no rights outside of it.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use kagero_agent::render::fingerprint;
use kagero_agent::{USER_IDS_PER_POD, UserNamespaceMode};
use kagero_interfaces::machine::kernel_at_least;
use kagero_interfaces::runtime::RuntimeOptions;

/// The maximum number of pods on one node that can have their own user ids. This is more than the usual `--max-pods`.
const RANGES_MAX: u32 = 256;
/// How many nodes of one machine can get separate user ids.
const NODES_MAX: u32 = 250;
/// The first kernel version with ID-mapped mounts of a tmpfs, which each pod needs for its `/dev/shm`.
const KERNEL_MIN: (u32, u32) = (6, 3);

/// Allocates ranges of user ids to a node's pods. A range is identified by its first user id.
#[derive(Debug)]
pub(super) struct UserRanges {
    /// The first id of this node's first range.
    base_id: u32,
    /// The first ids of the allocated ranges.
    allocated: Mutex<BTreeSet<u32>>,
    /// Why this node cannot give pods their own user ids; `None` if it can.
    unsupported_reason: Option<&'static str>,
    /// Whether pods get a range without asking for one.
    is_automatic: bool,
}

impl UserRanges {
    /// Creates the ranges of a node. `allocated` holds the first ids of the ranges that pods already use.
    pub(super) fn new(options: &RuntimeOptions, allocated: BTreeSet<u32>) -> Self {
        let unsupported_reason =
            unsupported_reason(Path::new("/proc"), options.oci_runtime.is_some());
        let is_automatic = options.automatic_user_namespaces;
        if let Some(reason) = unsupported_reason.filter(|_| is_automatic) {
            tracing::warn!(
                "despite --user-namespaces auto, root in a pod is the host's root with fewer rights: {reason}"
            );
        }
        let node_hash = fingerprint(&options.run_dir);
        let node_index = u32::try_from(node_hash % u64::from(NODES_MAX)).unwrap_or_default();
        Self {
            // Lower ids belong to the host and to the ranges in `/etc/subuid`.
            base_id: (1 + node_index) * RANGES_MAX * USER_IDS_PER_POD,
            allocated: Mutex::new(allocated),
            unsupported_reason,
            is_automatic,
        }
    }

    /// Allocates a free range for a pod, and returns its first id. Returns `None` if the pod uses the host's user ids.
    ///
    /// Fails if all ranges are in use. There is no fallback to the host's ids, because the isolation of a pod must not
    /// depend on the number of other pods.
    pub(super) fn allocate(&self, requested: UserNamespaceMode) -> Result<Option<u32>, String> {
        if let Some(reason) = self.unsupported_reason {
            return requested.check_host_users_allowed(reason).map(|()| None);
        }
        match requested {
            UserNamespaceMode::Own => {}
            UserNamespaceMode::OwnIfPossible if self.is_automatic => {}
            UserNamespaceMode::OwnIfPossible | UserNamespaceMode::Host => return Ok(None),
        }
        let mut allocated = self
            .allocated
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let mut first_ids = (0..RANGES_MAX).map(|number| self.base_id + number * USER_IDS_PER_POD);
        let first_id = first_ids.find(|id| !allocated.contains(id)).ok_or_else(|| {
            format!(
                "this node has {RANGES_MAX} pods with users of their own, and can have no more: lower --max-pods, or set \
                 hostUsers: true in some pods"
            )
        })?;
        allocated.insert(first_id);
        Ok(Some(first_id))
    }

    /// Frees the range that begins with the user id `first_id`.
    pub(super) fn release(&self, first_id: u32) {
        let mut allocated = self
            .allocated
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        allocated.remove(&first_id);
    }
}

/// Why pods cannot have user namespaces; `None` if they can. `proc_dir` is the path of `/proc`.
fn unsupported_reason(proc_dir: &Path, uses_oci_runtime: bool) -> Option<&'static str> {
    let namespaces_max = std::fs::read_to_string(proc_dir.join("sys/user/max_user_namespaces"));
    let (major, minor) = KERNEL_MIN;
    if uses_oci_runtime {
        Some("--oci-runtime gets no user namespaces")
    } else if namespaces_max.is_ok_and(|text| text.trim() == "0") {
        Some(
            "user namespaces are switched off; set the sysctl user.max_user_namespaces to 1000 or more",
        )
    } else if !proc_dir.join("self/ns/user").exists() || !kernel_at_least(major, minor) {
        Some("user namespaces need Linux 6.3 with CONFIG_USER_NS")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kernel_without_user_namespaces_is_detected() {
        let proc_dir = tempfile::tempdir().unwrap();
        let reason = || unsupported_reason(proc_dir.path(), false).unwrap();
        assert!(reason().contains("CONFIG_USER_NS"));
        std::fs::create_dir_all(proc_dir.path().join("sys/user")).unwrap();
        std::fs::write(proc_dir.path().join("sys/user/max_user_namespaces"), "0\n").unwrap();
        assert!(reason().contains("switched off"));
    }

    #[test]
    fn pods_get_distinct_ranges_until_no_range_is_free() {
        let ranges = UserRanges {
            base_id: USER_IDS_PER_POD,
            allocated: Mutex::new([USER_IDS_PER_POD].into()),
            unsupported_reason: None,
            is_automatic: true,
        };
        let allocate = || ranges.allocate(UserNamespaceMode::OwnIfPossible);
        let first_ids: BTreeSet<_> = (1..RANGES_MAX)
            .map(|_| allocate().unwrap().unwrap())
            .collect();
        assert_eq!(
            first_ids.len(),
            RANGES_MAX as usize - 1,
            "the ranges should be distinct"
        );
        assert!(allocate().unwrap_err().contains("lower --max-pods"));
        assert_eq!(ranges.allocate(UserNamespaceMode::Host), Ok(None));
        ranges.release(5 * USER_IDS_PER_POD);
        assert_eq!(allocate(), Ok(Some(5 * USER_IDS_PER_POD)));
    }

    #[test]
    fn by_default_only_a_pod_that_asks_gets_a_range() {
        let ranges = UserRanges {
            base_id: USER_IDS_PER_POD,
            allocated: Mutex::default(),
            unsupported_reason: None,
            is_automatic: false,
        };
        assert_eq!(ranges.allocate(UserNamespaceMode::OwnIfPossible), Ok(None));
        assert_eq!(
            ranges.allocate(UserNamespaceMode::Own),
            Ok(Some(USER_IDS_PER_POD))
        );
    }

    #[test]
    fn the_last_range_fits_into_32_bit_user_ids() {
        let last_base_id =
            u64::from(NODES_MAX) * u64::from(RANGES_MAX) * u64::from(USER_IDS_PER_POD);
        assert!(last_base_id + u64::from(RANGES_MAX * USER_IDS_PER_POD) < u64::from(u32::MAX));
    }
}
